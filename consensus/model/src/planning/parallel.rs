//! Checkpoints exclude each other only if they read the same source, so a slow or sleeping node blocks no other. This
//! module decides which checkpoints may begin.
//!
//! A zone at the previous feature level may still be *serial*, and run one checkpoint at a time. Only `apply` follows
//! the serial rules. Whoever begins work in such a zone proposes [`State::separation`] first.

use std::collections::{BTreeMap, BTreeSet};

use zoneward_base::ids::{NodeId, SectorId, SourceId};

use crate::commands::Command;
use crate::planning::backup_queue::{self, CheckpointOpening, FitnessLookup, NodeReadiness};
use crate::planted::{Bug, planted};
use crate::records::{Checkpoint, CheckpointState, RefusedSource, Source, State, Task, TaskState};

/// The feature level from which `apply` refuses to store a prune that [awaits a retry](State::awaits_retry).
pub(crate) const RETRY_LEVEL: u32 = 7;

/// Why no checkpoint of a source can begin now.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum CheckpointObstacle<'a> {
    Running(&'a Checkpoint),
    /// This node is rolling its sources back.
    Maintenance(NodeId),
}

impl Checkpoint {
    pub fn is_running(&self) -> bool {
        self.state == CheckpointState::Running
    }

    pub fn has_finished_tasks(&self) -> bool {
        self.tasks.iter().all(|task| task.state != TaskState::Running)
    }

    /// The sources that this checkpoint reads, has read, or failed to read. A synthetic one has none.
    pub fn reads(&self) -> impl Iterator<Item = SourceId> + '_ {
        let is_synthetic = self.rewrite.is_some();
        let tasks: &[Task] = if is_synthetic { &[] } else { self.tasks.as_slice() };
        let refused: &[RefusedSource] = if is_synthetic { &[] } else { self.refused.as_slice() };
        let read = tasks.iter().filter(|task| task.state != TaskState::Carried).map(|task| task.source);
        let failed = refused.iter().filter(|refusal| !refusal.was_away()).map(|refusal| refusal.source);
        read.chain(failed)
    }
}

impl State {
    /// True if several checkpoints may run at once.
    pub fn is_parallel(&self) -> bool {
        self.zone.as_ref().is_some_and(|z| z.parallel)
    }

    /// The command that ends the serial checkpoints of a zone, if it still has them.
    pub fn separation(&self) -> Option<Command> {
        self.zone.as_ref().filter(|zone| !zone.parallel).map(|_| Command::SeparateBackups {})
    }

    /// All checkpoints that are being made, oldest first.
    pub fn running_all(&self) -> Vec<&Checkpoint> {
        let mut all: Vec<_> = self.checkpoints.unsettled().filter(|c| c.is_running()).collect();
        all.sort_by_key(|c| c.seq);
        all
    }

    /// The running checkpoints that a node may work on or has to wait for, oldest first.
    pub fn running_on(&self, node: NodeId) -> impl Iterator<Item = &Checkpoint> {
        self.running_all().into_iter().filter(move |checkpoint| self.concerns_node(checkpoint, node))
    }

    fn concerns_node(&self, checkpoint: &Checkpoint, node: NodeId) -> bool {
        let concerns_all = !self.is_parallel() || checkpoint.rewrite.is_some();
        if concerns_all {
            return true;
        }
        checkpoint.reads().filter_map(|id| self.source_ever(id)).any(|source| self.can_read(node, source))
    }

    /// The running checkpoint that reads a source.
    pub fn reading(&self, source: SourceId) -> Option<&Checkpoint> {
        self.checkpoints.unsettled().find(|c| c.is_running() && c.reads().any(|s| s == source))
    }

    /// The synthetic checkpoint that is being made.
    pub fn rewriting(&self) -> Option<&Checkpoint> {
        self.checkpoints.unsettled().find(|c| c.is_running() && c.rewrite.is_some())
    }

    pub fn pruning(&self) -> Option<&Checkpoint> {
        self.rewriting().filter(|c| c.is_prune())
    }

    /// True if a prune must not be stored yet, because a packer is trying a stopped backup again, and has sealed nothing
    /// so far. A packer at work keeps its old chain, and with it the sectors that the prune frees. If it has stopped for
    /// lack of space, it would then never get any.
    pub(crate) fn awaits_retry(&self, prune: &Checkpoint) -> bool {
        let Some(rewrite) = &prune.rewrite else { return false };
        let is_replaced = |task: &Task| rewrite.chains.iter().any(|chain| chain.old.first() == task.layers.first());
        let is_retried = |backup: &Checkpoint| {
            let has_sealed =
                |since_ms| self.sectors.of(backup.id).any(|it| it.is_sealed() && it.created_ms >= since_ms);
            self.leases.values().any(|lease| lease.packs(backup.id) && !has_sealed(lease.since_ms))
        };
        self.running_all().into_iter().any(|backup| {
            backup.rewrite.is_none() && backup.interrupted && backup.tasks.iter().any(is_replaced) && is_retried(backup)
        })
    }

    /// Why no checkpoint of this source can begin now; `None` if one can.
    pub fn obstacle(&self, source: SourceId) -> Option<CheckpointObstacle<'_>> {
        let runs_side_by_side = self.is_parallel() && !planted(Bug::WaitsForSleeper);
        let running = if runs_side_by_side { self.reading(source) } else { self.running() };
        if let Some(checkpoint) = running {
            return Some(CheckpointObstacle::Running(checkpoint));
        }
        for (node, _) in self.in_maintenance() {
            let reads_source = self.sources.get(&source).is_some_and(|source| self.can_read(node, source));
            if reads_source || !self.is_parallel() {
                return Some(CheckpointObstacle::Maintenance(node));
            }
        }
        None
    }

    /// The names of the nodes whose own sources a checkpoint reads. Shared sources name none.
    pub fn devices_in(&self, checkpoint: &Checkpoint) -> Vec<&str> {
        let nodes = checkpoint.reads().filter_map(|id| self.source_ever(id)).flat_map(|s| &s.nodes);
        nodes.filter_map(|id| self.device_name(*id)).collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// The sectors of a checkpoint that no other one builds on.
    pub(crate) fn sectors_only_of(&self, checkpoint: &Checkpoint) -> BTreeSet<SectorId> {
        let mut own: BTreeSet<_> = self.sectors.of(checkpoint.id).map(|sector| sector.id).collect();
        if self.is_parallel() && !own.is_empty() {
            for layer in self.layers.values().filter(|layer| layer.checkpoint != checkpoint.id) {
                for referenced in layer.refs.iter().flatten() {
                    own.remove(referenced);
                }
            }
        }
        own
    }
}

/// Groups sources that have the same readers. Those that only `first` reads come first, then those that it shares.
pub(crate) fn groups<'a>(
    state: &State,
    sources: impl Iterator<Item = &'a Source>,
    first: NodeId,
) -> Vec<Vec<SourceId>> {
    let mut groups: BTreeMap<_, Vec<SourceId>> = BTreeMap::new();
    for source in sources {
        let readers: Vec<NodeId> = state.readers(source).collect();
        let is_for_others = !readers.contains(&first);
        groups.entry((is_for_others, readers.len(), readers)).or_default().push(source.id);
    }
    groups.into_values().collect()
}

/// The checkpoints to begin for these sources, that of the node `first` first. Sources with a [`CheckpointObstacle`]
/// are skipped. Those of absent nodes are deferred by the first checkpoint, so that the zone remembers the request.
pub fn openings(state: &State, sources: &[SourceId], first: NodeId, seen: FitnessLookup<'_>) -> Vec<CheckpointOpening> {
    // The requesting node resumes by itself once it has a target again.
    let seen_hopefully =
        |id| if id == first && seen(id) == NodeReadiness::NoTarget { NodeReadiness::Able } else { seen(id) };
    let free = sources.iter().filter(|id| state.obstacle(**id).is_none()).filter_map(|id| state.sources.get(id));
    let (ready, absent): (Vec<_>, Vec<_>) =
        free.partition(|s| backup_queue::hindrance(state, s, &seen_hopefully).is_none());
    let opening = |sources: Vec<SourceId>| CheckpointOpening { idle: sources.is_empty(), sources, put_off: Vec::new() };
    let mut all: Vec<CheckpointOpening> = groups(state, ready.into_iter(), first).into_iter().map(opening).collect();
    if all.is_empty() && !absent.is_empty() {
        all.push(opening(Vec::new()));
    }
    if let Some(first) = all.first_mut() {
        first.sources.extend(absent.iter().map(|s| s.id));
        first.put_off.extend(absent.iter().map(|s| backup_queue::away(state, s.id, seen)));
    }
    all
}

/// True if a checkpoint may stay open while its nodes are offline, because no other node has a part in it.
pub(crate) fn may_stay_open(state: &State, checkpoint: &Checkpoint) -> bool {
    let sources = checkpoint.reads().filter_map(|id| state.sources.get(&id));
    let have_same_readers = groups(state, sources, checkpoint.node).len() <= 1;
    let was_passed_on = checkpoint.tasks.iter().any(|task| !task.passed.is_empty());
    have_same_readers && !was_passed_on
}

#[cfg(test)]
mod tests;
