//! Nodes lose their stores and refetch them, while leaders fall and are cut off.
//!
//! - C6: the new store has every entry that any node had applied, and follows no leader from before those.
//! - C7: without a majority of the others, no node offers a state.
//! - X8: no node offers a state in the name of one that it hears.

use std::time::Duration;

use zoneward_base::ids::NodeId;
use zoneward_model::membership::roster::TrustAnchor;
use zoneward_model::records::State;

use super::eyes;
use super::net::{Cluster, n};
use super::world::World;
use crate::raft::{
    BootstrapPeer, BootstrapRequest, BootstrapResponse, Consensus, LogId, Peer, ResyncError, ResyncState, SnapshotMeta,
};
use crate::store::Store;
use crate::store::faulty_disk::Trial;

/// Rounds of questions in which a node must get its state from a zone without problems.
const ROUNDS: u32 = 30;

/// Knocks in a member's name.
pub(crate) async fn bootstrap_request(
    at: &Consensus,
    member: NodeId,
    bootstrap_request: BootstrapRequest,
) -> BootstrapResponse {
    at.answer_bootstrap(BootstrapPeer { peer: Peer::default(), member: Some(member) }, bootstrap_request, 1000).await
}

impl Cluster {
    /// Takes an offered state onto a new disk. Returns that, and the number of the node's last start.
    pub(crate) async fn resync(
        &self,
        me: NodeId,
        (from, meta): (&Consensus, &SnapshotMeta),
        (anchor, old): (&TrustAnchor, &State),
    ) -> Result<(Trial, u64), ResyncError> {
        let disk = Trial::default();
        let resync = ResyncState { me, anchor, old, settings: &self.settings(me) };
        let store = Store::open_on(disk.clone()).unwrap();
        let starts = resync.fill(store, meta, async |read| Some(bootstrap_request(from, me, read).await)).await?;
        // The power fails right after it.
        let image = disk.disk().cut_power(|n| self.net.roll(n));
        Ok((Trial::of(image), starts))
    }
}

impl World {
    pub async fn resync_round(&mut self) {
        let (net, id) = (self.net(), self.any_node());
        let early = self.cluster.node(id).view();
        self.checkpoint();
        self.watch(Duration::from_millis(3_000 + net.roll(15_000)), |_| false).await;
        if self.offer(id).await.is_some() {
            return eyes::broke("X8", format!("a copy of node {id} is offered the state while the node runs"));
        }
        let anchor = TrustAnchor::of(&self.cluster.node(id).view()).unwrap();
        let applied = self.cluster.running().iter().filter_map(|c| c.0.storage.ledger().head.applied).max();
        self.crash(id).await;
        if net.roll(2) == 0 {
            self.resync_without_majority(id).await;
        }
        if net.roll(3) == 0 {
            self.restart_leader().await;
        }
        let old = if net.roll(2) == 0 { early } else { Default::default() };
        for _ in 0..ROUNDS {
            if let Some((from, meta)) = self.offer(id).await {
                match self.cluster.resync(n(id), (&from, &meta), (&anchor, &old)).await {
                    Ok((disk, starts)) => return self.start_refetched(id, disk, starts, applied).await,
                    Err(ResyncError::Cut) => {}
                    Err(e) => {
                        return eyes::broke("C6", format!("node {id} is offered a state that it cannot take: {e}"));
                    }
                }
            }
            self.watch(Duration::from_secs(1), |_| false).await;
        }
        eyes::broke("L1", format!("node {id} gets no state: {}", self.why()));
    }

    /// Asks all other running nodes for the state.
    async fn offer(&self, id: u64) -> Option<(Consensus, SnapshotMeta)> {
        for node in self.cluster.running().into_iter().filter(|node| node.node() != n(id)) {
            if let BootstrapResponse::Offer(meta) =
                bootstrap_request(&node, n(id), BootstrapRequest::Refetch { starts: 0 }).await
            {
                return Some((node, meta));
            }
        }
        None
    }

    /// Cuts all nodes off from each other. The leader still believes for a moment that it has a majority.
    async fn resync_without_majority(&mut self, id: u64) {
        self.nodes.iter().for_each(|node| self.net().isolate(&[n(*node)]));
        if self.offer(id).await.is_some() {
            eyes::broke("C7", format!("node {id} is offered a state that no majority confirmed"));
        }
        self.net().heal();
        self.count("state asked for without a majority");
    }

    async fn start_refetched(&mut self, id: u64, disk: Trial, starts: u64, applied: Option<LogId>) {
        self.replace_disk(id, disk, starts);
        self.start(id).await;
        let Some(node) = self.net().get(n(id)) else { return };
        let (vote, last) = node.0.storage.last();
        if last < applied || vote.map(|vote| *vote.leader_id()) < applied.map(|id| id.leader_id) {
            eyes::broke("C6", format!("node {id} has {last:?} and the vote {vote:?}, and {applied:?} was applied"));
        }
        self.count("state refetched");
        if !self.watch(Duration::from_secs(60), |w| w.cluster.running().iter().all(Consensus::takes_part)).await {
            eyes::broke("L1", format!("node {id} takes no part with its new state: {}", self.why()));
        }
        // The next leader may need its vote.
        self.restart_leader().await;
    }
}
