//! The retention policy can keep every backup that has a certain tag, so changing tags can save a backup or lose it.
//!
//! Adding a kept tag undeletes a forgotten checkpoint. Removing one is signed by the owner if a passphrase is
//! available, and reported in a notification if not. A misspelled tag keeps nothing, so near misses get
//! a warning.
//!
//! The answer "that was me" to an alarm is here too. A tag can give it, and in an older zone it is only a tag.

use std::collections::BTreeSet;

use zoneward_backup::retention::own_rules;
use zoneward_base::message::Text;
use zoneward_model::commands::Command;
use zoneward_model::commands::owner_approval::OwnerAction;
use zoneward_model::limits::{TAG_LEN_MAX, TAGS_MAX};
use zoneward_model::records::{Checkpoint, State};
use zoneward_model::retention::alarms::{AlarmAnswer, AlarmVerdict, THAT_WAS_ME};
use zoneward_model::retention::previous_policy::ConfirmedChanges;
use zoneward_sectors::ids::{CheckpointId, Digest, SourceId};

use super::owner::{OwnerKeyPrompt, available_keys, owner_word, unsigned};
use super::{advance_trusted_time, previous_policy, propose_in_order, records, tell};
use crate::errors::{Failure, as_conflict, table, typed};
use crate::notifications::alerts::changes::ChangeKind;
use crate::{OpContext, OpOutcome};

/// Refuses invalid tags. Commas are reserved for lists. `field` is the list's place in the request.
pub fn check_tags<'a>(tags: impl IntoIterator<Item = &'a String>, field: &str) -> Result<(), Failure> {
    let rule = "a tag must be 1 to 100 bytes of text without commas or control characters";
    for (i, tag) in tags.into_iter().enumerate() {
        if !is_valid_tag(tag) {
            return Err(Failure::new(table::BAD_TAG, t!("{tag:?} is not a valid tag"))
                .why(rule)
                .at(format!("{field}/{i}"), rule));
        }
    }
    Ok(())
}

fn is_valid_tag(tag: &str) -> bool {
    let has_valid_len = !tag.is_empty() && tag.len() <= TAG_LEN_MAX;
    let has_reserved_char = tag.contains(',') || tag.chars().any(char::is_control);
    has_valid_len && !has_reserved_char
}

/// Refuses the tags of a new backup before that is made.
pub fn check_new_tags(tags: &[String]) -> Result<(), Failure> {
    check_tags(tags, "")?;
    let count = BTreeSet::from_iter(tags).len();
    if count > TAGS_MAX {
        return Err(Failure::new(
            table::BAD_TAG,
            t!("a checkpoint can have at most {TAGS_MAX} tags, but {count} were given"),
        ));
    }
    Ok(())
}

pub enum TagChange {
    /// These replace all others.
    Exactly(BTreeSet<String>),
    /// A tag that is in both lists is removed.
    Edit { add: Vec<String>, remove: Vec<String> },
}

impl TagChange {
    /// The tags that a checkpoint has afterwards.
    fn of(&self, checkpoint: &Checkpoint) -> BTreeSet<String> {
        match self {
            Self::Exactly(all) => all.clone(),
            Self::Edit { add, remove } => {
                checkpoint.tags.iter().chain(add).filter(|t| !remove.contains(t)).cloned().collect()
            }
        }
    }
}

/// Changes the tags of checkpoints, after checking all of them. A new tag that the zone's policy keeps undeletes a
/// forgotten checkpoint. Returns the undeleted checkpoints.
pub fn tag(
    cx: &OpContext,
    ids: &[CheckpointId],
    tags: &TagChange,
    seen: Option<Digest>,
) -> Result<OpOutcome<Vec<CheckpointId>>, Failure> {
    tag_as_owner(cx, ids, tags, seen, None)
}

/// Like [`tag`]. An available passphrase signs the removal of a kept tag, and the answer to an alarm.
pub fn tag_as_owner(
    cx: &OpContext,
    ids: &[CheckpointId],
    tags: &TagChange,
    seen: Option<Digest>,
    available: Option<OwnerKeyPrompt<'_>>,
) -> Result<OpOutcome<Vec<CheckpointId>>, Failure> {
    let state = cx.state();
    let (added, removed): (Vec<&String>, &[String]) = match tags {
        TagChange::Exactly(all) => (all.iter().collect(), &[]),
        TagChange::Edit { add, remove } => (add.iter().collect(), remove),
    };
    check_tags(added.iter().copied(), "/tags")?;
    let mut warnings = removal_warnings(&state, ids, &added, removed);
    warnings.extend(added.iter().filter_map(|tag| near_miss_warning(&state, tag)));
    let kept_tags = own_rules(&state).map(|rules| rules.tags).unwrap_or_default();
    let mut commands = Vec::new();
    let mut back = Vec::new();
    for checkpoint in records(&state, ids) {
        let new = tags.of(checkpoint);
        let gains_kept_tag = new.difference(&checkpoint.tags).any(|tag| kept_tags.contains(tag));
        let is_forgotten = checkpoint.forgotten.is_some();
        let command = tags_command(checkpoint, new);
        commands.push(command.map_err(|failure| failure.at("/tags", t!("at most {TAGS_MAX}")))?);
        if is_forgotten && gains_kept_tag {
            commands.push(Command::Remember { checkpoints: vec![checkpoint.id] });
            back.push(checkpoint.id);
        } else if is_forgotten && !added.is_empty() {
            let seq = checkpoint.seq;
            warnings.push(t!(
                "checkpoint {seq} is forgotten, and this tag does not prevent its deletion: zoneward undelete {seq}"
            ));
        }
    }
    let untagged =
        Vec::from_iter(records(&state, ids).filter(|c| state.loses_kept_tag(c.id, &tags.of(c))).map(|c| c.id));
    if !untagged.is_empty() {
        advance_trusted_time(cx)?;
    }
    propose_in_order(cx, seen, commands)?;
    if !untagged.is_empty() {
        match available_keys(cx, available, &mut warnings) {
            Some(keys) => {
                let confirmed =
                    ConfirmedChanges { untagged: untagged.into_iter().collect(), ..ConfirmedChanges::default() };
                previous_policy::confirm(cx, &keys, confirmed, &state.policy)?;
            }
            None => tell(cx, ChangeKind::Untagged, &untagged),
        }
    }
    let answers_alarms = added.iter().any(|tag| *tag == THAT_WAS_ME);
    if answers_alarms
        && let Some(unlock) = available
        && let Err(failure) = sign_answers(cx, ids, &state, unlock)
    {
        warnings.push(unsigned(&failure));
    }
    Ok(OpOutcome::with_warnings(back, warnings))
}

/// Warns of tags that are both added and removed, and of removed ones that none of the checkpoints has.
fn removal_warnings(state: &State, ids: &[CheckpointId], added: &[&String], removed: &[String]) -> Vec<Text> {
    let mut warnings = Vec::new();
    for tag in removed {
        if added.contains(&tag) {
            warnings.push(t!("the tag {} was given both to add and to remove: it is removed", typed(tag)));
        } else if !records(state, ids).any(|c| c.tags.contains(tag)) {
            warnings.push(t!("none of these checkpoints has the tag {}", typed(tag)));
        }
    }
    warnings
}

/// Signs the answers to alarms that the tags of these checkpoints have given, now or earlier.
fn sign_answers(
    cx: &OpContext,
    ids: &[CheckpointId],
    before: &State,
    unlock: OwnerKeyPrompt<'_>,
) -> Result<(), Failure> {
    let state = cx.state();
    for alarm in state.alarm_records() {
        let Some(AlarmAnswer { verdict: AlarmVerdict::Tagged, until_seq, .. }) = alarm.answer else { continue };
        let was_open =
            before.alarm_records().any(|old| old.source == alarm.source && old.seq == alarm.seq && old.is_open());
        if was_open || records(&state, ids).any(|c| c.seq == alarm.seq_to_tag(&state)) {
            that_was_me(cx, alarm.source, until_seq, Some(unlock))?;
        }
    }
    Ok(())
}

/// Answers a source's alarms as false, up to the backup that the person has seen. With `unlock`, the owner signs.
pub fn that_was_me(
    cx: &OpContext,
    source: SourceId,
    until_seq: u64,
    unlock: Option<OwnerKeyPrompt<'_>>,
) -> Result<OpOutcome<()>, Failure> {
    let mut owner = None;
    if let Some(unlock) = unlock {
        owner =
            Some(cx.read_zone(|zone| {
                owner_word(&unlock(zone)?, zone.state(), OwnerAction::Alarm { source, until_seq })
            })?);
    }
    cx.propose(Command::AnswerAlarm { source, until_seq, is_undone: false, owner })?;
    Ok(OpOutcome::new(()))
}

pub(super) fn tags_command(checkpoint: &Checkpoint, tags: BTreeSet<String>) -> Result<Command, Failure> {
    if tags.len() > TAGS_MAX {
        let failure = Failure::new(table::BAD_TAG, t!("checkpoint {} would have too many tags", checkpoint.seq))
            .help(t!("the limit is {TAGS_MAX}; remove one: zoneward tag {} --remove TAG", checkpoint.seq));
        return Err(as_conflict(failure));
    }
    Ok(Command::SetTags { checkpoint: checkpoint.id, tags })
}

/// One of `all` that differs from `tag` only in the case of its letters, or in spaces around it.
fn similar<'a>(all: impl IntoIterator<Item = &'a String>, tag: &str) -> Option<&'a String> {
    all.into_iter().find(|other| *other != tag && other.trim().to_lowercase() == tag.trim().to_lowercase())
}

/// Warns of a new tag that the zone's policy almost keeps.
fn near_miss_warning(state: &State, tag: &str) -> Option<Text> {
    let rules = state.policy.retention.as_ref()?;
    if rules.tags.contains(tag) {
        return None;
    }
    let kept = similar(&rules.tags, tag)?;
    Some(t!("the retention policy keeps the tag {}, but not {}", typed(kept), typed(tag)))
}

/// Warns of tags in a policy that no checkpoint has, or that some spell differently.
pub(super) fn unused_tag_warnings(state: &State, kept: &BTreeSet<String>) -> Vec<Text> {
    let used: BTreeSet<&String> = state.complete().into_iter().flat_map(|c| &c.tags).collect();
    let mut warnings = Vec::new();
    for tag in kept {
        let name = typed(tag);
        let unkept = used.iter().copied().filter(|other| !kept.contains(*other));
        if let Some(other) = similar(unkept, tag) {
            warnings
                .push(t!("--keep-tag {name} does not match the tag {}: the spelling must be identical", typed(other)));
        } else if !used.contains(tag) {
            warnings.push(t!("no checkpoint has the tag {name}, so it currently keeps nothing"));
        }
    }
    warnings
}

/// Warns of checkpoints that are forgotten although the zone's policy keeps a tag of theirs.
pub(super) fn kept_tag_warnings(state: &State, ids: &[CheckpointId]) -> Vec<Text> {
    let Some(rules) = own_rules(state) else { return Vec::new() };
    let warning = |checkpoint: &Checkpoint| {
        let tag = checkpoint.tags.intersection(&rules.tags).next()?;
        Some(t!(
            "this includes checkpoint {}, which the retention policy keeps for its tag {}",
            checkpoint.seq,
            typed(tag)
        ))
    };
    records(state, ids).filter_map(warning).collect()
}
