//! The state on disk: one redb file holds the log and the records. A command is durable before it is acknowledged.

mod backend;
pub(crate) mod checksums;
pub mod events;
pub(crate) mod ledger;
mod migration;
mod read_only;
pub(crate) mod rows;
mod seed;
pub(crate) mod snapshot;
pub(crate) mod tables;
pub mod transfer;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use events::AppliedEntry;
use ledger::StoreLedger;
use openraft::{CommittedLeaderId, EntryPayload};
use redb::{Database, Durability, StorageBackend};
use tables::SCHEMA;
use zoneward_base::ids::NodeId;
use zoneward_base::message::{Text, messages};
use zoneward_model::commands::apply::{CommandOutcome, Refusal, StateRow, apply};
use zoneward_model::commands::{Command, CommandEntry, DecodeError, LEVEL};
use zoneward_model::limits::{LOG_KEPT, LOG_KEPT_ALONE};
use zoneward_model::records::State;

use crate::raft_types::{LogEntry, LogId, Membership, Peer, Vote};

pub use backend::FileBackend;
pub use migration::LogPosition;

/// Bytes of page cache. Most pages are read only once, at the start, where fresh memory for each would cost more.
const CACHE_LEN: usize = 1 << 20;

#[messages]
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    #[error("cannot open the zone's state {path}")]
    Open { path: PathBuf, source: std::io::Error },
    #[error("the zone's state is in use by another process")]
    Busy,
    #[error("the zone's state has version {0}, but this program supports {SCHEMA}: use a newer zoneward")]
    Newer(u64),
    #[error(
        "the zone's state has version {0}, which was never released and cannot be read: create the zone again, or use the program that wrote it"
    )]
    Older(u64),
    #[error("the zone's state is damaged: {0}")]
    Damaged(Text),
    #[error("cannot read the zone's state: check its disk, then try again")]
    Read(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// After a failed sync it is unknown whether the change is on disk, until the store is opened again.
    #[error("cannot write the zone's state: free some space or repair its disk, then run the command again")]
    Write(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("the zone's state had an earlier error; open it again")]
    Poisoned,
    #[error("this state belongs to node {owner}, but node {node} tried to use it: use that node's own state directory")]
    Foreign { owner: NodeId, node: NodeId },
    #[error("this zone has {0} nodes, which must agree on changes: run `zoneward up`, then run the command again")]
    Clustered(usize),
    #[error("the zone's state is from an earlier release, and cannot change until the zone is upgraded")]
    AwaitsUpgrade,
    #[error("raft asked for {0}, which must never happen: the daemon has stopped; report this")]
    Disorder(Text),
    #[error("the snapshot {path} cannot be {what}: free some space or repair the disk, then start the daemon again")]
    Snapshot { what: &'static str, path: PathBuf, source: std::io::Error },
    #[error("the snapshot {path} is damaged: {what}")]
    SnapshotDamaged { path: PathBuf, what: String },
    #[error("the snapshot has format {0}, but this program supports up to {LEVEL}: use a newer zoneward")]
    SnapshotNewer(u64),
    #[error(
        "the state sent by {from} was rejected because {why}: switch that node off, then restart the daemon on this \
         node"
    )]
    Forged { from: Text, why: zoneward_model::membership::roster::Forgery },
    #[error(transparent)]
    Decode(#[from] DecodeError),
    #[error("the zone refuses: {0}")]
    Refused(Refusal),
}

pub struct Store {
    pub(crate) ledger: StoreLedger,
    pub(crate) state: Arc<State>,
}

impl std::fmt::Debug for Store {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Store(revision {})", self.state.revision)
    }
}

fn write_error(e: impl std::error::Error + Send + Sync + 'static) -> StoreError {
    StoreError::Write(Box::new(e))
}

/// Only bytes that were read and make no sense are damage. A disk that fails is another error.
pub(crate) fn unreadable(e: impl Into<redb::Error>) -> StoreError {
    use std::io::ErrorKind::{InvalidData, UnexpectedEof};
    match e.into() {
        redb::Error::DatabaseAlreadyOpen => StoreError::Busy,
        redb::Error::Io(e) if !matches!(e.kind(), InvalidData | UnexpectedEof) => StoreError::Read(Box::new(e)),
        e @ redb::Error::PreviousIo => StoreError::Read(Box::new(e)),
        e => StoreError::Damaged(Text::of(&e)),
    }
}

impl Store {
    /// Opens the store of an existing zone.
    pub fn open(path: &Path) -> Result<Self, StoreError> {
        Self::open_on(FileBackend::open(path)?)
    }

    /// Creates a store. A file that exists already is an error.
    pub fn create(path: &Path) -> Result<Self, StoreError> {
        Self::open_on(FileBackend::create(path)?)
    }

    /// Opens a store on any storage, or creates it on an empty one.
    pub fn open_on(backend: impl StorageBackend) -> Result<Self, StoreError> {
        // redb asserts on some damaged pages. Nothing that was unwound is used again.
        let loaded = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| Self::load(backend)));
        loaded.unwrap_or_else(|_| Err(StoreError::Damaged(t!("its database pages are inconsistent"))))
    }

    fn load(backend: impl StorageBackend) -> Result<Self, StoreError> {
        let opened = Database::builder().set_cache_size(CACHE_LEN).create_with_backend(backend);
        let (ledger, state) = StoreLedger::load(opened.map_err(unreadable)?)?;
        // A zone with a higher feature level has rules that this release does not know, so it must not change the zone.
        match state.zone.as_ref().map(|z| z.feature_level) {
            Some(level) if level > LEVEL => return Err(StoreError::Newer(level.into())),
            _ => {}
        }
        Ok(Self { ledger, state: Arc::new(state) })
    }

    /// The state. With several voters, it is the one that this node applied last. After a failed
    /// [`propose`](Self::propose) it may be ahead of the disk: open the store again.
    pub fn state(&self) -> &State {
        &self.state
    }

    pub fn view(&self) -> Arc<State> {
        self.state.clone()
    }

    /// The node to which this store belongs; `None` before the first command.
    pub fn node(&self) -> Option<NodeId> {
        self.ledger.head.node
    }

    pub fn membership(&self) -> &Membership {
        &self.ledger.head.membership
    }

    /// Applies a command in a zone that has only this node. `Ok` means that the command is durable. A refusal is an
    /// error and changes nothing.
    ///
    /// The store writes the same bytes as raft would: the first command makes this node the only voter and the leader.
    pub fn propose(&mut self, time_ms: u64, node: NodeId, command: Command) -> Result<CommandOutcome, StoreError> {
        self.propose_with(Durability::Immediate, time_ms, node, &[command])
    }

    /// Like [`propose`](Self::propose), but the command becomes durable only with the next one that is synced.
    pub fn propose_unsynced(
        &mut self,
        time_ms: u64,
        node: NodeId,
        command: Command,
    ) -> Result<CommandOutcome, StoreError> {
        self.propose_with(Durability::None, time_ms, node, &[command])
    }

    /// Like [`propose`](Self::propose) for several commands, in one transaction: a record that they all change is
    /// written once. If one is refused, those before it are durable.
    pub fn propose_all(&mut self, time_ms: u64, node: NodeId, commands: &[Command]) -> Result<(), StoreError> {
        self.propose_with(Durability::Immediate, time_ms, node, commands).map(drop)
    }

    /// Returns the outcome of the last command.
    fn propose_with(
        &mut self,
        durability: Durability,
        time_ms: u64,
        node: NodeId,
        commands: &[Command],
    ) -> Result<CommandOutcome, StoreError> {
        if self.ledger.poisoned {
            return Err(StoreError::Poisoned);
        }
        self.migrate_alone()?;
        let mut lead = self.lead(node)?;
        let checkpoints_before = self.state.checkpoints.clone();
        let mut applied = Vec::new();
        let result = commands
            .iter()
            .try_for_each(|command| self.apply_next(&mut lead, time_ms, node, command).map(|done| applied.push(done)));
        if let Some(last) = applied.last() {
            let changed = applied.iter().flat_map(|done| done.rows.iter().copied());
            let written = changed.chain(rows::followers(&checkpoints_before, &self.state)).collect();
            // Until this succeeds, the state in memory is ahead of the disk. If it fails, the state is not used any more.
            self.commit(durability, lead, last.id, written)?;
        }
        let mut last_outcome = CommandOutcome::Done;
        for AppliedCommand { id, command, name, outcome, rows } in applied {
            let entry = AppliedEntry {
                revision: id.index,
                time_ms,
                by: node,
                command: &command,
                outcome: &outcome,
                rows: &rows,
                name,
                history: false,
            };
            events::tell(&self.state, &entry);
            last_outcome = outcome;
        }
        result.map(|()| last_outcome)
    }

    /// Applies a command to the state in memory, and adds its log entry to `lead`. An error changes nothing.
    fn apply_next(
        &mut self,
        lead: &mut Lead,
        time_ms: u64,
        node: NodeId,
        command: &Command,
    ) -> Result<AppliedCommand, StoreError> {
        let entry = CommandEntry::for_zone(&self.state, time_ms, node, command)?;
        let index = lead.last.map_or(0, |id| id.index + 1);
        let before = (self.state.revision, self.state.last_time_ms);
        // Applies the command as any other node would decode it.
        let command = entry.command()?;
        let name = events::name_before(&self.state, node, &command);
        let state = Arc::make_mut(&mut self.state);
        let (outcome, rows) = apply(state, index, time_ms, node, &command);
        if let CommandOutcome::Refused(refusal) = outcome {
            (state.revision, state.last_time_ms) = before;
            return Err(StoreError::Refused(refusal));
        }
        let id = LogId::new(CommittedLeaderId::new(lead.vote.leader_id().term, node), index);
        lead.entries.push(LogEntry { log_id: id, payload: EntryPayload::Normal(entry) });
        lead.last = Some(id);
        Ok(AppliedCommand { id, command, name, outcome, rows })
    }

    /// Applies all logged entries, even those that may not be committed.
    pub(crate) fn apply_all(&mut self) -> Result<(), StoreError> {
        self.migrate(0)?;
        let last = self.ledger.head.last;
        self.ledger.replay(Arc::make_mut(&mut self.state), last)
    }

    /// Logs and applies a membership that was decided without the other nodes.
    pub(crate) fn install(&mut self, vote: Vote, entry: &LogEntry, membership: Membership) -> Result<(), StoreError> {
        let id = entry.log_id;
        self.ledger.write(Durability::Immediate, |batch| {
            batch.append([entry])?;
            let head = &mut batch.head;
            head.vote = Some(vote);
            head.committed = Some(id);
            head.applied = Some(id);
            head.membership = membership;
            Ok(())
        })?;
        Arc::make_mut(&mut self.state).revision = id.index;
        Ok(())
    }

    /// Prepares the entries and the vote by which this node, alone, is the leader.
    fn lead(&self, node: NodeId) -> Result<Lead, StoreError> {
        let head = &self.ledger.head;
        if let Some(owner) = head.node.filter(|owner| *owner != node) {
            return Err(StoreError::Foreign { owner, node });
        }
        if head.last.is_none() && head.vote.is_none() {
            let alone =
                openraft::Membership::new(vec![BTreeSet::from([node])], BTreeMap::from([(node, Peer::default())]));
            let first = LogEntry { log_id: LogId::default(), payload: EntryPayload::Membership(alone.clone()) };
            let last = Some(first.log_id);
            let membership = Some(Membership::new(Some(first.log_id), alone));
            return Ok(Lead { vote: Vote::new_committed(1, node), last, membership, entries: vec![first] });
        }
        if !head.membership.voter_ids().eq([node]) || head.applied != head.last {
            return Err(StoreError::Clustered(head.membership.nodes().count()));
        }
        // A single voter wins an election by writing its vote.
        let vote = match head.vote {
            Some(vote) if vote.is_committed() && vote.leader_id().node_id == node => vote,
            Some(vote) => Vote::new_committed(vote.leader_id().term + 1, node),
            None => Vote::new_committed(1, node),
        };
        Ok(Lead { vote, last: head.last, membership: None, entries: Vec::new() })
    }

    fn commit(
        &mut self,
        durability: Durability,
        lead: Lead,
        id: LogId,
        rows: BTreeSet<StateRow>,
    ) -> Result<(), StoreError> {
        let kept = if self.membership().nodes().count() > 1 { LOG_KEPT } else { LOG_KEPT_ALONE };
        let purged = match id.index.checked_sub(kept) {
            Some(index) => self.ledger.id_at(index)?,
            None => None,
        };
        let state = &self.state;
        self.ledger.write(durability, |batch| {
            batch.append(&lead.entries)?;
            batch.put_records(state, rows)?;
            let head = &mut batch.head;
            head.node = Some(id.leader_id.node_id);
            head.vote = Some(lead.vote);
            head.committed = Some(id);
            head.applied = Some(id);
            if let Some(membership) = lead.membership {
                head.membership = membership;
            }
            purged.map_or(Ok(()), |upto| ledger::purge(batch, upto))
        })
    }
}

struct AppliedCommand {
    id: LogId,
    command: Command,
    /// From [`events::name_before`].
    name: Option<String>,
    outcome: CommandOutcome,
    rows: BTreeSet<StateRow>,
}

/// The vote, membership and entries that are written together with a command.
struct Lead {
    vote: Vote,
    last: Option<LogId>,
    membership: Option<Membership>,
    entries: Vec<LogEntry>,
}

#[cfg(any(test, feature = "sim"))]
#[allow(clippy::unwrap_used)]
pub(crate) mod faulty_disk;
#[cfg(test)]
mod tests;
