//! Joining a zone: the side of the inviting member, and that of the new node.
//!
//! Every node needs a certificate from the owner's signing key, and that key never enters a daemon. So the inviting
//! command stays running. It polls the [`JoinRegistry`] for the new node's request, and hands in the signed
//! certificate. The new node checks all that it receives against the invite's fingerprint. Its store is renamed into
//! place last, so a join that is interrupted leaves no state directory of a node.

use std::collections::BTreeMap;
use std::net::{SocketAddr, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use zoneward_base::message::{Text, messages};
use zoneward_consensus::store::Store;
use zoneward_model::RefusalCode;
use zoneward_model::commands::Command;
use zoneward_model::commands::idempotency::took_effect;
use zoneward_sectors::cert::NodeCertificate;
use zoneward_sectors::fsx;
use zoneward_sectors::ids::NodeId;
use zoneward_sectors::keys::head_code::three_words;
use zoneward_sectors::keys::keyfile::OwnerKeyFile;
use zoneward_sectors::keys::zone_keys::ZoneSecrets;
use zoneward_transport::identity::{NewNode, NodeIdentity};
use zoneward_transport::limits::JOIN_CONFIRM_MS_MAX;
use zoneward_transport::wire::CallRetry;
use zoneward_transport::{BoxFuture, CallRefusal, InviteCode, JoinError, JoinHost, Joiner, TokenHash};
use zoneward_zone::Authority;
use zoneward_zone::errors::{CommandError, ZoneError};
use zoneward_zone::home::{StateDir, allowlist, files, io_at};

use crate::calls::change_members;
pub use crate::cluster::introduction::Introduction;
use crate::cluster::member_change::MemberChange;
use crate::handler::alive;
use crate::node::RunningNode;

/// How long a joiner waits for the owner's signature after the inviting command last polled the registry, ms.
const SIGN_MS: u64 = 20_000;

#[derive(Serialize, Deserialize)]
struct Payload {
    introduction: Introduction,
    certificate: String,
    /// `None` for a witness.
    keys: Option<Keys>,
    /// A roster let the node in.
    #[serde(default)]
    on_roster: bool,
}

#[derive(Serialize, Deserialize)]
struct Keys {
    /// Base64 of the zone's secret, as it is in a state directory.
    zone_secret: String,
    /// Base64 of the owner's sealed keys.
    owner_key: String,
}

/// An invite's progress, as the inviting user sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "snake_case")]
pub enum InviteProgress {
    /// No joiner has connected yet.
    Joiner,
    /// A node proved the invite's secret and asks for a certificate.
    Signature {
        node: NodeId,
        public_key: String,
        from: String,
        /// The words that the node shows.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        words: Option<String>,
        /// The feature level that the node supports. Commands of 0.5.0 read it.
        #[serde(default)]
        level: u32,
    },
    /// It is signed; the zone is admitting it.
    Admission {
        node: NodeId,
    },
    Joined {
        node: NodeId,
    },
    Failed {
        why: Text,
    },
}

/// The open invites of this node, where the inviting command and the joiner meet.
#[derive(Debug, Default)]
pub struct JoinRegistry(Mutex<BTreeMap<TokenHash, Slot>>);

#[derive(Debug)]
struct Slot {
    waiting: InviteProgress,
    signed: watch::Sender<Option<String>>,
    /// When the inviting command last polled.
    looked: Instant,
}

impl Slot {
    /// True if a node other than `joiner` waits for its signature, or has got it.
    fn is_taken(&self, joiner: NodeId) -> bool {
        match self.waiting {
            InviteProgress::Signature { node, .. }
            | InviteProgress::Admission { node }
            | InviteProgress::Joined { node } => node != joiner,
            InviteProgress::Joiner | InviteProgress::Failed { .. } => false,
        }
    }
}

impl JoinRegistry {
    fn with<T>(&self, token: &TokenHash, change: impl FnOnce(&mut Slot) -> T) -> Option<T> {
        let mut slots = self.0.lock();
        slots.get_mut(token).map(change)
    }

    fn set(&self, token: &TokenHash, waiting: InviteProgress) {
        self.with(token, |s| s.waiting = waiting);
    }

    /// An invite's progress; `None` if this registry did not issue it.
    pub fn look(&self, token: &TokenHash) -> Option<InviteProgress> {
        self.with(token, |s| {
            s.looked = Instant::now();
            s.waiting.clone()
        })
    }

    /// Hands in the certificate that a joiner waits for. Returns false if none waits.
    pub fn sign(&self, token: &TokenHash, certificate: String) -> bool {
        let signed = self.with(token, |s| match s.waiting {
            InviteProgress::Signature { .. } => s.signed.send_replace(Some(certificate)).is_none(),
            _ => false,
        });
        signed == Some(true)
    }

    fn close(&self, token: &TokenHash) {
        self.0.lock().remove(token);
    }
}

/// Lets somebody join through this node.
pub fn open_invite(node: &Arc<RunningNode>, invite: &InviteCode, name: Option<String>) -> Result<(), ZoneError> {
    let token = invite.token_hash();
    let witness = invite.role == zoneward_transport::InviteRole::Witness;
    let expires_ms = invite.expires_unix.saturating_mul(1000);
    // After a restart the zone has it already. One that is used up is refused.
    let is_open = node.cluster.view().invites.get(&token).is_some_and(|known| known.used_by.is_none());
    if !is_open {
        node.request(Command::OpenInvite { token, expires_ms, witness, name })?;
    }
    let slot = Slot { waiting: InviteProgress::Joiner, signed: watch::Sender::new(None), looked: Instant::now() };
    node.desk.0.lock().insert(token, slot);
    let host = Arc::new(Host(Arc::downgrade(node)));
    node.cluster.endpoint().open_invite(invite, host).map_err(|e| ZoneError::Sector(Text::of(e)))
}

/// Revokes an invite.
pub fn close_invite(node: &Arc<RunningNode>, token: &TokenHash) -> Result<(), ZoneError> {
    node.cluster.endpoint().close_invite(token);
    node.desk.close(token);
    match node.request(Command::CloseInvite { token: *token }) {
        Ok(_) => Ok(()),
        Err(ZoneError::Command(CommandError::Refused { code: RefusalCode::Unknown, .. })) => Ok(()),
        Err(e) => Err(e),
    }
}

struct Host(Weak<RunningNode>);

impl Host {
    fn node(&self) -> Result<Arc<RunningNode>, CallRefusal> {
        alive(&self.0)
    }

    async fn admit(&self, token: TokenHash, joiner: Joiner) -> Result<(), CallRefusal> {
        let node = self.node()?;
        let operator = |text: Text| CallRefusal::new(CallRetry::Operator, text);
        let public_key = STANDARD.encode(joiner.key);
        let view = node.cluster.view();
        if joiner.level < view.feature_level() {
            return Err(operator(t!(
                "this zone requires a newer version of zoneward: upgrade this computer and join again"
            )));
        }
        let known = view.nodes.get(&joiner.node).filter(|n| n.public_key == public_key);
        let certificate = match known {
            // The node was admitted before, and its connection broke.
            Some(n) => n.certificate.clone(),
            None => signature(&node, &token, joiner, &public_key).await?,
        };
        let owner = view.zone.as_ref().and_then(|z| STANDARD.decode(&z.owner_sign_public).ok());
        let owner: [u8; 32] = owner
            .and_then(|o| o.try_into().ok())
            .ok_or_else(|| operator(t!("the owner's signing key is not available on this node")))?;
        let parsed = STANDARD.decode(&certificate).ok().and_then(|b| NodeCertificate::parse(&b).ok());
        let is_for_joiner = match parsed {
            Some(parsed) => {
                parsed.verify(&owner).is_ok() && parsed.node == joiner.node && parsed.public_key == joiner.key
            }
            None => false,
        };
        if !is_for_joiner {
            return Err(operator(t!("the signed certificate is not for this computer")));
        }
        node.desk.set(&token, InviteProgress::Admission { node: joiner.node });
        let work = node.clone();
        let done = tokio::task::spawn_blocking(move || -> Result<(), ZoneError> {
            let id = joiner.node;
            let key = public_key;
            let command = Command::UseInvite { token, node: id, public_key: key.clone(), certificate };
            // In a zone with a roster, the inviting command has proposed it with the owner's signature.
            let view = work.view();
            let has_same_key = view.nodes.get(&id).is_some_and(|n| n.public_key == key);
            let is_admitted = has_same_key && took_effect(&view, work.id(), &command);
            if !is_admitted {
                work.propose(command)?;
            }
            change_members(&work, &MemberChange::Add { node: id, public_key: key })
        });
        let done = done.await.map_err(|e| operator(Text::of(&e)))?;
        done.map_err(|e| operator(zoneward_zone::util::log::chain(&e)))?;
        node.cluster.joined_from(joiner.from.ip());
        node.desk.set(&token, InviteProgress::Joined { node: joiner.node });
        Ok(())
    }
}

/// Waits until the inviting user has signed.
async fn signature(
    node: &RunningNode,
    token: &TokenHash,
    joiner: Joiner,
    public_key: &str,
) -> Result<String, CallRefusal> {
    let from = joiner.from.to_string();
    let words = Some(three_words(&joiner.session));
    let waiting = InviteProgress::Signature {
        node: joiner.node,
        public_key: public_key.to_owned(),
        from,
        words,
        level: joiner.level,
    };
    // The first node keeps its slot, so that the user is asked about the one that gets the signature.
    let slot = node.desk.with(token, |s| {
        if s.is_taken(joiner.node) {
            return None;
        }
        s.waiting = waiting;
        s.signed = watch::Sender::new(None);
        Some(s.signed.subscribe())
    });
    let refusal = |text| CallRefusal::new(CallRetry::Operator, text);
    let gone = || refusal("the person who invited you has cancelled the invite: ask for a new one");
    let taken = || refusal("another computer used this invite first: if it is not yours, do not approve it");
    let mut signed = slot.ok_or_else(gone)?.ok_or_else(taken)?;
    let timeouts = Duration::from_millis(SIGN_MS);
    let until = Instant::now() + Duration::from_millis(JOIN_CONFIRM_MS_MAX);
    let mut end = Instant::now() + timeouts;
    while Instant::now() < end {
        if let Ok(text) = tokio::time::timeout_at(end.into(), signed.wait_for(Option::is_some)).await {
            return text.ok().and_then(|text| text.clone()).ok_or_else(gone);
        }
        end = node.desk.with(token, |s| until.min(s.looked + timeouts)).ok_or_else(gone)?;
    }
    Err(refusal("the join was not approved in time: is the command that created the invite still running?"))
}

impl JoinHost for Host {
    fn consume(&self, token: TokenHash, joiner: Joiner) -> BoxFuture<'_, Result<(), CallRefusal>> {
        Box::pin(async move {
            let done = self.admit(token, joiner).await;
            if let Err(e) = &done
                && let Ok(node) = self.node()
            {
                node.desk.with(&token, |s| {
                    if !s.is_taken(joiner.node) {
                        s.waiting = InviteProgress::Failed { why: e.text.clone() };
                    }
                });
            }
            done
        })
    }

    fn left(&self, token: TokenHash, joiner: Joiner) {
        let Ok(node) = self.node() else { return };
        // A new channel ends the wait for the signature, so no node is admitted that never gets its keys.
        node.desk.with(&token, |s| {
            if !s.is_taken(joiner.node) {
                s.signed = watch::Sender::new(None);
            }
        });
    }

    fn user(&self, key: &[u8; 32]) -> Option<(String, String)> {
        let view = self.node().ok()?.cluster.view();
        let key = STANDARD.encode(key);
        let node = view.nodes.values().find(|n| n.public_key == key)?;
        let time = jiff::Timestamp::from_second((node.joined_ms / 1000).try_into().ok()?).ok()?;
        Some((node.name.clone(), time.to_string()))
    }

    fn payload(&self, joiner: Joiner) -> BoxFuture<'_, Result<Vec<u8>, CallRefusal>> {
        Box::pin(async move {
            let node = self.node()?;
            let failed =
                |what: &Text| CallRefusal::new(CallRetry::Later, t!("{what}: see the log of the inviting node"));
            let state = node.cluster.applied_node(joiner.node).await.map_err(|e| failed(&Text::of(&e)))?;
            let zone = state.zone.as_ref().ok_or_else(|| failed(&t!("the zone is unknown")))?;
            let record = state.nodes.get(&joiner.node).ok_or_else(|| failed(&t!("the node is unknown")))?;
            let keys = match joiner.role {
                zoneward_transport::InviteRole::Witness => None,
                zoneward_transport::InviteRole::Full => {
                    let parts = node.parts.as_ref().ok_or_else(|| failed(&t!("a witness has no keys to hand over")))?;
                    let owner_key = files::OWNER_KEY.read(parts.home.dir());
                    let owner_key = owner_key.map_err(|_| failed(&t!("the owner's key cannot be read")))?;
                    let zone_secret = STANDARD.encode(parts.keys.secrets().to_json());
                    Some(Keys { zone_secret, owner_key: STANDARD.encode(owner_key) })
                }
            };
            let members = node.cluster.members().into_iter().filter(|(id, _)| *id != joiner.node).collect();
            let payload = Payload {
                introduction: Introduction {
                    zone: zone.id,
                    name: zone.name.clone(),
                    owner_sign_public: zone.owner_sign_public.clone(),
                    members,
                    level: Some(zone.feature_level),
                },
                certificate: record.certificate.clone(),
                keys,
                on_roster: zone.roster.is_some(),
            };
            serde_json::to_vec(&payload).map_err(|_| failed(&t!("the join data cannot be written")))
        })
    }
}

#[messages]
#[derive(Debug, thiserror::Error)]
pub enum JoinFailed {
    #[error(transparent)]
    Join(#[from] JoinError),
    #[error("cannot use the data from the inviting node: {0}")]
    Payload(Text),
    #[error(transparent)]
    Zone(#[from] ZoneError),
    #[error("could not start the threads for joining")]
    Threads(#[source] std::io::Error),
}

impl From<zoneward_zone::home::StateDirError> for JoinFailed {
    fn from(e: zoneward_zone::home::StateDirError) -> Self {
        Self::Zone(e.into())
    }
}

#[derive(Debug)]
pub struct Joined {
    pub node: NodeId,
    pub introduction: Introduction,
}

/// Joins a zone: this state directory becomes that of a new node. An interrupted join leaves no valid state, but needs
/// a new invite, because the old one admits nobody else. `show` gets the words that the inviting user compares.
pub fn join(dir: &Path, invite: &InviteCode, allowed: &[PathBuf], show: impl Fn(String)) -> Result<Joined, JoinFailed> {
    let home = StateDir::create(dir)?;
    let bad = |what: &Text| JoinFailed::Payload(what.to_owned());
    let id = NodeId::random();
    let file = home.unfinished_state();
    let note = files::ON_ROSTER.path(dir);
    let identity = files::NODE_IDENTITY.path(dir);
    let records = files::DEVICE_RECORDS.path(dir);
    for left in [&file, &note, &home.zone_secret(), &home.owner_key(), &identity, &records] {
        fsx::remove_file(left).map_err(io_at("remove", left))?;
    }
    super::resync::forget_others(dir)?;
    let node = Arc::new(NewNode::random(id));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(JoinFailed::Threads)?;
    let joined =
        runtime.block_on(zoneward_transport::join(invite, id, node.clone(), |hash| show(three_words(&hash))))?;
    let mut payload: Payload =
        serde_json::from_slice(&joined.payload).map_err(|e| JoinFailed::Payload(Text::of(&e)))?;
    let decode = |text: &str, what: &Text| STANDARD.decode(text).map_err(|_| bad(what));
    let owner = payload.introduction.owner()?;
    if zoneward_transport::zone_fingerprint(&owner) != invite.fingerprint || payload.introduction.zone != invite.zone {
        return Err(bad(&t!("it belongs to another zone")));
    }
    let certificate = NodeCertificate::parse(&decode(&payload.certificate, &t!("the certificate"))?);
    let certificate = certificate.map_err(|e| JoinFailed::Payload(Text::of(&e)))?;
    if payload.keys.is_none() && invite.role == zoneward_transport::InviteRole::Full {
        return Err(bad(&t!("it has no keys")));
    }
    if let Some(keys) = &payload.keys {
        let secret = ZoneSecrets::from_json(&decode(&keys.zone_secret, &t!("the zone secret"))?);
        let secret = secret.map_err(ZoneError::from)?;
        let sealed = decode(&keys.owner_key, &t!("the owner's keys"))?;
        let keyfile = OwnerKeyFile::from_bytes(&sealed).map_err(|e| JoinFailed::Payload(Text::of(&e)))?;
        if *keyfile.public().sign_public() != owner {
            return Err(bad(&t!("the owner's keys belong to a different owner")));
        }
        files::ZONE_SECRET.write(home.dir(), &secret.to_json())?;
        files::OWNER_KEY.write(home.dir(), &keyfile.to_bytes())?;
    }
    node.certified(&home.secrets(), certificate, &owner).map_err(ZoneError::from)?;
    // The address that has just worked is better than the one that the member reports. A name that resolves to it is
    // better still.
    if let Some(host) = payload.introduction.members.get_mut(&joined.host.node)
        && !resolves_to(&host.address, joined.addr)
    {
        host.address = joined.addr.to_string();
    }
    Introduction::file(dir).store(&payload.introduction)?;
    if payload.on_roster {
        files::ON_ROSTER.write(dir, &[])?;
    }
    allowlist::begin_with(home.dir(), allowed)?;
    drop(Store::create(&file).map_err(ZoneError::from)?);
    // From here on it is the state directory of a node.
    fsx::rename(&file, &home.state())
        .and_then(|()| fsx::sync_dir(home.dir()))
        .map_err(io_at("finish", &home.state()))?;
    Ok(Joined { node: id, introduction: payload.introduction })
}

fn resolves_to(address: &str, wanted: SocketAddr) -> bool {
    address.to_socket_addrs().is_ok_and(|mut all| all.any(|found| found == wanted))
}

/// The identity in a state directory, which the owner certified.
pub fn identity(home: &StateDir, owner: &[u8; 32]) -> Result<NodeIdentity, ZoneError> {
    zoneward_zone::keys::at_rest::identity(home, owner)
}
