//! Raft over the store: how the nodes of a zone agree on its log.
//!
//! [`Consensus`] is the handle of one node. It needs a [`Store`](crate::store::Store), a way to the other nodes
//! ([`PeerNetwork`]), and a caller of [`Consensus::serve`] for the messages that they send. Only this module, its
//! types, the store and the simulator use openraft.
#![expect(clippy::result_large_err, reason = "openraft's traits return its large `StorageError`")]

mod address_polling;
mod admission;
mod bootstrap_rpc;
mod contacts;
pub mod force_quorum;
mod fork_detection;
mod idle_heartbeat;
mod liveness;
mod members;
mod network;
mod node;
mod partition;
mod quorum_probe;
mod responses;
mod resync;
mod storage;
mod upgrade;
pub(crate) mod wire;
mod writes;
mod zone_clock;

pub use address_polling::AddressPollPace;
pub use bootstrap_rpc::{BootstrapPeer, BootstrapRequest, BootstrapResponse};
pub use network::{PeerAnswer, PeerNetwork, SendError};
pub use node::{Consensus, ConsensusMetrics, OwnClock, ProposeError, RaftRole, RaftSettings, StartError};
pub use resync::{ResyncError, ResyncState};
pub use upgrade::{UpgradeObstacle, UpgradeStatus};
pub use wire::RaftWireError;
pub use zone_clock::ZoneClock;

pub use crate::raft_types::{
    EntryResult, IdleTimer, LogEntry, LogId, Membership, Peer, RaftRuntime, RaftTypes, Refused, SnapshotFile,
    SnapshotMeta, ThreadRandom, Vote, load_dice,
};
