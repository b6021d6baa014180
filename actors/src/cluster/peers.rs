//! Raft and the transport do not know each other. This file sends raft's messages over the links, and keeps the links'
//! list of members, keys and addresses equal to the replicated one. That list decides who may connect, so it is what
//! shuts a removed node out.

use std::collections::BTreeMap;
use std::io;
use std::sync::Weak;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use zoneward_consensus::raft::{Peer, PeerAnswer, PeerNetwork, SendError};
use zoneward_model::limits::{CHUNK_WAIT_MS, FRAME_LEN_MAX};
use zoneward_model::records::State;
use zoneward_sectors::ids::{NodeId, ZoneId};
use zoneward_transport::limits::{DEADLINE_MS_MAX, RPC_BODY_MAX};
use zoneward_transport::{CallError, Endpoint, HintOrigin, LinkMember, LinkMembers, MemberView, MembersError, kind};

use super::{ClusterParts, LOOK_MS, nap};

// Every consensus message must fit in a call, and its longest wait in a call's deadline.
const _: () = assert!(FRAME_LEN_MAX <= RPC_BODY_MAX && CHUNK_WAIT_MS <= DEADLINE_MS_MAX as u64);

/// The links, as raft sees them.
pub(super) struct Links(pub Endpoint);

impl PeerNetwork for Links {
    fn send<'a>(&'a self, to: NodeId, _: &'a Peer, request: Vec<u8>) -> PeerAnswer<'a> {
        Box::pin(async move {
            // raft drops the call when its own, shorter time is over.
            let wait = Duration::from_millis(CHUNK_WAIT_MS);
            self.0.call(to, kind::RAFT, &request, wait).await.map_err(|e| match e {
                CallError::Deadline { .. } => SendError::Timeout(to),
                CallError::Refused { source, .. } => SendError::Refused(to, source.text),
                e => SendError::Unreachable(to, io::Error::other(e)),
            })
        })
    }
}

/// The number of each node's last start, as the zone knows it. A node that shows a lower one runs on an old copy of its
/// disk.
fn starts(state: &State) -> BTreeMap<NodeId, u64> {
    state.nodes.values().map(|n| (n.id, n.incarnation)).collect()
}

/// Fills in missing keys from the state. A snapshot from before a node's first `up` has no key in its membership, as
/// after a recovery. A node that joins through that snapshot must still accept its leader.
pub(super) fn with_keys(mut nodes: BTreeMap<NodeId, Peer>, state: &State) -> BTreeMap<NodeId, Peer> {
    for (id, peer) in nodes.iter_mut().filter(|(_, peer)| peer.public_key.is_empty()) {
        peer.public_key = state.nodes.get(id).map(|n| n.public_key.clone()).unwrap_or_default();
    }
    nodes
}

/// The membership for the links. A node without a key was never on a network: nobody can authenticate as it.
pub(super) fn members(
    zone: ZoneId,
    revision: u64,
    nodes: &BTreeMap<NodeId, Peer>,
    starts: &BTreeMap<NodeId, u64>,
    (me, key): (NodeId, &str),
) -> Result<LinkMembers, MembersError> {
    let keys = nodes.iter().map(|(id, peer)| (*id, if *id == me { key } else { &peer.public_key[..] }));
    let known = keys.filter_map(|(id, key)| {
        let key: [u8; 32] = STANDARD.decode(key).ok()?.try_into().ok()?;
        Some((id, LinkMember { key, incarnation_min: starts.get(&id).copied().unwrap_or(0) }))
    });
    LinkMembers::new(zone, revision, known)
}

/// Gives the links the others' addresses from the membership.
pub(super) fn set_addresses(endpoint: &Endpoint, me: NodeId, nodes: &BTreeMap<NodeId, Peer>) {
    for (id, peer) in nodes {
        if *id != me {
            hint(endpoint, HintOrigin::Record, *id, peer);
        }
    }
}

/// Gives the links the others' addresses from when this node joined. That may be the only way through a router.
pub(super) fn introduce(endpoint: &Endpoint, nodes: &BTreeMap<NodeId, Peer>) {
    for (id, peer) in nodes {
        hint(endpoint, HintOrigin::Introduction, *id, peer);
    }
}

pub(super) fn hint(endpoint: &Endpoint, origin: HintOrigin, id: NodeId, peer: &Peer) {
    if !peer.address.is_empty() {
        // It fails only for a node that was removed meanwhile.
        zoneward_zone::util::log::dropped(
            "record a node's address",
            endpoint.set_hints(id, origin, std::slice::from_ref(&peer.address)),
        );
    }
}

/// Keeps the links' membership equal to the zone's, until the node stops.
pub(super) async fn follow(parts: Weak<ClusterParts>, view: MemberView, mut shown_nodes: BTreeMap<NodeId, Peer>) {
    let mut applied = None;
    let mut shown_starts = BTreeMap::new();
    loop {
        let Some(p) = parts.upgrade() else { return };
        let nodes = with_keys(p.consensus.known(), &p.consensus.view());
        let starts = starts(&p.consensus.view());
        let has_changed = nodes != shown_nodes || starts != shown_starts;
        // A node that has joined and has no log yet keeps using the members of its introduction.
        if has_changed && !nodes.is_empty() {
            let snapshot = view.snapshot();
            // A membership with two nodes of one key is refused and the one before it stays in force.
            let next = members(snapshot.zone(), snapshot.revision() + 1, &nodes, &starts, (p.me, &p.key));
            let is_updated = next.and_then(|next| view.update(next)).is_ok();
            if is_updated && nodes != shown_nodes {
                set_addresses(&p.endpoint, p.me, &nodes);
            }
            shown_nodes = nodes;
            shown_starts = starts;
        }
        let consensus = p.consensus.clone();
        tokio::select! {
            () = nap(p, Duration::from_millis(LOOK_MS)) => {}
            next = consensus.applied_beyond(applied) => match next {
                Some(_) => applied = next,
                None => return,
            },
        }
    }
}
