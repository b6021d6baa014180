//! Zoneward's own caches and scratch files must not fill the disk. A full disk stops the zone's state, and every other
//! program of the device.
//!
//! So writers check the free space first, against two thresholds. Files that only save a little time leave the
//! *reserve* free. Caches that each backup reads may use that, down to the *floor*. Only a short file that a backup or
//! a restore cannot do without goes below the floor.

use std::fs::File;
use std::io;
use std::path::Path;

use rustix::fs::{StatVfs, fstatvfs, statvfs};

use crate::fsx;

/// The reserve is a tenth of the disk, clamped to these bytes.
const RESERVE_MIN: u64 = 64 << 20;
const RESERVE_MAX: u64 = 2 << 30;
/// The floor is a twentieth of the disk, up to these bytes. The state can grow for a while in them.
const FLOOR_MAX: u64 = 64 << 20;

/// Bytes that stay free for the next writes of the state.
const FREE_MIN: u64 = 4 << 20;

/// The size and free space of a file system, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct DiskSpace {
    pub size: u64,
    pub free: u64,
    /// Includes the blocks that only root may use.
    free_for_root: u64,
}

impl DiskSpace {
    pub fn new(size: u64, free: u64) -> Self {
        Self { size, free, free_for_root: free }
    }

    pub fn at(path: &Path) -> Self {
        Self::reported(statvfs(path))
    }

    /// A file system that reports no size counts as endless. There, only a failed write shows that it is full.
    fn reported(answer: rustix::io::Result<StatVfs>) -> Self {
        match answer {
            Ok(disk) if disk.f_blocks > 0 => Self {
                size: disk.f_blocks.saturating_mul(disk.f_frsize),
                free: disk.f_bavail.saturating_mul(disk.f_frsize),
                free_for_root: disk.f_bfree.saturating_mul(disk.f_frsize),
            },
            _ => Self::new(u64::MAX, u64::MAX),
        }
    }

    pub fn reserve(self) -> u64 {
        (self.size / 10).clamp(RESERVE_MIN, RESERVE_MAX)
    }

    /// Fails like a full disk unless `len` more bytes leave the floor free.
    pub fn check(self, len: u64) -> io::Result<()> {
        self.check_leaving(len, FLOOR_MAX)
    }

    /// For an essential file that grows by `len` to `total` bytes. It may go below the floor as long as it leaves as
    /// much free as it uses.
    pub fn check_essential(self, len: u64, total: u64) -> io::Result<()> {
        self.check_leaving(len, total.clamp(FREE_MIN, FLOOR_MAX))
    }

    fn check_leaving(self, len: u64, left: u64) -> io::Result<()> {
        // Root must still be able to back up and restore on a disk that others have filled.
        let free = if self.free == 0 { self.free_for_root } else { self.free };
        let must_stay_free = (self.size / 20).min(left);
        if free.saturating_sub(len) < must_stay_free {
            return Err(full());
        }
        Ok(())
    }
}

pub fn full() -> io::Error {
    rustix::io::Errno::NOSPC.into()
}

/// The free bytes beyond the reserve.
pub fn spare(dir: &Path) -> u64 {
    let disk = DiskSpace::at(dir);
    disk.free.saturating_sub(disk.reserve())
}

/// [`DiskSpace::check`] for the disk of an open file.
pub fn check(file: &File, len: u64) -> io::Result<()> {
    DiskSpace::reported(fstatvfs(file)).check(len)
}

/// Writes to a scratch file, within [`DiskSpace::check_essential`].
pub fn write_at(file: &File, bytes: &[u8], offset: u64) -> io::Result<()> {
    let len = bytes.len() as u64;
    DiskSpace::reported(fstatvfs(file)).check_essential(len, offset.saturating_add(len))?;
    fsx::write_all_at(file, bytes, offset)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn needed_files_may_use_the_reserve_but_not_the_floor() {
        let disk = DiskSpace::new(4000 << 20, 100 << 20);
        assert_eq!(disk.reserve(), 400 << 20);
        assert!(disk.check(36 << 20).is_ok());
        assert_eq!(disk.check(37 << 20).unwrap_err().kind(), io::ErrorKind::StorageFull);
        assert!(DiskSpace { free: 0, ..disk }.check(1).is_ok(), "root has blocks of its own");
        assert!(DiskSpace::new(4000 << 20, 0).check(1).is_err());
    }

    #[test]
    fn a_short_essential_file_fits_below_the_floor() {
        let disk = DiskSpace::new(4000 << 20, 20 << 20);
        assert!(disk.check(300).is_err());
        assert!(disk.check_essential(300, 10 << 20).is_ok());
        assert!(disk.check_essential(300, 30 << 20).is_err());
    }
}
