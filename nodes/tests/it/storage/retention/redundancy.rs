//! No prune takes a checkpoint away from a target that had it, and every target gets its space back all the same.

use std::fs;

use zoneward_model::commands::Command;

use super::{faketime, hours_ago, issue, kept};
use crate::support::{Bench, Disk, daemon, noise, sector_files, text, until};

const PRUNE: [&str; 5] = ["prune", "--max-waste", "0", "--apply", "--owner"];
const THESIS: &[u8] = b"five years of work";
const PHOTO: usize = 200 << 10;

/// A zone with these targets, each named as its folder.
fn zone(b: Bench, targets: &[&str], options: &[&str]) -> Bench {
    b.expect(
        0,
        &[&["init", "--target", targets[0], "--sector-min", "1MiB", "--passphrase-on-targets"], options].concat(),
    );
    b.expect(0, &["target", "set", "first", "--name", targets[0]]);
    b.expect(0, &["schedule", "set", "daily", "--pause"]);
    for name in &targets[1..] {
        b.expect(0, &["target", "add", name, "--name", name]);
    }
    b
}

/// Checkpoint 1 is deleted, and half of its photos are dead. Only checkpoint 2 has the thesis.
fn add_waste(b: &Bench) {
    b.write("src/thesis", THESIS);
    (0..12).for_each(|n| b.write(&format!("src/{n}"), noise(n, PHOTO)));
    b.expect(0, &["backup", "src"]);
    (0..12).step_by(2).for_each(|n| fs::remove_file(b.path(&format!("src/{n}"))).unwrap());
    b.expect(0, &["backup"]);
    b.expect(0, &["forget", "1", "--apply", "--now"]);
    fs::remove_file(b.path("src/thesis")).unwrap();
    b.expect(0, &["backup"]);
}

fn with_waste(options: &[&str]) -> Bench {
    let b = zone(Bench::new(), &["a", "b"], options);
    add_waste(&b);
    b
}

fn unplug(b: &Bench, disk: &str) {
    fs::rename(b.path(disk), b.path(&format!("{disk}.away"))).unwrap();
}

fn plug_in(b: &Bench, disk: &str) {
    fs::rename(b.path(&format!("{disk}.away")), b.path(disk)).unwrap();
}

fn photos_on(b: &Bench, disk: &str) -> usize {
    let files = sector_files(&b.path(disk));
    files.iter().filter_map(|file| fs::metadata(file).ok()).map(|meta| meta.len() as usize).sum::<usize>() / PHOTO
}

fn thesis(b: &Bench, home: &str) -> Vec<u8> {
    b.run(&["--home", home, "cat", "2", &b.arg("src/thesis")]).stdout
}

/// A recovery from this disk alone must have the thesis.
#[track_caller]
fn assert_restores_alone(b: &Bench, disk: &str) {
    let others = Vec::from_iter(["a", "b", "c"].into_iter().filter(|it| *it != disk && b.path(it).exists()));
    others.iter().for_each(|other| unplug(b, other));
    b.run(&["--home", "new", "recover", "--target", disk, "--only-this-target", "--state-only"]);
    assert_eq!(thesis(b, "new"), THESIS, "from {disk}");
    fs::remove_dir_all(b.path("new")).unwrap();
    others.iter().for_each(|other| plug_in(b, other));
}

/// Kills a prune when it has written its sector to one target. Unplugs the other one, and returns both names.
fn interrupted_prune(b: &Bench) -> (&'static str, &'static str) {
    let before = sector_files(&b.path("a")).len();
    let killed = b.command(&PRUNE).env("ZONEWARD_POINT", "seal-recorded:after:1").output().unwrap();
    assert_eq!(killed.status.code(), None);
    let (first, second) = if sector_files(&b.path("a")).len() > before { ("a", "b") } else { ("b", "a") };
    unplug(b, second);
    (first, second)
}

fn awaited(b: &Bench) -> Option<String> {
    Some(issue(b, "prune-waits")?["subject"].to_string())
}

#[test]
fn a_prune_leaves_alone_what_an_absent_or_paused_target_has_and_names_that_target() {
    for is_paused in [false, true] {
        let b = with_waste(&[]);
        if is_paused {
            b.expect(0, &["target", "pause", "b"]);
        } else {
            unplug(&b, "b");
        }
        assert!(text(&b.run(&PRUNE)).contains("once target b accepts"));
        assert_eq!(photos_on(&b, "a"), 12);
        assert!(awaited(&b).unwrap().contains("\"b\""));
        if is_paused {
            b.expect(0, &["target", "resume", "b"]);
        } else {
            plug_in(&b, "b");
        }
        b.expect(0, &PRUNE);
        assert_eq!((photos_on(&b, "a"), photos_on(&b, "b"), awaited(&b)), (6, 6, None));
    }
}

#[test]
fn a_prune_waits_for_a_target_that_leaves_and_ends_when_that_is_back() {
    for has_daemon in [false, true] {
        let b = with_waste(&[]);
        let (first, second) = interrupted_prune(&b);
        let _daemon = has_daemon.then(|| daemon(&b));
        if !has_daemon {
            b.expect(3, &PRUNE);
            b.expect(3, &["backup"]);
        }
        assert!(until("the prune waits", || awaited(&b)).contains(&format!("\"{second}\"")));
        assert_eq!(photos_on(&b, first), 18);
        plug_in(&b, second);
        b.expect(0, &["backup"]);
        until("the space is free", || (photos_on(&b, "a") + photos_on(&b, "b") == 12).then_some(()));
        assert_restores_alone(&b, second);
    }
}

#[test]
fn the_death_of_the_disk_with_the_repacked_data_loses_nothing() {
    let b = with_waste(&[]);
    let (first, second) = interrupted_prune(&b);
    b.run(&PRUNE);
    lose(&b, first, second);
    assert_eq!(thesis(&b, "zone"), THESIS);
    assert_restores_alone(&b, second);
    b.expect(0, &PRUNE);
    assert_eq!(thesis(&b, "zone"), THESIS);
}

/// One disk dies and the other comes back. Backups go on, and nobody gives the passphrase.
fn lose(b: &Bench, dead: &str, back: &str) {
    fs::remove_dir_all(b.path(dead)).unwrap();
    plug_in(b, back);
    for args in [&["backup"][..], &["backup"], &["target", "remove", dead, "--lose-copies"], &["backup"]] {
        b.command(args).env_remove("ZONEWARD_PASSPHRASE").output().unwrap();
    }
}

#[test]
#[ignore = "slow"]
fn a_merge_that_the_zone_begins_waits_for_an_absent_target() {
    if !fs::exists(faketime()).unwrap() {
        return zoneward_support::skip(format_args!("libfaketime is not installed"));
    }
    let b = Bench::new();
    hours_ago(&b, 99, &["init", "--target", "a", "--passphrase-on-targets"]);
    hours_ago(&b, 99, &["target", "add", "b", "--name", "b"]);
    for hours in (26..43).rev() {
        b.write("src/thesis", if hours == 41 { THESIS.to_vec() } else { noise(hours, 100) });
        hours_ago(&b, hours, &["backup", "src"]);
    }
    unplug(&b, "b");
    assert!(!b.expect(3, &["backup"]).contains("merged small sectors") && awaited(&b).is_some());
    plug_in(&b, "b");
    b.says(0, &["backup"], "merged small sectors");
    assert_restores_alone(&b, "b");
}

#[test]
fn a_synthetic_backup_keeps_the_catalogs_of_an_absent_target() {
    let b = with_waste(&[]);
    b.expect(0, &["forget", "2", "--apply", "--now"]);
    unplug(&b, "b");
    b.run(&["backup", "--synthetic"]);
    lose(&b, "a", "b");
    // The zone's own state directory has a cache of the catalogs.
    b.run(&["--home", "new", "recover", "--target", "b", "--only-this-target", "--state-only"]);
    b.expect(0, &["--home", "new", "restore", "3", "--to", "out"]);
}

#[test]
fn rotating_disks_get_their_space_back_within_one_rotation_beside_a_permanent_target() {
    let b = zone(Bench::new(), &["a", "b", "c"], &[]);
    ["a", "b"].iter().for_each(|disk| drop(b.expect(0, &["target", "set", disk, "--swap-every", "7d"])));
    add_waste(&b);
    unplug(&b, "b");
    b.says(0, &PRUNE, "the prune is waiting until target b has");
    assert!(awaited(&b).unwrap().contains("\"b\""));
    b.expect(0, &["backup"]);
    for (out, back) in [("a", "b"), ("b", "a")] {
        unplug(&b, out);
        plug_in(&b, back);
        b.expect(0, &["backup"]);
        assert_eq!((photos_on(&b, back), photos_on(&b, "c")), (6, 6), "{back}");
        assert_restores_alone(&b, back);
    }
}

#[test]
fn a_second_target_that_is_full_to_the_last_byte_gets_its_space_back() {
    let b = Bench::new();
    let Some(disk) = Disk::small(&b.path("b"), "24m") else { return };
    let b = zone(b, &["a", "b"], &[]);
    add_waste(&b);
    assert!(fs::write(disk.path().join("other"), vec![1; 24 << 20]).is_err());
    b.expect(0, &PRUNE);
    assert_eq!((photos_on(&b, "a"), photos_on(&b, "b")), (6, 6));
    unplug(&b, "a");
    assert_eq!(thesis(&b, "zone"), THESIS);
    drop(disk);
}

#[test]
#[ignore = "slow"]
fn a_second_target_that_a_daemon_has_filled_gets_its_space_back() {
    let b = Bench::new();
    let Some(_disk) = Disk::small(&b.path("b"), "20m") else { return };
    b.expect(0, &["init", "--target", "a", "--sector-min", "8MiB"]);
    b.expect(0, &["target", "add", "b", "--name", "b"]);
    let _daemon = daemon(&b);
    for (n, code) in [(1, 0), (2, 0), (3, 0), (4, 3)] {
        b.write("src/file", noise(n, 5 << 20));
        b.expect(code, &["backup", "src"]);
    }
    b.expect(0, &["forget", "1", "2", "3", "--apply", "--now"]);
    b.run(&["backup"]);
    b.run(&PRUNE);
    let has_one_version = |disk| photos_on(&b, disk) * PHOTO / (5 << 20) == 1;
    until("the old versions are deleted", || (has_one_version("a") && has_one_version("b")).then_some(()));
    b.expect(0, &["backup"]);
}

#[test]
fn a_prune_frees_a_target_that_a_source_no_longer_needs() {
    let b = with_waste(&[]);
    b.expect(0, &["source", "set", "src", "--target", "a"]);
    b.expect(0, &PRUNE);
    assert_eq!((photos_on(&b, "a"), photos_on(&b, "b")), (6, 0));
}

/// A node of release 0.5.0 has stored a prune whose sector is on the first of these targets alone.
fn just_after_an_early_prune() -> (Bench, &'static str, &'static str) {
    let b = zone(Bench::at_level("5"), &["a", "b"], &[]);
    add_waste(&b);
    let (first, second) = interrupted_prune(&b);
    b.expect(3, &PRUNE);
    // A `Zone` of this process would raise the level first.
    let mut store = zoneward_consensus::store::Store::open(&b.path("zone/zone.redb")).unwrap();
    let prune = store.state().pruning().unwrap().clone();
    store
        .propose(zoneward_zone::util::clock::now_ms(), prune.node, Command::StoreCheckpoint { checkpoint: prune.id })
        .unwrap();
    drop(store);
    (b, first, second)
}

fn after_an_early_prune() -> (Bench, &'static str, &'static str) {
    let (b, first, second) = just_after_an_early_prune();
    b.expect(3, &["backup"]);
    assert_eq!(issue(&b, "replaced-data-kept").unwrap()["severity"], "warning");
    (b, first, second)
}

#[test]
fn sectors_that_an_older_release_replaced_too_early_go_once_the_new_ones_have_arrived() {
    let (mut b, _, second) = after_an_early_prune();
    b.switch = None;
    plug_in(&b, second);
    b.expect(0, &["backup"]);
    assert_eq!((photos_on(&b, second), issue(&b, "replaced-data-kept")), (6, None));
    assert_restores_alone(&b, second);
}

#[test]
fn sectors_that_an_older_release_replaced_too_early_bring_their_checkpoints_back() {
    let (mut b, first, second) = after_an_early_prune();
    b.switch = None;
    lose(&b, first, second);
    assert!(thesis(&b, "zone").is_empty());
    assert_restores_alone(&b, second);

    let found = issue(&b, "replaced-data-kept").unwrap();
    assert_eq!(found["commands"][0].as_str().unwrap().rsplit_once(" check ").unwrap().1, "--with-owner-key");
    assert!(text(&b.run(&["check", "--with-owner-key"])).contains("checkpoints repaired"));
    let state = zoneward_zone::Zone::open(&b.path("zone")).unwrap().state().clone();
    assert!(state.gone().iter().all(|lost| state.checkpoints[&state.sectors[lost].checkpoint].seq == 5));
    // Only the dead disk had the backup that followed the prune.
    b.expect(0, &["forget", "5", "--apply", "--now"]);
    assert_eq!((thesis(&b, "zone").as_slice(), issue(&b, "replaced-data-kept")), (THESIS, None));
    // The head does not describe the repair yet.
    assert_restores_alone(&b, second);
    b.expect(0, &["backup"]);
    b.expect(0, &PRUNE);
    assert!(kept(&b).contains(&2) && photos_on(&b, second) <= 12);
    b.expect(0, &["check", "--read-data"]);
    assert_restores_alone(&b, second);
}

#[test]
fn a_repair_finds_the_old_chains_however_few_backups_followed_the_loss() {
    for (backups, is_recovered) in [(0, false), (1, false), (1, true)] {
        let (mut b, first, second) = just_after_an_early_prune();
        b.run(&PRUNE);
        b.switch = None;
        fs::remove_dir_all(b.path(first)).unwrap();
        plug_in(&b, second);
        let without_passphrase = |args: &[&str]| b.command(args).env_remove("ZONEWARD_PASSPHRASE").output().unwrap();
        without_passphrase(&["target", "remove", first, "--lose-copies"]);
        (0..backups).for_each(|_| drop(without_passphrase(&["backup"])));
        let home = if is_recovered { "new" } else { "zone" };
        if is_recovered {
            b.run(&["--home", home, "recover", "--target", second, "--state-only"]);
        } else {
            b.run(&["check", "--with-owner-key"]);
        }
        (0..3).for_each(|_| drop(b.run(&["--home", home, "backup"])));
        assert_eq!(thesis(&b, home), THESIS, "{backups} backups, in {home}");
    }
}
