//! Directories that a worker keeps open, so that a file costs no walk from the top.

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
use crate::fsx::{Call, gate};

/// Directories that one worker keeps open.
const DIRS_MAX: usize = 32;
/// A new entry takes its directory's group where this bit is set.
const SET_GID: u32 = 0o2000;

/// An open directory.
#[derive(Debug)]
pub(super) struct Dir {
    pub fd: OwnedFd,
    pub device: u64,
    pub inode: u64,
    /// The group that a new entry in it gets.
    pub gid: u32,
    /// New files in this directory inherit an unwanted access list.
    pub inherits: bool,
    /// Capitals and small letters are the same here. Asked only where something stands.
    pub no_case: OnceCell<bool>,
    /// The names that were here when they were listed last.
    pub names: RefCell<HashSet<Vec<u8>>>,
    /// Its real path. Asked only where something stands.
    pub real: OnceCell<Option<PathBuf>>,
}

/// The most recently used directories, the latest first.
#[derive(Debug, Default)]
pub(super) struct Dirs {
    recent: Vec<(Vec<u8>, Rc<Dir>)>,
}

impl Dirs {
    /// The directory at `path`, which was checked.
    pub fn open(&mut self, root: &ExtractRoot, path: &[u8]) -> Result<Rc<Dir>, ExtractError> {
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

    /// Closes a directory and those below it.
    pub fn forget(&mut self, path: &[u8]) {
        let below = |p: &[u8]| p.strip_prefix(path).is_some_and(|rest| rest.is_empty() || rest.starts_with(b"/"));
        self.recent.retain(|(p, _)| !below(p) && !path.is_empty());
    }
}

fn open(root: &ExtractRoot, path: &[u8]) -> io::Result<Dir> {
    gate(Call::Open)?;
    let flags = OFlags::PATH | OFlags::DIRECTORY;
    let fd = match root.indirect_dirs.on_the_way(path) {
        Some((indirect, rest)) => open_beneath(indirect.as_fd(), rest, flags, Mode::empty())?,
        None => open_beneath(root.fd.as_fd(), path, flags, Mode::empty())?,
    };
    let s = fstat(&fd)?;
    root.enter_disk(&fd, s.st_dev);
    let gid = if s.st_mode & SET_GID != 0 { s.st_gid } else { root.gid };
    let inherits = has_default_acl(&fd);
    Ok(Dir {
        fd,
        device: s.st_dev,
        inode: s.st_ino,
        gid,
        inherits,
        no_case: OnceCell::new(),
        names: RefCell::default(),
        real: OnceCell::new(),
    })
}

/// Whether a directory hands an access list on. Where there are no such lists, it does not.
fn has_default_acl(fd: &OwnedFd) -> bool {
    let none: &mut [u8] = &mut [];
    rustix::fs::getxattr(held(fd).as_str(), c"system.posix_acl_default", none).is_ok()
}

fn not_followed(e: io::Error) -> ExtractError {
    match Errno::from_io_error(&e) {
        Some(Errno::LOOP | Errno::NOTDIR | Errno::XDEV) => ExtractError::NotADirectory,
        _ => ExtractError::of("open the directory above")(e),
    }
}
