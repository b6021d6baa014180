//! An idle node *dozes*: it polls only rarely, to save power. [`IdleTimer`] is made for async tasks, and this file lets
//! plain threads wait on it too.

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

    /// True while this node is idle, and looks for work only rarely.
    pub fn is_idling(&self) -> bool {
        self.doze().is_on()
    }

    /// Has all loops of this node look for work now. It is for news that no entry of the log brings.
    pub fn rouse(&self) {
        self.doze().rouse();
    }

    /// Blocks until the node is awake, its next look is due, `longest` has passed, or the thread is unparked.
    pub fn park_while_idling(&self, longest: Duration) {
        let doze = self.doze();
        let waker = Waker::from(Arc::new(Unpark(thread::current())));
        let mut ended = pin!(doze.ended());
        if ended.as_mut().poll(&mut Context::from_waker(&waker)).is_pending() {
            thread::park_timeout(doze.next_look().min(longest));
        }
    }
}
