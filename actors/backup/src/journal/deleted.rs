//! A daemon deletes a journal once a backup holds its recovery points, and does not wait for readers. A command that
//! loaded the state earlier then finds those points nowhere, or fails to read a copy that it has just listed
//! (`docs/dev/journal.md`, "Beside a fold").
//!
//! This module distinguishes that from a loss, by querying the zone and the target again. A copy that is still listed,
//! or whose changes the zone still waits for, must stay a failure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use zoneward_model::records::State;
use zoneward_sectors::ids::{CopyId, SourceId, TargetId};
use zoneward_zone::Zone;

use super::files::StoredJournal;
use super::survey::is_needed;

/// The zone's newest state, if it has a compaction or a base that `known` lacks. Either lets journals be deleted.
pub(super) fn state_after_compaction(zone: &Zone, known: &State) -> Option<Arc<State>> {
    if !known.has_moments() {
        return None;
    }
    let now = zone.others_state()?;
    if now.revision <= known.revision {
        return None;
    }
    let newest_base = |state: &State, source: SourceId| state.bases(source).last().map(|(_, _, base)| base.id);
    let has_new_base = now.sources.keys().any(|source| newest_base(&now, *source) != newest_base(known, *source));
    if has_new_base || now.folded() != known.folded() { Some(now) } else { None }
}

/// Forgets the copies that could not be read because they were deleted after their listing. It costs one request for
/// each target that has failed a read.
pub(super) fn forget_copies(zone: &Zone, journals: &mut [StoredJournal]) {
    let places: BTreeSet<TargetId> = journals.iter().flat_map(unread_places).collect();
    for place in places {
        let Some(lens) = list(zone, place) else { continue };
        let now = zone.others_state().unwrap_or_else(|| zone.shared_state());
        for journal in journals.iter_mut() {
            let has_failed = unread_places(journal).contains(&place);
            // A journal in pieces is listed as a shorter one until its last piece is deleted.
            let is_deleted = lens.get(&journal.id).copied() < journal.len_on(place);
            if has_failed && is_deleted && !has_waiting_changes(&now, journal.id) {
                journal.forget_copy(place);
            }
        }
    }
}

/// The locations whose copy could not be read, though it may be intact.
fn unread_places(journal: &StoredJournal) -> Vec<TargetId> {
    journal.failures.iter().filter(|(_, why)| !why.damage).map(|(place, _)| *place).collect()
}

/// The lengths of a target's journals. `None` if it does not respond, so the read failure stands.
fn list(zone: &Zone, place: TargetId) -> Option<BTreeMap<CopyId, u64>> {
    let alias = zone.state().targets.get(&place)?.alias;
    let listed = zone.target(place)?.journals().lengths(alias).ok()?;
    Some(listed.into_iter().collect())
}

fn has_waiting_changes(now: &State, journal: CopyId) -> bool {
    let Some(record) = now.journal(journal) else { return false };
    record.runs.iter().any(|run| is_needed(now, run))
}

#[cfg(test)]
mod tests;
