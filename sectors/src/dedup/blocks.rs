//! A database or a disk image changes in a few scattered places, and whole chunks would store far more than that. Block
//! hashes are a local cache that tells which 4 KiB of a large file changed since its last backup.
//!
//! A cache file has one hash for each block of each extent, in the order of the extents. It is named after their mark.
//! A hash covers the extent's fingerprint, the block's position in the extent, and the block's bytes. So a match proves
//! that the extent holds these bytes there, whatever happened to the cache. Damage only makes blocks look changed.

pub mod dirty_bitmap;

use std::collections::HashSet;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use crate::crypto::{self, GcmKey};
use crate::fsx;
use crate::ransomware::content_profile::is_named_finished;
use crate::system::scratch;
use crate::tree::extents::Extents;

/// Any file of this many bytes may be stored as patches.
pub const TRACKED_MIN: u64 = 8 << 20;
/// Smaller files are always stored whole, bytes.
const PATCHED_MIN: u64 = 64 << 10;
/// Bytes of subchunk lists that are kept for one source. The oldest ones go first.
const LISTS_LEN_MAX: u64 = 128 << 20;
/// Bytes of a block. Blocks begin at multiples of this in the file, and end early where their extent does.
const BLOCK_LEN: u64 = 4096;
/// A hash is compared only with those of one file, so 96 secret bits are plenty.
pub(crate) type BlockHash = [u8; 12];
/// Bytes that are written at once.
const WRITE_LEN: usize = 64 << 10;
/// Writing hashes stops when the disk has fewer bytes free than the file has written, or fewer than this. The state and
/// the catalogs need the space more.
const SPACE_MIN: u64 = 64 << 20;

/// Whether a file may be stored as patches, and so may have hashes in the cache.
pub fn may_be_patched(path: &[u8], size: u64) -> bool {
    size >= TRACKED_MIN || (size >= PATCHED_MIN && !is_named_finished(path))
}

/// The blocks of `len` bytes that begin at `at` in their file, as ranges of these bytes.
pub(crate) fn blocks(at: u64, len: u64) -> impl ExactSizeIterator<Item = Range<usize>> {
    pieces(at, len, BLOCK_LEN)
}

/// Splits `len` bytes that begin at `at` in their file at each multiple of `piece_len`.
fn pieces(at: u64, len: u64, piece_len: u64) -> impl ExactSizeIterator<Item = Range<usize>> {
    let before = at % piece_len;
    let count = if len == 0 { 0 } else { (before + len).div_ceil(piece_len) };
    let border = move |i: usize| (i as u64 * piece_len).saturating_sub(before).min(len) as usize;
    (0..count as usize).map(move |i| border(i)..border(i + 1))
}

pub(crate) struct BlockHasher {
    gmac: GcmKey,
    key: [u8; 32],
}

impl BlockHasher {
    pub fn new(fingerprint_key: &[u8; 32]) -> Self {
        let key = |purpose: &[u8]| crypto::hkdf32(fingerprint_key, b"zoneward/3 block hashes", &[purpose]);
        Self { gmac: GcmKey::new(&key(b"block")), key: key(b"hash").0 }
    }

    /// The hash of a block that is at `offset` in the content with this fingerprint.
    pub fn hash(&self, fingerprint: &[u8; 32], offset: usize, block: &[u8]) -> BlockHash {
        // GMAC is several times faster than BLAKE3 over so few bytes. One nonce is safe, because no tag leaves this
        // call.
        let mut input = [0; 56];
        input[..32].copy_from_slice(fingerprint);
        input[32..40].copy_from_slice(&(offset as u64).to_le_bytes());
        input[40..].copy_from_slice(&self.gmac.seal([0; 12], block, &mut []));
        let hash = blake3::keyed_hash(&self.key, &input);
        std::array::from_fn(|i| hash.as_bytes()[i])
    }

    /// The hash of a subchunk, which is the same at any position.
    pub fn of_subchunk(&self, content: &[u8]) -> BlockHash {
        self.hash(&[0; 32], 0, content)
    }

    /// A tag that binds a cache file's bytes to the content that they describe.
    pub fn authenticate(&self, extents: &Extents, cached: &[u8]) -> [u8; 32] {
        let key = blake3::keyed_hash(&self.key, extents.content_hash().as_bytes());
        blake3::keyed_hash(key.as_bytes(), cached).into()
    }

    /// The hashes of an extent that begins at `at` in its file.
    pub fn of_extent(&self, fingerprint: &[u8; 32], at: u64, content: &[u8]) -> impl Iterator<Item = BlockHash> {
        blocks(at, content.len() as u64).map(move |block| self.hash(fingerprint, block.start, &content[block]))
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum CacheKind {
    Blocks,
    Subchunks,
}

impl CacheKind {
    /// The name of the cache file for the extents with this mark.
    pub fn name(self, mark: u64) -> PathBuf {
        match self {
            Self::Blocks => format!("{mark:016x}").into(),
            Self::Subchunks => format!("{mark:016x}.list").into(),
        }
    }

    fn parse(name: &Path) -> Option<(Self, u64)> {
        let mark = u64::from_str_radix(name.to_str()?.get(..16)?, 16).ok()?;
        [Self::Blocks, Self::Subchunks].into_iter().find(|kind| kind.name(mark) == name).map(|kind| (kind, mark))
    }
}

/// The hashes of one version of a file.
pub(crate) struct BlockHashes(File);

impl BlockHashes {
    /// `None` if the cache lacks them, or cannot be read.
    pub fn open(dir: &Path, mark: u64) -> Option<Self> {
        fsx::open_read(&dir.join(CacheKind::Blocks.name(mark))).ok().map(Self)
    }

    /// `count` hashes from the index `first` on. Those that cannot be read are zeros, and match nothing.
    pub fn read(&self, first: u64, count: usize) -> Vec<BlockHash> {
        let mut hashes = vec![BlockHash::default(); count];
        let _ = fsx::read_full_at(&self.0, hashes.as_flattened_mut(), first * size_of::<BlockHash>() as u64);
        hashes
    }
}

/// The hashes of a file that is being read. They are deleted unless they are kept.
pub(crate) struct NewHashes {
    path: PathBuf,
    file: File,
    written: u64,
    waiting: Vec<u8>,
}

impl NewHashes {
    pub fn create(dir: &Path) -> io::Result<Self> {
        fsx::create_dir_all(dir, 0o700)?;
        let path = dir.join(scratch::unique_name());
        Ok(Self { file: fsx::create_new(&path, 0o600)?, path, written: 0, waiting: Vec::new() })
    }

    pub fn add(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.waiting.extend_from_slice(bytes);
        if self.waiting.len() >= WRITE_LEN { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.is_disk_nearly_full() {
            return Err(rustix::io::Errno::NOSPC.into());
        }
        fsx::write_all_at(&self.file, &self.waiting, self.written)?;
        self.written += self.waiting.len() as u64;
        self.waiting.clear();
        Ok(())
    }

    fn is_disk_nearly_full(&self) -> bool {
        let Ok(disk) = rustix::fs::fstatvfs(&self.file) else { return false };
        // Some file systems report no size.
        let has_size = disk.f_blocks > 0;
        has_size && disk.f_bavail.saturating_mul(disk.f_frsize) < self.written.max(SPACE_MIN)
    }

    /// Moves the hashes into the cache, under the mark of their extents.
    pub fn keep(mut self, kind: CacheKind, mark: u64) -> io::Result<()> {
        self.flush()?;
        fsx::rename(&self.path, &self.path.with_file_name(kind.name(mark)))
    }
}

impl Drop for NewHashes {
    fn drop(&mut self) {
        // `keep_only` removes a file that stays here.
        let _ = fsx::remove_file(&self.path);
    }
}

/// Deletes all hashes in `dir` but those with these marks, and the subchunk lists that exceed their limit.
pub fn keep_only(dir: &Path, marks: impl IntoIterator<Item = u64>) -> io::Result<()> {
    keep_within(dir, marks, LISTS_LEN_MAX)
}

fn keep_within(dir: &Path, marks: impl IntoIterator<Item = u64>, mut space: u64) -> io::Result<()> {
    let names = fsx::list(dir)?;
    if names.is_empty() {
        return Ok(());
    }
    let marks = HashSet::<u64>::from_iter(marks);
    let mut lists = Vec::new();
    for name in names {
        let path = dir.join(&name);
        match CacheKind::parse(&name).filter(|(_, mark)| marks.contains(mark)) {
            None => fsx::remove_file(&path)?,
            Some((CacheKind::Blocks, _)) => {}
            Some((CacheKind::Subchunks, _)) => {
                let meta = path.metadata()?;
                lists.push((meta.modified()?, meta.len().next_multiple_of(BLOCK_LEN), path));
            }
        }
    }
    lists.sort_unstable();
    for (_, len, path) in lists.into_iter().rev() {
        match space.checked_sub(len) {
            Some(rest) => space = rest,
            None => fsx::remove_file(&path)?,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_end_where_those_of_the_file_do() {
        let of = |at, len| blocks(at, len).map(|block| (block.start, block.end)).collect::<Vec<_>>();
        assert_eq!(of(8192, 8192), [(0, 4096), (4096, 8192)]);
        assert_eq!(of(4000, 4200), [(0, 96), (96, 4192), (4192, 4200)]);
        assert_eq!(of(4097, 5), [(0, 5)]);
        assert_eq!(of(4097, 0), []);
    }

    #[test]
    fn hashes_stay_while_their_file_does_and_lists_while_they_are_among_the_newest() {
        let dir = tempfile::tempdir().unwrap();
        for mark in 1..=4 {
            for kind in [CacheKind::Blocks, CacheKind::Subchunks] {
                let file = File::create(dir.path().join(kind.name(mark))).unwrap();
                file.set_len(100).unwrap();
                file.set_modified(std::time::UNIX_EPOCH + std::time::Duration::from_secs(mark)).unwrap();
            }
        }
        keep_within(dir.path(), 1..=3, 2 * BLOCK_LEN).unwrap();
        let mut expected = HashSet::from([1, 2, 3].map(|mark| CacheKind::Blocks.name(mark)));
        expected.extend([2, 3].map(|mark| CacheKind::Subchunks.name(mark)));
        assert_eq!(HashSet::from_iter(fsx::list(dir.path()).unwrap()), expected);
    }

    #[test]
    fn a_hash_holds_for_one_block_at_one_position_of_one_content_in_one_zone() {
        let (ours, theirs) = (BlockHasher::new(&[1; 32]), BlockHasher::new(&[2; 32]));
        let all = [
            ours.hash(&[3; 32], 0, &[0; 4096]),
            ours.hash(&[4; 32], 0, &[0; 4096]),
            ours.hash(&[3; 32], 4096, &[0; 4096]),
            ours.hash(&[3; 32], 0, &[0; 4095]),
            ours.hash(&[3; 32], 0, &[1; 4096]),
            theirs.hash(&[3; 32], 0, &[0; 4096]),
        ];
        assert_eq!(all.iter().collect::<HashSet<_>>().len(), all.len());
    }
}
