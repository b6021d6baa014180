//! Records that are easy to forget on their way through the store.

use std::collections::BTreeSet;

use serde_json::Value;
use zoneward_model::commands::Command;
use zoneward_model::limits::TOKEN_MS_MAX;
use zoneward_model::records::system_data::SystemForm;
use zoneward_model::records::{CheckpointKind, State};
use zoneward_model::samples::{self as s, all_done};

use crate::store::{Store, rows};

const DAY: u64 = 86_400_000;
/// A time in 2027.
const NOW: u64 = 1_800_000_000_000;

#[test]
fn the_list_of_changes_survives_the_store() {
    let mut state = s::state_after(&s::begin());
    for n in 1..=3 {
        all_done(&mut state, &s::backup(n, CheckpointKind::Incremental, 1, n == 1));
        let mut open = s::open_sector(100 + n, n, true, 3);
        if let Command::OpenSector { form, .. } = &mut open {
            *form = Some(SystemForm::Whole { revision: state.revision });
        }
        all_done(&mut state, &[open, s::open_copy(100 + n, 100 + n, 1), s::seal(100 + n, 100 + n, &[])]);
    }
    assert_ne!(state.changes, State::default().changes);
    let mut loader = rows::StateLoader::default();
    for row in rows::all(&state) {
        loader.put(&rows::key(&row), rows::value(&state, &row).unwrap().as_deref()).unwrap();
    }
    assert_eq!(loader.finish().unwrap().changes, state.changes);
}

#[test]
fn marks_of_versions_their_deletion_and_an_erasure_survive_the_store() {
    let state = s::two_histories();
    let mut commands = vec![
        s::forget_versions(&[s::version(1, 1), s::version(2, 4)]),
        s::erase_by(&state, &s::owner(), s::erasure_order(s::erasure(1), s::source(1), "a", false)),
        Command::Credit { credit_ms: 7 * DAY },
    ];
    commands.extend(s::backup(11, CheckpointKind::Full, 1, true));
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("zone.redb");
    let mut store = Store::seed(&path, state, s::node()).unwrap();
    for command in commands {
        store.propose(NOW, s::node(), command).unwrap();
        let expected = store.state().clone();
        drop(store);
        store = Store::open(&path).unwrap();
        assert_eq!(*store.state(), expected);
    }
    assert!(store.state().task_at(s::version(2, 5)).is_none());
}

/// Calls `f` with each number of a document whose name ends in `_ms`.
fn each_time(v: &mut Value, f: &mut dyn FnMut(&str, &mut u64)) {
    match v {
        Value::Array(all) => all.iter_mut().for_each(|v| each_time(v, f)),
        Value::Object(all) => {
            for (name, v) in all {
                match v.as_u64().filter(|_| name.ends_with("_ms")) {
                    Some(mut ms) => {
                        f(name, &mut ms);
                        *v = ms.into();
                    }
                    None => each_time(v, f),
                }
            }
        }
        _ => {}
    }
}

/// A new field with a time is found here, if the samples set it.
#[test]
fn no_record_has_a_future_date_after_redating() {
    let mut doc = serde_json::to_value(s::state()).unwrap();
    // Trusted time is no date, which `until_ms` of former rules is too, and `paid_until_ms` is as the person entered
    // it.
    let dates = |name: &str| !matches!(name, "credit_ms" | "until_ms" | "paid_until_ms");
    let mut names = BTreeSet::new();
    each_time(&mut doc, &mut |name, ms| {
        if dates(name) {
            *ms = NOW + 3650 * DAY;
            names.insert(name.to_owned());
        }
    });
    for name in ["started_ms", "stored_ms", "expires_ms", "begun_ms", "as_of_ms", "read_ms", "added_ms", "time_ms"] {
        assert!(names.contains(name), "the samples have no {name}");
    }
    let state: State = serde_json::from_value(doc).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("zone.redb");
    let mut store = Store::seed(&path, state, s::node()).unwrap();
    store.propose(NOW, s::node(), Command::Redate { to_ms: NOW }).unwrap();
    let mut doc = serde_json::to_value(store.state()).unwrap();
    each_time(&mut doc, &mut |name, ms| {
        let latest = if name == "expires_ms" { NOW + TOKEN_MS_MAX } else { NOW };
        assert!(!dates(name) || name == "stamped_ms" || *ms <= latest, "{name} is still {ms}");
    });
    // The store has written every record that changed.
    let expected = store.state().clone();
    drop(store);
    assert_eq!(*Store::open(&path).unwrap().state(), expected);
}
