//! Removes the records of given-up checkpoints. No retention rule covers them, so they would pile up for ever.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::{Change, Row};
use crate::levels::WEEK_MS;
use crate::model::{Checkpoint, CheckpointId, CheckpointState, SourceId, State, TaskState};

/// Below this feature level they all stay.
const LEVEL: u32 = 5;

pub(super) fn expire(c: &mut Change<'_>) {
    if c.state.feature_level() < LEVEL {
        return;
    }
    for id in unneeded(c.state, c.now) {
        c.state.checkpoints.remove(&id);
        if let Some(zone) = c.state.zone.as_mut() {
            zone.given_up += 1;
        }
        c.rows.extend([Row::Checkpoint(id), Row::Zone]);
    }
}

/// A record stays for a week, for those who ask about it. It stays longer while it is the last attempt at a source or at
/// a prune, because the scheduler goes by that.
fn unneeded(state: &State, now_ms: u64) -> Vec<CheckpointId> {
    let mut all = Vec::from_iter(state.checkpoints.values().filter(|x| x.state == CheckpointState::Abandoned));
    all.sort_by_key(|x| Reverse(x.seq));
    let mut asked = BTreeSet::new();
    let mut refused = BTreeSet::new();
    let mut has_later_prune = false;
    let mut unneeded = Vec::new();
    for x in all {
        let mut is_needed = now_ms.saturating_sub(ended_ms(x)) < WEEK_MS;
        if x.is_prune() && !has_later_prune {
            has_later_prune = true;
            let mut later = state.history().rev().take_while(|later| later.seq > x.seq);
            is_needed |= !later.any(Checkpoint::is_prune);
        }
        if x.rewrite.is_none() {
            for task in x.tasks.iter().filter(|task| task.state != TaskState::Carried) {
                is_needed |= asked.insert(task.source) && is_unread_since(state, task.source, x);
            }
            for it in &x.refused {
                is_needed |= refused.insert(it.source) && is_unread_since(state, it.source, x);
            }
        }
        // Another backup may have taken over some of its sectors.
        if !is_needed && state.sectors.of(x.id).next().is_none() {
            unneeded.push(x.id);
        }
    }
    unneeded
}

fn ended_ms(x: &Checkpoint) -> u64 {
    x.finished_ms.unwrap_or(x.started_ms)
}

fn is_unread_since(state: &State, source: SourceId, x: &Checkpoint) -> bool {
    let mut tasks = state.newest().into_iter().flat_map(|newest| &newest.tasks);
    state.sources.contains_key(&source) && !tasks.any(|task| task.source == source && task.as_of_ms > ended_ms(x))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Command;
    use crate::model::CheckpointKind;
    use crate::samples as s;

    fn give_up(state: &mut State, n: u8, source: u8) {
        let open = s::backup(n, CheckpointKind::Full, source, true).remove(0);
        s::all_done(state, &[open, Command::AbandonCheckpoint { checkpoint: s::checkpoint(n) }]);
    }

    #[test]
    fn a_given_up_checkpoint_leaves_when_it_is_old_and_no_last_attempt() {
        for (level, unread, read) in [(LEVEL - 1, vec![1, 2, 3], vec![1, 2, 3, 4]), (LEVEL, vec![2, 3], vec![3, 4])] {
            let numbers = |state: &State| Vec::from_iter(state.checkpoints.values().map(|x| x.seq));
            let mut state = s::state_after(&s::begin());
            state.zone.as_mut().unwrap().feature_level = level;
            give_up(&mut state, 1, 1);
            give_up(&mut state, 2, 1);
            assert_eq!(numbers(&state), [1, 2]);
            state.last_time_ms += WEEK_MS;
            give_up(&mut state, 3, 2);
            assert_eq!(numbers(&state), unread);
            s::all_done(&mut state, &s::backup(4, CheckpointKind::Full, 1, true));
            assert_eq!(numbers(&state), read);
            assert_eq!(state.zone.unwrap().given_up as usize, 4 - read.len());
        }
    }
}
