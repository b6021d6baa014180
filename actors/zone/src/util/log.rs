//! Helpers for the log. `docs/dev/log.md` has the levels and the fields.
//!
//! A failure repeats with each retry. It is logged when it changes, or once an hour with a count.

use std::error::Error;
use std::hash::Hash;
use std::time::Duration;

use tracing::debug;
use zoneward_base::message::Text;
use zoneward_sectors::log_throttle::LogThrottle;

use crate::util::clock::now_ms;

static SAID: LogThrottle = LogThrottle::new();

/// Rate-limits a log line. `Some` means that it is to be logged now, and counts the suppressed repeats.
pub fn again(subject: impl Hash, what: impl Hash) -> Option<u64> {
    SAID.say(subject, what, now_ms())
}

/// Logs the error of a result that nothing depends on.
pub fn dropped<T, E: Error>(what: &'static str, done: Result<T, E>) {
    if let Err(e) = done {
        debug!(error = %chain(&e), "could not {what}");
    }
}

pub fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// An error and all its causes in one line.
pub fn chain(e: &dyn Error) -> Text {
    let mut causes = vec![Text::of(e)];
    for cause in std::iter::successors(e.source(), |cause| (*cause).source()) {
        // Some errors repeat their cause in their own message.
        if !causes.last().is_some_and(|last| last.english().ends_with(&cause.to_string())) {
            causes.push(Text::of(cause));
        }
    }
    if causes.len() == 1 { causes.remove(0) } else { Text::join(causes, ": ") }
}
