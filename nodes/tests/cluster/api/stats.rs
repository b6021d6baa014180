//! What takes the space, through REST and the console.

use std::path::Path;

use serde_json::json;

use super::Daemon;
use super::console::{led_to, says};
use crate::support::{last_json, noise, until, write_file};

#[test]
fn rest_has_the_figures_of_the_command_and_a_large_folder_leads_to_its_exclude() {
    let d = Daemon::new();
    let source = d.source("a");
    write_file(&Path::new(&source).join("films/large"), noise(1, 2 << 20));
    d.ok(&["backup", &source]);
    let (reader, admin) = (d.token(&["status:read"]), d.token(&["admin"]));
    let whole = |token, path: &str| until(path, || Some(d.get(token, path)).filter(|it| it.status != 202)).ok(200);

    let of_zone = whole(&reader, "/api/v1/stats");
    assert_eq!(of_zone["sources"], last_json(&d.run(&["--json", "stats"]))["sources"]);
    assert!(of_zone["sources"][0]["exclusive_bytes"].as_u64().unwrap() > 2 << 20, "{of_zone}");
    let files = format!("/api/v1/stats/files?at={source}");
    d.get(&reader, &files).problem(403, 3003);
    assert_eq!(whole(&admin, &files)["largest_files"][0]["name"], format!("{source}/films/large"));
    assert_eq!(until("404", || Some(d.get(&admin, &format!("{files}/none")).status).filter(|it| *it != 202)), 404);

    let cookie = d.cookie();
    let shows = |page: &str, words: &str| until(page, || says(&d.page(&cookie, page), words).then_some(()));
    shows("/stats", &format!("stats?at={source}"));
    shows(&format!("/stats?at={source}"), &format!("stats?at={source}/films"));
    let id = d.source_id(&source);
    let settings = format!("sources/{id}?exclude={source}/films");
    shows(&format!("/stats?at={source}/films"), &settings);
    shows(&format!("/{settings}"), &format!("{source}/films</textarea>"));
    assert_eq!(d.get(&admin, &format!("/api/v1/sources/{id}")).ok(200)["excludes"], json!([]));

    d.ok(&["notify", "add", "command", "/bin/true"]);
    for (switch, is_on) in [("on", true), ("off", false)] {
        assert_eq!(led_to(&d.form(&cookie, "/notices/report", &format!("name=command&report={switch}"))).0, 303);
        assert_eq!(last_json(&d.run(&["--json", "notify", "ls"]))["channels"][0]["report"], is_on);
    }
}
