//! The driller makes the drills that schedules give to this node.

use std::sync::Arc;

use tracing::info;
use zoneward_backup::health::drill::{Chooser, drill, newest_of, record};
use zoneward_backup::repack::readers::Reader;
use zoneward_consensus::model::{Source, State};
use zoneward_zone::Authority;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::log::chain;

use super::Role;
use super::scheduler::calendar;
use crate::node::Node;

pub(super) const ROLE: Role = Role {
    name: "driller",
    width: 1,
    choose: |state, node, _| node.parts.as_ref().and_then(|_| next(state, node)).map(|_| Vec::new()),
    run: |node, _| step(node),
};

fn next<'s>(state: &'s State, node: &Node) -> Option<&'s Source> {
    state.policy.schedules.values().find(|s| s.drill.is_some())?;
    let mut here = node.last_heard();
    here.retain(|id, _| *id == node.id());
    state.sources.get(&calendar::due_drill(state, node.cluster.time().now_ms, &here)?)
}

fn step(node: &Arc<Node>) -> Result<bool, ZoneError> {
    let state = node.view();
    let Some((source, checkpoint)) = next(&state, node).and_then(|s| Some((s, newest_of(&state, s)?))) else {
        return Ok(false);
    };
    let mut zone = node.zone(None)?;
    let _reader = Reader::in_home(zone.home.dir());
    let finding = match drill(&zone, checkpoint, source, Chooser::Zone, Arc::default(), &node.stop) {
        // No further try mends these, and a drill that never runs must not look like one that passes.
        Err(e) if e.is_about_the_source() || e.needs_owner_key() => Err(chain(&e)),
        found => found?,
    };
    info!(source = %source.id, seq = checkpoint.seq, passed = finding.is_ok(), "drill ended");
    zone.propose(record(checkpoint, source, &finding))?;
    Ok(true)
}
