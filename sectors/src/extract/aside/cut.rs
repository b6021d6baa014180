//! Finds kept folders that an interrupted restore never reported.
//!
//! A restore marks its kept folder with an empty file before it fills the folder. It holds a lock on the mark, and
//! deletes the mark after its report. So a mark without a lock comes from an interrupted restore, and the next restore
//! reports that folder once. The mark moves with the folder. No backup stores it.

use std::os::fd::OwnedFd;

use rustix::fs::{AtFlags, DirEntry, FlockOperation, Mode, OFlags, flock, openat, statat, unlinkat};
use rustix::io::Errno;

use super::{Aside, KEPT_PREFIX, hold, joined};
use crate::extract::Extractor;
use crate::extract::dirs::Dir;

/// The mark's name: that of something that is not complete.
const MARK: &str = ".zoneward-new-0000000000000000";
const LIST: OFlags = OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC);

/// Marks a folder that was just made. What is answered holds the lock.
pub(super) fn mark(folder: &OwnedFd) -> rustix::io::Result<OwnedFd> {
    let flags = OFlags::RDWR | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let fd = openat(folder, MARK, flags, Mode::from_raw_mode(0o644))?;
    // Where there are no locks, another restore may name the folder too early. It is named all the same.
    let _ = flock(&fd, FlockOperation::NonBlockingLockExclusive);
    Ok(fd)
}

/// Takes the mark away: what lies in the folder was told. If it cannot be, the next restore tells it again.
pub(super) fn unmark(folder: &OwnedFd) {
    let _ = unlinkat(folder, MARK, AtFlags::empty());
}

/// Whether nothing but the mark lies in a folder, or the folder itself is gone.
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

/// A kept folder that was left by a restore that did not end.
#[derive(Debug)]
pub(super) struct Left {
    path: Vec<u8>,
    folder: OwnedFd,
    /// Its lock, so that no other restore tells of it too.
    _mark: Option<OwnedFd>,
}

impl Left {
    /// Looks whether a folder is one.
    fn find(path: Vec<u8>, folder: OwnedFd) -> Option<Self> {
        let open = |access| openat(&folder, MARK, access | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty());
        // Some file systems lock only what may be written.
        let mark = match open(OFlags::RDWR).or_else(|_| open(OFlags::RDONLY)) {
            Ok(mark) if flock(&mark, FlockOperation::NonBlockingLockExclusive) == Err(Errno::WOULDBLOCK) => {
                return None;
            }
            Ok(mark) => Some(mark),
            Err(_) if statat(&folder, MARK, AtFlags::SYMLINK_NOFOLLOW).is_ok() => None,
            Err(_) => return None,
        };
        Some(Self { path, folder, _mark: mark })
    }

    /// A person was told of it.
    pub fn told(&self) {
        unmark(&self.folder);
    }
}

impl Aside {
    /// A person was told of the folders that earlier restores had left: no later restore names them.
    pub fn left_is_told(&self) {
        self.now().left.drain(..).for_each(|left| left.told());
    }

    /// Whether this restore knows of a folder already: it made it, or has found it.
    fn knows(&self, dir: &Dir, name: &[u8], path: &[u8]) -> bool {
        let now = self.now();
        now.folders.iter().any(|f| f.above == (dir.device, dir.inode) && f.name.as_bytes() == name)
            || now.left.iter().any(|left| left.path == path)
    }
}

impl Extractor<'_> {
    /// Looks in a directory for kept folders that were left by restores that did not end: the root's [`Aside`] tells of them.
    pub fn note_left(&mut self, path: &[u8]) {
        let Some(aside) = self.root.aside.clone() else { return };
        for left in self.find_left(path) {
            if is_bare(&left.folder) {
                // It was cut before it put anything there. If it stays, it is an empty folder.
                left.told();
                let dir = self.dir_of(&left.path);
                let _ = dir.map(|(dir, name)| unlinkat(&dir.fd, &name[..], AtFlags::REMOVEDIR));
            } else {
                let mut now = aside.now();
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

    fn find_left(&mut self, path: &[u8]) -> Vec<Left> {
        let Some(aside) = self.root.aside.clone() else { return Vec::new() };
        // In what this user cannot list they would find nothing either.
        let Ok(dir) = self.dir_at(path) else { return Vec::new() };
        let listed = openat(&dir.fd, c".", LIST, Mode::empty()).and_then(rustix::fs::Dir::new);
        let names = listed.into_iter().flatten().filter_map(|e| Some(e.ok()?.file_name().to_bytes().to_vec()));
        let mut kept: Vec<Vec<u8>> = names.filter(|name| name.starts_with(KEPT_PREFIX.as_bytes())).collect();
        kept.sort();
        let left = kept.into_iter().filter_map(|name| {
            let at = joined([path, &name, b"", b""]);
            if aside.knows(&dir, &name, &at) { None } else { Left::find(at, hold(&dir.fd, &name).ok()?) }
        });
        left.collect()
    }
}

#[cfg(test)]
mod tests;
