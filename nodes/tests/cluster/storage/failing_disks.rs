//! A disk that begins to fail. No test machine has one, so a script answers for `smartctl`.

use std::fs;

use serde_json::{Value, json};

use crate::support::{Bench, daemon, install, set_mode, until};

#[test]
fn doctor_and_the_daemon_name_the_disk_with_what_lies_on_it() {
    let mut b = Bench::new();
    let number = std::os::unix::fs::MetadataExt::dev(&b.path("src").metadata().unwrap());
    if rustix::fs::major(number) == 0 {
        return zoneward_support::skip("temporary files lie on no plain disk");
    }
    b.init();
    b.expect(0, &["source", "add", "src"]);
    fs::create_dir(b.path("tools")).unwrap();
    b.write("script", format!("#!/bin/sh\ncat {}\nexit 8\n", b.arg("answer")));
    set_mode(b.path("script"), 0o755);
    install(&b.path("script"), &b.path("tools/smartctl"));
    b.tools = Some(b.path("tools"));

    for harmless in ["", "{\"smart_status\": {\"passed\": true}}", "Device is in STANDBY mode"] {
        b.write("answer", harmless);
        assert!(!b.json(&["doctor"]).to_string().contains("disk-failing"));
    }
    let answer = json!({"model_name": "Model 4", "serial_number": "S17", "smart_status": {"passed": false}});
    b.write("answer", answer.to_string());
    b.says_all(3, &["doctor"], &["(Model 4 S17)", "smartctl -a /dev/"]);

    let _daemon = daemon(&b);
    let holds = json!([b.arg("src"), b.arg("target"), b.arg("zone")]);
    let is_it = |t: &&Value| t["kind"] == "disk-failing" && t["facts"]["holds"] == holds;
    let issue = until("the trouble", || b.status()["troubles"].as_array().unwrap().iter().find(is_it).cloned());
    assert!(issue["facts"]["least_bytes"].as_u64().unwrap() > 0);
}
