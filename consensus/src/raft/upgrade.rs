//! Raft's side of an upgrade from below the previous feature level (`docs/dev/upgrades.md`).
//!
//! A node whose store is that old stays out of raft, so its log and its vote are frozen. And no node replays a log from
//! that time: this release would apply it by other rules than its peers did.

use openraft::EntryPayload;
use serde::{Deserialize, Serialize};
use zoneward_base::ids::NodeId;
use zoneward_base::message::Text;
use zoneward_model::records::migrate;

use super::bootstrap_rpc::BootstrapResponse;
use super::contacts::majority;
use super::node::Consensus;
use super::wire::{RaftRequest, RaftResponse};
use crate::raft_types::LogId;
use crate::store::{LogPosition, snapshot};

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum UpgradeStatus {
    /// `elected` is the node whose store this one has promised to wait for.
    Waiting { position: LogPosition, elected: Option<NodeId> },
    /// The node takes part in raft, and has applied this entry.
    Upgraded { applied: Option<LogId> },
}

/// Why `zone upgrade` changed nothing. Nodes are given by their names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UpgradeObstacle {
    /// These nodes are offline or run an earlier release. The others are a majority.
    Absent(Vec<String>),
    /// The upgrade is impossible without some of these nodes.
    Needed(Vec<String>),
    Failed(Text),
}

impl Consensus {
    /// The position of this node's old log, while it waits for `zone upgrade`.
    pub fn waits_at(&self) -> Option<LogPosition> {
        self.0.waits_at
    }

    pub fn last_applied(&self) -> Option<LogId> {
        self.0.raft.metrics().borrow().last_applied
    }

    pub fn is_majority(&self, is_counted: impl Fn(&NodeId) -> bool) -> bool {
        majority(&self.members_now(), is_counted)
    }

    /// Offers all that this node has applied to one that waits. That needs no leader.
    pub(super) async fn offer_applied(&self) -> BootstrapResponse {
        let Ok(_one) = self.0.offering.try_lock() else { return BootstrapResponse::Later };
        self.snapshot_from(self.view().revision).await.map_or(BootstrapResponse::Later, BootstrapResponse::Offer)
    }

    /// The refusal of a request that would make this node continue an old log.
    pub(super) fn refuse_old_history(&self, from: NodeId, request: &RaftRequest) -> Option<RaftResponse> {
        let view = self.view();
        if self.0.waits_at.is_some() {
            // The log of a reunited zone begins anew, so its position cannot be compared with this one's.
            if let RaftRequest::Compare(_, Some(reunion)) = request
                && view.zone.as_ref().is_some_and(|zone| reunion.overrules(zone))
            {
                self.0.contacts.yield_to_reunion();
            }
            return Some(RaftResponse::Failed(t!("it is waiting for `zoneward zone upgrade`")));
        }
        if view.zone.is_some() || !is_old_history(request) {
            return None;
        }
        tracing::info!(node = %from, "the leader's log is from an earlier release, so this node fetches a snapshot");
        self.doubt_store();
        Some(RaftResponse::Failed(t!("it needs a current snapshot")))
    }
}

/// True if a request carries the beginning of an old log or of an old snapshot.
fn is_old_history(request: &RaftRequest) -> bool {
    match request {
        RaftRequest::Append(rpc) | RaftRequest::Next(rpc) | RaftRequest::Rest(rpc) => rpc
            .entries
            .iter()
            .any(|entry| matches!(&entry.payload, EntryPayload::Normal(e) if migrate::begins_old_log(e))),
        RaftRequest::Chunk(chunk) => chunk.offset == 0 && snapshot::is_old(&chunk.data.0),
        _ => false,
    }
}
