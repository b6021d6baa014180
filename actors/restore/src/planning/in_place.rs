//! Chooses the sources that an in-place restore writes to this node.
//!
//! A checkpoint holds the sources of all nodes, and a path means other files on each. So "in place" means on the
//! source's own node, or on the one that replaces it. Only a recovery may also take the named source of another node,
//! and of two sources that clash it takes at most one.

use zoneward_model::records::{Source, State};
use zoneward_model::sources::path_clashes::meet;
use zoneward_sectors::ids::{CheckpointId, NodeId};
use zoneward_sources::live_path;
use zoneward_zone::Zone;
use zoneward_zone::device_records::DeviceRecords;
use zoneward_zone::util::paths::is_within;

use crate::recover::pending;
use crate::recover::pending_items::{is_held_back, replaces};
use crate::{HeldSource, sources_of};

/// The sources of a checkpoint, sorted for a restore in place.
#[derive(Debug)]
pub struct Choice {
    /// Sources that may be restored. No two of them clash.
    pub taken: Vec<HeldSource>,
    /// Sources that are not restored to this node.
    pub left: Vec<HeldSource>,
    /// Named sources of different nodes with the same destination. They are among those that are left.
    pub colliding: Vec<HeldSource>,
    /// Named sources that may not be restored on this node. They are among those that are left, too.
    pub refused: Vec<HeldSource>,
    /// Sources with no location on a disk. They are in no other list.
    pub workloads: Vec<HeldSource>,
    /// Buckets of the store. They are in no other list either.
    pub buckets: Vec<HeldSource>,
}

/// Whether the path of a source means that source's files on this node.
fn belongs_here(state: &State, records: &DeviceRecords, me: NodeId, source: &Source) -> bool {
    if source.is_on(me) {
        return true;
    }
    // A dfs name means one folder on all nodes that map it.
    if source.name().dfs_name().is_some() {
        return live_path(state, me, &source.path).is_some();
    }
    let own = Vec::from_iter(state.sources.values().filter(|own| own.is_on(me)));
    if own.iter().any(|own| own.clashes(source)) {
        return false;
    }
    let is_in_shared_folder = own.iter().any(|own| is_within(&source.path, &own.path));
    // A source that was removed earlier has not moved to the successor of its node.
    is_in_shared_folder || source.nodes.iter().any(|lost| replaces(state, records, me, *lost))
}

/// Sorts the sources of a checkpoint. `within` holds the names that were asked for.
pub fn choose(zone: &Zone, checkpoint: CheckpointId, within: &[Vec<u8>]) -> Choice {
    let state = zone.state();
    let mut workloads = Vec::new();
    let mut buckets = Vec::new();
    let mut on_disk: Vec<(HeldSource, &Source)> = Vec::new();
    for held in sources_of(zone, checkpoint) {
        let Some(source) = state.source_ever(held.source) else { continue };
        // Imported files were never at their name, so they go there only when it is given.
        let is_imported = source.taken_ms.is_some();
        if is_imported && !within.iter().any(|name| is_within(name, &held.name)) {
            continue;
        }
        if source.workload().is_some() {
            workloads.push(held);
        } else if state.bucket_of(&held.path).is_some() {
            buckets.push(held);
        } else {
            on_disk.push((held, source));
        }
    }

    let is_recovering = !matches!(pending(zone.home.dir()), Ok(None));
    let records = DeviceRecords::read(zone.home.dir());
    let needs_naming = |held: &HeldSource, source: &Source| {
        !source.is_on(zone.node()) || (is_recovering && is_held_back(&records, zone.node(), held.source))
    };
    let is_named = |held: &HeldSource| within.iter().any(|name| meet(name, &held.name));
    let named: Vec<&Source> = on_disk.iter().filter(|(held, _)| is_named(held)).map(|(_, source)| *source).collect();

    let mut taken = Vec::new();
    let mut left = Vec::new();
    let mut colliding = Vec::new();
    let mut refused = Vec::new();
    for (held, source) in on_disk {
        let clashes_with_named = named.iter().any(|other| source.clashes(other));
        if clashes_with_named {
            if is_named(&held) {
                colliding.push(held.clone());
            }
            left.push(held);
        } else if !is_recovering && !belongs_here(state, &records, zone.node(), source) {
            if is_named(&held) {
                refused.push(held.clone());
            }
            left.push(held);
        } else if is_named(&held) || !needs_naming(&held, source) {
            taken.push(held);
        } else {
            left.push(held);
        }
    }
    Choice { taken, left, colliding, refused, workloads, buckets }
}
