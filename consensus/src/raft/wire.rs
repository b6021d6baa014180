//! Messages between nodes: JSON in one bounded frame each way. The transport authenticates the sender.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use openraft::error::SnapshotMismatch;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, VoteRequest, VoteResponse};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::DeserializeOwned, de::Error as _};
use zoneward_base::ids::NodeId;
use zoneward_base::message::{Text, messages};
use zoneward_model::limits::FRAME_LEN_MAX;
use zoneward_model::membership::fork_merge::ForkMerge;
use zoneward_model::membership::roster::Roster;

use super::fork_detection::{HistoryMarks, HistoryVerdict};
use crate::raft_types::{LogId, Peer, RaftTypes, SnapshotMeta, Vote};

#[derive(Debug, Serialize, Deserialize)]
pub enum RaftRequest {
    Append(AppendEntriesRequest<RaftTypes>),
    Vote(VoteRequest<NodeId>),
    Chunk(Chunk),
    /// Asks whether the node reaches a leader. This comes before an election, because a partitioned node must not
    /// depose a good leader.
    Hear,
    /// The leader asks the node to stand for election now.
    Lead,
    /// Asks the leader up to which entry a reader must have applied the log, to see everything acknowledged so far.
    ReadIndex,
    /// Reports that the sender is alive, has this vote, and waits for its disk.
    Writing(Vote),
    /// The leader says that the node lacks entries which it has acknowledged.
    Forgot,
    /// A leader asks for the end of the node's history, before it sends any of its own.
    Compare(Vote, Option<ForkMerge>),
    /// The result of that comparison, if the node has to know it.
    Verdict(Vote, HistoryVerdict),
    /// Like `Append`, from a leader that has compared.
    Next(AppendEntriesRequest<RaftTypes>),
    /// Like `Next`, from a leader whose next heartbeat comes much later.
    Rest(AppendEntriesRequest<RaftTypes>),
    /// The sender reaches no leader, and asks a voter that does to take over.
    Stranded,
    /// The sender requests leadership, because the given node cannot reach the leader.
    Yield(NodeId),
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Chunk {
    pub vote: Vote,
    pub meta: SnapshotMeta,
    pub offset: u64,
    pub data: Base64Bytes,
    pub done: bool,
}

/// Bytes as base64. Plain JSON would take four characters for each.
#[derive(Debug)]
pub struct Base64Bytes(pub Vec<u8>);

#[derive(Debug, Serialize, Deserialize)]
pub enum RaftResponse {
    Append(AppendEntriesResponse<NodeId>),
    Vote(VoteResponse<NodeId>),
    Chunk(Vote),
    /// The snapshot must be sent from its beginning.
    Mismatch(SnapshotMismatch),
    Heard(PreVoteAnswer),
    ReadIndex(Option<LogId>),
    Marks(HistoryMarks),
    /// The leader has to compare the histories first.
    Uncompared,
    /// The request needs no other answer.
    Noted,
    /// Tells a node that waits for its disk that the asked node still leads.
    Leading,
    /// The asking node does not belong to the zone, or sent an invalid request.
    Refused(Text),
    /// The asked node cannot answer.
    Failed(Text),
}

/// The answer of a node before an election.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreVoteAnswer {
    /// True if the node reaches a leader that has a majority.
    pub leader: bool,
    /// The leader that it knows of.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub follows: Option<NodeId>,
    /// The members of the zone, as far as this node knows.
    pub members: BTreeMap<NodeId, Peer>,
    /// The entry that made these nodes members.
    pub since: Option<u64>,
    /// The last entry of this node's log.
    #[serde(default)]
    pub last: Option<u64>,
    /// The newest roster that this node knows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub roster: Option<Roster>,
}

/// How every release begins its refusal of a request that it does not know.
pub const NOT_UNDERSTOOD: &str = "a message cannot be understood";

#[messages]
#[derive(Debug, thiserror::Error)]
pub enum RaftWireError {
    #[error("a message of {0} bytes is longer than the limit of {FRAME_LEN_MAX}")]
    TooLong(usize),
    #[error("a message cannot be understood: {0}: do both devices run the same release?")]
    Body(Text),
}

pub fn encode(message: &impl Serialize) -> Result<Vec<u8>, RaftWireError> {
    let bytes = serde_json::to_vec(message).map_err(|e| RaftWireError::Body(Text::of(&e)))?;
    if bytes.len() > FRAME_LEN_MAX { Err(RaftWireError::TooLong(bytes.len())) } else { Ok(bytes) }
}

/// Decodes a message that anyone may have sent.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, RaftWireError> {
    if bytes.len() > FRAME_LEN_MAX {
        return Err(RaftWireError::TooLong(bytes.len()));
    }
    serde_json::from_slice(bytes).map_err(|e| RaftWireError::Body(Text::of(&e)))
}

impl From<InstallSnapshotRequest<RaftTypes>> for Chunk {
    fn from(r: InstallSnapshotRequest<RaftTypes>) -> Self {
        Self { vote: r.vote, meta: r.meta, offset: r.offset, data: Base64Bytes(r.data), done: r.done }
    }
}

impl From<Chunk> for InstallSnapshotRequest<RaftTypes> {
    fn from(c: Chunk) -> Self {
        Self { vote: c.vote, meta: c.meta, offset: c.offset, data: c.data.0, done: c.done }
    }
}

impl Serialize for Base64Bytes {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.serialize_str(&STANDARD.encode(&self.0))
    }
}

impl<'de> Deserialize<'de> for Base64Bytes {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        let text = std::borrow::Cow::<'de, str>::deserialize(d)?;
        STANDARD.decode(text.as_bytes()).map(Self).map_err(D::Error::custom)
    }
}
