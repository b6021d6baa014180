//! `zone upgrade` for a zone of several nodes whose stores are below the previous feature level.
//!
//! Such nodes stay out of raft, so their logs stand still. The command holds one election by raft's rules: the node
//! with the newest log collects promises from a majority of the voters. Its log then has every acknowledged command,
//! and no other node can win. It converts its store. Each waiting node fetches a snapshot from any node that is ahead
//! of it. Either way the node then starts again on its new store (`docs/dev/upgrades.md`).

use std::collections::BTreeMap;
use std::sync::Weak;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};
use zoneward_base::message::Text;
use zoneward_consensus::raft::{
    BootstrapRequest, BootstrapResponse, LogId, ResyncState, UpgradeObstacle, UpgradeStatus,
};
use zoneward_consensus::store::{LogPosition, Store};
use zoneward_model::membership::roster::TrustAnchor;
use zoneward_model::records::MemberState;
use zoneward_sectors::fsx;
use zoneward_sectors::ids::NodeId;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::{HomeFile, StateDir, files, io_at};
use zoneward_zone::util::log::{self, chain};

use super::bootstrap_rpc::bootstrap_request;
use super::{Cluster, ClusterParts, raft_settings};

/// The timeout for a request that needs no work.
const ANSWER_WAIT: Duration = Duration::from_secs(5);
/// The pause between two searches for a node that is upgraded.
const SEARCH_EVERY: Duration = Duration::from_secs(2);
/// The longest pause after a snapshot was offered and could not be used.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(600);

#[derive(Default)]
pub(super) struct Upgrade {
    /// Held while the store is converted or replaced.
    changing_store: tokio::sync::Mutex<()>,
    /// Held while the promise is read and written.
    promising: Mutex<()>,
    has_new_store: AtomicBool,
}

#[derive(Serialize, Deserialize)]
struct Promise {
    to: NodeId,
    /// The end of this node's log then. The promise is void if an earlier release has continued the log since.
    last: Option<LogId>,
}

impl Cluster {
    /// Has the zone's newest store converted. `Ok` also if that has happened before. This node may need a moment to
    /// catch up.
    pub fn upgrade(&self, without_absent: bool) -> Result<(), UpgradeObstacle> {
        self.block(self.parts.upgrade_zone(without_absent))
    }

    /// True if this node must start again, because its store was converted or replaced.
    pub fn has_new_store(&self) -> bool {
        self.parts.upgrade.has_new_store.load(Ordering::SeqCst)
    }
}

fn failed(e: impl Into<ZoneError>) -> UpgradeObstacle {
    UpgradeObstacle::Failed(chain(&e.into()))
}

impl ClusterParts {
    /// Handles a member's upgrade request. `None` for any other request.
    pub(super) async fn answer_upgrade(&self, from: NodeId, question: &BootstrapRequest) -> Option<BootstrapResponse> {
        let status = match question {
            BootstrapRequest::Upgrade { without_absent } => {
                return Some(BootstrapResponse::Upgrade(self.upgrade_zone(*without_absent).await));
            }
            BootstrapRequest::UpgradeStatus => self.upgrade_status(None),
            BootstrapRequest::Promise { last } => self.upgrade_status(Some((from, *last))),
            _ => return None,
        };
        Some(match status {
            Ok(status) => BootstrapResponse::UpgradeStatus(status),
            Err(e) => {
                warn!(error = %chain(&e), "this node cannot take part in the upgrade");
                BootstrapResponse::Later
            }
        })
    }

    /// This node's status. A `candidate` first gets its promise, if its log is at least as new and no other node has
    /// it.
    fn upgrade_status(&self, candidate: Option<(NodeId, Option<LogId>)>) -> Result<UpgradeStatus, ZoneError> {
        let Some(position) = self.consensus.waits_at() else {
            return Ok(UpgradeStatus::Upgraded { applied: self.consensus.last_applied() });
        };
        if self.upgrade.has_new_store.load(Ordering::SeqCst) {
            return Ok(UpgradeStatus::Upgraded { applied: None });
        }
        let _one = self.upgrade.promising.lock();
        let file = HomeFile::<Promise>::of(&files::UPGRADE_PROMISE, &self.home);
        let promise = file.load().map_err(|_| ZoneError::State { what: "this node's commitment to the upgrade" })?;
        let mut elected = promise.filter(|promise| promise.last == position.last).map(|promise| promise.to);
        if let Some((to, last)) = candidate
            && elected.is_none()
            && last >= position.last
        {
            file.store(&Promise { to, last: position.last })?;
            elected = Some(to);
        }
        Ok(UpgradeStatus::Waiting { position, elected })
    }

    /// The statuses of the other members that respond to this request.
    async fn ask_for_statuses(&self, question: &BootstrapRequest) -> BTreeMap<NodeId, UpgradeStatus> {
        let mut asked = JoinSet::new();
        for id in self.consensus.known().into_keys().filter(|id| *id != self.me) {
            let endpoint = self.endpoint.clone();
            let question = question.clone();
            asked.spawn(async move { (id, timeout(ANSWER_WAIT, bootstrap_request(&endpoint, id, &question)).await) });
        }
        let mut statuses = BTreeMap::new();
        for (id, answer) in asked.join_all().await {
            if let Ok(Ok(BootstrapResponse::UpgradeStatus(status))) = answer {
                statuses.insert(id, status);
            }
        }
        statuses
    }

    /// The names of the members that are not marked faulty and are not counted.
    fn missing(&self, is_counted: impl Fn(&NodeId) -> bool) -> Vec<String> {
        let view = self.consensus.view();
        let is_faulty = |id: &NodeId| view.nodes.get(id).is_some_and(|node| node.standing == MemberState::Faulty);
        let missing = self.consensus.known().into_keys().filter(|id| !is_counted(id) && !is_faulty(id));
        let mut names = Vec::from_iter(missing.map(|id| view.label(id)));
        names.sort();
        names
    }

    async fn upgrade_zone(&self, without_absent: bool) -> Result<(), UpgradeObstacle> {
        let Some(own) = self.consensus.waits_at() else { return Ok(()) };
        // This also ends a request that two nodes pass to each other.
        let Ok(_one) = timeout(ANSWER_WAIT, self.upgrade.changing_store.lock()).await else {
            return Err(UpgradeObstacle::Failed(t!("another upgrade is in progress")));
        };
        let mut statuses = self.ask_for_statuses(&BootstrapRequest::UpgradeStatus).await;
        statuses.insert(self.me, self.upgrade_status(None).map_err(failed)?);
        let Some(candidate) = candidate(&statuses) else { return Ok(()) };
        if candidate != self.me {
            // Its log has the newest members, so it decides who is missing.
            return match bootstrap_request(&self.endpoint, candidate, &BootstrapRequest::Upgrade { without_absent })
                .await
            {
                Ok(BootstrapResponse::Upgrade(outcome)) => outcome,
                _ => Err(UpgradeObstacle::Needed(vec![self.consensus.view().label(candidate)])),
            };
        }
        let absent = self.missing(|id| statuses.contains_key(id));
        if !self.consensus.is_majority(|id| statuses.contains_key(id)) {
            return Err(UpgradeObstacle::Needed(absent));
        }
        if !absent.is_empty() && !without_absent {
            return Err(UpgradeObstacle::Absent(absent));
        }
        let term = self.collect_promises(own).await?;
        let path = files::STATE.path(&self.home);
        fsx::point("upgrade:elected");
        let converted = tokio::task::spawn_blocking(move || Store::open(&path)?.migrate(term)).await;
        converted.map_err(|e| UpgradeObstacle::Failed(Text::of(&e)))?.map_err(failed)?;
        fsx::point("upgrade:converted");
        self.upgrade.has_new_store.store(true, Ordering::SeqCst);
        Ok(())
    }

    /// Wins the election. Returns the highest term of the nodes that promised.
    async fn collect_promises(&self, own: LogPosition) -> Result<u64, UpgradeObstacle> {
        let own_status = self.upgrade_status(Some((self.me, own.last))).map_err(failed)?;
        let mut statuses = self.ask_for_statuses(&BootstrapRequest::Promise { last: own.last }).await;
        statuses.insert(self.me, own_status);
        let mut terms = BTreeMap::new();
        for (id, status) in statuses {
            if let UpgradeStatus::Waiting { position, elected } = status
                && elected == Some(self.me)
            {
                terms.insert(id, position.vote.map_or(0, |vote| vote.leader_id().term));
            }
        }
        if !self.consensus.is_majority(|id| terms.contains_key(id)) {
            return Err(UpgradeObstacle::Needed(self.missing(|id| terms.contains_key(id))));
        }
        Ok(terms.into_values().max().unwrap_or(0))
    }

    /// Replaces this node's store with a snapshot of a node that is ahead. False if there is none yet.
    async fn catch_up(&self, own: LogPosition) -> Result<bool, ZoneError> {
        let mut ahead = Vec::new();
        for (id, status) in self.ask_for_statuses(&BootstrapRequest::UpgradeStatus).await {
            if let UpgradeStatus::Upgraded { applied } = status
                && applied >= own.last
            {
                ahead.push((applied, id));
            }
        }
        let Some((_, from)) = ahead.into_iter().max() else { return Ok(false) };
        let Ok(BootstrapResponse::Offer(meta)) =
            bootstrap_request(&self.endpoint, from, &BootstrapRequest::Snapshot).await
        else {
            return Ok(false);
        };
        let _one = self.upgrade.changing_store.lock().await;
        if self.upgrade.has_new_store.load(Ordering::SeqCst) {
            return Ok(true);
        }
        let home = StateDir::guest(&self.home);
        let old = self.consensus.view();
        let anchor = TrustAnchor::of(&old).ok_or(ZoneError::Unfinished)?;
        let settings = raft_settings(home.snapshots(), self.home.clone());
        let new = home.unfinished_state();
        fsx::remove_file(&new).map_err(io_at("remove", &new))?;
        let resync = ResyncState { me: self.me, anchor: &anchor, old: &old, settings: &settings };
        let endpoint = self.endpoint.clone();
        let read = move |piece: BootstrapRequest| {
            let endpoint = endpoint.clone();
            async move { bootstrap_request(&endpoint, from, &piece).await.ok() }
        };
        let filled = resync.catch_up(Store::create(&new)?, &meta, own, read).await;
        filled.map_err(|e| ZoneError::Sector(t!("{}: {}", old.label(from), chain(&e))))?;
        fsx::point("upgrade:fetched");
        fsx::rename(&new, &home.state()).map_err(io_at("finish", &home.state()))?;
        self.upgrade.has_new_store.store(true, Ordering::SeqCst);
        fsx::sync_dir(&self.home).map_err(io_at("finish", &home.state()))?;
        info!(node = old.label(from), "fetched the upgraded state");
        Ok(true)
    }
}

/// The node whose store is to be converted: the one that has a promise already, or else the one with the newest log.
/// `None` if a node is upgraded, so that the others only have to follow.
fn candidate(statuses: &BTreeMap<NodeId, UpgradeStatus>) -> Option<NodeId> {
    let mut promised = None;
    let mut newest = None;
    for (id, status) in statuses {
        let UpgradeStatus::Waiting { position, elected } = status else { return None };
        promised = promised.max(*elected);
        newest = newest.max(Some((position.last, *id)));
    }
    promised.or(newest.map(|(_, id)| id))
}

/// While this node waits, searches for one that is upgraded, and fetches its state.
pub(super) async fn follow(parts: Weak<ClusterParts>) {
    let mut pause = SEARCH_EVERY;
    while let Some(p) = parts.upgrade() {
        let Some(own) = p.consensus.waits_at() else {
            let promise = HomeFile::<Promise>::of(&files::UPGRADE_PROMISE, &p.home);
            if promise.path().exists() {
                log::dropped("remove the commitment to the upgrade", promise.remove());
            }
            return;
        };
        match p.catch_up(own).await {
            Ok(true) => return,
            Ok(false) => pause = SEARCH_EVERY,
            Err(e) => {
                warn!(error = %chain(&e), "the upgraded state could not be fetched");
                pause = RETRY_PAUSE_MAX.min(pause * 2);
            }
        }
        drop(p);
        sleep(pause).await;
    }
}
