//! Plans how a node leaves, so that the remaining voters always have a quorum.

use std::collections::BTreeSet;

use zoneward_actors::cluster::member_change::MemberChange;
use zoneward_model::records::{MemberState, State};
use zoneward_sectors::ids::NodeId;
use zoneward_zone::util::clock::now_ms;

use crate::health::status::NodeStatus;

pub fn is_reachable(status: &NodeStatus, node: NodeId) -> bool {
    status.node == node || status.reports.get(&node).is_some_and(|r| now_ms().saturating_sub(r.at_ms) < SILENT_MS)
}

/// A node that has not responded for this long is shown as silent, ms.
pub const SILENT_MS: u64 = zoneward_model::health::safety_rating::SILENT_MS;

pub struct ZoneVotes {
    pub voters: BTreeSet<NodeId>,
    /// Reachable nodes.
    pub heard: BTreeSet<NodeId>,
    /// Nodes that could be given a vote.
    pub able: BTreeSet<NodeId>,
    pub leader: Option<NodeId>,
}

impl ZoneVotes {
    pub fn of(state: &State, status: &NodeStatus) -> Self {
        let heard: BTreeSet<NodeId> = status.members.keys().copied().filter(|n| is_reachable(status, *n)).collect();
        let fit = |n: &NodeId| {
            state.nodes.get(n).is_some_and(|n| matches!(n.standing, MemberState::Member | MemberState::Witness))
        };
        let voters: BTreeSet<NodeId> = status.voters.iter().copied().collect();
        let able = heard.iter().copied().filter(|n| fit(n) && !voters.contains(n)).collect();
        Self { voters, heard, able, leader: status.leader }
    }

    /// Whether these voters have a quorum: each step needs a majority of the old voters and of the new ones.
    pub fn decide(&self, voters: &BTreeSet<NodeId>) -> bool {
        voters.intersection(&self.heard).count() > voters.len() / 2
    }

    /// Whether each step, in order, has a quorum.
    pub fn works(&self, steps: &[MemberChange]) -> bool {
        (0..=steps.len()).all(|done| self.decide(&self.after(&steps[..done])))
    }

    /// The voters after these steps.
    pub fn after(&self, steps: &[MemberChange]) -> BTreeSet<NodeId> {
        let mut now = self.voters.clone();
        for step in steps {
            match step {
                MemberChange::Promote { node } => {
                    now.insert(*node);
                }
                MemberChange::Demote { node } | MemberChange::Remove { node } => {
                    now.remove(node);
                }
                MemberChange::Add { .. } => {}
            }
        }
        now
    }

    /// The membership changes that remove a node. `None` if the remaining voters would have no quorum, not even to undo
    /// it. The number of voters stays odd, because two are worse than one.
    pub fn way_out(&self, node: NodeId, last: MemberChange) -> Option<Vec<MemberChange>> {
        if !self.voters.contains(&node) {
            return Some(match last {
                MemberChange::Demote { .. } => Vec::new(),
                last => vec![last],
            });
        }
        let rest: BTreeSet<NodeId> = self.voters.iter().copied().filter(|v| *v != node).collect();
        let mut ways = Vec::new();
        if let Some(next) = self.able.first()
            && rest.len().is_multiple_of(2)
        {
            // Another takes the vote over.
            ways.push(vec![MemberChange::Promote { node: *next }, last.clone()]);
        }
        if rest.len().is_multiple_of(2) && !rest.is_empty() {
            // A silent voter loses its vote first.
            let spare = rest.iter().find(|v| !self.heard.contains(v));
            let spare = spare.or_else(|| rest.iter().find(|v| Some(**v) != self.leader));
            if let Some(spare) = spare {
                let demote = MemberChange::Demote { node: *spare };
                ways.push(vec![last.clone(), demote.clone()]);
                ways.push(vec![demote, last.clone()]);
            }
        } else if !rest.is_empty() {
            ways.push(vec![last]);
        }
        ways.into_iter().find(|w| self.works(w))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn n(i: u8) -> NodeId {
        NodeId([i; 16])
    }

    fn set(of: &[u8]) -> BTreeSet<NodeId> {
        of.iter().map(|i| n(*i)).collect()
    }

    fn votes(voters: &[u8], heard: &[u8], able: &[u8]) -> ZoneVotes {
        ZoneVotes { voters: set(voters), heard: set(heard), able: set(able), leader: Some(n(1)) }
    }

    #[test]
    fn a_node_leaves_only_where_the_votes_that_stay_can_decide() {
        let out = |v: &ZoneVotes, i: u8| v.way_out(n(i), MemberChange::Remove { node: n(i) });
        let (remove, demote) = (|i| MemberChange::Remove { node: n(i) }, |i| MemberChange::Demote { node: n(i) });
        // All are heard: one more loses its vote, and it is not the leader's.
        assert_eq!(out(&votes(&[1, 2, 3], &[1, 2, 3], &[]), 3), Some(vec![remove(3), demote(2)]));
        // It is dead itself: first it goes, then the spare vote.
        assert_eq!(out(&votes(&[1, 2, 3], &[1, 2], &[]), 3), Some(vec![remove(3), demote(2)]));
        // Another voter is dead: its vote goes first, or nothing could be decided half way.
        assert_eq!(out(&votes(&[1, 2, 3], &[1, 2], &[]), 2), Some(vec![demote(3), remove(2)]));
        // Nothing can be decided now.
        assert_eq!(out(&votes(&[1, 2, 3], &[1], &[]), 2), None);
        // Of five two are dead and one more goes.
        assert_eq!(out(&votes(&[1, 2, 3, 4, 5], &[1, 2, 3], &[]), 3), Some(vec![demote(4), remove(3)]));
        // The only vote is handed on, or stays.
        assert_eq!(out(&votes(&[1], &[1, 2], &[2]), 1), Some(vec![MemberChange::Promote { node: n(2) }, remove(1)]));
        assert_eq!(out(&votes(&[1], &[1, 2], &[]), 1), None);
        // Another that can vote takes over.
        let way = out(&votes(&[1, 2, 3], &[1, 2, 3, 4], &[4]), 3);
        assert_eq!(way, Some(vec![MemberChange::Promote { node: n(4) }, remove(3)]));
        // A node without a vote can always leave.
        assert_eq!(out(&votes(&[1, 2, 3], &[1, 2], &[]), 4), Some(vec![remove(4)]));
        assert_eq!(votes(&[1], &[1, 2], &[]).way_out(n(2), demote(2)), Some(vec![]));
    }

    #[test]
    fn each_way_out_can_be_decided_at_every_step() {
        for mask in 0..(1u32 << 10) {
            let of = |shift: u32| (0..5u8).filter(|i| mask >> (shift + u32::from(*i)) & 1 == 1).collect::<Vec<_>>();
            let (voters, heard) = (of(0), of(5));
            let able: Vec<u8> = heard.iter().copied().filter(|i| !voters.contains(i)).collect();
            let v = votes(&voters, &heard, &able);
            for i in &voters {
                if let Some(way) = v.way_out(n(*i), MemberChange::Remove { node: n(*i) }) {
                    assert!(v.works(&way), "{voters:?} {heard:?} {i}: {way:?}");
                    assert!(way.contains(&MemberChange::Remove { node: n(*i) }));
                } else {
                    assert!(!v.decide(&v.voters) || heard.len() < 2 + voters.len() / 2, "{voters:?} {heard:?} {i}");
                }
            }
        }
    }
}
