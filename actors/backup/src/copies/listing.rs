//! Finds copies that a target has lost, without reading any: its listing is compared with the state.
//!
//! A copy missing from the listing is marked as lost, so that it is rebuilt. A lost one that reappears counts again.
//! The state must be older than the listing, or a copy that was stored in between would look lost.

use zoneward_model::commands::Command;
use zoneward_model::planning::rotation::compare_list;
use zoneward_model::records::{Copy, CopyState, State};
use zoneward_sectors::ids::{CopyId, TargetId, ZoneAlias};
use zoneward_targets::{SectorListing, Target, TargetError};
use zoneward_zone::Authority;
use zoneward_zone::errors::ZoneError;

/// Lists a target. If a file's length differs from the state's, the target is queried again: parity may repair its end.
pub fn of(state: &State, target: &dyn Target, alias: ZoneAlias) -> Result<SectorListing, TargetError> {
    let mut listing = target.list(alias)?;
    for (copy, listed_len) in &mut listing.sectors {
        let Some(known) = state.copies.get(copy) else { continue };
        if known.stored_len == *listed_len || known.stored_len == 0 {
            continue;
        }
        if let Ok(Some(repaired_len)) = target.len(alias, *copy)
            && repaired_len == known.stored_len
        {
            *listed_len = repaired_len;
        }
    }
    Ok(listing)
}

/// Marks the copies that the list lacks as lost, unless they are hidden, and lost ones that it has as stored. `state`
/// must be older than the list. Returns the stored copies that are listed.
pub fn compare(
    authority: &dyn Authority,
    state: &State,
    (target, listing): (TargetId, SectorListing),
    is_hidden: impl Fn(&Copy) -> bool,
) -> Result<Vec<CopyId>, ZoneError> {
    let listed = compare_list(state, target, &listing.sectors.into_iter().collect());
    let lost = listed.missing.iter().filter(|c| !is_hidden(c)).map(|c| (c.id, CopyState::Lost));
    // A list shows an archived copy whether it is thawed or not.
    let back = listed
        .back
        .iter()
        .filter(|c| !zoneward_zone::storage::archived::is_marked(c))
        .map(|c| (c.id, CopyState::Stored));
    for (copy, state) in lost.chain(back) {
        // A refusal means that another copy has replaced it meanwhile.
        authority.offer(Command::MarkCopy { copy, state })?;
    }
    Ok(listed.whole.iter().map(|c| c.id).collect())
}

/// True for an unlisted copy that a bucket with versions still has behind a delete marker.
pub(crate) fn is_hidden(target: &dyn Target, copy: &Copy) -> bool {
    if let Ok(protection) = target.versioning().protection()
        && protection.versions == Some(false)
    {
        return false;
    }
    match target.reader(copy.alias, copy.id) {
        Ok(reader) => reader.len() == copy.stored_len,
        // Only "not found" proves a loss.
        Err(e) => !e.is_not_found(),
    }
}
