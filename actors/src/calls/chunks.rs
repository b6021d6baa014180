//! A node that makes a backup asks the others where they have stored its new chunks. Each answers from its own chunk
//! index, with a location or `null` for each fingerprint.

use std::sync::Weak;
use std::time::Duration;

use zoneward_base::message::Text;
use zoneward_model::membership::secrets::keepers;
use zoneward_sectors::catalog::SectorTable;
use zoneward_sectors::dedup::index::{ChunkIndex, ChunkLocation};
use zoneward_sectors::ids::{Digest, NodeId};
use zoneward_transport::wire::CallRetry;
use zoneward_transport::{BoxFuture, CallRefusal, RpcHandler, kind};
use zoneward_zone::state::authority::StoredChunk;

use crate::handler::{alive, question};
use crate::node::RunningNode;

/// The backup waits this long for a node that has just gone offline.
const ASK: Duration = Duration::from_secs(2);

pub struct ChunksHandler(pub Weak<RunningNode>);

impl RpcHandler for ChunksHandler {
    fn handle(&self, from: NodeId, body: Vec<u8>) -> BoxFuture<'_, Result<Vec<u8>, CallRefusal>> {
        Box::pin(async move {
            let node = alive(&self.0)?;
            let asked: Vec<Digest> = question(&body, "the fingerprints")?;
            if !keepers(&node.cluster.view()).contains(&from) {
                return Err(CallRefusal::new(
                    CallRetry::Operator,
                    "only a node that holds the zone's data can look up chunks",
                ));
            }
            let answer = tokio::task::spawn_blocking(move || look_up(&node, &asked)).await;
            let answer = answer.map_err(|e| CallRefusal::new(CallRetry::Later, Text::of(&e)))?;
            answer.map_err(|e| CallRefusal::new(CallRetry::Later, Text::of(&e)))
        })
    }
}

fn look_up(node: &RunningNode, asked: &[Digest]) -> std::io::Result<Vec<u8>> {
    let parts = node.parts.as_ref().ok_or(std::io::ErrorKind::Unsupported)?;
    let state = node.cluster.view();
    // An answer about write-only content would confirm a guess at it.
    let is_shared = |id| state.sectors.get(&id).is_some_and(|sector| sector.is_sealed() && !sector.write_only);
    let table = SectorTable::default();
    let fingerprints = Vec::from_iter(asked.iter().map(|digest| digest.0));
    let places = ChunkIndex::peek(&parts.home.index(), &table, &is_shared, &fingerprints)?;
    let stored = |ChunkLocation { sector, offset, len }| Some(StoredChunk { sector: table.id(sector)?, offset, len });
    Ok(serde_json::to_vec(&Vec::from_iter(places.into_iter().map(|place| place.and_then(stored))))?)
}

/// The answers of those nodes that are linked with this one, and know the question.
pub(crate) fn ask(node: &RunningNode, nodes: &[NodeId], fingerprints: &[Digest]) -> Vec<Vec<Option<StoredChunk>>> {
    let Ok(body) = serde_json::to_vec(fingerprints) else { return Vec::new() };
    let linked = Vec::from_iter(nodes.iter().copied().filter(|id| node.cluster.endpoint().linked_at(*id).is_some()));
    let answers = node.cluster.ask_all(&linked, kind::CHUNKS, &body, ASK);
    answers.into_iter().filter_map(|(_, answer)| serde_json::from_slice(&answer.ok()?).ok()).collect()
}
