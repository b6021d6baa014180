//! The nodes that this one talks to: those of raft's membership that are on the owner's roster.
//!
//! A leader can write any membership, so the membership alone proves nothing. A node that was offline may lack the
//! roster that admits its new leader. So it also accepts a newer one from any member, and checks the signature itself.
//! If it knows no remaining member, a newcomer presents that roster in a bootstrap request.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::{Mutex, MutexGuard};
use zoneward_base::ids::{NodeId, ZoneId};
use zoneward_model::membership::roster::{Roster, RosterEntry};
use zoneward_model::planted::{Bug, planted};
use zoneward_model::records::{MemberState, State};

use crate::raft_types::Peer;

/// Admits everybody until the node is in a zone with a roster.
#[derive(Default)]
pub(crate) struct RosterAdmission(Mutex<Option<List>>);

struct List {
    zone: ZoneId,
    owner: [u8; 32],
    roster: Roster,
    /// Nodes that were removed, and that the roster may still have.
    cut_off: BTreeSet<NodeId>,
    /// Nodes admitted by a bootstrap request, until this node's own log has them.
    newcomers: BTreeMap<NodeId, Peer>,
}

/// True unless the state shows that the node has been in raft's membership. From then on, only that membership admits
/// it: the roster still has a node that was abandoned, or that waits for its wipe.
pub(super) fn is_newcomer(state: &State, node: NodeId) -> bool {
    state.nodes.get(&node).is_none_or(|n| n.incarnation == 0 && n.standing != MemberState::Faulty && n.wipe.is_none())
}

impl RosterAdmission {
    fn list(&self) -> MutexGuard<'_, Option<List>> {
        self.0.lock()
    }

    /// Takes the roster of the node's own state.
    pub fn see(&self, state: &State, me: Option<NodeId>) {
        let Some(me) = me else { return };
        if !state.nodes.contains_key(&me) {
            return;
        }
        let Some(zone) = &state.zone else { return };
        let Some(roster) = state.roster() else { return };
        let Some(owner) = zone.owner_signer() else { return };
        let mut list = self.list();
        let list = list.get_or_insert_with(|| List {
            zone: zone.id,
            owner,
            roster: roster.clone(),
            cut_off: BTreeSet::new(),
            newcomers: BTreeMap::new(),
        });
        if roster.serial > list.roster.serial {
            list.roster = roster.clone();
        }
        list.cut_off = state.seats_cut_off();
        list.newcomers.retain(|id, _| is_newcomer(state, *id));
    }

    /// Accepts a roster from another node, if it is newer and signed by the owner.
    pub fn hear(&self, roster: &Roster) {
        if let Some(list) = self.list().as_mut()
            && roster.serial > list.roster.serial
            && roster.is_signed(list.zone, &list.owner)
        {
            list.roster = roster.clone();
        }
    }

    /// Admits the holder of a key, if the newest roster has it and this node's state does not contradict that. `shown`
    /// counts only if it has both nodes.
    pub fn meet(&self, state: &State, me: NodeId, visitor: Peer, shown: &Roster) -> Option<NodeId> {
        let seat_in = |roster: &Roster| {
            let is_visitor = |seat: &&RosterEntry| seat.public_key == visitor.public_key && seat.node != me;
            roster.seat(me).and(roster.seats.iter().find(is_visitor)).map(|seat| seat.node)
        };
        let node = seat_in(shown).filter(|node| is_newcomer(state, *node))?;
        self.hear(shown);
        let mut list = self.list();
        let list = list.as_mut()?;
        let is_seated = seat_in(&list.roster) == Some(node) && !list.cut_off.contains(&node);
        if !is_seated && !planted(Bug::OldRosterSeats) {
            return None;
        }
        list.newcomers.retain(|id, _| list.roster.seat(*id).is_some());
        list.newcomers.insert(node, visitor);
        Some(node)
    }

    /// The nodes admitted by a bootstrap request.
    pub fn newcomers(&self) -> BTreeMap<NodeId, Peer> {
        self.list().as_ref().map(|list| list.newcomers.clone()).unwrap_or_default()
    }

    pub fn has_roster(&self) -> bool {
        self.list().is_some()
    }

    /// The newest roster that is known here.
    pub fn roster(&self) -> Option<Roster> {
        self.list().as_ref().map(|list| list.roster.clone())
    }

    pub fn lets_in(&self, node: NodeId) -> bool {
        let is_listed = |list: &List| list.roster.seat(node).is_some() && !list.cut_off.contains(&node);
        self.list().as_ref().is_none_or(is_listed) || planted(Bug::StrangerLinked)
    }

    /// Filters these nodes to the admitted ones, each with the key that the owner signed.
    pub fn sift(&self, me: NodeId, mut nodes: BTreeMap<NodeId, Peer>) -> BTreeMap<NodeId, Peer> {
        nodes.retain(|id, _| self.lets_in(*id));
        for seat in self.list().iter().flat_map(|list| &list.roster.seats) {
            // A node has to see that its own key is wrong, so that it corrects it.
            if seat.node != me
                && let Some(peer) = nodes.get_mut(&seat.node)
            {
                peer.public_key.clone_from(&seat.public_key);
            }
        }
        nodes
    }
}
