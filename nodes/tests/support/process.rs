//! Processes that end with their test, and the limit on how many tests have daemons at once.

use std::cell::OnceCell;
use std::io::{BufRead, BufReader, Read};
use std::ops::{Deref, DerefMut};
use std::process::{Child, Command, Output, Stdio};
use std::sync::{Condvar, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};

/// Tests that may have daemons at once. With more, nodes miss each other's heartbeats.
const SEATS: usize = 4;

static TAKEN: Mutex<usize> = Mutex::new(0);
static FREED: Condvar = Condvar::new();

/// The right of one test to run any number of daemons. A test that has it never waits for it again, so none can
/// deadlock.
struct RosterEntry {
    width: usize,
}

thread_local! {
    /// Taken at its first use, and freed when the test's thread ends.
    static SEAT: OnceCell<RosterEntry> = const { OnceCell::new() };
}

impl RosterEntry {
    fn take(width: usize) -> Self {
        *FREED.wait_while(TAKEN.lock().unwrap(), |taken| *taken + width > SEATS).unwrap() += width;
        Self { width }
    }
}

impl Drop for RosterEntry {
    fn drop(&mut self) {
        *TAKEN.lock().unwrap() -= self.width;
        FREED.notify_all();
    }
}

/// A process that ends with its test.
pub struct Running(pub Child);

impl Running {
    /// Waits for its end; how it ended, and all that it says until then.
    pub fn wait_with_output(mut self) -> Output {
        let (stdout, stderr) = (all_of(self.0.stdout.take()), all_of(self.0.stderr.take()));
        let status = self.0.wait().unwrap();
        Output { status, stdout: stdout.join().unwrap(), stderr: stderr.join().unwrap() }
    }
}

fn all_of(from: Option<impl Read + Send + 'static>) -> JoinHandle<Vec<u8>> {
    std::thread::spawn(move || {
        let mut all = Vec::new();
        if let Some(mut from) = from {
            from.read_to_end(&mut all).unwrap();
        }
        all
    })
}

impl Deref for Running {
    type Target = Child;

    fn deref(&self) -> &Child {
        &self.0
    }
}

impl DerefMut for Running {
    fn deref_mut(&mut self) -> &mut Child {
        &mut self.0
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Stops a process, and waits until it stands or has ended. After the signal alone, its other threads work on until
/// the one that takes the signal gets a core.
pub fn freeze(child: &Child) {
    let pid = Pid::from_child(child);
    kill_process(pid, Signal::STOP).unwrap();
    let options = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
    rustix::io::retry_on_intr(|| waitid(WaitId::Pid(pid), options)).unwrap();
}

/// Lets a frozen process go on.
pub fn thaw(child: &Child) {
    kill_process(Pid::from_child(child), Signal::CONT).unwrap();
}

/// Lets a process run until `ready`, and leaves it stopped there: it is met in its work, however fast it is.
#[track_caller]
pub fn stop_when(running: &mut Running, ready: impl Fn() -> bool) {
    loop {
        // On a busy machine who sleeps is woken, and who spins waits for a turn.
        std::thread::sleep(Duration::from_millis(1));
        freeze(running);
        if ready() {
            return;
        }
        assert!(running.try_wait().unwrap().is_none(), "it ended before there was anything to interrupt");
        thaw(running);
    }
}

/// Waits until this test may run daemons. Call it on the test's own thread.
pub fn take_seat() {
    SEAT.with(|seat| _ = seat.get_or_init(|| RosterEntry::take(1)));
}

/// Waits until no other test has daemons, and keeps it so. For a test whose processes keep a core busy by themselves.
pub fn take_all_seats() {
    SEAT.with(|seat| {
        assert!(seat.get().is_none(), "this test has started a daemon already");
        seat.get_or_init(|| RosterEntry::take(SEATS));
    });
}

/// Starts a process that stays, and reads its first line. Call it on the test's own thread, which holds the
/// [`RosterEntry`].
pub fn first_line(command: &mut Command) -> (Running, String) {
    take_seat();
    let mut running = Running(command.stdout(Stdio::piped()).spawn().unwrap());
    let mut line = String::new();
    BufReader::new(running.stdout.take().unwrap()).read_line(&mut line).unwrap();
    (running, line)
}

/// Starts something that says one line of JSON when it is ready.
pub fn start(mut command: Command) -> (Running, serde_json::Value) {
    let (running, line) = first_line(&mut command);
    let said = serde_json::from_str(&line).unwrap_or_else(|e| panic!("{e}: {line}"));
    (running, said)
}
