//! A change of the zone's members, as commands and nodes send it to the leader.

use serde::{Deserialize, Serialize};
use zoneward_consensus::raft::Peer;
use zoneward_sectors::ids::NodeId;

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
    /// It is ignored from now on.
    Remove {
        node: NodeId,
    },
}

impl MemberChange {
    /// A node's placeholder peer, until it announces its address.
    pub(crate) fn peer(public_key: &str) -> Peer {
        Peer { address: String::new(), public_key: public_key.to_owned() }
    }
}
