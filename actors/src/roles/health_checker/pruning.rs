//! One node measures the dead data, and begins a prune if the zone prunes by itself.
//!
//! That prune is the one that any member may ask for: it has no word of the owner.

use std::sync::Arc;
use std::time::{Duration, Instant};

use zoneward_backup::repack::dead_data::{DeadData, is_stale};
use zoneward_backup::repack::own_max_waste;
use zoneward_consensus::command::Command;
use zoneward_consensus::model::{Standing, State};
use zoneward_consensus::plan::Work;
use zoneward_consensus::policy::Policy;
use zoneward_restore::recover::pending;
use zoneward_sectors::ids::{CheckpointId, NodeId};
use zoneward_zone::clock::{minute_of_day, now_ms};
use zoneward_zone::errors::{CommandError, ZoneError};
use zoneward_zone::{Authority, failure_log};

use crate::node::Node;
use crate::node::no_room::{NoRoom, waiting};
use crate::roles::scheduler::calendar::is_fit;
use crate::roles::scheduler::{began, leads};

/// The pause after a measurement that failed, or a prune that could not begin.
const REST: Duration = Duration::from_secs(600);
/// The pause while a device reads stored data.
const READ_REST: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(crate) struct Pruning {
    pub measured: Option<DeadData>,
    pub no_room: Option<NoRoom>,
    /// The end of a pause, and the zone's newest checkpoint when it began. Another checkpoint ends it too.
    rests: Option<(Instant, u64)>,
}

enum Step {
    Measure,
    Begin,
}

/// The whole MiB of the newest catalogs that only this device writes.
fn own_catalogs_mib(state: &State, node: NodeId) -> u64 {
    let tasks = state.newest().into_iter().flat_map(|c| &c.tasks);
    let own = tasks.filter(|task| state.sources.get(&task.source).is_some_and(|source| source.is_only_on(node)));
    let layers = own.flat_map(|task| &task.layers).filter_map(|id| state.layers.get(id));
    layers.flat_map(|layer| &layer.parts).map(|part| part.length).sum::<u64>() >> 20
}

/// Measuring and pruning read all catalogs. True if `one` can do that for `other`, and has less of them to fetch.
fn is_better_placed(state: &State, one: NodeId, other: NodeId) -> bool {
    // An older release would wait for the leader.
    let version = |id| state.nodes.get(&id).map(|n| &n.version);
    version(one) == version(other)
        && state.usable_targets().all(|t| t.reached_by.contains(&one) || !t.reached_by.contains(&other))
        && own_catalogs_mib(state, one) > own_catalogs_mib(state, other)
}

/// True if this node sees to it: the leader, or else the first of the members that can. It must have a target at hand,
/// and meet the conditions of scheduled work. No other such node may be better placed.
fn is_mine(state: &State, node: &Arc<Node>) -> bool {
    let heard = node.last_heard();
    let is_able = |id: NodeId| {
        state.nodes.get(&id).is_some_and(|n| n.standing == Standing::Member)
            && state.usable_targets().any(|t| t.reached_by.contains(&id))
            && heard.get(&id).is_some_and(|a| is_fit(&state.policy.conditions, a))
    };
    let is_there = |id: NodeId| is_able(id) && (id == node.id() || node.is_heard(id));
    let can =
        |id: NodeId| is_able(id) && !state.nodes.keys().any(|one| is_there(*one) && is_better_placed(state, *one, id));
    let leader = node.cluster.metrics().leader;
    can(node.id())
        && (leads(node)
            || leader.is_some_and(|id| !can(id))
                && !state.nodes.keys().any(|id| *id < node.id() && can(*id) && node.is_heard(*id)))
}

/// True if the moment lies in the window of a schedule, or none has a window. Paused ones count only if all are.
fn is_in_window(policy: &Policy, now_ms: u64) -> bool {
    let of_backups = || policy.schedules.values().filter(|s| s.drill.is_none());
    let all_paused = of_backups().all(|s| s.paused);
    let counted = of_backups().filter(|s| all_paused || !s.paused);
    let holds = counted.filter_map(|s| Some(s.window?.holds(minute_of_day(now_ms, s.time_zone.as_deref()))));
    holds.reduce(|a, b| a || b).unwrap_or(true)
}

fn next(state: &State, node: &Arc<Node>) -> Option<Step> {
    let (measured, rests) = node.memory.pruning(|p| (p.measured, p.rests));
    if rests.is_some_and(|(until, seq)| Instant::now() < until && seq == state.next_seq) {
        return None;
    }
    // The checkpoint of a device that is away may stay open for weeks.
    let is_packed = |id| !state.is_parallel() || state.leases.values().any(|l| l.packs(id));
    let lacks_room = |id| waiting(state, node.no_room()).iter().any(|c| c.id == id);
    if state.running_all().iter().any(|c| c.rewrite.is_some() || (is_packed(c.id) && !lacks_room(c.id))) {
        return None;
    }
    if !is_mine(state, node) {
        return None;
    }
    node.memory.prune_scan.find(state, || {
        if is_stale(state, measured, now_ms()) {
            Some(Step::Measure)
        } else if measured?.calls_for_prune(state) && is_in_window(&state.policy, node.cluster.time().now_ms) {
            Some(Step::Begin)
        } else {
            None
        }
    })
}

/// Whether this node has a step to make. Asks nobody.
pub(super) fn is_due(state: &State, node: &Arc<Node>) -> bool {
    next(state, node).is_some()
}

/// Makes that step. `false`: there is none, or it came to nothing.
pub(super) fn step(node: &Arc<Node>) -> Result<bool, ZoneError> {
    let state = node.view();
    node.look_for_work();
    let rest = match next(&state, node) {
        None => return Ok(false),
        Some(Step::Measure) => (!measure(node)).then_some(REST),
        Some(Step::Begin) if is_read(node) => Some(READ_REST),
        Some(Step::Begin) => (!begin(node)?).then_some(REST),
    };
    node.memory.pruning(|p| p.rests = rest.map(|rest| (Instant::now() + rest, state.next_seq)));
    Ok(rest.is_none())
}

/// Asks the nodes whether one of them reads stored data, which a prune would move away.
fn is_read(node: &Arc<Node>) -> bool {
    node.reports().values().any(|r| r.reads && (r.node == node.id() || node.is_heard(r.node)))
}

/// A failure must not hold up the audits, which may mend its cause.
fn measure(node: &Arc<Node>) -> bool {
    let measured = node.gated(|stop| {
        let zone = node.zone(None)?;
        zone.stop_transfers_on(stop.clone());
        DeadData::measure(&zone)
    });
    let Ok(measured) = measured else { return false };
    let measured = measured.inspect_err(|e| failure_log::failed("measure the dead data", e));
    measured.map(|new| node.memory.pruning(|p| p.measured = Some(new))).is_ok()
}

fn begin(node: &Arc<Node>) -> Result<bool, ZoneError> {
    let home = node.parts.as_ref().ok_or(ZoneError::Witness)?.home.dir();
    // Until a recovery is finished, the old zone may be alive and need what lies on the targets.
    if pending(home)?.is_some() {
        return Ok(false);
    }
    // A side backup may build on a chain that is no longer the newest. The prune spares it once the zone knows that backup.
    match node.adopt_now() {
        Ok(_) => {}
        Err(e @ ZoneError::Command(CommandError::NoLeader)) => return Err(e),
        Err(e) => {
            tracing::warn!(error = %zoneward_zone::log::chain(&e), "a silent device may have made backups that the zone does not know");
        }
    }
    let state = node.view();
    for c in waiting(&state, node.no_room()).into_iter().filter(|_| !state.is_parallel()) {
        began(node, Command::AbandonCheckpoint { checkpoint: c.id })?;
    }
    began(
        node,
        Command::OpenRewrite {
            checkpoint: CheckpointId::random(),
            max_waste: Some(own_max_waste(&state)),
            owner: None,
        },
    )
}

/// True for another node's prune, if that one is there, is not held back, and is better placed.
pub(crate) fn leaves_to_others(state: &State, node: &Node, work: &Work) -> bool {
    let Work::Pack { checkpoint, .. } = work else { return false };
    let prune = state.checkpoints.get(checkpoint).filter(|c| c.is_prune());
    let is_free = |id| node.last_heard().get(&id).is_some_and(|a| is_fit(&state.policy.conditions, a));
    let can = |id| node.is_heard(id) && state.usable_targets().any(|t| t.reached_by.contains(&id));
    prune.is_some_and(|c| {
        c.node != node.id() && can(c.node) && is_free(c.node) && is_better_placed(state, c.node, node.id())
    })
}

#[cfg(test)]
mod tests {
    use zoneward_consensus::policy::{Schedule, Window};

    use super::*;

    #[test]
    fn a_prune_begins_only_in_the_window_of_a_schedule_if_any_has_one() {
        let mut policy = Policy::default();
        let open = |policy: &Policy| [2, 12].map(|hour| is_in_window(policy, hour * 3_600_000));
        assert_eq!(open(&policy), [true, true]);
        let (window, time_zone) = (Some(Window { from_min: 22 * 60, to_min: 6 * 60 }), Some("UTC".to_owned()));
        let night = Schedule { window, time_zone, ..policy.schedules["daily"].clone() };
        policy.schedules.insert("night".into(), night.clone());
        assert_eq!(open(&policy), [true, false]);
        policy.schedules.insert("night".into(), Schedule { paused: true, ..night });
        assert_eq!(open(&policy), [true, true]);
        policy.schedules.remove("daily");
        assert_eq!(open(&policy), [true, false]);
    }
}
