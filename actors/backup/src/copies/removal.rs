//! Deletes copies that the zone has abandoned or no longer needs, whether they were sealed or not.
//!
//! A prune of an old zone frees tens of thousands, so they go in batches that share their syncs and their command. The
//! file goes first and its record second: after a crash the record is still there, and the deletion is repeated. The
//! state may have changed since the plan was made, so [`DeletionRule`] is checked again before each batch.

use std::sync::atomic::{AtomicBool, Ordering};

use zoneward_model::commands::Command;
use zoneward_model::limits::CLAIM_MAX;
use zoneward_model::retention::deletion::DeletionRule;
use zoneward_sectors::ids::{CopyId, TargetId};
use zoneward_targets::TargetError;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;

pub(crate) fn remove(zone: &mut Zone, id: TargetId, copies: &[CopyId], stop: &AtomicBool) -> Result<(), ZoneError> {
    for batch in copies.chunks(CLAIM_MAX) {
        let state = zone.state();
        let mut rule = DeletionRule::new(state);
        let mut batch = batch.to_vec();
        batch.retain(|copy| state.copies.get(copy).is_some_and(|copy| rule.may_delete(copy)));
        let mut deleted = Vec::new();
        let outcome = delete_files(zone, id, &batch, stop, &mut deleted);
        // Files deleted before a failure are recorded too.
        record_deleted(zone, &deleted)?;
        outcome?;
    }
    Ok(())
}

/// How many files of a disk are deleted between two checks of the stop flag.
const DELETED_TOGETHER: usize = 64;

fn delete_files(
    zone: &Zone,
    id: TargetId,
    copies: &[CopyId],
    stop: &AtomicBool,
    deleted: &mut Vec<CopyId>,
) -> Result<(), ZoneError> {
    let target = zone.target(id).ok_or_else(|| ZoneError::NoTarget(t!("it is unreachable")))?;
    let alias = zone.keys().alias(id);
    // Only a disk gains by batches, which share a sync. Elsewhere files go one by one, so that a stop need not wait.
    let is_disk = zone.state().targets.get(&id).is_some_and(|known| known.is_disk());
    let batch_len = if is_disk { DELETED_TOGETHER } else { 1 };
    for batch in copies.chunks(batch_len) {
        if stop.load(Ordering::Relaxed) {
            return Err(ZoneError::Interrupted);
        }
        for copy in batch {
            match target.discard_incoming(alias, *copy) {
                Ok(()) | Err(TargetError::NotFound { .. }) => {}
                Err(e) => return Err(e.into()),
            }
        }
        target.remove_all(alias, batch)?;
        deleted.extend(batch);
    }
    Ok(())
}

fn record_deleted(zone: &mut Zone, deleted: &[CopyId]) -> Result<(), ZoneError> {
    if deleted.is_empty() {
        return Ok(());
    }
    zone.propose(Command::RemovedCopies { copies: deleted.to_vec() })
}
