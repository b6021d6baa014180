//! Mirrors of a folder that ransomware corrupts. Backup 2 has a hundred good letters.

use std::fs;
use std::path::PathBuf;

use super::{ATTIC, House, NAS};
use crate::support::{Disk, letters, names, noise, text, until, until_or_tell};

const AUTO: [&str; 4] = ["--auto", "30", "--stop", ":"];

impl House {
    fn with_letters(self, settings: &[&str]) -> Self {
        letters::write(&self.folder(NAS));
        self.back_up_alone();
        self.add(settings);
        self.mirror(NAS, &[&["set", &self.arg(NAS)], settings].concat());
        self
    }

    /// Waits until the mirror has backup 2 beside it, with so many letters.
    #[track_caller]
    fn keeps(&self, count: usize) -> PathBuf {
        let look = || {
            let row = self.row(ATTIC);
            let kept = row["kept"].as_array()?.iter().find(|kept| kept["seq"] == 2)?;
            Some(PathBuf::from(kept["path"].as_str()?)).filter(|path| letters::readable(path) == count)
        };
        until_or_tell("the good version", look, || self.row(ATTIC).to_string())
    }

    /// Lets `nas` die, and returns the preview of the takeover.
    fn preview(&mut self) -> String {
        self.0.kill(NAS);
        let preview = ["mirror", "takeover", &self.arg(ATTIC)];
        text(&until("nas counts as dead", || Some(self.run(ATTIC, &preview)).filter(|done| done.status.success())))
    }

    #[track_caller]
    fn waits_for_a_person(&self) {
        let trouble = until("the trouble", || self.trouble(2, "takeover-waits"));
        self.types(ATTIC, trouble["commands"][0].as_str().unwrap());
        assert_ne!(self.row(ATTIC)["state"], "live");
    }

    /// Types the command that follows these words.
    #[track_caller]
    fn chooses(&self, said: &str, offer: &str) {
        self.types(ATTIC, said.split_once(offer).expect(said).1.lines().next().unwrap());
    }

    /// Ruins letters in moments that no backup can judge.
    fn corrupt_moments(&self) {
        let gate = format!("test ! -e {}", self.path("closed").display());
        self.ok(NAS, &["source", "set", &self.arg(NAS), "--continuous", "--before", &gate]);
        self.back_up(NAS, ATTIC);
        self.ok(ATTIC, &["source", "allow", &format!("nas:{}", self.arg(NAS))]);
        fs::write(self.path("closed"), "").unwrap();
        letters::ruin(&self.folder(NAS), 0..30);
        self.write(NAS, "invoice", "paid");
        let invoice = format!("nas:{}/invoice", self.arg(NAS));
        until("the target has it", || (self.run(ATTIC, &["cat", "latest", &invoice]).stdout == b"paid").then_some(()));
    }
}

#[test]
fn after_slow_corruption_the_good_version_is_built_again_and_outlasts_a_switch() {
    let house = House::new(2).with_letters(&["--keep", "0"]);
    for day in 0..2 {
        letters::ruin(&house.folder(NAS), day * 2..day * 2 + 2);
        house.back_up(NAS, ATTIC);
    }
    assert_eq!(names(&house.work(ATTIC)), ["next"]);
    letters::ruin(&house.folder(NAS), 4..6);
    house.back_up_alone();
    let first = house.keeps(100);
    house.are_equal();

    house.write(ATTIC, "50.txt", "written into a shared file");
    assert_eq!(letters::readable(&first), 99);
    house.fails(ATTIC, &["mirror", "update"], 0, "look encrypted or damaged");
    house.keeps(100);
    house.are_equal();

    house.fails(NAS, &["mirror", "switch", &house.arg(NAS), "--to", "attic"], 0, "zoneward undo");
    let kept = house.keeps(6);
    house.ok(ATTIC, &["undo", &house.arg(ATTIC), "--apply"]);
    assert_eq!(letters::readable(&house.folder(ATTIC)), 100);
    until("the good version leaves with the alarm", || (!kept.exists()).then_some(()));
}

#[test]
fn the_good_version_is_still_known_after_a_prune_has_rewritten_its_catalog() {
    let house = House::new(2);
    house.write(NAS, "film", noise(1, 300_000));
    house.back_up_alone();
    fs::remove_file(house.folder(NAS).join("film")).unwrap();
    let house = house.with_letters(&[]);
    letters::ruin(&house.folder(NAS), 0..30);
    house.back_up(NAS, ATTIC);
    house.ok(NAS, &["forget", "1", "2", "--apply", "--now"]);
    house.ok(NAS, &["prune", "--apply", "--owner", "--max-waste", "0"]);
    house.catch_up(ATTIC, NAS);
    house.mirror(ATTIC, &["update"]);
    let good = house.work(ATTIC).join("3");
    assert_eq!(letters::readable(&good), 100);
    assert!(!house.work(ATTIC).join("3.2").exists());

    house.fails(NAS, &["mirror", "switch", &house.arg(NAS), "--to", "attic"], 0, "zoneward undo");
    until("only its own files stay", || (letters::readable(&good) == 30).then_some(()));
}

#[test]
fn a_full_disk_keeps_the_good_version_but_does_not_stop_for_a_lost_one() {
    let house = House::new(2);
    let Some(disk) = Disk::small(house.folder(ATTIC).parent().unwrap(), "4m") else { return };
    let house = house.with_letters(&[]);
    letters::ruin(&house.folder(NAS), 0..30);
    house.back_up(NAS, ATTIC);
    letters::ruin(&house.folder(NAS), 30..60);
    house.back_up_alone();
    assert!(!house.run(ATTIC, &["mirror", "update"]).status.success());
    fs::remove_dir_all(house.keeps(100)).unwrap();
    house.fails(ATTIC, &["mirror", "update"], 0, "may not have been saved next to the mirror");
    house.write(NAS, "book", "goes on");
    house.back_up(NAS, ATTIC);
    house.are_equal();
    drop(disk);
}

#[test]
fn with_an_alarm_auto_waits_and_the_good_version_needs_no_target() {
    let mut house = House::new(3).with_letters(&AUTO);
    letters::ruin(&house.folder(NAS), 0..30);
    house.back_up(NAS, ATTIC);
    let said = house.preview();
    assert!(said.contains("look encrypted or damaged") && said.contains("--newest --apply"), "{said}");
    assert_eq!(house.mirror(ATTIC, &["takeover", &house.arg(ATTIC)])["sources"][0]["suspect"]["alarm"], "ruined");
    house.waits_for_a_person();
    for file in crate::support::sector_files(&house.path("target")) {
        fs::remove_file(file).unwrap();
    }
    house.chooses(&said, "without later changes: ");
    assert_eq!(letters::readable(&house.folder(ATTIC)), 100);
    assert!(house.trouble(ATTIC, "takeover-waits").is_none());
}

#[test]
fn with_corrupted_moments_auto_waits_and_the_newest_files_can_be_repaired() {
    let mut house = House::new(3).with_letters(&AUTO);
    house.corrupt_moments();
    let said = house.preview();
    house.waits_for_a_person();
    assert_eq!(letters::readable(&house.folder(ATTIC)), 100);
    fs::remove_file(house.path("closed")).unwrap();
    house.chooses(&said, "including the suspicious ones: ");
    assert_eq!(letters::readable(&house.folder(ATTIC)), 70);
    house.ok(ATTIC, &["undo", &house.arg(ATTIC), "--apply"]);
    assert_eq!((letters::readable(&house.folder(ATTIC)), house.read(ATTIC, "invoice")), (100, "paid".into()));
}

#[test]
fn a_plain_takeover_leaves_corrupted_moments_out() {
    let mut house = House::new(3).with_letters(&["--keep", "1"]);
    house.corrupt_moments();
    let said = house.preview();
    fs::remove_file(house.path("closed")).unwrap();
    let moved = house.mirror(ATTIC, &["takeover", &house.arg(ATTIC), "--apply"]);
    assert_eq!(moved["sources"][0]["suspect"]["ruined_in_moments"], 30);
    assert_eq!(letters::readable(&house.folder(ATTIC)), 100);
    house.chooses(&said.replace("DIR", house.path("rest").to_str().unwrap()), "to restore it after the takeover: ");
    assert!(crate::support::files_below(&house.path("rest")).iter().any(|file| file.ends_with("invoice")));
}
