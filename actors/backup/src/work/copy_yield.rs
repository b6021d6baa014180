//! Without a daemon, a command holds the state directory's lock for as long as it copies, which may be days. The next
//! backup must not wait for that.
//!
//! So a long copy polls a flag that a waiting backup sets, and stops. That backup makes the remaining copies after its
//! own work. A copy is stopped halfway only if its target can resume it, or it might never finish.

use std::fs::File;
use std::sync::atomic::Ordering;
use std::sync::mpsc::RecvTimeoutError;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use zoneward_model::planning::plan::{BACKLOG_LEN_MIN, Work, content_len};
use zoneward_model::records::{Checkpoint, State};
use zoneward_sectors::pack::PackProgress;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::log::dropped;

use crate::repack::prune_yield::PriorityFlag;

const POLL: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(super) struct CopyYield {
    /// Tells later backups that waiting is worthwhile.
    flag: Option<File>,
    pub has_left_copies: bool,
}

impl CopyYield {
    /// Runs a step, unless it must yield. `None`: the work is left undone.
    pub fn run<T>(
        &mut self,
        zone: &mut Zone,
        work: &Work,
        progress: &Arc<PackProgress>,
        step: impl FnOnce(&mut Zone, &Arc<PackProgress>) -> Result<Option<T>, ZoneError>,
    ) -> Result<Option<T>, ZoneError> {
        if zone.is_offline() || !is_long_copy(zone.state(), work) {
            return step(zone, progress);
        }
        let home = zone.home.clone();
        if self.flag.is_none() {
            // Without it, a later backup is told that the state directory is busy.
            match PriorityFlag::Copying.set(home.dir()) {
                Ok(file) => self.flag = Some(file),
                failed => dropped("make backups wait", failed),
            }
        }
        if self.has_left_copies || PriorityFlag::BackupWaits.is_set(home.dir()) {
            self.has_left_copies = true;
            return Ok(None);
        }
        let target = work.target().and_then(|id| zone.target(id).cloned());
        // The step gets its own stop flag, so that yielding does not look like a user's stop.
        let own = &Arc::new(PackProgress { copies: progress.copies.clone(), ..PackProgress::default() });
        let (end, ended) = mpsc::sync_channel::<()>(0);
        let done = std::thread::scope(|scope| {
            let _end = end;
            scope.spawn(move || {
                let resumes = std::cell::LazyCell::new(|| target.is_some_and(|target| target.capabilities().resume));
                while ended.recv_timeout(POLL) == Err(RecvTimeoutError::Timeout) {
                    let must_give_way = || PriorityFlag::BackupWaits.is_set(home.dir()) && *resumes;
                    if progress.stop.load(Ordering::Relaxed) || must_give_way() {
                        own.stop.store(true, Ordering::Relaxed);
                    }
                }
            });
            step(zone, own)
        });
        match done {
            Err(ZoneError::Interrupted) if !progress.stop.load(Ordering::Relaxed) => {
                self.has_left_copies = true;
                Ok(None)
            }
            done => done,
        }
    }
}

/// Whether this work is a copy that yields. A prune has its own rules for that.
fn is_long_copy(state: &State, work: &Work) -> bool {
    let Work::Copy { sector, .. } = work else { return false };
    let Some(len) = content_len(state, work) else { return false };
    let checkpoint = state.sectors.get(sector).and_then(|sector| state.checkpoints.get(&sector.checkpoint));
    let is_of_prune = checkpoint.is_some_and(Checkpoint::is_prune);
    len >= BACKLOG_LEN_MIN && !is_of_prune
}
