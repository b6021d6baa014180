//! The arithmetic of stripes that a node and a target share (`docs/dev/format.md` §3.4): which blocks a key selects,
//! and how their tags become an answer. `zoneward_sectors::stripes` derives the keys and computes the answers in
//! advance.

use crate::crypto::{Secret32, keyed_fingerprint};
use crate::ids::{CopyId, Digest};

/// Answers of one set.
pub const ROUNDS: u32 = 64;
pub const ANSWER_LEN: usize = 16;
/// Bytes read of each window.
pub const BLOCK_LEN: usize = 4096;
/// The most windows per challenge.
pub const PART_WINDOWS: u64 = 4096;

/// The answer to one key.
pub type StripeAnswer = [u8; ANSWER_LEN];

/// A range of a stored sector that is split into windows of `stride` bytes, the last one maybe shorter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StripeSpan {
    pub offset: u64,
    pub len: u64,
    pub stride: u64,
}

impl StripeSpan {
    pub fn windows(&self) -> u64 {
        self.len.div_ceil(self.stride.max(1))
    }

    /// Offset and length of its window `w`, which must be in it.
    pub fn window(&self, w: u64) -> (u64, u64) {
        (self.offset + w * self.stride, self.stride.min(self.len - w * self.stride))
    }
}

/// Offset and length of the block that this key selects in the window that begins at `offset`.
pub fn block_of(key: &Secret32, offset: u64, len: u64) -> (u64, usize) {
    let space = len.saturating_sub(BLOCK_LEN as u64);
    let drawn = keyed_fingerprint(&key.0, &offset.to_be_bytes());
    let [a, b, c, d, e, f, g, h, ..] = drawn;
    (u64::from_le_bytes([a, b, c, d, e, f, g, h]) % (space + 1), len.min(BLOCK_LEN as u64) as usize)
}

pub fn tag_of(key: &Secret32, block: &[u8]) -> [u8; 32] {
    keyed_fingerprint(&key.0, block)
}

/// The digest of consecutive windows, at most [`PART_WINDOWS`], from their tags: what a target answers.
#[derive(Debug)]
pub struct StripeDigest(Box<blake3::Hasher>);

impl StripeDigest {
    /// Begins with window number `first` of the sector.
    pub fn new(key: &Secret32, copy: CopyId, first: u64) -> Self {
        let mut hash = Box::new(blake3::Hasher::new_keyed(&key.0));
        hash.update(&copy.0).update(&first.to_be_bytes());
        Self(hash)
    }

    pub fn add(&mut self, tag: &[u8; 32]) {
        self.0.update(tag);
    }

    pub fn digest(&self) -> Digest {
        Digest(*self.0.finalize().as_bytes())
    }
}

/// The answer, from the number of windows and the digests of all parts in order.
pub fn answer_of(key: &Secret32, copy: CopyId, windows: u64, parts: &[Digest]) -> StripeAnswer {
    let mut hash = blake3::Hasher::new_keyed(&key.0);
    hash.update(&copy.0).update(&windows.to_be_bytes());
    for p in parts {
        hash.update(&p.0);
    }
    let mut out = [0; ANSWER_LEN];
    out.copy_from_slice(&hash.finalize().as_bytes()[..ANSWER_LEN]);
    out
}
