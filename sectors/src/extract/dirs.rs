//! Resolving each file's whole path from the root would cost much on trees of small files. So each worker has an LRU
//! cache of open directories.
//!
//! Directories are opened beneath the root, or beneath one of the `indirect_dirs`, without following symlinks. Whoever
//! moves or removes a directory must drop it from the cache, or later files land in the old directory.

use std::cell::{OnceCell, RefCell};
use std::collections::HashSet;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::PathBuf;
use std::rc::Rc;

use rustix::fs::{Mode, OFlags, fstat};
use rustix::io::Errno;

use super::metadata::held;
use super::{ExtractError, ExtractRoot};
use crate::beneath::open_beneath;
use crate::fsx::{FileCall, gate};
use crate::tree::entry::is_at_or_below;

/// Directories that one worker keeps open.
const DIRS_MAX: usize = 32;
/// A new entry takes its directory's group where this bit is set.
const SET_GID: u32 = 0o2000;

#[derive(Debug)]
pub(super) struct ExtractDir {
    pub fd: OwnedFd,
    pub device: u64,
    pub inode: u64,
    /// The group that a new entry in it gets.
    pub gid: u32,
    /// New files in this directory inherit an unwanted access list.
    pub inherits: bool,
    /// Whether the directory is case-insensitive. Found out only when a name is taken.
    pub no_case: OnceCell<bool>,
    /// A cache of the last listing.
    pub names: RefCell<HashSet<Vec<u8>>>,
    /// Its canonical path. Found out only when a name is taken.
    pub real: OnceCell<Option<PathBuf>>,
}

/// The most recently used directories, the latest first.
#[derive(Debug, Default)]
pub(super) struct DirCache {
    recent: Vec<(Vec<u8>, Rc<ExtractDir>)>,
}

impl DirCache {
    /// Opens the directory at `path`. The caller has validated the path.
    pub fn open(&mut self, root: &ExtractRoot, path: &[u8]) -> Result<Rc<ExtractDir>, ExtractError> {
        if let Some(i) = self.recent.iter().position(|(p, _)| p == path)
            && let Some(used) = self.recent.get_mut(..=i)
        {
            used.rotate_right(1);
            if let Some((_, dir)) = used.first() {
                return Ok(dir.clone());
            }
        }
        let dir = Rc::new(open(root, path).map_err(not_followed)?);
        self.recent.truncate(DIRS_MAX - 1);
        self.recent.insert(0, (path.to_vec(), dir.clone()));
        Ok(dir)
    }

    /// Drops a directory, and those below it, from the cache.
    pub fn forget(&mut self, path: &[u8]) {
        self.recent.retain(|(cached, _)| !is_at_or_below(cached, path));
    }
}

fn open(root: &ExtractRoot, path: &[u8]) -> io::Result<ExtractDir> {
    gate(FileCall::Open)?;
    let flags = OFlags::PATH | OFlags::DIRECTORY;
    let fd = match root.indirect_dirs.on_the_way(path) {
        Some((indirect, rest)) => open_beneath(indirect.as_fd(), rest, flags, Mode::empty())?,
        None => open_beneath(root.fd.as_fd(), path, flags, Mode::empty())?,
    };
    let stat = fstat(&fd)?;
    root.enter_disk(&fd, stat.st_dev);
    let gid = if stat.st_mode & SET_GID != 0 { stat.st_gid } else { root.gid };
    let inherits = has_default_acl(&fd);
    Ok(ExtractDir {
        fd,
        device: stat.st_dev,
        inode: stat.st_ino,
        gid,
        inherits,
        no_case: OnceCell::new(),
        names: RefCell::default(),
        real: OnceCell::new(),
    })
}

/// Whether new entries in a directory inherit an ACL. `false` on a file system without ACLs.
fn has_default_acl(fd: &OwnedFd) -> bool {
    let none: &mut [u8] = &mut [];
    rustix::fs::getxattr(held(fd).as_str(), c"system.posix_acl_default", none).is_ok()
}

fn not_followed(e: io::Error) -> ExtractError {
    match Errno::from_io_error(&e) {
        Some(Errno::LOOP | Errno::NOTDIR | Errno::XDEV) => ExtractError::NotADirectory,
        _ => ExtractError::of("open the parent directory")(e),
    }
}
