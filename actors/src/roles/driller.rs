//! The driller makes the drills that schedules give to this node, and those that follow the backups of its databases.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use tracing::info;
use zoneward_backup::health::drill::{Chooser, drill, newest_of, record};
use zoneward_backup::health::unasked_drill::{self, Attempt};
use zoneward_backup::repack::readers::Reader;
use zoneward_consensus::model::{Checkpoint, Source, State};
use zoneward_zone::Authority;
use zoneward_zone::errors::{WorkloadError, ZoneError};
use zoneward_zone::log::chain;

use super::Role;
use super::scheduler::calendar;
use crate::node::Node;

pub(super) const ROLE: Role = Role {
    name: "driller",
    width: 1,
    choose: |state, node, _| {
        node.parts.as_ref()?;
        scheduled(state, node).or_else(|| unasked(state, node)).map(|_| Vec::new())
    },
    run: |node, _| step(node),
};

fn scheduled<'s>(state: &'s State, node: &Node) -> Option<(&'s Source, &'s Checkpoint)> {
    state.policy.schedules.values().find(|s| s.drill.is_some())?;
    let mut here = node.last_heard();
    here.retain(|id, _| *id == node.id());
    let source = state.sources.get(&calendar::due_drill(state, node.cluster.time().now_ms, &here)?)?;
    Some((source, newest_of(state, source)?))
}

fn unasked<'s>(state: &'s State, node: &Node) -> Option<(&'s Source, &'s Checkpoint)> {
    let due = unasked_drill::due(state, node.id()).next()?;
    let has_target = state.targets.keys().any(|id| node.reaches(*id)) || node.borrows(state, node.id());
    (!node.is_restrained() && has_target && !backs_up(state, node)).then_some(due)
}

fn backs_up(state: &State, node: &Node) -> bool {
    state.running_on(node.id()).next().is_some()
}

fn step(node: &Arc<Node>) -> Result<bool, ZoneError> {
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

fn drill_by_schedule(node: &Arc<Node>, checkpoint: &Checkpoint, source: &Source) -> Result<(), ZoneError> {
    let mut zone = node.zone(None)?;
    let _reader = Reader::in_home(zone.home.dir());
    let finding = match node.gated(|stop| drill(&zone, checkpoint, source, Chooser::Zone, Arc::default(), stop))? {
        // No further try mends these, and a drill that never runs must not look like one that passes.
        Err(e) if e.is_about_the_source() || e.needs_owner_key() => Err(chain(&e)),
        found => found?,
    };
    info!(source = %source.id, seq = checkpoint.seq, passed = finding.is_ok(), "drill ended");
    zone.propose(record(checkpoint, source, &finding))
}

fn drill_unasked(node: &Arc<Node>, checkpoint: &Checkpoint, source: &Source) -> Result<(), ZoneError> {
    let mut zone = node.zone(None)?;
    // It makes way only once, or frequent backups would let no drill end.
    let makes_way = !node.memory.is_drill_cut.load(Ordering::Relaxed);
    let halt = || {
        let state = node.view();
        let is_wanted = state.sources.get(&source.id).is_some_and(|now| unasked_drill::is_of(&state, now, node.id()));
        (node.stopping() || node.is_restrained() || !is_wanted || (makes_way && backs_up(&state, node)))
            .then_some(WorkloadError::Stopped)
    };
    let attempt = node.gated(|_| unasked_drill::attempt(&zone, checkpoint, source, halt))?;
    node.memory.is_drill_cut.store(matches!(attempt, Attempt::Stopped), Ordering::Relaxed);
    let command = attempt.record(checkpoint, source).ok_or(ZoneError::Interrupted)?;
    let passed = matches!(attempt, Attempt::Made(Ok(_)));
    info!(source = %source.id, seq = checkpoint.seq, passed, "drill ended");
    zone.propose(command)
}
