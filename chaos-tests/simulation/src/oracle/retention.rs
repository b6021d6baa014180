//! Invariant 4: retention keeps what a plain implementation of the manual keeps, on whichever node it runs. What is
//! forgotten can be undeleted until its grace period ends.
//!
//! The product may keep more. The manual does not say whose days count, so any one time zone of the nodes is right.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::Result;
use jiff::tz::TimeZone;
use zoneward_model::records::{Checkpoint, State, TaskState};
use zoneward_model::retention::retention_policy::{RetentionPolicy, SourceRetention};

use super::{Change, Circumstance, Oracle, Symptom, Version, kept_in, path_in, stored_versions, version_of};
use crate::history::TIME_ZONES;
use crate::world::{MINUTE_MS, Typed, World, timestamp};

#[derive(Default)]
pub struct Retention {
    /// The minute from which each forgotten version may be deleted.
    ends: BTreeMap<Version, u64>,
    /// The minute in which each was forgotten.
    marks: BTreeMap<Version, u64>,
    /// The time zones in which something was forgotten that the policy keeps.
    refuted: BTreeSet<&'static str>,
}

fn kept_versions(state: &State) -> BTreeSet<Version> {
    state.history().flat_map(kept_in).collect()
}

/// The positions that a policy keeps of some dates, which come newest first.
fn keeps(policy: &RetentionPolicy, dates_ms: &[u64], zone: &TimeZone) -> Result<BTreeSet<usize>> {
    let mut kept = BTreeSet::from_iter((0..dates_ms.len()).take(policy.last as usize));
    let periods = [
        (policy.hourly, "%F %H"),
        (policy.daily, "%F"),
        (policy.weekly, "%G %V"),
        (policy.monthly, "%Y %m"),
        (policy.yearly, "%Y"),
    ];
    for (count, format) in periods {
        let mut seen = BTreeSet::new();
        for (at, date_ms) in dates_ms.iter().enumerate() {
            let period = timestamp(*date_ms)?.to_zoned_datetime(zone.clone()).strftime(format).to_string();
            if seen.len() < count as usize && seen.insert(period) {
                kept.insert(at);
            }
        }
    }
    let newest_ms = dates_ms.first().copied().unwrap_or_default();
    kept.extend((0..dates_ms.len()).filter(|at| newest_ms.saturating_sub(dates_ms[*at]) < policy.within_s * 1000));
    Ok(kept)
}

/// Whether a `forget` names a version, by the number of a checkpoint that holds it.
fn names(typed: &Typed, state: &State, version: Version) -> bool {
    let source = typed.args.iter().skip_while(|arg| *arg != "--source").nth(1);
    let named = state.history().find(|checkpoint| Some(checkpoint.seq) == typed.number());
    named.is_some_and(|checkpoint| checkpoint.task(version.0).is_some_and(|task| version_of(task) == version))
        && source.is_none_or(|source| path_in(state, version.0) == Some(Path::new(source)))
}

impl Oracle {
    pub(super) fn check_retention(&mut self, world: &World, change: &Change<'_>) -> Result<()> {
        let before = &change.state_before;
        let state = &change.state;
        let kept = kept_versions(state);
        let stored = stored_versions(state);
        let stored_before = stored_versions(before);
        let mut kept_before = kept_versions(before);
        if let Some(typed) = change.typed("recover") {
            let target = typed.args.get(2).and_then(|folder| folder.rsplit('/').next()).unwrap_or_default();
            if kept_before.difference(&stored).any(|version| self.is_promised_on(before, *version, target)) {
                self.fail(world, Symptom::NotRecovered, [], format!("target {target} has lost a version"));
            }
            return Ok(());
        }
        kept_before.extend(stored.difference(&stored_before));
        let forget = change.typed("forget").filter(|typed| typed.code == 0);
        for version in kept_before.difference(&kept) {
            self.retention.marks.insert(*version, world.minute);
            self.retention.ends.remove(version);
            if !forget.is_some_and(|typed| names(typed, before, *version))
                && self.erasures.takes_whole(version.0).is_none()
            {
                self.check_policy(world, change, *version, &kept_before)?;
            }
        }
        let grace = u64::from(state.policy.grace_s) * 1000 / MINUTE_MS;
        for (version, marked) in &self.retention.marks {
            let is_now = forget.is_some_and(|typed| typed.has("--now") && names(typed, before, *version));
            let end = if is_now { world.minute } else { marked + grace };
            self.retention.ends.entry(*version).and_modify(|earliest| *earliest = end.min(*earliest)).or_insert(end);
        }
        for version in stored_before.difference(&stored) {
            let end = self.retention.ends.get(version).copied().unwrap_or(0);
            if world.minute < end && self.erasures.takes_whole(version.0) != Some(true) {
                let detail = format!(
                    "{} is deleted {} hours before its grace period ends",
                    describe(before, *version),
                    (end - world.minute).div_ceil(60)
                );
                self.fail(world, Symptom::GraceCutShort, [], detail);
            }
        }
        Ok(())
    }

    /// Checks a version that was forgotten without being named.
    fn check_policy(
        &mut self,
        world: &World,
        change: &Change<'_>,
        version: Version,
        kept_before: &BTreeSet<Version>,
    ) -> Result<()> {
        let (source, _) = version;
        let state = &change.state;
        let before = &change.state_before;
        let policy = match state.policy.source_retention.get(&source) {
            Some(SourceRetention::Rules(rules)) => Some(rules),
            Some(SourceRetention::KeepAll) => None,
            Some(SourceRetention::Inherit) | None => state.policy.retention.as_ref(),
        };
        // Each kept version of the source, with the checkpoint that has read it.
        let mut series: BTreeMap<Version, &Checkpoint> = BTreeMap::new();
        let new = state.history().filter(|it| before.checkpoints.get(&it.id).is_none_or(|old| !old.is_complete()));
        for checkpoint in before.history().filter(|checkpoint| checkpoint.forgotten.is_none()).chain(new) {
            let read = checkpoint.task(source).filter(|task| task.state == TaskState::Done).map(version_of);
            series.extend(read.filter(|it| kept_before.contains(it)).map(|it| (it, checkpoint)));
        }
        let dates_ms = Vec::from_iter(series.values().rev().map(|checkpoint| checkpoint.started_ms));
        let position = series.keys().rev().position(|it| *it == version);
        let is_repeated = |other: &Version| {
            let readings = self.readings.get(other).zip(self.readings.get(&version));
            other.0 == source && readings.is_some_and(|(other, this)| other.has_same_files(this))
        };
        let is_last = kept_before.iter().all(|other| other.0 != source || *other <= version);
        let is_newest = is_last && !kept_versions(state).iter().any(is_repeated);
        let is_import = series.get(&version).is_some_and(|checkpoint| checkpoint.taken_ms.is_some());
        let holds = |checkpoint: &&Checkpoint| kept_in(checkpoint).any(|it| it == version);
        let is_tagged =
            policy.is_some_and(|policy| before.history().filter(holds).any(|it| !it.tags.is_disjoint(&policy.tags)));
        for zone in TIME_ZONES {
            let is_kept = match policy {
                Some(policy) => keeps(policy, &dates_ms, &TimeZone::get(zone)?)?.iter().any(|at| Some(*at) == position),
                None => true,
            };
            if is_kept || is_newest || is_import || is_tagged {
                self.retention.refuted.insert(zone);
            }
        }
        let is_refuted = |zone: &String| self.retention.refuted.contains(zone.as_str());
        if world.used_time_zones.iter().all(is_refuted) {
            let differs_by_zone =
                world.used_time_zones.len() > 1 && policy.is_some() && !is_newest && !is_import && !is_tagged;
            let detail =
                format!("{} is forgotten, and no one time zone explains all that was", describe(before, version));
            self.fail(
                world,
                Symptom::KeptVersionForgotten,
                differs_by_zone.then_some(Circumstance::SeveralTimeZones),
                detail,
            );
        }
        Ok(())
    }
}

fn describe(state: &State, version: Version) -> String {
    let holder =
        state.history().find(|checkpoint| checkpoint.task(version.0).is_some_and(|task| version_of(task) == version));
    let path = path_in(state, version.0).unwrap_or(Path::new("a source"));
    format!("version {} of {}", holder.map_or(0, |checkpoint| checkpoint.seq), path.display())
}
