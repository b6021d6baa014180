//! Links exist only between members that know each other's key and latest start. A node that missed a join, or that
//! runs on an old copy of its disk, cannot link at all. *Bootstrap requests* are the only calls that need no link.
//!
//! This file passes them to the consensus, and sends its own when its dials are refused. It also keeps `known.json` and
//! the fork marker up to date. A node that learns that its store is stale must stop, and refetch the state at its next
//! start.

use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, timeout};
use tracing::{debug, error, info};
use zoneward_base::message::Text;
use zoneward_consensus::raft::{BootstrapPeer, BootstrapRequest, BootstrapResponse, Peer};
use zoneward_sectors::ids::NodeId;
use zoneward_transport::{BootstrapHandler, BoxFuture, CallError, CallRefusal, CallRetry, Endpoint};
use zoneward_zone::home::{StateDirError, files, io_at};
use zoneward_zone::util::log;

use super::{Cluster, ClusterParts, LOOK_MS, nap, peers};
use crate::cluster::known_zone::KnownZone;
use crate::cluster::resync;
use crate::handler::{alive, question};

/// The interval of bootstrap requests to a node that refuses this one's key.
const POLL_EVERY: Duration = Duration::from_secs(2);
/// The pause between two checks whether `known.json` is still right.
const KEEP_EVERY: Duration = Duration::from_millis(500);

/// A second machine counts as running for this long after its last bootstrap request.
const DOUBLED_FOR: Duration = resync::DOUBLED_EVERY.saturating_mul(3);

pub(super) struct BootstrapService(pub Weak<ClusterParts>);

impl BootstrapHandler for BootstrapService {
    fn accepts_unauthenticated(&self) -> bool {
        self.0.upgrade().is_some_and(|p| p.consensus.accepts_unauthenticated())
    }

    fn answer(
        &self,
        visitor: zoneward_transport::BootstrapPeer,
        body: Vec<u8>,
    ) -> BoxFuture<'_, Result<Vec<u8>, CallRefusal>> {
        Box::pin(async move {
            let p = alive(&self.0)?;
            let bootstrap_request = question::<BootstrapRequest>(&body, "the bootstrap request")?;
            let peer = Peer { address: visitor.from.to_string(), public_key: STANDARD.encode(visitor.key) };
            let polling = BootstrapPeer { peer, member: visitor.member };
            let answer = if let Some(member) = p.consensus.bootstrap_member(&polling)
                && let Some(answer) = p.answer_upgrade(member, &bootstrap_request).await
            {
                answer
            } else {
                p.consensus.answer_bootstrap(polling, bootstrap_request, p.stamp()).await
            };
            match (&answer, visitor.member) {
                (BootstrapResponse::Welcome, None) => {
                    info!(at = %visitor.from, "a node that joined meanwhile is let in")
                }
                (BootstrapResponse::Offer(_), Some(id)) => {
                    info!(node = p.consensus.view().label(id), "a node refetches the state")
                }
                (BootstrapResponse::Doubled, Some(id)) if p.doubled.lock().insert(id, Instant::now()).is_none() => {
                    error!(node = p.consensus.view().label(id), at = %visitor.from, "a second machine runs as this node");
                }
                _ => {}
            }
            serde_json::to_vec(&answer).map_err(|e| CallRefusal::new(CallRetry::Never, Text::of(&e)))
        })
    }
}

/// Sends a bootstrap request. A response that this release cannot parse means that it should retry.
pub(crate) async fn bootstrap_request(
    endpoint: &Endpoint,
    node: NodeId,
    bootstrap_request: &BootstrapRequest,
) -> Result<BootstrapResponse, CallError> {
    let answer = endpoint.bootstrap_request(node, &serde_json::to_vec(bootstrap_request).unwrap_or_default()).await?;
    Ok(serde_json::from_slice(&answer).unwrap_or(BootstrapResponse::Later))
}

/// Handles members that refuse this node, until it stops. One that does not know its key is sent the roster. One that
/// has seen a later start proves that this store is an old copy.
pub(super) async fn watch_refusals(parts: Weak<ClusterParts>) {
    let mut polls: BTreeMap<NodeId, (Instant, JoinHandle<()>)> = BTreeMap::new();
    while let Some(p) = parts.upgrade() {
        polls.retain(|_, (begun, task)| !task.is_finished() || begun.elapsed() < POLL_EVERY);
        for id in p.consensus.known().into_keys().filter(|id| *id != p.me) {
            let Some(failure) = p.endpoint.hints(id).failure else { continue };
            if failure.start_refused() {
                p.consensus.doubt_store();
            } else if failure.key_refused()
                && !polls.contains_key(&id)
                && let Some(introduction) = p.consensus.introduction()
            {
                let endpoint = p.endpoint.clone();
                let task = tokio::spawn(async move {
                    let answer = bootstrap_request(&endpoint, id, &introduction).await;
                    debug!(node = %id, ?answer, "knocked");
                });
                polls.insert(id, (Instant::now(), task));
            }
        }
        nap(p, Duration::from_millis(LOOK_MS)).await;
    }
}

/// Keeps `known.json` and the fork marker current, until the node stops.
pub(super) async fn keep_known(parts: Weak<ClusterParts>) {
    while let Some(p) = parts.upgrade() {
        let doze = p.consensus.doze();
        if let Ok(written) = tokio::task::spawn_blocking(move || p.write_known()).await {
            log::dropped("record the zone's nodes", written);
        }
        doze.nap(KEEP_EVERY).await;
    }
}

impl ClusterParts {
    /// Asks the others whether this start's number is new, unless one has said so. A clone of a running node may have
    /// the same number as its original, and links cannot tell the two apart. False if this node abandons its store.
    pub(super) async fn check_start(&self) -> bool {
        let mut unchecked = self.unchecked_start.lock().await;
        if let Some(incarnation) = *unchecked {
            let mut asked = JoinSet::new();
            for id in self.consensus.known().into_keys().filter(|id| *id != self.me) {
                let endpoint = self.endpoint.clone();
                asked.spawn(async move {
                    timeout(POLL_EVERY, bootstrap_request(&endpoint, id, &BootstrapRequest::Start { incarnation }))
                        .await
                });
            }
            while let Some(answer) = asked.join_next().await {
                match answer {
                    Ok(Ok(Ok(BootstrapResponse::Counted))) => self.consensus.doubt_store(),
                    Ok(Ok(Ok(BootstrapResponse::Welcome))) => {}
                    _ => continue,
                }
                *unchecked = None;
                break;
            }
        }
        !self.consensus.has_forgotten()
    }

    fn write_known(&self) -> Result<(), StateDirError> {
        let mut written = self.known.lock();
        let view = self.consensus.view();
        let mut members = peers::with_keys(self.consensus.known(), &view);
        // A state that is abandoned may have old addresses.
        if self.consensus.has_forgotten() {
            for (id, peer) in &mut members {
                let hints = self.endpoint.hints(*id);
                if hints.names.is_empty()
                    && let Some(address) = hints.addresses.first()
                {
                    peer.address = address.to_string();
                }
            }
        }
        if let Some(known) = KnownZone::of(&view, self.me, members)
            && written.as_ref() != Some(&known)
        {
            KnownZone::file(&self.home).store(&known)?;
            *written = Some(known);
        }
        let mark = files::FORKED.path(&self.home);
        match (self.consensus.is_forked(), mark.exists()) {
            (true, false) => files::FORKED.write(&self.home, b""),
            (false, true) => zoneward_sectors::fsx::remove_file(&mark).map_err(io_at("remove", &mark)),
            _ => Ok(()),
        }
    }
}

impl Cluster {
    /// The members whose second machine recently contacted this node.
    pub(crate) fn doubled(&self) -> Vec<NodeId> {
        let mut doubled = self.parts.doubled.lock();
        doubled.retain(|_, at| at.elapsed() < DOUBLED_FOR);
        doubled.keys().copied().collect()
    }

    /// True if this node may announce its start. Nobody is asked afterwards, because the zone will know the number.
    pub(crate) fn may_announce_start(&self) -> bool {
        self.block(async {
            let is_new = self.parts.check_start().await;
            *self.parts.unchecked_start.lock().await = None;
            is_new
        })
    }

    /// Records that the zone knows a later start of this node than this one. True if the node will refetch its state.
    pub(crate) fn doubt_store(&self) -> bool {
        self.parts.consensus.doubt_store();
        self.parts.consensus.has_forgotten()
    }

    /// True if this node's store was rolled back. That is then noted in the state directory, and the node must stop:
    /// its next start refetches the state.
    pub fn gives_up_store(&self) -> Result<bool, StateDirError> {
        if !self.parts.consensus.has_forgotten() {
            return Ok(false);
        }
        self.parts.write_known()?;
        if self.parts.consensus.yields() {
            zoneward_backup::heads::offline_import::put_aside(&self.parts.home, &self.view())?;
        }
        resync::begin(&self.parts.home)?;
        Ok(true)
    }
}
