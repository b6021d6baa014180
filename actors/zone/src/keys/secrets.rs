//! Rotates the zone's secret on this node.
//!
//! A node that was removed still knows the secret, so the leader generates the next one. The other nodes fetch it over
//! their links, and all use it once a majority holds it.
//!
//! A secret is on this node's disk before the node says that it holds it, and the file keeps the older secrets.

use zoneward_model::commands::Command;
use zoneward_model::membership::secrets::{SecretStep, want};
use zoneward_model::records::State;
use zoneward_sectors::ids::{Digest, NodeId};
use zoneward_sectors::keys::zone_keys::{ZoneKeys, ZoneSecret, ZoneSecrets};

use crate::errors::ZoneError;
use crate::home::StateDir;
use crate::keys::at_rest;
use crate::{Authority, Zone};

/// The secret of an epoch, if this node has it and it matches `check`.
pub fn held(keys: &ZoneKeys, epoch: u32, check: Digest) -> Option<ZoneSecret> {
    keys.secrets().get(epoch).filter(|secret| secret.check(keys.zone()) == check).cloned()
}

/// Writes a state directory's secrets, durably.
pub fn store(home: &StateDir, all: &ZoneSecrets) -> Result<(), ZoneError> {
    at_rest::replace(home, &home.zone_secret(), &all.to_json())
}

/// Keeps a secret: it is on disk when this returns.
fn keep(home: &StateDir, keys: &ZoneKeys, secret: ZoneSecret) -> Result<(), ZoneError> {
    let mut all = keys.secrets();
    all.put(secret)?;
    store(home, &all)?;
    keys.learn(all);
    Ok(())
}

/// Generates and keeps the secret of an epoch that this zone never had. Returns the command that offers it.
/// It never overwrites a secret that it made before: an offer whose answer was lost may still count. So epochs can have
/// gaps.
fn make(home: &StateDir, keys: &ZoneKeys, state: &State) -> Result<Command, ZoneError> {
    let in_use = state.zone.as_ref().map_or(0, |zone| zone.secret_epoch);
    let newest = keys.secrets().newest().max(in_use);
    let secret = ZoneSecret::generate(newest.saturating_add(1));
    let epoch = secret.epoch;
    let check = secret.check(keys.zone());
    keep(home, keys, secret)?;
    Ok(Command::OfferSecret { epoch, check })
}

/// Does this node's part for the next secret, and seals under the zone's current one from now on.
pub fn renew(
    authority: &dyn Authority,
    home: &StateDir,
    keys: &ZoneKeys,
    me: NodeId,
    leads: bool,
) -> Result<(), ZoneError> {
    let wanted = |state: &State| want(state, me, leads, &|epoch, check| held(keys, epoch, check).is_some());
    let command = match wanted(&authority.view()) {
        SecretStep::Nothing => None,
        SecretStep::Tell { epoch, check } => Some(Command::HoldSecret { epoch, check }),
        SecretStep::Fetch { epoch, check } => {
            if let Some(secret) = authority.fetch_secret(epoch, check)? {
                keep(home, keys, secret)?;
            }
            None
        }
        SecretStep::Make => {
            // An earlier offer must be known first, or the zone is offered two secrets.
            let now = authority.confirmed_view()?;
            match wanted(&now) {
                SecretStep::Make => Some(make(home, keys, &now)?),
                _ => None,
            }
        }
    };
    if let Some(command) = command {
        authority.offer(command)?;
    }
    if let Some(zone) = &authority.view().zone {
        keys.activate(zone.secret_epoch);
    }
    Ok(())
}

/// Fails unless this node has the secret that the zone uses. Data written without it could not open the data that is
/// sealed under it.
pub fn demand_newest(zone: &Zone) -> Result<(), ZoneError> {
    let Some(record) = &zone.state().zone else { return Ok(()) };
    let Some(check) = record.secret_check else { return Ok(()) };
    if held(zone.keys(), record.secret_epoch, check).is_none() {
        return Err(ZoneError::SecretAway { epoch: record.secret_epoch });
    }
    Ok(())
}
