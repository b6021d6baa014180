//! Opens a zone for a command that only looks at names.

use zoneward_ops::errors::Failure;
use zoneward_zone::Zone;
use zoneward_zone::home::is_being_wiped;
use zoneward_zone::util::clock::now_ms;
use zoneward_zone::util::log::dropped;

use crate::cli::GlobalArgs;
use crate::commands::cluster::node;
use crate::commands::daemon::serving;
use crate::commands::{ZoneUse, home, open_for};

/// Takes no lock and opens no target. So browsing blocks no backup, and waits for no offline target. It also deletes
/// the indexes that the state directory must not keep any more.
pub(crate) fn to_look(g: &GlobalArgs) -> Result<Zone, Failure> {
    let zone = without_targets(g)?;
    zoneward_zone::cache::sweep_indexes(&zone.home, zone.state(), zone.node());
    Ok(zone)
}

fn without_targets(g: &GlobalArgs) -> Result<Zone, Failure> {
    let dir = home(g)?;
    if g.with_owner_key || is_being_wiped(&dir) {
        return open_for(g, ZoneUse::Read);
    }
    if let Some(client) = serving(g) {
        let (home, authority) = client.authority().map_err(node::client_failed)?;
        return Ok(Zone::without_targets(home, authority)?.with_offline_backups()?);
    }
    match Zone::read_only_without_targets(&dir) {
        Ok(zone) if zone.state().last_time_ms <= now_ms() => Ok(zone.with_offline_backups()?),
        // The usual way corrects dates that are ahead, and explains each failure.
        other => {
            dropped("look at the zone without its lock", other);
            open_for(g, ZoneUse::Read)
        }
    }
}

/// Like [`to_look`], with the targets: only they may have the newest recovery points.
pub(super) fn with_journals(g: &GlobalArgs, zone: Zone) -> Result<Zone, Failure> {
    if !zone.targets().is_empty() || !zone.unreachable().is_empty() {
        return Ok(zone);
    }
    drop(zone);
    match serving(g) {
        Some(_) => open_for(g, ZoneUse::Read),
        None => Ok(Zone::read_only(&home(g)?)?.with_offline_backups()?),
    }
}
