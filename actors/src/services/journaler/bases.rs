//! Chooses the backup that a source's moments build on. On a trip that is a side backup.

use std::sync::Arc;
use std::time::SystemTime;

use parking_lot::Mutex;
use zoneward_consensus::continuous::Base;
use zoneward_consensus::model::{CheckpointState, Source, State, Task};
use zoneward_sectors::ids::{CheckpointId, LayerId};
use zoneward_zone::home::files;
use zoneward_zone::log::dropped;
use zoneward_zone::side_state;

use crate::node::Node;

pub(super) struct Chosen {
    pub base: Base,
    pub layers: Vec<LayerId>,
    /// The private state, if the base is a side backup.
    pub aside: Option<Arc<State>>,
}

/// The home's private state, as it was when its file was last changed.
#[derive(Default)]
pub(super) struct Aside(Mutex<Option<(SystemTime, Arc<State>)>>);

impl Aside {
    fn get(&self, node: &Node) -> Option<Arc<State>> {
        let home = &node.parts.as_ref()?.home;
        let mut known = self.0.lock();
        match files::SIDE_STATE.path(home.dir()).metadata().and_then(|file| file.modified()) {
            Err(_) => *known = None,
            Ok(at) if known.as_ref().is_some_and(|(read, _)| *read == at) || node.makes_side_backup() => {}
            Ok(at) => {
                let read = side_state::read(home).map(|state| *known = Some((at, Arc::new(state.unwrap_or_default()))));
                dropped("read the side backups", read);
            }
        }
        known.as_ref().map(|(_, state)| state.clone())
    }
}

/// A source in the newest checkpoint that a target leads to.
fn published<'s>(state: &'s State, source: &Source) -> Option<&'s Task> {
    let newest = state.history().rfind(|c| c.state == CheckpointState::Published)?;
    newest.tasks.iter().find(|task| task.source == source.id)
}

/// The newest base that a target leads to. The `current` one stays if the zone has just adopted it.
pub(super) fn choose(node: &Node, state: &State, source: &Source, current: Option<CheckpointId>) -> Option<Chosen> {
    let chosen = |task: &Task, aside| {
        let base = *task.base.as_deref().filter(|base| state.follows(base.node, source))?;
        Some(Chosen { base, layers: task.layers.clone(), aside })
    };
    let newest = state.newest().and_then(|c| c.tasks.iter().find(|task| task.source == source.id));
    let side = node.journaler.aside.get(node).and_then(|private| {
        let task = published(&private, source)?;
        let base = task.base.as_ref()?.id;
        let is_side = private.side_backups().iter().any(|c| c.id == base);
        let is_overtaken =
            newest.is_some_and(|read| Some(read.order().after_ms) > private.departure().map(|d| d.at_ms));
        chosen(task, Some(private.clone())).filter(|_| is_side && !is_overtaken)
    });
    let adopted = newest.filter(|task| task.base.as_ref().is_some_and(|base| Some(base.id) == current));
    side.or_else(|| chosen(adopted.or_else(|| published(state, source))?, None))
}
