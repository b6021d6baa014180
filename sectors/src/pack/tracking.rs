//! Writes the block hashes and subchunk lists of the files that [`super::comparison`] has chosen.
//!
//! The hashes are only a cache. A failure to write them is reported, and fails no backup.

use std::fs::File;
use std::io;
use std::path::PathBuf;

use super::work::LargeEnd;
use crate::dedup::blocks::{BlockHash, BlockHasher, CacheKind, NewHashes};
use crate::ransomware::content_profile::is_named_in_place;
use crate::scan::database;
use crate::tree::extents::Extents;

/// The use that a packer makes of block hashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BlockHashMode {
    /// A backup reads the hashes of the last one, and writes its own.
    Kept,
    /// A recovery point reads its base's, and writes none. The index lists its patches, because the next one is
    /// compared with the base too.
    Borrowed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BlockTracking {
    Never,
    /// Only if a part of the file has changed, and not all of it. The mark is that of its former content.
    IfChanged(u64),
    Always,
    /// Always, and with the records of grains.
    Grains,
}

/// Whether a file is likely to change in place. Any other file gets its hashes one backup later, after its first
/// change.
pub(super) fn is_written_in_place(path: &[u8], file: &File, has_holes: bool) -> bool {
    has_holes || is_named_in_place(path) || database::is_one(file).unwrap_or(false)
}

/// Writes the block hashes of one source, file by file. A failure fails no backup.
pub(super) struct HashTracker {
    dir: Option<PathBuf>,
    /// The hashes of the file under way.
    hashes: Option<io::Result<NewHashes>>,
    /// The file under way has content that was stored before.
    shares: bool,
    kept: Vec<u64>,
    failure: Option<io::Error>,
}

impl HashTracker {
    pub fn new(dir: Option<PathBuf>) -> Self {
        Self { dir, hashes: None, shares: false, kept: Vec::new(), failure: None }
    }

    pub fn add(&mut self, more: &[BlockHash], shares: bool) {
        let Some(dir) = &self.dir else { return };
        let hashes = self.hashes.get_or_insert_with(|| NewHashes::create(dir));
        if let Ok(file) = hashes.as_mut()
            && let Err(error) = file.add(more.as_flattened())
        {
            *hashes = Err(error);
        }
        self.shares |= shares;
    }

    /// Ends the file under way, which has these extents.
    pub fn end(&mut self, tracking: BlockTracking, extents: &Extents, end: &LargeEnd, hasher: &BlockHasher) {
        let shares = std::mem::take(&mut self.shares);
        let hashes = self.hashes.take();
        let Some(dir) = &self.dir else { return };
        if end.error.is_some() {
            return;
        }
        let written = match (hashes, &end.subchunks, tracking) {
            (Some(_), _, BlockTracking::IfChanged(former_mark)) if former_mark == extents.mark() || !shares => return,
            (Some(hashes), _, _) => hashes.and_then(|hashes| hashes.keep(CacheKind::Blocks, extents.mark())),
            (None, Some(list), _) => list.save(dir, extents, hasher),
            (None, None, _) => return,
        };
        match written {
            Ok(()) => self.kept.push(extents.mark()),
            Err(error) => {
                self.failure.get_or_insert(error);
            }
        }
    }

    /// The marks of the hashes that were written, and the first failure.
    pub fn finish(self) -> (Vec<u64>, Option<io::Error>) {
        (self.kept, self.failure)
    }
}
