//! Bootstrap requests, from a node that cannot get a link: a newcomer that this node does not know, or
//! a member that has lost its state. The transport authenticates the caller's key.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use zoneward_base::ids::NodeId;
use zoneward_model::membership::roster::Roster;
use zoneward_model::records::State;

use super::node::Consensus;
use super::upgrade::{UpgradeObstacle, UpgradeStatus};
use super::wire::Base64Bytes;
use crate::raft_types::{LogId, Peer, SnapshotMeta};

/// The sender of a request.
#[derive(Clone, Debug)]
pub struct BootstrapPeer {
    /// The authenticated key, and the sender's address.
    pub peer: Peer,
    /// The node that has this key in the membership.
    pub member: Option<NodeId>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum BootstrapRequest {
    /// Asks for admission, with a roster that has the caller. `generation` is that of the caller's zone.
    Meet {
        roster: Roster,
        generation: u32,
    },
    /// Asks for a state that covers all that the caller may have lost. Its state directory has counted `starts` starts.
    Refetch {
        starts: u64,
    },
    /// Asks whether the zone has already seen this incarnation of the caller.
    Start {
        incarnation: u64,
    },
    /// Reports that the caller is a duplicate of its node, and still runs.
    Double,
    /// Asks for a piece of the snapshot that was offered.
    Read {
        snapshot: String,
        offset: u64,
    },
    UpgradeStatus,
    /// Asks the node with the newest log to carry out `zone upgrade`.
    Upgrade {
        without_absent: bool,
    },
    /// Asks for a promise to wait for the caller's store, whose log ends with `last`.
    Promise {
        last: Option<LogId>,
    },
    /// Asks for a snapshot of all that the node has applied. The caller has lost no state.
    Snapshot,
}

#[derive(Debug, Serialize, Deserialize)]
pub enum BootstrapResponse {
    Welcome,
    /// The caller does not belong to the zone, as far as this node knows.
    Stranger,
    /// A snapshot taken after the request.
    Offer(SnapshotMeta),
    /// A machine with the caller's key is active in the zone.
    Doubled,
    /// Another process has used the caller's incarnation number.
    Counted,
    /// This node does not lead a majority.
    NoLead {
        members: BTreeMap<NodeId, Peer>,
        /// False if it reaches too few nodes to elect a leader.
        has_majority: bool,
        /// The end of its log. A witness names none, because it cannot go on alone.
        last: Option<LogId>,
    },
    /// Only the last chunk of a snapshot is short.
    Piece(Base64Bytes),
    UpgradeStatus(UpgradeStatus),
    Upgrade(Result<(), UpgradeObstacle>),
    /// The caller should retry from the beginning.
    Later,
}

fn generation(state: &State) -> u32 {
    state.zone.as_ref().map_or(0, |zone| zone.generation)
}

impl Consensus {
    /// True if unknown nodes may ask. Without a roster they could prove nothing, and a leader knows all members.
    pub fn accepts_unauthenticated(&self) -> bool {
        self.0.storage.admission().has_roster() && !self.leads_majority()
    }

    pub(super) fn leads_majority(&self) -> bool {
        self.must_lead().is_ok() && self.0.contacts.has_majority(self.0.me, &self.members_now())
    }

    /// The request that introduces this node to one that refuses its key.
    pub fn introduction(&self) -> Option<BootstrapRequest> {
        Some(BootstrapRequest::Meet {
            roster: self.0.storage.admission().roster()?,
            generation: generation(&self.view()),
        })
    }

    /// The member that sent the request. A newcomer is none until this node's own log has it.
    pub fn bootstrap_member(&self, visitor: &BootstrapPeer) -> Option<NodeId> {
        visitor.member.filter(|id| self.admits(*id) && self.view().nodes.contains_key(id))
    }

    /// `time_ms` is the timestamp for a command.
    pub async fn answer_bootstrap(
        &self,
        visitor: BootstrapPeer,
        bootstrap_request: BootstrapRequest,
        time_ms: u64,
    ) -> BootstrapResponse {
        let member = self.bootstrap_member(&visitor);
        match (bootstrap_request, member) {
            (BootstrapRequest::Meet { roster, generation }, _) => self.meet(visitor.peer, &roster, generation),
            (_, None) => BootstrapResponse::Stranger,
            (BootstrapRequest::Double, Some(_)) => BootstrapResponse::Doubled,
            (BootstrapRequest::Start { incarnation }, Some(node)) => match self.view().nodes.get(&node) {
                Some(known) if known.incarnation >= incarnation => BootstrapResponse::Counted,
                _ => BootstrapResponse::Welcome,
            },
            // The election of an upgrade needs the state directory, so the caller handles those requests.
            (
                BootstrapRequest::UpgradeStatus | BootstrapRequest::Upgrade { .. } | BootstrapRequest::Promise { .. },
                Some(_),
            ) => BootstrapResponse::Later,
            (BootstrapRequest::Snapshot, Some(_)) if self.0.waits_at.is_some() => BootstrapResponse::Later,
            (BootstrapRequest::Snapshot, Some(_)) => self.offer_applied().await,
            (BootstrapRequest::Refetch { starts }, Some(node)) => self.offer_state(node, starts, time_ms).await,
            (BootstrapRequest::Read { snapshot, offset }, Some(_)) => {
                let piece = self.0.storage.snapshot_piece(snapshot, offset).await;
                piece.map_or(BootstrapResponse::Later, |piece| BootstrapResponse::Piece(Base64Bytes(piece)))
            }
        }
    }

    fn meet(&self, visitor: Peer, roster: &Roster, theirs: u32) -> BootstrapResponse {
        let state = self.view();
        // Nodes that were abandoned may have gone on as a zone of their own.
        if !self.accepts_unauthenticated() || theirs < generation(&state) {
            return BootstrapResponse::Stranger;
        }
        self.0
            .storage
            .admission()
            .meet(&state, self.0.me, visitor, roster)
            .map_or(BootstrapResponse::Stranger, |_| BootstrapResponse::Welcome)
    }
}
