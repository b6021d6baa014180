//! `node invite`: creates a code, and signs the node that joins with it.

use std::net::{SocketAddr, ToSocketAddrs};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::Method;
use zoneward_actors::node::join::InviteProgress;
use zoneward_base::message::Text;
use zoneward_model::commands::Command;
use zoneward_model::records::{MemberState, State};
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::health::status::NodeStatus;
use zoneward_ops::nodes;
use zoneward_ops::nodes::quorum::is_reachable;
use zoneward_ops::nodes::roster::LastMomentsPolicy;
use zoneward_ops::text::escape::one_line;
use zoneward_sectors::cert::NodeCertificate;
use zoneward_sectors::ids::{Digest, NodeId};
use zoneward_transport::limits::INVITE_ADDRESSES_MAX;
use zoneward_transport::{InviteCode, InviteRole, zone_fingerprint};
use zoneward_zone::util::clock::now_ms;
use zoneward_zone::util::log::dropped;

use super::{LOOK_MS, client_failed, confirm, is_watched, leave, need_daemon};
use crate::cli::{GlobalArgs, InviteArgs};
use crate::commands::access::keys;
use crate::commands::question::agrees;
use crate::commands::{context, open};
use crate::daemon::client::{ClientError, DaemonClient};
use crate::daemon::local::{NewInvite, SignedCertificate};
use crate::output::Out;

/// The inviting person, at a terminal or in a browser. No call waits for them, and an error ends the invite.
pub trait InviteHost {
    fn offer(&mut self, code: &str);
    /// Whether the joining node may be signed now.
    fn is_confirmed(&mut self, node: NodeId, from: &str, words: Option<&str>) -> Result<bool, Failure>;
    /// No node is waiting.
    fn withdraw(&mut self) -> Result<(), Failure>;
    fn welcome(&mut self, node: NodeId, name: &str);
}

/// The addresses that a joiner is given: the invite is open on this node alone.
fn addresses(status: &NodeStatus) -> Vec<SocketAddr> {
    let places = std::iter::once(&status.address).chain(status.addresses.iter().filter(|a| **a != status.address));
    let mut all = Vec::new();
    for address in places.filter_map(|place| place.to_socket_addrs().ok()).flatten() {
        if !all.contains(&address) {
            all.push(address);
        }
    }
    all.truncate(INVITE_ADDRESSES_MAX);
    all
}

/// Whether a node that is still in the zone is to be removed first: it is marked as broken, or the user says so.
fn is_given_up(out: Out, state: &State, status: &NodeStatus, name: &str) -> bool {
    state.nodes.values().find(|n| n.name == name && n.id != status.node).is_some_and(|n| {
        let question = t!(
            "{} does not respond. Is it permanently lost, and should it be removed from the zone? [y/N]",
            one_line(name)
        );
        n.standing == MemberState::Faulty || (!is_reachable(status, n.id) && is_watched(out) && agrees(&question))
    })
}

pub fn invite(g: &GlobalArgs, out: Out, a: &InviteArgs, host: &mut dyn InviteHost) -> Result<(), Failure> {
    let client = need_daemon(g)?;
    client.need_majority().map_err(client_failed)?;
    let mut zone = open(g)?;
    let status = client.status().map_err(client_failed)?;
    let mut unlocked = None;
    if let Some(name) = a.replaces.as_deref().filter(|name| is_given_up(out, zone.state(), &status, name)) {
        confirm::report_cut_off(out, &zone);
        let owner = &*unlocked.insert(keys::unlock(g, &zone)?);
        leave::take_out(g, out, name, true, LastMomentsPolicy::Keep, |_| Ok(Some(owner)))?;
        zone.refresh();
    }
    let lost = a.replaces.as_deref().map(|name| zoneward_ops::nodes::leaving::lost_device(&zone, name)).transpose()?;
    let is_free = |name: &String| zone.state().nodes.values().all(|n| n.name != *name);
    let (lost, old_name) = lost.unzip();
    let name = a.name.clone().or(old_name.filter(is_free));
    confirm::report_cut_off(out, &zone);
    let unlocked = unlocked.map_or_else(|| keys::unlock(g, &zone), Ok)?;
    if let Some(name) = &name {
        nodes::free_name(&context(g, &mut zone), name)?;
    }
    let role = if a.witness { InviteRole::Witness } else { InviteRole::Full };
    let expires = now_ms() / 1000 + u64::from(a.ttl_minutes) * 60;
    let id = zone.state().zone.as_ref().map(|z| z.id).unwrap_or_default();
    let mut to = addresses(&status);
    if let Some(address) = &a.address {
        to = address.to_socket_addrs().map(Iterator::collect).map_err(|e| {
            Failure::new(table::BAD_ADDRESS, t!("{address:?} is not a valid address")).why(Text::of(&e))
        })?;
        to.truncate(INVITE_ADDRESSES_MAX);
    } else if status.addresses.is_empty() && to.iter().all(|a| a.ip().is_loopback()) {
        out.warn(
            "this node has no network address, so no other computer can use the code: connect it to a network, or \
             pass --address",
        );
    }
    let invite = InviteCode::new(id, zone_fingerprint(zone.owner().sign_public()), to, expires, role)
        .map_err(|e| Failure::new(table::INVITE_FAILED, "cannot create an invite").why(Text::of(&e)))?;
    let text = invite.to_text();
    let new = NewInvite { invite: text.to_string(), name };
    client.send(Method::POST, "/local/invites", &new).map_err(client_failed)?;
    let token = invite.token_hash();
    out.json(&serde_json::json!({
        "type": "invite", "schema": "zoneward.invite/1", "code": *text, "expires": zoneward_ops::text::units::utc_time(expires * 1000),
        "zone": id, "fingerprint": zone_fingerprint(zone.owner().sign_public()),
    }));
    host.offer(&text);
    let result = attend(&client, &new, &token, expires, host, |node, public_key| {
        let key = STANDARD.decode(&public_key).ok().and_then(|k| k.try_into().ok());
        let key: [u8; 32] = key.ok_or_else(|| client_failed(ClientError::Answer))?;
        let epoch = zone.state().zone.as_ref().map_or(1, |z| z.secret_epoch);
        let owner = unlocked.keys.signing_key();
        let certificate = STANDARD.encode(NodeCertificate::issue(owner, epoch, node, key).to_bytes());
        let admit = Command::UseInvite { token, node, public_key, certificate: certificate.clone() };
        confirm::admit(&mut zone, owner, admit)?;
        confirm::signed(g, out, &mut zone, owner);
        Ok(certificate)
    });
    match result {
        Ok(node) => {
            let name = open(g)?.state().nodes.get(&node).map_or_else(|| node.to_string(), |n| n.name.clone());
            host.welcome(node, &name);
            zone.refresh();
            lost.map_or(Ok(()), |lost| leave::move_sources(g, &mut zone, out, lost, node))
        }
        Err(f) => {
            // Whatever ended the wait, the code is worth nothing any more.
            dropped("withdraw the invite", client.delete(&format!("/local/invites/{token}")));
            Err(f)
        }
    }
}

/// Polls an invite's progress. A daemon that has restarted gets its secret again, because that is never stored.
fn look_at_invite(
    client: &DaemonClient,
    new: &NewInvite,
    token: &Digest,
) -> Result<Option<InviteProgress>, ClientError> {
    match client.get(&format!("/local/invites/{token}")) {
        Err(ClientError::NotFound) if client.state(None)?.is_some_and(|s| s.invites.contains_key(token)) => {
            client.send(Method::POST, "/local/invites", new).map(|_| Some(InviteProgress::Joiner))
        }
        answer => answer,
    }
}

/// Waits until a node has joined, and signs its key when asked.
fn attend(
    client: &DaemonClient,
    new: &NewInvite,
    token: &Digest,
    expires: u64,
    host: &mut dyn InviteHost,
    mut sign: impl FnMut(NodeId, String) -> Result<String, Failure>,
) -> Result<NodeId, Failure> {
    let stop = zoneward_ops::process::interrupt::stop();
    let path = format!("/local/invites/{token}");
    loop {
        match look_at_invite(client, new, token).map_err(client_failed)? {
            Some(InviteProgress::Joined { node }) => return Ok(node),
            Some(InviteProgress::Signature { node, public_key, from, words, .. })
                if host.is_confirmed(node, &from, words.as_deref())? =>
            {
                let certificate = sign(node, public_key)?;
                // A second signature is refused; the first one counts.
                if let Err(e) =
                    client.send(Method::PUT, &format!("{path}/certificate"), &SignedCertificate { certificate })
                {
                    tracing::debug!(error = %e, "the signature for an invite was not taken");
                }
            }
            Some(InviteProgress::Failed { why }) if now_ms() / 1000 >= expires => {
                return Err(Failure::new(table::NOBODY_JOINED, "no computer joined").why(why));
            }
            Some(InviteProgress::Signature { .. } | InviteProgress::Admission { .. }) => {}
            Some(InviteProgress::Joiner | InviteProgress::Failed { .. }) => host.withdraw()?,
            None => return Err(Failure::new(table::NOBODY_JOINED, "the invite was cancelled")),
        }
        if now_ms() / 1000 >= expires {
            return Err(Failure::new(table::NOBODY_JOINED, "no computer joined before the invite expired")
                .help("zoneward node invite creates a new code"));
        }
        if stop.load(std::sync::atomic::Ordering::Relaxed) {
            return Err(Failure::new(table::INTERRUPTED, "interrupted").why("the invite was cancelled"));
        }
        std::thread::sleep(Duration::from_millis(LOOK_MS));
    }
}
