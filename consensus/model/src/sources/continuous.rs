//! A continuous source is saved within seconds of each change. That is far too often for the raft log, so these
//! *moments* go to a journal, and the state records only their outline.
//!
//! A [`RecoveryPointBase`] is a backup that moments build on. A *run* is the series of moments that one device recorded on one
//! base. A [`SourceCompaction`] holds the moments that a checkpoint has taken over from journals. A moment cannot be restored
//! without its base, so retention must keep the checkpoints that [`State::for_moments`] names.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use zoneward_base::ids::{CheckpointId, LayerId, NodeId, SourceId};

use crate::records::{Checkpoint, Source, State, Task};
use crate::sources::workloads::{DatabaseFamily, Workload};

/// The tag of a backup that a node began automatically, to empty its journal.
pub const FOLD: &str = "zoneward-fold";
/// Default retention of recovery points, seconds: a week.
pub const KEEP_S: u32 = 7 * 24 * 3600;
/// The range of that setting. The state has a checkpoint for each hour of it.
pub const KEEP_RANGE_S: std::ops::RangeInclusive<u32> = 3600..=90 * 24 * 3600;
/// The most spans per compaction.
pub const SPANS_MAX: usize = 1000;

/// An unbroken stretch of time, with both ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TimeSpan {
    pub from_ms: u64,
    pub until_ms: u64,
}

impl TimeSpan {
    pub fn holds(self, ms: u64) -> bool {
        (self.from_ms..=self.until_ms).contains(&ms)
    }
}

/// Marks a task that recovery points can build on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveryPointBase {
    /// The checkpoint that read the source. Later ones that carry the task keep this name.
    pub id: CheckpointId,
    /// The node that read it. Only its recovery points count.
    pub node: NodeId,
    /// When the reading began, by that node's clock.
    pub read_ms: u64,
    /// The times that a database's stored log covers. Its start names the history.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log: Option<TimeSpan>,
    /// Set if it is a recovery point that another node took from a journal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub taken: Option<RunEnd>,
}

/// A position in a run. Its writer may go on from there, with any clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunEnd {
    pub base: CheckpointId,
    pub rank: u64,
    /// The next recovery point's number.
    pub next: u32,
}

impl RecoveryPointBase {
    /// Whether a run of this base's node, on an older base, has gone beyond this one.
    pub fn is_behind(&self, run: &CompactedRun) -> bool {
        match self.taken {
            Some(end) if end.base == run.base => (run.rank, run.next) > (end.rank, end.next),
            _ => run.changed_ms > self.end_ms(),
        }
    }

    /// The time up to which the base has all changes.
    pub fn end_ms(&self) -> u64 {
        match self.log {
            Some(log) => log.until_ms,
            None => self.read_ms,
        }
    }
}

/// A source's recovery points that a checkpoint took over from journals.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceCompaction {
    pub source: SourceId,
    /// The recovery points' catalog (`docs/dev/journal.md`).
    pub layers: Vec<LayerId>,
    pub runs: Vec<CompactedRun>,
}

/// Consecutive recovery points of a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompactedRun {
    pub run: LayerId,
    pub base: CheckpointId,
    /// The order among the runs of its base.
    pub rank: u64,
    /// The numbers of the first recovery point, and of one past the last.
    pub first: u32,
    pub next: u32,
    /// The last recovery point's id.
    pub last: LayerId,
    /// Time of the last recovery point that changed anything; 0 if none did.
    pub changed_ms: u64,
    pub spans: Vec<TimeSpan>,
}

/// The steps of a packer that reads a continuous source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum ContinuousStep {
    /// Begins a compaction's catalog.
    OpenFold { layer: LayerId },
    /// That catalog is sealed, with these recovery points.
    Folded { layer: LayerId, runs: Vec<CompactedRun> },
    /// Makes the task a [`RecoveryPointBase`].
    Read { read_ms: u64, log: Option<TimeSpan> },
}

impl Source {
    /// Whether its changes can be journaled. The zone can read a journal, so that cannot hold a write-only source.
    pub fn can_be_continuous(&self) -> bool {
        !self.write_only
            && matches!(
                self.workload(),
                None | Some(Workload::Database(DatabaseFamily::Postgres | DatabaseFamily::Mariadb))
            )
    }
}

impl Checkpoint {
    /// All its catalogs: those of its tasks, then of its compactions.
    pub fn chains(&self) -> impl Iterator<Item = (SourceId, &Vec<LayerId>)> {
        let folds = self.folds.iter().map(|fold| (fold.source, &fold.layers));
        self.tasks.iter().map(|task| (task.source, &task.layers)).chain(folds).filter(|(_, chain)| !chain.is_empty())
    }
}

impl State {
    pub fn keep_moments_s(&self) -> u32 {
        self.policy.keep_moments_s.unwrap_or(KEEP_S)
    }

    /// Whether any source is continuous, or was so in a kept checkpoint.
    pub fn has_moments(&self) -> bool {
        self.sources.values().any(|source| source.continuous) || self.has_base()
    }

    /// The bases of a source, oldest first, each in the first checkpoint that still holds it.
    pub fn bases(&self, source: SourceId) -> Vec<(&Checkpoint, &Task, RecoveryPointBase)> {
        let mut bases = Vec::new();
        if !self.has_base() {
            return bases;
        }
        let mut seen = BTreeSet::new();
        for checkpoint in self.history() {
            let Some(task) = checkpoint.task(source) else { continue };
            let Some(base) = task.base.as_deref() else { continue };
            if seen.insert(base.id) {
                bases.push((checkpoint, task, *base));
            }
        }
        bases
    }

    /// The checkpoints needed by a recovery point that is within its retention, or waits in a journal.
    pub fn for_moments(&self) -> BTreeSet<CheckpointId> {
        let now_ms = self.credit_ms();
        let keep_ms = u64::from(self.moments_stay_s()) * 1000;
        let mut kept = self.under_journals();
        // For each source: its latest base so far, if it has one, and the first checkpoint with that base.
        let mut latest: BTreeMap<SourceId, (Option<CheckpointId>, CheckpointId)> = BTreeMap::new();
        for checkpoint in self.history().filter(|c| c.forgotten.is_none()) {
            let is_recent = now_ms.saturating_sub(checkpoint.credit_ms) <= keep_ms;
            if is_recent && !checkpoint.folds.is_empty() {
                kept.insert(checkpoint.id);
            }
            for task in &checkpoint.tasks {
                let base = task.base.as_ref().map(|base| base.id);
                let is_same_base = latest.get(&task.source).is_some_and(|(known, _)| *known == base);
                if is_same_base {
                    continue;
                }
                let previous = latest.insert(task.source, (base, checkpoint.id));
                if !is_recent {
                    continue;
                }
                // Recovery points up to this checkpoint build on the previous base, however old that is.
                if let Some((Some(_), previous_holder)) = previous {
                    kept.insert(previous_holder);
                }
                if base.is_some() {
                    kept.insert(checkpoint.id);
                }
            }
        }
        kept
    }
}
