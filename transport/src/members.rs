//! The membership, as the links see it: the keys that belong to the zone now.
//!
//! The replicated state decides who is a member. Whoever applies that state calls [`MemberView::update`]. Admission and
//! removal use one lock, so no connection can slip in between. After `update` returns, all connections of a removed
//! node are closed, and none can be opened.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use zoneward_base::ids::{NodeId, ZoneId};
use zoneward_base::message::messages;

use crate::limits::MEMBERS_MAX;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LinkMember {
    /// The member's Ed25519 key.
    pub key: [u8; 32],
    /// The lowest incarnation that is accepted. A node with a lower one runs on an old copy of its disk.
    pub incarnation_min: u64,
}

/// The membership of a zone at one revision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LinkMembers {
    zone: ZoneId,
    revision: u64,
    nodes: BTreeMap<NodeId, LinkMember>,
}

#[messages]
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MembersError {
    #[error("a zone has at most {MEMBERS_MAX} members, not {0}")]
    TooMany(usize),
    #[error("nodes {0} and {1} have the same key: one of them is a clone of the other and must be set up again")]
    SameKey(NodeId, NodeId),
    #[error("the member list is for zone {got}, but this node belongs to {want}")]
    OtherZone { got: ZoneId, want: ZoneId },
    #[error("the member list has revision {got}, but this node already has {have}")]
    Older { got: u64, have: u64 },
    #[error(
        "two different member lists have revision {0}: this node's state is damaged, so it must join the zone again"
    )]
    Conflict(u64),
}

impl LinkMembers {
    /// The members of `zone` at `revision`, a number that grows with every change, such as the log index.
    pub fn new(
        zone: ZoneId,
        revision: u64,
        nodes: impl IntoIterator<Item = (NodeId, LinkMember)>,
    ) -> Result<Self, MembersError> {
        let nodes: BTreeMap<_, _> = nodes.into_iter().collect();
        if nodes.len() > MEMBERS_MAX {
            return Err(MembersError::TooMany(nodes.len()));
        }
        let mut by_key = BTreeMap::new();
        for (node, member) in &nodes {
            if let Some(other) = by_key.insert(member.key, *node) {
                return Err(MembersError::SameKey(other, *node));
            }
        }
        Ok(Self { zone, revision, nodes })
    }

    pub fn zone(&self) -> ZoneId {
        self.zone
    }

    pub fn revision(&self) -> u64 {
        self.revision
    }

    pub fn get(&self, node: NodeId) -> Option<&LinkMember> {
        self.nodes.get(&node)
    }

    pub fn node_of(&self, key: &[u8; 32]) -> Option<NodeId> {
        self.nodes.iter().find(|(_, m)| m.key == *key).map(|(n, _)| *n)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NotAdmitted {
    NotMember,
    Stale { shown: u64, known: u64 },
}

/// Codes for closing a connection.
pub(crate) mod close {
    pub const SHUTDOWN: u32 = 0;
    pub const NOT_MEMBER: u32 = 1;
    pub const REPLACED: u32 = 2;
    pub const REFUSED: u32 = 3;
    pub const DONE: u32 = 4;
}

/// The side that opened a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LinkDirection {
    Dialed,
    Accepted,
}

struct Live {
    node: NodeId,
    key: [u8; 32],
    direction: LinkDirection,
    /// The start of the node that has this connection.
    incarnation: u64,
    connection: quinn::Connection,
}

struct MemberViewState {
    now: Arc<LinkMembers>,
    /// The highest incarnation that each node has shown to this process.
    shown: BTreeMap<NodeId, u64>,
    live: HashMap<u64, Live>,
    next: u64,
}

/// The membership that all links of this process use. Clones share it.
#[derive(Clone)]
pub struct MemberView(Arc<Mutex<MemberViewState>>);

impl std::fmt::Debug for MemberView {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.snapshot().fmt(f)
    }
}

impl MemberView {
    pub fn new(members: LinkMembers) -> Self {
        let state = MemberViewState { now: Arc::new(members), shown: BTreeMap::new(), live: HashMap::new(), next: 0 };
        Self(Arc::new(Mutex::new(state)))
    }

    pub fn snapshot(&self) -> Arc<LinkMembers> {
        self.lock().now.clone()
    }

    /// Takes over a newer membership. Before it returns, it closes the connections of all nodes that are no longer
    /// members or have another key. The same membership changes nothing. An older one is refused.
    pub fn update(&self, members: LinkMembers) -> Result<(), MembersError> {
        let mut state = self.lock();
        if members.zone != state.now.zone {
            return Err(MembersError::OtherZone { got: members.zone, want: state.now.zone });
        }
        if members.revision < state.now.revision {
            return Err(MembersError::Older { got: members.revision, have: state.now.revision });
        }
        if members.revision == state.now.revision {
            let same = members == *state.now;
            return if same { Ok(()) } else { Err(MembersError::Conflict(members.revision)) };
        }
        let known: BTreeSet<NodeId> = members.nodes.keys().copied().collect();
        state.shown.retain(|node, _| known.contains(node));
        state.live.retain(|_, live| {
            let stays = members.get(live.node).is_some_and(|m| m.key == live.key);
            if !stays {
                live.connection.close(close::NOT_MEMBER.into(), b"removed from the zone");
            }
            stays
        });
        state.now = Arc::new(members);
        Ok(())
    }

    pub(crate) fn is_member(&self, node: NodeId, key: &[u8; 32]) -> bool {
        self.lock().now.get(node).is_some_and(|m| m.key == *key)
    }

    /// Admits a connection whose TLS handshake proved `key`. It counts as admitted until the returned guard is dropped.
    /// A newer connection that a node opened replaces its older one.
    pub(crate) fn admit(
        &self,
        node: NodeId,
        key: &[u8; 32],
        incarnation: u64,
        direction: LinkDirection,
        connection: &quinn::Connection,
    ) -> Result<ConnectionEntry, NotAdmitted> {
        let mut state = self.lock();
        let Some(member) = state.now.get(node).copied().filter(|m| m.key == *key) else {
            return Err(NotAdmitted::NotMember);
        };
        let known = state.shown.get(&node).copied().unwrap_or(0).max(member.incarnation_min);
        if incarnation < known {
            return Err(NotAdmitted::Stale { shown: incarnation, known });
        }
        state.shown.insert(node, incarnation);
        // The node's process was started again. Messages to the earlier process would be lost, and that would be
        // noticed only after a long silence.
        state.live.retain(|_, live| {
            let gone = live.node == node && live.incarnation < incarnation;
            if gone {
                live.connection.close(close::REPLACED.into(), b"the node was started again");
            }
            !gone
        });
        if direction == LinkDirection::Accepted {
            state.live.retain(|_, live| {
                let older = live.node == node && live.direction == LinkDirection::Accepted;
                if older {
                    live.connection.close(close::REPLACED.into(), b"a newer connection took its place");
                }
                !older
            });
        }
        let id = state.next;
        state.next += 1;
        state.live.insert(id, Live { node, key: *key, direction, incarnation, connection: connection.clone() });
        Ok(ConnectionEntry { view: self.clone(), id })
    }

    fn lock(&self) -> MutexGuard<'_, MemberViewState> {
        self.0.lock()
    }
}

pub(crate) struct ConnectionEntry {
    view: MemberView,
    id: u64,
}

impl Drop for ConnectionEntry {
    fn drop(&mut self) {
        self.view.lock().live.remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ZONE: ZoneId = ZoneId([1; 16]);

    fn member(n: u8) -> (NodeId, LinkMember) {
        (NodeId([n; 16]), LinkMember { key: [n; 32], incarnation_min: 0 })
    }

    #[test]
    fn a_membership_with_one_key_twice_or_too_many_nodes_is_refused() {
        let mut twin = member(2);
        twin.1.key = [1; 32];
        let e = LinkMembers::new(ZONE, 1, [member(1), twin]).unwrap_err();
        assert_eq!(e, MembersError::SameKey(NodeId([1; 16]), NodeId([2; 16])));
        let e = LinkMembers::new(ZONE, 1, (0..=MEMBERS_MAX as u8).map(member)).unwrap_err();
        assert_eq!(e, MembersError::TooMany(MEMBERS_MAX + 1));
    }

    #[test]
    fn an_older_membership_or_one_of_another_zone_is_refused() {
        let members = |zone, revision, n| LinkMembers::new(zone, revision, [member(n)]).unwrap();
        let view = MemberView::new(members(ZONE, 5, 1));
        let other = ZoneId([2; 16]);
        assert_eq!(view.update(members(other, 6, 1)), Err(MembersError::OtherZone { got: other, want: ZONE }));
        assert_eq!(view.update(members(ZONE, 4, 2)), Err(MembersError::Older { got: 4, have: 5 }));
        assert_eq!(view.update(members(ZONE, 5, 2)), Err(MembersError::Conflict(5)));
        assert_eq!(view.update(members(ZONE, 5, 1)), Ok(()));
        assert_eq!(view.update(members(ZONE, 6, 2)), Ok(()));
        assert!(view.is_member(NodeId([2; 16]), &[2; 32]));
        assert!(!view.is_member(NodeId([1; 16]), &[1; 32]));
        assert!(!view.is_member(NodeId([2; 16]), &[1; 32]));
    }
}
