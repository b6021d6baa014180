//! The targets' key files that this home lacks, kept by a device that went on alone. It may be the last one that can pass
//! them on. They do not replace the home's own file, because only that has the passphrase's seal.

use std::io;

use zoneward_sectors::crypto::sha256;
use zoneward_sectors::keyfile::OwnerKeyFile;

use super::{KEY_LEN_MAX, forms, shown};
use crate::Zone;
use crate::home::files::TARGET_KEYS;
use crate::home::{Home, HomeError, HomeFile, LoadError, io_at};

const FILES_MAX: usize = 8;
// Escaping may double a key file.
const _: () = assert!(2 * KEY_LEN_MAX * FILES_MAX as u64 <= TARGET_KEYS.len_max);
const DAMAGED: &str = "it is damaged, and held the key file for the newest 24 words. Run zoneward key show-recovery for new \
    words. Or delete it: then only older words may open a new target";

fn file(home: &Home) -> HomeFile<Vec<String>> {
    HomeFile::of(&TARGET_KEYS, home.dir())
}

/// Most homes have none.
pub(super) fn remembered(home: &Home) -> Result<Vec<Vec<u8>>, HomeError> {
    let is_whole = |text: &String| OwnerKeyFile::from_bytes(text.as_bytes()).is_ok();
    match file(home).load().map(Option::unwrap_or_default) {
        Ok(files) if files.iter().all(is_whole) => Ok(files.into_iter().map(String::into_bytes).collect()),
        Ok(_) | Err(LoadError::Damaged(_)) => {
            Err(io_at("read", file(home).path())(io::Error::new(io::ErrorKind::InvalidData, DAMAGED)))
        }
        Err(LoadError::Read(e)) => Err(e),
    }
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
    file(&zone.home).store(&files)
}

pub(super) fn forget(home: &Home) -> Result<(), HomeError> {
    file(home).remove()
}
