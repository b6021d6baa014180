//! An idle node polls only rarely, to save power. [`IdleTimer`] is made for async tasks, and this file lets plain
//! threads wait on it too.

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};
use std::thread::{self, Thread};
use std::time::Duration;

use zoneward_consensus::raft::IdleTimer;

use super::Cluster;

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

impl Cluster {
    pub(crate) fn doze(&self) -> Arc<IdleTimer> {
        self.parts.consensus.doze()
    }

    pub fn is_idling(&self) -> bool {
        self.doze().is_on()
    }

    /// Wakes all loops of this node. It is for changes that no log entry brings.
    pub fn rouse(&self) {
        self.doze().rouse();
    }

    /// Blocks until the node is awake, its next poll is due, `longest` has passed, or the thread is unparked.
    pub fn park_while_idling(&self, longest: Duration) {
        let doze = self.doze();
        let waker = Waker::from(Arc::new(Unpark(thread::current())));
        let mut ended = pin!(doze.ended());
        if ended.as_mut().poll(&mut Context::from_waker(&waker)).is_pending() {
            thread::park_timeout(doze.next_look().min(longest));
        }
    }
}
