//! Gives each history a process of its own, because the clock and the output belong to the whole process.

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use crate::history::History;
use crate::oracle::{Failure, Symptom};
use crate::run::{Report, run};
use crate::world::{ENVIRONMENT, Terminal};

/// A history takes seconds. One that takes this long hangs.
const TIMEOUT: Duration = Duration::from_mins(5);
const HISTORY: &str = "history.json";
const REPORT: &str = "report.json";

/// Runs a history in a new process.
pub fn judge(history: &History) -> Result<Report> {
    let mut builder = tempfile::Builder::new();
    builder.prefix("zoneward-simulation.");
    // Each command syncs often, so a RAM disk is much faster.
    let folder = builder.tempdir_in("/dev/shm").or_else(|_| builder.tempdir())?;
    fs::set_permissions(folder.path(), PermissionsExt::from_mode(0o755))?;
    let root = folder.path().canonicalize()?;
    fs::write(root.join(HISTORY), serde_json::to_vec(history)?)?;
    let mut command = Command::new(std::env::current_exe()?);
    // The user's own variables must not reach the program, and it must find no zone of the user's.
    command.arg("--worker").arg(&root).env_clear().envs(ENVIRONMENT).env("HOME", &root).env("TMPDIR", &root);
    command.envs(std::env::vars().filter(|(name, _)| name == "PATH" || name.starts_with("RUST_")));
    let mut child = command.current_dir(&root).stdin(Stdio::null()).spawn()?;
    let begun = Instant::now();
    let status = loop {
        if let Some(status) = child.try_wait()? {
            break status;
        }
        if begun.elapsed() > TIMEOUT {
            child.kill()?;
        }
        std::thread::sleep(Duration::from_millis(5));
    };
    if let Ok(report) = fs::read(root.join(REPORT)) {
        return serde_json::from_slice::<Result<Report, String>>(&report)?.map_err(anyhow::Error::msg);
    }
    let detail = format!("the process has ended with {status} after {:.0?}", begun.elapsed());
    let script = Vec::from_iter(history.steps.iter().map(|step| format!("# {:?}", step.action)));
    let failure = Failure { symptom: Symptom::Crash, circumstances: Default::default(), detail, script };
    Ok(Report { failures: vec![(failure, None)], ..Report::default() })
}

/// The work of that process.
pub fn work(root: &Path) -> Result<()> {
    let history = serde_json::from_reader(File::open(root.join(HISTORY))?).context("reading the history")?;
    let report = run(&history, root, Terminal::capture()?).map_err(|e| format!("{e:#}"));
    Ok(fs::write(root.join(REPORT), serde_json::to_vec(&report)?)?)
}
