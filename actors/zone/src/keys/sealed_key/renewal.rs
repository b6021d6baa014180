//! Updates the key file on targets that were unreachable while the owner changed the keys.
//!
//! New sectors are sealed for the new key, which the old file lacks. So such a target gets the new file before its next
//! head. A node that knows that its own file is outdated writes no head there.

use zoneward_model::records::{self, State};
use zoneward_sectors::ids::TargetId;
use zoneward_sectors::keys::keyfile::OwnerKeyFile;
use zoneward_targets::Target;

use super::{NO_KEY_FILE, OwnKeyFile, contents, has_passphrase, hash_of, like_others, read, record, repair, retired};
use crate::Zone;
use crate::errors::ZoneError;
use crate::home::{StateDir, files};

/// Whether a key file's newest key is the one that new sectors are sealed for. `None` if it is no key file.
fn has_zones_key(state: &State, bytes: &[u8]) -> Option<bool> {
    let file = OwnerKeyFile::from_bytes(bytes).ok()?;
    Some(file.public().fingerprint() == state.zone.as_ref()?.owner_fingerprint)
}

/// The targets that have an older key file than this state directory. Empty unless the zone knows the state directory's
/// file.
pub fn behind<'s>(home: &StateDir, state: &'s State) -> Vec<&'s records::TargetRecord> {
    let Some(own) = OwnKeyFile::read(home, state) else { return Vec::new() };
    if has_zones_key(state, own.form(false)) != Some(true) {
        return Vec::new();
    }
    let own_hashes = [hash_of(own.form(false)), hash_of(own.form(true))];
    let mut zone_knows_own_file = own.is_newest(state);
    let mut with_other_file = Vec::new();
    for target in state.targets.values() {
        match target.owner_key_hash {
            Some(hash) if own_hashes.contains(&hash) => zone_knows_own_file = true,
            Some(_) => with_other_file.push(target),
            None => {}
        }
    }
    if zone_knows_own_file { with_other_file } else { Vec::new() }
}

/// Gives a target that is [`behind`] this state directory's key file. Returns false if the target is not behind.
pub(super) fn renew(zone: &mut Zone, id: TargetId, target: &dyn Target) -> Result<bool, ZoneError> {
    let state = zone.state();
    let recorded = behind(&zone.home, state).into_iter().find(|t| t.id == id).and_then(|t| t.owner_key_hash);
    let own = OwnKeyFile::read(&zone.home, state);
    let Some(recorded) = recorded else { return Ok(false) };
    let Some(own) = own else { return Ok(false) };
    let alias = zone.keys().alias(id);
    let slots = read(target, alias)?;
    // The target gets the form that the other targets have, or else the form that it had before.
    let bytes = match like_others(state, id, &own.forms) {
        Some(bytes) => bytes,
        None => own.form(contents(&slots).any(has_passphrase)).to_vec(),
    };
    // A state directory that was created after the change never saw the old file retired. That file's key shows that it
    // is old.
    let mut retired = retired(Some(&zone.home), state);
    if contents(&slots).any(|old| hash_of(old) == recorded && has_zones_key(state, old) == Some(false)) {
        retired.push(recorded);
    }
    repair(target, alias, &slots, &bytes, &retired)?;
    zone.propose(record(id, &bytes))?;
    Ok(true)
}

/// Refuses a head that the target's key file would not open, while this state directory lacks the new file too.
pub(super) fn demand_key(zone: &Zone, id: TargetId, target: &dyn Target) -> Result<(), ZoneError> {
    let state = zone.state();
    let own = files::OWNER_KEY.read(zone.home.dir()).unwrap_or_default();
    let own_lacks_key = has_zones_key(state, &own) == Some(false);
    let own_is_outdated = own_lacks_key && OwnKeyFile::read(&zone.home, state).is_none();
    if !own_is_outdated {
        return Ok(());
    }
    let slots = read(target, zone.keys().alias(id))?;
    let have_key: Vec<bool> = contents(&slots).filter_map(|bytes| has_zones_key(state, bytes)).collect();
    let has_only_old_files = !have_key.is_empty() && !have_key.contains(&true);
    if has_only_old_files {
        return Err(ZoneError::NoTarget(NO_KEY_FILE.into()));
    }
    Ok(())
}
