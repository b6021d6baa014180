//! Excluding by size, by marker files, by ignore files and with negated patterns, and the lists of other programs.

use std::fs;

use serde_json::json;

use crate::support::{Bench, exits, files_below};

const FILTERS: [&str; 6] =
    ["--exclude-larger-than", "1k", "--exclude-if-present", ".nobackup", "--ignore-file-name", ".ignore"];
const LARGE: [u8; 1025] = [7; 1025];

fn write_all(b: &Bench, names: &str) {
    names.split(' ').for_each(|name| b.write(&format!("src/{name}"), name));
}

/// The files in a folder, without those that a rollback or a restore has moved aside.
fn files_in(folder: &std::path::Path) -> String {
    let inside = |file: &std::path::PathBuf| file.strip_prefix(folder).unwrap().display().to_string();
    let mut names = Vec::from_iter(files_below(folder).iter().map(inside).filter(|name| !name.contains(".zoneward-")));
    names.sort();
    names.join(" ")
}

/// The files of the newest checkpoint.
fn stored(b: &Bench) -> String {
    let _ = fs::remove_dir_all(b.path("out"));
    b.expect(0, &["restore", "latest", "--to", "out"]);
    files_in(&b.restored("out"))
}

fn back_up_with_filters(b: &Bench) {
    b.expect(0, &[&["backup", "src"], &FILTERS[..]].concat());
}

/// A database of 8 KiB whose last 400 KiB are only in its log.
fn open_database(b: &Bench) -> rusqlite::Connection {
    let db = rusqlite::Connection::open(b.path("src/app.db")).unwrap();
    db.execute_batch("create table t(a); pragma journal_mode=wal; insert into t values(zeroblob(400000))").unwrap();
    db
}

#[test]
fn a_file_that_grows_past_the_size_limit_is_reported_and_keeps_its_history() {
    let b = Bench::with_zone();
    b.write("src/at-limit", &LARGE[1..]);
    b.write("src/large", LARGE);
    b.write("src/log", "short");
    b.expect(0, &["backup", "src", "--exclude-larger-than", "1K"]);
    assert_eq!(stored(&b), "at-limit log");
    b.write("src/log", LARGE);
    b.says(0, &["backup"], "no longer backed up: 1 (log)");
    assert_eq!(stored(&b), "at-limit");
    b.says(0, &["cat", "1", &b.arg("src/log")], "short");
    b.says(4, &["backup", "src", "--exclude-larger-than", "1"], "--exclude-larger-than");
    b.expect(0, &["backup", "src", "--exclude-larger-than", "none"]);
    assert_eq!(stored(&b), "at-limit large log");
}

#[test]
fn a_marker_file_excludes_the_rest_of_its_folder() {
    let b = Bench::with_zone();
    write_all(&b, "a/.nobackup a/f a/deep/f b/f c/f");
    b.write("src/b/TAG", "skip: this folder");
    b.write("src/c/TAG", "keep");
    b.expect(0, &["backup", "src", "--exclude-if-present", ".nobackup", "--exclude-if-present", "TAG:skip:"]);
    assert_eq!(stored(&b), "a/.nobackup b/TAG c/TAG c/f");
    b.expect(0, &["backup", "src", "--exclude-if-present", ""]);
    assert_eq!(stored(&b), "a/.nobackup a/deep/f a/f b/TAG b/f c/TAG c/f");
}

#[test]
fn ignore_files_count_only_on_request_and_cannot_cancel_the_patterns_of_the_source() {
    let b = Bench::with_zone();
    write_all(&b, "a.o top p/a.o p/keep.o p/secret p/top p/out/f q/out/f");
    b.write("src/.ignore", "\u{feff}*.o\r\n\r\n/top\r\n");
    b.write("src/p/.ignore", "!keep.o\n!secret\nout/\n");
    b.expect(0, &["backup", "src", "--exclude", "secret"]);
    assert_eq!(stored(&b), ".ignore a.o p/.ignore p/a.o p/keep.o p/out/f p/top q/out/f top");
    b.expect(0, &["backup", "src", "--ignore-file-name", ".ignore"]);
    assert_eq!(stored(&b), ".ignore p/.ignore p/keep.o p/top q/out/f");

    b.write("src/p/.ignore", "out/\n[old\n");
    b.says_all(3, &["backup"], &["p/.ignore", "this ignore file is not used", "line 2"]);
    b.says(0, &["cat", "latest", &b.arg("src/p/out/f")], "p/out/f");
}

#[test]
fn lists_for_restic_and_borg_are_translated_when_they_are_read() {
    let b = Bench::with_zone();
    write_all(&b, "$RECYCLE.BIN/f $HOME Docs/a.o Docs/deep/f Docs/node_modules/f code/f junk/f");
    b.write("list", "$HOME/**/*\r\n!$HOME/Docs\r\n!~/code\r\n\r\nfm:*.o\r\nsh:**/node_modules\r\n");
    exits(0, b.command(&["backup", "src", "--exclude-file", "list"]).env("HOME", b.path("src")));
    assert_eq!(stored(&b), "Docs/deep/f code/f");
    b.write("list", "*.o\nre:^home/\n");
    b.says_all(2, &["backup", "src", "--exclude-from", "list"], &["line 2", "re:^home/", "regular expression"]);

    b.write("list", "$RECYCLE.BIN\nDocs\n");
    b.expect(0, &["backup", "src", "--exclude", "$HOME", "--exclude-from", "list"]);
    assert_eq!(stored(&b), "code/f junk/f");
}

#[test]
fn negated_patterns_keep_their_order_and_follow_a_moved_source() {
    let b = Bench::with_zone();
    b.write("old/a.log", "a");
    b.write("old/b.log", "b");
    b.write("old/f", "f");
    b.expect(0, &["backup", "old", "--exclude", "*.log", "--exclude", &format!("!{}", b.arg("old/a.log"))]);
    let _ = fs::remove_dir(b.path("src"));
    fs::rename(b.path("old"), b.path("src")).unwrap();
    b.expect(0, &["source", "move", "old", "src"]);
    b.expect(0, &["backup"]);
    assert_eq!(stored(&b), "a.log f");
    b.expect(0, &["backup", "src", "--also-exclude", "*.log"]);
    assert_eq!(stored(&b), "f");
}

#[test]
fn invalid_filters_and_those_that_would_be_ignored_are_refused() {
    let mut b = Bench::at_level("5");
    b.init();
    b.write("src/f", "f");
    for option in FILTERS.chunks(2).chain([&["--exclude", "!f"][..]]) {
        b.says(4, &[&["source", "add", "src"], option].concat(), "needs feature level 6");
    }
    b.switch = None;
    b.expect(0, &["zone", "upgrade"]);
    for option in FILTERS.chunks(2) {
        let told = b.run(&[&["source", "add", "stream://x", "--command", "true"], option].concat());
        assert!(crate::support::text(&told).contains(&format!("{} does not apply", option[0])));
    }
    b.says(2, &["source", "add", "src", "--exclude-larger-than", "0"], "size limit of 0");
    b.says(2, &["source", "add", "src", "--exclude-if-present", ":header"], "is not a file name");
    b.says(2, &["source", "add", "src", "--ignore-file-name", "a/b"], "is not a file name");
    assert_eq!(b.json(&["source", "ls"])["sources"], json!([]));
}

#[test]
fn a_settings_file_sets_and_resets_filters() {
    let b = Bench::with_zone();
    b.write("src/f", "f");
    let keys = "exclude-larger-than = \"1KiB\"\nexclude-if-present = [\".no\"]\nignore-file-name = \".ignore\"\n";
    b.write("zone.toml", format!("[[source]]\npath = 'src'\n{keys}"));
    b.expect(0, &["config", "apply", "zone.toml"]);
    let exported = b.expect(0, &["config", "export"]);
    assert!(exported.contains(keys), "{exported}");
    b.write("zone.toml", exported.replace(keys, ""));
    b.expect(0, &["config", "apply", "--remove", "zone.toml"]);
    assert_eq!(b.expect(0, &["config", "export"]), exported.replace(keys, ""));
}

#[test]
fn the_logs_of_a_database_are_excluded_with_it() {
    let b = Bench::with_zone();
    write_all(&b, "letter travel/f travel-journal");
    let _db = open_database(&b);
    b.expect(0, &["backup", "src", "--exclude", "app.db", "--exclude", "travel"]);
    assert_eq!(stored(&b), "letter travel-journal");
    b.expect(0, &["restore", "1", "--in-place", "--delete"]);
    assert!(b.path("src/app.db-wal").exists());
}

#[test]
fn the_size_of_a_database_decides_for_its_logs() {
    let b = Bench::with_zone();
    b.write("src/letter", "letter");
    let _db = open_database(&b);
    b.expect(0, &["backup", "src", "--exclude-larger-than", "1k"]);
    assert_eq!(stored(&b), "letter");
    // A snapshot has the log as a file of its own.
    let copy = format!("cp -a {} {1} && echo {1}", b.arg("src"), b.arg("snapshot"));
    b.expect(0, &["source", "set", "src", "--snapshot", "command", "--snapshot-command", &copy]);
    b.expect(0, &["backup", "src", "--exclude-larger-than", "100k"]);
    assert_eq!(stored(&b), "app.db app.db-wal letter");
}

#[test]
fn a_rollback_and_a_restore_with_delete_leave_filtered_files_in_place() {
    let commands = [&["rollback", "1", "--apply"][..], &["restore", "1", "--in-place", "--delete"]];
    for command in commands {
        let b = Bench::with_zone();
        write_all(&b, "letter marked/.nobackup marked/f unmarked/.nobackup unmarked/f p/a.o p/f");
        b.write("src/p/.ignore", "*.o");
        b.write("src/p/large", LARGE);
        back_up_with_filters(&b);
        fs::remove_file(b.path("src/unmarked/.nobackup")).unwrap();
        fs::remove_file(b.path("src/p/.ignore")).unwrap();
        write_all(&b, "new p/new");
        b.write("src/newer-large", LARGE);
        b.expect(0, command);
        if command[0] == "rollback" {
            b.expect(0, &["rollback", "--release", "--apply"]);
        }
        let wanted =
            "letter marked/.nobackup marked/f newer-large p/.ignore p/a.o p/f p/large unmarked/.nobackup unmarked/f";
        assert_eq!(files_in(&b.path("src")), wanted, "{command:?}");
    }
}

#[test]
fn a_rollback_keeps_a_skipped_file_that_has_shrunk_and_names_a_stored_one_that_has_grown() {
    let b = Bench::with_zone();
    b.write("src/mailbox", LARGE);
    b.write("src/log", "short");
    back_up_with_filters(&b);
    b.write("src/mailbox", "compacted");
    b.write("src/log", LARGE);
    b.says(3, &["rollback", "1", "--apply"], "log was not rolled back");
    b.expect(0, &["rollback", "--release", "--apply"]);
    assert_eq!(fs::read_to_string(b.path("src/mailbox")).unwrap(), "compacted");
}

#[test]
fn what_an_outer_source_excludes_is_restored_from_the_inner_one() {
    let negated = ["--exclude", "large", "--exclude", "*.o", "--exclude", "gone", "--exclude", "!gone"];
    // A catalog cannot tell a filtered file from a deleted one.
    let cases = [(&FILTERS[..], ".ignore in/a.o in/gone in/large"), (&negated[..], ".ignore in/a.o in/large")];
    for (options, wanted) in cases {
        let b = Bench::with_zone();
        write_all(&b, "in/a.o in/gone");
        b.write("src/.ignore", "*.o");
        b.write("src/in/large", LARGE);
        b.expect(0, &["backup", "src/in"]);
        fs::remove_file(b.path("src/in/gone")).unwrap();
        b.expect(0, &[&["backup", "src", "--also-exclude", "*.tmp"], options].concat());
        assert_eq!(stored(&b), wanted);
        if b.rescue("target", "rescued") {
            assert_eq!(files_in(&b.restored("rescued")), wanted);
        }
    }
}
