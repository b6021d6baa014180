//! The nodes of `try --zone`: daemons of this program on loopback, and the commands that are run on them.
//!
//! None of these processes outlives the trial. It kills them when it ends, and the kernel does so if the trial is
//! killed.

use std::ffi::OsStr;
use std::io::{BufRead, BufReader, Write};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, Signal, getppid, kill_process, set_parent_process_death_signal};
use zeroize::Zeroizing;
use zoneward_base::message::Text;
use zoneward_model::records::State;
use zoneward_ops::errors::Failure;
use zoneward_sectors::child::start_ourselves;

use super::wait::wait_for;
use super::{WorkFolder, failed};
use crate::daemon::client::DaemonClient;

/// Gives a child the process id of its trial.
const TRIAL_PID: &str = "ZONEWARD_TRIAL_PID";

/// Has this process killed when the trial that started it ends. Returns `false` if that has happened already.
pub(crate) fn end_with_trial() -> bool {
    let Some(trial) = std::env::var(TRIAL_PID).ok().and_then(|pid| pid.parse().ok()) else { return true };
    set_parent_process_death_signal(Some(Signal::KILL)).is_ok() && getppid() == Pid::from_raw(trial)
}

/// A child that is killed when it is dropped.
pub(super) struct Process {
    child: Child,
    /// The node, and the command's first word.
    name: String,
}

impl Drop for Process {
    fn drop(&mut self) {
        // Both fail only for a child that has ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Process {
    fn what_failed(&self) -> Text {
        t!("a command in the trial failed ({})", self.name)
    }

    fn failure(&self, why: impl std::fmt::Display) -> Failure {
        failed(&self.what_failed(), why)
    }

    /// The first line of its output. `None` if it ends without one, or stays silent.
    fn first_line(&mut self) -> Option<Zeroizing<String>> {
        let output = self.child.stdout.as_ref()?;
        let has_spoken = || poll(&mut [PollFd::new(output, PollFlags::IN)], Some(&Timespec::default())) == Ok(1);
        wait_for(&self.what_failed(), || Ok(has_spoken().then_some(()))).ok()?;
        let mut line = Zeroizing::new(String::new());
        BufReader::new(self.child.stdout.as_mut()?).read_line(&mut line).ok()?;
        Some(line).filter(|line| !line.is_empty())
    }

    /// Waits for it to exit with this code.
    pub(super) fn expect_exit(&mut self, code: i32) -> Result<(), Failure> {
        let status = wait_for(&self.what_failed(), || self.child.try_wait().map_err(|e| self.failure(e)))?;
        if status.code() == Some(code) {
            return Ok(());
        }
        let said = self.child.stderr.take().map(std::io::read_to_string).transpose().map_err(|e| self.failure(e))?;
        let error = said.iter().flat_map(|said| said.lines()).skip_while(|line| !line.starts_with("error"));
        let error: Vec<&str> = error.take(2).map(str::trim).collect();
        Err(if error.is_empty() { self.failure(status) } else { self.failure(error.join("; ")) })
    }

    /// Fails if it has ended with an error.
    pub(super) fn check(&mut self) -> Result<(), Failure> {
        match self.child.try_wait().map_err(|e| self.failure(e))? {
            Some(_) => self.expect_exit(0),
            None => Ok(()),
        }
    }
}

/// A state directory in the work folder.
pub(super) struct TrialDevice<'a> {
    pub name: &'static str,
    pub work: &'a WorkFolder,
}

impl<'a> TrialDevice<'a> {
    pub(super) fn home(&self) -> PathBuf {
        self.work.join(self.name)
    }

    /// No setting of the user's reaches the command, and it writes nothing outside of the work folder.
    fn spawn(&self, args: &[impl AsRef<OsStr>], connect: impl FnOnce(&mut Command)) -> Result<Process, Failure> {
        let first = args.first().map(|word| word.as_ref().to_string_lossy()).unwrap_or_default();
        let name = format!("{}: {first}", self.name);
        let not_started = |e| failed(&t!("cannot start a process for the trial"), e);
        let mut command = Command::new(std::env::current_exe().map_err(not_started)?);
        command.args(args).arg("--home").arg(self.home()).arg("--passphrase-file").arg(self.work.passphrase_file());
        command.args(["--lang", "en"]).env_remove("NOTIFY_SOCKET").env("XDG_STATE_HOME", self.work.join("state"));
        command.env(TRIAL_PID, std::process::id().to_string());
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
        connect(&mut command);
        Ok(Process { child: start_ourselves(&mut command).map_err(not_started)?, name })
    }

    pub(super) fn begin(&self, args: &[impl AsRef<OsStr>]) -> Result<Process, Failure> {
        self.spawn(args, |_| ())
    }

    pub(super) fn run(&self, args: &[impl AsRef<OsStr>]) -> Result<(), Failure> {
        self.begin(args)?.expect_exit(0)
    }

    pub(super) fn join(&self, member: &TrialDevice<'_>) -> Result<(), Failure> {
        let mut invite = member.spawn(&["node", "invite", "--quiet", "--name", self.name], |command| {
            command.stdout(Stdio::piped());
        })?;
        if let Some(code) = invite.first_line() {
            let mut join = self.spawn(&["join"], |command| {
                command.stdin(Stdio::piped());
            })?;
            let typed = join.child.stdin.take().map_or(Ok(()), |mut input| input.write_all(code.as_bytes()));
            join.expect_exit(0)?;
            typed.map_err(|e| join.failure(e))?;
        }
        invite.expect_exit(0)
    }

    /// Starts the daemon, with its log beside the state directory.
    pub(super) fn start(self) -> Result<TrialDaemon<'a>, Failure> {
        let log_path = self.home().with_extension("log");
        let log = zoneward_sectors::fsx::create_new(&log_path, 0o600);
        let log = log.map_err(|e| failed(&t!("the work folder cannot be used"), e))?;
        let up = ["up", "--json", "--listen", "127.0.0.1:0", "--api", "off", "--no-discovery"];
        let mut process = self.spawn(&up, |command| {
            command.stdout(Stdio::piped()).stderr(log);
        })?;
        if !process.first_line().is_some_and(|line| line.contains("zoneward.up/1")) {
            return Err(process.failure(t!("its log is in {}", log_path.display())));
        }
        let client = DaemonClient::connect(&self.home()).map_err(|e| process.failure(e))?;
        Ok(TrialDaemon { device: self, client, process })
    }
}

/// A node whose daemon runs. Dropping it is a `kill -9`.
pub(super) struct TrialDaemon<'a> {
    pub device: TrialDevice<'a>,
    client: DaemonClient,
    process: Process,
}

impl TrialDaemon<'_> {
    pub(super) fn pid(&self) -> u32 {
        self.process.child.id()
    }

    /// The zone's state as this node knows it.
    pub(super) fn state(&self) -> Result<State, Failure> {
        self.client.state(None).map(Option::unwrap_or_default).map_err(|e| self.process.failure(e))
    }

    pub(super) fn voters(&self) -> Result<usize, Failure> {
        Ok(self.client.status().map_err(|e| self.process.failure(e))?.voters.len())
    }

    /// Whether this node is packing, and has read some bytes for that.
    pub(super) fn is_packing(&self) -> Result<bool, Failure> {
        let steps = self.client.steps().map_err(|e| self.process.failure(e))?;
        Ok(steps.iter().any(|step| step.kind == "pack" && step.done_bytes > 0))
    }

    /// Stops all daemons gracefully.
    pub(super) fn stop_all(mut daemons: Vec<Self>) -> Result<(), Failure> {
        for TrialDaemon { process, .. } in &daemons {
            kill_process(Pid::from_child(&process.child), Signal::TERM).map_err(|e| process.failure(e))?;
        }
        daemons.iter_mut().try_for_each(|daemon| daemon.process.expect_exit(0))
    }
}
