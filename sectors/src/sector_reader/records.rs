//! Reads the records of one copy one by one. A damaged record does not affect the others.

use std::sync::Arc;

use super::{SectorIn, SectorReadError};
use crate::crypto::{Secret32, TAG_LEN};
use crate::header::Header;
use crate::limits::{HEADER_LEN, SEGMENT_LEN};
use crate::sector_writer::last_piece;
use crate::stream::{Layout, Leaf, Piece, RecordKeys, Trailer};

/// Missing bytes of an end up to which the last segment is looked for. Each costs one decryption of that segment.
const CUT_LEN_MAX: u64 = 2 * HEADER_LEN as u64;

/// Segments, leaf table and trailer of one copy.
pub struct Records {
    pub(super) input: Arc<dyn SectorIn>,
    pub(super) keys: RecordKeys,
    pub(super) layout: Layout,
}

impl std::fmt::Debug for Records {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Records({} segments)", self.layout.segments())
    }
}

impl Records {
    /// Opens a copy whose header, key and layout are known. Ignores its stored header and its current length.
    pub fn new(input: Arc<dyn SectorIn>, header: &Header, dek: &Secret32, layout: Layout) -> Self {
        Self { input, keys: RecordKeys::derive(dek, header), layout }
    }

    /// Opens a copy whose trailer is destroyed or cut off, so that nothing tells its length. If the last segment is whole, it
    /// is found by trying. Otherwise all segments before it can still be read.
    pub fn without_end(input: Arc<dyn SectorIn>, header: &Header, dek: &Secret32) -> Result<Self, SectorReadError> {
        let len = input.len()?;
        let keys = RecordKeys::derive(dek, header);
        let mut plain = vec![0; SEGMENT_LEN];
        let mut sealed = Vec::new();
        let mut sealed_at = None;
        for layout in (len..=len.saturating_add(CUT_LEN_MAX)).filter_map(Layout::of_file) {
            if layout.leaves_at() > len {
                break;
            }
            let last = layout.segments() - 1;
            let at = Layout::segment_at(last);
            if sealed_at.replace(at) != Some(at) {
                sealed = vec![0; (len - at).min((SEGMENT_LEN + TAG_LEN) as u64) as usize];
                input.read_at(&mut sealed, at)?;
            }
            let plain = &mut plain[..layout.segment_len(last)];
            if keys.open_segment(last as u32, true, &sealed[..plain.len() + TAG_LEN], plain).is_ok() {
                return Ok(Self { input, keys, layout });
            }
        }
        let whole = len.saturating_sub(HEADER_LEN as u64) / (SEGMENT_LEN + TAG_LEN) as u64;
        let layout = Layout::of_raw((whole + 1) * SEGMENT_LEN as u64).ok_or(SectorReadError::Length(len))?;
        Ok(Self { input, keys, layout })
    }

    pub fn layout(&self) -> Layout {
        self.layout
    }

    /// The root from which the keys of its stripes derive.
    pub fn audit_root(&self) -> &Secret32 {
        self.keys.audit_root()
    }

    /// Opens segment `i` into `out`, which must be exactly as long as the segment's plaintext. `scratch` is reused room.
    pub fn segment(&self, i: u64, scratch: &mut Vec<u8>, out: &mut [u8]) -> Result<(), SectorReadError> {
        if i >= self.layout.segments() || out.len() != self.layout.segment_len(i) {
            return Err(SectorReadError::Range);
        }
        scratch.resize(out.len() + TAG_LEN, 0);
        self.input.read_at(scratch, Layout::segment_at(i))?;
        self.keys.open_segment(i as u32, self.layout.is_last(i), scratch, out).map_err(|_| SectorReadError::Segment(i))
    }

    /// The leaf hashes. Whoever knows the raw id compares them with it.
    pub(super) fn leaves(&self) -> Result<Vec<Leaf>, SectorReadError> {
        let mut sealed = vec![0u8; self.layout.leaves_len()];
        self.input.read_at(&mut sealed, self.layout.leaves_at())?;
        self.keys.open_leaves(&sealed).map_err(|_| SectorReadError::LeafTable)
    }

    pub(super) fn last_piece(&self) -> Result<Piece, SectorReadError> {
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

/// Reads something of a copy. It is an error unless that is right.
pub type ReadRecords<'a> = dyn FnMut(&Records) -> Result<(), SectorReadError> + 'a;

/// The other copies of a sector: each holds the same raw bytes, so what one has right stands for what another has not.
pub trait OtherCopies: Send + Sync {
    /// Reads from the others, one after another, until one has it right. If none has, `failed` comes back: what was wrong
    /// with the copy that was read first.
    fn instead(&self, failed: SectorReadError, read: &mut ReadRecords<'_>) -> Result<(), SectorReadError>;
}
