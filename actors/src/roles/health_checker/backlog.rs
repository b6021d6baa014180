//! Measures the *backlog* of a source whose backup is overdue: how much new data has no backup yet.
//!
//! An old backup of a folder that never changes is harmless, but users should be notified of the other kind. So one
//! node scans the folder's names and times, and compares them with the last catalog. The result goes into the node's
//! report, and not into the state.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use serde::{Deserialize, Serialize};
use zoneward_model::records::{Checkpoint, CheckpointKind, Source, State, TaskState};
use zoneward_sectors::ids::{NodeId, SourceId};
use zoneward_sources::survey::{CompareMode, SurveyBase};
use zoneward_sources::{Pass, PassPurpose, ReadingDevice};
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::clock::now_ms;
use zoneward_zone::{Authority, Zone};

use crate::node::RunningNode;

/// A backup older than this is overdue, ms.
pub const OVERDUE_MS: u64 = 24 * 3_600_000;
/// The pause between two scans of an overdue source, ms. A scan reads all its names.
const EVERY_MS: u64 = 6 * 3_600_000;
/// A backlog of this many bytes is worth reporting.
pub const MUCH_LEN: u64 = 1 << 30;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceBacklog {
    pub source: SourceId,
    /// Bytes of new and changed files. `None` if the source could not be scanned.
    pub bytes: Option<u64>,
    /// New and changed files.
    pub files: u64,
    pub at_ms: u64,
}

/// When a complete checkpoint last read a source. Without one, when the source was added.
pub fn backed_up_ms(state: &State, source: &Source) -> u64 {
    last_backup_ms(state, source).unwrap_or(source.added_ms)
}

pub fn last_backup_ms(state: &State, source: &Source) -> Option<u64> {
    state.latest_ms(0, |c| {
        let task = c.task(source.id)?;
        let is_backed_up = c.is_complete() && task.state == TaskState::Done && task.stats.is_whole();
        if is_backed_up { Some(task.as_of_ms) } else { None }
    })
}

/// The source that this node should scan next: an overdue folder of its own, without a recent measurement in `known`.
pub fn next(state: &State, me: NodeId, leads: bool, known: &[SourceBacklog], now_ms: u64) -> Option<SourceId> {
    // While this node takes part in a checkpoint, its disks are busy enough.
    if state.running_all().into_iter().any(|checkpoint| has_part_in(state, me, checkpoint)) {
        return None;
    }
    for source in state.sources.values() {
        // The leader scans sources that all nodes can read.
        let is_mine = match source.nodes.first() {
            Some(first) => *first == me,
            None => leads,
        };
        if !state.is_folder(source) || !is_mine {
            continue;
        }
        let measured = known.iter().find(|backlog| backlog.source == source.id);
        let is_stale = measured.is_none_or(|backlog| now_ms.saturating_sub(backlog.at_ms) > EVERY_MS);
        if is_stale && now_ms.saturating_sub(backed_up_ms(state, source)) > OVERDUE_MS {
            return Some(source.id);
        }
    }
    None
}

/// True if this node can read a source that the checkpoint still waits for.
fn has_part_in(state: &State, me: NodeId, checkpoint: &Checkpoint) -> bool {
    let open = checkpoint.tasks.iter().filter(|task| task.state == TaskState::Running);
    open.filter_map(|task| state.sources.get(&task.source)).any(|source| state.can_read(me, source))
}

/// Counts the changes in a source since its last backup. Reads names and times, no content.
pub fn look(node: &Arc<RunningNode>, id: SourceId, stop: &Arc<AtomicBool>) -> Result<Option<SourceBacklog>, ZoneError> {
    let zone: Zone = node.zone(None)?;
    let state = node.view();
    let Some(source) = state.sources.get(&id) else { return Ok(None) };
    let unknown = || Ok(Some(SourceBacklog { source: id, bytes: None, files: 0, at_ms: now_ms() }));
    let source = &match zoneward_sources::admit(ReadingDevice::of(&zone), source) {
        Err(ZoneError::PathNotAllowed { .. } | ZoneError::WasWriteOnly { .. }) => return unknown(),
        admitted => admitted?,
    };
    let opener = zone.opener();
    // No comparison is possible if only the owner can read the catalog and this node has not cached it.
    if !zone.catalogs(&opener).are_open(&state.base_chain(id, CheckpointKind::Incremental)) {
        return unknown();
    }
    let entries = zone.catalogs(&opener).entries(&state.base_chain(id, CheckpointKind::Incremental))?;
    let base = SurveyBase::for_comparison(entries, CompareMode::Changes);
    let pass =
        Pass { zone: &zone, purpose: PassPurpose::Backlog, allow_empty: true, stop, followed: &Default::default() };
    let counts = zoneward_sources::prepare(pass, source)?.survey(base, node.threads_now(), stop)?.scanned.counts;
    let bytes = Some(counts.changed_bytes);
    let files = counts.new + counts.changed;
    Ok(Some(SourceBacklog { source: id, bytes, files, at_ms: now_ms() }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    fn source(i: u8, nodes: &[u8]) -> Source {
        Source {
            added_ms: 1000,
            ..Source::new(
                SourceId([i; 16]),
                format!("/{i}").into_bytes(),
                nodes.iter().map(|n| NodeId([*n; 16])).collect(),
            )
        }
    }

    #[test]
    fn each_overdue_source_is_looked_at_by_one_node_and_not_too_often() {
        let sources: BTreeMap<_, _> = [source(1, &[]), source(2, &[2])].into_iter().map(|s| (s.id, s)).collect();
        let state = State { sources, ..State::default() };
        let (one, two) = (NodeId([1; 16]), NodeId([2; 16]));
        let now = 1000 + OVERDUE_MS;
        assert_eq!(next(&state, one, true, &[], now), None, "not a moment too early");
        let now = now + 1;
        assert_eq!(next(&state, one, true, &[], now), Some(SourceId([1; 16])));
        assert_eq!(next(&state, one, false, &[], now), None);
        assert_eq!(next(&state, two, false, &[], now), Some(SourceId([2; 16])));
        let known = [SourceBacklog { source: SourceId([2; 16]), bytes: Some(0), files: 0, at_ms: now }];
        assert_eq!(next(&state, two, false, &known, now + EVERY_MS), None);
        assert_eq!(next(&state, two, false, &known, now + EVERY_MS + 1), Some(SourceId([2; 16])));
    }
}
