//! Decides whose files may be restored with their special rights, such as set-uid bits and device nodes.
//!
//! Whoever controls another node could store a set-uid program, and wait until root restores it here. So only a source
//! that this node alone has read, with consent given here, is trusted. An unknown source is foreign.

use std::collections::BTreeSet;

use zoneward_sectors::ids::{NodeId, SourceId};
use zoneward_sources::consent::allowed::WorkloadUse;
use zoneward_sources::kinds::folder::permitted::is_listed;
use zoneward_sources::{ReadingDevice, live_path, require_allowed};
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;

/// The sources that are not allowed here, that another node has read, or whose files came from elsewhere.
pub(crate) fn foreign(zone: &Zone, among: impl Iterator<Item = SourceId>) -> Result<BTreeSet<SourceId>, ZoneError> {
    let state = zone.state();
    let me = zone.node();
    let allowed = zone.consent().paths()?;
    let is_own = |id: &SourceId| {
        let Some(source) = state.source_ever(*id) else { return false };
        // Another computer, or another program's backup, has chosen these modes.
        if source.is_remote() || source.taken_ms.is_some() {
            return false;
        }
        let is_stranger =
            |reader: &NodeId| is_other_device(*reader, state.nodes.contains_key(reader), me, &source.nodes);
        let was_read_by_others = source.grounds.keys().any(is_stranger);
        let is_mine = source.is_on(me) || source.grounds.contains_key(&me);
        let is_allowed = match live_path(state, me, &source.path) {
            Some(place) => is_listed(&allowed, &place),
            None => require_allowed(ReadingDevice::of(zone), source, WorkloadUse::Read).is_ok(),
        };
        is_mine && !was_read_by_others && is_allowed
    };
    Ok(among.filter(|id| !is_own(id)).collect())
}

/// Whether a node that has read a source is neither `me` nor its predecessor. A predecessor has left the zone, and the
/// source is now `assigned` to this node alone.
fn is_other_device(reader: NodeId, is_in_zone: bool, me: NodeId, assigned: &[NodeId]) -> bool {
    let is_predecessor = !is_in_zone && assigned == [me];
    reader != me && !is_predecessor
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_device_that_has_left_and_handed_its_source_over_is_trusted_like_this_one() {
        let me = NodeId([1; 16]);
        let other = NodeId([2; 16]);
        for (reader, is_in_zone, assigned, is_other) in [
            (me, true, vec![], false),
            (other, false, vec![me], false),
            (other, true, vec![me], true),
            (other, false, vec![], true),
            (other, false, vec![me, other], true),
        ] {
            assert_eq!(is_other_device(reader, is_in_zone, me, &assigned), is_other, "{is_in_zone} {assigned:?}");
        }
    }
}
