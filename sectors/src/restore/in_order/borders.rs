//! Keeps the segments at the ends of a window's runs, so that the next windows need not fetch them again.
//!
//! One of them lies between two windows. A segment of patches serves many windows.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};

use crate::sector_reader::{Announced, SEGMENTS_AHEAD, SectorReadError, SectorReader};

/// The plaintext of a segment, once the first window that needs it has read it.
type Kept = Arc<Mutex<Option<Vec<u8>>>>;
/// The numbers of a sector and of a segment.
type Place = (u32, u64);

pub(super) struct Borders {
    /// The one that was asked for last is last.
    all: Mutex<VecDeque<(Place, Kept)>>,
    count_max: usize,
}

/// The segments of one sector that one window reads.
#[derive(Default)]
pub(super) struct Claim {
    kept: Vec<(u64, Kept)>,
    _ahead: Option<Announced>,
}

impl Borders {
    pub fn new(count_max: usize) -> Self {
        Self { all: Mutex::default(), count_max }
    }

    /// Whether there is room for a segment of each of so many sectors.
    pub fn can_keep(&self, sectors: usize) -> bool {
        sectors <= self.count_max
    }

    /// Announces those of these ascending segments that no other window fetches or has fetched. With `keeps`, their borders
    /// stay for later windows.
    pub fn claim(&self, reader: &SectorReader, sector: u32, segments: &[u64], keeps: bool) -> Claim {
        let (mut all, mut kept, mut new) =
            (self.all.lock().unwrap_or_else(PoisonError::into_inner), Vec::new(), Vec::new());
        for run in segments.chunk_by(|a, b| a + 1 == *b) {
            for (i, segment) in run.iter().copied().enumerate() {
                let known = all.iter().position(|(place, _)| *place == (sector, segment)).and_then(|at| all.remove(at));
                new.extend(known.is_none().then_some(segment));
                let is_border = keeps && (i == 0 || i + 1 == run.len());
                if let Some((place, bytes)) = known.or_else(|| is_border.then(|| ((sector, segment), Kept::default())))
                {
                    kept.push((segment, bytes.clone()));
                    all.push_back((place, bytes));
                }
            }
        }
        let oldest = all.len().saturating_sub(self.count_max);
        all.drain(..oldest);
        Claim { kept, _ahead: Some(reader.announce(new.into_iter(), SEGMENTS_AHEAD)) }
    }
}

impl Claim {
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
        match &mut *kept.lock().unwrap_or_else(PoisonError::into_inner) {
            Some(bytes) if bytes.len() == out.len() => out.copy_from_slice(bytes),
            none => {
                reader.read_segment(segment, scratch, out)?;
                *none = Some(out.to_vec());
            }
        }
        Ok(())
    }
}
