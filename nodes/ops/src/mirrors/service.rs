//! The daemon's service for mirrors. It keeps them up to date, runs a source's program only while its folder is live,
//! and takes over from an unresponsive node if `--auto` is set.
//!
//! The program must never run on two nodes. So the live node holds a lease, the [`ProgramPermit`], and stops the
//! program when that expires. A mirror waits twice as long before it takes over.
//!
//! Each folder has three threads: for its `files`, for the `supervision` of its program, and for the `failover`. Each
//! job can block for long, and none may delay another. Above all, the program is stopped on time while the zone does
//! not respond.

mod audit;
mod failover;
mod files;
mod supervision;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tracing::{debug, warn};
use zoneward_actors::node::RunningNode;
use zoneward_actors::services::{ScopeGuard, Service, ServiceThreads, StopSignal};
use zoneward_base::message::Text;
use zoneward_model::records::{Source, State};
use zoneward_model::sources::mirrors::{MirrorChange, ProgramPermit};
use zoneward_sectors::ids::{NodeId, SourceId};
use zoneward_sectors::restore::RestoreProgress;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::mirrors::{MirrorRecords, MirrorSettings};
use zoneward_zone::util::clock::steady_ms;
use zoneward_zone::util::log::again;

use super::program::ProgramCommands;
use super::{MirrorObserver, change, known, path_of};
use crate::errors::{Failure, exit, table};
use crate::{Caller, OpContext};

const TICK: Duration = Duration::from_millis(100);
/// The interval at which the state is polled for new folders.
const LOOK_FOR_FOLDERS: Duration = Duration::from_millis(500);
/// The pause after a failure begins at the first value, and doubles up to the second.
const RETRY: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(300));
/// The interval between two runs of `--check`, and between two pings of the live node.
const PROBE: Duration = Duration::from_secs(5);

#[derive(Clone)]
pub struct MirrorKeeper {
    pub home: PathBuf,
    /// The length of a day. After it, the sizes and times of all files of a mirror are compared again.
    pub day_ms: u64,
}

impl Service for MirrorKeeper {
    fn name(&self) -> &'static str {
        "mirrors"
    }

    fn run(&self, node: &Arc<RunningNode>, stop: &StopSignal) -> Result<(), ZoneError> {
        let keeper = self.clone();
        let mut folders =
            ServiceThreads::new(node, self.name(), "mirror", move |node, id, stop| keep(node, &keeper, id, stop));
        let has_folder = |source: &&Source| source.mirrors.folders.contains_key(&node.id());
        let mut look = || folders.keep(node.cluster.view().sources.values().filter(has_folder).map(|source| source.id));
        look();
        while stop.nap(node, LOOK_FOR_FOLDERS) {
            look();
        }
        // A folder that was added during the last pause may have a program to stop.
        look();
        folders.end(|_| true);
        Ok(())
    }
}

/// Runs the three jobs of one folder. When one ends, all do.
fn keep(node: &Arc<RunningNode>, keeper: &MirrorKeeper, id: SourceId, stop: &StopSignal) {
    let folder = match node.cluster.view().sources.get(&id) {
        Some(source) => FolderKeeper::new(node, keeper, source, stop),
        None => return,
    };
    let run = |job: fn(&FolderKeeper)| {
        let _all = ScopeGuard(|| stop.set());
        job(&folder);
    };
    std::thread::scope(|scope| {
        let _all = ScopeGuard(|| stop.set());
        scope.spawn(|| run(FolderKeeper::keep_files));
        scope.spawn(|| run(FolderKeeper::keep_program));
        scope.spawn(|| run(FolderKeeper::keep_in_touch));
        while stop.nap(node, LOOK_FOR_FOLDERS) {}
        // Only this thread was woken by the stop.
        node.cluster.rouse();
    });
}

/// Exponential backoff for work that fails.
struct MirrorBackoff {
    pause: Duration,
    not_before: Instant,
}

impl MirrorBackoff {
    fn new() -> Self {
        Self { pause: RETRY.0, not_before: Instant::now() }
    }

    fn run(&mut self, folder: &FolderKeeper, what: &'static str, work: impl FnOnce() -> Result<(), Failure>) {
        if Instant::now() < self.not_before {
            return;
        }
        match work() {
            Ok(()) => *self = Self::new(),
            Err(e) => {
                // Without a quorum, the work is due as soon as that is back, so the pause does not grow.
                let lacks_majority = e.is(table::NO_LEADER) || e.is(table::OUTCOME_UNKNOWN);
                if lacks_majority {
                    self.not_before = Instant::now() + RETRY.0;
                } else {
                    self.not_before = Instant::now() + self.pause;
                    self.pause = (self.pause * 2).min(RETRY.1);
                }
                debug!(source = %folder.id, work = what, error = %e.what, "failed");
                let is_fault = !lacks_majority && e.exit != exit::INTERRUPTED;
                if is_fault && again((what, folder.id), e.code).is_some() {
                    warn!(source = %folder.id, work = what, error = format!("ZW-{}", e.code), "failed, and is tried again");
                }
            }
        }
    }
}

/// This node's folder of one source, and all that its three threads share.
struct FolderKeeper {
    node: Arc<RunningNode>,
    home: PathBuf,
    day_ms: u64,
    id: SourceId,
    /// The path of the folder when the threads began. Use [`Self::folder`].
    first_folder: PathBuf,
    records: MirrorRecords,
    /// Its flag ends the threads.
    progress: RestoreProgress,
    permit: Mutex<ProgramPermit>,
    /// The outcome of the last start or check, until the zone knows it: `Some(None)` is a success, `Some(Some(why))` a
    /// failure.
    untold: Mutex<Option<Option<Text>>>,
}

fn folder_of(source: &Source, node: NodeId) -> Option<PathBuf> {
    Some(path_of(source.mirrors.folders.get(&node)?).to_owned())
}

impl FolderKeeper {
    fn new(
        node: &Arc<RunningNode>,
        MirrorKeeper { home, day_ms }: &MirrorKeeper,
        source: &Source,
        stop: &StopSignal,
    ) -> Self {
        Self {
            first_folder: folder_of(source, node.id()).unwrap_or_default(),
            records: MirrorRecords::of(home, source.id),
            node: node.clone(),
            home: home.clone(),
            day_ms: *day_ms,
            id: source.id,
            progress: RestoreProgress { stop: stop.flag.clone(), ..RestoreProgress::default() },
            permit: Mutex::default(),
            untold: Mutex::default(),
        }
    }

    fn me(&self) -> NodeId {
        self.node.id()
    }

    /// Disks get another folder when they rejoin.
    fn folder(&self) -> PathBuf {
        let now = self.node.cluster.view().sources.get(&self.id).and_then(|source| folder_of(source, self.me()));
        now.unwrap_or_else(|| self.first_folder.clone())
    }

    fn context(&self) -> OpContext<'_> {
        OpContext::of_node(&self.node, &self.home, Caller::Token(None), || Arc::new(self.node.reports()))
    }

    fn watch(&self) -> MirrorObserver<'_> {
        MirrorObserver { progress: &self.progress, say: &drop }
    }

    fn commands<'a>(&'a self, settings: &'a MirrorSettings) -> ProgramCommands<'a> {
        ProgramCommands { records: &self.records, settings, folder: self.folder() }
    }

    /// Calls `round` with the newest state until the threads end.
    fn each_tick(&self, mut round: impl FnMut(&State, &Source)) {
        while !self.progress.stop.load(Ordering::Relaxed) {
            let state = self.node.cluster.view();
            if let Some(source) = state.sources.get(&self.id) {
                round(&state, source);
            }
            drop(state);
            if self.node.cluster.is_idling() && !self.has_deadlines() && !self.progress.stop.load(Ordering::Relaxed) {
                self.node.cluster.park_while_idling(Duration::MAX);
            } else {
                std::thread::sleep(TICK);
            }
        }
    }

    /// True if a takeover or a check may become due by time alone, so that the threads must not go idle.
    fn has_deadlines(&self) -> bool {
        if self.node.cluster.view().sources.get(&self.id).is_some_and(|source| source.auto_s(self.me()).is_some()) {
            return true;
        }
        match self.records.settings() {
            Ok(settings) => settings.auto_s.is_some() || settings.check.is_some(),
            Err(_) => true,
        }
    }

    /// Begins a new turn, which renews the lease. `false` if the folder is no longer live.
    fn hold(&self, cx: &OpContext) -> Result<bool, Failure> {
        let asked_ms = steady_ms();
        let state = match change(cx, self.id, MirrorChange::Hold {}) {
            Err(e) if e.refusal().is_some() => return Ok(false),
            held => held?,
        };
        let source = known(&state, self.id)?;
        self.permit.lock().renew(asked_ms, source, self.me());
        Ok(source.is_live_on(self.me()))
    }
}
