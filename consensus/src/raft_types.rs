//! The types that openraft is used with. The store keeps them and `raft` sends them, so they depend on neither.

mod idle;
mod runtime;
mod snapshot_file;

use serde::{Deserialize, Serialize};
use zoneward_base::ids::NodeId;
use zoneward_base::message::{Text, messages};

pub use self::idle::IdleTimer;
pub(crate) use self::runtime::IDLE;
pub use self::runtime::{RaftRuntime, ThreadRandom, load_dice};
pub use self::snapshot_file::SnapshotFile;
use zoneward_model::RefusalCode;
use zoneward_model::commands;
use zoneward_model::commands::apply::{CommandOutcome, Refusal};

openraft::declare_raft_types!(
    /// Zoneward's types for openraft. Entries are opaque until they are applied, and snapshots are files.
    pub RaftTypes:
        D = commands::CommandEntry,
        R = EntryResult,
        NodeId = NodeId,
        Node = Peer,
        Entry = openraft::Entry<RaftTypes>,
        SnapshotData = SnapshotFile,
        AsyncRuntime = RaftRuntime,
);

/// The position of an entry in the log.
pub type LogId = openraft::LogId<NodeId>;
pub type Vote = openraft::Vote<NodeId>;
pub type LogEntry = openraft::Entry<RaftTypes>;
/// The members of the zone, and the entry that made them members.
pub type Membership = openraft::StoredMembership<NodeId, Peer>;
pub type SnapshotMeta = openraft::SnapshotMeta<NodeId, Peer>;

/// The address and key of a node. They are part of the membership, so that all nodes agree on them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    /// Host and port; empty if the node was never on a network.
    pub address: String,
    /// Base64 of the node's Ed25519 public key.
    pub public_key: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntryResult {
    /// Number of the entry: the state's revision just after it.
    pub revision: u64,
    /// Why the command was refused; `None` if it succeeded.
    pub refused: Option<Refused>,
}

/// A refusal in the form that travels between nodes.
#[messages]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("the zone refuses: {text}")]
pub struct Refused {
    /// The kind of refusal: [`Refusal::code`].
    pub code: RefusalCode,
    pub text: Text,
}

impl From<&Refusal> for Refused {
    fn from(r: &Refusal) -> Self {
        Self { code: r.code(), text: Text::of(r) }
    }
}

impl EntryResult {
    pub(crate) fn new(revision: u64, outcome: &CommandOutcome) -> Self {
        let refused = match outcome {
            CommandOutcome::Done => None,
            CommandOutcome::Refused(r) => Some(r.into()),
        };
        Self { revision, refused }
    }
}
