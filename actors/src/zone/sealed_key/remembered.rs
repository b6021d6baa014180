//! The targets' key files that this home lacks, kept by a device that went on alone. It may be the last one that can pass
//! them on. They do not replace the home's own file, because only that has the passphrase's seal.

use zoneward_sectors::crypto::sha256;
use zoneward_sectors::fsx;
use zoneward_sectors::keyfile::OwnerKeyFile;

use super::{KEY_LEN_MAX, forms, shown};
use crate::home::{Home, HomeError, io_at};
use crate::zone::Zone;

pub(crate) const REMEMBERED: &str = "target-keys.json";
const FILES_MAX: usize = 8;

/// Most homes have none.
pub(super) fn remembered(home: &Home) -> Vec<Vec<u8>> {
    let bytes = fsx::read_limited(&home.dir().join(REMEMBERED), 2 * KEY_LEN_MAX * FILES_MAX as u64).unwrap_or_default();
    let files: Vec<String> = serde_json::from_slice(&bytes).unwrap_or_default();
    files.into_iter().map(String::into_bytes).collect()
}

/// Keeps them in the home. Those that the state records come first.
pub fn remember(zone: &Zone) -> Result<(), HomeError> {
    let own = forms(&zone.home, zone.state()).map(|(_, forms)| forms).unwrap_or_default();
    let is_owners = |file: OwnerKeyFile| file.public().sign_public() == zone.owner().sign_public();
    let mut files = shown(zone);
    files.retain(|bytes| !own.contains(bytes) && OwnerKeyFile::from_bytes(bytes).is_ok_and(is_owners));
    files.sort_by_key(|bytes| zone.state().targets.values().all(|t| t.owner_key_hash != Some(sha256(&[bytes]))));
    let files: Vec<String> = files.into_iter().filter_map(|b| String::from_utf8(b).ok()).take(FILES_MAX).collect();
    if files.is_empty() {
        return forget(&zone.home);
    }
    let path = zone.home.dir().join(REMEMBERED);
    let json = serde_json::to_vec(&files).map_err(std::io::Error::other);
    json.and_then(|json| fsx::write_durably(&path, &json, 0o600)).map_err(io_at("write", &path))
}

pub(super) fn forget(home: &Home) -> Result<(), HomeError> {
    let path = home.dir().join(REMEMBERED);
    fsx::remove_file(&path).map_err(io_at("remove", &path))
}
