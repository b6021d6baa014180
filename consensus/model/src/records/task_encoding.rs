//! Each checkpoint has a task for every source, and most repeat the checkpoint before. Written out in full, these
//! repetitions would make the store and the system data grow quickly.
//!
//! So from feature level 5, files hold the tasks of a complete checkpoint as a delta against the complete one before it
//! (`docs/dev/state.md`). Whoever changes or removes a checkpoint in a file must therefore write the next one again.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer};
use serde::de::{MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use zoneward_base::ids::{CheckpointId, LayerId, NodeId, SourceId};
use zoneward_base::message::{Text, serialize_in_full};

use crate::planning::offline_backup::ReadingOrder;
use crate::records::table::RecordTable;
use crate::records::{Checkpoint, Forgotten, SourceSkip, Task, TaskContent, TaskPool, TaskState, TaskStats};
use crate::sources::continuous::RecoveryPointBase;

type Checkpoints = RecordTable<CheckpointId, Checkpoint>;

/// The tasks of a checkpoint in a file: a JSON array of all of them, or an object with the delta.
#[derive(Serialize)]
#[serde(untagged)]
pub enum WrittenTasks {
    All(Vec<Task>),
    Compact(TaskListDelta),
}

/// A delta. The tasks of `after` are carried over, except those of the sources in `without` and `own`.
#[derive(Serialize, Deserialize)]
pub struct TaskListDelta {
    after: CheckpointId,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    without: Vec<SourceId>,
    own: Vec<OwnTask>,
}

/// A task as a delta against the earlier task of its source.
#[derive(Serialize, Deserialize)]
struct OwnTask {
    source: SourceId,
    state: TaskState,
    /// The number of layers that the chain shares with the start of the earlier one.
    kept: usize,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    layers: Vec<LayerId>,
    as_of_ms: u64,
    /// `None` repeats the earlier task.
    #[serde(skip_serializing_if = "Option::is_none")]
    stats: Option<Box<TaskStats>>,
    /// Likewise.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "serialize_in_full")]
    warnings: Option<Vec<Text>>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    passed: BTreeMap<NodeId, SourceSkip>,
    #[serde(skip_serializing_if = "Option::is_none")]
    side: Option<ReadingOrder>,
    #[serde(skip_serializing_if = "Option::is_none")]
    base: Option<Box<RecoveryPointBase>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    forgotten: Option<Forgotten>,
}

impl OwnTask {
    fn new(task: &Task, earlier: &TaskContent) -> Self {
        let kept = task.layers_in_common(earlier);
        Self {
            source: task.source,
            state: task.state,
            kept,
            layers: task.layers.iter().skip(kept).copied().collect(),
            as_of_ms: task.as_of_ms,
            stats: if task.stats == earlier.stats { None } else { Some(Box::new(task.stats.clone())) },
            warnings: if task.warnings == earlier.warnings { None } else { Some(task.warnings.to_vec()) },
            passed: task.passed.clone(),
            side: task.side,
            base: task.base.clone(),
            forgotten: task.forgotten,
        }
    }

    fn expand(&self, earlier: &TaskContent) -> Option<Task> {
        let content = TaskContent {
            layers: [earlier.layers.get(..self.kept)?, &self.layers].concat(),
            as_of_ms: self.as_of_ms,
            stats: self.stats.as_deref().unwrap_or(&earlier.stats).clone(),
            warnings: match &self.warnings {
                Some(own) => Arc::from(own.as_slice()),
                None => Arc::clone(&earlier.warnings),
            },
            passed: self.passed.clone(),
            side: self.side,
            base: self.base.clone(),
            forgotten: self.forgotten,
        };
        Some(Task { source: self.source, state: self.state, content: Arc::new(content) })
    }
}

impl TaskListDelta {
    /// Both lists of tasks are in the order of their sources.
    fn new(tasks: &[Task], before: &Checkpoint) -> Self {
        let mut compact = Self { after: before.id, without: Vec::new(), own: Vec::new() };
        let mut earlier_tasks = before.tasks.iter().peekable();
        for task in tasks {
            while let Some(gone) = earlier_tasks.next_if(|earlier| earlier.source < task.source) {
                compact.without.push(gone.source);
            }
            match earlier_tasks.next_if(|earlier| earlier.source == task.source) {
                Some(earlier) if task.state == TaskState::Carried && task.has_content_of(earlier) => {}
                Some(earlier) => compact.own.push(OwnTask::new(task, earlier)),
                None => compact.own.push(OwnTask::new(task, &TaskContent::default())),
            }
        }
        compact.without.extend(earlier_tasks.map(|gone| gone.source));
        compact
    }

    /// `None` if a chain of `before` is too short.
    fn expand(&self, before: &Checkpoint) -> Option<Vec<Task>> {
        let mut tasks: Vec<Task> = before.tasks.iter().map(Task::carried).collect();
        tasks.retain(|task| !self.without.contains(&task.source));
        for own in &self.own {
            match tasks.binary_search_by_key(&own.source, |task| task.source) {
                Ok(at) => *tasks.get_mut(at)? = own.expand(tasks.get(at)?)?,
                Err(at) => tasks.insert(at, own.expand(&TaskContent::default())?),
            }
        }
        Some(tasks)
    }
}

/// The compact form of one of `all` checkpoints.
pub fn compact(checkpoint: &Checkpoint, all: &Checkpoints) -> Checkpoint<WrittenTasks> {
    let is_in_order = |c: &Checkpoint| c.tasks.is_sorted_by(|a, b| a.source < b.source);
    let tasks = match all.before(checkpoint.seq, checkpoint.id).next() {
        Some(before) if checkpoint.is_complete() && is_in_order(checkpoint) && is_in_order(before) => {
            WrittenTasks::Compact(TaskListDelta::new(&checkpoint.tasks, before))
        }
        _ => WrittenTasks::All(checkpoint.tasks.clone()),
    };
    checkpoint.with_tasks(tasks)
}

/// Checkpoints of either form that were read, in any order.
#[derive(Default)]
pub struct ReadCheckpoints {
    all: Vec<Checkpoint<WrittenTasks>>,
    pool: TaskPool,
}

impl ReadCheckpoints {
    pub fn push(&mut self, mut checkpoint: Checkpoint<WrittenTasks>) {
        if let WrittenTasks::All(tasks) = &mut checkpoint.tasks {
            for task in tasks {
                self.pool.share(task);
            }
        }
        self.all.push(checkpoint);
    }

    pub fn ids(&self) -> impl Iterator<Item = CheckpointId> {
        self.all.iter().map(|checkpoint| checkpoint.id)
    }

    /// Puts them into a table, which may hold the checkpoints that they build on. Those that are `known` share memory.
    pub fn expand_into(mut self, table: &mut Checkpoints, known: &Checkpoints) -> Result<(), Text> {
        self.all.sort_by_cached_key(|checkpoint| (checkpoint.seq, checkpoint.id));
        for written in self.all {
            let tasks = match &written.tasks {
                WrittenTasks::All(tasks) => Some(tasks.clone()),
                WrittenTasks::Compact(compact) => table.get(&compact.after).and_then(|before| compact.expand(before)),
            };
            let Some(tasks) = tasks else {
                return Err(t!("the record of checkpoint {} is inconsistent with the previous one", written.seq));
            };
            table.insert_sharing(written.id, written.with_tasks(tasks), known);
        }
        Ok(())
    }
}

/// An untagged enum would buffer each value before it tries the variants.
struct TasksVisitor;

impl<'de> Visitor<'de> for TasksVisitor {
    type Value = WrittenTasks;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("tasks")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, array: A) -> Result<WrittenTasks, A::Error> {
        Vec::deserialize(SeqAccessDeserializer::new(array)).map(WrittenTasks::All)
    }

    fn visit_map<A: MapAccess<'de>>(self, object: A) -> Result<WrittenTasks, A::Error> {
        TaskListDelta::deserialize(MapAccessDeserializer::new(object)).map(WrittenTasks::Compact)
    }
}

impl<'de> Deserialize<'de> for WrittenTasks {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        d.deserialize_any(TasksVisitor)
    }
}

/// Shares the tasks while an array is read, so that their repetitions are never in memory together.
impl<'de> Visitor<'de> for ReadCheckpoints {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("checkpoints")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut array: A) -> Result<Self, A::Error> {
        while let Some(checkpoint) = array.next_element()? {
            self.push(checkpoint);
        }
        Ok(self)
    }
}

impl<'de> Deserialize<'de> for ReadCheckpoints {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        d.deserialize_seq(Self::default())
    }
}
