//! The next step of a node with the zone's secrets. Pure.

use std::collections::BTreeSet;

use zoneward_base::ids::{Digest, NodeId};

use crate::model::{NextSecret, Standing, State};

/// The next step of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Want {
    Nothing,
    /// Make the next secret, store it, and offer it.
    Make,
    /// Get this secret from a node that holds it, and store it.
    Fetch {
        epoch: u32,
        check: Digest,
    },
    /// Report that the node holds this secret.
    Tell {
        epoch: u32,
        check: Digest,
    },
}

/// The nodes whose reports of a secret count. A broken node cannot hand a secret on, and a witness never gets one.
pub fn keepers(state: &State) -> BTreeSet<NodeId> {
    let keeps = |s| matches!(s, Standing::Member | Standing::Draining);
    state.nodes.values().filter(|n| keeps(n.standing)).map(|n| n.id).collect()
}

/// The next step of the node `me`. `holds(epoch, check)` is true if the node has that secret.
pub fn want(state: &State, me: NodeId, leads: bool, holds: &dyn Fn(u32, Digest) -> bool) -> Want {
    let Some(zone) = state.zone.as_ref().filter(|_| keepers(state).contains(&me)) else { return Want::Nothing };
    let epoch = zone.secret_epoch;
    if let Some(check) = zone.secret_check.filter(|check| !holds(epoch, *check)) {
        return Want::Fetch { epoch, check };
    }
    match &zone.secret_next {
        Some(n) if n.holders.contains(&me) => match holds(n.epoch, n.check) {
            // More holders were needed when the node reported it. By now these are enough.
            true if enough(state, n) => Want::Tell { epoch: n.epoch, check: n.check },
            true => Want::Nothing,
            false => Want::Make,
        },
        Some(n) if holds(n.epoch, n.check) => Want::Tell { epoch: n.epoch, check: n.check },
        Some(n) if n.holders.iter().any(|h| state.nodes.contains_key(h)) => {
            Want::Fetch { epoch: n.epoch, check: n.check }
        }
        _ if zone.secret_stale && leads => Want::Make,
        _ => Want::Nothing,
    }
}

/// True if enough nodes hold a secret, so that it can be used.
pub fn enough(state: &State, next: &NextSecret) -> bool {
    let keepers = keepers(state);
    keepers.intersection(&next.holders).count() * 2 > keepers.len()
}

/// The nodes to ask for the secret of an epoch, the likeliest first.
pub fn holders(state: &State, me: NodeId, epoch: u32) -> Vec<NodeId> {
    let next = state.zone.as_ref().filter(|z| z.secret_epoch < epoch).and_then(|z| z.secret_next.as_ref());
    let mut others: Vec<NodeId> = keepers(state).into_iter().filter(|id| *id != me).collect();
    // Only nodes that reported the next secret have it. A secret that is in use may be on any node.
    others.retain(|id| next.is_none_or(|n| n.holders.contains(id)));
    others
}
