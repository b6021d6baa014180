//! Reads the wall clock, which may be set to anything, and the steady clock, which only moves forward.

use std::time::{SystemTime, UNIX_EPOCH};

use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};
use rustix::time::{ClockId, clock_gettime};
use zoneward_model::records::policy::DAY_MIN;
use zoneward_model::records::time::LocalClocks;

/// Milliseconds since 1970; 0 if the clock is set earlier.
pub fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |d| d.as_millis() as u64)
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
    let zone = time_zone.and_then(|z| TimeZone::get(z).ok()).unwrap_or_else(TimeZone::system);
    let at = i64::try_from(now_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok()).unwrap_or_default();
    let local = ZonedDateTime::new(at, zone);
    let minute = i32::from(local.hour()) * 60 + i32::from(local.minute());
    u16::try_from(minute).unwrap_or(0).min(DAY_MIN - 1)
}
