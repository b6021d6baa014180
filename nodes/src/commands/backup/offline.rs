//! `backup` on a node whose zone is unreachable: an offline backup.

use zoneward_backup::work::offline_backup::{own_sources, write_records};
use zoneward_base::message::Text;
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::text::units::show_path;
use zoneward_sectors::ids::SourceId;
use zoneward_zone::Zone;

use crate::cli::{BackupArgs, GlobalArgs};
use crate::commands::driver;
use crate::output::Out;

/// The zone, if it has a quorum. Otherwise its private state, if this node has something to back up on that.
pub(super) fn unless_majority(g: &GlobalArgs, out: Out, zone: Zone, a: &BackupArgs) -> Result<Zone, Failure> {
    let driver = driver::of(g, &zone);
    let apart = match driver.need_majority(&zone) {
        Err(f) if driver.is_cut_off(&zone, &f) => f,
        decides => return decides.map(|()| zone),
    };
    let has_work = !a.paths.is_empty() || !own_sources(&zone).is_empty();
    if !has_work || zone.targets().is_empty() {
        return Err(apart);
    }
    // The zone would not learn of the change.
    if a.rules.any() || a.priority.is_some() || a.copies.is_some() || a.shared || !a.node.is_empty() {
        return Err(apart.why("this node can run an offline backup, but cannot change settings: omit those options"));
    }
    let zone = zone.aside()?;
    out.warn(&apart.what);
    Ok(zone)
}

/// Refuses an offline backup of a source that another node may be backing up.
pub(crate) fn refuse_shared(zone: &Zone, sources: &[SourceId]) -> Result<(), Failure> {
    let mut named = sources.iter().filter_map(|id| zone.state().sources.get(id));
    let Some(shared) = named.find(|s| zone.is_offline() && !s.is_only_on(zone.node())) else { return Ok(()) };
    let name = show_path(&zone.state().full_name(shared));
    Err(Failure::new(
        table::NO_LEADER,
        t!("{name} does not belong to this node alone, so backing it up requires the other nodes"),
    )
    .help("zoneward backup without a path backs up this node's own sources"))
}

/// Writes the records, and says where the backup is stored.
pub(crate) fn finish(zone: &mut Zone) -> Result<Text, Failure> {
    let targets = Vec::from_iter(write_records(zone)?).join(", ");
    Ok(t!("stored on {targets}; the other nodes do not know about this backup yet"))
}
