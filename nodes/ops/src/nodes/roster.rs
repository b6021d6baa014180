//! Changes the list of devices, with the owner's signature if they are there.

use zoneward_backup::journal::survey;
use zoneward_consensus::command::Command;
use zoneward_consensus::model::{Node, State};
use zoneward_consensus::roster::by_owner;
use zoneward_sectors::crypto::Signer;
use zoneward_sectors::ids::NodeId;
use zoneward_zone::Zone;

use crate::errors::{Failure, table};

/// Signs the list that the person was `shown`. Another one is not signed, however long they took.
pub fn sign(zone: &mut Zone, shown: &State, owner: &dyn Signer) -> Result<(), Failure> {
    let signed = by_owner(shown, owner, zone.node(), None).map_err(|e| changed(e.to_string()))?;
    zone.propose(signed).map_err(|e| if e.is_refusal() { changed(e.to_string()) } else { e.into() })
}

fn changed(why: String) -> Failure {
    Failure::new(table::ROSTER_CHANGED, "the list of devices changed meanwhile, and is not signed")
        .why(why)
        .help("look at it again: zoneward node confirm")
}

/// Takes a node out of the state. Its vote must have gone before. Returns a warning.
pub fn remove(zone: &mut Zone, node: NodeId, owner: Option<&dyn Signer>) -> Result<Option<String>, Failure> {
    let warning = measure_journals(zone, node)?;
    change(zone, Command::RemoveNode { node }, owner).map(|()| warning)
}

/// Marks a node for a wipe. With a roster, it wipes its home only by the owner's signature. Returns a warning.
pub fn wipe(zone: &mut Zone, node: &Node, owner: Option<&dyn Signer>) -> Result<Option<String>, Failure> {
    if owner.is_none() && node.wipe.is_some() {
        return Ok(None);
    }
    let warning = measure_journals(zone, node.id)?;
    change(zone, Command::WipeNode { node: node.id }, owner).map(|()| warning)
}

/// Records how far the journals of a device go, because nothing counts that it appends later. Returns a warning if a target
/// was not seen.
fn measure_journals(zone: &mut Zone, node: NodeId) -> Result<Option<String>, Failure> {
    let state = zone.shared_state();
    let is_writer = state.sources_ever().flat_map(|source| state.bases(source.id)).any(|found| found.2.node == node);
    if !is_writer || state.has_ended_journals(node) {
        return Ok(None);
    }
    let away = survey::record_all(zone)?.join(", ");
    let device = state.label(node);
    Ok((!away.is_empty()).then(|| {
        format!("these targets did not answer, so moments of {device} that only they have no longer count: {away}")
    }))
}

fn change(zone: &mut Zone, command: Command, owner: Option<&dyn Signer>) -> Result<(), Failure> {
    Ok(match owner {
        Some(owner) => zone.propose_signed(owner, Some(command)),
        None => zone.propose(command),
    }?)
}
