//! The files that people and programs edit each day store little more than their changes, also under a new name.

use std::fs;
use std::os::unix::fs::FileExt;

use crate::support::{Bench, copy_all, files_below, noise, settled};

const KIB: u64 = 1 << 10;

/// Text in which no line is like another.
fn rows(seed: u64, count: usize) -> Vec<u8> {
    let numbers = noise(seed, 16 * count);
    numbers.as_chunks::<16>().0.iter().flat_map(|row| format!("{}\n", u128::from_le_bytes(*row)).into_bytes()).collect()
}

fn inserted(content: &[u8], at: usize) -> Vec<u8> {
    [&content[..at], b"one more line\n", &content[at..]].concat()
}

/// Backs up, checks the backup, and returns the KiB of data that it has stored.
fn night(b: &Bench) -> u64 {
    let stored = || b.data_sectors().iter().map(|sector| sector["raw_bytes"].as_u64().unwrap()).sum::<u64>();
    let before = stored();
    files_below(&b.path("src")).iter().for_each(|file| settled(file));
    b.expect(0, &["backup", "src"]);
    let added = stored() - before;
    b.restores("out", &[]);
    fs::remove_dir_all(b.path("out")).unwrap();
    added / KIB
}

#[track_caller]
fn assert_cheap(b: &Bench, what: &str) {
    let kib = night(b);
    assert!(kib < 50, "{what} stored {kib} KiB");
}

#[test]
fn the_first_change_of_a_dump_a_document_or_a_database_stores_little() {
    let b = Bench::with_zone();
    let dump = rows(1, 60_000);
    let document = noise(2, 300 << 10);
    b.write("src/shop.sql", &dump);
    b.write("src/Letter.DOCX", &document);
    let database = rusqlite::Connection::open(b.path("src/app.db")).unwrap();
    database.execute_batch("create table t(v); insert into t values (randomblob(1000000)), (0)").unwrap();
    night(&b);

    b.write("src/shop.sql", inserted(&inserted(&dump, 2_000_000), 1000));
    assert_cheap(&b, "the dump");
    b.write("src/Letter.DOCX", inserted(&document, 100_000));
    assert_cheap(&b, "the document");
    database.execute_batch("insert into t values (1)").unwrap();
    assert_cheap(&b, "the database");
    assert_eq!(files_below(&b.path("zone/blocks")).len(), 3, "the hashes of older versions are deleted");
    if b.rescue("target", "rescued") {
        for name in ["shop.sql", "Letter.DOCX"] {
            let [rescued, original] =
                [b.restored("rescued"), b.path("src")].map(|top| std::fs::read(top.join(name)).unwrap());
            assert!(rescued == original, "{name}");
        }
    }
}

#[test]
fn copies_that_are_read_one_after_the_other_are_stored_once() {
    let b = Bench::with_zone();
    for n in 0..20 {
        b.write(&format!("src/{n:02}.jpg"), noise(n / 2, 600 << 10));
    }
    assert!(night(&b) < 11 * 600);
}

#[test]
fn old_files_and_photos_get_no_hashes() {
    let b = Bench::with_zone();
    b.write("src/photo.jpg", noise(1, 1 << 20));
    b.write("src/old.sql", rows(2, 20_000));
    let old = fs::File::options().write(true).open(b.path("src/old.sql")).unwrap();
    old.set_modified(std::time::UNIX_EPOCH).unwrap();
    night(&b);
    assert!(!b.path("zone/blocks").exists());
}

#[test]
fn a_dump_with_a_new_date_in_its_name_and_a_rotated_log_store_little() {
    let b = Bench::with_zone();
    let dump = rows(1, 30_000);
    let mut log = rows(2, 20_000);
    b.write("src/2027-01-31/shop.sql", &dump);
    b.write("src/mail.log", &log);
    b.write("src/mail.log.1", rows(3, 20_000));
    night(&b);

    b.write("src/2027-02-01/shop.sql", inserted(&dump, 500_000));
    log.extend(rows(4, 100));
    b.write("src/mail.log", &log);
    assert_cheap(&b, "the new dump");
    log.extend(rows(5, 100));
    b.write("src/mail.log", &log);
    fs::rename(b.path("src/mail.log"), b.path("src/mail.log.1")).unwrap();
    assert_cheap(&b, "the rotation");
}

#[test]
fn a_patched_image_is_not_stored_again_when_its_folder_is_renamed_or_copied() {
    let b = Bench::with_zone();
    b.write("src/machine/disk.img", noise(0, 9 << 20));
    night(&b);
    let image = fs::File::options().write(true).open(b.path("src/machine/disk.img")).unwrap();
    for at in (0..9 << 20).step_by(400 << 10) {
        image.write_all_at(b"changed", at).unwrap();
    }
    night(&b);

    // The names sort before and after the old one.
    fs::rename(b.path("src/machine"), b.path("src/a")).unwrap();
    assert_cheap(&b, "the rename");
    copy_all(&b.path("src/a"), &b.path("src/z"));
    assert_cheap(&b, "the copy");
    fs::remove_dir_all(b.path("zone/blocks")).unwrap();
    fs::rename(b.path("src/z"), b.path("src/y")).unwrap();
    assert_cheap(&b, "a rename without hashes");
}

#[test]
fn numbered_dumps_are_not_stored_again_when_they_rotate_and_a_reverted_file_is_unchanged() {
    let b = Bench::with_zone();
    for n in 1..=3 {
        b.write(&format!("src/dump.{n}.sql"), rows(n, 20_000));
    }
    let note = rows(4, 5000);
    b.write("src/note.odt", &note);
    night(&b);
    for n in (1..=3).rev() {
        fs::rename(b.path(&format!("src/dump.{n}.sql")), b.path(&format!("src/dump.{}.sql", n + 1))).unwrap();
    }
    b.write("src/note.odt", inserted(&note, 100_000));
    assert_cheap(&b, "the rotation");
    b.write("src/note.odt", &note);
    assert_cheap(&b, "the revert");
    assert!(!b.expect(0, &["diff", "1", "3", &b.arg("src/note.odt")]).contains("content"));
}
