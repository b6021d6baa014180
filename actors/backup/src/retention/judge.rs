//! Gives each checkpoint its reasons to stay, and says which of its versions each reason keeps. Judging depends only on
//! the state, and on the time zone that defines a day.
//!
//! The sources that inherit the zone's policy are judged together: a checkpoint that stays for one of them keeps them
//! all. A source with its own policy is judged alone, and so is a removed one. Neither keeps another source's versions.

use std::collections::{BTreeMap, BTreeSet};

use jiff::tz::TimeZone;
use zoneward_model::planning::rotation::held;
use zoneward_model::records::policy::Policy;
use zoneward_model::records::{Checkpoint, CheckpointKind, State, Task, TaskState};
use zoneward_model::retention::previous_policy::{REPAIR, UNDELETED};
use zoneward_model::retention::retention_policy::{RetentionPolicy, SourceRetention, held_for_alarms, spared};
use zoneward_model::retention::versions::Version;
use zoneward_model::sources::continuous::FOLD;
use zoneward_sectors::ids::{CheckpointId, SourceId};

use super::series::judge_series;
use super::torn;

/// The reason of an imported backup under the zone's own policy.
pub const IMPORTED: &str = "imported";
/// The reason of a checkpoint that stays only for a source that was removed.
pub const REMOVED: &str = "removed source";
/// The reason of a checkpoint or a version to which no retention policy applies.
pub const NO_POLICY: &str = "no policy";

/// The retention policies to judge by. `None` keeps everything but old compactions of journals.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Policies {
    pub zone: Option<RetentionPolicy>,
    /// The sources that do not inherit the zone's policy.
    pub own: BTreeMap<SourceId, Option<RetentionPolicy>>,
    /// The user has just asked to keep an imported backup, and may delete the original next.
    pub keeps_imports: bool,
}

impl Policies {
    /// The zone's own, with the tag that keeps an undeleted checkpoint.
    pub fn of(policy: &Policy) -> Self {
        let mut all =
            Self { zone: policy.retention.as_ref().map(as_applied), own: BTreeMap::new(), keeps_imports: true };
        for (source, retention) in &policy.source_retention {
            all.set(*source, retention);
        }
        all
    }

    /// A policy that is given to `forget`. It applies to imports too, but not to a source with its own policy.
    pub fn given(state: &State, rules: RetentionPolicy) -> Self {
        let own = state.policy.source_retention.keys().map(|source| (*source, None)).collect();
        Self { zone: Some(rules), own, keeps_imports: false }
    }

    pub fn set(&mut self, source: SourceId, retention: &SourceRetention) {
        match retention {
            SourceRetention::Inherit => self.own.remove(&source),
            SourceRetention::KeepAll => self.own.insert(source, None),
            SourceRetention::Rules(rules) => self.own.insert(source, Some(as_applied(rules))),
        };
    }

    pub fn rules_of(&self, source: SourceId) -> Option<&RetentionPolicy> {
        self.own.get(&source).unwrap_or(&self.zone).as_ref()
    }

    pub fn has_rules(&self) -> bool {
        self.zone.is_some() || self.own.values().any(Option::is_some)
    }
}

pub(super) fn as_applied(rules: &RetentionPolicy) -> RetentionPolicy {
    let mut rules = rules.clone();
    rules.tags.insert(UNDELETED.to_owned());
    rules
}

/// The versions of a checkpoint that a reason keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Scope {
    All,
    /// Those of the sources that inherit the zone's policy.
    Inheriting,
    Source(SourceId),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JudgedCheckpoint {
    pub id: CheckpointId,
    pub reasons: Vec<&'static str>,
    scopes: Vec<(Scope, &'static str)>,
}

impl JudgedCheckpoint {
    fn keep(&mut self, scope: Scope, why: &'static str) {
        if !self.reasons.contains(&why) {
            self.reasons.push(why);
        }
        if !self.scopes.contains(&(scope, why)) {
            self.scopes.push((scope, why));
        }
    }

    /// Keeps the checkpoint with all its versions.
    pub fn keep_all(&mut self, why: &'static str) {
        self.keep(Scope::All, why);
    }

    /// The reasons that keep its version of a source.
    pub fn reasons_for(&self, policies: &Policies, source: SourceId) -> impl Iterator<Item = &'static str> {
        let inherits = !policies.own.contains_key(&source);
        let covers = move |scope: Scope| match scope {
            Scope::All => true,
            Scope::Inheriting => inherits,
            Scope::Source(own) => own == source,
        };
        self.scopes.iter().filter(move |(scope, _)| covers(*scope)).map(|(_, why)| *why)
    }

    fn keeps(&self, policies: &Policies, source: SourceId) -> bool {
        self.reasons_for(policies, source).next().is_some()
    }
}

/// Each version that has no mark and a holder that is not forgotten, with the reasons that keep it.
pub fn judge_versions<'a>(
    state: &'a State,
    policies: &Policies,
    judged: &[JudgedCheckpoint],
) -> Vec<(Version<'a>, Vec<&'static str>)> {
    let by_id = BTreeMap::from_iter(judged.iter().map(|verdict| (verdict.id, verdict)));
    let mut all = Vec::new();
    for version in state.versions_where(|_| true).into_values().flatten().filter(|it| it.forgotten().is_none()) {
        let mut reasons = Vec::new();
        for verdict in version.holders.iter().filter_map(|holder| by_id.get(&holder.id)) {
            for why in verdict.reasons_for(policies, version.task.source) {
                if !reasons.contains(&why) {
                    reasons.push(why);
                }
            }
        }
        all.push((version, reasons));
    }
    all
}

/// Judges every checkpoint that is not forgotten yet, newest first.
///
/// The zone's policy applies once to all checkpoints, and each source's once to those that read it. So the backups of
/// other sources never push out those of a source that was removed, or whose node is offline. Nor does a checkpoint
/// that the zone made for its own maintenance push out any.
pub fn judge(state: &State, policies: &Policies, zone: &TimeZone) -> Vec<JudgedCheckpoint> {
    let all = Vec::from_iter(state.history().rev().filter(|c| c.forgotten.is_none()));
    let out = all.iter().map(|c| JudgedCheckpoint { id: c.id, reasons: Vec::new(), scopes: Vec::new() }).collect();
    let mut judge = Judge { state, policies, all, out };
    judge.keep(0, Scope::All, "newest");
    judge.keep_protected();
    judge.keep_by_rules(zone);
    judge.keep_last_content();
    let is_kept = |at: usize, source| judge.out.get(at).is_some_and(|verdict| verdict.keeps(policies, source));
    for (at, source) in torn::last_intact(&judge.all, is_kept) {
        judge.keep(at, judge.scope_of(source), "last intact version of a file");
    }
    judge.keep_without_policy();
    judge.keep_imports();
    judge.out
}

struct Judge<'a> {
    state: &'a State,
    policies: &'a Policies,
    /// Newest first. `out` has the same order.
    all: Vec<&'a Checkpoint>,
    out: Vec<JudgedCheckpoint>,
}

pub(super) fn is_only_a_compaction(checkpoint: &Checkpoint) -> bool {
    checkpoint.tags.iter().eq([FOLD])
}

/// The versions that a checkpoint has read, and that are not forgotten.
fn readings(checkpoint: &Checkpoint) -> impl Iterator<Item = &Task> {
    let tasks = checkpoint.tasks.iter().filter(|task| task.state == TaskState::Done && task.forgotten.is_none());
    tasks.take(if checkpoint.kind == CheckpointKind::Synthetic { 0 } else { usize::MAX })
}

impl Judge<'_> {
    fn keep(&mut self, at: usize, scope: Scope, why: &'static str) {
        if let Some(verdict) = self.out.get_mut(at) {
            verdict.keep(scope, why);
        }
    }

    fn is_removed(&self, source: SourceId) -> bool {
        !self.state.sources.contains_key(&source)
    }

    /// What stays of a checkpoint that is kept for this source.
    fn scope_of(&self, source: SourceId) -> Scope {
        let is_apart = self.is_removed(source) && self.state.separates_histories();
        if is_apart || self.policies.own.contains_key(&source) { Scope::Source(source) } else { Scope::Inheriting }
    }

    /// False for a checkpoint that has read only sources with their own policy.
    fn is_of_zone(&self, checkpoint: &Checkpoint) -> bool {
        let mut sources = checkpoint.reads().chain(checkpoint.forgotten_sources.iter().copied()).peekable();
        checkpoint.rewrite.is_some()
            || sources.peek().is_none()
            || sources.any(|source| !self.policies.own.contains_key(&source))
    }

    /// Keeps the checkpoints that stay however old they are: tagged ones, and those that something else relies on.
    fn keep_protected(&mut self) {
        let state = self.state;
        let before_mass_change = spared(state);
        let last_on_a_target = held(state);
        let mirrored: BTreeSet<CheckpointId> = state.mirrored().collect();
        let for_alarms = held_for_alarms(state);
        let for_moments = state.for_moments();
        let for_parts = zoneward_model::sources::partial_backups::kept(state);
        for (at, (checkpoint, verdict)) in self.all.iter().zip(&mut self.out).enumerate() {
            let is_newest = at == 0;
            let keeps_a_tag = |rules: &Option<RetentionPolicy>| {
                rules.as_ref().is_some_and(|rules| !checkpoint.tags.is_disjoint(&rules.tags))
            };
            if keeps_a_tag(&self.policies.zone) {
                verdict.keep_all("tag");
            }
            for (source, _) in self.policies.own.iter().filter(|(_, rules)| keeps_a_tag(rules)) {
                if checkpoint.task(*source).is_some() {
                    verdict.keep(Scope::Source(*source), "tag");
                }
            }
            if before_mass_change.contains_key(&checkpoint.id) {
                verdict.keep_all("before a sudden change");
            } else if for_alarms.contains(&checkpoint.id) && !is_newest {
                verdict.keep_all("for an alarm");
            }
            if last_on_a_target.contains(&checkpoint.id) && !is_newest {
                verdict.keep_all("last on a target");
            }
            if for_moments.contains(&checkpoint.id) {
                verdict.keep_all("for moments");
            }
            if for_parts.contains(&checkpoint.id) {
                verdict.keep_all("until a long backup is whole");
            }
            if mirrored.contains(&checkpoint.id) {
                verdict.keep_all("in a mirror");
            }
        }
    }

    fn keep_by_rules(&mut self, zone: &TimeZone) {
        let policies = self.policies;
        let daily = RetentionPolicy { daily: u32::MAX, ..RetentionPolicy::default() };
        for (is_removed, scope, positions) in self.series_to_count() {
            let (rules, has_own_policy) = match scope {
                Scope::Source(source) => (policies.rules_of(source), policies.own.contains_key(&source)),
                Scope::All | Scope::Inheriting => (policies.zone.as_ref(), false),
            };
            let rules = rules.unwrap_or(&daily);
            let mut series = Vec::from_iter(positions.into_iter().filter_map(|at| Some((at, *self.all.get(at)?))));
            // A repeated import stores its dates out of order. Only imports have `taken_ms`: the others keep their order.
            series.sort_by_key(|(_, c)| std::cmp::Reverse(c.taken_ms));
            let mut kept = Vec::new();
            judge_series(&series, rules, zone, &mut |at, why| kept.push((at, why)));
            if has_own_policy && rules.within_s > 0 {
                // This version was the current one when the window began.
                let mut older = series.iter().filter(|(at, _)| !kept.contains(&(*at, "within")));
                let before_window = older.next().map(|(at, _)| (*at, "within"));
                kept.extend(before_window);
            }
            for (at, why) in kept {
                let stays_anyway = |verdict: &JudgedCheckpoint| match scope {
                    Scope::Source(source) => verdict.keeps(policies, source),
                    Scope::All | Scope::Inheriting => !verdict.reasons.is_empty(),
                };
                if is_removed && !self.out.get(at).is_some_and(stays_anyway) {
                    self.keep(at, scope, REMOVED);
                }
                self.keep(at, scope, why);
            }
        }
    }

    /// The series of checkpoints to which a policy applies, as positions in `all`. Each comes with whether it belongs to
    /// a removed source, and with what it keeps.
    ///
    /// The set has equal series once, as for sources that are always read together. It sorts those of removed sources
    /// last, so the caller sees which checkpoints only they keep.
    fn series_to_count(&self) -> BTreeSet<(bool, Scope, Vec<usize>)> {
        let mut of_zone = Vec::new();
        let mut reads: BTreeMap<SourceId, Vec<usize>> = BTreeMap::new();
        // A part, or a backup interrupted by sleep, must not push out a complete one. So complete ones also count alone.
        let mut whole_reads: BTreeMap<SourceId, Vec<usize>> = BTreeMap::new();
        let mut repairs_and_compactions = BTreeSet::new();
        for (at, checkpoint) in self.all.iter().enumerate() {
            let is_import = checkpoint.taken_ms.is_some();
            if !checkpoint.is_prune() && !is_import && self.is_of_zone(checkpoint) {
                of_zone.push(at);
            }
            if checkpoint.tags.contains(REPAIR) || checkpoint.tags.contains(FOLD) {
                repairs_and_compactions.insert(at);
            }
            for task in readings(checkpoint) {
                reads.entry(task.source).or_default().push(at);
                if task.stats.is_whole() {
                    whole_reads.entry(task.source).or_default().push(at);
                }
            }
        }
        let mut all_series = BTreeSet::from([(false, Scope::Inheriting, of_zone)]);
        for (source, series) in reads.into_iter().chain(whole_reads) {
            all_series.insert((self.is_removed(source), self.scope_of(source), series));
        }
        // A repair or a compaction must not push out a backup, but it may be the only one of its day. So each series
        // counts both with and without them.
        for (is_removed, scope, mut series) in all_series.clone() {
            series.retain(|at| !repairs_and_compactions.contains(at));
            all_series.insert((is_removed, scope, series));
        }
        all_series
    }

    /// Keeps the last content of each removed source, regardless of the policy. The checkpoint that read it may be
    /// forgotten already; then one that carried it stays. The newest checkpoint does the same for all other sources.
    fn keep_last_content(&mut self) {
        let mut holders: BTreeMap<SourceId, Vec<(usize, &Task)>> = BTreeMap::new();
        for (at, checkpoint) in self.all.iter().copied().enumerate() {
            for task in &checkpoint.tasks {
                if !task.layers.is_empty() && task.forgotten.is_none() && self.is_removed(task.source) {
                    holders.entry(task.source).or_default().push((at, task));
                }
            }
        }
        for (source, of_source) in holders {
            let Some((newest_at, last_task)) = of_source.first() else { continue };
            let is_kept = |at: usize| self.out.get(at).is_some_and(|verdict| verdict.keeps(self.policies, source));
            if !of_source.iter().any(|(at, task)| task.layers == last_task.layers && is_kept(*at)) {
                self.keep(*newest_at, self.scope_of(source), REMOVED);
            }
        }
    }

    /// Where no policy applies, only compactions are thinned. A version whose own checkpoint was deleted stays in the
    /// next one that has it.
    fn keep_without_policy(&mut self) {
        let policies = self.policies;
        if policies.zone.is_none() {
            for at in 0..self.all.len() {
                if self.all.get(at).is_some_and(|c| !is_only_a_compaction(c) && self.is_of_zone(c)) {
                    self.keep(at, Scope::Inheriting, NO_POLICY);
                }
            }
        }
        if policies.own.is_empty() {
            return;
        }
        let positions = BTreeMap::from_iter(self.all.iter().enumerate().map(|(at, checkpoint)| (checkpoint.id, at)));
        let versions = self.state.versions_where(|source| policies.rules_of(source).is_none());
        for version in versions.into_values().flatten().filter(|version| version.forgotten().is_none()) {
            let mut holders = version.holders.iter().filter(|holder| !is_only_a_compaction(holder));
            if let Some(at) = holders.find_map(|holder| positions.get(&holder.id)) {
                self.keep(*at, Scope::Source(version.task.source), NO_POLICY);
            }
        }
    }

    fn keep_imports(&mut self) {
        if !self.policies.keeps_imports {
            return;
        }
        let is_apart = self.state.separates_histories();
        for (checkpoint, verdict) in self.all.iter().zip(&mut self.out).filter(|(c, _)| c.taken_ms.is_some()) {
            for task in readings(checkpoint) {
                verdict.keep(if is_apart { Scope::Source(task.source) } else { Scope::All }, IMPORTED);
            }
        }
    }
}
