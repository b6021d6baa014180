//! A zone of devices that are off, removed, or without a target: none of them holds up another, and no folder is stored
//! as another device's.

use std::fs;
use std::net::UdpSocket;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use serde_json::Value;

use crate::storage::borrowed_targets::{uses_through, with_one_disk};
use crate::support::{Running, Zone, ends, text, until, write_file};

/// A folder with one file, which is a source of this node alone.
pub fn own(zone: &Zone, i: usize, more: &[&str]) -> PathBuf {
    let dir = zone.path(&format!("of{i}"));
    write_file(&dir.join("first"), format!("of device {i}"));
    zone.ok(i, &[&["source", "add", dir.to_str().unwrap(), "--copies", "1"], more].concat());
    dir
}

/// A file's content in the newest checkpoint.
fn stored(zone: &Zone, i: usize, file: &Path) -> Option<String> {
    let o = zone.run(i, &["cat", "latest", file.to_str().unwrap()]);
    o.status.success().then(|| String::from_utf8(o.stdout).unwrap())
}

pub fn holds(zone: &Zone, i: usize, file: &Path) -> Option<()> {
    (stored(zone, i, file) == fs::read_to_string(file).ok()).then_some(())
}

/// For which devices a backup says that it does not wait, each with the reason.
pub fn waiting(made: &Value) -> Vec<(&str, &str)> {
    let all = made["waiting"].as_array().unwrap().iter();
    all.map(|w| (w["device"].as_str().unwrap(), w["why"].as_str().unwrap())).collect()
}

pub fn background(zone: &Zone, i: usize, args: &[&str]) -> Running {
    Running(zone.command(i, args).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap())
}

/// A command before a source that says that it runs, and ends when it may, or when its test is over.
pub fn held(zone: &Zone, name: &str) -> (String, PathBuf, PathBuf) {
    let (runs, may) = (zone.path(&format!("{name}-runs")), zone.path(&format!("{name}-may")));
    let (r, m) = (runs.display(), may.display());
    (format!("touch {r}; until [ -e {m} ] || [ ! -e {r} ]; do sleep 0.1; done"), runs, may)
}

#[test]
fn devices_that_are_off_hold_up_nobody_and_are_backed_up_when_they_are_back() {
    let mut zone = Zone::two("laptop");
    zone.join(2, "desktop");
    let dirs: Vec<PathBuf> = (0..3).map(|i| own(&zone, i, &[])).collect();
    // A checkpoint for each device: the newest holds them all.
    let made = zone.json(1, &["backup"]);
    assert_eq!((made["complete"].as_bool(), made["sources"].as_array().unwrap().len()), (Some(true), 3), "{made}");
    assert!(waiting(&made).is_empty() && made["seq"].as_u64() >= Some(3), "{made}");
    dirs.iter().for_each(|d| holds(&zone, 0, &d.join("first")).unwrap());

    until("three votes", || (zone.voters(0) == 3).then_some(()));
    zone.kill(1);
    for day in ["monday", "tuesday"] {
        fs::write(dirs[0].join(day), day).unwrap();
        let made = zone.json(0, &["backup"]);
        assert_eq!((made["complete"].as_bool(), waiting(&made)), (Some(true), vec![("laptop", "off")]), "{made}");
        holds(&zone, 0, &dirs[0].join(day)).unwrap();
    }
    // Monday's backup may have begun a checkpoint for the laptop, which had only just gone. That one has read nothing.
    let said = zone.ok(0, &["backup"]);
    assert!(said.contains("laptop is offline: will be backed up when it is online again"), "{said}");
    fs::write(dirs[1].join("travel"), "seen much").unwrap();
    zone.start(1);
    until("it is backed up by itself", || holds(&zone, 0, &dirs[1].join("travel")));

    // For one that is taken out, by a word or for good, nobody waits either.
    zone.ok(0, &["node", "standby", "laptop"]);
    let made = zone.json(0, &["backup"]);
    assert_eq!(waiting(&made), [("laptop", "standby")], "{made}");
    zone.ok(0, &["node", "remove", "laptop", "--yes"]);
    ends(&zone.run(0, &["--json", "backup"]), 0, "nobody");
    holds(&zone, 0, &dirs[1].join("travel")).unwrap();
}

#[test]
fn a_backup_stops_waiting_for_a_device_that_dies_at_work() {
    let mut zone = Zone::two("laptop");
    zone.join(2, "desktop");
    until("three votes", || (zone.voters(0) == 3).then_some(()));
    let (before, runs, may) = held(&zone, "hook");
    let laptop = own(&zone, 1, &["--before", &before]);
    let desktop = own(&zone, 2, &[]);
    // The first device has nothing of its own.
    let asks = background(&zone, 0, &["--json", "backup"]);
    until("the laptop is at work", || runs.exists().then_some(()));
    zone.kill(1);
    fs::write(desktop.join("new"), "later").unwrap();
    let made = zone.json(2, &["backup"]);
    assert_eq!((made["complete"].as_bool(), waiting(&made)), (Some(true), vec![("laptop", "off")]), "{made}");
    holds(&zone, 2, &desktop.join("new")).unwrap();
    // Only its open checkpoint will go on, so no backup of another kind is promised.
    let said = zone.ok(2, &["backup", "--full"]);
    assert!(said.contains("this request was not queued") && !said.contains("when it is online again"), "{said}");
    ends(&asks.wait_with_output(), 0, "laptop");
    fs::write(&may, "").unwrap();
    zone.start(1);
    until("it is backed up by itself", || holds(&zone, 0, &laptop.join("first")));
}

#[test]
fn a_backup_begun_during_another_holds_the_files_written_before_it() {
    let zone = Zone::two("laptop");
    let (before, runs, may) = held(&zone, "hook");
    let quick = own(&zone, 0, &["--priority", "20"]);
    let slow = own(&zone, 1, &["--before", &before]);
    let one = background(&zone, 1, &["--json", "backup"]);
    until("the first has begun", || runs.exists().then_some(()));
    // Two at once, while another is being made.
    fs::write(quick.join("dump"), "all of it").unwrap();
    fs::write(slow.join("dump"), "all of that").unwrap();
    let others = [0, 1].map(|i| background(&zone, i, &["--json", "backup"]));
    fs::write(&may, "").unwrap();
    for (i, asked) in others.into_iter().enumerate() {
        let o = asked.wait_with_output();
        assert!(o.status.success(), "{}", text(&o));
        // On a slow machine, a command may stop waiting for the other device. Then it says so.
        let made: Value =
            serde_json::from_slice(o.stdout.trim_ascii_end().rsplit(|b| *b == b'\n').next().unwrap()).unwrap();
        for (of, dir) in [&quick, &slow].into_iter().enumerate() {
            let excused = of != i && waiting(&made).iter().any(|(_, why)| *why == "busy");
            assert!(excused || holds(&zone, i, &dir.join("dump")).is_some(), "{made}");
        }
    }
    assert!(one.wait_with_output().status.success());
}

#[test]
fn a_device_reaches_no_target_only_while_no_device_has_one() {
    let zone = with_one_disk(&["laptop"]);
    let (nas, laptop) = (own(&zone, 0, &[]), own(&zone, 1, &[]));
    let made = zone.json(0, &["backup"]);
    assert!(made["complete"] == true && waiting(&made).is_empty(), "{made}");
    [&nas, &laptop].iter().for_each(|d| holds(&zone, 0, &d.join("first")).unwrap());
    fs::rename(zone.path("own0/usb"), zone.path("drawer")).unwrap();
    until("the laptop misses the disk", || (!uses_through(&zone, 1, 0)).then_some(()));
    fs::write(laptop.join("new"), "later").unwrap();
    let here = zone.run(1, &["backup"]);
    assert_eq!(here.status.code(), Some(3), "{}", text(&here));
    assert!(text(&here).contains("laptop cannot reach any target"), "{}", text(&here));
    fs::rename(zone.path("drawer"), zone.path("own0/usb")).unwrap();
    until("it is backed up by itself", || holds(&zone, 0, &laptop.join("new")));
}

#[test]
fn a_schedule_of_a_device_that_is_off_waits_and_one_of_a_device_without_a_target_runs() {
    let mut zone = with_one_disk(&["laptop", "desktop"]);
    until("three votes", || (zone.voters(0) == 3).then_some(()));
    let (laptop, desktop) = (own(&zone, 1, &[]), own(&zone, 2, &[]));
    zone.kill(2);
    until("the zone misses the desktop", || {
        let made = zone.run(0, &["backup", desktop.to_str().unwrap(), "--node", "desktop"]);
        text(&made).contains("desktop is offline").then_some(())
    });
    for (name, source) in [("a", &desktop), ("b", &laptop)] {
        let of = ["--source", source.to_str().unwrap(), "--idle-wait", "0"];
        zone.ok(0, &[&["schedule", "set", name, "--cron", "* * * * *"][..], &of].concat());
    }
    until("the next minute has come", || holds(&zone, 0, &laptop.join("first")));
    let first = until("the other is due and waits for a node", || {
        let all = zone.json(0, &["schedule", "ls"])["schedules"].as_array().unwrap().clone();
        all.into_iter().find(|s| s["name"] == "a" && s["state"] == "waits" && s["why"] == "nodes")
    });
    // Nothing was begun for it in vain.
    assert!(first["begun"].is_null(), "{first}");
}

#[test]
fn no_folder_is_stored_as_another_devices() {
    let mut zone = Zone::two("laptop");
    let (nas, laptop) = (own(&zone, 0, &[]), own(&zone, 1, &[]));
    let path = laptop.to_str().unwrap();
    zone.ok(0, &["backup"]);
    zone.fails(0, &["backup", path, "--node", "laptop", "--dry-run"], 4, "ZW-1423");
    fs::write(laptop.join("new"), "by name").unwrap();
    zone.ok(0, &["backup", path, "--node", "laptop"]);
    holds(&zone, 0, &laptop.join("new")).unwrap();
    zone.kill(1);
    zone.fails(0, &["backup", path, "--node", "laptop"], 3, "laptop is offline");
    // Nor without a daemon, when nobody could ask the other.
    let address = zone.nodes(0).iter().find(|n| n["this"] == true).unwrap()["address"].as_str().unwrap().to_owned();
    zone.kill(0);
    // Nobody else gets it meanwhile.
    let kept = UdpSocket::bind(&address).unwrap();
    let was = stored(&zone, 0, &laptop.join("first"));
    fs::write(laptop.join("first"), "of the first device by now").unwrap();
    fs::write(nas.join("new"), "new").unwrap();
    let made = zone.json(0, &["backup"]);
    assert_eq!((made["complete"].as_bool(), waiting(&made)), (Some(true), vec![("laptop", "unasked")]), "{made}");
    assert_eq!(stored(&zone, 0, &laptop.join("first")), was);
    holds(&zone, 0, &nas.join("new")).unwrap();
    // The earlier request is remembered.
    fs::write(laptop.join("first"), "of the laptop again").unwrap();
    drop(kept);
    zone.start_at(0, &address);
    zone.start(1);
    until("it is backed up by itself", || holds(&zone, 0, &laptop.join("first")));
}

#[test]
fn without_most_votes_a_backup_names_the_devices_that_are_off() {
    let mut zone = Zone::three();
    let dir = own(&zone, 0, &[]);
    [1, 2].iter().for_each(|i| zone.kill(*i));
    // Right after, nobody knows yet: the answer is that there was none.
    let said = until("the zone misses them", || {
        let o = zone.run(0, &["backup"]);
        assert!(matches!(o.status.code(), Some(1 | 3)), "{}", text(&o));
        Some(text(&o)).filter(|said| said.contains("do not know about this backup yet"))
    });
    assert!(said.contains("second") && said.contains("third"), "{said}");
    zone.fails(0, &["backup", dir.to_str().unwrap(), "--copies", "1"], 1, "ZW-2031");
    zone.start(1);
    until("two of three are enough", || zone.run(0, &["backup"]).status.success().then_some(()));
    holds(&zone, 0, &dir.join("first")).unwrap();
}

#[test]
fn the_finished_sources_of_a_dead_device_are_stored_when_it_is_given_up() {
    let mut zone = Zone::two("laptop");
    let (before, runs, _) = held(&zone, "hook");
    own(&zone, 1, &["--before", &before]);
    // A source that wants more copies is packed first.
    let early = zone.path("early");
    fs::write(&early, "stored in time").unwrap();
    zone.ok(1, &["source", "add", early.to_str().unwrap(), "--copies", "2"]);
    let _asks = background(&zone, 1, &["backup"]);
    until("the laptop is at its second source", || runs.exists().then_some(()));
    // This asks the laptop for its feature level.
    zone.nodes(0);
    zone.kill(1);
    let mine = own(&zone, 0, &[]);
    let made = zone.json(0, &["backup"]);
    assert_eq!(waiting(&made), [("laptop", "off")], "{made}");
    holds(&zone, 0, &mine.join("first")).unwrap();
    assert_eq!(stored(&zone, 0, &early), None, "its checkpoint stays open");
    zone.ok(0, &["node", "remove", "laptop", "--yes"]);
    until("its checkpoint is closed", || holds(&zone, 0, &early));
}

#[test]
fn a_daemon_sweeps_its_indexes_without_a_command() {
    let mut zone = Zone::new();
    zone.kill(0);
    let catalogs = zone.home(0).join("catalogs");
    fs::create_dir_all(&catalogs).unwrap();
    // Only the sweep deletes an index that names no layer.
    let index = catalogs.join("stale.idx");
    fs::write(&index, "names").unwrap();
    zone.start(0);
    until("the index is gone", || (!index.exists()).then_some(()));
}
