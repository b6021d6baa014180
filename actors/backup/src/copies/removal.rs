//! Deletes the files of given-up copies, sealed or not, and then their records.
//!
//! A prune of an old zone frees tens of thousands, so they go in batches that share their syncs and their command.

use std::sync::atomic::{AtomicBool, Ordering};

use zoneward_consensus::command::Command;
use zoneward_consensus::limits::CLAIM_MAX;
use zoneward_sectors::ids::{CopyId, TargetId};
use zoneward_targets::TargetError;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;

pub(crate) fn remove(zone: &mut Zone, id: TargetId, copies: &[CopyId], stop: &AtomicBool) -> Result<(), ZoneError> {
    for batch in copies.chunks(CLAIM_MAX) {
        let mut deleted = Vec::new();
        let done = delete_files(zone, id, batch, stop, &mut deleted);
        record(zone, &deleted)?;
        done?;
    }
    Ok(())
}

/// Files of a disk that are deleted between two looks at the stop flag.
const DELETED_TOGETHER: usize = 64;

fn delete_files(
    zone: &Zone,
    id: TargetId,
    copies: &[CopyId],
    stop: &AtomicBool,
    deleted: &mut Vec<CopyId>,
) -> Result<(), ZoneError> {
    let target = zone.target(id).ok_or_else(|| ZoneError::NoTarget("it is not reachable".into()))?;
    let alias = zone.keys().alias(id);
    // Only the files of a disk gain by going together: they share a sync. Others go one by one, so that a stop need not wait.
    let is_disk = zone.state().targets.get(&id).is_some_and(|known| known.is_disk());
    for neighbours in copies.chunks(if is_disk { DELETED_TOGETHER } else { 1 }) {
        if stop.load(Ordering::Relaxed) {
            return Err(ZoneError::Interrupted);
        }
        for copy in neighbours {
            match target.discard_incoming(alias, *copy) {
                Ok(()) | Err(TargetError::NotFound { .. }) => {}
                Err(e) => return Err(e.into()),
            }
        }
        target.remove_all(alias, neighbours)?;
        deleted.extend(neighbours);
    }
    Ok(())
}

fn record(zone: &mut Zone, deleted: &[CopyId]) -> Result<(), ZoneError> {
    let together = Command::RemovedCopies { copies: deleted.to_vec() };
    if deleted.len() > 1 && zone.state().feature_level() >= together.level() {
        return zone.propose(together);
    }
    deleted.iter().try_for_each(|copy| zone.propose(Command::AbandonCopy { copy: *copy }))
}
