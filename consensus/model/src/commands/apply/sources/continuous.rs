//! A continuous source saves recovery points between its backups ([`crate::sources::continuous`]). This module keeps
//! their records.
//!
//! The packer marks a task as the base for later points, and stores the earlier ones as a compaction in its checkpoint.
//! That expires long before the checkpoint, but not while an alarm holds the checkpoint.

use std::collections::BTreeSet;

use zoneward_base::ids::{CheckpointId, SourceId};

use crate::commands::apply::{ApplyResult, Refusal, StateChange, StateRow, leases};
use crate::records::{Checkpoint, Layer, TaskState};
use crate::sources::continuous::{ContinuousStep, KEEP_RANGE_S, RecoveryPointBase, SPANS_MAX, SourceCompaction};

pub fn keep_moments(change: &mut StateChange<'_>, seconds: u32) -> ApplyResult {
    if !KEEP_RANGE_S.contains(&seconds) {
        return Err(Refusal::Range("the retention time for recovery points"));
    }
    crate::commands::apply::retention::previous_policy::before_moments(change, seconds);
    change.state.policy.keep_moments_s = Some(seconds);
    change.rows.insert(StateRow::Policy);
    Ok(())
}

pub fn step(change: &mut StateChange<'_>, id: CheckpointId, source: SourceId, step: &ContinuousStep) -> ApplyResult {
    leases::holds_pack(change, id, source)?;
    let checkpoint = change.state.checkpoints.get_mut(&id).ok_or(Refusal::Unknown("the checkpoint"))?;
    // Of the synthetic checkpoints, only one of journals takes steps. It compacts, and reads no source.
    let is_journal_compaction = checkpoint.is_of_journals() && !matches!(step, ContinuousStep::Read { .. });
    let takes_step = checkpoint.rewrite.is_none() || is_journal_compaction;
    if !checkpoint.is_running() || !takes_step {
        return Err(Refusal::State("the task"));
    }
    let task = checkpoint.tasks.iter_mut().find(|task| task.source == source && task.state == TaskState::Running);
    let task = task.ok_or(Refusal::State("the task"))?;
    match step {
        ContinuousStep::OpenFold { layer } => {
            if change.state.layers.contains_key(layer) {
                return Err(Refusal::Exists("the layer"));
            }
            let record = Layer {
                id: *layer,
                source,
                checkpoint: id,
                full: true,
                parts: Vec::new(),
                refs: Some(BTreeSet::new()),
            };
            change.state.layers.insert(*layer, record);
            change.rows.insert(StateRow::Layer(*layer));
        }
        ContinuousStep::Folded { layer, runs } => {
            let record = change.state.layers.get(layer).ok_or(Refusal::Unknown("the layer"))?;
            if record.checkpoint != id || record.source != source || record.parts.is_empty() {
                return Err(Refusal::Unknown("the layer"));
            }
            if runs.iter().map(|run| run.spans.len().max(1)).sum::<usize>() > SPANS_MAX {
                return Err(Refusal::Range("the number of gaps"));
            }
            // A resumed packer compacts the same points again.
            checkpoint.folds.retain(|fold| fold.source != source);
            checkpoint.folds.push(SourceCompaction { source, layers: vec![*layer], runs: runs.clone() });
        }
        ContinuousStep::Read { read_ms, log } => {
            task.base =
                Some(Box::new(RecoveryPointBase { id, node: change.node, read_ms: *read_ms, log: *log, taken: None }))
        }
    }
    change.rows.insert(StateRow::Checkpoint(id));
    Ok(())
}

/// Drops compactions that have lost their bases, or are older than the retention time plus the grace period. Their
/// checkpoints may stay for years.
pub(crate) fn expire(change: &mut StateChange<'_>) {
    let baseless = change.state.drop_baseless_compactions(&[]);
    change.rows.extend(baseless.into_iter().map(StateRow::Checkpoint));
    let credit_ms = change.state.credit_ms();
    let life_ms = (u64::from(change.state.moments_stay_s()) + u64::from(change.state.policy.grace_s)) * 1000;
    // Compactions held by an alarm may have a file's last good version.
    let held = BTreeSet::from_iter(change.state.alarm_records().flat_map(|alarm| &alarm.held).copied());
    let has_expired_compactions = |checkpoint: &Checkpoint| {
        let has_compactions = checkpoint.is_complete() && !checkpoint.folds.is_empty();
        let age_ms = credit_ms.saturating_sub(checkpoint.credit_ms);
        has_compactions && age_ms > life_ms && !held.contains(&checkpoint.id)
    };
    for checkpoint in change.state.checkpoints.select_mut(has_expired_compactions) {
        checkpoint.folds.clear();
        change.rows.insert(StateRow::Checkpoint(checkpoint.id));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::Command;
    use crate::records::{CheckpointKind, State};
    use crate::samples::{self as s, all_done};
    use crate::sources::continuous::{CompactedRun, RunEnd};

    const DAY_MS: u64 = 24 * 3_600_000;

    /// Backup `n` on this day. Its fold has layer and sector `n + 50`.
    fn fold(state: &mut State, n: u8, day: u64) {
        state.zone.as_mut().unwrap().credit_ms = day * DAY_MS;
        let step = |step| Command::Continuous { checkpoint: s::checkpoint(n), source: s::source(1), step };
        let (mut commands, own) = (s::backup(n, CheckpointKind::Incremental, 1, n == 1), n + 50);
        let (base, last) = (s::checkpoint(n), s::layer(own));
        let run = CompactedRun { run: last, base, rank: 1, first: 0, next: 1, last, changed_ms: 1, spans: Vec::new() };
        let steps = [
            step(ContinuousStep::OpenFold { layer: s::layer(own) }),
            s::open_sector(own, n, false, 1),
            s::open_copy(own, own, 1),
            s::seal(own, own, &[(own, s::part(own, 0))]),
            step(ContinuousStep::Folded { layer: s::layer(own), runs: vec![run] }),
            step(ContinuousStep::Read { read_ms: 1, log: None }),
        ];
        commands.splice(1..1, steps);
        all_done(state, &commands);
    }

    #[test]
    fn a_run_goes_beyond_a_fold_of_it_whatever_its_clock_says() {
        let end = RunEnd { base: s::checkpoint(1), rank: 5, next: 3 };
        let read = RecoveryPointBase { id: s::checkpoint(2), node: s::node(), read_ms: 1000, log: None, taken: None };
        let folded = RecoveryPointBase { taken: Some(end), ..read };
        for (rank, next, changed_ms, beyond) in
            [(5, 3, 2000, [true, false]), (5, 4, 10, [false, true]), (6, 1, 10, [false, true]), (4, 9, 10, [false; 2])]
        {
            let last = s::layer(1);
            let run =
                CompactedRun { run: last, base: end.base, rank, first: 0, next, last, changed_ms, spans: Vec::new() };
            assert_eq!([read, folded].map(|base| base.is_behind(&run)), beyond, "{rank} {next}");
        }
    }

    #[test]
    fn moments_keep_their_backups_for_a_week_and_their_sectors_for_the_grace_too() {
        let mut state = s::state_after(&s::begin());
        for (n, day) in [(1, 0), (2, 5), (3, 10), (4, 14)] {
            fold(&mut state, n, day);
        }
        // The moments of the eighth day build on backup 2.
        assert_eq!(state.for_moments(), [2, 3, 4].map(s::checkpoint).into());
        let held = |state: &State| [1, 51, 52].map(|n| state.sectors.contains_key(&s::sector(n)));
        assert_eq!(held(&state), [true, true, true]);
        fold(&mut state, 5, 15);
        assert_eq!((held(&state), state.bases(s::source(1)).len()), ([true, false, true], 5));
    }
}
