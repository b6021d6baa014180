//! A dry run must say whether an entry could be created, replaced or put aside, without trying it.
//!
//! These checks repeat the kernel's rules: permissions, the sticky bit, immutable files, mount points, and the limits
//! of FAT. They change nothing, and must agree with the real operations in `aside` and `over`.

use std::rc::Rc;

use rustix::fs::{Access, AtFlags, accessat, fstat, fstatfs, statat};
use rustix::io::Errno;

use super::{NAMES_MAX, WHAT, dated, has_entries, inside, joined, tops};
use crate::beneath::split;
use crate::extract::dirs::ExtractDir;
use crate::extract::{ExtractError, Extractor};
use crate::kernel::{is_mount_point, status};
use crate::tree::entry::{EntryKind, Meta};

/// The magic numbers of FAT and exFAT, which have only files and directories.
const FAT_TYPES: [u64; 2] = [0x4d44, 0x2011_bab0];
const STICKY: u32 = 0o1000;

/// Checks that this user can create entries in a directory. Its owner can, because a restore adds the permission.
fn may_write(dir: &ExtractDir, me: u32) -> rustix::io::Result<()> {
    match accessat(&dir.fd, c".", Access::WRITE_OK | Access::EXEC_OK, AtFlags::empty()) {
        Err(Errno::ACCESS) if fstat(&dir.fd).is_ok_and(|s| s.st_uid == me) => Ok(()),
        r => r,
    }
}

/// Checks that this user can delete an entry or, with `moves`, rename it into another directory.
fn may_remove(dir: &ExtractDir, name: &[u8], moves: bool, me: u32) -> rustix::io::Result<()> {
    let found = status(&dir.fd, name, AtFlags::SYMLINK_NOFOLLOW)?;
    if found.is_locked() {
        return Err(Errno::PERM);
    }
    if is_mount_point(&dir.fd, name, &found, dir.device) {
        return Err(Errno::BUSY);
    }
    if me == 0 || found.uid == me {
        return Ok(());
    }
    let around = fstat(&dir.fd)?;
    if around.st_mode & STICKY != 0 && around.st_uid != me {
        return Err(Errno::PERM);
    }
    // A directory that moves must be writable, because its `..` changes.
    let is_dir = found.file_type().is_dir();
    if moves && is_dir { accessat(&dir.fd, name, Access::WRITE_OK, AtFlags::empty()) } else { Ok(()) }
}

impl Extractor<'_> {
    /// Checks that permissions allow replacing the entry at `path`.
    pub fn may_replace_at(&mut self, path: &[u8]) -> Result<(), ExtractError> {
        let (dir, name) = self.dir_of(path)?;
        may_remove(&dir, &name, false, self.root.uid).map_err(ExtractError::of("replace the existing item"))
    }

    pub fn may_read(&mut self, path: &[u8]) -> bool {
        let Ok((dir, name)) = self.dir_of(path) else { return false };
        accessat(&dir.fd, &name[..], Access::READ_OK, AtFlags::empty()).is_ok()
    }

    /// The metadata at `path`, if another user owns it. Only they may change its mode and time.
    pub fn foreign(&mut self, path: &[u8]) -> Option<Meta> {
        let me = self.root.uid;
        let Ok(Some(Some(now))) = self.seen(path) else { return None };
        if me == 0 || now.uid == me {
            return None;
        }
        Some(now)
    }

    /// Checks that a folder above a source can be created. A restore does not add permissions to its parent.
    pub fn may_make_parent(&mut self, path: &[u8]) -> Result<(), ExtractError> {
        let (dir, _) = self.dir_of(path)?;
        let may = accessat(&dir.fd, c".", Access::WRITE_OK | Access::EXEC_OK, AtFlags::empty());
        may.map_err(ExtractError::of("create the parent directory"))
    }

    /// The parent directory of `path`, or the nearest ancestor that exists.
    fn near(&mut self, path: &[u8]) -> Option<Rc<ExtractDir>> {
        let mut above = split(path).0;
        loop {
            match self.dir_at(above) {
                Ok(dir) => return Some(dir),
                Err(_) if above.is_empty() => return None,
                Err(_) => above = split(above).0,
            }
        }
    }

    fn is_on_fat(&mut self, path: &[u8]) -> bool {
        let Some(dir) = self.near(path) else { return false };
        let Ok(disk) = fstatfs(&dir.fd) else { return false };
        FAT_TYPES.contains(&(disk.f_type as u64 & 0xffff_ffff))
    }

    /// Checks that this user and the file system at `path` can create an entry of this kind at all.
    pub fn may_be(&mut self, path: &[u8], kind: EntryKind) -> Result<(), ExtractError> {
        let (what, needs_root) = match kind {
            EntryKind::Symlink => ("create the link", false),
            EntryKind::Fifo => ("create the named pipe", false),
            EntryKind::CharDevice | EntryKind::BlockDevice => ("create the device file", true),
            EntryKind::File | EntryKind::Dir | EntryKind::HardLink => return Ok(()),
        };
        let lacks_privilege = needs_root && self.root.uid != 0;
        if lacks_privilege || self.is_on_fat(path) {
            return Err(ExtractError::of(what)(Errno::PERM));
        }
        Ok(())
    }

    /// Whether two paths can be hard links of one file.
    pub fn may_link(&mut self, path: &[u8], other: &[u8]) -> bool {
        let disk = |dir: Option<Rc<ExtractDir>>| dir.map(|dir| dir.device);
        disk(self.near(path)) == disk(self.near(other)) && !self.is_on_fat(path)
    }

    /// The path to which the entry at `path` would move if it were replaced. `None` if it would not be kept.
    pub fn would_keep(&mut self, path: &[u8]) -> Result<Option<Vec<u8>>, ExtractError> {
        let (dir, name) = self.dir_of(path)?;
        // A directory with content is kept under every overwrite rule.
        if self.root.keeps() || has_entries(&dir, &name) { self.would_put_aside(path) } else { Ok(None) }
    }

    /// The path to which [`Extractor::put_aside`] would move the entry at `path`.
    pub fn would_put_aside(&mut self, path: &[u8]) -> Result<Option<Vec<u8>>, ExtractError> {
        let Some(aside) = self.root.aside.clone() else { return Ok(None) };
        let (above, name) = split(path);
        let (dir, its_name) = self.dir_of(path)?;
        let me = self.root.uid;
        may_write(&dir, me).map_err(ExtractError::of(WHAT))?;
        may_remove(&dir, &its_name, true, me).map_err(ExtractError::of(WHAT))?;
        let mut why = Errno::XDEV;
        for top in tops(self.root.top_of(above), above) {
            let base = self.dirs.open(self.root, top)?;
            if base.device != dir.device {
                continue;
            }
            if let Err(e) = may_write(&base, me) {
                why = e;
                continue;
            }
            let free = |n: &u32| statat(&base.fd, dated(&aside.name, *n), AtFlags::SYMLINK_NOFOLLOW).is_err();
            let folder = dated(&aside.name, (1..NAMES_MAX).find(free).unwrap_or(NAMES_MAX));
            return Ok(Some(joined([top, folder.as_bytes(), inside(above, top), name])));
        }
        Err(ExtractError::of(WHAT)(why))
    }
}
