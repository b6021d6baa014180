//! Several devices and one disk: those without it use it through the one that it is attached to.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use zoneward::daemon::client::DaemonClient;
use zoneward_sectors::ids::ZoneAlias;
use zoneward_support::s3_server;
use zoneward_targets::ObjectName;
use zoneward_zone::Zone as Opened;

use crate::support::{
    Disk, Running, Zone, files_below, first_line, flip, largest_sector, noise, text, until, write_file, zone_of,
};

/// A zone whose only target in use is `own0/usb`. Each device looks for it in a folder of its own.
pub fn with_one_disk(others: &[&str]) -> Zone {
    add_disk_and_devices(Zone::new(), others)
}

fn add_disk_and_devices(mut zone: Zone, others: &[&str]) -> Zone {
    zone.ok(0, &["target", "add", "/proc/self/cwd/usb", "--name", "usb"]);
    zone.ok(0, &["target", "pause", "first"]);
    for (i, name) in (1..).zip(others) {
        zone.join(i, name);
        until("the device finds the disk", || uses_through(&zone, i, 0).then_some(()));
    }
    zone
}

/// Whether device `i` says that it uses the disk through device `lender`.
pub fn uses_through(zone: &Zone, i: usize, lender: usize) -> bool {
    let nodes = zone.nodes(lender);
    let name = &nodes.iter().find(|n| n["this"] == true).unwrap()["name"];
    zone.json(i, &["target", "ls"])["targets"].as_array().unwrap().iter().any(|t| t["through"] == *name)
}

/// A source of the laptop with one file.
fn source(zone: &Zone, len: usize) -> PathBuf {
    let dir = zone.path("letters");
    write_file(&dir.join("a"), noise(1, len));
    zone.ok(1, &["source", "add", dir.to_str().unwrap(), "--copies", "1"]);
    dir
}

fn reads(zone: &Zone, i: usize, file: &Path) -> Option<()> {
    let o = zone.run(i, &["cat", "latest", file.to_str().unwrap()]);
    (o.status.success() && o.stdout == fs::read(file).unwrap()).then_some(())
}

fn begin_backup(zone: &Zone) -> Running {
    Running(zone.command(1, &["backup"]).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap())
}

fn move_disk(zone: &Zone, from: usize, to: usize) {
    fs::rename(zone.path(&format!("own{from}/usb")), zone.path(&format!("own{to}/usb"))).unwrap();
}

fn unfinished(disk: &Path) -> Vec<PathBuf> {
    fs::read_dir(zone_of(disk).join("incoming")).into_iter().flatten().map(|e| e.unwrap().path()).collect()
}

#[test]
fn a_device_backs_up_to_the_disk_of_another_and_reads_from_it_but_deletes_nothing() {
    let mut zone = with_one_disk(&["laptop"]);
    let dir = source(&zone, 3_000_000);
    for command in ["backup", "status"] {
        let o = zone.run(1, &[command]);
        let said = text(&o);
        assert!(
            o.status.success() && said.contains("usb is attached to") && !said.contains("cannot be used"),
            "{said}"
        );
    }
    files_below(&zone.home(1).join("catalogs")).iter().for_each(|f| fs::remove_file(f).unwrap());
    assert!(zone.ok(1, &["ls", "latest", dir.to_str().unwrap()]).lines().any(|l| l.ends_with('a')));
    reads(&zone, 1, &dir.join("a")).unwrap();
    zone.restores(1, "latest", "out", &dir);
    zone.ok(1, &["target", "test", "usb", "--size", "1MiB"]);

    let (home, authority) = DaemonClient::connect(&zone.home(1)).unwrap().authority().unwrap();
    let opened = Opened::with_authority(home, authority).unwrap();
    let copy = opened.state().copies.values().find(|c| c.is_stored()).unwrap();
    let disk = opened.target(copy.target).unwrap();
    for (done, why) in [
        (disk.remove(copy.alias, copy.id), "direct access to the target"),
        (disk.put_object(copy.alias, ObjectName::Pointer, b"{}"), "direct access to the target"),
        (disk.open(copy.alias, copy.id).map(drop), "already complete"),
        (disk.list(ZoneAlias::random()).map(drop), "other zones"),
    ] {
        assert!(done.unwrap_err().to_string().contains(why), "{why}");
    }
    zone.ok(1, &["check", "--read-data"]);
    flip(&largest_sector(&zone.path("own0/usb")));
    assert_eq!(zone.run(1, &["check", "--read-data"]).status.code(), Some(5));

    zone.ok(0, &["node", "mark-faulty", "laptop"]);
    until("a faulty device is refused", || {
        zone.ok(1, &["status"]).contains("cannot use another node's targets").then_some(())
    });
    zone.kill(1);
    assert!(zone.ok(1, &["status"]).contains("while zoneward up is running on both"));
}

#[test]
fn a_lent_disk_comes_before_a_bucket_unless_the_device_stands_in_another_house() {
    let zone = with_one_disk(&["laptop"]);
    let bucket = s3_server::Server::start();
    let keys = zone.path("keys.json");
    let login = serde_json::json!({"access_key_id": s3_server::KEY_ID, "secret_access_key": s3_server::SECRET});
    fs::write(&keys, login.to_string()).unwrap();
    fs::set_permissions(&keys, fs::Permissions::from_mode(0o600)).unwrap();
    zone.ok(0, &["target", "add", &bucket.url("z"), "--name", "cloud", "--credentials-file", keys.to_str().unwrap()]);
    let (_, authority) = DaemonClient::connect(&zone.home(1)).unwrap().authority().unwrap();
    let both_reach_it = || authority.view().targets.values().any(|t| t.name == "cloud" && t.reached_by.len() == 2);
    until("both devices reach the bucket", || both_reach_it().then_some(()));
    // The zone's key decides where a file is interrupted, so the content may fill one sector or two.
    let has_content = || bucket.files().iter().flat_map(fs::metadata).map(|m| m.len()).sum::<u64>() > 1_000_000;
    source(&zone, 1_000_000);
    zone.ok(1, &["backup"]);
    assert!(!has_content());

    zone.ok(1, &["node", "set", "laptop", "--domain", "office"]);
    // The first source stays on its target.
    write_file(&zone.path("photos/b"), noise(2, 1_000_000));
    zone.ok(1, &["backup", zone.path("photos").to_str().unwrap(), "--copies", "1"]);
    assert!(has_content());
}

#[test]
fn the_disk_moves_to_another_device_between_two_backups() {
    let zone = with_one_disk(&["laptop", "desktop"]);
    let dir = source(&zone, 100_000);
    zone.ok(1, &["backup"]);
    for (from, to) in [(0, 2), (2, 1), (1, 0)] {
        move_disk(&zone, from, to);
        until("the other devices follow", || (0..3).all(|i| i == to || uses_through(&zone, i, to)).then_some(()));
        fs::write(dir.join(format!("on{to}")), noise(to as u64 + 2, 100_000)).unwrap();
        zone.ok(1, &["backup"]);
        zone.catch_up(from, 1);
        zone.restores(from, "latest", &format!("out{to}"), &dir);
    }
}

#[test]
fn copies_reach_a_disk_whose_device_can_read_the_first_disk_only_through_others() {
    let zone = with_one_disk(&["laptop", "desktop"]);
    // Two devices can read each sector, as after staging. Neither has the second disk.
    std::os::unix::fs::symlink(zone.path("own0/usb"), zone.path("own1/usb")).unwrap();
    until("the laptop has the disk at hand", || (!uses_through(&zone, 1, 0)).then_some(()));
    let dir = source(&zone, 3_000_000);
    zone.ok(1, &["source", "set", dir.to_str().unwrap(), "--copies", "2"]);
    zone.ok(1, &["backup"]);
    zone.ok(2, &["target", "add", "/proc/self/cwd/second", "--name", "second"]);
    until("the content lies on the second disk", || {
        let state = DaemonClient::connect(&zone.home(2)).unwrap().state(None).unwrap().unwrap();
        let copies = |sector| state.copies.values().filter(|c| c.sector == sector && c.is_stored()).count();
        let mut content = state.sectors.values().filter(|s| !s.system).peekable();
        (content.peek().is_some() && content.all(|s| copies(s.id) == 2)).then_some(())
    });
    fs::rename(zone.path("own0/usb"), zone.path("drawer")).unwrap();
    zone.restores(2, "latest", "out", &dir);
}

struct Mounted(PathBuf);

impl Drop for Mounted {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}

#[test]
fn a_mount_reads_through_another_device_and_follows_the_disk() {
    if !rustix::process::geteuid().is_root() {
        return zoneward_support::skip("tests of mount need root");
    }
    let zone = with_one_disk(&["laptop"]);
    let dir = source(&zone, 100_000);
    zone.ok(1, &["backup"]);
    fs::write(dir.join("b"), noise(2, 100_000)).unwrap();
    zone.ok(1, &["backup"]);
    let at = Mounted(zone.path("mnt"));
    fs::create_dir(&at.0).unwrap();
    let _serves = first_line(&mut zone.command(1, &["--json", "mount", at.0.to_str().unwrap()]));
    let shown = at.0.join("latest").join(dir.strip_prefix("/").unwrap());
    assert!(fs::read(shown.join("a")).unwrap() == noise(1, 100_000));
    move_disk(&zone, 0, 1);
    assert!(until("the mount follows", || fs::read(shown.join("b")).ok()) == noise(2, 100_000));
}

#[test]
fn a_backup_ends_by_itself_after_either_device_died_in_the_middle_of_a_sector() {
    let mut zone = with_one_disk(&["laptop", "desktop"]);
    until("three votes", || (zone.voters(0) == 3).then_some(()));
    move_disk(&zone, 0, 2);
    until("the laptop follows", || uses_through(&zone, 1, 2).then_some(()));
    let (dir, disk) = (source(&zone, 8_000_000), zone.path("own2/usb"));
    zone.ok(1, &["schedule", "limit", "--window", "00:00-24:00", "--upload", "20KiB"]);
    let _asks = begin_backup(&zone);
    let first = until("a sector is begun", || unfinished(&disk).pop());
    zone.kill(1);
    zone.start(1);
    until("its leftovers are deleted", || (!first.exists()).then_some(()));
    until("another sector is begun", || unfinished(&disk).pop());
    zone.kill(2);
    until("the limit is lifted", || zone.run(1, &["schedule", "limit", "--clear"]).status.success().then_some(()));
    until("the laptop names the cure", || zone.ok(1, &["status"]).contains("turn desktop on").then_some(()));
    zone.start(2);
    until("it is backed up by itself", || reads(&zone, 1, &dir.join("a")));
    until("nothing is left over", || unfinished(&disk).is_empty().then_some(()));
}

#[test]
fn a_full_disk_of_another_device_is_named_and_used_again_when_it_has_space() {
    let zone = Zone::new();
    let Some(disk) = Disk::small(&zone.path("own0/usb"), "12m") else { return };
    let zone = add_disk_and_devices(zone, &["laptop"]);
    // It is unmounted before the zone's folder goes.
    let (disk, dir) = (disk, source(&zone, 5_000_000));
    fs::write(disk.path().join("film"), vec![1; 9 << 20]).unwrap();
    let _asks = begin_backup(&zone);
    until("the laptop says why", || zone.ok(1, &["status"]).contains("the target is full").then_some(()));
    fs::remove_file(disk.path().join("film")).unwrap();
    until("it is backed up by itself", || reads(&zone, 1, &dir.join("a")));
}

#[test]
fn the_first_backup_of_a_new_device_waits_for_a_disk_that_is_slow_to_answer() {
    // The zone may or may not know by then which device has the disk.
    let zone = with_one_disk(&[]);
    let (code, mut stays) = zone.invite(0, "laptop", &[]);
    zone.ok(1, &["join", &code]);
    assert!(stays.wait().unwrap().success());
    // The disk does not answer for as long as strace runs.
    let holder = zone.up[0].as_ref().unwrap().id().to_string();
    let mut strace = Command::new("strace");
    strace.args(["-f", "-p", &holder, "-P", "/proc/self/cwd/usb", "-e", "inject=open,openat:delay_enter=300s"]);
    strace.current_dir(zone.path("own0")).stderr(fs::File::create(zone.path("trace")).unwrap());
    let spinning = rustix::process::geteuid().is_root().then(|| strace.spawn().ok()).flatten().map(Running);
    let Some(spinning) = spinning else { return zoneward_support::skip("it needs root and strace") };
    let has = |file: &str, text: &str| fs::read_to_string(zone.path(file)).unwrap().contains(text).then_some(());
    until("strace is attached", || has("trace", "attached"));

    let mut up = zone.command(1, &["--json", "--log", "debug", "up", "--listen", "127.0.0.1:0", "--api", "off"]);
    let _up = first_line(up.stderr(fs::File::create(zone.path("log")).unwrap()));
    fs::write(zone.path("own1/a"), "a").unwrap();
    let mut backup = zone.command(1, &["backup", zone.path("own1").to_str().unwrap(), "--copies", "1"]);
    let mut backup = Running(backup.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap());
    until("a look was too late", || has("log", "is asked again").or(backup.try_wait().unwrap().map(drop)));
    drop(spinning);
    let done = backup.wait_with_output();
    assert!(done.status.success() && has("log", "is asked again").is_some(), "{}", text(&done));
}

#[ignore = "slow"]
#[test]
fn a_device_without_space_to_stage_makes_its_copy_through_the_other_one() {
    let zone = Zone::new();
    let Some(small) = Disk::small(&zone.home(1), "12m") else { return };
    let zone = add_disk_and_devices(zone, &["laptop"]);
    // It is unmounted before the zone's folder goes.
    let _small = small;
    zone.ok(1, &["target", "add", "/proc/self/cwd/stick", "--name", "stick", "--domain", "far"]);
    let films = zone.path("films");
    write_file(&films.join("a"), noise(1, 16 << 20));
    zone.ok(0, &["backup", films.to_str().unwrap(), "--copies", "2"]);
    assert!(fs::metadata(largest_sector(&zone.path("own1/stick"))).unwrap().len() > 1 << 20);
    assert!(!zone.home(1).join("spool").exists());

    let stray = zone.home(1).join("spool/stray.part");
    write_file(&stray, "x");
    until("a leftover goes without a restart", || (!stray.exists()).then_some(()));
}
