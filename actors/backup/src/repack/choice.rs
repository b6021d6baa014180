//! Emptying a sector costs a read and a write of its live content, so a prune empties as few as it can. This module
//! measures the live bytes of each sector from the kept catalogs. It then takes the deadest sectors until the waste
//! that remains is within `max_waste`, and adds small sectors that are worth merging.
//!
//! In doubt, data counts as alive. A sector has no dead bytes if a catalog needs it that this node may not rewrite, and
//! no sector has any while some such layer does not list its sectors.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;

use zoneward_model::records::{LayerPart, RawSector, State};
use zoneward_model::retention::retention_policy;
use zoneward_sectors::catalog::{CatalogError, CatalogLine};
use zoneward_sectors::format::frames::padme;
use zoneward_sectors::ids::{LayerId, NodeId, SectorId};
use zoneward_sectors::pack::LiveContent;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::storage::archived;

use super::awaited_copies::UnavailableTargets;
use super::runs::{LayerRun, LayerRuns};
use super::usage::{FrameWeights, NEW_SECTOR_OVERHEAD, is_mixed, member, scaled};
use super::{PrunePreview, RepackView, SectorUsage, needs_any, small, staying};

/// Measures the sectors that these runs need, and chooses the ones to empty.
pub(super) fn choose_sectors(
    view: &RepackView,
    runs: &LayerRuns,
    max_waste: u8,
    unavailable: &UnavailableTargets,
) -> Result<PrunePreview, ZoneError> {
    let state = &view.state;
    let closed = view.closed(runs);
    let (mut fixed_layers, _) = view.layers_fixed_for_targets(runs, unavailable);
    fixed_layers.extend(view.held_layers());
    let (fixed_runs, free_runs): (Vec<&LayerRun>, Vec<&LayerRun>) =
        runs.runs.iter().partition(|run| closed.contains(&run.source) || run.has_any_of(&fixed_layers));
    let (fixed_sectors, all_known) = state.needed_by(fixed_runs.iter().flat_map(|run| &run.layers));

    let mut alive = LiveContent::default();
    let mut listed = BTreeMap::new();
    let mut line_counts = Vec::new();
    for run in &free_runs {
        line_counts.push(count_run(view, run, &mut alive, &mut listed)?);
    }
    keep_complete(&mut listed, state);
    let live = live_ranges(view, runs, &mut alive, &listed);
    let weights = FrameWeights::default();
    let mut measured = CatalogUsage { view, free_runs, fixed_sectors, line_counts, all_known, live, weights };

    let over = retention_policy::over(state).len();
    let mut outlook = PrunePreview {
        over,
        closed,
        held: held_bytes(view),
        unavailable: unavailable.clone(),
        room: view.room(runs),
        ..PrunePreview::default()
    };
    measured.add_sectors(&mut outlook);
    // Whoever allows no waste wants the dead data gone, whatever that costs.
    let billed = if max_waste == 0 { BTreeSet::new() } else { still_billed(state) };
    outlook.leave = deadest(&mut outlook.sectors, &BTreeSet::new(), &billed, max_waste);
    if all_known {
        // A prune that may leave all waste moves nothing.
        if max_waste < 100 {
            measured.add_small_sectors(&mut outlook, &billed);
        }
        measured.add_followers(&mut outlook, &billed, max_waste);
    }
    measured.predict_freed(&mut outlook);
    outlook.overlaps = alive.overlaps(outlook.leave.iter().map(|id| (view.opener.table().number(*id), *id)).collect());
    Ok(outlook)
}

/// The live lines in the catalog parts of one sector.
#[derive(Default)]
pub(super) struct ListedLines {
    lines: u64,
    /// The tar header bytes of those entries that have no content.
    pub headers: u64,
}

/// Drops the sectors of which a line is gone. A prune writes no headers for entries without content, so counting them
/// there could hide dead content.
pub(super) fn keep_complete(listed: &mut BTreeMap<SectorId, ListedLines>, state: &State) {
    listed.retain(|id, of_sector| state.sectors.get(id).is_some_and(|sector| sector.entries == of_sector.lines));
}

pub(super) fn parts_of<'a>(state: &'a State, run: &'a LayerRun) -> impl Iterator<Item = &'a LayerPart> {
    run.layers.iter().filter_map(|id| state.layers.get(id)).flat_map(|layer| &layer.parts)
}

/// Adds the entries of a run to `alive`. Those of a run of one layer also go into `listed`, under the sector that holds
/// their catalog part. Returns the number of its lines.
pub(super) fn count_run(
    view: &RepackView,
    run: &LayerRun,
    alive: &mut LiveContent,
    listed: &mut BTreeMap<SectorId, ListedLines>,
) -> Result<u64, ZoneError> {
    count_lines(view, run, alive, listed, |_| 0)
}

/// Like [`count_run`], with an owner for the content of each line.
pub(super) fn count_lines(
    view: &RepackView,
    run: &LayerRun,
    alive: &mut LiveContent,
    listed: &mut BTreeMap<SectorId, ListedLines>,
    mut owner_of: impl FnMut(&CatalogLine) -> u32,
) -> Result<u64, ZoneError> {
    let prefix = view.prefix(run.source);
    let first_layer = run.layers.first().and_then(|id| view.state.layers.get(id));
    let parts = first_layer.map(|layer| layer.parts.as_slice()).unwrap_or_default();
    let mut sector_of_each_line = parts.iter().flat_map(|part| std::iter::repeat_n(part.sector, part.entries as usize));
    let mut of_run: BTreeMap<SectorId, ListedLines> = BTreeMap::new();
    let mut lines = 0;
    for line in view.lines(run)? {
        let line = line?;
        lines += 1;
        let owner = owner_of(&line);
        let headers = match line {
            CatalogLine::Entry(entry) => {
                alive.set_owner(owner);
                alive.add_entry(&prefix, &entry).map_err(CatalogError::Io)?
            }
            CatalogLine::Gone(_) => 0,
        };
        if let Some(sector) = sector_of_each_line.next() {
            let of_sector = of_run.entry(sector).or_default();
            of_sector.lines += 1;
            of_sector.headers += headers;
        }
    }
    if let Some(last) = parts.last() {
        alive.end_catalog(view.opener.table().number(last.sector), last.offset);
    }
    let has_all_stored_lines = run.layers.len() == 1 && sector_of_each_line.next().is_none();
    if has_all_stored_lines {
        for (sector, more) in of_run {
            let of_sector = listed.entry(sector).or_default();
            of_sector.lines += more.lines;
            of_sector.headers += more.headers;
        }
    }
    Ok(lines)
}

/// What is alive in one sector.
#[derive(Default)]
struct LiveRanges {
    content: Vec<Range<u64>>,
    parts: Vec<LayerPart>,
    /// The tar bytes of the headers that [`ListedLines`] counts. Their places are unknown.
    headers: u64,
}

fn live_ranges(
    view: &RepackView,
    runs: &LayerRuns,
    alive: &mut LiveContent,
    listed: &BTreeMap<SectorId, ListedLines>,
) -> HashMap<SectorId, LiveRanges> {
    let mut live: HashMap<SectorId, LiveRanges> = HashMap::new();
    alive.each_stretch(|stretch| {
        let Some(sector) = view.opener.table().id(stretch.sector) else { return };
        let content = &mut live.entry(sector).or_default().content;
        match content.last_mut() {
            Some(last) if last.end >= stretch.tar.start => last.end = last.end.max(stretch.tar.end),
            _ => content.push(stretch.tar),
        }
    });
    for (sector, of_sector) in listed {
        live.entry(*sector).or_default().headers = of_sector.headers;
    }
    let layers: BTreeSet<LayerId> = runs.runs.iter().flat_map(|run| run.layers.iter().copied()).collect();
    for part in layers.iter().filter_map(|id| view.state.layers.get(id)).flat_map(|layer| &layer.parts) {
        live.entry(part.sector).or_default().parts.push(*part);
    }
    live
}

/// The bytes of the sectors that stay for each offline node.
fn held_bytes(view: &RepackView) -> BTreeMap<NodeId, u64> {
    let mut by_device = BTreeMap::new();
    for (device, _) in &view.held {
        let layers = view.held.iter().filter(|(holder, _)| holder == device).flat_map(|(_, chain)| chain);
        let (sectors, _) = view.state.needed_by(layers);
        let bytes: u64 = sectors.iter().filter_map(|id| view.state.sectors.get(id)).map(|sector| sector.raw_len).sum();
        by_device.insert(*device, bytes);
    }
    by_device
}

struct CatalogUsage<'a> {
    view: &'a RepackView,
    /// The runs that this node may rewrite.
    free_runs: Vec<&'a LayerRun>,
    /// The sectors that the other runs need.
    fixed_sectors: BTreeSet<SectorId>,
    /// The number of live lines in each of `free_runs`.
    line_counts: Vec<u64>,
    /// False if a layer of those other runs does not list its sectors. Then it may need any.
    all_known: bool,
    live: HashMap<SectorId, LiveRanges>,
    weights: FrameWeights,
}

impl CatalogUsage<'_> {
    /// The live tar bytes of a sector once these parts of it are `replaced`, and their compressed bytes.
    fn live_in(&self, sector: &RawSector, replaced: &[LayerPart]) -> (u64, u64) {
        let Some(live) = self.live.get(&sector.id) else { return (0, 0) };
        let mut used = if replaced.is_empty() { live.headers } else { 0 };
        let mut weight = 0;
        for range in &live.content {
            used += range.end - range.start;
            weight += self.weights.weigh(sector, range);
        }
        for part in live.parts.iter().filter(|part| !replaced.contains(part)) {
            used += part.length + LiveContent::AROUND;
            weight += self.weights.weigh(sector, &member(part.offset, part.length));
        }
        (used, weight)
    }

    /// The usage of these sectors, each without its replaced catalog parts.
    fn usages(&mut self, sectors: &[(&RawSector, &[LayerPart])]) -> Vec<SectorUsage> {
        let mixed = sectors.iter().filter(|(sector, replaced)| is_mixed(sector, self.live_in(sector, replaced).0));
        let mixed = mixed.map(|(sector, _)| sector.id).collect();
        self.weights.fetch(self.view, mixed);
        let usage = |(sector, replaced): &(&RawSector, &[LayerPart])| {
            let (used, weight) = self.live_in(sector, replaced);
            self.weights.usage(sector, used, weight)
        };
        sectors.iter().map(usage).collect()
    }

    /// Sorts the sealed data sectors into the unneeded ones and those with a usage.
    fn add_sectors(&mut self, outlook: &mut PrunePreview) {
        let state = &self.view.state;
        let mut measurable: Vec<(&RawSector, &[LayerPart])> = Vec::new();
        let needed = retention_policy::needed(state, staying(state));
        // A backup or prune that ends later needs these, but its catalog does not say yet how much of them.
        let ending_later = state.running_all().into_iter().filter(|c| c.is_prune() || c.rewrite.is_none());
        let unfinished = retention_policy::needed(state, ending_later).sectors;
        for sector in state.sectors.values().filter(|sector| sector.is_sealed() && !sector.system) {
            let is_needed = needed.sectors.contains(&sector.id);
            if !is_needed && unfinished.contains(&sector.id) {
                continue;
            }
            if !is_needed && !needed.unknown {
                outlook.unneeded.insert(sector.id);
                outlook.unneeded_bytes += sector.raw_len;
            } else if self.fixed_sectors.contains(&sector.id) || !self.all_known {
                // This node cannot know how much of it is dead.
                outlook.sectors.push(SectorUsage { sector: sector.id, bytes: sector.raw_len, dead: 0 });
            } else {
                measurable.push((sector, &[]));
            }
        }
        outlook.sectors.extend(self.usages(&measurable));
    }

    /// Adds the small sectors that are worth merging to `leave`.
    fn add_small_sectors(&self, outlook: &mut PrunePreview, billed: &BTreeSet<SectorId>) {
        let state = &self.view.state;
        let readable_copies = state.copies.values().filter(|copy| copy.is_stored() && !archived::is_marked(copy));
        let mut movable: BTreeSet<SectorId> = readable_copies.map(|copy| copy.sector).collect();
        movable.retain(|sector| !billed.contains(sector) && !self.fixed_sectors.contains(sector));
        let groups = small::by_group(state, outlook.sectors.iter().filter(|usage| movable.contains(&usage.sector)));
        for mut group in groups.into_values() {
            small::spare_long_catalogs(&mut group, &long_catalogs(state, &self.free_runs, &outlook.leave));
            let room = self.view.merge_space.saturating_sub(outlook.moved());
            for sector in small::to_merge(group, room) {
                if outlook.leave.insert(sector) {
                    outlook.merged += 1;
                }
            }
        }
    }

    /// The catalog parts that the prune replaces become waste too. This adds sectors to `leave` until the limit holds
    /// afterwards. Otherwise each prune would clean up the catalogs that the one before has replaced.
    fn add_followers(&mut self, outlook: &mut PrunePreview, billed: &BTreeSet<SectorId>, max_waste: u8) {
        let state = &self.view.state;
        while !outlook.leave.is_empty() {
            let replaced = replaced_parts(state, &self.free_runs, &outlook.leave);
            let mut after = Vec::new();
            let mut changed = Vec::new();
            for usage in &outlook.sectors {
                match (state.sectors.get(&usage.sector), replaced.get(&usage.sector)) {
                    (Some(sector), Some(parts)) if !self.fixed_sectors.contains(&sector.id) => {
                        changed.push((sector, parts.as_slice()));
                    }
                    _ => after.push(*usage),
                }
            }
            after.extend(self.usages(&changed));
            // A sector that nothing refers to is deleted anyway.
            after.retain(|usage| usage.dead < usage.bytes);
            let more = deadest(&mut after, &outlook.leave, billed, max_waste);
            if more.is_empty() {
                break;
            }
            outlook.leave.extend(&more);
            outlook.followers.extend(more);
        }
    }

    /// What a prune frees differs from the dead bytes that it drops. So those are scaled until they add up to it: for
    /// this prune, and for one that leaves no waste.
    fn predict_freed(&self, outlook: &mut PrunePreview) {
        let wasteful = outlook.sectors.iter().filter(|usage| usage.dead > 0).map(|usage| usage.sector);
        let all = &outlook.leave | &wasteful.collect();
        let by_this = self.freed_by(&outlook.sectors, &outlook.leave);
        let by_all = self.freed_by(&outlook.sectors, &all);
        let (leaving, staying) = outlook.sectors.iter_mut().partition(|usage| outlook.leave.contains(&usage.sector));
        scale_dead(leaving, by_this);
        scale_dead(staying, by_all.saturating_sub(by_this));
    }

    /// The sectors that a prune empties, less what it writes: their live content, the catalogs that name it, and new
    /// padding.
    fn freed_by(&self, sectors: &[SectorUsage], leave: &BTreeSet<SectorId>) -> u64 {
        let state = &self.view.state;
        let Some(zone) = &state.zone else { return 0 };
        let replaced = replaced_parts(state, &self.free_runs, leave);
        let mut deleted = 0;
        let mut written = 0;
        for sector in sectors.iter().filter_map(|usage| state.sectors.get(&usage.sector)) {
            let parts = replaced.get(&sector.id).map_or(&[][..], Vec::as_slice);
            let (used, weight) = self.live_in(sector, parts);
            let had_only_replaced_parts = used == 0 && !parts.is_empty() && !self.fixed_sectors.contains(&sector.id);
            if leave.contains(&sector.id) || had_only_replaced_parts {
                deleted += sector.raw_len;
                written += weight;
            }
        }
        for (run, lines) in self.free_runs.iter().zip(&self.line_counts) {
            if !needs_any(state, &run.layers, leave) {
                continue;
            }
            let mut weight = 0;
            let mut stored_lines = 0;
            for part in parts_of(state, run) {
                let Some(sector) = state.sectors.get(&part.sector) else { continue };
                weight += self.weights.weigh(sector, &member(part.offset, part.length));
                stored_lines += part.entries;
            }
            written += scaled(weight, *lines, stored_lines);
        }
        let class = 1 << zone.sector_min_log2;
        let in_last_sector = written % class;
        let full_sectors = written / class;
        // Where a full sector ends is not known, so it counts with half a step of padding.
        written += full_sectors * ((padme(class / 2 + 1) - class / 2) / 2 + NEW_SECTOR_OVERHEAD);
        written += padme(in_last_sector + NEW_SECTOR_OVERHEAD) - in_last_sector;
        deleted.saturating_sub(written)
    }
}

/// Makes the dead bytes add up to `freed`. Only those of sectors with both live and dead content change.
fn scale_dead(sectors: Vec<&mut SectorUsage>, freed: u64) {
    let (mixed, exact): (Vec<_>, Vec<_>) = sectors.into_iter().partition(|usage| usage.dead > 0 && usage.live() > 0);
    let of_mixed = freed.saturating_sub(exact.iter().map(|usage| usage.dead).sum());
    let dead: u64 = mixed.iter().map(|usage| usage.dead).sum();
    for usage in mixed {
        usage.dead = scaled(usage.dead, of_mixed, dead).clamp(1, usage.bytes - 1);
    }
}

/// The sectors with a copy that its provider would go on billing. Data that left them would be paid twice.
fn still_billed(state: &State) -> BTreeSet<SectorId> {
    let provider_of = |url: &str| zoneward_targets::StorageProvider::of(&url.parse().ok()?);
    let now_ms = zoneward_zone::util::clock::now_ms();
    let mut billed = BTreeSet::new();
    for (id, target) in state.targets.iter() {
        let Some(provider) = provider_of(&target.url) else { continue };
        for copy in state.copies.values().filter(|copy| copy.target == *id) {
            let age_ms = now_ms.saturating_sub(copy.stored_ms);
            if provider.bills_anyway(age_ms) {
                billed.insert(copy.sector);
            }
        }
    }
    billed
}

/// Sorts the sectors, the deadest first. Returns those that must go beside `leave`, so that the remaining dead bytes
/// are at most `max_waste` percent of the live ones. A `billed` sector goes only if nothing has to be moved out of it.
fn deadest(
    sectors: &mut [SectorUsage],
    leave: &BTreeSet<SectorId>,
    billed: &BTreeSet<SectorId>,
    max_waste: u8,
) -> BTreeSet<SectorId> {
    let dead_millionths = |usage: &SectorUsage| u128::from(usage.dead) * 1_000_000 / u128::from(usage.bytes.max(1));
    sectors.sort_by_key(|usage| (std::cmp::Reverse(dead_millionths(usage)), usage.sector));
    let live: u128 = sectors.iter().map(|usage| u128::from(usage.live())).sum();
    let wasteful = sectors.iter().filter(|usage| usage.dead > 0 && !leave.contains(&usage.sector));
    let mut waste: u128 = wasteful.clone().map(|usage| u128::from(usage.dead)).sum();
    let mut more = BTreeSet::new();
    for usage in wasteful {
        if waste * 100 <= live * u128::from(max_waste) {
            break;
        }
        let would_be_paid_twice = usage.live() > 0 && billed.contains(&usage.sector);
        if !would_be_paid_twice {
            more.insert(usage.sector);
            waste -= u128::from(usage.dead);
        }
    }
    more
}

/// The long catalogs that stay as they are if `leave` is emptied.
fn long_catalogs(state: &State, runs: &[&LayerRun], leave: &BTreeSet<SectorId>) -> Vec<small::LongCatalog> {
    let mut all = Vec::new();
    for run in runs {
        let len = parts_of(state, run).map(|part| part.length).sum();
        if len > small::CATALOG_LEN_EACH {
            all.push(small::LongCatalog { len, sectors: state.needed_by(&run.layers).0 });
        }
    }
    all.retain(|catalog| catalog.sectors.is_disjoint(leave));
    all
}

/// The catalog parts in each sector that are rewritten if `leave` is emptied.
fn replaced_parts(state: &State, runs: &[&LayerRun], leave: &BTreeSet<SectorId>) -> BTreeMap<SectorId, Vec<LayerPart>> {
    let rewritten = runs.iter().filter(|run| needs_any(state, &run.layers, leave));
    let layers: BTreeSet<&LayerId> = rewritten.flat_map(|run| &run.layers).collect();
    let mut parts: BTreeMap<SectorId, Vec<LayerPart>> = BTreeMap::new();
    for part in layers.into_iter().filter_map(|id| state.layers.get(id)).flat_map(|layer| &layer.parts) {
        parts.entry(part.sector).or_default().push(*part);
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_deadest_sectors_go_until_the_waste_is_within_the_limit() {
        let ids = |all: &[u8]| BTreeSet::from_iter(all.iter().map(|n| SectorId([*n; 16])));
        let chosen = |leave: &[u8], billed: &[u8], max_waste: u8| {
            // Together they have 200 live bytes and 200 dead ones.
            let dead_bytes = [(4, 0), (3, 20), (2, 80), (1, 100)];
            let mut sectors = dead_bytes.map(|(n, dead)| SectorUsage { sector: SectorId([n; 16]), bytes: 100, dead });
            deadest(&mut sectors, &ids(leave), &ids(billed), max_waste)
        };
        assert_eq!(chosen(&[], &[], 100), ids(&[]));
        assert_eq!(chosen(&[], &[], 50), ids(&[1]));
        assert_eq!(chosen(&[], &[], 10), ids(&[1, 2]));
        assert_eq!(chosen(&[], &[], 0), ids(&[1, 2, 3]));
        assert_eq!(chosen(&[1], &[], 10), ids(&[2]));
        assert_eq!(chosen(&[], &[1, 2], 10), ids(&[1, 3]));
    }
}
