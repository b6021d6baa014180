//! A database over REST alone: found, added, drilled, loaded and started.

use std::path::Path;

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::servers::{POSTGRES, Server};
use crate::shell::{Shell, signal};
use crate::support::{rest, start, until};

struct Client<'a> {
    api: &'a str,
    token: String,
}

impl<'a> Client<'a> {
    fn new(sh: &Shell, api: &'a str, options: &[&str]) -> Self {
        let made = sh.json(&[&["token", "create", "--scope", "admin", "--label"], options].concat());
        Self { api, token: made["token"].as_str().unwrap().into() }
    }

    #[track_caller]
    fn send(&self, wanted: u16, request: &str, body: &Value) -> Value {
        let (status, answer) = rest(self.api, &self.token, &request.replacen(' ', " /api/v1/", 1), &body.to_string());
        assert_eq!(status, wanted, "{request}: {answer}");
        serde_json::from_str(&answer).unwrap()
    }

    fn get(&self, route: &str) -> Value {
        let whole =
            || Some(rest(self.api, &self.token, &format!("GET /api/v1/{route}"), "")).filter(|answer| answer.0 == 200);
        serde_json::from_str(&until(route, whole).1).unwrap()
    }

    /// Begins a job, and waits until it has this state.
    fn job(&self, source: &str, request: &Value, wanted: &str) -> Value {
        let route = format!("jobs/{}", self.send(202, &format!("POST {source}/jobs"), request)["id"].as_str().unwrap());
        let job = until("the job's end", || Some(self.get(&route)).filter(|job| job["state"] != "running"));
        assert_eq!(job["state"], wanted, "{job}");
        job
    }
}

#[test]
fn a_found_server_is_added_and_its_table_comes_back_from_before_the_largest_change() {
    let Some(sh) = POSTGRES.shell() else { return };
    let live = Server::filled(&sh, POSTGRES, "live");
    live.types("sql postgres \"alter system set max_slot_wal_keep_size = '1GB'; select pg_reload_conf()\"");
    let (mut daemon, told) = start(sh.command(&["--json", "up", "--listen", "127.0.0.1:0", "--api", "127.0.0.1:0"]));
    let api = told["api"].as_str().unwrap();
    let plain = Client::new(&sh, api, &["plain"]);
    let own = Client::new(&sh, api, &["own", "--setup"]);

    let chosen = json!({"id": live.socket});
    let is_found =
        || own.get("applications")["items"].as_array().unwrap().iter().any(|found| found["id"] == live.socket);
    assert!(is_found());
    plain.send(403, "POST applications", &chosen);
    own.send(404, "POST applications", &json!({"id": sh.arg("other/.s.PGSQL.5432")}));
    let added = own.send(201, "POST applications", &chosen);
    assert!(!is_found());
    let source = &format!("sources/{}", added["id"].as_str().unwrap());
    let name = added["path"].as_str().unwrap();
    sh.expect(0, &["source", "set", name, "--auto-drill=no"]);
    sh.expect(0, &["backup"]);
    assert_eq!(own.get(&format!("{source}/databases"))["databases"]["shop"], json!(["public.buyers", "public.orders"]));
    plain.send(403, &format!("POST {source}/jobs"), &json!({"action": "drill"}));
    assert_eq!(own.job(source, &json!({"action": "drill"}), "done")["result"]["count"], 2);
    own.job(source, &json!({"action": "load", "database": "shop"}), "failed");
    own.job(source, &json!({"action": "add_mirror", "to": sh.arg("mirror")}), "failed");

    sh.expect(0, &["source", "set", name, "--continuous"]);
    sh.expect(0, &["backup"]);
    let changes = |from: jiff::Timestamp| own.get(&format!("{source}/changes?from={from}"));
    let covered = || {
        let now = jiff::Timestamp::now();
        let end = || changes(now)["covered"].as_array()?.last()?["until"].as_str()?.parse::<jiff::Timestamp>().ok();
        until("this time is covered", || end().filter(|end| *end > now))
    };
    let good = live.types("sql shop \"insert into orders(s) values ('in no backup')\"; orders shop");
    let since = covered();
    live.types("sql shop \"update orders set s = 'mistake'\"");
    covered();
    let line = changes(since);
    let largest = line["changes"].as_array().unwrap().iter().max_by_key(|change| change["log_bytes"].as_u64()).unwrap();
    let load =
        json!({"action": "load", "on": largest["before"], "database": "shop", "table": "orders", "new_name": "old"});
    assert_eq!(own.job(source, &load, "done")["result"]["names"], json!(["old"]));
    assert_eq!(live.types("orders old"), good);
    assert_ne!(live.types("orders shop"), good);

    let request = json!({"action": "start", "on": "1"});
    let copy = own.job(source, &request, "ready");
    assert_eq!(own.job(source, &request, "ready")["id"], copy["id"]);
    plain.send(403, &format!("DELETE jobs/{}", copy["id"].as_str().unwrap()), &json!({}));
    let socket = copy["result"]["names"][0].as_str().unwrap();
    assert_eq!(sh.types(&POSTGRES.lines(socket, "tables shop")), "2");
    if rustix::process::geteuid().is_root() {
        assert_eq!(sh.types(&format!("stat -c %U {socket}")), "UNKNOWN", "the copy has a user of its own");
    }
    signal(daemon.id(), Signal::TERM);
    assert!(daemon.wait().unwrap().success() && !Path::new(socket).parent().unwrap().exists());
}
