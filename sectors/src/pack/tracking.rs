//! Chooses the files whose block hashes are kept, and writes those.

use std::fs::File;
use std::io;
use std::path::PathBuf;

use crate::blocks::{BlockHash, NewHashes};
use crate::database;
use crate::extents::Extents;

/// Ends of the names of files that programs write in place: disks, mail stores, encrypted volumes and databases.
const IN_PLACE: &str = "img raw qcow qcow2 vmdk vdi vhd vhdx avhdx hds pst ost hc tc luks ibd mdf fdb mdb accdb";

/// The use that a packer makes of block hashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hashing {
    /// A backup reads those of the last one, and writes its own.
    Kept,
    /// A moment reads those of its base, and writes none. The index lists its patches, because the next moment is
    /// compared with the base too.
    Borrowed,
    /// Like `Borrowed`, but it reads none either, so it names only whole extents of its base.
    Unused,
}

/// Whether the block hashes of a file are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tracking {
    Never,
    /// If it turns out that a part of it has changed, and not all. The mark is that of its former content.
    IfChanged(u64),
    Always,
    /// Always, and with the records of grains.
    Grains,
}

/// Whether a file is likely to change in place. Others lose one backup's savings, because they must change first.
pub(super) fn is_written_in_place(path: &[u8], file: &File, has_holes: bool) -> bool {
    has_holes || is_named_in_place(path) || database::is_one(file).unwrap_or(false)
}

pub(super) fn is_named_in_place(path: &[u8]) -> bool {
    let end = path.rsplit(|b| *b == b'.').next().filter(|end| end.len() < path.len()).unwrap_or_default();
    IN_PLACE.split(' ').any(|known| end.eq_ignore_ascii_case(known.as_bytes()))
}

/// Writes the block hashes of one source, file by file. A failure fails no backup.
pub(super) struct Tracker {
    dir: Option<PathBuf>,
    /// The hashes of the file under way.
    hashes: Option<io::Result<NewHashes>>,
    shares: bool,
    kept: Vec<u64>,
    failure: Option<io::Error>,
}

impl Tracker {
    pub fn new(dir: Option<PathBuf>) -> Self {
        Self { dir, hashes: None, shares: false, kept: Vec::new(), failure: None }
    }

    pub fn add(&mut self, more: &[BlockHash], shares: bool) {
        let Some(dir) = &self.dir else { return };
        let hashes = self.hashes.take().unwrap_or_else(|| NewHashes::create(dir));
        self.hashes = Some(hashes.and_then(|mut hashes| hashes.add(more).map(|()| hashes)));
        self.shares |= shares;
    }

    /// Ends the file under way, which has these extents.
    pub fn end(&mut self, tracking: Tracking, extents: &Extents, was_read: bool) {
        let shares = std::mem::take(&mut self.shares);
        let Some(hashes) = self.hashes.take().filter(|_| was_read) else { return };
        let mark = extents.mark();
        if matches!(tracking, Tracking::IfChanged(former) if former == mark || !shares) {
            return;
        }
        match hashes.and_then(|hashes| hashes.keep(mark)) {
            Ok(()) => self.kept.push(mark),
            Err(e) => _ = self.failure.get_or_insert(e),
        }
    }

    /// The marks of the hashes that were written, and the first failure.
    pub fn finish(self) -> (Vec<u64>, Option<io::Error>) {
        (self.kept, self.failure)
    }
}
