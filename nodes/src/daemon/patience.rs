//! A command's wait for a daemon that restarts. All its requests share one limit.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::client::ClientError;
use crate::output::tell;

/// How long a command looks for its daemon.
pub const LIMIT: Duration = Duration::from_secs(90);
/// A longer wait is explained on standard error.
const UNNOTICED: Duration = Duration::from_secs(4);
const LOOK: Duration = Duration::from_millis(50);

#[derive(Debug)]
pub struct Patience {
    quiet: bool,
    /// The time at which the daemon was first missed, and whether the person knows.
    missed: Mutex<Option<(Instant, bool)>>,
}

impl Patience {
    pub fn new(quiet: bool) -> Self {
        Self { quiet, missed: Mutex::default() }
    }

    /// Waits before the next try. Fails once the limit is reached, or after Ctrl-C.
    pub fn pause(&self) -> Result<(), ClientError> {
        self.miss(Instant::now())?;
        std::thread::sleep(LOOK);
        if crate::interrupt::is_set() { Err(ClientError::Interrupted) } else { Ok(()) }
    }

    fn miss(&self, now: Instant) -> Result<(), ClientError> {
        let mut missed = self.missed.lock().unwrap_or_else(PoisonError::into_inner);
        let (since, told) = missed.get_or_insert((now, self.quiet));
        let away = now.saturating_duration_since(*since);
        if away > UNNOTICED && !std::mem::replace(told, true) {
            tell(&format!("waiting up to {} s for the daemon to start", LIMIT.as_secs()));
        }
        if away < LIMIT { Ok(()) } else { Err(ClientError::Gone) }
    }

    /// The daemon has answered, so its next restart gets the whole limit.
    pub fn renew(&self) {
        *self.missed.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_absence_is_waited_for_once_and_the_next_one_again() {
        let (patience, start) = (Patience::new(true), Instant::now());
        let waits = |s| patience.miss(start + Duration::from_secs(s)).is_ok();
        assert_eq!([0, 89, 90, 91].map(waits), [true, true, false, false]);
        patience.renew();
        assert_eq!([100, 189, 190].map(waits), [true, true, false]);
    }
}
