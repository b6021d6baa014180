//! Lets the polling loops of an idle node sleep.
//!
//! A node has many loops that poll for work several times a second. While it is idle, they all wait for one slow timer,
//! or until something wakes the node. Only the election watchdog enters idle mode. A missed event delays work by one
//! period of that timer, so safety must never depend on a wake-up.
//!
//! The loops poll on purpose: with an event for each cause, one forgotten event would lose work for good. A lasting
//! loop must pause through this timer, and code that brings work without a log entry should call `rouse`.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until, timeout};
use zoneward_model::limits::{IDLE_MS, ROUSED_MS};

/// Whether one node is idle.
#[derive(Debug)]
pub struct IdleTimer {
    phase: Mutex<Phase>,
    roused: Notify,
}

#[derive(Clone, Copy, Debug)]
enum Phase {
    RousedAt(Instant),
    DozingSince(Instant),
}

impl Default for IdleTimer {
    fn default() -> Self {
        Self { phase: Mutex::new(Phase::RousedAt(Instant::now())), roused: Notify::new() }
    }
}

impl IdleTimer {
    pub fn is_on(&self) -> bool {
        matches!(*self.phase.lock(), Phase::DozingSince(_))
    }

    /// Ends idle mode, and blocks it briefly. Other nodes are not notified.
    pub fn rouse(&self) {
        *self.phase.lock() = Phase::RousedAt(Instant::now());
        self.roused.notify_waiters();
    }

    /// Enters or continues idle mode. False if the node was just woken.
    pub(crate) fn begin(&self) -> bool {
        let mut phase = self.phase.lock();
        if let Phase::RousedAt(at) = *phase {
            if at.elapsed() < Duration::from_millis(ROUSED_MS) {
                return false;
            }
            *phase = Phase::DozingSince(Instant::now());
        }
        true
    }

    /// Waits until the node is awake. It needs no runtime.
    pub async fn ended(&self) {
        let roused = self.roused.notified();
        if self.is_on() {
            roused.await;
        }
    }

    /// The time until all loops poll next; zero while the node is awake.
    pub fn next_look(&self) -> Duration {
        self.rest_of_period(IDLE_MS)
    }

    fn rest_of_period(&self, period_ms: u64) -> Duration {
        let Phase::DozingSince(since) = *self.phase.lock() else { return Duration::ZERO };
        Duration::from_millis(period_ms - since.elapsed().as_millis() as u64 % period_ms)
    }

    /// The pause of a polling loop: `pause`, or longer while the node is idle.
    pub async fn nap(&self, pause: Duration) {
        self.nap_until(Instant::now() + pause, IDLE_MS).await;
    }

    pub(crate) async fn nap_until(&self, earliest: Instant, period_ms: u64) {
        if self.is_on() {
            let _ = timeout(self.rest_of_period(period_ms), self.ended()).await;
        }
        sleep_until(earliest).await;
    }
}
