//! A continuous folder: its moments come back from journals and from folds, and its gaps are refused.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::mpsc::RecvTimeoutError;
use std::time::{Duration, Instant};

use jiff::Timestamp;
use rustix::process::{Pid, Signal, kill_process};

use crate::support::{
    Bench, Disk, Running, Tree, Zone, copy_all, daemon, exits, files_below, flip_at, json_lines, noise, settled, start,
    text, tree, until, until_or_tell, words_in, write_file,
};

fn journals(place: &Path) -> Vec<PathBuf> {
    files_below(place).into_iter().filter(|file| file.extension().is_some_and(|e| e == "zwj")).collect()
}

fn journal_len(place: &Path) -> u64 {
    journals(place).iter().filter_map(|file| Some(file.metadata().ok()?.len())).sum()
}

/// A zone whose continuous source has its first backup.
fn bench() -> Bench {
    let b = Bench::with_zone();
    b.write("src/work/film", noise(1, 3_000_000));
    b.write("src/note", "first");
    b.expect(0, &["source", "add", "src", "--continuous"]);
    b.expect(0, &["backup"]);
    b
}

/// The exit code and the words of a restore, and its files.
fn restore(b: &Bench, at: Option<&str>) -> (i32, String, Tree) {
    let to = tempfile::tempdir_in(b.dir.path()).unwrap();
    let mut command = b.command(&["restore", "latest", "--to", to.path().to_str().unwrap()]);
    let done = command.args(at.iter().flat_map(|at| ["--at", at])).output().unwrap();
    let folder = b.restored(to.path().to_str().unwrap());
    (done.status.code().unwrap(), text(&done), if folder.exists() { tree(&folder) } else { Tree::new() })
}

/// Waits for a covered time at which the source is as it is now.
#[track_caller]
fn moment(b: &Bench) -> (String, Tree) {
    let files = tree(&b.path("src"));
    let covered = || Some(Timestamp::now().to_string()).filter(|now| restore(b, Some(now)).2 == files);
    (until_or_tell("a moment with the last change", covered, || text(&b.run(&["status"]))), files)
}

#[track_caller]
fn assert_come_back(b: &Bench, moments: &[&(String, Tree)]) {
    for (at, files) in moments {
        let (code, said, found) = restore(b, Some(at));
        assert!(code == 0 && found == *files, "{at}: {said}");
    }
}

fn await_sending(b: &Bench) {
    until("the target has all", || (journal_len(&b.path("target")) == journal_len(&b.path("zone"))).then_some(()));
}

fn stop(mut daemon: Running) {
    kill_process(Pid::from_child(&daemon), Signal::TERM).unwrap();
    daemon.wait().unwrap();
}

/// A daemon whose clock differs by so many seconds.
pub(crate) fn daemon_ahead(b: &Bench, seconds: &str) -> Option<Running> {
    let library = format!("/usr/lib/{}-linux-gnu/faketime/libfaketimeMT.so.1", std::env::consts::ARCH);
    if !Path::new(&library).exists() {
        zoneward_support::skip("libfaketime is not installed");
        return None;
    }
    // The clock may pass the schedule's time.
    b.expect(0, &["schedule", "set", "daily", "--pause"]);
    let mut up = b.command(&["--json", "up", "--listen", "127.0.0.1:0", "--api", "off"]);
    up.envs([
        ("LD_PRELOAD", &library[..]),
        ("FAKETIME", seconds),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
        ("NO_FAKE_STAT", "1"),
    ]);
    Some(start(up).0)
}

/// Saves the note, and waits until it is the newest one.
#[track_caller]
fn save(b: &Bench, content: &str) {
    b.write("src/note", content);
    until(content, || (b.run(&["cat", "latest", "src/note"]).stdout == content.as_bytes()).then_some(()));
}

/// Makes a new state directory from the target alone.
fn burn(b: &Bench) {
    b.write("words", b.words());
    fs::remove_dir_all(b.path("zone")).unwrap();
    b.expect(0, &["--passphrase-file", "words", "recover", "--target", "target", "--state-only", "--api", "off"]);
}

#[test]
fn moments_outlive_the_hourly_fold_a_prune_and_a_fire() {
    let b = bench();
    let up = daemon(&b);
    let first = moment(&b);
    fs::rename(b.path("src/work"), b.path("src/moved")).unwrap();
    b.write("src/brief", "in no backup");
    fs::hard_link(b.path("src/brief"), b.path("src/moved/same")).unwrap();
    std::os::unix::fs::symlink("note", b.path("src/link")).unwrap();
    let second = moment(&b);
    assert!(journal_len(&b.path("zone")) < 100_000, "a renamed folder was sent again");
    fs::remove_file(b.path("src/brief")).unwrap();
    fs::remove_dir_all(b.path("src/moved")).unwrap();
    b.write("src/moved", noise(2, 20_000_000));
    let third = moment(&b);
    b.write("src/moved", "short");
    moment(&b);
    await_sending(&b);
    assert_eq!(b.json(&["checkpoints"])["checkpoints"].as_array().unwrap().len(), 1);
    drop(up);

    let spent = journals(b.dir.path());
    let Some(up) = daemon_ahead(&b, "+3601") else { return };
    until("the folded journal is deleted", || spent.iter().all(|file| !file.exists()).then_some(()));
    assert_eq!(spent.len(), 2);
    b.says(0, &["--json", "checkpoints"], "zoneward-fold");
    stop(up);
    b.expect(0, &["prune", "--max-waste", "0", "--apply"]);
    b.expect(0, &["check", "--read-data"]);
    burn(&b);
    assert_come_back(&b, &[&first, &second, &third]);
}

#[test]
fn a_gap_is_refused_and_a_quiet_source_sends_nothing() {
    let b = bench();
    let up = daemon(&b);
    let before = moment(&b);
    b.write("src/note", "second");
    moment(&b);
    // A machine that stalls for long has a gap to record.
    until("two looks without a record", || {
        let len = journal_len(&b.path("zone"));
        (moment(&b).0 != moment(&b).0 && len == journal_len(&b.path("zone"))).then_some(())
    });
    drop(up);
    b.write("src/note", "unseen");
    let gap = Timestamp::now().to_string();
    b.write("src/note", "third");
    let _up = daemon(&b);
    let after = moment(&b);
    for is_compacted in [false, true] {
        if is_compacted {
            let spent = journals(b.dir.path());
            b.expect(0, &["backup"]);
            until("the folded journals are deleted", || spent.iter().all(|file| !file.exists()).then_some(()));
        }
        let (code, said, files) = restore(&b, Some(&gap));
        assert!(code != 0 && files.is_empty() && said.contains("--at"), "{said}");
    }
    b.write("src/note", "on the next base");
    assert_come_back(&b, &[&moment(&b), &before, &after]);
}

#[test]
fn a_restore_warns_of_files_that_were_encrypted_under_new_names_but_not_of_renamed_ones() {
    let b = bench();
    let _up = daemon(&b);
    let warns = || {
        moment(&b);
        restore(&b, None).1.contains("most files of checkpoint 1 were deleted")
    };
    let files = ["src/work/film", "src/note"];
    for file in files {
        fs::rename(b.path(file), b.path(&format!("{file}.locked"))).unwrap();
    }
    assert!(!warns());
    for file in files {
        b.write(&format!("{file}.locked"), "xxxxx");
    }
    assert!(warns());
    for file in files {
        fs::remove_file(b.path(&format!("{file}.locked"))).unwrap();
    }
    assert!(warns());
}

#[test]
fn an_export_holds_the_newest_moment_or_the_one_that_is_named() {
    let b = bench();
    b.expect(0, &["user", "add", "ann", "--source", "src"]);
    b.expect(0, &["user", "key", "ann", "--kit", "ann.html"]);
    let _up = daemon(&b);
    save(&b, "second");
    let (earlier, _) = moment(&b);
    save(&b, "third");
    for (note, time) in [("third", &[][..]), ("second", &["--at", &earlier])] {
        let [home, target, export] = ["home", "target", "export"].map(|name| format!("{note}-{name}"));
        b.expect(0, &[&["user", "export", "ann", "--to", &export], time].concat());
        b.expect(0, &["--home", &home, "init", "--target", &target]);
        let place = format!("{}={}", b.arg("src"), b.arg(note));
        let mut import = b.command(&["--home", &home, "user", "import", &export, "--grant", "--at", &place]);
        exits(0, import.env("ZONEWARD_USER_PASSPHRASE", words_in(&b.path("ann.html"))));
        assert_eq!(fs::read_to_string(b.path(note).join("note")).unwrap(), note);
        assert!(fs::read(b.path(note).join("work/film")).unwrap() == noise(1, 3_000_000));
    }
}

#[test]
fn a_torn_record_is_completed_and_a_changed_one_is_named() {
    let b = bench();
    let up = daemon(&b);
    moment(&b);
    b.write("src/note", "whole");
    let whole = moment(&b);
    b.write("long", noise(3, 400_000));
    fs::rename(b.path("long"), b.path("src/note")).unwrap();
    moment(&b);
    await_sending(&b);
    drop(up);
    let file = journals(&b.path("target")).remove(0);
    let bytes = fs::read(&file).unwrap();
    fs::write(&file, &bytes[..200_000]).unwrap();
    let up = daemon(&b);
    until("the rest is sent", || fs::read(&file).unwrap().starts_with(&bytes).then_some(()));
    drop(up);

    flip_at(&file, 200_000);
    b.says(5, &["check", "--read-data"], "was modified");
    journals(&b.path("target"))
        .iter()
        .filter(|other| **other != file)
        .for_each(|other| fs::remove_file(other).unwrap());
    burn(&b);
    let (code, said, files) = restore(&b, None);
    assert!(code == 5 && said.contains("was modified") && files == whole.1, "{said}");
    fs::write(&file, &bytes[..200_000]).unwrap();
    let (code, said, files) = restore(&b, None);
    assert!(code == 0 && files == whole.1, "{said}");
}

#[test]
fn a_target_that_is_ahead_of_its_writer_gets_a_journal_that_stands_alone() {
    let b = bench();
    let up = daemon(&b);
    moment(&b);
    await_sending(&b);
    // A machine that returns to a snapshot finds such bytes.
    let file = journals(&b.path("target")).remove(0);
    std::io::Write::write_all(&mut fs::File::options().append(true).open(&file).unwrap(), &noise(4, 100_000)).unwrap();
    b.write("src/note", "in another history");
    let other_len = |place| {
        journal_len(&b.path(place))
            - journals(&b.path(place))
                .iter()
                .find(|j| j.file_name() == file.file_name())
                .unwrap()
                .metadata()
                .unwrap()
                .len()
    };
    until("a second journal", || (other_len("target") > 0).then_some(()));
    let last = moment(&b);
    until("it is sent", || (other_len("target") == other_len("zone")).then_some(()));
    drop(up);
    fs::remove_file(&file).unwrap();
    burn(&b);
    assert!(restore(&b, None).2 == last.1);
}

#[test]
fn a_journal_goes_on_without_a_majority_and_only_to_chosen_targets() {
    let mut z = Zone::three();
    let (src, other) = (z.path("src"), z.path("other"));
    write_file(&src.join("note"), "first");
    z.ok(0, &["target", "add", other.to_str().unwrap(), "--name", "chosen"]);
    z.ok(0, &["source", "add", src.to_str().unwrap(), "--continuous", "--target", "chosen"]);
    z.ok(0, &["backup"]);
    until("a journal", || journals(&other).pop());
    z.kill(1);
    z.kill(2);
    fs::write(z.path("long"), noise(5, 300_000)).unwrap();
    fs::rename(z.path("long"), src.join("note")).unwrap();
    until("the record", || Some(journal_len(&other)).filter(|len| *len > 300_000 && *len == journal_len(&z.home(0))));
    z.kill(0);
    z.start(1);
    z.start(2);
    until("a restore on another device", || {
        let to = tempfile::tempdir_in(z.dir.path()).unwrap();
        z.run(1, &["restore", "latest", "--to", to.path().to_str().unwrap()]);
        files_below(to.path()).pop().filter(|file| fs::read(file).unwrap() == noise(5, 300_000))
    });
    assert_eq!(journals(&z.path("target")), [] as [PathBuf; 0]);
}

#[test]
fn a_source_that_leaves_a_target_takes_no_other_with_it() {
    let b = bench();
    b.write("private", "first");
    b.expect(0, &["target", "add", "other", "--name", "chosen"]);
    b.expect(0, &["source", "add", "private", "--continuous"]);
    b.expect(0, &["backup"]);
    b.write("private", noise(6, 100_000));
    let _up = daemon(&b);
    until("a shared journal", || (journal_len(&b.path("target")) > 100_000).then_some(()));
    b.expect(0, &["source", "set", "private", "--target", "chosen"]);
    b.write("src/note", noise(7, 400_000));
    until("the other source's record", || (journal_len(&b.path("target")) > 500_000).then_some(()));
}

#[test]
fn a_disk_that_dies_keeps_its_last_moment() {
    let b = bench();
    let Some(disk) = Disk::small(&b.path("src/disk"), "4m") else { return };
    fs::write(disk.path().join("old"), "in a backup").unwrap();
    b.expect(0, &["backup"]);
    fs::write(disk.path().join("new"), "in a moment").unwrap();
    let up = daemon(&b);
    moment(&b);
    drop((up, disk));
    b.expect(3, &["backup"]);
    assert_eq!(b.expect(0, &["cat", &format!("3:{}", b.arg("src/disk/new"))]), "in a moment");
}

#[test]
fn recovery_points_of_a_text_whose_content_shifts_come_back() {
    let b = bench();
    let lines = Vec::from_iter((0..100_000).map(|n| format!("line {n}\n")));
    b.write("src/book.txt", lines.concat());
    settled(&b.path("src/book.txt"));
    b.expect(0, &["backup"]);
    let _up = daemon(&b);
    b.write("src/book.txt", lines[1..].concat());
    let shorter = moment(&b);
    b.write("src/book.txt", format!("a title\n{}", lines.concat()));
    let longer = moment(&b);
    b.expect(0, &["backup"]);
    assert_come_back(&b, &[&shorter, &longer]);
}

#[test]
fn a_file_that_is_too_large_is_named_unless_it_was_only_renamed() {
    let b = Bench::new();
    // The journal gets less than 16 MiB of this disk.
    let Some(_home) = Disk::small(&b.path("zone"), "144m") else { return };
    b.init();
    fs::write(b.path("src/film"), vec![1; 20 << 20]).unwrap();
    settled(&b.path("src/film"));
    b.expect(0, &["source", "add", "src", "--continuous"]);
    b.expect(0, &["backup"]);
    let _up = daemon(&b);
    fs::rename(b.path("src/film"), b.path("src/renamed")).unwrap();
    moment(&b);
    fs::write(b.path("long"), vec![2; 20 << 20]).unwrap();
    fs::rename(b.path("long"), b.path("src/sequel")).unwrap();
    until("a restore names the file", || restore(&b, None).1.contains("sequel").then_some(()));
    // A moment names ten late files. With more, any file may be one.
    for (more, late, stray_stays) in [(0, "out/sequel", false), (10, "out/sequel9", true)] {
        (0..more).for_each(|n| fs::hard_link(b.path("src/sequel"), b.path(&format!("src/sequel{n}"))).unwrap());
        until("all are late", || {
            (json_lines(&b.run(&["--json", "ls", "latest"])).iter().any(|l| l["taken"][0]["late_count"] == 1 + more))
                .then_some(())
        });
        let [late, stray] = [late, "out/stray"].map(|name| b.path(name));
        fs::create_dir_all(b.path("out")).unwrap();
        [&late, &stray].iter().for_each(|file| fs::write(file, "mine").unwrap());
        b.expect(0, &["restore", &format!("latest:{}", b.arg("src")), "--to", "out", "--delete"]);
        assert_eq!((late.exists(), stray.exists()), (true, stray_stays));
    }
}

#[test]
fn no_plain_backup_stands_in_for_a_moment() {
    let b = Bench::with_zone();
    b.write("src/note", "first");
    b.expect(0, &["backup", "src"]);
    let later = Timestamp::now().to_string();
    assert_eq!(restore(&b, Some(&later)).0, 0);
    b.expect(0, &["source", "set", "src", "--continuous"]);
    let assert_refused = |at: &str| {
        let (code, said, files) = restore(&b, Some(at));
        assert!(code != 0 && files.is_empty() && said.contains("has no recovery point for"), "{said}");
    };
    assert_refused(&later);

    let up = daemon(&b);
    b.expect(0, &["backup"]);
    let [forgotten, kept] = ["second", "third"].map(|content| {
        b.write("src/note", content);
        let taken = moment(&b);
        b.expect(0, &["backup"]);
        taken
    });
    stop(up);
    let base = json_lines(&b.run(&["--json", "ls", "latest", "--at", &forgotten.0]));
    let base = base.iter().find_map(|line| line["taken"][0]["checkpoint"].as_u64()).unwrap();
    let seqs: Vec<_> = (2..=base).map(|seq| seq.to_string()).collect();
    let forget = [&["forget", "--apply", "--owner"][..], &seqs.iter().map(String::as_str).collect::<Vec<_>>()].concat();
    b.expect(0, &forget);
    assert_come_back(&b, &[&forgotten, &kept]);
    b.expect(0, &[&forget[..], &["--now"]].concat());
    // They leave with the next backup.
    b.expect(0, &["backup"]);
    assert_refused(&forgotten.0);
    assert_come_back(&b, &[&kept]);
}

#[test]
fn a_save_just_before_a_shutdown_reaches_the_target() {
    let b = bench();
    let up = daemon(&b);
    save(&b, "second");
    b.write("src/note", "last");
    let begun = Instant::now();
    stop(up);
    // A daemon waits no longer than that for its last look.
    let has_given_up = begun.elapsed() >= Duration::from_secs(5);
    burn(&b);
    assert!(b.expect(0, &["-q", "cat", "latest", "src/note"]) == "last" || has_given_up);
}

#[test]
fn the_last_start_has_the_newest_moment_whatever_the_home_and_the_clock_say() {
    let b = bench();
    b.expect(0, &["schedule", "set", "daily", "--pause"]);
    copy_all(&b.path("zone"), &b.path("image"));
    for content in ["second", "third"] {
        let _up = daemon(&b);
        save(&b, content);
        await_sending(&b);
    }
    fs::remove_dir_all(b.path("zone")).unwrap();
    fs::rename(b.path("image"), b.path("zone")).unwrap();
    let up = daemon(&b);
    save(&b, "in a home that was put back");
    drop(up);
    let Some(_up) = daemon_ahead(&b, "-1000") else { return };
    save(&b, "with a clock that was set back");
}

#[test]
fn a_backup_is_newer_than_the_moments_of_a_clock_that_was_ahead() {
    let b = bench();
    let Some(up) = daemon_ahead(&b, "+30d") else { return };
    b.expect(0, &["backup"]);
    stop(up);
    // A new start records on that backup for certain.
    let up = daemon_ahead(&b, "+30d").unwrap();
    save(&b, "a month ahead");
    await_sending(&b);
    stop(up);
    b.write("src/note", "with the right clock");
    b.expect(0, &["backup"]);
    b.restores("out", &[]);
    if b.rescue("target", "rescued") {
        assert_eq!(tree(&b.restored("rescued")), tree(&b.path("src")));
    }
}

#[test]
fn a_locked_database_rests_and_is_named() {
    let b = bench();
    let _up = daemon(&b);
    let db = rusqlite::Connection::open(b.path("src/db")).unwrap();
    db.execute_batch(
        "PRAGMA locking_mode=exclusive; PRAGMA journal_mode=wal; PRAGMA synchronous=off; CREATE TABLE t(x)",
    )
    .unwrap();
    let is_named = || restore(&b, None).1.contains(&format!("does not include the last change to {}", b.arg("src/db")));
    let (writing, ended) = std::sync::mpsc::channel::<()>();
    let writer = std::thread::spawn(move || {
        let is_on = |_: &()| ended.recv_timeout(Duration::from_millis(2)) == Err(RecvTimeoutError::Timeout);
        std::iter::repeat(())
            .take_while(is_on)
            .map(|()| db.execute("INSERT INTO t VALUES (1)", []).unwrap() as i64)
            .sum()
    });
    until("a restore names the database", || is_named().then_some(()));
    drop(writing);
    let rows: i64 = writer.join().unwrap();
    // It could be copied now, but no look tries: each try holds up all other files.
    save(&b, "second");
    assert!(is_named());
    b.expect(0, &["backup"]);
    until("no file is late", || (!is_named()).then_some(()));
    b.expect(0, &["restore", "latest", "--to", "out"]);
    let back = rusqlite::Connection::open(b.restored("out").join("db")).unwrap();
    assert_eq!(back.query_row("SELECT count(*) FROM t", [], |row| row.get(0)), Ok(rows));
}

#[test]
fn the_traces_of_a_snapshot_cause_no_fold() {
    let b = Bench::new();
    let Some(_disk) = Disk::image("btrfs", &b.path("src")) else { return };
    b.init();
    let db = rusqlite::Connection::open(b.path("src/db")).unwrap();
    db.execute_batch("PRAGMA journal_mode=wal; CREATE TABLE t(x)").unwrap();
    b.expect(0, &["source", "add", "src", "--continuous", "--snapshot", "btrfs"]);
    b.expect(0, &["backup"]);
    let Some(_up) = daemon_ahead(&b, "+3601") else { return };
    let mut looks = std::collections::BTreeSet::new();
    until("three looks", || {
        looks.extend(b.status()["continuous"][0]["covered_until"].as_str().map(str::to_owned));
        (looks.len() > 3).then_some(())
    });
    let has_folded = || b.expect(0, &["--json", "checkpoints"]).contains("zoneward-fold");
    assert!(!has_folded());
    b.write("src/note", "news");
    until("a fold", || has_folded().then_some(()));
}

#[test]
fn status_says_at_once_that_only_the_home_has_the_moments() {
    let b = bench();
    fs::rename(b.path("target"), b.path("away")).unwrap();
    let _up = daemon(&b);
    let is_reported = || text(&b.run(&["status"])).contains("are not on any target yet");
    until_or_tell("the warning", || is_reported().then_some(()), || text(&b.run(&["status"])));
    fs::rename(b.path("away"), b.path("target")).unwrap();
    until("its end", || (!is_reported()).then_some(()));
}
