//! Ends a program together with all that it started, also if we are killed.
//!
//! The kernel's signal at a parent's death would need unsafe code, and reaches only one process. So a shell, the
//! watchdog, leads the program's process group. It reads a pipe that only we hold open, and ends the group at its end.

use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process_group};

use super::{ChildRole, environment, script, start_script};

/// `$1` is the seconds between its two signals.
const WATCHDOG: &str = r#"trap '' HUP INT TERM; read _; kill -TERM 0; sleep "$1"; kill -KILL 0"#;
/// The time between SIGTERM and SIGKILL.
const GRACE: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A started program, and the processes that it starts. Dropping it kills them, if it has a watchdog.
pub struct ProcessGroup {
    pub program: Child,
    watchdog: Option<Child>,
    /// `None` once the group is killed, because its number may then be reused.
    id: Option<Pid>,
}

impl ProcessGroup {
    /// Starts a program that never outlives this process, whatever its role.
    pub fn start(role: ChildRole, command: &mut Command) -> io::Result<Self> {
        Self::watched(role, command, GRACE)
    }

    /// After our death, the program gets SIGTERM at once, and SIGKILL after `grace`.
    pub(super) fn watched(role: ChildRole, command: &mut Command, grace: Duration) -> io::Result<Self> {
        let mut shell = script(WATCHDOG);
        shell.arg(grace.as_secs().to_string()).stdout(Stdio::null()).stderr(Stdio::null());
        let mut watchdog = start_script("sleep", &mut shell)?;
        let id = Pid::from_child(&watchdog);
        environment::keep_for(role, command);
        match command.process_group(id.as_raw_pid()).spawn() {
            Ok(program) => Ok(Self { program, watchdog: Some(watchdog), id: Some(id) }),
            Err(e) => {
                // The error of the start is the one to report.
                let _ = watchdog.kill().and_then(|()| watchdog.wait());
                Err(e)
            }
        }
    }

    /// Starts a user's command that leads its group itself. Only [`Self::end`] and [`Self::kill`] end it.
    pub(super) fn unwatched(command: &mut Command) -> io::Result<Self> {
        environment::keep_for(ChildRole::Personal, command);
        let program = command.process_group(0).spawn()?;
        let id = Some(Pid::from_child(&program));
        Ok(Self { program, watchdog: None, id })
    }

    pub fn has_ended(&mut self) -> bool {
        !matches!(self.program.try_wait(), Ok(None))
    }

    /// Waits for the program's end. `None` if it still runs after `limit`.
    pub fn wait(&mut self, limit: Duration) -> io::Result<Option<ExitStatus>> {
        let begun = Instant::now();
        while !self.has_ended() && begun.elapsed() < limit {
            std::thread::sleep(POLL_INTERVAL);
        }
        self.program.try_wait()
    }

    /// Asks the group to end, gives the program some seconds for that, and kills the rest.
    pub fn end(&mut self) -> io::Result<()> {
        self.end_with(|| std::thread::sleep(POLL_INTERVAL))
    }

    /// Like [`Self::end`]. `pause` passes the time between two polls of the program.
    pub(super) fn end_with(&mut self, mut pause: impl FnMut()) -> io::Result<()> {
        if let Some(id) = self.id
            && !self.has_ended()
        {
            // If this signal fails, the next one reports it.
            let _ = kill_process_group(id, Signal::TERM);
            let begun = Instant::now();
            while !self.has_ended() && begun.elapsed() < GRACE {
                pause();
            }
        }
        self.kill()
    }

    /// Kills the group at once, and reaps the program. Doing so again is harmless.
    pub fn kill(&mut self) -> io::Result<()> {
        let Some(id) = self.id.take() else { return Ok(()) };
        let mut group_ended = kill_process_group(id, Signal::KILL).map_err(io::Error::from);
        if let Some(watchdog) = &mut self.watchdog
            && group_ended.is_ok()
        {
            group_ended = watchdog.wait().map(drop);
        }
        // The program may have left the group.
        self.program.kill()?;
        self.program.wait()?;
        group_ended
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        if self.watchdog.is_some() {
            // An owner that wants to know of a failure has called it before.
            let _ = self.kill();
        }
    }
}
