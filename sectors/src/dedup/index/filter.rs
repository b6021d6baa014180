//! Most chunks of a large backup are new, and each miss would read every run. This Bloom filter of fixed size answers
//! most misses from memory.

/// 16 MiB. A fuller filter only lets more lookups through.
const WORDS: usize = 2 << 20;

pub(super) struct BloomFilter(Vec<u64>);

/// A word and five bits of it. Fingerprints are uniform already, and sorted ones visit the words in order.
fn position(fp: &[u8; 32]) -> (usize, u64) {
    let word = (super::run::key(fp) >> (u64::BITS - WORDS.ilog2())) as usize;
    (word, fp[8..13].iter().fold(0, |bits, byte| bits | 1 << (byte % 64)))
}

impl BloomFilter {
    pub fn new() -> Self {
        Self(vec![0; WORDS])
    }

    pub fn insert(&mut self, fp: &[u8; 32]) {
        let (word, bits) = position(fp);
        self.0[word] |= bits;
    }

    pub fn may_hold(&self, fp: &[u8; 32]) -> bool {
        let (word, bits) = position(fp);
        self.0[word] & bits == bits
    }
}
