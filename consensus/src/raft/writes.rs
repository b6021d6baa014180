//! The writes that a node's raft core has in progress. Other tasks can read this while the core and the store wait for
//! the disk.

use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::Instant;
use zoneward_model::limits::WRITE_MS_MAX;

use crate::raft_types::Vote;

/// The writes of one core. It makes one at a time.
#[derive(Default)]
pub(crate) struct CoreWrites {
    now: Mutex<WriteStats>,
    begun: Notify,
}

/// The writes at one moment.
#[derive(Clone, Copy, Default)]
pub(crate) struct WriteStats {
    /// When the write in progress began.
    since: Option<Instant>,
    /// The node's newest vote. It may not be on disk yet.
    pub vote: Option<Vote>,
    /// True while that vote is being written.
    pub voting: bool,
}

impl WriteStats {
    /// True if a write takes so long that the disk counts as broken.
    pub fn is_stuck(&self) -> bool {
        self.since.is_some_and(|at| at.elapsed() > Duration::from_millis(WRITE_MS_MAX))
    }

    /// True if a write is under way that is worth waiting for.
    pub fn is_busy(&self) -> bool {
        self.since.is_some() && !self.is_stuck()
    }
}

impl CoreWrites {
    fn lock(&self) -> MutexGuard<'_, WriteStats> {
        self.now.lock()
    }

    pub fn now(&self) -> WriteStats {
        *self.lock()
    }

    pub fn set_vote(&self, vote: Option<Vote>, voting: bool) {
        let mut now = self.lock();
        now.vote = vote;
        now.voting = voting;
    }

    /// Runs a write, and shows it meanwhile.
    pub async fn during<T>(&self, write: impl Future<Output = T>) -> T {
        self.lock().since = Some(Instant::now());
        self.begun.notify_one();
        let done = write.await;
        self.lock().since = None;
        done
    }

    /// Waits until a write has begun since the last call.
    pub async fn begun(&self) {
        self.begun.notified().await;
    }
}
