//! The answers of one node to the requests of the others.

use std::time::Duration;

use openraft::error::{InstallSnapshotError, RaftError};
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use zoneward_base::ids::NodeId;
use zoneward_base::message::Text;
use zoneward_model::limits::REST_MS;

use super::node::Consensus;
use super::wire::{self, PreVoteAnswer, RaftRequest, RaftResponse};
use crate::raft_types::RaftTypes;

impl Consensus {
    /// Answers a request from a node whose identity the transport has proved. An error is an answer too.
    pub async fn serve(&self, from: NodeId, request: &[u8]) -> Vec<u8> {
        let response = match wire::decode::<RaftRequest>(request) {
            Err(e) => RaftResponse::Refused(Text::of(&e)),
            Ok(_) if !self.admits(from) => RaftResponse::Refused(t!("node {from} does not belong to this zone")),
            Ok(_) if self.has_forgotten() => RaftResponse::Failed(t!("its state has reverted to an older version")),
            Ok(request) => match self.refuse_old_history(from, &request) {
                Some(refusal) => refusal,
                None => self.answer(from, request).await,
            },
        };
        // No answer can grow too long. If one still cannot be encoded, an empty answer says enough.
        wire::encode(&response).unwrap_or_default()
    }

    async fn answer(&self, from: NodeId, request: RaftRequest) -> RaftResponse {
        let failed = |e: &dyn std::fmt::Display| RaftResponse::Failed(Text::of(e));
        let raft = &self.0.raft;
        let writing = self.0.storage.writes().now();
        if !matches!(request, RaftRequest::Rest(_) | RaftRequest::ReadIndex) {
            self.0.contacts.doze.rouse();
        }
        match request {
            RaftRequest::Next(rpc) if rpc.vote.leader_id().node_id == from => {
                self.follow(rpc, Some(Duration::ZERO)).await
            }
            RaftRequest::Rest(rpc) if rpc.vote.leader_id().node_id == from => {
                self.follow(rpc, Some(Duration::from_millis(REST_MS))).await
            }
            RaftRequest::Append(rpc) if rpc.vote.leader_id().node_id == from => self.follow(rpc, None).await,
            RaftRequest::Compare(vote, reunion) if vote.leader_id().node_id == from => self.marks(vote, reunion).await,
            RaftRequest::Verdict(vote, verdict) if vote.leader_id().node_id == from => {
                self.take_verdict(vote, verdict);
                RaftResponse::Noted
            }
            RaftRequest::Stranded => self.stand_in_for(from),
            RaftRequest::Yield(stranded) => self.yield_for(from, stranded),
            RaftRequest::Chunk(chunk) if chunk.vote.leader_id().node_id == from => {
                let vote = chunk.vote;
                // Boxed, because this future is large and would be copied with each heartbeat.
                match Box::pin(raft.install_snapshot(chunk.into())).await {
                    Ok(answer) => {
                        if answer.vote <= vote {
                            self.0.contacts.led(from);
                        }
                        RaftResponse::Chunk(answer.vote)
                    }
                    Err(RaftError::APIError(InstallSnapshotError::SnapshotMismatch(e))) => RaftResponse::Mismatch(e),
                    Err(e) => failed(&e),
                }
            }
            RaftRequest::Vote(rpc) if rpc.vote.leader_id().node_id == from => match raft.vote(rpc).await {
                Ok(answer) => RaftResponse::Vote(answer),
                Err(e) => failed(&e),
            },
            RaftRequest::Append(_)
            | RaftRequest::Next(_)
            | RaftRequest::Rest(_)
            | RaftRequest::Compare(..)
            | RaftRequest::Verdict(..)
            | RaftRequest::Chunk(_)
            | RaftRequest::Vote(_) => RaftResponse::Refused(t!("node {from} sent a request in another node's name")),
            RaftRequest::Writing(vote) => {
                self.0.contacts.writes(from);
                if vote.is_committed() && vote.leader_id().node_id == self.0.me && Some(vote) == writing.vote {
                    self.0.contacts.answered(from);
                    // openraft sends no heartbeats to a node while that installs a snapshot.
                    if !writing.is_stuck() && self.must_lead().is_ok() {
                        return RaftResponse::Leading;
                    }
                }
                RaftResponse::Noted
            }
            RaftRequest::Hear if writing.is_stuck() => failed(&"its disk does not respond"),
            RaftRequest::Hear => {
                self.0.contacts.need_leader();
                RaftResponse::Heard(self.heard())
            }
            RaftRequest::Lead if self.leader() == Some(from) => {
                self.0.contacts.called();
                raft.trigger().elect().await.map_or_else(|e| failed(&e), |()| RaftResponse::Noted)
            }
            RaftRequest::Forgot if self.last_leader().is_some_and(|(leader, _)| leader == from) => {
                self.doubt_store();
                RaftResponse::Noted
            }
            RaftRequest::Lead | RaftRequest::Forgot => RaftResponse::Refused(t!("node {from} is not the leader")),
            RaftRequest::ReadIndex => match self.wait(self.read_index()).await {
                Ok(Ok(index)) => RaftResponse::ReadIndex(index),
                Ok(Err(e)) => failed(&e),
                Err(e) => failed(&e),
            },
        }
    }

    /// Accepts entries or a heartbeat. A leader that compares histories says how long the heartbeat is valid.
    async fn follow(&self, rpc: AppendEntriesRequest<RaftTypes>, promised: Option<Duration>) -> RaftResponse {
        let contacts = &self.0.contacts;
        let writing = self.0.storage.writes().now();
        let leader = rpc.vote.leader_id().node_id;
        // openraft itself refuses a leader that was deposed.
        let is_current = Some(rpc.vote) >= writing.vote;
        if let Some(promised) = promised
            && is_current
            && !contacts.histories.goes_on(rpc.vote, promised)
        {
            // Its log may grow until it steps down, so only a comparison after that counts.
            if self.has_own_term() {
                contacts.led(leader);
                let beat = AppendEntriesRequest { prev_log_id: None, entries: Vec::new(), leader_commit: None, ..rpc };
                if let Err(e) = self.0.raft.append_entries(beat).await {
                    return RaftResponse::Failed(Text::of(&e));
                }
            }
            return RaftResponse::Uncompared;
        }
        // The core gets to this request only after its write, but the contact counts now.
        if writing.is_busy() && is_current {
            contacts.led(leader);
        }
        match self.0.raft.append_entries(rpc).await {
            Ok(answer) => {
                if !matches!(answer, AppendEntriesResponse::HigherVote(_)) {
                    contacts.led_for(leader, promised.unwrap_or_default());
                }
                RaftResponse::Append(answer)
            }
            Err(e) => RaftResponse::Failed(Text::of(&e)),
        }
    }

    fn heard(&self) -> PreVoteAnswer {
        let leader = self.takes_part();
        let metrics = self.0.raft.metrics();
        let m = metrics.borrow();
        let members = m.membership_config.membership();
        let since = m.membership_config.log_id().map(|id| id.index);
        PreVoteAnswer {
            leader,
            follows: m.current_leader,
            members: members.nodes().map(|(id, p)| (*id, p.clone())).collect(),
            since,
            last: m.last_log_index,
            roster: self.0.storage.admission().roster(),
        }
    }
}
