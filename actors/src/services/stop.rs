//! The stop signal of a service or one of its threads. A thread that pauses through it wakes at once when it is set, so
//! a daemon never has to wait out a long sleep.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::thread::Thread;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use super::ScopeGuard;
use crate::health_board::panic_if_planted;
use crate::node::RunningNode;

#[derive(Debug)]
pub struct StopSignal {
    name: &'static str,
    /// For work that takes a plain flag. Setting that wakes nobody.
    pub flag: Arc<AtomicBool>,
    thread: Mutex<Option<Thread>>,
    left: Condvar,
}

impl StopSignal {
    pub(crate) fn new(name: &'static str) -> Self {
        Self { name, flag: Arc::default(), thread: Mutex::default(), left: Condvar::new() }
    }

    pub fn is_set(&self) -> bool {
        self.flag.load(SeqCst)
    }

    pub fn set(&self) {
        self.flag.store(true, SeqCst);
        if let Some(thread) = self.thread.lock().as_ref() {
            thread.unpark();
        }
    }

    /// Waits, and returns false if the work is to end.
    pub fn pause(&self, time: Duration) -> bool {
        let begun = Instant::now();
        loop {
            let longest = panic_if_planted(self.name);
            match time.checked_sub(begun.elapsed()) {
                Some(left) if !self.is_set() => std::thread::park_timeout(left.min(longest)),
                _ => return !self.is_set(),
            }
        }
    }

    /// The pause of a polling loop: like [`Self::pause`], but longer while the node is idle.
    pub fn nap(&self, node: &RunningNode, time: Duration) -> bool {
        let begun = Instant::now();
        if !self.is_set() {
            node.cluster.park_while_idling(Duration::MAX);
        }
        self.pause(time.saturating_sub(begun.elapsed()))
    }

    /// Runs work on this thread, unless the signal is set already.
    pub(crate) fn during<T>(&self, work: impl FnOnce() -> T) -> Option<T> {
        *self.thread.lock() = Some(std::thread::current());
        let _leave = ScopeGuard(|| {
            *self.thread.lock() = None;
            self.left.notify_all();
        });
        if self.is_set() {
            return None;
        }
        Some(work())
    }

    pub(crate) fn wait(&self) {
        self.left.wait_while(&mut self.thread.lock(), |thread| thread.is_some());
    }
}
