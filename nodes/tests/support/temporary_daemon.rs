//! With `ZONEWARD_TEST_DAEMON=1`, a daemon makes the backups and prunes of the command tests.
//!
//! It runs only for the length of one command, so that a test can still change the files of a state directory or a
//! target between two commands.

use std::path::PathBuf;
use std::process::Stdio;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use zoneward::daemon::client::DaemonClient;
use zoneward_model::planning::plan::plan;

use super::{Bench, Running, first_line};

/// The work that follows a command is awaited until the zone has not changed for this long. That for a target which is
/// away never ends.
const QUIET: Duration = Duration::from_secs(5);
/// A target that fails is tried again and again.
const REMAINING_WORK_MAX: Duration = Duration::from_secs(25);

pub(super) struct TemporaryDaemon {
    home: PathBuf,
    process: Running,
}

impl TemporaryDaemon {
    /// `None` for other commands, if the test has its own daemon, and if none can start in this state directory.
    pub fn for_command(b: &Bench, args: &[&str]) -> Option<Self> {
        std::env::var_os("ZONEWARD_TEST_DAEMON")?;
        let command = args.iter().find(|arg| !arg.starts_with('-'))?;
        let home = b.path("zone");
        if !["backup", "prune"].contains(command) || DaemonClient::connect(&home).is_ok() {
            return None;
        }
        let mut up = b.command(&["--json", "up", "--listen", "127.0.0.1:0", "--api", "off"]);
        let (process, line) = first_line(up.stderr(Stdio::null()));
        if line.contains("zoneward.up/1") { Some(Self { home, process }) } else { None }
    }

    /// The zone's revision, if work is left.
    fn revision_with_work(&self) -> Option<u64> {
        let state = DaemonClient::connect(&self.home).and_then(|daemon| daemon.state(None)).ok()??;
        if state.leases.is_empty() && plan(&state).is_empty() { None } else { Some(state.revision) }
    }
}

impl Drop for TemporaryDaemon {
    /// A command without a daemon also writes the heads and deletes the old files before it ends.
    fn drop(&mut self) {
        let begun = Instant::now();
        let mut last_change = (0, begun);
        while let Some(revision) = self.revision_with_work() {
            if revision != last_change.0 {
                last_change = (revision, Instant::now());
            }
            if last_change.1.elapsed() > QUIET || begun.elapsed() > REMAINING_WORK_MAX {
                break;
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        // A daemon that is killed would leave its socket and its leases behind.
        if kill_process(Pid::from_child(&self.process), Signal::TERM).is_ok() {
            self.process.wait().unwrap();
        }
    }
}
