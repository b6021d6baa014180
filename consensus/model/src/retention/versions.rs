//! A checkpoint holds every source, but each source has a history of its own. A *version* is one reading of a source:
//! its task, and the later tasks that carry it.
//!
//! A version is forgotten like a checkpoint, under the same rules. The mark is part of the task's content, so a
//! checkpoint that carries the task carries the mark too. After the grace period the task leaves every checkpoint, and
//! garbage collection frees what nothing else needs.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use zoneward_base::ids::{CheckpointId, SourceId};

use crate::commands::edit_conflicts::digest;
use crate::commands::owner_approval::OwnerAction;
use crate::records::{Checkpoint, Forgotten, State, Task, TaskState};

/// The feature level of marks on versions, of a source's own retention policy, and of moving a source.
pub const LEVEL: u32 = 6;

/// Names the version of a source that a checkpoint holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct VersionRef {
    pub source: SourceId,
    pub checkpoint: CheckpointId,
}

/// The act by which the owner forgets versions.
pub fn forget_act(versions: &[VersionRef], now: bool) -> OwnerAction<'static> {
    OwnerAction::ForgetVersions { digest: digest(&versions), now }
}

#[derive(Clone, Debug)]
pub struct Version<'a> {
    pub task: &'a Task,
    /// The checkpoint by whose number the version is known: the first one that holds it. While the version has no mark,
    /// forgotten checkpoints do not count, unless it has no other.
    pub checkpoint: &'a Checkpoint,
    /// All checkpoints that hold it, oldest first.
    pub holders: Vec<&'a Checkpoint>,
}

impl Version<'_> {
    pub fn reference(&self) -> VersionRef {
        VersionRef { source: self.task.source, checkpoint: self.checkpoint.id }
    }

    /// Its references in all its holders.
    pub fn references(&self) -> impl Iterator<Item = VersionRef> {
        self.holders.iter().map(|holder| VersionRef { source: self.task.source, checkpoint: holder.id })
    }

    /// Its own mark, or that of its checkpoint if all its holders are forgotten.
    pub fn forgotten(&self) -> Option<Forgotten> {
        self.task.forgotten.or(self.checkpoint.forgotten)
    }

    /// Two readings have the same time while the zone's clock stands still, so the content is compared too.
    fn is_carried_by(&self, task: &Task) -> bool {
        let own = self.task;
        task.state == TaskState::Carried
            && (task.shares(own)
                || (task.as_of_ms == own.as_of_ms && task.layers == own.layers && task.forgotten == own.forgotten))
    }
}

impl Checkpoint {
    /// True if it has a mark, or one of its versions has.
    pub fn has_forgotten(&self) -> bool {
        self.forgotten.is_some() || self.tasks.iter().any(|task| task.forgotten.is_some())
    }

    /// This checkpoint without the tasks that `goes` selects, and without the compactions of their sources.
    pub fn without(&self, goes: impl Fn(&Task) -> bool) -> Cow<'_, Self> {
        let going = BTreeSet::from_iter(self.tasks.iter().filter(|task| goes(task)).map(|task| task.source));
        if going.is_empty() {
            return Cow::Borrowed(self);
        }
        let mut rest = self.clone();
        rest.tasks.retain(|task| !going.contains(&task.source));
        rest.folds.retain(|fold| !going.contains(&fold.source));
        rest.forgotten_sources.extend(going);
        Cow::Owned(rest)
    }
}

impl State {
    /// The versions of the sources that `is_meant` selects, each oldest first.
    pub fn versions_where(&self, is_meant: impl Fn(SourceId) -> bool) -> BTreeMap<SourceId, Vec<Version<'_>>> {
        let mut all: BTreeMap<SourceId, Vec<Version<'_>>> = BTreeMap::new();
        for checkpoint in self.history() {
            for task in checkpoint.tasks.iter().filter(|task| !task.layers.is_empty() && is_meant(task.source)) {
                let versions = all.entry(task.source).or_default();
                match versions.last_mut() {
                    Some(last) if last.is_carried_by(task) => {
                        if task.forgotten.is_none()
                            && last.checkpoint.forgotten.is_some()
                            && checkpoint.forgotten.is_none()
                        {
                            last.checkpoint = checkpoint;
                        }
                        last.holders.push(checkpoint);
                    }
                    _ => versions.push(Version { task, checkpoint, holders: vec![checkpoint] }),
                }
            }
        }
        all
    }

    /// The versions of a source, oldest first.
    pub fn versions(&self, source: SourceId) -> Vec<Version<'_>> {
        self.versions_where(|id| id == source).remove(&source).unwrap_or_default()
    }

    /// The versions that these references name, each once.
    pub fn versions_named(&self, references: &[VersionRef]) -> Vec<Version<'_>> {
        if references.is_empty() {
            return Vec::new();
        }
        let named = BTreeSet::from_iter(references);
        let sources = BTreeSet::from_iter(references.iter().map(|reference| reference.source));
        let all = self.versions_where(|source| sources.contains(&source)).into_values().flatten();
        all.filter(|version| version.references().any(|reference| named.contains(&reference))).collect()
    }

    /// The references of these versions in all their holders.
    pub fn in_all_holders(&self, references: &[VersionRef]) -> BTreeSet<VersionRef> {
        self.versions_named(references).iter().flat_map(Version::references).collect()
    }

    pub fn task_at(&self, reference: VersionRef) -> Option<&Task> {
        self.checkpoints.get(&reference.checkpoint)?.task(reference.source)
    }

    /// True if the next backup of a source builds on its task in this checkpoint.
    pub fn is_backup_base(&self, reference: VersionRef) -> bool {
        let newest_holder = self.history().rev().find(|checkpoint| checkpoint.task(reference.source).is_some());
        self.sources.contains_key(&reference.source) && newest_holder.is_some_and(|c| c.id == reference.checkpoint)
    }

    /// True if the zone's retention policy judges a removed source apart from the others.
    pub fn separates_histories(&self) -> bool {
        self.feature_level() >= LEVEL && !self.policy.keeps_whole_checkpoints
    }

    /// Takes these tasks out of their checkpoints. A checkpoint that has no other leaves too, unless it is the newest.
    /// Returns the checkpoints that changed.
    pub fn remove_tasks(&mut self, tasks: &BTreeSet<VersionRef>) -> BTreeSet<CheckpointId> {
        let changed = BTreeSet::from_iter(tasks.iter().map(|task| task.checkpoint));
        let newest = self.newest().map(|newest| newest.id);
        for &id in &changed {
            let Some(checkpoint) = self.checkpoints.get(&id) else { continue };
            let goes = |task: &Task| tasks.contains(&VersionRef { source: task.source, checkpoint: id });
            let rest = checkpoint.without(goes).into_owned();
            if rest.tasks.is_empty() && Some(id) != newest {
                self.checkpoints.remove(&id);
            } else {
                self.checkpoints.insert(id, rest);
            }
        }
        changed
    }
}

/// The tasks that leave with the next garbage collection: those of forgotten versions whose grace period is over, and
/// those of erased sources. One on which a journal or the head of a slow target relies stays, unless the owner asked
/// for no grace period.
pub fn over(state: &State) -> BTreeSet<VersionRef> {
    let erased = state.erased_sources();
    let mut leaving = BTreeSet::new();
    let mut relied_on = None;
    for checkpoint in state.history() {
        for task in &checkpoint.tasks {
            let reference = VersionRef { source: task.source, checkpoint: checkpoint.id };
            if erased.contains(&task.source) {
                leaving.insert(reference);
                continue;
            }
            let Some(mark) = task.forgotten else { continue };
            if !mark.is_over(state) || state.is_backup_base(reference) {
                continue;
            }
            let (bases, under_heads) = relied_on.get_or_insert_with(|| (state.under_journals(), state.under_heads()));
            let is_relied_on = bases.contains(&checkpoint.id) || under_heads.contains(&checkpoint.seq);
            if mark.now || !is_relied_on {
                leaving.insert(reference);
            }
        }
    }
    leaving
}
