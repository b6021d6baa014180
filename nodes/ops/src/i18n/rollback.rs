//! Texts that `rollback` and the list of problems share.

use zoneward_base::message::Text;
use zoneward_restore::rollback::RollbackPhase;

use crate::text::units::local_time;

/// Help after an interrupted rollback.
pub const GO_ON: &str = "zoneward rollback --apply continues it, zoneward rollback --undo restores the replaced files";
pub const RELEASE: &str =
    "zoneward rollback --release --apply deletes the kept files, zoneward rollback --undo restores them";
pub const RELEASE_UNDONE: &str = "zoneward rollback --release --apply deletes the kept files";

/// The commands that are possible in this phase.
pub fn how_on(phase: RollbackPhase) -> Text {
    Text::from(match phase {
        RollbackPhase::Staging | RollbackPhase::Swapping => GO_ON,
        RollbackPhase::Swapped => RELEASE,
        RollbackPhase::Undoing => "zoneward rollback --undo continues undoing it",
        RollbackPhase::Undone | RollbackPhase::Releasing => RELEASE_UNDONE,
    })
}

pub fn phase(phase: RollbackPhase) -> Text {
    Text::from(match phase {
        RollbackPhase::Staging => "interrupted or in progress; nothing has been replaced yet",
        RollbackPhase::Swapping => "interrupted or in progress, while replacing sources",
        RollbackPhase::Swapped => "done; the replaced files are kept",
        RollbackPhase::Undoing => "being undone",
        RollbackPhase::Undone => "undone; the restored files are kept",
        RollbackPhase::Releasing => "the kept files are being deleted",
    })
}

/// Says that a node's backups wait for it.
pub fn maintenance(node: &str, reason: &Text, since_ms: u64) -> Text {
    let since = local_time(since_ms);
    t!("backups of the sources of {node} have been paused since {since}: {reason} is in progress on {node}; run \
         zoneward rollback there to see it")
}
