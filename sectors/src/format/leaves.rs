//! Leaves are the hashes that bind each segment to its sector's raw id (`docs/dev/format.md` §3.5). A *plain* leaf
//! hashes its whole segment. But incompressible content is in a segment as it was read, and was just hashed for its
//! fingerprint, so a backup would hash it twice.
//!
//! BLAKE3 is a tree, so a chunk's fingerprint is made of one chaining value for each block of the chunk. A *shared*
//! leaf takes these values in place of the blocks, and hashes only the rest. It must still bind every byte of the
//! segment, and readers must accept both kinds.
//!
//! No field may name the kind of a leaf: anybody with one copy's key could forge it, and make all other copies look
//! damaged. For the same reason, the seek table's segments have plain leaves, and must be verified first.

use std::sync::atomic::{AtomicBool, Ordering};

use blake3::hazmat::{ChainingValue, HasherExt, Mode, merge_subtrees_non_root, merge_subtrees_root};

use crate::format::encryption::Leaf;
use crate::format::frames::{SeekTable, stored_at, stored_len};
use crate::limits::SEGMENT_LEN;

/// Bytes of a block. Longer ones leave more to be hashed twice at the ends of segments; shorter ones hash more slowly.
pub const BLOCK_LEN: usize = 64 << 10;
const CONTEXT: &str = "zoneward/1 shared leaf";

/// A chunk's fingerprint, and the chaining values of its blocks if it has several.
pub struct ChunkHash {
    pub fingerprint: [u8; 32],
    pub values: Vec<ChainingValue>,
}

impl ChunkHash {
    /// The fingerprint is that of [`crate::crypto::keyed_fingerprint`].
    pub fn of(key: &[u8; 32], chunk: &[u8]) -> Self {
        if chunk.len() <= BLOCK_LEN {
            return Self { fingerprint: blake3::keyed_hash(key, chunk).into(), values: Vec::new() };
        }
        let blocks = chunk.chunks(BLOCK_LEN).zip((0..).step_by(BLOCK_LEN));
        let values: Vec<_> = blocks.map(|(block, offset)| value_of(key, offset, block)).collect();
        let (left, right) = children(key, &values);
        Self { fingerprint: merge_subtrees_root(&left, &right, Mode::KeyedHash(key)).into(), values }
    }
}

fn value_of(key: &[u8; 32], offset: u32, block: &[u8]) -> ChainingValue {
    blake3::Hasher::new_keyed(key).set_input_offset(offset.into()).update(block).finalize_non_root()
}

/// The two nodes below the top of BLAKE3's tree over two or more blocks.
fn children(key: &[u8; 32], values: &[ChainingValue]) -> (ChainingValue, ChainingValue) {
    let node = |values: &[ChainingValue]| match values {
        [one] => *one,
        _ => {
            let (left, right) = children(key, values);
            merge_subtrees_non_root(&left, &right, Mode::KeyedHash(key))
        }
    };
    let (left, right) = values.split_at(values.len().next_power_of_two() / 2);
    (node(left), node(right))
}

/// A block of a stored frame that is entirely in one segment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FrameBlock {
    /// Where it begins in the segment.
    pub at: u32,
    pub len: u32,
    /// Where it begins in the frame's content.
    pub offset: u32,
    /// Its chaining value, if a fingerprint left it.
    pub value: Option<ChainingValue>,
}

/// The blocks of a segment, in order.
pub(crate) fn blocks_of(table: &SeekTable, segment: u64) -> Vec<FrameBlock> {
    let start = segment * SEGMENT_LEN as u64;
    let end = (segment + 1) * SEGMENT_LEN as u64;
    let mut blocks = Vec::new();
    for (raw, tar) in table.frames_in(start..end) {
        let content = (tar.end - tar.start) as usize;
        if content <= BLOCK_LEN || raw.end - raw.start != stored_len(content) as u64 {
            continue;
        }
        for offset in (0..content).step_by(BLOCK_LEN) {
            let at = raw.start + stored_at(offset) as u64;
            let len = BLOCK_LEN.min(content - offset);
            if start <= at && at + len as u64 <= end {
                blocks.push(FrameBlock {
                    at: (at - start) as u32,
                    len: len as u32,
                    offset: offset as u32,
                    value: None,
                });
            }
        }
    }
    blocks
}

pub(crate) fn plain(segment: &[u8]) -> Leaf {
    blake3::hash(segment).into()
}

/// The shared leaf of a segment with these blocks. `None` if it has no block, or is too short for one.
pub(crate) fn shared(key: &[u8; 32], segment: &[u8], blocks: &[FrameBlock]) -> Option<Leaf> {
    if blocks.is_empty() {
        return None;
    }
    let count = u32::try_from(blocks.len()).ok()?;
    let mut list = [key.as_slice(), &count.to_le_bytes()].concat();
    let mut from = 0;
    let mut rest = Vec::with_capacity(blocks.len() + 1);
    for &FrameBlock { at, len, offset, value } in blocks {
        rest.push(segment.get(from..at as usize)?);
        from = (at + len) as usize;
        let block = segment.get(at as usize..from)?;
        list.extend([at, len, offset].map(u32::to_le_bytes).as_flattened());
        list.extend(value.unwrap_or_else(|| value_of(key, offset, block)));
    }
    rest.push(segment.get(from..)?);
    // In one piece: BLAKE3 is several times slower over short ones.
    rest.insert(0, &list);
    Some(blake3::derive_key(CONTEXT, &rest.concat()))
}

/// A sector's leaves, to compare its segments with.
pub(crate) struct Leaves {
    pub all: Vec<Leaf>,
    key: [u8; 32],
    /// Which kind matched last. A sector has mostly one, so that is tried first.
    was_shared: AtomicBool,
}

impl Leaves {
    /// `key` is the zone's key for fingerprints.
    pub fn new(all: Vec<Leaf>, key: [u8; 32]) -> Self {
        Self { all, key, was_shared: AtomicBool::new(true) }
    }

    /// Whether these are the bytes of segment `i`. A wrong table can make right bytes fail, but no wrong ones pass.
    pub fn have(&self, i: u64, segment: &[u8], table: &SeekTable) -> bool {
        let Some(leaf) = self.all.get(i as usize) else { return false };
        let blocks = blocks_of(table, i);
        let first = self.was_shared.load(Ordering::Relaxed);
        for is_shared in [first, !first] {
            let fits =
                if is_shared { shared(&self.key, segment, &blocks) == Some(*leaf) } else { plain(segment) == *leaf };
            if !fits {
                continue;
            }
            // A segment without blocks is always plain, and so says nothing about the others.
            if !blocks.is_empty() {
                self.was_shared.store(is_shared, Ordering::Relaxed);
            }
            return true;
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::frames::store;
    use crate::limits::CHUNK_MAX;

    const KEY: [u8; 32] = [9; 32];

    fn noise(len: usize) -> Vec<u8> {
        let mut out = vec![0; len];
        blake3::Hasher::new().update(&len.to_le_bytes()).finalize_xof().fill(&mut out);
        out
    }

    /// Stored frames of these lengths, one after another.
    fn frames(lens: &[usize]) -> (Vec<u8>, SeekTable) {
        let (mut raw, mut table) = (Vec::new(), SeekTable::new());
        for len in lens {
            store(&noise(*len), &mut raw);
            table.push(stored_len(*len) as u32, *len as u32);
        }
        (raw, table)
    }

    #[test]
    fn a_fingerprint_from_blocks_is_keyed_blake3_at_every_shape_of_the_tree() {
        let data = noise(CHUNK_MAX + 1);
        for len in (0..=CHUNK_MAX).step_by(BLOCK_LEN).flat_map(|len| [len.saturating_sub(1), len, len + 1]) {
            let hash = ChunkHash::of(&KEY, &data[..len]);
            assert_eq!(hash.fingerprint, *blake3::keyed_hash(&KEY, &data[..len]).as_bytes(), "{len}");
        }
    }

    #[test]
    fn blocks_are_the_content_of_stored_frames_and_miss_only_the_ends_of_segments() {
        let lens = [700_001, BLOCK_LEN, 3 * SEGMENT_LEN, BLOCK_LEN + 1];
        let (raw, table) = frames(&lens);
        let contents = lens.map(noise);
        for (i, segment) in (0..).zip(raw.chunks(SEGMENT_LEN)) {
            let blocks = blocks_of(&table, i);
            for b in &blocks {
                let (bytes, offset) = (&segment[b.at as usize..][..b.len as usize], b.offset as usize);
                assert!(
                    contents.iter().any(|c| c.len() > BLOCK_LEN && c.get(offset..offset + bytes.len()) == Some(bytes))
                );
            }
            let covered: usize = blocks.iter().map(|b| b.len as usize).sum();
            assert!(segment.len() - covered < 2 * BLOCK_LEN + 100, "segment {i}: {covered}");
        }
    }

    #[test]
    fn a_shared_leaf_binds_every_byte_the_table_and_the_key() {
        let (raw, table) = frames(&[200_000, 100, SEGMENT_LEN]);
        let mut segment = raw[..SEGMENT_LEN].to_vec();
        let blocks = blocks_of(&table, 0);
        let leaf = shared(&KEY, &segment, &blocks).unwrap();
        let leaves = Leaves::new(vec![leaf], KEY);
        assert!(leaves.have(0, &segment, &table) && leaf != plain(&segment));
        let edges = blocks.iter().flat_map(|b| [b.at - 1, b.at, b.at + b.len - 1, b.at + b.len]);
        for at in edges.map(|at| at as usize).chain([0, 200_050, SEGMENT_LEN - 1]) {
            segment[at] ^= 1;
            assert!(!leaves.have(0, &segment, &table), "byte {at}");
            segment[at] ^= 1;
        }
        for len in [0, 100_000, SEGMENT_LEN - 1] {
            assert!(!leaves.have(0, &segment[..len], &table), "cut to {len}");
        }
        assert!(!leaves.have(0, &segment, &frames(&[200_001, 99, SEGMENT_LEN]).1));
        assert!(!Leaves::new(vec![leaf], [8; 32]).have(0, &segment, &table));
        assert!(!leaves.have(1, &segment, &table));
    }

    #[test]
    fn both_kinds_of_leaf_pass_in_any_order() {
        let (raw, table) = frames(&[2 * SEGMENT_LEN]);
        let segments: Vec<_> = raw.chunks(SEGMENT_LEN).collect();
        let first = shared(&KEY, segments[0], &blocks_of(&table, 0)).unwrap();
        let leaves = Leaves::new(vec![first, plain(segments[1]), plain(segments[2])], KEY);
        for i in [1, 0, 2, 0, 1, 1] {
            assert!(leaves.have(i as u64, segments[i], &table), "{i}");
        }
    }
}
