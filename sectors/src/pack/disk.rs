//! A disk is too large to read whole for each backup. So only the ranges that hold data are read, and of those only the
//! grains that may have changed.
//!
//! The disk is passed along its former extents. An extent that the disk reports as unchanged is kept without being
//! read. All else is read and goes to the patcher, and ranges of zeros become holes. A wrong report would keep stale
//! content, so an audit reads everything and counts the reports that were wrong.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::PackContext;
use super::backpressure::{PieceSender, PipelineClosed};
use super::cutter::{ContentCutter, CutBuffer};
use super::patch::Patcher;
use super::tracking::BlockTracking;
use super::work::{LargeEnd, LargeFile, StoreMode};
use crate::crypto::keyed_fingerprint;
use crate::dedup::blocks::BlockHashes;
use crate::limits::CHUNK_AVG;
use crate::scan::diff::{DiskAsFile, DiskBlocks, DiskTally};
use crate::scan::walk::FallbackEntry;
use crate::tree::entry::Extent;

/// No further extent is split into grains once a disk has so many more extents than chunks: each backup lists them all.
const SPLIT_EXTENTS_MAX: usize = 250_000;

pub fn is_zero(bytes: &[u8]) -> bool {
    static ZEROS: [u8; 4096] = [0; 4096];
    bytes.chunks(ZEROS.len()).all(|some| some == &ZEROS[..some.len()])
}

enum Halt {
    Closed,
    Unread(io::Error),
}

impl From<PipelineClosed> for Halt {
    fn from(_: PipelineClosed) -> Self {
        Self::Closed
    }
}

impl From<io::Error> for Halt {
    fn from(e: io::Error) -> Self {
        Self::Unread(e)
    }
}

pub(super) fn feed<'a>(
    shared: &'a PackContext<'a>,
    out: &mut PieceSender<'a>,
    disk: DiskAsFile,
) -> Result<(), PipelineClosed> {
    let DiskAsFile { path, meta, xattrs, blocks, former, has_bitmap, is_audited, tally } = disk;
    shared.progress.current.tell(&path);
    let hashes = shared.blocks.as_deref().and_then(|dir| BlockHashes::open(dir, former.extents.mark()));
    let tracking = if has_bitmap { BlockTracking::Grains } else { BlockTracking::Always };
    let large = Arc::new(LargeFile {
        path,
        meta,
        xattrs,
        prefix: Vec::new(),
        fallback: FallbackEntry::default(),
        stored: 0,
        tracking,
    });
    let cutter = ContentCutter { shared, out, input: blocks, large, mode: StoreMode::Patches, sparse: None, sent: 0 };
    let cut = cutter.begin();
    let patcher = Patcher::new(shared, &former, hashes, tracking);
    let chunks = former.extents.sums().data_len as usize / CHUNK_AVG;
    let grains_left = if is_audited { 0 } else { (chunks + SPLIT_EXTENTS_MAX).saturating_sub(former.extents.len()) };
    let mut reading = Reading { cutter, cut, patcher, grains_left, is_audited, tally: &tally, data_end: 0 };
    let error = match reading.all(meta.size) {
        Ok(()) => None,
        Err(Halt::Closed) => return Err(PipelineClosed),
        Err(Halt::Unread(e)) => Some(io::Error::other(tally.failure.get_or_init(|| e).to_string())),
    };
    reading.cutter.send(reading.cut, Some(LargeEnd { full: true, error, ..LargeEnd::default() }))
}

struct Reading<'f, 'a> {
    cutter: ContentCutter<'f, 'a, Box<dyn DiskBlocks>>,
    cut: CutBuffer,
    patcher: Patcher<'f>,
    /// How many more extents may be made by splitting into grains.
    grains_left: usize,
    is_audited: bool,
    tally: &'f DiskTally,
    /// The end of the last data. Everything since then becomes one hole, as a catalog's reader would make it.
    data_end: u64,
}

impl Reading<'_, '_> {
    fn all(&mut self, len: u64) -> Result<(), Halt> {
        let mut start = 0;
        let mut at = 0;
        let mut space = Vec::new();
        while at < len {
            let (is_data, end) = self.cutter.input.run_at(at)?;
            let end = end.clamp(at + 1, len);
            // Neighbouring runs of data are joined, so that their borders cut no extent.
            if !is_data {
                self.data(start..at, &mut space)?;
                start = end;
            }
            at = end;
        }
        self.data(start..len, &mut space)?;
        Ok(self.hole_until(len)?)
    }

    /// Stores a range that holds data. `room` is a read buffer that is reused.
    fn data(&mut self, Range { start: mut at, end }: Range<u64>, space: &mut Vec<u8>) -> Result<(), Halt> {
        while at < end {
            if self.cutter.out.is_stopped() {
                return Err(Halt::Closed);
            }
            let mut len = self.patcher.step(at, end) as u64;
            let unchanged = self.unchanged(at, if self.is_audited { at + len } else { end })?;
            if unchanged.is_none() && self.grains_left > 0 && self.split(at..end)? {
                continue;
            }
            if let Some(extent) = unchanged {
                len = extent.len();
            }
            let trusted = if self.is_audited { None } else { unchanged };
            match trusted {
                Some(Extent::Hole(_)) => {}
                Some(extent) => {
                    self.begin_data(at, len)?;
                    self.patcher.keep(extent, &mut |bytes, same| self.cutter.take(&mut self.cut, bytes, same))?;
                }
                None => {
                    space.resize(space.len().max(len as usize), 0);
                    self.read(&mut space[..len as usize], at, unchanged)?;
                }
            }
            at += len;
        }
        Ok(())
    }

    /// Splits the former extent at the start of some data, if that saves reading.
    fn split(&mut self, data: Range<u64>) -> io::Result<bool> {
        let count = self.patcher.split(|grain| {
            let is_inside = data.start <= grain.start && grain.end <= data.end;
            io::Result::Ok(is_inside && self.cutter.input.first_change(grain.clone())? == grain.end)
        })?;
        self.grains_left = self.grains_left.saturating_sub(count);
        Ok(count > 0)
    }

    /// The former extent that begins at `at`, or a part of a former hole, if the disk reports it as unchanged.
    fn unchanged(&mut self, at: u64, end: u64) -> io::Result<Option<Extent>> {
        let Some(former) = self.patcher.within(at..end) else { return Ok(None) };
        let unchanged_len = self.cutter.input.first_change(at..at + former.len())? - at;
        Ok(match former {
            Extent::Hole(_) if unchanged_len > 0 => Some(Extent::Hole(unchanged_len)),
            Extent::Data { len, .. } if unchanged_len == len => Some(former),
            _ => None,
        })
    }

    /// Reads and stores a range. In an audit, `expected` is the extent that the disk reported as unchanged.
    fn read(&mut self, bytes: &mut [u8], at: u64, expected: Option<Extent>) -> Result<(), Halt> {
        let shared = self.cutter.shared;
        let len = bytes.len() as u64;
        self.cutter.input.read_at(bytes, at)?;
        shared.progress.read.fetch_add(len, Ordering::Relaxed);
        let is_hole = is_zero(bytes);
        let is_missed = match expected {
            None => false,
            Some(Extent::Hole(_)) => !is_hole,
            Some(Extent::Data { fingerprint, .. }) => keyed_fingerprint(&shared.fingerprint_key, bytes) != fingerprint,
        };
        if is_missed {
            self.tally.missed.fetch_add(1, Ordering::Relaxed);
        }
        if !is_hole {
            self.begin_data(at, len)?;
            self.patcher.compare(at, bytes, &mut |bytes, same| self.cutter.take(&mut self.cut, bytes, same))?;
        }
        Ok(())
    }

    fn begin_data(&mut self, at: u64, len: u64) -> Result<(), PipelineClosed> {
        if at > self.data_end {
            self.hole_until(at)?;
        }
        self.data_end = at + len;
        self.tally.data.fetch_add(len, Ordering::Relaxed);
        Ok(())
    }

    fn hole_until(&mut self, end: u64) -> Result<(), PipelineClosed> {
        self.patcher.end(&mut |bytes, same| self.cutter.take(&mut self.cut, bytes, same))?;
        self.cutter.end_chunk(&mut self.cut);
        self.cutter.hole(&mut self.cut, end - self.data_end);
        Ok(())
    }
}
