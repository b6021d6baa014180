//! `prune --unreferenced` frees the sectors that nothing refers to, after the grace period, and keeps all others.
//! Offline backups are tested in `cluster/apart.rs`.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use serde_json::Value;

use super::long_prune::{killed, with_waste};
use crate::support::{Bench, copy_all, daemon, files_below, flip_at, noise, sector_files, until};

const PREVIEW: [&str; 2] = ["prune", "--unreferenced"];
const APPLY: [&str; 3] = ["prune", "--unreferenced", "--apply"];

fn files(b: &Bench, target: &str) -> BTreeSet<PathBuf> {
    sector_files(&b.path(target)).into_iter().collect()
}

/// How many sectors have this status on all targets, by a preview.
#[track_caller]
fn count(b: &Bench, status: &str) -> u64 {
    let preview = b.json(&PREVIEW);
    let targets = preview["targets"].as_array().unwrap_or_else(|| panic!("{preview}"));
    targets.iter().map(|target| target[status]["sectors"].as_u64().unwrap()).sum()
}

/// Makes the next command see a reboot after which this time has passed.
fn pass_hours(b: &Bench, hours: u64) {
    let mut reading: Value = serde_json::from_slice(&fs::read(b.path("zone/credited.json")).unwrap()).unwrap();
    reading["boot"] = "an earlier boot".into();
    reading["wall_ms"] = (reading["wall_ms"].as_u64().unwrap() - hours * 3_600_000).into();
    b.write("zone/credited.json", reading.to_string());
}

fn set_grace(b: &Bench, grace: &str) {
    b.expect(0, &["retention", "set", "--grace", grace, "--owner"]);
}

fn lose_and_recover(b: &Bench, target: &str) {
    fs::copy(b.path("zone/owner-key.json"), b.path("key")).unwrap();
    fs::remove_dir_all(b.path("zone")).unwrap();
    let recovered = b.run(&["recover", "--target", target, "--key", "key", "--in-place"]);
    assert!(matches!(recovered.status.code(), Some(0 | 3)), "{recovered:?}");
}

fn pointer(b: &Bench, target: &str) -> PathBuf {
    files_below(&b.path(target)).into_iter().find(|file| file.ends_with("pointer.json")).unwrap()
}

fn with_targets(targets: &[&str]) -> Bench {
    let b = Bench::new();
    let options = targets.iter().flat_map(|target| ["--target", target]);
    b.expect(0, &Vec::from_iter(["init", "--sector-min", "1MiB"].into_iter().chain(options)));
    set_grace(&b, "12h");
    b.write("src/letter", "dear");
    b.expect(0, &["backup", "src"]);
    b
}

/// Leaves a sector on target `a` that the state does not know, as a backup does whose node is put back to an older
/// disk.
fn leave_sector(b: &Bench) -> PathBuf {
    let before = files(b, "a");
    copy_all(&b.path("zone"), &b.path("older"));
    b.write("src/photo", noise(1, 100_000));
    assert_eq!(b.command(&["backup"]).env("ZONEWARD_POINT", "seal:after:1").output().unwrap().status.code(), None);
    copy_all(&b.path("older"), &b.path("zone"));
    (&files(b, "a") - &before).pop_first().unwrap()
}

#[test]
fn the_sectors_of_a_prune_that_was_lost_with_its_zone_are_freed_after_the_grace_period() {
    let b = with_waste();
    set_grace(&b, "12h");
    let sealed = killed(&b, "seal-recorded:after:2");
    assert!(!sealed.is_empty());
    lose_and_recover(&b, "target");
    // The system sector that the recovery came from is unknown to the state, but the head still names it.
    assert_eq!(count(&b, "referenced"), 1);
    b.expect(0, &["backup"]);
    assert_eq!(count(&b, "referenced"), 0);
    b.says(0, &["check"], "zoneward prune --unreferenced");
    let journal = pointer(&b, "target").with_file_name(format!("journal/{}.zwj", "ab".repeat(16)));
    b.write(journal.to_str().unwrap(), "a journal");

    let before = files(&b, "target");
    let unknown = b.json(&["check"])["unknown_sectors"].as_u64().unwrap();
    b.says(0, &PREVIEW, &format!("would mark {unknown} sectors"));
    pass_hours(&b, 13);
    b.says(0, &APPLY, &format!("marked {unknown} sectors"));
    pass_hours(&b, 11);
    b.says(0, &APPLY, "until the grace period ends");
    pass_hours(&b, 2);
    b.says(0, &PREVIEW, &format!("would delete {unknown} sectors"));
    assert_eq!(files(&b, "target"), before);

    b.expect(0, &APPLY);
    let deleted = &before - &files(&b, "target");
    assert!(deleted.is_superset(&sealed) && deleted.len() as u64 == unknown, "{deleted:?}");
    assert!(journal.exists());
    fs::remove_file(journal).unwrap();
    b.restores("out", &[]);
    let checked = b.json(&["check", "--read-data"]);
    assert!(checked["clean"] == true && checked["unknown_sectors"] == 0, "{checked}");
    lose_and_recover(&b, "target");
    b.restores("again", &[]);
}

#[test]
fn a_daemon_deletes_the_released_sectors() {
    let b = with_targets(&["a"]);
    let left = leave_sector(&b);
    set_grace(&b, "2s");
    let _daemon = daemon(&b);
    b.says(0, &APPLY, "marked 1 sector");
    until("the grace period is over", || (count(&b, "due") == 1).then_some(()));
    assert!(left.exists());
    b.expect(0, &APPLY);
    until("the sector is deleted", || (!left.exists()).then_some(()));
}

#[test]
fn cancelling_or_a_recovery_removes_the_marks() {
    let b = with_targets(&["a"]);
    let left = leave_sector(&b);
    b.expect(0, &APPLY);
    let mut cancel = b.command(&["prune", "--unreferenced", "--cancel"]);
    assert!(cancel.env_remove("ZONEWARD_PASSPHRASE").output().unwrap().status.success());
    pass_hours(&b, 13);
    b.says(0, &APPLY, "marked 1 sector");

    // This backup takes the marks to the target.
    b.expect(0, &["backup"]);
    assert_eq!(count(&b, "waiting"), 1);
    lose_and_recover(&b, "a");
    assert_eq!((count(&b, "waiting"), count(&b, "unmarked")), (0, 1));
    assert!(left.exists());
}

#[test]
fn a_checkpoint_that_gets_further_sectors_waits_again_and_is_then_freed_in_one_run() {
    let b = with_targets(&["a"]);
    let left = leave_sector(&b);
    b.expect(0, &APPLY);
    pass_hours(&b, 13);
    let prefix = &left.file_name().unwrap().to_str().unwrap()[..16];
    // That is more than one round of deletions takes.
    for n in 0..150 {
        fs::copy(&left, left.with_file_name(format!("{prefix}{n:016}.zws"))).unwrap();
    }
    let before = files(&b, "a");
    b.says_all(0, &APPLY, &["marked 150 sectors", "keeping 1 sector"]);
    assert_eq!(files(&b, "a"), before);
    pass_hours(&b, 13);
    b.expect(0, &APPLY);
    assert_eq!((&before - &files(&b, "a")).len(), 151);
}

/// A zone that was put back to its first backup. Only the head on `b` leads to the second one. The sectors of that
/// backup on `a` were marked while `b` was unplugged, and their grace period is over.
fn with_marks_on_another_history() -> Bench {
    let b = with_targets(&["a", "b"]);
    let first_head = fs::read(pointer(&b, "a")).unwrap();
    copy_all(&b.path("zone"), &b.path("older"));
    b.write("src/photo", noise(1, 100_000));
    b.expect(0, &["backup"]);
    copy_all(&b.path("older"), &b.path("zone"));
    fs::write(pointer(&b, "a"), first_head).unwrap();
    assert_eq!((count(&b, "referenced"), count(&b, "unmarked")), (4, 0));
    fs::rename(b.path("b"), b.path("unplugged")).unwrap();
    b.says_all(3, &APPLY, &["was skipped", "marked 2 sectors"]);
    fs::rename(b.path("unplugged"), b.path("b")).unwrap();
    pass_hours(&b, 13);
    b
}

#[test]
fn the_head_of_another_history_protects_its_sectors_on_all_targets() {
    let b = with_marks_on_another_history();
    let before = (files(&b, "a"), files(&b, "b"));
    b.expect(0, &APPLY);
    assert_eq!((files(&b, "a"), files(&b, "b")), before);
    b.says(0, &["prune", "--unreferenced", "--cancel"], "0 sectors");
}

#[test]
fn merging_two_histories_removes_the_marks() {
    let b = with_marks_on_another_history();
    b.expect(0, &["zone", "reunite", "--apply"]);
    b.says(0, &["prune", "--unreferenced", "--cancel"], "0 sectors");
    b.expect(0, &APPLY);
    b.restores("out", &[]);
    b.expect(0, &["check", "--read-data"]);
}

#[test]
fn a_target_that_has_been_away_since_a_recovery_protects_all_others() {
    let b = with_targets(&["a", "b"]);
    fs::rename(b.path("b"), b.path("unplugged")).unwrap();
    lose_and_recover(&b, "a");
    b.run(&["backup"]);
    b.says(7, &APPLY, "may need sectors on the other targets");
}

#[test]
fn nothing_is_freed_on_a_target_whose_head_or_system_data_cannot_be_read() {
    let b = with_targets(&["a"]);
    let left = leave_sector(&b);
    b.expect(0, &APPLY);
    pass_hours(&b, 13);
    let head = pointer(&b, "a");
    let good = fs::read(&head).unwrap();
    fs::write(&head, "damaged").unwrap();
    b.says(3, &APPLY, "its head record is damaged");
    fs::remove_file(&head).unwrap();
    b.says(3, &APPLY, "cannot read its head record");
    fs::write(&head, good).unwrap();
    for file in files(&b, "a").into_iter().filter(|file| *file != left) {
        fs::remove_file(file).unwrap();
    }
    b.says_all(3, &APPLY, &["was skipped", "intact copy of the newest zone metadata"]);
    assert!(left.exists());
}

#[test]
fn a_file_that_cannot_be_read_is_kept() {
    let b = with_targets(&["a"]);
    let left = leave_sector(&b);
    b.expect(0, &APPLY);
    flip_at(&left, 100);
    pass_hours(&b, 13);
    b.says(0, &APPLY, "that cannot be read");
    assert!(left.exists());
}

#[test]
fn a_zone_below_level_6_is_told_to_upgrade() {
    let mut b = Bench::at_level("5");
    b.expect(0, &["init", "--target", "a"]);
    b.says(4, &APPLY, "once all nodes run this release");
    b.switch = None;
    b.expect(0, &["zone", "upgrade"]);
    b.says(0, &APPLY, "no unreferenced sectors");
}
