//! Puts this node's sources back to a checkpoint, in place, and keeps the current files.
//!
//! First the checkpoint is restored completely beside the current files, on the same file system. Then the current
//! files move to `old`, and the restored ones take their place. `old` allows an undo until a person releases it. The
//! zone is in maintenance, and backs nothing up, until all sources are consistent again.
//!
//! Crash rule: the intent log (`rollback/intent_log.rs`) is durable before each step. An interrupted run is continued or
//! undone.

mod intent_log;
mod locations;
mod logs;
mod plan;
pub(super) mod remove;
mod room;
mod stage;
mod swap;

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;

use zoneward_consensus::command::Command;
use zoneward_sectors::fsx;
use zoneward_sectors::ids::CheckpointId;
use zoneward_sectors::restore::{Progress, RestoreReport};
use zoneward_zone::Zone;
use zoneward_zone::clock::now_ms;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::{Home, HomeError, real};

pub use crate::rollback::intent_log::{IntentLog, Phase, Step, Swap};
pub use plan::{Left, LeftWhy, Outlook, Planned, outlook};
pub use room::{Needs, Short};

/// Why a rollback stopped.
#[derive(Debug, thiserror::Error)]
pub enum RollbackError {
    #[error(transparent)]
    Zone(#[from] ZoneError),
    #[error("the journal of a rollback, {path}, cannot be used: {why}")]
    IntentLog { path: PathBuf, why: String },
    #[error("what the backup holds could not be brought back whole")]
    Incomplete(Box<RestoreReport>),
    #[error("backup {0} is no longer there")]
    NoCheckpoint(u64),
    #[error("backup {0} is being made")]
    Running(u64),
    #[error("cannot {what} {path}")]
    Move { what: &'static str, path: PathBuf, source: io::Error },
    #[error("the folder {folder} is not there: is the right disk mounted?")]
    Gone { folder: PathBuf },
    #[error("the rollback is at another step than this needs")]
    WrongStep,
}

impl From<HomeError> for RollbackError {
    fn from(e: HomeError) -> Self {
        Self::Zone(e.into())
    }
}

impl RollbackError {
    /// Whether somebody asked for the stop.
    pub fn is_interrupt(&self) -> bool {
        use zoneward_sectors::restore::RestoreError;
        matches!(self, Self::Zone(ZoneError::Interrupted | ZoneError::Restore(RestoreError::Interrupted)))
    }
}

/// The result of a rollback, or of undoing one.
#[derive(Debug, Default)]
pub struct Done {
    /// The report of this run's restore.
    pub restored: RestoreReport,
    /// Warnings for the user.
    pub told: Vec<String>,
    /// How much of that a disk or a user could by nature not keep: it is no failure.
    pub natural: usize,
}

impl Done {
    /// Whether all is as it should be, as far as this place and this user can have it.
    pub fn is_fine(&self) -> bool {
        self.told.len() == self.natural && self.restored.flaws_count == 0
    }
}

/// Held by the one process that works on the rollback of a home.
#[derive(Debug)]
pub struct Lock {
    _file: fsx::Locked,
}

/// Takes the lock.
pub fn lock(home: &Home) -> Result<Lock, RollbackError> {
    Ok(Lock { _file: home.lock_rollback()? })
}

/// Says to the zone that this node changes its sources.
fn raise(zone: &mut Zone, seq: u64) -> Result<(), ZoneError> {
    if zone.state().policy.maintenance.contains_key(&zone.node()) {
        return Ok(());
    }
    zone.propose(Command::SetMaintenance { reason: Some(format!("a rollback to checkpoint {seq}")) })
}

/// Says that it is done.
fn lower(zone: &mut Zone) -> Result<(), ZoneError> {
    if !zone.state().policy.maintenance.contains_key(&zone.node()) {
        return Ok(());
    }
    zone.propose(Command::SetMaintenance { reason: None })
}

/// Lets backups begin again where a run was cut after it was done and before it said so.
pub fn settle(zone: &mut Zone) -> Result<(), RollbackError> {
    match IntentLog::read(&zone.home)? {
        Some(j) if j.phase.is_under_way() => Ok(()),
        _ => Ok(lower(zone)?),
    }
}

/// Begins a rollback: from here on this device is not backed up. A backup that was cut is given up: it could not be
/// resumed on sources that are of another state.
pub fn begin(zone: &mut Zone, outlook: Outlook) -> Result<IntentLog, RollbackError> {
    let running: Vec<(CheckpointId, u64)> = zone.state().running_on(zone.node()).map(|c| (c.id, c.seq)).collect();
    for (checkpoint, seq) in running {
        if zone.cut_checkpoint().is_none() {
            return Err(RollbackError::Running(seq));
        }
        zone.propose(Command::AbandonCheckpoint { checkpoint })?;
    }
    let swaps = outlook.planned.into_iter().map(|p| p.swap).collect();
    let intent_log = IntentLog::new(outlook.checkpoint, outlook.seq, now_ms(), swaps);
    fsx::point("rollback-begin:before");
    intent_log.write(&zone.home)?;
    fsx::point("rollback-begin:after");
    if let Err(e) = raise(zone, intent_log.seq) {
        // Nothing was begun. If the intent log stays too, the next run undoes nothing.
        IntentLog::remove(&zone.home)?;
        return Err(e.into());
    }
    Ok(intent_log)
}

/// Goes on with a rollback until all sources are as the checkpoint holds them. If it cannot be brought back whole, nothing
/// was touched, and all that was staged is removed again; when it is interrupted, it stays.
pub fn go_on(
    zone: &mut Zone,
    intent_log: &mut IntentLog,
    threads: usize,
    progress: &Progress,
) -> Result<Done, RollbackError> {
    refuse_met(intent_log)?;
    raise(zone, intent_log.seq)?;
    let mut restored = RestoreReport::default();
    if intent_log.phase == Phase::Staging {
        match stage::stage(zone, intent_log, threads, progress) {
            Ok(report) => restored = report,
            Err(e) if e.is_interrupt() => return Err(e),
            Err(e) => {
                give_up(zone, intent_log)?;
                return Err(e);
            }
        }
        fsx::point("rollback-staged");
    }
    let done = with_hand(zone, |effects| swap::forward(intent_log, effects))?;
    lower(zone)?;
    fsx::point("rollback-lowered");
    Ok(Done { restored, ..done })
}

/// Refuses where a link has made one place of two since the rollback began: each would take what the other keeps.
fn refuse_met(intent_log: &IntentLog) -> Result<(), RollbackError> {
    let mut places: BTreeMap<PathBuf, PathBuf> = BTreeMap::new();
    for swap in &intent_log.swaps {
        let path = swap.dir.path();
        if let Some(other) = places.insert(real(&path).join(&swap.folder), path.clone()) {
            let why = format!("a link has made it one with {}: put back the folder that was there", other.display());
            return Err(RollbackError::Move { what: "reach", path, source: io::Error::other(why) });
        }
    }
    Ok(())
}

/// Brings back what a rollback replaced. One that has replaced nothing yet is only given up: `None`.
pub fn undo(zone: &mut Zone, intent_log: &mut IntentLog) -> Result<Option<Done>, RollbackError> {
    refuse_met(intent_log)?;
    raise(zone, intent_log.seq)?;
    if intent_log.phase == Phase::Staging {
        give_up(zone, intent_log)?;
        return Ok(None);
    }
    let done = with_hand(zone, |effects| swap::back(intent_log, effects))?;
    lower(zone)?;
    Ok(Some(done))
}

/// Deletes what was kept, for good.
pub fn release(zone: &mut Zone, intent_log: &mut IntentLog) -> Result<(), RollbackError> {
    if intent_log.phase.is_under_way() {
        return Err(RollbackError::WrongStep);
    }
    lower(zone)?;
    intent_log.phase = Phase::Releasing;
    intent_log.write(&zone.home)?;
    fsx::point("rollback-release:before");
    for swap in &intent_log.swaps {
        remove::kept(swap)?;
        fsx::point("rollback-release:one");
    }
    IntentLog::remove(&zone.home)
}

/// Removes what was staged. Nothing was touched yet.
fn give_up(zone: &mut Zone, intent_log: &IntentLog) -> Result<(), RollbackError> {
    for swap in &intent_log.swaps {
        remove::staged(swap)?;
    }
    lower(zone)?;
    IntentLog::remove(&zone.home)
}

/// Runs steps that change places; answers what is to be told.
fn with_hand(
    zone: &Zone,
    steps: impl FnOnce(&mut swap::Effects<'_>) -> Result<(), RollbackError>,
) -> Result<Done, RollbackError> {
    let home = zone.home.clone();
    let mut save = |j: &IntentLog| j.write(&home);
    let mut pass = |name: &'static str| {
        fsx::point(name);
        Ok(())
    };
    let mut effects = swap::Effects { save: &mut save, pass: &mut pass, told: Vec::new(), natural: 0 };
    steps(&mut effects)?;
    Ok(Done { told: effects.told, natural: effects.natural, ..Done::default() })
}

/// Whether something was moved out of the way of what came: it is kept, and comes back by itself neither way.
pub fn has_late(intent_log: &IntentLog) -> bool {
    intent_log.swaps.iter().any(swap::has_late)
}
