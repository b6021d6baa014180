//! Set-uid programs, capabilities and devices come back only on the device that stored them, or on request.

use std::fs;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::Path;

use rustix::fs::{CWD, FileType, Mode, XattrFlags, makedev, mknodat, setxattr};
use serde_json::{Value, json};

use crate::support::{ANN, Bench, Zone, exits, last_json, rest, set_mode, start, text, until, xattrs};

/// A file capability of version 2: `cap_net_raw`, permitted.
const CAPABILITY: [u8; 20] = [0, 0, 0, 2, 0, 0x20, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];

/// Makes a tree with every special right. A user who is not root gets only the set-uid program.
fn plant(top: &Path) -> Rights {
    let tool = top.join("tool");
    fs::create_dir_all(top).unwrap();
    fs::write(&tool, "#!/bin/sh\n").unwrap();
    if chown(&tool, Some(ANN), Some(ANN)).is_ok() {
        let _ = setxattr(&tool, "security.capability", &CAPABILITY, XattrFlags::empty());
        let _ = setxattr(&tool, "trusted.note", b"x", XattrFlags::empty());
    }
    if mknodat(CWD, top.join("null"), FileType::CharacterDevice, Mode::RUSR, makedev(1, 3)).is_ok() {
        fs::hard_link(top.join("null"), top.join("null2")).unwrap();
    }
    set_mode(&tool, 0o6755);
    rights(top)
}

#[derive(Debug, PartialEq)]
struct Rights {
    mode: u32,
    owner: u32,
    attributes: usize,
    devices: usize,
}

fn rights(top: &Path) -> Rights {
    let tool = top.join("tool");
    let meta = tool.metadata().unwrap();
    let devices = ["null", "null2"].iter().filter(|name| top.join(name).exists()).count();
    let attributes = xattrs(&tool).iter().filter(|(name, _)| *name != b"security.selinux").count();
    Rights { mode: meta.mode() & 0o7777, owner: meta.uid(), attributes, devices }
}

fn plain(owner: u32) -> Rights {
    Rights { mode: 0o755, owner, attributes: 0, devices: 0 }
}

#[ignore = "slow"]
#[test]
fn files_of_another_device_lose_their_special_rights_unless_asked() {
    let mut zone = Zone::new().apart();
    zone.join(1, "laptop");
    let (source, path) = (zone.path("source"), zone.path("source").to_str().unwrap().to_owned());
    let stored = plant(&source);
    zone.ok(1, &["backup", &path, "--copies", "1"]);
    zone.catch_up(0, 1);
    let below = |to: &str| zone.path(to).join(source.strip_prefix("/").unwrap());
    let restore = |node, to: &str, more: &[&str]| {
        let made = zone
            .json(node, &[&["restore", "latest", "--verify", "--to", zone.path(to).to_str().unwrap()], more].concat());
        (rights(&below(to)), made["limits"].to_string())
    };
    assert_eq!(restore(1, "own", &[]).0, stored);
    let (got, told) = restore(0, "foreign", &[]);
    assert_eq!(got, plain(stored.owner));
    assert!(told.contains("special_rights") && told.contains("\"device\"") == (stored.devices > 0), "{told}");
    assert_eq!(restore(0, "foreign", &["--as-stored"]).0, stored, "a second run adds them");

    // Sharing the source and allowing it here does not make its backups this device's own.
    zone.ok(0, &["source", "set", &path, "--shared"]);
    assert_eq!(restore(0, "shared", &[]).0, plain(stored.owner));

    let token = zone.json(0, &["token", "create", "--label", "t", "--scope", "admin"])["token"].clone();
    let outs = ["api", "api-as-stored"].map(|to| (zone.path(to), below(to)));
    zone.kill(0);
    let (_up, told) = start(zone.command(0, &["--json", "up", "--listen", "127.0.0.1:0", "--api", "127.0.0.1:0"]));
    let ask = |request: &str, body: &str| -> Value {
        serde_json::from_str(&rest(told["api"].as_str().unwrap(), token.as_str().unwrap(), request, body).1).unwrap()
    };
    for ((to, top), as_stored) in outs.iter().zip([false, true]) {
        let body = json!({"checkpoint": "latest", "to": to, "as_stored": as_stored}).to_string();
        let id =
            until("the node takes requests", || ask("POST /api/v1/restores", &body)["id"].as_str().map(str::to_owned));
        let job = until("it is done", || {
            Some(ask(&format!("GET /api/v1/restores/{id}"), "")).filter(|j| j["state"] == "done")
        });
        assert_eq!((rights(top) == stored, job["withheld"] == 0), (as_stored, as_stored), "{job}");
    }

    // Neither does the removal of the device, as after a theft.
    zone.ok(0, &["node", "remove", "laptop"]);
    let made = zone.json(0, &["restore", "latest", "--to", zone.path("removed").to_str().unwrap()]);
    assert_eq!(rights(&zone.path("removed").join(source.strip_prefix("/").unwrap())), plain(stored.owner), "{made}");

    zone.ok(0, &["rollback", "latest", "--apply"]);
    assert_eq!(rights(&source), plain(stored.owner));
}

#[ignore = "slow"]
#[test]
fn an_import_brings_no_special_rights_and_no_foreign_owner_unless_asked() {
    let b = Bench::with_zone();
    let stored = plant(&b.path("src"));
    let ok = |home: &str, args: &[&str]| {
        let mut c = b.command(args);
        let o = c.env("ZONEWARD_HOME", b.path(home)).env("ZONEWARD_USER_PASSPHRASE", "theirs alone").output().unwrap();
        assert!(o.status.success(), "{args:?}: {}", text(&o));
        o
    };
    ok("zone", &["backup", "src"]);
    ok("zone", &["user", "add", "ann", "--source", &b.arg("src")]);
    ok("zone", &["user", "key", "ann", "--kit", "kit.html", "--passphrase"]);
    ok("zone", &["user", "export", "ann", "--to", "export"]);
    let me = b.dir.path().metadata().unwrap().uid();
    for (name, more, want) in [("plain", None, plain(me)), ("whole", Some("--as-stored"), stored)] {
        let (home, at) = (format!("{name}-home"), format!("{}={}", b.arg("src"), b.arg(name)));
        ok(&home, &["init", "--target", &format!("{name}-target"), "--sector-min", "1MiB"]);
        let made =
            ok(&home, &[&["--json", "user", "import", "export", "--grant", "--at", &at], more.as_slice()].concat());
        assert_eq!((rights(&b.path(name)), last_json(&made)["withheld"] == 0), (want, more.is_some()));
    }
}

#[test]
fn a_recovered_device_gets_its_own_files_back_whole() {
    let b = Bench::with_zone();
    let stored = plant(&b.path("src"));
    b.expect(0, &["backup", "src"]);
    let words = crate::support::words_in(&b.path("zone/recovery-kit.html"));
    fs::remove_dir_all(b.path("zone")).unwrap();
    fs::remove_dir_all(b.path("src")).unwrap();
    exits(0, b.command(&["recover", "--target", "target", "--in-place"]).env("ZONEWARD_PASSPHRASE", words));
    assert_eq!(rights(&b.path("src")), stored);
    b.expect(0, &["backup"]);
}
