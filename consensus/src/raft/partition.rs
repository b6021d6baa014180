//! A node that reaches a voter, but not the leader, asks that voter to take over.

use std::time::Duration;

use zoneward_base::ids::NodeId;
use zoneward_model::limits::STRANDED_MS;
use zoneward_model::planning::leader::VoteMove;

use super::network::ask;
use super::node::{Consensus, has_vote};
use super::wire::{RaftRequest, RaftResponse};

impl Consensus {
    /// Requests leadership, because a node that cannot reach the leader reaches this one.
    pub(super) fn stand_in_for(&self, stranded: NodeId) -> RaftResponse {
        let votes = has_vote(&self.0.raft.metrics().borrow(), self.0.me);
        let leader = self.leader().filter(|id| votes && *id != self.0.me && self.0.contacts.reaches_leader());
        let Some((leader, peer)) = leader.and_then(|id| self.known().remove_entry(&id)) else {
            return RaftResponse::Refused(t!("this node cannot become the leader"));
        };
        let peers = self.0.peers.clone();
        let wait = self.0.wait;
        // If this is lost, the stranded node asks again.
        tokio::spawn(async move {
            drop(tokio::time::timeout(wait, ask(peers.as_ref(), leader, &peer, &RaftRequest::Yield(stranded))).await);
        });
        RaftResponse::Noted
    }

    /// Hands over to a voter, if the stranded node is unreachable here too, and leadership has not just moved for that.
    pub(super) fn yield_for(&self, successor: NodeId, stranded: NodeId) -> RaftResponse {
        let is_silent = self.silence(stranded).is_none_or(|s| s >= Duration::from_millis(STRANDED_MS));
        // A forked node reaches no leader either, and none can help it.
        let is_cut_off = is_silent && self.known().contains_key(&stranded) && self.forked_members().is_empty();
        let may_lead = self.leads_majority() && has_vote(&self.0.raft.metrics().borrow(), successor);
        if !is_cut_off || !may_lead || !self.0.contacts.may_yield() {
            return RaftResponse::Refused(t!("this node remains the leader"));
        }
        tracing::info!(node = self.view().label(stranded), "the lead moves to a node that this one reaches");
        let leader = self.clone();
        // If this fails, the stranded node asks again.
        tokio::spawn(async move { drop(leader.make_move(VoteMove::Lead(successor)).await) });
        RaftResponse::Noted
    }
}
