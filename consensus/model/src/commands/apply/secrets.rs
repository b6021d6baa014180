//! A node that is removed still knows the zone's secret, so the secret has to be replaced.
//!
//! One node offers the next secret, and the others report when they hold it. It comes into use once a majority of the
//! nodes that keep data hold it. So no loss that the zone survives can lose the secret. The state has only a hash of
//! it, never the secret itself. The hashes of the owner's sealed key files are recorded here too.

use std::collections::BTreeSet;

use zoneward_base::ids::Digest;

use super::{ApplyResult, Refusal, StateChange, StateRow};
use crate::membership::secrets::{enough, keepers};
use crate::records::{NextSecret, ZoneRecord};

/// Marks the secret for replacement, because a node that knew it, and perhaps the next one, is gone.
pub fn renew(change: &mut StateChange<'_>) {
    if let Some(zone) = change.state.zone.as_mut() {
        zone.secret_stale = true;
        zone.secret_next = None;
        change.rows.insert(StateRow::Zone);
    }
}

pub fn offer(change: &mut StateChange<'_>, epoch: u32, check: Digest) -> ApplyResult {
    let zone = keepers_zone(change)?;
    if !zone.secret_stale {
        return Err(Refusal::State("the zone's secret, which is not to be replaced,"));
    }
    // A node that holds the next secret may offer another one. It does so only if it lost the first.
    if let Some(next) = &zone.secret_next
        && !next.holders.contains(&change.node)
        && next.holders.iter().any(|holder| change.state.nodes.contains_key(holder))
    {
        return Err(Refusal::Exists("the next secret"));
    }
    if epoch <= zone.secret_epoch {
        return Err(Refusal::Range("the epoch of the secret"));
    }
    hold_by(change, NextSecret { epoch, check, holders: BTreeSet::new() })
}

pub fn hold(change: &mut StateChange<'_>, epoch: u32, check: Digest) -> ApplyResult {
    let next = keepers_zone(change)?.secret_next.clone().ok_or(Refusal::Unknown("the next secret"))?;
    if (next.epoch, next.check) != (epoch, check) {
        return Err(Refusal::Differs("the next secret"));
    }
    hold_by(change, next)
}

/// Records the hash of the owner's newest sealed key file.
pub fn set_owner_file(change: &mut StateChange<'_>, before: Digest, new: Digest) -> ApplyResult {
    let node = change.node;
    let nodes = &change.state.nodes;
    let zone = change.state.zone.as_mut().ok_or(Refusal::NoZone)?;
    let newest = zone.owner_files.last();
    if newest == Some(&new) {
        return Ok(());
    }
    let is_overtaken = newest.is_some_and(|newest| *newest != before);
    // A change that came first does not count if the same node made it and was interrupted, or if its node is gone.
    let is_by_other_node = zone.owner_file_by.is_some_and(|by| by != node && nodes.contains_key(&by));
    if is_overtaken && is_by_other_node {
        return Err(Refusal::Differs("the owner key file to be replaced"));
    }
    zone.owner_file_by = Some(node);
    // The newest file comes last, and each is listed once.
    zone.owner_files.retain(|file| *file != new && *file != before);
    zone.owner_files.extend([before, new]);
    let excess = zone.owner_files.len().saturating_sub(crate::limits::OWNER_FILES_MAX);
    zone.owner_files.drain(..excess);
    change.rows.insert(StateRow::Zone);
    Ok(())
}

/// The zone, if the sender is one of the nodes that keep its secrets.
fn keepers_zone<'a>(change: &'a StateChange<'_>) -> Result<&'a ZoneRecord, Refusal> {
    if !keepers(change.state).contains(&change.node) {
        return Err(Refusal::State("a node that stores no data"));
    }
    change.state.zone.as_ref().ok_or(Refusal::NoZone)
}

/// Adds the sender to the holders of the next secret, and puts that secret into use if they are enough.
fn hold_by(change: &mut StateChange<'_>, mut next: NextSecret) -> ApplyResult {
    next.holders.insert(change.node);
    let has_majority = enough(change.state, &next);
    let zone = change.state.zone.as_mut().ok_or(Refusal::NoZone)?;
    if has_majority {
        zone.secret_epoch = next.epoch;
        zone.secret_check = Some(next.check);
        zone.secret_stale = false;
        zone.secret_next = None;
    } else {
        zone.secret_next = Some(next);
    }
    change.rows.insert(StateRow::Zone);
    Ok(())
}

#[cfg(test)]
mod tests;
