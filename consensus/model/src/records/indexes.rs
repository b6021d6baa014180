//! A daemon asks the same questions after every command, such as which sectors lack copies. Scanning years of history
//! each time would be too slow, so this module caches the answers in indexes.
//!
//! Each index keeps the versions of the tables that it describes. A query first applies their difference to the tables
//! of the asking state. So no command has to maintain an index, and an answer must depend on the asking state alone,
//! even though all clones of a state share one cache.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use zoneward_base::ids::{CheckpointId, CopyId, LayerId, SectorId, SourceId, TargetId};

use crate::records::table::RecordTable;
use crate::records::{Checkpoint, Copy, RawSector, State};
use crate::sources::target_choice::TargetChoice;

/// The indexes. All clones of a state share them. They are no part of its value.
#[derive(Clone, Default)]
pub struct DerivedIndexes {
    placements: Arc<Mutex<Option<Placements>>>,
    timeline: Arc<Mutex<Option<CheckpointsByDate>>>,
    bases: Arc<Mutex<Option<BaseCount>>>,
}

impl PartialEq for DerivedIndexes {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl std::fmt::Debug for DerivedIndexes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("..")
    }
}

/// Runs a query under the index's lock. After a panic the index is built anew.
fn with<I: Default, T>(slot: &Mutex<Option<I>>, query: impl FnOnce(&mut I) -> T) -> T {
    let mut slot = slot.lock();
    let mut index = slot.take().unwrap_or_default();
    let answer = query(&mut index);
    *slot = Some(index);
    answer
}

/// Where a sector is stored and where it should be. A zone has few different ones, however old it is.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SectorPlacement {
    /// The sector is sealed, and is no system data.
    pub is_content: bool,
    pub copies_wanted: u8,
    pub targets: TargetChoice,
    pub assigned: TargetChoice,
    pub write_only: bool,
    /// The zone has the key of some copy.
    pub has_key: bool,
    /// The target of each stored copy, sorted.
    pub stored_on: Vec<TargetId>,
}

impl SectorPlacement {
    fn of(sector: &RawSector, copies: &RecordTable<CopyId, Copy>) -> Self {
        let mut has_key = false;
        let mut stored_on = Vec::new();
        for copy in copies.of(sector.id) {
            has_key |= !copy.is_keyless();
            if copy.is_stored() {
                stored_on.push(copy.target);
            }
        }
        stored_on.sort_unstable();
        Self {
            is_content: sector.is_sealed() && !sector.system,
            copies_wanted: sector.copies_wanted,
            targets: sector.targets.clone(),
            assigned: sector.assigned.clone(),
            write_only: sector.write_only,
            has_key,
            stored_on,
        }
    }
}

#[derive(Default)]
struct Placements {
    sectors: RecordTable<SectorId, RawSector>,
    copies: RecordTable<CopyId, Copy>,
    groups: BTreeMap<SectorPlacement, BTreeSet<SectorId>>,
}

impl Placements {
    /// Brings the index up to date with this state.
    fn follow(&mut self, state: &State) {
        let sectors = state.sectors.changes_since(&self.sectors).map(|(id, ..)| id);
        let copies = state.copies.changes_since(&self.copies).flat_map(|(_, old, new)| old.into_iter().chain(new));
        let touched: BTreeSet<SectorId> = sectors.chain(copies.map(|copy| copy.sector)).collect();
        for id in touched {
            if let Some(old) = self.sectors.get(&id) {
                self.groups.entry(SectorPlacement::of(old, &self.copies)).or_default().remove(&id);
            }
            if let Some(new) = state.sectors.get(&id) {
                self.groups.entry(SectorPlacement::of(new, &state.copies)).or_default().insert(id);
            }
        }
        self.groups.retain(|_, group| !group.is_empty());
        self.sectors = state.sectors.clone();
        self.copies = state.copies.clone();
    }
}

/// For each source that was deferred: the checkpoint that did it, and the code of its refusal.
pub(crate) type DeferredSources = BTreeMap<SourceId, (CheckpointId, u16)>;

#[derive(Default)]
struct CheckpointsByDate {
    checkpoints: RecordTable<CheckpointId, Checkpoint>,
    by_last_date: BTreeSet<(u64, CheckpointId)>,
    put_off: Option<DeferredSources>,
    folded: Option<Arc<BTreeMap<LayerId, u32>>>,
}

fn last_date_ms(c: &Checkpoint) -> u64 {
    c.tasks.iter().map(|task| task.as_of_ms).chain(c.finished_ms).fold(c.started_ms, u64::max)
}

impl CheckpointsByDate {
    /// Brings the index up to date with this state.
    fn follow(&mut self, state: &State) {
        for (id, old, new) in state.checkpoints.changes_since(&self.checkpoints) {
            self.put_off = None;
            self.folded = None;
            if let Some(old) = old {
                self.by_last_date.remove(&(last_date_ms(old), id));
            }
            if let Some(new) = new {
                self.by_last_date.insert((last_date_ms(new), id));
            }
        }
        self.checkpoints = state.checkpoints.clone();
    }
}

#[derive(Default)]
struct BaseCount {
    checkpoints: RecordTable<CheckpointId, Checkpoint>,
    with_base: usize,
}

impl State {
    /// True if any checkpoint has a task that recovery points can build on.
    pub(crate) fn has_base(&self) -> bool {
        let has_base = |c: &Checkpoint| c.tasks.iter().any(|task| task.base.is_some());
        with(&self.derived.bases, |index| {
            for (_, old, new) in self.checkpoints.changes_since(&index.checkpoints) {
                if new.is_some_and(has_base) {
                    index.with_base += 1;
                }
                if old.is_some_and(has_base) {
                    index.with_base -= 1;
                }
            }
            index.checkpoints = self.checkpoints.clone();
            index.with_base > 0
        })
    }

    /// The sectors with a wanted placement. It visits no others. `is_wanted` must not call this again.
    pub fn sectors_placed(&self, is_wanted: impl Fn(&SectorPlacement) -> bool) -> BTreeSet<SectorId> {
        with(&self.derived.placements, |index| {
            index.follow(self);
            let wanted = index.groups.iter().filter(|(placement, _)| is_wanted(placement));
            wanted.flat_map(|(_, group)| group).copied().collect()
        })
    }

    /// The number of sectors that have a stored copy on a target.
    pub fn count_stored_on(&self, target: TargetId) -> usize {
        with(&self.derived.placements, |index| {
            index.follow(self);
            let there = index.groups.iter().filter(|(placement, _)| placement.stored_on.contains(&target));
            there.map(|(_, group)| group.len()).sum()
        })
    }

    /// The latest time from `from_ms` on that `time_of` finds in any checkpoint. It visits only the checkpoints since
    /// then. `time_of` must give no time after all dates of its checkpoint, and must not call this again.
    pub fn latest_ms(&self, from_ms: u64, time_of: impl Fn(&Checkpoint) -> Option<u64>) -> Option<u64> {
        with(&self.derived.timeline, |index| {
            index.follow(self);
            let mut latest: Option<u64> = None;
            for (date_ms, id) in index.by_last_date.iter().rev() {
                let cannot_be_later = latest.is_some_and(|latest_ms| *date_ms <= latest_ms);
                if *date_ms < from_ms || cannot_be_later {
                    break;
                }
                if let Some(ms) = self.checkpoints.get(id).and_then(&time_of) {
                    latest = Some(ms.max(latest.unwrap_or(0)));
                }
            }
            latest.filter(|ms| *ms >= from_ms)
        })
    }

    /// For each compacted run, the number of the first recovery point that no checkpoint holds.
    pub fn folded(&self) -> Arc<BTreeMap<LayerId, u32>> {
        let runs = self.history().flat_map(|c| &c.folds).flat_map(|fold| &fold.runs);
        with(&self.derived.timeline, |index| {
            index.follow(self);
            index.folded.get_or_insert_with(|| Arc::new(runs.map(|run| (run.run, run.next)).collect())).clone()
        })
    }

    /// The result of [`crate::planning::backup_queue::find_deferred`], which is kept until a checkpoint changes.
    pub(crate) fn known_deferred(&self) -> DeferredSources {
        with(&self.derived.timeline, |index| {
            index.follow(self);
            index.put_off.get_or_insert_with(|| crate::planning::backup_queue::find_deferred(&self.checkpoints)).clone()
        })
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use proptest::prelude::*;

    use super::*;
    use crate::records::CheckpointKind;
    use crate::samples as s;

    /// The commands of a zone with three targets, and so many backups on the first.
    fn backups(count: u8) -> Vec<crate::commands::Command> {
        let backups = (1..=count).flat_map(|n| s::backup(n, CheckpointKind::Full, 1, true));
        s::begin().into_iter().chain(backups).collect()
    }

    fn agrees_with_a_scan(state: &State) {
        assert!(state.sectors_placed(|_| true).iter().eq(state.sectors.keys()));
        for sector in state.sectors.values() {
            let own = SectorPlacement::of(sector, &state.copies);
            assert!(!state.sectors_placed(|placement| *placement != own).contains(&sector.id));
        }
        let read_ms = |c: &Checkpoint| Some(c.task(s::source(1))?.as_of_ms);
        for from_ms in [0, state.last_time_ms] {
            let scanned = state.checkpoints.values().filter_map(read_ms).filter(|ms| *ms >= from_ms).max();
            assert_eq!(state.latest_ms(from_ms, read_ms), scanned);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]
        #[test]
        fn versions_that_share_the_indexes_get_their_own_answers_in_any_order(story in s::any_story()) {
            let mut state = State::default();
            let mut versions = Vec::new();
            for (index, command) in (1..).zip(backups(2).iter().chain(&story)) {
                crate::commands::apply::apply(&mut state, index, 1000 * index, s::node(), command);
                agrees_with_a_scan(&state);
                versions.push(state.clone());
                agrees_with_a_scan(&versions[versions.len() / 2]);
            }
        }
    }

    #[test]
    fn a_query_does_not_visit_the_history() {
        let state = s::state_after(&backups(40));
        let visits = Cell::new(0);
        state.sectors_placed(|_| visits.replace(visits.get() + 1) > 0);
        assert_eq!(visits.take(), 1);
        state.latest_ms(0, |c| {
            visits.set(visits.get() + 1);
            Some(c.started_ms)
        });
        assert_eq!(visits.take(), 1);
    }
}
