//! Files that change while they are read, or just before.

use super::*;

#[test]
fn a_change_between_scan_and_read_is_reported_and_versions_are_never_mixed() {
    let (src, out, secret) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let at = |name: &str| src.path().join(name);
    for name in ["gone", "link", "dir", "grows", "shrinks"] {
        fs::write(at(name), format!("before {name}")).unwrap();
    }
    fs::write(at("large gone"), noise(1, 3 << 20)).unwrap();
    fs::write(at("large shrinks"), noise(2, 3 << 20)).unwrap();
    fs::write(at("large becomes a fifo"), noise(3, 3 << 20)).unwrap();
    fs::write(at("steady"), "steady").unwrap();
    fs::write(secret.path().join("s"), "secret").unwrap();
    let mut shelf = Shelf::new(24);
    let (layer, report) = pack(&mut shelf, src.path(), &[], || {
        fs::remove_file(at("gone")).unwrap();
        fs::remove_file(at("large gone")).unwrap();
        fs::remove_file(at("link")).unwrap();
        symlink(secret.path().join("s"), at("link")).unwrap();
        fs::remove_file(at("dir")).unwrap();
        fs::create_dir(at("dir")).unwrap();
        fs::write(at("grows"), "after, and longer than before").unwrap();
        fs::write(at("shrinks"), "after").unwrap();
        fs::write(at("large shrinks"), noise(4, 1 << 20)).unwrap();
        fs::remove_file(at("large becomes a fifo")).unwrap();
        rustix::fs::mknodat(rustix::fs::CWD, at("large becomes a fifo"), rustix::fs::FileType::Fifo, 0o600.into(), 0)
            .unwrap();
    });
    assert_eq!(report.vanished, 2, "{report:?}");
    let unread: Vec<&[u8]> = report.unread.iter().map(|(p, _)| &p[..]).collect();
    let mut want: Vec<&[u8]> = vec![b"dir", b"large becomes a fifo", b"link"];
    want.sort();
    let mut got = unread.clone();
    got.sort();
    assert_eq!(got, want, "{report:?}");
    let back = bring_back(&shelf, &[layer], out.path(), true);
    assert_eq!(back.failed_count, 0, "{back:?}");
    let read = |name: &str| fs::read(out.path().join("src").join(name)).unwrap();
    // One consistent reading: of the state after the change, as nothing changed during it.
    assert_eq!(read("grows"), b"after, and longer than before");
    assert_eq!(read("shrinks"), b"after");
    assert_eq!(read("large shrinks"), noise(4, 1 << 20));
    assert_eq!(read("steady"), b"steady");
    for name in ["gone", "link", "dir", "large gone"] {
        assert!(fs::symlink_metadata(out.path().join("src").join(name)).is_err(), "{name}");
    }
}

/// Writes to a file, whose time moves whatever the clock does.
fn write_at(path: &Path, n: u64, offset: u64) {
    let file = fs::OpenOptions::new().write(true).open(path).unwrap();
    std::os::unix::fs::FileExt::write_all_at(&file, &n.to_le_bytes(), offset).unwrap();
    file.set_modified(std::time::UNIX_EPOCH + std::time::Duration::from_secs(n)).unwrap();
}

#[test]
fn the_log_of_a_database_is_stored_if_the_last_copy_of_it_failed() {
    let src = tempfile::tempdir().unwrap();
    fs::write(src.path().join("db"), [&b"SQLite format 3\0"[..], &noise(1, 9000)].concat()).unwrap();
    fs::write(src.path().join("db-wal"), b"\x37\x7f\x06\x82 what was committed").unwrap();
    let write = |path: &Path, n: u64| {
        write_at(path, n, 5000);
        // At first it is whole by itself.
        if n == 1 { Ok(()) } else { Err(database::NoDatabaseCopy) }
    };
    let mut shelf = Shelf::new(24);
    shelf.writer = Some(Arc::new(Writer { calls: Mutex::default(), write }));
    let (layer, report) = pack(&mut shelf, src.path(), &[], || {});
    assert_eq!(report.unsteady, [b"db"]);
    let stored: Vec<Vec<u8>> = shelf.entries(&[layer]).into_iter().map(|e| e.path).collect();
    assert_eq!(stored, [&b""[..], b"db", b"db-wal"]);
}

#[test]
fn a_file_that_only_grew_is_stored_as_it_was_and_one_changed_inside_is_reported() {
    let src = tempfile::tempdir().unwrap();
    let content = |len| [&b"SQLite format 3\0"[..], &noise(1, len)].concat();
    let logs = [("small", content(9000)), ("large", content(3 << 20))];
    let grow = |path: &Path, n: u64| {
        write_at(path, n, fs::metadata(path).unwrap().len());
        Ok(())
    };
    let change = |path: &Path, n: u64| {
        write_at(path, n, 5000);
        Ok(())
    };
    type Write = fn(&Path, u64) -> Result<(), database::NoDatabaseCopy>;
    let writers: [(Write, bool); 2] = [(grow, true), (change, false)];
    for (write, steady) in writers {
        for (name, content) in &logs {
            fs::write(src.path().join(name), content).unwrap();
        }
        let mut shelf = Shelf::new(24);
        shelf.writer = Some(Arc::new(Writer { calls: Mutex::default(), write }));
        let (layer, report) = pack(&mut shelf, src.path(), &[], || {});
        assert_eq!(report.unsteady_count, if steady { 0 } else { 2 }, "{report:?}");
        let out = tempfile::tempdir().unwrap();
        assert_eq!(bring_back(&shelf, &[layer], out.path(), true).failed_count, 0);
        for (name, content) in logs.iter().filter(|_| steady) {
            let (stored, now) = (fs::read(out.path().join("src").join(name)), fs::read(src.path().join(name)));
            let (stored, now) = (stored.unwrap(), now.unwrap());
            assert!(stored.starts_with(content) && now.starts_with(&stored) && now.len() > stored.len(), "{name}");
        }
    }
}

#[test]
fn a_file_changed_within_a_tick_of_the_file_systems_clock_is_read_again() {
    let settings = PackSettings::of_live(1, 1, 1_000_000_500, ProfileMode::Complete);
    let changed = |secs: i64, nanos: u32| {
        let dir = tempfile::tempdir().unwrap();
        let meta = crate::tree::attrs::meta_of(fs::File::open(dir.path()).unwrap()).unwrap();
        settings.is_racy(&Meta { ctime: Stamp { secs, nanos }, ..meta })
    };
    // A fine clock: some milliseconds.
    assert!(changed(1_000_000, 480_000_000) && !changed(1_000_000, 400_000_000));
    // One of whole seconds, or of two.
    assert!(changed(1_000_000, 0) && changed(999_999, 0) && !changed(999_998, 0));
}
