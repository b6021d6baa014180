//! Devices with different files under one path. Each runs in a mount namespace that shows its own folder there.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use crate::support::{Disk, Zone, copy_env, exits, first_line, json_lines, names, start, text, until, words_in};

const NAS: usize = 0;
const LAPTOP: usize = 1;
const NEW_NAS: usize = 2;
const NEW_LAPTOP: usize = 3;

struct House {
    zone: Zone,
    /// The path that all devices have. `@` stands for it in commands and answers, and `%` for the test's folder.
    ann: String,
    api: String,
}

impl House {
    /// A NAS and a laptop, both up. Each has a file `who` and a file of its own name. `None` if this user cannot mount.
    fn new() -> Option<Self> {
        let zone = Zone { dir: tempfile::tempdir().unwrap(), up: Vec::new() };
        drop(Disk::small(&zone.path("probe"), "1m")?);
        fs::create_dir(zone.path("ann")).unwrap();
        let ann = zone.path("ann").to_str().unwrap().to_owned();
        let mut house = Self { zone, ann, api: String::new() };
        for (i, name) in [(NAS, "nas"), (LAPTOP, "laptop")] {
            fs::write(house.disk(i).join("who"), name).unwrap();
            fs::write(house.disk(i).join(name), name).unwrap();
        }
        house.ok(NAS, "init --target %/target --sector-min 1MiB --passphrase-on-targets");
        house.api = house.up(NAS);
        let first = house.zone.nodes(NAS)[0]["id"].as_str().unwrap().to_owned();
        house.ok(NAS, &format!("node rename {first} nas"));
        house.join(NAS, LAPTOP, "laptop");
        Some(house)
    }

    /// The folder that a device sees at the common path.
    fn disk(&self, i: usize) -> PathBuf {
        let disk = self.zone.path(&format!("disk{i}"));
        fs::create_dir_all(&disk).unwrap();
        disk
    }

    fn filled(&self, text: &str) -> String {
        text.replace('@', &self.ann).replace('%', self.zone.dir.path().to_str().unwrap())
    }

    fn command(&self, i: usize, line: &str) -> Command {
        let plain = self.zone.command(i, &[]);
        let mut c = Command::new("unshare");
        c.args(["-m", "sh", "-c", r#"mount --bind "$0" "$1" && shift && exec "$@""#]).arg(self.disk(i)).arg(&self.ann);
        c.arg(plain.get_program()).args(plain.get_args()).args(line.split(' ').map(|word| self.filled(word)));
        copy_env(&plain, &mut c);
        c.stdin(Stdio::null());
        c
    }

    #[track_caller]
    fn expect(&self, code: i32, i: usize, line: &str) -> String {
        let o = self.command(i, line).output().unwrap();
        assert_eq!(o.status.code(), Some(code), "{line}: {}", text(&o));
        text(&o).replace(&self.ann, "@")
    }

    #[track_caller]
    fn ok(&self, i: usize, line: &str) -> String {
        self.expect(0, i, line)
    }

    #[track_caller]
    fn says(&self, code: i32, i: usize, line: &str, part: &str) {
        let said = self.expect(code, i, line);
        assert!(said.contains(part), "{line}: {said}");
    }

    /// Starts a daemon, and returns the address of its API.
    fn up(&mut self, i: usize) -> String {
        let (up, told) = start(self.command(i, "--json up --listen 127.0.0.1:0 --api 127.0.0.1:0"));
        self.zone.up.push(Some(up));
        told["api"].as_str().unwrap().to_owned()
    }

    fn join(&mut self, by: usize, i: usize, name: &str) {
        let (code, mut stays) = self.zone.invite(by, name, &[]);
        self.zone.ok(i, &["join", &code]);
        assert!(stays.wait().unwrap().success());
        self.up(i);
        self.zone.catch_up(i, by);
    }

    /// Makes checkpoint 1 of the NAS, and 2 of the laptop.
    fn back_up_both(&self) {
        self.ok(NAS, "backup @ --copies 1");
        self.zone.catch_up(LAPTOP, NAS);
        self.ok(LAPTOP, "backup @ --copies 1");
        self.zone.catch_up(NAS, LAPTOP);
    }

    /// Checks that a folder has the files of this device, and no others.
    #[track_caller]
    fn has(&self, dir: &str, device: &str) {
        let dir = PathBuf::from(self.filled(dir));
        let found: Vec<_> = names(&dir).into_iter().filter(|name| !name.starts_with(".zoneward")).collect();
        assert_eq!(found, [device, "who"]);
        assert_eq!(fs::read_to_string(dir.join("who")).unwrap(), device);
    }

    fn rest(&self, token: &str, request: &str, body: &Value) -> (u16, Value) {
        let body = if body.is_null() { String::new() } else { self.filled(&body.to_string()) };
        let (status, answer) = crate::support::rest(&self.api, token, request, &body);
        (status, serde_json::from_str(&answer.replace(&self.ann, "@")).unwrap())
    }
}

#[test]
fn every_command_keeps_two_devices_with_one_path_apart() {
    let Some(h) = House::new() else { return };
    h.back_up_both();
    look(&h);
    mount(&h);
    export(&h);
    restore(&h);
    remove(&h);
}

fn look(h: &House) {
    assert_eq!(h.ok(NAS, "ls latest laptop:@"), "laptop:@\nlaptop:@/laptop\nlaptop:@/who\n");
    assert_eq!(h.ok(LAPTOP, "ls latest laptop:@"), "@\n@/laptop\n@/who\n");
    assert_eq!(h.ok(NAS, "ls latest @/who").lines().count(), 2);
    let item = json_lines(&h.command(NAS, "--json ls latest laptop:@").output().unwrap()).remove(0);
    assert_eq!((&item["path"], &item["name"]), (&json!(h.ann), &json!(h.filled("laptop:@"))));
    for (on, name, content) in [(NAS, "@", "nas"), (LAPTOP, "@", "laptop"), (NAS, "laptop:@", "laptop")] {
        assert_eq!(h.ok(on, &format!("cat latest {name}/who")), content);
    }
    h.expect(1, NAS, "cat latest @/laptop");
    h.expect(1, LAPTOP, "cat 1 @/who");
    h.says(0, NAS, "find @/lap*", " laptop:@/laptop");
    assert_eq!(h.ok(NAS, "cat latest:laptop:@/who"), "laptop");
    assert_eq!(h.ok(NAS, "ls laptop:@"), h.ok(NAS, "ls latest laptop:@"));
    h.says(0, NAS, "versions laptop:@/who", "6 B");
    h.says(0, NAS, "diff 2:nas:@ 2:laptop:@", "M content  laptop:@/who");
    h.ok(NAS, "restore latest:laptop:@ --to %/flat");
    h.has("%/flat", "laptop");
    h.ok(NAS, "restore latest:laptop:% --to %/above");
    h.has("%/above/ann", "laptop");
    h.says(0, NAS, "diff 1 2", "+ new      laptop:@/who");
    h.says(0, NAS, "diff 1 2 nas:@", "0 new, 0 changed, 0 removed");
    assert_eq!(h.ok(NAS, "checkpoints --source laptop:@").lines().count(), 3);
    h.ok(NAS, "source set laptop:@ --priority=-3");
    h.says(0, NAS, "source ls", "-3  1 copies  laptop  laptop:@");
    h.says(0, NAS, "source allow laptop:@", "laptop:@");
    h.says(4, NAS, "source set laptop:@ --node nas", "ZW-1422");
    h.says(4, NAS, "source add @ --shared", "ZW-1422");
}

fn mount(h: &House) {
    let at = h.zone.path("mounted");
    fs::create_dir(&at).unwrap();
    let (served, line) = first_line(&mut h.command(NAS, "--json mount %/mounted"));
    assert!(line.contains("zoneward.mount/1"), "{line}");
    // The mount is in the namespace of its process, and ends with it.
    let latest = format!("/proc/{}/root%/mounted/latest", served.id());
    h.has(&format!("{latest}@"), "nas");
    h.has(&format!("{latest}/laptop:@"), "laptop");
}

fn export(h: &House) {
    h.ok(NAS, "user add ann --source @ --source laptop:@");
    h.ok(NAS, "user key ann --kit %/kit.html");
    h.ok(NAS, "user export ann --to %/export");
    let mut import = h.command(NAS, "user import %/export --name bob --grant --at nas:@=%/one --at laptop:@=%/two");
    exits(0, import.env("ZONEWARD_USER_PASSPHRASE", words_in(&h.zone.path("kit.html"))));
    h.has("%/one", "nas");
    h.has("%/two", "laptop");
}

fn restore(h: &House) {
    h.ok(NAS, "restore latest --to %/all");
    h.has("%/all@", "nas");
    h.has("%/all/laptop:@", "laptop");
    h.ok(LAPTOP, "restore latest nas:@ --to %/part");
    assert_eq!(names(&h.zone.path("part")), ["nas:"]);
    fs::remove_file(h.disk(NAS).join("who")).unwrap();
    h.says(0, NAS, "restore latest --in-place", "not restored in place on this node: laptop:@");
    h.has("%/disk0", "nas");
    h.says(2, NAS, "restore latest @ laptop:@ --in-place", "ZW-1426");
    h.says(2, LAPTOP, "restore 1 --in-place", "ZW-1426");
    for line in ["restore latest laptop:@ --in-place --delete", "restore laptop:@/who", "restore laptop:@/who -n"] {
        h.says(4, NAS, line, "run this command on laptop");
    }
    h.has("%/disk0", "nas");
    fs::write(h.disk(NAS).join("who"), "edited").unwrap();
    h.says(0, NAS, "rollback latest --apply", "laptop:@ is left unchanged");
    h.has("%/disk0", "nas");
}

fn remove(h: &House) {
    h.says(0, NAS, "node replace laptop nas", "laptop:@ was not moved");
    assert_eq!(h.ok(NAS, "cat latest laptop:@/who"), "laptop");
    h.says(4, NAS, "restore laptop:@/who", "ZW-1422");
    h.ok(NAS, "source remove @");
    h.says(1, NAS, "source remove @", "ZW-1408");
    h.ok(NAS, "source remove laptop:@");
    h.says(0, NAS, "checkpoints --source laptop:@", "laptop:@");
    h.ok(NAS, "restore 2 --to %/removed");
    h.has("%/removed@", "nas");
    h.has("%/removed/laptop:@", "laptop");
}

#[test]
fn after_a_recovery_each_new_device_takes_the_place_of_one_lost_device() {
    let Some(mut h) = House::new() else { return };
    h.back_up_both();
    h.zone.up.clear();
    rescue(&h);
    h.says(2, NEW_NAS, "recover --target %/target --in-place", "--as laptop");
    h.ok(NEW_NAS, "recover --target %/target --state-only --as nas");
    h.says(2, NEW_NAS, "recover --in-place --as laptop", "ZW-1426");
    h.says(0, NEW_NAS, "recover --in-place --as nas", "node invite --as laptop");
    h.has("%/disk2", "nas");
    h.ok(NEW_NAS, "backup");
    assert_eq!(h.ok(NEW_NAS, "cat latest laptop:@/who"), "laptop");

    h.up(NEW_NAS);
    h.join(NEW_NAS, NEW_LAPTOP, "laptop");
    h.says(2, NEW_LAPTOP, "cat latest @/who", "nas:@/who");
    h.says(2, NEW_LAPTOP, "source remove @", "laptop~");
    h.says(0, NEW_LAPTOP, "node replace laptop laptop", "recover --rest");
    let fresh = h.disk(NEW_LAPTOP).join(".bashrc");
    fs::write(&fresh, "new").unwrap();
    h.says(4, NEW_LAPTOP, "backup @", "is missing most of its backed-up files");
    fs::remove_file(fresh).unwrap();
    h.ok(NEW_LAPTOP, "restore latest --in-place");
    h.has("%/disk3", "laptop");
    h.ok(NEW_LAPTOP, "backup @");
}

#[test]
fn nested_sources_move_one_by_one_and_a_person_accepts_the_new_folder() {
    let Some(h) = House::new() else { return };
    (0..5).for_each(|i| fs::write(h.disk(NAS).join(i.to_string()), "old").unwrap());
    h.ok(NAS, "backup @/who --copies 1");
    h.ok(NAS, "backup @ --copies 1");
    h.says(0, NAS, "source set @ --node laptop", "if the files are missing on laptop");
    h.ok(NAS, "source set @/who --node laptop");
    h.ok(NAS, "source remove laptop:@/who");
    h.zone.catch_up(LAPTOP, NAS);
    for line in ["backup @", "backup @ --full"] {
        h.says(4, LAPTOP, line, "is missing most of its backed-up files");
    }
    h.ok(LAPTOP, "backup @ --allow-empty");
}

#[test]
fn a_catalog_that_is_out_of_reach_is_not_damaged() {
    let Some(mut h) = House::new() else { return };
    h.back_up_both();
    h.zone.up.clear();
    fs::rename(h.zone.path("target"), h.zone.path("away")).unwrap();
    fs::remove_dir_all(h.zone.home(LAPTOP).join("catalogs")).unwrap();
    let said = h.expect(7, LAPTOP, "check");
    assert!(said.contains("the catalog of checkpoint [1, 2]") && !said.contains("DAMAGED"), "{said}");
}

fn rescue(h: &House) {
    let Some(python) = std::env::var_os("ZONEWARD_TEST_PYTHON").filter(|p| Path::new(p).exists()) else {
        return zoneward_support::skip("ZONEWARD_TEST_PYTHON names no Python for the rescue script");
    };
    for (line, code) in [("--to %/all", 0), ("--to %/one --source laptop:@", 0), ("--to %/none --source @", 2)] {
        let mut c = Command::new(&python);
        c.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/rescue/rescue.py"));
        c.arg("--target").arg(h.zone.path("target")).args(line.split(' ').map(|word| h.filled(word)));
        exits(code, c.env("ZONEWARD_WORDS", words_in(&h.zone.home(NAS).join("recovery-kit.html"))));
    }
    h.has("%/all/nas:@", "nas");
    h.has("%/all/laptop:@", "laptop");
    assert_eq!(names(&h.zone.path("one")), ["laptop:"]);
}

#[test]
fn the_api_keeps_paths_in_each_other_apart() {
    let Some(h) = House::new() else { return };
    let token = h.zone.json(NAS, &["token", "create", "--label", "test", "--scope", "admin"]);
    let rest = |request: &str, body: Value| h.rest(token["token"].as_str().unwrap(), request, &body);
    let laptop = h.zone.nodes(NAS).into_iter().find(|n| n["name"] == "laptop").unwrap()["id"].clone();
    h.ok(NAS, "backup @ --copies 1");
    let (status, made) = rest("POST /api/v1/sources", json!({"path": "@/who", "copies": 1, "nodes": [laptop]}));
    assert_eq!((status, &made["path"], &made["name"]), (201, &json!("@/who"), &json!("laptop:@/who")), "{made}");
    h.ok(NAS, "backup laptop:@/who");
    for change in ["laptop:@/who --node nas", "laptop:@/who --shared", "@ --node laptop", "@ --shared"] {
        h.says(4, NAS, &format!("source set {change}"), "as one folder tree");
    }
    for (nodes, status) in [(json!([]), 409), (json!([laptop]), 201), (json!([laptop]), 409)] {
        assert_eq!(rest("POST /api/v1/sources", json!({"path": "@", "nodes": nodes})).0, status);
    }
    let ask = json!({"checkpoint": "latest", "paths": ["@", "laptop:@/"], "to": "%/out"});
    let (status, job) = rest("POST /api/v1/restores", ask);
    assert_eq!(status, 202, "{job}");
    let look = format!("GET /api/v1/restores/{}", job["id"].as_str().unwrap());
    until("the restore has ended", || rest(&look, Value::Null).1["ended"].as_str().map(drop));
    h.has("%/out@", "nas");
    assert_eq!(fs::read_to_string(h.filled("%/out/laptop:@/who")).unwrap(), "laptop");
}

#[test]
fn a_salvage_without_the_state_keeps_the_files_of_both_devices() {
    let Some(h) = House::new() else { return };
    h.back_up_both();
    h.says(5, NEW_NAS, "recover --target %/target --salvage --to %/out", "each node has its own folder");
    let files = crate::support::files_below(&h.zone.path("out"));
    let mut owners = Vec::from_iter(files.iter().filter(|it| it.ends_with("who")).map(|it| fs::read(it).unwrap()));
    owners.sort();
    assert_eq!(owners, [&b"laptop"[..], b"nas"]);
}
