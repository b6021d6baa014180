//! The pruner does the work of a prune: it copies the live data out of sectors that are partly dead.
//!
//! That is packing too, but it can take days. So it has its own actor: backups run beside it, and it pauses for them.

use std::sync::Arc;

use zoneward_model::planning::choose::WorkKind;
use zoneward_model::planning::plan::Work;
use zoneward_model::records::State;
use zoneward_sectors::ids::TargetId;

use super::health_checker::pruning;
use super::{ActorRole, ChosenWork, packer};
use crate::claim;
use crate::node::RunningNode;

pub(super) const ROLE: ActorRole = ActorRole { name: "pruner", width: 1, choose, run: packer::run };

/// True if this work is part of a prune.
pub(super) fn is_its(state: &State, work: &Work) -> bool {
    let Work::Pack { checkpoint, .. } = work else { return false };
    state.checkpoints.get(checkpoint).is_some_and(|c| c.is_prune())
}

fn choose(state: &State, node: &Arc<RunningNode>, busy: &[TargetId]) -> ChosenWork {
    state.pruning()?;
    claim::choose(WorkKind::Pack, state, node, busy, |work| {
        is_its(state, work) && !pruning::leaves_to_others(state, node, work) && packer::may_pack(state, node, work)
    })
}
