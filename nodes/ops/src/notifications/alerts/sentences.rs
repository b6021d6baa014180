//! The text of notifications around the sentences of their problems.

use zoneward_base::message::Text;
use zoneward_model::health::safety_rating::DAY_MS;
use zoneward_model::retention::previous_policy::WAIT_MS;

use super::changes::ChangeKind;
use crate::i18n::age;
use crate::text::units::{bytes, plural};

/// Replaces an error message, which may name files.
pub const DETAILS: &str = "see zoneward status";

pub fn summary(new: usize, still: usize, resolved: usize) -> Text {
    let parts = [
        (new, plural(new as u64, "new problem", "new problems")),
        (still, t!("{still} unresolved")),
        (resolved, t!("{resolved} resolved")),
    ];
    let parts = parts.into_iter().filter(|(n, _)| *n > 0).map(|(_, part)| part);
    parts.reduce(|clause, next| t!("{clause}, {next}")).unwrap_or_else(|| t!("no problems"))
}

pub fn change(kind: ChangeKind, names: &str) -> Text {
    use ChangeKind as K;
    match kind {
        K::Forgotten => t!("deleted without the passphrase: checkpoint {names}"),
        K::VersionsForgotten => t!("versions of a source were deleted without the passphrase: checkpoint {names}"),
        K::Erased => t!("the owner has ordered to erase from all backups: {names}"),
        K::SourceMoved => t!("a source was moved to another path: {names}"),
        K::Untagged => t!("tags were changed, which may lead to earlier deletion: checkpoint {names}"),
        K::RulesShortened => t!("a retention policy that keeps fewer checkpoints was set without the passphrase"),
        K::MomentsShortened => t!("the retention period of recovery points was shortened without the passphrase"),
        K::ShortenedByOwner => t!("a retention policy that keeps less was set with the passphrase"),
        K::RuinClaimed => {
            t!("files look encrypted or damaged, and their alarm was cleared without the passphrase: {names}")
        }
        K::TargetRemoved => t!("a target was removed: {names}"),
        K::TargetStopped => t!("a target was paused, or is being emptied: {names}"),
        K::TargetMoved => t!("the address of a target was changed: {names}"),
        K::SourceRemoved => t!("a source is no longer backed up: {names}"),
        K::SourceNarrowed => t!("a source now excludes more files: {names}"),
        K::ScheduleStopped => t!("a schedule was paused or removed: {names}"),
        K::ScheduleChanged => t!("a schedule now has different times, or fewer sources: {names}"),
        K::ChannelRemoved => t!("a channel was removed, and gets no more notifications: {names}"),
        K::ChannelReplaced => t!("the address or credentials of a notification channel were changed: {names}"),
    }
}

pub fn change_advice(kind: ChangeKind, grace_s: u32) -> Text {
    use ChangeKind as K;
    let undo_within = |ms| t!("if that was not you, undo it within {}", age(ms));
    match kind {
        K::Untagged | K::RulesShortened | K::MomentsShortened | K::RuinClaimed => undo_within(WAIT_MS),
        K::Erased => {
            t!("if that was not you, somebody else knows your passphrase. To cancel it: zoneward erase --undo")
        }
        K::Forgotten | K::VersionsForgotten => undo_within(u64::from(grace_s) * 1000),
        _ => t!("if that was not you, somebody else controls this node"),
    }
}

pub fn still(age_ms: u64, what: &Text) -> Text {
    t!("Unresolved, day {}: {what}", age_ms / DAY_MS + 1)
}

pub fn resolved(ms: u64, what: &Text) -> Text {
    t!("Resolved after {}: {what}", age(ms))
}

/// A node in the heartbeat message. The age is that of its stalest source, and is missing if one has no backup.
pub fn device(name: &str, sources: u64, age_ms: Option<u64>) -> Text {
    let sources = plural(sources, "source", "sources");
    match age_ms {
        Some(ms) => t!("{name}: {sources}, backed up within the last {}", age(ms)),
        None => t!("{name}: {sources}, not all backed up yet"),
    }
}

/// An account of a target server in the heartbeat message.
pub fn account(name: &str, age_ms: u64) -> Text {
    t!("account {name}: no new data for {}", age(age_ms))
}

pub fn stored(checkpoints: u64, len: u64, targets: u64) -> Text {
    let backups = plural(checkpoints, "checkpoint", "checkpoints");
    let targets = plural(targets, "target", "targets");
    t!("{backups}, {size} on {targets}", size = bytes(len))
}
