//! Choosing sources, and adding, testing and removing targets.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};

use super::Daemon;
use crate::support::{Bench, ends, files_below, last_json, target_server, text, until};

impl Daemon {
    pub(super) fn setup_token(&self) -> String {
        let made = self.run(&["--json", "token", "create", "--label", "setup", "--scope", "admin", "--setup"]);
        last_json(&made)["token"].as_str().unwrap().to_owned()
    }

    /// Runs a test of a target to its end.
    #[track_caller]
    fn tested(&self, token: &str, path: &str, body: &Value) -> Value {
        let begun = self.post(token, path, body);
        begun.ok(202);
        self.when(token, begun.header("location").unwrap(), |test| test["state"] != "running")
    }

    fn first(&self, token: &str, list: &str) -> String {
        let list = format!("/api/v1/{list}");
        format!("{list}/{}", self.get(token, &list).ok(200)["items"][0]["id"].as_str().unwrap())
    }

    fn patch(&self, token: &str, at: &str, body: Value) -> super::Answer {
        self.change("PATCH", token, at, &self.etag(token, at), Some(&body))
    }
}

/// The steps of a test, with `!` behind one that failed.
fn steps(test: &Value) -> String {
    let mark = |line: &Value| if line["state"] == "failed" { "!" } else { "" };
    let word = |line: &Value| format!("{}{}", line["step"].as_str().unwrap(), mark(line));
    test["lines"].as_array().unwrap().iter().map(word).collect::<Vec<_>>().join(" ")
}

#[test]
fn no_scope_opens_folders_or_new_targets_and_a_setup_token_does_so_on_its_device_only() {
    let d = Daemon::new();
    let (admin, setup, other) = (d.token(&["admin"]), d.setup_token(), d.join("other"));
    let (folder, place) = (d.source("a"), d.dir.path().join("new"));
    d.ok(&["source", "add", &folder]);
    let (source, target) = (d.first(&admin, "sources"), d.first(&admin, "targets"));
    for (d, t) in [(&d, &admin), (&other, &setup)] {
        d.get(t, "/api/v1/folders?at=/").problem(403, 3040);
        d.get(t, &format!("/api/v1/folders/estimate?at={folder}")).problem(403, 3040);
        d.post(t, &format!("{source}/allow"), &json!({})).problem(403, 3040);
        d.post(t, "/api/v1/targets", &json!({"address": place})).problem(403, 3040);
        d.post(t, "/api/v1/target-tests", &json!({"address": place})).problem(403, 3040);
        d.patch(t, &target, json!({"credentials": {"token": "x"}})).problem(403, 3040);
        d.patch(t, &target, json!({"evacuating": true})).problem(403, 3040);
        d.change("DELETE", t, &target, &d.etag(t, &target), None).problem(403, 3040);
    }
    assert!(!place.exists());
    d.get(&setup, "/api/v1/folders?at=/").ok(200);
    let reader = last_json(&d.run(&["--json", "token", "create", "--label", "reader", "--setup"]));
    d.get(reader["token"].as_str().unwrap(), "/api/v1/folders?at=/").problem(403, 3003);

    let node = format!(
        "/api/v1/nodes/{}",
        other.get(&admin, "/api/v1/nodes").ok(200)["items"]
            .as_array()
            .unwrap()
            .iter()
            .find(|n| n["this"] == true)
            .unwrap()["id"]
            .as_str()
            .unwrap()
    );
    let heard = d.when(&admin, &node, |n| n["up"] == true);
    assert!(heard["free_bytes"].as_u64() > Some(0) && heard["silent_since"].is_null(), "{heard}");
    drop(other);
    assert!(d.when(&admin, &node, |n| n["up"] == false)["silent_since"].is_string());
}

#[test]
fn folders_are_listed_by_name_and_counted_without_the_home() {
    let d = Daemon::new();
    let (t, top) = (d.setup_token(), d.source("top"));
    ["top/b", "top/.hidden", "top/A", "top/b/inner"].iter().for_each(|name| drop(d.source(name)));
    let listed = d.get(&t, &format!("/api/v1/folders?at={top}")).ok(200);
    assert_eq!((&listed["names"], &listed["more"]), (&json!(["A", "b", ".hidden"]), &json!(false)));
    let above = d.get(&t, &format!("/api/v1/folders?at={}", listed["parent"].as_str().unwrap())).ok(200);
    assert_eq!(above["names"], json!(["target", "top"]));
    let counted = d.when(&t, &format!("/api/v1/folders/estimate?at={top}"), |e| e["state"] != "running");
    let bytes: u64 = files_below(Path::new(&top)).iter().map(|file| file.metadata().unwrap().len()).sum();
    assert_eq!(counted, json!({"state": "done", "files": 5, "bytes": bytes, "unread": 0, "why": null, "targets": []}));
    std::os::unix::fs::symlink(d.home(), format!("{top}/link")).unwrap();
    for bad in ["top".into(), format!("{top}/.."), format!("{top}/none"), format!("{top}/link/secrets")] {
        for route in ["folders", "folders/estimate"] {
            assert_eq!(
                d.get(&t, &format!("/api/v1/{route}?at={bad}")).problem(422, 3010)["errors"][0]["pointer"],
                "at"
            );
        }
    }
}

#[test]
fn a_source_tells_its_size_its_copies_and_since_when_it_is_refused() {
    let d = Daemon::new();
    let (t, folder) = (d.setup_token(), d.source("a"));
    let new = d.post(&t, "/api/v1/sources", &json!({"path": folder})).ok(201);
    assert!(new["bytes"].is_null() && new["last_success"].is_null() && new["next_run"].is_string(), "{new}");
    let at = d.first(&t, "sources");
    d.ok(&["backup"]);
    let good = d.get(&t, &at).ok(200);
    assert_eq!([&good["bytes"], &good["files"], &good["copies_present"]], [16, 1, 1]);
    fs::remove_file(format!("{folder}/file")).unwrap();
    let refusals = [(); 2].map(|()| {
        assert_eq!(d.run(&["backup"]).status.code(), Some(4));
        d.get(&t, &at).ok(200)
    });
    assert_eq!(refusals[0]["refused"]["result_code"], 1401, "{}", refusals[0]);
    assert_eq!(refusals[1]["refused"], refusals[0]["refused"]);
    assert_eq!((&refusals[1]["last_success"], &refusals[1]["bytes"]), (&good["last_success"], &good["bytes"]));
    d.source("a");
    d.ok(&["backup"]);
    assert_eq!(d.get(&t, &at).ok(200)["refused"], Value::Null);

    d.ok(&["source", "disallow", &folder]);
    assert_eq!(d.get(&t, &format!("{at}/allowed")).ok(200)["allowed"], false);
    assert_eq!(d.change("POST", &t, &format!("{at}/allow"), &d.etag(&t, &at), None).ok(200)["allowed"], true);
    d.ok(&["schedule", "set", "daily", "--pause"]);
    assert_eq!(d.get(&t, &at).ok(200)["next_run"], Value::Null);
}

#[test]
fn a_folder_is_tested_added_changed_and_takes_over_from_one_that_is_removed() {
    let d = Daemon::new();
    let (t, place) = (d.setup_token(), d.dir.path().join("usb"));
    let first = d.first(&t, "targets");
    d.ok(&["backup", &d.source("a")]);
    d.change("DELETE", &t, &first, &d.etag(&t, &first), None).problem(409, 3006);

    let new = json!({"address": place, "name": "usb"});
    let tried = d.tested(&t, "/api/v1/target-tests", &new);
    assert_eq!(steps(&tried), "reach content room list keep write range read recover");
    assert_eq!(tried["lines"][6]["tried"], true, "{tried}");
    assert!(tried["warnings"][0].as_str().unwrap().contains("same disk as the source"), "{tried}");
    assert_eq!(tried["warnings"][1], "the folder does not exist, and will be created");
    assert!(!place.exists(), "a test leaves nothing");
    for (bad, status, pointer) in [
        (json!({"address": "usb"}), 422, "/address"),
        (json!({"address": d.home().join("inside")}), 422, "/address"),
        (json!({"address": d.dir.path().join("target/inside")}), 422, "/address"),
        (json!({"address": d.dir.path().join("target")}), 409, "/address"),
        (json!({"address": place, "name": "a b"}), 422, "/name"),
        (json!({"address": place, "name": "first"}), 409, "/name"),
    ] {
        assert_eq!(d.post(&t, "/api/v1/targets", &bad).ok(status)["errors"][0]["pointer"], pointer, "{bad}");
    }
    let added = d.tested(&t, "/api/v1/targets", &new);
    let usb = format!("/api/v1/targets/{}", added["target"].as_str().unwrap_or_else(|| panic!("{added}")));

    crate::support::until("the new target is open", || (d.get(&t, &usb).ok(200)["up"] == true).then_some(()));
    d.patch(&t, &usb, json!({"name": "never", "quota": "much"})).problem(422, 3010);
    d.patch(&t, &usb, json!({"quota": "500"})).problem(422, 3010);
    assert!(text(&d.run(&["target", "set", "usb", "--quota", "500"])).contains("500 B is too small"));
    d.post(&t, "/api/v1/sources", &json!({"path": "/dev/null"})).problem(422, 3010);
    let inside = d.post(&t, "/api/v1/sources", &json!({"path": place.join("zones")})).ok(201);
    assert!(inside["warnings"][0].as_str().unwrap().contains("files of target usb"), "{inside}");
    d.ok(&["source", "remove", inside["path"].as_str().unwrap()]);
    d.patch(&t, &usb, json!({})).problem(422, 3010);
    let terms = json!({"price": "4.99EUR/month", "paid_until": "2099-03-01", "quota": "2TiB", "domain": "office"});
    let set = d.patch(&t, &usb, terms).ok(200);
    assert_eq!(
        [&set["name"], &set["price"]["amount"], &set["paid_until"], &set["place"]],
        ["usb", "4.99", "2099-03-01T00:00:00Z", "device"],
        "it lies on the disk of a source"
    );
    let less = d.patch(&t, &usb, json!({"price": "", "paused": false})).ok(200);
    assert_eq!((&less["price"], &less["quota_bytes"]), (&Value::Null, &json!(2u64 << 40)));

    crate::support::until("the first target is removed", || {
        let answer = d.change("DELETE", &t, &first, &d.etag(&t, &first), None);
        (answer.status == 204).then_some(()).or_else(|| {
            assert_eq!(answer.ok(202)["evacuating"], true);
            None
        })
    });
    fs::remove_dir_all(d.dir.path().join("target")).unwrap();
    assert_eq!(d.restore(&t, &json!({"checkpoint": "1", "to": d.dir.path().join("out")}))["state"], "done");
    let again = d.tested(&t, &format!("{usb}/test"), &json!({}));
    assert!(again["lines"][6]["bytes_per_second"].as_u64() > Some(0), "{again}");

    ends(&d.run(&["target", "add", d.dir.path().join("ubs/backup").to_str().unwrap()]), 0, "neither the folder nor");

    fs::rename(&place, d.dir.path().join("unplugged")).unwrap();
    let away = d.when(&t, &usb, |t| t["up"] == false);
    assert!(away["away"][0]["why"].as_str().unwrap().contains("the target was not found"), "{away}");
    assert_eq!(steps(&d.tested(&t, &format!("{usb}/test"), &json!({}))), "reach!");
}

#[test]
fn an_emptied_target_fails_its_test_and_gets_all_of_its_files_again() {
    let d = Daemon::new();
    let (t, place) = (d.setup_token(), d.dir.path().join("second"));
    d.ok(&["target", "add", place.to_str().unwrap()]);
    d.ok(&["backup", &d.source("a"), "--copies", "2"]);
    let targets = d.get(&t, "/api/v1/targets").ok(200);
    let second = targets["items"].as_array().unwrap().iter().find(|t| t["name"] != "first").unwrap();
    let test = format!("/api/v1/targets/{}/test", second["id"].as_str().unwrap());
    let named = |name: &str| files_below(&place).iter().any(|file| file.ends_with(name));
    until("the head is there", || named("pointer.json").then_some(()));

    fs::rename(place.join("zones"), d.dir.path().join("gone")).unwrap();
    assert_eq!(steps(&d.tested(&t, &test, &json!({}))), "reach room list!");
    until("head and key are back", || (named("pointer.json") && named("owner-key.json")).then_some(()));
    until("all copies are back", || (d.tested(&t, &test, &json!({}))["state"] == "passed").then_some(()));
    d.ok(&["check"]);
}

#[test]
fn the_test_of_a_server_names_the_step_that_fails_and_no_answer_has_a_secret() {
    let (d, bench) = (Daemon::new(), Bench::new());
    let (t, (_server, url, token)) = (d.setup_token(), target_server(&bench));
    let wrong = format!("{}AAAAAAAA", &token[..token.len() - 8]);
    let other_pin = format!("{}#{}", url.split('#').next().unwrap(), "0".repeat(64));
    let mut told = String::new();
    for (address, token, wanted) in [
        (&other_pin, &token, "fingerprint!"),
        (&url, &wrong, "login!"),
        (&url, &token, "reach fingerprint login content room list keep write range read recover add"),
    ] {
        let test = d.tested(
            &t,
            "/api/v1/targets",
            &json!({"address": address, "name": "mei", "credentials": {"token": token}}),
        );
        assert_eq!(steps(&test), wanted, "{test}");
        told += &test.to_string();
    }
    let all = d.get(&t, "/api/v1/targets").ok(200);
    let mei = all["items"].as_array().unwrap().iter().find(|t| t["name"] == "mei").unwrap();
    let at = format!("/api/v1/targets/{}", mei["id"].as_str().unwrap());
    let refused = d.patch(&t, &at, json!({"credentials": {"token": wrong}})).ok(422);
    assert_eq!(d.tested(&t, &format!("{at}/test"), &json!({}))["state"], "passed", "the old ones stay");
    let changed = d.patch(&t, &at, json!({"credentials": {"token": token}})).ok(200);
    told += &format!("{all}{refused}{changed}");
    for misplaced in [
        json!({"address": token}),
        json!({"address": url, "credentials": token}),
        json!({"address": format!("webdav://ann:{token}@localhost/a")}),
    ] {
        let answer = d.post(&t, "/api/v1/targets", &misplaced);
        assert_eq!(answer.status / 100, 4);
        told += &answer.json().to_string();
    }
    told += &text(&d.run(&["target", "test", "mei"]));
    assert!(!told.contains(&token[token.len() - 24..token.len() - 8]), "{told}");
}
