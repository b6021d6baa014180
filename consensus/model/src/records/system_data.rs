//! Each backup sends a snapshot of the zone's state to the targets, and that snapshot grows with each year.
//!
//! So from feature level 5, a system sector may be a *difference*: it holds only the records that changed since an
//! earlier, whole one, its *base*. [`changes`] tracks those records. This module chooses the base, and decides which
//! system sectors are still needed.
//!
//! The newest two system sectors must never need the same sector, so that one damaged file cannot take both.
//! Differences therefore alternate between two bases.

pub mod changes;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use zoneward_base::ids::{SectorId, TargetId};

use crate::commands::apply::StateRow;
use crate::planning::plan::newest_system;
use crate::records::{Copy, CopyState, RawSector, State};

/// Below this many compressed bytes of a whole state, a difference saves too little to depend on a second file.
pub const BASE_LEN_MIN: u64 = 16 << 10;

/// The content of a system sector. Those of releases before 0.5.0 have no recorded form.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum SystemForm {
    Whole { revision: u64 },
    Difference { base: SectorId },
}

/// The base and the records of a difference.
#[derive(Debug)]
pub struct NextDifference<'a> {
    pub base: &'a RawSector,
    pub changed: BTreeSet<StateRow>,
}

impl RawSector {
    /// The sectors that a reader of this one needs: its base, if it has one, and itself.
    pub fn with_base(&self) -> impl Iterator<Item = SectorId> + use<> {
        self.base.into_iter().chain([self.id])
    }
}

impl State {
    /// The newest system sector and its base. Every target is to have them.
    pub fn newest_systems(&self) -> BTreeSet<SectorId> {
        newest_system(self).into_iter().flat_map(RawSector::with_base).collect()
    }

    /// Sealed system sectors, the newest first.
    pub(crate) fn systems(&self) -> Vec<&RawSector> {
        let mut systems: Vec<_> = self.sectors.unsettled().filter(|s| s.system && s.is_sealed()).collect();
        systems.sort_by_key(|s| (self.seq_or_zero(s.checkpoint), s.created_ms));
        systems.reverse();
        systems
    }

    /// True if a system sector or its base has no stored copy left.
    fn is_lost_system(&self, system: &RawSector) -> bool {
        system.with_base().any(|part| !self.copies.of(part).any(|c| c.is_stored()))
    }

    /// The newest system sector, and the one that a recovery falls back to.
    fn kept_systems(&self) -> Vec<&RawSector> {
        let mut systems = self.systems();
        // A whole state shares no file with an older sector, so any readable one can be its fallback. Without
        // differences, earlier releases may apply the same commands, and they keep the newest two.
        if let Some(newest) = systems.first()
            && newest.base.is_none()
            && !self.is_lost_system(newest)
            && systems.iter().any(|s| s.base.is_some())
        {
            systems.retain(|s| !self.is_lost_system(s));
        }
        systems.truncate(2);
        systems
    }

    /// System sectors that newer ones replaced: all but the newest, its fallback, and the bases that are still needed.
    pub fn replaced_systems(&self) -> BTreeSet<SectorId> {
        let mut needed = BTreeSet::from_iter(self.kept_systems().into_iter().flat_map(RawSector::with_base));
        for open in self.sectors.unsettled().filter(|sector| !sector.is_sealed()) {
            if let Some(base) = open.base {
                needed.insert(base);
            }
        }
        if let Some(head) = &self.head
            && let Some(of_head) = self.sectors.get(&head.sector)
            && let Some(base) = of_head.base
        {
            needed.insert(base);
        }
        self.systems().iter().map(|system| system.id).filter(|id| !needed.contains(id)).collect()
    }

    /// If a target is known to have lost the last system data that it got: the number of the newest checkpoint that a
    /// recovery from it still finds, or 0.
    pub(crate) fn falls_back_to(&self, target: TargetId) -> Option<u64> {
        let head = self.head.as_ref()?;
        // A recovered state does not list the system sector that it came from.
        if !self.sectors.contains_key(&head.sector) {
            return None;
        }
        let systems = self.systems();
        let was_stored = |c: &Copy| matches!(c.state, CopyState::Stored | CopyState::Damaged | CopyState::Lost);
        let was_sent = |system: SectorId| self.copies.of(system).any(|copy| copy.target == target && was_stored(copy));
        let last_sent = systems.iter().find(|system| was_sent(system.id))?;
        if self.has_system(target, last_sent.id) {
            return None;
        }
        match systems.iter().find(|system| self.has_system(target, system.id)) {
            Some(readable) => Some(self.seq_or_zero(readable.checkpoint)),
            None => Some(0),
        }
    }

    pub fn is_stored_on(&self, sector: SectorId, target: TargetId) -> bool {
        self.copies.of(sector).any(|c| c.target == target && c.is_stored())
    }

    /// True if a target has a system sector and its base, so that it can show their head.
    pub fn has_system(&self, target: TargetId, system: SectorId) -> bool {
        let Some(system) = self.sectors.get(&system) else { return false };
        system.with_base().all(|part| self.is_stored_on(part, target))
    }

    /// The difference that the next system sector should hold, if its first copy goes to `first`. `None`: a whole state
    /// is due. `answers` says whether any node can use a target now.
    pub fn next_difference(&self, first: TargetId, answers: impl Fn(TargetId) -> bool) -> Option<NextDifference<'_>> {
        let next = self.possible_difference(first, answers)?;
        if next.base.raw_len < BASE_LEN_MIN {
            return None;
        }
        let differences_outweigh_base = self.changes.base(next.base.id)?.sent >= next.base.raw_len;
        if differences_outweigh_base {
            return None;
        }
        // After a large prune, a whole state is hardly longer, and frees the space of the base.
        let records = self.checkpoints.len() + self.layers.len() + self.sectors.len() + self.copies.len();
        if next.changed.len() > records / 2 {
            return None;
        }
        Some(next)
    }

    /// Like [`Self::next_difference`], however little the difference saves.
    pub fn possible_difference(
        &self,
        first: TargetId,
        answers: impl Fn(TargetId) -> bool,
    ) -> Option<NextDifference<'_>> {
        let [newest, second] = self.kept_systems()[..] else { return None };
        if self.is_lost_system(newest) {
            // Otherwise all readable differences would need the same base.
            return None;
        }
        let base = self.sectors.get(&second.base.unwrap_or(second.id))?;
        let is_independent = !self.newest_systems().contains(&base.id);
        let is_available = self.is_stored_on(base.id, first) && !self.shuts_out_a_target(base.id, answers);
        if !is_independent || !is_available {
            return None;
        }
        let tracked = self.changes.base(base.id)?;
        Some(NextDifference { base, changed: self.changes.since(tracked.revision) })
    }

    /// True if a usable target cannot get a sector, because the one copy of its failure domain is unreachable.
    fn shuts_out_a_target(&self, sector: SectorId, answers: impl Fn(TargetId) -> bool) -> bool {
        let available: Vec<TargetId> = self.usable_targets().map(|t| t.id).filter(|id| answers(*id)).collect();
        let staying = self.copies.of(sector).filter(|c| c.is_stored() && self.stays(c));
        let mut away = staying.filter(|c| !available.contains(&c.target));
        away.any(|copy| available.iter().any(|target| self.exclude_each_other(*target, copy.target)))
    }
}

#[cfg(test)]
mod tests;
