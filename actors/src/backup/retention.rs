//! Decides which checkpoints the retention rules keep, and why. Pure, except for the time zone that defines a day.
//!
//! Order and count come from the zone's log. A day, week or month uses up a slot only if credited time passed with it.
//! So a clock that was set forward, or a forged date, uses none. A checkpoint whose date was corrected by a guess does
//! not replace the others of its day. In doubt, a checkpoint is kept.

use std::collections::BTreeSet;

use jiff::tz::TimeZone;
use jiff::{Timestamp, Zoned};
use zoneward_consensus::command::Command;
use zoneward_consensus::model::{Checkpoint, CheckpointKind, State, Task, TaskState};
use zoneward_consensus::retention_rules::{Rules, held_back, pinned};
use zoneward_sectors::ids::CheckpointId;

use crate::zone::Authority;
use crate::zone::errors::ZoneError;

/// A checkpoint, and what keeps it; nothing: it goes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Judged {
    pub id: CheckpointId,
    pub reasons: Vec<&'static str>,
}

/// One kind of period.
struct Period {
    name: &'static str,
    doubtful: &'static str,
    count: u32,
    ms: u64,
    of: fn(&Zoned) -> (i32, i32),
}

const HOUR_MS: u64 = 3_600_000;
/// This part of a period must have passed by credited time for the next one to count.
const CREDIT_PART: u64 = 24;

fn periods(r: &Rules) -> [Period; 5] {
    let period = |name, doubtful, count, hours: u64, of| Period { name, doubtful, count, ms: hours * HOUR_MS, of };
    let hour = |z: &Zoned| (i32::from(z.year()) * 366 + i32::from(z.day_of_year()), i32::from(z.hour()));
    let day = |z: &Zoned| (i32::from(z.year()), i32::from(z.day_of_year()));
    let week = |z: &Zoned| {
        let w = z.date().iso_week_date();
        (i32::from(w.year()), i32::from(w.week()))
    };
    let month = |z: &Zoned| (i32::from(z.year()), i32::from(z.month()));
    let year = |z: &Zoned| (i32::from(z.year()), 0);
    [
        period("hourly", "hourly, clock in doubt", r.hourly, 1, hour),
        period("daily", "daily, clock in doubt", r.daily, 24, day),
        period("weekly", "weekly, clock in doubt", r.weekly, 7 * 24, week),
        period("monthly", "monthly, clock in doubt", r.monthly, 30 * 24, month),
        period("yearly", "yearly, clock in doubt", r.yearly, 365 * 24, year),
    ]
}

fn local(ms: u64, zone: &TimeZone) -> Zoned {
    let at = i64::try_from(ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok()).unwrap_or_default();
    Zoned::new(at, zone.clone())
}

/// Judges every checkpoint that is not forgotten yet, newest first.
pub fn judge(state: &State, rules: &Rules, zone: &TimeZone) -> Vec<Judged> {
    let all: Vec<&Checkpoint> = state.complete().into_iter().rev().filter(|c| c.forgotten.is_none()).collect();
    let mut out: Vec<Judged> = all.iter().map(|c| Judged { id: c.id, reasons: Vec::new() }).collect();
    let mut keep = |i: usize, why: &'static str| {
        if let Some(j) = out.get_mut(i) {
            j.reasons.push(why);
        }
    };
    if let Some(newest) = all.first() {
        keep(0, "newest");
        let span = rules.within_s.saturating_mul(1000);
        for (i, c) in all.iter().enumerate() {
            let by_wall = newest.started_ms.saturating_sub(c.started_ms) <= span;
            let by_credit = newest.credit_ms.saturating_sub(c.credit_ms) <= span;
            if span > 0 && (by_wall || by_credit) {
                keep(i, "within");
            }
            if !c.tags.is_disjoint(&rules.tags) {
                keep(i, "tag");
            }
        }
    }
    let pinned = pinned(state);
    for (i, _) in all.iter().enumerate().filter(|(_, c)| pinned.contains_key(&c.id)) {
        keep(i, "before a sudden change");
    }
    // A synthetic one holds what another holds: it stands for no time of its own.
    let timed: Vec<(usize, &&Checkpoint)> =
        all.iter().enumerate().filter(|(_, c)| c.kind != CheckpointKind::Synthetic).collect();
    // A checkpoint reads one device: of three, seven would else be two nights. The newest of a day holds them all.
    let last = |count: &dyn Fn(&Checkpoint) -> bool| -> Vec<usize> {
        let counted = timed.iter().filter(|(_, c)| count(c));
        counted.take(rules.last as usize).map(|(i, _)| *i).collect()
    };
    let mut lasts: BTreeSet<usize> = last(&|_| true).into_iter().collect();
    for device in state.sources.values().map(|s| &s.nodes).collect::<BTreeSet<_>>() {
        let its = |t: &Task| state.sources.get(&t.source).is_some_and(|s| s.nodes == *device);
        lasts.extend(last(&|c| c.tasks.iter().any(|t| t.state == TaskState::Done && its(t))));
    }
    lasts.into_iter().for_each(|i| keep(i, "last"));
    for p in periods(rules) {
        let mut used = 0;
        let mut before: Option<((i32, i32), u64)> = None;
        // The same period by the clocks that those of it were stamped with: none, for a right one.
        let mut clocks: Vec<Option<(i32, i32)>> = Vec::new();
        for (i, c) in &timed {
            if used >= p.count {
                break;
            }
            let now = (p.of)(&local(c.started_ms, zone));
            let stamped = c.stamped_ms.map(|ms| (p.of)(&local(ms, zone)));
            match before {
                Some((then, _)) if then == now && clocks.contains(&stamped) => {}
                Some((then, credit)) if then == now || credit.saturating_sub(c.credit_ms) < p.ms / CREDIT_PART => {
                    keep(*i, p.doubtful);
                    clocks.retain(|_| then == now);
                    clocks.push(stamped);
                    before = Some((now, credit));
                }
                _ => {
                    keep(*i, p.name);
                    used += 1;
                    clocks = vec![stamped];
                    before = Some((now, c.credit_ms));
                }
            }
        }
    }
    out
}

/// Checkpoints that the zone's own rules no longer keep.
pub fn due(state: &State) -> Vec<CheckpointId> {
    let Some(rules) = &state.policy.retention else { return Vec::new() };
    let judged = judge(state, rules, &TimeZone::system());
    judged.into_iter().filter(|j| j.reasons.is_empty()).map(|j| j.id).collect()
}

/// What the zone's own rules did.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Applied {
    pub forgotten: usize,
    /// So many wait for the owner's word.
    pub waits: usize,
}

/// Checkpoints that the zone's rules no longer keep, and whether they wait for the owner's word.
pub(crate) fn unkept(state: &State) -> Option<(Vec<CheckpointId>, bool)> {
    let due = Some(due(state)).filter(|due| !due.is_empty())?;
    let waits = held_back(state, &due).is_some();
    Some((due, waits))
}

/// Forgets the checkpoints that the zone's rules no longer keep.
pub(crate) fn apply(authority: &dyn Authority) -> Result<Applied, ZoneError> {
    let Some((checkpoints, waits)) = unkept(&authority.view()) else { return Ok(Applied::default()) };
    let count = checkpoints.len();
    if waits {
        return Ok(Applied { forgotten: 0, waits: count });
    }
    let done = authority.offer(Command::Forget { checkpoints, now: false, owner: None })?;
    Ok(Applied { forgotten: if done { count } else { 0 }, waits: 0 })
}

#[cfg(test)]
mod tests {
    use zoneward_consensus::model::CheckpointState;
    use zoneward_sectors::ids::{NodeId, SourceId};

    use super::*;

    const DAY_MS: u64 = 24 * HOUR_MS;

    fn checkpoint(n: u8, started_ms: u64, credit_ms: u64) -> Checkpoint {
        Checkpoint {
            id: CheckpointId([n; 16]),
            seq: u64::from(n),
            kind: CheckpointKind::Incremental,
            state: CheckpointState::Published,
            node: NodeId([1; 16]),
            started_ms,
            finished_ms: None,
            tasks: Vec::new(),
            refused: Vec::new(),
            allow_empty: false,
            tags: BTreeSet::new(),
            forgotten: None,
            credit_ms,
            stamped_ms: None,
            rewrite: None,
        }
    }

    fn state(all: Vec<Checkpoint>) -> State {
        State { checkpoints: all.into_iter().map(|c| (c.id, c)).collect(), ..State::default() }
    }

    /// Numbers of those that are kept, newest first.
    fn kept(state: &State, rules: &Rules) -> Vec<u8> {
        let judged = judge(state, rules, &TimeZone::UTC);
        judged.into_iter().filter(|j| !j.reasons.is_empty()).map(|j| j.id.0[0]).collect()
    }

    /// One every twelve hours for twenty days, all true.
    fn steady() -> State {
        state((1..=40).map(|n| checkpoint(n, u64::from(n) * DAY_MS / 2, u64::from(n) * DAY_MS / 2)).collect())
    }

    #[test]
    fn the_newest_of_each_period_is_kept() {
        let s = steady();
        assert_eq!(kept(&s, &Rules { last: 3, ..Rules::default() }), [40, 39, 38]);
        // The fortieth begins a day of its own; each day before has two.
        assert_eq!(kept(&s, &Rules { daily: 4, ..Rules::default() }), [40, 39, 37, 35]);
        assert_eq!(kept(&s, &Rules { weekly: 2, ..Rules::default() }).len(), 2);
        assert_eq!(kept(&s, &Rules { within_s: 86_400, ..Rules::default() }), [40, 39, 38]);
        assert_eq!(kept(&s, &Rules::default()), [40], "the newest, whatever the rules");
        assert_eq!(
            kept(&s, &Rules { last: 1, daily: 2, ..Rules::default() }),
            [40, 39],
            "one may have several reasons"
        );
    }

    /// Three devices, each read by a checkpoint of its own, night after night.
    #[test]
    fn keep_last_counts_for_each_device() {
        let mut s = steady();
        for i in 1..=3u8 {
            let source = zoneward_consensus::model::Source {
                id: SourceId([i; 16]),
                path: format!("/{i}").into_bytes(),
                priority: 0,
                copies: None,
                excludes: Vec::new(),
                exclude_caches: false,
                one_file_system: false,
                added_ms: 0,
                grounds: Default::default(),
                last_entries: 0,
                nodes: vec![NodeId([i; 16])],
                reading: Default::default(),
                write_only: false,
            };
            s.sources.insert(source.id, source);
        }
        for c in s.checkpoints.values_mut() {
            c.tasks = (1..=3u8)
                .map(|i| Task {
                    source: SourceId([i; 16]),
                    state: if c.seq % 3 == u64::from(i % 3) { TaskState::Done } else { TaskState::Carried },
                    layers: Vec::new(),
                    as_of_ms: 0,
                    stats: Default::default(),
                    warnings: Vec::new(),
                    passed: Default::default(),
                })
                .collect();
        }
        assert_eq!(kept(&s, &Rules { last: 2, ..Rules::default() }), [40, 39, 38, 37, 36, 35]);
    }

    #[test]
    fn tags_keep_and_the_forgotten_are_not_judged_again() {
        let mut s = steady();
        s.checkpoints.get_mut(&CheckpointId([7; 16])).unwrap().tags = ["move".to_owned()].into();
        let rules = Rules { last: 1, tags: ["move".to_owned()].into(), ..Rules::default() };
        assert_eq!(kept(&s, &rules), [40, 7]);
        let gone = zoneward_consensus::model::Forgotten { at_ms: 1, credit_ms: 1, now: false };
        s.checkpoints.get_mut(&CheckpointId([7; 16])).unwrap().forgotten = Some(gone);
        assert_eq!(kept(&s, &rules), [40]);
        assert_eq!(judge(&s, &rules, &TimeZone::UTC).len(), 39);
    }

    /// Whoever stamps checkpoints with days to come must not push the good ones out.
    #[test]
    fn days_without_credited_time_use_no_retention_slot() {
        let mut all: Vec<Checkpoint> =
            (1..=5).map(|n| checkpoint(n, u64::from(n) * DAY_MS, u64::from(n) * DAY_MS)).collect();
        // Ten more within ten minutes, each stamped a week later than the one before.
        all.extend((6..=15).map(|n| checkpoint(n, u64::from(n) * 7 * DAY_MS, 5 * DAY_MS + u64::from(n) * 60_000)));
        let s = state(all);
        let daily = kept(&s, &Rules { daily: 3, ..Rules::default() });
        assert!([5, 4].iter().all(|n| daily.contains(n)), "{daily:?}");
        let weekly = kept(&s, &Rules { weekly: 2, ..Rules::default() });
        assert!(weekly.contains(&5), "{weekly:?}");
        // A clock that was set back years ago does not make the younger ones old.
        assert!(kept(&s, &Rules { within_s: 86_400, ..Rules::default() }).contains(&5));
    }

    /// One backup with a clock 40 days ahead: its date was guessed since, and its day is nobody's but its own.
    #[test]
    fn a_checkpoint_with_a_guessed_date_displaces_no_other() {
        for guess in [2, 3] {
            let mut all: Vec<Checkpoint> =
                (1..=9).map(|n| checkpoint(n, u64::from(n) * DAY_MS, u64::from(n) * DAY_MS)).collect();
            // The second was made between the first and the third.
            all[1] = Checkpoint { stamped_ms: Some(42 * DAY_MS), ..checkpoint(2, guess * DAY_MS, 2 * DAY_MS) };
            let s = state(all);
            assert_eq!(kept(&s, &Rules { daily: 9, ..Rules::default() }).len(), 9, "{guess}");
            assert_eq!(kept(&s, &Rules { daily: 4, ..Rules::default() }), [9, 8, 7, 6], "{guess}");
        }
        // Of many that one wrong clock stamped, each day has one.
        let hourly = |n: u8| {
            let at = DAY_MS + u64::from(n) * HOUR_MS;
            Checkpoint { stamped_ms: Some(at + 40 * DAY_MS), ..checkpoint(n, at, at) }
        };
        let s = state((1..=60).map(hourly).collect());
        assert_eq!(kept(&s, &Rules { daily: 9, ..Rules::default() }), [60, 47, 23]);
    }

    #[test]
    fn synthetic_checkpoints_do_not_count_for_keep_last() {
        let mut s = steady();
        for n in [40, 38] {
            s.checkpoints.get_mut(&CheckpointId([n; 16])).unwrap().kind = CheckpointKind::Synthetic;
        }
        assert_eq!(kept(&s, &Rules { last: 2, ..Rules::default() }), [40, 39, 37]);
    }
}
