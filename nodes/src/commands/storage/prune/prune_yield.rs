//! Without a daemon, one command at a time holds the state directory. A prune hands it to backups, and takes it back.

use zoneward_backup::repack::prune_yield::PriorityFlag;
use zoneward_ops::errors::{Failure, table};
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;

use crate::cli::GlobalArgs;
use crate::commands::{ZoneUse, home, open, open_home, with_owner};
use crate::daemon::restart_wait::blink;

/// Opens the zone for a backup. A running prune is asked to yield. So is a command that copies, if this one
/// `makes_copies` instead.
pub fn open_for_backup(g: &GlobalArgs, makes_copies: bool) -> Result<Zone, Failure> {
    let dir = home(g)?;
    let reason = match open(g) {
        Err(f) if f.is(table::HOME_BUSY) && PriorityFlag::Pruning.is_set(&dir) => {
            "a prune is running; this backup starts when the prune has finished its current sector"
        }
        Err(f) if f.is(table::HOME_BUSY) && makes_copies && PriorityFlag::Copying.is_set(&dir) => {
            "an earlier backup is still creating copies; this backup runs first, and then creates the remaining copies"
        }
        opened => return opened,
    };
    let _waits = PriorityFlag::BackupWaits.set(&dir)?;
    g.out().say(reason);
    with_owner(g, open_when_free(g)?)
}

/// Closes the zone, and opens it again when the waiting backups have ended.
pub(super) fn let_backups_pass(g: &GlobalArgs, zone: Zone) -> Result<Zone, Failure> {
    let dir = zone.home.dir().to_owned();
    let owner = zone.owner_keys();
    drop(zone);
    g.out().say("pausing the prune for a backup");
    while PriorityFlag::BackupWaits.is_set(&dir) {
        blink().map_err(ZoneError::from)?;
    }
    let mut zone = open_when_free(g)?;
    if let Some(keys) = owner {
        zone.use_owner_keys(keys);
    }
    Ok(zone)
}

fn open_when_free(g: &GlobalArgs) -> Result<Zone, Failure> {
    loop {
        match open_home(g, ZoneUse::Change) {
            Err(f) if f.is(table::HOME_BUSY) => blink().map_err(ZoneError::from)?,
            opened => return opened,
        }
    }
}
