//! Answers a query about a few paths of nested sources, without reading their whole catalogs.
//!
//! The merge of nested sources decides a path by the entries around it: its *context*, as `tree/seek.rs` explains. So
//! the merge gets only the wanted entries and their context. Its verdicts on the context itself may be wrong, and must
//! be dropped. A hard link whose file several sources may hold needs all entries, so the walk then restarts.

use std::collections::BTreeSet;

use zoneward_sectors::catalog::MergedEntries;
use zoneward_sectors::tree::entry::{Entry, EntryKind, is_at_or_below, path_cmp};
use zoneward_zone::errors::ZoneError;

use super::chain::{LayerChain, LineStream};
use super::{History, HistoryItem};
use crate::tree::{Branch, BranchEntries, BranchEntry, below, context_in, join, run_of};

/// A source of a branch, and its location in the tree.
pub(super) struct BranchSource {
    pub chain: LayerChain,
    pub at: Vec<u8>,
}

/// Tree locations whose entries are context.
#[derive(Default)]
pub(super) struct MergeContext(pub BTreeSet<Vec<u8>>);

impl MergeContext {
    pub fn add_above(&mut self, place: &[u8]) {
        let ends = place.iter().enumerate().filter(|(_, b)| **b == b'/').map(|(i, _)| i);
        self.0.extend(ends.chain([0]).map(|end| place[..end].to_vec()));
    }
}

pub(super) fn sides(history: &History, branch: &Branch) -> Result<Vec<BranchSource>, ZoneError> {
    branch.sources().zip(branch.tops()).map(|(held, at)| Ok(BranchSource { chain: history.chain(held)?, at })).collect()
}

/// Whether several sources may hold a location.
pub(super) fn overlap(sides: &[BranchSource], place: &[u8]) -> bool {
    sides.iter().filter(|side| is_at_or_below(place, &side.at)).count() > 1
}

impl BranchSource {
    /// The path of a location inside this source.
    fn inside<'p>(&self, place: &'p [u8]) -> Option<&'p [u8]> {
        if is_at_or_below(place, &self.at) { Some(below(place, &self.at)) } else { None }
    }

    /// The entry at a location, and for a hard link its file too.
    fn entry_and_holder(&self, place: &[u8]) -> Result<Vec<Entry>, ZoneError> {
        let Some(path) = self.inside(place) else { return Ok(Vec::new()) };
        let Some((entry, _)) = self.chain.get(path)? else { return Ok(Vec::new()) };
        if entry.meta.kind == EntryKind::HardLink
            && let Some((holder, _)) = self.chain.get(&entry.link)?
        {
            return Ok(vec![entry, holder]);
        }
        Ok(vec![entry])
    }

    fn context(&self, context: &MergeContext) -> Result<LineStream, ZoneError> {
        let mut all = Vec::new();
        for dir in context.0.iter().filter_map(|place| self.inside(place)) {
            all.extend(context_in(dir, |from| self.chain.range(from, dir))?);
        }
        Ok(run_of(all))
    }

    /// The entries at and below a location.
    pub fn subtree(&self, place: &[u8]) -> Result<LineStream, ZoneError> {
        let top: &[u8] = match self.inside(place) {
            Some(top) => top,
            None if is_at_or_below(&self.at, place) => b"",
            None => return Ok(run_of(Vec::new())),
        };
        Ok(Box::new(self.chain.range(top, top)?.lines()))
    }
}

/// Merges the runs that `feed` gives for each source. Paths in the result are relative to `top`.
pub(super) fn merge(
    (branch, sides): (&Branch, &[BranchSource]),
    top: &[u8],
    context: &MergeContext,
    feed: impl Fn(&BranchSource) -> Result<Vec<LineStream>, ZoneError>,
) -> Result<BranchEntries, ZoneError> {
    let mut in_order = sides.iter();
    branch.entries(top, |_| {
        let mut runs = Vec::new();
        if let Some(side) = in_order.next() {
            runs = feed(side)?;
            if sides.len() > 1 {
                runs.push(side.context(context)?);
            }
        }
        Ok(MergedEntries::new(runs)?)
    })
}

/// The entry at one location. A hard link takes over its file, because the merge is given that too.
pub(super) fn one(history: &History, branch: &Branch, place: &[u8]) -> Result<Option<BranchEntry>, ZoneError> {
    let mut context = MergeContext::default();
    context.add_above(place);
    let feed =
        |side: &BranchSource| -> Result<Vec<LineStream>, ZoneError> { Ok(vec![run_of(side.entry_and_holder(place)?)]) };
    let first = merge((branch, &sides(history, branch)?), place, &context, feed)?.next().transpose()?;
    Ok(first.filter(|reported| reported.entry.path.is_empty()))
}

/// Decides by its location and item whether an entry belongs to the answer.
type Wanted<'a> = Box<dyn Fn(&[u8], &HistoryItem) -> bool + Send + 'a>;

/// The wanted items of a branch, in path order.
pub(super) struct BranchWalk<'a> {
    branch: Branch,
    sides: Vec<BranchSource>,
    entries: BranchEntries,
    wanted: Wanted<'a>,
    /// The location at which the answer resumes, once the walk has restarted with all entries.
    resumed: Option<Vec<u8>>,
}

impl<'a> BranchWalk<'a> {
    pub fn new(branch: Branch, sides: Vec<BranchSource>, entries: BranchEntries, wanted: Wanted<'a>) -> Self {
        Self { branch, sides, entries, wanted, resumed: None }
    }

    /// Everything at and below these locations.
    pub fn below(history: &History, branch: Branch, places: Vec<Vec<u8>>) -> Result<Self, ZoneError> {
        let sides = sides(history, &branch)?;
        let mut context = MergeContext::default();
        for place in &places {
            if overlap(&sides, place) {
                context.add_above(place);
            }
        }
        // A source may be below a location that the outer one lacks.
        for side in &sides {
            if places.iter().any(|place| is_at_or_below(&side.at, place)) {
                context.add_above(&side.at);
            }
        }
        let feed = |side: &BranchSource| places.iter().map(|place| side.subtree(place)).collect();
        let entries = merge((&branch, &sides), &branch.top, &context, feed)?;
        let wanted = move |at: &[u8], _: &HistoryItem| places.iter().any(|place| is_at_or_below(at, place));
        Ok(Self::new(branch, sides, entries, Box::new(wanted)))
    }

    /// Whether this is a hard link whose file another source may have replaced. The first link that is left then takes
    /// the file's content, and only a walk over all entries finds that one.
    fn needs_all(&self, by: usize, place: &[u8], item: &HistoryItem) -> Result<bool, ZoneError> {
        let is_linked = item.meta.nlink > 1 || item.meta.kind == EntryKind::HardLink;
        if !is_linked || self.sides.len() < 2 {
            return Ok(false);
        }
        let Some(side) = self.sides.get(by) else { return Ok(false) };
        let Some((stored, _)) = side.chain.get(below(place, &side.at))? else { return Ok(false) };
        Ok(stored.meta.kind == EntryKind::HardLink && overlap(&self.sides, &join(&side.at, &stored.link)))
    }

    fn step(&mut self) -> Result<Option<HistoryItem>, ZoneError> {
        while let Some(reported) = self.entries.next().transpose()? {
            let by = reported.by;
            let place = join(&self.branch.top, &reported.entry.path);
            if let Some(from) = &self.resumed
                && path_cmp(&place, from).is_lt()
            {
                continue;
            }
            let item = HistoryItem::of(&self.branch, reported);
            if !(self.wanted)(&place, &item) {
                continue;
            }
            if self.resumed.is_some() || !self.needs_all(by, &place, &item)? {
                return Ok(Some(item));
            }
            self.entries = everything(&self.branch, &self.sides)?;
            self.resumed = Some(place);
        }
        Ok(None)
    }
}

pub(super) fn everything(branch: &Branch, sides: &[BranchSource]) -> Result<BranchEntries, ZoneError> {
    merge((branch, sides), &branch.top, &MergeContext::default(), |side| Ok(vec![side.subtree(b"")?]))
}

impl Iterator for BranchWalk<'_> {
    type Item = Result<HistoryItem, ZoneError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.step().transpose()
    }
}
