//! A backup that is cut loses little, and a command that waits for one outlasts the outage of its target.

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::time::{Duration, Instant};

use crate::support::{Bench, Running, daemon, ended_with, files_below, noise, sector_files, stop_when, until};

#[test]
fn a_killed_backup_keeps_what_it_sent_long_ago_also_of_one_large_file() {
    const LEN: u64 = 40 << 20;
    let b = Bench::new();
    // The file fits one sector, and a sector that is due ends at 8 MiB.
    b.expect(0, &["init", "--target", "target", "--sector-min", "64MiB"]);
    b.expect(0, &["backup", "src"]);
    b.write("src/film", noise(1, LEN as usize));
    let sealed = || sector_files(&b.path("target")).len();
    let before = sealed();
    let mut command = b.command(&["--quiet", "backup", "src"]);
    let mut backup = Running(command.env("ZONEWARD_TEST_SECTOR_MS", "0").spawn().unwrap());
    stop_when(&mut backup, || sealed() >= before + 2);
    drop(backup);
    let kept: Vec<_> = b.data_sectors().into_iter().map(|s| s["id"].clone()).collect();

    b.expect(0, &["backup", "src"]);
    let new = b.data_sectors().into_iter().filter(|s| !kept.contains(&s["id"]));
    let sent: u64 = new.map(|s| s["raw_bytes"].as_u64().unwrap()).sum();
    assert!((1..LEN - (6 << 20)).contains(&sent), "{sent} bytes were sent again");
    b.restores("out", &[]);
}

#[test]
fn a_waiting_backup_says_that_it_is_stalled_and_goes_on_when_its_target_is_back() {
    let b = Bench::with_zone();
    b.write("src/film", noise(1, 8 << 20));
    b.expect(0, &["schedule", "limit", "--window", "00:00-24:00", "--upload", "256KiB"]);
    let _up = daemon(&b);
    let mut command = b.command(&["--json", "backup", "src"]);
    let mut backup = Running(command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap());
    let mut progress = BufReader::new(backup.stdout.as_mut().unwrap()).lines().map(Result::unwrap);
    assert!(progress.any(|line| line.contains("zoneward.progress/1") && !line.contains("\"done\":0,")));

    fs::rename(b.path("target"), b.path("unplugged")).unwrap();
    b.expect(0, &["schedule", "limit", "--clear"]);
    let mut told = BufReader::new(backup.stderr.as_mut().unwrap()).lines().map(Result::unwrap);
    assert!(told.any(|line| line.contains("stalled: target first")), "it did not wait");
    fs::rename(b.path("unplugged"), b.path("target")).unwrap();
    ended_with(0, &backup.wait_with_output());
    b.restores("out", &[]);
}

#[test]
fn a_backup_that_is_done_on_another_target_does_not_wait_for_the_one_that_went() {
    let b = Bench::new();
    b.expect(0, &["init", "--target", "one", "--target", "two", "--sector-min", "1MiB"]);
    b.write("src/film", noise(1, 4 << 20));
    b.expect(0, &["schedule", "limit", "--window", "00:00-24:00", "--upload", "128KiB"]);
    let _up = daemon(&b);
    let mut command = b.command(&["--json", "backup", "src", "--copies", "1"]);
    let mut backup = Running(command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap());
    let mut progress = BufReader::new(backup.stdout.as_mut().unwrap()).lines().map(Result::unwrap);
    assert!(progress.any(|line| line.contains("zoneward.progress/1") && !line.contains("\"done\":0,")));
    let takes = |name: &&str| files_below(&b.path(name)).iter().any(|file| file.to_string_lossy().contains("incoming"));
    let used = until("a target takes data", || ["one", "two"].into_iter().find(takes));
    fs::rename(b.path(used), b.path("unplugged")).unwrap();
    b.expect(0, &["schedule", "limit", "--clear"]);
    let begun = Instant::now();
    assert_eq!(until("the command ends", || backup.try_wait().unwrap()).code(), Some(3));
    assert!(begun.elapsed() < Duration::from_secs(170), "it sat out the three minutes of an outage");
    b.restores("out", &[]);
}

#[test]
fn a_restore_under_a_download_limit_can_be_stopped_and_ends_when_the_limit_is_lifted() {
    let b = Bench::with_zone();
    // It would take over two hours.
    b.write("src/film", noise(1, 64 << 20));
    b.expect(0, &["backup", "src"]);
    b.expect(0, &["schedule", "limit", "--window", "00:00-24:00", "--download", "8KiB"]);
    let _up = daemon(&b);
    let begin = |to| {
        let restore = Running(b.command(&["restore", "latest", "--to", to]).stdout(Stdio::null()).spawn().unwrap());
        until("the restore begins", || b.path(to).exists().then_some(()));
        restore
    };
    let mut stopped = begin("cut");
    rustix::process::kill_process(rustix::process::Pid::from_child(&stopped), rustix::process::Signal::TERM).unwrap();
    assert!(!until("the restore stops", || stopped.try_wait().unwrap()).success());
    let mut restore = begin("out");
    b.expect(0, &["schedule", "limit", "--clear"]);
    assert!(until("the restore ends", || restore.try_wait().unwrap()).success());
    b.expect(0, &["check"]);
}
