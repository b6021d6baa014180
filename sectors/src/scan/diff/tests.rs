use std::fs;
use std::path::Path;

use super::*;
use crate::scan::walk::{ExcludeFilter, Walk, WalkOptions};
use crate::tree::entry::{Extent, Stamp};

fn entry(path: &str, kind: EntryKind) -> Entry {
    let (mtime, ctime) = (Stamp::default(), Stamp::default());
    let meta = Meta { kind, mode: 0o600, uid: 0, gid: 0, mtime, ctime, ino: 1, nlink: 1, size: 1, rdev: (0, 0) };
    Entry {
        path: path.into(),
        meta,
        xattrs: Vec::new(),
        link: Vec::new(),
        extents: Default::default(),
        unsteady: false,
        form: Default::default(),
    }
}

fn scan(root: &Path, out: &'static [&'static str]) -> Walk {
    let excludes: ExcludeFilter = Arc::new(move |path: &[u8], _| out.iter().any(|o| o.as_bytes() == path));
    let options = WalkOptions {
        threads: 0,
        one_file_system: false,
        excludes: Some(excludes),
        skip_caches: false,
        silent: Arc::default(),
        databases: false,
    };
    Walk::start(root, options).unwrap()
}

type Base = std::vec::IntoIter<Result<Entry, CatalogError>>;

/// The entries of the last backup: files by their paths, and folders with a slash at the end.
fn base(all: &[&str]) -> Base {
    let one = |p: &&str| match p.strip_suffix('/') {
        Some(dir) => Ok(entry(dir, EntryKind::Dir)),
        None => Ok(entry(p, EntryKind::File)),
    };
    all.iter().map(one).collect::<Vec<_>>().into_iter()
}

fn gone(differ: &mut Differ<Walk, Base>) -> Vec<String> {
    let gone = |c: Result<EntryChange, CatalogError>| match c.unwrap() {
        EntryChange::Gone(path) => Some(String::from_utf8(path).unwrap()),
        _ => None,
    };
    differ.filter_map(gone).collect()
}

#[test]
fn a_kept_path_keeps_its_last_version_and_its_parent_folders() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("a"), "a").unwrap();
    fs::create_dir_all(dir.path().join("photos/new")).unwrap();
    let held = ["/", "a", "mnt/", "mnt/disk/", "mnt/disk/f", "mnt/other", "photos/", "photos/old", "z"];
    let mut differ = Differ::new(scan(dir.path(), &["photos"]), base(&held), false, false);
    differ.keep(b"mnt/disk", "tell what became of it", &t!("nothing is mounted there"));
    differ.keep(b"photos", "tell what became of it", &t!("nothing is mounted there"));
    assert_eq!(gone(&mut differ), ["mnt/other", "z"]);
    let unseen: Vec<_> = differ.unseen_paths.iter().map(|u| (&u.path[..], u.only_below)).collect();
    assert_eq!(unseen, [(&b"mnt/disk"[..], false), (b"photos", false)]);
    assert_eq!((differ.counts.unread, differ.troubles.len(), differ.counts.gone), (2, 2, 2));
}

#[test]
fn what_a_listing_hides_is_unread_and_not_gone() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("excluded"), "a").unwrap();
    let held = ["/", "closed/", "closed/a", "deleted", "excluded", "secret"];
    let why: WhyUnlisted = Box::new(|e: &Entry| (e.path != b"deleted").then(|| std::io::Error::other("closed")));
    let mut differ =
        Differ::new(scan(dir.path(), &["excluded"]), base(&held), false, false).with_why_unlisted(Some(why));
    assert_eq!(gone(&mut differ), ["deleted", "excluded"]);
    let unseen: Vec<_> = differ.unseen_paths.iter().map(|u| (&u.path[..], u.only_below)).collect();
    assert_eq!(unseen, [(&b"closed"[..], true), (b"secret", false)]);
}

#[test]
fn a_newly_excluded_file_is_not_taken_for_a_deleted_one() {
    let dir = tempfile::tempdir().unwrap();
    for name in ["b", "c"] {
        fs::write(dir.path().join(name), name).unwrap();
    }
    let newly_out = |held: &[&str]| {
        let mut differ = Differ::new(scan(dir.path(), &["b", "c"]), base(held), false, false);
        gone(&mut differ);
        differ.newly_out
    };
    assert_eq!(newly_out(&["/", "a", "c"]), Some(b"c".to_vec()));
    assert_eq!(newly_out(&["/", "a", "d"]), None);
}

#[test]
fn a_file_with_the_same_times_in_an_exchanged_folder_is_read_again() {
    use std::os::unix::fs::MetadataExt;

    let dir = tempfile::tempdir().unwrap();
    fs::create_dir_all(dir.path().join("d/e")).unwrap();
    for name in ["d/e/f", "d/g", "z"] {
        fs::write(dir.path().join(name), name).unwrap();
    }
    let put = |change: Result<EntryChange, CatalogError>| match change.unwrap() {
        EntryChange::Put(seen) => (String::from_utf8(seen.path).unwrap(), seen.meta),
        _ => panic!("nothing is gone or linked"),
    };
    // The paths that are read, if the base has other inodes for these and is the same in all else.
    let read = |root: &Path, other: &[&str], renumbering: &[u64]| {
        let held = Differ::new(scan(root, &[]), base(&[]), false, false).map(put).map(|(path, meta)| {
            let ino = meta.ino + u64::from(other.contains(&path.as_str()));
            Ok(Entry { meta: Meta { ino, ..meta }, ..entry(&path, meta.kind) })
        });
        let differ = Differ::new(scan(root, &[]), held, false, false);
        differ.with_renumbering(renumbering.iter().copied().collect()).map(|c| put(c).0).collect::<Vec<_>>()
    };
    let all = ["d", "d/e", "d/e/f", "d/g", "z"];
    assert_eq!(read(dir.path(), &all, &[]), ["d", "d/e", "d/e/f", "d/g"]);
    assert_eq!(read(dir.path(), &["", "z"], &[]), ["", "z"]);
    assert_eq!(read(&dir.path().join("z"), &[""], &[]), [""], "a source that is one file");
    assert!(read(dir.path(), &[], &[]).is_empty());
    assert!(read(dir.path(), &all, &[dir.path().metadata().unwrap().dev()]).is_empty());
}

#[test]
fn stored_files_that_are_left_out_now_are_told_from_deleted_ones() {
    let dir = tempfile::tempdir().unwrap();
    const OUT: &[&str] = &["a", "b", "c", "d", "e", "f", "never"];
    OUT.iter().for_each(|name| fs::create_dir(dir.path().join(name)).unwrap());
    let stored = ["/", "a/", "a/1", "a/2", "a.deleted", "b", "c", "d", "e", "f/", "f/1", "f/2", "g"];
    let mut differ = Differ::new(scan(dir.path(), OUT), base(&stored), false, false);
    assert_eq!(gone(&mut differ).len(), 12);
    let paths = OUT[..5].iter().map(|name| name.as_bytes().to_vec()).collect();
    assert_eq!(
        differ.counts.dropped,
        [DroppedFiles { why: DropReason::Skipped(SkipReason::Excluded), files: 8, paths, more: true }]
    );
}

#[test]
fn a_file_of_too_many_extents_is_read_again_for_a_whole_catalog() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("image"), "i").unwrap();
    let meta = crate::tree::attrs::meta_of(fs::File::open(dir.path().join("image")).unwrap()).unwrap();
    for (extents, again) in [(800_000, 0), (900_000, 1)] {
        let extents = vec![Extent::Data { sector: 0, offset: 0, len: 1, fingerprint: [0; 32] }; extents].into();
        let base = [Ok(Entry { meta, extents, ..entry("image", EntryKind::File) })].into_iter();
        let mut differ = Differ::new(scan(dir.path(), &[]), base, false, true);
        differ.by_ref().for_each(drop);
        assert_eq!(differ.counts.again, again);
    }
}

#[test]
fn each_field_but_the_inode_shows_a_change_and_a_folder_may_change_its_size_and_links() {
    let later = Stamp { secs: 0, nanos: 1 };
    for kind in [EntryKind::File, EntryKind::Dir] {
        let then = entry("a", kind).meta;
        let cases = [
            (then, true),
            (Meta { ino: 2, ..then }, true),
            (Meta { ctime: later, ..then }, false),
            (Meta { mtime: later, ..then }, false),
            (Meta { mode: 0o644, ..then }, false),
            (Meta { uid: 1, ..then }, false),
            (Meta { gid: 1, ..then }, false),
            (Meta { size: 2, ..then }, kind == EntryKind::Dir),
            (Meta { nlink: 2, ..then }, kind == EntryKind::Dir),
        ];
        for (now, expected) in cases {
            assert_eq!(unchanged(&now, &then, kind), expected, "{now:?}");
        }
        assert!(!unchanged(&then, &then, EntryKind::HardLink));
    }
}

#[test]
fn a_file_that_looks_unchanged_is_read_again_if_it_is_marked_in_use_or_in_a_lost_sector() {
    // The stored inode, the file's role in a database, its sector, and whether it is read.
    let cases = [(1, None, 0, false), (0, None, 0, true), (1, Some(SqliteRole::Database), 0, true), (1, None, 7, true)];
    for (ino, in_use, sector, is_read) in cases {
        let mut stored = entry("a", EntryKind::File);
        let mut seen = ScannedEntry::remote(b"a".to_vec(), Vec::new(), stored.meta);
        seen.in_use = in_use;
        stored.meta.ino = ino;
        stored.extents = vec![Extent::Data { sector, offset: 0, len: 1, fingerprint: [0; 32] }].into();
        let held: Base = vec![Ok(stored)].into_iter();
        let lost = Arc::new(BTreeSet::from([7]));
        let mut differ = Differ::new(std::iter::once(WalkItem::Entry(seen)), held, false, false).without(lost);
        assert_eq!(differ.next().is_some(), is_read, "{ino} {in_use:?} {sector}");
        assert_eq!((differ.counts.again, differ.counts.changed), (u64::from(is_read), 0));
    }
}
