//! File calls relative to an open directory, which never follow a symbolic link.
//!
//! An open directory stays the one it was: when its disk is unmounted in between, nothing lands in the mount point.
//! Names here are single components that the adapter made itself.

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStringExt;
use std::path::Path;

use rustix::fs::{self, AtFlags, FileType, Mode, OFlags, Stat};
use rustix::io::Errno;
use zoneward_base::fsx::file_owner::NewFileOwner;
use zoneward_base::fsx::{self, FileCall, LockedFile};
use zoneward_base::kernel::rename_free;

use crate::limits::{LOCK_TRIES, NAMES_MAX};

/// Everything here is for the owner's eyes only, even though it is encrypted: names and sizes tell something too.
const FILE_MODE: Mode = Mode::RUSR.union(Mode::WUSR);
const DIR_MODE: Mode = Mode::RWXU;
/// Opening a planted pipe must not wait for its other end.
const FILE_FLAGS: OFlags = OFlags::NOFOLLOW.union(OFlags::CLOEXEC).union(OFlags::NONBLOCK).union(OFlags::NOCTTY);

/// Names for foreign entries in the place of one of our files.
pub(super) const LINK: &str = "a symbolic link";
pub(super) const DIRECTORY: &str = "a directory";
const SECOND_NAME: &str = "a file with another hard link";
const SPECIAL: &str = "a device, pipe or socket";

pub(super) struct TargetDir(File);

pub(super) enum FoundFile {
    File(File, Stat),
    /// The name is free.
    Nothing,
    /// Not one of our files.
    Foreign(&'static str),
}

pub(super) enum TakenFile {
    Held(LockedFile, Stat),
    /// Another writer has it.
    Busy,
    Foreign(&'static str),
}

fn foreign(st: &Stat) -> Option<&'static str> {
    match FileType::from_raw_mode(st.st_mode) {
        FileType::RegularFile if st.st_nlink > 1 => Some(SECOND_NAME),
        FileType::RegularFile => None,
        FileType::Directory => Some(DIRECTORY),
        FileType::Symlink => Some(LINK),
        _ => Some(SPECIAL),
    }
}

fn same(a: &Stat, b: &Stat) -> bool {
    a.st_dev == b.st_dev && a.st_ino == b.st_ino
}

/// Keeps reads from updating the atime. Probing an idle target is served from the page cache, but the kernel would wake
/// the disk once a day to write the atime. Only root and the file's owner may ask for this.
pub(super) fn keep_atime(file: &File) {
    _ = fs::fcntl_setfl(file, OFlags::NOATIME | OFlags::NONBLOCK);
}

pub(super) fn file_stat(file: &File) -> io::Result<Stat> {
    fsx::gate(FileCall::Stat)?;
    Ok(fs::fstat(file)?)
}

/// Syncs directories in this order, and stops at the first failure.
pub(super) fn sync_each(dirs: &[&TargetDir]) -> io::Result<()> {
    for dir in dirs {
        dir.sync()?;
    }
    Ok(())
}

impl TargetDir {
    /// Opens a directory by its whole path. Links in it are followed: the path is the operator's own.
    pub fn open_path(path: &Path) -> io::Result<TargetDir> {
        fsx::gate(FileCall::Open)?;
        let fd = fs::open(path, OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
        Ok(TargetDir(File::from(fd)))
    }

    pub fn open(&self, name: &str) -> io::Result<TargetDir> {
        fsx::gate(FileCall::Open)?;
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        Ok(TargetDir(File::from(fs::openat(&self.0, name, flags, Mode::empty())?)))
    }

    /// Opens a subdirectory, and creates it first if it is missing.
    pub fn make(&self, name: &str) -> io::Result<TargetDir> {
        match self.open(name) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => {}
            r => return r,
        }
        fsx::gate(FileCall::Mkdir)?;
        match fs::mkdirat(&self.0, name, DIR_MODE) {
            Ok(()) => {
                if let Some(successor) = NewFileOwner::of(&self.0) {
                    successor.take_folder(&self.0, name.as_ref());
                }
                self.open(name)
            }
            Err(Errno::EXIST) => self.open(name),
            Err(e) => Err(e.into()),
        }
    }

    /// Whether both are the same directory of the same file system.
    pub fn is(&self, other: &TargetDir) -> io::Result<bool> {
        Ok(same(&file_stat(&self.0)?, &file_stat(&other.0)?))
    }

    /// The metadata of a name, without opening it.
    pub fn stat(&self, name: &str) -> io::Result<Option<Stat>> {
        fsx::gate(FileCall::Stat)?;
        match fs::statat(&self.0, name, AtFlags::SYMLINK_NOFOLLOW) {
            Ok(st) => Ok(Some(st)),
            Err(Errno::NOENT) => Ok(None),
            Err(e) => Err(e.into()),
        }
    }

    /// Length of the file under a name; `Err` inside says what else stands there.
    pub fn file_len(&self, name: &str) -> io::Result<Option<Result<u64, &'static str>>> {
        Ok(self.stat(name)?.map(|st| match foreign(&st) {
            Some(reason) => Err(reason),
            None => Ok(u64::try_from(st.st_size).unwrap_or(0)),
        }))
    }

    pub fn read(&self, name: &str) -> io::Result<FoundFile> {
        fsx::gate(FileCall::Open)?;
        let file = match fs::openat(&self.0, name, OFlags::RDONLY | FILE_FLAGS, Mode::empty()) {
            Ok(fd) => File::from(fd),
            Err(Errno::NOENT) => return Ok(FoundFile::Nothing),
            Err(Errno::LOOP) => return Ok(FoundFile::Foreign(LINK)),
            Err(Errno::NXIO) => return Ok(FoundFile::Foreign(SPECIAL)),
            Err(e) => return Err(e.into()),
        };
        let st = file_stat(&file)?;
        Ok(match foreign(&st) {
            Some(reason) => FoundFile::Foreign(reason),
            None => FoundFile::File(file, st),
        })
    }

    /// Opens a file for writing, or creates one owned by the directory's owner.
    fn open_or_make(&self, name: &str) -> rustix::io::Result<File> {
        let flags = OFlags::RDWR | OFlags::CREATE | FILE_FLAGS;
        if let Some(successor) = NewFileOwner::of(&self.0) {
            match fs::openat(&self.0, name, flags | OFlags::EXCL, FILE_MODE) {
                Err(Errno::EXIST) => {}
                made => {
                    let file = File::from(made?);
                    successor.take(&file);
                    return Ok(file);
                }
            }
        }
        fs::openat(&self.0, name, flags, FILE_MODE).map(File::from)
    }

    /// Opens or makes a file for one writer alone (`flock`: it ends with the file handle, so a dead process holds
    /// nothing).
    pub fn take(&self, name: &str) -> io::Result<TakenFile> {
        for _ in 0..LOCK_TRIES {
            fsx::gate(FileCall::Create)?;
            let file = match self.open_or_make(name) {
                Ok(file) => file,
                Err(Errno::LOOP) => return Ok(TakenFile::Foreign(LINK)),
                Err(Errno::ISDIR) => return Ok(TakenFile::Foreign(DIRECTORY)),
                Err(Errno::NXIO) => return Ok(TakenFile::Foreign(SPECIAL)),
                Err(e) => return Err(e.into()),
            };
            if let Some(reason) = foreign(&file_stat(&file)?) {
                return Ok(TakenFile::Foreign(reason));
            }
            fsx::gate(FileCall::Open)?;
            let Some(file) = LockedFile::take(file)? else { return Ok(TakenFile::Busy) };
            // Its last holder may have sealed or discarded it while we waited for the open: then this is no longer
            // the file of that name, and writing to it would change a sealed sector.
            let st = file_stat(&file)?;
            if self.stat(name)?.is_some_and(|now| same(&now, &st)) {
                return Ok(TakenFile::Held(file, st));
            }
        }
        Ok(TakenFile::Busy)
    }

    /// Whether the name still refers to this open file.
    pub fn holds(&self, name: &str, file: &File) -> io::Result<bool> {
        let st = file_stat(file)?;
        Ok(self.stat(name)?.is_some_and(|now| same(&now, &st)))
    }

    /// Renames into another directory, replacing what is there.
    pub fn rename(&self, name: &str, to: &TargetDir, to_name: &str) -> io::Result<()> {
        fsx::gate(FileCall::Rename)?;
        Ok(fs::renameat(&self.0, name, &to.0, to_name)?)
    }

    /// Renames into another directory, where the name must be free (`AlreadyExists` if it is not). A file system that
    /// cannot do both in one step checks first.
    pub fn rename_new(&self, name: &str, to: &TargetDir, to_name: &str) -> io::Result<()> {
        fsx::gate(FileCall::Rename)?;
        Ok(rename_free(&self.0, name, &to.0, to_name)?)
    }

    /// Removes a file or a link; succeeds if missing.
    pub fn remove(&self, name: &str) -> io::Result<()> {
        fsx::gate(FileCall::Remove)?;
        match fs::unlinkat(&self.0, name, AtFlags::empty()) {
            Ok(()) | Err(Errno::NOENT) => Ok(()),
            Err(e) => Err(e.into()),
        }
    }

    pub fn remove_dir(&self, name: &str) -> io::Result<()> {
        fsx::gate(FileCall::Remove)?;
        Ok(fs::unlinkat(&self.0, name, AtFlags::REMOVEDIR)?)
    }

    /// Makes the names in it durable.
    pub fn sync(&self) -> io::Result<()> {
        fsx::sync_names(&self.0)
    }

    /// The names in it, unsorted; at most [`NAMES_MAX`] (`None` if there are more).
    pub fn names(&self) -> io::Result<Option<Vec<OsString>>> {
        fsx::gate(FileCall::List)?;
        let mut out = Vec::new();
        keep_atime(&self.0);
        for entry in fs::Dir::read_from(&self.0)? {
            let entry = entry?;
            let name = entry.file_name().to_bytes();
            if name == b"." || name == b".." {
                continue;
            }
            if out.len() == NAMES_MAX {
                return Ok(None);
            }
            out.push(OsString::from_vec(name.to_vec()));
        }
        Ok(Some(out))
    }

    /// Free bytes for this user, and whether the file system is FAT (files below 4 GiB).
    pub fn room(&self) -> io::Result<(u64, bool)> {
        const MSDOS_SUPER_MAGIC: u64 = 0x4d44;
        fsx::gate(FileCall::Stat)?;
        let vfs = fs::fstatvfs(&self.0)?;
        let kind = fs::fstatfs(&self.0)?.f_type as u64 & 0xffff_ffff;
        Ok((vfs.f_bavail.saturating_mul(vfs.f_frsize), kind == MSDOS_SUPER_MAGIC))
    }
}
