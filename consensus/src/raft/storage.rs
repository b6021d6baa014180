//! openraft's storage over the store. Each call is one transaction. A failed one stops the node.

mod progress;
mod reader;

use std::fmt::Debug;
use std::ops::{Bound, RangeBounds};
use std::path::Path;
use std::sync::{Arc, OnceLock, Weak};

use openraft::storage::{LogFlushed, RaftLogStorage, RaftStateMachine};
use openraft::{
    AnyError, LogState, OptionalSend, RaftLogReader, RaftSnapshotBuilder, Snapshot, StorageError, StorageHelper,
    StorageIOError,
};
use parking_lot::Mutex;
use redb::{Database, Durability, ReadableDatabase};
use zoneward_base::ids::NodeId;
use zoneward_base::message::Text;
use zoneward_model::limits::APPEND_LEN_MAX;
use zoneward_model::planted::{Bug, planted};
use zoneward_model::records::State;

use self::progress::ProgressBoard;
use self::reader::RaftLogCursor;
use super::admission::RosterAdmission;
use super::node::OwnClock;
use super::writes::CoreWrites;
use crate::raft_types::{EntryResult, LogEntry, LogId, Membership, Peer, RaftTypes, SnapshotFile, SnapshotMeta, Vote};
#[cfg(any(test, feature = "sim"))]
use crate::store::faulty_disk::DiskLatency;
use crate::store::ledger::{self, StoreLedger};
use crate::store::snapshot::Snapshots;
use crate::store::{Store, StoreError, tables, unreadable};

type RaftStorageError = StorageError<NodeId>;

/// The store of a node that runs raft. All clones share it.
#[derive(Clone)]
pub struct RaftStorage(Arc<Inner>);

/// A handle that does not keep the store's file open.
#[derive(Clone)]
pub(crate) struct WeakStorage(Weak<Inner>);

impl WeakStorage {
    pub fn upgrade(&self) -> Option<RaftStorage> {
        self.0.upgrade().map(RaftStorage)
    }
}

struct Inner {
    ledger: Mutex<StoreLedger>,
    /// The newest state. Readers clone the `Arc`. The state is copied only if a reader still has the old one when the
    /// next entry is applied.
    state: Mutex<Arc<State>>,
    /// The members of the zone as of the last applied entry.
    members: Mutex<Arc<Membership>>,
    db: Arc<Database>,
    snapshots: Snapshots,
    progress: ProgressBoard,
    writes: Arc<CoreWrites>,
    admission: Arc<RosterAdmission>,
    clock: OnceLock<Arc<dyn OwnClock>>,
    /// The first call that failed. Calls that waited for it fail for the same reason.
    failure: OnceLock<AnyError>,
    repaired: Option<Text>,
    inline: bool,
    #[cfg(any(test, feature = "sim"))]
    slowness: DiskLatency,
}

impl Inner {
    /// Publishes the members and the progress after entries were applied.
    fn applied(&self, ledger: &StoreLedger) {
        self.admission.see(&self.state.lock(), ledger.head.node);
        {
            let mut members = self.members.lock();
            if **members != ledger.head.membership {
                *members = Arc::new(ledger.head.membership.clone());
            }
        }
        // Waiters that this wakes must see the members of that entry.
        self.progress.change(|p| p.applied = ledger.head.applied.map(|id| id.index));
    }
}

/// The full text of an error with all its causes. openraft keeps nothing else.
fn text(e: &StoreError) -> AnyError {
    let mut text = Text::of(e);
    let mut source = std::error::Error::source(e);
    while let Some(e) = source {
        text = t!("{text}: {e}");
        source = e.source();
    }
    AnyError::error(text)
}

fn read_failed(e: StoreError) -> RaftStorageError {
    StorageIOError::read(text(&e)).into()
}

fn write_failed(e: StoreError) -> RaftStorageError {
    StorageIOError::write(text(&e)).into()
}

impl RaftStorage {
    /// Takes over a store. `inline` runs every call in place, for simulations. Otherwise calls run on tokio's threads,
    /// so that a slow disk does not delay heartbeats.
    pub(crate) fn new(mut store: Store, node: NodeId, snapshots: &Path, inline: bool) -> Result<Self, StoreError> {
        let is_standby = store.state.awaits_upgrade();
        if !is_standby {
            store.migrate_alone()?;
        }
        let Store { mut ledger, state } = store;
        ledger.claim(node)?;
        let snapshots = if is_standby {
            Snapshots::untouched(snapshots)
        } else {
            Snapshots::open(snapshots, ledger.head.snapshot.as_ref())?
        };
        let repaired = snapshots.repair(&mut ledger)?;
        let db = Arc::clone(&ledger.db);
        let members = Mutex::new(Arc::new(ledger.head.membership.clone()));
        let admission = Arc::<RosterAdmission>::default();
        admission.see(&state, Some(node));
        let state = Mutex::new(state);
        let applied = ledger.head.applied.map(|id| id.index);
        let progress = ProgressBoard::new(applied);
        let writes = Arc::<CoreWrites>::default();
        writes.set_vote(ledger.head.vote, false);
        let inner = Inner {
            ledger: Mutex::new(ledger),
            state,
            members,
            db,
            snapshots,
            progress,
            writes,
            admission,
            clock: OnceLock::new(),
            failure: OnceLock::new(),
            repaired,
            inline,
            #[cfg(any(test, feature = "sim"))]
            slowness: DiskLatency::default(),
        };
        Ok(Self(Arc::new(inner)))
    }

    /// Makes a former leader start as not elected. openraft would continue in the old term. If the disk was rolled
    /// back, it would then write other entries under ids that it has used, and the others would treat them as equal.
    ///
    /// The only voter keeps its term, in which it also writes without raft. So does a leader that has given up its
    /// vote: it writes nothing, and the others may need its last entry.
    pub(crate) async fn end_own_term(&self, me: NodeId) -> Result<(), RaftStorageError> {
        let own = self.0.writes.now().vote.filter(|vote| vote.is_committed() && vote.leader_id().node_id == me);
        let Some(own) = own else { return Ok(()) };
        if planted(Bug::TermResumed) {
            return Ok(());
        }
        let members =
            StorageHelper::<RaftTypes, _, _>::new(&mut self.clone(), &mut self.clone()).get_membership().await?;
        let voters: Vec<NodeId> = members.effective().voter_ids().collect();
        if voters.len() > 1 && voters.contains(&me) {
            self.0.writes.set_vote(Some(Vote::new(own.leader_id().term, me)), false);
        }
        Ok(())
    }

    /// Sets the clock that checks the time in snapshots.
    pub(crate) fn use_clock(&self, clock: &Arc<dyn OwnClock>) {
        self.0.clock.get_or_init(|| Arc::clone(clock));
    }

    /// The newest state that this node has applied.
    pub(crate) fn view(&self) -> Arc<State> {
        Arc::clone(&self.0.state.lock())
    }

    pub(crate) async fn applied_beyond(&self, applied: Option<u64>) -> Option<u64> {
        self.0.progress.until(|p| p.applied > applied).await?.applied
    }

    /// Waits until an entry is applied; `false` if that will not happen any more.
    pub(crate) async fn applied_up_to(&self, index: Option<u64>) -> bool {
        self.0.progress.until(|p| p.applied >= index).await.is_some()
    }

    /// Ends all waiting, because the node stops.
    pub(crate) fn ends(&self) {
        self.0.progress.change(|p| p.over = true);
    }

    /// Makes all that is applied durable. This blocks.
    pub(crate) fn sync_state(&self) -> Result<(), StoreError> {
        self.0.ledger.lock().write(Durability::Immediate, |_| Ok(()))
    }

    /// Files that were found damaged at startup and rebuilt.
    pub(crate) fn repaired(&self) -> Option<Text> {
        self.0.repaired.clone()
    }

    /// The members of the zone as of the last applied entry.
    pub(crate) fn members(&self) -> Arc<Membership> {
        Arc::clone(&self.0.members.lock())
    }

    /// The nodes that the owner admitted.
    pub(crate) fn admission(&self) -> &Arc<RosterAdmission> {
        &self.0.admission
    }

    pub(crate) fn writes(&self) -> &Arc<CoreWrites> {
        &self.0.writes
    }

    /// The vote and the end of the log.
    pub(crate) fn last(&self) -> (Option<Vote>, Option<LogId>) {
        let ledger = self.0.ledger.lock();
        (ledger.head.vote, ledger.head.last)
    }

    pub(crate) fn downgrade(&self) -> WeakStorage {
        WeakStorage(Arc::downgrade(&self.0))
    }

    /// The entries from one number to another that the log has. This waits for no write. `None` if the store fails.
    pub(crate) async fn entries(&self, from: u64, to: u64) -> Option<Vec<LogEntry>> {
        self.read((Bound::Included(from), Bound::Included(to)), usize::MAX).await.ok()
    }

    /// The number of the log's last entry, likewise.
    pub(crate) async fn last_logged(&self) -> Option<Option<u64>> {
        self.run(|inner| tables::last_index(&inner.db.begin_read().map_err(unreadable)?)).await.ok()
    }

    /// The current snapshot.
    pub(crate) async fn snapshot(&self) -> Option<SnapshotMeta> {
        self.head(|h| h.snapshot.clone()).await.ok().flatten()
    }

    /// A chunk of the snapshot with this id; `None` if it was replaced, or its file cannot be read.
    pub(crate) async fn snapshot_piece(&self, id: String, offset: u64) -> Option<Vec<u8>> {
        let meta = self.snapshot().await.filter(|meta| meta.snapshot_id == id)?;
        // A file that was just replaced is no failure of the store.
        self.run(move |inner| Ok(inner.snapshots.piece(&meta, offset).ok())).await.ok().flatten()
    }

    #[cfg(any(test, feature = "sim"))]
    pub(crate) fn ledger(&self) -> parking_lot::MutexGuard<'_, StoreLedger> {
        self.0.ledger.lock()
    }

    #[cfg(any(test, feature = "sim"))]
    pub(crate) fn slowness(&self) -> &DiskLatency {
        &self.0.slowness
    }

    /// Takes the time that the next durable write needs on a simulated disk.
    #[cfg(any(test, feature = "sim"))]
    async fn simulated_sync(&self) -> Result<(), RaftStorageError> {
        use std::sync::atomic::Ordering::Relaxed;
        let time = std::time::Duration::from_millis(self.0.slowness.sync_ms.load(Relaxed));
        if time.is_zero() {
            return Ok(());
        }
        self.0.writes.during(tokio::time::sleep(time)).await;
        if self.0.slowness.cut.load(Relaxed) { Err(write_failed(StoreError::Poisoned)) } else { Ok(()) }
    }

    /// Runs a call that may wait for the disk.
    async fn run<T: Send + 'static>(
        &self,
        call: impl FnOnce(&Inner) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let done = if self.0.inline {
            call(&self.0)
        } else {
            let inner = Arc::clone(&self.0);
            let done = tokio::task::spawn_blocking(move || call(&inner)).await;
            done.unwrap_or_else(|e| Err(StoreError::Damaged(t!("a call to the state database did not finish: {e}"))))
        };
        if let Err(e) = &done {
            self.0.failure.get_or_init(|| text(e));
            self.ends();
        }
        done
    }

    /// Waits until the entries that are to be purged are applied. openraft 0.9 orders the installation of a snapshot
    /// and the purge of the entries before it at the same time, and the purge may come first. A crash in between would
    /// leave a state that the log does not continue.
    async fn until_applied(&self, upto: u64) -> Result<(), RaftStorageError> {
        let reached = self.0.progress.until(|p| !p.receiving || p.applied >= Some(upto)).await;
        let why = || self.0.failure.get().cloned().unwrap_or_else(|| text(&StoreError::Poisoned));
        reached.map(drop).ok_or_else(|| StorageIOError::write(why()).into())
    }

    async fn write(
        &self,
        call: impl FnOnce(&mut StoreLedger) -> Result<(), StoreError> + Send + 'static,
    ) -> Result<(), RaftStorageError> {
        let write = self.run(move |inner| call(&mut inner.ledger.lock()));
        // No other task runs during an inline call.
        let done = if self.0.inline { write.await } else { self.0.writes.during(write).await };
        done.map_err(write_failed)
    }

    async fn head<T: Send + 'static>(
        &self,
        get: impl FnOnce(&tables::StoreHeader) -> T + Send + 'static,
    ) -> Result<T, RaftStorageError> {
        self.run(move |inner| Ok(get(&inner.ledger.lock().head))).await.map_err(read_failed)
    }

    async fn read(&self, range: (Bound<u64>, Bound<u64>), len_max: usize) -> Result<Vec<LogEntry>, RaftStorageError> {
        let entries = self.run(move |inner| {
            let read = inner.db.begin_read().map_err(unreadable)?;
            tables::entries(&read, range, len_max)
        });
        entries.await.map_err(read_failed)
    }
}

/// openraft sometimes asks for an empty range, which redb refuses.
fn is_empty(range: &impl RangeBounds<u64>) -> bool {
    let from = match range.start_bound() {
        Bound::Included(n) => *n,
        Bound::Excluded(n) => n.saturating_add(1),
        Bound::Unbounded => 0,
    };
    match range.end_bound() {
        Bound::Included(n) => *n < from,
        Bound::Excluded(n) => *n <= from,
        Bound::Unbounded => false,
    }
}

impl RaftLogReader<RaftTypes> for RaftStorage {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> Result<Vec<LogEntry>, RaftStorageError> {
        if is_empty(&range) {
            return Ok(Vec::new());
        }
        self.read((range.start_bound().cloned(), range.end_bound().cloned()), usize::MAX).await
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<LogEntry>, RaftStorageError> {
        if start >= end {
            return Ok(Vec::new());
        }
        self.read((Bound::Included(start), Bound::Excluded(end)), APPEND_LEN_MAX).await
    }
}

impl RaftLogStorage<RaftTypes> for RaftStorage {
    type LogReader = RaftLogCursor;

    async fn get_log_state(&mut self) -> Result<LogState<RaftTypes>, RaftStorageError> {
        self.head(|h| LogState { last_purged_log_id: h.purged, last_log_id: h.last }).await
    }

    async fn get_log_reader(&mut self) -> RaftLogCursor {
        RaftLogCursor::new(self.clone())
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), RaftStorageError> {
        let vote = *vote;
        self.0.writes.set_vote(Some(vote), true);
        #[cfg(any(test, feature = "sim"))]
        self.simulated_sync().await?;
        self.write(move |l| l.save_vote(vote)).await?;
        self.0.writes.set_vote(Some(vote), false);
        Ok(())
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, RaftStorageError> {
        Ok(self.0.writes.now().vote)
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), RaftStorageError> {
        self.write(move |l| l.save_committed(committed)).await
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, RaftStorageError> {
        self.head(|h| h.committed).await
    }

    async fn append<I>(&mut self, entries: I, callback: LogFlushed<RaftTypes>) -> Result<(), RaftStorageError>
    where
        I: IntoIterator<Item = LogEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<LogEntry> = entries.into_iter().collect();
        #[cfg(any(test, feature = "sim"))]
        self.simulated_sync().await?;
        self.write(move |l| l.append(&entries)).await?;
        // Only now, because acknowledged entries must be durable.
        callback.log_io_completed(Ok(()));
        Ok(())
    }

    async fn truncate(&mut self, from: LogId) -> Result<(), RaftStorageError> {
        #[cfg(any(test, feature = "sim"))]
        self.simulated_sync().await?;
        self.write(move |l| l.truncate(from)).await
    }

    async fn purge(&mut self, upto: LogId) -> Result<(), RaftStorageError> {
        self.until_applied(upto.index).await?;
        #[cfg(any(test, feature = "sim"))]
        self.simulated_sync().await?;
        self.write(move |l| l.purge(upto)).await
    }
}

impl RaftStateMachine<RaftTypes> for RaftStorage {
    type SnapshotBuilder = Self;

    async fn applied_state(
        &mut self,
    ) -> Result<(Option<LogId>, openraft::StoredMembership<NodeId, Peer>), RaftStorageError> {
        self.head(|h| (h.applied, h.membership.clone())).await
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<EntryResult>, RaftStorageError>
    where
        I: IntoIterator<Item = LogEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<LogEntry> = entries.into_iter().collect();
        let applied = self.run(move |inner| {
            let mut ledger = inner.ledger.lock();
            let (replies, changes) = ledger::run(ledger.head.node, Arc::make_mut(&mut inner.state.lock()), &entries)?;
            // This need not be durable. The log is, and it is in the same file, so these entries are applied again
            // after a crash.
            ledger.write(Durability::None, |batch| changes.put(batch))?;
            inner.applied(&ledger);
            Ok(replies)
        });
        applied.await.map_err(write_failed)
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<SnapshotFile>, RaftStorageError> {
        self.0.progress.change(|p| p.receiving = true);
        let file = self.run(|inner| inner.snapshots.incoming(inner.ledger.lock().head.snapshots)).await;
        Ok(Box::new(SnapshotFile::new(file.map_err(write_failed)?, self.0.inline)))
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: Box<SnapshotFile>,
    ) -> Result<(), RaftStorageError> {
        let file = snapshot.into_std().await.map_err(|e| StorageIOError::write(AnyError::new(&e)))?;
        let meta = meta.clone();
        let installed = self.run(move |inner| {
            let mut ledger = inner.ledger.lock();
            let known = Arc::clone(&inner.state.lock());
            let credit_max_ms = inner.clock.get().and_then(|clock| clock.credit_max_ms());
            let state = inner.snapshots.install(&mut ledger, &meta, file, &known, credit_max_ms)?;
            crate::observer::installed(ledger.head.node, &state);
            *inner.state.lock() = Arc::new(state);
            inner.applied(&ledger);
            Ok(())
        });
        installed.await.map_err(write_failed)
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot<RaftTypes>>, RaftStorageError> {
        let found = self.run(|inner| {
            let Some(meta) = inner.ledger.lock().head.snapshot.clone() else { return Ok(None) };
            Ok(Some((inner.snapshots.read(&meta)?, meta)))
        });
        let found = found.await.map_err(read_failed)?;
        Ok(found.map(|(file, meta)| Snapshot { meta, snapshot: Box::new(SnapshotFile::new(file, self.0.inline)) }))
    }
}

impl RaftSnapshotBuilder<RaftTypes> for RaftStorage {
    async fn build_snapshot(&mut self) -> Result<Snapshot<RaftTypes>, RaftStorageError> {
        let built = self.run(|inner| {
            // The number is taken first. If the build fails, its name is never used again.
            let mut ledger = inner.ledger.lock();
            let n = ledger.head.snapshots;
            ledger.write(Durability::Immediate, |batch| {
                batch.head.snapshots = n + 1;
                Ok(())
            })?;
            drop(ledger);
            let meta = inner.snapshots.build(&inner.db, n)?;
            let mut ledger = inner.ledger.lock();
            let old = ledger.head.snapshot.clone();
            ledger.publish(meta.clone())?;
            inner.snapshots.remove(old.as_ref())?;
            drop(ledger);
            Ok((inner.snapshots.read(&meta)?, meta))
        });
        let (file, meta) = built.await.map_err(write_failed)?;
        Ok(Snapshot { meta, snapshot: Box::new(SnapshotFile::new(file, self.0.inline)) })
    }
}

#[cfg(test)]
mod tests;
