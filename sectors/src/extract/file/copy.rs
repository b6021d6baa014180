//! A hard link cannot be restored across file systems, or on one that has no hard links. The name then gets a copy of
//! the entry that it should link to. The copy keeps holes, and is a reflink clone where the file system supports that.

use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::fs::{Mode, OFlags, SeekFrom, ioctl_ficlone, open, openat, seek};
use rustix::io::Errno;

use super::PlacedFile;
use crate::extract::extractor::HOLD;
use crate::extract::metadata::{held, set_mode};
use crate::extract::overwrite::id_at;
use crate::extract::{ExtractError, ExtractResult, Extractor};
use crate::fsx::{FileCall, gate};
use crate::tree::attrs;
use crate::tree::entry::{EntryKind, Meta, Xattrs};

const WHAT: &str = "copy the file that it is a hard link to";
/// Bytes that are copied at once.
const PIECE: u64 = 1 << 20;

/// Whether the copy gets this extended attribute. Security labels are left to the system.
fn is_copied_xattr(name: &[u8]) -> bool {
    [&b"user."[..], b"trusted.", b"system.posix_acl_"].iter().any(|begin| name.starts_with(begin))
        || name == b"security.capability"
}

/// Reopens a path-only descriptor for reading. If the owner lacks read permission, that is added temporarily.
fn readable(fd: &OwnedFd, now: &Meta) -> io::Result<File> {
    gate(FileCall::Open)?;
    let read = || open(held(fd).as_str(), OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty());
    match read() {
        Err(Errno::ACCESS) if now.mode & 0o400 == 0 => {
            if set_mode(fd, now.mode | 0o400).is_err() {
                return Err(Errno::ACCESS.into());
            }
            let opened = read();
            set_mode(fd, now.mode)?;
            Ok(File::from(opened?))
        }
        opened => Ok(File::from(opened?)),
    }
}

impl PlacedFile {
    /// Copies the content of another file with its holes, as a clone if possible.
    fn fill(&self, from: &File, size: u64, stop: &AtomicBool) -> Result<(), ExtractError> {
        if ioctl_ficlone(&self.file, from).is_ok() {
            return Ok(());
        }
        let mut at = 0;
        let mut buf = vec![0; PIECE.min(size) as usize];
        while at < size {
            if stop.load(Ordering::Relaxed) {
                return Err(ExtractError::of(WHAT)(io::Error::from(io::ErrorKind::Interrupted)));
            }
            at = match seek(from, SeekFrom::Data(at)) {
                Err(Errno::NXIO) => return Ok(()),
                // Not every file system reports holes.
                data => data.unwrap_or(at),
            };
            let end = seek(from, SeekFrom::Hole(at)).unwrap_or(size).min(size);
            let len = end.saturating_sub(at).clamp(1, PIECE) as usize;
            let Some(piece) = buf.get_mut(..len) else { return Ok(()) };
            from.read_exact_at(piece, at).map_err(ExtractError::of(WHAT))?;
            self.write_at(piece, at)?;
            at += len as u64;
        }
        Ok(())
    }
}

impl Extractor<'_> {
    /// Whether two paths name the same inode.
    pub fn is_one(&mut self, path: &[u8], other: &[u8]) -> Result<bool, ExtractError> {
        let mut id = |path: &[u8]| {
            let (dir, name) = self.dir_of(path)?;
            id_at(&dir, &name).map_err(ExtractError::of("inspect the existing item"))
        };
        Ok(id(path)? == id(other)?)
    }

    /// Copies the entry at `holder` to `path`, with the owner, mode and time of `meta`. `there`: the copy exists
    /// already, and should need only that metadata.
    pub fn copy_of(
        &mut self,
        path: &[u8],
        holder: &[u8],
        meta: &Meta,
        there: bool,
        stop: &AtomicBool,
    ) -> ExtractResult {
        let (dir, name) = self.dir_of(holder)?;
        gate(FileCall::Open).map_err(ExtractError::of(WHAT))?;
        let fd = openat(&dir.fd, &name[..], HOLD, Mode::empty()).map_err(ExtractError::of(WHAT))?;
        let now = attrs::meta_of(&fd).map_err(ExtractError::of(WHAT))?;
        let mut xattrs = attrs::told_xattrs_of_path(&fd).xattrs;
        xattrs.retain(|(name, _)| is_copied_xattr(name));
        let meta = Meta { kind: now.kind, size: now.size, rdev: now.rdev, nlink: 1, ..*meta };
        if there && let Ok(lacks) = self.touch_up(path, &meta, &xattrs) {
            return Ok(lacks);
        }
        match now.kind {
            EntryKind::File => {
                let from = readable(&fd, &now).map_err(ExtractError::of(WHAT))?;
                self.copy_file(path, &from, &meta, &xattrs, stop)
            }
            EntryKind::Symlink => {
                let to = self.link_at(holder).ok_or(ExtractError::Raced)?;
                self.symlink(path, &to, &meta, &xattrs)
            }
            EntryKind::Fifo => self.fifo(path, &meta, &xattrs),
            EntryKind::CharDevice | EntryKind::BlockDevice => self.device(path, &meta, &xattrs),
            EntryKind::Dir | EntryKind::HardLink => Err(ExtractError::InTheWay),
        }
    }

    fn copy_file(
        &mut self,
        path: &[u8],
        from: &File,
        meta: &Meta,
        xattrs: &Xattrs,
        stop: &AtomicBool,
    ) -> ExtractResult {
        let file = self.create_file(path, meta.size)?;
        let made = self.fill_and_land(path, &file, from, meta, xattrs, stop);
        if made.is_err() {
            // The first error is the one to report.
            let _ = self.give_up(path, &file);
        }
        made
    }

    fn fill_and_land(
        &mut self,
        path: &[u8],
        file: &PlacedFile,
        from: &File,
        meta: &Meta,
        xattrs: &Xattrs,
        stop: &AtomicBool,
    ) -> ExtractResult {
        file.fill(from, meta.size, stop)?;
        self.is_under_way(path, file)?;
        let lacks = file.finish(meta, xattrs)?;
        self.land_file(path, file)?;
        Ok(lacks)
    }
}
