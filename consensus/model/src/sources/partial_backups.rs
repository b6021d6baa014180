//! The first backup of a large folder may take weeks, and would restore nothing until its end. So it is stored in parts.
//!
//! A *part* is a valid checkpoint in which a source lacks some of its new files. Each part is an incremental backup on
//! the one before, and the last one is complete. This module decides when the next part begins, and which parts
//! retention must keep. A file that is missing from a part may still have existed.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use zoneward_base::ids::{CheckpointId, NodeId, SourceId};

use crate::planning::backup_queue::{self, FitnessLookup};
use crate::records::{Checkpoint, Source, State, Task, TaskState, TaskStats};

/// No part has fewer bytes, however low the bandwidth is.
pub const LEN_MIN: u64 = 256 << 20;

/// The new files that a part leaves to the next ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemainingFiles {
    /// The number of the part, from 1.
    pub number: u32,
    pub files: u64,
    pub bytes: u64,
    /// Bytes of the new files that it could not read. The next part tries them again, and must get beyond them.
    pub unread_bytes: u64,
}

impl TaskStats {
    pub fn is_part(&self) -> bool {
        self.rest.is_some()
    }

    /// Adds the changes of an earlier part, for the summary of the whole backup.
    pub fn add_changes(&mut self, part: &Self) {
        self.new_files += part.new_files;
        self.changed_files += part.changed_files;
        self.removed += part.removed;
        self.new_bytes += part.new_bytes;
        self.hooks_failed += part.hooks_failed;
    }

    /// False if the reading ended early: as a part, or because the source's computer fell asleep.
    pub fn is_whole(&self) -> bool {
        !self.is_cut && !self.is_part()
    }
}

impl Checkpoint {
    /// Set if the checkpoint holds only a part of this source.
    pub fn rest_of(&self, source: SourceId) -> Option<RemainingFiles> {
        self.task(source)?.stats.rest.as_deref().copied()
    }
}

impl State {
    /// Set if the newest backup of this source is a part.
    pub fn rest_of(&self, source: SourceId) -> Option<RemainingFiles> {
        self.newest()?.rest_of(source)
    }

    /// True if the zone will begin the next part automatically. After a recovery it must not: files may not be restored
    /// yet.
    pub fn awaits_part(&self, source: &Source) -> bool {
        let is_due = self.zone.as_ref().is_some_and(|zone| zone.parts_due.contains_key(&source.id));
        if !is_due {
            return false;
        }
        let has_read_it_before = |node: NodeId| source.grounds.contains_key(&node);
        self.readers(source).any(has_read_it_before)
    }
}

/// The source whose next part can begin now. Of several, the one that has waited longest.
pub fn next(state: &State, seen: FitnessLookup<'_>) -> Option<SourceId> {
    let due = state.zone.as_ref()?.parts_due.iter().filter_map(|(id, part)| Some((state.sources.get(id)?, part)));
    let ready = due.filter(|(source, _)| {
        state.awaits_part(source)
            && state.obstacle(source.id).is_none()
            && !state.awaits_target(source)
            && backup_queue::hindrance(state, source, seen).is_none()
    });
    ready.min_by_key(|(_, part)| state.checkpoints.get(part).map(|c| c.seq)).map(|(source, _)| source.id)
}

/// The checkpoints that every retention policy keeps: each part until a later complete backup has all its copies,
/// because a slow target can restore only parts till then; and the last complete backup before such parts.
pub fn kept(state: &State) -> BTreeSet<CheckpointId> {
    let uncopied = crate::planning::plan::queue::sectors(state);
    let mut kept = BTreeSet::new();
    for source in state.sources.keys() {
        // The walk goes from the newest backup to the oldest.
        let mut is_before_part = false;
        let mut later_whole: Option<&Task> = None;
        for (checkpoint, task) in state.readings_back(*source) {
            let is_part = task.stats.is_part();
            // With an empty queue, any complete backup has all its copies, and the walk can end without finding a part.
            let should_check = is_part || uncopied.is_empty();
            if should_check && let Some(whole) = later_whole.take() {
                let has_all_copies = state.needed_by(&whole.layers).0.is_disjoint(&uncopied);
                if has_all_copies {
                    break;
                }
            }
            let is_last_before_parts = is_before_part && task.state == TaskState::Done;
            if is_part || is_last_before_parts {
                kept.insert(checkpoint.id);
            }
            is_before_part = is_part;
            if !is_part {
                later_whole = Some(task);
            }
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::Command;
    use crate::planning::backup_queue::tests::{but, n, say, zone};
    use crate::records::{CheckpointKind, SourceMounts};
    use crate::samples as s;

    fn with_part() -> State {
        let mut state = zone(&[(1, 1)]);
        say(&mut state, n(1), &s::open_checkpoint(1, CheckpointKind::Incremental, &[1]));
        let mut finish = s::finish_task(1, 1);
        let Command::FinishTask { stats, ground, .. } = &mut finish else { panic!() };
        *stats = TaskStats { files: 30, changed_files: 30, rest: Some(Box::default()), ..TaskStats::default() };
        *ground = Some(SourceMounts::default());
        say(&mut state, n(1), &finish);
        say(&mut state, n(1), &s::store(1));
        state
    }

    #[test]
    fn the_next_part_waits_for_its_device_and_is_not_begun_again_after_a_stop() {
        let mut state = with_part();
        assert_eq!(next(&state, &but(&[1])), None);
        assert_eq!(next(&state, &but(&[])), Some(s::source(1)));
        say(&mut state, n(1), &s::open_checkpoint(2, CheckpointKind::Incremental, &[1]));
        say(&mut state, n(1), &Command::AbandonCheckpoint { checkpoint: s::checkpoint(2) });
        assert_eq!(next(&state, &but(&[])), None);
    }

    #[test]
    fn a_device_that_has_taken_a_source_over_begins_no_part() {
        let mut state = with_part();
        state.sources.get_mut(&s::source(1)).unwrap().nodes = vec![n(2)];
        assert_eq!(next(&state, &but(&[])), None);
    }

    #[test]
    fn a_part_is_no_sudden_change() {
        assert_eq!(crate::retention::retention_policy::sudden(&with_part()), []);
    }
}
