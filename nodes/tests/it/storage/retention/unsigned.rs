//! Without the passphrase, history is not lost sooner than the owner can hear of it.

use std::fs;

use serde_json::{Value, json};

use super::{follow, issue, kept, repair};
use crate::support::{Bench, exits, letters, text};

/// A zone with three backups, of which anybody may forget the older ones, and a channel that writes to `heard`.
fn watched(init: &[&str]) -> Bench {
    let b = Bench::new();
    b.expect(0, &[&["init", "--target", "target", "--sector-min", "1MiB"], init].concat());
    for _ in 0..3 {
        b.expect(0, &["backup", "src"]);
    }
    listen(&b, "one", "heard");
    b
}

fn listen(b: &Bench, name: &str, file: &str) {
    b.write(file, "");
    b.expect(0, &["notify", "add", "command", "--name", name, "/bin/sh", "--", "-c", r#"cat >> "$0""#, &b.arg(file)]);
}

#[track_caller]
fn stranger(b: &Bench, line: &str) -> String {
    let done = b.command(&Vec::from_iter(line.split(' '))).env_remove("ZONEWARD_PASSPHRASE").output().unwrap();
    assert!(done.status.success(), "{line}: {}", text(&done));
    text(&done)
}

/// Expects these changes since the last call. Returns their commands.
#[track_caller]
fn hears(b: &Bench, file: &str, kinds: &[&str]) -> String {
    let mut all = Vec::new();
    for line in fs::read_to_string(b.path(file)).unwrap().lines() {
        all.extend(serde_json::from_str::<Value>(line).unwrap()["troubles"].as_array().unwrap().clone());
    }
    b.write(file, "");
    all.retain(|it| it["key"].as_str().unwrap().starts_with("change#"));
    assert_eq!(Vec::from_iter(all.iter().map(|it| it["kind"].as_str().unwrap())), kinds);
    Vec::from_iter(all.iter().map(|it| it["commands"][0].as_str().unwrap())).join("\n")
}

#[ignore = "slow"]
#[test]
fn shorter_rules_are_told_and_delete_nothing_until_the_owner_signs_them() {
    let b = watched(&[]);
    let code = b.run(&["status"]).status.code().unwrap();
    stranger(&b, "retention set --keep-last 2");
    exits(0, b.command(&["retention", "set", "--keep-last", "1"]).env("ZONEWARD_PASSPHRASE", "wrong"));
    assert_eq!(hears(&b, "heard", &["rules-shortened"; 2]), ["zoneward retention clear"; 2].join("\n"));
    // The owner signs only what they type.
    b.expect(0, &["retention", "set", "--keep-moments", "1d"]);
    hears(&b, "heard", &["shortened-by-owner"]);
    b.expect(0, &["backup"]);
    b.says(0, &["forget", "--apply"], "former rules");
    assert_eq!(kept(&b), [1, 2, 3, 4]);

    follow(&b, &b.says(code, &["status"], "still applies for 30 d"), "if that was you: ");
    b.expect(0, &["backup"]);
    assert!(!kept(&b).contains(&2));
    hears(&b, "heard", &[]);
}

#[ignore = "slow"]
#[test]
fn the_command_in_a_notice_undoes_the_change() {
    let b = watched(&[]);
    stranger(&b, "forget 2 1 --apply");
    follow(&b, &hears(&b, "heard", &["backups-forgotten"]), "");
    stranger(&b, "retention set --keep-moments 1h");
    assert!(!follow(&b, &hears(&b, "heard", &["moments-shortened"]), "").contains("still applies"));

    b.expect(0, &["tag", "1", "2", "--add", "tax"]);
    b.expect(0, &["retention", "set", "--keep-last", "1", "--keep-tag", "tax"]);
    b.expect(0, &["tag", "2", "--remove", "tax"]);
    hears(&b, "heard", &["shortened-by-owner"]);
    stranger(&b, "tag 1 --remove tax");
    b.expect(0, &["backup"]);
    assert!(kept(&b).contains(&1) && !kept(&b).contains(&2));
    follow(&b, &hears(&b, "heard", &["backups-untagged"]), "");
    assert_eq!(b.json(&["retention", "show"])["kept_by_former_rules"], json!([]));
}

#[ignore = "slow"]
#[test]
fn changes_are_told_through_the_channels_as_they_were() {
    let b = watched(&[]);
    stranger(&b, "retention set --keep-last 9");
    assert!(fs::read_to_string(b.path("heard")).unwrap().contains("within 30 days"));
    hears(&b, "heard", &["rules-shortened"]);
    b.expect(0, &["target", "add", "spare", "--name", "spare"]);
    for (line, kinds) in [
        ("retention set --keep-last 10", &[][..]),
        ("schedule set --pause", &["schedule-stopped"]),
        ("schedule set --resume", &[]),
        ("schedule set --window 01:00-01:01", &["schedule-changed"]),
        ("schedule remove daily", &["schedule-stopped"]),
        ("target pause spare", &["target-stopped"]),
        ("target remove spare", &["target-removed"]),
        ("source remove src", &[]),
    ] {
        stranger(&b, line);
        hears(&b, "heard", kinds);
    }
    // The day's messages are used up, but a channel that goes hears everything.
    listen(&b, "one", "elsewhere");
    hears(&b, "heard", &["source-removed", "channel-replaced"]);
    hears(&b, "elsewhere", &["source-removed"]);
    listen(&b, "two", "other");
    stranger(&b, "notify remove one");
    hears(&b, "elsewhere", &["channel-removed"]);
    hears(&b, "other", &["channel-removed"]);
}

#[ignore = "slow"]
#[test]
fn a_passphrase_at_hand_signs_the_tag_that_answers_an_alarm() {
    let b = Bench::with_zone();
    for content in ["plain", "sorted anew"] {
        (0..30).for_each(|i| b.write(&format!("src/{i}"), content));
        b.expect(0, &["backup", "src"]);
    }
    let warns = || zoneward_zone::Zone::read_only(&b.path("zone")).unwrap().state().alarms()[0].stands();
    let tag = ["tag", "2", "--add", "that-was-me"];
    exits(0, b.command(&tag).env("ZONEWARD_PASSPHRASE", "wrong"));
    assert!(warns());
    b.expect(0, &tag);
    assert!(!warns());
}

#[ignore = "slow"]
#[test]
fn a_new_exclude_and_the_tag_of_folds_are_told() {
    let b = watched(&[]);
    for kinds in [&["source-narrowed"][..], &[]] {
        stranger(&b, "backup src --exclude *.txt");
        hears(&b, "heard", kinds);
    }
    stranger(&b, "tag 1 2 --add zoneward-fold");
    hears(&b, "heard", &["backups-untagged"]);
    b.expect(0, &["backup"]);
    assert_eq!(kept(&b), [1, 2, 3, 4, 5, 6]);
}

#[ignore = "slow"]
#[test]
fn a_flood_of_backups_is_told_and_its_advice_brings_each_day_back() {
    let b = watched(&[]);
    b.expect(0, &["retention", "set", "--keep-last", "3"]);
    for day in 1..=4 {
        let credit = zoneward_model::commands::Command::Credit { credit_ms: day * 86_400_000 };
        zoneward_zone::Zone::open(&b.path("zone")).unwrap().propose(credit).unwrap();
        b.expect(0, &["backup"]);
        assert_eq!(issue(&b, "backups-pushed-out"), None);
    }
    for _ in 0..3 {
        stranger(&b, "backup");
    }
    assert_eq!(kept(&b), [8, 9, 10]);
    assert!(fs::read_to_string(b.path("heard")).unwrap().contains("backups-pushed-out"));
    repair(&b, "backups-pushed-out");
    b.expect(0, &["backup"]);
    assert_eq!(kept(&b), [4, 5, 6, 7, 9, 10, 11]);
}

#[ignore = "slow"]
#[test]
fn a_backup_that_answers_its_own_alarm_of_corruption_is_told_once() {
    let b = watched(&[]);
    letters::write(&b.path("src"));
    b.expect(0, &["backup"]);
    letters::ruin(&b.path("src"), 0..30);
    stranger(&b, "backup --tag that-was-me");
    assert_eq!(hears(&b, "heard", &["ruin-claimed"]), format!("zoneward undo {}", b.arg("src")));
    b.expect(0, &["backup"]);
    hears(&b, "heard", &[]);
}
