//! Lookups and selections over the records.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    Checkpoint, CheckpointId, CheckpointKind, CheckpointState, Copy, LayerId, Lease, NodeId, SectorId, Source,
    SourceId, Standing, State, Target, TargetId, Task, TaskState,
};
use crate::continuous::Fold;
use crate::planted::{Bug, planted};
use crate::policy::Maintenance;
use crate::work::Work;

/// Copies by priority: 3 from 10 up, 2 from -10 up, 1 from -50 up, none below.
pub fn default_copies(priority: i32) -> u8 {
    match priority {
        10.. => 3,
        -10..=9 => 2,
        -50..=-11 => 1,
        _ => 0,
    }
}

/// Why no checkpoint could be found for a typed text.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum NoSuchCheckpoint {
    #[error("there is no finished backup yet")]
    None,
    #[error("no backup is called {0:?}")]
    Unknown(String),
    #[error("{0:?} matches several backups: give more of its id")]
    Ambiguous(String),
}

impl Checkpoint {
    /// The time of the content. A synthetic or imported checkpoint holds the content of earlier ones.
    pub fn content_ms(&self) -> u64 {
        let newest = self.tasks.iter().map(|t| t.as_of_ms).max();
        newest.filter(|_| self.kind == CheckpointKind::Synthetic || self.taken_ms.is_some()).unwrap_or(self.started_ms)
    }

    /// True if every source in the checkpoint can be restored.
    pub fn is_complete(&self) -> bool {
        matches!(self.state, CheckpointState::Stored | CheckpointState::Published)
    }
}

impl Lease {
    /// True if the lease holds packing work of this checkpoint.
    pub fn packs(&self, id: CheckpointId) -> bool {
        self.work.iter().any(|w| matches!(w, Work::Pack { checkpoint, .. } if *checkpoint == id))
    }
}

/// Milliseconds after which a node tries again to read a source that nobody could read.
const PASS_MS: u64 = 300_000;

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

    /// Finds a checkpoint by `latest`, its number, its id, or the beginning of its id.
    pub fn find_checkpoint(&self, text: &str) -> Result<&Checkpoint, NoSuchCheckpoint> {
        if text == "latest" {
            return self.newest().ok_or(NoSuchCheckpoint::None);
        }
        if let Some(c) = text.parse::<u64>().ok().and_then(|n| self.checkpoints.of(n).next()) {
            return Ok(c);
        }
        // Among thousands of ids, one is likely to begin with the number of a deleted backup.
        let was_given_out = !text.starts_with('0') && text.parse().is_ok_and(|n: u64| n <= self.next_seq);
        if was_given_out {
            return Err(NoSuchCheckpoint::Unknown(text.to_owned()));
        }
        let mut fits = self.history().filter(|c| text.len() >= 4 && c.id.to_string().starts_with(&text.to_lowercase()));
        match (fits.next(), fits.next()) {
            (Some(c), None) => Ok(c),
            (Some(_), Some(_)) => Err(NoSuchCheckpoint::Ambiguous(text.to_owned())),
            _ => Err(NoSuchCheckpoint::Unknown(text.to_owned())),
        }
    }

    /// The layers that a backup of this kind builds on.
    pub fn base_chain(&self, source: SourceId, kind: CheckpointKind) -> Vec<LayerId> {
        let of = |c: &'_ Checkpoint| {
            let task = c.tasks.iter().find(|t| t.source == source)?;
            Some(if self.is_unsure(c, task) { Vec::new() } else { task.layers.clone() })
        };
        let mut chain = self.history().rev().find_map(of).unwrap_or_default();
        match kind {
            CheckpointKind::Full => chain.clear(),
            CheckpointKind::Incremental | CheckpointKind::Synthetic => {}
            // A differential backup is always compared with the last full one.
            CheckpointKind::Differential => {
                let full = chain.iter().rposition(|l| self.layers.get(l).is_some_and(|l| l.full)).unwrap_or(0);
                chain.truncate(full + 1);
            }
        }
        chain
    }

    /// The kind that a checkpoint has in the end. An incremental one that found nothing to build on is a full one.
    pub fn kind_made(&self, c: &Checkpoint) -> CheckpointKind {
        let anew = |l: &LayerId| self.layers.get(l).is_some_and(|l| l.full && l.checkpoint == c.id);
        let alone = |t: &Task| t.state == TaskState::Done && matches!(t.layers.as_slice(), [l] if anew(l));
        if !c.tasks.is_empty() && c.tasks.iter().all(alone) { CheckpointKind::Full } else { c.kind }
    }

    /// Copies that a source's sectors are to have.
    pub fn copies_wanted(&self, source: &Source) -> u8 {
        crate::chosen::copies_within(
            &source.targets,
            source.copies.unwrap_or_else(|| default_copies(source.priority)).max(1),
        )
    }

    /// Targets that may get new copies.
    pub fn usable_targets(&self) -> impl Iterator<Item = &Target> {
        self.targets.values().filter(|t| !t.paused && !t.leaving)
    }

    /// True unless the copy is on a target that is being emptied, or that its sources no longer choose.
    pub fn stays(&self, copy: &Copy) -> bool {
        self.stays_on(copy.sector, copy.target)
    }

    pub(crate) fn stays_on(&self, sector: SectorId, target: TargetId) -> bool {
        self.targets.get(&target).is_some_and(|t| !t.leaving)
            && self.sectors.get(&sector).is_none_or(|s| self.is_chosen(&s.targets, target))
    }

    /// Counts the needed sectors and journals on this target that lack stored copies elsewhere, as far as other targets
    /// can take them.
    pub fn left_on(&self, target: TargetId) -> usize {
        let newest = self.newest_systems();
        let needed = |c: &&Copy| self.sectors.get(&c.sector).is_some_and(|s| !s.system || newest.contains(&s.id));
        let others = |choice| self.usable_of(choice).filter(|t| t.id != target).count();
        let mut here: BTreeMap<SectorId, usize> = BTreeMap::new();
        let stored = || self.copies.values().filter(|c| c.is_stored()).filter(needed);
        here.extend(stored().filter(|c| c.target == target).map(|c| (c.sector, 0)));
        for c in stored().filter(|c| c.target != target && self.stays(c)) {
            here.entry(c.sector).and_modify(|n| *n += 1);
        }
        let wanted =
            |s: &SectorId| self.sectors.get(s).map_or(0, |s| usize::from(s.copies_wanted).min(others(&s.targets)));
        here.iter().filter(|(s, n)| **n < wanted(s).max(1)).count() + self.journals_left_on(target)
    }

    /// Sealed and needed sectors whose only stored copies are on this target.
    pub fn only_on(&self, target: TargetId) -> BTreeSet<SectorId> {
        let newest = self.newest_systems();
        let needed = |c: &&Copy| self.sectors.get(&c.sector).is_some_and(|s| !s.system || newest.contains(&s.id));
        let stored = || self.copies.values().filter(|c| c.is_stored()).filter(needed);
        let elsewhere: BTreeSet<SectorId> = stored().filter(|c| c.target != target).map(|c| c.sector).collect();
        stored().filter(|c| c.target == target && !elsewhere.contains(&c.sector)).map(|c| c.sector).collect()
    }

    /// The lease that holds this work.
    pub fn lease_of(&self, work: &Work) -> Option<&Lease> {
        self.leases.values().find(|l| l.work.contains(work))
    }

    /// Whether a node is able to read a source.
    pub fn can_read(&self, node: NodeId, source: &Source) -> bool {
        (source.nodes.is_empty() || source.nodes.contains(&node) || planted(Bug::ReadsAnySource))
            && self.has_place(node, source)
    }

    /// Whether a node should try to read a source for a checkpoint. A node that just failed leaves it to the others,
    /// while there are any that did not fail.
    pub fn should_read(&self, node: NodeId, checkpoint: CheckpointId, source: &Source, now_ms: u64) -> bool {
        let left = self.left_to(checkpoint, source, now_ms);
        self.can_read(node, source) && (left.is_empty() || left.contains(&node))
    }

    /// The nodes that can read a source and did not just fail to do so for this checkpoint.
    pub fn left_to(&self, checkpoint: CheckpointId, source: &Source, now_ms: u64) -> BTreeSet<NodeId> {
        let task = self.checkpoints.get(&checkpoint).and_then(|c| c.tasks.iter().find(|t| t.source == source.id));
        let failed = |id| task.and_then(|t| t.passed.get(&id)).is_some_and(|p| now_ms < p.at_ms + PASS_MS);
        self.readers(source).filter(|id| !failed(*id)).collect()
    }

    /// The nodes that can read a source.
    pub fn readers<'a>(&'a self, source: &'a Source) -> impl Iterator<Item = NodeId> + 'a {
        let members = self.nodes.values().filter(|n| n.standing == Standing::Member);
        members.map(|n| n.id).filter(|id| self.can_read(*id, source))
    }

    /// Nodes that can read a sector's stored bytes, from a target or because they hold them.
    pub fn holders(&self, sector: SectorId) -> BTreeSet<NodeId> {
        let stored = self.copies.of(sector).filter(|c| c.is_stored());
        let mut all: BTreeSet<NodeId> =
            stored.filter_map(|c| self.targets.get(&c.target)).flat_map(|t| t.reached_by.iter().copied()).collect();
        all.extend(self.sectors.get(&sector).into_iter().flat_map(|s| s.staged.keys().copied()));
        all
    }

    /// Sealed sectors with content that have no whole copy left, as far as the zone knows.
    pub fn gone(&self) -> BTreeSet<SectorId> {
        self.sectors_placed(|placement| placement.is_content && placement.stored_on.is_empty())
    }

    fn is_gone(&self, sector: SectorId) -> bool {
        !self.copies.of(sector).any(Copy::is_stored)
            && self.sectors.get(&sector).is_some_and(|s| s.is_sealed() && !s.system)
    }

    /// From feature level 4, drops the folds whose bases are gone, or go with these checkpoints: no moment of theirs can
    /// be read. Returns the checkpoints that had any.
    pub fn drop_baseless_folds(&mut self, going: &[CheckpointId]) -> Vec<CheckpointId> {
        let mut changed = Vec::new();
        if !self.knows_journals() {
            return changed;
        }
        let folds = self.history().flat_map(|c| &c.folds);
        let mut missing =
            BTreeSet::from_iter(folds.flat_map(|fold| fold.runs.iter().map(|run| (fold.source, run.base))));
        let going = BTreeSet::from_iter(going);
        for c in self.history().rev().filter(|c| !going.contains(&c.id)) {
            if missing.is_empty() {
                break;
            }
            for base in c.tasks.iter().filter_map(|task| Some((task.source, task.base.as_ref()?.id))) {
                missing.remove(&base);
            }
        }
        let has_base = |fold: &Fold| fold.runs.iter().any(|run| !missing.contains(&(fold.source, run.base)));
        for c in self.checkpoints.select_mut(|c| c.is_complete() && !c.folds.iter().all(has_base)) {
            c.folds.retain(has_base);
            changed.push(c.id);
        }
        changed
    }

    /// Those of the [`gone`](Self::gone) sectors that these layers need.
    pub fn gone_under<'a>(&self, layers: impl IntoIterator<Item = &'a LayerId>) -> BTreeSet<SectorId> {
        let mut needed = self.needed_by(layers).0;
        needed.retain(|sector| self.is_gone(*sector));
        needed
    }

    /// Sources whose newest checkpoint is incomplete, with the sectors that have no copy left.
    pub fn lacking(&self) -> Vec<(SourceId, BTreeSet<SectorId>)> {
        if self.gone().is_empty() {
            return Vec::new();
        }
        let tasks = self.newest().into_iter().flat_map(|c| &c.tasks).filter(|t| self.sources.contains_key(&t.source));
        tasks.map(|t| (t.source, self.gone_under(&t.layers))).filter(|(_, gone)| !gone.is_empty()).collect()
    }

    /// Nodes that are changing their sources now, and why. Nobody waits for a broken node.
    pub fn in_maintenance(&self) -> impl Iterator<Item = (NodeId, &Maintenance)> {
        let waits = |id: &NodeId| self.nodes.get(id).is_some_and(|n| n.standing != Standing::Faulty);
        self.policy.maintenance.iter().filter(move |(id, _)| waits(id)).map(|(id, m)| (*id, m))
    }

    /// The oldest checkpoint that is being made. There may be more: [`running_all`](Self::running_all).
    pub fn running(&self) -> Option<&Checkpoint> {
        self.checkpoints.unsettled().filter(|c| c.is_running()).min_by_key(|c| c.seq)
    }

    /// A source that is backed up, or that a checkpoint still holds.
    pub fn source_ever(&self, id: SourceId) -> Option<&Source> {
        self.sources.get(&id).or_else(|| self.former.get(&id))
    }

    /// The sources of a path. Each device may have one.
    pub fn sources_at(&self, path: &[u8]) -> Vec<&Source> {
        self.sources.values().filter(|s| s.path == path).collect()
    }

    /// The source of a path on one device.
    pub fn source_on(&self, node: NodeId, path: &[u8]) -> Option<&Source> {
        self.sources.values().find(|s| s.path == path && s.is_on(node))
    }

    /// The level that a program needs to understand the records.
    pub fn feature_level(&self) -> u32 {
        self.zone.as_ref().map_or(crate::command::FIRST_LEVEL, |z| z.feature_level)
    }
}
