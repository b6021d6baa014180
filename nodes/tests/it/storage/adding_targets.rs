//! Adding a target: one command takes what another prints, and a refusal says what to type.

use std::fs::{self, File};
use std::process::{Command, Output};

use zoneward_targets::code::TargetCode;

use crate::support::{Bench, PASSPHRASE, exits, program, set_mode, start, text};

const ADD: [&str; 6] = ["target", "token", "add", "--data", "server", "--account"];

/// Makes a token for an account, and saves standard output under the account's name.
fn save_token(b: &Bench, account: &str, more: &[&str]) -> String {
    let o = b.run(&[&ADD[..], &[account], more].concat());
    let printed = String::from_utf8(o.stdout.clone()).unwrap();
    assert!(o.status.success() && printed.lines().count() == 1, "{}", text(&o));
    assert!(!String::from_utf8_lossy(&o.stderr).contains(printed.trim()));
    b.write(account, &printed);
    set_mode(b.path(account), 0o600);
    printed
}

#[test]
fn a_token_or_a_code_is_taken_as_it_was_printed() {
    let b = Bench::new();
    let early = b.run(&[&ADD[..], &["ann", "--code"]].concat());
    assert!(!early.status.success() && text(&early).contains("start zoneward target serve"), "{}", text(&early));
    assert!(!b.path("server").exists());
    let (_server, told) =
        start(b.command(&["--json", "target", "serve", "--data", "server", "--listen", "127.0.0.1:0"]));
    let (url, listening) = (told["url"].as_str().unwrap(), told["listening"].as_str().unwrap());
    assert!(url.starts_with(&format!("zoneward://{listening}/#")), "{url}");

    let paste = |args: &[&str]| {
        exits(0, b.command(args).stdin(File::open(b.path("ann")).unwrap()));
    };
    save_token(&b, "ann", &["--code"]);
    paste(&["init", "--target", "-", "--sector-min", "1MiB"]);
    b.expect(0, &["target", "add", "disk"]);
    b.expect(0, &["target", "remove", "first"]);
    paste(&["target", "add", "-"]);
    // The disk has the name target-2.
    b.expect(0, &["target", "credentials", "target-3", "--credentials-file", "ann"]);
    assert!(save_token(&b, "ann", &[]).starts_with("zts_"));
    b.expect(0, &["target", "credentials", "target-3", "--credentials-file", "ann"]);

    for (host, wanted) in [
        ("NAS.example", url.replace("127.0.0.1", "nas.example")),
        ("nas.example:8443", url.replace(listening, "nas.example:8443")),
        ("2001:db8::1", url.replace("127.0.0.1", "[2001:db8::1]")),
    ] {
        let code = TargetCode::parse(&save_token(&b, "bob", &["--code", "--host", host])).unwrap();
        assert_eq!(code.url.to_string(), wanted);
    }
    b.expect(2, &[&ADD[..], &["bob", "--code", "--host", "https://nas"]].concat());
}

#[test]
fn a_server_named_in_another_programs_way_is_refused_with_the_right_form() {
    let b = Bench::new();
    for (typed, advice) in [
        ("ann@nas:backups", "sftp://host/folder"),
        ("192.0.2.5:/backups", "sftp://host/folder"),
        ("https://cloud.example/dav", "the server type"),
        ("sftp://ann@nas/backups", "credentials file"),
        ("sftp://nas/backups", "host_key"),
        ("s3://nas:9000/bucket", "secret_access_key"),
    ] {
        let said = b.expect(2, &["init", "--target", typed]);
        assert!(said.contains(advice), "{said}");
        assert_eq!(fs::read_dir(b.path("")).unwrap().count(), 1, "{typed} left something");
    }
}

/// Runs `init` while each `fsync` of this path fails. `None` where strace is not installed.
fn init_with_failing_sync(b: &Bench, path: &str, error: &str) -> Option<Output> {
    let mut c = Command::new("strace");
    c.args(["-f", "-o", "trace", "-P", &b.arg(path), "-e", &format!("inject=fsync,fdatasync:error={error}")]);
    c.arg(program()).args(["--home", "zone", "init", "--target", "target"]);
    let o = c.current_dir(b.path("")).env("ZONEWARD_PASSPHRASE", PASSPHRASE).output();
    let o = o.inspect_err(|e| zoneward_support::skip(format_args!("strace: {e}"))).ok()?;
    assert!(fs::read_to_string(b.path("trace")).unwrap().contains("INJECTED"), "{}", text(&o));
    Some(o)
}

#[test]
fn a_share_that_cannot_sync_folders_is_a_target_and_one_that_cannot_sync_files_is_left_empty() {
    let b = Bench::new();
    for (path, error, usable) in
        [("target/.zoneward-target.json.new", "EINVAL", false), ("target", "EIO", false), ("target", "EINVAL", true)]
    {
        let Some(o) = init_with_failing_sync(&b, path, error) else { return };
        let found = [o.status.success(), b.path("zone").exists(), b.path("target").exists()];
        assert_eq!(found, [usable; 3], "{path} {error}: {}", text(&o));
    }
}

#[test]
fn no_target_is_made_on_a_disk_that_fstab_names_and_that_is_not_mounted() {
    let b = Bench::new();
    fs::create_dir(b.path("usb")).unwrap();
    b.write("fstab", format!("LABEL=backup {} ext4 nofail 0 2\n", b.arg("usb")));
    b.write("zone.toml", "[[target]]\nname = 'usb'\nurl = 'usb/backup'\n");
    // Runs the program in a mount namespace of its own, which has that fstab.
    let run = |first: &str, args: &[&str]| {
        let like = b.command(args);
        let mut command = Command::new("unshare");
        let script = format!("mount --bind fstab /etc/fstab && {first} && exec \"$@\"");
        command.args(["--mount", "sh", "-c", &script, "sh"]).arg(program()).args(args).current_dir(b.path(""));
        command.envs(like.get_envs().filter_map(|(name, value)| Some((name, value?)))).output().unwrap()
    };
    if !run("true", &["--version"]).status.success() {
        return zoneward_support::skip(format_args!("it needs root, and a file /etc/fstab"));
    }
    let refuses = |args: &[&str]| {
        let done = run("true", args);
        assert!(done.status.code() == Some(4) && text(&done).contains("ZW-1336"), "{}", text(&done));
        assert!(!b.path("usb/backup").exists());
    };
    refuses(&["init", "--target", "usb/backup"]);
    refuses(&["config", "apply", "--init", "zone.toml"]);
    b.init();
    refuses(&["target", "add", "usb/backup"]);
    let mounted = run("mount -t tmpfs none usb", &["target", "add", "usb/backup"]);
    assert!(mounted.status.success(), "{}", text(&mounted));
}

#[test]
fn a_target_that_gets_no_copy_of_the_existing_data_is_not_said_to_be_complete() {
    let b = Bench::new();
    b.expect(0, &["init", "--target", "target"]);
    b.write("src/letter", "letter");
    b.expect(0, &["backup", "src"]);
    assert!(!b.expect(0, &["target", "add", "second"]).contains("--copies"));
    b.expect(0, &["source", "set", "src", "--copies", "2"]);
    b.expect(0, &["backup"]);
    b.says_all(0, &["target", "add", "third"], &["cannot restore", "--copies 3"]);
}
