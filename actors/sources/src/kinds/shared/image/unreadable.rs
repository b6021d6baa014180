//! The error of a read that a disk has refused. A salvage distinguishes it from other failures.

use std::io;

use rustix::io::Errno;
use zoneward_base::message::messages;

#[messages]
#[derive(Debug, thiserror::Error)]
#[error("cannot read the disk at byte {at}: {cause}")]
pub struct RefusedRead {
    at: u64,
    cause: io::Error,
}

impl RefusedRead {
    /// Whether a read has failed for its medium. A disk that is gone fails otherwise.
    pub fn is_of_medium(e: &io::Error) -> bool {
        let cause =
            e.get_ref().and_then(|inner| inner.downcast_ref::<Self>()).and_then(|own| Errno::from_io_error(&own.cause));
        matches!(cause, Some(Errno::IO | Errno::NODATA | Errno::ILSEQ))
    }
}

pub fn unreadable(at: u64, cause: io::Error) -> io::Error {
    io::Error::other(RefusedRead { at, cause })
}
