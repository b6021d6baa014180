//! Sources that `source add`, `backup` and `try` name: adds them, and undoes that if no backup takes them.

use std::path::Path;

use zoneward_model::records::{Checkpoint, TaskState};
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::sources::{self, ChangedSource};
use zoneward_sectors::ids::SourceId;
use zoneward_zone::Zone;

use super::{notes, request};
use crate::cli::{GlobalArgs, SourceArgs};
use crate::commands::operate;

/// Error numbers for a path that is missing or unreadable, and for one that does not respond.
pub(crate) const UNREADABLE: [u16; 2] = [table::SOURCE_UNREADABLE.number, table::SOURCE_SILENT.number];

/// Makes a path a source, or changes the settings of one. A dry run changes only what [`put_back`] can undo.
pub(crate) fn remember(
    g: &GlobalArgs,
    zone: &mut Zone,
    path: &Path,
    a: &SourceArgs,
    dry_run: bool,
) -> Result<ChangedSource, Failure> {
    let request = request::add(zone, path, a, dry_run)?;
    operate(g, zone, |cx| sources::add(cx, request)).inspect(notes::report_path)
}

/// Undoes the changes to sources that no backup took: a dry run or a refused backup changes no setting. Reports the
/// changes to the other sources. `counts` selects the checkpoints that the command may have begun or resumed.
pub(crate) fn put_back(
    g: &GlobalArgs,
    zone: &mut Zone,
    changes: Vec<ChangedSource>,
    counts: impl Fn(&Checkpoint) -> bool,
) -> Result<(), Failure> {
    zone.refresh();
    for change in changes.into_iter().filter(ChangedSource::is_undoable) {
        if zone.state().checkpoints.values().any(|c| counts(c) && has_taken(c, change.source.id)) {
            notes::report_dropped(zone.state(), &change);
        } else {
            operate(g, zone, |cx| sources::undo(cx, change))?;
        }
    }
    Ok(())
}

/// Whether a checkpoint read a source, or deferred it until its node is back.
fn has_taken(c: &Checkpoint, source: SourceId) -> bool {
    let read = c.tasks.iter().any(|t| t.source == source && t.state != TaskState::Carried);
    read || c.refused.iter().any(|r| r.source == source && r.was_away())
}

#[cfg(test)]
mod tests {
    use zoneward_model::records::{CheckpointKind, CheckpointState, RefusedSource};
    use zoneward_sectors::ids::{CheckpointId, NodeId};

    use zoneward_base::message::Text;

    use super::*;

    #[test]
    fn a_source_that_waits_for_its_device_was_taken() {
        let id = SourceId([1; 16]);
        let refused = |code| Checkpoint {
            id: CheckpointId([1; 16]),
            seq: 1,
            kind: CheckpointKind::Incremental,
            state: CheckpointState::Abandoned,
            node: NodeId([1; 16]),
            started_ms: 0,
            finished_ms: None,
            tasks: Vec::new(),
            refused: vec![RefusedSource { source: id, code, why: Text::default() }],
            allow_empty: false,
            tags: Default::default(),
            forgotten: None,
            credit_ms: 0,
            stamped_ms: None,
            rewrite: None,
            interrupted: false,
            forgotten_sources: Default::default(),
            folds: Vec::new(),
            taken_ms: None,
        };
        assert!(has_taken(&refused(RefusedSource::AWAY), id) && has_taken(&refused(RefusedSource::NEXT), id));
        assert!(
            !has_taken(&refused(table::SOURCE_UNREADABLE.number), id)
                && !has_taken(&refused(RefusedSource::AWAY), SourceId([2; 16]))
        );
    }
}
