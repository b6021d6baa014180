//! Two nodes may each have a source of the same path, with different files ([`crate::sources::path_clashes`]). This
//! module keeps such sources apart, also after a node has left the zone or a source has moved.

use std::collections::BTreeSet;

use crate::commands::apply::{ApplyResult, Refusal, StateChange, StateRow, name_ok};
use crate::records::{NodeId, Source};

pub fn separate(change: &mut StateChange<'_>, former_nodes: &[(NodeId, String)]) -> ApplyResult {
    for (_, name) in former_nodes {
        name_ok(name)?;
    }
    let zone = change.state.zone.as_mut().ok_or(Refusal::NoZone)?;
    zone.separate = true;
    zone.former_nodes.extend(former_nodes.iter().cloned());
    change.rows.insert(StateRow::Zone);
    Ok(())
}

/// Keeps the name of a node that is not in the zone. Names that no source needs are dropped.
pub fn keep_name(change: &mut StateChange<'_>, device: NodeId, name: String) {
    let needed: BTreeSet<NodeId> = change.state.sources_ever().flat_map(|s| s.nodes.iter().copied()).collect();
    let Some(zone) = &mut change.state.zone else { return };
    if zone.separate || zone.roster.is_some() {
        zone.former_nodes.insert(device, name);
        zone.former_nodes.retain(|id, _| needed.contains(id));
        change.rows.insert(StateRow::Zone);
    }
}

/// Runs after a source changed. If it moved to a node that has a removed source at its path, older checkpoints hold
/// both with different files. So the removed one counts as a separate node from now on.
pub fn keep_apart(change: &mut StateChange<'_>, old: &Source, new: &Source) {
    if !change.state.separates_devices() {
        return;
    }
    let met = change.state.former.values().filter(|s| s.clashes(old) && !s.clashes(new));
    for mut source in met.cloned().collect::<Vec<_>>() {
        let name = source.nodes.first().and_then(|id| change.state.device_name(*id)).map(str::to_owned);
        let device = source.own_device();
        source.nodes = vec![device];
        change.rows.insert(StateRow::Former(source.id));
        change.state.former.insert(source.id, source);
        if let Some(name) = name {
            keep_name(change, device, name);
        }
    }
}
