//! Targets that were away while the owner changed the keys. Each gets the new key file before its next head.

use zoneward_consensus::command::Command;
use zoneward_consensus::model::{self, State};
use zoneward_sectors::crypto::sha256;
use zoneward_sectors::ids::TargetId;
use zoneward_sectors::keyfile::OwnerKeyFile;
use zoneward_targets::Target;

use super::{NO_KEY_FILE, forms, has_passphrase, like_others, mend, read, retired};
use crate::Zone;
use crate::errors::ZoneError;
use crate::home::{Home, files};

/// Whether a key file has the key that new sectors are sealed for as its newest. `None` if it is no key file.
fn has_zones_key(state: &State, bytes: &[u8]) -> Option<bool> {
    let file = OwnerKeyFile::from_bytes(bytes).ok()?;
    Some(file.public().fingerprint() == state.zone.as_ref()?.owner_fingerprint)
}

/// The targets that have an older key file than this home. None unless the zone knows the home's file.
pub fn behind<'s>(home: &Home, state: &'s State) -> Vec<&'s model::Target> {
    let current = forms(home, state).filter(|(_, forms)| has_zones_key(state, &forms[0]) == Some(true));
    let Some((own, forms)) = current else { return Vec::new() };
    let hashes = forms.map(|form| sha256(&[&form]));
    let is_current = |target: &model::Target| target.owner_key_hash.map(|hash| hashes.contains(&hash));
    let is_newest = state.zone.as_ref().is_some_and(|zone| zone.owner_files.last() == Some(&own));
    let is_known = is_newest || state.targets.values().any(|target| is_current(target) == Some(true));
    state.targets.values().filter(|target| is_known && is_current(target) == Some(false)).collect()
}

/// Gives a target that is [`behind`] this home's key file. False if it is not behind.
pub(super) fn renew(zone: &mut Zone, id: TargetId, target: &dyn Target) -> Result<bool, ZoneError> {
    let state = zone.state();
    let recorded = behind(&zone.home, state).into_iter().find(|t| t.id == id).and_then(|t| t.owner_key_hash);
    let Some((recorded, (_, forms))) = recorded.zip(forms(&zone.home, state)) else { return Ok(false) };
    let alias = zone.keys().alias(id);
    let slots = read(target, alias)?;
    let held = || slots.iter().filter_map(|slot| slot.bytes.as_deref());
    let like_before = || forms[usize::from(held().any(has_passphrase))].clone();
    let bytes = like_others(state, id, &forms).unwrap_or_else(like_before);
    // A home that was made after the change has not seen the old file go. The file's key shows that it is old.
    let mut retired = retired(Some(&zone.home), state);
    if held().any(|old| sha256(&[old]) == recorded && has_zones_key(state, old) == Some(false)) {
        retired.push(recorded);
    }
    mend(target, alias, &slots, &bytes, &retired)?;
    zone.propose(Command::SetTarget { target: id, paused: None, owner_key_hash: Some(sha256(&[&bytes])) })?;
    Ok(true)
}

/// Refuses a head that the target's key file would not open, while this home lacks the new file too.
pub(super) fn demand_key(zone: &Zone, id: TargetId, target: &dyn Target) -> Result<(), ZoneError> {
    let has_key = |bytes: &[u8]| has_zones_key(zone.state(), bytes);
    let own = files::OWNER_KEY.read(zone.home.dir()).unwrap_or_default();
    if has_key(&own) != Some(false) || forms(&zone.home, zone.state()).is_some() {
        return Ok(());
    }
    let slots = read(target, zone.keys().alias(id))?;
    let held: Vec<bool> = slots.iter().filter_map(|slot| has_key(slot.bytes.as_deref()?)).collect();
    if held.is_empty() || held.contains(&true) { Ok(()) } else { Err(ZoneError::NoTarget(NO_KEY_FILE.into())) }
}
