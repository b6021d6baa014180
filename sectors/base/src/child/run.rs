//! Runs a program with limits on its time, on the output that is kept, and on the processes that it leaves behind.

use std::fs::File;
use std::io::{self, Read};
use std::os::fd::OwnedFd;
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, ExitStatus, Output, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::retry_on_intr;
use zeroize::Zeroizing;

use super::{ChildRole, ProcessGroup};
use crate::message::{Text, messages};

/// Bytes that [`run`] keeps of each of a program's two outputs.
const SAID_LEN_MAX: usize = 4096;
/// Bytes that [`output`] keeps of each.
const ANSWER_LEN_MAX: usize = 16 << 20;
/// The longest wait before the program, the clock and the stop flag are checked.
const LOOK: Duration = Duration::from_millis(10);
/// The first wait for the exit of a program whose outputs have ended. It doubles up to [`LOOK`].
const EXIT_PAUSE: Duration = Duration::from_micros(100);

#[messages]
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    #[error("{program} cannot be started")]
    Start { program: String, source: io::Error },
    #[error("it took longer than {0} s and was terminated")]
    TooLong(u64),
    #[error("{0}")]
    Failed(Text),
    #[error("interrupted")]
    Stopped,
}

/// Runs a program in `/` to its end, and returns its standard output. After `limit`, its whole process group is ended.
///
/// A user's command may leave a daemon behind, and continues if we are killed. A tool does neither.
pub fn run(
    role: ChildRole,
    command: &mut Command,
    limit: Duration,
    stop: Option<&AtomicBool>,
) -> Result<Vec<u8>, RunError> {
    run_with_input(role, command, Stdio::null(), limit, stop)
}

pub fn run_with_input(
    role: ChildRole,
    command: &mut Command,
    input: Stdio,
    limit: Duration,
    stop: Option<&AtomicBool>,
) -> Result<Vec<u8>, RunError> {
    let Output { status, stdout, stderr } = run_to_end(role, command.stdin(input), limit, stop, SAID_LEN_MAX)?;
    if status.success() {
        return Ok(stdout);
    }
    let said = if stderr.iter().all(u8::is_ascii_whitespace) { &stdout } else { &stderr };
    Err(RunError::Failed(failure(status, said)))
}

/// Like [`run_with_input`], for a tool whose output may be long, or whose exit status the caller judges.
pub fn output(
    command: &mut Command,
    input: Stdio,
    limit: Duration,
    stop: Option<&AtomicBool>,
) -> Result<Output, RunError> {
    run_to_end(ChildRole::Tool, command.stdin(input), limit, stop, ANSWER_LEN_MAX)
}

fn run_to_end(
    role: ChildRole,
    command: &mut Command,
    limit: Duration,
    stop: Option<&AtomicBool>,
    kept_len: usize,
) -> Result<Output, RunError> {
    let program = command.get_program().to_string_lossy().into_owned();
    let start = |source| RunError::Start { program: program.clone(), source };
    command.current_dir("/").stdout(Stdio::piped()).stderr(Stdio::piped());
    let started = match role {
        // Our death must not bring SIGKILL sooner than the limit would: `lvcreate` would leave its volume suspended.
        ChildRole::Tool => ProcessGroup::watched(role, command, limit),
        ChildRole::Personal => ProcessGroup::unwatched(command),
    };
    let mut group = started.map_err(start)?;
    let out = group.program.stdout.take().map(OwnedFd::from);
    let err = group.program.stderr.take().map(OwnedFd::from);
    let mut outputs = [out, err].map(|pipe| Capture::new(pipe, kept_len));
    let ended = wait(&mut group, &mut outputs, limit, stop);
    drop(group);
    let [stdout, stderr] = outputs.map(Capture::last);
    match ended {
        Ok(status) => Ok(Output { status, stdout, stderr }),
        Err(Ended::Io(e)) => Err(start(e)),
        Err(Ended::TooLong) => Err(RunError::TooLong(limit.as_secs())),
        Err(Ended::Stopped) => Err(RunError::Stopped),
    }
}

/// Describes how a program failed, with the beginning of its message `said`.
pub fn failure(status: ExitStatus, said: &[u8]) -> Text {
    let end = match (status.code(), status.signal()) {
        (Some(code), _) => t!("it exited with code {code}"),
        (None, Some(signal)) => t!("it was terminated by signal {signal}"),
        (None, None) => t!("it failed"),
    };
    let text = String::from_utf8_lossy(said);
    let text: String = text.trim().chars().map(|c| if c.is_control() { ' ' } else { c }).take(400).collect();
    if text.is_empty() { end } else { t!("{end}: {text}") }
}

/// One output of a program. All of it is read, so that a full pipe never blocks the program. The beginning is kept.
struct Capture {
    /// `None` once it is at its end.
    from: Option<File>,
    kept: Vec<u8>,
    kept_len: usize,
}

impl Capture {
    fn new(from: Option<OwnedFd>, kept_len: usize) -> Self {
        Self { from: from.map(File::from), kept: Vec::new(), kept_len }
    }

    /// Reads what is there; waits if nothing is.
    fn read(&mut self) {
        // The output may be a key.
        let mut buf = Zeroizing::new([0_u8; 4096]);
        match self.from.as_mut().map(|from| from.read(&mut buf[..])) {
            Some(Ok(n @ 1..)) => {
                let space = self.kept_len - self.kept.len();
                self.kept.extend(buf.iter().take(n.min(space)));
            }
            Some(Err(e)) if e.kind() == io::ErrorKind::Interrupted => {}
            _ => self.from = None,
        }
    }

    /// The kept output of a program that has ended. A process that the program left behind may hold the pipe open for
    /// ever, and write more.
    fn last(mut self) -> Vec<u8> {
        while self.kept.len() < self.kept_len && hear(std::slice::from_mut(&mut self), Duration::ZERO) {}
        if let Some(mut from) = self.from.take() {
            std::thread::spawn(move || io::copy(&mut from, &mut io::sink()));
        }
        self.kept
    }
}

/// Waits until one of these outputs has data or ends, and reads that. False if none does within this time.
fn hear(outputs: &mut [Capture], most: Duration) -> bool {
    let mut open: Vec<&mut Capture> = outputs.iter_mut().filter(|o| o.from.is_some()).collect();
    let mut asked: Vec<PollFd<'_>> =
        open.iter().filter_map(|o| o.from.as_ref()).map(|from| PollFd::new(from, PollFlags::IN)).collect();
    let limit = Timespec { tv_sec: most.as_secs() as i64, tv_nsec: most.subsec_nanos().into() };
    if retry_on_intr(|| poll(&mut asked, Some(&limit))).is_err() {
        // Out of memory: the next poll may succeed.
        std::thread::sleep(most);
        return false;
    }
    let speaks: Vec<bool> = asked.iter().map(|fd| !fd.revents().is_empty()).collect();
    for (output, is_ready) in open.iter_mut().zip(&speaks) {
        if *is_ready {
            output.read();
        }
    }
    speaks.contains(&true)
}

enum Ended {
    Io(io::Error),
    TooLong,
    Stopped,
}

fn wait(
    group: &mut ProcessGroup,
    outputs: &mut [Capture],
    limit: Duration,
    stop: Option<&AtomicBool>,
) -> Result<ExitStatus, Ended> {
    let begun = Instant::now();
    let mut pause = EXIT_PAUSE;
    loop {
        if let Some(status) = group.program.try_wait().map_err(Ended::Io)? {
            return Ok(status);
        }
        let stopped = stop.is_some_and(|s| s.load(Ordering::Relaxed));
        if stopped || begun.elapsed() >= limit {
            // The group may be gone by now, and the status of a killed program says nothing.
            let _ = group.end_with(|| {
                hear(outputs, LOOK);
            });
            return Err(if stopped { Ended::Stopped } else { Ended::TooLong });
        }
        if outputs.iter().any(|output| output.from.is_some()) {
            hear(outputs, LOOK);
        } else {
            // The kernel closes a program's pipes just before it reports the exit, and nothing wakes us for that.
            std::thread::sleep(pause);
            pause = LOOK.min(2 * pause);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(command: &mut Command, limit: Duration, stop: Option<&AtomicBool>) -> Result<Vec<u8>, RunError> {
        super::run(ChildRole::Personal, command, limit, stop)
    }

    fn sh(text: &str) -> Command {
        let mut c = Command::new("/bin/sh");
        c.args(["-c", text]);
        c
    }

    #[test]
    fn a_programs_output_and_exit_status_are_reported() {
        let limit = Duration::from_secs(60);
        assert_eq!(run(&mut sh("echo here; pwd"), limit, None).unwrap(), b"here\n/\n");
        let text = |c: &str| run(&mut sh(c), limit, None).unwrap_err().to_string();
        assert_eq!(text("echo why >&2; exit 7"), "it exited with code 7: why");
        assert_eq!(text("echo why; exit 1"), "it exited with code 1: why");
        assert_eq!(text("kill -9 $$"), "it was terminated by signal 9");
        let missing = run(&mut Command::new("/no/such/program"), limit, None).unwrap_err();
        assert!(matches!(missing, RunError::Start { .. }), "{missing:?}");
    }

    #[test]
    fn last_output_is_reported_though_a_child_keeps_the_pipe_open() {
        let limit = Duration::from_secs(60);
        let said = run(&mut sh("sleep 600 & echo $! >&2; exit 7"), limit, None).unwrap_err().to_string();
        let left = said.strip_prefix("it exited with code 7: ").unwrap_or_else(|| panic!("{said}"));
        assert_eq!(run(&mut sh(&format!("kill {left} && echo killed")), limit, None).unwrap(), b"killed\n");
    }

    #[test]
    fn large_output_neither_blocks_a_program_nor_is_kept() {
        let noise = "i=0; while [ $i -lt 3000 ]; do echo 0123456789012345678901234567890123456789; i=$((i+1)); done";
        assert_eq!(run(&mut sh(noise), Duration::from_secs(60), None).unwrap().len(), SAID_LEN_MAX);
    }

    #[ignore = "slow"]
    #[test]
    fn a_timeout_ends_a_program_and_its_children() {
        let dir = tempfile::tempdir().unwrap();
        let mark = dir.path().join("mark");
        let begun = Instant::now();
        let text = format!("sleep 600 & echo $! > {}; wait", mark.display());
        let e = run(&mut sh(&text), Duration::from_secs(5), None).unwrap_err();
        assert!(matches!(e, RunError::TooLong(_)), "{e:?}");
        assert!(begun.elapsed() < Duration::from_secs(60));
        let child: u32 = std::fs::read_to_string(&mark).unwrap().trim().parse().unwrap();
        // It was told to end, which takes a moment; then it may wait for init to take note of it.
        loop {
            let state = std::fs::read_to_string(format!("/proc/{child}/stat")).unwrap_or_default();
            if state.is_empty() || state.contains(") Z") || state.contains(") X") {
                break;
            }
            assert!(begun.elapsed() < Duration::from_secs(120), "{state}");
            std::thread::sleep(LOOK);
        }
        let stop = AtomicBool::new(true);
        let e = run(&mut sh("sleep 60"), Duration::from_secs(60), Some(&stop)).unwrap_err();
        assert!(matches!(e, RunError::Stopped), "{e:?}");
    }
}
