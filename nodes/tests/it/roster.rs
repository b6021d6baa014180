//! The owner's roster in zones of real daemons: who may change it, and which state `recover` believes.

use std::fs;
use std::path::Path;
use std::process::Output;

use serde_json::Value;
use zoneward::daemon::client::Client;
use zoneward_actors::node::peer_calls::MemberChange;
use zoneward_consensus::command::Command;
use zoneward_consensus::model::{Standing, State};
use zoneward_sectors::ids::{Digest, NodeId};

use crate::support::{Bench, Zone, copy_all, fill_round, pointer, text, until, words_in};

fn client(zone: &Zone, i: usize) -> Client {
    Client::connect(&zone.home(i)).unwrap()
}

fn state(zone: &Zone, i: usize) -> State {
    client(zone, i).state(None).unwrap().unwrap()
}

/// Sends a daemon a change that no command line would send, and returns why it is refused.
fn refusal(zone: &Zone, i: usize, route: &str, change: &impl serde::Serialize) -> String {
    client(zone, i).send(hyper::Method::POST, route, change).unwrap_err().to_string()
}

fn id_of(zone: &Zone, name: &str) -> NodeId {
    state(zone, 0).nodes.values().find(|n| n.name == name).unwrap().id
}

/// Runs a command as a script that never had the passphrase. It must end with 0.
fn without_passphrase(zone: &Zone, args: &[&str]) -> String {
    let o = zone.command(0, args).env_remove("ZONEWARD_PASSPHRASE").output().unwrap();
    assert!(o.status.success(), "{args:?}: {}", text(&o));
    text(&o)
}

fn back_up(zone: &Zone, i: usize, round: u8, more: &[&str]) {
    let source = zone.path("source");
    fill_round(&source, round);
    zone.ok(i, &[&["backup", source.to_str().unwrap(), "--shared", "--copies", "1"], more].concat());
}

/// The number of voters of the head on the target, and whether the owner's word reaches it.
fn head(zone: &Zone) -> (usize, bool) {
    let shown: Value = serde_json::from_slice(&fs::read(pointer(&zone.path("target"))).unwrap()).unwrap();
    let payload: Value = serde_json::from_str(shown["payload"].as_str().unwrap()).unwrap();
    (payload["voters"].as_array().unwrap().len(), !shown["vouched"].is_null())
}

/// Recovers the state into a new home.
fn recover(zone: &Zone, more: &[&str]) -> Output {
    let (target, home) = (zone.path("target"), (10..).find(|i| !zone.home(*i).exists()).unwrap());
    let mut c = zone.command(home, &["recover", "--state-only", "--target", target.to_str().unwrap()]);
    c.args(more).env("ZONEWARD_PASSPHRASE", words_in(&zone.home(0).join("recovery-kit.html"))).output().unwrap()
}

#[track_caller]
fn ends(o: &Output, code: i32, says: &str) {
    assert!(o.status.code() == Some(code) && text(o).contains(says), "{:?}: {}", o.status.code(), text(o));
}

#[test]
fn a_member_changes_no_device_and_no_key_without_the_owner() {
    let mut zone = Zone::new();
    assert_eq!((state(&zone, 0).roster(), state(&zone, 0).feature_level()), (None, 1), "one device needs none");
    zone.join(1, "second");
    zone.join_as(2, "witness", &["--witness"]);
    zone.ok(1, &["node", "standby", "second"]);
    let (node, public_key) = (NodeId([9; 16]), state(&zone, 0).zone.unwrap().owner_sign_public);
    for command in [
        Command::AddNode { node, name: "new".into(), public_key: public_key.clone(), certificate: String::new() },
        Command::SetNode { node: id_of(&zone, "witness"), name: None, standing: Some(Standing::Member) },
        Command::WipeNode { node: id_of(&zone, "second") },
        Command::SetOwnerKey { fingerprint: Digest([9; 32]), public: public_key.clone() },
        Command::SetOwnerFile { before: Digest([8; 32]), now: Digest([9; 32]) },
    ] {
        let refused = refusal(&zone, 1, "/local/commands", &command);
        assert!(refused.contains("only the owner may do this"), "{command:?}: {refused}");
    }
    let rename = Command::SetZone { name: Some("mine".into()), sector_min_log2: None, zstd_level: None };
    assert!(refusal(&zone, 2, "/local/commands", &rename).contains("only a full member"));
    let add = refusal(&zone, 1, "/local/members", &MemberChange::Add { node, public_key });
    assert!(add.contains("the owner did not let the node"));

    zone.ok(1, &["node", "standby", "second", "--undo"]);
    zone.ok(1, &["key", "rotate"]);
    let file = |i| fs::read(zone.home(i).join("owner-key.json")).unwrap();
    until("the signed key file spreads", || (file(0) == file(1)).then_some(()));
    assert_eq!(state(&zone, 1).roster().map(|r| (r.serial, r.seats.len())), Some((4, 3)));
}

#[test]
fn a_device_that_a_roster_let_in_works_with_no_state_that_lacks_one() {
    let (mut zone, mut other) = (Zone::new(), Zone::new());
    zone.join(1, "second");
    // This home stands for a new device that was sent a state without a roster.
    other.kill(0);
    fs::copy(zone.home(1).join("on-roster"), other.home(0).join("on-roster")).unwrap();
    for args in [&["up", "--listen", "127.0.0.1:0", "--api", "off"][..], &["backup", "."]] {
        ends(&other.run(0, args), 4, "ZW-2061");
    }
}

#[test]
fn a_removal_without_the_passphrase_cuts_off_at_once_and_counts_after_a_fire_once_it_is_confirmed() {
    let mut zone = Zone::three();
    back_up(&zone, 0, 1, &[]);
    assert!(without_passphrase(&zone, &["node", "remove", "third"]).contains("zoneward node confirm"));
    let mut removed = zone.up[2].take().unwrap();
    assert!(!until("the removed node gives up", || removed.try_wait().unwrap()).success());
    assert!(zone.ok(0, &["status"]).contains("has not confirmed the removal of third"));

    // The second device does not sign its vote away, and backups go on all the same.
    back_up(&zone, 0, 2, &[]);
    assert_eq!(head(&zone), (1, false));
    ends(&recover(&zone, &[]), 4, "ZW-2062");
    let code = zone.json(0, &["status"])["head"].as_str().unwrap().to_owned();
    ends(&recover(&zone, &["--head", &code]), 0, "newest checkpoint 2");

    assert!(zone.ok(0, &["node", "confirm"]).contains("confirms the removal of third"));
    assert!(!zone.ok(0, &["status"]).contains("node confirm"));
    until("the head has the owner's word", || (head(&zone) == (1, true)).then_some(()));
    ends(&recover(&zone, &[]), 0, "newest checkpoint 2");
}

#[test]
fn without_the_passphrase_a_device_is_removed_and_not_wiped() {
    let mut zone = Zone::new();
    zone.join(1, "second");
    zone.join(2, "third");
    without_passphrase(&zone, &["node", "standby", "second"]);
    let wipe = ["node", "wipe", "second", "--confirm", "second"];
    ends(&zone.command(0, &wipe).env("ZONEWARD_PASSPHRASE", "wrong").output().unwrap(), 12, "not the passphrase");
    assert!(without_passphrase(&zone, &wipe).contains("second is not wiped"));
    assert!(zone.home(1).join("secrets/zone-secret").exists());
    // A wrong passphrase stops no removal.
    let o = zone.command(0, &["node", "remove", "third"]).env("ZONEWARD_PASSPHRASE", "wrong").output().unwrap();
    ends(&o, 0, "zoneward node confirm");
    assert_eq!(state(&zone, 0).zone.unwrap().cut_off, ["second", "third"]);
    // Any signature confirms both.
    zone.join(3, "second");
    assert_eq!(state(&zone, 0).roster().unwrap().seats.len(), 2);
    assert!(!zone.ok(0, &["status"]).contains("node confirm"));
}

#[test]
fn a_device_that_was_removed_while_it_slept_says_so() {
    let mut zone = Zone::three();
    zone.catch_up(2, 0);
    zone.kill(2);
    until("the zone goes on", || zone.run(0, &["node", "remove", "third"]).status.success().then_some(()));
    zone.start(2);
    let said = text(&zone.run(2, &["schedule", "set", "--pause"]));
    assert!(said.contains("ZW-2065") && !said.contains("recover-quorum"), "{said}");
    let mut removed = zone.up[2].take().unwrap();
    until("its daemon ends", || removed.try_wait().unwrap());
    let said = zone.ok(2, &["status"]);
    assert!(said.contains("this device was removed from the zone") && !said.contains("recover-quorum"), "{said}");
}

#[test]
fn without_a_head_recover_goes_on_by_itself_only_with_a_state_of_the_only_voter() {
    let mut zone = Zone::three();
    (1..=2).for_each(|round| back_up(&zone, 0, round, &[]));
    (0..3).for_each(|i| zone.kill(i));
    let path = pointer(&zone.path("target"));
    let good = fs::read(&path).unwrap();
    for bad in [Some(&good[..good.len() / 2]), Some(b"{}"), None] {
        bad.map_or_else(|| fs::remove_file(&path), |bytes| fs::write(&path, bytes)).unwrap();
        ends(&recover(&zone, &[]), 4, "ZW-2062");
    }
    assert!(!zone.home(10).join("zone.redb").exists(), "nothing was recovered");
    ends(&recover(&zone, &["--only-this-target"]), 0, "nothing shows that most of the zone's voters agreed");

    // A thief goes on with a copy of a device that the owner removes, and writes last.
    fs::write(&path, good).unwrap();
    copy_all(&zone.home(2), &zone.home(5));
    (0..2).for_each(|i| zone.start(i));
    until("the zone decides again", || zone.run(0, &["node", "remove", "third"]).status.success().then_some(()));
    zone.ok(0, &["node", "remove", "second"]);
    back_up(&zone, 0, 3, &[]);
    (0..2).for_each(|i| zone.kill(i));
    zone.ok(5, &["zone", "recover-quorum", "--confirm", "home", "--allow-older-home"]);
    back_up(&zone, 5, 4, &["--allow-older-home"]);
    back_up(&zone, 5, 5, &[]);
    fs::remove_file(&path).unwrap();
    ends(&recover(&zone, &[]), 0, "newest checkpoint 3");
}

#[test]
fn the_golden_zone_with_a_roster_is_recovered_and_gets_the_next_one() {
    let (b, golden) = (Bench::new(), Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/golden/v2/signed"));
    let told: Value = serde_json::from_slice(&fs::read(golden.join("expected.json")).unwrap()).unwrap();
    let text_of = |key: &str| told[key].as_str().unwrap();
    copy_all(&golden.join("store"), &b.path("store"));
    let run = |args: &[&str]| b.command(args).env("ZONEWARD_PASSPHRASE", text_of("words")).output().unwrap();
    ends(&run(&["recover", "--target", "store", "--to", "out"]), 0, "all files are back");
    assert_eq!(fs::read_to_string(b.arg("out") + text_of("path")).unwrap(), text_of("content"));
    b.expect(0, &["recover", "--finish"]);
    let confirmed = crate::support::last_json(&run(&["--json", "node", "confirm"]));
    assert_eq!(confirmed["serial"], told["serial"].as_u64().unwrap() + 2, "{confirmed}");
}
