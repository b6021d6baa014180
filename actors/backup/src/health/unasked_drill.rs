//! The drills that a database's own device makes after a backup (decision 0310). The daemon and `backup` share them.

use std::sync::Arc;

use zoneward_consensus::command::Command;
use zoneward_consensus::limits::WHY_LEN_MAX;
use zoneward_consensus::model::{Checkpoint, Source, State, TaskState};
use zoneward_consensus::workloads::DrillsChange;
use zoneward_sectors::ids::NodeId;
use zoneward_sources::shared::lookout::with_lookout;
use zoneward_zone::Zone;
use zoneward_zone::errors::{WorkloadError, ZoneError};
use zoneward_zone::log::chain;
use zoneward_zone::path_warnings::shorten;

use super::drill::{Chooser, Finding, drill, newest_of, record};
use crate::repack::readers::Reader;

/// KiB of memory that must stay available. Without any, the kernel may end the live server.
const MEMORY_KIB_MIN: u64 = 128 << 10;

#[derive(Debug)]
pub enum Attempt {
    Made(Finding),
    /// The device could not make the drill, for this reason.
    PutOff(String),
    /// It stays due.
    Stopped,
}

impl Attempt {
    pub fn record(&self, checkpoint: &Checkpoint, source: &Source) -> Option<Command> {
        match self {
            Self::Made(finding) => Some(record(checkpoint, source, finding)),
            Self::PutOff(why) => {
                let change = DrillsChange::PutOff { seq: checkpoint.seq, why: shorten(why.clone(), WHY_LEN_MAX - 4) };
                Some(Command::Drills { source: source.id, change })
            }
            Self::Stopped => None,
        }
    }
}

/// Whether a device makes the drills of a source.
pub fn is_of(state: &State, source: &Source, node: NodeId) -> bool {
    state.drills_unasked(source) && state.readers(source).any(|id| id == node)
}

/// The sources that a device is to drill now, each with its newest backup.
pub fn due(state: &State, node: NodeId) -> impl Iterator<Item = (&Source, &Checkpoint)> {
    state.sources.values().filter(move |source| is_of(state, source, node)).filter_map(move |source| {
        let read = |c: &Checkpoint| {
            let task = c.tasks.iter().find(|t| t.source == source.id && t.state == TaskState::Done)?;
            Some((c.seq, task.as_of_ms))
        };
        let mut backups = state.history().rev().filter(|c| c.rewrite.is_none());
        let (seq, read_ms) = backups.find_map(read).unwrap_or_default();
        source.awaits_drill(seq, read_ms).then_some(source).zip(newest_of(state, source))
    })
}

/// Drills a source, until `halt` has a reason against it.
pub fn attempt(
    zone: &Zone,
    checkpoint: &Checkpoint,
    source: &Source,
    halt: impl Fn() -> Option<WorkloadError> + Send,
) -> Attempt {
    let _reader = Reader::in_home(zone.home.dir());
    let danger = move || halt().or_else(lack_of_memory);
    match with_lookout(danger, |stop| drill(zone, checkpoint, source, Chooser::Zone, Arc::default(), stop)) {
        (Ok(Ok(tables)), _) => Attempt::Made(Ok(tables)),
        (_, Some(WorkloadError::Stopped)) => Attempt::Stopped,
        (_, Some(why)) | (Err(ZoneError::Workload { source: why, .. }), None) => Attempt::PutOff(why.to_string()),
        (Err(e), None) => Attempt::PutOff(chain(&e)),
        (Ok(failed), None) => Attempt::Made(failed),
    }
}

fn lack_of_memory() -> Option<WorkloadError> {
    let all = std::fs::read_to_string("/proc/meminfo").ok()?;
    let available = all.lines().find_map(|line| line.strip_prefix("MemAvailable:"))?;
    let kib: u64 = available.split_whitespace().next()?.parse().ok()?;
    (kib < MEMORY_KIB_MIN).then(|| WorkloadError::Missing("this device has too little free memory for it".into()))
}
