//! Says what a target will receive.

use std::collections::BTreeSet;

use zoneward_base::message::Text;
use zoneward_model::limits::COPIES_MAX;
use zoneward_model::planning::plan::{TargetCapacities, queue};
use zoneward_model::records::Source;
use zoneward_sectors::ids::TargetId;
use zoneward_zone::Zone;

use crate::text::units::{bytes, show_path};

/// The most sources that a line names.
const NAMED_MAX: usize = 3;

/// The size of the upload to a target that was just added or moved, and the sources that it will not get.
pub fn preview(zone: &Zone, id: TargetId) -> Vec<Text> {
    let state = zone.state();
    let Some(target) = state.targets.get(&id) else { return Vec::new() };
    let name = &target.name;
    let mut lines = Vec::new();
    if let Some(len) = queue::bytes(state, &TargetCapacities::all_present(), |_| true).get(&id) {
        lines.push(t!("{} of existing backups will be uploaded to target {name}", bytes(*len)));
        if let Some(free) = zone.target(id).and_then(|target| target.capabilities().free_bytes)
            && free < *len
        {
            lines.push(t!("target {name} has only {} free, so it will not be able to restore everything", bytes(free)));
        }
    }
    let stays_elsewhere = |source: &&Source| match state.policy.assigned_targets.get(&source.id) {
        Some(assigned) => state.is_chosen(&source.targets, id) && !state.is_assigned(assigned, id),
        None => false,
    };
    let left_out = Vec::from_iter(state.sources.values().filter(stays_elsewhere));
    if left_out.is_empty() {
        return lines;
    }
    let names = if left_out.len() <= NAMED_MAX {
        Text::join(left_out.iter().map(|source| show_path(&state.full_name(source))), ", ")
    } else {
        t!("{} sources", left_out.len())
    };
    lines.push(t!("target {name} cannot restore {names} by itself, because the copies stay on the other targets"));
    if left_out.iter().any(|source| state.copies_wanted(source) < COPIES_MAX) {
        let copies = state.locations_of(&BTreeSet::new()).min(COPIES_MAX.into());
        lines.push(t!("to store more copies: zoneward source set SOURCE --copies {copies}"));
    }
    lines
}
