//! One node of a zone's consensus: the handle that the rest of the program uses.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use openraft::error::{ChangeMembershipError, CheckIsLeaderError, ClientWriteError, ForwardToLeader, RaftError};
use openraft::{Config, Raft, RaftMetrics, ServerState, SnapshotPolicy};
use tokio::sync::{Mutex, Semaphore};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use zoneward_base::ids::NodeId;
use zoneward_base::message::{Text, messages};
use zoneward_model::commands::{Command, CommandEntry, DecodeError};
use zoneward_model::limits;
use zoneward_model::planted::{Bug, planted};
use zoneward_model::records::State;

use super::contacts::{Contacts, ElectionWatchdog};
use super::fork_detection::Histories;
use super::liveness::Liveness;
use super::network::{PeerNetwork, RaftLinks, ask};
use super::storage::RaftStorage;
use super::wire::{RaftRequest, RaftResponse};
use crate::raft_types::{EntryResult, IDLE, IdleTimer, LogId, Membership, Peer, RaftTypes};
use crate::store::{LogPosition, Store, StoreError};

/// A node's own measure of time, which no leader can change.
pub trait OwnClock: std::fmt::Debug + Send + Sync {
    /// The upper bound of the zone's trusted time by now. `None` if the node does not know.
    fn credit_max_ms(&self) -> Option<u64>;
}

/// How a node takes part in the consensus.
#[derive(Clone, Debug)]
pub struct RaftSettings {
    /// Directory for snapshots. Only this node uses it.
    pub snapshots: PathBuf,
    /// Longest time between two heartbeats of a leader, in milliseconds.
    pub heartbeat_ms: u64,
    /// Milliseconds from the end of the leader's lease until an election. Each node waits for a different time in this
    /// range. The upper end is also the lease.
    pub election_ms: (u64, u64),
    /// Milliseconds until the outcome of a proposal, a read or a change of members counts as unknown.
    pub wait_ms: u64,
    /// Number of entries after which a snapshot is made.
    pub snapshot_every: u64,
    /// Number of entries that are kept although a snapshot covers them. A node that is behind by less gets entries, not
    /// the snapshot.
    pub log_kept: u64,
    /// Runs calls of the store in place, in one order. Only for simulations: a slow disk then stops heartbeats.
    pub inline: bool,
    /// Without one, the time in a snapshot is trusted.
    pub clock: Option<Arc<dyn OwnClock>>,
    /// The members at the time when this node joined.
    pub introduced: BTreeMap<NodeId, Peer>,
    /// True if an earlier run learned that its history is not its leader's.
    pub is_forked: bool,
}

impl RaftSettings {
    /// The defaults, with snapshots in this directory.
    pub fn new(snapshots: PathBuf) -> Self {
        Self {
            snapshots,
            heartbeat_ms: limits::HEARTBEAT_MS,
            election_ms: limits::ELECTION_MS,
            wait_ms: limits::WAIT_MS,
            snapshot_every: limits::LOG_KEPT / 2,
            log_kept: limits::LOG_KEPT / 2,
            inline: false,
            clock: None,
            introduced: BTreeMap::new(),
            is_forked: false,
        }
    }

    fn config(&self) -> Result<Arc<Config>, StartError> {
        let config = Config {
            cluster_name: "zoneward".into(),
            heartbeat_interval: self.heartbeat_ms,
            election_timeout_min: self.election_ms.0,
            election_timeout_max: self.election_ms.1,
            install_snapshot_timeout: limits::CHUNK_WAIT_MS,
            max_payload_entries: limits::APPEND_ENTRIES_MAX,
            replication_lag_threshold: self.log_kept + self.snapshot_every,
            snapshot_policy: SnapshotPolicy::LogsSinceLast(self.snapshot_every),
            snapshot_max_chunk_size: limits::CHUNK_LEN_MAX,
            max_in_snapshot_log_to_keep: self.log_kept,
            // The watchdog allows elections one by one.
            enable_elect: false,
            ..Config::default()
        };
        config.validate().map(Arc::new).map_err(|e| StartError::Settings(Text::of(&e)))
    }
}

#[messages]
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("the consensus settings contradict each other: {0}")]
    Settings(Text),
    #[error("the daemon stopped during startup: {0}")]
    Stopped(Text),
}

/// Why a command has no known result. A refusal is not among these: it comes in the [`EntryResult`].
#[messages]
#[derive(Debug, thiserror::Error)]
pub enum ProposeError {
    /// Nothing was done. The leader has to be asked.
    #[error("this node is not the zone's leader; {}", whom(.leader))]
    NotLeader { leader: Option<NodeId> },
    /// The command may take effect now, later, or never.
    #[error(
        "no response from a quorum (a majority of the voting nodes): check whether the change took effect before \
         trying again"
    )]
    Unknown,
    /// Nothing was done.
    #[error("more than {} commands are in progress: try again in a moment", limits::PROPOSALS_MAX)]
    Busy,
    #[error(transparent)]
    Decode(#[from] DecodeError),
    /// Nothing was done.
    #[error("cannot make this membership change: {0}")]
    Members(Text),
    #[error("the daemon has stopped: {0}: start it again")]
    Stopped(Text),
}

fn whom(leader: &Option<NodeId>) -> Text {
    leader.map_or(t!("no leader is known: try again in a moment"), |id| t!("ask {id}"))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RaftRole {
    /// Receives the log, and has no vote.
    Learner,
    Follower,
    Candidate,
    Leader,
    Stopped,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsensusMetrics {
    pub node: NodeId,
    pub role: RaftRole,
    pub term: u64,
    pub leader: Option<NodeId>,
    pub last_log: Option<u64>,
    pub last_applied: Option<u64>,
    pub snapshot: Option<u64>,
    pub voters: BTreeSet<NodeId>,
    pub learners: BTreeSet<NodeId>,
    /// On the leader: the number of entries that each other node lacks; `None` if it never answered.
    pub lag: BTreeMap<NodeId, Option<u64>>,
    /// Files that were found damaged at startup and rebuilt. The disk needs attention.
    pub repaired: Option<Text>,
    /// Why the node stopped.
    pub stopped: Option<String>,
}

/// A handle of one node. Clones are handles of the same node.
#[derive(Clone)]
pub struct Consensus(pub(crate) Arc<Inner>);

pub(crate) struct Inner {
    pub me: NodeId,
    pub raft: Raft<RaftTypes>,
    pub storage: RaftStorage,
    pub peers: Arc<dyn PeerNetwork>,
    pub contacts: Arc<Contacts>,
    pub introduced: BTreeMap<NodeId, Peer>,
    pub wait: Duration,
    pub places: Semaphore,
    /// Held during a change of members, so that there is only one at a time.
    pub changing: Mutex<()>,
    /// Held while a state is prepared for a node that lost its own.
    pub offering: Mutex<()>,
    /// Set while the node stays out of raft, because it waits for `zone upgrade`.
    pub waits_at: Option<LogPosition>,
    guard: JoinHandle<()>,
    pulse: JoinHandle<()>,
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.guard.abort();
        self.pulse.abort();
    }
}

impl std::fmt::Debug for Consensus {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Consensus({})", self.0.me)
    }
}

impl Consensus {
    /// Starts a node on its store. With a new store, it waits until the leader of a zone adds it. With the store of a
    /// zone that has only this node, it leads at once.
    pub async fn start(
        store: Store,
        me: NodeId,
        settings: &RaftSettings,
        peers: Arc<dyn PeerNetwork>,
    ) -> Result<Self, StartError> {
        let config = settings.config()?;
        let (store, waits_at) = if store.state().awaits_upgrade() {
            let (standby, position) = store.into_standby()?;
            (standby, Some(position))
        } else {
            (store, None)
        };
        let storage = RaftStorage::new(store, me, &settings.snapshots, settings.inline)?;
        if let Some(clock) = &settings.clock {
            storage.use_clock(clock);
        }
        storage.end_own_term(me).await.map_err(|e| StartError::Stopped(Text::of(&e)))?;
        let lease = Duration::from_millis(settings.election_ms.1);
        let contacts = Arc::new(Contacts::new(lease, Histories::new(settings.is_forked)));
        let links =
            RaftLinks { peers: Arc::clone(&peers), contacts: Arc::clone(&contacts), storage: storage.downgrade() };
        let raft = Raft::new(me, config, links, storage.clone(), storage.clone());
        let raft = IDLE.scope(Arc::clone(&contacts.doze), raft).await;
        let raft = raft.map_err(|e| StartError::Stopped(Text::of(&e)))?;
        let watchdog = ElectionWatchdog {
            me,
            raft: raft.clone(),
            peers: Arc::clone(&peers),
            contacts: Arc::clone(&contacts),
            storage: storage.clone(),
            period: Duration::from_millis(settings.heartbeat_ms),
        };
        let pulse = Liveness {
            me,
            raft: raft.clone(),
            peers: Arc::clone(&peers),
            contacts: Arc::clone(&contacts),
            writes: Arc::clone(storage.writes()),
        };
        let inner = Inner {
            me,
            raft,
            storage,
            peers,
            contacts,
            introduced: settings.introduced.clone(),
            wait: Duration::from_millis(settings.wait_ms),
            places: Semaphore::new(limits::PROPOSALS_MAX),
            changing: Mutex::new(()),
            offering: Mutex::new(()),
            waits_at,
            // Only the watchdog begins elections.
            guard: tokio::spawn(async move {
                if waits_at.is_none() {
                    watchdog.run().await;
                }
            }),
            pulse: tokio::spawn(pulse.run()),
        };
        Ok(Self(Arc::new(inner)))
    }

    pub fn node(&self) -> NodeId {
        self.0.me
    }

    pub fn doze(&self) -> Arc<IdleTimer> {
        Arc::clone(&self.0.contacts.doze)
    }

    /// Proposes a command of this node. `Ok` means that a majority has it on disk and that it is applied here.
    pub async fn propose(&self, time_ms: u64, command: &Command) -> Result<EntryResult, ProposeError> {
        self.propose_entry(CommandEntry::new(time_ms, self.0.me, command)?).await
    }

    /// Proposes an entry that another node sent here, because this one leads. An entry that this release cannot read is
    /// refused before it is logged.
    pub async fn propose_entry(&self, entry: CommandEntry) -> Result<EntryResult, ProposeError> {
        entry.command()?;
        // A partitioned node repeats its proposals for days, and must idle meanwhile.
        if self.takes_part() {
            self.0.contacts.need_leader();
        }
        // From here on, "not the leader" means "no longer the leader". openraft also says so of an entry that it logged
        // and then removed here, although another node may still commit it.
        self.must_lead()?;
        let _place = self.0.places.try_acquire().map_err(|_| ProposeError::Busy)?;
        let mut answer = self.wait(self.0.raft.client_write(entry.clone())).await;
        if planted(Bug::RetriedBlindly) && !matches!(answer, Ok(Ok(_))) {
            answer = self.wait(self.0.raft.client_write(entry)).await;
        }
        match answer? {
            Ok(written) => Ok(written.data),
            Err(RaftError::APIError(e)) => Err(refused(e)),
            Err(RaftError::Fatal(e)) => Err(ProposeError::Stopped(Text::of(&e))),
        }
    }

    /// The state that this node applied last. It may be behind.
    pub fn view(&self) -> Arc<State> {
        self.0.storage.view()
    }

    /// The state with everything that any node acknowledged before this call.
    pub async fn linearizable(&self) -> Result<Arc<State>, ProposeError> {
        if planted(Bug::FollowerRead) {
            return Ok(self.view());
        }
        let index = match self.wait(self.read_index()).await? {
            Ok(index) => index,
            Err(RaftError::APIError(CheckIsLeaderError::ForwardToLeader(f))) => self.read_index_of(f).await?,
            // A majority did not answer, or this node no longer leads. The call may be repeated.
            Err(RaftError::APIError(_)) => return Err(ProposeError::Unknown),
            Err(RaftError::Fatal(e)) => return Err(ProposeError::Stopped(Text::of(&e))),
        };
        let applied = self.wait(self.0.storage.applied_up_to(index.map(|id| id.index))).await?;
        if applied { Ok(self.view()) } else { Err(ProposeError::Unknown) }
    }

    /// The entry up to which a reader must have applied the log, if this node leads.
    pub(super) async fn read_index(
        &self,
    ) -> Result<Option<LogId>, RaftError<NodeId, CheckIsLeaderError<NodeId, Peer>>> {
        // After a start, such a leader would read at a commit that is older than what it has acknowledged.
        if leads_without_a_vote(&self.0.raft.metrics().borrow()) {
            return Err(RaftError::APIError(CheckIsLeaderError::ForwardToLeader(ForwardToLeader::empty())));
        }
        Ok(self.0.raft.get_read_log_id().await?.0)
    }

    async fn read_index_of(&self, to: ForwardToLeader<NodeId, Peer>) -> Result<Option<LogId>, ProposeError> {
        let leader = to.leader_id;
        let Some(id) = leader else { return Err(ProposeError::NotLeader { leader }) };
        let Some(peer) = to.leader_node else { return Err(ProposeError::NotLeader { leader }) };
        match self.wait(ask(self.0.peers.as_ref(), id, &peer, &RaftRequest::ReadIndex)).await? {
            Ok(RaftResponse::ReadIndex(index)) => Ok(index),
            _ => Err(ProposeError::NotLeader { leader }),
        }
    }

    /// The role of this node, as far as it knows.
    pub fn role(&self) -> RaftRole {
        role(&self.0.raft.metrics().borrow())
    }

    /// The leader, as far as this node knows.
    pub fn leader(&self) -> Option<NodeId> {
        self.0.raft.metrics().borrow().current_leader
    }

    /// The members of the zone, as of the last entry that this node applied.
    pub fn membership(&self) -> Arc<Membership> {
        self.0.storage.members()
    }

    pub fn metrics(&self) -> ConsensusMetrics {
        let metrics = self.0.raft.metrics();
        let m = metrics.borrow();
        let members = m.membership_config.membership();
        let last = m.last_log_index;
        let behind = |id: Option<LogId>| id.map(|id| last.unwrap_or(0).saturating_sub(id.index));
        let lag = m.replication.iter().flatten().filter(|(id, _)| **id != self.0.me);
        ConsensusMetrics {
            node: self.0.me,
            role: role(&m),
            term: m.current_term,
            leader: m.current_leader,
            last_log: last,
            last_applied: m.last_applied.map(|id| id.index),
            snapshot: m.snapshot.map(|id| id.index),
            voters: members.voter_ids().collect(),
            learners: members.learner_ids().collect(),
            lag: lag.map(|(id, at)| (*id, behind(*at))).collect(),
            repaired: self.0.storage.repaired(),
            stopped: m.running_state.as_ref().err().map(ToString::to_string),
        }
    }

    /// How long ago another node last answered this one as its leader; `None` if it never did.
    pub fn silence(&self, node: NodeId) -> Option<Duration> {
        self.0.contacts.silence(node)
    }

    /// The leader that last contacted this node, and how long ago; `None` if none ever did.
    pub fn last_leader(&self) -> Option<(NodeId, Duration)> {
        self.0.contacts.last_leader()
    }

    /// True if this node takes part now: it leads and a majority answers, or a leader has just contacted it.
    pub fn takes_part(&self) -> bool {
        let metrics = self.0.raft.metrics();
        let m = metrics.borrow();
        let members = m.membership_config.membership();
        let leads = m.current_leader == Some(self.0.me) && self.0.contacts.has_majority(self.0.me, members);
        leads || self.0.contacts.reaches_leader()
    }

    /// Waits until an entry after `applied` is applied here. Returns the entry's number, or `None` once the node has
    /// stopped.
    pub async fn applied_beyond(&self, applied: Option<u64>) -> Option<u64> {
        self.0.storage.applied_beyond(applied).await
    }

    /// Makes this node's state durable. Otherwise its next start may lack the last entries, until a leader says again
    /// that they are committed. This blocks.
    pub fn sync_state(&self) -> Result<(), StoreError> {
        self.0.storage.sync_state()
    }

    /// Stops the node. Acknowledged commands stay. The outcome of others becomes unknown. The store's file is free once
    /// all clones of this handle are dropped and the last call to the disk has ended.
    pub async fn shutdown(&self) -> Result<(), ProposeError> {
        self.0.guard.abort();
        self.0.pulse.abort();
        self.0.contacts.doze.rouse();
        let done = self.0.raft.shutdown().await.map_err(|e| ProposeError::Stopped(Text::of(&e)));
        self.0.storage.ends();
        done
    }

    pub(super) fn must_lead(&self) -> Result<(), ProposeError> {
        let metrics = self.0.raft.metrics();
        let m = metrics.borrow();
        match m.current_leader {
            Some(me) if me == self.0.me && has_vote(&m, me) => Ok(()),
            // A leader that lost its vote has to step down. The watchdog sees to that.
            Some(me) if me == self.0.me => Err(ProposeError::NotLeader { leader: None }),
            leader => Err(ProposeError::NotLeader { leader }),
        }
    }

    pub(super) async fn wait<T>(&self, what: impl Future<Output = T>) -> Result<T, ProposeError> {
        timeout(self.0.wait, what).await.map_err(|_| ProposeError::Unknown)
    }
}

/// True if a node votes, as far as this one knows.
pub(super) fn has_vote(m: &RaftMetrics<NodeId, Peer>, node: NodeId) -> bool {
    m.membership_config.voter_ids().any(|id| id == node)
}

/// True if this node leads, and has given up its vote. openraft lets it go on, also after a start.
pub(super) fn leads_without_a_vote(m: &RaftMetrics<NodeId, Peer>) -> bool {
    m.current_leader == Some(m.id) && !has_vote(m, m.id)
}

fn role(m: &RaftMetrics<NodeId, Peer>) -> RaftRole {
    match (&m.running_state, m.state) {
        (Err(_), _) | (_, ServerState::Shutdown) => RaftRole::Stopped,
        (_, ServerState::Learner) => RaftRole::Learner,
        (_, ServerState::Follower) => RaftRole::Follower,
        (_, ServerState::Candidate) => RaftRole::Candidate,
        (_, ServerState::Leader) => RaftRole::Leader,
    }
}

/// Why openraft did not write, although this node led when it was asked.
pub(super) fn refused(e: ClientWriteError<NodeId, Peer>) -> ProposeError {
    match e {
        ClientWriteError::ForwardToLeader(_) => ProposeError::Unknown,
        ClientWriteError::ChangeMembershipError(ChangeMembershipError::InProgress(_)) => ProposeError::Members(t!(
            "another membership change has not finished yet: is a majority of the nodes reachable?"
        )),
        ClientWriteError::ChangeMembershipError(e) => ProposeError::Members(Text::of(&e)),
    }
}

#[cfg(test)]
mod tests;
