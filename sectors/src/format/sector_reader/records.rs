//! A damaged copy still has intact parts. So its *records* (each segment, the leaf table, the trailer) are read and
//! authenticated one by one, and a damaged record does not affect the others. Even a truncated copy can be read.

use std::sync::Arc;

use super::{SectorIn, SectorReadError};
use crate::crypto::{Secret32, TAG_LEN};
use crate::format::encryption::{Leaf, PieceHash, RecordKeys, SectorLayout, Trailer};
use crate::format::header::Header;
use crate::format::sector_writer::last_piece;
use crate::limits::{HEADER_LEN, SEGMENT_LEN};

/// The most missing bytes for which the last segment is searched. Each candidate length costs one decryption of that
/// segment.
const CUT_LEN_MAX: u64 = 2 * HEADER_LEN as u64;

/// Segments, leaf table and trailer of one copy.
pub struct SectorRecords {
    pub(super) input: Arc<dyn SectorIn>,
    pub(super) keys: RecordKeys,
    pub(super) layout: SectorLayout,
}

impl std::fmt::Debug for SectorRecords {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "SectorRecords({} segments)", self.layout.segments())
    }
}

impl SectorRecords {
    /// Opens a copy whose header, key and layout are known. Ignores its stored header and its current length.
    pub fn new(input: Arc<dyn SectorIn>, header: &Header, dek: &Secret32, layout: SectorLayout) -> Self {
        Self { input, keys: RecordKeys::derive(dek, header), layout }
    }

    /// Opens a copy whose trailer is destroyed or cut off, so that its original length is unknown. An intact last
    /// segment is found by trying each length. Otherwise the segments before it can still be read.
    pub fn without_end(input: Arc<dyn SectorIn>, header: &Header, dek: &Secret32) -> Result<Self, SectorReadError> {
        let len = input.len()?;
        let keys = RecordKeys::derive(dek, header);
        let mut plain = vec![0; SEGMENT_LEN];
        let mut sealed = Vec::new();
        let mut sealed_at = None;
        for layout in (len..=len.saturating_add(CUT_LEN_MAX)).filter_map(SectorLayout::of_file) {
            if layout.leaves_at() > len {
                break;
            }
            let last = layout.segments() - 1;
            let at = SectorLayout::segment_at(last);
            if sealed_at != Some(at) {
                sealed_at = Some(at);
                sealed = vec![0; (len - at).min((SEGMENT_LEN + TAG_LEN) as u64) as usize];
                input.read_at(&mut sealed, at)?;
            }
            let plain = &mut plain[..layout.segment_len(last)];
            if keys.open_segment(last as u32, true, &sealed[..plain.len() + TAG_LEN], plain).is_ok() {
                return Ok(Self { input, keys, layout });
            }
        }
        let whole = len.saturating_sub(HEADER_LEN as u64) / (SEGMENT_LEN + TAG_LEN) as u64;
        let layout = SectorLayout::of_raw((whole + 1) * SEGMENT_LEN as u64).ok_or(SectorReadError::Length(len))?;
        Ok(Self { input, keys, layout })
    }

    pub fn layout(&self) -> SectorLayout {
        self.layout
    }

    /// The root from which the keys of its stripes derive.
    pub fn audit_root(&self) -> &Secret32 {
        self.keys.audit_root()
    }

    /// Decrypts segment `i` into `out`, which must be exactly as long as the plaintext. `scratch` is a reusable buffer.
    pub fn segment(&self, i: u64, scratch: &mut Vec<u8>, out: &mut [u8]) -> Result<(), SectorReadError> {
        if i >= self.layout.segments() || out.len() != self.layout.segment_len(i) {
            return Err(SectorReadError::Range);
        }
        scratch.resize(out.len() + TAG_LEN, 0);
        self.input.read_at(scratch, SectorLayout::segment_at(i))?;
        self.keys.open_segment(i as u32, self.layout.is_last(i), scratch, out).map_err(|_| SectorReadError::Segment(i))
    }

    /// The leaf hashes. The caller must check them against the raw id.
    pub(super) fn leaves(&self) -> Result<Vec<Leaf>, SectorReadError> {
        let mut sealed = vec![0u8; self.layout.leaves_len()];
        self.input.read_at(&mut sealed, self.layout.leaves_at())?;
        self.keys.open_leaves(&sealed).map_err(|_| SectorReadError::LeafTable)
    }

    pub(super) fn last_piece(&self) -> Result<PieceHash, SectorReadError> {
        let sealed = self.sealed_end()?;
        let (leaves, trailer) = sealed.split_at(self.layout.leaves_len());
        Ok(last_piece(leaves, trailer))
    }

    pub(super) fn sealed_end(&self) -> Result<Vec<u8>, SectorReadError> {
        let mut sealed = vec![0u8; self.layout.leaves_len() + HEADER_LEN];
        self.input.read_at(&mut sealed, self.layout.leaves_at())?;
        let (leaves, trailer) = sealed.split_at(self.layout.leaves_len());
        self.keys.open_leaves(leaves).map_err(|_| SectorReadError::LeafTable)?;
        self.keys.open_trailer(trailer)?;
        Ok(sealed)
    }

    pub(super) fn trailer(&self) -> Result<Trailer, SectorReadError> {
        let mut sealed = vec![0u8; HEADER_LEN];
        self.input.read_at(&mut sealed, self.layout.trailer_at())?;
        Ok(self.keys.open_trailer(&sealed)?)
    }
}

/// Reads a record from one copy, and fails unless the record is intact.
pub type ReadRecords<'a> = dyn FnMut(&SectorRecords) -> Result<(), SectorReadError> + 'a;

/// The other copies of a sector. All hold the same raw bytes, so any intact record can replace a damaged one.
pub trait OtherCopies: Send + Sync {
    /// Tries `read` on each other copy until it succeeds. If it never does, returns `failed`, the error of the first
    /// copy.
    fn instead(&self, failed: SectorReadError, read: &mut ReadRecords<'_>) -> Result<(), SectorReadError>;
}
