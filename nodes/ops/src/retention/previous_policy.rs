//! Anyone who controls a node can set a policy that keeps less, or remove a kept tag from a backup. So without the
//! owner's signature, the former settings stay in force for a waiting period.
//!
//! The state machine tracks those periods. This file describes them, with the commands that confirm and undo each
//! change, and ends them when the owner signs.

use zoneward_backup::retention::kept_by_former;
use zoneward_base::message::Text;
use zoneward_model::commands::Command;
use zoneward_model::commands::owner_approval::OwnerAction;
use zoneward_model::health::safety_rating::DAY_MS;
use zoneward_model::records::State;
use zoneward_model::records::policy::Policy;
use zoneward_model::retention::previous_policy::ConfirmedChanges;
use zoneward_model::retention::retention_policy::{RetentionPolicy, SourceRetention};
use zoneward_sectors::ids::SourceId;
use zoneward_sectors::keys::owner::OwnerKeys;

use super::history::source_name;
use super::{numbers, owner_word};
use crate::OpContext;
use crate::errors::{Failure, typed};
use crate::text::units::span;

/// The rules that keep a number of backups, each with the name of its option. Those that are 0 are omitted.
pub fn counts(rules: &RetentionPolicy) -> impl Iterator<Item = (u32, &'static str)> {
    let all = [rules.last, rules.hourly, rules.daily, rules.weekly, rules.monthly, rules.yearly];
    all.into_iter().zip(["last", "hourly", "daily", "weekly", "monthly", "yearly"]).filter(|(n, _)| *n > 0)
}

/// The policy as command-line options.
pub fn options(rules: &RetentionPolicy) -> Text {
    let mut all: Vec<Text> = counts(rules).map(|(n, what)| t!("--keep-{what} {n}")).collect();
    if rules.within_s > 0 {
        all.push(t!("--keep-within {}", span(rules.within_s).english().replace(' ', "")));
    }
    all.extend(rules.tags.iter().map(|t| t!("--keep-tag={}", typed(t))));
    Text::join(all.iter(), " ")
}

pub fn rules_command(rules: Option<&RetentionPolicy>) -> Text {
    match rules {
        Some(rules) => t!("zoneward retention set {}", options(rules)),
        None => t!("zoneward retention clear"),
    }
}

pub fn source_command(state: &State, source: SourceId, retention: &SourceRetention) -> Text {
    let rules = match retention {
        SourceRetention::Inherit => t!("--inherit"),
        SourceRetention::KeepAll => t!("--keep-all"),
        SourceRetention::Rules(rules) => options(rules),
    };
    t!("zoneward retention set --source {} {rules}", typed(&source_name(state, source)))
}

pub(super) fn moments_command(seconds: u32) -> Text {
    t!("zoneward retention set --keep-moments {}", span(seconds.into()).english().replace(' ', ""))
}

/// Ends the waits, if there are any. The signature covers the settings that the owner `meant`, so the zone refuses it
/// if it has others by now.
pub(super) fn confirm(
    cx: &OpContext,
    keys: &OwnerKeys,
    confirmed: ConfirmedChanges,
    meant: &Policy,
) -> Result<(), Failure> {
    let state = cx.state();
    if state.policy.former.waits_for(&confirmed) {
        let owner = owner_word(keys, &state, OwnerAction::KeepLess { digest: confirmed.digest(meant) })?;
        cx.propose(Command::ConfirmRetention { confirmed, owner })?;
    }
    Ok(())
}

/// The seconds until a trusted time, rounded up to whole days.
pub fn left_s(state: &State, until_ms: u64) -> u64 {
    let credit_ms = match &state.zone {
        Some(zone) => zone.credit_ms,
        None => 0,
    };
    until_ms.saturating_sub(credit_ms).next_multiple_of(DAY_MS) / 1000
}

/// The pending changes, each with the commands that confirm and undo it.
pub fn lines(state: &State) -> Vec<Text> {
    let former = &state.policy.former;
    let left = |until_ms| span(left_s(state, until_ms));
    let ways = |new: Text, old: Text| [t!("if that was you: {new} --owner"), t!("if it was not: {old}")];
    let mut all = Vec::new();
    if let Some(first) = former.rules.first() {
        let left = left(first.until_ms);
        all.push(t!(
            "the retention policy was shortened without the passphrase, so the previous policy still applies \
             for {left}"
        ));
        all.extend(ways(rules_command(state.policy.retention.as_ref()), rules_command(first.value.as_ref())));
    }
    for (source, settings) in &former.sources {
        let Some(first) = settings.first() else { continue };
        all.push(t!(
            "the retention policy of {} was changed without the passphrase, so the previous policy also applies for {}",
            source_name(state, *source),
            left(first.until_ms)
        ));
        let new = source_command(state, *source, state.policy.retention_of(*source));
        all.extend(ways(new, source_command(state, *source, &first.value)));
    }
    if let Some(moments) = &former.moments_s {
        let left = left(moments.until_ms);
        all.push(t!(
            "--keep-moments was shortened without the passphrase, so the previous value still applies for {left}"
        ));
        all.extend(ways(moments_command(state.keep_moments_s()), moments_command(moments.value)));
    }
    let mut untagged = kept_by_former(state);
    untagged.retain(|id| former.untagged.contains_key(id));
    if let Some(until_ms) = untagged.iter().filter_map(|id| former.untagged.get(id)).min() {
        let seqs = numbers(state, &untagged);
        all.push(t!(
            "the tags of some checkpoints were changed without the passphrase, so those checkpoints are \
             still kept for {}",
            left(*until_ms)
        ));
        all.extend(ways(t!("zoneward forget {seqs} --apply"), t!("zoneward tag {seqs} --add undeleted")));
    }
    all
}
