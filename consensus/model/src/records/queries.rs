//! Many rules ask the same questions of the records: which checkpoint is meant, who can read a source, which data
//! exists only on one target. This module answers each of them once.
//!
//! Commands use these answers too, for example to refuse the removal of a target that has the only copy. So an answer
//! must not change between releases. Only [`State::drop_baseless_compactions`] changes the state.

use std::collections::{BTreeMap, BTreeSet};

use zoneward_base::message::messages;

use super::{
    Checkpoint, CheckpointId, CheckpointKind, CheckpointState, Copy, LayerId, Lease, MemberState, NodeId, SectorId,
    Source, SourceId, State, TargetId, TargetRecord, Task, TaskState,
};
use crate::planning::work::Work;
use crate::planted::{Bug, planted};
use crate::records::policy::Maintenance;
use crate::sources::continuous::SourceCompaction;

/// Copies by priority: 3 from 10 up, 2 from -10 up, 1 from -50 up, none below.
pub fn default_copies(priority: i32) -> u8 {
    match priority {
        10.. => 3,
        -10..=9 => 2,
        -50..=-11 => 1,
        _ => 0,
    }
}

#[messages]
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum NoSuchCheckpoint {
    #[error("there is no completed checkpoint yet")]
    None,
    #[error("no checkpoint matches {0:?}")]
    Unknown(String),
    #[error("{0:?} matches several checkpoints: give a longer id prefix")]
    Ambiguous(String),
}

impl Source {
    /// The copies that its settings ask for, however many targets the zone has.
    pub fn copies_configured(&self) -> u8 {
        let asked_for = self.copies.unwrap_or_else(|| default_copies(self.priority));
        crate::sources::target_choice::copies_within(&self.targets, asked_for.max(1))
    }
}

impl Checkpoint {
    /// The time of the content. A synthetic or imported checkpoint holds the content of earlier ones.
    pub fn content_ms(&self) -> u64 {
        let holds_older_content = self.kind == CheckpointKind::Synthetic || self.taken_ms.is_some();
        if !holds_older_content {
            return self.started_ms;
        }
        self.tasks.iter().map(|task| task.as_of_ms).max().unwrap_or(self.started_ms)
    }

    /// True if every source in the checkpoint can be restored.
    pub fn is_complete(&self) -> bool {
        matches!(self.state, CheckpointState::Stored | CheckpointState::Published)
    }
}

impl Lease {
    pub fn packs(&self, id: CheckpointId) -> bool {
        self.work.iter().any(|w| matches!(w, Work::Pack { checkpoint, .. } if *checkpoint == id))
    }
}

/// Milliseconds after which a node tries again to read a source that nobody could read.
const PASS_MS: u64 = 300_000;
/// The shortest id prefix that selects a checkpoint.
const ID_PREFIX_MIN: usize = 4;

impl State {
    /// Checkpoints that can be restored, oldest first.
    pub fn history(&self) -> impl DoubleEndedIterator<Item = &Checkpoint> + ExactSizeIterator + Clone {
        self.checkpoints.grouped()
    }

    /// The whole [history](Self::history) as a list.
    pub fn complete(&self) -> Vec<&Checkpoint> {
        self.history().collect()
    }

    /// A source's task in the newest complete checkpoint that has one.
    pub fn newest_task(&self, source: SourceId) -> Option<&Task> {
        self.history().rev().find_map(|c| c.task(source))
    }

    /// A checkpoint's number, or 0 if it has left the state.
    pub fn seq_or_zero(&self, id: CheckpointId) -> u64 {
        self.checkpoints.get(&id).map_or(0, |checkpoint| checkpoint.seq)
    }

    /// Finds a checkpoint by `latest`, its number, its id, or an id prefix.
    pub fn find_checkpoint(&self, text: &str) -> Result<&Checkpoint, NoSuchCheckpoint> {
        if text == "latest" {
            return self.newest().ok_or(NoSuchCheckpoint::None);
        }
        if let Ok(seq) = text.parse::<u64>() {
            if let Some(checkpoint) = self.checkpoints.of(seq).next() {
                return Ok(checkpoint);
            }
            // Among thousands of ids, one is likely to begin with the number of a deleted backup.
            let was_given_out = !text.starts_with('0') && seq <= self.next_seq;
            if was_given_out {
                return Err(NoSuchCheckpoint::Unknown(text.to_owned()));
            }
        }
        if text.len() < ID_PREFIX_MIN {
            return Err(NoSuchCheckpoint::Unknown(text.to_owned()));
        }
        let prefix = text.to_lowercase();
        let mut matching = self.history().filter(|c| c.id.to_string().starts_with(&prefix));
        match (matching.next(), matching.next()) {
            (Some(checkpoint), None) => Ok(checkpoint),
            (Some(_), Some(_)) => Err(NoSuchCheckpoint::Ambiguous(text.to_owned())),
            _ => Err(NoSuchCheckpoint::Unknown(text.to_owned())),
        }
    }

    /// The layers that a backup of this kind builds on.
    pub fn base_chain(&self, source: SourceId, kind: CheckpointKind) -> Vec<LayerId> {
        let newest = self.history().rev().find_map(|c| Some((c, c.task(source)?)));
        let Some((checkpoint, task)) = newest else { return Vec::new() };
        if self.is_unsure(checkpoint, task) {
            return Vec::new();
        }
        let mut chain = task.layers.clone();
        match kind {
            CheckpointKind::Full => chain.clear(),
            CheckpointKind::Incremental | CheckpointKind::Synthetic => {}
            // A differential backup is always compared with the last full one.
            CheckpointKind::Differential => {
                let is_full = |id: &LayerId| self.layers.get(id).is_some_and(|layer| layer.full);
                let last_full = chain.iter().rposition(is_full).unwrap_or(0);
                chain.truncate(last_full + 1);
            }
        }
        chain
    }

    /// The kind that a checkpoint has in the end. An incremental one that found nothing to build on is a full one.
    pub fn kind_made(&self, checkpoint: &Checkpoint) -> CheckpointKind {
        let was_read_in_full = |task: &Task| {
            let [only] = task.layers.as_slice() else { return false };
            let Some(layer) = self.layers.get(only) else { return false };
            task.state == TaskState::Done && layer.full && layer.checkpoint == checkpoint.id
        };
        let is_full = !checkpoint.tasks.is_empty() && checkpoint.tasks.iter().all(was_read_in_full);
        if is_full { CheckpointKind::Full } else { checkpoint.kind }
    }

    /// Copies that a source's sectors are to have.
    pub fn copies_wanted(&self, source: &Source) -> u8 {
        if self.policy.third_copies_from_ms.is_none() && self.gets_third_copy(source) {
            return crate::limits::COPIES_MAX;
        }
        source.copies_configured()
    }

    /// Targets that may get new copies.
    pub fn usable_targets(&self) -> impl Iterator<Item = &TargetRecord> {
        self.targets.values().filter(|t| !t.paused && !t.leaving)
    }

    /// True unless the copy is on a target that is being emptied, or that its sources no longer choose.
    pub fn stays(&self, copy: &Copy) -> bool {
        self.stays_on(copy.sector, copy.target)
    }

    pub(crate) fn stays_on(&self, sector: SectorId, target: TargetId) -> bool {
        if !self.is_staying_target(target) {
            return false;
        }
        match self.sectors.get(&sector) {
            Some(sector) => self.is_chosen(&sector.targets, target),
            None => true,
        }
    }

    /// True if the target is in the zone, and is not being emptied.
    pub(crate) fn is_staying_target(&self, id: TargetId) -> bool {
        self.targets.get(&id).is_some_and(|target| !target.leaving)
    }

    /// True for a stored copy of content, or of one of the `newest_systems`.
    fn is_stored_and_needed(&self, copy: &Copy, newest_systems: &BTreeSet<SectorId>) -> bool {
        if !copy.is_stored() {
            return false;
        }
        let Some(sector) = self.sectors.get(&copy.sector) else { return false };
        !sector.system || newest_systems.contains(&sector.id)
    }

    /// Counts the needed sectors and journals on this target that lack stored copies elsewhere, as far as other targets
    /// can take them.
    pub fn left_on(&self, target: TargetId) -> usize {
        let newest_systems = self.newest_systems();
        let needed_copies = || self.copies.values().filter(|copy| self.is_stored_and_needed(copy, &newest_systems));
        let mut copies_elsewhere: BTreeMap<SectorId, usize> = BTreeMap::new();
        for copy in needed_copies().filter(|copy| copy.target == target) {
            copies_elsewhere.insert(copy.sector, 0);
        }
        for copy in needed_copies().filter(|copy| copy.target != target && self.stays(copy)) {
            if let Some(count) = copies_elsewhere.get_mut(&copy.sector) {
                *count += 1;
            }
        }
        let mut left = 0;
        for (id, count) in copies_elsewhere {
            let Some(sector) = self.sectors.get(&id) else { continue };
            let other_targets = self.usable_of(&sector.targets).filter(|other| other.id != target).count();
            // The last copy is never released, even if no other target could take it.
            let required = usize::from(sector.copies_wanted).min(other_targets).max(1);
            if count < required {
                left += 1;
            }
        }
        left + self.journals_left_on(target)
    }

    /// Sealed and needed sectors whose only stored copies are on this target.
    pub fn only_on(&self, target: TargetId) -> BTreeSet<SectorId> {
        let newest_systems = self.newest_systems();
        let mut here: BTreeSet<SectorId> = BTreeSet::new();
        let mut elsewhere: BTreeSet<SectorId> = BTreeSet::new();
        for copy in self.copies.values().filter(|copy| self.is_stored_and_needed(copy, &newest_systems)) {
            if copy.target == target {
                here.insert(copy.sector);
            } else {
                elsewhere.insert(copy.sector);
            }
        }
        &here - &elsewhere
    }

    pub fn lease_of(&self, work: &Work) -> Option<&Lease> {
        self.leases.values().find(|l| l.work.contains(work))
    }

    pub(crate) fn takes_work(&self, id: NodeId) -> bool {
        self.nodes.get(&id).is_some_and(|node| node.standing == MemberState::Member)
    }

    /// True if the node was removed, or a person marked it as broken.
    pub fn is_removed_or_faulty(&self, id: NodeId) -> bool {
        match self.nodes.get(&id) {
            Some(node) => node.standing == MemberState::Faulty,
            None => true,
        }
    }

    /// Whether a node is able to read a source.
    pub fn can_read(&self, node: NodeId, source: &Source) -> bool {
        let is_assigned = source.is_on(node) || planted(Bug::ReadsAnySource);
        is_assigned && self.has_place(node, source)
    }

    /// Whether a node should try to read a source for a checkpoint. A node that just failed leaves it to the others,
    /// while there are any that did not fail.
    pub fn should_read(&self, node: NodeId, checkpoint: CheckpointId, source: &Source, now_ms: u64) -> bool {
        let candidates = self.left_to(checkpoint, source, now_ms);
        let is_its_turn = candidates.is_empty() || candidates.contains(&node);
        self.can_read(node, source) && is_its_turn
    }

    /// The nodes that can read a source and did not just fail to do so for this checkpoint.
    pub fn left_to(&self, checkpoint: CheckpointId, source: &Source, now_ms: u64) -> BTreeSet<NodeId> {
        let task = self.checkpoints.get(&checkpoint).and_then(|c| c.task(source.id));
        let has_just_failed = |node: NodeId| {
            let Some(task) = task else { return false };
            let Some(failure) = task.passed.get(&node) else { return false };
            now_ms < failure.at_ms + PASS_MS
        };
        self.readers(source).filter(|node| !has_just_failed(*node)).collect()
    }

    pub fn readers<'a>(&'a self, source: &'a Source) -> impl Iterator<Item = NodeId> + 'a {
        let members = self.nodes.values().filter(|n| n.standing == MemberState::Member);
        members.map(|n| n.id).filter(|id| self.can_read(*id, source))
    }

    /// Nodes that can read a sector's stored bytes, from a target or because they have staged them.
    pub fn holders(&self, sector: SectorId) -> BTreeSet<NodeId> {
        let mut holders: BTreeSet<NodeId> = BTreeSet::new();
        for copy in self.copies.of(sector).filter(|copy| copy.is_stored()) {
            if let Some(target) = self.targets.get(&copy.target) {
                holders.extend(&target.reached_by);
            }
        }
        if let Some(sector) = self.sectors.get(&sector) {
            holders.extend(sector.staged.keys());
        }
        holders
    }

    /// Sealed sectors with content that have no intact copy left, as far as the zone knows.
    pub fn gone(&self) -> BTreeSet<SectorId> {
        self.sectors_placed(|placement| placement.is_content && placement.stored_on.is_empty())
    }

    fn is_gone(&self, id: SectorId) -> bool {
        if self.copies.of(id).any(Copy::is_stored) {
            return false;
        }
        self.sectors.get(&id).is_some_and(|sector| sector.is_sealed() && !sector.system)
    }

    /// Drops compactions whose bases are gone, or go with these checkpoints: their recovery points are unreadable.
    /// Returns the checkpoints that had any.
    pub fn drop_baseless_compactions(&mut self, going: &[CheckpointId]) -> Vec<CheckpointId> {
        let mut changed = Vec::new();
        let missing = self.missing_bases(going);
        let has_base =
            |fold: &SourceCompaction| fold.runs.iter().any(|run| !missing.contains(&(fold.source, run.base)));
        for checkpoint in self.checkpoints.select_mut(|c| c.is_complete() && !c.folds.iter().all(has_base)) {
            checkpoint.folds.retain(has_base);
            changed.push(checkpoint.id);
        }
        changed
    }

    /// The bases of compactions that no complete checkpoint holds except those that are `going`.
    fn missing_bases(&self, going: &[CheckpointId]) -> BTreeSet<(SourceId, CheckpointId)> {
        let mut missing = BTreeSet::new();
        for fold in self.history().flat_map(|c| &c.folds) {
            for run in &fold.runs {
                missing.insert((fold.source, run.base));
            }
        }
        let going = BTreeSet::from_iter(going);
        for checkpoint in self.history().rev().filter(|c| !going.contains(&c.id)) {
            if missing.is_empty() {
                break;
            }
            for task in &checkpoint.tasks {
                if let Some(base) = &task.base {
                    missing.remove(&(task.source, base.id));
                }
            }
        }
        missing
    }

    /// Those of the [`gone`](Self::gone) sectors that these layers need.
    pub fn gone_under<'a>(&self, layers: impl IntoIterator<Item = &'a LayerId>) -> BTreeSet<SectorId> {
        let mut needed = self.needed_by(layers).0;
        needed.retain(|sector| self.is_gone(*sector));
        needed
    }

    /// Sources whose newest checkpoint is incomplete, with the sectors that have no copy left.
    pub fn lacking(&self) -> Vec<(SourceId, BTreeSet<SectorId>)> {
        let mut lacking = Vec::new();
        if self.gone().is_empty() {
            return lacking;
        }
        let Some(newest) = self.newest() else { return lacking };
        for task in newest.tasks.iter().filter(|task| self.sources.contains_key(&task.source)) {
            let gone = self.gone_under(&task.layers);
            if !gone.is_empty() {
                lacking.push((task.source, gone));
            }
        }
        lacking
    }

    /// Nodes that are changing their sources now, and why. Nobody waits for a broken node.
    pub fn in_maintenance(&self) -> impl Iterator<Item = (NodeId, &Maintenance)> {
        let all = self.policy.maintenance.iter().map(|(node, maintenance)| (*node, maintenance));
        all.filter(move |(node, _)| !self.is_removed_or_faulty(*node))
    }

    /// The oldest checkpoint that is being made. There may be more: [`running_all`](Self::running_all).
    pub fn running(&self) -> Option<&Checkpoint> {
        self.checkpoints.unsettled().filter(|c| c.is_running()).min_by_key(|c| c.seq)
    }

    /// A source that is backed up, or that a checkpoint still holds.
    pub fn source_ever(&self, id: SourceId) -> Option<&Source> {
        self.sources.get(&id).or_else(|| self.former.get(&id))
    }

    /// The sources of a path. Each node may have one.
    pub fn sources_at(&self, path: &[u8]) -> Vec<&Source> {
        self.sources.values().filter(|s| s.path == path).collect()
    }

    pub fn source_on(&self, node: NodeId, path: &[u8]) -> Option<&Source> {
        self.sources.values().find(|s| s.path == path && s.is_on(node))
    }

    /// True if the owner has named a new first voter at least once, as a recovery does.
    pub(crate) fn has_new_generation(&self) -> bool {
        self.zone.as_ref().is_some_and(|zone| zone.generation > 0)
    }

    /// The level that a program needs to understand the records.
    pub fn feature_level(&self) -> u32 {
        self.zone.as_ref().map_or(crate::commands::BASE_LEVEL, |z| z.feature_level)
    }
}
