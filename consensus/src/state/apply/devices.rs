//! Changes that keep the sources of different devices apart ([`crate::devices`]).

use std::collections::BTreeSet;

use super::{Applied, Change, Refusal, Row, name_ok};
use crate::devices::LEVEL;
use crate::model::{NodeId, Source};

pub fn separate(c: &mut Change<'_>, former_nodes: &[(NodeId, String)]) -> Applied {
    former_nodes.iter().try_for_each(|(_, name)| name_ok(name))?;
    let zone = c.state.zone.as_mut().ok_or(Refusal::NoZone)?;
    (zone.feature_level, zone.separate) = (zone.feature_level.max(LEVEL), true);
    zone.former_nodes.extend(former_nodes.iter().cloned());
    c.rows.insert(Row::Zone);
    Ok(())
}

/// Keeps the name of a device that is not in the zone. Names that no source needs are dropped.
pub fn keep_name(c: &mut Change<'_>, device: NodeId, name: String) {
    let needed: BTreeSet<NodeId> = c.state.sources_ever().flat_map(|s| s.nodes.iter().copied()).collect();
    if let Some(zone) = c.state.zone.as_mut().filter(|z| z.separate || z.roster.is_some()) {
        zone.former_nodes.insert(device, name);
        zone.former_nodes.retain(|id, _| needed.contains(id));
        c.rows.insert(Row::Zone);
    }
}

/// Runs after a source changed. If it moved to a device that has a removed source at its place, older checkpoints hold
/// both with different files. So the removed one counts as a device of its own from now on.
pub fn keep_apart(c: &mut Change<'_>, old: &Source, new: &Source) {
    if !c.state.separates_devices() {
        return;
    }
    let met = c.state.former.values().filter(|s| s.clashes(old) && !s.clashes(new));
    for mut source in met.cloned().collect::<Vec<_>>() {
        let name = source.nodes.first().and_then(|id| c.state.device_name(*id)).map(str::to_owned);
        let device = source.own_device();
        source.nodes = vec![device];
        c.rows.insert(Row::Former(source.id));
        c.state.former.insert(source.id, source);
        if let Some(name) = name {
            keep_name(c, device, name);
        }
    }
}
