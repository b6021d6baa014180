//! Begins and ends the waits of [`crate::former_rules`].

use std::collections::BTreeSet;

use zoneward_base::ids::CheckpointId;

use super::forget::{owner_says, used_word};
use super::{Applied, Change, Refusal, Row};
use crate::former_rules::{Confirmed, Former, LEVEL, RULES_MAX, WAIT_MS, is_shorter};
use crate::limits::FORGET_MAX;
use crate::owner::{Act, OwnerWord};
use crate::retention_rules::Rules;

/// The end of a wait that begins now. `None` if the zone cannot record it, or has nothing to lose.
fn end_of_wait(c: &Change<'_>) -> Option<u64> {
    if c.state.feature_level() < LEVEL || c.state.newest().is_none() {
        return None;
    }
    Some(c.state.zone.as_ref()?.credit_ms.saturating_add(WAIT_MS))
}

pub(super) fn before_rules(c: &mut Change<'_>, new: Option<&Rules>) {
    let Some(until_ms) = end_of_wait(c) else { return };
    let policy = &mut c.state.policy;
    let all = &mut policy.former.rules;
    all.push(Former { value: policy.retention.clone(), until_ms });
    // The new rules stand for those that they include: they get a wait of their own when they are replaced.
    all.retain(|former| is_shorter(new, former.value.as_ref()));
    if all.len() > RULES_MAX {
        all.truncate(RULES_MAX - 1);
        all.push(Former { value: None, until_ms });
    }
}

pub(super) fn before_moments(c: &mut Change<'_>, seconds: u32) {
    let Some(until_ms) = end_of_wait(c) else { return };
    let longest = c.state.moments_stay_s();
    if seconds >= longest {
        c.state.policy.former.moments_s = None;
    } else if seconds < c.state.keep_moments_s() {
        c.state.policy.former.moments_s = Some(Former { value: longest, until_ms });
    }
}

pub(super) fn before_tags(c: &mut Change<'_>, id: CheckpointId, tags: &BTreeSet<String>) {
    if c.state.loses_kept_tag(id, tags)
        && let Some(until_ms) = end_of_wait(c)
    {
        c.state.policy.former.untagged.insert(id, until_ms);
        c.rows.insert(Row::Policy);
    }
}

/// Runs whenever the zone's credited time has grown.
pub(super) fn expire(c: &mut Change<'_>, credit_ms: u64) {
    let mut left = c.state.policy.former.clone();
    left.rules.retain(|former| credit_ms < former.until_ms);
    left.moments_s.take_if(|former| credit_ms >= former.until_ms);
    left.untagged.retain(|id, until_ms| credit_ms < *until_ms && c.state.checkpoints.contains_key(id));
    if left != c.state.policy.former {
        c.state.policy.former = left;
        c.rows.insert(Row::Policy);
    }
}

pub fn confirm(c: &mut Change<'_>, confirmed: &Confirmed, owner: &OwnerWord) -> Applied {
    if c.state.feature_level() < LEVEL {
        return Err(Refusal::State("the record"));
    }
    if confirmed.untagged.len() > FORGET_MAX {
        return Err(Refusal::Range("the checkpoints"));
    }
    let act = Act::KeepLess { digest: confirmed.digest(&c.state.policy) };
    owner_says(c, act, owner)?;
    let former = &mut c.state.policy.former;
    if confirmed.rules {
        former.rules.clear();
    }
    if confirmed.moments {
        former.moments_s = None;
    }
    former.untagged.retain(|id, _| !confirmed.untagged.contains(id));
    c.rows.insert(Row::Policy);
    used_word(c, act, Some(owner));
    Ok(())
}

#[cfg(test)]
mod tests;
