use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt, symlink};
use std::path::Path;

use super::*;
use crate::extract::ExtractRoot;
use crate::tree::attrs;
use crate::tree::entry::{EntryKind, Meta};

fn inside(path: &Path) -> Vec<u8> {
    path.as_os_str().as_bytes()[1..].to_vec()
}

/// Two folders on two disks; none where this machine has only one.
fn disks() -> Option<[tempfile::TempDir; 2]> {
    let both = [tempfile::tempdir().unwrap(), tempfile::tempdir_in("/dev/shm").ok()?];
    let [a, b] = both.each_ref().map(|dir| fs::metadata(dir.path()).unwrap().dev());
    if a == b {
        zoneward_support::skip("there is one disk only");
        return None;
    }
    Some(both)
}

#[test]
fn a_hard_link_on_another_disk_gets_a_copy_with_all_metadata() {
    let Some([one, two]) = disks() else { return };
    let [one, two] = [&one, &two].map(|dir| dir.path().canonicalize().unwrap());
    let (holder, at) = (one.join("first"), two.join("second"));
    let file = fs::File::create(&holder).unwrap();
    // A hole in the middle stays one.
    file.write_all_at(b"begin", 0).unwrap();
    file.write_all_at(b"end", 8 << 20).unwrap();
    let now = attrs::meta_of(&file).unwrap();
    let entry = Entry {
        path: b"second".to_vec(),
        meta: Meta { kind: EntryKind::HardLink, mode: 0o640, ..now },
        xattrs: Vec::new(),
        link: b"first".to_vec(),
        extents: Default::default(),
        unsteady: false,
        form: Default::default(),
    };
    let root = ExtractRoot::open(Path::new("/")).unwrap();
    let (mut extractor, stop) = (root.worker(), AtomicBool::new(false));
    let paths = (inside(&at), inside(&holder));
    let mut run = |stands| name(&mut extractor, &entry, (&paths.0, &paths.1), stands, true, &stop).unwrap();
    let lacks = run(DestinationState::Nothing);
    assert!(lacks.iter().any(|w| w.lack == MissingProperty::Link && w.is_natural()), "{lacks:?}");
    assert_eq!(fs::read(&at).unwrap(), fs::read(&holder).unwrap());
    let made = fs::metadata(&at).unwrap();
    let time = (made.mtime(), made.mtime_nsec());
    assert_eq!((made.mode() & 0o7777, time), (0o640, (now.mtime.secs, now.mtime.nanos.into())));
    assert!(made.blocks() * 512 < 4 << 20, "{} blocks", made.blocks());
    // It is there: nothing is written again.
    run(DestinationState::Same);
    assert_eq!(fs::metadata(&at).unwrap().ino(), made.ino());
    // Links have names too.
    fs::remove_file(&holder).unwrap();
    symlink("elsewhere", &holder).unwrap();
    fs::remove_file(&at).unwrap();
    run(DestinationState::Nothing);
    assert_eq!(fs::read_link(&at).unwrap(), Path::new("elsewhere"));
}

#[test]
fn where_a_link_can_be_made_it_is_made() {
    let dir = tempfile::tempdir().unwrap();
    let top = dir.path().canonicalize().unwrap();
    fs::write(top.join("first"), "content").unwrap();
    let meta = attrs::meta_of(fs::File::open(top.join("first")).unwrap()).unwrap();
    let (xattrs, link, extents) = Default::default();
    let entry =
        Entry { path: b"second".to_vec(), meta, xattrs, link, extents, unsteady: false, form: Default::default() };
    let (root, stop) = (ExtractRoot::open(&top).unwrap(), AtomicBool::new(false));
    let lacks =
        name(&mut root.worker(), &entry, (b"second", b"first"), DestinationState::Nothing, true, &stop).unwrap();
    assert!(lacks.is_empty(), "{lacks:?}");
    assert_eq!(fs::metadata(top.join("second")).unwrap().ino(), fs::metadata(top.join("first")).unwrap().ino());
}
