//! Finds out whether the targets at hand hold all of a checkpoint. Copies on a slow target lag behind its head.

use std::collections::BTreeSet;

use zoneward_consensus::model::{Checkpoint, State};
use zoneward_sectors::ids::{SectorId, TargetId};

/// A checkpoint that cannot be restored whole from the targets at hand.
#[derive(Debug)]
pub struct Gap<'a> {
    /// The number of sectors that it lacks.
    pub sectors: usize,
    /// The newest older checkpoint that lacks none.
    pub whole: Option<&'a Checkpoint>,
}

/// The gap in a checkpoint, if it has one.
pub fn gap<'a>(state: &'a State, checkpoint: &Checkpoint, at_hand: &BTreeSet<TargetId>) -> Option<Gap<'a>> {
    let copies = state.copies.values().filter(|c| c.is_stored() && at_hand.contains(&c.target));
    let held: BTreeSet<SectorId> = copies.map(|c| c.sector).collect();
    let lacks = |c: &Checkpoint| state.needed_by(c.tasks.iter().flat_map(|t| &t.layers)).0.difference(&held).count();
    let sectors = Some(lacks(checkpoint)).filter(|n| *n > 0)?;
    let whole = state.complete().into_iter().rev().find(|c| c.seq < checkpoint.seq && lacks(c) == 0);
    Some(Gap { sectors, whole })
}
