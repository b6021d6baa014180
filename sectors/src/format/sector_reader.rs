//! Reads any range of one backup sector: its raw bytes, or its tar stream. The target is untrusted, and any part of a
//! copy may be damaged.
//!
//! Each segment is decrypted and authenticated alone, and the seek table maps tar offsets to frames, so a read fetches
//! only the segments that it needs. With [`OtherCopies`], a damaged record is taken from another copy. No byte of
//! content is returned unless its segment has authenticated. Errors must tell damage from a target that is merely
//! unreachable ([`SectorReadError::is_damage`]).

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use parking_lot::Mutex;
use zoneward_base::message::messages;

use crate::crypto::Secret32;
use crate::format::encryption::{Leaf, PieceHash, SectorLayout, Trailer, TrailerError, raw_id};
use crate::format::frames::{FrameError, FrameReader, SeekTable};
use crate::format::header::{Header, HeaderError};
use crate::format::leaves::{self, Leaves};
use crate::format::stripes::Stripes;
use crate::ids::{Digest, SectorId};
use crate::limits::{HEADER_LEN, INDEX_LEN_MAX, SEGMENT_LEN};

mod prefetch;
mod records;
mod reuse;
mod walk;

pub use prefetch::{PrefetchGuard, SEGMENTS_AHEAD};
pub use records::{OtherCopies, ReadRecords, SectorRecords};
pub use reuse::RawBuffer;

/// Where a sector's bytes come from.
pub trait SectorIn: Send + Sync {
    /// Bytes of the whole backup sector.
    fn len(&self) -> io::Result<u64>;
    /// Fills `buf` from `offset`; a shorter file is an error.
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()>;
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
    /// Whether each read costs a round trip.
    fn is_distant(&self) -> bool {
        false
    }
    /// Names the reads that follow, sorted by offset. Up to `window` of them may be fetched ahead.
    fn announce(&self, _reads: &mut dyn Iterator<Item = Range<u64>>, _window: usize) -> PrefetchGuard {
        None
    }
}

#[messages]
#[derive(Debug, thiserror::Error)]
pub enum SectorReadError {
    #[error("reading from the target failed")]
    Io(#[from] io::Error),
    #[error(transparent)]
    Header(#[from] HeaderError),
    #[error(transparent)]
    Trailer(#[from] TrailerError),
    #[error("the file's length ({0} bytes) is not valid for a sector: it was truncated or extended")]
    Length(u64),
    #[error("segment {0} is damaged: it failed authentication")]
    Segment(u64),
    #[error("segment {0} does not match its leaf hash")]
    Leaf(u64),
    #[error("the leaf table is damaged")]
    LeafTable,
    #[error("its key cannot be decrypted with the zone's secret")]
    Key,
    #[error(
        "its source is write-only, so the zone no longer has its key: only the owner key can decrypt it \
         (--with-owner-key)"
    )]
    OwnerOnly,
    #[error("piece {0} of its stored data differs from what was written")]
    Piece(u64),
    #[error("its stored data differs from what was written")]
    Stored,
    #[error("this is not the requested sector: {0}")]
    Other(&'static str),
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error("the stored content does not match its fingerprint")]
    Fingerprint,
    #[error("a range is outside the sector")]
    Range,
}

impl SectorReadError {
    pub fn is_owner_only(&self) -> bool {
        matches!(self, Self::OwnerOnly)
    }

    /// True if the target's bytes are wrong or gone, not merely unreachable.
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Io(e) => matches!(e.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::NotFound),
            Self::OwnerOnly => false,
            _ => true,
        }
    }
}

/// The values that a sector must have, from the state or a request.
#[derive(Clone, Debug, Default)]
pub struct ExpectedSector {
    pub sector: Option<SectorId>,
    pub raw_id: Option<Digest>,
    pub header_hash: Option<Digest>,
}

/// Reads the header of a sector; nothing of it is verified yet.
pub fn read_header(input: &dyn SectorIn) -> Result<Header, SectorReadError> {
    let mut bytes = vec![0u8; HEADER_LEN];
    input.read_at(&mut bytes, 0)?;
    Ok(Header::parse(&bytes)?)
}

/// An opened backup sector. It reads one copy, and falls back to the others if it was given any.
pub struct SectorReader {
    own: Arc<SectorRecords>,
    others: Option<Arc<dyn OtherCopies>>,
    trailer: Trailer,
    /// The trailer was read from a copy. If `false`, it is damaged in all, and values from the caller stand in.
    is_sealed: bool,
    table: Arc<SeekTable>,
    /// The plain leaves of the segments that the table was read from.
    table_leaves: Vec<Leaf>,
    /// Each segment must match its leaf hash too.
    leaves: Option<Leaves>,
    /// Segments that are damaged in every copy. They are not fetched again.
    gone: Mutex<BTreeSet<u64>>,
}

impl std::fmt::Debug for SectorReader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "SectorReader({})", self.trailer.sector)
    }
}

impl SectorReader {
    /// Opens a sector whose header was read and whose data key is known. Checks the signature and its chain, the key
    /// commitment, the trailer and the seek table.
    pub fn open(
        input: Arc<dyn SectorIn>,
        header: &Header,
        owner_sign_public: &[u8; 32],
        dek: &Secret32,
        expected: &ExpectedSector,
    ) -> Result<Self, SectorReadError> {
        header.verify(owner_sign_public)?;
        if let Some(header_hash) = expected.header_hash
            && header_hash != header.hash()
        {
            return Err(SectorReadError::Other("its header differs from the one originally created"));
        }
        header.check_commitment(dek)?;
        let len = input.len()?;
        let layout = SectorLayout::of_file(len).ok_or(SectorReadError::Length(len))?;
        if layout.raw_len() > 1 << header.core().class_log2 {
            return Err(SectorReadError::Length(len));
        }
        let own = SectorRecords::new(input, header, dek, layout);
        let trailer = own.trailer()?;
        if trailer.raw_len != layout.raw_len() {
            return Err(SectorReadError::Length(len));
        }
        if let Some(sector) = expected.sector
            && sector != trailer.sector
        {
            return Err(SectorReadError::Other("its trailer identifies a different sector"));
        }
        if let Some(id) = expected.raw_id
            && id != trailer.raw_id
        {
            return Err(SectorReadError::Other("its trailer has a different raw id"));
        }
        let mut reader = Self::of(Arc::new(own), None, trailer);
        reader.read_table()?;
        Ok(reader)
    }

    /// Opens a sector of which no copy opens by itself. Records that are damaged in `own` come from `others`.
    ///
    /// `known` stands in for a trailer that is damaged in every copy. A lost seek table is rebuilt from the frames,
    /// which reads the whole sector.
    pub fn join(own: SectorRecords, others: Arc<dyn OtherCopies>, known: Trailer) -> Result<Self, SectorReadError> {
        let mut reader = Self::of(Arc::new(own), Some(others), known);
        let mut sealed = None;
        let read = reader.read_of_any(&mut |copy| {
            let found = copy.trailer()?;
            let known = &reader.trailer;
            if (found.sector, found.raw_id, found.raw_len) != (known.sector, known.raw_id, known.raw_len) {
                return Err(SectorReadError::Other("its trailer identifies a different sector"));
            }
            sealed = Some(found);
            Ok(())
        });
        reader.is_sealed = read.is_ok();
        if let Some(trailer) = sealed {
            reader.trailer = trailer;
        }
        match reader.read_table() {
            Err(e) if e.is_damage() => {
                let rebuilt = walk::frames(&reader);
                if rebuilt.frames() == 0 {
                    return Err(e);
                }
                reader.table = Arc::new(rebuilt);
            }
            read => read?,
        }
        Ok(reader)
    }

    /// Opens a sector that this process has sealed itself.
    pub(crate) fn trusted(own: SectorRecords, trailer: Trailer) -> Result<Self, SectorReadError> {
        let mut reader = Self::of(Arc::new(own), None, trailer);
        reader.read_table()?;
        Ok(reader)
    }

    fn of(own: Arc<SectorRecords>, others: Option<Arc<dyn OtherCopies>>, trailer: Trailer) -> Self {
        let table = Arc::new(SeekTable::new());
        Self {
            own,
            others,
            trailer,
            is_sealed: true,
            table,
            table_leaves: Vec::new(),
            leaves: None,
            gone: Mutex::default(),
        }
    }

    /// Adds the other copies as a fallback for damaged records.
    pub fn with_others(self, others: Arc<dyn OtherCopies>) -> Self {
        Self { others: Some(others), ..self }
    }

    /// A reader of this sector that also checks each segment against its leaf hash, not only its tag.
    pub fn comparing(&self, fingerprint_key: &[u8; 32]) -> Result<Self, SectorReadError> {
        self.comparing_with(self.leaves()?, fingerprint_key)
    }

    /// The same for zone metadata, whose leaves are plain and need no key. A damaged leaf table must not stop a
    /// recovery, so the leaves then come from the segments, and are checked against the raw id.
    pub fn comparing_plain(&self) -> Result<Self, SectorReadError> {
        let leaves = match self.leaves() {
            Ok(leaves) => leaves,
            Err(e) => {
                let computed = self.compute_plain_leaves()?;
                if raw_id(&computed) != self.trailer.raw_id {
                    return Err(e);
                }
                computed
            }
        };
        self.comparing_with(leaves, &[0; 32])
    }

    fn compute_plain_leaves(&self) -> Result<Vec<Leaf>, SectorReadError> {
        let mut buffer = RawBuffer::default();
        let len = self.layout().raw_len();
        let mut computed = Vec::new();
        for at in (0..len).step_by(SEGMENT_LEN) {
            let segment = self.read_raw_into(at..len.min(at + SEGMENT_LEN as u64), &mut buffer)?;
            computed.push(leaves::plain(segment));
        }
        Ok(computed)
    }

    fn comparing_with(&self, leaves: Vec<Leaf>, fingerprint_key: &[u8; 32]) -> Result<Self, SectorReadError> {
        let mut reader = Self::of(self.own.clone(), self.others.clone(), self.trailer.clone());
        let is_forged = !leaves.ends_with(&self.table_leaves);
        reader.leaves = Some(Leaves::new(leaves, *fingerprint_key));
        reader.is_sealed = self.is_sealed;
        reader.table = self.table.clone();
        // A forged seek table would make intact segments of all copies fail, so it is read again, now checked against
        // the leaves. If no copy has a better one, those segments do fail.
        if is_forged
            && let Err(e) = reader.read_table()
            && !e.is_damage()
        {
            return Err(e);
        }
        Ok(reader)
    }

    pub fn compares(&self) -> bool {
        self.leaves.is_some()
    }

    fn read_table(&mut self) -> Result<(), SectorReadError> {
        let (at, len) = self.trailer.seek_table;
        if len > SeekTable::encoded_len(crate::limits::FRAMES_MAX as usize) {
            return Err(SectorReadError::Range);
        }
        let before = at % SEGMENT_LEN as u64;
        let mut buffer = RawBuffer::default();
        let segments = self.read_raw_into(at - before..at.saturating_add(len), &mut buffer)?;
        let table = SeekTable::parse(&segments[before as usize..], at)?;
        if table.end().1 != self.trailer.tar_len {
            return Err(FrameError::SeekTable("its end does not match the end of the tar").into());
        }
        self.table = Arc::new(table);
        self.table_leaves = segments.chunks(SEGMENT_LEN).map(leaves::plain).collect();
        Ok(())
    }

    pub fn trailer(&self) -> &Trailer {
        &self.trailer
    }

    /// The trailer as it was sealed, which every further copy gets.
    pub fn sealed_trailer(&self) -> Result<&Trailer, SectorReadError> {
        if self.is_sealed { Ok(&self.trailer) } else { Err(TrailerError::NotAuthentic.into()) }
    }

    pub fn layout(&self) -> SectorLayout {
        self.own.layout
    }

    pub fn table(&self) -> &SeekTable {
        &self.table
    }

    /// Runs `read` on this copy, and on the others if that fails.
    fn read_of_any(&self, read: &mut ReadRecords<'_>) -> Result<(), SectorReadError> {
        match (read(&self.own), &self.others) {
            (Err(e), Some(others)) => others.instead(e, read),
            (done, _) => done,
        }
    }

    /// Decrypts segment `i` into `out`, which must be exactly as long as the plaintext. `scratch` is a reusable buffer.
    pub fn read_segment(&self, i: u64, scratch: &mut Vec<u8>, out: &mut [u8]) -> Result<(), SectorReadError> {
        if i >= self.own.layout.segments() || out.len() != self.own.layout.segment_len(i) {
            return Err(SectorReadError::Range);
        }
        let gone = || self.gone.lock();
        if gone().contains(&i) {
            return Err(SectorReadError::Segment(i));
        }
        let done = self.read_of_any(&mut |copy| {
            copy.segment(i, scratch, out)?;
            match &self.leaves {
                Some(leaves) if !leaves.have(i, out, &self.table) => Err(SectorReadError::Leaf(i)),
                _ => Ok(()),
            }
        });
        // Without other copies the failure is not cached, because the one copy may have been replaced by the next read.
        let is_damaged = matches!(done, Err(SectorReadError::Segment(_) | SectorReadError::Leaf(_)));
        if is_damaged && self.others.is_some() {
            gone().insert(i);
        }
        done
    }

    /// The root from which the keys of its stripes derive.
    pub fn audit_root(&self) -> &Secret32 {
        self.own.keys.audit_root()
    }

    /// The hash of this copy's leaf table and trailer as they are stored. Both must authenticate.
    pub fn last_piece(&self) -> Result<PieceHash, SectorReadError> {
        self.own.last_piece()
    }

    /// This copy's leaf table and trailer as they are stored. Both must authenticate.
    pub fn sealed_end(&self) -> Result<Vec<u8>, SectorReadError> {
        self.own.sealed_end()
    }

    /// Feeds the header to `stripes`.
    pub fn pass_header(&self, stripes: &Stripes) -> Result<(), SectorReadError> {
        self.pass(stripes, 0, HEADER_LEN)
    }

    /// Feeds the leaf table and the trailer to `stripes`. With the header and all segments, that is the whole copy.
    pub fn pass_tables(&self, stripes: &Stripes) -> Result<(), SectorReadError> {
        let layout = self.layout();
        self.pass(stripes, layout.leaves_at(), layout.leaves_len())?;
        self.pass(stripes, layout.trailer_at(), HEADER_LEN)
    }

    fn pass(&self, stripes: &Stripes, at: u64, len: usize) -> Result<(), SectorReadError> {
        let mut sealed = vec![0; len];
        self.own.input.read_at(&mut sealed, at)?;
        stripes.pass(at, &sealed);
        Ok(())
    }

    /// Any range of the raw sector.
    pub fn read_raw(&self, range: Range<u64>) -> Result<Vec<u8>, SectorReadError> {
        self.read_raw_into(range, &mut RawBuffer::default()).map(<[u8]>::to_vec)
    }

    /// Frame `i` of the tar stream, decompressed.
    pub fn read_frame(&self, i: usize, frames: &mut FrameReader) -> Result<Vec<u8>, SectorReadError> {
        self.read_frame_with(i, frames, &mut RawBuffer::default())
    }

    fn read_frame_with(
        &self,
        i: usize,
        frames: &mut FrameReader,
        buffer: &mut RawBuffer,
    ) -> Result<Vec<u8>, SectorReadError> {
        let (raw, tar) = self.table.frame(i).ok_or(SectorReadError::Range)?;
        let bytes = self.read_raw_into(raw, buffer)?;
        let mut out = vec![0u8; (tar.end - tar.start) as usize];
        frames.read(bytes, &mut out)?;
        Ok(out)
    }

    /// A range of the tar stream, at most `limit` bytes.
    pub fn read_tar(&self, offset: u64, len: u64, limit: u64) -> Result<Vec<u8>, SectorReadError> {
        let end = offset.checked_add(len).ok_or(SectorReadError::Range)?;
        if end > self.trailer.tar_len || len > limit {
            return Err(SectorReadError::Range);
        }
        let mut out = Vec::with_capacity(len as usize);
        let mut frames = FrameReader::new()?;
        let _ahead = self.announce_frames(offset..end);
        let mut buffer = RawBuffer::default();
        let mut at = offset;
        while at < end {
            let i = self.table.find(at).ok_or(SectorReadError::Range)?;
            let (_, tar) = self.table.frame(i).ok_or(SectorReadError::Range)?;
            let frame = self.read_frame_with(i, &mut frames, &mut buffer)?;
            let stop = end.min(tar.end);
            out.extend_from_slice(&frame[(at - tar.start) as usize..(stop - tar.start) as usize]);
            at = stop;
        }
        Ok(out)
    }

    pub fn index_json(&self) -> Result<Vec<u8>, SectorReadError> {
        let (offset, len) = self.trailer.index;
        self.read_tar(offset, len, INDEX_LEN_MAX)
    }

    /// The leaf hashes, checked against the raw id.
    pub fn leaves(&self) -> Result<Vec<Leaf>, SectorReadError> {
        if let Some(leaves) = &self.leaves {
            return Ok(leaves.all.clone());
        }
        let mut right = Vec::new();
        self.read_of_any(&mut |copy| {
            let leaves = copy.leaves()?;
            if leaves.len() as u64 != self.layout().segments() || raw_id(&leaves) != self.trailer.raw_id {
                return Err(SectorReadError::LeafTable);
            }
            right = leaves;
            Ok(())
        })?;
        Ok(right)
    }
}
