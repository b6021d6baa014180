//! The progress of a store, for tasks that wait for it. They continue in the order in which they came, so a simulation
//! can be repeated. A [`tokio::sync::watch`] wakes them in an order of its own.

use parking_lot::Mutex;
use tokio::sync::Notify;

#[derive(Clone, Copy, Debug, Default)]
pub struct Progress {
    pub applied: Option<u64>,
    /// True once a snapshot has begun to arrive since this node started.
    pub receiving: bool,
    /// True after a failed call, or when the node stops: there will be no more progress.
    pub over: bool,
}

#[derive(Default)]
pub struct ProgressBoard {
    progress: Mutex<Progress>,
    moved: Notify,
}

impl ProgressBoard {
    pub fn new(applied: Option<u64>) -> Self {
        Self { progress: Mutex::new(Progress { applied, ..Progress::default() }), moved: Notify::new() }
    }

    pub fn change(&self, change: impl FnOnce(&mut Progress)) {
        change(&mut self.progress.lock());
        self.moved.notify_waiters();
    }

    fn now(&self) -> Progress {
        *self.progress.lock()
    }

    /// Waits until `so` holds. Returns `None` if there will be no more progress.
    pub async fn until(&self, so: impl Fn(&Progress) -> bool) -> Option<Progress> {
        loop {
            // Changes after this line are not missed.
            let moved = self.moved.notified();
            let now = self.now();
            if now.over {
                return None;
            }
            if so(&now) {
                return Some(now);
            }
            moved.await;
        }
    }
}
