//! A directory of the checkpoint may be missing, may exist, or may be blocked by a file or a symlink. This module gives
//! the restore a directory to fill in each case.
//!
//! A new directory is private, with mode `DIR_UNDER_WAY`, until it is finished. An existing one is reused, and made
//! writable for its owner meanwhile. A symlink is followed if `link_policy` allows that. Anything else falls under the
//! overwrite rule. Existing folders above a source keep their metadata.

use std::os::fd::OwnedFd;

use rustix::fs::{
    Access, AtFlags, FileType, Gid, Mode, OFlags, Uid, accessat, chownat, fstat, mkdirat, openat, statat,
};
use rustix::io::Errno;

use super::ExtractError;
use super::dirs::ExtractDir;
use super::extractor::Extractor;
use super::metadata::{DIR_UNDER_WAY, open_up, set_mode};
use crate::beneath::split;
use crate::fsx::{FileCall, gate};
use crate::tree::ancestors::ParentFolder;
use crate::tree::attrs;
use crate::tree::entry::{EntryKind, Meta, Stamp};

/// The mode of a folder above a source whose stored mode is unknown.
const PLAIN_MODE: u32 = 0o755;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EnteredFolder {
    Made,
    /// It existed.
    There {
        mtime: Stamp,
        /// Its former mode, if it had to be made writable for its owner.
        opened: Option<u32>,
    },
}

/// The state of a path at which a directory is needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FolderPresence {
    /// A directory, or a symlink to one that the restore follows.
    There,
    Missing,
    /// Something else; `None` for a socket.
    Other(Option<Meta>),
}

impl Extractor<'_> {
    /// Inspects a path at which a directory is needed. Changes nothing on the disk.
    pub fn find_dir(&mut self, path: &[u8]) -> Result<FolderPresence, ExtractError> {
        if path.is_empty() {
            return Ok(FolderPresence::There);
        }
        let Some(now) = self.seen(path)? else { return Ok(FolderPresence::Missing) };
        let (dir, name) = self.dir_of(path)?;
        let is_renamed = name != split(path).1;
        let found = match now.map(|now| now.kind) {
            Some(EntryKind::Dir) if is_renamed => self.hold_dir(&dir, path)?,
            Some(EntryKind::Dir) => return Ok(FolderPresence::There),
            Some(EntryKind::Symlink) => self.root.follow_link(&dir, &name)?,
            _ => None,
        };
        let Some(fd) = found else { return Ok(FolderPresence::Other(now)) };
        self.root.indirect_dirs.add(path, fd);
        self.dirs.forget(path);
        Ok(FolderPresence::There)
    }

    /// Lists a directory in order, with `true` for subdirectories. Skips sockets and entries on other disks.
    pub fn list(&mut self, path: &[u8]) -> Result<Vec<(Vec<u8>, bool)>, ExtractError> {
        let what = "list the directory";
        let dir = match self.dirs.open(self.root, path) {
            Err(ExtractError::Io { source, .. }) if source.kind() == std::io::ErrorKind::NotFound => {
                return Ok(Vec::new());
            }
            r => r?,
        };
        gate(FileCall::List).map_err(ExtractError::of(what))?;
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let listed = openat(&dir.fd, c".", flags, Mode::empty()).map_err(ExtractError::of(what))?;
        let mut all = Vec::new();
        for entry in rustix::fs::Dir::new(listed).map_err(ExtractError::of(what))? {
            let entry = entry.map_err(ExtractError::of(what))?;
            let name = entry.file_name().to_bytes();
            if name == b"." || name == b".." {
                continue;
            }
            match statat(&dir.fd, name, AtFlags::SYMLINK_NOFOLLOW) {
                Ok(stat) => {
                    let kind = FileType::from_raw_mode(stat.st_mode);
                    if stat.st_dev == dir.device && kind != FileType::Socket {
                        all.push((name.to_vec(), kind == FileType::Directory));
                    }
                }
                Err(Errno::NOENT) => {}
                Err(e) => return Err(ExtractError::of(what)(e)),
            }
        }
        all.sort();
        Ok(all)
    }

    /// Checks that permissions allow creating an entry at `path`.
    pub fn may_write_beside(&mut self, path: &[u8]) -> Result<(), ExtractError> {
        let what = "write to the parent directory";
        let (dir, name) = match self.dir_of(path) {
            // The restore will create the parent itself.
            Err(ExtractError::Io { source, .. }) if source.kind() == std::io::ErrorKind::NotFound => return Ok(()),
            r => r?,
        };
        self.root.refuse_new_in_target(&dir, &name)?;
        match accessat(&dir.fd, c".", Access::WRITE_OK | Access::EXEC_OK, AtFlags::empty()) {
            // The restore adds write permission to a directory of this user.
            Err(Errno::ACCESS) if fstat(&dir.fd).is_ok_and(|stat| stat.st_uid == self.root.uid) => Ok(()),
            r => r.map_err(ExtractError::of(what)),
        }
    }

    /// Creates a directory that is private until it is finished. An existing one is made writable for its owner. The
    /// empty path is the root itself.
    pub fn make_dir(&mut self, path: &[u8]) -> Result<(), ExtractError> {
        self.enter_dir(path, None).map(|_| ())
    }

    /// Enters or creates a directory, and reports whether it existed. `mtime` is its stored time, for rules that
    /// compare times.
    pub fn enter_dir(&mut self, path: &[u8], mtime: Option<Stamp>) -> Result<EnteredFolder, ExtractError> {
        if path.is_empty() {
            return Ok(EnteredFolder::There { mtime: Stamp::default(), opened: None });
        }
        let what = "create the directory";
        let make = |d: &ExtractDir, n: &[u8]| mkdirat(&d.fd, n, Mode::from_raw_mode(DIR_UNDER_WAY));
        let (dir, made) = self.attempt(path, FileCall::Mkdir, what, make)?;
        match made {
            Ok(()) => {}
            Err(Errno::EXIST) if self.rename_on_collision(&dir, path)? => {
                let entered = self.enter_dir(path, mtime)?;
                // Entries below the folder keep using its own name.
                if let Some(fd) = self.hold_dir(&dir, path)? {
                    self.root.indirect_dirs.add(path, fd);
                    self.dirs.forget(path);
                }
                return Ok(entered);
            }
            Err(Errno::EXIST) => {
                if let Some(fd) = self.hold_dir(&dir, path)? {
                    return self.enter_existing(&fd);
                }
                let name = self.root.name_of(path);
                if let Some(fd) = self.root.follow_link(&dir, &name)? {
                    let entered = self.enter_existing(&fd)?;
                    self.root.indirect_dirs.add(path, fd);
                    self.dirs.forget(path);
                    return Ok(entered);
                }
                self.may_replace(&dir, &name, mtime)?;
                self.make_way(&dir, path)?;
                make(&dir, &name).map_err(ExtractError::of(what))?;
            }
            Err(e) => return Err(ExtractError::of(what)(e)),
        }
        Ok(EnteredFolder::Made)
    }

    fn enter_existing(&self, fd: &OwnedFd) -> Result<EnteredFolder, ExtractError> {
        let what = "give the directory's owner access to it";
        let now = attrs::meta_of(fd).map_err(ExtractError::of(what))?;
        if now.mode == DIR_UNDER_WAY && now.uid == self.root.uid {
            // An interrupted restore created it and never finished it.
            return Ok(EnteredFolder::Made);
        }
        Ok(EnteredFolder::There {
            mtime: now.mtime,
            opened: open_up(fd, self.root.uid).map_err(ExtractError::of(what))?,
        })
    }

    /// Gives a directory back the mode that it had when it was entered.
    pub fn leave_dir(&mut self, path: &[u8], mode: u32) -> Result<(), ExtractError> {
        let dir = self.dirs.open(self.root, path)?;
        set_mode(&dir.fd, mode).map_err(ExtractError::of("restore the directory's mode"))
    }

    /// Creates a directory above the restored entries. An existing one is left exactly as it is. Without
    /// `DisplacedFolders`, any other entry there is neither followed nor removed.
    pub fn make_parent(&mut self, path: &[u8]) -> Result<(), ExtractError> {
        if path.is_empty() {
            return Ok(());
        }
        let what = "create the parent directory";
        let (dir, made) = self.attempt(path, FileCall::Mkdir, what, |d, n| mkdirat(&d.fd, n, Mode::RWXU))?;
        match made {
            Err(Errno::EXIST) => match self.hold_dir(&dir, path)? {
                Some(_) => Ok(()),
                None if self.root.aside.is_none() => Err(ExtractError::NotADirectory),
                None => match self.enter_dir(path, None)? {
                    EnteredFolder::Made => self.finish_parent(path),
                    EnteredFolder::There { .. } => Ok(()),
                },
            },
            Ok(()) => self.finish_parent(path),
            Err(e) => Err(ExtractError::of(what)(e)),
        }
    }

    /// Sets the metadata of a new folder above a source. With `plain_parents` it gets its stored mode and owner, or
    /// else its parent's owner and mode 0755. Without, it is private to this user.
    fn finish_parent(&mut self, path: &[u8]) -> Result<(), ExtractError> {
        let what = "set the mode of the parent directory";
        let (around, _) = self.dir_of(path)?;
        let Some(fd) = self.hold_dir(&around, path)? else { return Err(ExtractError::NotADirectory) };
        if !self.root.plain_parents {
            return set_mode(&fd, 0o700).map_err(ExtractError::of(what));
        }
        if let Some((_, was)) = self.root.known_parents.iter().find(|(known, _)| known == path) {
            return restore_parent_metadata(&fd, was, self.root.uid).map_err(ExtractError::of(what));
        }
        let stat = fstat(&around.fd).map_err(ExtractError::of(what))?;
        if self.root.uid == 0 {
            let uid = Some(Uid::from_raw(stat.st_uid));
            let gid = Some(Gid::from_raw(stat.st_gid));
            chownat(&fd, c"", uid, gid, AtFlags::EMPTY_PATH).map_err(ExtractError::of(what))?;
        }
        set_mode(&fd, PLAIN_MODE).map_err(ExtractError::of(what))
    }
}

/// The mode for a folder that could not get its stored group. The wrong group gets no more than everybody had, and no
/// set-gid bit. The owner gets all permissions.
fn mode_with_wrong_group(stored: u32) -> u32 {
    let others_as_group = (stored & 0o7) << 3;
    let allowed = !0o2070 | others_as_group;
    (stored & allowed) | 0o700
}

/// Gives a folder above a source its stored owner and mode. Only root can change the owner, and not on every file
/// system. A user who remains the owner keeps all permissions. `u32::MAX` stands for an unknown id.
fn restore_parent_metadata(fd: &OwnedFd, was: &ParentFolder, me: u32) -> std::io::Result<()> {
    let uid = if me == 0 && was.uid != u32::MAX { Some(Uid::from_raw(was.uid)) } else { None };
    let gid = if was.gid != u32::MAX { Some(Gid::from_raw(was.gid)) } else { None };
    match chownat(fd, c"", uid, gid, AtFlags::EMPTY_PATH) {
        Ok(()) => set_mode(fd, if me == 0 { was.mode } else { was.mode | 0o700 }),
        Err(e) => {
            set_mode(fd, mode_with_wrong_group(was.mode))?;
            if me != 0 && e == Errno::PERM { Ok(()) } else { Err(e.into()) }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::mode_with_wrong_group;

    #[test]
    fn a_wrong_group_gets_no_more_than_everybody_had() {
        let cases = [(0o750, 0o700), (0o2775, 0o755), (0o555, 0o755), (0o705, 0o705), (0o1777, 0o1777)];
        for (stored, expected) in cases {
            assert_eq!(mode_with_wrong_group(stored), expected, "{stored:o}");
        }
    }
}
