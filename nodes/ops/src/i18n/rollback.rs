//! Texts that `rollback` and the list of problems share.

use zoneward_base::message::Text;
use zoneward_restore::rollback::RollbackPhase;

use crate::text::units::local_time;

/// Help after an interrupted rollback.
pub const GO_ON: &str = "zoneward rollback --apply goes on, zoneward rollback --undo brings the replaced files back";
pub const RELEASE: &str =
    "zoneward rollback --release --apply deletes the kept files, zoneward rollback --undo brings them back";
pub const RELEASE_UNDONE: &str = "zoneward rollback --release --apply deletes the kept files";

/// The commands that are possible in this phase.
pub fn how_on(phase: RollbackPhase) -> Text {
    Text::from(match phase {
        RollbackPhase::Staging | RollbackPhase::Swapping => GO_ON,
        RollbackPhase::Swapped => RELEASE,
        RollbackPhase::Undoing => "zoneward rollback --undo goes on with it",
        RollbackPhase::Undone | RollbackPhase::Releasing => RELEASE_UNDONE,
    })
}

pub fn phase(phase: RollbackPhase) -> Text {
    Text::from(match phase {
        RollbackPhase::Staging => "cut, or being made, before anything was replaced",
        RollbackPhase::Swapping => "cut, or being made, while sources were replaced",
        RollbackPhase::Swapped => "done; the replaced files are kept",
        RollbackPhase::Undoing => "being undone",
        RollbackPhase::Undone => "undone; the restored files are kept",
        RollbackPhase::Releasing => "the kept files are being deleted",
    })
}

/// Says that a node's backups wait for it.
pub fn maintenance(node: &str, reason: &Text, since_ms: u64) -> Text {
    let since = local_time(since_ms);
    t!("no source of {node} is backed up since {since}: {reason} is under way on {node}; zoneward rollback there \
         shows it")
}
