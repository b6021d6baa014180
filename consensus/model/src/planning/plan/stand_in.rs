//! People swap backup disks. If the new disk got only the new sectors, it could restore nothing without the old one.
//!
//! So a disk that takes the place of another gets all sectors of the newest backup, even those that have enough copies.
//! A disk that is not marked as swapped stands in only if it has space to spare.

use std::collections::BTreeSet;

use zoneward_base::ids::TargetId;

use super::placement::PlacementView;
use super::{TargetShares, Work};
use crate::limits::PLAN_STAND_IN_MAX;
use crate::records::{RawSector, State, TargetRecord};

/// Plans the copies for disks that stand in for others. Returns the disks that lack some.
pub(super) fn copies(state: &State, placed: &PlacementView<'_>, out: &mut Vec<Work>) -> BTreeSet<TargetId> {
    let mut lacking = BTreeSet::new();
    let is_absent_disk = |target: &TargetRecord| target.is_disk() && !placed.answers(target.id);
    if !state.targets.values().any(|target| target.is_swapped() || is_absent_disk(target)) {
        return lacking;
    }
    let up_to_date = state.up_to_date();
    let newest_needs = super::sectors_of_newest(state);
    let mut shares = TargetShares::of(PLAN_STAND_IN_MAX, attached_disks(placed).count());
    for disk in attached_disks(placed) {
        let mut owed: Vec<&RawSector> = Vec::new();
        for sector in newest_needs.iter().filter_map(|id| state.sectors.get(id)) {
            let holders = || placed.of(sector).into_iter().filter_map(|copy| state.targets.get(&copy.target));
            let is_owed = holders().any(|holder| stands_in_for(disk, holder, placed, &up_to_date))
                && !holders().any(|holder| state.exclude_each_other(holder.id, disk.id));
            if is_owed && placed.is_readable(sector) && placed.takes(sector, disk.id) {
                owed.push(sector);
            }
        }
        if owed.is_empty() {
            continue;
        }
        if !disk.is_swapped() && !placed.has_spare_space(disk.id, &owed) {
            continue;
        }
        lacking.insert(disk.id);
        for sector in owed {
            let work = Work::Copy { sector: sector.id, target: disk.id };
            if !out.contains(&work) && shares.take(disk.id) {
                out.push(work);
            }
        }
    }
    lacking
}

fn attached_disks<'a>(placed: &'a PlacementView<'a>) -> impl Iterator<Item = &'a TargetRecord> {
    placed.targets.iter().copied().filter(move |target| target.is_disk() && placed.answers(target.id))
}

/// True if an attached `disk` takes the place of `other`. The targets in `up_to_date` show the newest backup's head.
fn stands_in_for(
    disk: &TargetRecord,
    other: &TargetRecord,
    placed: &PlacementView<'_>,
    up_to_date: &BTreeSet<TargetId>,
) -> bool {
    if other.is_swapped() {
        if disk.is_swapped() {
            return true;
        }
        // A swapped disk is attached, and that one stands in.
        if attached_disks(placed).any(TargetRecord::is_swapped) {
            return false;
        }
    }
    let is_absent_disk = other.is_disk() && !other.leaving && !placed.answers(other.id);
    // A disk that is away between two backups has missed nothing, and needs no stand-in.
    let has_missed_nothing = up_to_date.contains(&disk.id) && up_to_date.contains(&other.id);
    is_absent_disk && !has_missed_nothing
}
