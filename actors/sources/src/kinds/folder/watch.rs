//! A daemon's watch on a folder: the paths that raised events, for its follower and for its backups.
//!
//! All of this is kept in memory only. Any doubt becomes a scan of the whole source.
//!
//! Some changes raise no event, and wait for the next scan: a write through a hard link outside the source, a change
//! beneath the file system such as `zfs rollback`, and a mapped write by a process that this user may not inspect.

mod events;
pub mod outline;
pub(crate) mod partial;
pub mod round;
mod writers;

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use zoneward_base::message::Text;
use zoneward_model::records::{CheckpointKind, Source, State};
use zoneward_model::sources::consistency::SnapshotKind;
use zoneward_sectors::ids::{CheckpointId, NodeId, SourceId};
use zoneward_sectors::scan::walk::ScanScope;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::log::dropped;

use self::events::{ChangedPaths, FileEvents, NoEventsReason, WatchScope};
use self::outline::Outlines;
use self::round::WatchLedger;
use crate::survey::Survey;

/// A scheduled source with fewer entries is scanned quickly, so it is not watched.
const LARGE: u64 = 50_000;
/// Events accumulate for this long before they are read. The kernel merges equal ones meanwhile.
const GATHER: Duration = Duration::from_millis(20);
/// A watch that has ended gives its inotify instance back within this time.
const POLL: Timespec = Timespec { tv_sec: 2, tv_nsec: 0 };
/// The pause after a source did not get its watches, unless the limit changes. A try lists all folders.
const AGAIN: Duration = Duration::from_secs(3600);

/// The watches that somebody in this process holds.
static WATCHES: Mutex<BTreeMap<(NodeId, SourceId), Weak<FolderWatch>>> = Mutex::new(BTreeMap::new());

/// Holds the watches of a daemon. Each begins with the next backup of its source, or with its follower.
#[derive(Default)]
pub struct FolderWatches(Vec<Arc<FolderWatch>>);

impl FolderWatches {
    /// Follows the state. This touches no file.
    pub fn keep(&mut self, state: &State, me: NodeId) {
        let is_scheduled = |s: &Source| s.last_entries >= LARGE && scheduled_ms(state, s).is_some();
        let folders = state.sources.values().filter(|s| s.is_on(me) && state.is_folder(s));
        let watched = folders.filter(|s| s.continuous || is_scheduled(s));
        self.0 = watched.map(|s| FolderWatch::shared(me, s.id)).collect();
    }
}

/// When a schedule last began a backup of a source; `None` if none makes backups that may rely on events.
///
/// The state does not say who asked for a checkpoint. The last backup before a mirror's switch must never pass for a
/// scheduled one. The folder that a snapshot command names need not show the watched one.
fn scheduled_ms(state: &State, source: &Source) -> Option<u64> {
    if !source.mirrors.is_empty() || source.reading.snapshot == SnapshotKind::Command {
        return None;
    }
    let backups = state.policy.schedules.values().filter(|s| s.makes_backups() && s.covers(source));
    let begun = backups.filter(|s| s.checkpoint_kind == CheckpointKind::Incremental).map(|s| s.begun_ms);
    begun.max()
}

/// Lets a checkpoint that this node is about to open rely on events.
pub fn expect_compaction(node: NodeId, sources: &[SourceId], checkpoint: CheckpointId) {
    for watch in sources.iter().filter_map(|source| FolderWatch::held(node, *source)) {
        *watch.fold.lock() = Some(checkpoint);
    }
}

/// Each reader gets all events.
#[derive(Clone, Copy)]
pub(crate) enum EventReader {
    Follower,
    Backups,
}

#[derive(Default)]
pub(crate) struct FolderWatch {
    source: SourceId,
    ear: Mutex<EventListener>,
    /// Separate from `ear`, which is held while folders are listed.
    blind: Mutex<Option<Text>>,
    pub outlines: Outlines,
    /// `None` unless the last backup on this node finished.
    ledger: Mutex<Option<WatchLedger>>,
    fold: Mutex<Option<CheckpointId>>,
}

#[derive(Default)]
struct EventListener {
    aim: Option<WatchScope>,
    /// `None` if events may have been lost.
    events: Option<FileEvents>,
    /// When there were too few watches, and the limit then.
    starved: Option<(Instant, usize)>,
    /// For each [`EventReader`].
    heard: [ChangedPaths; 2],
}

impl EventListener {
    fn drain(&mut self, stop: &AtomicBool) {
        let Some(heard) = self.events.as_mut().and_then(|events| events.read(stop)) else { return self.events = None };
        for all in &mut self.heard {
            all.paths.merge(heard.paths.clone());
            all.twice.merge(heard.twice.clone());
        }
    }
}

impl FolderWatch {
    pub fn shared(node: NodeId, source: SourceId) -> Arc<Self> {
        let mut all = WATCHES.lock();
        all.get(&(node, source)).and_then(Weak::upgrade).unwrap_or_else(|| {
            let watch = Arc::new(Self { source, ..Self::default() });
            all.retain(|_, other| other.strong_count() > 0);
            all.insert((node, source), Arc::downgrade(&watch));
            watch
        })
    }

    fn held(node: NodeId, source: SourceId) -> Option<Arc<Self>> {
        WATCHES.lock().get(&(node, source))?.upgrade()
    }

    /// Sets the source's location and exclusions. The source must be admitted.
    pub fn aim(&self, zone: &Zone, source: &Source) -> Result<(), ZoneError> {
        let aim = Some(WatchScope::of(zone, source)?);
        let mut ear = self.ear.lock();
        if ear.aim != aim {
            *ear = EventListener { aim, ..EventListener::default() };
        }
        Ok(())
    }

    pub fn blind(&self) -> Option<Text> {
        self.blind.lock().clone()
    }

    /// All that may have changed since this reader's last call.
    pub fn take(self: &Arc<Self>, reader: EventReader, stop: &AtomicBool) -> ScanScope {
        self.with_heard(reader, stop, |heard| std::mem::replace(&mut heard.paths, std::mem::take(&mut heard.twice)))
    }

    /// The paths that the next backup will take, so far.
    fn peek(self: &Arc<Self>, stop: &AtomicBool) -> ScanScope {
        self.with_heard(EventReader::Backups, stop, |heard| heard.paths.clone())
    }

    /// Passes on the changes that the follower's scan has found. They may have raised no event.
    pub fn report_backups(&self, survey: &Survey) {
        let paths = &mut self.ear.lock().heard[EventReader::Backups as usize].paths;
        match &survey.changes {
            Some(changes) => {
                for change in changes {
                    paths.add(change.path());
                }
            }
            None => *paths = ScanScope::all(),
        }
    }

    fn with_heard(
        self: &Arc<Self>,
        reader: EventReader,
        stop: &AtomicBool,
        get: impl FnOnce(&mut ChangedPaths) -> ScanScope,
    ) -> ScanScope {
        let mut ear = self.ear.lock();
        ear.events.take_if(|events| !events.is_in_place());
        ear.drain(stop);
        if ear.events.is_none() {
            for heard in &mut ear.heard {
                heard.paths = ScanScope::all();
            }
            self.begin(&mut ear, stop);
        }
        get(&mut ear.heard[reader as usize])
    }

    fn begin(self: &Arc<Self>, ear: &mut EventListener, stop: &AtomicBool) {
        let is_starved = ear.starved.is_some_and(|(at, limit)| at.elapsed() < AGAIN && limit == events::limit());
        if is_starved {
            return;
        }
        let Some(aim) = ear.aim.clone() else { return };
        let blind = match FileEvents::begin(aim, stop) {
            Ok(events) => {
                let watch = Arc::downgrade(self);
                let queue = events.queue();
                let thread = std::thread::Builder::new().name("events".into()).spawn(move || listen(&watch, &queue));
                // Without the thread, the kernel's queue only overflows sooner.
                dropped("start a thread for file events", thread);
                ear.events = Some(events);
                None
            }
            // The scan reports the problem.
            Err(NoEventsReason::Lost) => None,
            Err(why) => Some(why),
        };
        ear.starved = matches!(blind, Some(NoEventsReason::Watches(_))).then(|| (Instant::now(), events::limit()));
        let blind = blind.map(Text::of);
        let mut reported = self.blind.lock();
        if let Some(why) = &blind
            && blind != *reported
        {
            tracing::warn!(source = %self.source, %why, "a source is scanned instead of watched");
        }
        *reported = blind;
    }
}

/// Keeps the kernel's queue short, until its events are abandoned.
fn listen(watch: &Weak<FolderWatch>, queue: &Weak<std::os::fd::OwnedFd>) {
    while let Some(queue) = queue.upgrade() {
        let is_quiet = poll(&mut [PollFd::new(&*queue, PollFlags::IN)], Some(&POLL)) == Ok(0);
        if !is_quiet {
            std::thread::sleep(GATHER);
            if let Some(watch) = watch.upgrade() {
                watch.ear.lock().drain(&AtomicBool::new(false));
            }
        }
    }
}
