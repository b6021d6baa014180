//! Checks that a target still has a sector, without a download. The target hashes blocks that a key picks, and sends
//! only the digest.

use serde::{Deserialize, Serialize};
use zoneward_base::crypto::Secret32;
use zoneward_base::ids::{CopyId, Digest};
use zoneward_base::stripes::{BLOCK_LEN, PART_WINDOWS, StripeDigest, StripeSpan, block_of, tag_of};

use super::TargetReader;
use crate::errors::TargetError;
use crate::limits::PROOF_SPANS_MAX;

/// A challenge: some windows of a sealed sector, and the key that says which block of each is wanted.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Challenge {
    /// 32 bytes in hex, sent once.
    key: Digest,
    /// Offset, length and stride of each span of windows, in order.
    spans: Vec<(u64, u64, u64)>,
    /// The first window that is asked for, counted over all spans, and how many.
    first: u64,
    count: u64,
}

impl std::fmt::Debug for Challenge {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Challenge({} windows from {})", self.count, self.first)
    }
}

impl Challenge {
    /// Asks for `count` windows from number `first` on.
    pub fn new(key: &Secret32, spans: &[StripeSpan], first: u64, count: u64) -> Self {
        let spans = spans.iter().map(|s| (s.offset, s.len, s.stride)).collect();
        Self { key: Digest(key.0), spans, first, count }
    }

    /// The right answer: the digest of these windows over the bytes of the sector.
    pub fn answer(&self, copy: CopyId, sector: &dyn TargetReader) -> Result<Digest, TargetError> {
        let key = Secret32(self.key.0);
        let mut part = StripeDigest::new(&key, copy, self.first);
        let mut block = [0; BLOCK_LEN];
        let mut skip = self.first;
        let mut left = self.count;
        for (offset, len, stride) in &self.spans {
            let span = StripeSpan { offset: *offset, len: *len, stride: *stride };
            let windows = span.windows();
            for w in skip.min(windows)..windows.min(skip.saturating_add(left)) {
                let (at, len) = span.window(w);
                let (within, n) = block_of(&key, at, len);
                let block = block.get_mut(..n).unwrap_or_default();
                sector.read_at(block, at + within)?;
                part.add(&tag_of(&key, block));
                left -= 1;
            }
            skip = skip.saturating_sub(windows);
        }
        Ok(part.digest())
    }

    /// Bytes that are read for it at most.
    pub(crate) fn bytes(&self) -> u64 {
        self.count.saturating_mul(BLOCK_LEN as u64)
    }

    /// Whether a server has to answer it: windows that exist, and not more than the limits.
    pub(crate) fn fits(&self) -> bool {
        let windows = self.spans.iter().try_fold(0u64, |sum, &(offset, len, stride)| {
            if len == 0 || stride == 0 {
                return None;
            }
            offset.checked_add(len)?;
            sum.checked_add(len.div_ceil(stride))
        });
        let end = self.first.checked_add(self.count);
        let asked = 1..=PART_WINDOWS;
        self.spans.len() <= PROOF_SPANS_MAX && asked.contains(&self.count) && end.is_some_and(|e| windows >= Some(e))
    }
}
