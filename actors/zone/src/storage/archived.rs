//! Copies that a provider has moved to cold storage, from which nothing can be read at once.
//!
//! The state records them as lost, with the cause. So no rating and no new backup relies on them, and they are rebuilt
//! from other copies. Their files and keys stay: readers still try them, and `check` lets thawed ones count again.

use std::collections::BTreeSet;

use zoneward_model::commands::Command;
use zoneward_model::health::audits::{AuditResult, AuditedCopy};
use zoneward_model::records::{Copy as BackupCopy, CopyFault, CopyState, State};
use zoneward_sectors::format::sector_reader::SectorReadError;
use zoneward_sectors::ids::{CopyId, SectorId, TargetId};

use crate::Zone;
use crate::errors::ZoneError;
use crate::storage::copy_reader;

/// Whether a read failed because the copy is in an archive.
pub fn is_cause(e: &SectorReadError) -> bool {
    copy_reader::is_archived(e)
}

/// The result of such a copy's audit.
pub fn found() -> AuditResult {
    AuditResult::Gone { why: CopyFault::Archived }
}

pub fn is_marked(copy: &BackupCopy) -> bool {
    copy.state == CopyState::Lost && copy.trouble == Some(CopyFault::Archived)
}

/// Whether all copies that are damaged or lost are merely archived.
pub fn is_all_harm(state: &State) -> bool {
    state.copies.unsettled().all(|c| c.is_stored() || c.is_open() || is_marked(c))
}

pub fn mark(zone: &mut Zone, copy: CopyId) -> Result<(), ZoneError> {
    match zone.propose(Command::Audited { results: vec![AuditedCopy { copy, found: found() }] }) {
        // The copy has left the zone, or an audit has claimed it and will find the same.
        Err(ZoneError::LeaseEnded) => Ok(()),
        Err(e) if e.is_refusal() => Ok(()),
        done => done,
    }
}

/// Counts the needed sectors of which a target has only an archived copy, and no other target a readable one.
pub fn only_on(state: &State, target: TargetId) -> usize {
    let archived = state.copies.values().filter(|c| c.target == target && is_marked(c));
    let mut sectors: BTreeSet<SectorId> = archived.map(|c| c.sector).collect();
    if !sectors.is_empty() {
        let replaced = state.replaced_systems();
        let readable: BTreeSet<SectorId> = state.copies.values().filter(|c| c.is_stored()).map(|c| c.sector).collect();
        sectors.retain(|sector| !readable.contains(sector) && !replaced.contains(sector));
    }
    sectors.len()
}
