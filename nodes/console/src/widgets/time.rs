//! Times and durations as a visitor reads them.

use jiff::civil::Date;
use jiff::{Timestamp, ZonedDateTime};
use maud::{Html, html};
use zoneward_ops::text::units::utc_time;

use crate::PageRequest;

/// Milliseconds, or RFC 3339 as the REST structs have it.
pub trait PointInTime {
    fn ms(&self) -> u64;
}

impl PointInTime for u64 {
    fn ms(&self) -> u64 {
        *self
    }
}

impl PointInTime for String {
    fn ms(&self) -> u64 {
        self.parse::<Timestamp>().map_or(0, |t| t.as_millisecond().max(0).unsigned_abs())
    }
}

impl PageRequest {
    pub fn zoned(&self, ms: u64) -> ZonedDateTime {
        let at = i64::try_from(ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
        at.unwrap_or(Timestamp::MAX).to_zoned_datetime(self.time_zone.clone())
    }

    /// `4 Dec`, with the year if it is not this one.
    pub fn date(&self, date: Date) -> String {
        // Each language has its own patterns for `strftime` in its catalog.
        let pattern = match date.year() == self.zoned(self.now_ms).year() {
            true => say!(self, "%-d %b"),
            false => say!(self, "%-d %b %Y"),
        };
        date.strftime(&pattern).to_string()
    }

    /// The day of a time: `4 Dec`.
    pub fn day(&self, at: &impl PointInTime) -> String {
        self.date(self.zoned(at.ms()).date())
    }

    /// `today, 01:51`, `4 Dec, 22:10`: for use inside a sentence.
    pub fn when(&self, at: &impl PointInTime) -> String {
        let at = self.zoned(at.ms());
        let today = self.zoned(self.now_ms).date();
        let day = match (at.date() - today).get_days() {
            -1 => say!(self, "yesterday"),
            0 => say!(self, "today"),
            1 => say!(self, "tomorrow"),
            _ => self.date(at.date()),
        };
        say!(self, "{day}, {clock}", clock = at.strftime("%H:%M"))
    }

    /// Like [`Self::when`], with the second.
    pub fn second(&self, at: &impl PointInTime) -> String {
        format!("{}:{:02}", self.when(at), self.zoned(at.ms()).second())
    }

    /// The same for a cell or a figure: with a capital, as a `time` element.
    pub fn moment(&self, at: &impl PointInTime) -> Html {
        html! { time datetime=(utc_time(at.ms())) { (zoneward_ops::i18n::capital(&self.when(at))) } }
    }

    /// A span in its largest unit: `40 seconds`, `6 minutes`, `3 days`.
    pub fn span(&self, seconds: u64) -> String {
        match seconds {
            0..120 => self.many(seconds, "second", "seconds"),
            120..7200 => self.many(seconds / 60, "minute", "minutes"),
            7200..172_800 => self.many(seconds / 3600, "hour", "hours"),
            _ => self.many(seconds / 86400, "day", "days"),
        }
    }

    /// `6 minutes ago`. A time in the last two minutes, or after now by another node's clock, is `just now`.
    pub fn ago(&self, at: &impl PointInTime) -> String {
        match self.now_ms.saturating_sub(at.ms()) / 1000 {
            0..120 => say!(self, "just now"),
            seconds => say!(self, "{span} ago", span = self.span(seconds)),
        }
    }
}
