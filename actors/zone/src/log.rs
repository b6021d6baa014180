//! Helpers for the log. `docs/dev/log.md` has the levels and the fields.
//!
//! A failure repeats with each retry. It is logged when it changes, or once an hour with a count.

use std::error::Error;
use std::hash::Hash;
use std::time::Duration;

use tracing::debug;
use zoneward_sectors::repeats::Repeats;

use crate::clock::now_ms;

static SAID: Repeats = Repeats::new();

/// Whether to say something now; if so, how often it was not said.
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
pub fn chain(e: &dyn Error) -> String {
    let mut out = e.to_string();
    let mut source = e.source();
    while let Some(s) = source {
        let text = s.to_string();
        if !out.ends_with(&text) {
            out.push_str(": ");
            out.push_str(&text);
        }
        source = s.source();
    }
    out
}
