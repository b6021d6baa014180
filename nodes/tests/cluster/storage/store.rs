//! The zone's own store, on real daemons with real Garage.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use crate::json::schema::Schemas;
use crate::support::{
    Disk, S3, Zone, files_below, first_line, flip, free_address, has_garage, json_lines, noise, rest, take_all_seats,
    text, until, until_or_tell, words_in,
};

struct Store {
    zone: Zone,
    /// For each device: where it listens for the others, and for S3.
    addresses: Vec<[String; 2]>,
    api: String,
}

impl std::ops::Deref for Store {
    type Target = Zone;

    fn deref(&self) -> &Zone {
        &self.zone
    }
}

impl Store {
    /// So many devices `n0`, `n1`, … with a disk each, and the bucket `photos`.
    fn new(copies: usize) -> Option<Self> {
        has_garage().then_some(())?;
        // An engine hashes the token of each call with Argon2, on the threads that also answer the other engines.
        if copies > 1 {
            take_all_seats();
        }
        let addresses = (0..5).map(|_| [free_address(), free_address()]).collect();
        let mut store = Self { zone: Zone::new(), addresses, api: String::new() };
        store.ok(0, &["node", "rename", store.nodes(0)[0]["id"].as_str().unwrap(), "n0"]);
        store.restart(0);
        (1..copies).for_each(|i| store.join(i));
        until("all votes", || (copies < 3 || store.voters(0) == 3).then_some(()));
        store.fails(0, &["store", "ls"], 4, "store init");
        store.store(0, &["init", "--copies", &copies.to_string()]);
        store.has_issue(0, "store-lacks-disks");
        (0..copies).for_each(|i| store.add_disk(i, &format!("disk{i}"), "64MiB"));
        store.has_issue(0, "store-empty");
        store.store(0, &["bucket", "add", "photos", "--credentials-file", &store.arg("keys.json")]);
        store.settles(0);
        Some(store)
    }

    fn arg(&self, name: &str) -> String {
        self.path("").canonicalize().unwrap().join(name).to_str().unwrap().to_owned()
    }

    fn restart(&mut self, i: usize) {
        self.zone.up.resize_with(5, || None);
        self.zone.up[i] = None;
        let [listen, api] = &self.addresses[i];
        let mut up = self.command(i, &["--json", "up", "--listen", "127.0.0.1:0", "--api", "127.0.0.1:0"]);
        let (running, line) = first_line(up.args(["--store-listen", listen, "--store-api", api]));
        self.api = serde_json::from_str::<Value>(&line).unwrap()["api"].as_str().unwrap().to_owned();
        self.zone.up[i] = Some(running);
    }

    fn join(&mut self, i: usize) {
        let (code, mut stays) = self.invite(0, &format!("n{i}"), &[]);
        self.ok(i, &["join", &code]);
        assert!(stays.wait().unwrap().success());
        self.restart(i);
    }

    /// Runs a command, and checks its JSON against the schema.
    #[track_caller]
    fn checked(&self, i: usize, args: &[&str]) -> Value {
        let done = self.run(i, &[&["--json"], args].concat());
        assert!(done.status.success(), "{args:?}: {}", text(&done));
        let (mut lines, mut schemas) = (json_lines(&done), Schemas::read());
        assert_eq!(schemas.check(&lines), [""; 0], "docs/dev/json.md says how to extend the schema");
        schemas.keep();
        lines.pop().unwrap()
    }

    #[track_caller]
    fn store(&self, i: usize, args: &[&str]) -> Value {
        self.checked(i, &[&["store"], args].concat())
    }

    #[track_caller]
    fn add_disk(&self, i: usize, name: &str, size: &str) {
        self.store(i, &["disk", "add", &self.arg(name), "--size", size]);
    }

    #[track_caller]
    fn shows(&self, i: usize, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
        let look = || {
            std::thread::sleep(std::time::Duration::from_millis(200));
            Some(self.store(i, &["ls"])).filter(&holds)
        };
        until_or_tell(what, look, || self.ok(i, &["--json", "status"]))
    }

    #[track_caller]
    fn settles(&self, i: usize) -> Value {
        self.shows(i, "a settled store", |store| store["settled"] == true)
    }

    /// Waits for a problem, and returns its commands.
    #[track_caller]
    fn has_issue(&self, i: usize, kind: &str) -> Vec<String> {
        let look = || {
            let all = self.json(i, &["status"])["troubles"].as_array().unwrap().clone();
            serde_json::from_value(all.into_iter().find(|issue| issue["kind"] == kind)?["commands"].clone()).ok()
        };
        until_or_tell(kind, look, || self.ok(i, &["status"]))
    }

    /// Types the advice of a problem, with a folder for `DIR`.
    #[track_caller]
    fn follow(&self, i: usize, kind: &str, folder: &str) {
        let advice = self.has_issue(i, kind).remove(0).replace("DIR", &self.arg(folder)).replace("SIZE", "64MiB");
        self.ok(i, &advice.split(' ').skip(1).collect::<Vec<_>>());
    }

    fn bucket(&self, i: usize) -> S3 {
        S3::new(&self.addresses[i][1], &self.path("keys.json"))
    }

    /// Stores an object of one block.
    #[track_caller]
    fn put(&self, i: usize, n: u64) {
        fs::write(self.path("object"), noise(n, 20_000)).unwrap();
        let (key, file) = (n.to_string(), self.arg("object"));
        until("the store takes an object", || self.bucket(i).ask(&key, &["-T", &file]));
    }

    #[track_caller]
    fn has(&self, i: usize, objects: std::ops::Range<u64>) {
        objects.for_each(|n| assert!(self.bucket(i).ask(&n.to_string(), &[]) == Some(noise(n, 20_000)), "object {n}"));
    }

    fn blocks(&self, disk: &str) -> Vec<PathBuf> {
        let is_block =
            |file: &PathBuf| file.file_stem().unwrap().len() == 64 && file.extension().is_none_or(|e| e == "zst");
        files_below(&self.path(disk)).into_iter().filter(is_block).collect()
    }
}

fn levels(store: &Value) -> Value {
    json!([store["copies_checked"], store["availability"]["number"], store["availability"]["kind"]])
}

#[test]
fn three_devices_count_only_the_copies_that_are_there_and_repair_the_others() {
    let Some(mut s) = Store::new(3) else { return };
    (0..4).for_each(|n| s.put(n as usize % 3, n));
    assert_eq!(levels(&s.store(1, &["check"])), json!([3, 1, "all-works"]));
    let block_of = |s: &Store, disk: &str| s.blocks(disk).into_iter().min().unwrap();

    // One disk loses its blocks, and another gets a wrong byte.
    s.blocks("disk2").iter().for_each(|block| fs::remove_file(block).unwrap());
    let (bad, good) = (block_of(&s, "disk1"), fs::read(block_of(&s, "disk1")).unwrap());
    flip(&bad);
    assert_eq!(s.store(0, &["check", "--read-data"])["copies_checked"], 3);
    assert_eq!((s.blocks("disk2").len(), fs::read(&bad).unwrap() == good), (4, true));

    // A device is off while objects come. Its copy counts again only when it has them.
    s.zone.kill(2);
    let without =
        s.shows(0, "two copies", |store| store["copies_checked"] == 2 && store["availability"]["number"] == 3);
    assert_eq!((&without["writable"], &without["disks"][2]["state"]), (&json!(true), &json!("off")));
    s.has_issue(0, "store-device-silent");
    (4..6).for_each(|n| s.put(0, n));
    s.restart(2);
    s.shows(0, "three copies", |store| store["copies_checked"] == 3);
    assert_eq!(s.blocks("disk2").len(), 6);

    // No device has a block any more.
    s.ok(0, &["backup"]);
    ["disk0", "disk1", "disk2"].iter().for_each(|disk| fs::remove_file(block_of(&s, disk)).unwrap());
    s.fails(0, &["store", "check"], 5, "dfs://photos/");
    assert_eq!(s.checked(0, &["status"])["store"]["reliability"]["number"], 6);
    s.follow(0, "store-objects-lost", "");
    s.settles(0);
    s.has(1, 0..6);

    let token = s.json(2, &["token", "create", "--label", "test"])["token"].as_str().unwrap().to_owned();
    let (status, body) = rest(&s.api, &token, "GET /api/v1/store", "");
    assert_eq!((status, &serde_json::from_str::<Value>(&body).unwrap()["buckets"][0]["name"]), (200, &json!("photos")));
}

#[test]
fn disks_and_devices_are_replaced_while_it_serves_and_never_at_the_cost_of_a_copy() {
    let Some(mut s) = Store::new(3) else { return };
    (0..6).for_each(|n| s.put(0, n));
    s.store(0, &["check"]);
    s.fails(1, &["store", "disk", "remove", &s.arg("disk1"), "--apply"], 4, "fewer nodes than copies");
    s.fails(0, &["node", "remove", "n1"], 4, "fewer nodes than copies");
    s.fails(0, &["store", "disk", "remove", &s.arg("disk1")], 4, "not one of the store's disks on this node");
    s.fails(0, &["store", "disk", "add", &s.arg("disk1"), "--size", "1GiB"], 4, "not an empty folder");

    // A disk is unmounted. Nothing is written into its mount point.
    fs::rename(s.path("disk1"), s.path("unplugged")).unwrap();
    fs::create_dir(s.path("disk1")).unwrap();
    s.has_issue(0, "store-disk-missing");
    s.put(0, 6);
    assert_eq!(fs::read_dir(s.path("disk1")).unwrap().count(), 0);
    // A block that was on its way may have come there all the same.
    fs::create_dir_all(s.path("disk1/ab/cd")).unwrap();
    let preview = s.store(1, &["disk", "replace", &s.arg("disk1"), &s.arg("disk1")]);
    assert_eq!((&preview["applied"], &preview["after"]["availability"]), (&json!(false), &json!(1)));
    s.shows(1, "two copies", |store| store["copies_checked"] == 2);
    s.follow(1, "store-disk-missing", "disk1");
    assert_eq!(s.blocks("disk1").len(), 7);

    // A readable disk is replaced.
    s.store(2, &["disk", "replace", &s.arg("disk2"), &s.arg("larger"), "--size", "1GiB", "--apply"]);
    assert_eq!((s.blocks("disk2").len(), s.blocks("larger").len()), (0, 7));

    // A device that runs hands its copy over. Afterwards its engine is shut out by a new secret.
    s.join(3);
    s.add_disk(3, "disk3", "64MiB");
    let secret = |s: &Store| {
        let settings = fs::read_to_string(s.home(0).join("store/garage.toml")).unwrap();
        settings.lines().find(|line| line.starts_with("rpc_secret")).unwrap().to_owned()
    };
    let known = secret(&s);
    s.ok(0, &["node", "replace", "n1", "n3"]);
    assert_eq!(s.blocks("disk3").len(), 7);
    until("a new secret", || (secret(&s) != known).then_some(()));
    assert_eq!(s.settles(3)["disks"].as_array().unwrap().len(), 3);

    // A dead one is replaced too.
    s.join(4);
    until("all votes", || (s.voters(0) == 3).then_some(()));
    s.zone.kill(2);
    s.add_disk(4, "disk4", "64MiB");
    s.shows(0, "two copies", |store| store["copies_checked"] == 2);
    s.ok(0, &["node", "replace", "n2", "n4"]);
    s.shows(4, "three copies", |store| store["settled"] == true && store["disks"].as_array().unwrap().len() == 3);
    assert_eq!(s.blocks("disk4").len(), 7);
    s.has(4, 0..7);
}

#[test]
fn buckets_keys_and_objects_outlast_a_torn_layout_another_number_of_copies_and_a_fire() {
    let Some(mut s) = Store::new(1) else { return };
    assert_eq!(fs::metadata(s.path("keys.json")).unwrap().permissions().mode() & 0o777, 0o600);
    s.put(0, 0);
    s.fails(0, &["store", "set", "--copies", "2", "--apply"], 4, "not backed up: 1");
    s.ok(0, &["backup"]);

    // Garage's file is empty after a power cut. The second layout shows that the kept one came back.
    s.add_disk(0, "disk0", "65MiB");
    let layout = |s: &Store| {
        s.json(0, &["status"])["daemon"]["reports"].as_object().unwrap().values().next().unwrap()["store"]["cluster"]["layout"].clone()
    };
    let [file, kept] = ["cluster_layout", "cluster_layout.kept"].map(|name| s.home(0).join("store").join(name));
    until("the layout is kept", || {
        (layout(&s) == 2 && s.store(0, &["ls"])["settled"] == true && fs::read(&file).ok() == fs::read(&kept).ok())
            .then_some(())
    });
    s.zone.kill(0);
    until("the engine has ended", || fs::File::open(s.home(0).join("store")).unwrap().try_lock().ok());
    fs::write(&file, "").unwrap();
    s.restart(0);
    s.settles(0);
    assert_eq!(layout(&s), 2);
    s.has(0, 0..1);

    s.store(0, &["set", "--copies", "2", "--apply"]);
    s.store(0, &["set", "--copies", "1", "--apply"]);
    s.fails(0, &["store", "disk", "add", &s.arg("disk0"), "--size", "64MiB"], 4, "not an empty folder");
    let come_back = |s: &Store, i: usize, disk: &str| {
        s.add_disk(i, disk, "64MiB");
        s.store(i, &["check"]);
        assert_eq!(s.has_issue(i, "bucket-emptied"), ["zoneward restore latest dfs://photos --in-place"]);
        assert_eq!(s.store(i, &["ls"])["reliability"]["number"], 6);
        // A program still has its key.
        s.put(i, 1);
        s.fails(i, &["backup", "dfs://photos"], 4, "have not been restored yet");
        s.ok(i, &["restore", "latest", "dfs://photos", "--in-place"]);
        s.has(i, 0..2);
    };
    come_back(&s, 0, "second");

    fs::write(s.path("words"), words_in(&s.home(0).join("recovery-kit.html"))).unwrap();
    s.zone.kill(0);
    s.ok(1, &["recover", "--target", &s.arg("target"), "--passphrase-file", &s.arg("words"), "--to", &s.arg("files")]);
    s.ok(1, &["recover", "--finish"]);
    s.restart(1);
    come_back(&s, 1, "third");
    s.ok(1, &["backup", "dfs://photos"]);
}

#[test]
fn a_bucket_goes_only_with_a_backup_and_a_full_store_takes_nothing_new() {
    let Some(s) = Store::new(1) else { return };
    let add =
        |name: &str, file: &str| ["store", "bucket", "add", name, "--credentials-file", &s.arg(file)].map(String::from);
    for (args, code, words) in [
        (add("My_Photos", "new.json"), 2, "lowercase letters"),
        (add("photos", "new.json"), 4, "bucket key photos"),
        (add("scans", "keys.json"), 1, "does not exist yet"),
    ] {
        s.fails(0, &args.each_ref().map(String::as_str), code, words);
    }
    assert_eq!(s.store(0, &["ls"])["buckets"].as_array().unwrap().len(), 1);
    let inside = format!("s3+http://{}/photos/backups", s.addresses[0][1]);
    s.fails(0, &["target", "add", &inside, "--credentials-file", &s.arg("keys.json")], 4, "overlaps the source");
    s.put(0, 0);

    let old = s.bucket(0);
    fs::remove_file(s.path("keys.json")).unwrap();
    s.store(0, &["bucket", "key", "photos", "--renew", "--credentials-file", &s.arg("keys.json")]);
    assert_eq!(old.get("0"), None);
    s.has(0, 0..1);

    s.store(0, &["disk", "add", &s.arg("disk0"), "--size", "64MiB", "--reserve", "9000TiB"]);
    s.has_issue(0, "store-full");
    until("the store is closed", || {
        s.bucket(0).ask("0", &["-X", "PUT", "--data-binary", &"x".repeat(30_000)]).map_or(Some(()), |_| {
            s.put(0, 0);
            None
        })
    });
    s.has(0, 0..1);
    s.store(0, &["disk", "add", &s.arg("disk0"), "--size", "64MiB", "--reserve", "0"]);
    s.put(0, 1);

    s.ok(0, &["source", "remove", "dfs://photos"]);
    s.follow(0, "bucket-unsaved", "");
    s.ok(0, &["backup"]);
    s.put(0, 2);
    s.fails(0, &["store", "bucket", "remove", "photos", "--apply"], 4, "not backed up: 1");
    s.has(0, 0..3);
    s.ok(0, &["backup"]);
    assert_eq!(s.store(0, &["bucket", "remove", "photos", "--apply"])["buckets"], json!([]));
    s.ok(0, &["restore", "latest:dfs://photos", "--to", &s.arg("files")]);
    assert_eq!(fs::read(s.path("files/2")).unwrap(), noise(2, 20_000));
}

/// Leaves so many bytes of a disk free.
fn fill(disk: &Path, free: u64) {
    fs::write(disk.join("other"), "").unwrap();
    let space = zoneward_actors::services::garage::engine::disks::free_bytes(disk).unwrap();
    fs::write(disk.join("other"), vec![1; (space - free) as usize]).unwrap();
}

#[test]
fn no_copies_are_moved_to_another_device_whose_disk_has_no_space() {
    let Some(mut s) = Store::new(1) else { return };
    let Some(_small) = Disk::small(&s.path("small"), "12m") else { return };
    s.put(0, 0);
    s.join(1);
    s.add_disk(1, "small/store", "64MiB");
    fill(&s.path("small"), 2 << 20);
    let is_seen = |disk: &Value| disk["free_bytes"].as_u64().is_some_and(|free| free <= 2 << 20);
    s.shows(0, "its room", |store| {
        store["used_bytes"] == 20_000 && store["disks"].as_array().unwrap().iter().any(is_seen)
    });
    let why = format!("n1:{} would have to receive", s.arg("small/store"));
    s.fails(0, &["store", "disk", "remove", &s.arg("disk0"), "--apply"], 4, &why);
    s.fails(1, &["node", "remove", "n0", "--yes"], 4, &why);
    (0..2).for_each(|i| s.zone.kill(i));
}

#[test]
fn a_disk_without_space_takes_no_blocks_and_one_that_ran_full_is_read() {
    let Some(mut s) = Store::new(1) else { return };
    let Some(_small) = Disk::small(&s.path("small"), "12m") else { return };
    let small = s.path("small");
    let fill = |free: u64| fill(&small, free);
    s.store(0, &["disk", "add", &s.arg("disk0"), "--size", "64MiB", "--reserve", "0"]);
    s.put(0, 0);
    s.shows(0, "its size", |store| store["used_bytes"] == 20_000);
    s.fails(0, &["target", "add", &s.arg("disk0/backups")], 4, "the store's disk");
    s.fails(0, &["store", "disk", "add", &s.arg("huge"), "--size", "9999TiB"], 2, "at most");
    let replace = ["store", "disk", "replace", &s.arg("disk0"), &s.arg("small/store"), "--apply"];
    fill(1 << 20);
    s.fails(0, &replace, 4, "would have to receive");
    fill(10 << 20);
    s.ok(0, &replace);

    // Garage 2.2 confirms this object, and keeps a third of its block.
    let cut = |s: &Store, seed: u64, key: &str| {
        fill(100 << 10);
        s.shows(0, "the full disk", |store| store["disks"][0]["free_bytes"] == 100 << 10);
        fs::write(s.path("object"), noise(seed, 300_000)).unwrap();
        until("the store takes an object", || s.bucket(0).ask(key, &["-T", &s.arg("object")]));
    };
    cut(&s, 1, "cut");
    s.fails(0, &["store", "check"], 5, "dfs://photos/cut");
    until("the store deletes it", || s.bucket(0).ask("cut", &["-X", "DELETE"]));
    fill(9 << 20);
    s.settles(0);

    // The next start finds space enough.
    cut(&s, 2, "unnoticed");
    s.zone.kill(0);
    fill(9 << 20);
    s.restart(0);
    s.fails(0, &["store", "check"], 5, "dfs://photos/unnoticed");
    s.has(0, 0..1);

    s.zone.kill(0);
    let _taken = until("the engine has ended", || std::net::TcpListener::bind(&s.addresses[0][0]).ok());
    assert_eq!(s.store(0, &["ls"])["availability"]["kind"], "no-daemon");
    s.restart(0);
    s.shows(0, "the port", |store| store["availability"]["reason"].as_str().unwrap().contains("--store-listen"));
    s.zone.kill(0);
}

#[test]
fn a_garage_that_is_missing_or_of_another_release_is_refused_with_the_way_to_get_one() {
    let zone = Zone::new();
    zone.ok(0, &["store", "init"]);
    let (bin, disk) = (zone.path("bin"), zone.path("disk"));
    fs::create_dir(&bin).unwrap();
    let says = |args: &[&str], code: i32, words: &str| {
        let done = zone.command(0, args).env("PATH", &bin).output().unwrap();
        let said = text(&done);
        assert!(done.status.code() == Some(code) && said.contains(words) && said.contains("garage=2.2"), "{said}");
    };
    let add = ["store", "disk", "add", disk.to_str().unwrap(), "--size", "1GiB"];
    says(&add, 4, "requires the garage program");
    says(&["doctor"], 3, "Release 2.2 is tested");
    fs::write(zone.path("script"), "#!/bin/sh\necho '{\"info\": {\"version\": \"v3.0.1\"}}'\n").unwrap();
    crate::support::install(&zone.path("script"), &bin.join("garage"));
    says(&add, 4, "has version 3.0.1");
    assert!(!disk.exists());
}
