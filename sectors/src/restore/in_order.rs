//! Some users of a stored file need its bytes in order, such as a download or a database load. But its extents may be
//! scattered over many sectors, and a remote read costs a round trip.
//!
//! So the file is cut into windows, and several threads read windows ahead, within a memory limit. A window is read in
//! stored order, so a frame with many short extents is decompressed once. Only bytes that match their fingerprint are
//! handed out, and nothing follows a failure.
//!
//! Patches may be in more sectors than [`BorderCache`] can cache segments of. Each window would then fetch them again,
//! however short it is. So in that case one long window takes the memory of all others and of the cache.

mod borders;

use std::collections::{BTreeSet, HashSet, VecDeque};
use std::io;
use std::ops::{Deref, Range};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

use crossbeam_channel::{Receiver, Sender, unbounded};
use zoneward_base::message::Text;

use self::borders::{BorderCache, SegmentClaim};
use super::window::open_all;
use super::{NoReadableCopy, OpenSectors};
use crate::crypto::keyed_fingerprint;
use crate::format::frames::FrameReader;
use crate::format::sector_reader::{RawBuffer, SectorReadError, SectorReader};
use crate::limits::SEGMENT_LEN;
use crate::tree::entry::Extent;
use crate::tree::extents::{Extents, ExtentsIter};

/// Bytes of a piece for each sector that its window needs, because each sector costs at least one segment.
const WINDOW_LEN: u64 = 4 << 20;
const WINDOW_LEN_MAX: u64 = 16 << 20;
/// Windows that are read at once from a local target. More would only take memory.
const NEAR_WINDOWS: usize = 3;
/// Sectors of which a window fetches segments at the same time.
const SECTORS_AT_ONCE: usize = 8;

/// The pieces of a window up to the first unreadable extent, that extent's error, and the buffers for reuse.
type ReadWindow = (Vec<Vec<u8>>, Option<NoReadableCopy>, ReadBuffers);

/// The pieces of a file. Each extent is compared with its fingerprint before it is handed out.
pub struct SequentialFileReader {
    source: Arc<ContentSupply>,
    /// The extents that no window has yet. The first may be the rest of a long hole.
    next: Option<io::Result<Extent>>,
    later: ExtentsIter<Extents>,
    /// The windows that are being read, and their lengths.
    windows: VecDeque<(JoinHandle<ReadWindow>, u64)>,
    ahead: u64,
    /// The pieces that are read, and the failure that comes after them.
    ready: VecDeque<Vec<u8>>,
    failure: Option<NoReadableCopy>,
    /// Buffers are used again, because new pages cost more than decrypting does.
    spare_buffers: Vec<ReadBuffers>,
    dropped: (Sender<Vec<u8>>, Receiver<Vec<u8>>),
}

struct ContentSupply {
    sectors: Arc<dyn OpenSectors + Send>,
    key: [u8; 32],
    /// One of the sectors so far is remote.
    is_distant: AtomicBool,
    borders: BorderCache,
}

impl ContentSupply {
    /// Prepares the reads from one sector. A local sector needs no cache: a segment at a window's border is read again.
    fn claim(&self, reader: Option<&SectorReader>, all: &[Stretch], is_scattered: bool) -> SegmentClaim {
        let Some(reader) = reader else { return SegmentClaim::default() };
        if !reader.is_distant() {
            return SegmentClaim::default();
        }
        self.is_distant.store(true, Ordering::Relaxed);
        let segments: BTreeSet<u64> = all.iter().flat_map(|stretch| reader.segments_of(stretch.range())).collect();
        self.borders.claim(reader, all[0].sector, &Vec::from_iter(segments), !is_scattered)
    }
}

#[derive(Debug)]
pub struct FilePiece {
    bytes: Vec<u8>,
    back: Sender<Vec<u8>>,
}

impl Deref for FilePiece {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}

impl AsRef<[u8]> for FilePiece {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl Drop for FilePiece {
    fn drop(&mut self) {
        // After the end of the file nobody needs the buffer.
        let _ = self.back.send(std::mem::take(&mut self.bytes));
    }
}

impl std::fmt::Debug for SequentialFileReader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("InOrder")
    }
}

impl SequentialFileReader {
    /// Reads about `ahead` bytes ahead at most, and caches as many for later windows. `key` is the fingerprint key.
    pub fn new(sectors: Arc<dyn OpenSectors + Send>, key: [u8; 32], extents: Extents, ahead: u64) -> Self {
        let borders = BorderCache::new(ahead as usize / SEGMENT_LEN);
        let mut later = extents.into_iter();
        let source = Arc::new(ContentSupply { sectors, key, is_distant: false.into(), borders });
        Self {
            source,
            next: later.next(),
            later,
            windows: VecDeque::new(),
            ahead,
            ready: VecDeque::new(),
            failure: None,
            spare_buffers: Vec::new(),
            dropped: unbounded(),
        }
    }

    /// Takes the extents of a window's next piece. Returns a buffer in which its holes are zeros, and its length.
    fn plan_piece(
        &mut self,
        piece: usize,
        stretches: &mut Vec<Stretch>,
        sectors: &mut HashSet<u32>,
    ) -> Result<(Vec<u8>, u64), NoReadableCopy> {
        let mut out = self.dropped.1.try_recv().unwrap_or_default();
        let mut len = 0;
        while len < (WINDOW_LEN * sectors.len() as u64).clamp(WINDOW_LEN, WINDOW_LEN_MAX)
            && let Some(extent) = self.next.take()
        {
            len += match extent.map_err(|e| local(Text::of(&e)))? {
                Extent::Hole(n) => {
                    if n > WINDOW_LEN {
                        self.next = Some(Ok(Extent::Hole(n - WINDOW_LEN)));
                    }
                    let n = n.min(WINDOW_LEN);
                    let used = out.len();
                    out[used.min(len as usize)..used.min((len + n) as usize)].fill(0);
                    n
                }
                Extent::Data { sector, offset, len: n, fingerprint } => {
                    sectors.insert(sector);
                    stretches.push(Stretch { sector, offset, len: n, fingerprint, piece, at: len as usize });
                    n
                }
            };
            if self.next.is_none() {
                self.next = self.later.next();
            }
        }
        Ok((out, len))
    }

    fn begin_window(&mut self) -> Result<(), NoReadableCopy> {
        let mut stretches = Vec::new();
        let mut sectors = HashSet::new();
        let mut pieces = Vec::new();
        let mut len = 0u64;
        let is_scattered = loop {
            let (buffer, piece_len) = self.plan_piece(pieces.len(), &mut stretches, &mut sectors)?;
            len += piece_len;
            pieces.push((buffer, piece_len));
            let is_scattered = !self.source.borders.can_keep(sectors.len());
            let may_grow = self.next.is_some() && len < self.ahead.saturating_mul(2);
            if !is_scattered || !may_grow {
                break is_scattered;
            }
        };
        let source = self.source.clone();
        let mut buffers = self.spare_buffers.pop().unwrap_or_default();
        let read = move || {
            let sized = |(mut bytes, len): (Vec<u8>, u64)| {
                bytes.resize(len as usize, 0);
                bytes
            };
            let mut out: Vec<Vec<u8>> = pieces.into_iter().map(sized).collect();
            let failure = buffers.read_window(&source, stretches, is_scattered, &mut out);
            (out, failure, buffers)
        };
        let thread = std::thread::Builder::new().name("content".into()).spawn(read);
        self.windows.push_back((thread.map_err(|e| local(t!("a thread cannot be started: {e}")))?, len));
        Ok(())
    }

    fn next_window(&mut self) -> Result<Option<ReadWindow>, NoReadableCopy> {
        let most = if self.source.is_distant.load(Ordering::Relaxed) { usize::MAX } else { NEAR_WINDOWS };
        while self.next.is_some()
            && self.windows.len() < most
            && self.windows.iter().map(|(_, len)| len).sum::<u64>() < self.ahead.max(1)
        {
            self.begin_window()?;
        }
        let Some((thread, _)) = self.windows.pop_front() else { return Ok(None) };
        let window = thread.join().map_err(|_| local(t!("a reader thread exited unexpectedly")))?;
        Ok(Some(window))
    }
}

fn local(why: Text) -> NoReadableCopy {
    NoReadableCopy { why, damage: false, owner_only: false }
}

impl Iterator for SequentialFileReader {
    type Item = Result<FilePiece, NoReadableCopy>;

    fn next(&mut self) -> Option<Self::Item> {
        if let Some(bytes) = self.ready.pop_front() {
            return Some(Ok(FilePiece { bytes, back: self.dropped.0.clone() }));
        }
        if let Some(failure) = self.failure.take() {
            return Some(Err(failure));
        }
        let (pieces, failure, buffers) = match self.next_window() {
            Ok(Some(window)) => window,
            Ok(None) => return None,
            Err(e) => (Vec::new(), Some(e), ReadBuffers::default()),
        };
        self.spare_buffers.push(buffers);
        if failure.is_some() {
            self.next = None;
            self.windows.clear();
        }
        self.failure = failure;
        self.ready.extend(pieces.into_iter().filter(|bytes| !bytes.is_empty()));
        self.next()
    }
}

/// An extent, the piece of its window that has it, and where it begins there.
struct Stretch {
    sector: u32,
    offset: u64,
    len: u64,
    fingerprint: [u8; 32],
    piece: usize,
    at: usize,
}

impl Stretch {
    fn range(&self) -> Range<u64> {
        self.offset..self.offset.saturating_add(self.len)
    }
}

#[derive(Default)]
struct ReadBuffers {
    raw: RawBuffer,
    claim: SegmentClaim,
    frames: Option<FrameReader>,
    /// The last frame of which only a part was needed, and its number.
    tar: Vec<u8>,
    frame: Option<usize>,
}

impl ReadBuffers {
    /// Fills `out`, and truncates it at the first unreadable stretch.
    fn read_window(
        &mut self,
        source: &ContentSupply,
        mut stretches: Vec<Stretch>,
        is_scattered: bool,
        out: &mut Vec<Vec<u8>>,
    ) -> Option<NoReadableCopy> {
        stretches.sort_unstable_by_key(|stretch| (stretch.sector, stretch.offset));
        let of_sectors = Vec::from_iter(stretches.chunk_by(|a, b| a.sector == b.sector));
        let mut failure = None;
        for some in of_sectors.chunks(SECTORS_AT_ONCE) {
            let readers = match open_all(&*source.sectors, &Vec::from_iter(some.iter().map(|all| all[0].sector))) {
                Ok(readers) => readers,
                Err(e) => {
                    out.clear();
                    return Some(local(Text::of(&e)));
                }
            };
            let opened = readers.iter().map(|reader| reader.as_deref().ok());
            let claims: Vec<SegmentClaim> =
                opened.zip(some).map(|(reader, all)| source.claim(reader, all, is_scattered)).collect();
            for ((mut reader, claim), all) in readers.into_iter().zip(claims).zip(some) {
                self.raw.forget();
                self.frame = None;
                self.claim = claim;
                for stretch in *all {
                    let range = stretch.at..stretch.at + stretch.len as usize;
                    let Some(to) = out.get_mut(stretch.piece).and_then(|piece| piece.get_mut(range)) else { continue };
                    let read = match &mut reader {
                        Ok(reader) => self.read_any(source, reader, stretch, to),
                        Err(no) => Err(no.clone()),
                    };
                    if let Err(no) = read {
                        out.truncate(stretch.piece + 1);
                        out[stretch.piece].truncate(stretch.at);
                        failure = Some(no);
                    }
                }
            }
        }
        self.claim = SegmentClaim::default();
        failure
    }

    /// Reads one stretch, and falls back to other copies. `reader` becomes the one that succeeded.
    fn read_any(
        &mut self,
        source: &ContentSupply,
        reader: &mut Arc<SectorReader>,
        stretch: &Stretch,
        to: &mut [u8],
    ) -> Result<(), NoReadableCopy> {
        // Each failure uses up one fallback, so the loop ends.
        while let Err(e) = self.read(reader, &source.key, stretch, to) {
            self.frame = None;
            self.claim = SegmentClaim::default();
            *reader = source.sectors.after_failure(stretch.sector, reader, &e)?;
        }
        Ok(())
    }

    fn read(
        &mut self,
        reader: &SectorReader,
        key: &[u8; 32],
        stretch: &Stretch,
        to: &mut [u8],
    ) -> Result<(), SectorReadError> {
        let frames = match &mut self.frames {
            Some(frames) => frames,
            none => none.insert(FrameReader::new()?),
        };
        let read_segment = |n, scratch: &mut Vec<u8>, out: &mut [u8]| self.claim.read_segment(reader, n, scratch, out);
        let table = reader.table();
        let mut left = stretch.range();
        while !left.is_empty() {
            let number = table.find(left.start);
            let (raw, tar) = number.and_then(|n| table.frame(n)).ok_or(SectorReadError::Range)?;
            let wanted = left.start..left.end.min(tar.end);
            let part = &mut to[(wanted.start - stretch.offset) as usize..(wanted.end - stretch.offset) as usize];
            if wanted == tar {
                frames.read(reader.read_raw_with(raw, &mut self.raw, &read_segment)?, part)?;
            } else {
                if self.frame != number {
                    self.tar.resize((tar.end - tar.start) as usize, 0);
                    frames.read(reader.read_raw_with(raw, &mut self.raw, &read_segment)?, &mut self.tar)?;
                    self.frame = number;
                }
                part.copy_from_slice(&self.tar[(wanted.start - tar.start) as usize..][..part.len()]);
            }
            left.start = wanted.end;
        }
        if keyed_fingerprint(key, to) == stretch.fingerprint { Ok(()) } else { Err(SectorReadError::Fingerprint) }
    }
}
