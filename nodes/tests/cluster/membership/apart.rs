//! A zone falls apart, and loses no backup: a laptop travels, the only voter is put back, a disk is cloned.

use std::fs;
use std::path::Path;
use std::process::{Child, Stdio};

use serde_json::Value;

use crate::membership::leaving_nodes::epochs;
use crate::support::{
    Running, Zone, copy_all, ended_with, exits, first_line, flip_at, freeze, last_json, letters, noise, rescue_script,
    sector_files, settled, text, thaw, until, until_or_tell, words_in, write_file,
};

const LAPTOP: usize = 2;
const DAYS: u64 = 5;

fn signal(zone: &Zone, nodes: &[usize], send: fn(&Child)) {
    nodes.iter().for_each(|i| send(zone.up[*i].as_ref().unwrap()));
}

/// Adds a file to the source and deletes an older one. Keeps a copy of the source as `day-N`.
fn work(zone: &Zone, day: u64) {
    let (source, file) = (zone.path("source"), |day| zone.path(&format!("source/{day}")));
    fs::create_dir_all(&source).unwrap();
    fs::write(file(day), noise(day, 300_000)).unwrap();
    day.checked_sub(3).map(file).into_iter().filter(|old| old.exists()).for_each(|old| fs::remove_file(old).unwrap());
    settled(&file(day));
    copy_all(&source, &zone.path(&format!("day-{day}")));
}

fn path(zone: &Zone, name: &str) -> String {
    zone.path(name).to_str().unwrap().to_owned()
}

fn backs_up(zone: &Zone, i: usize, day: u64) -> String {
    work(zone, day);
    zone.json(i, &["backup", &path(zone, "source")])["checkpoint"].as_str().unwrap().to_owned()
}

fn backs_up_aside(zone: &Zone, i: usize, day: u64) -> String {
    work(zone, day);
    let done = zone.run(i, &["--json", "backup", "--tag", "trip"]);
    assert!(
        done.status.code() == Some(3) && text(&done).contains("do not know about this backup yet"),
        "{}",
        text(&done)
    );
    last_json(&done)["checkpoint"].as_str().unwrap().to_owned()
}

fn is_day(zone: &Zone, day: u64, restored: &Path) {
    let below = restored.join(zone.path("source").strip_prefix("/").unwrap());
    let files = |dir: &Path| {
        let mut all: Vec<_> = fs::read_dir(dir).unwrap().map(|f| f.unwrap().path()).collect();
        all.sort();
        all.into_iter().map(|file| (file.file_name().unwrap().to_owned(), fs::read(file).unwrap())).collect::<Vec<_>>()
    };
    assert!(files(&below) == files(&zone.path(&format!("day-{day}"))), "{restored:?} is not day {day}");
}

fn restores(zone: &Zone, i: usize, checkpoint: &str, day: u64) {
    let to = tempfile::tempdir_in(zone.dir.path()).unwrap();
    zone.ok(i, &["restore", checkpoint, "--to", to.path().to_str().unwrap()]);
    is_day(zone, day, to.path());
}

fn checkpoints(zone: &Zone, i: usize) -> Vec<Value> {
    let listed = zone.run(i, &["--json", "checkpoints"]);
    if listed.status.success() { last_json(&listed)["checkpoints"].as_array().unwrap().clone() } else { Vec::new() }
}

#[track_caller]
fn knows(zone: &Zone, i: usize, ids: &[String]) {
    let has_all = |all: &Vec<Value>| ids.iter().all(|id| all.iter().filter(|c| c["id"] == **id).count() == 1);
    until_or_tell(
        "it knows the backups",
        || Some(checkpoints(zone, i)).filter(has_all),
        || text(&zone.run(i, &["status"])),
    );
}

#[track_caller]
fn trouble(zone: &Zone, i: usize, kind: &str, is_there: bool) {
    let status = || text(&zone.run(i, &["--json", "status"]));
    let is_so = |said: &String| said.contains("zoneward.status/1") && said.contains(&format!("\"{kind}\"")) == is_there;
    until_or_tell(kind, || Some(status()).filter(is_so), status);
}

/// The laptop makes a backup on each day of a trip, and the zone forgets and prunes in between. The zone then sleeps.
fn trip() -> (Zone, Vec<String>) {
    let zone = Zone::three();
    write_file(&zone.path("source/stays"), noise(99, 2 << 20));
    (100..105).for_each(|day| drop(backs_up(&zone, LAPTOP, day)));
    let first: Vec<_> = sector_files(&zone.path("target"));
    let mut made = Vec::new();
    for day in 105..105 + DAYS {
        signal(&zone, &[LAPTOP], freeze);
        signal(&zone, &[0, 1], thaw);
        write_file(&zone.path("other/file"), noise(day + 100, 200_000));
        until("the zone backs up", || zone.run(0, &["backup", &path(&zone, "other")]).status.success().then_some(()));
        zone.run(0, &["find", "stays"]);
        knows(&zone, 0, &made);
        let spare = if made.is_empty() { &[][..] } else { &["--keep-tag", "trip"] };
        zone.ok(0, &[&["forget", "--keep-last", "1", "--now", "--apply", "--owner"], spare].concat());
        zone.ok(0, &["prune", "--max-waste", "0", "--apply", "--owner"]);
        signal(&zone, &[0, 1], freeze);
        signal(&zone, &[LAPTOP], thaw);
        let before = sector_files(&zone.path("target"));
        made.push(backs_up_aside(&zone, LAPTOP, day));
        let after = sector_files(&zone.path("target"));
        let added: u64 = after.iter().filter(|f| !before.contains(f)).map(|f| f.metadata().unwrap().len()).sum();
        assert!(before.iter().all(|file| after.contains(file)) && added < 1 << 20, "day {day} added {added} bytes");
    }
    assert!(first.iter().any(|file| !file.exists()), "the zone deleted nothing");
    (zone, made)
}

#[test]
fn five_backups_of_a_trip_restore_when_the_laptop_is_back() {
    let (zone, made) = trip();
    restores(&zone, LAPTOP, "latest", 104 + DAYS);
    trouble(&zone, LAPTOP, "side-backups", true);
    signal(&zone, &[0, 1], thaw);
    trouble(&zone, LAPTOP, "side-backups", false);
    for i in [0, LAPTOP] {
        knows(&zone, i, &made);
        made.iter().zip(105..).for_each(|(id, day)| restores(&zone, i, id, day));
    }
    let next = backs_up(&zone, LAPTOP, 105 + DAYS);
    restores(&zone, LAPTOP, &next, 105 + DAYS);
    zone.ok(0, &["check", "--read-data"]);
}

#[test]
fn five_backups_of_a_trip_restore_when_the_laptop_is_lost_and_also_the_house() {
    let (mut zone, made) = trip();
    zone.kill(LAPTOP);
    let (words, last) = (words_in(&zone.home(0).join("recovery-kit.html")), 104 + DAYS);
    for (home, options, day) in [(7, &[][..], last), (8, &["--no-side"], last - 1)] {
        let (disk, to) = (format!("disk{home}"), format!("fire{home}"));
        copy_all(&zone.path("target"), &zone.path(&disk));
        let (disk, to) = (path(&zone, &disk), path(&zone, &to));
        if let Some(mut script) = rescue_script() {
            let to = format!("{to}.rescued");
            let done =
                script.args(["--target", &disk, "--to", &to]).args(options).env("ZONEWARD_WORDS", &words).output();
            ended_with(0, &done.unwrap());
            is_day(&zone, day, Path::new(&to));
        }
        let mut recover = zone.command(home, &["recover", "--target", &disk, "--only-this-target", "--to", &to]);
        let done = recover.args(options).env("ZONEWARD_PASSPHRASE", &words).output().unwrap();
        assert!(done.status.success(), "{}", text(&done));
        assert_eq!(text(&done).contains("third made an offline backup"), options.is_empty(), "{}", text(&done));
        is_day(&zone, day, Path::new(&to));
    }
    made.iter().zip(105..).for_each(|(id, day)| restores(&zone, 7, id, day));
    signal(&zone, &[0, 1], thaw);
    until("it is removed", || zone.run(0, &["node", "remove", "third", "--yes"]).status.success().then_some(()));
    made.iter().zip(105..).for_each(|(id, day)| restores(&zone, 0, id, day));
}

#[test]
fn a_offline_backup_that_is_cut_at_its_record_is_handed_over_all_the_same() {
    let mut zone = Zone::three();
    backs_up(&zone, LAPTOP, 1);
    for (day, point) in [(2, "record:before:1"), (3, "record:after:1")] {
        (0..2).for_each(|i| zone.kill(i));
        work(&zone, day);
        let cut = zone.command(LAPTOP, &["backup"]).env("ZONEWARD_POINT", point).output().unwrap();
        assert_eq!(cut.status.code(), None, "{point}: {}", text(&cut));
        (0..2).for_each(|i| zone.start(i));
        until("it is adopted", || (checkpoints(&zone, 0).len() as u64 == day).then_some(()));
        trouble(&zone, LAPTOP, "side-backups", false);
        restores(&zone, 0, "latest", day);
    }
}

#[test]
fn a_offline_backup_is_handed_over_while_its_records_are_out_of_reach() {
    let mut zone = Zone::three();
    backs_up(&zone, LAPTOP, 1);
    (0..2).for_each(|i| zone.kill(i));
    let before = sector_files(&zone.path("target"));
    let made = backs_up_aside(&zone, LAPTOP, 2);
    let added = sector_files(&zone.path("target")).into_iter().filter(|file| !before.contains(file));
    fs::remove_file(added.min_by_key(|file| file.metadata().unwrap().len()).unwrap()).unwrap();
    (0..2).for_each(|i| zone.start(i));
    knows(&zone, 0, std::slice::from_ref(&made));
    restores(&zone, 0, &made, 2);
}

/// A zone whose laptop made an offline backup while the only voter was off. Both are off now.
fn with_lost_laptop(prepare: impl FnOnce(&mut Zone)) -> (Zone, String) {
    let mut zone = Zone::two("laptop");
    backs_up(&zone, 1, 1);
    prepare(&mut zone);
    zone.kill(0);
    let made = backs_up_aside(&zone, 1, 2);
    zone.kill(1);
    (zone, made)
}

/// Recovers the zone as node 7, whose key then opens with the passphrase.
fn recover_as_7(zone: &Zone, options: &[&str]) {
    let key = zone.home(0).join("owner-key.json");
    zone.ok(7, &[&["recover", "--target", &path(zone, "target"), "--key", key.to_str().unwrap()], options].concat());
}

/// The first target's entry in the output of `prune --unreferenced --apply`.
fn free_unreferenced(zone: &Zone, i: usize) -> Value {
    zone.json(i, &["prune", "--unreferenced", "--apply"])["targets"][0].clone()
}

#[test]
fn the_sectors_of_an_unfinished_offline_backup_are_not_marked_as_unreferenced() {
    let mut zone = Zone::two("laptop");
    backs_up(&zone, 1, 1);
    zone.kill(0);
    work(&zone, 2);
    let cut = zone.command(1, &["backup"]).env("ZONEWARD_POINT", "record:before:1").output().unwrap();
    assert_eq!(cut.status.code(), None, "{}", text(&cut));
    zone.kill(1);
    zone.start(0);
    let found = free_unreferenced(&zone, 0);
    assert!(found["writer_away"]["sectors"] == 1 && found["unmarked"]["sectors"] == 0, "{found}");
    zone.fails(1, &["prune", "--unreferenced"], 4, "has not imported yet");

    // The same holds for a node that a recovery has left outside the zone.
    zone.kill(0);
    let first = zone.nodes(0).into_iter().find(|node| node["name"] != "laptop").unwrap();
    recover_as_7(&zone, &["--state-only", "--as", first["name"].as_str().unwrap()]);
    zone.ok(7, &["recover", "--finish"]);
    assert_eq!(free_unreferenced(&zone, 7)["writer_away"]["sectors"], 1);
}

#[test]
fn an_offline_backup_that_is_not_adopted_is_not_marked_as_unreferenced() {
    let mut zone = Zone::two("laptop");
    backs_up(&zone, 1, 1);
    zone.kill(0);
    let before = sector_files(&zone.path("target"));
    backs_up_aside(&zone, 1, 2);
    zone.kill(1);
    let added = sector_files(&zone.path("target")).into_iter().filter(|file| !before.contains(file));
    let record = added.min_by_key(|file| file.metadata().unwrap().len()).unwrap();
    recover_as_7(&zone, &["--no-side", "--in-place"]);
    // The backup's sector, its record, and the system sector that the recovery came from.
    let found = free_unreferenced(&zone, 7);
    assert!(found["referenced"]["sectors"] == 3 && found["unmarked"]["sectors"] == 0, "{found}");

    flip_at(&record, 4200);
    zone.fails(7, &["prune", "--unreferenced", "--apply"], 7, "describes an offline backup, is damaged");
}

#[test]
fn an_emptied_state_of_offline_backups_stops_nothing() {
    let (mut zone, made) = with_lost_laptop(|_| {});
    fs::write(zone.home(1).join("side.redb"), "").unwrap();
    assert_eq!(checkpoints(&zone, 1).len(), 1);
    (0..2).for_each(|i| zone.start(i));
    knows(&zone, 1, std::slice::from_ref(&made));
    until("it is deleted", || (!zone.home(1).join("side.redb").exists()).then_some(()));
    restores(&zone, 1, &made, 2);
}

#[test]
fn an_adoption_that_is_cut_goes_on() {
    // The first piece has the backup, and the second one the record's file.
    for point in ["adopt:before:1", "adopt:before:2"] {
        let (mut zone, made) = with_lost_laptop(|_| {});
        let mut up = zone.command(0, &["up", "--listen", "127.0.0.1:0", "--api", "off"]);
        let mut up = Running(up.env("ZONEWARD_POINT", point).stdout(Stdio::null()).spawn().unwrap());
        assert_eq!(until("it is cut", || up.try_wait().unwrap()).code(), None, "{point}");
        zone.start(0);
        knows(&zone, 0, std::slice::from_ref(&made));
        restores(&zone, 0, &made, 2);
    }
}

#[test]
fn the_removal_of_a_silent_device_names_the_targets_that_were_not_searched() {
    let (mut zone, _) = with_lost_laptop(|_| {});
    fs::rename(zone.path("target"), zone.path("drawer")).unwrap();
    zone.start(0);
    let said = || text(&zone.run(0, &["node", "remove", "laptop"]));
    until_or_tell("it warns", || said().contains("not available here: first.").then_some(()), said);
}

#[test]
fn a_recovery_finds_a_offline_backup_under_a_secret_that_its_state_lacks() {
    let mut before = Vec::new();
    let (zone, _) = with_lost_laptop(|zone| {
        copy_all(&zone.path("target"), &zone.path("disk"));
        zone.join(2, "thief");
        until("three votes", || (zone.voters(0) == 3).then_some(()));
        zone.kill(2);
        let remove = || zone.run(0, &["node", "remove", "thief", "--yes"]);
        until_or_tell("it is removed", || remove().status.success().then_some(()), || text(&remove()));
        until("the laptop has a new secret", || (epochs(zone, 1) == 2).then_some(()));
        before = sector_files(&zone.path("target"));
    });
    for file in sector_files(&zone.path("target")).into_iter().filter(|file| !before.contains(file)) {
        let to = zone.path("disk").join(file.strip_prefix(zone.path("target")).unwrap());
        fs::create_dir_all(to.parent().unwrap()).unwrap();
        fs::copy(file, to).unwrap();
    }
    let (disk, to) = (path(&zone, "disk"), path(&zone, "fire"));
    let mut recover = zone.command(7, &["recover", "--target", &disk, "--only-this-target", "--to", &to]);
    exits(0, recover.env("ZONEWARD_PASSPHRASE", words_in(&zone.home(0).join("recovery-kit.html"))));
    is_day(&zone, 2, Path::new(&to));
}

fn aside(zone: &Zone, args: &[&str]) -> String {
    let done = zone.run(1, &[&["--json", "backup"], args].concat());
    assert!(
        done.status.code() == Some(3) && text(&done).contains("do not know about this backup yet"),
        "{}",
        text(&done)
    );
    last_json(&done)["checkpoint"].as_str().unwrap().to_owned()
}

/// A folder with one file.
fn folder(zone: &Zone, name: &str) -> String {
    fs::create_dir(zone.path(name)).unwrap();
    fs::write(zone.path(name).join("file"), name).unwrap();
    path(zone, name)
}

/// Gives the folders that the rescue script and `recover` fill from a copy of the target.
fn after_a_fire(zone: &Zone, home: usize) -> Vec<std::path::PathBuf> {
    let words = words_in(&zone.home(0).join("recovery-kit.html"));
    let [disk, rescued, recovered] = ["disk", "rescued", "recovered"].map(|name| zone.path(&format!("{name}{home}")));
    copy_all(&zone.path("target"), &disk);
    let mut recover = zone.command(home, &["recover", "--only-this-target"]);
    recover.env("ZONEWARD_PASSPHRASE", &words);
    let ways = rescue_script().map(|script| (script, rescued)).into_iter().chain([(recover, recovered)]);
    ways.map(|(mut way, to)| {
        exits(0, way.arg("--target").arg(&disk).arg("--to").arg(&to).env("ZONEWARD_WORDS", &words));
        to
    })
    .collect()
}

#[test]
fn the_targets_are_searched_for_the_first_backup_of_a_device_without_a_source() {
    let mut zone = Zone::new();
    zone.ok(0, &["backup", &folder(&zone, "other")]);
    zone.join(1, "laptop");
    until("both have started", || {
        (0..2).all(|i| !zone.ok(i, &["node", "ls"]).contains("not started yet")).then_some(())
    });
    zone.catch_up(1, 0);
    zone.kill(0);
    work(&zone, 1);
    aside(&zone, &[&path(&zone, "source")]);
    zone.kill(1);
    // A daemon searches each target that it has at its start, whoever is silent.
    fs::rename(zone.path("target"), zone.path("drawer")).unwrap();
    zone.start(0);
    let said = || text(&zone.run(0, &["node", "remove", "laptop"]));
    until_or_tell("it warns", || said().contains("not available here: first.").then_some(()), said);
}

#[test]
fn offline_backups_are_adopted_before_their_target_is_removed() {
    let (mut zone, early) = with_lost_laptop(|_| {});
    let before = sector_files(&zone.path("target"));
    zone.start(1);
    let made = backs_up_aside(&zone, 1, 3);
    zone.kill(1);
    // These files arrive after the search that the NAS makes at its start.
    let late = sector_files(&zone.path("target")).into_iter().filter(|file| !before.contains(file));
    let late: Vec<_> = late.enumerate().map(|(i, file)| (file, zone.path(&format!("late{i}")))).collect();
    late.iter().for_each(|(file, held)| fs::rename(file, held).unwrap());
    zone.start(0);
    knows(&zone, 0, &[early]);
    for (file, held) in &late {
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::rename(held, file).unwrap();
    }
    assert!(!zone.run(0, &["target", "remove", "first"]).status.success(), "it has the only copies");
    assert!(checkpoints(&zone, 0).iter().any(|c| c["id"] == *made));
    restores(&zone, 0, &made, 3);
}

#[test]
fn a_source_that_has_moved_takes_no_offline_backup_of_another_one_with_it() {
    let mut zone = Zone::two("laptop");
    let photos = folder(&zone, "photos");
    zone.ok(1, &["backup", &photos]);
    backs_up(&zone, 1, 1);
    zone.kill(1);
    let nas = zone.nodes(0).into_iter().find(|n| n["name"] != "laptop").unwrap();
    zone.ok(0, &["source", "set", &photos, "--node", nas["name"].as_str().unwrap()]);
    zone.ok(0, &["backup", &photos]);
    zone.kill(0);
    zone.start(1);
    fs::write(zone.path("photos/false"), "not the laptop's any more").unwrap();
    let made = backs_up_aside(&zone, 1, 2);
    zone.kill(1);
    for to in after_a_fire(&zone, 7) {
        is_day(&zone, 2, &to);
        assert_eq!(fs::read_dir(to.join(&photos[1..])).unwrap().count(), 1);
    }
    zone.start(0);
    knows(&zone, 0, std::slice::from_ref(&made));
    restores(&zone, 0, &made, 2);
}

#[test]
fn a_recovery_has_the_offline_backups_of_a_source_that_no_head_tells_of() {
    let mut zone = Zone::two("laptop");
    let other = folder(&zone, "other");
    zone.ok(1, &["backup", &other]);
    work(&zone, 1);
    zone.ok(1, &["source", "add", &path(&zone, "source")]);
    // So the source is older than the last thing that the laptop hears.
    zone.ok(1, &["source", "set", &other, "--priority", "1"]);
    zone.kill(0);
    aside(&zone, &[]);
    fs::write(zone.path("other/later"), "later").unwrap();
    aside(&zone, &[&other]);
    zone.kill(1);
    after_a_fire(&zone, 7).iter().for_each(|to| is_day(&zone, 1, to));
}

#[test]
fn the_offline_backups_of_a_device_that_counts_as_broken_are_found() {
    let mut zone = Zone::two("laptop");
    backs_up(&zone, 1, 1);
    zone.kill(1);
    zone.ok(0, &["node", "mark-faulty", "laptop"]);
    zone.ok(0, &["backup", &folder(&zone, "other")]);
    zone.kill(0);
    zone.start(1);
    backs_up_aside(&zone, 1, 2);
    zone.kill(1);
    after_a_fire(&zone, 7).iter().for_each(|to| is_day(&zone, 2, to));
}

#[test]
fn schedules_go_on_while_the_only_voter_is_off() {
    let mut zone = Zone::two("laptop");
    zone.ok(1, &["schedule", "set", "often", "--cron", "* * * * *"]);
    backs_up(&zone, 1, 1);
    zone.kill(0);
    zone.kill(1);
    work(&zone, 2);
    let mut up = zone.command(1, &["--json", "up", "--listen", "127.0.0.1:0", "--api", "off"]);
    let _up = Running(up.env("ZONEWARD_TEST_DAY_MS", "12000").stdout(Stdio::null()).spawn().unwrap());
    let finds = |i| zone.run(i, &["cat", "latest", &path(&zone, "source/2")]).status.success().then_some(());
    // The schedule's minute may have just begun.
    let begun = std::time::Instant::now();
    until("its minute has come", || finds(1).or((begun.elapsed().as_secs() > 40).then_some(())));
    until_or_tell("the laptop is backed up", || finds(1), || text(&zone.run(1, &["status"])));
    let (_nas, _) = first_line(&mut zone.command(0, &["--json", "up", "--listen", "127.0.0.1:0", "--api", "off"]));
    until("the NAS knows that", || finds(0));
    restores(&zone, 0, "latest", 2);
}

#[test]
fn a_fork_is_seen_on_both_sides_and_a_reunion_keeps_all_backups() {
    // The device that was put back reunites, or the one that saw more.
    for chooser in [0, 1] {
        let mut zone = Zone::two("laptop");
        let mut made = vec![backs_up(&zone, 1, 1)];
        signal(&zone, &[0], freeze);
        copy_all(&zone.home(0), &zone.home(9));
        signal(&zone, &[0], thaw);
        made.extend([2, 3].map(|day| backs_up(&zone, 1, day)));
        zone.kill(0);
        fs::remove_dir_all(zone.home(0)).unwrap();
        fs::rename(zone.home(9), zone.home(0)).unwrap();
        zone.start(0);
        (0..2).for_each(|i| trouble(&zone, i, "zone-forked", true));
        made.push(backs_up_aside(&zone, 1, 4));
        assert!(zone.ok(chooser, &["zone", "reunite"]).contains("nothing was changed"));
        zone.kill(chooser);
        zone.ok(chooser, &["zone", "reunite", "--apply"]);
        zone.start(chooser);
        for i in 0..2 {
            knows(&zone, i, &made);
            trouble(&zone, i, "zone-forked", false);
        }
        made.push(backs_up(&zone, 1, 5));
        knows(&zone, 0, &made);
        made.iter().zip(1..).for_each(|(id, day)| restores(&zone, 0, id, day));
        zone.restores(1, "latest", "out", &zone.path("source"));
    }
}

#[test]
fn a_clone_that_restarts_does_not_push_out_the_original_and_all_devices_name_it() {
    let mut zone = Zone::three();
    backs_up(&zone, LAPTOP, 1);
    zone.kill(LAPTOP);
    copy_all(&zone.home(LAPTOP), &zone.home(9));
    zone.start(LAPTOP);
    backs_up(&zone, LAPTOP, 2);
    for _ in 0..3 {
        let mut up = zone.command(9, &["up", "--listen", "127.0.0.1:0", "--api", "off"]);
        let _clone = Running(up.stdout(Stdio::null()).spawn().unwrap());
        until("the clone is refused", || {
            text(&zone.run(9, &["status"])).contains("has detected another machine").then_some(())
        });
        (0..3).for_each(|i| trouble(&zone, i, "device-doubled", true));
    }
    let made = backs_up(&zone, LAPTOP, 3);
    restores(&zone, LAPTOP, &made, 3);
}

#[ignore = "slow"]
#[test]
fn corruption_on_a_trip_is_shown_and_undone_by_the_offline_backups() {
    let zone = Zone::three();
    let source = zone.path("source");
    work(&zone, 0);
    letters::write(&source);
    backs_up(&zone, LAPTOP, 1);
    signal(&zone, &[0, 1], freeze);
    fs::write(source.join("0.txt"), "written on the trip").unwrap();
    backs_up_aside(&zone, LAPTOP, 2);
    letters::ruin(&source, 0..30);
    let corrupted = backs_up_aside(&zone, LAPTOP, 3);
    trouble(&zone, LAPTOP, "sudden-change", true);
    let done = zone.run(LAPTOP, &["undo", "--apply"]);
    assert!(
        done.status.code() == Some(3) && text(&done).contains("while the other nodes are reachable"),
        "{}",
        text(&done)
    );
    assert_eq!(fs::read_to_string(source.join("0.txt")).unwrap(), "written on the trip");
    assert_eq!(letters::readable(&source), 99);
    signal(&zone, &[0, 1], thaw);
    knows(&zone, 0, &[corrupted]);
    trouble(&zone, LAPTOP, "side-backups", false);
    zone.ok(LAPTOP, &["undo", "--apply"]);
    trouble(&zone, 0, "sudden-change", false);
}
