//! Shows the space that forgetting frees.

use zoneward_ops::retention::Selection;
use zoneward_ops::retention::freed::{EstimateGap, SpaceEstimate, freed_by};
use zoneward_ops::text::units::bytes;
use zoneward_zone::Zone;

use crate::output::Out;

/// Shows what forgetting a selection frees. `None` if only a lower bound is known.
pub fn tell(out: Out, zone: &Zone, selection: &Selection) -> Option<SpaceEstimate> {
    let (space, unknown) = freed_by(zone, selection);
    if let Some(unknown) = unknown {
        out.say(t!("after the grace period, zoneward prune can free at least {} on the targets", bytes(space.freed)));
        out.say(match unknown {
            EstimateGap::Catalogs(why) => t!("it may be more, but the catalogs cannot be read: {why}"),
            EstimateGap::WriteOnly => {
                t!("it may be more: write-only sources can only be examined with --with-owner-key")
            }
        });
        return None;
    }
    if space.freed == 0 {
        out.say("this frees too little space for zoneward prune to rewrite anything");
    } else {
        out.say(t!("after the grace period, zoneward prune frees about {} on the targets", bytes(space.freed)));
    }
    if bytes(space.dead) != bytes(space.freed) {
        out.say(t!("with --max-waste 0 it rewrites more data, and frees about {}", bytes(space.dead)));
    }
    Some(space)
}
