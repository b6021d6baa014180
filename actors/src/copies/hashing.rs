//! Which hashes a zone spares when it stores a sector (decision 0071).
//!
//! The first release takes a shared leaf for damage. So only a zone that has left that release behind spares any.

use zoneward_consensus::command::Command;
use zoneward_consensus::model::State;
use zoneward_sectors::fsx;
use zoneward_sectors::ids::SectorId;
use zoneward_sectors::sector_writer::Spare;

use crate::home::files;
use crate::zone::Zone;
use crate::zone::errors::ZoneError;

/// A shorter backup gains a few milliseconds at most, which is no reason to shut the first release out.
const WORTH_LEN: u64 = 16 << 20;

/// The hashes that a copy of this sector can do without.
pub(crate) fn spare(state: &State, sector: SectorId) -> Spare {
    // System data is short, and loses its keys with any source that becomes write-only.
    let keeps_keys = state.sectors.get(&sector).is_some_and(|s| !s.write_only && !s.system);
    Spare { leaves: state.spares_hashes(), pieces: state.spares_hashes() && keeps_keys }
}

/// Raises a new zone of one device before it stores about `len` bytes. A zone that the first release made may have to go
/// back to it, so there the owner decides. A zone of several devices is raised with its list of devices.
pub(crate) fn raise_new_zone(zone: &mut Zone, len: u64) -> Result<(), ZoneError> {
    let is_due = len >= WORTH_LEN && !zone.state().spares_hashes() && zone.state().nodes.len() == 1;
    if !is_due || !is_new(zone) {
        return Ok(());
    }
    match zone.propose(Command::RaiseLevel {}) {
        // Another device joined meanwhile.
        Err(e) if e.is_refusal() => Ok(()),
        raised => raised.map(drop),
    }
}

/// Whether this home made the zone. An `init` that was killed may have left the mark of another one.
fn is_new(zone: &Zone) -> bool {
    let id = zone.keys().zone().to_string();
    fsx::read_limited(&files::NEW_ZONE.path(zone.home.dir()), id.len() as u64).is_ok_and(|mark| mark == id.as_bytes())
}
