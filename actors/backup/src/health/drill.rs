//! Intact bytes do not prove that the backup of a database server or a machine works. A *drill* does: it starts a test
//! instance from the backup, tests it, and removes it.
//!
//! A backup that fails its drill is a finding. A node that cannot run the drill is an error, and must not count against
//! the backup.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

use zoneward_base::message::Text;
use zoneward_model::commands::Command;
use zoneward_model::limits::WHY_LEN_MAX;
use zoneward_model::records::{Checkpoint, Source, State};
use zoneward_sources::kinds::shared::tool::WaitLimits;
use zoneward_sources::workload_restore::DrillRequest;
use zoneward_zone::Zone;
use zoneward_zone::errors::{WorkloadError, ZoneError};
use zoneward_zone::util::log::chain;

pub use zoneward_sources::workload_restore::DrillChooser;

/// The number of tables or disks in the instance, or why the backup is bad.
pub type DrillResult = Result<usize, Text>;

pub fn newest_of<'s>(state: &'s State, source: &Source) -> Option<&'s Checkpoint> {
    state.history().rfind(|c| c.content_of(source.id).is_some())
}

/// Drills a source. An error says nothing about the backup: this node could not run it. `read` counts the loaded bytes.
pub fn drill(
    zone: &Zone,
    checkpoint: &Checkpoint,
    source: &Source,
    chooser: DrillChooser,
    read: Arc<AtomicU64>,
    stop: &Arc<AtomicBool>,
) -> Result<DrillResult, ZoneError> {
    let drill = DrillRequest { zone, checkpoint, source, read, timeouts: WaitLimits::of(source, stop) };
    match drill.run(chooser) {
        Err(ZoneError::Workload { source: WorkloadError::Failed(why), .. }) => Ok(Err(why)),
        Err(e) if e.is_damage() => Ok(Err(chain(&e))),
        done => done.map(Ok),
    }
}

pub fn record(checkpoint: &Checkpoint, source: &Source, finding: &DrillResult) -> Command {
    let failure = finding.clone().err().map(|why| why.shortened(WHY_LEN_MAX - 4));
    Command::Drilled { source: source.id, seq: checkpoint.seq, failure }
}
