//! An *erasure* removes some paths from every backup, and then from every target.
//!
//! Only the owner orders one, and it can be cancelled during the grace period. After that, each prune leaves the paths
//! out of the catalogs, and empties the sectors that may hold them. A node then examines all sectors again. If it finds
//! nothing, the erasure is *verified*: from then on, only files that wait for their deletion can hold the data. The
//! erasure is complete when each target is confirmed to have none of these. As with a prune, the state trusts the node
//! that reports this.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use zoneward_base::ids::{CheckpointId, CopyId, ErasureId, SourceId, TargetId};
use zoneward_base::message::{Text, serialize_in_full};

use crate::commands::edit_conflicts::digest;
use crate::commands::owner_approval::{OwnerAction, OwnerApproval};
use crate::records::{State, path_text};

/// The feature level of erasures.
pub const LEVEL: u32 = 6;
/// The most paths of one erasure, and the most erasures that are not complete.
pub const PATHS_MAX: usize = 1000;
pub const OPEN_MAX: usize = 100;

/// A file or folder in a source. The empty path is the whole source.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ErasedPath {
    pub source: SourceId,
    #[serde(with = "path_text")]
    pub path: Vec<u8>,
}

/// The part of an erasure that the owner signs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ErasureOrder {
    pub id: ErasureId,
    /// The paths as people know them.
    pub names: Vec<String>,
    pub paths: BTreeSet<ErasedPath>,
    /// There is no grace period.
    pub now: bool,
    /// The patterns that were added to sources for it, and the sources that were removed. Cancelling reverts both.
    pub excludes: Vec<(SourceId, String)>,
    pub removed: Vec<SourceId>,
}

impl ErasureOrder {
    pub fn act(&self) -> OwnerAction<'static> {
        OwnerAction::Erase { digest: digest(self) }
    }

    pub fn sources(&self) -> BTreeSet<SourceId> {
        self.paths.iter().map(|erased| erased.source).collect()
    }

    pub fn whole_sources(&self) -> impl Iterator<Item = SourceId> {
        self.paths.iter().filter(|erased| erased.path.is_empty()).map(|erased| erased.source)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Erasure {
    pub order: ErasureOrder,
    pub ordered_ms: u64,
    /// The trusted time at which the grace period ends.
    pub due_credit_ms: u64,
    /// Why the last attempt could not go on.
    #[serde(default, skip_serializing_if = "Vec::is_empty", serialize_with = "serialize_in_full")]
    pub waits_for: Vec<Text>,
    /// When all sectors were found free of the paths.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verified_ms: Option<u64>,
    /// The targets that the zone has had since the order.
    pub targets: BTreeMap<TargetId, TargetErasure>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TargetErasure {
    /// The target may be removed before it is confirmed.
    pub name: String,
    /// The files that may hold the data, whether or not they are deleted already.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub copies: BTreeSet<CopyId>,
    pub finding: Option<TargetFinding>,
}

/// What a node found on a target, after the zone had deleted its files there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum TargetFinding {
    /// The target keeps deleted files, at least until this time.
    Retained {
        until_ms: u64,
    },
    /// It has an older journal of the source.
    Journal,
    /// It has sectors that the zone does not know, and so has not examined.
    UnknownSectors {
        count: u64,
    },
    Erased {
        at_ms: u64,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum ErasureStep {
    Order {
        order: ErasureOrder,
        owner: OwnerApproval,
    },
    /// Only during the grace period, or while an alarm holds the erasure up.
    Cancel {
        id: ErasureId,
    },
    Waiting {
        id: ErasureId,
        #[serde(serialize_with = "serialize_in_full")]
        waits_for: Vec<Text>,
    },
    /// No sector had the paths while this checkpoint was the newest.
    Verified {
        id: ErasureId,
        newest: Option<CheckpointId>,
    },
    Found {
        id: ErasureId,
        target: TargetId,
        finding: TargetFinding,
    },
}

impl TargetErasure {
    pub fn is_erased(&self) -> bool {
        matches!(self.finding, Some(TargetFinding::Erased { .. }))
    }
}

impl Erasure {
    pub fn grace_left_ms(&self, state: &State) -> u64 {
        self.due_credit_ms.saturating_sub(state.credit_ms())
    }

    /// One of its sources with an alarm that the owner has not answered. An intruder may be at work then.
    pub fn alarmed_source(&self, state: &State) -> Option<SourceId> {
        self.order.sources().into_iter().find(|source| state.alarm_of(*source).is_some())
    }

    /// True if prunes are to remove its paths now.
    pub fn is_due(&self, state: &State) -> bool {
        self.verified_ms.is_none() && self.grace_left_ms(state) == 0 && self.alarmed_source(state).is_none()
    }

    /// A prune that began before an alarm may be removing the paths already.
    pub fn can_be_cancelled(&self, state: &State) -> bool {
        let is_held_up = self.alarmed_source(state).is_some() && state.pruning().is_none();
        self.verified_ms.is_none() && (self.grace_left_ms(state) > 0 || is_held_up)
    }

    /// The zone's targets on which the data may still be.
    pub fn open_targets<'a>(&'a self, state: &'a State) -> impl Iterator<Item = (TargetId, &'a TargetErasure)> {
        let open = self.targets.iter().filter(|(id, target)| state.targets.contains_key(id) && !target.is_erased());
        open.map(|(id, target)| (*id, target))
    }

    /// True if the zone has nothing more to do for it.
    pub fn is_finished(&self, state: &State) -> bool {
        self.verified_ms.is_some() && self.open_targets(state).next().is_none()
    }
}

impl State {
    /// Oldest first.
    pub fn erasures(&self) -> &[Erasure] {
        self.zone.as_ref().map_or(&[], |zone| &zone.erasures)
    }

    pub fn erasure(&self, id: ErasureId) -> Option<&Erasure> {
        self.erasures().iter().find(|erasure| erasure.order.id == id)
    }

    /// The removed sources whose erasure is due.
    pub fn erased_sources(&self) -> BTreeSet<SourceId> {
        let due = self.erasures().iter().filter(|erasure| erasure.is_due(self));
        due.flat_map(|erasure| erasure.order.whole_sources()).filter(|id| !self.sources.contains_key(id)).collect()
    }

    /// True if an erasure of the whole source is under way, so that it cannot be backed up again yet.
    pub fn is_being_erased(&self, source: SourceId) -> bool {
        let mut unverified = self.erasures().iter().filter(|erasure| erasure.verified_ms.is_none());
        unverified.any(|erasure| erasure.order.whole_sources().any(|id| id == source))
    }
}

/// The entries that an erasure has taken out of a catalog.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ErasedTotals {
    pub files: u64,
    pub dirs: u64,
    pub others: u64,
    pub bytes: u64,
}
