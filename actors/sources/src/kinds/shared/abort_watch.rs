//! Aborts work when a danger arises that the work itself cannot see.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

use zoneward_zone::errors::WorkloadError;

/// The polling interval.
const LOOK: Duration = Duration::from_millis(100);

/// Runs work, and sets its stop flag at the first danger. Returns that too: a failure may be only its consequence.
pub fn with_lookout<T>(
    danger: impl Fn() -> Option<WorkloadError> + Send,
    work: impl FnOnce(&Arc<AtomicBool>) -> T,
) -> (T, Option<WorkloadError>) {
    let stop = Arc::<AtomicBool>::default();
    let flag = stop.clone();
    std::thread::scope(|scope| {
        let (running, ended) = channel::<()>();
        let lookout = scope.spawn(move || {
            loop {
                if let Some(seen) = danger() {
                    flag.store(true, Ordering::Relaxed);
                    return Some(seen);
                }
                if ended.recv_timeout(LOOK) != Err(RecvTimeoutError::Timeout) {
                    return None;
                }
            }
        });
        let done = work(&stop);
        drop(running);
        (done, lookout.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}
