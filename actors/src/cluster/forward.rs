//! Only the leader can commit a command or record an address, and any node may have one. This file forwards both to the
//! leader.
//!
//! A command is resent only if it is certain that nothing was done. In every doubtful case the caller gets `Unknown`,
//! because a retry could apply the command twice. The leader timestamps a forwarded command itself, and accepts it only
//! in the name of the node that sent it.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use zoneward_base::message::Text;
use zoneward_consensus::raft::{EntryResult, Peer, ProposeError};
use zoneward_model::RefusalCode;
use zoneward_model::commands::{Command, CommandEntry};
use zoneward_model::records::time::ClockAnswer;
use zoneward_sectors::ids::NodeId;
use zoneward_transport::wire::CallRetry;
use zoneward_transport::{BoxFuture, CallRefusal, RpcHandler, RpcServices, kind};
use zoneward_zone::util::clock::here;

use super::peers::set_addresses;
use super::{ClusterParts, CommandError, LEADER_WAIT_MS, LOOK_MS, nap, pause};
use crate::handler::alive;

/// Longest text of an address: a DNS name and a port.
const ADDRESS_LEN_MAX: usize = 300;

/// The timeout for announcing an address to one node, ms: others must be notified too.
const ANNOUNCE_MS: u64 = 2_000;

/// How long a leader that has just started waits for the clocks of the others, ms.
const CLOCKS_MS: u64 = 1_000;

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum ForwardReply {
    Done(EntryResult),
    /// Nothing was done.
    NotLeader(Option<NodeId>),
    /// Nothing was done.
    Busy,
    Unknown,
    /// Nothing was done, and trying again does not help.
    Failed(Text),
}

impl ForwardReply {
    fn of(proposed: Result<EntryResult, ProposeError>) -> Self {
        match proposed {
            Ok(reply) => Self::Done(reply),
            Err(ProposeError::NotLeader { leader }) => Self::NotLeader(leader),
            Err(ProposeError::Busy) => Self::Busy,
            // A leader that stops may have logged the command, and the next one commits it.
            Err(ProposeError::Unknown | ProposeError::Stopped(_)) => Self::Unknown,
            Err(e @ (ProposeError::Decode(_) | ProposeError::Members(_))) => Self::Failed(Text::of(&e)),
        }
    }

    fn read(bytes: &[u8]) -> Self {
        match serde_json::from_slice(bytes) {
            // The first two releases report their stop only with this text.
            Ok(Self::Failed(text)) if text.english().starts_with("the node has stopped") => Self::Unknown,
            Ok(reply) => reply,
            // An answer that this release cannot read says nothing of what was done.
            Err(_) => Self::Unknown,
        }
    }
}

pub(super) fn serve(services: &RpcServices, parts: &Arc<ClusterParts>) {
    services.serve(kind::RAFT, Arc::new(Raft(Arc::downgrade(parts))));
    services.serve(kind::PROPOSE, Arc::new(Propose(Arc::downgrade(parts))));
    services.serve(kind::ANNOUNCE, Arc::new(Announce(Arc::downgrade(parts))));
}

struct Raft(Weak<ClusterParts>);

impl RpcHandler for Raft {
    fn handle(&self, from: NodeId, body: Vec<u8>) -> BoxFuture<'_, Result<Vec<u8>, CallRefusal>> {
        Box::pin(async move { Ok(alive(&self.0)?.consensus.serve(from, &body).await) })
    }
}

struct Propose(Weak<ClusterParts>);

impl RpcHandler for Propose {
    fn handle(&self, from: NodeId, body: Vec<u8>) -> BoxFuture<'_, Result<Vec<u8>, CallRefusal>> {
        Box::pin(async move {
            let parts = alive(&self.0)?;
            let never = |text: Text| CallRefusal::new(CallRetry::Never, text);
            let entry: CommandEntry =
                serde_json::from_slice(&body).map_err(|e| never(t!("cannot read the command: {e}")))?;
            if entry.node != from {
                return Err(never(t!("a command issued by node {} was received from node {from}", entry.node)));
            }
            let answer = ForwardReply::of(propose_here(&parts, entry).await);
            parts.consensus.view().for_all_nodes(|| serde_json::to_vec(&answer)).map_err(|e| never(Text::of(&e)))
        })
    }
}

/// Timestamps an entry again, and logs it if this node leads. The sender's clock may be wrong, or its release too old
/// to ask for others.
async fn propose_here(parts: &ClusterParts, mut entry: CommandEntry) -> Result<EntryResult, ProposeError> {
    if parts.consensus.leader() == Some(parts.me) && needs_clocks(parts, &entry) {
        poll_clocks(parts).await;
    }
    entry.time_ms = parts.stamp();
    parts.consensus.propose_entry(entry).await
}

/// True if the entry would get the zone's last time unless the others are asked. After a holiday, that is weeks ago.
fn needs_clocks(parts: &ClusterParts, entry: &CommandEntry) -> bool {
    if parts.clock.is_unchecked(&parts.consensus) {
        return true;
    }
    // The start of the only voter waits for no offline node, and does not move the zone's time.
    parts.clock.has_yet_to_ask(&parts.consensus) && !matches!(entry.command(), Ok(Command::StartNode { .. }))
}

#[derive(Deserialize)]
struct ReportedClock {
    at_ms: u64,
    /// The first release omits it.
    level: Option<u32>,
    incarnation: u64,
}

async fn poll_clocks(parts: &ClusterParts) {
    let others: Vec<NodeId> = parts.consensus.known().into_keys().filter(|id| *id != parts.me).collect();
    let mut clocks = BTreeMap::new();
    for (id, answer) in parts.ask_all(&others, kind::REPORT, &[], Duration::from_millis(CLOCKS_MS)).await {
        if let Ok(bytes) = answer
            && let Ok(ReportedClock { at_ms, level, incarnation }) = serde_json::from_slice(&bytes)
        {
            clocks.insert(id, ClockAnswer { clock_ms: at_ms, level: level.unwrap_or(0), incarnation });
        }
    }
    parts.clock.hear(&clocks, here());
}

/// Forwards an entry to the leader. It is retried only if it was certainly not logged.
pub(super) async fn propose(parts: &ClusterParts, entry: CommandEntry) -> Result<EntryResult, CommandError> {
    let until = Instant::now() + parts.wait;
    let bytes = serde_json::to_vec(&entry).map_err(|e| CommandError::Stopped(Text::of(&e)))?;
    loop {
        let leader = match propose_here(parts, entry.clone()).await {
            Ok(reply) => return Ok(reply),
            Err(ProposeError::NotLeader { leader }) => leader,
            Err(e) => return Err(e.into()),
        };
        let left = until.saturating_duration_since(Instant::now());
        if let Some(leader) = leader
            && leader != parts.me
            && !left.is_zero()
        {
            let call = parts.endpoint.call(leader, kind::PROPOSE, &bytes, left);
            let answer = tokio::select! {
                answer = call => answer,
                // It may have been logged before the leader failed.
                () = falls(parts, leader) => return Err(CommandError::Unknown),
            };
            match answer {
                Ok(answer) => match ForwardReply::read(&answer) {
                    ForwardReply::Done(reply) => return Ok(reply),
                    ForwardReply::NotLeader(_) => {}
                    ForwardReply::Busy => return Err(CommandError::Busy),
                    ForwardReply::Failed(text) => {
                        return Err(CommandError::Refused { code: RefusalCode::Failed, text });
                    }
                    ForwardReply::Unknown => return Err(CommandError::Unknown),
                },
                Err(e) if e.outcome_unknown() => return Err(CommandError::Unknown),
                Err(_) => {}
            }
        }
        if !pause(parts, until).await {
            return Err(CommandError::NoLeader);
        }
    }
}

/// Waits until a node no longer counts as the leader: a dead one does not respond, and its links take long to close.
async fn falls(parts: &ClusterParts, leader: NodeId) {
    while parts.consensus.leader() == Some(leader) {
        parts.consensus.doze().nap(Duration::from_millis(LEADER_WAIT_MS)).await;
    }
}

struct Announce(Weak<ClusterParts>);

impl RpcHandler for Announce {
    fn handle(&self, from: NodeId, body: Vec<u8>) -> BoxFuture<'_, Result<Vec<u8>, CallRefusal>> {
        Box::pin(async move {
            let parts = alive(&self.0)?;
            let address = String::from_utf8(body).ok().filter(|a| is_address(a));
            let address =
                address.ok_or_else(|| CallRefusal::new(CallRetry::Never, "invalid address: use host:port"))?;
            let known = parts.consensus.known().remove(&from);
            let peer = known
                .ok_or_else(|| CallRefusal::new(CallRetry::Later, "this node does not know the requesting node yet"))?;
            if peer.address != address {
                // Its vote may be needed before the zone can agree on anything, this address too.
                let now = Peer { address: address.clone(), ..peer.clone() };
                set_addresses(&parts.endpoint, parts.me, &BTreeMap::from([(from, now)]));
                // The key stays: a link proved it, and only joining brings a new one.
                let peer = Peer { address, ..peer };
                let set = parts.consensus.set_peer(from, peer).await;
                set.map_err(|e| CallRefusal::new(CallRetry::Later, Text::of(&e)))?;
            }
            Ok(Vec::new())
        })
    }
}

fn is_address(text: &str) -> bool {
    let Some((host, port)) = text.rsplit_once(':') else { return false };
    let is_plain_text = text.len() <= ADDRESS_LEN_MAX && text.chars().all(|c| c.is_ascii_graphic());
    is_plain_text && !host.is_empty() && matches!(port.parse::<u16>(), Ok(1..))
}

/// Keeps this node's address and key current in the membership, until the node stops.
pub(super) async fn announce(parts: Weak<ClusterParts>) {
    loop {
        let Some(p) = parts.upgrade() else { return };
        let mut known = p.consensus.known();
        if known.is_empty() {
            // It has joined, and the zone does not know its address yet.
            tell(&p, &p.introduced).await;
        }
        let mine = known.remove(&p.me);
        if let Some(mine) = mine.filter(|m| p.position.outdates(&m.address) || m.public_key != p.key) {
            match p.consensus.leader() {
                Some(id) if id == p.me => {
                    let peer = Peer { address: p.position.address(), public_key: p.key.clone() };
                    // After a failure, the next round tries again.
                    zoneward_zone::util::log::dropped(
                        "announce this node's address",
                        p.consensus.set_peer(p.me, peer).await,
                    );
                }
                // A clone must not divert the leader's entries from its original.
                _ if mine.public_key != p.key || !p.check_start().await => {}
                _ => {
                    // This node may not know the leader, because that has an old address for it; and the leader that it
                    // knows may be long gone. So all are notified, and the leader acts on it.
                    tell(&p, &known.into_keys().collect::<Vec<_>>()).await;
                }
            }
        }
        nap(p, Duration::from_millis(LOOK_MS)).await;
    }
}

/// Announces this node's address.
async fn tell(p: &ClusterParts, nodes: &[NodeId]) {
    for id in nodes {
        let wait = Duration::from_millis(ANNOUNCE_MS);
        // A node that does not accept it is retried several times a second.
        if let Err(e) = p.endpoint.call(*id, kind::ANNOUNCE, p.position.address().as_bytes(), wait).await {
            tracing::trace!(node = %id, error = %e, "a node did not get this node's address");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_that_stops_refuses_nothing() {
        assert!(matches!(ForwardReply::of(Err(ProposeError::Stopped(Text::default()))), ForwardReply::Unknown));
        let released = br#"{"failed": "the node has stopped: raft stopped: start it again"}"#;
        assert!(matches!(ForwardReply::read(released), ForwardReply::Unknown));
        assert!(matches!(ForwardReply::read(br#"{"failed": "too long"}"#), ForwardReply::Failed(_)));
    }

    #[test]
    fn malformed_addresses_are_rejected() {
        for good in ["127.0.0.1:7441", "[::1]:1", "nas.home:65535"] {
            assert!(is_address(good), "{good}");
        }
        for bad in
            ["", ":1", "nas", "nas:0", "nas:70000", "a b:1", "n\u{e4}s:1", "nas:1\n", &format!("{}:1", "x".repeat(300))]
        {
            assert!(!is_address(bad), "{bad}");
        }
    }
}
