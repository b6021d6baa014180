//! The folder that a restore creates for itself.
//!
//! It may be where another user can write, who could swap it for a link. So it is opened once, without following a
//! link, and the restore reaches it through that descriptor only.

use std::fs::{DirBuilder, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, fchown};
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags};
use zoneward_sectors::fsx;
use zoneward_sectors::restore::RestoreReport;
use zoneward_zone::util::log::dropped;

pub(super) struct NewFolder {
    open: File,
    named: PathBuf,
}

impl NewFolder {
    /// Makes the folder, or opens it again. Unless it `is_ours` from an earlier run, it must be empty.
    pub fn open(path: &Path, is_ours: bool) -> io::Result<Self> {
        fsx::create_dir_all(path.parent().unwrap_or(path), 0o700)?;
        let is_made = match DirBuilder::new().mode(0o700).create(path) {
            Ok(()) => true,
            Err(e) if e.kind() == io::ErrorKind::AlreadyExists => false,
            Err(e) => return Err(e),
        };
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let folder = Self { open: rustix::fs::open(path, flags, Mode::empty())?.into(), named: path.to_owned() };
        if !is_ours && std::fs::read_dir(folder.path())?.next().is_some() {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        if is_made && rustix::process::geteuid().is_root() {
            // A service runs as root, and the user must be able to open their files. Some file systems have no owners.
            let around = folder.path().join("..").metadata()?;
            dropped("set the owner of a new folder", fchown(&folder.open, Some(around.uid()), Some(around.gid())));
        }
        Ok(folder)
    }

    pub fn path(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.open.as_raw_fd()).into()
    }

    /// Replaces the descriptor's path in a report by the folder's real name.
    pub fn name_in(&self, report: &mut RestoreReport) {
        let own = self.path();
        let moved = report.put_aside.iter_mut().flat_map(|m| [&mut m.from, &mut m.to]);
        for place in moved.chain(&mut report.left_by_cut) {
            if let Some(rest) = place.strip_prefix(own.as_os_str().as_bytes()) {
                *place = [self.named.as_os_str().as_bytes(), rest].concat();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn only_a_folder_of_its_own_is_written_to_whatever_takes_its_name() {
        let dir = tempfile::tempdir().unwrap();
        let [new, moved, other] = ["a/new", "moved", "other"].map(|name| dir.path().join(name));
        let folder = NewFolder::open(&new, false).unwrap();
        assert_eq!(new.metadata().unwrap().mode() & 0o777, 0o700);
        fs::create_dir(&other).and_then(|()| fs::rename(&new, &moved)).and_then(|()| symlink(&other, &new)).unwrap();
        fs::write(folder.path().join("file"), "").unwrap();
        assert!(moved.join("file").exists() && !other.join("file").exists());
        assert!(NewFolder::open(&new, true).is_err(), "a link is not followed");
        assert_eq!(NewFolder::open(&moved, false).err().unwrap().kind(), io::ErrorKind::AlreadyExists);
        assert!(NewFolder::open(&moved, true).is_ok());
    }
}
