//! The history of one source: `source history`, `source move`, `forget --source` and a source's own retention policy.

use std::fs;

use serde_json::{Value, json};

use crate::support::{Bench, exits, noise, text};

/// So many backups of the sources `src` and `vms`, which both change each time. No forgetting needs the owner: all is
/// verified, and most bytes stay.
fn with_nights(b: &Bench, nights: u64) {
    b.init();
    b.write("src/photos", noise(0, 3_000_000));
    for n in 1..=nights {
        night(b, n);
    }
    b.expect(0, &["check", "--read-data"]);
}

fn night(b: &Bench, n: u64) {
    b.write("src/thesis", format!("draft {n}"));
    b.write("vms/disk", noise(n, 20_000));
    b.expect(0, &["backup", "src", "vms"]);
}

/// The numbers of the versions that are not forgotten.
fn kept(b: &Bench, source: &str) -> Vec<u64> {
    let all = b.json(&["source", "history", source])["versions"].as_array().unwrap().clone();
    all.iter()
        .filter(|version| version["forgotten"].is_null())
        .map(|version| version["seq"].as_u64().unwrap())
        .collect()
}

fn has(b: &Bench, checkpoint: u64, path: &str) -> bool {
    b.run(&["cat", &checkpoint.to_string(), &b.arg(path)]).status.success()
}

fn losses(preview: &Value) -> Vec<(String, Value)> {
    let name = |loss: &Value| loss["name"].as_str().unwrap().rsplit('/').next().unwrap().to_owned();
    preview["sources"].as_array().unwrap().iter().map(|loss| (name(loss), loss["versions"].clone())).collect()
}

#[test]
fn a_history_lists_only_the_backups_of_its_source_and_diff_shows_their_changes() {
    let b = Bench::new();
    with_nights(&b, 1);
    b.expect(0, &["backup", "vms"]);
    b.write("src/thesis", "a longer draft");
    b.expect(0, &["backup", "src"]);
    b.expect(0, &["backup", "vms"]);
    assert_eq!((kept(&b, "src"), kept(&b, "vms")), (vec![1, 3], vec![1, 2, 4]));
    for argument in [format!("4:{}", b.arg("src")), "src".to_owned()] {
        b.says(0, &["diff", &argument], &format!("14 B  {}", b.arg("src/thesis")));
    }
    b.expect(1, &["diff", &format!("2:{}", b.arg("src"))]);
}

#[test]
fn forgetting_the_versions_of_one_source_touches_no_other() {
    let b = Bench::new();
    with_nights(&b, 3);
    assert_eq!(losses(&b.json(&["forget", "1"])), [("src".to_owned(), json!([1])), ("vms".to_owned(), json!([1]))]);
    assert_eq!(losses(&b.json(&["forget", "1..2", "--source", "vms"])), [("vms".to_owned(), json!([1, 2]))]);
    b.says(4, &["forget", "1..3", "--source", "vms", "--apply"], "ZW-1622");

    b.expect(0, &["forget", "--source", "vms", "--keep-last", "1", "--apply"]);
    b.expect(0, &["backup", "src"]);
    assert!(kept(&b, "vms") == [3] && has(&b, 1, "vms/disk"), "the grace period keeps it");
    b.expect(0, &["undelete", "2", "--source", "vms"]);
    b.expect(0, &["forget", "1", "--source", "vms", "--apply", "--now"]);
    b.expect(0, &["prune", "--apply", "--owner", "--max-waste", "0"]);
    assert_eq!((kept(&b, "src"), kept(&b, "vms")), (vec![1, 2, 3, 4], vec![2, 3]));
    assert!(has(&b, 1, "src/thesis") && !has(&b, 1, "vms/disk") && has(&b, 2, "vms/disk"));
    b.says(0, &["restore", "1", "--to", "out"], &format!("no longer has {}", b.arg("vms")));
    b.expect(0, &["check", "--read-data"]);
}

#[test]
fn each_source_follows_its_own_policy_and_a_shorter_one_waits_for_the_owner() {
    let b = Bench::new();
    with_nights(&b, 4);
    let unsigned = |args: &[&str]| exits(0, b.command(args).env_remove("ZONEWARD_PASSPHRASE"));
    unsigned(&["retention", "set", "--source", "vms", "--keep-last", "1"]);
    night(&b, 5);
    assert_eq!(kept(&b, "vms"), [1, 2, 3, 4, 5]);
    b.expect(0, &["check", "--read-data"]);
    b.expect(0, &["retention", "set", "--source", "vms", "--keep-last", "2", "--owner"]);
    night(&b, 6);
    assert_eq!((kept(&b, "src"), kept(&b, "vms")), (vec![1, 2, 3, 4, 5, 6], vec![5, 6]));

    b.expect(0, &["undelete", "1"]);
    b.expect(0, &["retention", "set", "--source", "vms", "--keep-all"]);
    b.expect(0, &["retention", "set", "--keep-last", "2", "--owner"]);
    b.expect(0, &["check", "--read-data"]);
    night(&b, 7);
    assert_eq!((kept(&b, "src"), kept(&b, "vms")), (vec![1, 6, 7], vec![1, 5, 6, 7]));
}

/// Backups 1 to 3 have both sources, and backups 4 and 5 only `src`. The zone keeps the last two of each.
fn with_removed_source(b: &Bench) {
    with_nights(b, 3);
    b.expect(0, &["retention", "set", "--keep-last", "2", "--owner"]);
    b.expect(0, &["source", "remove", "vms"]);
    for _ in 0..2 {
        b.expect(0, &["check", "--read-data"]);
        b.expect(0, &["backup"]);
    }
}

#[test]
fn a_removed_source_keeps_only_its_own_versions() {
    let b = Bench::new();
    with_removed_source(&b);
    assert_eq!((kept(&b, "src"), kept(&b, "vms")), (vec![4, 5], vec![2, 3]));
    b.expect(0, &["retention", "set", "--source", "vms", "--keep-all"]);
    b.expect(0, &["backup", "vms"]);
    assert_eq!(b.json(&["source", "history", "vms"])["retention"], "keep_all");
}

#[test]
fn an_upgrade_deletes_no_version_until_the_user_confirms() {
    let mut b = Bench::at_level("5");
    with_removed_source(&b);
    let refused = b.run(&["forget", "2", "--source", "src", "--apply"]);
    assert!(text(&refused).contains("feature level 6"), "{}", text(&refused));
    b.switch = None;
    b.expect(0, &["backup"]);
    b.expect(0, &["forget", "--apply"]);
    assert_eq!(kept(&b, "src"), [2, 3, 5, 6]);
    assert_eq!(b.json(&["retention", "show"])["kept_since_upgrade"], 2);
    assert_eq!(losses(&b.json(&["forget", "--separate-sources"])), [("src".to_owned(), json!([2, 3]))]);
    assert_eq!(kept(&b, "src"), [2, 3, 5, 6]);
    b.expect(0, &["forget", "--separate-sources", "--apply"]);
    assert_eq!((kept(&b, "src"), kept(&b, "vms")), (vec![5, 6], vec![2, 3]));
}

#[test]
fn a_moved_folder_keeps_its_versions_its_settings_and_its_restrictions() {
    let b = Bench::with_zone();
    b.write("src/old/letters/thesis", noise(1, 500_000));
    b.write("src/old/letters/cache/junk", "junk");
    b.write("src/old/private/diary", "diary");
    b.write("src/old/tmp/junk", "junk");
    b.expect(0, &["source", "add", "src/old/private", "--write-only"]);
    b.expect(0, &["source", "add", "src/old/letters", "--priority", "7", "--exclude", &b.arg("src/old/letters/cache")]);
    b.expect(0, &["source", "add", "src", "--exclude", &b.arg("src/old/tmp"), "--exclude", &b.arg("src/old/letters")]);
    b.expect(0, &["backup"]);
    b.says(1, &["source", "move", "src/old", "src/new"], "move the folder first");
    fs::rename(b.path("src/old"), b.path("src/new")).unwrap();
    b.expect(4, &["source", "move", "src/old/letters", "src"]);
    b.expect(0, &["source", "move", "src/old", "src/new"]);
    let made = b.json(&["backup"]);
    assert!(made["sources"].as_array().unwrap().iter().all(|source| source["new_bytes"] == 0), "{made}");
    assert_eq!(kept(&b, "src/new/letters"), [1, 2]);
    assert!(has(&b, 1, "src/new/letters/thesis"));
    assert!(!has(&b, 2, "src/new/letters/cache/junk") && !has(&b, 2, "src/new/tmp/junk"));
    let sources = b.json(&["source", "ls"])["sources"].as_array().unwrap().clone();
    let moved = |path: &str| sources.iter().find(|source| source["path"] == b.arg(path)).unwrap();
    assert_eq!(
        (&moved("src/new/letters")["priority"], &moved("src/new/private")["write_only"]),
        (&json!(7), &json!(true))
    );
}

#[test]
fn a_source_cannot_move_over_files_that_an_outer_source_has_backed_up() {
    let b = Bench::with_zone();
    b.write("src/docs/a", "of the outer source");
    b.write("other/a", "of the moved source");
    b.expect(0, &["backup", "src", "other"]);
    fs::remove_dir_all(b.path("src/docs")).unwrap();
    fs::rename(b.path("other"), b.path("src/docs")).unwrap();
    b.says(4, &["source", "move", "other", "src/docs"], "two histories cannot be joined");
    b.says(0, &["cat", "1", &b.arg("src/docs/a")], "of the outer source");
}

#[test]
fn a_policy_for_one_source_ends_the_grace_period_of_versions_that_were_forgotten_with_their_checkpoint() {
    let b = Bench::with_zone();
    for n in 1..=3 {
        b.write("src/note", format!("note {n}"));
        b.expect(0, &["backup", "src"]);
    }
    b.expect(0, &["forget", "1", "--apply", "--owner"]);
    let done = b.json(&["forget", "--source", "src", "--keep-last", "2", "--apply", "--now"]);
    assert_eq!(losses(&done), [("src".to_owned(), json!([1]))]);
}
