//! When a node is removed, the zone's secret is replaced, and each node that keeps data has to get the new one.
//!
//! The state has only a hash of each secret, and who holds the next one. From that, this module names a node's next
//! step: make the secret, fetch it, or report that it holds it. A secret comes into use only once a majority of these
//! nodes hold it, so that it outlives any loss that the zone survives.

use std::collections::BTreeSet;

use zoneward_base::ids::{Digest, NodeId};

use crate::records::{MemberState, NextSecret, State};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SecretStep {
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
    let keeps = |s| matches!(s, MemberState::Member | MemberState::Draining);
    state.nodes.values().filter(|n| keeps(n.standing)).map(|n| n.id).collect()
}

/// The next step of the node `me`. `holds(epoch, check)` is true if the node has that secret.
pub fn want(state: &State, me: NodeId, leads: bool, holds: &dyn Fn(u32, Digest) -> bool) -> SecretStep {
    let Some(zone) = &state.zone else { return SecretStep::Nothing };
    if !keepers(state).contains(&me) {
        return SecretStep::Nothing;
    }
    if let Some(check) = zone.secret_check
        && !holds(zone.secret_epoch, check)
    {
        return SecretStep::Fetch { epoch: zone.secret_epoch, check };
    }
    if let Some(next) = &zone.secret_next {
        let NextSecret { epoch, check, .. } = *next;
        let has_reported = next.holders.contains(&me);
        if holds(epoch, check) {
            // More holders may have been needed when the node reported it. If these are enough now, it reports again.
            return if !has_reported || enough(state, next) {
                SecretStep::Tell { epoch, check }
            } else {
                SecretStep::Nothing
            };
        }
        if has_reported {
            // The node has lost it.
            return SecretStep::Make;
        }
        if next.holders.iter().any(|holder| state.nodes.contains_key(holder)) {
            return SecretStep::Fetch { epoch, check };
        }
    }
    if zone.secret_stale && leads { SecretStep::Make } else { SecretStep::Nothing }
}

/// True if enough nodes hold a secret, so that it can be used.
pub fn enough(state: &State, next: &NextSecret) -> bool {
    let keepers = keepers(state);
    keepers.intersection(&next.holders).count() * 2 > keepers.len()
}

/// The nodes to ask for the secret of an epoch, the likeliest first.
pub fn holders(state: &State, me: NodeId, epoch: u32) -> Vec<NodeId> {
    let mut others: Vec<NodeId> = keepers(state).into_iter().filter(|id| *id != me).collect();
    // Only nodes that reported the next secret have it. A secret that is in use may be on any node.
    if let Some(zone) = &state.zone
        && zone.secret_epoch < epoch
        && let Some(next) = &zone.secret_next
    {
        others.retain(|id| next.holders.contains(id));
    }
    others
}
