//! `--continuous`, `--at`, and all that tells of covered times. `api/moments.rs` has REST and the console.

use std::fs;

use jiff::Timestamp;
use serde_json::{Value, json};
use zoneward_model::membership::uptime::UptimeClass;
use zoneward_model::sources::continuous::FOLD;
use zoneward_ops::health::issues::Severity::{self, Info, Warning};
use zoneward_ops::health::issues::fixtures::{HOUR_MS, House, add_checkpoint, node};
use zoneward_sectors::limits::HEADER_LEN;
use zoneward_zone::follow_status::FollowStatus;

use crate::json::schema::Schemas;
use crate::support::{Bench, Terminal, daemon, files_below, json_lines, text, until};

/// The word that follows a text.
#[track_caller]
fn after<'t>(said: &'t str, text: &str) -> &'t str {
    said.split_once(text).unwrap_or_else(|| panic!("{said}")).1.split([' ', ';', '\n']).next().unwrap()
}

fn cat_at(b: &Bench, path: &str, time: &str) -> String {
    b.expect(0, &["--quiet", "cat", "latest", path, "--at", time])
}

/// The lines of JSON, which must fit their schemas.
#[track_caller]
fn checked(b: &Bench, args: &[&str]) -> Vec<Value> {
    let (mut schemas, lines) = (Schemas::read(), json_lines(&b.run(&[&["--json"], args].concat())));
    assert_eq!(schemas.check(&lines), [""; 0]);
    schemas.keep();
    lines
}

#[test]
fn a_time_gives_the_last_backup_of_other_sources() {
    let b = Bench::with_zone();
    b.write("removed/file", "x");
    let times = ["one", "second"].map(|content| {
        b.write("src/note", content);
        b.expect(0, &["backup", "src"]);
        if content == "one" {
            b.expect(0, &["backup", "removed"]);
            b.expect(0, &["source", "remove", "removed"]);
        }
        Timestamp::now().to_string()
    });
    assert_eq!(times.each_ref().map(|time| cat_at(&b, "src/note", time)), ["one", "second"]);
    assert_eq!(times.each_ref().map(|time| b.expect(0, &["ls", "--at", time]).contains("removed/file")), [true, false]);
    let said = b.expect(0, &["restore", "latest", "src", "--at", &times[0], "--in-place"]);
    assert!(said.contains("src from checkpoint 1, as it was at 2"), "{said}");
    assert_eq!(fs::read(b.path("src/note")).unwrap(), b"one");

    b.says(4, &["ls", "--at", "yesterday"], "ZW-1434");
    b.says(2, &["ls", "1", "--at", "now"], "only with latest");
    b.says(1, &["ls", "yesterday"], "add --at 2");
    assert_eq!(b.expect(0, &["cat", "latest", "src/note"]), "second");
}

#[test]
fn only_sources_that_can_be_followed_become_continuous() {
    let b = Bench::with_zone();
    let refused = |line: &str, why: &str| {
        let said = b.expect(2, &line.split(' ').collect::<Vec<_>>());
        assert!(said.contains("cannot be backed up continuously") && said.contains(why), "{line}: {said}");
    };
    refused("source add stream://s --command true --continuous", "only folders");
    refused("source add src --continuous --write-only", "write-only");
    b.says(0, &["source", "add", "src", "--continuous"], "zoneward up");
    refused("source set src --write-only", "write-only");
    refused("source set src --snapshot command --snapshot-command true", "snapshot command");
    assert_eq!(b.json(&["source", "set", "src", "--priority", "1"])["sources"][0]["continuous"], true);
    assert!(checked(&b, &["status"])[0].to_string().contains("moments-need-daemon"));
    b.expect(0, &["source", "set", "src", "--write-only", "--continuous=no"]);
    refused("source set src --continuous", "write-only");

    assert_eq!(b.json(&["retention", "set", "--keep-moments", "2h"])["keep_moments_s"], 7200);
    assert_eq!(b.json(&["retention", "set", "--keep-last", "3"])["keep_moments_s"], 7200);
    assert!(text(&b.run(&["retention", "set", "--keep-last", "1", "--keep-moments", "91d"])).contains("at most 90 d"));
    assert_eq!(b.json(&["retention", "set", "--keep-moments", "1d"])["rules"]["last"], 3);
}

/// Writes a file, and returns a time whose moment holds it.
fn saved(b: &Bench, path: &str, content: &str) -> String {
    b.write(path, content);
    until("the change is recorded", || (b.run(&["cat", "latest", path]).stdout == content.as_bytes()).then_some(()));
    checked(b, &["ls", "latest", path])[0]["taken"][0]["at"].as_str().unwrap().to_owned()
}

#[test]
fn a_disk_that_missed_a_compaction_restores_from_its_journal_after_the_other_has_died() {
    let b = Bench::with_zone();
    b.expect(0, &["target", "add", "second", "--name", "second"]);
    b.write("src/note", "stored");
    b.expect(0, &["source", "add", "src", "--continuous"]);
    b.expect(0, &["backup"]);
    let up = daemon(&b);
    let times = ["one", "two"].map(|content| saved(&b, "src/note", content));
    let journals = |dir| files_below(&b.path(dir)).into_iter().filter(|f| f.extension().is_some_and(|e| e == "zwj"));
    let len = |dir| journals(dir).map(|file| file.metadata().unwrap().len()).sum::<u64>();
    until("the second disk has all", || (len("zone") == len("second")).then_some(()));
    fs::rename(b.path("second"), b.path("away")).unwrap();
    b.run(&["backup"]);
    drop(up);
    fs::remove_dir_all(b.path("target")).unwrap();
    fs::rename(b.path("away"), b.path("second")).unwrap();
    b.expect(0, &["target", "remove", "first", "--lose-copies"]);
    for round in 0..3 {
        b.run(&["backup"]);
        let home = format!("new{round}");
        let mut recover = b.command(&["--home", &home, "recover", "--target", "second", "--state-only"]);
        let recovered = recover.env("ZONEWARD_PASSPHRASE", b.words()).output().unwrap();
        for home in ["zone", &home] {
            let note_at = |time| b.run(&["--home", home, "cat", "latest", &b.arg("src/note"), "--at", time]);
            for (time, content) in times.iter().zip(["one", "two"]) {
                let read = note_at(time);
                assert_eq!(read.stdout, content.as_bytes(), "{round}, {home}: {}{}", text(&read), text(&recovered));
            }
        }
    }
}

#[test]
fn the_advice_for_a_deleted_file_and_for_a_gap_works_and_damage_is_told() {
    let b = Bench::with_zone();
    ["src/work", "plain"].iter().for_each(|folder| fs::create_dir(b.path(folder)).unwrap());
    ["src/note", "plain/note"].iter().for_each(|file| b.write(file, "stored"));
    b.expect(0, &["source", "add", "src", "--continuous"]);
    b.expect(0, &["backup", "src", "plain"]);
    let up = daemon(&b);
    saved(&b, "src/work/draft", "in no backup");
    fs::remove_dir_all(b.path("src/work")).unwrap();
    until("it is gone", || (b.run(&["cat", "latest", "src/work/draft"]).status.code() == Some(1)).then_some(()));
    let said = b.expect(1, &["restore", "latest:src/work/draft", "--to", "back"]);
    b.expect(0, &said.split_once("from there: zoneward ").expect(&said).1.split_whitespace().collect::<Vec<_>>());
    assert_eq!(fs::read(b.path("back/draft")).unwrap(), b"in no backup");

    saved(&b, "src/brief", "deleted in the gap");
    drop(up);
    fs::remove_file(b.path("src/brief")).unwrap();
    b.write("src/note", "unseen");
    let (gap, up) = (Timestamp::now().to_string(), daemon(&b));
    let later = saved(&b, "src/more", "after the gap");
    for said in [b.expect(1, &["-q", "cat", "latest:src/brief"]), b.expect(0, &["versions", "src/brief"])] {
        assert_eq!(cat_at(&b, "src/brief", after(&said, "--at ")), "deleted in the gap");
    }
    b.says(1, &["find", "brief"], "but found in a recovery point");
    b.says(0, &["diff", "1", "latest"], "without the newer recovery points");
    let said = b.expect(4, &["restore", "latest", "--at", &gap, "--to", "none"]);
    assert_eq!(
        ["earlier time: --at ", "later time: --at "].map(|way| cat_at(&b, "src/note", after(&said, way))),
        ["stored", "unseen"]
    );
    assert_eq!(b.expect(0, &["cat", after(&said, "before that time, specify "), "src/note"]), "stored");
    assert_eq!([cat_at(&b, "plain/note", &gap), cat_at(&b, "src/more", &later)], ["stored", "after the gap"]);
    assert!(checked(&b, &["versions", "src/more"]).pop().unwrap()["covered"].as_array().unwrap().len() >= 2);
    b.says(0, &["versions", "src"], "\na gap of ");
    assert!(b.status()["continuous"][0]["gaps"].as_u64() >= Some(1));

    let journals = |dir| files_below(&b.path(dir)).into_iter().filter(|f| f.extension().is_some_and(|e| e == "zwj"));
    let len = |dir| journals(dir).map(|file| file.metadata().unwrap().len()).sum::<u64>();
    until("the target has all", || (len("zone") == len("target")).then_some(()));
    drop(up);
    b.expect(0, &["check", "--read-data"]);
    b.write("words", b.words());
    let recover = ["--home", "new", "--passphrase-file", "words", "recover", "--target", "target", "--to", "fire"];
    b.says(0, &recover, "its newest recovery point");
    assert_eq!(fs::read(b.restored("fire").join("more")).unwrap(), b"after the gap");
    for file in journals("target") {
        let mut bytes = fs::read(&file).unwrap();
        bytes[HEADER_LEN] ^= 1;
        fs::write(file, bytes).unwrap();
    }
    b.says(5, &["check", "--read-data"], "DAMAGED  journal");
    b.says(5, &["--home", "new", "restore", "latest", "--to", "rest"], "versions may be missing");
    assert!(b.restored("rest").join("note").exists());

    b.expect(0, &["backup"]);
    b.says(0, &["forget", "1"], "are deleted with them: 1");
    b.expect(0, &["source", "set", "src", "--continuous=no", "--write-only"]);
    b.says(0, &["source", "forget-keys", "src"], "in a journal");
}

#[test]
fn a_person_finds_what_only_moments_have_and_a_script_asks_for_it() {
    let b = Bench::with_zone();
    b.write("src/note", "stored");
    b.expect(0, &["source", "add", "src", "--continuous"]);
    b.expect(0, &["backup"]);
    let _up = daemon(&b);
    let first = saved(&b, "src/speech", "first");
    let second = saved(&b, "src/speech", "second");
    let shown = |args: &[&str]| {
        let (code, shown) = Terminal::run(b.command(args));
        assert_eq!(code, Some(0), "{shown}");
        shown
    };
    assert!(shown(&["diff", "1", "latest"]).contains("src/speech"));
    assert!(!b.expect(0, &["diff", "1", "latest"]).contains("src/speech"));
    b.says(0, &["diff", "1", "latest", "--moments"], "src/speech");
    fs::remove_file(b.path("src/speech")).unwrap();
    until("it is gone", || (b.run(&["cat", "latest", "src/speech"]).status.code() == Some(1)).then_some(()));

    for place in ["a journal", "a fold"] {
        let found = shown(&["find", "SPEE"]);
        assert!(found.contains("moment") && found.contains("src/speech  (deleted since)"), "{place}: {found}");
        b.expect(1, &["--json", "find", "speech"]);
        let rows = checked(&b, &["find", "speech", "--moments"]);
        assert_eq!((rows.len(), cat_at(&b, "src/speech", rows[0]["moment"].as_str().unwrap())), (2, "second".into()));

        assert_eq!(checked(&b, &["versions", "src/speech"]).len(), 1, "{place}");
        let rows = checked(&b, &["versions", "src/speech", "--moments"]);
        let times = rows.iter().filter(|row| row["size"].as_u64() > Some(0)).map(|row| row["moment"].as_str().unwrap());
        assert_eq!(times.map(|time| cat_at(&b, "src/speech", time)).collect::<Vec<_>>(), ["first", "second"]);
        assert_eq!(rows[rows.len() - 2]["gone"], true, "{place}");
        b.says(0, &["diff", &first, &second, "src/speech"], "M content");
        b.expect(0, &["backup"]);
    }
}

fn rating(h: &mut House, kind: &str, minutes: u64) -> Option<Severity> {
    h.at(3 * HOUR_MS + minutes * 60_000).iter().find(|t| t.kind.name() == kind).map(|t| t.severity)
}

#[test]
fn only_lasting_faults_of_a_device_that_is_on_are_warnings() {
    let (h, since) = (&mut House::new(), Some(3 * HOUR_MS));
    h.state.sources.values_mut().for_each(|source| source.continuous = true);
    assert_eq!(rating(h, "source-unfollowed", 0), Some(Warning));
    let (source, trouble) = (*h.state.sources.keys().next().unwrap(), Some("gone".into()));
    let following =
        FollowStatus { source, trouble, trouble_since_ms: since, unsent_since_ms: since, ..FollowStatus::default() };
    h.report(2).following = vec![FollowStatus { polled: Some("a share".into()), missed: 1, late: 1, ..following }];
    assert_eq!(["source-polled", "changes-missed", "files-late"].map(|kind| rating(h, kind, 0)), [Some(Info); 3]);
    let kinds = ["source-unfollowed", "moments-stopped", "moments-unsent"];
    assert_eq!(kinds.map(|kind| rating(h, kind, 4)), [None, Some(Info), None]);
    assert_eq!(kinds.map(|kind| rating(h, kind, 5)), [None, Some(Warning), Some(Warning)]);
    h.report(2).habit = Some(UptimeClass::Sleeps);
    assert_eq!([600, 1000].map(|minutes| rating(h, "moments-unsent", minutes)), [Some(Info), Some(Warning)]);
    h.off = vec![node(2)];
    assert_eq!(kinds.map(|kind| rating(h, kind, 2000)), [Some(Info), None, None]);
}

#[test]
fn the_sudden_changes_of_hourly_folds_are_one_issue_a_day() {
    let mut h = House::new();
    let mut fold = |hour, tag: &str| {
        let c = add_checkpoint(&mut h.state, hour * HOUR_MS);
        (c.tags, c.tasks[0].stats.files, c.tasks[0].stats.changed_files) =
            ([FOLD.into(), tag.into()].into(), 9000, 9000);
        let sudden = h.at(hour * HOUR_MS).into_iter().filter(|t| t.kind.name() == "sudden-change");
        sudden.map(|t| (t.key, t.kind.facts()["before"].clone())).collect::<Vec<_>>()
    };
    let first = fold(3, FOLD);
    assert_eq!((first.len(), fold(4, FOLD)), (1, first));
    assert_eq!(fold(5, "that-was-me"), []);
    assert_eq!(fold(6, FOLD)[0].1, json!(4));
    assert_eq!(fold(25, FOLD).len(), 2);
}
