//! The targets' key files that this home lacks, kept by a device that went on alone. It may be the last one that can pass
//! them on. They do not replace the home's own file, because only that has the passphrase's seal.

use std::io;

use zoneward_sectors::crypto::sha256;
use zoneward_sectors::fsx;
use zoneward_sectors::keyfile::OwnerKeyFile;

use super::{KEY_LEN_MAX, forms, shown};
use crate::home::{Home, HomeError, io_at};
use crate::zone::Zone;

pub(crate) const REMEMBERED: &str = "target-keys.json";
const FILES_MAX: usize = 8;
const DAMAGED: &str = "it is damaged, and held the key file for the newest 24 words. Run zoneward key show-recovery for new \
    words. Or delete it: then only older words may open a new target";

/// Most homes have none.
pub(super) fn remembered(home: &Home) -> Result<Vec<Vec<u8>>, HomeError> {
    let path = home.dir().join(REMEMBERED);
    let files = match fsx::read_limited(&path, 2 * KEY_LEN_MAX * FILES_MAX as u64) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(e) => Err(e),
        Ok(bytes) => serde_json::from_slice::<Vec<String>>(&bytes)
            .ok()
            .filter(|files| files.iter().all(|file| OwnerKeyFile::from_bytes(file.as_bytes()).is_ok()))
            .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, DAMAGED)),
    };
    Ok(files.map_err(io_at("read", &path))?.into_iter().map(String::into_bytes).collect())
}

/// The same, for those who only look for one more file that may open.
pub(super) fn remembered_if_whole(home: &Home) -> Vec<Vec<u8>> {
    remembered(home).unwrap_or_else(|e| {
        crate::log::dropped("read the remembered key files", Err::<(), _>(e));
        Vec::new()
    })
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
    let json = serde_json::to_vec(&files).map_err(io::Error::other);
    json.and_then(|json| fsx::write_durably(&path, &json, 0o600)).map_err(io_at("write", &path))
}

pub(super) fn forget(home: &Home) -> Result<(), HomeError> {
    let path = home.dir().join(REMEMBERED);
    fsx::remove_file(&path).map_err(io_at("remove", &path))
}
