//! The pages of weekly tasks: rules, notices, schedules, speed, checks, one backup's log, and phones.

use std::process::Command;

use serde_json::{Value, json};

use super::console::{cookie_of, led_to, says};
use super::{Answer, Daemon};
use crate::notices::servers::Recorder;
use crate::support::{files_below, flip, text, until, until_or_tell};

pub(super) fn body(answer: &Answer) -> String {
    String::from_utf8_lossy(&answer.body).into_owned()
}

/// The text between `before` and the next `after`.
#[track_caller]
pub(super) fn between(answer: &Answer, before: &str, after: &str) -> String {
    let page = body(answer);
    page.split_once(before).and_then(|(_, rest)| rest.split_once(after)).expect(&page).0.to_owned()
}

impl Daemon {
    /// Waits until a page says these words.
    #[track_caller]
    pub(super) fn comes_to(&self, cookie: &str, path: &str, words: &str) -> Answer {
        let look = || Some(self.page(cookie, path)).filter(|page| says(page, words));
        until_or_tell(words, look, || body(&self.page(cookie, path)))
    }

    #[track_caller]
    pub(super) fn takes(&self, cookie: &str, path: &str, fields: &str) -> String {
        let answer = self.form(cookie, path, fields);
        assert_eq!(answer.status, 303, "{}", body(&answer));
        led_to(&answer).1.to_owned()
    }

    pub(super) fn answer_of(&self, args: &[&str]) -> Value {
        let done = self.run(&[&["--json"], args].concat());
        serde_json::from_slice(&done.stdout).unwrap_or_else(|_| panic!("{}", text(&done)))
    }

    /// The version that the form of a page carries.
    fn seen_on(&self, cookie: &str, path: &str) -> String {
        format!("seen={}", between(&self.page(cookie, path), r#"name="seen" value=""#, "\""))
    }

    /// Makes so many backups, and returns their ids.
    fn backups(&self, count: usize) -> Vec<String> {
        let folder = self.source("letters");
        for n in 0..count {
            std::fs::write(format!("{folder}/{n}"), "more").unwrap();
            self.ok(&["backup", &folder]);
        }
        let all = self.get(&self.token(&["admin"]), "/api/v1/checkpoints").ok(200);
        let mut all = all["items"].as_array().unwrap().clone();
        all.sort_by_key(|backup| backup["seq"].as_u64());
        all.iter().map(|backup| backup["id"].as_str().unwrap().to_owned()).collect()
    }
}

#[test]
fn rules_are_shown_before_they_are_saved_and_spare_a_backup_that_is_kept_for_good() {
    let d = Daemon::new();
    let (ids, cookie) = (d.backups(4), d.cookie());
    d.ok(&["check", "--read-data"]);
    let forgotten = || d.answer_of(&["retention", "show"])["forgotten"].clone();
    d.takes(&cookie, &format!("/activity/{}", ids[0]), "do=pin");
    let rules = "keep=some&last=2&hourly=0&daily=0&weekly=0&monthly=0&yearly=0";
    let preview = d.page(&cookie, &format!("/rules?{rules}"));
    assert!(
        says(&preview, "Would delete 1 checkpoint and keep 3 checkpoints.") && says(&preview, &ids[1]),
        "{}",
        body(&preview)
    );
    assert_eq!(d.answer_of(&["retention", "show"])["rules"], Value::Null);
    assert!(says(&d.page(&cookie, &format!("/rules?{}", rules.replace('2', "0"))), "would keep no checkpoints"));
    assert!(says(&d.page(&cookie, &format!("/rules?{}", rules.replace('2', "-1"))), "Enter a number"));

    let seen = d.seen_on(&cookie, &format!("/rules?{rules}"));
    d.takes(&cookie, "/rules", &format!("{rules}&{seen}"));
    assert_eq!(d.form(&cookie, "/rules", &format!("keep=all&{seen}")).status, 412);
    for page in [&preview, &d.page(&cookie, "/rules")] {
        assert!(says(page, "The previous retention policy still applies for 30 days"), "{}", body(page));
    }
    assert_eq!(d.answer_of(&["retention", "show"])["kept_by_former_rules"], json!([ids[1]]));
    d.ok(&["retention", "set", "--keep-last", "2", "--owner"]);
    until("the rules count", || (forgotten() == json!([ids[1]])).then_some(()));
    d.takes(&cookie, &format!("/activity/{}", ids[1]), "do=undelete");
    assert_eq!(forgotten(), json!([]));
}

#[test]
fn one_backup_has_a_log_a_label_and_can_be_deleted() {
    let d = Daemon::new();
    let (ids, cookie) = (d.backups(2), d.cookie());
    d.ok(&["check", "--read-data"]);
    let [old, newest] = [0, 1].map(|n| format!("/activity/{}", ids[n]));
    let log = between(&d.page(&cookie, &old), r#"class="log""#, "</table>");
    let places =
        ["started the backup", "was read: 2 files", "has received", "The backup finished"].map(|line| log.find(line));
    assert!(places.is_sorted() && places[0].is_some(), "{log}");
    d.takes(&cookie, &old, "do=tag&label=<b>the+move");
    assert!(says(&d.page(&cookie, &old), "&lt;b&gt;the move"));
    assert_eq!(d.form(&cookie, &old, "do=tag&label=a,b").status, 422);
    assert_eq!(d.form(&cookie, &newest, "do=forget").status, 409);
    d.takes(&cookie, &old, "do=forget");
    assert!(says(&d.page(&cookie, &old), "Undelete"));
    let target = d.get(&d.token(&["admin"]), "/api/v1/targets").ok(200)["items"][0]["id"].as_str().unwrap().to_owned();
    assert!(says(&d.page(&cookie, &format!("/targets/{target}")), "<polygon"));
}

#[test]
fn a_channel_is_added_only_if_its_test_arrives_and_no_page_has_its_secrets() {
    let (d, hook) = (Daemon::new(), Recorder::start());
    let (other, cookie) = (d.join("second"), d.cookie());
    let nobody = format!("http://{}/planted-path", crate::support::free_address());
    let refused = d.form(&cookie, "/notices/new", &format!("kind=webhook&url={nobody}&token=planted-key"));
    assert!(
        refused.status == 422 && says(&refused, "was not delivered") && !says(&refused, "planted"),
        "{}",
        body(&refused)
    );
    assert_eq!(d.form(&cookie, "/notices/new", "kind=command&url=/bin/true").status, 404);
    assert!(says(&d.form(&cookie, "/notices/new", "kind=mail&to=ann&server=localhost"), "is not an email address"));
    assert!(says(&d.page(&cookie, "/notices"), "No alerts are set up"));

    let fields = format!("kind=webhook&url={}&token=planted-key", hook.url("/planted-path"));
    let page = d.page(&cookie, d.takes(&cookie, "/notices/new?lang=zh", &fields).trim_start_matches('.'));
    assert!(says(&page, "A test notification was sent") && !says(&page, "planted"));
    let listed = || other.answer_of(&["notify", "ls"])["channels"].clone();
    until("the other device has it", || (listed()[0]["language"] == "zh").then_some(()));
    let before = hook.requests().len();
    assert!(
        says(&d.form(&cookie, "/notices/test", "name=webhook"), "A test notification was sent")
            && hook.requests().len() > before
    );
    d.takes(&cookie, "/notices/remove", "name=webhook");
    until("the other device has lost it", || (listed() == json!([])).then_some(()));
}

#[test]
fn a_second_schedule_and_a_speed_limit_are_set_and_removed() {
    let d = Daemon::new();
    let folders = ["letters", "photos"].map(|name| d.source(name));
    folders.iter().for_each(|folder| d.ok(&["source", "add", folder]));
    let (cookie, token, photos) = (d.cookie(), d.token(&["admin"]), d.source_id(&folders[1]));
    let name = between(&d.page(&cookie, "/schedule?new"), r#"name="name" value=""#, "\"");
    d.takes(&cookie, "/schedule", &format!("name={name}&seen=&every=6&at=09:15&idle=0&lists_sources=&source={photos}"));
    let made = d.get(&token, &format!("/api/v1/schedules/{name}")).ok(200);
    assert_eq!((&made["cron"], &made["sources"]), (&json!("15 9 * * 6"), &json!([photos])));
    assert!(says(&d.page(&cookie, "/setup"), "Every Saturday at 09:15"));
    d.takes(
        &cookie,
        "/schedule/remove",
        &format!("name={name}&{}", d.seen_on(&cookie, &format!("/schedule?name={name}"))),
    );
    assert_eq!(d.get(&token, "/api/v1/schedules").ok(200)["items"].as_array().unwrap().len(), 1);
    assert!(!says(&d.page(&cookie, "/setup"), "These sources have no schedule"));
    let seen = d.seen_on(&cookie, "/schedule?name=daily");
    d.takes(
        &cookie,
        "/schedule",
        &format!("name=daily&{seen}&every=day&at=01:00&idle=0&lists_sources=&source={photos}"),
    );
    let left_out = between(&d.page(&cookie, "/setup"), "These sources have no schedule", "</p>");
    assert!(left_out.contains("letters") && !left_out.contains("photos"), "{left_out}");

    d.ok(&["schedule", "limit", "--window", "08:00-24:00", "--cpu", "50"]);
    let limit = || d.get(&token, "/api/v1/limits").ok(200)["limits"].clone();
    let with = |rate: Value| json!([{"window": "08:00-24:00", "upload_bytes_per_second": rate, "cpu_percent": 50}]);
    d.takes(&cookie, "/speed", "rate=2,5&from=08:00&to=00:00");
    assert_eq!(limit(), with(312_500.into()));
    for bad in ["0", "-1", "NaN", "fast", "", "1,000"] {
        assert_eq!(d.form(&cookie, "/speed", &format!("rate={bad}&from=08:00&to=00:00")).status, 422, "{bad}");
    }
    assert_eq!(d.form(&cookie, "/speed", "rate=1&download=0&from=08:00&to=00:00").status, 422);
    d.takes(&cookie, "/speed", "rate=&download=8&from=08:00&to=00:00");
    assert_eq!(limit()[0]["download_bytes_per_second"], 1_000_000);
    assert!(says(&d.page(&cookie, "/speed"), "Download: at most"));
    d.takes(&cookie, "/speed", "remove=08:00-24:00");
    assert_eq!(limit(), with(Value::Null));
}

#[test]
fn a_check_from_the_console_names_the_damaged_file_and_tells_the_zone() {
    let d = Daemon::new();
    let folder = d.source("photos");
    std::fs::write(format!("{folder}/lake.jpg"), crate::support::noise(1, 600_000)).unwrap();
    d.ok(&["backup", &folder]);
    let cookie = d.cookie();
    d.takes(&cookie, "/checks", "do=quick");
    d.comes_to(&cookie, "/checks", "found no damage");
    let largest =
        files_below(&d.dir.path().join("target/zones")).into_iter().max_by_key(|file| file.metadata().unwrap().len());
    flip(&largest.unwrap());
    d.takes(&cookie, "/checks", "do=all");
    let found = d.comes_to(&cookie, "/checks", "found damage");
    assert!(says(&found, "lake.jpg") && says(&found, "View repairs"), "{}", body(&found));

    let seen = d.seen_on(&cookie, "/checks");
    assert_eq!(
        d.form(&cookie, "/checks/audits", &format!("{seen}&every_seconds=2592000&read=604800&paid=0")).status,
        422
    );
    d.takes(&cookie, "/checks/audits", &format!("{seen}&every_seconds=86400&read=604800&paid=0"));
    assert_eq!(d.get(&d.token(&["admin"]), "/api/v1/audits").ok(200)["read_seconds"], 604_800);
}

#[test]
fn a_phone_is_let_in_as_its_person_also_after_a_restart_and_shut_out_again() {
    let d = Daemon::new();
    let cookie = d.cookie();
    let port = |d: &Daemon| {
        let listens = d.get(&d.token(&["admin"]), "/api/v1/browsers").ok(200)["tls"].clone();
        listens.as_str().map(|address| address.rsplit_once(':').unwrap().1.to_owned())
    };
    let is_served = |port: &str| {
        let url = format!("https://127.0.0.1:{port}/login");
        text(&Command::new("curl").args(["-sk", "--noproxy", "*", &url]).output().unwrap()).contains("Sign in to")
    };
    let [ann, bo] = ["Ann", "Bo"].map(|name| d.person(&cookie, name, "role=member"));
    assert_eq!((d.form(&cookie, "/phones", "whose=nobody").status, port(&d)), (404, None));
    let code = |person: &str| {
        let page = d.form(&cookie, "/phones", &person.replace("/people/", "whose="));
        assert!(says(&page, r#"class="qr""#), "{}", body(&page));
        between(&page, "login?code=", "<")
    };
    let (anns, bos) = (code(&ann), code(&bo));
    assert!(is_served(&port(&d).unwrap()));
    let phone = cookie_of(&d.enter(&anns));
    assert!(says(&d.page(&phone, "/account"), "Ann") && d.page(&phone, "/setup").status == 403);
    assert_eq!(d.enter(&anns).status, 403);
    d.takes(&cookie, &format!("{bo}/remove"), "");
    assert_eq!(d.enter(&bos).status, 403, "a removed person's code must not become an owner's");

    let pat = d.person(&cookie, "Pat", "role=owner");
    let pats = cookie_of(&d.enter(&code(&pat)));
    let mine = cookie_of(&d.enter(&between(&d.form(&pats, "/phones", "whose=owner"), "login?code=", "<")));
    assert_eq!(d.page(&mine, "/setup").status, 200);
    d.takes(&cookie, &format!("{pat}/remove"), "");
    assert_ne!(d.page(&mine, "/setup").status, 200, "an owner's own phone ends with that owner");
    for path in ["api/v1/zone", "metrics"] {
        let url = format!("https://127.0.0.1:{}/{path}", port(&d).unwrap());
        let bearer = format!("Authorization: Bearer {}", d.token(&["admin"]));
        let answer = text(&Command::new("curl").args(["-sk", "--noproxy", "*", "-H", &bearer, &url]).output().unwrap());
        assert!(answer.contains("this port serves only the console"), "{answer}");
    }

    let d = d.again_after(|| (), &[]).0;
    assert!(is_served(&port(&d).unwrap()));
    d.takes(&cookie, "/phones/close", "");
    until("the port is closed", || port(&d).is_none().then_some(()));
}
