//! A full target is reported by errors, problems and `status`. They all take their advice from here, so that it agrees.

use zoneward_base::message::Text;

/// The command line that frees space on a full target today, together with a prune by the owner.
pub const FORGET_NOW: &str = "zoneward forget --older-half --apply --now";

pub fn make_space() -> Text {
    t!(
        "to free space today, permanently delete the older half of the checkpoints: {FORGET_NOW:t}, then {:t}. Or \
         add another target: zoneward target add URL",
        prune_command(true)
    )
}

pub fn prune_command(needs_owner: bool) -> &'static str {
    if needs_owner { "zoneward prune --apply --owner" } else { "zoneward prune --apply" }
}
