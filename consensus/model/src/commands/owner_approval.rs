//! A node that is taken over must not be able to destroy the history. So acts such as deleting backups early, or
//! shortening their grace period, need the owner's signature. The code calls such a signature a *word*.
//!
//! The owner's signing key signs the act, the zone and its generation, the number of signatures used before, and an
//! expiry. So a signature cannot be replayed: it counts once, for this zone, and not for long. The signed bytes are
//! part of the format, and must not change.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use zoneward_base::crypto::verify_ed25519;
use zoneward_base::ids::{CheckpointId, Digest, NodeId, SourceId, ZoneId};

use crate::records::ZoneRecord;

/// The owner's signature for one act, valid until a time of the zone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OwnerApproval {
    pub expires_ms: u64,
    /// Base64 of the signature over [`message`].
    pub signature: String,
}

/// An act that the owner allows.
#[derive(Clone, Copy, Debug)]
pub enum OwnerAction<'a> {
    /// Forgets these checkpoints; with `now`, without a grace period.
    Forget { checkpoints: &'a [CheckpointId], now: bool },
    /// Sets the grace period in which a forgotten checkpoint can be undeleted.
    Grace { grace_s: u32 },
    /// Drops content, however much of it is dead.
    Prune { checkpoint: CheckpointId },
    /// Confirms that a source's changes, in the backups up to this number, were the owner's own.
    Alarm { source: SourceId, until_seq: u64 },
    /// Ends the wait of shorter policy, by [`crate::retention::previous_policy::ConfirmedChanges::digest`].
    KeepLess { digest: Digest },
    /// Lets trusted time go on without this node.
    Excuse { node: NodeId },
    /// Marks or releases unreferenced files, by [`crate::retention::unreferenced::MarkChange::act`].
    Unreferenced { digest: Digest },
    /// Forgets versions, by [`crate::retention::versions::forget_act`].
    ForgetVersions { digest: Digest, now: bool },
    /// Orders an erasure, by [`crate::retention::erasure::ErasureOrder::act`].
    Erase { digest: Digest },
}

/// An [`OwnerAction`] as the state keeps it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
enum RecordedOwnerAction {
    Forget { checkpoints: Vec<CheckpointId>, now: bool },
    Grace { grace_s: u32 },
    Prune { checkpoint: CheckpointId },
    Alarm { source: SourceId, until_seq: u64 },
    KeepLess { digest: Digest },
    Excuse { node: NodeId },
    Unreferenced { digest: Digest },
    ForgetVersions { digest: Digest, now: bool },
    Erase { digest: Digest },
}

/// A used approval, with all that is needed to verify it again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct UsedApproval {
    pub generation: u32,
    act: RecordedOwnerAction,
    word: OwnerApproval,
}

impl UsedApproval {
    pub fn new(generation: u32, act: OwnerAction<'_>, word: OwnerApproval) -> Self {
        let act = match act {
            OwnerAction::Forget { checkpoints, now } => {
                RecordedOwnerAction::Forget { checkpoints: checkpoints.to_vec(), now }
            }
            OwnerAction::Grace { grace_s } => RecordedOwnerAction::Grace { grace_s },
            OwnerAction::Prune { checkpoint } => RecordedOwnerAction::Prune { checkpoint },
            OwnerAction::Alarm { source, until_seq } => RecordedOwnerAction::Alarm { source, until_seq },
            OwnerAction::KeepLess { digest } => RecordedOwnerAction::KeepLess { digest },
            OwnerAction::Excuse { node } => RecordedOwnerAction::Excuse { node },
            OwnerAction::Unreferenced { digest } => RecordedOwnerAction::Unreferenced { digest },
            OwnerAction::ForgetVersions { digest, now } => RecordedOwnerAction::ForgetVersions { digest, now },
            OwnerAction::Erase { digest } => RecordedOwnerAction::Erase { digest },
        };
        Self { generation, act, word }
    }

    pub(crate) fn act(&self) -> OwnerAction<'_> {
        match &self.act {
            RecordedOwnerAction::Forget { checkpoints, now } => OwnerAction::Forget { checkpoints, now: *now },
            RecordedOwnerAction::Grace { grace_s } => OwnerAction::Grace { grace_s: *grace_s },
            RecordedOwnerAction::Prune { checkpoint } => OwnerAction::Prune { checkpoint: *checkpoint },
            RecordedOwnerAction::Alarm { source, until_seq } => {
                OwnerAction::Alarm { source: *source, until_seq: *until_seq }
            }
            RecordedOwnerAction::KeepLess { digest } => OwnerAction::KeepLess { digest: *digest },
            RecordedOwnerAction::Excuse { node } => OwnerAction::Excuse { node: *node },
            RecordedOwnerAction::Unreferenced { digest } => OwnerAction::Unreferenced { digest: *digest },
            RecordedOwnerAction::ForgetVersions { digest, now } => {
                OwnerAction::ForgetVersions { digest: *digest, now: *now }
            }
            RecordedOwnerAction::Erase { digest } => OwnerAction::Erase { digest: *digest },
        }
    }

    /// True if the owner signed it as this zone's last used approval.
    pub(crate) fn is_last_of(&self, zone: &ZoneRecord) -> bool {
        let Some(number) = zone.owner_words.checked_sub(1) else { return false };
        let message = numbered(zone.id, self.generation, number, self.act(), self.word.expires_ms);
        is_owners(zone, &message, &self.word.signature)
    }
}

/// The bytes that the owner signs (`docs/dev/state.md`).
pub fn message(zone: &ZoneRecord, act: OwnerAction<'_>, expires_ms: u64) -> Vec<u8> {
    numbered(zone.id, zone.generation, zone.owner_words, act, expires_ms)
}

fn numbered(zone: ZoneId, generation: u32, number: u64, act: OwnerAction<'_>, expires_ms: u64) -> Vec<u8> {
    let mut out = b"zoneward/1 owner word".to_vec();
    out.extend_from_slice(&zone.0);
    out.extend_from_slice(&generation.to_le_bytes());
    out.extend_from_slice(&number.to_le_bytes());
    out.extend_from_slice(&expires_ms.to_le_bytes());
    match act {
        OwnerAction::Forget { checkpoints, now } => {
            out.extend_from_slice(&[1, u8::from(now)]);
            for checkpoint in checkpoints {
                out.extend_from_slice(&checkpoint.0);
            }
        }
        OwnerAction::Grace { grace_s } => {
            out.push(2);
            out.extend_from_slice(&grace_s.to_le_bytes());
        }
        OwnerAction::Prune { checkpoint } => {
            out.push(3);
            out.extend_from_slice(&checkpoint.0);
        }
        OwnerAction::Alarm { source, until_seq } => {
            out.push(4);
            out.extend_from_slice(&source.0);
            out.extend_from_slice(&until_seq.to_le_bytes());
        }
        OwnerAction::KeepLess { digest } => {
            out.push(5);
            out.extend_from_slice(&digest.0);
        }
        OwnerAction::Excuse { node } => {
            out.push(6);
            out.extend_from_slice(&node.0);
        }
        OwnerAction::Unreferenced { digest } => {
            out.push(7);
            out.extend_from_slice(&digest.0);
        }
        OwnerAction::ForgetVersions { digest, now } => {
            out.extend_from_slice(&[8, u8::from(now)]);
            out.extend_from_slice(&digest.0);
        }
        OwnerAction::Erase { digest } => {
            out.push(9);
            out.extend_from_slice(&digest.0);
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
pub fn allows(zone: &ZoneRecord, act: OwnerAction<'_>, word: &OwnerApproval, now_ms: u64) -> bool {
    now_ms < word.expires_ms && is_owners(zone, &message(zone, act, word.expires_ms), &word.signature)
}

/// True if this is the owner's signature of the message, in base64.
pub(crate) fn is_owners(zone: &ZoneRecord, message: &[u8], signature: &str) -> bool {
    let Some(key) = zone.owner_signer() else { return false };
    let signature = STANDARD.decode(signature).unwrap_or_default();
    verify_ed25519(&key, message, &signature)
}
