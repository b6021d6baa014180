//! Daemons exchange their states. That needs no quorum. A witness neither makes nor gets the call.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use zoneward_actors::node::{NodeReport, RunningNode};
use zoneward_base::message::Text;
use zoneward_model::health::safety_rating::SILENT_MS;
use zoneward_model::membership::secrets::keepers;
use zoneward_sectors::ids::NodeId;
use zoneward_transport::wire::CallRetry;
use zoneward_transport::{BoxFuture, CallRefusal, RpcHandler, kind};
use zoneward_zone::util::log::chain;

use super::delivery_state::{DeliveryFile, DeliveryState, DeliveryStateError};

/// Time for another node to write its state and answer.
const WAIT: Duration = Duration::from_secs(10);

/// This node's notification work.
#[derive(Debug, Default)]
pub struct NotificationService {
    pub ready: AtomicBool,
    pub sending: AtomicBool,
}

/// Another node's notification work.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct AlertPeer {
    /// It has run for long enough to know the zone's health.
    pub ready: bool,
    pub sending: bool,
    /// Always true. Release 0.5.0 leaves no work to a node without it.
    pub chats: bool,
    /// It can send nightly reports. Release 0.5.0 cannot.
    #[serde(default)]
    pub reports: bool,
}

#[derive(Serialize, Deserialize)]
struct ExchangeAnswer {
    peer: AlertPeer,
    book: DeliveryState,
}

/// The state of a node that keeps the zone's data and secrets.
pub fn shelf(node: &RunningNode) -> Option<DeliveryFile> {
    let parts = node.parts.as_ref()?;
    if !keepers(&node.cluster.view()).contains(&node.id()) {
        return None;
    }
    Some(DeliveryFile::of_home(parts.home.dir()))
}

/// The nodes that answered the last round of reports.
pub fn heard(me: NodeId, reports: &BTreeMap<NodeId, NodeReport>) -> Vec<NodeId> {
    let now_ms = reports.get(&me).map_or(0, |own| own.at_ms);
    reports.values().filter(|r| now_ms.saturating_sub(r.at_ms) < SILENT_MS).map(|r| r.node).collect()
}

/// Exchanges states with these nodes. Returns those that took part.
pub fn with(node: &RunningNode, others: &[NodeId]) -> Result<BTreeMap<NodeId, AlertPeer>, DeliveryStateError> {
    let Some(shelf) = shelf(node) else { return Ok(BTreeMap::new()) };
    let keepers = keepers(&node.cluster.view());
    let others: Vec<_> = others.iter().copied().filter(|id| *id != node.id() && keepers.contains(id)).collect();
    let own = serde_json::to_vec(&shelf.read()?).unwrap_or_default();
    let answers = node.cluster.ask_all(&others, kind::NOTICES, &own, WAIT);
    shelf.edit(|book| {
        let take = |(id, answer): (NodeId, Result<Vec<u8>, _>)| {
            let answer: ExchangeAnswer = serde_json::from_slice(&answer.ok()?).ok()?;
            book.merge(answer.book);
            Some((id, answer.peer))
        };
        answers.into_iter().filter_map(take).collect()
    })
}

/// Answers the other nodes for as long as the service exists.
pub fn serve(node: &Arc<RunningNode>, desk: &Arc<NotificationService>) {
    node.cluster.services().serve(kind::NOTICES, Arc::new(DeliveryRecords(Arc::downgrade(node), Arc::downgrade(desk))));
}

struct DeliveryRecords(Weak<RunningNode>, Weak<NotificationService>);

impl RpcHandler for DeliveryRecords {
    fn handle(&self, from: NodeId, body: Vec<u8>) -> BoxFuture<'_, Result<Vec<u8>, CallRefusal>> {
        let later = |text: &Text| CallRefusal::new(CallRetry::Later, text);
        Box::pin(async move {
            let (node, desk) =
                self.0.upgrade().zip(self.1.upgrade()).ok_or_else(|| later(&t!("this node is shutting down")))?;
            let shelf = match shelf(&node) {
                Some(shelf) if keepers(&node.cluster.view()).contains(&from) => shelf,
                _ => return Err(later(&t!("only nodes that store the zone's data know its notification channels"))),
            };
            let theirs =
                serde_json::from_slice(&body).map_err(|_| later(&t!("the list of channels cannot be read")))?;
            // This comes before the state is read. So a node that is no longer sending shows what it sent.
            let ready = desk.ready.load(Ordering::SeqCst);
            let sending = desk.sending.load(Ordering::SeqCst);
            let peer = AlertPeer { ready, sending, chats: true, reports: true };
            let merge = |book: &mut DeliveryState| {
                book.merge(theirs);
                book.clone()
            };
            let merged = tokio::task::spawn_blocking(move || shelf.edit(merge)).await;
            let book = merged.map_err(|e| later(&Text::of(&e)))?.map_err(|e| later(&chain(&e)))?;
            serde_json::to_vec(&ExchangeAnswer { peer, book }).map_err(|e| later(&Text::of(&e)))
        })
    }
}
