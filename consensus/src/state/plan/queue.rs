//! All copies that are still to be made, for the time left. The plan has only the next few.

use std::collections::{BTreeMap, BTreeSet};

use zoneward_base::ids::{SectorId, TargetId};

use super::placed::{Placed, Takes, stored_len};
use crate::hosts::shared;
use crate::model::{RawSector, State};

/// The sectors of content that wait for a copy.
pub fn sectors(state: &State) -> BTreeSet<SectorId> {
    Placed::new(state, &Takes::default()).unfinished().iter().map(|sector| sector.id).collect()
}

/// The bytes that each target still has to get of the sectors that `count`. A copy that is begun counts in full.
pub fn bytes(state: &State, takes: &Takes, counts: impl Fn(SectorId) -> bool) -> BTreeMap<TargetId, u64> {
    let placed = Placed::new(state, takes);
    let mut all = BTreeMap::new();
    for sector in placed.unfinished() {
        if !counts(sector.id) || !placed.is_readable(sector) {
            continue;
        }
        for target in destinations(state, &placed, sector) {
            *all.entry(target).or_default() += stored_len(state, sector.id);
        }
    }
    all
}

/// The bytes that later parts of long backups will bring to a target that has got the earlier ones, before compression.
pub fn unpacked_bytes(state: &State, target: TargetId) -> u64 {
    let mut sum = 0u64;
    for source in state.sources.values().filter(|source| state.is_chosen(&source.targets, target)) {
        let Some(rest) = state.rest_of(source.id) else { continue };
        if state.copies_wanted(source) > 1 {
            let running = state.reading(source.id).into_iter().flat_map(|c| state.sectors.of(c.id));
            sum = sum.saturating_add(rest.bytes.saturating_sub(running.map(|sector| sector.raw_len).sum()));
        }
    }
    sum
}

fn destinations(state: &State, placed: &Placed<'_>, sector: &RawSector) -> Vec<TargetId> {
    let mut used = Vec::new();
    let mut lacking = Vec::new();
    for copy in placed.of(sector).into_iter().filter(|copy| state.stays(copy)) {
        used.push(copy.target);
        if !copy.is_stored() {
            lacking.push(copy.target);
        }
    }
    for _ in state.count_places(used.iter().copied())..usize::from(sector.copies_wanted) {
        let free = placed.targets.iter().filter(|t| used.iter().all(|id| state.is_further_place(t.id, *id)));
        let best = free.filter(|t| placed.takes(sector, t.id)).min_by_key(|t| {
            let others = used.iter().filter_map(|id| state.targets.get(id));
            (!placed.answers(t.id), others.map(|other| shared(state, t, other)).max())
        });
        let Some(target) = best else { break };
        used.push(target.id);
        lacking.push(target.id);
    }
    lacking
}
