//! Decides whether a file may be deleted from a target. The planner asks here, and so does each step that deletes.
//!
//! **A file stays while a recovery from its target alone may need it.** Such a recovery starts at the target's own head,
//! which may be older than the zone's state. So a copy that the zone no longer needs stays until its target shows a head
//! that does not lead to it. [`crate::redundancy`] sees to it that this head restores no less.
//!
//! Releases up to 0.5.0 did not: their prunes replaced chains as soon as the moved data had one copy. A target that may
//! have the only complete form of a checkpoint in such replaced sectors keeps them ([`keeps_replaced_sectors`]).

use std::collections::{BTreeMap, BTreeSet};

use zoneward_base::ids::{LayerId, SectorId, SourceId, TargetId};

use crate::continuous::SourceFold;
use crate::model::{Checkpoint, Copy, CopyState, State, TargetRecord};
use crate::rotation::WholeBackupFinder;

/// The rule for deleting copies, for one state.
pub struct DeletionRule<'a> {
    state: &'a State,
    /// A cache of [`keeps_replaced_sectors`].
    keeps_replaced: BTreeMap<TargetId, bool>,
}

impl<'a> DeletionRule<'a> {
    pub fn new(state: &'a State) -> Self {
        Self { state, keeps_replaced: BTreeMap::new() }
    }

    /// True if the file of this copy may be deleted now.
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

/// True if a target keeps all its released copies, because a prune that nobody checked may have replaced some of them
/// too early: of some kept chain, the target lacks only what that prune has moved, and that has too few copies.
pub fn keeps_replaced_sectors(state: &State, target: TargetId) -> bool {
    let is_unchecked = |copy: &&Copy| copy.target == target && copy.unneeded.is_some() && !copy.is_release_checked;
    let Some(oldest_ms) = state.copies.unsettled().filter(is_unchecked).map(|copy| copy.opened_ms).min() else {
        return false;
    };
    let mut short = state.sectors_placed(|placement| {
        let is_further_place = placement.stored_on.iter().all(|other| state.is_further_place(target, *other));
        let count = state.count_places(placement.stored_on.iter().copied());
        placement.is_content && is_further_place && count < usize::from(placement.copies_wanted)
    });
    let may_be_moved = |id: SectorId| {
        let Some(sector) = state.sectors.get(&id) else { return false };
        // The checkpoint of a prune may have been forgotten since.
        let is_of_rewrite = state.checkpoints.get(&sector.checkpoint).is_none_or(|writer| writer.rewrite.is_some());
        is_of_rewrite && sector.created_ms >= oldest_ms
    };
    short.retain(|id| may_be_moved(*id) && state.stays_on(*id, target) && !state.has_lost(target, *id));
    if short.is_empty() {
        return false;
    }
    let mut present = state.sectors_on(|id| id == target);
    let mut as_it_is = WholeBackupFinder::new(state, present.clone());
    present.extend(state.sectors.keys().copied().filter(|id| may_be_moved(*id)));
    let mut with_moved = WholeBackupFinder::new(state, present);
    let mut chains = state.history().flat_map(Checkpoint::chains);
    chains.any(|(_, chain)| {
        !as_it_is.holds(chain) && with_moved.holds(chain) && !as_it_is.lacks(chain).is_disjoint(&short)
    })
}

/// The targets for which [`keeps_replaced_sectors`] holds, if a checkpoint has lost a sector. Only the replaced sectors
/// can bring it back.
pub fn targets_to_revert_to(state: &State) -> BTreeSet<TargetId> {
    let is_moved = |id: &SectorId| {
        let writer = state.sectors.get(id).and_then(|sector| state.checkpoints.get(&sector.checkpoint));
        writer.is_none_or(|writer| writer.rewrite.is_some() && writer.is_complete())
    };
    if !state.gone().iter().any(is_moved) {
        return BTreeSet::new();
    }
    state.targets.keys().copied().filter(|target| keeps_replaced_sectors(state, *target)).collect()
}

/// True if a target's copy of a journal may be deleted, once checkpoints have taken over its moments. `runs` are the
/// runs of those moments, each with its source.
pub fn may_delete_journal(state: &State, target: &TargetRecord, runs: &BTreeSet<(SourceId, LayerId)>) -> bool {
    let shows_newest_head = match &state.head {
        Some(head) => target.points_to(head),
        None => target.pointer.is_none(),
    };
    if !shows_newest_head {
        return false;
    }
    // A newer backup may stand for the moments, and the target may still be waiting for it.
    if let Some(shown) = target.shown()
        && shown.is_catching_up()
        && runs.iter().any(|(source, _)| shown.behind.contains_key(source))
    {
        return false;
    }
    let has_its_moments = |fold: &&SourceFold| fold.runs.iter().any(|folded| runs.contains(&(fold.source, folded.run)));
    let is_chosen = |fold: &&SourceFold| {
        state.source_ever(fold.source).is_none_or(|source| state.is_chosen(&source.targets, target.id))
    };
    let mut on_target = WholeBackupFinder::target(state, target.id);
    let mut folds = state.history().flat_map(|checkpoint| &checkpoint.folds).filter(has_its_moments).filter(is_chosen);
    target.leaving || folds.all(|fold| on_target.holds(&fold.layers))
}

#[cfg(test)]
mod tests;
