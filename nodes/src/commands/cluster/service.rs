//! Starts the service that waits for a zone, once `init`, `join` or `recover` has put one into its state directory.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use zoneward_base::message::Text;
use zoneward_ops::errors::{Failure, exit, typed};
use zoneward_ops::process::interrupt;
use zoneward_restore::recover::pending;
use zoneward_sectors::child::{self, RunError};
use zoneward_zone::home::real;

use crate::cli::GlobalArgs;
use crate::commands::health::doctor::units::{self, Unit};
use crate::commands::home;
use crate::output::Out;

/// The timeout of the start. It is above the units' own `TimeoutStartSec`, so that systemd reports first.
const START_LIMIT: Duration = Duration::from_secs(20 * 60);

/// The enabled unit that runs `up` in this state directory, if systemd runs. A unit that is not enabled is not wanted.
pub(crate) fn unit_for(dir: &Path) -> Option<Unit> {
    let dir = real(dir);
    units::systemd_runs().then(units::enabled)?.into_iter().find(|unit| unit.home == dir && unit.port.is_some())
}

/// Whether a service runs the daemon of this state directory, so that nobody has to type `zoneward up`.
pub(crate) fn is_set_up(dir: &Path) -> bool {
    unit_for(dir).is_some()
}

/// Follows a command that ended with `code` and has released the state directory. Returns the exit code.
pub(crate) fn start(g: &GlobalArgs, out: Out, code: i32) -> Result<i32, Failure> {
    let dir = home(g)?;
    let Some(Unit { name, user, .. }) = unit_for(&dir) else { return Ok(code) };
    if pending(&dir)?.is_some() {
        return Ok(code);
    }
    let scope = if user { "--user" } else { "--system" };
    // It returns once the daemon takes commands.
    let mut start = Command::new("systemctl");
    start.args([scope, "--no-ask-password", "start", "--", &name]);
    // Ctrl-C does not reach a tool, so the flag ends the wait. An earlier Ctrl-C was meant for the command before.
    let stop = if interrupt::is_set() { None } else { Some(interrupt::stop()) };
    let why = match child::output(&mut start, Stdio::null(), START_LIMIT, stop.as_deref()) {
        Ok(done) if done.status.success() => {
            out.say(t!("{name} is running and starts at each boot: it runs the zone's scheduled backups"));
            return Ok(code);
        }
        Ok(done) => Text::plain(String::from_utf8_lossy(&done.stderr).lines().next().unwrap_or_default()),
        Err(RunError::Start { source, .. }) => t!("systemctl: {source}"),
        Err(e) => t!("systemctl: {e}"),
    };
    let journal = if user { "journalctl --user" } else { "sudo journalctl" };
    out.warn(t!("the zone is ready, but {name} did not start, so backups will not run automatically: {why}"));
    out.warn(t!("to see the cause: {journal} -e -u {}", typed(&name)));
    Ok(if code == exit::OK { exit::INCOMPLETE } else { code })
}
