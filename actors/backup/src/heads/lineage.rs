//! Decides whether a head on a target belongs to this zone's history, and what the state should record about it.
//!
//! Head numbers alone are not enough: a state directory restored from an old copy reuses the same numbers. So a head
//! counts as our own only if the state has evidence for it. Any other head may be the only way to another history's
//! backups.
//!
//! A target that was removed and added again has no head on record. If its head's checkpoint has been deleted
//! meanwhile, it cannot be told from another history, and the owner must decide.

use zoneward_model::health::restorable::RestorableBackups;
use zoneward_model::records::{Checkpoint, Head, HeadPointer, State};
use zoneward_sectors::ids::{TargetId, ZoneAlias};

use crate::heads::forced_start::ForceQuorumState;
use crate::heads::headchain::{HeadPayload, SignedHead};
use crate::heads::system::is_taken_over;

/// Whether this state, or an ancestor of it, wrote the head on a target. `starts` are the recoveries that could not
/// reach every target.
pub fn is_own(state: &State, starts: &[ForceQuorumState], target: TargetId, head: &SignedHead) -> bool {
    let record = state.targets.get(&target);
    let recorded = record.and_then(|record| record.pointer);
    if recorded == Some(head.pointer()) {
        return true;
    }
    let Some(newest) = &state.head else { return false };
    let generation = state.zone.as_ref().map_or(0, |zone| zone.generation);
    let is_ahead = head.payload.n > newest.n || head.payload.generation > generation;
    if is_ahead || starts.iter().any(|start| start.missed(&head.payload)) {
        return false;
    }
    if head.payload.n == newest.n {
        return head.text == newest.payload;
    }
    if is_predecessor(head, newest) || starts.iter().any(|start| start.began_at(head)) {
        return true;
    }
    // A copy stays on record until its target shows a later head. So this covers a crash before a head was recorded.
    if state.copies.of(head.payload.sector).next().is_some() {
        return true;
    }
    if let Some(recorded) = recorded {
        // The target was rolled back. A later head than the recorded one was written by somebody else.
        return head.payload.n < recorded.n;
    }
    // Finding a rollback clears the record, and a crash may come before the older head is recorded.
    let rollback = record.and_then(|record| record.misshown.as_ref());
    if rollback.is_some_and(|found| head.payload.time_ms <= found.at_ms) {
        return true;
    }
    // Checkpoint ids are random, so the head leads to no later backup than one that this state has.
    state.checkpoints.get(&head.payload.checkpoint).is_some_and(Checkpoint::is_complete)
}

fn is_predecessor(head: &SignedHead, newest: &Head) -> bool {
    serde_json::from_str::<HeadPayload>(&newest.payload).is_ok_and(|payload| payload.previous == head.payload_hash())
}

/// The fields `pointer` and `shown` of a target, for a head that was read from it.
#[derive(Clone, Debug, PartialEq)]
pub struct HeadRecord {
    pub pointer: HeadPointer,
    pub shown: Option<RestorableBackups>,
}

impl HeadRecord {
    /// The record of one of our own heads. `has_system_data`: the target was seen to hold the system data that the head
    /// names. `None` if the head must stay unrecorded.
    pub fn of(state: &State, alias: ZoneAlias, head: &SignedHead, has_system_data: bool) -> Option<Self> {
        let mut record = Self::without_backups(head);
        if !has_system_data {
            // A recovered state has no record of the newest head's system data, so nothing would notice that it is
            // missing. The target would count as up to date, and its older system data could be deleted.
            let is_newest = state.head.as_ref().is_some_and(|newest| newest.n == head.payload.n);
            return if is_newest && is_taken_over(state) { None } else { Some(record) };
        }
        if let Some(shown) = &mut record.shown
            && let Some(checkpoint) = state.checkpoints.get(&head.payload.checkpoint)
        {
            shown.seq = checkpoint.seq;
            if let Some(lag) = &head.behind
                && lag.alias == alias
            {
                shown.behind = lag.sources.clone();
                shown.behind.retain(|source, _| state.source_ever(*source).is_some());
            }
        }
        Some(record)
    }

    /// A record that allows a head to be replaced, and claims no backup for it.
    pub fn without_backups(head: &SignedHead) -> Self {
        Self { pointer: head.pointer(), shown: Some(RestorableBackups::default()) }
    }

    pub fn put_into(self, state: &mut State, target: TargetId) {
        if let Some(record) = state.targets.get_mut(&target) {
            record.pointer = Some(self.pointer);
            record.shown = self.shown;
        }
    }
}
