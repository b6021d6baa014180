//! Each of three targets restores a source with default settings by itself. With more targets than copies, a source stays
//! on the same ones.

use std::fs;

use super::retention::{faketime, hours_ago, issue};
use crate::support::{Bench, noise, sector_files, tree};

const MIB: usize = 1 << 20;
const OFF_SITE: [&str; 2] = ["--domain", "cloud"];

fn add(b: &Bench, name: &str, options: &[&str]) -> String {
    b.expect(0, &[&["target", "add", name, "--name", name], options].concat())
}

/// Replaces the source's only file by a new MiB, and backs it up.
fn night(b: &Bench, n: u64) -> String {
    b.write("src/photo", noise(n, MIB));
    b.expect(0, &["backup", "src"])
}

fn mib(b: &Bench, target: &str) -> u64 {
    sector_files(&b.path(target)).iter().map(|file| file.metadata().unwrap().len()).sum::<u64>() >> 20
}

fn mib_of<const N: usize>(b: &Bench, targets: [&str; N]) -> [u64; N] {
    targets.map(|target| mib(b, target))
}

/// A zone with the targets `target` and `second`, and two backups.
fn two_targets(b: Bench) -> Bench {
    b.init();
    add(&b, "second", &[]);
    night(&b, 1);
    night(&b, 2);
    b
}

/// Loses the node and all targets but one, and recovers the source from it.
#[track_caller]
fn recovers_from(b: &Bench, survivor: &str, lost: &[&str], options: &[&str]) {
    b.write("words", b.words());
    for folder in lost.iter().chain(&["zone"]) {
        fs::remove_dir_all(b.path(folder)).unwrap();
    }
    b.expect(0, &[&["--passphrase-file", "words", "recover", "--target", survivor, "--to", "out"], options].concat());
    assert!(tree(&b.restored("out")) == tree(&b.path("src")));
}

#[test]
fn a_third_target_gets_every_version_and_two_targets_cause_no_complaint() {
    let b = two_targets(Bench::new());
    assert!(!night(&b, 3).contains("too few targets"));
    assert!(add(&b, "cloud", &OFF_SITE).contains("MiB of existing backups will be uploaded"));
    night(&b, 4);
    assert_eq!(mib_of(&b, ["target", "second", "cloud"]), [4, 4, 4]);

    b.expect(0, &["target", "remove", "second"]);
    assert!(!night(&b, 5).contains("too few targets"));
    assert_eq!(issue(&b, "copies-missing"), None);
    recovers_from(&b, "cloud", &["target", "second"], &[]);
    b.expect(0, &["restore", "1", "--to", "oldest"]);
    assert!(fs::read(b.restored("oldest").join("photo")).unwrap() == noise(1, MIB));
}

#[test]
fn a_third_target_gets_a_write_only_source_whose_keys_are_forgotten() {
    let b = Bench::with_zone();
    add(&b, "second", &[]);
    b.expect(0, &["source", "add", "src", "--write-only"]);
    night(&b, 1);
    assert_eq!(b.status()["keyless_sectors"], 1);
    add(&b, "cloud", &OFF_SITE);
    b.expect(0, &["backup"]);
    recovers_from(&b, "cloud", &["target", "second"], &["--with-owner-key"]);
}

#[test]
fn two_copies_stop_the_upload_and_other_priorities_keep_their_number() {
    let b = two_targets(Bench::new());
    add(&b, "cloud", &OFF_SITE);
    b.expect(0, &["source", "set", "src", "--copies", "2"]);
    night(&b, 3);
    assert_eq!(mib_of(&b, ["target", "second", "cloud"]), [3, 3, 0]);
    b.says(0, &["status"], "nothing can be restored from target cloud");

    for (priority, copies) in [("-11", 1), ("-1", 2), ("0", 3), ("9", 3), ("10", 3)] {
        let folder = format!("of{priority}");
        b.write(&format!("{folder}/file"), "text");
        b.expect(0, &["source", "add", &folder, &format!("--priority={priority}")]);
        let listed = b.json(&["source", "ls"]);
        let source = listed["sources"].as_array().unwrap().iter().find(|source| source["path"] == b.arg(&folder));
        assert_eq!(source.unwrap()["copies"], copies, "{priority}");
    }
}

#[test]
fn an_off_site_target_that_comes_fourth_takes_the_place_of_an_on_site_one() {
    let b = two_targets(Bench::new());
    add(&b, "third", &[]);
    night(&b, 3);
    assert!(add(&b, "fourth", &[]).contains("because the copies stay on the other targets"));
    assert!(add(&b, "cloud", &OFF_SITE).contains("will be uploaded to target cloud"));
    night(&b, 4);
    assert_eq!(mib_of(&b, ["target", "second", "third", "fourth", "cloud"]), [4, 4, 3, 0, 4]);
    recovers_from(&b, "cloud", &["target", "second", "third", "fourth"], &[]);
}

#[test]
fn a_source_returns_to_its_target_after_another_stood_in() {
    let b = Bench::with_zone();
    add(&b, "second", &[]);
    add(&b, "cloud", &OFF_SITE);
    b.expect(0, &["source", "add", "src", "--copies", "2"]);
    night(&b, 1);
    let [disk, spare] = if mib(&b, "target") == 1 { ["target", "second"] } else { ["second", "target"] };
    night(&b, 2);
    assert_eq!(mib_of(&b, [disk, spare, "cloud"]), [2, 0, 2]);

    fs::rename(b.path("cloud"), b.path("away")).unwrap();
    b.write("src/letter", noise(3, MIB));
    b.run(&["backup"]);
    assert!(mib(&b, spare) >= 1, "the letter has no second copy");
    fs::rename(b.path("away"), b.path("cloud")).unwrap();
    b.expect(0, &["backup"]);
    recovers_from(&b, "cloud", &[disk, spare], &[]);
}

#[test]
fn third_copies_stay_within_a_quota() {
    let b = two_targets(Bench::new());
    add(&b, "cloud", &OFF_SITE);
    b.expect(0, &["target", "set", "cloud", "--quota", "1536KiB"]);
    night(&b, 3);
    assert_eq!(mib_of(&b, ["target", "second", "cloud"]), [3, 3, 1]);
    assert!(issue(&b, "third-copies-lack-space").is_some());
    night(&b, 4);
    assert_eq!(mib_of(&b, ["target", "second", "cloud"]), [4, 4, 1], "the cloud gets no second copy either");

    b.expect(0, &["target", "set", "cloud", "--quota", "10MiB"]);
    b.expect(0, &["backup"]);
    assert_eq!(mib(&b, "cloud"), 4);
    assert_eq!(issue(&b, "third-copies-lack-space"), None);
}

/// A zone of the previous release with three targets, that was upgraded eight days ago.
fn upgraded() -> Option<Bench> {
    if !fs::exists(faketime()).unwrap() {
        zoneward_support::skip("libfaketime is not installed");
        return None;
    }
    let mut b = Bench::at_level("6");
    hours_ago(&b, 200, &["init", "--target", "target", "--sector-min", "1MiB"]);
    hours_ago(&b, 200, &["target", "add", "second"]);
    b.write("src/photo", noise(1, MIB));
    hours_ago(&b, 200, &["backup", "src"]);
    hours_ago(&b, 200, &["target", "add", "cloud", "--domain", "cloud"]);
    b.switch = None;
    hours_ago(&b, 8 * 24, &["backup"]);
    b.write("src/photo", noise(2, MIB));
    hours_ago(&b, 2 * 24, &["backup"]);
    assert_eq!(mib_of(&b, ["target", "second", "cloud"]), [2, 2, 0]);
    let announced = issue(&b, "third-copies-announced").unwrap();
    assert_eq!(announced["facts"]["bytes"].as_u64().unwrap() >> 20, 2);
    Some(b)
}

#[test]
fn an_upgraded_zone_makes_its_third_copies_after_a_week() {
    let Some(b) = upgraded() else { return };
    night(&b, 3);
    assert_eq!(mib_of(&b, ["target", "second", "cloud"]), [3, 3, 3]);
    assert_eq!(issue(&b, "third-copies-announced"), None);
}

#[test]
fn an_upgraded_zone_makes_none_for_a_source_with_two_copies() {
    let Some(b) = upgraded() else { return };
    let advice = issue(&b, "third-copies-announced").unwrap()["commands"][0].as_str().unwrap().to_owned();
    b.expect(0, &Vec::from_iter(advice.split(' ').skip(1)));
    assert_eq!(issue(&b, "third-copies-announced"), None);
    night(&b, 3);
    assert_eq!(mib_of(&b, ["target", "second", "cloud"]), [3, 3, 0]);
}

#[test]
fn a_removed_source_that_went_without_a_third_copy_is_not_uploaded_later() {
    let b = two_targets(Bench::new());
    b.expect(0, &["source", "remove", "src"]);
    assert!(!add(&b, "third", &[]).contains("will be uploaded"));
    b.write("letters/one", "dear");
    b.expect(0, &["backup", "letters"]);
    assert_eq!(mib(&b, "third"), 0);
}

#[test]
fn a_paused_third_target_is_not_called_missing_and_a_new_location_announces_its_upload() {
    let b = two_targets(Bench::new());
    add(&b, "third", &[]);
    b.expect(0, &["target", "pause", "third"]);
    let said = night(&b, 3) + &b.expect(0, &["status", "--all"]);
    assert!(!said.contains("too few targets"), "{said}");

    add(&b, "fourth", &[]);
    b.says(0, &["target", "set", "fourth", "--domain", "cloud"], "will be uploaded to target fourth");
}
