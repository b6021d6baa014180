//! A node writes its newest recovery points to journals, outside the log. If it dies, the others must find them.
//!
//! So the zone keeps a record of each journal ([`crate::sources::journals`]), and any node can compact journals into a
//! checkpoint. That checkpoint is synthetic while it runs, and must never replace a later reading of its source. The
//! records of a node that may still write are removed only by that node.

use std::collections::BTreeSet;

use zoneward_base::ids::{CheckpointId, CopyId, LayerId, NodeId, SourceId, TargetId};

use crate::commands::apply::checkpoints::{begin, carried};
use crate::commands::apply::{ApplyResult, Refusal, StateChange, StateRow, credentials_ok, leases, parallel};
use crate::records::{CheckpointKind, Rewrite, Task, TaskState};
use crate::sources::continuous::{FOLD, RecoveryPointBase, RunEnd, TimeSpan};
use crate::sources::journals::{self, JournalRecord, RECORDS_MAX, RUNS_MAX, SearchedTargets, ZoneJournals};

pub fn change(change: &mut StateChange<'_>, request: &journals::JournalChange) -> ApplyResult {
    match request {
        journals::JournalChange::Note { records, gone, searched } => note(change, records, gone, searched),
        journals::JournalChange::Fold { checkpoint, sources } => fold(change, *checkpoint, sources),
        journals::JournalChange::Take { checkpoint, source, end, layer, at_ms, log } => {
            take(change, *checkpoint, *source, *end, *layer, *at_ms, *log)
        }
    }
}

/// Makes a recovery point the source's content in a checkpoint of journals: its base's chain, plus one layer.
fn take(
    change: &mut StateChange<'_>,
    id: CheckpointId,
    source: SourceId,
    end: RunEnd,
    layer: LayerId,
    at_ms: u64,
    log: Option<TimeSpan>,
) -> ApplyResult {
    leases::holds_pack(change, id, source)?;
    let found = change.state.bases(source).into_iter().find(|(_, _, base)| base.id == end.base);
    let (_, base_task, base) = found.ok_or(Refusal::Unknown("a checkpoint"))?;
    let mut layers = base_task.layers.clone();
    let record = change.state.layers.get(&layer).ok_or(Refusal::Unknown("the layer"))?;
    if record.checkpoint != id || record.source != source {
        return Err(Refusal::Unknown("the layer"));
    }
    let checkpoint = change.state.checkpoints.get_mut(&id).ok_or(Refusal::State("the task"))?;
    if !checkpoint.is_running() || !checkpoint.is_of_journals() {
        return Err(Refusal::State("the task"));
    }
    let task = checkpoint.tasks.iter_mut().find(|task| task.source == source && task.state == TaskState::Running);
    let task = task.ok_or(Refusal::State("the task"))?;
    layers.push(layer);
    task.layers = layers;
    task.base = Some(Box::new(RecoveryPointBase { id, node: base.node, read_ms: at_ms, log, taken: Some(end) }));
    task.as_of_ms = at_ms.min(change.now).max(task.as_of_ms);
    change.rows.insert(StateRow::Checkpoint(id));
    Ok(())
}

fn edit(change: &mut StateChange<'_>, update: impl FnOnce(&mut ZoneJournals)) {
    if let Some(zone) = &mut change.state.zone {
        update(&mut zone.journals);
        change.rows.insert(StateRow::Zone);
    }
}

fn note(
    change: &mut StateChange<'_>,
    records: &[(CopyId, JournalRecord)],
    gone: &[CopyId],
    searched: &SearchedTargets,
) -> ApplyResult {
    let state = &*change.state;
    let kept = state.journals().filter(|(id, _)| !gone.contains(id)).count();
    let added = records.iter().filter(|(id, _)| state.journal(*id).is_none()).count();
    let has_too_many_runs = records.iter().any(|(_, journal)| journal.runs.len().max(journal.keys.len()) > RUNS_MAX);
    if kept + added > RECORDS_MAX || has_too_many_runs {
        return Err(Refusal::Range("the number of journals"));
    }
    for (id, journal) in records {
        for key in &journal.keys {
            credentials_ok(key)?;
        }
        let has_other_writer = state.journal(*id).is_some_and(|known| known.node != journal.node);
        if has_other_writer || journal.len > state.counted_len(*id, journal.node) {
            return Err(Refusal::Differs("the journal"));
        }
    }
    // A node of the zone may be offline and still writing.
    for journal in gone.iter().filter_map(|id| state.journal(*id)) {
        if journal.node != change.node && state.takes_records_of(journal.node) {
            return Err(Refusal::State("the node"));
        }
    }
    if searched.iter().any(|(writer, _)| state.takes_records_of(*writer)) {
        return Err(Refusal::State("the node"));
    }
    let targets: BTreeSet<TargetId> = state.targets.keys().copied().collect();
    edit(change, |journals| {
        journals.records.retain(|id, _| !gone.contains(id));
        for (id, journal) in records {
            let on = &journal.on & &targets;
            let damaged = &journal.damaged & &targets;
            journals.records.insert(*id, JournalRecord { on, damaged, ..journal.clone() });
        }
        for (writer, seen) in searched {
            if targets.is_subset(seen) {
                journals.searched.remove(writer);
                journals.ended.insert(*writer);
            } else {
                journals.searched.insert(*writer, seen & &targets);
            }
        }
    });
    Ok(())
}

/// Begins a checkpoint that compacts the journals of these sources.
fn fold(change: &mut StateChange<'_>, id: CheckpointId, sources: &[SourceId]) -> ApplyResult {
    let mut tasks = Vec::new();
    for source in change.state.sources.keys().filter(|source| sources.contains(source)) {
        let Some(mut task) = carried(change.state, *source) else { continue };
        // Recovery points keep their base's position among the readings, so any later reading wins.
        task.side = Some(task.order());
        task.state = TaskState::Running;
        tasks.push(task);
    }
    if tasks.is_empty() || tasks.len() != sources.len() {
        return Err(Refusal::Unknown("a source"));
    }
    begin(change, id, CheckpointKind::Synthetic, tasks, false)?;
    if let Some(checkpoint) = change.state.checkpoints.get_mut(&id) {
        checkpoint.rewrite = Some(Rewrite { of_journals: true, ..Rewrite::default() });
        checkpoint.tags.insert(FOLD.to_owned());
    }
    parallel::separate(change)
}

/// Makes a checkpoint of journals an ordinary one, just before it is stored. A source that was read meanwhile keeps
/// that reading.
pub(crate) fn finish(change: &mut StateChange<'_>, id: CheckpointId) {
    let Some(checkpoint) = change.state.checkpoints.get(&id) else { return };
    if !checkpoint.is_of_journals() {
        return;
    }
    let mut checkpoint = checkpoint.clone();
    let is_outdated =
        |task: &Task| change.state.newest_task(task.source).is_some_and(|newest| newest.order() > task.order());
    checkpoint.tasks.retain(|task| !is_outdated(task));
    checkpoint.kind = CheckpointKind::Incremental;
    checkpoint.rewrite = None;
    change.state.checkpoints.insert(id, checkpoint);
}

/// From now on, the journals of a node count only as far as their records go.
pub(crate) fn end(change: &mut StateChange<'_>, node: NodeId) {
    edit(change, |journals| journals.ended.extend([node]));
}

/// Lets the sender's journals count again, because its wipe was cancelled.
pub(crate) fn resume(change: &mut StateChange<'_>) {
    let sender = change.node;
    edit(change, |journals| journals.ended.retain(|node| *node != sender));
}

pub(crate) fn forget_target(change: &mut StateChange<'_>, target: TargetId) {
    edit(change, |journals| {
        for journal in journals.records.values_mut() {
            journal.on.remove(&target);
            journal.damaged.remove(&target);
        }
    });
}

/// Forgets the nodes that have left and have read no base that is kept. None of their recovery points can count.
pub(crate) fn expire(change: &mut StateChange<'_>) {
    let Some(known) = change.state.zone.as_ref().map(|zone| &zone.journals) else { return };
    let names_others =
        |writers: &BTreeSet<NodeId>| known.ended.iter().chain(known.searched.keys()).any(|id| !writers.contains(id));
    let mut writers: BTreeSet<NodeId> = change.state.nodes.keys().copied().collect();
    if names_others(&writers) {
        let tasks = change.state.checkpoints.values().flat_map(|checkpoint| &checkpoint.tasks);
        writers.extend(tasks.filter_map(|task| task.base.as_ref()).map(|base| base.node));
    }
    if names_others(&writers) {
        edit(change, |journals| {
            journals.searched.retain(|node, _| writers.contains(node));
            journals.ended.retain(|node| writers.contains(node));
            journals.records.retain(|_, journal| writers.contains(&journal.node));
        });
    }
}
