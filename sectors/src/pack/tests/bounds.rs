//! The packer writes nothing that readers refuse.

use std::os::unix::fs::FileExt;

use super::*;

const MIB: u64 = 1 << 20;

/// A file with 4 KiB of data every `step` bytes.
fn scatter(path: &Path, pieces: u64, step: u64) {
    let file = fs::File::create(path).unwrap();
    (0..pieces).for_each(|i| file.write_all_at(&noise(i, 4096), i * step).unwrap());
    file.set_len(pieces * step).unwrap();
}

fn comes_back(shelf: &Shelf, layers: &[LayerId], src: &Path) {
    let out = tempfile::tempdir().unwrap();
    assert_eq!(bring_back(shelf, layers, out.path(), true).failed_count, 0);
    for file in fs::read_dir(src).unwrap().map(Result::unwrap) {
        let back = fs::read(out.path().join("src").join(file.file_name())).unwrap();
        assert!(back == fs::read(file.path()).unwrap(), "{file:?}");
    }
}

fn longest_part(shelf: &Shelf) -> u64 {
    shelf.parts.iter().map(|(_, part, _)| part.length).max().unwrap()
}

#[test]
fn a_file_that_fits_no_part_is_named_and_keeps_its_last_version() {
    let bounds = PackBounds { part_len: 1000, ..PackBounds::FORMAT };
    let src = tempfile::tempdir().unwrap();
    for name in ["a", "image", "z"] {
        fs::write(src.path().join(name), name).unwrap();
    }
    let mut shelf = Shelf { bounds, ..Shelf::new(24) };
    let (first, _) = pack(&mut shelf, src.path(), &[], || {});
    scatter(&src.path().join("image"), 20, 8 * MIB);
    let (second, report) = pack_as(&mut shelf, src.path(), &[first], Some(&[]), || {});
    assert_eq!(report.unread, [(b"image".to_vec(), "it has too many extents for one catalog part".into())]);
    fs::write(src.path().join("image"), "image").unwrap();
    comes_back(&shelf, &[second], src.path());
}

#[test]
fn a_sector_ends_before_it_has_too_many_frames_or_parts() {
    let src = tempfile::tempdir().unwrap();
    fs::write(src.path().join("image"), "").unwrap();
    let mut shelf = Shelf { bounds: PackBounds { frames: 50, ..PackBounds::FORMAT }, ..Shelf::new(26) };
    let (first, _) = pack(&mut shelf, src.path(), &[], || {});
    scatter(&src.path().join("image"), 200, 8192);
    let (second, _) = pack(&mut shelf, src.path(), &[first], || {});
    for sector in shelf.sectors.keys() {
        assert!(OpenSectors::open(&shelf, shelf.table.number(*sector)).unwrap().table().frames() < 60);
    }
    comes_back(&shelf, &[first, second], src.path());

    let src = tempfile::tempdir().unwrap();
    (0..40).for_each(|i| fs::write(src.path().join(i.to_string()), noise(i, 10)).unwrap());
    let mut shelf = Shelf { bounds: PackBounds { part_len: 1000, parts: 3, ..PackBounds::FORMAT }, ..Shelf::new(26) };
    let (layer, _) = pack(&mut shelf, src.path(), &[], || {});
    assert!(shelf.parts.len() > 6 && longest_part(&shelf) <= 1000);
    assert!(shelf.sectors.keys().all(|sector| shelf.parts.iter().filter(|(of, ..)| of == sector).count() <= 3));
    comes_back(&shelf, &[layer], src.path());
}

#[test]
fn a_catalog_without_new_content_goes_on_in_the_next_sector() {
    let src = tempfile::tempdir().unwrap();
    for i in 0..1500 {
        symlink(crate::ids::hex(&noise(i, 200)), src.path().join(i.to_string())).unwrap();
    }
    let mut shelf = Shelf::new(24);
    let (first, _) = pack(&mut shelf, src.path(), &[], || {});
    shelf.class_log2 = 17;
    let (whole, _) = pack_as(&mut shelf, src.path(), &[first], Some(&[]), || {});
    assert!(shelf.sectors.len() > 3);
    assert_eq!(shelf.entries(&[whole]), shelf.entries(&[first]));
}

#[test]
fn a_path_that_no_restore_would_take_is_named() {
    use rustix::fs::{Mode, OFlags, mkdirat, openat};
    let src = tempfile::tempdir().unwrap();
    let (mut dir, name) = (fs::File::open(src.path()).unwrap(), "d".repeat(249));
    // With `/src/` in front, the last folder has 64,754 bytes.
    for _ in 0..259 {
        mkdirat(&dir, &name, Mode::RWXU).unwrap();
        dir = openat(&dir, &name, OFlags::DIRECTORY, Mode::empty()).unwrap().into();
    }
    for (name, len) in [("a".repeat(245), 1), ("b".repeat(246), 1), ("c".repeat(246), MIB)] {
        let file = openat(&dir, name, OFlags::CREATE | OFlags::WRONLY, Mode::RWXU).unwrap();
        fs::File::from(file).set_len(len).unwrap();
    }
    let mut shelf = Shelf::new(26);
    let (layer, report) = pack(&mut shelf, src.path(), &[], || {});
    let unread: Vec<_> = report.unread.iter().map(|(path, why)| (path[path.len() - 1], why.english())).collect();
    let why = "its path is longer than 65000 bytes";
    assert_eq!(unread, [(b'b', why), (b'c', why)]);
    assert_eq!(shelf.entries(&[layer]).last().unwrap().path.last(), Some(&b'a'));
}
