//! Looks at the journals on the targets, and tells the zone of them (`zoneward_consensus::journals`).

use std::collections::BTreeSet;

use zoneward_consensus::command::Command;
use zoneward_consensus::journals::{Journal as Record, Records, Run as RunRecord, findings};
use zoneward_sectors::ids::{CopyId, LayerId, NodeId, TargetId};
use zoneward_sectors::journal::Moment;
use zoneward_sectors::owner::OwnerKeys;
use zoneward_sectors::restore::NoCopy;
use zoneward_zone::Zone;
use zoneward_zone::clock::now_ms;
use zoneward_zone::errors::ZoneError;

use super::HOME;
use super::files::{Journal, Search};
use super::timeline::{Run, Timeline};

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
    if reads_all {
        for failure in timeline
            .check()
            .into_iter()
            .chain(timeline.find_missing(zone, &search.passed))
            .filter(|failure| failure.damage)
        {
            tracing::warn!(error = failure.why, "a journal is damaged");
        }
    }
    let passed = zone.state().journals().filter(|(id, _)| search.passed.contains(id));
    let mut records = timeline.records();
    records.extend(passed.map(|(id, journal)| (id, journal.clone())));
    findings(zone.state(), records, &timeline.listed).into_iter().try_for_each(|command| zone.propose(command))?;
    Ok(zone.state().targets.keys().copied().filter(|id| !timeline.listed.contains(id)).collect())
}

impl Timeline {
    /// Finds the copies that the zone counts on, and that their targets no longer list. `passed` were not looked for.
    pub fn find_missing(&mut self, zone: &Zone, passed: &BTreeSet<CopyId>) -> Vec<NoCopy> {
        // A record outlives the fold that lets its journal be deleted, and that fold may have come a moment ago.
        let now = zone.others_state().unwrap_or_else(|| self.state.clone());
        let folds = now.checkpoints.values().flat_map(|c| &c.folds);
        let folded = BTreeSet::from_iter(folds.flat_map(|fold| fold.runs.iter().map(|run| (fold.source, run.base))));
        let is_needed = |run: &RunRecord| {
            let is_last = now.bases(run.source).last().is_some_and(|last| last.2.id == run.base);
            run.waits && is_last && now.sources.contains_key(&run.source) && !folded.contains(&(run.source, run.base))
        };
        let mut missing = Vec::new();
        for (id, known) in
            self.state.journals().filter(|(id, known)| !passed.contains(id) && known.runs.iter().any(is_needed))
        {
            let mut lacking = &(&known.on | &known.damaged) & &self.listed;
            if let Some(journal) = self.journals.iter_mut().find(|journal| journal.id == id) {
                lacking.retain(|target| journal.copies.iter().all(|copy| copy.place != *target));
                journal.damaged.extend(&lacking);
            }
            for target in lacking.iter().filter_map(|target| now.targets.get(target)) {
                let why = format!("journal {id} is gone from {}", target.name);
                missing.push(NoCopy { why, damage: true, owner_only: false });
            }
        }
        missing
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
        let kept_ms = u64::from(self.state.keep_moments_s()) * 1000;
        // Its fold has expired, and its journal is still there.
        let is_over = |moment: &Moment| moment.at_ms <= newest_ms && now_ms().saturating_sub(moment.at_ms) > kept_ms;
        let readable = run.unfolded.iter().take_while(|(at, moment)| self.journals[*at].is_readable(moment));
        let waiting = readable.map(|(_, moment)| moment).filter(|moment| !moment.parts.is_empty() && !is_over(moment));
        if self.is_superseded(run) { Vec::new() } else { waiting.map(|moment| moment.id).collect() }
    }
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
