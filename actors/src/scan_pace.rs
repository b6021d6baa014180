//! Limits how often a daemon repeats a scan of the whole state, such as the search for due audits.
//!
//! The pause after a scan that found nothing grows with the state as the scan's cost does, so its share of the CPU
//! stays the same. No result is remembered: work is delayed by at most [`UNCHANGED_MAX`], and never missed.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use zoneward_model::records::State;

/// Up to this many records cause no pause.
const FEW_RECORDS: usize = 64;
/// The pause for each further record, and the longest pause, if the state has changed since the scan.
const CHANGED: Duration = Duration::from_millis(1);
const CHANGED_MAX: Duration = Duration::from_secs(60);
/// The same if it has not.
const UNCHANGED: Duration = Duration::from_millis(30);
pub const UNCHANGED_MAX: Duration = Duration::from_secs(300);

/// The revision and the time of the last scan that found nothing.
#[derive(Debug, Default)]
pub struct ScanPace(Mutex<Option<(u64, Instant)>>);

impl ScanPace {
    pub fn is_due(&self, state: &State) -> bool {
        let Some((revision, at)) = *self.0.lock() else { return true };
        at.elapsed() >= pause(state.checkpoints.len().max(state.copies.len()), revision != state.revision)
    }

    pub fn found_nothing(&self, state: &State) {
        *self.0.lock() = Some((state.revision, Instant::now()));
    }

    /// Runs a scan if it is due. One that finds something stays due.
    pub fn find<T>(&self, state: &State, scan: impl FnOnce() -> Option<T>) -> Option<T> {
        if !self.is_due(state) {
            return None;
        }
        let found = scan();
        match found {
            Some(_) => *self.0.lock() = None,
            None => self.found_nothing(state),
        }
        found
    }
}

fn pause(records: usize, has_changed: bool) -> Duration {
    let records = u32::try_from(records.saturating_sub(FEW_RECORDS)).unwrap_or(u32::MAX);
    if has_changed { CHANGED_MAX.min(CHANGED * records) } else { UNCHANGED_MAX.min(UNCHANGED * records) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_grows_with_the_state_and_is_bounded() {
        let pauses_ms = |records| [true, false].map(|has_changed| pause(records, has_changed).as_millis());
        assert_eq!([64, 1064, usize::MAX].map(pauses_ms), [[0, 0], [1_000, 30_000], [60_000, 300_000]]);
    }

    #[test]
    fn only_a_scan_that_finds_nothing_begins_a_pause() {
        let pace = ScanPace::default();
        for found in [None, Some(1), Some(2), None] {
            assert_eq!(pace.find(&State::default(), || found), found);
            assert_eq!(pace.0.lock().is_some(), found.is_none());
        }
    }
}
