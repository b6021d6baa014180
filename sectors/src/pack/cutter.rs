//! A large file does not fit into memory, and one worker would be too slow for it. So it is read in order, cut into
//! chunks, and sent on in pieces of about 1 MiB.
//!
//! The bytes after the last cut move on to the next piece's buffer. The parts of all pieces must add up to the file's
//! size, because the header of a whole member is sent first. So a file that fails or ends early is filled up with
//! zeros, and the caller marks it as unread or unsteady.

use std::convert::Infallible;
use std::fs::File;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::PackContext;
use super::backpressure::{PieceSender, PipelineClosed};
use super::patch::{Patcher, ShiftMatcher, UnchangedRun};
use super::spans::DataSpan;
use super::work::{LargeEnd, LargeFile, PieceBody, PiecePart, StoreMode};
use crate::dedup::subchunks::SubchunkCutter;
use crate::format::leaves::ChunkHash;
use crate::format::pax::{self, SparseMap};
use crate::fsx;
use crate::limits::{CHUNK_MAX, SMALL_FILE_MAX};
use crate::page_cache::DropBehind;
use crate::ransomware::content_profile::ProfileReader;

/// Bytes read of a large file at a time. They are still in the processor's cache when they are chunked.
pub(super) const READ_LEN: usize = 256 << 10;
/// A piece is sent once its chunks have this many bytes.
pub(super) const PIECE_LEN: usize = 1 << 20;
/// Space for the longest piece. Most pieces touch only the first pages.
pub(super) const BUFFER_LEN: usize = LOOK_AHEAD * CHUNK_MAX + 2 * READ_LEN;
/// The number of chunks at a file's start that are looked up, to tell whether the file is stored already.
const LOOK_AHEAD: usize = 2;
/// A piece is also sent once it names this many bytes of former extents.
const KEPT_LEN: u64 = 16 << 20;

/// Bytes that were read and not yet sent.
pub(super) struct CutBuffer {
    buf: Vec<u8>,
    /// Bytes of the buffer in use.
    used: usize,
    /// Bytes at the end of those that are not cut yet: always fewer than the largest chunk.
    tail: usize,
    parts: Vec<PiecePart>,
    /// Bytes of the parts that are former extents. The buffer does not have them.
    kept: u64,
}

pub(super) struct FileInput<'a> {
    pub file: &'a File,
    pub behind: DropBehind,
    /// The file was shorter than it said: the rest is zeros.
    pub short: bool,
    /// Reading failed: the rest is zeros, and the entry will not count.
    pub error: Option<io::Error>,
    pub form: ProfileReader,
    pub lister: Option<SubchunkCutter<'a>>,
}

impl FileInput<'_> {
    /// Fills `room`: from the file, or with zeros once the file has failed or ended.
    fn read(&mut self, space: &mut [u8], at: u64, shared: &PackContext<'_>) {
        let file = self.file;
        let mut got = 0;
        if self.error.is_none() {
            match self.behind.read(file, at, space.len(), || fsx::read_full_at(file, space, at)) {
                Ok(len) => got = len,
                Err(error) => self.error = Some(error),
            }
        }
        if got < space.len() {
            self.short = true;
        }
        space[got..].fill(0);
        self.form.add(at, space);
        if let Some(lister) = &mut self.lister {
            let Ok(()) = lister.add(space, |_, _| Ok::<(), Infallible>(()));
        }
        shared.progress.read.fetch_add(space.len() as u64, Ordering::Relaxed);
    }
}

/// Turns the content of one large file or disk into pieces.
pub(super) struct ContentCutter<'f, 'a, I> {
    pub shared: &'a PackContext<'a>,
    pub out: &'f mut PieceSender<'a>,
    pub input: I,
    pub large: Arc<LargeFile>,
    pub mode: StoreMode,
    pub sparse: Option<SparseMap>,
    /// Bytes of the file that were sent.
    pub sent: u64,
}

impl ContentCutter<'_, '_, FileInput<'_>> {
    /// Reads all spans, cuts chunks and sends pieces; the last piece stays with the caller.
    pub fn run(&mut self, spans: impl Iterator<Item = DataSpan>) -> Result<CutBuffer, PipelineClosed> {
        let mut cut = self.begin();
        let mut at = 0;
        for (start, end) in spans {
            self.hole(&mut cut, start - at);
            at = start;
            while at < end {
                let is_full = cut.used - cut.tail >= PIECE_LEN;
                let needs_look_ahead = self.sent == 0 && cut.parts.len() < LOOK_AHEAD;
                if is_full && !needs_look_ahead {
                    self.send_full(&mut cut)?;
                }
                let want = ((end - at) as usize).min(READ_LEN);
                self.read(&mut cut, at, want);
                at += want as u64;
                self.find_chunks(&mut cut, want, at == end);
            }
        }
        self.hole(&mut cut, self.large.meta.size - at);
        Ok(cut)
    }

    /// Like [`Self::run`], but cuts only the runs that differ from the file's former content.
    pub fn patch(
        &mut self,
        spans: impl Iterator<Item = DataSpan>,
        mut patcher: Patcher<'_>,
    ) -> Result<CutBuffer, PipelineClosed> {
        let mut cut = self.begin();
        let mut at = 0;
        let mut space = Vec::new();
        for (start, end) in spans {
            self.hole(&mut cut, start - at);
            at = start;
            while at < end {
                let len = patcher.step(at, end);
                space.resize(space.len().max(len), 0);
                self.input.read(&mut space[..len], at, self.shared);
                patcher.compare(at, &space[..len], &mut |bytes, same| self.take(&mut cut, bytes, same))?;
                at += len as u64;
            }
            patcher.end(&mut |bytes, same| self.take(&mut cut, bytes, same))?;
            self.end_chunk(&mut cut);
        }
        self.hole(&mut cut, self.large.meta.size - at);
        Ok(cut)
    }

    /// Like [`Self::patch`], for a file without holes whose content may have shifted.
    pub fn patch_shifted(
        &mut self,
        mut matcher: ShiftMatcher<'_>,
        subchunks: &mut SubchunkCutter<'_>,
    ) -> Result<CutBuffer, PipelineClosed> {
        let mut cut = self.begin();
        let size = self.large.meta.size;
        let mut space = vec![0; size.min(READ_LEN as u64) as usize];
        for at in (0..size).step_by(READ_LEN) {
            let read = &mut space[..(size - at).min(READ_LEN as u64) as usize];
            self.input.read(read, at, self.shared);
            let mut sink = |bytes: &[u8], same| self.take(&mut cut, bytes, same);
            subchunks.add(read, |bytes, hash| matcher.compare(bytes, hash, &mut sink))?;
        }
        matcher.end(&mut |bytes, same| self.take(&mut cut, bytes, same))?;
        self.end_chunk(&mut cut);
        Ok(cut)
    }

    /// Fills the next `want` bytes of the buffer.
    fn read(&mut self, cut: &mut CutBuffer, at: u64, want: usize) {
        self.input.read(&mut cut.buf[cut.used..cut.used + want], at, self.shared);
        cut.used += want;
    }
}

impl<I> ContentCutter<'_, '_, I> {
    pub fn begin(&self) -> CutBuffer {
        CutBuffer { buf: self.shared.buffers.take_full(BUFFER_LEN), used: 0, tail: 0, parts: Vec::new(), kept: 0 }
    }

    /// Takes a run from the patcher.
    pub fn take(
        &mut self,
        cut: &mut CutBuffer,
        bytes: &[u8],
        same: Option<UnchangedRun>,
    ) -> Result<(), PipelineClosed> {
        let Some(same) = same else {
            for changed in bytes.chunks(READ_LEN) {
                self.copy(cut, changed)?;
                self.find_chunks(cut, changed.len(), false);
            }
            return Ok(());
        };
        self.end_chunk(cut);
        match same {
            UnchangedRun::Part { sector, offset } => {
                self.copy(cut, bytes)?;
                cut.parts.push(PiecePart::Inside { len: bytes.len(), sector, offset });
            }
            UnchangedRun::Whole(extent, hashes) => {
                cut.kept += extent.len();
                cut.parts.push(PiecePart::Kept(extent, hashes));
            }
        }
        if cut.kept >= KEPT_LEN { self.send_full(cut) } else { Ok(()) }
    }

    fn copy(&mut self, cut: &mut CutBuffer, bytes: &[u8]) -> Result<(), PipelineClosed> {
        self.make_space(cut, bytes.len())?;
        cut.buf[cut.used..cut.used + bytes.len()].copy_from_slice(bytes);
        cut.used += bytes.len();
        Ok(())
    }

    fn make_space(&mut self, cut: &mut CutBuffer, len: usize) -> Result<(), PipelineClosed> {
        if cut.used - cut.tail >= PIECE_LEN || cut.used + len > BUFFER_LEN { self.send_full(cut) } else { Ok(()) }
    }

    /// Cuts the tail, which has grown by `added` bytes.
    fn find_chunks(&mut self, cut: &mut CutBuffer, added: usize, at_end: bool) {
        let mut searched = cut.tail;
        cut.tail += added;
        while let Some(len) = self.shared.chunker.cut(&cut.buf[cut.used - cut.tail..cut.used], searched, at_end) {
            self.data(cut, len);
            searched = 0;
            cut.tail -= len;
        }
    }

    /// Makes a chunk of the tail.
    pub fn end_chunk(&mut self, cut: &mut CutBuffer) {
        let len = std::mem::take(&mut cut.tail);
        self.data(cut, len);
    }

    pub fn hole(&mut self, cut: &mut CutBuffer, len: u64) {
        if len > 0 {
            cut.parts.push(PiecePart::Hole(len));
        }
    }

    fn data(&mut self, cut: &mut CutBuffer, len: usize) {
        if len > 0 {
            cut.parts.push(PiecePart::Data(len, None));
        }
    }

    /// Sends the finished parts, and keeps the tail for the next piece.
    fn send_full(&mut self, cut: &mut CutBuffer) -> Result<(), PipelineClosed> {
        let mut next = CutBuffer { used: cut.tail, tail: cut.tail, ..self.begin() };
        next.buf[..cut.tail].copy_from_slice(&cut.buf[cut.used - cut.tail..cut.used]);
        self.send(std::mem::replace(cut, next), None)
    }

    pub fn send(&mut self, cut: CutBuffer, end: Option<LargeEnd>) -> Result<(), PipelineClosed> {
        let len = cut.used - cut.tail;
        let at = self.sent;
        let CutBuffer { buf, mut parts, .. } = cut;
        // A small file that shares nothing is an ordinary member, which needs no catalog.
        let is_small = self.large.stored < SMALL_FILE_MAX && self.large.stored == self.large.meta.size;
        if is_small && end.is_some() && matches!(parts[..], [PiecePart::Data(..)]) {
            self.mode = StoreMode::Whole;
        }
        if at == 0 && self.mode == StoreMode::Whole && self.starts_with_known(&buf, &mut parts)? {
            self.mode = StoreMode::Extents;
        }
        let whole = self.mode == StoreMode::Whole;
        let mut head = Vec::new();
        if at == 0 && whole {
            let large = &self.large;
            let name = super::work::member_name(&large.prefix, &large.path);
            pax::append_header(&mut head, &name, &large.meta, b"", &large.xattrs, large.stored, self.sparse.as_ref());
            if let Some(map) = &self.sparse {
                pax::append_sparse_map(&mut head, map);
            }
        }
        let pad = if end.is_some() && whole { pax::padding(self.large.stored) } else { 0 };
        let bound = (len + head.len() + pad) as u64 + 4096;
        let mode = self.mode;
        let large = self.large.clone();
        self.sent += parts.iter().map(PiecePart::len).sum::<u64>();
        self.out.send(PieceBody::Large { large, mode, at, head, buf, parts, pad, end }, bound)
    }

    /// Whether one of the first chunks is stored already. Their hashes stay in `parts`, so that no worker repeats them.
    fn starts_with_known(&mut self, buf: &[u8], parts: &mut [PiecePart]) -> Result<bool, PipelineClosed> {
        let mut at = 0;
        let mut new = Vec::new();
        for part in parts.iter_mut().take(LOOK_AHEAD) {
            let PiecePart::Data(len, hashed) = part else { continue };
            let hash = hashed.insert(ChunkHash::of(&self.shared.fingerprint_key, &buf[at..at + *len]));
            if at == 0 {
                self.out.await_duplicate(hash.fingerprint)?;
            }
            at += *len;
            if self.shared.index.lookup(&hash.fingerprint, *len as u64).is_some() {
                return Ok(true);
            }
            new.push(hash.fingerprint);
        }
        Ok(self.shared.ask_other_nodes(new.into_iter()))
    }
}
