//! An intruder could delete backups by shortening the retention policy. So the settings from before such a change stay
//! in force for a waiting period ([`crate::retention::previous_policy`]).
//!
//! This module begins and ends these waits. Each `before_` function reads the old setting, so it must run before the
//! new one is written. Only the owner's signature ends a wait early.

use std::collections::BTreeSet;

use zoneward_base::ids::{CheckpointId, SourceId};

use crate::commands::apply::authority::{check_owner_approval, use_owner_approval};
use crate::commands::apply::{ApplyResult, Refusal, StateChange, StateRow};
use crate::commands::owner_approval::{OwnerAction, OwnerApproval};
use crate::limits::FORGET_MAX;
use crate::retention::previous_policy::{ConfirmedChanges, PreviousSetting, RULES_MAX, WAIT_MS, is_shorter};
use crate::retention::retention_policy::{RetentionPolicy, SourceRetention};

/// The end of a wait that begins now. `None` if the zone has nothing to lose.
fn end_of_wait(change: &StateChange<'_>) -> Option<u64> {
    change.state.newest()?;
    Some(change.state.zone.as_ref()?.credit_ms.saturating_add(WAIT_MS))
}

pub(crate) fn before_rules(change: &mut StateChange<'_>, new: Option<&RetentionPolicy>) {
    let Some(until_ms) = end_of_wait(change) else { return };
    let policy = &mut change.state.policy;
    let all = &mut policy.former.rules;
    all.push(PreviousSetting { value: policy.retention.clone(), until_ms });
    // Former policies that keep no more than the new one need no wait. The new one gets its own when it is replaced.
    all.retain(|former| is_shorter(new, former.value.as_ref()));
    if all.len() > RULES_MAX {
        // Too many to evaluate. `None` takes the place of the latest ones, and keeps every backup.
        all.truncate(RULES_MAX - 1);
        all.push(PreviousSetting { value: None, until_ms });
    }
}

pub(crate) fn before_source_rules(change: &mut StateChange<'_>, source: SourceId, new: &SourceRetention) {
    let Some(until_ms) = end_of_wait(change) else { return };
    if change.state.newest_task(source).is_none() {
        return;
    }
    let policy = &mut change.state.policy;
    let mut all = policy.former.sources.remove(&source).unwrap_or_default();
    all.push(PreviousSetting { value: policy.retention_of(source).clone(), until_ms });
    all.retain(|former| policy.keeps_less(new, &former.value));
    if all.len() > RULES_MAX {
        all.truncate(RULES_MAX - 1);
        all.push(PreviousSetting { value: SourceRetention::KeepAll, until_ms });
    }
    if !all.is_empty() {
        policy.former.sources.insert(source, all);
    }
}

pub(crate) fn before_moments(change: &mut StateChange<'_>, seconds: u32) {
    let Some(until_ms) = end_of_wait(change) else { return };
    let longest = change.state.moments_stay_s();
    if seconds >= longest {
        change.state.policy.former.moments_s = None;
    } else if seconds < change.state.keep_moments_s() {
        change.state.policy.former.moments_s = Some(PreviousSetting { value: longest, until_ms });
    }
}

pub(crate) fn before_tags(change: &mut StateChange<'_>, id: CheckpointId, tags: &BTreeSet<String>) {
    if change.state.loses_kept_tag(id, tags)
        && let Some(until_ms) = end_of_wait(change)
    {
        change.state.policy.former.untagged.insert(id, until_ms);
        change.rows.insert(StateRow::Policy);
    }
}

/// Ends the waits that are over. Runs whenever the zone's trusted time has grown.
pub(crate) fn expire(change: &mut StateChange<'_>, credit_ms: u64) {
    let mut left = change.state.policy.former.clone();
    left.rules.retain(|former| credit_ms < former.until_ms);
    left.sources.retain(|_, all| {
        all.retain(|former| credit_ms < former.until_ms);
        !all.is_empty()
    });
    if let Some(former) = &left.moments_s
        && credit_ms >= former.until_ms
    {
        left.moments_s = None;
    }
    left.untagged.retain(|id, until_ms| credit_ms < *until_ms && change.state.checkpoints.contains_key(id));
    if left != change.state.policy.former {
        change.state.policy.former = left;
        change.rows.insert(StateRow::Policy);
    }
}

pub fn confirm(change: &mut StateChange<'_>, confirmed: &ConfirmedChanges, owner: &OwnerApproval) -> ApplyResult {
    if confirmed.untagged.len() > FORGET_MAX {
        return Err(Refusal::Range("the checkpoints"));
    }
    let act = OwnerAction::KeepLess { digest: confirmed.digest(&change.state.policy) };
    check_owner_approval(change, act, owner)?;
    let former = &mut change.state.policy.former;
    if confirmed.rules {
        former.rules.clear();
    }
    if confirmed.moments {
        former.moments_s = None;
    }
    former.sources.retain(|source, _| !confirmed.sources.contains(source));
    former.untagged.retain(|id, _| !confirmed.untagged.contains(id));
    change.rows.insert(StateRow::Policy);
    use_owner_approval(change, act, Some(owner));
    Ok(())
}

#[cfg(test)]
mod tests;
