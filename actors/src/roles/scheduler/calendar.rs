//! Decides which schedules begin a backup or a drill now, and why the others wait. Nodes sleep and travel, so a
//! schedule cannot simply fire at its cron time.
//!
//! A source is due if a scheduled time has passed since it was last read. So a source that was offline at night is
//! backed up when it returns, and no list of missed work is needed. A date in the future comes from a wrong clock, and
//! must never block a backup. The functions are pure: they use the state, a given time and the load of the nodes.

mod cron_times;

use std::collections::{BTreeMap, BTreeSet};

use zoneward_base::message::Text;
use zoneward_model::planning::parallel::CheckpointObstacle;
use zoneward_model::records::policy::{Conditions, Schedule};
use zoneward_model::records::time::{SLACK_MS, begun_ms};
use zoneward_model::records::{Checkpoint, CheckpointState, MemberState, Source, State, Task, TaskState};
use zoneward_sectors::ids::{CheckpointId, NodeId, SectorId, SourceId};
use zoneward_zone::util::clock::minute_of_day;

use crate::node::machine_load::MachineLoad;
pub use cron_times::{CronTimes, parse};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DueBackup {
    pub name: String,
    /// The time of the schedule's last run.
    pub after_ms: u64,
    /// The time of this run: now, but always after the last run, which a wrong clock may have dated far ahead.
    pub due_ms: u64,
    pub sources: Vec<SourceId>,
}

/// A schedule's status, for display.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ScheduleStatus {
    Paused,
    /// The next run, ms since 1970.
    Next(u64),
    /// It was due then, and waits for something.
    Waits(u64, ScheduleWait),
    Begins(DueBackup),
    Unreadable(Text),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ScheduleWait {
    /// Another checkpoint is still being made.
    Running,
    /// A node is rolling its sources back.
    Maintenance,
    Window,
    /// No source is configured.
    Sources,
    /// No node that can read the sources is online with a target, off battery and off a metered connection.
    Nodes,
    Pause,
    Idle,
}

/// Scheduled times that are compared with the window: each minute of two days, or each day of years.
const MOMENTS_MAX: usize = 2_880;

/// True if any time of a schedule is in its window. Otherwise each run would wait for the window, which nobody intends.
pub fn meets_window(schedule: &Schedule, now_ms: u64) -> bool {
    let time_zone = schedule.time_zone.as_deref();
    let Some(window) = schedule.window else { return true };
    let Ok(moments) = parse(&schedule.cron, time_zone) else { return true };
    let mut at = now_ms;
    for _ in 0..MOMENTS_MAX {
        let Some(next) = moments.after(at).filter(|next| *next > at) else { return false };
        if window.holds(minute_of_day(next, time_zone)) {
            return true;
        }
        at = next;
    }
    false
}

/// When this node first saw each checkpoint that is dated in the future. Its own date is then useless, and trusted time
/// comes late, or not at all while other nodes are offline.
#[derive(Debug, Default)]
pub struct FirstSeen(BTreeMap<CheckpointId, u64>);

impl FirstSeen {
    /// A state for the calendar in which no checkpoint is dated later than it was seen; `None`: the dates are right.
    pub fn dated(&mut self, state: &State, now_ms: u64) -> Option<State> {
        if state.last_time_ms <= now_ms.saturating_add(SLACK_MS) {
            self.0.clear();
            return None;
        }
        self.0.retain(|id, _| state.checkpoints.contains_key(id));
        let mut dated = state.clone();
        for c in dated.checkpoints.select_mut(|c| c.started_ms > now_ms) {
            let seen = *self.0.entry(c.id).or_insert(now_ms);
            c.started_ms = begun_ms(state, c, now_ms).min(seen);
        }
        Some(dated)
    }
}

/// The status of each schedule at a given time. `nodes`: those that responded recently and reach a target.
pub fn look(state: &State, now_ms: u64, nodes: &BTreeMap<NodeId, MachineLoad>) -> BTreeMap<String, ScheduleStatus> {
    let stand =
        |(name, s): (&String, &Schedule)| (name.clone(), stands(state, name, s, now_ms, nodes, SourceFilter::Shown));
    state.policy.schedules.iter().map(stand).collect()
}

/// The sources that schedules would begin with now if no checkpoint or rollback were in the way.
pub fn overdue(state: &State, now_ms: u64, nodes: &BTreeMap<NodeId, MachineLoad>) -> BTreeSet<SourceId> {
    let mut sources = BTreeSet::new();
    for (name, schedule) in &state.policy.schedules {
        if schedule.makes_backups()
            && let ScheduleStatus::Begins(due) = stands(state, name, schedule, now_ms, nodes, SourceFilter::AsIfFree)
        {
            sources.extend(due.sources);
        }
    }
    sources
}

/// The first schedule that begins a backup now.
pub fn due(state: &State, now_ms: u64, nodes: &BTreeMap<NodeId, MachineLoad>) -> Option<DueBackup> {
    first_due(state, now_ms, nodes, Schedule::makes_backups, SourceFilter::Now)
}

/// The first schedule that would begin a backup of a remote source now, if its computer answered.
pub fn due_remote(
    state: &State,
    now_ms: u64,
    nodes: &BTreeMap<NodeId, MachineLoad>,
    source: SourceId,
) -> Option<DueBackup> {
    first_due(state, now_ms, nodes, Schedule::makes_backups, SourceFilter::Remote(source))
}

/// The first source that one of these nodes is to drill now.
pub fn due_drill(state: &State, now_ms: u64, nodes: &BTreeMap<NodeId, MachineLoad>) -> Option<SourceId> {
    first_due(state, now_ms, nodes, |s| s.drill.is_some(), SourceFilter::Now)?.sources.first().copied()
}

fn first_due(
    state: &State,
    now_ms: u64,
    nodes: &BTreeMap<NodeId, MachineLoad>,
    counts: fn(&Schedule) -> bool,
    asked: SourceFilter,
) -> Option<DueBackup> {
    for (name, schedule) in &state.policy.schedules {
        if counts(schedule)
            && let ScheduleStatus::Begins(due) = stands(state, name, schedule, now_ms, nodes, asked)
        {
            return Some(due);
        }
    }
    None
}

/// Sources that are to be partly stored again, and the sectors that require it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RepairPlan {
    pub sources: Vec<SourceId>,
    pub gone: BTreeSet<SectorId>,
}

/// The newest system sector, if it or its base has no intact copy left and no newer one is to come.
fn lost_system(state: &State) -> Option<SectorId> {
    let system = zoneward_model::planning::plan::newest_system(state)?;
    let is_whole = system.with_base().all(|part| state.copies.of(part).any(|c| c.is_stored()));
    if is_whole {
        return None;
    }
    if state.newest()?.id == system.checkpoint { Some(system.id) } else { None }
}

/// Plans a backup that replaces lost data: content of the newest checkpoint, or its zone metadata, that has no intact
/// copy left. Sectors in `tried` get no second try. A source without an active schedule is left alone.
pub fn repair(state: &State, nodes: &BTreeMap<NodeId, MachineLoad>, tried: &BTreeSet<SectorId>) -> Option<RepairPlan> {
    if !state.usable_targets().any(|t| !t.reached_by.is_empty()) {
        return None;
    }
    let can_begin = |source: &Source| {
        // A remote source may be asleep. Its next backup replaces the lost data.
        let is_scheduled = !source.is_remote() && state.policy.schedules.values().any(|s| s.backs_up(source));
        let has_fit_reader = || readers(state, source, nodes).any(|load| is_fit(&state.policy.conditions, load));
        is_scheduled && state.obstacle(source.id).is_none() && has_fit_reader()
    };
    let mut sources = Vec::new();
    let mut all_gone = BTreeSet::new();
    for (id, gone) in state.lacking() {
        if !gone.is_subset(tried)
            && let Some(source) = state.sources.get(&id)
            && can_begin(source)
        {
            sources.push(id);
            all_gone.extend(gone);
        }
    }
    if let Some(system) = lost_system(state)
        && !tried.contains(&system)
    {
        // Any checkpoint rewrites the zone metadata, so the smallest source suffices.
        let candidates = state.sources.values().filter(|source| can_begin(source));
        if sources.is_empty()
            && let Some(smallest) = candidates.min_by_key(|source| source.last_entries)
        {
            sources.push(smallest.id);
        }
        all_gone.insert(system);
    }
    if sources.is_empty() {
        return None;
    }
    Some(RepairPlan { sources, gone: all_gone })
}

/// The sources that a schedule query covers.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SourceFilter {
    /// All but the remote ones. Only their own node knows whether those respond.
    Shown,
    /// Only those of them that could begin. The last backup of a node that stays offline may be far back in the
    /// history.
    Now,
    /// The same, as if no checkpoint or rollback were in the way.
    AsIfFree,
    Remote(SourceId),
}

/// A source that is due, with the first scheduled time that it has missed.
type DueSource<'s> = (&'s Source, u64);

fn earliest(due: &[DueSource<'_>]) -> Option<u64> {
    due.iter().map(|(_, at)| *at).min()
}

/// Narrows a schedule's sources down to those that begin now. The first step that leaves none is the reason to wait.
fn stands(
    state: &State,
    name: &str,
    schedule: &Schedule,
    now_ms: u64,
    nodes: &BTreeMap<NodeId, MachineLoad>,
    asked: SourceFilter,
) -> ScheduleStatus {
    if schedule.paused {
        return ScheduleStatus::Paused;
    }
    let time_zone = schedule.time_zone.as_deref();
    let moments = match parse(&schedule.cron, time_zone) {
        Ok(moments) => moments,
        Err(e) => return ScheduleStatus::Unreadable(e),
    };
    // Runs that were due before the schedule was set are skipped.
    let created_ms = state.zone.as_ref().map_or(0, |zone| zone.created_ms);
    let since_ms = past(schedule.since_ms, now_ms).max(past(created_ms, now_ms));
    let covered: Vec<&Source> = state.sources.values().filter(|source| schedule.covers(source)).collect();
    if covered.is_empty() {
        return match moments.after(since_ms.max(past(schedule.begun_ms, now_ms))) {
            Some(at) if at <= now_ms => ScheduleStatus::Waits(at, ScheduleWait::Sources),
            Some(at) => ScheduleStatus::Next(at),
            None => ScheduleStatus::Unreadable(t!("no date ever matches it")),
        };
    }

    let mut due: Vec<DueSource<'_>> = Vec::new();
    for source in covered {
        let is_meant = match asked {
            SourceFilter::Remote(id) => source.id == id,
            _ if source.is_remote() => false,
            SourceFilter::Shown => true,
            SourceFilter::Now | SourceFilter::AsIfFree => schedule.drill.is_some() || has_reader(state, source, nodes),
        };
        if is_meant && let Some(at) = missed(state, schedule, source, &moments, since_ms, now_ms) {
            due.push((source, at));
        }
    }
    let Some(at) = earliest(&due) else {
        return match moments.after(now_ms) {
            Some(next) => ScheduleStatus::Next(next),
            None => ScheduleStatus::Unreadable(t!("no date ever matches it")),
        };
    };

    if asked != SourceFilter::AsIfFree {
        let first_obstacle = due.first().and_then(|(source, _)| obstacle(state, source, nodes));
        due.retain(|(source, _)| obstacle(state, source, nodes).is_none());
        if due.is_empty()
            && let Some(wait) = first_obstacle
        {
            return ScheduleStatus::Waits(at, wait);
        }
    }
    if let Some(window) = schedule.window
        && !window.holds(minute_of_day(now_ms, time_zone))
    {
        return ScheduleStatus::Waits(at, ScheduleWait::Window);
    }

    let conditions = &state.policy.conditions;
    due.retain(|(source, _)| workers(state, schedule, source, nodes).iter().any(|load| is_fit(conditions, load)));
    let Some(at) = earliest(&due) else {
        let is_paused = nodes.values().any(|load| load.is_paused);
        return ScheduleStatus::Waits(at, if is_paused { ScheduleWait::Pause } else { ScheduleWait::Nodes });
    };

    let mut ready = Vec::new();
    for &(source, own_at) in &due {
        let has_waited_enough = now_ms >= own_at.saturating_add(u64::from(schedule.idle_wait_min) * 60_000);
        let is_available = |load: &MachineLoad| is_fit(conditions, load) && is_idle(conditions, load);
        if has_waited_enough || workers(state, schedule, source, nodes).iter().any(is_available) {
            ready.push((source, own_at));
        }
    }
    if ready.is_empty() {
        return ScheduleStatus::Waits(at, ScheduleWait::Idle);
    }

    if !schedule.together && asked != SourceFilter::AsIfFree {
        keep_one_priority(&mut ready);
    }
    let sources = ready.iter().map(|(source, _)| source.id).collect();
    let due_ms = now_ms.max(schedule.begun_ms.max(schedule.since_ms).saturating_add(1));
    ScheduleStatus::Begins(DueBackup { name: name.to_owned(), after_ms: schedule.begun_ms, due_ms, sources })
}

/// The running checkpoint or rollback that a source waits for.
fn obstacle(state: &State, source: &Source, nodes: &BTreeMap<NodeId, MachineLoad>) -> Option<ScheduleWait> {
    let obstacle = state.obstacle(source.id)?;
    // The source of an absent node waits for the node, not for its open checkpoint.
    if !has_reader(state, source, nodes) {
        return None;
    }
    Some(match obstacle {
        CheckpointObstacle::Running(_) => ScheduleWait::Running,
        CheckpointObstacle::Maintenance(_) => ScheduleWait::Maintenance,
    })
}

/// The load of each online node that could do a schedule's work for a source.
fn workers(
    state: &State,
    schedule: &Schedule,
    source: &Source,
    nodes: &BTreeMap<NodeId, MachineLoad>,
) -> Vec<MachineLoad> {
    match schedule.drill {
        Some(plan) => Vec::from_iter(plan.node_for(state, source).and_then(|id| nodes.get(&id)).copied()),
        None => readers(state, source, nodes).copied().collect(),
    }
}

/// Keeps either the important sources or the minor ones. Minor ones go first only if they have missed an earlier run,
/// so they cannot starve.
fn keep_one_priority(ready: &mut Vec<DueSource<'_>>) {
    let Some(first_ms) = earliest(ready) else { return };
    let is_important_first = ready.iter().any(|(source, at)| *at == first_ms && source.is_important());
    ready.retain(|(source, _)| source.is_important() == is_important_first);
}

/// A time that a wrong clock put into the future is meaningless.
fn past(ms: u64, now_ms: u64) -> u64 {
    if ms > now_ms { 0 } else { ms }
}

/// The first scheduled time since which a source was not read or drilled, if there is one.
fn missed(
    state: &State,
    schedule: &Schedule,
    source: &Source,
    moments: &CronTimes,
    since_ms: u64,
    now_ms: u64,
) -> Option<u64> {
    let since_ms = since_ms.max(past(source.added_ms, now_ms));
    let passed_after = |ms: u64| moments.after(ms).filter(|at| *at <= now_ms);
    if schedule.drill.is_some() {
        // This date counts even if it is ahead of this clock, or the source would be drilled again and again.
        let drilled_ms = source.drill.as_ref().map_or(0, |drill| drill.at_ms);
        let at = passed_after(since_ms.max(drilled_ms))?;
        let has_backup = zoneward_backup::health::drill::newest_of(state, source).is_some();
        return if has_backup { Some(at) } else { None };
    }
    // Its next part would hold up the schedule's other sources, or become a full backup.
    if state.awaits_part(source) {
        return None;
    }
    let first_missed = |read_ms: Option<u64>| passed_after(since_ms.max(read_ms.unwrap_or(0)));
    // A fast path: mostly the newest checkpoint shows that the source is not due.
    first_missed(state.newest().and_then(|c| read_ms(state, c, source, now_ms)))?;
    let at = first_missed(state.latest_ms(since_ms, |c| read_ms(state, c, source, now_ms)))?;
    // Whoever cancelled the backup for this scheduled time does not want it again before the next one.
    let given_up_ms = |c: &Checkpoint| {
        let end_ms = c.finished_ms?;
        let is_given_up = c.state == CheckpointState::Abandoned && c.rewrite.is_none() && end_ms <= now_ms;
        let stood_for_moment = c.started_ms < at || (at..=now_ms).contains(&schedule.begun_ms);
        if is_given_up && stood_for_moment && has_own_task(c, source.id) { Some(end_ms) } else { None }
    };
    match state.latest_ms(at, given_up_ms) {
        Some(end_ms) => passed_after(end_ms),
        None => Some(at),
    }
}

/// True if a checkpoint was to read a source, and does not merely carry its earlier backup.
fn has_own_task(checkpoint: &Checkpoint, source: SourceId) -> bool {
    checkpoint.tasks.iter().any(|task| task.source == source && task.state != TaskState::Carried)
}

/// When a source was last read, according to this checkpoint: by the checkpoint itself, or by an earlier one, which may
/// have been forgotten.
fn read_ms(state: &State, checkpoint: &Checkpoint, source: &Source, now_ms: u64) -> Option<u64> {
    let tasks = || checkpoint.tasks.iter().filter(|task| task.source == source.id);
    let refusals = || checkpoint.refused.iter().filter(|refusal| refusal.source == source.id);
    if refusals().any(|refusal| refusal.was_asleep(source)) {
        return None;
    }
    // An interrupted backup does not count. A refusal does, or a refused login would be retried endlessly.
    if tasks().any(|task| task.stats.is_cut) && refusals().next().is_none() {
        return None;
    }
    if !was_read(checkpoint, source.id) {
        let is_carried = |task: &&Task| task.state == TaskState::Carried || checkpoint.rewrite.is_some();
        return tasks().find(is_carried).map(|task| past(task.as_of_ms, now_ms));
    }
    // Beside other checkpoints, the source may have been read days before or after the checkpoint's date.
    if let Some(task) = tasks().find(|task| task.state == TaskState::Done)
        && task.as_of_ms <= now_ms
    {
        return Some(task.as_of_ms);
    }
    Some(begun_ms(state, checkpoint, now_ms))
}

/// True if a checkpoint has tried to read a source, or does so now. A refused source counts as tried, unless its nodes
/// were offline. A synthetic checkpoint reads no source.
fn was_read(checkpoint: &Checkpoint, source: SourceId) -> bool {
    if checkpoint.state == CheckpointState::Abandoned || checkpoint.rewrite.is_some() {
        return false;
    }
    has_own_task(checkpoint, source) || checkpoint.refused.iter().any(|r| r.source == source && !r.was_away())
}

fn has_reader(state: &State, source: &Source, nodes: &BTreeMap<NodeId, MachineLoad>) -> bool {
    readers(state, source, nodes).next().is_some()
}

/// Online nodes that can back a source up.
fn readers<'a>(
    state: &'a State,
    source: &'a Source,
    nodes: &'a BTreeMap<NodeId, MachineLoad>,
) -> impl Iterator<Item = &'a MachineLoad> {
    let member = |id: &NodeId| state.nodes.get(id).is_some_and(|n| n.standing == MemberState::Member);
    let has_target = !state.awaits_target(source);
    nodes.iter().filter(move |(id, _)| has_target && member(id) && state.can_read(**id, source)).map(|(_, a)| a)
}

/// True if no pause, battery or metered connection restricts a node.
pub(crate) fn is_fit(conditions: &Conditions, load: &MachineLoad) -> bool {
    load.restraints(conditions).is_free()
}

/// An unknown load counts as idle: better a backup on a busy node than none.
fn is_idle(conditions: &Conditions, load: &MachineLoad) -> bool {
    let is_cpu_idle = load.load_percent.unwrap_or(0) <= conditions.idle_load_percent;
    let is_disk_idle = load.io_percent.unwrap_or(0) <= conditions.idle_io_percent;
    is_cpu_idle && is_disk_idle
}

#[cfg(test)]
mod tests;
