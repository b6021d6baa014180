//! Rewrites catalogs from stored data, and moves live content out of the chosen sectors.
//!
//! A run that names content in a sector to be deleted is rewritten, and that content moves to new sectors. All chains
//! change at once, when the checkpoint of this work is stored.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use zoneward_consensus::command::Command;
use zoneward_consensus::model::{Layer, Rebased, Rewrite, State, TaskStats};
use zoneward_consensus::names;
use zoneward_sectors::ids::{CheckpointId, LayerId, SourceId};
use zoneward_sectors::index::ChunkIndex;
use zoneward_sectors::pack::{Moving, PackError, Packer, Progress, Settings, Task};
use zoneward_zone::Zone;
use zoneward_zone::catalogs::{above_of, accounts_of};
use zoneward_zone::errors::ZoneError;

use super::runs::{Run, Runs};
use super::{Outlook, Reading, look, room, staying};
use crate::packing::orphans;
use crate::packing::sector_provider::{Group, Provider};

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

/// Does the work of a synthetic checkpoint, and gives it up if that fails: while it runs, no room is freed.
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
    match done {
        Ok(done) => Ok(done),
        // Another node goes on, or this one when there is a majority again.
        Err(e @ (ZoneError::Interrupted | ZoneError::Command(_))) => Err(e),
        Err(e) => {
            // The first failure says more than this one would.
            zoneward_zone::log::dropped("give up a backup", zone.propose(Command::AbandonCheckpoint { checkpoint }));
            Err(e)
        }
    }
}

/// One run to be written, and as which layer.
struct Todo {
    run: usize,
    layer: LayerId,
    group: Group,
    priority: i32,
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
    let reading = Reading::of(zone);
    let mut out = Rewritten::default();
    let (runs, outlook) = match wish.max_waste {
        Some(max_waste) => {
            let runs = Runs::of(staying(&reading.state));
            let mut outlook = look(&reading, &runs, max_waste)?;
            out.is_part = outlook.limit(wish.much, room(zone));
            (runs, outlook)
        }
        None => (newest_alone(&reading.state), Outlook::default()),
    };
    let leave = &outlook.leave;
    let closed = reading.closed(&runs);
    let mut away = if wish.max_waste.is_some() { reading.away(&runs) } else { BTreeSet::new() };
    away.extend(reading.held_layers());
    let mine = |r: &Run| {
        sources.contains(&r.source)
            && !closed.contains(&r.source)
            && !reading.unwritable.contains(&r.source)
            && !r.layers.iter().any(|l| away.contains(l))
    };
    let mut todo = Vec::new();
    for (i, run) in runs.runs.iter().enumerate().filter(|(_, r)| mine(r)) {
        let layers: Vec<&Layer> = run.layers.iter().filter_map(|l| reading.state.layers.get(l)).collect();
        let names = |l: &&Layer| {
            let refs = l.refs.iter().flatten().any(|s| leave.contains(s));
            refs || l.refs.is_none() || l.parts.iter().any(|p| leave.contains(&p.sector))
        };
        if layers.iter().any(names) || (wish.max_waste.is_none() && run.layers.len() > 1) {
            let (copies, priority) = group_of(&reading.state, run, &layers);
            let source = reading.state.source_ever(run.source);
            let (write_only, targets) = source.map(|s| (s.write_only, s.targets.clone())).unwrap_or_default();
            let group = Group { copies, write_only, targets };
            todo.push(Todo { run: i, layer: LayerId::random(), group, priority });
        }
    }
    let mut groups: BTreeMap<std::cmp::Reverse<Group>, Vec<&Todo>> = BTreeMap::new();
    todo.iter().for_each(|t| groups.entry(std::cmp::Reverse(t.group.clone())).or_default().push(t));
    // Moved content is shared only by sources that have the same readers and targets.
    let mut indexes = BTreeMap::new();
    for (of, group) in groups {
        let moved = indexes
            .entry((of.0.write_only, of.0.targets.clone()))
            .or_insert_with(|| ChunkIndex::temporary(&zone.home.index(), zone.table()));
        write_group(zone, checkpoint, of.0, &group, &runs, &outlook, &reading, moved, threads, progress, &mut out)?;
    }
    let new: HashMap<usize, LayerId> = todo.iter().map(|t| (t.run, t.layer)).collect();
    for source in sources {
        let of = runs.chains.iter().filter(|(s, _, path)| s == source && path.iter().any(|r| new.contains_key(r)));
        let chains: Vec<Rebased> = of
            .map(|(_, old, path)| {
                let layers = path.iter().flat_map(|r| match (new.get(r), runs.runs.get(*r)) {
                    (Some(l), _) => vec![*l],
                    (None, Some(run)) => run.layers.clone(),
                    (None, None) => Vec::new(),
                });
                Rebased { source: *source, old: old.clone(), new: layers.collect() }
            })
            .collect();
        for some in chains.chunks(CHAINS_EACH) {
            zone.propose(Command::Rebase { checkpoint, chains: some.to_vec() })?;
        }
        let stats = TaskStats::default();
        zone.propose(Command::FinishTask {
            checkpoint,
            source: *source,
            stats,
            warnings: Vec::new(),
            ground: None,
            entries: 0,
        })?;
    }
    Ok(out)
}

/// Chains in one command.
const CHAINS_EACH: usize = 256;

/// The chains of the newest checkpoint alone, each to be one layer.
fn newest_alone(state: &State) -> Runs {
    Runs::of(state.complete().last().copied().into_iter())
}

/// The copies and the priority of a run's content.
fn group_of(state: &State, run: &Run, layers: &[&Layer]) -> (u8, i32) {
    let sectors = layers.iter().flat_map(|l| l.parts.iter().map(|p| p.sector).chain(l.refs.iter().flatten().copied()));
    let had = sectors.filter_map(|s| state.sectors.get(&s)).map(|s| s.copies_wanted).max().unwrap_or(1);
    match state.source_ever(run.source) {
        Some(s) => (state.copies_wanted(s).max(if state.sources.contains_key(&s.id) { 1 } else { had }), s.priority),
        None => (had, 0),
    }
}

#[allow(clippy::too_many_arguments)] // One private step, with all of its context.
fn write_group(
    zone: &mut Zone,
    checkpoint: CheckpointId,
    of: Group,
    group: &[&Todo],
    runs: &Runs,
    outlook: &Outlook,
    reading: &Reading,
    moved: &ChunkIndex,
    threads: usize,
    progress: &Arc<Progress>,
    out: &mut Rewritten,
) -> Result<(), ZoneError> {
    let level = reading.state.zone.as_ref().map_or(3, |z| z.zstd_level);
    let settings = Settings { patches: reading.state.allows_patches(), ..Settings::of_stored(threads, level) };
    let leaves: HashSet<u32> = outlook.leave.iter().map(|s| zone.table().number(*s)).collect();
    let moving = Moving { sectors: &reading.opener, leaves: &leaves, overlaps: Some(&outlook.overlaps), foreign: None };
    for t in group {
        let Some(run) = runs.runs.get(t.run) else { continue };
        zone.propose(Command::OpenLayer { layer: t.layer, checkpoint, source: run.source, full: run.full })?;
    }
    let priority = group.iter().map(|t| t.priority).min().unwrap_or(0);
    let (keys, table) = (zone.keys().clone(), zone.table().clone());
    let mut provider = Provider::new(zone, checkpoint, of, priority)?;
    let mut packer = Packer::new(&settings, moved, &table, keys.gear(), *keys.fingerprint_key(), &mut provider)?;
    let mut write = |t: &Todo| -> Result<(), Failed> {
        let Some(run) = runs.runs.get(t.run) else { return Ok(()) };
        let prefix = reading.state.source_ever(run.source).map(|s| names::inside(&s.path)).unwrap_or_default();
        let root = std::path::PathBuf::new();
        let (clones, still, databases) = (false, true, None);
        // A sector that is lost must not keep the rest from being moved.
        let above = above_of(&reading.state, &reading.opener, &run.layers).unwrap_or_else(|e| {
            tracing::warn!(error = %zoneward_zone::log::chain(&e), "the modes of the folders above a source are not carried over");
            Vec::new()
        });
        let accounts = accounts_of(&reading.state, &reading.opener, &run.layers).unwrap_or_else(|e| {
            tracing::warn!(error = %zoneward_zone::log::chain(&e), "the names of the owners in a source are not carried over");
            Default::default()
        });
        let task = Task {
            source: run.source,
            layer: t.layer,
            prefix,
            root,
            above,
            accounts,
            clones,
            still,
            databases,
            estimate: 0,
        };
        let lines = reading.lines(run).map_err(Failed::Zone)?;
        let report = packer.run_moving(&task, lines, moving, 0, progress).map_err(Failed::Pack)?;
        out.layers += 1;
        out.unmoved_bytes += report.unmoved_bytes;
        out.unmoved_why = out.unmoved_why.take().or(report.unmoved_why);
        Ok(())
    };
    let mut done = group.iter().try_for_each(|t| write(t));
    if done.is_ok() {
        done = packer.finish().map_err(Failed::Pack);
    }
    out.sectors += provider.sectors;
    out.stored_bytes += provider.stored_bytes;
    match done {
        Ok(()) => Ok(()),
        Err(e) => {
            provider.abandon();
            Err(match e {
                Failed::Pack(PackError::Interrupted) => ZoneError::Interrupted,
                Failed::Pack(e) => e.into(),
                Failed::Zone(e) => e,
            })
        }
    }
}

enum Failed {
    Zone(ZoneError),
    Pack(PackError),
}
