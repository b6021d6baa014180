//! A small change in a large file costs little, and every way out gives the same bytes.

use std::collections::HashMap;
use std::fs;
use std::os::unix::fs::FileExt;
use std::process::Command;

use rustix::fs::{FallocateFlags, fallocate};

use crate::backing_up::hashing::recover_golden;
use crate::support::{
    Bench, Disk, Zone, exits, files_below, largest_sector, last_json, noise, rescue_script, sector_files, settled,
    text, tree, until,
};

const LEN: usize = 24 << 20;
/// Each day writes so many blocks of 8 KiB, all over the image.
const WRITES: usize = 48;

fn image_without_zone() -> Bench {
    let b = Bench::new();
    b.write("src/disk.img", noise(0, LEN));
    settled(&b.path("src/disk.img"));
    b
}

fn with_image() -> Bench {
    let b = image_without_zone();
    b.expect(0, &["init", "--target", "target"]);
    b
}

fn stored(b: &Bench) -> u64 {
    sector_files(&b.path("target")).iter().map(|file| file.metadata().unwrap().len()).sum()
}

/// The bytes of the sectors that hold files.
fn data_len(b: &Bench) -> u64 {
    b.data_sectors().iter().map(|sector| sector["raw_bytes"].as_u64().unwrap()).sum()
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

#[ignore = "slow"]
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
    let (promised, before) = (b.json(&["forget", "--keep-last", "2"])["freed_bytes"].as_u64().unwrap(), data_len(&b));
    b.expect(0, &["forget", "--keep-last", "2", "--now", "--apply", "--owner"]);
    b.expect(0, &["prune", "--apply", "--owner"]);
    // Padding may add 3 % to the new sector.
    let freed = before - data_len(&b);
    assert!(promised > LEN as u64 / 5 && freed.abs_diff(promised) < LEN as u64 / 30, "{freed} of {promised} bytes");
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
    assert_eq!(files_below(&b.path("zone/blocks")).len(), 1, "the hashes follow a rename");
    b.write("src/disk.old", "emptied");
    b.expect(0, &["backup"]);
    assert_eq!(files_below(&b.path("zone/blocks")).len(), 0, "the hashes go with the image");
}

#[ignore = "slow"]
#[test]
fn the_home_keeps_old_lists_of_extents_only_until_two_targets_have_them() {
    let b = with_image();
    let is_part = |file: &&std::path::PathBuf| file.extension().is_some_and(|end| end == "zst");
    let cached = || files_below(&b.path("zone/catalogs")).iter().filter(is_part).count();
    b.expect(0, &["backup", "src"]);
    (1..=8).for_each(|n| _ = day(&b, n));
    let old = fs::read(b.path("src/disk.img")).unwrap();
    assert_eq!(cached(), 9);
    b.expect(0, &["target", "add", "second", "--domain", "far"]);
    b.expect(0, &["source", "set", "src", "--copies", "2"]);
    b.expect(0, &["backup", "--full"]);
    // The full backup's part stays, and so do the two short ones from before there were many patches.
    assert!(cached() <= 3, "{} parts", cached());
    cats(&b, "9", &old);
    ["target", "second"].iter().for_each(|dir| fs::rename(b.path(dir), b.path(&format!("{dir}.away"))).unwrap());
    assert_eq!(b.json(&["versions", &b.arg("src/disk.img")])["versions"], 10);
}

#[test]
#[ignore = "slow"]
fn a_home_that_cannot_keep_block_hashes_still_backs_up() {
    let b = with_image();
    b.write("zone/blocks", "not a folder");
    b.expect(0, &["backup", "src"]);
    day(&b, 1);
    b.restores("out", &[]);
}

#[test]
fn block_hashes_do_not_take_the_last_space_of_the_home_and_a_backup_says_so() {
    let b = with_image();
    let Some(disk) = Disk::small(&b.path("zone/blocks"), "8m") else { return };
    b.expect(0, &["backup", "src"]);
    fs::File::options().write(true).open(b.path("src/disk.img")).unwrap().write_all_at(b"news", 1 << 20).unwrap();
    b.says(0, &["backup"], "block hashes cannot be saved in the state directory: No space left");
    assert_eq!(files_below(disk.path()).len(), 0);
}

#[test]
#[ignore = "slow"]
fn overwrite_always_gives_up_the_older_file_first_where_both_do_not_fit() {
    let b = with_image();
    let Some(_disk) = Disk::small(&b.path("out"), "30m") else { return };
    b.expect(0, &["backup", "src"]);
    b.restores("out", &[]);
    day(&b, 1);
    b.restores("out", &["--overwrite", "always"]);
}

#[test]
fn a_restore_does_not_hold_all_files_open_whose_content_lies_in_several_places() {
    let b = Bench::new();
    let write = |n: u32| {
        let file = fs::File::create(b.path(&format!("src/{n}"))).unwrap();
        file.write_all_at(&noise(0, 4096), 0).unwrap();
        file.write_all_at(&n.to_le_bytes(), 512 << 10).unwrap();
    };
    b.expect(0, &["init", "--target", "target"]);
    write(0);
    b.expect(0, &["backup", "src"]);
    // They all begin with content of the first backup.
    (1..600).for_each(write);
    b.expect(0, &["backup"]);
    let (plain, mut limited) = (b.command(&["restore", "latest", "--to", "out"]), Command::new("sh"));
    // On one core, because a second thread would complete files meanwhile.
    let core = r"$(sed -n 's/^Cpus_allowed_list:\s*\([0-9]*\).*/\1/p' /proc/self/status)";
    limited.args(["-c", &format!(r#"ulimit -n 512 && exec taskset -c "{core}" "$@""#), "sh"]);
    limited.arg(plain.get_program()).args(plain.get_args());
    limited.envs(plain.get_envs().filter_map(|(name, value)| Some((name, value?)))).current_dir(b.dir.path());
    exits(0, &mut limited);
    assert_eq!(files_below(&b.restored("out")).len(), 600);
}

#[ignore = "slow"]
#[test]
fn a_prune_merges_no_sector_that_is_lost() {
    let b = Bench::with_zone();
    for n in 0..18 {
        b.write(&format!("src/{n}"), noise(n, if n == 5 { 150_000 } else { 100_000 }));
        settled(&b.path(&format!("src/{n}")));
        b.expect(0, &["backup", "src"]);
    }
    fs::remove_file(largest_sector(&b.path("target"))).unwrap();
    b.expect(5, &["check"]);
    b.run(&["backup"]);
    b.says(0, &["prune"], "of them are only merged");
    assert!(!text(&b.run(&["prune", "--apply"])).contains("could not be moved"));
    b.restores("out", &[]);
}

/// The kinds of mischief that [`change`] knows.
const KINDS: usize = 8;

/// Writes into the image, and does one more thing to it or to the caches of the state directory.
fn change(b: &Bench, kind: usize, roll: &mut dyn FnMut(usize) -> usize) {
    let path = b.path("src/disk.img");
    let (file, len) = (fs::File::options().write(true).open(&path).unwrap(), path.metadata().unwrap().len() as usize);
    let (at, some) = (roll(len), noise(roll(1 << 20) as u64, 1 + roll(200_000)));
    let hashes = files_below(&b.path("zone/blocks"));
    match kind % KINDS {
        0 => file.set_len((len - roll(1 << 20)) as u64).unwrap(),
        1 => file.set_len((len + roll(1 << 20)) as u64).unwrap(),
        2 => {
            let hole = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
            fallocate(&file, hole, at as u64, 8192 + some.len() as u64).unwrap();
        }
        3 => file.write_all_at(&[&some[..], &fs::read(&path).unwrap()[at..]].concat(), at as u64).unwrap(),
        4 => file.write_all_at(&vec![0; some.len()], at as u64).unwrap(),
        5 => hashes.iter().for_each(|file| fs::remove_file(file).unwrap()),
        6 => hashes
            .iter()
            .for_each(|file| fs::write(file, fs::read(file).unwrap().get(12..).unwrap_or_default()).unwrap()),
        _ => {
            let caches = ["zone/index", "zone/catalogs"].map(|dir| files_below(&b.path(dir)));
            caches.iter().flatten().for_each(|file| fs::remove_file(file).unwrap());
        }
    }
    for _ in 0..20 {
        file.write_all_at(&noise(roll(1 << 20) as u64, 1 + roll(30_000)), roll(len / 512) as u64 * 512).unwrap();
    }
    settled(&path);
}

/// `ZONEWARD_SEEDS` gives the number of seeds. Each seed meets every kind of change, and every point of a backup.
#[ignore = "slow"]
#[test]
fn every_version_survives_backups_and_prunes_that_are_killed() {
    const POINTS: [&str; 6] = [
        "open-sector:after",
        "seal:before",
        "seal-recorded:after",
        "finish-task:after",
        "system:before",
        "publish:before",
    ];
    const _: () = assert!(KINDS <= 2 * POINTS.len());
    for seed in 0..std::env::var("ZONEWARD_SEEDS").map_or(1, |seeds| seeds.parse().unwrap()) {
        let (b, dice) = (with_image(), noise(seed, 1 << 14));
        let mut dice = dice.chunks(4).map(|four| u32::from_le_bytes(four.try_into().unwrap()) as usize);
        let mut roll = |bound: usize| dice.next().unwrap() % bound;
        let (image, first_kind) = (b.arg("src/disk.img"), roll(KINDS));
        fs::File::options().write(true).open(&image).unwrap().set_len(14 << 20).unwrap();
        let digest = |bytes: &[u8]| zoneward_sectors::crypto::sha256(&[bytes]).to_string();
        let now = || digest(&fs::read(&image).unwrap());
        let mut models = HashMap::<String, String>::new();
        // A backup that was not seen before must have one of these contents, and keep it from then on.
        let mut check = |new: &[String], step: usize| {
            let all = b.json(&["checkpoints"]);
            for kept in all["checkpoints"].as_array().unwrap().iter().filter(|kept| kept["complete"] == true) {
                let id = kept["id"].as_str().unwrap();
                let cat = b.run(&["cat", id, &image]);
                let read = digest(&cat.stdout);
                let is_right =
                    models.insert(id.into(), read.clone()).map_or(new.contains(&read), |model| model == read);
                assert!(cat.status.success() && is_right, "seed {seed}, step {step}: {kept}");
            }
        };
        b.expect(0, &["backup", "src"]);
        check(&[now()], 0);
        for step in 0..POINTS.len() {
            let killed = |args: &[&str], n: usize| {
                let point = format!("{}:1", POINTS[n % POINTS.len()]);
                b.command(args).env("ZONEWARD_POINT", point).output().unwrap().status.code().is_none()
            };
            change(&b, first_kind + 2 * step, &mut roll);
            let then = now();
            assert!(killed(&["backup"], step), "seed {seed}, step {step}");
            change(&b, first_kind + 2 * step + 1, &mut roll);
            // The first one finishes the backup that was killed.
            b.expect(0, &["backup"]);
            b.expect(0, &["backup"]);
            cats(&b, "latest", &fs::read(&image).unwrap());
            check(&[then, now()], step);
            if step % 2 == 1 {
                b.expect(0, &["forget", "--keep-last", "4", "--now", "--apply", "--owner"]);
                let prune = ["prune", "--apply", "--owner", "--max-waste", "0"];
                assert!(killed(&prune, roll(POINTS.len())), "seed {seed}, step {step}");
                b.expect(0, &prune);
                check(&[now()], step);
            }
            b.restores("out", &["--overwrite", "always"]);
        }
        b.expect(0, &["check", "--read-data"]);
    }
}

#[test]
fn a_rollback_fetches_only_what_the_current_files_lack() {
    let b = with_image();
    b.write("src/note", "a file of one extent");
    b.expect(0, &["backup", "src"]);
    let first = largest_sector(&b.path("target"));
    day(&b, 1);
    let wanted = tree(&b.path("src"));
    let image = fs::File::options().write(true).open(b.path("src/disk.img")).unwrap();
    image.write_all_at(b"into the first block that the day has changed", 24 << 10).unwrap();
    fs::write(&first, vec![0; first.metadata().unwrap().len() as usize]).unwrap();
    b.expect(0, &["rollback", "latest", "--apply"]);
    b.expect(0, &["rollback", "--release", "--apply"]);
    assert!(tree(&b.path("src")) == wanted);
}

#[ignore = "slow"]
#[test]
fn patches_of_a_offline_backup_and_of_another_device_are_read_by_all() {
    let mut zone = Zone::two("laptop");
    let (source, path) = (zone.path("source"), zone.path("source/disk.img"));
    fs::create_dir(&source).unwrap();
    fs::write(&path, noise(0, LEN)).unwrap();
    settled(&path);
    zone.ok(1, &["backup", source.to_str().unwrap()]);
    for (n, exit) in [(1, 0), (2, 3), (3, 0)] {
        fs::File::options().write(true).open(&path).unwrap().write_all_at(&noise(n, 8192), n << 22).unwrap();
        settled(&path);
        if exit == 3 {
            zone.kill(0);
        }
        let done = zone.run(1, &["--json", "backup"]);
        assert_eq!(done.status.code(), Some(exit), "{}", text(&done));
        // Each zone cuts its chunks elsewhere, and less than 12 KiB between a cut and the change are stored with it.
        let new_bytes = last_json(&done)["sources"][0]["new_bytes"].as_u64().unwrap();
        assert!((8192..8192 + (12 << 10)).contains(&new_bytes), "{}", text(&done));
        if exit == 3 {
            zone.start(0);
        }
        let made = last_json(&done)["checkpoint"].as_str().unwrap().to_owned();
        let read = until("the other device knows it", || {
            Some(zone.run(0, &["cat", &made, path.to_str().unwrap()])).filter(|cat| cat.status.success())
        });
        assert!(read.stdout == fs::read(&path).unwrap(), "backup {n} differs");
    }
}

#[ignore = "slow"]
#[test]
fn a_file_of_very_many_extents_comes_back_by_every_way() {
    const PIECES: u64 = 70_000;
    let b = Bench::new();
    let image = fs::File::create(b.path("src/long.img")).unwrap();
    let write = |i: u64| image.write_all_at(&(i % 1000 + 1).to_le_bytes(), i << 16).unwrap();
    (0..PIECES).for_each(write);
    ["a", "z"].iter().for_each(|name| fs::write(b.path("src").join(name), name).unwrap());
    settled(&b.path("src/z"));
    b.expect(0, &["init", "--target", "target"]);
    b.expect(0, &["backup", "src"]);
    write(PIECES);
    settled(&b.path("src/long.img"));
    assert!(b.json(&["backup"])["sources"][0]["new_bytes"].as_u64() < Some(10_000));
    fs::remove_dir_all(b.path("zone/catalogs")).unwrap();
    let listed = b.expect(0, &["ls", "latest", &b.arg("src")]);
    assert!(listed.contains("long.img") && b.run(&["cat", "latest", &b.arg("src/z")]).stdout == b"z", "{listed}");
    b.expect(0, &["forget", "1", "--now", "--apply", "--owner"]);
    b.expect(0, &["prune", "--apply", "--owner", "--max-waste", "0"]);
    b.expect(0, &["check"]);
    let is_right = |to: &str| {
        let (file, mut piece) = (fs::File::open(b.restored(to).join("long.img")).unwrap(), [0; 8]);
        assert_eq!(file.metadata().unwrap().len(), (PIECES << 16) + 8);
        (0..=PIECES)
            .all(|i| file.read_exact_at(&mut piece, i << 16).is_ok() && u64::from_le_bytes(piece) == i % 1000 + 1)
    };
    b.expect(0, &["restore", "latest", "--to", "out"]);
    assert!(is_right("out"));
    assert!(!b.rescue("target", "rescued") || is_right("rescued"));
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
