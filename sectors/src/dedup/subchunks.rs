//! A dump, a mailbox or a document changes in a few places, and each insertion shifts all later bytes. Whole chunks
//! would store far more than the change, and short chunks would make every catalog and the index much longer.
//!
//! So a local cache lists the *subchunks* of such a file: parts of a few KiB, cut by their content. The next backup
//! cuts the file in the same way, and finds each unchanged subchunk wherever it has moved.
//!
//! A list is authenticated together with the extents that it describes. So a match proves that those extents hold
//! these bytes there, and a damaged list is ignored.

use std::io;
use std::ops::Range;
use std::path::Path;

use super::blocks::{BlockHash, BlockHasher, CacheKind, NewHashes};
use super::chunk::{ChunkSizes, Chunker};
use crate::fsx;
use crate::tree::extents::Extents;

/// The average length of a subchunk, as powers of two. Longer files get longer subchunks.
const LEN_LOG2: Range<u8> = 12..18;
/// A new list has at most about this many subchunks. A growing file keeps their length until it has twice as many.
const COUNT_LOG2: u8 = 18;
/// Longer files have no list, bytes.
pub const FILE_LEN_MAX: u64 = 1 << (LEN_LOG2.end - 1 + COUNT_LOG2);
/// A stored subchunk is its length and its hash.
const RECORD_LEN: usize = 4 + size_of::<BlockHash>();
/// Subchunks have at least half the average length.
const STORED_LEN_MAX: u64 = (RECORD_LEN as u64) << (COUNT_LOG2 + 3);

#[derive(Clone, Copy, Debug)]
pub(crate) struct Subchunk {
    pub len: u32,
    pub hash: BlockHash,
}

/// All subchunks of one version of a file, in its order.
#[derive(Debug)]
pub(crate) struct SubchunkList {
    len_log2: u8,
    pub all: Vec<Subchunk>,
}

impl SubchunkList {
    /// The list of the file that has these extents. `None` if the cache lacks it, if it is damaged, or if its subchunks
    /// are too short for the file's `new_len`.
    pub fn load(dir: &Path, extents: &Extents, new_len: u64, hasher: &BlockHasher) -> Option<Self> {
        let stored = fsx::read_limited(&dir.join(CacheKind::Subchunks.name(extents.mark())), STORED_LEN_MAX).ok()?;
        let (body, tag) = stored.split_last_chunk()?;
        if hasher.authenticate(extents, body) != *tag {
            return None;
        }
        let (&len_log2, records) = body.split_first()?;
        if new_len >> len_log2 > 2 << COUNT_LOG2 {
            return None;
        }
        let decode =
            |&[a, b, c, d, hash @ ..]: &[u8; RECORD_LEN]| Subchunk { len: u32::from_le_bytes([a, b, c, d]), hash };
        Some(Self { len_log2, all: records.as_chunks().0.iter().map(decode).collect() })
    }

    pub fn save(&self, dir: &Path, extents: &Extents, hasher: &BlockHasher) -> io::Result<()> {
        let mut body = vec![self.len_log2];
        for subchunk in &self.all {
            body.extend(subchunk.len.to_le_bytes());
            body.extend(subchunk.hash);
        }
        let mut file = NewHashes::create(dir)?;
        file.add(&body)?;
        file.add(&hasher.authenticate(extents, &body))?;
        file.keep(CacheKind::Subchunks, extents.mark())
    }

    /// The space that the list of a new file takes on a disk, about.
    pub fn space_for(file_len: u64) -> u64 {
        ((file_len >> len_log2_for(file_len)) * RECORD_LEN as u64).next_multiple_of(4096)
    }
}

fn len_log2_for(file_len: u64) -> u8 {
    ((file_len >> COUNT_LOG2).next_power_of_two().ilog2() as u8).max(LEN_LOG2.start)
}

/// Cuts a file into subchunks while it is read.
pub(crate) struct SubchunkCutter<'a> {
    chunker: &'a Chunker,
    hasher: &'a BlockHasher,
    /// The bytes after the last cut.
    tail: Vec<u8>,
    /// Bytes of the file that are still to come.
    left: u64,
    pub list: SubchunkList,
}

impl<'a> SubchunkCutter<'a> {
    /// Cuts as the `former` list was cut, if there is one.
    pub fn new(chunker: &'a Chunker, hasher: &'a BlockHasher, file_len: u64, former: Option<&SubchunkList>) -> Self {
        let len_log2 = former.map_or_else(|| len_log2_for(file_len), |former| former.len_log2);
        Self { chunker, hasher, tail: Vec::new(), left: file_len, list: SubchunkList { len_log2, all: Vec::new() } }
    }

    /// Takes the file's next bytes, and passes on each subchunk that they complete.
    pub fn add<E>(&mut self, bytes: &[u8], mut each: impl FnMut(&[u8], BlockHash) -> Result<(), E>) -> Result<(), E> {
        let sizes = ChunkSizes::around(1 << self.list.len_log2);
        let mut searched = self.tail.len();
        self.tail.extend_from_slice(bytes);
        self.left -= bytes.len() as u64;
        let mut done = 0;
        while let Some(len) = self.chunker.cut_to(sizes, &self.tail[done..], searched, self.left == 0) {
            let content = &self.tail[done..done + len];
            let hash = self.hasher.of_subchunk(content);
            self.list.all.push(Subchunk { len: len as u32, hash });
            each(content, hash)?;
            done += len;
            searched = 0;
        }
        self.tail.drain(..done);
        Ok(())
    }
}
