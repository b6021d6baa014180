//! File calls on one tree of a mirror.
//!
//! A tree holds symlinks from another node, and users may change it meanwhile. So each path is resolved beneath an open
//! folder, and no link is ever followed. A file that was seen is opened or linked only if it is still the same inode.

use std::cell::RefCell;
use std::ffi::{CString, OsStr};
use std::fs::File;
use std::io;
use std::iter::Peekable;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use rustix::fs::{
    AtFlags, Mode, OFlags, Timespec, Timestamps, UTIME_NOW, chmod, fstat, linkat, mkdirat, readlinkat, syncfs,
    utimensat,
};
use rustix::io::Errno;
use zoneward_base::message::Text;
use zoneward_sectors::beneath::{open_beneath, split};
use zoneward_sectors::fsx::{FileCall, gate};
use zoneward_sectors::kernel::{FileStatus, rename_free, status, status_of};
use zoneward_sectors::scan::walk::{ScannedEntry, SkipReason, Walk, WalkItem, WalkOptions};
use zoneward_sectors::tree::entry::is_below;

use super::changed_paths::UpdateFocus;
use super::{MirrorError, failed};
use crate::rollback::{RollbackError, remove};

pub(super) const LIST: OFlags = OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

pub(super) struct DiskTree {
    root: OwnedFd,
    /// For messages only.
    pub path: PathBuf,
    /// A cache of the last parent folder. Most entries are beside the one before.
    last: RefCell<Option<(Vec<u8>, Rc<OwnedFd>)>>,
}

pub(super) enum TreeItem {
    Entry(Box<ScannedEntry>),
    Socket,
    /// It cannot be looked into, or is the state directory of a zone.
    Closed,
}

impl DiskTree {
    pub fn new(root: OwnedFd, path: PathBuf) -> Self {
        Self { root, path, last: RefCell::default() }
    }

    pub fn root(&self) -> Result<OwnedFd, MirrorError> {
        self.root.try_clone().map_err(failed("open", &self.path))
    }

    pub fn inode(&self) -> Result<u64, MirrorError> {
        Ok(fstat(&self.root).map_err(failed("look at", &self.path))?.st_ino)
    }

    /// The status of the top folder.
    pub fn top(&self) -> Result<FileStatus, MirrorError> {
        status_of(&self.root).map_err(failed("look at", &self.path))
    }

    pub fn sync(&self) -> Result<(), MirrorError> {
        gate(FileCall::Sync).and_then(|()| Ok(syncfs(&self.root)?)).map_err(failed("flush", &self.path))
    }

    pub fn path_of(&self, at: &[u8]) -> PathBuf {
        self.path.join(OsStr::from_bytes(at))
    }

    fn parent<'p>(&self, at: &'p [u8]) -> io::Result<(Rc<OwnedFd>, &'p [u8])> {
        let (dir, name) = split(at);
        let mut last = self.last.borrow_mut();
        if let Some((last_dir, fd)) = &*last
            && last_dir == dir
        {
            return Ok((fd.clone(), name));
        }
        let fd = Rc::new(open_beneath(self.root.as_fd(), dir, OFlags::PATH | OFlags::DIRECTORY, Mode::empty())?);
        *last = Some((dir.to_vec(), fd.clone()));
        Ok((fd, name))
    }

    /// The parent folder of a name that is about to change. It is made writable for its owner if needed.
    fn parent_to_change<'p>(&self, at: &'p [u8], call: FileCall) -> io::Result<(Rc<OwnedFd>, &'p [u8])> {
        gate(call)?;
        let (dir, name) = self.parent(at)?;
        if !rustix::process::geteuid().is_root() {
            let mode = fstat(&*dir)?.st_mode;
            if mode & 0o700 != 0o700 {
                chmod(held(&dir), Mode::from_raw_mode(mode | 0o700))?;
            }
        }
        Ok((dir, name))
    }

    /// `None` also if it cannot be looked at.
    pub fn status(&self, at: &[u8]) -> Option<FileStatus> {
        let (dir, name) = self.parent(at).ok()?;
        status(&*dir, name, AtFlags::SYMLINK_NOFOLLOW).ok()
    }

    /// Whether this tree has the very same file at its path.
    pub fn shares(&self, seen: &ScannedEntry) -> bool {
        self.status(&seen.path).is_some_and(|own| (own.dev, own.ino) == seen.file_key())
    }

    /// Opens a file that was seen, unless another has taken its place.
    pub fn open(&self, seen: &ScannedEntry) -> Option<File> {
        let file = self.open_file(&seen.path)?;
        let now = fstat(&file).ok()?;
        if now.st_ino == seen.meta.ino { Some(file) } else { None }
    }

    pub fn open_file(&self, at: &[u8]) -> Option<File> {
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY;
        open_beneath(self.root.as_fd(), at, flags, Mode::empty()).ok().map(File::from)
    }

    /// Sets the modification time of a name to now, if it is there.
    pub fn touch(&self, at: &[u8]) -> Result<(), MirrorError> {
        if self.status(at).is_none() {
            return Ok(());
        }
        let touch = || {
            gate(FileCall::SetMeta)?;
            let (dir, name) = self.parent(at)?;
            let now = Timespec { tv_sec: 0, tv_nsec: UTIME_NOW };
            let times = Timestamps { last_access: now, last_modification: now };
            io::Result::Ok(utimensat(&*dir, name, &times, AtFlags::SYMLINK_NOFOLLOW)?)
        };
        touch().map_err(failed("set the time of", &self.path_of(at)))
    }

    pub fn link_at(&self, at: &[u8]) -> Option<Vec<u8>> {
        let (dir, name) = self.parent(at).ok()?;
        readlinkat(&*dir, name, Vec::new()).ok().map(CString::into_bytes)
    }

    /// Makes a folder, unless something has its name.
    pub fn make_dir(&self, at: &[u8]) -> Result<(), MirrorError> {
        let make = |(dir, name): (Rc<OwnedFd>, &[u8])| match mkdirat(&*dir, name, Mode::RWXU) {
            Err(Errno::EXIST) => Ok(()),
            made => Ok(made?),
        };
        self.parent_to_change(at, FileCall::Mkdir).and_then(make).map_err(failed("make", &self.path_of(at)))
    }

    /// Hard-links a file of another tree to the same path here. `false`: this disk or this user can make no such link.
    pub fn link(&self, from: &Self, seen: &ScannedEntry) -> Result<bool, MirrorError> {
        let link = || {
            let (to, name) = self.parent_to_change(&seen.path, FileCall::Create)?;
            let (from, _) = from.parent(&seen.path)?;
            match linkat(&*from, name, &*to, name, AtFlags::empty()) {
                Err(Errno::XDEV | Errno::PERM | Errno::NOTSUP | Errno::NOSYS | Errno::MLINK | Errno::NOENT) => {
                    Ok(false)
                }
                linked => io::Result::Ok(linked.map(|()| true)?),
            }
        };
        let is_linked = link().map_err(failed("make", &self.path_of(&seen.path)))?;
        // Somebody may have put another file there since it was seen.
        if is_linked && !self.shares(seen) {
            self.remove(&seen.path)?;
            return Ok(false);
        }
        Ok(is_linked)
    }

    /// Moves a name of this tree to a free one in another.
    pub fn rename(&self, at: &[u8], to: &Self, new: &[u8]) -> Result<(), MirrorError> {
        let rename = || {
            let (from, name) = self.parent_to_change(at, FileCall::Rename)?;
            let (to, new) = to.parent(new)?;
            io::Result::Ok(rename_free(&*from, name, &*to, new)?)
        };
        rename().map_err(failed("move", &self.path_of(at)))
    }

    /// Deletes a name and all below it, if it is there.
    pub fn remove(&self, at: &[u8]) -> Result<(), MirrorError> {
        let Some(device) = self.status(at).map(|own| own.dev) else { return Ok(()) };
        let path = self.path_of(at);
        let (dir, name) = self.parent_to_change(at, FileCall::Open).map_err(failed("delete", &path))?;
        let name = CString::new(name).map_err(failed("delete", &path))?;
        remove::tree(dir.as_fd(), &name, device, &path).map_err(|e| match e {
            RollbackError::Move { what, path, source } => MirrorError::Io { what, path, source },
            e => failed("delete", &path)(io::Error::other(Text::of(&e))),
        })
    }

    /// All that is below the top, or only that in a focus, in path order.
    pub fn walk(&self, focus: Option<&UpdateFocus>) -> Result<TreeWalk, MirrorError> {
        let options = WalkOptions {
            threads: 0,
            one_file_system: false,
            excludes: None,
            skip_caches: false,
            silent: Default::default(),
            databases: false,
        };
        let walk = Walk::start_in(Path::new(&held(&self.root)), options, None, focus.map(|focus| focus.only.clone()))
            .map_err(|e| failed("list", &self.path)(e.source))?;
        let mut walk = TreeWalk { walk: walk.peekable(), passed: None };
        match walk.next() {
            Some((_, TreeItem::Entry(_))) => Ok(walk),
            _ => Err(failed("list", &self.path)(Errno::ACCESS)),
        }
    }
}

/// A path to an open folder.
fn held(fd: &OwnedFd) -> String {
    format!("/proc/self/fd/{}", fd.as_raw_fd())
}

/// The names of a tree, in path order.
pub(super) struct TreeWalk {
    walk: Peekable<Walk>,
    /// Everything below this path is skipped.
    passed: Option<Vec<u8>>,
}

fn path_of(found: &WalkItem) -> &[u8] {
    let (WalkItem::Entry(ScannedEntry { path, .. }) | WalkItem::Problem { path, .. } | WalkItem::Skipped { path, .. }) =
        found;
    path
}

impl TreeWalk {
    /// Skips the content of the folder that came last.
    pub fn skip_below(&mut self, dir: &[u8]) {
        self.passed = Some(dir.to_vec());
    }

    pub fn upcoming(&mut self) -> Option<&[u8]> {
        let passed = self.passed.as_deref();
        let is_left_out = |found: &WalkItem| match (found, passed) {
            (WalkItem::Problem { vanished: true, .. }, _) => true,
            (_, Some(dir)) => is_below(path_of(found), dir),
            (_, None) => false,
        };
        while self.walk.next_if(is_left_out).is_some() {}
        self.walk.peek().map(path_of)
    }
}

impl Iterator for TreeWalk {
    type Item = (Vec<u8>, TreeItem);

    fn next(&mut self) -> Option<Self::Item> {
        let path = self.upcoming()?.to_vec();
        let item = match self.walk.next()? {
            // A second item for the same path says that the walk could not read it, or has skipped it.
            WalkItem::Entry(seen) if self.walk.next_if(|about| path_of(about) == path).is_none() => {
                TreeItem::Entry(seen.into())
            }
            WalkItem::Skipped { why: SkipReason::Socket, .. } => TreeItem::Socket,
            _ => {
                self.skip_below(&path);
                TreeItem::Closed
            }
        };
        Some((path, item))
    }
}
