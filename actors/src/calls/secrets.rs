//! The zone's secret is renewed at times, as after the removal of a device. It must not pass through the replicated
//! state, which witnesses hold too.
//!
//! The state has only a check value for each epoch. A node fetches the secret over its links from a node that holds it,
//! and takes it only if it matches that value. Only nodes that keep the zone's data get an answer.

use std::sync::Weak;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;
use zoneward_consensus::raft::RaftRole;
use zoneward_model::membership::secrets::{holders, keepers};
use zoneward_sectors::ids::{Digest, NodeId};
use zoneward_sectors::keys::zone_keys::{ZoneSecret, ZoneSecrets};
use zoneward_transport::wire::CallRetry;
use zoneward_transport::{BoxFuture, CallRefusal, RpcHandler, kind};
use zoneward_zone::errors::ZoneError;
use zoneward_zone::keys::secrets::{held, renew};

use crate::handler::{alive, question};
use crate::node::RunningNode;

/// How long another node may take to hand a secret over.
const ASK_MS: u64 = 2_000;

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct SecretRequest {
    epoch: u32,
    check: Digest,
}

/// Hands secrets to the nodes that keep the zone's data.
pub struct SecretHandler(pub Weak<RunningNode>);

impl RpcHandler for SecretHandler {
    fn handle(&self, from: NodeId, body: Vec<u8>) -> BoxFuture<'_, Result<Vec<u8>, CallRefusal>> {
        Box::pin(async move {
            let node = alive(&self.0)?;
            let which = question::<SecretRequest>(&body, "the request for a secret")?;
            if !keepers(&node.cluster.view()).contains(&from) {
                return Err(CallRefusal::new(
                    CallRetry::Operator,
                    "only a node that holds the zone's data can obtain the zone secret",
                ));
            }
            let secret = node.parts.as_ref().and_then(|p| held(&p.keys, which.epoch, which.check));
            let secret =
                secret.ok_or_else(|| CallRefusal::new(CallRetry::Later, "this node does not have that secret"))?;
            Ok(ZoneSecrets::from(secret).to_json().to_vec())
        })
    }
}

/// Does this node's part for the zone's next secret.
pub(crate) fn step(node: &RunningNode) -> Result<(), ZoneError> {
    let Some(parts) = &node.parts else { return Ok(()) };
    renew(node, &parts.home, &parts.keys, node.id(), node.cluster.metrics().role == RaftRole::Leader)
}

/// Gets a secret from the nodes that hold it.
pub(crate) fn fetch(node: &RunningNode, epoch: u32, check: Digest) -> Result<ZoneSecret, ZoneError> {
    let which = SecretRequest { epoch, check };
    let parts = node.parts.as_ref().ok_or(ZoneError::Witness)?;
    let body = serde_json::to_vec(&which).map_err(|_| ZoneError::State { what: "the request for a secret" })?;
    let from = holders(&node.cluster.view(), node.id(), which.epoch);
    let answers = node.cluster.ask_all(&from, kind::SECRET, &body, Duration::from_millis(ASK_MS));
    for (_, answer) in answers {
        let Ok(answer) = answer.map(Zeroizing::new) else { continue };
        let Ok(secrets) = ZoneSecrets::from_json(&answer) else { continue };
        let secret = secrets.first();
        if secret.epoch == which.epoch && secret.check(parts.keys.zone()) == which.check {
            return Ok(secret.clone());
        }
    }
    Err(ZoneError::SecretAway { epoch: which.epoch })
}
