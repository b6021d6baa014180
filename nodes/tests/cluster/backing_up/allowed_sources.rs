//! A device reads for the zone only the paths that somebody allowed on it.

use std::fs;
use std::os::unix::fs::symlink;
use std::process::Command;

use serde_json::{Value, json};

use crate::support::{Disk, Zone, exits, rest, start, text, until};

const NAS: usize = 0;
const LAPTOP: usize = 1;

fn two_devices() -> Zone {
    let mut zone = Zone::new().apart();
    zone.join(LAPTOP, "laptop");
    zone
}

/// Makes a folder with one file, which has the folder's name.
fn folder(zone: &Zone, name: &str) -> String {
    let dir = zone.path(name);
    fs::create_dir_all(&dir).unwrap();
    fs::write(dir.join(format!("{}.txt", dir.file_name().unwrap().display())), name).unwrap();
    dir.to_str().unwrap().to_owned()
}

fn is_stored(zone: &Zone, name: &str) -> bool {
    String::from_utf8_lossy(&zone.run(NAS, &["find", &format!("{name}.txt")]).stdout).contains(&format!("/{name}.txt"))
}

/// Asks for a backup of a source on the NAS, and expects the laptop to refuse it.
#[track_caller]
fn is_refused(zone: &Zone, source: &str) {
    zone.fails(NAS, &["backup", source, "--node", "laptop", "--copies", "1"], 4, "ZW-1418");
}

fn allowed_here(zone: &Zone, node: usize, path: &str) -> Value {
    until("the node knows the source", || {
        let all = zone.json(node, &["source", "ls"]);
        all["sources"].as_array().unwrap().iter().find(|s| s["path"] == path).map(|s| s["allowed_here"].clone())
    })
}

#[test]
fn a_source_that_another_device_adds_is_read_only_while_it_is_allowed() {
    let zone = two_devices();
    let (private, own) = (folder(&zone, "private"), folder(&zone, "own"));
    zone.ok(LAPTOP, &["source", "add", &own, "--copies", "1"]);
    let said = zone.ok(NAS, &["source", "add", &private, "--node", "laptop", "--copies", "1"]);
    assert!(said.contains("on laptop") && said.contains(&format!("zoneward source allow {private}")), "{said}");
    assert_eq!(
        (allowed_here(&zone, LAPTOP, &private), allowed_here(&zone, NAS, &private)),
        (json!(false), Value::Null)
    );
    // Neither a change of settings nor a dry run on the laptop allows it.
    zone.ok(LAPTOP, &["source", "set", &private, "--priority", "3"]);
    zone.ok(LAPTOP, &["backup", &private, "--dry-run"]);
    let o = zone.run(NAS, &["backup"]);
    assert!(!o.status.success() && text(&o).contains("ZW-1418"), "{}", text(&o));
    assert!(is_stored(&zone, "own") && !is_stored(&zone, "private"));
    assert!(zone.ok(NAS, &["status"]).contains(&format!("{private} has not been allowed on laptop")));

    zone.ok(LAPTOP, &["source", "allow", &private]);
    zone.ok(NAS, &["backup"]);
    assert!(is_stored(&zone, "private"));
    zone.ok(LAPTOP, &["source", "disallow", &private]);
    is_refused(&zone, &private);
    assert_eq!(zone.run(LAPTOP, &["source", "disallow", &private]).status.code(), Some(1));
}

#[test]
fn no_link_or_dfs_name_leads_out_of_an_allowed_folder() {
    let mut zone = Zone::new().apart();
    let (private, open, inner) = (folder(&zone, "private"), folder(&zone, "open"), folder(&zone, "open/inner"));
    let (code, mut stays) = zone.invite(NAS, "laptop", &[]);
    zone.ok(LAPTOP, &["join", &code, "--allow", &open]);
    assert!(stays.wait().unwrap().success());
    zone.start(LAPTOP);
    zone.ok(NAS, &["backup", &inner, "--node", "laptop", "--copies", "1"]);
    symlink(&private, zone.path("open/link")).unwrap();
    for path in [format!("{open}/link"), format!("{open}/../private"), folder(&zone, "opener")] {
        is_refused(&zone, &path);
    }
    zone.ok(NAS, &["dfs", "map", "media", &open, "--node", "laptop"]);
    zone.ok(NAS, &["backup", "dfs://media", "--copies", "1"]);
    zone.ok(NAS, &["dfs", "map", "media", &private, "--node", "laptop"]);
    is_refused(&zone, "dfs://media");
    // A script on the laptop that names the source does not allow its new place.
    assert_eq!(zone.run(LAPTOP, &["backup", "dfs://media"]).status.code(), Some(4));
    assert!(is_stored(&zone, "inner") && is_stored(&zone, "open") && !is_stored(&zone, "private"));
}

#[test]
fn only_a_token_of_this_device_allows_a_source_over_the_api() {
    let mut zone = two_devices();
    let token = |node| zone.json(node, &["token", "create", "--label", "t", "--scope", "admin"])["token"].clone();
    let (foreign, own) = (token(NAS), token(LAPTOP));
    zone.kill(LAPTOP);
    let (_up, told) = start(zone.command(LAPTOP, &["--json", "up", "--listen", "127.0.0.1:0", "--api", "127.0.0.1:0"]));
    for (token, name, allowed) in [(foreign, "private", false), (own, "open", true)] {
        let (api, path) = (told["api"].as_str().unwrap(), folder(&zone, name));
        let body = json!({"path": path, "copies": 1}).to_string();
        let made = until("the laptop has found the NAS", || {
            let (status, made) = rest(api, token.as_str().unwrap(), "POST /api/v1/sources", &body);
            (status == 201).then_some(made)
        });
        assert_eq!(made.contains("zoneward source allow"), !allowed, "{made}");
        assert_eq!(allowed_here(&zone, LAPTOP, &path), allowed);
    }
}

#[test]
fn a_token_of_another_device_has_nothing_restored_or_looked_at_here() {
    let mut zone = two_devices();
    zone.ok(NAS, &["backup", &folder(&zone, "papers"), "--copies", "1"]);
    let token = |node| zone.json(node, &["token", "create", "--label", "t", "--scope", "admin"])["token"].clone();
    let [foreign, own] = [NAS, LAPTOP].map(token);
    zone.kill(LAPTOP);
    let (_up, told) = start(zone.command(LAPTOP, &["--json", "up", "--listen", "127.0.0.1:0", "--api", "127.0.0.1:0"]));
    let to = zone.path("system");
    let ask = |token: &Value, route: &str, dry_run: bool| {
        let body = json!({"checkpoint": "latest", "to": to, "dry_run": dry_run}).to_string();
        rest(told["api"].as_str().unwrap(), token.as_str().unwrap(), &format!("POST /api/v1/{route}"), &body)
    };
    until("the laptop knows the tokens and the backup", || (ask(&own, "restores", true).0 == 200).then_some(()));
    for (route, dry_run) in [("restores", false), ("restores", true), ("restore-previews", false)] {
        let (status, said) = ask(&foreign, route, dry_run);
        assert!(status == 422 && said.contains("use a token that was created on this node"), "{status} {said}");
    }
    assert_eq!(ask(&own, "restores", false).0, 202);
    until("the restore has begun", || to.exists().then_some(()));
}

#[test]
fn another_device_does_not_end_write_only() {
    let zone = two_devices();
    let letters = folder(&zone, "letters");
    zone.ok(LAPTOP, &["source", "add", &letters, "--write-only", "--copies", "1"]);
    allowed_here(&zone, NAS, &letters);
    assert!(
        text(&zone.run(NAS, &["source", "set", &letters, "--zone-readable"])).contains("run the same command on them")
    );
    until("the laptop knows of it", || {
        (zone.json(LAPTOP, &["source", "ls"])["sources"][0]["write_only"] == false).then_some(())
    });
    // Nor does a script on the laptop, by naming the folder.
    for (node, args) in [(NAS, &["backup", "--full"][..]), (LAPTOP, &["backup", &letters])] {
        let o = zone.run(node, args);
        assert!(!o.status.success() && text(&o).contains("ZW-1419"), "{}", text(&o));
    }
    zone.ok(LAPTOP, &["source", "set", &letters, "--zone-readable"]);
    zone.ok(NAS, &["backup"]);
    assert!(is_stored(&zone, "letters"));
}

#[test]
fn nodes_of_one_user_on_one_machine_need_no_further_step() {
    let mut zone = Zone::new();
    let (shared, theirs) = (folder(&zone, "shared"), folder(&zone, "theirs"));
    zone.ok(NAS, &["source", "add", &shared, "--shared", "--copies", "1"]);
    zone.join(LAPTOP, "laptop");
    assert_eq!(allowed_here(&zone, LAPTOP, &shared), true, "also for a node that joins later");
    zone.ok(NAS, &["backup", &theirs, "--node", "laptop", "--copies", "1"]);
    // That was meant for the laptop alone. Another user cannot turn it against the NAS.
    zone.kill(LAPTOP);
    let as_stranger = |args: &[&str]| {
        let mut command = zone.command(LAPTOP, args);
        command.env("XDG_STATE_HOME", zone.path("stranger"));
        command
    };
    let _up = start(as_stranger(&["--json", "up", "--listen", "127.0.0.1:0", "--api", "off"]));
    let share = || as_stranger(&["source", "set", &theirs, "--shared"]).output().unwrap().status.success();
    until("the laptop has found the NAS", || share().then_some(()));
    assert_eq!(allowed_here(&zone, NAS, &theirs), false);
}

#[test]
fn a_network_share_needs_no_further_step_if_the_asking_device_has_it() {
    let zone = two_devices();
    let Some(share) = Disk::named("nas:/export", &zone.path("share")) else { return };
    let (common, private) = (folder(&zone, "share/common"), folder(&zone, "share/private"));
    zone.ok(NAS, &["source", "add", &common, "--shared", "--copies", "1"]);
    assert_eq!(allowed_here(&zone, LAPTOP, &common), true);
    zone.ok(NAS, &["backup", &common, "--node", "laptop"]);
    assert!(is_stored(&zone, "common"));
    // Now the NAS asks while it has another share there.
    let plain = zone.command(NAS, &["source", "add", &private, "--shared"]);
    let mut asks = Command::new("unshare");
    asks.args(["-m", "sh", "-c", r#"mount -t ramfs nas:/other "$0" && mkdir "$0/private" && exec "$@""#]);
    asks.arg(share.path()).arg(plain.get_program()).args(plain.get_args());
    exits(0, asks.envs(plain.get_envs().filter_map(|(name, value)| Some((name, value?)))));
    assert_eq!(allowed_here(&zone, LAPTOP, &private), false);
}

#[test]
fn a_home_of_the_first_release_keeps_its_sources_and_takes_no_new_ones() {
    let mut zone = two_devices();
    let (old, new) = (folder(&zone, "old"), folder(&zone, "new"));
    zone.ok(NAS, &["source", "add", &old, "--node", "laptop", "--copies", "1"]);
    assert_eq!(allowed_here(&zone, LAPTOP, &old), false);
    let address = zone.nodes(LAPTOP).iter().find(|n| n["this"] == true).unwrap()["address"].clone();
    zone.kill(LAPTOP);
    let list = zone.home(LAPTOP).join("allowed-sources");
    fs::remove_file(&list).unwrap();
    zone.start_at(LAPTOP, address.as_str().unwrap());
    until("the daemon has written the list", || list.exists().then_some(()));
    assert_eq!(allowed_here(&zone, LAPTOP, &old), true);
    until("the laptop is back", || zone.run(NAS, &["backup", &old, "--node", "laptop"]).status.success().then_some(()));
    assert!(is_stored(&zone, "old"));
    is_refused(&zone, &new);
}
