//! Daemons during a pause and on a metered line. The rules for each kind of work are tested in `consensus`.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Stdio;

use serde_json::Value;

use crate::support::{Running, Zone, first_line, noise, text, until, write_file};

/// Restarts a daemon, whose NetworkManager says from now on what the file `metered` has.
fn restart_on_line(zone: &mut Zone, i: usize, metered: &str) {
    zone.ok(i, &["schedule", "conditions", "--metered", "skip"]);
    write_file(&zone.path("metered"), metered);
    write_file(&zone.path("bin/nmcli"), format!("#!/bin/sh\ncat {}\n", zone.path("metered").display()));
    fs::set_permissions(zone.path("bin/nmcli"), fs::Permissions::from_mode(0o755)).unwrap();
    zone.kill(i);
    let path = format!("{}:{}", zone.path("bin").display(), std::env::var("PATH").unwrap());
    let mut up = zone.command(i, &["--json", "up", "--listen", "127.0.0.1:0", "--api", "off"]);
    zone.up[i] = Some(first_line(up.env("PATH", path)).0);
}

fn trouble(zone: &Zone, kind: &str) -> Option<Value> {
    zone.json(0, &["status"])["troubles"].as_array().unwrap().iter().find(|t| t["kind"] == kind).cloned()
}

fn follow_advice(zone: &Zone, kind: &str) {
    let told = until(kind, || trouble(zone, kind));
    zone.ok(0, &Vec::from_iter(told["commands"][0].as_str().unwrap().split(' ').skip(1)));
    assert_eq!(trouble(zone, kind), None);
}

fn until_packing_is(zone: &Zone, wanted: bool) {
    let packs = || zone.json(0, &["status"]).to_string().contains(r#""kind":"pack""#);
    until("packing begins or ends", || (packs() == wanted).then_some(()));
}

/// Types a backup that lasts until the limit is cleared.
fn slow_backup(zone: &Zone) -> Running {
    write_file(&zone.path("source/film"), noise(1, 32 << 20));
    zone.ok(0, &["schedule", "limit", "--window", "00:00-24:00", "--upload", "100KiB"]);
    let mut backup = zone.command(0, &["backup", zone.path("source").to_str().unwrap()]);
    let typed = Running(backup.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
    until_packing_is(zone, true);
    typed
}

fn until_backed_up(zone: &Zone) {
    until("the backup ends", || zone.run(0, &["ls", "latest"]).status.success().then_some(()));
    zone.restores(0, "latest", "out", &zone.path("source"));
}

#[test]
fn a_pause_stops_a_running_backup_which_goes_on_when_the_pause_runs_out() {
    let zone = Zone::new();
    let mut typed = slow_backup(&zone);
    zone.ok(0, &["pause"]);
    until_packing_is(&zone, false);
    assert!(!until("the command gives up", || typed.try_wait().unwrap()).success());
    zone.ok(0, &["schedule", "limit", "--clear"]);
    zone.ok(0, &["pause", "1s"]);
    until_backed_up(&zone);
}

#[test]
fn a_prune_that_a_pause_stops_is_not_said_to_be_done() {
    let zone = Zone::new();
    let source = zone.path("source");
    for n in 0..40 {
        write_file(&source.join(format!("{n:02}")), noise(n, 256 << 10));
    }
    zone.ok(0, &["backup", source.to_str().unwrap()]);
    for n in (0..40).step_by(5) {
        fs::remove_file(source.join(format!("{n:02}"))).unwrap();
    }
    zone.ok(0, &["backup"]);
    zone.ok(0, &["forget", "1", "--apply", "--now"]);
    zone.ok(0, &["schedule", "limit", "--window", "00:00-24:00", "--upload", "100KiB"]);
    let mut prune = zone.command(0, &["prune", "--max-waste", "0", "--apply"]);
    let typed = prune.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    until_packing_is(&zone, true);
    zone.ok(0, &["pause"]);
    let said = text(&typed.wait_with_output().unwrap());
    assert!(said.contains("is unfinished") && !said.contains(" done in "), "{said}");
}

#[test]
fn a_backup_that_is_typed_during_a_pause_runs() {
    let zone = Zone::new();
    zone.ok(0, &["target", "add", zone.path("second").to_str().unwrap()]);
    zone.ok(0, &["pause"]);
    zone.ok(0, &["backup", zone.filled_source().to_str().unwrap()]);
    follow_advice(&zone, "transfers-paused");
}

#[test]
fn a_backup_stops_writing_to_a_target_that_is_paused() {
    let zone = Zone::new();
    drop(slow_backup(&zone));
    zone.ok(0, &["target", "pause", "first"]);
    until_packing_is(&zone, false);
    zone.ok(0, &["schedule", "limit", "--clear"]);
    zone.ok(0, &["target", "resume", "first"]);
    until_backed_up(&zone);
}

#[test]
fn a_backup_stops_when_the_line_turns_metered_and_goes_on_for_a_person_who_waits() {
    let mut zone = Zone::new();
    drop(slow_backup(&zone));
    restart_on_line(&mut zone, 0, "no");
    until_packing_is(&zone, true);
    write_file(&zone.path("metered"), "yes");
    until("status names it", || trouble(&zone, "work-held").filter(|t| t["facts"]["checkpoints"][0] == 1));
    zone.ok(0, &["schedule", "limit", "--clear"]);
    zone.backs_up_all(0);
    follow_advice(&zone, "work-held");
}

#[test]
fn a_backup_that_is_typed_on_another_device_passes_a_metered_line() {
    let mut zone = Zone::two("laptop");
    let source = zone.filled_source();
    zone.ok(1, &["source", "add", source.to_str().unwrap()]);
    restart_on_line(&mut zone, 1, "yes");
    until("the laptop is held", || trouble(&zone, "work-held"));
    zone.backs_up_all(0);
    zone.restores(0, "latest", "out", &source);
}
