//! When several checkpoints run at once ([`crate::planning::parallel`]), they may finish in another order than they
//! began.
//!
//! So a running checkpoint has tasks only for the sources that it reads, and takes over all others when it is stored.
//! The checkpoint that was stored last must have the highest number, and no source may fall back to older content
//! through it.

use zoneward_base::ids::{CheckpointId, SourceId};

use super::checkpoints::{carried, next_seq};
use super::{ApplyResult, Refusal, StateChange, StateRow};
use crate::planted::{Bug, planted};
use crate::records::{Checkpoint, TaskState};

/// Switches the zone to parallel checkpoints, for good.
pub fn separate(change: &mut StateChange<'_>) -> ApplyResult {
    change.state.zone.as_ref().ok_or(Refusal::NoZone)?;
    switch_on(change);
    Ok(())
}

pub(crate) fn switch_on(change: &mut StateChange<'_>) {
    let Some(zone) = &mut change.state.zone else { return };
    zone.separate = true;
    zone.parallel = true;
    change.rows.insert(StateRow::Zone);
    // An open checkpoint must not keep the old content of other nodes from being freed.
    let is_running_backup = |checkpoint: &Checkpoint| checkpoint.is_running() && checkpoint.rewrite.is_none();
    for checkpoint in change.state.checkpoints.select_mut(is_running_backup) {
        checkpoint.tasks.retain(|task| task.state != TaskState::Carried);
        change.rows.insert(StateRow::Checkpoint(checkpoint.id));
    }
}

/// Runs when these sources are begun. A running checkpoint that deferred them may end up with the higher number, and
/// would then ask for them again.
pub fn no_longer_deferred(change: &mut StateChange<'_>, sources: &[SourceId]) {
    let puts_off = |checkpoint: &Checkpoint| {
        checkpoint.is_running() && checkpoint.refused.iter().any(|r| sources.contains(&r.source))
    };
    change.state.checkpoints.edit_unsettled(puts_off, |checkpoint| {
        checkpoint.refused.retain(|r| !sources.contains(&r.source));
        change.rows.insert(StateRow::Checkpoint(checkpoint.id));
    });
}

/// Makes a checkpoint the newest, just before it is stored: it gets the newest content of all sources that it did not
/// read. If another one overtook it, it gets the next number, and a date that keeps dates in the order of numbers.
pub fn take_over(change: &mut StateChange<'_>, id: CheckpointId) -> ApplyResult {
    let mut checkpoint = change.state.checkpoints.get(&id).ok_or(Refusal::Unknown("the checkpoint"))?.clone();
    checkpoint.tasks.retain(|task| task.state == TaskState::Done);
    let mut others: Vec<SourceId> = if checkpoint.rewrite.is_some()
        && let Some(newest) = change.state.newest()
    {
        // A synthetic checkpoint holds the same as the newest one.
        newest.tasks.iter().map(|task| task.source).collect()
    } else {
        change.state.sources.keys().copied().collect()
    };
    others.retain(|source| checkpoint.task(*source).is_none());
    checkpoint.tasks.extend(others.into_iter().filter_map(|source| carried(change.state, source)));
    checkpoint.tasks.sort_by_key(|task| task.source);
    if let Some(newest) = change.state.newest()
        && newest.seq > checkpoint.seq
        && !planted(Bug::OvertakenKeepsNumber)
    {
        checkpoint.seq = next_seq(change.state)?;
        let last_read_ms = checkpoint.tasks.iter().map(|task| task.as_of_ms).max().unwrap_or(0);
        checkpoint.started_ms = checkpoint.started_ms.max(newest.started_ms).max(last_read_ms);
        checkpoint.credit_ms = checkpoint.credit_ms.max(newest.credit_ms);
        change.state.next_seq = checkpoint.seq;
        change.rows.insert(StateRow::Zone);
    }
    change.state.checkpoints.insert(id, checkpoint);
    Ok(())
}
