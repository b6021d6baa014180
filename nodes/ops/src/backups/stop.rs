//! Abandons running checkpoints that a person stops, and finds those that wait for space.
//! Complete checkpoints are never touched.

use zoneward_actors::node::no_space;
use zoneward_model::commands::Command;
use zoneward_model::records::Checkpoint;
use zoneward_sectors::ids::{CheckpointId, SourceId};

use super::all_accepted;
use crate::errors::{Failure, table};
use crate::{OpContext, OpOutcome};

/// The checkpoints to abandon.
#[derive(Debug)]
pub enum StopSelection {
    /// Those that read a source of this node, and a prune.
    Own,
    /// Those that read one of these sources.
    Sources(Vec<SourceId>),
    /// This one. It is a failure if it has ended.
    Checkpoint { id: CheckpointId, seq: u64 },
}

/// Returns the id and the number of each checkpoint that was abandoned.
pub fn stop(cx: &OpContext, which: StopSelection) -> Result<OpOutcome<Vec<(CheckpointId, u64)>>, Failure> {
    let state = cx.state();
    let is_own = |id| state.source_ever(id).is_some_and(|s| state.can_read(cx.me(), s));
    let is_meant = |c: &&Checkpoint| match &which {
        StopSelection::Own => c.rewrite.is_some() || c.reads().any(is_own),
        StopSelection::Sources(sources) => c.reads().any(|id| sources.contains(&id)),
        StopSelection::Checkpoint { id, .. } => c.id == *id,
    };
    let mut stopped = Vec::new();
    for running in state.running_all().into_iter().filter(is_meant) {
        if all_accepted(cx, vec![Command::AbandonCheckpoint { checkpoint: running.id }])? {
            stopped.push((running.id, running.seq));
        }
    }
    match which {
        StopSelection::Checkpoint { seq, .. } if stopped.is_empty() => {
            let what = t!("the backup for checkpoint {seq} is no longer in progress");
            Err(Failure::new(table::CONFLICT, &what).conflict(what))
        }
        _ => Ok(OpOutcome::new(stopped)),
    }
}

/// The id and the number of each backup that daemons cannot finish, because its target is full.
pub fn waiting_for_space(cx: &OpContext) -> Vec<(CheckpointId, u64)> {
    let state = cx.state();
    let reports = if state.running().is_some() { cx.reports() } else { None };
    let full = reports.iter().flat_map(|all| all.values()).filter_map(|r| r.no_room);
    no_space::waiting(&state, full).into_iter().map(|c| (c.id, c.seq)).collect()
}
