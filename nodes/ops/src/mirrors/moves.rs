//! A *move* makes a mirror the live folder of its source. The program that writes the folder must never run on two
//! nodes, and no write may be lost silently.
//!
//! A [`switch`] is run on the live node. It updates the mirror while the program runs, then stops the program, backs up
//! the last changes, and moves only when the mirror has them. A [`takeover`] is run on the mirror's node when the live
//! one is lost, and continues from the newest available backup or recovery point.
//!
//! Both end in one command that names the source's *turn*. The zone refuses it if the turn has changed since.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use zoneward_base::message::Text;
use zoneward_model::RefusalCode;
use zoneward_model::commands::Command;
use zoneward_model::planning::gate::AwaitedWork;
use zoneward_model::records::{CheckpointKind, MemberState, RefusedSource, Source, State, TaskState};
use zoneward_model::sources::mirrors::{MirrorChange, MirrorVersion, MoveReason};
use zoneward_restore::mirror::moving::Readiness;
use zoneward_restore::mirror::{MirrorTrees, UpdateTrail};
use zoneward_sectors::ids::{CheckpointId, NodeId, SourceId};
use zoneward_sources::standby;
use zoneward_zone::home::mirrors::{MirrorLock, MirrorRecords};

use super::last_moment::{TakeoverMoment, catch_up};
use super::program::{self, ProgramCommands};
use super::ransomware_check::{SuspectFiles, alarm_in, finding};
use super::setup::refuse_overlap;
use super::update::{bring, newest, outcome};
use super::{
    MirrorObserver, change, images, in_brief, is_reachable, known, own_mirror, path_of, portability, refused, word,
};
use crate::errors::{Failure, exit, table};
use crate::health::alarms;
use crate::text::units::{plural, show_path};
use crate::{OpContext, OpOutcome};

/// How long a mirror may fail before a switch aborts: it may have to wait for a copy on a target that it reaches.
const FAILING: Duration = Duration::from_secs(30);
/// The interval between liveness checks of the other node.
const ASK: Duration = Duration::from_secs(3);

/// One source at its new location.
#[derive(Debug)]
pub struct MovedSource {
    pub source: SourceId,
    pub path: Vec<u8>,
    pub version: MirrorVersion,
    /// The time of the recovery point after that backup to which a takeover has advanced the folder.
    pub moment_ms: Option<u64>,
    /// Only a takeover sets it.
    pub suspect: Option<SuspectFiles>,
}

impl MovedSource {
    /// The time of its files.
    pub fn as_of_ms(&self, state: &State) -> u64 {
        if let Some(moment_ms) = self.moment_ms {
            return moment_ms;
        }
        let task = state.checkpoints.get(&self.version.checkpoint).and_then(|c| c.content_of(self.source));
        task.map_or(0, |task| task.as_of_ms)
    }
}

#[derive(Debug)]
pub struct Takeover {
    pub sources: Vec<SourceId>,
    /// `None`: the newest available, and the recovery points after it.
    pub checkpoint: Option<CheckpointId>,
    /// Uses the recovery points even if they look corrupted.
    pub newest: bool,
    /// Without it, the result only says what would be done.
    pub apply: bool,
}

/// Whether a node responds. A busy machine may miss one request.
fn answers(cx: &OpContext, node: NodeId) -> bool {
    for _ in 0..3 {
        if let Some(reports) = cx.reports()
            && is_reachable(&reports, node)
        {
            return true;
        }
    }
    false
}

fn not_moved(why: impl Into<Text>) -> Failure {
    Failure::new(table::NOT_MOVED, "the source was not moved").why(why)
}

/// The steps of one move that wait for the zone. Each aborts when the new node stops responding.
struct MoveWaiter<'a, 'c> {
    cx: &'a OpContext<'c>,
    watch: &'a MirrorObserver<'a>,
    sources: &'a [SourceId],
    to: NodeId,
}

impl MoveWaiter<'_, '_> {
    /// Polls the state until `is_done`, and returns that state. The inner error says why it aborted.
    fn until(
        &self,
        deadline: Option<Instant>,
        mut is_done: impl FnMut(&State) -> Result<bool, Failure>,
    ) -> Result<Result<Arc<State>, Text>, Failure> {
        let mut asked = Instant::now();
        loop {
            let state = self.cx.newest_state();
            if is_done(&state)? {
                return Ok(Ok(state));
            }
            if deadline.is_some_and(|deadline| Instant::now() > deadline) {
                return Ok(Err(t!("it took longer than {} s", program::LIMIT.as_secs())));
            }
            if asked.elapsed() > ASK {
                for source in self.sources {
                    self.cx.ask_for(AwaitedWork::Move { source: *source, to: self.to }, state.revision)?;
                }
                if self.to != self.cx.me() && !answers(self.cx, self.to) {
                    return Ok(Err(t!("{} does not respond", state.label(self.to))));
                }
                asked = Instant::now();
            }
            self.watch.pause()?;
        }
    }

    /// Makes a new backup of the sources, and fails unless it is complete for each.
    fn back_up(&self, deadline: Option<Instant>) -> Result<(Arc<State>, CheckpointId), Failure> {
        let checkpoint = CheckpointId::random();
        let sources = self.sources.to_vec();
        let checkpoint_kind = CheckpointKind::Incremental;
        let open = Command::OpenCheckpoint { checkpoint, checkpoint_kind, sources, allow_empty: false };
        let begin = |state: &State| {
            if self.sources.iter().any(|id| state.obstacle(*id).is_some()) {
                return Ok(false);
            }
            match self.cx.propose(open.clone()) {
                // A schedule was quicker.
                Err(e) if e.refusal() == Some(RefusalCode::State) => Ok(false),
                Err(e) => Err(e),
                Ok(_) => Ok(true),
            }
        };
        self.until(deadline, begin)?.map_err(not_moved)?;
        let has_ended = |state: &State| match state.checkpoints.get(&checkpoint) {
            Some(own) => Ok(!own.is_running()),
            None => Ok(true),
        };
        let state = self.until(deadline, has_ended)?.map_err(not_moved)?;
        let made = state.checkpoints.get(&checkpoint);
        if let Some(made) = made
            && let Some(refusal) = made.refused.iter().find(|refusal| self.sources.contains(&refusal.source))
        {
            return Err(not_moved(&refusal.why));
        }
        if self.sources.iter().any(|id| state.rest_of(*id).is_some()) {
            return Err(not_moved("its backup is being stored in parts and is not complete yet"));
        }
        let is_read = |id: &SourceId| match made.and_then(|made| made.content_of(*id)) {
            Some(task) => task.state == TaskState::Done,
            None => false,
        };
        if !self.sources.iter().all(is_read) {
            return Err(not_moved("the backup was cancelled in the meantime"));
        }
        Ok((state.clone(), checkpoint))
    }

    /// Waits until all mirrors on the new node have the newest backup.
    fn mirrors(&self, deadline: Option<Instant>) -> Result<Arc<State>, Failure> {
        let mut failing_since: Option<Instant> = None;
        let are_ready = |state: &State| {
            let mut is_ready = true;
            let mut failure = None;
            for id in self.sources {
                let source = known(state, *id)?;
                let mirror =
                    source.mirror_on(self.to).ok_or_else(|| not_moved("the mirror was removed in the meantime"))?;
                is_ready &= state.is_ready(source, mirror);
                failure = failure.or(mirror.report.failure.as_ref());
            }
            let Some(why) = failure else {
                failing_since = None;
                return Ok(is_ready);
            };
            if failing_since.get_or_insert_with(Instant::now).elapsed() > FAILING {
                return Err(not_moved(t!("the mirror on {} is out of date: {why}", state.label(self.to))));
            }
            Ok(is_ready)
        };
        let state = self.until(deadline, are_ready)?.map_err(not_moved)?;
        match self.sources.iter().find_map(|id| images::known_obstacle(&state, *id, self.to)) {
            Some(why) => Err(not_moved(why)),
            None => Ok(state),
        }
    }

    /// Waits until the new node has run its `--start`.
    fn started(&self) -> Result<(), Failure> {
        let is_started = |state: &State| {
            Ok(self.sources.iter().filter_map(|id| state.sources.get(id)).all(|s| s.mirrors.is_started))
        };
        let failure = match self.until(Some(Instant::now() + program::LIMIT + ASK), is_started)? {
            Ok(state) => {
                let failure = |id| state.sources.get(id)?.mirrors.folders.get(&self.to)?.report.failure.clone();
                self.sources.iter().find_map(failure)
            }
            Err(why) => Some(why),
        };
        let Some(why) = failure else { return Ok(()) };
        Err(Failure::new(
            table::PROGRAM_FAILED,
            "the source has moved, but it is not confirmed that its program is running",
        )
        .why(why)
        .help("its new node retries automatically; zoneward mirror ls shows the progress"))
    }

    /// Waits for the program, and adds the warnings of suspect files. Those may be why it does not start.
    fn finish(&self, moved: &[MovedSource], warnings: &mut Vec<Text>) -> Result<(), Failure> {
        let state = self.cx.newest_state();
        for one in moved {
            let source = known(&state, one.source)?;
            warnings.extend(alarms::warnings(&state, self.cx.me(), one.version.checkpoint, &[source]));
            let task = state.checkpoints.get(&one.version.checkpoint).and_then(|c| c.task(one.source));
            if let Some(torn) = task.map(|task| task.stats.unsteady).filter(|count| *count > 0) {
                let path = word(&one.path);
                warnings.push(t!("{path} has files that changed during their backup, and may be corrupt: {torn}"));
            }
            let advice = t!("to restore the last good versions: zoneward undo {}", word(&one.path));
            let has_corrupted_moments = one.suspect.as_ref().is_some_and(|suspect| suspect.corrupted_in_moments > 0);
            let took_corruption = one.moment_ms.is_some() && has_corrupted_moments;
            if took_corruption && !warnings.contains(&advice) {
                warnings.push(advice);
            }
        }
        let started = self.started();
        if started.is_err() {
            for warning in warnings.drain(..) {
                (self.watch.say)(warning);
            }
        }
        started
    }

    /// Warns of suspect files before a switch. An automatic switch fails on them.
    fn judge(&self, state: &State, how: MoveReason) -> Result<(), Failure> {
        for id in self.sources {
            let source = known(state, *id)?;
            let Some(alarm) = alarm_in(state, *id, newest(state, source)?) else { continue };
            let finding = finding(state, self.cx.me(), source, &alarm);
            if how == MoveReason::Check {
                return Err(not_moved(finding));
            }
            (self.watch.say)(finding);
        }
        Ok(())
    }

    /// Locks the mirror's trees of each source on this node.
    fn lock_trees(&self) -> Result<Vec<MirrorTrees>, Failure> {
        let mut all = Vec::new();
        for id in self.sources {
            all.push(self.watch.lock(|| MirrorTrees::try_lock(self.cx.home(), *id))?);
        }
        Ok(all)
    }

    /// The sources as their mirrors on the new node hold them.
    fn moved(&self, state: &State) -> Vec<MovedSource> {
        let one = |id: &SourceId| {
            let mirror = state.sources.get(id)?.mirror_on(self.to)?;
            Some(MovedSource {
                source: *id,
                path: mirror.path.clone(),
                version: mirror.report.holds?,
                moment_ms: None,
                suspect: None,
            })
        };
        self.sources.iter().filter_map(one).collect()
    }
}

/// A source that a switch moves off this node.
struct LiveFolder<'a> {
    source: &'a Source,
    id: SourceId,
    path: &'a Path,
    records: MirrorRecords,
}

/// Hands live sources of this node to their mirrors on another, with all their writes. Sources must be sorted.
pub fn switch(
    cx: &OpContext,
    (sources, to, how): (&[SourceId], NodeId, MoveReason),
    watch: &MirrorObserver,
) -> Result<OpOutcome<Vec<MovedSource>>, Failure> {
    let state = cx.confirmed_state()?;
    let waiter = MoveWaiter { cx, watch, sources, to };
    let mut folders = Vec::new();
    for id in sources {
        let source = known(&state, *id)?;
        let path = check_switch(cx, &state, source, to)?;
        folders.push(LiveFolder { source, id: *id, path, records: MirrorRecords::of(cx.home(), *id) });
    }
    let name = state.label(to);
    if !answers(cx, to) {
        return Err(not_moved(t!("{name} does not respond")));
    }
    let mut warnings = check_new_device(cx, &state, &folders, to)?;
    // The warnings come before the slow steps, so that a person can still interrupt the move.
    for warning in &warnings {
        (watch.say)(warning.clone());
    }
    // The slow steps come while the program still runs. Nobody can interrupt a daemon, so its switch has a timeout.
    let deadline = if how == MoveReason::Check { Some(Instant::now() + program::LIMIT) } else { None };
    (watch.say)(t!("bringing the mirror on {name} up to date"));
    // A disk cannot be read while it is in use.
    let is_readable = |folder: &&LiveFolder<'_>| !folder.source.has_images() || standby::is_machine(folder.source);
    let readable = Vec::from_iter(folders.iter().filter(is_readable).map(|folder| folder.id));
    if !readable.is_empty() {
        MoveWaiter { sources: &readable, ..waiter }.back_up(deadline)?;
    }
    waiter.judge(&cx.newest_state(), how)?;
    waiter.mirrors(deadline)?;

    // The daemon may still be deleting older versions. Wait for that before the program stops.
    waiter.lock_trees()?;
    // Once these locks are free, the daemon starts each program whose source is still live here.
    let mut programs = Vec::new();
    for folder in &folders {
        programs.push(watch.lock(|| folder.records.try_lock(MirrorLock::Program))?);
    }
    let moved = hand_over(&waiter, &folders, how, &mut warnings).map_err(|e| {
        e.help(
            "unless the source has moved, the daemon restarts the program on this node; zoneward mirror ls shows \
             the status",
        )
    })?;
    drop(programs);
    waiter.finish(&moved, &mut warnings)?;
    Ok(OpOutcome::with_warnings(moved, warnings))
}

/// Fails if the new node could not back a source up. Returns warnings of what will not work there.
fn check_new_device(
    cx: &OpContext,
    state: &State,
    folders: &[LiveFolder<'_>],
    to: NodeId,
) -> Result<Vec<Text>, Failure> {
    let name = state.label(to);
    let mut warnings = Vec::new();
    let theirs = cx.reports().and_then(|reports| Some(reports.get(&to)?.mirrors.clone()));
    for &LiveFolder { source, id, path, ref records } in folders {
        let ready = theirs.as_ref().and_then(|all| all.get(&id).copied());
        if let Some(ready) = ready
            && let Some(why) = portability::obstacle(state, source, to, ready)
        {
            return Err(not_moved(why));
        }
        let own = records.settings()?;
        // If the node has not reported on this mirror, assume the best.
        let (keeps_rights, starts) = match ready {
            Some(ready) => (ready.as_stored, ready.starts),
            None => (true, true),
        };
        warnings.extend(if source.has_images() {
            images::losses(cx, source, keeps_rights)
        } else {
            portability::losses(cx, source, to, own.as_stored && keeps_rights, Some(path))
        });
        if own.start.is_some() && !starts {
            warnings.push(t!("{name} has no --start command for {}, so no program runs there", path.display()));
        }
    }
    Ok(warnings)
}

/// The part of a switch in which the programs are stopped. The caller holds their locks.
fn hand_over(
    waiter: &MoveWaiter<'_, '_>,
    folders: &[LiveFolder<'_>],
    how: MoveReason,
    warnings: &mut Vec<Text>,
) -> Result<Vec<MovedSource>, Failure> {
    let cx = waiter.cx;
    (waiter.watch.say)(t!("stopping the program and transferring its last changes"));
    for folder in folders {
        let settings = folder.records.settings()?;
        if settings.stop.is_none() && !standby::is_of_libvirt(folder.source) {
            warnings.push(t!("{} has no --stop command, so nothing was stopped", folder.path.display()));
        }
        ProgramCommands { records: &folder.records, settings: &settings, folder: folder.path.to_owned() }.stop()?;
        standby::shut_down(images::here(cx, &cx.state()), folder.source)?;
    }
    let images = || folders.iter().filter(|folder| folder.source.has_images());
    let require_unused = |folder: &LiveFolder<'_>| match standby::is_in_use(folder.source, &cx.stop())? {
        true => Err(not_moved(t!("{} is still in use", show_path(&folder.source.path)))),
        false => Ok(()),
    };
    images().try_for_each(require_unused)?;
    // Disks are read in full now, because a shutdown loses QEMU's bitmap of the changes.
    let deadline = images().next().is_none().then(|| Instant::now() + program::LIMIT);
    let mut trees = waiter.lock_trees()?;
    // This begins a new turn, in which the mirror compares all its files. So an edit there does not become live.
    for folder in folders {
        change(cx, folder.id, MirrorChange::Hold {})?;
    }
    let (state, checkpoint) = waiter.back_up(deadline)?;
    for (folder, trees) in folders.iter().zip(&mut trees) {
        let Some(task) = state.checkpoints.get(&checkpoint).and_then(|c| c.content_of(folder.id)) else { continue };
        if trees.has_images_in(folder.path) {
            let version = newest(&state, folder.source)?;
            cx.read_zone(|zone| Ok(trees.note_backed_up(zone, version, waiter.watch.progress)?))?;
        }
        let path = folder.path.display();
        if task.stats.unsteady > 0 {
            return Err(not_moved(t!("something is still writing to {path}")));
        }
        let left = task.stats.excluded + task.stats.unread;
        if left > 0 {
            let left = plural(left, "path", "paths");
            warnings.push(t!("excluded or unreadable, and therefore moved aside on this node: {left} in {path}"));
        }
    }
    let state = waiter.mirrors(deadline)?;
    images().try_for_each(require_unused)?;
    let mut turns = Vec::new();
    for (folder, trees) in folders.iter().zip(&mut trees) {
        if !folder.source.has_images() {
            trees.follow(folder.path, state.newest_version(folder.id))?;
        }
        turns.push((folder.id, known(&state, folder.id)?.mirrors.turn));
    }
    cx.propose(Command::MoveSources { sources: turns, to: waiter.to, how })?;
    Ok(waiter.moved(&state))
}

/// Returns the live folder, if it can become a mirror and the other one can become live.
fn check_switch<'s>(cx: &OpContext, state: &State, source: &'s Source, to: NodeId) -> Result<&'s Path, Failure> {
    let shown = show_path(&source.path);
    if !source.is_live_on(cx.me()) {
        return Err(refused(t!("{shown} is not live on this node")).help(t!(
            "run this command on the live node. If that node has failed: zoneward mirror takeover {}",
            word(&source.path)
        )));
    }
    let takes_work = state.nodes.get(&to).is_some_and(|node| node.standing == MemberState::Member);
    let none = || refused(t!("{} has no mirror of {shown}", state.label(to))).help("zoneward mirror ls lists them");
    if !takes_work || source.mirror_on(to).is_none() {
        return Err(none());
    }
    let path = path_of(source.mirrors.folders.get(&cx.me()).ok_or_else(none)?);
    if source.has_images() {
        // The disks become a mirror only when they rejoin.
        return Ok(path);
    }
    refuse_overlap(cx, state, source, path)?;
    if path.is_symlink() || !path.is_dir() {
        return Err(refused(t!("{shown} cannot be a mirror")).why("it is a link, or is missing"));
    }
    MirrorTrees::prepare(path)?;
    Ok(path)
}

/// Whether the last backup that looked at a source found its files gone.
fn is_unreadable(state: &State, id: SourceId) -> bool {
    let is_gone = |code| [RefusedSource::EMPTY, RefusedSource::MOVED, RefusedSource::GONE].contains(&code);
    let ended = state.checkpoints.values().filter(|c| !c.is_running() && c.reads().any(|source| source == id));
    let Some(last) = ended.max_by_key(|c| c.seq) else { return false };
    last.refused.iter().any(|refusal| refusal.source == id && is_gone(refusal.code))
}

/// Makes this node's mirrors live, because their live node is lost. Sources must be sorted.
pub fn takeover(
    cx: &OpContext,
    request: &Takeover,
    watch: &MirrorObserver,
) -> Result<OpOutcome<Vec<MovedSource>>, Failure> {
    let state = cx.confirmed_state()?;
    let me = cx.me();
    let mut planned = Vec::new();
    let mut turns = Vec::new();
    let mut warnings = Vec::new();
    for id in &request.sources {
        let source = known(&state, *id)?;
        let path = own_mirror(&state, source, me)?.path.clone();
        // A node that has lost its folder has no work to lose, even if it responds.
        if let Some(live) = source.live_device()
            && !is_unreadable(&state, *id)
            && answers(cx, live)
        {
            let live = state.label(live);
            let me = crate::errors::typed(&state.label(me));
            return Err(refused(t!("{live} still answers, and a takeover would lose its latest changes"))
                .help(t!("on {live}: zoneward mirror switch {} --to {me}", word(&source.path))));
        }
        let version = match request.checkpoint.and_then(|id| state.checkpoints.get(&id)) {
            None => newest(&state, source)?,
            Some(c) => c.version_of(*id).ok_or_else(|| {
                Failure::new(
                    table::NO_SUCH_PATH,
                    t!("checkpoint {} does not contain {}", c.seq, show_path(&source.path)),
                )
            })?,
        };
        // The live node is lost, so an obstacle is only a warning here.
        let ready = Readiness::of(cx.home(), source, path_of(own_mirror(&state, source, me)?))?;
        warnings.extend(portability::obstacle(&state, source, me, ready));
        planned.push(MovedSource { source: *id, path, version, moment_ms: None, suspect: None });
        turns.push((*id, source.mirrors.turn));
    }
    if !request.apply {
        for one in &mut planned {
            warnings.extend(images::known_obstacle(&state, one.source, me));
            warnings.extend(add_last_moment(cx, &state, request, one, None, watch)?);
        }
        return Ok(OpOutcome::with_warnings(planned, warnings));
    }
    let mut locked = Vec::new();
    for one in &planned {
        let mut trees = watch.lock(|| MirrorTrees::try_lock(cx.home(), one.source))?;
        warnings.extend(fetch_backup(cx, request, one, &mut trees, watch)?);
        locked.push(trees);
    }
    let waiter = MoveWaiter { cx, watch, sources: &request.sources, to: me };
    let mut moved = waiter.moved(&cx.newest_state());
    for (id, trees) in request.sources.iter().zip(&mut locked) {
        if let Some(one) = moved.iter_mut().find(|one| one.source == *id) {
            warnings.extend(add_last_moment(cx, &state, request, one, Some(trees), watch)?);
        }
    }
    cx.propose(Command::MoveSources { sources: turns, to: me, how: MoveReason::Takeover }).map_err(|e| {
        match e.refusal() {
            Some(RefusalCode::State) => not_moved("the live node is online again, or another mirror took over first"),
            _ => e,
        }
    })?;
    drop(locked);
    waiter.finish(&moved, &mut warnings)?;
    // Until the next backup, `latest` and the other mirrors would have the rejected files.
    if request.checkpoint.is_some() {
        (watch.say)(t!("the source is live on this node, and is being backed up"));
        // The backup stays requested, but nobody should wait long for targets that were lost with the live node.
        let has_target = state.targets.keys().any(|target| cx.reaches(*target));
        if let Err(failure) = waiter.back_up(Some(Instant::now() + if has_target { program::LIMIT } else { ASK })) {
            let why = if has_target { failure.why.unwrap_or(failure.what) } else { t!("no target can be reached") };
            warnings.push(t!("the live files are not backed up yet: {why}"));
        }
    }
    Ok(OpOutcome::with_warnings(moved, warnings))
}

/// Updates a mirror to the backup that a takeover has `planned`. Returns the warnings.
///
/// The targets may have died with the live node. Then the mirror keeps its current files, unless the user has named a
/// backup.
fn fetch_backup(
    cx: &OpContext,
    request: &Takeover,
    planned: &MovedSource,
    trees: &mut MirrorTrees,
    watch: &MirrorObserver,
) -> Result<Vec<Text>, Failure> {
    let version = planned.version;
    let may_stay = request.checkpoint.is_none() && trees.report().holds.is_some();
    let failure = match bring(cx, trees, planned.source, Some(version), &mut UpdateTrail::default(), watch) {
        Ok(done) => return Ok(outcome(done).warnings),
        Err(failure) => failure,
    };
    let is_fault_of_targets = [exit::TARGET, exit::DAMAGE].contains(&failure.exit);
    if !may_stay || !is_fault_of_targets {
        return Err(with_way_out(failure, trees, version, &planned.path));
    }
    trees.require_present()?;
    let mut warnings = Vec::new();
    if let Err(not_whole) = cx.read_zone(|zone| Ok(trees.require_whole(zone, &cx.stop())?)) {
        warnings.push(in_brief(&not_whole));
    }
    let why = in_brief(&failure);
    warnings.push(t!("cannot fetch checkpoint {}, so the files are left unchanged: {why}", version.seq));
    Ok(warnings)
}

/// Advances from a takeover's backup to the last recovery point, unless the user has named a backup. Records in `one`
/// whether the files are suspect, and returns the warnings. Without `trees` it changes no file.
fn add_last_moment(
    cx: &OpContext,
    state: &State,
    request: &Takeover,
    one: &mut MovedSource,
    trees: Option<&mut MirrorTrees>,
    watch: &MirrorObserver,
) -> Result<Vec<Text>, Failure> {
    let mut done = match request.checkpoint {
        Some(_) => OpOutcome::new(TakeoverMoment::default()),
        None => catch_up(cx, (one.source, one.version), request.newest, trees, watch)?,
    };
    one.moment_ms = done.value.at_ms;
    one.suspect = SuspectFiles::of(state, one.source, one.version, done.value.ruined);
    if !request.apply
        && let Some(SuspectFiles { alarm: Some(alarm), .. }) = &one.suspect
    {
        done.warnings.push(finding(state, cx.me(), known(state, one.source)?, alarm));
    }
    Ok(done.warnings)
}

/// Adds to a failed update how to take over with the older backup that the mirror holds.
fn with_way_out(failure: Failure, trees: &MirrorTrees, wanted: MirrorVersion, path: &[u8]) -> Failure {
    let Some(held) = trees.report().holds else { return failure };
    if held.layer == wanted.layer || failure.exit == exit::INTERRUPTED {
        return failure;
    }
    let way = t!(
        "to take over with the older files already in the mirror: zoneward mirror takeover {} --checkpoint {} --apply",
        word(path),
        held.seq
    );
    let help = match &failure.help {
        Some(help) => t!("{help}; {way}"),
        None => way,
    };
    failure.help(help)
}
