//! Suppresses repeated log lines. A line is logged again when it changes, or after an hour with a count.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use parking_lot::Mutex;

/// An unchanged line is logged again after this time, ms.
const AGAIN_MS: u64 = 3_600_000;
/// Lines about one subject within that time, however often it changes.
const LINES_MAX: u32 = 10;
/// Subjects that are remembered.
const SUBJECTS_MAX: usize = 1_000;

/// Remembers what was logged. It has no clock: callers pass the time, ms.
#[derive(Debug, Default)]
pub struct LogThrottle(Mutex<BTreeMap<u64, ThrottleEntry>>);

#[derive(Clone, Copy, Debug)]
struct ThrottleEntry {
    what: u64,
    /// When the first of `lines` was said.
    since_ms: u64,
    lines: u32,
    /// Lines suppressed since the last one.
    held: u64,
}

fn hash(of: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    of.hash(&mut hasher);
    hasher.finish()
}

/// The count for a line; none if nothing was suppressed.
pub fn count(held: u64) -> Option<u64> {
    (held > 0).then_some(held)
}

impl LogThrottle {
    pub const fn new() -> Self {
        Self(Mutex::new(BTreeMap::new()))
    }

    /// Whether to log `what` about `subject` now. `Some`: yes, and how many were suppressed since the last line.
    pub fn say(&self, subject: impl Hash, what: impl Hash, now_ms: u64) -> Option<u64> {
        let subject = hash(subject);
        let what = hash(what);
        let mut all = self.0.lock();
        // A clock that was set back must not mute a subject for years.
        let is_old = |s: &ThrottleEntry| s.since_ms.abs_diff(now_ms) >= AGAIN_MS;
        let new = ThrottleEntry { what, since_ms: now_ms, lines: 1, held: 0 };
        if !all.contains_key(&subject) && all.len() >= SUBJECTS_MAX {
            all.retain(|_, s| !is_old(s));
            if all.len() >= SUBJECTS_MAX {
                all.pop_first();
            }
        }
        let said = match all.get_mut(&subject) {
            None => {
                all.insert(subject, new);
                return Some(0);
            }
            Some(said) => said,
        };
        let held = said.held;
        if is_old(said) {
            *said = new;
        } else if said.what != what && said.lines < LINES_MAX {
            *said = ThrottleEntry { what, lines: said.lines + 1, held: 0, ..*said };
        } else {
            said.held += 1;
            return None;
        }
        Some(held)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_logged_again_when_it_changes_or_after_an_hour_with_a_count() {
        let said = LogThrottle::new();
        assert_eq!(said.say("nas", "away", 0), Some(0));
        assert_eq!([1, 2, 3].map(|t| said.say("nas", "away", t)), [None; 3]);
        assert_eq!(said.say("disk", "away", 4), Some(0), "another subject");
        assert_eq!(said.say("nas", "back", 5), Some(3));
        assert_eq!(said.say("nas", "back", 6), None);
        assert_eq!(said.say("nas", "back", AGAIN_MS), Some(1));
        assert_eq!(said.say("nas", "back", 9 * AGAIN_MS), Some(0));
        assert_eq!(said.say("nas", "back", 7), Some(0), "the clock was set back");
    }

    #[test]
    fn lines_about_a_subject_that_keeps_changing_are_limited() {
        let said = LogThrottle::new();
        let lines = (0..1000).filter(|i| said.say("link", i, *i).is_some()).count();
        assert_eq!(lines, LINES_MAX as usize);
        for subject in 0..2 * SUBJECTS_MAX {
            said.say(subject, 0, 1);
        }
        assert!(said.0.lock().len() <= SUBJECTS_MAX);
    }
}
