//! Applies the rules of a retention policy ("the last 5, and one a day for 30 days") to one series of checkpoints.
//!
//! A wrong clock or a forged date must not push good backups out. So order comes from the zone's log, and an hour, day
//! or week uses up one of its rule's slots only if trusted time passed with it. A checkpoint whose date was corrected
//! by a guess does not replace the others of its day. In doubt, a checkpoint is kept.

use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};
use zoneward_model::records::{Checkpoint, CheckpointKind};
use zoneward_model::retention::retention_policy::RetentionPolicy;

/// Names one hour, day, week, month or year of the calendar.
type PeriodId = (i32, i32);

/// A rule that keeps the newest checkpoint of each of `count` periods.
struct PeriodRule {
    /// The reason of a checkpoint that uses a slot.
    name: &'static str,
    /// The reason of one that stays without using a slot, because its date may be wrong.
    doubtful: &'static str,
    count: u32,
    /// The length of a period.
    ms: u64,
    of: fn(&ZonedDateTime) -> PeriodId,
}

pub(super) const HOUR_MS: u64 = 3_600_000;
/// A further period uses a slot only if 1/24 of its length has passed in trusted time.
const CREDIT_PART: u64 = 24;

fn period_rules(rules: &RetentionPolicy) -> [PeriodRule; 5] {
    let period = |name, doubtful, count, hours: u64, of| PeriodRule { name, doubtful, count, ms: hours * HOUR_MS, of };
    let hour = |z: &ZonedDateTime| (i32::from(z.year()) * 366 + i32::from(z.day_of_year()), i32::from(z.hour()));
    let day = |z: &ZonedDateTime| (i32::from(z.year()), i32::from(z.day_of_year()));
    let week = |z: &ZonedDateTime| {
        let w = z.date().iso_week_date();
        (i32::from(w.year()), i32::from(w.week()))
    };
    let month = |z: &ZonedDateTime| (i32::from(z.year()), i32::from(z.month()));
    let year = |z: &ZonedDateTime| (i32::from(z.year()), 0);
    [
        period("hourly", "hourly, clock in doubt", rules.hourly, 1, hour),
        period("daily", "daily, clock in doubt", rules.daily, 24, day),
        period("weekly", "weekly, clock in doubt", rules.weekly, 7 * 24, week),
        period("monthly", "monthly, clock in doubt", rules.monthly, 30 * 24, month),
        period("yearly", "yearly, clock in doubt", rules.yearly, 365 * 24, year),
    ]
}

fn local(ms: u64, zone: &TimeZone) -> ZonedDateTime {
    let at = i64::try_from(ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok()).unwrap_or_default();
    ZonedDateTime::new(at, zone.clone())
}

/// A checkpoint's trusted time, which nobody can set forward. None passes between imports, so they use the date that
/// the user gave.
fn passed_ms(c: &Checkpoint) -> u64 {
    c.taken_ms.unwrap_or(c.credit_ms)
}

/// Applies the count and age rules to one series. It has the newest checkpoint first, each with the position to pass to
/// `keep`.
pub(super) fn judge_series(
    series: &[(usize, &Checkpoint)],
    rules: &RetentionPolicy,
    zone: &TimeZone,
    keep: &mut dyn FnMut(usize, &'static str),
) {
    let Some((_, newest)) = series.first() else { return };
    let within_ms = rules.within_s.saturating_mul(1000);
    for (at, checkpoint) in series {
        let is_recent_by_date = newest.date_ms().saturating_sub(checkpoint.date_ms()) <= within_ms;
        let is_recent_by_trusted_time = passed_ms(newest).saturating_sub(passed_ms(checkpoint)) <= within_ms;
        if within_ms > 0 && (is_recent_by_date || is_recent_by_trusted_time) {
            keep(*at, "within");
        }
    }
    for (at, _) in series.iter().filter(|(_, c)| can_use_slot(c)).take(rules.last as usize) {
        keep(*at, "last");
    }
    for rule in period_rules(rules) {
        keep_one_per_period(series, &rule, zone, keep);
    }
}

/// A synthetic checkpoint repeats the content of another, so it uses no slot of a rule.
fn can_use_slot(checkpoint: &Checkpoint) -> bool {
    checkpoint.kind != CheckpointKind::Synthetic
}

/// Keeps the newest checkpoint of each period until the rule's slots are used. One whose date is in doubt stays too,
/// and uses no slot.
fn keep_one_per_period(
    series: &[(usize, &Checkpoint)],
    rule: &PeriodRule,
    zone: &TimeZone,
    keep: &mut dyn FnMut(usize, &'static str),
) {
    let mut used_slots = 0;
    // The period of the checkpoint that was kept last, and the trusted time of the last one that used a slot.
    let mut last_kept: Option<(PeriodId, u64)> = None;
    // For each checkpoint kept in that period: the period that a wrong clock had given it, or `None` if its date was
    // never corrected.
    let mut kept_stamps: Vec<Option<PeriodId>> = Vec::new();
    for (at, checkpoint) in series.iter().filter(|(_, c)| can_use_slot(c)) {
        if used_slots >= rule.count {
            break;
        }
        let period = (rule.of)(&local(checkpoint.date_ms(), zone));
        let stamp = checkpoint.stamped_ms.map(|ms| (rule.of)(&local(ms, zone)));
        if let Some((last_period, slot_credit_ms)) = last_kept {
            let is_same_period = period == last_period;
            if is_same_period && kept_stamps.contains(&stamp) {
                // A newer checkpoint by the same clock stands for this period.
                continue;
            }
            let is_import = checkpoint.taken_ms.is_some();
            let credited_ms = slot_credit_ms.saturating_sub(checkpoint.credit_ms);
            let lacks_trusted_time = !is_import && credited_ms < rule.ms / CREDIT_PART;
            if is_same_period || lacks_trusted_time {
                keep(*at, rule.doubtful);
                if !is_same_period {
                    kept_stamps.clear();
                }
                kept_stamps.push(stamp);
                last_kept = Some((period, slot_credit_ms));
                continue;
            }
        }
        keep(*at, rule.name);
        used_slots += 1;
        kept_stamps = vec![stamp];
        last_kept = Some((period, checkpoint.credit_ms));
    }
}
