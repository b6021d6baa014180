//! One lost catalog must not make the whole history unreadable. So a query over all backups skips such a backup, and
//! remembers its number: the caller can then warn that the answer may lack versions.

use zoneward_base::message::Text;
use zoneward_sectors::ids::CheckpointId;
use zoneward_sectors::restore::NoReadableCopy;

use super::History;
use crate::{HeldSource, held_by};

/// The most backups that a message names.
const NAMED_MAX: usize = 10;

/// The error for the lost catalogs of these backups. `None` if there are none.
pub(super) fn loss(seqs: impl IntoIterator<Item = u64>) -> Option<NoReadableCopy> {
    let mut named: Vec<String> = seqs.into_iter().take(NAMED_MAX + 1).map(|seq| seq.to_string()).collect();
    if named.is_empty() {
        return None;
    }
    if let Some(more) = named.get_mut(NAMED_MAX) {
        "…".clone_into(more);
    }
    let why = t!("the file lists of these checkpoints are lost: {}", Text::join(named.iter(), ", "));
    Some(NoReadableCopy { why, damage: true, owner_only: false })
}

impl History {
    /// The error that names the backups which the answers so far have skipped.
    pub fn loss(&self) -> Option<NoReadableCopy> {
        loss(self.lost.lock().iter().copied())
    }

    /// Whether a source of a checkpoint has lost its catalog. If so, [`Self::loss`] names the checkpoint from now on.
    pub(super) fn passes_over(&self, checkpoint: CheckpointId, held: &HeldSource) -> bool {
        let is_lost = self.parts.are_lost(&held.layers);
        if is_lost {
            self.lost.lock().extend(self.state().checkpoints.get(&checkpoint).map(|c| c.seq));
        }
        is_lost
    }

    /// The sources of a checkpoint that still have their catalog.
    pub(super) fn surviving(&self, checkpoint: CheckpointId) -> Vec<HeldSource> {
        let mut all = held_by(self.state(), self.me, checkpoint);
        all.retain(|held| !self.passes_over(checkpoint, held));
        all
    }
}
