//! A disk as input to the packer. The source provides reads, the map of allocated ranges, and the ranges that may have
//! changed. The packer stores the disk as one sparse file.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use crate::scan::walk::PreviousContent;
use crate::tree::entry::{Meta, Xattrs};

/// A disk's content at a point in time.
pub trait DiskBlocks: Send {
    fn read_at(&mut self, buf: &mut [u8], at: u64) -> io::Result<()>;

    /// Whether the bytes at `at` must be stored, and a later offset up to which the same holds.
    fn run_at(&mut self, at: u64) -> io::Result<(bool, u64)>;

    /// The first byte of a range that may differ from the former content, or else the range's end. Bytes before it are
    /// trusted without being read, unless the disk is audited.
    fn first_change(&mut self, range: Range<u64>) -> io::Result<u64> {
        Ok(range.start)
    }
}

pub struct DiskAsFile {
    pub path: Vec<u8>,
    pub meta: Meta,
    pub xattrs: Xattrs,
    pub blocks: Box<dyn DiskBlocks>,
    /// The content in the last backup. It has no extents in a first backup.
    pub former: PreviousContent,
    /// A dirty bitmap tracks the disk's changes from now on.
    pub has_bitmap: bool,
    /// Ranges reported as unchanged are read and compared anyway.
    pub is_audited: bool,
    pub tally: Arc<DiskTally>,
}

impl std::fmt::Debug for DiskAsFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "DiskAsFile({:?})", String::from_utf8_lossy(&self.path))
    }
}

/// Counters that the disks of one backup share.
#[derive(Debug, Default)]
pub struct DiskTally {
    /// Bytes outside holes, whether read or kept.
    pub data: AtomicU64,
    /// Extents that had changed, though reported as unchanged.
    pub missed: AtomicU64,
    /// The first error. No disk is read after it.
    pub failure: std::sync::OnceLock<io::Error>,
}
