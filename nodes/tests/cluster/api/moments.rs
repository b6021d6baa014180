//! A continuous source over REST and in the console, seen from another device.

use std::fs;

use serde_json::json;

use super::Daemon;
use super::console::says;
use super::people::settled;
use crate::support::until;

#[test]
fn another_device_shows_the_covered_times_and_restores_one() {
    let d = Daemon::new();
    let (t, path) = (d.token(&["admin"]), d.source("documents"));
    let stream = json!({"path": "stream://s", "continuous": true});
    assert_eq!(d.post(&t, "/api/v1/sources", &stream).ok(422)["errors"][0]["pointer"], "/continuous");
    d.ok(&["source", "add", &path]);
    let id = d.get(&t, "/api/v1/sources").ok(200)["items"][0]["id"].as_str().unwrap().to_owned();
    let source = format!("/api/v1/sources/{id}");
    let (seen, on) = (d.etag(&t, &source), json!({"continuous": true}));
    assert_eq!(d.change("PATCH", &t, &source, &seen, Some(&on)).ok(200)["continuous"], true);
    assert_eq!(d.change("PATCH", &t, &source, &seen, Some(&on)).status, 412);
    let kept = json!({"rules": null, "grace_seconds": 999_999, "keep_moments_seconds": 7200, "prune": "auto"});
    let retention = d.change("PUT", &t, "/api/v1/retention", &d.etag(&t, "/api/v1/retention"), Some(&kept));
    assert_eq!(retention.ok(200)["keep_moments_seconds"], 7200);
    d.ok(&["backup"]);

    let other = d.join("other");
    let content = |on: &str| other.get(&t, &format!("/api/v1/files/content?of={path}/file&on={on}"));
    let whole = |route: &str| until(route, || Some(other.get(&t, route)).filter(|a| a.status != 202)).ok(200);
    let [time, _] = ["draft", "mistake"].map(|text| {
        fs::write(format!("{path}/file"), text).unwrap();
        until("the change arrives", || (content("latest").body == text.as_bytes()).then_some(()));
        // No record has this time: only the follower's report covers it.
        let quiet = jiff::Timestamp::now();
        until("a later time is covered", || {
            let covered = whole(&format!("{source}/covered"));
            let end = covered["covered"].as_array()?.last()?["until"].as_str()?.to_owned();
            (end.parse::<jiff::Timestamp>().unwrap() > quiet).then_some(end)
        })
    });
    assert_eq!([content(&time).body, content("1").body], [&b"draft"[..], b"the content of documents"]);
    assert_eq!(whole(&format!("/api/v1/files?at={path}&on={time}"))["items"][0]["size"], 5);
    assert!(whole(&source)["coverage"]["covered_until"].is_string());
    let metrics = String::from_utf8(other.get(&t, "/metrics").body).unwrap();
    assert!(metrics.contains("zoneward_covered_until_timestamp_seconds{source=\"documents\"} 1"), "{metrics}");

    let ask = |at: Option<&str>, to: &str| json!({"checkpoint": "latest", "at": at, "paths": [path], "to": d.dir.path().join(to), "new_folder": true});
    let own = other.token(&["admin"]);
    other.post(&own, "/api/v1/restores", &ask(Some("2020-01-01"), "none")).problem(422, 1434);
    for (at, wanted) in [(Some(&*time), "draft"), (None, "mistake")] {
        let done = other.restore(&own, &ask(at, wanted));
        assert_eq!((&done["state"], &done["taken"][0]["moment"]), (&json!("done"), &json!(true)), "{done}");
        assert_eq!(fs::read_to_string(d.dir.path().join(wanted).join("documents/file")).unwrap(), wanted);
    }

    let cookie = other.cookie();
    let link = |page: &str, label: &str| {
        until(label, || {
            let html = String::from_utf8(other.page(&cookie, page).body).unwrap();
            let address = html.split_once(&format!("\">{label}</a>"))?.0.rsplit_once('"')?.1;
            Some(format!("/{}", address.trim_start_matches(['.', '/']).replace("&amp;", "&")))
        })
    };
    let line = format!("{}?time={time}", link("/files", "Choose a recovery point"));
    let files = link(&line, "Choose files");
    assert_eq!(other.page(&cookie, &link(&files, "Download")).body, b"draft");
    let to = d.dir.path().join("by-page");
    assert_eq!(
        other.form(&cookie, &link(&files, "Restore the whole folder"), &format!("to={}", to.display())).status,
        303
    );
    until("the page's restore", || fs::read(to.join("documents/file")).ok().filter(|bytes| bytes == b"draft"));
}

#[test]
fn a_member_finds_and_puts_back_what_only_moments_have_and_sees_nothing_of_anothers() {
    let d = Daemon::new();
    let t = d.token(&["admin"]);
    let [ann, bo] = ["ann", "hidden-bo"].map(|name| d.source(name));
    d.ok(&["source", "add", &ann, "--continuous"]);
    d.ok(&["source", "add", &bo, "--continuous"]);
    d.ok(&["backup"]);
    let owner = d.cookie();
    d.person(&owner, "Ann", &format!("role=member&source={}", d.source_id(&ann)));
    let hers = d.cookie_of("Ann");
    let newest = |path: &str| d.get(&t, &format!("/api/v1/files/content?of={path}&on=latest"));
    let save = |path: &str, text: &str| {
        fs::write(path, text).unwrap();
        until("the change is recorded", || (newest(path).body == text.as_bytes()).then_some(()));
    };
    let speech = format!("{ann}/speech");
    save(&format!("{bo}/speech"), "not for Ann");
    save(&format!("{ann}/fresh"), "in no backup");
    save(&speech, "first");
    save(&speech, "second");
    fs::remove_file(&speech).unwrap();
    until("the deletion is recorded", || (newest(&speech).status == 404).then_some(()));

    // The content behind each link to a download, as Ann gets it.
    let downloads = |page: &str| -> Vec<String> {
        let html = String::from_utf8(settled(&d, &hers, page).body).unwrap();
        assert!(!html.contains("hidden-bo"), "{page}");
        let queries = html.split("files/content?").skip(1).map(|rest| rest.split('"').next().unwrap());
        let bodies =
            queries.map(|query| d.page(&hers, &format!("/files/content?{}", query.replace("&amp;", "&"))).body);
        bodies.map(|body| String::from_utf8(body).unwrap()).filter(|text| !text.is_empty()).collect()
    };
    let whole = |route: &str| until(route, || Some(d.get(&t, route)).filter(|a| a.status != 202)).ok(200);
    for place in ["a journal", "a fold"] {
        assert_eq!(downloads("/files?q=speech"), ["second"], "{place}");
        assert_eq!(downloads(&format!("/files?at={ann}")), ["the content of ann", "in no backup"], "{place}");
        assert_eq!(downloads(&format!("/files?at={ann}&deleted"))[2..], ["second"], "{place}");
        assert_eq!(downloads(&format!("/files/versions?of={speech}")), ["second", "first"], "{place}");
        assert_eq!(whole(&format!("/api/v1/files?at={ann}&deleted=true")).to_string().matches("speech").count(), 0);
        assert_eq!(downloads(&format!("/files?at={ann}&deleted=only")), ["second"], "{place}");
        let line = whole(&format!("/api/v1/sources/{}/changes", d.source_id(&ann)));
        let deletion = line["changes"].as_array().unwrap().iter().find(|change| change["deleted"] == 1).unwrap();
        let at = deletion["last"].as_str().unwrap();
        let alone =
            &whole(&format!("/api/v1/sources/{}/changes?from={at}&until={at}", d.source_id(&ann)))["changes"][0];
        let before = d.get(&t, &format!("/api/v1/files/content?of={speech}&on={}", alone["before"].as_str().unwrap()));
        assert_eq!((&alone["names"], &*before.body), (&json!(["speech"]), &b"second"[..]), "{place}");
        d.ok(&["backup"]);
    }
    assert!(says(&settled(&d, &owner, "/files?q=speech"), "hidden-bo"));
    let line = |source: &str| settled(&d, &hers, &format!("/sources/{}/moments", d.source_id(source))).status;
    assert_eq!([line(&ann), line(&bo)], [200, 404]);

    let found = whole(&format!("/api/v1/files/search?q={speech}&deleted=true&moments=true"));
    let time = found["items"][0]["last_moment"].as_str().unwrap();
    assert_eq!(d.page(&hers, &format!("/files/content?of={bo}/speech&on={time}")).status, 404);
    assert_eq!(d.form(&hers, &format!("/restores/back?path={speech}"), &format!("on={time}")).status, 303);
    until("the file is back", || fs::read(&speech).ok().filter(|bytes| bytes == b"second"));
}

#[test]
fn a_restart_adds_no_change_to_the_line_of_time() {
    let mut d = Daemon::new();
    let t = d.token(&["admin"]);
    let path = d.source("documents");
    d.ok(&["source", "add", &path, "--continuous"]);
    d.ok(&["backup"]);
    for name in ["first", "second"] {
        // A file that is made and then filled may count as two saves.
        fs::write(format!("{path}.new"), name).unwrap();
        fs::rename(format!("{path}.new"), format!("{path}/{name}")).unwrap();
        let newest = format!("/api/v1/files/content?of={path}/{name}&on=latest");
        until("the change is recorded", || (d.get(&t, &newest).body == name.as_bytes()).then_some(()));
        let dir = d.dir.clone();
        let home = d.home;
        drop(d);
        d = Daemon::start(dir, home);
    }
    let route = format!("/api/v1/sources/{}/changes", d.source_id(&path));
    let line = until(&route, || Some(d.get(&t, &route)).filter(|a| a.status != 202)).ok(200);
    let saves = line["changes"].as_array().unwrap().iter().map(|change| change["written"].as_u64().unwrap());
    assert_eq!(saves.sum::<u64>(), 2, "{line}");
    assert!(d.get(&t, "/api/v1/files?on=3/4/2020").ok(422).to_string().contains("is ambiguous"));
}
