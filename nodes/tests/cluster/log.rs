//! The log of real processes: what must never stand in it, how much it says, and one request on its way through the
//! nodes.

use std::fs::{self, OpenOptions};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE};
use serde_json::Value;

use crate::support::{Running, first_line, start, until, words_in, write_credentials, zoneward};

const PASSPHRASE: &str = "plum orbit 4711 velvet";
const PASSWORD: &str = "planted-password-9136";
const FILE: &str = "planted-file-name-2207";

/// Homes in one folder. All that their processes write to standard error is kept, by home.
struct Site {
    dir: tempfile::TempDir,
    level: Option<&'static str>,
}

impl Site {
    fn new(level: Option<&'static str>) -> Self {
        let site = Self { dir: tempfile::tempdir().unwrap(), level };
        fs::create_dir(site.path("source")).unwrap();
        fs::write(site.path("source").join(FILE), "content").unwrap();
        site
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().canonicalize().unwrap().join(name)
    }

    fn command(&self, home: &str, args: &[&str]) -> Command {
        let log = OpenOptions::new().create(true).append(true).open(self.path(&format!("{home}.log"))).unwrap();
        let mut c = zoneward();
        c.args(args).env("ZONEWARD_HOME", self.path(home)).env("ZONEWARD_PASSPHRASE", PASSPHRASE);
        c.envs(self.level.map(|l| ("ZONEWARD_LOG", l)));
        c.current_dir(self.dir.path()).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(log);
        c
    }

    fn run(&self, code: i32, home: &str, args: &[&str]) -> String {
        let o = self.command(home, args).output().unwrap();
        assert_eq!(o.status.code(), Some(code), "{args:?}: {}", self.log(home));
        String::from_utf8(o.stdout).unwrap()
    }

    fn json(&self, home: &str, args: &[&str]) -> Value {
        serde_json::from_str(&self.run(0, home, &[&["--json"], args].concat())).unwrap()
    }

    fn up(&self, home: &str, more: &[&str]) -> (Running, Value) {
        start(self.command(home, &[&["--json", "up", "--listen", "127.0.0.1:0"], more].concat()))
    }

    fn log(&self, home: &str) -> String {
        // A line may be half written.
        String::from_utf8_lossy(&fs::read(self.path(&format!("{home}.log"))).unwrap()).into_owned()
    }
}

/// A secret as it is, in hex, and in base64 wherever it begins in what is encoded.
fn forms(secret: &[u8]) -> Vec<String> {
    let hex: String = secret.iter().map(|b| format!("{b:02x}")).collect();
    let mut all = vec![hex];
    all.extend(String::from_utf8(secret.to_vec()).ok());
    for shift in 0..3 {
        let bytes = [&vec![0; shift], secret].concat();
        // The digits at both ends also depend on what is beside it.
        let inner = (shift * 8).div_ceil(6)..bytes.len() * 8 / 6;
        all.extend([STANDARD.encode(&bytes), URL_SAFE.encode(&bytes)].map(|text| text[inner.clone()].to_owned()));
    }
    all
}

#[track_caller]
pub fn holds_no(log: &str, what: &str, secret: &[u8]) {
    let lower = log.to_lowercase();
    for form in forms(secret) {
        let found = log.find(&form).or_else(|| lower.find(&form));
        let line = found.map(|at| log[..at].lines().count());
        assert!(line.is_none(), "{what} is in line {line:?}");
    }
}

/// Asks a node's API to change something; answers the request's id.
fn add_source(api: &str, token: &str, path: &str) -> String {
    let body = serde_json::json!({"path": path}).to_string();
    let mut s = TcpStream::connect(api).unwrap();
    write!(
        s,
        "POST /api/v1/sources HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nAuthorization: Bearer {token}\r\n\
         Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    )
    .unwrap();
    let mut answer = String::new();
    s.read_to_string(&mut answer).unwrap();
    assert!(answer.starts_with("HTTP/1.1 201"), "{answer}");
    let id = answer.lines().find_map(|l| l.to_lowercase().strip_prefix("x-request-id: ").map(str::to_owned));
    id.unwrap().trim().to_owned()
}

/// The number that a line has in a field.
fn field(line: &str, name: &str) -> Option<u64> {
    let (_, rest) = line.split_once(&format!(" {name}="))?;
    rest.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()
}

#[test]
fn a_whole_log_holds_no_secret_and_leads_one_request_through_the_nodes() {
    let site = Site::new(Some("trace"));
    site.run(0, "first", &["init", "--target", "target", "--sector-min", "1MiB"]);
    site.run(2, "first", &["target", "add", &format!("s3://ann:{PASSWORD}@127.0.0.1:1/bucket")]);
    site.run(0, "first", &["backup", "source"]);

    // A target behind a token.
    let data = ["--data", "served"];
    let served = site.json("server", &[&["target", "token", "add", "--account", "ann"], &data[..]].concat());
    let served = served["token"].as_str().unwrap().to_owned();
    let listen = ["--json", "target", "serve", "--listen", "127.0.0.1:0", "--host", "127.0.0.1"];
    let (_server, serves) = start(site.command("server", &[&listen, &data[..]].concat()));
    let credentials = site.path("credentials");
    write_credentials(&credentials, &serde_json::json!({"token": served}));

    let (_first, up) = site.up("first", &["--api", "127.0.0.1:0"]);
    let url = serves["url"].as_str().unwrap();
    site.run(0, "first", &["target", "add", url, "--credentials-file", credentials.to_str().unwrap()]);
    site.run(0, "first", &["schedule", "set", "often", "--cron", "* * * * *"]);
    let invites = &mut site.command("first", &["--quiet", "node", "invite", "--name", "second"]);
    let (mut invites, invite) = first_line(invites);
    site.run(0, "second", &["join", invite.trim()]);
    assert!(invites.wait().unwrap().success());
    let (_second, _) = site.up("second", &["--api", "off"]);
    site.run(0, "first", &["backup"]);
    site.run(0, "second", &["restore", "latest", "--to", "out"]);

    // The answer has the request's id; with it the log has the revision, and that leads on.
    let token = site.json("first", &["token", "create", "--label", "test", "--scope", "admin"]);
    let token = token["token"].as_str().unwrap();
    fs::create_dir(site.path("more")).unwrap();
    let id = add_source(up["api"].as_str().unwrap(), token, site.path("more").to_str().unwrap());
    let found = |l: &&str| l.contains(&id) && l.contains("put_source");
    let revision = until("the request is logged with its revision", || {
        site.log("first").lines().find(found).and_then(|l| field(l, "revision"))
    });
    for home in ["first", "second"] {
        let is_it =
            |l: &str| l.contains("put_source") && l.contains("applied") && field(l, "revision") == Some(revision);
        until("each node applies it", || site.log(home).lines().any(is_it).then_some(()));
    }

    let log = [site.log("first"), site.log("second"), site.log("server")].concat();
    assert!(log.contains(" TRACE ") && log.contains(" DEBUG "));
    holds_no(&log, "the passphrase", PASSPHRASE.as_bytes());
    holds_no(&log, "the password in a URL", PASSWORD.as_bytes());
    holds_no(&log, "the invite", invite.trim().rsplit('-').next().unwrap().as_bytes());
    for token in [token, &served] {
        holds_no(&log, "a token", token.rsplit('_').next().unwrap().as_bytes());
    }
    for words in words_in(&site.path("first/recovery-kit.html")).split(' ').collect::<Vec<_>>().windows(3) {
        holds_no(&log, "the recovery words", words.join(" ").as_bytes());
    }
    let secret: Value = serde_json::from_slice(&fs::read(site.path("first/secrets/zone-secret")).unwrap()).unwrap();
    holds_no(&log, "the zone's secret", &STANDARD.decode(secret["secret"].as_str().unwrap()).unwrap());
    for line in log.lines().filter(|l| l.contains(FILE)) {
        assert!(!["ERROR", "WARN", "INFO"].contains(&line.split_whitespace().nth(1).unwrap_or_default()), "{line}");
    }
}

#[test]
fn a_backup_takes_few_lines_that_programs_can_read() {
    let site = Site::new(None);
    site.run(0, "home", &["init", "--target", "target", "--sector-min", "1MiB"]);
    assert_eq!(site.log("home").lines().filter(|l| l.contains(" INFO ")).count(), 0, "nobody asked for a log");
    let (up, _) = site.up("home", &["--api", "off", "--log-format", "json"]);
    let lines = |log: String| -> Vec<Value> { log.lines().filter_map(|l| serde_json::from_str(l).ok()).collect() };
    site.run(0, "home", &["backup", "source"]);
    let done = until("the checkpoint is logged", || {
        lines(site.log("home")).into_iter().find(|l| l["message"] == "checkpoint done")
    });
    drop(up);
    assert_eq!((&done["checkpoint"], &done["files"], &done["bytes"]), (&1.into(), &1.into(), &7.into()), "{done}");
    assert!(done["revision"].is_u64() && done["ms"].is_u64(), "{done}");
    let log = site.log("home");
    let all = lines(log.clone());
    assert!((3..=12).contains(&all.len()), "{log}");
    assert!(all.iter().all(|l| l["timestamp"].is_string() && l["level"].is_string()), "{log}");
    assert!(!log.contains(FILE), "{log}");
}

#[test]
fn the_log_names_an_audit_and_a_dead_node_but_nothing_from_before_a_join() {
    let site = Site::new(None);
    let logs = |home: &str, text: &str| until(text, || site.log(home).contains(text).then_some(()));
    site.run(0, "first", &["init", "--target", "target", "--sector-min", "1MiB"]);
    let _first = site.up("first", &["--api", "off"]);
    site.run(0, "first", &["backup", "source"]);
    logs("first", "checkpoint done");

    let invites = &mut site.command("first", &["--quiet", "node", "invite", "--name", "second"]);
    let (mut invites, invite) = first_line(invites);
    site.run(0, "second", &["join", invite.trim()]);
    assert!(invites.wait().unwrap().success());
    let second = site.up("second", &["--api", "off"]);
    site.run(0, "first", &["schedule", "audits", "--every", "2s"]);
    logs("first", "INFO audit found a copy whole");
    logs("second", "INFO audit found a copy whole");
    let log = site.log("second");
    assert!(log.contains("node joined") && !log.contains("checkpoint=1 "), "{log}");

    // On a busy machine the node may have been silent before, so only the last line about it counts.
    let ends_with = |text: &str| {
        let about_it = |l: &&str| l.contains(" answer") && l.contains("node=\"second\"");
        until(text, || site.log("first").lines().rfind(about_it)?.contains(text).then_some(()));
    };
    drop(second);
    ends_with("WARN node does not answer");
    let _second = site.up("second", &["--api", "off"]);
    ends_with("INFO node answers again");
}
