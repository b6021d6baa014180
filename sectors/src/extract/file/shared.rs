//! A mirror or a rollback builds a new tree beside an older one, and most blocks of a changed file are the same in
//! both. So the new file starts as a reflink clone of the older one, and only the blocks that differ are written.
//!
//! Each range is compared with the clone itself, never with the older file. So the result is right whatever the older
//! file holds, even if it changes meanwhile.

use std::fs::File;
use std::io;

use rustix::fs::{FallocateFlags, fallocate, ioctl_ficlone};

use super::PlacedFile;
use crate::extract::ExtractError;
use crate::fsx;
use crate::tree::entry::{Entry, Extent};

/// The unit in which file systems share data, bytes.
const BLOCK: usize = 4096;

impl PlacedFile {
    /// Makes the unwritten file a clone. On a file system without clones it stays as it is.
    pub fn sharing(mut self, older: &File, entry: &Entry) -> Result<Self, ExtractError> {
        let resize = |len| self.file.set_len(len).map_err(ExtractError::of("write the file"));
        // The last block of a file cannot be cloned into the middle of another.
        resize(0)?;
        let is_clone = ioctl_ficlone(&self.file, older).is_ok() && self.punch_holes(entry).is_ok();
        if !is_clone {
            resize(0)?;
        }
        resize(entry.meta.size)?;
        self.is_clone = is_clone;
        Ok(self)
    }

    fn punch_holes(&self, entry: &Entry) -> io::Result<()> {
        let mut at = 0;
        for extent in entry.extents.iter() {
            let extent = extent?;
            if !matches!(extent, Extent::Data { .. }) {
                fallocate(&self.file, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, at, extent.len())?;
            }
            at += extent.len();
        }
        Ok(())
    }

    pub(super) fn write_difference(&self, content: &[u8], offset: u64) -> io::Result<()> {
        let mut there = vec![0; content.len()];
        // An unreadable range is overwritten whole.
        if fsx::read_exact_at(&self.file, &mut there, offset).is_err() {
            return fsx::write_all_at(&self.file, content, offset);
        }
        let lead = (offset % BLOCK as u64) as usize;
        let blocks = (0..(lead + content.len()).div_ceil(BLOCK))
            .map(|n| (n * BLOCK).saturating_sub(lead)..((n + 1) * BLOCK - lead).min(content.len()));
        let differing: Vec<_> = blocks.filter(|block| content[block.clone()] != there[block.clone()]).collect();
        for run in differing.chunk_by(|a, b| a.end == b.start) {
            let start = run[0].start;
            let end = run[run.len() - 1].end;
            fsx::write_all_at(&self.file, &content[start..end], offset + start as u64)?;
        }
        Ok(())
    }
}
