//! A mirror whose disk damages files without a trace in their sizes and times.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::{ATTIC, House, NAS};
use crate::support::{Disk, files_below, noise, until, until_or_tell};

const LEN: usize = 6 << 20;

impl House {
    /// A verified mirror on a disk of its own.
    fn on_failing_disk() -> Option<(Self, Disk)> {
        let house = Self::new(2);
        let disk = Disk::image("ext4", house.folder(ATTIC).parent().unwrap())?;
        house.write(NAS, "photos/raw", noise(1, LEN));
        fs::hard_link(house.folder(NAS).join("photos/raw"), house.folder(NAS).join("photos/twin")).unwrap();
        house.write(NAS, "photos/other", noise(2, 100_000));
        house.back_up_alone();
        house.add(&[]);
        house.is_verified();
        Some((house, disk))
    }

    fn is_verified(&self) {
        let row = || self.row(ATTIC);
        until_or_tell("a verification", || row()["verified"].is_string().then_some(()), || row().to_string());
    }

    fn damages_put_aside(&self) -> usize {
        let folders = self.row(ATTIC)["put_aside"].as_array().unwrap().clone();
        folders.iter().filter(|folder| Path::new(folder.as_str().unwrap()).join("photos/raw").exists()).count()
    }
}

#[test]
fn a_switch_repairs_damage_before_it_stops_the_program() {
    let Some((house, disk)) = House::on_failing_disk() else { return };
    let raw = house.folder(ATTIC).join("photos/raw");
    let other = || house.folder(ATTIC).join("photos/other").metadata().unwrap().ino();
    let before = other();
    let stop = format!("stat -c %i {} >{}", raw.display(), house.path("at-stop").display());
    house.mirror(NAS, &["set", &house.arg(NAS), "--stop", &stop]);
    disk.damage(&raw, LEN as u64 - 4096);
    let said = house.ok(NAS, &["mirror", "switch", &house.arg(NAS), "--to", "attic"]);
    assert!(disk.read(&raw) == noise(1, LEN), "{said}");
    assert!(disk.read(&house.folder(ATTIC).join("photos/twin")) == noise(1, LEN));
    assert_eq!(fs::read_to_string(house.path("at-stop")).unwrap().trim(), raw.metadata().unwrap().ino().to_string());
    assert_eq!((other(), house.damages_put_aside()), (before, 1));
}

#[test]
fn damage_that_cannot_be_repaired_is_remembered() {
    let Some((mut house, disk)) = House::on_failing_disk() else { return };
    disk.damage(&house.folder(ATTIC).join("photos/raw"), 0);
    let is_large = |file: &PathBuf| file.metadata().unwrap().len() > 1 << 20;
    for sector in files_below(&house.path("target")).into_iter().filter(is_large) {
        fs::write(&sector, vec![0; sector.metadata().unwrap().len() as usize]).unwrap();
    }
    house.fails(ATTIC, &["mirror", "update", "--verify"], 5, "photos/raw");
    assert_eq!(house.row(ATTIC)["state"], "behind");
    // The mark outlasts the daemon, so an update that reads nothing fails too.
    house.0.kill(ATTIC);
    house.0.start(ATTIC);
    house.fails(ATTIC, &["mirror", "update"], 5, "photos/raw");
}

#[test]
fn an_audit_repairs_a_mirror_and_a_takeover_says_when_it_was_verified() {
    let mut house = House::new(3);
    let Some(disk) = Disk::image("ext4", house.folder(ATTIC).parent().unwrap()) else { return };
    house.write(NAS, "photos/raw", noise(1, LEN));
    house.back_up_alone();
    house.add(&[]);
    house.is_verified();
    let raw = house.folder(ATTIC).join("photos/raw");
    disk.damage(&raw, 4096);
    assert_eq!(house.mirror(ATTIC, &["update"])["mirrors"][0]["changed"], false);
    assert!(house.ok(ATTIC, &["mirror", "update", "--verify"]).contains("1 file written"));
    assert!(disk.read(&raw) == noise(1, LEN));
    assert!(house.ok(ATTIC, &["mirror", "ls"]).contains("Damaged files found: 1"));

    disk.damage(&raw, 8192);
    house.ok(NAS, &["schedule", "audits", "--every", "1s", "--read-all", "1s"]);
    until("the repair", || (house.damages_put_aside() == 2).then_some(()));
    assert!(disk.read(&raw) == noise(1, LEN));

    house.0.kill(NAS);
    let takeover = ["mirror", "takeover", &house.arg(ATTIC)];
    until("nas counts as dead", || house.run(ATTIC, &takeover).status.success().then_some(()));
    assert!(house.ok(ATTIC, &takeover).contains("last verified on"));
    assert!(house.mirror(ATTIC, &["takeover", &house.arg(ATTIC), "--apply"])["sources"][0]["verified"].is_string());
}

#[test]
fn a_switch_repairs_an_image_in_place() {
    let house = House::new(2);
    let Some(disk) = Disk::image("ext4", house.folder(ATTIC).parent().unwrap()) else { return };
    let original = house.path("original.raw");
    fs::write(&original, [noise(1, LEN), vec![0; LEN], noise(2, LEN)].concat()).unwrap();
    house.ok(NAS, &["source", "add", "disk://data", "--from", original.to_str().unwrap()]);
    house.back_up_alone();
    house.mirror(ATTIC, &["add", "disk://data", "--to", &house.arg(ATTIC)]);
    house.mirror(ATTIC, &["update"]);
    house.is_verified();
    let image = house.folder(ATTIC).join("disk.raw");
    let inode = image.metadata().unwrap().ino();
    disk.damage(&image, 2 * LEN as u64 + 4096);
    house.fails(NAS, &["mirror", "switch", "disk://data", "--to", "attic"], 0, "had damaged files");
    assert!(disk.read(&image) == fs::read(&original).unwrap());
    assert_eq!(image.metadata().unwrap().ino(), inode);
}

#[test]
fn an_edit_that_keeps_size_and_time_never_becomes_live_under_any_name() {
    let house = House::new(2);
    house.write(NAS, "one", "stored");
    fs::hard_link(house.folder(NAS).join("one"), house.folder(NAS).join("two")).unwrap();
    house.back_up_alone();
    house.add(&[]);
    house.is_verified();
    let edit = "printf EDITED >new; touch -r two new; mv new two; touch -r book ../time; echo FIRST >book";
    house.types(ATTIC, &format!("cd {}; {edit}; touch -r ../time book", house.arg(ATTIC)));
    house.mirror(NAS, &["switch", &house.arg(NAS), "--to", "attic"]);
    assert_eq!(["book", "one", "two"].map(|name| house.read(ATTIC, name)), ["first\n", "stored", "stored"]);
    assert_eq!(house.aside(ATTIC), ["EDITED", "FIRST\n"]);
}

#[test]
fn a_file_with_several_names_is_read_before_all_of_them_go() {
    let house = House::new(2);
    fs::hard_link(house.folder(NAS).join("book"), house.folder(NAS).join("twin")).unwrap();
    house.back_up_alone();
    house.add(&["--keep", "0"]);
    house.is_verified();
    let edit = "touch -r book ../time; echo FIRST >book; touch -r ../time book";
    house.types(ATTIC, &format!("cd {}; {edit}", house.arg(ATTIC)));
    house.write(NAS, "book", "second");
    house.back_up(NAS, ATTIC);
    house.are_equal();
    assert!(house.aside(ATTIC).contains(&"FIRST\n".to_owned()));
}
