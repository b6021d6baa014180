use std::fs;

use serde_json::json;
use zoneward_base::message::Text;
use zoneward_model::records::{RefusedSource, Task};
use zoneward_sectors::ids::{CopyId, SectorId, SourceId, TargetId};

use super::*;
use crate::health::issues::fixtures::{House, add_checkpoint};

fn outcomes(past: &ActivityLog) -> Vec<Outcome> {
    let outcome =
        |line: &ActivityLine| if let ActivityEvent::Backup { outcome, .. } = line.event { Some(outcome) } else { None };
    past.read(|lines| lines.iter().filter_map(outcome).collect())
}

#[test]
fn a_days_problem_ends_when_any_backup_reads_its_source() {
    let home = tempfile::tempdir().unwrap();
    let mut state = House::new().state;
    let now = now_ms();
    state.checkpoints.clear();
    // The last one is beyond those that a line names.
    let ids = Vec::from_iter((11..=15).map(|n| SourceId([n; 16])));
    for id in &ids {
        state.sources.insert(*id, Source::new(*id, format!("/{id}").into_bytes(), Vec::new()));
    }
    let mut at_ms = now - 10;
    let mut after = |read: &[SourceId], refused: &[SourceId]| {
        at_ms += 1;
        let c = add_checkpoint(&mut state, at_ms);
        c.tasks = read.iter().map(|id| Task::new(*id, TaskState::Done, Vec::new(), at_ms)).collect();
        c.refused = refused
            .iter()
            .map(|id| RefusedSource { source: *id, code: RefusedSource::EMPTY, why: Text::default() })
            .collect();
        let past = ActivityLog::new(home.path());
        past.catch_up(&state);
        past.read(days::outcome_of)
    };
    assert_eq!(after(&[], &ids[4..]), Some(Outcome::Failed));
    assert_eq!(after(&ids[..4], &[]), Some(Outcome::Partial));
    assert_eq!(after(&ids, &[]), Some(Outcome::Done));
    assert_eq!(after(&ids[1..], &ids[..1]), Some(Outcome::Partial));
    assert_eq!(after(&ids[..1], &[]), Some(Outcome::Done));
}

#[test]
fn each_backup_is_noted_once_and_outlives_its_checkpoint() {
    let (home, mut state, now) = (tempfile::tempdir().unwrap(), House::new().state, now_ms());
    state.checkpoints.clear();
    let refused = |code| vec![RefusedSource { source: SourceId([2; 16]), code, why: Text::default() }];
    add_checkpoint(&mut state, now - 6);
    add_checkpoint(&mut state, now - 5).tasks[0].stats.unread = 3;
    add_checkpoint(&mut state, now - 4).state = CheckpointState::Abandoned;
    for (at, code) in [(now - 3, RefusedSource::EMPTY), (now - 2, RefusedSource::AWAY)] {
        let c = add_checkpoint(&mut state, at);
        (c.tasks[0].state, c.refused) = (TaskState::Carried, refused(code));
    }
    add_checkpoint(&mut state, now - 1).state = CheckpointState::Running;
    let expected = [Outcome::Done, Outcome::Partial, Outcome::Stopped, Outcome::Failed];
    for _restart in 0..2 {
        let past = ActivityLog::new(home.path());
        past.catch_up(&state);
        assert_eq!(outcomes(&past), expected);
    }
    let past = ActivityLog::new(home.path());
    past.catch_up(&State::default());
    assert_eq!(outcomes(&past), expected);

    for end in [CheckpointState::Running, CheckpointState::Stored, CheckpointState::Published] {
        state.checkpoints.values_mut().filter(|c| c.started_ms == now - 1).for_each(|c| c.state = end);
        state.revision += 1;
        past.catch_up(&state);
    }
    assert_eq!(outcomes(&past)[expected.len()..], [Outcome::Done], "one that ran at the last look");
}

#[test]
fn a_line_that_was_cut_costs_only_itself() {
    let (home, event) = (tempfile::tempdir().unwrap(), |to| ActivityEvent::Level { from: None, to });
    ActivityLog::new(home.path()).note(event(1));
    let file = ACTIVITY_LOG.path(home.path());
    fs::write(&file, [fs::read(&file).unwrap(), b"{\"at_ms\":1".into()].concat()).unwrap();
    ActivityLog::new(home.path()).note(event(2));
    let events = ActivityLog::new(home.path()).read(|lines| lines.iter().map(|l| l.event.clone()).collect::<Vec<_>>());
    assert_eq!(events, [event(1), event(2)]);
}

#[test]
fn the_file_stays_within_its_size_and_keeps_the_newest() {
    let (home, now) = (tempfile::tempdir().unwrap(), now_ms());
    let past = ActivityLog { len_max: 2000, ..ActivityLog::new(home.path()) };
    for n in 0..200 {
        past.note_all(vec![ActivityLine::new(now + n, ActivityEvent::SignIn { browser: n.to_string() })]);
        assert!(fs::metadata(ACTIVITY_LOG.path(home.path())).unwrap().len() <= 2000);
    }
    let kept =
        ActivityLog::new(home.path()).read(|lines| lines.iter().map(|line| line.at_ms - now).collect::<Vec<_>>());
    assert!(kept.len() > 20 && kept.iter().rev().copied().eq((0..200).rev().take(kept.len())), "{kept:?}");
}

#[test]
fn a_clock_that_jumps_costs_one_day_and_old_days_still_go() {
    let (home, now) = (tempfile::tempdir().unwrap(), now_ms());
    let line = |at_ms| ActivityLine::new(at_ms, ActivityEvent::Level { from: None, to: 1 });
    let kept = || ActivityLog::new(home.path()).read(|lines| lines.iter().map(|line| line.at_ms).collect::<Vec<_>>());
    // These were noted before the clock jumped three years ahead.
    let before: Vec<_> = (0..DAYS_MAX + 7).map(|day| now - 1600 * DAY_MS + day * DAY_MS).collect();
    fs::write(ACTIVITY_LOG.path(home.path()), before.iter().flat_map(|at| line(*at).text()).collect::<Vec<_>>())
        .unwrap();
    let past = ActivityLog::new(home.path());
    past.note_all(vec![line(now)]);
    assert_eq!(kept(), [&before[8..], &[now]].concat());

    let put_right = before.last().unwrap() + 1;
    past.note_all(vec![line(put_right)]);
    assert_eq!(kept(), [&before[8..], &[put_right, now]].concat());
}

#[test]
fn damage_gets_a_line_once_it_is_healed_and_a_long_repair_is_one_row() {
    let (home, mut state, now) = (tempfile::tempdir().unwrap(), House::new().state, now_ms());
    state.checkpoints.clear();
    let (usb, other, digest) = (TargetId([1; 16]), TargetId([2; 16]), zoneward_sectors::crypto::sha256(&[]));
    let mut after = |sector: u8, target: TargetId, how: &str, stored_ms: u64| {
        let (sector, id) = (SectorId([sector; 16]), CopyId([state.copies.len() as u8; 16]));
        let raw = json!({
            "id": sector, "checkpoint": sector, "class_log2": 20, "system": false, "state": "sealed", "raw_len": 0,
            "tar_len": 0, "index": [0, 0], "seek_table": [0, 0], "entries": 0, "min_priority": 0, "copies_wanted": 2,
            "created_ms": 0,
        });
        let copy = json!({
            "id": id, "sector": sector, "target": target, "alias": id, "state": how, "header": "", "header_hash": digest,
            "sealed_dek": "", "stored_len": 0, "opened_ms": 0, "stored_ms": now + stored_ms,
        });
        state.sectors.insert(sector, serde_json::from_value(raw).unwrap());
        state.copies.insert(id, serde_json::from_value(copy).unwrap());
        // Each look is that of a new start.
        let past = ActivityLog::new(home.path());
        past.catch_up(&state);
        let row = |line: ActivityLine| match line.event {
            ActivityEvent::Repair { target_name, copies, .. } => format!("{target_name} {copies} {}", line.at_ms - now),
            event => panic!("{event:?}"),
        };
        past.read(|all| {
            all.chunk_by(ActivityLine::is_continued_by).filter_map(ActivityLine::joined).map(row).collect::<Vec<_>>()
        })
    };
    assert_eq!(after(1, usb, "damaged", 1), [""; 0]);
    assert_eq!(after(1, other, "stored", 2), [""; 0]);
    assert_eq!(after(1, usb, "stored", 3), ["usb 1 3"]);
    assert_eq!(after(2, usb, "lost", 1), ["usb 1 3"]);
    assert_eq!(after(2, usb, "stored", 4), ["usb 2 4"]);
}
