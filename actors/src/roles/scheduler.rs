//! Some decisions must be made once for the whole zone, so the leader's scheduler makes them. It begins scheduled
//! backups, backs up lost data again, applies retention, ends the leases of unresponsive nodes, and moves votes.
//!
//! Each decision becomes a command, and needs no lease. The state may have changed meanwhile, so a refusal is not an
//! error. The check for due work must never block. It assumes that all nodes are idle, and only the step itself asks
//! them for their load. Retention waits while the zone's time is ahead of the clocks.

pub mod backup_queue;
pub mod calendar;
pub mod unrestored;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use zoneward_backup::retention;
use zoneward_model::commands::Command;
use zoneward_model::planning::backup_queue::OFF_MS;
use zoneward_model::planning::leader::{self, LeaderFacts};
use zoneward_model::records::time::SLACK_MS;
use zoneward_model::records::{CheckpointKind, State};
use zoneward_sectors::ids::{NodeId, SourceId};
use zoneward_sources::companions;
use zoneward_zone::Authority;
use zoneward_zone::errors::{CommandError, ZoneError};
use zoneward_zone::util::clock::now_ms;

use super::{ActorRole, without_lease};
use crate::node::RunningNode;
use crate::node::machine_load::MachineLoad;

pub(super) const ROLE: ActorRole = ActorRole {
    name: "scheduler",
    width: 1,
    choose: |_, node, _| without_lease(schedule_is_due(node)),
    run: |node, _| schedule(node),
};

fn schedule_is_due(node: &Arc<RunningNode>) -> bool {
    !decide(node).is_empty()
        || handover(node).is_some()
        || retention_is_due(node)
        || redate(node).is_some()
        || separation(node).is_some()
        || backup_queue::is_due(node)
        || next_part(node).is_some()
        || should_try_schedules(node)
        || should_try_repair(node)
}

fn should_try_schedules(node: &Arc<RunningNode>) -> bool {
    calendar_waits(node) && node.memory.schedules_due(SCHEDULES_EVERY)
}

fn should_try_repair(node: &Arc<RunningNode>) -> bool {
    if !leads(node) || !node.memory.repairs(|repairs| repairs.is_due(SCHEDULES_EVERY)) {
        return false;
    }
    repair(node, &all_idle(&node.view())).is_some()
}

/// The pause between two requests for the nodes' load, while a schedule waits for them.
const SCHEDULES_EVERY: Duration = Duration::from_secs(5);

/// On the leader: whether a schedule would begin if the nodes were idle. Makes no calls.
fn calendar_waits(node: &Arc<RunningNode>) -> bool {
    if !leads(node) {
        return false;
    }
    scheduled(node, &all_idle(&node.view())).is_some()
}

/// The first schedule that is due by the clocks that this node receives, for those of these nodes that reach a target.
fn scheduled(node: &Arc<RunningNode>, nodes: &BTreeMap<NodeId, MachineLoad>) -> Option<calendar::DueBackup> {
    let state = node.view();
    let now_ms = node.cluster.time().now_ms;
    let dated = node.memory.dated(&state, now_ms);
    let able = backup_queue::able(nodes, &|id| backup_queue::fit(node, &state, id, OFF_MS));
    calendar::due(&unrestored::hide(node.cluster.home(), dated.as_ref().unwrap_or(&state)), now_ms, &able)
}

/// On the leader: begins the schedule that is due. Returns false if there is none, or if it waits.
fn begin_scheduled(node: &Arc<RunningNode>) -> Result<bool, ZoneError> {
    if !calendar_waits(node) {
        return Ok(false);
    }
    // The others are asked first, because their answers also bring their clocks.
    let heard = heard(node);
    let Some(due) = scheduled(node, &heard) else { return Ok(false) };
    begin_due(node, due)
}

/// Begins the backups of a due schedule. Returns false if none began.
pub(crate) fn begin_due(node: &Arc<RunningNode>, due: calendar::DueBackup) -> Result<bool, ZoneError> {
    let calendar::DueBackup { name, after_ms, due_ms, mut sources } = due;
    let run = |checkpoint, sources| Command::RunSchedule { name: name.clone(), after_ms, due_ms, checkpoint, sources };
    let state = node.view();
    let state = unrestored::hide(node.cluster.home(), &state);
    let mut companions = companions::of(&state, &sources);
    companions.retain(|source| !companions::has_own_schedule(&state, source) && !state.awaits_target(source));
    if companions.is_empty() {
        return backup_queue::begin(node, sources, |checkpoint, sources| run(Some(checkpoint), sources));
    }
    // `RunSchedule` takes only the sources that the schedule names, so the checkpoint is opened separately.
    let Some(checkpoint_kind) = state.policy.schedules.get(&name).map(|it| it.checkpoint_kind) else {
        return Ok(false);
    };
    sources.extend(companions.iter().map(|source| source.id));
    let begun = backup_queue::begin(node, sources, |checkpoint, sources| Command::OpenCheckpoint {
        checkpoint,
        checkpoint_kind,
        sources,
        allow_empty: false,
    })?;
    if begun {
        try_propose(node, run(None, Vec::new()))?;
    }
    Ok(begun)
}

pub(super) fn leads(node: &Arc<RunningNode>) -> bool {
    node.cluster.leads()
}

/// The nodes as if all were online and idle.
fn all_idle(state: &State) -> BTreeMap<NodeId, MachineLoad> {
    state.nodes.keys().map(|id| (*id, MachineLoad::default())).collect()
}

/// Asks the nodes for their load, and returns the fresh answers. This blocks, so no `choose` calls it.
pub(super) fn heard(node: &Arc<RunningNode>) -> BTreeMap<NodeId, MachineLoad> {
    let now = now_ms();
    let fresh = |at_ms: u64| now.saturating_sub(at_ms) < REPORT_FRESH_MS;
    node.reports().into_iter().filter(|(_, r)| fresh(r.at_ms)).map(|(id, r)| (id, r.machine_load)).collect()
}

/// An older report says nothing about the present, ms.
const REPORT_FRESH_MS: u64 = 10_000;

/// Sources to store again, because a part of them has no copy left.
fn repair(node: &Arc<RunningNode>, nodes: &BTreeMap<NodeId, MachineLoad>) -> Option<calendar::RepairPlan> {
    let state = node.view();
    let able = backup_queue::able(nodes, &|id| backup_queue::fit(node, &state, id, OFF_MS));
    let state = unrestored::hide(node.cluster.home(), &state);
    node.memory.repairs(|r| calendar::repair(&state, &able, &r.tried))
}

/// On the leader: begins a checkpoint that backs up lost data again. Each lost sector causes at most one.
fn begin_repair(node: &Arc<RunningNode>) -> Result<bool, ZoneError> {
    if !leads(node) || repair(node, &all_idle(&node.view())).is_none() {
        return Ok(false);
    }
    let Some(calendar::RepairPlan { sources, gone }) = repair(node, &heard(node)) else { return Ok(false) };
    let checkpoint_kind = CheckpointKind::Incremental;
    let last_seq = node.view().next_seq;
    let begun = backup_queue::begin(node, sources.clone(), |checkpoint, sources| Command::OpenCheckpoint {
        checkpoint,
        checkpoint_kind,
        sources,
        allow_empty: false,
    })?;
    if begun {
        node.memory.repairs(|r| r.tried.extend(gone));
        let state = node.view();
        let own = state.checkpoints.values().filter(|c| c.seq > last_seq && c.node == node.id() && c.tags.is_empty());
        for c in own.filter(|c| c.reads().any(|source| sources.contains(&source))) {
            try_propose(node, Command::SetTags { checkpoint: c.id, tags: [retention::REPAIR.to_owned()].into() })?;
        }
    }
    Ok(begun)
}

/// On the leader: the source whose long backup can continue.
fn next_part(node: &Arc<RunningNode>) -> Option<SourceId> {
    if !leads(node) {
        return None;
    }
    let state = node.view();
    zoneward_model::sources::partial_backups::next(&state, &|id| backup_queue::fit(node, &state, id, OFF_MS))
}

/// Comes after all other backups that are due, so that those go between two parts.
fn begin_part(node: &Arc<RunningNode>) -> Result<bool, ZoneError> {
    let Some(source) = next_part(node) else { return Ok(false) };
    backup_queue::begin(node, vec![source], |checkpoint, sources| Command::OpenCheckpoint {
        checkpoint,
        checkpoint_kind: CheckpointKind::Incremental,
        sources,
        allow_empty: false,
    })
}

fn decide(node: &Arc<RunningNode>) -> Vec<leader::LeaderAction> {
    let metrics = node.cluster.metrics();
    let leads = metrics.role == zoneward_consensus::raft::RaftRole::Leader;
    let Some(leading) = node.leading(|leading| leading.look(leads)) else { return Vec::new() };
    let facts = LeaderFacts {
        me: node.id(),
        leading,
        silence: metrics.voters.iter().chain(&metrics.learners).map(|id| (*id, node.cluster.silence(*id))).collect(),
        deposed: node.cluster.last_leader(),
        voters: metrics.voters,
        lag: metrics.lag,
        settled: node.cluster.electorate().1,
        uptime_classes: node.uptime_classes(),
        spool_space: node.spool_rooms(),
    };
    let mut acts = leader::decide(&node.view(), &facts);
    acts.retain(|act| !matches!(act, leader::LeaderAction::Move(_)) || node.may_move());
    acts
}

/// Moves votes if fresh reports still ask for it: a node's last one may be from before its sleep.
fn make_move(node: &Arc<RunningNode>, step: leader::VoteMove) -> Result<(), ZoneError> {
    node.reports();
    if !decide(node).contains(&leader::LeaderAction::Move(step.clone())) {
        return Ok(());
    }
    node.moved();
    tracing::info!("votes move, so that the majority lies with devices that stay on");
    // Until the owner signs, a change of voters can be traced only through their mandates.
    if let leader::VoteMove::Votes { from, to } = &step
        && !node.cluster.view().mandates().is_empty()
    {
        crate::calls::mandates::collect(node, &Vec::from_iter(from.iter().copied()), to)?;
    }
    Ok(node.cluster.make_move(step)?)
}

/// On the leader: makes all decisions that are due. Returns true if any took effect.
fn schedule(node: &Arc<RunningNode>) -> Result<bool, ZoneError> {
    let mut did = false;
    for act in decide(node) {
        let done = match act {
            leader::LeaderAction::Propose(command) => node.propose(command).map(|_| ()),
            leader::LeaderAction::Promote(id) => node.cluster.promote(id).map_err(ZoneError::from),
            leader::LeaderAction::Move(step) => make_move(node, step),
        };
        match done {
            Ok(()) => did = true,
            // The state moved on while this was decided.
            Err(ZoneError::Command(CommandError::Refused { .. })) => {}
            Err(e) => return Err(e),
        }
    }
    for command in [separation(node), handover(node), redate(node)].into_iter().flatten() {
        did |= try_propose(node, command)?;
    }
    if retention_is_due(node) {
        did |= retention::apply(&**node)? != retention::AppliedRetention::default();
    }
    // Backups come last: nodes are asked for their load, and a dead one costs a timeout.
    let has_begun = backup_queue::step(node)? || begin_scheduled(node)? || begin_repair(node)? || begin_part(node)?;
    Ok(has_begun || did)
}

/// On the leader: true if retention would forget a checkpoint now, without the owner's signature.
fn retention_is_due(node: &Arc<RunningNode>) -> bool {
    let state = node.view();
    if !leads(node) {
        return false;
    }
    // The dates of a clock that was ahead must not decide which checkpoints are old.
    let is_dated_ahead = state.last_time_ms > node.cluster.time().now_ms.saturating_add(SLACK_MS);
    if is_dated_ahead {
        return false;
    }
    let due = || Some(retention::unkept(&state).goes).filter(|goes| !goes.is_empty());
    node.memory.retention_scan.find(&state, due).is_some()
}

/// On the leader: sets the zone's time back where it was ahead of all clocks.
fn redate(node: &Arc<RunningNode>) -> Option<Command> {
    let time = node.cluster.time();
    if !time.back || !leads(node) {
        return None;
    }
    Some(Command::Redate { to_ms: time.now_ms })
}

/// On the leader: ends the serial checkpoints of a zone of the previous release.
fn separation(node: &Arc<RunningNode>) -> Option<Command> {
    let command = node.view().separation()?;
    if leads(node) { Some(command) } else { None }
}

/// On the leader: the head with which voters that changed hand over to each other.
fn handover(node: &Arc<RunningNode>) -> Option<Command> {
    let leads = leads(node);
    let (voters, settled) = node.cluster.electorate();
    if leads && settled { zoneward_backup::heads::system::handover(&node.view(), &voters) } else { None }
}

/// Proposes a command that may come too late: another leader was faster, or somebody began a checkpoint manually.
/// Returns false if the zone refuses it.
pub(super) fn try_propose(node: &Arc<RunningNode>, command: Command) -> Result<bool, ZoneError> {
    match node.propose(command) {
        Ok(_) => Ok(true),
        Err(ZoneError::Command(CommandError::Refused { .. })) => Ok(false),
        Err(e) => Err(e),
    }
}
