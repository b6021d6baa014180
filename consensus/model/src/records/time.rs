//! Any node's clock may be wrong, and the zone's time is monotonic: no log entry counts as earlier than the one before
//! it. So a single clock that is years ahead could keep the zone in the future, and stop its schedules.
//!
//! [`read`] picks one time from several clocks. If the zone's time was ahead all the same,
//! [`Command::Redate`](crate::commands::Command::Redate) sets it back, and moves the records' future dates to now or
//! before.
//!
//! The order of events must never depend on this time: it comes from numbers. Nor does the grace period of forgotten
//! checkpoints: it runs on [trusted time](crate::retention::trusted_time), which no change of a clock can speed up.

mod clocks;

use std::collections::{BTreeMap, BTreeSet};

use zoneward_base::ids::{CheckpointId, SourceId};

use crate::commands::apply::{ApplyResult, Refusal, StateChange, StateRow};
use crate::limits::{INVITE_MS_MAX, TOKEN_MS_MAX};
use crate::planted::{Bug, planted};
use crate::records::{Checkpoint, State, TaskState};

pub use clocks::{ClockAnswer, Clocks, LocalClocks};

/// Smaller differences between clocks are ignored, ms.
pub const SLACK_MS: u64 = 3_600_000;
/// Correct clocks may seem to differ by this much, ms: answers take a while, and some nodes ask for the time less than
/// once a day.
const LATE_MS: u64 = 60_000;
/// 1 January 2026, before the first release. A clock that shows an earlier time was never set.
const UNSET_MS: u64 = 1_767_225_600_000;

/// The time that the clocks give together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AgreedTime {
    pub now_ms: u64,
    /// True if the zone's time was ahead of all clocks and has to go back.
    pub back: bool,
}

/// Reads the time from several clocks. `last_ms` is the latest time in the state.
///
/// The earliest clock that is not behind `last_ms` counts. So one clock that is ahead changes nothing as long as
/// another one is right, although that one may arrive late. If all clocks are a little behind, `last_ms` stays. If all
/// are far behind, `last_ms` was wrong, and the median clock counts. `None` means that no clock was ever set.
pub fn read(last_ms: u64, clocks: impl IntoIterator<Item = u64>) -> Option<AgreedTime> {
    let mut sorted: Vec<u64> = clocks.into_iter().filter(|ms| *ms >= UNSET_MS).collect();
    sorted.sort_unstable();
    let latest = *sorted.last()?;
    if planted(Bug::LatestClockCounts) {
        sorted.retain(|ms| *ms == latest);
    }
    if let Some(earliest_not_behind) = sorted.iter().copied().find(|ms| *ms >= last_ms) {
        // A clock that is only just behind shows that it is still about `last_ms`, and not another day.
        let just_behind = last_ms.saturating_sub(LATE_MS)..last_ms;
        let is_last_confirmed = sorted.iter().any(|ms| just_behind.contains(ms));
        let would_jump = earliest_not_behind > last_ms.saturating_add(SLACK_MS);
        let now_ms = if is_last_confirmed && would_jump { last_ms } else { earliest_not_behind };
        return Some(AgreedTime { now_ms, back: false });
    }
    if latest.saturating_add(SLACK_MS) >= last_ms {
        return Some(AgreedTime { now_ms: last_ms, back: false });
    }
    let median = sorted.get((sorted.len() - 1) / 2).copied()?;
    Some(AgreedTime { now_ms: median, back: true })
}

/// When a checkpoint began. If the clock was ahead at that time, trusted time shows how long ago it was.
pub fn begun_ms(state: &State, checkpoint: &Checkpoint, now_ms: u64) -> u64 {
    if checkpoint.started_ms <= now_ms {
        return checkpoint.started_ms;
    }
    let age_ms = state.credit_ms().saturating_sub(checkpoint.credit_ms);
    now_ms.saturating_sub(age_ms)
}

/// A copy of the state with its time set back, for displaying it.
pub fn redated(state: &State, to_ms: u64) -> State {
    let mut state = state.clone();
    date_all(&mut state, to_ms, &mut BTreeSet::new());
    state.last_time_ms = to_ms;
    state
}

pub(crate) fn redate(change: &mut StateChange<'_>, to_ms: u64) -> ApplyResult {
    // Another node was faster, or the difference is too small.
    if to_ms.saturating_add(SLACK_MS) >= change.state.last_time_ms {
        return Err(Refusal::State("the zone's time"));
    }
    date_all(change.state, to_ms, change.rows);
    change.now = to_ms;
    Ok(())
}

/// Moves all dates after `now` to `now` or before. Records of a checkpoint get the checkpoint's time, all others get
/// `now`.
fn date_all(state: &mut State, now: u64, rows: &mut BTreeSet<StateRow>) {
    let moved = date_checkpoints(state, now, rows);
    date_sectors_and_copies(state, now, &moved, rows);
    if let Some(zone) = &mut state.zone {
        pull_back(rows, StateRow::Zone, now, now, [&mut zone.created_ms]);
    }
    date_alarms(state, now, rows);
    if let Some(head) = &mut state.head {
        pull_back(rows, StateRow::Head, now, now, [&mut head.time_ms]);
    }
    for node in state.nodes.values_mut() {
        pull_back(rows, StateRow::Node(node.id), now, now, [&mut node.joined_ms]);
    }
    for target in state.targets.values_mut() {
        if target.audit_ledger.redate(now) {
            rows.insert(StateRow::Target(target.id));
        }
        let misshown = target.misshown.iter_mut().map(|m| &mut m.at_ms);
        pull_back(rows, StateRow::Target(target.id), now, now, [&mut target.added_ms].into_iter().chain(misshown));
    }
    for source in state.sources.values_mut() {
        let drills = source.drill.iter_mut().flat_map(|d| d.proven_ms.iter_mut().chain([&mut d.at_ms]));
        let moves = source.mirrors.moves.iter_mut().map(|m| &mut m.at_ms);
        let put_off = source.drills.put_off.iter_mut().map(|p| &mut p.at_ms);
        let times = drills.chain(put_off).chain(moves).chain([&mut source.added_ms]);
        pull_back(rows, StateRow::Source(source.id), now, now, times);
        pull_back(rows, StateRow::Source(source.id), now, now, source.fed_ms.iter_mut());
    }
    for source in state.former.values_mut() {
        pull_back(rows, StateRow::Former(source.id), now, now, [&mut source.added_ms]);
    }
    for user in state.users.values_mut() {
        pull_back(rows, StateRow::User(user.id), now, now, [&mut user.added_ms]);
    }
    for lease in state.leases.values_mut() {
        pull_back(rows, StateRow::Lease(lease.epoch), now, now, [&mut lease.since_ms]);
    }
    // Expiries may be in the future, but no further than the longest validity.
    for invite in state.invites.values_mut() {
        let end = now.saturating_add(INVITE_MS_MAX);
        pull_back(rows, StateRow::Invite(invite.token), end, end, [&mut invite.expires_ms]);
    }
    for token in state.tokens.values_mut() {
        let end = now.saturating_add(TOKEN_MS_MAX);
        pull_back(rows, StateRow::Token(token.id), now, now, [&mut token.created_ms]);
        pull_back(rows, StateRow::Token(token.id), end, end, [&mut token.expires_ms]);
    }
    let policy = &mut state.policy;
    if let Some(pause) = &mut policy.pause {
        pull_back(rows, StateRow::Policy, now, now, [&mut pause.from_ms, &mut pause.since_ms]);
    }
    let notice_end_ms = now.saturating_add(crate::planning::third_copies::NOTICE_MS);
    pull_back(rows, StateRow::Policy, notice_end_ms, notice_end_ms, policy.third_copies_from_ms.iter_mut());
    for schedule in policy.schedules.values_mut() {
        pull_back(rows, StateRow::Policy, now, now, [&mut schedule.since_ms, &mut schedule.begun_ms]);
    }
    for maintenance in policy.maintenance.values_mut() {
        pull_back(rows, StateRow::Policy, now, now, [&mut maintenance.since_ms]);
    }
}

/// Gives future dates of alarms the new times of their checkpoints, so that each alarm still covers the same backups.
fn date_alarms(state: &mut State, now: u64, rows: &mut BTreeSet<StateRow>) {
    let Some(zone) = &state.zone else { return };
    let mut alarms = zone.alarms.clone();
    for alarm in &mut alarms {
        let source = alarm.source;
        let raised_ms = state.checkpoints.of(alarm.seq).next().map_or(now, |suspect| suspect.started_ms);
        pull_back(rows, StateRow::Zone, now, raised_ms, [&mut alarm.since_ms]);
        pull_back(rows, StateRow::Zone, now, now, alarm.answer.iter_mut().map(|answer| &mut answer.at_ms));
        if let Some(good) = &mut alarm.good
            && good.at_ms > now
        {
            // Recovery points are not redated, so the backup before a good one takes its place. If that backup is
            // deleted, any earlier time will do.
            let reading = state.history_from(good.seq).find_map(|checkpoint| checkpoint.task(source));
            good.at_ms = reading.map_or(zone.created_ms, |task| task.as_of_ms);
            good.is_moment = false;
            rows.insert(StateRow::Zone);
        }
    }
    if let Some(zone) = &mut state.zone {
        zone.alarms = alarms;
        for erasure in &mut zone.erasures {
            pull_back(rows, StateRow::Zone, now, now, erasure.verified_ms.iter_mut().chain([&mut erasure.ordered_ms]));
        }
    }
}

/// Gives future dates of sectors and copies the new time of their checkpoint, if that has `moved`, or else `now`.
fn date_sectors_and_copies(
    state: &mut State,
    now: u64,
    moved: &BTreeMap<CheckpointId, u64>,
    rows: &mut BTreeSet<StateRow>,
) {
    let mut time_of_sector = BTreeMap::new();
    for sector in state.sectors.values_mut() {
        let at = moved.get(&sector.checkpoint).copied().unwrap_or(now);
        time_of_sector.insert(sector.id, at);
        pull_back(rows, StateRow::Sector(sector.id), now, at, [&mut sector.created_ms]);
    }
    if planted(Bug::CopiesStayAhead) {
        return;
    }
    for copy in state.copies.values_mut() {
        // A date that is too early is harmless: the copy is only audited sooner.
        let at = time_of_sector.get(&copy.sector).copied().unwrap_or(now);
        let silent = copy.silent.iter_mut().flat_map(|s| [&mut s.first_ms, &mut s.last_ms]);
        let checked = [&mut copy.verified_ms, &mut copy.read_ms, &mut copy.audited_ms].into_iter().flatten();
        let times = [&mut copy.opened_ms, &mut copy.stored_ms].into_iter().chain(checked).chain(silent);
        pull_back(rows, StateRow::Copy(copy.id), now, at, times);
    }
}

/// Sets each of a record's times that is after `latest` to `to`, and then marks its row as changed.
fn pull_back<'a>(
    rows: &mut BTreeSet<StateRow>,
    row: StateRow,
    latest: u64,
    to: u64,
    times: impl IntoIterator<Item = &'a mut u64>,
) {
    for time in times {
        if *time > latest {
            *time = to;
            rows.insert(row);
        }
    }
}

/// Dates checkpoints again. They keep their order, and the distances that trusted time measured. Returns the new times
/// of those that moved.
fn date_checkpoints(state: &mut State, now: u64, rows: &mut BTreeSet<StateRow>) -> BTreeMap<CheckpointId, u64> {
    let by_trusted_time: BTreeMap<CheckpointId, u64> =
        state.checkpoints.values().map(|c| (c.id, begun_ms(state, c, now))).collect();
    let last_right_start = state.checkpoints.values().map(|c| c.started_ms).filter(|ms| *ms <= now).max().unwrap_or(0);
    let mut moved = BTreeMap::new();
    // By source and old date, the new date of content. A carried task gets that of the checkpoint that read it.
    let mut content_dates: BTreeMap<(SourceId, u64), u64> = BTreeMap::new();
    let mut checkpoints: Vec<&mut Checkpoint> = state.checkpoints.values_mut().collect();
    checkpoints.sort_by_key(|c| c.seq);
    for checkpoint in checkpoints {
        let row = StateRow::Checkpoint(checkpoint.id);
        let old_start = checkpoint.started_ms;
        if old_start > now {
            let new_start = by_trusted_time.get(&checkpoint.id).copied().unwrap_or(now).max(last_right_start);
            if let Some(finished_ms) = &mut checkpoint.finished_ms {
                let duration_ms = finished_ms.saturating_sub(old_start);
                *finished_ms = new_start.saturating_add(duration_ms).min(now);
            }
            checkpoint.started_ms = new_start;
            checkpoint.stamped_ms.get_or_insert(old_start);
            moved.insert(checkpoint.id, new_start);
            rows.insert(row);
        }
        let start = checkpoint.started_ms;
        // A mutable use of a task copies its shared content, so the others are skipped.
        for task in checkpoint.tasks.iter_mut().filter(|task| task.as_of_ms > now || !task.passed.is_empty()) {
            let old_date = task.as_of_ms;
            if old_date > now {
                task.as_of_ms = match task.state {
                    TaskState::Carried => content_dates.get(&(task.source, old_date)).copied().unwrap_or(start),
                    TaskState::Running | TaskState::Done => start,
                };
                content_dates.insert((task.source, old_date), task.as_of_ms);
                rows.insert(row);
            }
            pull_back(rows, row, now, start, task.passed.values_mut().map(|p| &mut p.at_ms));
        }
        for task in checkpoint.tasks.iter_mut().filter(|task| task.forgotten.is_some_and(|mark| mark.at_ms > now)) {
            pull_back(rows, row, now, now, task.forgotten.iter_mut().map(|mark| &mut mark.at_ms));
        }
        pull_back(rows, row, now, start, checkpoint.finished_ms.iter_mut());
        pull_back(rows, row, now, now, checkpoint.forgotten.iter_mut().map(|f| &mut f.at_ms));
    }
    moved
}

#[cfg(test)]
mod tests;
