//! The keys on a device: core dumps, weak passphrases, and a stolen disk.

use std::os::unix::process::ExitStatusExt;
use std::process::Command;

use rustix::process::{Pid, Signal, kill_process};

use crate::support::{Bench, Terminal, start, text};

#[test]
fn a_daemon_that_crashes_leaves_no_core_dump() {
    let b = Bench::with_zone();
    let plain = b.command(&["--json", "up", "--listen", "127.0.0.1:0", "--api", "off"]);
    let mut up = Command::new("sh");
    up.args(["-c", r#"ulimit -c "$(ulimit -Hc)" && exec "$@""#, "sh"]).arg(plain.get_program()).args(plain.get_args());
    up.envs(plain.get_envs().filter_map(|(name, value)| Some((name, value?)))).current_dir(b.dir.path());
    let (mut up, _) = start(up);
    let shown = |name: &str| std::fs::read_to_string(format!("/proc/{}/{name}", up.id())).unwrap();
    assert_eq!(shown("coredump_filter").trim(), "00000000", "no memory would be in a dump");
    let limits = shown("limits");
    let limit = limits.lines().find_map(|l| l.strip_prefix("Max core file size")?.split_whitespace().next()).unwrap();
    kill_process(Pid::from_raw(up.id() as i32).unwrap(), Signal::ABORT).unwrap();
    let ended = up.wait().unwrap();
    // Under a hard limit of 0, a collector may still get the registers.
    assert!(ended.signal().is_some() && (limit == "0" || !ended.core_dumped()), "{ended}, limit {limit}");
}

#[test]
fn a_script_may_set_a_weak_passphrase_and_gets_one_warning() {
    let b = Bench::new();
    let o = b.command(&["init", "--target", "target"]).env("ZONEWARD_PASSPHRASE", "x").output().unwrap();
    assert!(o.status.success() && text(&o).matches("easy to guess").count() == 1, "{}", text(&o));
    for (old, new, is_weak) in [("x", "abababababababab", true), ("abababababababab", "four plain words here", false)] {
        let mut change = b.command(&["key", "passphrase"]);
        let o = change.env("ZONEWARD_PASSPHRASE", old).env("ZONEWARD_NEW_PASSPHRASE", new).output().unwrap();
        assert!(o.status.success() && text(&o).contains("easy to guess") == is_weak, "{}", text(&o));
    }
}

#[test]
fn a_person_is_offered_random_words_and_may_keep_a_weak_passphrase() {
    let b = Bench::with_zone();
    let mut old = crate::support::PASSPHRASE.to_owned();
    for takes_offer in [true, false] {
        let mut change = b.command(&["key", "passphrase"]);
        change.env("ZONEWARD_PASSPHRASE", &old);
        let mut person = Terminal::start(change);
        person.type_secret("new passphrase", "short");
        let offer = person.between("such as: ", "\r");
        assert_eq!(offer.split(' ').count(), 5);
        old = if takes_offer { offer } else { "short".into() };
        person.type_secret("a stronger passphrase", &old);
        if takes_offer {
            person.type_secret("enter it once more", &old);
        }
        assert_eq!(person.exit_code(), Some(0));
    }
}

#[test]
fn status_says_what_a_stolen_disk_gives_away() {
    let b = Bench::with_zone();
    let said = match b.json(&["status"]).get("home_encrypted").unwrap().as_bool() {
        Some(true) => "keys are stored on an encrypted disk",
        Some(false) => "keys are stored on an unencrypted disk",
        None => "keys are stored on a disk that may not be encrypted",
    };
    assert!(b.expect(0, &["status"]).contains(said));
}
