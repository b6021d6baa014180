//! A target is full, and a user needs space today without designing a retention policy: `forget --older-half`.
//!
//! The usual retention logic chooses, with a "keep the last N" rule, so the newest backup, tagged ones and those that
//! alarms or mirrors need still stay. But a backup does not stay merely because recovery points build on it, unless the
//! journal belongs to an offline node.

use std::collections::{BTreeMap, BTreeSet};

use zoneward_backup::retention::{JudgedCheckpoint, Policies, Selection, judge, own_rules};
use zoneward_model::records::{Checkpoint, State};
use zoneward_model::retention::retention_policy::{RetentionPolicy, grace_is_over};
use zoneward_model::sources::continuous::FOLD;
use zoneward_sectors::ids::CheckpointId;
use zoneward_zone::Zone;
use zoneward_zone::util::clock::time_zone;

use super::in_grace;

/// The policy that keeps the newer half. Hourly journal compactions are many, so they are halved apart from other
/// backups.
struct RetentionHalves {
    /// How many backups and how many compactions stay.
    backups: usize,
    folds: usize,
    /// The tags that keep a backup: those of the zone's own policy, and those that at most half of the backups have.
    tags: BTreeSet<String>,
    /// See [`under_absent`].
    under_absent: BTreeSet<CheckpointId>,
}

/// The checkpoints to forget, and the verdict on each. With `now`, also those in their grace period.
pub(super) fn older(zone: &Zone, now: bool) -> (Selection, Vec<JudgedCheckpoint>) {
    let halves = RetentionHalves::of(zone);
    let unkept =
        |judged: &[JudgedCheckpoint]| Vec::from_iter(judged.iter().filter(|j| j.reasons.is_empty()).map(|j| j.id));
    let judged = halves.judge(zone.state().clone());
    let policies = Policies::given(zone.state(), RetentionPolicy::default());
    let mut selection = Selection::unkept(zone.state(), &policies, &judged).without_implied(zone.state());
    if now {
        let waiting = BTreeSet::from_iter(in_grace(zone.state()));
        // Evaluate them as if they had been undeleted.
        let mut back = zone.state().clone();
        for checkpoint in back.checkpoints.values_mut() {
            if waiting.contains(&checkpoint.id) {
                checkpoint.forgotten = None;
            }
        }
        selection.checkpoints.extend(unkept(&halves.judge(back)).into_iter().filter(|id| waiting.contains(id)));
    }
    (selection, judged)
}

/// The checkpoints on which the journals of offline nodes build. Such a journal cannot restart on a newer one.
fn under_absent(zone: &Zone) -> BTreeSet<CheckpointId> {
    let state = zone.state();
    let mut held = state.under_journals();
    let absent = if held.is_empty() { BTreeSet::new() } else { zone.absent_nodes() };
    let journals = state.journals().map(|(_, journal)| journal).filter(|journal| absent.contains(&journal.node));
    let bases: BTreeSet<CheckpointId> = journals.flat_map(|journal| &journal.runs).map(|run| run.base).collect();
    held.retain(|id| state.checkpoints.get(id).is_some_and(|checkpoint| has_base(checkpoint, &bases)));
    held
}

/// Whether a checkpoint holds one of these bases of journals.
fn has_base(checkpoint: &Checkpoint, bases: &BTreeSet<CheckpointId>) -> bool {
    let mut own_bases = checkpoint.tasks.iter().filter_map(|task| task.base.as_ref());
    own_bases.any(|base| bases.contains(&base.id))
}

impl RetentionHalves {
    /// Each count is half of that of the source that has most.
    fn of(zone: &Zone) -> Self {
        let state = zone.state();
        let mut all = state.complete();
        all.retain(|c| c.rewrite.is_none() && !grace_is_over(state, c));
        let half = |of_compactions: bool| {
            let of_kind = || all.iter().filter(|c| c.tags.contains(FOLD) == of_compactions);
            let counts = state.sources_ever().map(|s| of_kind().filter(|c| c.reads().any(|id| id == s.id)).count());
            counts.max().unwrap_or(0) / 2
        };
        let mut tags = own_rules(state).map(|rules| rules.tags).unwrap_or_default();
        let mut counts: BTreeMap<&String, usize> = BTreeMap::new();
        for tag in all.iter().flat_map(|c| &c.tags) {
            *counts.entry(tag).or_default() += 1;
        }
        counts.retain(|tag, count| {
            let is_rare = 2 * *count <= all.len();
            let is_automatic = tag.starts_with("zoneward-");
            is_rare && !is_automatic
        });
        tags.extend(counts.into_keys().cloned());
        Self { backups: half(false), folds: half(true), tags, under_absent: under_absent(zone) }
    }

    fn keep_last(&self, state: &State, count: usize) -> Vec<JudgedCheckpoint> {
        let last = u32::try_from(count).unwrap_or(u32::MAX);
        judge(
            state,
            &Policies::given(state, RetentionPolicy { last, tags: self.tags.clone(), ..RetentionPolicy::default() }),
            &time_zone(),
        )
    }

    fn judge(&self, mut state: State) -> Vec<JudgedCheckpoint> {
        // Without compactions and bases, retention sees no recovery points to keep backups for.
        for checkpoint in state.checkpoints.values_mut() {
            checkpoint.folds.clear();
            for task in checkpoint.tasks.iter_mut() {
                task.base = None;
            }
        }
        let mut all = self.keep_last(&state, self.backups);
        // Without their tag, compactions count like any other backup.
        let mut folds = BTreeSet::new();
        for checkpoint in state.checkpoints.values_mut() {
            if checkpoint.tags.remove(FOLD) {
                folds.insert(checkpoint.id);
            }
        }
        let as_backups = self.keep_last(&state, 1);
        let as_compactions = self.keep_last(&state, self.folds.max(1));
        for (judged, (as_backup, as_compaction)) in all.iter_mut().zip(as_backups.into_iter().zip(as_compactions)) {
            if !judged.reasons.is_empty() {
                continue;
            }
            judged.reasons = if folds.contains(&judged.id) { as_compaction.reasons } else { as_backup.reasons };
            if self.under_absent.contains(&judged.id) {
                judged.reasons.push("for moments");
            }
        }
        all
    }
}
