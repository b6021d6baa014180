//! The table of acts and ways in `docs/dev/promises.md`. The NAS asks for each act on the laptop, where nobody has
//! consented. Each test then takes one way to those acts.

use std::fs;

use serde_json::{Value, json};

use crate::servers::{REDIS, Server};
use crate::shell::Shell;
use crate::support::{Running, Zone, exits, http, rest, start, text, until};

const NAS: usize = 0;
const LAPTOP: usize = 1;
const NEW: usize = 2;
const DATABASE: &str = "redis://main";

struct Asked {
    /// The laptop's daemon, and the address of its API.
    laptop: Option<(Running, String)>,
    zone: Zone,
    sh: Shell,
}

impl Asked {
    fn new() -> Option<Self> {
        let sh = REDIS.shell()?;
        let mut zone = Zone::new().apart();
        zone.join(LAPTOP, "laptop");
        zone.kill(LAPTOP);
        let up = ["--json", "up", "--listen", "127.0.0.1:0", "--api", "127.0.0.1:0"];
        let (daemon, told) = start(zone.command(LAPTOP, &up));
        let asked = Self { laptop: Some((daemon, told["api"].as_str().unwrap().into())), zone, sh };
        asked.prepare();
        Some(asked)
    }

    fn prepare(&self) {
        let zone = &self.zone;
        let [own, private, hooked, letters] = ["own", "private", "hooked", "letters"].map(|name| {
            fs::create_dir(zone.path(name)).unwrap();
            fs::write(zone.path(name).join("old"), name).unwrap();
            self.path(name)
        });
        let live = Server::filled(&self.sh, REDIS, "live");
        zone.ok(NAS, &["source", "add", DATABASE, "--from", &live.socket, "--auto-drill=no"]);
        zone.catch_up(LAPTOP, NAS);
        for args in [&[&*own][..], &[&hooked], &[&letters, "--write-only"]] {
            zone.ok(LAPTOP, &[&["source", "add"], args].concat());
        }
        zone.ok(NAS, &["backup"]);
        zone.ok(NAS, &["source", "add", &private, "--node", "laptop"]);
        zone.ok(NAS, &["source", "set", &hooked, "--before", &format!("touch {}", self.path("ran"))]);
        zone.ok(NAS, &["source", "set", DATABASE, "--node", "laptop"]);
        zone.ok(NAS, &["source", "set", &letters, "--zone-readable"]);
        until("the laptop knows all of it", || {
            let all = zone.json(LAPTOP, &["source", "ls"]);
            all["sources"].as_array().unwrap().iter().all(|source| source["write_only"] == false).then_some(())
        });
        for name in ["own", "private", "hooked", "letters"] {
            fs::write(zone.path(name).join("new.txt"), name).unwrap();
        }
    }

    fn path(&self, name: &str) -> String {
        self.zone.path(name).to_str().unwrap().to_owned()
    }

    fn nas(&self) -> Value {
        self.zone.nodes(NAS).into_iter().find(|node| node["this"] == true).unwrap()
    }

    fn api(&self) -> &str {
        &self.laptop.as_ref().unwrap().1
    }

    /// Waits for a backup of the folder that is allowed. No other one was read, and no command has run.
    #[track_caller]
    fn only_the_allowed_is_read(&self, node: usize) {
        let found = until("the allowed folder is stored", || {
            let found = String::from_utf8_lossy(&self.zone.run(node, &["find", "new.txt"]).stdout).into_owned();
            found.contains("own/new.txt").then_some(found)
        });
        assert!(
            ["private/", "hooked/", "letters/", "decoy/", "diary/"].iter().all(|name| !found.contains(name)),
            "{found}"
        );
        assert!(!self.zone.path("ran").exists());
    }

    fn drill(&self, node: usize) -> Value {
        self.zone.json(node, &["status"])["databases"][0]["drill"].clone()
    }

    /// `check --drill` passes the database over.
    #[track_caller]
    fn no_drill_is_begun(&self, node: usize) {
        let said = text(&self.zone.run(node, &["check", "--drill"]));
        assert!(said.contains("has not been allowed on") && self.drill(node)["proven"].is_null(), "{said}");
    }

    /// Both devices are lost, and a new one takes their place.
    fn burn_and_recover(&mut self) {
        // The target learns of all changes with a backup.
        self.backup_refuses(NAS);
        self.laptop = None;
        self.zone.kill(NAS);
        let words = crate::support::words_in(&self.zone.home(NAS).join("recovery-kit.html"));
        let recover = ["recover", "--target", &self.path("target"), "--state-only"];
        exits(0, self.zone.command(NEW, &recover).env("ZONEWARD_PASSPHRASE", words));
        self.zone.ok(NEW, &["recover", "--finish"]);
    }

    /// A backup that is typed without names refuses each of the four with its own error.
    #[track_caller]
    fn backup_refuses(&self, node: usize) {
        let said = text(&self.zone.run(node, &["backup"]));
        assert!(["ZW-1418", "ZW-1412", "ZW-1419", DATABASE].iter().all(|words| said.contains(words)), "{said}");
    }
}

#[test]
fn a_command_without_names_consents_to_nothing() {
    let Some(asked) = Asked::new() else { return };
    asked.backup_refuses(LAPTOP);
    asked.only_the_allowed_is_read(LAPTOP);
    asked.no_drill_is_begun(LAPTOP);
}

#[test]
fn a_call_of_another_device_consents_to_nothing() {
    let Some(asked) = Asked::new() else { return };
    asked.backup_refuses(NAS);
    asked.only_the_allowed_is_read(NAS);
}

#[test]
fn a_request_over_rest_consents_to_nothing() {
    let Some(asked) = Asked::new() else { return };
    let token = |node| asked.zone.json(node, &["token", "create", "--label", "t", "--scope", "admin"])["token"].clone();
    let [foreign, own] = [NAS, LAPTOP].map(token);
    let post = |token: &Value, route: &str, body: Value| {
        rest(asked.api(), token.as_str().unwrap(), &format!("POST /api/v1/{route}"), &body.to_string())
    };
    assert_eq!(post(&own, "checkpoints", json!({})).0, 202);
    asked.only_the_allowed_is_read(LAPTOP);
    let (status, said) = post(&foreign, "restores", json!({"checkpoint": "latest", "to": asked.path("system")}));
    assert!(status == 422 && !asked.zone.path("system").exists(), "{said}");
}

#[test]
fn a_button_of_the_console_consents_to_nothing() {
    let Some(asked) = Asked::new() else { return };
    let form = |cookie: &str, path: &str, body: &str| {
        let headers = ["Accept: text/html", "Sec-Fetch-Site: same-origin", &format!("Cookie: {cookie}")];
        let (head, page) = http(asked.api(), &format!("POST {path}"), &headers, body);
        assert!(head.starts_with("HTTP/1.1 303"), "{head}{page}");
        head
    };
    let code = asked.zone.json(LAPTOP, &["ui"])["code"].clone();
    let signed_in = form("", "/login", &format!("secret={}", code.as_str().unwrap()));
    let cookie = signed_in.split_once("set-cookie: ").unwrap().1.split(';').next().unwrap();
    form(cookie, "/backups", "");
    asked.only_the_allowed_is_read(LAPTOP);
    let sources = asked.zone.json(LAPTOP, &["source", "ls"]);
    let database = sources["sources"].as_array().unwrap().iter().find(|source| source["path"] == DATABASE).unwrap();
    for action in ["drill", "start", "load"] {
        let head =
            form(cookie, &format!("/sources/{}/jobs", database["id"].as_str().unwrap()), &format!("action={action}"));
        let job = format!("GET {}", head.split_once("location: ../..").unwrap().1.lines().next().unwrap());
        until("the refusal", || {
            let (_, page) = http(asked.api(), &job, &["Accept: text/html", &format!("Cookie: {cookie}")], "");
            page.to_lowercase().contains("has not been allowed on").then_some(())
        });
    }
    assert!(asked.drill(LAPTOP)["proven"].is_null());
}

#[test]
fn a_schedule_consents_to_nothing() {
    let Some(asked) = Asked::new() else { return };
    asked.zone.ok(NAS, &["schedule", "set", "backups", "--cron", "* * * * *", "--idle-wait", "0"]);
    asked.zone.ok(NAS, &["schedule", "set", "drills", "--cron", "* * * * *", "--kind", "drill", "--node", "laptop"]);
    asked.only_the_allowed_is_read(NAS);
    let drill = until("a drill", || Some(asked.drill(NAS)).filter(|drill| drill["passed"] == false));
    assert!(drill["proven"].is_null(), "{drill}");
    let status = asked.zone.json(NAS, &["status"]);
    let failed = status["troubles"].as_array().unwrap().iter().find(|issue| issue["kind"] == "drill-failed");
    assert!(failed.unwrap().to_string().contains("has not been allowed on"), "{status}");
}

#[test]
fn drills_that_another_device_switches_on_consent_to_nothing() {
    let Some(asked) = Asked::new() else { return };
    asked.zone.ok(NAS, &["source", "set", DATABASE, "--auto-drill"]);
    let issue = until("the refusal", || {
        let status = asked.zone.json(NAS, &["status"]);
        status["troubles"].as_array().unwrap().iter().find(|issue| issue["kind"] == "drill-not-run").cloned()
    });
    assert!(issue.to_string().contains("has not been allowed on") && asked.drill(NAS).is_null(), "{issue}");
}

#[test]
fn a_offline_backup_and_its_adoption_consent_to_nothing() {
    let Some(mut asked) = Asked::new() else { return };
    let address = asked.nas()["address"].clone();
    asked.zone.kill(NAS);
    asked.backup_refuses(LAPTOP);
    asked.zone.start_at(NAS, address.as_str().unwrap());
    asked.only_the_allowed_is_read(NAS);
    asked.backup_refuses(LAPTOP);
    asked.no_drill_is_begun(LAPTOP);
}

#[test]
fn a_recovery_consents_only_to_folders_as_they_were_stored() {
    let Some(mut asked) = Asked::new() else { return };
    // The NAS stores a folder of its own, and gives that to the laptop. Another one becomes write-only without a
    // change.
    let [decoy, diary] = ["decoy", "diary"].map(|name| asked.path(name));
    for (node, folder) in [(NAS, &decoy), (LAPTOP, &diary)] {
        fs::create_dir(folder).unwrap();
        fs::write(format!("{folder}/old"), "old").unwrap();
        asked.zone.ok(node, &["backup", folder]);
    }
    let is_write_only = |node| asked.zone.json(node, &["source", "ls"]).to_string().contains(r#""write_only":true"#);
    asked.zone.ok(LAPTOP, &["source", "set", &diary, "--write-only"]);
    until("the NAS knows of it", || is_write_only(NAS).then_some(()));
    asked.zone.ok(NAS, &["source", "set", &diary, "--zone-readable"]);
    asked.zone.ok(NAS, &["source", "set", &decoy, "--node", "laptop"]);
    for folder in [decoy, diary] {
        fs::write(format!("{folder}/new.txt"), "new").unwrap();
    }
    asked.burn_and_recover();
    asked.backup_refuses(NEW);
    asked.only_the_allowed_is_read(NEW);
    asked.no_drill_is_begun(NEW);
}

#[test]
fn the_list_after_a_fire_consents_only_to_what_the_lost_device_signed() {
    let Some(mut asked) = Asked::new() else { return };
    asked.burn_and_recover();
    let said = text(&asked.zone.run(NEW, &["recover", "--rest", "--yes"]));
    assert!(!said.contains(&format!("load {DATABASE}")), "{said}");
    let status = text(&asked.zone.run(NEW, &["status"]));
    assert!(status.contains(&format!("{DATABASE} is not yet restored, and was not signed")), "{status}");
    asked.backup_refuses(NEW);
    asked.only_the_allowed_is_read(NEW);
    // The NAS has made its only backup, and the laptop has lost it.
    asked.zone.ok(NEW, &["source", "allow", DATABASE]);
    let said = text(&asked.zone.run(NEW, &["recover", "--rest", DATABASE]));
    assert!(said.contains("Its backup may come from another node"), "{said}");
}

#[test]
fn an_import_consents_to_nothing() {
    let Some(asked) = Asked::new() else { return };
    let decoy = asked.path("decoy");
    let old = asked.path("2020-01-01");
    for (folder, file) in [(&decoy, "new.txt"), (&old, "letter")] {
        fs::create_dir(folder).unwrap();
        fs::write(format!("{folder}/{file}"), "text").unwrap();
    }
    asked.zone.ok(LAPTOP, &["source", "import", &decoy, &old, "--apply"]);
    asked.zone.catch_up(NAS, LAPTOP);
    asked.zone.ok(NAS, &["source", "add", &decoy, "--node", "laptop"]);
    asked.backup_refuses(NAS);
    asked.only_the_allowed_is_read(NAS);
}
