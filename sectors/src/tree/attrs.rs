//! Reads an entry's metadata and extended attributes from the kernel.
//!
//! Reading attributes can fail in part, and that must not keep a file's content out of the backup. So a failed read is
//! retried once, and the packer gets the readable attributes together with the error. [`read_xattrs`] is for callers
//! that need all of them.

use std::io;
use std::os::fd::AsFd;

use crate::fsx::{FileCall, gate};
use crate::kernel::{FileStatus, status_of};
use crate::limits::XATTRS_LEN_MAX;
use crate::tree::entry::{EntryKind, Meta, Stamp, Xattrs};

/// Converts the result of a `stat`; `None` for a socket or an unknown type.
pub fn meta_from(s: &FileStatus) -> Option<Meta> {
    let kind = match s.mode & 0o170_000 {
        0o100_000 => EntryKind::File,
        0o040_000 => EntryKind::Dir,
        0o120_000 => EntryKind::Symlink,
        0o010_000 => EntryKind::Fifo,
        0o020_000 => EntryKind::CharDevice,
        0o060_000 => EntryKind::BlockDevice,
        _ => return None,
    };
    let device = matches!(kind, EntryKind::CharDevice | EntryKind::BlockDevice);
    Some(Meta {
        kind,
        mode: s.mode & 0o7777,
        uid: s.uid,
        gid: s.gid,
        mtime: Stamp { secs: s.mtime.0, nanos: s.mtime.1 },
        ctime: Stamp { secs: s.ctime.0, nanos: s.ctime.1 },
        ino: s.ino,
        nlink: s.nlink,
        size: if kind == EntryKind::File { s.size } else { 0 },
        rdev: if device { s.rdev } else { (0, 0) },
    })
}

pub fn meta_of(fd: impl AsFd) -> io::Result<Meta> {
    gate(FileCall::Stat)?;
    let s = status_of(fd)?;
    meta_from(&s).ok_or_else(|| io::Error::other(t!("it is a socket now")))
}

/// The extended attributes that could be read, and why some are missing.
#[derive(Debug, Default)]
pub struct PartialXattrs {
    pub xattrs: Xattrs,
    pub missing: Option<io::Error>,
}

impl PartialXattrs {
    /// Retries once after an error. A transient error must not cost the attributes: the file is read again only when it
    /// changes.
    fn of(read: impl Fn() -> io::Result<Self>) -> Self {
        match read() {
            Ok(whole @ Self { missing: None, .. }) => whole,
            first => read().or(first).unwrap_or_else(|e| Self { xattrs: Xattrs::new(), missing: Some(e) }),
        }
    }

    fn all(self) -> io::Result<Xattrs> {
        match self.missing {
            Some(error) => Err(error),
            None => Ok(self.xattrs),
        }
    }
}

/// Reads all attributes through `list` and `get`, which fill a buffer and return a length.
fn collect(
    list: impl Fn(&mut [u8]) -> rustix::io::Result<usize>,
    get: impl Fn(&[u8], &mut [u8]) -> rustix::io::Result<usize>,
) -> io::Result<PartialXattrs> {
    use rustix::io::Errno;
    let mut small = [0u8; 1024];
    let mut names = match list(&mut small) {
        Ok(0) | Err(Errno::NOTSUP | Errno::NOSYS | Errno::BADF) => return Ok(PartialXattrs::default()),
        Ok(n) => small[..n].to_vec(),
        Err(Errno::RANGE) => Vec::new(),
        Err(e) => return Err(e.into()),
    };
    if names.is_empty() {
        // The kernel's own limits on a list and on a value are 64 KiB each.
        let mut big = vec![0u8; 1 << 16];
        let n = list(&mut big)?;
        big.truncate(n);
        names = big;
    }
    let mut out = PartialXattrs::default();
    let mut total = 0;
    let mut value = vec![0u8; 1 << 16];
    for name in names.split(|b| *b == 0).filter(|n| !n.is_empty()) {
        match get(name, &mut value) {
            Ok(n) => {
                total += name.len() + n;
                out.xattrs.push((name.to_vec(), value[..n].to_vec()));
            }
            // Gone since it was listed, or hidden from this user.
            Err(Errno::NODATA | Errno::PERM | Errno::ACCESS) => {}
            Err(e) => {
                out.missing.get_or_insert(e.into());
            }
        }
    }
    if total > XATTRS_LEN_MAX {
        return Err(io::Error::other(t!("its extended attributes are longer than 1 MiB")));
    }
    out.xattrs.sort();
    Ok(out)
}

fn with_nul(name: &[u8]) -> Vec<u8> {
    let mut v = name.to_vec();
    v.push(0);
    v
}

/// Extended attributes of an open file or directory, ACLs among them, sorted by name.
pub fn read_xattrs(file: impl AsFd) -> io::Result<Xattrs> {
    told_xattrs(file).all()
}

/// As many extended attributes of an open file or directory as can be read.
pub fn told_xattrs(file: impl AsFd) -> PartialXattrs {
    PartialXattrs::of(|| list_of_file(&file))
}

fn list_of_file(file: impl AsFd) -> io::Result<PartialXattrs> {
    use rustix::fs::{fgetxattr, flistxattr};
    gate(FileCall::Stat)?;
    let fd = file.as_fd();
    collect(
        |buf| flistxattr(fd, buf),
        |name, buf| {
            let name = with_nul(name);
            let name = std::ffi::CStr::from_bytes_with_nul(&name).map_err(|_| rustix::io::Errno::INVAL)?;
            fgetxattr(fd, name, buf)
        },
    )
}

/// Extended attributes of something that cannot be opened for reading, through an `O_PATH` descriptor.
pub fn told_xattrs_of_path(file: impl AsFd) -> PartialXattrs {
    PartialXattrs::of(|| list_of_path(&file))
}

fn list_of_path(file: impl AsFd) -> io::Result<PartialXattrs> {
    use rustix::fs::{getxattr, listxattr};
    use std::os::fd::AsRawFd;
    gate(FileCall::Stat)?;
    let path = format!("/proc/self/fd/{}", file.as_fd().as_raw_fd());
    collect(
        |buf| listxattr(path.as_str(), buf),
        |name, buf| {
            let name = with_nul(name);
            let name = std::ffi::CStr::from_bytes_with_nul(&name).map_err(|_| rustix::io::Errno::INVAL)?;
            getxattr(path.as_str(), name, buf)
        },
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::io::Errno;

    #[test]
    fn attributes_that_cannot_be_read_are_missing_and_the_others_are_there() {
        let names = |buf: &mut [u8]| {
            buf[..14].copy_from_slice(b"user.a\0user.b\0");
            Ok(14)
        };
        let value = |name: &[u8], buf: &mut [u8]| {
            buf[0] = b'1';
            if name == b"user.a" { Err(Errno::OVERFLOW) } else { Ok(1) }
        };
        let reported = PartialXattrs::of(|| collect(names, value));
        assert_eq!(reported.xattrs, [(b"user.b".to_vec(), b"1".to_vec())]);
        assert_eq!(reported.missing.as_ref().and_then(io::Error::raw_os_error), Some(Errno::OVERFLOW.raw_os_error()));
        assert!(reported.all().is_err());
        // No list at all.
        let reported = PartialXattrs::of(|| collect(|_| Err(Errno::IO), value));
        assert!(reported.xattrs.is_empty() && reported.missing.is_some());
        // A file system that knows no attributes has none to tell.
        let reported = PartialXattrs::of(|| collect(|_| Err(Errno::NOTSUP), value));
        assert!(reported.xattrs.is_empty() && reported.missing.is_none());
    }

    #[test]
    fn an_error_that_passes_costs_no_attribute_and_one_that_stays_is_reported() {
        for (failures, kept) in [(0, true), (1, true), (2, false)] {
            let asked = std::cell::Cell::new(0);
            let reported = PartialXattrs::of(|| match asked.replace(asked.get() + 1) < failures {
                true => Err(rustix::io::Errno::IO.into()),
                false => Ok(PartialXattrs { xattrs: vec![(b"user.a".to_vec(), Vec::new())], missing: None }),
            });
            assert_eq!((reported.xattrs.len() == 1, reported.missing.is_none()), (kept, kept), "{failures}");
        }
    }
}
