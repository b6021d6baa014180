//! Some settings live only in a node's state directory, and would be lost with it. Each node keeps a record of them,
//! and the nodes exchange these records whenever the digests in their reports differ.
//!
//! This file also detects settings that no target has yet. The publisher saves them after a short wait, so that several
//! changes share one upload.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use zoneward_backup::heads::settings::{self, UnsavedSettings};
use zoneward_base::message::Text;
use zoneward_model::membership::secrets::keepers;
use zoneward_restore::recover::pending_items;
use zoneward_sectors::ids::{Digest, NodeId};
use zoneward_sources::ReadingDevice;
use zoneward_transport::wire::CallRetry;
use zoneward_transport::{BoxFuture, CallRefusal, RpcHandler, kind};
use zoneward_zone::device_records::DeviceRecords;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::storage::copy_reader::Targets;
use zoneward_zone::util::log::chain;

use crate::handler::{alive, question};
use crate::node::RunningNode;

const ASK: Duration = Duration::from_secs(2);
/// Changes wait for this fraction of a day, so that they share one upload: 2.5 minutes.
const WAITS_A_DAY: u32 = 576;

/// A node's memory of records and settings.
#[derive(Debug, Default)]
pub(crate) struct RecordsBoard(Mutex<Known>);

#[derive(Debug, Default)]
struct Known {
    digest: Option<Digest>,
    /// This node's digest and the other's, when they last exchanged their records.
    exchanged: BTreeMap<NodeId, (Digest, Digest)>,
    looked: Option<Instant>,
    unsaved_since: Option<Instant>,
    /// The settings that this node saved last. They are not saved twice, or two nodes that see them differently would
    /// alternate forever.
    saved: Option<UnsavedSettings>,
}

impl RecordsBoard {
    pub fn digest(&self) -> Option<Digest> {
        self.0.lock().digest
    }

    pub fn is_save_due(&self, day: Duration) -> bool {
        self.0.lock().unsaved_since.is_some_and(|since| since.elapsed() >= day / WAITS_A_DAY)
    }

    /// After a failure, the wait restarts.
    pub fn tried_to_save(&self, saved: Option<UnsavedSettings>) {
        let mut known = self.0.lock();
        known.unsaved_since = None;
        if saved.is_some() {
            known.saved = saved;
        }
    }
}

pub struct RecordsHandler(pub Weak<RunningNode>);

impl RpcHandler for RecordsHandler {
    fn handle(&self, from: NodeId, body: Vec<u8>) -> BoxFuture<'_, Result<Vec<u8>, CallRefusal>> {
        Box::pin(async move {
            let node = alive(&self.0)?;
            let theirs = question(&body, "the node records")?;
            if !keepers(&node.cluster.view()).contains(&from) {
                return Err(CallRefusal::new(
                    CallRetry::Operator,
                    "only a node that holds the zone's data may request this",
                ));
            }
            let merged = tokio::task::spawn_blocking(move || take_in(&node, theirs)).await;
            let merged = merged.map_err(|e| CallRefusal::new(CallRetry::Later, Text::of(&e)))?;
            merged.map(|all| all.to_json()).map_err(|e| CallRefusal::new(CallRetry::Later, chain(&e)))
        })
    }
}

fn take_in(node: &RunningNode, theirs: DeviceRecords) -> Result<DeviceRecords, ZoneError> {
    let parts = node.parts.as_ref().ok_or(ZoneError::Witness)?;
    let merged = DeviceRecords::edit(parts.home.dir(), |all| {
        all.merge(theirs, parts.owner().sign_public());
        all.clone()
    })?;
    node.records.0.lock().digest = Some(merged.digest());
    Ok(merged)
}

/// Exchanges records with each node whose reported digest differs from this node's.
pub fn exchange(node: &RunningNode) -> Result<(), ZoneError> {
    let Some(parts) = &node.parts else { return Ok(()) };
    let own = DeviceRecords::read(parts.home.dir());
    let digest = own.digest();
    node.records.0.lock().digest = Some(digest);
    let mut due = node.records_of_others();
    due.retain(|id, theirs| *theirs != digest && node.records.0.lock().exchanged.get(id) != Some(&(digest, *theirs)));
    if due.is_empty() {
        return Ok(());
    }
    let others = Vec::from_iter(due.keys().copied());
    for (id, answer) in node.cluster.ask_all(&others, kind::DEVICE_RECORDS, &own.to_json(), ASK) {
        // One that does not respond is retried while it counts as reachable.
        let Ok(answer) = answer else { continue };
        take_in(node, serde_json::from_slice(&answer).unwrap_or_default())?;
        if let Some(theirs) = due.get(&id) {
            node.records.0.lock().exchanged.insert(id, (digest, *theirs));
        }
    }
    Ok(())
}

pub(crate) fn is_look_due(node: &RunningNode) -> bool {
    node.records.0.lock().looked.is_none_or(|at| at.elapsed() > node.poll_every())
}

/// Brings this node's record up to date, and compares all settings with those on the targets.
pub(crate) fn look(node: &Arc<RunningNode>) -> Result<(), ZoneError> {
    node.records.0.lock().looked = Some(Instant::now());
    let Some(parts) = &node.parts else { return Ok(()) };
    let zone = parts.handle(node.clone(), None, Targets::new())?;
    let noted = settings::note_own(&zone).and_then(|()| pending_items::note_returns(ReadingDevice::of(&zone)));
    let unsaved = settings::unsaved(&zone);
    let mut known = node.records.0.lock();
    let is_news = unsaved.is_some() && unsaved != known.saved;
    if is_news {
        known.unsaved_since.get_or_insert_with(Instant::now);
    } else {
        known.unsaved_since = None;
    }
    noted
}
