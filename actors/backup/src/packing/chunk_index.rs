//! The packer finds duplicate chunks by a local index. That index is only a cache: it lacks the chunks that a prune, a
//! full backup or another node has stored, and after a recovery all. This module fills it from catalogs.
//!
//! A node indexes only its own sources: another node's catalogs may take gigabytes, so
//! [that node is asked](super::remote_index) instead. Of its own it reads only the layers
//! that name a sector which the index does not cover. A missing chunk only costs space. A chunk in a
//! sector without a copy would cost data, so the index is opened without those.

use std::collections::BTreeSet;

use zoneward_model::records::CheckpointKind;
use zoneward_sectors::dedup::index::{ChunkIndex, ChunkLocation};
use zoneward_sectors::ids::{LayerId, SectorId, SourceId};
use zoneward_sectors::limits::CHUNK_MIN;
use zoneward_sectors::tree::entry::Extent;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::io_at;

use super::plan_source::PlannedSource;

/// The index for packing these sources. The `far` sectors are stored only on offline targets.
pub(super) fn open(
    zone: &Zone,
    kind: CheckpointKind,
    group: &[PlannedSource],
    far: &BTreeSet<SectorId>,
) -> Result<ChunkIndex, ZoneError> {
    let dir = zone.home.index();
    if kind == CheckpointKind::Full {
        return Ok(ChunkIndex::temporary(&dir, zone.table()).best_effort());
    }
    let state = zone.state();
    // New data must not rely on sectors that have no copy left.
    let gone = state.sectors_placed(|placement| placement.stored_on.is_empty());
    let is_alive = |id| !gone.contains(&id) && state.sectors.get(&id).is_some_and(|sector| sector.is_sealed());
    let is_near = |id| is_alive(id) && !far.contains(&id);
    let index = ChunkIndex::open(&dir, zone.table(), &is_alive).map_err(io_at("open", &dir))?.best_effort();
    for task in state.newest().into_iter().flat_map(|c| &c.tasks) {
        let is_own = state.source_ever(task.source).is_some_and(|source| source.is_only_on(zone.node()));
        let is_in_group = group.iter().any(|p| p.source.id == task.source);
        if is_own || is_in_group {
            catch_up(zone, &index, task.source, &task.layers, &is_near)?;
        }
    }
    for planned in group {
        if planned.reach.moves {
            // The index has each chunk's newest location, which may be on an offline disk.
            learn(zone, &index, &planned.base, &is_near)?;
        } else {
            catch_up(zone, &index, planned.source.id, &planned.base, &is_near)?;
        }
    }
    Ok(index)
}

/// Learns the chunks of a chain in the `usable` sectors that the index does not cover.
fn catch_up(
    zone: &Zone,
    index: &ChunkIndex,
    source: SourceId,
    chain: &[LayerId],
    usable: &dyn Fn(SectorId) -> bool,
) -> Result<(), ZoneError> {
    let is_new = |sector| usable(sector) && !index.covers(source, sector);
    let mut layers = Vec::new();
    let mut sectors = BTreeSet::new();
    for layer in chain {
        let mut named = zone.state().needed_by([layer]).0;
        named.retain(|sector| is_new(*sector));
        if !named.is_empty() {
            layers.push(*layer);
            sectors.extend(named);
        }
    }
    if !layers.is_empty() && learn(zone, index, &layers, &is_new)? {
        index.cover(source, &sectors);
    }
    Ok(())
}

/// Inserts every chunk of these layers that is in a `wanted` sector. Returns false if they cannot be read to their
/// end: a source that still has the rest may then store it again.
pub(crate) fn learn(
    zone: &Zone,
    index: &ChunkIndex,
    layers: &[LayerId],
    wanted: &dyn Fn(SectorId) -> bool,
) -> Result<bool, ZoneError> {
    let opener = zone.opener();
    let Ok(entries) = zone.catalogs(&opener).entries(layers) else { return Ok(false) };
    let source = layers.first().and_then(|layer| zone.state().source_ever(zone.state().layers.get(layer)?.source));
    let is_dumped = source.is_some_and(|source| source.is_dumped());
    for entry in entries {
        let Ok(entry) = entry else { return Ok(false) };
        let mut extents = entry.extents.iter().peekable();
        while let Some(extent) = extents.next() {
            let Ok(extent) = extent else { return Ok(false) };
            let Extent::Data { sector, offset, len, fingerprint } = extent else { continue };
            // In a file, the chunker cuts a short chunk only where data ends. Other short extents are patches.
            let is_short = len < CHUNK_MIN as u64;
            let is_patch = !is_dumped && is_short && matches!(extents.peek(), Some(Ok(Extent::Data { .. })));
            if is_patch {
                continue;
            }
            let Some(sector_id) = zone.table().id(sector) else { continue };
            if !wanted(sector_id) {
                continue;
            }
            let Ok(len) = u32::try_from(len) else { continue };
            let place = ChunkLocation { sector, offset, len };
            if index.lookup(&fingerprint, len.into()) != Some(place) {
                index.insert(fingerprint, place).map_err(|e| io_at("write", &zone.home.index())(e))?;
            }
        }
    }
    Ok(true)
}

/// Saves the index after these layers were packed with it.
pub(super) fn commit(
    zone: &Zone,
    index: &ChunkIndex,
    packed: &[LayerId],
    far: &BTreeSet<SectorId>,
) -> Result<(), ZoneError> {
    for layer in packed.iter().filter_map(|id| zone.state().layers.get(id)) {
        index.cover(layer.source, &(&zone.state().needed_by([&layer.id]).0 - far));
    }
    Ok(index.commit().map_err(io_at("write", &zone.home.index()))?)
}
