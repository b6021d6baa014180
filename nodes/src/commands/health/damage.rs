//! Reports to the zone the damage that a command found while reading.

use zoneward_backup::health::suspects::examine;
use zoneward_ops::errors::Failure;
use zoneward_targets::ParityWork;
use zoneward_zone::Zone;
use zoneward_zone::storage::copy_reader::SuspectCopies;

use crate::cli::{CliCommand, GlobalArgs};
use crate::commands::ZoneUse;
use crate::commands::cluster::majority;

/// Records the damage that a zone's readers met, and returns whether there was any. A failure is only a warning: the
/// files matter more, and the state directory may be read-only or busy.
pub(crate) fn record(g: &GlobalArgs, zone: &mut Zone) -> bool {
    zoneward_ops::health::check::report_repaired(zone, ParityWork::Rewrite, &g.out());
    let suspects = zone.suspects().clone();
    !suspects.is_empty() && tell(g, mark(g, zone, &suspects))
}

/// Like [`record`], for a command that has released the state directory.
pub(crate) fn record_later(g: &GlobalArgs, suspects: &SuspectCopies) {
    if !suspects.is_empty() {
        tell(g, crate::commands::open_home(g, ZoneUse::Read).and_then(|mut zone| mark(g, &mut zone, suspects)));
    }
}

/// A dry run writes nothing, and a recovery may be a trial on the disk of a live zone.
pub(crate) fn may_rewrite(command: &CliCommand) -> bool {
    match command {
        CliCommand::Backup(a) => !a.dry_run,
        CliCommand::Restore(a) => !a.dry_run,
        CliCommand::Recover(_) => false,
        _ => true,
    }
}

/// Reports the files that parity has repaired during any command, and rewrites them.
pub(crate) fn rewrite_repaired(g: &GlobalArgs) {
    if zoneward_targets::has_any_file_to_rewrite() {
        match crate::commands::open_home(g, ZoneUse::Read) {
            Ok(zone) => zoneward_ops::health::check::report_repaired(&zone, ParityWork::Rewrite, &g.out()),
            Err(failure) => _ = tell(g, Err(failure)),
        }
    }
}

fn mark(g: &GlobalArgs, zone: &mut Zone, suspects: &SuspectCopies) -> Result<u64, Failure> {
    majority::need(g)?;
    Ok(examine(zone, suspects, &zoneward_ops::process::interrupt::stop())?)
}

fn tell(g: &GlobalArgs, marked: Result<u64, Failure>) -> bool {
    match &marked {
        Ok(0) => {}
        Ok(_) => g.out().warn("the damage is recorded: a running daemon or the next backup repairs it where it can"),
        Err(e) => {
            g.out().warn(t!("the damage cannot be recorded now, so run zoneward check --read-data later: {}", e.what))
        }
    }
    marked.is_ok_and(|count| count > 0)
}
