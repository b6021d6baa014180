//! A slow target gets the newest head before it has all sectors of the newest backup. Its head then says, for each
//! source that lags, which backup is complete there. A recovery from such a target must fall back to those backups.
//!
//! The recovered state gets one more checkpoint, with the newest complete backup of each such source. So `latest`, the
//! loading of databases and the next backup need not know of the backlog. The newer backups keep their numbers. Damage
//! must not pass for a backlog, or a restore would return old files without an error.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use zoneward_model::planning::rotation::WholeBackupFinder;
use zoneward_model::records::{Checkpoint, CheckpointKind, Rewrite, State, Task};
use zoneward_sectors::ids::{CheckpointId, SourceId, TargetId};

use super::FoundState;

/// A source whose newest backup had not reached the available targets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SourceFallback {
    pub source: SourceId,
    /// The number of that backup.
    pub newest: u64,
    /// The number of the one that is taken instead. `None`: the source is left out.
    pub taken: Option<u64>,
}

impl FoundState {
    /// Falls back to older backups of the sources for which the head says so.
    pub fn fall_back(&mut self) {
        let state = self.state.clone();
        let Some(newest) = state.newest() else { return };
        let mut within = WholeBackupFinder::on(&state, |target| self.available.contains(&target));
        let mut tasks = Vec::new();
        let mut fallbacks = Vec::new();
        for task in &newest.tasks {
            let Some(promised) = self.promised(task, &within) else {
                tasks.push(task.carried());
                continue;
            };
            // More may have arrived since the head was written. Less is damage, which the restore reports.
            let seq = match within.newest(task.source, newest.seq) {
                Some((whole, _)) => whole.seq.max(promised),
                None => promised,
            };
            let mut taken = None;
            if let Some(older) = state.checkpoints.of(seq).find_map(|checkpoint| checkpoint.task(task.source)) {
                tasks.push(older.carried());
                drop_absent_moments(&mut self.state, &mut within, older, seq);
                taken = Some(seq);
            }
            if seq < newest.seq {
                fallbacks.push(SourceFallback { source: task.source, newest: newest.seq, taken });
            }
        }
        if fallbacks.is_empty() || tasks.is_empty() {
            return;
        }
        self.state.next_seq = state.next_seq.saturating_add(1);
        let whole = Checkpoint {
            id: CheckpointId::random(),
            seq: self.state.next_seq,
            kind: CheckpointKind::Synthetic,
            tasks,
            refused: Vec::new(),
            tags: BTreeSet::new(),
            rewrite: Some(Rewrite::default()),
            folds: Vec::new(),
            taken_ms: None,
            ..newest.clone()
        };
        self.state.checkpoints.insert(whole.id, whole);
        self.fallbacks = fallbacks;
    }

    /// The newest backup of a source that a lagging target promises. `None` if no target lags for this source, or if
    /// another target has lost a part of it.
    fn promised(&self, task: &Task, within: &WholeBackupFinder<'_>) -> Option<u64> {
        let promise = |target: &TargetId| self.behind.get(target)?.get(&task.source).copied();
        let promised = self.available.iter().filter_map(promise).max()?;
        let lacking = within.lacks(&task.layers);
        let mut others = self.available.iter().filter(|target| promise(target).is_none());
        let is_damaged = others.any(|target| lacking.iter().any(|sector| self.state.has_lost(*target, *sector)));
        if is_damaged { None } else { Some(promised) }
    }
}

/// For each target: the sources for which it is behind, with the backups that it promises.
pub(super) type TargetPromises = BTreeMap<TargetId, BTreeMap<SourceId, u64>>;

/// Forgets a source's compactions and bases that have not arrived, where `taken` is its task in backup `seq`. The
/// recovery points then come from the journals, which the target has kept.
fn drop_absent_moments(state: &mut State, within: &mut WholeBackupFinder<'_>, taken: &Task, seq: u64) {
    let Some(taken_base) = &taken.base else { return };
    let is_affected = |it: &Checkpoint| it.is_complete() && (it.seq > seq || !it.folds.is_empty());
    for checkpoint in state.checkpoints.select_mut(is_affected) {
        checkpoint.folds.retain(|fold| fold.source != taken.source || within.holds(&fold.layers));
        if checkpoint.seq <= seq {
            continue;
        }
        for task in &mut checkpoint.tasks {
            let has_other_base = task.base.as_ref().is_some_and(|base| base.id != taken_base.id);
            if task.source == taken.source && has_other_base {
                task.base = None;
            }
        }
    }
}
