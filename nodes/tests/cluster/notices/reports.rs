//! The nightly report.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};
use zoneward_ops::notifications::channels::delivery_state::{DeliveryFile, ReportDeliveries};

use super::channels::{add, bench};
use super::servers::Recorder;
use crate::support::{Zone, noise, until};

fn reports(hook: &Recorder) -> Vec<Value> {
    hook.requests().iter().map(|request| request.json()).filter(|notice| notice["type"] == "report").collect()
}

fn let_a_day_pass(home: &Path) {
    let done = DeliveryFile::of_home(home).edit(|book| {
        let past = *book.reported.get("webhook").unwrap();
        book.reported.put("webhook", ReportDeliveries { sent_ms: past.sent_ms - 25 * 3_600_000, ..past }, 0);
    });
    done.unwrap();
}

#[test]
fn a_channel_that_asks_gets_one_report_a_day_with_all_changes_since_the_last_and_no_file_name() {
    let (b, hook, other) = (bench(), Recorder::start(), Recorder::start());
    add(&b, 0, &format!("webhook {} --report", hook.url("/")));
    add(&b, 0, &format!("webhook {} --name other", other.url("/")));
    assert!(add(&b, 2, &format!("ping {} --report", other.url("/ping"))).contains("carries no text"));
    b.write("src/planted-old", "old");
    b.expect(0, &["backup"]);
    assert_eq!(reports(&hook)[0]["report"]["sources"][0]["changes"]["backups"], 2);

    b.write("src/planted-new", noise(1, 300_000));
    b.write("src/planted-file", "other content");
    b.expect(0, &["backup"]);
    assert_eq!(reports(&hook).len(), 1);
    let_a_day_pass(&b.path("zone"));
    fs::remove_file(b.path("src/planted-old")).unwrap();
    b.expect(0, &["backup"]);
    let second = &reports(&hook)[1];
    let source = &second["report"]["sources"][0];
    // Each backup has also found the folder changed.
    let changes = json!({"backups": 2, "new_files": 1, "changed_files": 3, "gone_files": 1, "added_bytes": 300_013});
    assert_eq!(source["changes"], changes);
    assert_eq!(source["stored_bytes"], b.json(&["stats"])["sources"][0]["stored_bytes"]);
    assert!(second["text"].as_str().unwrap().contains("src: 1 new, 3 changed, 1 deleted; 293 KiB added"), "{second}");

    b.expect(0, &["notify", "report", "webhook", "--off"]);
    let_a_day_pass(&b.path("zone"));
    b.expect(0, &["backup"]);
    assert_eq!((reports(&hook).len(), reports(&other).len()), (2, 0));
    assert!(hook.requests().iter().all(|request| !request.body.contains("planted")));
}

#[test]
fn three_nodes_send_one_report_a_day_and_another_goes_on_when_the_sender_dies() {
    let (mut zone, hook) = (Zone::three(), Recorder::start());
    zone.ok(0, &["backup", zone.filled_source().to_str().unwrap()]);
    (0..3).for_each(|i| super::hurry(&mut zone, i));
    zone.ok(1, &["notify", "add", "webhook", &hook.url("/"), "--report"]);
    let first = until("a report", || reports(&hook).pop());
    let knows = |i| DeliveryFile::of_home(&zone.home(i)).read().unwrap().reported.iter().any(|(_, it)| it.sent_ms > 0);
    until("all know of it", || (0..3).all(knows).then_some(()));
    zone.kill(["second", "third"].iter().position(|name| first["sender"] == *name).map_or(0, |at| at + 1));
    until("a report of another node", || reports(&hook).into_iter().find(|it| it["sender"] != first["sender"]));
    // Each report begins where the one before was sent, so none is a duplicate.
    for pair in reports(&hook).windows(2) {
        assert_eq!(pair[1]["report"]["since"], pair[0]["time"]);
    }
}
