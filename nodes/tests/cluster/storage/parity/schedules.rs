//! Schedules, conditions, audits and limits.

use serde_json::{Value, json};
use zoneward_model::limits::{CRON_LEN_MAX, LIMITS_MAX, NAME_LEN_MAX, SCHEDULES_MAX};

use super::{Parity, Side};

fn subject(side: &Side) -> Value {
    let mut policy = side.state().policy;
    policy.schedules.values_mut().for_each(|s| (s.since_ms, s.begun_ms) = (0, 0));
    json!({"schedules": policy.schedules, "conditions": policy.conditions, "audits": policy.audits, "limits": policy.limits})
}

#[test]
fn schedules_are_set_and_removed_alike() {
    let p = Parity::new(subject);
    p.files(|dir| std::fs::create_dir(dir.join("docs")).unwrap());
    p.prepare("source add {dir}/docs");
    let put = |body| ("PUT /schedules/weekly", body);
    let state = p.accepts("schedule set weekly", put(json!({"cron": "0 1 * * *"})));
    assert_eq!(state["schedules"]["weekly"]["checkpoint_kind"], "incremental");
    let state = p.accepts(
        "schedule set weekly --cron 30␣23␣*␣*␣0 --time-zone Europe/Berlin --window 22:00-06:00 --source {dir}/docs \
         --kind full --idle-wait 10080 --pause",
        put(json!({"cron": "30 23 * * 0", "time_zone": "Europe/Berlin", "window": "22:00-06:00",
                   "sources": ["{source:docs}"], "kind": "full", "idle_wait_minutes": 10080, "paused": true})),
    );
    let weekly = &state["schedules"]["weekly"];
    assert_eq!((&weekly["sources"], &weekly["paused"]), (&json!(["{source:docs}"]), &json!(true)));
    // The command line keeps the settings that it does not name. PUT replaces the whole schedule.
    p.accepts(
        "schedule set weekly --kind differential",
        put(json!({"cron": "30 23 * * 0", "time_zone": "Europe/Berlin", "window": "22:00-06:00",
                   "sources": ["{source:docs}"], "kind": "differential", "idle_wait_minutes": 10080, "paused": true})),
    );
    p.accepts(
        "schedule set weekly --time-zone local --window any --source all --kind incremental --idle-wait 0 --resume",
        put(json!({"cron": "30 23 * * 0"})),
    );
    let state =
        p.accepts("schedule set 每周␣a/b", ("PUT /schedules/%E6%AF%8F%E5%91%A8%20a%2Fb", json!({"cron": "0 1 * * *"})));
    assert!(state["schedules"]["每周 a/b"].is_object(), "{state}");
    let remove = || ("DELETE /schedules/weekly", Value::Null);
    assert!(p.accepts("schedule remove weekly", remove())["schedules"]["weekly"].is_null());
    p.refuses("schedule remove weekly", (1, 1811), remove(), (404, 3004, ""));
}

#[test]
fn bad_schedules_are_refused_alike() {
    let p = Parity::new(subject);
    p.files(|dir| std::fs::create_dir(dir.join("docs")).unwrap());
    p.prepare("source add {dir}/docs");
    let removed = p.rest.fill("{source:docs}");
    p.prepare("source remove {dir}/docs");
    let at_three = |field: &str, value: Value| json!({"cron": "0 3 * * *", field: value});
    for (options, number, body, pointer) in [
        ("--cron 0␣3␣*␣*", (2, 1812), json!({"cron": "0 3 * *"}), "/cron"),
        ("--cron ''", (2, 1812), json!({"cron": ""}), "/cron"),
        ("--cron 60␣3␣*␣*␣*", (2, 1812), json!({"cron": "60 3 * * *"}), "/cron"),
        ("--cron 0␣3␣31␣2␣*", (2, 1812), json!({"cron": "0 3 31 2 *"}), "/cron"),
        ("--time-zone Mars/Olympus", (2, 1812), at_three("time_zone", json!("Mars/Olympus")), "/time_zone"),
        ("--window 9-10", (2, 1813), at_three("window", json!("9-10")), "/window"),
        ("--window 10:00-10:00", (2, 1813), at_three("window", json!("10:00-10:00")), "/window"),
        ("--window 08:00-18:00", (2, 2048), at_three("window", json!("08:00-18:00")), "/window"),
        ("--idle-wait 10081", (2, 1703), at_three("idle_wait_minutes", json!(10081)), "/idle_wait_minutes"),
        ("--source 00", (1, 1408), at_three("sources", json!(["00"])), "/sources/0"),
        ("--source {dir}/docs", (1, 1408), at_three("sources", json!([removed])), "/sources/0"),
    ] {
        for name in ["daily", "new"] {
            let (line, put) = (format!("schedule set {name} {options}"), format!("PUT /schedules/{name}"));
            p.refuses(&line, number, (&put, body.clone()), (422, 3010, pointer));
        }
    }
    let (long, nightly) = ("n".repeat(NAME_LEN_MAX + 1), || json!({"cron": "0 1 * * *"}));
    for (typed, sent) in [(&*long, &*long), ("a\tb", "a%09b")] {
        let put = format!("PUT /schedules/{sent}");
        p.refuses(&format!("schedule set {typed}"), (4, 1201), (&put, nightly()), (422, 3010, "name"));
    }
    // Only the zone knows these limits.
    let cron = format!("0{} 3 * * *", ",0".repeat(CRON_LEN_MAX / 2));
    let line = format!("schedule set new --cron {}", cron.replace(' ', "␣"));
    p.refuses(&line, (4, 1201), ("PUT /schedules/new", json!({"cron": cron})), (422, 1201, ""));
    (1..SCHEDULES_MAX).for_each(|i| p.prepare(&format!("schedule set s{i}")));
    p.refuses("schedule set new", (4, 1201), ("PUT /schedules/new", nightly()), (422, 1201, ""));
}

#[test]
fn conditions_and_audits_are_set_and_refused_alike() {
    let p = Parity::new(subject);
    let conditions = |load: u8, io: u8| {
        let body = json!({"on_battery": true, "on_metered": false, "idle_load_percent": load, "idle_io_percent": io});
        ("PUT /conditions", body)
    };
    let state = p.accepts("schedule conditions --battery run --idle-load 100 --idle-io 0", conditions(100, 0));
    assert_eq!(state["conditions"], conditions(100, 0).1);
    p.accepts("schedule conditions --idle-io 7", conditions(100, 7));
    p.refuses("schedule conditions --idle-load 101", (2, 1703), conditions(101, 7), (422, 3010, "/idle_load_percent"));
    p.refuses("schedule conditions --idle-io 101", (2, 1703), conditions(100, 101), (422, 3010, "/idle_io_percent"));

    let audits = |[every, read, s3, silence]: [u32; 4]| {
        let body =
            json!({"every_seconds": every, "read_seconds": read, "s3_read_seconds": s3, "silence_seconds": silence});
        ("PUT /audits", body)
    };
    let set = "schedule audits --every 1h --read-all 1h --read-all-s3 never --silence 90s";
    assert_eq!(p.accepts(set, audits([3600, 3600, 0, 90]))["audits"]["silence_s"], 90);
    for (options, times) in [
        ("--every 2h", [7200, 3600, 0, 90]),
        ("--read-all-s3 30min", [3600, 3600, 1800, 90]),
        ("--silence 4000d", [3600, 3600, 0, 4000 * 86_400]),
    ] {
        p.refuses(&format!("schedule audits {options}"), (2, 1815), audits(times), (422, 3010, "/every_seconds"));
    }
}

#[test]
fn limits_are_set_and_refused_alike() {
    let p = Parity::new(subject);
    let put = |limits: &[Value]| ("PUT /limits", json!({"limits": limits}));
    let all_day = json!({"window": "00:00-24:00", "upload_bytes_per_second": 1024});
    let office = json!({"window": "08:00-18:00", "upload_bytes_per_second": 1, "cpu_percent": 100});
    p.accepts("schedule limit --window 00:00-24:00 --upload 1KiB", put(std::slice::from_ref(&all_day)));
    let state = p.accepts("schedule limit --window 08:00-18:00 --upload 1 --cpu 100", put(&[office, all_day.clone()]));
    assert_eq!(state["limits"][0]["cpu_percent"], 100, "the newest comes first");
    p.accepts("schedule limit --window 08:00-18:00", put(&[all_day]));
    let downloads = json!({"window": "00:00-24:00", "download_bytes_per_second": 2048});
    p.accepts("schedule limit --window 00:00-24:00 --download 2KiB", put(&[downloads]));
    assert_eq!(p.accepts("schedule limit --clear", put(&[]))["limits"], json!([]));
    for (options, number, field, value) in [
        ("--window 25:00-26:00 --cpu 5", 1813, "window", json!("25:00-26:00")),
        ("--window 08:00-18:00 --cpu 0", 1703, "cpu_percent", json!(0)),
        ("--window 08:00-18:00 --cpu 101", 1703, "cpu_percent", json!(101)),
        ("--window 08:00-18:00 --download 0", 1703, "download_bytes_per_second", json!(0)),
        ("--window 08:00-18:00 --upload 0", 1703, "upload_bytes_per_second", json!(0)),
    ] {
        let mut limit = json!({"window": "08:00-18:00"});
        limit[field] = value;
        let pointer = format!("/limits/0/{field}");
        p.refuses(&format!("schedule limit {options}"), (2, number), put(&[limit]), (422, 3010, &pointer));
    }
    let mut all = Vec::new();
    for minute in 0..=LIMITS_MAX {
        let window = format!("00:{minute:02}-01:00");
        all.insert(0, json!({"window": window, "cpu_percent": 5}));
        let line = format!("schedule limit --window {window} --cpu 5");
        match minute < LIMITS_MAX {
            true => p.prepare(&line),
            false => p.refuses(&line, (4, 1201), put(&all), (422, 3010, "/limits")),
        }
    }
}

#[test]
fn a_pause_is_set_ended_and_refused_alike() {
    let p = Parity::new(|side| json!(side.state().policy.pause.map(|pause| pause.seconds)));
    assert_eq!(p.accepts("resume", ("DELETE /pause", Value::Null)), Value::Null);
    assert_eq!(p.accepts("pause", ("POST /pause", json!({}))), 3 * 3600);
    assert_eq!(p.accepts("pause 1d", ("POST /pause", json!({"seconds": 86_400}))), 86_400);
    p.refuses("pause 25h", (4, 1201), ("POST /pause", json!({"seconds": 90_000})), (422, 3010, "/seconds"));
    assert_eq!(p.accepts("resume", ("DELETE /pause", Value::Null)), 0);
}
