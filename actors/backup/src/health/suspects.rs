//! A restore or a download that finds a bad copy simply uses another, and the zone would keep relying on the bad one.
//! So readers note such copies as *suspects*, and this module reports them to the zone.
//!
//! The failed part is read once more, and judged as in an audit. So neither a network fault nor an unplugged disk marks
//! a copy as damaged.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use zoneward_model::commands::Command;
use zoneward_model::health::audits::AuditResult;
use zoneward_model::records::{Copy as BackupCopy, CopyState};
use zoneward_sectors::format::sector_reader::SectorReadError;
use zoneward_sectors::ids::{CopyId, TargetId};
use zoneward_targets::SectorListing;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::storage::archived;
use zoneward_zone::storage::copy_reader::{SectorOpener, SuspectCopies};
use zoneward_zone::util::failure_log;

use super::audit::{judge_failure, spare_if_last};
use super::verify_copy::{ExaminedCopy, SegmentBuffers};
use crate::heads::freshness::verify_head;

/// Marks the suspects that are damaged or lost, and returns their number. After an error the others stay suspects.
pub fn examine(zone: &mut Zone, suspects: &SuspectCopies, stop: &AtomicBool) -> Result<u64, ZoneError> {
    // The reader's state may be hours old. A copy that was pruned since is not lost.
    zone.refresh();
    let mut lacking = BTreeSet::new();
    let mut marked = examine_each(zone, suspects, &mut lacking, stop)?;
    // Where one sector is gone, all may be. A zone that replaced only this one would look intact.
    for &id in &lacking {
        let Some(target) = zone.target(id) else { continue };
        match target.list(zone.keys().alias(id)) {
            Ok(listing) => {
                for copy in unlisted(zone, id, &listing) {
                    suspects.unlisted(copy);
                }
            }
            Err(e) => failure_log::failed("list a target that lacks a sector", &ZoneError::from(e)),
        }
    }
    if !lacking.is_empty() {
        marked += examine_each(zone, suspects, &mut lacking, stop)?;
    }
    for id in lacking {
        if let Err(e) = verify_head(zone, id) {
            failure_log::failed("rewrite a target's head record and key files", &e);
        }
    }
    Ok(marked)
}

/// The stored copies of a target that are missing from its list.
pub fn unlisted<'a>(zone: &'a Zone, target: TargetId, listing: &'a SectorListing) -> impl Iterator<Item = CopyId> + 'a {
    let stored = zone.state().copies.values().filter(move |c| c.target == target && c.is_stored());
    let listed: BTreeSet<CopyId> = listing.sectors.iter().map(|(id, _)| *id).collect();
    stored.map(|c| c.id).filter(move |id| !listed.contains(id))
}

/// Reads each suspect again, and returns how many were marked. `lacking` gets the targets on which a copy is gone.
fn examine_each(
    zone: &mut Zone,
    suspects: &SuspectCopies,
    lacking: &mut BTreeSet<TargetId>,
    stop: &AtomicBool,
) -> Result<u64, ZoneError> {
    // An owner's key from another time would make an intact copy look damaged.
    let opener = zone.opener_with(None);
    let mut marked = 0;
    let mut silent: BTreeSet<TargetId> = BTreeSet::new();
    for (id, segment) in suspects.all() {
        let can_be_read = |copy: &&BackupCopy| {
            copy.is_stored() && zone.target(copy.target).is_some() && !silent.contains(&copy.target)
        };
        let Some(copy) = zone.state().copies.get(&id).filter(can_be_read).cloned() else {
            suspects.clear(id);
            continue;
        };
        let mut found = None;
        if let Err(e) = read_again(&opener, &copy, segment, stop) {
            if archived::is_cause(&e) {
                archived::mark(zone, id)?;
                suspects.clear(id);
                continue;
            }
            if !e.is_damage() {
                // Each further request to an unresponsive target may cost a timeout.
                silent.insert(copy.target);
            }
            if let Some(verdict) = judge_failure(zone, &copy, &e) {
                found = spare_if_last(zone, &copy, verdict, stop);
            }
        }
        if stop.load(Ordering::Relaxed) {
            return Err(ZoneError::Interrupted);
        }
        if matches!(found, Some(AuditResult::Gone { .. })) {
            lacking.insert(copy.target);
        }
        if mark(zone, &copy, found)? {
            marked += 1;
        }
        suspects.clear(id);
    }
    Ok(marked)
}

/// Opens a copy, and verifies the unit with the segment at which the reader failed.
fn read_again(
    opener: &SectorOpener,
    copy: &BackupCopy,
    segment: Option<u64>,
    stop: &AtomicBool,
) -> Result<(), SectorReadError> {
    let examined = ExaminedCopy::of(opener, copy)?;
    if let Some(segment) = segment
        && let Some(unit) = (0..examined.units()).find(|unit| examined.segments(*unit).contains(&segment))
    {
        examined.read(unit, &mut SegmentBuffers::new(), stop)?;
    }
    Ok(())
}

/// Reports a damaged or missing copy to the zone. True if it was marked.
fn mark(zone: &mut Zone, copy: &BackupCopy, found: Option<AuditResult>) -> Result<bool, ZoneError> {
    let state = match found {
        Some(AuditResult::Wrong { .. }) => CopyState::Damaged,
        Some(AuditResult::Gone { .. }) => CopyState::Lost,
        _ => return Ok(false),
    };
    match zone.propose(Command::MarkCopy { copy: copy.id, state }) {
        Ok(()) => Ok(true),
        // The copy has left the zone meanwhile.
        Err(e) if e.is_refusal() => Ok(false),
        Err(e) => Err(e),
    }
}
