//! Garage hashes the token of each admin call with Argon2, so polling it is costly. The pause between two polls
//! therefore grows while nothing changes, and a change makes the next poll due at once.

use std::time::{Duration, Instant};

pub(super) const TICK: Duration = Duration::from_millis(500);

/// The pause after nothing has changed for `unchanged`.
pub(super) fn pause(unchanged: Duration, longest: Duration) -> Duration {
    (unchanged / 4).clamp(TICK, longest)
}

/// Decides when to poll again. `T` holds the signs of a change that are free to check.
pub(super) struct PollPace<T> {
    longest: Duration,
    signs: Option<T>,
    changed: Instant,
    asked: Instant,
}

impl<T: PartialEq> PollPace<T> {
    pub fn new(longest: Duration) -> Self {
        Self { longest, signs: None, changed: Instant::now(), asked: Instant::now() }
    }

    pub fn is_due(&mut self, signs: T, now: Instant) -> bool {
        if self.signs.as_ref() != Some(&signs) {
            self.signs = Some(signs);
            self.changed = now;
        } else if now - self.asked < pause(now - self.changed, self.longest) {
            return false;
        }
        self.asked = now;
        true
    }

    pub fn unchanged(&self) -> Duration {
        self.changed.elapsed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_hour_at_rest_costs_few_calls_and_a_change_is_seen_at_once() {
        let (mut pace, begun) = (PollPace::new(Duration::from_secs(30)), Instant::now());
        let calls = (0..7200).filter(|n| pace.is_due("the same", begun + TICK * *n)).count();
        assert!((120..150).contains(&calls), "{calls}");
        assert!(pace.is_due("another", begun + TICK * 7200) && pace.is_due("another", begun + TICK * 7201));
    }
}
