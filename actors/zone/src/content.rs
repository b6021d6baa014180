//! Random reads of stored files, for a mount or a served disk image.
//!
//! Programs read a few kilobytes at a time, but content is stored in large compressed frames, and only a whole extent
//! has a fingerprint. So decompressed frames are cached, and so is the fact that an extent was verified in them. No
//! byte is returned from a frame in which its extent was not verified. A target that fails is tried last for a while.

mod read_ahead;

use std::collections::{HashMap, VecDeque};
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use zoneward_base::message::Text;
use zoneward_model::records::Copy as BackupCopy;
use zoneward_sectors::format::frames::FrameReader;
use zoneward_sectors::format::sector_reader::{RawBuffer, SectorReadError, SectorReader};
use zoneward_sectors::ids::{CopyId, TargetId};
use zoneward_sectors::tree::entry::Extent;
use zoneward_sectors::tree::extents::Extents;

use self::read_ahead::FileReadAhead;
use crate::state::frozen_zone::FrozenZone;
use crate::util::log::chain;

/// The cache of frames starts with this size, which is enough for programs that read in order.
const CACHE_LEN: usize = 64 << 20;
/// It grows by this much whenever an evicted frame is needed again.
const CACHE_STEP: usize = 4 << 20;
/// It grows to at most this size, and to at most a 32nd of the machine's memory.
const CACHE_LEN_MAX: usize = 256 << 20;
/// The limit on evicted frames that are remembered. A larger cache would not have held older ones either.
const EVICTED_MAX: usize = 256;
/// The limit on open sectors. Each holds a file descriptor and a seek table.
const OPEN_MAX: usize = 64;
/// The limit on extents that are remembered as verified.
const VERIFIED_MAX: usize = 4096;
/// The limit on buffers of evicted frames that are kept for reuse.
const SPARE_MAX: usize = 4;
/// How long a target that failed is tried after all others.
const TRIED_LAST_FOR: Duration = Duration::from_secs(30);
/// How long no copy is opened on it at all. A program that keeps reading then waits for one timeout, not hundreds.
const SKIPPED_FOR: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug)]
pub struct PlacedExtent {
    /// Where it begins in the file.
    pub start: u64,
    pub extent: Extent,
}

pub type PlacedExtents<'a> = Box<dyn Iterator<Item = io::Result<PlacedExtent>> + 'a>;

/// A stored file whose extents can be found by their offset.
pub trait IndexedFile {
    fn size(&self) -> u64;

    /// Its extents, from the one that holds this offset on.
    fn stretches(&self, offset: u64) -> io::Result<PlacedExtents<'_>>;
}

/// Extents between two known offsets of a file.
pub const STRIDE: usize = 128;

/// Implements [`IndexedFile::stretches`]. `starts` has the offset of every [`STRIDE`]th extent.
pub fn stretches_from<'a>(extents: &'a Extents, starts: &[u64], offset: u64) -> PlacedExtents<'a> {
    let known = starts.partition_point(|start| *start <= offset).saturating_sub(1);
    let mut end = starts.get(known).copied().unwrap_or(0);
    let mut place = move |extent: Extent| {
        let start = end;
        end += extent.len();
        if end > offset { Some(PlacedExtent { start, extent }) } else { None }
    };
    Box::new(extents.iter_from(known * STRIDE).filter_map(move |extent| extent.map(&mut place).transpose()))
}

struct Frame {
    /// Unique: the same frame gets another id when it is read again.
    id: u64,
    /// Where it begins in the tar stream.
    start: u64,
    tar: Vec<u8>,
}

/// Frame `usize` of sector `u32`.
type FrameKey = (u32, usize);
/// A frame, once a thread has read it. Other threads wait for the lock meanwhile.
type Slot = Arc<Mutex<Option<Arc<Frame>>>>;
/// Sector, offset, length, fingerprint.
type ContentRange = (u32, u64, u64, [u8; 32]);

#[derive(Default)]
struct CachedFrame {
    slot: Slot,
    last_used: u64,
    /// 0 until the frame has been read.
    bytes: usize,
}

#[derive(Default)]
struct FrameCache {
    frames: HashMap<FrameKey, CachedFrame>,
    bytes: usize,
    /// The bytes by which the cache has grown, and may grow.
    growth: usize,
    growth_max: usize,
    /// The frames that were evicted last, the oldest first.
    evicted: VecDeque<FrameKey>,
    /// Counts uses.
    clock: u64,
    /// Buffers of evicted frames. With a new buffer for each frame, the process would grow to several times the cache.
    spare: Vec<Vec<u8>>,
}

impl FrameCache {
    fn for_memory(total: u64) -> Self {
        let len_max = (total / 32).min(CACHE_LEN_MAX as u64) as usize;
        Self { growth_max: len_max.saturating_sub(CACHE_LEN), ..Self::default() }
    }

    fn slot(&mut self, key: FrameKey) -> Slot {
        self.clock += 1;
        let cached = self.frames.entry(key).or_default();
        cached.last_used = self.clock;
        cached.slot.clone()
    }

    /// Records the size of a frame that has been read, and evicts others to make space.
    fn account(&mut self, key: FrameKey, len: usize) {
        if let Some(cached) = self.frames.get_mut(&key) {
            self.bytes += len.saturating_sub(cached.bytes);
            cached.bytes = len;
        }
        if self.evicted.contains(&key) {
            self.growth = (self.growth + CACHE_STEP).min(self.growth_max);
        }
        while self.bytes > CACHE_LEN + self.growth {
            let evictable = self.frames.iter().filter(|(other, cached)| **other != key && cached.bytes > 0);
            let Some((&oldest, _)) = evictable.min_by_key(|(_, cached)| cached.last_used) else { break };
            self.forget(oldest);
            if self.evicted.len() == EVICTED_MAX {
                self.evicted.pop_front();
            }
            self.evicted.push_back(oldest);
        }
    }

    fn forget(&mut self, key: FrameKey) {
        let Some(cached) = self.frames.remove(&key) else { return };
        self.bytes -= cached.bytes;
        // The buffer can be reused only if no other thread holds the slot or the frame.
        let frame = Arc::into_inner(cached.slot).and_then(|slot| slot.into_inner());
        if let Some(frame) = frame.and_then(Arc::into_inner)
            && self.spare.len() < SPARE_MAX
        {
            self.spare.push(frame.tar);
        }
    }
}

struct TargetFailure {
    at: Instant,
    why: Text,
}

pub struct ContentReader {
    still: Arc<FrozenZone>,
    ahead: FileReadAhead,
    cache: Mutex<FrameCache>,
    readers: Mutex<HashMap<CopyId, Arc<SectorReader>>>,
    /// The extents that matched their fingerprints, each with the ids of the frames that were hashed.
    verified: Mutex<HashMap<ContentRange, Vec<u64>>>,
    failures: Mutex<HashMap<TargetId, TargetFailure>>,
    next_id: AtomicU64,
}

impl ContentReader {
    pub fn new(still: Arc<FrozenZone>) -> Self {
        let system = rustix::system::sysinfo();
        Self {
            still,
            ahead: FileReadAhead::default(),
            cache: Mutex::new(FrameCache::for_memory(system.totalram as u64 * u64::from(system.mem_unit))),
            readers: Mutex::default(),
            verified: Mutex::default(),
            failures: Mutex::default(),
            next_id: AtomicU64::new(0),
        }
    }

    /// Bytes of a file from `offset` on, as many as asked for or up to its end.
    pub fn read(&self, ino: u64, file: &dyn IndexedFile, offset: u64, len: u64) -> io::Result<Bytes> {
        let end = offset.saturating_add(len).min(file.size());
        // Reading ahead would wait for a target that has just failed.
        let may_read_ahead = self.failures.lock().values().all(|failure| failure.at.elapsed() >= TRIED_LAST_FOR);
        if may_read_ahead && let Some(read) = self.ahead.read(&self.still, ino, file, offset..end) {
            return Ok(read);
        }
        let mut out = Vec::with_capacity(end.saturating_sub(offset) as usize);
        for stretch in file.stretches(offset)? {
            let PlacedExtent { start, extent } = stretch?;
            if start >= end {
                break;
            }
            // The wanted part of the extent.
            let from = offset.max(start) - start;
            let to = end.min(start + extent.len()) - start;
            match extent {
                Extent::Hole(_) => out.resize(out.len() + (to - from) as usize, 0),
                Extent::Data { sector, offset, len, fingerprint } => {
                    self.read_extent((sector, offset, len, fingerprint), from..to, &mut out)?
                }
            }
        }
        Ok(out.into())
    }

    /// Appends a part of an extent to `out`, from the first copy of its sector that has it intact.
    fn read_extent(&self, extent: ContentRange, part: Range<u64>, out: &mut Vec<u8>) -> io::Result<()> {
        let (sector, ..) = extent;
        let mut copies = self.still.copies(sector);
        copies.sort_by_cached_key(|copy| self.has_failed_within(copy.target, TRIED_LAST_FOR));
        let mut why = Vec::new();
        let mut damage = false;
        for copy in &copies {
            let Err(failed) = self.try_copy(copy, extent, part.clone(), out) else { return Ok(()) };
            damage |= failed.is_damage();
            self.note_failure(copy.target, &failed);
            // The copy is opened again next time: its target may have been reopened by then.
            self.readers.lock().remove(&copy.id);
            let target = self.still.target_name(copy.target);
            why.push(t!("copy {} on target {target}: {}", copy.id, chain(&failed)));
        }
        if copies.is_empty() {
            why.push(t!("it has no stored copy"));
            damage = true;
        }
        let kind = if damage { io::ErrorKind::InvalidData } else { io::ErrorKind::Other };
        Err(io::Error::new(kind, Text::join(why.iter(), "; ")))
    }

    fn has_failed_within(&self, target: TargetId, time: Duration) -> bool {
        self.failures.lock().get(&target).is_some_and(|failure| failure.at.elapsed() < time)
    }

    /// Remembers that a target failed. Damage or a missing key says nothing about the target.
    fn note_failure(&self, target: TargetId, failed: &SectorReadError) {
        if failed.is_damage() || matches!(failed, SectorReadError::OwnerOnly) {
            return;
        }
        // Skipping a target must not extend the time in which it is skipped.
        if self.has_failed_within(target, SKIPPED_FOR) {
            return;
        }
        let why = match failed {
            SectorReadError::Io(e) => chain(e),
            e => chain(e),
        };
        self.failures.lock().insert(target, TargetFailure { at: Instant::now(), why });
    }

    fn reader(&self, copy: &BackupCopy) -> Result<Arc<SectorReader>, SectorReadError> {
        if let Some(reader) = self.readers.lock().get(&copy.id) {
            return Ok(reader.clone());
        }
        if let Some(failure) = self.failures.lock().get(&copy.target)
            && failure.at.elapsed() < SKIPPED_FOR
        {
            return Err(io::Error::other(failure.why.clone()).into());
        }
        // Without the lock: a slow target blocks only its own readers.
        let reader = Arc::new(self.still.open(copy)?);
        let mut readers = self.readers.lock();
        if readers.len() >= OPEN_MAX {
            readers.clear();
        }
        readers.insert(copy.id, reader.clone());
        Ok(reader)
    }

    fn try_copy(
        &self,
        copy: &BackupCopy,
        extent: ContentRange,
        part: Range<u64>,
        out: &mut Vec<u8>,
    ) -> Result<(), SectorReadError> {
        let (sector, offset, len, _) = extent;
        let reader = self.reader(copy)?;
        let end = offset.checked_add(len).ok_or(SectorReadError::Range)?;
        let wanted = offset + part.start..(offset + part.end).min(end);
        let mut frames = self.frames(&reader, sector, wanted.clone())?;
        let verified_ids = self.verified.lock().get(&extent).cloned().unwrap_or_default();
        let are_verified = frames.iter().all(|frame| verified_ids.contains(&frame.id));
        if !are_verified {
            // Use the very frames that are hashed: the cache may have replaced the ones above meanwhile.
            frames = self.verify(&reader, extent, offset..end)?;
        }
        for frame in &frames {
            out.extend_from_slice(frame.range(&wanted));
        }
        Ok(())
    }

    /// Compares a whole extent, which is at `tar` in the tar stream, with its fingerprint. Returns its frames.
    fn verify(
        &self,
        reader: &SectorReader,
        extent: ContentRange,
        tar: Range<u64>,
    ) -> Result<Vec<Arc<Frame>>, SectorReadError> {
        let (sector, _, _, fingerprint) = extent;
        let frames = self.frames(reader, sector, tar.clone())?;
        let mut hash = blake3::Hasher::new_keyed(self.still.fingerprint_key());
        for frame in &frames {
            hash.update(frame.range(&tar));
        }
        if *hash.finalize().as_bytes() != fingerprint {
            // The next copy must be read, and not find these frames in the cache.
            for number in self.numbers(reader, tar)? {
                self.cache.lock().forget((sector, number));
            }
            return Err(SectorReadError::Fingerprint);
        }
        let mut verified = self.verified.lock();
        if verified.len() >= VERIFIED_MAX {
            verified.clear();
        }
        verified.insert(extent, frames.iter().map(|frame| frame.id).collect());
        Ok(frames)
    }

    /// The numbers of the frames that hold a range of the tar stream.
    fn numbers(
        &self,
        reader: &SectorReader,
        tar: Range<u64>,
    ) -> Result<std::ops::RangeInclusive<usize>, SectorReadError> {
        let table = reader.table();
        let first = table.find(tar.start).ok_or(SectorReadError::Range)?;
        let last = table.find(tar.end.saturating_sub(1)).ok_or(SectorReadError::Range)?;
        Ok(first..=last)
    }

    fn frames(&self, reader: &SectorReader, sector: u32, tar: Range<u64>) -> Result<Vec<Arc<Frame>>, SectorReadError> {
        self.numbers(reader, tar)?.map(|i| self.frame(reader, (sector, i))).collect()
    }

    fn frame(&self, reader: &SectorReader, key: FrameKey) -> Result<Arc<Frame>, SectorReadError> {
        let slot = self.cache.lock().slot(key);
        let mut slot = slot.lock();
        if let Some(frame) = &*slot {
            return Ok(frame.clone());
        }
        let (_, tar) = reader.table().frame(key.1).ok_or(SectorReadError::Range)?;
        let buffer = self.cache.lock().spare.pop().unwrap_or_default();
        let bytes = open_frame(reader, key.1, buffer).inspect_err(|_| self.cache.lock().forget(key))?;
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let frame = Arc::new(Frame { id, start: tar.start, tar: bytes });
        *slot = Some(frame.clone());
        // Count the capacity, not the length: the buffer may come from a larger frame.
        self.cache.lock().account(key, frame.tar.capacity());
        Ok(frame)
    }
}

thread_local! {
    /// A buffer for a frame as it is stored, and for a segment of it.
    static RAW: std::cell::RefCell<RawBuffer> = Default::default();
}

/// Reads a frame, and decompresses it into `buffer`.
fn open_frame(reader: &SectorReader, number: usize, mut buffer: Vec<u8>) -> Result<Vec<u8>, SectorReadError> {
    let (raw, tar) = reader.table().frame(number).ok_or(SectorReadError::Range)?;
    buffer.resize((tar.end - tar.start) as usize, 0);
    RAW.with_borrow_mut(|raw_buffer| {
        FrameReader::new()?.read(reader.read_raw_into(raw, raw_buffer)?, &mut buffer)?;
        Ok(buffer)
    })
}

impl Frame {
    /// This frame's part of a range of the tar stream.
    fn range(&self, tar: &Range<u64>) -> &[u8] {
        let inside = |at: u64| at.saturating_sub(self.start).min(self.tar.len() as u64) as usize;
        self.tar.get(inside(tar.start)..inside(tar.end)).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Uses frames of 1 MiB in this order, and returns how many had to be read.
    fn misses(cache: &mut FrameCache, numbers: impl Iterator<Item = usize>) -> usize {
        let mut misses = 0;
        for number in numbers {
            cache.slot((0, number));
            if cache.frames[&(0, number)].bytes == 0 {
                misses += 1;
                cache.account((0, number), 1 << 20);
            }
        }
        misses
    }

    #[test]
    fn the_cache_grows_only_for_frames_that_are_read_again_and_within_the_memory() {
        let scattered = |frames: usize| (0..10 * frames).map(move |n| n * 37 % frames);
        let mut cache = FrameCache::for_memory(16 << 30);
        misses(&mut cache, 1000..2000);
        assert_eq!(cache.bytes, CACHE_LEN);
        assert!(misses(&mut cache, scattered(150)) < 300);
        misses(&mut cache, scattered(300));
        assert_eq!(cache.bytes, CACHE_LEN_MAX);
        let mut small = FrameCache::for_memory(1 << 30);
        misses(&mut small, scattered(150));
        assert_eq!(small.bytes, CACHE_LEN);
    }
}
