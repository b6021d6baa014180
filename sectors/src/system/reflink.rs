//! Clones of files that share their blocks with the original (`FICLONE`, on xfs, btrfs and others): a point-in-time
//! view for as long as it is read. A clone has no name and is deleted when it is closed.

use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::path::Path;

use rustix::fs::{CWD, Mode, OFlags, ioctl_ficlone, openat};

use crate::fsx::{self, FileCall, gate};

/// A clone of an open file, made in the directory `dir`, which is on the same file system.
pub fn clone_in(dir: impl AsFd, file: &File) -> io::Result<File> {
    gate(FileCall::Open)?;
    let flags = OFlags::RDWR | OFlags::TMPFILE | OFlags::CLOEXEC;
    let clone = File::from(openat(dir, ".", flags, Mode::RUSR | Mode::WUSR)?);
    gate(FileCall::Write)?;
    ioctl_ficlone(&clone, file)?;
    Ok(clone)
}

/// Whether a file is on a type of file system that can have reflinks. On any other, an attempt would create a temporary
/// file for nothing.
pub fn may_support(file: &File) -> bool {
    const XFS: i64 = 0x5846_5342;
    const BTRFS: i64 = 0x9123_683e;
    const ZFS: i64 = 0x2fc1_2fc1;
    const BCACHEFS: i64 = 0xca45_1a4e;
    const OCFS2: i64 = 0x7461_636f;
    matches!(rustix::fs::fstatfs(file).map(|stats| stats.f_type), Ok(XFS | BTRFS | ZFS | BCACHEFS | OCFS2))
}

/// Whether files can be cloned in a directory, or beside a file.
pub fn probe(path: &Path) -> io::Result<()> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let dir = match openat(CWD, path, flags, Mode::empty()) {
        Err(rustix::io::Errno::NOTDIR) => openat(CWD, path.parent().unwrap_or(path), flags, Mode::empty())?,
        dir => dir?,
    };
    let tmp = OFlags::RDWR | OFlags::TMPFILE | OFlags::CLOEXEC;
    let file = File::from(openat(&dir, ".", tmp, Mode::RUSR | Mode::WUSR)?);
    // More than what small files keep in their inode.
    fsx::write_all_at(&file, &[1; 8192], 0)?;
    clone_in(&dir, &file).map(|_| ())
}
