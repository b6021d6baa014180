//! A raft leader can write any state, so a stolen node could let others in or replace the owner's keys.
//!
//! The roster prevents that. It is the owner's signed list of the zone's nodes and of the owner's own keys
//! (`docs/dev/format.md` §8.1). A state that arrives without its commands, such as a snapshot, is checked against it.
//! The records may have fewer nodes than the list, because any member may cut a node off. They never have more, and an
//! older list never replaces a newer one.

mod history;

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use zoneward_base::crypto::{Signer, sha256, verify_ed25519};
use zoneward_base::ids::{Digest, NodeId, ZoneId};
use zoneward_base::message::messages;

use crate::commands::Command;
use crate::commands::apply::{Refusal, tried};
use crate::limits::NODES_MAX;
use crate::planted::{Bug, planted};
use crate::records::{MemberState, Node, State, ZoneRecord};
pub use history::keeps_history;

/// The role that the owner gave a node. Its number is signed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RosterRole {
    Full = 1,
    Witness = 2,
    /// The node is to wipe its state directory.
    Wipe = 3,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RosterEntry {
    pub node: NodeId,
    /// Base64 of the node's Ed25519 key.
    pub public_key: String,
    pub role: RosterRole,
}

/// The signed list. Trust no field before [`Roster::is_signed`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Roster {
    /// Rises by one with each signature.
    pub serial: u64,
    pub owner_fingerprint: Digest,
    /// Hash of the owner's newest sealed key file; zeros if it was never changed.
    pub owner_file: Digest,
    /// Sorted by node.
    pub seats: Vec<RosterEntry>,
    /// Base64 of the owner's signature over [`Roster::message`].
    pub signature: String,
}

/// Why a state is not the owner's.
#[messages]
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Forgery {
    #[error("it lacks the node list signed by the owner")]
    Missing,
    #[error("its node list is not signed by the owner")]
    Signature,
    #[error("its node list is older than the one on this node")]
    Older,
    #[error("its owner keys are not the ones that the owner signed")]
    Keys,
    #[error("it includes node {0}, which the owner did not admit, or admitted in a different role")]
    Node(NodeId),
    #[error("it contains an owner command that the owner did not sign")]
    Word,
    #[error("it shortens the grace period of forgotten checkpoints without the owner's approval")]
    Grace,
    #[error("it permanently deletes checkpoint {0} before its grace period can have ended")]
    Checkpoint(u64),
    #[error("it releases data that checkpoints still need")]
    Data,
    #[error("it deletes more than is allowed without the owner's approval")]
    Limits,
    #[error("it is older than this node's state")]
    Behind,
}

/// Decodes an Ed25519 key from base64.
pub(crate) fn key_of(text: &str) -> Option<[u8; 32]> {
    STANDARD.decode(text).ok()?.try_into().ok()
}

impl Roster {
    /// The bytes that the owner signs. `None` if the list is malformed.
    pub fn message(&self, zone: ZoneId) -> Option<Vec<u8>> {
        if self.seats.len() > NODES_MAX || !self.seats.is_sorted_by(|a, b| a.node < b.node) {
            return None;
        }
        let serial = self.serial.to_le_bytes();
        let count = [self.seats.len() as u8];
        let mut out =
            [b"zoneward/1 roster", &zone.0[..], &serial, &self.owner_fingerprint.0, &self.owner_file.0, &count]
                .concat();
        for seat in &self.seats {
            out.extend([&seat.node.0[..], &key_of(&seat.public_key)?, &[seat.role as u8]].concat());
        }
        Some(out)
    }

    /// True if the owner with this signing key signed the list for this zone.
    pub fn is_signed(&self, zone: ZoneId, owner: &[u8; 32]) -> bool {
        if planted(Bug::RosterSignatureUnchecked) {
            return true;
        }
        let Some(message) = self.message(zone) else { return false };
        let signature = STANDARD.decode(&self.signature).unwrap_or_default();
        verify_ed25519(owner, &message, &signature)
    }

    /// Like [`Self::is_signed`], with the signing key that the zone's record names.
    pub(crate) fn is_signed_for(&self, zone: &ZoneRecord) -> bool {
        let Some(owner) = zone.owner_signer() else { return false };
        self.is_signed(zone.id, &owner)
    }

    pub fn seat(&self, node: NodeId) -> Option<&RosterEntry> {
        self.seats.iter().find(|seat| seat.node == node)
    }

    /// The next list of a state, with this signature.
    pub(crate) fn next(state: &State, signature: String) -> Result<Self, Refusal> {
        let zone = state.zone.as_ref().ok_or(Refusal::NoZone)?;
        let serial = zone.roster.as_ref().map_or(0, |r| r.serial).checked_add(1);
        let seat =
            |n: &Node| RosterEntry { node: n.id, public_key: n.public_key.clone(), role: state.role_by_record(n) };
        Ok(Self {
            serial: serial.ok_or(Refusal::Range("the serial number of the node list"))?,
            owner_fingerprint: zone.owner_fingerprint,
            owner_file: zone.owner_file(),
            seats: state.nodes.values().map(seat).collect(),
            signature,
        })
    }
}

impl ZoneRecord {
    /// The owner's Ed25519 key.
    pub fn owner_signer(&self) -> Option<[u8; 32]> {
        key_of(&self.owner_sign_public)
    }

    fn owner_file(&self) -> Digest {
        self.owner_files.last().copied().unwrap_or(Digest([0; 32]))
    }

    /// True if the key that new sectors are sealed for is the one that its fingerprint names.
    pub fn has_named_key(&self) -> bool {
        let is_named = STANDARD.decode(&self.owner_public).is_ok_and(|key| sha256(&[&key]) == self.owner_fingerprint);
        is_named || planted(Bug::OwnerKeyUnbound)
    }
}

impl State {
    /// The list that the owner signed last. A zone without one decides as the first release does.
    pub fn roster(&self) -> Option<&Roster> {
        self.zone.as_ref()?.roster.as_ref()
    }

    /// The nodes that were removed, and that the roster still has.
    pub fn seats_cut_off(&self) -> BTreeSet<NodeId> {
        let seated = self.roster().into_iter().flat_map(|roster| &roster.seats).map(|seat| seat.node);
        seated.filter(|id| !self.nodes.contains_key(id)).collect()
    }

    /// The role that the owner signed for a node of the zone.
    pub fn role(&self, node: NodeId) -> Option<RosterRole> {
        if !self.nodes.contains_key(&node) {
            return None;
        }
        Some(self.roster()?.seat(node)?.role)
    }

    /// True if a member asked for this node to be wiped, and the owner has not signed that yet.
    pub fn awaits_signature(&self, node: NodeId) -> bool {
        self.is_asked_to_wipe(node) && self.roster().is_some() && self.role(node) != Some(RosterRole::Wipe)
    }

    /// True if this node has to wipe its state directory now.
    pub fn must_wipe(&self, node: NodeId) -> bool {
        self.is_asked_to_wipe(node) && (!self.awaits_signature(node) || planted(Bug::UnsignedWipeCounts))
    }

    fn is_asked_to_wipe(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|n| n.wipe.is_some())
    }

    /// The role that a node's record claims. A witness stays one while it is marked as broken.
    pub fn role_by_record(&self, node: &Node) -> RosterRole {
        match node.standing {
            MemberState::Standby | MemberState::Faulty if node.wipe.is_some() => RosterRole::Wipe,
            MemberState::Witness => RosterRole::Witness,
            MemberState::Faulty if self.role(node.id) == Some(RosterRole::Witness) => RosterRole::Witness,
            _ => RosterRole::Full,
        }
    }
}

/// Signs the list as it is after `command`, which the node `by` is to send. Without a command it confirms the list.
pub fn by_owner(state: &State, owner: &dyn Signer, by: NodeId, command: Option<Command>) -> Result<Command, Refusal> {
    let zone = state.zone.as_ref().ok_or(Refusal::NoZone)?.id;
    let (after, _) = tried(state, state.last_time_ms, by, command.as_ref())?;
    let mut roster = Roster::next(&after, String::new())?;
    let message = roster.message(zone).ok_or(Refusal::Range("a node's key"))?;
    roster.signature = STANDARD.encode(owner.sign(&message));
    Ok(Command::ByOwner { roster, command: command.map(Box::new) })
}

/// Checks a state against its roster. The caller has to know that the state's signing key is the owner's.
pub fn check(state: &State, needs_roster: bool) -> Result<(), Forgery> {
    let Some(roster) = state.roster() else {
        return if needs_roster { Err(Forgery::Missing) } else { Ok(()) };
    };
    let zone = state.zone.as_ref().ok_or(Forgery::Missing)?;
    if !roster.is_signed_for(zone) {
        return Err(Forgery::Signature);
    }
    let has_signed_keys = zone.owner_fingerprint == roster.owner_fingerprint && zone.owner_file() == roster.owner_file;
    if !has_signed_keys || !zone.has_named_key() {
        return Err(Forgery::Keys);
    }
    for (id, node) in &state.nodes {
        if *id != node.id || !is_seated(state, roster, node) {
            return Err(Forgery::Node(*id));
        }
    }
    Ok(())
}

/// True if the roster has this node with its key, and in a role that its record fits.
fn is_seated(state: &State, roster: &Roster, node: &Node) -> bool {
    let Some(seat) = roster.seat(node.id) else { return false };
    seat.public_key == node.public_key && fits_role(node, state.role_by_record(node), seat.role)
}

/// True if a node's record, which claims one role, is covered by the role that the owner signed.
fn fits_role(node: &Node, claimed: RosterRole, signed: RosterRole) -> bool {
    match (claimed, signed) {
        // Any member may ask for a wipe, before the owner signs it.
        (RosterRole::Wipe, RosterRole::Wipe | RosterRole::Full) => true,
        // That must not turn a witness into a member, so a witness has to be marked as broken.
        (RosterRole::Wipe, RosterRole::Witness) => node.standing == MemberState::Faulty,
        _ => claimed == signed && node.wipe.is_none(),
    }
}

/// Checks a state that is to replace the `known` one without its commands: a snapshot.
pub fn follows(known: &State, new: &State) -> Result<(), Forgery> {
    match TrustAnchor::of(known) {
        Some(anchor) => anchor.admits(new),
        None => check(new, false),
    }
}

/// The part of a state that tells whether another one is the owner's. It is small, so a state directory keeps it beside
/// the store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrustAnchor {
    pub zone: ZoneId,
    /// Base64 of the owner's signing key.
    pub owner_sign_public: String,
    pub roster: Option<Roster>,
    /// Nodes that were removed, and that the roster still has.
    pub cut_off: BTreeSet<NodeId>,
}

impl TrustAnchor {
    /// `None` for a state without a zone.
    pub fn of(state: &State) -> Option<Self> {
        let zone = state.zone.as_ref()?;
        Some(Self {
            zone: zone.id,
            owner_sign_public: zone.owner_sign_public.clone(),
            roster: zone.roster.clone(),
            cut_off: state.seats_cut_off(),
        })
    }

    /// The owner's Ed25519 key.
    pub fn owner_signer(&self) -> Option<[u8; 32]> {
        key_of(&self.owner_sign_public)
    }

    /// Checks a state that is to follow the one of this anchor.
    pub fn admits(&self, new: &State) -> Result<(), Forgery> {
        let zone = new.zone.as_ref().ok_or(Forgery::Keys)?;
        if zone.id != self.zone || zone.owner_sign_public != self.owner_sign_public {
            return Err(Forgery::Keys);
        }
        check(new, self.roster.is_some())?;
        let Some(old) = &self.roster else { return Ok(()) };
        let roster = new.roster().ok_or(Forgery::Missing)?;
        if roster.serial < old.serial && !planted(Bug::OlderRosterInstalled) {
            return Err(Forgery::Older);
        }
        match new.nodes.keys().find(|id| self.cut_off.contains(id)) {
            Some(id) if !planted(Bug::CutOffNodeReturns) => Err(Forgery::Node(*id)),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests;
