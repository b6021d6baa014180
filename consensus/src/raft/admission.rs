//! The nodes that this one talks to: those of raft's membership that are on the owner's roster.
//!
//! A leader can write any membership, so the membership alone proves nothing. A node that slept may not know the roster
//! that lets its new leader in. So it also takes a newer one from any member, and checks the signature itself.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use zoneward_base::ids::{NodeId, ZoneId};

use crate::model::State;
use crate::planted::{Bug, planted};
use crate::raft_types::Peer;
use crate::roster::Roster;

/// Lets everybody pass until the node is in a zone with a roster.
#[derive(Default)]
pub(crate) struct Admission(Mutex<Option<List>>);

struct List {
    zone: ZoneId,
    owner: [u8; 32],
    roster: Roster,
    /// Nodes that were removed, and that the roster may still have.
    cut_off: BTreeSet<NodeId>,
}

impl Admission {
    fn list(&self) -> MutexGuard<'_, Option<List>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the roster of the node's own state.
    pub fn see(&self, state: &State, me: Option<NodeId>) {
        let zone = state.zone.as_ref().filter(|_| me.is_some_and(|me| state.nodes.contains_key(&me)));
        let Some((zone, roster)) = zone.zip(state.roster()) else { return };
        let Some(owner) = zone.owner_signer() else { return };
        let mut list = self.list();
        let list =
            list.get_or_insert_with(|| List { zone: zone.id, owner, roster: roster.clone(), cut_off: BTreeSet::new() });
        if roster.serial > list.roster.serial {
            list.roster = roster.clone();
        }
        list.cut_off = roster.seats.iter().map(|seat| seat.node).filter(|id| !state.nodes.contains_key(id)).collect();
    }

    /// Takes a roster that another node shows, if it is newer and the owner's.
    pub fn hear(&self, roster: &Roster) {
        if let Some(list) = self.list().as_mut()
            && roster.serial > list.roster.serial
            && roster.is_signed(list.zone, &list.owner)
        {
            list.roster = roster.clone();
        }
    }

    /// The newest roster that is known here.
    pub fn roster(&self) -> Option<Roster> {
        self.list().as_ref().map(|list| list.roster.clone())
    }

    pub fn lets_in(&self, node: NodeId) -> bool {
        let is_listed = |list: &List| list.roster.seat(node).is_some() && !list.cut_off.contains(&node);
        self.list().as_ref().is_none_or(is_listed) || planted(Bug::StrangerLinked)
    }

    /// Those of these nodes that are let in, each with the key that the owner signed.
    pub fn sift(&self, me: NodeId, mut nodes: BTreeMap<NodeId, Peer>) -> BTreeMap<NodeId, Peer> {
        nodes.retain(|id, _| self.lets_in(*id));
        for seat in self.list().iter().flat_map(|list| &list.roster.seats) {
            // A node has to see a wrong key of its own, so that it puts it right.
            if let Some(peer) = nodes.get_mut(&seat.node).filter(|_| seat.node != me) {
                peer.public_key.clone_from(&seat.public_key);
            }
        }
        nodes
    }
}
