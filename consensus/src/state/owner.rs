//! Acts that need the owner: deleting history early, and shortening the time in which that can be undone.
//!
//! The owner's signing key signs the act, the zone and its generation, the number of signatures used before, and an
//! expiry. So a signature counts once, for this zone, and not for long.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use zoneward_base::crypto::verify_ed25519;
use zoneward_base::ids::{CheckpointId, NodeId, ZoneId};

use crate::model::Zone;

/// The owner's signature for one act, valid until a time of the zone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OwnerWord {
    pub expires_ms: u64,
    /// Base64 of the signature over [`message`].
    pub signature: String,
}

/// An act that the owner allows.
#[derive(Clone, Copy, Debug)]
pub enum Act<'a> {
    /// Forgets these checkpoints; with `now`, without a grace.
    Forget { checkpoints: &'a [CheckpointId], now: bool },
    /// Sets the grace in which a forgotten checkpoint can be taken back.
    Grace { grace_s: u32 },
    /// Drops content, however much of it is dead.
    Prune { checkpoint: CheckpointId },
}

/// The bytes that the owner signs (`docs/state.md`).
pub fn message(zone: &Zone, act: Act<'_>, expires_ms: u64) -> Vec<u8> {
    let mut out = b"zoneward/1 owner word".to_vec();
    out.extend_from_slice(&zone.id.0);
    out.extend_from_slice(&zone.generation.to_le_bytes());
    out.extend_from_slice(&zone.owner_words.to_le_bytes());
    out.extend_from_slice(&expires_ms.to_le_bytes());
    match act {
        Act::Forget { checkpoints, now } => {
            out.extend_from_slice(&[1, u8::from(now)]);
            checkpoints.iter().for_each(|c| out.extend_from_slice(&c.0));
        }
        Act::Grace { grace_s } => {
            out.push(2);
            out.extend_from_slice(&grace_s.to_le_bytes());
        }
        Act::Prune { checkpoint } => {
            out.push(3);
            out.extend_from_slice(&checkpoint.0);
        }
    }
    out
}

/// The bytes that the owner signs for the first voter of a generation: the zone's first node, or the node that
/// continues alone after a majority was lost.
pub fn first_voter_message(zone: ZoneId, generation: u32, node: NodeId) -> Vec<u8> {
    [b"zoneward/1 recover quorum", &zone.0[..], &generation.to_le_bytes(), &node.0].concat()
}

/// True if `word` is the owner's valid signature for this act.
pub fn allows(zone: &Zone, act: Act<'_>, word: &OwnerWord, now_ms: u64) -> bool {
    let Ok(signature) = STANDARD.decode(&word.signature) else { return false };
    let message = message(zone, act, word.expires_ms);
    now_ms < word.expires_ms && zone.owner_signer().is_some_and(|key| verify_ed25519(&key, &message, &signature))
}
