//! A disk that takes the place of another one gets the newest backup whole, also if its sectors have enough copies.

use std::collections::BTreeSet;

use zoneward_base::ids::TargetId;

use super::placed::Placed;
use super::{Shares, Work};
use crate::limits::PLAN_STAND_IN_MAX;
use crate::model::{RawSector, State, Target};

/// Plans these copies. Returns the disks that lack some.
pub(super) fn copies(state: &State, placed: &Placed<'_>, out: &mut Vec<Work>) -> BTreeSet<TargetId> {
    let mut lacking = BTreeSet::new();
    if state.targets.values().all(|t| !t.is_swapped() && (placed.answers(t.id) || !t.is_disk())) {
        return lacking;
    }
    let current = state.up_to_date();
    let needed = state.needed_by(state.newest().into_iter().flat_map(|c| &c.tasks).flat_map(|t| &t.layers)).0;
    let disks = || placed.targets.iter().filter(|t| t.is_disk() && placed.answers(t.id));
    let mut shares = Shares::of(PLAN_STAND_IN_MAX, disks().count());
    for disk in disks() {
        // A disk that is away between two backups has missed nothing, and needs no stand-in.
        let missed = |other: &Target| !(current.contains(&disk.id) && current.contains(&other.id));
        let stands_in_for = |other: &Target| match (disk.is_swapped(), other.is_swapped()) {
            (true, true) => true,
            (false, true) if disks().any(|t| t.is_swapped()) => false,
            _ => other.is_disk() && !other.leaving && !placed.answers(other.id) && missed(other),
        };
        let is_owed = |s: &&RawSector| {
            let on = || placed.of(s).into_iter().filter_map(|c| state.targets.get(&c.target));
            on().any(stands_in_for) && !on().any(|t| state.exclude_each_other(t.id, disk.id))
        };
        let owed = needed.iter().filter_map(|s| state.sectors.get(s)).filter(is_owed);
        let owed: Vec<&RawSector> = owed.filter(|s| placed.is_readable(s) && placed.takes(s, disk.id)).collect();
        if owed.is_empty() || !(disk.is_swapped() || placed.has_spare_room(disk.id, &owed)) {
            continue;
        }
        lacking.insert(disk.id);
        for work in owed.iter().map(|s| Work::Copy { sector: s.id, target: disk.id }) {
            if !out.contains(&work) && shares.take(disk.id) {
                out.push(work);
            }
        }
    }
    lacking
}
