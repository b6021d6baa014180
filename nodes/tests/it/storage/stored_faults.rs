//! `check` finds faults that only a whole chain of layers shows. This release stores none of them, so the tests edit
//! the state.

use std::fs;

use serde_json::json;
use zoneward_consensus::store::Store;
use zoneward_model::records::State;

use crate::support::{Bench, ended_with, last_json, settled};

fn edit_state(b: &Bench, edit: impl FnOnce(&mut State)) {
    let path = b.path("zone/zone.redb");
    let store = Store::open(&path).unwrap();
    let node = store.node().unwrap();
    let mut state = store.state().clone();
    drop(store);
    edit(&mut state);
    fs::remove_file(&path).unwrap();
    Store::seed(&path, state, node).unwrap();
}

/// Backs up after adding and deleting these files. Each has ten bytes.
fn back_up(b: &Bench, added: &[&str], deleted: &[&str]) {
    for name in added {
        b.write(&format!("src/{name}"), "0123456789");
        settled(&b.path("src").join(name));
    }
    for name in deleted {
        fs::remove_file(b.path("src").join(name)).unwrap();
    }
    b.expect(0, &["backup", "src"]);
}

#[test]
fn check_names_exactly_the_backups_that_hold_a_home() {
    let b = Bench::with_zone();
    back_up(&b, &["bob/home.lock", "bob/secrets/key"], &[]);
    back_up(&b, &[], &["bob/home.lock"]);
    back_up(&b, &["bob/zone.redb"], &[]);
    back_up(&b, &["letter"], &[]);
    back_up(&b, &[], &["bob/zone.redb"]);
    assert_eq!(b.json(&["check"])["secrets"], json!([]));
    // Without the second layer, the lock was never deleted.
    edit_state(&b, |state| {
        for id in Vec::from_iter(state.history().filter(|c| c.seq > 2).map(|c| c.id)) {
            state.checkpoints.get_mut(&id).unwrap().tasks[0].layers.remove(1);
        }
    });
    assert_eq!(b.json(&["check"])["secrets"], json!([{"path": b.arg("src/bob"), "checkpoints": [3, 4]}]));
}

#[test]
fn check_finds_a_hole_that_only_an_older_backup_of_a_log_has() {
    let b = Bench::with_zone();
    back_up(&b, &["base/b.000001+1/whole", "log/b.000001+0", "marks/b.000001+10+1"], &[]);
    back_up(&b, &["log/b.000001+20", "marks/b.000001+30+2"], &[]);
    back_up(&b, &["log/b.000001+10"], &[]);
    back_up(&b, &[], &["log/b.000001+20"]);
    back_up(&b, &["log/b.000001+20"], &[]);
    edit_state(&b, |state| state.sources.values_mut().next().unwrap().path = b"mariadb://shop".to_vec());
    let done = b.run(&["--json", "check"]);
    let said = ended_with(5, &done);
    assert_eq!(last_json(&done)["findings"].as_array().unwrap().len(), 2, "{said}");
    for at in [10, 20] {
        assert!(said.contains(&format!("mariadb://shop: its log has a gap at b.000001+{at:012}")), "{said}");
    }
}
