//! A rule such as "keep the last 10" keeps a short history if many backups come at once, and anybody on a node can make
//! them. This module detects such a flood, so that the owner is alerted in time to undelete the old backups.
//!
//! It changes nothing: the retention policy still applies. Forgotten backups stay in the state for their grace period,
//! so the policy can be applied as of an earlier day, and the days that keep a backup can be compared. Both sides use
//! today's policy, so neither a new policy nor a `forget` looks like a flood.
//!
//! It misses a flood that takes longer than a week or the grace period to halve those days, and one against a history
//! of less than three days.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use zoneward_model::health::safety_rating::DAY_MS;
use zoneward_model::records::{Checkpoint, CheckpointKind, State, TaskState};
use zoneward_model::retention::retention_policy::RetentionPolicy;
use zoneward_model::sources::continuous::FOLD;
use zoneward_sectors::ids::SourceId;
use zoneward_zone::util::clock::time_zone;

use super::series::{HOUR_MS, judge_series};
use super::{Policies, REPAIR};

/// The days that are compared with today. The usual grace period is as long.
const DAYS_BACK: u64 = 7;
/// Backups this far apart count as different days. Nightly ones are not exactly 24 hours apart.
const APART_MS: u64 = 20 * HOUR_MS;
/// A flood costs at least this many days. One manual backup already costs one.
const LOST_DAYS_MIN: usize = 2;
/// The most backups that one undelete command names. Once they are back, the next ones follow.
const NUMBERS_MAX: usize = 100;

/// The forgotten backups of each source that has lost half of its days to new backups: one for each day, by number.
pub fn pushed_out(state: &State) -> Vec<u64> {
    if !Policies::of(&state.policy).has_rules() && state.policy.former.is_empty() {
        return Vec::new();
    }
    let mut of_sources: BTreeMap<SourceId, Vec<Cow<'_, Checkpoint>>> = BTreeMap::new();
    for checkpoint in state.complete() {
        let is_compaction_or_repair = checkpoint.tags.contains(FOLD) || checkpoint.tags.contains(REPAIR);
        // These push out no other backup.
        if checkpoint.kind == CheckpointKind::Synthetic || is_compaction_or_repair {
            continue;
        }
        for task in checkpoint.tasks.iter().filter(|task| task.state == TaskState::Done && task.stats.is_whole()) {
            // A forgotten version counts like a forgotten checkpoint. `undelete` brings back both.
            let mut reading = Cow::Borrowed(checkpoint);
            if task.forgotten.is_some() {
                reading.to_mut().forgotten = task.forgotten;
            }
            of_sources.entry(task.source).or_default().push(reading);
        }
    }
    let now_ms = state.zone.as_ref().map_or(0, |zone| zone.credit_ms);
    // Sources that are always read together are judged once.
    let mut seen = Vec::new();
    let mut all = BTreeSet::new();
    for (source, series) in &of_sources {
        let rules = Vec::from_iter(state.policy.rules_in_force(*source).into_iter().flatten().cloned());
        let case = (Vec::from_iter(series.iter().map(|c| (c.seq, c.forgotten))), rules);
        if !case.1.is_empty() && !seen.contains(&case) {
            all.extend(lost_days(&Vec::from_iter(series.iter().map(Cow::as_ref)), &case.1, now_ms));
            seen.push(case);
        }
    }
    all.into_iter().take(NUMBERS_MAX).collect()
}

/// The numbers of the backups that a flood has pushed out, and that can be undeleted. `series` has the backups of one
/// source, oldest first.
fn lost_days(series: &[&Checkpoint], rules: &[RetentionPolicy], now_ms: u64) -> Vec<u64> {
    if series.iter().all(|c| c.forgotten.is_none()) {
        return Vec::new();
    }
    let all_days = one_a_day(series.to_vec());
    let today = now_ms / DAY_MS;
    let first_day = (today + 1).saturating_sub(DAYS_BACK);
    // The history grows again after a flood, so it is also measured before each recent day's first backup. Each end is
    // a position in `series`.
    let recent = all_days.iter().filter(|c| c.credit_ms >= first_day * DAY_MS);
    let ends = Vec::from_iter(recent.map(|first| series.partition_point(|c| c.seq < first.seq)).chain([series.len()]));
    let days_kept_at = |end: usize| one_a_day(kept(&series[..end], rules)).len();
    // A shortcut for a long history: it has grown by at most one day since each end.
    let fewest_days_left = days_kept_at(series.len()).saturating_sub(ends.len());
    if !is_loss(all_days.len(), fewest_days_left) {
        return Vec::new();
    }
    let days_left_at = BTreeMap::from_iter(ends.into_iter().map(|end| (end, days_kept_at(end))));
    // After a long pause `--keep-within` lets many days go at once, and that is no flood.
    let counting_rules = Vec::from_iter(rules.iter().map(|rules| RetentionPolicy { within_s: 0, ..rules.clone() }));
    // Finds the longest history of a recent day that a later measurement shows as lost.
    let mut most_days = 0;
    let mut lost = Vec::new();
    for day in first_day..=today {
        let start = series.partition_point(|c| c.credit_ms < day * DAY_MS);
        let days_before = one_a_day(kept(&series[..start], &counting_rules));
        let last_loss = days_left_at.range(start..).rfind(|(_, left)| is_loss(days_before.len(), **left));
        if let Some((end, _)) = last_loss
            && days_before.len() >= most_days
        {
            most_days = days_before.len();
            lost = [&days_before, &series[start..*end]].concat();
        }
    }
    let flood_end_ms = lost.last().map_or(0, |c| c.credit_ms).saturating_add(APART_MS);
    one_a_day(lost).into_iter().filter(|c| is_worth_undeleting(c, flood_end_ms)).map(|c| c.seq).collect()
}

/// Whether a backup was forgotten with a grace period, before the flood ended. One that outlived it went at its usual
/// time.
fn is_worth_undeleting(checkpoint: &Checkpoint, flood_end_ms: u64) -> bool {
    let Some(forgotten) = checkpoint.forgotten else { return false };
    let has_grace = !forgotten.now;
    has_grace && forgotten.credit_ms < flood_end_ms
}

fn is_loss(days_before: usize, days_left: usize) -> bool {
    let is_halved = days_before >= 2 * days_left;
    is_halved && days_before >= days_left + LOST_DAYS_MIN
}

/// The backups of a series that any of these policies keep, oldest first.
fn kept<'a>(series: &[&'a Checkpoint], all_rules: &[RetentionPolicy]) -> Vec<&'a Checkpoint> {
    let newest_first = Vec::from_iter(series.iter().copied().enumerate().rev());
    let mut positions = BTreeSet::new();
    for rules in all_rules {
        judge_series(&newest_first, rules, &time_zone(), &mut |at, _| {
            positions.insert(at);
        });
    }
    positions.into_iter().map(|at| series[at]).collect()
}

/// The first backup of each day. It goes by trusted time, because junk can carry any date.
fn one_a_day(mut series: Vec<&Checkpoint>) -> Vec<&Checkpoint> {
    series.dedup_by(|next, first| next.credit_ms.saturating_sub(first.credit_ms) < APART_MS);
    series
}

#[cfg(test)]
mod tests {
    use zoneward_model::records::Forgotten;

    use super::super::tests::checkpoint;
    use super::*;

    /// Twenty nightly backups, then some more at these hours after the last one.
    fn lost(rules: &[RetentionPolicy], hours: &[u64]) -> Vec<u64> {
        let times = (1..=20).map(|day| day * 24).chain(hours.iter().map(|hour| 20 * 24 + hour));
        let mut all = Vec::from_iter((1..).zip(times).map(|(n, hour)| checkpoint(n, hour * HOUR_MS, hour * HOUR_MS)));
        let stay = Vec::from_iter(kept(&Vec::from_iter(&all), rules).iter().map(|c| c.seq));
        for c in all.iter_mut().filter(|c| !stay.contains(&c.seq)) {
            c.forgotten = Some(Forgotten { at_ms: 0, credit_ms: 0, now: false });
        }
        lost_days(&Vec::from_iter(&all), rules, all.last().unwrap().credit_ms)
    }

    fn last(last: u32) -> RetentionPolicy {
        RetentionPolicy { last, ..RetentionPolicy::default() }
    }

    #[test]
    fn a_flood_is_found_under_each_rule_that_counts() {
        let hourly = RetentionPolicy { hourly: 4, ..RetentionPolicy::default() };
        for rules in [&[last(4)][..], &[last(1), last(4)], &[hourly]] {
            assert_eq!(lost(rules, &[1, 2, 3, 4, 5, 6]), [16, 17, 18, 19, 20], "{rules:?}");
        }
        assert!(!lost(&[last(12)], &Vec::from_iter((1..12).map(|n| n * 8))).is_empty(), "a slow one");
        assert_eq!(lost(&[last(3)], &[1, 2, 3, 24, 48, 72]), [17, 18, 19, 20], "three nights later");
    }

    #[test]
    fn a_backup_by_hand_a_long_pause_and_a_daily_rule_lose_little() {
        assert!(lost(&[last(2)], &[1]).is_empty());
        assert!(lost(&[last(10)], &[1, 2, 3]).is_empty());
        assert!(lost(&[last(3)], &[900, 924, 948]).is_empty());
        assert!(lost(&[RetentionPolicy { within_s: 10 * 86_400, ..last(1) }], &[900]).is_empty());
        assert!(lost(&[RetentionPolicy { daily: 7, ..last(10) }], &[1; 50]).is_empty());
    }
}
