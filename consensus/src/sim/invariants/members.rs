//! C7: there are never two separate majorities. A node that was removed, or an earlier start of a node, cannot claim
//! anything.

use std::collections::{BTreeMap, BTreeSet};

use openraft::Membership;
use zoneward_base::ids::NodeId;
use zoneward_model::commands::Command;

use crate::raft::Peer;
use crate::sim::eyes::{First, Found};

#[derive(Default)]
pub struct Members {
    voters: Vec<BTreeSet<NodeId>>,
    /// The latest start of each node.
    starts: BTreeMap<NodeId, u64>,
    removed: BTreeSet<NodeId>,
}

impl Members {
    /// Checks a new membership. It must share a set of voters with the one before, or differ from one of its sets by
    /// one voter. Otherwise the two could have majorities without a common voter.
    pub fn changed(&mut self, m: &Membership<NodeId, Peer>, found: &mut Found) {
        let next = m.get_joint_config().clone();
        let meets = |a: &BTreeSet<NodeId>, b: &BTreeSet<NodeId>| a.symmetric_difference(b).count() <= 1;
        let met = self.voters.is_empty() || self.voters.iter().any(|a| next.iter().any(|b| meets(a, b)));
        found.demand(met && !next.is_empty(), "C7", || format!("voters go from {:?} to {next:?}", self.voters));
        self.voters = next;
    }

    pub fn entry(&mut self, e: &First<'_>, found: &mut Found) {
        match e.command {
            Command::StartNode { incarnation, .. } => {
                let before = self.starts.insert(e.by, *incarnation);
                found.demand(before < Some(*incarnation), "C7", || {
                    format!("{} started as {incarnation} after {before:?}", e.by)
                });
            }
            Command::RemoveNode { node } => drop(self.removed.insert(*node)),
            Command::Claim { incarnation, .. } => {
                let newest = self.starts.get(&e.by);
                found.demand(newest == Some(incarnation), "C7", || {
                    format!("start {incarnation} of {} claims, and its newest is {newest:?}", e.by)
                });
                found.demand(!self.removed.contains(&e.by), "C7", || format!("{} claims and was removed", e.by));
            }
            _ => {}
        }
    }
}
