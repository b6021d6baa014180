//! Rolls this node's sources back to a checkpoint, in place. A restore over live files would leave a mix of two states
//! after a failure, and could not be undone.
//!
//! So the paths that differ from the checkpoint are first restored into `new`, on the same file system as the current
//! files. Then those are renamed to `old`, and the restored ones take their place. `old` allows an undo until the user
//! releases it. The node is in maintenance, and none of its sources is backed up, until all are consistent again.
//!
//! The intent log (`rollback/intent_log.rs`) must be durable before each step. After a crash, the next run reads it and
//! either continues or undoes the rollback.

mod changes;
mod intent_log;
mod locations;
mod logs;
mod plan;
mod preserved;
pub(super) mod remove;
mod space;
mod stage;
mod swap;

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;

use zoneward_base::message::{Text, messages};
use zoneward_model::commands::Command;
use zoneward_sectors::fsx;
use zoneward_sectors::ids::CheckpointId;
use zoneward_sectors::restore::{RestoreProgress, RestoreReport};
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::{StateDir, StateDirError, real};
use zoneward_zone::util::clock::now_ms;

pub use crate::rollback::intent_log::{RollbackLog, RollbackPhase, Swap, SwapStep};
pub use changes::ComparisonDepth;
pub use plan::{PlannedSwap, RollbackPreview, SkipCause, SkippedSource, outlook};
pub use space::{SpaceAndEntries, SpaceShortage};

#[messages]
#[derive(Debug, thiserror::Error)]
pub enum RollbackError {
    #[error(transparent)]
    Zone(#[from] ZoneError),
    #[error("cannot use the rollback journal {path}: {why}")]
    IntentLog { path: PathBuf, why: Text },
    #[error("the checkpoint could not be restored completely")]
    Incomplete(Box<RestoreReport>),
    #[error("checkpoint {0} no longer exists")]
    NoCheckpoint(u64),
    #[error("checkpoint {0} is still being created")]
    Running(u64),
    #[error("cannot {what} {path}")]
    Move { what: &'static str, path: PathBuf, source: io::Error },
    #[error("the folder {folder} does not exist: is the right disk mounted?")]
    Gone { folder: PathBuf },
    #[error("the replaced files include paths that are excluded from backups")]
    NotBackedUp(Vec<PathBuf>),
    #[error("this is not possible at the current step of the rollback")]
    WrongStep,
}

impl From<StateDirError> for RollbackError {
    fn from(e: StateDirError) -> Self {
        Self::Zone(e.into())
    }
}

impl RollbackError {
    pub fn is_interrupt(&self) -> bool {
        use zoneward_sectors::restore::RestoreError;
        matches!(self, Self::Zone(ZoneError::Interrupted | ZoneError::Restore(RestoreError::Interrupted)))
    }
}

#[derive(Debug, Default)]
pub struct RollbackReport {
    pub restored: RestoreReport,
    /// Warnings for the user.
    pub told: Vec<Text>,
    /// How many of the warnings are no failure, because the file system or the user's rights allow nothing else.
    pub natural: usize,
}

impl RollbackReport {
    /// Whether everything was restored that this file system and this user's rights allow.
    pub fn is_fine(&self) -> bool {
        self.told.len() == self.natural && self.restored.flaws_count == 0
    }
}

/// Held by the one process that works on the rollback of a state directory.
#[derive(Debug)]
pub struct RollbackLock {
    _file: fsx::LockedFile,
}

pub fn lock(home: &StateDir) -> Result<RollbackLock, RollbackError> {
    Ok(RollbackLock { _file: home.lock_rollback()? })
}

/// Tells the zone not to back up this node's sources. This is idempotent.
fn begin_maintenance(zone: &mut Zone, seq: u64) -> Result<(), ZoneError> {
    if zone.state().policy.maintenance.contains_key(&zone.node()) {
        return Ok(());
    }
    zone.propose(Command::SetMaintenance { reason: Some(t!("a rollback to checkpoint {seq}")) })
}

/// Lets backups of this node begin again. This is idempotent.
fn end_maintenance(zone: &mut Zone) -> Result<(), ZoneError> {
    if !zone.state().policy.maintenance.contains_key(&zone.node()) {
        return Ok(());
    }
    zone.propose(Command::SetMaintenance { reason: None })
}

/// Ends the maintenance that a run has left on, if it crashed after its last swap.
pub fn settle(zone: &mut Zone) -> Result<(), RollbackError> {
    match RollbackLog::read(&zone.home)? {
        Some(intent_log) if intent_log.phase.is_under_way() => Ok(()),
        _ => Ok(end_maintenance(zone)?),
    }
}

/// Begins a rollback. From here on this node is not backed up. An interrupted backup is abandoned, because it could not
/// resume on other files.
pub fn begin(zone: &mut Zone, outlook: RollbackPreview) -> Result<RollbackLog, RollbackError> {
    let running: Vec<(CheckpointId, u64)> = zone.state().running_on(zone.node()).map(|c| (c.id, c.seq)).collect();
    for (checkpoint, seq) in running {
        if zone.cut_checkpoint().is_none() {
            return Err(RollbackError::Running(seq));
        }
        zone.propose(Command::AbandonCheckpoint { checkpoint })?;
    }
    let swaps = outlook.planned.into_iter().map(|planned| planned.swap).collect();
    let intent_log = RollbackLog::new(outlook.checkpoint, outlook.seq, now_ms(), swaps);
    fsx::point("rollback-begin:before");
    intent_log.write(&zone.home)?;
    fsx::point("rollback-begin:after");
    if let Err(e) = begin_maintenance(zone, intent_log.seq) {
        // Nothing was begun. If the intent log stays too, the next run undoes nothing.
        RollbackLog::remove(&zone.home)?;
        return Err(e.into());
    }
    Ok(intent_log)
}

/// Continues a rollback until all sources match the checkpoint. If staging fails, no current file was touched, and the
/// staged files are removed. If it is only interrupted, they stay for the next run.
pub fn go_on(
    zone: &mut Zone,
    intent_log: &mut RollbackLog,
    threads: usize,
    progress: &RestoreProgress,
) -> Result<RollbackReport, RollbackError> {
    refuse_merged_places(intent_log)?;
    begin_maintenance(zone, intent_log.seq)?;
    let mut staged = RollbackReport::default();
    if intent_log.phase == RollbackPhase::Staging {
        match stage::for_rollback(zone, intent_log, threads, progress) {
            Ok(report) => staged = report,
            Err(e) if e.is_interrupt() => return Err(e),
            Err(e) => {
                give_up(zone, intent_log)?;
                return Err(e);
            }
        }
        for swap in &mut intent_log.swaps {
            staged.told.extend(preserved::before_swap(zone, intent_log.checkpoint, swap)?);
        }
        fsx::point("rollback-staged");
    }
    let done = run_swap(zone, staged, |effects| swap::forward(intent_log, effects))?;
    end_maintenance(zone)?;
    fsx::point("rollback-lowered");
    Ok(done)
}

/// Fails if a new link makes two swaps share one folder. Each would take the files that the other one keeps.
fn refuse_merged_places(intent_log: &RollbackLog) -> Result<(), RollbackError> {
    let mut places: BTreeMap<PathBuf, PathBuf> = BTreeMap::new();
    for swap in &intent_log.swaps {
        let path = swap.dir.path();
        if let Some(other) = places.insert(real(&path).join(&swap.folder), path.clone()) {
            let why = t!(
                "because of a symlink, it is now the same folder as {}: put the original folder back",
                other.display()
            );
            return Err(RollbackError::Move { what: "reach", path, source: io::Error::other(why) });
        }
    }
    Ok(())
}

/// Brings back the files that a rollback replaced. One that has replaced nothing yet is abandoned, and gives `None`.
pub fn undo(
    zone: &mut Zone,
    intent_log: &mut RollbackLog,
    threads: usize,
    progress: &RestoreProgress,
) -> Result<Option<RollbackReport>, RollbackError> {
    refuse_merged_places(intent_log)?;
    begin_maintenance(zone, intent_log.seq)?;
    if intent_log.phase == RollbackPhase::Staging {
        give_up(zone, intent_log)?;
        return Ok(None);
    }
    let mut staged = RollbackReport::default();
    if intent_log.phase != RollbackPhase::Undoing {
        match stage::for_undo(zone, intent_log, threads, progress) {
            Ok(report) => staged = report,
            Err(e) => {
                // Nothing has moved, so the sources of a finished rollback can be backed up again.
                settle(zone)?;
                return Err(e);
            }
        }
        // Only a finished swap has both trees complete.
        for swap in intent_log.swaps.iter_mut().filter(|swap| swap.step == SwapStep::Swapped) {
            staged.told.extend(preserved::before_undo(zone, intent_log.checkpoint, swap)?);
        }
    }
    let done = run_swap(zone, staged, |effects| swap::back(intent_log, effects))?;
    end_maintenance(zone)?;
    Ok(Some(done))
}

/// Fails if a release would delete paths that backups skip.
pub fn refuse_release(zone: &Zone, intent_log: &RollbackLog) -> Result<(), RollbackError> {
    let mut paths = Vec::new();
    for swap in &intent_log.swaps {
        paths.extend(preserved::among_replaced(zone, intent_log.checkpoint, swap)?);
    }
    if paths.is_empty() { Ok(()) } else { Err(RollbackError::NotBackedUp(paths)) }
}

/// Permanently deletes the kept files.
pub fn release(zone: &mut Zone, intent_log: &mut RollbackLog) -> Result<(), RollbackError> {
    if intent_log.phase.is_under_way() {
        return Err(RollbackError::WrongStep);
    }
    end_maintenance(zone)?;
    refuse_release(zone, intent_log)?;
    intent_log.phase = RollbackPhase::Releasing;
    intent_log.write(&zone.home)?;
    fsx::point("rollback-release:before");
    for swap in &intent_log.swaps {
        remove::kept(swap)?;
        fsx::point("rollback-release:one");
    }
    RollbackLog::remove(&zone.home)
}

/// Abandons a rollback that has moved nothing yet, and removes its staged files.
fn give_up(zone: &mut Zone, intent_log: &RollbackLog) -> Result<(), RollbackError> {
    for swap in &intent_log.swaps {
        remove::staged(swap)?;
    }
    end_maintenance(zone)?;
    RollbackLog::remove(&zone.home)
}

/// Runs the steps of a swap with the stored intent log, and adds their warnings to the report of the staging.
fn run_swap(
    zone: &Zone,
    staged: RollbackReport,
    steps: impl FnOnce(&mut swap::SwapEffects<'_>) -> Result<(), RollbackError>,
) -> Result<RollbackReport, RollbackError> {
    let home = zone.home.clone();
    let mut save = |intent_log: &RollbackLog| intent_log.write(&home);
    let mut pass = |name: &'static str| {
        fsx::point(name);
        Ok(())
    };
    let mut effects = swap::SwapEffects { save: &mut save, pass: &mut pass, told: staged.told, natural: 0 };
    steps(&mut effects)?;
    Ok(RollbackReport { told: effects.told, natural: effects.natural, restored: staged.restored })
}

/// Whether a program's new file was moved to `late` during a swap. It is kept there, and no undo brings it back.
pub fn has_late(intent_log: &RollbackLog) -> bool {
    intent_log.swaps.iter().any(swap::has_late)
}
