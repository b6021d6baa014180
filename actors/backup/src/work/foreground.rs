//! Without a daemon, nobody copies sectors, writes heads or cleans up after a crash in the background. So a command
//! takes the place of the actors and the leader: a [`Runner`] works through the same plan, with the same executor.
//!
//! The functions here say which part of the plan a command wants done, and add what the leader would do.

mod leftovers;
mod runner;

use std::collections::BTreeSet;
use std::sync::Arc;

use zoneward_base::message::Text;
use zoneward_model::commands::Command;
use zoneward_model::limits;
use zoneward_model::planning::plan::{TargetCapacities, Work, content_len, plan_for};
use zoneward_model::records::{MemberState, State, TaskState};
use zoneward_model::sources::write_only;
use zoneward_sectors::fsx;
use zoneward_sectors::ids::{CheckpointId, SectorId, TargetId};
use zoneward_sectors::pack::PackProgress;
use zoneward_zone::Zone;
use zoneward_zone::cache::{self, TrimEffort};
use zoneward_zone::errors::ZoneError;
use zoneward_zone::keys::secrets;
use zoneward_zone::state::trusted_time;
use zoneward_zone::util::log::{chain, dropped};

pub(super) use self::leftovers::UnfinishedSectors;
use self::leftovers::give_up_cut_work;
pub use self::leftovers::tidy;
use self::runner::Runner;
use super::{StepContext, StepFigures, run_one, under_lease};
use crate::copies::copy_sector::{CopyProgress, UnfinishedCopyPolicy};
use crate::heads::freshness::TargetHeads;
use crate::heads::{settings, system};
use crate::packing::PackEvent;
use crate::packing::plan_source::SurveyedSources;
use crate::repack::prune_yield::PriorityFlag;

#[derive(Debug, Default)]
pub struct SettleReport {
    pub copies_made: u64,
    pub copied_bytes: u64,
    pub heads_published: u64,
    /// Messages about work that failed because of a target.
    pub failed: Vec<Text>,
}

impl SettleReport {
    pub(super) fn add(&mut self, later: Self) {
        self.copies_made += later.copies_made;
        self.copied_bytes += later.copied_bytes;
        self.heads_published += later.heads_published;
        self.failed.retain(|text| !later.failed.contains(text));
        self.failed.extend(later.failed);
    }
}

/// Has the executor do work under a lease of this command. `None`: the work is not open any more.
pub(super) fn run(
    zone: &mut Zone,
    work: &[Work],
    surveyed: SurveyedSources,
    threads: usize,
    pack: &Arc<PackProgress>,
    tell: &mut dyn FnMut(PackEvent<'_>),
) -> Result<Option<StepFigures>, ZoneError> {
    run_within(zone, work, &TargetCapacities::default(), surveyed, threads, pack, tell)
}

/// Like [`run`], where some targets do not accept everything.
fn run_within(
    zone: &mut Zone,
    work: &[Work],
    takes: &TargetCapacities,
    surveyed: SurveyedSources,
    threads: usize,
    pack: &Arc<PackProgress>,
    tell: &mut dyn FnMut(PackEvent<'_>),
) -> Result<Option<StepFigures>, ZoneError> {
    let copy = &CopyProgress { stop: pack.stop.clone(), all: pack.copies.clone(), ..CopyProgress::default() };
    let cx = StepContext {
        takes,
        threads,
        pack,
        copy,
        tell,
        surveyed,
        unfinished: UnfinishedCopyPolicy::KeepIfCut,
        daemon: None,
    };
    let fits_one_claim = (1..=limits::CLAIM_MAX).contains(&work.len());
    if let Some(node) = zone.state().nodes.get(&zone.node())
        && node.standing == MemberState::Member
        && fits_one_claim
    {
        let incarnation = node.incarnation;
        return under_lease(zone, incarnation, work, |zone, _| run_one(zone, work, cx));
    }
    // The zone grants no lease to a draining node, nor for so many sources at once. A manual command runs anyway: the
    // state directory's lock keeps others out.
    run_one(zone, work, cx).map(Some)
}

/// Reports the time that passed, unless a daemon does: no time may count twice.
pub fn advance_trusted_time(zone: &mut Zone) -> Result<(), ZoneError> {
    if zone.has_workers() {
        return Ok(());
    }
    let home = zone.home.clone();
    let node = zone.node();
    zone.chore(|authority| trusted_time::report(authority, &home, node))
}

/// Replaces a stale secret in a single-node zone. Several nodes need their daemons to distribute it.
pub(super) fn renew_secret(zone: &mut Zone) -> Result<(), ZoneError> {
    if zone.state().nodes.len() > 1 {
        return Ok(());
    }
    let home = zone.home.clone();
    let keys = zone.keys().clone();
    let node = zone.node();
    zone.chore(|authority| secrets::renew(authority, &home, &keys, node, true))
}

/// Has the zone forget the keys of write-only sectors that are complete, unless a leader does.
pub fn forget_keys(zone: &mut Zone) -> Result<(), ZoneError> {
    end_stale_leases(zone)?;
    loop {
        let sectors = write_only::due(zone.state());
        if sectors.is_empty() || zone.has_workers() {
            return Ok(());
        }
        fsx::point("forget-keys:before");
        zone.propose(Command::ForgetKeys { sectors })?;
        fsx::point("forget-keys:after");
    }
}

/// Ends the leases of a daemon or a command that was killed, unless a leader does.
pub fn end_stale_leases(zone: &mut Zone) -> Result<(), ZoneError> {
    if zone.has_workers() {
        return Ok(());
    }
    let stale: Vec<u64> = zone.state().leases.keys().copied().collect();
    for epoch in stale {
        zone.propose(Command::EndLease { epoch })?;
    }
    Ok(())
}

/// Does the planned work, until the plan has none that can be done now.
pub fn settle(zone: &mut Zone, threads: usize, progress: &Arc<PackProgress>) -> Result<SettleReport, ZoneError> {
    let warnings = TargetHeads::read(zone).correct_records(zone)?;
    let settled = settle_with(zone, warnings, CopyScope::All, threads, progress)?;
    cache::trim(zone, TrimEffort::Now);
    Ok(settled)
}

/// Whether a zone without a daemon has settings to save. A recovered one waits for its first backup: the recovery may
/// be a rehearsal, and a head would lock out the live zone.
pub fn has_settings_to_save(zone: &Zone) -> Result<bool, ZoneError> {
    if zone.state().nodes.len() > 1 || system::is_taken_over(zone.state()) {
        return Ok(false);
    }
    settings::note_own(zone)?;
    Ok(settings::unsaved(zone).is_some())
}

/// Writes system data with the settings, and publishes it on the targets that have all other data. Nothing else is
/// copied.
pub fn save_settings(zone: &mut Zone) -> Result<(), ZoneError> {
    if !has_settings_to_save(zone)? {
        return Ok(());
    }
    // The next daemon resumes an interrupted copy of data.
    give_up_cut_work(zone, |sector| sector.system)?;
    settings::save(zone)?;
    let newest = zone.state().newest_systems();
    // The next backup reports a target that fails.
    let done = Runner::new(zone, 1, &Arc::default()).run(zone, |_, work| match work {
        Work::Copy { sector, .. } => newest.contains(sector),
        work => matches!(work, Work::Publish { .. }),
    });
    dropped("write the settings to a target", done);
    Ok(())
}

/// The further copies that a run makes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CopyScope {
    All,
    /// Between the parts of a long backup. A slow target must not hold up the first copy of the rest.
    OfSystemData,
}

/// Like [`settle`], in a run that has read the targets' heads already, with these `warnings`.
pub(super) fn settle_with(
    zone: &mut Zone,
    warnings: Vec<Text>,
    copies: CopyScope,
    threads: usize,
    progress: &Arc<PackProgress>,
) -> Result<SettleReport, ZoneError> {
    let mut runner = Runner::new(zone, threads, progress);
    runner.shows_backlog = copies == CopyScope::All;
    runner.run(zone, |zone, work| {
        let is_content = content_len(zone.state(), work).is_some();
        (copies == CopyScope::All || !is_content) && !is_deferred(zone, work)
    })?;
    let takes = runner.takes(zone.state());
    let mut settled = SettleReport { failed: warnings, ..SettleReport::default() };
    settled.add(runner.finish(zone.state()));
    // The zone makes the other copies of an offline backup, and looks after the locks.
    if !zone.is_offline() {
        name_unreachable(zone, &takes, &mut settled);
    }
    forget_keys(zone)?;
    if !zone.is_offline() {
        extend_locks(zone, &mut settled);
    }
    settled.failed.extend(lost_sectors(zone.state()));
    Ok(settled)
}

/// Reports the unreachable targets for which work is planned. A disk in rotation is expected to be offline.
fn name_unreachable(zone: &Zone, takes: &TargetCapacities, settled: &mut SettleReport) {
    for away in zone.unreachable() {
        let is_swapped = zone.state().targets.get(&away.target).is_some_and(|known| known.is_swapped());
        if !is_swapped && plan_for(zone.state(), takes).iter().any(|work| work.target() == Some(away.target)) {
            settled.failed.push(t!("target {} is unreachable and will receive its copies later", away.name));
        }
    }
}

/// True for a copy that would let a prune hold up a backup: the prune is unfinished, or a backup waits for the state
/// directory.
fn is_deferred(zone: &Zone, work: &Work) -> bool {
    let Work::Copy { sector, .. } = work else { return false };
    let Some(sector) = zone.state().sectors.get(sector) else { return false };
    let Some(checkpoint) = zone.state().checkpoints.get(&sector.checkpoint) else { return false };
    if !checkpoint.is_prune() || sector.system {
        return false;
    }
    // A target that is being emptied must not wait for a prune that nobody resumes.
    let must_move = zone.state().copies.of(sector.id).any(|copy| copy.is_stored() && !zone.state().stays(copy));
    if checkpoint.is_running() && !must_move {
        return true;
    }
    PriorityFlag::BackupWaits.is_set(zone.home.dir())
}

/// Extends the locks in buckets, and undeletes hidden files. It comes last, so that it sees this run's deletions.
fn extend_locks(zone: &Zone, settled: &mut SettleReport) {
    for (id, target) in zone.targets() {
        let name = name(zone, *id);
        match crate::copies::bucket_locks::protect(zone.state(), *id, &**target, true, None) {
            Ok(round) => settled.failed.extend(round.guard.alarms().iter().map(|c| t!("target {name}: {c}"))),
            Err(e) => settled.failed.push(t!("target {name}: {}", chain(&e))),
        }
    }
}

/// The warning about lost sectors that the newest checkpoint builds on.
pub fn lost_sectors(state: &State) -> Vec<Text> {
    let text = |sector| {
        t!(
            "sector {}: no intact copy is left, and the newest checkpoint needs it: the next zoneward backup stores \
             the affected files again if they still exist in their source",
            short(sector)
        )
    };
    without_a_copy(state).into_iter().map(text).collect()
}

/// The warnings about offline targets that are needed to restore the sources which these checkpoints read.
pub fn needed_targets(state: &State, checkpoints: &[CheckpointId], absent: &BTreeSet<TargetId>) -> Vec<Text> {
    let tasks = checkpoints.iter().filter_map(|id| state.checkpoints.get(id)).flat_map(|c| &c.tasks);
    let needed = state.needed_by(tasks.filter(|t| t.state == TaskState::Done).flat_map(|t| &t.layers)).0;
    let text = |name: &str| t!("part of this checkpoint is stored only on target {name}, which is offline");
    state.targets_with(&(&needed & &state.only_among(absent))).iter().map(|t| text(&t.name)).collect()
}

/// Sectors that the newest checkpoint builds on and of which no copy is intact, as far as is known.
fn without_a_copy(state: &State) -> BTreeSet<SectorId> {
    state.gone_under(state.newest().into_iter().flat_map(|c| &c.tasks).flat_map(|t| &t.layers))
}

/// Whether an error is the fault of one target. Such an error stops no work on the others.
pub(super) fn is_fault_of_target(e: &ZoneError) -> bool {
    use ZoneError::{Catalogs, NoCopy, NoTarget, Read, Sector, Target, Write};
    match e {
        Target(_) | NoTarget(_) | Sector(_) | Read(_) | Write(_) => true,
        Catalogs(_) | NoCopy(_) => !e.is_damage(),
        _ => false,
    }
}

fn name(zone: &Zone, target: TargetId) -> String {
    zone.state().targets.get(&target).map_or_else(|| target.to_string(), |t| t.name.clone())
}

fn short(sector: SectorId) -> String {
    sector.to_string().chars().take(8).collect()
}

pub(super) fn describe(zone: &Zone, work: &Work) -> Text {
    match *work {
        Work::Copy { sector, target } => t!("copying sector {} to {}", short(sector), name(zone, target)),
        Work::Publish { target } => t!("publishing the head record on {}", name(zone, target)),
        Work::RemoveCopy { target, .. } => t!("removing leftovers on {}", name(zone, target)),
        Work::WriteSystem { .. } => t!("writing zone metadata"),
        Work::FinishCheckpoint { .. }
        | Work::ResumeCheckpoint { .. }
        | Work::StoreCheckpoint { .. }
        | Work::Stage { .. }
        | Work::Audit { .. }
        | Work::Pack { .. } => t!("finishing the backup"),
    }
}
