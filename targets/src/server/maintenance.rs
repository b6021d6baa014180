//! The server's background work. No request can purge a sector, so a timer must, and bit rot must be found without a
//! zone's keys.
//!
//! One thread reloads the tokens, advances trusted time, purges the trash, and drops expired holds. Another scrubs: it
//! reads each sector at a limited rate and compares it with the hashes from its upload. A purge must never come before
//! the lock has ended in trusted time. A failed task is reported as a [`ServerEvent`], and runs again later.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use serde::{Deserialize, Serialize};
use zoneward_base::fsx;
use zoneward_base::ids::ZoneAlias;
use zoneward_base::message::Text;

use super::hashes::{SectorHealth, check, path as hashes_path};
use super::tokens::TokenFile;
use super::{ServerEvent, TargetServer};
use crate::errors::TargetError;
use crate::limits::{CHORES_EVERY, DAMAGED_MAX, SCRUB_EVERY_DAYS, TOKEN_FILE_LEN_MAX, TOKENS_EVERY};
use crate::protocol::ScrubReport;
use crate::target::{ParityWork, RepairedFile, Target};

/// The last scrub's findings, kept over restarts.
pub(super) struct ScrubFindings {
    path: PathBuf,
    state: ScrubState,
}

#[derive(Default, Serialize, Deserialize)]
struct ScrubState {
    format: u32,
    /// Trusted time at which the last one ended.
    ended_ms: Option<u64>,
    zones: BTreeMap<ZoneAlias, ScrubReport>,
}

impl ScrubFindings {
    /// Reads the findings. A file that cannot be parsed counts as none, so a new scrub is due.
    pub fn open(own: &Path) -> std::io::Result<Self> {
        let path = own.join("scrub.json");
        let state = match fsx::size(&path)? {
            None => ScrubState::default(),
            Some(_) => serde_json::from_slice(&fsx::read_limited(&path, TOKEN_FILE_LEN_MAX)?).unwrap_or_default(),
        };
        Ok(Self { path, state })
    }
}

/// A server's background threads; they end with it.
pub(super) struct MaintenanceThreads {
    stop: Arc<(Mutex<bool>, Condvar)>,
    threads: Vec<JoinHandle<()>>,
}

impl MaintenanceThreads {
    pub fn start(server: &Arc<TargetServer>) -> Self {
        let stop = Arc::new((Mutex::new(false), Condvar::new()));
        let spawn = |name: &str, work: fn(&TargetServer, &Stop)| {
            let server = server.clone();
            let stop = Stop(stop.clone());
            std::thread::Builder::new().name(name.to_owned()).spawn(move || work(&server, &stop)).ok()
        };
        let threads = [spawn("target-chores", chores), spawn("target-scrub", scrubs)];
        Self { stop, threads: threads.into_iter().flatten().collect() }
    }
}

impl Drop for MaintenanceThreads {
    fn drop(&mut self) {
        *self.stop.0.lock() = true;
        self.stop.1.notify_all();
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}

/// Tells a task to end.
struct Stop(Arc<(Mutex<bool>, Condvar)>);

impl Stop {
    /// Waits; true if it is time to end.
    fn after(&self, time: Duration) -> bool {
        let mut stop = self.0.0.lock();
        self.0.1.wait_while_for(&mut stop, |stop| !*stop, time);
        *stop
    }
}

fn chores(server: &TargetServer, stop: &Stop) {
    let mut last = Instant::now();
    while !stop.after(TOKENS_EVERY) {
        server.take_up_tokens();
        if last.elapsed() >= CHORES_EVERY {
            last = Instant::now();
            server.advance_trusted_time();
            server.purge_due();
            server.uploads.sweep();
        }
    }
    server.advance_trusted_time();
}

fn scrubs(server: &TargetServer, stop: &Stop) {
    while !stop.after(CHORES_EVERY) {
        server.rewrite_repaired();
        let ended_ms = server.scrubbed.lock().state.ended_ms;
        let is_due = match ended_ms {
            Some(ended_ms) => server.now_ms().saturating_sub(ended_ms) >= SCRUB_EVERY_DAYS * 86_400_000,
            None => true,
        };
        if is_due && let Err(e) = server.scrub(&mut |time| stop.after(time)) {
            (server.tell)(ServerEvent::Failed(t!("scrub: {e}")));
        }
    }
}

impl TargetServer {
    pub(super) fn now_ms(&self) -> u64 {
        self.clock.lock().now_ms()
    }

    /// Milliseconds of trusted time until a file that went to the trash at `mark` may be purged.
    pub(super) fn locked_ms(&self, mark: u64, now_ms: u64) -> u64 {
        mark.saturating_add(self.lock_ms()).saturating_sub(now_ms)
    }

    /// Reads the tokens again when their file changed. If it cannot be read, those that were known stay.
    pub(super) fn take_up_tokens(&self) {
        let file = TokenFile::of(&self.data);
        let mut stamp = self.tokens_stamp.lock();
        let now = std::fs::metadata(file.path()).ok().and_then(|m| Some((m.len(), m.modified().ok()?)));
        if now.is_some() && now == *stamp {
            return;
        }
        match file.load() {
            Ok(tokens) => {
                *self.tokens.write() = tokens;
                *stamp = now;
            }
            Err(e) => (self.tell)(ServerEvent::Failed(Text::of(&e))),
        }
    }

    fn advance_trusted_time(&self) {
        let jump = self.clock.lock().tick();
        let saved = self.target.urgently(|| self.clock.lock().save());
        if let Some(jump) = jump {
            (self.tell)(ServerEvent::ClockJumped(jump));
        }
        if let Err(e) = saved {
            (self.tell)(ServerEvent::Failed(t!("cannot save the server's clock state: {e}")));
        }
    }

    /// Purges the trash of all zones. A failure in one zone does not stop the others.
    pub(super) fn purge_due(&self) {
        let now_ms = self.now_ms();
        for (alias, account) in self.accounts.zones() {
            if let Err(e) = self.purge_zone(alias, &account, now_ms) {
                (self.tell)(ServerEvent::Failed(Text::of(&e)));
            }
        }
    }

    /// Deletes the removed files and the replaced objects whose locks have ended, and frees their quota.
    fn purge_zone(&self, alias: ZoneAlias, account: &str, now_ms: u64) -> Result<(), TargetError> {
        let is_locked = |mark: u64| self.locked_ms(mark, now_ms) > 0;
        for removed in self.target.list_aside(alias)? {
            if is_locked(removed.mark) {
                continue;
            }
            self.target.purge(alias, removed)?;
            self.accounts.give_back(account, removed.len);
            let is_sector = removed.piece.is_none();
            if is_sector {
                // The same id may have been sealed again, and then needs its hashes.
                if self.target.len(alias, removed.copy)?.is_none() {
                    // Hashes that stay do no harm.
                    let _ = fsx::remove_file(&hashes_path(&self.own, alias, removed.copy));
                }
                (self.tell)(ServerEvent::Purged(alias, removed.copy));
            }
        }
        for replaced in self.target.list_replaced(alias)? {
            if is_locked(replaced.mark) {
                continue;
            }
            self.target.purge_replaced(alias, replaced)?;
            self.accounts.give_back(account, replaced.len);
        }
        Ok(())
    }

    /// Does work on the parity. A failure is reported, and stops no task.
    fn tend(&self, alias: ZoneAlias, work: ParityWork) -> Vec<RepairedFile> {
        match self.target.upkeep().parity(alias, work) {
            Ok(mended) => mended,
            Err(e) => {
                (self.tell)(ServerEvent::Failed(Text::of(&e)));
                Vec::new()
            }
        }
    }

    pub(super) fn rewrite_repaired(&self) {
        for (alias, _) in self.accounts.zones() {
            if crate::has_files_to_rewrite(&self.target.describe(), alias) {
                let before = self.tend(alias, ParityWork::Look);
                for mended in self.tend(alias, ParityWork::Rewrite) {
                    if !before.contains(&mended) {
                        (self.tell)(ServerEvent::Mended(alias, mended));
                    }
                }
            }
        }
    }

    pub(super) fn scrub_report(&self, alias: ZoneAlias) -> ScrubReport {
        let now = self.now_ms();
        let mended = self.tend(alias, ParityWork::Look);
        let scrubbed = self.scrubbed.lock();
        let mut report = scrubbed.state.zones.get(&alias).cloned().unwrap_or_default();
        report.age_s = scrubbed.state.ended_ms.map(|e| now.saturating_sub(e) / 1000);
        ScrubReport { mended, ..report }
    }

    /// Compares every sealed sector with the hashes from its upload. `pause` waits to keep the rate, and returns true
    /// to end the scrub.
    pub(super) fn scrub(&self, pause: &mut dyn FnMut(Duration) -> bool) -> std::io::Result<()> {
        let mut state = ScrubState { format: 1, ..ScrubState::default() };
        let began = Instant::now();
        let mut read = 0u64;
        let mut ended = false;
        for (alias, _) in self.accounts.zones() {
            let mut report = ScrubReport::default();
            for (copy, _) in self.target.list(alias).map_err(std::io::Error::other)?.sectors {
                let mut pace = |bytes: usize| {
                    read += bytes as u64;
                    let due = Duration::from_secs_f64(read as f64 / self.settings.scrub_rate.max(1) as f64);
                    ended = ended || pause(due.saturating_sub(began.elapsed()));
                };
                let found = self.target.reader(alias, copy).and_then(|reader| {
                    let wants_crc = self.target.upkeep().lacks_parity(alias, copy)?;
                    check(&self.own, alias, copy, reader.as_ref(), wants_crc, &mut pace)
                });
                if ended {
                    return Ok(());
                }
                report.sectors += 1;
                match found {
                    Ok(SectorHealth::Whole { crc: None }) => {}
                    Ok(SectorHealth::Whole { crc: Some(crc) }) => {
                        _ = self.tend(alias, ParityWork::Protect { copy, crc })
                    }
                    Ok(SectorHealth::Unknown) => report.unknown += 1,
                    // Removed since it was listed.
                    Err(TargetError::NotFound { .. }) => report.sectors -= 1,
                    Ok(SectorHealth::Damaged) => {
                        (self.tell)(ServerEvent::Damaged(alias, copy));
                        if report.damaged.len() < DAMAGED_MAX {
                            report.damaged.push(copy);
                        }
                    }
                    Err(e) => return Err(std::io::Error::other(e)),
                }
            }
            self.tend(alias, ParityWork::Sweep);
            state.zones.insert(alias, report);
        }
        state.ended_ms = Some(self.now_ms());
        let mut scrubbed = self.scrubbed.lock();
        scrubbed.state = state;
        fsx::write_durably(&scrubbed.path, &serde_json::to_vec(&scrubbed.state)?, 0o600)
    }
}
