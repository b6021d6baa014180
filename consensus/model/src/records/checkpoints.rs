//! The records that say what each backup holds.
//!
//! A [`Checkpoint`] has one task for each source. A task names a chain of [`Layer`]s, which together are the source's
//! catalog (its list of files). A layer names the sectors that hold its own parts and the content of its files. Garbage
//! collection follows these references, so a sector that is missing from them may be deleted.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use zoneward_base::ids::{CheckpointId, LayerId, NodeId, SectorId, SourceId};
use zoneward_base::message::{Text, serialize_in_full};

use super::Task;
use crate::records::table::TableRecord;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CheckpointKind {
    Full,
    Incremental,
    Differential,
    /// Made of stored data, without reading a source.
    Synthetic,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CheckpointState {
    /// Being packed.
    Running,
    /// All data is sealed; the system data is still to be written and published.
    Stored,
    /// Complete. Any target that holds its head leads to it.
    Published,
    Abandoned,
}

/// One backup. `Tasks` has another type only while the record is serialized or parsed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Checkpoint<Tasks = Vec<Task>> {
    pub id: CheckpointId,
    pub seq: u64,
    pub kind: CheckpointKind,
    pub state: CheckpointState,
    pub node: NodeId,
    pub started_ms: u64,
    pub finished_ms: Option<u64>,
    pub tasks: Tasks,
    /// Sources that were not backed up, and why. They keep their content of the checkpoint before.
    #[serde(default)]
    pub refused: Vec<RefusedSource>,
    #[serde(default)]
    pub allow_empty: bool,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub tags: BTreeSet<String>,
    /// Set once the checkpoint is marked for deletion.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub forgotten: Option<Forgotten>,
    /// The sources whose version has been deleted from it.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub forgotten_sources: BTreeSet<SourceId>,
    /// The zone's trusted time when the checkpoint began.
    #[serde(default)]
    pub credit_ms: u64,
    /// The time by which the checkpoint began, if that clock was ahead. Its dates were corrected afterwards, and may be
    /// off by some days.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stamped_ms: Option<u64>,
    /// How a synthetic checkpoint changes the chains of all checkpoints.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rewrite: Option<Rewrite>,
    /// A packer stopped before its sources were done. Only recorded where several checkpoints may run at once.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub interrupted: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub folds: Vec<crate::sources::continuous::SourceCompaction>,
    /// Set if it was imported: when another program took it. Lists and the rules of `forget` use this date. Order, grace
    /// periods and safety ratings must not, because it may be wrong.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub taken_ms: Option<u64>,
}

impl<Tasks> Checkpoint<Tasks> {
    pub(crate) fn with_tasks<Other>(&self, tasks: Other) -> Checkpoint<Other> {
        Checkpoint {
            id: self.id,
            seq: self.seq,
            kind: self.kind,
            state: self.state,
            node: self.node,
            started_ms: self.started_ms,
            finished_ms: self.finished_ms,
            tasks,
            refused: self.refused.clone(),
            allow_empty: self.allow_empty,
            tags: self.tags.clone(),
            forgotten: self.forgotten,
            forgotten_sources: self.forgotten_sources.clone(),
            credit_ms: self.credit_ms,
            stamped_ms: self.stamped_ms,
            rewrite: self.rewrite.clone(),
            interrupted: self.interrupted,
            folds: self.folds.clone(),
            taken_ms: self.taken_ms,
        }
    }
}

/// Complete checkpoints are found by their number.
impl TableRecord for Checkpoint {
    type Group = u64;

    fn group(&self) -> Option<u64> {
        self.is_complete().then_some(self.seq)
    }

    fn is_unsettled(&self) -> bool {
        matches!(self.state, CheckpointState::Running | CheckpointState::Stored)
    }
}

impl Checkpoint {
    pub fn task(&self, source: SourceId) -> Option<&Task> {
        self.tasks.iter().find(|task| task.source == source)
    }

    /// The date for listings and retention policy. Ordering, the grace period and the ratings do not use it.
    pub fn date_ms(&self) -> u64 {
        self.taken_ms.unwrap_or(self.started_ms)
    }

    pub fn is_prune(&self) -> bool {
        self.rewrite.as_ref().is_some_and(|r| r.max_waste.is_some())
    }
}

/// When a checkpoint or a version was forgotten. Until the grace period is over, that can be undone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Forgotten {
    pub at_ms: u64,
    /// The zone's trusted time when the checkpoint was forgotten.
    pub credit_ms: u64,
    /// The owner asked for no grace period.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub now: bool,
}

/// Catalogs and content that a synthetic checkpoint writes again from stored data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rewrite {
    /// Percent of the kept bytes that may be dead. `None` leaves all content where it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_waste: Option<u8>,
    /// The owner has allowed the prune to drop a large share of the data.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub much: bool,
    /// The chains to replace once the checkpoint is stored.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub chains: Vec<RebasedChain>,
    /// The checkpoint rewrites nothing, and takes over the journals' recovery points ([`crate::sources::journals`]).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub of_journals: bool,
}

/// A source's chain of layers, and another one with the same content.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RebasedChain {
    pub source: SourceId,
    pub old: Vec<LayerId>,
    pub new: Vec<LayerId>,
    /// The entries that the new chain lacks because of an erasure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub erased: Option<crate::retention::erasure::ErasedTotals>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefusedSource {
    pub source: SourceId,
    /// Number of the error for `zoneward explain`: one of the constants of this type.
    pub code: u16,
    #[serde(serialize_with = "serialize_in_full")]
    pub why: Text,
}

impl RefusedSource {
    /// None of the targets that the source has chosen can be written to.
    pub const NO_TARGET: u16 = 1302;
    /// The source held files and is empty now.
    pub const EMPTY: u16 = 1401;
    /// The source is on another file system than before.
    pub const MOVED: u16 = 1402;
    /// The source cannot be read, or no longer exists.
    pub const GONE: u16 = 1403;
    /// A command of the source failed or took too long.
    pub const HOOK: u16 = 1410;
    /// A snapshot of the source could not be made.
    pub const SNAPSHOT: u16 = 1411;
    /// A command of the source is not allowed on the node.
    pub const NOT_ALLOWED: u16 = 1412;
    /// The source's dfs name has no path on the node.
    pub const UNMAPPED: u16 = 1415;
    /// A pattern of the source is invalid, or excludes every stored file.
    pub const PATTERN: u16 = 1416;
    /// The source is the state directory of a zone, is inside one, or is a recovery kit.
    pub const OWN: u16 = 1417;
    /// The source, or a share mounted inside it, does not answer.
    pub const SILENT: u16 = 1420;
    /// Another node reads the source, and no daemon runs that could ask it.
    pub const ELSEWHERE: u16 = 1423;
    /// The program that reads a workload failed.
    pub const TOOL: u16 = 1430;
    /// No node tried the source: all nodes that have it were offline.
    pub const AWAY: u16 = 1630;
    /// No node tried the source yet: its node comes after the one that this checkpoint reads.
    pub const NEXT: u16 = 1631;

    /// True if the computer of a remote source was off or asleep, which is no problem until the source is late.
    pub fn was_asleep(&self, source: &super::Source) -> bool {
        self.code == Self::SILENT && source.is_remote()
    }

    /// True if nobody looked at the source, so that it is still due.
    pub fn was_away(&self) -> bool {
        matches!(self.code, Self::AWAY | Self::NEXT)
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Layer {
    pub id: LayerId,
    pub source: SourceId,
    pub checkpoint: CheckpointId,
    /// The layer needs none before it.
    pub full: bool,
    pub parts: Vec<LayerPart>,
    /// Other sectors that hold content of the layer's entries, besides those with its parts. `None` if that was not
    /// recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refs: Option<BTreeSet<SectorId>>,
}

impl TableRecord for Layer {
    type Group = CheckpointId;

    fn group(&self) -> Option<CheckpointId> {
        Some(self.checkpoint)
    }

    fn is_unsettled(&self) -> bool {
        self.parts.is_empty()
    }
}

/// A part of a layer: a range of a sector's tar stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LayerPart {
    pub sector: SectorId,
    pub part: u32,
    pub offset: u64,
    pub length: u64,
    pub entries: u64,
}
