//! Restores into a new folder, restores that repeat what another one left undone, and the facts for a recovery.

use std::fs;
use std::os::unix::fs::MetadataExt;

use serde_json::json;

use super::Daemon;
use crate::support::{flip, largest_sector, names, noise};

#[test]
fn a_new_folder_may_lie_in_a_source_holds_the_files_directly_and_is_never_one_that_exists() {
    let d = Daemon::new();
    let (t, source) = (d.token(&["admin"]), d.source("a"));
    fs::create_dir(format!("{source}/deep")).unwrap();
    fs::write(format!("{source}/deep/one"), "1").and_then(|()| fs::write(format!("{source}/other"), "")).unwrap();
    d.ok(&["backup", &source]);
    let paths = [format!("{source}/file"), format!("{source}/deep")];
    let ask = |to: &str| json!({"checkpoint": "1", "paths": paths, "to": to, "new_folder": true});
    let to = format!("{source}/back");
    let done = d.restore(&t, &ask(&to));
    assert!(done["state"] == "done" && done["total_files"] == 2 && done["done_files"] == 2, "{done}");
    assert_eq!(done["total_bytes"], "the content of a1".len());
    assert_eq!(names(to.as_ref()), ["deep", "file"]);
    assert_eq!(fs::metadata(&to).unwrap().mode() & 0o777, 0o700);

    let refused = |to: &str| d.post(&t, "/api/v1/restores", &ask(to)).problem(422, 3010)["errors"][0].to_string();
    assert!(refused(&to).contains("must be new"));
    assert!(refused(&format!("{source}/file/below")).contains("may not make"));
    assert!(refused(d.home().join("new").to_str().unwrap()).contains("home"));
    fs::remove_dir_all(&source).unwrap();
    assert!(refused(&source).contains("source"), "a backup would find half of the source");
    let retry = format!("/api/v1/restores/{}/retry", done["id"].as_str().unwrap());
    d.post(&t, &retry, &json!({})).problem(409, 3006);
}

#[test]
fn the_facts_for_a_recovery_follow_the_kit_the_heads_and_the_checks() {
    let d = Daemon::new();
    let t = d.token(&["status:read"]);
    let facts = || d.get(&t, "/api/v1/recovery").ok(200);
    assert_eq!(facts()["kit"], "on_device");
    d.ok(&["backup", &d.source("a")]);
    d.ok(&["check", "--read-data"]);
    fs::remove_file(d.home().join("recovery-kit.html")).unwrap();
    let now = d.when(&t, "/api/v1/recovery", |r| r["targets"][0]["newest"] == true && r["all_read"].is_string());
    assert_eq!((&now["kit"], &now["damage"][0]["kind"]), (&json!("unproved"), &json!("copies-missing")));
    assert!(now["targets"][0]["command"].as_str().unwrap().ends_with("/target --state-only"), "{now}");
    d.ok(&["rollback", "1", "--apply"]);
    assert_eq!(facts()["rollbacks"][0]["facts"], json!({"checkpoint": 1, "phase": "swapped"}));
}

#[test]
fn a_retry_brings_only_the_paths_that_failed() {
    let d = Daemon::new();
    let (t, source) = (d.token(&["admin"]), d.source("a"));
    fs::write(format!("{source}/large"), noise(1, 4 << 20)).unwrap();
    d.ok(&["backup", &source]);
    fs::write(format!("{source}/later"), "from another sector").unwrap();
    d.ok(&["backup", &source]);
    let sector = largest_sector(&d.dir.path().join("target"));
    for new_folder in [true, false] {
        let to = d.dir.path().join(format!("out-{new_folder}"));
        let files = to.join(if new_folder { "a" } else { &source[1..] });
        flip(&sector);
        let part = d.restore(&t, &json!({"checkpoint": "2", "paths": [source], "to": to, "new_folder": new_folder}));
        assert_eq!(part["state"], "incomplete", "{part}");
        assert!(part["failed_paths"][0]["path"].as_str().unwrap().ends_with("a/large"), "{part}");

        flip(&sector);
        fs::write(files.join("later"), "edited meanwhile").unwrap();
        let retry = format!("/api/v1/restores/{}/retry", part["id"].as_str().unwrap());
        d.post(&d.token(&["status:read"]), &retry, &json!({})).problem(403, 3003);
        let again = d.post(&t, &retry, &json!({}));
        let done = d.when(&t, again.header("location").unwrap(), |r| r["ended"].is_string());
        assert!(done["state"] == "done" && done["paths"] == json!([format!("{source}/large")]), "{done}");
        assert!(fs::read(files.join("large")).unwrap() == noise(1, 4 << 20));
        assert_eq!(fs::read_to_string(files.join("later")).unwrap(), "edited meanwhile");
    }
}
