//! Keeps sources of a low priority from holding up the important ones. Pure.
//!
//! They get checkpoints of their own. Such a *minor* checkpoint runs beside an important one, and its packer makes way.

use zoneward_base::ids::{NodeId, SourceId};

use crate::levels::IMPORTANT;
use crate::model::{Checkpoint, Source, State, Task, TaskState};
use crate::work::Work;

/// The feature level of a schedule that keeps all priorities in one checkpoint.
pub const LEVEL: u32 = 3;

impl Source {
    pub fn is_important(&self) -> bool {
        self.priority >= IMPORTANT
    }

    /// Whether others make way for it. Another computer's files may take days, and never hold up a device's own.
    fn goes_first(&self) -> bool {
        self.is_important() && !self.is_remote()
    }
}

impl State {
    pub fn is_important(&self, source: SourceId) -> bool {
        self.source_ever(source).is_some_and(Source::goes_first)
    }

    /// True if a checkpoint reads sources, and no important one.
    pub fn is_minor(&self, c: &Checkpoint) -> bool {
        c.reads().next().is_some() && !c.reads().any(|id| self.is_important(id))
    }

    /// True if a backup of these sources is to run beside a checkpoint, and not after it.
    pub fn overtakes(&self, sources: &[SourceId], c: &Checkpoint) -> bool {
        self.is_minor(c) && sources.iter().any(|id| self.is_important(*id))
    }

    /// True if a node should leave a checkpoint for important work. Only folders and remote sources go on where they were left.
    pub fn should_make_way(&self, node: NodeId, c: &Checkpoint, now_ms: u64) -> bool {
        let waits = |other: &Checkpoint, t: &Task| {
            let is_mine = |s: &Source| s.goes_first() && self.should_read(node, other.id, s, now_ms);
            t.state == TaskState::Running
                && self.sources.get(&t.source).is_some_and(is_mine)
                && self.lease_of(&Work::Pack { checkpoint: other.id, source: t.source }).is_none()
        };
        self.is_minor(c)
            && c.reads().filter_map(|id| self.source_ever(id)).all(|s| s.workload().is_none() || s.is_remote())
            && self
                .running_all()
                .iter()
                .any(|other| other.rewrite.is_none() && other.tasks.iter().any(|t| waits(other, t)))
    }
}
