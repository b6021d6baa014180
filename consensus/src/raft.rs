//! Raft over the store: how the nodes of a zone agree on its log.
//!
//! [`Consensus`] is the handle of one node. It needs a [`Store`](crate::store::Store), a way to the other nodes
//! ([`PeerNetwork`]), and a caller of [`Consensus::serve`] for the messages that they send. Only this module, its
//! types, the store and the simulator use openraft.

mod admission;
mod answers;
mod contacts;
mod door;
mod histories;
mod members;
mod network;
mod node;
mod note_pace;
mod pulse;
pub mod quorum;
mod refetch;
mod rest;
mod roll_call;
mod storage;
mod stranded;
mod upgrade;
pub(crate) mod wire;
mod writes;
mod zone_clock;

pub use door::{Knock, KnockAnswer, KnockingPeer};
pub use network::{PeerAnswer, PeerNetwork, SendError};
pub use node::{Consensus, ConsensusMetrics, OwnClock, ProposeError, RaftRole, RaftSettings, StartError};
pub use note_pace::NotePace;
pub use refetch::{Refetch, RefetchError};
pub use upgrade::{UpgradeObstacle, UpgradeStatus};
pub use wire::RaftWireError;
pub use zone_clock::ZoneClock;

pub use crate::raft_types::{
    Dice, Doze, EntryResult, LogEntry, LogId, Membership, Peer, RaftRuntime, RaftTypes, Refused, SnapshotFile,
    SnapshotMeta, Vote, load_dice,
};
