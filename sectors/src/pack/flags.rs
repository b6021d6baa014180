//! The catalog has no field for the flags that `chattr` sets, so a restore loses them. This collects the entries that
//! have some, and the backup reports them once. Failing to read flags never fails a file.
//!
//! Storing them would not be enough: a restored immutable file takes no further hard link, and no later restore or
//! rollback could replace it.

use std::os::fd::AsFd;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use rustix::fs::{IFlags, ioctl_getflags};
use rustix::io::Errno;

use super::unreadable_xattrs::{AffectedPaths, OmittedAttributes};
use crate::scan::walk::ScannedEntry;

/// Flags that people set, with their letters. File systems set most others by themselves.
const LETTERS: [(IFlags, char); 7] = [
    (IFlags::APPEND, 'a'),
    (IFlags::NODUMP, 'd'),
    (IFlags::IMMUTABLE, 'i'),
    (IFlags::NOATIME, 'A'),
    (IFlags::NOCOW, 'C'),
    (IFlags::DIRSYNC, 'D'),
    (IFlags::SYNC, 'S'),
];

#[derive(Default)]
pub(super) struct FlaggedEntries {
    /// All flags that were found, and their entries.
    found: Mutex<(u32, AffectedPaths)>,
    /// The last device that supports no flags. It is not queried again, because on a share each query is a round trip.
    without: AtomicU64,
}

fn letters(bits: u32) -> String {
    LETTERS.iter().filter(|(flag, _)| flag.bits() & bits != 0).map(|(_, letter)| letter).collect()
}

impl FlaggedEntries {
    pub fn look(&self, seen: &ScannedEntry, file: impl AsFd) {
        let device = seen.file_key().0;
        if self.without.load(Ordering::Relaxed) == device {
            return;
        }
        match ioctl_getflags(file) {
            Ok(flags) if !letters(flags.bits()).is_empty() => {
                let mut found = self.found.lock();
                found.0 |= flags.bits();
                found.1.add(&seen.path);
            }
            Err(Errno::NOTTY | Errno::NOTSUP | Errno::NOSYS | Errno::INVAL) => {
                self.without.store(device, Ordering::Relaxed);
            }
            // Flags never cost a file its content.
            _ => {}
        }
    }

    pub fn report(&self) -> Option<OmittedAttributes> {
        let found = self.found.lock();
        let why = t!("they will not be restored (+{})", letters(found.0));
        if found.0 == 0 { None } else { Some(found.1.report("chattr flags", why)) }
    }
}
