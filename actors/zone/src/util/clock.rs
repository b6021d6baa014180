//! Reads the wall clock, which may be set to anything, and the steady clock, which only moves forward.

use std::time::{SystemTime, UNIX_EPOCH};

use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};
use rustix::time::{ClockId, clock_gettime};
use zoneward_model::records::policy::DAY_MIN;
use zoneward_model::records::time::LocalClocks;

/// Milliseconds since 1970; 0 if the clock is set earlier.
pub fn now_ms() -> u64 {
    #[cfg(feature = "faults")]
    if let Some(ms) = simulated::tick() {
        return ms;
    }
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |d| d.as_millis() as u64)
}

/// The time zone in which this node's days begin.
pub fn time_zone() -> TimeZone {
    #[cfg(feature = "faults")]
    if let Some(zone) = simulated::time_zone() {
        return zone;
    }
    TimeZone::system()
}

/// Both clocks at one moment.
pub fn here() -> LocalClocks {
    LocalClocks { wall_ms: now_ms(), steady_ms: steady_ms() }
}

/// Milliseconds since boot, sleep included. This clock cannot be set.
pub fn steady_ms() -> u64 {
    let uptime = clock_gettime(ClockId::Boottime);
    let seconds = u64::try_from(uptime.tv_sec).unwrap_or(0);
    let nanos = u64::try_from(uptime.tv_nsec).unwrap_or(0);
    seconds.saturating_mul(1000).saturating_add(nanos / 1_000_000)
}

/// The minute of the day in a time zone; the system's own if it is not named or not known.
pub fn minute_of_day(now_ms: u64, time_zone: Option<&str>) -> u16 {
    let zone = time_zone.and_then(|z| TimeZone::get(z).ok()).unwrap_or_else(self::time_zone);
    let at = i64::try_from(now_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok()).unwrap_or_default();
    let local = ZonedDateTime::new(at, zone);
    let minute = i32::from(local.hour()) * 60 + i32::from(local.minute());
    u16::try_from(minute).unwrap_or(0).min(DAY_MIN - 1)
}

/// The clock that the simulation sets. Each reading advances it by a millisecond.
#[cfg(feature = "faults")]
pub mod simulated {
    use jiff::tz::TimeZone;
    use parking_lot::Mutex;

    static CLOCK: Mutex<Option<(u64, TimeZone)>> = Mutex::new(None);

    pub fn set(now_ms: u64, zone: TimeZone) {
        *CLOCK.lock() = Some((now_ms, zone));
    }

    pub fn tick() -> Option<u64> {
        let mut clock = CLOCK.lock();
        let (now_ms, _) = clock.as_mut()?;
        *now_ms += 1;
        Some(*now_ms)
    }

    pub(super) fn time_zone() -> Option<TimeZone> {
        Some(CLOCK.lock().as_ref()?.1.clone())
    }
}
