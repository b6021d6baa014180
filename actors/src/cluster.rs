//! A node's part in its zone's cluster: raft over authenticated links. A late heartbeat causes an election, so both run
//! on a dedicated tokio runtime, and no work on data ever runs there.
//!
//! [`Cluster`] is the handle for the rest of the node. Most of its methods block, and are for worker threads. The links
//! follow the replicated membership: once the removal of a node is applied, its links are closed. A crash needs no
//! cleanup, because all durable state is in the store.

pub(super) mod bootstrap_rpc;
mod forward;
mod idle;
pub mod introduction;
pub mod known_zone;
pub mod member_change;
mod peers;
pub(super) mod probe;
pub mod resync;
mod search;
mod tasks;
mod upgrade;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use parking_lot::Mutex;
use tokio::runtime::Runtime;
use tokio::time::Instant;
use zoneward_consensus::raft::{Consensus, ConsensusMetrics, EntryResult, Peer, ProposeError, RaftSettings, ZoneClock};
use zoneward_consensus::store::{Store, StoreError};
use zoneward_model::commands::{Command, CommandEntry};
use zoneward_model::planning::leader::VoteMove;
use zoneward_model::records::State;
use zoneward_model::records::time::{AgreedTime, ClockAnswer};
use zoneward_sectors::crypto::Signer;
use zoneward_sectors::ids::{NodeId, ZoneId};
use zoneward_transport::{CallError, Endpoint, EndpointConfig, MemberView, NodeIdentity, RpcServices};
use zoneward_zone::errors::{ClusterError, CommandError};
use zoneward_zone::state::trusted_time::TrustedTimeLimit;
use zoneward_zone::util::clock::here;

use crate::cluster::known_zone::KnownZone;
use crate::cluster::member_change::MemberChange;
use crate::health_board::HealthBoard;

/// Threads of the runtime: consensus and links, never data.
const THREADS: usize = 2;
/// How often a node checks for changes outside the log: a newer membership that others vouch for, or its own address.
const LOOK_MS: u64 = 200;
/// The pause between two searches for a leader, ms.
const LEADER_WAIT_MS: u64 = 50;

#[derive(Clone, Debug)]
pub struct ClusterSettings {
    pub zone: ZoneId,
    /// Where to listen (UDP).
    pub listen: SocketAddr,
    /// How others reach this node, `host:port`. Empty: detected automatically.
    pub address: String,
    pub discovery: bool,
    pub snapshots: PathBuf,
    pub home: PathBuf,
    /// The number of this start: see [`next_incarnation`](zoneward_zone::home::next_incarnation).
    pub incarnation: u64,
    /// The members that a node knows before its log does: those that the inviting member named.
    pub introduced: BTreeMap<NodeId, Peer>,
}

/// A running node. Dropping it stops it.
pub struct Cluster {
    runtime: Option<Runtime>,
    handle: tokio::runtime::Handle,
    parts: Arc<ClusterParts>,
}

/// State shared by a node's tasks.
pub(crate) struct ClusterParts {
    me: NodeId,
    identity: Arc<NodeIdentity>,
    key: String,
    position: search::LocalAddresses,
    consensus: Consensus,
    endpoint: Endpoint,
    services: RpcServices,
    /// The other members that this node knew at its start.
    introduced: Vec<NodeId>,
    home: PathBuf,
    known: Mutex<Option<KnownZone>>,
    /// The last bootstrap request of each member's second machine.
    doubled: Mutex<BTreeMap<NodeId, Instant>>,
    /// The number of this start, until another node has said whether it is new.
    unchecked_start: tokio::sync::Mutex<Option<u64>>,
    upgrade: upgrade::Upgrade,
    wait: Duration,
    clock: ZoneClock,
    /// Of the cluster's tasks, and of the node's services.
    health: Arc<HealthBoard>,
    /// Set when the node stops: nobody waits for an answer any more.
    stopping: tokio::sync::watch::Sender<bool>,
}

impl ClusterParts {
    /// The time for a command.
    fn stamp(&self) -> u64 {
        self.clock.stamp(&self.consensus, here())
    }

    async fn ask_all(
        &self,
        nodes: &[NodeId],
        kind: u16,
        body: &[u8],
        wait: Duration,
    ) -> Vec<(NodeId, Result<Vec<u8>, CallError>)> {
        let mut asked = tokio::task::JoinSet::new();
        for id in nodes {
            let id = *id;
            let endpoint = self.endpoint.clone();
            let body = body.to_vec();
            asked.spawn(async move { (id, endpoint.call(id, kind, &body, wait).await) });
        }
        asked.join_all().await
    }
}

impl std::fmt::Debug for Cluster {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Cluster({} at {})", self.parts.me, self.address())
    }
}

impl Cluster {
    pub fn start(store: Store, identity: Arc<NodeIdentity>, settings: ClusterSettings) -> Result<Self, ClusterError> {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let runtime = builder.worker_threads(THREADS).thread_name("cluster").enable_all().build();
        let runtime = runtime.map_err(ClusterError::Threads)?;
        let parts = runtime.block_on(Self::start_parts(store, identity, settings))?;
        let handle = runtime.handle().clone();
        Ok(Self { runtime: Some(runtime), handle, parts })
    }

    async fn start_parts(
        store: Store,
        identity: Arc<NodeIdentity>,
        settings: ClusterSettings,
    ) -> Result<Arc<ClusterParts>, ClusterError> {
        let me = identity.node();
        let key = STANDARD.encode(identity.public_key());
        let begun: BTreeMap<NodeId, Peer> = match store.membership().nodes().next() {
            Some(_) => store.membership().nodes().map(|(id, peer)| (*id, peer.clone())).collect(),
            None => settings.introduced.clone(),
        };
        let view = MemberView::new(peers::members(settings.zone, 0, &begun, &BTreeMap::new(), (me, &key))?);
        let services = RpcServices::new();
        let config = EndpointConfig {
            identity: identity.clone(),
            members: view.clone(),
            incarnation: settings.incarnation,
            services: services.clone(),
            clock: zoneward_transport::system_clock(),
        };
        let endpoint = Endpoint::bind(settings.listen, config)?;
        peers::set_addresses(&endpoint, me, &begun);
        peers::introduce(&endpoint, &settings.introduced);
        let links = Arc::new(peers::Links(endpoint.clone()));
        let introduced = settings.introduced;
        let is_forked = zoneward_zone::home::files::FORKED.path(&settings.home).exists();
        let raft = RaftSettings { introduced, is_forked, ..raft_settings(settings.snapshots, settings.home.clone()) };
        let wait = Duration::from_millis(raft.wait_ms);
        let consensus = Consensus::start(store, me, &raft, links).await?;
        let position = search::LocalAddresses::new(endpoint.local_addr(), settings.address);
        let introduced = begun.keys().copied().filter(|id| *id != me).collect();
        let parts = Arc::new(ClusterParts {
            me,
            identity,
            key,
            position,
            consensus,
            endpoint,
            services: services.clone(),
            introduced,
            known: Mutex::new(KnownZone::file(&settings.home).load_if_readable()),
            doubled: Mutex::default(),
            unchecked_start: tokio::sync::Mutex::new(Some(settings.incarnation)),
            home: settings.home,
            upgrade: upgrade::Upgrade::default(),
            wait,
            clock: ZoneClock::default(),
            health: Arc::default(),
            stopping: tokio::sync::watch::Sender::new(false),
        });
        forward::serve(&services, &parts);
        parts.endpoint.set_bootstrap_handler(Arc::new(bootstrap_rpc::BootstrapService(Arc::downgrade(&parts))));
        tasks::keep(&parts, "cluster-refusals", bootstrap_rpc::watch_refusals);
        tokio::spawn(upgrade::follow(Arc::downgrade(&parts)));
        tasks::keep(&parts, "cluster-known", bootstrap_rpc::keep_known);
        tasks::keep(&parts, "cluster-members", move |parts| peers::follow(parts, view.clone(), begun.clone()));
        tasks::keep(&parts, "cluster-address", forward::announce);
        tasks::keep(&parts, "cluster-search", move |parts| {
            search::Search::new(settings.zone, settings.discovery).run(parts)
        });
        Ok(parts)
    }

    pub(crate) fn health(&self) -> &HealthBoard {
        &self.parts.health
    }

    pub fn node(&self) -> NodeId {
        self.parts.me
    }

    /// The voters as of the last entry that this node applied, and whether they are settled: during a change two sets
    /// are in force.
    pub fn electorate(&self) -> (BTreeSet<NodeId>, bool) {
        let members = self.parts.consensus.membership();
        (members.voter_ids().collect(), members.membership().get_joint_config().len() == 1)
    }

    pub(crate) fn home(&self) -> &std::path::Path {
        &self.parts.home
    }

    /// True if this node's history is not its leader's.
    pub(crate) fn is_forked(&self) -> bool {
        self.parts.consensus.is_forked()
    }

    /// On a leader: the members whose history has diverged.
    pub(crate) fn forked_members(&self) -> BTreeSet<NodeId> {
        self.parts.consensus.forked_members()
    }

    pub(crate) fn identity(&self) -> &NodeIdentity {
        &self.parts.identity
    }

    pub fn address(&self) -> String {
        self.parts.position.address()
    }

    /// The state as this node last applied it: it may be behind.
    pub fn view(&self) -> Arc<State> {
        self.parts.consensus.view()
    }

    /// The state with everything in it that was acknowledged before this was called.
    pub fn linearizable(&self) -> Result<Arc<State>, CommandError> {
        self.unless_stopping(async { self.parts.consensus.linearizable().await.map_err(CommandError::from) })
    }

    /// Checks that a quorum responds. The error lists the voters that do not.
    pub(crate) fn roll_call(&self) -> Result<(), BTreeSet<NodeId>> {
        self.block(self.parts.consensus.roll_call())
    }

    /// True if this node has links to a majority of the voters, and is not known to have another history.
    pub(crate) fn is_linked_with_majority(&self) -> bool {
        let voters = self.metrics().voters;
        let linked = voters.iter().filter(|id| **id == self.node() || self.endpoint().linked_at(**id).is_some());
        linked.count() > voters.len() / 2 && !self.is_forked()
    }

    /// Ends all waiting for the zone. Commands that were proposed may or may not take effect.
    pub fn stop_waiting(&self) {
        self.parts.stopping.send_replace(true);
        self.rouse();
    }

    /// Makes this node's state durable, so that its next start needs no leader to have it.
    pub fn sync_state(&self) -> Result<(), StoreError> {
        self.parts.consensus.sync_state()
    }

    fn unless_stopping<T>(&self, what: impl Future<Output = Result<T, CommandError>>) -> Result<T, CommandError> {
        let mut stopping = self.parts.stopping.subscribe();
        self.block(async {
            tokio::select! {
                biased;
                _ = stopping.wait_for(|s| *s) => Err(CommandError::Unknown),
                done = what => done,
            }
        })
    }

    pub fn metrics(&self) -> ConsensusMetrics {
        self.parts.consensus.metrics()
    }

    pub(crate) fn leads(&self) -> bool {
        self.metrics().role == zoneward_consensus::raft::RaftRole::Leader
    }

    /// The zone's time by all clocks that this node receives, and whether the state was ahead of them.
    pub fn time(&self) -> AgreedTime {
        self.parts.clock.time(&self.parts.consensus, here())
    }

    /// Remembers the clock readings of the nodes that have just answered.
    pub(crate) fn hear(&self, answers: &BTreeMap<NodeId, ClockAnswer>) {
        self.parts.clock.hear(answers, here());
    }

    /// Whether every node of the zone reported support for this feature level. Abandoned nodes are ignored.
    pub(crate) fn all_speak(&self, level: u32) -> bool {
        self.parts.clock.all_speak(&self.parts.consensus, level)
    }

    /// True if the others are reachable, and this node knows none of their clocks.
    pub(crate) fn lacks_clocks(&self) -> bool {
        self.parts.clock.should_ask(&self.parts.consensus)
    }

    /// Proposes a command, on whichever node leads. When this returns `Ok`, a majority has it on disk.
    pub fn propose(&self, command: &Command) -> Result<EntryResult, CommandError> {
        let entry = CommandEntry::for_zone(&self.view(), self.parts.stamp(), self.parts.me, command)?;
        let reply = self.unless_stopping(forward::propose(&self.parts, entry))?;
        let refused = reply.refused.as_ref().map(|why| why.code.as_str());
        // The log's span names the caller. From here on, the revision identifies the command on all nodes.
        tracing::debug!(revision = reply.revision, kind = command.kind(), lease = command.lease(), refused, "proposed");
        match reply.refused {
            Some(why) => Err(CommandError::Refused { code: why.code, text: why.text }),
            None => Ok(reply),
        }
    }

    /// Proposes the last command of a node whose actors have stopped. After a timeout, it may or may not take effect.
    pub fn say_last(&self, command: &Command, within: Duration) -> Result<(), CommandError> {
        let entry = CommandEntry::for_zone(&self.view(), self.parts.stamp(), self.parts.me, command)?;
        let said = self.block(async { tokio::time::timeout(within, forward::propose(&self.parts, entry)).await });
        match said.unwrap_or(Err(CommandError::Unknown))?.refused {
            Some(why) => Err(CommandError::Refused { code: why.code, text: why.text }),
            None => Ok(()),
        }
    }

    /// Waits until entry `revision` is applied here.
    pub fn applied(&self, revision: u64) -> Result<Arc<State>, CommandError> {
        let stopped = || CommandError::Stopped(t!("this node is stopping"));
        let mut at = None;
        // An entry that the leader acknowledged will arrive here, unless this node is removed.
        while self.view().revision < revision {
            let next = self
                .block(async { tokio::time::timeout(self.parts.wait, self.parts.consensus.applied_beyond(at)).await });
            at = match next {
                Ok(Some(index)) => Some(index),
                Ok(None) => return Err(stopped()),
                Err(_) => return Err(CommandError::Unknown),
            };
        }
        Ok(self.view())
    }

    /// Waits until this node knows another one. Runs on any runtime.
    pub async fn applied_node(&self, node: NodeId) -> Result<Arc<State>, CommandError> {
        let wait = async {
            let mut at = None;
            while !self.view().nodes.contains_key(&node) {
                at = Some(
                    self.applied_beyond(at).await.ok_or_else(|| CommandError::Stopped(t!("this node is stopping")))?,
                );
            }
            Ok(self.view())
        };
        tokio::time::timeout(self.parts.wait, wait).await.unwrap_or(Err(CommandError::Unknown))
    }

    /// Waits until an entry after `applied` is applied here; `None` once the node has stopped. Runs on any runtime.
    pub async fn applied_beyond(&self, applied: Option<u64>) -> Option<u64> {
        self.parts.consensus.applied_beyond(applied).await
    }

    /// The leader that last contacted this node, and how long ago; `None` if none ever did.
    pub fn last_leader(&self) -> Option<(NodeId, Duration)> {
        self.parts.consensus.last_leader()
    }

    /// The time since the last contact with a leader, which may be this node. Its state is at most that stale. `None`
    /// if there was none.
    pub fn heard(&self) -> Option<Duration> {
        if self.leads() && self.takes_part() {
            return Some(Duration::ZERO);
        }
        self.last_leader().map(|(_, age)| age)
    }

    /// For how long another node has not answered this one as its leader; `None` if it never did.
    pub fn silence(&self, node: NodeId) -> Option<Duration> {
        self.parts.consensus.silence(node)
    }

    /// Whether this node is in a quorum now: it leads and a majority responds, or a leader has just contacted it.
    pub fn takes_part(&self) -> bool {
        self.parts.consensus.takes_part()
    }

    pub fn members(&self) -> BTreeMap<NodeId, Peer> {
        self.parts.consensus.known()
    }

    pub fn ask(&self, node: NodeId, kind: u16, body: &[u8], wait: Duration) -> Result<Vec<u8>, CallError> {
        self.block(self.parts.endpoint.call(node, kind, body, wait))
    }

    pub fn ask_all(
        &self,
        nodes: &[NodeId],
        kind: u16,
        body: &[u8],
        wait: Duration,
    ) -> Vec<(NodeId, Result<Vec<u8>, CallError>)> {
        self.block(self.parts.ask_all(nodes, kind, body, wait))
    }

    pub fn endpoint(&self) -> &Endpoint {
        &self.parts.endpoint
    }

    /// The services that answer other nodes. Callers may add more.
    pub fn services(&self) -> &RpcServices {
        &self.parts.services
    }

    /// The runtime of consensus and links: nothing that blocks may run there.
    pub fn runtime(&self) -> &tokio::runtime::Handle {
        &self.handle
    }

    /// Changes the membership. Must be called on the leader.
    pub async fn change(&self, change: &MemberChange) -> Result<(), CommandError> {
        let consensus = &self.parts.consensus;
        let done = match change {
            MemberChange::Add { node, public_key } => {
                // A joiner whose connection broke reconnects. It keeps the address that it has announced.
                if consensus.known().contains_key(node) {
                    return Ok(());
                }
                if consensus.view().awaits_signature(*node) {
                    return Err(ProposeError::Members(t!("the owner has not approved the node {node}")).into());
                }
                consensus.add_learner(*node, MemberChange::peer(public_key)).await
            }
            MemberChange::Promote { node } => consensus.promote(*node).await,
            MemberChange::Demote { node } => consensus.demote(*node).await,
            MemberChange::Remove { node } => consensus.remove(*node).await,
        };
        done.map_err(CommandError::from)
    }

    /// The same, from a thread that may block.
    pub fn change_here(&self, change: &MemberChange) -> Result<(), CommandError> {
        self.block(self.change(change))
    }

    /// Adds a node that proved its key; it gets the log and has no vote until it is promoted. Call on the leader.
    pub fn add(&self, node: NodeId, peer: Peer) -> Result<(), CommandError> {
        self.block(self.parts.consensus.add_learner(node, peer)).map_err(CommandError::from)
    }

    /// Makes a node a voter. Call on the leader.
    pub fn promote(&self, node: NodeId) -> Result<(), CommandError> {
        self.block(self.parts.consensus.promote(node)).map_err(CommandError::from)
    }

    /// Transfers votes or leadership. Call on the leader.
    pub(crate) fn make_move(&self, step: VoteMove) -> Result<(), CommandError> {
        self.unless_stopping(async { self.parts.consensus.make_move(step).await.map_err(CommandError::from) })
    }

    /// Removes a node: its links are closed on each node as soon as this is applied there. Call on the leader.
    pub fn remove(&self, node: NodeId) -> Result<(), CommandError> {
        self.block(self.parts.consensus.remove(node)).map_err(CommandError::from)
    }

    fn block<T>(&self, what: impl Future<Output = T>) -> T {
        self.handle.block_on(what)
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let Some(runtime) = self.runtime.take() else { return };
        let parts = self.parts.clone();
        let end = move || {
            runtime.block_on(async move {
                // Waiters notice on their own; nothing acknowledged depends on a clean shutdown.
                if let Err(e) = parts.consensus.shutdown().await {
                    tracing::debug!(error = %e, "the consensus did not end cleanly");
                }
                parts.endpoint.close().await;
            });
            // Disk operations in flight finish on their own.
            runtime.shutdown_timeout(Duration::from_secs(2));
        };
        // The last owner may be a task of another runtime, which must not block on this one.
        match tokio::runtime::Handle::try_current() {
            Ok(_) => drop(std::thread::Builder::new().name("cluster-end".into()).spawn(end)),
            Err(_) => end(),
        }
    }
}

pub(super) fn raft_settings(snapshots: PathBuf, home: PathBuf) -> RaftSettings {
    RaftSettings { clock: Some(Arc::new(TrustedTimeLimit(home))), ..RaftSettings::new(snapshots) }
}

/// Waits briefly, but not beyond `until`. Returns false once that time has come.
async fn pause(parts: &ClusterParts, until: Instant) -> bool {
    let _ = tokio::time::timeout_at(until, parts.consensus.doze().nap(Duration::from_millis(LEADER_WAIT_MS))).await;
    Instant::now() < until
}

/// The pause of a long-running task. It first releases the node, which may stop meanwhile.
async fn nap(parts: Arc<ClusterParts>, pause: Duration) {
    let doze = parts.consensus.doze();
    drop(parts);
    doze.nap(pause).await;
}

#[cfg(test)]
mod tests;
