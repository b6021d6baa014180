use super::*;
use crate::commands::Command;
use crate::records::{CheckpointKind, State};
use crate::retention::retention_policy::{RetentionHold, held_back, pinned};
use crate::samples::{self as s, all_done};

/// Backup `n`, which is made on this day.
fn backup(state: &mut State, n: u8, day: u64, finding: Option<AlarmFinding>) {
    state.zone.as_mut().unwrap().credit_ms = day * DAY_MS;
    let mut commands = s::backup(n, CheckpointKind::Full, 1, true);
    for command in &mut commands {
        if let Command::FinishTask { stats, .. } = command {
            stats.finding = finding.map(Box::new);
        }
    }
    all_done(state, &commands);
}

fn suspect(cause: AlarmCause, good: Option<u8>) -> Option<AlarmFinding> {
    let evidence = AlarmEvidence { cause, files: 9, of: 10 };
    Some(AlarmFinding::Suspect { evidence, good: good.map(s::checkpoint), good_moment_ms: None })
}

/// Backup 3 is the last good one, and was forgotten when backup 6 raised the alarm.
fn ruined() -> State {
    let mut state = s::state_after(&s::begin());
    for n in 1..=5 {
        backup(&mut state, n, 0, None);
    }
    all_done(&mut state, &[Command::Forget { checkpoints: vec![s::checkpoint(3)], now: false, owner: None }]);
    backup(&mut state, 6, 8, suspect(AlarmCause::Ruined, Some(3)));
    state
}

fn held(state: &State) -> Vec<u64> {
    pinned(state).keys().map(|id| state.checkpoints[id].seq).collect()
}

fn doubted(state: &State) -> Vec<u64> {
    state.complete().into_iter().filter(|c| !state.alarms_in(c).is_empty()).map(|c| c.seq).collect()
}

fn say(until_seq: u64, is_undone: bool) -> Command {
    Command::AnswerAlarm { source: s::source(1), until_seq, is_undone, owner: None }
}

#[test]
fn an_alarm_holds_each_good_version_until_30_days_after_its_answer() {
    let mut state = ruined();
    backup(&mut state, 7, 9, None);
    backup(&mut state, 8, 10, None);
    backup(&mut state, 9, 11, Some(AlarmFinding::MoreRuin { files: 1 }));
    backup(&mut state, 10, 400, None);
    assert_eq!(held(&state), [3, 4, 5, 6, 8, 9]);
    assert_eq!(held_back(&state, &[s::checkpoint(3)]), Some(RetentionHold::Alarm(s::source(1))));
    all_done(&mut state, &[say(10, false)]);
    backup(&mut state, 11, 429, None);
    assert_eq!(held(&state).len(), 6);
    assert_eq!(doubted(&state), [4, 5, 6, 7, 8, 9, 10, 11], "anybody can say that it was them");
    backup(&mut state, 12, 430, None);
    assert_eq!(state.zone.unwrap().alarms, []);
}

#[test]
fn after_an_undo_only_the_backups_with_the_corruption_are_doubted() {
    let mut state = ruined();
    all_done(&mut state, &[say(5, true)]);
    assert!(state.alarms()[0].is_open(), "the person had not seen backup 6");
    all_done(&mut state, &[say(6, true)]);
    backup(&mut state, 7, 9, None);
    assert_eq!(doubted(&state), [4, 5, 6]);
}

#[test]
fn the_tag_answers_until_it_is_taken_off() {
    let mut state = ruined();
    for (n, tag, is_open) in [(5, THAT_WAS_ME, true), (6, THAT_WAS_ME, false), (6, "other", true)] {
        all_done(&mut state, &[Command::SetTags { checkpoint: s::checkpoint(n), tags: [tag.to_owned()].into() }]);
        assert_eq!(state.alarms()[0].is_open(), is_open, "{tag} on {n}");
    }
}

#[test]
fn an_old_question_does_not_hide_new_corruption() {
    let mut state = ruined();
    all_done(&mut state, &[say(6, true)]);
    backup(&mut state, 7, 50, suspect(AlarmCause::Changed, None));
    backup(&mut state, 8, 99, None);
    backup(&mut state, 9, 100, suspect(AlarmCause::Ruined, None));
    let alarm = state.alarm_of(s::source(1)).unwrap();
    assert_eq!((alarm.is_of_corruption(), alarm.good.unwrap().seq), (true, 8));
    assert_eq!(held(&state), [6, 7, 8, 9]);
}

#[test]
fn an_open_alarm_also_holds_the_backup_before_an_older_copy() {
    let mut state = ruined();
    backup(&mut state, 7, 9, None);
    backup(&mut state, 8, 10, suspect(AlarmCause::Unrestored, None));
    assert_eq!(held(&state), [3, 4, 5, 6, 7, 8]);
}
