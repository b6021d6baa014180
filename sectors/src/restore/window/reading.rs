//! Reads a window's content from the sectors. Reading each stretch alone would decompress a frame many times, so
//! neighbouring stretches are grouped into tasks. But damage must cost only the files that it hits.
//!
//! A lower layer takes a damaged segment from another copy. If a task still fails, its stretches are read again frame
//! by frame, with every fallback of `OpenSectors::after_failure`. Each stretch must end as written or as lost, or its
//! file is never completed.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::WindowRun;
use super::lanes::{self, Lanes};
use crate::catalog::CatalogError;
use crate::extract::Extractor;
use crate::format::frames::FrameReader;
use crate::format::sector_reader::{SectorReadError, SectorReader};
use crate::limits::{CHUNK_MIN, FRAME_TAR_MAX};
use crate::restore::{FailureCause, NoReadableCopy, RestoreError, WINDOW_EXTENTS};
use crate::tree::entry::Extent;
use crate::tree::extents::Extents;

/// The approximate bytes of tar that one task decompresses.
const TASK_TAR: u64 = 4 << 20;
/// Tar bytes between two stretches that are still read together, such as the headers between patches.
const TASK_GAP: u64 = 64 << 10;
/// Sectors that are open at once. Each holds a file, and every backup since the last prune may have left a patch in
/// one.
const OPEN_SECTORS: usize = 128;

/// A stretch of content and where it goes.
#[derive(Clone, Copy)]
pub(super) struct ContentStretch {
    sector: u32,
    offset: u64,
    pub len: u64,
    pub fingerprint: [u8; 32],
    pub file: u32,
    pub file_offset: u64,
}

impl ContentStretch {
    /// Whether `next` goes on where this one ends, in the sector and in the file, so that one write can take both.
    /// Such a write stays about as short as a chunk, and its bytes in the processor's cache.
    fn is_joined_by(&self, next: &Self) -> bool {
        (self.file, self.offset + self.len, self.file_offset + self.len) == (next.file, next.offset, next.file_offset)
            && self.file_offset / CHUNK_MIN as u64 == next.file_offset / CHUNK_MIN as u64
    }
}

/// Whether a file's content is scattered. Then it stays open while the content of others is read.
pub(super) fn is_spread(extents: &Extents) -> bool {
    let Some(all) = extents.as_slice() else { return true };
    let mut previous: Option<(u32, u64)> = None;
    for extent in all {
        let Extent::Data { sector, offset, len, .. } = *extent else { continue };
        if let Some((previous_sector, previous_end)) = previous {
            let follows = sector == previous_sector && offset >= previous_end && offset - previous_end <= TASK_GAP;
            if !follows {
                return true;
            }
        }
        previous = Some((sector, offset.saturating_add(len)));
    }
    false
}

/// Stretches of neighbouring frames of one sector.
pub(super) struct ReadTask {
    sector: u32,
    stretches: Range<usize>,
}

pub(super) type Readers = HashMap<u32, Arc<SectorReader>>;

impl WindowRun<'_, '_> {
    pub(super) fn read_content(&self, mut stretches: Vec<ContentStretch>) -> Result<(), RestoreError> {
        stretches.sort_unstable_by_key(|stretch| (stretch.sector, stretch.offset));
        let mut rest = &stretches[..];
        while !rest.is_empty() {
            let count =
                rest.chunk_by(|a, b| a.sector == b.sector).take(OPEN_SECTORS).map(<[ContentStretch]>::len).sum();
            let (some, later) = rest.split_at(count);
            self.read_sorted(some)?;
            rest = later;
        }
        Ok(())
    }

    fn read_sorted(&self, stretches: &[ContentStretch]) -> Result<(), RestoreError> {
        let (tasks, readers) = self.tasks(stretches)?;
        let (far, near): (Vec<ReadTask>, Vec<ReadTask>) =
            tasks.into_iter().partition(|t| readers[&t.sector].is_distant());
        self.parallel(near.len(), |extractor, i| self.task(extractor, &near[i], &readers, stretches))?;
        let reads = far.iter().map(|task| {
            let reader = &*readers[&task.sector];
            let (start, end) = bounds(&stretches[task.stretches.clone()]);
            (reader, reader.segments_of(start..end))
        });
        let lanes = Lanes::new(reads.collect());
        self.parallel(far.len().min(lanes::THREADS_MAX), |extractor, _| {
            while self.not_stopped().is_ok()
                && let Some((i, _ahead)) = lanes.next()
            {
                // A segment stays in memory until each task that announced it has read it.
                RAW_BUFFER.with_borrow_mut(|raw| raw.forget());
                self.task(extractor, &far[i], &readers, stretches);
            }
        })
    }

    /// Gives `each` the stretches of these files of the window, in the order of each file. A long file has many
    /// batches.
    pub(super) fn in_batches(
        &self,
        files: &[usize],
        each: impl Fn(Vec<ContentStretch>) -> Result<(), RestoreError>,
    ) -> Result<(), RestoreError> {
        let extents = |i: &usize| &self.window.files[*i].wish.entry.extents;
        let most = WINDOW_EXTENTS.min(files.iter().map(|i| extents(i).len()).sum());
        let mut batch = Vec::new();
        for i in files {
            let mut file_offset = 0;
            for extent in extents(i) {
                let extent = extent.map_err(CatalogError::Io)?;
                if let Extent::Data { sector, offset, len, fingerprint } = extent {
                    if batch.len() == most {
                        each(std::mem::take(&mut batch))?;
                    }
                    batch.reserve_exact(most - batch.len());
                    batch.push(ContentStretch { sector, offset, len, fingerprint, file: *i as u32, file_offset });
                }
                file_offset += extent.len();
            }
        }
        each(batch)
    }

    /// Opens the sectors and groups stretches by neighbouring frames.
    fn tasks(&self, stretches: &[ContentStretch]) -> Result<(Vec<ReadTask>, Readers), RestoreError> {
        let mut tasks = Vec::new();
        let mut readers = Readers::new();
        let sectors: Vec<u32> = stretches.chunk_by(|a, b| a.sector == b.sector).map(|some| some[0].sector).collect();
        let mut at = 0;
        for (&sector, opened) in sectors.iter().zip(lanes::open_all(self.sectors, &sectors)?) {
            let end = at + stretches[at..].partition_point(|stretch| stretch.sector == sector);
            match opened {
                Ok(reader) => {
                    split(&reader, sector, stretches, at..end, &mut tasks);
                    readers.insert(sector, reader);
                }
                Err(no) => self.lose(&mut self.root.worker(), &stretches[at..end], &no),
            }
            at = end;
        }
        Ok((tasks, readers))
    }

    /// Abandons these stretches, and reports each of their files once.
    fn lose(&self, extractor: &mut Extractor<'_>, stretches: &[ContentStretch], no: &NoReadableCopy) {
        for stretch in stretches {
            let Some(wanted) = self.window.files.get(stretch.file as usize) else { continue };
            let is_reported = wanted.failed.swap(true, Ordering::SeqCst);
            if !is_reported {
                self.fail_entry(&wanted.wish.entry, &wanted.at, no.why.clone(), FailureCause::of_stored(no.damage));
            }
            self.count_down(extractor, wanted, 1);
        }
    }

    fn task(&self, extractor: &mut Extractor<'_>, task: &ReadTask, readers: &Readers, stretches: &[ContentStretch]) {
        let mine = &stretches[task.stretches.clone()];
        let Some(reader) = readers.get(&task.sector) else { return };
        let (start, end) = bounds(mine);
        match open_frames(reader, start, end) {
            Ok(opened) => self.put(extractor, reader, mine, opened),
            Err(_) => {
                let table = reader.table();
                let frames = |stretch: &ContentStretch| {
                    (table.find(stretch.offset), table.find(stretch.offset + stretch.len - 1))
                };
                for some in mine.chunk_by(|a, b| frames(a) == frames(b)) {
                    self.read_with_fallback(extractor, reader.clone(), some);
                }
            }
        }
    }

    /// Reads stretches that share their frames, and falls back to other copies.
    fn read_with_fallback(
        &self,
        extractor: &mut Extractor<'_>,
        mut reader: Arc<SectorReader>,
        some: &[ContentStretch],
    ) {
        let Some(sector) = some.first().map(|stretch| stretch.sector) else { return };
        let (start, end) = bounds(some);
        // Each failure uses up one fallback, so the loop ends.
        loop {
            let failed = match open_frames(&reader, start, end) {
                Ok(opened) => return self.put(extractor, &reader, some, opened),
                Err(e) => e,
            };
            match self.sectors.after_failure(sector, &reader, &failed) {
                Ok(other) => reader = other,
                Err(no) => return self.lose(extractor, some, &no),
            }
        }
    }

    /// Writes stretches from `tar`, which begins at `start` of the tar stream. Those that fail their fingerprint are
    /// read again.
    fn put(
        &self,
        extractor: &mut Extractor<'_>,
        reader: &Arc<SectorReader>,
        some: &[ContentStretch],
        (tar, start): (Vec<u8>, u64),
    ) {
        let mut wrong = Vec::new();
        let mut write = |run: &[ContentStretch]| {
            let (from, to) = bounds(run);
            self.write(extractor, run, &tar[(from - start) as usize..(to - start) as usize])
        };
        for run in some.chunk_by(ContentStretch::is_joined_by) {
            if write(run) {
                continue;
            }
            if let [only] = run {
                wrong.push(*only);
                continue;
            }
            // Find out which of the joined stretches are wrong, and write the others.
            for one in run {
                if !write(std::slice::from_ref(one)) {
                    wrong.push(*one);
                }
            }
        }
        TAR_BUFFER.with(|b| *b.borrow_mut() = tar);
        for stretch in wrong {
            match self.sectors.after_failure(stretch.sector, reader, &SectorReadError::Fingerprint) {
                Ok(other) => self.read_with_fallback(extractor, other, &[stretch]),
                Err(no) => self.lose(extractor, &[stretch], &no),
            }
        }
    }
}

/// Where these stretches begin and end in the tar stream. They are sorted by where they begin.
fn bounds(some: &[ContentStretch]) -> (u64, u64) {
    let start = some.first().map_or(0, |stretch| stretch.offset);
    (start, some.iter().map(|stretch| stretch.offset.saturating_add(stretch.len)).max().unwrap_or(0))
}

/// Cuts one sector's stretches into tasks of neighbouring frames.
fn split(reader: &SectorReader, sector: u32, all: &[ContentStretch], range: Range<usize>, tasks: &mut Vec<ReadTask>) {
    let table = reader.table();
    let mut start = range.start;
    let mut first_tar = 0;
    let mut last_frame: Option<usize> = None;
    for i in range.clone() {
        let stretch = &all[i];
        let frame = table.find(stretch.offset);
        let end_frame = table.find(stretch.offset + stretch.len - 1);
        // A stretch outside the tar gets a task of its own, so that nothing else fails with it. And however stretches
        // overlap, a task stays bounded: all that is in one frame is less than a frame away from the first.
        let far = stretch.offset - first_tar;
        let near = match (last_frame, frame, end_frame) {
            (Some(last), Some(first), Some(_)) if first <= last => far < FRAME_TAR_MAX as u64,
            (Some(last), Some(first), Some(_)) => {
                let gap = match (table.frame(last), table.frame(first)) {
                    (Some((_, before)), Some((_, after))) => after.start - before.end,
                    _ => u64::MAX,
                };
                gap <= TASK_GAP && far < TASK_TAR
            }
            _ => false,
        };
        if i > start && !near {
            tasks.push(ReadTask { sector, stretches: start..i });
            start = i;
        }
        if i == start {
            first_tar = stretch.offset;
            last_frame = None;
        }
        if let Some(end) = end_frame {
            last_frame = Some(end.max(last_frame.unwrap_or(0)));
        }
    }
    if start < range.end {
        tasks.push(ReadTask { sector, stretches: start..range.end });
    }
}

thread_local! {
    /// Buffers that are reused from task to task, to save page faults.
    static TAR_BUFFER: std::cell::RefCell<Vec<u8>> = const { std::cell::RefCell::new(Vec::new()) };
    static RAW_BUFFER: std::cell::RefCell<crate::format::sector_reader::RawBuffer> = Default::default();
}

/// Opens the frames that hold this range of the tar stream: their bytes and where they begin.
pub(crate) fn open_frames(reader: &SectorReader, start: u64, end: u64) -> Result<(Vec<u8>, u64), SectorReadError> {
    let table = reader.table();
    let first = table.find(start).ok_or(SectorReadError::Range)?;
    let last = table.find(end.saturating_sub(1)).ok_or(SectorReadError::Range)?;
    let (_, first_tar) = table.frame(first).ok_or(SectorReadError::Range)?;
    let (_, last_tar) = table.frame(last).ok_or(SectorReadError::Range)?;
    let mut frames = FrameReader::new()?;
    let mut tar = TAR_BUFFER.with(|b| std::mem::take(&mut *b.borrow_mut()));
    tar.resize((last_tar.end - first_tar.start) as usize, 0);
    RAW_BUFFER.with_borrow_mut(|raw| {
        for i in first..=last {
            let (in_raw, in_tar) = table.frame(i).ok_or(SectorReadError::Range)?;
            let to = (in_tar.start - first_tar.start) as usize..(in_tar.end - first_tar.start) as usize;
            frames.read(reader.read_raw_into(in_raw, raw)?, &mut tar[to])?;
        }
        Ok((tar, first_tar.start))
    })
}
