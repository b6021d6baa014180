//! A file is lost only if some stretch of it is wrong in every copy. All commands say so of the same files, and several
//! copies that are wrong make whole ones. What is mounted is looked at as root.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::support::{Bench, daemon, file_of_copy, flip_at, largest_sector, last_json, noise, until};

const SMALL: u64 = 200;
/// Bytes before the first segment, and of a segment as it is stored (`docs/dev/format.md` section 3).
const HEADER: u64 = 4096;
const SEGMENT: u64 = (1 << 20) + 16;

type Names = BTreeSet<String>;

fn name(i: u64) -> String {
    if i < SMALL { format!("{i:03}") } else { "large".into() }
}

fn content(i: u64) -> Vec<u8> {
    noise(i, if i < SMALL { 20_000 } else { 5_000_000 })
}

/// A zone whose content is in one sector, with so many copies of it.
fn zone(copies: usize) -> Bench {
    let b = Bench::new();
    (0..=SMALL).for_each(|i| fs::write(b.path("src").join(name(i)), content(i)).unwrap());
    let targets: Vec<String> = (0..copies).map(|n| format!("target-{n}")).collect();
    let targets = targets.iter().flat_map(|t| ["--target", t.as_str()]);
    b.expect(0, &["init", "--sector-min", "16MiB"].into_iter().chain(targets).collect::<Vec<_>>());
    b.expect(0, &["backup", "src", "--copies", &copies.to_string()]);
    b
}

/// Ids and states of the copies of what holds the content.
fn copies(b: &Bench) -> Vec<(String, String)> {
    let first = b.data_sectors().into_iter().max_by_key(|s| s["raw_bytes"].as_u64()).unwrap();
    let text = |v: &Value| v.as_str().unwrap().to_owned();
    first["copies"].as_array().unwrap().iter().map(|c| (text(&c["id"]), text(&c["state"]))).collect()
}

/// The files of these copies.
fn files(b: &Bench) -> Vec<PathBuf> {
    copies(b).iter().map(|(id, _)| file_of_copy(b.dir.path(), id)).collect()
}

/// Which files of a directory are missing or cannot be read. The others are right.
fn missing(dir: &Path) -> Names {
    let is_there = |i: &u64| match fs::read(dir.join(name(*i))) {
        Ok(found) => {
            assert!(found == content(*i), "{} is wrong", name(*i));
            true
        }
        Err(_) => false,
    };
    (0..=SMALL).filter(|i| !is_there(i)).map(name).collect()
}

/// The files that a restore loses, and the copies that it names.
fn restore(b: &Bench, to: &str) -> (Names, Vec<String>) {
    let o = b.run(&["--json", "restore", "latest", "--to", to]);
    let text = String::from_utf8(o.stdout).unwrap();
    let summary: Value = serde_json::from_str(text.lines().last().unwrap()).unwrap();
    let lost = missing(&b.restored(to));
    let (count, n) = (|key: &str| summary[key].as_u64(), Some(lost.len() as u64));
    assert_eq!((count("damaged"), count("failed")), (n, n), "{text}");
    assert_eq!(o.status.code(), Some(if lost.is_empty() { 0 } else { 5 }), "{text}");
    (lost, serde_json::from_value(summary["bad_copies"].clone()).unwrap())
}

/// Files of which a check says that no copy has them, and those that others have whole.
fn check(b: &Bench) -> (Names, Names) {
    let o = b.run(&["--json", "check", "--read-data"]);
    assert_eq!(o.status.code(), Some(5), "{}", String::from_utf8_lossy(&o.stderr));
    let text = String::from_utf8(o.stdout).unwrap();
    let summary: Value = serde_json::from_str(text.lines().last().unwrap()).unwrap();
    let files = summary["files"].as_array().unwrap();
    let of = |other: bool| {
        let some = files.iter().filter(|f| f["other_copy"] == other);
        some.map(|f| f["path"].as_str().unwrap().rsplit('/').next().unwrap().to_owned()).collect()
    };
    (of(false), of(true))
}

/// The files that cannot be read in a mount; `None` if this user may not mount.
fn mounted(b: &Bench) -> Option<Names> {
    mounted_until(b, "")
}

/// Like [`mounted`]. The mount ends once it has said this.
fn mounted_until(b: &Bench, said: &str) -> Option<Names> {
    if !rustix::process::geteuid().is_root() {
        zoneward_support::skip("a mount needs root");
        return None;
    }
    fs::create_dir_all(b.path("mnt")).unwrap();
    let errors = fs::File::create(b.path("mnt.stderr")).unwrap();
    let mut child = b.command(&["--json", "mount", "mnt"]).stdout(Stdio::piped()).stderr(errors).spawn().unwrap();
    let mut line = String::new();
    BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
    let shown = b.path("mnt/latest").join(b.path("src").strip_prefix("/").unwrap());
    let errors = b.path("mnt.stderr");
    let found = std::panic::catch_unwind(|| {
        let found = missing(&shown);
        until(said, || fs::read_to_string(&errors).unwrap().contains(said).then_some(found.clone()))
    });
    child.kill().unwrap();
    child.wait().unwrap();
    let _ = Command::new("umount").arg("-l").arg(b.path("mnt")).stderr(Stdio::null()).status();
    Some(found.unwrap_or_else(|_| panic!("{line}{}", fs::read_to_string(b.path("mnt.stderr")).unwrap())))
}

/// Numbers that look random and are the same each time.
fn draw(seed: &mut u64, below: u64) -> u64 {
    *seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
    (*seed >> 33) % below
}

#[ignore = "slow"]
#[test]
fn a_restore_loses_what_no_copy_has_and_every_command_says_the_same() {
    for n in 1..=3 {
        let (b, mut seed) = (zone(n), n as u64);
        let files = files(&b);
        assert_eq!(files.len(), n);
        // One segment is wrong in every copy, and others in some.
        let body = fs::metadata(&files[0]).unwrap().len() - 2 * HEADER;
        let everywhere = 1 + draw(&mut seed, body / SEGMENT - 2);
        for file in &files {
            flip_at(file, HEADER + everywhere * SEGMENT + draw(&mut seed, SEGMENT));
            (0..n - 1).for_each(|_| flip_at(file, HEADER + draw(&mut seed, body)));
        }
        let (lost, bad) = restore(&b, "one");
        assert!(!lost.is_empty() && lost.len() < 150, "{n} copies: {lost:?}");
        let named: BTreeSet<&str> = bad.iter().map(|why| why.split(" on target").next().unwrap()).collect();
        assert_eq!((named.len(), bad.len()), (n, n), "each is named once: {bad:?}");
        assert!(bad.iter().all(|why| why.contains("segment") && why.contains("damaged")), "{bad:?}");
        for i in [0, SMALL / 3, SMALL / 2, SMALL - 1, SMALL] {
            let path = b.path("src").join(name(i));
            let o = b.run(&["cat", "latest", path.to_str().unwrap()]);
            let is_whole = o.status.success() && o.stdout == content(i);
            assert_eq!(is_whole, !lost.contains(&name(i)), "{}: {}", name(i), String::from_utf8_lossy(&o.stderr));
        }
        if let Some(unreadable) = mounted(&b) {
            assert_eq!(unreadable, lost, "{n} copies");
        }
        assert_eq!(check(&b).0, lost, "{n} copies");
        assert_eq!(restore(&b, "two").0, lost, "a check changes nothing of that");
    }
}

#[ignore = "slow"]
#[test]
fn damage_in_the_header_or_trailer_of_a_sector_loses_no_file() {
    let b = zone(1);
    let file = files(&b).remove(0);
    let len = fs::metadata(&file).unwrap().len();
    for at in [0, 500, HEADER - 1, len - HEADER - 20, len - 1] {
        flip_at(&file, at);
    }
    assert_eq!(restore(&b, "one").0, Names::new());
    assert_eq!(check(&b), Default::default());
    // The seek table is in the last segment.
    flip_at(&file, len - HEADER - 1000);
    let lost = restore(&b, "two").0;
    assert!(lost.len() < 100, "{lost:?}");
    assert_eq!(check(&b).0, lost);
}

/// A zone with two copies that are wrong at different places.
fn two_halves() -> Bench {
    let b = zone(2);
    let files = files(&b);
    flip_at(&files[0], HEADER + 2 * SEGMENT + 77);
    flip_at(&files[0], HEADER + 3 * SEGMENT + 77);
    flip_at(&files[1], HEADER + 5 * SEGMENT + 77);
    flip_at(&files[1], 300);
    b
}

/// Each target by itself gives everything back.
fn is_whole_twice(b: &Bench) {
    for (away, to) in [("target-0", "from-1"), ("target-1", "from-0")] {
        fs::rename(b.path(away), b.path("away")).unwrap();
        b.restores(to, &[]);
        fs::rename(b.path("away"), b.path(away)).unwrap();
    }
}

#[test]
#[ignore = "slow"]
fn a_backup_makes_whole_copies_of_two_that_are_wrong_at_different_places() {
    let b = two_halves();
    assert_eq!(restore(&b, "before").0, Names::new());
    assert!(copies(&b).iter().any(|(_, state)| state == "stored"), "one stands for the sector");
    let (lost, whole) = check(&b);
    assert!(lost.is_empty() && !whole.is_empty(), "{lost:?}");
    b.expect(0, &["backup"]);
    b.expect(0, &["check", "--read-data"]);
    is_whole_twice(&b);
}

#[ignore = "slow"]
#[test]
fn a_zone_heals_copies_that_are_wrong_at_different_places() {
    let b = two_halves();
    let before: BTreeSet<String> = copies(&b).into_iter().map(|(id, _)| id).collect();
    let up = daemon(&b);
    b.expect(0, &["schedule", "audits", "--every", "2s", "--read-all", "2s"]);
    until("both copies are made anew", || {
        let stored = copies(&b).into_iter().filter(|(id, state)| state == "stored" && !before.contains(id));
        (stored.count() == 2).then_some(())
    });
    b.expect(0, &["check", "--read-data"]);
    drop(up);
    is_whole_twice(&b);
}

#[ignore = "slow"]
#[test]
fn a_reader_records_damage_also_if_another_copy_saves_it_but_not_a_target_that_is_away() {
    const RECORDED: &str = "the damage is recorded";
    let b = zone(2);
    // Of two folders, the copy with the lower id is read.
    let id = copies(&b).into_iter().map(|(id, _)| id).min().unwrap();
    let (file, large) = (file_of_copy(b.dir.path(), &id), b.arg("src/large"));
    let state = || copies(&b).into_iter().find(|(other, _)| *other == id).unwrap().1;
    let restore = |to: &str| b.expect(0, &["restore", "latest", "--to", to]);

    let target = file.ancestors().find(|folder| folder.parent() == Some(b.dir.path())).unwrap();
    fs::rename(target, b.path("away")).unwrap();
    assert!(!restore("while-away").contains(RECORDED));
    fs::rename(b.path("away"), target).unwrap();
    assert_eq!(state(), "stored");

    let spoil = || flip_at(&file, HEADER + 6 * SEGMENT + 77);
    spoil();
    let busy = fs::File::open(b.path("zone/home.lock")).unwrap();
    busy.lock().unwrap();
    assert!(restore("while-busy").contains("the damage cannot be recorded now"));
    assert_eq!(missing(&b.restored("while-busy")), Names::new());
    busy.unlock().unwrap();
    assert_eq!(state(), "stored");

    let cat = || b.run(&["cat", "latest", &large]).stdout == content(SMALL);
    let readers: [&dyn Fn() -> bool; 3] = [&|| restore("saved").contains(RECORDED), &cat, &|| {
        mounted_until(&b, RECORDED).map_or_else(cat, |lost| lost.is_empty())
    }];
    for (i, reads) in readers.iter().enumerate() {
        assert!(reads() && state() == "damaged", "reader {i}: {}", state());
        spoil();
        b.expect(0, &["check", "--read-data"]);
        assert_eq!(state(), "stored");
        spoil();
    }

    fs::remove_file(&file).unwrap();
    assert!(cat() && state() == "lost");
    b.expect(0, &["backup"]);
    is_whole_twice(&b);
}

/// A restore works in windows of 49,152 entries.
#[ignore = "slow"]
#[test]
fn one_wrong_byte_in_the_only_copy_takes_its_neighbours_and_nothing_more() {
    let b = Bench::of_many_files();
    let n = 60_000;
    for d in 0..60 {
        fs::create_dir(b.path(&format!("src/{d:02}"))).unwrap();
        for f in 0..n / 60 {
            b.write(&format!("src/{d:02}/{f:04}"), noise(d * 1000 + f, 1000));
        }
    }
    b.expect(0, &["init", "--target", "target", "--sector-min", "256MiB"]);
    b.expect(0, &["backup", "src"]);
    b.damage_largest_sector();
    let o = b.run(&["--json", "restore", "latest", "--to", "out"]);
    assert_eq!(o.status.code(), Some(5), "{}", String::from_utf8_lossy(&o.stderr));
    let text = String::from_utf8_lossy(&o.stdout).into_owned();
    let summary: serde_json::Value = serde_json::from_str(text.lines().last().unwrap()).unwrap();
    let damaged = summary["damaged"].as_u64().unwrap();
    // A segment holds 1 MiB of frames, and a frame some hundred of such files.
    assert!(damaged > 0 && damaged < n / 10, "{damaged} of {n} are called damaged");
    let there =
        (0..60).map(|d| fs::read_dir(b.restored("out").join(format!("{d:02}"))).unwrap().count() as u64).sum::<u64>();
    assert_eq!(there, n - damaged);
}

#[test]
fn check_names_a_changed_reserve_and_its_advice_helps() {
    let b = Bench::new();
    b.write("src/a", "a");
    b.init_and_back_up();
    let reserve = b.path("target/zoneward-reserve");
    flip_at(&reserve, 77);
    b.says(7, &["check", "--read-data"], "WARNING  target first: zoneward-reserve has changed");
    fs::remove_file(&reserve).unwrap();
    b.expect(0, &["backup"]);
    assert!(reserve.exists());
    b.expect(0, &["check", "--read-data"]);
}

#[test]
fn a_check_names_the_backups_that_hold_each_damaged_file() {
    let b = Bench::with_zone();
    for name in ["changed", "deleted"] {
        b.write(&format!("src/{name}"), name);
    }
    b.write("src/kept", noise(1, 200_000));
    fs::hard_link(b.path("src/kept"), b.path("src/link")).unwrap();
    b.expect(0, &["backup", "src"]);
    let sector = largest_sector(&b.path("target"));
    b.write("src/changed", "anew");
    b.expect(0, &["backup"]);
    fs::remove_file(b.path("src/deleted")).unwrap();
    b.expect(0, &["backup"]);
    fs::remove_file(sector).unwrap();
    let found = last_json(&b.run(&["--json", "check"]));
    let named =
        found["files"].as_array().unwrap().iter().map(|file| {
            format!("{} {}", file["path"].as_str().unwrap().rsplit('/').next().unwrap(), file["checkpoints"])
        });
    assert_eq!(Vec::from_iter(named), ["changed [1]", "deleted [1,2]", "kept [1,2,3]", "link [1,2,3]"]);
    assert_eq!([&found["entries"], &found["files_count"]], [14, 4]);
}
