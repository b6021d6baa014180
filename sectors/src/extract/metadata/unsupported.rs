//! Not every user and file system can restore every property, such as an owner or an ACL. The entry is restored anyway,
//! with a [`MissingPropertyWarning`]. A permanent limit (not permitted, not supported) must be told apart from a real
//! failure (an I/O error, a full disk), because the report treats them differently.

use std::io;
use std::os::fd::BorrowedFd;

use rustix::fs::fstat;
use rustix::io::Errno;
use zoneward_base::message::{Text, messages};

use crate::kernel::status_of;
use crate::tree::entry::Meta;

/// The tolerance for an mtime, in seconds. FAT stores times in steps of two.
const COARSE: u64 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MissingProperty {
    Owner,
    Mode,
    Time,
    AccessList,
    Attribute,
    /// It existed already and belongs to another user, so its metadata stays.
    Foreign,
    /// It was a hard link, and is now a separate copy.
    Link,
    /// It came from elsewhere, and lost its set-uid bits and privileged attributes.
    Rights,
    /// It is a device from elsewhere, and was skipped.
    Device,
    /// It was imported, and has the owner of its parent folder.
    StoredOwner,
}

impl MissingProperty {
    /// Whether the restore omitted it on purpose.
    pub fn is_withheld(self) -> bool {
        matches!(self, Self::Rights | Self::Device | Self::StoredOwner)
    }
}

#[messages]
#[derive(Debug, thiserror::Error)]
#[error("cannot set its {what}: {source}")]
pub struct MissingPropertyWarning {
    pub lack: MissingProperty,
    pub what: Text,
    pub source: io::Error,
}

impl MissingPropertyWarning {
    pub fn foreign() -> Self {
        Self { lack: MissingProperty::Foreign, what: "owner, mode and time".into(), source: Errno::PERM.into() }
    }

    /// Whether this is a permanent limit: the file system does not support the property, or this user may not set it. A
    /// transient error is none.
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

/// Explains `EPERM` on an immutable or append-only file. The user can lift that, so it is no permanent limit.
pub(super) fn reason(fd: BorrowedFd<'_>, e: io::Error) -> io::Error {
    let is_locked = || status_of(fd).is_ok_and(|stat| stat.is_locked());
    match Errno::from_io_error(&e) {
        Some(Errno::PERM) if is_locked() => io::Error::new(
            io::ErrorKind::PermissionDenied,
            t!("it is locked against changes (chattr -i -a unlocks it)"),
        ),
        _ => e,
    }
}

/// Reads the metadata back, because some file systems accept an owner, mode or time and store another.
pub(super) fn compare(lacks: &mut Vec<MissingPropertyWarning>, fd: BorrowedFd<'_>, meta: &Meta, mode: u32) {
    let Ok(stat) = fstat(fd) else { return };
    let kept = [
        (MissingProperty::Owner, "owner", stat.st_uid == meta.uid),
        (MissingProperty::Mode, "mode", stat.st_mode & 0o7777 == mode),
        (MissingProperty::Time, "time", stat.st_mtime.abs_diff(meta.mtime.secs) <= COARSE),
    ];
    for (lack, what, is_kept) in kept {
        let is_reported = lacks.iter().any(|warning| warning.lack == lack);
        if !is_kept && !is_reported {
            lacks.push(MissingPropertyWarning { lack, what: what.into(), source: Errno::NOTSUP.into() });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_or_failing_disk_is_not_taken_for_a_limit_of_the_file_system() {
        let natural = |e: Errno| {
            MissingPropertyWarning { lack: MissingProperty::Mode, what: "mode".into(), source: e.into() }.is_natural()
        };
        for e in [Errno::PERM, Errno::ACCESS, Errno::NOTSUP, Errno::NOSYS] {
            assert!(natural(e), "{e:?}");
        }
        for e in [Errno::IO, Errno::NOSPC, Errno::DQUOT, Errno::ROFS, Errno::STALE, Errno::NOMEM] {
            assert!(!natural(e), "{e:?}");
        }
        assert!(MissingPropertyWarning::foreign().is_natural());
    }
}
