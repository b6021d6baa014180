//! A long backup in parts, and copies that go on after a cut.

use std::fs;
use std::process::Command;

use serde_json::Value;

use crate::support::{Bench, files_below, names, noise, parsed, start, target_server, text, until};

const FILM: usize = 2 << 20;

fn add_films(b: &Bench) {
    for n in 0..8 {
        b.write(&format!("src/film-{n}"), noise(n, FILM));
    }
    b.write("src/letter", "Dear Ann");
}

fn with_films() -> Bench {
    let b = Bench::new();
    b.expect(0, &["init", "--target", "target"]);
    add_films(&b);
    b
}

/// The parts take two, three and three films.
fn in_parts(b: &Bench, args: &[&str]) -> Command {
    let mut command = b.command(args);
    command.env("ZONEWARD_TEST_PART_BYTES", (2 * FILM).to_string());
    command
}

fn summary(mut command: Command) -> Value {
    let done = command.output().unwrap();
    assert!(done.status.success(), "{}", text(&done));
    parsed(&done.stdout).pop().unwrap()
}

fn kill_at(mut command: Command, point: &str) {
    let done = command.env("ZONEWARD_POINT", point).output().unwrap();
    assert_eq!(done.status.code(), None, "{}", text(&done));
}

fn store_one_part(b: &Bench) {
    kill_at(in_parts(b, &["backup", "src"]), "next-part:before:1");
}

/// The files that each backup lacks.
fn rests(b: &Bench) -> Vec<u64> {
    let list = b.json(&["checkpoints"]);
    let all = list["checkpoints"].as_array().unwrap().iter();
    all.map(|c| c["sources"][0]["rest"]["files"].as_u64().unwrap_or(0)).collect()
}

fn has_issue(b: &Bench, kind: &str) -> bool {
    b.status()["troubles"].as_array().unwrap().iter().any(|issue| issue["kind"] == kind)
}

#[test]
fn a_typed_backup_returns_when_all_parts_are_stored() {
    let b = with_films();
    let told = summary(in_parts(&b, &["--json", "backup", "src"]));
    assert_eq!(told["sources"][0]["new_bytes"], 8 * FILM + 8);
    assert_eq!(rests(&b), [6, 3, 0]);
    assert!(!has_issue(&b, "backup-in-parts"));
    b.restores("out", &[]);
}

#[ignore = "slow"]
#[test]
fn a_daemon_goes_on_by_itself_and_a_typed_backup_waits_for_it() {
    let b = with_films();
    b.expect(0, &["schedule", "conditions", "--battery", "run", "--metered", "run"]);
    store_one_part(&b);
    let _daemon = start(in_parts(&b, &["--json", "up", "--listen", "127.0.0.1:0", "--api", "off"])).0;
    until("the whole backup", || (rests(&b) == [6, 3, 0]).then_some(()));
    for n in 10..18 {
        b.write(&format!("src/film-{n}"), noise(n, FILM));
    }
    assert_eq!(summary(b.command(&["--json", "backup"]))["sources"][0]["new_bytes"], 8 * FILM);
    assert_eq!(rests(&b), [6, 3, 0, 6, 3, 0]);
    b.restores("out", &[]);
}

#[ignore = "slow"]
#[test]
fn a_part_is_restored_says_so_and_deletes_nothing() {
    let b = with_films();
    store_one_part(&b);
    assert!(has_issue(&b, "backup-in-parts"));
    b.says(0, &["checkpoints"], "part 1, 12");
    b.says(0, &["restore", "latest", "--to", "out"], "it is missing 6 files");
    assert_eq!(names(&b.restored("out")), ["film-0", "film-1", "letter"]);
    if b.rescue("target", "rescued") {
        assert_eq!(names(&b.restored("rescued")), ["film-0", "film-1", "letter"]);
    }
    for args in [&["restore", "latest", "src", "--in-place", "--delete"][..], &["rollback", "latest", "--apply"]] {
        let done = b.run(args);
        assert!(!done.status.success() && text(&done).contains("contains only part of"), "{}", text(&done));
    }
    // A whole source beside it goes back.
    b.write("other/note", "old");
    b.expect(0, &["backup", "other"]);
    b.write("other/note", "newer");
    b.run(&["rollback", "latest", "--apply"]);
    assert_eq!(fs::read(b.path("other/note")).unwrap(), b"old");
    assert_eq!(names(&b.path("src")).len(), 9);
    b.expect(0, &["check"]);
}

#[test]
fn a_part_has_all_that_was_stored_before_under_any_name() {
    let b = Bench::new();
    b.expect(0, &["init", "--target", "target"]);
    b.write("src/x-changed", noise(20, FILM));
    b.write("src/x-linked", noise(21, FILM));
    b.write("src/x-old", noise(22, FILM + 1));
    b.expect(0, &["backup", "src"]);
    add_films(&b);
    b.write("src/x-changed", noise(23, FILM));
    fs::hard_link(b.path("src/x-linked"), b.path("src/g-link")).unwrap();
    fs::hard_link(b.path("src/film-7"), b.path("src/h-link")).unwrap();
    fs::rename(b.path("src/x-old"), b.path("src/x-moved")).unwrap();
    store_one_part(&b);
    b.expect(0, &["restore", "latest", "--to", "part"]);
    let part = b.restored("part");
    assert_eq!(names(&part), ["film-0", "film-1", "letter", "x-changed", "x-linked", "x-moved"]);
    assert!(fs::read(part.join("x-changed")).unwrap() == noise(23, FILM));
    summary(in_parts(&b, &["--json", "backup"]));
    b.restores("out", &[]);
}

#[ignore = "slow"]
#[test]
fn parts_stay_until_the_whole_has_all_its_copies() {
    let b = with_films();
    b.expect(0, &["target", "add", "second"]);
    fs::rename(b.path("second"), b.path("away")).unwrap();
    in_parts(&b, &["backup", "src"]).output().unwrap();
    let kept = || text(&b.run(&["forget", "--keep-last", "1"])).matches("until a long backup is whole").count();
    assert_eq!(kept(), 2);
    fs::rename(b.path("away"), b.path("second")).unwrap();
    b.expect(0, &["backup"]);
    assert_eq!(kept(), 0);
}

#[test]
fn a_cut_part_is_resumed_by_a_backup_of_more_sources() {
    let b = with_films();
    b.write("other/note", "note");
    kill_at(in_parts(&b, &["backup", "src", "other"]), "store-checkpoint:before:2");
    assert_eq!(summary(in_parts(&b, &["--json", "backup"]))["resumed"], true);
    b.restores("out", &[]);
}

#[ignore = "slow"]
#[test]
fn the_export_of_a_part_is_incomplete() {
    let b = with_films();
    store_one_part(&b);
    b.expect(0, &["user", "add", "ann", "--source", "src"]);
    b.expect(0, &["user", "key", "ann", "--kit", "ann.html"]);
    b.says(3, &["user", "export", "ann", "--to", "export"], "it is missing 6 files");
}

#[ignore = "slow"]
#[test]
fn the_recovery_of_a_part_does_not_say_that_all_is_back() {
    let b = with_films();
    store_one_part(&b);
    b.write("words", b.words());
    fs::remove_dir_all(b.path("zone")).unwrap();
    let recover = ["--passphrase-file", "words", "recover", "--target", "target", "--to", "out"];
    assert!(!b.says(0, &recover, "it is missing 6 files").contains("all files are restored"));
}

#[ignore = "slow"]
#[test]
fn a_cut_copy_goes_on_without_a_daemon() {
    for is_server in [false, true] {
        let b = with_films();
        b.write("src/long", noise(30, 32 << 20));
        b.expect(0, &["backup", "src"]);
        let server = target_server(&b);
        if is_server {
            b.expect(0, &["target", "add", &server.1, "--credentials-file", "credentials"]);
        } else {
            b.expect(0, &["target", "add", "second"]);
        }
        let segments = (48 << 20) / zoneward_sectors::limits::SEGMENT_LEN;
        kill_at(b.command(&["backup"]), &format!("copy-segment:before:{segments}"));
        let mut again = b.command(&["--json", "backup"]);
        again.env("ZONEWARD_POINT_LOG", b.path("points"));
        summary(again);
        let sent = fs::read_to_string(b.path("points")).unwrap().matches("copy-segment:before").count();
        assert!(sent < segments, "{sent} of {segments} segments were sent again");
        b.expect(0, &["check", "--read-data"]);
    }
}

#[test]
fn a_cut_copy_that_cannot_be_sealed_is_begun_again() {
    let b = with_films();
    b.expect(0, &["backup", "src"]);
    b.expect(0, &["target", "add", "second"]);
    kill_at(b.command(&["backup"]), "copy-seal:before:1");
    for path in files_below(&b.path("second")) {
        if path.parent().unwrap().ends_with("incoming") {
            fs::write(&path, [fs::read(&path).unwrap(), vec![1; 4096]].concat()).unwrap();
        }
    }
    // The kill may have hit the copy of the system data instead, which is never resumed.
    let first = b.run(&["backup"]);
    assert!(first.status.success() || text(&first).contains("cannot seal"), "{}", text(&first));
    b.expect(0, &["backup"]);
    b.expect(0, &["check", "--read-data"]);
}
