//! Windows do not end where segments do, so neighbouring windows would both fetch the segment between them from a
//! remote target. A segment full of patches is even needed by many windows.
//!
//! This is an LRU cache of the first and last segment of each run that a window reads. The first window that needs a
//! cached segment reads it under the entry's lock, and the others wait for that.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::format::sector_reader::{PrefetchGuard, SEGMENTS_AHEAD, SectorReadError, SectorReader};

/// The plaintext of a segment, once the first window that needs it has read it.
type Kept = Arc<Mutex<Option<Vec<u8>>>>;
/// The numbers of a sector and of a segment.
type Place = (u32, u64);

pub(super) struct BorderCache {
    /// The most recently used comes last.
    all: Mutex<VecDeque<(Place, Kept)>>,
    count_max: usize,
}

/// The segments of one sector that one window reads.
#[derive(Default)]
pub(super) struct SegmentClaim {
    kept: Vec<(u64, Kept)>,
    _ahead: Option<PrefetchGuard>,
}

impl BorderCache {
    pub fn new(count_max: usize) -> Self {
        Self { all: Mutex::default(), count_max }
    }

    /// Whether there is space for a segment of each of so many sectors.
    pub fn can_keep(&self, sectors: usize) -> bool {
        sectors <= self.count_max
    }

    /// Announces those of these ascending segments that are not in the cache. With `keeps`, the first and last of each
    /// run are cached for later windows.
    pub fn claim(&self, reader: &SectorReader, sector: u32, segments: &[u64], keeps: bool) -> SegmentClaim {
        let mut all = self.all.lock();
        let mut kept = Vec::new();
        let mut new = Vec::new();
        for run in segments.chunk_by(|a, b| a + 1 == *b) {
            for (i, segment) in run.iter().copied().enumerate() {
                let place = (sector, segment);
                let position = all.iter().position(|(cached, _)| *cached == place);
                let bytes: Kept = if let Some(at) = position
                    && let Some((_, bytes)) = all.remove(at)
                {
                    bytes
                } else {
                    new.push(segment);
                    let is_border = i == 0 || i + 1 == run.len();
                    if !keeps || !is_border {
                        continue;
                    }
                    Kept::default()
                };
                kept.push((segment, bytes.clone()));
                all.push_back((place, bytes));
            }
        }
        let oldest = all.len().saturating_sub(self.count_max);
        all.drain(..oldest);
        SegmentClaim { kept, _ahead: Some(reader.announce(new.into_iter(), SEGMENTS_AHEAD)) }
    }
}

impl SegmentClaim {
    pub fn read_segment(
        &self,
        reader: &SectorReader,
        segment: u64,
        scratch: &mut Vec<u8>,
        out: &mut [u8],
    ) -> Result<(), SectorReadError> {
        let Some((_, kept)) = self.kept.iter().find(|(of, _)| *of == segment) else {
            return reader.read_segment(segment, scratch, out);
        };
        match &mut *kept.lock() {
            Some(bytes) if bytes.len() == out.len() => out.copy_from_slice(bytes),
            none => {
                reader.read_segment(segment, scratch, out)?;
                *none = Some(out.to_vec());
            }
        }
        Ok(())
    }
}
