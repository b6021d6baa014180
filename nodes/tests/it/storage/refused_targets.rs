//! A target is accepted only if a recovery could use it, and a refusal leaves nothing behind.

use std::fs;
use std::process::Command;

use super::hosted::{Hosted, Kind, Quirk, always};
use crate::support::{Bench, all_below, copy_env, exits, last_json, program, target_server, text};

const DAV: Kind = Kind::WebDav("dav");
const MARKER: &str = "home/zoneward-target.json";
const NO_OBJECTS: &str = "<ListBucketResult><IsTruncated>false</IsTruncated></ListBucketResult>";

/// Stores that take a backup, and would not give it back.
const UNUSABLE: [(Kind, Quirk); 11] = [
    (Kind::Bucket, always(403, "AccessDenied", |r, _| r.asks("list-type"))),
    (Kind::Bucket, always(200, NO_OBJECTS, |r, _| r.asks("list-type"))),
    (Kind::Bucket, always(403, "AccessDenied", |r, store| r.is("GET", MARKER) && store.visible(MARKER).is_some())),
    (Kind::Bucket, always(403, "AccessDenied", |r, _| r.is("GET", ".zws"))),
    (Kind::Bucket, always(403, "InvalidObjectState", |r, _| r.is("GET", ".zws"))),
    (Kind::Bucket, always(501, "NotImplemented", |r, _| r.has("range"))),
    (Kind::Bucket, always(404, "NoSuchKey", |r, _| r.is("GET", "owner-key"))),
    (Kind::VersionedBucket, always(403, "AccessDenied", |r, _| r.is("GET", "pointer"))),
    (Kind::VersionedBucket, always(403, "AccessDenied", |r, _| r.is("PUT", "owner-key.json"))),
    (DAV, always(403, "Forbidden", |r, _| r.is("GET", "/sectors/"))),
    (DAV, always(403, "Forbidden", |r, _| r.is("GET", "owner-key"))),
];

fn with_server(kind: Kind, quirks: &[Quirk]) -> (Bench, Hosted) {
    let server = Hosted::start(kind, quirks);
    let mut b = Bench::new();
    server.give_key(&mut b);
    (b, server)
}

fn write_settings(b: &Bench, url: &str, source: &str) {
    let targets = format!(
        "[[target]]\nname = 'usb'\nurl = 'usb/backup'\n[[target]]\nname = 'cloud'\nurl = '{url}'\ncredentials-file = 'key'\n"
    );
    b.write("zone.toml", format!("{targets}[[source]]\npath = '{}'\n", b.arg(source)));
}

#[test]
fn a_store_that_no_recovery_could_use_is_refused_and_left_as_it_was() {
    let mut b = Bench::new();
    b.init();
    for (n, (kind, quirk)) in UNUSABLE.into_iter().enumerate() {
        let server = Hosted::start(kind, &[quirk]);
        server.give_key(&mut b);
        let url = server.url();
        let before = server.store().content();
        write_settings(&b, &url, "src");
        for args in [
            &["target", "add", &url, "--credentials-file", "key"][..],
            &["--home", "other", "init", "--target", &url, "--credentials-file", "key", "--kit", "kit.html"],
            &["--home", "other", "config", "apply", "--init", "zone.toml"],
        ] {
            let done = b.run(args);
            assert_eq!(done.status.code(), Some(7), "store {n}, {args:?}: {}", text(&done));
            assert_eq!(server.store().content(), before, "store {n}, {args:?}");
            assert!(["other", "usb", "kit.html"].iter().all(|name| !b.path(name).exists()), "store {n}, {args:?}");
        }
    }
    assert_eq!(b.json(&["target", "ls"])["targets"].as_array().unwrap().len(), 1);
}

#[test]
fn a_webdav_folder_that_cannot_be_listed_gets_no_file() {
    let unlisted = always(403, "Forbidden", |r, store| r.method == "PROPFIND" && store.folders.contains(&r.path));
    let (b, server) = with_server(DAV, &[unlisted]);
    b.expect(7, &["init", "--target", &server.url(), "--credentials-file", "key"]);
    assert_eq!(server.store().visible_names(), [""; 0]);
}

#[test]
fn a_settings_file_with_a_mistake_writes_nothing_to_any_target() {
    for kind in [Kind::VersionedBucket, DAV] {
        let (b, server) = with_server(kind, &[]);
        write_settings(&b, &server.url(), "scr");
        assert!(!b.run(&["config", "apply", "--init", "zone.toml"]).status.success());
        assert_eq!(server.store().writes, 0);
        write_settings(&b, &server.url(), "src");
        b.expect(0, &["config", "apply", "--init", "zone.toml"]);
    }
}

#[test]
fn a_target_server_gets_no_key_file_from_a_zone_that_is_refused() {
    let (b, bucket) = with_server(Kind::Bucket, &[always(403, "AccessDenied", |r, _| r.is("PUT", "owner-key"))]);
    let (_running, url, _) = target_server(&b);
    let before = all_below(&b.path("server")).len();
    let server = format!("[[target]]\nname = 'friend'\nurl = '{url}'\ncredentials-file = 'credentials'\n");
    b.write(
        "zone.toml",
        format!("{server}[[target]]\nname = 'cloud'\nurl = '{}'\ncredentials-file = 'key'\n", bucket.url()),
    );
    b.expect(7, &["config", "apply", "--init", "zone.toml"]);
    assert_eq!(all_below(&b.path("server")).len(), before);
    bucket.set_quirks(&[]);
    b.expect(0, &["config", "apply", "--init", "zone.toml"]);
}

#[test]
fn a_marker_that_could_only_be_hidden_is_written_again_by_the_next_attempt() {
    let keeps_versions = always(403, "AccessDenied", |r, _| r.method == "DELETE" && r.asks("versionId"));
    let takes_one_key = always(403, "AccessDenied", |r, _| r.is("PUT", "owner-key.json"));
    let (b, server) = with_server(Kind::VersionedBucket, &[keeps_versions, takes_one_key]);
    write_settings(&b, &server.url(), "src");
    b.expect(7, &["config", "apply", "--init", "zone.toml"]);
    assert_eq!(server.store().visible_names(), [""; 0]);
    server.set_quirks(&[keeps_versions]);
    b.expect(0, &["config", "apply", "--init", "zone.toml"]);
    assert!(server.store().visible(MARKER).is_some());
}

#[test]
fn a_test_sector_that_could_not_be_removed_does_not_occupy_the_location() {
    let stuck = always(403, "AccessDenied", |r, store| r.is("DELETE", ".zws") && store.used() > 1000);
    let (b, server) = with_server(Kind::Bucket, &[stuck]);
    let init = ["init", "--target", &server.url(), "--credentials-file", "key"];
    b.expect(7, &init);
    server.set_quirks(&[]);
    b.expect(0, &init);
}

#[test]
fn credentials_that_may_not_delete_get_no_test_sector() {
    let (b, server) = with_server(Kind::Bucket, &[always(403, "AccessDenied", |r, _| r.method == "DELETE")]);
    b.expect(0, &["init", "--target", &server.url(), "--credentials-file", "key"]);
    assert!(!server.store().content().concat().contains("sectors"));
}

#[test]
fn a_refusal_removes_nothing_that_was_there() {
    for kind in [Kind::VersionedBucket, DAV] {
        let (b, server) = with_server(kind, &[]);
        let url = server.url();
        b.write("src/letter", "letter");
        b.expect(0, &["init", "--target", &url, "--credentials-file", "key"]);
        b.expect(0, &["backup", "src"]);
        b.expect(0, &["--home", "other", "init", "--target", "usb"]);
        let before = server.store().content();
        b.expect(4, &["--home", "other", "target", "add", &url, "--credentials-file", "key"]);
        // Shared, it gets as far as its second key file.
        let code = b.run(&["target", "qr", "first", "--with-credentials", "--json"]);
        b.write("code", last_json(&code)["code"].as_str().unwrap());
        server.set_quirks(&[always(403, "AccessDenied", |r, _| r.is("PUT", "owner-key.json"))]);
        let mut add = b.command(&["--home", "other", "target", "add", "-"]);
        exits(7, add.stdin(fs::File::open(b.path("code")).unwrap()));
        assert_eq!(server.store().content(), before);
    }
}

#[test]
fn a_target_that_a_recovery_can_no_longer_use_fails_its_test_and_takes_no_such_credentials() {
    let (b, server) = with_server(Kind::Bucket, &[]);
    b.write("src/letter", "letter");
    b.expect(0, &["init", "--target", &server.url(), "--credentials-file", "key"]);
    b.expect(0, &["backup", "src"]);
    let test = ["target", "test", "first", "--size", "1MiB"];
    for quirk in [
        always(404, "NoSuchKey", |r, _| r.is("GET", "owner-key")),
        always(404, "NoSuchKey", |r, _| r.is("GET", "pointer")),
        always(403, "AccessDenied", |r, _| r.asks("delimiter")),
    ] {
        server.set_quirks(&[quirk]);
        b.says(7, &test, "recovers  FAILED");
    }
    b.expect(7, &["target", "credentials", "first", "--credentials-file", "key"]);
    server.set_quirks(&[]);
    b.expect(0, &test);
}

#[test]
fn a_folder_where_a_removable_disk_belongs_is_refused_until_the_disk_is_mounted() {
    let b = Bench::new();
    let folder = "/run/media/ann/Backup/zoneward";
    // Runs the program in a mount namespace of its own, with an empty `/run`.
    let run = |first: &str, args: &[&str]| {
        let script = format!("mount -t tmpfs none /run && mkdir -p /run/media/ann/Backup && {first} && exec \"$@\"");
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-c", &script, "sh"]).arg(program()).args(args).current_dir(b.path(""));
        copy_env(&b.command(args), &mut command);
        command.output()
    };
    if !run("true", &["--version"]).is_ok_and(|done| done.status.success()) {
        return zoneward_support::skip("it needs root and unshare");
    }
    let refuses = |args: &[&str]| {
        let done = run("true", args).unwrap();
        assert!(done.status.code() == Some(4) && text(&done).contains("ZW-1336"), "{}", text(&done));
    };
    refuses(&["init", "--target", folder]);
    b.init();
    refuses(&["target", "add", folder]);
    let mounted = run("mount -t tmpfs none /run/media/ann/Backup", &["target", "add", folder]).unwrap();
    assert!(mounted.status.success(), "{}", text(&mounted));
}
