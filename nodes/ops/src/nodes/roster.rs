//! Changes the list of devices, with the owner's signature if they are there.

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

/// Takes a node out of the state. Its vote must have gone before.
pub fn remove(zone: &mut Zone, node: NodeId, owner: Option<&dyn Signer>) -> Result<(), Failure> {
    change(zone, Command::RemoveNode { node }, owner)
}

/// Marks a node for a wipe. With a roster, it wipes its home only by the owner's signature.
pub fn wipe(zone: &mut Zone, node: &Node, owner: Option<&dyn Signer>) -> Result<(), Failure> {
    if owner.is_none() && node.wipe.is_some() {
        Ok(())
    } else {
        change(zone, Command::WipeNode { node: node.id }, owner)
    }
}

fn change(zone: &mut Zone, command: Command, owner: Option<&dyn Signer>) -> Result<(), Failure> {
    Ok(match owner {
        Some(owner) => zone.propose_signed(owner, Some(command)),
        None => zone.propose(command),
    }?)
}
