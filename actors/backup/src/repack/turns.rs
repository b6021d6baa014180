//! A prune gives way to backups between two sectors.
//!
//! In a daemon it pauses while the packer works. Without one it holds the home's lock, so it must stop and resume later.
//! Two further locks tell a backup that waiting is worthwhile, and the prune that a backup waits.

use std::fs::File;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use zoneward_consensus::model::{Checkpoint, TaskState};
use zoneward_sectors::fsx::{self, Locked};
use zoneward_sectors::ids::CheckpointId;
use zoneward_sectors::pack::PackError;
use zoneward_zone::Zone;
use zoneward_zone::home::{HomeError, files, io_at};

const POLL: Duration = Duration::from_millis(200);

/// A sign that a command gives to others in its home.
#[derive(Clone, Copy, Debug)]
pub enum Flag {
    Pruning,
    Copying,
    BackupWaits,
}

impl Flag {
    fn path(self, home: &Path) -> std::path::PathBuf {
        match self {
            Self::Pruning => files::PRUNE_LOCK.path(home),
            Self::Copying => files::COPY_LOCK.path(home),
            Self::BackupWaits => files::QUEUE_LOCK.path(home),
        }
    }

    /// Sets the flag until the file is closed.
    pub fn set(self, home: &Path) -> Result<File, HomeError> {
        let path = self.path(home);
        let file = fsx::open_rw(&path, 0o600).map_err(io_at("open", &path))?;
        file.lock_shared().map_err(io_at("lock", &path))?;
        Ok(file)
    }

    pub fn is_set(self, home: &Path) -> bool {
        matches!(File::open(self.path(home)).and_then(Locked::take), Ok(None))
    }
}

/// Waits for the backups that this device is packing. Later ones are not waited for, so that the prune gets on.
pub(super) fn await_packer(zone: &mut Zone, stop: &AtomicBool) -> Result<(), PackError> {
    let me = zone.node();
    let is_packed = |zone: &Zone, c: &Checkpoint| zone.state().leases.values().any(|l| l.node == me && l.packs(c.id));
    zone.refresh();
    let backups = zone.state().running_all().into_iter().filter(|c| c.rewrite.is_none() && is_packed(zone, c));
    let backups: Vec<CheckpointId> = backups.map(|c| c.id).collect();
    for id in backups {
        while let Some(c) = zone.state().checkpoints.get(&id) {
            let is_closing = c.is_running() && c.tasks.iter().all(|t| t.state != TaskState::Running);
            if !is_closing && !is_packed(zone, c) {
                break;
            }
            if stop.load(Ordering::Relaxed) {
                return Err(PackError::Interrupted);
            }
            std::thread::sleep(POLL);
            zone.refresh();
        }
    }
    Ok(())
}
