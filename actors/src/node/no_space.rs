//! Finds the backups that wait because their target is full. Users are told how to free space, and a prune may abandon
//! such a backup.
//!
//! The fact is not in the state. Each node reports its last such failure, and that counts until the backup seals
//! another sector.

use serde::{Deserialize, Serialize};
use zoneward_backup::copies::target_capacity::target_error;
use zoneward_model::planning::plan::Work;
use zoneward_model::records::{Checkpoint, State};
use zoneward_sectors::ids::CheckpointId;
use zoneward_targets::TargetError;
use zoneward_zone::errors::ZoneError;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NoSpaceReport {
    checkpoint: CheckpointId,
    /// Its sealed sectors then. One more shows that there is space again.
    sealed: usize,
}

fn sealed(state: &State, checkpoint: CheckpointId) -> usize {
    state.sectors.of(checkpoint).filter(|s| s.is_sealed()).count()
}

impl NoSpaceReport {
    /// `None` unless this work packs, and failed for a full target.
    pub(crate) fn of(state: &State, work: &[Work], e: &ZoneError) -> Option<Self> {
        let Some(&Work::Pack { checkpoint, .. }) = work.first() else { return None };
        match target_error(e)? {
            TargetError::Full { .. } => Some(Self { checkpoint, sealed: sealed(state, checkpoint) }),
            _ => None,
        }
    }
}

/// The backups that still wait for space, by these reports.
pub fn waiting(state: &State, words: impl IntoIterator<Item = NoSpaceReport>) -> Vec<&Checkpoint> {
    let words: Vec<NoSpaceReport> = words.into_iter().collect();
    let waits = |c: &&Checkpoint| words.iter().any(|w| w.checkpoint == c.id && w.sealed == sealed(state, c.id));
    state.running_all().into_iter().filter(|c| c.rewrite.is_none()).filter(waits).collect()
}
