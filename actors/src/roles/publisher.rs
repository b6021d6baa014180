//! The publisher writes system data, shows the head on targets, and removes the copies that were given up.

use std::sync::Arc;

use zoneward_backup::heads::settings;
use zoneward_backup::repack::readers;
use zoneward_backup::work::under_lease;
use zoneward_consensus::choose::Kind;
use zoneward_consensus::gate::Cost;
use zoneward_consensus::model::{Standing, State};
use zoneward_consensus::plan::Work;
use zoneward_sectors::ids::TargetId;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::failure_log;

use super::{Chosen, Role};
use crate::claim;
use crate::node::Node;

pub(super) const ROLE: Role = Role { name: "publisher", width: 1, choose, run };

fn choose(state: &State, node: &Arc<Node>, busy: &[TargetId]) -> Chosen {
    // The other history of a fork may need the copies.
    let is_safe = |work: &Work| !(matches!(work, Work::RemoveCopy { .. }) && node.hears_of_fork());
    let is_read = std::cell::LazyCell::new(|| node.hears_of_reader());
    let is_spared = |work: &Work| readers::waits_for_them(state, work) && *is_read;
    claim::choose(Kind::Publish, state, node, busy, |work| is_safe(work) && !is_spared(work))
        .or_else(|| target_for_settings(state, node).map(|_| Vec::new()))
}

/// A target at hand, if changed settings have waited long enough.
fn target_for_settings(state: &State, node: &Node) -> Option<TargetId> {
    let is_due = node.records.is_save_due(node.awake.day()) && !node.hears_of_fork();
    let works = || state.nodes.get(&node.id()).is_some_and(|own| own.standing == Standing::Member);
    let passes = |is_disk: bool| node.hold(Cost { uses_line: !is_disk, is_heavy: false }).is_none();
    state.usable_targets().find(|t| is_due && works() && node.reaches(t.id) && passes(t.is_disk())).map(|t| t.id)
}

/// The lease of that target's head keeps other nodes from doing the same. `status` tells of settings that stay unsaved.
fn save_settings(node: &Arc<Node>) -> Result<bool, ZoneError> {
    let Some(target) = target_for_settings(&node.cluster.view(), node) else { return Ok(false) };
    let saved = node.zone_at_hand(None).and_then(|mut zone| {
        under_lease(&mut zone, node.incarnation, &[Work::Publish { target }], |zone, _| settings::save(zone))
    });
    let saved =
        saved.inspect_err(|e| failure_log::failed("bring the settings to a target", e)).ok().flatten().flatten();
    node.records.tried_to_save(saved);
    Ok(saved.is_some())
}

fn run(node: &Arc<Node>, work: Vec<Work>) -> Result<bool, ZoneError> {
    if work.is_empty() {
        return save_settings(node);
    }
    let is_done = claim::run(node, &work)?;
    if let (true, Some(Work::Publish { target })) = (is_done, work.first()) {
        node.published(*target);
    }
    Ok(is_done)
}
