//! Keeps the zone's own prune from beginning while a command reads stored data by the state that it began with.
//!
//! Each such command holds a shared lock on the home's folder of catalogs, which ends with its process.

use std::fs::{File, TryLockError};
use std::path::Path;

use zoneward_zone::home::Home;

/// The mark of a command that reads. It lasts as long as this value.
#[derive(Debug)]
pub struct Reader {
    _lock: File,
}

impl Reader {
    /// `None` for a home that cannot be locked. No daemon runs in such a one.
    pub fn in_home(dir: &Path) -> Option<Self> {
        let folder = File::open(Home::guest(dir).catalogs()).ok()?;
        folder.lock_shared().ok().map(|()| Self { _lock: folder })
    }
}

/// True while a command reads in this home.
pub fn any(home: &Home) -> bool {
    let Ok(folder) = File::open(home.catalogs()) else { return false };
    let is_held = matches!(folder.try_lock(), Err(TryLockError::WouldBlock));
    // A child that is being started shares the lock, so closing would not end it.
    zoneward_zone::log::dropped("end a lock", folder.unlock());
    is_held
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_home_has_readers_only_while_a_command_says_so() {
        let dir = tempfile::tempdir().unwrap();
        let home = Home::guest(dir.path());
        std::fs::create_dir(home.catalogs()).unwrap();
        assert!(!any(&home));
        let both = [Reader::in_home(dir.path()), Reader::in_home(dir.path())];
        assert!(both.iter().all(Option::is_some) && any(&home));
    }
}
