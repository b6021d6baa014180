//! After packing, a backup still needs further copies, system data and heads, and replaced files need deleting. Any
//! node may crash at any step, so no node keeps a list of this work.
//!
//! Instead, [`plan`] compares the state with its goals and names the next pieces of [`Work`]. The same state always
//! gives the same plan, and its length is bounded. Audits are planned in [`crate::health::audits`].
//!
//! The order on each target must hold: content, then the system data that describes it, then the head that points to
//! that, and only then the deletion of files that the old head needed. Only a target with a backlog gets a head early
//! (`backlog`).

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use zoneward_base::ids::{SectorId, SourceId, TargetId};

use self::backlog::EarlyHeads;
use self::placement::PlacementView;
use crate::limits::{PLAN_COPY_MAX, PLAN_MAX, PLAN_REMOVE_MAX};
use crate::planning::failure_domains::{SharedPlace, shared};
use crate::planted::{Bug, planted};
use crate::records::{Checkpoint, Copy, CopyState, RawSector, State, TargetRecord, TaskState};
use crate::retention::deletion::{DeletionRule, owed_sectors};
use crate::retention::redundancy::{MissingCopy, missing_copies};

pub use self::backlog::{BACKLOG_LEN_MIN, LANES_MAX, content_len, may_overtake};
pub use self::placement::{TargetCapacities, stored_len};
pub use self::publishing::newest_system;
pub(crate) use self::staging::stagers;
pub use self::staging::{is_staged, staged_in_vain, staged_len};
pub use crate::planning::work::Work;

mod backlog;
mod placement;
mod publishing;
pub mod queue;
mod staging;
mod stand_in;

/// The work that is to be done now.
///
/// Every target gets the same share of a round, so that one silent target does not hold up the others.
pub fn plan(state: &State) -> Vec<Work> {
    plan_for(state, &TargetCapacities::default())
}

/// Like [`plan`], where some targets do not take everything. A copy that a target does not take does not count as
/// missing there, so the target still gets the newest system data and head. Only after that can its forgotten data be
/// deleted, which frees space on a full target. Nor does a copy count as missing if nobody can read its sector now.
pub fn plan_for(state: &State, takes: &TargetCapacities) -> Vec<Work> {
    let mut out = Vec::new();
    let mut removal_shares = TargetShares::of(PLAN_REMOVE_MAX, state.targets.len());
    removals(state, |copy| copy.unneeded.is_none(), &mut removal_shares, &mut out);

    let running = state.running_all();
    let mut awaited = Vec::new();
    for checkpoint in &running {
        out.push(Work::ResumeCheckpoint { checkpoint: checkpoint.id });
        let missing = missing_copies(state, checkpoint);
        if missing.is_empty() {
            packs(state, checkpoint, (PLAN_COPY_MAX / running.len()).max(1), &mut out);
        }
        awaited.extend(missing);
    }

    let placed = PlacementView::new(state, takes);
    let mut unfinished = placed.unfinished();
    // A copy on any other target could take the place of an awaited one.
    let awaited_sectors = BTreeSet::from_iter(awaited.iter().map(|copy| copy.sector));
    unfinished.retain(|sector| !awaited_sectors.contains(&sector.id));
    let deferred_ids = deferred_sectors(state, &running, &unfinished);
    let (deferred, content): (Vec<&RawSector>, Vec<&RawSector>) =
        unfinished.into_iter().partition(|sector| deferred_ids.contains(&sector.id));

    // A busy target still lacks content, so it gets no system data yet.
    let mut busy = copies(state, content, &placed, &BTreeSet::new(), &mut out);
    let member_state_in = stand_in::copies(state, &placed, &mut out);
    busy.extend(&member_state_in);
    busy.extend(owed_copies(state, &placed, &mut out));
    let mut early_heads = EarlyHeads::of(state, &busy, &out, takes);
    // Only for a swapped disk can a head record that it still lacks its copies as a stand-in.
    for disk in &member_state_in {
        let is_swapped = state.targets.get(disk).is_some_and(TargetRecord::is_swapped);
        if !is_swapped {
            early_heads.ahead.remove(disk);
        }
    }
    busy.retain(|target| !early_heads.ahead.contains(target));

    let mut deferred_copies = Vec::new();
    copies(state, deferred, &placed, &BTreeSet::new(), &mut deferred_copies);
    awaited_copies(state, &awaited, &placed, &mut deferred_copies);
    staging::plan_stages(state, &deferred_copies, &mut out);

    let system = newest_system(state);
    publishing::plan_system_data(state, system, &placed, &mut out);
    copies(state, systems_to_copy(state), &placed, &busy, &mut out);
    if let Some(system) = system {
        publishing::plan_heads(state, system, &placed, &early_heads, &mut out);
    }
    removals(state, |copy| copy.unneeded.is_some(), &mut removal_shares, &mut out);

    if early_heads.come_first {
        // The sort is stable: it only moves the copies of content to the end.
        out.sort_by_key(|work| content_len(state, work).is_some());
    }
    out.append(&mut deferred_copies);
    out.truncate(PLAN_MAX);
    out
}

/// Plans the deletion of the copies that `is_meant` selects, as far as they may be deleted.
fn removals(state: &State, is_meant: fn(&Copy) -> bool, shares: &mut TargetShares, out: &mut Vec<Work>) {
    let mut rule = DeletionRule::new(state);
    for copy in state.copies.unsettled() {
        if is_meant(copy) && rule.may_delete(copy) && shares.take(copy.target) {
            out.push(Work::RemoveCopy { target: copy.target, copy: copy.id });
        }
    }
}

/// Plans the copies that a rewrite waits for. A target that has refused other copies is asked all the same, because
/// these may use its reserve.
fn awaited_copies(state: &State, awaited: &[MissingCopy], placed: &PlacementView<'_>, out: &mut Vec<Work>) {
    let mut shares = TargetShares::of(PLAN_COPY_MAX, placed.targets.len());
    for MissingCopy { sector, targets } in awaited {
        let is_readable = state.sectors.get(sector).is_some_and(|sector| placed.is_readable(sector));
        let has_begun = |target: TargetId| state.copies.of(*sector).any(|copy| copy.target == target);
        let usable = targets.iter().copied().filter(|target| placed.may_get_copies(*target));
        if let Some(target) = usable.min_by_key(|target| (!placed.answers(*target), !has_begun(*target)))
            && is_readable
            && shares.take(target)
        {
            out.push(Work::Copy { sector: *sector, target });
        }
    }
}

/// Plans the copies that a prune of an earlier release has left out. Returns the targets that can get some now.
fn owed_copies(state: &State, placed: &PlacementView<'_>, out: &mut Vec<Work>) -> BTreeSet<TargetId> {
    let mut lacking = BTreeSet::new();
    let mut shares = TargetShares::of(PLAN_COPY_MAX, placed.targets.len());
    for target in placed.targets.iter().map(|target| target.id) {
        for sector in owed_sectors(state, target).iter().filter_map(|id| state.sectors.get(id)) {
            if !placed.is_readable(sector) || !placed.takes(sector, target) {
                continue;
            }
            lacking.insert(target);
            let work = Work::Copy { sector: sector.id, target };
            if !out.contains(&work) && shares.take(target) {
                out.push(work);
            }
        }
    }
    lacking
}

/// The sectors whose copies come last. No head needs the sectors of a running checkpoint, which may run for days.
fn deferred_sectors(state: &State, running: &[&Checkpoint], unfinished: &[&RawSector]) -> BTreeSet<SectorId> {
    let mut deferred = BTreeSet::new();
    for checkpoint in running {
        if unfinished.iter().any(|sector| sector.checkpoint == checkpoint.id) {
            deferred.extend(state.sectors_only_of(checkpoint));
        }
    }
    deferred
}

/// The newest system sector and its base. Older ones get no further copies. But a target may still show the head before
/// the newest, so a damaged or lost copy of a system sector that is still kept is replaced.
fn systems_to_copy(state: &State) -> Vec<&RawSector> {
    let replaced = state.replaced_systems();
    let newest = state.newest_systems();
    let needs_repair = |sector: &RawSector| {
        let is_kept = sector.system && sector.is_sealed() && !replaced.contains(&sector.id);
        is_kept && state.copies.of(sector.id).any(Copy::is_damaged_or_lost)
    };
    state.sectors.unsettled().filter(|sector| newest.contains(&sector.id) || needs_repair(sector)).collect()
}

/// The sectors that the newest complete checkpoint needs.
fn sectors_of_newest(state: &State) -> BTreeSet<SectorId> {
    let Some(newest) = state.newest() else { return BTreeSet::new() };
    state.needed_by(newest.tasks.iter().flat_map(|task| &task.layers)).0
}

/// Plans up to `limit` of the sources that are still to be packed, the most important first and removed ones last.
fn packs(state: &State, checkpoint: &Checkpoint, limit: usize, out: &mut Vec<Work>) {
    let running = checkpoint.tasks.iter().filter(|task| task.state == TaskState::Running);
    let mut sources: Vec<SourceId> = running.map(|task| task.source).collect();
    sources.sort_by_key(|id| (Reverse(state.sources.get(id).map(|source| source.priority)), *id));
    if sources.is_empty() && !state.awaits_retry(checkpoint) {
        out.push(Work::StoreCheckpoint { checkpoint: checkpoint.id });
    }
    for source in sources.into_iter().take(limit) {
        out.push(Work::Pack { checkpoint: checkpoint.id, source });
    }
}

/// Divides the slots of a bounded plan evenly among the targets.
pub(crate) struct TargetShares {
    per_target: usize,
    /// The free slots of all targets together.
    left: usize,
    taken: BTreeMap<TargetId, usize>,
}

impl TargetShares {
    pub(crate) fn of(all: usize, targets: usize) -> Self {
        Self { per_target: (all / targets.max(1)).max(1), left: all, taken: BTreeMap::new() }
    }

    /// Takes a slot for a target. False if it has none left.
    pub(crate) fn take(&mut self, target: TargetId) -> bool {
        let taken = self.taken.entry(target).or_default();
        if self.left == 0 || *taken >= self.per_target {
            return false;
        }
        *taken += 1;
        self.left -= 1;
        true
    }
}

/// Plans the copies that these sectors lack, but no new ones to `busy` targets. Returns the targets that lack some.
fn copies(
    state: &State,
    mut sectors: Vec<&RawSector>,
    placed: &PlacementView<'_>,
    busy: &BTreeSet<TargetId>,
    out: &mut Vec<Work>,
) -> BTreeSet<TargetId> {
    sectors.retain(|sector| placed.is_readable(sector) || planted(Bug::HeadWaitsForAbsent));
    let is_content = sectors.iter().any(|sector| !sector.system);
    let mut lacking = BTreeSet::new();
    let mut planned = Vec::new();

    for sector in &sectors {
        for copy in placed.of(sector).into_iter().filter(|copy| copy.state == CopyState::Open) {
            let can_be_finished = placed.takes(sector, copy.target) && placed.may_get_copies(copy.target);
            if !can_be_finished {
                continue;
            }
            lacking.insert(copy.target);
            // No node is writing this copy. It is resumed, because its written bytes are still good.
            if copy.lease.is_none() {
                planned.push((sector.id, copy.target));
            }
        }
    }

    sectors.retain(|s| placed.count_copies(s) < usize::from(s.copies_wanted) || !s.assigned.is_empty());
    // Sectors with the fewest copies come first, then the most important ones, then the oldest.
    sectors.sort_by_cached_key(|s| (placed.count_copies(s), Reverse(s.min_priority), s.created_ms, s.id));
    let mut sharing = SharingCache::new();
    for sector in sectors {
        let mut used: Vec<TargetId> = placed.of(sector).iter().filter(|c| state.stays(c)).map(|c| c.target).collect();
        let mut missing = Vec::new();
        for _ in placed.count_copies(sector)..usize::from(sector.copies_wanted) {
            let Some(target) = best_target(state, placed, sector, &used, &mut sharing) else { break };
            used.push(target);
            missing.push(target);
        }
        missing.extend(placed.add_owed(sector, &mut used));
        for target in missing {
            lacking.insert(target);
            if !busy.contains(&target) {
                planned.push((sector.id, target));
            }
        }
    }

    if is_content {
        backlog::sort(state, &mut planned);
    }
    let mut shares = TargetShares::of(PLAN_COPY_MAX, placed.targets.len());
    for (sector, target) in planned {
        if shares.take(target) {
            out.push(Work::Copy { sector, target });
        }
    }
    lacking
}

/// The results of [`shared`], which parses URLs.
type SharingCache = BTreeMap<(TargetId, TargetId), SharedPlace>;

/// The target for a sector's next copy, beside those on the `used` targets.
///
/// Targets that some node can use come first: a copy now is better than one that has to wait. Among them, an assigned
/// one wins, and then the one that shares least with the other copies.
fn best_target(
    state: &State,
    placed: &PlacementView<'_>,
    sector: &RawSector,
    used: &[TargetId],
    sharing: &mut SharingCache,
) -> Option<TargetId> {
    // Each swapped disk needs the system data. For content, they count as one location.
    let fits_beside = |new: TargetId, old: TargetId| {
        if sector.system { !state.exclude_each_other(new, old) } else { state.is_further_place(new, old) }
    };
    let is_eligible =
        |id: TargetId| used.iter().all(|old| fits_beside(id, *old)) && placed.takes_beside(sector, id, used);
    let best = placed.targets.iter().filter(|target| is_eligible(target.id)).min_by_key(|target| {
        let is_out_of_reach = target.reached_by.is_empty() || !placed.answers(target.id);
        let others = used.iter().filter_map(|id| state.targets.get(id));
        let most_shared = others
            .map(|other| *sharing.entry((target.id, other.id)).or_insert_with(|| shared(state, target, other)))
            .max();
        (
            is_out_of_reach,
            placed.is_tight(sector, target.id),
            !state.is_assigned(&sector.assigned, target.id),
            most_shared,
        )
    })?;
    Some(best.id)
}

#[cfg(test)]
mod tests;
