//! A backup takes many commands, and may be interrupted after any of them. This module moves its checkpoint from
//! running to stored and published, or to abandoned.
//!
//! A checkpoint has a task for each source, and a task has a chain of catalog layers. While a lease holds a task, only
//! reports under that lease count. A source that is not read keeps its content of the checkpoint before. A checkpoint
//! is stored only when no task runs and no sector is open. The same command raises alarms and then collects garbage, in
//! that order, because an alarm may hold a checkpoint that would be deleted.

use std::collections::BTreeSet;

use zoneward_base::ids::{CheckpointId, LayerId, SectorId, SourceId};

use super::{ApplyResult, Refusal, StateChange, StateRow, leases, parallel};
use crate::commands::Command;
use crate::commands::apply::retention::{abandoned, rewrites};
use crate::limits::{WARNINGS_MAX, WHY_LEN_MAX};
use crate::planning::parallel::{CheckpointObstacle, RETRY_LEVEL};
use crate::planted::{Bug, planted};
use crate::records::{
    Checkpoint, CheckpointKind, CheckpointState, Head, Layer, RefusedSource, SectorState, SourceSkip, State, Task,
    TaskState,
};
use crate::retention::redundancy;

pub fn open(
    change: &mut StateChange<'_>,
    id: CheckpointId,
    kind: CheckpointKind,
    sources: &[SourceId],
    allow_empty: bool,
) -> ApplyResult {
    if kind == CheckpointKind::Synthetic {
        return Err(Refusal::Range("the checkpoint type"));
    }
    if sources.is_empty() || sources.iter().any(|s| !change.state.sources.contains_key(s)) {
        return Err(Refusal::Unknown("a source"));
    }
    let mut tasks = Vec::new();
    for source in change.state.sources.keys() {
        if sources.contains(source) {
            tasks.push(Task::new(*source, TaskState::Running, change.state.base_chain(*source, kind), change.now));
        } else if !change.state.is_parallel()
            && let Some(task) = carried(change.state, *source)
        {
            tasks.push(task);
        }
    }
    begin(change, id, kind, tasks, allow_empty)?;
    parallel::no_longer_deferred(change, sources);
    if let Some(zone) = &mut change.state.zone {
        zone.parts_due.retain(|source, _| !sources.contains(source) && change.state.sources.contains_key(source));
    }
    Ok(())
}

/// The newest content of a source, for another checkpoint to take over.
pub(crate) fn carried(state: &State, source: SourceId) -> Option<Task> {
    state.newest_task(source).map(Task::carried)
}

pub(super) fn next_seq(state: &State) -> Result<u64, Refusal> {
    state.next_seq.checked_add(1).ok_or(Refusal::Range("the checkpoint's number"))
}

/// Why a checkpoint with these tasks cannot begin.
fn obstacle<'a>(state: &'a State, kind: CheckpointKind, tasks: &[Task]) -> Option<CheckpointObstacle<'a>> {
    if kind != CheckpointKind::Synthetic {
        return tasks.iter().filter(|t| t.state == TaskState::Running).find_map(|t| state.obstacle(t.source));
    }
    let running = if state.is_parallel() { state.rewriting() } else { state.running() };
    if let Some(running) = running {
        return Some(CheckpointObstacle::Running(running));
    }
    // A rollback reads sectors that a prune would delete.
    state.in_maintenance().next().map(|(node, _)| CheckpointObstacle::Maintenance(node))
}

pub(super) fn begin(
    change: &mut StateChange<'_>,
    id: CheckpointId,
    kind: CheckpointKind,
    tasks: Vec<Task>,
    allow_empty: bool,
) -> ApplyResult {
    if change.state.checkpoints.contains_key(&id) {
        return Err(Refusal::Exists("the checkpoint"));
    }
    match obstacle(change.state, kind, &tasks) {
        Some(CheckpointObstacle::Running(_)) => return Err(Refusal::State("another checkpoint that is still running")),
        Some(CheckpointObstacle::Maintenance(_)) => return Err(Refusal::Maintenance),
        None => {}
    }
    let seq = next_seq(change.state)?;
    let checkpoint = Checkpoint {
        id,
        seq,
        kind,
        state: CheckpointState::Running,
        node: change.node,
        started_ms: change.now,
        finished_ms: None,
        tasks,
        refused: Vec::new(),
        allow_empty,
        tags: BTreeSet::new(),
        forgotten: None,
        forgotten_sources: BTreeSet::new(),
        credit_ms: change.state.credit_ms(),
        stamped_ms: None,
        rewrite: None,
        interrupted: false,
        folds: Vec::new(),
        taken_ms: None,
    };
    change.state.next_seq = seq;
    change.state.checkpoints.insert(id, checkpoint);
    change.rows.insert(StateRow::Checkpoint(id));
    change.rows.insert(StateRow::Zone);
    Ok(())
}

/// Abandons a checkpoint's unsealed sectors.
fn give_up_open(change: &mut StateChange<'_>, id: CheckpointId) {
    let of_checkpoint = change.state.sectors.unsettled().filter(|sector| sector.checkpoint == id);
    let open: Vec<SectorId> = of_checkpoint.filter(|sector| !sector.is_sealed()).map(|sector| sector.id).collect();
    for sector in open {
        super::sectors::give_up(change, sector);
    }
}

pub fn resume(change: &mut StateChange<'_>, id: CheckpointId) -> ApplyResult {
    let checkpoint = change.state.checkpoints.get_mut(&id).ok_or(Refusal::Unknown("the checkpoint"))?;
    if checkpoint.state != CheckpointState::Running {
        return Err(Refusal::State("the checkpoint"));
    }
    for task in checkpoint.tasks.iter_mut().filter(|task| task.state == TaskState::Done) {
        // The source is read again, because the checkpoint now ends later and includes what changed since.
        task.state = TaskState::Running;
        task.base = None;
    }
    leases::end_all(change, |lease| lease.packs(id));
    drop_empty_layers(change, id, |_| true);
    give_up_open(change, id);
    change.rows.insert(StateRow::Checkpoint(id));
    Ok(())
}

/// Removes the checkpoint's layers that have no sealed part, for the sources that `is_meant` selects.
pub(super) fn drop_empty_layers(change: &mut StateChange<'_>, id: CheckpointId, is_meant: impl Fn(SourceId) -> bool) {
    let is_empty = |layer: &Layer| layer.parts.is_empty() || planted(Bug::SealedForgotten);
    let empty = remove_layers(change, id, |layer| is_empty(layer) && is_meant(layer.source));
    let Some(checkpoint) = change.state.checkpoints.get_mut(&id) else { return };
    for task in &mut checkpoint.tasks {
        // Changing a task copies its shared content, so look first.
        if task.layers.iter().any(|layer| empty.contains(layer)) {
            task.layers.retain(|layer| !empty.contains(layer));
        }
    }
}

/// Removes the records of some layers that a checkpoint has written, and returns their ids.
fn remove_layers(change: &mut StateChange<'_>, id: CheckpointId, is_meant: impl Fn(&Layer) -> bool) -> Vec<LayerId> {
    let removed: Vec<LayerId> =
        change.state.layers.of(id).filter(|layer| is_meant(layer)).map(|layer| layer.id).collect();
    for layer in &removed {
        change.state.layers.remove(layer);
        change.rows.insert(StateRow::Layer(*layer));
    }
    removed
}

/// Abandons a running checkpoint, with its layers and all of its sectors that no other checkpoint builds on.
pub fn abandon(change: &mut StateChange<'_>, id: CheckpointId) -> ApplyResult {
    let checkpoint = change.state.checkpoints.get_mut(&id).ok_or(Refusal::Unknown("the checkpoint"))?;
    if checkpoint.state != CheckpointState::Running {
        return Err(Refusal::State("the checkpoint"));
    }
    checkpoint.state = CheckpointState::Abandoned;
    checkpoint.finished_ms = Some(change.now);
    if let Some(rewrite) = &mut checkpoint.rewrite {
        rewrite.chains.clear();
    }
    checkpoint.folds.clear();
    leases::end_all(change, |lease| lease.packs(id));
    remove_layers(change, id, |_| true);
    if let Some(checkpoint) = change.state.checkpoints.get(&id) {
        let mut own_sectors = change.state.sectors_only_of(checkpoint);
        // A later checkpoint may have built on a sealed sector until a prune moved that content. Older heads still need
        // it.
        if let Some(newest) = change.state.newest()
            && newest.seq > checkpoint.seq
            && change.state.feature_level() >= redundancy::LEVEL
        {
            let seq = newest.seq;
            let is_sealed = |id: &SectorId| change.state.sectors.get(id).is_some_and(|sector| sector.is_sealed());
            let (sealed, open) = own_sectors.into_iter().partition(is_sealed);
            own_sectors = open;
            crate::commands::apply::retention::forget::release(change, sealed, seq);
        }
        for sector in own_sectors {
            super::sectors::give_up(change, sector);
        }
    }
    change.rows.insert(StateRow::Checkpoint(id));
    abandoned::expire(change);
    Ok(())
}

/// Refuses a report on a task unless both the checkpoint and the task are running.
fn check_task_runs(state: &State, id: CheckpointId, source: SourceId) -> ApplyResult {
    let checkpoint = state.checkpoints.get(&id).ok_or(Refusal::Unknown("the checkpoint"))?;
    let task = checkpoint.task(source).ok_or(Refusal::Unknown("the task"))?;
    if !checkpoint.is_running() || task.state != TaskState::Running {
        return Err(Refusal::State("the task"));
    }
    Ok(())
}

pub fn open_layer(
    change: &mut StateChange<'_>,
    layer: LayerId,
    id: CheckpointId,
    source: SourceId,
    full: bool,
) -> ApplyResult {
    if change.state.layers.contains_key(&layer) {
        return Err(Refusal::Exists("the layer"));
    }
    check_task_runs(change.state, id, source)?;
    leases::holds_pack(change, id, source)?;
    let checkpoint = change.state.checkpoints.get_mut(&id).ok_or(Refusal::Unknown("the checkpoint"))?;
    let task = checkpoint.tasks.iter_mut().find(|task| task.source == source).ok_or(Refusal::Unknown("the task"))?;
    // A layer of a synthetic checkpoint can belong to many chains. `Rebase` names them when the layers are complete.
    if checkpoint.rewrite.is_none() {
        // A full catalog needs no earlier layer. It lists the sectors that were already sealed for this checkpoint
        // again.
        if full {
            task.layers.clear();
        }
        task.layers.push(layer);
    }
    let record = Layer { id: layer, source, checkpoint: id, full, parts: Vec::new(), refs: Some(BTreeSet::new()) };
    change.state.layers.insert(layer, record);
    change.rows.insert(StateRow::Checkpoint(id));
    change.rows.insert(StateRow::Layer(layer));
    Ok(())
}

pub fn finish_task(change: &mut StateChange<'_>, command: &Command) -> ApplyResult {
    let Command::FinishTask { checkpoint: id, source, stats, warnings, ground, entries } = command else {
        return Err(Refusal::Unknown("the command"));
    };
    check_task_runs(change.state, *id, *source)?;
    leases::holds_pack(change, *id, *source)?;
    let scanned_ms = scan_start_ms(change);
    let checkpoint = change.state.checkpoints.get_mut(id).ok_or(Refusal::Unknown("the checkpoint"))?;
    let task = checkpoint.tasks.iter_mut().find(|task| task.source == *source).ok_or(Refusal::Unknown("the task"))?;
    change.rows.insert(StateRow::Checkpoint(*id));
    let is_synthetic = checkpoint.rewrite.is_some();
    // A recovery point taken from a journal is a reading, and has its own time.
    let is_moment = is_synthetic && task.base.as_ref().is_some_and(|base| base.id == *id);
    if is_synthetic && !is_moment {
        // No source was read, so its figures stay as they were.
        task.state = TaskState::Carried;
        return Ok(());
    }
    task.state = TaskState::Done;
    task.forgotten = None;
    let taken_ms = change.state.sources.get(source).and_then(|record| record.taken_ms);
    if !is_moment {
        task.as_of_ms = taken_ms.or(scanned_ms).unwrap_or(checkpoint.started_ms);
    }
    task.stats = stats.clone();
    task.warnings = warnings.iter().take(WARNINGS_MAX).cloned().collect();
    let as_of_ms = task.as_of_ms;
    // An imported backup gives the checkpoint its date, unless other sources are read beside it.
    let is_import = taken_ms.is_some() && checkpoint.reads().count() == 1;
    checkpoint.taken_ms = if is_import { taken_ms } else { None };
    if let Some(record) = change.state.sources.get_mut(source) {
        if stats.is_fed && record.fed_ms.is_some() {
            record.fed_ms = Some(as_of_ms);
        }
        if let Some(ground) = ground {
            record.grounds.retain(|node, _| change.state.nodes.contains_key(node));
            record.grounds.insert(change.node, ground.clone().limited());
        }
        record.last_entries = *entries;
        change.rows.insert(StateRow::Source(*source));
    }
    Ok(())
}

/// The start of the sender's lease, in a zone with parallel checkpoints. Each holder scans the whole source again,
/// which may be days after the checkpoint began.
fn scan_start_ms(change: &StateChange<'_>) -> Option<u64> {
    if !change.state.is_parallel() {
        return None;
    }
    let epoch = change.lease?;
    Some(change.state.leases.get(&epoch)?.since_ms)
}

/// Makes a checkpoint the newest one that can be restored.
pub fn store(change: &mut StateChange<'_>, id: CheckpointId) -> ApplyResult {
    let checkpoint = change.state.checkpoints.get(&id).ok_or(Refusal::Unknown("the checkpoint"))?;
    if checkpoint.state != CheckpointState::Running || checkpoint.tasks.iter().any(|t| t.state == TaskState::Running) {
        return Err(Refusal::State("the checkpoint"));
    }
    if change.state.sectors.unsettled().any(|s| s.checkpoint == id && s.state == SectorState::Open) {
        return Err(Refusal::State("a sector of the checkpoint"));
    }
    let checks_copies = change.state.feature_level() >= redundancy::LEVEL;
    if checks_copies && !redundancy::missing_copies(change.state, checkpoint).is_empty() {
        return Err(Refusal::State("a sector of the checkpoint"));
    }
    if change.state.feature_level() >= RETRY_LEVEL && change.state.awaits_retry(checkpoint) {
        return Err(Refusal::State("the checkpoint"));
    }
    if change.state.is_parallel() {
        crate::commands::apply::sources::journals::finish(change, id);
        parallel::take_over(change, id)?;
    }
    drop_empty_layers(change, id, |_| true);
    rewrites::replace_chains(change, id);
    let earlier_tasks = change.state.newest().map(|newest| newest.tasks.clone()).unwrap_or_default();
    if let Some(checkpoint) = change.state.checkpoints.get_mut(&id) {
        checkpoint.tasks.shrink_to_fit();
        for task in &mut checkpoint.tasks {
            if task.state == TaskState::Done
                && task.stats.is_part()
                && let Some(zone) = &mut change.state.zone
            {
                zone.parts_due.insert(task.source, id);
                change.rows.insert(StateRow::Zone);
            }
            if let Some(earlier) = earlier_tasks.iter().find(|earlier| earlier.source == task.source) {
                task.share_with(earlier);
            }
        }
        checkpoint.state = CheckpointState::Stored;
        checkpoint.finished_ms = Some(change.now);
    }
    change.rows.insert(StateRow::Checkpoint(id));
    crate::commands::apply::retention::alarms::judge(change, id);
    crate::commands::apply::retention::forget::collect(change, id);
    Ok(())
}

/// Checks whether a task may be refused or passed on. Only the holder of its work may ask for that.
fn check_refusal(change: &StateChange<'_>, id: CheckpointId, refused: &RefusedSource) -> ApplyResult {
    check_task_runs(change.state, id, refused.source)?;
    if refused.why.english().len() > WHY_LEN_MAX {
        return Err(Refusal::Range("the reason"));
    }
    leases::holds_pack(change, id, refused.source)
}

/// Records that the sender cannot read the source, so that another node tries. Layers that are sealed for it stay.
pub fn pass_task(change: &mut StateChange<'_>, id: CheckpointId, refused: &RefusedSource) -> ApplyResult {
    check_refusal(change, id, refused)?;
    if !change.state.nodes.contains_key(&change.node) {
        return Err(Refusal::Unknown("the node"));
    }
    if let Some(checkpoint) = change.state.checkpoints.get_mut(&id)
        && let Some(task) = checkpoint.tasks.iter_mut().find(|task| task.source == refused.source)
    {
        task.passed.insert(change.node, SourceSkip { at_ms: change.now, why: refused.why.clone() });
        change.rows.insert(StateRow::Checkpoint(id));
    }
    Ok(())
}

/// Skips one source of a checkpoint. The source keeps its content from the previous one.
pub fn refuse_task(change: &mut StateChange<'_>, id: CheckpointId, refused: &RefusedSource) -> ApplyResult {
    check_refusal(change, id, refused)?;
    let mut before = if change.state.is_parallel() { None } else { carried(change.state, refused.source) };
    if let Some(old) = &mut before {
        old.passed.clear();
    }
    // No chain includes the source's sealed layers any more. Their sectors are deleted when this checkpoint is pruned.
    remove_layers(change, id, |layer| layer.source == refused.source);
    if let Some(checkpoint) = change.state.checkpoints.get_mut(&id) {
        checkpoint.tasks.retain(|task| task.source != refused.source);
        checkpoint.tasks.extend(before);
        checkpoint.folds.retain(|fold| fold.source != refused.source);
        checkpoint.tasks.sort_by_key(|task| task.source);
        checkpoint.refused.push(refused.clone());
    }
    change.rows.insert(StateRow::Checkpoint(id));
    Ok(())
}

pub fn finish(change: &mut StateChange<'_>, id: CheckpointId) -> ApplyResult {
    let checkpoint = change.state.checkpoints.get_mut(&id).ok_or(Refusal::Unknown("the checkpoint"))?;
    if checkpoint.state != CheckpointState::Stored {
        return Err(Refusal::State("the checkpoint"));
    }
    checkpoint.state = CheckpointState::Published;
    crate::commands::apply::retention::forget::collect_systems(change, id);
    change.rows.insert(StateRow::Checkpoint(id));
    Ok(())
}

pub fn publish_head(change: &mut StateChange<'_>, command: &Command) -> ApplyResult {
    let Command::PublishHead { n, payload, payload_hash, sector, checkpoint } = command else {
        return Err(Refusal::Unknown("the command"));
    };
    // The number may jump, if a state directory was lost that had written heads since.
    let last_n = change.state.head.as_ref().map_or(0, |head| head.n);
    if *n <= last_n {
        return Err(Refusal::Range("the head record's number"));
    }
    let record = change.state.sectors.get(sector).ok_or(Refusal::Unknown("the zone metadata sector"))?;
    if !record.system || !record.is_sealed() {
        return Err(Refusal::State("the zone metadata sector"));
    }
    if record.checkpoint != *checkpoint {
        return Err(Refusal::Differs("the checkpoint of the zone metadata sector"));
    }
    let handovers = change.state.head.take().map(|head| head.handovers).unwrap_or_default();
    change.state.head = Some(Head {
        n: *n,
        payload: payload.clone(),
        payload_hash: *payload_hash,
        sector: *sector,
        checkpoint: *checkpoint,
        time_ms: change.now,
        handovers,
    });
    change.rows.insert(StateRow::Head);
    Ok(())
}
