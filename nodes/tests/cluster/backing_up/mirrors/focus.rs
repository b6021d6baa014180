//! The daemon's updates, which look only at the paths that backups have changed.

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Stdio;

use super::{ATTIC, House, NAS};
use crate::support::{Running, set_mode, tree, until, until_or_tell};

/// After so many updates, the daemon knows all trees of a mirror.
const LEARNING: usize = 4;

impl House {
    /// A mirror whose daemon has this variable, and writes a log.
    fn followed(variable: &str, value: &str) -> Self {
        let mut house = Self::new(2);
        ["still/a", "still/b", "turns/a", "turns/b/c", "gone/d/e"].iter().for_each(|name| house.write(NAS, name, name));
        (0..100).for_each(|n| house.write(NAS, &format!("many/{n}"), ""));
        house.back_up_alone();
        house.add(&[]);
        house.0.kill(ATTIC);
        let mut up = house.command(ATTIC, &["up", "--listen", "127.0.0.1:0", "--api", "off", "--log-format", "json"]);
        up.env(variable, value).stdout(Stdio::null()).stderr(File::create(house.path("log")).unwrap());
        house.0.up[ATTIC] = Some(Running(up.spawn().unwrap()));
        house
    }

    /// Backs up, and waits for the daemon's update. Returns whether that had a focus.
    #[track_caller]
    fn follows(&self) -> bool {
        let log = || fs::read_to_string(self.path("log")).unwrap();
        let before = log().matches("mirror updated").count();
        self.ok(NAS, &["backup"]);
        let update = || log().lines().filter(|line| line.contains("mirror updated")).nth(before).map(str::to_owned);
        until_or_tell("the update", update, log).contains(r#""focused":true"#)
    }

    /// Changes one file so many times. Returns whether the last update had a focus.
    fn turn_pages(&self, count: usize) -> bool {
        let mut is_focused = false;
        for _ in 0..count {
            self.write(NAS, "book", self.read(NAS, "book") + "more\n");
            is_focused = self.follows();
            self.are_equal();
        }
        is_focused
    }
}

#[test]
fn every_kind_of_change_arrives_and_older_versions_stay_as_they_were() {
    let house = House::followed("RUST_LOG", "info");
    house.turn_pages(LEARNING);
    let live = |name: &str| house.folder(NAS).join(name);
    let changes: [&dyn Fn(); 10] = [
        &|| ["new/deep/f", "turns/b/g"].iter().for_each(|name| house.write(NAS, name, name)),
        &|| fs::remove_dir_all(live("turns")).and_then(|()| symlink("still", live("turns"))).unwrap(),
        &|| fs::remove_dir_all(live("gone")).unwrap(),
        &|| fs::remove_file(live("turns")).map(|()| house.write(NAS, "turns/b/h", "a folder again")).unwrap(),
        &|| ["still", "book"].iter().for_each(|name| set_mode(live(name), 0o700)),
        &|| fs::rename(live("new"), live("gone")).unwrap(),
        &|| fs::remove_dir_all(live("turns")).map(|()| house.write(NAS, "turns", "a file")).unwrap(),
        &|| fs::create_dir(live("empty")).unwrap(),
        &|| fs::hard_link(live("still/a"), live("second")).unwrap(),
        &|| house.write(NAS, "second", "changed under both names"),
    ];
    let mut versions = vec![tree(&live(""))];
    for (number, change) in changes.iter().enumerate() {
        change();
        assert_eq!(house.follows(), number < 8, "change {number}");
        house.are_equal();
        for (kept, was) in house.row(ATTIC)["kept"].as_array().unwrap().iter().zip(versions.iter().rev()) {
            assert!(tree(Path::new(kept["path"].as_str().unwrap())) == *was, "change {number}: {kept}");
        }
        versions.push(tree(&live("")));
    }
    house.mirror(ATTIC, &["update"]);
    assert_eq!(house.aside(ATTIC), [""; 0]);
}

#[test]
fn an_edit_in_any_tree_ends_the_focus_and_never_comes_into_the_folder() {
    let house = House::followed("RUST_LOG", "info");
    let older = || Path::new(house.row(ATTIC)["kept"][1]["path"].as_str().unwrap()).to_owned();
    let edits: [&dyn Fn(); 2] =
        [&|| fs::remove_dir_all(older().join("turns/b")).unwrap(), &|| house.write(ATTIC, "mine", "mine")];
    assert!(house.turn_pages(LEARNING + 1));
    for edit in edits {
        edit();
        assert!(!house.turn_pages(1));
        assert!(house.turn_pages(LEARNING + 1));
    }
    // No folder notices this one.
    house.write(ATTIC, "still/a", "edited in place");
    house.mirror(NAS, &["switch", &house.arg(NAS), "--to", "attic"]);
    assert_eq!(house.read(ATTIC, "still/a"), "still/a");
    assert_eq!(house.aside(ATTIC), ["edited in place", "mine"]);
}

#[test]
fn no_tree_loses_a_name_when_backups_are_forgotten_or_a_change_outgrows_the_focus() {
    let house = House::followed("RUST_LOG", "info");
    fs::create_dir(house.folder(NAS).join("still/empty")).unwrap();
    assert!(house.turn_pages(LEARNING + 1));
    for _ in 0..LEARNING {
        let before = tree(&house.folder(NAS));
        house.ok(NAS, &["forget", "--keep-last", "1", "--now", "--apply", "--owner"]);
        house.turn_pages(1);
        assert!(tree(Path::new(house.row(ATTIC)["kept"][0]["path"].as_str().unwrap())) == before);
    }
    assert!(house.turn_pages(LEARNING + 1));
    (0..700).for_each(|n| house.write(NAS, &format!("many/{n:0240}"), ""));
    assert!(!house.turn_pages(1));
    assert!(house.turn_pages(LEARNING + 1));
}

#[test]
fn the_files_of_a_killed_update_are_told_from_those_of_a_person() {
    let mut house = House::followed("ZONEWARD_POINT", &format!("mirror-before-exchange:{}", LEARNING + 1));
    house.turn_pages(LEARNING);
    house.write(NAS, "new/f", "half there");
    house.ok(NAS, &["backup"]);
    until("the kill", || house.0.up[ATTIC].as_mut().unwrap().0.try_wait().unwrap());
    assert!(house.work(ATTIC).join("next/new/f").exists());
    fs::write(house.work(ATTIC).join("next/still/mine"), "in no backup").unwrap();
    house.0.start(ATTIC);
    house.catch_up(ATTIC, NAS);
    house.mirror(ATTIC, &["update"]);
    house.are_equal();
    assert_eq!(house.aside(ATTIC), ["in no backup"]);
}

#[test]
fn all_files_are_compared_once_a_day_also_without_a_backup() {
    let house = House::followed("ZONEWARD_TEST_DAY_MS", "3000");
    house.turn_pages(1);
    fs::remove_file(house.folder(ATTIC).join("still/a")).unwrap();
    until("the lost file", || house.folder(ATTIC).join("still/a").exists().then_some(()));
}
