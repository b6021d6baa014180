//! A backup that nobody has restored may be useless. A *drill* is a trial restore, and the driller records its result
//! in the state.
//!
//! It runs the drills that a schedule gives to this node, and the *automatic* ones that follow the backup of a
//! database. Drills need no lease, and stop when the gate defers work.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use tracing::info;
use zoneward_backup::health::automatic_drill::{self, DrillAttempt};
use zoneward_backup::health::drill::{DrillChooser, drill, newest_of, record};
use zoneward_backup::repack::readers::ReaderLock;
use zoneward_model::records::{Checkpoint, Source, State};
use zoneward_zone::Authority;
use zoneward_zone::errors::{WorkloadError, ZoneError};
use zoneward_zone::util::log::chain;

use super::scheduler::calendar;
use super::{ActorRole, without_lease};
use crate::node::RunningNode;

pub(super) const ROLE: ActorRole = ActorRole {
    name: "driller",
    width: 1,
    choose: |state, node, _| without_lease(is_due(state, node)),
    run: |node, _| step(node),
};

fn is_due(state: &State, node: &RunningNode) -> bool {
    node.parts.is_some() && (scheduled(state, node).is_some() || unasked(state, node).is_some())
}

fn scheduled<'s>(state: &'s State, node: &RunningNode) -> Option<(&'s Source, &'s Checkpoint)> {
    if state.policy.schedules.values().all(|schedule| schedule.drill.is_none()) {
        return None;
    }
    let mut here = node.last_heard();
    here.retain(|id, _| *id == node.id());
    let source = state.sources.get(&calendar::due_drill(state, node.cluster.time().now_ms, &here)?)?;
    Some((source, newest_of(state, source)?))
}

fn unasked<'s>(state: &'s State, node: &RunningNode) -> Option<(&'s Source, &'s Checkpoint)> {
    let due = automatic_drill::due(state, node.id()).next()?;
    let has_target = state.targets.keys().any(|id| node.reaches(*id)) || node.borrows(state, node.id());
    if node.is_restrained() || !has_target || backs_up(state, node) {
        return None;
    }
    Some(due)
}

fn backs_up(state: &State, node: &RunningNode) -> bool {
    state.running_on(node.id()).next().is_some()
}

fn step(node: &Arc<RunningNode>) -> Result<bool, ZoneError> {
    let state = node.view();
    if let Some((source, checkpoint)) = scheduled(&state, node) {
        drill_by_schedule(node, checkpoint, source)?;
    } else if let Some((source, checkpoint)) = unasked(&state, node) {
        drill_unasked(node, checkpoint, source)?;
    } else {
        return Ok(false);
    }
    Ok(true)
}

fn drill_by_schedule(node: &Arc<RunningNode>, checkpoint: &Checkpoint, source: &Source) -> Result<(), ZoneError> {
    let mut zone = node.zone(None)?;
    let _reader = ReaderLock::in_home(zone.home.dir());
    let finding = match node.gated(|stop| drill(&zone, checkpoint, source, DrillChooser::Zone, Arc::default(), stop))? {
        // No retry helps here. These count as a failed drill, because one that never runs must not look like one that
        // passes.
        Err(e) if e.is_about_the_source() || e.needs_owner_key() => Err(chain(&e)),
        found => found?,
    };
    info!(source = %source.id, seq = checkpoint.seq, passed = finding.is_ok(), "drill ended");
    zone.propose(record(checkpoint, source, &finding))
}

fn drill_unasked(node: &Arc<RunningNode>, checkpoint: &Checkpoint, source: &Source) -> Result<(), ZoneError> {
    let mut zone = node.zone(None)?;
    // A drill yields to a backup only once in a row, or frequent backups would starve drills.
    let makes_way = !node.memory.is_drill_cut.load(Ordering::Relaxed);
    let halt = || {
        let state = node.view();
        let is_wanted = state.sources.get(&source.id).is_some_and(|now| automatic_drill::is_of(&state, now, node.id()));
        let is_in_the_way = makes_way && backs_up(&state, node);
        if node.stopping() || node.is_restrained() || !is_wanted || is_in_the_way {
            Some(WorkloadError::Stopped)
        } else {
            None
        }
    };
    let attempt = node.gated(|_| automatic_drill::attempt(&zone, checkpoint, source, halt))?;
    node.memory.is_drill_cut.store(matches!(attempt, DrillAttempt::Stopped), Ordering::Relaxed);
    let command = attempt.record(checkpoint, source).ok_or(ZoneError::Interrupted)?;
    let passed = matches!(attempt, DrillAttempt::Made(Ok(_)));
    info!(source = %source.id, seq = checkpoint.seq, passed, "drill ended");
    zone.propose(command)
}
