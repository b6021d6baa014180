//! Without a daemon, a command holds the home for as long as it copies, which may be days. So when a later backup
//! waits for the home, the command stops its copies. That backup goes on with them after its own.

use std::fs::File;
use std::sync::atomic::Ordering;
use std::sync::mpsc::RecvTimeoutError;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use zoneward_consensus::model::{Checkpoint, State};
use zoneward_consensus::plan::{BACKLOG_LEN_MIN, Work, content_len};
use zoneward_sectors::pack::Progress;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::log::dropped;

use crate::repack::turns::Flag;

const POLL: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(super) struct GiveWay {
    /// Tells later backups that waiting is worthwhile.
    flag: Option<File>,
    pub has_left_copies: bool,
}

impl GiveWay {
    /// Runs a step. `false`: it is left.
    pub fn run(
        &mut self,
        zone: &mut Zone,
        work: &Work,
        progress: &Arc<Progress>,
        step: impl FnOnce(&mut Zone, &Arc<Progress>) -> Result<bool, ZoneError>,
    ) -> Result<bool, ZoneError> {
        if zone.is_aside() || zone.has_workers() || !is_long_copy(zone.state(), work) {
            return step(zone, progress);
        }
        let home = zone.home.clone();
        if self.flag.is_none() {
            // Without it, a later backup is told that the home is busy.
            dropped("let backups wait", Flag::Copying.set(home.dir()).map(|file| self.flag = Some(file)));
        }
        if self.has_left_copies || Flag::BackupWaits.is_set(home.dir()) {
            self.has_left_copies = true;
            return Ok(false);
        }
        let target = work.target().and_then(|id| zone.target(id).cloned());
        let own = &Arc::new(Progress { copies: progress.copies.clone(), ..Progress::default() });
        let (end, ended) = mpsc::sync_channel::<()>(0);
        let done = std::thread::scope(|scope| {
            let _end = end;
            scope.spawn(move || {
                let resumes = std::cell::LazyCell::new(|| target.is_some_and(|target| target.capabilities().resume));
                while ended.recv_timeout(POLL) == Err(RecvTimeoutError::Timeout) {
                    if progress.stop.load(Ordering::Relaxed) || (Flag::BackupWaits.is_set(home.dir()) && *resumes) {
                        own.stop.store(true, Ordering::Relaxed);
                    }
                }
            });
            step(zone, own)
        });
        match done {
            Err(ZoneError::Interrupted) if !progress.stop.load(Ordering::Relaxed) => {
                self.has_left_copies = true;
                Ok(false)
            }
            done => done,
        }
    }
}

/// A prune has its own turns. Below the level, a later backup would reach the target no sooner.
fn is_long_copy(state: &State, work: &Work) -> bool {
    let Work::Copy { sector, .. } = work else { return false };
    let checkpoint = state.sectors.get(sector).and_then(|sector| state.checkpoints.get(&sector.checkpoint));
    state.feature_level() >= zoneward_consensus::shown::LEVEL
        && content_len(state, work) >= Some(BACKLOG_LEN_MIN)
        && !checkpoint.is_some_and(Checkpoint::is_prune)
}
