//! Changes of the zone's members. An operator or the leader asks for each. Raft never removes anyone by itself.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use openraft::error::RaftError;
use openraft::{ChangeMembers, Membership};
use tokio::time::sleep;
use zoneward_base::ids::NodeId;
use zoneward_base::message::Text;
use zoneward_model::limits::PROPOSALS_MAX;
use zoneward_model::planning::leader::VoteMove;
use zoneward_model::planted::{Bug, planted};

use super::admission::is_newcomer;
use super::network::ask;
use super::node::{Consensus, ProposeError, refused};
use super::wire::RaftRequest;
use crate::raft_types::Peer;

/// How often a leader polls its successor's progress.
const LOOK: Duration = Duration::from_millis(20);

impl Consensus {
    /// True if a node belongs to the zone, by the last entry applied here, by members' reports, or otherwise. This
    /// node's log may be too old to know a new leader. A node that knows of no zone yet admits everybody whom the
    /// transport accepted.
    pub(super) fn admits(&self, from: NodeId) -> bool {
        let members = self.membership();
        let is_member = match self.0.contacts.vouched(members.log_id().map(|id| id.index)) {
            Some(newer) => newer.nodes.contains_key(&from),
            None => members.nodes().next().is_none() || members.membership().get_node(&from).is_some(),
        };
        (is_member || self.ahead_of_log().contains_key(&from)) && self.0.storage.admission().lets_in(from)
    }

    /// Members that this node's log may not have yet: those admitted by a bootstrap request, and those that let this
    /// node join. A joiner applies the zone's history first, and the members of that time may all be gone.
    fn ahead_of_log(&self) -> BTreeMap<NodeId, Peer> {
        let members = self.membership();
        let mut ahead = self.0.storage.admission().newcomers();
        let is_in_the_past = members.nodes().next().is_some() && members.membership().get_node(&self.0.me).is_none();
        if is_in_the_past && is_newcomer(&self.view(), self.0.me) {
            ahead.extend(self.0.introduced.clone());
        }
        ahead
    }

    /// The members of the zone, by the last entry applied here, or by a newer membership that members report. The links
    /// between nodes use this. Nodes that are not on the roster are left out, and those that are ahead of the log
    /// are added.
    pub fn known(&self) -> BTreeMap<NodeId, Peer> {
        let members = self.membership();
        let nodes = match self.0.contacts.vouched(members.log_id().map(|id| id.index)) {
            Some(newer) => newer.nodes,
            None => members.nodes().map(|(id, peer)| (*id, peer.clone())).collect(),
        };
        self.0.storage.admission().sift(self.0.me, self.ahead_of_log().into_iter().chain(nodes).collect())
    }

    /// Adds a node that receives the log and has no vote. Adding it twice changes nothing.
    pub async fn add_learner(&self, node: NodeId, peer: Peer) -> Result<(), ProposeError> {
        self.must_be_listed(node)?;
        self.change(|_| (ChangeMembers::AddNodes(BTreeMap::from([(node, peer)])), true)).await
    }

    /// Gives a learner a vote. It should have caught up: see [`super::ConsensusMetrics::lag`].
    pub async fn promote(&self, node: NodeId) -> Result<(), ProposeError> {
        self.must_be_listed(node)?;
        self.change(|_| (ChangeMembers::AddVoterIds(BTreeSet::from([node])), true)).await
    }

    fn must_be_listed(&self, node: NodeId) -> Result<(), ProposeError> {
        self.must_lead()?;
        let is_listed = self.0.storage.admission().lets_in(node);
        if is_listed { Ok(()) } else { Err(ProposeError::Members(t!("the owner has not approved the node {node}"))) }
    }

    /// Takes away a node's vote. It still receives the log.
    pub async fn demote(&self, node: NodeId) -> Result<(), ProposeError> {
        self.change(|_| (ChangeMembers::RemoveVoters(BTreeSet::from([node])), true)).await
    }

    /// Takes a step that the leader decided on. If the voters have changed since, they stay.
    pub async fn make_move(&self, step: VoteMove) -> Result<(), ProposeError> {
        match step {
            VoteMove::Votes { from, to } => {
                self.change(|now| (ChangeMembers::ReplaceAllVoters(if *now == from { to } else { now.clone() }), true))
                    .await
            }
            VoteMove::Lead(node) => self.wait(self.hand_lead_to(node)).await?,
        }
    }

    /// Lets another voter take over. It can win only with the whole log, so no command is taken meanwhile.
    async fn hand_lead_to(&self, node: NodeId) -> Result<(), ProposeError> {
        let peer = self.members_now().get_node(&node).cloned();
        let peer = peer.ok_or_else(|| ProposeError::Members(t!("node {node} is not a member")))?;
        self.0.contacts.need_leader();
        let _all_places = self.0.places.acquire_many(PROPOSALS_MAX as u32).await;
        while self.metrics().lag.get(&node) != Some(&Some(0)) {
            self.must_lead()?;
            sleep(LOOK).await;
        }
        let asked = ask(self.0.peers.as_ref(), node, &peer, &RaftRequest::Lead).await;
        asked.map_err(|e| ProposeError::Members(Text::of(&e)))?;
        while self.must_lead().is_ok() {
            sleep(LOOK).await;
        }
        Ok(())
    }

    /// Removes a node. Once this is applied, no node listens to it any more.
    pub async fn remove(&self, node: NodeId) -> Result<(), ProposeError> {
        let nodes = BTreeSet::from([node]);
        self.change(|voters| match voters.contains(&node) {
            true => (ChangeMembers::RemoveVoters(nodes), false),
            false => (ChangeMembers::RemoveNodes(nodes), false),
        })
        .await
    }

    /// Changes the address of a node. It must be the same node: another one under this id would vote twice.
    pub async fn set_peer(&self, node: NodeId, peer: Peer) -> Result<(), ProposeError> {
        if self.members_now().get_node(&node).is_none() {
            return Err(ProposeError::Members(t!("node {node} is not a member")));
        }
        if planted(Bug::AddressNotRecorded) {
            return self.add_learner(node, peer).await;
        }
        self.change(|_| (ChangeMembers::SetNodes(BTreeMap::from([(node, peer)])), true)).await
    }

    /// Makes one change at a time. If an earlier change was interrupted, with two sets of voters in force, it is
    /// finished first. Only then does `change` see the voters: a voter whose removal was interrupted is a learner by
    /// then.
    async fn change(
        &self,
        change: impl FnOnce(&BTreeSet<NodeId>) -> (ChangeMembers<NodeId, Peer>, bool),
    ) -> Result<(), ProposeError> {
        self.must_lead()?;
        let Ok(_one) = self.0.changing.try_lock() else {
            return Err(ProposeError::Members(t!("another change is in progress: try again when it is done")));
        };
        let mut members = self.members_now();
        if members.get_joint_config().len() > 1 {
            members = self.step(ChangeMembers::AddVoterIds(BTreeSet::new()), true).await?.unwrap_or(members);
        }
        let (change, retain) = change(&members.voter_ids().collect());
        self.step(change, retain).await.map(drop)
    }

    /// The members in force: those of the newest entry in this node's log that names some.
    pub(super) fn members_now(&self) -> Membership<NodeId, Peer> {
        self.0.raft.metrics().borrow().membership_config.membership().clone()
    }

    /// Makes one step of a change. Returns the members after it.
    async fn step(
        &self,
        change: ChangeMembers<NodeId, Peer>,
        retain: bool,
    ) -> Result<Option<Membership<NodeId, Peer>>, ProposeError> {
        self.0.contacts.need_leader();
        match self.wait(self.0.raft.change_membership(change, retain)).await? {
            Ok(written) => Ok(written.membership),
            Err(RaftError::APIError(e)) => Err(refused(e)),
            Err(RaftError::Fatal(e)) => Err(ProposeError::Stopped(Text::of(&e))),
        }
    }
}
