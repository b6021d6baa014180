use zoneward_sectors::scan::walk::{SqliteRole, Walk, WalkItem, WalkOptions};

use super::*;

fn scan(dir: &Path) -> Vec<WalkItem> {
    let silent = Default::default();
    let options =
        WalkOptions { threads: 0, one_file_system: false, excludes: None, skip_caches: false, databases: true, silent };
    Walk::start(dir, options).unwrap().collect()
}

fn seen(dir: &Path, path: &[u8]) -> ScannedEntry {
    let found = scan(dir).into_iter().find_map(|f| match f {
        WalkItem::Entry(s) if s.path == path => Some(s),
        _ => None,
    });
    found.unwrap()
}

/// A database with a log that its program left.
fn left(dir: &Path, name: &str) {
    let work = tempfile::tempdir().unwrap();
    let db = Connection::open(work.path().join("db")).unwrap();
    db.execute_batch("PRAGMA journal_mode=wal; CREATE TABLE t(v); INSERT INTO t VALUES(7)").unwrap();
    for end in ["", "-wal", "-shm"] {
        std::fs::copy(work.path().join(format!("db{end}")), dir.join(format!("{name}{end}"))).unwrap();
    }
}

#[test]
fn a_database_of_any_name_is_copied() {
    let (src, home) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    for name in ["a?mode=rwc&x=%41#b", "ä b", "file:c", "d'\"\\e\n"] {
        left(src.path(), name);
        let seen = seen(src.path(), name.as_bytes());
        assert_eq!(seen.in_use, Some(SqliteRole::Database), "{name}");
        let copies = SqliteCopier::new(home.path());
        let copy = copies.copy(&seen, &seen.open().unwrap(), false, &AtomicBool::new(false));
        let copy = copy.unwrap_or_else(|_| panic!("{:?}", copies.take_failed())).unwrap();
        let mut bytes = Vec::new();
        io::Read::read_to_end(&mut &copy, &mut bytes).unwrap();
        let opened = home.path().join("opened");
        std::fs::write(&opened, bytes).unwrap();
        let value: i64 = Connection::open(&opened).unwrap().query_row("SELECT v FROM t", [], |r| r.get(0)).unwrap();
        assert_eq!(value, 7, "{name}");
    }
    assert_eq!(std::fs::read_dir(folder(home.path())).unwrap().count(), 0);
}

#[test]
fn a_database_copy_that_would_fill_the_home_is_skipped_and_reported() {
    let (src, home) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    left(src.path(), "db");
    let copies = SqliteCopier { spare: u64::MAX, ..SqliteCopier::new(home.path()) };
    let seen = seen(src.path(), b"db");
    assert!(matches!(copies.copy(&seen, &seen.open().unwrap(), false, &AtomicBool::new(false)), Err(NoDatabaseCopy)));
    let failed = copies.take_failed();
    assert!(failed[&b"db"[..]].english().contains("bytes in"), "{failed:?}");
    assert_eq!(std::fs::read_dir(folder(home.path())).unwrap().count(), 0);
}

#[test]
fn a_copy_ends_when_the_backup_is_stopped() {
    let (src, home) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    left(src.path(), "db");
    let (copies, seen) = (SqliteCopier::new(home.path()), seen(src.path(), b"db"));
    assert!(copies.copy(&seen, &seen.open().unwrap(), false, &AtomicBool::new(true)).is_err());
    assert_eq!(std::fs::read_dir(folder(home.path())).unwrap().count(), 0);
}

#[test]
fn database_copies_of_a_killed_run_are_deleted() {
    let home = tempfile::tempdir().unwrap();
    std::fs::create_dir(folder(home.path())).unwrap();
    std::fs::write(folder(home.path()).join("of-a-killed-run"), "x").unwrap();
    sweep(home.path());
    assert_eq!(std::fs::read_dir(folder(home.path())).unwrap().count(), 0);
}

#[test]
fn a_copy_that_is_being_made_holds_off_only_the_sweep_of_its_own_home() {
    let [busy, idle] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let _copying = SqliteCopier::new(busy.path()).hold_folder().unwrap();
    std::fs::create_dir(folder(idle.path())).unwrap();
    for (home, stays) in [(busy.path(), true), (idle.path(), false)] {
        let copy = folder(home).join("copy");
        std::fs::write(&copy, "x").unwrap();
        sweep(home);
        assert_eq!(copy.exists(), stays);
    }
}

#[test]
fn a_database_is_in_use_only_if_its_log_has_content() {
    let src = tempfile::tempdir().unwrap();
    let paths =
        |what: &dyn Fn(&WalkItem) -> Option<Vec<u8>>| scan(src.path()).iter().filter_map(what).collect::<Vec<_>>();
    let in_use = |f: &WalkItem| match f {
        WalkItem::Entry(s) if s.in_use.is_some() => Some(s.path.clone()),
        _ => None,
    };
    let left_out = |f: &WalkItem| match f {
        WalkItem::Skipped { path, .. } => Some(path.clone()),
        _ => None,
    };
    left(src.path(), "db");
    assert_eq!(paths(&in_use), [&b"db"[..], b"db-wal"]);
    assert_eq!(paths(&left_out), [&b"db-shm"[..]]);
    std::fs::write(src.path().join("db-wal"), "").unwrap();
    // A journal that is done with begins with zeros.
    std::fs::write(src.path().join("db-journal"), [0; 512]).unwrap();
    assert_eq!(paths(&in_use), [&b""[..]; 0]);
    assert_eq!(paths(&left_out), [&b"db-journal"[..], b"db-shm", b"db-wal"]);
}

#[test]
fn a_database_without_a_log_is_copied_unless_it_rests() {
    for mode in ["wal", "delete"] {
        let (src, home) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let path = src.path().join("db");
        Connection::open(&path)
            .unwrap()
            .execute_batch(&format!("PRAGMA journal_mode={mode}; CREATE TABLE t(v)"))
            .unwrap();
        let (copies, seen) = (SqliteCopier::new(home.path()), seen(src.path(), b"db"));
        let (now, hour) = (std::time::SystemTime::now(), Duration::from_secs(3600));
        for (written, again, is_copied) in
            [(now + hour, false, true), (now - hour, true, true), (now - hour, false, false)]
        {
            File::open(&path).unwrap().set_modified(written).unwrap();
            let copy = copies.copy(&seen, &seen.open().unwrap(), again, &AtomicBool::new(false)).unwrap();
            let bytes =
                copy.map(|copy| io::Read::bytes(io::BufReader::new(copy)).map(Result::unwrap).collect::<Vec<_>>());
            assert!(bytes == is_copied.then(|| std::fs::read(&path).unwrap()), "{mode}, {again}");
        }
        assert_eq!(copies.lock_notes(), [""; 0], "{mode}");
        assert_eq!(std::fs::read_dir(src.path()).unwrap().count(), 1, "{mode}: something was left beside it");
    }
}
