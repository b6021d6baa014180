//! The places of copies, and the places where more may go.

use std::collections::{BTreeMap, BTreeSet};

use zoneward_base::ids::{SectorId, TargetId};

use crate::model::{Copy, CopyState, Placement, RawSector, State, Target};

/// The limits of targets that a node knows beyond the state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Takes {
    /// The longest stored sector, in bytes, that each target takes now. A full target takes none, and some disks limit the
    /// length of files. Targets that are not listed take all.
    longest: BTreeMap<TargetId, u64>,
    /// The free bytes of targets that tell them.
    pub free: BTreeMap<TargetId, u64>,
    /// The targets that no device can read now. With `None`, those are absent that no node reports.
    pub absent: Option<BTreeSet<TargetId>>,
    /// Sectors that could not be read, although a target that answers has them.
    pub unreadable: BTreeSet<SectorId>,
}

impl Takes {
    /// Limits a target to sectors of this length.
    pub fn at_most(&mut self, target: TargetId, len: u64) {
        self.longest.entry(target).and_modify(|most| *most = len.min(*most)).or_insert(len);
    }

    /// True if the target takes a stored sector of this length.
    pub fn fits(&self, target: TargetId, len: u64) -> bool {
        self.longest.get(&target).is_none_or(|most| len <= *most)
    }
}

/// Length of a sector's copies in bytes, which is the same for all of them; 0 if there is none.
pub fn stored_len(state: &State, sector: SectorId) -> u64 {
    state.copies.of(sector).map(|c| c.stored_len).max().unwrap_or(0)
}

/// The targets that no node reports. If no node reports any, none counts as absent.
fn unreported(state: &State) -> BTreeSet<TargetId> {
    let told = state.targets.values().any(|t| !t.reached_by.is_empty());
    state.targets.values().filter(|t| told && t.reached_by.is_empty()).map(|t| t.id).collect()
}

/// Copies that are stored or being made, and the limits of targets.
pub(super) struct Placed<'a> {
    state: &'a State,
    takes: &'a Takes,
    absent: BTreeSet<TargetId>,
    /// The targets that may get copies, now or when they are back. Nothing waits for a swapped disk.
    pub targets: Vec<&'a Target>,
}

impl<'a> Placed<'a> {
    pub fn new(state: &'a State, takes: &'a Takes) -> Self {
        let absent = takes.absent.clone().unwrap_or_else(|| unreported(state));
        let targets = state.usable_targets().filter(|t| !(t.is_swapped() && absent.contains(&t.id))).collect();
        Self { state, takes, absent, targets }
    }

    /// The copies of a sector.
    pub fn of(&self, sector: &RawSector) -> Vec<&'a Copy> {
        self.state.copies.of(sector.id).filter(|c| matches!(c.state, CopyState::Open | CopyState::Stored)).collect()
    }

    /// The sectors of content for which a copy may be planned: one is begun, or a target could take one that is missing.
    pub fn unfinished(&self) -> Vec<&'a RawSector> {
        let state = self.state;
        let mut ids = state.sectors_placed(|placement| {
            let staying = self.staying(placement);
            let is_further = |new| staying.iter().all(|old| state.is_further_place(new, *old));
            self.lacks_copies(placement)
                && self.targets.iter().any(|t| state.is_chosen(&placement.targets, t.id) && is_further(t.id))
        });
        ids.extend(state.copies.unsettled().filter(|c| c.state == CopyState::Open).map(|c| c.sector));
        ids.iter().filter_map(|id| state.sectors.get(id)).filter(|s| s.is_sealed() && !s.system).collect()
    }

    /// The sectors with fewer copies than they want, and than they have targets that answer.
    pub fn short_of_copies(&self) -> BTreeSet<SectorId> {
        self.state.sectors_placed(|placement| {
            let chosen = self.targets.iter().filter(|t| self.state.is_chosen(&placement.targets, t.id));
            let at_hand = chosen.filter(|t| self.answers(t.id)).count();
            self.lacks_copies(placement) && self.state.count_places(self.staying(placement).into_iter()) < at_hand
        })
    }

    fn lacks_copies(&self, placement: &Placement) -> bool {
        self.state.count_places(self.staying(placement).into_iter()) < usize::from(placement.copies_wanted)
    }

    /// The targets of the stored copies that [stay](State::stays).
    fn staying(&self, placement: &Placement) -> Vec<TargetId> {
        let kept = placement.stored_on.iter().filter_map(|id| self.state.targets.get(id)).filter(|t| !t.leaving);
        kept.map(|t| t.id).filter(|id| self.state.is_chosen(&placement.targets, *id)).collect()
    }

    pub fn answers(&self, target: TargetId) -> bool {
        !self.absent.contains(&target)
    }

    /// True if there is a whole copy to copy from now.
    pub fn is_readable(&self, sector: &RawSector) -> bool {
        let is_at_hand = |c: &&Copy| c.is_stored() && (self.answers(c.target) || !sector.staged.is_empty());
        self.of(sector).iter().any(is_at_hand) && !self.takes.unreadable.contains(&sector.id)
    }

    /// True if a target takes a sector. Targets keep room for system data. A difference follows its base.
    pub fn takes(&self, sector: &RawSector, target: TargetId) -> bool {
        if let Some(base) = sector.base {
            return self.state.is_stored_on(base, target);
        }
        let fits = || self.of(sector).iter().all(|c| self.takes.fits(target, c.stored_len));
        sector.system || (self.state.is_chosen(&sector.targets, target) && fits())
    }

    /// True if a target can take these sectors, and keep room for the next backups.
    pub fn has_spare_room(&self, target: TargetId, sectors: &[&RawSector]) -> bool {
        let len = |s: &&RawSector| self.of(s).iter().map(|c| c.stored_len).max().unwrap_or(0);
        self.takes
            .free
            .get(&target)
            .is_some_and(|free| sectors.iter().map(len).sum::<u64>() <= crate::rotation::spare_room(*free))
    }

    /// True if a target has a copy of the sector, or could take one.
    pub fn has_place(&self, sector: &RawSector, target: TargetId) -> bool {
        self.takes(sector, target)
            || self.of(sector).iter().any(|c| c.target == target && c.is_stored() && self.state.stays(c))
    }
}
