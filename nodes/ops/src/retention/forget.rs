//! `forget` and `undelete`: a user forgets checkpoints or the versions of one source, by number or by retention policy,
//! and may undo that.
//!
//! [`plan`] is the dry run that chooses them. [`forget`] checks them again and marks them, in batches that fit a
//! command. Only a later prune deletes data.
//!
//! The newest backup is never forgotten. An undeleted checkpoint gets a tag first if a policy would forget it again.

use std::collections::BTreeSet;

use zoneward_backup::retention::{
    FORMER, JudgedCheckpoint, Policies, UNDELETED, expired, judge, kept_by_former, kept_since_upgrade, unkept_by,
};
use zoneward_base::message::Text;
use zoneward_model::commands::Command;
use zoneward_model::commands::owner_approval::OwnerAction;
use zoneward_model::limits::FORGET_MAX;
use zoneward_model::records::{Checkpoint, Forgotten, State};
use zoneward_model::retention::retention_policy::RetentionPolicy;
use zoneward_model::retention::versions::{Version, VersionRef, forget_act};
use zoneward_sectors::ids::{CheckpointId, Digest, SourceId};
use zoneward_zone::util::clock::time_zone;

use super::history::source_name;
use super::owner::{OwnerKeyPrompt, owner_word};
use super::tags::{kept_tag_warnings, tags_command, unused_tag_warnings};
use super::{Selection, advance_trusted_time, all_in_grace, numbers, older_half, propose_in_order, records, tell};
use crate::errors::{Failure, as_conflict, table, typed};
use crate::i18n::retention_holds::hold_text;
use crate::notifications::alerts::changes::ChangeKind;
use crate::zone::feature_level::require_level;
use crate::{OpContext, OpOutcome};

const LIST_FORGOTTEN: &str = "zoneward checkpoints --forgotten lists the forgotten checkpoints";

pub enum ForgetSelection {
    Named(Vec<CheckpointId>),
    /// All that this policy does not keep. If it keeps nothing, the zone's own applies.
    Unkept(RetentionPolicy),
    OlderHalf,
    /// The versions that stay only since the zone's upgrade.
    KeptSinceUpgrade,
}

pub struct ForgetPlan {
    pub selection: Selection,
    /// The verdict on each checkpoint, if a policy chose them.
    pub judged: Vec<JudgedCheckpoint>,
    /// The reason why the owner must confirm it.
    pub needs_owner: Option<Text>,
}

/// Finds what a selection means, and changes nothing. With a `source`, only its versions are chosen. With `now`, a policy
/// also chooses what is in its grace period.
pub fn plan(
    cx: &OpContext,
    selection: ForgetSelection,
    source: Option<SourceId>,
    now: bool,
) -> Result<OpOutcome<ForgetPlan>, Failure> {
    let state = cx.state();
    let mut warnings = Vec::new();
    if let ForgetSelection::Unkept(rules) = &selection {
        warnings = unused_tag_warnings(&state, &rules.tags);
    }
    let of_versions = |versions| (Selection { checkpoints: Vec::new(), versions }, Vec::new());
    let (selection, judged) = match (selection, source) {
        (ForgetSelection::Named(checkpoints), None) => (Selection { checkpoints, versions: Vec::new() }, Vec::new()),
        (ForgetSelection::Named(ids), Some(source)) => of_versions(named_versions(&state, source, &ids, now)?),
        (ForgetSelection::Unkept(rules), None) => by_rules(&state, rules, now)?,
        (ForgetSelection::Unkept(rules), Some(source)) => of_versions(versions_by_rules(&state, source, rules, now)?),
        (ForgetSelection::OlderHalf, _) => cx.read_zone(|zone| Ok(older_half::older(zone, now)))?,
        (ForgetSelection::KeptSinceUpgrade, _) => of_versions(kept_since_upgrade(&state)),
    };
    refuse_newest(&state, &selection)?;
    let mut touched = selection.checkpoints.clone();
    touched.extend(state.in_all_holders(&selection.versions).iter().map(|version| version.checkpoint));
    warnings.extend(kept_tag_warnings(&state, &touched));
    let for_moments = state.for_moments();
    let has_moments = |id: &CheckpointId| {
        let task = source.and_then(|source| state.task_at(VersionRef { source, checkpoint: *id }));
        for_moments.contains(id) && task.is_none_or(|task| task.base.is_some())
    };
    touched.retain(has_moments);
    if !touched.is_empty() {
        warnings.push(t!(
            "the recovery points before and after these checkpoints are deleted with them: {}",
            numbers(&state, &touched)
        ));
    }
    let needs_owner = selection.hold(&state).map(|hold| hold_text(&state, &hold));
    Ok(OpOutcome::with_warnings(ForgetPlan { selection, judged, needs_owner }, warnings))
}

/// The versions of a source that these checkpoints hold, and that forgetting would change.
fn named_versions(
    state: &State,
    source: SourceId,
    ids: &[CheckpointId],
    now: bool,
) -> Result<Vec<VersionRef>, Failure> {
    let mut versions = held_versions(state, Some(source), ids);
    if versions.is_empty() {
        let name = source_name(state, source);
        return Err(Failure::new(table::NO_SUCH_CHECKPOINT, t!("none of these checkpoints has a version of {name}"))
            .help(t!("to list its versions: zoneward source history {}", typed(&name))));
    }
    versions.retain(|version| can_mark(version.task.forgotten, now));
    Ok(versions.iter().map(Version::reference).collect())
}

/// The versions that these checkpoints hold, of one source or of all.
fn held_versions<'a>(state: &'a State, source: Option<SourceId>, ids: &[CheckpointId]) -> Vec<Version<'a>> {
    let ids = BTreeSet::from_iter(ids);
    let all = state.versions_where(|id| source.is_none_or(|source| id == source)).into_values().flatten();
    all.filter(|version| version.holders.iter().any(|holder| ids.contains(&holder.id))).collect()
}

fn no_policy() -> Failure {
    Failure::new(table::BAD_FORGET_RULES, "no checkpoints and no retention policy were specified")
        .why("a retention policy that keeps nothing would forget all checkpoints")
        .help("specify checkpoints or a retention policy: zoneward forget --keep-daily 7 --keep-weekly 5")
}

/// All that is in its grace period, and that these policies would not keep either.
fn unkept_in_grace(state: &State, policies: &Policies) -> Selection {
    let mut unkept = all_in_grace(state).unkept_if_undeleted(state, policies);
    unkept.versions.retain(|version| state.task_at(*version).is_some_and(|task| task.forgotten.is_some()));
    unkept
}

/// All that the policy does not keep, and the verdict on each checkpoint that is not forgotten yet.
fn by_rules(state: &State, given: RetentionPolicy, now: bool) -> Result<(Selection, Vec<JudgedCheckpoint>), Failure> {
    let uses_own_rules = !given.keep_something();
    let policies = if uses_own_rules { Policies::of(&state.policy) } else { Policies::given(state, given) };
    if !policies.has_rules() {
        return Err(no_policy());
    }
    let mut judged = judge(state, &policies, &time_zone());
    let unkept = if uses_own_rules {
        let by_former = BTreeSet::from_iter(kept_by_former(state));
        for verdict in judged.iter_mut().filter(|verdict| by_former.contains(&verdict.id)) {
            verdict.keep_all(FORMER);
        }
        expired(state)
    } else {
        Selection::unkept(state, &policies, &judged)
    };
    let mut selection = unkept.without_implied(state);
    if now {
        let waiting = unkept_in_grace(state, &policies);
        selection.checkpoints.extend(waiting.checkpoints);
        selection.versions.extend(waiting.versions);
    }
    Ok((selection, judged))
}

fn versions_by_rules(
    state: &State,
    source: SourceId,
    given: RetentionPolicy,
    now: bool,
) -> Result<Vec<VersionRef>, Failure> {
    let mut policies = Policies::of(&state.policy);
    let mut versions = if given.keep_something() {
        policies.own.insert(source, Some(given));
        policies.keeps_imports = false;
        unkept_by(state, &policies).versions
    } else if policies.rules_of(source).is_some() {
        expired(state).versions
    } else {
        return Err(no_policy());
    };
    if now {
        let waiting = unkept_in_grace(state, &policies);
        let mut with_checkpoints = held_versions(state, Some(source), &waiting.checkpoints);
        with_checkpoints.retain(|version| {
            version.task.forgotten.is_none() && version.holders.iter().all(|it| waiting.checkpoints.contains(&it.id))
        });
        versions.extend(with_checkpoints.iter().map(Version::reference).chain(waiting.versions));
    }
    versions.retain(|version| version.source == source);
    Ok(versions)
}

fn refuse_newest(state: &State, selection: &Selection) -> Result<(), Failure> {
    if let Some(newest) = state.newest()
        && selection.checkpoints.contains(&newest.id)
    {
        let failure = Failure::new(table::NEWEST_CHECKPOINT_STAYS, "the newest checkpoint cannot be deleted")
            .why("the next backup is based on it");
        return Err(as_conflict(failure).help("create a newer checkpoint first: zoneward backup"));
    }
    for version in state.versions_named(&selection.versions) {
        if version.references().last().is_some_and(|newest| state.is_backup_base(newest)) {
            let name = source_name(state, version.task.source);
            let what = t!("version {} is the newest of {name}, and cannot be deleted", version.checkpoint.seq);
            let failure = Failure::new(table::NEWEST_CHECKPOINT_STAYS, what).why("the next backup is based on it");
            return Err(as_conflict(failure).help(t!(
                "leave it out, or stop backing up the source first: zoneward source remove {}",
                typed(&name)
            )));
        }
    }
    if selection.versions.is_empty() { Ok(()) } else { require_level(state, 6) }
}

/// Whether forgetting would change a checkpoint. With `now`, it ends the grace period of one that is forgotten already.
pub fn can_forget(checkpoint: &Checkpoint, now: bool) -> bool {
    can_mark(checkpoint.forgotten, now)
}

fn can_mark(earlier: Option<Forgotten>, now: bool) -> bool {
    earlier.is_none_or(|earlier| now && !earlier.now)
}

#[derive(Default)]
pub struct ForgetRequest<'a> {
    pub checkpoints: Vec<CheckpointId>,
    pub versions: Vec<VersionRef>,
    /// Skips the grace period, or ends one that is running. This needs the owner.
    pub now: bool,
    pub owner: Option<OwnerKeyPrompt<'a>>,
    /// If the request names one checkpoint: the hash of its settings, as the caller saw them.
    pub seen: Option<Digest>,
}

/// Marks checkpoints and versions as forgotten. The owner is asked only after all checks have passed.
pub fn forget(cx: &OpContext, request: ForgetRequest<'_>) -> Result<OpOutcome<()>, Failure> {
    let ForgetRequest { checkpoints, versions, now, owner, seen } = request;
    let selection = Selection { checkpoints, versions };
    let state = cx.state();
    refuse_newest(&state, &selection)?;
    for checkpoint in records(&state, &selection.checkpoints) {
        if !checkpoint.is_complete() {
            return Err(as_conflict(Failure::new(table::CHANGE_REFUSED, "the checkpoint is not complete")));
        }
        if !can_forget(checkpoint, now) {
            let what = t!("checkpoint {} is already forgotten", checkpoint.seq);
            return Err(as_conflict(Failure::new(table::CHANGE_REFUSED, what)).help(LIST_FORGOTTEN));
        }
    }
    if let Some(hold) = selection.hold(&state)
        && owner.is_none()
    {
        let why = hold_text(&state, &hold);
        let command = t!("zoneward forget {} --apply --owner", super::history::arguments(&state, &selection));
        return Err(Failure::new(table::FORGET_NEEDS_OWNER, "the owner must confirm this")
            .why(&why)
            .help("confirm with the owner's passphrase: add --owner")
            .for_owner(why, command));
    }
    let keys = match owner {
        Some(unlock) => Some(cx.read_zone(unlock)?),
        None => None,
    };
    // A signature counts once, so each batch is signed for the state that the last one left.
    let sign = |act: OwnerAction<'_>| keys.as_ref().map(|keys| owner_word(keys, &cx.state(), act)).transpose();
    advance_trusted_time(cx)?;
    for batch in batches(&selection.checkpoints).into_iter().filter(|batch| !batch.is_empty()) {
        let owner = sign(OwnerAction::Forget { checkpoints: batch, now })?;
        cx.propose_if(seen, Command::Forget { checkpoints: batch.to_vec(), now, owner })?;
        if keys.is_none() {
            tell(cx, ChangeKind::Forgotten, batch);
        }
    }
    for batch in selection.versions.chunks(FORGET_MAX) {
        cx.propose(Command::ForgetVersions { versions: batch.to_vec(), now, owner: sign(forget_act(batch, now))? })?;
        if keys.is_none() {
            tell(cx, ChangeKind::VersionsForgotten, &Vec::from_iter(batch.iter().map(|version| version.checkpoint)));
        }
    }
    Ok(OpOutcome::new(()))
}

/// Lets the retention policy forget the versions that stay only since the zone's upgrade, from now on.
pub fn separate_histories(cx: &OpContext) -> Result<OpOutcome<()>, Failure> {
    require_level(&cx.state(), 6)?;
    cx.propose(Command::SeparateHistories {})?;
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

/// Undeletes forgotten checkpoints and the forgotten versions in them, or only those of one `source`. Returns the
/// checkpoints that got a tag, because a policy would forget them again.
pub fn undelete(
    cx: &OpContext,
    ids: &[CheckpointId],
    source: Option<SourceId>,
    seen: Option<Digest>,
) -> Result<OpOutcome<Vec<CheckpointId>>, Failure> {
    let state = cx.state();
    let mut held = held_versions(&state, source, ids);
    let mut back = Selection::default();
    if let Some(source) = source {
        held.retain(|version| version.forgotten().is_some());
        if held.is_empty() {
            let name = source_name(&state, source);
            let what = t!("none of these checkpoints has a forgotten version of {name}");
            return Err(as_conflict(Failure::new(table::NOT_FORGOTTEN, what))
                .help(t!("to list its versions: zoneward source history {}", typed(&name))));
        }
        // A version needs one checkpoint that stays.
        back.checkpoints.extend(held.iter().map(|it| it.checkpoint).filter(|c| c.forgotten.is_some()).map(|c| c.id));
    } else {
        if let Some(checkpoint) = records(&state, ids).find(|checkpoint| !checkpoint.has_forgotten()) {
            let what = t!("checkpoint {} is not forgotten", checkpoint.seq);
            return Err(as_conflict(Failure::new(table::NOT_FORGOTTEN, what)).help(LIST_FORGOTTEN));
        }
        back.checkpoints.extend(records(&state, ids).filter(|c| c.forgotten.is_some()).map(|c| c.id));
    }
    back.versions.extend(held.iter().filter(|version| version.task.forgotten.is_some()).map(Version::reference));
    let unkept = back.unkept_if_undeleted(&state, &Policies::of(&state.policy));
    let mut tagged = BTreeSet::from_iter(unkept.checkpoints);
    tagged.extend(unkept.versions.iter().map(|version| version.checkpoint));
    let tagged = Vec::from_iter(state.history().map(|checkpoint| checkpoint.id).filter(|id| tagged.contains(id)));
    let mut commands = Vec::new();
    for checkpoint in records(&state, &tagged) {
        let mut tags = checkpoint.tags.clone();
        tags.insert(UNDELETED.to_owned());
        commands.push(tags_command(checkpoint, tags)?);
    }
    commands.extend(back.checkpoints.chunks(FORGET_MAX).map(|batch| Command::Remember { checkpoints: batch.to_vec() }));
    commands.extend(back.versions.chunks(FORGET_MAX).map(|all| Command::RememberVersions { versions: all.to_vec() }));
    // `seen` covers a checkpoint's own mark and tags.
    let changes_only_versions = tagged.is_empty() && back.checkpoints.is_empty();
    propose_in_order(cx, if changes_only_versions { None } else { seen }, commands)?;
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
