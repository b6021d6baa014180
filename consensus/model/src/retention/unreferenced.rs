//! A target can hold sectors that no state refers to, such as those that a prune wrote just before the zone was lost.
//! They may also be the only copy of another history, so only the owner frees them, in two steps.
//!
//! The owner first marks the files, and releases them after the grace period. A released file becomes an abandoned
//! copy, which is deleted like any other. The state cannot see a target, so the proposer checks before each step that
//! nothing refers to the files. A new generation removes all marks, because it may continue another history.

use serde::{Deserialize, Serialize};
use zoneward_base::ids::{CopyId, SectorId, TargetId};

use crate::commands::owner_approval::OwnerAction;
use crate::records::State;

/// The feature level of marks.
pub const LEVEL: u32 = 6;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum MarkChange {
    /// Starts the grace period of these files.
    Mark(Vec<CopyId>),
    /// Cancels their deletion. This is the only change that needs no signature.
    Unmark(Vec<CopyId>),
    /// Hands files whose grace period is over to the deletion of abandoned copies.
    Release(Vec<ReleasedFile>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ReleasedFile {
    pub copy: CopyId,
    /// The sector that the file's trailer names.
    pub sector: SectorId,
    pub len: u64,
}

impl MarkChange {
    /// The act that the owner signs. It covers the target and every file.
    pub fn act(&self, target: TargetId) -> OwnerAction<'static> {
        OwnerAction::Unreferenced { digest: crate::commands::edit_conflicts::digest(&(target, self)) }
    }
}

impl State {
    /// The rest of a file's grace period, in trusted time. `None` if the file is not marked.
    pub fn mark_grace_left_ms(&self, target: TargetId, copy: CopyId) -> Option<u64> {
        let marked_ms = self.targets.get(&target)?.unreferenced.get(&copy)?;
        let end_ms = marked_ms.saturating_add(u64::from(self.policy.grace_s) * 1000);
        Some(end_ms.saturating_sub(self.credit_ms()))
    }
}
