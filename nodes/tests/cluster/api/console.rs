//! The way into the console, without a browser. `nodes/tests/browser/` has the steps of a person.

use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, TcpStream};

use serde_json::Value;

use super::{Answer, Daemon, bearer, command};
use crate::support::{LIMIT, Terminal, files_below, start, text, until};

const PAGE: (&str, &str) = ("Accept", "text/html");
const PASSWORD: &str = "password=walnut+ferry&again=walnut+ferry";

impl Daemon {
    fn ui(&self) -> Value {
        serde_json::from_slice(&self.run(&["ui", "--json"]).stdout).unwrap()
    }

    /// Posts a form as a page of the console does. 429 is an answer too.
    pub(super) fn form(&self, cookie: &str, path: &str, body: &str) -> Answer {
        let own = "Host: localhost\r\nConnection: close\r\nAccept: text/html\r\nSec-Fetch-Site: same-origin";
        let len = body.len();
        self.raw(
            format!("POST {path} HTTP/1.1\r\n{own}\r\nCookie: {cookie}\r\nContent-Length: {len}\r\n\r\n{body}")
                .as_bytes(),
        )
    }

    pub(super) fn enter(&self, secret: &str) -> Answer {
        self.form("", "/login", &format!("secret={secret}"))
    }

    /// Signs in with a new code, and returns the cookie.
    pub(super) fn cookie(&self) -> String {
        cookie_of(&self.enter(self.ui()["code"].as_str().unwrap()))
    }

    pub(super) fn page(&self, cookie: &str, path: &str) -> Answer {
        self.send("GET", path, &[PAGE, ("Cookie", cookie)], None)
    }

    /// Starts the daemon of this state directory again after `kill -9`, with further options. Returns what `up` printed
    /// too.
    fn again(self, options: &[&str]) -> (Self, Value) {
        self.again_after(|| (), options)
    }

    pub(super) fn again_after(self, meanwhile: impl FnOnce(), options: &[&str]) -> (Self, Value) {
        let (dir, home) = (self.dir.clone(), self.home);
        drop(self);
        meanwhile();
        let args = [&["--json", "up", "--listen", "127.0.0.1:0", "--api", "127.0.0.1:0"], options].concat();
        let (up, told) = start(command(&dir.path().join(home), &args));
        (Self { _up: up, dir, home, api: told["api"].as_str().unwrap().parse().unwrap() }, told)
    }
}

#[track_caller]
pub(super) fn cookie_of(answer: &Answer) -> String {
    answer.header("set-cookie").expect("no cookie").split(';').next().unwrap().to_owned()
}

pub(super) fn led_to(answer: &Answer) -> (u16, &str) {
    (answer.status, answer.header("location").unwrap_or_default())
}

pub(super) fn says(answer: &Answer, words: &str) -> bool {
    String::from_utf8_lossy(&answer.body).contains(words)
}

#[test]
fn a_cookie_opens_nothing_of_the_api_and_a_token_no_page() {
    let d = Daemon::new();
    let (cookie, token) = (d.cookie(), bearer(&d.token(&["admin"])));
    assert_eq!(d.page(&cookie, "/browsers").status, 200);
    d.page(&cookie, "/api/v1/zone").problem(401, 3002);
    d.page(&cookie, "/api/v1/nothing").problem(404, 3004);
    d.send("GET", "/metrics", &[PAGE, ("Cookie", &cookie), ("Via", "proxy")], None).problem(401, 3002);
    for spelled in ["/%61pi/v1/zone", "/%6Detrics", "//api/v1/zone", "/assets/../api/v1/zone"] {
        assert_eq!(d.page(&cookie, spelled).status, 404, "{spelled}");
    }
    let by_token = d.send("GET", "/browsers?a=b", &[PAGE, ("Authorization", &token)], None);
    assert_eq!(led_to(&by_token), (303, "./login?next=browsers%3Fa%3Db"));
    // Programs get what they got before there were pages.
    for path in ["/", "/browsers", "/nothing"] {
        d.send("GET", path, &[("Accept", "*/*")], None).problem(404, 3004);
        d.send("POST", path, &[("Authorization", &token)], Some("{}")).problem(404, 3004);
    }
    assert_eq!(d.page("", "/nothing").status, 404);
}

#[test]
fn the_page_of_a_device_shows_the_commit_of_its_program() {
    let d = Daemon::new();
    let banner = text(&d.run(&["--version"]));
    let commit = banner.split(['(', ')']).nth(1).expect(&banner);
    let listed: Value = serde_json::from_slice(&d.run(&["--json", "node", "ls"]).stdout).unwrap();
    let page = d.page(&d.cookie(), &format!("/devices/{}", listed["nodes"][0]["id"].as_str().unwrap()));
    let page = String::from_utf8_lossy(&page.body);
    let release = page.split_once("<dt>Release</dt>").and_then(|(_, rest)| rest.split_once("</dd>")).expect(&page).0;
    assert!(release.contains(env!("CARGO_PKG_VERSION")) && release.contains(commit), "{release}");
    assert!(text(&d.run(&["node", "ls"])).contains(commit));
}

#[test]
fn an_open_page_has_the_newest_backup_indexed_before_anybody_searches() {
    let d = Daemon::new();
    let indexes = || {
        let all = files_below(&d.home().join("catalogs"));
        all.iter().filter(|file| file.extension().is_some_and(|e| e == "idx")).count()
    };
    let cookie = d.cookie();
    for (made, name) in ["a", "b"].into_iter().enumerate() {
        d.ok(&["backup", &d.source(name)]);
        assert_eq!(indexes(), made, "a backup makes no index");
        until("the index is there", || (d.page(&cookie, "/").status == 200 && indexes() > made).then_some(()));
    }
}

#[test]
fn init_gives_a_terminal_a_link_that_works_once_up_runs() {
    let dir = tempfile::tempdir().unwrap();
    // No other test has this address, so its port stays free.
    let address = format!("{}:7440", Ipv4Addr::from(127 << 24 | 1 << 23 | std::process::id()));
    let init = |home: &str| {
        let mut init = command(&dir.path().join(home), &["init"]);
        init.env("ZONEWARD_API", &address);
        init
    };
    let logged = text(&init("logged").output().unwrap());
    assert!(logged.contains("Next steps:") && !logged.contains("code="), "{logged}");
    let mut terminal = Terminal::start(init("home"));
    let code = terminal.between(&format!("http://{address}/login?code="), "\r");
    assert_eq!(terminal.exit_code(), Some(0));

    let up = ["--json", "up", "--listen", "127.0.0.1:0", "--api", &address];
    let (up, _) = start(command(&dir.path().join("home"), &up));
    let d = Daemon { _up: up, dir: dir.into(), home: "home", api: address.parse().unwrap() };
    assert_eq!(d.enter(&code).status, 303);
    assert!(says(&d.enter(&code), "already used"));

    // Whoever has the address would get the code.
    let mut other = command(&d.dir.path().join("other"), &["init"]);
    other.env("ZONEWARD_API", &address);
    assert!(!Terminal::start(other).between("zone", "Next steps:").contains("code="));
}

#[test]
fn a_link_signs_one_browser_in_until_it_is_signed_out() {
    let d = Daemon::new();
    let code = d.ui()["code"].as_str().unwrap().to_owned();
    let link = format!("/login?code={code}");
    assert!(says(&d.page("", &link), &code), "a preview uses nothing up");
    let entered = d.form("", "/login?next=//other.example", &format!("secret={code}"));
    assert_eq!(led_to(&entered), (303, "./"));
    assert!(entered.header("set-cookie").unwrap().ends_with("HttpOnly; SameSite=Lax"));
    assert!(says(&d.page("", &link), "already used") && says(&d.enter(&code), "already used"));
    assert_eq!(d.enter("").status, 403);

    let (cookie, (d, _)) = (cookie_of(&entered), d.again(&[]));
    let mut stream = TcpStream::connect(d.api).unwrap();
    stream.set_read_timeout(Some(LIMIT)).unwrap();
    write!(stream, "GET /live HTTP/1.1\r\nHost: localhost\r\nCookie: {cookie}\r\n\r\n").unwrap();
    let mut events = BufReader::new(stream).lines().map(Result::unwrap).filter(|line| line.starts_with("data:"));
    assert_eq!(events.next().unwrap(), "data: look");
    let token = d.token(&["admin"]);
    assert_eq!(events.next().unwrap(), "data: look");
    let at =
        format!("/api/v1/browsers/{}", d.get(&token, "/api/v1/browsers").ok(200)["items"][0]["id"].as_str().unwrap());
    assert_eq!(d.change("DELETE", &token, &at, "", None).status, 204);
    assert_eq!(events.last().unwrap(), "data: out");
    let (d, _) = d.again(&[]);
    assert_eq!(d.page(&cookie, "/browsers").status, 303);
}

#[test]
fn failures_of_forms_are_pages_with_the_consoles_headers() {
    let d = Daemon::new();
    let cookie = d.cookie();
    let foreign = d.send("POST", "/browsers", &[("Cookie", &cookie), ("Sec-Fetch-Site", "same-site")], Some(PASSWORD));
    for (answer, status, number) in [
        (foreign, 403, "ZW-3020"),
        (d.form(&cookie, "/browsers/0/out", ""), 404, "ZW-3004"),
        (d.enter(&"x".repeat(5000)), 413, "ZW-3008"),
        (d.send("DELETE", "/browsers", &[("Cookie", &cookie)], None), 405, "ZW-3005"),
    ] {
        assert_eq!((answer.status, answer.header("content-type")), (status, Some("text/html; charset=utf-8")));
        assert!(says(&answer, number), "{number}");
        assert!(answer.header("content-security-policy").unwrap().contains("script-src 'self'"));
        assert_eq!(answer.header("cache-control"), Some("no-store"));
    }
    assert_eq!(led_to(&d.form("", "/browsers", PASSWORD)), (303, "./login?unsent"));
    assert_eq!(d.enter("walnut+ferry").status, 403, "neither form set the password");
}

#[test]
fn wrong_passwords_must_wait_and_a_code_still_works() {
    let d = Daemon::new();
    let cookie = d.cookie();
    assert_eq!(d.form(&cookie, "/browsers", "password=short&again=short").status, 422);
    assert!(says(&d.form(&cookie, "/browsers", "password=password12345&again=password12345"), "too easy to guess"));
    assert_eq!(d.form(&cookie, "/browsers", PASSWORD).status, 303);
    assert_eq!(d.form(&cookie, "/browsers/lock", "").status, 303);
    assert!(!std::fs::read_to_string(d.home().join("secrets/console.json")).unwrap().contains("walnut"));
    let (d, _) = d.again(&[]);
    assert_eq!(d.page(&cookie, "/browsers").status, 303, "a restart opens no lock");
    let by_password = cookie_of(&d.enter("walnut+ferry"));
    assert_eq!([(); 6].map(|()| d.enter("wrong+again").status), [403, 403, 403, 403, 403, 429]);
    assert_eq!(d.enter("walnut+ferry").status, 429);
    assert_eq!(d.form(&d.cookie(), "/browsers/no-password", "").status, 303);
    assert_eq!([&cookie, &by_password].map(|old| d.page(old, "/browsers").status), [303, 303]);
}

#[test]
fn only_named_hosts_are_answered_and_they_never_count_as_this_device() {
    let (d, told) = Daemon::new().again(&["--host", "Backup.Example.org"]);
    assert_eq!((&told["console"], &told["tls"]), (&format!("http://{}/", d.api).into(), &Value::Null));
    let ask =
        |host, path| d.raw(format!("GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n").as_bytes());
    assert_eq!(ask("backup.example.org:8443", "/login").status, 200);
    ask("backup.example.org", "/metrics").problem(401, 3002);
    ask("other.example.org", "/login").problem(421, 3014);
    assert!(text(&d.run(&["ui", "--phone"])).contains("ZW-3022"));

    let (dir, home) = (d.dir.clone(), d.home());
    drop(d);
    let missing = dir.path().join("missing.pem");
    let missing = missing.to_str().unwrap();
    for (args, number) in [
        (&["ui"][..], "no daemon is running"),
        (&["up", "--api", "off", "--host", "https://backup.example.org"], "ZW-3024"),
        (&["up", "--api", "off", "--tls", "7443"], "ZW-3102"),
        (&["up", "--api", "off", "--tls", "127.0.0.1:0", "--tls-cert", missing, "--tls-key", missing], "ZW-3023"),
    ] {
        let said = text(&command(&home, args).output().unwrap());
        assert!(said.contains(number), "{args:?}: {said}");
    }
}
