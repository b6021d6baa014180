//! An alarm over REST and in the console: who is warned, who may answer, and the undo.

use std::fs;

use serde_json::{Value, json};
use zoneward_sectors::crypto::sha256;

use super::Daemon;
use super::console::says;
use super::getting_back::unpacked;
use crate::support::letters;

fn letter(n: u8) -> String {
    format!("letter {n}, with kind regards\n").repeat(100)
}

/// Backs up 30 letters, turns the first ones into noise under a longer name, and backs up again.
fn ruined(d: &Daemon, name: &str, count: u8) -> String {
    let source = d.source(name);
    for n in 0..30 {
        fs::write(format!("{source}/{n}.txt"), letter(n)).unwrap();
    }
    d.ok(&["backup", &source]);
    for n in 0..count {
        let noise = (0..=u8::MAX).flat_map(|block| sha256(&[&[n, block]]).0).take(letter(n).len());
        fs::write(format!("{source}/{n}.txt.locked"), Vec::from_iter(noise)).unwrap();
        fs::remove_file(format!("{source}/{n}.txt")).unwrap();
    }
    d.ok(&["backup", &source]);
    source
}

impl Daemon {
    /// The answer of a route that may say "ask again".
    fn whole(&self, token: &str, path: &str) -> Value {
        crate::support::until(path, || Some(self.get(token, path)).filter(|answer| answer.status != 202)).ok(200)
    }

    fn undo(&self, token: &str, id: &str, to: Option<&str>) -> Value {
        let begun = self.post(token, &format!("/api/v1/sources/{id}/jobs"), &json!({"action": "undo", "to": to}));
        begun.ok(202);
        self.when(token, begun.header("location").unwrap(), |job| job["state"] != "running")
    }
}

#[test]
fn each_answer_with_suspect_files_names_the_alarm_and_no_other_does() {
    let (d, token) = Daemon::with_token(&["admin"]);
    let source = ruined(&d, "docs", 8);
    let page = format!("/sources/{}/alarm", d.source_id(&source));
    let cookie = d.cookie();
    for (on, is_suspect) in [("1", false), ("2", true)] {
        let to = d.dir.path().join(format!("back-{on}"));
        let mut ask = json!({"checkpoint": on, "to": to});
        let mut answers = vec![
            d.whole(&token, &format!("/api/v1/files?at={source}&on={on}")),
            d.whole(&token, &format!("/api/v1/files/search?q=txt&on={on}")),
            d.post(&token, "/api/v1/restore-previews", &ask).json(),
            d.restore(&token, &ask),
        ];
        let restore = answers[3]["id"].as_str().unwrap().to_owned();
        ask["dry_run"] = json!(true);
        answers.push(d.post(&token, "/api/v1/restores", &ask).ok(200));
        for answer in answers {
            assert_eq!(answer["alarms"][0]["page"] == page, is_suspect, "{answer}");
        }
        let content = d.get(&token, &format!("/api/v1/files/content?of={source}/9.txt&on={on}"));
        assert_eq!(content.header("x-zoneward-alarm") == Some(page.as_str()), is_suspect);
        for address in [
            format!("/files/preview?of={source}/9.txt&on={on}"),
            format!("/restores/new?path={source}&on={on}"),
            format!("/restores/{restore}"),
        ] {
            assert_eq!(says(&d.page(&cookie, &address), &page), is_suspect, "{address}");
        }
    }
    for (name, is_suspect) in [("9.txt", false), ("0.txt.locked", true)] {
        let versions = d.whole(&token, &format!("/api/v1/files/versions?of={source}/{name}"));
        assert_eq!(versions["items"][0]["suspect"], is_suspect);
        assert_eq!(versions["alarms"][0]["page"] == page, is_suspect);
    }
}

#[test]
fn only_a_token_of_this_device_undoes_and_only_an_undo_in_place_ends_the_alarm() {
    let (d, admin) = Daemon::with_token(&["admin"]);
    let source = ruined(&d, "docs", 8);
    let id = d.source_id(&source);
    let route = format!("/api/v1/sources/{id}");
    let reader = d.token(&["status:read"]);
    let alarms = || d.get(&reader, "/api/v1/alarms").ok(200)["items"].clone();
    assert_eq!(alarms()[0]["last_good"]["on"], "1");
    assert_eq!(d.get(&reader, &format!("{route}/ruin")).status, 403);
    assert_eq!(d.post(&admin, &format!("{route}/jobs"), &json!({"action": "undo"})).status, 403);

    let first = d.whole(&admin, &format!("{route}/ruin?limit=5"));
    assert_eq!(first["ruined_count"], 8);
    let second = d.whole(&admin, &format!("{route}/ruin?limit=5&cursor={}", first["next"].as_str().unwrap()));
    assert_eq!(second["items"][2]["remains"], format!("{source}/7.txt.locked"));
    assert_eq!(second["next"], Value::Null);
    let archive = unpacked(&d.get(&admin, &format!("{route}/ruin/archive")));
    assert_eq!(archive[1..], Vec::from_iter((0..8).map(|n| (format!("docs/{n}.txt"), letter(n).into_bytes()))));

    let own = d.setup_token();
    let in_home = d.home().join("good");
    for refused in ["", "good", &source, in_home.to_str().unwrap()] {
        assert_eq!(d.undo(&own, &id, Some(refused))["state"], "failed", "{refused}");
    }
    let folder = format!("{source}-good");
    assert_eq!(d.undo(&own, &id, Some(&folder))["undone"]["alarm_ended"], false);
    assert_eq!(fs::read_dir(&folder).unwrap().count(), 8);

    fs::write(format!("{source}/20.txt"), "later work").unwrap();
    let job = d.undo(&own, &id, None);
    assert_eq!(job["state"], "done", "{job}");
    assert_eq!(job["bytes"], job["total_bytes"]);
    assert_eq!(fs::read_to_string(format!("{source}/0.txt")).unwrap(), letter(0));
    assert_eq!(fs::read_to_string(format!("{source}/20.txt")).unwrap(), "later work");
    assert_eq!(alarms(), json!([]));
}

#[test]
fn a_member_hears_only_of_their_own_alarm() {
    let d = Daemon::new();
    let own = d.source_id(&ruined(&d, "anns", 8));
    let other = d.source_id(&ruined(&d, "secrets", 8));
    d.person(&d.cookie(), "ann", &format!("role=member&source={own}"));
    let ann = d.cookie_of("ann");
    for address in ["/", "/files", "/files?q=txt", "/restores/new?path=/"] {
        let page = crate::support::until(address, || Some(d.page(&ann, address)).filter(|page| says(page, &own)));
        assert!(!says(&page, &other) && !says(&page, "secrets"), "{address}");
    }
    assert_eq!(unpacked(&d.page(&ann, &format!("/sources/{own}/alarm/archive"))).len(), 9);
    for page in ["alarm", "alarm/archive"] {
        assert_eq!(d.page(&ann, &format!("/sources/{other}/{page}")).status, 404);
    }
}

#[test]
fn that_was_me_ends_the_issue_of_a_removed_source_but_not_its_warning() {
    let (d, token) = Daemon::with_token(&["status:read", "config:write"]);
    let source = ruined(&d, "docs", 8);
    let id = d.source_id(&source);
    d.ok(&["source", "remove", &source]);
    let cookie = d.cookie();
    let is_issue = || says(&d.page(&cookie, "/safety"), &format!("sources/{id}/alarm"));
    let answer = |token: &str, seen: u64| {
        d.post(token, &format!("/api/v1/sources/{id}/that-was-me"), &json!({"checkpoint": seen})).status
    };
    assert_eq!([answer(&d.token(&["status:read"]), 2), answer(&token, 9), answer(&token, 1)], [403, 422, 204]);
    assert!(is_issue());
    assert_eq!(unpacked(&d.page(&cookie, &format!("/sources/{id}/alarm/archive"))).len(), 9);
    assert_eq!([answer(&token, 2), answer(&token, 2)], [204, 204]);
    assert!(!is_issue());
    assert_eq!(d.get(&token, "/api/v1/alarms").ok(200)["items"][0]["answer"], "claimed");
}

#[ignore = "slow"]
#[test]
fn corruption_that_only_moments_hold_is_named_too() {
    let (d, token) = Daemon::with_token(&["admin"]);
    let source = d.source("docs");
    letters::write(source.as_ref());
    d.ok(&["source", "add", &source, "--continuous", "--before", &format!("test ! -e {source}-closed")]);
    d.ok(&["backup", &source]);
    // No backup can judge the moments from now on.
    fs::write(format!("{source}-closed"), "").unwrap();
    letters::ruin(source.as_ref(), 0..30);
    let id = d.source_id(&source);
    let page = format!("/sources/{id}/alarm");
    let alarm = crate::support::until("the moments", || {
        let covered = d.whole(&token, &format!("/api/v1/sources/{id}/covered"));
        Some(covered["alarm"].clone()).filter(|alarm| alarm["files"] == 30)
    });
    assert_eq!(alarm["checkpoint"], Value::Null);
    let cookie = d.cookie();
    for address in [format!("/files?at={source}"), "/files?q=txt".into(), format!("/files/versions?of={source}/0.txt")]
    {
        crate::support::until(&address, || says(&d.page(&cookie, &address), &page).then_some(()));
    }
    for (on, header) in [("latest", Some(page.as_str())), (alarm["last_good"]["on"].as_str().unwrap(), None)] {
        let file = d.get(&token, &format!("/api/v1/files/content?of={source}/0.txt&on={on}"));
        for answer in [file, d.page(&cookie, &format!("/files/archive?of={source}&on={on}"))] {
            assert_eq!((answer.status, answer.header("x-zoneward-alarm")), (200, header));
        }
    }
}
