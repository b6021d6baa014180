//! Computes how long a checkpoint, and so a version of a file, will be kept (decision 0121).
//!
//! The retention policy only says what is kept today. This file turns each of its reasons into the earliest date at
//! which it can end. That date is a promise: no checkpoint may be deleted before it, however often backups are made.
//! Nothing is deleted here.

use std::collections::HashMap;

use jiff::tz::TimeZone;
use jiff::{Span, Timestamp, ZonedDateTime};
use zoneward_backup::retention::{IMPORTED, judge_by_policy};
use zoneward_model::records::{Checkpoint, State};
use zoneward_model::retention::retention_policy::{PINNED_MS, RetentionPolicy};
use zoneward_sectors::ids::CheckpointId;
use zoneward_zone::util::clock::now_ms;

/// Shortest first. All assume that the policy is unchanged, and that nobody forgets a checkpoint manually.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Expiry {
    /// It is forgotten, and may be deleted from this time on.
    Forgotten(u64),
    /// The policy may forget it as soon as there are newer backups.
    UntilReplaced,
    /// The policy does not delete it before this time, however often backups are made.
    AtLeast(u64),
    /// It is the newest.
    WhileNewest,
    /// No rule will forget it.
    NoEnd,
}

impl Expiry {
    /// Its word in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Forgotten(_) => "forgotten",
            Self::UntilReplaced => "until_replaced",
            Self::AtLeast(_) => "at_least",
            Self::WhileNewest => "while_newest",
            Self::NoEnd => "no_end",
        }
    }

    /// The earliest time at which it may be deleted, if that is known.
    pub fn until_ms(self) -> Option<u64> {
        if let Self::Forgotten(ms) | Self::AtLeast(ms) = self { Some(ms) } else { None }
    }
}

pub(super) struct RetentionOutlook {
    grace_ms: u64,
    /// Empty without a retention policy.
    judged: HashMap<CheckpointId, Expiry>,
}

impl RetentionOutlook {
    pub fn of_now(state: &State) -> Self {
        Self::at(state, now_ms(), &TimeZone::system())
    }

    fn at(state: &State, now_ms: u64, zone: &TimeZone) -> Self {
        let grace_ms = u64::from(state.policy.grace_s) * 1000;
        let Some(rules) = &state.policy.retention else { return Self { grace_ms, judged: HashMap::new() } };
        let kept_for = |checkpoint: &Checkpoint, reason: &str| match reason {
            "newest" => Expiry::WhileNewest,
            // No newer backup of a removed source will come.
            "tag" | "removed source" | IMPORTED => Expiry::NoEnd,
            _ => match safe_until(checkpoint.date_ms(), reason, rules, (now_ms, zone)) {
                Some(ms) if ms > now_ms => Expiry::AtLeast(ms.saturating_add(grace_ms)),
                _ => Expiry::UntilReplaced,
            },
        };
        let mut judged = HashMap::new();
        for verdict in judge_by_policy(state, rules, zone) {
            let Some(checkpoint) = state.checkpoints.get(&verdict.id) else { continue };
            let longest = verdict.reasons.iter().map(|reason| kept_for(checkpoint, reason)).max();
            judged.insert(verdict.id, longest.unwrap_or(Expiry::UntilReplaced));
        }
        Self { grace_ms, judged }
    }

    pub fn of(&self, c: &Checkpoint) -> Expiry {
        match c.forgotten {
            Some(f) => Expiry::Forgotten(f.at_ms.saturating_add(if f.now { 0 } else { self.grace_ms })),
            None => self.judged.get(&c.id).copied().unwrap_or(Expiry::NoEnd),
        }
    }
}

/// The time before which a reason of [`judge_by_policy`] cannot end. A rule for N periods needs N newer ones to push
/// one out.
fn safe_until(started_ms: u64, reason: &str, rules: &RetentionPolicy, (now_ms, zone): (u64, &TimeZone)) -> Option<u64> {
    let at = Timestamp::from_millisecond(started_ms.try_into().ok()?).ok()?.to_zoned_datetime(zone.clone());
    let ms = |at: ZonedDateTime| u64::try_from(at.timestamp().as_millisecond()).ok();
    let day = at.date();
    let span = Span::new();
    let (first, period, count) = match reason {
        "within" => return Some(started_ms.saturating_add(rules.within_s.saturating_mul(1000))),
        "before a sudden change" | "for an alarm" => return Some(started_ms.saturating_add(PINNED_MS)),
        "hourly" => (day, span.hours(1), rules.hourly),
        "daily" => (day, span.days(1), rules.daily),
        "weekly" => {
            (day.checked_sub(span.days(day.weekday().to_monday_zero_offset())).ok()?, span.weeks(1), rules.weekly)
        }
        "monthly" => (day.first_of_month(), span.months(1), rules.monthly),
        "yearly" => (day.first_of_year(), span.years(1), rules.yearly),
        _ => return None,
    };
    let start =
        first.at(if reason == "hourly" { at.hour() } else { 0 }, 0, 0, 0).to_zoned_datetime(zone.clone()).ok()?;
    let after = |n: u32| ms(start.checked_add(period.checked_mul(n.into()).ok()?).ok()?);
    // Until its period is over, a later backup takes its place.
    if after(1)? > now_ms {
        return None;
    }
    // A count that reaches beyond the calendar gives no date.
    after(count)
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};
    use zoneward_sectors::ids::NodeId;

    use super::*;

    const HOUR_MS: u64 = 3_600_000;

    fn back_up(state: &mut State, seq: u64, ms: u64) {
        let id = CheckpointId(u128::from(seq).to_be_bytes());
        let c = json!({
            "id": id, "seq": seq, "kind": "full", "state": "published", "node": NodeId([1; 16]), "started_ms": ms,
            "credit_ms": ms, "tasks": [],
        });
        state.checkpoints.insert(id, from_value(c).unwrap());
    }

    /// Backups come evenly, and the rules forget after each. Every date that was promised on the way is compared.
    #[test]
    fn no_checkpoint_goes_before_its_date_and_with_steady_backups_it_goes_then() {
        let none = RetentionPolicy::default;
        let zone = TimeZone::fixed(jiff::tz::offset(8));
        for (rules, hours) in [
            (RetentionPolicy { hourly: 5, ..none() }, 1),
            (RetentionPolicy { daily: 3, last: 2, ..none() }, 5),
            (RetentionPolicy { weekly: 3, ..none() }, 31),
            (RetentionPolicy { monthly: 2, ..none() }, 170),
            (RetentionPolicy { yearly: 2, ..none() }, 2000),
            (RetentionPolicy { within_s: 86_400, ..none() }, 7),
        ] {
            let (mut state, mut promised, mut compared) = (State::default(), HashMap::new(), 0);
            state.policy.retention = Some(rules.clone());
            for seq in 1..60 {
                let now_ms = (500_000 + seq * hours) * HOUR_MS + 600_000;
                back_up(&mut state, seq, now_ms);
                let outlook = RetentionOutlook::at(&state, now_ms, &zone);
                for j in judge_by_policy(&state, &rules, &zone) {
                    let kept = outlook.of(&state.checkpoints[&j.id]);
                    assert_eq!(kept == Expiry::WhileNewest, state.checkpoints[&j.id].seq == seq);
                    if let Expiry::AtLeast(ms) = kept {
                        assert_eq!(*promised.entry(j.id).or_insert(ms), ms, "{rules:?}");
                    }
                    if j.reasons.is_empty() {
                        state.checkpoints.remove(&j.id);
                        let Some(ms) = promised.get(&j.id).map(|ms| ms - outlook.grace_ms) else { continue };
                        assert!((ms..=ms + hours * HOUR_MS).contains(&now_ms), "{rules:?}");
                        compared += 1;
                    }
                }
            }
            assert!(compared > 3, "{rules:?}");
        }
    }

    #[test]
    fn tags_and_zones_without_rules_have_no_end_and_a_count_has_no_date() {
        let mut state = State::default();
        (1..=3).for_each(|seq| back_up(&mut state, seq, seq * HOUR_MS));
        let all = |state: &State| {
            let outlook = RetentionOutlook::at(state, 4 * HOUR_MS, &TimeZone::UTC);
            state.complete().into_iter().map(|c| outlook.of(c)).collect::<Vec<_>>()
        };
        assert_eq!(all(&state), [Expiry::NoEnd; 3]);
        state.checkpoints.values_mut().next().unwrap().tags.insert("move".into());
        state.policy.retention = Some(RetentionPolicy {
            last: 2,
            yearly: u32::MAX,
            tags: ["move".into()].into(),
            ..RetentionPolicy::default()
        });
        assert_eq!(all(&state), [Expiry::NoEnd, Expiry::UntilReplaced, Expiry::WhileNewest]);
    }
}
