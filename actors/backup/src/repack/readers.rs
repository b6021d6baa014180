//! Commands that read stored data by the state that they began with. While one runs on any device, the zone begins no
//! prune by itself, and deletes no file that a prune or `forget` has freed (decision 0315).
//!
//! Each such command holds a shared lock on the home's folder of catalogs, which ends with its process.

use std::fs::{File, TryLockError};
use std::path::Path;

use zoneward_consensus::model::State;
use zoneward_consensus::plan::Work;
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
    // Two threads that look at once would take each other for a reader.
    static LOOKING: parking_lot::Mutex<()> = parking_lot::Mutex::new(());
    let _alone = LOOKING.lock();
    let Ok(folder) = File::open(home.catalogs()) else { return false };
    let is_held = matches!(folder.try_lock(), Err(TryLockError::WouldBlock));
    // A child that is being started shares the lock, so closing would not end it.
    zoneward_zone::log::dropped("end a lock", folder.unlock());
    is_held
}

/// True for work that deletes content which an older state leads to. It waits for all readers.
pub fn waits_for_them(state: &State, work: &Work) -> bool {
    let Work::RemoveCopy { copy, .. } = work else { return false };
    state.copies.get(copy).is_some_and(|copy| copy.unneeded.is_some())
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
