//! The thread that looks after a folder's files. A mirror is updated after each backup, compared by sizes and
//! times once a day, and verified in between. During an alarm, the last good version is kept beside it.
//!
//! A folder that has become live loses its older versions, because they share files with it. This thread also runs the
//! program's `--check`, and switches to a mirror if that keeps failing.

use std::sync::atomic::Ordering;
use std::time::Instant;

use tracing::{info, warn};
use zoneward_model::records::{Source, State};
use zoneward_model::sources::mirrors::{MirrorFolder, MoveReason};
use zoneward_restore::mirror::{MirrorTrees, UpdateTrail};
use zoneward_sectors::ids::{LayerId, NodeId, SourceId};
use zoneward_sectors::restore::RestoreProgress;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::clock::steady_ms;
use zoneward_zone::util::log::{again, dropped};

use super::audit::AuditJob;
use super::{FolderKeeper, MirrorBackoff, PROBE};
use crate::errors::Failure;
use crate::mirrors::program::running;
use crate::mirrors::ransomware_check::last_good;
use crate::mirrors::{MirrorObserver, in_brief, switch, update};

/// Failures of `--check` in a row that cause a switch.
const FAILED_CHECKS: u32 = 3;

/// The thread's memory between two ticks.
struct FileJob {
    backoff: MirrorBackoff,
    /// The layer and the turn that the last update was for. New ones reset the backoff.
    wanted: Option<(LayerId, u64)>,
    /// The revision of the state at which the mirror last needed no update.
    ready_at: Option<u64>,
    /// What earlier updates have learned. Without it, an update compares all files.
    trail: Option<UpdateTrail>,
    /// When all files were last compared, by the monotonic clock.
    compared_ms: u64,
    /// The last good version during an alarm, and the revision at which that was looked up.
    good: Option<LayerId>,
    good_at: Option<u64>,
    /// Whether it was tried to put that version beside the mirror.
    is_good_tried: bool,
    /// Whether the older versions of the live folder are deleted.
    is_cleared: bool,
    /// When `--check` last ran, and its failures in a row.
    checked: Instant,
    failed_checks: u32,
}

impl FileJob {
    fn new() -> Self {
        Self {
            backoff: MirrorBackoff::new(),
            wanted: None,
            ready_at: None,
            trail: None,
            compared_ms: steady_ms(),
            good: None,
            good_at: None,
            is_good_tried: false,
            is_cleared: false,
            checked: Instant::now(),
            failed_checks: 0,
        }
    }

    /// Looks the last good version up, once for each revision. If it has changed, the versions beside the folder are
    /// due again.
    fn note_last_good(&mut self, state: &State, source: SourceId) {
        if self.good_at == Some(state.revision) {
            return;
        }
        self.good_at = Some(state.revision);
        let good = last_good(state, source).map(|version| version.layer);
        if good != self.good {
            self.good = good;
            self.is_good_tried = false;
            self.is_cleared = false;
        }
    }
}

impl FolderKeeper {
    /// Updates the mirror. While the folder is live, it deletes the older versions and runs `--check`.
    pub(super) fn keep_files(&self) {
        let mut job = FileJob::new();
        let mut audit = AuditJob::new();
        self.each_tick(|state, source| {
            job.note_last_good(state, self.id);
            let is_started = source.is_live_on(self.me()) && source.mirrors.is_started;
            if !is_started {
                job.is_cleared = false;
                job.failed_checks = 0;
            }
            let is_comparison_due = steady_ms().saturating_sub(job.compared_ms) >= self.day_ms;
            let is_up_to_date = job.ready_at == Some(state.revision);
            let wants_good = job.good.is_some() && !job.is_good_tried;
            // Once a day is enough: each try on a full disk fetches the files again.
            if is_comparison_due || is_started {
                job.is_good_tried = false;
            } else if wants_good && is_up_to_date && !self.is_held() {
                job.is_good_tried = self.try_to_keep_good();
            }
            if let Some(mirror) = source.mirror_on(self.me())
                && (is_comparison_due || !is_up_to_date)
            {
                self.update_if_behind(&mut job, state, source, mirror, is_comparison_due);
            } else if is_started && !job.is_cleared {
                job.backoff.run(self, "delete a mirror's older versions", || {
                    job.is_cleared = self.clear(job.good)?;
                    Ok(())
                });
            }
            if let Some(mirror) = source.mirror_on(self.me())
                && job.ready_at == Some(state.revision)
            {
                self.audit(&mut audit, state, mirror);
            }
            if is_started && job.checked.elapsed() > PROBE {
                self.check(state, source, &mut job.failed_checks);
                job.checked = Instant::now();
            }
        });
    }

    /// Updates a mirror that lacks the newest backup, or whose files are to be compared.
    fn update_if_behind(
        &self,
        job: &mut FileJob,
        state: &State,
        source: &Source,
        mirror: &MirrorFolder,
        is_comparison_due: bool,
    ) {
        let newest = match state.newest_version(self.id) {
            Some(newest) if is_comparison_due || !state.is_ready(source, mirror) => newest,
            _ => {
                job.ready_at = Some(state.revision);
                return;
            }
        };
        if self.is_held() {
            return;
        }
        let wanted = Some((newest.layer, source.mirrors.turn));
        if job.wanted != wanted {
            job.wanted = wanted;
            job.backoff = MirrorBackoff::new();
        }
        job.backoff.run(self, "update a mirror", || {
            if is_comparison_due {
                job.trail = None;
            }
            let compares_all = job.trail.is_none();
            self.update(job.trail.get_or_insert_default())?;
            if compares_all {
                job.compared_ms = steady_ms();
            }
            Ok(())
        });
    }

    /// Whether the gate blocks updates, as during a pause.
    pub(super) fn is_held(&self) -> bool {
        let state = self.node.cluster.view();
        let Some(gate) = self.node.gate(&state) else { return false };
        gate.hold_mirror(self.id).is_some()
    }

    /// Runs work that fetches files, until the gate closes or the threads end.
    fn gated<T>(&self, work: impl FnOnce(&MirrorObserver<'_>) -> T) -> Result<T, ZoneError> {
        let must_stop = || self.progress.stop.load(Ordering::Relaxed) || self.is_held();
        self.node.unless(must_stop, |stop| {
            work(&MirrorObserver {
                progress: &RestoreProgress { stop: stop.clone(), ..RestoreProgress::default() },
                say: &drop,
            })
        })
    }

    fn update(&self, trail: &mut UpdateTrail) -> Result<(), Failure> {
        // A command that holds the trees updates them itself.
        let Some(mut trees) = MirrorTrees::try_lock(&self.home, self.id)? else { return Ok(()) };
        // Images that a crash has left torn must not wait for the zone. The update reports a failure of this.
        dropped("undo an interrupted update of a mirror", trees.recover());
        self.node.need_majority()?;
        let (version, updated, reported) =
            self.gated(|watch| update::bring(&self.context(), &mut trees, self.id, None, trail, watch))??;
        if let Some(written) = &updated.written {
            let put_aside = updated.put_aside.count;
            let warnings = written.warnings_count;
            info!(source = %self.id, seq = version.seq, put_aside, warnings, focused = updated.is_focused, "mirror updated");
        }
        if updated.untidy.is_some() && again(("untidy", self.id), ()).is_some() {
            warn!(source = %self.id, "a mirror's older version is not tidied: zoneward mirror update says why");
        }
        reported
    }

    /// Like [`Self::keep_good`]. A failure is logged, and counts as a try.
    fn try_to_keep_good(&self) -> bool {
        match self.keep_good() {
            Ok(is_tried) => is_tried,
            Err(e) => {
                warn!(source = %self.id, error = format!("ZW-{}", e.code), "a mirror may lack its last good version: zoneward mirror update says why");
                true
            }
        }
    }

    /// Puts the last good version beside the mirror. `false` if the trees are busy, or the gate has closed.
    fn keep_good(&self) -> Result<bool, Failure> {
        let Some(mut trees) = MirrorTrees::try_lock(&self.home, self.id)? else { return Ok(false) };
        match self.gated(|watch| update::keep_good(&self.context(), &mut trees, self.id, watch)) {
            Ok(kept) => kept.map(|()| true),
            Err(_) => Ok(false),
        }
    }

    /// Deletes the older versions beside a live folder, except the `good` one. `false` if the trees are busy.
    fn clear(&self, good: Option<LayerId>) -> Result<bool, Failure> {
        let cx = self.context();
        let Some(mut trees) = MirrorTrees::try_lock(&self.home, self.id)? else { return Ok(false) };
        cx.read_zone(|zone| Ok(trees.clear(zone, good, &self.progress)?))?;
        update::report_aside(&cx, &trees, self.id)?;
        Ok(true)
    }

    /// Runs `--check`, and counts its failures in a row. At the limit, it tries once to switch to a mirror.
    fn check(&self, state: &State, source: &Source, failed: &mut u32) {
        let Ok(settings) = self.records.settings() else { return };
        if settings.check.is_none() {
            return;
        }
        let is_running = self.records.program().ok().flatten() == Some(running());
        if !is_running {
            *failed = 0;
            return;
        }
        let Err(failure) = self.commands(&settings).check(&self.progress.stop) else {
            let has_recovered = *failed >= FAILED_CHECKS;
            if has_recovered {
                *self.untold.lock() = Some(None);
            }
            *failed = 0;
            return;
        };
        *failed = failed.saturating_add(1);
        if *failed != FAILED_CHECKS {
            return;
        }
        *self.untold.lock() = Some(Some(in_brief(&failure)));
        let is_fit =
            |id: &&NodeId| state.nodes.contains_key(id) && source.auto_s(**id).is_some() && self.node.answers(&[**id]);
        let Some(to) = source.mirrors.folders.keys().find(is_fit) else { return };
        // A program that fails on both nodes would go back and forth.
        let came_by_failed_check = source.mirrors.moves.last().is_some_and(|last| last.how == MoveReason::Check);
        if came_by_failed_check {
            return;
        }
        match switch(&self.context(), (&[self.id], *to, MoveReason::Check), &self.watch()) {
            Ok(_) => warn!(source = %self.id, "switched: the program's check failed"),
            Err(e) => {
                warn!(source = %self.id, error = format!("ZW-{}", e.code), "the program's check failed, and so did the switch")
            }
        }
    }
}
