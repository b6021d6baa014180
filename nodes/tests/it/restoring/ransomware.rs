//! Ransomware: the alarm, the warnings and the undo. `chaos-tests/system/ruin.py` has the patterns and the everyday
//! changes.

use std::fs;
use std::ops::Range;

use serde_json::Value;

use crate::support::{
    Bench, daemon, exits, files_below, kept_folders, names, noise, rescue_script, set_mode, settled, text, until,
};

const WARNING: &str = "look encrypted or damaged";
const RESCUE_WARNING: &str = "look ruined";

fn letter(n: u32) -> String {
    format!("letter {n}\n").repeat(40)
}

/// A zone with one backup of 30 letters.
fn letters(init: &[&str], source: &[&str]) -> Bench {
    letters_on(Bench::new(), init, source)
}

fn letters_on(b: Bench, init: &[&str], source: &[&str]) -> Bench {
    for n in 0..30 {
        b.write(&format!("src/{n}.txt"), letter(n));
    }
    b.expect(0, &[&["init", "--target", "target", "--sector-min", "1MiB"], init].concat());
    b.expect(0, &[&["source", "add", "src"], source].concat());
    b.expect(0, &["backup"]);
    b
}

fn ruin(b: &Bench, numbers: Range<u32>, ending: &str) {
    for n in numbers {
        let path = format!("src/{n}.txt");
        let noise = (0..20).flat_map(|block| zoneward_sectors::crypto::sha256(&[path.as_bytes(), &[block]]).0);
        b.write(&path, Vec::from_iter(noise));
        fs::rename(b.path(&path), b.path(&format!("{path}{ending}"))).unwrap();
    }
}

fn alarms(b: &Bench) -> Vec<Value> {
    let mut all = b.status()["troubles"].as_array().unwrap().clone();
    all.retain(|issue| issue["kind"] == "sudden-change");
    all
}

#[track_caller]
fn assert_whole(b: &Bench, numbers: Range<u32>) {
    for n in numbers {
        assert_eq!(fs::read(b.path(&format!("src/{n}.txt"))).unwrap(), letter(n).as_bytes(), "{n}");
    }
}

#[test]
fn an_undo_gives_back_the_corrupted_files_and_keeps_later_work() {
    let b = letters(&[], &[]);
    b.write("src/20.txt", "edited during the ruin");
    ruin(&b, 0..18, ".locked");
    b.says(0, &["backup"], WARNING);
    ruin(&b, 18..21, "");
    b.write("src/21.txt", "edited after it");
    b.says(0, &["restore", "latest", "--to", "out"], WARNING);
    assert!(!b.expect(0, &["restore", "1", "--to", "before"]).contains(WARNING));
    b.says(0, &["undo", "--apply"], "cleared the alarm");
    assert_whole(&b, 0..20);
    assert_eq!(fs::read_to_string(b.path("src/20.txt")).unwrap(), "edited during the ruin");
    assert_eq!(fs::read_to_string(b.path("src/21.txt")).unwrap(), "edited after it");
    assert_eq!(names(&b.path("src")).len(), 30);
    assert_eq!(files_below(&kept_folders(&b.path(""))[0]).len(), 21);
    b.expect(0, &["backup"]);
    assert_eq!(alarms(&b), [] as [Value; 0]);
}

#[test]
fn the_rescue_script_warns_until_the_corruption_is_undone() {
    let b = letters(&[], &[]);
    b.write("words", b.words());
    let rescue = |more: &[&str]| {
        let mut script = rescue_script()?;
        script.args(["--target", &b.arg("target"), "--words-file", &b.arg("words"), "--verify-only"]).args(more);
        let done = script.output().unwrap();
        assert!(done.status.success(), "{}", text(&done));
        Some(text(&done))
    };
    ruin(&b, 0..18, "");
    b.says(0, &["backup"], WARNING);
    let Some(told) = rescue(&[]) else { return };
    assert!(told.contains(RESCUE_WARNING) && told.contains("--checkpoint 1"), "{told}");
    assert!(!rescue(&["--checkpoint", "1"]).unwrap().contains(RESCUE_WARNING));
    b.expect(0, &["undo", "--apply"]);
    b.expect(0, &["backup"]);
    assert!(!rescue(&[]).unwrap().contains(RESCUE_WARNING));
    assert!(rescue(&["--checkpoint", "2"]).unwrap().contains(RESCUE_WARNING));
}

#[ignore = "slow"]
#[test]
fn deleted_remains_and_further_names_come_back_too() {
    let b = letters(&[], &[]);
    fs::hard_link(b.path("src/0.txt"), b.path("src/link.txt")).unwrap();
    b.expect(0, &["backup"]);
    ruin(&b, 0..1, "");
    for numbers in [1..7, 7..9] {
        ruin(&b, numbers.clone(), ".locked");
        b.says(0, &["backup"], WARNING);
        for n in numbers {
            fs::remove_file(b.path(&format!("src/{n}.txt.locked"))).unwrap();
        }
    }
    fs::remove_file(b.path("src/29.txt")).unwrap();
    b.expect(0, &["backup"]);
    b.expect(0, &["undo", "--apply"]);
    assert_whole(&b, 0..29);
    assert_eq!(fs::read_to_string(b.path("src/link.txt")).unwrap(), letter(0));
    assert!(!b.path("src/29.txt").exists());
}

#[ignore = "slow"]
#[test]
fn an_undo_without_its_target_changes_nothing_and_can_be_typed_again() {
    let b = letters(&[], &[]);
    ruin(&b, 0..9, ".locked");
    b.expect(0, &["backup"]);
    let corrupted = names(&b.path("src"));
    fs::rename(b.path("target"), b.path("away")).unwrap();
    b.says(0, &["undo"], "8.txt");
    assert!(!b.run(&["undo", "--apply"]).status.success());
    assert_eq!((names(&b.path("src")), alarms(&b).len()), (corrupted, 1));
    fs::rename(b.path("away"), b.path("target")).unwrap();
    b.expect(0, &["undo", "--apply"]);
    assert_whole(&b, 0..30);
}

#[ignore = "slow"]
#[test]
fn only_the_owner_ends_the_warnings() {
    let b = letters(&[], &[]);
    ruin(&b, 0..9, "");
    b.expect(0, &["backup"]);
    exits(0, b.command(&["undo", "--that-was-me"]).env_remove("ZONEWARD_PASSPHRASE"));
    assert!(alarms(&b).is_empty());
    b.says(0, &["versions", "src/1.txt"], WARNING);
    b.says(4, &["forget", "1", "--apply"], "an alarm for");
    assert_eq!(b.json(&["undo", "src"])["ruined"], 9);
    b.expect(0, &["undo", "src", "--that-was-me"]);
    assert!(!b.expect(0, &["versions", "src/1.txt"]).contains(WARNING));
    assert_eq!(b.json(&["undo", "src"])["ruined"], 0);
}

#[ignore = "slow"]
#[test]
fn a_full_backup_raises_the_alarm_and_its_advice_gives_all_back() {
    let b = letters(&[], &[]);
    b.expect(0, &["backup", "--full"]);
    assert!(alarms(&b).is_empty());
    ruin(&b, 0..30, ".locked");
    b.expect(0, &["backup", "--full"]);
    assert_eq!(alarms(&b)[0]["facts"]["ruined"], true);
    let said = b.expect(0, &["undo"]);
    let advice = said.split_once("its earlier state: zoneward ").unwrap().1.lines().next().unwrap();
    b.expect(0, &Vec::from_iter(advice.split(' ')));
    assert_whole(&b, 0..30);
}

#[ignore = "slow"]
#[test]
fn files_from_before_the_upgrade_and_write_only_ones_are_judged() {
    let mut b = letters_on(Bench::without_forms(), &[], &["--write-only"]);
    b.switch = None;
    ruin(&b, 0..9, "");
    b.says(0, &["backup"], WARNING);
    b.expect(0, &["undo", "--apply", "--with-owner-key"]);
    assert_whole(&b, 0..30);
}

#[test]
fn unchanged_files_from_before_the_upgrade_are_judged_by_their_content() {
    let mut b = Bench::without_forms();
    // No name tells what these files hold, or it tells something wrong.
    for n in 0..30 {
        b.write(&format!("src/mail{n}"), letter(n));
        b.write(&format!("src/encrypted{n}.jpg"), noise(n.into(), 600));
    }
    let archive = letter(0).repeat(5000);
    b.write("src/archive", &archive);
    fs::hard_link(b.path("src/mail29"), b.path("src/second-name")).unwrap();
    settled(&b.path("src/mail29"));
    b.expect(0, &["init", "--target", "target"]);
    b.expect(0, &["backup", "src"]);
    b.switch = None;

    // One backup records the forms and stores no content. The next one has nothing to do.
    let first = b.json(&["backup"]);
    assert_eq!((&first["sources"][0]["changed"], &first["sources"][0]["new_bytes"]), (&0.into(), &0.into()), "{first}");
    assert_eq!(b.json(&["backup"])["sectors"], 0);
    b.restores("out", &[]);
    assert_eq!(b.json(&["versions", "src/mail0"])["versions"], 1);

    for n in 0..9 {
        b.write(&format!("src/encrypted{n}.jpg"), noise(100 + n, 600));
    }
    assert!(!b.expect(0, &["backup"]).contains(WARNING));
    for n in 0..9 {
        b.write(&format!("src/mail{n}"), noise(200 + n, 600));
    }
    b.write("src/archive", noise(300, archive.len()));
    b.says(0, &["backup"], WARNING);
    // As in a new zone, the files that were always encrypted are only named.
    b.says(3, &["undo", "--apply"], "not all files could be checked");
    for n in 0..9 {
        assert_eq!(fs::read(b.path(&format!("src/mail{n}"))).unwrap(), letter(n).as_bytes());
        assert_eq!(fs::read(b.path(&format!("src/encrypted{n}.jpg"))).unwrap(), noise(100 + u64::from(n), 600));
    }
    assert!(fs::read(b.path("src/archive")).unwrap() == archive.as_bytes());
}

#[ignore = "slow"]
#[test]
fn corruption_in_moments_raises_the_alarm_and_a_moment_gives_the_good_version() {
    let b = letters(&[], &["--continuous"]);
    let _daemon = daemon(&b);
    b.write("src/0.txt", "only a moment has this");
    until("the moment", || b.run(&["cat", "latest", "src/0.txt"]).stdout.starts_with(b"only").then_some(()));
    ruin(&b, 0..9, ".locked");
    until("the warning", || b.expect(0, &["ls", "latest"]).contains(WARNING).then_some(()));
    b.expect(0, &["undo", "src", "--to", "out"]);
    until("the alarm", || alarms(&b).pop());
    b.says(0, &["undo", "--apply"], "--at");
    for folder in ["out", "src"] {
        assert_eq!(fs::read_to_string(b.path(folder).join("0.txt")).unwrap(), "only a moment has this");
    }
    assert_whole(&b, 1..30);
}

#[ignore = "slow"]
#[test]
fn corruption_right_after_an_undo_raises_the_alarm_again() {
    let b = letters(&[], &[]);
    for _ in 0..2 {
        ruin(&b, 0..9, "");
        b.says(0, &["backup"], WARNING);
        b.says(0, &["undo", "--apply"], "cleared the alarm");
        assert_whole(&b, 0..30);
    }
}

#[ignore = "slow"]
#[test]
fn an_undo_finishes_one_that_was_cut_and_spares_an_excluded_file() {
    let b = letters(&[], &[]);
    ruin(&b, 0..9, ".locked");
    b.expect(0, &["backup"]);
    b.expect(0, &["restore", "1", "src/0.txt", "--in-place"]);
    b.write("src/1.txt", "lett");
    set_mode(b.path("src/1.txt"), 0o1600);
    fs::remove_file(b.path("src/2.txt.locked")).unwrap();
    b.write("src/2.txt", "written again");
    b.expect(0, &["source", "set", "src", "--exclude", "2.txt"]);
    b.says(3, &["undo", "--apply"], "left unchanged: 1");
    assert_whole(&b, 0..2);
    assert_eq!(fs::read_to_string(b.path("src/2.txt")).unwrap(), "written again");
    assert_eq!(names(&b.path("src")).len(), 30);
}

#[ignore = "slow"]
#[test]
fn the_alarm_outlasts_unjudged_files_and_the_tag_for_another_source() {
    let b = letters(&[], &[]);
    for text in ["unsorted", "sorted"] {
        for n in 0..30 {
            b.write(&format!("photos/{n}"), text);
        }
        if text == "sorted" {
            ruin(&b, 0..12, ".locked");
        }
        b.expect(0, &["backup", "src", "photos"]);
    }
    b.expect(0, &["tag", "3", "--add", "that-was-me"]);
    for n in 0..6 {
        b.write(&format!("src/{n}.txt"), "pay us");
    }
    fs::remove_file(b.path("src/29.txt")).unwrap();
    b.says_all(3, &["undo", "--apply"], &["5.txt.locked", "29.txt", "the alarm stays open"]);
    assert_eq!(alarms(&b).len(), 1);
}

#[ignore = "slow"]
#[test]
fn the_alarm_outlasts_an_undo_while_most_other_files_have_changed_too() {
    for (backup, is_earlier) in [(&["backup"][..], false), (&["backup", "--full"], false), (&["backup"], true)] {
        let b = letters(&[], &[]);
        for n in 6..28 {
            b.write(&format!("src/{n}.txt"), &letter(n)[..200]);
        }
        if is_earlier {
            b.expect(0, backup);
        }
        ruin(&b, 0..6, "");
        b.expect(0, backup);
        let said = b.says(3, &["undo", "--apply"], "may be damaged beyond their first bytes: 22");
        assert_whole(&b, 0..6);
        assert_eq!(alarms(&b).len(), 1);
        let advice = said.split_once("its earlier state: zoneward ").unwrap().1.lines().next().unwrap();
        b.expect(0, &Vec::from_iter(advice.split(' ')));
        assert_whole(&b, 0..30);
        b.expect(0, &["backup"]);
        b.says(0, &["undo", "--apply"], "cleared the alarm");
        assert_eq!(alarms(&b), [] as [Value; 0]);
    }
}

#[ignore = "slow"]
#[test]
fn a_source_of_one_file_is_judged_by_its_name() {
    let b = Bench::with_zone();
    for remains in ["pay us", ""] {
        for content in ["%PDF-1.4 a thesis", remains] {
            b.write("thesis.pdf", content);
            b.expect(0, &["backup", "thesis.pdf", "--allow-empty"]);
        }
        b.expect(0, &["undo", "thesis.pdf", "--apply"]);
        assert_eq!(fs::read_to_string(b.path("thesis.pdf")).unwrap(), "%PDF-1.4 a thesis");
    }
}

#[ignore = "slow"]
#[test]
fn excluding_corrupted_files_does_not_undo_them() {
    let b = letters(&[], &[]);
    ruin(&b, 0..9, "");
    b.expect(0, &["backup"]);
    b.expect(0, &["source", "set", "src", "--exclude", "?.txt"]);
    assert!(!b.says(3, &["undo", "--apply"], "left unchanged: 9").contains("deleted"));
}

#[ignore = "slow"]
#[test]
fn a_backup_that_was_killed_raises_the_alarm_when_it_is_finished() {
    let b = letters(&[], &[]);
    ruin(&b, 0..9, "");
    assert!(!b.command(&["backup"]).env("ZONEWARD_POINT", "finish-task:before:1").output().unwrap().status.success());
    b.says(0, &["backup"], WARNING);
}

#[ignore = "slow"]
#[test]
fn the_list_of_kept_backups_names_the_suspect_ones() {
    let b = letters(&[], &[]);
    for numbers in [0..3, 3..9] {
        ruin(&b, numbers, "");
        b.expect(0, &["backup"]);
    }
    let said = b.expect(0, &["recover", "--kept", "--target", "first"]);
    assert_eq!(
        [1, 2, 3].map(|seq| said.contains(&format!("checkpoint {seq} is newer"))),
        [false, true, true],
        "{said}"
    );
}

/// Overwrites the letters with noise from an offset on, and appends a trailer.
fn encrypt_behind(b: &Bench, numbers: Range<u32>, kept: usize) {
    for n in numbers {
        let good = letter(n).into_bytes();
        b.write(&format!("src/{n}.txt"), [&good[..kept], &noise(n.into(), good.len() - kept + 334)].concat());
    }
}

#[test]
fn files_that_keep_their_beginning_are_found_and_their_checkpoint_is_marked() {
    let b = letters(&[], &[]);
    let log = letter(0).repeat(9000);
    b.write("src/log", &log);
    b.expect(0, &["backup"]);
    encrypt_behind(&b, 0..9, 200);
    b.write("src/log", [&log.as_bytes()[..2 << 20], &noise(1, 4096), &log.as_bytes()[(2 << 20) + 4096..]].concat());
    b.says(0, &["backup"], WARNING);
    // New files that were always encrypted have nothing to do with the attack.
    for n in 0..9 {
        b.write(&format!("src/vault-{n}.bin"), noise(n, 5000));
    }
    b.says(0, &["undo", "--apply"], "cleared the alarm");
    assert_whole(&b, 0..30);
    assert!(fs::read(b.path("src/log")).unwrap() == log.as_bytes());
    b.expect(0, &["backup"]);
    let listed = b.json(&["checkpoints"]);
    let marks = [0, 1, 2, 3].map(|n| listed["checkpoints"][n]["sources"][0]["encrypted_files"] == true);
    assert_eq!(marks, [false, false, true, false]);
    assert_eq!(b.expect(0, &["checkpoints"]).matches("look encrypted by ransomware").count(), 1);
}

#[test]
fn one_file_that_cannot_be_judged_fails_the_undo() {
    let b = letters(&[], &[]);
    for seed in [1, 2] {
        b.write("src/vault.bin", noise(seed, 5000));
        b.expect(0, &["backup"]);
    }
    b.says(3, &["undo", "src", "--apply"], "vault.bin");
    ruin(&b, 0..9, ".locked");
    b.expect(0, &["backup"]);
    b.says(3, &["undo", "--apply"], "the alarm stays open");
    assert_whole(&b, 0..30);
}

#[test]
fn moving_most_files_is_no_mass_change() {
    let b = letters(&[], &[]);
    for (from, to, backup) in [("", "a/", &["backup"][..]), ("a/", "b/", &["backup", "--full"])] {
        fs::create_dir(b.path(&format!("src/{to}"))).unwrap();
        for n in 0..30 {
            fs::rename(b.path(&format!("src/{from}{n}.txt")), b.path(&format!("src/{to}{n}.txt"))).unwrap();
        }
        b.expect(0, backup);
        assert_eq!(alarms(&b), [] as [Value; 0]);
    }
    for n in 0..30 {
        fs::remove_file(b.path(&format!("src/b/{n}.txt"))).unwrap();
        b.write(&format!("src/c/{n}.txt"), letter(n + 100));
    }
    b.expect(0, &["backup"]);
    assert_eq!(alarms(&b).len(), 1);
}
