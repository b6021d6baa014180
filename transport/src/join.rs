//! Joining: a new node and a member prove to each other that both know an invite's secret, in this very TLS session.
//!
//! The new node trusts the member for two reasons. The owner certified the key that TLS proved, and the invite has the
//! hash of the owner's key. And the member knows the secret, so it is not a node that was removed since. A relay with a
//! key of its own fails the first test. It fails the second one too, because the proof covers the session and both
//! keys.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::hmac;
use parking_lot::{Mutex, MutexGuard};
use quinn::{RecvStream, SendStream};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use zeroize::Zeroizing;
use zoneward_base::cert::{CERT_LEN, CertError, NodeCertificate};
use zoneward_base::crypto::{Signer, sha256};
use zoneward_base::ids::{Digest, NodeId, ZoneId};
use zoneward_base::message::{Text, messages};

use crate::endpoint::{BindError, EndpointCore, LinkSide, open_socket, transport};
use crate::error::{CallRefusal, LinkFailure};
use crate::hints::plain;
use crate::invite::{InviteCode, InviteRole, TokenHash, zone_fingerprint};
use crate::limits::{
    HANDSHAKE_MS_MAX, INVITE_REMEMBERED_S, INVITES_MAX, JOIN_CONFIRM_MS_MAX, JOIN_FAILED_MAX, JOIN_MS_MAX,
    JOIN_PAYLOAD_MAX, JOINS_MAX,
};
use crate::members::close;
use crate::rpc::{BoxFuture, FrameReadError, read_array, read_response, response_bytes};
use crate::serve::{last_word, told};
use crate::tls::{self, ExpectedServer, SERVER_NAME, TlsError};
use crate::wire::{CallRetry, CallStatus, LinkFrameError, VERSION, VERSION_MIN};

const ASK: [u8; 4] = *b"zwjh";
/// The highest version in a hello. Each has the messages of version 1, and names the feature level that the node
/// speaks.
const ASK_VERSION: u16 = 7;
const ASK_LEN: usize = 8;
const PROVE: [u8; 4] = *b"zwjp";
const PROVE_LEN: usize = 88;
const PROOF_LEN: usize = 32;
/// The member's certificate and the zone.
const SHOW_LEN: usize = CERT_LEN + 16;
const EXPORTER: &[u8] = b"EXPORTER-zoneward-join/1";
const LABEL_JOINER: &[u8] = b"zoneward-join/1 joiner";
const LABEL_WORDS: &[u8] = b"zoneward/1 join words";
/// Longest time from a valid proof to the answer.
const ADMISSION: Duration = Duration::from_millis(JOIN_CONFIRM_MS_MAX + JOIN_MS_MAX);
const LABEL_HOST: &[u8] = b"zoneward-join/1 host";

/// A node that joins. TLS has proved its key, and the invite's secret has proved that it was invited.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Joiner {
    /// The id that the node chose for itself.
    pub node: NodeId,
    /// The node's Ed25519 key.
    pub key: [u8; 32],
    /// The kind of node that it may become.
    pub role: InviteRole,
    /// The address from which it joins.
    pub from: SocketAddr,
    /// A hash of this session, which the node knows too. Neither side can choose it.
    pub session: Digest,
    /// The feature level that the node says it speaks.
    pub level: u32,
}

/// Represents the zone to authenticated joining nodes.
pub trait JoinHost: Send + Sync + 'static {
    /// Uses up the invite, with a committed command. Succeeds once, and again only for the same key, so that a node
    /// whose connection broke can come back. After an error the node is refused.
    fn consume(&self, token: TokenHash, joiner: Joiner) -> BoxFuture<'_, Result<(), CallRefusal>>;
    /// The connection of a node ended while its [`JoinHost::consume`] was running.
    fn left(&self, _token: TokenHash, _joiner: Joiner) {}
    /// Names the node with this key and the time when it joined, for one that comes with the same invite later.
    fn user(&self, _key: &[u8; 32]) -> Option<(String, String)> {
        None
    }
    /// The data that the node gets afterwards: at most [`JOIN_PAYLOAD_MAX`] bytes.
    fn payload(&self, joiner: Joiner) -> BoxFuture<'_, Result<Vec<u8>, CallRefusal>>;
}

#[messages]
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{INVITES_MAX} invites are open on this node: close one first")]
pub struct TooManyInvites;

struct Open {
    secret: Zeroizing<[u8; 16]>,
    expires_unix: u64,
    role: InviteRole,
    failed: u32,
    used_by: Option<[u8; 32]>,
    closed: bool,
    host: Arc<dyn JoinHost>,
}

impl Open {
    fn is_remembered(&self, now: u64) -> bool {
        now.saturating_sub(self.expires_unix) < INVITE_REMEMBERED_S
    }

    fn used_text(&self, by: &[u8; 32]) -> Text {
        const USED: &str = "the invite was already used by another node: ask for a new one";
        match self.host.user(by) {
            Some((name, time)) => t!("{USED:t} ({name}, {time})"),
            None => USED.into(),
        }
    }
}

pub(crate) struct OpenInvites {
    open: Mutex<BTreeMap<TokenHash, Open>>,
    room: Semaphore,
}

impl Default for OpenInvites {
    fn default() -> Self {
        Self { open: Mutex::default(), room: Semaphore::new(JOINS_MAX) }
    }
}

impl OpenInvites {
    pub fn open(&self, invite: &InviteCode, host: Arc<dyn JoinHost>, now: u64) -> Result<(), TooManyInvites> {
        let mut open = self.lock();
        open.retain(|_, o| o.is_remembered(now));
        if open.len() >= INVITES_MAX {
            open.retain(|_, o| o.expires_unix > now);
        }
        if open.len() >= INVITES_MAX {
            return Err(TooManyInvites);
        }
        let InviteCode { secret, expires_unix, role, .. } = invite.clone();
        let new = Open { secret, expires_unix, role, failed: 0, used_by: None, closed: false, host };
        open.entry(invite.token_hash()).or_insert(new);
        Ok(())
    }

    /// An invite that has expired stays, and lets nobody in whatever the clock does.
    pub fn close(&self, token: &TokenHash, now: u64) {
        let mut open = self.lock();
        match open.get_mut(token).filter(|o| o.expires_unix <= now) {
            Some(expired) => expired.closed = true,
            None => drop(open.remove(token)),
        }
    }

    /// True if a node can join now, or be told why it is too late.
    pub fn any_open(&self, now: u64) -> bool {
        self.lock().values().any(|o| o.is_remembered(now))
    }

    /// Checks a proof. `transcript` computes the bytes that it covers from the invite's expiry and role.
    fn check(
        &self,
        token: &TokenHash,
        key: &[u8; 32],
        now: u64,
        proof: &[u8],
        transcript: impl FnOnce(u64, InviteRole) -> Vec<u8>,
    ) -> Result<Accepted, CallRefusal> {
        let refuse = |status, text: &Text| CallRefusal::with(status, CallRetry::Operator, text);
        let mut open = self.lock();
        let unknown = || {
            refuse(
                CallStatus::InviteUnknown,
                &t!("no such invite is open on that node: it was used or revoked, or belongs to another node"),
            )
        };
        let Some(found) = open.get_mut(token) else { return Err(unknown()) };
        let transcript = transcript(found.expires_unix, found.role);
        let secret = hmac::Key::new(hmac::HMAC_SHA256, &*found.secret);
        // This comparison takes constant time.
        if hmac::verify(&secret, &[LABEL_JOINER, &transcript].concat(), proof).is_err() {
            found.failed += 1;
            if found.failed >= JOIN_FAILED_MAX {
                open.remove(token);
            }
            return Err(refuse(CallStatus::InviteProof, &t!("the proof does not match the invite's secret")));
        }
        // Only the holder of the secret learns the name of a node.
        if let Some(by) = found.used_by.filter(|by| by != key) {
            return Err(refuse(CallStatus::InviteUsed, &found.used_text(&by)));
        }
        if found.closed || found.expires_unix <= now {
            return Err(refuse(CallStatus::InviteExpired, &t!("the invite has expired: ask for a new one")));
        }
        let proof = hmac::sign(&secret, &[LABEL_HOST, &transcript].concat()).as_ref().to_vec();
        Ok(Accepted { proof, session: sha256(&[LABEL_WORDS, &transcript]), role: found.role, host: found.host.clone() })
    }

    fn used(&self, token: &TokenHash, key: [u8; 32]) {
        if let Some(found) = self.lock().get_mut(token) {
            found.used_by = Some(key);
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<TokenHash, Open>> {
        self.open.lock()
    }
}

struct Accepted {
    proof: Vec<u8>,
    session: Digest,
    role: InviteRole,
    host: Arc<dyn JoinHost>,
}

/// The data that both proofs cover.
pub(crate) struct JoinSession {
    pub exported: [u8; 32],
    pub joiner_key: [u8; 32],
    pub host_key: [u8; 32],
    pub zone: ZoneId,
    pub joiner: NodeId,
    pub host: NodeId,
    pub token: TokenHash,
}

impl JoinSession {
    fn transcript(&self, expires_unix: u64, role: InviteRole) -> Vec<u8> {
        [
            &self.exported[..],
            &self.joiner_key,
            &self.host_key,
            &self.zone.0,
            &self.joiner.0,
            &self.host.0,
            &self.token.0,
            &expires_unix.to_le_bytes(),
            &[role as u8],
        ]
        .concat()
    }

    /// The new node's request, with its proof.
    pub fn prove(&self, invite: &InviteCode) -> Vec<u8> {
        let transcript = self.transcript(invite.expires_unix, invite.role);
        let secret = hmac::Key::new(hmac::HMAC_SHA256, &*invite.secret);
        let proof = hmac::sign(&secret, &[LABEL_JOINER, &transcript].concat());
        [&PROVE[..], &VERSION.to_le_bytes(), &[0, 0], &self.token.0, &self.joiner.0, proof.as_ref()].concat()
    }
}

pub(crate) fn exported(connection: &quinn::Connection) -> Option<[u8; 32]> {
    let mut out = [0u8; 32];
    connection.export_keying_material(&mut out, EXPORTER, b"").ok()?;
    Some(out)
}

/// Serves one joining node, within the time and slot limits for joins. Until it has proved something, it gets only the
/// handshake timeout.
pub(crate) async fn host(core: &EndpointCore, connection: &quinn::Connection, key: [u8; 32]) {
    if let Ok(_space) = core.desk.room.try_acquire() {
        let proof_by = Duration::from_millis(HANDSHAKE_MS_MAX);
        // If the new node breaks off or is too slow, it has to try again.
        if let Ok(Some((prove, send))) = timeout(proof_by, hear(core, connection)).await {
            reply(core, connection, key, prove, send).await;
        }
    }
    connection.close(close::DONE.into(), b"done");
}

/// Shows this node's certificate and reads the new node's proof. `None` if there is nothing to answer.
async fn hear(
    core: &EndpointCore,
    connection: &quinn::Connection,
) -> Option<(Result<Prove, LinkFrameError>, SendStream)> {
    let (mut send, mut recv) = connection.accept_bi().await.ok()?;
    let mut level = 0;
    let shown = match ask(&mut recv).await {
        Err(FrameReadError::Lost(_)) => return None,
        Err(FrameReadError::Frame(e)) => Err(CallRefusal::from(e)),
        Ok(version) => {
            level = version.into();
            let zone = core.members.snapshot().zone();
            Ok([&core.identity.certificate().to_bytes()[..], &zone.0].concat())
        }
    };
    send.write_all(&response_bytes(&shown)).await.ok()?;
    send.finish().ok()?;
    if shown.is_err() {
        last_word(&mut send).await;
        return None;
    }
    let (send, mut recv) = connection.accept_bi().await.ok()?;
    match read_prove(&mut recv, level).await {
        Err(FrameReadError::Lost(_)) => None,
        Err(FrameReadError::Frame(e)) => Some((Err(e), send)),
        Ok(prove) => Some((Ok(prove), send)),
    }
}

async fn reply(
    core: &EndpointCore,
    connection: &quinn::Connection,
    key: [u8; 32],
    prove: Result<Prove, LinkFrameError>,
    mut send: SendStream,
) -> Option<()> {
    let answer = match prove {
        Err(e) => Err(CallRefusal::from(e)),
        Ok(prove) => timeout(ADMISSION, admit(core, connection, key, &prove)).await.ok()?,
    };
    if let Err(refusal) = &answer {
        told(core, connection, "a node was not allowed to join", refusal);
    }
    let answering = async {
        send.write_all(&response_bytes(&answer)).await.ok()?;
        send.finish().ok()?;
        last_word(&mut send).await;
        Some(())
    };
    timeout(Duration::from_millis(JOIN_MS_MAX), answering).await.ok()?
}

struct Prove {
    token: TokenHash,
    node: NodeId,
    proof: [u8; PROOF_LEN],
    level: u32,
}

/// Reads the hello, and returns the node's highest version.
async fn ask(recv: &mut RecvStream) -> Result<u16, FrameReadError> {
    let b = read_array::<ASK_LEN>(recv).await?;
    check_magic(&b, ASK, "zwjh")?;
    let min = u16::from_le_bytes([b[4], b[5]]);
    let max = u16::from_le_bytes([b[6], b[7]]);
    if min > VERSION || max < VERSION_MIN || min > max {
        return Err(LinkFrameError::Version { got: max }.into());
    }
    Ok(max)
}

async fn read_prove(recv: &mut RecvStream, level: u32) -> Result<Prove, FrameReadError> {
    let b = read_array::<PROVE_LEN>(recv).await?;
    check_magic(&b, PROVE, "zwjp")?;
    let got = u16::from_le_bytes([b[4], b[5]]);
    if !(VERSION_MIN..=VERSION).contains(&got) {
        return Err(LinkFrameError::Version { got }.into());
    }
    if b[6..8] != [0, 0] {
        return Err(LinkFrameError::Damaged("reserved bytes are not zero").into());
    }
    let mut prove = Prove { token: Digest([0; 32]), node: NodeId([0; 16]), proof: [0; PROOF_LEN], level };
    prove.token.0.copy_from_slice(&b[8..40]);
    prove.node.0.copy_from_slice(&b[40..56]);
    prove.proof.copy_from_slice(&b[56..88]);
    Ok(prove)
}

fn check_magic(b: &[u8], magic: [u8; 4], want: &'static str) -> Result<(), LinkFrameError> {
    let got = [b[0], b[1], b[2], b[3]];
    if got == magic { Ok(()) } else { Err(LinkFrameError::Magic { got, want }) }
}

async fn admit(
    core: &EndpointCore,
    connection: &quinn::Connection,
    key: [u8; 32],
    prove: &Prove,
) -> Result<Vec<u8>, CallRefusal> {
    let failed = || {
        CallRefusal::with(
            CallStatus::Failed,
            CallRetry::Later,
            "the member node failed to handle the request: see its log",
        )
    };
    let session = JoinSession {
        exported: exported(connection).ok_or_else(failed)?,
        joiner_key: key,
        host_key: core.identity.public_key(),
        zone: core.members.snapshot().zone(),
        joiner: prove.node,
        host: core.identity.node(),
        token: prove.token,
    };
    let now = (core.clock)();
    let accepted = core.desk.check(&prove.token, &key, now, &prove.proof, |e, r| session.transcript(e, r))?;
    let from = plain(connection.remote_address());
    let joiner =
        Joiner { node: prove.node, key, role: accepted.role, from, session: accepted.session, level: prove.level };
    // The new node gets nothing before the zone has accepted the invite.
    let mut consuming = accepted.host.consume(prove.token, joiner);
    let consumed = tokio::select! {
        done = &mut consuming => done,
        _ = connection.closed() => {
            accepted.host.left(prove.token, joiner);
            consuming.await
        }
    };
    consumed.map_err(|r| CallRefusal { status: CallStatus::InviteUsed, ..r })?;
    core.desk.used(&prove.token, key);
    let payload = accepted.host.payload(joiner).await?;
    if payload.len() > JOIN_PAYLOAD_MAX {
        return Err(failed());
    }
    Ok([accepted.proof, payload].concat())
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Joined {
    /// The member that admitted this node, certified by the owner.
    pub host: NodeCertificate,
    pub addr: SocketAddr,
    /// The data that it sent.
    pub payload: Vec<u8>,
}

#[messages]
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    #[error(transparent)]
    Socket(#[from] BindError),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error("cannot connect to {addr}: {text}")]
    Address { addr: SocketAddr, text: Text },
    #[error("{addr} did not respond in time: is the node running, and does the firewall allow UDP?")]
    TimedOut { addr: SocketAddr },
    #[error("{addr} aborted the connection: {source}")]
    Broken { addr: SocketAddr, source: LinkFailure },
    #[error("{addr} sent an invalid response: {source}")]
    Frame { addr: SocketAddr, source: LinkFrameError },
    #[error(
        "{addr} does not belong to the invite's zone: another computer is responding at that address; nothing was \
         revealed to it"
    )]
    OtherZone { addr: SocketAddr },
    #[error("the certificate presented by {addr} was rejected; nothing was revealed to it")]
    Certificate { addr: SocketAddr, source: CertError },
    #[error(
        "{addr} presented a certificate for a different key: somebody is intercepting the connection; nothing was \
         revealed to it"
    )]
    OtherKey { addr: SocketAddr },
    #[error("{addr} refused: {source}")]
    Refused { addr: SocketAddr, source: CallRefusal },
    #[error("{addr} does not know the invite's secret: it was removed from the zone; use another member's address")]
    HostProof { addr: SocketAddr },
    #[error("the invite contains no address: ask for a new one")]
    NoAddress,
}

/// Joins with `invite` as `node`, whose key is `key`. Tries the addresses in turn until one answers. The secret is
/// never sent: a member that the owner certified gets a proof of it. `show` gets the hash that the member finds in
/// [`Joiner::session`], before the member answers.
pub async fn join(
    invite: &InviteCode,
    node: NodeId,
    key: Arc<dyn Signer + Send + Sync>,
    show: impl Fn(Digest),
) -> Result<Joined, JoinError> {
    let mut failures = Vec::new();
    for addr in &invite.addresses {
        let any = SocketAddr::new(if addr.is_ipv4() { [0; 4].into() } else { [0u16; 8].into() }, 0);
        let socket = open_socket(any, None)?;
        let result = join_at(invite, node, &key, &socket, *addr, &show).await;
        socket.close(close::DONE.into(), b"done");
        if matches!(result, Ok(_) | Err(JoinError::Refused { .. })) {
            return result; // A member of the zone has spoken: another would say the same.
        }
        failures.extend(result.err());
    }
    // An answer says more than silence, and the first address is the likeliest.
    let silent = |e: &JoinError| matches!(e, JoinError::TimedOut { .. } | JoinError::Address { .. });
    Err(failures.into_iter().min_by_key(silent).unwrap_or(JoinError::NoAddress))
}

async fn join_at(
    invite: &InviteCode,
    node: NodeId,
    key: &tls::NodeKey,
    socket: &quinn::Endpoint,
    addr: SocketAddr,
    show: &impl Fn(Digest),
) -> Result<Joined, JoinError> {
    let broken = |e: quinn::ConnectionError| JoinError::Broken { addr, source: LinkFailure::from(e) };
    let mut config = quinn::ClientConfig::new(tls::client(key, ExpectedServer::AnyoneYet)?);
    config.transport_config(transport(LinkSide::Dialing));
    let connecting =
        socket.connect_with(config, addr, SERVER_NAME).map_err(|e| JoinError::Address { addr, text: Text::of(&e) })?;
    let connection = timeout(Duration::from_millis(HANDSHAKE_MS_MAX), connecting)
        .await
        .map_err(|_| JoinError::TimedOut { addr })?
        .map_err(broken)?;
    let cut = || JoinError::Frame { addr, source: LinkFrameError::Cut };
    let (_, host_key) = tls::peer(&connection).ok_or_else(cut)?;
    let ask = [&ASK[..], &VERSION_MIN.to_le_bytes(), &ASK_VERSION.to_le_bytes()].concat();
    let late = |_| JoinError::TimedOut { addr };
    let shown = timeout(Duration::from_millis(JOIN_MS_MAX), question(&connection, addr, &ask, SHOW_LEN));
    let shown = shown.await.map_err(late)??;
    let host = check_host(invite, &shown, &host_key, addr)?;
    let session = JoinSession {
        exported: exported(&connection).ok_or_else(cut)?,
        joiner_key: key.public_key(),
        host_key,
        zone: invite.zone,
        joiner: node,
        host: host.node,
        token: invite.token_hash(),
    };
    let prove = session.prove(invite);
    let transcript = session.transcript(invite.expires_unix, invite.role);
    show(sha256(&[LABEL_WORDS, &transcript]));
    let answer = timeout(ADMISSION, question(&connection, addr, &prove, PROOF_LEN + JOIN_PAYLOAD_MAX));
    let mut answer = answer.await.map_err(late)??;
    if answer.len() < PROOF_LEN {
        return Err(cut());
    }
    let payload = answer.split_off(PROOF_LEN);
    let secret = hmac::Key::new(hmac::HMAC_SHA256, &*invite.secret);
    hmac::verify(&secret, &[LABEL_HOST, &transcript].concat(), &answer).map_err(|_| JoinError::HostProof { addr })?;
    connection.close(close::DONE.into(), b"joined");
    Ok(Joined { host, addr, payload })
}

/// Checks that the owner of the invite's zone certified the key that TLS proved.
fn check_host(
    invite: &InviteCode,
    shown: &[u8],
    host_key: &[u8; 32],
    addr: SocketAddr,
) -> Result<NodeCertificate, JoinError> {
    let (certificate, zone) = shown.split_at_checked(CERT_LEN).unwrap_or((shown, &[]));
    let refused = |source| JoinError::Certificate { addr, source };
    let host = NodeCertificate::parse(certificate).map_err(refused)?;
    if zone != invite.zone.0 || zone_fingerprint(&host.owner_sign_public) != invite.fingerprint {
        return Err(JoinError::OtherZone { addr });
    }
    host.verify(&host.owner_sign_public).map_err(refused)?;
    if host.public_key != *host_key {
        return Err(JoinError::OtherKey { addr });
    }
    Ok(host)
}

/// Sends one request on a stream of its own, and reads the answer.
async fn question(
    connection: &quinn::Connection,
    addr: SocketAddr,
    bytes: &[u8],
    max: usize,
) -> Result<Vec<u8>, JoinError> {
    let broken = |e: quinn::ConnectionError| JoinError::Broken { addr, source: LinkFailure::from(e) };
    let (mut send, mut recv) = connection.open_bi().await.map_err(broken)?;
    if let Err(quinn::WriteError::ConnectionLost(e)) = send.write_all(bytes).await {
        return Err(broken(e)); // Other errors: the member wants no more of it and has said why.
    }
    let _ = send.finish();
    match read_response(&mut recv, max).await {
        Ok(answer) => answer.map_err(|source| JoinError::Refused { addr, source }),
        Err(FrameReadError::Frame(source)) => Err(JoinError::Frame { addr, source }),
        Err(FrameReadError::Lost(e)) => Err(broken(e)),
    }
}
