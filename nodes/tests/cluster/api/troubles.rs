//! One list of problems in `status`, the API and the metrics.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use serde_json::{Value, json};

use super::Daemon;
use crate::support::{ended_with, last_json, text, until_or_tell};

/// All problems, read in small pages.
fn served(d: &Daemon, token: &str) -> Vec<Value> {
    let (mut all, mut cursor) = (Vec::new(), String::new());
    loop {
        let page = d.get(token, &format!("/api/v1/troubles?limit=3{cursor}")).ok(200);
        all.extend(page["items"].as_array().unwrap().clone());
        let Some(next) = page["next"].as_str() else { return all };
        cursor = format!("&cursor={next}");
    }
}

#[test]
fn status_the_api_and_the_metrics_report_the_same_issues() {
    let (d, token) = Daemon::with_token(&["status:read"]);
    let [a, b, c] = ["a/Documents", "b/Documents", "c/Documents-2"].map(|name| d.source(name));
    for content in ["plain", "encrypted", "encrypted again"] {
        (0..30).for_each(|i| fs::write(format!("{c}/{i}"), content).unwrap());
        ended_with(0, &d.run(&["backup", &a, &b, &c]));
    }
    let keys = |all: &[Value]| -> BTreeSet<String> { all.iter().map(|t| t["key"].to_string()).collect() };
    let shown = || keys(last_json(&d.run(&["--json", "status"]))["troubles"].as_array().unwrap());
    let same = || Some(served(&d, &token)).filter(|all| keys(all) == shown());
    let all = until_or_tell("the same list", same, || format!("{:?}", shown()));
    let sudden = all.iter().find(|t| t["key"] == format!("sudden-change/{c}#2")).unwrap();
    assert_eq!(sudden["facts"], json!({"checkpoint": 2, "before": 1, "files": 30, "of": 31, "ruined": false}));
    let commands = json!(["zoneward diff 1 2", "zoneward tag 2 --add that-was-me"]);
    assert_eq!((&sudden["severity"], &sudden["commands"]), (&json!("error"), &commands));
    let whole = json!(all).to_string();
    assert!(whole.contains("(home)/recovery-kit.html") && !whole.contains(d.home().to_str().unwrap()), "{whole}");

    let metrics = String::from_utf8(d.send("GET", "/metrics", &[], None).body).unwrap();
    for kind in all.iter().map(|t| &t["kind"]) {
        assert!(metrics.contains(&format!("zoneward_trouble{{kind={kind},")), "{kind}: {metrics}");
    }
    let mut series = BTreeSet::new();
    for line in metrics.lines().filter(|l| !l.starts_with('#')) {
        assert!(series.insert(line.rsplit_once(' ').unwrap().0) && !line.contains(&c), "{line}");
    }
    let file = d.dir.path().join("metrics");
    fs::write(&file, &metrics).unwrap();
    match Command::new("promtool").args(["check", "metrics"]).stdin(fs::File::open(file).unwrap()).output() {
        Ok(checked) => assert!(checked.status.success(), "{}", text(&checked)),
        Err(e) => zoneward_support::skip(format_args!("promtool: {e}")),
    }
}
