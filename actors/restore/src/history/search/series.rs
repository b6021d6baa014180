//! Searches many checkpoints in a row. A backup changes few sources, so the matches in the others are repeated from a
//! bounded cache. A branch's matches must be dropped when its layers change, or when one of its nested sources is read
//! again: the time of a reading decides between those.

use zoneward_model::records::{Checkpoint, Task, TaskState};
use zoneward_sectors::ids::CheckpointId;
use zoneward_zone::errors::ZoneError;

use super::HistorySearch;
use crate::HeldSource;
use crate::history::{HistoryItem, or_error};
use crate::tree::{Branch, PlacedSource, branches};

/// Matches that are remembered. A branch with more than its share is searched in each checkpoint.
const MATCHES_MAX: usize = if cfg!(test) { 8 } else { 50_000 };

/// The sources of a branch, and their matches if those are known.
struct BranchMatches<T> {
    sources: Vec<HeldSource>,
    matches: Option<Vec<T>>,
}

/// Whether a task only repeats the one of the checkpoint before, without a new reading.
fn is_carried(before: Option<&Task>, now: &Task) -> bool {
    let Some(before) = before else { return false };
    now.state == TaskState::Carried && before.content == now.content
}

impl<T> BranchMatches<T> {
    /// Advances to a checkpoint with the same sources. True if a layer is no longer used.
    fn advance(&mut self, before: &Checkpoint, now: &Checkpoint) -> bool {
        let is_nested = self.sources.len() > 1;
        let mut drops_layer = false;
        for held in &mut self.sources {
            let Some(task) = now.task(held.source) else { continue };
            if held.layers != task.layers {
                drops_layer |= !task.layers.starts_with(&held.layers);
                held.layers.clone_from(&task.layers);
                self.matches = None;
            }
            // Among nested sources, the time of a reading counts too.
            if is_nested && !is_carried(before.task(held.source), task) {
                self.matches = None;
            }
        }
        drops_layer
    }
}

impl HistorySearch<'_> {
    /// Calls `tell` with each checkpoint's number and each of its matches, as [`Self::within`] finds them and `shape`
    /// converts them. An unreadable source does not hide the others: the first failure is returned at the end.
    pub fn each<T>(
        &self,
        checkpoints: impl IntoIterator<Item = CheckpointId>,
        shape: impl Fn(HistoryItem) -> T,
        mut tell: impl FnMut(u64, &T),
    ) -> Result<(), ZoneError> {
        let state = self.history.state();
        let mut all: Vec<BranchMatches<T>> = Vec::new();
        let mut last = None;
        let mut failure = None;
        for checkpoint in checkpoints.into_iter().filter_map(|id| state.checkpoints.get(&id)) {
            self.advance(&mut all, last.replace(checkpoint), checkpoint);
            let share = MATCHES_MAX / all.len().max(1);
            for searched in &mut all {
                match self.report_branch(searched, checkpoint, share, &shape, &mut tell) {
                    Ok(()) => {}
                    Err(e @ (ZoneError::Interrupted | ZoneError::OwnerOnly(_))) => return Err(e),
                    Err(e) => failure = failure.or(Some(e)),
                }
            }
        }
        match failure {
            Some(first) => Err(first),
            None => Ok(()),
        }
    }

    fn branches_of(&self, checkpoint: &Checkpoint, sources: Vec<HeldSource>) -> Vec<Branch> {
        branches(self.history.state(), checkpoint.id, sources.into_iter().map(PlacedSource::by_name).collect())
    }

    fn advance<T>(&self, all: &mut Vec<BranchMatches<T>>, before: Option<&Checkpoint>, now: &Checkpoint) {
        let known = || all.iter().flat_map(|searched| &searched.sources);
        let filled = || now.tasks.iter().filter(|task| !task.layers.is_empty());
        let goes_on =
            |task: &Task| known().any(|held| held.source == task.source) && !self.history.parts.are_lost(&task.layers);
        let has_same_sources = known().count() == filled().count() && filled().all(goes_on);
        let mut drops_layer = false;
        match before {
            Some(before) if has_same_sources => {
                for searched in all.iter_mut() {
                    drops_layer |= searched.advance(before, now);
                }
            }
            _ => {
                let unknown =
                    |branch: &Branch| BranchMatches { sources: branch.sources().cloned().collect(), matches: None };
                *all = self.branches_of(now, self.history.surviving(now.id)).iter().map(unknown).collect();
                drops_layer = true;
            }
        }
        if drops_layer {
            self.scanner.keep_only(all.iter().flat_map(|searched| &searched.sources));
        }
    }

    fn report_branch<T>(
        &self,
        searched: &mut BranchMatches<T>,
        checkpoint: &Checkpoint,
        share: usize,
        shape: &impl Fn(HistoryItem) -> T,
        tell: &mut impl FnMut(u64, &T),
    ) -> Result<(), ZoneError> {
        if let Some(matches) = &searched.matches {
            for found in matches {
                tell(checkpoint.seq, found);
            }
            return Ok(());
        }
        let mut matches = Vec::new();
        for branch in self.branches_of(checkpoint, searched.sources.clone()) {
            for item in or_error(self.walk(branch)) {
                let found = shape(item?);
                tell(checkpoint.seq, &found);
                if matches.len() <= share {
                    matches.push(found);
                }
            }
        }
        if matches.len() <= share {
            searched.matches = Some(matches);
        }
        Ok(())
    }
}
