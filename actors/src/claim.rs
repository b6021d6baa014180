//! All nodes see the same planned work, but each step must be done by only one. Every actor uses this file to get from
//! the plan to a finished step.
//!
//! [`choose`] picks work that this node can do and that the gate allows. [`run`] claims it under a lease, hands it to
//! the executor in [`zoneward_backup::work`], and shows its progress. A step is stopped when the gate closes, and its
//! work stays planned. A failure is remembered, so that other work comes first for a while.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use zoneward_backup::copies::copy_sector::{CopyProgress, UnfinishedCopyPolicy};
use zoneward_backup::packing::PackEvent;
use zoneward_backup::packing::plan_source::SurveyedSources;
use zoneward_backup::work::{NodeSupport, StepContext, run_one, under_lease};
use zoneward_model::planning::choose::{ChoosingNode, WorkKind, choose_of};
use zoneward_model::planning::gate::writes_to_paused_target;
use zoneward_model::planning::plan::{Work, queue};
use zoneward_model::records::State;
use zoneward_sectors::ids::{NodeId, SectorId, TargetId};
use zoneward_sectors::pack::PackProgress;
use zoneward_sectors::system::priority::WorkerPriority;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::{Authority, Zone};

use crate::node::RunningNode;
use crate::node::running_steps::RunningStep;
use crate::roles::uploader;

/// The pause between two samples of a running step's progress, ms.
pub const METER_MS: u64 = 100;
/// The pause between two counts of the bytes that are queued behind a copy.
const QUEUE_EVERY: Duration = Duration::from_secs(5);

/// This node's next work of a kind, as far as it `fits`. `busy` are the targets of the steps that the role runs
/// already.
pub fn choose(
    kind: WorkKind,
    state: &State,
    node: &RunningNode,
    busy: &[TargetId],
    fits: impl Fn(&Work) -> bool,
) -> Option<Vec<Work>> {
    let leads = node.cluster.leads();
    let gate = node.gate(state);
    let passes = |w: &Work| gate.as_ref().is_none_or(|gate| gate.hold(w).is_none());
    let may_audit = |t| gate.as_ref().is_none_or(|gate| gate.hold_audits(t).is_none());
    // Only packing writes through other nodes. All other work stays with the node that has direct access to the target.
    let reaches = |t| match kind {
        WorkKind::Pack => node.reaches(t) || node.lender(t).is_some(),
        WorkKind::Audit => node.reaches(t) && may_audit(t),
        _ => node.reaches(t),
    };
    let is_busy = |w: &Work| w.target().is_some_and(|t| busy.contains(&t));
    let me = ChoosingNode {
        id: node.id(),
        reaches: &reaches,
        rests: &|w| is_busy(w) || node.memory.rests(w),
        reports_silence: &|t| leads && may_audit(t),
    };
    let mut plan = node.memory.plan(state, node.takes(state));
    plan.retain(passes);
    if kind == WorkKind::Stage {
        // A sector that is too long must not hide a shorter one.
        plan.retain(|w| matches!(w, Work::Stage { sector } if node.has_space_to_stage(state, *sector)));
    }
    let now_ms = node.cluster.time().now_ms;
    let mut work = if kind == WorkKind::Pack {
        // One checkpoint is chosen. It must not be that of another actor or node.
        let packs = plan.iter().copied().filter(|w| matches!(w, Work::Pack { .. }) && fits(w));
        choose_of(kind, state, &me, now_ms, &packs.collect::<Vec<_>>())
    } else {
        choose_of(kind, state, &me, now_ms, &plan)
    };
    work.retain(|w| !is_busy(w) && fits(w) && passes(w));
    if work.is_empty() { None } else { Some(work) }
}

/// Claims work and does it. Returns false if another node was faster.
pub fn run(node: &Arc<RunningNode>, work: &[Work]) -> Result<bool, ZoneError> {
    run_as(work.first().map_or("nothing", Work::kind), node, work)
}

/// Like [`run`]. Users see the work as this `kind`.
pub fn run_as(kind: &'static str, node: &Arc<RunningNode>, work: &[Work]) -> Result<bool, ZoneError> {
    node.look_for_work();
    if node.hold_work(&node.view(), work).is_some() {
        return Err(ZoneError::Interrupted);
    }
    let done = under_lease(&mut node.zone(None)?, node.incarnation, work, |zone, epoch| {
        // The claim may have waited long for a quorum. The step gets the current targets and keys.
        let borrows = work.iter().any(|w| matches!(w, Work::Pack { .. }) || uploader::is_for(node, &node.view(), w));
        *zone = if borrows { node.zone(Some(epoch)) } else { node.available_zone(Some(epoch)) }?;
        // A sector that another node has left open here could not be deleted by this step.
        node.close_left_sectors();
        let shown = node.board.show(RunningStep::new(epoch, kind, work.to_vec()));
        let running = &*shown.running;
        // Read-aheads may outlive the step. They must still see its stop.
        zone.stop_transfers_on(running.stop.clone());
        node.until(&running.stop, || must_stop(node, running), || LocalStep { node, running }.run(zone))
            .inspect_err(|e| remember(node, work, e))
    });
    if let Some(Work::Publish { target } | Work::Audit { target, .. }) = work.first() {
        node.wakes_disk(*target);
    }
    Ok(done?.is_some())
}

/// True if a step must stop now. Its work stays planned, and the next holder resumes it.
fn must_stop(node: &RunningNode, running: &RunningStep) -> bool {
    let state = node.view();
    if let Some(why) = node.hold_work(&state, &running.work) {
        tracing::debug!(lease = running.epoch, work = running.kind, ?why, "step held back");
        return true;
    }
    writes_to_paused_target(&state, running.epoch)
}

/// Notes a failure, so that other work comes first for a while.
fn remember(node: &RunningNode, work: &[Work], e: &ZoneError) {
    if let Some(target) = work.first().and_then(Work::target) {
        node.doubt(target);
        if matches!(e, ZoneError::OlderHome { .. }) {
            node.saw_unknown_head(target);
        }
    }
    // The fault may also be with the targets that were read or packed to.
    if matches!(work.first(), Some(Work::Pack { .. } | Work::WriteSystem { .. })) || e.is_unreadable() {
        for target in node.reached().into_keys() {
            node.doubt(target);
        }
    }
    if let Some(no_room) = crate::node::no_space::NoSpaceReport::of(&node.view(), work, e) {
        node.memory.pruning(|p| p.no_room = Some(no_room));
    }
    // A step that was told to stop did not fail.
    if matches!(e, ZoneError::LeaseEnded | ZoneError::Interrupted) {
        return;
    }
    // A target that refused a sector for its length still gets shorter ones.
    let is_length_noted = node.memory.refused.note(&node.view(), work, e);
    if !is_length_noted {
        node.memory.failed(work, e.is_unreadable());
    }
}

pub(super) struct LocalStep<'a> {
    pub node: &'a Arc<RunningNode>,
    pub running: &'a RunningStep,
}

impl LocalStep<'_> {
    fn run(&self, zone: &mut Zone) -> Result<(), ZoneError> {
        self.metered(|pack, copy, tell| {
            let threads = self.node.threads_now();
            let surveyed = SurveyedSources::new();
            let unfinished = UnfinishedCopyPolicy::Keep;
            let takes = &self.node.takes(zone.state());
            let cx = StepContext { takes, threads, pack, copy, tell, surveyed, unfinished, daemon: Some(self) };
            run_one(zone, &self.running.work, cx).map(drop)
        })
    }

    /// Runs work at low priority, while a second thread copies its progress to the board.
    pub fn metered<T>(
        &self,
        work: impl FnOnce(&Arc<PackProgress>, &CopyProgress, &mut dyn FnMut(PackEvent<'_>)) -> T,
    ) -> T {
        WorkerPriority::Low.choose();
        let pack = &Arc::new(PackProgress { stop: self.running.stop.clone(), ..PackProgress::default() });
        let copy = &CopyProgress { stop: self.running.stop.clone(), ..CopyProgress::default() };
        let (end, ended) = crossbeam_channel::bounded::<()>(0);
        std::thread::scope(|scope| {
            // Dropped on a panic too, or the scope would wait for ever.
            let _end = end;
            scope.spawn(|| {
                let mut counted = None;
                while ended.recv_timeout(Duration::from_millis(METER_MS)).is_err_and(|e| e.is_timeout()) {
                    if counted.is_none_or(|at: Instant| at.elapsed() > QUEUE_EVERY) {
                        self.count_queue();
                        counted = Some(Instant::now());
                    }
                    self.count(pack, copy);
                }
            });
            work(pack, copy, &mut |event: PackEvent<'_>| self.show(event, pack))
        })
    }

    fn count_queue(&self) {
        let [Work::Copy { sector, target }] = self.running.work[..] else { return };
        let state = self.node.view();
        let sealed = queue::bytes(&state, &self.node.takes(&state), |other| other != sector).remove(&target);
        self.running.waiting.store(sealed.unwrap_or(0).saturating_add(queue::unpacked_bytes(&state, target)), Relaxed);
    }

    fn count(&self, pack: &PackProgress, copy: &CopyProgress) {
        let total = copy.total.load(Relaxed);
        if total > 0 {
            self.running.total.store(total, Relaxed);
            let done = copy.done.load(Relaxed);
            self.running.skipped.store(copy.all.skipped.load(Relaxed), Relaxed);
            self.running.done.store(done, Relaxed);
        } else {
            // Staging counts on the board itself.
            self.running.done.fetch_max(pack.read.load(Relaxed), Relaxed);
        }
    }

    fn show(&self, event: PackEvent<'_>, pack: &PackProgress) {
        if let PackEvent::Packing { path, bytes } = event {
            self.running.begin_source(path.to_string_lossy().into_owned(), bytes, pack.read.load(Relaxed));
        }
        self.running.total.fetch_add(event.bytes_found(), Relaxed);
        if let Some(label) = event.label() {
            self.running.say(label);
        }
    }
}

impl NodeSupport for LocalStep<'_> {
    fn answers(&self, nodes: &[NodeId]) -> bool {
        self.node.answers(nodes)
    }

    fn has_readers(&self) -> bool {
        self.node.reports();
        self.node.hears_of_reader()
    }

    fn now_ms(&self) -> u64 {
        self.node.cluster.time().now_ms
    }

    fn doubt(&self, target: TargetId) {
        self.node.doubt(target);
    }

    fn stage(&self, zone: &mut Zone, sector: SectorId) -> Result<(), ZoneError> {
        crate::roles::stager::stage(zone, self.node, sector, self.running)
    }
}
