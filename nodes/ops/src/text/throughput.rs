//! The throughput of work, and its remaining time.
//!
//! A backup counts the bytes that it has read. They come in bursts, and run ahead of the target by what the packer's
//! buffers hold. So the rate is the slope of a line through all recent counts, and the first burst is still to be sent
//! when the last byte is read.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use zoneward_actors::node::running_steps::STALLED_S;

/// The rate is computed over this window.
const WINDOW: Duration = Duration::from_secs(30);
/// Buffers fill within so long after the first bytes.
const FILLING: Duration = Duration::from_millis(900);
/// A larger first burst is in no buffer: it was stored already, or needed no sending.
const BUFFERED_MAX: f64 = (64 << 20) as f64;
/// Partly done work that stands still for this long counts as stalled. Before the first byte and after the last, the
/// limit is longer: scanning and copying move no byte that is counted here.
const STALLED_MIDWAY: Duration = Duration::from_secs(20);

pub struct Throughput {
    at: Instant,
    done: u64,
    /// When the first bytes were seen. The time before that was spent on scanning.
    begun: Option<Instant>,
    moved: Instant,
    /// The first count after the buffers had filled, with its time since `begun`.
    filled: Option<(Duration, u64)>,
    /// The recent counts from then on.
    counts: VecDeque<(Duration, u64)>,
}

impl Throughput {
    pub fn new(now: Instant) -> Self {
        Self { at: now, done: 0, begun: None, moved: now, filled: None, counts: VecDeque::new() }
    }

    pub fn update(&mut self, done: u64, now: Instant) {
        if done < self.done {
            // Another piece of work has begun.
            *self = Self::new(now);
        }
        if done > self.done {
            // An outage says nothing about the rate after it.
            if now.duration_since(self.moved) > STALLED_MIDWAY {
                self.counts.clear();
            }
            self.begun.get_or_insert(now);
            self.moved = now;
        }
        self.at = now;
        self.done = done;
        let measured = self.measured();
        if measured >= FILLING {
            self.filled.get_or_insert((measured, done));
            self.counts.push_back((measured, done));
        }
        while self.counts.front().is_some_and(|(at, _)| measured - *at > WINDOW) {
            self.counts.pop_front();
        }
    }

    pub fn measured(&self) -> Duration {
        self.begun.map_or(Duration::ZERO, |begun| self.at.duration_since(begun))
    }

    /// The slope by least squares.
    pub fn per_second(&self) -> Option<f64> {
        let first = self.counts.front()?.1;
        let points = || self.counts.iter().map(|(at, done)| (at.as_secs_f64(), (done - first) as f64));
        let middle = points().map(|(x, _)| x).sum::<f64>() / self.counts.len() as f64;
        let spread: f64 = points().map(|(x, _)| (x - middle).powi(2)).sum();
        (spread > 0.0).then(|| (points().map(|(x, y)| (x - middle) * y).sum::<f64>() / spread).max(0.0))
    }

    pub fn seconds_left(&self, total: u64) -> Option<f64> {
        let pace = self.per_second().filter(|pace| *pace > 0.0)?;
        let (at, done) = self.filled?;
        let buffered = (done as f64 - pace * at.as_secs_f64()).clamp(0.0, BUFFERED_MAX);
        (total > self.done).then(|| ((total - self.done) as f64 + buffered) / pace)
    }

    /// For how long nothing has moved, if that is long enough to say so.
    pub fn stalled(&self, total: u64) -> Option<Duration> {
        let limit = if (1..total).contains(&self.done) { STALLED_MIDWAY } else { Duration::from_secs(STALLED_S) };
        Some(self.at.duration_since(self.moved)).filter(|still| *still > limit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: f64 = (1 << 20) as f64;

    /// The worst relative error from `from` seconds on, of work that ends at `end`. Counts come every `step` seconds.
    fn worst(counts: impl Iterator<Item = u64>, step: f64, total: u64, from: f64, end: f64) -> f64 {
        let start = Instant::now();
        let (mut rate, mut errors) = (Throughput::new(start), Vec::new());
        for (i, done) in counts.take_while(|done| *done < total).enumerate() {
            let seconds = i as f64 * step;
            rate.update(done, start + Duration::from_secs_f64(seconds));
            if seconds >= from {
                errors.push((rate.seconds_left(total).unwrap() / (end - seconds) - 1.0).abs());
            }
        }
        errors.into_iter().reduce(f64::max).unwrap()
    }

    /// Two backups of 160 MiB under a limit of 3 MiB/s, without and with a daemon: the seconds from the first line of
    /// progress to the summary, and the half MiB that each line counted.
    const RECORDED: [(f64, &[u64]); 2] = [
        (
            53.9,
            &[
                37, 51, 51, 62, 65, 65, 87, 87, 87, 98, 101, 101, 108, 118, 118, 128, 132, 138, 138, 148, 159, 170,
                170, 180, 183, 196, 196, 200, 203, 207, 228, 228, 234, 234, 246, 246, 251, 260, 276, 278, 278, 286,
                294, 294, 298, 313, 313, 316, 320, 320, 320, 320, 320, 320,
            ],
        ),
        (
            54.0,
            &[
                33, 49, 49, 64, 64, 64, 80, 80, 80, 86, 100, 102, 109, 109, 120, 120, 126, 135, 142, 153, 168, 168,
                174, 186, 192, 192, 192, 194, 199, 214, 214, 224, 234, 243, 246, 248, 248, 255, 273, 273, 287, 292,
                292, 292, 307, 307, 316, 320, 320, 320, 320, 320, 320, 320,
            ],
        ),
    ];

    #[test]
    fn the_time_left_of_real_backups_is_right_within_a_fifth_after_a_fifth_of_their_time() {
        for (end, counts) in RECORDED {
            let error = worst(counts.iter().map(|n| n << 19), 1.0, 160 << 20, end / 5.0, end);
            assert!(error <= 0.2, "off by {error}");
        }
    }

    #[test]
    fn it_is_so_for_a_gibibyte_at_any_steady_pace() {
        for pace in [1.0, 3.0, 10.0, 30.0] {
            // The reader is 20 MiB ahead, and reads 4 MiB at once.
            let read = (0..).map(|tick| (((f64::from(tick) * 0.2 * pace + 20.0) / 4.0).floor() * 4.0 * MIB) as u64);
            let error = worst(read, 0.2, 1 << 30, 0.2 * 1024.0 / pace, 1024.0 / pace);
            assert!(error <= 0.2, "off by {error} at {pace} MiB/s");
        }
    }

    #[test]
    fn an_outage_and_a_large_start_that_needs_no_sending_are_soon_forgotten() {
        let sent = |s: f64| 4096.0 + 10.0 * (s.min(20.0) + (s - 80.0).max(0.0));
        let counts = (0..).map(|s| (sent(f64::from(s)) * MIB) as u64);
        let until_near_the_end = counts.take(200);
        assert!(worst(until_near_the_end, 1.0, (sent(260.0) * MIB) as u64, 85.0, 260.0) <= 0.2);
    }
}
