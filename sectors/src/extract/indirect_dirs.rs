//! Paths are resolved beneath the root without following symlinks. That fails for two kinds of directory: one behind a
//! symlink that the restore should follow, and one that got another name because its own collides (see `names`).
//!
//! Each is checked and opened once, and then serves as a root of its own, below which again no link is followed. A
//! symlink that another user could have planted must never pass: it would let them direct the restore's writes.

use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::RwLock;
use rustix::fs::{Mode, OFlags, Stat, fstat, openat};
use rustix::io::Errno;

use super::dirs::ExtractDir;
use super::groups::is_private;
use super::link_policy::LinkRoute;
use super::{ExtractError, ExtractRoot};
use crate::fsx::{FileCall, gate};

/// The open directories, by their paths in the root.
#[derive(Debug, Default)]
pub(super) struct IndirectDirs {
    any: AtomicBool,
    all: RwLock<Vec<(Vec<u8>, Arc<OwnedFd>)>>,
}

impl IndirectDirs {
    pub fn add(&self, path: &[u8], fd: OwnedFd) {
        let mut all = self.all.write();
        all.retain(|(p, _)| p != path);
        all.push((path.to_vec(), Arc::new(fd)));
        self.any.store(true, Ordering::Release);
    }

    /// The deepest indirect directory at or above `path`, and the rest of the path below it.
    pub fn on_the_way<'p>(&self, path: &'p [u8]) -> Option<(Arc<OwnedFd>, &'p [u8])> {
        if !self.any.load(Ordering::Acquire) {
            return None;
        }
        let all = self.all.read();
        let rest = |at: &[u8]| match path.strip_prefix(at)? {
            b"" => Some(&path[path.len()..]),
            rest => rest.strip_prefix(b"/"),
        };
        let ancestors = all.iter().filter_map(|(at, fd)| Some((at.len(), fd, rest(at)?)));
        ancestors.max_by_key(|(len, ..)| *len).map(|(_, fd, rest)| (fd.clone(), rest))
    }
}

/// Whether nobody but root, `user` and `owner` may write in a directory.
pub(super) fn only_trusted_may_write(dir: &Stat, user: u32, owner: u32) -> bool {
    let known = |uid| uid == 0 || uid == user || uid == owner;
    // With an ACL, the group bits are its mask: the most that it grants.
    let group_is_safe = dir.st_mode & 0o020 == 0 || is_private(dir.st_gid, &known);
    let world_may_write = dir.st_mode & 0o002 != 0;
    known(dir.st_uid) && !world_may_write && group_is_safe
}

impl ExtractRoot {
    /// Opens the folder behind a symlink in `dir`. `None` if the link leads to no folder, if another user could have
    /// planted it, or if other stored entries belong at its target.
    pub(super) fn linked_folder(&self, dir: &ExtractDir, name: &[u8]) -> Result<Option<OwnedFd>, ExtractError> {
        Ok(self.route_from(dir, name)?.map(|(fd, _)| fd))
    }

    /// Follows a link in order to restore through it. From now on no other link may lead to that folder.
    pub(super) fn follow_link(&self, dir: &ExtractDir, name: &[u8]) -> Result<Option<OwnedFd>, ExtractError> {
        let Some((fd, route)) = self.route_from(dir, name)? else { return Ok(None) };
        self.link_policy.follow(route);
        Ok(Some(fd))
    }

    fn route_from(&self, dir: &ExtractDir, name: &[u8]) -> Result<Option<(OwnedFd, LinkRoute)>, ExtractError> {
        let what = "resolve the link";
        if self.aside.is_none() {
            return Ok(None);
        }
        gate(FileCall::Open).map_err(ExtractError::of(what))?;
        let fd = match openat(&dir.fd, name, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty()) {
            Ok(fd) => fd,
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP | Errno::ACCESS) => return Ok(None),
            Err(e) => return Err(ExtractError::of(what)(e)),
        };
        let stat = |fd: &OwnedFd| fstat(fd.as_fd()).map_err(ExtractError::of(what));
        let around = stat(&dir.fd)?;
        let to = stat(&fd)?;
        if !only_trusted_may_write(&around, self.uid, to.st_uid) {
            return Ok(None);
        }
        let Some(above) = dir.path() else { return Ok(None) };
        let Some(route) = LinkRoute::find(above, name, (to.st_dev, to.st_ino)) else { return Ok(None) };
        if !route.is_trusted(self.uid, to.st_uid) || !self.link_policy.allow(&route) {
            return Ok(None);
        }
        Ok(Some((fd, route)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearest_door_on_the_way_counts() {
        let indirect_dirs = IndirectDirs::default();
        let dir = tempfile::tempdir().unwrap();
        let open = || OwnedFd::from(std::fs::File::open(dir.path()).unwrap());
        let rest =
            |path: &str| indirect_dirs.on_the_way(path.as_bytes()).map(|(_, r)| String::from_utf8(r.to_vec()).unwrap());
        assert_eq!(rest("a/b"), None);
        indirect_dirs.add(b"a", open());
        indirect_dirs.add(b"a/b/c", open());
        let all = [("a", Some("")), ("a/b", Some("b")), ("a/b/c/d", Some("d")), ("ab", None), ("", None)];
        for (path, left) in all {
            assert_eq!(rest(path).as_deref(), left, "{path}");
        }
    }
}
