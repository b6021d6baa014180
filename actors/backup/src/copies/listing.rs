//! Compares a target's list of sectors with the copies that the state has there.

use zoneward_consensus::command::Command;
use zoneward_consensus::model::{Copy, CopyState, State};
use zoneward_consensus::rotation::compare_list;
use zoneward_sectors::ids::{CopyId, TargetId, ZoneAlias};
use zoneward_targets::{Listing, Target, TargetError};
use zoneward_zone::Authority;
use zoneward_zone::errors::ZoneError;

/// A target's list. A file whose length is not the known one is asked about: parity may mend its end.
pub fn of(state: &State, target: &dyn Target, alias: ZoneAlias) -> Result<Listing, TargetError> {
    let mut listing = target.list(alias)?;
    for (copy, len) in &mut listing.sectors {
        let known = state.copies.get(copy).map(|known| known.stored_len).filter(|known| known != len && *known > 0);
        *len = known.filter(|known| target.len(alias, *copy).is_ok_and(|len| len == Some(*known))).unwrap_or(*len);
    }
    Ok(listing)
}

/// Marks copies as lost that the list lacks, unless they are hidden, and lets lost ones count that it has again. `state` must
/// be older than the list. Returns the stored copies that are listed.
pub fn compare(
    authority: &dyn Authority,
    state: &State,
    (target, listing): (TargetId, Listing),
    is_hidden: impl Fn(&Copy) -> bool,
) -> Result<Vec<CopyId>, ZoneError> {
    let listed = compare_list(state, target, &listing.sectors.into_iter().collect());
    let lost = listed.missing.iter().filter(|c| !is_hidden(c)).map(|c| (c.id, CopyState::Lost));
    // A list shows an archived copy whether it is thawed or not.
    let back = listed.back.iter().filter(|c| !zoneward_zone::archived::is_marked(c)).map(|c| (c.id, CopyState::Stored));
    for (copy, state) in lost.chain(back) {
        // A refusal means that another copy took its place meanwhile.
        authority.offer(Command::MarkCopy { copy, state })?;
    }
    Ok(listed.whole.iter().map(|c| c.id).collect())
}

/// True for an unlisted copy that a bucket with versions still has behind a delete marker.
pub(crate) fn is_hidden(target: &dyn Target, copy: &Copy) -> bool {
    let may_hide = !target.protection().is_ok_and(|p| p.versions == Some(false));
    may_hide && target.reader(copy.alias, copy.id).map_or_else(|e| !e.is_not_found(), |r| r.len() == copy.stored_len)
}
