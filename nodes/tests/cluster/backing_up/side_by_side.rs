//! Backups of several devices at once: a long or interrupted one holds up nobody, and keeps its work.

use std::collections::BTreeSet;
use std::fs;

use serde_json::json;
use zoneward::daemon::client::DaemonClient;
use zoneward_sectors::ids::SectorId;

use crate::membership::devices::{background, held, holds, own, waiting};
use crate::support::{Zone, ends, noise, text, until};

/// The sealed sectors with content, as the first node knows them.
fn sealed(zone: &Zone) -> BTreeSet<SectorId> {
    let state = DaemonClient::connect(&zone.home(0)).unwrap().state(None).unwrap().unwrap();
    state.sectors.values().filter(|s| s.is_sealed() && !s.system).map(|s| s.id).collect()
}

#[test]
fn short_backups_end_beside_a_long_one_which_then_holds_them_all() {
    let zone = Zone::two("laptop");
    let (before, runs, may) = held(&zone, "hook");
    let (nas, laptop) = (own(&zone, 0, &[]), own(&zone, 1, &["--before", &before]));
    let long = background(&zone, 1, &["--json", "backup", laptop.to_str().unwrap()]);
    until("the laptop is at work", || runs.exists().then_some(()));
    let made = zone.json(0, &["backup"]);
    assert_eq!((&made["seq"], waiting(&made)), (&json!(2), vec![("laptop", "busy")]), "{made}");
    let status: serde_json::Value = serde_json::from_slice(&zone.run(0, &["--json", "status"]).stdout).unwrap();
    assert!(status["running"].is_null() && status["running_all"][0]["devices"] == json!(["laptop"]), "{status}");
    assert_eq!(zone.json(0, &["backup", "--stop"])["stopped"], json!([]));
    fs::write(&may, "").unwrap();
    ends(&long.wait_with_output(), 0, "\"seq\":3");
    [&nas, &laptop].iter().for_each(|d| holds(&zone, 1, &d.join("first")).unwrap());

    [&may, &runs].iter().for_each(|file| fs::remove_file(file).unwrap());
    let stopped = background(&zone, 1, &["backup", laptop.to_str().unwrap()]);
    until("the laptop is at work again", || runs.exists().then_some(()));
    assert_eq!(zone.json(0, &["backup", "--stop", laptop.to_str().unwrap()])["stopped"][0]["seq"], 4);
    let stopped = stopped.wait_with_output();
    assert!(!stopped.status.success() && text(&stopped).contains("cancelled"), "{}", text(&stopped));
}

#[test]
fn a_killed_device_holds_up_nothing_and_goes_on_in_the_middle_of_a_file() {
    let mut zone = Zone::two("laptop");
    let (nas, laptop) = (own(&zone, 0, &[]), own(&zone, 1, &[]));
    zone.ok(0, &["backup"]);
    let old = sealed(&zone);
    fs::write(laptop.join("film"), noise(1, 13 << 20)).unwrap();
    zone.ok(0, &["schedule", "limit", "--window", "00:00-24:00", "--upload", "2MiB"]);
    // A source with fewer copies is packed later. It keeps the checkpoint open however late the kill comes.
    let (before, _, may) = held(&zone, "hook");
    let late = zone.path("late");
    fs::write(&late, "late").unwrap();
    zone.ok(1, &["source", "add", late.to_str().unwrap(), "--copies", "1", "--before", &before]);
    zone.ok(1, &["source", "set", laptop.to_str().unwrap(), "--copies", "2"]);
    let index = || crate::support::names(&zone.home(1).join("index"));
    let known = index();
    let _asks = background(&zone, 1, &["backup", laptop.to_str().unwrap(), late.to_str().unwrap()]);
    until("a sector is sealed", || (sealed(&zone) != old && index() != known).then_some(()));
    zone.kill(1);
    let work = &sealed(&zone) - &old;

    fs::write(nas.join("new"), "new").unwrap();
    zone.ok(0, &["backup", nas.to_str().unwrap()]);
    // What it has stored is older than this request.
    let made = zone.json(0, &["backup"]);
    assert!(waiting(&made) == [("laptop", "off")] && made["waiting"][0]["behind"].is_u64(), "{made}");
    zone.ok(0, &["backup", "--synthetic"]);
    zone.ok(0, &["rollback", "latest", "--apply"]);
    assert_eq!(zone.json(0, &["prune"])["unneeded_sectors"], 0);

    fs::write(&may, "").unwrap();
    zone.start(1);
    until("it goes on by itself", || holds(&zone, 0, &late));
    // A sector whose content was stored again would have been freed by now.
    assert!(work.is_subset(&sealed(&zone)));
    zone.restores(0, "latest", "back", &laptop);
    holds(&zone, 0, &nas.join("new")).unwrap();
}
