//! The zone's records of journals (`docs/dev/journal.md`). Pure.
//!
//! A record says which backups a journal builds on, which targets have it, and whether it holds changes that no backup
//! has. Its writer keeps it current ([`news`]). Without the writer, any device looks at the targets ([`findings`]), and
//! folds what waits there ([`State::orphans`]). The log hears of no single moment.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use zoneward_base::ids::{CheckpointId, CopyId, LayerId, NodeId, SourceId, TargetId};

use crate::command::Command;
use crate::continuous::{RunEnd, Span};
use crate::model::{Checkpoint, Source, State, Target};
use crate::planted::{Bug, planted};

/// The feature level of these records.
pub const LEVEL: u32 = 4;
/// Records in a zone. Seven devices keep less than 200 journals.
pub const RECORDS_MAX: usize = 1000;
/// Runs in one record.
pub const RUNS_MAX: usize = 4096;
/// The journals of a device that is silent for so long are folded by another one, ms. It would have folded them by then.
pub const SILENT_MS: u64 = 3_600_000;

pub type Records = BTreeMap<CopyId, Journal>;
/// Devices, each with all targets on which its journals were looked for.
pub type Searched = Vec<(NodeId, BTreeSet<TargetId>)>;

/// All that a zone knows of journals.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Journals {
    pub records: Records,
    /// Devices that have left. Their journals count only as far as the records go.
    pub ended: BTreeSet<NodeId>,
    /// For each device that left without records: the targets on which its journals were looked for. Disks in turns are
    /// never there together.
    pub searched: BTreeMap<NodeId, BTreeSet<TargetId>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Journal {
    /// The writer.
    pub node: NodeId,
    /// Its bytes when the record was made.
    pub len: u64,
    /// The targets that have all of it.
    pub on: BTreeSet<TargetId>,
    /// The targets whose copy is wrong or gone.
    pub damaged: BTreeSet<TargetId>,
    pub runs: BTreeSet<Run>,
    /// The data keys of copies whose secret the zone has lost in a recovery, sealed to the zone; base64.
    pub keys: BTreeSet<String>,
}

/// The moments that a journal has on one base.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Run {
    pub source: SourceId,
    pub base: CheckpointId,
    /// It has changes that no backup holds.
    pub waits: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum Change {
    /// Puts and removes records. The journals of a device that left without records end once all targets are `searched`.
    Note { records: Vec<(CopyId, Journal)>, gone: Vec<CopyId>, searched: Searched },
    /// Begins a checkpoint that any device makes of the journals of these sources.
    Fold { checkpoint: CheckpointId, sources: Vec<SourceId> },
    /// Makes a moment the source's content in that checkpoint: a base, with one more layer.
    Take { checkpoint: CheckpointId, source: SourceId, end: RunEnd, layer: LayerId, at_ms: u64, log: Option<Span> },
}

/// Where the sectors of a base are, as one device sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Footing {
    Whole,
    /// Some are only on a target that should answer.
    Away,
    /// Some are lost, or only on a disk that is not due back. Moments need a new base.
    Lacking,
}

impl Journals {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl Journal {
    /// Adds a run. Several on one base are one entry.
    pub fn add(&mut self, run: Run) {
        let waited = self.runs.remove(&Run { waits: true, ..run });
        self.runs.remove(&Run { waits: false, ..run });
        self.runs.insert(Run { waits: run.waits || waited, ..run });
    }
}

impl Checkpoint {
    /// True while a device makes it of the journals of others.
    pub fn is_of_journals(&self) -> bool {
        self.rewrite.as_ref().is_some_and(|rewrite| rewrite.of_journals)
    }
}

impl State {
    pub fn knows_journals(&self) -> bool {
        self.feature_level() >= LEVEL
    }

    /// The command by which a zone with a continuous source or a database rises. All devices must speak its level.
    pub fn own_upgrade(&self) -> Option<Command> {
        let has_use = self.sources.values().any(|source| source.continuous || source.is_database());
        (has_use && !self.knows_journals()).then(|| self.upgrade(LEVEL))
    }

    pub fn journals(&self) -> impl Iterator<Item = (CopyId, &Journal)> {
        self.zone.iter().flat_map(|zone| &zone.journals.records).map(|(id, journal)| (*id, journal))
    }

    pub fn journal(&self, id: CopyId) -> Option<&Journal> {
        self.zone.as_ref()?.journals.records.get(&id)
    }

    pub fn has_ended_journals(&self, writer: NodeId) -> bool {
        self.zone.as_ref().is_some_and(|zone| zone.journals.ended.contains(&writer))
    }

    /// The bytes of a journal that count. A device that has left may still write, and its clock may lie.
    pub fn counted_len(&self, id: CopyId, writer: NodeId) -> u64 {
        if !self.has_ended_journals(writer) || planted(Bug::RemovedWriterCounts) {
            return u64::MAX;
        }
        self.journal(id).filter(|journal| journal.node == writer).map_or(0, |journal| journal.len)
    }

    /// The sources for which a journal has changes that no backup holds.
    pub fn waiting_in<'a>(&'a self, journal: &'a Journal) -> impl Iterator<Item = &'a Source> {
        let has_base = |run: &&Run| {
            let mut bases = self.history().rev().filter_map(|c| c.task(run.source)?.base.as_deref());
            bases.any(|base| base.id == run.base)
        };
        journal.runs.iter().filter(|run| run.waits).filter(has_base).filter_map(|run| self.sources.get(&run.source))
    }

    /// The journals with changes that no backup holds.
    pub fn waiting_journals(&self) -> impl Iterator<Item = &Journal> {
        let all = self.journals().map(|(_, journal)| journal).filter(|_| !planted(Bug::JournalNotCounted));
        all.filter(|journal| self.waiting_in(journal).next().is_some())
    }

    /// The waiting journals that no other target has.
    pub fn journals_only_on(&self, target: TargetId) -> impl Iterator<Item = &Journal> {
        self.waiting_journals().filter(move |journal| journal.on.iter().eq([&target]))
    }

    /// The waiting journals of a target that no target has which stays.
    pub(crate) fn journals_left_on(&self, target: TargetId) -> usize {
        let stays = |id: &TargetId| *id != target && self.targets.get(id).is_some_and(|t| !t.leaving);
        self.waiting_journals().filter(|j| j.on.contains(&target) && !j.on.iter().any(stays)).count()
    }

    /// The copies that a waiting journal lacks, as far as the targets of its sources can take them.
    pub(crate) fn copies_lacking(&self, journal: &Journal) -> usize {
        let lacks = |source: &Source| {
            let targets = || self.usable_of(&source.targets).map(|target| target.id);
            let wanted = self.count_places(targets()).min(self.copies_wanted(source).into());
            wanted.saturating_sub(self.count_places(targets().filter(|id| journal.on.contains(id))))
        };
        self.waiting_in(journal).map(lacks).max().unwrap_or(0)
    }

    /// True if a device still backs a source up, so that it folds its own journals.
    pub fn follows(&self, node: NodeId, source: &Source) -> bool {
        self.readers(source).any(|reader| reader == node)
    }

    /// The checkpoints that journals build on. A device that is away goes on with its base, also after a fold.
    pub fn under_journals(&self) -> BTreeSet<CheckpointId> {
        let is_needed = |journal: &Journal, run: &Run| {
            let may_go_on = |source: &Source| self.nodes.len() > 1 && self.follows(journal.node, source);
            self.sources.get(&run.source).is_some_and(|source| run.waits || may_go_on(source))
        };
        let runs = self.journals().flat_map(|(_, j)| j.runs.iter().filter(move |run| is_needed(j, run)));
        let bases: BTreeSet<_> = runs.map(|run| (run.source, run.base)).collect();
        if bases.is_empty() || planted(Bug::JournalBaseForgotten) {
            return BTreeSet::new();
        }
        let holder = |(source, base): (SourceId, CheckpointId)| {
            let has = |c: &&Checkpoint| {
                c.tasks.iter().any(|task| task.source == source && task.base.as_ref().is_some_and(|b| b.id == base))
            };
            self.history().filter(has).min_by_key(|c| c.forgotten.map(|mark| mark.now)).map(|c| c.id)
        };
        bases.into_iter().filter_map(holder).collect()
    }

    /// Whether the targets at hand have the sectors of a base.
    pub fn footing(&self, base: &[LayerId], absent: &BTreeSet<TargetId>) -> Footing {
        let far = &self.needed_by(base).0 - &self.sectors_on(|id| !absent.contains(&id));
        if far.is_empty() || planted(Bug::RunWithoutBase) {
            return Footing::Whole;
        }
        let should_answer = |id| self.targets.get(&id).is_some_and(|target: &Target| !target.is_swapped());
        if far.is_subset(&self.sectors_on(should_answer)) { Footing::Away } else { Footing::Lacking }
    }

    /// The targets that a device reaches which is not silent.
    pub fn targets_in_reach(&self, silent_ms: &dyn Fn(NodeId) -> Option<u64>) -> BTreeSet<TargetId> {
        let is_near = |target: &&Target| target.reached_by.iter().any(|node| silent_ms(*node).is_none());
        self.targets.values().filter(is_near).map(|target| target.id).collect()
    }

    /// The sources whose journals another device can and has to fold now. `silent_ms` is `None` for a device that is heard.
    pub fn orphans(&self, silent_ms: &dyn Fn(NodeId) -> Option<u64>) -> BTreeSet<SourceId> {
        let near = self.targets_in_reach(silent_ms);
        let has_place = |source: &&Source| self.usable_of(&source.targets).any(|target| near.contains(&target.id));
        let mut all = BTreeSet::new();
        for journal in self.waiting_journals().filter(|journal| !journal.on.is_disjoint(&near)) {
            let is_in_danger = !journal.damaged.is_empty() || self.copies_lacking(journal) > 0;
            let is_left = silent_ms(journal.node).is_some_and(|ms| ms >= SILENT_MS || is_in_danger);
            let is_left = is_left && !planted(Bug::DeadJournalWaits);
            let sources = self.waiting_in(journal).filter(|source| is_left || !self.follows(journal.node, source));
            all.extend(sources.filter(has_place).map(|source| source.id));
        }
        all
    }
}

fn note(records: Vec<(CopyId, Journal)>, gone: Vec<CopyId>, searched: Searched) -> Option<Command> {
    let has_news = !(records.is_empty() && gone.is_empty() && searched.is_empty());
    has_news.then_some(Command::Journals { change: Change::Note { records, gone, searched } })
}

/// The command by which a writer tells of the journals in its home, if the zone lacks anything but their lengths.
/// `is_spent` says that one which the home lacks is not needed on the targets either.
pub fn news(state: &State, me: NodeId, own: Records, is_spent: &dyn Fn(CopyId) -> bool) -> Option<Command> {
    if !state.knows_journals() || state.has_ended_journals(me) {
        return None;
    }
    let is_gone = |(id, known): &(CopyId, &Journal)| known.node == me && !own.contains_key(id) && is_spent(*id);
    let gone = state.journals().filter(is_gone).map(|(id, _)| id).collect();
    let changed = own.into_iter().filter_map(|(id, mut journal)| {
        let Some(known) = state.journal(id) else { return Some((id, journal)) };
        // Only a reading finds damage, and no append mends it.
        journal.damaged.extend(&known.damaged);
        journal.on.retain(|target| !journal.damaged.contains(target));
        let len = if planted(Bug::EachMomentNoted) { known.len.saturating_add(1) } else { journal.len };
        let is_known = journal == Journal { len, ..known.clone() };
        (!is_known).then_some((id, journal))
    });
    note(changed.collect(), gone, Vec::new())
}

/// The command that records the journals which a device has `found` on the targets that it has `listed`.
pub fn findings(state: &State, mut found: Records, listed: &BTreeSet<TargetId>) -> Option<Command> {
    if !state.knows_journals() {
        return None;
    }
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
    let is_last_base = |run: &Run| state.bases(run.source).last().is_some_and(|last| last.2.id == run.base);
    found.retain(|_, journal| {
        let is_needed = journal.runs.iter().any(|run| run.waits || is_last_base(run));
        is_needed && !state.has_ended_journals(journal.node) && !planted(Bug::UnknownJournalPassed)
    });
    records.extend(found);
    note(records, gone, searched(state, listed))
}

/// The progress of the search for the journals of devices that left without records.
fn searched(state: &State, listed: &BTreeSet<TargetId>) -> Searched {
    let writers = state.checkpoints.values().flat_map(|c| &c.tasks).filter_map(|task| Some(task.base.as_ref()?.node));
    let has_left = |id: &NodeId| !state.takes_records_of(*id) && !state.has_ended_journals(*id);
    let former: BTreeSet<NodeId> = writers.filter(has_left).filter(|_| !planted(Bug::FormerWriterNotEnded)).collect();
    let progress = |writer| {
        let before = state.zone.as_ref()?.journals.searched.get(&writer).cloned().unwrap_or_default();
        let all = &before | listed;
        // The last target may have been removed meanwhile.
        (all != before || state.targets.keys().all(|id| all.contains(id))).then_some((writer, all))
    };
    former.into_iter().filter_map(progress).collect()
}

/// A known record after a look at some targets. What the others have is not known to have changed.
fn merged(state: &State, known: &Journal, found: Option<Journal>, listed: &BTreeSet<TargetId>) -> Journal {
    let unseen = &known.on - listed;
    let mut journal = match found {
        Some(found) if found.len >= known.len || unseen.is_empty() => found,
        // A target that is away has more of it.
        _ if !unseen.is_empty() => Journal { on: BTreeSet::new(), ..known.clone() },
        _ => {
            // Its changes are lost. That is told until the source is read again.
            let is_last = |run: &Run| state.bases(run.source).last().is_some_and(|last| last.2.id == run.base);
            let runs = known.runs.iter().map(|run| Run { waits: run.waits && is_last(run), ..*run }).collect();
            Journal { on: BTreeSet::new(), damaged: known.on.clone(), runs, len: 0, ..known.clone() }
        }
    };
    journal.on.extend(unseen.iter().filter(|_| journal.len <= known.len));
    journal.damaged.extend(known.damaged.iter().filter(|target| state.targets.contains_key(target)));
    journal.on.retain(|target| !journal.damaged.contains(target));
    journal.keys.extend(known.keys.iter().cloned());
    // The writer's home may have runs that no target has yet.
    known.runs.iter().for_each(|run| journal.add(Run { waits: false, ..*run }));
    let len = if state.has_ended_journals(known.node) { known.len } else { journal.len };
    Journal { node: known.node, len, ..journal }
}
