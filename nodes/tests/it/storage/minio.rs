//! The program with MinIO, whose answers differ from those of Amazon and of the other test servers.

use std::fs;
use std::net::TcpListener;
use std::process::{Command, Stdio};

use serde_json::json;

use crate::support::{Bench, Running, noise, until, write_credentials};

const SECRET: &str = "a secret with spaces";

/// Starts a server with one bucket that locks, and returns that bucket's URL. The file `key` gets the credentials.
fn start(b: &Bench) -> Option<(Running, String)> {
    let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    let mut minio = Command::new("minio");
    minio.args(["server", "--quiet", "--address", &format!("127.0.0.1:{port}")]).arg(b.path("minio"));
    minio.envs([
        ("MINIO_ROOT_USER", "ann"),
        ("MINIO_ROOT_PASSWORD", SECRET),
        ("MINIO_BROWSER", "off"),
        ("MINIO_UPDATE", "off"),
    ]);
    let Ok(server) = minio.env("HOME", b.path("")).stdout(Stdio::null()).stderr(Stdio::null()).spawn() else {
        zoneward_support::skip(format_args!("minio is not installed"));
        return None;
    };
    let server = Running(server);
    let bucket = format!("http://127.0.0.1:{port}/home");
    let mut create = Command::new("curl");
    create.args([
        "-fs",
        "--noproxy",
        "*",
        "--aws-sigv4",
        "aws:amz:us-east-1:s3",
        "-u",
        &format!("ann:{SECRET}"),
        "-X",
        "PUT",
    ]);
    create.args([
        "-H",
        "x-amz-content-sha256:UNSIGNED-PAYLOAD",
        "-H",
        "x-amz-bucket-object-lock-enabled:true",
        &bucket,
    ]);
    until("MinIO's start", || create.status().unwrap().success().then_some(()));
    write_credentials(&b.path("key"), &json!({"access_key_id": "ann", "secret_access_key": SECRET}));
    Some((server, format!("s3+{bucket}")))
}

#[test]
fn a_secret_may_have_spaces_and_pruned_data_waits_for_the_end_of_its_lock() {
    let b = Bench::new();
    let Some((_server, url)) = start(&b) else { return };
    b.expect(0, &["init", "--target", &url, "--credentials-file", "key"]);
    b.write("src/old", noise(1, 300_000));
    b.expect(0, &["backup", "src"]);
    fs::remove_file(b.path("src/old")).unwrap();
    b.write("src/new", "new");
    b.expect(0, &["backup", "--full"]);
    for command in [&["forget", "1", "--apply", "--now"][..], &["prune", "--apply"], &["backup"]] {
        let said = b.expect(0, command);
        assert!(!said.contains("WORM"), "{said}");
    }
    b.restores("out", &[]);

    write_credentials(&b.path("key"), &json!({"access_key_id": "a nn", "secret_access_key": SECRET}));
    let refused = b.run(&["target", "credentials", "first", "--credentials-file", "key"]);
    assert!(crate::support::text(&refused).contains("access_key_id contains a space"));
}
