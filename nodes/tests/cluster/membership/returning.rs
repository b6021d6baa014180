//! A device comes back: after all others were replaced, or with a state that is damaged or old.

use std::fs;
use std::process::Stdio;

use crate::support::{Running, Zone, copy_all, fill_round, text, until, until_or_tell};

fn address(zone: &Zone, of: usize) -> String {
    let is_this = |n: &serde_json::Value| n["this"] == true && n["address"] != "";
    until("its address is known", || zone.nodes(of).into_iter().find(is_this))["address"].as_str().unwrap().to_owned()
}

fn backs_up(zone: &Zone, i: usize, round: u8) {
    fill_round(&zone.path("source"), round);
    zone.ok(i, &["backup", zone.path("source").to_str().unwrap()]);
}

/// Starts a daemon that may never be up.
fn begin(zone: &Zone, i: usize) -> Running {
    let mut up = zone.command(i, &["up", "--listen", "127.0.0.1:0", "--api", "off"]);
    Running(up.stdout(Stdio::null()).spawn().unwrap())
}

/// Waits until `status` says something, and returns all that it says.
#[track_caller]
fn says(zone: &Zone, i: usize, words: &str) -> String {
    let status = || text(&zone.run(i, &["status"]));
    until_or_tell(words, || Some(status()).filter(|said| said.contains(words)), status)
}

/// Kills a node once its state directory has noted where all others are.
fn kill_when_known(zone: &mut Zone, i: usize) {
    let others: Vec<String> = (0..zone.up.len()).filter(|o| *o != i).map(|o| address(zone, o)).collect();
    let known = || fs::read_to_string(zone.home(i).join("known.json")).ok();
    until("the others are noted", || known().filter(|known| others.iter().all(|at| known.contains(at))));
    zone.kill(i);
}

fn damage(zone: &Zone, i: usize) {
    let path = zone.home(i).join("zone.redb");
    let mut bytes = fs::read(&path).unwrap();
    bytes[4096..].fill(0);
    fs::write(path, bytes).unwrap();
}

/// Takes an image of the stopped third node, starts that so often, and leaves it running.
fn image_before(zone: &mut Zone, starts: u8) {
    kill_when_known(zone, 2);
    copy_all(&zone.home(2), &zone.home(9));
    for round in 1..=starts {
        zone.up[2] = None;
        zone.start(2);
        backs_up(zone, 2, round);
    }
}

#[test]
fn a_device_that_was_off_meets_the_one_that_replaced_all_that_it_knew() {
    let mut zone = Zone::two("laptop");
    backs_up(&zone, 1, 1);
    let at = address(&zone, 1);
    zone.kill(1);
    zone.ok(
        0,
        &["node", "rename", zone.nodes(0).iter().find(|n| n["this"] == true).unwrap()["id"].as_str().unwrap(), "old"],
    );
    // A past that takes several messages.
    let patterns: String = (0..2000).map(|n| format!("pattern-{n:0100}\n")).collect();
    fs::write(zone.path("patterns"), patterns).unwrap();
    fill_round(&zone.path("other"), 1);
    zone.ok(
        0,
        &["backup", zone.path("other").to_str().unwrap(), "--exclude-from", zone.path("patterns").to_str().unwrap()],
    );
    zone.join(2, "new");
    zone.ok(2, &["node", "replace", "old", "new"]);
    zone.kill(0);
    zone.start_at(1, &at);
    zone.catch_up(1, 2);
    backs_up(&zone, 1, 2);
    zone.catch_up(2, 1);
    zone.restores(2, "latest", "out", &zone.path("source"));
    // A device that joins now goes through a past in which the one that invites it is unknown.
    zone.kill(1);
    let (code, _stays) = zone.invite(2, "later", &[]);
    zone.ok(3, &["join", &code]);
    let _up = begin(&zone, 3);
    until("it has the state", || zone.run(3, &["node", "ls"]).status.success().then_some(()));
    zone.catch_up(3, 2);
}

#[test]
fn a_damaged_empty_or_missing_state_is_refetched_wherever_that_is_cut() {
    let mut zone = Zone::three();
    backs_up(&zone, 2, 1);
    let path = zone.home(2).join("zone.redb");
    for round in 2..5 {
        kill_when_known(&mut zone, 2);
        match round {
            2 => damage(&zone, 2),
            3 => fs::write(&path, "").unwrap(),
            _ => fs::remove_file(&path).unwrap(),
        }
        let said = text(&zone.run(2, &["status"]));
        assert!(said.contains("start the daemon to fetch the state") && !said.contains("recover"), "{round}: {said}");
        for point in ["refetch:before:1", "refetch:after:1"].into_iter().filter(|_| round == 2) {
            let mut up = zone.command(2, &["up", "--listen", "127.0.0.1:0", "--api", "off"]);
            let cut = up.env("ZONEWARD_POINT", point).output().unwrap();
            assert_eq!(cut.status.code(), None, "{point}: {}", text(&cut));
        }
        zone.start(2);
        backs_up(&zone, 2, round);
    }
    // Its vote counts again.
    zone.kill(0);
    backs_up(&zone, 2, 5);
    zone.restores(2, "latest", "out", &zone.path("source"));
    assert_eq!(zone.json(2, &["checkpoints"])["checkpoints"].as_array().unwrap().len(), 5);
}

#[test]
fn an_old_image_or_an_old_state_alone_is_replaced_by_the_zones_state() {
    // After one start, the image shows the number of that start once more.
    for (starts, is_whole) in [(2, true), (1, true), (1, false)] {
        let mut zone = Zone::three();
        image_before(&mut zone, starts);
        zone.kill(2);
        if is_whole {
            fs::remove_dir_all(zone.home(2)).unwrap();
            fs::rename(zone.home(9), zone.home(2)).unwrap();
        } else {
            fs::rename(zone.home(9).join("zone.redb"), zone.home(2).join("zone.redb")).unwrap();
        }
        zone.start(2);
        let count = || zone.run(2, &["--json", "checkpoints"]);
        let knows = |o: &std::process::Output| {
            o.status.success()
                && crate::support::last_json(o)["checkpoints"].as_array().unwrap().len() == usize::from(starts)
        };
        until_or_tell("it has the newer state", || Some(count()).filter(knows), || text(&zone.run(2, &["status"])));
        backs_up(&zone, 2, 3);
        zone.restores(2, "latest", "out", &zone.path("source"));
    }
}

#[test]
fn an_old_copy_of_a_running_device_stays_out_until_a_person_restarts_it() {
    let mut zone = Zone::three();
    image_before(&mut zone, 2);
    let copy = begin(&zone, 9);
    let said = says(&zone, 9, "has detected another machine");
    assert!(!said.contains("recover"), "{said}");
    // The original keeps its place, also over a restart.
    zone.kill(2);
    zone.start(2);
    backs_up(&zone, 2, 3);
    assert!(text(&zone.run(9, &["backup"])).contains("has detected another machine"));
    zone.kill(2);
    drop(copy);
    zone.start(9);
    backs_up(&zone, 9, 4);
}

#[test]
fn without_a_majority_of_the_others_a_damaged_device_names_the_one_that_can_go_on() {
    let mut zone = Zone::three();
    let at = [0, 1].map(|i| address(&zone, i));
    kill_when_known(&mut zone, 2);
    damage(&zone, 2);
    (0..2).for_each(|i| zone.kill(i));
    let _waits = begin(&zone, 2);
    says(&zone, 2, "no other node responds");
    zone.start_at(1, &at[1]);
    let said = says(&zone, 2, "run this on second");
    assert!(!said.contains("recover --target"), "{said}");
    zone.start_at(0, &at[0]);
    until("it has a state", || zone.run(2, &["node", "ls"]).status.success().then_some(()));
    backs_up(&zone, 2, 1);
}

#[test]
fn a_device_that_was_given_up_takes_no_work_again() {
    let mut zone = Zone::three();
    zone.ok(0, &["node", "mark-faulty", "second"]);
    zone.ok(0, &["node", "mark-faulty", "second", "--undo"]);
    (0..3).for_each(|i| zone.kill(i));
    zone.ok(2, &["zone", "recover-quorum", "--confirm", "home"]);
    for has_daemon in [false, true] {
        if has_daemon {
            zone.start(2);
        }
        zone.fails(2, &["node", "mark-faulty", "second", "--undo"], 4, "ZW-2072");
    }
}

#[test]
fn a_home_that_is_behind_or_removed_is_not_advised_to_write_over_the_zone() {
    let mut zone = Zone::two("second");
    backs_up(&zone, 1, 1);
    zone.kill(1);
    fill_round(&zone.path("other"), 1);
    zone.ok(0, &["backup", zone.path("other").to_str().unwrap()]);
    let behind = text(&zone.run(1, &["backup"]));
    assert!(behind.contains("ZW-2035"), "{behind}");
    zone.ok(0, &["node", "remove", "second", "--yes"]);
    zone.start(1);
    assert!(!zone.up[1].as_mut().unwrap().wait().unwrap().success());
    let removed = text(&zone.run(1, &["backup"]));
    assert!(removed.contains("this node was removed") && !removed.contains("recover"), "{removed}");
}
