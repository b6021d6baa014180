//! A backup survives the loss of all nodes only if the targets also hold the zone's state. The publisher writes that
//! state as zone metadata, and puts the signed head that points to it on each target. It also saves changed settings
//! between backups, and deletes the copies that the zone has released.
//!
//! No copy is deleted while a fork is known. Data that an older state refers to stays while any node reads stored data.

use std::sync::Arc;

use zoneward_backup::heads::settings;
use zoneward_backup::repack::readers;
use zoneward_backup::work::under_lease;
use zoneward_model::planning::choose::WorkKind;
use zoneward_model::planning::gate::WorkCost;
use zoneward_model::planning::plan::Work;
use zoneward_model::records::State;
use zoneward_sectors::ids::TargetId;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::failure_log;

use super::{ActorRole, ChosenWork, is_full_member, without_lease};
use crate::claim;
use crate::node::RunningNode;

pub(super) const ROLE: ActorRole = ActorRole { name: "publisher", width: 1, choose, run };

fn choose(state: &State, node: &Arc<RunningNode>, busy: &[TargetId]) -> ChosenWork {
    // The other history of a fork may need the copies.
    let endangers_fork = |work: &Work| matches!(work, Work::RemoveCopy { .. }) && node.hears_of_fork();
    let has_reader = std::cell::LazyCell::new(|| node.hears_of_reader());
    let endangers_reader = |work: &Work| readers::waits_for_them(state, work) && *has_reader;
    let is_safe = |work: &Work| !endangers_fork(work) && !endangers_reader(work);
    if let Some(work) = claim::choose(WorkKind::Publish, state, node, busy, is_safe) {
        return Some(work);
    }
    without_lease(target_for_settings(state, node).is_some())
}

/// An available target, if changed settings have waited long enough.
fn target_for_settings(state: &State, node: &RunningNode) -> Option<TargetId> {
    let is_due = node.records.is_save_due(node.awake.day()) && !node.hears_of_fork();
    if !is_due || !is_full_member(state, node.id()) {
        return None;
    }
    let passes_gate = |is_disk: bool| node.hold(WorkCost { uses_line: !is_disk, is_heavy: false }).is_none();
    let target = state.usable_targets().find(|target| node.reaches(target.id) && passes_gate(target.is_disk()))?;
    Some(target.id)
}

/// Saves changed settings under the lease of one target's head, which keeps other nodes from doing the same. A failure
/// is only logged: `status` reports settings that stay unsaved.
fn save_settings(node: &Arc<RunningNode>) -> Result<bool, ZoneError> {
    let Some(target) = target_for_settings(&node.cluster.view(), node) else { return Ok(false) };
    let saved = node.available_zone(None).and_then(|mut zone| {
        under_lease(&mut zone, node.incarnation, &[Work::Publish { target }], |zone, _| settings::save(zone))
    });
    let saved = match saved {
        Ok(Some(saved)) => saved,
        // Another node holds the lease.
        Ok(None) => None,
        Err(e) => {
            failure_log::failed("write the settings to a target", &e);
            None
        }
    };
    node.records.tried_to_save(saved);
    Ok(saved.is_some())
}

fn run(node: &Arc<RunningNode>, work: Vec<Work>) -> Result<bool, ZoneError> {
    if work.is_empty() {
        return save_settings(node);
    }
    let is_done = claim::run(node, &work)?;
    if is_done && let Some(Work::Publish { target }) = work.first() {
        node.published(*target);
    }
    Ok(is_done)
}
