//! Journals grow as long as their sources change, so they must be deleted once they are obsolete. This module
//! classifies each recovery point in a journal, deletes the journals that have only obsolete (*spent*) ones, and
//! returns the sources that still need a compaction.
//!
//! A journal may be the only copy of its changes. So one that can still grow stays, and so does one that cannot be read
//! to its end for now. A target keeps its copy until it has the newest head and the compactions, because a recovery
//! from that target alone would need the journal.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use zoneward_model::records::{CheckpointState, RawSector, State};
use zoneward_model::retention::deletion::may_delete_journal;
use zoneward_model::sources::continuous::RecoveryPointBase;
use zoneward_sectors::ids::{CopyId, LayerId, SourceId, TargetId};
use zoneward_sectors::journal::RecoveryPoint;
use zoneward_sectors::limits::HEADER_LEN;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::io_at;
use zoneward_zone::util::clock::now_ms;

use super::files::StoredJournal;
use super::spool::JournalSpool;
use super::timeline::Timeline;
use super::{HOME, is_compacted, is_in_stored_log, space};
use crate::heads::freshness::shows_recorded_head;

/// This many closed journals are worth compacting, even if they record no changes.
const QUIET_MAX: usize = 4;

/// Whether the last checkpoints of continuous sources are published, with all copies that these targets can accept.
pub fn is_settled(state: &State, available: &BTreeSet<TargetId>) -> bool {
    let Some(newest) = state.newest() else { return true };
    if newest.state != CheckpointState::Published {
        return false;
    }
    let bases = newest.tasks.iter().filter_map(|task| Some(task.base.as_ref()?.id));
    let checkpoints: BTreeSet<_> = bases.chain([newest.id]).collect();
    let mut data_sectors = checkpoints.iter().flat_map(|id| state.sectors.of(*id)).filter(|sector| !sector.system);
    data_sectors.all(|sector| has_all_possible_copies(state, sector, available))
}

/// Whether a sector has a copy, and as many as it requires or the available targets can accept.
fn has_all_possible_copies(state: &State, sector: &RawSector, available: &BTreeSet<TargetId>) -> bool {
    let targets = state.usable_of(&sector.targets).filter(|target| available.contains(&target.id));
    // Each failure domain takes one copy. A target without a domain is one of its own.
    let domains: BTreeSet<_> = targets.map(|target| target.domain.as_ref().ok_or(target.id)).collect();
    let possible = domains.len().min(sector.copies_wanted.into());
    let stored = state.copies.of(sector.id).filter(|copy| copy.is_stored()).count();
    stored > 0 && stored >= possible
}

/// What a recovery point in a journal still needs.
#[derive(Clone, Copy, Debug, PartialEq)]
enum RecoveryPointStatus {
    /// None: a backup holds it, it has expired, or nothing can restore it any more.
    Spent,
    /// The next compaction can take it.
    Fold,
    /// It cannot be compacted now, but may become readable.
    Wait,
}

/// The facts for classifying recovery points.
#[derive(Default)]
struct RecoveryPointClassifier {
    /// The first number of each run that no backup holds.
    folded: BTreeMap<LayerId, u32>,
    /// The uncompacted recovery points that join a run of an existing source.
    foldable: HashSet<LayerId>,
    /// The bases of each present source, oldest first.
    bases: BTreeMap<SourceId, Vec<RecoveryPointBase>>,
    has_owners_prune: bool,
    /// The sources that an erasure has removed.
    erased: BTreeSet<SourceId>,
    /// How long recovery points are kept.
    stay_ms: u64,
}

impl RecoveryPointClassifier {
    fn new(state: &State, timeline: &Timeline) -> Self {
        let mut folded = BTreeMap::clone(&state.folded());
        let mut foldable = HashSet::new();
        for run in &timeline.runs {
            if timeline.is_superseded(run) {
                folded.insert(run.whole.run, run.whole.next);
            } else if state.sources.contains_key(&run.source) {
                foldable.extend(run.unfolded.iter().map(|(_, moment)| moment.id));
            }
        }
        let bases_of = |id: SourceId| Vec::from_iter(state.bases(id).into_iter().map(|(_, _, base)| base));
        let erased = state.erasures().iter().flat_map(|erasure| erasure.order.whole_sources());
        Self {
            erased: erased.filter(|source| state.source_ever(*source).is_none()).collect(),
            folded,
            foldable,
            bases: state.sources.keys().map(|id| (*id, bases_of(*id))).collect(),
            has_owners_prune: space::has_owners_prune(state),
            stay_ms: u64::from(state.moments_stay_s()) * 1000,
        }
    }

    fn of(&self, source: SourceId, moment: &RecoveryPoint, now_ms: u64) -> RecoveryPointStatus {
        if is_compacted(&self.folded, moment.run, moment.number) || self.erased.contains(&source) {
            return RecoveryPointStatus::Spent;
        }
        let bases = self.bases.get(&source).map(Vec::as_slice).unwrap_or_default();
        let had_expired_at = |ms: u64| ms.saturating_sub(moment.at_ms) > self.stay_ms;
        if self.foldable.contains(&moment.id) {
            // Age alone is not enough: the recovery point may be the source's newest state. It is obsolete only if it
            // expired before the newest backup read the source.
            let Some(newest) = bases.last() else { return RecoveryPointStatus::Fold };
            return if had_expired_at(now_ms) && had_expired_at(newest.read_ms) {
                RecoveryPointStatus::Spent
            } else {
                RecoveryPointStatus::Fold
            };
        }
        if self.has_owners_prune && space::has_lost_base(bases, moment) {
            return RecoveryPointStatus::Spent;
        }
        // It joins no run, but it may follow records on an offline target.
        let is_stored = bases.iter().any(|base| is_in_stored_log(base, moment.at_ms));
        if had_expired_at(now_ms) || is_stored { RecoveryPointStatus::Spent } else { RecoveryPointStatus::Wait }
    }
}

/// Whether a journal's copy on a target is obsolete. A lender checks this before it deletes one for another node.
pub fn is_spent(zone: &Zone, id: CopyId, target: TargetId) -> bool {
    let timeline = Timeline::with_marks(zone, &[]);
    let needs = RecoveryPointClassifier::new(zone.state(), &timeline);
    let Some(journal) = timeline.journals.iter().find(|journal| journal.id == id) else { return false };
    let Some(len) = journal.len_on(target) else { return false };
    let has_no_record = len <= HEADER_LEN as u64;
    if has_no_record || space::may_go(zone.state(), journal) {
        return true;
    }
    if journal.is_cut_off() {
        return false;
    }
    journal.moments().all(|(source, moment)| needs.of(source, moment, now_ms()) == RecoveryPointStatus::Spent)
}

/// The journals that remain after a cleanup.
#[derive(Debug, Default)]
pub struct JournalsLeft {
    /// The sources worth compacting because of closed ones.
    pub sources: BTreeSet<SourceId>,
    pub journals: BTreeSet<CopyId>,
}

/// Deletes the obsolete journals of this node's `spool`, those of nodes that have left the zone, and the damaged copies
/// of any. The state must be [settled](is_settled). One with damage in every copy goes only `after_backup`, so that a
/// restore after a disaster still reports it.
pub fn tidy(zone: &Zone, spool: Option<&JournalSpool>, after_backup: bool) -> JournalsLeft {
    // A journal may be opened while the timeline is read, so this is asked before and after.
    let may_grow = || spool.map(JournalSpool::may_grow).unwrap_or_default();
    let mut open = may_grow();
    let state = zone.state();
    let timeline = Timeline::with_marks(zone, &[]);
    open.extend(may_grow());
    let needs = RecoveryPointClassifier::new(state, &timeline);
    let mut staying = open.clone();
    let mut closed_count = 0;
    // The sources with recovery points to compact, each with whether any has changes.
    let mut waiting: BTreeMap<SourceId, bool> = BTreeMap::new();
    let mut first_failure: Result<(), ZoneError> = Ok(());
    for journal in timeline.journals.iter().filter(|journal| !open.contains(&journal.id)) {
        let is_anothers = is_left_to_its_writer(zone, journal, spool.is_some());
        let damaged_on = state.journal(journal.id).map(|known| known.damaged.clone()).unwrap_or_default();
        if is_anothers && damaged_on.is_empty() {
            continue;
        }
        let mut stays = match &journal.doubt {
            None => false,
            Some(doubt) if doubt.damage => !after_backup,
            // Its end may be readable later.
            Some(_) => true,
        };
        for (source, moment) in journal.moments() {
            let need = needs.of(source, moment, now_ms());
            if need != RecoveryPointStatus::Spent {
                stays = true;
            }
            if need == RecoveryPointStatus::Fold && !is_anothers {
                *waiting.entry(source).or_default() |= !moment.parts.is_empty();
            }
        }
        if stays {
            closed_count += 1;
            staying.insert(journal.id);
            continue;
        }
        if journal.doubt.is_some() {
            tracing::warn!(journal = %journal.id, "a damaged journal is deleted: its last moments are a gap");
        }
        for copy in &journal.copies {
            if is_anothers && !damaged_on.contains(&copy.place) {
                continue;
            }
            let removed = remove_copy(zone, spool, journal, copy.place);
            if first_failure.is_ok() {
                first_failure = removed;
            }
        }
    }
    // The next compaction retries.
    zoneward_zone::util::log::dropped("remove a journal", first_failure);
    waiting.retain(|_, has_changes| *has_changes || closed_count >= QUIET_MAX);
    JournalsLeft { sources: waiting.into_keys().collect(), journals: staying }
}

/// Whether deleting a journal is the job of its writer, and not of this caller. A caller without the spool also leaves
/// this node's own journals alone.
fn is_left_to_its_writer(zone: &Zone, journal: &StoredJournal, has_spool: bool) -> bool {
    let Some(writer) = journal.writer() else {
        // A short header may still be in transit. If a damaged one has a writer, that resends the journal.
        return journal.doubt.is_none();
    };
    let is_own = writer == zone.node() && has_spool;
    !is_own && zone.state().nodes.contains_key(&writer)
}

/// Deletes the copy of an obsolete journal in one location, unless that is a target which is offline or still needs it.
fn remove_copy(
    zone: &Zone,
    spool: Option<&JournalSpool>,
    journal: &StoredJournal,
    place: TargetId,
) -> Result<(), ZoneError> {
    if let Some(known) = zone.state().targets.get(&place)
        && let Some(target) = zone.target(place)
        && may_delete_journal(zone.state(), known, &runs_of(journal))
        && shows_recorded_head(zone, place, &**target)
    {
        target.journals().delete(known.alias, journal.id)?;
    } else if place == HOME
        && let Some(spool) = spool
    {
        spool.remove(journal.id).map_err(io_at("remove", zone.home.dir()))?;
    }
    Ok(())
}

fn runs_of(journal: &StoredJournal) -> BTreeSet<(SourceId, LayerId)> {
    journal.moments().map(|(source, moment)| (source, moment.run)).collect()
}

#[cfg(test)]
mod tests {
    use zoneward_model::sources::continuous::TimeSpan;
    use zoneward_sectors::ids::{CheckpointId, NodeId};

    use super::*;

    const SOURCE: SourceId = SourceId([1; 16]);

    /// A moment at 1000 ms, in a run that began at 900 ms on base 1.
    fn moment() -> RecoveryPoint {
        RecoveryPoint { base: CheckpointId([1; 16]), rank: 900, number: 3, at_ms: 1000, ..RecoveryPoint::default() }
    }

    fn base(n: u8, read_ms: u64) -> RecoveryPointBase {
        RecoveryPointBase { id: CheckpointId([n; 16]), node: NodeId([1; 16]), read_ms, log: None, taken: None }
    }

    /// Moments stay for 100 ms.
    fn needs(newest: RecoveryPointBase) -> RecoveryPointClassifier {
        RecoveryPointClassifier {
            bases: BTreeMap::from([(SOURCE, vec![newest])]),
            stay_ms: 100,
            ..RecoveryPointClassifier::default()
        }
    }

    #[test]
    fn a_moment_is_spent_once_a_fold_has_passed_its_number() {
        for (first_unfolded, expected) in [(3, RecoveryPointStatus::Wait), (4, RecoveryPointStatus::Spent)] {
            let folded = BTreeMap::from([(moment().run, first_unfolded)]);
            assert_eq!(RecoveryPointClassifier { folded, ..needs(base(1, 0)) }.of(SOURCE, &moment(), 1000), expected);
        }
    }

    #[test]
    fn a_foldable_moment_expires_only_by_both_the_clock_and_the_newest_backup() {
        for (now_ms, read_ms, expected) in [
            (1101, 1101, RecoveryPointStatus::Spent),
            (1100, 1101, RecoveryPointStatus::Fold),
            (9000, 1100, RecoveryPointStatus::Fold),
            (9000, 0, RecoveryPointStatus::Fold),
        ] {
            let needs = RecoveryPointClassifier { foldable: HashSet::from([moment().id]), ..needs(base(1, read_ms)) };
            assert_eq!(needs.of(SOURCE, &moment(), now_ms), expected, "{now_ms}, {read_ms}");
        }
    }

    #[test]
    fn a_moment_that_joins_no_run_waits_until_it_is_old_stored_or_without_its_base() {
        let with_log = RecoveryPointBase { log: Some(TimeSpan { from_ms: 0, until_ms: 1000 }), ..base(2, 0) };
        for (newest, has_owners_prune, now_ms, expected) in [
            (base(1, 0), false, 1100, RecoveryPointStatus::Wait),
            (base(1, 0), false, 1101, RecoveryPointStatus::Spent),
            (with_log, false, 1000, RecoveryPointStatus::Spent),
            (base(2, 901), false, 1000, RecoveryPointStatus::Wait),
            (base(2, 901), true, 1000, RecoveryPointStatus::Spent),
            (base(2, 900), true, 1000, RecoveryPointStatus::Wait),
            (base(1, 901), true, 1000, RecoveryPointStatus::Wait),
        ] {
            let needs = RecoveryPointClassifier { has_owners_prune, ..needs(newest) };
            assert_eq!(needs.of(SOURCE, &moment(), now_ms), expected, "{newest:?}, {has_owners_prune}, {now_ms}");
        }
    }
}
