//! The leader sees to it that no device waits for another one. It switches the zone to checkpoints that run at once.
//! While an older node prevents that, it ends a checkpoint that only waits for an absent device as soon as other work
//! needs to start. Postponed sources start when their device is ready.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use zoneward_consensus::command::Command;
use zoneward_consensus::model::{Checkpoint, Standing, State, TaskState};
use zoneward_consensus::parallel;
use zoneward_consensus::turns::{self, Fit, Following, OFF_MS};
use zoneward_sectors::ids::{CheckpointId, NodeId, SourceId};
use zoneward_zone::Authority;
use zoneward_zone::clock::now_ms;
use zoneward_zone::errors::ZoneError;

use super::{began, calendar, heard, leads};
use crate::node::machine_load::MachineLoad;
use crate::node::{Node, NodeReport};

/// A device that is back is asked so often what it runs on.
const RETURNED_EVERY: Duration = Duration::from_secs(5);
/// A device that naps, or whose target is away for a moment, keeps what it stored for its checkpoint, unless somebody sits
/// and waits: their command sees to that.
const NAP: Duration = Duration::from_secs(600);

/// How a device does, by what the devices say of themselves.
pub fn fit_of(state: &State, reports: &BTreeMap<NodeId, NodeReport>, id: NodeId, off_ms: u64) -> Fit {
    // The asking node's own report dates the round. A reader that was held up since then must not take everybody for off.
    let asked_ms = reports.values().map(|r| r.at_ms).filter(|at_ms| *at_ms <= now_ms()).max().unwrap_or(0);
    match reports.get(&id).filter(|r| asked_ms.saturating_sub(r.at_ms) < off_ms) {
        None => Fit::Off,
        // One that has just begun has not looked at its targets yet, and names none as away.
        Some(r) if state.usable_targets().all(|t| r.away.contains_key(&t.id) && !r.through.contains_key(&t.id)) => {
            Fit::NoTarget
        }
        Some(_) => Fit::Able,
    }
}

/// How a device does, by what this leader hears of it anyway.
pub(super) fn fit(node: &Node, state: &State, id: NodeId, off_ms: u64) -> Fit {
    let off = Duration::from_millis(off_ms);
    let led = node.leading(|l| l.look(true)).unwrap_or_default();
    // A new leader has not asked everybody yet.
    let silent = id != node.id() && led > off && node.cluster.silence(id).is_none_or(|s| s > off);
    match (silent, state.reaches_none(id) && !node.borrows(state, id)) {
        (true, _) => Fit::Off,
        (false, true) => Fit::NoTarget,
        (false, false) => Fit::Able,
    }
}

/// Those of these devices that could back something up now.
pub(super) fn able(of: &BTreeMap<NodeId, MachineLoad>, seen: turns::Seen<'_>) -> BTreeMap<NodeId, MachineLoad> {
    of.iter().filter(|(id, _)| seen(**id) == Fit::Able).map(|(id, a)| (*id, *a)).collect()
}

/// True if all nodes are known to speak a level. Nobody waits for one that is given up.
fn all_speak(state: &State, reports: &BTreeMap<NodeId, NodeReport>, level: u32) -> bool {
    let level_of = |id| reports.get(&id).and_then(|r| r.current_level(state)).unwrap_or(state.feature_level());
    state.nodes.values().all(|n| n.standing == Standing::Faulty || level_of(n.id) >= level)
}

/// The command that lets devices back up at once, if a request for `wanted` needs that and all nodes can follow.
pub fn separation(
    state: &State,
    reports: &BTreeMap<NodeId, NodeReport>,
    wanted: &[SourceId],
    asker: NodeId,
) -> Option<Command> {
    let command = Command::SeparateBackups {};
    (all_speak(state, reports, command.level()) && parallel::is_needed(state, wanted, Some(asker))).then_some(command)
}

/// Like [`separation`], for what the leader would begin by itself.
fn own_separation(node: &Node, state: &State) -> Option<Command> {
    let command = Command::SeparateBackups {};
    let all_speak = || state.feature_level() >= command.level() || node.cluster.all_speak(command.level());
    let may_wait = state.nodes.len() > 1 || state.running().is_some_and(|c| state.is_minor(c) || c.is_prune());
    if state.is_parallel() || !may_wait || !all_speak() {
        return None;
    }
    let now_ms = node.cluster.time().now_ms;
    let dated = node.memory.dated(state, now_ms);
    let overdue = calendar::overdue(dated.as_ref().unwrap_or(state), now_ms, &node.last_heard());
    let wanted: Vec<SourceId> = overdue.into_iter().chain(turns::put_off(state).into_keys()).collect();
    // Retention waits for a running checkpoint too, and that of an absent device is in danger.
    let stalled = state.running().is_some_and(|c| turns::is_stalled(state, c, &|id| fit(node, state, id, OFF_MS)));
    parallel::is_needed(state, &wanted, stalled.then(|| node.id())).then_some(command)
}

/// The commands that end the wait of the first running checkpoint that holds up other work.
fn let_go_any(node: &Node, state: &State) -> Vec<Command> {
    state.running_all().into_iter().map(|c| let_go(node, state, c)).find(|all| !all.is_empty()).unwrap_or_default()
}

/// The commands that end a running checkpoint's wait, if other work waits for its end.
fn let_go(node: &Node, state: &State, c: &Checkpoint) -> Vec<Command> {
    let patience_ms = turns::patience_ms(state, c);
    let commands = turns::let_go(state, c, &|id| fit(node, state, id, patience_ms));
    if state.is_parallel() {
        return commands;
    }
    let stalled = node.memory.stalled((!commands.is_empty()).then_some(c.id));
    if commands.is_empty() {
        return commands;
    }
    // Others in the same checkpoint.
    let ends = commands.iter().any(|w| matches!(w, Command::AbandonCheckpoint { .. }));
    let open = c.tasks.iter().filter(|t| t.state == TaskState::Running).count();
    let refused = commands.iter().filter(|w| matches!(w, Command::RefuseTask { .. })).count();
    if !ends && open > refused {
        return commands;
    }
    // At most one open sector is lost if nothing was stored for it.
    if patience_ms >= turns::OFF_AT_WORK_MS && stalled < NAP {
        return Vec::new();
    }
    let now_ms = node.cluster.time().now_ms;
    let dated = node.memory.dated(state, now_ms);
    let nodes = able(&node.last_heard(), &|id| fit(node, state, id, OFF_MS));
    if is_wanted(state, dated.as_ref().unwrap_or(state), now_ms, &nodes) { commands } else { Vec::new() }
}

/// Whether one of these devices could read something now that was put off, or that a schedule would begin with. `dated`: the
/// state for the calendar.
pub(super) fn is_wanted(state: &State, dated: &State, now_ms: u64, nodes: &BTreeMap<NodeId, MachineLoad>) -> bool {
    let is_there = |id| if nodes.contains_key(&id) { Fit::Able } else { Fit::Off };
    // The backup of a device that was away begins under the conditions of schedules.
    let is_fit = |id| match nodes.get(&id) {
        Some(a) if calendar::is_fit(&state.policy.conditions, a) => Fit::Able,
        _ => Fit::Off,
    };
    turns::waits(state, &is_there, false)
        || turns::waits(state, &is_fit, true)
        || !calendar::overdue(dated, now_ms, nodes).is_empty()
}

/// Whether there is something to do here. Asks nobody.
pub(super) fn is_due(node: &Arc<Node>) -> bool {
    if !leads(node) {
        node.memory.stalled(None);
        return false;
    }
    let state = node.view();
    let seen = |id| fit(node, &state, id, OFF_MS);
    own_separation(node, &state).is_some()
        || !let_go_any(node, &state).is_empty()
        || turns::following(&state, &seen, false).is_some()
        || (turns::following(&state, &seen, true).is_some() && node.memory.returned_due(RETURNED_EVERY))
}

/// Does it. `false`: there is nothing.
pub(super) fn step(node: &Arc<Node>) -> Result<bool, ZoneError> {
    if !leads(node) {
        return Ok(false);
    }
    let state = node.view();
    if let Some(command) = own_separation(node, &state) {
        return began(node, command);
    }
    let commands = let_go_any(node, &state);
    if !commands.is_empty() {
        return Ok(!found_target(node, &state, &commands) && propose_all(commands, |c| node.propose(c))?.any_accepted);
    }
    let seen = |id| fit(node, &state, id, OFF_MS);
    let next = turns::following(&state, &seen, false);
    let Some(next) = next.or_else(|| returned(node, &state, &seen)) else { return Ok(false) };
    let Following { sources, kind: checkpoint_kind, allow_empty } = next;
    let checkpoint = CheckpointId::random();
    began(node, Command::OpenCheckpoint { checkpoint, checkpoint_kind, sources, allow_empty })
}

/// The postponed backup of devices that are back. No person waits for it, so the conditions of schedules apply.
fn returned(node: &Arc<Node>, state: &State, seen: turns::Seen<'_>) -> Option<Following> {
    turns::following(state, seen, true)?;
    let machine_load = heard(node);
    let fit = |id: NodeId| match machine_load.get(&id) {
        Some(a) if calendar::is_fit(&state.policy.conditions, a) => seen(id),
        _ => Fit::Off,
    };
    turns::following(state, &fit, true)
}

/// True if these commands put off a device for lack of a target, and it says now that it has one. The leader learns of a
/// new target or a disk that was plugged in some seconds later than the device.
fn found_target(node: &Arc<Node>, state: &State, commands: &[Command]) -> bool {
    let sources = commands.iter().filter_map(|command| match command {
        Command::RefuseTask { refused, .. } => state.sources.get(&refused.source),
        _ => None,
    });
    let readers = sources.flat_map(|source| state.readers(source));
    let lacking: Vec<NodeId> = readers.filter(|id| fit(node, state, *id, OFF_MS) == Fit::NoTarget).collect();
    if lacking.is_empty() {
        return false;
    }
    let reports = node.reports();
    lacking.into_iter().any(|id| fit_of(state, &reports, id, OFF_MS) == Fit::Able)
}

/// Begins these sources, the first device's with `command`. The others begin too, or are put off.
/// `false`: others were faster.
pub(super) fn begin(
    node: &Arc<Node>,
    sources: Vec<SourceId>,
    command: impl FnOnce(CheckpointId, Vec<SourceId>) -> Command,
) -> Result<bool, ZoneError> {
    let state = node.view();
    let seen = |id| fit(node, &state, id, OFF_MS);
    let mut all = parallel::openings(&state, &sources, node.id(), &seen).into_iter();
    let Some(opening) = all.next() else { return Ok(false) };
    if opening.idle {
        // It would be given up at once. What is due stays due.
        return Ok(false);
    }
    let checkpoint = CheckpointId::random();
    if !began(node, command(checkpoint, opening.sources.clone()))? {
        return Ok(false);
    }
    propose_all(opening.commands(checkpoint), |c| node.propose(c))?;
    if let Some(kind) = node.view().checkpoints.get(&checkpoint).map(|c| c.kind) {
        let others = all.map(|other| other.open(CheckpointId::random(), kind, false)).collect();
        propose_all(others, |c| node.propose(c))?;
    }
    Ok(true)
}

/// The zone's answers to several commands.
#[derive(Debug, Default)]
pub struct Proposed {
    pub any_accepted: bool,
    pub refusals: Vec<ZoneError>,
}

/// Proposes the commands in order. A refusal is no failure, because another node may have been faster. After one, no
/// checkpoint is given up: a device that is back may have taken the refused task.
pub fn propose_all<T>(
    commands: Vec<Command>,
    mut propose: impl FnMut(Command) -> Result<T, ZoneError>,
) -> Result<Proposed, ZoneError> {
    let mut proposed = Proposed::default();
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
    fn a_backup_raises_no_level_by_a_report_from_before_a_start() {
        let (mut state, id) = (State::default(), NodeId([1; 16]));
        for (incarnation, speaks) in [(1, true), (2, false)] {
            let node = serde_json::json!({
                "id": id, "name": "", "public_key": "", "certificate": "", "joined_ms": 0, "incarnation": incarnation,
            });
            state.nodes.insert(id, serde_json::from_value(node).unwrap());
            assert_eq!(all_speak(&state, &[report(1, 0)].into(), 2), speaks);
        }
    }

    #[test]
    fn only_a_device_that_missed_the_round_is_off_however_late_the_reports_are_read() {
        // The third was last heard before this clock was set back.
        let reports = BTreeMap::from([report(1, OFF_MS), report(2, 0), report(3, u64::MAX)]);
        let is_off = |n| fit_of(&State::default(), &reports, NodeId([n; 16]), OFF_MS) == Fit::Off;
        assert_eq!([1, 2, 4].map(is_off), [false, true, true]);
    }
}
