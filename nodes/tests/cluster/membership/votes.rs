//! Votes move to the device that stays on.

use std::fs;

use serde_json::{Value, json};

use crate::support::{Zone, fill_round, pointer, start, until};

/// Starts a node again with a past of one day, of which it was away for so many hours.
fn with_past(zone: &mut Zone, i: usize, hours: u64) {
    zone.kill(i);
    let week = json!({"age_ms": 86_400_000, "absences": [[0, hours * 3_600_000]]});
    fs::write(zone.home(i).join("awake.json"), json!({"week": week}).to_string()).unwrap();
    let (up, said) = start(zone.command(i, &["--json", "up", "--listen", "127.0.0.1:0", "--api", "off"]));
    zone.up[i] = Some(up);
    let knows = |other| zone.nodes(other).iter().any(|n| n["address"] == said["address"]);
    until("all know its new address", || (0..3).all(knows).then_some(()));
}

/// The number of voters of the head on the target, if the owner's approval reaches them.
fn vouched_voters(zone: &Zone) -> Option<usize> {
    let shown: Value = serde_json::from_slice(&fs::read(pointer(&zone.path("target"))).ok()?).ok()?;
    let head: Value = serde_json::from_str(shown["payload"].as_str()?).ok()?;
    shown["vouched"].is_object().then_some(head["voters"].as_array()?.len())
}

#[test]
fn the_device_that_stays_on_backs_up_while_two_others_sleep() {
    let mut zone = Zone::three();
    let source = zone.filled_source();
    zone.ok(2, &["backup", source.to_str().unwrap(), "--copies", "1"]);
    for (i, hours) in [(2, 0), (1, 8), (0, 8)] {
        with_past(&mut zone, i, hours);
    }
    // Each look makes that node hear the others.
    until("one vote", || ([0, 1, 2].map(|i| zone.voters(i)) == [1; 3]).then_some(()));
    // A busy node may miss its moment to sign. The next head makes up for that.
    until("the handover", || {
        (zone.run(2, &["backup"]).status.success() && vouched_voters(&zone) == Some(1)).then_some(())
    });
    zone.kill(0);
    zone.kill(1);
    fill_round(&source, 2);
    zone.ok(2, &["backup"]);
    assert_eq!(vouched_voters(&zone), Some(1));
    zone.restores(2, "latest", "restored", &source);
}
