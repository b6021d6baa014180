//! `doctor` and its bundle.

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::Stdio;

use serde_json::{Value, json};
use socket2::{Domain, SockAddr, Socket, Type};

use crate::log::holds_no;
use crate::support::{
    Bench, Disk, PASSPHRASE, Running, Zone, daemon, freeze, last_json, set_mode, target_server, text, thaw, until,
    write_credentials,
};
use zoneward_support::s3_server::{Break, KEY_ID, SECRET, Server};

/// Runs `doctor` for a user whose folder is the bench. Returns its checks.
fn doctor(b: &Bench) -> Vec<Value> {
    let o = b.command(&["--json", "doctor"]).env("HOME", b.path("")).env_remove("XDG_CONFIG_HOME").output().unwrap();
    let checks = last_json(&o)["checks"].as_array().unwrap().clone();
    let is_well = checks.iter().all(|c| c["verdict"] == "well" || c["verdict"] == "note");
    assert_eq!(o.status.code(), Some(if is_well { 0 } else { 3 }), "{}", text(&o));
    checks
}

fn find<'c>(checks: &'c [Value], kind: &str) -> Option<&'c Value> {
    checks.iter().map(|c| &c["trouble"]).find(|t| t["kind"] == kind)
}

/// The kinds that need attention. This machine's disks and their space are not the test's to decide.
fn open(checks: &[Value]) -> Vec<&str> {
    let open = checks.iter().filter(|c| c["verdict"] == "look" || c["verdict"] == "broken");
    open.map(|c| c["trouble"]["kind"].as_str().unwrap())
        .filter(|kind| !["home-full", "same-disk"].contains(kind))
        .collect()
}

#[test]
fn following_the_advice_makes_a_new_zone_well() {
    let b = Bench::new();
    b.expect(10, &["doctor"]);
    b.init();
    b.write("src/file", "content");
    b.expect(0, &["backup", "src"]);
    set_mode(b.path("zone"), 0o755);
    let checks = doctor(&b);
    assert_eq!(open(&checks), ["no-service", "home-open", "kit-in-home", "nobody-told"]);
    b.says(3, &["--lang", "zh", "doctor"], "留意    恢复套件仍在本机");

    let chmod = find(&checks, "home-open").unwrap()["commands"][0].as_str().unwrap();
    assert!(std::process::Command::new("sh").args(["-c", chmod]).status().unwrap().success());
    let units = b.path(".config/systemd/user");
    fs::create_dir_all(units.join("timers.target.wants")).unwrap();
    fs::write(units.join("night.service"), "[Service]\nExecStart=zoneward --home %h/zone backup\n").unwrap();
    fs::write(units.join("night.timer"), "[Timer]\nOnCalendar=daily\n").unwrap();
    std::os::unix::fs::symlink("../night.timer", units.join("timers.target.wants/night.timer")).unwrap();
    b.expect(0, &["notify", "add", "command", "/bin/true"]);
    let words = b.words();
    fs::remove_file(b.path("zone/recovery-kit.html")).unwrap();
    assert!(find(&doctor(&b), "kit-unproved").is_some());
    assert_eq!(b.status()["concerns"], json!([]));
    let mut prove = b.command(&["key", "show-recovery", "--same-words", "--kit", "kit.html"]);
    assert!(prove.env("ZONEWARD_PASSPHRASE", words).output().unwrap().status.success());
    let checks = doctor(&b);
    assert_eq!((open(&checks), find(&checks, "kit-unproved")), (vec![], None));

    b.expect(0, &["target", "add", "second"]);
    fs::rename(b.path("src"), b.path("moved")).unwrap();
    fs::rename(b.path("target"), b.path("unplugged")).unwrap();
    assert_eq!(open(&doctor(&b)), ["target-away", "source-unopened", "kit-outdated"]);
    fs::rename(b.path("unplugged"), b.path("target")).unwrap();
    b.expect(0, &["key", "show-recovery", "--kit", "kit.html"]);
    assert!(find(&doctor(&b), "kit-unproved").is_some(), "new words need a new proof");
}

#[test]
fn a_home_that_does_not_open_is_still_examined() {
    let b = Bench::new();
    let small = Disk::small(&b.path("zone"), "32m");
    b.init();
    fs::write(b.path("zone/zone.redb"), vec![7; 1 << 20]).unwrap();
    let checks = doctor(&b);
    assert_eq!(open(&checks), ["zone-unopened"]);
    if small.is_some() {
        assert_eq!(find(&checks, "home-full").unwrap()["facts"]["largest"][0], json!(["zone.redb", 1 << 20]));
    }
    b.expect(3, &["doctor", "--bundle", "bundle.json"]);
    b.says(1, &["doctor", "--bundle", "bundle.json"], "ZW-1710");
    assert!(fs::read_to_string(b.path("bundle.json")).unwrap().contains("zone-unopened"));
}

#[test]
fn a_daemon_that_hangs_is_named_and_the_rest_is_examined() {
    let b = Bench::with_zone();
    let up = daemon(&b);
    freeze(&up);
    let mut other = Running(b.command(&["checkpoints"]).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap());
    let done = b.run(&["--json", "doctor", "--bundle", "bundle.json"]);
    let checks = last_json(&done)["checks"].as_array().unwrap().clone();
    let commands = &find(&checks, "daemon-silent").unwrap()["commands"];
    assert_eq!((done.status.code(), commands), (Some(3), &json!([format!("kill -KILL {}", up.id()), "zoneward up"])));
    assert!(checks.iter().any(|c| c["check"] == "target" && c["verdict"] == "well"), "{}", text(&done));

    let mut told = BufReader::new(other.stderr.as_mut().unwrap()).lines();
    assert!(told.any(|line| line.unwrap().contains("the daemon does not respond; waiting")));
    // Hours of commands fill its queue.
    let address = SockAddr::unix(b.path("zone/zoneward.sock")).unwrap();
    while Socket::new(Domain::UNIX, Type::STREAM.nonblocking(), None).unwrap().connect(&address).is_ok() {}
    b.says(3, &["doctor"], "the daemon does not respond");
    b.says(0, &["up", "--check"], "can read this zone");
    thaw(&up);
    let rest: Vec<String> = told.map(Result::unwrap).collect();
    assert!(other.wait().unwrap().success(), "{rest:?}");
}

#[test]
fn a_device_that_hears_nobody_is_told_its_port() {
    let mut zone = Zone::two("second");
    let checks = |zone: &Zone| last_json(&zone.run(0, &["--json", "doctor"]))["checks"].as_array().unwrap().clone();
    until("both are heard", || checks(&zone).into_iter().find(|c| c["check"] == "devices" && c["verdict"] == "well"));
    zone.kill(1);
    let all = until("the silence", || Some(checks(&zone)).filter(|all| find(all, "nobody-heard").is_some()));
    assert_eq!(find(&all, "device-silent").unwrap()["device"], "second");
    let port = &find(&all, "nobody-heard").unwrap()["facts"]["port"];
    assert_eq!(zone.json(0, &["status"])["daemon"]["address"], format!("127.0.0.1:{port}"));
}

#[test]
fn targets_are_really_written_and_the_bundle_holds_nothing_that_was_planted() {
    let (b, s3) = (Bench::new(), Server::start());
    let (_server, url, server_token) = target_server(&b);
    write_credentials(&b.path("keys"), &json!({"access_key_id": KEY_ID, "secret_access_key": SECRET}));
    b.expect(0, &["init", "--name", "planted-zone", "--target", "planted-disk", "--sector-min", "1MiB"]);
    b.expect(0, &["target", "add", &url, "--name", "planted-friend", "--credentials-file", "credentials"]);
    b.expect(0, &["target", "add", &s3.url("planted"), "--name", "planted-cloud", "--credentials-file", "keys"]);
    b.expect(0, &["target", "set", "planted-cloud", "--domain", "planted-town"]);
    let passed = |checks: &[Value]| checks.iter().filter(|c| c["check"] == "target" && c["verdict"] == "well").count();
    assert_eq!(passed(&doctor(&b)), 3);
    assert!(s3.loose_parts() == 0 && s3.files().iter().all(|f| !f.to_string_lossy().contains("incoming")));
    s3.rule(|method, _| {
        (method == "PUT").then_some(Break::Answer { status: 403, code: "AccessDenied", retry_after: None })
    });
    let checks = doctor(&b);
    assert_eq!(
        (passed(&checks), &find(&checks, "target-fails").unwrap()["subject"]["name"]),
        (2, &json!("planted-cloud"))
    );
    b.says(7, &["target", "test", "planted-cloud", "--size", "1MiB"], "writes    FAILED");
    s3.repair();

    let _up = daemon(&b);
    let device = b.json(&["node", "ls"])["nodes"][0]["name"].as_str().unwrap().to_owned();
    b.expect(0, &["node", "rename", &device, "planted-device"]);
    b.expect(0, &["schedule", "set", "planted-schedule"]);
    let token = b.json(&["token", "create", "--label", "planted-label"])["token"].as_str().unwrap().to_owned();
    b.expect(0, &["notify", "add", "command", "/bin/false", "--name", "planted-channel", "--no-test", "--", "planted"]);
    b.expect(7, &["notify", "test"]);
    for folder in ["planted-letters", "planted-mail"] {
        fs::create_dir(b.path(folder)).unwrap();
        fs::write(b.path(folder).join("planted-file"), "planted content").unwrap();
    }
    b.expect(0, &["source", "add", "planted-letters", "--exclude", "*.planted"]);
    b.expect(0, &["source", "add", "planted-mail", "--before", "echo planted password >&2; false"]);
    assert!(!b.run(&["backup"]).status.success());
    fs::rename(b.path("planted-disk"), b.path("unplugged")).unwrap();
    b.says(3, &["doctor", "--bundle", "bundle.json"], "planted-mail");

    let bundle = fs::read_to_string(b.path("bundle.json")).unwrap();
    for useful in ["device-1", "source-2", "target-3", "\"s3", "source-refused", "checkpoint done", "\"error\": 1410"] {
        assert!(bundle.contains(useful), "{useful}: {bundle}");
    }
    let (words, folder, status) = (b.words(), b.arg(""), b.status());
    let words: Vec<&str> = words.split(' ').collect();
    let ids = [&status["zone"], &status["daemon"]["node"]].map(|id| id.as_str().unwrap());
    let planted = ["planted", PASSPHRASE, KEY_ID, SECRET, &token, &server_token, "127.0.0.1", &folder];
    for secret in planted.into_iter().chain(ids).map(str::to_owned).chain(words.windows(3).map(|w| w.join(" "))) {
        holds_no(&bundle, &secret, secret.as_bytes());
    }
    holds_no(&bundle, "the zone's secret", &fs::read(b.path("zone/secrets/zone-secret")).unwrap());
}
