//! Copies between targets that no device has both at hand. The device with the destination reads through another one.
//!
//! A sector that only one device can read is staged first, and that may bring it to the destination's device.

use zoneward_consensus::model::{Standing, State};
use zoneward_consensus::plan::{Work, plan_for};

use crate::node::Node;

/// True if this node can make the copy by reading through a lender, and no other way will come.
pub(super) fn is_for(node: &Node, state: &State, work: &Work) -> bool {
    let Work::Copy { sector, target } = *work else { return false };
    let Some(destination) = state.targets.get(&target).filter(|_| node.reaches(target)) else { return false };
    let holders = state.holders(sector);
    holders.len() > 1
        && holders.iter().all(|id| !destination.reached_by.contains(id))
        && state.copies.values().any(|c| c.sector == sector && c.is_stored() && node.lender(c.target).is_some())
}

/// The next such copy.
pub(super) fn next(node: &Node, state: &State) -> Option<Work> {
    let works = state.nodes.get(&node.id()).is_some_and(|n| n.standing == Standing::Member);
    if !works || state.targets.keys().all(|id| node.lender(*id).is_none()) {
        return None;
    }
    let planned = plan_for(state, &node.takes(state)).into_iter();
    planned.filter(|w| state.lease_of(w).is_none() && is_for(node, state, w)).min_by_key(|w| node.memory.rests(w))
}
