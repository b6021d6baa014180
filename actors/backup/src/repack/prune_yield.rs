//! A prune can take days, and backups must not wait that long. So a prune gives way to them between two sectors.
//!
//! In a daemon it pauses while the packer works. Without one it holds the state directory's lock, so it must stop and
//! resume later. Further file locks serve as flags between the processes: they tell a backup that waiting is
//! worthwhile, and the prune that a backup waits.

use std::fs::File;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use zoneward_model::records::{Checkpoint, TaskState};
use zoneward_sectors::fsx::{self, LockedFile};
use zoneward_sectors::ids::CheckpointId;
use zoneward_sectors::pack::PackError;
use zoneward_zone::Zone;
use zoneward_zone::home::{StateDirError, files, io_at};

const POLL: Duration = Duration::from_millis(200);

/// A signal from a command to other processes in its state directory. It ends with the process.
#[derive(Clone, Copy, Debug)]
pub enum PriorityFlag {
    Pruning,
    Copying,
    BackupWaits,
}

impl PriorityFlag {
    fn path(self, home: &Path) -> std::path::PathBuf {
        match self {
            Self::Pruning => files::PRUNE_LOCK.path(home),
            Self::Copying => files::COPY_LOCK.path(home),
            Self::BackupWaits => files::QUEUE_LOCK.path(home),
        }
    }

    /// Sets the flag until the file is closed.
    pub fn set(self, home: &Path) -> Result<File, StateDirError> {
        let path = self.path(home);
        let file = fsx::open_rw(&path, 0o600).map_err(io_at("open", &path))?;
        file.lock_shared().map_err(io_at("lock", &path))?;
        Ok(file)
    }

    pub fn is_set(self, home: &Path) -> bool {
        matches!(File::open(self.path(home)).and_then(LockedFile::take), Ok(None))
    }
}

/// Waits for the backups that this node is packing now. Later ones are not waited for, so the prune makes progress.
pub(super) fn await_packer(zone: &mut Zone, stop: &AtomicBool) -> Result<(), PackError> {
    let me = zone.node();
    let is_packed_here =
        |zone: &Zone, c: &Checkpoint| zone.state().leases.values().any(|l| l.node == me && l.packs(c.id));
    zone.refresh();
    let backups = zone.state().running_all().into_iter().filter(|c| c.rewrite.is_none() && is_packed_here(zone, c));
    let backups: Vec<CheckpointId> = backups.map(|c| c.id).collect();
    for id in backups {
        while let Some(backup) = zone.state().checkpoints.get(&id) {
            let is_closing = backup.is_running() && backup.tasks.iter().all(|task| task.state != TaskState::Running);
            if !is_closing && !is_packed_here(zone, backup) {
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
