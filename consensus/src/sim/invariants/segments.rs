//! D5: over all history, each segment of each copy had only one plaintext. So its key and nonce sealed only one thing.
//!
//! This module also simulates the targets. They keep everything that uploaders send, and cannot refuse an old holder,
//! just like real ones.

use std::collections::{BTreeMap, BTreeSet};

use zoneward_base::ids::{CopyId, Digest};

use crate::sim::eyes::Found;

/// Number of segments in each copy.
pub const SEGMENTS: u32 = 3;

#[derive(Default)]
pub struct Segments {
    /// The plaintext of each segment, even of removed ones.
    ever: BTreeMap<(CopyId, u32), Digest>,
    /// Number of segments that each copy has so far.
    there: BTreeMap<CopyId, u32>,
    sealed: BTreeSet<CopyId>,
}

impl Segments {
    /// Records that an uploader writes a segment with this plaintext.
    pub fn write(&mut self, copy: CopyId, segment: u32, plain: Digest, found: &mut Found) {
        let first = *self.ever.entry((copy, segment)).or_insert(plain);
        found.demand(first == plain, "D5", || format!("segment {segment} of the copy {copy} has two plaintexts"));
        let there = self.there.entry(copy).or_default();
        *there = (*there).max(segment + 1);
    }

    /// Number of segments that a copy has.
    pub fn len(&self, copy: CopyId) -> u32 {
        self.there.get(&copy).copied().unwrap_or(0)
    }

    /// Seals a copy if it has all segments.
    pub fn seal(&mut self, copy: CopyId) -> bool {
        let whole = self.len(copy) == SEGMENTS;
        if whole {
            self.sealed.insert(copy);
        }
        whole
    }

    pub fn is_sealed(&self, copy: CopyId) -> bool {
        self.sealed.contains(&copy)
    }

    pub fn remove(&mut self, copy: CopyId) {
        self.there.remove(&copy);
        self.sealed.remove(&copy);
    }

    /// Number of different segments that were written so far.
    pub fn written(&self) -> u64 {
        self.ever.len() as u64
    }
}
