//! After each backup of this node's folders, looks for database servers that run in them. Each gets a source, and its
//! first backup at once. The command `backup` does the same before it starts.

use std::sync::Arc;

use zoneward_model::commands::Command;
use zoneward_model::records::{CheckpointKind, State, TaskState};
use zoneward_sectors::ids::{CheckpointId, NodeId, SourceId};
use zoneward_sources::{ReadingDevice, found_databases};
use zoneward_zone::Authority;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::log::dropped;

use super::{Service, StopSignal, TICK};
use crate::node::RunningNode;

pub(super) struct DatabaseFinder;

impl Service for DatabaseFinder {
    fn name(&self) -> &'static str {
        "database-finder"
    }

    fn run(&self, node: &Arc<RunningNode>, stop: &StopSignal) -> Result<(), ZoneError> {
        let mut seen_seq = newest_seq(&node.cluster.view());
        while stop.nap(node, TICK) {
            let state = node.cluster.view();
            let folders = folders_read_after(&state, node.id(), seen_seq);
            seen_seq = newest_seq(&state);
            if !folders.is_empty() {
                // The next backup of these folders tries again.
                dropped("add the databases in a folder", add_databases(node, &state, &folders));
            }
        }
        Ok(())
    }
}

fn newest_seq(state: &State) -> u64 {
    state.history().next_back().map_or(0, |checkpoint| checkpoint.seq)
}

fn folders_read_after(state: &State, me: NodeId, seq: u64) -> Vec<SourceId> {
    let tasks = state.history().rev().take_while(|checkpoint| checkpoint.seq > seq).flat_map(|it| &it.tasks);
    let sources = tasks.filter(|task| task.state == TaskState::Done).filter_map(|task| state.sources.get(&task.source));
    sources.filter(|source| source.is_on(me) && state.is_folder(source)).map(|source| source.id).collect()
}

fn add_databases(node: &Arc<RunningNode>, state: &State, folders: &[SourceId]) -> Result<(), ZoneError> {
    let Some(parts) = &node.parts else { return Ok(()) };
    let here = ReadingDevice { home: parts.home.dir(), state, node: node.id() };
    let mut sources = Vec::new();
    found_databases::add_each(here, folders, &node.stop, |source| -> Result<(), ZoneError> {
        for command in found_databases::commands(&source) {
            node.propose(command)?;
        }
        tracing::info!(source = %source.id, "a database server in a folder has become a source");
        sources.push(source.id);
        Ok(())
    })?;
    if !sources.is_empty() {
        let checkpoint = CheckpointId::random();
        let checkpoint_kind = CheckpointKind::Incremental;
        node.propose(Command::OpenCheckpoint { checkpoint, checkpoint_kind, sources, allow_empty: false })?;
    }
    Ok(())
}
