//! Automatic work must wait during a pause, on battery, or on a metered network. All such work passes this one gate.
//! [`zoneward_model::planning::gate`] has the rules. This file gives them the facts, and stops running work when the
//! facts change.
//!
//! Checking whether the network is metered starts a process, so that is done often only while work runs or waits.
//! Users' requests are kept in memory: after a restart, their work counts as automatic, unless a command still waits
//! for it.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use zoneward_model::commands::Command;
use zoneward_model::planning::gate::{AwaitedWork, HoldReason, WorkCost, WorkGate, WorkRequest};
use zoneward_model::planning::pause::ZonePause;
use zoneward_model::planning::plan::Work;
use zoneward_model::records::State;
use zoneward_sectors::ids::{CheckpointId, TargetId};
use zoneward_transport::kind;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::clock::steady_ms;

use crate::node::RunningNode;
use crate::node::machine_load::{LoadWatch, MachineLoad};

/// How often running work is compared with the gate.
const CHECK_EVERY: Duration = Duration::from_millis(250);
/// How long the answer whether the network is metered is cached: while work runs, while work waits, and otherwise.
const LINE_AGE_AT_WORK: Duration = Duration::from_secs(5);
const LINE_AGE_WAITING: Duration = Duration::from_secs(15);
const LINE_AGE_IDLE: Duration = Duration::from_secs(300);
/// How long a request lasts unless it is renewed. Yesterday's request must not use today's metered connection.
const BACKUP_REQUEST_MS: u64 = 12 * 3_600_000;
const MOVE_REQUEST_MS: u64 = 60_000;
const REQUESTS_MAX: usize = 64;
/// How long another node may take to accept a request.
const REPORT_TIME: Duration = Duration::from_secs(5);

/// The work that a node defers, for its report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeferredWork {
    pub why: HoldReason,
    /// Backups and prunes that have begun.
    pub checkpoints: BTreeSet<CheckpointId>,
    /// Targets that wait for copies.
    pub targets: BTreeSet<TargetId>,
}

#[derive(Default)]
pub(crate) struct GateFacts {
    /// Locked during a measurement, which may take seconds.
    watch: Mutex<LoadWatch>,
    load: Mutex<MachineLoad>,
    /// Each with its expiry by the monotonic clock, the newest last.
    requests: Mutex<VecDeque<(WorkRequest, u64)>>,
    /// The revision of the last pause, and the monotonic time when it was first seen.
    pause_seen: Mutex<Option<(u64, u64)>>,
}

impl GateFacts {
    fn note(&self, mut request: WorkRequest, steady_ms: u64) {
        let mut all = self.requests.lock();
        let position = all.iter().position(|(known, _)| known.wanted == request.wanted && known.on == request.on);
        if let Some(at) = position
            && let Some((known, _)) = all.remove(at)
        {
            request.revision = request.revision.max(known.revision);
        }
        if all.len() >= REQUESTS_MAX {
            all.pop_front();
        }
        let life_ms = match request.wanted {
            AwaitedWork::Checkpoint(_) => BACKUP_REQUEST_MS,
            AwaitedWork::Move { .. } => MOVE_REQUEST_MS,
        };
        all.push_back((request, steady_ms + life_ms));
    }

    fn requests(&self, steady_ms: u64) -> Vec<WorkRequest> {
        self.requests.lock().iter().filter(|(_, end_ms)| steady_ms < *end_ms).map(|(request, _)| *request).collect()
    }

    /// A wall clock that stands still or is set back must not prolong a pause.
    fn has_run_out(&self, pause: ZonePause, steady_ms: u64) -> bool {
        let mut seen = self.pause_seen.lock();
        let seen_ms = match *seen {
            Some((revision, seen_ms)) if revision == pause.revision => seen_ms,
            _ => steady_ms,
        };
        *seen = Some((pause.revision, seen_ms));
        steady_ms.saturating_sub(seen_ms) >= pause.length_ms()
    }

    fn look(&self, line_age: Duration) {
        let mut watch = self.watch.lock();
        let seen = watch.look(line_age);
        *self.load.lock() = seen;
    }
}

impl RunningNode {
    /// The machine's last measured load, and whether the zone's pause holds here.
    pub(crate) fn load(&self) -> MachineLoad {
        let state = self.cluster.view();
        let is_paused = match state.policy.pause {
            Some(pause) => {
                !self.gate_facts.has_run_out(pause, steady_ms()) && state.pause_at(self.cluster.time().now_ms).is_some()
            }
            None => false,
        };
        MachineLoad { is_paused, ..*self.gate_facts.load.lock() }
    }

    /// The chore that measures the machine's load.
    pub(crate) fn look_around(&self) {
        let has_work = |held: DeferredWork| !held.checkpoints.is_empty() || !held.targets.is_empty();
        let is_metered = self.hold(WorkCost::TRANSFER) == Some(HoldReason::Metered);
        let waits = is_metered && self.held_work().is_some_and(has_work);
        self.gate_facts.look(if waits { LINE_AGE_WAITING } else { LINE_AGE_IDLE });
    }

    /// Refreshes the facts for work that begins or runs. This may take seconds, so no actor's `choose` calls it.
    pub(crate) fn look_for_work(&self) {
        let spares_line = !self.cluster.view().policy.conditions.on_metered;
        self.gate_facts.look(if spares_line { LINE_AGE_AT_WORK } else { LINE_AGE_IDLE });
    }

    /// Why work of this cost waits, if no user requested it.
    pub fn hold(&self, cost: WorkCost) -> Option<HoldReason> {
        self.load().restraints(&self.cluster.view().policy.conditions).hold(cost)
    }

    /// The current gate. `None` if it defers nothing.
    pub fn gate<'a>(&self, state: &'a State) -> Option<WorkGate<'a>> {
        let conditions = &state.policy.conditions;
        let own = self.load().restraints(conditions);
        let mut heard = self.last_heard();
        if own.is_free() && !heard.values().any(|load| load.restraints(conditions).is_metered) {
            return None;
        }
        let is_present = |id| self.is_reachable(id) && self.cluster.endpoint().linked_at(id).is_some();
        heard.retain(|id, _| *id != self.id() && is_present(*id));
        let mut others = std::collections::BTreeMap::new();
        for (id, load) in heard {
            // Their reports may be older than the pause, or than its end.
            others.insert(id, MachineLoad { is_paused: own.is_paused, ..load }.restraints(conditions));
        }
        let requests = self.gate_facts.requests(steady_ms());
        Some(WorkGate { state, me: self.id(), own, others, requests })
    }

    /// Why this work has to wait: the first reason that holds for any part of it.
    pub(crate) fn hold_work(&self, state: &State, work: &[Work]) -> Option<HoldReason> {
        let gate = self.gate(state)?;
        work.iter().find_map(|one| gate.hold(one))
    }

    /// The planned work that the gate defers here. `None` if nothing restricts this node.
    pub(crate) fn held_work(&self) -> Option<DeferredWork> {
        // A witness has no work.
        self.parts.as_ref()?;
        let state = self.cluster.view();
        let gate = self.gate(&state)?;
        let mut why = gate.own.hold(WorkCost::TRANSFER);
        let mut checkpoints = BTreeSet::new();
        let mut targets = BTreeSet::new();
        let reads = |source| state.sources.get(&source).is_some_and(|source| state.can_read(self.id(), source));
        for work in self.memory.plan(&state, self.takes(&state)).into_iter().filter(|w| state.lease_of(w).is_none()) {
            let Some(hold) = gate.hold(&work) else { continue };
            match work {
                Work::Pack { checkpoint, source } if reads(source) => checkpoints.insert(checkpoint),
                Work::WriteSystem { checkpoint } => checkpoints.insert(checkpoint),
                Work::Copy { target, .. } if self.reaches(target) => targets.insert(target),
                _ => continue,
            };
            why.get_or_insert(hold);
        }
        Some(DeferredWork { why: why?, checkpoints, targets })
    }

    /// Runs work while a second thread sets `stop` as soon as it `must_stop`.
    pub(crate) fn until<T>(
        &self,
        stop: &AtomicBool,
        must_stop: impl Fn() -> bool + Sync,
        work: impl FnOnce() -> T,
    ) -> T {
        let (end, ended) = crossbeam_channel::bounded::<()>(0);
        std::thread::scope(|scope| {
            // Dropped on a panic too, or the scope would wait for ever.
            let _end = end;
            scope.spawn(|| {
                while ended.recv_timeout(CHECK_EVERY).is_err_and(|e| e.is_timeout()) {
                    self.look_for_work();
                    if must_stop() {
                        stop.store(true, Ordering::SeqCst);
                        return;
                    }
                }
            });
            work()
        })
    }

    /// Runs work that has no lease, and gives it its stop flag. Fails with `Interrupted` if it `must_stop` before its
    /// end.
    pub fn unless<T>(
        &self,
        must_stop: impl Fn() -> bool + Sync,
        work: impl FnOnce(&Arc<AtomicBool>) -> T,
    ) -> Result<T, ZoneError> {
        self.look_for_work();
        if must_stop() {
            return Err(ZoneError::Interrupted);
        }
        let stop = Arc::new(AtomicBool::new(false));
        let done = self.until(&stop, must_stop, || work(&stop));
        if stop.load(Ordering::SeqCst) { Err(ZoneError::Interrupted) } else { Ok(done) }
    }

    /// Like [`Self::unless`], for work that every restriction defers, and that ends with the node.
    pub(crate) fn gated<T>(&self, work: impl FnOnce(&Arc<AtomicBool>) -> T) -> Result<T, ZoneError> {
        self.unless(|| self.stopping() || self.is_restrained(), work)
    }

    pub(crate) fn is_restrained(&self) -> bool {
        self.hold(WorkCost::TRANSFER).is_some()
    }

    /// Notes that a user waits for the work of this command, if it begins a backup or a prune.
    pub fn ask_for_work_of(&self, command: &Command) {
        if let Command::OpenCheckpoint { checkpoint, .. } | Command::OpenRewrite { checkpoint, .. } = command {
            let revision = self.cluster.view().revision;
            self.spread_request(WorkRequest { wanted: AwaitedWork::Checkpoint(*checkpoint), on: self.id(), revision });
        }
    }

    /// Records a request, and sends it to the online nodes as the body of a call for a report.
    pub(crate) fn spread_request(&self, request: WorkRequest) {
        self.note_request(request);
        let body = serde_json::json!(request).to_string();
        for id in self.cluster.members().into_keys().filter(|id| *id != self.id()) {
            let endpoint = self.cluster.endpoint().clone();
            let body = body.clone();
            // Nobody waits for an offline node. The conditions apply to it when it is back.
            self.cluster
                .runtime()
                .spawn(async move { drop(endpoint.call(id, kind::REPORT, body.as_bytes(), REPORT_TIME).await) });
        }
    }

    pub(crate) fn note_request(&self, request: WorkRequest) {
        self.gate_facts.note(request, steady_ms());
        self.cluster.rouse();
    }
}

#[cfg(test)]
mod tests {
    use zoneward_sectors::ids::NodeId;

    use super::*;

    #[test]
    fn a_pause_runs_out_by_the_steady_clock_however_it_is_dated() {
        let facts = GateFacts::default();
        let pause = ZonePause { revision: 1, from_ms: 5, seconds: 60, since_ms: 0 };
        assert!(!facts.has_run_out(pause, 1_000) && !facts.has_run_out(pause, 60_999));
        assert!(facts.has_run_out(ZonePause { from_ms: 0, ..pause }, 61_000));
        assert!(!facts.has_run_out(ZonePause { revision: 2, ..pause }, 61_000));
    }

    #[test]
    fn requests_are_bounded_and_end_unless_they_are_renewed() {
        let facts = GateFacts::default();
        let request = |n, revision| WorkRequest {
            wanted: AwaitedWork::Checkpoint(CheckpointId([n; 16])),
            on: NodeId([1; 16]),
            revision,
        };
        for n in 0..100 {
            facts.note(request(n, 7), 0);
        }
        facts.note(request(99, 3), 1);
        assert_eq!(facts.requests(1).len(), REQUESTS_MAX);
        assert_eq!(facts.requests(BACKUP_REQUEST_MS), [request(99, 7)]);
    }
}
