//! Nodes share the zone's work, and any of them may crash in the middle. So work is cut into small idempotent pieces.
//!
//! The [planner](crate::planning::plan) names the pieces that are due, and a node claims one under a lease before it
//! begins. Leases are part of the state, so the serialized names must not change.

use serde::{Deserialize, Serialize};
use zoneward_base::ids::{CheckpointId, CopyId, SectorId, SourceId, TargetId};

/// A piece of work. Doing it twice has the same result as doing it once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum Work {
    /// Continue a backup that was interrupted. Only in a zone without daemons.
    ResumeCheckpoint {
        checkpoint: CheckpointId,
    },
    /// Pack a source. Only in a zone with daemons.
    Pack {
        checkpoint: CheckpointId,
        source: SourceId,
    },
    /// Delete the file of a copy that was abandoned or is no longer needed.
    #[serde(rename = "remove_incoming")]
    RemoveCopy {
        target: TargetId,
        copy: CopyId,
    },
    /// Hold a sector that waits for copies and that only one other node can read.
    Stage {
        sector: SectorId,
    },
    /// Make a copy that a sector lacks.
    Copy {
        sector: SectorId,
        target: TargetId,
    },
    /// Write the system sector of a stored checkpoint.
    WriteSystem {
        checkpoint: CheckpointId,
    },
    Audit {
        target: TargetId,
        copy: CopyId,
    },
    /// Show the newest head on a target that shows an older one, or none.
    Publish {
        target: TargetId,
    },
    /// Close a checkpoint whose sources are all packed.
    StoreCheckpoint {
        checkpoint: CheckpointId,
    },
    /// Record that a stored checkpoint can be found from a target.
    FinishCheckpoint {
        checkpoint: CheckpointId,
    },
}

impl Work {
    /// One word for the kind, as people see it.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::ResumeCheckpoint { .. } => "resume",
            Self::Pack { .. } => "pack",
            Self::RemoveCopy { .. } => "tidy",
            Self::Stage { .. } => "stage",
            Self::Copy { .. } => "upload",
            Self::WriteSystem { .. } => "system",
            Self::Audit { .. } => "audit",
            Self::Publish { .. } => "publish",
            Self::StoreCheckpoint { .. } => "store",
            Self::FinishCheckpoint { .. } => "finish",
        }
    }

    pub fn target(&self) -> Option<TargetId> {
        match *self {
            Self::Copy { target, .. }
            | Self::Audit { target, .. }
            | Self::Publish { target }
            | Self::RemoveCopy { target, .. } => Some(target),
            _ => None,
        }
    }
}
