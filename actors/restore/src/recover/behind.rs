//! A recovery from a target that is behind its head for some sources (decision 0423).
//!
//! The recovered state gets one more checkpoint, which has the newest whole backup of each such source. So `latest`, the
//! loading of databases and the next backup need not know of the backlog. The newer backups keep their numbers.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use zoneward_consensus::model::{Checkpoint, CheckpointKind, Rewrite, State, Task};
use zoneward_consensus::rotation::Within;
use zoneward_sectors::ids::{CheckpointId, SourceId, TargetId};

use super::Found;

/// A source whose newest backup had not reached the targets at hand.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Fallback {
    pub source: SourceId,
    /// The number of that backup.
    pub newest: u64,
    /// The number of the one that is taken instead. `None`: the source is left out.
    pub taken: Option<u64>,
}

impl Found {
    /// Falls back to older backups of the sources for which the head says so.
    pub fn fall_back(&mut self) {
        let state = self.state.clone();
        let Some(newest) = state.newest() else { return };
        let mut within = Within::on(&state, |target| self.at_hand.contains(&target));
        let mut tasks = Vec::new();
        let mut fallbacks = Vec::new();
        for task in &newest.tasks {
            let Some(promised) = self.promised(task, &within) else {
                tasks.push(task.carried());
                continue;
            };
            // More may have arrived since the head was written. Less than it promises is damage, which the restore reports.
            let taken = within.newest(task.source, newest.seq).map_or(0, |(c, _)| c.seq).max(promised);
            let older = state.checkpoints.of(taken).find_map(|c| c.task(task.source));
            tasks.extend(older.map(Task::carried));
            if let Some(older) = older {
                drop_absent_moments(&mut self.state, &mut within, older, taken);
            }
            if taken < newest.seq {
                fallbacks.push(Fallback { source: task.source, newest: newest.seq, taken: older.and(Some(taken)) });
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

    /// The newest backup of a source that a target which is behind promises. `None` if no target is behind for it, or if
    /// another one has lost a part of it.
    fn promised(&self, task: &Task, within: &Within<'_>) -> Option<u64> {
        let promise = |target: &TargetId| self.behind.get(target)?.get(&task.source).copied();
        let promised = self.at_hand.iter().filter_map(promise).max()?;
        let lacking = within.lacks(&task.layers);
        let mut others = self.at_hand.iter().filter(|target| promise(target).is_none());
        let is_damaged = others.any(|target| lacking.iter().any(|sector| self.state.has_lost(*target, *sector)));
        (!is_damaged).then_some(promised)
    }
}

/// For each target: the sources for which it is behind, with the backups that it promises.
pub(super) type Promises = BTreeMap<TargetId, BTreeMap<SourceId, u64>>;

/// Forgets the folds and bases that have not arrived. The moments then come from the journals, which the target has kept.
fn drop_absent_moments(state: &mut State, within: &mut Within<'_>, taken: &Task, seq: u64) {
    let Some(base) = &taken.base else { return };
    let is_later = |task: &Task| task.source == taken.source && task.base.as_ref().is_some_and(|it| it.id != base.id);
    for c in state.checkpoints.select_mut(|c| c.is_complete() && (c.seq > seq || !c.folds.is_empty())) {
        c.folds.retain(|fold| fold.source != taken.source || within.holds(&fold.layers));
        for task in &mut c.tasks {
            if c.seq > seq && is_later(task) {
                task.base = None;
            }
        }
    }
}
