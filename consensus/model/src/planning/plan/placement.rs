//! The state says where copies are, but not which targets are full or unplugged right now. A plan that ignored this
//! would wait for copies that no node can make.
//!
//! [`TargetCapacities`] carries these observations of a node. [`PlacementView`] joins them with the state, and tells
//! the planner which sectors lack copies, which can be read now, and which targets can take them.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use zoneward_base::ids::{SectorId, TargetId};

use crate::health::quotas::{ReportedTerms, outlook};
use crate::limits::COPIES_MAX;
use crate::planning::third_copies::spare_space;
use crate::records::{Copy, CopyState, RawSector, SectorPlacement, State, TargetRecord};

/// The limits of targets that a node knows beyond the state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TargetCapacities {
    /// The longest stored sector, in bytes, that each target takes now. A full target takes none, and some disks limit
    /// the length of files. Targets that are not listed take all.
    longest: BTreeMap<TargetId, u64>,
    /// The free bytes of targets that report them.
    pub free: BTreeMap<TargetId, u64>,
    /// The targets that no node can read now. With `None`, those are absent that no node reports.
    pub absent: Option<BTreeSet<TargetId>>,
    /// Sectors that could not be read, although a target that answers has them.
    pub unreadable: BTreeSet<SectorId>,
}

impl TargetCapacities {
    /// For a forecast, which also counts the copies to targets that are offline now.
    pub fn all_present() -> Self {
        Self { absent: Some(BTreeSet::new()), ..Self::default() }
    }

    /// Limits a target to sectors of this length.
    pub fn at_most(&mut self, target: TargetId, len: u64) {
        let longest = self.longest.entry(target).or_insert(len);
        *longest = len.min(*longest);
    }

    /// True if the target takes a stored sector of this length.
    pub fn fits(&self, target: TargetId, len: u64) -> bool {
        match self.longest.get(&target) {
            Some(longest) => len <= *longest,
            None => true,
        }
    }

    /// The bytes that third copies may still take on a target.
    fn spare_space(&self, state: &State, target: TargetId) -> u64 {
        let Some(record) = state.targets.get(&target) else { return 0 };
        let reported = ReportedTerms { free_bytes: self.free.get(&target).copied(), ..ReportedTerms::default() };
        spare_space(&outlook(state, record, Some(&reported), state.last_time_ms)).unwrap_or(u64::MAX)
    }

    /// True if the target takes the next copy of each of these sectors of content, taken singly.
    pub fn has_space(&self, state: &State, target: TargetId, sectors: impl IntoIterator<Item = SectorId>) -> bool {
        let mut spare = None;
        sectors.into_iter().all(|id| {
            let len = stored_len(state, id);
            let is_third = state.sectors.get(&id).is_some_and(|sector| state.lacks_only_third_copy(sector));
            self.fits(target, len)
                && (!is_third || len <= *spare.get_or_insert_with(|| self.spare_space(state, target)))
        })
    }
}

/// Length of a sector's copies in bytes, which is the same for all of them; 0 if there is none.
pub fn stored_len(state: &State, sector: SectorId) -> u64 {
    state.copies.of(sector).map(|c| c.stored_len).max().unwrap_or(0)
}

/// The targets that no node reports. If no node reports any, none counts as absent.
fn unreported(state: &State) -> BTreeSet<TargetId> {
    if state.targets.values().all(|target| target.reached_by.is_empty()) {
        return BTreeSet::new();
    }
    state.targets.values().filter(|target| target.reached_by.is_empty()).map(|target| target.id).collect()
}

/// Copies that are stored or being made, and the limits of targets.
pub(super) struct PlacementView<'a> {
    state: &'a State,
    takes: &'a TargetCapacities,
    absent: BTreeSet<TargetId>,
    /// A cache of [`TargetCapacities::spare_space`], which counts all copies.
    spare: RefCell<BTreeMap<TargetId, u64>>,
    /// The targets that may get copies, now or when they are back. Nothing waits for a swapped disk.
    pub targets: Vec<&'a TargetRecord>,
}

impl<'a> PlacementView<'a> {
    pub fn new(state: &'a State, takes: &'a TargetCapacities) -> Self {
        let absent = takes.absent.clone().unwrap_or_else(|| unreported(state));
        let targets = state.usable_targets().filter(|t| !(t.is_swapped() && absent.contains(&t.id))).collect();
        Self { state, takes, absent, spare: RefCell::default(), targets }
    }

    /// The copies of a sector that are stored or being written.
    pub fn of(&self, sector: &RawSector) -> Vec<&'a Copy> {
        self.state.copies.of(sector.id).filter(|c| matches!(c.state, CopyState::Open | CopyState::Stored)).collect()
    }

    pub fn may_get_copies(&self, id: TargetId) -> bool {
        self.targets.iter().any(|target| target.id == id)
    }

    /// The copies that count towards a sector's goal. An unfinished one does not if its target cannot take the rest.
    pub fn count_copies(&self, sector: &RawSector) -> usize {
        let counts = |copy: &&Copy| {
            let will_be_stored = || copy.is_stored() || self.takes(sector, copy.target);
            self.state.stays(copy) && will_be_stored()
        };
        let targets = self.of(sector).into_iter().filter(counts).map(|copy| copy.target);
        // Each swapped disk needs the system data. For content, they count as one location.
        if sector.system { targets.count() } else { self.state.count_places(targets) }
    }

    /// The sectors of content for which a copy may be planned: one is begun, or a target could take one that is
    /// missing.
    pub fn unfinished(&self) -> Vec<&'a RawSector> {
        let state = self.state;
        let mut ids = state.sectors_placed(|placement| {
            (self.lacks_copies(placement) && self.has_free_target(placement)) || self.lacks_assigned(placement)
        });
        for copy in state.copies.unsettled().filter(|copy| copy.state == CopyState::Open) {
            ids.insert(copy.sector);
        }
        ids.iter().filter_map(|id| state.sectors.get(id)).filter(|s| s.is_sealed() && !s.system).collect()
    }

    /// True if a copy on some chosen target would count as one more.
    fn has_free_target(&self, placement: &SectorPlacement) -> bool {
        let staying = self.staying(placement);
        let mut chosen = self.targets.iter().filter(|target| self.state.is_chosen(&placement.targets, target.id));
        chosen.any(|target| staying.iter().all(|old| self.state.is_further_place(target.id, *old)))
    }

    fn lacks_copies(&self, placement: &SectorPlacement) -> bool {
        self.state.count_places(self.staying(placement).into_iter()) < usize::from(placement.copies_wanted)
    }

    fn lacks_assigned(&self, placement: &SectorPlacement) -> bool {
        let staying = self.staying(placement);
        self.targets.iter().any(|target| self.state.is_owed(&placement.assigned, target.id, &staying))
    }

    /// The assigned targets that take a sector, and have no copy of it. `used` has the targets of its copies, and gets
    /// these too.
    pub fn add_owed(&self, sector: &RawSector, used: &mut Vec<TargetId>) -> Vec<TargetId> {
        let mut owed = Vec::new();
        for target in self.targets.iter().map(|target| target.id) {
            if self.state.is_owed(&sector.assigned, target, used) && self.takes_beside(sector, target, used) {
                used.push(target);
                owed.push(target);
            }
        }
        owed
    }

    /// The targets of the stored copies that [stay](State::stays).
    fn staying(&self, placement: &SectorPlacement) -> Vec<TargetId> {
        let kept = placement.stored_on.iter().filter_map(|id| self.state.targets.get(id)).filter(|t| !t.leaving);
        kept.map(|t| t.id).filter(|id| self.state.is_chosen(&placement.targets, *id)).collect()
    }

    pub fn answers(&self, target: TargetId) -> bool {
        !self.absent.contains(&target)
    }

    /// True if an intact copy can be read now.
    pub fn is_readable(&self, sector: &RawSector) -> bool {
        if self.takes.unreadable.contains(&sector.id) {
            return false;
        }
        let is_staged = !sector.staged.is_empty();
        let mut stored = self.of(sector).into_iter().filter(|copy| copy.is_stored());
        stored.any(|copy| is_staged || self.answers(copy.target))
    }

    /// True if a target takes a sector. Targets keep space for system data. A difference goes only where its base is.
    pub fn takes(&self, sector: &RawSector, target: TargetId) -> bool {
        if let Some(base) = sector.base {
            return self.state.is_stored_on(base, target);
        }
        if sector.system {
            return true;
        }
        if self.state.lacks_only_third_copy(sector) && !self.fits_as_third(sector, target) {
            return false;
        }
        self.state.is_chosen(&sector.targets, target)
            && self.of(sector).iter().all(|copy| self.takes.fits(target, copy.stored_len))
    }

    /// Like [`Self::takes`], once the sector has its copies on the `used` targets.
    pub fn takes_beside(&self, sector: &RawSector, target: TargetId, used: &[TargetId]) -> bool {
        let is_third = self.state.is_third_copy(sector, used.iter().copied());
        self.takes(sector, target) && (!is_third || self.fits_as_third(sector, target))
    }

    /// True if a copy on this target would have to be left out as a third one, so that another should get the second.
    pub fn is_tight(&self, sector: &RawSector, target: TargetId) -> bool {
        !sector.system && sector.copies_wanted >= COPIES_MAX && !self.fits_as_third(sector, target)
    }

    fn fits_as_third(&self, sector: &RawSector, target: TargetId) -> bool {
        let mut spare = self.spare.borrow_mut();
        let spare = spare.entry(target).or_insert_with(|| self.takes.spare_space(self.state, target));
        stored_len(self.state, sector.id) <= *spare
    }

    /// True if a target can take these sectors, and keep space for the next backups.
    pub fn has_spare_space(&self, target: TargetId, sectors: &[&RawSector]) -> bool {
        let Some(free) = self.takes.free.get(&target) else { return false };
        let len = |sector: &&RawSector| self.of(sector).iter().map(|copy| copy.stored_len).max().unwrap_or(0);
        sectors.iter().map(len).sum::<u64>() <= crate::planning::rotation::spare_space(*free)
    }
}
