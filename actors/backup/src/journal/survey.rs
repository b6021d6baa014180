//! Looks at the journals on the targets, and tells the zone of them (`zoneward_consensus::journals`).

use std::collections::BTreeSet;

use zoneward_consensus::command::Command;
use zoneward_consensus::journals::{Journal as Record, Records, Run as RunRecord, findings};
use zoneward_consensus::model::State;
use zoneward_sectors::ids::{CopyId, LayerId, NodeId, SourceId, TargetId};
use zoneward_sectors::journal::{Moment, Note, Place};
use zoneward_sectors::owner::OwnerKeys;
use zoneward_sectors::restore::NoCopy;
use zoneward_zone::Zone;
use zoneward_zone::clock::now_ms;
use zoneward_zone::errors::ZoneError;

use super::HOME;
use super::files::{Journal, Search};
use super::spool::LAG_MS;
use super::timeline::{Run, Timeline};

/// From this feature level on, the length in a writer's record is one that a target has confirmed.
const CONFIRMED_LEN_LEVEL: u32 = 5;

/// Records how far all journals go on the targets at hand. Returns the other targets.
pub fn record_all(zone: &mut Zone) -> Result<BTreeSet<TargetId>, ZoneError> {
    record(zone, Search::default(), false)
}

/// Like [`record_all`], for the journals of these devices and those that have no record. It reads all their copies.
pub fn audit(zone: &mut Zone, writers: &BTreeSet<NodeId>) -> Result<(), ZoneError> {
    let others = zone.state().journals().filter(|(_, journal)| !writers.contains(&journal.node)).map(|(id, _)| id);
    record(zone, Search { passed: others.collect(), owner: None }, true).map(drop)
}

/// Takes over the journals of a lost zone. The owner's keys open those whose secret is newer than its system data.
pub fn after_recovery(zone: &mut Zone, owner: &OwnerKeys) -> Result<(), ZoneError> {
    zone.state().own_upgrade().into_iter().try_for_each(|command| zone.propose(command))?;
    record(zone, Search { owner: Some(owner), ..Search::default() }, false).map(drop)
}

/// The journals on some targets with their lengths. It costs one request for each target.
pub fn listing(zone: &Zone, targets: &[TargetId]) -> BTreeSet<(TargetId, CopyId, u64)> {
    let list = |id: &TargetId| zone.target(*id)?.list_journals(zone.state().targets.get(id)?.alias).ok();
    let of =
        |id: &TargetId| list(id).into_iter().flatten().map(|(journal, len)| (*id, journal, len)).collect::<Vec<_>>();
    targets.iter().flat_map(of).collect()
}

fn record(zone: &mut Zone, search: Search<'_>, reads_all: bool) -> Result<BTreeSet<TargetId>, ZoneError> {
    if !zone.state().knows_journals() || !zone.state().has_moments() {
        return Ok(BTreeSet::new());
    }
    let mut timeline = Timeline::of(zone, &search);
    let mut failures = if reads_all { timeline.check() } else { Vec::new() };
    // The new record would take the shorter length for the truth.
    failures.extend(timeline.find_missing(zone, &search.passed));
    for failure in failures.iter().filter(|failure| failure.damage) {
        tracing::warn!(error = failure.why, "a journal is damaged");
    }
    let passed = zone.state().journals().filter(|(id, _)| search.passed.contains(id));
    let mut records = timeline.records();
    records.extend(passed.map(|(id, journal)| (id, journal.clone())));
    findings(zone.state(), records, &timeline.listed).into_iter().try_for_each(|command| zone.propose(command))?;
    Ok(zone.state().targets.keys().copied().filter(|id| !timeline.listed.contains(id)).collect())
}

impl Timeline {
    /// Finds the copies with waiting changes that their targets have lost or cut. `passed` were not looked for.
    pub fn find_missing(&mut self, zone: &Zone, passed: &BTreeSet<CopyId>) -> Vec<NoCopy> {
        // A record outlives the fold that lets its journal be deleted, and that fold may have come a moment ago.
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
                format!("journal {id} has lost its end on {name}")
            } else {
                format!("journal {id} is gone from {name}")
            };
            missing.push(NoCopy { why, damage: true, owner_only: false });
        }
        missing
    }

    /// The listed targets that lack a waiting change which they had taken. The home's note tells that at once. For another
    /// device's journal, the zone's record and a longer copy do.
    fn cut_copies(&self, now: &State) -> Vec<(CopyId, TargetId)> {
        let folded = now.folded();
        let waiting: BTreeSet<LayerId> = self.runs.iter().flat_map(|run| self.waiting_in(run)).collect();
        let waits = |moment: &Moment| {
            waiting.contains(&moment.id) && folded.get(&moment.run).is_none_or(|next| moment.number >= *next)
        };
        let mut cut = Vec::new();
        for journal in &self.journals {
            let known = self.state.journal(journal.id);
            for target in &self.listed {
                let len = journal.len_on(*target).unwrap_or(0);
                let confirmed = self.sent.0.get(&journal.id).and_then(|sent| sent.get(target)).copied().unwrap_or(0);
                let recorded = known.filter(|known| known.on.contains(target)).map_or(0, |known| known.len);
                let is_lost = |(place, note): &(Place, Note)| {
                    let Some(moment) = &note.moment else { return false };
                    // A target counts for a record while it is a little behind.
                    let was_due =
                        place.end <= recorded && journal.has_note_after(moment.at_ms.saturating_add(LAG_MS), recorded);
                    place.end > len && waits(moment) && (place.end <= confirmed || was_due)
                };
                if journal.notes.iter().any(is_lost) {
                    cut.push((journal.id, *target));
                }
            }
        }
        cut
    }

    /// The listed targets that have less of a journal than the zone's record counts on.
    fn short_of_record(&self, known: &Record, found: Option<&Journal>) -> BTreeSet<TargetId> {
        let len_on = |target: &TargetId| found.and_then(|journal| journal.len_on(*target));
        let mut short = &(&known.on | &known.damaged) & &self.listed;
        // Only a writer of feature level 5 records a length that some target has confirmed.
        let is_confirmed =
            self.state.feature_level() >= CONFIRMED_LEN_LEVEL || self.state.has_ended_journals(known.node);
        let are_all_cut = is_confirmed
            && known.on.is_subset(&self.listed)
            && known.on.iter().all(|target| len_on(target).unwrap_or(0) < known.len);
        short.retain(|target| len_on(target).is_none() || (are_all_cut && known.on.contains(target)));
        short
    }

    /// The command that tells the zone of damaged copies, if any were found or are `missing`.
    pub fn damage_report(&self, missing: &[NoCopy]) -> Option<Command> {
        let is_damaged = !missing.is_empty() || self.journals.iter().any(|journal| !journal.damaged.is_empty());
        is_damaged.then(|| findings(&self.state, self.records(), &self.listed)).flatten()
    }

    fn records(&self) -> Records {
        let waiting: BTreeSet<LayerId> = self.runs.iter().flat_map(|run| self.waiting_in(run)).collect();
        self.journals.iter().filter_map(|journal| Some((journal.id, record_of(journal, &waiting)?))).collect()
    }

    /// The moments of a run that have changes which no backup holds.
    fn waiting_in(&self, run: &Run) -> Vec<LayerId> {
        let newest_ms = self.state.bases(run.source).last().map_or(0, |newest| newest.2.end_ms());
        let kept_ms = u64::from(self.state.moments_stay_s()) * 1000;
        // Its fold has expired, and its journal is still there.
        let is_over = |moment: &Moment| moment.at_ms <= newest_ms && now_ms().saturating_sub(moment.at_ms) > kept_ms;
        let readable = run.unfolded.iter().take_while(|(at, moment)| self.journals[*at].is_readable(moment));
        let waiting = readable.map(|(_, moment)| moment).filter(|moment| !moment.parts.is_empty() && !is_over(moment));
        if self.is_superseded(run) { Vec::new() } else { waiting.map(|moment| moment.id).collect() }
    }
}

/// Whether some changes of a source are in no backup, and their journal is damaged on each target that had it.
pub fn has_lost_changes(state: &State, source: SourceId) -> bool {
    let lost = state.journals().filter(|(_, journal)| journal.on.is_empty() && !journal.damaged.is_empty());
    lost.flat_map(|(_, journal)| &journal.runs).any(|run| run.source == source && is_needed(state, run))
}

/// Whether a recorded run has changes that no fold has taken since. One on an older base counts while its device has not
/// read the source again.
fn is_needed(now: &State, run: &RunRecord) -> bool {
    let folds = now.checkpoints.values().flat_map(|c| &c.folds);
    let is_folded =
        folds.filter(|fold| fold.source == run.source).flat_map(|fold| &fold.runs).any(|it| it.base == run.base);
    let bases = now.bases(run.source);
    let mut later = bases.iter().map(|found| &found.2).skip_while(|base| base.id != run.base);
    let Some(own) = later.next() else { return false };
    let is_read_again = later.any(|base| base.node == own.node && base.taken.is_none());
    run.waits && now.sources.contains_key(&run.source) && !is_folded && !is_read_again
}

fn record_of(journal: &Journal, waiting: &BTreeSet<LayerId>) -> Option<Record> {
    let opened = journal.opened.as_ref()?;
    let copies = || journal.copies.iter().filter(|copy| copy.place != HOME);
    let longest = copies().map(|copy| copy.len).max().unwrap_or(0);
    let len = journal.notes.iter().map(|(place, _)| place.end).rfind(|end| *end <= longest).unwrap_or(0);
    // A copy that lacks only marks of quiet times has all that matters.
    let has_changes = |moment: &Moment| waiting.contains(&moment.id);
    let changes = journal.notes.iter().filter(|(_, note)| note.moment.as_ref().is_some_and(has_changes));
    let needed = changes.map(|(place, _)| place.end).rfind(|end| *end <= len).unwrap_or(len);
    let whole = copies().filter(|copy| len > 0 && copy.len >= needed).map(|copy| copy.place);
    let damaged: BTreeSet<TargetId> = journal.damaged.iter().copied().filter(|place| *place != HOME).collect();
    let mut on: BTreeSet<TargetId> = whole.collect();
    on.retain(|place| !damaged.contains(place));
    let keys = journal.unwrapped_keys();
    let mut record = Record { node: opened.device, len, on, damaged, runs: BTreeSet::new(), keys };
    for (_, note) in &journal.notes {
        if let Some(moment) = &note.moment {
            record.add(RunRecord { source: note.source, base: moment.base, waits: has_changes(moment) });
        }
    }
    Some(record)
}
