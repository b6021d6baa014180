//! The work of the zone: now, next and past.

use std::collections::BTreeMap;
use std::sync::Arc;

use actix_web::web::{self, Data};
use jiff::civil::Date;
use jiff::tz::TimeZone;
use jiff::{Timestamp, ToSpan};
use serde::Serialize;
use utoipa::ToSchema;
use zoneward_backup::retention::UNDELETED;
use zoneward_model::limits::STAGED_MAX;
use zoneward_model::records::{Checkpoint, CheckpointState, MemberState, Node, State, TaskState};
use zoneward_ops::health::activity_log::days::outcome_of;
use zoneward_ops::health::activity_log::{ActivityEvent, ActivityLine, Outcome, devices_of};
use zoneward_ops::health::issues::{HealthIssue, HealthIssueKind, holds};
use zoneward_ops::text::units::{show_path, utc_time};
use zoneward_zone::util::clock::now_ms;

use crate::api::actions::jobs::{self, JobView};
use crate::api::queries::history::LossView;
use crate::api::queries::restores::RestoreView;
use crate::api::queries::run_log::{self, RunLogEvent};
use crate::api::routes::schedules::{self, ScheduleView};
use crate::api::steps::{self, StepView};
use crate::api::views::CheckpointView;
use crate::api::waits::{self, WaitView};
use crate::api::{Api, NodeReports, Problem};

/// Days that are summed up unless more are asked for.
pub const DAYS: u64 = 30;
/// History lines in one answer.
const LINES: usize = 50;

#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Activity)]
pub struct ActivityView {
    pub running: Vec<RunningView>,
    /// Restores of this node that have not ended.
    pub restoring: Vec<RestoreView>,
    /// REST has these at `/troubles` and `/pause`.
    #[serde(skip)]
    pub holds: WorkHolds,
    /// REST has them at `/jobs`, under another scope.
    #[serde(skip)]
    pub jobs: Vec<JobView>,
    /// Steps outside running backups and restores: further copies, audits, repairs.
    pub other_steps: Vec<StepView>,
    pub schedules: Vec<ScheduleView>,
    /// Oldest first, in the node's time zone.
    pub days: Vec<DayView>,
    /// This node's own list, newest first.
    pub past: Vec<PastView>,
    /// The `skip` that gives the lines before these; `null` with the oldest.
    pub older: Option<usize>,
}

/// The pause, and the nodes that defer work.
#[derive(Debug, Default)]
pub struct WorkHolds {
    pub troubles: Vec<HealthIssue>,
    pub can_pause: bool,
    /// Some node has work under way.
    pub is_busy: bool,
}

impl WorkHolds {
    pub fn of(api: &Api, state: &State, reports: &NodeReports) -> Self {
        let troubles = holds(state, reports, api.node.id(), zoneward_zone::util::clock::now_ms());
        let is_paused = troubles.iter().any(|t| matches!(t.kind, HealthIssueKind::TransfersPaused { .. }));
        let is_busy = !state.leases.is_empty();
        // A backup that a person began during the pause can be paused again.
        let can_pause = !is_paused || is_busy;
        Self { troubles, can_pause, is_busy }
    }
}

/// A backup that is being made.
#[derive(Debug, Default, Serialize, ToSchema)]
#[schema(as = RunningBackup)]
pub struct RunningView {
    /// The checkpoint.
    pub id: String,
    pub seq: u64,
    #[schema(format = DateTime)]
    pub started: String,
    /// It rewrites stored data to free space, and reads no source.
    pub prunes: bool,
    pub sources: Vec<RunningSource>,
    /// Sums over its steps.
    pub done_bytes: u64,
    /// `null` while files are still counted.
    pub total_bytes: Option<u64>,
    pub bytes_per_second: u64,
    pub seconds_left: Option<u64>,
    /// Its sectors that nodes hold in their state directories for other nodes.
    pub temporary_bytes: u64,
    /// The most that those can take: on each node two sectors of the largest size, or the space that its disk has.
    pub temporary_limit_bytes: u64,
    /// Seconds since any of its steps moved a byte.
    pub still_seconds: u64,
    pub waits_for: Vec<WaitView>,
}

#[derive(Debug, Default, Serialize, ToSchema)]
pub struct RunningSource {
    pub name: String,
    /// The names of the nodes that it is on.
    pub devices: Vec<String>,
    /// `waiting`, `reading`, `storing` once it is read, or `done`.
    pub state: &'static str,
    pub done_bytes: u64,
    /// Its new and changed bytes; `null` until they are read.
    pub total_bytes: Option<u64>,
    pub bytes_per_second: u64,
    pub seconds_left: Option<u64>,
}

impl RunningSource {
    /// A source at this path, without its name, as the step that has it shows it.
    fn of(step: &StepView, path: &str) -> Self {
        let Some(at) = step.sources.iter().position(|source| source.path == path) else {
            // Until the first one is packed, all of them are scanned.
            return Self { state: if step.sources.is_empty() { "reading" } else { "waiting" }, ..Self::default() };
        };
        let done_bytes = step.sources[at].done_bytes;
        let total = step.sources[at].total_bytes;
        let is_read = at + 1 < step.sources.len() || done_bytes >= total;
        let bytes_per_second = if is_read || step.seconds_left.is_none() { 0 } else { step.bytes_per_second };
        Self {
            name: String::new(),
            devices: Vec::new(),
            state: if is_read { "storing" } else { "reading" },
            done_bytes,
            total_bytes: Some(total),
            bytes_per_second,
            seconds_left: (bytes_per_second > 0).then(|| (total - done_bytes).div_ceil(bytes_per_second)),
        }
    }
}

/// The backups of one day.
#[derive(Debug, PartialEq, Serialize, ToSchema)]
#[schema(as = Day)]
pub struct DayView {
    #[schema(format = Date)]
    pub date: String,
    /// `failed` if no backup stored anything, `partial` if a source's last backup was incomplete; `null` without a
    /// backup.
    pub outcome: Option<Outcome>,
    /// A backup could have been made: the zone had made its first, and the day is over.
    pub due: bool,
}

#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Past)]
pub struct PastView {
    #[schema(format = DateTime)]
    pub at: String,
    pub event: ActivityEvent,
    /// The zone or this node still has the record of the backup, the restore or the target.
    pub kept: bool,
    /// It is a backup with files that look encrypted by ransomware.
    pub encrypted_files: bool,
}

/// Updates the history. It may write to the disk.
pub fn catch_up(api: &Data<Api>, state: &State) {
    api.past.catch_up(state);
    let line = |r: RestoreView| {
        let outcome = match r.state {
            "done" => Outcome::Done,
            "incomplete" => Outcome::Partial,
            "stopped" => Outcome::Stopped,
            _ => Outcome::Failed,
        };
        let at_ms = r.ended?.parse::<Timestamp>().ok()?.as_millisecond().try_into().ok()?;
        Some(ActivityLine::new(
            at_ms,
            ActivityEvent::Restore { id: r.id, outcome, files: r.files, bytes: r.done_bytes },
        ))
    };
    api.past.note_all(super::restores::all(api).into_iter().filter_map(line).collect());
}

async fn read_past<T: Send + 'static>(
    api: &Data<Api>,
    state: &Arc<State>,
    look: impl FnOnce(&[ActivityLine]) -> T + Send + 'static,
) -> Result<T, Problem> {
    let api = api.clone();
    let state = state.clone();
    let read = web::block(move || {
        catch_up(&api, &state);
        api.past.read(look)
    });
    read.await.map_err(|_| Problem::internal("the daemon is shutting down"))
}

pub fn restoring(api: &Data<Api>) -> Vec<RestoreView> {
    super::restores::all(api).into_iter().filter(|r| r.ended.is_none()).collect()
}

pub async fn days(api: &Data<Api>, state: &Arc<State>, count: u64) -> Result<Vec<DayView>, Problem> {
    read_past(api, state, move |lines| sum_up(lines, count, now_ms(), &TimeZone::system())).await
}

fn sum_up(lines: &[ActivityLine], count: u64, now_ms: u64, zone: &TimeZone) -> Vec<DayView> {
    let date = |ms: u64| Timestamp::from_millisecond(ms as i64).map_or(Date::MAX, |t| zone.to_datetime(t).date());
    let today = date(now_ms);
    let is_backup = |line: &&ActivityLine| matches!(line.event, ActivityEvent::Backup { .. });
    let from = today.saturating_sub((count as i64 - 1).days());
    let first = lines.iter().find(is_backup).map(|line| date(line.at_ms));
    let outcome = |day: Date| {
        let of_day = lines.partition_point(|l| date(l.at_ms) < day)..lines.partition_point(|l| date(l.at_ms) <= day);
        outcome_of(lines.get(of_day)?)
    };
    let day = |day: Date| DayView {
        date: day.to_string(),
        outcome: outcome(day),
        due: first.is_some_and(|first| first <= day) && day < today,
    };
    from.series(1.day()).take(count as usize).map(day).collect()
}

pub async fn running(
    api: &Data<Api>,
    state: &State,
    reports: &NodeReports,
    steps: &[StepView],
) -> Result<Vec<RunningView>, Problem> {
    let mut all = Vec::new();
    for c in state.running_all() {
        all.push(RunningView { waits_for: waits::of(api, state, c).await?, ..progress(api, state, reports, c, steps) });
    }
    Ok(all)
}

/// The bytes that a backup holds in state directories, and their limit.
fn temporary_space(state: &State, reports: &NodeReports, c: &Checkpoint, steps: &[StepView]) -> (u64, u64) {
    let sector_max = state.zone.as_ref().map_or(0, |zone| 1u64 << zone.sector_max_log2);
    let of_device = |n: &Node| {
        let node = n.id.to_string();
        let checkpoint = Some(c.id.to_string());
        let coming = steps.iter().filter(|s| s.node == node && s.checkpoint == checkpoint).map(|s| s.temporary_bytes);
        let staged = state.sectors.values().filter(|s| s.checkpoint == c.id).filter_map(|s| s.staged.get(&n.id));
        let used: u64 = coming.chain(staged.filter_map(|id| Some(state.copies.get(id)?.stored_len))).sum();
        let free = reports.get(&n.id).and_then(|r| r.free_bytes).unwrap_or(u64::MAX);
        let most = if n.standing == MemberState::Member { STAGED_MAX as u64 * sector_max } else { 0 };
        (used, most.min(free.saturating_add(used)).max(used))
    };
    state.nodes.values().map(of_device).fold((0, 0), |sum, (used, limit)| (sum.0 + used, sum.1 + limit))
}

fn progress(api: &Api, state: &State, reports: &NodeReports, c: &Checkpoint, steps: &[StepView]) -> RunningView {
    let (temporary_bytes, temporary_limit_bytes) = temporary_space(state, reports, c, steps);
    let id = c.id.to_string();
    let own: Vec<_> = steps.iter().filter(|s| s.kind == "pack" && s.checkpoint.as_ref() == Some(&id)).collect();
    let step_of = |source: String| own.iter().find(|s| s.work.iter().any(|w| w["source"] == *source));
    let sources = c.tasks.iter().filter(|t| t.state != TaskState::Carried).map(|t| {
        let source = state.source_ever(t.source);
        let figures = match (t.state, step_of(t.source.to_string()).zip(source)) {
            (TaskState::Running, Some((step, s))) => RunningSource::of(step, &String::from_utf8_lossy(&s.path)),
            (TaskState::Running, None) => RunningSource { state: "waiting", ..RunningSource::default() },
            (TaskState::Done | TaskState::Carried, _) => RunningSource { state: "done", ..RunningSource::default() },
        };
        let name = source.map(|s| show_path(&state.name_on(api.node.id(), s))).unwrap_or_default();
        RunningSource { name, devices: devices_of(state, source), ..figures }
    });
    let is_counted = !own.is_empty() && own.iter().all(|s| s.total_bytes > 0);
    RunningView {
        seq: c.seq,
        started: utc_time(c.started_ms),
        prunes: c.rewrite.is_some(),
        sources: sources.collect(),
        done_bytes: own.iter().map(|s| s.done_bytes).sum(),
        total_bytes: is_counted.then(|| own.iter().map(|s| s.total_bytes).sum()),
        bytes_per_second: own.iter().map(|s| s.bytes_per_second).sum(),
        seconds_left: own
            .iter()
            .map(|s| s.seconds_left)
            .collect::<Option<Vec<_>>>()
            .and_then(|all| all.into_iter().max()),
        temporary_bytes,
        temporary_limit_bytes,
        still_seconds: own.iter().map(|s| s.still_seconds).min().unwrap_or(0),
        waits_for: Vec::new(),
        id,
    }
}

/// `skip`: history lines to leave out, counted from the newest.
pub async fn activity(api: &Data<Api>, count: u64, skip: usize) -> Result<ActivityView, Problem> {
    let reports = api.reports().await?;
    let state = api.now();
    let mut other_steps = steps::of(api, &state, &reports);
    let running = running(api, &state, &reports, &other_steps).await?;
    other_steps.retain(|s| s.kind != "pack" && s.id != 0);
    let (lines, all) = read_past(api, &state, move |lines| {
        let rows = || lines.chunk_by(ActivityLine::is_continued_by);
        (rows().rev().skip(skip).take(LINES).filter_map(ActivityLine::joined).collect::<Vec<_>>(), rows().count())
    })
    .await?;
    let restores = super::restores::all(api);
    let is_attacked = |id: &str| {
        let checkpoint = id.parse().ok().and_then(|id| state.checkpoints.get(&id));
        checkpoint.is_some_and(|c| c.tasks.iter().any(|task| state.has_encrypted_files(c, task)))
    };
    let view = |line: ActivityLine| PastView {
        encrypted_files: matches!(&line.event, ActivityEvent::Backup { id, .. } if is_attacked(id)),
        at: utc_time(line.at_ms),
        kept: match &line.event {
            ActivityEvent::Backup { id, .. } => id.parse().is_ok_and(|id| state.checkpoints.contains_key(&id)),
            ActivityEvent::Restore { id, .. } => restores.iter().any(|r| r.id == *id),
            ActivityEvent::Repair { target, .. } => target.parse().is_ok_and(|id| state.targets.contains_key(&id)),
            ActivityEvent::Level { .. } | ActivityEvent::SignIn { .. } | ActivityEvent::Lock { .. } => false,
        },
        event: line.event,
    };
    Ok(ActivityView {
        running,
        restoring: restoring(api),
        holds: WorkHolds::of(api, &state, &reports),
        jobs: jobs::all(api),
        other_steps,
        schedules: schedules::all(api, &state, &reports),
        days: days(api, &state, count).await?,
        past: lines.into_iter().map(view).collect(),
        older: skip.checked_add(LINES).filter(|next| *next < all),
    })
}

/// One backup, with its figures while it runs.
#[derive(Debug)]
pub struct BackupDetails {
    pub checkpoint: CheckpointView,
    pub running: Option<RunningView>,
    /// `None` while it runs, and if it looked at no source.
    pub outcome: Option<Outcome>,
    /// The names of the sources that it refused or deferred, by id.
    pub names: BTreeMap<String, String>,
    /// Those of them that the zone no longer has.
    pub removed: Vec<String>,
    /// The nodes of each source that it read, by the source's id.
    pub devices: BTreeMap<String, Vec<String>>,
    pub log: Vec<(u64, RunLogEvent)>,
    /// `None` unless it is complete.
    pub keeping: Option<KeepingView>,
}

#[derive(Debug, Default)]
pub struct KeepingView {
    pub is_pinned: bool,
    pub is_forgotten: bool,
    /// The next backup builds on it.
    pub is_newest: bool,
    /// Without the one that pins it.
    pub tags: Vec<String>,
    pub grace_s: u32,
    /// The sources that have a version only in it.
    pub loses: Vec<LossView>,
}

pub async fn backup(api: &Data<Api>, id: &str) -> Result<BackupDetails, Problem> {
    let reports = api.reports().await?;
    let state = api.now();
    let c = state.find_checkpoint(id).ok().or_else(|| state.checkpoints.get(&id.parse().ok()?));
    let c = c.ok_or_else(|| Problem::not_found(&t!("this checkpoint is no longer kept")))?;
    let checkpoint = CheckpointView::of(api, &state, c, true).await?;
    let figures = || progress(api, &state, &reports, c, &steps::of(api, &state, &reports));
    let named = c.refused.iter().filter_map(|r| state.source_ever(r.source));
    Ok(BackupDetails {
        running: (c.state == CheckpointState::Running)
            .then(|| RunningView { waits_for: checkpoint.waits_for.clone(), ..figures() }),
        outcome: match ActivityEvent::of_checkpoint(&state, c) {
            Some(ActivityEvent::Backup { outcome, .. }) => Some(outcome),
            _ => None,
        },
        removed: c
            .refused
            .iter()
            .filter(|r| !state.sources.contains_key(&r.source))
            .map(|r| r.source.to_string())
            .collect(),
        names: named.map(|s| (s.id.to_string(), show_path(&state.name_on(api.node.id(), s)))).collect(),
        devices: c
            .tasks
            .iter()
            .map(|t| (t.source.to_string(), devices_of(&state, state.source_ever(t.source))))
            .collect(),
        log: run_log::of(&state, c),
        keeping: c.is_complete().then(|| KeepingView {
            is_pinned: c.tags.contains(UNDELETED),
            is_forgotten: c.forgotten.is_some(),
            is_newest: state.newest().is_some_and(|newest| newest.id == c.id),
            tags: c.tags.iter().filter(|tag| *tag != UNDELETED).cloned().collect(),
            grace_s: state.policy.grace_s,
            loses: LossView::of_checkpoint(&state, c.id),
        }),
        checkpoint,
    })
}

#[cfg(test)]
mod tests {
    use Outcome::{Done, Failed, Partial, Stopped};
    use zoneward_ops::health::issues::fixtures::{House, node};

    use super::*;

    #[test]
    fn temporary_space_is_limited_by_two_sectors_or_the_free_space_of_each_device_that_takes_work() {
        let mut h = House::new();
        let digest = zoneward_sectors::crypto::sha256(&[]);
        let zone = serde_json::json!({
            "id": node(9), "name": "home", "created_ms": 0, "owner_fingerprint": digest, "owner_public": "",
            "owner_sign_public": "", "sector_min_log2": 20, "sector_max_log2": 30, "zstd_level": 3, "feature_level": 1,
            "secret_epoch": 0,
        });
        h.state.zone = serde_json::from_value(zone).unwrap();
        h.state.nodes.get_mut(&node(2)).unwrap().standing = MemberState::Witness;
        (h.report(0).free_bytes, h.report(1).free_bytes) = (Some(500 << 30), Some(300));
        let c = h.state.checkpoints.values().next().unwrap();
        let (on, checkpoint) = (node(1).to_string(), Some(c.id.to_string()));
        let step = StepView { node: on, checkpoint, temporary_bytes: 70, ..StepView::default() };
        assert_eq!(temporary_space(&h.state, &Arc::new(h.reports.clone()), c, &[step]), (70, (2 << 30) + 370));
    }

    #[test]
    fn a_day_shows_the_last_result_of_each_source_in_the_local_calendar() {
        let line = |(hour, source, outcome): (u64, &str, Outcome)| {
            ActivityLine::new(
                hour * 3_600_000,
                ActivityEvent::Backup {
                    id: String::new(),
                    seq: 0,
                    outcome,
                    sources: vec![source.into()],
                    others: 0,
                    devices: Vec::new(),
                    files: 0,
                    bytes: 0,
                    unread: 0,
                    refused: 0,
                },
            )
        };
        // Eight hours east, the day changes at hours 16, 40, 64 …
        let lines =
            [(17, "a", Failed), (20, "a", Done), (41, "a", Partial), (42, "b", Done), (65, "a", Stopped)].map(line);
        let days = sum_up(&lines, 5, 90 * 3_600_000, &TimeZone::fixed(jiff::tz::offset(8)));
        assert_eq!(days[0].date, "1970-01-01");
        let days: Vec<_> = days.iter().map(|day| (day.outcome, day.due)).collect();
        assert_eq!(days, [(None, false), (Some(Done), true), (Some(Partial), true), (None, true), (None, false)]);
    }
}
