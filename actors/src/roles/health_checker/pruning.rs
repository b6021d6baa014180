//! Decides when the zone prunes automatically. Forgotten checkpoints leave dead data in sectors that are still in use,
//! and only a prune frees that space.
//!
//! One node measures the dead data. It begins a prune if the policy calls for one, a schedule's window is open, and no
//! node is reading stored data. It first adopts the offline backups that it can find, so that the prune spares their
//! data. No prune begins during an unfinished recovery. This prune carries no signature of the owner: it is the kind
//! that any member may request.
//!
//! The same node carries out erasures. Their prunes wait for no window, and need no policy that prunes automatically.

use std::sync::Arc;
use std::time::{Duration, Instant};

use zoneward_backup::repack::dead_data::{DeadData, is_stale};
use zoneward_backup::repack::{erasure, own_max_waste};
use zoneward_model::commands::Command;
use zoneward_model::planning::plan::Work;
use zoneward_model::records::State;
use zoneward_model::records::policy::Policy;
use zoneward_restore::recover::pending;
use zoneward_sectors::ids::{CheckpointId, NodeId};
use zoneward_zone::Authority;
use zoneward_zone::errors::{CommandError, ZoneError};
use zoneward_zone::util::clock::{minute_of_day, now_ms};
use zoneward_zone::util::failure_log;

use crate::node::RunningNode;
use crate::node::machine_load::MachineLoad;
use crate::node::no_space::{NoSpaceReport, waiting};
use crate::roles::is_full_member;
use crate::roles::scheduler::calendar::is_fit;
use crate::roles::scheduler::try_propose;

/// The pause after a measurement that failed, or a prune that could not begin.
const REST: Duration = Duration::from_secs(600);
/// The pause while a node reads stored data.
const READ_REST: Duration = Duration::from_secs(10);

/// The longest pause of an erasure. Journals go, locks end and nodes return without a change of its situation.
const ERASURE_REST_MAX: Duration = Duration::from_secs(3600);

#[derive(Debug, Default)]
pub(crate) struct PrunePlanner {
    /// The situation in which erasures last got no further, when that was, and the pause until the next try.
    erasures_tried: Option<(u64, Instant, Duration)>,
    pub measured: Option<DeadData>,
    pub no_room: Option<NoSpaceReport>,
    /// The end of a pause, and the zone's newest checkpoint when it began. Another checkpoint ends it too.
    rests: Option<(Instant, u64)>,
}

enum PruningStep {
    Erase(u64),
    Measure,
    Begin,
}

/// The size in whole MiB of the newest catalogs that only this node writes.
fn own_catalogs_mib(state: &State, node: NodeId) -> u64 {
    let tasks = state.newest().into_iter().flat_map(|c| &c.tasks);
    let own = tasks.filter(|task| state.sources.get(&task.source).is_some_and(|source| source.is_only_on(node)));
    let layers = own.flat_map(|task| &task.layers).filter_map(|id| state.layers.get(id));
    layers.flat_map(|layer| &layer.parts).map(|part| part.length).sum::<u64>() >> 20
}

/// Measuring and pruning read all catalogs. True if `one` can do that for `other`, and has less of them to fetch.
fn is_better_placed(state: &State, one: NodeId, other: NodeId) -> bool {
    let lacks_a_target = state.usable_targets().any(|t| t.reached_by.contains(&other) && !t.reached_by.contains(&one));
    !lacks_a_target && own_catalogs_mib(state, one) > own_catalogs_mib(state, other)
}

/// True if this node is the one that measures and prunes: the leader if it is a candidate, or else the first reachable
/// candidate. A candidate has a target available and meets the conditions of scheduled work, and no such reachable node
/// is better placed.
fn is_mine(state: &State, node: &Arc<RunningNode>) -> bool {
    let me = node.id();
    let loads = node.last_heard();
    let is_able = |id: NodeId| is_full_member(state, id) && has_target(state, id) && is_free(state, loads.get(&id));
    let is_there = |id: NodeId| is_able(id) && (id == me || node.is_reachable(id));
    let is_outdone = |id: NodeId| state.nodes.keys().any(|one| is_there(*one) && is_better_placed(state, *one, id));
    let is_candidate = |id: NodeId| is_able(id) && !is_outdone(id);
    let leader = node.cluster.metrics().leader;
    if !is_candidate(me) {
        return false;
    }
    if node.cluster.leads() {
        return true;
    }
    let Some(leader) = leader else { return false };
    if is_candidate(leader) {
        return false;
    }
    let has_earlier_candidate = state.nodes.keys().any(|id| *id < me && is_candidate(*id) && node.is_reachable(*id));
    !has_earlier_candidate
}

fn has_target(state: &State, id: NodeId) -> bool {
    state.usable_targets().any(|target| target.reached_by.contains(&id))
}

/// True if a node's load is known, and meets the conditions of scheduled work.
fn is_free(state: &State, load: Option<&MachineLoad>) -> bool {
    load.is_some_and(|load| is_fit(&state.policy.conditions, load))
}

/// True if the time is in the window of a schedule, or none has a window. Paused ones count only if all are.
fn is_in_window(policy: &Policy, now_ms: u64) -> bool {
    let of_backups = || policy.schedules.values().filter(|s| s.drill.is_none());
    let all_paused = of_backups().all(|s| s.paused);
    let mut has_window = false;
    for schedule in of_backups().filter(|s| all_paused || !s.paused) {
        let Some(window) = schedule.window else { continue };
        if window.holds(minute_of_day(now_ms, schedule.time_zone.as_deref())) {
            return true;
        }
        has_window = true;
    }
    !has_window
}

/// True if a running checkpoint has to end first: a rewrite of stored data, or a backup that is making progress.
fn has_running_work(state: &State, node: &RunningNode) -> bool {
    for checkpoint in state.running_all() {
        if checkpoint.rewrite.is_some() {
            return true;
        }
        // The checkpoint of an offline node may stay open for weeks.
        let is_being_packed = state.leases.values().any(|lease| lease.packs(checkpoint.id));
        let lacks_space = || waiting(state, node.no_room()).iter().any(|c| c.id == checkpoint.id);
        if is_being_packed && !lacks_space() {
            return true;
        }
    }
    false
}

fn next(state: &State, node: &Arc<RunningNode>) -> Option<PruningStep> {
    let (measured, rests) = node.memory.pruning(|p| (p.measured, p.rests));
    if let Some((until, seq)) = rests
        && Instant::now() < until
        && seq == state.next_seq
    {
        return None;
    }
    if has_running_work(state, node) || !is_mine(state, node) {
        return None;
    }
    if let Some(situation) = erasure::situation(state) {
        let tried = node.memory.pruning(|p| p.erasures_tried);
        if tried.is_none_or(|(then, at, pause)| then != situation || at.elapsed() >= pause) {
            return Some(PruningStep::Erase(situation));
        }
    }
    node.memory.prune_scan.find(state, || {
        if is_stale(state, measured, now_ms()) {
            Some(PruningStep::Measure)
        } else if let Some(dead_data) = measured
            && dead_data.calls_for_prune(state)
            && is_in_window(&state.policy, node.cluster.time().now_ms)
        {
            Some(PruningStep::Begin)
        } else {
            None
        }
    })
}

/// Whether this node has a step to run. Uses only cached reports.
pub(super) fn is_due(state: &State, node: &Arc<RunningNode>) -> bool {
    next(state, node).is_some()
}

/// Runs that step. Returns false if there is none, or if it had no effect.
pub(super) fn step(node: &Arc<RunningNode>) -> Result<bool, ZoneError> {
    let state = node.view();
    node.look_for_work();
    let Some(step) = next(&state, node) else { return Ok(false) };
    let (is_done, pause) = match step {
        PruningStep::Measure => (measure(node), REST),
        PruningStep::Begin | PruningStep::Erase(_) if is_read(node) => (false, READ_REST),
        PruningStep::Erase(situation) => (erase(node, situation)?, READ_REST),
        PruningStep::Begin => (begin(node)?, REST),
    };
    let rests = if is_done { None } else { Some((Instant::now() + pause, state.next_seq)) };
    node.memory.pruning(|p| p.rests = rests);
    Ok(is_done)
}

/// Asks the nodes whether one of them reads stored data, which a prune would move away.
fn is_read(node: &Arc<RunningNode>) -> bool {
    node.reports().values().any(|r| r.reads && (r.node == node.id() || node.is_reachable(r.node)))
}

/// Returns false after a failure. An error would hold up the audits, which may repair its cause.
fn measure(node: &Arc<RunningNode>) -> bool {
    let measured = node.gated(|stop| {
        let zone = node.zone(None)?;
        zone.stop_transfers_on(stop.clone());
        DeadData::measure(&zone)
    });
    match measured {
        Ok(Ok(dead_data)) => {
            node.memory.pruning(|p| p.measured = Some(dead_data));
            true
        }
        Ok(Err(e)) => {
            failure_log::failed("measure the unused data", &e);
            false
        }
        // The gate has stopped the measurement.
        Err(_) => false,
    }
}

/// Takes erasures one step further. Returns false if they are to be tried again soon.
fn erase(node: &Arc<RunningNode>, situation: u64) -> Result<bool, ZoneError> {
    // An offline backup may have the erased paths.
    let advanced = node.gated(|stop| {
        node.adopt_now()?;
        let mut zone = node.zone(None)?;
        zone.stop_transfers_on(stop.clone());
        erasure::advance(&mut zone)
    });
    match advanced {
        Ok(Ok(true)) if !begin(node)? => return Ok(false),
        Ok(Ok(_)) => {}
        Ok(Err(e)) => failure_log::failed("erase paths from the backups", &e),
        // The gate has stopped it.
        Err(_) => return Ok(false),
    }
    node.memory.pruning(|p| {
        let pause = match p.erasures_tried {
            Some((then, _, pause)) if then == situation => (2 * pause).min(ERASURE_REST_MAX),
            _ => READ_REST,
        };
        p.erasures_tried = Some((situation, Instant::now(), pause));
    });
    Ok(true)
}

fn begin(node: &Arc<RunningNode>) -> Result<bool, ZoneError> {
    let home = node.parts.as_ref().ok_or(ZoneError::Witness)?.home.dir();
    // Until a recovery is finished, the old zone may be alive and need what is on the targets.
    if pending(home)?.is_some() {
        return Ok(false);
    }
    // An offline backup may build on a chain that is no longer the newest. The prune spares it once the zone knows that
    // backup.
    match node.adopt_now() {
        Ok(_) => {}
        Err(e @ ZoneError::Command(CommandError::NoLeader)) => return Err(e),
        Err(e) => {
            tracing::warn!(error = %zoneward_zone::util::log::chain(&e), "a silent device may have made backups that the zone does not know");
        }
    }
    let state = node.view();
    if let Some(command) = state.separation() {
        try_propose(node, command)?;
    }
    try_propose(
        node,
        Command::OpenRewrite {
            checkpoint: CheckpointId::random(),
            max_waste: Some(own_max_waste(&state)),
            owner: None,
        },
    )
}

/// True if this work is part of a prune that another node began, and that node is reachable, not deferred, and better
/// placed.
pub(crate) fn leaves_to_others(state: &State, node: &RunningNode, work: &Work) -> bool {
    let Work::Pack { checkpoint, .. } = work else { return false };
    let Some(prune) = state.checkpoints.get(checkpoint) else { return false };
    let other = prune.node;
    if !prune.is_prune() || other == node.id() {
        return false;
    }
    let can_do_it =
        node.is_reachable(other) && has_target(state, other) && is_free(state, node.last_heard().get(&other));
    can_do_it && is_better_placed(state, other, node.id())
}

#[cfg(test)]
mod tests {
    use zoneward_model::records::policy::{DailyWindow, Schedule};

    use super::*;

    #[test]
    fn a_prune_begins_only_in_the_window_of_a_schedule_if_any_has_one() {
        let mut policy = Policy::default();
        let open = |policy: &Policy| [2, 12].map(|hour| is_in_window(policy, hour * 3_600_000));
        assert_eq!(open(&policy), [true, true]);
        let (window, time_zone) = (Some(DailyWindow { from_min: 22 * 60, to_min: 6 * 60 }), Some("UTC".to_owned()));
        let night = Schedule { window, time_zone, ..policy.schedules["daily"].clone() };
        policy.schedules.insert("night".into(), night.clone());
        assert_eq!(open(&policy), [true, false]);
        policy.schedules.insert("night".into(), Schedule { paused: true, ..night });
        assert_eq!(open(&policy), [true, true]);
        policy.schedules.remove("daily");
        assert_eq!(open(&policy), [true, false]);
    }
}
