//! Chooses the sources that an in-place restore writes to this node.
//!
//! A checkpoint holds the sources of all nodes, and two of them may have the same path. Restoring all would write
//! another node's files over this one's. So a foreign source is restored only if the request names it, and of two
//! sources that clash at most one is taken.

use zoneward_model::records::Source;
use zoneward_model::sources::path_clashes::meet;
use zoneward_sectors::ids::CheckpointId;
use zoneward_zone::Zone;
use zoneward_zone::device_records::DeviceRecords;
use zoneward_zone::util::paths::is_within;

use crate::recover::pending;
use crate::recover::pending_items::is_held_back;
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
    /// Sources with no location on a disk. They are in no other list.
    pub workloads: Vec<HeldSource>,
    /// Buckets of the store. They are in no other list either.
    pub buckets: Vec<HeldSource>,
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
    let records = if is_recovering { DeviceRecords::read(zone.home.dir()) } else { DeviceRecords::default() };
    let is_foreign = |held: &HeldSource, source: &Source| {
        let has_device_label = held.name != held.path;
        // At feature level 1, a source that clashes with none is restored to any node.
        let is_anothers = !source.is_on(zone.node()) && state.separates_devices();
        has_device_label || is_anothers || is_held_back(&records, zone.node(), held.source)
    };
    let is_named = |held: &HeldSource| within.iter().any(|name| meet(name, &held.name));
    let named: Vec<&Source> = on_disk.iter().filter(|(held, _)| is_named(held)).map(|(_, source)| *source).collect();

    let mut taken = Vec::new();
    let mut left = Vec::new();
    let mut colliding = Vec::new();
    for (held, source) in on_disk {
        let clashes_with_named = named.iter().any(|other| source.clashes(other));
        if clashes_with_named {
            if is_named(&held) {
                colliding.push(held.clone());
            }
            left.push(held);
        } else if is_named(&held) || !is_foreign(&held, source) {
            taken.push(held);
        } else {
            left.push(held);
        }
    }
    Choice { taken, left, colliding, workloads, buckets }
}
