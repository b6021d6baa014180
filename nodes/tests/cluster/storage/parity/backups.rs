//! Beginning and stopping backups.

use std::fs;

use serde_json::{Value, json};
use zoneward_model::records::{Checkpoint, CheckpointState, TaskState};

use super::{Parity, Side};
use crate::api::Daemon;
use crate::support::{last_json, until};

/// The kind, the state and the sources of each checkpoint.
fn checkpoints(side: &Side) -> Value {
    let state = side.state();
    let mut all: Vec<&Checkpoint> = state.checkpoints.values().collect();
    all.sort_by_key(|c| c.seq);
    let one = |c: &Checkpoint| {
        let read = c.tasks.iter().filter(|t| t.state != TaskState::Carried);
        let mut paths: Vec<_> = read.map(|t| String::from_utf8_lossy(&state.sources[&t.source].path)).collect();
        paths.sort();
        json!({"kind": c.kind, "state": c.state, "allow_empty": c.allow_empty, "read": paths})
    };
    all.into_iter().map(one).collect()
}

fn published(side: &Side) {
    let is_over = |c: &Checkpoint| matches!(c.state, CheckpointState::Published | CheckpointState::Abandoned);
    until("the backup is published", || side.state().checkpoints.values().all(is_over).then_some(()));
}

/// Makes a backup both ways, and returns it. Only the command waits for its end.
#[track_caller]
fn backs_up(p: &Parity, line: &str, body: Value) -> Value {
    assert!(p.cli.run(line).status.success(), "{line}");
    p.rest.send(&("POST /checkpoints", body)).ok(202);
    [&p.cli, &p.rest].into_iter().for_each(published);
    p.state(line).as_array().unwrap().last().unwrap().clone()
}

fn with_sources(p: &Parity) {
    for name in ["docs", "photos"] {
        p.files(|dir| fs::create_dir(dir.join(name)).and_then(|()| fs::write(dir.join(name).join("a"), name)).unwrap());
        p.prepare(&format!("source add {{dir}}/{name}"));
    }
}

#[test]
fn backups_are_begun_alike() {
    let p = Parity::new(checkpoints);
    p.refuses("backup", (2, 1407), ("POST /checkpoints", json!({})), (409, 3006, ""));
    with_sources(&p);
    assert_eq!(backs_up(&p, "backup", json!({}))["read"], json!(["{dir}/docs", "{dir}/photos"]));

    let twice = json!({"kind": "full", "sources": ["{source:docs}", "{source:docs}"]});
    let full = backs_up(&p, "backup --full {dir}/docs {dir}/docs", twice);
    assert_eq!((&full["kind"], &full["read"]), (&json!("full"), &json!(["{dir}/docs"])));

    p.files(|dir| fs::remove_file(dir.join("docs/a")).unwrap());
    let body = json!({"kind": "differential", "allow_empty": true});
    let emptied = backs_up(&p, "backup --differential --allow-empty", body);
    assert_eq!((&emptied["kind"], &emptied["state"]), (&json!("differential"), &json!("published")));

    let unknown = ("POST /checkpoints", json!({"sources": ["0".repeat(32)]}));
    p.refuses("backup {dir}/gone", (1, 1403), unknown, (422, 3010, "/sources/0"));
}

#[test]
fn backups_are_stopped_alike() {
    let p = Parity::new(checkpoints);
    with_sources(&p);
    p.files(|dir| fs::write(dir.join("hold"), "").unwrap());
    p.prepare("source set {dir}/docs --before while␣[␣-e␣{dir}/hold␣];␣do␣sleep␣0.1;␣done");
    for side in [&p.cli, &p.rest] {
        side.send(&("POST /checkpoints", json!({"sources": ["{source:docs}"]}))).ok(202);
    }
    let unknown = ("POST /checkpoints/9/stop", Value::Null);
    p.refuses("backup --stop {dir}/gone", (1, 1408), unknown, (404, 3004, ""));
    assert_eq!(p.state("the start")[0]["state"], "running");

    let stop = ("POST /checkpoints/1/stop", Value::Null);
    let left = p.accepts("backup --stop {dir}/docs", stop.clone());
    assert!(left.as_array().unwrap().iter().all(|c| c["state"] == "abandoned"), "{left}");

    // The command names sources, and is content if none is being read. REST names one checkpoint, which must run.
    assert_eq!(last_json(&p.cli.run("backup --stop"))["stopped"], json!([]));
    p.rest.send(&stop).problem(409, 3006);
    assert_eq!(p.state("a second stop"), left);
}

#[test]
fn without_a_target_the_command_fails_and_rest_waits_for_one() {
    let [cli, rest] = [(); 2].map(|()| Side::of(Daemon::without_target()));
    let p = Parity { cli, rest, subject: checkpoints };
    with_sources(&p);
    assert_eq!(last_json(&p.cli.run("backup"))["code"], "ZW-1302");
    p.rest.send(&("POST /checkpoints", json!({}))).ok(202);
    p.prepare("target add {dir}/target");
    until("the backup is made", || (!p.rest.state().complete().is_empty()).then_some(()));
}
