//! The device that prunes dies. The prune keeps its sectors and ends, and no backup is lost.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::process::Stdio;

use crate::support::{Running, Zone, first_line, noise, sector_files, text, until, until_or_tell, write_file};

const PHOTO: usize = 256 << 10;
const PRUNER: usize = 0;

/// The sectors with photos.
fn files(zone: &Zone) -> BTreeSet<PathBuf> {
    let is_large = |file: &PathBuf| fs::metadata(file).is_ok_and(|m| m.len() > 1 << 20);
    sector_files(&zone.path("target")).into_iter().filter(is_large).collect()
}

fn drain_others(zone: &Zone, on: usize, options: &[&str]) {
    for name in &["second", "third"][..zone.up.len() - 1] {
        let args = [&["node", "drain", name], options].concat();
        until("the zone has a leader", || zone.run(on, &args).status.success().then_some(()));
    }
}

struct Cut {
    old: BTreeSet<PathBuf>,
    sealed: BTreeSet<PathBuf>,
}

/// Each fourth photo of `owner` is dead, so even the shortest sector has one. [`PRUNER`] dies after two sectors of the
/// prune. The others are drained.
fn cut_prune(zone: &mut Zone, owner: usize) -> Cut {
    let source = zone.path("source");
    zone.ok(0, &["schedule", "set", "daily", "--pause"]);
    for n in 0..80 {
        write_file(&source.join(format!("{n:02}")), noise(n, PHOTO));
    }
    zone.ok(owner, &["backup", source.to_str().unwrap()]);
    for n in (0..80).step_by(4) {
        fs::remove_file(source.join(format!("{n:02}"))).unwrap();
    }
    zone.ok(owner, &["backup"]);
    zone.catch_up(PRUNER, owner);
    zone.kill(PRUNER);
    let mut up = zone.command(PRUNER, &["--json", "up", "--listen", "127.0.0.1:0", "--api", "off"]);
    let mut pruner = first_line(up.env("ZONEWARD_POINT", "seal-recorded:after:2")).0;
    drain_others(zone, PRUNER, &[]);
    zone.ok(PRUNER, &["forget", "1", "--apply", "--now"]);
    let prune = ["prune", "--max-waste", "0"];
    until("the owner is heard", || (zone.json(PRUNER, &prune)["moved_bytes"].as_u64() > Some(8 << 20)).then_some(()));
    let old = files(zone);
    let mut typed = zone.command(PRUNER, &prune);
    let _typed = Running(typed.arg("--apply").stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
    until("the pruner dies", || pruner.try_wait().unwrap());
    let sealed = &files(zone) - &old;
    assert!(!sealed.is_empty());
    Cut { old, sealed }
}

fn status(zone: &Zone, i: usize) -> String {
    text(&zone.run(i, &["--json", "status"]))
}

#[track_caller]
fn assert_ends(zone: &Zone, i: usize, cut: &Cut) {
    until_or_tell("the old sectors are gone", || files(zone).is_disjoint(&cut.old).then_some(()), || status(zone, i));
    assert!(files(zone).is_superset(&cut.sealed));
    zone.restores(i, "latest", "out", &zone.path("source"));
    zone.ok(i, &["check", "--read-data"]);
}

#[test]
fn another_device_finishes_the_prune() {
    let mut zone = Zone::three();
    let cut = cut_prune(&mut zone, 1);
    drain_others(&zone, 1, &["--undo"]);
    assert_ends(&zone, 1, &cut);
}

#[test]
fn the_others_wait_for_a_device_that_was_pruning_its_own_source() {
    let mut zone = Zone::three();
    let cut = cut_prune(&mut zone, PRUNER);
    drain_others(&zone, 1, &["--undo"]);
    until("another device has tried", || {
        assert!(files(&zone).is_superset(&cut.sealed));
        [1, 2].into_iter().find(|i| status(&zone, *i).contains("the prune is waiting, for up to a day"))
    });
    zone.start(PRUNER);
    assert_ends(&zone, 1, &cut);
}

#[test]
fn a_offline_backup_with_dead_data_outlives_the_prune_that_ends_without_its_device() {
    let mut zone = Zone::two("second");
    let cut = cut_prune(&mut zone, 1);
    write_file(&zone.path("source/back-again"), noise(4, PHOTO));
    zone.fails(1, &["backup"], 3, "do not know about this backup yet");
    zone.kill(1);
    zone.start(PRUNER);
    until("the old sectors are gone", || files(&zone).is_disjoint(&cut.old).then_some(()));
    zone.start(1);
    until("it is adopted", || zone.ok(PRUNER, &["ls", "latest"]).contains("back-again").then_some(()));
    assert_ends(&zone, PRUNER, &cut);
}
