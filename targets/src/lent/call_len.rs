//! The length of calls that carry content.
//!
//! A call between nodes has a deadline, which the lender enforces too. So on a slow link the calls get shorter, until each
//! needs only a small part of it.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// The time that one call should take at most.
const AIM: Duration = Duration::from_secs(5);
pub(super) const LEN_MIN: usize = 8 << 10;

pub(super) struct CallLen {
    now: AtomicUsize,
    max: usize,
}

impl CallLen {
    pub fn new(max: usize) -> Self {
        Self { now: AtomicUsize::new(max), max }
    }

    pub fn get(&self) -> usize {
        self.now.load(Ordering::Relaxed)
    }

    /// Learns from a call of `len` bytes, answered or late.
    pub fn note(&self, len: usize, took: Duration) {
        let fitting = (len as f64 * AIM.div_duration_f64(took).min(2.0)) as usize;
        let fitting = fitting.clamp(LEN_MIN, self.max);
        if took > AIM {
            self.now.fetch_min(fitting, Ordering::Relaxed);
        } else {
            self.now.fetch_max(fitting, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_shrink_at_once_on_a_slow_link_and_double_on_a_quick_one() {
        let len = CallLen::new(400_000);
        let after = |bytes, seconds| {
            len.note(bytes, Duration::from_secs(seconds));
            len.get()
        };
        assert_eq!([after(100, 1), after(400_000, 40), after(100, 0)], [400_000, 50_000, 50_000]);
        assert_eq!([after(50_000, 0), after(300_000, 1), after(9000, 45)], [100_000, 400_000, LEN_MIN]);
    }
}
