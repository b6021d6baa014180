//! The publisher writes system data, shows the head on targets, and removes the copies that were given up.

use std::sync::Arc;

use zoneward_backup::repack::readers;
use zoneward_consensus::choose::Kind;
use zoneward_consensus::model::State;
use zoneward_consensus::plan::Work;
use zoneward_sectors::ids::TargetId;
use zoneward_zone::errors::ZoneError;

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
}

fn run(node: &Arc<Node>, work: Vec<Work>) -> Result<bool, ZoneError> {
    let is_done = claim::run(node, &work)?;
    if let (true, Some(Work::Publish { target })) = (is_done, work.first()) {
        node.published(*target);
    }
    Ok(is_done)
}
