//! Properties of a restored entry that could not be set.

use std::io;
use std::os::fd::BorrowedFd;

use rustix::fs::fstat;
use rustix::io::Errno;

use crate::entry::Meta;
use crate::kernel::status_of;

/// Seconds that a time may be wrong by: some disks count in twos.
const COARSE: u64 = 2;

/// A property that a restored entry can lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lack {
    Owner,
    Mode,
    Time,
    AccessList,
    Attribute,
    /// It was there, belongs to somebody else, and stays as they have it.
    Foreign,
    /// It is a thing of its own, and was a further name of another one.
    Link,
    /// It came from elsewhere, and lost its set-uid bits and privileged attributes.
    Rights,
    /// It is a device from elsewhere, and was left out.
    Device,
    /// It was imported, and has the owner of the folder around it.
    StoredOwner,
}

impl Lack {
    /// Whether the restore left it off on purpose.
    pub fn is_withheld(self) -> bool {
        matches!(self, Self::Rights | Self::Device | Self::StoredOwner)
    }
}

/// A property that could not be set, and the reason.
#[derive(Debug, thiserror::Error)]
#[error("cannot set its {what}: {source}")]
pub struct Warning {
    pub lack: Lack,
    pub what: String,
    pub source: io::Error,
}

impl Warning {
    /// For something of somebody else.
    pub fn foreign() -> Self {
        Self { lack: Lack::Foreign, what: "owner, mode and time".into(), source: Errno::PERM.into() }
    }

    /// Whether that is in the nature of the disk or the user: the disk does not know such a thing, or this user may not set it.
    /// An error that may pass is not natural.
    pub fn is_natural(&self) -> bool {
        matches!(
            Errno::from_io_error(&self.source),
            Some(
                Errno::PERM
                    | Errno::ACCESS
                    | Errno::NOTSUP
                    | Errno::NOSYS
                    | Errno::INVAL
                    | Errno::OVERFLOW
                    | Errno::RANGE
                    | Errno::TOOBIG
                    | Errno::XDEV
                    | Errno::MLINK
            )
        )
    }
}

/// Why something is refused: a person may have locked the file, which is not in anybody's nature.
pub(super) fn reason(fd: BorrowedFd<'_>, e: io::Error) -> io::Error {
    let is_locked = || status_of(fd).is_ok_and(|s| s.is_locked());
    match Errno::from_io_error(&e) {
        Some(Errno::PERM) if is_locked() => {
            io::Error::new(io::ErrorKind::PermissionDenied, "it is locked against changes (chattr -i -a unlocks it)")
        }
        _ => e,
    }
}

/// Looks at what was set: some disks take a mode or a time, and keep another.
pub(super) fn compare(lacks: &mut Vec<Warning>, fd: BorrowedFd<'_>, meta: &Meta, mode: u32) {
    let Ok(s) = fstat(fd) else { return };
    let kept = [
        (Lack::Owner, "owner", s.st_uid == meta.uid),
        (Lack::Mode, "mode", s.st_mode & 0o7777 == mode),
        (Lack::Time, "time", s.st_mtime.abs_diff(meta.mtime.secs) <= COARSE),
    ];
    for (lack, what, _) in kept.into_iter().filter(|(.., is_kept)| !is_kept) {
        if lacks.iter().all(|w| w.lack != lack) {
            lacks.push(Warning { lack, what: what.into(), source: Errno::NOTSUP.into() });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_or_failing_disk_is_not_taken_for_a_limit_of_the_file_system() {
        let natural = |e: Errno| Warning { lack: Lack::Mode, what: "mode".into(), source: e.into() }.is_natural();
        for e in [Errno::PERM, Errno::ACCESS, Errno::NOTSUP, Errno::NOSYS] {
            assert!(natural(e), "{e:?}");
        }
        for e in [Errno::IO, Errno::NOSPC, Errno::DQUOT, Errno::ROFS, Errno::STALE, Errno::NOMEM] {
            assert!(!natural(e), "{e:?}");
        }
        assert!(Warning::foreign().is_natural());
    }
}
