//! Indexes long catalogs after a backup, so that the first search need not wait for that.
//!
//! It also frees space in the state directory. The local copies of catalogs of patched files grow with each version, so
//! old ones are replaced by their much smaller index. A local copy is deleted only if two stored copies
//! exist, and never while the newest or a running backup uses its layer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};

use zoneward_backup::packing::patches::tracked;
use zoneward_model::records::TargetRecord;
use zoneward_sectors::catalog::CatalogError;
use zoneward_sectors::fsx;
use zoneward_zone::cache::{is_local, is_write_only};
use zoneward_zone::util::log::dropped;
use zoneward_zone::util::parallel;

use super::History;
use super::parts::PartId;
use super::search::THREADS_MAX;

/// Bytes of catalogs that may stay without an index. A search indexes them in about a tenth of a second.
const LEFT_MAX: u64 = if cfg!(test) { 4 << 10 } else { 16 << 20 };
/// A part holds mostly extents if it is longer than this for each of its entries, and for a few more. Bytes.
const ENTRY_LEN: u64 = 800;
const FEW_ENTRIES: u64 = 5;

/// Whether the local copy of an old catalog part may be deleted. It must be mostly extents, which its index omits. It
/// must have two stored copies, one on a disk of this node: with only one, the local copy is the only spare.
fn is_replaceable(length: u64, entries: u64, stored_copies: usize, is_on_local_target: bool) -> bool {
    let is_mostly_extents = length / ENTRY_LEN > entries + FEW_ENTRIES;
    is_mostly_extents && is_on_local_target && stored_copies >= 2
}

impl History {
    /// Whether [`Self::index_ahead`] has work: many local catalog bytes lack an index, or an index can replace a local
    /// copy.
    pub fn lacks_index(&self) -> bool {
        !self.to_index().is_empty() || !self.to_replace().is_empty()
    }

    /// The parts of old catalogs of patched files whose local copy may be deleted.
    fn to_replace(&self) -> Vec<PartId> {
        let state = self.state();
        let patched = tracked(&self.parts.home);
        if patched.is_empty() {
            return Vec::new();
        }
        let Some(newest) = state.newest() else { return Vec::new() };
        let is_local_target = |target: &TargetRecord| {
            let is_reached_here = state.nodes.len() == 1 || target.reached_by.contains(&self.me);
            target.url.starts_with("file:") && !target.is_swapped() && is_reached_here
        };
        let on_local_target = state.sectors_on(|id| state.targets.get(&id).is_some_and(is_local_target));
        let mut copies = BTreeMap::<_, usize>::new();
        for copy in state.copies.values().filter(|copy| copy.is_stored()) {
            *copies.entry(copy.sector).or_default() += 1;
        }
        let bases = state.running_all().into_iter().chain([newest]);
        let in_use: BTreeSet<_> = bases.flat_map(|c| &c.tasks).flat_map(|t| &t.layers).collect();

        let mut replaceable = Vec::new();
        for layer in state.layers.values().filter(|layer| patched.contains(&layer.source)) {
            let is_unfinished = state.checkpoints.get(&layer.checkpoint).is_some_and(|c| !c.is_complete());
            if is_unfinished || in_use.contains(&layer.id) {
                continue;
            }
            for (at, part) in layer.parts.iter().enumerate() {
                let stored_copies = copies.get(&part.sector).copied().unwrap_or(0);
                if is_replaceable(part.length, part.entries, stored_copies, on_local_target.contains(&part.sector))
                    && !is_write_only(state, layer, part)
                    && is_local(&self.parts.home, layer, part)
                {
                    replaceable.push((layer.id, at));
                }
            }
        }
        replaceable
    }

    fn replace_by_index(&self, (layer, at): PartId) -> Result<(), CatalogError> {
        let is_indexed = self.parts.prepare((layer, at))?;
        if is_indexed {
            fsx::remove_file(&self.parts.home.catalog_part(layer, at as u32))?;
        }
        Ok(())
    }

    fn replace_by_indexes(&self) {
        // An entry is read with the parts before it, so those stay until it has its index.
        for id in self.to_replace().into_iter().rev() {
            match self.replace_by_index(id) {
                Err(_) if self.parts.watch.stop.load(Ordering::Relaxed) => return,
                done => dropped("replace a catalog part by its index", done),
            }
        }
    }

    fn to_index(&self) -> Vec<(PartId, u64)> {
        let parts = self.state().layers.values().flat_map(|layer| &layer.parts);
        if parts.map(|part| part.length).sum::<u64>() <= LEFT_MAX {
            return Vec::new();
        }
        let lacking = self.parts.local_without_index();
        if lacking.iter().map(|(_, len)| len).sum::<u64>() <= LEFT_MAX { Vec::new() } else { lacking }
    }

    /// Builds the [lacking](Self::lacks_index) indexes. Failures are left to the next search.
    pub fn index_ahead(&self, threads: usize) {
        let lacking = self.to_index();
        let next = AtomicUsize::new(0);
        let watch = &self.parts.watch;
        watch.total.store(lacking.len(), Ordering::Relaxed);
        parallel::each(0..threads.clamp(1, THREADS_MAX).min(lacking.len()), |_| {
            while let Some((id, _)) = lacking.get(next.fetch_add(1, Ordering::Relaxed)) {
                match self.parts.prepare(*id) {
                    Ok(true) => {}
                    Ok(false) => return,
                    Err(_) if watch.stop.load(Ordering::Relaxed) => return,
                    failed => dropped("index a catalog part", failed),
                }
                watch.done.fetch_add(1, Ordering::Relaxed);
            }
        });
        self.replace_by_indexes();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_local_catalog_goes_only_if_it_is_mostly_extents_and_two_targets_have_it() {
        for (length, entries, stored_copies, is_on_local_target, goes) in [
            (5600, 1, 2, true, true),
            (5599, 1, 2, true, false),
            (5600, 2, 2, true, false),
            (5600, 1, 1, true, false),
            (5600, 1, 3, false, false),
        ] {
            assert_eq!(is_replaceable(length, entries, stored_copies, is_on_local_target), goes);
        }
    }
}
