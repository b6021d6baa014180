//! Backups only grow unless some are abandoned, and a backup that was abandoned by mistake may have been the only one.
//!
//! So deletion has three stages. A checkpoint is *forgotten*, by hand or by the zone's retention policy. During a
//! *grace period* period it can be taken back. After that, a *prune* frees its space. The operations here check such a
//! request, word its warnings, and propose the commands; the state machine has the last word.
//!
//! One stolen device must not be able to erase the history. So a request that shortens the grace period needs the
//! owner's signature, and rules that keep less wait for it.

pub mod erase;
mod forget;
pub mod freed;
pub mod history;
mod numbers;
mod older_half;
mod owner;
mod policy;
pub mod previous_policy;
pub mod prune;
mod source_policy;
pub mod space;
mod tags;
pub mod unreferenced;

use std::collections::BTreeSet;

pub use zoneward_backup::retention::Selection;
use zoneward_model::commands::Command;
use zoneward_model::records::{Checkpoint, State};
use zoneward_model::retention::retention_policy::{RetentionPolicy, over};
use zoneward_sectors::ids::{CheckpointId, Digest};

use crate::OpContext;
use crate::errors::Failure;
use crate::notifications::alerts::changes::{self, ChangeKind};
pub use forget::{ForgetPlan, ForgetRequest, ForgetSelection, can_forget, forget, plan, separate_histories, undelete};
pub use numbers::{find, find_where, numbers};
pub use owner::{OwnerKeyPrompt, excuse, owner_word};
pub use policy::{SetRetention, set};
pub use source_policy::{SetSourceRetention, set_of_source};
pub use tags::{TagChange, check_new_tags, check_tags, tag, tag_as_owner, that_was_me};

/// The retention policy that `init` offers.
pub fn standard() -> RetentionPolicy {
    RetentionPolicy { last: 10, daily: 7, weekly: 5, monthly: 12, ..RetentionPolicy::default() }
}

/// The command line that gives a zone the [`standard`] policy.
pub const SET_STANDARD: &str =
    "zoneward retention set --keep-last 10 --keep-daily 7 --keep-weekly 5 --keep-monthly 12 --prune auto";

/// The records of those checkpoints that the zone still has.
pub fn records<'a>(state: &'a State, ids: &'a [CheckpointId]) -> impl Iterator<Item = &'a Checkpoint> {
    ids.iter().filter_map(|id| state.checkpoints.get(id))
}

/// Forgotten checkpoints that can still be undeleted, oldest first.
fn in_grace(state: &State) -> Vec<CheckpointId> {
    let over = BTreeSet::from_iter(over(state));
    let forgotten = state.complete().into_iter().filter(|c| c.forgotten.is_some());
    forgotten.map(|c| c.id).filter(|id| !over.contains(id)).collect()
}

/// The checkpoints and the versions that can still be undeleted.
pub fn all_in_grace(state: &State) -> Selection {
    let all = state.versions_where(|_| true).into_values().flatten();
    let marked = all.filter(|version| version.task.forgotten.is_some_and(|mark| !mark.is_over(state)));
    Selection { checkpoints: in_grace(state), versions: marked.map(|version| version.reference()).collect() }
}

/// Brings the zone's trusted time up to date, because grace periods and waits begin at it. A daemon does that by
/// itself.
fn advance_trusted_time(cx: &OpContext) -> Result<(), Failure> {
    if cx.has_workers() { Ok(()) } else { cx.with_zone(zoneward_backup::work::foreground::advance_trusted_time) }
}

/// Queues a notification of a change to these checkpoints.
fn tell(cx: &OpContext, kind: ChangeKind, ids: &[CheckpointId]) {
    let mut seqs = Vec::from_iter(records(&cx.state(), ids).map(|c| c.seq));
    seqs.sort_unstable();
    seqs.dedup();
    changes::note(cx, kind, seqs.iter().map(u64::to_string).collect());
}

/// Proposes commands one by one. The zone refuses the first one if its checkpoint has changed since it was `seen`.
fn propose_in_order(cx: &OpContext, mut seen: Option<Digest>, commands: Vec<Command>) -> Result<(), Failure> {
    for command in commands {
        cx.propose_if(seen.take(), command)?;
    }
    Ok(())
}
