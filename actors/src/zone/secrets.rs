//! The zone's secrets on this node (`docs/decisions/0033-a-new-secret-when-a-node-goes.md`): the leader makes the next one
//! when a node that knew the last was removed, the others get it over their links, and all use it once a majority holds it.
//!
//! A secret is on this node's disk before the zone hears that it is, and a file that is there is only ever added to.

use zoneward_consensus::command::Command;
use zoneward_consensus::model::State;
use zoneward_consensus::secrets::{Want, want};
use zoneward_sectors::fsx;
use zoneward_sectors::ids::Digest;
use zoneward_sectors::zonekeys::{ZoneKeys, ZoneSecret};

use crate::home::{Home, io_at};
use crate::zone::Zone;
use crate::zone::errors::ZoneError;

/// The secret of an epoch, if it is the one that is meant.
pub(crate) fn held(keys: &ZoneKeys, epoch: u32, check: Digest) -> Option<ZoneSecret> {
    keys.secrets().get(epoch).filter(|s| s.check(keys.zone()) == check).cloned()
}

/// Keeps a secret: it is on disk when this returns.
pub(crate) fn keep(home: &Home, keys: &ZoneKeys, secret: ZoneSecret) -> Result<(), ZoneError> {
    let mut all = keys.secrets();
    all.put(secret)?;
    let path = home.zone_secret();
    fsx::write_durably(&path, &all.to_json(), 0o600).map_err(io_at("write", &path))?;
    keys.learn(all);
    Ok(())
}

/// A secret of an epoch that this zone never had, kept.
pub(crate) fn make(home: &Home, keys: &ZoneKeys, state: &State) -> Result<Command, ZoneError> {
    let newest = keys.secrets().newest().max(state.zone.as_ref().map_or(0, |z| z.secret_epoch));
    let secret = ZoneSecret::generate(newest.saturating_add(1));
    let (epoch, check) = (secret.epoch, secret.check(keys.zone()));
    keep(home, keys, secret)?;
    Ok(Command::OfferSecret { epoch, check })
}

/// Seals under the secret that the zone uses.
pub(crate) fn use_newest(keys: &ZoneKeys, state: &State) {
    if let Some(zone) = &state.zone {
        keys.activate(zone.secret_epoch);
    }
}

/// The same for a zone that no daemon serves: its one node makes a new secret and uses it.
pub fn renew(zone: &mut Zone) -> Result<(), ZoneError> {
    // Of several nodes none decides alone: their daemons do it.
    if zone.is_shared() || zone.state().nodes.len() > 1 {
        return Ok(());
    }
    let (home, keys) = (zone.home.clone(), zone.keys().clone());
    let wanted = want(zone.state(), zone.node(), true, &|epoch, check| held(&keys, epoch, check).is_some());
    match wanted {
        Want::Make => {
            let command = make(&home, &keys, zone.state())?;
            zone.propose(command)?;
        }
        Want::Tell { epoch, check } => zone.propose(Command::HoldSecret { epoch, check })?,
        // What others hold they hand over when daemons run.
        Want::Fetch { .. } | Want::Nothing => {}
    }
    use_newest(&keys, zone.state());
    Ok(())
}

/// Refuses to go on without the secret that the zone uses: what is written now would not open what is sealed under it.
pub(crate) fn demand_newest(zone: &Zone) -> Result<(), ZoneError> {
    let Some(z) = &zone.state().zone else { return Ok(()) };
    let here = z.secret_check.is_none_or(|check| held(zone.keys(), z.secret_epoch, check).is_some());
    if here { Ok(()) } else { Err(ZoneError::SecretAway { epoch: z.secret_epoch }) }
}
