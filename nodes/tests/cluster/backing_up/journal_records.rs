//! The zone knows its journals: it counts and repairs them, and folds those of a device that is dead or removed.

use std::fs;
use std::path::{Path, PathBuf};

use rustix::process::{Pid, Signal, kill_process};
use zoneward::daemon::client::DaemonClient;
use zoneward_model::records::State;

use crate::support::{Zone, ended_with, files_below, flip_at, noise, rescue_script, text, until, words_in, write_file};

const NAS: usize = 0;
const LAPTOP: usize = 1;

fn path(zone: &Zone, name: &str) -> String {
    zone.path(name).to_str().unwrap().to_owned()
}

fn state(zone: &Zone) -> State {
    DaemonClient::connect(&zone.home(NAS)).unwrap().state(None).unwrap().unwrap()
}

fn journals(place: &Path) -> Vec<PathBuf> {
    files_below(place).into_iter().filter(|file| file.extension().is_some_and(|e| e == "zwj")).collect()
}

fn note(zone: &Zone, i: usize, backup: &str) -> String {
    String::from_utf8(zone.run(i, &["cat", backup, &path(zone, "source/note")]).stdout).unwrap()
}

/// The note in the newest backup, without its moments.
fn stored_note(zone: &Zone) -> String {
    note(zone, NAS, &state(zone).newest().unwrap().seq.to_string())
}

/// Saves the note on a device, and waits until the target has that moment.
#[track_caller]
fn save(zone: &Zone, i: usize, content: &str) {
    write_file(&zone.path("source/note"), content);
    until(content, || (note(zone, i, "latest") == content).then_some(()));
    let is_sent = |file: &PathBuf| {
        let copies = journals(&zone.path("target"));
        let copy = copies.iter().find(|copy| copy.file_name() == file.file_name());
        let len = |file: &PathBuf| file.metadata().map(|file| file.len()).ok();
        copy.is_some_and(|copy| len(copy) == len(file))
    };
    until("the target has it", || journals(&zone.home(i)).iter().all(is_sent).then_some(()));
}

/// After a kill, only the leader could tell a device again that its last backup counts.
fn shut_down(zone: &mut Zone, i: usize) {
    let daemon = zone.up[i].take().unwrap();
    kill_process(Pid::from_child(&daemon), Signal::TERM).unwrap();
    daemon.wait_with_output();
}

/// A zone of two, in which a device has a continuous folder.
fn with_folder_on(i: usize) -> Zone {
    with_folder(Zone::two("laptop"), i)
}

fn with_folder(zone: Zone, i: usize) -> Zone {
    write_file(&zone.path("source/film"), noise(1, 300_000));
    write_file(&zone.path("source/note"), "first");
    zone.ok(i, &["source", "add", &path(&zone, "source"), "--continuous"]);
    zone.ok(i, &["backup"]);
    zone
}

/// The words, after both devices are gone.
fn burn(zone: &mut Zone) -> String {
    [NAS, LAPTOP]
        .into_iter()
        .filter(|i| zone.up[*i].is_some())
        .collect::<Vec<_>>()
        .into_iter()
        .for_each(|i| zone.kill(i));
    words_in(&zone.home(NAS).join("recovery-kit.html"))
}

/// Recovers the state alone, so that the note is read without the owner's keys.
fn note_after_a_fire(zone: &mut Zone) -> String {
    let words = burn(zone);
    let mut recover = zone.command(7, &["recover", "--target", &path(zone, "target"), "--state-only", "--api", "off"]);
    ended_with(0, &recover.env("ZONEWARD_PASSPHRASE", words).output().unwrap());
    note(zone, 7, "latest")
}

#[test]
fn the_last_work_of_a_dead_laptop_moves_with_the_backups_and_the_laptop_goes_on_if_it_returns() {
    let mut zone = with_folder_on(LAPTOP);
    save(&zone, LAPTOP, "the last work");
    zone.kill(LAPTOP);
    let old = state(&zone).targets.into_values().next().unwrap().name;
    zone.ok(NAS, &["target", "add", &path(&zone, "new"), "--name", "new"]);
    write_file(&zone.path("other/file"), "other");
    zone.ok(NAS, &["backup", &path(&zone, "other")]);
    until("both targets have the newest head", || state(&zone).up_to_date().iter().nth(1).copied());
    zone.fails(NAS, &["target", "remove", &old], 4, "the only copy of the last recovery points of laptop");
    zone.ok(NAS, &["target", "evacuate", &old]);
    until("the removal", || zone.run(NAS, &["target", "remove", &old]).status.success().then_some(()));
    fs::rename(zone.path("target"), zone.path("sold")).unwrap();
    assert_eq!(stored_note(&zone), "the last work");
    zone.ok(NAS, &["check", "--read-data"]);
    zone.start(LAPTOP);
    write_file(&zone.path("source/note"), "alive");
    until("its next moment", || (note(&zone, NAS, "latest") == "alive").then_some(()));
    zone.ok(LAPTOP, &["backup"]);
    assert_eq!(stored_note(&zone), "alive");
}

#[test]
fn a_removed_laptop_is_folded_and_adds_nothing() {
    let mut zone = with_folder_on(LAPTOP);
    save(&zone, LAPTOP, "mine");
    shut_down(&mut zone, LAPTOP);
    fs::rename(zone.path("target"), zone.path("away")).unwrap();
    zone.fails(NAS, &["node", "remove", "laptop", "--yes"], 4, "--lose-moments");
    fs::rename(zone.path("away"), zone.path("target")).unwrap();
    until("the removal", || zone.run(NAS, &["node", "remove", "laptop", "--yes"]).status.success().then_some(()));
    until("the fold", || (stored_note(&zone) == "mine").then_some(()));
    until("its journal is deleted", || journals(&zone.path("target")).is_empty().then_some(()));
    until("its record goes", || state(&zone).journals().next().is_none().then_some(()));
    zone.kill(NAS);
    zone.start(LAPTOP);
    save(&zone, LAPTOP, "after the theft");
    assert_eq!(note_after_a_fire(&mut zone), "mine");
    if let Some(mut script) = rescue_script() {
        script.args(["--target", &path(&zone, "target"), "--to", &path(&zone, "rescued")]);
        ended_with(0, &script.env("ZONEWARD_WORDS", burn(&mut zone)).output().unwrap());
        assert_eq!(fs::read_to_string(path(&zone, "rescued") + &path(&zone, "source/note")).unwrap(), "mine");
    }
}

#[test]
fn the_fold_of_an_emptied_folder_keeps_its_moments_and_leaves_its_backup_as_it_was() {
    let mut zone = with_folder_on(LAPTOP);
    save(&zone, LAPTOP, "the last work");
    ["note", "film"].iter().for_each(|name| fs::remove_file(zone.path("source").join(name)).unwrap());
    let film = ["cat", "latest", &path(&zone, "source/film")];
    until("a target has the empty folder", || (!zone.run(NAS, &film).status.success()).then_some(()));
    zone.kill(LAPTOP);
    until("the removal", || zone.run(NAS, &["node", "remove", "laptop", "--yes"]).status.success().then_some(()));
    until("the fold", || journals(&zone.path("target")).is_empty().then_some(()));
    assert_eq!(stored_note(&zone), "first");
    zone.ok(NAS, &["restore", &path(&zone, "source/note"), "--to", &path(&zone, "back")]);
    let restored = files_below(&zone.path("back")).pop().unwrap();
    assert_eq!(fs::read_to_string(restored).unwrap(), "the last work");
}

#[test]
fn what_a_device_records_before_it_hears_that_its_source_has_moved_is_marked() {
    let mut zone = with_folder_on(LAPTOP);
    save(&zone, LAPTOP, "before the move");
    shut_down(&mut zone, LAPTOP);
    let nas = state(&zone).nodes.into_values().find(|node| node.name != "laptop").unwrap().name;
    zone.ok(NAS, &["source", "set", &format!("laptop:{}", path(&zone, "source")), "--node", &nas]);
    zone.ok(NAS, &["backup"]);
    save(&zone, NAS, "live");
    shut_down(&mut zone, NAS);
    zone.start(LAPTOP);
    save(&zone, LAPTOP, "stale");
    let now = jiff::Timestamp::now().to_string();
    let then = ["cat", "latest", &path(&zone, "source/note"), "--at", &now];
    until("the laptop covers that time", || (zone.run(LAPTOP, &then).stdout == b"stale").then_some(()));
    shut_down(&mut zone, LAPTOP);
    let told = zone.run(NAS, &then);
    assert!(told.stdout == b"stale" && text(&told).contains("is from its previous node"), "{}", text(&told));
    assert_eq!(note(&zone, NAS, "latest"), "live");
}

#[test]
fn moments_under_a_secret_that_no_backup_has_come_back_after_a_fire() {
    let mut zone = with_folder_on(NAS);
    let before = state(&zone).zone.unwrap().secret_epoch;
    zone.kill(LAPTOP);
    zone.ok(NAS, &["node", "remove", "laptop", "--yes"]);
    until("the new secret", || (state(&zone).zone.unwrap().secret_epoch > before).then_some(()));
    save(&zone, NAS, "after the removal");
    assert_eq!(note_after_a_fire(&mut zone), "after the removal");
}

#[test]
fn a_damaged_journal_is_replaced_once_a_check_has_found_it() {
    let mut zone = with_folder_on(NAS);
    save(&zone, NAS, "before");
    let damaged = journals(&zone.path("target")).pop().unwrap();
    flip_at(&damaged, 4200);
    let checked = zone.run(NAS, &["check", "--read-data"]);
    assert!(checked.status.code() == Some(5) && text(&checked).contains("journal"), "{}", text(&checked));
    until("it is deleted", || (!damaged.exists()).then_some(()));
    assert_eq!(stored_note(&zone), "before");
    save(&zone, NAS, "after");
    assert_eq!(note_after_a_fire(&mut zone), "after");
}

#[test]
fn a_journal_that_is_gone_from_its_target_is_damage_and_is_replaced() {
    let zone = with_folder_on(NAS);
    save(&zone, NAS, "before");
    until("its record", || state(&zone).waiting_journals().any(|journal| !journal.on.is_empty()).then_some(()));
    assert!(!zone.ok(NAS, &["check"]).contains("on its node too"));
    assert!(zone.ok(LAPTOP, &["check"]).contains("on its node too"));
    journals(&zone.path("target")).iter().for_each(|journal| fs::remove_file(journal).unwrap());
    zone.fails(NAS, &["check"], 5, "is missing from");
    until("a backup has its moments", || (stored_note(&zone) == "before").then_some(()));
    zone.ok(NAS, &["check"]);
}

#[test]
fn the_time_of_an_emptied_journal_is_not_called_covered() {
    const LOST: &str = "no target has a complete journal";
    let mut zone = with_folder(Zone::new(), NAS);
    save(&zone, NAS, "saved");
    let source = state(&zone).sources.into_values().find(|source| source.continuous).unwrap();
    shut_down(&mut zone, NAS);
    let covered = || {
        zone.ok(NAS, &["status", "--all"])
            .lines()
            .find(|line| line.contains("has recovery points from"))
            .map(String::from)
    };
    let before = covered();
    journals(&zone.path("target")).iter().for_each(|journal| fs::write(journal, "").unwrap());
    zone.fails(NAS, &["check"], 5, "journal");
    assert!(before.is_some() && covered() != before, "{before:?}");
    assert!(zone.ok(NAS, &["status", "--all"]).contains(LOST));
    let versions = crate::support::text(&zone.run(NAS, &["versions", &String::from_utf8_lossy(&source.path)]));
    assert!(versions.contains(LOST) && !versions.contains("covered from"), "{versions}");
    zone.ok(NAS, &["backup"]);
    assert!(!zone.ok(NAS, &["status", "--all"]).contains(LOST));
}

#[test]
fn an_evacuation_takes_along_a_journal_that_its_home_has_lost() {
    let mut zone = with_folder_on(LAPTOP);
    save(&zone, LAPTOP, "before the power cut");
    shut_down(&mut zone, LAPTOP);
    journals(&zone.home(LAPTOP)).iter().for_each(|journal| fs::remove_file(journal).unwrap());
    zone.start(LAPTOP);
    save(&zone, LAPTOP, "after it");
    let old = state(&zone).targets.into_values().next().unwrap().name;
    zone.ok(NAS, &["target", "add", &path(&zone, "new"), "--name", "new"]);
    zone.ok(NAS, &["target", "evacuate", &old]);
    until("the fold", || (stored_note(&zone) == "after it").then_some(()));
    until("the removal", || zone.run(NAS, &["target", "remove", &old]).status.success().then_some(()));
}

#[test]
fn a_first_backup_on_a_trip_begins_the_moments() {
    let mut zone = Zone::new();
    zone.join(LAPTOP, "laptop");
    // The daemon cannot make the first backup at home, because the folder is gone by then.
    write_file(&zone.path("source/note"), "first");
    zone.ok(LAPTOP, &["source", "add", &path(&zone, "source"), "--continuous"]);
    fs::remove_dir_all(zone.path("source")).unwrap();
    zone.kill(NAS);
    write_file(&zone.path("source/note"), "first");
    assert_eq!(zone.run(LAPTOP, &["backup"]).status.code(), Some(3));
    save(&zone, LAPTOP, "on the train");
    zone.kill(LAPTOP);
    zone.start(NAS);
    until("the moment is found at home", || (note(&zone, NAS, "latest") == "on the train").then_some(()));
}
