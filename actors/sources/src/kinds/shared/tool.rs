//! Runs a program whose output or input is a stream. It has an idle timeout but no total one, and never outlives this
//! process.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::{ChildStdin, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{Access, access};
use zeroize::Zeroizing;
use zoneward_model::records::Source;
use zoneward_sectors::child::{ChildRole, ProcessGroup, failure};
use zoneward_zone::errors::WorkloadError;
use zoneward_zone::util::log::dropped;

/// The longest wait before the clock and the stop flag are checked.
pub(crate) const LOOK: Duration = Duration::from_millis(20);
/// Bytes kept of the end of standard error.
const ERRORS_LEN_MAX: usize = 64 << 10;
/// Bytes of an output that is read into memory.
pub(crate) const ANSWER_LEN_MAX: u64 = 64 << 20;
/// Bytes that a pipe of content holds, if the system allows it.
const PIPE_LEN: usize = 1 << 20;
/// The pause after the pipe was emptied. Dump tools write 4 KiB at a time, and waking a reader for each slows them
/// down.
const GATHER: Duration = Duration::from_micros(500);

#[derive(Clone, Debug)]
pub struct WaitLimits {
    pub silence: Duration,
    pub stop: Arc<AtomicBool>,
}

impl WaitLimits {
    pub fn of(source: &Source, stop: &Arc<AtomicBool>) -> Self {
        Self { silence: Duration::from_secs(source.reading.limit_s.into()), stop: stop.clone() }
    }

    /// For loading. A server may build an index for hours without output.
    pub fn long(stop: &Arc<AtomicBool>) -> Self {
        Self { silence: Duration::from_secs(7 * 24 * 3600), stop: stop.clone() }
    }

    /// For work that goes on after an interruption, such as cleaning up.
    pub fn unstoppable(seconds: u64) -> Self {
        Self { silence: Duration::from_secs(seconds), stop: Arc::default() }
    }

    /// Fails if the wait for `name`, which began at `since`, is over.
    pub(crate) fn check(&self, name: &str, since: Instant) -> Result<(), WorkloadError> {
        if self.stop.load(Ordering::Relaxed) {
            return Err(WorkloadError::Stopped);
        }
        if since.elapsed() > self.silence {
            return Err(WorkloadError::Failed(t!("{name}: no output for {} s", self.silence.as_secs())));
        }
        Ok(())
    }
}

/// The folders in which programs are looked for. A user's `PATH` often lacks those of servers.
pub(crate) fn program_folders() -> Vec<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).chain(["/usr/sbin", "/sbin"].map(PathBuf::from)).filter(|p| p.is_absolute()).collect()
}

pub(crate) fn is_program(path: &Path) -> bool {
    path.is_file() && access(path, Access::EXEC_OK).is_ok()
}

pub fn which(name: &str) -> Option<PathBuf> {
    program_folders().into_iter().map(|dir| dir.join(name)).find(|path| is_program(path))
}

pub(crate) fn not_installed(name: &str) -> WorkloadError {
    WorkloadError::Missing(t!("the program {name} is not installed on this node"))
}

/// A command for an installed program, with messages in English.
pub(crate) fn program(name: &str) -> Result<Command, WorkloadError> {
    let mut command = Command::new(which(name).ok_or_else(|| not_installed(name))?);
    command.env("LC_ALL", "C.UTF-8").env_remove("LANGUAGE");
    Ok(command)
}

/// A running program. Reading it gives its output, which ends without an error only if the program succeeded.
pub struct Tool {
    name: String,
    group: ProcessGroup,
    output: Option<File>,
    errors: Option<File>,
    said: Vec<u8>,
    secret: Option<Zeroizing<String>>,
    timeouts: WaitLimits,
    /// Whether the pipe is large enough to fill during a pause, and whether the last read emptied it.
    is_roomy: bool,
    is_drained: bool,
    /// A launcher starts the program, and ends with 126 or 127 if it cannot.
    is_launched: bool,
}

impl Tool {
    /// Starts a program, called `name` in errors. Its standard input stays open until [`Self::close_input`].
    pub fn start(name: &str, command: &mut Command, timeouts: &WaitLimits) -> Result<Self, WorkloadError> {
        Self::start_on(name, command, Stdio::piped(), timeouts)
    }

    pub fn start_on(
        name: &str,
        command: &mut Command,
        input: Stdio,
        timeouts: &WaitLimits,
    ) -> Result<Self, WorkloadError> {
        Self::start_as(ChildRole::Tool, name, command.stdin(input), timeouts)
    }

    /// Starts a user-defined command, without input. It inherits the environment, but ends like any tool.
    pub fn start_personal(name: &str, command: &mut Command, timeouts: &WaitLimits) -> Result<Self, WorkloadError> {
        Ok(Self::start_as(ChildRole::Personal, name, command.stdin(Stdio::piped()), timeouts)?.close_input())
    }

    fn start_as(
        role: ChildRole,
        name: &str,
        command: &mut Command,
        timeouts: &WaitLimits,
    ) -> Result<Self, WorkloadError> {
        let failed = |e: io::Error| WorkloadError::Missing(t!("cannot start {name}: {e}"));
        command.current_dir("/").stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut group = ProcessGroup::start(role, command).map_err(failed)?;
        let pipes = [group.program.stdout.take().map(OwnedFd::from), group.program.stderr.take().map(OwnedFd::from)];
        let [output, errors] = pipes.map(|pipe| pipe.map(File::from));
        let is_roomy = output.as_ref().is_some_and(|pipe| rustix::pipe::fcntl_setpipe_size(pipe, PIPE_LEN).is_ok());
        let name = name.to_owned();
        let timeouts = timeouts.clone();
        let said = Vec::new();
        Ok(Self {
            name,
            group,
            output,
            errors,
            said,
            secret: None,
            timeouts,
            is_roomy,
            is_drained: false,
            is_launched: false,
        })
    }

    /// Starts a program without input. Errors use its file name.
    pub fn run(command: &mut Command, timeouts: &WaitLimits) -> Result<Self, WorkloadError> {
        let name = Path::new(command.get_program()).file_name().unwrap_or_default().to_string_lossy().into_owned();
        Ok(Self::start(&name, command, timeouts)?.close_input())
    }

    /// Whether a server still runs. Fails if it has failed.
    pub fn runs(&mut self) -> Result<bool, WorkloadError> {
        // A server must not wait for a reader of its warnings.
        self.hear(Duration::ZERO)?;
        if !self.has_ended() {
            return Ok(true);
        }
        io::copy(self, &mut io::sink())?;
        Ok(false)
    }

    /// Waits until a server is ready.
    pub fn until(mut self, is_ready: impl Fn() -> bool) -> Result<Self, WorkloadError> {
        let since = Instant::now();
        while !is_ready() {
            if !self.runs()? {
                return Err(unexpected(&self.name));
            }
            self.timeouts.check(&self.name, since)?;
            std::thread::sleep(LOOK / 4);
        }
        Ok(self)
    }

    /// Sends a short request to a program that answers one after another.
    pub fn send(&mut self, request: impl AsRef<[u8]>) -> io::Result<()> {
        self.group.program.stdin.as_mut().ok_or(io::ErrorKind::BrokenPipe)?.write_all(request.as_ref())
    }

    /// The program's standard error since this was last asked.
    pub fn take_errors(&mut self) -> io::Result<String> {
        self.hear(Duration::ZERO)?;
        Ok(String::from_utf8_lossy(&std::mem::take(&mut self.said)).into_owned())
    }

    /// Redacts a text from the program's error.
    pub fn hiding(mut self, secret: Option<Zeroizing<String>>) -> Self {
        self.secret = secret;
        self
    }

    /// Distinguishes a failure to launch the program from a failure of the program.
    pub fn launched(mut self, is_launched: bool) -> Self {
        self.is_launched = is_launched;
        self
    }

    pub fn close_input(mut self) -> Self {
        self.group.program.stdin = None;
        self
    }

    pub fn has_ended(&mut self) -> bool {
        self.group.has_ended()
    }

    pub fn bytes(mut self) -> Result<Vec<u8>, WorkloadError> {
        let mut all = Vec::new();
        if (&mut self).take(ANSWER_LEN_MAX).read_to_end(&mut all)? as u64 == ANSWER_LEN_MAX {
            return Err(unexpected(&self.name));
        }
        Ok(all)
    }

    pub fn text(self) -> Result<String, WorkloadError> {
        Ok(String::from_utf8_lossy(&self.bytes()?).into_owned())
    }

    /// Gives the program its input, and returns its output. It fails if the input does, whatever the program says.
    pub fn feed(self, input: impl Read + Send) -> Result<String, WorkloadError> {
        Ok(String::from_utf8_lossy(&self.filter(input)?).into_owned())
    }

    /// Like [`Self::feed`], for binary output.
    pub fn filter(mut self, input: impl Read + Send) -> Result<Vec<u8>, WorkloadError> {
        let pipe = self.group.program.stdin.take();
        std::thread::scope(|scope| {
            let writer = scope.spawn(move || pipe.map_or(Ok(()), |pipe| pour(input, pipe)));
            // This ends the program, and so frees a writer that waits for it.
            let answer = self.bytes();
            writer.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
            answer
        })
    }

    /// Waits for either output, and collects standard error. Returns which of the two were ready.
    fn hear(&mut self, most: Duration) -> io::Result<[bool; 2]> {
        let pipes = [&self.output, &self.errors];
        let mut asked: Vec<_> = pipes.into_iter().flatten().map(|pipe| PollFd::new(pipe, PollFlags::IN)).collect();
        let limit = Timespec { tv_sec: 0, tv_nsec: most.subsec_nanos().into() };
        rustix::io::retry_on_intr(|| poll(&mut asked, Some(&limit)))?;
        let mut answers = asked.iter().map(|pipe| !pipe.revents().is_empty());
        let ready = pipes.map(|pipe| pipe.is_some() && answers.next() == Some(true));
        if ready[1]
            && let Some(errors) = &mut self.errors
        {
            let mut buf = vec![0; ERRORS_LEN_MAX];
            match errors.read(&mut buf)? {
                0 => self.errors = None,
                len => self.said.extend_from_slice(&buf[..len]),
            }
            self.said.drain(..self.said.len().saturating_sub(ERRORS_LEN_MAX));
        }
        Ok(ready)
    }
}

impl Read for Tool {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        if std::mem::take(&mut self.is_drained) && self.is_roomy {
            std::thread::sleep(GATHER);
        }
        let since = Instant::now();
        while !buf.is_empty() {
            self.timeouts.check(&self.name, since)?;
            let is_ending = self.output.is_none() && since.elapsed() < LOOK;
            let [has_output, _] = self.hear(if is_ending { GATHER } else { LOOK })?;
            if has_output && let Some(output) = &mut self.output {
                let len = output.read(buf)?;
                if len > 0 {
                    self.is_drained = len < buf.len();
                    return Ok(len);
                }
                self.output = None;
            }
            match self.group.program.try_wait()? {
                Some(status) if !status.success() => {
                    self.hear(Duration::ZERO)?;
                    let said = String::from_utf8_lossy(&self.said);
                    let said =
                        self.secret.iter().fold(said.into_owned(), |said, secret| said.replace(&**secret, "***"));
                    if self.is_launched && matches!(status.code(), Some(126 | 127)) {
                        let why = t!("cannot start {}: {}", self.name, cause(&said));
                        return Err(WorkloadError::Missing(why).into());
                    }
                    let why = failure(status, cause(&said).as_bytes());
                    return Err(WorkloadError::Failed(t!("{}: {why}", self.name)).into());
                }
                Some(_) if self.output.is_none() => break,
                _ => {}
            }
        }
        Ok(0)
    }
}

impl Drop for Tool {
    fn drop(&mut self) {
        self.output = None;
        self.errors = None;
        dropped("terminate a program", self.group.end());
    }
}

/// Copies until either side ends. A program that stops reading reports why itself.
fn pour(mut input: impl Read, mut pipe: ChildStdin) -> io::Result<()> {
    // If the system refuses, the only cost is more context switches.
    let _ = rustix::pipe::fcntl_setpipe_size(&pipe, PIPE_LEN);
    let mut buf = vec![0; 64 << 10];
    loop {
        let len = input.read(&mut buf)?;
        if len == 0 || pipe.write_all(&buf[..len]).is_err() {
            return Ok(());
        }
    }
}

/// The line of a log that names the cause of a failure. Other lines may quote data.
pub(crate) fn cause(log: &str) -> &str {
    let lines = || log.lines().filter(|line| !line.trim().is_empty());
    let marks = ["ERROR", "FATAL", "error:", "Failed:", r"Error response"];
    // virsh first says what failed, and then why.
    lines()
        .filter(|line| !line.starts_with(r"error: Failed to "))
        .find(|line| marks.iter().any(|mark| line.contains(mark)))
        .or_else(|| lines().next_back())
        .unwrap_or_default()
}

pub(crate) fn unexpected(name: &str) -> WorkloadError {
    WorkloadError::Failed(t!("the output of {name} is truncated or has an unknown format"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sh(script: &str, seconds: u64) -> Tool {
        Tool::start("sh", Command::new("sh").args(["-c", script]), &WaitLimits::unstoppable(seconds)).unwrap()
    }

    #[test]
    fn a_failure_after_all_output_names_its_cause_without_the_secret() {
        let tool = sh("echo all; exec >&-; seq 99999 >&2; echo 'ERROR: bad hunter2' >&2; echo row >&2; exit 3", 300);
        let e = tool.hiding(Some("hunter2".to_owned().into())).text().unwrap_err();
        assert_eq!(e.to_string(), "sh: it exited with code 3: ERROR: bad ***");
    }

    #[test]
    fn the_cause_of_virsh_follows_the_step_that_failed() {
        let step = "error: Failed to start domain 'web'";
        assert_eq!(cause(&format!("{step}\nerror: no memory\n\n")), "error: no memory");
        assert_eq!(cause(step), step);
    }

    #[test]
    fn warnings_do_not_end_a_silence() {
        let e = sh("while sleep 0.1; do echo still >&2; done", 1).text().unwrap_err();
        assert_eq!(e.to_string(), "sh: no output for 1 s");
    }

    #[test]
    fn an_input_that_fails_counts_though_its_reader_succeeds() {
        assert_eq!(sh("wc -c", 300).feed(sh("head -c 3000000 /dev/zero", 300)).unwrap().trim(), "3000000");
        let e = sh("wc -c", 300).feed(sh("echo half; exit 4", 300)).unwrap_err();
        assert!(e.to_string().contains("exited with code 4"), "{e}");
        assert!(sh("exit 5", 300).feed(io::repeat(0)).unwrap_err().to_string().contains("exited with code 5"));
    }
}
