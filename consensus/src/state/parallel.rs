//! Checkpoints of several devices at once: which may begin, and when a zone switches to that. Pure.
//!
//! A zone starts with one checkpoint at a time ([`crate::turns`]), which the first release understands. After
//! [`Command::SeparateBackups`](crate::command::Command::SeparateBackups), checkpoints exclude each other only if they
//! read the same source. The functions here answer for both kinds of zone.

use std::collections::{BTreeMap, BTreeSet};

use zoneward_base::ids::{NodeId, SectorId, SourceId};

use crate::model::{Checkpoint, CheckpointState, Source, State, TaskState};
use crate::planted::{Bug, planted};
use crate::turns::{self, Fit, Opening, Seen};

/// Why no checkpoint of a source can begin now.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Obstacle<'a> {
    Running(&'a Checkpoint),
    /// This node is rolling its sources back.
    Maintenance(NodeId),
}

impl Checkpoint {
    pub fn is_running(&self) -> bool {
        self.state == CheckpointState::Running
    }

    /// The sources that this checkpoint reads, has read, or failed to read. A synthetic one has none.
    pub fn reads(&self) -> impl Iterator<Item = SourceId> + '_ {
        let own = self.tasks.iter().filter(|t| t.state != TaskState::Carried).map(|t| t.source);
        let failed = self.refused.iter().filter(|r| !r.was_away()).map(|r| r.source);
        own.chain(failed).filter(|_| self.rewrite.is_none())
    }
}

impl State {
    /// True if several checkpoints may run at once.
    pub fn is_parallel(&self) -> bool {
        self.zone.as_ref().is_some_and(|z| z.parallel)
    }

    /// All checkpoints that are being made, oldest first.
    pub fn running_all(&self) -> Vec<&Checkpoint> {
        let mut all: Vec<_> = self.checkpoints.unsettled().filter(|c| c.is_running()).collect();
        all.sort_by_key(|c| c.seq);
        all
    }

    /// The running checkpoints that a device may work on or has to wait for, oldest first.
    pub fn running_on(&self, node: NodeId) -> impl Iterator<Item = &Checkpoint> {
        let reads = move |id| self.source_ever(id).is_some_and(|s| self.can_read(node, s));
        let concerns = move |c: &&Checkpoint| !self.is_parallel() || c.rewrite.is_some() || c.reads().any(reads);
        self.running_all().into_iter().filter(concerns)
    }

    /// The running checkpoint that reads a source.
    pub fn reading(&self, source: SourceId) -> Option<&Checkpoint> {
        self.checkpoints.unsettled().find(|c| c.is_running() && c.reads().any(|s| s == source))
    }

    /// The synthetic checkpoint that is being made.
    pub fn rewriting(&self) -> Option<&Checkpoint> {
        self.checkpoints.unsettled().find(|c| c.is_running() && c.rewrite.is_some())
    }

    /// The prune that is being made.
    pub fn pruning(&self) -> Option<&Checkpoint> {
        self.rewriting().filter(|c| c.is_prune())
    }

    /// Why no checkpoint of this source can begin now; `None` if one can.
    pub fn obstacle(&self, source: SourceId) -> Option<Obstacle<'_>> {
        let running =
            if self.is_parallel() && !planted(Bug::WaitsForSleeper) { self.reading(source) } else { self.running() };
        let changes = |node| !self.is_parallel() || self.sources.get(&source).is_some_and(|s| self.can_read(node, s));
        let rolls_back = || self.in_maintenance().map(|(node, _)| node).find(|node| changes(*node));
        running.map(Obstacle::Running).or_else(|| rolls_back().map(Obstacle::Maintenance))
    }

    /// The names of the devices whose own sources a checkpoint reads. Shared sources name none.
    pub fn devices_in(&self, c: &Checkpoint) -> Vec<&str> {
        let nodes = c.reads().filter_map(|id| self.source_ever(id)).flat_map(|s| &s.nodes);
        nodes.filter_map(|id| self.device_name(*id)).collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// The sectors of a checkpoint that no other one builds on.
    pub(crate) fn sectors_only_of(&self, c: &Checkpoint) -> BTreeSet<SectorId> {
        let mut own: BTreeSet<_> = self.sectors.of(c.id).map(|s| s.id).collect();
        if self.is_parallel() && !own.is_empty() {
            for named in self.layers.values().filter(|l| l.checkpoint != c.id).flat_map(|l| l.refs.iter().flatten()) {
                own.remove(named);
            }
        }
        own
    }
}

/// True if one device would wait for another, important sources for minor ones, or a backup for a prune, unless the zone
/// switches. `wanted` are the sources to back up now, and `asker` is the device on which somebody waits.
pub fn is_needed(state: &State, wanted: &[SourceId], asker: Option<NodeId>) -> bool {
    if state.is_parallel() {
        return false;
    }
    let reads_all = |node: NodeId, ids: &[SourceId]| {
        let mut sources = ids.iter().filter_map(|id| state.sources.get(id));
        sources.all(|s| state.can_read(node, s) || state.readers(s).next().is_none())
    };
    let running: Vec<SourceId> = state.running().into_iter().flat_map(Checkpoint::reads).collect();
    let one_device = state.nodes.keys().any(|node| reads_all(*node, wanted) && reads_all(*node, &running));
    (!wanted.is_empty() && (!one_device || state.pruning().is_some()))
        || state.running().is_some_and(|c| state.overtakes(wanted, c))
        || (wanted.iter().any(|id| !running.contains(id)) && state.running().is_some_and(|c| state.may_become_part(c)))
        || asker.is_some_and(|node| !reads_all(node, &running))
        || state.in_maintenance().any(|(node, _)| !reads_all(node, wanted))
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
        groups.entry((!readers.contains(&first), readers.len(), readers)).or_default().push(source.id);
    }
    groups.into_values().collect()
}

/// The checkpoints to begin for these sources, that of the device `first` first. Sources with an [`Obstacle`] are left
/// out. Those of absent devices are put off by the first checkpoint, so that the zone remembers the request.
pub fn openings(state: &State, sources: &[SourceId], first: NodeId, seen: Seen<'_>) -> Vec<Opening> {
    let free: Vec<SourceId> = sources.iter().copied().filter(|id| state.obstacle(*id).is_none()).collect();
    if !state.is_parallel() && !free.is_empty() {
        return vec![turns::opening(state, &free, first, seen)];
    }
    // The device that asks goes on by itself once it has a target again.
    let hopeful = |id| if id == first && seen(id) == Fit::NoTarget { Fit::Able } else { seen(id) };
    let free = free.iter().filter_map(|id| state.sources.get(id));
    let (ready, absent): (Vec<_>, Vec<_>) = free.partition(|s| turns::hindrance(state, s, &hopeful).is_none());
    let opening = |sources: Vec<SourceId>| Opening { idle: sources.is_empty(), sources, put_off: Vec::new() };
    let mut all: Vec<Opening> = groups(state, ready.into_iter(), first).into_iter().map(opening).collect();
    if all.is_empty() && !absent.is_empty() {
        all.push(opening(Vec::new()));
    }
    if let Some(first) = all.first_mut() {
        first.sources.extend(absent.iter().map(|s| s.id));
        first.put_off.extend(absent.iter().map(|s| turns::away(state, s.id, seen)));
    }
    all
}

/// True if a checkpoint may stay open while its devices are away, because no other device has a part in it.
pub(crate) fn may_stay_open(state: &State, c: &Checkpoint) -> bool {
    let sources = c.reads().filter_map(|id| state.sources.get(&id));
    state.is_parallel() && groups(state, sources, c.node).len() <= 1 && c.tasks.iter().all(|t| t.passed.is_empty())
}

#[cfg(test)]
mod tests;
