//! The simulation itself. `.ci/run simulation` runs its seeds.
#![allow(clippy::unwrap_used)]

use std::process::Command;

/// The output without its times.
fn simulate(args: &[&str]) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_zoneward-simulation")).args(args).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{text}{}", String::from_utf8_lossy(&output.stderr));
    Vec::from_iter(text.lines().filter(|line| !line.contains("steps a minute"))).join("\n")
}

#[ignore = "slow"]
#[test]
fn a_seed_gives_the_same_steps_and_the_same_verdict() {
    let args = ["1", "--with", "interruptions", "--with", "prunes", "--with", "stopped-nodes", "--print"];
    let first = simulate(&args);
    assert!(first.contains("# killed") && first.contains("zoneward prune"), "{first}");
    assert_eq!(first, simulate(&args));
}
