//! A device that missed backups or a change of keys goes on alone, and destroys neither.

use std::fs;
use std::process::Output;

use serde_json::Value;

use crate::support::{Bench, Zone, copy_all, ends, fill_round, last_json, pointer, text, until, words_in, zone_of};

const ALONE: [&str; 4] = ["zone", "recover-quorum", "--confirm", "home"];
const FILES: [&str; 2] = ["owner-key.json", "owner-key.2.json"];

fn with(zone: &Zone, i: usize, secret: &str, args: &[&str]) -> Output {
    zone.command(i, args).env("ZONEWARD_PASSPHRASE", secret).output().unwrap()
}

fn backup(zone: &Zone, i: usize, round: u8) -> Output {
    let source = zone.path("source");
    fill_round(&source, round);
    zone.run(i, &["backup", source.to_str().unwrap(), "--shared", "--copies", "1"])
}

fn words(zone: &Zone) -> String {
    words_in(&zone.home(0).join("recovery-kit.html"))
}

/// Two devices with one backup. The second is off from then on.
fn two() -> Zone {
    let mut zone = Zone::two("second");
    ends(&backup(&zone, 0, 1), 0, "");
    zone.catch_up(1, 0);
    zone.kill(1);
    zone
}

/// Recovers from a target into a new state directory, and restores the newest checkpoint. Returns the number of
/// checkpoints.
#[track_caller]
fn recovers(zone: &Zone, words: &str, target: &str) -> usize {
    let (home, target) = ((10..).find(|i| !zone.home(*i).exists()).unwrap(), zone.path(target));
    ends(&with(zone, home, words, &["recover", "--state-only", "--target", target.to_str().unwrap()]), 0, "");
    zone.restores(home, "latest", &format!("out{home}"), &zone.path("source"));
    zone.json(home, &["checkpoints"])["checkpoints"].as_array().unwrap().len()
}

#[test]
fn a_device_that_missed_new_words_keeps_their_key_file() {
    let mut zone = two();
    zone.ok(0, &["key", "rotate"]);
    zone.kill(0);
    let held = || FILES.map(|file| fs::read(zone_of(&zone.path("target")).join(file)).unwrap());
    let (newest, words) = (held(), words(&zone));
    ends(&zone.run(1, &ALONE), 0, "24 recovery words may open it");
    zone.ok(1, &["target", "add", zone.path("later").to_str().unwrap()]);
    ends(&backup(&zone, 1, 2), 0, "");
    assert_eq!(held()[0], newest[0]);
    assert_eq!((recovers(&zone, &words, "target"), recovers(&zone, &words, "later")), (2, 2));
    ends(&zone.run(1, &["check"]), 7, "24 recovery words may open it");

    let change = |secret: &str| {
        let mut c = zone.command(1, &["key", "passphrase"]);
        c.env("ZONEWARD_PASSPHRASE", secret).env("ZONEWARD_NEW_PASSPHRASE", "pass phrase").output().unwrap()
    };
    ends(&change("pass phrase"), 4, "ZW-1118");
    ends(&change(&words), 0, "");
    assert_eq!(held(), newest);
    zone.ok(1, &["check"]);
    let key = |i| zone.json(i, &["status"])["owner_fingerprint"].clone();
    assert_eq!(key(1), key(0));
}

#[test]
fn the_newest_words_open_a_target_that_replaces_the_only_one_after_a_takeover() {
    let mut zone = two();
    let old = words(&zone);
    zone.ok(0, &["key", "show-recovery"]);
    ends(&backup(&zone, 0, 2), 0, "");
    zone.kill(0);
    let (words, same) = (words(&zone), ["key", "show-recovery", "--same-words"]);
    ends(&zone.run(1, &ALONE), 0, "loaded the newer zone metadata");
    ends(&with(&zone, 1, &old, &same), 12, "older recovery kit");
    ends(&with(&zone, 1, &words, &same), 0, "The recovery words are correct");
    fs::rename(zone.path("target"), zone.path("dead")).unwrap();
    zone.ok(1, &["target", "add", zone.path("later").to_str().unwrap()]);
    let full = || assert!(matches!(zone.run(1, &["backup", "--full"]).status.code(), Some(0 | 3)));
    full();
    assert_eq!(recovers(&zone, &words, "later"), 3);

    // Without any copy of the newest file, the older words are better than none.
    FILES.iter().for_each(|file| fs::remove_file(zone_of(&zone.path("later")).join(file)).unwrap());
    let remembered = zone.home(1).join("target-keys.json");
    fs::write(&remembered, "[\"cut").unwrap();
    let refused = zone.run(1, &["backup", "--full"]);
    assert!(!refused.status.success() && text(&refused).contains("target-keys.json"), "{}", text(&refused));
    assert!(FILES.iter().all(|file| !zone_of(&zone.path("later")).join(file).exists()));
    fs::remove_file(remembered).unwrap();
    full();
    assert_eq!(recovers(&zone, &old, "later"), 5);
}

#[test]
fn backups_go_on_after_a_takeover_from_the_second_of_two_disks() {
    let mut zone = Zone::two("second");
    zone.ok(0, &["target", "add", zone.path("disk").to_str().unwrap()]);
    let source = zone.path("source");
    let on_both = |zone: &Zone, i, round| {
        fill_round(&source, round);
        zone.run(i, &["backup", source.to_str().unwrap(), "--shared", "--copies", "2"])
    };
    ends(&on_both(&zone, 0, 1), 0, "");
    zone.catch_up(1, 0);
    zone.kill(1);
    ends(&on_both(&zone, 0, 2), 0, "");
    zone.kill(0);
    fs::rename(zone.path("target"), zone.path("away")).unwrap();
    ends(&zone.run(1, &ALONE), 0, "loaded the newer zone metadata");
    zone.restores(1, "2", "missed", &source);
    let next = on_both(&zone, 1, 3);
    assert!(matches!(next.status.code(), Some(0 | 3)), "{}", text(&next));
    zone.restores(1, "latest", "next", &source);
    ends(&zone.run(1, &["restore", "2", "--to", "again"]), 0, "");
}

#[test]
fn a_device_takes_over_the_backups_and_keys_that_it_missed() {
    let mut zone = two();
    ends(&backup(&zone, 0, 2), 0, "");
    zone.ok(0, &["key", "rotate"]);
    ends(&backup(&zone, 0, 3), 0, "");
    zone.kill(0);
    let words = words(&zone);
    ends(&zone.run(1, &ALONE), 4, "ZW-1118");
    for point in ["alone:before:1", "alone:after:1"] {
        let mut cut = zone.command(1, &ALONE);
        let cut = cut.env("ZONEWARD_PASSPHRASE", &words).env("ZONEWARD_POINT", point).output().unwrap();
        assert_eq!(cut.status.code(), None, "{point}: {}", text(&cut));
    }
    ends(&with(&zone, 1, &words, &ALONE), 0, "unlocked only with the 24 recovery words");
    zone.restores(1, "3", "missed", &zone.path("source"));
    zone.start(1);
    ends(&backup(&zone, 1, 4), 0, "");
    ends(&zone.run(1, &["check", "--read-data"]), 0, "");
    assert_eq!(recovers(&zone, &words, "target"), 4);
    ends(&with(&zone, 1, &words, &["key", "rotate"]), 0, "");
    // A new device gets the state that was taken over.
    let mut invite = zone.command(1, &["--quiet", "node", "invite", "--name", "third"]);
    invite.env("ZONEWARD_PASSPHRASE", words_in(&zone.home(1).join("recovery-kit.html")));
    let (_stays, code) = crate::support::first_line(&mut invite);
    zone.ok(2, &["join", code.trim()]);
    zone.start(2);
    zone.catch_up(2, 1);
}

#[test]
fn a_target_that_was_away_keeps_its_newer_backups_until_the_owner_chooses() {
    let mut zone = Zone::two("second");
    let rename = |zone: &Zone, from: &str, to: &str| fs::rename(zone.path(from), zone.path(to)).unwrap();
    zone.ok(0, &["target", "add", zone.path("disk").to_str().unwrap(), "--name", "disk"]);
    // The first backup is on both targets, so later ones can build on it while one is away.
    fill_round(&zone.path("source"), 1);
    zone.ok(0, &["backup", zone.path("source").to_str().unwrap(), "--shared", "--copies", "2"]);
    zone.catch_up(1, 0);
    zone.kill(1);
    // The first target gets nothing of the second backup.
    zone.ok(0, &["target", "pause", "first"]);
    ends(&backup(&zone, 0, 2), 0, "");
    zone.kill(0);
    rename(&zone, "disk", "away");
    ends(&zone.run(1, &ALONE), 0, "target disk cannot be reached");
    copy_all(&zone.home(1), &zone.home(2));
    // The numbers of this device's heads pass those on the disk.
    for round in 3..7 {
        let made = backup(&zone, 1, round);
        assert!(matches!(made.status.code(), Some(0 | 3)), "round {round}: {}", text(&made));
    }
    rename(&zone, "away", "disk");
    ends(&backup(&zone, 1, 7), 4, "ZW-1206");
    ends(&zone.run(1, &ALONE), 4, "ZW-1617");
    // Without backups of its own it has nothing to lose.
    assert_eq!(zone.json(2, &ALONE)["took_over"], true);

    let dropped = zone.run(1, &[&["--json"][..], &ALONE[..], &["--drop-own-backups"]].concat());
    ends(&dropped, 0, "reaches target first only with the next backup");
    assert_eq!(zone.json(1, &["checkpoints"])["checkpoints"].as_array().unwrap().len(), 2);
    let shown: Value = serde_json::from_slice(&fs::read(pointer(&zone.path("disk"))).unwrap()).unwrap();
    assert_eq!(
        shown["vouched"]["generation"],
        last_json(&dropped)["generation"],
        "the chosen history has the newest head"
    );
    fs::remove_dir_all(zone.path("source")).unwrap();
    (1..=2).for_each(|round| fill_round(&zone.path("source"), round));
    assert_eq!(recovers(&zone, &words(&zone), "disk"), 2, "a fire before the next backup");
    zone.ok(1, &["target", "resume", "first"]);
    ends(&backup(&zone, 1, 8), 0, "");
    assert_eq!(recovers(&zone, &words(&zone), "target"), 3);
}

#[test]
fn a_removed_device_is_told_so_by_the_others_or_by_the_targets() {
    let mut zone = two();
    zone.ok(0, &["node", "remove", "second"]);
    ends(&zone.run(1, &ALONE), 4, "its key is not accepted");
    ends(&backup(&zone, 0, 2), 0, "");
    zone.kill(0);
    ends(&zone.run(1, &ALONE), 4, "no longer lists it");
}

#[test]
fn the_daemon_of_a_removed_device_does_not_advise_to_go_on_alone() {
    let mut zone = Zone::two("second");
    zone.catch_up(1, 0);
    zone.kill(1);
    zone.ok(0, &["node", "remove", "second"]);
    zone.start(1);
    let said = until("it is told", || Some(text(&zone.run(1, &["status"]))).filter(|s| s.contains("was removed")));
    assert!(!said.contains("recover-quorum"), "{said}");
}

#[test]
fn a_home_from_a_disk_image_destroys_no_newer_key_file() {
    let b = Bench::new();
    b.write("src/a", "a");
    b.init_and_back_up();
    let folder = zone_of(&b.path("target"));
    let held = || FILES.map(|file| fs::read(folder.join(file)).unwrap());
    let show = |bytes: &[u8]| FILES.iter().for_each(|file| fs::write(folder.join(file), bytes).unwrap());
    let back_up = |content: &str, more: &[&str]| {
        b.write("src/a", content);
        b.expect(0, &[&["backup"], more].concat());
    };
    let old = held();
    copy_all(&b.path("zone"), &b.path("image"));
    b.expect(0, &["key", "rotate"]);
    let (new, words) = (held(), b.words());
    // A file that this state directory has replaced, and one with a false seal, are put right.
    let mut forged: Value = serde_json::from_slice(&new[0]).unwrap();
    forged["words"]["sealed"] = serde_json::from_slice::<Value>(&old[0]).unwrap()["words"]["sealed"].clone();
    for (content, bytes) in [("b", old[0].clone()), ("c", forged.to_string().into_bytes())] {
        show(&bytes);
        back_up(content, &[]);
        assert!(held() == new, "{content}");
    }

    fs::remove_dir_all(b.path("zone")).unwrap();
    fs::rename(b.path("image"), b.path("zone")).unwrap();
    b.says(4, &["key", "show-recovery"], "ZW-1206");
    back_up("d", &["--allow-older-home"]);
    assert!(held() == [new[0].clone(), old[0].clone()]);
    let mut recover = b.command(&["recover", "--target", "target", "--to", "out"]);
    recover.env("ZONEWARD_HOME", b.path("new")).env("ZONEWARD_PASSPHRASE", &words);
    ends(&recover.output().unwrap(), 0, "");
    assert_eq!(fs::read(b.restored("out").join("a")).unwrap(), b"d");
    // New words end the doubt.
    b.says(0, &["key", "show-recovery"], "replace it too");
    assert!(held()[0] == held()[1]);
}

#[test]
fn a_change_of_keys_on_standby_spreads_and_confirms_a_removal_wholly() {
    let mut zone = Zone::three();
    ends(&backup(&zone, 0, 1), 0, "");
    let mut remove = zone.command(0, &["node", "remove", "third"]);
    ends(&remove.env_remove("ZONEWARD_PASSPHRASE").output().unwrap(), 0, "node confirm");
    zone.kill(2);
    until("one vote is left", || (zone.voters(0) == 1).then_some(()));
    ends(&backup(&zone, 0, 2), 0, "");
    zone.ok(1, &["node", "standby", "second"]);
    zone.ok(1, &["key", "rotate"]);
    let file = |i| fs::read(zone.home(i).join("owner-key.json")).unwrap();
    until("the key file spreads", || (file(0) == file(1)).then_some(()));
    ends(&backup(&zone, 0, 3), 0, "");
    assert_eq!(recovers(&zone, &words_in(&zone.home(1).join("recovery-kit.html")), "target"), 3);
    let changed = zone.command(0, &["--json", "key", "passphrase"]).env("ZONEWARD_NEW_PASSPHRASE", "other").output();
    assert_eq!(last_json(&changed.unwrap())["passphrase_changed"], true);
    until("the device on standby gets the next one", || (file(0) == file(1)).then_some(()));
}
