//! A manual `backup` beside a daemon must end, and must report accurately what is stored, although others do the work.
//!
//! The nodes read their sources after the command began ([`super::parallel`]). The command then waits for the copies
//! and heads that can be written now. All that is left is returned as text, so that an unfinished backup is never
//! reported as done.

use std::collections::BTreeMap;

use zoneward_backup::work::checkpoint::BackupRequest;
use zoneward_backup::work::foreground::{lost_sectors, needed_targets};
use zoneward_base::message::Text;
use zoneward_model::records::{Checkpoint, CheckpointState, State, TaskStats};
use zoneward_sectors::ids::{CheckpointId, SourceId};

use super::parallel;
use super::watch::{BackupWatch, reaching};
use super::{WaitingSources, being_made, separate};
use crate::errors::{Failure, table};
use crate::{OpContext, OpOutcome};

#[derive(Debug, Default)]
pub struct BackupResult {
    /// The checkpoint that read each source, or says why not.
    pub took: BTreeMap<SourceId, CheckpointId>,
    pub parts: StoredParts,
    /// The remaining work, in words.
    pub waits: Vec<Text>,
    pub waiting: Vec<WaitingSources>,
}

/// The parts of long backups that were stored on the way.
#[derive(Debug, Default)]
pub struct StoredParts {
    pub checkpoints: Vec<CheckpointId>,
    pub figures: Vec<(SourceId, TaskStats)>,
}

impl BackupResult {
    /// The checkpoints, oldest first.
    pub fn checkpoints(&self, state: &State) -> Vec<CheckpointId> {
        let mut all: Vec<&Checkpoint> = self.took.values().filter_map(|id| state.checkpoints.get(id)).collect();
        all.sort_by_key(|c| c.seq);
        all.dedup_by_key(|c| c.seq);
        all.into_iter().map(|c| c.id).collect()
    }
}

/// Has the daemons make a backup, and waits for it. `named`: the sources were named one by one.
pub fn run(
    cx: &OpContext,
    mut watch: BackupWatch,
    request: &BackupRequest,
    named: bool,
) -> Result<OpOutcome<BackupResult>, Failure> {
    separate(cx)?;
    let mut finished = parallel::follow(cx, &mut watch, request, named)?;
    let checkpoints = finished.checkpoints(&cx.state());
    if finished.waits.is_empty() && !checkpoints.is_empty() {
        finished.waits = watch.wait_until_done(cx, &checkpoints)?;
    }
    let state = cx.state();
    finished.waits.extend(lost_sectors(&state));
    if state.targets.len() > 1 {
        // A disk may have been swapped while the backup ran.
        let status = watch.poll(cx)?;
        let absent = state.targets.keys().copied().filter(|id| reaching(*id, &status).next().is_none()).collect();
        finished.waits.extend(needed_targets(&state, &checkpoints, &absent));
    }
    // A waiting source makes the backup incomplete only if it was named, or belongs to this node.
    for waiting in &finished.waiting {
        if named || waiting.device == Some(cx.me()) {
            finished.waits.push(waiting.text());
        }
    }
    Ok(OpOutcome::new(finished))
}

/// Waits for a checkpoint that the daemons make. Returns the remaining work in words.
pub fn wait_for(cx: &OpContext, mut watch: BackupWatch, checkpoint: CheckpointId) -> Result<Vec<Text>, Failure> {
    let mut waits = watch.wait_until_done(cx, &[checkpoint])?;
    let state = cx.state();
    waits.extend(lost_sectors(&state));
    match state.checkpoints.get(&checkpoint).map(|c| c.state) {
        None => Err(Failure::new(table::CHECKPOINT_GIVEN_UP, "the checkpoint no longer exists")),
        Some(CheckpointState::Abandoned) => Err(given_up()),
        Some(_) => Ok(waits),
    }
}

pub(super) fn stuck(seq: u64, left: &[Text]) -> Failure {
    Failure::new(table::CHECKPOINT_STUCK, t!("the backup for checkpoint {seq} must finish first, but it is waiting"))
        .why(Text::join(left.iter(), "; "))
        .help("this backup has not started: fix what is blocking the earlier one, then run this one again")
}

pub(super) fn begins_after(state: &State, earlier: &Checkpoint) -> Text {
    t!("{}; this backup will start after it", being_made(state, earlier))
}

pub(super) fn given_up() -> Failure {
    Failure::new(table::CHECKPOINT_GIVEN_UP, "the backup was cancelled in the meantime")
}
