//! A prune or a synthetic backup replaces chains of layers in checkpoints that are kept. From that command on, the
//! state describes only the new chains. A target that lacks their sectors would lose those checkpoints with its next
//! head.
//!
//! So a rewrite is stored only when **each new chain is stored as well as the one that it replaces**: it is complete on
//! every target that has the old one, and each new sector has as many copies as the old chain had. Until then the old
//! chains stay in use, and abandoning the rewrite loses nothing. From [`LEVEL`] on, `apply` enforces this too.

use std::collections::{BTreeMap, BTreeSet};

use zoneward_base::ids::{LayerId, SectorId, SourceId, TargetId};

use crate::health::safety_rating::DAY_MS;
use crate::records::{Checkpoint, Copy, CopyState, RawSector, State, TargetRecord};

/// The feature level from which no node can store a rewrite too early.
pub const LEVEL: u32 = 6;

/// The copies that the replacement of a chain must have.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequiredCopies {
    /// Each of these targets needs all of it.
    pub targets: BTreeSet<TargetId>,
    /// The least number of copies of each sector.
    pub count: usize,
}

/// The copies that all of some sectors have.
#[derive(Clone)]
struct CommonCopies {
    targets: Vec<TargetId>,
    count: usize,
}

impl CommonCopies {
    fn of_no_sector(state: &State) -> Self {
        Self { targets: state.targets.keys().copied().collect(), count: usize::MAX }
    }

    fn of_sector(state: &State, id: SectorId) -> Self {
        let present = state.copies.of(id).filter(|copy| may_be_intact(copy) && state.stays(copy));
        let targets = BTreeSet::from_iter(present.map(|copy| copy.target));
        let count = state.count_places(targets.iter().copied());
        let copies_wanted = state.sectors.get(&id).map_or(0, |sector| sector.copies_wanted);
        Self { targets: Vec::from_iter(targets), count: count.min(copies_wanted.into()) }
    }

    fn narrow(&mut self, other: &Self) {
        self.targets.retain(|target| other.targets.contains(target));
        self.count = self.count.min(other.count);
    }
}

/// A copy that counts as lost only because its server was silent may come back, and one under way may arrive.
fn may_be_intact(copy: &Copy) -> bool {
    match copy.state {
        CopyState::Stored => true,
        CopyState::Lost => copy.silent.is_some(),
        CopyState::Open => copy.lease.is_some(),
        CopyState::Damaged | CopyState::Abandoned => false,
    }
}

/// Finds out how well chains are stored. It caches each layer, because checkpoints share most of them.
pub struct ChainCopies<'a> {
    state: &'a State,
    layers: BTreeMap<LayerId, CommonCopies>,
    /// Sectors that do not count.
    ignored: BTreeSet<SectorId>,
}

impl<'a> ChainCopies<'a> {
    pub fn new(state: &'a State) -> Self {
        Self { state, layers: BTreeMap::new(), ignored: BTreeSet::new() }
    }

    /// The copies that a replacement of this chain needs. The user ends a target's claim by emptying it, or by taking
    /// it from the source's targets.
    /// Fewer `--copies` do not end it: the state cannot tell that from a sector whose copies another source has raised.
    pub fn required(&mut self, source: SourceId, chain: &[LayerId]) -> RequiredCopies {
        let state = self.state;
        let mut common = CommonCopies::of_no_sector(state);
        for layer in chain {
            common.narrow(self.of_layer(*layer));
        }
        if common.count == usize::MAX {
            return RequiredCopies::default();
        }
        if let Some(source) = state.source_ever(source) {
            common.targets.retain(|target| state.is_chosen(&source.targets, *target));
        }
        let count = match state.sources.get(&source) {
            Some(source) => common.count.min(state.copies_wanted(source).into()),
            None => common.count,
        };
        RequiredCopies { targets: BTreeSet::from_iter(common.targets), count }
    }

    fn of_layer(&mut self, id: LayerId) -> &CommonCopies {
        let state = self.state;
        self.layers.entry(id).or_insert_with(|| {
            let mut common = CommonCopies::of_no_sector(state);
            for sector in state.needed_by([&id]).0.difference(&self.ignored) {
                common.narrow(&CommonCopies::of_sector(state, *sector));
            }
            common
        })
    }
}

/// A copy that a rewrite waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingCopy {
    pub sector: SectorId,
    /// Any one of these targets will do. There is none if the copy cannot be made.
    pub targets: Vec<TargetId>,
}

/// The copies that must be made before a checkpoint may be stored. Only a rewrite that has finished its tasks has any.
pub fn missing_copies(state: &State, checkpoint: &Checkpoint) -> Vec<MissingCopy> {
    let mut missing = Vec::new();
    if !checkpoint.has_finished_tasks() {
        return missing;
    }
    for (id, required) in required_of_new_sectors(state, checkpoint) {
        let Some(sector) = state.sectors.get(&id) else { continue };
        if !state.copies.of(id).any(Copy::is_stored) {
            missing.push(MissingCopy { sector: id, targets: Vec::new() });
            continue;
        }
        let staying = state.copies.of(id).filter(|copy| copy.is_stored() && state.stays(copy));
        let stored_on = Vec::from_iter(staying.map(|copy| copy.target));
        let found_before = missing.len();
        for target in required.targets {
            if !stored_on.contains(&target) && state.stays_on(id, target) {
                let has_place = stored_on.iter().all(|other| !state.exclude_each_other(target, *other));
                missing.push(MissingCopy { sector: id, targets: if has_place { vec![target] } else { Vec::new() } });
            }
        }
        let count = required.count.min(sector.copies_wanted.into());
        if missing.len() == found_before && state.count_places(stored_on.iter().copied()) < count {
            missing.push(MissingCopy { sector: id, targets: further_places(state, sector, &stored_on) });
        }
    }
    missing
}

/// For each sector that a rewrite has written, the copies that all of its new chains need together.
fn required_of_new_sectors(state: &State, checkpoint: &Checkpoint) -> BTreeMap<SectorId, RequiredCopies> {
    let add = |sum: &mut RequiredCopies, more: &RequiredCopies| {
        sum.targets.extend(&more.targets);
        sum.count = sum.count.max(more.count);
    };
    let chains = || checkpoint.rewrite.iter().flat_map(|rewrite| &rewrite.chains);
    let mut old_copies = ChainCopies::new(state);
    let (still_needed, _) = state.needed_by(BTreeSet::from_iter(chains().flat_map(|rebased| &rebased.new)));
    let mut dropped_copies = ChainCopies { ignored: still_needed, ..ChainCopies::new(state) };
    let mut of_layers: BTreeMap<LayerId, RequiredCopies> = BTreeMap::new();
    for rebased in chains() {
        let mut required = old_copies.required(rebased.source, &rebased.old);
        // A target with all dropped sectors may still get the others, and then has the old chain under its old head. A
        // rotating disk gets no history.
        let with_dropped = dropped_copies.required(rebased.source, &rebased.old).targets;
        required.targets.extend(with_dropped.into_iter().filter(|id| !state.targets[id].is_swapped()));
        for layer in &rebased.new {
            add(of_layers.entry(*layer).or_default(), &required);
        }
    }
    let own = BTreeSet::from_iter(state.sectors.of(checkpoint.id).map(|sector| sector.id));
    let mut of_sectors: BTreeMap<SectorId, RequiredCopies> = BTreeMap::new();
    for (layer, required) in &of_layers {
        for sector in state.needed_by([layer]).0.intersection(&own) {
            add(of_sectors.entry(*sector).or_default(), required);
        }
    }
    of_sectors
}

/// The targets on which a copy of a sector would count as one more.
fn further_places(state: &State, sector: &RawSector, stored_on: &[TargetId]) -> Vec<TargetId> {
    let staying = state.targets.keys().copied().filter(|target| state.stays_on(sector.id, *target));
    staying.filter(|target| stored_on.iter().all(|other| state.is_further_place(*target, *other))).collect()
}

pub fn awaited_targets(state: &State) -> BTreeSet<TargetId> {
    let Some(rewrite) = state.rewriting() else { return BTreeSet::new() };
    missing_copies(state, rewrite).into_iter().flat_map(|copy| copy.targets).collect()
}

/// True if the running rewrite waits for a copy of this sector on this target.
pub fn is_awaited(state: &State, sector: SectorId, target: TargetId) -> bool {
    let Some(rewrite) = state.rewriting() else { return false };
    if state.sectors.get(&sector).is_none_or(|record| record.checkpoint != rewrite.id) {
        return false;
    }
    missing_copies(state, rewrite).iter().any(|copy| copy.sector == sector && copy.targets.contains(&target))
}

/// True if a rewrite should be abandoned: a copy cannot be made, or none was made for a day. An open rewrite takes
/// space, and keeps the next one from starting. Only the turn of a rotating disk is worth a longer wait.
pub fn waits_in_vain(state: &State, checkpoint: &Checkpoint, now_ms: u64) -> bool {
    let missing = missing_copies(state, checkpoint);
    if missing.is_empty() {
        return false;
    }
    if missing.iter().any(|copy| copy.targets.is_empty()) {
        return true;
    }
    let copies = || state.sectors.of(checkpoint.id).flat_map(|sector| state.copies.of(sector.id));
    let last_progress_ms = copies().map(|copy| copy.stored_ms).max().unwrap_or(0);
    if now_ms.saturating_sub(last_progress_ms) < DAY_MS || copies().any(|copy| copy.lease.is_some()) {
        return false;
    }
    let is_expected = |disk: &&TargetRecord| state.is_expected_back(disk, now_ms);
    let expected = BTreeSet::from_iter(state.targets.values().filter(is_expected).map(|disk| disk.id));
    // Such a disk gets its copies from a target that is always there.
    let comes_with_rotation = |copy: &MissingCopy| {
        let holders = state.targets_with(&BTreeSet::from([copy.sector]));
        copy.targets.iter().any(|id| expected.contains(id)) && holders.iter().any(|target| !target.is_swapped())
    };
    !missing.iter().all(comes_with_rotation)
}

impl State {
    /// True for a rotating disk that is not overdue, and takes new sectors.
    pub fn is_expected_back(&self, disk: &TargetRecord, now_ms: u64) -> bool {
        !disk.paused && self.is_excused(disk, now_ms)
    }
}

#[cfg(test)]
pub(crate) mod tests;
