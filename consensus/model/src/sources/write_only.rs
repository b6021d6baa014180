//! An attacker who controls a node must not be able to read a write-only source's history. Only the owner's key opens
//! it.
//!
//! At first the zone needs a copy's key, to make further copies with keys of their own. Once these are made, it deletes
//! all keys, and this module decides when. A copy that is lost later is replaced by relaying the stored bytes of
//! another one. So no key may be deleted before each stored copy has a known hash to verify it by.

use std::collections::{BTreeMap, BTreeSet};

use zoneward_base::ids::{LayerId, SectorId, SourceId};

use crate::limits::FORGET_KEYS_MAX;
use crate::planning::work::Work;
use crate::records::{Checkpoint, Copy, CopyState, RawSector, State};

/// Sectors whose keys the zone should delete now.
pub fn due(state: &State) -> Vec<SectorId> {
    // Usually there is none.
    let waiting: BTreeSet<SectorId> = with_keys(state).collect();
    if waiting.is_empty() {
        return Vec::new();
    }
    let replaced = state.replaced_systems();
    let mut due = Vec::new();
    for (id, copies) in copies_of(state, &waiting) {
        let Some(sector) = state.sectors.get(&id) else { continue };
        let is_ready = if sector.system { replaced.contains(&id) } else { has_all_copies(state, sector, &copies) };
        if is_ready && may_forget(state, sector, &copies) {
            due.push(id);
            if due.len() == FORGET_KEYS_MAX {
                break;
            }
        }
    }
    due
}

/// True if a sector's checkpoint is closed, and the sector has as many copies as are required and possible.
fn has_all_copies(state: &State, sector: &RawSector, copies: &[&Copy]) -> bool {
    // Until the checkpoint is closed, another node may have to continue with these sectors.
    if state.checkpoints.get(&sector.checkpoint).is_some_and(Checkpoint::is_running) {
        return false;
    }
    let stored = copies.iter().filter(|copy| copy.is_stored() && state.stays(copy)).count();
    // Targets in one failure domain are one location. A target without a domain is a location of its own.
    let places: BTreeSet<_> = state.usable_of(&sector.targets).map(|t| t.domain.as_ref().ok_or(t.id)).collect();
    let possible = usize::from(sector.copies_wanted).min(places.len());
    stored >= possible.max(1)
}

/// Write-only sectors for which the zone still has a key.
pub fn with_keys(state: &State) -> impl Iterator<Item = SectorId> + '_ {
    state.sectors_placed(|placement| placement.write_only && placement.has_key).into_iter()
}

pub(crate) fn copies_of<'a>(state: &'a State, sectors: &BTreeSet<SectorId>) -> BTreeMap<SectorId, Vec<&'a Copy>> {
    let mut out: BTreeMap<SectorId, Vec<&Copy>> = BTreeMap::new();
    for copy in sectors.iter().flat_map(|id| state.copies.of(*id)) {
        out.entry(copy.sector).or_default().push(copy);
    }
    out
}

/// True if a sector no longer needs keys: it is complete, nobody is making a copy of it, and each copy's stored bytes
/// have a known hash.
pub(crate) fn may_forget(state: &State, sector: &RawSector, copies: &[&Copy]) -> bool {
    if !sector.write_only || !sector.is_sealed() {
        return false;
    }
    for copy in copies {
        let lacks_hash = copy.is_stored() && copy.stored_id.is_none();
        if copy.state == CopyState::Open || lacks_hash {
            return false;
        }
    }
    let mut claimed = state.leases.values().flat_map(|lease| &lease.work);
    !claimed.any(|work| matches!(work, Work::Copy { sector: id, .. } if *id == sector.id))
}

impl State {
    /// True if a copy must be read once, for its stored id, before its sector can lose its keys.
    pub fn awaits_id(&self, copy: &Copy) -> bool {
        if copy.stored_id.is_some() || !copy.is_stored() || copy.is_keyless() {
            return false;
        }
        self.sectors.get(&copy.sector).is_some_and(|sector| sector.write_only)
    }

    /// True if the zone cannot read a sector, because no copy has a key.
    pub fn is_keyless(&self, sector: SectorId) -> bool {
        let Some(record) = self.sectors.get(&sector) else { return false };
        record.write_only && record.is_sealed() && self.copies.of(sector).all(Copy::is_keyless)
    }

    /// All sectors that the zone cannot read.
    pub fn keyless(&self) -> BTreeSet<SectorId> {
        let mut out = self.sectors_placed(|placement| placement.write_only && !placement.has_key);
        out.retain(|id| self.sectors.get(id).is_some_and(RawSector::is_sealed));
        out
    }

    /// Sectors that these layers are in or name content in, and whether all of that was recorded.
    pub fn needed_by<'a>(&self, layers: impl IntoIterator<Item = &'a LayerId>) -> (BTreeSet<SectorId>, bool) {
        let mut out = BTreeSet::new();
        let mut all_known = true;
        for layer in layers.into_iter().filter_map(|id| self.layers.get(id)) {
            out.extend(layer.parts.iter().map(|p| p.sector));
            out.extend(layer.refs.iter().flatten().copied());
            all_known &= layer.refs.is_some();
        }
        (out, all_known)
    }

    /// Sectors of a source that were stored before it was write-only, and that no readable source needs.
    pub(crate) fn older_of(&self, source: SourceId) -> BTreeSet<SectorId> {
        let is_write_only = |id: SourceId| id == source || self.source_ever(id).is_some_and(|s| s.write_only);
        let (of_write_only, of_readable): (Vec<_>, Vec<_>) =
            self.layers.values().partition(|l| is_write_only(l.source));
        let (readable, all_known) = self.needed_by(of_readable.iter().map(|l| &l.id));
        // A readable source may need any sector.
        if !all_known {
            return BTreeSet::new();
        }
        let (needed, _) = self.needed_by(of_write_only.iter().filter(|l| l.source == source).map(|l| &l.id));
        let is_content = |id: &SectorId| self.sectors.get(id).is_some_and(|s| s.is_sealed() && !s.system);
        needed.difference(&readable).copied().filter(is_content).collect()
    }
}
