//! A large file that is written in place changes in a few blocks, and storing their whole chunks again would waste much
//! space. So it is compared with its former content, position by position, by block hashes.
//!
//! Unchanged runs name the former extents, or parts of them. Changed runs go to the chunker like any new data, so
//! content that has moved is still found by the index.
//!
//! A run counts as unchanged only if its block hashes or its extent's fingerprint match, or if a disk reports it so. In
//! doubt it counts as changed. Only [reusable](reusable) extents are named again.

mod reusable;
mod shifted;

use std::ops::Range;

use self::reusable::ReusableExtents;
pub(super) use self::shifted::ShiftMatcher;
use super::PackContext;
use super::tracking::BlockTracking;
use crate::crypto::keyed_fingerprint;
use crate::dedup::blocks::dirty_bitmap::{self, DirtyBlock};
use crate::dedup::blocks::{BlockHash, BlockHashes, blocks};
use crate::limits::CHUNK_MIN;
use crate::scan::walk::PreviousContent;
use crate::tree::entry::Extent;
use crate::tree::extents::{Extents, ExtentsIter};

/// A shorter run beside a change is stored again, bytes. Its extent would soon have cost more in catalogs.
const RUN_MIN: u64 = 12 << 10;
/// Short runs no longer join a change that has this many times [`RUN_MIN`] bytes.
const JOINED_MAX: u64 = 4;
/// Bytes that are taken at once where the former content has none.
const STEP: u64 = 256 << 10;

/// Where unchanged bytes are in the former content.
pub(super) enum UnchangedRun {
    /// A whole extent, and its block hashes.
    Whole(Extent, Vec<BlockHash>),
    /// A part of one.
    Part { sector: u32, offset: u64 },
}

/// Takes a file's bytes in order: unchanged ones with their location, and changed ones without.
pub(super) type RunSink<'a, E> = dyn FnMut(&[u8], Option<UnchangedRun>) -> Result<(), E> + 'a;

pub(super) struct Patcher<'a> {
    shared: &'a PackContext<'a>,
    reusable: ReusableExtents<'a>,
    hashes: Option<BlockHashes>,
    /// Whether the former hashes have records of grains, and whether the new ones get them.
    had_grains: bool,
    gets_grains: bool,
    /// The first former extent that is not passed yet, its offset in the file, and the index of its first hash.
    next: Option<Extent>,
    rest_at: u64,
    rest_hash: u64,
    /// The further grains of an extent that was split.
    split: std::vec::IntoIter<Extent>,
    /// The extents after those. If they cannot be read, the rest of the file looks changed.
    later: ExtentsIter<&'a Extents>,
    joiner: RunJoiner,
}

impl<'a> Patcher<'a> {
    pub fn new(
        shared: &'a PackContext<'a>,
        former: &'a PreviousContent,
        hashes: Option<BlockHashes>,
        tracking: BlockTracking,
    ) -> Self {
        let mut later = former.extents.iter();
        let next = later.next().and_then(Result::ok);
        let had_grains = match &hashes {
            Some(hashes) => hashes.read(0, 1) == [dirty_bitmap::SIGN],
            None => false,
        };
        Self {
            shared,
            reusable: ReusableExtents::of(shared, former),
            hashes,
            had_grains,
            gets_grains: tracking == BlockTracking::Grains,
            next,
            rest_at: 0,
            // The sign takes the place of one hash.
            rest_hash: if had_grains { 1 } else { 0 },
            split: Default::default(),
            later,
            joiner: RunJoiner::default(),
        }
    }

    /// Advances to the former extent at `at`. Returns the number of bytes to read there, if the data goes on until
    /// `end`.
    pub fn step(&mut self, at: u64, end: u64) -> usize {
        while let Some(passed) = self.next
            && self.rest_at + passed.len() <= at
        {
            if let Extent::Data { len, .. } = passed {
                self.rest_hash += (self.records_len(self.had_grains) + blocks(self.rest_at, len).len()) as u64;
            }
            self.next = self.split.next().or_else(|| self.later.next()?.ok());
            self.rest_at += passed.len();
        }
        let end = match self.next {
            Some(next) => end.min(self.rest_at + next.len()),
            None => end,
        };
        let len = if self.usable().is_some() { end - at } else { STEP.min(end - at) };
        len as usize
    }

    /// The next former extent, if new data may rely on it.
    fn usable(&self) -> Option<Extent> {
        self.next.filter(|next| self.reusable.allows(next))
    }

    /// After [`Self::step`]: the former extent at the start of a range, if it is entirely in it. A hole is clipped.
    pub fn within(&self, range: Range<u64>) -> Option<Extent> {
        match self.next? {
            Extent::Hole(len) => Some(Extent::Hole(range.end.min(self.rest_at + len) - range.start)),
            Extent::Data { len, .. } => {
                let is_inside = self.rest_at == range.start && self.rest_at + len <= range.end;
                if is_inside { self.usable() } else { None }
            }
        }
    }

    /// The length of the next extent's grain records, counted in hashes, in a cache file with or without grains.
    fn records_len(&self, has_grains: bool) -> usize {
        match self.next {
            Some(next) if has_grains => dirty_bitmap::records_len(self.rest_at, next.len()),
            _ => 0,
        }
    }

    /// Former hashes of the next extent. Its records come first.
    fn cached(&self, skipped: usize, count: usize) -> Vec<BlockHash> {
        match &self.hashes {
            Some(hashes) => hashes.read(self.rest_hash + skipped as u64, count),
            None => vec![BlockHash::default(); count],
        }
    }

    fn grains(&self) -> Vec<DirtyBlock> {
        let Some(Extent::Data { len, fingerprint, .. }) = self.usable() else { return Vec::new() };
        self.shared.hasher.grains(&self.cached(0, self.records_len(self.had_grains)), &fingerprint, self.rest_at, len)
    }

    /// After [`Self::step`]: puts the grains of the former extent in its place, if one is unchanged. Returns their
    /// number.
    pub fn split<E>(&mut self, mut is_unchanged: impl FnMut(Range<u64>) -> Result<bool, E>) -> Result<usize, E> {
        let Some(Extent::Data { sector, offset, .. }) = self.usable() else { return Ok(0) };
        let mut extents = Vec::new();
        let mut saves = false;
        for DirtyBlock { range, fingerprint } in self.grains() {
            saves = saves || is_unchanged(self.rest_at + range.start as u64..self.rest_at + range.end as u64)?;
            extents.push(Extent::Data {
                sector,
                offset: offset + range.start as u64,
                len: range.len() as u64,
                fingerprint,
            });
        }
        if !saves {
            return Ok(0);
        }
        self.rest_hash += self.records_len(self.had_grains) as u64;
        self.split = extents.into_iter();
        self.next = self.split.next();
        Ok(1 + self.split.len())
    }

    /// Keeps the extent from [`Self::within`] without its bytes.
    pub fn keep<E>(&mut self, extent: Extent, sink: &mut RunSink<'_, E>) -> Result<(), E> {
        let records_len = self.records_len(self.had_grains);
        let mut hashes = self.cached(0, records_len + blocks(self.rest_at, extent.len()).len());
        if self.had_grains != self.gets_grains {
            hashes.splice(..records_len, vec![BlockHash::default(); self.records_len(self.gets_grains)]);
        }
        self.end(sink)?;
        sink(&[], Some(UnchangedRun::Whole(extent, hashes)))
    }

    /// Compares the bytes that [`Self::step`] asked for.
    pub fn compare<E>(&mut self, at: u64, bytes: &[u8], sink: &mut RunSink<'_, E>) -> Result<(), E> {
        let Some(extent @ Extent::Data { sector, offset, len, fingerprint }) = self.usable() else {
            return self.joiner.change(bytes, sink);
        };
        let PackContext { hasher, fingerprint_key, .. } = self.shared;
        let skipped = at - self.rest_at;
        let grains = self.grains();
        let all: Vec<Range<usize>> = blocks(at, bytes.len() as u64).collect();
        let hash = |block: &Range<usize>| {
            let start = skipped as usize + block.start;
            match grains.get(grains.partition_point(|grain| grain.range.end <= start)) {
                Some(grain) => hasher.hash(&grain.fingerprint, start - grain.range.start, &bytes[block.clone()]),
                None => hasher.hash(&fingerprint, start, &bytes[block.clone()]),
            }
        };
        let now: Vec<BlockHash> = all.iter().map(hash).collect();
        let records_len = self.records_len(self.had_grains);
        let then = self.cached(records_len + blocks(self.rest_at, skipped + 1).len() - 1, now.len());
        let same: Vec<bool> = now.iter().enumerate().map(|(i, hash)| then.get(i) == Some(hash)).collect();
        let is_whole_extent = bytes.len() as u64 == len;
        // If no hash matches, the cache may have lost them. Then the fingerprint decides.
        let matches_by_fingerprint =
            || !same.contains(&true) && keyed_fingerprint(fingerprint_key, bytes) == fingerprint;
        if is_whole_extent && (now == then || matches_by_fingerprint()) {
            let has_grains = !grains.is_empty();
            let needs_grains = self.records_len(self.gets_grains) > 0;
            let hashes = match (has_grains, needs_grains) {
                (false, false) => now,
                (false, true) => hasher.with_grains(fingerprint_key, &fingerprint, at, bytes),
                (true, false) => hasher.of_extent(&fingerprint, at, bytes).collect(),
                (true, true) => [self.cached(0, records_len), now].concat(),
            };
            return self.joiner.same(bytes, UnchangedRun::Whole(extent, hashes), sink);
        }
        let mut done = 0;
        for run in same.chunk_by(|a, b| a == b) {
            let range = all[done].start..all[done + run.len() - 1].end;
            done += run.len();
            let part = UnchangedRun::Part { sector, offset: offset + skipped + range.start as u64 };
            if run[0] {
                self.joiner.same(&bytes[range], part, sink)?
            } else {
                self.joiner.change(&bytes[range], sink)?
            }
        }
        Ok(())
    }

    /// Ends the data before a hole or the end of the file.
    pub fn end<E>(&mut self, sink: &mut RunSink<'_, E>) -> Result<(), E> {
        self.joiner.end(sink)
    }
}

/// Passes runs on to a sink, and joins short unchanged ones to the changes beside them.
#[derive(Default)]
struct RunJoiner {
    /// Bytes of the change that has not ended yet.
    changed: u64,
    /// A short unchanged run. It joins a change that follows it.
    held: Option<(Vec<u8>, UnchangedRun)>,
}

impl RunJoiner {
    /// Passes changed bytes on, together with a short run that was held before them.
    fn change<E>(&mut self, bytes: &[u8], sink: &mut RunSink<'_, E>) -> Result<(), E> {
        if let Some((held, _)) = self.held.take() {
            self.changed += held.len() as u64;
            sink(&held, None)?;
        }
        self.changed += bytes.len() as u64;
        sink(bytes, None)
    }

    /// Passes unchanged bytes on, unless they are too few to be worth an extent beside a change.
    fn same<E>(&mut self, bytes: &[u8], same: UnchangedRun, sink: &mut RunSink<'_, E>) -> Result<(), E> {
        let is_short = (bytes.len() as u64) < RUN_MIN;
        let joins = is_short && (1..JOINED_MAX * RUN_MIN).contains(&self.changed);
        // Content that has moved still has zeros in some of the same places. They must not break up its chunks.
        let is_chance = self.changed >= CHUNK_MIN as u64 && bytes.iter().all(|byte| *byte == 0);
        if joins || is_chance {
            return self.change(bytes, sink);
        }
        self.end(sink)?;
        if is_short {
            self.held = Some((bytes.to_vec(), same));
            return Ok(());
        }
        sink(bytes, Some(same))
    }

    /// Ends a run.
    fn end<E>(&mut self, sink: &mut RunSink<'_, E>) -> Result<(), E> {
        self.changed = 0;
        match self.held.take() {
            Some((bytes, same)) => sink(&bytes, Some(same)),
            None => Ok(()),
        }
    }
}
