//! Time as the rules of notifications count it.

use jiff::civil::Weekday;
use jiff::tz::TimeZone;
use zoneward_model::health::safety_rating::DAY_MS;

pub(crate) use crate::health::issues::{HOUR_MS, MINUTE_MS};

#[derive(Clone, Debug)]
pub struct AlertClock {
    pub now_ms: u64,
    /// Tests shorten the day, and all waits with it.
    pub day_ms: u64,
    /// How much sooner waits end. A run that a timer starts cannot come back a little later.
    pub early_ms: u64,
    pub time_zone: TimeZone,
}

impl AlertClock {
    pub fn at(now_ms: u64) -> Self {
        Self { now_ms, day_ms: DAY_MS, early_ms: 0, time_zone: TimeZone::system() }
    }

    pub fn span(&self, ms: u64) -> u64 {
        u64::try_from(u128::from(ms) * u128::from(self.day_ms) / u128::from(DAY_MS)).unwrap_or(u64::MAX)
    }

    /// Whether a wait is over. One that began on a clock that was far ahead is: an extra alert is better than none.
    pub fn passed(&self, from_ms: u64, wait_ms: u64) -> bool {
        self.now_ms + self.early_ms >= from_ms.saturating_add(self.span(wait_ms)) || self.is_ahead(from_ms)
    }

    pub fn is_ahead(&self, ms: u64) -> bool {
        ms > self.now_ms + HOUR_MS
    }

    /// The last time that it was this hour here.
    pub fn last_time_at(&self, hour: i8) -> Option<u64> {
        let now = jiff::Timestamp::from_millisecond(self.now_ms.try_into().ok()?).ok()?;
        let now = now.to_zoned_datetime(self.time_zone.clone());
        let day = if now.hour() < hour { now.date().yesterday().ok()? } else { now.date() };
        day.at(hour, 0, 0, 0)
            .to_zoned_datetime(self.time_zone.clone())
            .ok()?
            .timestamp()
            .as_millisecond()
            .try_into()
            .ok()
    }

    /// Nine in the morning on the first Sunday of this month.
    pub fn first_sunday_ms(&self) -> Option<u64> {
        let now = jiff::Timestamp::from_millisecond(self.now_ms.try_into().ok()?).ok()?;
        let day = now.to_zoned_datetime(self.time_zone.clone()).date().nth_weekday_of_month(1, Weekday::Sunday).ok()?;
        day.at(9, 0, 0, 0).to_zoned_datetime(self.time_zone.clone()).ok()?.timestamp().as_millisecond().try_into().ok()
    }
}
