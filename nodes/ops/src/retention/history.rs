//! Lists the versions of a source, and says which sources lose versions when something is forgotten. Both need only the
//! zone's state.

use std::collections::{BTreeMap, BTreeSet};

use zoneward_backup::retention::{FORMER, NO_POLICY, Policies, Selection, expired, judge, judge_versions};
use zoneward_base::message::Text;
use zoneward_model::records::{Source, State};
use zoneward_model::retention::versions::Version;
use zoneward_sectors::ids::{CheckpointId, SourceId};
use zoneward_zone::util::clock::time_zone;

use super::numbers;
use crate::errors::typed;
use crate::text::units::show_path;

/// A source's name as it can be typed on every node.
pub fn source_name(state: &State, id: SourceId) -> String {
    state.source_ever(id).map_or_else(|| id.to_string(), |source| show_path(&state.full_name(source)))
}

pub struct ListedVersion<'a> {
    pub version: Version<'a>,
    /// Why it is kept. There is no reason if it is forgotten, or is due to be.
    pub reasons: Vec<&'static str>,
}

/// The versions of a source, oldest first.
pub fn history(state: &State, source: SourceId) -> Vec<ListedVersion<'_>> {
    let policies = Policies::of(&state.policy);
    let mut reasons = BTreeMap::new();
    if policies.rules_of(source).is_some() {
        let judged = judge(state, &policies, &time_zone());
        let has_former = !state.policy.former.is_empty();
        let due = BTreeSet::from_iter(if has_former { expired(state).versions } else { Vec::new() });
        for (version, mut own) in judge_versions(state, &policies, &judged) {
            if own.is_empty() && has_former && !due.contains(&version.reference()) {
                own.push(FORMER);
            }
            reasons.insert(version.reference(), own);
        }
    }
    let listed = |version: Version<'_>| match reasons.get(&version.reference()) {
        Some(own) => own.clone(),
        None if version.forgotten().is_some() => Vec::new(),
        None if state.policy.source_retention.contains_key(&source) => vec!["keep-all"],
        None => vec![NO_POLICY],
    };
    state
        .versions(source)
        .into_iter()
        .map(|version| ListedVersion { reasons: listed(version.clone()), version })
        .collect()
}

/// The checkpoint with the version of a source before the one that this checkpoint holds.
pub fn previous_version(state: &State, source: SourceId, checkpoint: CheckpointId) -> Option<CheckpointId> {
    let versions = state.versions(source);
    let at = versions.iter().position(|version| version.holders.iter().any(|holder| holder.id == checkpoint))?;
    Some(versions.get(at.checked_sub(1)?)?.checkpoint.id)
}

/// The versions that one source loses.
pub struct SourceLoss {
    pub source: SourceId,
    /// Their numbers.
    pub versions: Vec<u64>,
    /// How many versions stay.
    pub left: usize,
}

/// The sources that lose a version if a selection is forgotten.
pub fn losses(state: &State, selection: &Selection) -> Vec<SourceLoss> {
    let checkpoints = BTreeSet::from_iter(&selection.checkpoints);
    let tasks = state.in_all_holders(&selection.versions);
    let mut all = Vec::new();
    for (source, versions) in state.versions_where(|_| true) {
        let mut loss = SourceLoss { source, versions: Vec::new(), left: 0 };
        for version in versions {
            let has_selected_holder = version.holders.iter().any(|holder| checkpoints.contains(&holder.id));
            let has_other_holder =
                version.holders.iter().any(|c| c.forgotten.is_none() && !checkpoints.contains(&c.id));
            if tasks.contains(&version.reference()) || (has_selected_holder && !has_other_holder) {
                loss.versions.push(version.checkpoint.seq);
            } else if version.forgotten().is_none() {
                loss.left += 1;
            }
        }
        if !loss.versions.is_empty() {
            all.push(loss);
        }
    }
    all.sort_by_key(|loss| state.source_ever(loss.source).map(|source| source.path.clone()));
    all
}

/// The arguments by which `forget` and `undelete` name a selection. One of several sources, or of both checkpoints and
/// versions, has no numbers that name it exactly: only a policy selects that.
pub fn arguments(state: &State, selection: &Selection) -> Text {
    let sources = BTreeSet::from_iter(selection.versions.iter().map(|version| version.source));
    match Vec::from_iter(sources).as_slice() {
        [] => Text::plain(numbers(state, &selection.checkpoints)),
        [source] if selection.checkpoints.is_empty() => {
            let ids = Vec::from_iter(selection.versions.iter().map(|version| version.checkpoint));
            t!("{} --source {}", numbers(state, &ids), typed(&source_name(state, *source)))
        }
        _ => Text::default(),
    }
}

/// The warnings for whoever reads these sources from a checkpoint that has lost their versions.
pub fn deleted_versions<'a>(
    state: &State,
    checkpoint: CheckpointId,
    sources: impl Iterator<Item = &'a Source>,
) -> Vec<Text> {
    let Some(checkpoint) = state.checkpoints.get(&checkpoint) else { return Vec::new() };
    let warning = |source: &Source| {
        let name = source_name(state, source.id);
        t!(
            "checkpoint {} no longer has {name}, because that version was deleted. To list the others: zoneward source \
             history {}",
            checkpoint.seq,
            typed(&name)
        )
    };
    sources.filter(|source| checkpoint.forgotten_sources.contains(&source.id)).map(warning).collect()
}
