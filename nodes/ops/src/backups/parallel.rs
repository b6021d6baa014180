//! Follows a manual backup.
//!
//! Each source is read by one checkpoint at a time. So a loop begins each source as soon as no earlier checkpoint reads
//! it, follows a long backup from part to part, and ends when each source is stored or waits for its node. A checkpoint
//! that began before the command never counts as its result: it may have read the files too early.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use zoneward_backup::work::checkpoint::BackupRequest;
use zoneward_model::planning::backup_queue::{FitnessLookup, OFF_MS, WaitReason, hindrance, is_stalled};
use zoneward_model::planning::parallel::{CheckpointObstacle, openings};
use zoneward_model::records::{Checkpoint, CheckpointKind, Source, State, Task, TaskState};
use zoneward_sectors::ids::{CheckpointId, NodeId, SourceId};

use super::run::{BackupResult, StoredParts, begins_after, given_up, stuck};
use super::watch::{BackupWatch, TIMEOUT};
use super::{WaitingSources, all_accepted, removed, seen};
use crate::OpContext;
use crate::errors::Failure;
use crate::health::status::NodeStatus;

/// The checkpoint of each source that was begun after the command.
type BegunCheckpoints = BTreeMap<SourceId, CheckpointId>;

enum SourceStage<'a> {
    /// This checkpoint read it, or says why not.
    Took(CheckpointId),
    /// Its own checkpoint is being made.
    Reading(&'a Checkpoint),
    /// It waits for the end of an earlier checkpoint.
    Behind(&'a Checkpoint),
    /// It can be begun now.
    Free,
    /// Its node cannot read it now.
    Waits(Option<NodeId>, WaitReason),
}

/// Waits until each source was read, or waits for a node that cannot read it now. An earlier backup of another node may
/// take days. It is waited for only briefly, unless its source was `named`.
pub fn follow(
    cx: &OpContext,
    watch: &mut BackupWatch,
    request: &BackupRequest,
    named: bool,
) -> Result<BackupResult, Failure> {
    let mut begun = BegunCheckpoints::new();
    let started = Instant::now();
    let mut reported = BTreeSet::new();
    let mut status = watch.poll_patiently(cx)?;
    let mut parts = StoredParts::default();
    loop {
        begin_free(cx, &status, request, &mut begun)?;
        status = watch.poll(cx)?;
        let state = &*cx.state();
        follow_parts(state, &mut begun, &mut parts);
        let sources: Vec<&Source> = request.sources.iter().filter_map(|id| state.sources.get(id)).collect();
        if sources.is_empty() {
            return Err(removed());
        }
        let mut finished = BackupResult::default();
        let mut awaited = Vec::new();
        let mut has_free = false;
        for source in sources {
            let is_patient = named || state.can_read(cx.me(), source) || started.elapsed() < TIMEOUT;
            match stage_of(state, source, &begun, &seen(state, &status.reports, OFF_MS))? {
                SourceStage::Took(id) => {
                    finished.took.insert(source.id, id);
                }
                SourceStage::Reading(own) => awaited.push(own),
                SourceStage::Behind(earlier) if is_patient => {
                    if reported.insert(earlier.id) {
                        watch.say(&begins_after(state, earlier));
                    }
                    awaited.push(earlier);
                }
                SourceStage::Behind(_) => {
                    WaitingSources::add(
                        &mut finished.waiting,
                        state,
                        state.readers(source).next(),
                        WaitReason::Busy,
                        source,
                    );
                }
                SourceStage::Free => has_free = true,
                SourceStage::Waits(device, how) => {
                    // No checkpoint records the request for a source that an earlier one still reads.
                    let mut behind = None;
                    if !begun.contains_key(&source.id)
                        && let Some(earlier) = state.reading(source.id)
                        && !will_answer(state, earlier, request)
                    {
                        behind = Some(earlier.seq);
                    }
                    WaitingSources::add_behind(&mut finished.waiting, state, device, how, source, behind);
                }
            }
        }
        if has_free {
            watch.short_pause(cx)?;
            continue;
        }
        awaited.sort_by_key(|c| c.seq);
        awaited.dedup_by_key(|c| c.seq);
        let Some(first) = awaited.first() else {
            if begun.is_empty()
                && let Some(waiting) = finished.waiting.iter().find(|waiting| waiting.how == WaitReason::RollingBack)
            {
                return Err(crate::errors::convert::in_maintenance(waiting.how.text(&waiting.name)));
            }
            return Ok(BackupResult { parts, ..finished });
        };
        let ids: Vec<CheckpointId> = awaited.iter().map(|c| c.id).collect();
        let (waits, still) = watch.progress(state, &status, &ids);
        if still > TIMEOUT {
            if begun.is_empty() {
                return Err(stuck(first.seq, &waits));
            }
            return Ok(BackupResult { waits, parts, ..finished });
        }
        watch.pause_while_running(cx, &ids)?;
    }
}

/// The source's task, if this checkpoint has stored a part of it.
fn part_in(state: &State, checkpoint: CheckpointId, source: SourceId) -> Option<&Task> {
    let task = state.checkpoints.get(&checkpoint)?.content_of(source)?;
    if task.state == TaskState::Done && task.stats.is_part() { Some(task) } else { None }
}

/// Moves on from each stored part to the checkpoint that the leader has begun after it.
fn follow_parts(state: &State, begun: &mut BegunCheckpoints, parts: &mut StoredParts) {
    for (source, id) in begun {
        while let Some(part) = part_in(state, *id, *source) {
            let later = state.history().rev().take_while(|c| c.id != *id);
            let stored = later.filter(|c| c.reads().any(|read| read == *source)).last();
            let Some(next) = stored.or_else(|| state.reading(*source)) else { break };
            parts.checkpoints.push(*id);
            parts.figures.push((*source, part.stats.clone()));
            *id = next.id;
        }
    }
}

/// Begins checkpoints for the sources that have none yet, as far as nothing is in their way.
fn begin_free(
    cx: &OpContext,
    status: &NodeStatus,
    request: &BackupRequest,
    begun: &mut BegunCheckpoints,
) -> Result<(), Failure> {
    let rest: Vec<SourceId> = request.sources.iter().copied().filter(|id| !begun.contains_key(id)).collect();
    let state = cx.state();
    for opening in openings(&state, &rest, cx.me(), &seen(&state, &status.reports, OFF_MS)) {
        let checkpoint = CheckpointId::random();
        if all_accepted(cx, vec![opening.open(checkpoint, request.kind, request.allow_empty)])? {
            begun.extend(opening.sources.iter().map(|id| (*id, checkpoint)));
            all_accepted(cx, opening.commands(checkpoint))?;
        }
    }
    Ok(())
}

/// The stage of a source, given the checkpoints that this command has `begun`.
fn stage_of<'a>(
    state: &'a State,
    source: &Source,
    begun: &BegunCheckpoints,
    seen: FitnessLookup<'_>,
) -> Result<SourceStage<'a>, Failure> {
    let absent = hindrance(state, source, seen).map(|(device, how)| SourceStage::Waits(device, how));
    let Some(id) = begun.get(&source.id) else {
        return Ok(match state.obstacle(source.id) {
            Some(CheckpointObstacle::Running(earlier)) => match absent {
                Some(waits) if is_stalled(state, earlier, seen) => waits,
                _ => SourceStage::Behind(earlier),
            },
            Some(CheckpointObstacle::Maintenance(node)) => SourceStage::Waits(Some(node), WaitReason::RollingBack),
            None => SourceStage::Free,
        });
    };
    let own = state.checkpoints.get(id).ok_or_else(given_up)?;
    if !own.reads().any(|read| read == source.id) {
        // It was deferred. If its node is back by now, the leader begins it.
        return Ok(absent.unwrap_or(SourceStage::Waits(source.nodes.first().copied(), WaitReason::Off)));
    }
    if part_in(state, own.id, source.id).is_some() {
        return match absent {
            Some(waits) => Ok(waits),
            None => stage_after_part(state, source),
        };
    }
    if !own.is_running() {
        return if own.is_complete() { Ok(SourceStage::Took(own.id)) } else { Err(given_up()) };
    }
    if let Some(waits) = absent
        && is_stalled(state, own, seen)
    {
        return Ok(waits);
    }
    Ok(match packed_first(state, source, own) {
        Some(other) if begun.values().any(|id| *id == other.id) => SourceStage::Reading(other),
        Some(other) => SourceStage::Behind(other),
        None => SourceStage::Reading(own),
    })
}

/// The stage of a source that has a part stored, and no checkpoint for the next one yet.
fn stage_after_part<'a>(state: &'a State, source: &Source) -> Result<SourceStage<'a>, Failure> {
    if !state.awaits_part(source) {
        return Err(given_up());
    }
    if state.awaits_target(source) {
        return Ok(SourceStage::Waits(source.nodes.first().copied(), WaitReason::NoTarget));
    }
    Ok(match state.obstacle(source.id) {
        Some(CheckpointObstacle::Running(other)) => SourceStage::Behind(other),
        Some(CheckpointObstacle::Maintenance(node)) => SourceStage::Waits(Some(node), WaitReason::RollingBack),
        None => SourceStage::Free,
    })
}

/// The other checkpoint that keeps the source's node busy while `own` waits. A node has one packer.
fn packed_first<'a>(state: &'a State, source: &Source, own: &Checkpoint) -> Option<&'a Checkpoint> {
    let is_being_packed = |checkpoint: &Checkpoint| {
        state.leases.values().any(|lease| lease.packs(checkpoint.id) && state.can_read(lease.node, source))
    };
    if is_being_packed(own) || is_done(own) {
        return None;
    }
    state.running_all().into_iter().find(|other| !other.is_prune() && is_being_packed(other))
}

/// True if an earlier checkpoint will do all that is requested: it is of that kind, and has yet to read its first byte.
fn will_answer(state: &State, earlier: &Checkpoint, request: &BackupRequest) -> bool {
    let is_untouched = earlier.tasks.iter().all(|t| t.state != TaskState::Done)
        && !state.leases.values().any(|l| l.packs(earlier.id))
        && !state.sectors.of(earlier.id).any(|s| s.is_sealed());
    let is_of_kind = request.kind == earlier.kind || request.kind == CheckpointKind::Incremental;
    let allows_as_much = earlier.allow_empty || !request.allow_empty;
    is_untouched && is_of_kind && allows_as_much
}

fn is_done(checkpoint: &Checkpoint) -> bool {
    checkpoint.tasks.iter().all(|t| t.state != TaskState::Running)
}
