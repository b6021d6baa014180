use std::collections::BTreeMap;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::symlink;
use std::os::unix::net::UnixListener;
use std::path::Path;

use super::*;
use crate::tree::entry::path_cmp;

fn options(threads: usize) -> WalkOptions {
    WalkOptions {
        threads,
        one_file_system: false,
        excludes: None,
        skip_caches: false,
        silent: Arc::default(),
        databases: true,
    }
}

fn walk(root: &Path, options: WalkOptions) -> Vec<WalkItem> {
    Walk::start(root, options).unwrap().collect()
}

fn path(f: &WalkItem) -> &[u8] {
    match f {
        WalkItem::Entry(s) => &s.path,
        WalkItem::Problem { path, .. } | WalkItem::Skipped { path, .. } => path,
    }
}

fn entries(all: &[WalkItem]) -> BTreeMap<Vec<u8>, EntryKind> {
    let seen = all.iter().filter_map(|f| match f {
        WalkItem::Entry(s) => Some((s.path.clone(), s.meta.kind)),
        _ => None,
    });
    seen.collect()
}

/// A tree whose names sort otherwise as text than as paths.
fn awkward(root: &Path) {
    for dir in ["a", "a/b", "a.d", "a-", "z/deep/er", "empty"] {
        fs::create_dir_all(root.join(dir)).unwrap();
    }
    for file in ["a/f", "a/b/g", "a.d/f", "a-/f", "z/deep/er/f", "a!"] {
        fs::write(root.join(file), file).unwrap();
    }
    for odd in [&b"\xff\xfe"[..], b"new\nline", b"\x01", &[b'x'; 255]] {
        fs::write(root.join(std::ffi::OsStr::from_bytes(odd)), "odd").unwrap();
    }
    symlink("..", root.join("a/up")).unwrap();
    symlink(".", root.join("a/self")).unwrap();
    symlink("/nowhere", root.join("dangling")).unwrap();
}

#[test]
fn everything_is_found_once_in_path_order_whatever_the_threads() {
    let dir = tempfile::tempdir().unwrap();
    awkward(dir.path());
    // Enough names for several batches.
    fs::create_dir(dir.path().join("many")).unwrap();
    for i in 0..3000 {
        fs::write(dir.path().join(format!("many/{i}")), "").unwrap();
    }
    let alone = walk(dir.path(), options(0));
    assert!(alone.windows(2).all(|w| path_cmp(path(&w[0]), path(&w[1])).is_lt()), "not in path order");
    let found = entries(&alone);
    assert_eq!(found.len(), alone.len());
    assert_eq!(found.len(), 1 + 9 + 6 + 4 + 3 + 3000);
    assert_eq!(found[&b""[..]], EntryKind::Dir);
    // Links to directories are links: nothing is followed, so nothing loops.
    assert_eq!(
        (found[&b"a/up"[..]], found[&b"a/self"[..]], found[&b"dangling"[..]]),
        (EntryKind::Symlink, EntryKind::Symlink, EntryKind::Symlink)
    );
    assert!(found.contains_key(&b"\xff\xfe"[..]) && found.contains_key(&b"new\nline"[..]));
    for threads in [1, 2, 7] {
        assert_eq!(entries(&walk(dir.path(), options(threads))), found, "{threads} threads");
    }
}

#[test]
fn sockets_caches_and_excludes_are_reported_and_counted() {
    let dir = tempfile::tempdir().unwrap();
    awkward(dir.path());
    let _socket = UnixListener::bind(dir.path().join("a/socket")).unwrap();
    fs::create_dir_all(dir.path().join("cache/deep")).unwrap();
    fs::write(dir.path().join("cache/CACHEDIR.TAG"), "Signature: 8a477f597d28d172789f06886806bc55 and more").unwrap();
    fs::write(dir.path().join("cache/deep/f"), "f").unwrap();
    fs::create_dir(dir.path().join("no-cache")).unwrap();
    fs::write(dir.path().join("no-cache/CACHEDIR.TAG"), "Signature: other").unwrap();
    let mut o = options(2);
    o.skip_caches = true;
    o.excludes = Some(Arc::new(|path: &[u8], is_dir: bool| (path == b"z" && is_dir) || path == b"a/f"));
    let all = walk(dir.path(), o);
    let skipped: Vec<(&[u8], SkipReason)> = all
        .iter()
        .filter_map(|f| match f {
            WalkItem::Skipped { path, why } => Some((&path[..], *why)),
            _ => None,
        })
        .collect();
    let want: [(&[u8], SkipReason); 4] = [
        (b"a/f", SkipReason::Excluded),
        (b"a/socket", SkipReason::Socket),
        (b"cache", SkipReason::Cache),
        (b"z", SkipReason::Excluded),
    ];
    assert_eq!(skipped, want);
    let found = entries(&all);
    assert!(found.contains_key(&b"cache/CACHEDIR.TAG"[..]) && !found.contains_key(&b"cache/deep"[..]));
    assert!(found.contains_key(&b"no-cache/CACHEDIR.TAG"[..]), "a wrong signature marks no cache");
    assert!(!found.keys().any(|p| p.starts_with(b"z")), "nothing below an excluded directory is looked at");
    // Without being asked to, it leaves out nothing but sockets.
    let everything = walk(dir.path(), options(1));
    assert!(entries(&everything).contains_key(&b"cache/deep/f"[..]));
    assert_eq!(everything.iter().filter(|f| matches!(f, WalkItem::Skipped { .. })).count(), 1);
}

#[test]
fn vanished_entries_are_reported_and_the_scan_continues() {
    let dir = tempfile::tempdir().unwrap();
    for d in ["a", "b", "c"] {
        fs::create_dir(dir.path().join(d)).unwrap();
        fs::write(dir.path().join(d).join("f"), d).unwrap();
    }
    // Without threads nothing is looked at ahead, but for the names of the directory that is open.
    let mut walk = Walk::start(dir.path(), options(0)).unwrap();
    let mut all = vec![walk.next().unwrap(), walk.next().unwrap()];
    assert_eq!(path(&all[1]), b"a");
    fs::remove_dir_all(dir.path().join("b")).unwrap();
    all.extend(walk);
    let gone: Vec<&WalkItem> = all.iter().filter(|f| path(f) == b"b" || path(f).starts_with(b"b/")).collect();
    assert!(gone.iter().any(|f| matches!(f, WalkItem::Problem { vanished: true, .. })), "{gone:?}");
    assert!(entries(&all).contains_key(&b"c/f"[..]));
    assert!(!entries(&all).contains_key(&b"b/f"[..]));
}

#[test]
fn a_single_file_is_a_source_and_a_missing_path_is_an_error() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("one"), "1").unwrap();
    fs::write(dir.path().join("two"), "2").unwrap();
    let all = walk(&dir.path().join("one"), options(2));
    assert_eq!(entries(&all), BTreeMap::from([(Vec::new(), EntryKind::File)]));
    let WalkItem::Entry(seen) = &all[0] else { panic!("{all:?}") };
    assert_eq!(io::read_to_string(&*seen.open().unwrap()).unwrap(), "1");
    let e = Walk::start(&dir.path().join("three"), options(1)).unwrap_err();
    assert_eq!(e.source.kind(), io::ErrorKind::NotFound);
}

#[test]
fn a_link_put_in_a_files_place_is_not_followed() {
    let dir = tempfile::tempdir().unwrap();
    let outside = tempfile::tempdir().unwrap();
    fs::write(outside.path().join("secret"), "secret").unwrap();
    fs::create_dir(dir.path().join("d")).unwrap();
    fs::write(dir.path().join("d/secret"), "mine").unwrap();
    fs::write(dir.path().join("f"), "mine").unwrap();
    let all = walk(dir.path(), options(0));
    fs::remove_file(dir.path().join("f")).unwrap();
    symlink(outside.path().join("secret"), dir.path().join("f")).unwrap();
    fs::remove_dir_all(dir.path().join("d")).unwrap();
    symlink(outside.path(), dir.path().join("d")).unwrap();
    for f in &all {
        let WalkItem::Entry(seen) = f else { continue };
        if seen.meta.kind == EntryKind::File {
            assert!(seen.open().is_err(), "{f:?} was opened through a link");
        }
    }
}

#[test]
fn virtual_file_systems_are_left_out_and_counted() {
    let only_proc: ExcludeFilter = Arc::new(|path, _| path != b"proc");
    let all = walk(Path::new("/"), WalkOptions { excludes: Some(only_proc), ..options(2) });
    let seen = entries(&all);
    assert_eq!(seen.keys().map(Vec::as_slice).collect::<Vec<_>>(), [&b""[..], b"proc"]);
    let skipped = |f: &&WalkItem| matches!(f, WalkItem::Skipped { path, why: SkipReason::Kernel } if path == b"proc");
    assert_eq!(all.iter().filter(skipped).count(), 1);
    for root in ["/proc", "/proc/self", "/proc/version"] {
        let refused = Walk::start(Path::new(root), options(0)).unwrap_err();
        assert!(refused.source.to_string().contains("kernel"), "{root}");
    }
}

#[test]
fn a_large_directory_is_sorted_on_disk_or_reported_as_unread() {
    let (dir, scratch) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    awkward(dir.path());
    (0..2100).for_each(|i| fs::write(dir.path().join(format!("a/{i}")), "").unwrap());
    let start =
        |threads, to| Walk::start_with(dir.path(), options(threads), Some(NameSpill { dir: to, limit: 4000 })).unwrap();
    let in_memory = walk(dir.path(), options(0));
    for threads in [0, 3] {
        let mut scan = start(threads, scratch.path().into());
        let found: Vec<_> = scan.by_ref().collect();
        assert!(found.iter().map(path).eq(in_memory.iter().map(path)));
        assert_eq!(scan.pool.waiting(), 0, "finished jobs pile up");
    }
    let mut without_space = start(2, dir.path().join("a/f/below-a-file"));
    assert!(
        without_space
            .any(|f| matches!(f, WalkItem::Problem { path, what: "list", vanished: false, .. } if path == b"a"))
    );
}

#[test]
fn a_replaced_file_is_stored_only_if_neither_version_has_hard_links() {
    let any = crate::tree::attrs::meta_of(fs::File::open("/").unwrap()).unwrap();
    let file = |ino, nlink| Meta { kind: EntryKind::File, ino, nlink, ..any };
    let cases = [
        (file(1, 1), file(1, 1), true),
        (file(1, 2), file(1, 3), true),
        (file(1, 1), file(2, 1), true),
        (file(1, 2), file(2, 1), false),
        (file(1, 1), file(2, 2), false),
        (file(1, 1), Meta { kind: EntryKind::Fifo, ..file(1, 1) }, false),
    ];
    for (scanned, now, expected) in cases {
        assert_eq!(
            ScannedEntry::remote(Vec::new(), Vec::new(), scanned).is_still(&now),
            expected,
            "{scanned:?} {now:?}"
        );
    }
}
