//! An older copy of a source on a new device never hides the newer backup in silence.

use std::fs;

use super::Owner;
use crate::support::{copy_all, exits};

const MAYBE_OLDER: &str = "no record that it was restored on its new node";

/// A burnt device, and in `stick` a copy of `src` from before `change` and the last backup.
fn burnt_with_older_copy(o: Owner, change: &str) -> Owner {
    o.b.write("src/b", "stays");
    for name in ["src/a", "src/b", "src/empty"] {
        fs::File::open(o.b.path(name)).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    }
    o.b.expect(0, &["backup"]);
    copy_all(&o.b.path("src"), &o.b.path("stick"));
    o.b.write(change, "newer");
    o.b.expect(0, &["backup"]);
    o.lose();
    fs::rename(o.b.path("src"), o.b.path("burnt")).unwrap();
    o
}

/// Ends the recovery over an older copy. The backup is refused until the advised restore has run.
fn finish_and_follow_advice(o: &Owner, differences: &str, refusal: &str) {
    let said = o.recover(0, &["--finish"]);
    assert!(said.contains(differences), "{said}");
    for backup in [&["backup", "src"][..], &["backup", "src", "--full"], &["backup", "src", "--differential"]] {
        o.b.says(4, backup, refusal);
    }
    let advice = said.split_once("run this now: zoneward ").unwrap().1.lines().next().unwrap();
    assert_eq!(o.run_with(&o.words, &Vec::from_iter(advice.split(' '))).0, 0);
    for name in crate::support::names(&o.b.path("burnt")) {
        assert_eq!(fs::read(o.b.path("src").join(&name)).unwrap(), fs::read(o.b.path("burnt").join(name)).unwrap());
    }
    o.b.expect(0, &["backup", "src"]);
}

#[test]
fn an_older_copy_that_is_moved_into_place_is_named_and_not_backed_up() {
    let o = burnt_with_older_copy(Owner::new(), "src/a");
    o.recover(0, &["--target", "one", "--to", "out"]);
    fs::rename(o.b.path("stick"), o.b.path("src")).unwrap();
    finish_and_follow_advice(&o, "Missing files: 0. Changed files: 1", "older than the backed-up versions");
}

#[ignore = "slow"]
#[test]
fn an_older_copy_that_only_lacks_the_newest_file_is_not_backed_up() {
    let o = burnt_with_older_copy(Owner::new(), "src/c");
    o.recover(0, &["--target", "one", "--state-only"]);
    fs::rename(o.b.path("stick"), o.b.path("src")).unwrap();
    finish_and_follow_advice(&o, "Missing files: 1. Changed files: 0", "have not been restored on its new node");
}

#[ignore = "slow"]
#[test]
fn an_older_copy_without_its_times_is_not_backed_up() {
    let o = burnt_with_older_copy(Owner::new(), "src/a");
    o.recover(0, &["--target", "one", "--state-only"]);
    exits(0, std::process::Command::new("cp").args(["-r", "stick", "src"]).current_dir(o.b.path("")));
    o.b.expect(0, &["restore", "latest", "--in-place", "--overwrite", "if-newer"]);
    finish_and_follow_advice(&o, "Changed files: 1", "have lost their original timestamps");
}

#[ignore = "slow"]
#[test]
fn an_older_copy_that_a_restore_leaves_alone_is_not_backed_up() {
    let o = burnt_with_older_copy(Owner::new(), "src/a");
    o.recover(0, &["--target", "one", "--state-only"]);
    fs::rename(o.b.path("stick"), o.b.path("src")).unwrap();
    o.b.expect(0, &["restore", "latest", "--in-place", "--overwrite", "never"]);
    finish_and_follow_advice(&o, "Changed files: 1", "older than the backed-up versions");
}

#[ignore = "slow"]
#[test]
fn restored_files_are_backed_up_if_the_person_left_one_out_or_chose_an_older_backup() {
    for checkpoint in ["latest", "2"] {
        let o = burnt_with_older_copy(Owner::new(), "src/a");
        o.recover(0, &["--target", "one", "--checkpoint", checkpoint, "--to", "out"]);
        fs::rename(o.below("out", "src"), o.b.path("src")).unwrap();
        fs::remove_file(o.b.path("src/b")).unwrap();
        let said = o.b.says(0, &["recover", "--finish"], "Missing files: 1");
        assert!(!said.contains("photos differs"), "{said}");
        o.b.expect(0, &["backup"]);
    }
}

#[ignore = "slow"]
#[test]
fn an_older_copy_of_a_write_only_folder_is_not_backed_up() {
    let o = Owner::new();
    o.b.expect(0, &["source", "set", "src", "--write-only"]);
    let o = burnt_with_older_copy(o, "src/a");
    o.recover(0, &["--target", "one", "--state-only"]);
    fs::rename(o.b.path("stick"), o.b.path("src")).unwrap();
    finish_and_follow_advice(&o, "Changed files: 1", "only the owner can compare it");
}

#[ignore = "slow"]
#[test]
fn a_clone_of_an_older_disk_is_named_by_its_first_backup() {
    let o = burnt_with_older_copy(Owner::new(), "src/c");
    o.recover(0, &["--target", "one", "--state-only"]);
    // As in a clone, the other files keep their inodes and their times of change.
    fs::rename(o.b.path("burnt"), o.b.path("src")).unwrap();
    fs::remove_file(o.b.path("src/c")).unwrap();
    o.recover(0, &["--finish"]);
    o.b.says(0, &["backup", "src"], MAYBE_OLDER);
    o.b.says(0, &["restore", "latest", "--to", "out"], "may be an outdated copy since checkpoint");
    let issue = || o.b.status()["troubles"].as_array().unwrap().iter().find(|it| it["kind"] == "maybe-older").cloned();
    for command in issue().unwrap()["commands"].as_array().unwrap() {
        o.b.expect(0, &Vec::from_iter(command.as_str().unwrap().split(' ').skip(1)));
    }
    assert_eq!(issue(), None);
}

#[ignore = "slow"]
#[test]
fn an_older_dump_is_named_by_its_first_backup_unless_the_stored_one_was_restored() {
    for is_restored in [false, true] {
        let o = Owner::new();
        let command = format!("cat {}", o.b.path("dump").display());
        o.b.write("dump", "one\ntwo\nthree\n");
        o.b.expect(0, &["source", "add", "stream://dump", "--command", &command]);
        o.b.expect(0, &["backup"]);
        o.lose();
        o.b.write("dump", "one\ntwo\n");
        o.recover(0, &["--target", "one", "--in-place", "--yes"]);
        if is_restored {
            o.b.expect(0, &["restore", "latest", "stream://dump", "--to", "out"]);
        }
        let (code, said) = o.run_with(&o.words, &["backup"]);
        assert_eq!((code, said.contains(MAYBE_OLDER)), (0, !is_restored), "{said}");
        assert!(!o.run_with(&o.words, &["backup"]).1.contains(MAYBE_OLDER));
    }
}
