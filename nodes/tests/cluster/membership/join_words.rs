//! Both screens show the same words when a device joins, and a person at a terminal decides.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use serde_json::Value;

use crate::support::{Terminal, Zone, text};

/// An invite at a terminal, and its code.
fn invite(zone: &Zone) -> (Terminal, String) {
    let mut host = Terminal::start(zone.command(0, &["node", "invite"]));
    let code = format!("zw1-{}", host.between("zw1-", "\r"));
    (host, code)
}

/// A device that waits for the answer, and the words on both screens.
#[track_caller]
fn arrive(zone: &Zone, node: usize, host: &mut Terminal, code: &str) -> (Terminal, String) {
    let mut device = Terminal::start(zone.command(node, &["join", code]));
    let words = device.between("this computer shows: ", "\r");
    assert_eq!((host.between(" shows: ", "\r"), words.split(' ').count()), (words.clone(), 3));
    host.between("same words?", "[y/N]");
    (device, words)
}

#[test]
fn a_device_comes_in_only_after_a_person_has_confirmed_its_words() {
    let zone = Zone::new();
    let (mut host, code) = invite(&zone);
    let (mut stranger, words) = arrive(&zone, 1, &mut host, &code);
    let second = zone.run(2, &["join", &code]);
    let said = text(&second);
    assert!(
        !second.status.success() && said.contains("another computer used this invite") && !said.contains(&words),
        "{said}"
    );
    host.type_line("");
    assert!(host.exit_code() != Some(0) && stranger.exit_code() != Some(0));
    assert!(!zone.home(1).join("secrets/zone-secret").exists() && zone.nodes(0).len() == 1);
    assert!(!zone.run(2, &["join", &code]).status.success(), "no ends the invite");

    let (mut host, code) = invite(&zone);
    drop(arrive(&zone, 2, &mut host, &code));
    host.between("that computer has disconnected", "valid");
    let (mut device, _) = arrive(&zone, 3, &mut host, &code);
    assert_eq!(zone.nodes(0).len(), 1);
    host.type_line("y");
    assert_eq!((host.exit_code(), device.exit_code(), zone.nodes(0).len()), (Some(0), Some(0), 2));
}

#[test]
fn a_script_is_not_asked_and_learns_who_came() {
    let zone = Zone::new();
    let mut host =
        zone.command(0, &["--json", "node", "invite", "--ttl-minutes", "2"]).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(host.stdout.take().unwrap()).lines();
    let mut next = || serde_json::from_str::<Value>(&lines.next().unwrap().unwrap()).unwrap();
    let joined = zone.json(1, &["join", next()["code"].as_str().unwrap()]);
    let came = next();
    assert!(host.wait().unwrap().success());
    assert!(came["words"].is_string() && came["words"] == joined["words"], "{came} {joined}");
    assert!(came["from"].as_str().unwrap().starts_with("127.0.0.1:"), "{came}");
}
