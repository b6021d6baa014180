//! The places of copies, and the places where more may go.

use std::collections::BTreeMap;

use zoneward_base::ids::{SectorId, TargetId};

use crate::model::{Copy, CopyState, RawSector, State};

/// The longest stored sector, in bytes, that each target takes now. A full target takes none, and some disks limit the
/// length of files. Targets that are not listed take all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Takes(BTreeMap<TargetId, u64>);

impl Takes {
    /// Limits a target to sectors of this length.
    pub fn at_most(&mut self, target: TargetId, len: u64) {
        self.0.entry(target).and_modify(|most| *most = len.min(*most)).or_insert(len);
    }

    /// True if the target takes a stored sector of this length.
    pub fn fits(&self, target: TargetId, len: u64) -> bool {
        self.0.get(&target).is_none_or(|most| len <= *most)
    }
}

/// Length of a sector's copies in bytes, which is the same for all of them; 0 if there is none.
pub fn stored_len(state: &State, sector: SectorId) -> u64 {
    state.copies.values().filter(|c| c.sector == sector).map(|c| c.stored_len).max().unwrap_or(0)
}

/// Copies that are stored or being made, and the limits of targets.
pub(super) struct Placed<'a> {
    copies: BTreeMap<SectorId, Vec<&'a Copy>>,
    takes: &'a Takes,
}

impl<'a> Placed<'a> {
    pub fn new(state: &'a State, takes: &'a Takes) -> Self {
        let mut copies: BTreeMap<SectorId, Vec<&Copy>> = BTreeMap::new();
        for c in state.copies.values().filter(|c| matches!(c.state, CopyState::Open | CopyState::Stored)) {
            copies.entry(c.sector).or_default().push(c);
        }
        Self { copies, takes }
    }

    /// The copies of a sector.
    pub fn of(&self, sector: &RawSector) -> &[&'a Copy] {
        self.copies.get(&sector.id).map_or(&[], Vec::as_slice)
    }

    /// True if a target takes a sector. System data is short, and targets keep room for it.
    pub fn takes(&self, sector: &RawSector, target: TargetId) -> bool {
        sector.system || self.of(sector).iter().all(|c| self.takes.fits(target, c.stored_len))
    }

    /// True if a target has a copy of the sector, or could take one.
    pub fn has_place(&self, sector: &RawSector, target: TargetId) -> bool {
        self.takes(sector, target) || self.of(sector).iter().any(|c| c.target == target && c.is_stored())
    }
}
