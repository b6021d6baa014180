use proptest::prelude::*;

use super::*;
use crate::commands::Command;
use crate::commands::apply::{CommandOutcome, apply};
use crate::records::{CheckpointKind, Source};
use crate::retention::alarms::{AlarmCause, AlarmEvidence, AlarmFinding, LastGood};
use crate::samples as s;

const DAY: u64 = 24 * SLACK_MS;
/// A moment of 2027.
const NOW: u64 = 1_800_000_000_000;

fn at(state: &mut State, time_ms: u64, command: &Command) -> CommandOutcome {
    let index = state.revision + 1;
    apply(state, index, time_ms, s::node(), command).0
}

/// A backup of one source, begun at this clock time and this trusted time.
fn backup(state: &mut State, n: u8, time_ms: u64, credit_ms: u64) {
    at(state, time_ms, &Command::Credit { credit_ms });
    for command in [s::open_checkpoint(n, CheckpointKind::Incremental, &[1]), s::finish_task(n, 1), s::store(n)] {
        assert_eq!(at(state, time_ms, &command), CommandOutcome::Done, "{command:?}");
    }
}

fn begun(state: &State) -> Vec<u64> {
    state.complete().iter().map(|c| c.started_ms).collect()
}

fn zone() -> State {
    let mut state = State::default();
    for command in s::begin() {
        assert_eq!(at(&mut state, NOW, &command), CommandOutcome::Done);
    }
    state
}

#[test]
fn the_earliest_clock_that_is_not_behind_counts() {
    let reading = |now_ms, back| Some(AgreedTime { now_ms, back });
    for (clocks, wanted) in [
        (&[NOW + 5][..], reading(NOW + 5, false)),
        (&[NOW + 3650 * DAY, NOW + 5], reading(NOW + 5, false)),
        (&[NOW + 3650 * DAY, NOW + 5, NOW - DAY], reading(NOW + 5, false)),
        // A clock whose answer took a while still counts as right.
        (&[NOW + 3650 * DAY, NOW - LATE_MS], reading(NOW, false)),
        (&[NOW + 3650 * DAY, NOW - LATE_MS - 1], reading(NOW + 3650 * DAY, false)),
        (&[NOW + SLACK_MS, NOW - 1], reading(NOW + SLACK_MS, false)),
        // A single clock counts.
        (&[NOW + 3650 * DAY], reading(NOW + 3650 * DAY, false)),
        // All are behind, one only a little: the last time stays.
        (&[NOW - 1, NOW - 40 * DAY], reading(NOW, false)),
        (&[NOW - SLACK_MS], reading(NOW, false)),
        (&[NOW - SLACK_MS - 1], reading(NOW - SLACK_MS - 1, true)),
        // Of two clocks the earlier counts, of three the middle one.
        (&[NOW - 9 * DAY, NOW - 8 * DAY], reading(NOW - 9 * DAY, true)),
        (&[NOW - 9 * DAY, NOW - 8 * DAY, NOW - 2 * DAY], reading(NOW - 8 * DAY, true)),
        // Clocks that were never set do not count.
        (&[0, 1_600_000_000_000], None),
        (&[0, NOW + 5], reading(NOW + 5, false)),
        (&[], None),
    ] {
        assert_eq!(read(NOW, clocks.iter().copied()), wanted, "{clocks:?}");
    }
}

proptest! {
    /// One right clock is enough if no other clock is between the last time and the right one.
    #[test]
    fn one_right_clock_is_enough(
        passed in 0..30 * DAY,
        others in proptest::collection::vec((any::<bool>(), 1..4000 * DAY), 0..6),
        place in 0usize..6,
    ) {
        let right = NOW + passed;
        let mut clocks: Vec<u64> =
            others.iter().map(|(ahead, by)| if *ahead { right + by } else { NOW.saturating_sub(LATE_MS + by) }).collect();
        clocks.insert(place.min(clocks.len()), right);
        prop_assert_eq!(read(NOW, clocks), Some(AgreedTime { now_ms: right, back: false }));
    }
}

#[test]
fn a_backup_dated_in_the_future_is_redated_and_later_ones_keep_their_days() {
    for ahead in [40 * DAY, 3650 * DAY] {
        let mut state = zone();
        backup(&mut state, 1, NOW + DAY, DAY);
        backup(&mut state, 2, NOW + ahead, DAY + DAY / 2);
        // Without `Redate`, the time never goes back.
        at(&mut state, NOW + 2 * DAY, &Command::Credit { credit_ms: 2 * DAY });
        assert_eq!(state.last_time_ms, NOW + ahead);
        let redate = Command::Redate { to_ms: NOW + 2 * DAY };
        assert_eq!(at(&mut state, NOW + 2 * DAY, &redate), CommandOutcome::Done);
        assert_eq!(state.last_time_ms, NOW + 2 * DAY);
        assert!(matches!(at(&mut state, NOW + 2 * DAY, &redate), CommandOutcome::Refused(_)), "once is enough");
        for day in 2..6 {
            backup(&mut state, day + 1, NOW + u64::from(day) * DAY, u64::from(day) * DAY + 1);
        }
        let days: Vec<u64> = begun(&state).iter().map(|t| (t - NOW) * 2 / DAY).collect();
        assert_eq!(days, [2, 3, 4, 6, 8, 10], "in half days");
        assert_eq!(state.checkpoints[&s::checkpoint(2)].stamped_ms, Some(NOW + ahead));
        assert_eq!(state.checkpoints[&s::checkpoint(3)].stamped_ms, None);
    }
}

/// A zone of a release that could not go back: its clock stood still for a week, while trusted time went on.
#[test]
fn backups_of_a_zone_stuck_in_the_future_get_dates_by_credited_time() {
    let mut state = zone();
    backup(&mut state, 1, NOW, 1);
    backup(&mut state, 2, NOW + 3650 * DAY, 10);
    for day in 1..8 {
        backup(&mut state, day + 2, NOW + u64::from(day) * DAY, u64::from(day) * DAY);
    }
    assert_eq!(begun(&state).iter().filter(|t| **t == NOW + 3650 * DAY).count(), 8);
    // `redated` shows the same result in advance.
    let seen = redated(&state, NOW + 7 * DAY + 5);
    assert_eq!(at(&mut state, 0, &Command::Redate { to_ms: NOW + 7 * DAY + 5 }), CommandOutcome::Done);
    assert_eq!(State { revision: state.revision, ..seen }, state);
    let days: Vec<u64> = begun(&state).iter().map(|t| (t - NOW) / DAY).collect();
    assert_eq!(days, [0, 0, 1, 2, 3, 4, 5, 6, 7]);
    for c in state.complete() {
        let content = c.tasks.iter().map(|t| t.as_of_ms).max();
        assert_eq!(content, Some(c.started_ms), "what it read is as old as itself");
    }
}

#[test]
fn redating_keeps_right_dates_and_the_age_of_carried_content() {
    let mut state = zone();
    backup(&mut state, 1, NOW + DAY, DAY);
    // A checkpoint of the second source only. The first source is taken over from before the jump.
    for command in [s::open_checkpoint(2, CheckpointKind::Incremental, &[2]), s::finish_task(2, 2), s::store(2)] {
        assert_eq!(at(&mut state, NOW + 90 * DAY, &command), CommandOutcome::Done);
    }
    backup(&mut state, 3, NOW + 91 * DAY, DAY + 9);
    at(&mut state, 0, &Command::Redate { to_ms: NOW + 2 * DAY });
    let of = |n, source| {
        let tasks = &state.checkpoints[&s::checkpoint(n)].tasks;
        tasks.iter().find(|t| t.source == s::source(source)).unwrap().as_of_ms
    };
    assert_eq!((of(1, 1), of(2, 1)), (NOW + DAY, NOW + DAY));
    assert_eq!(of(3, 2), of(2, 2), "the third holds what the second read");
    assert_eq!(of(2, 2), state.checkpoints[&s::checkpoint(2)].started_ms);
}

#[test]
fn redating_moves_the_time_of_the_last_new_file() {
    let ahead = NOW + 365 * DAY;
    let mut state = zone();
    let source = Source { expect_every_s: Some(3600), ..state.sources[&s::source(1)].clone() };
    assert_eq!(at(&mut state, ahead, &Command::PutSource { source }), CommandOutcome::Done);
    let index = state.revision + 1;
    let (outcome, rows) = apply(&mut state, index, 0, s::node(), &Command::Redate { to_ms: NOW + DAY });
    assert_eq!(outcome, CommandOutcome::Done);
    assert_eq!(state.sources[&s::source(1)].fed_ms, Some(NOW + DAY));
    assert!(rows.contains(&StateRow::Source(s::source(1))));
}

/// Backup `n` with content, made `n` days after `start_ms`.
fn backup_with(state: &mut State, n: u8, start_ms: u64, finding: Option<AlarmFinding>) {
    let passed_ms = u64::from(n) * DAY;
    state.zone.as_mut().unwrap().credit_ms = passed_ms;
    for mut command in s::backup(n, CheckpointKind::Full, 1, true) {
        if let Command::FinishTask { stats, .. } = &mut command {
            stats.finding = finding.map(Box::new);
        }
        assert_eq!(at(state, start_ms + passed_ms, &command), CommandOutcome::Done, "{command:?}");
    }
}

#[test]
fn an_alarm_doubts_the_same_backups_after_redating() {
    let ahead = NOW + 365 * DAY;
    for good_moment_ms in [None, Some(ahead + 2 * DAY + 5)] {
        let mut state = zone();
        for n in 1..=3 {
            backup_with(&mut state, n, ahead, None);
        }
        let evidence = AlarmEvidence { cause: AlarmCause::Ruined, files: 9, of: 10 };
        let finding = AlarmFinding::Suspect { evidence, good: Some(s::checkpoint(2)), good_moment_ms };
        backup_with(&mut state, 4, ahead, Some(finding));
        let undone = Command::AnswerAlarm { source: s::source(1), until_seq: 4, is_undone: true, owner: None };
        assert_eq!(at(&mut state, ahead + 5 * DAY, &undone), CommandOutcome::Done);

        state.zone.as_mut().unwrap().credit_ms = 5 * DAY;
        assert_eq!(at(&mut state, 0, &Command::Redate { to_ms: NOW + 5 * DAY }), CommandOutcome::Done);
        backup_with(&mut state, 6, NOW, None);
        let alarm = state.alarms().remove(0);
        assert_eq!(alarm.since_ms, NOW + 4 * DAY);
        assert_eq!(alarm.good, Some(LastGood { seq: 2, at_ms: NOW + 2 * DAY, is_moment: false }));
        assert_eq!(alarm.answer.unwrap().at_ms, NOW + 5 * DAY);
        let doubted: Vec<u64> = state.history().filter(|c| !state.alarms_in(c).is_empty()).map(|c| c.seq).collect();
        assert_eq!(doubted, [3, 4]);
    }
}
