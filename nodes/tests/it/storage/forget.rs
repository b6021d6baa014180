//! Forgetting and pruning with the real program: what stays restores to the last bit, and space comes back.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use serde_json::Value;

use crate::support::{Bench, Tree, exits, file_of_copy, fill, noise, sector_files, tree};

/// Numbers of the checkpoints that are listed.
fn listed(b: &Bench, more: &[&str]) -> Vec<u64> {
    let all = b.json(&[&["checkpoints"][..], more].concat());
    all["checkpoints"].as_array().unwrap().iter().map(|c| c["seq"].as_u64().unwrap()).collect()
}

/// Bytes of all sectors on a target, system data left out, and how many.
fn stored(b: &Bench) -> (u64, usize) {
    let all = b.json(&["sector", "ls"]);
    let data: Vec<&Value> = all["sectors"].as_array().unwrap().iter().filter(|s| s["system"] == false).collect();
    (data.iter().map(|s| s["raw_bytes"].as_u64().unwrap()).sum(), data.len())
}

fn assert_restores(b: &Bench, was: &BTreeMap<u64, Tree>, seqs: &[u64]) {
    for seq in seqs {
        let to = format!("out-{seq}");
        b.expect(0, &["restore", &seq.to_string(), "--to", &to]);
        assert!(tree(&b.restored(&to)) == was[seq], "checkpoint {seq} differs");
        fs::remove_dir_all(b.path(&to)).unwrap();
    }
}

/// One file more, one changed, one gone, for each checkpoint.
fn change(b: &Bench, n: u64) {
    let src = b.path("src");
    fs::write(src.join(format!("new-{n}")), noise(1000 + n, 120_000)).unwrap();
    fs::write(src.join("often"), noise(2000 + n, 200_000)).unwrap();
    let old = src.join(format!("new-{}", n.saturating_sub(3)));
    if old.exists() {
        fs::remove_file(old).unwrap();
    }
    let mut large = fs::read(src.join("a/b/large")).unwrap();
    let at = (n as usize * 900_000) % (large.len() - 100_000);
    large[at..at + 100_000].copy_from_slice(&noise(3000 + n, 100_000));
    fs::write(src.join("a/b/large"), large).unwrap();
}

fn many(b: &Bench, n: u64) -> BTreeMap<u64, Tree> {
    fill(&b.path("src"));
    b.init();
    let mut was = BTreeMap::new();
    for i in 1..=n {
        if i > 1 {
            change(b, i);
        }
        b.expect(0, &["backup", "src"]);
        was.insert(i, tree(&b.path("src")));
    }
    was
}

#[ignore = "slow"]
#[test]
fn prune_frees_the_space_of_forgotten_checkpoints_and_kept_ones_restore() {
    let b = Bench::new();
    let was = many(&b, 24);
    let before = stored(&b);
    // Only shown at first.
    b.says_all(0, &["forget", "--keep-last", "4"], &["would forget", "--apply"]);
    assert_eq!(listed(&b, &[]).len(), 24);
    b.expect(0, &["forget", "--keep-last", "4", "--apply", "--owner"]);
    assert_eq!(listed(&b, &[]), [21, 22, 23, 24]);
    assert_eq!(listed(&b, &["--forgotten"]).len(), 20);
    // Within the grace period nothing goes, and all of it can be had.
    b.expect(0, &["prune", "--apply", "--owner"]);
    assert_restores(&b, &was, &[1, 12]);
    b.expect(0, &["undelete", "5"]);
    let kept = [5, 21, 22, 23, 24];
    let goes: Vec<String> = listed(&b, &["--forgotten"]).iter().map(u64::to_string).collect();
    let goes: Vec<&str> = goes.iter().map(String::as_str).collect();
    b.expect(0, &[&["forget", "--apply", "--now"], goes.as_slice()].concat());
    let told = b.json(&["prune"]);
    assert!(told["dead_bytes"].as_u64() > Some(0) && told["applied"] == false, "{told}");
    let done = b.json(&["prune", "--apply", "--owner"]);
    assert!(done["applied"] == true && done["unmoved_bytes"] == 0, "{done}");
    assert_restores(&b, &was, &kept);
    let newest = *listed(&b, &[]).last().unwrap();
    b.expect(0, &["restore", &newest.to_string(), "--to", "newest"]);
    assert!(tree(&b.restored("newest")) == was[&24], "the synthetic checkpoint holds what the newest held");
    let after = stored(&b);
    let alive = b.json(&["prune"]);
    let (bytes, dead) = (alive["bytes"].as_u64().unwrap(), alive["dead_bytes"].as_u64().unwrap());
    assert!(bytes * 10 < (bytes - dead) * 12, "{bytes} are stored and {dead} of them are dead");
    assert!(after.0 < before.0, "{before:?} {after:?}");
    // The state's copies match the files on the target.
    let all = b.json(&["sector", "ls"]);
    let copies: usize = all["sectors"].as_array().unwrap().iter().map(|s| s["copies"].as_array().unwrap().len()).sum();
    assert_eq!(sector_files(&b.path("target")).len(), copies);
    b.expect(0, &["check", "--read-data"]);
    // And the zone goes on.
    change(&b, 30);
    b.expect(0, &["backup", "src"]);
    b.expect(0, &["restore", "latest", "--to", "latest"]);
    assert!(tree(&b.restored("latest")) == tree(&b.path("src")));
}

#[test]
fn the_preview_counts_sectors_that_are_needed_in_part_as_prune_does() {
    let b = Bench::with_zone();
    b.write("src/stays", noise(1, 200_000));
    b.write("src/goes", noise(2, 400_000));
    b.expect(0, &["backup", "src"]);
    fs::remove_file(b.path("src/goes")).unwrap();
    b.expect(0, &["backup", "src"]);
    let told = b.json(&["forget", "1"]);
    assert!((380_000..440_000).contains(&told["freed_bytes"].as_u64().unwrap()), "{told}");
    b.expect(0, &["forget", "1", "--apply", "--now"]);
    assert_eq!(b.json(&["prune"])["freed_bytes"], told["freed_bytes"]);
}

#[ignore = "slow"]
#[test]
fn a_lost_zone_comes_back_after_pruning() {
    let b = Bench::new();
    let was = many(&b, 6);
    b.expect(0, &["forget", "1", "2", "3", "--apply", "--now"]);
    b.expect(0, &["prune", "--apply", "--owner", "--max-waste", "0"]);
    let words = b.words();
    fs::remove_dir_all(b.path("zone")).unwrap();
    exits(0, b.command(&["recover", "--target", "target", "--state-only"]).env("ZONEWARD_PASSPHRASE", words));
    assert_eq!(listed(&b, &[]), [4, 5, 6, 7]);
    assert_restores(&b, &was, &[4, 5, 6]);
}

#[ignore = "slow"]
#[test]
fn a_synthetic_checkpoint_reads_no_source() {
    let b = Bench::new();
    let was = many(&b, 5);
    let away = b.path("elsewhere");
    fs::rename(b.path("src"), &away).unwrap();
    b.says(0, &["backup", "--synthetic", "--tag", "whole"], "synthetic");
    assert_eq!(listed(&b, &["--tag", "whole"]), [6]);
    // It is no news of the source.
    let last = b.status()["last_checkpoint"].clone();
    let at = |key: &str| last[key].as_str().unwrap().parse::<jiff::Timestamp>().unwrap();
    assert!(at("content") < at("started"), "{last}");
    let all = b.json(&["checkpoints"]);
    assert_eq!(all["checkpoints"][5]["sources"][0]["carried"], true);
    b.expect(0, &["restore", "6", "--to", "six"]);
    assert!(tree(&b.restored("six")) == was[&5]);
    assert_restores(&b, &was, &[1, 3, 5]);
    fs::rename(&away, b.path("src")).unwrap();
    // The next backup builds on it, and finds nothing new.
    b.says_all(0, &["backup", "src"], &["0 new", "0 deleted; 0 B of new content"]);
}

#[ignore = "slow"]
#[test]
fn the_owner_is_asked_where_much_would_go_and_the_newest_stays() {
    let b = Bench::new();
    fill(&b.path("src"));
    b.init();
    for _ in 0..3 {
        b.expect(0, &["backup", "src", "--full"]);
    }
    b.says(4, &["forget", "3", "--apply"], "ZW-1622");
    b.says(4, &["forget", "1", "2", "--apply"], "ZW-1623");
    b.says(2, &["forget"], "ZW-1621");
    b.says(1, &["undelete", "1"], "ZW-1624");
    b.says(2, &["backup", "src", "--tag", "a,b"], "ZW-1625");
    b.says(4, &["retention", "set", "--grace", "1h"], "ZW-1626");
    // With a wrong passphrase nothing is done.
    exits(12, b.command(&["forget", "1", "2", "--apply", "--owner"]).env("ZONEWARD_PASSPHRASE", "wrong"));
    assert_eq!(listed(&b, &[]), [1, 2, 3]);
    b.expect(0, &["forget", "1", "2", "--apply", "--owner"]);
    assert_eq!(listed(&b, &[]), [3]);
    b.says(4, &["forget", "1", "--apply"], "checkpoint 1 is already forgotten");
    b.expect(0, &["undelete", "1", "2"]);
    assert_eq!(listed(&b, &[]), [1, 2, 3]);
}

#[ignore = "slow"]
#[test]
fn the_zones_own_rules_are_applied_after_each_backup() {
    let b = Bench::new();
    fill(&b.path("src"));
    b.init();
    b.expect(0, &["backup", "src", "--tag", "first"]);
    b.expect(0, &["retention", "set", "--keep-last", "2", "--keep-tag", "first"]);
    for n in 2..=5 {
        change(&b, n);
        b.expect(0, &["backup", "src"]);
    }
    assert_eq!(listed(&b, &[]), [1, 4, 5]);
    b.expect(0, &["tag", "1", "--remove", "first"]);
    change(&b, 6);
    b.expect(0, &["backup", "src"]);
    assert_eq!(listed(&b, &[]), [5, 6]);
    b.says(0, &["retention", "show"], "2 last");
    b.expect(0, &["retention", "clear"]);
    change(&b, 7);
    b.expect(0, &["backup", "src"]);
    assert_eq!(listed(&b, &[]), [5, 6, 7]);
}

/// Changes a byte in each segment of a sector's only copy.
fn spoil(b: &Bench, sector: &Value) {
    let copy = sector["copies"][0]["id"].as_str().unwrap();
    let path = file_of_copy(&b.path("target"), copy);
    crate::support::drop_parity(&path);
    let mut bytes = fs::read(&path).unwrap();
    // The header, and behind the segments the leaf table and the trailer, stay as they are.
    let end = bytes.len() - 32_768;
    bytes[8192..end].iter_mut().step_by(1 << 19).for_each(|x| *x ^= 1);
    fs::write(&path, bytes).unwrap();
}

#[test]
#[ignore = "slow"]
fn content_that_no_copy_has_any_more_stays_where_it_is_and_is_named() {
    let b = Bench::new();
    // The first in the first sector: where a file is cut into chunks, and what is beside them, differs from zone to
    // zone.
    b.write("src/a/a", noise(77, 1_000_000));
    b.write("src/a/aa", noise(78, 1_000_000));
    many(&b, 4);
    fs::remove_file(b.path("src/a/aa")).unwrap();
    b.expect(0, &["backup", "src"]);
    let was = tree(&b.path("src"));
    b.expect(0, &["forget", "1", "2", "3", "4", "--apply", "--now"]);
    let sectors = || b.json(&["sector", "ls"])["sectors"].as_array().unwrap().clone();
    let first = sectors()[0].clone();
    spoil(&b, &first);
    b.says(3, &["prune", "--apply", "--owner", "--max-waste", "0"], "could not be moved");
    assert!(sectors().iter().any(|s| s["id"] == first["id"]), "what is left in it would be lost for good");
    // Files in other sectors are intact.
    b.expect(5, &["restore", "5", "--to", "five"]);
    let there = tree(&b.restored("five"));
    for name in ["often", "new-4", "new-3"] {
        let wanted = was.iter().find(|e| e.0 == Path::new(name)).unwrap();
        assert!(there.contains(wanted), "{name}");
    }
    assert!(there.iter().all(|e| e.0 != Path::new("a/a")), "no copy of it was whole");
}

#[ignore = "slow"]
#[test]
fn a_backup_after_prune_stores_only_changed_chunks() {
    let b = Bench::new();
    many(&b, 4);
    b.expect(0, &["forget", "1", "2", "3", "--apply", "--now"]);
    b.expect(0, &["prune", "--apply", "--owner", "--max-waste", "0"]);
    let mut large = fs::read(b.path("src/a/b/large")).unwrap();
    large[5_000_000..5_000_010].copy_from_slice(b"0123456789");
    b.write("src/a/b/large", large);
    let told = b.json(&["backup", "src"]);
    let new = told["sources"][0]["new_bytes"].as_u64().unwrap();
    assert!(new > 0 && new < 5_000_000, "{new} of 9,000,000 bytes were stored anew");
}

#[test]
fn that_was_me_ends_the_alarm_of_one_sudden_change_and_frees_nothing() {
    let b = Bench::with_zone();
    for content in ["plain", "sorted anew", "encrypted by a stranger"] {
        (0..30).for_each(|i| b.write(&format!("src/{i}"), content));
        b.expect(0, &["backup", "src"]);
    }
    let alarms = || {
        let all = b.status()["troubles"].as_array().unwrap().clone();
        all.into_iter().filter(|t| t["kind"] == "sudden-change").collect::<Vec<_>>()
    };
    let before = alarms();
    assert_eq!(before.len(), 2);
    b.expect(0, &before[0]["commands"][1].as_str().unwrap().split(' ').skip(1).collect::<Vec<_>>());
    assert_eq!(alarms(), before[1..]);
    b.expect(0, &["tag", "3", "--add", "that-was-me"]);
    assert!(alarms().is_empty());
    b.says(4, &["forget", "1", "--apply"], "the owner must confirm");
    assert!(b.json(&["forget", "2"])["needs_owner"].is_string());
}
