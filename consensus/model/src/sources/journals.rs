//! A node writes the changes of a continuous source to a journal on the targets, outside the raft log. If that node
//! dies, the zone must still find those changes, and must not delete the backup that they build on
//! (`docs/dev/journal.md`).
//!
//! So the state has one record for each journal: its bases, the targets that have it, and whether it holds changes that
//! no backup has. The writer keeps it current ([`news`]). Without the writer, another node lists the targets
//! ([`findings`]) and compacts the waiting changes into a checkpoint ([`State::orphans`]).
//!
//! No single change enters the log. A node that has left may still write, so its journals count only to their recorded
//! length.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use zoneward_base::ids::{CheckpointId, CopyId, LayerId, NodeId, SourceId, TargetId};

use crate::commands::Command;
use crate::planning::rotation::WholeBackupFinder;
use crate::planted::{Bug, planted};
use crate::records::{Checkpoint, Forgotten, Source, State, TargetRecord, Task};
use crate::sources::continuous::{RunEnd, TimeSpan};

/// The most records in a zone. Seven nodes keep less than 200 journals.
pub const RECORDS_MAX: usize = 1000;
/// The most runs in one record.
pub const RUNS_MAX: usize = 4096;
/// The journals of a node that is silent for so long are compacted by another one, ms. It would have done so by then.
pub const SILENT_MS: u64 = 3_600_000;

pub type JournalRecords = BTreeMap<CopyId, JournalRecord>;
/// Nodes, each with all targets on which its journals were looked for.
pub type SearchedTargets = Vec<(NodeId, BTreeSet<TargetId>)>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ZoneJournals {
    pub records: JournalRecords,
    /// Nodes that have left. Their journals count only as far as the records go.
    pub ended: BTreeSet<NodeId>,
    /// For each node that left without records: the targets on which its journals were looked for. Swapped disks are
    /// never attached together.
    pub searched: BTreeMap<NodeId, BTreeSet<TargetId>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct JournalRecord {
    /// The writer.
    pub node: NodeId,
    /// The journal's length when the record was made.
    pub len: u64,
    /// The targets that have all of it.
    pub on: BTreeSet<TargetId>,
    /// The targets whose copy is wrong or gone.
    pub damaged: BTreeSet<TargetId>,
    pub runs: BTreeSet<RunRecord>,
    /// The data keys of copies whose secret the zone has lost in a recovery, sealed to the zone; base64.
    pub keys: BTreeSet<String>,
}

/// A journal's recovery points on one base.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RunRecord {
    pub source: SourceId,
    pub base: CheckpointId,
    /// It has changes that no backup holds.
    pub waits: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum JournalChange {
    /// Puts and removes records. The journals of a node that left without records end once all targets are `searched`.
    Note { records: Vec<(CopyId, JournalRecord)>, gone: Vec<CopyId>, searched: SearchedTargets },
    /// Begins a checkpoint that any node makes of the journals of these sources.
    Fold { checkpoint: CheckpointId, sources: Vec<SourceId> },
    /// Makes a recovery point the source's content in that checkpoint: a base plus one layer.
    Take { checkpoint: CheckpointId, source: SourceId, end: RunEnd, layer: LayerId, at_ms: u64, log: Option<TimeSpan> },
}

/// Where the sectors of a base are, as one node sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BaseAvailability {
    Whole,
    /// Some are only on a target that should answer.
    Away,
    /// Some are lost, or only on a disk that is not due back. Recovery points need a new base.
    Lacking,
}

impl ZoneJournals {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl JournalRecord {
    /// Adds a run. Several on one base are one entry.
    pub fn add(&mut self, run: RunRecord) {
        let waited = self.runs.remove(&RunRecord { waits: true, ..run });
        self.runs.remove(&RunRecord { waits: false, ..run });
        self.runs.insert(RunRecord { waits: run.waits || waited, ..run });
    }
}

impl Checkpoint {
    /// True while a node makes it of the journals of others.
    pub fn is_of_journals(&self) -> bool {
        self.rewrite.as_ref().is_some_and(|rewrite| rewrite.of_journals)
    }
}

impl State {
    pub fn journals(&self) -> impl Iterator<Item = (CopyId, &JournalRecord)> {
        self.zone.iter().flat_map(|zone| &zone.journals.records).map(|(id, journal)| (*id, journal))
    }

    pub fn journal(&self, id: CopyId) -> Option<&JournalRecord> {
        self.zone.as_ref()?.journals.records.get(&id)
    }

    pub fn has_ended_journals(&self, writer: NodeId) -> bool {
        self.zone.as_ref().is_some_and(|zone| zone.journals.ended.contains(&writer))
    }

    /// The bytes of a journal that count. A node that has left may still write, and its clock may be wrong.
    pub fn counted_len(&self, id: CopyId, writer: NodeId) -> u64 {
        if !self.has_ended_journals(writer) || planted(Bug::RemovedWriterCounts) {
            return u64::MAX;
        }
        match self.journal(id) {
            Some(journal) if journal.node == writer => journal.len,
            _ => 0,
        }
    }

    /// The sources for which a journal has changes that no backup holds.
    pub fn waiting_in<'a>(&'a self, journal: &'a JournalRecord) -> impl Iterator<Item = &'a Source> {
        let has_base = |run: &&RunRecord| {
            let mut bases = self.history().rev().filter_map(|c| c.task(run.source)?.base.as_deref());
            bases.any(|base| base.id == run.base)
        };
        journal.runs.iter().filter(|run| run.waits).filter(has_base).filter_map(|run| self.sources.get(&run.source))
    }

    /// The journals with changes that no backup holds.
    pub fn waiting_journals(&self) -> impl Iterator<Item = &JournalRecord> {
        let all = self.journals().map(|(_, journal)| journal);
        all.filter(move |journal| !planted(Bug::JournalNotCounted) && self.waiting_in(journal).next().is_some())
    }

    /// The waiting journals that no other target has.
    pub fn journals_only_on(&self, target: TargetId) -> impl Iterator<Item = &JournalRecord> {
        self.waiting_journals().filter(move |journal| journal.on.iter().eq([&target]))
    }

    /// Counts the waiting journals on a target that are on no other target which stays in the zone.
    pub(crate) fn journals_left_on(&self, target: TargetId) -> usize {
        let stays = |id: &TargetId| *id != target && self.is_staying_target(*id);
        let here = self.waiting_journals().filter(|journal| journal.on.contains(&target));
        here.filter(|journal| !journal.on.iter().any(stays)).count()
    }

    /// The copies that a waiting journal lacks, as far as the targets of its sources can take them.
    pub(crate) fn copies_lacking(&self, journal: &JournalRecord) -> usize {
        let lacks = |source: &Source| {
            let targets = || self.usable_of(&source.targets).map(|target| target.id);
            let wanted = self.count_places(targets()).min(self.copies_wanted(source).into());
            wanted.saturating_sub(self.count_places(targets().filter(|id| journal.on.contains(id))))
        };
        self.waiting_in(journal).map(lacks).max().unwrap_or(0)
    }

    /// True if a node still backs a source up, and so compacts its own journals.
    pub fn follows(&self, node: NodeId, source: &Source) -> bool {
        self.readers(source).any(|reader| reader == node)
    }

    /// The checkpoints that journals build on. An offline node keeps using its base, also after a compaction.
    pub fn under_journals(&self) -> BTreeSet<CheckpointId> {
        let mut bases: BTreeSet<(SourceId, CheckpointId)> = BTreeSet::new();
        for (_, journal) in self.journals() {
            for run in journal.runs.iter().filter(|run| self.run_needs_base(journal.node, run)) {
                bases.insert((run.source, run.base));
            }
        }
        if bases.is_empty() || planted(Bug::JournalBaseForgotten) {
            return BTreeSet::new();
        }
        bases.into_iter().filter_map(|(source, base)| self.best_holder_of_base(source, base)).collect()
    }

    /// True if a run has changes that no backup holds, or if its writer may still add some without reporting them.
    fn run_needs_base(&self, writer: NodeId, run: &RunRecord) -> bool {
        let Some(source) = self.sources.get(&run.source) else { return false };
        if run.waits {
            return true;
        }
        self.nodes.len() > 1 && self.follows(writer, source)
    }

    /// The checkpoint to keep for a base: the oldest that holds it, but a forgotten one only if there is no other.
    fn best_holder_of_base(&self, source: SourceId, base: CheckpointId) -> Option<CheckpointId> {
        let is_base = |task: &Task| match &task.base {
            Some(own) => task.source == source && own.id == base,
            None => false,
        };
        let holders = self.history().filter(|checkpoint| checkpoint.tasks.iter().any(is_base));
        let best = holders.min_by_key(|checkpoint| match checkpoint.forgotten {
            None => 0,
            Some(Forgotten { now: false, .. }) => 1,
            Some(Forgotten { now: true, .. }) => 2,
        })?;
        Some(best.id)
    }

    /// Whether the targets that are not `absent` have the sectors of a base.
    pub fn footing(&self, base: &[LayerId], absent: &BTreeSet<TargetId>) -> BaseAvailability {
        let (needed, _) = self.needed_by(base);
        let out_of_reach = &needed - &self.sectors_on(|id| !absent.contains(&id));
        if out_of_reach.is_empty() || planted(Bug::RunWithoutBase) {
            return BaseAvailability::Whole;
        }
        let should_answer = |id: TargetId| self.targets.get(&id).is_some_and(|target| !target.is_swapped());
        if out_of_reach.is_subset(&self.sectors_on(should_answer)) {
            BaseAvailability::Away
        } else {
            BaseAvailability::Lacking
        }
    }

    /// The targets that some responsive node can reach.
    pub fn targets_in_reach(&self, silent_ms: &dyn Fn(NodeId) -> Option<u64>) -> BTreeSet<TargetId> {
        let is_near = |target: &&TargetRecord| target.reached_by.iter().any(|node| silent_ms(*node).is_none());
        self.targets.values().filter(is_near).map(|target| target.id).collect()
    }

    /// The sources whose journals another node can and must compact now. `silent_ms` is `None` for a node that
    /// responds.
    pub fn orphans(&self, silent_ms: &dyn Fn(NodeId) -> Option<u64>) -> BTreeSet<SourceId> {
        let in_reach = self.targets_in_reach(silent_ms);
        let mut orphans = BTreeSet::new();
        for journal in self.waiting_journals().filter(|journal| !journal.on.is_disjoint(&in_reach)) {
            let is_in_danger = !journal.damaged.is_empty() || self.copies_lacking(journal) > 0;
            let has_waited_enough = match silent_ms(journal.node) {
                Some(ms) => ms >= SILENT_MS || is_in_danger,
                None => false,
            };
            let is_writer_absent = has_waited_enough && !planted(Bug::DeadJournalWaits);
            for source in self.waiting_in(journal) {
                let needs_another_device = is_writer_absent || !self.follows(journal.node, source);
                let has_target = self.usable_of(&source.targets).any(|target| in_reach.contains(&target.id));
                if needs_another_device && has_target {
                    orphans.insert(source.id);
                }
            }
        }
        orphans
    }
}

/// The command that records these changes, if there are any.
fn note(records: Vec<(CopyId, JournalRecord)>, gone: Vec<CopyId>, searched: SearchedTargets) -> Option<Command> {
    if records.is_empty() && gone.is_empty() && searched.is_empty() {
        return None;
    }
    Some(Command::Journals { change: JournalChange::Note { records, gone, searched } })
}

/// The command by which a writer reports its `own` journals, if more than their lengths has changed. `is_spent` tells
/// whether a journal that the writer no longer has is not needed on the targets either.
pub fn news(state: &State, me: NodeId, own: JournalRecords, is_spent: &dyn Fn(CopyId) -> bool) -> Option<Command> {
    if state.has_ended_journals(me) {
        return None;
    }
    let mut gone = Vec::new();
    for (id, known) in state.journals() {
        if known.node == me && !own.contains_key(&id) && is_spent(id) {
            gone.push(id);
        }
    }
    let mut changed = Vec::new();
    for (id, mut journal) in own {
        if let Some(known) = state.journal(id) {
            // Only a reading finds damage, and no append repairs it.
            journal.damaged.extend(&known.damaged);
            journal.on.retain(|target| !journal.damaged.contains(target));
            let len = if planted(Bug::EachMomentNoted) { known.len.saturating_add(1) } else { journal.len };
            let differs_only_in_len = journal == JournalRecord { len, ..known.clone() };
            if differs_only_in_len {
                continue;
            }
        }
        changed.push((id, journal));
    }
    note(changed, gone, Vec::new())
}

/// The command that records the journals which a node has `found` on the targets that it has `listed`.
pub fn findings(state: &State, mut found: JournalRecords, listed: &BTreeSet<TargetId>) -> Option<Command> {
    let mut records = Vec::new();
    let mut gone = Vec::new();
    for (id, known) in state.journals() {
        let merged = merged(state, known, found.remove(&id), listed);
        let is_over = merged.on.is_empty() && state.waiting_in(&merged).next().is_none();
        if is_over && !state.takes_records_of(known.node) {
            gone.push(id);
        } else if merged != *known {
            records.push((id, merged));
        }
    }
    found.retain(|_, journal| {
        let is_needed = |run: &RunRecord| {
            run.waits || is_on_newest_base(state, run) || replaces_compaction(state, run, &journal.on)
        };
        let is_needed = journal.runs.iter().any(is_needed);
        is_needed && !state.has_ended_journals(journal.node) && !planted(Bug::UnknownJournalPassed)
    });
    records.extend(found);
    note(records, gone, searched(state, listed))
}

/// The progress of the search for the journals of nodes that left without records.
fn searched(state: &State, listed: &BTreeSet<TargetId>) -> SearchedTargets {
    let mut progress = SearchedTargets::new();
    let Some(zone) = &state.zone else { return progress };
    if planted(Bug::FormerWriterNotEnded) {
        return progress;
    }
    let writers = state.checkpoints.values().flat_map(|c| &c.tasks).filter_map(|task| Some(task.base.as_ref()?.node));
    let has_left = |id: &NodeId| !state.takes_records_of(*id) && !state.has_ended_journals(*id);
    let former_writers: BTreeSet<NodeId> = writers.filter(has_left).collect();
    for writer in former_writers {
        let before = zone.journals.searched.get(&writer).cloned().unwrap_or_default();
        let after = &before | listed;
        // The last target that was still to be searched may have been removed meanwhile.
        let is_complete = state.targets.keys().all(|id| after.contains(id));
        if after != before || is_complete {
            progress.push((writer, after));
        }
    }
    progress
}

fn is_on_newest_base(state: &State, run: &RunRecord) -> bool {
    state.bases(run.source).last().is_some_and(|(_, _, newest)| newest.id == run.base)
}

/// True if one of these targets lacks a compaction of the run, so only the journal restores those recovery points.
fn replaces_compaction(state: &State, run: &RunRecord, targets: &BTreeSet<TargetId>) -> bool {
    let folds = state.history().flat_map(|checkpoint| &checkpoint.folds).filter(|fold| fold.source == run.source);
    let folds = Vec::from_iter(folds.filter(|fold| fold.runs.iter().any(|folded| folded.base == run.base)));
    targets.iter().any(|target| {
        let mut on_target = WholeBackupFinder::target(state, *target);
        folds.iter().any(|fold| !on_target.holds(&fold.layers))
    })
}

/// Updates a `known` record with what was `found` on the `listed` targets. Other targets are assumed to be unchanged.
fn merged(
    state: &State,
    known: &JournalRecord,
    found: Option<JournalRecord>,
    listed: &BTreeSet<TargetId>,
) -> JournalRecord {
    let unlisted = &known.on - listed;
    let mut journal = match found {
        Some(found) if found.len >= known.len || unlisted.is_empty() => found,
        // An unreachable target has more of it.
        _ if !unlisted.is_empty() => JournalRecord { on: BTreeSet::new(), ..known.clone() },
        _ => lost(state, known),
    };
    // If the journal has grown, the unlisted targets are not known to have all of it.
    if journal.len <= known.len {
        journal.on.extend(&unlisted);
    }
    journal.damaged.extend(known.damaged.iter().filter(|target| state.targets.contains_key(target)));
    journal.on.retain(|target| !journal.damaged.contains(target));
    journal.keys.extend(known.keys.iter().cloned());
    // The writer's state directory may have runs on no target yet.
    for run in &known.runs {
        journal.add(RunRecord { waits: false, ..*run });
    }
    if state.has_ended_journals(known.node) {
        journal.len = known.len;
    }
    journal.node = known.node;
    journal
}

/// The record of a journal that no target has any more. Its changes keep waiting, and so are reported as lost, until
/// their source is read again.
fn lost(state: &State, known: &JournalRecord) -> JournalRecord {
    let runs =
        known.runs.iter().map(|run| RunRecord { waits: run.waits && is_on_newest_base(state, run), ..*run }).collect();
    JournalRecord { on: BTreeSet::new(), damaged: known.on.clone(), runs, len: 0, ..known.clone() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples as s;

    fn targets(numbers: &[u8]) -> BTreeSet<TargetId> {
        numbers.iter().map(|n| s::target(*n)).collect()
    }

    fn journal(len: u64, on: &[u8], damaged: &[u8]) -> JournalRecord {
        JournalRecord { node: s::node(), len, on: targets(on), damaged: targets(damaged), ..JournalRecord::default() }
    }

    #[test]
    fn a_journal_is_lost_only_if_all_its_targets_were_listed() {
        let state = s::state_after(&s::begin());
        let known = journal(100, &[1, 2], &[]);
        for (found, listed, expected) in [
            (Some(journal(100, &[1], &[])), targets(&[1]), journal(100, &[1, 2], &[])),
            (Some(journal(150, &[1], &[])), targets(&[1]), journal(150, &[1], &[])),
            (Some(journal(50, &[1], &[])), targets(&[1]), journal(100, &[2], &[])),
            (Some(journal(50, &[1], &[])), targets(&[1, 2]), journal(50, &[1], &[])),
            (None, targets(&[1]), journal(100, &[2], &[])),
            (None, targets(&[1, 2]), journal(0, &[], &[1, 2])),
        ] {
            assert_eq!(merged(&state, &known, found.clone(), &listed), expected, "{found:?} {listed:?}");
        }
    }
}
