//! Sources of a low priority hold up no backup of important ones: `films` has -20, `src` has 0.

use std::fs;
use std::process::Stdio;

use serde_json::Value;

use crate::support::{Bench, Running, assert_same, json_lines, noise, sector_files, start, stop_when, until};

fn bench(films: u64) -> Bench {
    let b = Bench::with_zone();
    fs::create_dir(b.path("films")).unwrap();
    (0..films).for_each(|n| b.write(&format!("films/{n}"), noise(n + 1, 1 << 20)));
    b.write("src/letter", "dear");
    b.expect(0, &["source", "add", "src"]);
    b.expect(0, &["source", "add", "films", "--priority", "-20"]);
    b
}

fn summaries(b: &Bench, more: &[&str]) -> Vec<Value> {
    let done = b.run(&[&["--json", "backup", "--important-first"], more].concat());
    json_lines(&done).into_iter().filter(|line| line["schema"] == "zoneward.backup/1").collect()
}

fn restores_both(b: &Bench) {
    b.restores("out", &[]);
    assert_same(&b.path("films"), &b.restored("out").with_file_name("films"));
}

#[test]
fn a_typed_backup_makes_two_which_count_as_one_for_the_rules() {
    let b = bench(1);
    for _ in 0..3 {
        let paths: Vec<Value> = summaries(&b, &[]).iter().map(|made| made["sources"][0]["path"].clone()).collect();
        assert_eq!(paths, [b.arg("src"), b.arg("films")]);
    }
    b.expect(0, &["forget", "--keep-last", "2", "--now", "--apply"]);
    b.expect(0, &["prune", "--apply"]);
    let is_kept = |seq: u8| b.run(&["ls", &seq.to_string()]).status.success();
    assert_eq!((1..=6).filter(|seq| is_kept(*seq)).collect::<Vec<_>>(), [3, 4, 5, 6]);
    restores_both(&b);

    fs::remove_file(b.path("src/letter")).unwrap();
    b.says_all(4, &["backup", "--important-first"], &["--allow-empty", "films: 1 file"]);
}

#[test]
#[ignore = "slow"]
fn a_cut_backup_of_minor_sources_outlasts_an_important_one() {
    let b = bench(32);
    let mut command = b.command(&["backup", "films"]);
    let mut cut = Running(command.env("ZONEWARD_TEST_SECTOR_MS", "0").stderr(Stdio::null()).spawn().unwrap());
    stop_when(&mut cut, || sector_files(&b.path("target")).len() >= 2);
    drop(cut);
    let resumed: Vec<Value> = summaries(&b, &[]).iter().map(|made| made["resumed"].clone()).collect();
    assert_eq!(resumed, [false, true]);
    restores_both(&b);
}

#[ignore = "slow"]
#[test]
fn a_daemon_leaves_a_long_minor_backup_for_an_important_one_and_then_goes_on() {
    let b = bench(96);
    b.expect(0, &["schedule", "limit", "--window", "00:00-24:00", "--upload", "512KiB"]);
    let mut up = b.command(&["--json", "up", "--listen", "127.0.0.1:0", "--api", "off"]);
    up.env("ZONEWARD_TEST_SECTOR_MS", "0");
    let _daemon = start(up);
    let mut long = Running(b.command(&["--quiet", "backup", "films"]).spawn().unwrap());
    let first = until("a sector of films", || sector_files(&b.path("target")).pop());
    b.expect(0, &["backup", "src"]);
    assert_eq!(b.status()["running_all"].as_array().unwrap().len(), 1);
    b.expect(0, &["schedule", "limit", "--clear"]);
    assert!(long.wait().unwrap().success() && first.exists());
    restores_both(&b);
}

#[test]
fn the_preset_adds_the_folders_that_are_there_and_changes_no_known_source() {
    let b = Bench::with_zone();
    b.says(2, &["source", "add", "--preset", "buckyos"], "zoneward dfs map");
    for (name, folder) in [("library", "library/photos"), ("appcache", "appcache"), ("homes", "homes")] {
        fs::create_dir_all(b.path(folder)).unwrap();
        b.expect(0, &["dfs", "map", name, &b.arg(name)]);
    }
    b.expect(0, &["source", "add", "dfs://homes", "--priority", "3"]);
    let all = b.json(&["source", "add", "--preset", "buckyos"]);
    let row = |s: &Value| format!("{} {} {}", s["path"].as_str().unwrap(), s["priority"], s["copies"]);
    let mut rows: Vec<String> = all["sources"].as_array().unwrap().iter().map(row).collect();
    rows.sort();
    assert_eq!(rows, ["dfs://appcache -25 1", "dfs://homes 3 2", "dfs://library/photos 19 3"]);
    b.expect(0, &["backup"]);
}
