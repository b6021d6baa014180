//! Each incremental backup adds a layer to its source's chain, and a long chain is slow to read. So a running backup
//! may replace several consecutive layers by one that merges them.
//!
//! Half of such a layer would bring back deleted files and old versions. So it stays outside the chain until its packer
//! says that it is complete. The chains of other checkpoints never change.

use std::collections::BTreeSet;

use zoneward_base::ids::{CheckpointId, LayerId, SourceId};

use super::{ApplyResult, Refusal, StateChange, StateRow, leases};
use crate::records::{Layer, Task, TaskState};

/// The task, if the sender may merge its layers now.
fn running_task<'a>(change: &'a StateChange<'_>, id: CheckpointId, source: SourceId) -> Result<&'a Task, Refusal> {
    let checkpoint = change.state.checkpoints.get(&id).ok_or(Refusal::Unknown("the checkpoint"))?;
    let task = checkpoint.task(source).ok_or(Refusal::Unknown("the task"))?;
    if !checkpoint.is_running() || checkpoint.rewrite.is_some() || task.state != TaskState::Running {
        return Err(Refusal::State("the task"));
    }
    leases::holds_pack(change, id, source)?;
    Ok(task)
}

pub(super) fn open(
    change: &mut StateChange<'_>,
    id: LayerId,
    checkpoint: CheckpointId,
    source: SourceId,
) -> ApplyResult {
    running_task(change, checkpoint, source)?;
    if change.state.layers.contains_key(&id) {
        return Err(Refusal::Exists("the layer"));
    }
    let layer = Layer { id, source, checkpoint, full: false, parts: Vec::new(), refs: Some(BTreeSet::new()) };
    change.state.layers.insert(id, layer);
    change.rows.insert(StateRow::Layer(id));
    Ok(())
}

pub(super) fn finish(change: &mut StateChange<'_>, id: LayerId, replaces: &[LayerId]) -> ApplyResult {
    let layer = change.state.layers.get(&id).ok_or(Refusal::Unknown("the layer"))?;
    let Layer { checkpoint, source, .. } = *layer;
    let chain = &running_task(change, checkpoint, source)?.layers;
    if layer.full || layer.parts.is_empty() || chain.contains(&id) || replaces.is_empty() {
        return Err(Refusal::Differs("a layer chain"));
    }
    let at =
        chain.windows(replaces.len()).position(|layers| layers == replaces).ok_or(Refusal::Differs("a layer chain"))?;
    // The first layer stays.
    if at == 0 {
        return Err(Refusal::Differs("a layer chain"));
    }
    let tasks = &mut change.state.checkpoints.get_mut(&checkpoint).ok_or(Refusal::Unknown("the checkpoint"))?.tasks;
    for task in tasks.iter_mut().filter(|task| task.source == source) {
        task.layers.splice(at..at + replaces.len(), [id]);
    }
    change.rows.insert(StateRow::Checkpoint(checkpoint));
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::commands::Command;
    use crate::commands::apply::{CommandOutcome, apply};
    use crate::records::{CheckpointKind, State};
    use crate::samples as s;

    fn is_done(state: &mut State, command: &Command) -> bool {
        apply(state, state.revision + 1, state.last_time_ms, s::node(), command).0 == CommandOutcome::Done
    }

    #[test]
    fn only_a_sealed_layer_replaces_consecutive_later_ones() {
        let mut story = s::begin();
        story.push(s::open_checkpoint(1, CheckpointKind::Incremental, &[1]));
        story.extend((1..=4).map(|n| s::open_layer(n, 1, 1, n == 1)));
        story.extend([s::open_sector(1, 1, false, 2), s::open_copy(1, 1, 1)]);
        let state = &mut s::state_after(&story);
        let chain = |state: &State| state.checkpoints[&s::checkpoint(1)].tasks[0].layers.clone();
        let layer = s::layer(9);
        let open = Command::OpenMerge { layer, checkpoint: s::checkpoint(1), source: s::source(1) };
        let finish = |old: &[u8]| Command::FinishMerge { layer, replaces: old.iter().map(|n| s::layer(*n)).collect() };

        assert!(is_done(state, &open));
        assert!(!is_done(state, &finish(&[2, 3])), "nothing is sealed");
        assert!(is_done(state, &s::seal(1, 1, &[(9, s::part(1, 0))])));
        for wrong in [&[][..], &[1, 2], &[2, 4], &[3, 2], &[4, 5]] {
            assert!(!is_done(state, &finish(wrong)), "{wrong:?}");
        }
        assert_eq!(chain(state), [1, 2, 3, 4].map(s::layer));
        assert!(is_done(state, &finish(&[2, 3])));
        assert!(!is_done(state, &finish(&[4])), "it is in the chain already");
        assert_eq!(chain(state), [1, 9, 4].map(s::layer));
    }
}
