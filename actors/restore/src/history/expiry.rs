//! Computes how long a checkpoint, and so a version of a file, will be kept.
//!
//! The retention policy only says what is kept today. This file turns each of its reasons into the earliest date at
//! which it can end. That date is a promise: no checkpoint may be deleted before it, however often backups are made.
//! Nothing is deleted here.

use std::collections::HashMap;

use jiff::tz::TimeZone;
use jiff::{Span, Timestamp, ZonedDateTime};
use zoneward_backup::retention::{IMPORTED, JudgedCheckpoint, NO_POLICY, Policies, REMOVED, judge};
use zoneward_model::records::{Checkpoint, State, Task};
use zoneward_model::retention::retention_policy::{PINNED_MS, RetentionPolicy};
use zoneward_model::sources::path_clashes::bare;
use zoneward_sectors::ids::CheckpointId;
use zoneward_zone::util::clock::{now_ms, time_zone};
use zoneward_zone::util::paths::is_within;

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

pub(super) struct RetentionOutlook<'a> {
    state: &'a State,
    policies: Policies,
    grace_ms: u64,
    now_ms: u64,
    zone: TimeZone,
    /// Empty without a retention policy.
    judged: HashMap<CheckpointId, JudgedCheckpoint>,
}

impl<'a> RetentionOutlook<'a> {
    pub fn of_now(state: &'a State) -> Self {
        Self::at(state, now_ms(), &time_zone())
    }

    fn at(state: &'a State, now_ms: u64, zone: &TimeZone) -> Self {
        let policies = Policies::of(&state.policy);
        let judged = if policies.has_rules() { judge(state, &policies, zone) } else { Vec::new() };
        let judged = judged.into_iter().map(|verdict| (verdict.id, verdict)).collect();
        Self { state, policies, grace_ms: u64::from(state.policy.grace_s) * 1000, now_ms, zone: zone.clone(), judged }
    }

    /// How long a checkpoint keeps this name: as long as it keeps the innermost source that has it.
    pub fn of(&self, c: &Checkpoint, name: &[u8]) -> Expiry {
        let depth = |task: &Task| {
            let source = self.state.source_ever(task.source)?;
            is_within(bare(name), &source.path).then_some(source.path.len())
        };
        let Some(deepest) = c.tasks.iter().filter_map(depth).max() else { return self.of_task(c, None) };
        let innermost = c.tasks.iter().filter(|task| depth(task) == Some(deepest));
        innermost.map(|task| self.of_task(c, Some(task))).min().unwrap_or(Expiry::NoEnd)
    }

    /// Without a task, for the checkpoint itself.
    fn of_task(&self, c: &Checkpoint, task: Option<&Task>) -> Expiry {
        let marks = c.forgotten.into_iter().chain(task.and_then(|task| task.forgotten));
        if let Some(ms) = marks.map(|f| f.at_ms.saturating_add(if f.now { 0 } else { self.grace_ms })).min() {
            return Expiry::Forgotten(ms);
        }
        let rules = task.map_or(self.policies.zone.as_ref(), |task| self.policies.rules_of(task.source));
        let Some((verdict, rules)) = self.judged.get(&c.id).zip(rules) else { return Expiry::NoEnd };
        let reasons = match task {
            Some(task) => verdict.reasons_for(&self.policies, task.source).collect(),
            None => verdict.reasons.clone(),
        };
        let kept_for = |reason: &str| match reason {
            "newest" => Expiry::WhileNewest,
            // No newer backup of a removed source will come.
            "tag" | REMOVED | IMPORTED | NO_POLICY => Expiry::NoEnd,
            _ => match safe_until(c.date_ms(), reason, rules, (self.now_ms, &self.zone)) {
                Some(ms) if ms > self.now_ms => Expiry::AtLeast(ms.saturating_add(self.grace_ms)),
                _ => Expiry::UntilReplaced,
            },
        };
        reasons.into_iter().map(kept_for).max().unwrap_or(Expiry::UntilReplaced)
    }
}

/// The time before which a reason of [`judge`] cannot end. A rule for N periods needs N newer ones to push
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
                let before = state.clone();
                let outlook = RetentionOutlook::at(&before, now_ms, &zone);
                for j in judge(&state, &Policies::of(&state.policy), &zone) {
                    let kept = outlook.of(&state.checkpoints[&j.id], b"/");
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
            state.complete().into_iter().map(|c| outlook.of(c, b"/")).collect::<Vec<_>>()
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
