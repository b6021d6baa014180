//! Each read from a remote target costs a round trip. So a reader announces the segments that it will read, and the
//! input may prefetch them. An announcement is only a hint: reads must work without it.

use std::ops::Range;

use super::{SectorReader, SectorRecords};
use crate::limits::SEGMENT_LEN;

/// Segments that are fetched ahead of one pass through a sector.
pub const SEGMENTS_AHEAD: usize = 16;

/// Fetching goes on until this is dropped.
pub type PrefetchGuard = Option<Box<dyn Send + Sync>>;

impl SectorRecords {
    /// Announces that these segments will be read, in this order.
    #[must_use]
    pub fn announce(&self, segments: impl Iterator<Item = u64>, window: usize) -> PrefetchGuard {
        // The first piece is the header.
        self.input.announce(&mut segments.map(|i| self.layout.piece(i + 1)), window)
    }
}

impl SectorReader {
    /// Whether each read costs a round trip.
    pub fn is_distant(&self) -> bool {
        self.own.input.is_distant()
    }

    /// Announces that these segments will be read, in this order.
    #[must_use]
    pub fn announce(&self, segments: impl Iterator<Item = u64>, window: usize) -> PrefetchGuard {
        self.own.announce(segments, window)
    }

    /// The segments that hold the frames of a range of the tar stream.
    pub(crate) fn segments_of(&self, tar: Range<u64>) -> Range<u64> {
        let raw = |at| Some(self.table.frame(self.table.find(at)?)?.0);
        let Some(first) = raw(tar.start) else { return 0..0 };
        let Some(last) = raw(tar.end.saturating_sub(1)) else { return 0..0 };
        first.start / SEGMENT_LEN as u64..last.end.div_ceil(SEGMENT_LEN as u64)
    }

    /// Announces that a range of the tar stream will be read frame by frame.
    pub(super) fn announce_frames(&self, tar: Range<u64>) -> PrefetchGuard {
        let segments = self.segments_of(tar);
        if segments.end <= segments.start + 1 {
            return None;
        }
        self.announce(segments, SEGMENTS_AHEAD)
    }
}
