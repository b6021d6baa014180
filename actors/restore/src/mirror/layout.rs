//! The layout of a mirror on the disk, and the renames that swap its trees.
//!
//! Beside the folder `DIR` is the work folder `DIR.zoneward`, with the older versions, the next one, and the files that
//! were put aside. A crash may interrupt an exchange at any step, and not every file system can swap atomically. So the
//! inode of the new tree shows afterwards how far it got. A tree of unknown origin is put aside, never deleted. Only
//! this user may write the work folder.

use std::ffi::OsStr;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, Mode, RenameFlags, fstat, fsync, open, openat, renameat_with, unlinkat};
use rustix::io::Errno;
use zoneward_sectors::beneath::open_beneath;
use zoneward_sectors::fsx::{FileCall, gate};
use zoneward_sectors::scan::walk::ScannedEntry;
use zoneward_sources::kinds::folder::mounts::share_of;
use zoneward_zone::mounts::mounts;
use zoneward_zone::util::clock::now_ms;

use super::compare::PathSample;
use super::tree::{DiskTree, LIST};
use super::{MirrorError, failed};

/// The work folder of `DIR` is `DIR.zoneward`.
pub const WORK_SUFFIX: &str = ".zoneward";
pub(super) const NEXT: &str = "next";
const ASIDE_PREFIX: &str = "aside-";

pub fn work_path(path: &Path) -> PathBuf {
    let mut work = path.as_os_str().to_owned();
    work.push(WORK_SUFFIX);
    work.into()
}

/// The folders of files that were put aside, oldest first.
pub(super) fn aside_names(work: &Path) -> Vec<String> {
    let names = std::fs::read_dir(work).into_iter().flatten().filter_map(|e| e.ok()?.file_name().into_string().ok());
    let mut all: Vec<String> = names.filter(|name| name.starts_with(ASIDE_PREFIX)).collect();
    all.sort();
    all
}

/// Opens an absolute path without links as a tree.
pub(super) fn look(path: &Path) -> Result<DiskTree, MirrorError> {
    let inside = path.strip_prefix("/").unwrap_or(path).as_os_str().as_bytes();
    let fd = gate(FileCall::Open)
        .and_then(|()| open_beneath(open("/", LIST, Mode::empty())?.as_fd(), inside, LIST, Mode::empty()));
    Ok(DiskTree::new(fd.map_err(failed("open", path))?, path.to_owned()))
}

fn open_in(tree: &DiskTree, name: &[u8]) -> Result<Option<DiskTree>, MirrorError> {
    let path = tree.path_of(name);
    match openat(tree.root()?, name, LIST, Mode::empty()) {
        Err(Errno::NOENT) => Ok(None),
        opened => Ok(Some(DiskTree::new(opened.map_err(failed("open", &path))?, path))),
    }
}

fn make_in(tree: &DiskTree, name: &[u8]) -> Result<DiskTree, MirrorError> {
    if let Some(there) = open_in(tree, name)? {
        return Ok(there);
    }
    tree.make_dir(name)?;
    open_in(tree, name)?.ok_or_else(|| failed("open", &tree.path_of(name))(Errno::NOENT))
}

/// The folder around a mirror, and the mirror's name in it. Fails if a mount or a network share makes it unfit.
pub(super) fn split(path: &Path) -> Result<(&Path, &OsStr), MirrorError> {
    let all = mounts().map_err(failed("look at", path))?;
    let has_mount = |point: &Path| {
        MirrorError::Unfit(t!(
            "a file system is mounted at {}, so the folder cannot be replaced as a whole",
            point.display()
        ))
    };
    if let Some(mount) = all.iter().find(|mount| mount.point.starts_with(path)) {
        return Err(has_mount(mount.point.as_path()));
    }
    let Some((above, name)) = path.parent().zip(path.file_name()) else { return Err(has_mount(path)) };
    if share_of(above).is_some() {
        return Err(MirrorError::Unfit(t!(
            "{} is on a network share, which others may be able to write to",
            path.display()
        )));
    }
    Ok((above, name))
}

pub(super) struct MirrorPlace {
    around: DiskTree,
    name: Vec<u8>,
    work: DiskTree,
}

impl MirrorPlace {
    /// Opens a location, and creates its work folder if missing.
    pub fn make(path: &Path) -> Result<Self, MirrorError> {
        Self::at(path, make_in)
    }

    pub fn open(path: &Path) -> Result<Self, MirrorError> {
        let gone = || MirrorError::Unfit(t!("{} is missing: is the right disk mounted?", work_path(path).display()));
        Self::at(path, |around, name| open_in(around, name)?.ok_or_else(gone))
    }

    fn at(
        path: &Path,
        work: impl FnOnce(&DiskTree, &[u8]) -> Result<DiskTree, MirrorError>,
    ) -> Result<Self, MirrorError> {
        let (above, name) = split(path)?;
        let around = look(above)?;
        let name = name.as_bytes().to_vec();
        let work = work(&around, &[&name[..], WORK_SUFFIX.as_bytes()].concat())?;
        let found = fstat(work.root()?).map_err(failed("look at", &work.path))?;
        let is_own = found.st_uid == rustix::process::geteuid().as_raw();
        let others_may_write = found.st_mode & 0o022 != 0;
        if !is_own || others_may_write {
            return Err(MirrorError::Unfit(t!("{} must be private to the current user", work.path.display())));
        }
        Ok(Self { around, name, work })
    }

    /// The mirror's folder. One that somebody deleted is made again.
    pub fn current(&self) -> Result<DiskTree, MirrorError> {
        make_in(&self.around, &self.name)
    }

    pub fn work(&self) -> &DiskTree {
        &self.work
    }

    pub fn next(&self) -> Result<DiskTree, MirrorError> {
        make_in(&self.work, NEXT.as_bytes())
    }

    pub fn older(&self, name: &str) -> Result<Option<DiskTree>, MirrorError> {
        open_in(&self.work, name.as_bytes())
    }

    pub fn remove(&self, name: &str) -> Result<(), MirrorError> {
        self.work.remove(name.as_bytes())
    }

    pub fn has(&self, name: &str) -> bool {
        self.work.status(name.as_bytes()).is_some()
    }

    /// This name, or with a number after it if it is taken.
    pub fn free_name(&self, name: &str) -> String {
        let numbered = (2..=u32::MAX).map(|n| format!("{name}.{n}"));
        std::iter::once(name.to_owned()).chain(numbered).find(|name| !self.has(name)).unwrap_or_default()
    }

    fn aside_name(&self) -> String {
        self.free_name(&format!("{ASIDE_PREFIX}{}", crate::date(now_ms())))
    }

    /// Makes an older tree the one to build in, unless there is one. Then only the changes since have to be written.
    pub fn make_next(&self, name: &str) -> Result<bool, MirrorError> {
        let is_free = !self.has(NEXT);
        if is_free {
            self.work.rename(name.as_bytes(), &self.work, NEXT.as_bytes())?;
        }
        Ok(is_free)
    }

    /// Makes the next tree an older version.
    pub fn keep_next(&self, name: &str) -> Result<(), MirrorError> {
        self.work.rename(NEXT.as_bytes(), &self.work, name.as_bytes())?;
        sync(&self.work)
    }

    /// Puts the next tree in the folder's place. [`Self::finish_exchange`] must follow.
    pub fn exchange(&self, old_name: &str) -> Result<(), MirrorError> {
        let path = self.around.path_of(&self.name);
        let work = self.work.root()?;
        let around = self.around.root()?;
        gate(FileCall::Rename).map_err(failed("move", &path))?;
        match renameat_with(&work, NEXT, &around, &self.name[..], RenameFlags::EXCHANGE) {
            // Without an atomic swap it takes two renames, and the folder is missing between them.
            Err(Errno::INVAL | Errno::NOSYS | Errno::NOTSUP) => {
                self.around.rename(&self.name, &self.work, old_name.as_bytes())
            }
            done => done.map_err(failed("move", &path)),
        }
    }

    /// Gives both trees their names, wherever an exchange was interrupted. `false`: the folder is the old tree.
    pub fn finish_exchange(&self, new_inode: u64, old_name: &str) -> Result<bool, MirrorError> {
        let next = NEXT.as_bytes();
        let old = old_name.as_bytes();
        let is_new = |tree: &DiskTree, name| tree.status(name).is_some_and(|found| found.ino == new_inode);
        let is_between_renames = is_new(&self.work, next) && self.has(old_name);
        if is_between_renames {
            if self.around.status(&self.name).is_some() {
                self.around.rename(&self.name, &self.work, self.aside_name().as_bytes())?;
            }
            self.work.rename(next, &self.around, &self.name)?;
        }
        let is_done = is_new(&self.around, &self.name);
        if self.has(NEXT) && !is_new(&self.work, next) {
            // If neither has the inode, somebody has replaced the folder. Then nothing is known of this tree.
            let name = if is_done { old.to_vec() } else { self.aside_name().into_bytes() };
            self.work.rename(next, &self.work, &name)?;
        }
        for tree in [&self.work, &self.around] {
            sync(tree)?;
        }
        Ok(is_done)
    }

    /// Makes the folder the next tree, unless there is one. Nobody finds its files by their path until
    /// [`Self::publish`].
    pub fn withdraw(&self) -> Result<(), MirrorError> {
        if !self.has(NEXT) {
            self.current()?;
            self.around.rename(&self.name, &self.work, NEXT.as_bytes())?;
        }
        [&self.work, &self.around].into_iter().try_for_each(sync)
    }

    /// Gives the next tree, if there is one, the folder's name. A folder of that name is put aside unless it is empty.
    pub fn publish(&self, aside: &mut PathSample) -> Result<(), MirrorError> {
        if !self.has(NEXT) {
            return Ok(());
        }
        if !matches!(unlinkat(self.around.root()?, &self.name[..], AtFlags::REMOVEDIR), Ok(()) | Err(Errno::NOENT)) {
            let name = self.aside_name();
            self.around.rename(&self.name, &self.work, name.as_bytes())?;
            aside.add(self.work.path_of(name.as_bytes()).as_os_str().as_bytes());
        }
        self.work.rename(NEXT.as_bytes(), &self.around, &self.name)?;
        [&self.work, &self.around].into_iter().try_for_each(sync)
    }

    pub fn aside_folder<'a>(&'a self, names: &'a mut PathSample) -> DisplacedFolder<'a> {
        let earlier = aside_names(&self.work.path).into_iter().filter_map(|name| self.older(&name).ok()?).collect();
        DisplacedFolder { place: self, earlier, own: None, names }
    }
}

fn sync(tree: &DiskTree) -> Result<(), MirrorError> {
    let root = tree.root()?;
    gate(FileCall::Sync).and_then(|()| fsync(root).map_err(io::Error::from)).map_err(failed("flush", &tree.path))
}

/// Puts files aside: moves them into a new folder, under the paths that they had. The folder is made at the first use.
pub(super) struct DisplacedFolder<'a> {
    place: &'a MirrorPlace,
    earlier: Vec<DiskTree>,
    own: Option<DiskTree>,
    names: &'a mut PathSample,
}

impl DisplacedFolder<'_> {
    /// Whether the very same file was put aside before. An edit in place shows in all versions that share the file.
    pub fn has(&self, seen: &ScannedEntry) -> bool {
        self.earlier.iter().any(|tree| tree.shares(seen))
    }

    pub fn take(&mut self, from: &DiskTree, at: &[u8]) -> Result<(), MirrorError> {
        let own = match self.own.take() {
            Some(own) => own,
            None => make_in(&self.place.work, self.place.aside_name().as_bytes())?,
        };
        let own = self.own.insert(own);
        for end in (0..at.len()).filter(|i| at[*i] == b'/') {
            own.make_dir(&at[..end])?;
        }
        from.rename(at, own, at)?;
        self.names.add(own.path_of(at).as_os_str().as_bytes());
        Ok(())
    }

    /// The moves must be durable before their tree is deleted.
    pub fn sync(&self) -> Result<(), MirrorError> {
        match &self.own {
            Some(own) => own.sync(),
            None => Ok(()),
        }
    }
}
