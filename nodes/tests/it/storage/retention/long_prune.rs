//! A prune of many sectors: it resumes, gives way to backups, and ends.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::process::Stdio;

use super::{issue, on_target};
use crate::support::{Bench, Disk, daemon, noise, sector_files, until};

const PRUNE: [&str; 4] = ["prune", "--max-waste", "0", "--apply"];
const PHOTO: usize = 256 << 10;
/// The live bytes of [`with_waste`].
const ALIVE: u64 = 16 << 20;

fn with_small_sectors() -> Bench {
    init_small(Bench::new())
}

fn init_small(b: Bench) -> Bench {
    b.expect(0, &["init", "--target", "target", "--sector-min", "1MiB"]);
    b.expect(0, &["schedule", "set", "daily", "--pause"]);
    b
}

fn forget_the_first(b: &Bench) {
    b.expect(0, &["backup"]);
    b.expect(0, &["forget", "1", "--apply", "--now"]);
}

/// A zone in which each fifth photo is dead.
pub(super) fn with_waste() -> Bench {
    let b = with_small_sectors();
    for n in 0..80 {
        b.write(&format!("src/{n:02}"), noise(n, PHOTO));
    }
    b.expect(0, &["backup", "src"]);
    for n in (0..80).step_by(5) {
        fs::remove_file(b.path(&format!("src/{n:02}"))).unwrap();
    }
    forget_the_first(&b);
    b
}

/// The sectors with content. At this class a turn may begin with an empty one, which the first piece does not fit.
fn files(b: &Bench) -> BTreeSet<PathBuf> {
    sector_files(&b.path("target")).into_iter().filter(|file| fs::metadata(file).unwrap().len() > 1 << 20).collect()
}

/// Kills a prune at a point. Returns the sectors that it has sealed.
pub(super) fn killed(b: &Bench, point: &str) -> BTreeSet<PathBuf> {
    let before = files(b);
    assert_eq!(b.command(&PRUNE).env("ZONEWARD_POINT", point).output().unwrap().status.code(), None);
    &files(b) - &before
}

#[track_caller]
fn assert_pruned(b: &Bench) {
    until("the old sectors are gone", || (on_target(b) < ALIVE * 12 / 10).then_some(()));
    assert_eq!(b.json(&["prune"])["moved_bytes"], 0);
    assert!(!b.path("zone/prune").exists());
    b.restores("out", &[]);
    b.expect(0, &["check", "--read-data"]);
}

#[test]
#[ignore = "slow"]
fn a_killed_prune_keeps_its_sectors_and_the_dead_data_that_a_backup_took_up_meanwhile() {
    let b = with_waste();
    let first = killed(&b, "seal-recorded:after:2");
    b.write("src/back-again", noise(5, PHOTO));
    assert_eq!(b.json(&["backup"])["sources"][0]["new_bytes"], 0);
    assert!(issue(&b, "prune-cut").is_some() && issue(&b, "backup-cut").is_none());
    let second = killed(&b, "open-sector:after:3");
    b.expect(0, &PRUNE);
    assert!(!first.is_empty() && !second.is_empty() && files(&b).is_superset(&(&first | &second)));
    assert_eq!(issue(&b, "prune-cut"), None);
    assert_pruned(&b);
}

#[test]
#[ignore = "slow"]
fn a_prune_goes_on_inside_a_large_file() {
    let b = with_small_sectors();
    b.write("src/clip", noise(1, 4 << 20));
    b.write("src/film", noise(2, ALIVE as usize));
    b.expect(0, &["backup", "src"]);
    fs::remove_file(b.path("src/clip")).unwrap();
    forget_the_first(&b);
    let sealed = killed(&b, "seal-recorded:after:2");
    b.expect(0, &PRUNE);
    assert!(files(&b).is_superset(&sealed));
    assert_pruned(&b);
}

#[test]
#[ignore = "slow"]
fn a_prune_without_its_plan_finds_the_moved_content() {
    let b = with_waste();
    let sealed = killed(&b, "seal-recorded:after:2");
    fs::remove_dir_all(b.path("zone/prune")).unwrap();
    b.expect(0, &["prune", "--apply"]);
    assert!(files(&b).is_superset(&sealed));
    assert_pruned(&b);
}

#[test]
#[ignore = "slow"]
fn a_cut_prune_that_has_lost_a_sector_begins_anew() {
    for point in ["seal-recorded:after:2", "store-rewrite:before:1"] {
        let b = with_waste();
        fs::remove_file(killed(&b, point).first().unwrap()).unwrap();
        assert!(b.expect(0, &PRUNE).contains("the earlier prune was abandoned"));
        assert_pruned(&b);
    }
}

#[test]
#[ignore = "slow"]
fn no_backup_is_called_damaged_for_the_lost_sectors_of_a_cut_prune() {
    let b = with_waste();
    for file in killed(&b, "store-rewrite:before:1") {
        fs::remove_file(file).unwrap();
    }
    b.run(&["check"]);
    assert!(b.expect(0, &["--json", "sector", "ls"]).contains("\"lost\""));
    assert_eq!(issue(&b, "older-damaged"), None);
    b.restores("out", &[]);
}

#[test]
#[ignore = "slow"]
fn a_cut_prune_misses_a_write_only_sector_too() {
    let b = with_waste();
    b.expect(0, &["source", "set", "src", "--write-only"]);
    fs::remove_file(killed(&b, "seal-recorded:after:2").first().unwrap()).unwrap();
    assert!(b.expect(0, &PRUNE).contains("the earlier prune was abandoned"));
    b.restores("out", &["--with-owner-key"]);
}

#[test]
#[ignore = "slow"]
fn a_cut_prune_waits_for_a_disk_that_has_left() {
    let b = with_waste();
    b.expect(0, &["target", "add", "second"]);
    b.expect(0, &["backup"]);
    killed(&b, "seal-recorded:after:2");
    fs::rename(b.path("second"), b.path("drawer")).unwrap();
    assert!(!b.run(&PRUNE).status.success());
    fs::rename(b.path("drawer"), b.path("second")).unwrap();
    assert!(b.expect(0, &PRUNE).contains("an earlier prune is unfinished"));
    assert_pruned(&b);
}

#[test]
#[ignore = "slow"]
fn a_cut_prune_does_not_hold_up_an_evacuation() {
    let b = with_waste();
    killed(&b, "seal-recorded:after:2");
    b.expect(0, &["target", "add", "second"]);
    b.expect(0, &["target", "evacuate", "first"]);
    b.expect(0, &["backup"]);
    b.expect(0, &["target", "remove", "first"]);
    assert!(!b.expect(0, &PRUNE).contains("abandoned"));
    b.restores("out", &[]);
}

#[test]
#[ignore = "slow"]
fn a_cut_prune_whose_target_fills_up_meanwhile_ends_in_rounds() {
    let b = Bench::new();
    let Some(disk) = Disk::small(&b.path("target"), "48m") else { return };
    let b = init_small(b);
    for n in 0..80 {
        b.write(&format!("src/{n:02}"), noise(n, PHOTO));
        if n % 10 == 9 {
            b.expect(0, &["backup", "src"]);
        }
    }
    for n in (0..80).step_by(5) {
        fs::remove_file(b.path(&format!("src/{n:02}"))).unwrap();
    }
    b.expect(0, &["backup"]);
    b.expect(0, &["forget", "--keep-last", "1", "--apply", "--now"]);
    assert!(!killed(&b, "seal-recorded:after:2").is_empty());
    b.write("src/back-again", noise(5, PHOTO));
    b.expect(0, &["backup"]);
    assert!(fs::write(disk.path().join("other"), vec![1; 48 << 20]).is_err());
    b.says(0, &[&PRUNE[..], &["--owner"]].concat(), "the earlier prune was abandoned");
    assert_pruned(&b);
    drop(disk);
}

#[test]
#[ignore = "slow"]
fn a_backup_passes_a_prune_with_and_without_a_daemon() {
    for has_daemon in [false, true] {
        let b = with_waste();
        b.expect(0, &["schedule", "limit", "--window", "00:00-24:00", "--upload", "1MiB"]);
        let _daemon = has_daemon.then(|| daemon(&b));
        let before = on_target(&b);
        let mut prune = b.command(&PRUNE).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        until("the prune has sealed a sector", || (on_target(&b) > before + (1 << 20)).then_some(()));
        b.write("src/back-again", noise(5, PHOTO));
        let seq = b.json(&["backup"])["seq"].as_u64().unwrap();
        assert!(prune.wait().unwrap().success());
        assert_eq!(super::kept(&b).into_iter().max(), Some(seq + 1), "the prune ends after the backup");
        assert_pruned(&b);
    }
}

#[test]
fn headers_folders_and_links_are_alive_and_a_second_prune_moves_nothing() {
    let b = Bench::with_zone();
    for n in 0..200 {
        b.write(&format!("src/{n}/cur/{}", "mail".repeat(40)), noise(n, 700));
        b.write(&format!("src/{n}/empty"), "");
        std::os::unix::fs::symlink("far/".repeat(200), b.path(&format!("src/{n}/link"))).unwrap();
    }
    b.expect(0, &["backup", "src"]);
    assert_eq!(b.json(&PRUNE[..3])["dead_bytes"], 0);
    for n in 0..40 {
        fs::remove_dir_all(b.path(&format!("src/{n}"))).unwrap();
    }
    forget_the_first(&b);
    let seen = b.json(&[&PRUNE[..], &["--owner"]].concat());
    let percent = seen["dead_bytes"].as_u64().unwrap() * 100 / seen["bytes"].as_u64().unwrap();
    assert!((12..25).contains(&percent), "{seen}");
    assert_eq!(b.json(&PRUNE[..3])["moved_bytes"], 0);
}

#[test]
#[ignore = "slow"]
fn the_catalog_that_a_prune_replaces_calls_for_no_second_prune() {
    let b = with_small_sectors();
    for n in 0..3000 {
        b.write(&format!("src/{n:05}"), noise(n, 3000));
    }
    b.expect(0, &["backup", "src"]);
    for n in 0..50 {
        fs::remove_file(b.path(&format!("src/{n:05}"))).unwrap();
    }
    forget_the_first(&b);
    b.expect(0, &PRUNE);
    assert_eq!(b.json(&PRUNE[..3])["moved_bytes"], 0);
}
