//! Commands around a source and snapshots of it: a real binary, real file systems where the machine has them (root,
//! loop devices, btrfs-progs, xfsprogs), and tools that write down what they are asked where it cannot have them (ZFS,
//! LVM).

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::support::{Bench, Disk, install, last_json, noise, settled, until, write_file};

/// A zone, and a folder with one file that is no source yet.
fn zone() -> Bench {
    let b = Bench::new();
    b.write("src/file", b"one");
    b.init();
    b
}

/// The exit code and the summary of a backup.
fn backup(b: &Bench) -> (i32, serde_json::Value) {
    let o = b.run(&["--json", "backup"]);
    (o.status.code().unwrap(), last_json(&o))
}

fn cat(b: &Bench, path: &Path) -> Vec<u8> {
    let o = b.run(&["cat", "latest", path.to_str().unwrap()]);
    assert!(o.status.success(), "{}", String::from_utf8_lossy(&o.stderr));
    o.stdout
}

/// A tool that writes down how it is called, in `calls`, and does this.
fn tool(b: &mut Bench, name: &str, text: &str) {
    let dir = b.path("tools");
    fs::create_dir_all(&dir).unwrap();
    let log = format!("#!/bin/sh\necho \"{name} $*\" >> '{}'\n{text}\n", b.arg("calls"));
    b.write("script", log);
    install(&b.path("script"), &dir.join(name));
    b.tools = Some(dir);
}

fn tool_calls(b: &Bench) -> Vec<String> {
    let text = fs::read_to_string(b.path("calls")).unwrap();
    text.lines().map(str::to_owned).collect()
}

fn sh(text: &str) {
    let o = Command::new("sh").args(["-ec", text]).output().unwrap();
    assert!(o.status.success(), "{text}: {}", String::from_utf8_lossy(&o.stderr));
}

#[test]
fn a_command_that_fails_stops_its_source_and_no_other() {
    let b = zone();
    b.write("db/data", b"data");
    let log = b.arg("log");
    b.expect(0, &["source", "add", "src"]);
    let before = format!("echo before >> {log}; echo locked >&2; exit 5");
    let after = format!("echo after $ZONEWARD_OUTCOME >> {log}");
    b.expect(0, &["source", "add", "db", "--before", &before, "--after", &after, "--hook-limit", "30"]);
    let (code, said) = backup(&b);
    assert_eq!(
        (code, said["refused"][0]["code"].as_str(), said["complete"].as_bool()),
        (8, Some("ZW-1410"), Some(false))
    );
    assert!(said["refused"][0]["what"].as_str().unwrap().contains("it exited with code 5: locked"), "{said}");
    assert_eq!(fs::read_to_string(&log).unwrap(), "before\nafter failed\n");
    assert_eq!(cat(&b, &b.path("src/file")), b"one");
    assert_eq!(b.run(&["cat", "latest", &b.arg("db/data")]).status.code(), Some(1));
    // A dry run runs nothing.
    b.expect(0, &["backup", "--dry-run"]);
    assert_eq!(fs::read_to_string(&log).unwrap(), "before\nafter failed\n");
    b.expect(
        0,
        &["source", "set", "db", "--before", &format!("test -z \"$ZONEWARD_PASSPHRASE\" && echo before >> {log}")],
    );
    let (code, said) = backup(&b);
    assert_eq!(code, 0, "{said}");
    assert_eq!(fs::read_to_string(&log).unwrap(), "before\nafter failed\nbefore\nafter read\n");
    assert_eq!(cat(&b, &b.path("db/data")), b"data");
    // The source is stored; that something may still be stopped is told.
    b.expect(0, &["source", "set", "db", "--before", "", "--after", "exit 3"]);
    let (code, said) = backup(&b);
    let db = said["sources"].as_array().unwrap().iter().find(|s| s["hooks_failed"] == 1);
    assert!(code == 3 && db.is_some(), "{said}");
    let listed = b.expect(0, &["source", "ls"]);
    assert!(listed.contains("after: exit 3") && !listed.contains("before:"), "{listed}");
}

#[test]
fn a_node_runs_only_what_was_allowed_on_it() {
    let b = zone();
    b.expect(0, &["source", "add", "src", "--before", "true"]);
    fs::remove_file(b.path("zone/allowed-commands")).unwrap();
    b.says_all(4, &["backup"], &["ZW-1412", "zoneward source allow"]);
    b.expect(0, &["source", "allow", "src"]);
    b.expect(0, &["backup"]);
    b.expect(2, &["source", "set", "src", "--snapshot", "command"]);
    b.expect(2, &["source", "set", "src", "--snapshot", "shadow"]);
    b.expect(1, &["source", "set", "elsewhere", "--snapshot", "off"]);
}

#[test]
fn a_snapshot_command_names_the_folder_to_read_and_the_sources_path_is_stored() {
    let b = zone();
    let shot = b.arg("shot");
    let make = format!("cp -a \"$ZONEWARD_SOURCE\" {shot} && echo later > \"$ZONEWARD_SOURCE/file\" && echo {shot}");
    b.expect(
        0,
        &[
            "source",
            "add",
            "src",
            "--snapshot",
            "command",
            "--snapshot-command",
            &make,
            "--after",
            &format!("rm -r {shot}"),
        ],
    );
    assert_eq!(backup(&b).0, 0);
    assert_eq!(cat(&b, &b.path("src/file")), b"one");
    assert!(!b.path("shot").exists());
    assert!(!b.expect(0, &["ls", "latest"]).contains("/shot"));
}

#[test]
fn a_dfs_name_is_what_is_stored_wherever_it_lies() {
    let b = zone();
    b.write("mnt/photos/one", b"one");
    b.expect(2, &["source", "add", "dfs://media/photos"]);
    b.expect(2, &["dfs", "map", "me dia", "mnt"]);
    b.expect(0, &["dfs", "map", "dfs://media", "mnt"]);
    b.expect(2, &["source", "add", "dfs://media/../photos"]);
    // Slashes at the end and doubled ones mean nothing.
    b.expect(0, &["source", "add", "dfs://media//photos/", "--exclude", "*.tmp"]);
    b.expect(0, &["source", "set", "dfs://media/photos/", "--hook-limit", "60"]);
    b.expect(0, &["source", "add", "dfs://media/photos", "--exclude", "*.tmp"]);
    b.write("mnt/photos/x.tmp", b"x");
    assert_eq!(backup(&b).0, 0);
    let listed = b.expect(0, &["ls", "latest"]);
    assert!(
        listed.contains("dfs://media/photos/one") && !listed.contains(&b.arg("mnt")) && !listed.contains("x.tmp"),
        "{listed}"
    );
    assert_eq!(cat(&b, Path::new("dfs://media/photos/one")), b"one");
    b.expect(0, &["restore", "latest", "dfs://media/photos/one", "--to", "back"]);
    assert_eq!(fs::read(b.path("back/dfs:/media/photos/one")).unwrap(), b"one");
    // The share is mounted elsewhere now.
    fs::rename(b.path("mnt"), b.path("srv")).unwrap();
    b.says(1, &["backup"], "ZW-1403");
    let nodes: serde_json::Value = serde_json::from_slice(&b.run(&["--json", "node", "ls"]).stdout).unwrap();
    let node = nodes["nodes"][0]["name"].as_str().unwrap();
    b.expect(0, &["dfs", "map", "media", "srv", "--node", node]);
    let (code, said) = backup(&b);
    // Its folder was changed so shortly before the first backup that it may be looked at again: as changed, never as
    // new.
    let source = &said["sources"][0];
    assert_eq!(
        (code, source["path"].as_str(), source["new"].as_u64(), source["gone"].as_u64()),
        (0, Some("dfs://media/photos"), Some(0), Some(0)),
        "{said}"
    );
    b.write("srv/photos/one", b"spoiled");
    b.expect(0, &["restore", "latest", "--in-place"]);
    assert_eq!(fs::read(b.path("srv/photos/one")).unwrap(), b"one");
    assert!(!Path::new("/dfs:").exists());
    b.expect(0, &["dfs", "unmap", "media"]);
    b.expect(4, &["dfs", "unmap", "media", "--node", node]);
    b.expect(0, &["source", "remove", "dfs://media/photos"]);
    b.expect(0, &["dfs", "unmap", "media", "--node", node]);
}

#[test]
#[ignore = "slow"]
fn a_btrfs_source_is_read_from_a_snapshot_that_is_removed() {
    let mut b = zone();
    let Some(fs_) = Disk::image("btrfs", &b.path("mounted")) else { return };
    sh(&format!(
        "btrfs subvolume create {0}/vol; mkdir {0}/vol/data; echo one > {0}/vol/data/file",
        fs_.path().display()
    ));
    let (vol, data) = (fs_.path().join("vol"), fs_.path().join("vol/data"));
    let snapshots = || fs::read_dir(&vol).unwrap().filter(|e| e.as_ref().unwrap().file_name() != "data").count();
    // The command after runs as soon as there is a snapshot: what it writes is of the next backup.
    let after = "echo $ZONEWARD_OUTCOME > \"$ZONEWARD_SOURCE/file\"";
    b.expect(0, &["source", "add", data.to_str().unwrap(), "--after", after]);
    assert_eq!(backup(&b).0, 0);
    assert_eq!(cat(&b, &data.join("file")), b"one\n");
    assert_eq!(fs::read(data.join("file")).unwrap(), b"snapshot\n");
    assert_eq!(snapshots(), 0);
    b.expect(0, &["source", "set", data.to_str().unwrap(), "--after", ""]);
    settled(&data.join("file"));
    let (code, said) = backup(&b);
    assert_eq!((code, said["sources"][0]["changed"].as_u64()), (0, Some(1)), "{said}");
    // A snapshot has the same times and numbers: nothing else counts as changed.
    let (code, said) = backup(&b);
    assert_eq!(
        (code, said["sources"][0]["changed"].as_u64(), said["sources"][0]["new_bytes"].as_u64()),
        (0, Some(0), Some(0))
    );
    // A run that is killed while it has one.
    b.expect(0, &["source", "set", data.to_str().unwrap(), "--after", "test -e /nowhere || sleep 20"]);
    let mut cut = b.command(&["backup"]).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    until("the snapshot", || (snapshots() == 1).then_some(()));
    cut.kill().unwrap();
    cut.wait().unwrap();
    assert_eq!(snapshots(), 1, "nobody was left to remove it");
    b.expect(0, &["source", "set", data.to_str().unwrap(), "--after", ""]);
    // The whole subvolume, with what the killed run left in it.
    b.expect(0, &["source", "add", vol.to_str().unwrap()]);
    assert_eq!(backup(&b).0, 0);
    assert_eq!(snapshots(), 0);
    assert!(!b.expect(0, &["ls", "latest"]).contains("zoneward-snapshot"));
    // If a snapshot would miss files, auto reads the live tree and says so, and an explicit kind refuses.
    sh(&format!("btrfs subvolume create {0}/nested; echo in > {0}/nested/file", data.display()));
    b.says_all(0, &["backup"], &["could not create a snapshot, so the live files were read", "nested"]);
    assert_eq!(cat(&b, &data.join("nested/file")), b"in\n");
    b.expect(0, &["source", "set", data.to_str().unwrap(), "--snapshot", "btrfs"]);
    assert_eq!(backup(&b).0, 3);
    b.expect(0, &["source", "set", data.to_str().unwrap(), "--one-file-system"]);
    tool(&mut b, "btrfs", "echo no space left >&2; exit 1");
    b.says_all(3, &["backup"], &["ZW-1411", "no space left"]);
}

#[test]
#[ignore = "slow"]
fn files_of_an_xfs_source_are_read_through_clones() {
    let b = zone();
    let Some(xfs) = Disk::image("xfs", &b.path("mounted")) else { return };
    let (data, large) = (xfs.path().join("data"), xfs.path().join("data/large"));
    write_file(&data.join("small"), b"small");
    let len = 96u64 << 20;
    fs::write(&large, noise(1, len as usize)).unwrap();
    b.expect(0, &["source", "add", data.to_str().unwrap(), "--snapshot", "reflink"]);
    // At every moment its first and last eight bytes are the same number, or one apart.
    let file = fs::OpenOptions::new().write(true).open(&large).unwrap();
    for at in [0, len - 8] {
        file.write_all_at(&[0; 8], at).unwrap();
    }
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for n in 1u64.. {
                file.write_all_at(&n.to_le_bytes(), 0).unwrap();
                file.write_all_at(&n.to_le_bytes(), len - 8).unwrap();
                std::thread::sleep(Duration::from_millis(60));
                if stop.load(Ordering::Relaxed) {
                    return;
                }
            }
        });
        let (code, said) = backup(&b);
        stop.store(true, Ordering::Relaxed);
        assert_eq!((code, said["sources"][0]["unsteady"].as_u64()), (0, Some(0)), "{said}");
    });
    let stored = cat(&b, &large);
    let at = |i: usize| u64::from_le_bytes(stored[i..i + 8].try_into().unwrap());
    assert_eq!(stored.len() as u64, len);
    assert!(at(0) - at(len as usize - 8) <= 1, "{} {}", at(0), at(len as usize - 8));
    assert_eq!(cat(&b, &data.join("small")), b"small");
    assert_eq!(fs::read_dir(&data).unwrap().count(), 2, "clones have no names");
}

#[test]
fn a_zfs_snapshot_is_made_read_and_destroyed() {
    let mut b = zone();
    let top = b.arg("");
    let top = top.trim_end_matches('/');
    let text = format!(
        "case \"$*\" in
         *filesystem*) printf 'tank/data\\t{top}\\n';;
         snapshot*) n=\"{top}/.zfs/snapshot/${{2#*@}}\"; mkdir -p \"$n\" && cp -a {top}/src \"$n/\" && echo later > {top}/src/file;;
         destroy*) rm -r \"{top}/.zfs/snapshot/${{2#*@}}\";;
         esac"
    );
    tool(&mut b, "zfs", &text);
    b.expect(0, &["source", "add", "src", "--snapshot", "zfs"]);
    assert_eq!(backup(&b).0, 0);
    assert_eq!(cat(&b, &b.path("src/file")), b"one");
    let calls = tool_calls(&b);
    let name = calls[1].strip_prefix("zfs snapshot tank/data@zoneward-").unwrap();
    assert_eq!(name.len(), 32);
    assert_eq!(calls[0], format!("zfs list -H -t filesystem -o name,mountpoint {}", b.arg("src")));
    assert_eq!(calls[2], format!("zfs list -H -t snapshot -o name tank/data@zoneward-{name}"));
    assert_eq!(calls[3..], [format!("zfs destroy tank/data@zoneward-{name}")]);
    assert_eq!(fs::read_dir(b.path("zone/source-snapshots")).unwrap().count(), 0);
    // One that cannot be removed is told, kept in mind, and tried again.
    tool(&mut b, "zfs", &text.replace("destroy*) rm", "destroy*) echo dataset is busy >&2; exit 1; rm"));
    let (code, said) = backup(&b);
    assert_eq!((code, said["sources"][0]["hooks_failed"].as_u64()), (3, Some(1)), "{said}");
    assert_eq!(fs::read_dir(b.path("zone/source-snapshots")).unwrap().count(), 1);
    tool(&mut b, "zfs", &text);
    assert_eq!(backup(&b).0, 0);
    assert_eq!(fs::read_dir(b.path("zone/source-snapshots")).unwrap().count(), 0);
    assert_eq!(tool_calls(&b).iter().filter(|c| c.starts_with("zfs destroy")).count(), 4);
}

#[test]
fn an_lvm_snapshot_is_made_read_and_removed() {
    let mut b = zone();
    let src = b.arg("src");
    tool(&mut b, "lvs", "case \"$*\" in *vg_name*) echo '  vg|data|';; esac");
    tool(&mut b, "lvcreate", "");
    tool(
        &mut b,
        "mount",
        &format!(
            "for at; do :; done; rel={src}; top=$(stat -c %m {src}); rel=${{rel#$top}}; mkdir -p \"$at/$(dirname $rel)\" && cp -a {src} \"$at/$rel\""
        ),
    );
    let remove = format!("rm -r {}/source-snapshots/*/*", b.arg("zone"));
    tool(&mut b, "lvremove", &remove);
    b.expect(0, &["source", "add", "src", "--snapshot", "lvm"]);
    assert_eq!(backup(&b).0, 0);
    assert_eq!(cat(&b, &b.path("src/file")), b"one");
    let calls = tool_calls(&b);
    assert!(calls[0].starts_with("lvs --noheadings --separator | --options vg_name,lv_name,pool_lv /"), "{calls:?}");
    let name = calls[1].strip_prefix("lvcreate --snapshot --permission r --name zoneward-").unwrap();
    let (name, rest) = name.split_once(' ').unwrap();
    assert_eq!(rest, "--extents 15%ORIGIN vg/data");
    assert!(calls[2].starts_with("mount -t ") && calls[2].contains(&format!(" /dev/vg/zoneward-{name} ")), "{calls:?}");
    assert!(calls[2].contains(" -o ro"), "{calls:?}");
    assert_eq!(calls[3], format!("lvs --noheadings --options lv_name vg/zoneward-{name}"));
    assert_eq!(calls[4..], [format!("lvremove --yes vg/zoneward-{name}")]);
    assert_eq!(fs::read_dir(b.path("zone/source-snapshots")).unwrap().count(), 0);
}

#[test]
fn the_command_after_a_killed_backup_runs_once() {
    let b = Bench::with_zone();
    b.write("src/file", "x");
    let after = format!("echo $ZONEWARD_OUTCOME >>{}", b.arg("ran"));
    b.expect(0, &["source", "add", "src", "--before", "kill -9 $PPID", "--after", &after]);
    assert_eq!(b.run(&["backup"]).status.code(), None);
    assert!(!b.path("ran").exists());
    for _ in 0..2 {
        b.expect(0, &["tidy"]);
        assert_eq!(fs::read_to_string(b.path("ran")).unwrap(), "failed\n");
    }
}

#[test]
fn the_command_before_a_killed_backup_does_not_outlast_the_one_after() {
    let b = Bench::with_zone();
    b.write("src/file", "x");
    let log = b.arg("log");
    // The service takes two seconds to stop.
    let before = format!("exec >/dev/null 2>&1; kill -9 $PPID; sleep 2; echo stopped >>{log}");
    b.expect(0, &["source", "add", "src", "--before", &before, "--after", &format!("echo started >>{log}")]);
    assert_eq!(b.run(&["backup"]).status.code(), None);
    b.expect(0, &["tidy"]);
    assert_eq!(fs::read_to_string(&log).unwrap(), "stopped\nstarted\n");
}
