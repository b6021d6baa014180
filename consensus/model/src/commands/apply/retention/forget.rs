//! Deleting a backup cannot be undone, and whoever asks for it may be mistaken or an intruder.
//!
//! So forgetting only marks a checkpoint, and the mark can be removed during a grace period. The newest checkpoint is
//! never forgotten. Skipping or shortening the grace period needs the owner's signature, and so do the cases of
//! [`retention_policy::held_back`]. Garbage collection runs when a checkpoint is stored: it removes those whose grace
//! period is over, and all that only they needed. A file stays until its target shows a head that no longer leads to
//! it.

use std::collections::BTreeSet;

use zoneward_base::ids::{CheckpointId, LayerId, SectorId, SourceId};

use crate::commands::apply::authority::{check_owner_approval, use_owner_approval};
use crate::commands::apply::retention::previous_policy;
use crate::commands::apply::{ApplyResult, Refusal, StateChange, StateRow, is_plain_text, sectors};
use crate::commands::owner_approval::{OwnerAction, OwnerApproval};
use crate::limits::{FORGET_MAX, GRACE_S_MAX, TAG_LEN_MAX, TAGS_MAX};
use crate::records::Forgotten;
use crate::retention::retention_policy::{self, RetentionPolicy};
use crate::retention::{redundancy, versions};

/// Marks checkpoints as forgotten. With `skips_grace`, they leave with the next garbage collection.
pub fn forget(
    change: &mut StateChange<'_>,
    ids: &[CheckpointId],
    skips_grace: bool,
    owner: Option<&OwnerApproval>,
) -> ApplyResult {
    let distinct: BTreeSet<&CheckpointId> = ids.iter().collect();
    if ids.is_empty() || ids.len() > FORGET_MAX || distinct.len() != ids.len() {
        return Err(Refusal::Range("the checkpoints"));
    }
    for id in ids {
        let checkpoint = change.state.checkpoints.get(id).ok_or(Refusal::Unknown("the checkpoint"))?;
        if !checkpoint.is_complete() || !may_mark(checkpoint.forgotten, skips_grace) {
            return Err(Refusal::State("the checkpoint"));
        }
    }
    // The next backup builds on the newest checkpoint, and a restore begins with it.
    if let Some(newest) = change.state.newest()
        && ids.contains(&newest.id)
    {
        return Err(Refusal::State("the newest checkpoint"));
    }
    let act = OwnerAction::Forget { checkpoints: ids, now: skips_grace };
    if let Some(word) = owner {
        check_owner_approval(change, act, word)?;
    } else if skips_grace || retention_policy::held_back(change.state, ids).is_some() {
        return Err(Refusal::Owner);
    }
    let mark = Forgotten { at_ms: change.now, credit_ms: change.state.credit_ms(), now: skips_grace };
    for id in ids {
        if let Some(checkpoint) = change.state.checkpoints.get_mut(id) {
            checkpoint.forgotten = Some(mark);
            change.rows.insert(StateRow::Checkpoint(*id));
        }
    }
    use_owner_approval(change, act, owner);
    Ok(())
}

/// A checkpoint that has a mark can be forgotten again only to cut its grace period short.
pub(super) fn may_mark(earlier: Option<Forgotten>, skips_grace: bool) -> bool {
    match earlier {
        None => true,
        Some(earlier) => skips_grace && !earlier.now,
    }
}

pub fn remember(change: &mut StateChange<'_>, ids: &[CheckpointId]) -> ApplyResult {
    for id in ids {
        let checkpoint = change.state.checkpoints.get(id).ok_or(Refusal::Unknown("the checkpoint"))?;
        if checkpoint.forgotten.is_none() {
            return Err(Refusal::State("the checkpoint"));
        }
    }
    for id in ids {
        if let Some(checkpoint) = change.state.checkpoints.get_mut(id) {
            checkpoint.forgotten = None;
            change.rows.insert(StateRow::Checkpoint(*id));
        }
    }
    Ok(())
}

pub(crate) fn tags_ok(tags: &BTreeSet<String>) -> ApplyResult {
    let is_valid = |tag: &String| !tag.is_empty() && is_plain_text(tag, TAG_LEN_MAX) && !tag.contains(',');
    if tags.len() <= TAGS_MAX && tags.iter().all(is_valid) { Ok(()) } else { Err(Refusal::Range("a tag")) }
}

pub fn set_tags(change: &mut StateChange<'_>, id: CheckpointId, tags: &BTreeSet<String>) -> ApplyResult {
    tags_ok(tags)?;
    previous_policy::before_tags(change, id, tags);
    let checkpoint = change.state.checkpoints.get_mut(&id).ok_or(Refusal::Unknown("the checkpoint"))?;
    checkpoint.tags.clone_from(tags);
    change.rows.insert(StateRow::Checkpoint(id));
    crate::commands::apply::retention::alarms::follow_tag(change, id);
    Ok(())
}

pub(super) fn check_rules(rules: &RetentionPolicy) -> ApplyResult {
    tags_ok(&rules.tags)?;
    if rules.keep_something() { Ok(()) } else { Err(Refusal::Range("a retention policy that keeps nothing")) }
}

pub fn set_retention(change: &mut StateChange<'_>, rules: Option<&RetentionPolicy>) -> ApplyResult {
    if let Some(rules) = rules {
        check_rules(rules)?;
    }
    previous_policy::before_rules(change, rules);
    change.state.policy.retention = rules.cloned();
    change.rows.insert(StateRow::Policy);
    Ok(())
}

pub fn set_auto_prune(change: &mut StateChange<'_>, on: bool) -> ApplyResult {
    change.state.policy.auto_prune = on;
    change.rows.insert(StateRow::Policy);
    Ok(())
}

pub fn set_grace(change: &mut StateChange<'_>, grace_s: u32, owner: Option<&OwnerApproval>) -> ApplyResult {
    if grace_s > GRACE_S_MAX {
        return Err(Refusal::Range("the grace period"));
    }
    if let Some(word) = owner {
        check_owner_approval(change, OwnerAction::Grace { grace_s }, word)?;
    } else if grace_s < change.state.policy.grace_s {
        return Err(Refusal::Owner);
    }
    change.state.policy.grace_s = grace_s;
    change.rows.insert(StateRow::Policy);
    use_owner_approval(change, OwnerAction::Grace { grace_s }, owner);
    Ok(())
}

/// Garbage collection, in the command that stores a checkpoint. Removes the checkpoints and versions whose grace period is over, and
/// then the layers, former sources and sectors that nothing needs.
pub(crate) fn collect(change: &mut StateChange<'_>, stored: CheckpointId) {
    let Some(seq) = change.state.checkpoints.get(&stored).map(|checkpoint| checkpoint.seq) else { return };
    collect_for_head(change, seq);
}

/// Like [`collect`]. The files stay until their target shows the head of checkpoint `seq`.
pub(crate) fn collect_for_head(change: &mut StateChange<'_>, seq: u64) {
    // A prune reads from all checkpoints. It collects when it is stored itself, unless it only waits for copies.
    if let Some(rewrite) = change.state.rewriting()
        && (!rewrite.has_finished_tasks() || change.state.feature_level() < redundancy::LEVEL)
    {
        return;
    }
    // A rollback may be reading a checkpoint whose grace period ends meanwhile.
    if change.state.is_parallel() && change.state.in_maintenance().next().is_some() {
        return;
    }
    let leaving_tasks = versions::over(change.state);
    for id in retention_policy::over(change.state) {
        change.state.checkpoints.remove(&id);
        change.rows.insert(StateRow::Checkpoint(id));
    }
    change.rows.extend(change.state.remove_tasks(&leaving_tasks).into_iter().map(StateRow::Checkpoint));
    crate::commands::apply::retention::abandoned::expire(change);
    crate::commands::apply::sources::continuous::expire(change);
    crate::commands::apply::sources::journals::expire(change);
    let needed = retention_policy::needed(change.state, retention_policy::live(change.state));
    let unneeded_layers: Vec<LayerId> =
        change.state.layers.keys().copied().filter(|id| !needed.layers.contains(id)).collect();
    for layer in unneeded_layers {
        change.state.layers.remove(&layer);
        change.rows.insert(StateRow::Layer(layer));
    }
    let is_held =
        |source: &SourceId| change.state.checkpoints.values().any(|checkpoint| checkpoint.task(*source).is_some());
    let unneeded_sources: Vec<SourceId> =
        change.state.former.keys().copied().filter(|source| !is_held(source)).collect();
    for source in unneeded_sources {
        change.state.former.remove(&source);
        change.rows.insert(StateRow::Former(source));
        crate::commands::apply::users::forget_source(change, source);
        super::versions::forget_source(change, source);
    }
    let unneeded = retention_policy::unneeded(change.state, &needed);
    release(change, unneeded, seq);
}

/// Frees the system data that a published prune has replaced. On a full target, that must not wait for the next backup.
pub(crate) fn collect_systems(change: &mut StateChange<'_>, published: CheckpointId) {
    let Some(checkpoint) = change.state.checkpoints.get(&published) else { return };
    if !checkpoint.is_prune() {
        return;
    }
    let seq = checkpoint.seq;
    // With `unknown`, every sector of content counts as needed. So only system data goes.
    let all_data = retention_policy::ReferencedData { unknown: true, ..Default::default() };
    let replaced = retention_policy::unneeded(change.state, &all_data);
    release(change, replaced, seq);
}

/// Releases sectors. Each file stays until its target shows the head of checkpoint `seq`, or a later one.
pub(crate) fn release(change: &mut StateChange<'_>, unneeded: BTreeSet<SectorId>, seq: u64) {
    let is_checked = change.state.feature_level() >= redundancy::LEVEL;
    for sector in unneeded {
        let copies = sectors::copies_in_use(change.state, sector);
        sectors::give_up(change, sector);
        for id in copies {
            if let Some(copy) = change.state.copies.get_mut(&id) {
                copy.unneeded = Some(seq);
                copy.is_release_checked = is_checked;
            }
        }
    }
}

#[cfg(test)]
mod tests;
