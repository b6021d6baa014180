//! A zone of one copy, whose disk changes bytes or cannot read them.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use crate::support::{
    Bench, Disk, assert_same, daemon, drop_parity, files_below, largest_sector, parity_of, rot_at, sector_files,
    target_server, until,
};

fn noise(len: usize, seed: usize) -> Vec<u8> {
    let blocks =
        (0..len.div_ceil(32)).map(|n| zoneward_sectors::crypto::sha256(&[&seed.to_le_bytes(), &n.to_le_bytes()]));
    blocks.flat_map(|block| block.0).take(len).collect()
}

fn photos(b: &Bench, count: usize) {
    (0..count).for_each(|n| b.write(&format!("src/{n}.jpg"), noise(100_000, n)));
}

fn stored(count: usize) -> (Bench, PathBuf) {
    let b = Bench::new();
    photos(&b, count);
    b.expect(0, &["init", "--target", "target"]);
    b.expect(0, &["backup", "src"]);
    let sector = largest_sector(&b.path("target"));
    (b, sector)
}

fn len_of(file: &Path) -> u64 {
    fs::metadata(file).unwrap().len()
}

fn overwrite(file: &Path, at: u64, bytes: &[u8]) {
    fs::File::options().write(true).open(file).unwrap().write_all_at(bytes, at).unwrap();
}

fn cut(file: &Path, by: u64) {
    fs::File::options().write(true).open(file).unwrap().set_len(len_of(file) - by).unwrap();
}

fn suspects(b: &Bench) -> bool {
    b.status()["troubles"].as_array().unwrap().iter().any(|t| t["kind"] == "target-mended")
}

#[test]
fn damage_is_repaired_written_anew_and_told() {
    let (b, sector) = stored(15);
    let right = fs::read(&sector).unwrap();
    rot_at(&sector, right.len() as u64 - 9000);
    b.says(0, &["restore", "latest", "--to", "out"], "repaired from parity");
    assert_same(&b.path("src"), &b.restored("out"));
    assert!(fs::read(&sector).unwrap() == right && suspects(&b));

    let marker = b.path("target/zoneward-target.json");
    let harms: [&dyn Fn(); 4] = [
        &|| cut(&sector, 40_000),
        &|| overwrite(&sector, 0, &[0; 9000]),
        &|| overwrite(&sector, right.len() as u64, b"more"),
        &|| overwrite(&marker, 3, b"\0"),
    ];
    for harm in harms {
        harm();
        b.says(5, &["check", "--read-data"], "rewritten");
        assert!(fs::read(&sector).unwrap() == right);
        b.expect(0, &["check", "--read-data"]);
    }
    assert_eq!(b.data_sectors()[0]["copies"][0]["state"], "stored");
}

#[test]
fn a_full_read_makes_missing_and_wrong_parity_again_but_only_of_right_bytes() {
    let (b, sector) = stored(15);
    let (parity, other) =
        (parity_of(&sector), sector_files(&b.path("target")).into_iter().find(|it| *it != sector).unwrap());
    let right = fs::read(&parity).unwrap();
    let harms: [&dyn Fn(); 4] = [
        &|| drop_parity(&sector),
        &|| overwrite(&parity, 50, &noise(9000, 99)),
        &|| _ = fs::copy(parity_of(&other), &parity).unwrap(),
        &|| cut(&parity, 5000),
    ];
    for (n, harm) in harms.iter().enumerate() {
        harm();
        b.restores(&format!("out{n}"), &[]);
        b.expect(0, &["check", "--read-data"]);
        assert!(fs::read(&parity).unwrap() == right, "{n}");
    }
    assert!(!suspects(&b));
    drop_parity(&sector);
    rot_at(&sector, 500_000);
    b.expect(5, &["check", "--read-data"]);
    assert!(!parity.exists());
}

#[test]
fn parity_goes_with_its_sector_and_can_be_switched_off() {
    let (b, sector) = stored(2);
    let parities =
        || files_below(&b.path("target/zones")).iter().filter(|it| it.to_string_lossy().contains("/parity/")).count();
    let orphan = parity_of(&sector).with_file_name(format!(
        "{:.2}{}.zwp",
        sector.file_name().unwrap().display().to_string(),
        "0".repeat(30)
    ));
    fs::copy(parity_of(&sector), &orphan).unwrap();
    fs::write(parity_of(&sector).with_extension("new"), "of a killed run").unwrap();
    b.expect(0, &["check"]);
    assert_eq!(parities(), 2);
    b.expect(0, &["target", "set", "first", "--parity=no"]);
    b.write("src/new", "new");
    b.expect(0, &["backup"]);
    b.expect(0, &["check", "--read-data"]);
    assert!(parities() <= 2 && sector_files(&b.path("target")).len() > 2);
    b.expect(0, &["target", "set", "first", "--parity"]);
    b.expect(0, &["check", "--read-data"]);
    assert!(parities() > 2);
}

#[test]
fn a_kill_between_a_sector_and_its_parity_costs_nothing() {
    let (b, _) = stored(2);
    for (n, point) in ["before", "synced", "renamed"].into_iter().enumerate() {
        b.write("src/new", noise(300_000, 50 + n));
        let killed = b.command(&["backup"]).env("ZONEWARD_POINT", format!("target-seal:{point}:1")).output().unwrap();
        assert_eq!(killed.status.code(), None, "{point}");
        b.expect(0, &["backup"]);
        b.restores(point, &[]);
        assert!(sector_files(&b.path("target")).iter().all(|sector| parity_of(sector).exists()), "{point}");
    }
    b.expect(0, &["check", "--read-data"]);
}

#[test]
fn a_full_disk_is_repaired_in_each_read_and_written_anew_when_it_has_space() {
    let b = Bench::new();
    let Some(disk) = Disk::small(&b.path("target"), "24m") else { return };
    photos(&b, 40);
    b.init();
    b.expect(0, &["backup", "src"]);
    let sector = largest_sector(&b.path("target"));
    let right = fs::read(&sector).unwrap();
    sector_files(&b.path("target")).iter().filter(|it| **it != sector).for_each(|it| drop_parity(it));
    rot_at(&sector, 2_000_000);
    let filler = disk.path().join("filler");
    assert!(std::io::copy(&mut std::io::repeat(1), &mut fs::File::create(&filler).unwrap()).is_err());
    b.restores("out", &[]);
    b.says(5, &["check", "--read-data"], "not been rewritten yet");
    fs::remove_file(filler).unwrap();
    b.says(5, &["check", "--read-data"], "and rewritten");
    assert!(fs::read(&sector).unwrap() == right);
    assert!(sector_files(&b.path("target")).iter().all(|sector| parity_of(sector).exists()));
}

#[test]
fn a_recovery_and_the_rescue_script_repair_in_memory() {
    let (b, sector) = stored(15);
    b.write("words", b.words());
    crate::support::set_mode(b.path("words"), 0o600);
    cut(&sector, 40_000);
    sector_files(&b.path("target")).iter().filter(|it| **it != sector).for_each(|system| rot_at(system, 100));
    let before = sector_files(&b.path("target")).iter().map(|it| fs::read(it).unwrap()).collect::<Vec<_>>();
    let recover = ["--home", "new", "--passphrase-file", "words", "recover", "--target", "target", "--to", "out"];
    b.says(0, &recover, "repaired from parity");
    assert_same(&b.path("src"), &b.restored("out"));
    if b.rescue("target", "rescued") {
        assert_same(&b.path("src"), &b.restored("rescued"));
    }
    assert!(sector_files(&b.path("target")).iter().map(|it| fs::read(it).unwrap()).eq(before));
}

#[test]
fn without_its_list_one_command_gives_back_each_file_that_is_whole() {
    let (b, sector) = stored(60);
    drop_parity(&sector);
    overwrite(&sector, len_of(&sector) - 20_000, &[0; 20_000]);
    rot_at(&sector, 2_500_000);
    fs::remove_dir_all(b.path("zone/catalogs")).unwrap();
    for command in [&["restore", "latest", "--to", "none"][..], &["check", "--read-data"]] {
        b.says(5, command, "zoneward sector salvage --to DIR");
    }
    b.says(5, &["sector", "salvage", "--to", "out"], "part of it is irreparably damaged");
    let back = files_below(&b.restored("out"));
    assert!(
        back.iter().all(|it| fs::read(it).unwrap() == fs::read(b.path("src").join(it.file_name().unwrap())).unwrap())
    );
    // Two segments of six are destroyed, and the rest of a frame with one of them.
    assert!((28..50).contains(&back.len()), "{}", back.len());
}

#[test]
fn a_salvage_takes_from_the_last_readable_list_what_only_a_list_knows() {
    let (b, _) = stored(2);
    b.write("src/twin.jpg", noise(100_000, 0));
    b.expect(0, &["backup"]);
    (2..25).for_each(|n| b.write(&format!("src/{n}.jpg"), noise(100_000, n)));
    b.write("src/1.jpg", noise(100_000, 99));
    b.expect(0, &["backup"]);
    let sector = largest_sector(&b.path("target"));
    crate::support::flip_at(&sector, len_of(&sector) - 9000);
    fs::remove_dir_all(b.path("zone/catalogs")).unwrap();
    b.says(5, &["sector", "salvage", "--to", "out"], "taken from checkpoint 2");
    for name in ["0.jpg", "twin.jpg", "1.jpg", "10.jpg"] {
        assert!(
            fs::read(b.restored("out").join(name)).unwrap() == fs::read(b.path("src").join(name)).unwrap(),
            "{name}"
        );
    }
}

#[test]
fn a_salvage_finds_the_files_of_a_backup_whose_system_data_is_destroyed() {
    let (b, _) = stored(2);
    let before = sector_files(&b.path("target"));
    photos(&b, 9);
    b.expect(0, &["backup"]);
    let new = sector_files(&b.path("target")).into_iter().filter(|it| !before.contains(it));
    fs::remove_file(new.min_by_key(|it| len_of(it)).unwrap()).unwrap();
    b.write("words", b.words());
    crate::support::set_mode(b.path("words"), 0o600);
    let anew = |args: &[&'static str]| [&["--home", "new", "--passphrase-file", "words"], args].concat();
    b.run(&anew(&["recover", "--target", "target", "--state-only"]));
    b.says(5, &["--home", "new", "sector", "salvage", "--to", "closed"], "Only the owner can decrypt them");
    b.says(5, &anew(&["sector", "salvage", "--to", "out"]), "the record of a newer checkpoint is destroyed");
    assert_eq!(files_below(&b.restored("out")).len(), 9);
}

#[test]
fn a_salvage_keeps_folders_and_links_and_puts_the_changes_of_later_lists_on_top() {
    let b = Bench::with_zone();
    photos(&b, 25);
    b.write("src/0/private", "text");
    crate::support::set_mode(b.path("src/0"), 0o700);
    std::os::unix::fs::symlink("private", b.path("src/0/link")).unwrap();
    b.expect(0, &["backup", "src"]);
    let sector = largest_sector(&b.path("target"));
    fs::copy(b.path("src/0.jpg"), b.path("src/0/twin.jpg")).unwrap();
    b.write("src/1.jpg", noise(100_000, 0));
    b.expect(0, &["backup"]);
    crate::support::flip_at(&sector, len_of(&sector) - 9000);
    fs::remove_dir_all(b.path("zone/catalogs")).unwrap();
    b.says(5, &["sector", "salvage", "--to", "out"], "applied on top");
    for name in ["0/twin.jpg", "0/link", "1.jpg"] {
        assert!(
            fs::read(b.restored("out").join(name)).unwrap() == fs::read(b.path("src").join(name)).unwrap(),
            "{name}"
        );
    }
    let rights = |top: PathBuf| fs::metadata(top.join("0")).unwrap().permissions();
    assert_eq!(rights(b.restored("out")), rights(b.path("src")));
}

#[test]
fn without_any_system_data_the_words_still_give_the_files() {
    let (b, sector) = stored(3);
    sector_files(&b.path("target")).iter().filter(|it| **it != sector).for_each(|it| fs::remove_file(it).unwrap());
    b.write("words", b.words());
    crate::support::set_mode(b.path("words"), 0o600);
    let recover = |more: &[&'static str]| {
        [&["--home", "new", "--passphrase-file", "words", "recover", "--target", "target"], more].concat()
    };
    b.says(5, &recover(&["--to", "out"]), "--salvage");
    b.says(2, &recover(&["--to", "target/out", "--salvage"]), "overlaps the target");
    b.says(5, &recover(&["--to", "out", "--salvage"]), "3 files");
    assert!(fs::read(b.restored("out").join("2.jpg")).unwrap() == noise(100_000, 2));
}

/// A zone of which only the words and its one sector with files are left.
fn only_a_sector(count: usize) -> (Bench, PathBuf) {
    let (b, sector) = stored(count);
    sector_files(&b.path("target")).iter().filter(|it| **it != sector).for_each(|it| fs::remove_file(it).unwrap());
    drop_parity(&sector);
    b.write("words", b.words());
    crate::support::set_mode(b.path("words"), 0o600);
    (b, sector)
}

fn salvage_to(to: &str) -> [&str; 10] {
    ["--home", "new", "--passphrase-file", "words", "recover", "--target", "target", "--salvage", "--to", to]
}

#[test]
fn a_salvage_reads_a_sector_without_its_end_and_names_one_without_its_header() {
    let (b, sector) = only_a_sector(40);
    let has_early_files = |to: &str| {
        b.says(5, &salvage_to(to), "the timestamp of its sector is destroyed");
        let back = files_below(&b.restored(to));
        let is_right =
            |it: &PathBuf| fs::read(it).unwrap() == fs::read(b.path("src").join(it.file_name().unwrap())).unwrap();
        assert!(back.len() >= 15 && back.iter().all(is_right), "{to}: {}", back.len());
    };
    overwrite(&sector, len_of(&sector) - 20_000, &[0; 20_000]);
    has_early_files("zeroed");
    cut(&sector, 500_000);
    has_early_files("cut");
    overwrite(&sector, 0, &[0; 9000]);
    b.says(5, &salvage_to("headless"), "cannot be opened, so its contents are unknown");
}

#[test]
fn a_salvage_names_a_target_that_cannot_be_listed() {
    let (b, _) = stored(2);
    b.expect(0, &["target", "add", "second", "--name", "second"]);
    let sectors = crate::support::zone_of(&b.path("second")).join("sectors");
    fs::create_dir_all(&sectors).unwrap();
    fs::remove_dir_all(&sectors).unwrap();
    std::os::unix::fs::symlink("sectors", &sectors).unwrap();
    b.says(7, &["sector", "salvage", "--to", "out"], "target second cannot be listed");
    assert_same(&b.path("src"), &b.restored("out"));
}

#[test]
fn a_salvage_writes_into_no_home() {
    let (b, _) = only_a_sector(2);
    assert!(b.run(&salvage_to("zone/out")).status.code().is_some_and(|code| code != 0 && code != 5));
    assert!(!b.path("zone/out").exists());
}

#[test]
fn any_command_that_meets_damage_tells_of_it() {
    let (b, sector) = stored(3);
    let right = fs::read(&sector).unwrap();
    rot_at(&sector, 9000);
    b.expect(0, &["target", "add", "second"]);
    b.expect(0, &["backup"]);
    assert!(fs::read(&sector).unwrap() == right && suspects(&b));
}

#[ignore = "slow"]
#[test]
fn a_daemon_and_a_target_server_repair_by_themselves() {
    let (b, sector) = stored(2);
    let right = fs::read(&sector).unwrap();
    cut(&sector, 100);
    let up = daemon(&b);
    until("the daemon has mended it", || (fs::read(&sector).unwrap() == right && suspects(&b)).then_some(()));
    drop(up);

    let (friend, b) = (Bench::new(), Bench::new());
    let (_server, url, _) = target_server(&friend);
    photos(&b, 2);
    b.expect(0, &["init", "--target", &url, "--credentials-file", &friend.arg("credentials")]);
    b.expect(0, &["backup", "src"]);
    let sector = files_below(&friend.path(""))
        .into_iter()
        .max_by_key(|it| len_of(it) * u64::from(it.extension().is_some_and(|e| e == "zws")))
        .unwrap();
    let right = fs::read(&sector).unwrap();
    cut(&sector, 3000);
    b.says(5, &["check", "--read-data"], "repaired from its parity");
    b.restores("out", &[]);
    assert!(suspects(&b));
    until("the server has written it anew", || (fs::read(&sector).unwrap() == right).then_some(()));
}
