//! A home that is being created. If creating its zone fails, everything made for it is deleted.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use super::files::{self, Entry};

/// Whether nothing stands at a path. One that cannot be looked at is left alone.
fn is_free(path: &Path) -> bool {
    path.symlink_metadata().is_err_and(|e| e.kind() == io::ErrorKind::NotFound)
}

/// Folders on the way to a path that are not there yet, the inner ones first.
pub(crate) fn missing(path: &Path) -> Vec<PathBuf> {
    let missing = path.ancestors().take_while(|a| !a.as_os_str().is_empty() && is_free(a));
    missing.map(Path::to_owned).collect()
}

/// Removes those that hold nothing.
pub(crate) fn remove_empty(folders: &[PathBuf]) {
    folders.iter().take_while(|folder| fs::remove_dir(folder).is_ok()).for_each(drop);
}

/// Guards a locked home that this process is creating. If dropped before the zone exists, it deletes the new files.
#[derive(Debug)]
pub(super) struct Fresh {
    kept: AtomicBool,
    state: PathBuf,
    free: Vec<PathBuf>,
    folders: Vec<PathBuf>,
}

impl Fresh {
    /// `folders` were made for the home; `lock`: so was its lock.
    pub fn new(home: &Path, folders: Vec<PathBuf>, lock: bool) -> Self {
        let is_made = |entry: &&&Entry| is_free(&entry.path(home)) || (lock && entry.name() == files::HOME_LOCK.name());
        let initial = files::ALL.iter().filter(|entry| entry.is_initial);
        let free = initial.filter(is_made).map(|entry| entry.path(home)).collect();
        Self { kept: AtomicBool::new(false), state: files::STATE.path(home), free, folders }
    }

    /// There is a zone: whatever comes of its state, its keys stay.
    pub fn keep(&self) {
        self.kept.store(true, Ordering::Relaxed);
    }
}

impl Drop for Fresh {
    fn drop(&mut self) {
        if self.kept.load(Ordering::Relaxed) || !is_free(&self.state) {
            return;
        }
        for path in self.free.iter().filter(|path| !is_free(path)) {
            let gone = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
            crate::log::dropped("remove the files of an unfinished home", gone);
        }
        remove_empty(&self.folders);
    }
}
