//! When a zone's feature level rises automatically.

use zoneward_model::commands::{Command, LEVEL};
use zoneward_model::records::{MemberState, State};
use zoneward_sectors::ids::NodeId;

use crate::util::test_switch;

/// The level that zones rise to. Tests keep a zone at the previous one with `ZONEWARD_TEST_LEVEL`.
pub fn highest() -> u32 {
    test_switch::read("ZONEWARD_TEST_LEVEL").and_then(|level| level.to_str()?.parse().ok()).unwrap_or(LEVEL)
}

/// The command that raises the zone, if it is below the highest level. Every node that is not marked faulty must run
/// this release before it is proposed.
pub fn rise(state: &State) -> Option<Command> {
    let is_due = state.zone.is_some() && state.feature_level() < highest() && !state.awaits_upgrade();
    is_due.then(|| state.upgrade(highest()))
}

/// Like [`rise`], if there is no other node to ask.
pub fn rise_alone(state: &State, me: NodeId) -> Option<Command> {
    let has_others = state.nodes.values().any(|node| node.id != me && node.standing != MemberState::Faulty);
    // The records of offline backups are for the other nodes, which may run the previous release.
    if has_others || state.departure().is_some() { None } else { rise(state) }
}
