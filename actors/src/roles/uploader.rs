//! Packing writes a sector to one target. The uploader makes the further copies, by
//! [`zoneward_backup::copies::copy_sector`].
//!
//! Each target has its own upload, so a slow one blocks no other. Short sectors and zone metadata may overtake a long
//! one in flight. If no node has both targets available, the one with the destination reads through another one. A
//! sector that only one node can read is staged first, if the destination's node has space for it.

use std::collections::BTreeSet;
use std::sync::Arc;

use zoneward_model::limits::COPIES_MAX;
use zoneward_model::planning::choose::WorkKind;
use zoneward_model::planning::plan::{LANES_MAX, Work, may_overtake};
use zoneward_model::records::State;
use zoneward_sectors::ids::TargetId;

use super::{ActorRole, ChosenWork, is_full_member};
use crate::claim;
use crate::node::RunningNode;

const TARGETS_AT_ONCE: usize = COPIES_MAX as usize;

pub(super) const ROLE: ActorRole = ActorRole {
    name: "uploader",
    width: TARGETS_AT_ONCE * LANES_MAX,
    choose,
    run: |node, work| claim::run(node, &work),
};

fn choose(state: &State, node: &Arc<RunningNode>, busy: &[TargetId]) -> ChosenWork {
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
        let begun = busy.iter().filter(|other| **other == target).count();
        if running.len() < begun {
            continue;
        }
        let others = Vec::from_iter(state.targets.keys().copied().filter(|other| *other != target));
        if let Some(work) = first_copy(state, node, &others)
            && may_overtake(state, &work, &running)
        {
            return Some(vec![work]);
        }
    }
    None
}

/// The most urgent copy that this node can make to any target but these.
fn first_copy(state: &State, node: &RunningNode, but: &[TargetId]) -> Option<Work> {
    match claim::choose(WorkKind::Upload, state, node, but, |_| true) {
        Some(work) => work.first().copied(),
        None => next(node, state, but),
    }
}

/// True if this node can make the copy by reading through a lender, and no other way will come. Without that
/// condition, a travelling laptop would carry copies between two targets at home.
pub(crate) fn is_for(node: &RunningNode, state: &State, work: &Work) -> bool {
    let Work::Copy { sector, target } = *work else { return false };
    let Some(destination) = state.targets.get(&target) else { return false };
    if !node.reaches(target) {
        return false;
    }
    let holders = state.holders(sector);
    let will_be_staged = holders.len() <= 1 && node.has_space_to_stage(state, sector);
    let has_direct_way = holders.iter().any(|id| destination.reached_by.contains(id));
    if will_be_staged || has_direct_way {
        return false;
    }
    state.copies.of(sector).any(|copy| copy.is_stored() && node.lender(copy.target).is_some())
}

/// The next copy that this node has to make through a lender. Work that failed lately comes last.
fn next(node: &RunningNode, state: &State, but: &[TargetId]) -> Option<Work> {
    if !is_full_member(state, node.id()) || state.targets.keys().all(|id| node.lender(*id).is_none()) {
        return None;
    }
    let can_begin = |work: &Work| {
        let Some(target) = work.target() else { return false };
        let is_free = !but.contains(&target) && state.lease_of(work).is_none();
        is_free && is_for(node, state, work) && node.hold_work(state, &[*work]).is_none()
    };
    let planned = node.memory.plan(state, node.takes(state));
    planned.into_iter().filter(can_begin).min_by_key(|work| node.memory.rests(work))
}
