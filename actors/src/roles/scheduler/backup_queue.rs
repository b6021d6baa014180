//! Keeps a node that is offline, or has no target, from blocking the backups of all others.
//!
//! The leader ends a checkpoint that waits only for an absent node, if other nodes take part in it. The deferred
//! sources begin when their node is ready. The rules are in [`zoneward_model::planning::backup_queue`]; this file gives
//! them the facts and proposes their commands.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use zoneward_model::commands::Command;
use zoneward_model::planning::backup_queue::{self, FollowUpCheckpoint, NodeReadiness, OFF_MS};
use zoneward_model::planning::parallel;
use zoneward_model::records::State;
use zoneward_sectors::ids::{CheckpointId, NodeId, SourceId};
use zoneward_zone::Authority;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::clock::now_ms;

use super::{calendar, heard, leads, try_propose, unrestored};
use crate::node::machine_load::MachineLoad;
use crate::node::{NodeReport, RunningNode};

/// The pause between two requests for the load of a reconnected node.
const RETURNED_EVERY: Duration = Duration::from_secs(5);

/// Whether a node can back up now, judged by the nodes' reports.
pub fn fit_of(state: &State, reports: &BTreeMap<NodeId, NodeReport>, id: NodeId, off_ms: u64) -> NodeReadiness {
    // The asking node's own report dates the round. A reader that was delayed since then must not consider all nodes
    // offline.
    let asked_ms = reports.values().map(|r| r.at_ms).filter(|at_ms| *at_ms <= now_ms()).max().unwrap_or(0);
    let Some(report) = reports.get(&id) else { return NodeReadiness::Off };
    if asked_ms.saturating_sub(report.at_ms) >= off_ms {
        return NodeReadiness::Off;
    }
    // A node that has just started has not tried its targets yet, and reports none as unreachable.
    let is_out_of_reach = |target| report.away.contains_key(&target) && !report.through.contains_key(&target);
    if state.usable_targets().all(|target| is_out_of_reach(target.id)) {
        NodeReadiness::NoTarget
    } else {
        NodeReadiness::Able
    }
}

/// Whether a node can back up now, judged by this leader's heartbeats. Makes no calls.
pub(super) fn fit(node: &RunningNode, state: &State, id: NodeId, off_ms: u64) -> NodeReadiness {
    let off = Duration::from_millis(off_ms);
    let led = node.leading(|l| l.look(true)).unwrap_or_default();
    // A new leader has not asked everybody yet.
    let has_asked_long_enough = id != node.id() && led > off;
    if has_asked_long_enough && node.cluster.silence(id).is_none_or(|silence| silence > off) {
        NodeReadiness::Off
    } else if state.reaches_none(id) && !node.borrows(state, id) {
        NodeReadiness::NoTarget
    } else {
        NodeReadiness::Able
    }
}

/// Those of these nodes that could back something up now.
pub(super) fn able(
    of: &BTreeMap<NodeId, MachineLoad>,
    seen: backup_queue::FitnessLookup<'_>,
) -> BTreeMap<NodeId, MachineLoad> {
    of.iter().filter(|(id, _)| seen(**id) == NodeReadiness::Able).map(|(id, a)| (*id, *a)).collect()
}

/// The commands that end the wait of the first running checkpoint that holds up other work.
fn let_go_any(node: &RunningNode, state: &State) -> Vec<Command> {
    for checkpoint in state.running_all() {
        let timeout_ms = backup_queue::timeout_ms(state, checkpoint);
        let commands = backup_queue::let_go(state, checkpoint, &|id| fit(node, state, id, timeout_ms));
        if !commands.is_empty() {
            return commands;
        }
    }
    Vec::new()
}

/// Whether there is something to do here. Makes no calls.
pub(super) fn is_due(node: &Arc<RunningNode>) -> bool {
    if !leads(node) {
        return false;
    }
    let state = node.view();
    let seen = |id| fit(node, &state, id, OFF_MS);
    if !let_go_any(node, &state).is_empty() {
        return true;
    }
    let state = unrestored::hide(node.cluster.home(), &state);
    if backup_queue::following(&state, &seen, false).is_some() {
        return true;
    }
    let has_device_returned = backup_queue::following(&state, &seen, true).is_some();
    has_device_returned && node.memory.returned_due(RETURNED_EVERY)
}

/// Makes the step that is due. Returns false if nothing changed.
pub(super) fn step(node: &Arc<RunningNode>) -> Result<bool, ZoneError> {
    if !leads(node) {
        return Ok(false);
    }
    let state = node.view();
    let commands = let_go_any(node, &state);
    if !commands.is_empty() {
        if found_target(node, &state, &commands) {
            return Ok(false);
        }
        return Ok(propose_all(commands, |c| node.propose(c))?.any_accepted);
    }
    let seen = |id| fit(node, &state, id, OFF_MS);
    let state = unrestored::hide(node.cluster.home(), &state);
    let next = backup_queue::following(&state, &seen, false);
    let Some(next) = next.or_else(|| returned(node, &state, &seen)) else { return Ok(false) };
    let FollowUpCheckpoint { sources, kind: checkpoint_kind, allow_empty } = next;
    let checkpoint = CheckpointId::random();
    try_propose(node, Command::OpenCheckpoint { checkpoint, checkpoint_kind, sources, allow_empty })
}

/// The postponed backup of reconnected nodes. No user waits for it, so the conditions of schedules apply.
fn returned(
    node: &Arc<RunningNode>,
    state: &State,
    seen: backup_queue::FitnessLookup<'_>,
) -> Option<FollowUpCheckpoint> {
    // The nodes are asked for their load only if a backup could follow.
    backup_queue::following(state, seen, true)?;
    let machine_load = heard(node);
    let fit = |id: NodeId| match machine_load.get(&id) {
        Some(a) if calendar::is_fit(&state.policy.conditions, a) => seen(id),
        _ => NodeReadiness::Off,
    };
    backup_queue::following(state, &fit, true)
}

/// True if these commands defer a node for lack of a target, and it now reports one. The leader learns of a new target
/// or a plugged-in disk some seconds later than the node.
fn found_target(node: &Arc<RunningNode>, state: &State, commands: &[Command]) -> bool {
    let sources = commands.iter().filter_map(|command| match command {
        Command::RefuseTask { refused, .. } => state.sources.get(&refused.source),
        _ => None,
    });
    let readers = sources.flat_map(|source| state.readers(source));
    let lacking: Vec<NodeId> = readers.filter(|id| fit(node, state, *id, OFF_MS) == NodeReadiness::NoTarget).collect();
    if lacking.is_empty() {
        return false;
    }
    let reports = node.reports();
    lacking.into_iter().any(|id| fit_of(state, &reports, id, OFF_MS) == NodeReadiness::Able)
}

/// Begins backups of these sources, the first node's with `command`. The others begin too, or are deferred. Returns
/// false if none began.
pub(super) fn begin(
    node: &Arc<RunningNode>,
    sources: Vec<SourceId>,
    command: impl FnOnce(CheckpointId, Vec<SourceId>) -> Command,
) -> Result<bool, ZoneError> {
    let state = node.view();
    let seen = |id| fit(node, &state, id, OFF_MS);
    let mut all = parallel::openings(&state, &sources, node.id(), &seen).into_iter();
    let Some(opening) = all.next() else { return Ok(false) };
    if opening.idle {
        // The checkpoint would be abandoned at once. Its sources stay due.
        return Ok(false);
    }
    let checkpoint = CheckpointId::random();
    if !try_propose(node, command(checkpoint, opening.sources.clone()))? {
        return Ok(false);
    }
    propose_all(opening.commands(checkpoint), |c| node.propose(c))?;
    if let Some(kind) = node.view().checkpoints.get(&checkpoint).map(|c| c.kind) {
        let others = all.map(|other| other.open(CheckpointId::random(), kind, false)).collect();
        propose_all(others, |c| node.propose(c))?;
    }
    Ok(true)
}

#[derive(Debug, Default)]
pub struct ProposalResults {
    pub any_accepted: bool,
    pub refusals: Vec<ZoneError>,
}

/// Proposes the commands in order. A refusal is no failure, because another node may have been faster. After one, no
/// checkpoint is abandoned: a reconnected node may have taken the refused task.
pub fn propose_all<T>(
    commands: Vec<Command>,
    mut propose: impl FnMut(Command) -> Result<T, ZoneError>,
) -> Result<ProposalResults, ZoneError> {
    let mut proposed = ProposalResults::default();
    for command in commands {
        if !proposed.refusals.is_empty() && matches!(command, Command::AbandonCheckpoint { .. }) {
            break;
        }
        match propose(command) {
            Ok(_) => proposed.any_accepted = true,
            // The refusal "another node holds the lease" arrives as an error of its own.
            Err(e) if e.is_refusal() || matches!(e, ZoneError::LeaseEnded) => proposed.refusals.push(e),
            Err(e) => return Err(e),
        }
    }
    Ok(proposed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(n: u8, at_ms: u64) -> (NodeId, NodeReport) {
        let said = serde_json::json!({
            "node": NodeId([n; 16]), "at_ms": at_ms, "version": "", "incarnation": 1, "started_ms": 0, "level": 3,
            "role": "follower", "term": 1, "applied": 1, "steps": [], "away": {},
        });
        (NodeId([n; 16]), serde_json::from_value(said).unwrap())
    }

    #[test]
    fn only_a_device_that_missed_the_round_is_off_however_late_the_reports_are_read() {
        // The third was last heard before this clock was set back.
        let reports = BTreeMap::from([report(1, OFF_MS), report(2, 0), report(3, u64::MAX)]);
        let is_off = |n| fit_of(&State::default(), &reports, NodeId([n; 16]), OFF_MS) == NodeReadiness::Off;
        assert_eq!([1, 2, 4].map(is_off), [false, true, true]);
    }
}
