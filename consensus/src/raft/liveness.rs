//! Keep-alives of a node that waits for its disk.
//!
//! openraft waits for each write in the loop that also sends heartbeats and answers them. So this task sends
//! keep-alives meanwhile. It never acknowledges an entry or grants a vote. On a fast disk it sends almost nothing.

use std::sync::Arc;
use std::time::Duration;

use openraft::Raft;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use tokio::time::{sleep, timeout};
use zoneward_base::ids::NodeId;
use zoneward_model::limits::PULSE_MS;
use zoneward_model::planted::{Bug, planted};

use super::contacts::Contacts;
use super::network::{PeerNetwork, ask};
use super::wire::{RaftRequest, RaftResponse};
use super::writes::CoreWrites;
use crate::raft_types::{Peer, RaftTypes, Vote};

const PERIOD: Duration = Duration::from_millis(PULSE_MS);
/// Maximum keep-alives in flight to one node.
const UNDER_WAY_MAX: u32 = 3;

pub(crate) struct Liveness {
    pub me: NodeId,
    pub raft: Raft<RaftTypes>,
    pub peers: Arc<dyn PeerNetwork>,
    pub contacts: Arc<Contacts>,
    pub writes: Arc<CoreWrites>,
}

impl Liveness {
    /// Runs until it is aborted.
    pub async fn run(self) {
        loop {
            self.writes.begun().await;
            loop {
                sleep(PERIOD).await;
                let now = self.writes.now();
                let Some(vote) = now.vote else { break };
                if !now.is_busy() {
                    break;
                }
                self.speak(vote, now.voting);
            }
        }
    }

    /// The role follows from the vote, because openraft's metrics stand still during a write.
    fn speak(&self, vote: Vote, voting: bool) {
        let members = Arc::clone(&self.raft.metrics().borrow().membership_config);
        let others = members.nodes().filter(|(id, _)| **id != self.me);
        let votes = members.voter_ids().any(|id| id == self.me);
        let leader = vote.is_committed().then(|| vote.leader_id().node_id);
        if leader == Some(self.me) && votes && !voting {
            if planted(Bug::MuteWhileWriting) {
                return;
            }
            for (id, peer) in others {
                let beat = AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
                self.send(*id, peer, RaftRequest::Append(beat));
            }
        } else if leader.is_some_and(|id| id != self.me) && self.contacts.reaches_leader() {
            for (id, peer) in others.filter(|(id, _)| Some(**id) == leader) {
                self.send(*id, peer, RaftRequest::Writing(vote));
            }
        } else if votes {
            // An election waits for this write. No node should begin the next one, not even this one.
            self.contacts.writes(self.me);
            self.raft.runtime_config().elect(false);
            for (id, peer) in others {
                self.send(*id, peer, RaftRequest::Writing(vote));
            }
        }
    }

    fn send(&self, to: NodeId, peer: &Peer, request: RaftRequest) {
        let peers = Arc::clone(&self.peers);
        let contacts = Arc::clone(&self.contacts);
        let peer = peer.clone();
        tokio::spawn(async move {
            let answer = timeout(PERIOD * UNDER_WAY_MAX, ask(peers.as_ref(), to, &peer, &request)).await;
            match answer {
                Ok(Ok(RaftResponse::Append(AppendEntriesResponse::Success))) => contacts.answered(to),
                Ok(Ok(RaftResponse::Leading)) => contacts.led(to),
                _ => {}
            }
        });
    }
}
