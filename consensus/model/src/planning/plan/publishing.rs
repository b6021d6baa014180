//! After the loss of all nodes, a backup is found only through a target's head, which points to the system data (a
//! snapshot of the state). This module plans when that snapshot is written, and which targets get its head.
//!
//! A target gets a head only after it has the system sector and that sector's base. Checkpoints may come faster than
//! system data is written. So only the newest one gets any, and normally only after a target shows the head of the last
//! written one. Otherwise no head would ever be published.

use super::Work;
use super::backlog::EarlyHeads;
use super::placement::PlacementView;
use crate::records::{Checkpoint, CheckpointState, RawSector, State, TargetRecord};

/// The newest sealed system sector.
pub fn newest_system(state: &State) -> Option<&RawSector> {
    let systems = state.sectors.unsettled().filter(|sector| sector.system && sector.is_sealed());
    systems.max_by_key(|sector| (state.seq_or_zero(sector.checkpoint), sector.created_ms, sector.id))
}

/// Plans the system data of the newest checkpoint, which describes all earlier ones too. `written` is the newest system
/// sector so far.
pub(super) fn plan_system_data(
    state: &State,
    written: Option<&RawSector>,
    placed: &PlacementView<'_>,
    out: &mut Vec<Work>,
) {
    let Some(newest) = state.newest() else { return };
    if newest.state == CheckpointState::Stored && is_system_data_due(state, newest, written, placed) {
        out.push(Work::WriteSystem { checkpoint: newest.id });
    }
}

fn is_system_data_due(
    state: &State,
    newest: &Checkpoint,
    written: Option<&RawSector>,
    placed: &PlacementView<'_>,
) -> bool {
    let Some(written) = written else { return true };
    if has_lost_base(state, written, placed) {
        return true;
    }
    if written.checkpoint == newest.id {
        return false;
    }
    is_shown(state, written) || is_away(written, placed) || is_head_orphaned(state)
}

/// True if a difference is reachable and its base is not, so that no target can show its head.
fn has_lost_base(state: &State, system: &RawSector, placed: &PlacementView<'_>) -> bool {
    let Some(base) = system.base else { return false };
    if is_away(system, placed) {
        return false;
    }
    match state.sectors.get(&base) {
        Some(base) => is_away(base, placed),
        None => true,
    }
}

/// True if the head's checkpoint has left the state. Older system data must not take its place.
fn is_head_orphaned(state: &State) -> bool {
    let Some(head) = &state.head else { return false };
    !state.checkpoints.contains_key(&head.checkpoint)
}

/// True if any usable target shows the head of this system sector.
pub(super) fn is_shown(state: &State, system: &RawSector) -> bool {
    let Some(head) = &state.head else { return false };
    head.sector == system.id && shown_seq(state).is_some()
}

/// True if the zone's head points to this system sector, and this target shows it.
pub(super) fn is_shown_on(state: &State, system: &RawSector, target: &TargetRecord) -> bool {
    let Some(head) = &state.head else { return false };
    head.sector == system.id && target.points_to(head)
}

/// The number of the head's checkpoint, once a usable target shows that head.
fn shown_seq(state: &State) -> Option<u64> {
    let head = state.head.as_ref()?;
    if !state.usable_targets().any(|target| target.points_to(head)) {
        return None;
    }
    Some(state.checkpoints.get(&head.checkpoint)?.seq)
}

/// True if the sector has no copy on a target that could show its head now.
fn is_away(sector: &RawSector, placed: &PlacementView<'_>) -> bool {
    let mut stored = placed.of(sector).into_iter().filter(|copy| copy.is_stored());
    !stored.any(|copy| placed.answers(copy.target) && placed.may_get_copies(copy.target))
}

/// Plans the heads of the newest `system` sector, and finishes the checkpoints that a published head describes.
pub(super) fn plan_heads(
    state: &State,
    system: &RawSector,
    placed: &PlacementView<'_>,
    early: &EarlyHeads,
    out: &mut Vec<Work>,
) {
    if is_head_orphaned(state) && out.iter().any(|work| matches!(work, Work::WriteSystem { .. })) {
        return;
    }
    for target in &placed.targets {
        let is_due = if is_shown_on(state, system, target) {
            early.renewed.contains(&target.id)
        } else {
            !early.barred.contains(&target.id)
        };
        if is_due && state.has_system(target.id, system.id) {
            out.push(Work::Publish { target: target.id });
        }
    }
    let Some(published_seq) = shown_seq(state) else { return };
    for checkpoint in state.checkpoints.unsettled() {
        if checkpoint.state == CheckpointState::Stored && checkpoint.seq <= published_seq {
            out.push(Work::FinishCheckpoint { checkpoint: checkpoint.id });
        }
    }
}
