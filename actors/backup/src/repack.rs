//! Forgetting a backup frees little space by itself, because one sector mixes the content of many backups and is never
//! changed. A *prune* is the garbage collection: it copies the live content out of sectors that are mostly dead, or
//! small, so that these can be deleted. Content is dead if the catalog of no kept checkpoint names it.
//!
//! `runs` groups the layers of the kept catalogs, `choice` picks the sectors to empty, and [`rewrite`] moves their
//! content. This file has what they share: the result of the choice ([`PrunePreview`]), and the rules for catalogs that
//! must stay as they are. The figures are estimates. Safety does not rest on them: the state frees only sectors that no
//! layer names.

pub mod awaited_copies;
mod choice;
pub mod dead_data;
mod erased_paths;
pub mod erasure;
mod examine;
pub mod plan;
pub mod prune_yield;
pub mod readers;
pub mod rewrite;
mod runs;
pub mod small;
pub mod stats;
mod usage;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use zoneward_model::planning::offline_backup::held_chains;
use zoneward_model::records::{Checkpoint, CheckpointState, State};
use zoneward_model::retention::redundancy::ChainCopies;
use zoneward_model::retention::{retention_policy, versions};
use zoneward_sectors::catalog::{CatalogError, CatalogLine};
use zoneward_sectors::ids::{CheckpointId, LayerId, NodeId, SectorId, SourceId, TargetId};
use zoneward_sectors::pack::Overlaps;
use zoneward_sectors::tree::entry::EntryKind;
use zoneward_targets::limits::RESERVE_LEN_MIN;
use zoneward_zone::Zone;
use zoneward_zone::catalogs::{Catalogs, CatalogsError};
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::StateDir;
use zoneward_zone::storage::copy_reader::SectorOpener;

use self::awaited_copies::UnavailableTargets;
use self::choice::choose_sectors;
use self::erased_paths::ErasedPaths;
use self::runs::{LayerRun, LayerRuns};
pub use self::usage::SectorUsage;
use crate::copies::first_target::lacks_target;
use crate::retention::Selection;

/// Percent of the kept bytes that a prune leaves dead, by default.
pub const MAX_WASTE: u8 = 10;

/// The highest limit at which a prune still merges small sectors.
const MERGE_WASTE: u8 = 99;

fn prunes_by_itself(state: &State) -> bool {
    state.policy.auto_prune || state.sources.values().any(|source| source.continuous)
}

/// The limit of an automatic prune. Unless the zone is configured to prune, it only merges.
pub fn own_max_waste(state: &State) -> u8 {
    if prunes_by_itself(state) { MAX_WASTE } else { MERGE_WASTE }
}

#[derive(Clone, Debug, Default)]
pub struct PrunePreview {
    /// Data sectors that something needs, the deadest first.
    pub sectors: Vec<SectorUsage>,
    /// The sectors to empty. Their live content is moved.
    pub leave: BTreeSet<SectorId>,
    /// How many of those go only because they are small.
    pub merged: usize,
    /// Those that go only because the prune replaces their catalog parts.
    followers: BTreeSet<SectorId>,
    /// Those that hold erased paths. The owner has signed for them, so they need no further consent.
    pub erasing: BTreeSet<SectorId>,
    /// Data sectors that nothing needs, and their bytes.
    pub unneeded: BTreeSet<SectorId>,
    pub unneeded_bytes: u64,
    /// Forgotten checkpoints whose grace period is over.
    pub over: usize,
    /// The same for versions of single sources.
    pub versions_over: usize,
    /// Sources whose catalogs and content only the owner can read: they stay as they are.
    pub closed: BTreeSet<SourceId>,
    /// The targets that limit a prune, because they cannot accept new sectors now.
    pub blocked_by: BTreeSet<TargetId>,
    /// The further bytes that a prune would free with them.
    pub blocked_bytes: u64,
    unavailable: UnavailableTargets,
    /// Bytes of content that can be moved before anything is deleted; `None` if no limit is known.
    room: Option<u64>,
    /// The offline nodes whose newest backups stay unchanged, and the bytes of those sectors.
    pub held: BTreeMap<NodeId, u64>,
    /// The byte ranges in leaving sectors that several extents share.
    overlaps: Overlaps,
    /// Further sectors were chosen after `overlaps` were found.
    lacks_overlaps: bool,
}

impl PrunePreview {
    pub fn bytes(&self) -> u64 {
        self.sectors.iter().map(|s| s.bytes).sum::<u64>() + self.unneeded_bytes
    }

    pub fn dead(&self) -> u64 {
        self.sectors.iter().map(|s| s.dead).sum::<u64>() + self.unneeded_bytes
    }

    fn of_leaving(&self, figure: impl Fn(&SectorUsage) -> u64) -> u64 {
        self.sectors.iter().filter(|s| self.leave.contains(&s.sector)).map(figure).sum()
    }

    pub fn freed(&self) -> u64 {
        self.of_leaving(|s| s.dead) + self.unneeded_bytes
    }

    pub fn moved(&self) -> u64 {
        self.of_leaving(SectorUsage::live)
    }

    /// Whether so much is dropped that it needs the owner's consent. Unneeded data was judged when it was forgotten.
    pub fn is_much(&self) -> bool {
        self.of_leaving(|s| self.dead_without_consent(s)) > self.dead_max()
    }

    fn dead_without_consent(&self, usage: &SectorUsage) -> u64 {
        if self.erasing.contains(&usage.sector) { 0 } else { usage.dead }
    }

    /// True if the targets lack the space to do all of this in one prune.
    pub fn lacks_space(&self) -> bool {
        self.clone().limit(true, self.room)
    }

    /// The most dead bytes that one prune drops without the owner.
    fn dead_max(&self) -> u64 {
        u64::try_from(u128::from(self.bytes()) * u128::from(retention_policy::MUCH_PERCENT) / 100).unwrap_or(u64::MAX)
    }

    /// Cuts `leave` down to the sectors that one prune may empty, the deadest first. Their dead bytes must stay within
    /// what needs no owner, unless `may_drop_much`. Their live bytes must fit into `room`. True if space was short.
    fn limit(&mut self, may_drop_much: bool, room: Option<u64>) -> bool {
        let dead_max = if may_drop_much { u64::MAX } else { self.dead_max() };
        let room = room.unwrap_or(u64::MAX);
        if !self.followers.is_empty() {
            let exceeds_a_limit = self.of_leaving(|s| self.dead_without_consent(s)) > dead_max || self.moved() > room;
            if exceeds_a_limit {
                self.leave = &self.leave - &self.followers;
            }
        }
        let mut dead = 0;
        let mut dead_without_consent = 0;
        let mut moved = 0;
        let mut is_short = false;
        let mut leave = BTreeSet::new();
        for usage in self.sectors.iter().filter(|s| self.leave.contains(&s.sector)) {
            if dead_without_consent + self.dead_without_consent(usage) > dead_max {
                continue;
            }
            // A prune that would otherwise free nothing tries this sector anyway. The target's reserve may hold it.
            let frees_something = dead + self.unneeded_bytes > 0;
            if moved + usage.live() > room && frees_something {
                is_short = true;
                continue;
            }
            dead += usage.dead;
            dead_without_consent += self.dead_without_consent(usage);
            moved += usage.live();
            leave.insert(usage.sector);
        }
        self.leave = leave;
        is_short
    }

    pub fn is_empty(&self) -> bool {
        self.leave.is_empty() && self.unneeded.is_empty() && self.over == 0 && self.versions_over == 0
    }
}

/// Checkpoints that stay when the next one is stored.
fn staying(state: &State) -> impl Iterator<Item = &Checkpoint> {
    let over: BTreeSet<CheckpointId> = retention_policy::over(state).into_iter().collect();
    state.history().filter(move |c| !over.contains(&c.id))
}

/// A snapshot of the zone: all that a prune needs to read catalogs and to choose, without borrowing the zone.
struct RepackView {
    home: Arc<StateDir>,
    state: State,
    opener: SectorOpener,
    /// The unavailable targets.
    absent: BTreeSet<TargetId>,
    unavailable: UnavailableTargets,
    /// The free bytes of each usable, available target, if it reports them.
    free: BTreeMap<TargetId, Option<u64>>,
    /// The sources whose chosen targets cannot be written to.
    unwritable: BTreeSet<SourceId>,
    /// The chains on which offline nodes may be building.
    held: Vec<(NodeId, Vec<LayerId>)>,
    /// Merging frees nothing, so it may fill no target: half of the least free space.
    merge_space: u64,
    /// The versions that leave with the next checkpoint. `state` lacks them already.
    versions_over: usize,
    /// The paths that the catalogs lose.
    erased: ErasedPaths,
}

impl RepackView {
    fn of(zone: &Zone) -> Self {
        // Without any target no prune runs. Its preview then assumes that all targets are there.
        let has_targets = !zone.targets().is_empty();
        let absent = if has_targets { zone.absent() } else { BTreeSet::new() };
        let held = held_chains(zone.state(), &zone.absent_nodes());
        let available = zone.state().usable_targets().filter_map(|known| Some((known.id, zone.target(known.id)?)));
        let free = BTreeMap::from_iter(available.map(|(id, target)| (id, target.capabilities().free_bytes)));
        let least_free = free.values().flatten().min();
        let merge_space = match least_free {
            Some(free) => free / 2,
            None => u64::MAX,
        };
        let unwritable = zone.state().sources_ever().filter(|source| has_targets && lacks_target(zone, source));
        let unwritable = unwritable.map(|source| source.id).collect();
        let mut state = zone.state().clone();
        let leaving = versions::over(&state);
        let versions_over = state.versions_named(&Vec::from_iter(leaving.iter().copied())).len();
        state.remove_tasks(&leaving);
        state.drop_baseless_compactions(&retention_policy::over(zone.state()));
        let unavailable = UnavailableTargets::of(zone);
        let home = zone.home.clone();
        let opener = zone.opener();
        let erased = ErasedPaths::default();
        Self { home, state, opener, absent, unavailable, free, unwritable, held, merge_space, versions_over, erased }
    }

    fn catalogs(&self) -> Catalogs<'_> {
        Catalogs { home: &self.home, state: &self.state, opener: &self.opener }
    }

    /// The runs that must stay as they are.
    fn fixed_runs<'r>(&self, runs: &'r LayerRuns, unavailable: &UnavailableTargets) -> Vec<&'r LayerRun> {
        let closed = self.closed(runs);
        let (mut layers, _) = self.layers_fixed_for_targets(runs, unavailable);
        layers.extend(self.held_layers());
        runs.runs.iter().filter(|run| closed.contains(&run.source) || run.has_any_of(&layers)).collect()
    }

    /// The path with which the names of a source's tar members begin.
    fn prefix(&self, source: SourceId) -> Vec<u8> {
        self.state.source_ever(source).map(|s| zoneward_model::sources::names::inside(&s.path)).unwrap_or_default()
    }

    fn held_layers(&self) -> BTreeSet<LayerId> {
        self.held.iter().flat_map(|(_, chain)| chain).copied().collect()
    }

    /// The layers that stay as they are for the sake of a target: their chain cannot be read or written now, or an
    /// `unavailable` target would have to take its replacement. Also returns the targets of the last kind.
    fn layers_fixed_for_targets(
        &self,
        runs: &LayerRuns,
        unavailable: &UnavailableTargets,
    ) -> (BTreeSet<LayerId>, BTreeSet<TargetId>) {
        let state = &self.state;
        let out_of_reach = state.only_among(&self.absent);
        let mut copies = ChainCopies::new(state);
        let mut layers = BTreeSet::new();
        let mut blocked_by = BTreeSet::new();
        for (source, chain, _) in &runs.chains {
            let blocking = unavailable.blocking(state, *source, &copies.required(*source, chain));
            if !blocking.is_empty() || self.unwritable.contains(source) || needs_any(state, chain, &out_of_reach) {
                layers.extend(chain);
            }
            blocked_by.extend(blocking);
        }
        (layers, blocked_by)
    }

    /// Bytes of content that can be moved before anything is deleted; `None` if no limit is known. They must fit on the
    /// first target, and on each one that has a chain. A quarter of the free space is left for catalogs.
    fn room(&self, runs: &LayerRuns) -> Option<u64> {
        let mut copies = ChainCopies::new(&self.state);
        let holders: BTreeSet<TargetId> =
            runs.chains.iter().flat_map(|(source, chain, _)| copies.required(*source, chain).targets).collect();
        let mut limits = Vec::from_iter(holders.iter().filter_map(|id| self.free.get(id).copied()));
        if limits.contains(&None) && was_last_prune_refused(&self.state) {
            return Some(0);
        }
        let all_free: Option<Vec<u64>> = self.free.values().copied().collect();
        limits.push(all_free.and_then(|all| all.into_iter().max()));
        Some(limits.into_iter().flatten().min()? / 4 * 3 + RESERVE_LEN_MIN / 2)
    }

    /// The sources with a sector that only the owner's key opens. Empty while that key is available.
    fn closed(&self, runs: &LayerRuns) -> BTreeSet<SourceId> {
        let keyless = self.state.keyless();
        if self.opener.has_owner() {
            return BTreeSet::new();
        }
        let needs_owner = |run: &&LayerRun| {
            let (sectors, _) = self.state.needed_by(&run.layers);
            sectors.iter().any(|sector| keyless.contains(sector))
        };
        runs.runs.iter().filter(needs_owner).map(|run| run.source).collect()
    }

    /// The catalog lines of a run, merged into those of one layer.
    fn lines(
        &self,
        run: &LayerRun,
    ) -> Result<impl Iterator<Item = Result<CatalogLine, CatalogError>> + Send + 'static, ZoneError> {
        let catalogs = self.catalogs();
        let is_full = run.full;
        let shadowed = ShadowedPaths::of(catalogs, run)?;
        let erased = self.erased.of(run.source);
        let lines = catalogs.entries(&run.layers)?.lines();
        let unerased = lines.filter_map(move |line| line.map(|line| erased.instead_of(line)).transpose());
        Ok(unerased.filter(move |line| match line {
            // A full layer needs no lines for deleted paths.
            Ok(CatalogLine::Gone(_)) => !is_full,
            Ok(line) => !shadowed.hides(line),
            Err(_) => true,
        }))
    }
}

/// Whether these layers are in, or name content in, any of these sectors.
fn needs_any(state: &State, layers: &[LayerId], sectors: &BTreeSet<SectorId>) -> bool {
    if sectors.is_empty() {
        return false;
    }
    let (needed, _) = state.needed_by(layers);
    !needed.is_disjoint(sectors)
}

/// True if the last prune was abandoned while it made its copies. A target that does not report its space may be full.
pub fn was_last_prune_refused(state: &State) -> bool {
    let ended = state.checkpoints.values().filter(|c| c.is_prune() && !c.is_running());
    let Some(last) = ended.max_by_key(|c| c.seq) else { return false };
    last.state == CheckpointState::Abandoned && last.has_finished_tasks()
}

/// Chooses the sectors to empty. The estimates of dead bytes miss a small file, so for an erasure, and if no waste is
/// allowed, the sectors themselves are examined too.
fn choose(view: &RepackView, runs: &LayerRuns, max_waste: u8) -> Result<PrunePreview, ZoneError> {
    let mut preview = choose_by_estimate(view, runs, max_waste)?;
    preview.versions_over = view.versions_over;
    if max_waste > 0 && view.erased.is_empty() {
        return Ok(preview);
    }
    let fixed_layers = view.fixed_runs(runs, &preview.unavailable).into_iter().flat_map(|run| &run.layers);
    let (fixed, all_known) = view.state.needed_by(fixed_layers);
    if !all_known {
        return Ok(preview);
    }
    let movable = &BTreeSet::from_iter(preview.sectors.iter().map(|usage| usage.sector)) - &fixed;
    if !view.erased.is_empty() {
        preview.erasing = &examine::for_erasure(view, &view.erased)?.holding & &movable;
        preview.leave.extend(&preview.erasing);
        preview.followers = &preview.followers - &preview.erasing;
    }
    if max_waste == 0 {
        let with_waste = examine::for_waste(view, runs, &(&movable - &preview.leave))?;
        preview.leave.extend(with_waste);
    }
    preview.lacks_overlaps = true;
    Ok(preview)
}

/// Chooses as far as all targets that need the content can take it now. Only for a large gain, and with no checkpoint to
/// delete, does a prune wait for rotating disks instead.
fn choose_by_estimate(view: &RepackView, runs: &LayerRuns, max_waste: u8) -> Result<PrunePreview, ZoneError> {
    let mut at_once = choose_sectors(view, runs, max_waste, &view.unavailable)?;
    let (fixed, blocked_by) = view.layers_fixed_for_targets(runs, &view.unavailable);
    if blocked_by.is_empty() {
        return Ok(at_once);
    }
    let awaiting_rotation = view.unavailable.awaiting_rotation(&view.state);
    let can_wait = view.layers_fixed_for_targets(runs, &awaiting_rotation).0 != fixed;
    let unavailable = if can_wait { awaiting_rotation } else { UnavailableTargets::default() };
    let mut later = choose_sectors(view, runs, max_waste, &unavailable)?;
    let gain = later.freed().saturating_sub(at_once.freed());
    let is_worth_it = gain > at_once.freed() && (max_waste == 0 || dead_data::is_worth(gain, later.bytes()));
    if can_wait && is_worth_it && at_once.over == 0 && view.versions_over == 0 {
        // Backups must find space during the wait.
        later.room = Some(later.room.unwrap_or(u64::MAX).min(view.merge_space));
        return Ok(later);
    }
    if later.leave.len() > at_once.leave.len() {
        at_once.blocked_by = blocked_by;
        at_once.blocked_bytes = gain;
    }
    Ok(at_once)
}

/// Measures the live content of each sector, and chooses the sectors to empty.
pub fn outlook(zone: &Zone, max_waste: u8) -> Result<PrunePreview, ZoneError> {
    let view = erasure::with_due_paths(RepackView::of(zone));
    choose(&view, &LayerRuns::of(staying(&view.state)), max_waste)
}

/// The preview of a prune after the grace period of this selection, and so of all that was forgotten before it.
pub fn outlook_without(zone: &Zone, gone: &Selection, max_waste: u8) -> Result<PrunePreview, ZoneError> {
    let mut view = RepackView::of(zone);
    let mut tasks = view.state.in_all_holders(&gone.versions);
    for checkpoint in view.state.history() {
        let marked = checkpoint.tasks.iter().filter(|task| task.forgotten.is_some());
        tasks.extend(marked.map(|task| versions::VersionRef { source: task.source, checkpoint: checkpoint.id }));
    }
    view.state.remove_tasks(&tasks);
    let gone = BTreeSet::from_iter(&gone.checkpoints);
    view.state.checkpoints.retain(|id, c| c.forgotten.is_none() && !gone.contains(id));
    view.state.drop_baseless_compactions(&[]);
    choose(&view, &LayerRuns::of(staying(&view.state)), max_waste)
}

// Merged layers and differential backups make chains fork. The run before a fork cannot be merged with any branch, so
// it still lists files that every branch has replaced or deleted. No kept checkpoint shows them, but their content
// would count as alive.
//
// This module finds those files, and a prune leaves their lines out. A file is hidden only if *every* branch has a
// line for its path.

/// Two sets of this many paths take 68 MiB. Further files count as alive until the fork is gone.
const PATHS_MAX: usize = 1_800_000;

/// Hashes of the paths for which every branch has a line.
struct ShadowedPaths(HashSet<[u8; 16]>);

fn key(path: &[u8]) -> [u8; 16] {
    let hash = blake3::hash(path);
    std::array::from_fn(|at| hash.as_bytes()[at])
}

impl ShadowedPaths {
    /// Reads one branch at a time, since there may be hundreds.
    pub fn of(catalogs: Catalogs<'_>, run: &LayerRun) -> Result<Self, CatalogsError> {
        let mut common = HashSet::new();
        for (at, branch) in run.branches.iter().enumerate() {
            let earlier = std::mem::take(&mut common);
            for line in catalogs.entries(branch)?.lines() {
                let key = key(line?.path());
                let is_in_all_so_far = at == 0 || earlier.contains(&key);
                if is_in_all_so_far && common.len() < PATHS_MAX {
                    common.insert(key);
                }
            }
            if common.is_empty() {
                break;
            }
        }
        Ok(Self(common))
    }

    /// Folders and the root stay, so that a first layer is still a tree: a differential backup builds on it.
    pub fn hides(&self, line: &CatalogLine) -> bool {
        let CatalogLine::Entry(entry) = line else { return false };
        let is_file = matches!(entry.meta.kind, EntryKind::File | EntryKind::HardLink) && !entry.path.is_empty();
        is_file && !self.0.is_empty() && self.0.contains(&key(&entry.path))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prune_takes_the_deadest_sectors_that_the_limit_and_the_space_allow() {
        let usage = |(n, bytes, dead)| SectorUsage { sector: SectorId([n; 16]), bytes, dead };
        let sectors: Vec<_> = [(1, 400, 390), (2, 200, 150), (3, 200, 100), (4, 200, 0)].map(usage).into();
        let limited = |much, room| {
            let leave = sectors.iter().take(3).map(|s| s.sector).collect();
            let mut o = PrunePreview { sectors: sectors.clone(), leave, ..PrunePreview::default() };
            let is_short = o.limit(much, room);
            (o.leave.iter().map(|s| s.0[0]).collect::<Vec<_>>(), is_short)
        };
        assert_eq!(limited(true, None), (vec![1, 2, 3], false));
        assert_eq!(limited(false, None), (vec![2, 3], false));
        assert_eq!(limited(true, Some(60)), (vec![1, 2], true));
        assert_eq!(limited(true, Some(0)), (vec![1], true));
    }
}
