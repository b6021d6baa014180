//! A laptop that is away from its zone has no quorum, and still has to back up. So it makes offline backups on a
//! private copy of the state, which the zone imports later.
//!
//! Meanwhile the zone may forget and prune. So an offline backup builds only on the newest chains of the node's own
//! sources. The newest checkpoint always has those, and no rewrite replaces them while the node is absent. So they are
//! still there when the zone imports the backup. A private state has no retention policy, and does not prune
//! automatically.

pub mod import;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use zoneward_base::ids::{LayerId, NodeId, SectorId, SourceId};

use crate::membership::roster::RosterRole;
use crate::planted::{Bug, planted};
use crate::records::{Checkpoint, CheckpointKind, Copy, CopyState, Source, State, Task, TaskState};

/// The point at which a private state forked from the zone's. The zone's own state never has one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForkPoint {
    pub device: NodeId,
    pub revision: u64,
    /// The zone's time.
    pub at_ms: u64,
    /// The number of the zone's last checkpoint.
    pub seq: u64,
    /// Sources whose chain the zone may be replacing. Their first offline backup builds on nothing.
    pub unsure: BTreeSet<SourceId>,
}

/// The position of a reading among those of its source. It comes from the zone's time, never from the node's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ReadingOrder {
    pub after_ms: u64,
    /// Rises with each offline backup since then.
    pub nth: u64,
}

impl Task {
    pub fn order(&self) -> ReadingOrder {
        match self.side {
            // The zone's time may have been set back since.
            Some(order) => ReadingOrder { after_ms: order.after_ms.min(self.as_of_ms), ..order },
            None => ReadingOrder { after_ms: self.as_of_ms, nth: 0 },
        }
    }
}

impl Source {
    /// True if this node alone reads the source.
    pub fn is_only_on(&self, node: NodeId) -> bool {
        self.nodes == [node]
    }
}

impl State {
    pub fn departure(&self) -> Option<&ForkPoint> {
        self.zone.as_ref()?.departure.as_ref()
    }

    /// The checkpoints that were begun in a private state, oldest first.
    pub fn offline_backups(&self) -> Vec<&Checkpoint> {
        let Some(departure) = self.departure() else { return Vec::new() };
        let mut all: Vec<_> = self.checkpoints.values().filter(|checkpoint| checkpoint.seq > departure.seq).collect();
        all.sort_by_key(|c| c.seq);
        all
    }

    /// True if a private state must not build on this checkpoint's chain of a source.
    pub(crate) fn is_unsure(&self, checkpoint: &Checkpoint, task: &Task) -> bool {
        let Some(departure) = self.departure() else { return false };
        if !departure.unsure.contains(&task.source) {
            return false;
        }
        // A chain that was begun after the departure is the node's own.
        let first_layer = task.layers.first().and_then(|id| self.layers.get(id));
        let Some(begun_by) = first_layer.and_then(|layer| self.checkpoints.get(&layer.checkpoint)) else { return true };
        checkpoint.seq <= departure.seq || begun_by.seq <= departure.seq
    }

    /// True if the zone accepts offline backups of this node.
    pub fn takes_records_of(&self, node: NodeId) -> bool {
        let Some(record) = self.nodes.get(&node) else { return false };
        // A zone without a roster has no signed roles.
        self.role_by_record(record) == RosterRole::Full && matches!(self.role(node), None | Some(RosterRole::Full))
    }
}

/// The private state with which a node continues. It has no work of others, and nothing to publish, forget or delete.
pub fn depart(zone: &State, me: NodeId) -> State {
    let unsure =
        zone.sources.values().filter(|s| s.is_only_on(me) && may_be_replaced(zone, s.id)).map(|s| s.id).collect();
    let departure =
        ForkPoint { device: me, revision: zone.revision, at_ms: zone.last_time_ms, seq: zone.next_seq, unsure };
    let mut state = State { head: None, leases: [].into(), invites: [].into(), tokens: [].into(), ..zone.clone() };
    if let Some(record) = &mut state.zone {
        record.separate = true;
        record.parallel = true;
        record.departure = Some(departure);
        record.awaits_upgrade = false;
    }
    state.changes = Default::default();
    state.checkpoints.retain(|_, c| c.is_complete());
    let needed = crate::retention::retention_policy::needed(&state, state.checkpoints.values());
    state.layers.retain(|id, _| needed.layers.contains(id));
    state.sectors.retain(|id, sector| sector.is_sealed() && !sector.system && needed.may_include(*id));
    state.copies.retain(|_, c| !c.is_open() && state.sectors.contains_key(&c.sector));
    for target in state.targets.values_mut() {
        target.pointer = None;
        target.reached_by.clear();
    }
    state.policy.retention = None;
    state.policy.auto_prune = false;
    state.policy.maintenance.retain(|node, _| *node == me);
    state
}

/// True if the zone may finish work, without this node, after which the source has another chain.
fn may_be_replaced(zone: &State, source: SourceId) -> bool {
    if planted(Bug::UnsureChainUsed) {
        return false;
    }
    if zone.rewriting().is_some() {
        return true;
    }
    let Some(running) = zone.reading(source) else { return false };
    let base = zone.base_chain(source, CheckpointKind::Incremental);
    let has_open_sector = zone.sectors.values().any(|sector| sector.checkpoint == running.id && !sector.is_sealed());
    let ends_with_another_chain = |task: &Task| {
        let may_be_finished = task.state == TaskState::Done || !has_open_sector;
        may_be_finished && !task.layers.starts_with(&base)
    };
    running.tasks.iter().any(|task| task.source == source && ends_with_another_chain(task))
}

/// The sectors that a backup on this state must not build on. The zone's own state has none.
pub fn unheld(state: &State) -> BTreeSet<SectorId> {
    let Some(departure) = state.departure() else { return BTreeSet::new() };
    let own = state.sources.values().filter(|s| s.is_only_on(departure.device));
    let chains: Vec<LayerId> = own.flat_map(|s| state.base_chain(s.id, CheckpointKind::Incremental)).collect();
    let held = state.needed_by(&chains).0;
    let is_being_made = |id| state.checkpoints.get(id).is_some_and(Checkpoint::is_running);
    state.sectors.values().filter(|s| !held.contains(&s.id) && !is_being_made(&s.checkpoint)).map(|s| s.id).collect()
}

/// The chains that a rewrite must leave as they are, each with its node: these absent nodes may be building on them.
pub fn held_chains(state: &State, absent: &BTreeSet<NodeId>) -> Vec<(NodeId, Vec<LayerId>)> {
    if planted(Bug::HoldPruned) {
        return Vec::new();
    }
    let mut held = Vec::new();
    for &device in absent.iter().filter(|device| state.takes_records_of(**device)) {
        // The node does not know that a source was removed.
        for source in state.sources.values().chain(state.former.values()).filter(|source| source.is_only_on(device)) {
            if state.newest_task(source.id).is_none() {
                continue;
            }
            let chain = state.base_chain(source.id, CheckpointKind::Incremental);
            if !chain.is_empty() {
                held.push((device, chain));
            }
        }
    }
    held
}

/// A state with one checkpoint, the sources that it read, and all that their restore needs.
pub fn record(state: &State, checkpoint: &Checkpoint) -> State {
    let mut checkpoint = checkpoint.clone();
    checkpoint.tasks.retain(|t| t.state == TaskState::Done);
    checkpoint.folds.clear();
    let layers = checkpoint.tasks.iter().flat_map(|t| &t.layers);
    let sectors = state.needed_by(layers.clone()).0;
    let sources = checkpoint.tasks.iter().filter_map(|t| state.source_ever(t.source));
    let is_needed = |c: &&Copy| !c.is_open() && sectors.contains(&c.sector);
    State {
        zone: state.zone.clone(),
        sources: sources.map(|s| (s.id, s.clone())).collect(),
        layers: layers.filter_map(|id| Some((*id, state.layers.get(id)?.clone()))).collect(),
        sectors: sectors.iter().filter_map(|id| Some((*id, state.sectors.get(id)?.clone()))).collect(),
        copies: state.copies.values().filter(is_needed).map(|c| (c.id, c.clone())).collect(),
        checkpoints: [(checkpoint.id, checkpoint)].into_iter().collect(),
        ..State::default()
    }
}

/// The copies of a private state that belong to no finished backup. Their files are to be deleted.
pub fn leftovers(private: &State) -> Vec<Copy> {
    let finished = crate::retention::retention_policy::needed(private, private.history());
    let is_left = |copy: &&Copy| copy.is_open() || !finished.may_include(copy.sector);
    let given_up = |c: &Copy| Copy { state: CopyState::Abandoned, sealed_dek: String::new(), lease: None, ..c.clone() };
    private.copies.values().filter(is_left).map(given_up).collect()
}
