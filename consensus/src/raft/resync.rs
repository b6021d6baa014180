//! A node that may have lost a vote or an entry gets a new store from the leader.
//!
//! The node takes no part in raft meanwhile. The leader first commits an entry, so a majority of the *others* has
//! confirmed that it leads, and that its log has everything that counts. A snapshot from after that entry covers all
//! that the node promised. The membership never changes.

use std::fs::File;
use std::io::Write;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use zoneward_base::ids::NodeId;
use zoneward_base::message::messages;
use zoneward_model::commands::{Command, CommandEntry};
use zoneward_model::limits::{CHUNK_LEN_MAX, CHUNK_WAIT_MS, OTHER_START_MS, SNAPSHOT_LEN_MAX, STARTS_SKIPPED};
use zoneward_model::membership::roster::{Forgery, TrustAnchor};
use zoneward_model::planted::{Bug, planted};
use zoneward_model::records::{MemberState, State};

use super::bootstrap_rpc::{BootstrapRequest, BootstrapResponse};
use super::network::ask;
use super::node::{Consensus, RaftSettings};
use super::wire::{RaftRequest, RaftResponse};
use crate::raft_types::{SnapshotMeta, Vote};
use crate::store::snapshot::Snapshots;
use crate::store::{LogPosition, Store, StoreError};

/// How often a leader checks whether its snapshot is ready.
const LOOK: Duration = Duration::from_millis(100);

impl Consensus {
    /// Records that this node's store is older than it was. The node then answers no other one, and stands for no
    /// election. The only voter goes on, because nobody could give it a state.
    pub fn doubt_store(&self) {
        if !self.members_now().voter_ids().eq([self.0.me]) {
            self.0.contacts.forgot();
        }
    }

    /// True if this node has to stop, and to refetch its state.
    pub fn has_forgotten(&self) -> bool {
        self.0.contacts.has_forgotten()
    }

    pub(super) async fn offer_state(&self, node: NodeId, starts: u64, time_ms: u64) -> BootstrapResponse {
        if (node == self.0.me || self.runs(node).await) && !planted(Bug::CloneRefetches) {
            return BootstrapResponse::Doubled;
        }
        if planted(Bug::RefetchUnconfirmed) {
            return self
                .snapshot_from(self.view().revision)
                .await
                .map_or(BootstrapResponse::Later, BootstrapResponse::Offer);
        }
        if !self.leads_majority() {
            return self.no_lead().await;
        }
        let Ok(_one) = self.0.offering.try_lock() else { return BootstrapResponse::Later };
        let Some(revision) = self.end_starts(node, starts, time_ms).await else { return BootstrapResponse::Later };
        self.snapshot_from(revision).await.map_or(BootstrapResponse::Later, BootstrapResponse::Offer)
    }

    /// True if a machine answers in this node's name. The one that refetches serves no link.
    async fn runs(&self, node: NodeId) -> bool {
        let Some(peer) = self.known().remove(&node) else { return false };
        let asked = ask(self.0.peers.as_ref(), node, &peer, &RaftRequest::Hear);
        matches!(timeout(Duration::from_millis(OTHER_START_MS), asked).await, Ok(Ok(RaftResponse::Heard(_))))
    }

    async fn no_lead(&self) -> BootstrapResponse {
        let has_majority = self.takes_part() || self.roll_call().await.is_ok();
        let has_data = self.view().nodes.get(&self.0.me).is_some_and(|me| me.standing != MemberState::Witness);
        let members = self.known();
        let last = if has_data { self.0.storage.last().1 } else { None };
        BootstrapResponse::NoLead { members, has_majority, last }
    }

    /// Commits a new incarnation of the node. The work of earlier ones is released, and they get no new link.
    async fn end_starts(&self, node: NodeId, starts: u64, time_ms: u64) -> Option<u64> {
        let record = self.view().nodes.get(&node)?.clone();
        let incarnation = record.incarnation.max(starts).checked_add(STARTS_SKIPPED)?;
        let entry =
            CommandEntry::new(time_ms, node, &Command::StartNode { incarnation, version: record.version }).ok()?;
        let reply = self.propose_entry(entry).await.ok()?;
        reply.refused.is_none().then_some(reply.revision)
    }

    /// Makes a snapshot that has this revision.
    pub(super) async fn snapshot_from(&self, revision: u64) -> Option<SnapshotMeta> {
        let made = async {
            loop {
                let meta = self.0.storage.snapshot().await;
                if meta.as_ref().and_then(|meta| meta.last_log_id).is_some_and(|id| id.index >= revision) {
                    return meta;
                }
                // This does nothing while a snapshot is being made.
                self.0.raft.trigger().snapshot().await.ok()?;
                sleep(LOOK).await;
            }
        };
        timeout(Duration::from_millis(CHUNK_WAIT_MS), made).await.ok()?
    }
}

/// Why an offered state was not taken.
#[messages]
#[derive(Debug, thiserror::Error)]
pub enum ResyncError {
    #[error("the received state is incomplete")]
    Cut,
    #[error("the offered state was rejected because {0}")]
    Forged(Forgery),
    #[error(transparent)]
    Store(StoreError),
}

impl From<StoreError> for ResyncError {
    fn from(e: StoreError) -> Self {
        match e {
            StoreError::Forged { why, .. } => Self::Forged(why),
            e => Self::Store(e),
        }
    }
}

/// All that a node without a usable store still knows.
#[derive(Debug)]
pub struct ResyncState<'a> {
    pub me: NodeId,
    pub anchor: &'a TrustAnchor,
    /// The state of the old store. It is empty if that does not open.
    pub old: &'a State,
    pub settings: &'a RaftSettings,
}

impl ResyncState<'_> {
    /// Reads an offered snapshot into an empty store, and checks it. After an error the store must be thrown away.
    /// Otherwise it is durable, and this returns the number of the node's last start.
    pub async fn fill(
        &self,
        store: Store,
        meta: &SnapshotMeta,
        bootstrap_request: impl AsyncFn(BootstrapRequest) -> Option<BootstrapResponse>,
    ) -> Result<u64, ResyncError> {
        // A node never leads by another one's word.
        let last = meta.last_log_id.filter(|id| id.leader_id.node_id != self.me).ok_or(ResyncError::Cut)?;
        // No earlier leader can commit any more, and this node must not help one.
        let vote = Vote::new_committed(last.leader_id.term, last.leader_id.node_id);
        self.install(store, meta, vote, bootstrap_request).await
    }

    /// Like [`Self::fill`], for a node that waits for an upgrade at `own`. It keeps its vote, and a snapshot that is at
    /// least as new as its log has every committed entry of that. So the snapshot need not come from a leader.
    pub async fn catch_up(
        &self,
        store: Store,
        meta: &SnapshotMeta,
        own: LogPosition,
        bootstrap_request: impl AsyncFn(BootstrapRequest) -> Option<BootstrapResponse>,
    ) -> Result<u64, ResyncError> {
        let last = meta.last_log_id.filter(|id| Some(*id) >= own.last).ok_or(ResyncError::Forged(Forgery::Behind))?;
        let voted_for = own.vote.map_or(last.leader_id, |vote| last.leader_id.max(*vote.leader_id()));
        self.install(store, meta, Vote::new(voted_for.term, voted_for.node_id), bootstrap_request).await
    }

    async fn install(
        &self,
        mut store: Store,
        meta: &SnapshotMeta,
        vote: Vote,
        bootstrap_request: impl AsyncFn(BootstrapRequest) -> Option<BootstrapResponse>,
    ) -> Result<u64, ResyncError> {
        let last = meta.last_log_id.ok_or(ResyncError::Cut)?;
        if last.index < self.old.revision {
            return Err(ResyncError::Forged(Forgery::Behind));
        }
        let snapshots = Snapshots::open(&self.settings.snapshots, None)?;
        let file = self.download(snapshots.incoming(0)?, meta, bootstrap_request).await?;
        let ledger = &mut store.ledger;
        ledger.claim(self.me)?;
        ledger.save_vote(vote)?;
        let credit_max_ms = self.settings.clock.as_ref().and_then(|clock| clock.credit_max_ms());
        let state = snapshots.install(ledger, meta, file, self.old, credit_max_ms)?;
        self.anchor.admits(&state).map_err(ResyncError::Forged)?;
        ledger.purge(last)?;
        state.nodes.get(&self.me).map(|me| me.incarnation).ok_or(ResyncError::Forged(Forgery::Behind))
    }

    async fn download(
        &self,
        mut file: File,
        meta: &SnapshotMeta,
        bootstrap_request: impl AsyncFn(BootstrapRequest) -> Option<BootstrapResponse>,
    ) -> Result<File, ResyncError> {
        let failed = |source| StoreError::Snapshot { what: "written", path: self.settings.snapshots.clone(), source };
        let mut offset = 0;
        while offset <= SNAPSHOT_LEN_MAX {
            let read = BootstrapRequest::Read { snapshot: meta.snapshot_id.clone(), offset };
            let Some(BootstrapResponse::Piece(piece)) = bootstrap_request(read).await else { break };
            file.write_all(&piece.0).map_err(failed)?;
            // Only the last chunk is short, so their number is bounded too.
            if (piece.0.len() as u64) < CHUNK_LEN_MAX {
                return Ok(file);
            }
            offset += piece.0.len() as u64;
        }
        Err(ResyncError::Cut)
    }
}
