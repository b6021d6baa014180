//! A member may remove a node before the owner confirms it. The voters that remain must still be able to sign heads.
//!
//! So a node signs a mandate: it backs whatever a majority of those voters sign (`docs/dev/format.md` §8.2). A mandate
//! is no handover. It gives no head the owner's authority, and ends with the owner's next signature.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use zoneward_base::crypto::{Signer, verify_ed25519};
use zoneward_base::ids::{NodeId, ZoneId};

use crate::commands::apply::{ApplyResult, Refusal, StateChange, StateRow};
use crate::membership::roster::key_of;
use crate::records::heads::is_majority;
use crate::records::{State, ZoneRecord};

/// Mandates that are kept of one node. A removal may fail after them, so a newer one does not end an older one.
pub const OF_A_NODE_MAX: usize = 8;

/// A node's signed statement that it backs whatever a majority of `voters` sign.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Mandate {
    pub node: NodeId,
    /// The number of the roster, and the generation that the owner had vouched for, when it was given.
    pub serial: u64,
    pub generation: u32,
    pub voters: BTreeSet<NodeId>,
    /// Base64.
    pub signature: String,
}

impl Mandate {
    /// The mandate of `node`, whose key is `key`. `None` in a zone without a roster.
    pub fn new(state: &State, node: NodeId, key: &dyn Signer, voters: BTreeSet<NodeId>) -> Option<Self> {
        let zone = state.zone.as_ref()?;
        let (serial, generation) = last_word(zone)?;
        let mut mandate = Self { node, serial, generation, voters, signature: String::new() };
        mandate.signature = STANDARD.encode(key.sign(&mandate.message(zone.id)));
        Some(mandate)
    }

    fn message(&self, zone: ZoneId) -> Vec<u8> {
        let serial = self.serial.to_le_bytes();
        let generation = self.generation.to_le_bytes();
        let mut out = [b"zoneward/1 mandate", &zone.0[..], &serial, &generation].concat();
        out.extend(self.voters.iter().flat_map(|id| id.0));
        out
    }

    /// True if a node on the zone's roster signed it, and not before the owner's last signature there.
    fn counts(&self, zone: &ZoneRecord) -> bool {
        let Some((serial, generation)) = last_word(zone) else { return false };
        if self.serial < serial || self.generation < generation {
            return false;
        }
        let Some(seat) = zone.roster.as_ref().and_then(|roster| roster.seat(self.node)) else { return false };
        let Some(key) = key_of(&seat.public_key) else { return false };
        let signature = STANDARD.decode(&self.signature).unwrap_or_default();
        verify_ed25519(&key, &self.message(zone.id), &signature)
    }
}

/// The roster's number, and the generation that the owner vouched for.
fn last_word(zone: &ZoneRecord) -> Option<(u64, u32)> {
    Some((zone.roster.as_ref()?.serial, zone.vouched.as_ref().map_or(0, |word| word.generation)))
}

impl State {
    /// The mandates since the owner's last signature.
    pub fn mandates(&self) -> &[Mandate] {
        self.zone.as_ref().map_or(&[], |zone| &zone.mandates)
    }
}

/// The nodes that back what `signers` signed: they themselves, and all whose mandates lead to them.
pub fn behind(state: &State, mandates: &[Mandate], mut signers: BTreeSet<NodeId>) -> BTreeSet<NodeId> {
    let Some(zone) = &state.zone else { return signers };
    let valid: Vec<&Mandate> = mandates.iter().filter(|m| m.counts(zone)).collect();
    while let Some(next) = valid.iter().find(|m| !signers.contains(&m.node) && is_majority(&m.voters, &signers)) {
        signers.insert(next.node);
    }
    signers
}

pub(crate) fn give(change: &mut StateChange<'_>, mandate: &Mandate) -> ApplyResult {
    let zone = change.state.zone.as_mut().ok_or(Refusal::NoZone)?;
    let roster = zone.roster.as_ref().ok_or(Refusal::Unknown("the node list"))?;
    if mandate.voters.is_empty() || mandate.voters.iter().any(|id| roster.seat(*id).is_none()) {
        return Err(Refusal::Range("the voting nodes"));
    }
    let is_current = last_word(zone) == Some((mandate.serial, mandate.generation));
    if mandate.node != change.node || !is_current || !mandate.counts(zone) {
        return Err(Refusal::Differs("the mandate's signature"));
    }
    zone.mandates.retain(|known| (known.node, &known.voters) != (mandate.node, &mandate.voters));
    let own_count = zone.mandates.iter().filter(|known| known.node == mandate.node).count();
    if own_count >= OF_A_NODE_MAX
        && let Some(oldest) = zone.mandates.iter().position(|known| known.node == mandate.node)
    {
        zone.mandates.remove(oldest);
    }
    zone.mandates.push(mandate.clone());
    change.rows.insert(StateRow::Zone);
    Ok(())
}
