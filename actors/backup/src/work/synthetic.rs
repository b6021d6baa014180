//! A whole prune or synthetic backup in one command, where no daemon's leader opens and closes the checkpoint.
//!
//! It writes the new sectors, copies them to each target that has the old ones, and only then stores the checkpoint. A
//! prune that lacks a target stays open, and a later command finishes it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use zoneward_model::commands::Command;
use zoneward_model::commands::owner_approval::OwnerApproval;
use zoneward_model::planning::plan::Work;
use zoneward_model::records::{Checkpoint, TaskState};
use zoneward_model::retention::redundancy::{MissingCopy, missing_copies, waits_in_vain};
use zoneward_sectors::fsx;
use zoneward_sectors::ids::CheckpointId;
use zoneward_sectors::pack::PackProgress;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::clock::now_ms;
use zoneward_zone::util::log::{chain, dropped};

use super::checkpoint::seq_of;
use super::foreground::{self, SettleReport};
use crate::heads::freshness::TargetHeads;
use crate::heads::offline_import;
use crate::packing::plan_source::SurveyedSources;
use crate::repack::awaited_copies;
use crate::repack::plan::unfinished;
use crate::repack::prune_yield::PriorityFlag;
use crate::repack::rewrite::{self, RewriteReport};

#[derive(Debug)]
pub struct SyntheticReport {
    pub checkpoint: CheckpointId,
    pub seq: u64,
    /// The prune stays open until an unavailable target has its sectors.
    pub is_waiting: bool,
    pub rewritten: RewriteReport,
    pub settled: SettleReport,
}

/// Makes a synthetic checkpoint. An interrupted checkpoint is abandoned for it. `None`: a prune has yielded to a
/// backup, and can be resumed.
pub fn synthesize(
    zone: &mut Zone,
    checkpoint: CheckpointId,
    max_waste: Option<u8>,
    owner: Option<OwnerApproval>,
    threads: usize,
    progress: &Arc<PackProgress>,
) -> Result<Option<SyntheticReport>, ZoneError> {
    TargetHeads::read(zone).refuse_older_home(zone, false)?;
    give_up_cut(zone)?;
    foreground::advance_trusted_time(zone)?;
    offline_import::without_daemon(zone)?;
    fsx::point("open-rewrite:before");
    zone.propose(Command::OpenRewrite { checkpoint, max_waste, owner })?;
    fsx::point("open-rewrite:after");
    finish_synthetic(zone, checkpoint, threads, progress)
}

/// Continues a prune that was interrupted. The result is like that of [`synthesize`].
pub fn resume_prune(
    zone: &mut Zone,
    checkpoint: CheckpointId,
    threads: usize,
    progress: &Arc<PackProgress>,
) -> Result<Option<SyntheticReport>, ZoneError> {
    TargetHeads::read(zone).refuse_older_home(zone, false)?;
    zone.propose(Command::ResumeCheckpoint { checkpoint })?;
    foreground::tidy(zone)?;
    foreground::advance_trusted_time(zone)?;
    offline_import::without_daemon(zone)?;
    finish_synthetic(zone, checkpoint, threads, progress)
}

fn finish_synthetic(
    zone: &mut Zone,
    checkpoint: CheckpointId,
    threads: usize,
    progress: &Arc<PackProgress>,
) -> Result<Option<SyntheticReport>, ZoneError> {
    let tasks = zone.state().checkpoints.get(&checkpoint).into_iter().flat_map(|c| &c.tasks);
    let open = tasks.filter(|t| t.state == TaskState::Running);
    let work: Vec<Work> = open.map(|t| Work::Pack { checkpoint, source: t.source }).collect();
    let done = match foreground::run(zone, &work, SurveyedSources::new(), threads, progress, &mut |_| {}) {
        Ok(done) => done,
        Err(e) if unfinished(zone.state()).is_none() => {
            // If even this cannot be recorded, the next run abandons the checkpoint.
            dropped("abandon a backup", give_up_cut(zone));
            return Err(e);
        }
        // Nobody stopped it, so it has yielded to a backup.
        Err(ZoneError::Interrupted) if !progress.stop.load(Ordering::Relaxed) => return Ok(None),
        Err(e) => return Err(e),
    };
    let rewritten = done.unwrap_or_default().rewritten;
    let mut settled = make_awaited_copies(zone, checkpoint, threads, progress)?;
    if let Some(running) = zone.state().rewriting()
        && !missing_copies(zone.state(), running).is_empty()
    {
        if !running.is_prune() || waits_in_vain(zone.state(), running, now_ms()) {
            give_up(zone, checkpoint)?;
            return Err(ZoneError::Sector(NOT_COPIED.into()));
        }
        if PriorityFlag::BackupWaits.is_set(zone.home.dir()) {
            return Ok(None);
        }
        if !awaited_copies::waits_as_planned(zone.state()) {
            settled.failed.extend(awaited_copies::waiting_message(zone.state()));
        }
        let seq = seq_of(zone, checkpoint);
        return Ok(Some(SyntheticReport { checkpoint, seq, is_waiting: true, rewritten, settled }));
    }
    if work.is_empty() {
        // An earlier run has written its sectors.
        rewrite::demand_sectors(zone, checkpoint).map_err(|e| rewrite::after_failure(zone, checkpoint, e))?;
    }
    fsx::point("store-rewrite:before");
    zone.propose(Command::StoreCheckpoint { checkpoint })?;
    fsx::point("store-rewrite:after");
    settled.add(foreground::settle(zone, threads, progress)?);
    crate::copies::keyless::forget_pieces(&zone.home, zone.state());
    Ok(Some(SyntheticReport { checkpoint, seq: seq_of(zone, checkpoint), is_waiting: false, rewritten, settled }))
}

const NOT_COPIED: &str = "the repacked data was discarded, because it could not be copied to every target that needs \
     it. All checkpoints are unchanged";

/// Makes the copies that a synthetic checkpoint waits for, on the available targets, until a backup wants the state
/// directory.
fn make_awaited_copies(
    zone: &mut Zone,
    checkpoint: CheckpointId,
    threads: usize,
    progress: &Arc<PackProgress>,
) -> Result<SettleReport, ZoneError> {
    let mut report = SettleReport::default();
    let mut usable = BTreeSet::from_iter(zone.state().usable_targets().map(|target| target.id));
    usable.retain(|target| zone.target(*target).is_some());
    let mut tried = BTreeSet::new();
    while let Some(running) = zone.state().checkpoints.get(&checkpoint)
        && !PriorityFlag::BackupWaits.is_set(zone.home.dir())
    {
        let to_usable_target = |copy: MissingCopy| {
            let target = copy.targets.into_iter().find(|target| usable.contains(target))?;
            Some(Work::Copy { sector: copy.sector, target })
        };
        let mut copies = missing_copies(zone.state(), running).into_iter().filter_map(to_usable_target);
        let Some(work) = copies.find(|work| tried.insert(*work)) else { break };
        match foreground::run(zone, &[work], SurveyedSources::new(), threads, progress, &mut |_| {}) {
            Ok(done) => {
                report.copies_made += 1;
                report.copied_bytes += done.unwrap_or_default().copied_bytes;
            }
            Err(e) if e.is_damage() || zone.state().rewriting().is_none() => {
                // The first failure says more than this one would.
                dropped("abandon a backup", give_up(zone, checkpoint));
                return Err(e);
            }
            Err(e) if foreground::is_fault_of_target(&e) => {
                report.failed.push(t!("{}: {}", foreground::describe(zone, &work), chain(&e)));
                usable.retain(|target| Some(*target) != work.target());
            }
            Err(e) => return Err(e),
        }
    }
    Ok(report)
}

/// Abandons a checkpoint, unless that is done already, and deletes its files.
fn give_up(zone: &mut Zone, checkpoint: CheckpointId) -> Result<(), ZoneError> {
    if zone.state().checkpoints.get(&checkpoint).is_some_and(Checkpoint::is_running) {
        zone.propose(Command::AbandonCheckpoint { checkpoint })?;
    }
    foreground::tidy(zone)
}

fn give_up_cut(zone: &mut Zone) -> Result<(), ZoneError> {
    while let Some(checkpoint) = zone.cut_checkpoint().map(|c| c.id) {
        zone.propose(Command::AbandonCheckpoint { checkpoint })?;
    }
    foreground::tidy(zone)
}
