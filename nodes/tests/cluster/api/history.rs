//! The versions of one source, its own retention policy, and erasures, through REST and the console.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};

use super::console::{led_to, says};
use super::getting_back::unpacked;
use super::{Answer, Daemon, command};
use crate::support::{exits, last_json, noise, start, until, write_file};

struct Source {
    path: String,
    id: String,
}

impl Source {
    fn route(&self, rest: &str) -> String {
        format!("/api/v1/sources/{}/{rest}", self.id)
    }
}

/// Four checkpoints. The versions of `letters` are 1, 2 and 4, and those of `photos` 1 and 3.
fn two_sources() -> (Daemon, String, [Source; 2]) {
    let (d, t) = Daemon::with_token(&["admin"]);
    let [letters, photos] = ["all/letters", "all/photos"].map(|name| d.source(name));
    let write =
        |folder: &str, name: &str, len: usize| write_file(&Path::new(folder).join(name), noise(len as u64, len));
    // It stays, so that no token needs the owner to forget the small files.
    write(&photos, "large", 500_000);
    write(&letters, "draft", 10);
    d.ok(&["backup", &letters, &photos]);
    fs::remove_file(format!("{letters}/draft")).unwrap();
    write(&letters, "file", 20);
    write(&letters, "sent/<b>", 30);
    d.ok(&["backup", &letters]);
    write(&photos, "lake", 40);
    d.ok(&["backup", &photos]);
    write(&letters, "file", 50);
    d.ok(&["backup", &letters]);
    let sources = [letters, photos].map(|path| Source { id: d.source_id(&path), path });
    (d, t, sources)
}

fn whole(d: &Daemon, token: &str, path: &str) -> Answer {
    until(path, || Some(d.get(token, path)).filter(|answer| answer.status != 202))
}

fn column(list: &Value, field: &str) -> Value {
    list.as_array().unwrap().iter().map(|item| item[field].clone()).collect()
}

#[test]
fn a_source_lists_its_versions_and_their_changes_in_pages() {
    let (d, t, [letters, photos]) = two_sources();
    let reader = d.token(&["status:read"]);
    let mut listed = last_json(&d.run(&["--json", "source", "history", &letters.path]))["versions"].clone();
    listed.as_array_mut().unwrap().reverse();
    assert_eq!(d.get(&reader, &letters.route("history")).ok(200)["items"], listed);
    let first = d.get(&reader, &letters.route("history?limit=2")).ok(200);
    assert_eq!((column(&first["items"], "seq"), &first["next"]), (json!([4, 2]), &json!("2")));
    let rest = d.get(&reader, &letters.route("history?limit=2&cursor=2")).ok(200);
    assert_eq!((column(&rest["items"], "seq"), &rest["next"]), (json!([1]), &Value::Null));

    d.get(&reader, &letters.route("history/2/changes")).problem(403, 3003);
    d.get(&t, &letters.route("history/9/changes")).problem(404, 3004);
    // Checkpoint 3 carries version 2.
    let changes = whole(&d, &t, &letters.route("history/3/changes")).ok(200);
    assert_eq!([&changes["version"]["seq"], &changes["previous"]["seq"]], [2, 1]);
    let paths = ["draft", "file", "sent", "sent/<b>"].map(|name| format!("{}/{name}", letters.path));
    assert_eq!(column(&changes["items"], "path"), json!(paths));
    assert_eq!(column(&changes["items"], "change"), json!(["gone", "content", "new", "new"]));
    assert_eq!(column(&changes["items"], "size"), json!([10, 20, null, 30]));
    assert_eq!(whole(&d, &t, &letters.route("history/2/changes?limit=2")).ok(200)["next"], paths[1]);
    let rest = whole(&d, &t, &letters.route(&format!("history/2/changes?limit=2&cursor={}", paths[1]))).ok(200);
    assert_eq!((column(&rest["items"], "path"), &rest["next"]), (json!(paths[2..]), &Value::Null));

    // Files that an inner source takes over are not gone from the outer one.
    d.ok(&["backup", &letters.path, &paths[2]]);
    assert_eq!(whole(&d, &t, &letters.route("history/5/changes")).ok(200)["items"], json!([]));

    d.ok(&["source", "remove", &photos.path]);
    let removed = d.get(&reader, &photos.route("history")).ok(200);
    assert_eq!((column(&removed["items"], "seq"), &removed["removed"]), (json!([3, 1]), &json!(true)));
    let oldest = whole(&d, &t, &photos.route("history/1/changes")).ok(200);
    assert_eq!((column(&oldest["items"], "change"), &oldest["previous"]), (json!(["new", "new", "new"]), &Value::Null));
}

#[test]
fn forgetting_names_the_sources_that_lose_a_version_and_the_console_undeletes_one() {
    let (d, t, [letters, photos]) = two_sources();
    let loss = json!([{"id": letters.id, "name": letters.path, "versions": [1], "left": 2}]);
    assert_eq!(d.get(&t, "/api/v1/checkpoints/1/forget").ok(200), json!({"loses": loss, "needs_owner": null}));
    let owner = d.cookie();
    assert!(says(&d.page(&owner, "/activity/1"), &format!("sources/{}/history", letters.id)));
    assert!(!says(&d.page(&owner, "/activity/1"), &format!("sources/{}/history", photos.id)));
    let forgotten = d.change("POST", &t, "/api/v1/checkpoints/1/forget", &d.etag(&t, "/api/v1/checkpoints/1"), None);
    assert_eq!(forgotten.ok(200)["loses"], loss);

    let writer = d.token(&["status:read", "config:write"]);
    d.post(&writer, &letters.route("history/2/forget"), &json!({})).problem(403, 3003);
    assert!(
        d.post(&d.token(&["delete"]), &letters.route("history/2/forget"), &json!({})).ok(200)["forgotten"].is_string()
    );
    let page = format!("/sources/{}/history", letters.id);
    let marked = || String::from_utf8_lossy(&d.page(&owner, &page).body).matches("Marked for deletion").count();
    assert_eq!(marked(), 2);
    assert_eq!(led_to(&d.form(&owner, &page, "version=2")).0, 303);
    assert_eq!(marked(), 1);
}

#[test]
fn whoever_reads_a_checkpoint_that_lost_a_version_is_told_and_steps_past_it() {
    let (d, t, [letters, photos]) = two_sources();
    let owner = d.cookie();
    let steps = |source: &Source, on: u64| {
        let view = whole(&d, &t, &format!("/api/v1/files?at={}&on={on}", source.path)).ok(200);
        json!([view["source"]["earlier"]["seq"], view["source"]["later"]["seq"], view["earlier"]["seq"]])
    };
    assert_eq!([steps(&letters, 3), steps(&photos, 4)], [json!([1, 4, 2]), json!([1, null, 3])]);

    d.ok(&["forget", "2", "--source", &letters.path, "--apply", "--now"]);
    d.ok(&["backup", &photos.path]);
    d.when(&t, "/api/v1/checkpoints/3", |c| c["deleted_sources"] == json!([letters.id]));
    assert_eq!([steps(&letters, 3), steps(&letters, 4)], [json!([1, 4, 2]), json!([1, null, 3])]);
    let warning = format!("heckpoint 3 no longer has {}", letters.path);
    let all = letters.path.trim_end_matches("/letters");
    for path in [
        format!("files?at={all}&on=3"),
        "files/search?q=lake&on=3".into(),
        format!("files/content?of={}/file&on=3", letters.path),
        format!("files/archive?of={}&on=3", letters.path),
        format!("files/parts?of={}&on=3", letters.path),
    ] {
        assert!(says(&whole(&d, &t, &format!("/api/v1/{path}")), &warning), "{path}");
    }
    assert!(!says(&whole(&d, &t, &format!("/api/v1/files?at={}&on=3", photos.path)), &warning));
    let archive = unpacked(&d.page(&owner, &format!("/files/archive?of={all}&on=3")));
    assert!(String::from_utf8_lossy(&archive.last().unwrap().1).contains(&warning));
    let mut ask = json!({"checkpoint": "3", "to": d.source("out")});
    assert!(d.restore(&t, &ask)["deleted_versions"].to_string().contains(&warning));
    ask["dry_run"] = true.into();
    assert!(says(&d.post(&t, "/api/v1/restores", &ask), &warning));

    let page =
        |cookie: &str, path: &str| until(path, || Some(d.page(cookie, path)).filter(|page| !says(page, "<progress")));
    let browser = page(&owner, &format!("/files?at={}&on=3", letters.path));
    assert!([&warning, "on=1\">‹ Earlier", "on=4\">Later"].iter().all(|words| says(&browser, words)));

    d.person(&owner, "Ann", &format!("role=member&source={}", photos.id));
    let member = d.cookie_of("Ann");
    for path in [format!("/files?at={all}&on=3"), format!("/restores/new?path={all}&on=3")] {
        assert!(says(&page(&owner, &path), &warning) && !says(&page(&member, &path), "letters"), "{path}");
    }
    let archive = unpacked(&d.page(&member, &format!("/files/archive?of={all}&on=3")));
    assert!(archive.iter().all(|(name, _)| !name.contains("left-out")));
    assert!(says(&page(&member, &format!("/sources/{}/history?version=3", photos.id)), "lake"));
    for query in ["", "?version=4"] {
        assert_eq!(d.page(&member, &format!("/sources/{}/history{query}", letters.id)).status, 404);
    }
    assert!(says(&page(&owner, &format!("/sources/{}/history?version=4", letters.id)), "&lt;b&gt;"));
}

#[test]
fn a_sources_policy_is_previewed_and_set_and_a_shorter_one_waits() {
    let (d, t, [letters, photos]) = two_sources();
    let owner = d.cookie();
    let rules = format!("source={}&keep=some&last=2&hourly=0&daily=0&weekly=0&monthly=0&yearly=0", letters.id);
    let preview = d.page(&owner, &format!("/rules?{rules}"));
    for words in ["Would delete 1 version.", "still applies for 30 days", &format!("sources/{}/history", letters.id)] {
        assert!(says(&preview, words), "{words}");
    }
    assert!(!says(&preview, &photos.id));
    let html = String::from_utf8_lossy(&preview.body);
    let seen = html.split("name=\"seen\" value=\"").nth(1).unwrap().split('"').next().unwrap();
    let before = d.etag(&t, &letters.route("retention"));
    assert_eq!(led_to(&d.form(&owner, "/rules", &format!("{rules}&seen={seen}"))).0, 303);
    assert_eq!(d.form(&owner, "/rules", &format!("{rules}&seen={seen}")).status, 412);
    let inherit = json!({"retention": "inherit"});
    d.change("PUT", &t, &letters.route("retention"), &before, Some(&inherit)).problem(412, 3007);

    let own = d.get(&t, &letters.route("retention")).ok(200);
    assert_eq!(own["retention"]["rules"]["last"], 2);
    assert_eq!(own["former"], json!([{"retention": "inherit", "seconds_left": 30 * 86_400}]));
    let zone = d.get(&t, "/api/v1/retention").ok(200);
    assert_eq!((&zone["sources"], &zone["loses"], &zone["rules"]), (&json!([own]), &json!([]), &Value::Null));

    d.ok(&["retention", "set", "--source", &letters.path, "--keep-last", "2", "--owner"]);
    d.when(&t, &letters.route("history"), |history| history["items"][2]["forgotten"].is_string());
    let zone = d.get(&t, "/api/v1/retention").ok(200);
    assert_eq!((&zone["sources"][0]["former"], &zone["forgotten"]), (&json!([]), &json!([])));
}

#[test]
fn an_erasure_is_shown_with_each_target_only_to_those_who_may_see_file_names() {
    let (d, t, [letters, _]) = two_sources();
    let draft = format!("{}/draft", letters.path);
    d.run(&["erase", &draft, "--apply"]);
    d.get(&d.token(&["status:read"]), "/api/v1/erasures").problem(403, 3003);
    let erasure = &d.get(&t, "/api/v1/erasures").ok(200)["items"][0];
    assert_eq!((&erasure["names"], &erasure["state"]), (&json!([draft]), &json!("grace")));

    let lists_draft = || says(&whole(&d, &t, &letters.route("history/1/changes")), "draft");
    let is_shown = || says(&d.page(&d.cookie(), "/setup"), &draft);
    assert!(lists_draft() && is_shown());
    d.ok(&["erase", "--undo"]);
    d.run(&["erase", &draft, "--apply", "--now"]);
    let targets = &d.when(&t, "/api/v1/erasures", |all| all["items"][0]["state"] == "erased")["items"][0]["targets"];
    assert_eq!((column(targets, "name"), column(targets, "state")), (json!(["first"]), json!(["erased"])));
    assert!(!lists_draft() && !is_shown());
}

#[test]
fn a_token_of_another_node_moves_a_source_but_does_not_allow_its_new_path() {
    let d = Daemon::new();
    d.admit("other", &[]);
    // The nodes of one user on one machine share their consent.
    let as_stranger = |args: &[&str]| {
        let mut command = command(&d.dir.path().join("other"), args);
        command.env("XDG_STATE_HOME", d.dir.path().join("stranger"));
        command
    };
    let _up = start(as_stranger(&["--json", "up", "--listen", "127.0.0.1:0", "--api", "off"]));
    let [old, new] = ["old", "new"].map(|name| d.source(name));
    d.ok(&["backup", &old]);
    let made = exits(0, &mut as_stranger(&["--quiet", "token", "create", "--label", "other", "--scope", "admin"]));
    let foreign = made.split_whitespace().find(|word| word.starts_with("zwt_")).unwrap().to_owned();
    let at = format!("/api/v1/sources/{}", d.source_id(&old));
    until("the token is known", || (d.get(&foreign, &at).status == 200).then_some(()));
    let moved = d.change("POST", &foreign, &format!("{at}/move"), &d.etag(&foreign, &at), Some(&json!({"path": new})));
    assert!(moved.ok(200)["path"] == new && says(&moved, "until it is allowed"), "{}", moved.json());
    assert_eq!(d.get(&foreign, &format!("{at}/allowed")).ok(200)["allowed"], false);
}
