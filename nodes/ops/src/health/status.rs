//! A daemon's report on itself and the zone, as it sends it to the command line, and figures of the
//! zone that `status` and the console share.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use zoneward_actors::health_board::WorkerHealth;
use zoneward_actors::node::NodeReport;
use zoneward_actors::services::chores::ChoreReport;
use zoneward_base::message::Text;
use zoneward_consensus::raft::Peer;
use zoneward_model::records::State;
use zoneward_sectors::ids::NodeId;
use zoneward_sectors::keys::head_code::HeadCode;

/// The status of the node and the zone.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NodeStatus {
    pub node: NodeId,
    /// Where others reach it.
    pub address: String,
    /// All its addresses, the best first. Daemons without a network send none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<String>,
    /// It has just lost the other nodes, and has not yet tried every way to find them.
    #[serde(default)]
    pub searching: bool,
    pub version: String,
    pub leader: Option<NodeId>,
    pub role: String,
    pub term: u64,
    pub applied: u64,
    pub voters: Vec<NodeId>,
    pub learners: Vec<NodeId>,
    pub members: BTreeMap<NodeId, Peer>,
    pub reports: BTreeMap<NodeId, NodeReport>,
    /// Damage that was found and repaired when the node started.
    pub repaired: Option<Text>,
    pub actors: BTreeMap<String, WorkerHealth>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub services: BTreeMap<String, WorkerHealth>,
    /// The last run of each maintenance task.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub chores: Vec<ChoreReport>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missed_ports: Vec<crate::process::ports::MissedPort>,
}

/// The oldest time of a copy's last full read; `None` if some copy was never read.
pub fn all_read(state: &State) -> Option<u64> {
    let read = state.copies.values().filter(|c| c.is_stored()).map(|c| c.read_ms.unwrap_or(0)).min();
    read.filter(|t| *t > 0 && state.waiting_journals().all(|journal| journal.damaged.is_empty()))
}

/// The newest head, to be kept outside the zone.
pub fn head_code(state: &State) -> Option<HeadCode> {
    state.head.as_ref().map(|h| HeadCode::of(h.n, &h.payload_hash))
}
