//! A *continuous* source must lose only seconds, and a backup every few seconds would cost far too much. So its changes
//! are appended as *recovery points* to a journal, and each hour a backup *compacts* them.
//!
//! This service keeps the threads for that: one follows each source, one sends to each target, one begins the
//! compactions, and one records the journals in the state. Only the last two need a quorum. The node that read a source
//! last follows it. At a stop, the followers end before the senders, so that the last recovery points still reach the
//! targets.

mod bases;
mod compaction;
mod following;
mod journal_records;
mod sending;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use zoneward_backup::follow::BackupNeed;
use zoneward_backup::journal::spool::JournalSpool;
use zoneward_base::message::Text;
use zoneward_model::records::{Source, State};
use zoneward_sectors::ids::{CopyId, SourceId, TargetId};
use zoneward_zone::Authority;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::follow_status::FollowStatus;
use zoneward_zone::util::failure_log::failed;

use crate::node::RunningNode;
use crate::services::{Service, ServiceThreads, StopSignal};

const TICK: Duration = Duration::from_secs(1);
/// A daemon that stops waits this long for the last records, and then for their targets. Either may hang on a share.
const STOP_WAIT: Duration = Duration::from_secs(5);

/// The state that the threads share, and that the node's report shows.
#[derive(Default)]
pub(crate) struct JournalerBoard {
    sources: Mutex<BTreeMap<SourceId, (FollowStatus, BackupNeed)>>,
    /// Why targets do not accept the journals.
    unsent: Mutex<BTreeMap<TargetId, Text>>,
    spool: OnceLock<Arc<JournalSpool>>,
    aside: bases::OfflineStateCache,
    /// The journals that were still needed at the last cleanup; `None` before the first.
    needed: Mutex<Option<BTreeSet<CopyId>>>,
}

impl JournalerBoard {
    pub fn give_up(&self, sources: &BTreeSet<SourceId>) -> Vec<CopyId> {
        self.spool.get().map(|spool| spool.give_up(sources)).unwrap_or_default()
    }

    /// Closes the journals, and waits briefly for recovery points that are being written.
    pub fn close(&self) {
        if let Some(spool) = self.spool.get() {
            spool.close();
            let begun = Instant::now();
            while spool.is_closing() && begun.elapsed() < STOP_WAIT {
                std::thread::sleep(STOP_WAIT / 250);
            }
        }
    }
}

impl RunningNode {
    /// The continuous sources that this node follows.
    pub fn followed_here(&self) -> Vec<FollowStatus> {
        self.journaler.sources.lock().values().map(|(following, _)| following.clone()).collect()
    }

    /// The continuous sources that record little or nothing until they are backed up.
    pub(crate) fn baseless(&self) -> Vec<SourceId> {
        let sources = self.journaler.sources.lock().clone();
        let mut baseless = Vec::new();
        for (id, (_, wish)) in sources {
            if wish == BackupNeed::Backup && !self.is_restrained() {
                baseless.push(id);
            }
        }
        baseless
    }
}

fn is_ours(node: &RunningNode, source: &Source) -> bool {
    source.continuous && source.can_be_continuous() && source.is_on(node.id())
}

fn is_member(node: &RunningNode, state: &State) -> bool {
    node.refused().is_none() && state.nodes.get(&node.id()).is_some_and(|me| me.wipe.is_none())
}

fn receivers(node: &RunningNode, spool: &JournalSpool) -> BTreeSet<TargetId> {
    let state = node.view();
    if !is_member(node, &state) || spool.bytes() == 0 {
        return BTreeSet::new();
    }
    state.usable_targets().map(|target| target.id).collect()
}

/// Waits until this node needs its journals, and opens them. `None` if the service stops first.
fn spool(node: &Arc<RunningNode>, stop: &StopSignal) -> Option<Arc<JournalSpool>> {
    let had_journals = node.parts.as_ref().is_some_and(|parts| JournalSpool::exists(parts.home.dir()));
    while node.journaler.spool.get().is_none() {
        let has_source = node.parts.is_some() && node.view().sources.values().any(|source| is_ours(node, source));
        if had_journals || has_source {
            match node.available_zone(None).and_then(|zone| JournalSpool::open(&zone)) {
                Ok(spool) => return Some(node.journaler.spool.get_or_init(|| Arc::new(spool)).clone()),
                Err(e) => failed("open_journals", &e),
            }
        }
        if !stop.nap(node, TICK) {
            return None;
        }
    }
    node.journaler.spool.get().cloned()
}

fn threads<K: Ord + Copy + Send + 'static>(
    node: &Arc<RunningNode>,
    spool: Arc<JournalSpool>,
    name: &'static str,
    body: fn(&Arc<RunningNode>, &Arc<JournalSpool>, K, &StopSignal),
) -> ServiceThreads<K> {
    ServiceThreads::new(node, Journaler.name(), name, move |node, key, stop| body(node, &spool, key, stop))
}

/// The subjects of a kind of thread that runs once or not at all.
fn one_thread_if(is_wanted: bool) -> Option<()> {
    if is_wanted { Some(()) } else { None }
}

pub(super) struct Journaler;

impl Service for Journaler {
    fn name(&self) -> &'static str {
        "journaler"
    }

    fn run(&self, node: &Arc<RunningNode>, stop: &StopSignal) -> Result<(), ZoneError> {
        let Some(spool) = spool(node, stop) else { return Ok(()) };
        let mut followers = threads(node, spool.clone(), "follower", following::run);
        let mut senders = threads(node, spool.clone(), "sender", sending::run);
        let mut folds = threads(node, spool.clone(), "fold", compaction::run);
        let mut notes = threads(node, spool.clone(), "notes", journal_records::run);
        loop {
            let state = node.view();
            let is_member = is_member(node, &state);
            let sources = state.sources.values().filter(|source| is_member && is_ours(node, source));
            followers.keep(sources.map(|source| source.id));
            senders.keep(receivers(node, &spool));
            folds.keep(one_thread_if(is_member));
            notes.keep(one_thread_if(is_member));
            drop(state);
            if !stop.nap(node, TICK) {
                break;
            }
        }
        let in_time = |waited| waited < STOP_WAIT;
        folds.keep(None);
        notes.keep(None);
        // Each follower scans once more: people save, and then shut down.
        followers.wait(in_time);
        followers.end(in_time);
        // That scan may have begun the only journal.
        senders.keep(receivers(node, &spool));
        senders.end(in_time);
        folds.end(in_time);
        notes.end(in_time);
        Ok(())
    }
}
