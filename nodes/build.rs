//! Finds the commit that the program is built from.

use std::env;
use std::process::Command;

fn main() {
    // A build from an archive has no repository to ask.
    println!("cargo::rerun-if-env-changed=ZONEWARD_COMMIT");
    let commit = env::var("ZONEWARD_COMMIT").ok().or_else(checked_out).unwrap_or_else(|| {
        println!("cargo::warning=the commit is unknown: build in a git checkout, or set ZONEWARD_COMMIT");
        "unknown".to_owned()
    });
    if !(1..=40).contains(&commit.len()) || !commit.bytes().all(|b| b.is_ascii_alphanumeric()) {
        println!("cargo::error=ZONEWARD_COMMIT must be 1 to 40 letters and digits");
    }
    println!("cargo::rustc-env=ZONEWARD_COMMIT={commit}");
}

fn checked_out() -> Option<String> {
    // An archive may be unpacked inside another project's repository.
    git(&["ls-files", "--error-unmatch", "build.rs"])?;
    // Each commit and each checkout adds to the log of HEAD. A missing file would make cargo build every time.
    for name in ["HEAD", "logs/HEAD"] {
        if let Some(file) =
            git(&["rev-parse", "--git-path", name]).filter(|file| std::fs::exists(file).is_ok_and(|e| e))
        {
            println!("cargo::rerun-if-changed={file}");
        }
    }
    git(&["rev-parse", "--short=8", "HEAD"])
}

fn git(args: &[&str]) -> Option<String> {
    let output = Command::new("git").args(args).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}
