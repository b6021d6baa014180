//! A dump tool's exit code proves little, so a database's own node drills its backups automatically.
//! This module finds the due drills and runs them. The daemon and `backup` share it.
//!
//! The test instance runs beside the live server and must not harm it. So a watchdog stops the drill if memory runs
//! short, and the drill then counts as postponed, not as failed.

use std::sync::Arc;

use zoneward_base::message::Text;
use zoneward_model::commands::Command;
use zoneward_model::limits::WHY_LEN_MAX;
use zoneward_model::records::{Checkpoint, Source, State, TaskState};
use zoneward_model::sources::workloads::DrillsChange;
use zoneward_sectors::ids::NodeId;
use zoneward_sources::kinds::shared::abort_watch::with_lookout;
use zoneward_zone::Zone;
use zoneward_zone::errors::{WorkloadError, ZoneError};
use zoneward_zone::util::log::chain;

use super::drill::{DrillChooser, DrillResult, drill, newest_of, record};
use crate::repack::readers::ReaderLock;

/// KiB of memory that must stay available. Without any, the kernel may kill the live server.
const MEMORY_KIB_MIN: u64 = 128 << 10;

#[derive(Debug)]
pub enum DrillAttempt {
    Made(DrillResult),
    /// The node could not run the drill, for this reason.
    PutOff(Text),
    /// It stays due.
    Stopped,
}

impl DrillAttempt {
    pub fn record(&self, checkpoint: &Checkpoint, source: &Source) -> Option<Command> {
        match self {
            Self::Made(finding) => Some(record(checkpoint, source, finding)),
            Self::PutOff(why) => {
                let change = DrillsChange::PutOff { seq: checkpoint.seq, why: why.clone().shortened(WHY_LEN_MAX - 4) };
                Some(Command::Drills { source: source.id, change })
            }
            Self::Stopped => None,
        }
    }
}

/// Whether a node runs the drills of a source.
pub fn is_of(state: &State, source: &Source, node: NodeId) -> bool {
    state.drills_unasked(source) && state.readers(source).any(|id| id == node)
}

/// The sources that a node is to drill now, each with its newest backup.
pub fn due(state: &State, node: NodeId) -> impl Iterator<Item = (&Source, &Checkpoint)> {
    let own_sources = state.sources.values().filter(move |source| is_of(state, source, node));
    own_sources.filter_map(move |source| {
        let (seq, read_ms) = last_reading(state, source).unwrap_or_default();
        let newest = newest_of(state, source)?;
        if source.awaits_drill(seq, read_ms) { Some((source, newest)) } else { None }
    })
}

/// The number of the last backup that read a source, and the time of that reading.
fn last_reading(state: &State, source: &Source) -> Option<(u64, u64)> {
    for backup in state.history().rev().filter(|checkpoint| checkpoint.rewrite.is_none()) {
        if let Some(task) = backup.tasks.iter().find(|task| task.source == source.id && task.state == TaskState::Done) {
            return Some((backup.seq, task.as_of_ms));
        }
    }
    None
}

/// Drills a source, until `halt` gives a reason to stop.
pub fn attempt(
    zone: &Zone,
    checkpoint: &Checkpoint,
    source: &Source,
    halt: impl Fn() -> Option<WorkloadError> + Send,
) -> DrillAttempt {
    let _reader = ReaderLock::in_home(zone.home.dir());
    let danger = move || halt().or_else(lack_of_memory);
    match with_lookout(danger, |stop| drill(zone, checkpoint, source, DrillChooser::Zone, Arc::default(), stop)) {
        (Ok(Ok(tables)), _) => DrillAttempt::Made(Ok(tables)),
        (_, Some(WorkloadError::Stopped)) => DrillAttempt::Stopped,
        (_, Some(why)) | (Err(ZoneError::Workload { source: why, .. }), None) => DrillAttempt::PutOff(Text::of(&why)),
        (Err(e), None) => DrillAttempt::PutOff(chain(&e)),
        (Ok(failed), None) => DrillAttempt::Made(failed),
    }
}

fn lack_of_memory() -> Option<WorkloadError> {
    let all = std::fs::read_to_string("/proc/meminfo").ok()?;
    let available = all.lines().find_map(|line| line.strip_prefix("MemAvailable:"))?;
    let kib: u64 = available.split_whitespace().next()?.parse().ok()?;
    if kib >= MEMORY_KIB_MIN {
        return None;
    }
    Some(WorkloadError::Missing(t!("this node does not have enough free memory for it")))
}
