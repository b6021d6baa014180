//! The owner of files that root creates. A person who runs Zoneward once with `sudo` must be able to go on without it.
//!
//! Files that root creates in a state directory or a target go to the owner of that folder. Root keeps kits that are
//! elsewhere, the keys of a zone that root creates, and restored files. Only a file that was just created changes its
//! owner. That happens through its descriptor, and only in a folder that nobody else could have put there.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use parking_lot::RwLock;
use rustix::fs::{
    AtFlags, Dir, FileType, Gid, Mode, OFlags, Stat, Uid, chownat, fchown, fstat, mkdirat, open, openat, statat,
};
use rustix::io::Errno;

use crate::beneath::open_beneath;

const FOLDER: OFlags = OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC);

/// Folders in which this process works for their owner.
static TREES: RwLock<Vec<Tree>> = RwLock::new(Vec::new());

struct Tree {
    top: PathBuf,
    heir: NewFileOwner,
}

/// The user who gets the files that root creates in a folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NewFileOwner {
    uid: u32,
    gid: u32,
}

/// Whether nobody but root and `owner` could have put a folder of this owner here. Members of a group can make folders
/// in the owner's, but none that are the owner's.
fn is_trusted_parent(around: &Stat, owner: u32) -> bool {
    let others = if around.st_uid == owner { 0o002 } else { 0o022 };
    (around.st_uid == 0 || around.st_uid == owner) && around.st_mode & others == 0
}

impl NewFileOwner {
    /// The owner for what this process creates in an open folder; none if unchanged.
    pub fn of(dir: impl AsFd) -> Option<Self> {
        if !rustix::process::geteuid().is_root() {
            return None;
        }
        let own = fstat(&dir).ok().filter(|st| st.st_uid != 0)?;
        let above = openat(&dir, "..", OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty()).ok()?;
        if !is_trusted_parent(&fstat(above).ok()?, own.st_uid) {
            return None;
        }
        Some(Self { uid: own.st_uid, gid: own.st_gid })
    }

    /// The user who has started this process with `sudo`; none if it is not root's.
    pub fn behind_sudo() -> Option<Self> {
        let id = |name| std::env::var(name).ok()?.parse().ok().filter(|id| *id != u32::MAX);
        let caller = Self { uid: id("SUDO_UID")?, gid: id("SUDO_GID")? };
        (caller.uid != 0 && rustix::process::geteuid().is_root()).then_some(caller)
    }

    pub fn uid(self) -> u32 {
        self.uid
    }

    /// Chowns a file that this process has just created. If the file system has no owners, or another machine decides,
    /// it stays as it is: that user could not have created it there either.
    pub fn take(self, file: impl AsFd) {
        let _ = fchown(file, Some(Uid::from_raw(self.uid)), Some(Gid::from_raw(self.gid)));
    }

    /// Chowns a new folder in `dir`. Somebody may have swapped it, so it must be empty and belong to root.
    pub fn take_folder(self, dir: impl AsFd, name: &OsStr) {
        let Ok(made) = openat(dir, name, FOLDER | OFlags::NOFOLLOW, Mode::empty()) else { return };
        let roots = fstat(&made).is_ok_and(|st| st.st_uid == 0);
        let own = |name: &[u8]| name == b"." || name == b"..";
        let empty = Dir::read_from(&made)
            .is_ok_and(|mut names| names.all(|entry| entry.is_ok_and(|entry| own(entry.file_name().to_bytes()))));
        if roots && empty {
            self.take(made);
        }
    }
}

/// From now on, what this process makes below `top` belongs to its owner, if `mark`, a file in it, is theirs too: they
/// can read already what is there.
pub fn follow(top: &Path, mark: &str) {
    let Ok(dir) = open(top, FOLDER, Mode::empty()) else { return };
    let Some(heir) = NewFileOwner::of(&dir) else { return };
    let theirs = statat(&dir, mark, AtFlags::SYMLINK_NOFOLLOW).is_ok_and(|st| st.st_uid == heir.uid);
    let mut trees = TREES.write();
    // Both as given, and with symlinks resolved.
    for top in [std::path::absolute(top), top.canonicalize()].into_iter().flatten() {
        trees.retain(|t| t.top != top);
        if theirs {
            trees.push(Tree { top, heir });
        }
    }
}

/// Chowns a socket that this process has just bound in a folder.
pub fn take_socket(dir: &File, name: &str) {
    let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let Some(heir) = NewFileOwner::of(dir).filter(|heir| works_for(*heir)) else { return };
    let Ok(socket) = openat(dir, name, flags, Mode::empty()) else { return };
    let bound = |st: &Stat| st.st_uid == 0 && FileType::from_raw_mode(st.st_mode) == FileType::Socket;
    if fstat(&socket).is_ok_and(|st| bound(&st)) {
        let uid = Uid::from_raw(heir.uid);
        let gid = Gid::from_raw(heir.gid);
        // As for files.
        let _ = chownat(&socket, "", Some(uid), Some(gid), AtFlags::EMPTY_PATH);
    }
}

fn works_for(heir: NewFileOwner) -> bool {
    TREES.read().iter().any(|t| t.heir.uid == heir.uid)
}

/// The folder of `path`, opened, if it is in one of the trees; no link below the tree's top is followed.
fn in_tree(path: &Path) -> Option<OwnedFd> {
    let trees = TREES.read();
    if trees.is_empty() {
        return None;
    }
    let parent = std::path::absolute(path.parent()?).ok()?;
    let top = &trees.iter().find(|t| parent.starts_with(&t.top))?.top;
    let below = parent.strip_prefix(top).ok()?;
    let top = open(top, FOLDER, Mode::empty()).ok()?;
    open_beneath(top.as_fd(), below.as_os_str().as_bytes(), FOLDER, Mode::empty()).ok()
}

/// A file to be created, and its owner.
pub(super) struct PendingFile<'p> {
    path: &'p Path,
    heir: Option<(OwnedFd, NewFileOwner)>,
}

impl<'p> PendingFile<'p> {
    /// `replaces` is the file that it will replace, in the same folder. Another user's file there, perhaps a secret,
    /// stays inaccessible to the folder's owner.
    pub fn new(path: &'p Path, replaces: &Path) -> Self {
        let heir = || {
            let dir = in_tree(path)?;
            let heir = NewFileOwner::of(&dir)?;
            match statat(&dir, replaces.file_name()?, AtFlags::SYMLINK_NOFOLLOW) {
                Ok(st) if st.st_uid != heir.uid => None,
                Ok(_) | Err(Errno::NOENT) => Some((dir, heir)),
                Err(_) => None,
            }
        };
        Self { path, heir: heir() }
    }

    pub fn own(path: &'p Path) -> Self {
        Self { path, heir: None }
    }

    /// Creates it for reading and writing. It must not exist.
    pub fn create(&self, mode: u32) -> io::Result<File> {
        let Some((dir, heir)) = &self.heir else { return super::create_own(self.path, mode) };
        let Some(name) = self.path.file_name() else { return super::create_own(self.path, mode) };
        let flags = OFlags::RDWR | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let file = File::from(openat(dir, name, flags, Mode::from_raw_mode(mode))?);
        heir.take(&file);
        Ok(file)
    }

    pub fn has_successor(&self) -> bool {
        self.heir.is_some()
    }
}

/// Creates the missing folders on the way to `path`, each for its new owner. Those that have none, or cannot be
/// created, are left to the caller. `anywhere`: also outside the trees, if the parent belongs to a user for whom this
/// process works.
pub(super) fn make_folders(path: &Path, mode: u32, anywhere: bool) {
    if TREES.read().is_empty() {
        return;
    }
    let is_missing = |a: &&Path| !a.as_os_str().is_empty() && a.symlink_metadata().is_err();
    let missing: Vec<&Path> = path.ancestors().take_while(is_missing).collect();
    for folder in missing.into_iter().rev() {
        let Some(around) = folder.parent() else { return };
        let Some(name) = folder.file_name() else { return };
        let around = if around.as_os_str().is_empty() { Path::new(".") } else { around };
        let dir = if anywhere { open(around, FOLDER, Mode::empty()).ok() } else { in_tree(folder) };
        let Some(dir) = dir else { return };
        let Some(heir) = NewFileOwner::of(&dir).filter(|heir| works_for(*heir)) else { return };
        if mkdirat(&dir, name, Mode::from_raw_mode(mode)).is_err() {
            return;
        }
        heir.take_folder(&dir, name);
    }
}

#[cfg(test)]
mod tests;
