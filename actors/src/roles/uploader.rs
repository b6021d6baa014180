//! The uploader brings further copies of sectors to their targets. Each target has its own upload, so a slow one holds
//! up no other. Short sectors and system data go beside a long one that is on its way.
//! The bytes are copied by [`zoneward_backup::copies::copy_sector`].
//!
//! If no device has both targets at hand, the one with the destination reads through another one. A sector that only
//! one device can read is staged first, if the destination's device has room for it.

use std::collections::BTreeSet;
use std::sync::Arc;

use zoneward_consensus::choose::Kind;
use zoneward_consensus::limits::COPIES_MAX;
use zoneward_consensus::model::{Standing, State};
use zoneward_consensus::plan::{LANES_MAX, Work, may_overtake};
use zoneward_sectors::ids::TargetId;

use super::{Chosen, Role};
use crate::claim;
use crate::node::Node;

const TARGETS_AT_ONCE: usize = COPIES_MAX as usize;

pub(super) const ROLE: Role =
    Role { name: "uploader", width: TARGETS_AT_ONCE * LANES_MAX, choose, run: |node, work| claim::run(node, &work) };

fn choose(state: &State, node: &Arc<Node>, busy: &[TargetId]) -> Chosen {
    let in_use = BTreeSet::from_iter(busy.iter().copied());
    if in_use.len() < TARGETS_AT_ONCE
        && let Some(work) = first_copy(state, node, busy)
    {
        return Some(vec![work]);
    }
    for target in in_use {
        let own = state.leases.values().filter(|lease| lease.node == node.id()).flat_map(|lease| &lease.work);
        let running =
            Vec::from_iter(own.filter(|w| matches!(w, Work::Copy { target: to, .. } if *to == target)).copied());
        // A step that has just begun has no lease yet.
        if running.len() < busy.iter().filter(|other| **other == target).count() {
            continue;
        }
        let others = Vec::from_iter(state.targets.keys().copied().filter(|other| *other != target));
        if let Some(work) = first_copy(state, node, &others).filter(|work| may_overtake(state, work, &running)) {
            return Some(vec![work]);
        }
    }
    None
}

/// The most urgent copy that this node can make to any target but these.
fn first_copy(state: &State, node: &Node, but: &[TargetId]) -> Option<Work> {
    match claim::choose(Kind::Upload, state, node, but, |_| true) {
        Some(work) => work.first().copied(),
        None => next(node, state, but),
    }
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
fn next(node: &Node, state: &State, but: &[TargetId]) -> Option<Work> {
    let works = state.nodes.get(&node.id()).is_some_and(|n| n.standing == Standing::Member);
    if !works || state.targets.keys().all(|id| node.lender(*id).is_none()) {
        return None;
    }
    let planned = node.memory.plan(state, node.takes(state)).into_iter();
    planned
        .filter(|w| w.target().is_some_and(|target| !but.contains(&target)))
        .filter(|w| state.lease_of(w).is_none() && is_for(node, state, w) && node.hold_work(state, &[*w]).is_none())
        .min_by_key(|w| node.memory.rests(w))
}
