//! Compares a target's list of sectors with the copies that the state has there.

use std::collections::BTreeMap;

use zoneward_consensus::command::Command;
use zoneward_consensus::model::{Copy, CopyState, State};
use zoneward_sectors::ids::{CopyId, TargetId};
use zoneward_targets::{Listing, Target};

use crate::zone::Authority;
use crate::zone::errors::ZoneError;

/// Marks copies as lost that the list lacks, unless they are hidden, and lets lost ones count that it has again. `state` must
/// be older than the list. Returns the stored copies that are listed.
pub(crate) fn compare(
    authority: &dyn Authority,
    state: &State,
    (target, listing): (TargetId, Listing),
    is_hidden: impl Fn(&Copy) -> bool,
) -> Result<Vec<CopyId>, ZoneError> {
    let listed: BTreeMap<CopyId, u64> = listing.sectors.into_iter().collect();
    let mut whole = Vec::new();
    // A refusal means that another copy took its place meanwhile.
    let mark = |copy, state| authority.offer(Command::MarkCopy { copy, state }).map(drop);
    for c in state.copies.values().filter(|c| c.target == target) {
        match (c.state, listed.get(&c.id) == Some(&c.stored_len)) {
            (CopyState::Stored, true) => whole.push(c.id),
            (CopyState::Stored, false) if !is_hidden(c) => mark(c.id, CopyState::Lost)?,
            // A list shows an archived copy whether it is thawed or not.
            (CopyState::Lost, true) if !crate::zone::archived::is_marked(c) && !c.is_unverifiable() => {
                mark(c.id, CopyState::Stored)?;
            }
            _ => {}
        }
    }
    Ok(whole)
}

/// True for an unlisted copy that a bucket with versions still has behind a delete marker.
pub(crate) fn is_hidden(target: &dyn Target, copy: &Copy) -> bool {
    let may_hide = !target.protection().is_ok_and(|p| p.versions == Some(false));
    may_hide && target.reader(copy.alias, copy.id).map_or_else(|e| !e.is_not_found(), |r| r.len() == copy.stored_len)
}
