//! The program with a target behind an S3 server: a real binary, a real server in this process.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use zoneward_support::s3_server::{KEY_ID, SECRET, Server};

use crate::support::{Bench, noise, set_mode, until, write_credentials};

const WRONG: &str = "a-secret-of-somebody-else";

/// A workplace with the credentials `right` and `wrong`, which no output may show.
fn with_credentials() -> Bench {
    let mut b = Bench::new();
    for (name, secret) in [("right", SECRET), ("wrong", WRONG)] {
        write_credentials(&b.path(name), &serde_json::json!({"access_key_id": KEY_ID, "secret_access_key": secret}));
        b.secrets.push(secret);
    }
    b
}

fn contains(dir: &Path, text: &[u8]) -> bool {
    fs::read_dir(dir).unwrap().map(|e| e.unwrap().path()).any(|p| {
        if p.is_dir() { contains(&p, text) } else { fs::read(&p).unwrap().windows(text.len()).any(|w| w == text) }
    })
}

#[ignore = "slow"]
#[test]
fn a_zone_lives_behind_s3_and_one_small_file_costs_little() {
    let (b, server) = (with_credentials(), Server::start());
    for i in 0..6 {
        b.write(&format!("src/large-{i}"), noise(i, 8_000_000));
    }
    b.write("src/small", noise(99, 10 << 10));
    let url = server.url("z");
    b.expect(0, &["init", "--target", &url, "--sector-min", "64MiB", "--credentials-file", "right"]);
    b.expect(0, &["backup", "src"]);
    // Nothing is left half done, and the credentials are nowhere but sealed.
    assert_eq!(server.loose_parts(), 0);
    assert!(server.files().iter().all(|f| !f.to_string_lossy().contains("incoming")));
    assert!(!contains(&b.path("zone"), SECRET.as_bytes()));
    assert!(!contains(server.dir.path(), SECRET.as_bytes()));
    b.expect(0, &["check", "--read-data"]);
    b.expect(0, &["restore", "latest", "--to", "back"]);
    let back = b.path("back").join(b.path("src").strip_prefix("/").unwrap());
    for i in 0..6 {
        assert!(fs::read(back.join(format!("large-{i}"))).unwrap() == noise(i, 8_000_000), "large-{i}");
    }
    let before = server.out_bytes.load(Ordering::Relaxed);
    b.expect(0, &["restore", "latest", b.path("src/small").to_str().unwrap(), "--to", "one"]);
    let moved = server.out_bytes.load(Ordering::Relaxed) - before;
    let one = b.path("one").join(b.path("src/small").strip_prefix("/").unwrap());
    assert_eq!(fs::read(one).unwrap(), noise(99, 10 << 10));
    println!("restoring 10 KiB of 48 MB moved {moved} bytes");
    // Fewer would mean that nothing was counted.
    assert!((10 << 10..8 << 20).contains(&moved), "restoring 10 KiB moved {moved} bytes");
    // A second checkpoint, and a second target that gets its copies from the first.
    b.write("src/later", b"later");
    b.expect(0, &["target", "add", "disk", "--name", "disk"]);
    b.expect(0, &["backup", "src"]);
    b.expect(0, &["check", "--read-data"]);
}

#[ignore = "slow"]
#[test]
fn restore_check_and_copy_read_each_byte_once_in_few_requests() {
    let (b, server) = (with_credentials(), Server::start());
    let mut files = vec![("large".to_owned(), noise(1, 56 << 20))];
    files.extend((0..1000).map(|i| (format!("small-{i}"), noise(2 * i + 3, 8 << 10))));
    files.iter().for_each(|(name, bytes)| fs::write(b.path("src").join(name), bytes).unwrap());
    b.expect(0, &["init", "--target", &server.url("z"), "--sector-min", "128MiB", "--credentials-file", "right"]);
    b.expect(0, &["backup", "src"]);
    let costs = |args: &[&str], requests_max: u64| {
        server.requests.store(0, Ordering::Relaxed);
        server.out_bytes.store(0, Ordering::Relaxed);
        b.expect(0, args);
        let (requests, mib) = (server.requests.load(Ordering::Relaxed), server.out_bytes.load(Ordering::Relaxed) >> 20);
        println!("{args:?}: {requests} requests, {mib} MiB");
        assert!(requests <= requests_max && (63..72).contains(&mib), "{args:?}: {requests} requests, {mib} MiB");
    };
    let restored = |to: &str| {
        let back = b.path(to).join(b.path("src").strip_prefix("/").unwrap());
        files.iter().for_each(|(name, bytes)| assert!(fs::read(back.join(name)).unwrap() == *bytes, "{name}"));
    };
    costs(&["restore", "latest", "--to", "back"], 7);
    restored("back");
    costs(&["check", "--read-data"], 40);
    // The sector's end comes first. Then each long answer breaks off in its middle.
    let mut reads = 0;
    server.rule(move |method, path| {
        let is_read = method == "GET" && path.contains("/sectors/");
        reads += u32::from(is_read);
        (is_read && (2..=5).contains(&reads)).then_some(zoneward_support::s3_server::Break::Half)
    });
    b.expect(0, &["restore", "latest", "--to", "again"]);
    restored("again");
    b.expect(0, &["target", "add", "disk", "--name", "disk"]);
    costs(&["backup", "src", "--copies", "2"], 45);
}

#[test]
fn a_buckets_ways_are_kept_in_the_home() {
    let (b, server) = (with_credentials(), Server::start());
    b.write("src/x", b"x");
    b.expect(0, &["init", "--target", &server.url("z"), "--credentials-file", "right"]);
    let kept = || crate::support::files_below(&b.path("zone/lessons"));
    let mut first = true;
    let refusal = zoneward_support::s3_server::Break::Answer {
        status: 403,
        code: "SecondLevelDomainForbidden",
        retry_after: None,
    };
    server.rule(move |_, _| std::mem::take(&mut first).then(|| refusal.clone()));
    b.expect(0, &["backup", "src"]);
    assert_eq!(kept().len(), 1);
    // From the first request on, the bucket's name is not in the path.
    let in_path = Arc::new(AtomicBool::new(false));
    let seen = in_path.clone();
    server.rule(move |_, path| {
        seen.fetch_or(path.starts_with(&format!("/{}", zoneward_support::s3_server::BUCKET)), Ordering::Relaxed);
        None
    });
    b.expect(0, &["backup", "src"]);
    assert!(!in_path.load(Ordering::Relaxed));
    fs::write(&kept()[0], b"\xff{").unwrap();
    b.expect(0, &["backup", "src"]);
    assert!(in_path.load(Ordering::Relaxed) && kept().is_empty());
}

#[ignore = "slow"]
#[test]
fn credentials_are_asked_for_tried_and_never_shown() {
    let (b, server) = (with_credentials(), Server::start());
    let url = server.url("z");
    b.says_all(2, &["init", "--target", &url], &["ZW-1320", "--credentials-file"]);
    b.write("open", "{}");
    set_mode(b.path("open"), 0o644);
    b.says(2, &["init", "--target", &url, "--credentials-file", "open"], "ZW-1321");
    b.says(7, &["init", "--target", &url, "--credentials-file", "wrong"], "ZW-1316");
    b.expect(0, &["init", "--target", "disk", "--sector-min", "1MiB"]);
    b.expect(0, &["target", "add", &url, "--name", "cloud", "--credentials-file", "right"]);
    let text = b.expect(7, &["target", "credentials", "cloud", "--credentials-file", "wrong"]);
    for told in ["ZW-1316", "secret_access_key", "SignatureDoesNotMatch", "zoneward target credentials"] {
        assert!(text.contains(told), "{text}");
    }
    // The refused commands changed nothing.
    b.write("src/x", b"x");
    b.expect(0, &["backup", "src", "--copies", "2"]);
    b.expect(0, &["check", "--read-data"]);
    b.expect(0, &["target", "credentials", "cloud", "--credentials-file", "right"]);
    // The store goes away: the zone says so, and works on with what it has.
    let port = server.port;
    drop(server);
    // Nobody else answers there.
    let held = tokio::net::TcpSocket::new_v4().unwrap();
    held.set_reuseaddr(true).unwrap();
    until("the port is free", || held.bind((std::net::Ipv4Addr::LOCALHOST, port).into()).ok());
    b.says(0, &["target", "ls"], "NOT REACHABLE");
    b.expect(0, &["restore", "latest", "--to", "back"]);
}

#[ignore = "slow"]
#[test]
fn archived_copies_are_named_never_given_up_and_count_again_when_thawed() {
    let (b, server) = (with_credentials(), Server::start());
    b.write("src/x", b"x");
    b.expect(0, &["init", "--target", &server.url("z"), "--sector-min", "1MiB", "--credentials-file", "right"]);
    b.expect(0, &["backup", "src"]);
    b.expect(0, &["target", "add", "disk", "--name", "disk"]);
    let (files, cloud) = (server.files(), b.sectors()[0]["copies"][0]["target"].as_str().unwrap().to_owned());
    let refusal =
        zoneward_support::s3_server::Break::Answer { status: 403, code: "InvalidObjectState", retry_after: None };
    for finds_it in [&["restore", "latest", "--to", "none"][..], &["check"]] {
        let refusal = refusal.clone();
        server.rule(move |method, path| (method == "GET" && path.contains(".zws")).then(|| refusal.clone()));
        b.says_all(7, finds_it, &["moved it to archive storage", "zoneward check"]);
        let status = b.expect(0, &["status"]);
        let (to_do, details) = status.split_once("details:").unwrap();
        assert!(
            to_do.contains("to archive storage") && !details.contains("newest checkpoints can be restored"),
            "{status}"
        );
        b.says(4, &["target", "remove", &cloud], "ZW-1326");

        server.repair();
        b.restores(finds_it[0], &[]);
        b.expect(0, &["check"]);
        assert!(!b.expect(0, &["status"]).contains("archive"));
    }
    assert_eq!(server.files().len(), files.len());
}
