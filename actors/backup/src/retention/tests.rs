use jiff::tz::TimeZone;
use zoneward_base::message::Text;
use zoneward_model::records::CheckpointState;
use zoneward_sectors::ids::{LayerId, NodeId};

use zoneward_model::records::{Checkpoint, CheckpointKind, Task, TaskState};
use zoneward_sectors::ids::SourceId;

use super::series::HOUR_MS;
use super::*;

const DAY_MS: u64 = 24 * HOUR_MS;

pub(super) fn checkpoint(n: u8, started_ms: u64, credit_ms: u64) -> Checkpoint {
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
        interrupted: false,
        forgotten_sources: Default::default(),
        folds: Vec::new(),
        taken_ms: None,
    }
}

fn state(all: Vec<Checkpoint>) -> State {
    State { checkpoints: all.into_iter().map(|c| (c.id, c)).collect(), ..State::default() }
}

fn selection(checkpoints: Vec<CheckpointId>) -> Selection {
    Selection { checkpoints, versions: Vec::new() }
}

/// Numbers of those that are kept, newest first.
fn kept(state: &State, rules: &RetentionPolicy) -> Vec<u8> {
    let judged = judge(state, &Policies::given(state, rules.clone()), &TimeZone::UTC);
    judged.into_iter().filter(|j| !j.reasons.is_empty()).map(|j| j.id.0[0]).collect()
}

/// One every twelve hours for twenty days, all true.
fn steady() -> State {
    state((1..=40).map(|n| checkpoint(n, u64::from(n) * DAY_MS / 2, u64::from(n) * DAY_MS / 2)).collect())
}

#[test]
fn the_newest_of_each_period_is_kept() {
    let s = steady();
    assert_eq!(kept(&s, &RetentionPolicy { last: 3, ..RetentionPolicy::default() }), [40, 39, 38]);
    // The fortieth begins a day of its own; each day before has two.
    assert_eq!(kept(&s, &RetentionPolicy { daily: 4, ..RetentionPolicy::default() }), [40, 39, 37, 35]);
    assert_eq!(kept(&s, &RetentionPolicy { weekly: 2, ..RetentionPolicy::default() }).len(), 2);
    assert_eq!(kept(&s, &RetentionPolicy { within_s: 86_400, ..RetentionPolicy::default() }), [40, 39, 38]);
    assert_eq!(kept(&s, &RetentionPolicy::default()), [40], "the newest, whatever the rules");
    assert_eq!(
        kept(&s, &RetentionPolicy { last: 1, daily: 2, ..RetentionPolicy::default() }),
        [40, 39],
        "one may have several reasons"
    );
}

#[test]
fn only_what_the_former_rules_let_go_too_is_due() {
    use zoneward_model::retention::previous_policy::PreviousSetting;
    let last = |last| Some(RetentionPolicy { last, ..RetentionPolicy::default() });
    let mut s = steady();
    s.policy.retention = last(1);
    s.policy.former.rules = [37, 5].map(|n| PreviousSetting { value: last(n), until_ms: 1 }).into();
    s.policy.former.untagged.insert(CheckpointId([2; 16]), 1);
    assert_eq!(due(&s), [3, 1].map(|n| CheckpointId([n; 16])));
    assert_eq!(kept_by_former(&s).len(), 37);
    s.policy.former.rules[1].value = None;
    assert_eq!(due(&s), []);
}

/// Three devices with one source each, which checkpoints read in turn.
fn three_devices() -> State {
    let mut s = steady();
    for i in 1..=3u8 {
        let source = zoneward_model::records::Source::new(
            SourceId([i; 16]),
            format!("/{i}").into_bytes(),
            vec![NodeId([i; 16])],
        );
        s.sources.insert(source.id, source);
    }
    for c in s.checkpoints.values_mut() {
        c.tasks = (1..=3u8)
            .map(|i| {
                let state = if c.seq % 3 == u64::from(i % 3) { TaskState::Done } else { TaskState::Carried };
                Task::new(SourceId([i; 16]), state, Vec::new(), 0)
            })
            .collect();
    }
    s
}

#[test]
fn imports_go_by_their_dates_in_whatever_order_they_were_stored() {
    let task = Task::new(SourceId([1; 16]), TaskState::Done, Vec::new(), 0);
    let imported = |(n, day): (u8, u64)| Checkpoint {
        taken_ms: Some(day * DAY_MS),
        tasks: vec![task.clone()],
        ..checkpoint(n, 0, 0)
    };
    let all = state((1..).zip([3, 4, 1, 2, 5]).map(imported).collect());
    assert_eq!(kept(&all, &RetentionPolicy { daily: 3, ..RetentionPolicy::default() }), [5, 2, 1]);
}

#[test]
fn keep_last_counts_for_each_device() {
    assert_eq!(
        kept(&three_devices(), &RetentionPolicy { last: 2, ..RetentionPolicy::default() }),
        [40, 39, 38, 37, 36, 35]
    );
}

/// The third source is read by the checkpoints 3, 6 and 9. Later ones carry it, up to the one with this number.
fn carried_until(seq: u64) -> State {
    let mut s = three_devices();
    for c in s.checkpoints.values_mut() {
        c.tasks[2].layers = vec![LayerId([(c.seq.min(9) / 3) as u8; 16])];
        if c.seq > seq {
            c.tasks.pop();
        } else if c.seq > 9 {
            c.tasks[2].state = TaskState::Carried;
        }
    }
    s
}

#[test]
fn a_source_that_is_away_or_removed_keeps_its_history_under_each_rule() {
    let mut removed = carried_until(12);
    removed.sources.remove(&SourceId([3; 16]));
    let none = RetentionPolicy::default;
    for rules in [
        RetentionPolicy { last: 2, ..none() },
        RetentionPolicy { daily: 2, ..none() },
        RetentionPolicy { within_s: 172_800, ..none() },
    ] {
        for (mut s, is_removed) in [(carried_until(40), false), (removed.clone(), true)] {
            let first = kept(&s, &rules);
            assert_eq!(first.iter().filter(|n| **n < 30).collect::<Vec<_>>(), [&9, &6], "{rules:?}");
            s.checkpoints.retain(|id, _| first.contains(&id.0[0]));
            assert_eq!(kept(&s, &rules), first, "a second run forgets nothing more");
            assert_eq!(
                judge(&s, &Policies::given(&s, rules.clone()), &TimeZone::UTC)
                    .last()
                    .unwrap()
                    .reasons
                    .contains(&REMOVED),
                is_removed
            );
        }
    }
}

#[test]
fn the_last_content_of_a_removed_source_stays_if_it_is_only_carried() {
    let mut s = carried_until(12);
    s.sources.remove(&SourceId([3; 16]));
    s.checkpoints.remove(&CheckpointId([9; 16]));
    assert_eq!(kept(&s, &RetentionPolicy { last: 1, ..RetentionPolicy::default() }), [40, 38, 12, 6]);
    assert_eq!(kept(&s, &RetentionPolicy::default()), [40, 12]);
}

#[test]
fn tags_keep_and_the_forgotten_are_not_judged_again() {
    let mut s = steady();
    s.checkpoints.get_mut(&CheckpointId([7; 16])).unwrap().tags = ["move".to_owned()].into();
    let rules = RetentionPolicy { last: 1, tags: ["move".to_owned()].into(), ..RetentionPolicy::default() };
    assert_eq!(kept(&s, &rules), [40, 7]);
    let gone = zoneward_model::records::Forgotten { at_ms: 1, credit_ms: 1, now: false };
    s.checkpoints.get_mut(&CheckpointId([7; 16])).unwrap().forgotten = Some(gone);
    assert_eq!(kept(&s, &rules), [40]);
    assert_eq!(judge(&s, &Policies::given(&s, rules.clone()), &TimeZone::UTC).len(), 39);
}

/// Whoever stamps checkpoints with days to come must not push the good ones out.
#[test]
fn days_without_credited_time_use_no_retention_slot() {
    let mut all: Vec<Checkpoint> =
        (1..=5).map(|n| checkpoint(n, u64::from(n) * DAY_MS, u64::from(n) * DAY_MS)).collect();
    // Ten more within ten minutes, each stamped a week later than the one before.
    all.extend((6..=15).map(|n| checkpoint(n, u64::from(n) * 7 * DAY_MS, 5 * DAY_MS + u64::from(n) * 60_000)));
    let s = state(all);
    let daily = kept(&s, &RetentionPolicy { daily: 3, ..RetentionPolicy::default() });
    assert!([5, 4].iter().all(|n| daily.contains(n)), "{daily:?}");
    let weekly = kept(&s, &RetentionPolicy { weekly: 2, ..RetentionPolicy::default() });
    assert!(weekly.contains(&5), "{weekly:?}");
    // A clock that was set back years ago does not make the younger ones old.
    assert!(kept(&s, &RetentionPolicy { within_s: 86_400, ..RetentionPolicy::default() }).contains(&5));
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
        assert_eq!(kept(&s, &RetentionPolicy { daily: 9, ..RetentionPolicy::default() }).len(), 9, "{guess}");
        assert_eq!(kept(&s, &RetentionPolicy { daily: 4, ..RetentionPolicy::default() }), [9, 8, 7, 6], "{guess}");
    }
    // Of many that one wrong clock stamped, each day has one.
    let hourly = |n: u8| {
        let at = DAY_MS + u64::from(n) * HOUR_MS;
        Checkpoint { stamped_ms: Some(at + 40 * DAY_MS), ..checkpoint(n, at, at) }
    };
    let s = state((1..=60).map(hourly).collect());
    assert_eq!(kept(&s, &RetentionPolicy { daily: 9, ..RetentionPolicy::default() }), [60, 47, 23]);
}

#[test]
fn synthetic_checkpoints_do_not_count_for_keep_last() {
    let mut s = steady();
    for n in [40, 38] {
        s.checkpoints.get_mut(&CheckpointId([n; 16])).unwrap().kind = CheckpointKind::Synthetic;
    }
    assert_eq!(kept(&s, &RetentionPolicy { last: 2, ..RetentionPolicy::default() }), [40, 39, 37]);
}

#[test]
fn checkpoints_that_the_zone_makes_for_itself_push_out_none() {
    let mut s = steady();
    for n in [40, 38] {
        let c = s.checkpoints.get_mut(&CheckpointId([n; 16])).unwrap();
        c.kind = CheckpointKind::Synthetic;
        c.rewrite = Some(zoneward_model::records::Rewrite { max_waste: Some(10), ..Default::default() });
    }
    let started = |n| s.checkpoints[&CheckpointId([n; 16])].started_ms;
    let within_s = (started(39) - started(37)) / 1000;
    assert_eq!(kept(&s, &RetentionPolicy { within_s, ..RetentionPolicy::default() }), [40, 39, 37]);
    s.checkpoints.get_mut(&CheckpointId([39; 16])).unwrap().tags = [REPAIR.to_owned()].into();
    assert_eq!(kept(&s, &RetentionPolicy { last: 2, ..RetentionPolicy::default() }), [40, 39, 37, 36]);
}

#[test]
fn within_the_limits_the_oldest_go_and_only_much_waits_for_a_person() {
    let ids = |all: &[u8]| all.iter().map(|n| CheckpointId([*n; 16])).collect::<Vec<_>>();
    let (due, much) = (ids(&[1, 2, 3, 4, 5]), RetentionHold::Much { gone: 4, of: 10 });
    let checked =
        |goes: &[CheckpointId]| goes.contains(&due[1]).then_some(RetentionHold::LastVerified(SourceId([1; 16])));
    assert_eq!(
        within_limits(&selection(due.clone()), &|goes| checked(&goes.checkpoints)),
        ExpiredCheckpoints { goes: selection(ids(&[1, 3, 4, 5])), waits: None }
    );
    let both = |goes: &[CheckpointId]| checked(goes).or((goes.len() > 2).then(|| much.clone()));
    assert_eq!(
        within_limits(&selection(due.clone()), &|goes| both(&goes.checkpoints)),
        ExpiredCheckpoints { goes: selection(ids(&[1, 3])), waits: Some((3, much.clone())) }
    );
}

#[test]
fn the_last_intact_version_of_each_torn_file_is_kept() {
    const TORN: &str = ": changed while it was read";
    let kept_of = |readings: &[(u64, u64, &[&str])]| {
        let mut all = Vec::new();
        for (n, (unread, unsteady, warnings)) in (1..).zip(readings) {
            let mut task = Task::new(SourceId([1; 16]), TaskState::Done, vec![LayerId([n; 16])], 0);
            task.stats.unread = *unread;
            task.stats.unsteady = *unsteady;
            task.warnings = warnings.iter().map(|text| Text::plain(text.replace('!', TORN))).collect();
            all.push(Checkpoint { tasks: vec![task], ..checkpoint(n, u64::from(n) * DAY_MS, u64::from(n) * DAY_MS) });
        }
        kept(&state(all), &RetentionPolicy { last: 1, ..RetentionPolicy::default() })
    };
    let intact = (0, 0, &[][..]);
    assert_eq!(kept_of(&[intact, intact, (0, 1, &["a!"]), (0, 2, &["a!", "b!"]), (0, 2, &["a!", "b!"])]), [5, 3, 2]);
    assert_eq!(kept_of(&[intact, (0, 1, &["a!"]), intact]), [3], "it is intact again");
    let unread = (1, 0, &["d: cannot list: denied"][..]);
    assert_eq!(kept_of(&[intact, (0, 1, &["d/a!"]), unread, (0, 1, &["d/a!"])]), [4, 1]);
    assert_eq!(kept_of(&[intact, (0, 1, &["a!"]), (0, 2, &["b!"])]), [3, 2, 1], "one has no name");
}
