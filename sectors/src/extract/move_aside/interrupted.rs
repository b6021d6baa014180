//! A restore may be killed after it has put files aside, and before it has said so. The user would never learn where
//! those files went.
//!
//! So a restore creates an empty marker file in its kept folder before it fills the folder. It holds a lock on the
//! marker, and deletes the marker after its report. A marker without a lock therefore comes from an interrupted
//! restore, and the next restore reports that folder once. The marker moves with the folder. No backup stores it.

use std::os::fd::OwnedFd;

use rustix::fs::{AtFlags, DirEntry, FlockOperation, Mode, OFlags, flock, openat, statat, unlinkat};
use rustix::io::Errno;

use super::{DisplacedFolders, KEPT_PREFIX, hold, joined};
use crate::extract::Extractor;
use crate::extract::dirs::ExtractDir;

/// The marker is named like an incomplete file.
const MARK: &str = ".zoneward-new-0000000000000000";
const LIST: OFlags = OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC);

/// Creates the marker in a new kept folder. The returned descriptor holds the lock.
pub(super) fn mark(folder: &OwnedFd) -> rustix::io::Result<OwnedFd> {
    let flags = OFlags::RDWR | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let fd = openat(folder, MARK, flags, Mode::from_raw_mode(0o644))?;
    // On a file system without locks, another restore may report the folder too early, which loses nothing.
    let _ = flock(&fd, FlockOperation::NonBlockingLockExclusive);
    Ok(fd)
}

/// Deletes the marker after the report. If that fails, the next restore reports the folder again.
pub(super) fn unmark(folder: &OwnedFd) {
    let _ = unlinkat(folder, MARK, AtFlags::empty());
}

/// Whether a folder holds only its marker, or is gone.
pub(super) fn is_bare(folder: &OwnedFd) -> bool {
    let is_own = |e: rustix::io::Result<DirEntry>| match e {
        Ok(e) => [&b"."[..], b"..", MARK.as_bytes()].contains(&e.file_name().to_bytes()),
        Err(e) => e == Errno::NOENT,
    };
    match openat(folder, c".", LIST, Mode::empty()).and_then(rustix::fs::Dir::new) {
        Ok(mut all) => all.all(is_own),
        Err(e) => e == Errno::NOENT,
    }
}

/// The kept folder of an interrupted restore.
#[derive(Debug)]
pub(super) struct UnreportedFolder {
    path: Vec<u8>,
    folder: OwnedFd,
    /// The marker's lock, so that no other restore reports the folder too.
    _mark: Option<OwnedFd>,
}

impl UnreportedFolder {
    /// `None` if the folder has no marker, or if a running restore has locked the marker.
    fn find(path: Vec<u8>, folder: OwnedFd) -> Option<Self> {
        let open = |access| openat(&folder, MARK, access | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty());
        // Some file systems lock only what may be written.
        let mark = match open(OFlags::RDWR).or_else(|_| open(OFlags::RDONLY)) {
            Ok(mark) => {
                let locked = flock(&mark, FlockOperation::NonBlockingLockExclusive);
                if locked == Err(Errno::WOULDBLOCK) {
                    return None;
                }
                Some(mark)
            }
            // The marker exists, but this user cannot open it.
            Err(_) if statat(&folder, MARK, AtFlags::SYMLINK_NOFOLLOW).is_ok() => None,
            Err(_) => return None,
        };
        Some(Self { path, folder, _mark: mark })
    }

    /// Records that the user has seen the report.
    pub fn told(&self) {
        unmark(&self.folder);
    }
}

impl DisplacedFolders {
    /// Records that the user has seen the folders of interrupted restores, so that no later restore names them.
    pub fn left_is_told(&self) {
        let mut now = self.now.lock();
        for left in now.left.drain(..) {
            left.told();
        }
    }

    /// Whether this restore has created a kept folder itself, or has already found it.
    fn knows(&self, dir: &ExtractDir, name: &[u8], path: &[u8]) -> bool {
        let now = self.now.lock();
        now.folders.iter().any(|f| f.above == (dir.device, dir.inode) && f.name.as_bytes() == name)
            || now.left.iter().any(|left| left.path == path)
    }
}

impl Extractor<'_> {
    /// Adds the unreported kept folders in a directory to the root's [`DisplacedFolders`], and removes the empty ones.
    pub fn note_left(&mut self, path: &[u8]) {
        let Some(aside) = self.root.aside.clone() else { return };
        for left in self.find_left(path) {
            if is_bare(&left.folder) {
                // That restore ended before it moved anything. If the removal fails, only an empty folder remains.
                left.told();
                if let Ok((dir, name)) = self.dir_of(&left.path) {
                    let _ = unlinkat(&dir.fd, &name[..], AtFlags::REMOVEDIR);
                }
            } else {
                let mut now = aside.now.lock();
                now.told.left.push(left.path.clone());
                now.left.push(left);
            }
        }
    }

    /// Lists the unreported kept folders by their paths in the destination. Changes nothing.
    pub fn see_left(&mut self, path: &[u8]) -> Vec<Vec<u8>> {
        let mut left = self.find_left(path);
        left.retain(|left| !is_bare(&left.folder));
        left.into_iter().map(|left| left.path).collect()
    }

    fn find_left(&mut self, path: &[u8]) -> Vec<UnreportedFolder> {
        let Some(aside) = self.root.aside.clone() else { return Vec::new() };
        // This user could not find a kept folder in a directory that they cannot list either.
        let Ok(dir) = self.dir_at(path) else { return Vec::new() };
        let listed = openat(&dir.fd, c".", LIST, Mode::empty()).and_then(rustix::fs::Dir::new);
        let names = listed.into_iter().flatten().filter_map(|e| Some(e.ok()?.file_name().to_bytes().to_vec()));
        let mut kept: Vec<Vec<u8>> = names.filter(|name| name.starts_with(KEPT_PREFIX.as_bytes())).collect();
        kept.sort();
        let mut found = Vec::new();
        for name in kept {
            let at = joined([path, &name, b"", b""]);
            if aside.knows(&dir, &name, &at) {
                continue;
            }
            let Ok(folder) = hold(&dir.fd, &name) else { continue };
            if let Some(left) = UnreportedFolder::find(at, folder) {
                found.push(left);
            }
        }
        found
    }
}

#[cfg(test)]
mod tests;
