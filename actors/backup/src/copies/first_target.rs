//! Chooses the target that gets the first copy of a sector.
//!
//! The packer streams a sector to that target while it packs, and all further copies are read from there. So the target
//! must accept such a stream, and should be near. A source that has chosen its targets never gets another one.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use zoneward_base::message::Text;
use zoneward_model::records::Source;
use zoneward_model::sources::target_choice::TargetChoice;
use zoneward_sectors::ids::TargetId;
use zoneward_targets::Target;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::storage::distance::TargetDistance;

/// The best target for a first copy, among all of the zone.
pub(crate) fn first_target(zone: &Zone) -> Result<TargetId, ZoneError> {
    first_target_but(zone, &BTreeSet::new(), 0)
}

/// Like [`first_target`], among the targets that a source has chosen.
pub(crate) fn first_target_of(zone: &Zone, choice: &TargetChoice) -> Result<TargetId, ZoneError> {
    first_target_but(zone, &unchosen(zone, choice), 0)
}

pub(crate) fn unchosen(zone: &Zone, choice: &TargetChoice) -> BTreeSet<TargetId> {
    zone.state().targets.keys().copied().filter(|id| !zone.state().is_chosen(choice, *id)).collect()
}

/// True if a source has chosen targets, and none accepts a first copy now.
pub(crate) fn lacks_target(zone: &Zone, source: &Source) -> bool {
    !source.targets.is_empty() && first_target_of(zone, &source.targets).is_err()
}

/// Like [`first_target`], for a sector of this class, without the targets that refused one.
pub(crate) fn first_target_but(
    zone: &Zone,
    refused: &BTreeSet<TargetId>,
    class_log2: u8,
) -> Result<TargetId, ZoneError> {
    first_target_for(zone, &TargetChoice::new(), refused, class_log2)
}

/// Like [`first_target_but`], for sources that have `assigned` targets.
pub(crate) fn first_target_for(
    zone: &Zone,
    assigned: &TargetChoice,
    refused: &BTreeSet<TargetId>,
    class_log2: u8,
) -> Result<TargetId, ZoneError> {
    let usable = zone
        .targets()
        .iter()
        .filter(|(id, target)| takes_first_copy(zone, **id, target.as_ref(), class_log2) && !refused.contains(id));
    match usable.max_by_key(|(id, target)| rank(zone, **id, target.as_ref(), assigned)) {
        Some((id, _)) => Ok(*id),
        None => Err(ZoneError::NoTarget(why_none(zone))),
    }
}

fn takes_first_copy(zone: &Zone, id: TargetId, target: &dyn Target, class_log2: u8) -> bool {
    let can = target.capabilities();
    let Some(known) = zone.state().targets.get(&id) else { return false };
    !known.paused && can.ordered_write && can.max_class_log2 >= class_log2
}

/// The greatest wins: a target that is still present, then an assigned one, then the nearest, then one without a
/// quota, then the one with most space, in steps of 16 GiB.
fn rank(zone: &Zone, id: TargetId, target: &dyn Target, assigned: &TargetChoice) -> impl Ord + use<> {
    let free = target.capabilities().free_bytes;
    let is_disk = zone.state().targets.get(&id).is_some_and(|known| known.is_disk());
    // A disk that reports no free space figure has gone since it was opened.
    let is_there = free.is_some() || !is_disk;
    let has_quota = zone.state().targets.get(&id).is_some_and(|known| known.terms.quota_bytes.is_some());
    let distance = TargetDistance::to(target, zone.state(), zone.node());
    (
        is_there,
        zone.state().is_assigned(assigned, id),
        Reverse(distance),
        !has_quota,
        free.unwrap_or(u64::MAX) >> 34,
        Reverse(id),
    )
}

fn why_none(zone: &Zone) -> Text {
    let unreachable = zone.unreachable().iter();
    let failures: Vec<Text> =
        unreachable.map(|u| t!("{}: {}", u.name, zoneward_zone::util::log::chain(&u.error))).collect();
    if !failures.is_empty() {
        Text::join(failures.iter(), "; ")
    } else if zone.state().targets.is_empty() {
        t!("no targets are configured")
    } else if zone.state().targets.values().all(|t| t.paused) {
        t!("all targets are paused")
    } else {
        t!("no target is writable at present")
    }
}
