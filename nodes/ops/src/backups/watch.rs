//! A command that waits for the daemons has to tell slow work from work that is stuck. A first backup may take days,
//! and a copy for an unplugged disk may never come.
//!
//! [`BackupWatch`] polls the daemon and the state, shows the progress, and measures how long nothing has moved. After
//! [`TIMEOUT`] it returns the remaining work as text, and leaves it to the daemons. An election, a daemon's restart or
//! a short outage of a target must not count as a stall. Backups of other sources must not count as progress, unless
//! they are ahead on a target that is needed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use zoneward_actors::node::NodeReport;
use zoneward_actors::roles::scheduler::backup_queue::fit_of;
use zoneward_backup::packing::PackEvent;
use zoneward_backup::repack::awaited_copies::{waiting_message, waits_as_planned};
use zoneward_base::message::Text;
use zoneward_model::health::safety_rating::SILENT_MS;
use zoneward_model::planning::backup_queue::{NodeReadiness, outlasts_silence};
use zoneward_model::planning::gate::AwaitedWork;
use zoneward_model::planning::plan::{TargetCapacities, Work, plan, queue};
use zoneward_model::records::{
    Checkpoint, CheckpointState, Copy, Lease, MemberState, Node, Source, State, Task, TaskState,
};
use zoneward_sectors::ids::{CheckpointId, NodeId, SectorId, SourceId, TargetId};
use zoneward_zone::util::clock::now_ms;

use super::node_name;
use super::outage::{self, Outages};
use crate::OpContext;
use crate::errors::{Failure, table};
use crate::health::status::NodeStatus;
use crate::text::units::show_path;

/// The interval at which the daemon is polled, ms.
const POLL_MS: u64 = 250;
/// The interval at which the state is polled while another request may take the next turn, ms.
const QUICK_POLL_MS: u64 = 25;
/// A node whose report is older did not answer the last poll, ms.
const MISSED_MS: u64 = 1_000;
/// The number of polls before a node counts as silent.
const POLLS: usize = 3;
/// How often nodes that defer work are notified that a person waits.
const ASK_EVERY: Duration = Duration::from_secs(2);
/// Work that makes no progress for this long is left to the daemons.
pub const TIMEOUT: Duration = Duration::from_secs(8);

/// The user interface of a person who waits: it asks the state directory's daemon, and shows the progress.
pub trait Observer {
    fn status(&self) -> Result<NodeStatus, Failure>;
    /// Fails unless a majority of the voters answers.
    fn need_majority(&self) -> Result<(), Failure>;
    fn say(&self, line: &Text);
    fn warn(&self, line: &Text);
    fn label(&self, label: Text);
    fn bytes(&self, done: u64, total: u64);
}

/// Polls the zone, shows the progress, and detects a stall.
pub struct BackupWatch {
    observer: Box<dyn Observer>,
    stop: Arc<AtomicBool>,
    /// When the work last moved.
    still_since: Instant,
    /// The remaining work at that time, and the daemon's incarnation.
    seen: Option<(Vec<Text>, Option<u64>)>,
    /// The state at the last call of [`Self::progress`].
    before: State,
    /// The checkpoints that were last waited for.
    watched: Vec<CheckpointId>,
    outages: Outages,
    /// The most bytes that have waited for further copies, and those of them that are sent.
    to_copy: u64,
    copied: u64,
    /// The revision at the first poll. A later pause holds for this work too.
    first_revision: Option<u64>,
    /// When the daemons were last notified that a person waits.
    asked: Option<Instant>,
}

impl BackupWatch {
    pub fn new(observer: impl Observer + 'static) -> Self {
        Self {
            observer: Box::new(observer),
            stop: crate::process::interrupt::stop(),
            still_since: Instant::now(),
            seen: None,
            before: State::default(),
            watched: Vec::new(),
            outages: Outages::default(),
            to_copy: 0,
            copied: 0,
            first_revision: None,
            asked: None,
        }
    }

    pub(super) fn say(&self, line: &Text) {
        self.observer.say(line);
    }

    /// The daemon's status. Blocks while a needed target has an outage, up to its limit. Fails if the zone has lost its
    /// majority.
    pub(super) fn poll(&mut self, cx: &OpContext) -> Result<NodeStatus, Failure> {
        let mut reported = false;
        self.await_log(cx);
        loop {
            let status = self.status_with_majority(cx)?;
            self.ask_for_watched(cx, &status)?;
            let state = &*cx.state();
            let Some(target) = self.awaited(state, &status) else { return Ok(status) };
            for id in self.watched.iter().rev() {
                self.show(state, *id, &status);
            }
            // The work may go on with another target.
            let scope = Scope::of(state, &self.watched);
            let sends = |work: &Work| matches!(work, Work::Pack { .. } | Work::Copy { .. }) && scope.has(work);
            let mut steps = status.reports.values().filter(is_fresh).flat_map(|r| &r.steps);
            let moves = steps.any(|step| step.work.iter().any(sends) && step.still_seconds < TIMEOUT.as_secs());
            if !moves && !reported {
                reported = true;
                let name = target_name(state, target);
                let limit = outage::LIMIT.as_secs();
                self.observer.warn(&t!("stalled: target {name} is unreachable; waiting up to {limit} s for it"));
            }
            self.pause()?;
            // After the outage the daemon may be between two steps, and that is no stall yet.
            self.still_since = Instant::now();
        }
    }

    /// Asks nodes that defer work to do the watched checkpoints. This is repeated, because those may be the zone's own
    /// that come first, and because a daemon that restarts forgets all requests.
    fn ask_for_watched(&mut self, cx: &OpContext, status: &NodeStatus) -> Result<(), Failure> {
        let revision = *self.first_revision.get_or_insert_with(|| cx.state().revision);
        let is_held = status.reports.values().filter(is_fresh).any(|r| r.held.is_some());
        let is_due = match self.asked {
            Some(at) => at.elapsed() >= ASK_EVERY,
            None => true,
        };
        if is_held && is_due {
            for id in &self.watched {
                cx.ask_for(AwaitedWork::Checkpoint(*id), revision)?;
                self.asked = Some(Instant::now());
            }
        }
        Ok(())
    }

    /// Work has no lease while a slow disk writes its claim, or during an election. A confirmed read queues behind
    /// both, so its time is no stall. If the read fails, the stall continues.
    fn await_log(&mut self, cx: &OpContext) {
        let begun = Instant::now();
        let is_still = self.seen.is_some() && self.still_since.elapsed() > TIMEOUT / 2;
        if is_still && cx.confirmed_state().is_ok() {
            self.still_since += begun.elapsed();
        }
    }

    /// A target that has just failed, and that the watched checkpoints may still need.
    fn awaited(&mut self, state: &State, status: &NodeStatus) -> Option<TargetId> {
        let gone = self.outages.update(state, status);
        let any_is = |wanted: CheckpointState| {
            self.watched.iter().filter_map(|id| state.checkpoints.get(id)).any(|checkpoint| checkpoint.state == wanted)
        };
        if any_is(CheckpointState::Running) {
            return gone.first().copied();
        }
        if any_is(CheckpointState::Stored) {
            return gone.into_iter().find(|target| Scope::of(state, &self.watched).lacking().contains(target));
        }
        // A published checkpoint can be recovered from another target. Its further copies are left to the daemons.
        None
    }

    /// Gets the daemon's status and the newest state. Fails if the zone has lost its majority.
    fn status_with_majority(&self, cx: &OpContext) -> Result<NodeStatus, Failure> {
        let status = self.observer.status()?;
        let state = cx.newest_state();
        let is_off = |id: &&NodeId| fit_of(&state, &status.reports, **id, MISSED_MS) == NodeReadiness::Off;
        let may_lack_majority = status.voters.iter().filter(is_off).count() * 2 >= status.voters.len();
        if !may_lack_majority {
            return Ok(status);
        }
        match self.observer.need_majority() {
            Ok(()) => Ok(status),
            Err(failure) if failure.is(table::NO_LEADER) || failure.is(table::OUTCOME_UNKNOWN) => {
                Err(failure.why("work that has started continues automatically when they are online again"))
            }
            Err(failure) => Err(failure),
        }
    }

    /// Like [`poll`](Self::poll), but asks again if a node is silent: a busy one does not answer at once.
    pub(super) fn poll_patiently(&mut self, cx: &OpContext) -> Result<NodeStatus, Failure> {
        let mut status = self.poll(cx)?;
        for _ in 1..POLLS {
            let is_member = |node: &&Node| node.standing == MemberState::Member;
            let is_silent =
                |node: &Node| fit_of(&cx.state(), &status.reports, node.id, SILENT_MS) == NodeReadiness::Off;
            if !cx.state().nodes.values().filter(is_member).any(is_silent) {
                break;
            }
            self.pause()?;
            status = self.poll(cx)?;
        }
        Ok(status)
    }

    /// Waits for one poll interval, or until one of these checkpoints has ended.
    pub(super) fn pause_while_running(&self, cx: &OpContext, checkpoints: &[CheckpointId]) -> Result<(), Failure> {
        let until = Instant::now() + Duration::from_millis(POLL_MS);
        let runs = |state: &State, id| state.checkpoints.get(id).is_some_and(|c| c.is_running());
        while Instant::now() < until && checkpoints.iter().all(|id| runs(&cx.state(), id)) {
            self.short_pause(cx)?;
        }
        Ok(())
    }

    /// Sleeps very briefly, and refreshes the state.
    pub(super) fn short_pause(&self, cx: &OpContext) -> Result<(), Failure> {
        self.fail_if_interrupted()?;
        std::thread::sleep(Duration::from_millis(QUICK_POLL_MS));
        cx.newest_state();
        Ok(())
    }

    /// Shows how far these checkpoints are. Returns their remaining work in words, and for how long it has not moved.
    pub(super) fn progress(
        &mut self,
        state: &State,
        status: &NodeStatus,
        checkpoints: &[CheckpointId],
    ) -> (Vec<Text>, Duration) {
        self.watched = checkpoints.to_vec();
        for id in checkpoints.iter().rev() {
            self.show(state, *id, status);
        }
        let scope = Scope::of(state, checkpoints);
        if checkpoints.iter().all(|id| state.checkpoints.get(id).is_some_and(Checkpoint::is_complete)) {
            self.show_copies(&scope, status);
        }
        let lacking = scope.lacking();
        let mut left: Vec<Text> = checkpoints.iter().flat_map(|id| left(state, *id, status)).collect();
        left.dedup();
        left.extend(lacking.iter().map(|target| lacks(state, *target, status)));
        if !left.is_empty() {
            left.extend(held_back(state, status, checkpoints, &lacking));
        }
        // Work under a lease counts as progress, also another backup's that comes first on a target. Audits do not,
        // because they never end.
        let is_progress = |work: &Work| {
            let is_on_lacking_target = work.target().is_some_and(|target| lacking.contains(&target));
            !matches!(work, Work::Audit { .. }) && (scope.has(work) || is_on_lacking_target)
        };
        let is_asleep = |lease: &Lease| {
            fit_of(state, &status.reports, lease.node, SILENT_MS) == NodeReadiness::Off
                && outlasts_silence(state, lease)
        };
        let is_at_work = |lease: &Lease| lease.work.iter().any(is_progress) && !is_asleep(lease);
        let before = std::mem::replace(&mut self.before, state.clone());
        let has_moved = scope.has_moved_since(&before);
        // A new incarnation counts as a change, because the daemon's downtime is no stall.
        let incarnation = status.reports.get(&status.node).map(|r| r.incarnation);
        let now = Some((left.clone(), incarnation));
        if has_moved || self.seen != now || state.leases.values().any(is_at_work) {
            self.still_since = Instant::now();
            self.seen = now;
        }
        (left, self.still_since.elapsed())
    }

    /// Sleeps for one poll interval. Fails if the person has pressed Ctrl-C.
    pub(super) fn pause(&self) -> Result<(), Failure> {
        self.fail_if_interrupted()?;
        std::thread::sleep(Duration::from_millis(POLL_MS));
        Ok(())
    }

    fn fail_if_interrupted(&self) -> Result<(), Failure> {
        if !self.stop.load(Ordering::Relaxed) {
            return Ok(());
        }
        Err(Failure::new(table::WAIT_INTERRUPTED, "stopped waiting").help(
            "work that has started continues in the background: zoneward status shows it. To cancel a backup: \
             zoneward backup --stop",
        ))
    }

    fn show(&self, state: &State, checkpoint: CheckpointId, status: &NodeStatus) {
        let mine = |w: &Work| matches!(w, Work::Pack { checkpoint: c, .. } if *c == checkpoint);
        let steps = status.reports.values().flat_map(|r| &r.steps);
        let packing: Vec<_> = steps.filter(|s| s.work.iter().any(mine)).collect();
        if let Some(step) = packing.first() {
            self.observer
                .bytes(packing.iter().map(|s| s.done_bytes).sum(), packing.iter().map(|s| s.total_bytes).sum());
            self.observer.label(step.label.clone());
        } else if state.checkpoints.get(&checkpoint).is_some_and(|c| c.is_complete()) {
            self.observer.label(PackEvent::FINISHING.into());
        }
    }

    /// Shows the further copies for all targets as one piece of work.
    fn show_copies(&mut self, scope: &Scope<'_>, status: &NodeStatus) {
        let mut waiting = queue::bytes(scope.state, &TargetCapacities::default(), |sector| scope.has_sector(sector));
        waiting.retain(|target, _| reaching(*target, status).next().is_some());
        let mut left: u64 = waiting.values().sum();
        for step in status.reports.values().flat_map(|r| &r.steps) {
            if let [work @ Work::Copy { sector, target }] = &step.work[..]
                && scope.has(work)
                && scope.state.copies.of(*sector).any(|copy| copy.target == *target && !copy.is_stored())
            {
                left = left.saturating_sub(step.done_bytes);
            }
        }
        self.to_copy = self.to_copy.max(left);
        self.copied = self.copied.max(self.to_copy - left);
        if self.to_copy > 0 {
            self.observer.bytes(self.copied, self.copied + left);
        }
    }

    /// Waits until these checkpoints are done or stalled. Returns the remaining work as text.
    pub(super) fn wait_until_done(
        &mut self,
        cx: &OpContext,
        checkpoints: &[CheckpointId],
    ) -> Result<Vec<Text>, Failure> {
        loop {
            let status = self.poll(cx)?;
            let state = &*cx.state();
            let (left, still) = self.progress(state, &status, checkpoints);
            let alive = |id| state.checkpoints.get(id).is_some_and(|c| c.state != CheckpointState::Abandoned);
            if left.is_empty() || !checkpoints.iter().any(alive) {
                return Ok(Vec::new());
            }
            if still > TIMEOUT {
                return Ok(left);
            }
            self.pause()?;
        }
    }
}

/// The work that a command waits for: all but that of other sources' backups, which may take days.
struct Scope<'a> {
    state: &'a State,
    own: &'a [CheckpointId],
    sources: BTreeSet<SourceId>,
}

impl<'a> Scope<'a> {
    fn of(state: &'a State, own: &'a [CheckpointId]) -> Self {
        let sources: BTreeSet<_> =
            own.iter().filter_map(|id| state.checkpoints.get(id)).flat_map(|c| c.reads()).collect();
        Self { state, own, sources }
    }

    /// Whether the work of a checkpoint is somebody else's: that of a running one, or of one with other sources.
    fn is_foreign(&self, id: &CheckpointId) -> bool {
        if self.own.contains(id) {
            return false;
        }
        let Some(other) = self.state.checkpoints.get(id) else { return false };
        other.is_running() || !other.reads().any(|source| self.sources.contains(&source))
    }

    /// Whether a sector or a stored copy has come or gone.
    fn has_moved_since(&self, before: &State) -> bool {
        for (_, old, new) in self.state.copies.changes_since(&before.copies) {
            let was_stored = old.is_some_and(Copy::is_stored);
            let is_stored = new.is_some_and(Copy::is_stored);
            if was_stored != is_stored
                && let Some(copy) = new.or(old)
                && self.has_sector(copy.sector)
            {
                return true;
            }
        }
        self.state.sectors.changes_since(&before.sectors).any(|(_, old, new)| match (old, new) {
            (Some(sector), None) | (None, Some(sector)) => sector.system || !self.is_foreign(&sector.checkpoint),
            _ => false,
        })
    }

    fn has_sector(&self, id: SectorId) -> bool {
        match self.state.sectors.get(&id) {
            Some(sector) => sector.system || !self.is_foreign(&sector.checkpoint),
            None => true,
        }
    }

    fn has(&self, work: &Work) -> bool {
        match work {
            Work::Pack { checkpoint, .. } => !self.is_foreign(checkpoint),
            Work::Copy { sector, .. } | Work::Stage { sector } => self.has_sector(*sector),
            _ => true,
        }
    }

    /// The targets that lack copies or the head.
    fn lacking(&self) -> BTreeSet<TargetId> {
        let planned = plan(self.state).into_iter().filter(|w| matches!(w, Work::Copy { .. } | Work::Publish { .. }));
        let held = self.state.leases.values().flat_map(|l| &l.work).copied();
        planned.chain(held).filter(|w| self.has(w)).filter_map(|w| w.target()).collect()
    }
}

/// Whether a report is recent enough to show that its node is online.
pub(super) fn is_fresh(report: &&NodeReport) -> bool {
    now_ms().saturating_sub(report.at_ms) < SILENT_MS
}

/// Describes the remaining work of a checkpoint but for its copies, and what each piece waits for.
fn left(state: &State, id: CheckpointId, status: &NodeStatus) -> Vec<Text> {
    let Some(checkpoint) = state.checkpoints.get(&id) else { return Vec::new() };
    let up: BTreeSet<NodeId> = status.reports.values().filter(is_fresh).map(|r| r.node).collect();
    let mut all = Vec::new();
    if checkpoint.rewrite.is_some() && checkpoint.is_running() && waits_as_planned(state) {
        return all;
    }
    if checkpoint.state == CheckpointState::Running {
        for task in checkpoint.tasks.iter().filter(|task| task.state == TaskState::Running) {
            if let Some(source) = state.sources.get(&task.source) {
                all.push(waits_for(state, source, task, &up));
            }
        }
        let actor = if checkpoint.is_prune() { "pruner" } else { "packer" };
        if all.is_empty() {
            let waiting = if checkpoint.rewrite.is_some() { waiting_message(state) } else { None };
            all.push(waiting.unwrap_or_else(|| t!("the backup is about to finish")));
        } else if let Some(health) = status.actors.get(actor)
            && health.state == "waiting"
            && let Some(why) = &health.last_error
        {
            all.push(t!("this node will retry soon: {why}"));
        }
    }
    if checkpoint.state == CheckpointState::Stored {
        all.push(t!("the zone metadata for this backup is not on the targets yet"));
    }
    all
}

/// The reasons why nodes defer these checkpoints, or copies to these targets.
fn held_back(
    state: &State,
    status: &NodeStatus,
    checkpoints: &[CheckpointId],
    targets: &BTreeSet<TargetId>,
) -> BTreeSet<Text> {
    let mut all = BTreeSet::new();
    for report in status.reports.values().filter(is_fresh) {
        let Some(held) = &report.held else { continue };
        let holds_checkpoint = checkpoints.iter().any(|id| held.checkpoints.contains(id));
        let holds_copies = !held.targets.is_disjoint(targets);
        if holds_checkpoint || holds_copies {
            all.insert(crate::zone::pause::hold_text(held.why, &state.label(report.node)));
        }
    }
    all
}

/// The online nodes that can use a target directly.
pub(super) fn reaching(target: TargetId, status: &NodeStatus) -> impl Iterator<Item = NodeId> {
    status.reports.values().filter(is_fresh).filter(move |r| !r.away.contains_key(&target)).map(|r| r.node)
}

fn target_name(state: &State, target: TargetId) -> String {
    match state.targets.get(&target) {
        Some(known) => known.name.clone(),
        None => target.to_string(),
    }
}

fn lacks(state: &State, target: TargetId, status: &NodeStatus) -> Text {
    let name = target_name(state, target);
    if status.reports.values().any(|report| report.signs.targets.contains(&target)) {
        return t!(
            "target {name} has checkpoints that are unknown to this zone, so it is not being updated. To keep the \
             checkpoints of both: zoneward zone reunite"
        );
    }
    match reaching(target, status).next() {
        Some(_) => t!("target {name} is missing copies"),
        None => t!("target {name} cannot be reached and will get its copies later"),
    }
}

/// Says why a source is not packed yet. `up` has the nodes that answer.
fn waits_for(state: &State, source: &Source, task: &Task, up: &BTreeSet<NodeId>) -> Text {
    let path = show_path(&state.full_name(source));
    let name = |node: NodeId| node_name(state, node);
    if let Some((node, passed)) = task.passed.iter().next() {
        let others: Vec<String> = state.readers(source).filter(|n| !task.passed.contains_key(n)).map(name).collect();
        return t!(
            "{path} is waiting for {}: {} cannot read it ({})",
            Text::join(others.iter(), " or "),
            name(*node),
            passed.why
        );
    }
    let has_reader = source.nodes.is_empty() || source.nodes.iter().any(|node| up.contains(node));
    if has_reader {
        return t!("{path} is not packed yet");
    }
    let names: Vec<String> = source.nodes.iter().copied().map(name).collect();
    t!("{path} is waiting for {}, which is not responding: no other node can read it", Text::join(names.iter(), " or "))
}
