//! A target with a backlog restores less than the zone's newest backup. Status and retention must know which backups a
//! recovery from that one target would find.
//!
//! A recovery knows only the backups that the target's head describes, and restores only those whose sectors have
//! arrived. The publisher of a head records both facts as a [`RestorableBackups`]. For a head without that record, they
//! are known only if it is the zone's newest. They are never guessed. While a target catches up, the backups that its
//! head falls back to must be kept.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use zoneward_base::ids::{CheckpointId, LayerId, SectorId, SourceId, TargetId};

use crate::planning::plan::TargetCapacities;
use crate::planning::rotation::WholeBackupFinder;
use crate::records::{Checkpoint, Head, State, TargetRecord, Task};

/// The backups that a target restored when its head was written.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RestorableBackups {
    /// The number of the head's checkpoint. 0 if the head is not known to lead to a checkpoint of this state.
    pub seq: u64,
    /// The sources for which the target awaits sectors, each with the number of its newest complete backup there, or 0.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub behind: BTreeMap<SourceId, u64>,
    /// The sources that are incomplete there for another reason, such as having their copies elsewhere.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub incomplete: BTreeSet<SourceId>,
    /// The target has no space for its backlog. Nothing is kept for its sake, or forgetting could never free it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_full: bool,
}

impl RestorableBackups {
    /// The record for a head of this checkpoint, if the target got it now.
    pub fn of(state: &State, target: TargetId, checkpoint: &Checkpoint, takes: &TargetCapacities) -> Self {
        let mut within = WholeBackupFinder::target(state, target);
        let mut shown = Self { seq: checkpoint.seq, ..Self::default() };
        for task in &checkpoint.tasks {
            let mut awaited = within.lacks(&with_compactions(state, checkpoint, task));
            awaited.retain(|sector| awaits(state, target, *sector));
            if awaited.is_empty() {
                if !within.holds(&task.layers) {
                    shown.incomplete.insert(task.source);
                }
                continue;
            }
            if !takes.has_space(state, target, awaited) {
                shown.is_full = true;
            }
            let whole_seq = match within.newest(task.source, checkpoint.seq) {
                Some((whole, _)) => whole.seq,
                None => 0,
            };
            shown.behind.insert(task.source, whole_seq);
        }
        shown
    }

    /// The number of the checkpoint from which a recovery takes a source, or 0.
    pub fn seq_of(&self, source: SourceId) -> u64 {
        self.behind.get(&source).copied().unwrap_or(self.seq)
    }

    pub fn is_catching_up(&self) -> bool {
        !self.behind.is_empty() && !self.is_full
    }
}

/// A task's layers, and those of the compactions that a recovery applies on top.
pub(crate) fn with_compactions(state: &State, checkpoint: &Checkpoint, task: &Task) -> Vec<LayerId> {
    let mut layers = task.layers.clone();
    let Some(base) = &task.base else { return layers };
    let base_in = |c: &Checkpoint| Some(c.task(task.source)?.base.as_ref()?.id);
    for on_same_base in state.history_from(checkpoint.seq).take_while(|c| base_in(c) == Some(base.id)) {
        for fold in on_same_base.folds.iter().filter(|fold| fold.source == task.source) {
            layers.extend(&fold.layers);
        }
    }
    layers
}

/// True if a target is still to get a sector that it lacks. A copy that it has lost is damage, and no backlog.
pub(crate) fn awaits(state: &State, target: TargetId, sector: SectorId) -> bool {
    let Some(record) = state.sectors.get(&sector) else { return false };
    let stored = Vec::from_iter(state.copies.of(sector).filter(|c| c.is_stored()));
    if stored.is_empty() || !state.stays_on(sector, target) || state.has_lost(target, sector) {
        return false;
    }
    let mut staying = stored.iter().filter(|c| state.stays(c)).map(|c| c.target);
    let is_short = state.count_places(staying.clone()) < usize::from(record.copies_wanted);
    let is_swapped = |id: TargetId| state.targets.get(&id).is_some_and(TargetRecord::is_swapped);
    let stands_in = is_swapped(target) && staying.clone().any(is_swapped);
    if stands_in || state.is_owed(&record.assigned, target, &Vec::from_iter(staying.clone())) {
        return true;
    }
    is_short && staying.all(|other| state.is_further_place(target, other))
}

impl TargetRecord {
    /// The record of the head that the target shows now.
    pub fn shown(&self) -> Option<&RestorableBackups> {
        if self.pointer.is_some() { self.shown.as_ref() } else { None }
    }
}

impl State {
    /// The complete checkpoints up to this number, the newest first.
    pub fn history_from(&self, seq: u64) -> impl Iterator<Item = &Checkpoint> {
        self.checkpoints.before(seq.saturating_add(1), CheckpointId::default())
    }

    /// True if a target's copy of a sector is known to be damaged or gone.
    pub fn has_lost(&self, target: TargetId, sector: SectorId) -> bool {
        self.copies.of(sector).any(|copy| copy.target == target && copy.is_damaged_or_lost())
    }

    /// The targets that work off a backlog, with their records.
    pub(crate) fn catching_up(&self) -> impl Iterator<Item = (&TargetRecord, &RestorableBackups)> {
        let recorded = self.targets.values().filter_map(|t| Some((t, t.shown()?)));
        recorded.filter(|(t, shown)| !t.leaving && shown.is_catching_up())
    }

    /// The numbers of the older checkpoints on which their heads rely.
    pub(crate) fn under_heads(&self) -> BTreeSet<u64> {
        self.catching_up().flat_map(|(_, shown)| shown.behind.values().copied()).collect()
    }

    /// The record for a target that gets this head now.
    pub fn shown_with(&self, head: &Head, target: TargetId, takes: &TargetCapacities) -> Option<RestorableBackups> {
        Some(RestorableBackups::of(self, target, self.checkpoints.get(&head.checkpoint)?, takes))
    }

    /// The backups that a target's head is known to lead to. It is empty if the target has no head, or an unknown one.
    pub fn shown_by(&self, target: &TargetRecord) -> RestorableBackups {
        if let Some(shown) = target.shown() {
            return shown.clone();
        }
        let seq = match &self.head {
            Some(head) if target.points_to(head) => self.seq_or_zero(head.checkpoint),
            _ => 0,
        };
        RestorableBackups { seq, ..RestorableBackups::default() }
    }

    /// True if a target may restore backups that [`Self::shown_by`] does not know of: the checkpoint of its head is not
    /// on record, or a recovery could not read that head.
    pub fn is_head_unknown(&self, target: &TargetRecord) -> bool {
        if target.pointer.is_some() {
            return self.shown_by(target).seq == 0;
        }
        self.has_new_generation() && self.copies.values().any(|copy| copy.target == target.id && !copy.is_open())
    }

    /// True if a target has lost a sector that is newer than its head, as after a rollback. A new head would claim that
    /// sector, so it waits for the repair.
    pub(crate) fn has_lost_since_head(&self, target: TargetId, sector: SectorId) -> bool {
        let Some(record) = self.targets.get(&target) else { return false };
        let Some(lost) = self.sectors.get(&sector) else { return false };
        !lost.system && self.has_lost(target, sector) && self.seq_or_zero(lost.checkpoint) > self.shown_by(record).seq
    }
}

#[cfg(test)]
mod tests;
