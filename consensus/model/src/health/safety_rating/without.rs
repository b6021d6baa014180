//! Answers "what if these nodes and targets were lost?" for `status --without`. It applies the loss to a clone of the
//! state and of the observations, and computes the ratings of that clone.

use std::collections::BTreeSet;

use zoneward_base::ids::{NodeId, TargetId};

use super::{KnownLocation, Observations, SafetyRatings, TargetAnswer, levels};
use crate::records::{MemberState, State};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AssumedLoss {
    pub nodes: BTreeSet<NodeId>,
    pub targets: BTreeSet<TargetId>,
}

/// Also returns all that is lost: a node takes the targets on its disks with it.
pub fn levels_without(
    state: &State,
    seen: &Observations,
    mut lost: AssumedLoss,
    now_ms: u64,
) -> (SafetyRatings, AssumedLoss) {
    for target in state.targets.values() {
        let is_in_lost_device = !KnownLocation::found(state, &seen.places, target).nodes.is_disjoint(&lost.nodes);
        let is_swapped_out = target.is_swapped() && seen.targets.get(&target.id) != Some(&TargetAnswer::Yes);
        if is_in_lost_device && !is_swapped_out {
            lost.targets.insert(target.id);
        }
    }

    let mut state = state.clone();
    for node in state.nodes.values_mut().filter(|node| lost.nodes.contains(&node.id)) {
        node.standing = MemberState::Faulty;
    }
    state.targets.retain(|id, _| !lost.targets.contains(id));
    state.copies.retain(|_, copy| !lost.targets.contains(&copy.target));

    let mut seen = seen.clone();
    let lost_engines = lost.nodes.iter().filter(|node| state.engine_on(**node).is_some()).count();
    seen.store_copies = seen.store_copies.saturating_sub(lost_engines.try_into().unwrap_or(u8::MAX));
    seen.targets.retain(|id, _| {
        let Some(target) = state.targets.get(id) else { return false };
        let only_lost_nodes_reach_it = !target.reached_by.is_empty() && target.reached_by.is_subset(&lost.nodes);
        !only_lost_nodes_reach_it
    });
    (levels(&state, &seen, now_ms), lost)
}
