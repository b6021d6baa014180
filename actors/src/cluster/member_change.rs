//! A change of the zone's members, as commands and nodes send it to the leader.

use serde::{Deserialize, Serialize};
use zoneward_consensus::raft::Peer;
use zoneward_sectors::ids::NodeId;

/// A change of who belongs to the zone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "change", rename_all = "snake_case", deny_unknown_fields)]
pub enum MemberChange {
    /// It gets the log and no vote.
    Add {
        node: NodeId,
        public_key: String,
    },
    Promote {
        node: NodeId,
    },
    /// It keeps the log and loses its vote.
    Demote {
        node: NodeId,
    },
    /// Nobody listens to it any more.
    Remove {
        node: NodeId,
    },
}

impl MemberChange {
    /// The peer that a node is until it says where it is.
    pub(crate) fn peer(public_key: &str) -> Peer {
        Peer { address: String::new(), public_key: public_key.to_owned() }
    }
}
