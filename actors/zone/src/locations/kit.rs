//! Finds out whether the words of the recovery kit may exist only on this node. They would then be lost with it.

use std::path::Path;

use zoneward_model::records::State;
use zoneward_sectors::crypto::sha256;
use zoneward_sectors::ids::Digest;
use zoneward_sectors::keys::keyfile::OwnerKeyFile;

use crate::home::kit_proof::KitProof;
use crate::home::{files, kits};

/// See
/// [`LocationFindings::confirmed_key_file`](zoneward_model::health::safety_rating::LocationFindings::confirmed_key_file).
pub(super) fn confirmed_key_file(home: &Path) -> Option<Digest> {
    Some(KitProof::read(home)?.key_file.unwrap_or_default())
}

/// See [`LocationFindings::holds_kit`](zoneward_model::health::safety_rating::LocationFindings::holds_kit).
pub(super) fn holds_kit(home: &Path, state: &State) -> bool {
    let Some(zone) = &state.zone else { return false };
    // Each backup reports a list of kits that cannot be read. Until it is repaired, the kit may be here.
    kits::is_on_device(home, zone.id).unwrap_or(true) && !passphrase_opens_targets(home, state)
}

fn passphrase_opens_targets(home: &Path, state: &State) -> bool {
    let Ok(bytes) = files::OWNER_KEY.read(home) else { return false };
    let hash = sha256(&[&bytes]);
    state.targets.values().any(|target| target.owner_key_hash == Some(hash))
        && OwnerKeyFile::from_bytes(&bytes).is_ok_and(|file| file.has_passphrase())
}
