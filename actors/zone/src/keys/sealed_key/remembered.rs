//! Keeps a copy of the targets' key files that this state directory lacks.
//!
//! A node that continues without the others may have missed a change of keys, and may be the last one that can pass the
//! newer file on to a new target. The copies do not replace the state directory's own file, because only that has the
//! passphrase's seal.

use std::io;

use zoneward_sectors::keys::keyfile::OwnerKeyFile;

use super::{KEY_LEN_MAX, OwnKeyFile, hash_of, is_of_owner, shown};
use crate::Zone;
use crate::home::files::TARGET_KEYS;
use crate::home::{HomeFile, LoadError, StateDir, StateDirError, io_at};

const FILES_MAX: usize = 8;
// Escaping may double a key file.
const _: () = assert!(2 * KEY_LEN_MAX * FILES_MAX as u64 <= TARGET_KEYS.len_max);
const DAMAGED: &str = "it is damaged; it held the key file for the newest 24 recovery words. Run zoneward key \
     show-recovery to get new words. Or delete it, but then a new target may open only with older words";

fn file(home: &StateDir) -> HomeFile<Vec<String>> {
    HomeFile::of(&TARGET_KEYS, home.dir())
}

/// The remembered files. Most state directories have none. One damaged file makes all of them an error.
pub(super) fn remembered(home: &StateDir) -> Result<Vec<Vec<u8>>, StateDirError> {
    let is_whole = |text: &String| OwnerKeyFile::from_bytes(text.as_bytes()).is_ok();
    match file(home).load().map(Option::unwrap_or_default) {
        Ok(files) if files.iter().all(is_whole) => Ok(files.into_iter().map(String::into_bytes).collect()),
        Ok(_) | Err(LoadError::Damaged(_)) => {
            Err(io_at("read", file(home).path())(io::Error::new(io::ErrorKind::InvalidData, t!("{:t}", DAMAGED))))
        }
        Err(LoadError::Read(e)) => Err(e),
    }
}

/// Like [`remembered`], for callers that can do without: an error counts as no files.
pub(super) fn remembered_if_whole(home: &StateDir) -> Vec<Vec<u8>> {
    remembered(home).unwrap_or_else(|e| {
        crate::util::log::dropped("read the saved key files", Err::<(), _>(e));
        Vec::new()
    })
}

/// Stores the owner's key files that the targets have and this state directory lacks. Those that the state records come
/// first.
pub fn remember(zone: &Zone) -> Result<(), StateDirError> {
    let own_forms = OwnKeyFile::read(&zone.home, zone.state()).map(|own| own.forms).unwrap_or_default();
    let is_recorded = |hash| zone.state().targets.values().any(|target| target.owner_key_hash == Some(hash));
    let mut files = shown(zone);
    files.retain(|bytes| !own_forms.contains(bytes) && is_of_owner(zone, bytes));
    files.sort_by_key(|bytes| !is_recorded(hash_of(bytes)));
    let files: Vec<String> = files.into_iter().filter_map(|b| String::from_utf8(b).ok()).take(FILES_MAX).collect();
    if files.is_empty() {
        return forget(&zone.home);
    }
    file(&zone.home).store(&files)
}

pub(super) fn forget(home: &StateDir) -> Result<(), StateDirError> {
    file(home).remove()
}
