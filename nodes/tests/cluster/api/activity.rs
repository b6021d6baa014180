//! The structs behind the console's Home and Activity.

use serde_json::json;

use super::Daemon;
use crate::support::{last_json, text};

#[test]
fn the_overview_asks_for_the_same_things_as_status() {
    let (d, token) = Daemon::with_token(&["status:read"]);
    let before = d.get(&token, "/api/v1/zone/overview").ok(200);
    assert_eq!((&before["empty"], &before["to_do"][0]["kind"]), (&json!(true), &json!("no-sources")));
    assert!(text(&d.run(&["status"])).starts_with("Nothing is backed up yet\n"));

    let source = d.source("papers");
    assert!(d.run(&["backup", &source]).status.success());
    // A daemon finds out in the background on which disk a new source lies.
    let shown = last_json(&d.run(&["--json", "status"]));
    let first = d.get(&token, "/api/v1/zone/overview").ok(200);
    assert!(first["reliability"]["number"].as_u64() >= shown["reliability"]["number"].as_u64(), "{first}");
    let same_reason = |o: &serde_json::Value| o["reliability"]["reason"] == shown["reliability"]["reason"];
    let after = d.when(&token, "/api/v1/zone/overview", same_reason);
    assert_eq!((&after["empty"], &after["days"][29]["outcome"]), (&json!(false), &json!("done")));
    assert_eq!((&after["sources"][0]["path"], &after["backlog"]["files"]), (&json!(source), &json!(0)));
    let keys: Vec<_> = after["to_do"].as_array().unwrap().iter().map(|t| &t["key"]).collect();
    assert!((1..=3).contains(&keys.len()), "{after}");
    assert_eq!(json!(keys), shown["to_do"]);
}

#[test]
fn a_stopped_backup_stays_in_the_past() {
    let d = Daemon::new();
    let (token, reader) = (d.token(&["admin"]), d.token(&["status:read", "backup:run"]));
    assert!(d.run(&["source", "add", &d.source("papers"), "--before", "sleep 600"]).status.success());
    let begun = d.post(&token, "/api/v1/checkpoints", &json!({})).ok(202);
    let running = d.get(&token, "/api/v1/activity").ok(200);
    assert_eq!((&running["running"][0]["id"], &running["past"]), (&begun["id"], &json!([])));

    let stop = format!("/api/v1/checkpoints/{}/stop", begun["seq"]);
    assert_eq!([&reader, &token, &token].map(|token| d.post(token, &stop, &json!({})).status), [403, 204, 409]);
    let after = d.get(&token, "/api/v1/activity?days=2").ok(200);
    assert_eq!((&after["running"], after["days"].as_array().unwrap().len()), (&json!([]), 2));
    assert_eq!(
        (&after["past"][0]["event"]["id"], &after["past"][0]["event"]["outcome"]),
        (&begun["id"], &json!("stopped"))
    );
    assert_eq!(d.get(&token, "/api/v1/activity?days=0").status, 400);
}
