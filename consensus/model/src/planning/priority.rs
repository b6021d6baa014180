//! A first backup of a film collection may take days, and tonight's documents must not queue behind it.
//!
//! So sources of a low priority get checkpoints of their own. Such a *minor* checkpoint runs beside an important one,
//! and its packer yields to important work. It yields only if all its sources can be resumed where they were left.

use zoneward_base::ids::{NodeId, SourceId};

use crate::health::safety_rating::IMPORTANT;
use crate::planning::work::Work;
use crate::records::{Checkpoint, Source, State, TaskState};

impl Source {
    pub fn is_important(&self) -> bool {
        self.priority >= IMPORTANT
    }

    /// Whether other sources yield to it. Another computer's files may take days, and never block a node's own.
    fn goes_first(&self) -> bool {
        self.is_important() && !self.is_remote()
    }
}

impl State {
    pub fn is_important(&self, source: SourceId) -> bool {
        self.source_ever(source).is_some_and(Source::goes_first)
    }

    /// True if a checkpoint reads sources, and no important one.
    pub fn is_minor(&self, checkpoint: &Checkpoint) -> bool {
        checkpoint.reads().next().is_some() && !checkpoint.reads().any(|id| self.is_important(id))
    }

    /// True if a backup of these sources is to run beside a checkpoint, and not after it.
    pub fn overtakes(&self, sources: &[SourceId], checkpoint: &Checkpoint) -> bool {
        self.is_minor(checkpoint) && sources.iter().any(|id| self.is_important(*id))
    }

    /// True if a node should leave a checkpoint for important work. Only folders and remote sources can be resumed.
    pub fn should_make_way(&self, node: NodeId, checkpoint: &Checkpoint, now_ms: u64) -> bool {
        if !self.is_minor(checkpoint) {
            return false;
        }
        let mut sources = checkpoint.reads().filter_map(|id| self.source_ever(id));
        let can_be_resumed = sources.all(|source| source.workload().is_none() || source.is_remote());
        can_be_resumed && self.running_all().into_iter().any(|other| self.has_important_task_for(node, other, now_ms))
    }

    /// True if a checkpoint has an unclaimed task of an important source that this node should read.
    fn has_important_task_for(&self, node: NodeId, checkpoint: &Checkpoint, now_ms: u64) -> bool {
        if checkpoint.rewrite.is_some() {
            return false;
        }
        for task in checkpoint.tasks.iter().filter(|task| task.state == TaskState::Running) {
            let Some(source) = self.sources.get(&task.source) else { continue };
            let is_for_node = source.goes_first() && self.should_read(node, checkpoint.id, source, now_ms);
            if is_for_node && self.lease_of(&Work::Pack { checkpoint: checkpoint.id, source: task.source }).is_none() {
                return true;
            }
        }
        false
    }
}
