//! SQLite databases that programs use while they are backed up, and what is beside them when they are restored.

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use rusqlite::Connection;

use crate::support::{Bench, Seen, kept_folders, names, noise, settled, tree};

/// A database whose table `n` counts what was committed, and whose table `t` holds so many rows of the same count.
fn make(path: &Path, mode: &str, rows: u64) -> Connection {
    let db = Connection::open(path).unwrap();
    db.busy_timeout(Duration::from_secs(60)).unwrap();
    db.execute_batch(&format!("PRAGMA journal_mode={mode}; PRAGMA synchronous=OFF")).unwrap();
    db.execute_batch("CREATE TABLE n(commits INTEGER); INSERT INTO n VALUES(0)").unwrap();
    db.execute_batch("CREATE TABLE t(id INTEGER PRIMARY KEY, commits INTEGER, v BLOB); CREATE INDEX i ON t(commits)")
        .unwrap();
    db.execute_batch("BEGIN").unwrap();
    for id in 0..rows {
        db.execute("INSERT INTO t VALUES(?, 0, ?)", (id as i64, noise(id, 300))).unwrap();
    }
    db.execute_batch("COMMIT").unwrap();
    db
}

/// Changes rows all over the file, as one change.
fn commit(db: &Connection, n: i64) {
    db.execute_batch("BEGIN IMMEDIATE").unwrap();
    change(db, n);
    db.execute_batch("COMMIT").unwrap();
}

fn change(db: &Connection, n: i64) {
    db.execute("UPDATE n SET commits = ?", [n]).unwrap();
    db.execute("UPDATE t SET commits = ?1, v = randomblob(300) WHERE id % 50 = 0", [n]).unwrap();
}

/// The count in a restored database, which must be consistent and intact.
fn count(path: &Path) -> i64 {
    let db = Connection::open(path).unwrap();
    let all: String = db.query_row("PRAGMA integrity_check", [], |r| r.get(0)).unwrap();
    assert_eq!(all, "ok", "{}", path.display());
    let n = db.query_row("SELECT commits FROM n", [], |r| r.get(0)).unwrap();
    let others: i64 =
        db.query_row("SELECT count(*) FROM t WHERE id % 50 = 0 AND commits <> ?", [n], |r| r.get(0)).unwrap();
    assert_eq!(others, 0, "half a change is there");
    n
}

fn no_copy_is_left(b: &Bench) -> bool {
    let copies = b.path("zone/databases");
    !copies.exists() || names(&copies).is_empty()
}

/// Files as a program leaves them that is killed: after three commits, in the middle of a fourth.
fn killed(work: &Path, to: &Path, mode: &str) {
    fs::create_dir_all(work).unwrap();
    let db = make(&work.join("app.db"), mode, 3000);
    // Its changes reach the disk before it commits.
    db.execute_batch("PRAGMA cache_size=3; PRAGMA wal_autocheckpoint=0").unwrap();
    (1..=3).for_each(|n| commit(&db, n));
    db.execute_batch("BEGIN").unwrap();
    change(&db, 4);
    for name in names(work) {
        fs::copy(work.join(&name), to.join(&name)).unwrap();
    }
}

#[ignore = "slow"]
#[test]
fn a_database_that_is_always_written_to_is_whole_in_each_backup_and_never_goes_back() {
    for mode in ["wal", "delete"] {
        let b = Bench::with_zone();
        let path = b.path("src/app.db");
        let db = make(&path, mode, 6000);
        let (stop, done) = (AtomicBool::new(false), AtomicI64::new(0));
        let mut last = 0;
        std::thread::scope(|scope| {
            let (stop, done) = (&stop, &done);
            scope.spawn(move || {
                for n in 1.. {
                    if stop.load(Ordering::SeqCst) {
                        break;
                    }
                    commit(&db, n);
                    done.store(n, Ordering::SeqCst);
                }
            });
            let backups = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
                for i in 0..4 {
                    let before = done.load(Ordering::SeqCst);
                    b.expect(0, &["backup", "src"]);
                    let to = format!("out-{i}");
                    b.expect(0, &["restore", "latest", "--to", &to]);
                    assert_eq!(names(&b.restored(&to)), ["app.db"], "{mode}");
                    let now = count(&b.restored(&to).join("app.db"));
                    assert!(now >= before.max(last), "{mode}: {now} commits are in a backup that began after {before}");
                    last = now;
                }
            }));
            stop.store(true, Ordering::SeqCst);
            backups.unwrap();
        });
        assert!(last > 0, "{mode}: nothing was written meanwhile");
        assert!(no_copy_is_left(&b), "{mode}: a copy is left");
    }
}

/// Runs backups while `request` is called again and again, and checks that each holds a whole database. Returns what
/// they said.
fn beside_requests(b: &Bench, backups: usize, mut request: impl FnMut(i64) + Send) -> String {
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| (1..).take_while(|_| !stop.load(Ordering::SeqCst)).for_each(&mut request));
        let one = |i| {
            let (said, to) = (b.expect(0, &["backup", "src"]), format!("out-{i}"));
            b.expect(0, &["restore", "latest", "--to", &to]);
            count(&b.restored(&to).join("app.db"));
            said
        };
        let said = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| (0..backups).map(one).collect()));
        stop.store(true, Ordering::SeqCst);
        said.unwrap()
    })
}

#[ignore = "slow"]
#[test]
fn a_database_that_is_opened_for_each_request_is_whole() {
    let b = Bench::with_zone();
    let path = b.path("src/app.db");
    drop(make(&path, "wal", 20_000));
    let said = beside_requests(&b, 4, |n| {
        let db = Connection::open(&path).unwrap();
        db.busy_timeout(Duration::from_secs(60)).unwrap();
        db.execute_batch("PRAGMA synchronous=OFF").unwrap();
        commit(&db, n);
        drop(db);
        // The time between two requests, in which there is no log.
        std::thread::sleep(Duration::from_millis(20));
    });
    assert!(!said.contains("was locked"), "{said}");
}

#[test]
#[ignore = "slow"]
fn no_write_of_a_program_that_never_waits_fails_unless_the_backup_says_so() {
    let b = Bench::with_zone();
    let db = make(&b.path("src/app.db"), "delete", 20_000);
    db.busy_timeout(Duration::ZERO).unwrap();
    let failed = &AtomicBool::new(false);
    let said = beside_requests(&b, 2, move |n| {
        failed.fetch_or(db.execute("UPDATE t SET commits = ? WHERE id = 1", [n]).is_err(), Ordering::SeqCst);
    });
    assert!(!failed.load(Ordering::SeqCst) || said.contains("app.db: this database was locked"), "{said}");
}

#[test]
fn a_database_whose_program_pauses_in_a_change_is_copied_without_a_lock() {
    let b = Bench::with_zone();
    let db = make(&b.path("src/app.db"), "delete", 1000);
    commit(&db, 1);
    db.execute_batch("BEGIN IMMEDIATE").unwrap();
    change(&db, 2);
    assert!(!b.expect(0, &["backup", "src"]).contains("was locked"));
    b.expect(0, &["restore", "latest", "--to", "out"]);
    assert_eq!(count(&b.restored("out").join("app.db")), 1);
}

#[ignore = "slow"]
#[test]
fn one_commit_and_nothing_else_is_in_the_next_backup_which_stores_little() {
    let b = Bench::with_zone();
    // More than four times the longest chunk: each zone cuts files at other places.
    let db = make(&b.path("src/app.db"), "wal", 60_000);
    db.execute_batch("PRAGMA wal_checkpoint(TRUNCATE); PRAGMA wal_autocheckpoint=0").unwrap();
    db.execute("UPDATE n SET commits = 0", []).unwrap();
    let new_bytes = || {
        let said = b.expect(0, &["--json", "backup", "src"]);
        let last: serde_json::Value = serde_json::from_str(said.lines().last().unwrap()).unwrap();
        let source = &last["sources"][0];
        assert_eq!(source["files"], 1, "{said}");
        source["new_bytes"].as_u64().unwrap()
    };
    settled(&b.path("src/app.db"));
    let (first, before) = (new_bytes(), tree(&b.path("src")));
    db.execute("UPDATE n SET commits = 7", []).unwrap();
    let main = |all: &[Seen]| all.iter().find(|f| f.0 == Path::new("app.db")).cloned().unwrap();
    assert_eq!(main(&before), main(&tree(&b.path("src"))), "the commit is in the log only");
    let second = new_bytes();
    assert!(second * 4 < first, "{second} bytes of {first} are new");
    b.expect(0, &["restore", "latest", "--to", "out"]);
    let restored = Connection::open(b.restored("out").join("app.db")).unwrap();
    assert_eq!(restored.query_row("SELECT commits FROM n", [], |r| r.get::<_, i64>(0)).unwrap(), 7);
}

#[ignore = "slow"]
#[test]
fn the_database_of_a_killed_program_is_stored_whole_and_not_changed() {
    for (mode, lost) in [("wal", None), ("wal", Some("app.db-shm")), ("delete", None), ("persist", None)] {
        let b = Bench::with_zone();
        killed(&b.path("work"), &b.path("src"), mode);
        if let Some(name) = lost {
            fs::remove_file(b.path("src").join(name)).unwrap();
        }
        let before = tree(&b.path("src"));
        assert!(before.len() > 2, "{mode}: nothing lies beside the database");
        for to in ["out", "again"] {
            b.expect(0, &["backup", "src"]);
            assert_eq!(tree(&b.path("src")), before, "{mode}");
            b.expect(0, &["restore", "latest", "--to", to]);
            assert_eq!(names(&b.restored(to)), ["app.db"], "{mode}");
            assert_eq!(count(&b.restored(to).join("app.db")), 3, "{mode}");
        }
        assert!(no_copy_is_left(&b), "{mode}: a copy is left");
    }
}

#[ignore = "slow"]
#[test]
fn a_database_that_its_program_keeps_locked_is_whole_if_it_stands_still() {
    for mode in ["wal", "delete"] {
        let b = Bench::with_zone();
        let db = make(&b.path("src/app.db"), mode, 1000);
        db.execute_batch("PRAGMA locking_mode=EXCLUSIVE; PRAGMA wal_autocheckpoint=0").unwrap();
        commit(&db, 1);
        db.execute_batch("PRAGMA cache_size=3; BEGIN").unwrap();
        change(&db, 2);
        b.expect(0, &["backup", "src"]);
        b.expect(0, &["restore", "latest", "--to", "out"]);
        assert_eq!(count(&b.restored("out").join("app.db")), 1, "{mode}");
        db.execute_batch("COMMIT").unwrap();
        assert_eq!(db.query_row("SELECT commits FROM n", [], |r| r.get::<_, i64>(0)).unwrap(), 2, "{mode}");
    }
}

#[test]
fn a_file_that_is_only_called_like_a_log_is_stored() {
    let b = Bench::with_zone();
    for name in ["notes", "notes-wal", "notes-shm", "notes-journal", "alone-wal", "app.db-wal"] {
        fs::write(b.path("src").join(name), name).unwrap();
    }
    let mut claims = b"SQLite format 3\0".to_vec();
    claims.resize(8192, 7);
    b.write("src/odd", &claims);
    b.write("src/odd-wal", "no log");
    b.says_all(3, &["backup", "src"], &["odd", "its backup may be unusable"]);
    b.expect(3, &["restore", "latest", "--to", "out"]);
    assert_eq!(names(&b.restored("out")), names(&b.path("src")));
    assert_eq!(fs::read(b.restored("out").join("odd")).unwrap(), claims);
}

#[test]
fn a_diary_that_is_called_like_the_journal_of_a_database_is_stored() {
    let b = Bench::with_zone();
    drop(make(&b.path("src/travel"), "delete", 1));
    b.write("src/travel-journal", "Day 1: the sea");
    b.expect(0, &["backup", "src"]);
    b.expect(0, &["restore", "latest", "--to", "out"]);
    assert_eq!(fs::read(b.restored("out").join("travel-journal")).unwrap(), b"Day 1: the sea");
}

#[test]
fn a_database_without_space_for_a_copy_is_stored_with_its_log_and_named() {
    let b = Bench::with_zone();
    killed(&b.path("work"), &b.path("src"), "wal");
    // A folder for copies that is none.
    b.write("zone/databases", "");
    b.says(3, &["backup", "src"], "app.db: this database is in use, so its backup may be unusable");
    b.expect(3, &["restore", "latest", "--to", "out"]);
    assert_eq!(names(&b.restored("out")), ["app.db", "app.db-wal"]);
    assert_eq!(count(&b.restored("out").join("app.db")), 3);
    // The next one has space again, and needs no log.
    fs::remove_file(b.path("zone/databases")).unwrap();
    b.expect(0, &["backup", "src"]);
    b.expect(0, &["restore", "latest", "--to", "again"]);
    assert_eq!(names(&b.restored("again")), ["app.db"]);
}

#[test]
fn the_data_of_a_database_server_that_is_read_live_gets_one_line() {
    for (file, of) in [("data/PG_VERSION", "PG_VERSION"), ("ibdata1", "ibdata1")] {
        let b = Bench::with_zone();
        fs::create_dir_all(b.path("src/data/base/1")).unwrap();
        fs::write(b.path("src").join(file), "15").unwrap();
        if of == "PG_VERSION" {
            b.write("src/data/base/1/PG_VERSION", "15");
        }
        for _ in 0..2 {
            let said = b.expect(0, &["backup", "src"]);
            assert_eq!(said.matches("a database server keeps its data here").count(), 1, "{said}");
            assert!(said.contains(of) && said.contains("--before"), "{said}");
        }
        b.expect(0, &["source", "set", "src", "--before", "true"]);
        let said = b.expect(0, &["backup", "src"]);
        assert!(!said.contains("a database server"), "{said}");
    }
}

/// Two states of one database: the first as it is stored, the second left beside it by a program that was killed.
fn newer_than_its_backup(b: &Bench, mode: &str, source: &str) {
    fs::create_dir(b.path("work")).unwrap();
    let db = make(&b.path("work/app.db"), mode, 3000);
    drop(db);
    fs::copy(b.path("work/app.db"), b.path("src/app.db")).unwrap();
    b.expect(0, &["backup", source]);
    let db = Connection::open(b.path("work/app.db")).unwrap();
    db.execute_batch("PRAGMA wal_autocheckpoint=0; PRAGMA cache_size=3").unwrap();
    (1..=5).for_each(|n| commit(&db, n));
    db.execute_batch("BEGIN").unwrap();
    change(&db, 6);
    for name in names(&b.path("work")) {
        fs::copy(b.path("work").join(&name), b.path("src").join(&name)).unwrap();
    }
}

#[test]
fn a_restored_database_is_the_stored_one_and_what_was_there_is_kept_whole() {
    for mode in ["wal", "delete"] {
        let b = Bench::with_zone();
        newer_than_its_backup(&b, mode, "src");
        let log = if mode == "wal" { "app.db-wal" } else { "app.db-journal" };
        let args = ["restore", "latest", &b.path("src").display().to_string(), "--in-place"];
        let told = b.expect(0, &[&args[..], &["-n"]].concat());
        let goes = format!("{log}: goes; the local version is not in the checkpoint, and will be saved as ");
        assert!(
            told.contains(&goes) && told.contains("app.db: replaces a newer local file, which will be saved as "),
            "{told}"
        );
        let said = b.expect(0, &args);
        assert!(said.contains(log), "{mode}: the log is not named: {said}");
        assert_eq!(names(&b.path("src")).iter().filter(|n| n.starts_with("app.db")).count(), 1, "{mode}");
        assert_eq!(count(&b.path("src/app.db")), 0, "{mode}");
        assert_eq!(count(&kept_folders(&b.path("src"))[0].join("app.db")), 5, "{mode}: what only the disk had is lost");
    }
}

#[test]
fn a_log_beside_a_database_that_is_right_already_is_put_aside() {
    let b = Bench::with_zone();
    newer_than_its_backup(&b, "wal", "src");
    b.expect(0, &["restore", "latest", "--to", "out"]);
    // The log of a commit that reached nothing else.
    let path = b.restored("out").join("app.db");
    fs::copy(&path, b.path("copy")).unwrap();
    let db = Connection::open(b.path("copy")).unwrap();
    db.execute_batch("PRAGMA wal_autocheckpoint=0").unwrap();
    commit(&db, 9);
    fs::copy(b.path("copy-wal"), b.restored("out").join("app.db-wal")).unwrap();
    b.expect(0, &["restore", "latest", "--to", "out"]);
    assert_eq!(count(&path), 0);
}

#[test]
fn a_program_that_has_the_database_open_is_named_and_nothing_is_touched() {
    let b = Bench::with_zone();
    let db = make(&b.path("src/app.db"), "wal", 1000);
    b.expect(0, &["backup", "src"]);
    commit(&db, 1);
    let before = names(&b.path("src"));
    let said = b.expect(3, &["restore", "latest", &b.path("src").display().to_string(), "--in-place"]);
    assert!(said.contains("stop it first") && said.contains(&std::process::id().to_string()), "{said}");
    assert_eq!(names(&b.path("src")), before);
    commit(&db, 2);
    drop(db);
    assert_eq!(count(&b.path("src/app.db")), 2);
}

#[test]
fn a_database_from_a_snapshot_is_restored_with_its_log_and_without_its_index() {
    let b = Bench::with_zone();
    fs::create_dir(b.path("shot")).unwrap();
    killed(&b.path("work"), &b.path("shot"), "wal");
    let shot = format!("echo {}", b.path("shot").display());
    b.expect(0, &["source", "add", "src", "--snapshot", "command", "--snapshot-command", &shot]);
    b.expect(0, &["backup", "src"]);
    b.says(0, &["ls", "latest"], "app.db-wal");
    b.expect(0, &["restore", "latest", "--to", "out"]);
    assert_eq!(names(&b.restored("out")), ["app.db", "app.db-wal"]);
    assert_eq!(count(&b.restored("out").join("app.db")), 3);
    if b.rescue("target", "rescued") {
        assert_eq!(names(&b.restored("rescued")), ["app.db", "app.db-wal"]);
    }
}

/// A database with three commits in its log, and a source at or in `src` that is read from a snapshot.
fn with_its_log(b: &Bench, path: &str) -> Connection {
    let db = make(&b.path("src/app.db"), "wal", 3000);
    db.execute_batch("PRAGMA wal_checkpoint(TRUNCATE); PRAGMA wal_autocheckpoint=0").unwrap();
    (1..=3).for_each(|n| commit(&db, n));
    let shot = format!(
        "rm -rf {to}; cp -a {} {to}; echo {to}{}",
        b.path("src").display(),
        &path[3..],
        to = b.path("shot").display()
    );
    b.expect(0, &["source", "add", path, "--snapshot", "command", "--snapshot-command", &shot]);
    db
}

#[test]
fn an_older_log_of_the_source_around_a_database_is_not_restored() {
    let b = Bench::with_zone();
    let db = with_its_log(&b, "src");
    b.write("src/app.db-journal", "a diary");
    b.expect(0, &["backup", "src"]);
    fs::remove_file(b.path("src/app.db-journal")).unwrap();
    commit(&db, 4);
    drop(db);
    b.expect(0, &["backup", "src/app.db"]);
    b.expect(0, &["restore", "latest", "--to", "out"]);
    assert_eq!(names(&b.restored("out")), ["app.db", "app.db-journal"]);
    assert_eq!(fs::read(b.restored("out").join("app.db-journal")).unwrap(), b"a diary");
    assert_eq!(count(&b.restored("out").join("app.db")), 4);
    b.expect(0, &["rollback", "2", "--apply"]);
    assert_eq!(count(&b.path("src/app.db")), 4);
    b.expect(0, &["restore", "1", "--to", "first"]);
    assert_eq!(count(&b.restored("first").join("app.db")), 3);
}

#[test]
fn a_log_that_is_a_source_beside_its_database_undoes_no_commit() {
    let b = Bench::with_zone();
    let db = in_use(&b);
    b.expect(0, &["backup", "src/app.db", "src/app.db-wal"]);
    commit(&db, 2);
    drop(db);
    b.expect(0, &["backup", "src/app.db"]);
    for n in [1, 2] {
        let out = format!("out{n}");
        b.expect(0, &["restore", &n.to_string(), "--to", &out]);
        assert_eq!(count(&b.restored(&out).join("app.db")), n);
    }
    if b.rescue("target", "rescued") {
        assert_eq!(count(&b.restored("rescued").join("app.db")), 2);
    }
}

#[test]
fn a_database_that_is_a_source_by_itself_is_whole_from_a_snapshot() {
    let b = Bench::with_zone();
    let _db = with_its_log(&b, "src/app.db");
    b.expect(0, &["backup"]);
    b.expect(0, &["restore", "latest", "--to", "out"]);
    assert_eq!(count(&b.restored("out").join("app.db")), 3);
}

#[ignore = "slow"]
#[test]
fn a_rollback_of_a_database_alone_takes_its_log_aside_and_back() {
    for mode in ["wal", "delete"] {
        let b = Bench::with_zone();
        newer_than_its_backup(&b, mode, "src/app.db");
        b.expect(0, &["rollback", "1", "--apply"]);
        assert_eq!(names(&b.path("src")).iter().filter(|n| n.starts_with("app.db")).count(), 1, "{mode}");
        assert_eq!(count(&b.path("src/app.db")), 0, "{mode}");
        b.expect(0, &["rollback", "--undo"]);
        assert_eq!(count(&b.path("src/app.db")), 5, "{mode}");
    }
}

/// A database in `src` whose program runs, with one commit in its log.
fn in_use(b: &Bench) -> Connection {
    let db = make(&b.path("src/app.db"), "wal", 3000);
    db.execute_batch("PRAGMA wal_checkpoint(TRUNCATE); PRAGMA wal_autocheckpoint=0").unwrap();
    commit(&db, 1);
    db
}

#[test]
fn the_log_of_an_excluded_database_is_never_laid_beside_it() {
    let b = Bench::with_zone();
    let db = in_use(&b);
    // Earlier releases stored the log of an excluded database. This one does if there is no such database.
    fs::rename(b.path("src/app.db"), b.path("app.db")).unwrap();
    b.expect(0, &["backup", "src"]);
    fs::rename(b.path("app.db"), b.path("src/app.db")).unwrap();
    b.expect(0, &["source", "set", "src", "--exclude", "*.db"]);
    commit(&db, 2);
    drop(db);
    b.says(3, &["restore", "1", "--in-place"], "app.db-wal: it is an SQLite log");
    assert_eq!(count(&b.path("src/app.db")), 2);
    b.expect(0, &["backup", "src/app.db"]);
    b.expect(0, &["restore", "2", "--to", "out"]);
    assert_eq!(count(&b.restored("out").join("app.db")), 2);
    if b.rescue("target", "rescued") {
        assert_eq!(count(&b.restored("rescued").join("app.db")), 2);
    }
    // The database goes back by itself, beside the rest of its folder.
    b.expect(0, &["rollback", "2", "--apply"]);
    assert_eq!(count(&b.path("src/app.db")), 2);
    b.expect(0, &["rollback", "--undo"]);
    b.expect(0, &["rollback", "--release", "--apply"]);
    b.expect(0, &["rollback", "1", "--apply"]);
    assert_eq!(count(&b.path("src/app.db")), 2);
}

#[test]
fn an_excluded_log_goes_aside_with_its_database_in_a_rollback() {
    let b = Bench::with_zone();
    b.expect(0, &["source", "add", "src", "--exclude", "*-wal", "--exclude", "*-shm"]);
    newer_than_its_backup(&b, "wal", "src");
    b.expect(0, &["rollback", "1", "--apply"]);
    assert_eq!(count(&b.path("src/app.db")), 0);
    b.expect(0, &["rollback", "--undo"]);
    assert_eq!(count(&b.path("src/app.db")), 5);
}

#[test]
#[ignore = "slow"]
fn a_log_that_was_backed_up_alone_is_not_laid_over_an_older_database() {
    for first in ["src", "src/app.db"] {
        let b = Bench::with_zone();
        drop(make(&b.path("src/app.db"), "wal", 3000));
        b.expect(0, &["backup", first]);
        let db = Connection::open(b.path("src/app.db")).unwrap();
        db.execute_batch("INSERT INTO t SELECT id + 3000, 0, v FROM t; PRAGMA wal_checkpoint(TRUNCATE)").unwrap();
        commit(&db, 1);
        b.expect(0, &["backup", "src/app.db-wal"]);
        b.expect(0, &["restore", "latest", "--to", "out"]);
        assert_eq!(count(&b.restored("out").join("app.db")), 0, "{first}");
        if b.rescue("target", "rescued") {
            assert_eq!(count(&b.restored("rescued").join("app.db")), 0, "{first}");
        }
    }
}
