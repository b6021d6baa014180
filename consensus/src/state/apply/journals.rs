//! The records of journals, and the checkpoints that other devices make of them ([`crate::journals`]).

use std::collections::BTreeSet;

use zoneward_base::ids::{CheckpointId, CopyId, NodeId, SourceId, TargetId};

use super::checkpoints::{begin, carried};
use super::{Applied, Change, Refusal, Row, credentials_ok, leases, parallel};
use crate::continuous::{Base, FOLD};
use crate::journals::{self, Journal, Journals, RECORDS_MAX, RUNS_MAX, Searched};
use crate::model::{CheckpointKind, Rewrite, Task, TaskState};

pub fn change(c: &mut Change<'_>, change: &journals::Change) -> Applied {
    if !c.state.knows_journals() {
        return Err(Refusal::State("the zone"));
    }
    match change {
        journals::Change::Note { records, gone, searched } => note(c, records, gone, searched),
        journals::Change::Fold { checkpoint, sources } => fold(c, *checkpoint, sources),
        journals::Change::Take { checkpoint, source, end, layer, at_ms, log } => {
            leases::holds_pack(c, *checkpoint, *source)?;
            let found = c.state.bases(*source).into_iter().find(|found| found.2.id == end.base);
            let (mut layers, node) = found
                .map(|(_, task, base)| (task.layers.clone(), base.node))
                .ok_or(Refusal::Unknown("a checkpoint"))?;
            if c.state.layers.get(layer).is_none_or(|l| (l.checkpoint, l.source) != (*checkpoint, *source)) {
                return Err(Refusal::Unknown("the layer"));
            }
            let x = c.state.checkpoints.get_mut(checkpoint).filter(|x| x.is_running() && x.is_of_journals());
            let mut tasks = x.into_iter().flat_map(|x| &mut x.tasks);
            let task = tasks.find(|t| t.source == *source && t.state == TaskState::Running);
            let task = task.ok_or(Refusal::State("the task"))?;
            layers.push(*layer);
            task.layers = layers;
            task.base = Some(Box::new(Base { id: *checkpoint, node, read_ms: *at_ms, log: *log, taken: Some(*end) }));
            task.as_of_ms = (*at_ms).min(c.now).max(task.as_of_ms);
            c.rows.insert(Row::Checkpoint(*checkpoint));
            Ok(())
        }
    }
}

fn edit(c: &mut Change<'_>, change: impl FnOnce(&mut Journals)) {
    if let Some(zone) = c.state.zone.as_mut().filter(|zone| zone.feature_level >= journals::LEVEL) {
        change(&mut zone.journals);
        c.rows.insert(Row::Zone);
    }
}

fn note(c: &mut Change<'_>, records: &[(CopyId, Journal)], gone: &[CopyId], searched: &Searched) -> Applied {
    let state = &*c.state;
    let count = state.journals().filter(|(id, _)| !gone.contains(id)).count()
        + records.iter().filter(|(id, _)| state.journal(*id).is_none()).count();
    if count > RECORDS_MAX || records.iter().any(|(_, j)| j.runs.len() > RUNS_MAX || j.keys.len() > RUNS_MAX) {
        return Err(Refusal::Range("the number of journals"));
    }
    for (id, journal) in records {
        journal.keys.iter().try_for_each(|key| credentials_ok(key))?;
        let is_other = state.journal(*id).is_some_and(|known| known.node != journal.node);
        if is_other || journal.len > state.counted_len(*id, journal.node) {
            return Err(Refusal::Differs("the journal"));
        }
    }
    // A device of the zone may be away, and still write on.
    let is_anothers = |node: NodeId| node != c.node && state.takes_records_of(node);
    if gone.iter().filter_map(|id| state.journal(*id)).any(|journal| is_anothers(journal.node))
        || searched.iter().any(|(node, _)| state.takes_records_of(*node))
    {
        return Err(Refusal::State("the node"));
    }
    let targets: BTreeSet<TargetId> = state.targets.keys().copied().collect();
    edit(c, |journals| {
        journals.records.retain(|id, _| !gone.contains(id));
        for (id, journal) in records {
            let on = &journal.on & &targets;
            let damaged = &journal.damaged & &targets;
            journals.records.insert(*id, Journal { on, damaged, ..journal.clone() });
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

fn fold(c: &mut Change<'_>, id: CheckpointId, sources: &[SourceId]) -> Applied {
    let newest = c.state.sources.keys().filter(|id| sources.contains(id)).filter_map(|id| carried(c.state, *id));
    // The moments keep the place of their base among the readings, so that any later reading wins.
    let running = |mut task: Task| {
        task.side = Some(task.order());
        Task { state: TaskState::Running, ..task }
    };
    let tasks: Vec<Task> = newest.map(running).collect();
    if tasks.is_empty() || tasks.len() != sources.len() {
        return Err(Refusal::Unknown("a source"));
    }
    begin(c, id, CheckpointKind::Synthetic, tasks, false)?;
    if let Some(x) = c.state.checkpoints.get_mut(&id) {
        x.rewrite = Some(Rewrite { of_journals: true, ..Rewrite::default() });
        x.tags.insert(FOLD.to_owned());
    }
    parallel::separate(c)
}

/// Makes a checkpoint of journals an ordinary one, just before it is stored. A source that was read meanwhile keeps that.
pub(super) fn finish(c: &mut Change<'_>, id: CheckpointId) {
    let Some(mut x) = c.state.checkpoints.get(&id).filter(|x| x.is_of_journals()).cloned() else { return };
    x.tasks.retain(|task| carried(c.state, task.source).is_none_or(|newest| newest.order() <= task.order()));
    (x.kind, x.rewrite) = (CheckpointKind::Incremental, None);
    c.state.checkpoints.insert(id, x);
}

/// From now on, the journals of a device count only as far as their records go.
pub(super) fn end(c: &mut Change<'_>, node: NodeId) {
    edit(c, |journals| journals.ended.extend([node]));
}

/// The sender's wipe was taken back.
pub(super) fn resume(c: &mut Change<'_>) {
    let sender = c.node;
    edit(c, |journals| journals.ended.retain(|node| *node != sender));
}

pub(super) fn forget_target(c: &mut Change<'_>, target: TargetId) {
    edit(c, |journals| {
        for journal in journals.records.values_mut() {
            journal.on.remove(&target);
            journal.damaged.remove(&target);
        }
    });
}

/// Forgets the devices that have left and have read no base that is kept. None of their moments can count.
pub(super) fn expire(c: &mut Change<'_>) {
    let Some(known) = c.state.zone.as_ref().map(|zone| &zone.journals) else { return };
    let has_others =
        |writers: &BTreeSet<NodeId>| known.ended.iter().chain(known.searched.keys()).any(|id| !writers.contains(id));
    let mut writers: BTreeSet<NodeId> = c.state.nodes.keys().copied().collect();
    if has_others(&writers) {
        let bases = c.state.checkpoints.values().flat_map(|x| &x.tasks).filter_map(|task| task.base.as_ref());
        writers.extend(bases.map(|base| base.node));
    }
    if has_others(&writers) {
        edit(c, |journals| {
            journals.searched.retain(|node, _| writers.contains(node));
            journals.ended.retain(|node| writers.contains(node));
            journals.records.retain(|_, journal| writers.contains(&journal.node));
        });
    }
}
