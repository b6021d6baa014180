mod lost;

use zoneward_model::commands::Command;
use zoneward_model::commands::apply::apply;
use zoneward_model::planning::backup_queue::NodeReadiness;
use zoneward_model::records::policy::DailyWindow;
use zoneward_model::records::{CheckpointKind, CopyState, LayerPart, RefusedSource};
use zoneward_sectors::ids::{CopyId, Digest, LayerId, TargetId, ZoneAlias};
use zoneward_zone::util::clock::minute_of_day;

use super::super::backup_queue;
use super::*;

const HOUR: u64 = 3_600_000;
const DAY: u64 = 24 * HOUR;

fn n(i: u8) -> NodeId {
    NodeId([i; 16])
}

fn source(i: u8, nodes: &[u8]) -> Source {
    Source::new(SourceId([i; 16]), format!("/{i}").into_bytes(), nodes.iter().copied().map(n).collect())
}

/// Two nodes, a shared source, and one of the second node alone. The zone was made at midnight of day 1, UTC.
fn zone() -> State {
    let mut state = State::default();
    let mut all = vec![Command::CreateZone {
        zone: zoneward_sectors::ids::ZoneId([1; 16]),
        name: "home".into(),
        owner_fingerprint: Digest([0; 32]),
        owner_public: String::new(),
        owner_sign_public: String::new(),
        sector_min_log2: 31,
        sector_max_log2: 36,
        zstd_level: 3,
        secret_epoch: 1,
    }];
    for i in [1, 2] {
        let (public_key, certificate) = (i.to_string(), String::new());
        all.push(Command::AddNode { node: n(i), name: format!("n{i}"), public_key, certificate });
    }
    all.push(Command::PutSource { source: source(1, &[]) });
    all.push(Command::PutSource { source: source(2, &[2]) });
    all.push(put("daily", |_| {}));
    all.push(Command::Upgrade { level: zoneward_model::commands::LEVEL, devices: 2 });
    for command in all {
        at(&mut state, DAY, &command);
    }
    state
}

fn put(name: &str, change: impl Fn(&mut Schedule)) -> Command {
    let mut schedule = zoneward_model::records::policy::Policy::default().schedules["daily"].clone();
    schedule.time_zone = Some("UTC".into());
    change(&mut schedule);
    Command::PutSchedule { name: name.into(), schedule }
}

fn at(state: &mut State, ms: u64, command: &Command) {
    let index = state.revision + 1;
    let done = apply(state, index, ms, n(1), command).0;
    assert_eq!(done, zoneward_model::CommandOutcome::Done, "{command:?}");
}

fn idle() -> BTreeMap<NodeId, MachineLoad> {
    [1, 2].map(|i| (n(i), MachineLoad { load_percent: Some(3), io_percent: Some(0), ..MachineLoad::default() })).into()
}

fn daily(state: &State, ms: u64, nodes: &BTreeMap<NodeId, MachineLoad>) -> ScheduleStatus {
    look(state, ms, nodes).remove("daily").unwrap()
}

/// How many sources a schedule begins with.
fn begins(stands: &ScheduleStatus) -> Option<usize> {
    match stands {
        ScheduleStatus::Begins(due) => Some(due.sources.len()),
        _ => None,
    }
}

fn run(state: &mut State, ms: u64, due: &DueBackup, id: u8) {
    let command = Command::RunSchedule {
        name: due.name.clone(),
        after_ms: due.after_ms,
        due_ms: due.due_ms,
        checkpoint: Some(CheckpointId([id; 16])),
        sources: due.sources.clone(),
    };
    at(state, ms, &command);
}

/// A source was read for a checkpoint.
fn finish(checkpoint: u8, source: u8) -> Command {
    Command::FinishTask {
        checkpoint: CheckpointId([checkpoint; 16]),
        source: SourceId([source; 16]),
        stats: Default::default(),
        warnings: Vec::new(),
        ground: None,
        entries: 0,
    }
}

/// Runs what is due now, and brings it to its end.
fn run_all(state: &mut State, ms: u64, nodes: &BTreeMap<NodeId, MachineLoad>, id: u8) -> Vec<SourceId> {
    let ScheduleStatus::Begins(due) = daily(state, ms, nodes) else { panic!("{:?}", daily(state, ms, nodes)) };
    run(state, ms, &due, id);
    due.sources.iter().for_each(|s| at(state, ms, &finish(id, s.0[0])));
    at(state, ms, &Command::StoreCheckpoint { checkpoint: CheckpointId([id; 16]) });
    due.sources
}

#[test]
fn a_daily_schedule_runs_exactly_once_a_day() {
    let mut state = zone();
    assert_eq!(daily(&state, DAY, &idle()), ScheduleStatus::Next(DAY + HOUR));
    assert_eq!(daily(&state, DAY + HOUR - 1, &idle()), ScheduleStatus::Next(DAY + HOUR));
    let now = DAY + HOUR;
    let ScheduleStatus::Begins(due) = daily(&state, now, &idle()) else { panic!() };
    assert_eq!(due.sources.len(), 2);
    run(&mut state, now, &due, 1);
    assert_eq!(daily(&state, now + 1, &idle()), ScheduleStatus::Next(2 * DAY + HOUR));
    // A second leader that saw the state of before is refused.
    let again = Command::RunSchedule {
        name: due.name,
        after_ms: due.after_ms,
        due_ms: now + 5,
        checkpoint: None,
        sources: due.sources,
    };
    let index = state.revision + 1;
    let refused = apply(&mut state, index, now + 5, n(2), &again).0;
    assert!(matches!(refused, zoneward_model::CommandOutcome::Refused(_)));
    // Somebody gave it up: that moment is over.
    let mut stopped = state.clone();
    at(&mut stopped, now + 5, &Command::AbandonCheckpoint { checkpoint: CheckpointId([1; 16]) });
    assert_eq!(daily(&stopped, now + 6, &idle()), ScheduleStatus::Next(2 * DAY + HOUR));
    // Three days without power are caught up on once; the one under way comes first.
    let later = 4 * DAY + 5 * HOUR;
    assert_eq!(daily(&state, later, &idle()), ScheduleStatus::Waits(2 * DAY + HOUR, ScheduleWait::Running));
    at(&mut state, later, &Command::AbandonCheckpoint { checkpoint: CheckpointId([1; 16]) });
    assert_eq!(daily(&state, later, &idle()), ScheduleStatus::Next(5 * DAY + HOUR), "it does not begin again at once");
    let mut state = stopped;
    let ScheduleStatus::Begins(due) = daily(&state, later, &idle()) else { panic!() };
    run(&mut state, later, &due, 2);
    assert_eq!(daily(&state, later + 1, &idle()), ScheduleStatus::Next(5 * DAY + HOUR));
}

#[test]
fn a_checkpoint_made_from_stored_data_does_not_satisfy_a_schedule() {
    let mut state = zone();
    let sources = vec![SourceId([1; 16]), SourceId([2; 16])];
    let (checkpoint, rewrite) = (CheckpointId([1; 16]), CheckpointId([2; 16]));
    let open = Command::OpenCheckpoint {
        checkpoint,
        checkpoint_kind: CheckpointKind::Incremental,
        sources: sources.clone(),
        allow_empty: false,
    };
    at(&mut state, DAY + HOUR / 2, &open);
    [1, 2].iter().for_each(|s| at(&mut state, DAY + HOUR / 2, &finish(1, *s)));
    at(&mut state, DAY + HOUR / 2, &Command::StoreCheckpoint { checkpoint });
    let now = DAY + HOUR + 1;
    at(&mut state, now, &Command::OpenRewrite { checkpoint: rewrite, max_waste: None, owner: None });
    assert_eq!(begins(&daily(&state, now, &idle())), Some(2));
    [1, 2].iter().for_each(|s| at(&mut state, now, &finish(2, *s)));
    at(&mut state, now, &Command::StoreCheckpoint { checkpoint: rewrite });
    assert_eq!(begins(&daily(&state, now, &idle())), Some(2));
}

#[test]
fn a_manual_backup_after_the_due_time_satisfies_a_schedule() {
    let mut state = zone();
    let open = Command::OpenCheckpoint {
        checkpoint: CheckpointId([1; 16]),
        checkpoint_kind: CheckpointKind::Incremental,
        sources: vec![SourceId([1; 16]), SourceId([2; 16])],
        allow_empty: false,
    };
    let now = DAY + HOUR + 60_000;
    at(&mut state, now, &open);
    assert_eq!(daily(&state, now, &idle()), ScheduleStatus::Next(2 * DAY + HOUR));
    // Given up by hand, it was no backup, and the schedule's own is still to come.
    at(&mut state, now, &Command::AbandonCheckpoint { checkpoint: CheckpointId([1; 16]) });
    assert_eq!(begins(&daily(&state, now, &idle())), Some(2));
}

#[test]
fn a_schedule_waits_a_limited_time_for_idle_nodes() {
    let mut state = zone();
    at(&mut state, DAY, &put("daily", |s| s.sources = vec![SourceId([2; 16])]));
    let mut nodes = idle();
    nodes.get_mut(&n(2)).unwrap().load_percent = Some(90);
    let due = DAY + HOUR;
    assert_eq!(daily(&state, due, &nodes), ScheduleStatus::Waits(due, ScheduleWait::Idle));
    assert_eq!(daily(&state, due + 6 * HOUR - 1, &nodes), ScheduleStatus::Waits(due, ScheduleWait::Idle));
    assert_eq!(begins(&daily(&state, due + 6 * HOUR, &nodes)), Some(1));
    // Disks count as well; what a machine does not tell does not.
    let mut nodes = idle();
    nodes.get_mut(&n(2)).unwrap().io_percent = Some(21);
    assert_eq!(daily(&state, due, &nodes), ScheduleStatus::Waits(due, ScheduleWait::Idle));
    nodes.insert(n(2), MachineLoad::default());
    assert_eq!(begins(&daily(&state, due, &nodes)), Some(1));
    // The shared source alone needs only one idle node.
    let mut state = zone();
    at(&mut state, DAY, &put("daily", |s| s.sources = vec![SourceId([1; 16])]));
    nodes.get_mut(&n(1)).unwrap().load_percent = Some(99);
    assert_eq!(begins(&daily(&state, due, &nodes)), Some(1));
}

#[test]
fn a_node_on_battery_or_away_leaves_its_sources_for_the_next_time() {
    let mut state = zone();
    let due = DAY + HOUR;
    let mut nodes = idle();
    nodes.get_mut(&n(2)).unwrap().on_battery = Some(true);
    assert_eq!(begins(&daily(&state, due, &nodes)), Some(1), "only what the other node can read");
    nodes.get_mut(&n(1)).unwrap().metered = Some(true);
    assert_eq!(daily(&state, due, &nodes), ScheduleStatus::Waits(due, ScheduleWait::Nodes));
    let conditions = Conditions { on_battery: true, on_metered: true, ..Conditions::default() };
    at(&mut state, DAY, &Command::SetConditions { conditions });
    assert_eq!(begins(&daily(&state, due, &nodes)), Some(2));
    let away = BTreeMap::from([(n(1), MachineLoad::default())]);
    assert_eq!(begins(&daily(&state, due, &away)), Some(1));
    assert_eq!(daily(&state, due, &BTreeMap::new()), ScheduleStatus::Waits(due, ScheduleWait::Nodes));
    // A node that drains takes on nothing.
    at(&mut state, DAY, &Command::SetNode { node: n(2), name: None, standing: Some(MemberState::Draining) });
    assert_eq!(begins(&daily(&state, due, &idle())), Some(1));
}

#[test]
fn a_source_that_was_away_is_backed_up_when_its_device_is_back() {
    let mut state = zone();
    let away = BTreeMap::from([(n(1), MachineLoad::default())]);
    let (one, two) = (SourceId([1; 16]), SourceId([2; 16]));
    assert_eq!(run_all(&mut state, DAY + HOUR, &away, 1), [one]);
    assert_eq!(daily(&state, DAY + 2 * HOUR, &away), ScheduleStatus::Waits(DAY + HOUR, ScheduleWait::Nodes));
    // Back at noon, it is backed up at once, and alone; then all go on together.
    assert_eq!(run_all(&mut state, DAY + 12 * HOUR, &idle(), 2), [two]);
    assert_eq!(daily(&state, DAY + 13 * HOUR, &idle()), ScheduleStatus::Next(2 * DAY + HOUR));
    assert_eq!(run_all(&mut state, 2 * DAY + HOUR, &idle(), 3), [one, two]);
}

/// A checkpoint of one source that is opened, and brought to its end if it is to be.
fn back_up(state: &mut State, ms: u64, id: u8, source: u8, ends: bool) {
    let (checkpoint, sources) = (CheckpointId([id; 16]), vec![SourceId([source; 16])]);
    let checkpoint_kind = CheckpointKind::Incremental;
    at(state, ms, &Command::OpenCheckpoint { checkpoint, checkpoint_kind, sources, allow_empty: false });
    if ends {
        at(state, ms, &finish(id, source));
        at(state, ms, &Command::StoreCheckpoint { checkpoint });
    }
}

#[test]
fn a_device_that_can_do_nothing_keeps_no_later_schedule_from_its_time() {
    let mut state = zone();
    // The first by name is of the second device alone.
    at(&mut state, DAY, &put("a", |s| s.sources = vec![SourceId([2; 16])]));
    at(&mut state, DAY, &put("daily", |s| s.sources = vec![SourceId([1; 16])]));
    let begins = |nodes: &BTreeMap<NodeId, MachineLoad>| due(&state, DAY + HOUR, nodes).map(|d| d.name);
    assert_eq!(begins(&idle()).as_deref(), Some("a"));
    let able =
        backup_queue::able(&idle(), &|id| if id == n(2) { NodeReadiness::NoTarget } else { NodeReadiness::Able });
    assert_eq!(begins(&able).as_deref(), Some("daily"));
    assert_eq!(begins(&backup_queue::able(&idle(), &|_| NodeReadiness::NoTarget)), None);
}

#[test]
fn a_schedule_keeps_to_its_time_when_the_checkpoint_that_it_made_was_forgotten() {
    let mut state = zone();
    at(&mut state, DAY, &put("daily", |s| s.cron = "0 1 1 * *".into()));
    let (february, march) = (31 * DAY + HOUR, 59 * DAY + HOUR);
    assert_eq!(run_all(&mut state, february, &idle(), 1).len(), 2);
    // Others follow, which take over what it read.
    for id in 2..5 {
        back_up(&mut state, february + u64::from(id) * DAY, id, 2, true);
    }
    state.checkpoints.remove(&CheckpointId([1; 16]));
    assert_eq!(daily(&state, february + 9 * DAY, &idle()), ScheduleStatus::Next(march));
    assert_eq!(begins(&daily(&state, march, &idle())), Some(2));
}

/// The second device makes its first backup, which takes days, and naps.
#[test]
fn a_source_is_overdue_only_if_it_could_begin() {
    let mut state = zone();
    for i in [1, 3] {
        at(&mut state, DAY, &Command::PutSource { source: source(i, &[1]) });
    }
    at(&mut state, DAY, &put("daily", |s| s.window = Some(DailyWindow { from_min: 0, to_min: 5 * 60 })));
    let night = |day: u64| day * DAY + HOUR;
    let first = BTreeMap::from([(n(1), MachineLoad::default())]);
    for (id, source) in [(1, 1), (2, 3)] {
        back_up(&mut state, night(1) + 1, id, source, true);
    }
    back_up(&mut state, night(1) + 2, 3, 2, false);
    let wanted = |state: &State, ms, nodes: &BTreeMap<NodeId, MachineLoad>| overdue(state, ms, nodes).len();
    assert_eq!(wanted(&state, night(2), &first), 2);
    assert_eq!(wanted(&state, night(2) + 8 * HOUR, &first), 0, "outside of the window");
    let poor = BTreeMap::from([(n(1), MachineLoad { on_battery: Some(true), ..MachineLoad::default() })]);
    assert_eq!(wanted(&state, night(2), &poor), 0);
    assert_eq!(wanted(&state, night(2), &BTreeMap::new()), 0);
}

#[test]
fn a_source_that_could_not_be_read_has_had_its_turn_and_one_that_was_away_has_not() {
    for (code, next) in [(RefusedSource::GONE, None), (RefusedSource::AWAY, Some(1))] {
        let mut state = zone();
        let now = DAY + HOUR;
        let ScheduleStatus::Begins(due) = daily(&state, now, &idle()) else { panic!() };
        run(&mut state, now, &due, 1);
        let refused = RefusedSource { source: SourceId([2; 16]), code, why: "it was not there".into() };
        let checkpoint = CheckpointId([1; 16]);
        for command in
            [Command::RefuseTask { checkpoint, refused }, finish(1, 1), Command::StoreCheckpoint { checkpoint }]
        {
            at(&mut state, now, &command);
        }
        assert_eq!(begins(&daily(&state, now + 1, &idle())), next, "{code}");
    }
}

/// A clock was years ahead and is right now. The zone's time cannot go back as long as an older node is in it.
#[test]
fn a_schedule_goes_on_though_the_state_lies_years_ahead() {
    let mut state = zone();
    let ahead = 3650 * DAY;
    run_all(&mut state, ahead, &idle(), 1);
    at(&mut state, ahead, &put("daily", |s| s.cron = "0 2 * * *".into()));
    let mut nights = 0;
    for hour in 0..24 * 7 {
        let now = 10 * DAY + hour * HOUR;
        // Each node sees the time pass.
        for node in [1, 2] {
            let (index, credit_ms) = (state.revision + 1, 1000 + hour * HOUR);
            apply(&mut state, index, now, n(node), &Command::Credit { credit_ms });
        }
        if begins(&daily(&state, now, &idle())).is_some() {
            run_all(&mut state, now, &idle(), 10 + hour as u8);
            nights += 1;
        }
    }
    assert_eq!(nights, 7);
}

/// The same while the other device is away, so that no trusted time is told.
#[test]
fn a_schedule_goes_on_by_what_its_node_saw_where_neither_dates_nor_credit_tell() {
    let (mut state, mut seen) = (zone(), FirstSeen::default());
    assert_eq!(seen.dated(&state, DAY), None, "its dates are right");
    run_all(&mut state, 3650 * DAY, &idle(), 1);
    let mut nights = 0;
    for hour in 0..24 * 4 {
        let now = 10 * DAY + hour * HOUR;
        let dated = seen.dated(&state, now).unwrap();
        let ScheduleStatus::Begins(due) = daily(&dated, now, &idle()) else { continue };
        let id = 10 + hour as u8;
        run(&mut state, now, &due, id);
        due.sources.iter().for_each(|s| at(&mut state, now, &finish(id, s.0[0])));
        at(&mut state, now, &Command::StoreCheckpoint { checkpoint: CheckpointId([id; 16]) });
        nights += 1;
    }
    assert_eq!(nights, 4);
}

#[test]
fn schedules_obey_windows_time_zones_and_pauses() {
    let mut state = zone();
    let put_daily = |state: &mut State, change: &dyn Fn(&mut Schedule)| at(state, DAY, &put("daily", change));
    put_daily(&mut state, &|s| s.window = Some(DailyWindow { from_min: 23 * 60, to_min: 5 * 60 }));
    assert_eq!(begins(&daily(&state, DAY + HOUR, &idle())), Some(2));
    assert_eq!(daily(&state, DAY + 6 * HOUR, &idle()), ScheduleStatus::Waits(DAY + HOUR, ScheduleWait::Window));
    assert_eq!(begins(&daily(&state, DAY + 23 * HOUR, &idle())), Some(2));
    // One o'clock in Shanghai is seventeen o'clock the day before, in Greenwich.
    put_daily(&mut state, &|s| s.time_zone = Some("Asia/Shanghai".into()));
    assert_eq!(daily(&state, DAY, &idle()), ScheduleStatus::Next(DAY + 17 * HOUR));
    put_daily(&mut state, &|s| s.paused = true);
    assert_eq!(daily(&state, DAY + HOUR, &idle()), ScheduleStatus::Paused);
    put_daily(&mut state, &|s| s.cron = "soon".into());
    assert!(matches!(daily(&state, DAY + HOUR, &idle()), ScheduleStatus::Unreadable(_)));
    // A schedule that is set again skips the runs that were due before.
    let mut state = zone();
    at(&mut state, 3 * DAY + 2 * HOUR, &put("daily", |_| {}));
    assert_eq!(daily(&state, 3 * DAY + 3 * HOUR, &idle()), ScheduleStatus::Next(4 * DAY + HOUR));
}

#[test]
fn a_zone_without_sources_waits_for_them() {
    let mut state = zone();
    for i in [1, 2] {
        at(&mut state, DAY, &Command::RemoveSource { source: SourceId([i; 16]) });
    }
    assert_eq!(daily(&state, DAY + HOUR, &idle()), ScheduleStatus::Waits(DAY + HOUR, ScheduleWait::Sources));
}

#[test]
fn a_schedule_outside_its_own_window_is_reported() {
    let mut state = zone();
    let meets = |state: &mut State, cron: &str, window: Option<(u16, u16)>| {
        let change = |s: &mut Schedule| {
            s.cron = cron.into();
            s.time_zone = Some("UTC".into());
            s.window = window.map(|(from_min, to_min)| DailyWindow { from_min, to_min });
        };
        at(state, 3 * DAY, &put("daily", change));
        meets_window(&state.policy.schedules["daily"], 5 * DAY)
    };
    for (cron, window, wanted) in [
        ("0 3 * * *", None, true),
        ("0 3 * * *", Some((180, 181)), true),
        ("0 3 * * *", Some((181, 180)), false),
        ("0 3 * * *", Some((22 * 60, 2 * 60)), false),
        ("0 3 * * *", Some((22 * 60, 4 * 60)), true),
        ("0 */4 * * *", Some((20 * 60, 7 * 60)), true),
        ("30 12 29 2 *", Some((0, 12 * 60)), false),
        ("30 12 29 2 *", Some((12 * 60, 13 * 60)), true),
        ("* 9-17 * * *", Some((18 * 60, 6 * 60)), false),
        ("* * * * *", Some((1439, 1440)), true),
    ] {
        assert_eq!(meets(&mut state, cron, window), wanted, "{cron} {window:?}");
    }
}

#[test]
fn cron_lines_are_read_or_said_to_be_wrong() {
    for good in ["0 1 * * *", "*/15 8-18 * * MON-FRI", "0 3 1,15 * *"] {
        assert!(parse(good, Some("Europe/Berlin")).is_ok(), "{good}");
        assert!(parse(good, None).is_ok(), "{good}");
    }
    for bad in ["", "0 1 * *", "0 1 * * * *", "61 1 * * *", "0 25 * * *", "0 0 30 2 *", "a b c d e", "0 1 * * * UTC"] {
        assert!(parse(bad, None).is_err(), "{bad}");
    }
    assert!(parse("0 1 * * *", Some("Mars/Olympus")).is_err());
    for never in ["0 0 30 2 *", "0 0 31 4,6 *"] {
        assert_eq!(parse(never, None).err().unwrap(), "it never runs: no month has such a day");
    }
    assert!(parse("0 0 29 2 *", Some("UTC")).is_ok(), "now and then it does");
    assert_eq!(minute_of_day(25 * HOUR + 120_000, Some("UTC")), 62);
}

/// The numbers of the sources that the daily schedule begins with.
fn begun_sources(state: &State, ms: u64, nodes: &BTreeMap<NodeId, MachineLoad>) -> Vec<u8> {
    due(state, ms, nodes).into_iter().flat_map(|due| due.sources).map(|s| s.0[0]).collect()
}

/// Runs the daily schedule for one source.
fn run_for(state: &mut State, ms: u64, source: u8, id: u8) {
    let due = DueBackup { sources: vec![SourceId([source; 16])], ..due(state, ms, &idle()).unwrap() };
    run(state, ms, &due, id);
}

#[test]
fn a_backup_of_three_days_runs_beside_nightly_ones_and_can_be_stopped() {
    let (mut state, noon) = (zone(), |day: u8| u64::from(day) * DAY + 12 * HOUR);
    let night = |state: &mut State, day| {
        run_for(state, noon(day), 1, day);
        at(state, noon(day), &finish(day, 1));
        at(state, noon(day), &Command::StoreCheckpoint { checkpoint: CheckpointId([day; 16]) });
    };
    run_for(&mut state, noon(1), 2, 9);
    for day in 1..=3 {
        assert_eq!(begun_sources(&state, noon(day), &idle()), [1]);
        night(&mut state, day);
    }
    let (mut stopped, checkpoint) = (state.clone(), CheckpointId([9; 16]));
    at(&mut state, noon(3), &finish(9, 2));
    at(&mut state, noon(3), &Command::StoreCheckpoint { checkpoint });
    assert_eq!(begun_sources(&state, noon(3), &idle()), [2], "its content is two days old");

    at(&mut stopped, noon(3), &Command::AbandonCheckpoint { checkpoint });
    assert_eq!(due(&stopped, noon(3), &idle()), None);
    night(&mut stopped, 4);
    assert_eq!(begun_sources(&stopped, noon(4), &idle()), [2], "a stop lasts until the next moment only");
}

#[test]
fn a_busy_device_delays_only_its_own_sources() {
    let (state, mut nodes) = (zone(), idle());
    nodes.insert(n(2), MachineLoad { load_percent: Some(99), ..MachineLoad::default() });
    let ScheduleStatus::Next(moment) = daily(&state, DAY, &nodes) else { panic!() };
    assert_eq!(begun_sources(&state, moment, &nodes), [1]);
}

#[test]
fn minor_sources_follow_the_important_ones_and_never_starve() {
    let (mut state, [important, minor]) = (zone(), [1, 2].map(|i| SourceId([i; 16])));
    at(&mut state, DAY, &Command::PutSource { source: Source { priority: -1, ..source(2, &[2]) } });
    // On the second day, the important backup leaves no time for the other.
    for (id, (day, wanted)) in (1..).zip([(1, important), (1, minor), (2, important), (3, minor), (3, important)]) {
        assert_eq!(run_all(&mut state, day * DAY + HOUR + u64::from(id), &idle(), id), [wanted]);
    }
    at(&mut state, 4 * DAY, &put("daily", |s| s.together = true));
    assert_eq!(run_all(&mut state, 4 * DAY + HOUR, &idle(), 9), [important, minor]);
}

#[test]
fn a_source_stays_due_until_one_of_its_targets_is_back() {
    let (mut state, target) = (zone(), TargetId([1; 16]));
    let (name, url, alias) = ("usb".into(), "file:///usb".into(), ZoneAlias([1; 16]));
    at(&mut state, DAY, &Command::AddTarget { target, name, url, alias, domain: None, credentials: None });
    at(&mut state, DAY, &Command::PutSource { source: Source { targets: [target].into(), ..source(2, &[2]) } });
    assert_eq!(run_all(&mut state, DAY + HOUR, &idle(), 1), [SourceId([1; 16])]);
    assert_eq!(daily(&state, DAY + 2 * HOUR, &idle()), ScheduleStatus::Waits(DAY + HOUR, ScheduleWait::Nodes));
    at(&mut state, DAY + 2 * HOUR, &Command::Reach { targets: vec![target] });
    assert_eq!(run_all(&mut state, DAY + 2 * HOUR, &idle(), 2), [SourceId([2; 16])]);
}
