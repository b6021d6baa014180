//! Does the work of a prune, or of a synthetic backup: it rewrites catalogs from stored data, without reading a source.
//! A prune rewrites each run of layers that needs a sector to be emptied, and moves that content to new sectors. A
//! synthetic backup only merges the layers of the newest backup. All chains change at once, when the checkpoint of this
//! work is stored, after its copies are made. So interrupted work has changed no backup.
//!
//! An interrupted prune continues each layer after its last sealed line. Backups run meanwhile, and may
//! refer to content that it counted as dead. So it rewrites their layers too. Safety does not depend on that: the state
//! frees only sectors that no layer names.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use zoneward_base::message::Text;
use zoneward_model::commands::Command;
use zoneward_model::records::{Checkpoint, Layer, RebasedChain, Rewrite, State, TaskStats};
use zoneward_model::retention::erasure::ErasedTotals;
use zoneward_sectors::catalog::{CatalogError, CatalogLine};
use zoneward_sectors::dedup::index::ChunkIndex;
use zoneward_sectors::ids::{CheckpointId, LayerId, SectorId, SourceId};
use zoneward_sectors::pack::{
    ContentMove, LiveContent, Overlaps, PackError, PackProgress, PackSettings, PackTask, Packer,
};
use zoneward_sectors::restore::NoReadableCopy;
use zoneward_sectors::tree::entry::path_cmp;
use zoneward_targets::TargetError;
use zoneward_zone::Zone;
use zoneward_zone::catalogs::{above_of, accounts_of};
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::clock::now_ms;

use super::choice::count_run;
use super::erased_paths::{self, ErasedPaths};
use super::plan::{self, PrunePlan};
use super::prune_yield::{PriorityFlag, await_packer};
use super::runs::{LayerRun, LayerRuns};
use super::{RepackView, choose, erasure, staying};
use crate::copies::target_capacity::target_error;
use crate::packing::orphans;
use crate::packing::sector_provider::{SectorGroup, SectorProvider};
use crate::packing::sector_time::SectorTime;

/// A failing prune is kept this long after it began its last sealed sector. While it is open, no space is freed.
const TIMEOUT_MS: u64 = 24 * 3_600_000;
/// The most passes for backups that ended meanwhile. Sectors that still later ones name are left to the next prune.
const CATCH_UPS_MAX: usize = 3;
const LACKS: &str = "the prune needs the targets and keys that it started with. To cancel it: zoneward backup --stop";
const AWAITS: &str = "the prune is waiting, for up to a day, for a node or target that it started with. To cancel it: zoneward backup \
     --stop";
/// Chains in one command.
const CHAINS_EACH: usize = 256;

#[derive(Debug, Default)]
pub struct RewriteReport {
    pub sectors: u64,
    pub stored_bytes: u64,
    pub layers: u64,
    /// Content that could not be moved, and why.
    pub unmoved_bytes: u64,
    pub unmoved_why: Option<Text>,
    /// Space was short. With the space that this has freed, another prune frees more.
    pub is_part: bool,
}

/// Does the work of a synthetic checkpoint, and abandons it on a permanent failure.
pub(crate) fn or_give_up(
    zone: &mut Zone,
    checkpoint: CheckpointId,
    sources: &[SourceId],
    threads: usize,
    progress: &Arc<PackProgress>,
) -> Result<RewriteReport, ZoneError> {
    let is_compaction = zone.state().checkpoints.get(&checkpoint).is_some_and(|c| c.is_of_journals());
    let done = if is_compaction {
        orphans::fold(zone, checkpoint, sources, threads, progress).map(|()| RewriteReport::default())
    } else {
        rewrite(zone, checkpoint, sources, threads, progress)
    };
    done.map_err(|e| after_failure(zone, checkpoint, e))
}

/// Abandons the checkpoint, unless it can resume later. Returns the failure.
pub(crate) fn after_failure(zone: &mut Zone, checkpoint: CheckpointId, e: ZoneError) -> ZoneError {
    let e = match e {
        ZoneError::Pack(PackError::Interrupted) => ZoneError::Interrupted,
        e => e,
    };
    if matches!(e, ZoneError::Interrupted | ZoneError::Command(_)) {
        // Another node continues, or this one once there is a quorum again.
        return e;
    }
    let is_permanent = e.is_damage() || matches!(target_error(&e), Some(TargetError::Full { .. }));
    if is_permanent || !has_sealed_lately(zone.state(), checkpoint) {
        // The first failure says more than this one would.
        zoneward_zone::util::log::dropped("abandon a backup", zone.propose(Command::AbandonCheckpoint { checkpoint }));
        plan::discard(&zone.home);
    }
    e
}

fn has_sealed_lately(state: &State, prune: CheckpointId) -> bool {
    state.pruning().is_some() && plan::sealed(state, prune).any(|s| now_ms().abs_diff(s.created_ms) < TIMEOUT_MS)
}

/// The runs of these sources that this node may rewrite now, by their position.
fn free_runs<'r>(view: &RepackView, runs: &'r LayerRuns, sources: &[SourceId]) -> BTreeMap<usize, &'r LayerRun> {
    let closed = view.closed(runs);
    let (mut fixed_layers, _) = view.layers_fixed_for_targets(runs, &view.unavailable);
    fixed_layers.extend(view.held_layers());
    let is_free = |run: &LayerRun| {
        sources.contains(&run.source)
            && !closed.contains(&run.source)
            && !view.unwritable.contains(&run.source)
            && !run.has_any_of(&fixed_layers)
    };
    runs.runs.iter().enumerate().filter(|(_, run)| is_free(run)).collect()
}

/// True if a new plan would discard sealed layers, as when the node that has pruned its own sources is restarting. Only
/// the old plan knows the run of each layer, so layers and runs are counted.
fn would_drop_layers(view: &RepackView, prune: CheckpointId, sources: &[SourceId]) -> bool {
    let runs = LayerRuns::of(staying(&view.state));
    let free = free_runs(view, &runs, sources);
    for source in sources {
        for full in [true, false] {
            let is_alike = |run: &LayerRun| run.source == *source && run.full == full;
            let free_count = free.values().filter(|run| is_alike(run)).count();
            let layers = view.state.layers.of(prune);
            let begun_count = layers.filter(|l| l.source == *source && l.full == full && !l.parts.is_empty()).count();
            let all_count = runs.runs.iter().filter(|run| is_alike(run)).count();
            if free_count < begun_count && free_count < all_count {
                return true;
            }
        }
    }
    false
}

/// Opens each sector that the checkpoint has sealed and may need: an interrupted prune may have been idle for weeks.
pub(crate) fn demand_sectors(zone: &Zone, checkpoint: CheckpointId) -> Result<(), ZoneError> {
    let opener = zone.opener();
    let (needed, _) = zone.state().needed_by(zone.state().layers.of(checkpoint).map(|layer| &layer.id));
    let is_packed = zone.state().checkpoints.get(&checkpoint).is_some_and(Checkpoint::has_finished_tasks);
    for sector in plan::sealed(zone.state(), checkpoint).filter(|sector| !is_packed || needed.contains(&sector.id)) {
        if !zone.state().copies.of(sector.id).any(|copy| copy.is_stored()) {
            let why = t!("sector {}, written by the prune, has no intact copy", sector.id);
            return Err(ZoneError::NoCopy(NoReadableCopy { why, damage: true, owner_only: false }));
        }
        opener.sector(zone.table().number(sector.id)).map_err(ZoneError::NoCopy)?;
    }
    Ok(())
}

struct PendingRun {
    run: LayerRun,
    layer: LayerId,
    priority: i32,
}

/// One turn of work at a synthetic checkpoint. A prune that gives way or restarts takes several.
struct Rewriter<'a> {
    plan: PrunePlan,
    is_prune: bool,
    sources: &'a [SourceId],
    threads: usize,
    progress: &'a PackProgress,
    /// The new locations of content.
    moved: ChunkIndex,
    /// `None` until a resumed prune has read the catalogs.
    overlaps: Option<Overlaps>,
    /// The layers that are known to be complete.
    written: BTreeSet<LayerId>,
    /// The number of sectors that earlier turns have sealed.
    sealed_before: usize,
    out: RewriteReport,
}

/// Chooses the backups to rewrite, and the sectors to empty.
fn new_plan(
    zone: &Zone,
    view: &RepackView,
    checkpoint: CheckpointId,
    wish: &Rewrite,
) -> Result<(PrunePlan, Option<Overlaps>), ZoneError> {
    plan::discard(&zone.home);
    let backups = view.state.newest().iter().map(|c| c.id).collect();
    let absent = view.held.iter().map(|(device, _)| *device).chain(zone.absent_nodes()).collect();
    let unavailable = view.unavailable.clone();
    let mut plan = PrunePlan {
        checkpoint,
        leave: BTreeSet::new(),
        is_part: false,
        backups,
        absent,
        unavailable,
        erased: ErasedPaths::default(),
        layers: Vec::new(),
    };
    let Some(max_waste) = wish.max_waste else { return Ok((plan, Some(Overlaps::default()))) };
    plan.backups = staying(&view.state).map(|c| c.id).collect();
    let mut outlook = choose(view, &plan.runs(&view.state), max_waste)?;
    plan.is_part = outlook.limit(wish.much, outlook.room);
    plan.unavailable = outlook.unavailable;
    plan.leave = outlook.leave;
    plan.erased = view.erased.clone();
    Ok((plan, if outlook.lacks_overlaps { None } else { Some(outlook.overlaps) }))
}

/// Does the work of these sources of a synthetic checkpoint.
fn rewrite(
    zone: &mut Zone,
    checkpoint: CheckpointId,
    sources: &[SourceId],
    threads: usize,
    progress: &Arc<PackProgress>,
) -> Result<RewriteReport, ZoneError> {
    let known = zone.state().checkpoints.get(&checkpoint);
    let wish: Rewrite =
        known.and_then(|c| c.rewrite.clone()).ok_or(ZoneError::State { what: "a synthetic checkpoint" })?;
    let is_prune = wish.max_waste.is_some();
    if is_prune {
        await_packer(zone, &progress.stop)?;
        demand_sectors(zone, checkpoint)?;
    }
    let view = erasure::with_due_paths(RepackView::of(zone));
    let (plan, overlaps) = match PrunePlan::load(&zone.home, checkpoint) {
        Some(plan) => (plan, None),
        None if has_sealed_lately(&view.state, checkpoint) && would_drop_layers(&view, checkpoint, sources) => {
            return Err(ZoneError::Sector(AWAITS.into()));
        }
        None => new_plan(zone, &view, checkpoint, &wish)?,
    };
    let mut rewriter = Rewriter {
        moved: if is_prune { plan.moved(zone)? } else { ChunkIndex::temporary(&zone.home.index(), zone.table()) },
        out: RewriteReport { is_part: plan.is_part, ..RewriteReport::default() },
        sealed_before: plan::sealed(zone.state(), checkpoint).count(),
        written: BTreeSet::new(),
        plan,
        is_prune,
        sources,
        threads,
        progress,
        overlaps,
    };
    let mut chains = rewriter.pass(zone, view)?;
    if is_prune {
        for _ in 0..CATCH_UPS_MAX {
            // A backup that is being packed would keep its old chain, and with it all old sectors.
            await_packer(zone, &progress.stop)?;
            let planned_before = rewriter.plan.backups.len();
            rewriter.plan.backups.extend(staying(zone.state()).map(|c| c.id));
            if rewriter.plan.backups.len() == planned_before {
                break;
            }
            let view = RepackView::of(zone);
            chains = rewriter.pass(zone, view)?;
        }
    }
    for batch in chains.chunks(CHAINS_EACH) {
        zone.propose(Command::Rebase { checkpoint, chains: batch.to_vec() })?;
    }
    for source in sources {
        zone.propose(Command::FinishTask {
            checkpoint,
            source: *source,
            stats: TaskStats::default(),
            warnings: Vec::new(),
            ground: None,
            entries: 0,
        })?;
    }
    plan::discard(&zone.home);
    Ok(rewriter.out)
}

impl Rewriter<'_> {
    /// Writes the runs of the planned backups, as far as they are not written yet. Returns the chains to replace.
    fn pass(&mut self, zone: &mut Zone, mut view: RepackView) -> Result<Vec<RebasedChain>, ZoneError> {
        view.held.retain(|(device, _)| self.plan.absent.contains(device));
        view.unavailable = self.plan.unavailable.clone();
        view.erased = self.plan.erased.clone();
        let runs = self.plan.runs(&view.state);
        let mut removed = BTreeMap::new();
        for (at, run) in runs.runs.iter().enumerate().filter(|(_, run)| self.sources.contains(&run.source)) {
            removed.insert(at, erased_paths::removed_lines(view.catalogs(), &view.erased, run)?);
        }
        removed.retain(|_, lines| !lines.is_empty());
        let chosen = self.choose(&view, &runs, |at| removed.contains_key(&at));
        // A layer that kept an erased path would show its old entry in the checkpoints of later layers.
        if removed.keys().any(|at| !chosen.contains_key(at)) {
            return Err(ZoneError::Sector(LACKS.into()));
        }
        // The zone drops a layer that has no part when its lease ends.
        self.plan.layers.retain(|(_, layer)| view.state.layers.contains_key(layer));
        let mut begun: HashMap<LayerRun, LayerId> = self.plan.layers.iter().cloned().collect();
        let held = view.held_layers();
        for (at, run) in runs.runs.iter().enumerate() {
            let is_due = self.sources.contains(&run.source) && !run.has_any_of(&held);
            let cannot_be_resumed = begun.contains_key(run) && !chosen.contains_key(&at);
            // Finishing without this run would throw its sealed sectors away.
            if is_due && cannot_be_resumed {
                return Err(ZoneError::Sector(LACKS.into()));
            }
        }
        if self.overlaps.is_none() {
            let mut alive = LiveContent::default();
            for run in chosen.values() {
                count_run(&view, run, &mut alive, &mut BTreeMap::new())?;
            }
            self.overlaps =
                Some(alive.overlaps(self.plan.leave.iter().map(|s| (zone.table().number(*s), *s)).collect()));
        }
        let mut new_layers = HashMap::new();
        let mut groups: BTreeMap<Reverse<SectorGroup>, Vec<PendingRun>> = BTreeMap::new();
        for (at, run) in chosen {
            let layer = begun.remove(run).unwrap_or_else(LayerId::random);
            if !view.state.layers.contains_key(&layer) {
                self.plan.layers.push((run.clone(), layer));
            }
            new_layers.insert(at, layer);
            if self.written.contains(&layer) {
                continue;
            }
            let copies = copies_of(&view.state, run);
            let (group, priority) = match view.state.source_ever(run.source) {
                Some(source) => (SectorGroup { copies, ..SectorGroup::of(&view.state, source) }, source.priority),
                None => (SectorGroup { copies, ..SectorGroup::single() }, 0),
            };
            groups.entry(Reverse(group)).or_default().push(PendingRun { run: run.clone(), layer, priority });
        }
        if self.is_prune {
            self.plan.save(&zone.home);
        }
        for (Reverse(group), todo) in groups {
            self.write_group(zone, &view, group, &todo)?;
            self.written.extend(todo.iter().map(|t| t.layer));
        }
        Ok(rebased(&runs, &new_layers, &erased_paths::totals(&runs, &removed)))
    }

    /// The runs to rewrite, by their position.
    fn choose<'r>(
        &self,
        view: &RepackView,
        runs: &'r LayerRuns,
        has_erased_lines: impl Fn(usize) -> bool,
    ) -> BTreeMap<usize, &'r LayerRun> {
        let mut chosen = free_runs(view, runs, self.sources);
        chosen.retain(|at, run| {
            let mut layers = run.layers.iter().filter_map(|id| view.state.layers.get(id));
            let has_content_to_move = layers.any(|layer| may_need_any(layer, &self.plan.leave));
            let has_layers_to_merge = !self.is_prune && run.layers.len() > 1;
            has_content_to_move || has_layers_to_merge || has_erased_lines(*at)
        });
        chosen
    }

    /// Writes the new layers of runs whose content can share sectors.
    fn write_group(
        &mut self,
        zone: &mut Zone,
        view: &RepackView,
        group: SectorGroup,
        todo: &[PendingRun],
    ) -> Result<(), ZoneError> {
        let checkpoint = self.plan.checkpoint;
        let level = view.state.zone.as_ref().map_or(3, |z| z.zstd_level);
        let settings = PackSettings {
            // Moved content is shared only by sources that have the same readers and targets.
            meagre: group.apart(zone),
            ..PackSettings::of_stored(self.threads, level)
        };
        let leaves: HashSet<u32> = self.plan.leave.iter().map(|s| zone.table().number(*s)).collect();
        let moving =
            ContentMove { sectors: &view.opener, leaves: &leaves, overlaps: self.overlaps.as_ref(), foreign: None };
        for PendingRun { run, layer, .. } in todo {
            if !view.state.layers.contains_key(layer) {
                zone.propose(Command::OpenLayer { layer: *layer, checkpoint, source: run.source, full: run.full })?;
            }
        }
        let give_way = |zone: &mut Zone| {
            // Each turn seals a sector, so the prune ends however often backups come.
            let has_made_progress = plan::sealed(zone.state(), checkpoint).count() > self.sealed_before;
            if has_made_progress && PriorityFlag::BackupWaits.is_set(zone.home.dir()) {
                return Err(PackError::Interrupted);
            }
            await_packer(zone, &self.progress.stop)
        };
        let priority = todo.iter().map(|t| t.priority).min().unwrap_or(0);
        let keys = zone.keys().clone();
        let table = zone.table().clone();
        let time = SectorTime::of(zone, &group.targets)?;
        let mut provider = SectorProvider::new(zone, checkpoint, group, priority)?;
        if self.is_prune {
            provider.index = Some(&self.moved);
            provider.time = Some(time);
            provider.before_sector = Some(&give_way);
        }
        let mut packer =
            Packer::new(&settings, &self.moved, &table, keys.gear(), *keys.fingerprint_key(), &mut provider)?;
        let write = |next: &PendingRun| -> Result<(), ZoneError> {
            let mut lines = lines_left(view, next)?.peekable();
            if lines.peek().is_none() {
                return Ok(());
            }
            let report = packer.run_moving(&task_of(view, next), lines, moving, 0, self.progress)?;
            self.out.layers += 1;
            self.out.unmoved_bytes += report.unmoved_bytes;
            if self.out.unmoved_why.is_none() {
                self.out.unmoved_why = report.unmoved_why;
            }
            Ok(())
        };
        // A failure is returned only below, after the sealed sectors are counted and the open one is abandoned.
        let done = todo.iter().try_for_each(write).and_then(|()| Ok(packer.finish()?));
        self.out.sectors += provider.sectors;
        self.out.stored_bytes += provider.stored_bytes;
        if done.is_err() {
            provider.abandon();
        }
        done
    }
}

/// Whether a layer is in, or names content in, any of these sectors. One that does not list its sectors may need any.
fn may_need_any(layer: &Layer, sectors: &BTreeSet<SectorId>) -> bool {
    let Some(refs) = &layer.refs else { return true };
    !refs.is_disjoint(sectors) || layer.parts.iter().any(|part| sectors.contains(&part.sector))
}

/// The lines of a run that its new layer does not have yet.
fn lines_left(
    view: &RepackView,
    todo: &PendingRun,
) -> Result<impl Iterator<Item = Result<CatalogLine, CatalogError>> + Send + 'static, ZoneError> {
    let mut last_sealed = None;
    if let Some(layer) = view.state.layers.get(&todo.layer)
        && let Some(at) = layer.parts.iter().rposition(|part| part.entries > 0)
    {
        for line in view.catalogs().parts(layer, vec![at], None) {
            last_sealed = Some(line?);
        }
    }
    Ok(view.lines(&todo.run)?.skip_while(move |line| match (line, &last_sealed) {
        (Ok(line), Some(last)) => path_cmp(line.path(), last.path()).is_le(),
        _ => false,
    }))
}

fn task_of(view: &RepackView, todo: &PendingRun) -> PackTask {
    let run = &todo.run;
    // A sector that is lost must not keep the rest from being moved.
    let above = above_of(&view.state, &view.opener, &run.layers).unwrap_or_else(|e| {
        tracing::warn!(error = %zoneward_zone::util::log::chain(&e), "the modes of the folders above a source are not carried over");
        Vec::new()
    });
    let accounts = accounts_of(&view.state, &view.opener, &run.layers).unwrap_or_else(|e| {
        tracing::warn!(error = %zoneward_zone::util::log::chain(&e), "the names of the owners in a source are not carried over");
        Default::default()
    });
    PackTask {
        source: run.source,
        layer: todo.layer,
        prefix: view.prefix(run.source),
        root: std::path::PathBuf::new(),
        above,
        accounts,
        clones: zoneward_sectors::pack::CloneUse::Never,
        still: true,
        databases: None,
        estimate: 0,
    }
}

/// The chains that change if the runs at these positions are replaced by these layers.
fn rebased(
    runs: &LayerRuns,
    replaced: &HashMap<usize, LayerId>,
    erased: &HashMap<usize, ErasedTotals>,
) -> Vec<RebasedChain> {
    let mut chains = Vec::new();
    for (source, old, path) in &runs.chains {
        let mut new = Vec::new();
        for at in path {
            match replaced.get(at) {
                Some(layer) => new.push(*layer),
                None => new.extend(runs.runs.get(*at).iter().flat_map(|run| &run.layers)),
            }
        }
        if new != *old {
            let erased = path.last().and_then(|last| erased.get(last)).copied();
            chains.push(RebasedChain { source: *source, old: old.clone(), new, erased });
        }
    }
    chains
}

/// The number of copies that a run's content gets. That of a removed source gets at least as many as it had.
fn copies_of(state: &State, run: &LayerRun) -> u8 {
    let layers = run.layers.iter().filter_map(|id| state.layers.get(id));
    let sectors = layers.flat_map(|l| l.parts.iter().map(|p| p.sector).chain(l.refs.iter().flatten().copied()));
    let had = sectors.filter_map(|id| state.sectors.get(&id)).map(|sector| sector.copies_wanted).max().unwrap_or(1);
    let Some(source) = state.source_ever(run.source) else { return had };
    let is_removed = !state.sources.contains_key(&source.id);
    let at_least = if is_removed { had } else { 1 };
    state.copies_wanted(source).max(at_least)
}
