//! Renames nodes, records their locations, and changes whether they take work.

pub mod leaving;
pub mod quorum;
pub mod roster;

use zoneward_model::commands::Command;
use zoneward_model::commands::edit_conflicts::of_node;
use zoneward_model::membership::roster::RosterRole;
use zoneward_model::planning::failure_domains::is_site_domain;
use zoneward_model::records::{MemberState, State};
use zoneward_sectors::ids::{Digest, NodeId};

use crate::errors::{Failure, table};
use crate::targets::check_domain;
use crate::{OpContext, OpOutcome};

/// Changes to a node. Fields that are `None` stay.
#[derive(Debug)]
pub struct ChangeNode {
    pub node: NodeId,
    pub name: Option<String>,
    pub standing: Option<MemberState>,
    /// Its location. An empty one, or `site`, is the zone's site.
    pub domain: Option<String>,
    /// The node's settings as the caller saw them.
    pub seen: Option<Digest>,
}

pub fn change(cx: &OpContext, request: ChangeNode) -> Result<OpOutcome<()>, Failure> {
    let ChangeNode { node, name, standing, domain, mut seen } = request;
    let standing = standing.map(|asked| fitting_member_state(&cx.state(), node, asked)).transpose()?;
    if standing.is_some_and(|asked| asked != MemberState::Faulty) {
        refuse_given_up(cx, node)?;
    }
    let moved = domain.map(|domain| domain_command(cx, node, domain.trim())).transpose()?.flatten();
    let state = cx.propose_if(seen, Command::SetNode { node, name, standing })?;
    if let Some(command) = moved {
        seen = seen.and(state.nodes.get(&node).map(of_node));
        cx.propose_if(seen, command)?;
    }
    Ok(OpOutcome::new(()))
}

/// `None` if the node has this domain already.
fn domain_command(cx: &OpContext, node: NodeId, domain: &str) -> Result<Option<Command>, Failure> {
    check_domain(domain)?;
    let state = cx.state();
    let domain = Some(crate::targets::stored_domain(domain)).filter(|d| !d.is_empty() && !is_site_domain(d));
    if state.nodes.get(&node).is_some_and(|n| n.domain == domain) {
        return Ok(None);
    }
    Ok(Some(Command::SetNodeDomain { node, domain }))
}

fn fitting_member_state(state: &State, node: NodeId, asked: MemberState) -> Result<MemberState, Failure> {
    refuse_witness(state, node)?;
    // A witness that was marked as broken comes back as a witness.
    Ok(if asked == MemberState::Member && state.role(node) == Some(RosterRole::Witness) {
        MemberState::Witness
    } else {
        asked
    })
}

/// Refuses to wait again for a node that `recover-quorum` abandoned. It is ignored permanently.
fn refuse_given_up(cx: &OpContext, node: NodeId) -> Result<(), Failure> {
    let state = cx.state();
    let Some(broken) = state.nodes.get(&node).filter(|n| n.standing == MemberState::Faulty && n.wipe.is_none()) else {
        return Ok(());
    };
    if !cx.has_given_up(node)? {
        return Ok(());
    }
    let what = t!("{} was abandoned, and the zone will never accept it again", broken.name);
    Err(Failure::new(table::NODE_GIVEN_UP, what.clone())
        .help("join it again with an empty state directory: zoneward node invite, then zoneward node replace OLD NEW")
        .conflict(what))
}

/// Refuses a change that makes sense only for a node that holds work.
pub fn refuse_witness(state: &State, node: NodeId) -> Result<(), Failure> {
    if state.nodes.get(&node).is_some_and(|n| n.standing == MemberState::Witness) {
        let what = "a witness does not run any work";
        return Err(Failure::new(table::WITNESS_HOLDS_NO_WORK, what)
            .help("zoneward node remove removes it from the zone")
            .conflict(what));
    }
    Ok(())
}

/// Sets the member state as a step of removing, replacing or wiping a node. Unlike [`change`], this accepts a witness
/// too.
pub fn set_member_state(cx: &OpContext, node: NodeId, standing: MemberState) -> Result<(), Failure> {
    cx.propose(Command::SetNode { node, name: None, standing: Some(standing) }).map(drop)
}

/// Takes the name from a node that only waits for its wipe, because a new node is to have that name.
pub fn free_name(cx: &OpContext, name: &str) -> Result<(), Failure> {
    let state = cx.state();
    let holder = state.nodes.values().find(|n| n.name == name && n.wipe.is_some()).map(|n| n.id);
    let Some(node) = holder else { return Ok(()) };
    if state.roster().is_none() {
        return Ok(());
    }
    let name = Some(format!("old-{:.8}", node.to_string()));
    cx.propose(Command::SetNode { node, name, standing: None }).map(drop)
}
