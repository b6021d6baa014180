//! Hashing each byte three times costs much of a backup's processor time. This file says which of those hashes a zone
//! may skip when it stores a sector.

use zoneward_model::records::State;
use zoneward_sectors::format::sector_writer::SkippedHashing;
use zoneward_sectors::ids::SectorId;

/// The hashes that a copy of this sector can do without.
pub(crate) fn spare(state: &State, sector: SectorId) -> SkippedHashing {
    // System data is small, and loses its keys when any source becomes write-only.
    let keeps_keys = match state.sectors.get(&sector) {
        Some(known) => !known.write_only && !known.system,
        None => false,
    };
    SkippedHashing { leaves: true, pieces: keeps_keys }
}
