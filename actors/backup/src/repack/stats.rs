//! Measures what takes the space: each source, or each child of a path. Content is deduplicated and compressed, so
//! the sizes of files do not say that.
//!
//! This is the prune's own measurement, with an *owner* on each live range. A byte counts as stored for each of its
//! owners, and as exclusive if it has only one. Each run of layers is read once, so the time grows with the changes
//! and not with the number of backups. Bytes are those of one copy.

mod paths;
mod sources;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use zoneward_model::records::RawSector;
use zoneward_sectors::catalog::CatalogLine;
use zoneward_sectors::format::frames::padme;
use zoneward_sectors::ids::{LayerId, SectorId, SourceId, TargetId};
use zoneward_sectors::pack::{LiveContent, LiveStretch};
use zoneward_zone::util::log::chain;
use zoneward_zone::{Zone, cache};

pub use self::paths::{NamedSpace, PathSpace, of_path};
pub use self::sources::{SourceSpace, ZoneSpace, growth_baselines, of_sources};
use super::choice::{ListedLines, count_lines, keep_complete, parts_of};
use super::runs::LayerRuns;
use super::usage::{FrameWeights, NEW_SECTOR_OVERHEAD, is_mixed, member, scaled};
use super::{RepackView, needs_any, staying};

/// The owner of the bytes that a question is not about. They still keep shared bytes from being exclusive.
const OUTSIDE: u32 = 0;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpaceUse {
    pub stored: u64,
    /// The part that nothing else needs.
    pub exclusive: u64,
}

impl SpaceUse {
    fn add(&mut self, bytes: u64, is_exclusive: bool) {
        self.stored += bytes;
        if is_exclusive {
            self.exclusive += bytes;
        }
    }
}

/// An answer, and what makes it less exact.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Measured<T> {
    pub value: T,
    /// The write-only sources. They count with the whole sectors that they need.
    pub write_only: BTreeSet<SourceId>,
    /// The sources with catalogs that could not be read. Those count with whole sectors too.
    pub unread: BTreeSet<SourceId>,
    /// The number of sectors whose seek tables could not be read.
    pub unweighed: usize,
    /// The targets that were open.
    targets: BTreeSet<TargetId>,
}

impl<T> Measured<T> {
    /// True if everything that was needed could be read.
    fn is_complete(&self) -> bool {
        self.unread.is_empty() && self.unweighed == 0
    }
}

/// The kept catalogs of a zone.
struct KeptCatalogs<'a> {
    zone: &'a Zone,
    runs: LayerRuns,
    write_only: BTreeSet<SourceId>,
}

impl<'a> KeptCatalogs<'a> {
    fn of(zone: &'a Zone) -> Self {
        let state = zone.state();
        let runs = LayerRuns::of(staying(state));
        // The owner's key changes nothing here, so that the cache never gets the names of such a source.
        let keyless = state.keyless();
        let mut write_only = BTreeSet::new();
        for run in &runs.runs {
            let is_write_only = state.source_ever(run.source).is_some_and(|source| source.write_only);
            if is_write_only || needs_any(state, &run.layers, &keyless) {
                write_only.insert(run.source);
            }
        }
        Self { zone, runs, write_only }
    }

    /// `question` has all that `measure` depends on, besides the catalogs.
    fn query<T>(self, question: impl Serialize, measure: impl FnOnce(&mut OwnedRanges) -> T + 'a) -> StatsQuery<'a, T> {
        // Lists and ids always serialize.
        let question = serde_json::to_vec(&(question, &self.runs.runs, &self.write_only)).unwrap_or_default();
        StatsQuery { kept: self, question, measure: Box::new(measure) }
    }
}

pub struct StatsQuery<'a, T> {
    kept: KeptCatalogs<'a>,
    question: Vec<u8>,
    measure: Box<dyn FnOnce(&mut OwnedRanges) -> T + 'a>,
}

impl<T: Serialize + DeserializeOwned> StatsQuery<'_, T> {
    fn known(&self) -> Option<Measured<T>> {
        cache::load_stats(&self.kept.zone.home, self.kept.zone.state(), &self.question)
    }

    /// The answer, if a complete one is cached. This needs no target.
    pub fn cached(self) -> Option<Measured<T>> {
        self.known().filter(Measured::is_complete)
    }

    /// The cached answer, or else a new one. An incomplete one is measured again once another target is open.
    pub fn answer(self) -> Measured<T> {
        let zone = self.kept.zone;
        let targets: BTreeSet<TargetId> = zone.targets().keys().copied().collect();
        if let Some(known) = self.known()
            && (known.is_complete() || targets.is_subset(&known.targets))
        {
            return known;
        }
        let mut ranges = OwnedRanges::new(&self.kept);
        let value = (self.measure)(&mut ranges);
        let OwnedRanges { unread, weights, .. } = ranges;
        let write_only = self.kept.write_only.clone();
        let measured = Measured { value, write_only, unread, unweighed: weights.unread.len(), targets };
        cache::store_stats(&zone.home, zone.state(), &self.question, &measured);
        measured
    }
}

/// The live ranges of all sectors, each with its owner.
struct OwnedRanges<'a> {
    kept: &'a KeptCatalogs<'a>,
    view: RepackView,
    stretches: Vec<LiveStretch>,
    listed: BTreeMap<SectorId, ListedLines>,
    unread: BTreeSet<SourceId>,
    weights: FrameWeights,
}

impl<'a> OwnedRanges<'a> {
    fn new(kept: &'a KeptCatalogs<'a>) -> Self {
        Self {
            kept,
            view: RepackView::of(kept.zone),
            stretches: Vec::new(),
            listed: BTreeMap::new(),
            unread: BTreeSet::new(),
            weights: FrameWeights::default(),
        }
    }

    /// Reads the catalogs. `owner_of` gets the position of a run and one of its lines. Without a line, it names the
    /// owner of the run's own catalog parts.
    fn read(&mut self, mut owner_of: impl FnMut(usize, Option<&CatalogLine>) -> u32) {
        let view = &self.view;
        let number = |id: SectorId| view.opener.table().number(id);
        let mut alive = LiveContent::default();
        for (at, run) in self.kept.runs.runs.iter().enumerate() {
            let owner = owner_of(at, None);
            if !self.kept.write_only.contains(&run.source) {
                alive.set_owner(owner);
                match count_lines(view, run, &mut alive, &mut self.listed, |line| owner_of(at, Some(line))) {
                    Ok(lines) => {
                        // A prune merges the layers of a run, and drops the lines that later ones replace.
                        let stored_lines: u64 = parts_of(&view.state, run).map(|part| part.entries).sum();
                        for part in parts_of(&view.state, run) {
                            let tar = member(part.offset, scaled(part.length, lines, stored_lines));
                            self.stretches.push(LiveStretch { sector: number(part.sector), tar, owner });
                        }
                        continue;
                    }
                    Err(e) => {
                        tracing::debug!(error = %chain(&e), "stats cannot read a catalog");
                        self.unread.insert(run.source);
                    }
                }
            }
            let (sectors, _) = view.state.needed_by(&run.layers);
            for sector in sectors.iter().filter_map(|id| view.state.sectors.get(id)) {
                self.stretches.push(LiveStretch { sector: number(sector.id), tar: 0..sector.tar_len, owner });
            }
        }
        keep_complete(&mut self.listed, &view.state);
        alive.each_stretch(|stretch| self.stretches.push(stretch));
        self.stretches.sort_unstable_by_key(|stretch| (stretch.sector, stretch.tar.start));
    }

    /// Cuts the live bytes into pieces that have the same owners throughout, and passes each on with its stored bytes.
    /// The pieces of a sector add up to its live bytes, with their share of its index and its padding.
    fn each_piece(&mut self, mut take: impl FnMut(SectorId, u64, &[u32])) {
        let view = &self.view;
        let mut sectors: Vec<(&RawSector, &[LiveStretch], u64)> = Vec::new();
        let mut to_weigh = Vec::new();
        for stretches in self.stretches.chunk_by(|a, b| a.sector == b.sector) {
            let [first, ..] = stretches else { continue };
            let id = view.opener.table().id(first.sector);
            let Some(sector) = id.and_then(|id| view.state.sectors.get(&id)) else { continue };
            if stretches.iter().all(|stretch| stretch.owner == OUTSIDE) {
                continue;
            }
            let headers = self.listed.get(&sector.id).map_or(0, |listed| listed.headers);
            let used = headers + covered(stretches, |tar| tar.end - tar.start);
            let is_divided = stretches.iter().any(|stretch| stretch.owner != first.owner);
            if (is_divided || is_mixed(sector, used)) && view.opener.has_key(sector.id) {
                to_weigh.push(sector.id);
            }
            sectors.push((sector, stretches, used));
        }
        self.weights.fetch(view, to_weigh);
        for (sector, stretches, used) in sectors {
            let weight = covered(stretches, |tar| self.weights.weigh(sector, &tar));
            let after_prune = padme(weight + NEW_SECTOR_OVERHEAD).min(sector.raw_len);
            let live = if is_mixed(sector, used) { after_prune } else { sector.raw_len };
            let mut weighed = 0;
            let mut given = 0;
            sweep(stretches, |tar, owners| {
                weighed += self.weights.weigh(sector, &tar);
                // Rounding the running sum loses no byte.
                let until_here = scaled(live, weighed, weight);
                take(sector.id, until_here - given, owners);
                given = until_here;
            });
        }
    }
}

/// Adds up a figure over the bytes that any of these stretches has. They are sorted by their starts.
fn covered(stretches: &[LiveStretch], figure: impl Fn(Range<u64>) -> u64) -> u64 {
    let mut end = 0;
    let mut sum = 0;
    for stretch in stretches {
        if stretch.tar.end > end {
            sum += figure(stretch.tar.start.max(end)..stretch.tar.end);
            end = stretch.tar.end;
        }
    }
    sum
}

/// Passes on each range between two ends of stretches that has any owner, with its owners in ascending order.
fn sweep(stretches: &[LiveStretch], mut take: impl FnMut(Range<u64>, &[u32])) {
    let mut ends = Vec::with_capacity(2 * stretches.len());
    for stretch in stretches.iter().filter(|stretch| !stretch.tar.is_empty()) {
        ends.extend([(stretch.tar.start, stretch.owner, 1), (stretch.tar.end, stretch.owner, -1)]);
    }
    ends.sort_unstable();
    let mut depths: BTreeMap<u32, i32> = BTreeMap::new();
    let mut owners = Vec::new();
    let mut from = 0;
    for (at, owner, step) in ends {
        if at > from && !depths.is_empty() {
            owners.clear();
            owners.extend(depths.keys());
            take(from..at, &owners);
        }
        from = at;
        let depth = depths.entry(owner).or_default();
        *depth += step;
        if *depth == 0 {
            depths.remove(&owner);
        }
    }
}

/// Marks the runs that lie on any of these chains, which are given by their last layers.
fn runs_on(runs: &LayerRuns, last_layers: &BTreeSet<LayerId>) -> Vec<bool> {
    let mut is_on = vec![false; runs.runs.len()];
    for (_, chain, positions) in &runs.chains {
        if chain.last().is_some_and(|last| last_layers.contains(last)) {
            for at in positions {
                is_on[*at] = true;
            }
        }
    }
    is_on
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlapping_stretches_are_cut_into_pieces_with_all_their_owners() {
        let stretches = [(0..10, 1), (0..10, 1), (5..20, 2), (8..9, 1), (20..20, 3), (30..40, 1)];
        let stretches = stretches.map(|(tar, owner)| LiveStretch { sector: 0, tar, owner });
        let mut lens: BTreeMap<Vec<u32>, u64> = BTreeMap::new();
        sweep(&stretches, |tar, owners| *lens.entry(owners.to_vec()).or_default() += tar.end - tar.start);
        assert_eq!(lens, [(vec![1], 15), (vec![1, 2], 5), (vec![2], 10)].into());
        assert_eq!(covered(&stretches, |tar| tar.end - tar.start), 30);
    }
}
