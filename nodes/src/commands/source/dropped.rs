//! Names the settings that a change of a source takes away.

use zoneward_consensus::model::{Source, State};
use zoneward_ops::escape::one_line;
use zoneward_ops::units::show_path;

use crate::output::tell;

/// Names the devices that no longer read a source, and the commands that no longer run.
pub(super) fn of_change(state: &State, old: &Source, new: &Source) {
    let path = show_path(&new.path);
    let gone = state.nodes.keys().filter(|id| old.is_on(**id) && !new.nodes.is_empty() && !new.nodes.contains(id));
    let gone: Vec<String> = gone.map(|id| state.label(*id)).collect();
    if !gone.is_empty() {
        tell(&format!("note: {path}: no longer read by: {}", gone.join(", ")));
    }
    for (_, text) in old.reading.commands().filter(|old| !new.reading.commands().any(|new| new == *old)) {
        tell(&format!("note: {path}: this command no longer runs: {}", one_line(text)));
    }
}

/// Names the schedules that go with a source, because they have no other. `state` is that before its removal.
pub(super) fn of_removal(state: &State, source: zoneward_sectors::ids::SourceId) -> Vec<String> {
    let only = state.policy.schedules.iter().filter(|(_, s)| s.sources == [source]);
    only.map(|(name, _)| format!("schedule {name} had no other source, and is removed too")).collect()
}
