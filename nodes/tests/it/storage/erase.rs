//! `erase`, and a prune that leaves no waste.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use zoneward_support::locking_server::Locking;

use crate::support::markers::{self, CONTENT};
use crate::support::{Bench, Tree, exits, letters, noise, settled, target_server, text, tree, write_credentials};

const ERASED: [&str; 5] = [
    "src/erased-name.env",
    "src/erased-name.img",
    "src/erased-name.link",
    "src/sub/erased-name",
    "src/nested/erased-name",
];

fn places(b: &Bench) -> Vec<String> {
    markers::places(|args| b.run(args), &[&b.path("target"), &b.path("second")], &[&b.path("zone")])
}

fn erase<'a>(paths: &[&'a str], more: &[&'a str]) -> Vec<&'a str> {
    [&["erase"], paths, more].concat()
}

fn status(b: &Bench) -> Value {
    b.json(&["erase", "--status"])["erasures"][0].clone()
}

fn target_states(b: &Bench) -> Vec<String> {
    status(b)["targets"].as_array().unwrap().iter().map(|target| target["state"].as_str().unwrap().to_owned()).collect()
}

fn with_two_targets() -> Bench {
    let b = Bench::with_zone();
    b.expect(0, &["target", "add", "second", "--name", "second"]);
    b
}

fn with_secret(b: &Bench) {
    b.write("src/photo", noise(1, 200_000));
    b.write(ERASED[0], CONTENT);
    b.expect(0, &["backup", "src"]);
}

/// Three backups with markers in a small file, a patched image over several sectors, a hard link, a folder and a nested
/// source. `expected/N` has the other files of backup N.
fn planted(image_len: usize) -> Bench {
    let b = with_two_targets();
    b.write("src/erased-name.img", [CONTENT.as_bytes(), &noise(7, image_len)].concat());
    b.write("src/photo", noise(1, 1_500_000));
    for n in 1..=3 {
        b.write(ERASED[0], format!("{CONTENT} {n}"));
        if n == 1 {
            fs::hard_link(b.path(ERASED[0]), b.path(ERASED[2])).unwrap();
        }
        let image = fs::File::options().write(true).open(b.path(ERASED[1])).unwrap();
        image.write_all_at(format!("{CONTENT} patch {n}").as_bytes(), (n * image_len / 4) as u64).unwrap();
        settled(&b.path(ERASED[1]));
        b.write(&format!("src/sub/erased-name/{n}"), format!("{CONTENT} in a folder {n}"));
        b.write(ERASED[4], format!("{CONTENT} nested {n}"));
        b.write("src/nested/letter", format!("letter {n}"));
        b.write(&format!("src/sub/note-{n}"), noise(n as u64, 3000));
        b.expect(0, &["backup", "src", "src/nested"]);
        b.expect(0, &["restore", &n.to_string(), "--to", &format!("expected/{n}")]);
    }
    b
}

/// The files below a folder that are not to be erased, with their content and attributes.
fn other_files(dir: &Path) -> Tree {
    tree(dir).into_iter().filter(|(path, ..)| !path.to_str().unwrap().contains(markers::NAME)).collect()
}

#[track_caller]
fn assert_only_the_others_are_left(b: &Bench) {
    assert_eq!(places(b), [""; 0]);
    for n in ["1", "2", "3"] {
        let to = tempfile::tempdir_in(b.dir.path()).unwrap();
        b.expect(0, &["restore", n, "--to", to.path().to_str().unwrap(), "--verify"]);
        let restored = b.restored(to.path().to_str().unwrap());
        assert_eq!(tree(&restored).len(), other_files(&restored).len());
        assert!(other_files(&restored) == other_files(&b.restored(&format!("expected/{n}"))), "checkpoint {n} differs");
    }
}

#[ignore = "slow"]
#[test]
fn no_sector_parity_or_cache_has_an_erased_file_and_all_others_come_back_from_each_target() {
    let b = planted(20 << 20);
    b.expect(0, &["find", "erased-name*"]);
    b.expect(0, &["stats", "src"]);
    assert!(places(&b).len() > 3);
    b.expect(0, &erase(&ERASED, &["--apply", "--now"]));
    assert_only_the_others_are_left(&b);
    b.expect(0, &["check", "--read-data"]);
    let versions = b.json(&["source", "history", "src/nested"])["versions"].clone();
    assert_eq!((&versions[0]["files"], &versions[0]["bytes"]), (&json!(1), &json!("letter 1".len())));

    b.expect(0, &["backup"]);
    assert_eq!(places(&b), [""; 0]);
    let newest = other_files(&b.restored("expected/3"));
    for target in ["target", "second"] {
        if b.rescue(target, &format!("rescued-{target}")) {
            assert!(other_files(&b.restored(&format!("rescued-{target}"))) == newest, "rescued from {target}");
        }
        let to = format!("recovered-{target}");
        let mut recover = b.command(&["recover", "--target", &b.arg(target), "--to", &to]);
        exits(0, recover.env("ZONEWARD_PASSPHRASE", b.words()).env("ZONEWARD_HOME", b.path(&format!("home-{target}"))));
        assert!(other_files(&b.restored(&to)) == newest, "recovered from {target}");
        assert_eq!(tree(&b.restored(&to)).len(), newest.len());
    }
}

/// `ZONEWARD_KILL_EVERY=1` kills it at each file call.
#[ignore = "slow"]
#[test]
fn an_erasure_that_is_killed_is_completed_by_the_same_command() {
    let every: usize = std::env::var("ZONEWARD_KILL_EVERY").map_or(41, |n| n.parse().unwrap());
    let b = planted(3 << 20);
    let copy = |from: &str, to: &str| {
        let script = r#"for d in zone target second; do rm -rf "$2$d"; cp -a "$1$d" "$2$d"; done"#;
        exits(0, Command::new("sh").args(["-ec", script, "sh", from, to]).current_dir(b.dir.path()));
    };
    copy("./", "./saved-");
    let args = erase(&ERASED, &["--apply", "--now"]);
    for call in (1..).step_by(every) {
        let killed = b.command(&args).env("ZONEWARD_FAULT", format!("{call}:kill")).output().unwrap();
        if killed.status.success() {
            assert!(call > 100, "the command makes only {call} file calls");
            break;
        }
        assert_eq!(killed.status.code(), None, "call {call}: {}", text(&killed));
        let again = b.command(&args).output().unwrap();
        assert!(again.status.success(), "call {call}: {}", text(&again));
        assert_only_the_others_are_left(&b);
        copy("./saved-", "./");
    }
}

#[test]
fn an_erasure_needs_the_owner_waits_for_the_grace_period_and_can_be_cancelled() {
    let b = Bench::with_zone();
    with_secret(&b);
    b.says(1, &["erase", "src/missing"], "no backup contains");
    let unsigned =
        b.command(&erase(&ERASED[..1], &["--apply"])).env("ZONEWARD_PASSPHRASE", "a wrong one").output().unwrap();
    assert!(!unsigned.status.success());
    let excludes = || b.json(&["source", "ls"])["sources"][0]["excludes"].clone();
    assert_eq!((status(&b), excludes()), (Value::Null, json!([])));

    b.expect(0, &erase(&ERASED[..1], &["--apply"]));
    b.expect(0, &["backup"]);
    b.expect(0, &["prune", "--apply", "--owner", "--max-waste", "0"]);
    b.expect(3, &["erase", "--status"]);
    assert_eq!((&status(&b)["state"], excludes()), (&json!("grace"), json!([b.arg(ERASED[0])])));
    b.says(0, &["cat", "1", &b.arg(ERASED[0])], CONTENT);
    b.expect(0, &["erase", "--undo"]);
    assert_eq!((status(&b), excludes()), (Value::Null, json!([])));

    b.expect(0, &["retention", "set", "--grace", "1s", "--owner"]);
    b.expect(0, &erase(&ERASED[..1], &["--apply"]));
    crate::support::until("a backup carries it out", || {
        b.expect(0, &["backup"]);
        (status(&b)["state"] == "erased").then_some(())
    });
    b.expect(4, &["erase", "--undo"]);
    b.expect(1, &["cat", "1", &b.arg(ERASED[0])]);
}

#[test]
fn duplicates_are_named_and_stay_and_a_hard_link_must_be_erased_too() {
    let b = with_two_targets();
    b.write(ERASED[0], "password");
    b.write("other/copy", "password");
    fs::hard_link(b.path(ERASED[0]), b.path("src/link")).unwrap();
    b.expect(0, &["backup", "src", "other"]);
    b.says(4, &erase(&ERASED[..1], &["--apply", "--now"]), &b.arg("src/link"));
    let both = [ERASED[0], "src/link"];
    assert_eq!(b.json(&erase(&both, &[]))["duplicates"], json!([b.arg("other/copy")]));
    b.expect(0, &erase(&both, &["--apply", "--now"]));
    assert_eq!(places(&b), [""; 0]);
    b.says(0, &["cat", "1", &b.arg("other/copy")], "password");
}

#[test]
fn a_file_is_erased_although_no_checkpoint_and_no_line_names_its_content_any_more() {
    let b = Bench::new();
    b.expect(0, &["init", "--target", "target", "--sector-min", "8MiB"]);
    b.expect(0, &["target", "add", "second"]);
    b.write("src/a-photo", noise(1, 60_000));
    b.write("src/erased-name.img", [CONTENT.as_bytes(), &noise(2, 12 << 20)].concat());
    b.expect(0, &["backup", "src"]);
    // The copy keeps the first sector, while the one with the image's line is deleted.
    b.write("other/copy", noise(1, 60_000));
    b.expect(0, &["backup", "other"]);
    fs::remove_file(b.path(ERASED[1])).unwrap();
    b.expect(0, &["backup", "--full", "src"]);
    b.expect(0, &["forget", "1", "--source", "src", "--apply", "--now"]);
    b.expect(0, &["backup"]);
    assert!(!places(&b).is_empty());
    b.expect(0, &erase(&ERASED[1..2], &["--apply", "--now"]));
    assert_eq!(places(&b), [""; 0]);
    b.restores("out", &[]);
}

#[test]
fn erasing_a_source_removes_it_and_all_its_versions() {
    let b = with_two_targets();
    b.write("src/photo", noise(1, 200_000));
    b.write("gone/erased-name", CONTENT);
    b.expect(0, &["backup", "src", "gone"]);
    b.expect(0, &["erase", "gone", "--apply"]);
    b.expect(4, &["source", "add", "gone"]);
    b.expect(0, &["erase", "gone", "--undo"]);
    assert_eq!(b.json(&["backup"])["sources"].as_array().unwrap().len(), 2);
    b.expect(0, &["erase", "gone", "--apply", "--now"]);
    assert_eq!(places(&b), [""; 0]);
    b.expect(1, &["source", "history", "gone"]);
    b.restores("out", &[]);
}

#[test]
fn an_erasure_waits_for_an_unplugged_disk_and_names_it() {
    let b = with_two_targets();
    with_secret(&b);
    fs::rename(b.path("second"), b.path("away")).unwrap();
    b.says(3, &erase(&ERASED[..1], &["--apply", "--now"]), "target second");
    assert_eq!((&status(&b)["state"], target_states(&b)), (&json!("waiting"), vec!["holds".to_owned(); 2]));
    fs::rename(b.path("away"), b.path("second")).unwrap();
    b.expect(0, &["backup"]);
    b.expect(0, &["erase", "--status"]);
    assert_eq!(places(&b), [""; 0]);
}

#[test]
fn nothing_is_erased_during_an_alarm() {
    let b = Bench::with_zone();
    letters::write(&b.path("src"));
    with_secret(&b);
    letters::ruin(&b.path("src"), 0..40);
    b.run(&["backup"]);
    b.says(4, &erase(&ERASED[..1], &["--apply", "--now"]), "alarm");
    assert_eq!(status(&b), Value::Null);
}

#[test]
fn a_target_that_keeps_deleted_files_is_reported_until_they_are_gone() {
    let Some(server) = Locking::start() else { return };
    let b = Bench::with_zone();
    server.bucket("locked", true, true);
    write_credentials(&b.path("key"), &json!({"access_key_id": server.node.0, "secret_access_key": server.node.1}));
    b.expect(0, &["target", "add", &server.url("locked"), "--name", "locked", "--credentials-file", "key"]);
    let (_server, url, _) = target_server(&b);
    b.expect(0, &["target", "add", &url, "--name", "server", "--credentials-file", "credentials"]);
    b.expect(0, &["source", "add", "src", "--copies", "3"]);
    with_secret(&b);
    b.expect(3, &erase(&ERASED[..1], &["--apply", "--now"]));
    assert_eq!(target_states(&b), ["erased", "retained", "retained"]);
    assert!(status(&b)["targets"][1]["until"].is_string());
    b.expect(1, &["cat", "1", &b.arg(ERASED[0])]);
}

#[test]
fn a_prune_without_waste_leaves_no_small_deleted_file_and_then_has_nothing_to_do() {
    let b = with_two_targets();
    b.write("src/data", noise(1, 500_000));
    b.write("src/secret", CONTENT);
    for n in 0..5 {
        b.write(&format!("src/{n}/deep/er/file"), format!("line {n}"));
    }
    fs::File::create(b.path("src/sparse")).unwrap().write_all_at(b"end", 1 << 20).unwrap();
    b.expect(0, &["backup", "src"]);
    assert_eq!(b.json(&["prune", "--max-waste", "0"])["rewritten_sectors"], 0);
    fs::remove_file(b.path("src/secret")).unwrap();
    b.expect(0, &["backup"]);
    b.expect(0, &["forget", "1", "--apply", "--now"]);
    b.expect(0, &["prune", "--apply", "--owner", "--max-waste", "0"]);
    assert_eq!(places(&b), [""; 0]);
    assert_eq!(b.json(&["prune", "--max-waste", "0"])["rewritten_sectors"], 0);
    b.restores("out", &[]);
}

#[test]
fn a_recovery_never_carries_out_an_erasure_that_was_undone() {
    let b = Bench::with_zone();
    with_secret(&b);
    b.expect(0, &erase(&ERASED[..1], &["--apply"]));
    b.expect(0, &["backup"]);
    exits(0, Command::new("cp").args(["-a", &b.arg("target"), &b.arg("unplugged")]));
    b.expect(0, &["erase", "--undo"]);
    crate::support::until("the undo is on the target", || {
        (tree(&b.path("target")) != tree(&b.path("unplugged"))).then_some(())
    });
    let in_home = |home: &str, args: &[&str]| {
        let mut command = b.command(args);
        exits(0, command.env("ZONEWARD_PASSPHRASE", b.words()).env("ZONEWARD_HOME", b.path(home)))
    };
    let said = in_home("home", &["recover", "--target", &b.arg("unplugged"), "--state-only"]);
    assert!(said.contains("has cancelled the erasure of"), "{said}");
    assert!(in_home("home", &["erase", "--status"]).contains("nothing has been erased"));
}

#[test]
fn a_source_that_comes_to_contain_an_erased_path_excludes_it_until_the_erasure_is_undone() {
    let b = Bench::with_zone();
    b.write("old/secret", CONTENT);
    b.write("old/folder/secret", CONTENT);
    (1..6).for_each(|n| b.write(&format!("old/letter-{n}"), "letter"));
    b.write("src/outer/photo", "photo");
    b.expect(0, &["backup", "old", "src/outer"]);
    b.expect(0, &["erase", "old/secret", "old/folder", "--apply"]);
    b.says(4, &["source", "add", "old/folder"], "is being erased");
    fs::rename(b.path("old"), b.path("src/outer/new")).unwrap();
    b.expect(0, &["source", "move", "old", "src/outer/new"]);
    b.expect(0, &["source", "add", "src"]);
    let excludes = || {
        let sources = b.json(&["source", "ls"])["sources"].as_array().unwrap().clone();
        Vec::from_iter(sources.iter().map(|source| source["excludes"].as_array().unwrap().len()))
    };
    assert_eq!(excludes(), [2, 2, 2]);
    b.expect(0, &["backup"]);
    b.expect(1, &["cat", "2", &b.arg("src/outer/new/secret")]);
    b.expect(0, &["erase", "src/outer/new/secret", "--undo"]);
    assert_eq!(excludes(), [0, 0, 0]);
}

#[test]
fn the_logs_of_an_erased_database_are_not_backed_up_in_its_place() {
    let b = Bench::with_zone();
    b.write("src/letter", "letter");
    let db = rusqlite::Connection::open(b.path("src/app.db")).unwrap();
    db.execute_batch(&format!("pragma journal_mode=wal; create table t(a); insert into t values('{CONTENT}')"))
        .unwrap();
    b.expect(0, &["backup", "src"]);
    b.expect(0, &["erase", "src/app.db", "--apply", "--now"]);
    b.expect(0, &["backup"]);
    assert!(b.path("src/app.db-wal").exists());
    b.expect(1, &["cat", "latest", &b.arg("src/app.db-wal")]);
}

#[test]
fn erasing_a_name_that_is_not_text_excludes_no_other() {
    let b = Bench::with_zone();
    b.write("src/letter", "letter");
    let [secret, other] = [b"src/\xc3\xdc", b"src/\xc2\xdb"].map(|name| b.path("").join(OsStr::from_bytes(name)));
    fs::write(&secret, CONTENT).unwrap();
    fs::write(other, "thesis").unwrap();
    b.expect(0, &["backup", "src"]);
    exits(4, b.command(&["erase", "--apply", "--now"]).arg(&secret));
    fs::remove_file(&secret).unwrap();
    exits(0, b.command(&["erase", "--apply", "--now"]).arg(&secret));
    assert_eq!(b.json(&["backup"])["sources"][0]["files"], 2);
    assert_eq!(markers::places(|args| b.run(args), &[&b.path("target")], &[&b.path("zone")]), [""; 0]);
}

#[test]
fn an_erased_path_stays_excluded_until_its_pattern_is_removed_by_name() {
    let b = Bench::with_zone();
    b.write("src/letter", "letter");
    b.write("src/secret", CONTENT);
    let secret = b.arg("src/secret");
    b.expect(0, &["backup", "src", "--exclude", &secret, "--exclude", "!secret"]);
    b.expect(0, &["erase", "src/secret", "--apply"]);
    b.says(4, &["source", "set", "src", "--no-exclude", &secret], "is being erased");
    b.expect(0, &["erase", "src/secret", "--apply", "--now"]);

    b.write("src/.ignore", "!secret");
    b.write("zone.toml", "[[source]]\npath = 'src'\nexclude = ['*.o']\n");
    for change in [
        &["source", "ls"][..],
        &["source", "set", "src", "--also-exclude", "!s*"],
        &["source", "set", "src", "--exclude", ""],
        &["source", "set", "src", "--ignore-file-name", ".ignore"],
        &["config", "apply", "zone.toml"],
    ] {
        b.expect(0, change);
        b.expect(0, &["backup"]);
        b.expect(1, &["cat", "latest", &secret]);
    }
    b.says(0, &["source", "set", "src", "--exclude", "*.o"], "stays excluded, because it was erased");
    b.expect(0, &["backup", "src", "--no-exclude", &secret]);
    b.says(0, &["cat", "latest", &secret], CONTENT);
}
