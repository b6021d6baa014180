//! Secrets and lists as scripts hand them over: through pipes, and in the files of containers and units.

use std::io::Write;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::Stdio;

use crate::support::{Bench, PASSPHRASE, set_mode, text};

/// Runs a command without the variable of the passphrase. Its standard input is a pipe with this text.
fn piped(b: &Bench, input: &str, line: &[&str]) -> (Option<i32>, String) {
    let (reader, mut writer) = std::io::pipe().unwrap();
    writer.write_all(input.as_bytes()).unwrap();
    drop(writer);
    let done = b.command(line).env_remove("ZONEWARD_PASSPHRASE").stdin(reader).output().unwrap();
    (done.status.code(), text(&done))
}

#[test]
fn a_passphrase_comes_through_a_pipe_or_a_socket_and_two_options_share_none() {
    let b = Bench::new();
    let (code, said) = piped(&b, PASSPHRASE, &["--passphrase-file", "-", "init", "--target", "target"]);
    assert_eq!(code, Some(0), "{said}");

    // SSH and Node.js give a socket.
    let (mut ours, theirs) = UnixStream::pair().unwrap();
    ours.write_all(PASSPHRASE.as_bytes()).unwrap();
    drop(ours);
    let mut show = b.command(&["key", "show-recovery"]);
    show.env_remove("ZONEWARD_PASSPHRASE").env("ZONEWARD_PASSPHRASE_FILE", "/dev/stdin");
    let done = show.stdin(Stdio::from(OwnedFd::from(theirs))).output().unwrap();
    assert!(done.status.success(), "{}", text(&done));

    let both = ["--passphrase-file", "-", "key", "passphrase", "--new-passphrase-file", "/dev/stdin"];
    let (code, said) = piped(&b, &format!("{PASSPHRASE}\nanother long passphrase\n"), &both);
    assert!(code == Some(2) && said.contains("refer to the same pipe"), "{said}");
    let (code, said) = piped(&b, "secret", &["source", "add", "postgres://main", "--password-file", "-"]);
    assert!(code == Some(2) && said.contains("cannot be read from a pipe"), "{said}");
}

#[test]
fn a_credential_of_systemd_needs_no_chmod() {
    let b = Bench::with_zone();
    b.write("unit/passphrase", PASSPHRASE);
    set_mode(b.path("unit/passphrase"), 0o440);
    for (folder, warns) in [("unit", false), ("src", true)] {
        let mut show = b.command(&["key", "show-recovery", "--passphrase-file", "unit/passphrase"]);
        let done = show.env("CREDENTIALS_DIRECTORY", b.path(folder)).output().unwrap();
        assert_eq!((done.status.code(), text(&done).contains("chmod")), (Some(0), warns), "{}", text(&done));
    }
}

#[test]
fn an_endless_file_and_too_many_tags_are_refused_before_any_backup() {
    let b = Bench::with_zone();
    b.write("src/a.tmp", "a");
    for line in [
        "backup src --exclude-from",
        "source add src --exclude-from",
        "key show-recovery --passphrase-file",
        "target add webdav+http://127.0.0.1:1/zone --credentials-file",
        "notify add ping --url-file",
        "notify add ping http://127.0.0.1:1/ --ca-file",
        "--home other join --code-file",
        "--home other recover --target target --list --key",
    ] {
        let done = b.command(&Vec::from_iter(line.split(' '))).arg("/dev/zero").output().unwrap();
        assert!(!done.status.success() && text(&done).contains("it is a device"), "{line}: {}", text(&done));
    }
    let tags = Vec::from_iter((1..=33).map(|n| format!("--tag={n}")));
    let line = Vec::from_iter(["backup", "src"].into_iter().chain(tags.iter().map(String::as_str)));
    b.says(2, &line, "at most 32 tags");
    assert_eq!(b.status()["checkpoints"], 0);

    let (code, said) = piped(&b, "*.tmp\n", &[&line[..34], &["--exclude-from", "-"]].concat());
    assert_eq!(code, Some(0), "{said}");
    assert!(!b.expect(0, &["ls", "LATEST"]).contains("a.tmp"));
}

#[test]
fn the_own_house_is_the_own_house_in_any_letter_case() {
    let b = Bench::with_zone();
    b.expect(0, &["target", "set", "first", "--domain", "SITE/Attic"]);
    assert!(b.expect(0, &["--json", "target", "ls"]).contains("\"site/Attic\""));
    b.expect(0, &["schedule", "set", "--source", "ALL", "--window", "ANY", "--time-zone", "LOCAL"]);
}
