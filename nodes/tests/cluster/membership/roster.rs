//! The owner's roster in zones of real daemons: who may change it, and which state `recover` believes.

use std::fs;
use std::path::Path;
use std::process::Output;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use zoneward::daemon::client::DaemonClient;
use zoneward_actors::cluster::member_change::MemberChange;
use zoneward_actors::node::removal::call_peers;
use zoneward_model::commands::Command;
use zoneward_model::records::{MemberState, State};
use zoneward_sectors::ids::{Digest, NodeId};
use zoneward_transport::kind;

use crate::support::{
    Bench, Terminal, Zone, copy_all, ends, exits, fill_round, first_line, last_json, names, pointer, rest, text, until,
    words_in,
};

const UNCONFIRMED: &str = "a node removal that the owner never confirmed";

fn client(zone: &Zone, i: usize) -> DaemonClient {
    DaemonClient::connect(&zone.home(i)).unwrap()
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
    exits(0, zone.command(0, args).env_remove("ZONEWARD_PASSPHRASE"))
}

fn back_up(zone: &Zone, i: usize, round: u8, more: &[&str]) {
    let source = zone.path("source");
    fill_round(&source, round);
    zone.ok(i, &[&["backup", source.to_str().unwrap(), "--shared", "--copies", "1"], more].concat());
}

/// The number of voters of the head on the target, and whether the owner's approval reaches it.
fn head(zone: &Zone) -> (usize, bool) {
    let shown: Value = serde_json::from_slice(&fs::read(pointer(&zone.path("target"))).unwrap()).unwrap();
    let payload: Value = serde_json::from_str(shown["payload"].as_str().unwrap()).unwrap();
    (payload["voters"].as_array().unwrap().len(), !shown["vouched"].is_null())
}

/// Recovers the state into a new state directory.
fn recover(zone: &Zone, more: &[&str]) -> Output {
    let (target, home) = (zone.path("target"), (10..).find(|i| !zone.home(*i).exists()).unwrap());
    let mut c = zone.command(home, &["recover", "--state-only", "--target", target.to_str().unwrap()]);
    c.args(more).env("ZONEWARD_PASSPHRASE", words_in(&zone.home(0).join("recovery-kit.html"))).output().unwrap()
}

#[test]
fn a_member_changes_no_device_and_no_key_without_the_owner() {
    let mut zone = Zone::new();
    assert_eq!(state(&zone, 0).roster(), None, "one device needs none");
    zone.join(1, "second");
    zone.join_as(2, "witness", &["--witness"]);
    let (node, public_key) = (NodeId([9; 16]), state(&zone, 0).zone.unwrap().owner_sign_public);
    for command in [
        Command::AddNode { node, name: "new".into(), public_key: public_key.clone(), certificate: String::new() },
        Command::SetNode { node: id_of(&zone, "witness"), name: None, standing: Some(MemberState::Member) },
        Command::SetOwnerKey { fingerprint: Digest([9; 32]), public: public_key.clone() },
        Command::SetOwnerFile { before: Digest([8; 32]), now: Digest([9; 32]) },
    ] {
        let refused = refusal(&zone, 1, "/local/commands", &command);
        assert!(refused.contains("only the owner may do this"), "{command:?}: {refused}");
    }
    let rename = Command::SetZone { name: Some("mine".into()), sector_min_log2: None, zstd_level: None };
    assert!(refusal(&zone, 2, "/local/commands", &rename).contains("only a full member"));
    let token = zone.json(0, &["token", "create", "--label", "all", "--scope", "admin"])["token"].clone();
    zone.kill(2);
    let (_up, line) =
        first_line(&mut zone.command(2, &["--json", "up", "--listen", "127.0.0.1:0", "--api", "127.0.0.1:0"]));
    let api = serde_json::from_str::<Value>(&line).unwrap()["api"].clone();
    let post = || {
        rest(api.as_str().unwrap(), token.as_str().unwrap(), "POST /api/v1/sources", r#"{"path":"/srv","nodes":[]}"#)
    };
    let (status, body) =
        until("the witness knows the token and the zone", || Some(post()).filter(|a| ![401, 503].contains(&a.0)));
    assert!(
        status == 409 && body.contains("ZW-2065") && body.contains("send the request to another node"),
        "{status}: {body}"
    );
    let add = refusal(&zone, 1, "/local/members", &MemberChange::Add { node, public_key });
    assert!(add.contains("the owner has not approved the node"));

    zone.ok(1, &["key", "rotate"]);
    let file = |i| fs::read(zone.home(i).join("owner-key.json")).unwrap();
    until("the signed key file spreads", || (file(0) == file(1)).then_some(()));
    assert_eq!(state(&zone, 1).roster().map(|r| (r.serial, r.seats.len())), Some((4, 3)));
}

#[test]
fn a_witness_that_asks_gets_no_secret_and_no_key_file() {
    let mut zone = Zone::two("second");
    zone.join_as(2, "witness", &["--witness"]);
    let which = serde_json::json!({"epoch": 1, "check": Digest([0; 32])}).to_string();
    let first = state(&zone, 0).nodes.values().min_by_key(|n| n.joined_ms).unwrap().id;
    let ask = |zone: &Zone, i: usize, kind: u16| {
        let (_, answers) = call_peers(&zone.home(i), kind, which.as_bytes()).unwrap();
        answers.into_iter().find(|(id, _)| *id == first).unwrap().1.map_err(|e| format!("{e:?}"))
    };
    // A killed daemon may leave its state in the log alone.
    let stop = |zone: &mut Zone, i: usize| {
        let knows_all = || client(zone, i).state(None).ok().flatten().filter(|state| state.nodes.len() == 3);
        until("the device knows the zone", knows_all);
        let mut up = zone.up[i].take().unwrap();
        kill_process(Pid::from_child(&up), Signal::TERM).unwrap();
        up.wait().unwrap();
    };
    stop(&mut zone, 2);
    for kind in [kind::SECRET, kind::OWNER_KEY] {
        let refused = until("the first device answers", || ask(&zone, 2, kind).err().filter(|e| e.contains("Refus")));
        assert!(refused.contains("only a node that holds the zone's data"), "{refused}");
    }
    stop(&mut zone, 1);
    let file = until("a member gets the file", || ask(&zone, 1, kind::OWNER_KEY).ok());
    assert_eq!(file, fs::read(zone.home(0).join("owner-key.json")).unwrap());
}

#[test]
fn a_device_that_a_roster_let_in_works_with_no_state_that_lacks_one() {
    let (mut zone, mut other) = (Zone::new(), Zone::new());
    zone.join(1, "second");
    zone.kill(0);
    zone.start(0);
    until("it notes when it was in step", || zone.home(0).join("in-step.json").exists().then_some(()));
    // This state directory stands for a new device that was sent a state without a roster.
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
    let seconded = recover(&zone, &[]);
    ends(&seconded, 0, "newest checkpoint 2");
    assert!(!text(&seconded).contains("no proof that a quorum agreed"), "{}", text(&seconded));

    // While it is off, its mandate counts.
    zone.kill(1);
    back_up(&zone, 0, 3, &[]);
    let mandated = recover(&zone, &[]);
    ends(&mandated, 0, "newest checkpoint 3");
    ends(&mandated, 0, UNCONFIRMED);

    assert!(zone.ok(0, &["node", "confirm"]).contains("confirms the removal of third"));
    assert!(!zone.ok(0, &["status"]).contains("node confirm"));
    until("the head has the owner's word", || (head(&zone) == (1, true)).then_some(()));
    ends(&recover(&zone, &[]), 0, "newest checkpoint 3");
}

#[test]
fn a_removal_just_after_another_voter_went_off_leaves_a_majority_and_is_confirmed_without_a_daemon() {
    let mut zone = Zone::three();
    back_up(&zone, 0, 1, &[]);
    zone.kill(1);
    without_passphrase(&zone, &["node", "remove", "third"]);
    zone.kill(2);
    without_passphrase(&zone, &["node", "remove", "second"]);
    back_up(&zone, 0, 2, &[]);
    zone.kill(0);
    ends(&recover(&zone, &[]), 0, UNCONFIRMED);
    zone.ok(0, &["node", "confirm"]);
    let confirmed = recover(&zone, &[]);
    ends(&confirmed, 0, "newest checkpoint 2");
    assert!(!text(&confirmed).contains(UNCONFIRMED), "{}", text(&confirmed));
}

#[test]
fn after_a_replacement_without_the_passphrase_a_script_recovers_and_a_person_is_asked() {
    let mut zone = Zone::two("second");
    let first = state(&zone, 0).nodes.values().min_by_key(|n| n.joined_ms).unwrap().name.clone();
    let away = zone.path("away");
    zone.ok(0, &["target", "add", away.to_str().unwrap(), "--name", "away"]);
    back_up(&zone, 1, 1, &[]);
    let is_shown = |n: u64| state(&zone, 1).targets.values().all(|t| t.pointer.is_some_and(|p| p.n == n));
    until("both targets show the head", || is_shown(state(&zone, 1).head?.n).then_some(()));
    let stale = fs::read(pointer(&away)).unwrap();
    zone.ok(1, &["target", "pause", "away"]);

    let mut replace = zone.command(1, &["node", "replace", &first, "second"]);
    let replaced = replace.env_remove("ZONEWARD_PASSPHRASE").output().unwrap();
    ends(&replaced, 0, "zoneward node confirm");
    assert!(!text(&replaced).contains("too few"), "{}", text(&replaced));
    // The state that this head names is older than the mandates.
    until("the new voter's head is shown", || (head(&zone) == (1, false)).then_some(()));
    ends(&recover(&zone, &[]), 0, "newest checkpoint 1");

    back_up(&zone, 1, 2, &[]);
    zone.kill(1);
    assert_eq!(fs::read(pointer(&away)).unwrap(), stale);
    let mandated = recover(&zone, &[]);
    for says in ["newest checkpoint 2", UNCONFIRMED, "target away has older zone metadata"] {
        ends(&mandated, 0, says);
    }

    let (target, words) = (zone.path("target"), words_in(&zone.home(0).join("recovery-kit.html")));
    for (answer, code) in [("", 4), ("y", 0)] {
        let mut command = zone.command(5, &["recover", "--state-only", "--target", target.to_str().unwrap()]);
        command.env_remove("ZONEWARD_PASSPHRASE");
        let mut terminal = Terminal::start(command);
        terminal.type_secret("24 words", &words);
        terminal.between(UNCONFIRMED, "[y/N]");
        terminal.type_line(answer);
        if code == 0 {
            terminal.between("old zone", "the same targets");
        } else {
            assert_eq!(terminal.exit_code(), Some(code));
            assert!(!zone.home(5).join("zone.redb").exists());
        }
    }
}

#[test]
fn a_target_that_missed_a_handover_and_a_generation_does_not_stop_a_script() {
    let mut zone = Zone::new();
    zone.ok(0, &["target", "add", zone.path("away").to_str().unwrap(), "--name", "away"]);
    back_up(&zone, 0, 1, &[]);
    let is_shown = |n: u64| state(&zone, 0).targets.values().all(|t| t.pointer.is_some_and(|p| p.n == n));
    until("both targets show the head", || is_shown(state(&zone, 0).head?.n).then_some(()));
    zone.ok(0, &["target", "pause", "away"]);
    zone.join(1, "second");
    for round in [2, 4] {
        zone.join(usize::from(round), "third");
        until("three votes", || (zone.voters(0) == 3).then_some(()));
        back_up(&zone, 0, round, &[]);
        without_passphrase(&zone, &["node", "remove", "third"]);
        back_up(&zone, 0, round + 1, &[]);
        ends(&recover(&zone, &[]), 0, &format!("newest checkpoint {}", round + 1));
    }
}

#[test]
fn a_device_that_goes_on_by_its_mandates_is_overruled_by_a_takeover() {
    let mut zone = Zone::three();
    back_up(&zone, 0, 1, &[]);
    without_passphrase(&zone, &["node", "remove", "third"]);
    zone.catch_up(1, 0);
    (0..3).for_each(|i| zone.kill(i));
    zone.ok(1, &["zone", "recover-quorum", "--confirm", "home"]);
    back_up(&zone, 1, 2, &[]);
    back_up(&zone, 0, 3, &["--allow-older-home"]);
    back_up(&zone, 0, 4, &[]);
    let found = recover(&zone, &[]);
    ends(&found, 0, "newest checkpoint 2");
    assert!(!text(&found).contains(UNCONFIRMED), "{}", text(&found));
}

#[test]
fn a_takeover_warns_of_a_newer_state_that_has_only_mandates() {
    let mut zone = Zone::three();
    back_up(&zone, 0, 1, &[]);
    without_passphrase(&zone, &["node", "remove", "third"]);
    zone.catch_up(1, 0);
    zone.kill(1);
    back_up(&zone, 0, 2, &[]);
    zone.kill(0);
    ends(&zone.run(1, &["zone", "recover-quorum", "--confirm", "home"]), 0, UNCONFIRMED);
}

#[test]
fn status_asks_for_a_signature_while_recover_would_stop_and_an_invite_gives_it() {
    let mut zone = Zone::three();
    back_up(&zone, 0, 1, &[]);
    for name in ["second", "third"] {
        zone.ok(0, &["node", "standby", name]);
    }
    for name in ["second", "third"] {
        let demote = MemberChange::Demote { node: id_of(&zone, name) };
        client(&zone, 0).send(hyper::Method::POST, "/local/members", &demote).unwrap();
    }
    until("the first device leads", || (client(&zone, 0).status().unwrap().role == "leader").then_some(()));
    (1..3).for_each(|i| zone.kill(i));
    back_up(&zone, 0, 2, &[]);
    // No command moves votes like this, so nobody gave a mandate.
    let code = zone.json(0, &["status"])["head"].as_str().unwrap().to_owned();
    ends(&recover(&zone, &[]), 4, "ZW-2062");
    ends(&recover(&zone, &[]), 4, &format!("add --head {code}"));
    ends(&recover(&zone, &["--head", &code]), 0, "newest checkpoint 2");
    assert!(zone.ok(0, &["status"]).contains("has not confirmed the current voting nodes"));
    zone.join(3, "fourth");
    until("the head has the owner's word", || (head(&zone) == (1, true)).then_some(()));
    assert!(!zone.ok(0, &["status"]).contains("node confirm"));
    ends(&recover(&zone, &[]), 0, "newest checkpoint 2");
}

/// Asks for a wipe without the passphrase.
fn ask_for_wipe(zone: &Zone, i: usize, name: &str) {
    without_passphrase(zone, &["node", "standby", name]);
    let said = without_passphrase(zone, &["--json", "node", "wipe", name, "--confirm", name]);
    assert!(said.contains("not wiped yet") && said.contains(r#""wipe":"asked""#), "{said}");
    assert!(zone.home(i).join("secrets/zone-secret").exists());
}

fn is_wiped(zone: &mut Zone, i: usize) {
    let mut up = zone.up[i].take().unwrap();
    assert!(until("its daemon ends", || up.try_wait().unwrap()).success());
    assert_eq!(names(&zone.home(i)), Vec::<String>::new());
}

#[test]
fn a_wipe_without_the_passphrase_cuts_off_at_once_and_happens_after_the_next_signature() {
    let mut zone = Zone::three();
    ask_for_wipe(&zone, 1, "second");
    assert!(zone.ok(0, &["status"]).contains("wiping second requires"));
    let second = state(&zone, 0).nodes.remove(&id_of(&zone, "second")).unwrap();
    let back = MemberChange::Add { node: second.id, public_key: second.public_key };
    assert!(refusal(&zone, 0, "/local/members", &back).contains("the owner has not approved the node"));
    until("the zone has a new secret", || (state(&zone, 0).zone.unwrap().secret_epoch == 2).then_some(()));
    let wipe = ["node", "wipe", "second", "--confirm", "second"];
    assert!(without_passphrase(&zone, &wipe).contains("not wiped yet"), "twice is as good as once");
    ends(&zone.command(0, &wipe).env("ZONEWARD_PASSPHRASE", "wrong").output().unwrap(), 12, "wrong passphrase");
    zone.kill(1);
    zone.start(1);
    until("its key is refused", || zone.home(1).join("refused-by.json").exists().then_some(()));
    ends(&zone.run(0, &["node", "confirm"]), 0, "second deleted the zone's secret");
    is_wiped(&mut zone, 1);
    assert_eq!(zone.nodes(0).len(), 2);

    // Any signature does that, and a new device may have the name.
    ask_for_wipe(&zone, 2, "third");
    zone.join(1, "third");
    is_wiped(&mut zone, 2);
    assert!(!zone.ok(0, &["status"]).contains("node confirm"));
}

#[test]
fn a_device_that_waits_for_its_wipe_is_wiped_by_a_command_on_itself_or_with_the_passphrase() {
    let mut zone = Zone::two("second");
    let wipe = ["node", "wipe", "second", "--confirm", "second"];
    ask_for_wipe(&zone, 1, "second");
    ends(
        &zone.command(1, &wipe).env_remove("ZONEWARD_PASSPHRASE").output().unwrap(),
        0,
        "this state directory was wiped",
    );
    is_wiped(&mut zone, 1);
    // A wrong passphrase stops no removal.
    let o = zone.command(0, &["node", "remove", "second"]).env("ZONEWARD_PASSPHRASE", "wrong").output().unwrap();
    ends(&o, 0, "zoneward node confirm");

    zone.join(1, "second");
    assert_eq!(state(&zone, 0).roster().unwrap().seats.len(), 2, "any signature confirms a removal");
    let source = zone.filled_source();
    zone.ok(1, &["source", "add", source.to_str().unwrap()]);
    ask_for_wipe(&zone, 1, "second");
    let id = format!("{:.8}", id_of(&zone, "second").to_string());
    ends(&zone.run(0, &wipe), 0, "second deleted the zone's secret");
    is_wiped(&mut zone, 1);
    let status = zone.ok(0, &["status"]);
    assert!(!status.contains("node confirm") && !status.contains(&id), "{status}");
    assert_eq!(state(&zone, 0).zone.unwrap().former_nodes.into_values().collect::<Vec<_>>(), ["second"]);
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
    assert!(said.contains("this node was removed from the zone") && !said.contains("recover-quorum"), "{said}");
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
    ends(&recover(&zone, &["--only-this-target"]), 0, "no proof that a quorum agreed");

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
    let (b, golden) = (Bench::new(), Path::new(env!("CARGO_MANIFEST_DIR")).join("../sectors/tests/golden/v2/signed"));
    let told: Value = serde_json::from_slice(&fs::read(golden.join("expected.json")).unwrap()).unwrap();
    let text_of = |key: &str| told[key].as_str().unwrap();
    copy_all(&golden.join("store"), &b.path("store"));
    let run = |args: &[&str]| b.command(args).env("ZONEWARD_PASSPHRASE", text_of("words")).output().unwrap();
    ends(&run(&["recover", "--target", "store", "--to", "out"]), 0, "all files are restored");
    assert_eq!(fs::read_to_string(b.arg("out") + text_of("path")).unwrap(), text_of("content"));
    b.expect(0, &["recover", "--finish"]);
    let confirmed = last_json(&run(&["--json", "node", "confirm"]));
    assert_eq!(confirmed["serial"], told["serial"].as_u64().unwrap() + 2, "{confirmed}");
}
