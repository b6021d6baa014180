//! `retention set --source`: gives one source its own retention policy. As with the zone's, one that keeps less waits
//! unless the owner signs it.

use zoneward_base::message::Text;
use zoneward_model::commands::Command;
use zoneward_model::retention::previous_policy::ConfirmedChanges;
use zoneward_model::retention::retention_policy::SourceRetention;
use zoneward_sectors::ids::SourceId;

use super::owner::{OwnerKeyPrompt, available_keys};
use super::policy::{check_rules, forgotten_warning};
use super::tags::unused_tag_warnings;
use super::{advance_trusted_time, previous_policy};
use crate::errors::Failure;
use crate::notifications::alerts::changes::{self, ChangeKind};
use crate::paths::source_paths::no_source;
use crate::zone::feature_level::require_level;
use crate::{OpContext, OpOutcome};

pub struct SetSourceRetention<'a> {
    pub source: SourceId,
    pub retention: SourceRetention,
    /// Prompts the owner, so that a shorter policy applies at once.
    pub owner: Option<OwnerKeyPrompt<'a>>,
    /// A passphrase that needs no prompt, for the same purpose.
    pub available: Option<OwnerKeyPrompt<'a>>,
}

pub fn set_of_source(cx: &OpContext, request: SetSourceRetention<'_>) -> Result<OpOutcome<()>, Failure> {
    let SetSourceRetention { source, retention, owner, available } = request;
    let state = cx.state();
    state.source_ever(source).ok_or_else(|| no_source(&source.to_string()))?;
    require_level(&state, 6)?;
    let mut warnings: Vec<Text> = Vec::new();
    if let SourceRetention::Rules(rules) = &retention {
        check_rules(rules)?;
        warnings = unused_tag_warnings(&state, &rules.tags);
    }
    let old = state.policy.retention_of(source);
    let confirmed = ConfirmedChanges { sources: [source].into(), ..ConfirmedChanges::default() };
    let cuts_history = state.policy.keeps_less(&retention, old) && state.newest_task(source).is_some();
    let may_sign = cuts_history || state.policy.former.waits_for(&confirmed);
    let keys = match owner {
        Some(unlock) if may_sign => Some(cx.read_zone(unlock)?),
        None if may_sign => available_keys(cx, available, &mut warnings),
        _ => None,
    };
    if cuts_history {
        advance_trusted_time(cx)?;
    }
    let mut meant = state.policy.clone();
    meant.source_retention.insert(source, retention.clone());
    let changed = cx.propose(Command::SetSourceRetention { source, retention })?;
    if cuts_history {
        let first = changed.policy.former.sources.get(&source).and_then(|all| all.first());
        let undo = previous_policy::source_command(&state, source, first.map_or(old, |first| &first.value));
        let kind = if keys.is_some() { ChangeKind::ShortenedByOwner } else { ChangeKind::RulesShortened };
        changes::note(cx, kind, vec![undo.to_string()]);
    }
    if let Some(keys) = &keys {
        previous_policy::confirm(cx, keys, confirmed, &meant)?;
    }
    warnings.extend(forgotten_warning(&changed));
    Ok(OpOutcome::with_warnings((), warnings))
}
