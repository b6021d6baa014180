//! The file operations of one restore worker: create each kind of entry, inspect an existing one, finish a directory.
//!
//! Every path is validated, and every call is relative to an open parent directory from the worker's cache. Entries are
//! created exclusively, so a taken name shows as `EEXIST`, and only then `over` applies the overwrite rule.
//!
//! Most files are small, so their system calls must stay few: `openat`, `pwrite`, `fchown` only for another owner than
//! a new file gets, `fsetxattr` for each attribute, `fchmod` unless 0600 is right, `utimensat`, `close`; and `openat2`
//! and `fstat` when the directory changes.

use std::borrow::Cow;
use std::fs::File;
use std::os::fd::OwnedFd;
use std::rc::Rc;

use rustix::fs::{AtFlags, FileType, Mode, OFlags, linkat, mknodat, openat, readlinkat, statat, symlinkat, unlinkat};
use rustix::io::Errno;

use super::dirs::{DirCache, ExtractDir};
use super::metadata::{
    CurrentMeta, NEW_FILE, UNDER_WAY, adjust, apply_metadata, apply_to_made, has_no_extra_names, set_time,
};
use super::overwrite::{EntryPlacement, existing_meta, id_at};
use super::{ExtractError, ExtractResult, ExtractRoot, Overwrite, PlacedFile};
use crate::beneath::split;
use crate::catalog::path_is_inside;
use crate::fsx::{self, FileCall, gate};
use crate::kernel::{status, status_of};
use crate::limits::PATH_LEN_MAX;
use crate::tree::attrs;
use crate::tree::entry::{EntryKind, Meta, Stamp, Xattrs};

/// Opens a path-only descriptor of any entry, without following a symlink.
pub(super) const HOLD: OFlags = OFlags::PATH.union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

/// Creates entries below an [`ExtractRoot`]. Paths are relative, with `/` between components. A path that is empty,
/// absolute or too long, or has an empty component, `.`, `..` or NUL, is [`ExtractError::Outside`]. The parent
/// directory must exist.
#[derive(Debug)]
pub struct Extractor<'a> {
    pub(super) root: &'a ExtractRoot,
    pub(super) dirs: DirCache,
}

fn checked(path: &[u8]) -> Result<(), ExtractError> {
    let fine = !path.is_empty() && path.len() <= PATH_LEN_MAX && path_is_inside(path);
    if fine { Ok(()) } else { Err(ExtractError::Outside) }
}

/// Removes an entry that could not be completed. Best effort: its mtime shows anyway that it is incomplete.
fn unmake(root: &ExtractRoot, placement: &EntryPlacement, path: &[u8]) {
    let _ = match &placement.beside {
        Some(beside) => beside.remove(&placement.dir),
        None => unlinkat(&placement.dir.fd, &root.name_of(path)[..], AtFlags::empty()),
    };
}

/// Whether the symlink `name` already points to `target`, and may get the entry's metadata in place.
fn is_reusable_symlink(dir: &ExtractDir, name: &[u8], target: &[u8], meta: &Meta, rule: Overwrite) -> bool {
    if matches!(rule, Overwrite::Never | Overwrite::Always) {
        return false;
    }
    let Ok(found_target) = readlinkat(&dir.fd, name, Vec::new()) else { return false };
    if found_target.as_bytes() != target {
        return false;
    }
    let Ok(found) = status(&dir.fd, name, AtFlags::SYMLINK_NOFOLLOW) else { return false };
    let Some(now) = attrs::meta_from(&found) else { return false };
    has_no_extra_names(&now, meta) && rule.allows(Some(meta.mtime), &now)
}

impl<'a> Extractor<'a> {
    pub(super) fn new(root: &'a ExtractRoot) -> Self {
        Self { root, dirs: DirCache::default() }
    }

    pub fn write_small(&mut self, path: &[u8], content: &[u8], meta: &Meta, xattrs: &Xattrs) -> ExtractResult {
        self.write_small_with(path, content, meta, xattrs, |_, _| Ok(()))
    }

    /// Writes a small file, and calls `way` before the file takes its place. `way` learns whether another file is still
    /// there. If `way` fails, nothing is created.
    pub fn write_small_with(
        &mut self,
        path: &[u8],
        content: &[u8],
        meta: &Meta,
        xattrs: &Xattrs,
        way: impl FnOnce(&mut Self, bool) -> Result<(), ExtractError>,
    ) -> ExtractResult {
        let mode = if meta.mode == NEW_FILE { NEW_FILE } else { UNDER_WAY };
        let (placement, file) = self.create(path, mode, Some(meta.mtime))?;
        let mut ready = match content {
            [] => Ok(()),
            _ => fsx::write_all_at(&file, content, 0).map_err(ExtractError::of("write the file")),
        };
        if ready.is_ok()
            && let Some(beside) = &placement.beside
        {
            ready = beside.is_there(&placement.dir);
        }
        if ready.is_ok() {
            ready = way(self, placement.beside.is_some());
        }
        if let Err(e) = ready {
            unmake(self.root, &placement, path);
            return Err(e);
        }
        let lacks = apply_metadata(&file, &self.new_file(&placement.dir, mode), meta, xattrs);
        self.land(&placement.dir, placement.beside.as_ref(), path)?;
        Ok(lacks)
    }

    /// Creates an unfinished file of `size` bytes. Ranges that are not written stay holes.
    pub fn create_file(&mut self, path: &[u8], size: u64) -> Result<PlacedFile, ExtractError> {
        let (placement, file) = self.create(path, UNDER_WAY, None)?;
        if let Err(e) = gate(FileCall::Resize).and_then(|()| file.set_len(size)) {
            unmake(self.root, &placement, path);
            return Err(ExtractError::of("set the file's size")(e));
        }
        Ok(PlacedFile::new(file, self.new_file(&placement.dir, UNDER_WAY), placement.beside))
    }

    /// Checks that a file still has its temporary name. A concurrent restore may have put its own file there.
    pub fn is_under_way(&mut self, path: &[u8], file: &PlacedFile) -> Result<(), ExtractError> {
        let Some(beside) = &file.beside else { return Ok(()) };
        beside.is_there(&self.dir_of(path)?.0)
    }

    /// Renames a finished file into place, if it was created under a temporary name.
    pub fn land_file(&mut self, path: &[u8], file: &PlacedFile) -> Result<(), ExtractError> {
        if file.beside.is_none() {
            return Ok(());
        }
        let (dir, _) = self.dir_of(path)?;
        self.land(&dir, file.beside.as_ref(), path)
    }

    /// Removes a file that cannot be finished. It touches neither an old entry at `path` nor a concurrent restore's
    /// file.
    pub fn give_up(&mut self, path: &[u8], file: &PlacedFile) -> Result<(), ExtractError> {
        let (dir, name) = self.dir_of(path)?;
        let removed = match &file.beside {
            Some(beside) => beside.remove(&dir),
            None if id_at(&dir, &name).ok() == file.id() => unlinkat(&dir.fd, &name[..], AtFlags::empty()),
            None => Ok(()),
        };
        match removed {
            Ok(()) | Err(Errno::NOENT) => Ok(()),
            Err(e) => Err(ExtractError::of("remove the file")(e)),
        }
    }

    /// Opens an existing entry: a regular file for reading, anything else as a handle. `None` if the path is free, a
    /// socket, or a file that this user cannot read.
    pub fn existing(&mut self, path: &[u8]) -> Result<Option<(Meta, File)>, ExtractError> {
        let what = "inspect the existing item";
        let (dir, name) = match self.dir_of(path) {
            Err(ExtractError::Io { source, .. }) if source.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            r => r?,
        };
        gate(FileCall::Open).map_err(ExtractError::of(what))?;
        // Devices get only a path-only descriptor, because opening some of them has side effects.
        let is_file = match status(&dir.fd, &name[..], AtFlags::SYMLINK_NOFOLLOW) {
            Ok(s) => s.file_type().is_file(),
            Err(Errno::NOENT) => return Ok(None),
            Err(e) => return Err(ExtractError::of(what)(e)),
        };
        if self.rename_on_collision(&dir, path)? {
            return self.existing(path);
        }
        let read = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let fd = match openat(&dir.fd, &name[..], if is_file { read } else { HOLD }, Mode::empty()) {
            Ok(fd) => fd,
            Err(Errno::NOENT | Errno::ACCESS | Errno::LOOP | Errno::NXIO) => return Ok(None),
            Err(e) => return Err(ExtractError::of(what)(e)),
        };
        let s = status_of(&fd).map_err(ExtractError::of(what))?;
        Ok(attrs::meta_from(&s).map(|meta| (meta, File::from(fd))))
    }

    /// The metadata at a path, without opening it; `Some(None)` for a socket.
    pub fn seen(&mut self, path: &[u8]) -> Result<Option<Option<Meta>>, ExtractError> {
        let (dir, name) = match self.dir_of(path) {
            Err(ExtractError::Io { source, .. }) if source.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            r => r?,
        };
        let found = existing_meta(&dir, &name)?;
        if found.is_some() && self.rename_on_collision(&dir, path)? {
            return self.seen(path);
        }
        Ok(found)
    }

    pub fn link_at(&mut self, path: &[u8]) -> Option<Vec<u8>> {
        let (dir, name) = self.dir_of(path).ok()?;
        readlinkat(&dir.fd, &name[..], Vec::new()).ok().map(|to| to.into_bytes())
    }

    /// Corrects the metadata of a file whose content is already right. Fails with [`ExtractError::InTheWay`] if the
    /// file has hard links and the entry has none, because the other names would change too.
    pub fn touch_up(&mut self, path: &[u8], meta: &Meta, xattrs: &Xattrs) -> ExtractResult {
        match self.existing(path)? {
            Some((now, file)) if now.kind == EntryKind::File && has_no_extra_names(&now, meta) => {
                Ok(adjust(&file, &now, meta, xattrs))
            }
            _ => Err(ExtractError::InTheWay),
        }
    }

    pub fn symlink(&mut self, path: &[u8], target: &[u8], meta: &Meta, xattrs: &Xattrs) -> ExtractResult {
        let rule = self.root.overwrite;
        let link = |dir: &ExtractDir, name: &[u8]| match symlinkat(target, &dir.fd, name) {
            Err(Errno::EXIST) if is_reusable_symlink(dir, name, target, meta, rule) => Ok(()),
            r => r,
        };
        let (placement, ()) = self.make(path, "create the link", Some(meta.mtime), link)?;
        self.apply_metadata_and_land(&placement, path, &Meta { kind: EntryKind::Symlink, ..*meta }, xattrs)
    }

    /// Sets the metadata of a new symlink, fifo or device, and renames it into place.
    fn apply_metadata_and_land(
        &mut self,
        placement: &EntryPlacement,
        path: &[u8],
        meta: &Meta,
        xattrs: &Xattrs,
    ) -> ExtractResult {
        let lacks = apply_to_made(&placement.dir, &placement.name(self.root, path), meta, xattrs);
        match &lacks {
            Ok(_) => self.land(&placement.dir, placement.beside.as_ref(), path)?,
            Err(_) if placement.beside.is_some() => unmake(self.root, placement, path),
            Err(_) => {}
        }
        lacks
    }

    /// Sets the mtime of a symbolic link (or of anything else that is there).
    pub fn set_symlink_times(&mut self, path: &[u8], mtime: Stamp) -> Result<(), ExtractError> {
        let what = "set the link's time";
        let (dir, name) = self.dir_of(path)?;
        gate(FileCall::SetMeta).map_err(ExtractError::of(what))?;
        let fd = openat(&dir.fd, &name[..], HOLD, Mode::empty()).map_err(ExtractError::of(what))?;
        set_time(rustix::fd::AsFd::as_fd(&fd), mtime).map_err(ExtractError::of(what))
    }

    /// Creates `path` as a hard link to `holder`. If it is one already, nothing changes.
    pub fn hard_link(&mut self, path: &[u8], holder: &[u8]) -> Result<(), ExtractError> {
        let what = "create the hard link";
        let (from, from_name) = self.dir_of(holder)?;
        let same = |d: &ExtractDir, n: &[u8]| {
            let of =
                |d: &ExtractDir, n: &[u8]| statat(&d.fd, n, AtFlags::SYMLINK_NOFOLLOW).map(|s| (s.st_dev, s.st_ino));
            matches!((of(d, n), of(&from, &from_name)), (Ok(a), Ok(b)) if a == b)
        };
        let link = |d: &ExtractDir, n: &[u8]| match linkat(&from.fd, &from_name[..], &d.fd, n, AtFlags::empty()) {
            Err(Errno::EXIST) if same(d, n) => Ok(()),
            r => r,
        };
        let made = match self.make(path, what, None, link) {
            Ok((placement, ())) => self.land(&placement.dir, placement.beside.as_ref(), path),
            Err(e) => Err(e),
        };
        if made.is_err() {
            // The holder's directory may have been replaced. The next attempt opens it again.
            self.dirs.forget(split(holder).0);
        }
        made
    }

    pub fn fifo(&mut self, path: &[u8], meta: &Meta, xattrs: &Xattrs) -> ExtractResult {
        let mode = Mode::from_raw_mode(NEW_FILE);
        let make = |d: &ExtractDir, n: &[u8]| mknodat(&d.fd, n, FileType::Fifo, mode, 0);
        let (placement, ()) = self.make(path, "create the named pipe", Some(meta.mtime), make)?;
        self.apply_metadata_and_land(&placement, path, &Meta { kind: EntryKind::Fifo, ..*meta }, xattrs)
    }

    /// Makes a device (block unless the entry is a character device). [`ExtractError::NotPermitted`] for all but root.
    pub fn device(&mut self, path: &[u8], meta: &Meta, xattrs: &Xattrs) -> ExtractResult {
        let (kind, file_type) = match meta.kind {
            EntryKind::CharDevice => (EntryKind::CharDevice, FileType::CharacterDevice),
            _ => (EntryKind::BlockDevice, FileType::BlockDevice),
        };
        let dev = rustix::fs::makedev(meta.rdev.0, meta.rdev.1);
        let mode = Mode::from_raw_mode(NEW_FILE);
        let make = |d: &ExtractDir, n: &[u8]| mknodat(&d.fd, n, file_type, mode, dev);
        let (placement, ()) = self.make(path, "create the device file", Some(meta.mtime), make)?;
        self.apply_metadata_and_land(&placement, path, &Meta { kind, ..*meta }, xattrs)
    }

    /// Gives a directory its owner, mode, attributes and times: after its content, the deepest first. The empty path is
    /// the root itself.
    pub fn finish_dir(&mut self, path: &[u8], meta: &Meta, xattrs: &Xattrs) -> ExtractResult {
        let what = "open the directory to finalize it";
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let opened = if path.is_empty() {
            gate(FileCall::Open).map_err(ExtractError::of(what))?;
            openat(&self.root.fd, c".", flags, Mode::empty())
        } else if let Some((indirect, b"")) = self.root.indirect_dirs.on_the_way(path) {
            gate(FileCall::Open).map_err(ExtractError::of(what))?;
            openat(&indirect, c".", flags, Mode::empty())
        } else {
            self.dirs.forget(path);
            self.attempt(path, FileCall::Open, what, |d, n| openat(&d.fd, n, flags, Mode::empty()))?.1
        };
        let fd = opened.map_err(|e| match e {
            Errno::LOOP | Errno::NOTDIR => ExtractError::NotADirectory,
            e => ExtractError::of(what)(e),
        })?;
        let now = attrs::meta_of(&fd).map_err(ExtractError::of(what))?;
        Ok(adjust(&fd, &now, meta, xattrs))
    }

    /// Removes a file that must not stay, for example because its content was lost. A directory is never removed
    /// ([`ExtractError::InTheWay`]); a missing file is no error.
    pub fn remove(&mut self, path: &[u8]) -> Result<(), ExtractError> {
        let what = "remove the file";
        let (dir, name) = self.dir_of(path)?;
        gate(FileCall::Remove).map_err(ExtractError::of(what))?;
        match unlinkat(&dir.fd, &name[..], AtFlags::empty()) {
            Ok(()) | Err(Errno::NOENT) => Ok(()),
            Err(Errno::ISDIR) => Err(ExtractError::InTheWay),
            Err(e) => Err(ExtractError::of(what)(e)),
        }
    }

    /// The metadata of a file that was just created in `dir`.
    fn new_file(&self, dir: &ExtractDir, mode: u32) -> CurrentMeta {
        CurrentMeta { uid: self.root.uid, gid: dir.gid, mode, mtime: None, inherits: dir.inherits }
    }

    pub(super) fn dir_at(&mut self, path: &[u8]) -> Result<Rc<ExtractDir>, ExtractError> {
        if !path.is_empty() {
            checked(path)?;
        }
        self.dirs.open(self.root, path)
    }

    pub(super) fn dir_of<'p>(&mut self, path: &'p [u8]) -> Result<(Rc<ExtractDir>, Cow<'p, [u8]>), ExtractError> {
        checked(path)?;
        Ok((self.dirs.open(self.root, split(path).0)?, self.root.name_of(path)))
    }

    /// Runs `op` on the parent directory and the name of `path`. The cached directory may have been replaced, so after
    /// `ENOENT` it is opened again for one retry.
    pub(super) fn attempt<T>(
        &mut self,
        path: &[u8],
        call: FileCall,
        what: &'static str,
        op: impl Fn(&ExtractDir, &[u8]) -> rustix::io::Result<T>,
    ) -> Result<(Rc<ExtractDir>, rustix::io::Result<T>), ExtractError> {
        let (dir, name) = self.dir_of(path)?;
        if matches!(call, FileCall::Create | FileCall::Mkdir) {
            self.root.refuse_new_in_target(&dir, &name)?;
        }
        gate(call).map_err(ExtractError::of(what))?;
        match op(&dir, &name) {
            Err(Errno::NOENT) => {
                self.dirs.forget(split(path).0);
                let (dir, name) = self.dir_of(path)?;
                let done = op(&dir, &name);
                Ok((dir, done))
            }
            done => Ok((dir, done)),
        }
    }

    /// Creates an entry with `op`, and applies the overwrite rule if the name is taken. `mtime` is the entry's stored
    /// time.
    fn make<T>(
        &mut self,
        path: &[u8],
        what: &'static str,
        mtime: Option<Stamp>,
        op: impl Fn(&ExtractDir, &[u8]) -> rustix::io::Result<T>,
    ) -> Result<(EntryPlacement, T), ExtractError> {
        let (dir, made) = self.attempt(path, FileCall::Create, what, &op)?;
        match made {
            Err(Errno::EXIST) if self.rename_on_collision(&dir, path)? => self.make(path, what, mtime, op),
            Err(Errno::EXIST) => self.make_over(dir, path, what, mtime, &op),
            made => made.map(|made| (EntryPlacement { dir, beside: None }, made)).map_err(ExtractError::of(what)),
        }
    }

    fn create(&mut self, path: &[u8], mode: u32, mtime: Option<Stamp>) -> Result<(EntryPlacement, File), ExtractError> {
        // A clone is read before it is written.
        let access = if self.root.older.is_some() { OFlags::RDWR } else { OFlags::WRONLY };
        let flags = access | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let mode = Mode::from_raw_mode(mode);
        let (mut placement, fd) = self.make(path, "create the file", mtime, |d, n| openat(&d.fd, n, flags, mode))?;
        if let Some(beside) = &mut placement.beside {
            beside.hold(&fd);
        }
        Ok((placement, File::from(fd)))
    }

    /// Opens the directory at `path`. `None` if the entry there is no directory.
    pub(super) fn hold_dir(&self, dir: &ExtractDir, path: &[u8]) -> Result<Option<OwnedFd>, ExtractError> {
        match openat(&dir.fd, &self.root.name_of(path)[..], HOLD | OFlags::DIRECTORY, Mode::empty()) {
            Ok(fd) => Ok(Some(fd)),
            Err(Errno::NOTDIR | Errno::LOOP) => Ok(None),
            Err(e) => Err(ExtractError::of("inspect the existing item")(e)),
        }
    }
}
