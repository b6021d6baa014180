//! The watcher does the small things that must follow each change of the state promptly, and so cannot wait behind a
//! slow chore. It logs what the node sees around it, leaves the node's address on the targets, and keeps the file
//! watches of continuous sources.

mod address_note;
mod note_visits;
mod watch_log;

use std::sync::Arc;
use std::time::Duration;

use zoneward_sources::kinds::folder::watch::FolderWatches;
use zoneward_zone::errors::ZoneError;

use super::{Service, StopSignal, TICK};
use crate::node::RunningNode;

pub(super) struct Watcher;

impl Service for Watcher {
    fn name(&self) -> &'static str {
        "watcher"
    }

    fn run(&self, node: &Arc<RunningNode>, stop: &StopSignal) -> Result<(), ZoneError> {
        let mut log = watch_log::LogWatch::new();
        let mut visits = note_visits::Visits::default();
        let mut folders = FolderWatches::default();
        let mut applied = None;
        let mut pause = Duration::ZERO;
        while stop.pause(pause) && !node.stopping() {
            log.look(node);
            let next_visit = visits.look(node);
            folders.keep(&node.cluster.view(), node.id());
            if node.cluster.is_idling() {
                node.cluster.park_while_idling(next_visit);
                continue;
            }
            let next = async { tokio::time::timeout(TICK, node.cluster.applied_beyond(applied)).await };
            match node.cluster.runtime().block_on(next) {
                Ok(None) => pause = TICK,
                Ok(index) => applied = index,
                Err(_) => {}
            }
        }
        Ok(())
    }
}
