//! A source that is write-only, or restricted to some targets, inside a source that is not.

use std::fs;

use serde_json::Value;

use crate::support::{Bench, assert_same, daemon, noise, sector_files, until};

const INNER: &str = "src/ann/letters";

fn bench() -> Bench {
    let b = Bench::with_zone();
    b.write("src/ann/list", "list");
    b.write("src/a.tmp", "excluded");
    b.write("src/ann/letters/old", "old");
    b
}

fn trouble(b: &Bench, kind: &str) -> Option<Value> {
    b.status()["troubles"].as_array().unwrap().iter().find(|t| t["kind"] == kind).cloned()
}

fn is_readable(b: &Bench, name: &str) -> bool {
    b.command(&["cat", "latest", &b.arg(name)]).env_remove("ZONEWARD_PASSPHRASE").output().unwrap().status.success()
}

/// The number of files that the last backup has for the source `src` itself.
fn files_of_outer(b: &Bench) -> u64 {
    let sources = b.json(&["backup", "src"])["sources"].as_array().unwrap().clone();
    sources.iter().find(|source| source["path"] == b.arg("src")).unwrap()["files"].as_u64().unwrap()
}

#[test]
fn only_the_owner_reads_a_write_only_folder_inside_a_readable_source() {
    let b = bench();
    b.expect(0, &["backup", "src"]);
    b.says(0, &["source", "add", INNER, "--write-only"], "checkpoints 1 to 1 of");
    b.write("src/ann/letters/new", "for my eyes only");
    b.says(0, &["backup", "src"], "ann/letters: left out, because it is write-only");
    assert!(is_readable(&b, "src/ann/list") && !is_readable(&b, "src/ann/letters/new"));
    let said = b.says(0, &["source", "forget-keys", INNER], "checkpoints 1 to 1 of");
    assert!(!said.contains("only the owner's key can decrypt"), "{said}");
    b.restores("out", &["--with-owner-key"]);

    b.says(4, &["source", "remove", INNER], "would then back up this folder without its restrictions");
    b.expect(0, &["source", "set", INNER, "--zone-readable", "--target", "all"]);
    b.expect(0, &["source", "remove", INNER]);
    b.expect(0, &["backup"]);
    assert_eq!(files_of_outer(&b), 4);
}

#[test]
fn a_folder_stays_off_the_targets_of_the_source_around_it() {
    let b = bench();
    b.expect(0, &["target", "add", "usb", "--name", "usb"]);
    b.write("src/ann/letters/film", noise(1, 3 << 20));
    b.expect(0, &["source", "add", INNER, "--target", "usb"]);
    b.expect(0, &["backup", "src"]);
    let mib =
        |target| sector_files(&b.path(target)).iter().map(|file| file.metadata().unwrap().len()).sum::<u64>() >> 20;
    assert_eq!([mib("target"), mib("usb")], [0, 3]);
    assert_eq!(trouble(&b, "unrestricted-copies"), None);
    b.restores("out", &[]);
}

#[test]
fn a_link_does_not_lead_around_the_restriction() {
    let b = bench();
    std::os::unix::fs::symlink(b.path(INNER), b.path("link")).unwrap();
    b.expect(0, &["source", "add", "link", "--write-only"]);
    assert_eq!(files_of_outer(&b), 2);
    b.expect(0, &["restore", "latest", &b.arg("src"), "--in-place", "--delete"]);
    assert!(b.path("src/ann/letters/old").exists());
}

#[test]
fn a_folder_that_was_left_out_is_not_taken_for_deleted_after_its_restriction_has_ended() {
    let b = bench();
    b.expect(0, &["target", "add", "usb", "--name", "usb"]);
    b.expect(0, &["source", "add", INNER, "--target", "first"]);
    b.expect(0, &["backup", "src", "--exclude", "*.tmp"]);
    // The inner source is refused now, so the outer one has looked last.
    fs::remove_file(b.path("src/ann/letters/old")).unwrap();
    b.says(4, &["backup"], "letters");
    b.expect(0, &["source", "set", INNER, "--target", "all"]);
    b.run(&["restore", "latest", "--to", "out"]);
    assert_eq!(fs::read(b.restored("out").join("ann/letters/old")).unwrap(), b"old");
    if b.rescue("target", "rescued") {
        assert_same(&b.restored("out"), &b.restored("rescued"));
    }
}

#[test]
fn a_source_may_hand_all_its_files_to_a_restricted_one() {
    let b = Bench::with_zone();
    b.write("src/ann/letters/old", "old");
    b.expect(0, &["backup", "src"]);
    b.expect(0, &["source", "add", INNER, "--write-only"]);
    for _ in 0..2 {
        assert_eq!(files_of_outer(&b), 0);
    }
    assert_eq!(trouble(&b, "source-empty"), None);
}

#[test]
fn earlier_copies_are_a_problem_until_their_checkpoints_are_deleted() {
    let b = bench();
    b.expect(0, &["source", "add", INNER]);
    b.expect(0, &["backup", "src", INNER]);
    assert_eq!(trouble(&b, "unrestricted-copies"), None);
    b.expect(0, &["source", "set", INNER, "--write-only"]);
    b.expect(0, &["backup", "--full"]);
    let facts = trouble(&b, "unrestricted-copies").unwrap()["facts"].clone();
    assert_eq!((&facts["first"], &facts["last"], &facts["readable"]), (&1.into(), &1.into(), &true.into()));
    b.expect(0, &["forget", "1", "--now", "--apply"]);
    assert_eq!(trouble(&b, "unrestricted-copies"), None);
}

#[test]
fn a_rollback_changes_a_write_only_folder_only_with_the_owners_key() {
    let b = bench();
    b.expect(0, &["source", "add", INNER, "--write-only"]);
    b.expect(0, &["backup", "src"]);
    b.write("src/ann/list", "changed");
    b.write("src/ann/letters/old", "edited");
    for (options, letter) in [(&[][..], "edited"), (&["--with-owner-key"], "old")] {
        b.run(&[&["rollback", "latest", "--apply"], options].concat());
        b.expect(0, &["rollback", "--release", "--apply"]);
        assert_eq!(fs::read(b.path("src/ann/letters/old")).unwrap(), letter.as_bytes());
        assert_eq!(fs::read(b.path("src/ann/list")).unwrap(), b"list");
    }
}

#[test]
#[ignore = "slow"]
fn a_schedule_of_the_outer_source_backs_up_the_restricted_one_too() {
    let b = bench();
    b.expect(0, &["source", "add", "src"]);
    b.expect(0, &["source", "add", INNER, "--write-only"]);
    b.expect(0, &["schedule", "set", "daily", "--cron", "* * * * *", "--source", "src", "--idle-wait", "0"]);
    let _up = daemon(&b);
    let has_letter = || b.run(&["cat", "latest", &b.arg("src/ann/letters/old"), "--with-owner-key"]).stdout == b"old";
    until("the scheduled backup", || has_letter().then_some(()));
    assert!(is_readable(&b, "src/ann/list") && !is_readable(&b, "src/ann/letters/old"));
}

#[test]
fn a_source_inside_a_restricted_one_takes_its_restrictions_in_either_order() {
    for is_outer_first in [true, false] {
        let b = bench();
        b.expect(0, &["target", "add", "usb", "--name", "usb"]);
        let mut commands =
            [&["source", "add", "src", "--write-only", "--target", "usb"][..], &["source", "add", INNER]];
        if !is_outer_first {
            commands.reverse();
        }
        for command in commands {
            b.expect(0, command);
        }
        b.expect(0, &["backup"]);
        assert!(!is_readable(&b, "src/ann/letters/old"));
        assert_eq!(b.expect(0, &["source", "ls"]).matches("only on these targets: usb").count(), 2);

        b.expect(0, &["source", "set", INNER, "--zone-readable"]);
        b.expect(0, &["source", "set", "src", "--priority", "3"]);
        b.write("src/ann/letters/new", "for everybody");
        b.expect(0, &["backup", INNER]);
        assert!(is_readable(&b, "src/ann/letters/new"));
    }
}

#[test]
fn going_back_to_an_earlier_backup_neither_exposes_nor_deletes_a_write_only_folder() {
    let b = bench();
    b.expect(0, &["backup", "src"]);
    b.expect(0, &["source", "add", INNER, "--write-only"]);
    b.write("src/ann/letters/old", "a secret");
    b.write("src/ann/letters/new", "another");
    b.run(&["rollback", "1", "--apply"]);
    b.expect(0, &["rollback", "--release", "--apply"]);
    assert_eq!(fs::read(b.path("src/ann/letters/old")).unwrap(), b"a secret");

    b.says(0, &["restore", "1", &b.arg("src"), "--in-place"], ".zoneward-kept-");
    assert_eq!(files_of_outer(&b), 2);
}

#[test]
fn a_later_pattern_does_not_hide_earlier_copies() {
    let b = bench();
    b.expect(0, &["backup", "src", "--exclude", "*.tmp"]);
    b.expect(0, &["backup", "src", "--also-exclude", "letters"]);
    b.expect(0, &["source", "add", INNER, "--write-only"]);
    b.says(0, &["source", "forget-keys", INNER], "checkpoints 1 to 1 of");
}
