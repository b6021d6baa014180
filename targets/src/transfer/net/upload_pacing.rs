//! When the parts of an upload start, or its appends.
//!
//! Parts that start together share the link, and end together. Then the link idles while the store answers them all.
//! Spread out, some parts send while another one waits.

use std::time::{Duration, Instant};

use crate::limits::{PART_LEN, PARTS_IN_FLIGHT, QUICK_PARTS_IN_FLIGHT};

/// A longer part time shows a slow link. More parts would not fill it better, and an outage would lose more.
const QUICK: Duration = Duration::from_secs(10);
/// The longest wait between two starts. It covers a store's usual time to answer.
const GAP_MAX: Duration = Duration::from_millis(250);

#[derive(Default)]
pub(crate) struct Cadence {
    /// The time from the start of the latest finished part to its answer.
    took: Option<Duration>,
    last_start: Option<Instant>,
}

impl Cadence {
    /// Parts that may be in flight now.
    pub fn width(&self) -> usize {
        if self.took.is_some_and(|took| took < QUICK) { QUICK_PARTS_IN_FLIGHT } else { PARTS_IN_FLIGHT }
    }

    /// The same under an upload limit in bytes per second. One part is enough to reach a low limit.
    pub fn width_at(&self, limit: Option<u64>) -> usize {
        match limit {
            Some(rate) if rate <= PART_LEN / QUICK.as_secs() => 1,
            _ => self.width(),
        }
    }

    /// The start of the next of `width` parts in flight. Their gaps together are shorter than one part's time, so they
    /// set no limit.
    pub fn next_start(&mut self, now: Instant, width: usize) -> Instant {
        let gap = (self.took.unwrap_or_default() / (width as u32 + 1)).min(GAP_MAX);
        *self.last_start.insert(self.last_start.map_or(now, |last| now.max(last + gap)))
    }

    pub fn finished(&mut self, took: Duration) {
        self.took = Some(took);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_that_are_ready_together_start_apart_and_a_slow_line_gets_fewer() {
        let (mut cadence, now, ms) = (Cadence::default(), Instant::now(), Duration::from_millis);
        let starts = |cadence: &mut Cadence, at| [(); 3].map(|()| cadence.next_start(at, cadence.width()) - at);
        assert_eq!((starts(&mut cadence, now), cadence.width()), ([ms(0); 3], 4));
        cadence.finished(ms(700));
        assert_eq!((starts(&mut cadence, now + ms(700)), cadence.width()), ([0, 100, 200].map(ms), 6));
        // This one waited for a router to restart.
        cadence.finished(ms(180_000));
        assert_eq!((starts(&mut cadence, now + ms(200_000)), cadence.width()), ([0, 250, 500].map(ms), 4));
    }
}
