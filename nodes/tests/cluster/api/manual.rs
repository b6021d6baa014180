//! `docs/dev/api.md` is true: its commands run as they stand, its proxy works in nginx, and its table has every route.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::net::UnixStream;
use std::process::Command;

use super::{Daemon, bearer, parse};
use crate::support::{Running, program, text, until};

const PAGE: &str = include_str!("../../../../docs/dev/api.md");

/// The page's code blocks of one language, with the daemon's address.
fn blocks(d: &Daemon, language: &str) -> String {
    let all = PAGE.split("```").skip(1).step_by(2).map(|block| block.split_once('\n').unwrap());
    let all = all.inspect(|(l, _)| assert!(["sh", "nginx", "json", "text"].contains(l), "a block of kind {l:?}"));
    let code: String = all.filter(|(l, _)| *l == language).map(|(_, code)| code).collect();
    code.replace("127.0.0.1:7440", &d.api.to_string())
}

/// Whether these programs are installed.
fn has(programs: &[&str]) -> bool {
    let found = programs.iter().all(|p| Command::new(p).arg("-h").output().is_ok());
    if !found {
        zoneward_support::skip(format_args!("it needs {programs:?}"));
    }
    found
}

#[test]
fn every_command_of_the_page_works_as_it_is_pasted() {
    if !has(&["curl", "jq"]) {
        return;
    }
    let d = Daemon::new();
    let source = d.source("Documents");
    let bin = program().parent().unwrap().to_owned();
    let mut shell = Command::new("timeout");
    shell.args(["300", "bash", "-euo", "pipefail", "-c", &blocks(&d, "sh")]).env_clear();
    shell.env("PATH", format!("{}:{}", bin.display(), std::env::var("PATH").unwrap()));
    let done = shell.env("HOME", d.dir.path()).env("ZONEWARD_HOME", d.home()).output().unwrap();
    assert!(done.status.success() && !text(&done).contains("curl:"), "{}", text(&done));
    assert!(text(&done).contains(r#""paused":true"#), "{}", text(&done));
    let restored = d.dir.path().join(format!("restored{source}/file"));
    assert_eq!(fs::read(restored).unwrap(), b"the content of Documents");
}

#[test]
fn the_table_of_resources_has_exactly_the_served_paths() {
    let table = PAGE.split_once("## Resources").unwrap().1.split_once("\n## ").unwrap().0;
    let cells = table.lines().filter_map(|row| row.split('|').nth(1));
    let short = |path: &'static str| path.trim_start_matches("/api/v1");
    let listed: BTreeSet<_> = cells.flat_map(|c| c.split('`')).filter(|p| p.starts_with('/')).map(short).collect();
    assert_eq!(listed, zoneward_http::api::document()["paths"].as_object().unwrap().keys().map(|p| short(p)).collect());
}

#[test]
fn behind_the_pages_proxy_the_api_works_and_metrics_need_a_token() {
    let d = Daemon::new();
    for header in ["Forwarded", "X-Forwarded-For", "X-Real-IP", "Via"] {
        d.send("GET", "/metrics", &[(header, "192.0.2.1")], None).problem(401, 3002);
    }
    if !has(&["curl", "openssl", "nginx"]) {
        return;
    }
    let dir = d.dir.path().to_str().unwrap();
    let make = "req -x509 -newkey ed25519 -nodes -subj /CN=nas.example -keyout zoneward.key -out zoneward.crt";
    assert!(Command::new("openssl").args(make.split(' ')).current_dir(dir).output().unwrap().status.success());
    let (socket, conf) = (format!("{dir}/proxy.sock"), format!("{dir}/nginx.conf"));
    let site = blocks(&d, "nginx").replace("listen 443", &format!("listen unix:{socket}")).replace("/etc/nginx", dir);
    let temporary =
        ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|t| format!("{t}_temp_path {dir}/{t};")).concat();
    let http = format!("access_log off; gzip on; gzip_types application/json; {temporary} {site}");
    fs::write(
        &conf,
        format!("daemon off; master_process off; error_log stderr; pid {dir}/pid; events {{}} http {{ {http} }}"),
    )
    .unwrap();
    let mut nginx = Running(Command::new("nginx").args(["-c", &conf]).spawn().unwrap());
    until("nginx listens", || {
        assert!(nginx.try_wait().unwrap().is_none(), "nginx has ended");
        UnixStream::connect(&socket).ok()
    });
    let curl = |path: &str, more: &[&str]| {
        let mut c = Command::new("curl");
        c.args(["-sN", "--compressed", "--noproxy", "*", "--cacert", "zoneward.crt", "--unix-socket", &socket]);
        c.args(more).arg(format!("https://nas.example{path}")).current_dir(dir);
        c
    };
    let ask = |path: &str, more: &[&str]| parse(&curl(path, more).arg("-i").output().unwrap().stdout);
    let auth = format!("Authorization: {}", bearer(&d.token(&["admin"])));
    for prefix in ["", "/backup"] {
        ask(&format!("{prefix}/metrics"), &["-H", "X-Forwarded-For;"]).problem(401, 3002);
        assert_eq!(ask(&format!("{prefix}/metrics"), &["-H", &auth]).status, 200);
        let at = format!("{prefix}/api/v1/schedules/a%2Fb%20c");
        let made =
            ask(&at, &["-XPUT", "-H", &auth, "-H", "Content-Type: application/json", "-d", r#"{"cron": "0 3 * * *"}"#]);
        assert_eq!((made.status, made.header("location")), (201, Some(&*at)));
        let seen = format!("If-Match: {}", ask(&at, &["-H", &auth]).header("etag").unwrap());
        assert_eq!(ask(&at, &["-XDELETE", "-H", &auth, "-H", &seen]).status, 204);
        let events = &mut curl(&format!("{prefix}/api/v1/events"), &["-m", "120", "-H", &auth]);
        assert_eq!(crate::support::first_line(events).1, "retry: 3000\n");
    }
}
