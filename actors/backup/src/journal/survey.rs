//! Journals bypass the zone's log, so the state does not know which targets hold changes that no backup has yet. This
//! module reads the journals on the targets, compares them with the zone's records of them
//! (`zoneward_consensus::journals`), and proposes the new records.
//!
//! A journal's file does not show that a target has truncated it at a record boundary. That is found by comparing its
//! length with what the target had confirmed. A copy that only lags, or whose recovery points were compacted meanwhile,
//! must not count as damaged.

use std::collections::{BTreeMap, BTreeSet};

use zoneward_model::commands::Command;
use zoneward_model::records::State;
use zoneward_model::sources::journals::{JournalRecord, JournalRecords, RunRecord, findings};
use zoneward_sectors::ids::{CopyId, LayerId, NodeId, SourceId, TargetId};
use zoneward_sectors::journal::RecoveryPoint;
use zoneward_sectors::keys::owner::OwnerKeys;
use zoneward_sectors::restore::NoReadableCopy;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::clock::now_ms;

use super::files::{JournalSearch, StoredJournal};
use super::spool::LAG_MS;
use super::timeline::{MomentRun, Timeline};
use super::{HOME, is_compacted};

/// Records how far all journals go on the available targets. Returns the other targets.
pub fn record_all(zone: &mut Zone) -> Result<BTreeSet<TargetId>, ZoneError> {
    record(zone, JournalSearch::default(), false)
}

/// Like [`record_all`], for the journals of these nodes and those that have no record. It reads all their copies.
pub fn audit(zone: &mut Zone, writers: &BTreeSet<NodeId>) -> Result<(), ZoneError> {
    let others = zone.state().journals().filter(|(_, journal)| !writers.contains(&journal.node)).map(|(id, _)| id);
    record(zone, JournalSearch { passed: others.collect(), owner: None }, true).map(drop)
}

/// Takes over the journals of a lost zone. The owner's keys open those whose secret is newer than its system data.
pub fn after_recovery(zone: &mut Zone, owner: &OwnerKeys) -> Result<(), ZoneError> {
    record(zone, JournalSearch { owner: Some(owner), ..JournalSearch::default() }, false).map(drop)
}

/// The journals on some targets with their lengths. It costs one request for each target.
pub fn listing(zone: &Zone, targets: &[TargetId]) -> BTreeSet<(TargetId, CopyId, u64)> {
    let mut all = BTreeSet::new();
    for id in targets {
        if let Some(target) = zone.target(*id)
            && let Some(known) = zone.state().targets.get(id)
            && let Ok(listed) = target.journals().lengths(known.alias)
        {
            all.extend(listed.into_iter().map(|(journal, len)| (*id, journal, len)));
        }
    }
    all
}

/// Updates the zone's records of the journals that `search` finds. Returns the targets that could not be listed.
fn record(zone: &mut Zone, search: JournalSearch<'_>, reads_all: bool) -> Result<BTreeSet<TargetId>, ZoneError> {
    if !zone.state().has_moments() {
        return Ok(BTreeSet::new());
    }
    let mut timeline = Timeline::of(zone, &search);
    let mut failures = Vec::new();
    if reads_all {
        timeline.check(zone);
        failures = timeline.failures();
    }
    // Truncated copies must be found first, or the new record would take the shorter length for the truth.
    failures.extend(timeline.find_missing(zone, &search.passed));
    for failure in failures.iter().filter(|failure| failure.damage) {
        tracing::warn!(error = %failure.why, "a journal is damaged");
    }
    let passed = zone.state().journals().filter(|(id, _)| search.passed.contains(id));
    let mut records = timeline.records();
    records.extend(passed.map(|(id, journal)| (id, journal.clone())));
    if let Some(command) = findings(zone.state(), records, &timeline.listed) {
        zone.propose(command)?;
    }
    Ok(zone.state().targets.keys().copied().filter(|id| !timeline.listed.contains(id)).collect())
}

impl Timeline {
    /// True unless the target's journals are known to have no change that `is_meant` selects by its source and time.
    pub(crate) fn may_have_changes(&self, target: TargetId, is_meant: impl Fn(SourceId, u64) -> bool) -> bool {
        let mut on_target = self.journals.iter().filter(|it| it.copies.iter().any(|copy| copy.place == target));
        !self.listed.contains(&target)
            || on_target.any(|journal| {
                let mut changes = journal.moments().filter(|(_, moment)| !moment.parts.is_empty());
                journal.doubt.is_some() || changes.any(|(source, moment)| is_meant(source, moment.at_ms))
            })
    }

    /// Finds the copies with pending changes that their targets have lost or truncated, and marks them as damaged. The
    /// journals in `passed` were not looked for.
    pub fn find_missing(&mut self, zone: &Zone, passed: &BTreeSet<CopyId>) -> Vec<NoReadableCopy> {
        // A record outlives the compaction that lets its journal be deleted, and that may have just happened.
        let now = zone.others_state().unwrap_or_else(|| self.state.clone());
        let mut lacking: BTreeSet<(CopyId, TargetId)> = self.cut_copies(&now).into_iter().collect();
        for (id, known) in self.state.journals().filter(|(id, _)| !passed.contains(id)) {
            if known.runs.iter().any(|run| is_needed(&now, run)) {
                let found = self.journals.iter().find(|journal| journal.id == id);
                lacking.extend(self.short_of_record(known, found).into_iter().map(|target| (id, target)));
            }
        }
        let mut missing = Vec::new();
        for (id, target) in lacking {
            let Some(name) = now.targets.get(&target).map(|target| &target.name) else { continue };
            let mut is_there = false;
            if let Some(journal) = self.journals.iter_mut().find(|journal| journal.id == id) {
                is_there = journal.len_on(target).is_some();
                journal.damaged.insert(target);
            }
            let why = if is_there {
                t!("journal {id} is truncated on {name}")
            } else {
                t!("journal {id} is missing from {name}")
            };
            missing.push(NoReadableCopy { why, damage: true, owner_only: false });
        }
        missing
    }

    /// The listed targets that lack a pending change which they had accepted. The state directory's note shows that at
    /// once. For another node's journal, the zone's record and a longer copy do.
    fn cut_copies(&self, now: &State) -> Vec<(CopyId, TargetId)> {
        let folded = now.folded();
        let waiting = self.waiting_moments();
        let mut cut = Vec::new();
        for journal in &self.journals {
            for target in &self.listed {
                if self.has_lost_a_change(*target, journal, &waiting, &folded) {
                    cut.push((journal.id, *target));
                }
            }
        }
        cut
    }

    /// Whether a target's copy ends before a `waiting` recovery point that it must have had, and that is not `folded`
    /// by now.
    fn has_lost_a_change(
        &self,
        target: TargetId,
        journal: &StoredJournal,
        waiting: &BTreeSet<LayerId>,
        folded: &BTreeMap<LayerId, u32>,
    ) -> bool {
        let actual_len = journal.len_on(target).unwrap_or(0);
        let confirmed_len = self.sent.0.get(&journal.id).and_then(|sent| sent.get(&target)).copied().unwrap_or(0);
        let recorded_len = match self.state.journal(journal.id) {
            Some(known) if known.on.contains(&target) => known.len,
            _ => 0,
        };
        for (place, note) in journal.notes.iter().filter(|(place, _)| place.end > actual_len) {
            let Some(moment) = &note.moment else { continue };
            if !waiting.contains(&moment.id) || is_compacted(folded, moment.run, moment.number) {
                continue;
            }
            let was_confirmed = place.end <= confirmed_len;
            // The zone's record also lists a target that lags a little. So it only proves recovery points older than
            // that lag.
            let was_due =
                place.end <= recorded_len && journal.has_note_after(moment.at_ms.saturating_add(LAG_MS), recorded_len);
            if was_confirmed || was_due {
                return true;
            }
        }
        false
    }

    /// The listed targets that have less of a journal than the zone's record counts on.
    fn short_of_record(&self, known: &JournalRecord, found: Option<&StoredJournal>) -> BTreeSet<TargetId> {
        let len_on = |target: &TargetId| found.and_then(|journal| journal.len_on(*target));
        let mut short = &(&known.on | &known.damaged) & &self.listed;
        // One short copy may only lag. But at least one of them had the recorded length.
        let are_all_cut =
            known.on.is_subset(&self.listed) && known.on.iter().all(|target| len_on(target).unwrap_or(0) < known.len);
        short.retain(|target| {
            let is_gone = len_on(target).is_none();
            let is_cut = are_all_cut && known.on.contains(target);
            is_gone || is_cut
        });
        short
    }

    /// The command that reports damaged copies to the zone, if any were found or are `missing`.
    pub fn damage_report(&self, missing: &[NoReadableCopy]) -> Option<Command> {
        let is_damaged = !missing.is_empty() || self.journals.iter().any(|journal| !journal.damaged.is_empty());
        if is_damaged { findings(&self.state, self.records(), &self.listed) } else { None }
    }

    fn records(&self) -> JournalRecords {
        let waiting = self.waiting_moments();
        self.journals.iter().filter_map(|journal| Some((journal.id, record_of(journal, &waiting)?))).collect()
    }

    /// The readable recovery points with changes that no backup holds.
    fn waiting_moments(&self) -> BTreeSet<LayerId> {
        self.runs.iter().flat_map(|run| self.waiting_in(run)).collect()
    }

    fn waiting_in(&self, run: &MomentRun) -> Vec<LayerId> {
        if self.is_superseded(run) {
            return Vec::new();
        }
        let backed_up_ms = self.state.bases(run.source).last().map_or(0, |(_, _, newest)| newest.end_ms());
        let stay_ms = u64::from(self.state.moments_stay_s()) * 1000;
        let mut waiting = Vec::new();
        for (at, moment) in &run.unfolded {
            if !self.journals[*at].is_readable(moment) {
                break;
            }
            let has_changes = !moment.parts.is_empty();
            // Such a point looks uncompacted because its compaction has expired, while its journal still exists.
            let has_expired = moment.at_ms <= backed_up_ms && now_ms().saturating_sub(moment.at_ms) > stay_ms;
            if has_changes && !has_expired {
                waiting.push(moment.id);
            }
        }
        waiting
    }
}

/// Whether some changes of a source are in no backup, and their journal is damaged on each target that had it.
pub fn has_lost_changes(state: &State, source: SourceId) -> bool {
    let lost = state.journals().filter(|(_, journal)| journal.on.is_empty() && !journal.damaged.is_empty());
    lost.flat_map(|(_, journal)| &journal.runs).any(|run| run.source == source && is_needed(state, run))
}

/// Whether a recorded run has changes that were not compacted since. One on an older base counts until its node reads
/// the source again.
pub(super) fn is_needed(now: &State, run: &RunRecord) -> bool {
    if !run.waits || !now.sources.contains_key(&run.source) {
        return false;
    }
    let folds = now.checkpoints.values().flat_map(|c| &c.folds).filter(|fold| fold.source == run.source);
    let has_compaction = folds.flat_map(|fold| &fold.runs).any(|folded| folded.base == run.base);
    let bases = now.bases(run.source);
    let mut from_own_base = bases.iter().map(|(_, _, base)| base).skip_while(|base| base.id != run.base);
    let Some(own) = from_own_base.next() else { return false };
    // A base that was `taken` from a journal is no new reading.
    let is_read_again = from_own_base.any(|later| later.node == own.node && later.taken.is_none());
    !has_compaction && !is_read_again
}

/// The zone's record of a journal, by its copies on targets. `None` if no copy can be opened.
fn record_of(journal: &StoredJournal, waiting: &BTreeSet<LayerId>) -> Option<JournalRecord> {
    let opened = journal.opened.as_ref()?;
    let copies = || journal.copies.iter().filter(|copy| copy.place != HOME);
    let longest = copies().map(|copy| copy.len).max().unwrap_or(0);
    let len = journal.notes.iter().map(|(place, _)| place.end).rfind(|end| *end <= longest).unwrap_or(0);
    // A copy is complete if it reaches the last pending change. Later recovery points only confirm that nothing
    // changed.
    let has_changes = |moment: &RecoveryPoint| waiting.contains(&moment.id);
    let changes = journal.notes.iter().filter(|(_, note)| note.moment.as_ref().is_some_and(has_changes));
    let needed_len = changes.map(|(place, _)| place.end).rfind(|end| *end <= len).unwrap_or(len);
    let whole = copies().filter(|copy| len > 0 && copy.len >= needed_len).map(|copy| copy.place);
    let damaged: BTreeSet<TargetId> = journal.damaged.iter().copied().filter(|place| *place != HOME).collect();
    let mut on: BTreeSet<TargetId> = whole.collect();
    on.retain(|place| !damaged.contains(place));
    let keys = journal.unwrapped_keys();
    let mut record = JournalRecord { node: opened.device, len, on, damaged, runs: BTreeSet::new(), keys };
    for (source, moment) in journal.moments() {
        record.add(RunRecord { source, base: moment.base, waits: has_changes(moment) });
    }
    Some(record)
}
