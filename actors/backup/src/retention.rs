//! Backups pile up, and the owner's retention policy ("the last 5, and one a day for 30 days") says which to keep. This
//! module applies it: it gives each checkpoint its reasons to stay, and one without any is due to be forgotten. Judging
//! depends only on the state, and on the time zone that defines a day. Only [`apply`] changes anything.
//!
//! A wrong clock or a forged date must not push good backups out. So order comes from the zone's log, and an hour, day
//! or week uses up one of its rule's slots only if trusted time passed with it. A checkpoint whose date was corrected
//! by a guess does not replace the others of its day. In doubt, a checkpoint is kept.

pub mod flood;
mod torn;

use std::collections::{BTreeMap, BTreeSet};

use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};
use zoneward_model::commands::Command;
use zoneward_model::limits::FORGET_MAX;
use zoneward_model::planning::rotation::held;
use zoneward_model::records::{Checkpoint, CheckpointKind, State, Task, TaskState};
pub use zoneward_model::retention::previous_policy::{REPAIR, UNDELETED};
use zoneward_model::retention::retention_policy::{RetentionHold, RetentionPolicy, held_back, held_for_alarms, spared};
use zoneward_model::sources::continuous::FOLD;
use zoneward_sectors::ids::{CheckpointId, SourceId};
use zoneward_zone::Authority;
use zoneward_zone::errors::ZoneError;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JudgedCheckpoint {
    pub id: CheckpointId,
    pub reasons: Vec<&'static str>,
}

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

/// The reason of a checkpoint that stays only because the owner has not confirmed a shorter policy.
pub const FORMER: &str = "former rules";
/// The reason of an imported backup under the zone's own policy.
pub const IMPORTED: &str = "imported";
/// The most checkpoints that [`within_limits`] skips because only the owner may forget them.
const PASSED_MAX: usize = 8;

/// The reason of a checkpoint that stays only for a source that was removed.
const REMOVED: &str = "removed source";
const HOUR_MS: u64 = 3_600_000;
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

/// Judges every checkpoint that is not forgotten yet, newest first.
///
/// The policy applies once to all checkpoints, and once for each source to those that read it. So the backups of other
/// sources never push out those of a source that was removed, or whose node is offline. Nor does a checkpoint that the
/// zone made for its own maintenance push out any.
pub fn judge(state: &State, rules: &RetentionPolicy, zone: &TimeZone) -> Vec<JudgedCheckpoint> {
    let all: Vec<&Checkpoint> = state.complete().into_iter().rev().filter(|c| c.forgotten.is_none()).collect();
    let mut out: Vec<JudgedCheckpoint> =
        all.iter().map(|c| JudgedCheckpoint { id: c.id, reasons: Vec::new() }).collect();
    keep(&mut out, 0, "newest");
    keep_protected(state, rules, &all, &mut out);
    for (is_of_removed_source, positions) in series_to_count(state, &all) {
        let mut series: Vec<_> = positions.into_iter().filter_map(|at| Some((at, *all.get(at)?))).collect();
        // A repeated import stores its dates out of order. Only imports have `taken_ms`: the others keep their order.
        series.sort_by_key(|(_, c)| std::cmp::Reverse(c.taken_ms));
        judge_series(&series, rules, zone, &mut |at, why| {
            if is_of_removed_source && !is_kept(&out, at) {
                keep(&mut out, at, REMOVED);
            }
            keep(&mut out, at, why);
        });
    }
    keep_last_content(state, &all, &mut out);
    for at in torn::last_intact(&all, |at| is_kept(&out, at)) {
        keep(&mut out, at, "last intact version of a file");
    }
    out
}

/// Like [`judge`], for the zone's own retention policy. That never deletes an imported backup: the user has just asked
/// to keep it, and may delete the original next. A policy given to `forget` applies to imports too.
pub fn judge_by_policy(state: &State, rules: &RetentionPolicy, zone: &TimeZone) -> Vec<JudgedCheckpoint> {
    let mut out = judge(state, rules, zone);
    for judged in &mut out {
        if state.checkpoints.get(&judged.id).is_some_and(|checkpoint| checkpoint.taken_ms.is_some()) {
            judged.reasons.push(IMPORTED);
        }
    }
    out
}

fn keep(out: &mut [JudgedCheckpoint], at: usize, why: &'static str) {
    if let Some(judged) = out.get_mut(at)
        && !judged.reasons.contains(&why)
    {
        judged.reasons.push(why);
    }
}

fn is_kept(out: &[JudgedCheckpoint], at: usize) -> bool {
    out.get(at).is_some_and(|judged| !judged.reasons.is_empty())
}

/// Keeps the checkpoints that stay however old they are: tagged ones, and those that something else relies on.
fn keep_protected(state: &State, rules: &RetentionPolicy, all: &[&Checkpoint], out: &mut [JudgedCheckpoint]) {
    let before_mass_change = spared(state);
    let last_on_a_target = held(state);
    let mirrored: BTreeSet<CheckpointId> = state.mirrored().collect();
    let for_alarms = held_for_alarms(state);
    let for_moments = state.for_moments();
    let for_parts = zoneward_model::sources::partial_backups::kept(state);
    for (at, checkpoint) in all.iter().enumerate() {
        let is_newest = at == 0;
        if !checkpoint.tags.is_disjoint(&rules.tags) {
            keep(out, at, "tag");
        }
        if before_mass_change.contains_key(&checkpoint.id) {
            keep(out, at, "before a sudden change");
        } else if for_alarms.contains(&checkpoint.id) && !is_newest {
            keep(out, at, "for an alarm");
        }
        if last_on_a_target.contains(&checkpoint.id) && !is_newest {
            keep(out, at, "last on a target");
        }
        if for_moments.contains(&checkpoint.id) {
            keep(out, at, "for moments");
        }
        if for_parts.contains(&checkpoint.id) {
            keep(out, at, "until a long backup is whole");
        }
        if mirrored.contains(&checkpoint.id) {
            keep(out, at, "in a mirror");
        }
    }
}

/// The series of checkpoints to which the policy applies, as positions in `all`. Each comes with whether it belongs to
/// a removed source.
///
/// The set has equal series once, as for sources that are always read together. It sorts those of removed sources last,
/// so the caller sees which checkpoints only they keep.
fn series_to_count(state: &State, all: &[&Checkpoint]) -> BTreeSet<(bool, Vec<usize>)> {
    let mut of_zone = Vec::new();
    let mut reads: BTreeMap<SourceId, Vec<usize>> = BTreeMap::new();
    // A part, or a backup interrupted by sleep, must not push out a complete one. So complete ones also count alone.
    let mut whole_reads: BTreeMap<SourceId, Vec<usize>> = BTreeMap::new();
    let mut repairs_and_compactions = BTreeSet::new();
    for (at, checkpoint) in all.iter().enumerate() {
        let is_import = checkpoint.taken_ms.is_some();
        if !checkpoint.is_prune() && !is_import {
            of_zone.push(at);
        }
        if checkpoint.tags.contains(REPAIR) || checkpoint.tags.contains(FOLD) {
            repairs_and_compactions.insert(at);
        }
        if checkpoint.kind == CheckpointKind::Synthetic {
            continue;
        }
        for task in checkpoint.tasks.iter().filter(|task| task.state == TaskState::Done) {
            reads.entry(task.source).or_default().push(at);
            if task.stats.is_whole() {
                whole_reads.entry(task.source).or_default().push(at);
            }
        }
    }
    let mut all_series = BTreeSet::from([(false, of_zone)]);
    for (source, series) in reads.into_iter().chain(whole_reads) {
        let is_removed = !state.sources.contains_key(&source);
        all_series.insert((is_removed, series));
    }
    // A repair or a compaction must not push out a backup, but it may be the only one of its day. So each series counts
    // both with and without them.
    for (is_removed, mut series) in all_series.clone() {
        series.retain(|at| !repairs_and_compactions.contains(at));
        all_series.insert((is_removed, series));
    }
    all_series
}

/// Keeps the last content of each removed source, regardless of the policy. The checkpoint that read it may be
/// forgotten already; then one that carried it stays. The newest checkpoint does the same for all other sources.
fn keep_last_content(state: &State, all: &[&Checkpoint], out: &mut [JudgedCheckpoint]) {
    let mut holders: BTreeMap<SourceId, Vec<(usize, &Task)>> = BTreeMap::new();
    for (at, checkpoint) in all.iter().enumerate() {
        for task in &checkpoint.tasks {
            let has_content = !task.layers.is_empty();
            if has_content && !state.sources.contains_key(&task.source) {
                holders.entry(task.source).or_default().push((at, task));
            }
        }
    }
    for of_source in holders.values() {
        let Some((newest_at, last_task)) = of_source.first() else { continue };
        let stays_anyway = of_source.iter().any(|(at, task)| task.layers == last_task.layers && is_kept(out, *at));
        if !stays_anyway {
            keep(out, *newest_at, REMOVED);
        }
    }
}

/// A checkpoint's trusted time, which nobody can set forward. None passes between imports, so they use the date that
/// the user gave.
fn passed_ms(c: &Checkpoint) -> u64 {
    c.taken_ms.unwrap_or(c.credit_ms)
}

/// Applies the count and age rules to one series. It has the newest checkpoint first, each with the position to pass to
/// `keep`.
fn judge_series(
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

/// The zone's own policy, with the tag that keeps an undeleted checkpoint.
pub fn own_rules(state: &State) -> Option<RetentionPolicy> {
    state.policy.retention.as_ref().map(as_applied)
}

fn as_applied(rules: &RetentionPolicy) -> RetentionPolicy {
    let mut rules = rules.clone();
    rules.tags.insert(UNDELETED.to_owned());
    rules
}

/// Checkpoints that this policy does not keep, newest first. Without a policy, old compactions are thinned to one a
/// day, and nothing else expires.
fn due_by(state: &State, rules: Option<&RetentionPolicy>) -> Vec<CheckpointId> {
    let is_only_a_compaction = |c: &Checkpoint| c.tags.iter().eq([FOLD]);
    let may_go = |c: &Checkpoint| rules.is_some() || is_only_a_compaction(c);
    if !state.checkpoints.values().any(may_go) {
        return Vec::new();
    }
    let applied = match rules {
        Some(rules) => as_applied(rules),
        None => RetentionPolicy { daily: u32::MAX, ..RetentionPolicy::default() },
    };
    let mut due = Vec::new();
    for judged in judge_by_policy(state, &applied, &TimeZone::system()) {
        if judged.reasons.is_empty()
            && let Some(checkpoint) = state.checkpoints.get(&judged.id)
            && may_go(checkpoint)
        {
            due.push(judged.id);
        }
    }
    due
}

/// Checkpoints kept neither by the zone's policy nor by former ones that still apply. Newest first.
pub fn due(state: &State) -> Vec<CheckpointId> {
    let mut due = due_by(state, state.policy.retention.as_ref());
    due.retain(|id| !state.policy.former.untagged.contains_key(id));
    for former in &state.policy.former.rules {
        let due_before = BTreeSet::from_iter(due_by(state, former.value.as_ref()));
        due.retain(|id| due_before.contains(id));
    }
    due
}

/// Checkpoints that only former policies keep, newest first.
pub fn kept_by_former(state: &State) -> Vec<CheckpointId> {
    if state.policy.former.is_empty() {
        return Vec::new();
    }
    let due = BTreeSet::from_iter(due(state));
    let mut kept = due_by(state, state.policy.retention.as_ref());
    kept.retain(|id| !due.contains(id));
    kept
}

/// The forgotten checkpoints among `ids` that the policy would keep if they were undeleted, oldest first.
pub fn would_keep(state: &State, rules: &RetentionPolicy, ids: &[CheckpointId]) -> Vec<CheckpointId> {
    let ids = BTreeSet::from_iter(ids.iter().copied());
    let mut undeleted = state.clone();
    for checkpoint in undeleted.checkpoints.values_mut().filter(|c| ids.contains(&c.id)) {
        checkpoint.forgotten = None;
    }
    let kept = judge(&undeleted, rules, &TimeZone::system()).into_iter().rev().filter(|j| !j.reasons.is_empty());
    kept.map(|j| j.id).filter(|id| ids.contains(id)).collect()
}

/// Checkpoints that the zone's policy no longer keeps.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExpiredCheckpoints {
    /// Any node may forget these.
    pub goes: Vec<CheckpointId>,
    /// How many wait for the user, and why.
    pub waits: Option<(usize, RetentionHold)>,
}

/// Divides the [`due`] checkpoints into those that go now and those that wait for the owner. If forgetting all of them
/// needs the owner, all wait. But a zone that prunes automatically, or only thins its compactions, goes as far as any
/// node may.
pub fn unkept(state: &State) -> ExpiredCheckpoints {
    let mut due = due(state);
    due.reverse();
    let hold = |ids: &[CheckpointId]| if ids.is_empty() { None } else { held_back(state, ids) };
    let Some(why) = hold(&due) else { return ExpiredCheckpoints { goes: due, waits: None } };
    let goes_as_far_as_allowed = state.policy.auto_prune || state.policy.retention.is_none();
    if goes_as_far_as_allowed {
        within_limits(&due, &hold)
    } else {
        ExpiredCheckpoints { goes: Vec::new(), waits: Some((due.len(), why)) }
    }
}

/// Takes as many checkpoints as `hold` allows, oldest first, and skips each one that causes a hold. Further checkpoints
/// never lift a hold, so a binary search finds the first such one.
fn within_limits(due: &[CheckpointId], hold: &dyn Fn(&[CheckpointId]) -> Option<RetentionHold>) -> ExpiredCheckpoints {
    let mut goes = Vec::new();
    let mut rest = due;
    let mut reason: Option<RetentionHold> = None;
    for _ in 0..PASSED_MAX {
        let hold_with = |count: usize| hold(&goes.iter().chain(rest.iter().take(count)).copied().collect::<Vec<_>>());
        let free_count = Vec::from_iter(1..=rest.len()).partition_point(|count| hold_with(*count).is_none());
        if free_count < rest.len() && reason.is_none() {
            reason = match hold_with(free_count + 1) {
                // The last checkpoint that was verified as intact simply stays, without asking anybody.
                Some(RetentionHold::LastVerified(_)) => None,
                other => other,
            };
        }
        goes.extend(rest.iter().take(free_count));
        rest = rest.get(free_count + 1..).unwrap_or_default();
    }
    ExpiredCheckpoints { waits: reason.map(|why| (due.len() - goes.len(), why)), goes }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AppliedRetention {
    pub forgotten: usize,
}

/// Forgets the checkpoints that the zone's policy no longer keeps.
pub fn apply(authority: &dyn Authority) -> Result<AppliedRetention, ZoneError> {
    let checkpoints = unkept(&authority.view()).goes;
    let mut forgotten = 0;
    for batch in checkpoints.chunks(FORGET_MAX) {
        let is_accepted = authority.offer(Command::Forget { checkpoints: batch.to_vec(), now: false, owner: None })?;
        if !is_accepted {
            break;
        }
        forgotten += batch.len();
    }
    Ok(AppliedRetention { forgotten })
}

#[cfg(test)]
mod tests;
