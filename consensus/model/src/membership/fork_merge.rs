//! A zone can fork into two histories that both go on. Only the owner can say which state replaces the others.
//!
//! A fork merge is that signed statement. It overrules a state only if it is newer than the last one known there, so an
//! old one cannot be replayed. This module also finds the nodes that the other history has removed.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use zoneward_base::crypto::Signer;
use zoneward_base::ids::{NodeId, ZoneId};

use crate::records::{Checkpoint, State, ZoneRecord};

/// The owner's signed statement that this generation began with the state that this node made.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ForkMerge {
    pub generation: u32,
    pub node: NodeId,
    /// Base64.
    pub signature: String,
}

fn message(zone: ZoneId, generation: u32, node: NodeId) -> Vec<u8> {
    [b"zoneward/1 reunion", &zone.0[..], &generation.to_le_bytes(), &node.0].concat()
}

impl ForkMerge {
    pub fn signed(zone: ZoneId, generation: u32, node: NodeId, owner: &dyn Signer) -> Self {
        Self { generation, node, signature: STANDARD.encode(owner.sign(&message(zone, generation, node))) }
    }

    /// True if the owner signed it after the last merge that this zone knows.
    pub fn overrules(&self, zone: &ZoneRecord) -> bool {
        if let Some(known) = &zone.reunion
            && known.generation >= self.generation
        {
            return false;
        }
        crate::commands::owner_approval::is_owners(zone, &message(zone.id, self.generation, self.node), &self.signature)
    }
}

/// The nodes of `kept` that were removed in the `other` history: it has known them, and lacks them.
pub fn removed_in(other: &State, kept: &State) -> BTreeSet<NodeId> {
    // Both may have imported an offline backup after the fork.
    let is_own = |c: &&Checkpoint| c.tasks.iter().all(|t| t.side.is_none());
    let shared = kept.checkpoints.values().filter(is_own).filter(|c| other.checkpoints.contains_key(&c.id));
    let together_ms = shared.map(|c| c.started_ms).max().unwrap_or(0);
    let cut_off = other.seats_cut_off();
    let mut removed = BTreeSet::new();
    for node in kept.nodes.values().filter(|node| !other.nodes.contains_key(&node.id)) {
        let joined_before_fork = node.joined_ms <= together_ms;
        let has_left_trace = cut_off.contains(&node.id) || other.device_name(node.id).is_some();
        if joined_before_fork || has_left_trace {
            removed.insert(node.id);
        }
    }
    removed
}
