//! Finds the problems that the ratings do not cover.

use std::collections::{BTreeMap, BTreeSet};

use zoneward_actors::node::{NodeReport, no_space};
use zoneward_actors::roles::health_checker::backlog::{MUCH_LEN, OVERDUE_MS, backed_up_ms};
use zoneward_actors::roles::scheduler::calendar;
use zoneward_actors::services::garage::StoreCensus;
use zoneward_backup::health::parity_repair::SUSPECT_MS;
use zoneward_backup::health::smart::FailingDisk;
use zoneward_backup::retention::unkept;
use zoneward_base::message::Text;
use zoneward_model::commands::LEVEL;
use zoneward_model::health::quotas::TargetOutlook;
use zoneward_model::health::safety_rating::{DAY_MS, SILENT_MS, WEEK_MS};
use zoneward_model::membership::secrets::keepers;
use zoneward_model::planning::third_copies;
use zoneward_model::records::policy::Schedule;
use zoneward_model::records::{MemberState, Source, TargetRecord, TaskState};
use zoneward_model::retention::alarms::{AlarmCause, AlarmEvidence};
use zoneward_model::retention::retention_policy::{MassChange, RetentionHold, sudden};
use zoneward_model::retention::{deletion, redundancy};
use zoneward_model::sources::continuous::FOLD;
use zoneward_sectors::ids::{NodeId, SourceId};
use zoneward_sources::kinds::database::log_archive::NEEDS_ROWS;
use zoneward_sources::kinds::remote::{is_excluded, too_wide_excludes};
use zoneward_zone::home::kit_proof::KitProof;

use super::local::OwnRollback;
use super::{HealthInputs, HealthIssue, HealthIssueKind, Severity, Subject, device_name, reader};
use crate::i18n::next_commands::path_text;
use crate::mirrors::{FolderState, MirrorView, behind_since};
use crate::zone::feature_level;

/// A larger clock skew is reported. S3 refuses signatures that are 15 minutes off.
const CLOCK_OFF_MS: u64 = 300_000;
/// A target with more days than this until it is full is only mentioned.
const FULL_DAYS: u64 = 14;
/// A backup that is overdue by less is not reported.
const LATE_MS: u64 = 3 * 3_600_000;
/// Another computer may be off for a weekend.
const REMOTE_LATE_MS: u64 = 3 * DAY_MS;
/// A mirror that lags behind a backup by less is not reported.
const MIRROR_LATE_MS: u64 = 3_600_000;
/// The time that the owner of a new zone has to print the kit and try it.
const KIT_MS: u64 = 2 * DAY_MS;

pub(super) fn find(sight: HealthInputs<'_>) -> Vec<HealthIssue> {
    let mut all = Vec::new();
    // Nothing else is restored before the files.
    if sight.here.recovery.is_none() {
        let rows = sight.here.not_back.iter().filter(|row| !super::pending_recovery::repeats_alarm(sight.state, row));
        all.extend(rows.map(|row| super::of_row(sight.state, row)));
    }
    for target in sight.state.targets.values() {
        sight.of_target(target, &mut all);
    }
    sight.of_daemon(&mut all);
    for report in sight.reports.values() {
        all.extend(
            report.failing_disks.iter().map(|disk| of_disk(device_name(sight.state, report.node), disk.clone())),
        );
    }
    sight.of_clocks(&mut all);
    sight.of_releases(&mut all);
    all.extend(sight.of_feature_level());
    sight.of_rollbacks(&mut all);
    for load in &sight.here.cut_loads {
        if let Some(server) = sight.state.sources.get(&load.server) {
            let path = crate::text::units::show_path(&sight.state.full_name(server));
            all.push(sight.on_source(
                server.id,
                HealthIssueKind::LoadCut { path, databases: Vec::from_iter(load.databases.clone()) },
            ));
        }
    }
    // One pass for each topic: problems of equal rank are shown in this order.
    for source in sight.state.sources.values() {
        sight.of_source(source, &mut all);
    }
    for source in sight.state.sources.values() {
        sight.of_computer(source, &mut all);
    }
    for source in sight.state.sources.values() {
        sight.of_coverage(source, &mut all);
    }
    for source in sight.state.sources.values() {
        sight.of_databases(source, &mut all);
    }
    for source in sight.state.sources.values() {
        sight.of_mirrors(source, &mut all);
    }
    for source in sight.state.sources.values().filter(|s| s.continuous) {
        sight.of_continuous(source, &mut all);
    }
    sight.of_checkpoints(&mut all);
    let count = StoreCensus::of(sight.state, sight.reports, sight.now_ms);
    all.extend(super::of_store(sight.state, sight.reports, &count, sight.now_ms));
    sight.of_retention(&mut all);
    sight.of_upkeep(&mut all);
    all.extend(super::holds(sight.state, sight.reports, sight.here.me, sight.now_ms));
    let grows = |(bytes, before)| HealthIssue::new(HealthIssueKind::BacklogGrows { bytes, before }, Subject::Zone);
    all.extend(sight.here.notes.growing_backlog(sight.now_ms).map(grows));
    all.extend(sight.of_secret());
    all.extend(sight.of_removal());
    all.extend(sight.of_roster());
    sight.of_histories(&mut all);
    all.extend(sight.of_kit());
    sight.of_notices(&mut all);
    all
}

/// The problems of a target whose paid time or space runs out soon.
pub(super) fn of_outlook(target: &str, o: &TargetOutlook) -> Vec<HealthIssue> {
    let about = |kind| HealthIssue::new(kind, Subject::Target(target.to_owned()));
    let mut all = Vec::new();
    if o.ends_soon()
        && let Some(until_ms) = o.paid_until_ms
        && let Some(days) = o.renew_in_days
    {
        all.push(about(HealthIssueKind::TargetExpires { until_ms, days, paid: o.paid_is_said }));
    }
    if o.is_full_soon() {
        let free_bytes = o.free_bytes.unwrap_or(0);
        let days = o.full_in_days.unwrap_or(0);
        all.push(about(HealthIssueKind::TargetFull { free_bytes, days }).rated_if(days > FULL_DAYS, Severity::Info));
    }
    all
}

pub fn of_disk(device: String, FailingDisk { disk, label, why, holds, least_bytes }: FailingDisk) -> HealthIssue {
    let kind = HealthIssueKind::DiskFailing { disk: disk.clone(), label, why, holds, least_bytes };
    HealthIssue::new(kind, Subject::Device(device)).part(disk)
}

/// When a source counts as late: a schedule was due twice since its backup, and no longer waits for idle nodes.
fn late_at(schedule: &Schedule, backed_up_ms: u64) -> Option<u64> {
    let moments = calendar::parse(&schedule.cron, schedule.time_zone.as_deref()).ok()?;
    let first = moments.after(backed_up_ms.max(schedule.since_ms))?;
    Some(moments.after(first)?.max(first + u64::from(schedule.idle_wait_min) * 60_000))
}

/// The first scheduled run after a backup, and the time from which it is reported as missed.
fn due_at(schedule: &Schedule, backed_up_ms: u64) -> Option<(u64, u64)> {
    let moments = calendar::parse(&schedule.cron, schedule.time_zone.as_deref()).ok()?;
    let first = moments.after(backed_up_ms.max(schedule.since_ms))?;
    Some((first, first + LATE_MS.max(moments.after(first)?.saturating_sub(first) / 10)))
}

impl HealthInputs<'_> {
    fn on_device(&self, id: NodeId, kind: HealthIssueKind) -> HealthIssue {
        HealthIssue::new(kind, Subject::Device(device_name(self.state, id)))
    }

    pub(super) fn on_source(&self, id: SourceId, kind: HealthIssueKind) -> HealthIssue {
        match self.state.source_ever(id) {
            Some(s) => HealthIssue::new(kind, Subject::source(self.state, s)).on(reader(self.state, s)),
            None => HealthIssue::new(kind, Subject::Source(id.to_string())),
        }
    }

    pub(super) fn is_awake(&self, id: NodeId) -> bool {
        id == self.here.me || self.reports.get(&id).is_some_and(|r| self.now_ms.saturating_sub(r.at_ms) < SILENT_MS)
    }

    fn of_target(&self, t: &TargetRecord, all: &mut Vec<HealthIssue>) {
        let about = |kind| HealthIssue::new(kind, Subject::Target(t.name.clone()));
        if let Some(why) = self.here.unusable.get(&t.id)
            && !self.state.is_excused(t, self.now_ms)
        {
            let me = device_name(self.state, self.here.me);
            all.push(about(HealthIssueKind::TargetUnusable { why: why.clone() }).part(&me).on(me));
        }
        if let Some(m) = t.misshown.as_ref().filter(|m| self.now_ms.saturating_sub(m.at_ms) < WEEK_MS) {
            all.push(about(HealthIssueKind::TargetRolledBack { showed: m.what.clone() }).since(m.at_ms));
        }
        if let Some(it) = self.here.suspicions.get(&t.id).filter(|it| self.now_ms.abs_diff(it.last_ms) < SUSPECT_MS) {
            all.push(about(HealthIssueKind::TargetMended { files: it.files.len() as u64 }).since(it.last_ms));
        }
        if self.here.older_servers.contains(&t.id) {
            all.push(about(HealthIssueKind::TargetServerOlder {}));
        }
        let archived = zoneward_zone::storage::archived::only_on(self.state, t.id) as u64;
        if archived > 0 {
            all.push(about(HealthIssueKind::TargetArchived { sectors: archived }));
        }
        if t.leaving {
            all.push(about(HealthIssueKind::TargetLeaving { sectors: self.state.left_on(t.id) as u64 + archived }));
        }
        if let Some(spare_bytes) = self.here.outlooks.get(&t.id).and_then(third_copies::spare_space) {
            let bytes = third_copies::awaited_bytes(self.state, t.id);
            if bytes > spare_bytes {
                all.push(about(HealthIssueKind::ThirdCopiesLackSpace { bytes, spare_bytes }));
            }
        }
        all.extend(self.here.outlooks.get(&t.id).into_iter().flat_map(|o| of_outlook(&t.name, o)));
    }

    fn of_daemon(&self, all: &mut Vec<HealthIssue>) {
        let here = |kind| self.on_device(self.here.me, kind);
        all.extend(self.here.recovery.map(|ms| here(HealthIssueKind::RecoveryUnfinished {}).since(ms)));
        let Some(daemon) = &self.here.daemon else {
            if self.here.is_guest {
                return;
            }
            let prune = zoneward_backup::repack::plan::unfinished(self.state);
            if redundancy::awaited_targets(self.state).is_empty() {
                all.extend(prune.map(|c| here(HealthIssueKind::PruneCut {}).since(c.started_ms)));
            }
            let backups = self.state.running_on(self.here.me).filter(|c| prune.is_none() || !c.is_prune());
            let cut = backups.map(|c| c.started_ms).min();
            return all.extend(cut.map(|ms| here(HealthIssueKind::BackupCut {}).since(ms)));
        };
        all.extend(daemon.repaired.clone().map(|what| here(HealthIssueKind::StateRepaired { what })));
        for (actor, health) in daemon.actors.iter().filter(|(_, h)| h.state == "waiting") {
            let waits = |why| here(HealthIssueKind::ActorWaits { actor: Text::plain(actor), why }).part(actor);
            all.extend(health.last_error.clone().map(waits));
        }
        for chore in daemon.chores.iter().filter(|c| c.failing) {
            let fails = |why| {
                here(HealthIssueKind::ChoreFails { chore: Text::words(chore.name.clone()), why }).part(&chore.name)
            };
            all.extend(chore.last_error.clone().map(fails));
        }
        for port in &daemon.missed_ports {
            let kind = HealthIssueKind::PortTaken { option: port.option.clone(), address: port.address.to_string() };
            all.push(here(kind).part(&port.option));
        }
        if daemon.searching {
            all.push(here(HealthIssueKind::Searching {}));
        }
    }

    fn of_clocks(&self, all: &mut Vec<HealthIssue>) {
        // The zone's time follows the earliest clock, which may be the wrong one. Three clocks can outvote it.
        let mut awake: Vec<i64> =
            self.reports.values().filter(|r| self.is_awake(r.node)).map(|r| r.clock_ahead_ms).collect();
        awake.sort_unstable();
        let middle = if awake.len() >= 3 { awake[(awake.len() - 1) / 2] } else { 0 };
        for r in self.reports.values() {
            let ahead_ms = r.clock_ahead_ms.saturating_sub(if self.is_awake(r.node) { middle } else { 0 });
            if ahead_ms.unsigned_abs() > CLOCK_OFF_MS {
                all.push(self.on_device(r.node, HealthIssueKind::ClockWrong { ahead_ms }));
            }
        }
        all.extend(
            self.here
                .dates_ahead_ms
                .map(|ahead_ms| self.on_device(self.here.me, HealthIssueKind::DatesAhead { ahead_ms })),
        );
    }

    fn of_releases(&self, all: &mut Vec<HealthIssue>) {
        let release = |r: &NodeReport| -> (u32, Vec<u64>) {
            // Commits have no order, though some look like numbers.
            let release = r.version.split('+').next().unwrap_or_default();
            (r.level, release.split(['.', '-']).map_while(|n| n.parse().ok()).collect())
        };
        let newest = self.reports.values().map(release).max();
        let older = self.reports.values().filter(|r| Some(release(r)) < newest);
        all.extend(older.map(|r| self.on_device(r.node, HealthIssueKind::ReleaseOlder { version: r.version.clone() })));
    }

    fn of_feature_level(&self) -> Option<HealthIssue> {
        if self.state.awaits_upgrade() || self.state.zone.as_ref()?.feature_level >= LEVEL {
            return None;
        }
        let devices = feature_level::holding_back(self.state, self.here.me, self.reports);
        (!devices.is_empty()).then(|| HealthIssue::new(HealthIssueKind::UpgradeBlocked { devices }, Subject::Zone))
    }

    fn of_rollbacks(&self, all: &mut Vec<HealthIssue>) {
        let me = self.here.me;
        let mut under_way = false;
        match self.here.rollback.clone() {
            Some(Ok(OwnRollback { checkpoint, phase, started_ms })) => {
                under_way = phase.is_under_way();
                all.push(self.on_device(me, HealthIssueKind::Rollback { checkpoint, phase }).since(started_ms));
            }
            Some(Err(why)) => all.push(self.on_device(me, HealthIssueKind::RollbackUnreadable { why })),
            None => {}
        }
        // Every node reports this one, so it is the one that warns.
        for (node, m) in self.state.in_maintenance() {
            let kind = HealthIssueKind::Maintenance { reason: m.reason.clone(), whole_zone: false };
            all.push(self.on_device(node, kind).since(m.since_ms));
            if node == me && !under_way {
                all.push(self.on_device(me, HealthIssueKind::RollbackUnreported {}));
            }
        }
    }

    /// When a source last got a new file, by its own record. In a zone of an earlier release, a wrong clock may have
    /// left that date in the future. Then the earliest possible date counts: a warning may come too soon, but is not
    /// lost.
    fn recorded_fed_ms(&self, source: &Source) -> Option<u64> {
        let fed_ms = source.fed_ms?;
        let is_ahead = fed_ms > self.now_ms.max(self.state.last_time_ms);
        Some(if is_ahead { source.added_ms } else { fed_ms })
    }

    fn of_source(&self, s: &Source, all: &mut Vec<HealthIssue>) {
        let path = || path_text(&self.state.full_name(s));
        let backed_up = backed_up_ms(self.state, s);
        let age_ms = self.now_ms.saturating_sub(backed_up);

        let schedules = self.state.policy.schedules.iter().filter(|(_, x)| x.backs_up(s));
        let late = schedules.clone().filter_map(|(name, x)| Some((late_at(x, backed_up)?, name))).min();
        let awake = s.nodes.is_empty() || s.nodes.iter().any(|n| self.is_awake(*n));
        if let Some((at, name)) = late.filter(|(at, _)| awake && !s.is_remote() && *at <= self.now_ms) {
            all.push(
                self.on_source(s.id, HealthIssueKind::BackupLate { path: path(), age_ms, schedule: name.clone() })
                    .since(at),
            );
        }
        let is_read = self.state.running_all().iter().any(|c| c.reads().any(|id| id == s.id));
        let due =
            schedules.filter_map(|(_, x)| due_at(x, backed_up)).filter(|(_, reported)| *reported <= self.now_ms).min();
        let may_still_be_off = s.is_remote() && age_ms < REMOTE_LATE_MS;
        let is_under_way = is_read && awake;
        // Without a daemon no schedule runs, and no node reports.
        if let Some((at, _)) = due
            && self.here.daemon.is_some()
            && !may_still_be_off
            && !is_under_way
        {
            let off = if awake { None } else { s.nodes.first().map(|id| device_name(self.state, *id)) };
            all.push(
                self.on_source(s.id, HealthIssueKind::SourceLate { path: path(), late_ms: self.now_ms - at, off })
                    .since(at),
            );
        }

        let found = self.reports.values().flat_map(|r| &r.backlog).filter(|b| b.source == s.id);
        let most = found.filter_map(|b| Some((b.bytes?, b.files))).max();
        if let Some((bytes, files)) = most.filter(|(bytes, _)| *bytes >= MUCH_LEN && age_ms > OVERDUE_MS) {
            let kind = HealthIssueKind::Backlog { path: path(), bytes, files, age_ms };
            all.push(self.on_source(s.id, kind).since(backed_up + OVERDUE_MS));
        }

        let tasks = || self.state.history().rev().flat_map(|c| &c.tasks);
        let reads = || tasks().filter(|t| t.source == s.id && t.state == TaskState::Done);
        let Some(last) = reads().next() else { return };
        // An offline backup leaves the source's own record as it is.
        if let Some(every_s) = s.expect_every_s
            && let Some(fed_ms) =
                reads().filter(|t| t.stats.is_fed).map(|t| t.as_of_ms).max().max(self.recorded_fed_ms(s))
            && last.as_of_ms.saturating_sub(fed_ms) > u64::from(every_s) * 1000
            && !last.stats.is_cut
        {
            let kind = HealthIssueKind::SourceUnfed { path: path(), age_ms: last.as_of_ms - fed_ms };
            all.push(self.on_source(s.id, kind).since(fed_ms + u64::from(every_s) * 1000));
        }
        if last.stats.hooks_failed > 0 {
            let kind = HealthIssueKind::CommandFailed { path: path(), failures: last.stats.hooks_failed };
            all.push(self.on_source(s.id, kind).since(last.as_of_ms));
        }
        if s.continuous && last.warnings.iter().any(|warning| warning.english().ends_with(NEEDS_ROWS)) {
            all.push(self.on_source(s.id, HealthIssueKind::LogUnsafe { path: path() }).since(last.as_of_ms));
        }
        for (node, passed) in &last.passed {
            let node = device_name(self.state, *node);
            let kind = HealthIssueKind::SourcePassed { node: node.clone(), why: passed.why.clone() };
            all.push(self.on_source(s.id, kind).part(&node).on(node).since(passed.at_ms));
        }
    }

    fn of_computer(&self, s: &Source, all: &mut Vec<HealthIssue>) {
        let path = || path_text(&self.state.full_name(s));
        let patterns = too_wide_excludes(s);
        if !patterns.is_empty() {
            all.push(self.on_source(s.id, HealthIssueKind::PatternsWide { path: path(), patterns }));
        }
        let stuck = self.here.stuck_files.iter().filter(|(id, it)| *id == s.id && !is_excluded(s, &it.path, false));
        if let Some((_, it)) = stuck.max_by_key(|(_, it)| it.size) {
            let kind =
                HealthIssueKind::FileStuck { path: path(), file: path_text(&it.path), bytes: it.size, tries: it.tries };
            all.push(self.on_source(s.id, kind));
        }
    }

    fn of_databases(&self, s: &Source, all: &mut Vec<HealthIssue>) {
        let state = self.state;
        let me = self.here.me;
        let path = || path_text(&s.path);
        if let Some((last, why)) = s.drill.as_ref().and_then(|last| Some((last, last.failure.clone()?))) {
            let kind = HealthIssueKind::DrillFailed { path: path(), checkpoint: last.seq, why };
            all.push(self.on_source(s.id, kind).on(device_name(state, last.node)).since(last.at_ms));
        }
        if let Some(put_off) = &s.drills.put_off
            && state.drills_unasked(s)
        {
            let kind = HealthIssueKind::DrillNotRun { path: path(), why: put_off.why.clone() };
            let device = s.nodes.first().map(|node| device_name(state, *node));
            all.push(self.on_source(s.id, kind).on(device).since(put_off.at_ms));
        }
        let drills = state.policy.schedules.iter().filter(|(_, x)| x.drill.is_some() && !x.paused && x.covers(s));
        let late = drills
            .filter_map(|(name, x)| Some((late_at(x, s.drill.as_ref().map_or(s.added_ms, |d| d.at_ms))?, name)))
            .min();
        if let Some((at, name)) = late.filter(|(at, _)| *at <= self.now_ms) {
            all.push(
                self.on_source(s.id, HealthIssueKind::DrillLate { path: path(), schedule: name.clone() }).since(at),
            );
        }
        for server in
            self.here.servers.iter().filter(|server| server.is_under(state, me, s) && !server.is_covered(state, me))
        {
            let folder = server.folder.as_deref().map(crate::text::units::shown).unwrap_or_default();
            let kind = HealthIssueKind::DatabaseInFolder {
                folder,
                source: server.free_name(state, me, &self.here.servers),
                from: server.from(),
            };
            all.push(self.on_source(s.id, kind).part(server.from()).on(device_name(state, me)));
        }
    }

    fn of_mirrors(&self, s: &Source, all: &mut Vec<HealthIssue>) {
        for (node, record) in &s.mirrors.folders {
            let MirrorView { state, why, device, .. } =
                MirrorView::of(self.state, s, *node, record, self.is_awake(*node));
            let about = |kind| self.on_source(s.id, kind).part(&device).on(device_name(self.state, *node));
            let folder = || path_text(&record.path);
            let late = || behind_since(self.state, s, record).filter(|since| since + MIRROR_LATE_MS <= self.now_ms);
            all.extend(match (state, why) {
                (FolderState::Apart, _) => Some(about(HealthIssueKind::MirrorApart { path: folder() })),
                (FolderState::Live, Some(why)) => Some(about(HealthIssueKind::ProgramFailed { path: folder(), why })),
                (_, Some(why)) => {
                    late().map(|since| about(HealthIssueKind::MirrorBehind { path: folder(), why }).since(since))
                }
                (_, None) => None,
            });
            let readiness = self.reports.get(node).and_then(|report| report.mirrors.get(&s.id));
            if s.mirrors.is_challenged && readiness.is_some_and(|it| it.waits) {
                all.push(about(HealthIssueKind::TakeoverWaits { path: folder() }));
            }
            let obstacle = record.report.obstacle.clone();
            all.extend(obstacle.map(|why| about(HealthIssueKind::MirrorCannotStart { path: folder(), why })));
            let aside = record.report.put_aside.first().cloned();
            all.extend(aside.map(|aside| about(HealthIssueKind::MirrorPutAside { path: folder(), aside })));
        }
    }

    fn of_checkpoints(&self, all: &mut Vec<HealthIssue>) {
        // Compactions run hourly. Those of one day are one problem, which a tag on the newest resolves.
        let mut of_compactions = BTreeMap::new();
        let mut changes = sudden(self.state);
        for alarm in self.state.alarm_records().filter(|alarm| alarm.is_open()) {
            let AlarmEvidence { cause, files, of } = alarm.evidence;
            let checkpoint = alarm.seq_to_tag(self.state);
            let before = crate::health::alarms::last_good(self.state, alarm).map(|good| good.seq);
            let kind = match cause {
                AlarmCause::Changed if changes.iter().any(|it| it.source == alarm.source && it.seq == alarm.seq) => {
                    continue;
                }
                AlarmCause::Unrestored => HealthIssueKind::MaybeOlder { checkpoint, before },
                _ => HealthIssueKind::MassChange { checkpoint, before, files, of, ruined: alarm.is_of_corruption() },
            };
            if alarm.is_of_corruption() {
                changes.retain(|change| change.source != alarm.source);
            }
            all.push(self.on_source(alarm.source, kind).since(alarm.since_ms).part(alarm.seq));
        }
        for change @ MassChange { source, seq, files, of } in changes {
            let before = self.state.history().map(|c| c.seq).rfind(|n| *n < seq);
            let Some(c) = self.state.checkpoints.of(seq).next() else { continue };
            let day = c.tags.contains(FOLD).then_some((source, c.started_ms / DAY_MS));
            let earlier = day.and_then(|day| of_compactions.remove(&day));
            if self.state.is_answered(&change) {
                continue;
            }
            let first @ (before, since_ms) = earlier.map_or((before, c.started_ms), |(first, _)| first);
            let kind = HealthIssueKind::MassChange { checkpoint: seq, before, files, of, ruined: false };
            let issue = self.on_source(source, kind).since(since_ms);
            match day {
                Some(day) => {
                    of_compactions.insert(day, (first, issue.part(format_args!("day-{}", day.1))));
                }
                None => all.push(issue.part(seq)),
            }
        }
        all.extend(of_compactions.into_values().map(|(_, issue)| issue));
        let Some(newest) = self.state.newest() else { return };
        let files = newest.tasks.iter().map(|t| t.stats.unsteady).sum();
        if files > 0 {
            all.push(
                HealthIssue::new(HealthIssueKind::FilesUnsteady { files }, Subject::Zone).since(newest.started_ms),
            );
        }
    }

    fn of_retention(&self, all: &mut Vec<HealthIssue>) {
        let waiting = no_space::waiting(self.state, self.reports.values().filter_map(|r| r.no_room));
        all.extend(
            waiting.first().map(|c| HealthIssue::new(HealthIssueKind::NoRoom { checkpoint: c.seq }, Subject::Zone)),
        );
        if let Some((count, hold)) = unkept(self.state).waits {
            let unchecked = matches!(hold, RetentionHold::LastVerified(_));
            all.push(HealthIssue::new(
                HealthIssueKind::RulesWait { checkpoints: count as u64, unchecked },
                Subject::Zone,
            ));
        }
        let checkpoints = zoneward_backup::retention::flood::pushed_out(self.state);
        if !checkpoints.is_empty() {
            all.push(HealthIssue::new(HealthIssueKind::BackupsPushedOut { checkpoints }, Subject::Zone));
        }
        let measured = self.reports.values().filter_map(|r| r.dead_data).chain(self.here.dead_data);
        let measured = measured.max_by_key(|d| d.at_ms);
        let due = measured.and_then(|d| d.left_to_a_person(self.state));
        if let Some(due) = due {
            let kind = HealthIssueKind::PruneDue { bytes: due.freed, of: due.bytes, needs_owner: due.is_much };
            all.push(HealthIssue::new(kind, Subject::Zone));
        }
        let mut awaited = redundancy::awaited_targets(self.state);
        awaited.extend(measured.and_then(|d| d.blocked_by));
        let to_revert_to = deletion::targets_to_revert_to(self.state);
        for target in self.state.targets.values() {
            let about = |kind| HealthIssue::new(kind, Subject::Target(target.name.clone()));
            // The dead data may have been measured before the target left.
            let has_left = target.paused || (self.here.unusable.contains_key(&target.id) && !target.is_swapped());
            let blocks_due_prune = due.is_some() && has_left && self.state.count_stored_on(target.id) > 0;
            if deletion::keeps_replaced_sectors(self.state, target.id) {
                let is_needed = to_revert_to.contains(&target.id);
                let older = self.reports.values().filter(|report| report.level < redundancy::LEVEL);
                let devices = Vec::from_iter(older.map(|report| device_name(self.state, report.node)));
                let is_urgent = is_needed || !devices.is_empty();
                all.push(
                    about(HealthIssueKind::ReplacedDataKept { is_needed, devices })
                        .rated_if(is_urgent, Severity::Error),
                );
            } else if awaited.contains(&target.id) || blocks_due_prune {
                let mut others = self.state.targets.values().filter(|other| other.id != target.id && !other.leaving);
                let twin = others.find(|other| self.state.exclude_each_other(other.id, target.id));
                all.push(about(HealthIssueKind::PruneWaits { same_place_as: twin.map(|other| other.name.clone()) }));
            }
        }
    }

    fn of_secret(&self) -> Option<HealthIssue> {
        let zone = self.state.zone.as_ref().filter(|z| z.secret_stale)?;
        let holders = zone.secret_next.as_ref().map_or(0, |next| next.holders.len()) as u64;
        Some(HealthIssue::new(
            HealthIssueKind::SecretStale { holders, keepers: keepers(self.state).len() as u64 },
            Subject::Zone,
        ))
    }

    fn of_removal(&self) -> Option<HealthIssue> {
        let devices = Some(self.here.refused_by.clone()).filter(|names| !names.is_empty())?;
        Some(self.on_device(self.here.me, HealthIssueKind::DeviceRemoved { devices }))
    }

    fn of_histories(&self, all: &mut Vec<HealthIssue>) {
        let signs = || self.reports.values().filter(|r| self.is_awake(r.node)).map(|r| (r.node, &r.signs));
        let sorted = |names: BTreeSet<String>| Vec::from_iter(names);
        let devices = sorted(signs().flat_map(|(_, s)| &s.forked).map(|id| device_name(self.state, *id)).collect());
        let targets = signs().flat_map(|(_, s)| &s.targets).filter_map(|id| self.state.targets.get(id));
        let targets = sorted(targets.map(|t| t.name.clone()).collect());
        if signs().any(|(_, s)| s.has_fork()) {
            all.push(HealthIssue::new(HealthIssueKind::ZoneForked { devices, targets }, Subject::Zone));
        }
        // Its command is run on any other node.
        let doubled = |id, running| {
            self.on_device(id, HealthIssueKind::DeviceDoubled { running })
                .on(None)
                .rated_if(!running, Severity::Warning)
        };
        all.extend(signs().flat_map(|(_, s)| &s.doubled).map(|id| doubled(*id, true)));
        all.extend(signs().filter(|(_, s)| s.takes_turns).map(|(id, _)| doubled(id, false)));
        let backups = self.here.offline_backups;
        if backups > 0 {
            all.push(self.on_device(self.here.me, HealthIssueKind::SideBackups { backups }));
        }
        for alarm in &self.here.offline_alarms {
            let is_known =
                self.state.alarm_records().any(|it| it.source == alarm.source && it.since_ms == alarm.since_ms);
            if !is_known {
                let AlarmEvidence { files, of, .. } = alarm.evidence;
                let before = alarm.good.map(|good| good.seq);
                let kind = HealthIssueKind::MassChange { checkpoint: alarm.seq, before, files, of, ruined: true };
                all.push(self.on_source(alarm.source, kind).since(alarm.since_ms).part(alarm.seq));
            }
        }
    }

    fn of_roster(&self) -> Option<HealthIssue> {
        let zone = self.state.zone.as_ref()?;
        let waiting = self.state.nodes.values().filter(|n| self.state.awaits_signature(n.id));
        let devices: Vec<String> = waiting.map(|n| n.name.clone()).collect();
        let kind = match zone.roster {
            None => (self.state.nodes.len() > 1).then_some(HealthIssueKind::RosterMissing {}),
            Some(_) if !devices.is_empty() => Some(HealthIssueKind::WipeUnconfirmed { devices }),
            Some(_) if !zone.cut_off.is_empty() => {
                Some(HealthIssueKind::RemovalUnconfirmed { devices: zone.cut_off.clone() })
            }
            Some(_) => (zoneward_model::records::heads::is_unvouched(self.state) || !zone.mandates.is_empty())
                .then_some(HealthIssueKind::VotersUnconfirmed {}),
        };
        Some(HealthIssue::new(kind?, Subject::Zone))
    }

    fn of_notices(&self, all: &mut Vec<HealthIssue>) {
        for (name, since_ms) in &self.here.failing_channels {
            let kind = HealthIssueKind::NoticeUndelivered { channel: name.clone() };
            all.push(HealthIssue::new(kind, Subject::Zone).part(name).since(*since_ms));
        }
        let why = self.here.channels_unreadable.clone();
        all.extend(why.map(|why| self.on_device(self.here.me, HealthIssueKind::ChannelsUnreadable { why })));
    }

    fn of_kit(&self) -> Option<HealthIssue> {
        let state = self.state;
        let me = self.here.me;
        if let Some(path) = self.here.kit.clone() {
            return Some(self.on_device(me, HealthIssueKind::KitInHome { path }));
        }
        // A proof is recorded in one state directory, so only one node asks for it: the one that created the keys, or
        // the oldest.
        let zone = state.zone.as_ref()?;
        let members = state.nodes.values().filter(|n| n.standing == MemberState::Member);
        members.min_by_key(|n| (Some(n.id) != zone.owner_file_by, n.joined_ms, n.id)).filter(|n| n.id == me)?;
        let today = KitProof::of(state);
        match self.here.proof.as_ref().filter(|proof| proof.key_file == today.key_file) {
            Some(proof) => {
                (proof.targets != today.targets).then(|| self.on_device(me, HealthIssueKind::KitOutdated {}))
            }
            None => Some(
                self.on_device(me, HealthIssueKind::KitUnproved {})
                    .since(today.key_file.is_none().then_some(zone.created_ms))
                    .rated_if(self.now_ms.saturating_sub(zone.created_ms) < KIT_MS, Severity::Info),
            ),
        }
    }
}
