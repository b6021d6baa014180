//! A *move* makes a mirror the live folder of its source. The program that writes the folder must never run on two
//! nodes, and no write may be lost silently.
//!
//! A switch and a takeover both end in one command that names the source's *turn*. The zone refuses it if the turn has
//! changed since. This file has the steps that they share.

mod switch;
mod takeover;

use std::sync::Arc;
use std::time::{Duration, Instant};

use zoneward_base::message::Text;
use zoneward_model::RefusalCode;
use zoneward_model::commands::Command;
use zoneward_model::planning::gate::AwaitedWork;
use zoneward_model::records::{CheckpointKind, State, TaskState};
use zoneward_model::sources::mirrors::{
    MirrorChange, MirrorFolder, MirrorVersion, MoveReason, VERIFY_LEVEL, Verification,
};
use zoneward_restore::mirror::MirrorTrees;
use zoneward_sectors::ids::{CheckpointId, NodeId, SourceId};
use zoneward_zone::util::clock::now_ms;

pub use self::switch::switch;
pub use self::takeover::{Takeover, takeover};
use super::ransomware_check::{SuspectFiles, alarm_in, finding};
use super::update::newest;
use super::{MirrorObserver, change, images, is_reachable, known, program, word};
use crate::OpContext;
use crate::errors::{Failure, table};
use crate::health::alarms;
use crate::text::units::count;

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
    /// The last verification of its mirror.
    pub verified: Option<Verification>,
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

    /// A warning if its backup has torn files.
    fn torn_files(&self, state: &State) -> Option<Text> {
        let torn = state.checkpoints.get(&self.version.checkpoint)?.task(self.source)?.stats.unsteady;
        let path = word(&self.path);
        (torn > 0).then(|| t!("{path} has files that changed during their backup, and may be corrupt: {torn}"))
    }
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
        self.mirrors_unless(deadline, |_| false)
    }

    /// Asks the new node to read all files of its mirrors. `false` if the zone's level does not allow that.
    fn request_verification(&self) -> Result<bool, Failure> {
        if self.cx.newest_state().feature_level() < VERIFY_LEVEL {
            return Ok(false);
        }
        for id in self.sources {
            change(self.cx, *id, MirrorChange::Verify { node: self.to, request: now_ms() })?;
        }
        Ok(true)
    }

    /// Waits until the new node has done that, and has repaired the damaged files. It takes as long as its disk needs,
    /// so there is no deadline. Returns the warnings.
    fn verified(&self) -> Result<Vec<Text>, Failure> {
        let name = self.cx.state().label(self.to);
        (self.watch.say)(t!("verifying the mirror on {name}"));
        let state = self.mirrors_unless(None, MirrorFolder::owes_verification)?;
        let mut warnings = Vec::new();
        for mirror in self.sources.iter().filter_map(|id| state.sources.get(id)?.mirror_on(self.to)) {
            let path = word(&mirror.path);
            let damaged = mirror.report.verified.map_or(0, |last| last.damaged);
            if damaged > 0 {
                warnings.push(t!(
                    "{path} on {name} had damaged files, which were fetched again: {}. Check its disk",
                    count(damaged)
                ));
            }
            warnings.extend(mirror.report.owners.as_ref().map(|why| t!("{path} on {name}: {why}")));
        }
        Ok(warnings)
    }

    /// Like [`Self::mirrors`], but it also waits while one `is_busy`.
    fn mirrors_unless(
        &self,
        deadline: Option<Instant>,
        is_busy: impl Fn(&MirrorFolder) -> bool,
    ) -> Result<Arc<State>, Failure> {
        let mut failing_since: Option<Instant> = None;
        let are_ready = |state: &State| {
            let mut is_ready = true;
            let mut failure = None;
            for id in self.sources {
                let source = known(state, *id)?;
                let mirror =
                    source.mirror_on(self.to).ok_or_else(|| not_moved("the mirror was removed in the meantime"))?;
                is_ready &= state.is_ready(source, mirror) && !is_busy(mirror);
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
            warnings.extend(one.torn_files(&state));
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
            all.push(self.watch.lock_trees(self.cx.home(), *id)?);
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
                verified: mirror.report.verified,
            })
        };
        self.sources.iter().filter_map(one).collect()
    }
}
