//! A plan lists only the next few copies, but an estimate of the time left needs the whole upload queue.
//!
//! This module lists all content that still waits for copies, and predicts each copy's target much as the planner would
//! choose it. Retention also asks [`sectors`], to keep the parts of a backup until a complete one has its copies.

use std::collections::{BTreeMap, BTreeSet};

use zoneward_base::ids::{SectorId, TargetId};

use super::placement::{PlacementView, TargetCapacities, stored_len};
use crate::planning::failure_domains::shared;
use crate::records::{RawSector, State};

/// The sectors of content that wait for a copy.
pub fn sectors(state: &State) -> BTreeSet<SectorId> {
    PlacementView::new(state, &TargetCapacities::default()).unfinished().iter().map(|sector| sector.id).collect()
}

/// The bytes that each target still has to get of the sectors that `counts` selects. A copy that is begun counts in
/// full.
pub fn bytes(state: &State, takes: &TargetCapacities, counts: impl Fn(SectorId) -> bool) -> BTreeMap<TargetId, u64> {
    let placed = PlacementView::new(state, takes);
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
            let packed: u64 = match state.reading(source.id) {
                Some(running) => state.sectors.of(running.id).map(|sector| sector.raw_len).sum(),
                None => 0,
            };
            sum = sum.saturating_add(rest.bytes.saturating_sub(packed));
        }
    }
    sum
}

/// The targets that will get a sector: those with an unfinished copy, and the best ones for the missing copies.
fn destinations(state: &State, placed: &PlacementView<'_>, sector: &RawSector) -> Vec<TargetId> {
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
        let best = free.filter(|t| placed.takes_beside(sector, t.id, &used)).min_by_key(|target| {
            let is_absent = !placed.answers(target.id);
            let others = used.iter().filter_map(|id| state.targets.get(id));
            let most_shared = others.map(|other| shared(state, target, other)).max();
            (
                is_absent,
                placed.is_tight(sector, target.id),
                !state.is_assigned(&sector.assigned, target.id),
                most_shared,
            )
        });
        let Some(target) = best else { break };
        used.push(target.id);
        lacking.push(target.id);
    }
    lacking.extend(placed.add_owed(sector, &mut used));
    lacking
}
