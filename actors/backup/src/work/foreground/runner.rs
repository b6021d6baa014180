//! The loop that does planned work without a daemon.
//!
//! A target that fails must not stop the work on the others: it is left out of the next plan, and named in the report.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use zoneward_base::message::Text;
use zoneward_model::commands::Command;
use zoneward_model::planning::plan::{BACKLOG_LEN_MIN, TargetCapacities, Work, content_len, plan_for, queue};
use zoneward_model::records::{CopyState, State};
use zoneward_sectors::ids::TargetId;
use zoneward_sectors::pack::PackProgress;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::log::chain;

use super::{SettleReport, describe, is_fault_of_target, run_within};
use crate::copies::target_capacity::{self, CapacityRefusals};
use crate::packing::plan_source::SurveyedSources;
use crate::repack::readers;
use crate::work::copy_yield::CopyYield;
use crate::work::offline_backup;

/// The most rounds of planning in a row that copy no further sector of content.
const ROUNDS_MAX: usize = 64;

pub(super) struct Runner<'a> {
    threads: usize,
    progress: &'a Arc<PackProgress>,
    /// Whether the progress counts all copies that wait.
    pub shows_backlog: bool,
    /// Targets that failed or cannot be reached. Their copies go to other targets, if there are any.
    away: BTreeSet<TargetId>,
    given_up: BTreeSet<Work>,
    /// The limits that the targets report, and the sectors that cannot be read.
    reported: TargetCapacities,
    refused: CapacityRefusals,
    /// The first error of each target that refused a sector.
    refusals: BTreeMap<TargetId, Text>,
    give_way: CopyYield,
    report: SettleReport,
}

impl<'a> Runner<'a> {
    pub fn new(zone: &Zone, threads: usize, progress: &'a Arc<PackProgress>) -> Self {
        Self {
            threads,
            progress,
            shows_backlog: false,
            away: zone.unreachable().iter().map(|u| u.target).collect(),
            given_up: BTreeSet::new(),
            reported: target_capacity::reported(zone),
            refused: CapacityRefusals::default(),
            refusals: BTreeMap::new(),
            give_way: CopyYield::default(),
            report: SettleReport::default(),
        }
    }

    /// What each target accepts, as far as is known.
    pub fn takes(&self, state: &State) -> TargetCapacities {
        self.refused.narrow(state, self.reported.clone())
    }

    /// Does the planned work that `is_wanted`, until the plan has none that can be done now.
    pub fn run(&mut self, zone: &mut Zone, is_wanted: impl Fn(&Zone, &Work) -> bool) -> Result<(), ZoneError> {
        let mut copied = BTreeSet::new();
        let mut idle_rounds = 0;
        while idle_rounds < ROUNDS_MAX {
            idle_rounds += 1;
            let takes = self.takes(zone.state());
            // Set once the next plan may differ from this one.
            let mut plan_again = false;
            let mut round_len = 0;
            for batch in self.plan(zone, &takes) {
                let Some(&work) = batch.first() else { continue };
                if self.progress.stop.load(Ordering::Relaxed) {
                    return Err(ZoneError::Interrupted);
                }
                let is_away = work.target().is_some_and(|target| self.away.contains(&target));
                let fits = target_capacity::has_space(zone.state(), &self.takes(zone.state()), &work);
                if is_away || !fits || !is_wanted(zone, &work) {
                    continue;
                }
                let len = content_len(zone.state(), &work);
                if plan_again && len.is_some_and(|len| round_len + len >= BACKLOG_LEN_MIN) {
                    // A head may be due by now, and must not wait for a long copy.
                    break;
                }
                match self.step(zone, &batch, &takes) {
                    Ok(true) => {
                        plan_again = true;
                        round_len += len.unwrap_or(0);
                        if let Some(free) = work.target().and_then(|target| self.reported.free.get_mut(&target)) {
                            *free = free.saturating_sub(len.unwrap_or(0));
                        }
                        if len.is_some() && copied.insert(work) {
                            idle_rounds = 0;
                        }
                    }
                    Ok(false) => self.given_up.extend(batch),
                    Err(error) => {
                        self.note_failure(zone, &batch, error)?;
                        plan_again = true;
                    }
                }
            }
            if !plan_again {
                break;
            }
        }
        Ok(())
    }

    pub fn finish(mut self, state: &State) -> SettleReport {
        if self.give_way.has_left_copies {
            self.report
                .failed
                .push(t!("another backup is waiting for this state directory and will create the remaining copies"));
        }
        let still_full = self.refused.targets();
        self.report.failed.extend(still_full.iter().filter_map(|target| self.refusals.remove(target)));
        self.report.failed.extend(target_capacity::too_long_warnings(state, &self.reported));
        self.report
    }

    /// The next claims. Removals that follow each other are claimed together for each target.
    fn plan(&self, zone: &Zone, takes: &TargetCapacities) -> Vec<Vec<Work>> {
        if self.shows_backlog {
            self.count_backlog(zone.state(), takes);
        }
        let mut plan = plan_without(zone, &self.away, takes);
        plan.retain(|work| !self.given_up.contains(work));
        if readers::any(&zone.home) {
            plan.retain(|work| !readers::waits_for_them(zone.state(), work));
        }
        batches(plan)
    }

    /// Reports the backlog of the available targets to the progress display.
    fn count_backlog(&self, state: &State, takes: &TargetCapacities) {
        let mut waiting = queue::bytes(state, takes, |_| true);
        waiting.retain(|target, _| !self.away.contains(target));
        if !waiting.is_empty() {
            let copies = &self.progress.copies;
            let done = copies.sent.load(Ordering::Relaxed) + copies.skipped.load(Ordering::Relaxed);
            copies.total.store(done + waiting.values().sum::<u64>(), Ordering::Relaxed);
        }
    }

    /// Does and counts one claim. Returns false if the work is left undone.
    fn step(&mut self, zone: &mut Zone, batch: &[Work], takes: &TargetCapacities) -> Result<bool, ZoneError> {
        let first = match batch.first() {
            Some(&Work::FinishCheckpoint { checkpoint }) => {
                zone.propose(Command::FinishCheckpoint { checkpoint })?;
                return Ok(true);
            }
            Some(
                first @ (Work::Copy { .. } | Work::WriteSystem { .. } | Work::Publish { .. } | Work::RemoveCopy { .. }),
            ) => first,
            // An interrupted checkpoint is left to the next backup, which knows what was asked for. Only daemons stage
            // and audit.
            _ => return Ok(false),
        };
        let done = self.give_way.run(zone, first, self.progress, |zone, progress| {
            run_within(zone, batch, takes, SurveyedSources::new(), self.threads, progress, &mut |_| {})
        })?;
        let Some(done) = done else { return Ok(false) };
        self.report.copies_made += u64::from(matches!(first, Work::Copy { .. }));
        self.report.copied_bytes += done.copied_bytes;
        self.report.heads_published += done.heads_published;
        self.report.failed.extend(done.warnings);
        Ok(true)
    }

    /// Keeps failed work out of the next plan. Returns the error if it is no fault of a target.
    fn note_failure(&mut self, zone: &Zone, batch: &[Work], error: ZoneError) -> Result<(), ZoneError> {
        let Some(work) = batch.first() else { return Err(error) };
        let message = t!("{}: {}", describe(zone, work), chain(&error));
        match *work {
            // No copy can be read. That is no fault of the target that was to get one more.
            Work::Copy { sector, .. } if error.is_unreadable() => {
                self.reported.unreadable.insert(sector);
            }
            // The target still gets short sectors. Other targets may take this one.
            Work::Copy { target, .. } if self.refused.note(zone.state(), batch, &error) => {
                self.refusals.entry(target).or_insert(message);
                return Ok(());
            }
            _ if is_fault_of_target(&error) => self.away.extend(work.target()),
            _ => return Err(error),
        }
        self.report.failed.push(message);
        self.given_up.extend(batch);
        Ok(())
    }
}

fn batches(mut plan: Vec<Work>) -> Vec<Vec<Work>> {
    let removals = |a: &Work, b: &Work| matches!((a, b), (Work::RemoveCopy { .. }, Work::RemoveCopy { .. }));
    for run in plan.chunk_by_mut(removals) {
        run.sort_by_key(Work::target);
    }
    plan.chunk_by(|a, b| removals(a, b) && a.target() == b.target()).map(<[Work]>::to_vec).collect()
}

/// Plans as if these targets were paused, so that the others get their copies.
fn plan_without(zone: &Zone, away: &BTreeSet<TargetId>, takes: &TargetCapacities) -> Vec<Work> {
    if away.is_empty() && !zone.is_offline() {
        return plan_for(zone.state(), takes);
    }
    let mut view = if zone.is_offline() { offline_backup::own_part(zone.state()) } else { zone.state().clone() };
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
