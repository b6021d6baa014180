//! A rule that counts backups keeps a short history if many come at once, and anybody at a device can make them
//! (decision 0392).
//!
//! The rules still do what they say. But forgotten backups stay in the state for their grace, so the rules can be applied
//! as of an earlier day, and compared. Both sides use today's rules, so neither new rules nor a `forget` look like a flood.

use std::collections::{BTreeMap, BTreeSet};

use jiff::tz::TimeZone;
use zoneward_consensus::continuous::FOLD;
use zoneward_consensus::levels::DAY_MS;
use zoneward_consensus::model::{Checkpoint, CheckpointKind, State, TaskState};
use zoneward_consensus::retention_rules::Rules;
use zoneward_sectors::ids::SourceId;

use super::{HOUR_MS, REPAIR, judge_series};

/// The days that are compared with today. The usual grace is as long.
const DAYS_BACK: u64 = 7;
/// Backups that lie so far apart are of different days. Nightly ones are not exactly a day apart.
const APART_MS: u64 = 20 * HOUR_MS;
/// One backup by hand costs one day.
const LOST_DAYS_MIN: usize = 2;
/// The backups that one command names. Once they are back, the next ones follow.
const NUMBERS_MAX: usize = 100;

/// The forgotten backups of each source that has lost half of its days to new backups: one for each day, by number.
pub fn pushed_out(state: &State) -> Vec<u64> {
    let former = state.policy.former.rules.iter().flat_map(|former| &former.value);
    let rules = Vec::from_iter(state.policy.retention.iter().chain(former).cloned());
    if rules.is_empty() {
        return Vec::new();
    }
    let mut of_sources: BTreeMap<SourceId, Vec<&Checkpoint>> = BTreeMap::new();
    for c in state.complete() {
        // These push out no other backup.
        if c.kind == CheckpointKind::Synthetic || c.tags.contains(FOLD) || c.tags.contains(REPAIR) {
            continue;
        }
        for task in c.tasks.iter().filter(|task| task.state == TaskState::Done && task.stats.is_whole()) {
            of_sources.entry(task.source).or_default().push(c);
        }
    }
    let now_ms = state.zone.as_ref().map_or(0, |zone| zone.credit_ms);
    // Sources that are always read together are judged once.
    let mut seen = BTreeSet::new();
    of_sources.retain(|_, series| seen.insert(Vec::from_iter(series.iter().map(|c| c.seq))));
    let all = BTreeSet::from_iter(of_sources.values().flat_map(|series| lost_days(series, &rules, now_ms)));
    all.into_iter().take(NUMBERS_MAX).collect()
}

/// `series` has the backups of one source, oldest first.
fn lost_days(series: &[&Checkpoint], rules: &[Rules], now_ms: u64) -> Vec<u64> {
    if series.iter().all(|c| c.forgotten.is_none()) {
        return Vec::new();
    }
    let all_days = one_a_day(series.to_vec());
    let today = now_ms / DAY_MS;
    let first_day = (today + 1).saturating_sub(DAYS_BACK);
    // The history grows again after a flood, so it is also measured before each recent day's first backup.
    let recent = all_days.iter().filter(|c| c.credit_ms >= first_day * DAY_MS);
    let ends = Vec::from_iter(recent.map(|first| series.partition_point(|c| c.seq < first.seq)).chain([series.len()]));
    let days_until = |end: usize| one_a_day(kept(&series[..end], rules)).len();
    // A long history ends here: it cannot have grown by more than those days.
    if !is_loss(all_days.len(), days_until(series.len()).saturating_sub(ends.len())) {
        return Vec::new();
    }
    let days_left = BTreeMap::from_iter(ends.into_iter().map(|end| (end, days_until(end))));
    // After a long pause `--keep-within` lets many days go at once, and that is no flood.
    let counting = Vec::from_iter(rules.iter().map(|rules| Rules { within_s: 0, ..rules.clone() }));
    let mut most_days = 0;
    let mut lost = Vec::new();
    for day in first_day..=today {
        let start = series.partition_point(|c| c.credit_ms < day * DAY_MS);
        let days = one_a_day(kept(&series[..start], &counting));
        if let Some((end, _)) = days_left.range(start..).rfind(|(_, left)| is_loss(days.len(), **left))
            && days.len() >= most_days
        {
            most_days = days.len();
            lost = [&days, &series[start..*end]].concat();
        }
    }
    // One that was kept after the flood goes at its usual time.
    let end_ms = lost.last().map_or(0, |c| c.credit_ms).saturating_add(APART_MS);
    let can_come_back = |c: &&Checkpoint| c.forgotten.is_some_and(|mark| !mark.now && mark.credit_ms < end_ms);
    one_a_day(lost).into_iter().filter(can_come_back).map(|c| c.seq).collect()
}

fn is_loss(days_before: usize, days_left: usize) -> bool {
    days_before >= (2 * days_left).max(days_left + LOST_DAYS_MIN)
}

fn kept<'a>(series: &[&'a Checkpoint], all_rules: &[Rules]) -> Vec<&'a Checkpoint> {
    let newest_first = Vec::from_iter(series.iter().copied().enumerate().rev());
    let mut positions = BTreeSet::new();
    for rules in all_rules {
        judge_series(&newest_first, rules, &TimeZone::system(), &mut |at, _| {
            positions.insert(at);
        });
    }
    positions.into_iter().map(|at| series[at]).collect()
}

/// Goes by credited time, because junk can carry any date.
fn one_a_day(mut series: Vec<&Checkpoint>) -> Vec<&Checkpoint> {
    series.dedup_by(|next, first| next.credit_ms.saturating_sub(first.credit_ms) < APART_MS);
    series
}

#[cfg(test)]
mod tests {
    use zoneward_consensus::model::Forgotten;

    use super::super::tests::checkpoint;
    use super::*;

    /// Twenty nightly backups, then some more at these hours after the last one.
    fn lost(rules: &[Rules], hours: &[u64]) -> Vec<u64> {
        let times = (1..=20).map(|day| day * 24).chain(hours.iter().map(|hour| 20 * 24 + hour));
        let mut all = Vec::from_iter((1..).zip(times).map(|(n, hour)| checkpoint(n, hour * HOUR_MS, hour * HOUR_MS)));
        let stay = Vec::from_iter(kept(&Vec::from_iter(&all), rules).iter().map(|c| c.seq));
        for c in all.iter_mut().filter(|c| !stay.contains(&c.seq)) {
            c.forgotten = Some(Forgotten { at_ms: 0, credit_ms: 0, now: false });
        }
        lost_days(&Vec::from_iter(&all), rules, all.last().unwrap().credit_ms)
    }

    fn last(last: u32) -> Rules {
        Rules { last, ..Rules::default() }
    }

    #[test]
    fn a_flood_is_found_under_each_rule_that_counts() {
        let hourly = Rules { hourly: 4, ..Rules::default() };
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
        assert!(lost(&[Rules { within_s: 10 * 86_400, ..last(1) }], &[900]).is_empty());
        assert!(lost(&[Rules { daily: 7, ..last(10) }], &[1; 50]).is_empty());
    }
}
