//! Who does the work of a command: the zone's daemons, or the command itself.
//!
//! Both work through the same plan with the same executor. [`Driver`] lists all that differs for a backup or a prune,
//! so that the commands themselves have one path.

mod automatic_prune;
mod drills;
mod foreground;
mod via_daemon;

use std::fs::File;

use zoneward_backup::work::checkpoint::BackupRequest;
use zoneward_backup::work::foreground::SettleReport;
use zoneward_model::commands::owner_approval::OwnerApproval;
use zoneward_model::records::Source;
use zoneward_ops::errors::Failure;
use zoneward_sectors::ids::{CheckpointId, SourceId};
use zoneward_zone::Zone;

pub(super) use self::foreground::Foreground;
use self::via_daemon::ViaDaemon;
use crate::cli::{BackupArgs, GlobalArgs};
use crate::summary::BackupSummary;

pub(super) fn of<'a>(g: &'a GlobalArgs, zone: &Zone) -> Box<dyn Driver + 'a> {
    if zone.has_workers() { Box::new(ViaDaemon(g)) } else { Box::new(Foreground(g)) }
}

/// Like [`of`]. A dry run changes nothing, so the command always makes it itself.
pub(super) fn of_backup<'a>(g: &'a GlobalArgs, zone: &Zone, a: &BackupArgs) -> Box<dyn Driver + 'a> {
    if a.dry_run { Box::new(Foreground(g)) } else { of(g, zone) }
}

/// A checkpoint that is made of stored data. With `max_waste` it is a prune.
pub(super) struct Rewrite {
    pub checkpoint: CheckpointId,
    pub max_waste: Option<u8>,
    pub owner: Option<OwnerApproval>,
}

/// The methods with a body are for work that daemons do by themselves.
pub(super) trait Driver {
    /// Fails if the zone has no quorum. Nothing would progress then.
    fn need_majority(&self, zone: &Zone) -> Result<(), Failure>;

    /// Whether this failure of [`Self::need_majority`] leaves an offline backup possible.
    fn is_cut_off(&self, zone: &Zone, failure: &Failure) -> bool;

    fn can_read(&self, zone: &Zone, source: &Source) -> bool;

    /// Makes a backup. Returns its summary and its checkpoints, oldest first.
    fn backup(
        &self,
        zone: &mut Zone,
        a: &BackupArgs,
        request: &BackupRequest,
    ) -> Result<(BackupSummary, Vec<CheckpointId>), Failure>;

    /// `None`: a prune has yielded to a backup, and can be resumed.
    fn rewrite(&self, zone: &mut Zone, rewrite: Rewrite) -> Result<Option<BackupSummary>, Failure>;

    /// Continues a prune. The result is like that of [`Self::rewrite`].
    fn resume_prune(&self, zone: &mut Zone, checkpoint: CheckpointId) -> Result<Option<BackupSummary>, Failure>;

    /// The running checkpoints that nobody works on.
    fn interrupted(&self, _zone: &Zone) -> Vec<CheckpointId> {
        Vec::new()
    }

    /// Lets backups wait for this command's prune until the file is closed.
    fn announce_prune(&self, _zone: &Zone) -> Option<File> {
        None
    }

    /// Deletes the files of checkpoints that were abandoned.
    fn tidy(&self, _zone: &mut Zone) -> Result<(), Failure> {
        Ok(())
    }

    /// Does the deletions, copies and heads that are due. `None`: that is left to the daemons.
    fn finish_pending_work(&self, _zone: &mut Zone) -> Result<Option<SettleReport>, Failure> {
        Ok(None)
    }

    /// Writes a head to each target now. Returns the names of those that failed.
    fn publish(&self, _zone: &mut Zone) -> Vec<String> {
        Vec::new()
    }

    /// Makes the zone's automatic prune, if one is due.
    fn prune_if_due(&self, _zone: &mut Zone) -> Result<(), Failure> {
        Ok(())
    }

    /// Releases the state directory, indexes long catalogs, and runs the drills that are due for these sources.
    fn index_and_drill(&self, _zone: Zone, _sources: &[SourceId]) {}
}
