//! The times of a cron line, in a time zone with daylight saving time.
//!
//! A line that names hours has the same times on every day, as in cron(8): an hour that the clock skips comes right
//! after the gap, and one that it repeats counts the first time. A line with every hour follows elapsed time.
//!
//! The crate that parses the lines knows neither rule. So it only ever sees days of 24 hours, in UTC, and this file
//! maps those times to real ones.

use cronexpr::{Crontab, FallbackTimezoneOption, MakeTimestamp, ParseOptions};
use jiff::civil::DateTime;
use jiff::fmt::temporal::DateTimeParser;
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};
use jiff::{Timestamp, ToSpan};
use zoneward_base::message::Text;

/// 1 January 2000, seconds since 1970.
const YEAR_2000_S: i64 = 946_684_800;
/// Times of a line that may be in an hour that the clock repeats, and have passed already: each minute of a day, where
/// a country moves to the other side of the date line.
const REPEATED_MAX: usize = 24 * 60 + 1;
/// Offset changes between two runs: a 29 February of a certain weekday may be forty years away.
const CHANGES_MAX: usize = 400;

/// The times that a cron line names in its time zone.
#[derive(Clone, Debug)]
pub struct CronTimes {
    /// The line, as if its time zone were UTC.
    line: Crontab,
    zone: TimeZone,
    /// True if the line's field of hours covers every hour.
    hourly: bool,
}

/// Parses a line of five fields. The default time zone is the system's. The error is for the user.
pub fn parse(cron: &str, time_zone: Option<&str>) -> Result<CronTimes, Text> {
    let fields: Vec<&str> = cron.split_whitespace().collect();
    let &[_, hours, _, _, _] = &fields[..] else {
        return Err(t!(
            "it has {} fields instead of 5: minute, hour, day of the month, month, day of the week",
            fields.len()
        ));
    };
    let mut options = ParseOptions::default();
    options.fallback_timezone_option = FallbackTimezoneOption::UTC;
    let line =
        cronexpr::parse_crontab_with(cron, options).map_err(|e| Text::plain(e.to_string().replace('\n', " ")))?;
    let zone = match time_zone {
        None => TimeZone::system(),
        Some(name) => DateTimeParser::new()
            .parse_time_zone(name)
            .map_err(|_| t!("unknown time zone {name:?}: use a name such as Europe/Berlin"))?,
    };
    let moments = CronTimes { line, zone, hourly: matches!(hours, "*" | "*/1" | "0-23") };
    // A line may be well formed and never match. 2000 is followed by years of every kind.
    let from = Timestamp::from_second(YEAR_2000_S).unwrap_or(Timestamp::UNIX_EPOCH);
    match moments.next_shown(from.to_zoned_datetime(TimeZone::UTC).datetime()) {
        Some(_) => Ok(moments),
        None => Err(t!("it never runs: no month has such a day")),
    }
}

impl CronTimes {
    /// The first scheduled time after a given time, ms since 1970.
    pub fn after(&self, ms: u64) -> Option<u64> {
        let at = Timestamp::from_millisecond(i64::try_from(ms).ok()?).ok()?;
        let next = if self.hourly { self.passed(at) } else { self.shown(at) }?;
        u64::try_from(next.as_millisecond()).ok()
    }

    /// The next wall-clock time that the line names.
    fn next_shown(&self, after: DateTime) -> Option<DateTime> {
        let after = Offset::UTC.to_timestamp(after).ok()?;
        let next = self.line.find_next(MakeTimestamp(after)).ok()?;
        Some(Offset::UTC.to_datetime(next.timestamp()))
    }

    /// The next run by the wall clock. A time that the clock repeats counts once.
    fn shown(&self, at: Timestamp) -> Option<Timestamp> {
        let mut shown = self.zone.to_datetime(at);
        for _ in 0..REPEATED_MAX {
            shown = self.next_shown(shown)?;
            let next = self.first(shown)?;
            if next > at {
                return Some(next);
            }
        }
        None
    }

    /// When clocks first show this time, or one after it.
    fn first(&self, shown: DateTime) -> Option<Timestamp> {
        match self.zone.to_ambiguous_timestamp(shown).offset() {
            AmbiguousOffset::Unambiguous { offset } => offset.to_timestamp(shown).ok(),
            AmbiguousOffset::Fold { before, .. } => before.to_timestamp(shown).ok(),
            AmbiguousOffset::Gap { before, .. } => {
                // As if nobody had set the clock: that is in the time after the change.
                let late = before.to_timestamp(shown).ok()?;
                let change = self.zone.preceding(late.checked_add(1.second()).ok()?).next()?;
                Some(change.timestamp())
            }
        }
    }

    /// The next run by elapsed time. The zone's offset is followed from one change to the next.
    fn passed(&self, at: Timestamp) -> Option<Timestamp> {
        let mut offset = self.zone.to_offset(at);
        let mut after = offset.to_datetime(at);
        let mut changes = self.zone.following(at);
        for _ in 0..CHANGES_MAX {
            let next = offset.to_timestamp(self.next_shown(after)?).ok()?;
            let Some(change) = changes.next().filter(|c| c.timestamp() <= next) else { return Some(next) };
            offset = change.offset();
            // The time of the change itself may match.
            after = offset.to_datetime(change.timestamp()).checked_sub(1.second()).ok()?;
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    const HOUR_MS: u64 = 3_600_000;
    const DAY_MS: u64 = 24 * HOUR_MS;

    fn ms(text: &str) -> u64 {
        u64::try_from(text.parse::<Timestamp>().unwrap().as_millisecond()).unwrap()
    }

    /// The moments of a line between two times, as UTC text.
    fn between(cron: &str, zone: &str, from: &str, to: &str) -> Vec<String> {
        let line = parse(cron, Some(zone)).unwrap();
        let next = |at: &u64| line.after(*at).filter(|t| *t < ms(to));
        let all = std::iter::successors(next(&ms(from)), next);
        all.map(|t| Timestamp::from_millisecond(t as i64).unwrap().strftime("%m-%d %H:%M").to_string()).collect()
    }

    #[test]
    fn an_hour_that_the_clock_skips_comes_right_after_the_gap() {
        let spring = |cron, zone, day| {
            let (from, to) = (format!("2027-03-{day}T12:00:00Z"), format!("2027-03-{}T12:00:00Z", day + 2));
            between(cron, zone, &from, &to)
        };
        assert_eq!(spring("30 2 * * *", "Europe/Berlin", 27), ["03-28 01:00", "03-29 00:30"]);
        assert_eq!(spring("30 2 * * 0", "Europe/Berlin", 27), ["03-28 01:00"], "a weekly one has its week");
        assert_eq!(spring("0 1 * * *", "Europe/London", 27), ["03-28 01:00", "03-29 00:00"], "the default");
        assert_eq!(spring("*/10 2 * * *", "America/New_York", 13).len(), 1 + 6, "all that fall into the gap are one");
        // Where midnight itself is skipped.
        assert_eq!(
            between("0 0 * * *", "Africa/Cairo", "2027-04-29T12:00:00Z", "2027-05-01T12:00:00Z"),
            ["04-29 22:00", "04-30 21:00"]
        );
    }

    #[test]
    fn an_hour_that_comes_twice_counts_once() {
        let autumn = |cron, zone| between(cron, zone, "2027-10-30T12:00:00Z", "2027-11-01T12:00:00Z");
        assert_eq!(autumn("30 2 * * *", "Europe/Berlin"), ["10-31 00:30", "11-01 01:30"]);
        assert_eq!(autumn("0 1 * * *", "Europe/London"), ["10-31 00:00", "11-01 01:00"]);
        assert_eq!(autumn("0,30 1-3 * * *", "Europe/Berlin").len(), 12);
        // Asked in the hour that is repeated, it knows that the time was there before.
        let line = parse("30 2 * * *", Some("Europe/Berlin")).unwrap();
        assert_eq!(line.after(ms("2027-10-31T01:10:00Z")), Some(ms("2027-11-01T01:30:00Z")));
    }

    #[ignore = "slow"]
    #[test]
    fn a_line_with_every_hour_goes_by_the_time_that_passes() {
        for zone in ["Europe/Berlin", "America/New_York", "Australia/Lord_Howe", "Asia/Kolkata", "UTC"] {
            for cron in ["*/15 * * * *", "*/15 */1 * * *", "*/15 0-23 * * *"] {
                let line = parse(cron, Some(zone)).unwrap();
                let mut at = ms("2027-03-01T00:00:00Z");
                while at < ms("2027-11-20T00:00:00Z") {
                    let next = line.after(at).unwrap();
                    assert_eq!(next - at, HOUR_MS / 4, "{cron} {zone} after {at}");
                    at = next;
                }
            }
        }
        // Days that are named are those that the clock shows.
        let sunday = between("0 * * * 0", "Europe/Berlin", "2027-10-30T12:00:00Z", "2027-11-01T12:00:00Z");
        assert_eq!((sunday.len(), &sunday[0][..], &sunday[24][..]), (25, "10-30 22:00", "10-31 22:00"));
    }

    /// Every change of a clock that any country makes in these years, with lines at every hour of the night around it.
    #[ignore = "slow"]
    #[test]
    fn each_day_has_its_night_in_every_time_zone() {
        let (from, to) = (ms("2026-01-01T00:00:00Z"), ms("2030-01-01T00:00:00Z"));
        let mut changes = 0;
        for name in jiff::tz::db().available() {
            let Ok(zone) = TimeZone::get(name.as_str()) else { continue };
            let start = Timestamp::from_millisecond(from as i64).unwrap();
            let of_zone = zone.following(start).map(|c| c.timestamp().as_millisecond() as u64);
            for change in of_zone.take_while(|t| *t < to) {
                changes += 1;
                for cron in ["0 0 * * *", "30 0 * * *", "0 1 * * *", "30 1 * * *", "30 2 * * *", "15 3 * * *"] {
                    each_day_once(cron, name.as_str(), &zone, change);
                }
            }
        }
        assert!(changes > 500, "only {changes} changes of clocks are known here");
    }

    /// Four days around a change: each has one moment, and no two are far from a day apart.
    fn each_day_once(cron: &str, name: &str, zone: &TimeZone, change: u64) {
        let line = parse(cron, Some(name)).unwrap();
        let day = |at: u64| zone.to_datetime(Timestamp::from_millisecond(at as i64).unwrap()).date();
        let (first, last) = (day(change - 2 * DAY_MS), day(change + 2 * DAY_MS));
        let begin = zone.to_timestamp(first.to_datetime(jiff::civil::Time::midnight())).unwrap();
        let mut at = begin.as_millisecond() as u64 - 1;
        let mut seen = BTreeMap::new();
        loop {
            let next = line.after(at).unwrap();
            assert!(next > at && next - at < DAY_MS + 4 * HOUR_MS, "{cron} {name}: {at}, then {next}");
            if day(next) > last {
                break;
            }
            *seen.entry(day(next)).or_insert(0) += 1;
            at = next;
        }
        let mut days = first;
        while days <= last {
            assert_eq!(seen.get(&days), Some(&1), "{cron} {name} on {days}");
            days = days.tomorrow().unwrap();
        }
    }

    #[test]
    fn a_day_that_a_country_leaves_out_costs_no_backup() {
        // Samoa went from 29 to 31 December 2011.
        let moments = between("0 1 * * *", "Pacific/Apia", "2011-12-28T12:00:00Z", "2012-01-01T00:00:00Z");
        assert_eq!(moments, ["12-29 11:00", "12-30 10:00", "12-30 11:00", "12-31 11:00"]);
    }
}
