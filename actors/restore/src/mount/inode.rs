//! A stored entry in the mount's cache. The kernel reads at any offset, so the entry has a sparse index of its extents.

use std::io;

use zoneward_sectors::tree::entry::{Entry, Extent};
use zoneward_zone::content::{IndexedFile, PlacedExtents, STRIDE, stretches_from};

/// A longer list of extents is in a temporary file.
const IN_MEMORY_MAX: usize = 32 << 10;

pub(super) struct Inode {
    /// Its path is its location in the checkpoint's tree.
    pub entry: Entry,
    /// The file offset of every [`STRIDE`]th extent.
    starts: Vec<u64>,
}

impl Inode {
    pub fn new(entry: Entry) -> io::Result<Self> {
        Ok(Self { starts: entry.extents.starts(STRIDE)?, entry })
    }

    pub fn weight(&self) -> usize {
        let xattrs: usize = self.entry.xattrs.iter().map(|(name, value)| name.len() + value.len()).sum();
        xattrs + size_of_val(&self.starts[..]) + self.entry.extents.len().min(IN_MEMORY_MAX) * size_of::<Extent>()
    }
}

impl IndexedFile for Inode {
    fn size(&self) -> u64 {
        self.entry.meta.size
    }

    fn stretches(&self, offset: u64) -> io::Result<PlacedExtents<'_>> {
        Ok(stretches_from(&self.entry.extents, &self.starts, offset))
    }
}
