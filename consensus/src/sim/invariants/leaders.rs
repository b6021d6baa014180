//! C1, leader completeness: a leader's log has every entry that any node applied under an earlier leader (Raft, figure
//! 3). openraft's votes ensure that each term has one leader: they are pairs of a number and the node itself.

use std::collections::BTreeSet;

use zoneward_base::ids::NodeId;

use crate::raft::{LogId, RaftRole};
use crate::sim::Seen;
use crate::sim::eyes::Found;

#[derive(Default)]
pub struct Leaders {
    known: BTreeSet<(u64, NodeId)>,
    newest: Option<LogId>,
}

impl Leaders {
    pub fn look(&mut self, seen: &Seen, found: &mut Found) {
        self.newest = self.newest.max(seen.head.applied);
        let Some(vote) = seen.head.vote.filter(|v| v.is_committed()) else { return };
        let (term, node) = (vote.leader_id().term, vote.leader_id().node_id);
        if seen.role != RaftRole::Leader || node != seen.node || !self.known.insert((term, node)) {
            return;
        }
        let earlier = self.newest.filter(|id| (id.leader_id.term, id.leader_id.node_id) < (term, node));
        found.demand(seen.head.last >= earlier, "C1", || {
            format!("{node} leads in {term} and its log ends before {earlier:?}")
        });
    }

    /// Number of leaders so far.
    pub fn count(&self) -> u64 {
        self.known.len() as u64
    }
}
