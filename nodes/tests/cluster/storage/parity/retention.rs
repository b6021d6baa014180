//! Forgetting, taking that back, tags, and the retention policies.

use std::fs;

use serde_json::{Value, json};

use super::{Parity, Side};
use crate::support::{last_json, noise, text, until};

const WEEK_S: u64 = 7 * 24 * 3600;
const PUT: &str = "PUT /retention";

/// The retention, and the tags and the mark of each checkpoint.
fn subject(side: &Side) -> Value {
    let state = side.state();
    let (policy, all) = (&state.policy, state.complete());
    json!({
        "rules": policy.retention, "grace_s": policy.grace_s, "auto_prune": policy.auto_prune,
        "sources": policy.source_retention.values().collect::<Vec<_>>(),
        "forgotten_versions": all.iter().filter(|c| c.tasks[0].forgotten.is_some()).map(|c| c.seq).collect::<Vec<_>>(),
        "tags": all.iter().map(|c| &c.tags).collect::<Vec<_>>(),
        "forgotten": all.iter().filter(|c| c.forgotten.is_some()).map(|c| c.seq).collect::<Vec<_>>(),
    })
}

/// Zones with four checkpoints. Only the third holds a large file, so only the owner may forget it.
fn with_checkpoints() -> Parity {
    let p = Parity::new(subject);
    p.files(|dir| fs::create_dir(dir.join("docs")).unwrap());
    for (name, len) in [("kept", 500_000), ("small", 1000), ("large", 1_500_000)] {
        p.files(|dir| fs::write(dir.join("docs").join(name), noise(len as u64, len)).unwrap());
        p.prepare("backup {dir}/docs");
    }
    p.files(|dir| fs::remove_file(dir.join("docs/large")).unwrap());
    p.prepare("backup --full");
    p
}

fn tags(count: usize) -> Vec<String> {
    (0..count).map(|n| format!("t{n}")).collect()
}

/// One option for each tag.
fn options(option: &str, tags: &[String]) -> String {
    tags.iter().map(|tag| format!("{option}={tag}")).collect::<Vec<_>>().join(" ")
}

#[test]
fn checkpoints_are_forgotten_and_taken_back_alike() {
    let p = with_checkpoints();
    let refuses = |command: &str, name: &str, exit_number, (status, number)| {
        let line = format!("{command} {name}{}", if command == "forget" { " --apply" } else { "" });
        let request = format!("POST /checkpoints/{name}/{command}");
        p.refuses(&line, exit_number, (&request, Value::Null), (status, number, ""));
    };
    refuses("forget", "4", (4, 1622), (409, 3006));
    refuses("forget", "latest", (4, 1622), (409, 3006));
    refuses("forget", "3", (4, 1623), (403, 3050));
    refuses("forget", "99", (1, 1601), (404, 3004));
    refuses("undelete", "99", (1, 1601), (404, 3004));
    refuses("undelete", "2", (1, 1624), (409, 3006));

    let forget =
        || p.accepts("forget {checkpoint:2} --apply", ("POST /checkpoints/{checkpoint:2}/forget", Value::Null));
    let undelete = || p.accepts("undelete 2", ("POST /checkpoints/2/undelete", Value::Null));
    assert_eq!(forget()["forgotten"], json!([2]));
    refuses("forget", "2", (4, 1201), (409, 3006));
    let state = undelete();
    assert_eq!((&state["forgotten"], &state["tags"][1]), (&json!([]), &json!([])));

    // Rules that would forget it again give it a tag, for which it needs space.
    p.prepare("tag 1 --add keep");
    p.prepare(&format!("tag 2 {}", options("--add", &tags(32))));
    forget();
    p.prepare("retention set --keep-last 2 --keep-tag keep");
    refuses("undelete", "2", (2, 1625), (409, 3006));
    p.prepare(&format!("tag 2 {}", options("--remove", &tags(32))));
    let state = undelete();
    assert_eq!((&state["forgotten"], &state["tags"][1]), (&json!([]), &json!(["undeleted"])));

    // Only the command line can ask the owner.
    assert!(p.cli.run("forget 3 --apply --owner").status.success());
    assert_eq!(subject(&p.cli)["forgotten"], json!([3]));
}

#[test]
fn tags_are_set_and_refused_alike() {
    let p = with_checkpoints();
    let put = |tags: Value| ("PUT /checkpoints/2/tags", json!({"tags": tags}));
    for bad in ["", "a,b", "a\tb", &"x".repeat(101)] {
        p.refuses(&format!("tag 2 --add={bad}"), (2, 1625), put(json!([bad])), (422, 3010, "/tags/0"));
    }
    p.refuses("tag 2 --add a --add b,", (2, 1625), put(json!(["a", "b,"])), (422, 3010, "/tags/1"));
    p.refuses(&format!("tag 2 {}", options("--add", &tags(33))), (2, 1625), put(json!(tags(33))), (422, 3010, "/tags"));
    p.refuses("tag 99 --add a", (1, 1601), ("PUT /checkpoints/99/tags", json!({"tags": ["a"]})), (404, 3004, ""));

    let longest = "x".repeat(100);
    let both = json!([longest, "搬家 之前"]);
    assert_eq!(p.accepts(&format!("tag 2 --add {longest} --add 搬家␣之前"), put(both.clone()))["tags"][1], both);
    let state = p.accepts(&format!("tag 2 --remove {longest} --remove 搬家␣之前"), put(json!([])));
    assert_eq!(state["tags"][1], json!([]));

    // Only a tag that the rules keep takes a checkpoint back.
    p.prepare("retention set --keep-last 9 --keep-tag keep");
    p.prepare("forget 2 --apply");
    assert_eq!(p.accepts("tag 2 --add Keep", put(json!(["Keep"])))["forgotten"], json!([2]));
    assert_eq!(p.accepts("tag 2 --add keep", put(json!(["Keep", "keep"])))["forgotten"], json!([]));
}

#[test]
fn rules_grace_and_pruning_are_set_and_refused_alike() {
    let p = Parity::new(subject);
    let put = |rules: Value, grace_s: u64| (PUT, json!({"rules": rules, "grace_seconds": grace_s}));
    for (options, exit_number, request, problem) in [
        ("--keep-last 0", (2, 1621), put(json!({"last": 0}), WEEK_S), (422, 3010, "/rules")),
        ("--keep-tag a,b", (2, 1625), put(json!({"tags": ["a,b"]}), WEEK_S), (422, 3010, "/rules/tags/0")),
        (
            "--keep-last 1 --grace 3654d",
            (4, 1201),
            put(json!({"last": 1}), 3654 * 86_400),
            (422, 3010, "/grace_seconds"),
        ),
        ("--keep-last 1 --grace 1d", (4, 1626), put(json!({"last": 1}), 86_400), (403, 3050, "")),
    ] {
        p.refuses(&format!("retention set {options}"), exit_number, request, problem);
    }

    let rules = json!({
        "last": 1, "hourly": 2, "daily": 3, "weekly": 4, "monthly": 5, "yearly": 6, "within_seconds": 3600, "tags": ["a"],
    });
    let line = "retention set -l 1 -H 2 -d 3 -w 4 -m 5 -y 6 --keep-within 1h --keep-tag a --grace 14d --prune auto";
    let all = (PUT, json!({"rules": rules, "grace_seconds": 2 * WEEK_S, "prune": "auto"}));
    let state = p.accepts(line, all.clone());
    assert_eq!([&state["rules"]["yearly"], &state["rules"]["within_s"], &state["grace_s"]], [6, 3600, 2 * WEEK_S]);
    assert_eq!(p.accepts(line, all), state);
    let state = p.accepts("retention set --keep-daily 7", put(json!({"daily": 7}), 2 * WEEK_S));
    assert!(state["rules"]["daily"] == 7 && state["rules"]["last"] == 0 && state["auto_prune"] == true, "{state}");
    assert_eq!(p.accepts("retention clear", put(Value::Null, 2 * WEEK_S))["rules"], Value::Null);
    let off = (PUT, json!({"rules": null, "grace_seconds": 2 * WEEK_S, "prune": "off"}));
    assert_eq!(p.accepts("retention set --prune off", off)["auto_prune"], false);

    // Beside another setting, the command line only warns of rules that keep nothing. And it can ask the owner.
    let done = p.cli.run("retention set --keep-last 0 --grace 1d --owner");
    assert!(text(&done).contains("the policy is unchanged"), "{}", text(&done));
    assert_eq!(last_json(&done)["grace_s"], 86_400);
}

#[test]
fn a_request_with_too_many_tags_changes_nothing() {
    let p = with_checkpoints();
    let line = format!("retention set --grace 14d {}", options("--keep-tag", &tags(33)));
    let request = (PUT, json!({"rules": {"tags": tags(33)}, "grace_seconds": 2 * WEEK_S}));
    p.refuses(&line, (4, 1201), request, (422, 3010, "/rules/tags"));
    // The first checkpoint has space for the tag, and the second has none.
    p.prepare(&format!("tag 2 {}", options("--add", &tags(32))));
    p.refuses(
        "tag 1 2 --add t32",
        (2, 1625),
        ("PUT /checkpoints/2/tags", json!({"tags": tags(33)})),
        (422, 3010, "/tags"),
    );
}

#[test]
fn a_witness_passes_a_request_to_forget_on() {
    let p = with_checkpoints();
    let witness = Side { daemon: p.rest.daemon.join_with("pi", &["--witness"]), token: p.rest.token.clone() };
    let forget = || Some(witness.send(&("POST /checkpoints/2/forget", Value::Null)));
    until("the witness knows the zone", || forget().filter(|a| ![401, 404, 412, 428, 503].contains(&a.status))).ok(200);
    until("the backup is forgotten", || (subject(&p.rest)["forgotten"] == json!([2])).then_some(()));
}

#[test]
fn versions_are_forgotten_and_taken_back_alike() {
    let p = with_checkpoints();
    let both = |command: &str, name: &str| {
        let apply = if command == "forget" { " --apply" } else { "" };
        let request = format!("POST /sources/{{source:docs}}/history/{name}/{command}");
        (format!("{command} {name} --source {{dir}}/docs{apply}"), request)
    };
    for (command, name, exit_number, (status, number)) in [
        ("forget", "4", (4, 1622), (409, 3006)),
        ("forget", "3", (4, 1623), (403, 3050)),
        ("forget", "99", (1, 1601), (404, 3004)),
        ("undelete", "2", (1, 1624), (409, 3006)),
    ] {
        let (line, request) = both(command, name);
        p.refuses(&line, exit_number, (&request, Value::Null), (status, number, ""));
    }
    for (command, marked) in [("forget", json!([2])), ("forget", json!([2])), ("undelete", json!([]))] {
        let (line, request) = both(command, "2");
        let state = p.accepts(&line, (&request, Value::Null));
        assert_eq!((&state["forgotten_versions"], &state["forgotten"]), (&marked, &json!([])));
    }
}

#[test]
fn a_sources_policy_is_set_and_refused_alike() {
    let p = Parity::new(subject);
    p.files(|dir| fs::create_dir(dir.join("docs")).unwrap());
    p.prepare("source add {dir}/docs");
    let line = |options: &str| format!("retention set --source {{dir}}/docs {options}");
    let put = |retention: Value| ("PUT /sources/{source:docs}/retention", json!({"retention": retention}));
    p.refuses(&line("--keep-last 0"), (2, 1621), put(json!({"rules": {}})), (422, 3010, "/retention/rules"));
    let bad_tag = put(json!({"rules": {"tags": ["a,b"]}}));
    p.refuses(&line("--keep-tag a,b"), (2, 1625), bad_tag, (422, 3010, "/retention/rules/tags/0"));
    let state = p.accepts(&line("--keep-yearly 10"), put(json!({"rules": {"yearly": 10}})));
    assert_eq!((&state["sources"][0]["rules"]["yearly"], &state["rules"]), (&json!(10), &Value::Null));
    assert_eq!(p.accepts(&line("--keep-all"), put(json!("keep_all")))["sources"], json!(["keep_all"]));
    assert_eq!(p.accepts(&line("--inherit"), put(json!("inherit")))["sources"], json!([]));
}
