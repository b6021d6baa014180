//! If voters are removed without the owner, a later recovery must still be able to trust the heads of those who remain.
//! A *mandate* is an old voter's signed consent to the new set. This file collects them before the change, while the
//! outgoing voters still respond.
//!
//! A node does not return its signature. It proposes it, so under an honest leader every node shows it.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use zoneward_base::message::Text;
use zoneward_model::commands::Command;
use zoneward_model::membership::mandate::Mandate;
use zoneward_model::membership::secrets::keepers;
use zoneward_sectors::ids::NodeId;
use zoneward_transport::wire::CallRetry;
use zoneward_transport::{BoxFuture, CallRefusal, RpcHandler, kind};
use zoneward_zone::errors::ZoneError;

use crate::handler::{alive, question};
use crate::node::RunningNode;

/// How long a node may take. A stolen one can delay its removal by so much.
const ASK: Duration = Duration::from_secs(3);

pub(super) struct MandateHandler(pub Weak<RunningNode>);

impl RpcHandler for MandateHandler {
    fn handle(&self, from: NodeId, body: Vec<u8>) -> BoxFuture<'_, Result<Vec<u8>, CallRefusal>> {
        Box::pin(async move {
            let node = alive(&self.0)?;
            let voters = question::<BTreeSet<NodeId>>(&body, "the voting nodes")?;
            // A witness asks when it leads and changes voters.
            if !keepers(&node.cluster.view()).contains(&from) && node.cluster.metrics().leader != Some(from) {
                return Err(CallRefusal::new(
                    CallRetry::Operator,
                    "only a node that holds the zone's data can remove other nodes",
                ));
            }
            let given = tokio::task::spawn_blocking(move || give(&node, &voters)).await;
            let given = given.map_err(|e| CallRefusal::new(CallRetry::Later, Text::of(&e)))?;
            given
                .map(|()| Vec::new())
                .map_err(|e| CallRefusal::new(CallRetry::Later, zoneward_zone::util::log::chain(&e)))
        })
    }
}

fn give(node: &RunningNode, voters: &BTreeSet<NodeId>) -> Result<(), ZoneError> {
    let state = node.cluster.linearizable()?;
    if let Some(mandate) = Mandate::new(&state, node.id(), node.cluster.identity(), voters.clone()) {
        node.cluster.propose(&Command::GiveMandate { mandate })?;
    }
    Ok(())
}

/// Has this node and those `asked` give their mandates for these voters. A node that does not is only logged: it must
/// not hold up its own removal.
pub fn collect(node: &Arc<RunningNode>, asked: &[NodeId], voters: &BTreeSet<NodeId>) -> Result<(), ZoneError> {
    give(node, voters)?;
    let body = serde_json::to_vec(voters).map_err(|_| ZoneError::State { what: "the voting nodes" })?;
    let others: Vec<NodeId> = asked.iter().copied().filter(|id| *id != node.id()).collect();
    for (_, answer) in node.cluster.ask_all(&others, kind::MANDATE, &body, ASK) {
        zoneward_zone::util::log::dropped("request consent to a change of voting nodes", answer);
    }
    // Whoever asked counts the mandates in this node's state.
    node.cluster.linearizable()?;
    Ok(())
}
