//! The targets that a recovery can reach may hold only a part of a checkpoint: copies on a slow target lag behind its
//! head, and a source with one copy may be stored elsewhere. This file lists the missing parts before a restore begins,
//! with the targets that have them and the newest older checkpoints that are complete. It reads only the state.

use std::collections::BTreeSet;

use zoneward_model::planning::rotation::WholeBackupFinder;
use zoneward_model::records::{Checkpoint, Source, State, TargetRecord};
use zoneward_sectors::ids::TargetId;

/// A checkpoint that the available targets cannot fully restore.
#[derive(Debug)]
pub struct IncompleteCheckpoint<'a> {
    pub sectors: usize,
    /// The newest older checkpoint that lacks none, and has one of these sources.
    pub whole: Option<&'a Checkpoint>,
    pub sources: Vec<IncompleteSource<'a>>,
}

/// A source of such a checkpoint that lacks sectors.
#[derive(Debug)]
pub struct IncompleteSource<'a> {
    pub source: &'a Source,
    /// The other targets that have some of them.
    pub on: Vec<&'a TargetRecord>,
    /// The newest older checkpoint in which the source is complete.
    pub whole: Option<&'a Checkpoint>,
}

/// The gap in a checkpoint, if it has one.
pub fn gap<'a>(
    state: &'a State,
    checkpoint: &Checkpoint,
    available: &BTreeSet<TargetId>,
) -> Option<IncompleteCheckpoint<'a>> {
    let mut within = WholeBackupFinder::new(state, state.sectors_on(|target| available.contains(&target)));
    let mut older = state.complete();
    older.retain(|other| other.seq < checkpoint.seq);
    let mut sectors = BTreeSet::new();
    let mut sources = Vec::new();
    for task in &checkpoint.tasks {
        let mut missing = within.lacks(&task.layers);
        if !missing.is_empty()
            && let Some(source) = state.source_ever(task.source)
        {
            let whole = within.last(&older, task.source).map(|(whole, _)| whole);
            sources.push(IncompleteSource { source, on: state.targets_with(&missing), whole });
        }
        sectors.append(&mut missing);
    }
    if sectors.is_empty() {
        return None;
    }
    let whole = older.into_iter().rev().find(|other| {
        // A checkpoint from before a source existed would only bring older files of the others.
        let has_incomplete_source = sources.iter().any(|it| other.task(it.source.id).is_some());
        has_incomplete_source && other.tasks.iter().all(|task| within.holds(&task.layers))
    });
    Some(IncompleteCheckpoint { sectors: sectors.len(), whole, sources })
}
