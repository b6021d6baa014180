//! A head is only replaced by the zone that wrote it, and the zone never guesses which head a target shows.

use std::fs;

use crate::support::{Bench, copy_all, daemon, noise, pointer, sector_files, settled, text, tree, until};

/// A zone with the targets `a` and `b`, and no backup.
fn empty_zone(options: &[&str]) -> Bench {
    let b = Bench::new();
    b.expect(0, &[&["init", "--target", "a", "--sector-min", "1MiB", "--passphrase-on-targets"], options].concat());
    b.expect(0, &["target", "set", "first", "--name", "a"]);
    b.expect(0, &["schedule", "set", "daily", "--pause"]);
    b.expect(0, &["target", "add", "b", "--name", "b"]);
    write(&b, 1);
    b.expect(0, &["source", "add", "src"]);
    b
}

/// Both targets have checkpoint 1.
fn zone() -> Bench {
    let b = empty_zone(&[]);
    b.expect(0, &["backup"]);
    b
}

fn write(b: &Bench, round: u64) {
    let name = format!("src/{round}");
    b.write(&name, noise(round, 20_000));
    settled(&b.path(&name));
}

#[track_caller]
fn back_up(b: &Bench, round: u64, code: i32) -> String {
    write(b, round);
    b.expect(code, &["backup"])
}

fn unplug(b: &Bench, target: &str) {
    fs::rename(b.path(target), b.path(&format!("{target}.away"))).unwrap();
}

fn plug_in(b: &Bench, target: &str) {
    fs::rename(b.path(&format!("{target}.away")), b.path(target)).unwrap();
}

fn head(b: &Bench, target: &str) -> Vec<u8> {
    fs::read(pointer(&b.path(target))).unwrap()
}

/// The checkpoint that `status` says a target restores alone.
fn claim(b: &Bench, target: &str) -> Option<u64> {
    let status = b.status();
    let row = status["restores"].as_array().unwrap().iter().find(|row| row["target"] == target).unwrap();
    row["sources"][0]["checkpoint"].as_u64()
}

/// Recovers from `b` alone, and compares the result with the source.
#[track_caller]
fn b_restores_source(b: &Bench) {
    b.expect(0, &["--home", "proof", "recover", "--target", "b", "--only-this-target", "--to", "out"]);
    assert!(tree(&b.restored("out")) == tree(&b.path("src")));
}

fn lose_state_and_recover(b: &Bench) {
    fs::remove_dir_all(b.path("zone")).unwrap();
    b.expect(0, &["recover", "--target", "a", "--state-only"]);
    b.expect(0, &["recover", "--finish"]);
}

/// Removes checkpoint 1 from the state.
fn delete_first_checkpoint(b: &Bench) {
    b.expect(0, &["forget", "1", "--now", "--apply"]);
    b.run(&["backup"]);
    let all = b.json(&["checkpoints", "--forgotten"]);
    assert!(all["checkpoints"].as_array().unwrap().iter().all(|checkpoint| checkpoint["seq"] != 1), "{all}");
}

#[test]
fn a_rolled_back_target_gets_its_sectors_again_before_a_head_claims_them() {
    let b = zone();
    copy_all(&b.path("b"), &b.path("snapshot"));
    back_up(&b, 2, 0);
    copy_all(&b.path("snapshot"), &b.path("b"));
    // Saving a setting writes heads, and copies no content.
    b.expect(0, &["source", "set", "src", "--also-exclude", "*.tmp"]);
    assert!(head(&b, "b") == head(&b, "snapshot"));
    assert_eq!(claim(&b, "b"), Some(1));
    b.says(0, &["status"], "the target was rolled back");
    back_up(&b, 3, 0);
    assert_eq!(claim(&b, "b"), Some(3));
    b_restores_source(&b);
}

#[test]
fn a_target_whose_head_vanished_is_listed_before_it_gets_a_new_one() {
    let b = zone();
    fs::remove_file(pointer(&b.path("b"))).unwrap();
    for file in sector_files(&b.path("b")) {
        fs::remove_file(file).unwrap();
    }
    b.expect(0, &["source", "set", "src", "--also-exclude", "*.tmp"]);
    assert_eq!(claim(&b, "b"), None);
    back_up(&b, 2, 0);
    b_restores_source(&b);
}

#[test]
fn a_daemon_repairs_a_target_that_was_rolled_back_while_it_ran() {
    let b = zone();
    copy_all(&b.path("b"), &b.path("snapshot"));
    back_up(&b, 2, 0);
    let _daemon = daemon(&b);
    until("the first check", || (b.status()["daemon"]["actors"]["health-checker"]["done"].as_u64()? > 0).then_some(()));
    unplug(&b, "b");
    fs::rename(b.path("snapshot"), b.path("b")).unwrap();
    write(&b, 3);
    b.run(&["backup"]);
    until("b has the newest checkpoint", || (claim(&b, "b") == Some(3)).then_some(()));
    b_restores_source(&b);
}

#[test]
fn an_old_state_directory_keeps_off_a_target_that_it_has_never_written_to() {
    let b = empty_zone(&[]);
    unplug(&b, "b");
    b.expect(3, &["backup"]);
    copy_all(&b.path("zone"), &b.path("image"));
    unplug(&b, "a");
    plug_in(&b, "b");
    back_up(&b, 2, 3);
    unplug(&b, "b");
    plug_in(&b, "a");
    copy_all(&b.path("image"), &b.path("zone"));
    // The old state directory passes the number of the head on b.
    for round in 3..6 {
        back_up(&b, round, 3);
    }
    plug_in(&b, "b");
    let other_history = head(&b, "b");
    b.says(4, &["backup"], "ZW-1206");
    b.run(&["source", "set", "src", "--also-exclude", "*.tmp"]);
    assert!(head(&b, "b") == other_history);

    for name in ["zone", "a", "b"] {
        copy_all(&b.path(name), &b.path(&format!("{name}.refused")));
    }
    for way_out in [&["backup", "--allow-older-home"][..], &["zone", "reunite", "--apply"]] {
        b.expect(0, way_out);
        b.expect(0, &["backup"]);
        assert!(head(&b, "b") != other_history);
        for name in ["zone", "a", "b"] {
            copy_all(&b.path(&format!("{name}.refused")), &b.path(name));
        }
    }

    // A recovery reads that head too, and must not take it for an older one of its own.
    lose_state_and_recover(&b);
    assert_eq!(claim(&b, "b"), None);
    b.says(4, &["backup"], "ZW-1206");
    assert!(head(&b, "b") == other_history);
}

#[test]
fn a_head_that_a_crash_left_unrecorded_is_recognized_after_further_backups() {
    let b = zone();
    let first = head(&b, "b");
    write(&b, 2);
    let killed = b.command(&["backup"]).env("ZONEWARD_POINT", "publish:after:2").output().unwrap();
    assert!(killed.status.code().is_none() && head(&b, "b") != first, "{}", text(&killed));
    let unrecorded = if claim(&b, "a") == Some(2) { "b" } else { "a" };
    unplug(&b, unrecorded);
    for round in 3..7 {
        back_up(&b, round, 3);
    }
    plug_in(&b, unrecorded);
    back_up(&b, 7, 0);
    b_restores_source(&b);
}

#[test]
fn a_recovery_keeps_the_head_that_it_read_on_each_target() {
    let b = empty_zone(&[]);
    b.expect(0, &["backup"]);
    let older = head(&b, "b");
    back_up(&b, 2, 0);
    fs::write(pointer(&b.path("b")), older).unwrap();
    lose_state_and_recover(&b);
    assert_eq!([claim(&b, "a"), claim(&b, "b")], [Some(2), Some(1)]);
    back_up(&b, 3, 0);
    assert_eq!([claim(&b, "a"), claim(&b, "b")], [Some(3), Some(3)]);
}

#[test]
fn a_recovery_claims_nothing_for_a_head_whose_system_data_is_missing() {
    let b = zone();
    let payload: serde_json::Value = serde_json::from_slice(&head(&b, "b")).unwrap();
    let payload = payload["payload"].as_str().unwrap().to_owned();
    let mut files = sector_files(&b.path("b"));
    files.retain(|file| payload.contains(file.file_stem().unwrap().to_str().unwrap()));
    assert_eq!(files.len(), 1);
    fs::remove_file(&files[0]).unwrap();
    lose_state_and_recover(&b);
    assert_eq!([claim(&b, "a"), claim(&b, "b")], [Some(1), None]);
    back_up(&b, 2, 0);
    b_restores_source(&b);
}

#[test]
fn a_target_that_a_recovery_could_not_reach_is_unknown_until_it_is_back() {
    let b = zone();
    unplug(&b, "b");
    lose_state_and_recover(&b);
    assert_eq!([claim(&b, "a"), claim(&b, "b")], [Some(1), None]);
    b.says(0, &["status"], "checkpoint on target b is unknown");
    for round in 2..5 {
        back_up(&b, round, 3);
    }
    // Now the state has neither the checkpoint nor the system data of the head on b.
    delete_first_checkpoint(&b);
    plug_in(&b, "b");
    back_up(&b, 6, 0);
    assert_eq!(claim(&b, "b"), b.status()["last_checkpoint"]["seq"].as_u64());
    b_restores_source(&b);
}

#[test]
fn a_target_that_is_added_again_keeps_its_head_if_only_it_has_that_checkpoint() {
    for is_deleted in [false, true] {
        let b = zone();
        b.expect(0, &["target", "remove", "b", "--lose-copies"]);
        for round in 2..5 {
            write(&b, round);
            b.run(&["backup"]);
        }
        if is_deleted {
            delete_first_checkpoint(&b);
        }
        let old = head(&b, "b");
        b.expect(0, &["target", "add", "b", "--name", "b"]);
        if is_deleted {
            b.says(4, &["backup"], "ZW-1206");
            assert!(head(&b, "b") == old);
            b.expect(0, &["backup", "--allow-older-home"]);
        }
        back_up(&b, 6, 0);
        assert!(head(&b, "b") != old);
    }
}
