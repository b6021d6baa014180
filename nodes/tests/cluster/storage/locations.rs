//! `node set --domain` and `status --without`. The levels of each place are tested in `consensus`.

use serde_json::{Value, json};

use crate::support::{Bench, Zone, fill_round};

#[test]
fn a_house_is_noted_for_all_devices_and_taken_back() {
    let zone = Zone::two("attic");
    for (typed, noted) in [("parents", json!("parents")), ("site", Value::Null)] {
        zone.ok(0, &["node", "set", "attic", "--domain", typed]);
        zone.catch_up(1, 0);
        assert_eq!(zone.nodes(1).iter().find(|n| n["name"] == "attic").unwrap()["domain"], noted);
    }
    assert_eq!(zone.run(0, &["node", "set", "attic", "--domain", "a\nb"]).status.code(), Some(2));
}

#[test]
fn a_supposed_loss_names_all_that_goes_and_gives_no_advice() {
    let b = Bench::with_zone();
    fill_round(&b.path("src"), 1);
    b.expect(0, &["backup", "src"]);
    let device = b.json(&["node", "ls"])["nodes"][0]["id"].as_str().unwrap().to_owned();
    let after = b.json(&["status", "--without", &device]);
    assert_eq!((&after["targets"], &after["reliability"]["number"]), (&json!(["first"]), &json!(7)));
    assert_eq!(after["today"]["reliability"], b.status()["reliability"]["number"]);
    let said = b.expect(0, &["status", "--without", "first"]);
    assert!(said.contains("availability rating 6 of 7") && !said.contains("zoneward"), "{said}");
    b.says(1, &["status", "--without", "nobody"], "no node or target");
}
