//! Backups and restores say what they wait for, and outlive the daemon.

use std::fs;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use super::Daemon;
use crate::support::stop_when;

const LEN: usize = 32 << 20;

fn end(d: &mut Daemon, signal: Signal) {
    for signal in [signal, Signal::CONT] {
        kill_process(Pid::from_child(&d._up), signal).unwrap();
    }
    d._up.wait().unwrap();
}

#[test]
fn an_interrupted_restore_and_a_backup_name_their_missing_target_and_go_on_after_restarts() {
    let mut d = Daemon::new();
    let (t, source) = (d.token(&["admin"]), d.source("a"));
    d.ok(&["schedule", "conditions", "--battery", "run", "--metered", "run"]);
    fs::write(format!("{source}/file"), vec![7; LEN]).unwrap();
    d.ok(&["backup", &source]);
    let ask = |d: &Daemon, to: &str| {
        let begun =
            d.post(&t, "/api/v1/restores", &json!({"checkpoint": "1", "to": d.dir.path().join(to), "verify": true}));
        begun.header("location").unwrap().to_owned()
    };
    let (target, away) = (d.dir.path().join("target"), d.dir.path().join("away"));
    let interrupt = |round| {
        let (at, out) = (ask(&d, &format!("out{round}")), d.dir.path().join(format!("out{round}{source}")));
        stop_when(&mut d._up, || out.exists());
        end(&mut d, Signal::KILL);
        fs::rename(&target, &away).unwrap();
        d = Daemon::start(d.dir.clone(), d.home);
        if d.get(&t, &at).ok(200)["state"] != "done" {
            return Some((at, out));
        }
        // It was faster than this thread.
        fs::rename(&away, &target).unwrap();
        d.ok(&["backup"]);
        None
    };
    let (first, out) = (0..10).find_map(interrupt).unwrap();
    let (second, stopped) = (ask(&d, "second"), ask(&d, "stopped"));
    d.change("DELETE", &t, &stopped, "", None).ok(202);
    let backup = d.post(&t, "/api/v1/checkpoints", &json!({})).header("location").unwrap().to_owned();

    end(&mut d, Signal::TERM);
    d = Daemon::start(d.dir.clone(), d.home);
    let waits_for = |what: &'static str| move |v: &Value| v["waits_for"].to_string().contains(what);
    d.when(&t, &first, waits_for("target first"));
    d.when(&t, &second, waits_for("is ahead in the queue"));
    let wait = &d.when(&t, &backup, waits_for("target first cannot be reached"))["waits_for"][0];
    assert_eq!(d.get(&t, &format!("/api/v1/targets/{}", wait["id"].as_str().unwrap())).ok(200)["name"], "first");
    let time = |field: &str| wait[field].as_str().unwrap().parse::<jiff::Timestamp>().unwrap();
    assert!(wait["target_name"] == "first" && time("since") < time("next_try"), "{wait}");

    fs::rename(&away, &target).unwrap();
    for at in [first, second] {
        let done = d.when(&t, &at, |r| r["ended"].is_string());
        assert!(done["state"] == "done" && done["done_bytes"] == LEN && done["waits_for"].is_null(), "{done}");
    }
    assert!(fs::read(out.join("file")).unwrap() == vec![7; LEN]);
    assert_eq!(d.get(&t, &stopped).ok(200)["state"], "stopped");
    d.when(&t, &backup, |c| c["waits_for"] == json!([]));
}
