//! Commands in a zone that has lost its majority.

use crate::support::{Zone, text, until};

#[test]
fn commands_name_the_missing_voters_and_do_not_take_effect_later() {
    let mut zone = Zone::three();
    zone.kill(1);
    zone.kill(2);
    let (source, target) = (zone.path("own0"), zone.path("other"));
    let commands: [&[&str]; 11] = [
        &["source", "add", source.to_str().unwrap()],
        &["target", "add", target.to_str().unwrap()],
        &["node", "invite"],
        &["node", "drain", "second"],
        &["schedule", "conditions", "--battery", "run"],
        // Each of these would end differently if it began its work before it asked.
        &["prune", "--apply"],
        &["forget", "7", "--apply"],
        &["rollback", "7", "--apply"],
        &["key", "passphrase", "--passphrase-file", "missing"],
        &["user", "import", "missing"],
        &["check", "--read-data"],
    ];
    std::thread::scope(|scope| {
        for args in commands {
            let zone = &zone;
            scope.spawn(move || {
                let o = zone.run(0, args);
                let told = ["ZW-2031", "second, third", "recover-quorum"].iter().all(|word| text(&o).contains(word));
                assert!(told && o.status.code() == Some(1), "{args:?}: {}", text(&o));
                let warned_and_read = ["cannot be recorded", "no damage"].iter().all(|word| text(&o).contains(word));
                assert_eq!(warned_and_read, args[0] == "check", "{}", text(&o));
            });
        }
    });
    assert!(!target.exists());
    for looks in [&["prune"][..], &["target", "ls"], &["retention", "show"], &["checkpoints"]] {
        zone.ok(0, looks);
    }
    let said = text(&zone.run(0, &["node", "remove", "second"]));
    assert!(said.contains("no quorum") && said.contains("recover-quorum"), "{said}");
    zone.start(1);
    until("two of three decide", || zone.run(0, &["node", "drain", "third"]).status.success().then_some(()));
    assert_eq!(zone.json(0, &["source", "ls"])["sources"], serde_json::json!([]));
}
