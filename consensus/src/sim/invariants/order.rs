//! C1, order: purged ≤ snapshot, purged ≤ applied ≤ last. Term, vote and purged never go back, not even over a crash.
//! Applied and committed do not go back while the node lives.

use std::collections::BTreeMap;

use zoneward_base::ids::NodeId;

use crate::raft::LogId;
use crate::sim::Seen;
use crate::sim::eyes::Found;
use crate::store::tables::StoreHeader;

#[derive(Default)]
pub struct Order(BTreeMap<NodeId, (u64, StoreHeader)>);

fn index(id: Option<LogId>) -> Option<u64> {
    id.map(|id| id.index)
}

impl Order {
    /// Begins anew with a node that has another store.
    pub fn forget(&mut self, node: NodeId) {
        self.0.remove(&node);
    }

    pub fn look(&mut self, seen: &Seen, found: &mut Found) {
        let (who, h) = (seen.node, &seen.head);
        let mut demand = |so, what: &str| found.demand(so, "C1", || format!("{who}: {what}: {h:?}"));
        demand(h.purged <= h.applied, "entries are gone that were not applied");
        // A snapshot is installed one write before the log is cut to it. A slow disk shows the moment in between.
        let installed = h.snapshot.as_ref().is_some_and(|s| s.last_log_id == h.applied);
        demand(installed || index(h.applied) <= index(h.last), "applied beyond the log's end");
        if let Some(snapshot) = &h.snapshot {
            demand(snapshot.last_log_id <= h.applied, "a snapshot of what was not applied");
            demand(h.purged <= snapshot.last_log_id, "entries are gone that no snapshot has");
        } else {
            demand(h.purged.is_none(), "entries are gone and there is no snapshot");
        }
        if let Some((life, old)) = self.0.insert(who, (seen.life, h.clone())) {
            demand(old.vote <= h.vote, "the vote went back");
            demand(old.purged <= h.purged, "purged entries are back");
            if life == seen.life {
                demand(old.applied <= h.applied, "applied went back");
                demand(old.committed <= h.committed, "committed went back");
            }
        }
    }
}
