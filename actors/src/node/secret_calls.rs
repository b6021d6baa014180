//! Hands the zone's secrets from node to node over their links.

use std::sync::{Arc, Weak};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;
use zoneward_consensus::command::Command;
use zoneward_consensus::model::State;
use zoneward_consensus::raft::Role;
use zoneward_consensus::secrets::{Want, holders, keepers, want};
use zoneward_sectors::ids::{Digest, NodeId};
use zoneward_sectors::zonekeys::{ZoneSecret, ZoneSecrets};
use zoneward_transport::wire::Retry;
use zoneward_transport::{Boxed, Handler, Refusal, kind};

use crate::node::Node;
use crate::node::peer_calls::{alive, question};
use crate::zone::errors::{CommandError, ZoneError};
use crate::zone::secrets::{held, keep, make, use_newest};

/// How long another node may take to hand a secret over.
const ASK_MS: u64 = 2_000;

/// Which secret is asked for.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Which {
    epoch: u32,
    check: Digest,
}

/// Hands secrets to the nodes that keep the zone's data.
pub struct Hand(pub Weak<Node>);

impl Handler for Hand {
    fn handle(&self, from: NodeId, body: Vec<u8>) -> Boxed<'_, Result<Vec<u8>, Refusal>> {
        Box::pin(async move {
            let (node, which) = (alive(&self.0)?, question::<Which>(&body, "the question for a secret")?);
            if !keepers(&node.cluster.view()).contains(&from) {
                return Err(Refusal::new(Retry::Operator, "only a node that keeps the zone's data is told its secret"));
            }
            let secret = node.parts.as_ref().and_then(|p| held(&p.keys, which.epoch, which.check));
            let secret = secret.ok_or_else(|| Refusal::new(Retry::Later, "this node does not hold that secret"))?;
            Ok(ZoneSecrets::from(secret).to_json().to_vec())
        })
    }
}

/// Uses the zone's secret of now, and does what this node has to do for the next one.
pub(crate) fn step(node: &Arc<Node>) -> Result<(), ZoneError> {
    let Some(parts) = &node.parts else { return Ok(()) };
    let (state, me) = (node.cluster.view(), node.id());
    let leads = node.cluster.metrics().role == Role::Leader;
    let wanted = want(&state, me, leads, &|epoch, check| held(&parts.keys, epoch, check).is_some());
    let command = match wanted {
        Want::Nothing => None,
        Want::Tell { epoch, check } => Some(Command::HoldSecret { epoch, check }),
        Want::Fetch { epoch, check } => {
            let secret = fetch(node, &state, Which { epoch, check })?;
            keep(&parts.home, &parts.keys, secret)?;
            None
        }
        Want::Make => {
            // What was offered before is known by now, so that the zone is not offered two.
            let now = node.cluster.linearizable().map_err(ZoneError::from)?;
            match want(&now, me, leads, &|epoch, check| held(&parts.keys, epoch, check).is_some()) {
                Want::Make => Some(make(&parts.home, &parts.keys, &now)?),
                _ => None,
            }
        }
    };
    if let Some(command) = command {
        match node.cluster.propose(&command) {
            // The zone moved on meanwhile.
            Ok(_) | Err(CommandError::Refused { .. }) => {}
            Err(e) => return Err(e.into()),
        }
    }
    use_newest(&parts.keys, &node.cluster.view());
    Ok(())
}

fn fetch(node: &Arc<Node>, state: &State, which: Which) -> Result<ZoneSecret, ZoneError> {
    let parts = node.parts.as_ref().ok_or(ZoneError::Witness)?;
    let body = serde_json::to_vec(&which).map_err(|_| ZoneError::State { what: "the question for a secret" })?;
    let from = holders(state, node.id(), which.epoch);
    let answers = node.cluster.ask_all(&from, kind::SECRET, &body, Duration::from_millis(ASK_MS));
    for (_, answer) in answers {
        let Ok(answer) = answer.map(Zeroizing::new) else { continue };
        let Ok(secrets) = ZoneSecrets::from_json(&answer) else { continue };
        let it = secrets.first();
        if it.epoch == which.epoch && it.check(parts.keys.zone()) == which.check {
            return Ok(it.clone());
        }
    }
    Err(ZoneError::SecretAway { epoch: which.epoch })
}
