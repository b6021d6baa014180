//! Chooses the target that gets the first copy of a sector.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use zoneward_consensus::chosen::Choice;
use zoneward_consensus::model::Source;
use zoneward_sectors::ids::TargetId;
use zoneward_zone::Zone;
use zoneward_zone::distance::Distance;
use zoneward_zone::errors::ZoneError;

/// The target for a first copy: one that the packer can write to while it packs; the nearest, because further
/// copies are made from it; then the one with the most room.
pub(crate) fn first_target(zone: &Zone) -> Result<TargetId, ZoneError> {
    first_target_but(zone, &BTreeSet::new(), 0)
}

/// Like [`first_target`], among the targets that a source has chosen.
pub(crate) fn first_target_of(zone: &Zone, choice: &Choice) -> Result<TargetId, ZoneError> {
    first_target_but(zone, &unchosen(zone, choice), 0)
}

pub(crate) fn unchosen(zone: &Zone, choice: &Choice) -> BTreeSet<TargetId> {
    zone.state().targets.keys().copied().filter(|id| !zone.state().is_chosen(choice, *id)).collect()
}

/// True if a source has chosen targets, and none of them takes a first copy now.
pub(crate) fn lacks_target(zone: &Zone, source: &Source) -> bool {
    !source.targets.is_empty() && first_target_of(zone, &source.targets).is_err()
}

/// Like [`first_target`], for a sector of this class, without the targets that refused one.
pub(crate) fn first_target_but(
    zone: &Zone,
    refused: &BTreeSet<TargetId>,
    class_log2: u8,
) -> Result<TargetId, ZoneError> {
    let usable = zone.targets().iter().filter(|(id, t)| {
        let known = zone.state().targets.get(id);
        let can = t.capabilities();
        let fits = can.ordered_write && can.max_class_log2 >= class_log2;
        known.is_some_and(|k| !k.paused) && !refused.contains(id) && fits
    });
    let is_disk = |id: &TargetId| zone.state().targets.get(id).is_some_and(|k| k.is_disk());
    usable
        .max_by_key(|(id, t)| {
            let free = t.capabilities().free_bytes;
            // A disk that does not tell its room has gone since it was opened.
            let is_there = free.is_some() || !is_disk(id);
            let distance = Distance::to(t.as_ref(), zone.state(), zone.node());
            (is_there, Reverse(distance), free.unwrap_or(u64::MAX) >> 34, Reverse(**id))
        })
        .map(|(id, _)| *id)
        .ok_or_else(|| {
            let why: Vec<String> = zone
                .unreachable()
                .iter()
                .map(|u| format!("{}: {}", u.name, zoneward_zone::log::chain(&u.error)))
                .collect();
            ZoneError::NoTarget(match why.is_empty() {
                true if zone.state().targets.is_empty() => "the zone has no target yet".into(),
                true if zone.state().targets.values().all(|t| t.paused) => "all are paused".into(),
                true => "none can be written to now".into(),
                false => why.join("; "),
            })
        })
}
