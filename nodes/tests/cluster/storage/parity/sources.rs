//! Sources.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::symlink;

use serde_json::{Value, json};

use super::{Parity, Request, Side};
use crate::support::{last_json, text};

/// The sources by path and devices, each with this device's consent.
fn subject(side: &Side) -> Value {
    let (state, listed) = (side.state(), last_json(&side.run("source ls")));
    let mut sources = BTreeMap::new();
    for mut source in listed["sources"].as_array().unwrap().clone() {
        let fields = source.as_object_mut().unwrap();
        fields.retain(|field, _| !["id", "nodes", "name"].contains(&field.as_str()));
        fields["devices"].as_array_mut().unwrap().sort_by_key(Value::to_string);
        let path = fields["path"].as_str().unwrap().rsplit('/').next().unwrap();
        let is_laptops = fields["devices"] == json!(["laptop"]);
        sources.insert(if is_laptops { format!("laptop:{path}") } else { path.to_owned() }, source);
    }
    let schedules: Vec<_> = state.policy.schedules.keys().collect();
    json!({"sources": sources, "allowed": listed["allowed_paths"], "separate": state.separates_devices(), "schedules": schedules})
}

/// Two zones with these folders beside their homes.
fn with_folders(names: &[&str]) -> Parity {
    let p = Parity::new(subject);
    p.files(|dir| names.iter().for_each(|name| fs::create_dir_all(dir.join(name)).unwrap()));
    p
}

fn post(body: Value) -> Request<'static> {
    ("POST /sources", body)
}

fn patch(body: Value) -> Request<'static> {
    ("PATCH /sources/{source:docs}", body)
}

#[test]
fn sources_are_added_alike() {
    let p = with_folders(&["plain", "docs/cache", "share", "real/inner", "17", "mnt/photos", "a b", "target/inside"]);
    p.files(|dir| {
        symlink("real", dir.join("above")).unwrap();
        symlink("17", dir.join("current")).unwrap();
        fs::write(dir.join("file"), "file").unwrap();
    });
    for (typed, name, kept) in [
        ("plain", "plain", "{dir}/plain"),
        ("a b//", "a b", "{dir}/a b"),
        ("file", "file", "{dir}/file"),
        ("above/./inner", "inner", "{dir}/real/inner"),
        ("current", "current", "{dir}/current"),
        ("target/inside", "inside", "{dir}/target/inside"),
    ] {
        let path = format!("{{dir}}/{typed}");
        let state = p.accepts(&format!("source add {}", path.replace(' ', "␣")), post(json!({"path": path})));
        let source = &state["sources"][name];
        assert_eq!((&source["path"], &source["allowed_here"]), (&json!(kept), &json!(true)), "{typed}");
    }
    let state = p.accepts(
        "source add {dir}/docs --priority -50 --copies 3 --exclude *.tmp --exclude cache --exclude *.tmp \
         --exclude-caches --one-file-system --node {node}",
        post(json!({"path": "{dir}/docs", "priority": -50, "copies": 3, "excludes": ["*.tmp", "cache", "*.tmp"],
                    "exclude_caches": true, "one_file_system": true, "nodes": ["{node}", "{node}"]})),
    );
    assert_eq!(state["sources"]["docs"]["excludes"], json!(["*.tmp", "cache"]));
    let state = p.accepts("source add {dir}/share --shared", post(json!({"path": "{dir}/share", "nodes": []})));
    assert_eq!(state["sources"]["share"]["devices"], json!([]));
    p.prepare("dfs map media {dir}/mnt");
    let state = p.accepts("source add dfs://media//photos/", post(json!({"path": "dfs://media//photos/"})));
    let photos = &state["sources"]["photos"];
    assert_eq!((&photos["path"], &photos["devices"]), (&json!("dfs://media/photos"), &json!([])));
    // A source may hold the state directory, which backups leave out.
    let (done, answer) = (p.cli.run("source add {dir}"), p.rest.send(&post(json!({"path": "{dir}"}))));
    for told in [text(&done), answer.ok(201)["warnings"].to_string()] {
        assert!(told.contains("contains files of target first"), "{told}");
    }
}

#[test]
fn bad_sources_are_refused_alike() {
    let p = with_folders(&["docs"]);
    p.files(|dir| {
        symlink("home", dir.join("to-home")).unwrap();
        symlink("nowhere", dir.join("dangling")).unwrap();
        std::os::unix::net::UnixListener::bind(dir.join("socket")).unwrap();
    });
    for own in ["home", "home/secrets", "home/recovery-kit.html", "to-home", "to-home/secrets"] {
        let path = format!("{{dir}}/{own}");
        let problem = (422, 1417, "/path");
        p.refuses(&format!("source add {path}"), (4, 1417), post(json!({"path": path})), problem);
        p.refuses(&format!("source add {path} --shared"), (4, 1417), post(json!({"path": path, "nodes": []})), problem);
    }
    p.prepare("dfs map own {dir}/home");
    let mapped = post(json!({"path": "dfs://own/secrets"}));
    p.refuses("source add dfs://own/secrets", (4, 1417), mapped, (422, 1417, "/path"));
    p.prepare("dfs map media {dir}/docs");
    for (path, number) in [
        ("{dir}/missing", (1, 1403)),
        ("{dir}/dangling", (1, 1403)),
        ("{dir}/socket", (1, 1403)),
        ("dfs://other/x", (2, 1414)),
        ("dfs://media/../x", (2, 1414)),
        ("dfs:///x", (2, 1414)),
        ("dfs://", (2, 1414)),
    ] {
        p.refuses(&format!("source add {path}"), number, post(json!({"path": path})), (422, 3010, "/path"));
    }
    let bad_settings = [
        ("--priority 51", (2, 1703), "priority", json!(51), "/priority"),
        ("--priority -51", (2, 1703), "priority", json!(-51), "/priority"),
        ("--copies 0", (2, 1703), "copies", json!(0), "/copies"),
        ("--copies 4", (2, 1703), "copies", json!(4), "/copies"),
        ("--exclude [old", (2, 1406), "excludes", json!(["[old"]), "/excludes"),
        ("--exclude a --exclude !", (2, 1406), "excludes", json!(["a", "!"]), "/excludes"),
        ("--exclude-larger-than 0", (2, 1406), "exclude_larger_than", json!(0), "/exclude_larger_than"),
        ("--exclude-if-present a/b", (2, 1406), "exclude_if_present", json!(["a/b"]), "/exclude_if_present"),
        ("--exclude ~/x", (2, 1406), "excludes", json!(["~/x"]), "/excludes"),
        ("--node nobody", (1, 2001), "nodes", json!(["nobody"]), "/nodes/0"),
        ("--node {node} --node 0000", (1, 2001), "nodes", json!(["{node}", "0".repeat(32)]), "/nodes/1"),
    ];
    for (options, number, field, value, pointer) in &bad_settings {
        let body = json!({"path": "{dir}/docs", *field: value});
        p.refuses(&format!("source add {{dir}}/docs {options}"), *number, post(body), (422, 3010, pointer));
    }
    p.prepare("source add {dir}/docs");
    for (options, number, field, value, pointer) in bad_settings {
        p.refuses(
            &format!("source set {{dir}}/docs {options}"),
            number,
            patch(json!({field: value})),
            (422, 3010, pointer),
        );
    }
}

#[test]
fn sources_are_changed_allowed_and_removed_alike() {
    let p = with_folders(&["docs"]);
    p.files(|dir| symlink("docs", dir.join("link")).unwrap());
    p.prepare("source add {dir}/docs --exclude old --before true --write-only");
    let mut state = Value::Null;
    for (options, body) in [
        ("--priority 50 --copies 1", json!({"priority": 50, "copies": 1})),
        ("--priority 50", json!({})),
        ("--exclude-caches --one-file-system", json!({"exclude_caches": true, "one_file_system": true})),
        ("--exclude-caches=no", json!({"exclude_caches": false})),
        (
            "--exclude-larger-than 1k --exclude-if-present .no --ignore-file-name .ignore",
            json!({"exclude_larger_than": 1024, "exclude_if_present": [".no"], "ignore_file_name": ".ignore"}),
        ),
        (
            "--exclude-larger-than none --ignore-file-name ''",
            json!({"exclude_larger_than": null, "ignore_file_name": null}),
        ),
        ("--also-exclude new --also-exclude old", json!({"excludes": ["old", "new", "old"]})),
        ("--no-exclude old", json!({"excludes": ["new"]})),
        ("--exclude ''", json!({"excludes": []})),
        ("--exclude {dir}/link/x", json!({"excludes": ["{dir}/link/x"]})),
        ("--shared", json!({"nodes": []})),
        ("--node {node}", json!({"nodes": ["{node}"]})),
    ] {
        state = p.accepts(&format!("source set {{dir}}/docs {options}"), patch(body));
    }
    let docs = &state["sources"]["docs"];
    let kept = ["priority", "copies", "excludes", "one_file_system", "before", "write_only"].map(|field| &docs[field]);
    assert_eq!(json!(kept), json!([50, 1, ["{dir}/docs/x"], true, "true", true]));

    p.prepare("source disallow {dir}/docs");
    let state = p.accepts("source set {dir}/docs --priority 1", patch(json!({"priority": 1})));
    assert_eq!(state["sources"]["docs"]["allowed_here"], false, "a change of settings allows nothing");
    let state = p.accepts("source allow {dir}/docs", ("POST /sources/{source:docs}/allow", Value::Null));
    assert_eq!(state["sources"]["docs"]["allowed_here"], true);

    p.prepare("schedule set only --source {dir}/docs");
    let (id, remove) = (p.rest.fill("{source:docs}"), "source remove {dir}/docs");
    let (delete, change) = (format!("DELETE /sources/{id}"), format!("PATCH /sources/{id}"));
    let state = p.accepts(remove, (&delete, Value::Null));
    assert_eq!((&state["sources"], &state["schedules"]), (&json!({}), &json!(["daily"])));
    p.refuses(remove, (1, 1408), (&delete, Value::Null), (404, 3004, ""));
    p.refuses("source set {dir}/docs --copies 1", (1, 1408), (&change, json!({"copies": 1})), (404, 3004, ""));
}

#[test]
fn sources_of_two_devices_are_kept_apart_alike() {
    let p = with_folders(&["docs"]);
    let _laptops = [&p.cli, &p.rest].map(|side| side.daemon.join("laptop"));
    let on_laptop = |path: &str| post(json!({"path": path, "nodes": ["{node:laptop}"]}));
    // Another device's path is not looked up on this disk.
    p.accepts("source add laptop:{dir}/missing", on_laptop("{dir}/missing"));
    p.accepts("source add {dir}/home/secrets --node laptop", on_laptop("{dir}/home/secrets"));
    let take_over = ("PATCH /sources/{source:secrets}", json!({"nodes": ["{node}"]}));
    p.refuses("source set {source:secrets} --node {node}", (4, 1417), take_over, (422, 1417, "/nodes"));
    p.prepare("source add {dir}/docs");
    let id = p.rest.fill("{source:docs}");
    let state = p.accepts("source add laptop:{dir}/docs", on_laptop("{dir}/docs"));
    assert!(state["separate"] == true && state["sources"]["laptop:docs"].is_object(), "{state}");
    let change = format!("PATCH /sources/{id}");
    for (options, nodes) in [("--node laptop", json!(["{node:laptop}"])), ("--shared", json!([]))] {
        let line = format!("source set {{dir}}/docs {options}");
        p.refuses(&line, (4, 1422), (&change, json!({"nodes": nodes})), (409, 3006, ""));
    }
}

#[test]
fn the_intended_differences_of_sources_stay() {
    let p = with_folders(&["docs"]);
    p.prepare("source add {dir}/docs");
    // Adding a known path changes it on the command line only.
    assert!(p.cli.run("source add {dir}/docs --priority 7").status.success());
    p.rest.send(&post(json!({"path": "{dir}/docs", "priority": 7}))).problem(409, 3006);
    p.rest.send(&patch(json!({"priority": 7}))).ok(200);
    assert_eq!(p.state("a known path")["sources"]["docs"]["priority"], 7);

    // Only the command line sets commands, and has a current folder.
    for request in [patch(json!({"before": "true"})), post(json!({"path": "{dir}/docs/../target"}))] {
        assert_eq!(p.rest.send(&request).status, 422, "{request:?}");
    }

    // A body has at most 1000 patterns. A source may have more, and REST still changes its other settings.
    let many: Vec<String> = (0..1001).map(|i| format!("p{i}")).collect();
    let refused = p.rest.send(&patch(json!({"excludes": many}))).problem(422, 3010);
    assert_eq!(refused["errors"][0]["pointer"], "/excludes");
    p.prepare(&format!("source set {{dir}}/docs --exclude {}", many.join(" --exclude ")));
    p.accepts("source set {dir}/docs --copies 2", patch(json!({"copies": 2})));

    // Any device may answer a request, so a shared path need not exist there.
    assert_eq!(last_json(&p.cli.run("source add {dir}/missing --shared"))["code"], "ZW-1403");
    p.rest.send(&post(json!({"path": "{dir}/missing", "nodes": []}))).ok(201);
}

#[test]
fn sources_are_moved_and_refused_alike() {
    let p = with_folders(&["docs/inner", "taken/inner", "home/inner"]);
    for name in ["docs --exclude {dir}/docs/cache", "docs/inner", "taken"] {
        p.prepare(&format!("source add {{dir}}/{name}"));
    }
    let both = |to: &str| {
        let request = ("POST /sources/{source:docs}/move", json!({"path": format!("{{dir}}/{to}")}));
        (format!("source move {{dir}}/docs {{dir}}/{to}"), request)
    };
    for (to, exit_number, problem) in [
        ("docs", (4, 1201), (409, 3006, "")),
        ("taken", (4, 1201), (409, 3006, "")),
        ("nowhere", (1, 1403), (422, 1403, "/path")),
        ("home", (4, 1417), (422, 1417, "/path")),
    ] {
        let (line, request) = both(to);
        p.refuses(&line, exit_number, request, problem);
    }
    p.files(|dir| fs::rename(dir.join("docs"), dir.join("papers")).unwrap());
    let (line, request) = both("papers");
    let sources = &p.accepts(&line, request)["sources"];
    assert_eq!(sources["papers"]["excludes"], json!(["{dir}/papers/cache"]));
    assert_eq!(sources["inner"]["path"], "{dir}/papers/inner");
}
