//! Removed sectors are locked for some days. If the wall clock measured those, a wrong or forged time could end all
//! locks at once. So locks run on trusted time.
//!
//! It starts at the wall clock's time, and advances only by the time that passed on both the wall clock and the
//! monotonic clock. Both run while the machine sleeps. A jump of the wall clock adds nothing and is reported. Time
//! while the server is off does not count either. So a lock may last longer than it says, but never shorter.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use zoneward_base::fsx;

use crate::limits::{CLOCK_FILE_LEN_MAX, CLOCK_SLACK};

/// A step of the wall clock that the monotonic clock did not make.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockJump {
    /// Milliseconds; negative: it went back.
    pub by_ms: i64,
}

/// The arithmetic alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TrustedTime {
    pub credited_ms: u64,
}

impl TrustedTime {
    /// Adds a step of both clocks, or reports the jump.
    pub fn step(&mut self, wall_ms: i64, monotonic: Duration) -> Option<ClockJump> {
        let monotonic_ms = i64::try_from(monotonic.as_millis()).unwrap_or(i64::MAX);
        let by_ms = wall_ms.saturating_sub(monotonic_ms);
        if by_ms.unsigned_abs() > CLOCK_SLACK.as_millis() as u64 {
            return Some(ClockJump { by_ms });
        }
        let step = wall_ms.min(monotonic_ms).max(0);
        self.credited_ms = self.credited_ms.saturating_add(step.unsigned_abs());
        None
    }
}

#[derive(Serialize, Deserialize)]
struct File {
    format: u32,
    credited_ms: u64,
}

pub(crate) struct TrustedClock {
    path: PathBuf,
    credit: TrustedTime,
    wall: SystemTime,
    /// Since the machine started.
    monotonic: Duration,
}

pub(crate) fn wall_ms() -> u64 {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

/// Time since the machine started. [`std::time::Instant`] stands still while it sleeps.
fn monotonic() -> Duration {
    let t = clock_gettime(ClockId::Boottime);
    let seconds = Duration::from_secs(u64::try_from(t.tv_sec).unwrap_or(0));
    seconds + Duration::from_nanos(u64::try_from(t.tv_nsec).unwrap_or(0))
}

impl TrustedClock {
    /// Reads the clock, or starts one.
    pub fn open(dir: &Path) -> std::io::Result<Self> {
        let path = dir.join("clock.json");
        let credited_ms = match fsx::size(&path)? {
            None => wall_ms(),
            Some(_) => {
                let file: File = serde_json::from_slice(&fsx::read_limited(&path, CLOCK_FILE_LEN_MAX)?)?;
                file.credited_ms
            }
        };
        let mut clock =
            Self { path, credit: TrustedTime { credited_ms }, wall: SystemTime::now(), monotonic: monotonic() };
        clock.save()?;
        Ok(clock)
    }

    pub fn now_ms(&self) -> u64 {
        self.credit.credited_ms
    }

    /// Adds the time since the last tick, or returns the jump.
    pub fn tick(&mut self) -> Option<ClockJump> {
        let wall = SystemTime::now();
        let monotonic = monotonic();
        let wall_step = match wall.duration_since(self.wall) {
            Ok(forward) => i64::try_from(forward.as_millis()).unwrap_or(i64::MAX),
            Err(back) => match i64::try_from(back.duration().as_millis()) {
                Ok(ms) => -ms,
                Err(_) => i64::MIN,
            },
        };
        let jump = self.credit.step(wall_step, monotonic.saturating_sub(self.monotonic));
        self.wall = wall;
        self.monotonic = monotonic;
        jump
    }

    /// Stores the trusted time, for the next start.
    pub fn save(&mut self) -> std::io::Result<()> {
        let bytes = serde_json::to_vec(&File { format: 1, credited_ms: self.credit.credited_ms })?;
        fsx::write_durably(&self.path, &bytes, 0o600)
    }

    /// For tests: lets trusted time pass.
    #[cfg(test)]
    pub fn credit(&mut self, time: Duration) {
        self.credit.credited_ms += time.as_millis() as u64;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    #[test]
    fn only_time_that_both_clocks_saw_is_credited() {
        let mut c = TrustedTime { credited_ms: 1000 };
        assert_eq!(c.step(60_000, MINUTE), None);
        assert_eq!(c.credited_ms, 61_000);
        // The slower of both counts, within the slack.
        assert_eq!(c.step(59_000, MINUTE), None);
        assert_eq!(c.step(61_000, MINUTE), None);
        assert_eq!(c.credited_ms, 61_000 + 59_000 + 60_000);
        let before = c.credited_ms;
        // Eight days forward, a year back, and a monotonic clock that stood while the wall clock ran.
        for (wall, monotonic) in
            [(8 * 86_400_000, MINUTE), (-365 * 86_400_000, MINUTE), (60_000, Duration::ZERO), (i64::MAX, MINUTE)]
        {
            let jump = c.step(wall, monotonic).unwrap();
            assert_eq!(jump.by_ms.is_negative(), wall < 0);
            assert_eq!(c.credited_ms, before);
        }
        assert_eq!(c.step(-10, Duration::ZERO), None);
        assert_eq!(c.credited_ms, before);
    }

    /// A laptop that is shut for a night: on both clocks it is morning.
    #[test]
    fn a_night_of_sleep_is_credited_and_is_no_jump() {
        let mut c = TrustedTime { credited_ms: 0 };
        assert_eq!(c.step(8 * 3_600_000 + 40, Duration::from_secs(8 * 3600)), None);
        assert_eq!(c.credited_ms, 8 * 3_600_000);
        // The clock that is read is the one that counts sleep: the kernel tells it in this file, too.
        let uptime = || {
            let text = std::fs::read_to_string("/proc/uptime").unwrap();
            Duration::from_secs_f64(text.split(' ').next().unwrap().parse().unwrap())
        };
        let (before, now, after) = (uptime(), monotonic(), uptime());
        assert!(before <= now && now < after + Duration::from_millis(20), "{before:?} {now:?} {after:?}");
    }

    #[test]
    fn a_restart_credits_nothing() {
        let dir = tempfile::TempDir::new().unwrap();
        let mut clock = TrustedClock::open(dir.path()).unwrap();
        clock.credit(Duration::from_secs(1000));
        clock.save().unwrap();
        let at = clock.now_ms();
        assert_eq!(TrustedClock::open(dir.path()).unwrap().now_ms(), at);
        std::fs::write(dir.path().join("clock.json"), "{").unwrap();
        assert!(TrustedClock::open(dir.path()).is_err());
    }
}
