//! Restores into a new folder, restores that repeat what another one left undone, and the facts for a recovery.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt;

use serde_json::{Value, json};

use super::{Daemon, bearer};
use crate::support::{flip, json_lines, largest_sector, names, noise, until};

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
    assert!(refused(&format!("{source}/file/below")).contains("/file already exists and is not a folder"));
    assert!(refused(d.home().join("new").to_str().unwrap()).contains("own files"));
    fs::remove_dir_all(&source).unwrap();
    assert!(refused(&source).contains("source"), "a backup would find half of the source");
    let retry = format!("/api/v1/restores/{}/retry", done["id"].as_str().unwrap());
    d.post(&t, &retry, &json!({})).problem(409, 3006);
}

#[test]
fn a_dry_run_says_the_same_as_the_command_and_delete_puts_aside_what_it_named() {
    let d = Daemon::new();
    let (t, source, to) = (d.token(&["admin"]), d.source("a"), d.dir.path().canonicalize().unwrap().join("out"));
    ["same", "missing"].iter().for_each(|name| fs::write(format!("{source}/{name}"), name).unwrap());
    d.ok(&["backup", &source]);
    let ask = |delete: bool, dry_run: bool| json!({"checkpoint": "1", "to": to, "delete": delete, "dry_run": dry_run});
    let predicted = |delete| d.post(&t, "/api/v1/restores", &ask(delete, true)).ok(200);
    assert!(predicted(true)["actions"] == json!({"new": 4}) && !to.exists());
    d.restore(&t, &ask(false, false));
    let files = to.join(&source[1..]);
    ["file", "stray"].iter().for_each(|name| fs::write(files.join(name), "mine").unwrap());
    fs::remove_file(files.join("missing")).unwrap();

    let told = predicted(true);
    let mut lines = json_lines(&d.run(&["--json", "restore", "1", "--to", to.to_str().unwrap(), "--delete", "-n"]));
    let summary = lines.pop().unwrap();
    for key in ["entries", "bytes", "put_aside_count", "impossible"] {
        assert_eq!(told[key], summary[key], "{key}");
    }
    let fates = |all: &[Value]| all.iter().map(|i| format!("{} {}", i["path"], i["action"])).collect::<BTreeSet<_>>();
    assert_eq!(fates(told["items"].as_array().unwrap()), fates(&lines));
    assert_eq!([&told["items"][0]["action"], &told["items"][1]["action"]], ["replaces", "goes"]);
    assert!(predicted(false)["actions"]["goes"].is_null());
    assert_eq!(names(&files), ["file", "same", "stray"]);
    assert_eq!(d.get(&t, "/api/v1/restores").ok(200)["items"].as_array().unwrap().len(), 1);

    let done = d.restore(&t, &ask(true, false));
    assert_eq!((&done["state"], &done["put_aside_count"]), (&json!("done"), &json!(2)), "{done}");
    assert_eq!(names(&files), ["file", "missing", "same"]);
    assert_eq!(fs::read(done["put_aside"][1]["kept"].as_str().unwrap()).unwrap(), b"mine");
    for wrong in
        [json!({"to": to.join("new"), "delete": true, "new_folder": true}), json!({"to": "/", "dry_run": true})]
    {
        let mut wrong = wrong;
        wrong["checkpoint"] = json!("1");
        d.post(&t, "/api/v1/restores", &wrong).problem(422, 3010);
    }
}

#[test]
fn a_dry_run_and_a_preview_refuse_a_path_that_is_not_stored_and_a_folder_that_is_none() {
    let d = Daemon::new();
    let (t, source, top) = (d.token(&["admin"]), d.source("a"), d.dir.path().canonicalize().unwrap());
    d.ok(&["backup", &source]);
    fs::write(top.join("plain"), "mine").unwrap();
    std::os::unix::fs::symlink("nowhere", top.join("broken")).unwrap();
    let (file, never) = (format!("{source}/file"), format!("{source}/never"));
    for (route, dry_run) in [("/api/v1/restores", true), ("/api/v1/restore-previews", false)] {
        let ask = |paths: &[&str], to: &str| {
            let ask = json!({"checkpoint": "1", "paths": paths, "to": top.join(to), "dry_run": dry_run});
            std::iter::repeat_with(|| d.post(&t, route, &ask)).take(20).find(|a| a.status != 202).unwrap()
        };
        let refused = |paths: &[&str], to: &str| ask(paths, to).problem(422, 3010)["errors"][0].clone();
        ask(&[&file, top.to_str().unwrap(), "/"], "out").ok(200);
        let detail = format!("checkpoint 1 does not contain {never}");
        assert_eq!(refused(&[&file, &never], "out"), json!({"pointer": "/paths", "detail": detail}));
        for (to, there) in [("plain", "plain"), ("plain/below", "plain"), ("broken", "broken")] {
            let detail = format!("{} already exists and is not a folder", top.join(there).display());
            assert_eq!(refused(&[&file], to), json!({"pointer": "/to", "detail": detail}));
        }
    }
    d.post(&t, "/api/v1/restores", &json!({"checkpoint": "1", "to": top.join("plain")})).problem(422, 3010);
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

#[test]
fn a_restore_over_the_api_reports_its_result_and_refuses_unsafe_places() {
    let d = Daemon::new();
    let (t, reader) = (d.token(&["admin"]), d.token(&["status:read"]));
    let path = d.source("documents");
    d.post(&t, "/api/v1/sources", &json!({"path": path})).ok(201);
    let at = d.post(&t, "/api/v1/checkpoints", &json!({})).header("location").unwrap().to_owned();
    until("the checkpoint", || Some(d.get(&t, &at).ok(200)).filter(|c| c["state"] == "published"));
    let to = d.dir.path().canonicalize().unwrap().join("restored");
    let ask = json!({"checkpoint": "latest", "paths": [format!("{path}/")], "to": to, "verify": true});
    d.post(&reader, "/api/v1/restores", &ask).problem(403, 3003);
    let begun = d.post(&t, "/api/v1/restores", &ask);
    assert_eq!(begun.ok(202)["to"], json!(to));
    let at = begun.header("location").unwrap().to_owned();
    let ended = |at: &str| {
        let open = |r: &Value| r["state"] == "waiting" || r["state"] == "running";
        until("the restore", || Some(d.get(&reader, at).ok(200)).filter(|r| !open(r)))
    };
    let done = ended(&at);
    assert_eq!((&done["state"], &done["files"], &done["failed"]), (&json!("done"), &json!(1), &json!(0)), "{done}");
    let file = to.join(path.trim_start_matches('/')).join("file");
    assert_eq!(std::fs::read(&file).unwrap(), b"the content of documents");
    // Again: what is right is kept; what has ended cannot be stopped.
    let again = ended(d.post(&t, "/api/v1/restores", &ask).header("location").unwrap());
    assert_eq!((&again["state"], &again["kept"]), (&json!("done"), &json!(1)));
    d.send("DELETE", &at, &[("Authorization", &bearer(&t))], None).problem(409, 3006);
    assert_eq!(d.get(&reader, "/api/v1/restores").ok(200)["items"].as_array().unwrap().len(), 2);
    // A file is in the way of the folder: it is put aside, and named.
    std::fs::remove_dir_all(&to).unwrap();
    std::fs::create_dir(&to).unwrap();
    let block = to.join(path.trim_start_matches('/').split('/').next().unwrap());
    std::fs::write(&block, b"mine").unwrap();
    let blocked = ended(d.post(&t, "/api/v1/restores", &ask).header("location").unwrap());
    assert_eq!((&blocked["state"], &blocked["put_aside_count"]), (&json!("done"), &json!(1)), "{blocked}");
    let moved = &blocked["put_aside"][0];
    assert_eq!(moved["path"], json!(block));
    assert_eq!(std::fs::read(moved["kept"].as_str().unwrap()).unwrap(), b"mine");
    let with = |k: &str, v: Value| {
        let mut ask = ask.clone();
        ask[k] = v;
        d.post(&t, "/api/v1/restores", &ask).problem(422, 3010)
    };
    with("to", json!("relative"));
    with("to", json!(d.home().canonicalize().unwrap().join("x")));
    with("to", json!("/tmp/../etc"));
    // Whoever holds the target could read it.
    with("to", json!(d.dir.path().canonicalize().unwrap().join("target/out")));
    // Over a source, inside of one, or through a link into one.
    with("to", json!("/"));
    with("to", json!(path));
    let link = d.dir.path().canonicalize().unwrap().join("link");
    std::os::unix::fs::symlink(&path, &link).unwrap();
    with("to", json!(link.join("x")));
    with("paths", json!(["relative"]));
    with("paths", json!(["/nowhere/at/all"]));
    with("checkpoint", json!("77"));
    let none = ended(
        d.post(&t, "/api/v1/restores", &json!({"checkpoint": "1", "paths": [format!("{path}/x")], "to": to}))
            .header("location")
            .unwrap(),
    );
    assert_eq!(none["state"], "failed");
}
