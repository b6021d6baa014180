//! No retention rule covers abandoned checkpoints, so their records would pile up for ever. This module removes them.
//!
//! A record stays for a week, for those who ask about it. It stays longer while it is the last attempt at a source or
//! at a prune, because the scheduler goes by that, and while one of its sectors is left.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use crate::commands::apply::{StateChange, StateRow};
use crate::health::safety_rating::WEEK_MS;
use crate::records::{Checkpoint, CheckpointId, CheckpointState, SourceId, State, TaskState};

pub(crate) fn expire(change: &mut StateChange<'_>) {
    for id in unneeded(change.state, change.now) {
        change.state.checkpoints.remove(&id);
        if let Some(zone) = change.state.zone.as_mut() {
            zone.given_up += 1;
        }
        change.rows.extend([StateRow::Checkpoint(id), StateRow::Zone]);
    }
}

fn unneeded(state: &State, now_ms: u64) -> Vec<CheckpointId> {
    let is_abandoned = |checkpoint: &&Checkpoint| checkpoint.state == CheckpointState::Abandoned;
    let mut newest_first = Vec::from_iter(state.checkpoints.values().filter(is_abandoned));
    newest_first.sort_by_key(|checkpoint| Reverse(checkpoint.seq));
    let mut later = LaterAttempts::default();
    let mut unneeded = Vec::new();
    for checkpoint in newest_first {
        let is_last_attempt = later.add(state, checkpoint);
        let is_recent = now_ms.saturating_sub(ended_ms(checkpoint)) < WEEK_MS;
        if is_last_attempt || is_recent {
            continue;
        }
        // Another backup may have taken over some of its sectors.
        if state.sectors.of(checkpoint.id).next().is_none() {
            unneeded.push(checkpoint.id);
        }
    }
    unneeded
}

/// The work that the abandoned checkpoints after the present one have tried.
#[derive(Default)]
struct LaterAttempts {
    has_prune: bool,
    read: BTreeSet<SourceId>,
    refused: BTreeSet<SourceId>,
}

impl LaterAttempts {
    /// Adds the next older checkpoint. Returns true if it is the last attempt at work that has not succeeded since.
    fn add(&mut self, state: &State, checkpoint: &Checkpoint) -> bool {
        if checkpoint.is_prune() && !self.has_prune {
            self.has_prune = true;
            let mut stored_since = state.history().rev().take_while(|stored| stored.seq > checkpoint.seq);
            return !stored_since.any(Checkpoint::is_prune);
        }
        if checkpoint.rewrite.is_some() {
            return false;
        }
        let mut is_last_attempt = false;
        for task in checkpoint.tasks.iter().filter(|task| task.state != TaskState::Carried) {
            let is_latest = self.read.insert(task.source);
            is_last_attempt |= is_latest && is_unread_since(state, task.source, checkpoint);
        }
        for refused in &checkpoint.refused {
            let is_latest = self.refused.insert(refused.source);
            is_last_attempt |= is_latest && is_unread_since(state, refused.source, checkpoint);
        }
        is_last_attempt
    }
}

fn ended_ms(checkpoint: &Checkpoint) -> u64 {
    checkpoint.finished_ms.unwrap_or(checkpoint.started_ms)
}

/// True if a source is still backed up, and no backup has read it since this checkpoint ended.
fn is_unread_since(state: &State, source: SourceId, abandoned: &Checkpoint) -> bool {
    if !state.sources.contains_key(&source) {
        return false;
    }
    let Some(newest) = state.newest() else { return true };
    !newest.tasks.iter().any(|task| task.source == source && task.as_of_ms > ended_ms(abandoned))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::Command;
    use crate::records::CheckpointKind;
    use crate::samples as s;

    fn give_up(state: &mut State, n: u8, source: u8) {
        let open = s::backup(n, CheckpointKind::Full, source, true).remove(0);
        s::all_done(state, &[open, Command::AbandonCheckpoint { checkpoint: s::checkpoint(n) }]);
    }

    #[test]
    fn a_given_up_checkpoint_leaves_when_it_is_old_and_no_last_attempt() {
        let numbers = |state: &State| Vec::from_iter(state.checkpoints.values().map(|x| x.seq));
        let mut state = s::state_after(&s::begin());
        give_up(&mut state, 1, 1);
        give_up(&mut state, 2, 1);
        assert_eq!(numbers(&state), [1, 2]);
        state.last_time_ms += WEEK_MS;
        give_up(&mut state, 3, 2);
        assert_eq!(numbers(&state), [2, 3]);
        s::all_done(&mut state, &s::backup(4, CheckpointKind::Full, 1, true));
        assert_eq!(numbers(&state), [3, 4]);
        assert_eq!(state.zone.unwrap().given_up, 2);
    }
}
