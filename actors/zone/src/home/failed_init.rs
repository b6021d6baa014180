//! Cleans up a state directory whose zone could not be created, so that the next attempt starts from nothing.
//!
//! The folder may hold other files, even the keys of a zone that lost its state. So only the paths that were free at
//! the beginning are deleted, and nothing at all once a state exists.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use super::files;

/// Whether nothing exists at a path. A path that cannot be examined is not free.
fn is_free(path: &Path) -> bool {
    path.symlink_metadata().is_err_and(|e| e.kind() == io::ErrorKind::NotFound)
}

/// The path and its ancestors, as far as they do not exist yet. The innermost comes first.
pub(super) fn missing(path: &Path) -> Vec<PathBuf> {
    let missing = path.ancestors().take_while(|folder| !folder.as_os_str().is_empty() && is_free(folder));
    missing.map(Path::to_owned).collect()
}

/// Removes empty folders in this order, and stops at the first that cannot be removed.
pub(super) fn remove_empty(folders: &[PathBuf]) {
    for folder in folders {
        if fs::remove_dir(folder).is_err() {
            break;
        }
    }
}

/// A drop guard for a locked state directory that this process is creating. It deletes the new files unless the zone
/// exists.
#[derive(Debug)]
pub(super) struct FreshHome {
    kept: AtomicBool,
    state: PathBuf,
    /// The state directory's initial files that did not exist before.
    new_files: Vec<PathBuf>,
    /// The folders that were created for the state directory, the innermost first.
    folders: Vec<PathBuf>,
}

impl FreshHome {
    /// The caller has created `folders` for the state directory, and its lock file too if `is_lock_new`.
    pub fn new(home: &Path, folders: Vec<PathBuf>, is_lock_new: bool) -> Self {
        let mut new_files = Vec::new();
        for entry in files::ALL.iter().filter(|entry| entry.is_initial) {
            let path = entry.path(home);
            let is_new_lock = is_lock_new && entry.name() == files::HOME_LOCK.name();
            if is_free(&path) || is_new_lock {
                new_files.push(path);
            }
        }
        Self { kept: AtomicBool::new(false), state: files::STATE.path(home), new_files, folders }
    }

    /// The zone exists: its keys stay, whatever happens to its state.
    pub fn keep(&self) {
        self.kept.store(true, Ordering::Relaxed);
    }
}

impl Drop for FreshHome {
    fn drop(&mut self) {
        let zone_exists = self.kept.load(Ordering::Relaxed) || !is_free(&self.state);
        if zone_exists {
            return;
        }
        for path in self.new_files.iter().filter(|path| !is_free(path)) {
            let gone = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
            crate::util::log::dropped("remove the files of an incomplete state directory", gone);
        }
        remove_empty(&self.folders);
    }
}
