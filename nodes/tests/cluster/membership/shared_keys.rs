//! Keys in a zone of several daemons: a new secret when a node is removed, and the owner's key on all nodes.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Stdio;

use serde_json::Value;

use crate::support::{Running, Zone, ended_with, exits, fill_round, sector_files, text, until};

/// The secrets in a state directory: epoch and text of each.
fn secrets(zone: &Zone, i: usize) -> Vec<(u64, String)> {
    let path = zone.home(i).join("secrets/zone-secret");
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    let file: Value = serde_json::from_slice(&fs::read(path).unwrap()).unwrap();
    let one = |v: &Value| (v["epoch"].as_u64().unwrap(), v["secret"].as_str().unwrap().to_owned());
    match file["epochs"].as_array() {
        Some(all) => all.iter().map(one).collect(),
        None => vec![one(&file)],
    }
}

/// Whether the zone has nothing to hand round.
fn handed_round(zone: &Zone, i: usize) -> Option<()> {
    (!zone.ok(i, &["status"]).contains("a node that knew the zone's secret was removed")).then_some(())
}

fn backup(zone: &Zone, i: usize, source: &Path) {
    let made = zone.json(i, &["backup", source.to_str().unwrap(), "--shared", "--copies", "1"]);
    assert_eq!(made["complete"].as_bool(), Some(true), "{made}");
}

#[test]
fn a_removed_node_never_gets_the_new_zone_secret() {
    let mut zone = Zone::three();
    let source = zone.filled_source();
    backup(&zone, 0, &source);
    let first = secrets(&zone, 0);
    assert_eq!((first.len(), first[0].0), (1, 1));
    let removed = zone.home(2).join("secrets/zone-secret");
    let known_to_it = fs::read(&removed).unwrap();

    // One of the two that stay is away: the new secret waits for a majority.
    zone.kill(2);
    let said = zone.run(0, &["node", "remove", "third"]);
    assert!(text(&said).contains("a new secret"), "{}", text(&said));
    until("the new one is used", || handed_round(&zone, 0));
    until("both have it", || (secrets(&zone, 0).len() == 2 && secrets(&zone, 1).len() == 2).then_some(()));
    let now = secrets(&zone, 0);
    assert_eq!(now, secrets(&zone, 1), "all know the same");
    assert_eq!(now[0], first[0], "what was stored stays readable");
    assert_ne!(now[1].1, first[0].1);
    assert_eq!(fs::read(&removed).unwrap(), known_to_it, "who was removed is told nothing");
    // It rises again with all it knew: nobody tells it the new one.
    let mut risen = zone.command(2, &["up", "--listen", "127.0.0.1:0", "--api", "off"]);
    let told = zone.path("told-by-the-removed");
    let mut risen = Running(risen.stdout(Stdio::null()).stderr(fs::File::create(&told).unwrap()).spawn().unwrap());

    // Everything sealed from now on needs it, on every node, also after a restart.
    fill_round(&source, 2);
    backup(&zone, 1, &source);
    zone.kill(1);
    zone.start(1);
    for i in [0, 1] {
        zone.catch_up(i, 1 - i);
        zone.restores(i, "latest", &format!("out{i}"), &source);
    }
    ended_with(0, &zone.run(1, &["check", "--read-data"]));
    // It finds out by itself, says so and ends.
    let ended = until("the removed node ends", || risen.try_wait().unwrap());
    let said = fs::read_to_string(&told).unwrap();
    assert!(!ended.success() && said.contains("was removed from the zone"), "{said}");
    assert_eq!(fs::read(&removed).unwrap(), known_to_it);

    // Who joins is told all of them.
    fs::remove_dir_all(zone.home(2)).unwrap();
    zone.join(2, "fourth");
    assert_eq!(secrets(&zone, 2), now);
    zone.catch_up(2, 0);
    zone.restores(2, "latest", "out-of-the-fourth", &source);

    // One that is away while another goes gets the new one when it is back.
    until("three votes", || (zone.voters(0) == 3).then_some(()));
    zone.join(3, "fifth");
    zone.kill(1);
    zone.ok(0, &["node", "remove", "fifth"]);
    zone.kill(3);
    until("two of three have it", || handed_round(&zone, 0));
    assert_eq!(secrets(&zone, 1).len(), 2);
    fill_round(&source, 3);
    backup(&zone, 0, &source);
    zone.start(1);
    until("the third has it", || (secrets(&zone, 1) == secrets(&zone, 0)).then_some(()));
    assert_eq!(secrets(&zone, 1).len(), 3);
    zone.catch_up(1, 0);
    zone.restores(1, "latest", "out-of-the-second", &source);
}

#[test]
fn keys_that_are_changed_on_one_node_are_the_same_on_all() {
    let mut zone = Zone::three();
    let source = zone.filled_source();
    backup(&zone, 0, &source);
    let file = |zone: &Zone, i: usize| fs::read(zone.home(i).join("owner-key.json")).unwrap();
    let first = file(&zone, 0);
    assert_eq!(first, file(&zone, 1));
    // Beside a daemon too, one process of a state directory changes keys at a time: it would print a kit for keys that
    // are replaced.
    let held = fs::File::create(zone.home(0).join("keys.lock")).unwrap();
    held.lock().unwrap();
    exits(11, zone.command(0, &["key", "passphrase"]).env("ZONEWARD_NEW_PASSPHRASE", "another one"));
    held.unlock().unwrap();
    assert_eq!(file(&zone, 0), first);
    // One is away meanwhile.
    zone.kill(2);
    exits(0, zone.command(0, &["key", "passphrase"]).env("ZONEWARD_NEW_PASSPHRASE", "another one"));
    until("the other node has it", || (file(&zone, 1) == file(&zone, 0)).then_some(()));
    assert_ne!(file(&zone, 0), first);
    let fingerprint =
        |zone: &Zone, i: usize| zone.json(i, &["status"])["owner_fingerprint"].as_str().unwrap().to_owned();
    let before = fingerprint(&zone, 1);
    assert!(zone.home(0).join("recovery-kit.html").exists(), "its words still hold");
    let rotate = ["key", "rotate", "--kit", "kit.html"];
    exits(0, zone.command(1, &rotate).env("ZONEWARD_PASSPHRASE", "another one"));
    until("the first has it", || (file(&zone, 1) == file(&zone, 0)).then_some(()));
    assert!(!zone.home(0).join("recovery-kit.html").exists(), "nobody is to print the old words");
    zone.start(2);
    until("so has the one that was away", || (file(&zone, 2) == file(&zone, 0)).then_some(()));
    until("all know the new key", || (0..3).all(|i| fingerprint(&zone, i) != before).then_some(()));
    // Every node packs for the new key from now on: each has a source that only it reads.
    let known = sector_files(&zone.path("target"));
    for i in 0..3 {
        let own = zone.path(&format!("only{i}"));
        fill_round(&own, 10 + i as u8);
        zone.ok(i, &["source", "add", own.to_str().unwrap(), "--copies", "1"]);
    }
    zone.backs_up_all(0);
    let new: Vec<_> = sector_files(&zone.path("target")).into_iter().filter(|p| !known.contains(p)).collect();
    assert!(new.len() >= 4, "{new:?}");
    let owner: Vec<u8> = {
        let hex = fingerprint(&zone, 2);
        (0..32).map(|i| u8::from_str_radix(&hex[2 * i..2 * i + 2], 16).unwrap()).collect()
    };
    for sector in new {
        let header = fs::read(&sector).unwrap();
        assert!(header[56..88] == owner, "{} was sealed for the key before", sector.display());
    }
}
