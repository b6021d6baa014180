//! Without a daemon, nobody copies sectors, writes heads or cleans up after a crash in the background. So a command
//! takes the place of the actors and the leader, and works through the plan until nothing is left to do ([`settle`]).
//!
//! This file only chooses the order. The steps are those of a daemon. A target that fails must not stop the work on the
//! others: it is left out of the next plan, and named in the result.

mod leftovers;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use zoneward_consensus::command::Command;
use zoneward_consensus::model::{CopyState, Standing, State, TaskState};
use zoneward_consensus::plan::{BACKLOG_LEN_MIN, TargetCapacities, Work, content_len, plan_for};
use zoneward_consensus::{keyless, limits};
use zoneward_sectors::fsx;
use zoneward_sectors::ids::{CheckpointId, SectorId, TargetId};
use zoneward_sectors::pack::PackProgress;
use zoneward_zone::cache::{self, TrimEffort};
use zoneward_zone::errors::ZoneError;
use zoneward_zone::log::chain;
use zoneward_zone::{Zone, credited_time, secrets};

pub(super) use self::leftovers::UnfinishedSectors;
use self::leftovers::give_up_cut_work;
pub use self::leftovers::tidy;
use super::give_way::GiveWay;
use super::{StepContext, StepFigures, run_one, under_lease};
use crate::copies::copy_sector::{CopyProgress, UnfinishedCopyPolicy};
use crate::copies::target_capacity::TargetLimits;
use crate::heads::freshness::TargetHeads;
use crate::heads::{settings, system};
use crate::packing::PackEvent;
use crate::packing::plan_source::SurveyedSources;
use crate::repack::readers;
use crate::repack::turns::TurnFlag;

/// The work that was done, and the work that failed.
#[derive(Debug, Default)]
pub struct SettleReport {
    pub copies_made: u64,
    pub copied_bytes: u64,
    pub heads_published: u64,
    /// Messages about work that failed because of a target.
    pub failed: Vec<String>,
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

/// The most rounds of planning in a row that copy no further sector of content.
const ROUNDS_MAX: usize = 64;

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

/// Like [`run`], where some targets do not take everything.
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
        && node.standing == Standing::Member
        && fits_one_claim
    {
        let incarnation = node.incarnation;
        return under_lease(zone, incarnation, work, |zone, _| run_one(zone, work, cx));
    }
    // The zone grants no lease to a node that drains, nor for so many sources at once. A typed command is done all the
    // same: the home's lock keeps others out.
    run_one(zone, work, cx).map(Some)
}

/// Splits a plan into claims. Removals that follow each other are claimed together for each target.
fn batches(mut plan: Vec<Work>) -> Vec<Vec<Work>> {
    let removals = |a: &Work, b: &Work| matches!((a, b), (Work::RemoveCopy { .. }, Work::RemoveCopy { .. }));
    for run in plan.chunk_by_mut(removals) {
        run.sort_by_key(Work::target);
    }
    plan.chunk_by(|a, b| removals(a, b) && a.target() == b.target()).map(<[Work]>::to_vec).collect()
}

/// Reports the time that passed, unless a daemon does: no moment may count twice.
pub fn credit_time(zone: &mut Zone) -> Result<(), ZoneError> {
    if zone.has_workers() {
        return Ok(());
    }
    let home = zone.home.clone();
    let node = zone.node();
    zone.chore(|authority| credited_time::report(authority, &home, node))
}

/// Replaces a stale secret in a zone of one node. Several nodes need their daemons to hand it round.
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
        let sectors = keyless::due(zone.state());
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
/// be a rehearsal, and a head would shut the living zone out.
pub fn has_settings_to_save(zone: &Zone) -> Result<bool, ZoneError> {
    if zone.state().nodes.len() > 1 || system::is_taken_over(zone.state()) {
        return Ok(false);
    }
    settings::note_own(zone)?;
    Ok(settings::unsaved(zone).is_some())
}

/// Writes system data with the settings, and shows it on the targets that have all other data. Nothing else is copied.
pub fn save_settings(zone: &mut Zone) -> Result<(), ZoneError> {
    if !has_settings_to_save(zone)? {
        return Ok(());
    }
    // The next daemon goes on with a cut copy of data.
    give_up_cut_work(zone, |sector| sector.system)?;
    settings::save(zone)?;
    let away: BTreeSet<TargetId> = zone.unreachable().iter().map(|u| u.target).collect();
    let newest = zone.state().newest_systems();
    let is_copy = |w: &Work| matches!(w, Work::Copy { sector, .. } if newest.contains(sector));
    let is_head = |w: &Work| matches!(w, Work::Publish { .. });
    let mut tried = BTreeSet::new();
    // A difference is planned once its target has the base.
    for is_due in [&is_copy as &dyn Fn(&Work) -> bool, &is_copy, &is_head] {
        for work in plan_without(zone, &away, &TargetCapacities::default()).into_iter().filter(is_due) {
            if !tried.insert(work) {
                continue;
            }
            // The next backup plans it again, and reports a target that fails.
            let done = run(zone, &[work], SurveyedSources::new(), 1, &Arc::default(), &mut |_| {});
            zoneward_zone::log::dropped("bring the settings to a target", done);
        }
    }
    Ok(())
}

/// The further copies that a run makes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CopyScope {
    All,
    /// Between the parts of a long backup. A slow target must not hold up the first copy of the rest.
    OfSystemData,
}

impl CopyScope {
    fn leave_out(self, state: &State, work: &Work) -> bool {
        let Work::Copy { sector, .. } = work else { return false };
        let Some(sector) = state.sectors.get(sector) else { return false };
        self == Self::OfSystemData && !sector.system
    }
}

/// Tells the display of progress how much waits for the targets that are here.
fn count_waiting(state: &State, takes: &TargetCapacities, away: &BTreeSet<TargetId>, progress: &PackProgress) {
    let mut waiting = zoneward_consensus::plan::queue::bytes(state, takes, |_| true);
    waiting.retain(|target, _| !away.contains(target));
    if !waiting.is_empty() {
        let done = progress.copies.sent.load(Ordering::Relaxed) + progress.copies.skipped.load(Ordering::Relaxed);
        progress.copies.total.store(done + waiting.values().sum::<u64>(), Ordering::Relaxed);
    }
}

/// Like [`settle`], in a run that has read the targets' heads already, with these `warnings`.
pub(super) fn settle_with(
    zone: &mut Zone,
    warnings: Vec<String>,
    copies: CopyScope,
    threads: usize,
    progress: &Arc<PackProgress>,
) -> Result<SettleReport, ZoneError> {
    let mut settled = SettleReport { failed: warnings, ..SettleReport::default() };
    let mut given_up: BTreeSet<Work> = BTreeSet::new();
    // Targets that failed or cannot be reached. Their copies go to other targets, if there are any.
    let mut away: BTreeSet<TargetId> = zone.unreachable().iter().map(|u| u.target).collect();
    let mut target_limits = TargetLimits::of(zone);
    let mut copied = BTreeSet::new();
    let mut give_way = GiveWay::default();
    let mut idle_rounds = 0;
    while idle_rounds < ROUNDS_MAX {
        idle_rounds += 1;
        let mut planned = plan_without(zone, &away, &target_limits.takes());
        if target_limits.lift_freed(&planned) {
            planned = plan_without(zone, &away, &target_limits.takes());
        }
        planned.retain(|work| !copies.leave_out(zone.state(), work));
        if copies == CopyScope::All {
            count_waiting(zone.state(), &target_limits.takes(), &away, progress);
        }
        planned.retain(|work| !given_up.contains(work));
        if readers::any(&zone.home) {
            planned.retain(|work| !readers::waits_for_them(zone.state(), work));
        }
        let takes = target_limits.takes();
        // Set once the next plan may differ from this one.
        let mut plan_again = false;
        let mut round_len = 0;
        for batch in batches(planned) {
            let Some(&work) = batch.first() else { continue };
            if progress.stop.load(Ordering::Relaxed) {
                return Err(ZoneError::Interrupted);
            }
            let is_away = work.target().is_some_and(|target| away.contains(&target));
            if is_away || !target_limits.may_take(zone.state(), &work) || is_put_off(zone, &work) {
                continue;
            }
            let len = content_len(zone.state(), &work);
            let copies_content = len.is_some();
            let len = len.unwrap_or(0);
            round_len += len;
            if plan_again && copies_content && round_len >= BACKLOG_LEN_MIN {
                // A head may be due by now, and must not wait for a long copy.
                break;
            }
            let freed = batch.iter().find_map(|removal| target_limits.frees(zone.state(), removal));
            let done = give_way.run(zone, &work, progress, |zone, progress| {
                take_up(zone, &batch, &takes, threads, progress, &mut settled)
            });
            let error = match done {
                Ok(true) => {
                    plan_again = true;
                    if let Some(target) = freed {
                        target_limits.note_freed(target);
                    }
                    if copies_content && copied.insert(work) {
                        idle_rounds = 0;
                    }
                    continue;
                }
                Ok(false) => {
                    round_len -= len;
                    given_up.extend(batch);
                    continue;
                }
                Err(error) => error,
            };
            let message = || format!("{}: {}", describe(zone, &work), chain(&error));
            if let Work::Copy { sector, .. } = work
                && error.is_unreadable()
            {
                // No copy can be read. That is no fault of the target that was to get one more.
                settled.failed.push(message());
                target_limits.unreadable(sector);
                plan_again = true;
                given_up.extend(batch);
            } else if target_limits.note_if_full(zone.state(), &work, &error, message) {
                // The target still gets short sectors. Other targets may take this one.
                plan_again = true;
            } else if is_fault_of_target(&error) {
                settled.failed.push(message());
                // Another round may find another target for it.
                if let Some(target) = work.target() {
                    plan_again |= away.insert(target);
                }
                given_up.extend(batch);
            } else {
                return Err(error);
            }
        }
        if !plan_again {
            break;
        }
    }
    let takes = target_limits.takes();
    if give_way.has_left_copies {
        settled.failed.push("a later backup waits for this home, and makes the remaining copies".into());
    }
    settled.failed.extend(target_limits.warnings(zone.state()));
    // The zone makes the other copies of a side backup, and looks after the locks.
    if !zone.is_aside() {
        name_unreachable(zone, &takes, &mut settled);
    }
    forget_keys(zone)?;
    if !zone.is_aside() {
        extend_locks(zone, &mut settled);
    }
    settled.failed.extend(lost_sectors(zone.state()));
    Ok(settled)
}

/// Names the unreachable targets for which work is planned. A disk that is used in turns is expected to be away.
fn name_unreachable(zone: &Zone, takes: &TargetCapacities, settled: &mut SettleReport) {
    for away in zone.unreachable() {
        let is_swapped = zone.state().targets.get(&away.target).is_some_and(|known| known.is_swapped());
        if !is_swapped && plan_for(zone.state(), takes).iter().any(|work| work.target() == Some(away.target)) {
            settled.failed.push(format!("target {} cannot be reached and waits for its copies", away.name));
        }
    }
}

/// True for a copy that would let a prune hold up a backup: the prune is unfinished, or a backup waits for the home.
fn is_put_off(zone: &Zone, work: &Work) -> bool {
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
    TurnFlag::BackupWaits.is_set(zone.home.dir())
}

/// Extends the locks in buckets, and brings back hidden files. It comes last, so that it sees this run's deletions.
fn extend_locks(zone: &Zone, settled: &mut SettleReport) {
    for (id, target) in zone.targets() {
        let name = name(zone, *id);
        match crate::copies::bucket_locks::protect(zone.state(), *id, &**target, true, None) {
            Ok(round) => settled.failed.extend(round.guard.alarms().iter().map(|c| format!("target {name}: {c}"))),
            Err(e) => settled.failed.push(format!("target {name}: {}", chain(&e))),
        }
    }
}

/// The warning about lost sectors that the newest checkpoint builds on.
pub fn lost_sectors(state: &State) -> Vec<String> {
    let text = |sector| {
        format!(
            "sector {}: no whole copy is left, and the newest backup needs it: the next zoneward backup stores \
             its files again if their source still has them",
            short(sector)
        )
    };
    without_a_copy(state).into_iter().map(text).collect()
}

/// The warnings about absent targets without which the sources that these checkpoints read cannot be restored.
pub fn needed_targets(state: &State, checkpoints: &[CheckpointId], absent: &BTreeSet<TargetId>) -> Vec<String> {
    let tasks = checkpoints.iter().filter_map(|id| state.checkpoints.get(id)).flat_map(|c| &c.tasks);
    let needed = state.needed_by(tasks.filter(|t| t.state == TaskState::Done).flat_map(|t| &t.layers)).0;
    let text = |name: &str| format!("a part of this backup lies only on target {name}, which is away");
    state.targets_with(&(&needed & &state.only_among(absent))).iter().map(|t| text(&t.name)).collect()
}

/// Sectors that the newest checkpoint builds on and of which no copy is whole, as far as is known.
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

/// Plans as if these targets were paused, so that the others get their copies.
fn plan_without(zone: &Zone, away: &BTreeSet<TargetId>, takes: &TargetCapacities) -> Vec<Work> {
    if away.is_empty() && !zone.is_aside() {
        return plan_for(zone.state(), takes);
    }
    let mut view = if zone.is_aside() { super::side_backup::own_part(zone.state()) } else { zone.state().clone() };
    for target in view.targets.values_mut() {
        if away.contains(&target.id) {
            target.paused = true;
        }
    }
    for cut in zone.state().copies.unsettled().filter(|c| c.state == CopyState::Open && away.contains(&c.target)) {
        view.copies.remove(&cut.id);
    }
    plan_for(&view, takes)
}

/// Does and counts planned work of the kinds that follow the packing. Returns false if the work is left undone.
fn take_up(
    zone: &mut Zone,
    work: &[Work],
    takes: &TargetCapacities,
    threads: usize,
    progress: &Arc<PackProgress>,
    settled: &mut SettleReport,
) -> Result<bool, ZoneError> {
    match work.first() {
        Some(&Work::FinishCheckpoint { checkpoint }) => zone.propose(Command::FinishCheckpoint { checkpoint })?,
        Some(
            first @ (Work::Copy { .. } | Work::WriteSystem { .. } | Work::Publish { .. } | Work::RemoveCopy { .. }),
        ) => {
            let Some(done) = run_within(zone, work, takes, SurveyedSources::new(), threads, progress, &mut |_| {})?
            else {
                return Ok(false);
            };
            settled.copied_bytes += done.copied_bytes;
            settled.heads_published += done.heads_published;
            settled.failed.extend(done.warnings);
            if matches!(first, Work::Copy { .. }) {
                settled.copies_made += 1;
            }
        }
        // A cut checkpoint is left to the next backup, which knows what was asked for. Only daemons stage and audit.
        _ => return Ok(false),
    }
    Ok(true)
}

fn name(zone: &Zone, target: TargetId) -> String {
    zone.state().targets.get(&target).map_or_else(|| target.to_string(), |t| t.name.clone())
}

fn short(sector: SectorId) -> String {
    sector.to_string().chars().take(8).collect()
}

pub(super) fn describe(zone: &Zone, work: &Work) -> String {
    match *work {
        Work::Copy { sector, target } => format!("copying sector {} to {}", short(sector), name(zone, target)),
        Work::Publish { target } => format!("publishing the head on {}", name(zone, target)),
        Work::RemoveCopy { target, .. } => format!("removing leftovers on {}", name(zone, target)),
        Work::WriteSystem { .. } => "writing the system data".into(),
        Work::FinishCheckpoint { .. }
        | Work::ResumeCheckpoint { .. }
        | Work::StoreCheckpoint { .. }
        | Work::Stage { .. }
        | Work::Audit { .. }
        | Work::Pack { .. } => "finishing the backup".into(),
    }
}
