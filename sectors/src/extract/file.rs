//! A large file is restored in pieces, by several threads and in any order.
//!
//! The file has its full size from the start, so a range that nobody writes is a hole. Long runs of zeros are allocated
//! instead of written, which is faster and leaves the file no sparser than the original. That relies on a new file, in
//! which no range is written twice. Metadata is set last.

mod copy;
mod shared;

use std::fs::File;

use parking_lot::Mutex;
use rustix::fs::fstat;

use super::metadata::{CurrentMeta, apply_metadata};
use super::overwrite::{FileId, TempEntry};
use super::{ExtractError, ExtractResult};
use crate::fsx;
use crate::tree::entry::{Meta, Xattrs};

/// A file that is being written, by any thread. It has its full size from the start: what is not written is a hole.
#[derive(Debug)]
pub struct PlacedFile {
    file: File,
    /// The kernel lets one writer into a file at a time, and the others spin. On this lock they sleep instead.
    turn: Mutex<()>,
    now: CurrentMeta,
    /// The file began as a reflink clone of an older version, so unwritten ranges are not zeros.
    is_clone: bool,
    /// Its temporary name until [`super::Extractor::land_file`], if its final name is taken.
    pub(super) beside: Option<TempEntry>,
}

impl PlacedFile {
    /// Whether the file was created under a temporary name, because an old entry has its final name.
    pub fn is_beside(&self) -> bool {
        self.beside.is_some()
    }

    pub(super) fn id(&self) -> Option<FileId> {
        fstat(&self.file).ok().map(|s| (s.st_dev, s.st_ino))
    }

    pub(super) fn new(file: File, now: CurrentMeta, beside: Option<TempEntry>) -> Self {
        Self { file, turn: Mutex::default(), now, is_clone: false, beside }
    }

    /// Writes at a byte offset. No range may be written twice.
    pub fn write_at(&self, content: &[u8], offset: u64) -> Result<(), ExtractError> {
        if self.is_clone {
            return self.write_difference(content, offset).map_err(ExtractError::of("write the file"));
        }
        let _turn = self.turn.lock();
        for run in runs(content) {
            self.write_run(run, offset).map_err(ExtractError::of("write the file"))?;
        }
        Ok(())
    }

    fn write_run(&self, run: PieceRun<'_>, offset: u64) -> std::io::Result<()> {
        let at = offset + run.start as u64;
        if run.zero && fsx::allocate(&self.file, at, run.content.len() as u64)? {
            return Ok(());
        }
        fsx::write_all_at(&self.file, run.content, at)
    }

    /// Gives the file its owner, mode, attributes and times: after its content, and once.
    pub fn finish(&self, meta: &Meta, xattrs: &Xattrs) -> ExtractResult {
        Ok(apply_metadata(&self.file, &self.now, meta, xattrs))
    }
}

/// Zeros are detected in pieces of this length. Shorter runs cost more to skip than to write.
const PIECE: usize = 64 << 10;
static ZEROS: [u8; PIECE] = [0; PIECE];

/// Neighbouring pieces that are all zeros, or all not.
struct PieceRun<'a> {
    zero: bool,
    start: usize,
    content: &'a [u8],
}

fn runs(content: &[u8]) -> impl Iterator<Item = PieceRun<'_>> {
    let is_zero = |piece: &[u8]| piece.len() == PIECE && piece == &ZEROS[..];
    let mut start = 0;
    std::iter::from_fn(move || {
        let mut pieces = content.get(start..)?.chunks(PIECE);
        let first = pieces.next()?;
        let zero = is_zero(first);
        let more: usize = pieces.take_while(|p| is_zero(p) == zero).map(<[u8]>::len).sum();
        let run = PieceRun { zero, start, content: content.get(start..start + first.len() + more)? };
        start += run.content.len();
        Some(run)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn runs_are_the_whole_content_and_zeros_are_zeros(
            pieces in proptest::collection::vec((any::<bool>(), 1usize..=PIECE), 0..6),
        ) {
            let content: Vec<u8> = pieces.iter().flat_map(|(zero, len)| vec![u8::from(!zero); *len]).collect();
            let mut at = 0;
            for run in runs(&content) {
                prop_assert_eq!(run.start, at);
                prop_assert!(!run.content.is_empty());
                prop_assert!(!run.zero || run.content.iter().all(|b| *b == 0));
                at += run.content.len();
            }
            prop_assert_eq!(at, content.len());
        }
    }

    #[test]
    fn a_megabyte_of_zeros_between_data_is_one_run_and_is_allocated() {
        use std::os::unix::fs::{FileExt, MetadataExt};
        let (mut content, len) = (vec![7u8; 3 * PIECE], 16 * PIECE);
        content.extend(vec![0; len]);
        content.extend([7; 100]);
        let all: Vec<(bool, usize)> = runs(&content).map(|r| (r.zero, r.content.len())).collect();
        assert_eq!(all, [(false, 3 * PIECE), (true, len), (false, 100)]);
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        let file = std::fs::File::create_new(&path).unwrap();
        file.set_len(content.len() as u64).unwrap();
        for run in runs(&content) {
            let at = run.start as u64;
            if !run.zero || !fsx::allocate(&file, at, run.content.len() as u64).unwrap() {
                file.write_all_at(run.content, at).unwrap();
            }
        }
        assert_eq!(std::fs::read(&path).unwrap(), content);
        let space = std::fs::metadata(&path).unwrap().blocks() * 512;
        assert!(space >= content.len() as u64, "{space} bytes of room for {}", content.len());
    }
}
