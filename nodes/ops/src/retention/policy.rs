//! `retention set`: changes the zone's retention policy, its grace period, how long recovery points stay, and automatic
//! pruning.
//!
//! A change that keeps less can destroy history. A shorter grace period needs the owner's signature. Shorter retention
//! of backups or recovery points does not, but the former settings then stay in force for a while.
//!
//! One request becomes several commands, so all values are checked before the first is proposed.

use zoneward_backup::retention::Policies;
use zoneward_base::message::Text;
use zoneward_model::commands::Command;
use zoneward_model::commands::edit_conflicts::of_retention;
use zoneward_model::commands::owner_approval::OwnerAction;
use zoneward_model::limits::{GRACE_S_MAX, TAGS_MAX};
use zoneward_model::records::State;
use zoneward_model::records::policy::Policy;
use zoneward_model::retention::previous_policy::{ConfirmedChanges, is_shorter};
use zoneward_model::retention::retention_policy::RetentionPolicy;
use zoneward_model::sources::continuous::KEEP_RANGE_S;
use zoneward_sectors::ids::Digest;

use super::owner::{OwnerKeyPrompt, available_keys, owner_word};
use super::tags::{check_tags, unused_tag_warnings};
use super::{SET_STANDARD, advance_trusted_time, all_in_grace, numbers, previous_policy};
use crate::errors::{Failure, table};
use crate::notifications::alerts::changes::{self, ChangeKind};
use crate::text::units::{show_path, span};
use crate::{OpContext, OpOutcome};

/// Changes to the zone's retention. Settings that are `None` stay.
#[derive(Default)]
pub struct SetRetention<'a> {
    /// `Some(None)` removes the policy, so that every checkpoint is kept.
    pub rules: Option<Option<RetentionPolicy>>,
    pub grace_s: Option<u32>,
    pub auto_prune: Option<bool>,
    pub keep_moments_s: Option<u32>,
    /// Prompts the owner. Required for a shorter grace period. If given, it also lets a shorter policy apply at once.
    pub owner: Option<OwnerKeyPrompt<'a>>,
    /// A passphrase that needs no prompt. It signs a shorter policy, but never a shorter grace period.
    pub available: Option<OwnerKeyPrompt<'a>>,
    /// The hash of the settings that the caller saw. The zone refuses the change if they differ by then.
    pub seen: Option<Digest>,
}

/// Changes the retention. All values are checked before the owner is asked and the first command is proposed.
pub fn set(cx: &OpContext, request: SetRetention<'_>) -> Result<OpOutcome<()>, Failure> {
    let SetRetention { rules, grace_s, auto_prune, keep_moments_s, owner, available, mut seen } = request;
    let state = cx.state();
    let confirmed =
        ConfirmedChanges { rules: rules.is_some(), moments: keep_moments_s.is_some(), ..ConfirmedChanges::default() };
    if let Some(Some(rules)) = &rules {
        check_rules(rules)?;
    }
    let cuts_grace = match grace_s {
        Some(grace_s) => check_grace(&state, grace_s, owner.is_some())?,
        None => false,
    };
    let switch = match auto_prune {
        Some(on) if on != state.policy.auto_prune => Some(Command::SetAutoPrune { on }),
        _ => None,
    };
    let keep_moments_s = keep_moments_s.filter(|seconds| *seconds != state.keep_moments_s());
    let keep_moments = match keep_moments_s {
        Some(seconds) => Some(keep_moments(seconds)?),
        None => None,
    };

    let old_rules = state.policy.retention.as_ref();
    let cuts_rules = match &rules {
        Some(new_rules) => is_shorter(new_rules.as_ref(), old_rules),
        None => false,
    };
    let cuts_moments = match keep_moments_s {
        Some(seconds) => seconds < state.keep_moments_s(),
        None => false,
    };
    let cuts_history = (cuts_rules || cuts_moments) && state.newest().is_some();
    let may_sign = cuts_history || state.policy.former.waits_for(&confirmed);
    let mut warnings = Vec::new();
    let keys = match owner {
        Some(unlock) if cuts_grace || may_sign => Some(cx.read_zone(unlock)?),
        None if may_sign => available_keys(cx, available, &mut warnings),
        _ => None,
    };
    if cuts_history {
        advance_trusted_time(cx)?;
    }
    let tell = |unsigned_kind: ChangeKind, undo_command: Text| {
        let kind = if keys.is_some() { ChangeKind::ShortenedByOwner } else { unsigned_kind };
        changes::note(cx, kind, vec![undo_command.to_string()])
    };

    // The harmless command comes first. Each is based on the settings that the ones before should have left.
    let mut expected = state.policy.clone();
    if let Some(grace_s) = grace_s {
        let owner = match &keys {
            Some(keys) if cuts_grace => Some(owner_word(keys, &cx.state(), OwnerAction::Grace { grace_s })?),
            _ => None,
        };
        cx.propose_if(seen, Command::SetGrace { grace_s, owner })?;
        expected.grace_s = grace_s;
        expect_next(&mut seen, &expected);
    }
    if let Some(rules) = rules {
        let state = cx.propose_if(seen, Command::SetRetention { rules: rules.clone() })?;
        if cuts_rules {
            let first_former = match state.policy.former.rules.first() {
                Some(first) => first.value.as_ref(),
                None => old_rules,
            };
            tell(ChangeKind::RulesShortened, previous_policy::rules_command(first_former));
        }
        if let Some(rules) = &rules {
            warnings.extend(unused_tag_warnings(&state, &rules.tags));
        }
        warnings.extend(forgotten_warning(&state));
        expected.retention = rules;
        expect_next(&mut seen, &expected);
    }
    if let Some(command) = keep_moments {
        cx.propose_if(seen, command)?;
        if cuts_moments {
            tell(ChangeKind::MomentsShortened, previous_policy::moments_command(state.moments_stay_s()));
        }
        expected.keep_moments_s = keep_moments_s;
        expect_next(&mut seen, &expected);
    }
    if let Some(keys) = &keys {
        previous_policy::confirm(cx, keys, confirmed, &expected)?;
    }
    if let Some(command) = switch {
        cx.propose_if(seen, command)?;
    }
    if auto_prune == Some(true) {
        warnings.extend(write_only_warnings(&state));
    }
    Ok(OpOutcome::with_warnings((), warnings))
}

/// If the request is conditional, makes its next command depend on these settings.
fn expect_next(seen: &mut Option<Digest>, expected: &Policy) {
    if let Some(seen) = seen {
        *seen = of_retention(expected);
    }
}

pub(super) fn check_rules(rules: &RetentionPolicy) -> Result<(), Failure> {
    check_tags(&rules.tags, "/rules/tags")?;
    if rules.tags.len() > TAGS_MAX {
        let most = t!("at most {TAGS_MAX}");
        return Err(Failure::new(table::CHANGE_REFUSED, "the retention policy keeps too many tags")
            .why(&most)
            .at("/rules/tags", most));
    }
    if !rules.keep_something() {
        return Err(Failure::new(table::BAD_FORGET_RULES, "this retention policy would keep nothing")
            .help(SET_STANDARD)
            .at("/rules", "a retention policy that keeps nothing would forget all checkpoints; null keeps all"));
    }
    Ok(())
}

/// Returns whether this grace period is shorter than the present one, and so needs the owner's signature.
fn check_grace(state: &State, grace_s: u32, has_owner: bool) -> Result<bool, Failure> {
    if grace_s > GRACE_S_MAX {
        return Err(Failure::new(table::CHANGE_REFUSED, "the grace period can be at most ten years")
            .at("/grace_seconds", t!("0 … {GRACE_S_MAX}")));
    }
    let is_shorter = grace_s < state.policy.grace_s;
    if is_shorter && !has_owner {
        let why = "otherwise anyone who controls a node could delete checkpoints immediately";
        return Err(Failure::new(table::GRACE_NEEDS_OWNER, "only the owner can shorten the grace period")
            .why(why)
            .help("confirm with the owner's passphrase: add --owner")
            .for_owner(why, t!("zoneward retention set --grace {grace_s}s --owner")));
    }
    Ok(is_shorter)
}

/// The command that sets how long recovery points are kept.
fn keep_moments(seconds: u32) -> Result<Command, Failure> {
    let (least, most) = KEEP_RANGE_S.into_inner();
    if !KEEP_RANGE_S.contains(&seconds) {
        let what =
            t!("recovery points must be kept for at least {} and at most {}", span(least.into()), span(most.into()));
        return Err(Failure::new(table::CHANGE_REFUSED, what).at("/keep_moments_seconds", t!("{least} … {most}")));
    }
    Ok(Command::KeepMoments { seconds })
}

/// A new policy undeletes nothing: a user may have forgotten a checkpoint on purpose.
pub(super) fn forgotten_warning(state: &State) -> Option<Text> {
    let forgotten = all_in_grace(state);
    let unkept = forgotten.unkept_if_undeleted(state, &Policies::of(&state.policy));
    let mut kept = Vec::from_iter(forgotten.checkpoints.into_iter().filter(|id| !unkept.checkpoints.contains(id)));
    for version in forgotten.versions.iter().filter(|version| !unkept.versions.contains(version)) {
        if !kept.contains(&version.checkpoint) {
            kept.push(version.checkpoint);
        }
    }
    let seqs = numbers(state, &kept);
    if seqs.is_empty() {
        return None;
    }
    Some(t!("some checkpoints that would now be kept are already forgotten. To keep them: zoneward undelete {seqs}"))
}

fn write_only_warnings(state: &State) -> impl Iterator<Item = Text> {
    let paths = state.sources.values().filter(|s| s.write_only).map(|s| show_path(&state.full_name(s)));
    paths.map(|path| {
        t!("{path} is write-only, so the zone cannot prune it: its old data can be deleted only after a full backup")
    })
}
