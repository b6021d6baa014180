//! The quorum probe: finds out whether a majority of the voters is reachable.
//!
//! A node answers without its disk and without a leader. So neither an election nor a slow disk looks like a lost
//! quorum.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use zoneward_base::ids::NodeId;
use zoneward_model::limits::ROLL_CALL_MS;

use super::contacts::majority;
use super::network::{PeerNetwork, ask};
use super::node::Consensus;
use super::wire::{PreVoteAnswer, RaftRequest, RaftResponse};
use crate::raft_types::Peer;

/// The wait is counted in steps of this length, ms. If this process stalls, the others lose only one step.
const STEP_MS: u64 = 100;
/// A request is repeated after this time, because the node may have a new link by then.
const ASK: Duration = Duration::from_millis(ROLL_CALL_MS / 3);

impl Consensus {
    /// Returns as soon as a majority has answered. The error has the voters that did not answer.
    pub async fn roll_call(&self) -> Result<(), BTreeSet<NodeId>> {
        self.0.contacts.doze.rouse();
        let members = self.members_now();
        if self.0.waits_at.is_some() {
            return Err(members.voter_ids().collect());
        }
        let mut there = BTreeSet::from([self.0.me]);
        let mut asked = JoinSet::new();
        // Learners are asked too: one of them may lead by now.
        for (id, peer) in members.nodes().filter(|(id, _)| **id != self.0.me) {
            asked.spawn(call(Arc::clone(&self.0.peers), *id, peer.clone()));
        }
        let mut steps = 0;
        while !majority(&members, |id| there.contains(id)) {
            if steps == ROLL_CALL_MS / STEP_MS {
                return Err(members.voter_ids().filter(|id| !there.contains(id)).collect());
            }
            tokio::select! {
                biased;
                Some(Ok((id, heard))) = asked.join_next() => {
                    // The leader may reach voters that this node cannot, or does not know of yet.
                    if heard.leader && self.leader() == Some(id) {
                        break;
                    }
                    there.insert(id);
                    if let Some(peer) = members.get_node(&id).cloned() {
                        let again = call(Arc::clone(&self.0.peers), id, peer);
                        asked.spawn(async move {
                            sleep(ASK).await;
                            again.await
                        });
                    }
                }
                () = sleep(Duration::from_millis(STEP_MS)) => steps += 1,
            }
        }
        Ok(())
    }
}

/// Asks a node until it answers, or until the probe ends.
async fn call(peers: Arc<dyn PeerNetwork>, id: NodeId, peer: Peer) -> (NodeId, PreVoteAnswer) {
    loop {
        if let Ok(Ok(RaftResponse::Heard(heard))) =
            timeout(ASK, ask(peers.as_ref(), id, &peer, &RaftRequest::Hear)).await
        {
            return (id, heard);
        }
        sleep(Duration::from_millis(STEP_MS)).await;
    }
}
