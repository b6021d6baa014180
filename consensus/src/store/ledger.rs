//! Log and state in one file. Every change goes through this module, and after a failed change there is no other.

use std::collections::BTreeSet;
use std::sync::Arc;

use openraft::EntryPayload;
use redb::{Database, Durability, ReadableDatabase};
use zoneward_base::ids::NodeId;
use zoneward_model::commands::Command;
use zoneward_model::commands::apply::{StateRow, apply};
use zoneward_model::planted::{Bug, planted};
use zoneward_model::records::State;

use super::events::{self, AppliedEntry};
use super::tables::{self, LoadedStore, StoreBatch, StoreHeader};
use super::{StoreError, migration, rows, unreadable};
use crate::observer;
use crate::raft_types::{EntryResult, LogEntry, LogId, Membership, SnapshotMeta, Vote};

/// The file, and the values of it that are kept in memory.
pub struct StoreLedger {
    pub db: Arc<Database>,
    pub head: StoreHeader,
    pub poisoned: bool,
    /// The file is from an earlier release, and `head` is that of its conversion in memory. Nothing may be written.
    pub is_old: bool,
}

/// The changes on disk after applying some entries.
pub struct Changes {
    state: State,
    rows: BTreeSet<StateRow>,
    last: Option<LogId>,
    membership: Option<Membership>,
}

impl Changes {
    pub fn put(self, batch: &mut StoreBatch) -> Result<(), StoreError> {
        batch.put_records(&self.state, self.rows.iter().copied())?;
        self.advance(&mut batch.head);
        Ok(())
    }

    /// Counts the entries as applied.
    pub fn advance(self, head: &mut StoreHeader) {
        head.applied = self.last.or(head.applied);
        if let Some(m) = self.membership {
            head.membership = m;
        }
    }
}

/// Applies committed entries to a state in memory. An entry that this release cannot read is an error, and the node
/// must stop there. If it skipped the entry, its state would differ from that of all other nodes.
pub fn run(
    node: Option<NodeId>,
    state: &mut State,
    entries: &[LogEntry],
) -> Result<(Vec<EntryResult>, Changes), StoreError> {
    let checkpoints_before = state.checkpoints.clone();
    let mut touched: BTreeSet<StateRow> = BTreeSet::new();
    let mut replies = Vec::with_capacity(entries.len());
    let mut last = None;
    let mut membership = None;
    for entry in entries {
        let id = entry.log_id;
        let reply = match &entry.payload {
            EntryPayload::Blank => EntryResult::new(id.index, &zoneward_model::CommandOutcome::Done),
            EntryPayload::Membership(m) => {
                tracing::debug!(revision = id.index, voters = m.voter_ids().count(), "members changed");
                membership = Some(Membership::new(Some(id), m.clone()));
                EntryResult::new(id.index, &zoneward_model::CommandOutcome::Done)
            }
            EntryPayload::Normal(e) if planted(Bug::UnknownSkipped) && e.command().is_err() => {
                EntryResult::new(id.index, &zoneward_model::CommandOutcome::Done)
            }
            EntryPayload::Normal(e) => {
                let time_ms = if planted(Bug::LocalClock) { clock_of(node, e.time_ms) } else { e.time_ms };
                let outcome = apply_one(node, state, id.index, time_ms, e.node, &e.command()?, &mut touched);
                EntryResult::new(id.index, &outcome)
            }
        };
        state.revision = id.index;
        last = Some(id);
        replies.push(reply);
    }
    touched.extend(rows::followers(&checkpoints_before, state));
    observer::applied(node, entries, &replies, state);
    Ok((replies, Changes { state: state.clone(), rows: touched, last, membership }))
}

/// Applies a command and logs its outcome.
fn apply_one(
    me: Option<NodeId>,
    state: &mut State,
    revision: u64,
    time_ms: u64,
    by: NodeId,
    command: &Command,
    touched: &mut BTreeSet<StateRow>,
) -> zoneward_model::CommandOutcome {
    let name = events::name_before(state, by, command);
    let is_outside = |state: &State| me.is_some_and(|me| !state.nodes.contains_key(&me));
    let was_outside = is_outside(state);
    let (outcome, rows) = apply(state, revision, time_ms, by, command);
    let history = was_outside && is_outside(state);
    events::tell(
        state,
        &AppliedEntry { revision, time_ms, by, command, outcome: &outcome, rows: &rows, name, history },
    );
    touched.extend(rows);
    outcome
}

/// A clock that differs between nodes. Only an injected bug uses it.
fn clock_of(node: Option<NodeId>, time_ms: u64) -> u64 {
    time_ms + node.map_or(0, |n| u64::from(n.0[15]))
}

impl StoreLedger {
    /// Reads an open file. Applies entries that only this node can have committed.
    pub fn load(db: Database) -> Result<(Self, State), StoreError> {
        let LoadedStore { head, mut state, effective } = tables::load(&db)?.unwrap_or_default();
        let mut ledger = Self { db: Arc::new(db), head, poisoned: false, is_old: false };
        if planted(Bug::AppliedTwice) {
            ledger.forget_applied(20)?;
        }
        let alone = ledger.head.node.is_some_and(|node| effective.voter_ids().eq([node]));
        let committed = if alone { ledger.head.last } else { ledger.head.committed };
        if !migration::is_old(&ledger, &state)? {
            ledger.replay(&mut state, committed)?;
            return Ok((ledger, state));
        }
        migration::convert(&mut ledger, &mut state, committed)?;
        let decides_alone = migration::decides_alone(&state, &effective, ledger.head.node);
        if let Some(zone) = &mut state.zone {
            zone.awaits_upgrade = !decides_alone;
        }
        Ok((ledger, state))
    }

    /// The next batch of entries up to `committed` that are logged and not applied; `None` if there are none.
    pub fn unapplied(&self, committed: Option<LogId>) -> Result<Option<Vec<LogEntry>>, StoreError> {
        if self.head.applied >= committed || self.head.last <= self.head.applied {
            return Ok(None);
        }
        let from = self.head.applied.map_or(0, |id| id.index + 1);
        let to = committed.map_or(0, |id| id.index);
        let entries = self.entries(from..=to, zoneward_model::limits::BATCH_LEN_MAX)?;
        Ok(if entries.is_empty() { None } else { Some(entries) })
    }

    /// Applies entries that are logged and committed, but not in the state yet: the state is not synced with each
    /// entry.
    pub fn replay(&mut self, state: &mut State, committed: Option<LogId>) -> Result<(), StoreError> {
        while let Some(entries) = self.unapplied(committed)? {
            let (_, changes) = run(self.head.node, state, &entries)?;
            self.write(Durability::Immediate, |batch| changes.put(batch))?;
        }
        Ok(())
    }

    /// Goes back by this many entries, but leaves the records as they are. Only an injected bug does this.
    fn forget_applied(&mut self, by: u64) -> Result<(), StoreError> {
        let first = self.head.purged.map_or(1, |id| id.index + 1);
        let Some(index) = self.head.applied.map(|id| id.index.saturating_sub(by).max(first)) else { return Ok(()) };
        self.head.applied = self.id_at(index)?.or(self.head.applied);
        Ok(())
    }

    /// Runs one transaction. After a failed one, there is no other.
    pub fn write(
        &mut self,
        durability: Durability,
        change: impl FnOnce(&mut StoreBatch) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        if self.poisoned {
            return Err(StoreError::Poisoned);
        }
        if self.is_old {
            return Err(StoreError::AwaitsUpgrade);
        }
        self.poisoned = true;
        let mut batch = StoreBatch::begin(&self.db, &self.head, durability)?;
        change(&mut batch)?;
        self.head = batch.commit()?;
        self.poisoned = false;
        Ok(())
    }

    /// Reads entries of the log, like [`tables::entries`].
    pub fn entries(&self, range: impl std::ops::RangeBounds<u64>, len_max: usize) -> Result<Vec<LogEntry>, StoreError> {
        tables::entries(&self.db.begin_read().map_err(unreadable)?, range, len_max)
    }

    /// The id of an entry, if it is known.
    pub fn id_at(&self, index: u64) -> Result<Option<LogId>, StoreError> {
        if let Some(id) = self.head.purged.filter(|id| id.index == index) {
            return Ok(Some(id));
        }
        Ok(self.entries(index..=index, 0)?.first().map(|e| e.log_id))
    }

    /// Appends entries to the log. They are durable when this returns.
    pub fn append(&mut self, entries: &[LogEntry]) -> Result<(), StoreError> {
        let durability = if planted(Bug::AckBeforeSync) { Durability::None } else { Durability::Immediate };
        self.write(durability, |batch| batch.append(entries))
    }

    /// Stores a vote durably. A vote is never taken back.
    pub fn save_vote(&mut self, vote: Vote) -> Result<(), StoreError> {
        if self.head.vote.is_some_and(|old| vote < old || vote.partial_cmp(&old).is_none()) {
            return Err(StoreError::Disorder(t!("the vote {vote} after {:?}", self.head.vote)));
        }
        let durability = if planted(Bug::VoteForgotten) { Durability::None } else { Durability::Immediate };
        self.write(durability, |batch| {
            batch.head.vote = Some(vote);
            Ok(())
        })
    }

    /// Remembers which entries are committed. This is written with the next change, and need not be durable: raft
    /// learns it again.
    pub fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), StoreError> {
        if self.poisoned {
            return Err(StoreError::Poisoned);
        }
        self.head.committed = committed;
        Ok(())
    }

    /// Removes the end of the log, beginning with `from`.
    pub fn truncate(&mut self, from: LogId) -> Result<(), StoreError> {
        if self.head.applied.is_some_and(|applied| from.index <= applied.index) {
            return Err(StoreError::Disorder(t!("the removal of entry {from}, which is already applied")));
        }
        let last = match from.index.checked_sub(1) {
            Some(index) => self.id_at(index)?,
            None => None,
        };
        self.write(Durability::Immediate, |batch| {
            batch.cut(from.index..=u64::MAX)?;
            batch.head.last = last;
            Ok(())
        })
    }

    /// Removes the beginning of the log, up to and including `upto`.
    pub fn purge(&mut self, upto: LogId) -> Result<(), StoreError> {
        self.write(Durability::Immediate, |batch| {
            purge(batch, upto)?;
            Ok(())
        })
    }

    /// Stores the node to which this store belongs. That never changes.
    pub fn claim(&mut self, node: NodeId) -> Result<(), StoreError> {
        match self.head.node {
            Some(owner) if owner == node => Ok(()),
            Some(owner) => Err(StoreError::Foreign { owner, node }),
            None => self.write(Durability::Immediate, |batch| {
                batch.head.node = Some(node);
                Ok(())
            }),
        }
    }

    /// Makes this the current snapshot. Its file is durable already.
    pub fn publish(&mut self, meta: SnapshotMeta) -> Result<(), StoreError> {
        self.write(Durability::Immediate, |batch| {
            batch.head.snapshot = Some(meta);
            Ok(())
        })
    }
}

/// Removes the beginning of the log. A snapshot that ends before the rest of the log begins is useless, and is
/// forgotten.
pub fn purge(batch: &mut StoreBatch, upto: LogId) -> Result<(), StoreError> {
    batch.cut(0..=upto.index)?;
    batch.head.purged = batch.head.purged.max(Some(upto));
    if batch.head.last.map(|id| id.index) <= batch.head.purged.map(|id| id.index) {
        batch.head.last = batch.head.purged;
    }
    if batch.head.snapshot.as_ref().is_some_and(|s| s.last_log_id < batch.head.purged) {
        batch.head.snapshot = None;
    }
    Ok(())
}
