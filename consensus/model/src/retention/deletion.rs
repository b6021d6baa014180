//! Decides whether a file may be deleted from a target. The planner asks here, and so does each step that deletes.
//!
//! **A file stays while a recovery from its target alone may need it.** Such a recovery starts at the target's own head,
//! which may be older than the zone's state. So a copy that the zone no longer needs stays until its target shows a head
//! that does not lead to it. [`crate::retention::redundancy`] sees to it that this head restores no less.
//!
//! Releases up to 0.5.0 did not: their prunes replaced chains as soon as the moved data had one copy. A target that may
//! have the only complete form of a checkpoint in such replaced sectors keeps them ([`keeps_replaced_sectors`]).

use std::collections::{BTreeMap, BTreeSet};

use zoneward_base::ids::{LayerId, SectorId, SourceId, TargetId};

use crate::planning::plan::stored_len;
use crate::planning::rotation::WholeBackupFinder;
use crate::records::{Checkpoint, Copy, CopyState, State, TargetRecord};
use crate::sources::continuous::SourceCompaction;

pub struct DeletionRule<'a> {
    state: &'a State,
    /// A cache of [`keeps_replaced_sectors`].
    keeps_replaced: BTreeMap<TargetId, bool>,
}

impl<'a> DeletionRule<'a> {
    pub fn new(state: &'a State) -> Self {
        Self { state, keeps_replaced: BTreeMap::new() }
    }

    pub fn may_delete(&mut self, copy: &Copy) -> bool {
        let state = self.state;
        if copy.state != CopyState::Abandoned {
            return false;
        }
        // No complete checkpoint has ever needed it.
        let Some(release_seq) = copy.unneeded else { return true };
        let Some(head) = &state.head else { return false };
        let Some(target) = state.targets.get(&copy.target) else { return false };
        if !target.points_to(head) || state.seq_or_zero(head.checkpoint) < release_seq {
            return false;
        }
        !*self.keeps_replaced.entry(target.id).or_insert_with(|| keeps_replaced_sectors(state, target.id))
    }
}

/// True if a target keeps all its released copies, until it has its [`owed_sectors`].
pub fn keeps_replaced_sectors(state: &State, target: TargetId) -> bool {
    !owed_sectors(state, target).is_empty()
}

/// The sectors that a target must get, because a prune that nobody checked may have replaced its copies too early: of
/// some kept chain, the target lacks only what that prune has moved.
///
/// The state no longer says which chains the target had. So moved sectors that have enough copies elsewhere are owed
/// only if its released files are large enough to hold that data.
pub fn owed_sectors(state: &State, target: TargetId) -> BTreeSet<SectorId> {
    let is_unchecked = |copy: &&Copy| copy.target == target && copy.unneeded.is_some() && !copy.is_release_checked;
    let released = || state.copies.unsettled().filter(is_unchecked);
    let Some(oldest_ms) = released().map(|copy| copy.opened_ms).min() else { return BTreeSet::new() };
    let mut moved = state.sectors_placed(|placement| placement.is_content && !placement.stored_on.contains(&target));
    moved.retain(|id| {
        let Some(sector) = state.sectors.get(id) else { return false };
        // The checkpoint of a prune may have been forgotten since.
        let is_of_rewrite = state.checkpoints.get(&sector.checkpoint).is_none_or(|writer| writer.rewrite.is_some());
        is_of_rewrite && sector.created_ms >= oldest_ms && !state.has_lost(target, *id)
    });
    if moved.is_empty() {
        return moved;
    }
    let mut with_moved = WholeBackupFinder::new(state, &state.sectors_on(|id| id == target) | &moved);
    let chains = state.history().flat_map(Checkpoint::chains).filter(|(_, chain)| with_moved.holds(chain));
    let layers = BTreeSet::from_iter(chains.flat_map(|(_, chain)| chain));
    let mut owed = &state.needed_by(layers).0 & &moved;
    owed.retain(|sector| can_get(state, target, *sector));
    let released_len: u64 = released().map(|copy| copy.stored_len).sum();
    let owed_len: u64 = owed.iter().map(|sector| stored_len(state, *sector)).sum();
    if released_len < owed_len / 2 {
        owed.retain(|sector| lacks_copies(state, *sector));
    }
    owed
}

/// The targets of the stored copies of a sector that count towards its goal.
fn staying_targets(state: &State, sector: SectorId) -> Vec<TargetId> {
    state.copies.of(sector).filter(|copy| copy.is_stored() && state.stays(copy)).map(|copy| copy.target).collect()
}

/// False if a sector may not be stored on a target, or is only on rotating disks that never meet it.
fn can_get(state: &State, target: TargetId, sector: SectorId) -> bool {
    let others = staying_targets(state, sector);
    let is_allowed = state.stays_on(sector, target) && others.iter().all(|it| !state.exclude_each_other(target, *it));
    is_allowed && (others.is_empty() || others.iter().any(|other| state.is_further_place(target, *other)))
}

fn lacks_copies(state: &State, sector: SectorId) -> bool {
    let count = state.count_places(staying_targets(state, sector).into_iter());
    state.sectors.get(&sector).is_some_and(|record| count < usize::from(record.copies_wanted))
}

/// The targets that are owed a sector which is lost. Only their replaced sectors can bring its checkpoints back.
pub fn targets_to_revert_to(state: &State) -> BTreeSet<TargetId> {
    let gone = state.gone();
    if gone.is_empty() {
        return BTreeSet::new();
    }
    state.targets.keys().copied().filter(|target| !owed_sectors(state, *target).is_disjoint(&gone)).collect()
}

/// True if a target's copy of a journal may be deleted, once checkpoints have taken over its recovery points. `runs`
/// are their runs, each with its source.
pub fn may_delete_journal(state: &State, target: &TargetRecord, runs: &BTreeSet<(SourceId, LayerId)>) -> bool {
    let shows_newest_head = match &state.head {
        Some(head) => target.points_to(head),
        None => target.pointer.is_none(),
    };
    if !shows_newest_head {
        return false;
    }
    // A newer backup may cover the recovery points, and the target may still be waiting for it.
    if let Some(shown) = target.shown()
        && shown.is_catching_up()
        && runs.iter().any(|(source, _)| shown.behind.contains_key(source))
    {
        return false;
    }
    let has_its_moments =
        |fold: &&SourceCompaction| fold.runs.iter().any(|folded| runs.contains(&(fold.source, folded.run)));
    let is_chosen = |fold: &&SourceCompaction| {
        state.source_ever(fold.source).is_none_or(|source| state.is_chosen(&source.targets, target.id))
    };
    let mut on_target = WholeBackupFinder::target(state, target.id);
    let mut folds = state.history().flat_map(|checkpoint| &checkpoint.folds).filter(has_its_moments).filter(is_chosen);
    target.leaving || folds.all(|fold| on_target.holds(&fold.layers))
}

#[cfg(test)]
mod tests;
