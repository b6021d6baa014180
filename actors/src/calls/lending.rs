//! A disk is plugged into one node, but all nodes need it. A node *borrows* a target that it cannot open: it finds a
//! *lender* with direct access to the target, and sends its calls there over their link. `lend` is the other side.
//!
//! A chore looks for lenders, and caches the result for each target. A node that misses several probes counts as
//! offline. A lender is kept for as long as it has the target, because it holds the open sectors. A call whose lender
//! is lost is retried once, after a new search.

pub(super) mod lend;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tracing::debug;
use zoneward_base::message::Text;
use zoneward_model::planning::plan::Work;
use zoneward_model::records::{MemberState, State, TargetRecord};
use zoneward_sectors::ids::{NodeId, TargetId};
use zoneward_targets::adapters::lent::{CALL_TIME, LenderConnection, LenderError};
use zoneward_targets::{Capabilities, Flow};
use zoneward_transport::{CallError, CallStatus, kind};
use zoneward_zone::storage::borrowed_targets::{LenderSearch, device_name};
use zoneward_zone::storage::copy_reader::Targets;
use zoneward_zone::util::failure_log;

use self::lend::LendingPurpose;
use crate::node::{NodeReport, RunningNode};
use crate::roles::is_full_member;

/// How long a node may take to say whether it has a target.
const LOOK_TIME: Duration = Duration::from_secs(2);
/// Consecutive unanswered probes after which a node counts as offline.
const MISSES_MAX: u32 = 3;
/// The same for a waiting user, if the node answers other calls.
const SLOW_MISSES_MAX: u32 = 10;
/// Concurrent calls. The link keeps capacity for commands and reports.
const CALLS_MAX: usize = 6;
/// How often a waiting call checks whether this node is stopping.
const STOP_LOOK: Duration = Duration::from_millis(100);

/// This node's routes to targets that it cannot open.
pub(crate) struct Routes {
    ways: Mutex<BTreeMap<TargetId, LenderSearch>>,
    misses: Mutex<BTreeMap<(TargetId, NodeId), Misses>>,
    /// On the leader: the targets that nodes without one of their own use through others.
    of_others: Mutex<BTreeMap<NodeId, BTreeSet<TargetId>>>,
    /// The node that lent each target last. It may have died before the state learnt that it had the target.
    last_lender: Mutex<BTreeMap<TargetId, NodeId>>,
    calls: Semaphore,
}

/// Probes in a row that a node did not answer.
#[derive(Clone, Copy)]
struct Misses {
    count: u32,
    /// The last one timed out.
    late: bool,
    /// The node's start number at that time.
    start: u64,
}

impl Default for Routes {
    fn default() -> Self {
        Self {
            ways: Mutex::default(),
            misses: Mutex::default(),
            of_others: Mutex::default(),
            last_lender: Mutex::default(),
            calls: Semaphore::new(CALLS_MAX),
        }
    }
}

struct Link(Arc<RunningNode>, TargetId);

impl LenderConnection for Link {
    fn call(&self, call: &[Bytes]) -> Result<Vec<u8>, LenderError> {
        self.0.carry(self.1, call)
    }
}

/// The nodes that lend and borrow targets. A user can still restore on a standby node.
fn sharers(state: &State) -> BTreeSet<NodeId> {
    let shares = |s| matches!(s, MemberState::Member | MemberState::Draining | MemberState::Standby);
    state.nodes.values().filter(|n| shares(n.standing)).map(|n| n.id).collect()
}

fn refused_as(e: &CallError, status: CallStatus) -> bool {
    matches!(e, CallError::Refused { source, .. } if source.status == status)
}

fn is_late(e: &CallError) -> bool {
    matches!(e, CallError::Deadline { .. }) || refused_as(e, CallStatus::Deadline)
}

/// Why a node that had a target does not lend it.
fn hint(device: &str, e: Option<&CallError>) -> Text {
    match e {
        Some(e) if refused_as(e, CallStatus::UnknownKind) => {
            t!("it is attached to {device}, which is still starting")
        }
        Some(e @ CallError::Refused { source, .. }) if !is_late(e) => {
            t!("{device} denies access to it: {}", source.text)
        }
        _ => t!("it was last attached to {device}, which does not respond: turn {device} on"),
    }
}

impl RunningNode {
    pub(crate) fn lender(&self, target: TargetId) -> Option<NodeId> {
        self.routes.ways.lock().get(&target).and_then(LenderSearch::lender)
    }

    /// For the report: the targets that are usable though not available locally, each with its lender. `None`: this
    /// node is still looking for one.
    pub(crate) fn lenders(&self) -> BTreeMap<TargetId, Option<NodeId>> {
        let away = self.away();
        let ways = self.routes.ways.lock().clone();
        let has_others = sharers(&self.cluster.view()).len() > 1;
        let mut lenders = BTreeMap::new();
        for id in away.into_keys() {
            let way = ways.get(&id);
            if let Some(lender) = way.and_then(LenderSearch::lender) {
                lenders.insert(id, Some(lender));
            } else if way.is_none() && has_others {
                lenders.insert(id, None);
            }
        }
        lenders
    }

    pub(crate) fn borrowed(self: &Arc<Self>) -> Targets {
        let view = self.cluster.view();
        let ways = self.routes.ways.lock().clone();
        let open =
            |(id, way): (TargetId, LenderSearch)| Some((id, way.open(&view, id, Arc::new(Link(self.clone(), id)))?));
        ways.into_iter().filter_map(open).collect()
    }

    /// Whether a node uses a target through another one that takes sectors. Only the leader knows that of others.
    pub(crate) fn borrows(&self, state: &State, node: NodeId) -> bool {
        if node == self.id() {
            return state.usable_targets().any(|t| self.lender(t.id).is_some());
        }
        let is_borrowed = |id: TargetId| self.routes.of_others.lock().get(&node).is_some_and(|all| all.contains(&id));
        state.usable_targets().any(|t| is_borrowed(t.id))
    }

    /// Whether this work is better done by a lender. Repacking here would send each byte over the link twice.
    pub(crate) fn leaves_to_lender(&self, state: &State, work: &Work) -> bool {
        let Work::Pack { checkpoint, .. } = work else { return false };
        let is_rewrite = state.checkpoints.get(checkpoint).is_some_and(|c| c.rewrite.is_some());
        if !is_rewrite || state.usable_targets().any(|t| self.reaches(t.id)) {
            return false;
        }
        state.usable_targets().filter_map(|t| self.lender(t.id)).any(|lender| is_full_member(state, lender))
    }

    /// Looks for a route to each target that is not available locally.
    pub(crate) fn look_for_lenders(&self) {
        let view = self.cluster.view();
        let away = self.away();
        self.routes.ways.lock().retain(|id, _| away.contains_key(id));
        self.routes.last_lender.lock().retain(|id, _| away.contains_key(id));
        self.routes.misses.lock().retain(|(t, n), _| away.contains_key(t) && view.nodes.contains_key(n));
        std::thread::scope(|scope| {
            for t in view.targets.values().filter(|t| away.contains_key(&t.id)) {
                scope.spawn(|| self.search(&view, t, &t.reached_by, true));
            }
        });
    }

    /// The leader asks the nodes without a target whether they use one through another node.
    pub(crate) fn poll_borrowers(&self) {
        let view = self.cluster.view();
        let leads = self.cluster.leads();
        let lacks = |id: &NodeId| leads && *id != self.id() && view.reaches_none(*id);
        self.routes.of_others.lock().retain(|id, _| view.nodes.contains_key(id) && lacks(id));
        let is_reachable = |id: &NodeId| self.cluster.silence(*id).is_some_and(|s| s < LOOK_TIME);
        let nodes: Vec<NodeId> = sharers(&view).into_iter().filter(lacks).filter(is_reachable).collect();
        for (id, answer) in self.cluster.ask_all(&nodes, kind::REPORT, &[], LOOK_TIME) {
            // Without an answer, the last one stands.
            let Some(report) = answer.ok().and_then(|a| serde_json::from_slice::<NodeReport>(&a).ok()) else {
                continue;
            };
            let found = report.through.into_iter().filter_map(|(target, lender)| lender.map(|_| target));
            self.routes.of_others.lock().insert(id, found.collect());
        }
    }

    /// The route to a target for a waiting caller. If none is known, the online nodes are asked now.
    pub fn lender_of(&self, target: TargetId) -> LenderSearch {
        if let Some(known) = self.routes.ways.lock().get(&target).filter(|w| w.lender().is_some()) {
            return known.clone();
        }
        let view = self.cluster.view();
        let Some(t) = view.targets.get(&target) else { return LenderSearch::Closed { hint: None } };
        if view.nodes.len() <= 1 {
            return LenderSearch::Closed { hint: None };
        }
        // A disk may have been attached or removed since the last round.
        if t.url.starts_with("file:") && self.look_at(t).is_some() {
            return LenderSearch::Closed { hint: None };
        }
        let mut way = self.search(&view, t, &t.reached_by, false);
        for _ in 0..SLOW_MISSES_MAX {
            if way.lender().is_some() || self.stopping() {
                break;
            }
            let slow = self.slow(&view, t);
            if slow.is_empty() {
                break;
            }
            debug!(target = t.name, "the device with the target is slow, and is asked again");
            way = self.search(&view, t, &(&slow | &t.reached_by), true);
        }
        way
    }

    /// The nodes that may have the target and responded late, if one of them is online: its disk has to spin up, or it
    /// is busy. A disk that was just plugged in is slow before the state knows where it is.
    fn slow(&self, state: &State, t: &TargetRecord) -> BTreeSet<NodeId> {
        let may_have = |id: &NodeId| {
            t.reached_by.contains(id) || (t.is_disk() && self.cluster.endpoint().linked_at(*id).is_some())
        };
        let is_late = |id: &NodeId| {
            self.routes.misses.lock().get(&(t.id, *id)).is_some_and(|m| m.late && m.count < SLOW_MISSES_MAX)
        };
        let late: Vec<NodeId> = state.nodes.keys().copied().filter(may_have).filter(is_late).collect();
        if !late.is_empty() && self.answers(&late) { late.into_iter().collect() } else { BTreeSet::new() }
    }

    /// Asks who has a target, and caches the result. `patient`: the `likely` nodes are asked even if they seem offline.
    fn search(&self, state: &State, t: &TargetRecord, likely: &BTreeSet<NodeId>, patient: bool) -> LenderSearch {
        let known = self.routes.ways.lock().get(&t.id).cloned();
        let before = known.as_ref().and_then(LenderSearch::lender);
        let is_disk = t.url.starts_with("file:");
        let start = |id: &NodeId| state.nodes.get(id).map_or(0, |n| n.incarnation);
        // Misses from before a node's last start do not count.
        let misses = |id: &NodeId| match self.routes.misses.lock().get(&(t.id, *id)) {
            Some(misses) if misses.start == start(id) => misses.count,
            _ => 0,
        };
        let is_worth = |id: &NodeId| {
            if likely.contains(id) || before == Some(*id) {
                return patient || misses(id) < MISSES_MAX;
            }
            // The disk may have been plugged in there a moment ago.
            is_disk && misses(id) == 0
        };
        let others: Vec<NodeId> = sharers(state).into_iter().filter(|id| *id != self.id()).collect();
        let nodes: Vec<NodeId> = others.iter().copied().filter(is_worth).collect();
        // Each request to a remote target may cost money.
        let purpose = if is_disk || before.is_none() { LendingPurpose::Look } else { LendingPurpose::Recall };
        let mut found = BTreeMap::new();
        let mut errors = BTreeMap::new();
        for (id, answer) in self.cluster.ask_all(&nodes, kind::TARGET, &purpose.head(t.id), LOOK_TIME) {
            let count = match &answer {
                Err(e) if is_late(e) => misses(&id).saturating_add(1),
                Ok(_) | Err(CallError::Refused { .. }) => 0,
                Err(_) => MISSES_MAX,
            };
            let late = answer.as_ref().is_err_and(is_late);
            self.routes.misses.lock().insert((t.id, id), Misses { count, late, start: start(&id) });
            match answer {
                Ok(bytes) => {
                    // A node without the target gives an empty answer.
                    if let Ok(can) = serde_json::from_slice::<Capabilities>(&bytes) {
                        found.insert(id, can);
                    }
                }
                Err(e) => {
                    errors.insert(id, e);
                }
            }
        }
        // The lender holds the open sectors, so it is kept while it has the target, even if it is briefly busy.
        let is_busy = |id| errors.contains_key(&id) && (1..MISSES_MAX).contains(&misses(&id));
        let offer = found.into_iter().min_by_key(|(id, _)| Some(*id) != before);
        let way = if let Some(known) = known
            && before.is_some_and(is_busy)
        {
            known
        } else if let Some((node, can)) = offer {
            self.routes.last_lender.lock().insert(t.id, node);
            LenderSearch::Found { node, can }
        } else {
            let is_mute = |id: &NodeId| errors.contains_key(id) || !nodes.contains(id);
            let mut last_lender = self.routes.last_lender.lock();
            last_lender.retain(|target, id| *target != t.id || is_mute(id));
            let had_it = |id: &NodeId| t.reached_by.contains(id) || last_lender.get(&t.id) == Some(id);
            let suspect = others.iter().copied().find(|id| is_mute(id) && had_it(id));
            LenderSearch::Closed { hint: suspect.map(|id| hint(&device_name(state, id), errors.get(&id))) }
        };
        match &way {
            LenderSearch::Found { node, .. } if before != Some(*node) => {
                failure_log::target_through(t.id, &t.name, &device_name(state, *node));
            }
            LenderSearch::Closed { hint: Some(hint) } if is_disk => {
                failure_log::lender_away(t.id, &t.name, hint.english())
            }
            _ => {}
        }
        let mut ways = self.routes.ways.lock();
        // Another search may have found a route while this one waited.
        if let Some(newer) = ways.get(&t.id)
            && let Some(lender) = newer.lender()
            && Some(lender) != before
        {
            return newer.clone();
        }
        ways.insert(t.id, way.clone());
        way
    }

    /// Forwards a call to the node that has the target. If that fails, it looks for the target and retries once.
    pub fn carry(self: &Arc<Self>, target: TargetId, call: &[Bytes]) -> Result<Vec<u8>, LenderError> {
        let body = [&[LendingPurpose::Call.head(target).into()], call].concat();
        if let Some(node) = self.lender(target) {
            match self.call_lender(node, &body) {
                Err(LenderError::Lost(_)) if !self.stopping() => {
                    self.routes.ways.lock().remove(&target);
                }
                done => return done,
            }
        }
        match self.lender_of(target) {
            LenderSearch::Found { node, .. } => self.call_lender(node, &body),
            // The disk has moved here.
            LenderSearch::Closed { .. } if self.reaches(target) => {
                self.lend(self.id(), target, &call.concat()).map_err(|e| LenderError::Lost(e.text))
            }
            LenderSearch::Closed { hint } => {
                Err(LenderError::Lost(hint.unwrap_or_else(|| t!("it is not attached to any node: connect it to one"))))
            }
        }
    }

    fn call_lender(&self, node: NodeId, body: &[Bytes]) -> Result<Vec<u8>, LenderError> {
        let call = async {
            let _place = self.routes.calls.acquire().await;
            self.cluster.endpoint().call_with_parts(node, kind::TARGET, body, CALL_TIME).await
        };
        let stopped = async {
            while !self.stopping() {
                tokio::time::sleep(STOP_LOOK).await;
            }
        };
        let failed = |e: CallError| {
            if is_late(&e) {
                return LenderError::Late;
            }
            LenderError::Lost(hint(&device_name(&self.cluster.view(), node), Some(&e)))
        };
        let flow = Flow::current();
        self.cluster.runtime().block_on(async {
            tokio::select! {
                answer = call => answer.map_err(failed),
                () = flow.interrupted() => Err(LenderError::Late),
                () = stopped => Err(LenderError::Lost(t!("this node is shutting down"))),
            }
        })
    }
}
