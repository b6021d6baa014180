//! The uploader brings further copies of sectors to their targets. Each target has its own upload, so a slow one holds
//! up no other. The bytes are copied by [`zoneward_backup::copies::copy_sector`].
//!
//! If no device has both targets at hand, the one with the destination reads through another one. A sector that only
//! one device can read is staged first, if the destination's device has room for it.

use std::sync::Arc;

use zoneward_consensus::choose::Kind;
use zoneward_consensus::limits::COPIES_MAX;
use zoneward_consensus::model::{Standing, State};
use zoneward_consensus::plan::Work;
use zoneward_sectors::ids::TargetId;

use super::{Chosen, Role};
use crate::claim;
use crate::node::Node;

pub(super) const ROLE: Role =
    Role { name: "uploader", width: COPIES_MAX as usize, choose, run: |node, work| claim::run(node, &work) };

fn choose(state: &State, node: &Arc<Node>, busy: &[TargetId]) -> Chosen {
    let is_free = |work: &Work| work.target().is_none_or(|target| !busy.contains(&target));
    claim::choose(Kind::Upload, state, node, busy, |_| true).or_else(|| Some(vec![next(node, state).filter(is_free)?]))
}

/// True if this node can make the copy by reading through a lender, and no other way will come.
pub(crate) fn is_for(node: &Node, state: &State, work: &Work) -> bool {
    let Work::Copy { sector, target } = *work else { return false };
    let Some(destination) = state.targets.get(&target).filter(|_| node.reaches(target)) else { return false };
    let holders = state.holders(sector);
    (holders.len() > 1 || !node.has_room_to_stage(state, sector))
        && holders.iter().all(|id| !destination.reached_by.contains(id))
        && state.copies.of(sector).any(|c| c.is_stored() && node.lender(c.target).is_some())
}

/// The next such copy.
fn next(node: &Node, state: &State) -> Option<Work> {
    let works = state.nodes.get(&node.id()).is_some_and(|n| n.standing == Standing::Member);
    if !works || state.targets.keys().all(|id| node.lender(*id).is_none()) {
        return None;
    }
    let planned = node.memory.plan(state, node.takes(state)).into_iter();
    planned
        .filter(|w| state.lease_of(w).is_none() && is_for(node, state, w) && node.hold_work(state, &[*w]).is_none())
        .min_by_key(|w| node.memory.rests(w))
}
