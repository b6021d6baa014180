//! Waits for checkpoints that the zone's daemons make, until they are done or make no more progress.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use zoneward_actors::backup::Event;
use zoneward_actors::clock::now_ms;
use zoneward_actors::node::NodeReport;
use zoneward_actors::node::engine::turns::fit_of;
use zoneward_actors::zone::Zone;
use zoneward_consensus::model::{CheckpointState, Lease, Node, Source, Standing, State, Task, TaskState};
use zoneward_consensus::plan::{Work, plan};
use zoneward_consensus::turns::{Fit, outlasts_silence};
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::status::Status;
use zoneward_ops::units::show_path;
use zoneward_sectors::ids::{CheckpointId, NodeId, SectorId, TargetId};

use super::outage::{self, Outages};
use super::via_daemon::stopped;
use crate::cli::Global;
use crate::commands::node::{SILENT_MS, client_failed};
use crate::commands::serving;
use crate::daemon::client::{Client, ClientError};
use crate::output::Out;
use crate::progress::{Display, Meter};

/// How often the daemon is asked, ms.
const LOOK_MS: u64 = 250;
/// Somebody else may begin the next checkpoint as soon as one ends: that is looked for so often, ms.
const BESIDE_MS: u64 = 25;
/// A device whose report is older did not answer the last look, ms.
const MISSED_MS: u64 = 1_000;
/// A device that does not answer is asked so often in all.
const LOOKS: usize = 3;
/// Work that makes no progress for this long is left to the daemons.
pub const PATIENCE: Duration = Duration::from_secs(8);

/// Looks at the zone again and again, and shows how far it is.
pub struct BackupWatch {
    client: Client,
    meter: Arc<Meter>,
    out: Out,
    shown: Display,
    stop: Arc<AtomicBool>,
    still_since: Instant,
    seen: Option<(Vec<String>, usize, usize, Option<u64>)>,
    /// The checkpoint that only waits for devices that are away, and since when.
    away: Option<(CheckpointId, Instant)>,
    /// The checkpoints that were last waited for.
    watched: Vec<CheckpointId>,
    outages: Outages,
}

impl BackupWatch {
    /// Fails without a majority, because nothing would move.
    pub fn begin(g: &Global) -> Result<Self, Failure> {
        let client = serving(g).ok_or_else(stopped)?;
        client.need_majority().map_err(client_failed)?;
        let meter = Arc::new(Meter::default());
        meter.bytes.store(true, Ordering::Relaxed);
        let shown = Display::start(g, meter.clone(), |_| {});
        let (stop, still_since) = (zoneward_ops::interrupt::stop(), Instant::now());
        let (out, watched, outages) = (g.out(), Vec::new(), Outages::default());
        Ok(Self { client, meter, out, shown, stop, still_since, seen: None, away: None, watched, outages })
    }

    /// How the zone does now, once the outage of a needed target is over or has lasted too long. Fails if the zone has
    /// lost its majority.
    pub fn look(&mut self, zone: &mut Zone) -> Result<Status, Failure> {
        let (mut has_waited, mut told) = (false, false);
        loop {
            let status = self.run_job_once(zone)?;
            let state = zone.state();
            let Some(target) = self.awaited(state, &status) else {
                if has_waited {
                    // The daemon may be between two steps, and that is no standstill yet.
                    self.still_since = Instant::now();
                }
                return Ok(status);
            };
            has_waited = true;
            self.watched.iter().rev().for_each(|id| self.show(state, *id, &status));
            // The work may go on with another target.
            let scope = Scope::of(state, &self.watched);
            let sends = |w: &Work| matches!(w, Work::Pack { .. } | Work::Copy { .. }) && scope.has(w);
            let mut steps = status.reports.values().filter(fresh).flat_map(|r| &r.steps);
            let moves = steps.any(|s| s.work.iter().any(sends) && s.still_seconds < PATIENCE.as_secs());
            if !moves && !std::mem::replace(&mut told, true) {
                let (name, limit) = (target_name(state, target), outage::LIMIT.as_secs());
                self.shown.clear();
                self.out.warn(format!("stalled: target {name} has gone away; waiting up to {limit} s for it"));
            }
            self.pause()?;
        }
    }

    /// A target that has just gone away, and that the watched checkpoints may still need.
    fn awaited(&mut self, state: &State, status: &Status) -> Option<TargetId> {
        let gone = self.outages.look(state, status);
        let any_is =
            |wanted| self.watched.iter().any(|id| state.checkpoints.get(id).is_some_and(|c| c.state == wanted));
        // A checkpoint that another target shows can be recovered. Its further copies are left to the daemons.
        let lacks = |target: &TargetId| Scope::of(state, &self.watched).lacking().contains(target);
        let is_needed =
            |target: &TargetId| any_is(CheckpointState::Running) || (any_is(CheckpointState::Stored) && lacks(target));
        gone.into_iter().find(is_needed)
    }

    fn run_job_once(&self, zone: &mut Zone) -> Result<Status, Failure> {
        let status = self.client.status().map_err(client_failed)?;
        zone.refresh();
        let is_off = |id: &&NodeId| fit_of(zone.state(), &status.reports, **id, MISSED_MS) == Fit::Off;
        if status.voters.iter().filter(is_off).count() * 2 >= status.voters.len() {
            let goes_on = "work that has begun goes on by itself when they are back";
            self.client.need_majority().map_err(|e| match &e {
                ClientError::Refused(r) if r.lacks_majority() => client_failed(e).why(goes_on),
                _ => client_failed(e),
            })?;
        }
        Ok(status)
    }

    /// Like [`look`](Self::look), but asks again if a device is silent: a busy one does not answer at once.
    pub fn look_well(&mut self, zone: &mut Zone) -> Result<Status, Failure> {
        let mut status = self.look(zone)?;
        for _ in 1..LOOKS {
            let works = |n: &&Node| n.standing == Standing::Member;
            let silent = |n: &Node| fit_of(zone.state(), &status.reports, n.id, SILENT_MS) == Fit::Off;
            if !zone.state().nodes.values().filter(works).any(silent) {
                break;
            }
            self.pause()?;
            status = self.look(zone)?;
        }
        Ok(status)
    }

    /// For how long a checkpoint has waited for devices that are away and for nothing else; `None`: it does not.
    pub fn away(&mut self, checkpoint: CheckpointId, waits: bool) -> Option<Duration> {
        let known = self.away.filter(|(id, _)| *id == checkpoint).map_or_else(Instant::now, |(_, since)| since);
        self.away = waits.then_some((checkpoint, known));
        waits.then(|| known.elapsed())
    }

    /// Whether the checkpoint only waited for absent devices at the last look.
    pub fn is_away(&self) -> bool {
        self.away.is_some()
    }

    /// Waits until one of these checkpoints has ended, but not for long.
    pub fn pause_beside(&self, zone: &mut Zone, checkpoints: &[CheckpointId]) -> Result<(), Failure> {
        let until = Instant::now() + Duration::from_millis(LOOK_MS);
        let runs = |state: &State, id| state.checkpoints.get(id).is_some_and(|c| c.is_running());
        while Instant::now() < until && checkpoints.iter().all(|id| runs(zone.state(), id)) {
            self.blink(zone)?;
        }
        Ok(())
    }

    /// Looks at the state again, a little later.
    pub fn blink(&self, zone: &mut Zone) -> Result<(), Failure> {
        self.interrupted()?;
        std::thread::sleep(Duration::from_millis(BESIDE_MS));
        zone.refresh();
        Ok(())
    }

    /// Shows how far these checkpoints are. Returns their remaining work in words, and for how long it has not moved.
    pub fn watch(&mut self, state: &State, status: &Status, checkpoints: &[CheckpointId]) -> (Vec<String>, Duration) {
        self.watched = checkpoints.to_vec();
        checkpoints.iter().rev().for_each(|id| self.show(state, *id, status));
        let scope = Scope::of(state, checkpoints);
        let lacking = scope.lacking();
        let mut left: Vec<String> = checkpoints.iter().flat_map(|id| left(state, *id, status)).collect();
        left.dedup();
        left.extend(lacking.iter().map(|target| lacks(state, *target, status)));
        // Work under a lease counts as progress, also another backup's that comes first on a target. Audits do not,
        // because they never end.
        let works = |w: &Work| {
            !matches!(w, Work::Audit { .. }) && (scope.has(w) || w.target().is_some_and(|t| lacking.contains(&t)))
        };
        let stored = state.copies.values().filter(|c| c.is_stored() && scope.has_sector(c.sector)).count();
        // The time in which the daemon was away is no standstill.
        let start = status.reports.get(&status.node).map(|r| r.incarnation);
        let now = Some((left.clone(), state.sectors.keys().filter(|id| scope.has_sector(**id)).count(), stored, start));
        let asleep =
            |l: &Lease| fit_of(state, &status.reports, l.node, SILENT_MS) == Fit::Off && outlasts_silence(state, l);
        if self.seen != now || state.leases.values().any(|l| l.work.iter().any(works) && !asleep(l)) {
            (self.still_since, self.seen) = (Instant::now(), now);
        }
        (left, self.still_since.elapsed())
    }

    /// Waits a moment, unless the person has had enough.
    pub fn pause(&self) -> Result<(), Failure> {
        self.interrupted()?;
        std::thread::sleep(Duration::from_millis(LOOK_MS));
        Ok(())
    }

    fn interrupted(&self) -> Result<(), Failure> {
        match self.stop.load(Ordering::Relaxed) {
            false => Ok(()),
            true => Err(Failure::new(table::WAIT_INTERRUPTED, "no longer waiting")
                .help("work that has begun goes on by itself: zoneward status shows it. To cancel a backup: zoneward backup --stop")),
        }
    }

    fn show(&self, state: &State, checkpoint: CheckpointId, status: &Status) {
        let meter = &self.meter;
        let mine = |w: &Work| matches!(w, Work::Pack { checkpoint: c, .. } if *c == checkpoint);
        let steps = status.reports.values().flat_map(|r| &r.steps);
        let packing: Vec<_> = steps.filter(|s| s.work.iter().any(mine)).collect();
        if let Some(step) = packing.first() {
            meter.total.store(packing.iter().map(|s| s.total_bytes).sum(), Ordering::Relaxed);
            meter.done.store(packing.iter().map(|s| s.done_bytes).sum(), Ordering::Relaxed);
            meter.label(step.label.clone());
        } else if state.checkpoints.get(&checkpoint).is_some_and(|c| c.is_complete()) {
            meter.label(Event::FINISHING.into());
        }
    }

    /// Stays with checkpoints until nothing of them is left to be done; answers what still waits, in words.
    pub fn attend(&mut self, zone: &mut Zone, checkpoints: &[CheckpointId]) -> Result<Vec<String>, Failure> {
        loop {
            let status = self.look(zone)?;
            let state = zone.state();
            let (left, still) = self.watch(state, &status, checkpoints);
            let alive = |id| state.checkpoints.get(id).is_some_and(|c| c.state != CheckpointState::Abandoned);
            if left.is_empty() || !checkpoints.iter().any(alive) {
                return Ok(Vec::new());
            }
            if still > PATIENCE {
                return Ok(left);
            }
            self.pause()?;
        }
    }
}

/// The work that a command waits for: all but that of other sources' backups, which may take days.
struct Scope<'a> {
    state: &'a State,
    foreign: BTreeSet<CheckpointId>,
}

impl<'a> Scope<'a> {
    fn of(state: &'a State, own: &[CheckpointId]) -> Self {
        let sources: BTreeSet<_> =
            own.iter().filter_map(|id| state.checkpoints.get(id)).flat_map(|c| c.reads()).collect();
        let others = state.checkpoints.values().filter(|c| state.is_parallel() && !own.contains(&c.id));
        let foreign = others.filter(|c| c.is_running() || !c.reads().any(|s| sources.contains(&s)));
        Self { state, foreign: foreign.map(|c| c.id).collect() }
    }

    fn has_sector(&self, id: SectorId) -> bool {
        self.state.sectors.get(&id).is_none_or(|s| s.system || !self.foreign.contains(&s.checkpoint))
    }

    fn has(&self, work: &Work) -> bool {
        match work {
            Work::Pack { checkpoint, .. } => !self.foreign.contains(checkpoint),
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

pub(super) fn fresh(report: &&NodeReport) -> bool {
    now_ms().saturating_sub(report.at_ms) < SILENT_MS
}

/// Describes the remaining work of a checkpoint but for its copies, and what each piece waits for.
fn left(state: &State, checkpoint: CheckpointId, status: &Status) -> Vec<String> {
    let Some(c) = state.checkpoints.get(&checkpoint) else { return Vec::new() };
    let up: BTreeSet<NodeId> = status.reports.values().filter(fresh).map(|r| r.node).collect();
    let mut all = Vec::new();
    for t in c.tasks.iter().filter(|t| c.state == CheckpointState::Running && t.state == TaskState::Running) {
        if let Some(source) = state.sources.get(&t.source) {
            all.push(waits_for(state, source, t, &up));
        }
    }
    if let Some(packer) = status.actors.get("packer").filter(|h| h.state == "waiting" && !all.is_empty()) {
        all.extend(packer.last_error.iter().map(|why| format!("this device tries again soon: {why}")));
    }
    if c.state == CheckpointState::Running && all.is_empty() {
        all.push("the checkpoint is about to be closed".into());
    }
    if c.state == CheckpointState::Stored {
        all.push("the checkpoint's system data is not published yet".into());
    }
    all
}

/// The devices that are heard, and can use a target by themselves.
pub(super) fn reaching(target: TargetId, status: &Status) -> impl Iterator<Item = NodeId> {
    status.reports.values().filter(fresh).filter(move |r| !r.away.contains_key(&target)).map(|r| r.node)
}

fn target_name(state: &State, target: TargetId) -> String {
    state.targets.get(&target).map_or_else(|| target.to_string(), |t| t.name.clone())
}

fn lacks(state: &State, target: TargetId, status: &Status) -> String {
    let name = target_name(state, target);
    match reaching(target, status).next() {
        Some(_) => format!("target {name} lacks copies"),
        None => format!("target {name} cannot be reached and waits for its copies"),
    }
}

fn waits_for(state: &State, source: &Source, task: &Task, up: &BTreeSet<NodeId>) -> String {
    let path = show_path(&state.full_name(source));
    if let Some((node, passed)) = task.passed.iter().next() {
        let name = |n: NodeId| state.nodes.get(&n).map_or_else(|| n.to_string(), |n| n.name.clone());
        let others: Vec<String> = state.readers(source).filter(|n| !task.passed.contains_key(n)).map(name).collect();
        return format!("{path} waits for {}: {} cannot read it ({})", others.join(" or "), name(*node), passed.why);
    }
    let readers = source.nodes.iter().filter(|n| up.contains(n)).count();
    if source.nodes.is_empty() || readers > 0 {
        return format!("{path} is not packed yet");
    }
    let names = source.nodes.iter().map(|n| state.nodes.get(n).map_or_else(|| n.to_string(), |n| n.name.clone()));
    let names: Vec<String> = names.collect();
    format!("{path} waits for {}, which is not heard: only it can read it", names.join(" or "))
}
