//! Mandates: a node's signed word for the voters that an unconfirmed removal leaves (`docs/format.md` §8.2).
//!
//! A mandate is no handover. It gives no head the owner's word, and ends with the owner's next signature.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use zoneward_base::crypto::{Signer, verify_ed25519};
use zoneward_base::ids::{NodeId, ZoneId};

use crate::apply::{Applied, Change, Refusal, Row};
use crate::heads::is_majority;
use crate::model::State;
use crate::roster::Roster;

/// A node stands behind whatever most of `voters` sign.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Mandate {
    pub node: NodeId,
    /// The number of the roster when it was given.
    pub serial: u64,
    pub voters: BTreeSet<NodeId>,
    /// Base64.
    pub signature: String,
}

impl Mandate {
    /// The mandate of `node`, whose key is `key`. `None` in a zone without a roster.
    pub fn new(state: &State, node: NodeId, key: &dyn Signer, voters: BTreeSet<NodeId>) -> Option<Self> {
        let mut mandate = Self { node, serial: state.roster()?.serial, voters, signature: String::new() };
        mandate.signature = STANDARD.encode(key.sign(&mandate.message(state.zone.as_ref()?.id)));
        Some(mandate)
    }

    fn message(&self, zone: ZoneId) -> Vec<u8> {
        let mut out = [b"zoneward/1 mandate", &zone.0[..], &self.serial.to_le_bytes()].concat();
        out.extend(self.voters.iter().flat_map(|id| id.0));
        out
    }

    /// True if a node of this roster signed it, and not before that roster was.
    fn counts(&self, zone: ZoneId, roster: &Roster) -> bool {
        let key = roster.seat(self.node).and_then(|seat| STANDARD.decode(&seat.public_key).ok()?.try_into().ok());
        let signature = STANDARD.decode(&self.signature).unwrap_or_default();
        self.serial >= roster.serial && key.is_some_and(|key| verify_ed25519(&key, &self.message(zone), &signature))
    }
}

impl State {
    /// The newest mandate of each node since the owner's last signature.
    pub fn mandates(&self) -> &[Mandate] {
        self.zone.as_ref().map_or(&[], |zone| &zone.mandates)
    }
}

/// The nodes that stand behind what `signers` signed: they themselves, and all whose mandates lead to them.
pub fn behind(state: &State, mandates: &[Mandate], mut signers: BTreeSet<NodeId>) -> BTreeSet<NodeId> {
    let Some((zone, roster)) = state.zone.as_ref().zip(state.roster()) else { return signers };
    let valid: Vec<&Mandate> = mandates.iter().filter(|m| m.counts(zone.id, roster)).collect();
    while let Some(next) = valid.iter().find(|m| !signers.contains(&m.node) && is_majority(&m.voters, &signers)) {
        signers.insert(next.node);
    }
    signers
}

/// Records the sender's mandate, in place of its last one.
pub(crate) fn give(c: &mut Change<'_>, mandate: &Mandate) -> Applied {
    let zone = c.state.zone.as_mut().ok_or(Refusal::NoZone)?;
    let roster = zone.roster.as_ref().ok_or(Refusal::Unknown("the list of devices"))?;
    if mandate.voters.is_empty() || mandate.voters.iter().any(|id| roster.seat(*id).is_none()) {
        return Err(Refusal::Range("the voters"));
    }
    if mandate.node != c.node || mandate.serial != roster.serial || !mandate.counts(zone.id, roster) {
        return Err(Refusal::Differs("the mandate's signature"));
    }
    zone.mandates.retain(|known| known.node != mandate.node);
    zone.mandates.push(mandate.clone());
    c.rows.insert(Row::Zone);
    Ok(())
}
