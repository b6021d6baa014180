//! While the packer waits for a slow connection, its processors are idle, and each byte that it saves shortens the
//! backup. So time that was spent waiting is spent on a higher compression level.

use std::time::Duration;

use parking_lot::Mutex;

/// One core still fills about 80 Mbit/s at this level.
const IDLE_LEVEL: i32 = 9;
/// Who chooses a level below the default wants to save processor time.
const RAISED_FROM: i32 = 2;
/// Writing a segment to a local disk takes less than this.
const ORDINARY_WRITE: Duration = Duration::from_millis(10);
/// Limits the effect of one long wait on a connection that is otherwise fast.
const CREDIT_MAX: Duration = Duration::from_secs(4);

/// The waiting time that has not been spent yet.
#[derive(Default)]
pub(super) struct IdleTime(Mutex<Duration>);

impl IdleTime {
    pub fn note_write(&self, took: Duration) {
        let mut credit = self.0.lock();
        *credit = CREDIT_MAX.min(*credit + took.saturating_sub(ORDINARY_WRITE));
    }

    /// The level for the next piece.
    pub fn level(&self, configured: i32) -> i32 {
        if configured >= RAISED_FROM && !self.0.lock().is_zero() { configured.max(IDLE_LEVEL) } else { configured }
    }

    /// Work counts twice, so that the connection stays the slower side.
    pub fn note_work(&self, took: Duration) {
        let mut credit = self.0.lock();
        *credit = credit.saturating_sub(2 * took);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_level_rises_for_half_of_the_time_that_was_spent_waiting() {
        let idle = IdleTime::default();
        idle.note_write(ORDINARY_WRITE);
        assert_eq!(idle.level(3), 3);
        idle.note_write(Duration::from_secs(60));
        assert_eq!([1, 2, 19].map(|configured| idle.level(configured)), [1, 9, 19]);
        idle.note_work(CREDIT_MAX / 4);
        assert_eq!(idle.level(3), 9);
        idle.note_work(CREDIT_MAX / 4);
        assert_eq!(idle.level(3), 3);
    }
}
