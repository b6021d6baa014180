//! Compares a file with its former content by [subchunks](crate::dedup::subchunks), which are found wherever they have
//! moved. Neighbouring matches are joined, and then divided where the former extents end. So an unchanged extent is
//! named again as it was, and a catalog gains only about two extents for each change.

use std::collections::HashMap;

use super::reusable::ReusableExtents;
use super::{RunJoiner, RunSink, UnchangedRun};
use crate::dedup::blocks::BlockHash;
use crate::dedup::subchunks::SubchunkList;
use crate::pack::PackContext;
use crate::scan::walk::PreviousContent;
use crate::tree::entry::Extent;

pub(in crate::pack) struct ShiftMatcher<'a> {
    reusable: ReusableExtents<'a>,
    /// The former extents and subchunks, each after its offset in the former file.
    extents: Vec<(u64, Extent)>,
    subchunks: Vec<(u64, BlockHash)>,
    by_hash: HashMap<BlockHash, u32>,
    /// The subchunk that is tried first. Of several equal ones, it is the one that continues the run.
    expected: usize,
    /// Matched bytes of one former extent that are not passed on yet, and their offset in the former file.
    run: Vec<u8>,
    run_at: u64,
    joiner: RunJoiner,
}

impl<'a> ShiftMatcher<'a> {
    /// `None` if the former extents cannot be read.
    pub fn new(shared: &'a PackContext<'a>, former: &'a PreviousContent, list: &SubchunkList) -> Option<Self> {
        let starts = former.extents.starts(1).ok()?;
        let extents = starts.into_iter().zip(former.extents.to_vec().ok()?).collect();
        let mut subchunks = Vec::with_capacity(list.all.len());
        let mut by_hash = HashMap::with_capacity(list.all.len());
        let mut at = 0;
        for subchunk in &list.all {
            by_hash.entry(subchunk.hash).or_insert(subchunks.len() as u32);
            subchunks.push((at, subchunk.hash));
            at += u64::from(subchunk.len);
        }
        Some(Self {
            reusable: ReusableExtents::of(shared, former),
            extents,
            subchunks,
            by_hash,
            expected: 0,
            run: Vec::new(),
            run_at: 0,
            joiner: RunJoiner::default(),
        })
    }

    /// Takes the file's next subchunk.
    pub fn compare<E>(&mut self, mut bytes: &[u8], hash: BlockHash, sink: &mut RunSink<'_, E>) -> Result<(), E> {
        let found = match self.subchunks.get(self.expected) {
            Some((_, expected)) if *expected == hash => Some(self.expected),
            _ => self.by_hash.get(&hash).map(|index| *index as usize),
        };
        let Some(index) = found else {
            self.end_run(sink)?;
            self.expected += 1;
            return self.joiner.change(bytes, sink);
        };
        self.expected = index + 1;
        let (at, _) = self.subchunks[index];
        if at != self.run_end() {
            self.end_run(sink)?;
            self.run_at = at;
        }
        while !bytes.is_empty() {
            let Some((start, extent)) = self.extent_at(self.run_end()) else {
                return self.joiner.change(bytes, sink);
            };
            let end = start + extent.len();
            let (inside, rest) = bytes.split_at(bytes.len().min((end - self.run_end()) as usize));
            self.run.extend_from_slice(inside);
            bytes = rest;
            if self.run_end() == end || !self.reusable.allows(&extent) {
                self.end_run(sink)?;
            }
        }
        Ok(())
    }

    pub fn end<E>(&mut self, sink: &mut RunSink<'_, E>) -> Result<(), E> {
        self.end_run(sink)?;
        self.joiner.end(sink)
    }

    fn run_end(&self) -> u64 {
        self.run_at + self.run.len() as u64
    }

    /// The former extent that has the byte at this offset, after its own offset.
    fn extent_at(&self, at: u64) -> Option<(u64, Extent)> {
        self.extents.get(self.extents.partition_point(|(start, extent)| start + extent.len() <= at)).copied()
    }

    fn end_run<E>(&mut self, sink: &mut RunSink<'_, E>) -> Result<(), E> {
        if self.run.is_empty() {
            return Ok(());
        }
        match self.extent_at(self.run_at) {
            Some((start, extent @ Extent::Data { sector, offset, len, .. })) if self.reusable.allows(&extent) => {
                let same = if self.run.len() as u64 == len {
                    UnchangedRun::Whole(extent, Vec::new())
                } else {
                    UnchangedRun::Part { sector, offset: offset + self.run_at - start }
                };
                self.joiner.same(&self.run, same, sink)?;
            }
            _ => self.joiner.change(&self.run, sink)?,
        }
        self.run_at = self.run_end();
        self.run.clear();
        Ok(())
    }
}
