//! A prune moves the live content of mostly dead sectors to new ones, and so changes the catalogs of many checkpoints.
//!
//! It runs as a synthetic checkpoint, which writes new layers and names the old chains that they replace. No other
//! checkpoint changes before that one is stored. Then a single command replaces the chains everywhere, so an
//! interrupted prune leaves every backup as it was. The state cannot compare the content of two chains: it trusts the
//! packer.

use std::collections::{BTreeMap, BTreeSet};

use zoneward_base::ids::{CheckpointId, LayerId, SourceId};

use crate::commands::Command;
use crate::commands::apply::authority::{check_owner_approval, use_owner_approval};
use crate::commands::apply::checkpoints::begin;
use crate::commands::apply::{ApplyResult, Refusal, StateChange, StateRow, leases, sectors};
use crate::commands::owner_approval::{OwnerAction, OwnerApproval};
use crate::records::{Checkpoint, CheckpointKind, Copy, RebasedChain, Rewrite, State, Task, TaskPool, TaskState};
use crate::retention::redundancy;

/// Begins a synthetic checkpoint. It holds the same as the newest one, and may write the content of all checkpoints
/// again. Each source that any checkpoint holds gets a task, so that its chains can be examined.
pub fn open(
    change: &mut StateChange<'_>,
    id: CheckpointId,
    max_waste: Option<u8>,
    owner: Option<&OwnerApproval>,
) -> ApplyResult {
    if let Some(percent) = max_waste
        && percent > 100
    {
        return Err(Refusal::Range("the allowed share of unused data"));
    }
    let newest = change.state.newest().ok_or(Refusal::Unknown("a checkpoint"))?;
    let mut sources = BTreeSet::new();
    sources.extend(change.state.history().flat_map(|checkpoint| &checkpoint.tasks).map(|task| task.source));
    let mut tasks = Vec::new();
    for source in sources {
        let content = newest.task(source).map(|old| old.content.clone()).unwrap_or_default();
        let mut task = Task { source, state: TaskState::Running, content };
        task.passed.clear();
        tasks.push(task);
    }
    let act = OwnerAction::Prune { checkpoint: id };
    if let Some(word) = owner {
        check_owner_approval(change, act, word)?;
    }
    begin(change, id, CheckpointKind::Synthetic, tasks, false)?;
    if let Some(checkpoint) = change.state.checkpoints.get_mut(&id) {
        checkpoint.rewrite = Some(Rewrite { max_waste, much: owner.is_some(), ..Rewrite::default() });
    }
    use_owner_approval(change, act, owner);
    Ok(())
}

/// Names the chains that replace others once the synthetic checkpoint is stored.
pub fn rebase(change: &mut StateChange<'_>, id: CheckpointId, chains: &[RebasedChain]) -> ApplyResult {
    let checkpoint = change.state.checkpoints.get(&id).ok_or(Refusal::Unknown("the checkpoint"))?;
    if !checkpoint.is_running() || checkpoint.rewrite.is_none() || checkpoint.is_of_journals() {
        return Err(Refusal::State("the checkpoint"));
    }
    for rebased in chains {
        let task = checkpoint.task(rebased.source).ok_or(Refusal::Unknown("the task"))?;
        if task.state != TaskState::Running {
            return Err(Refusal::State("the task"));
        }
        leases::holds_pack(change, id, rebased.source)?;
        if !is_whole_chain(change.state, rebased.source, &rebased.new) {
            return Err(Refusal::Differs("a layer chain"));
        }
    }
    if let Some(checkpoint) = change.state.checkpoints.get_mut(&id)
        && let Some(rewrite) = &mut checkpoint.rewrite
    {
        let named = BTreeSet::from_iter(chains.iter().map(|rebased| (rebased.source, &rebased.old)));
        rewrite.chains.retain(|earlier| !named.contains(&(earlier.source, &earlier.old)));
        rewrite.chains.extend(chains.iter().cloned());
    }
    change.rows.insert(StateRow::Checkpoint(id));
    Ok(())
}

/// True if a chain begins with a full layer, and has only known layers of this source.
fn is_whole_chain(state: &State, source: SourceId, chain: &[LayerId]) -> bool {
    let Some(first) = chain.first().and_then(|id| state.layers.get(id)) else { return false };
    let is_of_source = |id: &LayerId| state.layers.get(id).is_some_and(|layer| layer.source == source);
    first.full && chain.iter().all(is_of_source)
}

/// Replaces the old chains with a synthetic checkpoint's new ones, while that checkpoint is being stored.
pub(crate) fn replace_chains(change: &mut StateChange<'_>, id: CheckpointId) {
    let Some(stored) = change.state.checkpoints.get_mut(&id) else { return };
    let Some(rewrite) = &mut stored.rewrite else { return };
    let chains = std::mem::take(&mut rewrite.chains);
    use_chains(change, &chains, Some(id));
    // A source that the newest checkpoint did not hold does not belong in this one.
    if let Some(stored) = change.state.checkpoints.get_mut(&id) {
        stored.tasks.retain(|task| !task.layers.is_empty() || change.state.sources.contains_key(&task.source));
    }
}

/// Restores chains that a prune has replaced, and whose replacements are lost. Their sectors are imported first.
pub fn revert(change: &mut StateChange<'_>, command: &Command) -> ApplyResult {
    let Command::RevertPrune { layers, chains, targets, is_last } = command else {
        return Err(Refusal::Unknown("the command"));
    };
    let state = &*change.state;
    if state.feature_level() < redundancy::LEVEL || state.rewriting().is_some() {
        return Err(Refusal::State("the zone"));
    }
    let brought = BTreeMap::from_iter(layers.iter().map(|layer| (layer.id, layer)));
    let mut needed = BTreeSet::new();
    for rebased in chains {
        for (at, id) in rebased.new.iter().enumerate() {
            let layer = state.layers.get(id).or(brought.get(id).copied()).ok_or(Refusal::Unknown("a layer"))?;
            if layer.source != rebased.source || (at == 0 && !layer.full) {
                return Err(Refusal::Differs("a layer chain"));
            }
            needed.extend(layer.parts.iter().map(|part| part.sector).chain(layer.refs.iter().flatten().copied()));
        }
    }
    if chains.iter().any(|rebased| rebased.old.is_empty() || rebased.new.is_empty()) {
        return Err(Refusal::Differs("a layer chain"));
    }
    if !needed.iter().all(|sector| sectors::is_sealed(state, *sector)) {
        return Err(Refusal::Unknown("a sector that holds content"));
    }
    for layer in layers {
        change.state.layers.insert_new(layer.id, layer.clone());
        change.rows.insert(StateRow::Layer(layer.id));
    }
    if let Some(zone) = &mut change.state.zone {
        zone.awaited.retain(|sector| !needed.contains(sector));
        change.rows.insert(StateRow::Zone);
    }
    use_chains(change, chains, None);
    // The old system data stays until a head describes these chains.
    let next_seq = change.state.next_seq.saturating_add(1);
    let is_released = |copy: &Copy| copy.unneeded.is_some() && targets.contains(&copy.target);
    change.state.copies.edit_unsettled(is_released, |copy| {
        copy.unneeded = Some(next_seq);
        copy.is_release_checked = *is_last;
        change.rows.insert(StateRow::Copy(copy.id));
    });
    if *is_last {
        // The lost sectors that nothing needs now must not count as damage.
        crate::commands::apply::retention::forget::collect_for_head(change, next_seq);
    }
    Ok(())
}

/// Replaces chains in all checkpoints that no packer works on, and in the one that is `being_stored`.
fn use_chains(change: &mut StateChange<'_>, chains: &[RebasedChain], being_stored: Option<CheckpointId>) {
    let new_chains = NewChains::new(chains, change.state.is_parallel());
    // New layers that were empty are no longer in the state.
    let exists = |layer: &LayerId| change.state.layers.contains_key(layer);
    // A packer that is at work keeps the chain that it compares with.
    let is_idle = |checkpoint: &Checkpoint| {
        checkpoint.is_running() && !change.state.leases.values().any(|lease| lease.packs(checkpoint.id))
    };
    // Selecting a checkpoint copies it, and most of an old zone's have none of these chains.
    let first_layers: BTreeSet<_> = chains.iter().map(|rebased| rebased.old.first()).collect();
    let may_have_old_chain = |checkpoint: &Checkpoint| {
        checkpoint.tasks.iter().any(|task| first_layers.contains(&task.layers.first()))
            || checkpoint.folds.iter().any(|fold| first_layers.contains(&fold.layers.first()))
    };
    let is_affected = |checkpoint: &Checkpoint| {
        let may_change = Some(checkpoint.id) == being_stored || checkpoint.is_complete() || is_idle(checkpoint);
        may_change && may_have_old_chain(checkpoint)
    };
    let erased = BTreeMap::from_iter(chains.iter().filter_map(|it| Some((it.old.as_slice(), it.erased?))));
    let mut pool = TaskPool::default();
    for checkpoint in change.state.checkpoints.select_mut(is_affected) {
        for task in &mut checkpoint.tasks {
            if let Some(chain) = new_chains.instead_of(task.source, &task.layers, exists) {
                if let Some(gone) = erased.get(task.layers.as_slice()) {
                    let stats = &mut task.stats;
                    stats.files = stats.files.saturating_sub(gone.files);
                    stats.dirs = stats.dirs.saturating_sub(gone.dirs);
                    stats.others = stats.others.saturating_sub(gone.others);
                    stats.bytes = stats.bytes.saturating_sub(gone.bytes);
                }
                task.layers = chain;
                pool.share(task);
                change.rows.insert(StateRow::Checkpoint(checkpoint.id));
            }
        }
        for fold in &mut checkpoint.folds {
            if let Some(chain) = new_chains.instead_of(fold.source, &fold.layers, exists) {
                fold.layers = chain;
                change.rows.insert(StateRow::Checkpoint(checkpoint.id));
            }
        }
    }
}

/// The chains that a synthetic checkpoint has written, by the old chains that they replace.
struct NewChains<'a> {
    by_old: BTreeMap<(SourceId, &'a [LayerId]), &'a [LayerId]>,
    /// Backups may have run beside the rewrite, and added layers to an old chain.
    is_parallel: bool,
}

impl<'a> NewChains<'a> {
    /// Of two replacements for one chain, the first counts.
    fn new(chains: &'a [RebasedChain], is_parallel: bool) -> Self {
        let mut by_old = BTreeMap::new();
        for rebased in chains {
            by_old.entry((rebased.source, rebased.old.as_slice())).or_insert(rebased.new.as_slice());
        }
        Self { by_old, is_parallel }
    }

    /// The chain that replaces `chain`, if any. In a parallel zone, the longest prefix that has a replacement is
    /// replaced, and the later layers stay. New layers that no longer exist are left out.
    fn instead_of(
        &self,
        source: SourceId,
        chain: &[LayerId],
        exists: impl Fn(&LayerId) -> bool,
    ) -> Option<Vec<LayerId>> {
        let shortest = if self.is_parallel { chain.len().min(1) } else { chain.len() };
        for len in (shortest..=chain.len()).rev() {
            let (prefix, later) = chain.split_at(len);
            if let Some(new) = self.by_old.get(&(source, prefix)) {
                let kept = new.iter().filter(|layer| exists(layer));
                return Some(kept.chain(later).copied().collect());
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples as s;

    fn layers(numbers: &[u8]) -> Vec<LayerId> {
        numbers.iter().copied().map(s::layer).collect()
    }

    #[test]
    fn a_chain_is_replaced_whole_and_in_a_parallel_zone_by_its_longest_prefix() {
        let rebased = |old: &[u8], new: &[u8]| RebasedChain {
            source: s::source(1),
            old: layers(old),
            new: layers(new),
            erased: None,
        };
        let chains = [rebased(&[1, 2], &[8, 9]), rebased(&[1, 2], &[7]), rebased(&[1], &[6])];
        let instead_of = |is_parallel: bool, source: u8, chain: &[u8]| {
            let new_chains = NewChains::new(&chains, is_parallel);
            new_chains.instead_of(s::source(source), &layers(chain), |layer| *layer != s::layer(9))
        };
        assert_eq!(instead_of(false, 1, &[1, 2]), Some(layers(&[8])), "the first counts, without its empty layer");
        assert_eq!(instead_of(false, 1, &[1, 2, 3]), None);
        assert_eq!(instead_of(true, 1, &[1, 2, 3]), Some(layers(&[8, 3])));
        assert_eq!(instead_of(true, 1, &[1, 4]), Some(layers(&[6, 4])));
        assert_eq!(instead_of(true, 1, &[2]), None);
        assert_eq!(instead_of(true, 1, &[]), None);
        assert_eq!(instead_of(true, 2, &[1, 2]), None, "another source");
    }
}
