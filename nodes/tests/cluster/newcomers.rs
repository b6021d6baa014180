//! What a newcomer is told: after Ctrl-C, about copies, and before forgetting.

use std::fs;
use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process};

use crate::support::{Bench, Running, Zone, assert_same, daemon, first_line, last_json, noise, text, until};

#[test]
fn ctrl_c_leaves_a_daemons_backup_running_and_says_how_to_cancel_it() {
    let b = Bench::new();
    b.write("src/a", "a");
    b.init();
    let hold = format!("touch {}; until [ -e {} ]; do sleep 0.1; done", b.arg("begun"), b.arg("go"));
    b.expect(0, &["source", "add", "src", "--before", &hold]);
    let _up = daemon(&b);
    let waiting = Running(b.command(&["backup"]).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap());
    until("the backup begins", || b.path("begun").exists().then_some(()));
    kill_process(Pid::from_child(&waiting), Signal::INT).unwrap();
    let ended = waiting.wait_with_output();
    let said = text(&ended);
    assert_eq!(ended.status.code(), Some(130), "{said}");
    assert!(said.contains("continues in the background") && said.contains("zoneward backup --stop"), "{said}");
    assert_eq!(b.status()["running"], 1);
    b.write("go", "");
    until("the backup ends", || (b.status()["checkpoints"] == 1).then_some(()));
}

#[test]
fn a_code_that_no_longer_counts_is_not_blamed_on_the_network() {
    let z = Zone::new();
    let (code, mut stays) = z.invite(0, "nas", &[]);
    // The command catches Ctrl-C only once it waits for a node.
    let status = format!("/proc/{}/status", stays.id());
    let catches = |line: &str| u64::from_str_radix(line.strip_prefix("SigCgt:")?.trim(), 16).ok();
    let is_caught = || fs::read_to_string(&status).unwrap().lines().filter_map(catches).any(|mask| mask & 2 != 0);
    until("the invite waits", || is_caught().then_some(()));
    kill_process(Pid::from_child(&stays), Signal::INT).unwrap();
    assert_eq!(stays.wait().unwrap().code(), Some(130));
    let refused = z.run(1, &["join", &code]);
    let said = text(&refused);
    assert_eq!(refused.status.code(), Some(13), "{said}");
    assert!(said.contains("has expired or was cancelled") && !said.contains("firewall"), "{said}");
}

#[test]
fn a_used_code_names_its_node_and_the_time_to_the_newcomer_and_in_the_log() {
    let mut z = Zone::new();
    z.kill(0);
    let mut up = z.command(0, &["--json", "up", "--listen", "127.0.0.1:0", "--api", "off"]);
    z.up[0] = Some(first_line(up.stderr(fs::File::create(z.path("log")).unwrap())).0);
    let before = jiff::Timestamp::now().as_second();
    let code = z.join(1, "attic");
    let refused = z.run(2, &["--json", "join", &code]);
    assert_eq!(refused.status.code(), Some(13), "{}", text(&refused));
    let why = last_json(&refused)["why"].as_str().unwrap().to_owned();
    let time = why.split_once("(attic, ").unwrap().1.split_once(')').unwrap().0;
    let second = time.parse::<jiff::Timestamp>().unwrap().as_second();
    assert!((before..=jiff::Timestamp::now().as_second()).contains(&second), "{why}");
    let is_event =
        |line: &str| line.contains("a node was not allowed to join") && line.contains(&format!("attic, {time}"));
    until("the log has it", || fs::read_to_string(z.path("log")).unwrap().lines().any(is_event).then_some(()));
}

#[test]
fn a_zone_begins_without_a_target_and_each_command_leads_to_the_next() {
    let b = Bench::new();
    b.write("src/a", "a");
    b.expect(2, &["init", "--passphrase-on-targets"]);
    b.says_all(0, &["init", "--name", "home"], &["recovery-kit.html", "1. Add a target", "zoneward target add"]);
    b.says(0, &["status"], "zoneward target add");
    b.says(7, &["backup", "src"], "zoneward target add");
    let _up = daemon(&b);
    b.says(7, &["backup", "src"], "zoneward target add");
    b.expect(0, &["target", "add", "target"]);
    b.expect(0, &["backup", "src"]);
    b.write("words", b.words());
    b.expect(0, &["--home", "new", "--passphrase-file", "words", "recover", "--target", "target", "--to", "out"]);
    assert_same(&b.path("src"), &b.restored("out"));
}

#[test]
fn a_backup_counts_its_further_copies_and_forget_the_space_that_it_frees() {
    let b = Bench::new();
    b.expect(0, &["init", "--target", "one", "--target", "two", "--sector-min", "1MiB"]);
    for seed in [1, 2] {
        b.write("src/a", noise(seed, 512 << 10));
        b.says(0, &["backup", "src", "--copies", "2", "--full"], "copies created on other targets: ");
    }
    // Two copies of half a MiB, and a little for headers and padding.
    b.says_all(0, &["forget", "--keep-last", "1"], &["frees about 1.0", " MiB on the targets"]);
    // A device without the catalogs and without a target still knows the whole sectors.
    for gone in ["zone/catalogs", "one", "two"] {
        fs::remove_dir_all(b.path(gone)).unwrap();
    }
    b.says_all(0, &["forget", "--keep-last", "1"], &["can free at least 1.0", "the catalogs cannot be read"]);
}

#[test]
fn advice_fits_what_was_typed() {
    let b = Bench::with_zone();
    b.write("src/stays", noise(9, 400_000));
    for seed in [1, 2] {
        b.write("src/a", noise(seed, 4096));
        b.expect(0, &["backup", "src"]);
    }
    let said = b.expect(0, &["forget", "--keep-last", "1"]);
    assert!(said.contains("too little space") && !said.contains(" 0 B"), "{said}");
    b.says(2, &["restore", "latest"], "--in-place");
    let said = text(&b.run(&["notify", "add", "command", "/bin/false"]));
    assert!(said.contains("must exit with code 0") && !said.contains("password"), "{said}");
}
