//! A restore or a drill reads by the state that it began with, so it may need a sector that has been freed since. While
//! such a command runs on any node, the zone begins no automatic prune, and deletes no file that a prune or `forget`
//! has freed.
//!
//! Each such command holds a shared file lock on the state directory's folder of catalogs. The lock ends with its
//! process, so a crash leaves nothing to clean up.

use std::fs::{File, TryLockError};
use std::path::Path;

use zoneward_model::planning::plan::Work;
use zoneward_model::records::State;
use zoneward_zone::home::StateDir;

/// Marks the state directory as being read, until this value is dropped.
#[derive(Debug)]
pub struct ReaderLock {
    _lock: File,
}

impl ReaderLock {
    /// `None` for a state directory that cannot be locked. No daemon runs in such a one.
    pub fn in_home(dir: &Path) -> Option<Self> {
        let folder = File::open(StateDir::guest(dir).catalogs()).ok()?;
        folder.lock_shared().ok()?;
        Some(Self { _lock: folder })
    }
}

/// True while a command reads in this state directory.
pub fn any(home: &StateDir) -> bool {
    // Two threads that probe the lock at once would take each other for a reader.
    static LOOKING: parking_lot::Mutex<()> = parking_lot::Mutex::new(());
    let _alone = LOOKING.lock();
    let Ok(folder) = File::open(home.catalogs()) else { return false };
    let is_held = matches!(folder.try_lock(), Err(TryLockError::WouldBlock));
    // A child process that is being started shares the lock, so closing the file would not release it.
    zoneward_zone::util::log::dropped("release a lock", folder.unlock());
    is_held
}

/// True for work that deletes content which an older state still names. Such work waits for all readers.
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
        let home = StateDir::guest(dir.path());
        std::fs::create_dir(home.catalogs()).unwrap();
        assert!(!any(&home));
        let both = [ReaderLock::in_home(dir.path()), ReaderLock::in_home(dir.path())];
        assert!(both.iter().all(Option::is_some) && any(&home));
    }
}
