//! `forget` and `undelete`: a user forgets checkpoints, by number or by retention policy, and may undo that.
//!
//! [`plan`] is the dry run that chooses them. [`forget`] checks them again and marks them, in batches that fit a
//! command. Only a later prune deletes data.
//!
//! The newest backup is never forgotten. An undeleted checkpoint gets a tag first if the zone's policy would forget it
//! again.

use std::collections::BTreeSet;

use jiff::tz::TimeZone;
use zoneward_backup::retention::{
    FORMER, JudgedCheckpoint, UNDELETED, judge, judge_by_policy, kept_by_former, own_rules, would_keep,
};
use zoneward_base::message::Text;
use zoneward_model::commands::Command;
use zoneward_model::commands::owner_approval::OwnerAction;
use zoneward_model::limits::FORGET_MAX;
use zoneward_model::records::{Checkpoint, State};
use zoneward_model::retention::retention_policy::{RetentionPolicy, held_back};
use zoneward_sectors::ids::{CheckpointId, Digest};

use super::owner::{OwnerKeyPrompt, owner_word};
use super::tags::{kept_tag_warnings, tags_command, unused_tag_warnings};
use super::{advance_trusted_time, in_grace, numbers, older_half, propose_in_order, records, tell};
use crate::errors::{Failure, as_conflict, table};
use crate::i18n::retention_holds::hold_text;
use crate::notifications::alerts::changes::ChangeKind;
use crate::{OpContext, OpOutcome};

const LIST_FORGOTTEN: &str = "zoneward checkpoints --forgotten lists the forgotten checkpoints";

pub enum ForgetSelection {
    Named(Vec<CheckpointId>),
    /// All that this policy does not keep. If it keeps nothing, the zone's own applies.
    Unkept(RetentionPolicy),
    OlderHalf,
}

pub struct ForgetPlan {
    pub checkpoints: Vec<CheckpointId>,
    /// The verdict on each checkpoint, if a policy chose them.
    pub judged: Vec<JudgedCheckpoint>,
    /// The reason why the owner must confirm it.
    pub needs_owner: Option<Text>,
}

/// Finds the checkpoints of a selection, and changes nothing. With `now`, a policy also chooses those in their grace
/// period.
pub fn plan(cx: &OpContext, selection: ForgetSelection, now: bool) -> Result<OpOutcome<ForgetPlan>, Failure> {
    let state = cx.state();
    let mut warnings = Vec::new();
    let (checkpoints, judged) = match selection {
        ForgetSelection::Named(ids) => (ids, Vec::new()),
        ForgetSelection::Unkept(rules) => {
            warnings = unused_tag_warnings(&state, &rules.tags);
            by_rules(&state, rules, now)?
        }
        ForgetSelection::OlderHalf => cx.read_zone(|zone| Ok(older_half::older(zone, now)))?,
    };
    refuse_newest(&state, &checkpoints)?;
    warnings.extend(kept_tag_warnings(&state, &checkpoints));
    let for_moments = state.for_moments();
    let needed: Vec<_> = checkpoints.iter().copied().filter(|id| for_moments.contains(id)).collect();
    if !needed.is_empty() {
        warnings.push(t!(
            "the recovery points before and after these checkpoints are deleted with them: {}",
            numbers(&state, &needed)
        ));
    }
    let needs_owner = needs_owner(&state, &checkpoints);
    Ok(OpOutcome::with_warnings(ForgetPlan { checkpoints, judged, needs_owner }, warnings))
}

/// The checkpoints that the policy does not keep, and the verdict on each one that is not forgotten yet.
fn by_rules(
    state: &State,
    given: RetentionPolicy,
    now: bool,
) -> Result<(Vec<CheckpointId>, Vec<JudgedCheckpoint>), Failure> {
    let uses_own_rules = !given.keep_something();
    let by_former = if uses_own_rules { BTreeSet::from_iter(kept_by_former(state)) } else { BTreeSet::new() };
    let rules = if uses_own_rules { own_rules(state) } else { Some(given) };
    let Some(rules) = rules else {
        return Err(Failure::new(table::BAD_FORGET_RULES, "no checkpoints and no retention policy were specified")
            .why("a retention policy that keeps nothing would forget all checkpoints")
            .help("specify checkpoints or a retention policy: zoneward forget --keep-daily 7 --keep-weekly 5"));
    };
    let judge = if uses_own_rules { judge_by_policy } else { judge };
    let mut judged = judge(state, &rules, &TimeZone::system());
    for kept in judged.iter_mut().filter(|j| by_former.contains(&j.id)) {
        kept.reasons.push(FORMER);
    }
    let mut ids: Vec<CheckpointId> = judged.iter().filter(|j| j.reasons.is_empty()).map(|j| j.id).collect();
    if now {
        let waiting = in_grace(state);
        let kept = BTreeSet::from_iter(would_keep(state, &rules, &waiting));
        ids.extend(waiting.into_iter().rev().filter(|id| !kept.contains(id)));
    }
    Ok((ids, judged))
}

fn refuse_newest(state: &State, ids: &[CheckpointId]) -> Result<(), Failure> {
    if let Some(newest) = state.complete().last()
        && ids.contains(&newest.id)
    {
        let failure = Failure::new(table::NEWEST_CHECKPOINT_STAYS, "the newest checkpoint cannot be deleted")
            .why("the next backup is based on it");
        return Err(as_conflict(failure).help("create a newer checkpoint first: zoneward backup"));
    }
    Ok(())
}

/// The reason why only the owner may forget these checkpoints, if there is one.
fn needs_owner(state: &State, ids: &[CheckpointId]) -> Option<Text> {
    if ids.is_empty() {
        return None;
    }
    held_back(state, ids).map(|hold| hold_text(state, &hold))
}

/// Whether forgetting would change a checkpoint. With `now`, it ends the grace period of one that is forgotten already.
pub fn can_forget(checkpoint: &Checkpoint, now: bool) -> bool {
    match checkpoint.forgotten {
        None => true,
        Some(earlier) => now && !earlier.now,
    }
}

#[derive(Default)]
pub struct ForgetRequest<'a> {
    pub checkpoints: Vec<CheckpointId>,
    /// Skips the grace period, or ends one that is running. This needs the owner.
    pub now: bool,
    pub owner: Option<OwnerKeyPrompt<'a>>,
    /// If the request names one checkpoint: the hash of its settings, as the caller saw them.
    pub seen: Option<Digest>,
}

/// Marks checkpoints as forgotten. The owner is asked only after all checks have passed.
pub fn forget(
    cx: &OpContext,
    ForgetRequest { checkpoints, now, owner, seen }: ForgetRequest<'_>,
) -> Result<OpOutcome<()>, Failure> {
    let state = cx.state();
    refuse_newest(&state, &checkpoints)?;
    for checkpoint in records(&state, &checkpoints) {
        if !checkpoint.is_complete() {
            return Err(as_conflict(Failure::new(table::CHANGE_REFUSED, "the checkpoint is not complete")));
        }
        if !can_forget(checkpoint, now) {
            let what = t!("checkpoint {} is already forgotten", checkpoint.seq);
            return Err(as_conflict(Failure::new(table::CHANGE_REFUSED, what)).help(LIST_FORGOTTEN));
        }
    }
    if let Some(why) = needs_owner(&state, &checkpoints)
        && owner.is_none()
    {
        let seqs = numbers(&state, &checkpoints);
        return Err(Failure::new(table::FORGET_NEEDS_OWNER, "the owner must confirm this")
            .why(&why)
            .help("confirm with the owner's passphrase: add --owner")
            .for_owner(why, t!("zoneward forget {seqs} --apply --owner")));
    }
    let keys = match owner {
        Some(unlock) => Some(cx.read_zone(unlock)?),
        None => None,
    };
    advance_trusted_time(cx)?;
    let mut state = cx.state();
    for batch in batches(&checkpoints) {
        // A signature counts once, so each batch is signed for the state that the last one left.
        let act = OwnerAction::Forget { checkpoints: batch, now };
        let owner = match &keys {
            Some(keys) => Some(owner_word(keys, &state, act)?),
            None => None,
        };
        state = cx.propose_if(seen, Command::Forget { checkpoints: batch.to_vec(), now, owner })?;
        if keys.is_none() {
            tell(cx, ChangeKind::Forgotten, batch);
        }
    }
    Ok(OpOutcome::new(()))
}

/// The state keeps the last signed batch, and each backup stores the state. So the last batch must be short.
const LAST_BATCH_MAX: usize = 1_000;

/// Splits a list that is too long for one command.
fn batches(ids: &[CheckpointId]) -> Vec<&[CheckpointId]> {
    match ids.split_last() {
        Some((last, rest)) if ids.len() > LAST_BATCH_MAX => {
            rest.chunks(FORGET_MAX).chain([std::slice::from_ref(last)]).collect()
        }
        _ => vec![ids],
    }
}

/// Undeletes forgotten checkpoints. Returns those that got a tag, because the zone's policy would forget them again.
pub fn undelete(
    cx: &OpContext,
    ids: &[CheckpointId],
    seen: Option<Digest>,
) -> Result<OpOutcome<Vec<CheckpointId>>, Failure> {
    let state = cx.state();
    if let Some(checkpoint) = records(&state, ids).find(|checkpoint| checkpoint.forgotten.is_none()) {
        let what = t!("checkpoint {} is not forgotten", checkpoint.seq);
        return Err(as_conflict(Failure::new(table::NOT_FORGOTTEN, what)).help(LIST_FORGOTTEN));
    }
    let kept_anyway = BTreeSet::from_iter(match own_rules(&state) {
        Some(rules) => would_keep(&state, &rules, ids),
        None => ids.to_vec(),
    });
    let tagged: Vec<CheckpointId> = ids.iter().copied().filter(|id| !kept_anyway.contains(id)).collect();
    let mut commands = Vec::new();
    for checkpoint in records(&state, &tagged) {
        let mut tags = checkpoint.tags.clone();
        tags.insert(UNDELETED.to_owned());
        commands.push(tags_command(checkpoint, tags)?);
    }
    commands.extend(ids.chunks(FORGET_MAX).map(|batch| Command::Remember { checkpoints: batch.to_vec() }));
    propose_in_order(cx, seen, commands)?;
    Ok(OpOutcome::new(tagged))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_checkpoint_is_in_one_batch_that_fits_a_command() {
        for (count, lens) in
            [(1_000, vec![1_000]), (1_001, vec![1_000, 1]), (10_001, vec![10_000, 1]), (12_000, vec![10_000, 1_999, 1])]
        {
            let ids = Vec::from_iter((0..count).map(|n: u128| CheckpointId(n.to_le_bytes())));
            assert_eq!(Vec::from_iter(batches(&ids).iter().map(|batch| batch.len())), lens);
            assert_eq!(batches(&ids).concat(), ids);
        }
    }
}
