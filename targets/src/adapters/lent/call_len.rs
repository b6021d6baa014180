//! The length of calls that carry content: a delay-based congestion window.
//!
//! The calls share their link with the zone's heartbeats, which fail if they wait a second in a router's queue. And
//! each call has a deadline, which the lender enforces too. So calls grow only while they take little longer than the
//! fastest.

use std::time::Duration;

use parking_lot::Mutex;

pub(super) const LEN_MIN: usize = 1 << 10;
const FIRST_LEN: usize = 4 << 10;
/// The delay that calls to a disk may add to the link: one heartbeat.
const DISK_DELAY: Duration = Duration::from_millis(150);
/// A server behind the lender answers unevenly, and may charge for each request. Its calls only keep clear of the
/// deadline.
const SERVER_DELAY: Duration = Duration::from_secs(5);

pub(super) struct CallLen {
    max: usize,
    delay: Duration,
    window: Mutex<Window>,
}

struct Window {
    len: usize,
    /// The time of a call that does not queue behind our own.
    base: Duration,
}

impl CallLen {
    pub fn new(first: usize, max: usize, delay: Duration) -> Self {
        Self { max, delay, window: Mutex::new(Window { len: first, base: delay }) }
    }

    pub fn for_url(url: &str, max: usize) -> Self {
        if url.starts_with("file:") { Self::new(FIRST_LEN, max, DISK_DELAY) } else { Self::new(max, max, SERVER_DELAY) }
    }

    pub fn get(&self) -> usize {
        self.window.lock().len
    }

    /// Samples a call of `len` bytes, even on timeout.
    pub fn note(&self, len: usize, took: Duration) {
        let mut window = self.window.lock();
        window.base = window.base.min(took);
        if len <= LEN_MIN && window.len == LEN_MIN {
            // Shorter calls cannot help: the way is long, or others fill the queue.
            window.base = window.base.max(took.saturating_sub(self.delay / 2));
        }
        let aim = window.base + self.delay;
        let fitting = (len as f64 * aim.div_duration_f64(took).min(2.0)) as usize;
        let fitting = fitting.clamp(LEN_MIN, self.max);
        window.len = if took > aim { window.len.min(fitting) } else { window.len.max(fitting) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_fill_a_quick_or_long_link_and_keep_the_queue_of_a_slow_one_short() {
        const MAX: usize = 512 << 10;
        let calls = CallLen::for_url("file:///usb", MAX);
        // Returns the seconds of the last round of four calls.
        let run = |rounds, bytes_per_s: f64, round_trip_s: f64| {
            let mut took = 0.0;
            for _ in 0..rounds {
                took = round_trip_s.max(4.0 * calls.get() as f64 / bytes_per_s);
                calls.note(calls.get(), Duration::from_secs_f64(took));
            }
            took
        };
        run(7, 1e8, 0.001);
        assert_eq!(calls.get(), MAX);
        assert!(run(2, 31_250.0, 0.02) < 0.3 && run(100, 31_250.0, 0.02) < 0.3);
        run(100, 1e8, 0.6);
        assert_eq!(calls.get(), MAX);
    }
}
