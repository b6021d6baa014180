//! A small change in a large file costs little, and every way out gives the same bytes.

use std::fs;
use std::os::unix::fs::FileExt;

use crate::hashing::recover_golden;
use crate::retention::{level, mend, trouble};
use crate::support::{Bench, files_below, largest_sector, noise, rescue_script, sector_files, settled, text};

const LEN: usize = 24 << 20;
/// Each day writes so many blocks of 8 KiB, all over the image.
const WRITES: usize = 48;

fn with_image() -> Bench {
    let b = Bench::new();
    fs::write(b.path("src/disk.img"), noise(0, LEN)).unwrap();
    settled(&b.path("src/disk.img"));
    b.expect(0, &["init", "--target", "target"]);
    b
}

fn stored(b: &Bench) -> u64 {
    sector_files(&b.path("target")).iter().map(|file| file.metadata().unwrap().len()).sum()
}

/// Changes the image and backs it up. Returns the stored bytes for each changed byte.
fn day(b: &Bench, n: usize) -> f64 {
    let (path, before) = (b.path("src/disk.img"), stored(b));
    let file = fs::File::options().write(true).open(&path).unwrap();
    for i in 0..WRITES {
        let at = LEN / WRITES * i + n * (24 << 10);
        file.write_all_at(&noise((n * WRITES + i) as u64, 8192), at as u64).unwrap();
    }
    settled(&path);
    b.expect(0, &["backup"]);
    stored(b).saturating_sub(before) as f64 / (WRITES * 8192) as f64
}

#[track_caller]
fn cats(b: &Bench, checkpoint: &str, content: &[u8]) {
    assert!(b.run(&["cat", checkpoint, &b.arg("src/disk.img")]).stdout == content, "backup {checkpoint} differs");
}

#[test]
fn patches_cost_little_and_a_prune_merges_their_sectors() {
    let b = with_image();
    b.expect(0, &["backup", "src"]);
    b.restores("out", &[]);
    let mut versions = Vec::new();
    for n in 1..=18 {
        let cost = day(&b, n);
        assert!(cost < 2.0, "day {n}: {cost}");
        versions.push(fs::read(b.path("src/disk.img")).unwrap());
        versions.drain(..versions.len().saturating_sub(2));
    }
    let hashes = files_below(&b.path("zone/blocks"));
    assert!(hashes.len() == 1 && hashes[0].metadata().unwrap().len() < LEN as u64 / 200, "{hashes:?}");
    b.restores("out", &[]);
    cats(&b, "latest", &versions[1]);
    b.expect(0, &["check", "--read-data"]);
    b.expect(0, &["forget", "--keep-last", "2", "--now", "--apply", "--owner"]);
    b.expect(0, &["prune", "--apply", "--owner"]);
    assert!(b.data_sectors().len() <= 2 && stored(&b) < LEN as u64 * 11 / 10, "{} bytes", stored(&b));
    b.expect(0, &["prune", "--apply", "--owner", "--max-waste", "0"]);
    assert_eq!(b.json(&["prune", "--max-waste", "0"])["moved_bytes"], 0, "a fresh sector looks partly dead");
    cats(&b, "18", &versions[0]);
    cats(&b, "19", &versions[1]);
    assert!(day(&b, 19) < 2.0);
    b.restores("after", &[]);
    if b.rescue("target", "rescued") {
        assert!(fs::read(b.restored("rescued").join("disk.img")).unwrap() == fs::read(b.path("src/disk.img")).unwrap());
    }
    fs::rename(b.path("src/disk.img"), b.path("src/disk.old")).unwrap();
    b.expect(0, &["backup"]);
    assert_eq!(files_below(&b.path("zone/blocks")).len(), 0, "the hashes go with the image");
}

#[test]
fn a_zone_of_an_older_release_is_offered_patches_and_stores_none_before() {
    let b = with_image();
    // The second release marks its zones with their id alone.
    let mark = fs::read_to_string(b.path("zone/new-zone")).unwrap();
    fs::write(b.path("zone/new-zone"), mark.split(' ').next().unwrap()).unwrap();
    b.expect(0, &["backup", "src"]);
    assert_eq!(trouble(&b, "patches-off"), None);
    assert!(day(&b, 1) > 30.0);
    assert_eq!(level(&b), 2);
    mend(&b, "patches-off");
    assert!(day(&b, 2) < 2.0);
    b.restores("out", &[]);
}

#[test]
fn a_home_that_cannot_keep_block_hashes_still_backs_up() {
    let b = with_image();
    fs::write(b.path("zone/blocks"), "not a folder").unwrap();
    b.expect(0, &["backup", "src"]);
    day(&b, 1);
    b.restores("out", &[]);
}

#[test]
fn a_prune_merges_no_sector_that_is_lost() {
    let b = Bench::new();
    b.init();
    for n in 0..18 {
        fs::write(b.path(&format!("src/{n}")), noise(n, if n == 5 { 150_000 } else { 100_000 })).unwrap();
        settled(&b.path(&format!("src/{n}")));
        b.expect(0, &["backup", "src"]);
    }
    fs::remove_file(largest_sector(&b.path("target"))).unwrap();
    b.expect(5, &["check"]);
    b.run(&["backup"]);
    assert!(b.expect(0, &["prune"]).contains("of them are only merged"));
    assert!(!text(&b.run(&["prune", "--apply"])).contains("could not be moved"));
    b.restores("out", &[]);
}

#[test]
fn the_golden_zone_with_patches_is_recovered_and_rescued() {
    let (b, told) = recover_golden("v3/patches");
    if let Some(mut script) = rescue_script() {
        let text_of = |key: &str| told[key].as_str().unwrap();
        script.args(["--target", &b.arg("store"), "--to", &b.arg("rescued")]).env("ZONEWARD_WORDS", text_of("words"));
        assert!(script.output().unwrap().status.success());
        let read = |top| fs::read(b.arg(top) + text_of("path")).unwrap();
        assert!(read("rescued") == read("out"));
    }
}
