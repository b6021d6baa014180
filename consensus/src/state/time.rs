//! The zone's time: which of several clocks counts, and how the records are dated again if the time was ahead and goes
//! back. Pure.
//!
//! The order of events never depends on time: it comes from numbers. The grace of forgotten checkpoints does not
//! either: it runs on credited time, which no change of a clock can speed up. Time only dates events, and tells when
//! the next moment of the calendar is.
//!
//! No entry counts as earlier than the one before it. So a clock that is ahead would keep the zone in the future until
//! that time comes. [`Command::Redate`](crate::command::Command::Redate) ends this: afterwards, no record has a date
//! later than now.

mod clocks;

use std::collections::{BTreeMap, BTreeSet};

use zoneward_base::ids::{CheckpointId, SourceId};

use crate::apply::{Applied, Change, Refusal, Row};
use crate::limits::{INVITE_MS_MAX, TOKEN_MS_MAX};
use crate::model::{Checkpoint, State, TaskState};
use crate::planted::{Bug, planted};

pub use clocks::{Clocks, Here, Said};

/// The feature level at which the zone's time can go back.
pub const LEVEL: u32 = 2;
/// Smaller differences between clocks are ignored, ms.
pub const SLACK_MS: u64 = 3_600_000;
/// Correct clocks may seem to differ by this much, ms: answers take a while, and some nodes ask for the time less than
/// once a day.
const LATE_MS: u64 = 60_000;
/// 1 January 2026, before the first release. A clock that shows an earlier time was never set.
const UNSET_MS: u64 = 1_767_225_600_000;

/// The time that the clocks give together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reading {
    pub now_ms: u64,
    /// True if the zone's time was ahead of all clocks and has to go back.
    pub back: bool,
}

/// Reads the time from several clocks. `last_ms` is the latest time in the state.
///
/// The earliest clock that is not behind `last_ms` counts. So one clock that is ahead changes nothing as long as
/// another one is right, although that one may be heard late. If all clocks are a little behind, `last_ms` stays. If
/// all are far behind, `last_ms` was wrong, and the middle clock counts. `None` means that no clock was ever set.
pub fn read(last_ms: u64, clocks: impl IntoIterator<Item = u64>) -> Option<Reading> {
    let mut set: Vec<u64> = clocks.into_iter().filter(|c| *c >= UNSET_MS).collect();
    set.sort_unstable();
    let latest = *set.last()?;
    set.retain(|c| *c == latest || !planted(Bug::LatestClockCounts));
    if let Some(now_ms) = set.iter().copied().find(|c| *c >= last_ms) {
        // A clock that is only just behind shows that it is still about `last_ms`, and not another day.
        let still = set.iter().any(|c| (last_ms.saturating_sub(LATE_MS)..last_ms).contains(c));
        let jumps = now_ms > last_ms.saturating_add(SLACK_MS);
        return Some(Reading { now_ms: if still && jumps { last_ms } else { now_ms }, back: false });
    }
    if latest.saturating_add(SLACK_MS) >= last_ms {
        return Some(Reading { now_ms: last_ms, back: false });
    }
    let now_ms = set.get((set.len() - 1) / 2).copied()?;
    Some(Reading { now_ms, back: true })
}

/// When a checkpoint began. If the clock was ahead at that time, credited time tells how long ago it was.
pub fn begun_ms(state: &State, c: &Checkpoint, now_ms: u64) -> u64 {
    if c.started_ms <= now_ms {
        return c.started_ms;
    }
    let credit_ms = state.zone.as_ref().map_or(0, |z| z.credit_ms);
    now_ms.saturating_sub(credit_ms.saturating_sub(c.credit_ms))
}

/// A copy of the state with its time set back, for displaying it.
pub fn redated(state: &State, to_ms: u64) -> State {
    let mut state = state.clone();
    date_all(&mut state, to_ms, &mut BTreeSet::new());
    state.last_time_ms = to_ms;
    state
}

/// Sets the zone's time back to `to_ms`.
pub(crate) fn redate(c: &mut Change<'_>, to_ms: u64) -> Applied {
    // Another node was faster, or the difference is too small.
    if to_ms.saturating_add(SLACK_MS) >= c.state.last_time_ms {
        return Err(Refusal::State("the zone's time"));
    }
    date_all(c.state, to_ms, c.rows);
    c.now = to_ms;
    Ok(())
}

/// Moves all dates after `now` to `now` or before. Records of a checkpoint get the checkpoint's time, all others get
/// `now`.
fn date_all(state: &mut State, now: u64, rows: &mut BTreeSet<Row>) {
    let moved = date_checkpoints(state, now, rows);
    let made = |checkpoint: CheckpointId| moved.get(&checkpoint).copied().unwrap_or(now);
    let mut of_sector = BTreeMap::new();
    for s in state.sectors.values_mut() {
        of_sector.insert(s.id, made(s.checkpoint));
        put(rows, Row::Sector(s.id), now, made(s.checkpoint), [&mut s.created_ms]);
    }
    for k in state.copies.values_mut().filter(|_| !planted(Bug::CopiesStayAhead)) {
        let silent = k.silent.iter_mut().flat_map(|s| [&mut s.first_ms, &mut s.last_ms]);
        let looked = [&mut k.verified_ms, &mut k.read_ms, &mut k.audited_ms].into_iter().flatten();
        let times = [&mut k.opened_ms, &mut k.stored_ms].into_iter().chain(looked).chain(silent);
        // A date that is too early is harmless: the copy is only audited sooner.
        put(rows, Row::Copy(k.id), now, of_sector.get(&k.sector).copied().unwrap_or(now), times);
    }
    if let Some(z) = &mut state.zone {
        put(rows, Row::Zone, now, now, [&mut z.created_ms]);
    }
    if let Some(h) = &mut state.head {
        put(rows, Row::Head, now, now, [&mut h.time_ms]);
    }
    for n in state.nodes.values_mut() {
        put(rows, Row::Node(n.id), now, now, [&mut n.joined_ms]);
    }
    for t in state.targets.values_mut() {
        if t.audit_ledger.redate(now) {
            rows.insert(Row::Target(t.id));
        }
        let misshown = t.misshown.iter_mut().map(|m| &mut m.at_ms);
        put(rows, Row::Target(t.id), now, now, [&mut t.added_ms].into_iter().chain(misshown));
    }
    for s in state.sources.values_mut() {
        let drills = s.drill.iter_mut().flat_map(|d| d.proven_ms.iter_mut().chain([&mut d.at_ms]));
        let moves = s.mirrors.moves.iter_mut().map(|m| &mut m.at_ms);
        let put_off = s.drills.put_off.iter_mut().map(|p| &mut p.at_ms);
        put(rows, Row::Source(s.id), now, now, drills.chain(put_off).chain(moves).chain([&mut s.added_ms]));
    }
    for s in state.former.values_mut() {
        put(rows, Row::Former(s.id), now, now, [&mut s.added_ms]);
    }
    for u in state.users.values_mut() {
        put(rows, Row::User(u.id), now, now, [&mut u.added_ms]);
    }
    for l in state.leases.values_mut() {
        put(rows, Row::Lease(l.epoch), now, now, [&mut l.since_ms]);
    }
    // Expiries may lie in the future, but no further than the longest validity.
    for i in state.invites.values_mut() {
        let end = now.saturating_add(INVITE_MS_MAX);
        put(rows, Row::Invite(i.token), end, end, [&mut i.expires_ms]);
    }
    for t in state.tokens.values_mut() {
        let end = now.saturating_add(TOKEN_MS_MAX);
        put(rows, Row::Token(t.id), now, now, [&mut t.created_ms]);
        put(rows, Row::Token(t.id), end, end, [&mut t.expires_ms]);
    }
    let policy = &mut state.policy;
    if let Some(pause) = &mut policy.pause {
        put(rows, Row::Policy, now, now, [&mut pause.from_ms, &mut pause.since_ms]);
    }
    let schedules = policy.schedules.values_mut().flat_map(|s| [&mut s.since_ms, &mut s.begun_ms]);
    put(rows, Row::Policy, now, now, schedules.chain(policy.maintenance.values_mut().map(|m| &mut m.since_ms)));
}

/// Sets each of a record's times that is after `latest` to `to`.
fn put<'a>(rows: &mut BTreeSet<Row>, row: Row, latest: u64, to: u64, times: impl IntoIterator<Item = &'a mut u64>) {
    for t in times.into_iter().filter(|t| **t > latest) {
        *t = to;
        rows.insert(row);
    }
}

/// Dates checkpoints again. They keep their order, and the distances that credited time measured. Returns the new times
/// of those that moved.
fn date_checkpoints(state: &mut State, now: u64, rows: &mut BTreeSet<Row>) -> BTreeMap<CheckpointId, u64> {
    let dated: BTreeMap<CheckpointId, u64> =
        state.checkpoints.values().map(|c| (c.id, begun_ms(state, c, now))).collect();
    let right = state.checkpoints.values().filter(|c| c.started_ms <= now);
    let earliest = right.map(|c| c.started_ms).max().unwrap_or(0);
    let mut moved = BTreeMap::new();
    // Content that was taken over has the date of the last checkpoint that read it.
    let mut read: BTreeMap<(SourceId, u64), u64> = BTreeMap::new();
    let mut all: Vec<&mut Checkpoint> = state.checkpoints.values_mut().collect();
    all.sort_by_key(|c| c.seq);
    for c in all {
        let old = c.started_ms;
        if old > now {
            let at = dated.get(&c.id).copied().unwrap_or(now).max(earliest);
            c.finished_ms = c.finished_ms.map(|t| at.saturating_add(t.saturating_sub(old)).min(now));
            c.started_ms = at;
            c.stamped_ms.get_or_insert(old);
            moved.insert(c.id, at);
            rows.insert(Row::Checkpoint(c.id));
        }
        let at = c.started_ms;
        for t in c.tasks.iter_mut().filter(|t| t.as_of_ms > now || !t.passed.is_empty()) {
            let content = t.as_of_ms;
            if content > now {
                t.as_of_ms = match t.state {
                    TaskState::Carried => read.get(&(t.source, content)).copied().unwrap_or(at),
                    TaskState::Running | TaskState::Done => at,
                };
                read.insert((t.source, content), t.as_of_ms);
                rows.insert(Row::Checkpoint(c.id));
            }
            put(rows, Row::Checkpoint(c.id), now, at, t.passed.values_mut().map(|p| &mut p.at_ms));
        }
        put(rows, Row::Checkpoint(c.id), now, at, c.finished_ms.iter_mut());
        put(rows, Row::Checkpoint(c.id), now, now, c.forgotten.iter_mut().map(|f| &mut f.at_ms));
    }
    moved
}

#[cfg(test)]
mod tests;
