//! Each kind of channel against its server, in a zone without a daemon.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::sync::atomic::Ordering;

use aws_lc_rs::hmac;
use serde_json::{Value, json};

use super::servers::{MailServer, Ntfy, Recorder, closed_port, python};
use crate::support::{Bench, set_mode, text};

/// A zone with a name outside ASCII and a backup. Nothing that a command prints may hold the word "planted".
pub fn bench() -> Bench {
    let mut b = Bench::new();
    b.expect(0, &["init", "--name", "Bäckerei 备份", "--target", "target", "--sector-min", "1MiB"]);
    b.write("src/planted-file", "content");
    b.expect(0, &["backup", "src"]);
    b.secrets.push("planted");
    b
}

pub fn secret(b: &Bench, text: &str) {
    b.write("secret", format!("{text}\n"));
    set_mode(b.path("secret"), 0o600);
}

#[track_caller]
pub fn add(b: &Bench, code: i32, line: &str) -> String {
    b.expect(code, &["notify", "add"].into_iter().chain(line.split(' ')).collect::<Vec<_>>())
}

pub fn names(b: &Bench) -> Vec<Value> {
    b.json(&["notify", "ls"])["channels"].as_array().unwrap().iter().map(|c| c["name"].clone()).collect()
}

/// Lets a backup refuse its source, which is told at once.
pub fn fail_backup(b: &Bench) {
    fs::remove_file(b.path("src/planted-file")).unwrap();
    b.expect(4, &["backup"]);
}

#[test]
fn mail_arrives_with_each_kind_of_tls_and_each_failure_names_its_cause() {
    let b = bench();
    let Some(server) = MailServer::start(&b.path("")) else { return };
    let (starttls, implicit, plain) = (server.address("starttls"), server.address("implicit"), server.address("none"));
    let (login, trust) = ("--user ann --password-file secret", "--ca-file cert.pem");
    let (_kept, closed) = closed_port();
    secret(&b, "planted wrong");
    for (code, rest, cause) in [
        (7, format!("{starttls} {login} {trust}"), "535"),
        (7, format!("{starttls} {login}"), "certificate"),
        (7, format!("{implicit} --tls implicit {login}"), "certificate"),
        (7, format!("{plain} {login}"), "STARTTLS"),
        (7, format!("{closed} {login}"), "refused"),
        (2, format!("{plain} --tls none {login}"), "never sent without TLS"),
        (2, format!("{starttls} --user ann"), "--password-file"),
        (2, format!("{starttls} --ca-file key.pem"), "no certificate"),
        (2, format!("{starttls} --from ann"), "not an email address"),
    ] {
        let said = add(&b, code, &format!("mail ann@home.example --server {rest}"));
        assert!(said.contains(cause), "{rest}: {said}");
    }
    assert_eq!((names(&b), server.mails()), (vec![], vec![]));

    secret(&b, "planted pässword");
    add(&b, 0, &format!("mail ann@home.example bo@home.example --server {starttls} {login} {trust}"));
    add(&b, 0, &format!("mail li@home.example --server {implicit} --tls implicit {login} {trust} --lang zh"));
    add(&b, 0, &format!("mail root@home.example --server {plain} --tls none"));
    assert_eq!(names(&b), ["mail", "mail-2", "mail-3"].map(|name| json!(name)));
    let mails = server.mails();
    assert_eq!(mails.iter().map(|m| m["login"].as_bool().unwrap()).collect::<Vec<_>>(), [true, true, false]);
    assert_eq!(mails[0]["to"], json!(["ann@home.example", "bo@home.example"]));
    assert_eq!(mails[0]["headers"]["subject"], "Zoneward Bäckerei 备份: test");
    assert_eq!(mails[1]["headers"]["subject"], "Zoneward Bäckerei 备份：测试");
    assert!(
        ["date", "mime-version", "message-id", "auto-submitted"]
            .iter()
            .all(|name| mails[0]["headers"][name].is_string())
    );

    fail_backup(&b);
    let mails = server.mails().split_off(3);
    let to = |who: &str| mails.iter().find(|m| m["to"][0] == who).unwrap()["text"].as_str().unwrap();
    let code = "ZW-1401";
    assert!(to("ann@home.example").starts_with("New, since ") && to("ann@home.example").contains(code));
    assert!(to("li@home.example").starts_with("新问题") && to("li@home.example").contains(code));
}

#[test]
fn a_line_with_a_single_dot_does_not_end_a_mail() {
    use zoneward_ops::notifications::channels::send::{Message, MessageUrgency, send};
    use zoneward_ops::notifications::channels::{ChannelKind, Mail, MailTls};

    let folder = tempfile::tempdir().unwrap();
    let Some(server) = MailServer::start(folder.path()) else { return };
    let (host, port, tls) = Mail::server(&server.address("none"), Some(MailTls::None)).unwrap();
    let (to, from) = (vec!["ann@home.example".into()], "ann@home.example".into());
    let way = ChannelKind::Mail(Mail { to, from, host, port, tls, login: None, ca: None });
    let text = "before\n.\n..\nafter\n";
    let message = Message {
        title: "dots".into(),
        text: text.into(),
        urgency: MessageUrgency::Low,
        well: true,
        json: json!({"id": "1"}),
    };
    assert_eq!(send(&way, None, &message, &false.into()).unwrap(), "250 queued");
    assert_eq!(server.mails()[0]["text"].as_str().unwrap().trim_end(), text.trim_end());
}

#[test]
fn a_subscriber_of_a_real_ntfy_gets_the_notice() {
    let b = bench();
    let Some(ntfy) = Ntfy::start(&b.path("")) else { return };
    let line = format!("ntfy http://{}/planted-topic", ntfy.address);
    assert!(add(&b, 7, &line).contains("403"));
    assert!(add(&b, 2, &format!("ntfy http://{}/", ntfy.address)).contains("topic"));
    secret(&b, &ntfy.token);
    add(&b, 0, &format!("{line} --token-file secret"));
    fail_backup(&b);
    let messages = ntfy.messages("planted-topic");
    let titles: Vec<_> = messages.iter().map(|m| m["title"].as_str().unwrap()).collect();
    assert_eq!(titles, ["Zoneward Bäckerei 备份: test", "Zoneward Bäckerei 备份: 1 new problem"]);
    assert!(messages[1]["message"].as_str().unwrap().contains("ZW-1401"), "{messages:?}");
}

#[test]
fn gotify_gets_the_request_that_apprise_makes() {
    let (b, server) = (bench(), Recorder::start());
    secret(&b, "planted-token");
    add(&b, 0, &format!("gotify {} --token-file secret", server.url("/below/")));
    let own = server.last();
    assert_eq!((&*own.line, &*own.headers["x-gotify-key"]), ("POST /below/message", "planted-token"));
    let Some(mut apprise) = python() else { return };
    let (title, body) = (own.json()["title"].clone(), own.json()["message"].clone());
    apprise.args([
        "-c",
        "from apprise.cli import main; main()",
        "-t",
        title.as_str().unwrap(),
        "-b",
        body.as_str().unwrap(),
    ]);
    apprise.arg(format!("gotify://{}/below/planted-token?priority=normal", server.address)).env("NO_PROXY", "*");
    let done = apprise.output().unwrap();
    assert!(done.status.success() && server.requests().len() == 2, "{}", text(&done));
    let parts = |r: super::servers::Request| {
        (r.json(), r.headers["x-gotify-key"].clone(), r.headers["content-type"].clone(), r.line)
    };
    assert_eq!(parts(own), parts(server.last()));
}

#[test]
fn a_timer_tells_a_webhook_and_a_ping_once_and_says_when_that_fails() {
    let (b, hook, monitor) = (bench(), Recorder::start(), Recorder::start());
    let key = b.json(&["notify", "add", "webhook", &hook.url("/planted-path")])["secret"].as_str().unwrap().to_owned();
    secret(&b, &monitor.url("/planted-uuid"));
    assert!(add(&b, 0, "ping --url-file secret").contains("only at the end of each backup"));
    let test = hook.last();
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes()), test.body.as_bytes());
    let tag: String = tag.as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(
        (&test.headers["x-zoneward-signature"], &test.json()["type"]),
        (&format!("sha256={tag}"), &json!("test"))
    );
    assert_eq!(fs::metadata(b.path("zone/secrets/notices.json")).unwrap().permissions().mode() & 0o777, 0o600);

    b.expect(0, &["backup"]);
    hook.status.store(500, Ordering::SeqCst);
    fail_backup(&b);
    b.says(0, &["status"], "zoneward notify test webhook");
    b.says(7, &["notify", "test", "webhook"], "500");
    b.says(0, &["notify", "ls"], "FAILING since");
    hook.status.store(200, Ordering::SeqCst);
    for _ in 0..2 {
        b.expect(4, &["backup"]);
    }
    b.write("src/file", "back");
    b.expect(0, &["backup"]);
    let states: Vec<_> = hook.told("backup-failed").into_iter().map(|told| told.0).collect();
    assert_eq!((states.first().unwrap().as_str(), states.last().unwrap().as_str()), ("new", "resolved"));
    assert_eq!(states.iter().filter(|state| *state != "still").count(), 2, "{states:?}");
    let pings: Vec<_> = monitor.requests().iter().map(|r| r.line.replace("POST /planted-uuid", "")).collect();
    assert_eq!(pings, ["", "", "/fail", ""]);
    assert!(!b.expect(0, &["status"]).contains("notify test"));
    assert!(hook.requests().iter().chain(&monitor.requests()).all(|r| !r.body.contains("planted")));

    hook.status.store(307, Ordering::SeqCst);
    b.says(7, &["notify", "test"], "not followed");
}

#[test]
fn a_command_gets_json_and_runs_only_where_it_is_allowed() {
    let b = bench();
    let (script, out) = (r#"cat >> "$0"; test -z "$ZONEWARD_PASSPHRASE""#, b.arg("planted-output"));
    b.expect(0, &["notify", "add", "command", "/bin/sh", "--", "-c", script, &out]);
    let got =
        || fs::read_to_string(&out).unwrap().lines().map(|l| serde_json::from_str(l).unwrap()).collect::<Vec<Value>>();
    assert_eq!(got()[0]["schema"], "zoneward.notice/1");
    assert!(add(&b, 7, "command /bin/false").contains("exited with code 1"));
    add(&b, 2, "command no-such-program");
    fs::remove_file(b.path("zone/allowed-commands")).unwrap();
    b.says(7, &["notify", "test"], "not allowed");
    assert_eq!(got().len(), 1);
}

#[test]
fn channels_are_replaced_and_removed_and_a_damaged_list_stops_no_backup() {
    let (b, server) = (bench(), Recorder::start());
    b.expect(1, &["notify", "test"]);
    for (code, rest) in [(0, "/a"), (0, "/a"), (0, "/b"), (0, "/c --name ping-2"), (2, "/d --name a/b")] {
        add(&b, code, &format!("ping {}", server.url(rest)));
    }
    add(&b, 2, &format!("ping http://ann:planted@{}/a", server.address));
    assert_eq!(names(&b), [json!("ping"), json!("ping-2")]);
    b.expect(0, &["notify", "remove", "ping"]);
    b.expect(1, &["notify", "remove", "ping"]);
    b.expect(0, &["notify", "test"]);
    assert_eq!((server.requests().len(), &*server.last().line), (5, "POST /c"));

    b.write("zone/secrets/notices.json", r#"{"channels": "planted"}"#);
    b.says(1, &["notify", "ls"], "ZW-2204");
    b.says(0, &["backup"], "no notification was sent");
    b.says(3, &["doctor"], "cannot send notifications");
}

#[test]
fn channels_come_back_with_a_recovery_and_tell_again_but_no_command_does() {
    let (b, hook) = (bench(), Recorder::start());
    add(&b, 0, &format!("webhook {}", hook.url("/planted-path")));
    add(&b, 0, "command /bin/true");
    b.expect(0, &["backup"]);
    let words = b.words();
    fs::remove_dir_all(b.path("zone")).unwrap();
    secret(&b, &words);
    let said = b.expect(0, &["--passphrase-file", "secret", "recover", "--target", "target", "--in-place"]);
    assert!(
        said.contains("restored notification channel webhook") && said.contains("channel command ran a command"),
        "{said}"
    );
    assert_eq!(names(&b), [json!("webhook")]);
    assert_eq!(fs::metadata(b.path("zone/secrets/notices.json")).unwrap().permissions().mode() & 0o777, 0o600);
    b.expect(0, &["backup"]);
    fail_backup(&b);
    assert_eq!((&*hook.last().line, hook.told("backup-failed").len()), ("POST /planted-path", 1));
}
