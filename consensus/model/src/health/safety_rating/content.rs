//! The ratings ask repeatedly which backup of a source survives if only some targets are left. This module maps each
//! backup to its sectors, and those to targets. It is lazy, because the newest backup mostly gives the answer.
//!
//! Each layer of a catalog lists the sectors of its own parts, and other sectors that hold content of its entries.
//! Layers of an old release list only the former. For these, all sectors of the source must count as needed.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

use zoneward_base::ids::{LayerId, SectorId, SourceId, TargetId};

use super::RatingCause;
use crate::records::{Copy, Layer, State};
use crate::retention::alarms::without_repeats;

/// The content of a source in one checkpoint.
#[derive(Debug)]
pub struct SourceVersion<'a> {
    /// Number of the checkpoint.
    pub seq: u64,
    pub as_of_ms: u64,
    pub is_part: bool,
    layers: &'a [LayerId],
}

/// All backups of one source. Layers are read only when a version is tried, and mostly the newest one answers.
pub struct SourceBackups<'a> {
    state: &'a State,
    source: Option<SourceId>,
    pub newest: Option<SourceVersion<'a>>,
    /// Newest first. They are listed when the first of them is tried.
    older: OnceCell<Vec<SourceVersion<'a>>>,
}

/// The versions of a source, newest first.
fn versions(state: &State, source: Option<SourceId>) -> impl Iterator<Item = SourceVersion<'_>> {
    let tasks = state.history().rev().filter_map(move |c| Some((c, c.task(source?)?)));
    without_repeats(tasks).map(|(c, task)| SourceVersion {
        seq: c.seq,
        as_of_ms: task.as_of_ms,
        is_part: task.stats.is_part(),
        layers: &task.layers,
    })
}

fn sectors_of(layer: &Layer) -> impl Iterator<Item = SectorId> {
    layer.parts.iter().map(|p| p.sector).chain(layer.refs.iter().flatten().copied())
}

impl<'a> SourceBackups<'a> {
    fn of(state: &'a State, source: SourceId) -> Self {
        let source = Some(source);
        Self { state, source, newest: versions(state, source).next(), older: OnceCell::new() }
    }

    fn versions(&self) -> impl Iterator<Item = &SourceVersion<'a>> {
        let older = || self.older.get_or_init(|| versions(self.state, self.source).skip(1).collect());
        self.newest.iter().chain(std::iter::once_with(older).flatten())
    }

    fn layer(&self, id: &LayerId) -> Option<&'a Layer> {
        self.state.layers.get(id).filter(|l| Some(l.source) == self.source)
    }

    fn all_sectors(&self) -> impl Iterator<Item = SectorId> {
        self.state.layers.values().filter(|l| Some(l.source) == self.source).flat_map(sectors_of)
    }

    /// Whether each layer of a version lists its sectors.
    fn is_listed(&self, version: &SourceVersion<'_>) -> bool {
        let lists_sectors = |id: &LayerId| self.state.layers.get(id).is_some_and(|layer| layer.refs.is_some());
        version.layers.iter().all(lists_sectors)
    }

    /// The sectors that a version needs.
    pub fn needs(&self, version: &SourceVersion<'_>) -> BTreeSet<SectorId> {
        if self.is_listed(version) {
            version.layers.iter().filter_map(|id| self.layer(id)).flat_map(sectors_of).collect()
        } else {
            self.all_sectors().collect()
        }
    }

    /// The newest version that satisfies `fits` and whose sectors are all `there`.
    pub fn newest_of(
        &self,
        there: impl Fn(SectorId) -> bool,
        fits: impl Fn(&SourceVersion<'_>) -> bool,
    ) -> Option<&SourceVersion<'a>> {
        let is_broken = |id: &LayerId| {
            let Some(layer) = self.layer(id) else { return false };
            !sectors_of(layer).all(&there)
        };
        let mut broken: Option<LayerId> = None;
        let mut is_all_there: Option<bool> = None;
        for version in self.versions() {
            if !fits(version) {
                continue;
            }
            // Neighbours share most of their layers, so the one that ruled out the last version is tried first.
            if let Some(layer) = broken
                && version.layers.contains(&layer)
            {
                continue;
            }
            broken = version.layers.iter().copied().find(is_broken);
            if broken.is_some() {
                continue;
            }
            if self.is_listed(version) || *is_all_there.get_or_insert_with(|| self.all_sectors().all(&there)) {
                return Some(version);
            }
        }
        None
    }
}

/// The backups of all sources, and the targets that have them.
pub struct ZoneContent<'a> {
    state: &'a State,
    held: BTreeMap<SourceId, SourceBackups<'a>>,
    /// Sectors that hold the newest content of the zone's sources.
    in_use: BTreeSet<SectorId>,
    /// Those, and the system sector that describes them.
    needed: BTreeSet<SectorId>,
    /// The system sectors, each with the number of its checkpoint.
    systems: Vec<(&'a crate::records::RawSector, u64)>,
    /// The answer for sources without any backup.
    nothing: SourceBackups<'a>,
}

impl<'a> ZoneContent<'a> {
    pub fn of(state: &'a State) -> Self {
        let held = BTreeMap::from_iter(state.sources.keys().map(|id| (*id, SourceBackups::of(state, *id))));
        let in_use: BTreeSet<_> = held.values().filter_map(|h| Some(h.needs(h.newest.as_ref()?))).flatten().collect();
        let needed = in_use.iter().copied().chain(state.newest_systems()).collect();
        let systems = state.sectors.unsettled().filter(|s| s.system && s.is_sealed());
        let systems = systems.filter_map(|s| Some((s, state.checkpoints.get(&s.checkpoint)?.seq))).collect();
        let nothing = SourceBackups { state, source: None, newest: None, older: Vec::new().into() };
        Self { state, held, in_use, needed, systems, nothing }
    }

    pub fn of_source(&self, source: SourceId) -> &SourceBackups<'a> {
        self.held.get(&source).unwrap_or(&self.nothing)
    }

    pub fn targets_of(&self, sector: SectorId) -> impl Iterator<Item = TargetId> {
        let copies = self.state.copies.of(sector).filter(|c| c.is_stored());
        self.state.targets.keys().copied().filter(move |target| copies.clone().any(|c| c.target == *target))
    }

    /// The targets that hold a copy of a sector and are to keep it.
    fn staying(&self, state: &State, sector: SectorId) -> impl Iterator<Item = TargetId> {
        self.targets_of(sector).filter(move |t| state.stays_on(sector, *t))
    }

    /// The copies that sectors in use and waiting journals still lack, if they lack any.
    pub fn missing(&self, state: &State) -> Option<RatingCause> {
        let mut copies: u64 = 0;
        let mut short = false;
        let further_disks = state.usable_targets().filter(|t| t.is_swapped()).skip(1).count() as u64;
        let is_swapped = |id: TargetId| state.targets.get(&id).is_some_and(|target| target.is_swapped());
        for sector in self.in_use.iter().filter_map(|id| state.sectors.get(id)) {
            let stored = state.count_places(self.staying(state, sector.id)) as u64;
            let mut lacks = u64::from(sector.copies_wanted).saturating_sub(stored);
            let room = self.room(state, sector.id);
            // Where no other target could take it, each further swapped disk has the content in sectors of its own.
            if self.staying(state, sector.id).any(is_swapped) {
                lacks = lacks.saturating_sub(further_disks).max(lacks.min(room));
            }
            if lacks > room {
                short = true;
            }
            let holders = Vec::from_iter(self.staying(state, sector.id));
            let owed = sector.assigned.iter().filter(|target| state.is_owed(&sector.assigned, **target, &holders));
            copies += lacks.max(owed.count() as u64);
        }
        for journal in state.waiting_journals().filter(|journal| journal.damaged.is_empty()) {
            copies += state.copies_lacking(journal) as u64;
        }
        if copies == 0 {
            return None;
        }
        Some(RatingCause::CopiesMissing { copies, too_few_targets: short })
    }

    /// How many more copies of a sector fit on the zone's targets: one for each target and failure domain.
    fn room(&self, state: &State, sector: SectorId) -> u64 {
        let mut used: Vec<TargetId> = self.staying(state, sector).collect();
        let before = used.len();
        // A paused target needs no other one in its place.
        for target in state.targets.values().filter(|target| state.stays_on(sector, target.id)) {
            if used.iter().all(|other| state.is_further_place(target.id, *other)) {
                used.push(target.id);
            }
        }
        (used.len() - before) as u64
    }

    /// Copies in use whose audit is long overdue.
    pub fn unaudited(&self, state: &State, now_ms: u64) -> Option<RatingCause> {
        let long_ms = 2 * u64::from(state.policy.audits.every_s) * 1000;
        let copies = self.needed.iter().flat_map(|sector| state.copies.of(*sector));
        let old = copies.filter(|c| c.is_stored() && now_ms.saturating_sub(c.proved_ms()) > long_ms);
        let mut old: Vec<_> = old.collect();
        for target in state.targets.values() {
            if old.iter().any(|c| c.target == target.id) {
                let overdue_ms = if state.is_excused(target, now_ms) {
                    u64::MAX
                } else {
                    crate::health::audits::pace(state, target, now_ms).overdue_ms
                };
                old.retain(|c| c.target != target.id || now_ms.saturating_sub(c.proved_ms()) > overdue_ms);
            }
        }
        let oldest = old.iter().min_by_key(|c| (c.proved_ms(), c.id))?;
        Some(RatingCause::Unaudited { copies: old.len() as u64, target: super::target_name(state, oldest.target) })
    }

    /// Counts copies that are damaged or lost and not replaced, on their target or elsewhere, and lists their targets.
    pub fn damaged(&self, state: &State) -> (u64, BTreeSet<TargetId>) {
        let is_replaced = |copy: &Copy| {
            let Some(sector) = state.sectors.get(&copy.sector) else { return true };
            let is_on_same_target = self.targets_of(sector.id).any(|target| target == copy.target);
            is_on_same_target || self.targets_of(sector.id).count() >= usize::from(sector.copies_wanted)
        };
        let mut targets: Vec<TargetId> = Vec::new();
        for copy in state.copies.unsettled() {
            if copy.is_damaged_or_lost() && self.needed.contains(&copy.sector) && !is_replaced(copy) {
                targets.push(copy.target);
            }
        }
        for journal in state.waiting_journals() {
            targets.extend(&journal.damaged);
        }
        (targets.len() as u64, targets.into_iter().collect())
    }

    /// Counts sectors without any copy that hold only older content, or content of removed sources.
    pub fn damaged_before(&self, state: &State) -> u64 {
        let gone = &state.gone() - &self.in_use;
        if gone.is_empty() {
            return 0;
        }
        let stored = BTreeSet::from_iter(state.history().flat_map(|c| &c.tasks).map(|task| task.source));
        // No backup needs the layers of a prune or a backup that was interrupted.
        let is_unfinished = |l: &Layer| state.checkpoints.get(&l.checkpoint).is_some_and(|c| !c.is_complete());
        let layers = state.layers.values().filter(|l| stored.contains(&l.source) && !is_unfinished(l));
        let named = layers.flat_map(sectors_of);
        BTreeSet::from_iter(named.filter(|sector| gone.contains(sector))).len() as u64
    }

    /// The number of the newest checkpoint whose system data is on these targets, or 0.
    pub fn told_by(&self, target: impl Fn(TargetId) -> bool) -> u64 {
        let is_there = |sector| self.targets_of(sector).any(&target);
        let there = self.systems.iter().filter(|(sector, _)| sector.with_base().all(is_there));
        there.map(|(_, seq)| *seq).max().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use proptest::collection::{btree_set, vec};
    use proptest::prelude::*;
    use zoneward_base::ids::CheckpointId;

    use super::*;

    const SOURCE: SourceId = SourceId([1; 16]);

    fn layer_id(n: usize) -> LayerId {
        LayerId((n as u128).to_be_bytes())
    }

    fn state_of(layers: impl Iterator<Item = Option<BTreeSet<u8>>>) -> State {
        let layer = |(n, refs): (usize, Option<BTreeSet<u8>>)| {
            let (id, checkpoint) = (layer_id(n), CheckpointId::default());
            let refs = refs.map(|refs| refs.into_iter().map(|s| SectorId([s; 16])).collect());
            (id, Layer { id, source: SOURCE, checkpoint, full: false, parts: Vec::new(), refs })
        };
        State { layers: layers.enumerate().map(layer).collect(), ..State::default() }
    }

    fn held_of<'a>(state: &'a State, chains: &'a [Vec<LayerId>]) -> SourceBackups<'a> {
        let mut versions =
            chains.iter().zip(0..).map(|(layers, seq)| SourceVersion { is_part: false, seq, as_of_ms: 0, layers });
        SourceBackups { state, source: Some(SOURCE), newest: versions.next(), older: Vec::from_iter(versions).into() }
    }

    #[test]
    fn older_versions_are_listed_only_if_the_newest_does_not_answer() {
        use crate::samples as s;
        let mut state = s::state_after(&s::begin());
        for n in 1..=3 {
            s::all_done(&mut state, &s::backup(n, crate::records::CheckpointKind::Full, 1, true));
        }
        let held = SourceBackups::of(&state, s::source(1));
        assert_eq!(held.newest_of(|_| true, |_| true).unwrap().seq, 3);
        assert!(held.older.get().is_none());
        assert_eq!(held.newest_of(|_| true, |v| v.seq < 3).unwrap().seq, 2);
    }

    proptest! {
        #[test]
        fn the_newest_whole_version_is_the_first_that_has_all_it_needs(
            layers in vec(proptest::option::weighted(0.8, btree_set(0..8u8, 0..3)), 6),
            chains in vec(vec((0..7usize).prop_map(layer_id), 0..4), 0..8),
            lost in btree_set(0..8u8, 0..4),
            from in 0..3u64,
        ) {
            let state = state_of(layers.into_iter());
            let (held, there) = (held_of(&state, &chains), |s: SectorId| !lost.contains(&s.0[0]));
            let first = held.versions().find(|v| v.seq >= from && held.needs(v).into_iter().all(there));
            prop_assert_eq!(held.newest_of(there, |v| v.seq >= from).map(|v| v.seq), first.map(|v| v.seq));
        }
    }

    #[test]
    fn a_loss_is_not_tried_on_every_layer() {
        let state = state_of((0..1600).map(|_| Some([1].into())));
        let chains: Vec<Vec<_>> = (0..1600).rev().map(|n| (n - n % 16..=n).map(layer_id).collect()).collect();
        for (is_there, most) in [(true, 16), (false, 100)] {
            let asked = Cell::new(0);
            let there = |_| {
                asked.set(asked.get() + 1);
                is_there
            };
            assert_eq!(held_of(&state, &chains).newest_of(there, |_| true).is_some(), is_there);
            assert_eq!(asked.get(), most);
        }
    }
}
