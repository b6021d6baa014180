//! Each backup adds a layer to a source's catalog, and a reader holds one part of every layer in memory. So the chain
//! must stay short, but resending the whole file list is costly.
//!
//! A backup that finds a long chain also writes its last layers as one, by size-tiered compaction. That layer must be
//! exactly equivalent to them. The backup's own changes stay a separate layer, after the merged one. A full catalog is
//! written only where it pays.

use std::collections::{BTreeSet, HashSet};
use std::sync::LazyLock;

use zoneward_model::commands::Command;
use zoneward_model::records::State;
use zoneward_sectors::catalog::MergedLines;
use zoneward_sectors::ids::{CheckpointId, LayerId};
use zoneward_sectors::pack::{ContentMove, PackError, PackProgress, PackTask, Packer, SectorSupply};
use zoneward_sources::kinds::shared::workload;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::storage::copy_reader::SectorOpener;

use super::plan_source::PlannedSource;

/// A chain of so many layers is compacted.
const CHAIN_MAX: usize = 16;
/// The same while a prune runs. That can only replace a chain which still begins with the layers that it has seen.
const CHAIN_MAX_IN_PRUNE: usize = 30;
/// Later layers of up to so many bytes are quick to read, however short the first one is.
const LATER_LEN_MIN: u64 = 1 << 20;
/// A shorter first layer, of about a thousand files, is cheap to write again.
const FIRST_LEN_MIN: u64 = if cfg!(test) { 4 << 10 } else { 256 << 10 };
/// A full catalog pays if it releases sectors with this many times its bytes.
const RELEASE_RATIO: u64 = 10;

/// A new layer equivalent to the last layers of a base.
#[derive(Debug)]
pub(super) struct LayerMerge {
    layer: LayerId,
    replaces: Vec<LayerId>,
}

fn lengths(state: &State, chain: &[LayerId]) -> Vec<u64> {
    let length = |id: &LayerId| -> u64 {
        let Some(layer) = state.layers.get(id) else { return 0 };
        layer.parts.iter().map(|part| part.length).sum()
    };
    chain.iter().map(length).collect()
}

/// Each layer repeats all extents of a patched file, so even a few later ones can outweigh the first.
fn is_top_heavy(lengths: &[u64]) -> bool {
    let Some((first, later)) = lengths.split_first() else { return false };
    later.iter().sum::<u64>() > LATER_LEN_MIN.max(*first)
}

/// Whether the next backup with changes must shorten this chain.
pub(super) fn is_due(state: &State, chain: &[LayerId]) -> bool {
    let most = if state.rewriting().is_some() { CHAIN_MAX_IN_PRUNE } else { CHAIN_MAX };
    chain.len() >= most || is_top_heavy(&lengths(state, chain))
}

/// How many layers of a long chain stay. One that outweighs all behind it does, so a line is copied only a few times.
fn layers_to_keep(lengths: &[u64]) -> usize {
    let most = lengths.len() - 2;
    (1..most).find(|at| lengths[*at] <= lengths[at + 1..].iter().sum::<u64>()).unwrap_or(most)
}

impl LayerMerge {
    /// The merge for a chain that is due, or `None` if a full catalog is better. `in_use` has the numbers of the
    /// sectors with the content of its entries.
    pub fn plan(zone: &Zone, chain: &[LayerId], in_use: &BTreeSet<u32>) -> Option<Self> {
        let state = zone.state();
        let lengths = lengths(state, chain);
        // A repeatedly interrupted backup adds layers, and never finishes a merge.
        let has_usual_length = (CHAIN_MAX..2 * CHAIN_MAX).contains(&chain.len());
        if !has_usual_length {
            return None;
        }
        let is_whole_catalog_cheap = lengths[0] < FIRST_LEN_MIN || is_top_heavy(&lengths);
        if is_whole_catalog_cheap {
            return None;
        }
        let (kept, replaces) = chain.split_at(layers_to_keep(&lengths));
        // A layer keeps the sectors of files that later ones delete, and one without a list of its sectors keeps all.
        let (pinned, is_listed) = state.needed_by(kept);
        let unused = pinned.iter().filter(|id| !in_use.contains(&zone.table().number(**id)));
        let unused_len: u64 = unused.filter_map(|id| state.sectors.get(id)).map(|sector| sector.raw_len).sum();
        let would_free_much = unused_len / RELEASE_RATIO > lengths.iter().sum::<u64>();
        if !is_listed || would_free_much {
            return None;
        }
        Some(Self { layer: LayerId::random(), replaces: replaces.to_vec() })
    }

    /// Puts the sealed layer into the chain.
    pub fn finish(self, zone: &mut Zone) -> Result<(), ZoneError> {
        match zone.propose(Command::FinishMerge { layer: self.layer, replaces: self.replaces }) {
            // A prune has changed the chain meanwhile. It is valid as it is, and the next backup looks again.
            Err(e) if e.is_refusal() => Ok(()),
            done => done,
        }
    }
}

#[derive(Default)]
pub(super) struct MergeQueue(Vec<(PackTask, MergedLines)>);

impl MergeQueue {
    /// Opens the layer of a source's merge, unless it has none, or its first pass has written that.
    pub fn open(
        &mut self,
        zone: &mut Zone,
        opener: &SectorOpener,
        checkpoint: CheckpointId,
        planned: &mut PlannedSource,
    ) -> Result<(), ZoneError> {
        let Some(LayerMerge { layer, replaces }) = &planned.merge else { return Ok(()) };
        if zone.state().layers.contains_key(layer) {
            return Ok(());
        }
        zone.propose(Command::OpenMerge { layer: *layer, checkpoint, source: planned.source.id })?;
        let estimate = lengths(zone.state(), replaces).iter().sum();
        // A restore takes both from the newest layer. That is this one if the backup's own stays empty.
        let PackTask { above, accounts, .. } = planned.ready.task(&planned.source, *layer, estimate);
        let task = PackTask { above, accounts, ..workload::task(&planned.source, *layer, estimate) };
        self.0.push((task, zone.catalogs(opener).entries(replaces)?.lines()));
        Ok(())
    }

    pub fn estimate(&self) -> u64 {
        self.0.iter().map(|(task, _)| task.estimate).sum()
    }

    /// Runs after the sources themselves, so that no snapshot or stopped container waits for it.
    pub fn pack<'a, S: SectorSupply>(
        self,
        packer: &mut Packer<'a, S>,
        opener: &'a SectorOpener,
        progress: &PackProgress,
    ) -> Result<(), PackError> {
        static NO_SECTORS: LazyLock<HashSet<u32>> = LazyLock::new(HashSet::new);
        let in_place = ContentMove { sectors: opener, leaves: &NO_SECTORS, overlaps: None, foreign: None };
        for (task, lines) in self.0 {
            packer.run_moving(&task, lines, in_place, 0, progress)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ten_years_copy_a_line_a_few_times_and_a_large_layer_never() {
        let mut chain = vec![1_000_000, 100_000];
        let mut copied = 0;
        for _ in 0..3650 {
            if chain.len() >= CHAIN_MAX {
                let merged: u64 = chain.split_off(layers_to_keep(&chain)).iter().sum();
                chain.push(merged);
                copied += merged;
            }
            chain.push(1);
            assert!(chain.len() <= CHAIN_MAX);
        }
        assert!(copied < 7 * 3650, "{copied}");
    }
}
