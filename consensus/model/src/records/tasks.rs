//! Each checkpoint has a task for every source, and most tasks repeat the checkpoint before. Separate copies would make
//! the state's memory grow with checkpoints times sources.
//!
//! So equal tasks share their content through an `Arc`, with copy-on-write. The sharing must stay invisible to the
//! rules: tasks compare and serialize by value.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use zoneward_base::ids::{LayerId, NodeId, SourceId};
use zoneward_base::message::{Text, serialize_in_full};

use crate::planning::offline_backup::ReadingOrder;
use crate::records::Forgotten;
use crate::sources::continuous::RecoveryPointBase;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TaskState {
    Running,
    Done,
    /// Taken over unchanged from an earlier checkpoint, because this one did not look at the source.
    Carried,
}

/// One source in a checkpoint. It dereferences to its content, and a mutable use copies content that is shared.
#[derive(Clone, Debug)]
pub struct Task {
    pub source: SourceId,
    pub state: TaskState,
    pub content: Arc<TaskContent>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct TaskContent {
    /// The layers of the catalog, oldest first.
    pub layers: Vec<LayerId>,
    /// The time at which the source had this content.
    pub as_of_ms: u64,
    pub stats: TaskStats,
    /// Shared too, since a source often has the same warnings each night.
    pub warnings: Arc<[Text]>,
    /// Nodes that could not read the source for this checkpoint, and why. Other nodes try.
    pub passed: BTreeMap<NodeId, SourceSkip>,
    /// Set if the source was read in an offline backup, or is taken from its journal.
    pub side: Option<ReadingOrder>,
    /// Set if the source was continuous when it was read.
    pub base: Option<Box<RecoveryPointBase>>,
    /// Set once this version is marked for deletion ([`crate::retention::versions`]).
    pub forgotten: Option<Forgotten>,
}

impl TaskContent {
    /// The number of layers with which both chains begin.
    pub fn layers_in_common(&self, other: &Self) -> usize {
        self.layers.iter().zip(&other.layers).take_while(|(own, others)| own == others).count()
    }
}

impl Task {
    /// A task without figures or warnings.
    pub fn new(source: SourceId, state: TaskState, layers: Vec<LayerId>, as_of_ms: u64) -> Self {
        Self { source, state, content: Arc::new(TaskContent { layers, as_of_ms, ..TaskContent::default() }) }
    }

    /// This task as a later checkpoint takes it over.
    #[inline]
    pub fn carried(&self) -> Self {
        Self { state: TaskState::Carried, ..self.clone() }
    }

    /// True if both point to the same allocation. Equal content need not, so this is only a fast path.
    #[inline]
    pub fn shares(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.content, &other.content)
    }

    pub(crate) fn has_content_of(&self, other: &Self) -> bool {
        self.shares(other) || self.content == other.content
    }

    /// Shares the other task's content if it is equal, or else its warnings.
    pub(crate) fn share_with(&mut self, other: &Self) {
        if self.has_content_of(other) {
            self.content = Arc::clone(&other.content);
        } else if !self.warnings.is_empty() && self.warnings == other.warnings {
            self.warnings = Arc::clone(&other.warnings);
        }
    }
}

impl PartialEq for Task {
    fn eq(&self, other: &Self) -> bool {
        self.source == other.source && self.state == other.state && self.has_content_of(other)
    }
}

impl Deref for Task {
    type Target = TaskContent;

    #[inline]
    fn deref(&self) -> &TaskContent {
        &self.content
    }
}

impl DerefMut for Task {
    fn deref_mut(&mut self) -> &mut TaskContent {
        Arc::make_mut(&mut self.content)
    }
}

/// Lets equal tasks share their content, in whatever order they are loaded or changed.
#[derive(Default)]
pub(crate) struct TaskPool(BTreeMap<(SourceId, u64), Task>);

impl TaskPool {
    pub fn share(&mut self, task: &mut Task) {
        let key = (task.source, task.as_of_ms);
        if let Some((_, nearest)) = self.0.range(..=key).next_back() {
            task.share_with(nearest);
        }
        self.0.insert(key, task.clone());
    }
}

/// A task in JSON.
#[derive(Serialize, Deserialize)]
struct Flat<'a> {
    source: SourceId,
    state: TaskState,
    layers: Cow<'a, [LayerId]>,
    as_of_ms: u64,
    stats: TaskStats,
    #[serde(serialize_with = "serialize_in_full")]
    warnings: Cow<'a, [Text]>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    passed: BTreeMap<NodeId, SourceSkip>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    side: Option<ReadingOrder>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    base: Option<Box<RecoveryPointBase>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    forgotten: Option<Forgotten>,
}

impl Serialize for Task {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        let flat = Flat {
            source: self.source,
            state: self.state,
            layers: Cow::Borrowed(&self.layers),
            as_of_ms: self.as_of_ms,
            stats: self.stats.clone(),
            warnings: Cow::Borrowed(&self.warnings),
            passed: self.passed.clone(),
            side: self.side,
            base: self.base.clone(),
            forgotten: self.forgotten,
        };
        flat.serialize(s)
    }
}

impl<'de> Deserialize<'de> for Task {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        let flat = Flat::deserialize(d)?;
        let content = TaskContent {
            layers: flat.layers.into_owned(),
            as_of_ms: flat.as_of_ms,
            stats: flat.stats,
            warnings: flat.warnings.into(),
            passed: flat.passed,
            side: flat.side,
            base: flat.base,
            forgotten: flat.forgotten,
        };
        Ok(Self { source: flat.source, state: flat.state, content: Arc::new(content) })
    }
}

/// When and why a node could not read a source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceSkip {
    pub at_ms: u64,
    #[serde(serialize_with = "serialize_in_full")]
    pub why: Text,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TaskStats {
    pub files: u64,
    pub dirs: u64,
    pub others: u64,
    pub bytes: u64,
    pub new_files: u64,
    pub changed_files: u64,
    pub removed: u64,
    /// Bytes of content that no earlier checkpoint had stored.
    pub new_bytes: u64,
    /// Paths that could not be read.
    pub unread: u64,
    pub sockets: u64,
    pub excluded: u64,
    /// Files that changed while they were read.
    pub unsteady: u64,
    pub vanished: u64,
    /// Commands after the source that failed, and snapshots that could not be removed.
    pub hooks_failed: u64,
    /// The source's computer stopped answering. Files not fetched count as unread, and the source is still due.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_cut: bool,
    /// A source that expects new or changed files had one.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_fed: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub finding: Option<Box<crate::retention::alarms::AlarmFinding>>,
    /// Set if this is a part of a long backup. The other figures leave the rest out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rest: Option<Box<crate::sources::partial_backups::RemainingFiles>>,
}
