//! A prune can take days, so it must survive a restart. Its sealed sectors and catalog parts are in the zone's state.
//! The rest is in the state directory: which sectors it empties, which layer replaces which run, and where moved
//! content is.
//!
//! These files are a cache. Without them, as on another node, a prune replans and rewrites its catalogs. It then finds
//! moved content in the catalogs that were sealed before.

use std::collections::BTreeSet;
use std::io;

use serde::{Deserialize, Serialize};
use zoneward_model::records::{Checkpoint, RawSector, State};
use zoneward_sectors::dedup::index::ChunkIndex;
use zoneward_sectors::fsx;
use zoneward_sectors::ids::{CheckpointId, LayerId, NodeId, SectorId};
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::{HomeFile, StateDir, files, io_at};
use zoneward_zone::util::log::dropped;

use super::awaited_copies::UnavailableTargets;
use super::erased_paths::ErasedPaths;
use super::runs::{LayerRun, LayerRuns};
use crate::packing::chunk_index;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct PrunePlan {
    pub checkpoint: CheckpointId,
    pub leave: BTreeSet<SectorId>,
    /// The targets lacked the space to empty further sectors.
    pub is_part: bool,
    /// The backups to rewrite. One that is forgotten meanwhile stays in here, or the runs would change and restart.
    pub backups: BTreeSet<CheckpointId>,
    /// The nodes that were offline at first. One that goes offline later knows of the prune, and builds on no old
    /// chain.
    pub absent: BTreeSet<NodeId>,
    /// The targets that were unavailable at first. The prune waits at its end for one that leaves later.
    #[serde(default)]
    pub unavailable: UnavailableTargets,
    /// The paths that all catalogs of their sources lose.
    #[serde(default)]
    pub erased: ErasedPaths,
    /// The new layer of each run that was begun.
    pub layers: Vec<(LayerRun, LayerId)>,
}

fn file(home: &StateDir) -> HomeFile<PrunePlan> {
    HomeFile::at(&files::PRUNE, files::PRUNE.path(home.dir()).join("plan.json"))
}

impl PrunePlan {
    pub fn load(home: &StateDir, checkpoint: CheckpointId) -> Option<Self> {
        file(home).load_if_readable().filter(|plan| plan.checkpoint == checkpoint)
    }

    /// A failure is only logged: the prune may be the way out of a full disk.
    pub fn save(&self, home: &StateDir) {
        dropped("save the prune plan", fsx::create_dir_all(&files::PRUNE.path(home.dir()), 0o700));
        dropped("save the prune plan", file(home).store(self));
    }

    pub fn runs(&self, state: &State) -> LayerRuns {
        LayerRuns::of(state.history().filter(|c| self.backups.contains(&c.id)))
    }

    /// Opens the index of moved content, and adds that of layers which this plan does not know.
    pub fn moved(&self, zone: &Zone) -> Result<ChunkIndex, ZoneError> {
        let own: BTreeSet<SectorId> = sealed(zone.state(), self.checkpoint).map(|s| s.id).collect();
        let is_own = |sector| own.contains(&sector);
        let dir = files::PRUNE.path(zone.home.dir()).join("index");
        let index = ChunkIndex::open(&dir, zone.table(), &is_own).map_err(io_at("open", &dir))?.best_effort();
        let known: BTreeSet<LayerId> = self.layers.iter().map(|(_, layer)| *layer).collect();
        for layer in zone.state().layers.of(self.checkpoint).filter(|layer| !known.contains(&layer.id)) {
            chunk_index::learn(zone, &index, &[layer.id], &is_own)?;
        }
        Ok(index)
    }
}

pub(crate) fn discard(home: &StateDir) {
    match std::fs::remove_dir_all(files::PRUNE.path(home.dir())) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => {}
        done => dropped("delete the prune plan", done),
    }
}

pub(super) fn sealed(state: &State, checkpoint: CheckpointId) -> impl Iterator<Item = &RawSector> {
    state.sectors.of(checkpoint).filter(|s| s.is_sealed())
}

/// The running prune, if it has sealed a sector. Abandoning it would lose work.
pub fn unfinished(state: &State) -> Option<&Checkpoint> {
    state.pruning().filter(|c| sealed(state, c.id).next().is_some())
}
