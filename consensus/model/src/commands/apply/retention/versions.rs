//! Forgets and undeletes the versions of single sources, and sets a source's own retention policy
//! ([`crate::retention::versions`]).

use std::collections::BTreeSet;

use zoneward_base::ids::SourceId;

use super::forget::{check_rules, may_mark};
use super::previous_policy;
use crate::commands::apply::authority::{check_owner_approval, use_owner_approval};
use crate::commands::apply::{ApplyResult, Refusal, StateChange, StateRow};
use crate::commands::owner_approval::OwnerApproval;
use crate::limits::FORGET_MAX;
use crate::records::{Forgotten, State, TaskPool};
use crate::retention::retention_policy::{SourceRetention, held_back_with};
use crate::retention::versions::{LEVEL, VersionRef, forget_act};

pub(crate) fn check_level(state: &State) -> ApplyResult {
    if state.feature_level() < LEVEL { Err(Refusal::State("the zone")) } else { Ok(()) }
}

/// The tasks of these versions in all their holders.
fn tasks_of(state: &State, versions: &[VersionRef]) -> Result<BTreeSet<VersionRef>, Refusal> {
    check_level(state)?;
    if versions.is_empty() || versions.len() > FORGET_MAX {
        return Err(Refusal::Range("the checkpoints"));
    }
    let tasks = state.in_all_holders(versions);
    if versions.iter().all(|version| tasks.contains(version)) {
        Ok(tasks)
    } else {
        Err(Refusal::Unknown("the version"))
    }
}

pub fn forget(
    change: &mut StateChange<'_>,
    versions: &[VersionRef],
    skips_grace: bool,
    owner: Option<&OwnerApproval>,
) -> ApplyResult {
    let state = &*change.state;
    let tasks = tasks_of(state, versions)?;
    for reference in &tasks {
        let earlier = state.task_at(*reference).and_then(|task| task.forgotten);
        if !may_mark(earlier, skips_grace) || state.is_backup_base(*reference) {
            return Err(Refusal::State("the version"));
        }
    }
    let act = forget_act(versions, skips_grace);
    if let Some(word) = owner {
        check_owner_approval(change, act, word)?;
    } else if skips_grace || held_back_with(state, &[], &tasks).is_some() {
        return Err(Refusal::Owner);
    }
    let mark = Forgotten { at_ms: change.now, credit_ms: state.credit_ms(), now: skips_grace };
    set_marks(change, &tasks, Some(mark));
    use_owner_approval(change, act, owner);
    Ok(())
}

pub fn remember(change: &mut StateChange<'_>, versions: &[VersionRef]) -> ApplyResult {
    let tasks = tasks_of(change.state, versions)?;
    if tasks.iter().any(|reference| change.state.task_at(*reference).is_none_or(|task| task.forgotten.is_none())) {
        return Err(Refusal::State("the version"));
    }
    set_marks(change, &tasks, None);
    Ok(())
}

pub(super) fn set_marks(change: &mut StateChange<'_>, tasks: &BTreeSet<VersionRef>, mark: Option<Forgotten>) {
    let mut pool = TaskPool::default();
    for reference in tasks {
        if let Some(checkpoint) = change.state.checkpoints.get_mut(&reference.checkpoint)
            && let Some(task) = checkpoint.tasks.iter_mut().find(|task| task.source == reference.source)
        {
            task.forgotten = mark;
            pool.share(task);
            change.rows.insert(StateRow::Checkpoint(reference.checkpoint));
        }
    }
}

pub fn set_retention(change: &mut StateChange<'_>, source: SourceId, retention: &SourceRetention) -> ApplyResult {
    check_level(change.state)?;
    change.state.source_ever(source).ok_or(Refusal::Unknown("the source"))?;
    if let SourceRetention::Rules(rules) = retention {
        check_rules(rules)?;
    }
    previous_policy::before_source_rules(change, source, retention);
    let all = &mut change.state.policy.source_retention;
    if *retention == SourceRetention::Inherit {
        all.remove(&source);
    } else {
        all.insert(source, retention.clone());
    }
    change.rows.insert(StateRow::Policy);
    Ok(())
}

pub fn separate_histories(change: &mut StateChange<'_>) -> ApplyResult {
    check_level(change.state)?;
    change.state.policy.keeps_whole_checkpoints = false;
    change.rows.insert(StateRow::Policy);
    Ok(())
}

/// Drops the retention policy of a source that has left the state.
pub(crate) fn forget_source(change: &mut StateChange<'_>, source: SourceId) {
    let policy = &mut change.state.policy;
    let had_policy = policy.source_retention.remove(&source).is_some();
    let had_former = policy.former.sources.remove(&source).is_some();
    if had_policy || had_former {
        change.rows.insert(StateRow::Policy);
    }
}

#[cfg(test)]
mod tests;
