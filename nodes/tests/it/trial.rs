//! `try --zone`: it shows what it says, needs no rights, and leaves no process behind.

use std::ffi::OsStr;
use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, geteuid, kill_process};

use crate::support::{
    ANN, Bench, Running, admit_ann, as_ann, assert_same, freeze, give, last_json, names, take_seat, text, thaw, until,
};

/// The trial as a user who is not root. It works in the folder `work`.
fn trial(b: &Bench) -> Command {
    take_seat();
    let args = ["try", "--zone", "--work", "work"];
    fs::create_dir(b.path("user")).unwrap();
    let mut command = if geteuid().is_root() {
        admit_ann(b).unwrap();
        give(b.dir.path(), ANN);
        as_ann(b, &args)
    } else {
        b.command(&args)
    };
    command.env("HOME", b.path("user")).env("XDG_STATE_HOME", b.path("user"));
    // None of the user's settings may reach the trial's devices.
    command.env("ZONEWARD_ADDRESS", "no address");
    command
}

/// The processes whose command line names something in this folder.
fn processes_in(dir: &Path) -> Vec<Pid> {
    let process = |entry: fs::DirEntry| {
        let pid = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)?;
        let line = fs::read(entry.path().join("cmdline")).ok()?;
        String::from_utf8_lossy(&line).contains(dir.to_str()?).then_some(pid)
    };
    fs::read_dir("/proc").unwrap().flatten().filter_map(process).collect()
}

/// Runs the trial until its zone is formed, and leaves it stopped there.
fn stopped_with_three_daemons(b: &Bench) -> Running {
    let mut running = Running(trial(b).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap());
    let mut lines = BufReader::new(running.stdout.as_mut().unwrap()).lines();
    assert!(lines.any(|line| line.unwrap().starts_with("1. ")), "{}", text(&running.wait_with_output()));
    freeze(&running);
    // On a busy machine it may have killed one already.
    assert!(processes_in(&b.path("work")).len() >= 2);
    running
}

#[test]
fn a_zone_survives_its_packer_and_a_copy_in_front_of_a_new_user() {
    let b = Bench::new();
    let done = trial(&b).output().unwrap();
    let said = text(&done);
    assert!(done.status.success() && done.stderr.is_empty(), "{said}");
    assert_eq!(processes_in(&b.path("work")), []);
    assert!(names(&b.path("user")).is_empty() && !b.path("zone").exists(), "it wrote outside of its folder");
    let steps: Vec<_> = said.lines().filter_map(|line| line.split_once(". ")?.0.parse::<u8>().ok()).collect();
    assert_eq!(steps, [1, 2, 3, 4, 5, 6, 7, 8], "{said}");

    // The claims, by other evidence than the trial's own.
    let device = |step: &str| said.lines().find_map(|line| line.strip_prefix(step)?.split(' ').next()).unwrap();
    let log = |device: &str| fs::read_to_string(b.path(&format!("work/{device}.log"))).unwrap();
    let killed = device("2. ");
    let heir = device("4. ");
    assert!(killed != heir && !log(killed).contains("stopping") && !log(killed).contains("checkpoint done"));
    let told = log(heir);
    let after = told.split_once("copy lost").unwrap_or_else(|| panic!("{told}"));
    assert!(after.0.contains("checkpoint done") && after.1.contains("copy made"), "{told}");
    assert_eq!(told.matches("checkpoint begun").count(), 1, "{told}");
    let files = b.path("work/files");
    assert_same(&files, &b.path("work/restored").join(files.strip_prefix("/").unwrap()));
}

#[ignore = "slow"]
#[test]
fn a_trial_that_is_killed_or_interrupted_leaves_no_process() {
    for (signal, code) in [(Signal::KILL, None), (Signal::INT, Some(130))] {
        let b = Bench::new();
        let running = stopped_with_three_daemons(&b);
        for signal in [signal, Signal::CONT] {
            kill_process(Pid::from_child(&running), signal).unwrap();
        }
        let done = running.wait_with_output();
        assert_eq!(done.status.code(), code);
        assert_eq!(text(&done).contains("rm -r"), signal == Signal::INT, "{}", text(&done));
        until("its processes are gone", || processes_in(&b.path("work")).is_empty().then_some(()));
    }
}

#[test]
#[ignore = "slow"]
fn a_trial_whose_devices_die_claims_nothing_more() {
    let b = Bench::new();
    let running = stopped_with_three_daemons(&b);
    for pid in processes_in(&b.path("work")) {
        // A short command may have ended meanwhile.
        let _ = kill_process(pid, Signal::KILL);
    }
    thaw(&running);
    let done = running.wait_with_output();
    let said = text(&done);
    assert!(done.status.code() == Some(1) && said.contains("ZW-1801") && !said.contains("7. "), "{said}");
    assert!(said.contains(&format!("rm -r {}", b.path("work").display())), "{said}");
    assert_eq!(processes_in(&b.path("work")), []);
}

#[test]
fn the_zone_of_a_trial_takes_no_folder_of_the_user() {
    let b = Bench::new();
    b.says(2, &["try", "--zone", "src"], "--zone");
    b.write("src/mine", "mine");
    b.says(4, &["try", "--zone", "--work", "src"], "ZW-1802");
    assert_eq!(fs::read_dir(b.path("src")).unwrap().count(), 1);
}

#[test]
fn a_work_folder_that_cannot_be_made_is_named() {
    let b = Bench::new();
    b.write("src/mine", "mine");
    let said = b.says_all(1, &["try", "--zone", "--work", "src/mine/work"], &["src/mine/work", "a different --work"]);
    assert!(!said.contains("rm -r"), "{said}");
}

#[test]
fn the_commands_that_a_trial_prints_work_in_a_folder_with_an_odd_name() {
    let b = Bench::new();
    fs::create_dir(b.path("my")).unwrap();
    b.write("src/letter", "Dear Ann");
    let said = b.expect(0, &["try", "src", "--work", "my own's $HOME"]);
    for label in ["what the target sees:", "clean up:"] {
        let line = said.lines().find_map(|line| line.strip_prefix(label)).unwrap();
        assert!(Command::new("bash").args(["-c", line]).output().unwrap().status.success(), "{line}");
    }
    assert_eq!(names(b.dir.path()), ["my", "src"]);
}

#[ignore = "slow"]
#[test]
fn devices_run_in_homes_whose_paths_are_no_text() {
    take_seat();
    let b = Bench::new();
    let done = b.command(&["--json", "try", "--zone", "--work"]).arg(OsStr::from_bytes(b"\xff")).output().unwrap();
    assert!(done.status.success() && last_json(&done)["same"] == true, "{}", text(&done));
}
