//! A recovery trusts the head that it finds on a target, so one stolen node must not be able to forge one. The node
//! that publishes a head therefore asks the other voters to sign it too.
//!
//! The request names a head only by its number and hash. Each voter signs the text in its own state, and only if all of
//! it agrees with that state.

use std::collections::BTreeSet;
use std::sync::Weak;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use zoneward_backup::heads::headchain::{HeadCopy, HeadPayload};
use zoneward_model::membership::secrets::keepers;
use zoneward_model::records::heads::{assent, is_majority};
use zoneward_model::records::{Head, State};
use zoneward_sectors::crypto::Signer as _;
use zoneward_sectors::ids::{Digest, NodeId};
use zoneward_transport::wire::CallRetry;
use zoneward_transport::{BoxFuture, CallError, CallRefusal, RpcHandler, kind};
use zoneward_zone::Authority as _;

use crate::handler::{alive, question};
use crate::node::RunningNode;

/// How long another node may take to sign, and how long nodes that have not received the head yet are retried.
const ASK: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct SignRequest {
    n: u64,
    payload_hash: Digest,
}

/// Signs the zone's newest head for nodes that keep its data.
pub struct SignHandler(pub Weak<RunningNode>);

impl RpcHandler for SignHandler {
    fn handle(&self, from: NodeId, body: Vec<u8>) -> BoxFuture<'_, Result<Vec<u8>, CallRefusal>> {
        Box::pin(async move {
            let node = alive(&self.0)?;
            let which = question::<SignRequest>(&body, "the signature request")?;
            let state = node.cluster.view();
            if !keepers(&state).contains(&from) {
                return Err(CallRefusal::new(
                    CallRetry::Operator,
                    "only a node that holds the zone's data can publish head records",
                ));
            }
            let head = state.head.as_ref().filter(|h| (h.n, h.payload_hash) == (which.n, which.payload_hash));
            let head =
                head.ok_or_else(|| CallRefusal::new(CallRetry::Later, "this node does not know that head record"))?;
            let voters = node.cluster.electorate().0;
            if !is_true(&state, head, &voters) {
                return Err(CallRefusal::new(
                    CallRetry::Later,
                    "that head record differs from the one that this node has",
                ));
            }
            let Some(how) = assent(&state, node.id(), &voters, node.sleeps()) else {
                return Err(CallRefusal::new(
                    CallRetry::Operator,
                    "only the owner can authorize these voting nodes to sign for the zone",
                ));
            };
            Ok(node.cluster.identity().sign(&how.message(&head.payload)).to_vec())
        })
    }
}

/// True if all that a head says agrees with this node's state and with the current voters.
/// The system sector itself is not read, and `previous` is not checked, because a node keeps no old heads.
fn is_true(state: &State, head: &Head, voters: &BTreeSet<NodeId>) -> bool {
    let Ok(said) = serde_json::from_str::<HeadPayload>(&head.payload) else { return false };
    let Some(sector) = state.sectors.get(&said.sector) else { return false };
    let Some(zone) = &state.zone else { return false };
    let is_this_head = said.n == head.n && said.sector == head.sector && said.checkpoint == head.checkpoint;
    let is_system_sector = sector.system && sector.is_sealed();
    let has_its_content = sector.raw_id == Some(said.raw_id) && sector.checkpoint == said.checkpoint;
    let is_current = zone.generation == said.generation && said.voters == *voters;
    let is_known_copy = |named: &HeadCopy| {
        let Some(copy) = state.copies.get(&named.copy) else { return false };
        copy.sector == said.sector && copy.target == named.target && copy.header_hash == named.header_hash
    };
    is_this_head && is_system_sector && has_its_content && is_current && said.copies.iter().all(is_known_copy)
}

/// Asks these nodes to sign the newest head, until each has answered, or a majority has and the others are slow.
pub(crate) fn ask(node: &RunningNode, nodes: &[NodeId], head: &Head) -> Vec<(NodeId, String)> {
    let Ok(body) = serde_json::to_vec(&SignRequest { n: head.n, payload_hash: head.payload_hash }) else {
        return Vec::new();
    };
    let mut left = nodes.to_vec();
    let mut signed = Vec::new();
    let begun = Instant::now();
    let all = nodes.iter().copied().chain([node.id()]).collect();
    loop {
        for (id, answer) in node.cluster.ask_all(&left, kind::HEAD, &body, ASK) {
            match answer {
                Ok(signature) => signed.push((id, STANDARD.encode(signature))),
                // This refusal is final.
                Err(CallError::Refused { source, .. }) if source.retry == CallRetry::Operator => {}
                Err(_) => continue,
            }
            left.retain(|n| *n != id);
        }
        let by: BTreeSet<NodeId> = signed.iter().map(|(id, _)| *id).chain([node.id()]).collect();
        // Nodes that are behind are asked again, but only while their signatures are needed.
        if left.is_empty() || is_majority(&all, &by) || begun.elapsed() > ASK || node.stopping() {
            return signed;
        }
        std::thread::sleep(PAUSE);
    }
}
