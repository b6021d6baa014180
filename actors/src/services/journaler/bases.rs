//! A recovery point records only the changes since a backup, its *base*. After the loss of the node it is useless
//! unless a target leads to that base. So this file chooses the newest published backup of a source. Without a quorum
//! that is an offline backup, until the zone has a later backup.

use std::sync::Arc;
use std::time::SystemTime;

use parking_lot::Mutex;
use zoneward_model::records::{CheckpointState, Source, State, Task};
use zoneward_model::sources::continuous::RecoveryPointBase;
use zoneward_sectors::ids::{CheckpointId, LayerId};
use zoneward_zone::home::files;
use zoneward_zone::state::offline_state;
use zoneward_zone::util::log::dropped;

use crate::node::RunningNode;

pub(super) struct JournalBase {
    pub base: RecoveryPointBase,
    pub layers: Vec<LayerId>,
    /// The private state, if the base is an offline backup.
    pub aside: Option<Arc<State>>,
}

/// The state directory's private state, as it was when its file was last changed.
#[derive(Default)]
pub(super) struct OfflineStateCache(Mutex<Option<(SystemTime, Arc<State>)>>);

impl OfflineStateCache {
    fn get(&self, node: &RunningNode) -> Option<Arc<State>> {
        let home = &node.parts.as_ref()?.home;
        let mut known = self.0.lock();
        let cached_at = known.as_ref().map(|(at, _)| *at);
        match files::OFFLINE_STATE.path(home.dir()).metadata().and_then(|file| file.modified()) {
            Err(_) => *known = None,
            Ok(at) if cached_at == Some(at) || node.makes_offline_backup() => {}
            Ok(at) => match offline_state::read(home) {
                Ok(state) => *known = Some((at, Arc::new(state.unwrap_or_default()))),
                Err(e) => dropped::<(), _>("read the offline backups", Err(e)),
            },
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
pub(super) fn choose(
    node: &RunningNode,
    state: &State,
    source: &Source,
    current: Option<CheckpointId>,
) -> Option<JournalBase> {
    let newest = state.newest().and_then(|c| c.tasks.iter().find(|task| task.source == source.id));
    if let Some(private) = node.journaler.aside.get(node)
        && let Some(task) = offline_task(&private, source, newest)
        && let Some(chosen) = base_of(state, source, task, Some(private.clone()))
    {
        return Some(chosen);
    }
    if let Some(task) = newest
        && let Some(base) = &task.base
        && Some(base.id) == current
    {
        return base_of(state, source, task, None);
    }
    base_of(state, source, published(state, source)?, None)
}

/// The base that a task offers, if the node that read it still backs the source up.
fn base_of(state: &State, source: &Source, task: &Task, aside: Option<Arc<State>>) -> Option<JournalBase> {
    let base = *task.base.as_deref()?;
    if !state.follows(base.node, source) {
        return None;
    }
    Some(JournalBase { base, layers: task.layers.clone(), aside })
}

/// The source's published task in the private state, if an offline backup read it and the zone's `newest` task is no
/// later.
fn offline_task<'s>(private: &'s State, source: &Source, newest: Option<&Task>) -> Option<&'s Task> {
    let task = published(private, source)?;
    let base = task.base.as_ref()?.id;
    let is_offline = private.offline_backups().iter().any(|c| c.id == base);
    let zone_read_ms = newest.map(|task| task.order().after_ms);
    let departure_ms = private.departure().map(|departure| departure.at_ms);
    if !is_offline || is_overtaken(zone_read_ms, departure_ms) {
        return None;
    }
    Some(task)
}

/// True if the zone has a backup of a source from after this node's departure.
fn is_overtaken(zone_read_ms: Option<u64>, departure_ms: Option<u64>) -> bool {
    match (zone_read_ms, departure_ms) {
        (None, _) => false,
        (Some(_), None) => true,
        (Some(read_ms), Some(departure_ms)) => read_ms > departure_ms,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_offline_backup_is_overtaken_only_by_a_reading_after_the_departure() {
        for (zone_read_ms, departure_ms, expected) in [
            (None, None, false),
            (None, Some(5), false),
            (Some(4), Some(5), false),
            (Some(5), Some(5), false),
            (Some(6), Some(5), true),
            (Some(0), None, true),
        ] {
            assert_eq!(is_overtaken(zone_read_ms, departure_ms), expected, "{zone_read_ms:?} {departure_ms:?}");
        }
    }
}
