//! Backups stay right when the later layers of a long catalog are merged.

use std::fs;
use std::os::unix::fs::symlink;

use zoneward_consensus::store::Store;

use crate::support::{Bench, largest_sector, noise, settled, tree};

fn chain_len(b: &Bench) -> usize {
    Store::read_only(&b.path("zone/zone.redb")).unwrap().newest().unwrap().tasks[0].layers.len()
}

fn change(b: &Bench, night: u64) {
    fs::remove_file(b.path(&format!("src/link{night}"))).unwrap();
    b.write("src/note", night.to_string());
    settled(&b.path("src/note"));
}

#[ignore = "slow"]
#[test]
fn a_merge_survives_kills_and_a_prune_frees_files_of_the_first_layer() {
    let b = Bench::with_zone();
    b.write("src/film", noise(1, 300_000));
    b.write("src/photo", noise(2, 400_000));
    for n in 0..120 {
        symlink("x".repeat(3000), b.path(&format!("src/link{n}"))).unwrap();
    }
    change(&b, 1);
    b.expect(0, &["backup", "src"]);
    fs::remove_file(b.path("src/film")).unwrap();
    for night in 2..=16 {
        change(&b, night);
        b.expect(0, &["backup"]);
    }
    let before_merge = tree(&b.path("src"));
    for (night, point) in (17..).zip(["seal:before:1", "seal-recorded:after:1", "finish-task:before:1"]) {
        change(&b, night);
        assert_eq!(b.command(&["backup"]).env("ZONEWARD_POINT", point).output().unwrap().status.code(), None);
    }
    b.expect(0, &["backup"]);
    assert_eq!(chain_len(&b), 3);
    b.restores("merged", &[]);
    if b.rescue("target", "rescued") {
        assert!(!b.restored("rescued").join("film").exists());
        assert_eq!(fs::read(b.restored("rescued").join("note")).unwrap(), b"19");
    }

    b.expect(0, &["forget", "1", "--apply", "--now"]);
    b.expect(0, &["prune", "--apply", "--owner", "--max-waste", "0"]);
    let stored = largest_sector(&b.path("target")).metadata().unwrap().len();
    assert!(stored < 600_000, "the film is still there: {stored}");
    b.expect(0, &["restore", "16", "--to", "before"]);
    assert!(tree(&b.restored("before")) == before_merge);
    b.restores("pruned", &[]);
    fs::rename(b.path("src/photo"), b.path("src/renamed")).unwrap();
    assert_eq!(b.json(&["backup", "--differential"])["sources"][0]["new_bytes"], 0);
    b.restores("differential", &[]);
    b.expect(0, &["check", "--read-data"]);
}
