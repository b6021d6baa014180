//! An insertion shifts all later bytes of a file, so chunks at fixed offsets would all change. Content-defined chunking
//! cuts where a rolling hash says so, and unchanged content gets the same chunks again (`docs/dev/format.md` §4.2).
//!
//! The cuts must be exactly those of the `fastcdc` crate: other cuts would store all large files anew. That crate's
//! scan is one chain of dependent additions. But a cut depends only on the last 48 bytes, so this scan runs two chains
//! side by side and can resume anywhere.

use std::ops::Range;

use fastcdc::v2020::MASKS;

use crate::limits::{CHUNK_AVG, CHUNK_MAX, CHUNK_MIN};

/// The lengths of chunks, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct ChunkSizes {
    min: usize,
    avg: usize,
    max: usize,
    /// Normalisation 1: a cut is one bit harder before the average length, and one bit easier after it.
    hard: u64,
    easy: u64,
}

impl ChunkSizes {
    pub const OF_FILES: Self = Self::new(CHUNK_MIN, CHUNK_AVG, CHUNK_MAX);

    const fn new(min: usize, avg: usize, max: usize) -> Self {
        let hard = MASKS[avg.ilog2() as usize + 1];
        let easy = MASKS[avg.ilog2() as usize - 1];
        assert!((hard | easy) >> WINDOW == 0);
        Self { min, avg, max, hard, easy }
    }

    /// Between half and four times this average length, which is a power of two.
    pub(crate) const fn around(avg: usize) -> Self {
        Self::new(avg / 2, avg, avg * 4)
    }

    /// The sizes at an offset of a stream. A dump shifts and changes in many places, so its chunks are short. They grow
    /// in a long stream, because each backup lists all of them.
    pub fn of_stream(offset: u64) -> Self {
        match offset >> 30 {
            0..8 => const { Self::around(16 << 10) },
            8..64 => const { Self::around(128 << 10) },
            _ => Self::OF_FILES,
        }
    }
}

/// Each byte shifts the hash by one bit, so older bytes than these are above the masks.
const WINDOW: usize = 48;
/// Bytes that share one shift of the hash.
const STEP: usize = 4;
/// Bytes that each of the two chains scans at a time.
const LANE: usize = 4096;

const _: () = assert!(WINDOW + STEP <= 64);

/// Cuts with the zone's own gear table, so that chunk sizes tell an outsider nothing.
pub struct Chunker {
    /// The gear table, shifted left by 0, 1, 2 and 3 bits.
    gear: [[u64; 256]; STEP],
}

impl std::fmt::Debug for Chunker {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Chunker")
    }
}

impl Chunker {
    pub fn new(gear: &[u64; 256]) -> Self {
        Self { gear: std::array::from_fn(|shift| gear.map(|g| g << shift)) }
    }

    /// Length of the first chunk of `data`, or `None` if more data is needed to tell (never when `at_end`).
    ///
    /// `searched` is the length at which an earlier call for this chunk returned `None`, or 0.
    pub fn cut(&self, data: &[u8], searched: usize, at_end: bool) -> Option<usize> {
        self.cut_to(ChunkSizes::OF_FILES, data, searched, at_end)
    }

    /// Like [`Self::cut`], for chunks of any sizes.
    pub fn cut_to(&self, sizes: ChunkSizes, data: &[u8], searched: usize, at_end: bool) -> Option<usize> {
        let ChunkSizes { min, avg, max, hard, easy } = sizes;
        let len = data.len().min(max);
        // FastCDC tests bytes in pairs, and so never the last one of an odd length.
        let from = (searched & !1).max(min);
        let to = len & !1;
        if let Some(cut) = self.find(data, min, from..to.min(avg), hard) {
            return Some(cut);
        }
        if let Some(cut) = self.find(data, min, from.max(avg)..to, easy) {
            return Some(cut);
        }
        let must_end_here = len == max || (at_end && len > 0);
        if must_end_here { Some(len) } else { None }
    }

    /// The first position in the range whose hash has no bit of the mask.
    fn find(&self, data: &[u8], min: usize, range: Range<usize>, mask: u64) -> Option<usize> {
        range.clone().step_by(2 * LANE).find_map(|at| {
            let mut block = &data[at..range.end.min(at + 2 * LANE)];
            let mut hash = self.hash_before(data, min, at);
            if let [a, b] = block.as_chunks::<LANE>().0 {
                if block[1..] == block[..block.len() - 1] {
                    // In a run of one byte the hash stops changing. Disk images have long runs of zeros.
                    block = &block[..WINDOW];
                } else if !self.has_cut([a, b], [hash, self.hash_before(data, min, at + LANE)], mask) {
                    return None;
                }
            }
            let is_cut = |byte| {
                hash = self.roll(hash, byte);
                hash & mask == 0
            };
            block.iter().position(is_cut).map(|i| at + i)
        })
    }

    fn roll(&self, hash: u64, byte: &u8) -> u64 {
        (hash << 1).wrapping_add(self.gear[0][usize::from(*byte)])
    }

    fn hash_before(&self, data: &[u8], min: usize, at: usize) -> u64 {
        data[(at - WINDOW).max(min)..at].iter().fold(0, |hash, byte| self.roll(hash, byte))
    }

    /// The hot loop. It is not inlined, so that the hashes and the masks stay in registers.
    #[inline(never)]
    fn has_cut(&self, lanes: [&[u8; LANE]; 2], mut hashes: [u64; 2], mask: u64) -> bool {
        for step in 0..LANE / STEP {
            for lane in 0..2 {
                hashes[lane] <<= STEP;
                for i in 0..STEP {
                    let byte = lanes[lane][step * STEP + i];
                    let shift = STEP - 1 - i;
                    hashes[lane] = hashes[lane].wrapping_add(self.gear[shift][usize::from(byte)]);
                    if hashes[lane] & (mask << shift) == 0 {
                        return true;
                    }
                }
            }
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gear(seed: u8) -> [u64; 256] {
        std::array::from_fn(|i| {
            let h = blake3::hash(&[seed, i as u8]);
            u64::from_le_bytes(h.as_bytes()[..8].try_into().unwrap())
        })
    }

    fn cuts(c: &Chunker, data: &[u8]) -> Vec<usize> {
        let (mut out, mut at) = (Vec::new(), 0);
        while let Some(n) = c.cut(&data[at..], 0, true) {
            out.push(n);
            at += n;
        }
        out
    }

    fn noise(len: usize) -> Vec<u8> {
        let mut v = vec![0u8; len];
        blake3::Hasher::new().finalize_xof().fill(&mut v);
        v
    }

    #[test]
    fn chunks_have_their_sizes_and_survive_an_insertion() {
        let data = noise(40 << 20);
        let c = Chunker::new(&gear(1));
        let a = cuts(&c, &data);
        assert_eq!(a.iter().sum::<usize>(), data.len());
        assert!(a[..a.len() - 1].iter().all(|n| (CHUNK_MIN..=CHUNK_MAX).contains(n)));
        let mean = data.len() / a.len();
        assert!((800 << 10..1500 << 10).contains(&mean), "{mean}");
        let moved = [&data[..1000], b"inserted", &data[1000..]].concat();
        let b = cuts(&c, &moved);
        let common = a.iter().rev().zip(b.iter().rev()).take_while(|(x, y)| x == y).count();
        assert!(common + 4 >= a.len(), "{common} of {}", a.len());
        assert_ne!(cuts(&Chunker::new(&gear(2)), &data), a);
    }

    #[ignore = "slow"]
    #[test]
    fn cutting_does_not_depend_on_how_much_is_seen() {
        let data = noise(12 << 20);
        let c = Chunker::new(&gear(1));
        let whole = cuts(&c, &data);
        let mut at = 0;
        for n in whole {
            let rest = &data[at..];
            assert_eq!(c.cut(&rest[..rest.len().min(CHUNK_MAX)], 0, rest.len() <= CHUNK_MAX), Some(n));
            for seen in (CHUNK_MIN / 2..rest.len().min(CHUNK_MAX)).step_by(77_777).chain([n - 1, n, n + 1]) {
                let answer = c.cut(&rest[..seen.min(rest.len())], 0, false);
                assert!(answer.is_none() || answer == Some(n), "{seen}: {answer:?}, {n}");
                assert!(seen <= n + 1 || seen >= rest.len() || answer == Some(n), "{seen}: undecided, {n}");
            }
            at += n;
        }
    }

    /// Compares the first cut with the library's, with all data at once and with data that arrives in odd steps.
    fn first_cut(gear: &[u64; 256], data: &[u8]) -> usize {
        let (hard, easy, shifted) = (MASKS[21], MASKS[19], gear.map(|g| g << 1));
        let (min, avg, max) = (CHUNK_MIN, CHUNK_AVG, CHUNK_MAX);
        let (_, theirs) =
            fastcdc::v2020::cut_gear(data, min, avg, max, hard, easy, hard << 1, easy << 1, gear, &shifted);
        let chunker = Chunker::new(gear);
        for step in [data.len(), 100_001] {
            let ours = (0..data.len()).step_by(step).find_map(|searched| {
                let len = data.len().min(searched + step);
                chunker.cut(&data[..len], searched, len == data.len())
            });
            assert_eq!(ours, Some(theirs), "steps of {step}");
        }
        theirs
    }

    #[test]
    fn cuts_are_those_of_the_fastcdc_crate() {
        let mut data = noise(16 << 20);
        data[3_000_001..9_000_000].fill(0);
        // With the last table, zeros are cut as soon as they fill the window.
        let mut cuts_zeros = gear(3);
        cuts_zeros[0] = 0;
        for gear in [gear(1), gear(2), cuts_zeros] {
            let mut rest = &data[..];
            while !rest.is_empty() {
                rest = &rest[first_cut(&gear, rest)..];
            }
        }
    }

    #[test]
    fn a_cut_is_found_at_every_edge_of_the_scan() {
        let (gear, noise) = (gear(1), noise(16 << 20));
        let found =
            Chunker::new(&gear).find(&noise, CHUNK_MIN, CHUNK_MIN..noise.len(), ChunkSizes::OF_FILES.hard).unwrap();
        let trigger = &noise[found + 1 - WINDOW..=found];
        for edge in [CHUNK_MIN + WINDOW, CHUNK_MIN + LANE, CHUNK_MIN + 2 * LANE, 700_007, CHUNK_AVG, CHUNK_MAX] {
            for at in edge - STEP..=edge + STEP {
                let mut data = vec![0; edge + 4 * LANE];
                data[at + 1 - WINDOW..=at].copy_from_slice(trigger);
                let cut = first_cut(&gear, &data);
                assert!(cut == at || !(CHUNK_MIN + WINDOW..CHUNK_MAX).contains(&at), "{at}: {cut}");
                first_cut(&gear, &data[..=at]);
            }
        }
    }
}
