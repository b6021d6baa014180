//! The zone's own rules: what was typed stays in force, and storage does not grow without end.

mod long_prune;
mod redundancy;
mod unreferenced;
mod unsigned;

use std::fs;

use serde_json::Value;

use crate::support::{Bench, Disk, Terminal, daemon, exits, noise, sector_files, text, until};

/// A zone with so many backups. Each has a new mailbox, and a photo that stays in the same sector.
fn with_nights(n: u64) -> Bench {
    let b = Bench::with_zone();
    (1..=n).for_each(|n| drop(night(&b, n, &[])));
    b
}

fn change(b: &Bench, n: u64) {
    b.write("src/mailbox", noise(n, 300_000 + n as usize));
    b.write(&format!("src/photo-{n}"), noise(1000 + n, 10_000));
}

fn night(b: &Bench, n: u64, more: &[&str]) -> String {
    change(b, n);
    b.expect(0, &[&["backup", "src"], more].concat())
}

fn kept(b: &Bench) -> Vec<u64> {
    b.json(&["checkpoints"])["checkpoints"].as_array().unwrap().iter().map(|c| c["seq"].as_u64().unwrap()).collect()
}

fn on_target(b: &Bench) -> u64 {
    sector_files(&b.path("target")).iter().filter_map(|file| fs::metadata(file).ok()).map(|m| m.len()).sum()
}

pub fn issue(b: &Bench, kind: &str) -> Option<Value> {
    b.status()["troubles"].as_array().unwrap().iter().find(|t| t["kind"] == kind).cloned()
}

/// Types the first command that follows `after` in a text.
#[track_caller]
fn follow(b: &Bench, said: &str, after: &str) -> String {
    let rest = said.split_once(&format!("{after}zoneward ")).unwrap_or_else(|| panic!("no {after:?} in {said}")).1;
    b.expect(0, &rest.split(['\n', ',', '.']).next().unwrap().split(' ').collect::<Vec<_>>())
}

/// Types the advice of a problem, which must end it.
#[track_caller]
pub fn repair(b: &Bench, kind: &str) {
    let found = issue(b, kind).unwrap_or_else(|| panic!("no {kind}"));
    follow(b, found["commands"][0].as_str().unwrap(), "");
    assert_eq!(issue(b, kind), None);
}

pub fn level(b: &Bench) -> Value {
    b.json(&["up", "--check"])["feature_level"].clone()
}

#[test]
fn new_rules_name_those_that_they_replace_and_what_is_forgotten_already() {
    let b = with_nights(3);
    b.expect(0, &["retention", "set", "--keep-daily", "7", "--keep-within", "36h", "--keep-tag", "tax"]);
    let said = b.expect(0, &["-q", "retention", "set", "--keep-yearly", "3", "--keep-daily", "2"]);
    assert!(said.contains("no longer apply: --keep-within 36h --keep-tag=tax."), "{said}");
    let said = follow(&b, &said, "keep them as well: ");
    assert!(said.contains("2 daily, 3 yearly, all within 36 h, tag tax") && !said.contains("no longer"), "{said}");
    b.says(0, &["retention", "set", "--keep-daily", "0", "--grace", "8d"], "the policy is unchanged");

    b.expect(0, &["forget", "1", "2", "--apply"]);
    follow(&b, &b.expect(0, &["retention", "set", "--keep-last", "2"]), "To keep them: ");
    assert_eq!(kept(&b), [2, 3]);
}

#[test]
fn a_tag_of_the_rules_and_undelete_bring_a_checkpoint_back_for_good() {
    let b = with_nights(3);
    b.expect(0, &["retention", "set", "--keep-last", "1", "--keep-tag", "keep"]);
    night(&b, 4, &[]);
    b.says(0, &["tag", "1", "--add", "keep"], "was undeleted");
    let said = b.expect(0, &["-q", "tag", "2", "--add", "Keep", "--remove", "none"]);
    assert!(said.contains("keeps the tag keep, but not Keep") && said.contains("has the tag none"), "{said}");
    let said = follow(&b, &said, "does not prevent its deletion: ");
    night(&b, 5, &[]);
    assert_eq!(kept(&b), [1, 2, 5]);
    follow(&b, &said, "To remove the tag: ");
    night(&b, 6, &[]);
    assert_eq!(kept(&b), [1, 6]);

    let said = b.expect(0, &["-q", "forget", "--keep-tag", "KEEP", "--keep-tag", "tax"]);
    for warning in [
        "KEEP does not match the tag",
        "no checkpoint has the tag tax",
        "checkpoint 1, which the retention policy keeps for its tag keep",
    ] {
        assert!(said.contains(warning), "{said}");
    }
}

#[test]
fn schedules_limits_and_sources_name_what_a_change_drops() {
    let b = with_nights(0);
    fs::create_dir(b.path("other")).unwrap();
    let (src, other) = (b.arg("src"), b.arg("other"));
    let says = |args: &[&str], what: &str| {
        let said = b.expect(0, &[&["-q"], args].concat());
        assert!(said.contains(what) && said.is_empty() == what.is_empty(), "{args:?}: {said}");
    };
    says(&["source", "add", &src, "--before", "echo one"], "");
    says(&["source", "add", &other], "");
    says(&["source", "set", &src, "--before", "echo two"], "no longer runs: echo one");
    says(&["schedule", "set", "--source", &src], &format!("{other} was removed from schedule daily, and no other"));
    says(&["schedule", "set", "--pause"], "");
    says(&["schedule", "set", "--cron", "0 3 * * *"], "still paused");
    says(&["source", "remove", &src], "schedule daily had no other source");
    says(&["schedule", "limit", "--window", "08:00-18:00", "--upload", "2MiB"], "");
    says(&["schedule", "limit", "--window", "18:00-20:00", "--cpu", "50"], "");
    says(
        &["schedule", "limit", "--window", "12:00-13:00", "--cpu", "50"],
        "no longer applies: upload at most 2.00 MiB/s",
    );
    says(&["schedule", "limit", "--window", "18:00-20:00", "--upload", "1MiB"], "no longer applies: at most 50 %");
    says(&["schedule", "limit", "--window", "08:00-17:00"], "nothing was removed");
    says(&["dfs", "map", "photos", &src], "");
    says(&["dfs", "map", "photos", &other], &format!("no longer points to {src}"));
}

#[test]
fn status_asks_for_a_prune_until_it_is_made() {
    let b = with_nights(5);
    b.says_all(0, &["status"], &["all checkpoints are kept", "will be full after about"]);
    b.expect(0, &["forget", "1", "--apply"]);
    assert_eq!(issue(&b, "prune-due"), None, "nothing is dead within the grace");
    b.expect(0, &["forget", "--keep-last", "2", "--apply", "--now"]);
    let before = on_target(&b);
    assert!(night(&b, 6, &[]).contains("a prune would free"));
    assert!(on_target(&b) > before);
    repair(&b, "prune-due");
    assert!(on_target(&b) < before - 500_000);
}

#[test]
fn a_prune_names_what_is_still_in_its_grace_period() {
    let b = with_nights(2);
    assert!(!b.expect(0, &["prune"]).contains("grace period"));
    b.expect(0, &["forget", "1", "--apply"]);
    b.says_all(0, &["prune"], &["nothing to free", "still in the grace period: 1 forgotten checkpoint"]);
}

#[test]
fn no_prune_is_due_while_all_data_is_still_needed() {
    let b = with_nights(0);
    for n in 1..=3 {
        b.write(&format!("src/{n}"), noise(n, 300_000));
        b.expect(0, &["backup", "src"]);
    }
    b.expect(0, &["forget", "1", "2", "--apply", "--now"]);
    assert_eq!(issue(&b, "prune-due"), None);
}

#[test]
#[ignore = "slow"]
fn a_backup_prunes_by_itself_within_the_grace_and_the_limit() {
    let b = with_nights(6);
    b.expect(0, &["retention", "set", "--keep-last", "2", "--prune", "auto"]);
    assert!(!night(&b, 7, &[]).contains("prune"));
    b.expect(0, &["restore", "1", "--to", "one"]);

    b.expect(0, &["forget", "--apply", "--now"]);
    let before = on_target(&b);
    change(&b, 8);
    assert_eq!(b.json(&["backup", "src"])["schema"], "zoneward.backup/1");
    let (after, all) = (on_target(&b), before + 310_000);
    assert!(after < before && after > all * 2 / 3, "{after} of {all} are left");
    assert_eq!(issue(&b, "prune-due"), None, "the zone sees to the rest");
    for _ in 0..3 {
        b.expect(0, &["backup", "src"]);
    }
    assert!(on_target(&b) < 1_300_000, "three mailboxes are left: {}", on_target(&b));
    b.restores("out", &[]);
    b.expect(0, &["check", "--read-data"]);
}

#[test]
fn rules_that_wait_say_so_and_with_auto_they_keep_the_checked_one_and_go_on() {
    let b = with_nights(1);
    b.expect(0, &["check"]);
    b.expect(0, &["retention", "set", "--keep-last", "1"]);
    let said = night(&b, 2, &["-q"]);
    assert!(said.contains("policy cannot forget 1 checkpoint") && said.contains("zoneward check"), "{said}");
    repair(&b, "rules-wait");
    b.expect(0, &["retention", "set", "--prune", "auto"]);
    for n in 3..=5 {
        assert_eq!(night(&b, n, &["-q"]), "");
    }
    assert_eq!((kept(&b), issue(&b, "rules-wait")), (vec![2, 5], None));
}

#[test]
fn a_daemon_asks_for_a_prune_and_with_auto_makes_it() {
    let b = with_nights(4);
    b.expect(0, &["forget", "1", "--apply", "--now"]);
    let (before, _daemon) = (on_target(&b), daemon(&b));
    until("the daemon has measured", || issue(&b, "prune-due"));
    b.expect(0, &["retention", "set", "--prune", "auto"]);
    until("the room is free", || (on_target(&b) < before - 200_000).then_some(()));
    assert_eq!((kept(&b), issue(&b, "prune-due")), (vec![2, 3, 4, 5], None));
    b.restores("out", &[]);
}

pub fn faketime() -> String {
    format!("/usr/lib/{}-linux-gnu/faketime/libfaketimeMT.so.1", std::env::consts::ARCH)
}

/// Runs a command as if it were so many hours ago.
#[track_caller]
pub fn hours_ago(b: &Bench, hours: u64, args: &[&str]) -> String {
    let mut command = b.command(args);
    command.env("LD_PRELOAD", faketime()).env("FAKETIME", format!("-{hours}h"));
    exits(0, command.envs([("FAKETIME_DONT_FAKE_MONOTONIC", "1"), ("NO_FAKE_STAT", "1")]))
}

#[test]
#[ignore = "slow"]
fn small_sectors_of_a_day_ago_call_for_one_prune_with_and_without_a_daemon() {
    if !fs::exists(faketime()).unwrap() {
        return zoneward_support::skip(format_args!("libfaketime is not installed"));
    }
    let b = Bench::new();
    hours_ago(&b, 99, &["init", "--target", "target"]);
    hours_ago(&b, 99, &["schedule", "set", "daily", "--pause"]);
    let merges = |hours: u64, len: usize| {
        b.write(&format!("src/{hours}"), noise(hours, len));
        hours_ago(&b, hours, &["backup", "src"]).contains("merged small sectors")
    };
    assert!(!(80..96).rev().any(|hours| merges(hours, 200_000)));
    assert!(!merges(58, 1000), "two of the sixteen are too young");
    assert!(merges(55, 1000));
    let [first] = &b.data_sectors()[..] else { panic!("{:?}", b.data_sectors()) };

    assert!(!(30..46).rev().any(|hours| merges(hours, 20_000)));
    let _daemon = daemon(&b);
    until("the daemon has merged", || (b.data_sectors().len() == 2).then_some(()));
    assert!(b.data_sectors().iter().any(|s| s["id"].as_str().unwrap() == first["id"]), "the large one has moved");
    b.restores("out", &[]);
    b.expect(0, &["check", "--read-data"]);
}

#[ignore = "slow"]
#[test]
fn the_short_sectors_of_one_slow_backup_are_not_merged() {
    let b = Bench::new();
    b.expect(0, &["init", "--target", "target", "--sector-min", "16MiB"]);
    b.write("src/film", noise(1, 100 << 20));
    let done = b.command(&["backup", "src"]).env("ZONEWARD_TEST_SECTOR_MS", "1").output().unwrap();
    assert!(done.status.success() && b.data_sectors().len() > 16, "{}", text(&done));
    assert_eq!(b.json(&["prune"])["rewritten_sectors"], 0);
}

#[test]
#[ignore = "slow"]
fn the_advice_of_a_full_target_frees_space_today() {
    let b = Bench::new();
    let Some(_disk) = Disk::small(&b.path("target"), "12m") else { return };
    b.init();
    // Each sector keeps a large part that has to be moved.
    let full = (1..20).find_map(|n| {
        b.write("src/mailbox", noise(n, 700_000 + n as usize));
        b.write(&format!("src/photo-{n}"), noise(1000 + n, 400_000));
        Some(b.run(&["backup", "src"])).filter(|o| !o.status.success())
    });
    let said = text(&full.unwrap());
    b.expect(0, &["forget", "1", "2", "--apply"]);
    follow(&b, &said, "half of the checkpoints: ");
    follow(&b, &said, "then ");
    b.expect(0, &["backup", "src"]);
    b.restores("out", &[]);
    assert!(kept(&b).len() > 3 && b.json(&["prune"])["freed_bytes"] == 0);
}

#[ignore = "slow"]
#[test]
fn a_backup_that_waits_for_space_gives_way_to_the_prune_that_frees_it() {
    for is_auto in [false, true] {
        let b = Bench::new();
        let Some(_disk) = Disk::small(&b.path("target"), "8m") else { return };
        b.init();
        (1..=6).for_each(|n| drop(night(&b, n, &[])));
        let free = rustix::fs::statvfs(b.path("target")).map(|s| s.f_bavail * s.f_frsize).unwrap();
        fs::write(b.path("target/other"), vec![1; free as usize - 200_000]).unwrap();
        change(&b, 7);
        let full = on_target(&b);
        let _daemon = daemon(&b);
        let waiting = b.command(&["-q", "backup", "src"]).stderr(std::process::Stdio::null()).spawn();
        let mut waiting = waiting.unwrap();
        let found = until("the backup finds no room", || issue(&b, "no-room"));
        if is_auto {
            b.expect(0, &["retention", "set", "--prune", "auto"]);
            b.expect(0, &["forget", "1", "2", "--apply", "--now"]);
        } else {
            found["commands"][0].as_str().unwrap().split(" && ").for_each(|command| drop(follow(&b, command, "")));
        }
        until("room is free", || (on_target(&b) < full - 200_000).then_some(()));
        waiting.wait().unwrap();
        assert_eq!(issue(&b, "no-room"), None);
        b.expect(0, &["backup", "src"]);
        b.restores("out", &[]);
    }
}

#[test]
fn init_offers_rules_to_a_person_and_gives_them_to_a_script_that_asks() {
    let rules = |b: &Bench| {
        let shown = b.json(&["retention", "show"]);
        (shown["rules"].clone(), shown["prune"].clone())
    };
    let (plain, script, person) = (Bench::new(), Bench::new(), Bench::new());
    let said = plain.expect(0, &["init"]);
    assert_eq!(rules(&plain), (Value::Null, "off".into()));
    follow(&plain, &said, "To keep fewer: ");
    script.expect(0, &["init", "--retention", "standard"]);
    let mut init = person.command(&["init"]);
    init.env_remove("ZONEWARD_PASSPHRASE");
    let mut terminal = Terminal::start(init);
    for prompt in ["passphrase for", "enter it once more"] {
        terminal.type_secret(prompt, "walnut ferry cobalt meadow trumpet");
    }
    terminal.between("Keep the last", "[y/N]");
    // The empty lines decline a TPM, if there is one, and postpone the recovery kit.
    terminal.type_line("y\n\n");
    assert_eq!(terminal.exit_code(), Some(0));
    assert_eq!(rules(&plain).1, "auto");
    assert_eq!([rules(&script), rules(&person)], [rules(&plain), rules(&plain)]);
}

#[test]
fn the_older_half_goes_without_the_backup_that_somebody_marked() {
    let b = with_nights(6);
    b.expect(0, &["tag", "2", "--add", "tax"]);
    let said = b.expect(0, &["forget", "--older-half", "--apply", "--owner"]);
    assert_eq!(kept(&b), [2, 4, 5, 6]);
    let undo: Vec<_> =
        said.split_once(": zoneward undelete").unwrap().1.split_once('.').unwrap().0.split_whitespace().collect();
    b.expect(0, &[&["undelete"], &undo[..]].concat());
    assert_eq!(kept(&b).len(), 6);
}

#[test]
fn the_older_half_of_a_continuous_source_goes_with_its_moments() {
    let b = Bench::with_zone();
    b.write("src/dump", "none");
    b.expect(0, &["source", "add", "src", "--continuous"]);
    for night in 1..=4 {
        b.write("src/dump", "night".repeat(night));
        b.expect(0, &["backup"]);
    }
    b.says(0, &["forget", "--older-half", "--apply", "--now"], "are deleted with them: ");
    assert_eq!(kept(&b), [3, 4]);
}
