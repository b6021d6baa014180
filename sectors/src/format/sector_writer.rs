//! Writes one backup sector in one pass, at the speed of the disk, and without any plaintext in a temporary file
//! (`docs/dev/format.md` §3 and §4). Frames come in, and sealed segments go out.
//!
//! Segments are independent, so worker threads can seal them. The writer fills 1 MiB buffers in order and hands them
//! over. Whoever takes a [`SealJob`] hashes, seals and writes it at its offset. The number of buffers in flight is
//! bounded.
//!
//! The trailer is written last, after all segments have reported success. The writer syncs nothing: the caller makes
//! the sector durable.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use blake3::hazmat::ChainingValue;
use crossbeam_channel::{Receiver, Sender, unbounded};
use zoneward_base::message::{Text, messages};

use crate::format::encryption::{Leaf, PieceHash, RecordKeys, SectorLayout, Trailer, raw_id};
use crate::format::frames::{self, SeekTable};
use crate::format::header::Header;
use crate::format::leaves::{self, BLOCK_LEN, FrameBlock};
use crate::format::pax;
use crate::ids::{CheckpointId, Digest, NodeId, SectorId, ZoneId};
use crate::limits::{FRAMES_MAX, HEADER_LEN, INDEX_LEN_MAX, SEGMENT_LEN, SEGMENTS_MAX};

/// Where a sector's bytes go: a file that takes writes at any offset from many threads.
pub trait SectorOut: Send + Sync {
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()>;
}

/// The properties of a sector that are fixed before its first byte.
#[derive(Clone, Copy, Debug)]
pub struct SectorFacts {
    pub zone: ZoneId,
    pub sector: SectorId,
    pub checkpoint: CheckpointId,
    pub packer: NodeId,
    pub epoch: u32,
    pub system: bool,
    pub created_ms: u64,
}

/// The hashing work that a writer skips. By default it skips none.
#[derive(Clone, Copy, Debug, Default)]
pub struct SkippedHashing {
    /// Leaves share the work of fingerprints ([`crate::format::leaves`]).
    pub leaves: bool,
    /// Stored bytes are not hashed, so the copy has no stored id.
    pub pieces: bool,
}

#[messages]
#[derive(Debug, thiserror::Error)]
pub enum SectorWriteError {
    #[error("writing a sector failed")]
    Io(#[from] io::Error),
    #[error("the sector would exceed its size class")]
    TooLarge,
    #[error("the sector would have more than {FRAMES_MAX} frames, or an index of more than {INDEX_LEN_MAX} bytes")]
    Crowded,
    #[error("a thread that encrypts segments ended unexpectedly")]
    Workers,
}

/// One segment that waits to be sealed and written.
pub struct SealJob {
    keys: Arc<RecordKeys>,
    out: Arc<dyn SectorOut>,
    index: u32,
    last: bool,
    buf: Vec<u8>,
    /// The key of fingerprints and the segment's blocks, for a shared leaf.
    blocks: Option<([u8; 32], Vec<FrameBlock>)>,
    hash_piece: bool,
    done: Sender<Sealed>,
}

struct Sealed {
    index: u32,
    leaf: Leaf,
    piece: Option<PieceHash>,
    buf: Vec<u8>,
    result: io::Result<()>,
}

impl SealJob {
    /// Hashes, seals and writes the segment, and reports to its writer. Returns how long the write took.
    pub fn run(mut self) -> Duration {
        let shared = self.blocks.and_then(|(key, blocks)| leaves::shared(&key, &self.buf, &blocks));
        let leaf = shared.unwrap_or_else(|| leaves::plain(&self.buf));
        self.keys.seal_segment(self.index, self.last, &mut self.buf);
        let piece = if self.hash_piece { Some(PieceHash::from(blake3::hash(&self.buf))) } else { None };
        let begun = Instant::now();
        let result = self.out.write_at(SectorLayout::segment_at(u64::from(self.index)), &self.buf);
        // The writer is gone only after it has failed, and then nobody needs the report.
        let _ = self.done.send(Sealed { index: self.index, leaf, piece, buf: self.buf, result });
        begun.elapsed()
    }
}

/// Segment buffers in flight at most: 1 MiB each.
const IN_FLIGHT_MAX: usize = 8;

#[derive(Clone, Debug)]
pub struct FinishedSector {
    pub raw_id: Digest,
    pub raw_len: u64,
    pub tar_len: u64,
    pub index: (u64, u64),
    pub seek_table: (u64, u64),
    pub leaves: Vec<Leaf>,
    /// Bytes of the whole backup sector.
    pub file_len: u64,
    /// Hashes of the pieces of its stored bytes, unless skipped.
    pub pieces: Option<Vec<PieceHash>>,
    /// Bytes that were not hashed again for their leaves.
    pub spared_len: u64,
}

pub struct SectorWriter {
    facts: SectorFacts,
    keys: Arc<RecordKeys>,
    out: Arc<dyn SectorOut>,
    jobs: Option<Sender<SealJob>>,
    done: (Sender<Sealed>, Receiver<Sealed>),
    in_flight: usize,
    free_buffers: Vec<Vec<u8>>,
    current: Vec<u8>,
    next_index: u32,
    leaves: Vec<Leaf>,
    /// The pieces of the header and of the segments so far.
    pieces: Option<Vec<PieceHash>>,
    /// The key of fingerprints, if leaves are shared.
    leaf_key: Option<[u8; 32]>,
    /// The chaining values of blocks not handed over yet, by their offset in the raw sector.
    values: VecDeque<(u64, ChainingValue)>,
    spared_len: u64,
    raw_len: u64,
    class_len: u64,
    table: SeekTable,
}

impl std::fmt::Debug for SectorWriter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "SectorWriter({}, {} bytes)", self.facts.sector, self.raw_len)
    }
}

impl SectorWriter {
    /// Begins a sector: its header is written first. With `jobs`, segments are sealed by whoever takes them there.
    pub fn begin(
        facts: SectorFacts,
        header: &Header,
        keys: RecordKeys,
        out: Arc<dyn SectorOut>,
        jobs: Option<Sender<SealJob>>,
    ) -> Result<Self, SectorWriteError> {
        out.write_at(0, header.bytes())?;
        Ok(Self {
            facts,
            keys: Arc::new(keys),
            out,
            jobs,
            done: unbounded(),
            in_flight: 0,
            free_buffers: Vec::new(),
            current: Vec::with_capacity(SEGMENT_LEN + 16),
            next_index: 0,
            leaves: Vec::new(),
            pieces: Some(vec![first_piece(header)]),
            leaf_key: None,
            values: VecDeque::new(),
            spared_len: 0,
            raw_len: 0,
            class_len: 1 << header.core().class_log2,
            table: SeekTable::new(),
        })
    }

    /// Sets the hashing work to skip. The sector must still be empty.
    pub fn sparing(mut self, spare: SkippedHashing, fingerprint_key: &[u8; 32]) -> Self {
        self.leaf_key = if spare.leaves { Some(*fingerprint_key) } else { None };
        if spare.pieces {
            self.pieces = None;
        }
        self
    }

    /// Changes who seals segments: other threads, or this one.
    pub fn set_jobs(&mut self, jobs: Option<Sender<SealJob>>) {
        self.jobs = jobs;
    }

    pub fn sector(&self) -> SectorId {
        self.facts.sector
    }

    /// Length of the tar stream so far: where the next frame begins.
    pub fn tar_len(&self) -> u64 {
        self.table.end().1
    }

    /// Bytes of the raw sector so far.
    pub fn raw_len(&self) -> u64 {
        self.raw_len
    }

    pub fn frames(&self) -> usize {
        self.table.frames()
    }

    /// The most bytes that its class allows.
    pub fn class_len(&self) -> u64 {
        self.class_len
    }

    /// Bytes of compressed frames that still fit if `reserve` bytes must stay free for the end of the sector.
    pub fn room(&self, reserve: u64) -> u64 {
        let table = SeekTable::encoded_len(self.table.frames() + 64);
        self.class_len.saturating_sub(self.raw_len + table + 8 + reserve)
    }

    fn take_buffer(&mut self) -> Result<Vec<u8>, SectorWriteError> {
        // The buffer that came back last is the most likely to be in the processor's cache.
        while !self.done.1.is_empty() {
            self.collect()?;
        }
        if let Some(buffer) = self.free_buffers.pop() {
            return Ok(buffer);
        }
        if self.in_flight < IN_FLIGHT_MAX {
            return Ok(Vec::with_capacity(SEGMENT_LEN + 16));
        }
        self.collect()?;
        Ok(self.free_buffers.pop().unwrap_or_default())
    }

    /// Waits for one sealed segment.
    fn collect(&mut self) -> Result<(), SectorWriteError> {
        let mut sealed = self.done.1.recv().map_err(|_| SectorWriteError::Workers)?;
        self.in_flight -= 1;
        sealed.result?;
        let index = sealed.index as usize;
        if self.leaves.len() <= index {
            self.leaves.resize(index + 1, [0; 32]);
        }
        self.leaves[index] = sealed.leaf;
        if let Some(pieces) = &mut self.pieces
            && let Some(piece) = sealed.piece
        {
            // The first piece is the header.
            pieces.resize(self.leaves.len() + 1, [0; 32]);
            pieces[index + 1] = piece;
        }
        sealed.buf.clear();
        self.free_buffers.push(sealed.buf);
        Ok(())
    }

    /// The blocks of the segment that is handed over next, with the values that are known of them.
    fn take_blocks(&mut self) -> Vec<FrameBlock> {
        let start = u64::from(self.next_index) * SEGMENT_LEN as u64;
        let mut blocks = leaves::blocks_of(&self.table, self.next_index.into());
        let passed = self.values.partition_point(|(at, _)| *at < start + SEGMENT_LEN as u64);
        for (at, value) in self.values.drain(..passed) {
            if let Some(block) = blocks.iter_mut().find(|block| start + u64::from(block.at) == at) {
                block.value = Some(value);
                self.spared_len += u64::from(block.len);
            }
        }
        blocks
    }

    fn hand_over(&mut self, last: bool) -> Result<(), SectorWriteError> {
        if u64::from(self.next_index) >= SEGMENTS_MAX {
            return Err(SectorWriteError::TooLarge);
        }
        let next = if last { Vec::new() } else { self.take_buffer()? };
        let buf = std::mem::replace(&mut self.current, next);
        let mut blocks = None;
        if let Some(key) = self.leaf_key {
            blocks = Some((key, self.take_blocks()));
        }
        let job = SealJob {
            blocks,
            hash_piece: self.pieces.is_some(),
            keys: self.keys.clone(),
            out: self.out.clone(),
            index: self.next_index,
            last,
            buf,
            done: self.done.0.clone(),
        };
        self.next_index += 1;
        self.in_flight += 1;
        match &self.jobs {
            Some(jobs) => jobs.send(job).map_err(|_| SectorWriteError::Workers)?,
            None => _ = job.run(),
        }
        Ok(())
    }

    fn push_raw(&mut self, mut bytes: &[u8]) -> Result<(), SectorWriteError> {
        self.raw_len += bytes.len() as u64;
        if self.raw_len > self.class_len {
            return Err(SectorWriteError::TooLarge);
        }
        while !bytes.is_empty() {
            // A full segment waits until there is a next byte: only then is it known not to be the last.
            if self.current.len() == SEGMENT_LEN {
                self.hand_over(false)?;
            }
            let len = bytes.len().min(SEGMENT_LEN - self.current.len());
            self.current.extend_from_slice(&bytes[..len]);
            bytes = &bytes[len..];
        }
        Ok(())
    }

    /// Adds one zstd frame that holds `tar_len` bytes of the tar stream.
    pub fn add_frame(&mut self, frame: &[u8], tar_len: usize) -> Result<(), SectorWriteError> {
        self.table.push(frame.len() as u32, tar_len as u32);
        self.push_raw(frame)
    }

    /// Adds a chunk as one frame without compression. `values` are those of its [`leaves::ChunkHash`].
    pub fn add_stored(&mut self, chunk: &[u8], values: &[ChainingValue]) -> Result<(), SectorWriteError> {
        if self.leaf_key.is_some() {
            let places = (0..).step_by(BLOCK_LEN).map(|offset| self.raw_len + frames::stored_at(offset) as u64);
            self.values.extend(places.zip(values.iter().copied()));
        }
        self.table.push(frames::stored_len(chunk.len()) as u32, chunk.len() as u32);
        frames::store_with(chunk, |bytes| self.push_raw(bytes))
    }

    /// Compresses and adds tar bytes as frames of their own.
    pub fn add_tar(&mut self, writer: &mut frames::FrameWriter, tar: &[u8]) -> Result<(), SectorWriteError> {
        let mut frame = Vec::new();
        for piece in tar.chunks(SEGMENT_LEN) {
            frame.clear();
            writer.append(piece, &mut frame)?;
            self.add_frame(&frame, piece.len())?;
        }
        Ok(())
    }

    /// Ends the sector: index member, end of tar, padding, seek table, leaf table, trailer.
    pub fn finish(
        mut self,
        writer: &mut frames::FrameWriter,
        index_json: &[u8],
    ) -> Result<FinishedSector, SectorWriteError> {
        let mut tar = Vec::with_capacity(index_json.len() + 4096);
        pax::append_simple(&mut tar, ".zoneward/index.json", index_json.len() as u64);
        let index = (self.tar_len() + tar.len() as u64, index_json.len() as u64);
        tar.extend_from_slice(index_json);
        tar.resize(tar.len() + pax::padding(index_json.len() as u64), 0);
        pax::finish(&mut tar);
        self.add_tar(writer, &tar)?;
        // The padding is a frame too.
        if self.frames() as u64 >= FRAMES_MAX || index.1 > INDEX_LEN_MAX {
            return Err(SectorWriteError::Crowded);
        }
        let tar_len = self.tar_len();
        // Shared leaves rely on the seek table, so its own segments have plain ones.
        self.leaf_key = None;
        let seek_table = std::mem::take(&mut self.table).finish_with(self.raw_len, |bytes| self.push_raw(bytes))?;
        self.hand_over(true)?;
        while self.in_flight > 0 {
            self.collect()?;
        }
        let layout = SectorLayout::of_raw(self.raw_len).ok_or(SectorWriteError::TooLarge)?;
        let trailer = Trailer {
            format: 1,
            raw_id: raw_id(&self.leaves),
            raw_len: self.raw_len,
            segments: layout.segments(),
            sector: self.facts.sector,
            zone: self.facts.zone,
            checkpoint: self.facts.checkpoint,
            packer: self.facts.packer,
            epoch: self.facts.epoch,
            tar_len,
            seek_table,
            index,
            system: self.facts.system,
            created_ms: self.facts.created_ms,
        };
        let leaves = self.keys.seal_leaves(&self.leaves);
        self.out.write_at(layout.leaves_at(), &leaves)?;
        let sealed = self.keys.seal_trailer(&trailer).map_err(|e| io::Error::other(Text::of(&e)))?;
        self.out.write_at(layout.trailer_at(), &sealed)?;
        if let Some(pieces) = &mut self.pieces {
            pieces.push(last_piece(&leaves, &sealed));
        }
        Ok(FinishedSector {
            raw_id: trailer.raw_id,
            raw_len: self.raw_len,
            tar_len,
            index,
            seek_table,
            leaves: self.leaves,
            file_len: layout.file_len(),
            pieces: self.pieces,
            spared_len: self.spared_len,
        })
    }
}

pub fn first_piece(header: &Header) -> PieceHash {
    blake3::hash(header.bytes()).into()
}

/// The hash of a sector's last piece: its sealed leaf table and its trailer.
pub fn last_piece(leaves: &[u8], trailer: &[u8]) -> PieceHash {
    *blake3::Hasher::new().update(leaves).update(trailer).finalize().as_bytes()
}

const _: () = assert!(HEADER_LEN == 4096);
