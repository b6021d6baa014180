//! The harness as a whole, with the `zoneward` of the same build.
#![allow(clippy::unwrap_used)]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

const HARNESS: &str = env!("CARGO_BIN_EXE_zoneward-chaos");

/// The command that runs these steps on one device, into `dir/out/s`.
fn run(dir: &Path, steps: &str) -> Option<Command> {
    let program = Path::new(HARNESS).with_file_name("zoneward");
    let needs = "unshare --mount --net nft list ruleset; : </dev/fuse; python3 -c 'import zstandard, cryptography.hazmat.primitives.kdf.argon2'";
    if !program.exists() || !Command::new("sh").args(["-ec", needs]).output().unwrap().status.success() {
        zoneward_support::skip("it needs --workspace, root, FUSE, nftables, and the rescue script's modules");
        return None;
    }
    fs::write(dir.join("s.json"), format!(r#"{{"zone": {{"devices": 1, "servers": 0}}, "steps": [{steps}]}}"#))
        .unwrap();
    let mut command = Command::new(HARNESS);
    command
        .args(["run", "--schedule", "s.json", "--out", "out", "--shrink", "0", "--program"])
        .arg(program)
        .current_dir(dir);
    Some(command)
}

fn until(what: &str, holds: impl Fn() -> bool) {
    let begun = Instant::now();
    while !holds() {
        assert!(begun.elapsed() < Duration::from_secs(300), "never: {what}");
        std::thread::sleep(Duration::from_millis(100));
    }
}

fn processes(link: &str, to: &Path) -> Vec<PathBuf> {
    let all = fs::read_dir("/proc").unwrap().flatten().map(|entry| entry.path());
    all.filter(|process| process.join(link).read_link().is_ok_and(|found| found == to)).collect()
}

#[test]
fn a_harness_that_is_killed_while_a_disk_hangs_leaves_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let steps = r#"{"do": "hanging-share", "steps": [{"do": "backup", "optional": true, "background": true}, {"do": "pause", "after": 3, "for": 600}]}"#;
    let Some(mut command) = run(dir.path(), steps) else { return };
    let (mut harness, out) =
        (command.stdout(Stdio::null()).spawn().unwrap(), dir.path().canonicalize().unwrap().join("out/s"));
    until("the last step", || {
        fs::read_to_string(out.join("history.jsonl")).is_ok_and(|h| h.contains(r#""kind":"pause""#))
    });
    let own = fs::read_link("/proc/self/ns/pid").unwrap();
    let inner = processes("cwd", &out).iter().filter_map(|p| p.join("ns/pid").read_link().ok()).find(|ns| *ns != own);
    let made = processes("ns/pid", &inner.unwrap());
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap();
    harness.kill().and_then(|()| harness.wait()).unwrap();
    assert!(
        made.len() >= 3 && !mounts.contains("/run/chaos") && !Path::new("/run/chaos").exists(),
        "{made:?} {mounts}"
    );
    until("all its processes are gone", || made.iter().all(|process| !process.exists()));
    assert_eq!(Command::new(HARNESS).arg("check").arg(out).status().unwrap().code(), Some(2));
}

#[test]
fn a_lost_change_ends_the_run_with_1_and_a_report() {
    let dir = tempfile::tempdir().unwrap();
    // An upgrade waits for acknowledged changes.
    let steps = r#"{"do": "upgrade"}, {"do": "power-cut", "on": "nas"}"#;
    let Some(mut command) = run(dir.path(), steps) else { return };
    assert_eq!(command.args(["--bug", "NodeSyncsLie"]).status().unwrap().code(), Some(1));
    let report = fs::read_to_string(dir.path().join("out/s/report.html")).unwrap();
    assert!(report.contains("<h1>Broken: ") && report.contains("--bug NodeSyncsLie --schedule"));
}
