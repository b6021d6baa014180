//! Proves that a target no longer has the files which a verified erasure has deleted. A deletion alone does not show
//! that: buckets and target servers may keep deleted files.

use std::collections::BTreeMap;

use zoneward_model::commands::Command;
use zoneward_model::health::safety_rating::DAY_MS;
use zoneward_model::records::State;
use zoneward_model::retention::erasure::{Erasure, ErasureStep, TargetErasure, TargetFinding};
use zoneward_sectors::ids::TargetId;
use zoneward_targets::{Target, TargetError};
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::clock::now_ms;
use zoneward_zone::util::log::dropped;

use crate::copies::bucket_locks;
use crate::journal::timeline::Timeline;

/// The targets on which the zone has deleted all files of a verified erasure, and that are not confirmed yet.
pub(super) fn awaiting_proof<'a>(state: &'a State, erasure: &'a Erasure) -> impl Iterator<Item = TargetId> {
    let is_deleted = |record: &TargetErasure| !record.copies.iter().any(|copy| state.copies.contains_key(copy));
    let open =
        erasure.open_targets(state).filter(move |(_, record)| erasure.verified_ms.is_some() && is_deleted(record));
    open.map(|(id, _)| id)
}

/// Checks each such target that this node can use, and records what it finds.
pub fn check_targets(zone: &mut Zone) -> Result<(), ZoneError> {
    if zone.state().erasures().iter().all(|erasure| awaiting_proof(zone.state(), erasure).next().is_none()) {
        return Ok(());
    }
    let journals = Timeline::with_marks(zone, &[]);
    let state = zone.shared_state();
    for erasure in state.erasures() {
        for id in awaiting_proof(&state, erasure) {
            let Some(target) = zone.target(id).cloned() else { continue };
            let Some(record) = erasure.targets.get(&id) else { continue };
            let found = match has_older_journal(&state, &journals, erasure, id) {
                true => Ok(TargetFinding::Journal),
                false => find(zone, (id, record), &*target),
            };
            match found {
                Ok(finding) if Some(finding) == record.finding => {}
                Ok(finding) => {
                    zone.propose(Command::Erase {
                        step: ErasureStep::Found { id: erasure.order.id, target: id, finding },
                    })?;
                }
                // The target stays unconfirmed, and is checked again later.
                Err(e) => dropped("check a target for erased data", Err::<(), _>(e)),
            }
        }
    }
    Ok(())
}

/// True if a target may have a journal with changes from before the first backup that excluded the erased paths.
fn has_older_journal(state: &State, journals: &Timeline, erasure: &Erasure, target: TargetId) -> bool {
    let mut excluded_since_ms = BTreeMap::new();
    for source in erasure.order.sources() {
        let first = state.bases(source).into_iter().find(|(_, task, _)| task.as_of_ms > erasure.ordered_ms);
        excluded_since_ms.insert(source, first.map_or(u64::MAX, |(_, _, base)| base.read_ms));
    }
    journals.may_have_changes(target, |source, at_ms| excluded_since_ms.get(&source).is_some_and(|ms| at_ms <= *ms))
}

fn find(
    zone: &mut Zone,
    (id, record): (TargetId, &TargetErasure),
    target: &dyn Target,
) -> Result<TargetFinding, TargetError> {
    let alias = zone.keys().alias(id);
    let before = zone.shared_state();
    let listing = target.list(alias)?;
    // Other nodes may write and delete files during the listing.
    zone.refresh();
    let state = zone.state();
    let is_known = |copy| before.copies.contains_key(copy) || state.copies.contains_key(copy);
    let count = listing.sectors.iter().filter(|(copy, _)| !is_known(copy)).count() as u64;
    if count > 0 {
        return Ok(TargetFinding::UnknownSectors { count });
    }
    let protection = target.versioning().protection()?;
    let has_locks = protection.locks == Some(true);
    let lock_ms = if has_locks { bucket_locks::lock_s(state) * 1000 } else { 0 };
    let until_ms = match record.finding {
        Some(TargetFinding::Retained { until_ms }) => until_ms,
        _ => now_ms() + lock_ms.max(u64::from(protection.kept_days.unwrap_or(0)) * DAY_MS),
    };
    let mut is_retained = protection.kept_days.is_some() && now_ms() < until_ms;
    if protection.versions != Some(false) {
        let kept = bucket_locks::protect(state, id, target, true, None)?.guard.kept;
        // A bucket with locks always keeps some files that were deleted later.
        is_retained |= kept > 0 && (!has_locks || now_ms() < until_ms);
        for copy in &record.copies {
            match target.reader(alias, *copy) {
                Ok(_) => is_retained = true,
                Err(e) if e.is_not_found() => {}
                Err(e) => return Err(e),
            }
        }
    }
    Ok(if is_retained { TargetFinding::Retained { until_ms } } else { TargetFinding::Erased { at_ms: now_ms() } })
}
