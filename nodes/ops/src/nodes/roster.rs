//! Changes the list of nodes, with the owner's signature if available.

use zoneward_backup::journal::survey;
use zoneward_base::message::Text;
use zoneward_model::commands::Command;
use zoneward_model::membership::roster::by_owner;
use zoneward_model::records::{Node, Source, State};
use zoneward_model::sources::journals::JournalRecord;
use zoneward_sectors::crypto::Signer;
use zoneward_sectors::ids::NodeId;
use zoneward_zone::Zone;
use zoneward_zone::util::paths::typed;

use crate::errors::{Failure, table};

/// Signs the list that the user was `shown`, and never another one, however long they took.
pub fn sign(zone: &mut Zone, shown: &State, owner: &dyn Signer) -> Result<(), Failure> {
    let signed = by_owner(shown, owner, zone.node(), None).map_err(|e| changed(Text::of(&e)))?;
    zone.propose(signed).map_err(|e| if e.is_refusal() { changed(Text::of(&e)) } else { e.into() })
}

fn changed(why: Text) -> Failure {
    Failure::new(table::ROSTER_CHANGED, "the list of nodes changed in the meantime, so it was not signed")
        .why(why)
        .help("review it again: zoneward node confirm")
}

/// What happens to a node's last recovery points if no target that has them responds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LastMomentsPolicy {
    Keep,
    Lose,
}

/// Removes a node from the state. It must no longer be a voter. Returns a warning.
pub fn remove(
    zone: &mut Zone,
    node: NodeId,
    moments: LastMomentsPolicy,
    owner: Option<&dyn Signer>,
) -> Result<Option<Text>, Failure> {
    let warning = measure_journals(zone, node, moments)?;
    change(zone, Command::RemoveNode { node }, owner).map(|()| warning)
}

/// Marks a node for a wipe. With a roster, it wipes its state directory only by the owner's signature. Returns a
/// warning.
pub fn wipe(zone: &mut Zone, node: &Node, owner: Option<&dyn Signer>) -> Result<Option<Text>, Failure> {
    if owner.is_none() && node.wipe.is_some() {
        return Ok(None);
    }
    let warning = measure_journals(zone, node.id, LastMomentsPolicy::Keep)?;
    change(zone, Command::WipeNode { node: node.id }, owner).map(|()| warning)
}

/// Records the length of a node's journals, because later appends do not count. Fails if none of their targets
/// responds, and returns a warning if some do not.
pub fn measure_journals(zone: &mut Zone, node: NodeId, moments: LastMomentsPolicy) -> Result<Option<Text>, Failure> {
    let state = zone.shared_state();
    let is_read_last = |source: &&Source| state.bases(source.id).last().is_some_and(|last| last.2.node == node);
    let sources: Vec<&Source> = state.sources_ever().filter(is_read_last).collect();
    let has_record = state.journals().any(|(_, journal)| journal.node == node);
    if (sources.is_empty() && !has_record) || state.has_ended_journals(node) {
        return Ok(None);
    }
    let away = survey::record_all(zone)?;
    if away.is_empty() {
        return Ok(None);
    }
    let is_unseen = |source: &&Source| {
        source.continuous && state.targets.keys().all(|id| away.contains(id) || !state.is_chosen(&source.targets, *id))
    };
    let is_away =
        |journal: &JournalRecord| journal.node == node && !journal.on.is_empty() && journal.on.is_subset(&away);
    let device = state.label(node);
    let names = state.target_names(&away).join(", ");
    if moments == LastMomentsPolicy::Keep
        && (sources.iter().any(is_unseen) || zone.state().journals().any(|(_, j)| is_away(j)))
    {
        return Err(Failure::new(
            table::MOMENTS_AWAY,
            t!("the last recovery points of {device} may be stored on targets that do not respond: {names}"),
        )
        .why("only recovery points that can be found when a node is removed remain valid")
        .help(t!(
            "connect or start the target, and try again. To abandon those recovery points: zoneward node remove {} \
             --yes --lose-moments",
            typed(&device)
        )));
    }
    Ok(Some(t!("these targets did not respond, so recovery points of {device} that are stored only on them are no \
         longer valid: {names}")))
}

fn change(zone: &mut Zone, command: Command, owner: Option<&dyn Signer>) -> Result<(), Failure> {
    Ok(match owner {
        Some(owner) => zone.propose_signed(owner, Some(command)),
        None => zone.propose(command),
    }?)
}
