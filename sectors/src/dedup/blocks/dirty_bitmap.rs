//! A virtual machine's dirty bitmap tells which 64 KiB of its disk changed, but an extent is much longer. Without more
//! knowledge, one changed bit would force a read of the whole extent.
//!
//! A grain is the piece of an extent that one bit covers. The cache has a record with the fingerprint of each grain, in
//! front of the extent's block hashes. So an unchanged grain can become an extent without being read. Its block hashes
//! are bound to its own fingerprint, and stay valid then. The cache is not trusted: each record has a keyed proof, and
//! one wrong record discards all grains of its extent.

use std::ops::Range;

use super::{BlockHash, BlockHasher, pieces};
use crate::crypto::keyed_fingerprint;

/// Bytes for one bit of QEMU's bitmap.
pub const GRAIN_LEN: u64 = 64 << 10;
/// The first item of a file of hashes that has records.
pub(crate) const SIGN: BlockHash = *b"with grains\n";
/// The length of a record, counted in block hashes.
const RECORD_LEN: usize = 4;

pub(crate) struct DirtyBlock {
    /// Its range in the extent.
    pub range: Range<usize>,
    pub fingerprint: [u8; 32],
}

/// The ranges of an extent's grains. A short extent has none: it is quickly read.
fn ranges(at: u64, len: u64) -> impl ExactSizeIterator<Item = Range<usize>> {
    pieces(at, if len > 2 * GRAIN_LEN { len } else { 0 }, GRAIN_LEN)
}

/// The length of the records of `len` bytes that begin at `at` in their disk, counted in block hashes.
pub(crate) fn records_len(at: u64, len: u64) -> usize {
    ranges(at, len).len() * RECORD_LEN
}

impl BlockHasher {
    /// The fingerprint, and a keyed proof that the extent with the fingerprint `whole` has those bytes in that range.
    fn record(&self, whole: &[u8; 32], DirtyBlock { range, fingerprint }: &DirtyBlock) -> [BlockHash; RECORD_LEN] {
        let place = [range.start, range.end].map(|at| (at as u64).to_le_bytes());
        let proof = blake3::keyed_hash(&self.key, &[whole, fingerprint, place.as_flattened()].concat());
        let mut record = [BlockHash::default(); RECORD_LEN];
        let (first, rest) = record.as_flattened_mut().split_at_mut(fingerprint.len());
        first.copy_from_slice(fingerprint);
        rest.copy_from_slice(&proof.as_bytes()[..rest.len()]);
        record
    }

    /// The records and the block hashes of an extent. `key` is that of fingerprints.
    pub fn with_grains(&self, key: &[u8; 32], whole: &[u8; 32], at: u64, content: &[u8]) -> Vec<BlockHash> {
        let mut records = Vec::new();
        let mut hashes = Vec::new();
        for range in ranges(at, content.len() as u64) {
            let bytes = &content[range.clone()];
            let fingerprint = keyed_fingerprint(key, bytes);
            hashes.extend(self.of_extent(&fingerprint, at + range.start as u64, bytes));
            records.extend(self.record(whole, &DirtyBlock { range, fingerprint }));
        }
        if records.is_empty() { self.of_extent(whole, at, content).collect() } else { [records, hashes].concat() }
    }

    /// The grains of an extent. There are none unless all its records are right.
    pub fn grains(&self, records: &[BlockHash], whole: &[u8; 32], at: u64, len: u64) -> Vec<DirtyBlock> {
        let mut records = records.chunks(RECORD_LEN);
        let mut grains = Vec::new();
        for range in ranges(at, len) {
            let Some(record) = records.next() else { return Vec::new() };
            let Some(fingerprint) = record.as_flattened().first_chunk::<32>() else { return Vec::new() };
            let grain = DirtyBlock { range, fingerprint: *fingerprint };
            if record != self.record(whole, &grain) {
                return Vec::new();
            }
            grains.push(grain);
        }
        grains
    }
}
