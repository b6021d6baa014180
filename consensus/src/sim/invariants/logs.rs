//! C1, state-machine safety: no two nodes apply different entries at the same index (Raft, figure 3).

use std::collections::BTreeMap;

use zoneward_base::ids::NodeId;

use crate::raft::LogId;
use crate::sim::eyes::Found;

#[derive(Default)]
pub struct Logs(BTreeMap<u64, LogId>);

impl Logs {
    pub fn applied(&mut self, node: NodeId, id: LogId, found: &mut Found) {
        let first = *self.0.entry(id.index).or_insert(id);
        found.demand(first == id, "C1", || format!("{node} applied {id} where {first} was applied before"));
    }
}
