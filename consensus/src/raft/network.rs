//! The transport interface to other nodes, and openraft's calls over it.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use openraft::error::{InstallSnapshotError, RPCError, RaftError, RemoteError, Unreachable};
use openraft::network::{RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse, VoteRequest,
    VoteResponse,
};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use zoneward_base::ids::NodeId;
use zoneward_base::message::{Text, messages};
use zoneward_model::limits::CHUNK_WAIT_MS;
use zoneward_model::planted::{Bug, planted};

use super::contacts::Contacts;
use super::fork_detection::ReplicationMode;
use super::storage::WeakStorage;
use super::wire::{self, RaftRequest, RaftResponse, RaftWireError};
use crate::raft_types::{LogId, Peer, RaftTypes, Vote};

/// Why a request got no answer. The other node may have acted on it in any case.
#[messages]
#[derive(Debug, thiserror::Error)]
pub enum SendError {
    #[error("cannot reach node {0}: is it running, and is its address correct?")]
    Unreachable(NodeId, #[source] io::Error),
    #[error("node {0} did not respond in time")]
    Timeout(NodeId),
    #[error(transparent)]
    Wire(#[from] RaftWireError),
    #[error("node {0} refused the request: {1}")]
    Refused(NodeId, Text),
    #[error("node {0} cannot parse a message: do both nodes run the same release?")]
    NotUnderstood(NodeId),
}

/// A future answer to a request.
pub type PeerAnswer<'a> = Pin<Box<dyn Future<Output = Result<Vec<u8>, SendError>> + Send + 'a>>;

/// The transport to the other nodes. It authenticates this node to them, and proves that the answer comes from the node
/// with `peer`'s key. Each side limits frames to `limits::FRAME_LEN_MAX`. Dropping the answer cancels the wait.
pub trait PeerNetwork: Send + Sync + 'static {
    fn send<'a>(&'a self, to: NodeId, peer: &'a Peer, request: Vec<u8>) -> PeerAnswer<'a>;
}

/// Sends one request and decodes the answer.
pub(crate) async fn ask(
    peers: &dyn PeerNetwork,
    to: NodeId,
    peer: &Peer,
    request: &RaftRequest,
) -> Result<RaftResponse, SendError> {
    let answer = peers.send(to, peer, wire::encode(request)?).await?;
    match wire::decode(&answer)? {
        // Released programs have no other way to say this.
        RaftResponse::Refused(why) if why.english().starts_with(wire::NOT_UNDERSTOOD) => {
            Err(SendError::NotUnderstood(to))
        }
        RaftResponse::Refused(why) | RaftResponse::Failed(why) => Err(SendError::Refused(to, why)),
        response => Ok(response),
    }
}

#[derive(Clone)]
pub(crate) struct RaftLinks {
    pub peers: Arc<dyn PeerNetwork>,
    pub contacts: Arc<Contacts>,
    pub storage: WeakStorage,
}

impl RaftLinks {
    /// Sends entries or a heartbeat, once the histories are compared. `promised` is the time until the next heartbeat.
    async fn append(
        &self,
        (to, peer): (NodeId, &Peer),
        rpc: AppendEntriesRequest<RaftTypes>,
        promised: Duration,
    ) -> Result<AppendEntriesResponse<NodeId>, SendError> {
        // The second try follows a new comparison.
        for _ in 0..2 {
            let request = match self.manner(to, peer, rpc.vote).await {
                ReplicationMode::Compared if promised.is_zero() => RaftRequest::Next(rpc.clone()),
                ReplicationMode::Compared => RaftRequest::Rest(rpc.clone()),
                ReplicationMode::Plain => RaftRequest::Append(rpc.clone()),
                ReplicationMode::Never => break,
            };
            let answer = ask(self.peers.as_ref(), to, peer, &request).await;
            // It may have been restarted, perhaps with another release.
            if !matches!(answer, Ok(RaftResponse::Append(_))) {
                self.contacts.histories.doubt(to);
            }
            if let RaftResponse::Append(answer) = answer? {
                return Ok(answer);
            }
        }
        Err(SendError::Refused(to, t!("its history has not been confirmed to match this node's")))
    }
}

pub(crate) struct Link {
    links: RaftLinks,
    to: NodeId,
    peer: Peer,
    under_way: Option<InFlightAppend>,
}

/// Entries in flight to a node.
///
/// openraft cancels a call after one heartbeat, and then repeats it. Over a slow or high-latency connection that would
/// never end, and the node would get no heartbeats meanwhile.
struct InFlightAppend {
    vote: Vote,
    prev: Option<LogId>,
    last: Option<LogId>,
    answer: JoinHandle<Result<AppendEntriesResponse<NodeId>, SendError>>,
}

impl InFlightAppend {
    fn begin(links: &RaftLinks, to: NodeId, peer: &Peer, rpc: AppendEntriesRequest<RaftTypes>) -> Self {
        let vote = rpc.vote;
        let prev = rpc.prev_log_id;
        let last = last_of(&rpc);
        let links = links.clone();
        let peer = peer.clone();
        let answer = tokio::spawn(async move {
            let asked = timeout(APPEND_WAIT, links.append((to, &peer), rpc, Duration::ZERO)).await;
            asked.unwrap_or(Err(SendError::Timeout(to)))
        });
        Self { vote, prev, last, answer }
    }

    /// True if a call is for these entries, or more.
    fn is_of(&self, rpc: &AppendEntriesRequest<RaftTypes>) -> bool {
        self.vote == rpc.vote && self.prev == rpc.prev_log_id && self.last <= last_of(rpc)
    }
}

impl Drop for InFlightAppend {
    fn drop(&mut self) {
        self.answer.abort();
    }
}

/// Longest time for sending entries.
const APPEND_WAIT: Duration = Duration::from_millis(CHUNK_WAIT_MS);

/// Timeout for notifying a node that it has lost entries.
const REPORT_WAIT: Duration = Duration::from_secs(2);

fn last_of(rpc: &AppendEntriesRequest<RaftTypes>) -> Option<LogId> {
    rpc.entries.last().map(|e| e.log_id)
}

/// Sends heartbeats to a node. Ends only when this node no longer leads.
fn alive(
    links: RaftLinks,
    to: NodeId,
    peer: Peer,
    rpc: &AppendEntriesRequest<RaftTypes>,
) -> impl Future<Output = AppendEntriesResponse<NodeId>> + use<> {
    let beat =
        AppendEntriesRequest { vote: rpc.vote, prev_log_id: rpc.prev_log_id, entries: Vec::new(), leader_commit: None };
    async move {
        match links.append((to, &peer), beat, Duration::ZERO).await {
            Ok(answer @ AppendEntriesResponse::HigherVote(_)) => return answer,
            Ok(_) => links.contacts.answered(to),
            Err(_) => {}
        }
        std::future::pending().await
    }
}

impl RaftNetworkFactory<RaftTypes> for RaftLinks {
    type Network = Link;

    async fn new_client(&mut self, target: NodeId, node: &Peer) -> Link {
        Link { links: self.clone(), to: target, peer: node.clone(), under_way: None }
    }
}

type Failed<E = openraft::error::Infallible> = RPCError<NodeId, Peer, RaftError<NodeId, E>>;

impl Link {
    /// openraft waits a while after `Unreachable` before it tries again, whatever the reason was.
    async fn ask(&self, request: &RaftRequest) -> Result<RaftResponse, Unreachable> {
        ask(self.links.peers.as_ref(), self.to, &self.peer, request).await.map_err(|e| Unreachable::new(&e))
    }

    /// Sends entries and waits for the answer. If openraft repeats the call, this waits for the first answer, and sends
    /// the node heartbeats meanwhile.
    async fn send_entries(
        &mut self,
        rpc: AppendEntriesRequest<RaftTypes>,
    ) -> Result<AppendEntriesResponse<NodeId>, Unreachable> {
        let wanted = last_of(&rpc);
        let alive = alive(self.links.clone(), self.to, self.peer.clone(), &rpc);
        let again = self.under_way.as_ref().is_some_and(|u| u.is_of(&rpc));
        if !again {
            self.under_way = Some(InFlightAppend::begin(&self.links, self.to, &self.peer, rpc));
        }
        let Some(way) = self.under_way.as_mut() else { return Err(self.odd()) };
        let sent = way.last;
        // The entries stay in flight if openraft cancels this call.
        let answer = tokio::select! {
            biased;
            answer = &mut way.answer => answer,
            deposed = alive, if again => return Ok(deposed),
        };
        self.under_way = None;
        match answer {
            Ok(Ok(AppendEntriesResponse::Success)) if sent < wanted => Ok(AppendEntriesResponse::PartialSuccess(sent)),
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(e)) => Err(Unreachable::new(&e)),
            Err(e) => Err(Unreachable::new(&e)),
        }
    }

    /// Tells a node that it lacks entries which it acknowledged. openraft must not learn of that: it would stop, or
    /// send the same entries for ever.
    fn report_loss(&self) -> Unreachable {
        let peers = Arc::clone(&self.links.peers);
        let to = self.to;
        let peer = self.peer.clone();
        // If this is lost, openraft's next attempt repeats it.
        tokio::spawn(
            async move { drop(timeout(REPORT_WAIT, ask(peers.as_ref(), to, &peer, &RaftRequest::Forgot)).await) },
        );
        Unreachable::new(&SendError::Refused(to, t!("it is missing log entries that it had acknowledged")))
    }

    fn odd(&self) -> Unreachable {
        Unreachable::new(&SendError::Refused(self.to, t!("it responded to a different request")))
    }
}

impl RaftNetwork<RaftTypes> for Link {
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<RaftTypes>,
        _: RPCOption,
    ) -> Result<AppendEntriesResponse<NodeId>, Failed> {
        let vote = rpc.vote;
        let prev = rpc.prev_log_id;
        let last = last_of(&rpc);
        let had = self.links.contacts.acknowledged(self.to, vote);
        let promised = if rpc.entries.is_empty() { self.links.contacts.promised() } else { Duration::ZERO };
        let answer = if rpc.entries.is_empty() {
            self.links.append((self.to, &self.peer), rpc, promised).await.map_err(|e| Unreachable::new(&e))?
        } else {
            self.send_entries(rpc).await?
        };
        match answer {
            AppendEntriesResponse::HigherVote(_) => return Ok(answer),
            AppendEntriesResponse::Conflict if prev <= had => return Err(self.report_loss().into()),
            AppendEntriesResponse::Conflict => {}
            AppendEntriesResponse::Success => self.links.contacts.acknowledges(self.to, vote, last.or(prev)),
            AppendEntriesResponse::PartialSuccess(upto) => self.links.contacts.acknowledges(self.to, vote, upto),
        }
        self.links.contacts.answered_for(self.to, promised);
        Ok(answer)
    }

    async fn install_snapshot(
        &mut self,
        rpc: InstallSnapshotRequest<RaftTypes>,
        _: RPCOption,
    ) -> Result<InstallSnapshotResponse<NodeId>, Failed<InstallSnapshotError>> {
        let vote = rpc.vote;
        let installed = if rpc.done { rpc.meta.last_log_id } else { None };
        if self.links.manner(self.to, &self.peer, vote).await == ReplicationMode::Never {
            return Err(self.odd().into());
        }
        match self.ask(&RaftRequest::Chunk(rpc.into())).await? {
            RaftResponse::Chunk(answer) => {
                // An idle leader would pause before each chunk.
                self.links.contacts.need_leader();
                if answer <= vote {
                    self.links.contacts.acknowledges(self.to, vote, installed);
                    self.links.contacts.answered(self.to);
                }
                Ok(InstallSnapshotResponse { vote: answer })
            }
            RaftResponse::Mismatch(e) => {
                let e = RaftError::APIError(InstallSnapshotError::SnapshotMismatch(e));
                Err(RPCError::RemoteError(RemoteError::new(self.to, e)))
            }
            _ => Err(self.odd().into()),
        }
    }

    async fn vote(&mut self, rpc: VoteRequest<NodeId>, option: RPCOption) -> Result<VoteResponse<NodeId>, Failed> {
        let last = rpc.last_log_id;
        let request = RaftRequest::Vote(rpc);
        let mut asked = std::pin::pin!(self.ask(&request));
        // A vote is synced before it is given. `RaftRuntime::timeout` bounds this loop.
        let answer = loop {
            match timeout(option.hard_ttl(), &mut asked).await {
                Ok(answer) => break answer?,
                Err(_) if self.links.contacts.is_writing(self.to) && !planted(Bug::SlowVotesDropped) => {}
                Err(_) => return Err(Unreachable::new(&SendError::Timeout(self.to)).into()),
            }
        };
        match answer {
            RaftResponse::Vote(answer) => {
                if answer.last_log_id > last {
                    self.links.contacts.outdone();
                }
                Ok(answer)
            }
            _ => Err(self.odd().into()),
        }
    }
}
