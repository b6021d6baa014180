//! Rewrites catalogs from stored data, and moves live content out of the chosen sectors.
//!
//! A run that names content in a sector to be deleted is rewritten, and that content moves to new sectors. All chains
//! change at once, when the checkpoint of this work is stored.
//!
//! A prune that was cut continues each layer after its last sealed line. Backups run meanwhile, and may name content that
//! it counted as dead. So it rewrites their layers too. Safety does not rest on that: the state frees only sectors that no
//! layer names.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use zoneward_consensus::command::Command;
use zoneward_consensus::model::{Layer, Rebased, Rewrite, State, TaskStats};
use zoneward_sectors::catalog::{CatalogError, Line};
use zoneward_sectors::entry::path_cmp;
use zoneward_sectors::ids::{CheckpointId, LayerId, SourceId};
use zoneward_sectors::index::ChunkIndex;
use zoneward_sectors::pack::{Alive, Moving, Overlaps, PackError, Packer, Progress, Settings, Task};
use zoneward_targets::TargetError;
use zoneward_zone::Zone;
use zoneward_zone::catalogs::{Catalogs, above_of, accounts_of};
use zoneward_zone::clock::now_ms;
use zoneward_zone::errors::ZoneError;

use super::plan::{self, Plan};
use super::runs::{Run, Runs};
use super::turns::{Flag, await_packer};
use super::{Reading, count_run, look, room, staying};
use crate::copies::target_capacity::target_error;
use crate::packing::orphans;
use crate::packing::sector_provider::{Group, Provider};
use crate::packing::sector_time::SectorTime;

/// A failing prune is kept for so long after it began its last sealed sector, ms. While it is open, no room is freed.
const PATIENCE_MS: u64 = 24 * 3_600_000;
/// The most passes for backups that ended meanwhile. Sectors that still later ones name are left to the next prune.
const CATCH_UPS_MAX: usize = 3;
const LACKS: &str = "the prune needs the targets and keys that it began with. To give it up: zoneward backup --stop";
const AWAITS: &str =
    "the prune waits up to a day for a device or a target that it began with. To give it up: zoneward backup --stop";
/// Chains in one command.
const CHAINS_EACH: usize = 256;

/// The result of rewriting.
#[derive(Debug, Default)]
pub struct Rewritten {
    pub sectors: u64,
    pub stored_bytes: u64,
    /// Layers that were written.
    pub layers: u64,
    /// Content that could not be moved, and why.
    pub unmoved_bytes: u64,
    pub unmoved_why: Option<String>,
    /// Room was short. With the room that this has freed, another prune frees more.
    pub is_part: bool,
}

/// Does the work of a synthetic checkpoint, and gives it up if that fails for good.
pub(crate) fn or_give_up(
    zone: &mut Zone,
    checkpoint: CheckpointId,
    sources: &[SourceId],
    threads: usize,
    progress: &Arc<Progress>,
) -> Result<Rewritten, ZoneError> {
    let done = match zone.state().checkpoints.get(&checkpoint).is_some_and(|c| c.is_of_journals()) {
        true => orphans::fold(zone, checkpoint, sources, threads, progress).map(|()| Rewritten::default()),
        false => rewrite(zone, checkpoint, sources, threads, progress),
    };
    done.map_err(|e| after_failure(zone, checkpoint, e))
}

/// Gives the checkpoint up, unless it can go on later. Returns the failure.
pub(crate) fn after_failure(zone: &mut Zone, checkpoint: CheckpointId, e: ZoneError) -> ZoneError {
    let e = match e {
        ZoneError::Pack(PackError::Interrupted) => ZoneError::Interrupted,
        e => e,
    };
    // Another node goes on, or this one when there is a majority again.
    let is_cut = matches!(e, ZoneError::Interrupted | ZoneError::Command(_));
    let is_lasting = e.is_damage() || matches!(target_error(&e), Some(TargetError::Full { .. }));
    if !is_cut && (is_lasting || !has_sealed_lately(zone.state(), checkpoint)) {
        // The first failure says more than this one would.
        zoneward_zone::log::dropped("give up a backup", zone.propose(Command::AbandonCheckpoint { checkpoint }));
        plan::discard(&zone.home);
    }
    e
}

fn has_sealed_lately(state: &State, prune: CheckpointId) -> bool {
    state.pruning().is_some() && plan::sealed(state, prune).any(|s| now_ms().abs_diff(s.created_ms) < PATIENCE_MS)
}

/// The runs of these sources that this device may rewrite now, by their position.
fn free_runs<'r>(reading: &Reading, runs: &'r Runs, sources: &[SourceId], is_prune: bool) -> BTreeMap<usize, &'r Run> {
    let closed = reading.closed(runs);
    let mut away = if is_prune { reading.away(runs) } else { BTreeSet::new() };
    away.extend(reading.held_layers());
    let is_free = |run: &Run| {
        sources.contains(&run.source)
            && !closed.contains(&run.source)
            && !reading.unwritable.contains(&run.source)
            && !run.layers.iter().any(|l| away.contains(l))
    };
    runs.runs.iter().enumerate().filter(|(_, run)| is_free(run)).collect()
}

/// True if a new plan would throw sealed layers away, as when the device that has pruned its own sources is restarting.
/// Only the old plan knows the run of each layer, so layers and runs are counted.
fn would_drop_layers(reading: &Reading, prune: CheckpointId, sources: &[SourceId]) -> bool {
    let runs = Runs::of(staying(&reading.state));
    let free = free_runs(reading, &runs, sources, true);
    for source in sources {
        for full in [true, false] {
            let is_alike = |run: &Run| run.source == *source && run.full == full;
            let free_count = free.values().filter(|run| is_alike(run)).count();
            let layers = reading.state.layers.of(prune);
            let begun = layers.filter(|l| l.source == *source && l.full == full && !l.parts.is_empty()).count();
            if free_count < begun && free_count < runs.runs.iter().filter(|run| is_alike(run)).count() {
                return true;
            }
        }
    }
    false
}

/// Fails if the zone knows of no whole copy of a sector that the checkpoint has sealed. It must not replace good ones.
fn demand_copies(state: &State, checkpoint: CheckpointId) -> Result<(), ZoneError> {
    for sector in plan::sealed(state, checkpoint) {
        if !state.copies.of(sector.id).any(|copy| copy.is_stored()) {
            let why = format!("sector {} of the prune has no whole copy", sector.id);
            return Err(ZoneError::NoCopy(zoneward_sectors::restore::NoCopy { why, damage: true, owner_only: false }));
        }
    }
    Ok(())
}

/// Like [`demand_copies`], and opens each sector: a cut prune may have rested for weeks.
pub(crate) fn demand_sectors(zone: &Zone, checkpoint: CheckpointId) -> Result<(), ZoneError> {
    demand_copies(zone.state(), checkpoint)?;
    let opener = zone.opener();
    for sector in plan::sealed(zone.state(), checkpoint) {
        opener.sector(zone.table().number(sector.id)).map_err(ZoneError::NoCopy)?;
    }
    Ok(())
}

/// One run to be written, and as which layer.
struct Todo {
    run: Run,
    layer: LayerId,
    priority: i32,
}

/// One turn at a synthetic checkpoint.
struct Rewriter<'a> {
    plan: Plan,
    is_prune: bool,
    sources: &'a [SourceId],
    threads: usize,
    progress: &'a Progress,
    /// The new places of content.
    moved: ChunkIndex,
    /// `None` until a resumed prune has read the catalogs.
    overlaps: Option<Overlaps>,
    /// The layers that are known to be complete.
    written: BTreeSet<LayerId>,
    /// The number of sectors that earlier turns have sealed.
    sealed_before: usize,
    out: Rewritten,
}

/// Chooses the backups to rewrite, and the sectors to empty.
fn new_plan(
    zone: &Zone,
    reading: &Reading,
    checkpoint: CheckpointId,
    wish: &Rewrite,
) -> Result<(Plan, Option<Overlaps>), ZoneError> {
    plan::discard(&zone.home);
    let backups = reading.state.newest().iter().map(|c| c.id).collect();
    let absent = reading.held.iter().map(|(device, _)| *device).chain(zone.absent_nodes()).collect();
    let mut plan = Plan { checkpoint, leave: BTreeSet::new(), is_part: false, backups, absent, layers: Vec::new() };
    let Some(max_waste) = wish.max_waste else { return Ok((plan, Some(Overlaps::default()))) };
    plan.backups = staying(&reading.state).map(|c| c.id).collect();
    let mut outlook = look(reading, &plan.runs(&reading.state), max_waste)?;
    plan.is_part = outlook.limit(wish.much, room(zone));
    plan.leave = outlook.leave;
    Ok((plan, Some(outlook.overlaps)))
}

/// Does the work of these sources of a synthetic checkpoint.
fn rewrite(
    zone: &mut Zone,
    checkpoint: CheckpointId,
    sources: &[SourceId],
    threads: usize,
    progress: &Arc<Progress>,
) -> Result<Rewritten, ZoneError> {
    let known = zone.state().checkpoints.get(&checkpoint);
    let wish: Rewrite = known.and_then(|c| c.rewrite.clone()).ok_or(ZoneError::State { what: "a synthetic backup" })?;
    let is_prune = wish.max_waste.is_some();
    if is_prune {
        await_packer(zone, &progress.stop)?;
        demand_sectors(zone, checkpoint)?;
    }
    let reading = Reading::of(zone);
    let (plan, overlaps) = match Plan::load(&zone.home, checkpoint) {
        Some(plan) => (plan, None),
        None if has_sealed_lately(&reading.state, checkpoint) && would_drop_layers(&reading, checkpoint, sources) => {
            return Err(ZoneError::Sector(AWAITS.into()));
        }
        None => new_plan(zone, &reading, checkpoint, &wish)?,
    };
    let mut rewriter = Rewriter {
        moved: if is_prune { plan.moved(zone)? } else { ChunkIndex::temporary(&zone.home.index(), zone.table()) },
        out: Rewritten { is_part: plan.is_part, ..Rewritten::default() },
        sealed_before: plan::sealed(zone.state(), checkpoint).count(),
        written: BTreeSet::new(),
        plan,
        is_prune,
        sources,
        threads,
        progress,
        overlaps,
    };
    let mut chains = rewriter.pass(zone, reading)?;
    if is_prune {
        for _ in 0..CATCH_UPS_MAX {
            // A backup that is being packed would keep its old chain, and with it all old sectors.
            await_packer(zone, &progress.stop)?;
            let count = rewriter.plan.backups.len();
            rewriter.plan.backups.extend(staying(zone.state()).map(|c| c.id));
            if rewriter.plan.backups.len() == count {
                break;
            }
            let reading = Reading::of(zone);
            chains = rewriter.pass(zone, reading)?;
        }
        demand_copies(zone.state(), checkpoint)?;
    }
    for some in chains.chunks(CHAINS_EACH) {
        zone.propose(Command::Rebase { checkpoint, chains: some.to_vec() })?;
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
    fn pass(&mut self, zone: &mut Zone, mut reading: Reading) -> Result<Vec<Rebased>, ZoneError> {
        reading.held.retain(|(device, _)| self.plan.absent.contains(device));
        let runs = self.plan.runs(&reading.state);
        let chosen = self.choose(&reading, &runs);
        // The zone drops a layer that has no part when its lease ends.
        self.plan.layers.retain(|(_, layer)| reading.state.layers.contains_key(layer));
        let mut begun: HashMap<Run, LayerId> = self.plan.layers.iter().cloned().collect();
        let held = reading.held_layers();
        for (at, run) in runs.runs.iter().enumerate() {
            let is_due = self.sources.contains(&run.source) && !run.layers.iter().any(|l| held.contains(l));
            // Finishing without it would throw its sealed sectors away.
            if is_due && begun.contains_key(run) && !chosen.contains_key(&at) {
                return Err(ZoneError::Sector(LACKS.into()));
            }
        }
        if self.overlaps.is_none() {
            let mut alive = Alive::default();
            for run in chosen.values() {
                count_run(&reading, run, &mut alive, &mut BTreeMap::new())?;
            }
            self.overlaps =
                Some(alive.overlaps(self.plan.leave.iter().map(|s| (zone.table().number(*s), *s)).collect()));
        }
        let mut new = HashMap::new();
        let mut groups: BTreeMap<Reverse<Group>, Vec<Todo>> = BTreeMap::new();
        for (at, run) in chosen {
            let layer = begun.remove(run).unwrap_or_else(LayerId::random);
            if !reading.state.layers.contains_key(&layer) {
                self.plan.layers.push((run.clone(), layer));
            }
            new.insert(at, layer);
            if self.written.contains(&layer) {
                continue;
            }
            let source = reading.state.source_ever(run.source);
            let group = Group {
                copies: copies_of(&reading.state, run),
                write_only: source.is_some_and(|s| s.write_only),
                targets: source.map(|s| s.targets.clone()).unwrap_or_default(),
            };
            let priority = source.map_or(0, |s| s.priority);
            groups.entry(Reverse(group)).or_default().push(Todo { run: run.clone(), layer, priority });
        }
        if self.is_prune {
            self.plan.save(&zone.home);
        }
        for (Reverse(group), todo) in groups {
            self.write_group(zone, &reading, group, &todo)?;
            self.written.extend(todo.iter().map(|t| t.layer));
        }
        Ok(rebased(&runs, &new))
    }

    /// The runs to rewrite, by their position.
    fn choose<'r>(&self, reading: &Reading, runs: &'r Runs) -> BTreeMap<usize, &'r Run> {
        let leave = &self.plan.leave;
        let names_leaving = |layer: &Layer| {
            let refs = layer.refs.as_ref().is_none_or(|refs| !refs.is_disjoint(leave));
            refs || layer.parts.iter().any(|part| leave.contains(&part.sector))
        };
        let mut chosen = free_runs(reading, runs, self.sources, self.is_prune);
        chosen.retain(|_, run| {
            let moves = run.layers.iter().filter_map(|l| reading.state.layers.get(l)).any(names_leaving);
            moves || (!self.is_prune && run.layers.len() > 1)
        });
        chosen
    }

    fn write_group(
        &mut self,
        zone: &mut Zone,
        reading: &Reading,
        group: Group,
        todo: &[Todo],
    ) -> Result<(), ZoneError> {
        let checkpoint = self.plan.checkpoint;
        let level = reading.state.zone.as_ref().map_or(3, |z| z.zstd_level);
        let settings = Settings {
            patches: reading.state.allows_patches(),
            // Moved content is shared only by sources that have the same readers and targets.
            meagre: group.apart(zone),
            ..Settings::of_stored(self.threads, level)
        };
        let leaves: HashSet<u32> = self.plan.leave.iter().map(|s| zone.table().number(*s)).collect();
        let moving =
            Moving { sectors: &reading.opener, leaves: &leaves, overlaps: self.overlaps.as_ref(), foreign: None };
        for t in todo.iter().filter(|t| !reading.state.layers.contains_key(&t.layer)) {
            zone.propose(Command::OpenLayer { layer: t.layer, checkpoint, source: t.run.source, full: t.run.full })?;
        }
        let give_way = |zone: &mut Zone| {
            // Each turn seals a sector, so the prune ends however often backups come.
            let has_got_on = plan::sealed(zone.state(), checkpoint).count() > self.sealed_before;
            if has_got_on && Flag::BackupWaits.is_set(zone.home.dir()) {
                return Err(PackError::Interrupted);
            }
            await_packer(zone, &self.progress.stop)
        };
        let priority = todo.iter().map(|t| t.priority).min().unwrap_or(0);
        let keys = zone.keys().clone();
        let table = zone.table().clone();
        let time = SectorTime::of(zone, &group.targets)?;
        let mut provider = Provider::new(zone, checkpoint, group, priority)?;
        if self.is_prune {
            provider.index = Some(&self.moved);
            provider.time = Some(time);
            provider.before_sector = Some(&give_way);
        }
        let mut packer =
            Packer::new(&settings, &self.moved, &table, keys.gear(), *keys.fingerprint_key(), &mut provider)?;
        let write = |t: &Todo| -> Result<(), ZoneError> {
            let mut lines = lines_left(reading, t)?.peekable();
            if lines.peek().is_none() {
                return Ok(());
            }
            let report = packer.run_moving(&task_of(reading, t), lines, moving, 0, self.progress)?;
            self.out.layers += 1;
            self.out.unmoved_bytes += report.unmoved_bytes;
            self.out.unmoved_why = self.out.unmoved_why.take().or(report.unmoved_why);
            Ok(())
        };
        let done = todo.iter().try_for_each(write).and_then(|()| Ok(packer.finish()?));
        self.out.sectors += provider.sectors;
        self.out.stored_bytes += provider.stored_bytes;
        if done.is_err() {
            provider.abandon();
        }
        done
    }
}

/// The lines of a run that its new layer does not have yet.
fn lines_left(
    reading: &Reading,
    t: &Todo,
) -> Result<impl Iterator<Item = Result<Line, CatalogError>> + Send + 'static, ZoneError> {
    let mut last = None;
    if let Some(layer) = reading.state.layers.get(&t.layer)
        && let Some(at) = layer.parts.iter().rposition(|part| part.entries > 0)
    {
        let catalogs = Catalogs { home: &reading.home, state: &reading.state, opener: &reading.opener };
        for line in catalogs.parts(layer, vec![at], None) {
            last = Some(line?);
        }
    }
    Ok(reading.lines(&t.run)?.skip_while(move |line| match (line, &last) {
        (Ok(line), Some(last)) => path_cmp(line.path(), last.path()).is_le(),
        _ => false,
    }))
}

fn task_of(reading: &Reading, t: &Todo) -> Task {
    let run = &t.run;
    // A sector that is lost must not keep the rest from being moved.
    let above = above_of(&reading.state, &reading.opener, &run.layers).unwrap_or_else(|e| {
        tracing::warn!(error = %zoneward_zone::log::chain(&e), "the modes of the folders above a source are not carried over");
        Vec::new()
    });
    let accounts = accounts_of(&reading.state, &reading.opener, &run.layers).unwrap_or_else(|e| {
        tracing::warn!(error = %zoneward_zone::log::chain(&e), "the names of the owners in a source are not carried over");
        Default::default()
    });
    Task {
        source: run.source,
        layer: t.layer,
        prefix: reading.prefix(run.source),
        root: std::path::PathBuf::new(),
        above,
        accounts,
        clones: false,
        still: true,
        databases: None,
        estimate: 0,
    }
}

/// The chains that change if the runs at these positions are replaced by these layers.
fn rebased(runs: &Runs, replaced: &HashMap<usize, LayerId>) -> Vec<Rebased> {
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
            chains.push(Rebased { source: *source, old: old.clone(), new });
        }
    }
    chains
}

/// The copies that a run's content gets.
fn copies_of(state: &State, run: &Run) -> u8 {
    let layers = run.layers.iter().filter_map(|l| state.layers.get(l));
    let sectors = layers.flat_map(|l| l.parts.iter().map(|p| p.sector).chain(l.refs.iter().flatten().copied()));
    let had = sectors.filter_map(|s| state.sectors.get(&s)).map(|s| s.copies_wanted).max().unwrap_or(1);
    match state.source_ever(run.source) {
        Some(s) => state.copies_wanted(s).max(if state.sources.contains_key(&s.id) { 1 } else { had }),
        None => had,
    }
}
