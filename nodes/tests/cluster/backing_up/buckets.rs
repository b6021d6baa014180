//! A bucket of a real Garage server as a source.

use std::fs;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::time::Duration;

use serde_json::{Value, json};

use crate::support::{Bench, Garage, assert_same, daemon, files_below, noise, write_credentials, xattrs};

const IN_PLACE: [&str; 4] = ["restore", "latest", "dfs://photos", "--in-place"];

fn mapped() -> Option<(Garage, Bench)> {
    let mut b = Bench::new();
    let garage = Garage::start(&b.path(""))?;
    b.secrets.push("5555555555555555");
    b.init();
    b.expect(0, &["dfs", "map", "photos", &url(&garage), "--credentials-file", "keys.json"]);
    b.expect(0, &["source", "add", "dfs://photos"]);
    Some((garage, b))
}

fn url(garage: &Garage) -> String {
    format!("s3+http://{}/photos", garage.bucket.address)
}

/// Lets the objects grow older than the longest tick of a clock. A fresh one whose time happens to be a whole second
/// looks like one on a coarse clock, and the backup after the next fetches it again.
fn outlast_a_tick() {
    std::thread::sleep(Duration::from_millis(2100));
}

fn figures(of: &Value, names: &[&str]) -> Value {
    names.iter().map(|name| of[name].clone()).collect()
}

#[test]
fn objects_come_back_as_files_and_as_objects_whatever_their_keys() {
    let Some((garage, b)) = mapped() else { return };
    let (s3, long) = (&garage.bucket, "n".repeat(700));
    let keys = [
        "a",
        "a/b",
        "a.b",
        "x//y",
        "/top",
        "../up",
        "in/./it",
        "full/",
        "%20sp%2Bace%25%20",
        "line%0A%01%3C%26",
        "%C3%A4",
        &long,
    ];
    keys.iter().for_each(|key| s3.put(key, key));
    ["empty", "dir/", "a/"].iter().for_each(|key| s3.put(key, ""));
    let film = noise(1, (17 << 20) + 5);
    b.write("film", &film);
    let headers = ["-H", "content-type: video/x-film", "-H", "x-amz-meta-author: ann", "-H", "content-encoding: gzip"];
    s3.ask("2026/film", &[&headers[..], &["-T", &b.arg("film")]].concat()).unwrap();
    outlast_a_tick();
    b.expect(0, &["backup"]);
    assert_eq!(b.json(&["backup"])["sectors"], 0);

    b.expect(0, &["restore", "latest:dfs://photos", "--to", "out"]);
    assert_eq!(files_below(&b.path("out")).len(), keys.len() + 2);
    assert!(fs::read(b.path("out/2026/film")).unwrap() == film && b.path("out/dir").is_dir());
    assert_eq!(xattrs(&b.path("out/2026/film"))[&b"user.s3.x-amz-meta-author"[..]], b"ann");
    if b.rescue("target", "rescued") {
        assert_same(&b.path("out"), &b.path("rescued/dfs:/photos"));
    }

    keys.iter().chain(&["empty", "dir/", "a/", "2026/film"]).for_each(|key| s3.delete(key));
    b.expect(0, &[&IN_PLACE[..], &["--verify"]].concat());
    keys.iter().for_each(|key| assert_eq!(s3.get(key).as_deref(), Some(*key)));
    assert_eq!(["empty", "dir/", "a/", "x/"].map(|key| s3.get(key).is_some()), [true, true, true, false]);
    assert!(s3.ask("2026/film", &[]).unwrap() == film);
    let head = String::from_utf8(s3.ask("2026/film", &["-I"]).unwrap()).unwrap();
    assert!(headers.iter().skip(1).step_by(2).all(|line| head.contains(line)), "{head}");
    // The film has another ETag now.
    let again = b.json(&[&IN_PLACE[..], &["--delete"]].concat());
    assert_eq!(figures(&again, &["kept", "bytes", "put_aside_count"]), json!([keys.len() + 4, 0, 0]));
}

#[test]
fn a_daemon_follows_a_listing_of_several_pages_and_a_change_of_metadata_alone() {
    let Some((garage, b)) = mapped() else { return };
    let s3 = &garage.bucket;
    s3.put("n/[1-1100]", "same");
    s3.put("cache/deep/x", "left out");
    b.expect(0, &["source", "set", "dfs://photos", "--exclude", "cache/"]);
    let _daemon = daemon(&b);
    let backup = || figures(&b.json(&["backup"])["sources"][0], &["files", "changed", "gone", "excluded"]);
    outlast_a_tick();
    assert_eq!(backup(), json!([1100, 0, 0, 1]));
    s3.delete("n/999");
    s3.ask("n/7", &["-X", "PUT", "--data-binary", "same", "-H", "x-amz-meta-stars: 5"]).unwrap();
    assert_eq!(backup(), json!([1099, 1, 1, 1]));
    b.expect(0, &["restore", "latest", "dfs://photos/n/7", "--to", b.path("out").to_str().unwrap()]);
    let restored = crate::support::files_below(&b.path("out")).remove(0);
    assert_eq!(xattrs(&restored)[&b"user.s3.x-amz-meta-stars"[..]], b"5");
    b.expect(0, &["restore", "1", "dfs://photos", "--in-place", "--delete"]);
    assert_eq!([s3.get("n/999").unwrap(), s3.get("cache/deep/x").unwrap()], ["same", "left out"]);
}

#[test]
fn a_restore_in_place_keeps_each_object_that_no_backup_has() {
    let Some((garage, b)) = mapped() else { return };
    let s3 = &garage.bucket;
    s3.put("{edited,saved}", "one");
    b.expect(0, &["backup"]);
    s3.put("saved", "two");
    b.expect(0, &["backup"]);
    s3.put("{edited,added}", "new");
    let first = ["restore", "1", "dfs://photos", "--in-place"];
    assert_eq!(b.json(&[&first[..], &["--delete", "--dry-run"]].concat())["put_aside_count"], 2);
    assert_eq!(b.json(&[&first[..], &["--overwrite", "never"]].concat())["stayed"], 2);
    b.says(0, &["restore", "1", "--in-place"], "must be restored in place separately");
    assert_eq!(s3.get("{edited,saved,added}").unwrap(), "newtwonew");

    let done = b.json(&[&first[..], &["--delete"]].concat());
    b.expect(0, &[&first[..], &["--delete"]].concat());
    assert_eq!((s3.get("{edited,saved}").unwrap(), s3.get("added")), ("oneone".into(), None));
    let kept = |moved: &Value| s3.get(moved["kept"].as_str()?.strip_prefix("dfs://photos/")?);
    assert_eq!(done["put_aside"].as_array().unwrap().iter().filter_map(kept).collect::<Vec<_>>(), ["new", "new"]);
}

#[test]
fn neither_an_unreadable_object_nor_an_empty_or_silent_bucket_loses_a_backup() {
    let Some((garage, b)) = mapped() else { return };
    let s3 = &garage.bucket;
    s3.put("note", "first");
    b.expect(0, &["backup"]);
    s3.put_unreadable("note");
    let is_whole = || assert_eq!(b.expect(0, &["cat", "latest", "dfs://photos/note"]), "first");
    for kind in [&["backup"][..], &["backup", "--full"]] {
        b.says(3, kind, "note");
        is_whole();
    }
    s3.delete("note");
    b.says(4, &["backup"], "--allow-empty");
    drop(garage.server);
    b.expect(8, &["backup", "--allow-empty"]);
    assert!(b.json(&["doctor"]).to_string().contains("source-unopened"));
    is_whole();
}

/// A proxy that calls `before` with each request. If that says so, the proxy answers 404 itself.
fn proxy(server: String, before: impl Fn(&str) -> bool + Clone + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let pass = move |mut client: TcpStream| {
        let (mut server, mut bytes) = (TcpStream::connect(&server)?, [0; 8192]);
        let (mut answers, mut back) = (server.try_clone()?, client.try_clone()?);
        std::thread::spawn(move || std::io::copy(&mut answers, &mut back));
        while let len @ 1.. = client.read(&mut bytes)? {
            match before(&String::from_utf8_lossy(&bytes[..len])) {
                true => client.write_all(b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n")?,
                false => server.write_all(&bytes[..len])?,
            }
        }
        server.shutdown(Shutdown::Both)
    };
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let pass = pass.clone();
            std::thread::spawn(move || pass(client));
        }
    });
    format!("s3+http://{address}/photos")
}

#[test]
fn an_object_that_is_not_found_counts_as_deleted_only_if_the_listing_lacks_it() {
    let Some((garage, b)) = mapped() else { return };
    let s3 = std::sync::Arc::new(garage.bucket);
    ["deleted", "deleted-not", "hidden"].iter().for_each(|key| s3.put(key, "text"));
    let url = proxy(s3.address.clone(), move |request| {
        if request.starts_with("GET /photos/deleted ") {
            s3.delete("deleted");
        }
        request.starts_with("GET /photos/hidden ")
    });
    b.expect(0, &["dfs", "map", "photos", &url, "--credentials-file", "keys.json"]);
    let said = b.expect(3, &["backup"]);
    assert!(said.contains("hidden: cannot read") && !said.contains("deleted: "), "{said}");
    assert_eq!(b.expect(0, &["cat", "latest", "dfs://photos/deleted-not"]), "text");
}

#[test]
fn wrong_keys_a_name_in_use_and_a_target_in_the_bucket_are_refused() {
    let Some((garage, b)) = mapped() else { return };
    write_credentials(&b.path("wrong.json"), &json!({"access_key_id": "a", "secret_access_key": "b"}));
    b.says(1, &["dfs", "map", "other", &url(&garage), "--credentials-file", "wrong.json"], "nothing was changed");
    b.says(2, &["dfs", "map", "other", &url(&garage)], "--credentials-file");
    b.says(2, &["dfs", "map", "photos", "src"], "both a folder and a bucket");
    garage.bucket.put("note", "first");
    b.expect(0, &["backup"]);
    let inside = format!("{}/backups", url(&garage));
    let add = ["target", "add", &inside, "--name", "inside", "--credentials-file", "keys.json"];
    b.says(4, &add, "overlaps the source dfs://photos");
    b.expect(0, &["source", "remove", "dfs://photos"]);
    b.expect(0, &add);
    for refused in [&["backup", "dfs://photos"][..], &["restore", "1", "dfs://photos", "--in-place", "--delete"]] {
        b.says(2, refused, "overlaps the target inside");
    }
    garage.bucket.put("2026/a", "one");
    assert_eq!(b.json(&["backup", "dfs://photos/2026"])["sources"][0]["files"], 1);
    // Another spelling of the server's address.
    b.expect(
        0,
        &["dfs", "map", "photos", &url(&garage).replace("//127.", "//0x7f."), "--credentials-file", "keys.json"],
    );
    b.says(2, &["restore", "1", "dfs://photos", "--in-place", "--delete"], "overlaps the target inside");
}

#[test]
fn unchanged_objects_from_before_the_upgrade_are_judged_by_their_content() {
    let mut b = Bench::without_forms();
    let Some(garage) = Garage::start(&b.path("")) else { return };
    b.expect(0, &["init", "--target", "target"]);
    b.expect(0, &["dfs", "map", "photos", &url(&garage), "--credentials-file", "keys.json"]);
    b.expect(0, &["source", "add", "dfs://photos"]);
    for n in 0..20 {
        garage.bucket.put(&format!("mail{n}"), &"letter\n".repeat(1 + 300 * n));
    }
    outlast_a_tick();
    b.expect(0, &["backup"]);
    b.switch = None;
    b.expect(0, &["backup"]);
    assert_eq!(b.json(&["backup"])["sectors"], 0);
    b.write("noise", noise(1, 600));
    for n in 0..5 {
        garage.bucket.ask(&format!("mail{n}"), &["-T", &b.arg("noise")]).unwrap();
    }
    b.says(0, &["backup"], "look encrypted or damaged");
}
