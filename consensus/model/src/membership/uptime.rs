//! A voter that sleeps every night would often cost the zone its quorum, so votes should go to nodes that stay on.
//!
//! Each node records its downtime of the last week, and derives its [`UptimeClass`] from that share of the time. The
//! caller measures the time. A gap between the two thresholds (hysteresis) keeps votes from moving to and fro.
//!
//! Uptime is not reachability: a node that always runs, but out of the others' reach, counts as steady.

use serde::{Deserialize, Serialize};

/// Milliseconds of a day. Tests use shorter days.
pub const DAY_MS: u64 = 24 * 3_600_000;
/// Days of history that a node keeps.
const DAYS: u64 = 7;
/// A steady node is offline for at most this share of the time.
const STEADY_PERCENT: u64 = 5;
/// A sleeping node is offline for more than this share.
const SLEEPS_PERCENT: u64 = 15;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UptimeClass {
    /// Too little history to tell.
    New,
    Steady,
    /// It is neither steady nor does it sleep.
    Between,
    Sleeps,
}

/// A node's last week.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UptimeWeek {
    /// All time that was counted.
    age_ms: u64,
    /// The beginning and the end of each absence, as ages. Each is an hour or longer, which bounds their number.
    absences: Vec<(u64, u64)>,
}

impl UptimeWeek {
    /// Counts the time since the last call. A running node calls this often, so an hour or more is an absence. One
    /// absence counts half a day at most: a holiday or a wrong clock is no pattern.
    pub fn pass(&mut self, ms: u64, day_ms: u64) {
        let from = self.age_ms;
        self.age_ms = from.saturating_add(ms.min(day_ms / 2));
        if ms >= day_ms / 24 {
            self.absences.push((from, self.age_ms));
        }
        let first = self.first_ms(day_ms);
        self.absences.retain(|(_, to)| *to > first);
    }

    fn first_ms(&self, day_ms: u64) -> u64 {
        self.age_ms.saturating_sub(DAYS * day_ms)
    }

    /// The uptime class. It is new for half a day, with a `battery` for a whole one.
    pub fn habit(&self, day_ms: u64, battery: bool) -> UptimeClass {
        let first = self.first_ms(day_ms);
        let away = self.absences.iter().map(|(from, to)| to.saturating_sub(first.max(*from)));
        let away = away.fold(0, u64::saturating_add).saturating_mul(100);
        let span = (self.age_ms - first).max(day_ms);
        let new_for_ms = if battery { day_ms } else { day_ms / 2 };
        if away > span * SLEEPS_PERCENT {
            UptimeClass::Sleeps
        } else if self.age_ms < new_for_ms {
            UptimeClass::New
        } else if away > span * STEADY_PERCENT {
            UptimeClass::Between
        } else {
            UptimeClass::Steady
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A device that was on and then off for so many hours, in turn.
    fn lived(hours: &[(u64, u64)]) -> UptimeWeek {
        let mut week = UptimeWeek::default();
        for (on, off) in hours {
            (0..on * 6).for_each(|_| week.pass(600_000, DAY_MS));
            week.pass(off * 3_600_000, DAY_MS);
        }
        week
    }

    #[test]
    fn nights_make_a_uptime_class_and_single_outages_do_not() {
        for (hours, habit) in [
            (&[(11, 0)][..], UptimeClass::New),
            (&[(1, 2)], UptimeClass::New),
            (&[(12, 0)], UptimeClass::Steady),
            (&[(1, 8)], UptimeClass::Sleeps),
            (&[(16, 8), (16, 0)], UptimeClass::Sleeps),
            (&[(19, 5); 30], UptimeClass::Sleeps),
            (&[(1, 167); 3], UptimeClass::Sleeps),
            (&[(200, 8)], UptimeClass::Steady),
            (&[(200, 87_600)], UptimeClass::Between),
            (&[(16, 8), (16, 8), (100, 0)], UptimeClass::Between),
            (&[(16, 8), (16, 8), (168, 0)], UptimeClass::Steady),
        ] {
            assert_eq!(lived(hours).habit(DAY_MS, false), habit, "{hours:?}");
        }
        assert_eq!(lived(&[(23, 0)]).habit(DAY_MS, true), UptimeClass::New);
        assert_eq!(lived(&[(0, 1); 1000]).absences.len(), 168);
    }
}
