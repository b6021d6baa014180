//! A source's recovery points are scattered: older ones are in compactions, newer ones in journals, and a running
//! daemon knows how long the last one has stayed current. This module joins them into runs, and so determines which
//! times can be restored (`docs/dev/journal.md`, "Reading a time").
//!
//! A run has no gap: it begins with number 0, and a point joins only if it follows the last one. A point in a journal
//! counts only if the node that read its base wrote it. Whatever was unreadable is listed in [`Timeline::doubts`].

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use zoneward_model::planning::rotation::WholeBackupFinder;
use zoneward_model::records::{Checkpoint, State, Task};
use zoneward_model::sources::continuous::{CompactedRun, RecoveryPointBase, TimeSpan};
use zoneward_sectors::ids::{CheckpointId, LayerId, NodeId, SourceId, TargetId};
use zoneward_sectors::journal::RecoveryPoint;
use zoneward_sectors::restore::NoReadableCopy;
use zoneward_zone::Zone;
use zoneward_zone::follow_status::FollowStatus;

use super::deleted;
use super::files::{JournalSearch, StoredJournal, gather};
use super::spool::SentLengths;

/// Consecutive recovery points, from the first on a base.
pub struct MomentRun {
    pub source: SourceId,
    pub base: RecoveryPointBase,
    /// The base's catalog.
    pub layers: Vec<LayerId>,
    /// The description of all its recovery points.
    pub whole: CompactedRun,
    /// The catalogs with its first recovery points.
    pub folds: Vec<Vec<LayerId>>,
    /// The further recovery points, each with its journal's index.
    pub unfolded: Vec<(usize, RecoveryPoint)>,
}

impl MomentRun {
    /// Whether the clock went back between the last change of this run and the reading of a `later` base. The change
    /// then only seems to be the newer one.
    fn is_dated_ahead_of(&self, later: &RecoveryPointBase) -> bool {
        let has_gone_back = later.taken.is_none() && later.read_ms < self.base.read_ms;
        has_gone_back && self.whole.changed_ms >= self.base.read_ms
    }
}

pub(crate) fn described(m: &RecoveryPoint) -> CompactedRun {
    CompactedRun {
        run: m.run,
        base: m.base,
        rank: m.rank,
        first: m.number,
        next: m.number.saturating_add(1),
        last: m.id,
        changed_ms: if m.parts.is_empty() { 0 } else { m.at_ms },
        spans: vec![TimeSpan { from_ms: m.from_ms, until_ms: m.at_ms }],
    }
}

/// Adds the description of the following recovery points.
pub(crate) fn extend(run: &mut CompactedRun, more: &CompactedRun) {
    run.next = more.next;
    run.last = more.last;
    if more.changed_ms > 0 {
        run.changed_ms = more.changed_ms;
    }
    for span in &more.spans {
        // A span with the same start is the last one, grown longer.
        run.spans.pop_if(|last| last.from_ms == span.from_ms);
        run.spans.push(*span);
    }
}

/// Sorts spans, and joins those that touch.
pub fn joined(mut all: Vec<TimeSpan>) -> Vec<TimeSpan> {
    all.sort_unstable();
    all.dedup_by(|next, span| {
        let touches = next.from_ms <= span.until_ms;
        if touches {
            span.until_ms = span.until_ms.max(next.until_ms);
        }
        touches
    });
    all
}

/// All recovery points readable from here.
#[derive(Default)]
pub struct Timeline {
    pub(super) state: Arc<State>,
    pub(super) journals: Vec<StoredJournal>,
    /// For each source by base, then by rank.
    pub(super) runs: Vec<MomentRun>,
    /// Why further, unreadable recovery points may exist.
    pub doubts: Vec<NoReadableCopy>,
    /// The doubts about recovery points missing before a journal. They depend on the state.
    holes: Vec<NoReadableCopy>,
    /// How long the daemon knew the last recovery points to be current, by id.
    marks: Vec<(LayerId, TimeSpan)>,
    /// For a reader: the targets that it can read. A journal then stands in for a compaction that they lack. A writer
    /// must not do that, or it would compact those points twice.
    available: Option<BTreeSet<TargetId>>,
    /// The targets of which all journals were seen.
    pub(super) listed: BTreeSet<TargetId>,
    /// The lengths that the targets had confirmed to this node before they were listed.
    pub(super) sent: SentLengths,
}

impl std::fmt::Debug for Timeline {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Timeline({} runs)", self.runs.len())
    }
}

impl Timeline {
    /// Lists the journals of all available targets, and reads those that the state directory lacks. A zone without
    /// recovery points queries nothing.
    pub fn read(zone: &Zone) -> Self {
        // The marks come first, so that their recovery points are in the journals.
        if zone.state().has_moments() {
            let available = zone.targets().keys().copied().collect();
            Self::gathered(zone, &zone.following(), &JournalSearch::default(), Some(available))
        } else {
            Self { state: zone.shared_state(), ..Self::default() }
        }
    }

    pub(crate) fn with_marks(zone: &Zone, following: &[FollowStatus]) -> Self {
        Self::gathered(zone, following, &JournalSearch::default(), None)
    }

    fn apply_marks(&mut self) {
        for (moment, span) in &self.marks {
            let marked = self.runs.iter_mut().find(|run| run.whole.last == *moment);
            if let Some(run) = marked
                && let Some(last_span) = run.whole.spans.last_mut()
            {
                *last_span = *span;
            }
        }
    }

    pub(super) fn of(zone: &Zone, search: &JournalSearch<'_>) -> Self {
        Self::gathered(zone, &[], search, None)
    }

    fn gathered(
        zone: &Zone,
        following: &[FollowStatus],
        search: &JournalSearch<'_>,
        available: Option<BTreeSet<TargetId>>,
    ) -> Self {
        let marks =
            following.iter().filter_map(|following| following.mark).map(|mark| (mark.moment, mark.span)).collect();
        let sent = SentLengths::load(zone.home.dir());
        let (journals, mut doubts, listed) = gather(zone, search);
        doubts.extend(journals.iter().filter_map(|journal| journal.doubt.clone()));
        let mut timeline = Self { journals, doubts, marks, available, listed, sent, ..Self::default() };
        timeline.join_to(zone.shared_state());
        timeline
    }

    /// Joins the journals that were read to this state's compactions and bases.
    fn join_to(&mut self, state: Arc<State>) {
        self.doubts.retain(|doubt| !self.holes.contains(doubt));
        let mut holes = Vec::new();
        let available = self.available.as_ref();
        let sources = state.sources.keys().chain(state.former.keys());
        self.runs =
            sources.flat_map(|source| runs_of(&state, &self.journals, *source, available, &mut holes)).collect();
        self.doubts.extend(holes.iter().cloned());
        self.holes = holes;
        self.state = state;
        self.apply_marks();
    }

    /// Advances to the zone's newest state, if a backup has compacted recovery points meanwhile. Their journals may
    /// have been deleted before they were listed. A state fetched after the listing has their compactions, so nothing
    /// is reread. Returns whether it has advanced: from then on, only a handle on [`Self::state`] can read its runs.
    pub fn catch_up(&mut self, zone: &Zone) -> bool {
        let Some(newer) = deleted::state_after_compaction(zone, &self.state) else { return false };
        self.join_to(newer);
        true
    }

    /// The state with its runs' bases and compactions.
    pub fn state(&self) -> &Arc<State> {
        &self.state
    }

    /// The runs of a source, the newest last.
    pub fn runs(&self, source: SourceId) -> impl DoubleEndedIterator<Item = &MomentRun> {
        self.runs.iter().filter(move |run| run.source == source)
    }

    /// The run with a source's newest state, if its `newest` base lacks that. A run on an older base continues during a
    /// backup, or while its node is offline.
    pub fn newest_run(&self, source: SourceId, newest: &RecoveryPointBase) -> Option<&MomentRun> {
        let last = self.runs(source).next_back()?;
        if last.base.id == newest.id {
            return Some(last);
        }
        let has_gone_beyond = last.base.node == newest.node && newest.is_behind(&last.whole);
        if has_gone_beyond && !last.is_dated_ahead_of(newest) { Some(last) } else { None }
    }

    /// Whether a run covers this time only because its node had not learned that the source had moved to another.
    pub fn is_stray(&self, run: &MomentRun, at_ms: u64) -> bool {
        let has_one_device = self.state.source_ever(run.source).is_some_and(|source| source.nodes.len() == 1);
        has_one_device && self.bases_from(run).iter().any(|base| base.node != run.base.node && base.read_ms <= at_ms)
    }

    /// A run's own base, and then the later ones of its source.
    fn bases_from(&self, run: &MomentRun) -> Vec<RecoveryPointBase> {
        let all = self.state.bases(run.source).into_iter().map(|(_, _, base)| base);
        all.skip_while(|base| base.id != run.base.id).collect()
    }

    /// The times that later runs of other nodes cover. Such a time restores those, and never this run.
    pub fn taken_from(&self, run: &MomentRun) -> Vec<TimeSpan> {
        let later = self.runs(run.source).skip_while(|other| other.whole.run != run.whole.run);
        let of_others = later.filter(|other| other.base.node != run.base.node);
        joined(of_others.flat_map(|other| other.whole.spans.clone()).collect())
    }

    /// The covered times of a source, in order. There is a gap between any two.
    pub fn covered(&self, source: SourceId) -> Vec<TimeSpan> {
        covered_by(&self.state, source, self.runs(source))
    }

    /// Whether a later base of a database has all of a run's log, alone or with its own recovery points.
    pub(crate) fn is_superseded(&self, run: &MomentRun) -> bool {
        let is_database = run.base.log.is_some();
        if !is_database {
            return false;
        }
        let Some(own) = run.whole.spans.last() else { return false };
        let includes_own = |span: &TimeSpan| span.from_ms == own.from_ms && span.until_ms >= own.until_ms;
        for later in self.bases_from(run).iter().skip(1) {
            let its_runs = self.runs(run.source).filter(|other| other.base.id == later.id);
            if its_runs.flat_map(|other| &other.whole.spans).chain(&later.log).any(includes_own) {
                return true;
            }
        }
        false
    }

    /// Reads every copy of every journal to its end, for [`Self::failures`].
    pub fn check(&mut self, zone: &Zone) {
        for journal in &mut self.journals {
            journal.check();
        }
        deleted::forget_copies(zone, &mut self.journals);
    }

    /// The doubts, and all that a [check](Self::check) has found.
    pub fn failures(&self) -> Vec<NoReadableCopy> {
        let of_copies = self.journals.iter().flat_map(|journal| &journal.failures).map(|(_, why)| why);
        let mut all: Vec<NoReadableCopy> = of_copies.chain(&self.doubts).cloned().collect();
        all.sort_by(|a, b| a.why.cmp(&b.why));
        all.dedup();
        all
    }
}

/// The times of a source that checkpoints cover, without any journal.
pub fn stored_times(state: &State, source: SourceId) -> Vec<TimeSpan> {
    covered_by(state, source, runs_of(state, &[], source, None, &mut Vec::new()).iter())
}

/// A time whose backup has lost a sector is not covered.
fn covered_by<'r>(state: &State, source: SourceId, runs: impl Iterator<Item = &'r MomentRun>) -> Vec<TimeSpan> {
    let gone = state.gone();
    let is_whole = |chain: &Vec<LayerId>| gone.is_empty() || state.needed_by(chain).0.is_disjoint(&gone);
    let bases = state.bases(source).into_iter().filter(|(_, task, _)| is_whole(&task.layers));
    let runs = runs.filter(|run| is_whole(&run.layers) && run.folds.iter().all(is_whole));
    joined(runs.flat_map(|run| run.whole.spans.clone()).chain(bases.filter_map(|(_, _, base)| base.log)).collect())
}

/// One source's runs, while their recovery points are gathered.
struct RunJoiner<'s> {
    source: SourceId,
    /// Oldest first.
    bases: Vec<(&'s Checkpoint, &'s Task, RecoveryPointBase)>,
    base_positions: HashMap<CheckpointId, usize>,
    /// By the position of the base, the rank, and the run's id.
    runs: BTreeMap<(usize, u64, LayerId), MomentRun>,
}

impl<'s> RunJoiner<'s> {
    fn new(state: &'s State, source: SourceId) -> Self {
        let bases = state.bases(source);
        let base_positions = bases.iter().enumerate().map(|(at, (_, _, base))| (base.id, at)).collect();
        Self { source, bases, base_positions, runs: BTreeMap::new() }
    }

    /// Whether a recovery point builds on a known base that this node has read.
    fn is_on_base_of(&self, moment: &RecoveryPoint, device: NodeId) -> bool {
        let Some(at) = self.base_positions.get(&moment.base) else { return false };
        let (_, _, base) = &self.bases[*at];
        base.node == device
    }

    /// Adds recovery points if they begin or continue a run, and returns that run. `after` is the point that they claim
    /// to follow, if any.
    fn join(&mut self, more: &CompactedRun, after: Option<LayerId>) -> Option<&mut MomentRun> {
        let base_at = *self.base_positions.get(&more.base)?;
        match self.runs.entry((base_at, more.rank, more.run)) {
            Entry::Occupied(entry) => {
                let run = entry.into_mut();
                let follows_another = after.is_some_and(|id| id != run.whole.last);
                if more.first != run.whole.next || follows_another {
                    return None;
                }
                extend(&mut run.whole, more);
                Some(run)
            }
            Entry::Vacant(entry) => {
                if more.first != 0 {
                    return None;
                }
                let (_, task, base) = self.bases[base_at];
                Some(entry.insert(MomentRun {
                    source: self.source,
                    base,
                    layers: task.layers.clone(),
                    whole: more.clone(),
                    folds: Vec::new(),
                    unfolded: Vec::new(),
                }))
            }
        }
    }

    /// Whether recovery points are missing before this one. Only the newest base counts: the first points on an older
    /// one may have been forgotten, or be in a later base.
    fn follows_a_hole(&self, moment: &RecoveryPoint) -> bool {
        let Some((_, _, newest)) = self.bases.last() else { return false };
        if newest.id != moment.base {
            return false;
        }
        let run = self.runs.get(&(self.bases.len() - 1, moment.rank, moment.run));
        let next_number = run.map_or(0, |run| run.whole.next);
        moment.number > next_number
    }
}

/// Joins a source's compacted recovery points, and then those in journals. A gap before the latter is added to
/// `doubts`.
fn runs_of(
    state: &State,
    journals: &[StoredJournal],
    source: SourceId,
    available: Option<&BTreeSet<TargetId>>,
    doubts: &mut Vec<NoReadableCopy>,
) -> Vec<MomentRun> {
    let mut joiner = RunJoiner::new(state, source);
    // A target that never got a compaction has kept the journal.
    let is_in_journal = |folded: &CompactedRun| {
        let mut moments = journals.iter().flat_map(StoredJournal::moments);
        moments.any(|(_, moment)| moment.run == folded.run && moment.number == folded.first)
    };
    let mut within = available.map(|targets| WholeBackupFinder::on(state, |id| targets.contains(&id)));
    for fold in state.history().flat_map(|c| &c.folds).filter(|fold| fold.source == source) {
        let is_out_of_reach = within.as_mut().is_some_and(|within| !within.holds(&fold.layers));
        for more in &fold.runs {
            if is_out_of_reach && is_in_journal(more) {
                continue;
            }
            if let Some(run) = joiner.join(more, None) {
                run.folds.push(fold.layers.clone());
            }
        }
    }
    let mut moments = Vec::new();
    for (at, journal) in journals.iter().enumerate() {
        let Some(writer) = journal.writer() else { continue };
        for (of_source, moment) in journal.moments() {
            if of_source == source && joiner.is_on_base_of(moment, writer) {
                moments.push((at, moment));
            }
        }
    }
    moments.sort_by_key(|(_, moment)| moment.number);
    let mut after_hole = None;
    for (at, moment) in moments {
        if let Some(run) = joiner.join(&described(moment), moment.after) {
            run.unfolded.push((at, moment.clone()));
        } else if after_hole.is_none() && joiner.follows_a_hole(moment) {
            after_hole = Some(journals[at].id);
        }
    }
    if let Some(id) = after_hole {
        let why = t!("journal {id} depends on earlier records that are unreachable");
        doubts.push(NoReadableCopy { why, damage: false, owner_only: false });
    }
    joiner.runs.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(node: u8, from_ms: u64, until_ms: u64) -> MomentRun {
        let base = RecoveryPointBase {
            id: CheckpointId::random(),
            node: NodeId([node; 16]),
            read_ms: from_ms,
            log: None,
            taken: None,
        };
        let id = LayerId::random();
        let spans = vec![TimeSpan { from_ms, until_ms }];
        let whole = CompactedRun { run: id, base: base.id, rank: 0, first: 0, next: 1, last: id, changed_ms: 0, spans };
        MomentRun {
            source: SourceId([1; 16]),
            base,
            layers: Vec::new(),
            whole,
            folds: Vec::new(),
            unfolded: Vec::new(),
        }
    }

    #[test]
    fn only_later_runs_of_other_devices_take_times_from_a_run() {
        let runs = vec![run(2, 0, 20), run(1, 10, 90), run(1, 30, 40), run(2, 50, 60), run(2, 60, 70)];
        let timeline = Timeline { runs, ..Timeline::default() };
        assert_eq!(timeline.taken_from(&timeline.runs[1]), [TimeSpan { from_ms: 50, until_ms: 70 }]);
        assert_eq!(timeline.taken_from(&timeline.runs[3]), []);
    }
}
