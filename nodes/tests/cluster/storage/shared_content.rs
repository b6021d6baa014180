//! Content that one node has stored is not stored again by another.

use std::fs;
use std::path::{Path, PathBuf};

use crate::support::markers::{self, CONTENT};
use crate::support::{Zone, assert_same, last_json, noise, text, until_or_tell, write_file};

const PHOTOS_LEN: u64 = 3 * (3 << 20) + 20 * 50_000;

/// A folder with large and small photos, the same in each. Between them are files of its own.
fn photos(zone: &Zone, name: &str) -> PathBuf {
    let folder = zone.path(name);
    for n in 0..23 {
        write_file(&folder.join(format!("{n:02}.jpg")), noise(n, if n < 3 { 3 << 20 } else { 50_000 }));
        write_file(&folder.join(format!("{n:02}.txt")), format!("{name} {n}"));
    }
    fs::hard_link(folder.join("10.txt"), folder.join("11.link")).unwrap();
    fs::hard_link(folder.join("10.jpg"), folder.join("12.link")).unwrap();
    folder
}

/// Returns the new bytes of the backup.
fn back_up(zone: &Zone, node: usize, folder: &Path) -> u64 {
    let stored = || {
        let listed = zone.json(node, &["sector", "ls"]);
        let data = listed["sectors"].as_array().unwrap().iter().filter(|sector| sector["system"] == false);
        data.map(|sector| sector["raw_bytes"].as_u64().unwrap()).sum::<u64>()
    };
    zone.catch_up(node, 1 - node);
    let before = stored();
    zone.ok(node, &["backup", folder.to_str().unwrap()]);
    stored() - before
}

#[track_caller]
fn restores(zone: &Zone, folder: &Path) {
    let out = tempfile::tempdir_in(zone.path("")).unwrap();
    let to = out.path().join("files");
    zone.ok(1, &["restore", &format!("latest:{}", folder.display()), "--to", to.to_str().unwrap()]);
    assert_same(folder, &to);
}

#[test]
fn the_same_photos_on_a_second_node_are_stored_once_and_outlive_the_first_source() {
    let zone = Zone::two("laptop").apart();
    let nas = photos(&zone, "nas");
    let laptop = photos(&zone, "laptop");
    assert!(back_up(&zone, 0, &nas) > PHOTOS_LEN);
    let added = back_up(&zone, 1, &laptop);
    assert!(added < PHOTOS_LEN / 100, "{added}");
    restores(&zone, &laptop);

    let stats = zone.json(1, &["stats"]);
    for figure in ["shared_bytes", "stored_bytes"] {
        assert!(stats[figure].as_u64().unwrap().abs_diff(PHOTOS_LEN) < PHOTOS_LEN / 20, "{figure}: {stats}");
    }
    for source in stats["sources"].as_array().unwrap() {
        assert!(source["exclusive_bytes"].as_u64().unwrap() < PHOTOS_LEN / 50, "{source}");
    }

    zone.ok(0, &["source", "remove", nas.to_str().unwrap()]);
    back_up(&zone, 1, &laptop);
    zone.ok(1, &["forget", "1", "2", "--apply", "--now", "--owner"]);
    zone.ok(1, &["prune", "--max-waste", "0", "--apply", "--owner"]);
    restores(&zone, &laptop);
    zone.ok(1, &["check", "--read-data"]);
}

#[test]
fn write_only_content_is_shared_in_neither_direction() {
    let zone = Zone::two("laptop").apart();
    let closed = photos(&zone, "closed");
    zone.ok(0, &["source", "add", closed.to_str().unwrap(), "--write-only"]);
    back_up(&zone, 0, &closed);
    assert!(back_up(&zone, 1, &photos(&zone, "open")) > PHOTOS_LEN);

    let other = photos(&zone, "other");
    zone.ok(1, &["source", "add", other.to_str().unwrap(), "--write-only"]);
    assert!(back_up(&zone, 1, &other) > PHOTOS_LEN);
}

#[test]
fn erased_content_stays_for_the_node_that_shares_it_until_it_is_erased_there_too() {
    let zone = Zone::two("laptop").apart();
    let folders = [photos(&zone, "nas"), photos(&zone, "laptop")];
    let secret = [CONTENT.as_bytes(), &noise(99, 100_000)].concat();
    for (node, folder) in folders.iter().enumerate() {
        write_file(&folder.join("erased-name"), &secret);
        assert!((back_up(&zone, node, folder) < 50_000) == (node == 1));
    }
    let erase = |node: usize| {
        let path = folders[node].join("erased-name");
        zone.run(node, &["erase", path.to_str().unwrap(), "--apply", "--now"]);
        let is_done = || {
            let status = last_json(&zone.run(node, &["--json", "erase", "--status"]));
            let all = status["erasures"].as_array().unwrap();
            (all.len() == node + 1 && all.iter().all(|erasure| erasure["state"] == "erased")).then_some(())
        };
        until_or_tell("the zone has erased it", is_done, || text(&zone.run(node, &["erase", "--status"])));
        fs::remove_file(path).unwrap();
    };

    let preview = zone.run(0, &["erase", folders[0].join("erased-name").to_str().unwrap()]);
    assert!(text(&preview).contains("laptop/erased-name"), "{}", text(&preview));
    erase(0);
    restores(&zone, &folders[1]);
    erase(1);
    let homes = [zone.home(0), zone.home(1)];
    let places =
        || markers::places(|args| zone.run(0, args), &[&zone.path("target")], &homes.each_ref().map(PathBuf::as_path));
    until_or_tell("no node has it", || places().is_empty().then_some(()), || places().join(", "));
    assert!(zone.run(1, &["cat", "latest", folders[1].join("00.jpg").to_str().unwrap()]).stdout == noise(0, 3 << 20));
    zone.ok(0, &["check", "--read-data"]);
}
