//! The board of the steps that run on this node. `status`, other nodes and the metrics read their progress from it, and
//! the supervisor finds their stop flags there.
//!
//! A step counts its bytes in atomics, and the board derives a moving average of its speed. The figures are for
//! display: no decision about data uses them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use zoneward_base::message::Text;
use zoneward_model::planning::plan::Work;

/// One running step as others see it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StepReport {
    /// The lease it runs under.
    pub epoch: u64,
    /// The kind of step: pack, upload, rebuild, publish, …
    pub kind: String,
    pub work: Vec<Work>,
    /// The current activity, for display.
    pub label: Text,
    pub done_bytes: u64,
    /// Zero: not known yet.
    pub total_bytes: u64,
    pub bytes_per_second: u64,
    /// Bytes that wait behind a copy for the same target.
    #[serde(default)]
    pub waiting_bytes: u64,
    /// For the step and those bytes, at this speed; none while nothing moves or the total is unknown.
    pub seconds_left: Option<u64>,
    pub running_seconds: u64,
    /// Seconds since the last byte moved.
    pub still_seconds: u64,
    /// Bytes on this node's disks that the step takes while it runs.
    pub temporary_bytes: u64,
    /// The sources that it has begun to pack, in that order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sources: Vec<SourceProgress>,
}

/// The share of one source in a step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceProgress {
    /// The source's path, with invalid bytes replaced.
    pub path: String,
    pub done_bytes: u64,
    pub total_bytes: u64,
}

/// A running step as its worker sees it.
#[derive(Debug)]
pub struct RunningStep {
    pub epoch: u64,
    pub kind: &'static str,
    pub work: Vec<Work>,
    pub label: Mutex<Text>,
    pub done: AtomicU64,
    pub total: AtomicU64,
    /// The bytes of `done` that an earlier step has sent. They say nothing of the speed.
    pub skipped: AtomicU64,
    pub waiting: AtomicU64,
    /// Bytes that the step holds in the spool.
    pub spooled: AtomicU64,
    /// Set it to stop the step.
    pub stop: Arc<AtomicBool>,
    speed: Mutex<Speed>,
    /// All but the last are read. The number is `done` when the last began.
    sources: Mutex<(Vec<SourceProgress>, u64)>,
}

#[derive(Debug)]
struct Speed {
    begun: Instant,
    /// The last sample of `done`, with its time.
    seen: (Instant, u64),
    moved: Instant,
    per_second: f64,
}

/// Weight of the past in a step's speed: about thirty seconds count.
const SPEED_MEMORY_S: f64 = 30.0;

impl RunningStep {
    pub fn new(epoch: u64, kind: &'static str, work: Vec<Work>) -> Arc<Self> {
        let now = Instant::now();
        Arc::new(Self {
            epoch,
            kind,
            work,
            label: Mutex::default(),
            done: AtomicU64::new(0),
            total: AtomicU64::new(0),
            skipped: AtomicU64::new(0),
            waiting: AtomicU64::new(0),
            spooled: AtomicU64::new(0),
            stop: Arc::default(),
            speed: Mutex::new(Speed { begun: now, seen: (now, 0), moved: now, per_second: 0.0 }),
            sources: Mutex::default(),
        })
    }

    pub fn say(&self, label: Text) {
        *self.label.lock() = label;
    }

    /// Notes that the next source is packed, after `done` bytes of the others.
    pub(crate) fn begin_source(&self, path: String, total_bytes: u64, done: u64) {
        let (all, before) = &mut *self.sources.lock();
        // A source is packed again if it did not fit.
        all.retain(|source| source.path != path);
        for source in all.iter_mut() {
            source.done_bytes = source.total_bytes;
        }
        all.push(SourceProgress { path, done_bytes: 0, total_bytes });
        *before = done;
    }

    fn sources(&self, done: u64) -> Vec<SourceProgress> {
        let (mut all, before) = self.sources.lock().clone();
        if let Some(last) = all.last_mut() {
            last.done_bytes = done.saturating_sub(before).min(last.total_bytes);
        }
        all
    }

    fn speed(&self) -> MutexGuard<'_, Speed> {
        self.speed.lock()
    }

    fn tick(&self, now: Instant) {
        let done = self.done.load(Ordering::Relaxed).saturating_sub(self.skipped.load(Ordering::Relaxed));
        let mut speed = self.speed();
        let (seen_at, seen_done) = speed.seen;
        let interval_s = now.duration_since(seen_at).as_secs_f64();
        if interval_s < 0.05 {
            return;
        }
        let moved = done.saturating_sub(seen_done);
        let age_s = now.duration_since(speed.begun).as_secs_f64();
        // Early on, only the mean is known.
        let memory_s = SPEED_MEMORY_S.min(age_s.max(interval_s));
        let share = (interval_s / memory_s).min(1.0);
        speed.per_second += (moved as f64 / interval_s - speed.per_second) * share;
        if moved > 0 {
            speed.moved = now;
        }
        speed.seen = (now, done);
    }

    pub(crate) fn report(&self, now: Instant) -> StepReport {
        let done = self.done.load(Ordering::Relaxed);
        let total = self.total.load(Ordering::Relaxed);
        let speed = self.speed();
        let still = now.duration_since(speed.moved).as_secs();
        let waiting_bytes = self.waiting.load(Ordering::Relaxed);
        let left = total.saturating_sub(done).saturating_add(waiting_bytes);
        let is_moving = speed.per_second >= 1.0 && still < STALLED_S;
        let seconds_left =
            if total > 0 && is_moving { Some((left as f64 / speed.per_second).ceil() as u64) } else { None };
        StepReport {
            epoch: self.epoch,
            kind: self.kind.to_owned(),
            work: self.work.clone(),
            label: self.label.lock().clone(),
            done_bytes: done,
            total_bytes: total,
            waiting_bytes,
            bytes_per_second: speed.per_second as u64,
            seconds_left,
            running_seconds: now.duration_since(speed.begun).as_secs(),
            still_seconds: still,
            temporary_bytes: self.spooled.load(Ordering::Relaxed),
            sources: self.sources(done),
        }
    }
}

/// After this long without a byte, a step counts as stalled, seconds.
pub const STALLED_S: u64 = 60;

#[derive(Debug, Default)]
pub struct StepBoard(Mutex<BTreeMap<u64, Arc<RunningStep>>>);

impl StepBoard {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Arc<RunningStep>>> {
        self.0.lock()
    }

    /// Shows a step until the returned value is dropped.
    pub fn show(self: &Arc<Self>, running: Arc<RunningStep>) -> ShownStep {
        self.lock().insert(running.epoch, running.clone());
        ShownStep { board: self.clone(), running }
    }

    pub fn running(&self) -> Vec<Arc<RunningStep>> {
        self.lock().values().cloned().collect()
    }

    /// Measures speeds. Called about twice a second.
    pub fn tick(&self) {
        let now = Instant::now();
        for step in self.running() {
            step.tick(now);
        }
    }

    pub fn report(&self) -> Vec<StepReport> {
        let now = Instant::now();
        self.running().iter().map(|r| r.report(now)).collect()
    }
}

#[derive(Debug)]
pub struct ShownStep {
    board: Arc<StepBoard>,
    pub running: Arc<RunningStep>,
}

impl Drop for ShownStep {
    fn drop(&mut self) {
        self.board.lock().remove(&self.running.epoch);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn the_time_left_of_a_resumed_copy_counts_all_that_waits_at_its_own_speed() {
        let step = RunningStep::new(1, "upload", Vec::new());
        let later = step.speed().begun + std::time::Duration::from_secs(10);
        step.total.store(1000, Ordering::Relaxed);
        step.skipped.store(800, Ordering::Relaxed);
        step.done.store(900, Ordering::Relaxed);
        step.waiting.store(5000, Ordering::Relaxed);
        step.tick(later);
        assert_eq!(step.report(later).seconds_left, Some(510));
    }

    #[test]
    fn a_steady_step_says_when_it_ends_and_a_stalled_one_does_not() {
        let board = Arc::new(StepBoard::default());
        let shown = board.show(RunningStep::new(7, "pack", Vec::new()));
        shown.running.total.store(1000, Ordering::Relaxed);
        let begun = shown.running.speed().begun;
        for second in 1..=50u64 {
            shown.running.done.store(second * 10, Ordering::Relaxed);
            shown.running.tick(begun + Duration::from_secs(second));
        }
        let report = shown.running.report(begun + Duration::from_secs(50));
        assert_eq!((report.bytes_per_second, report.seconds_left), (10, Some(50)));
        for second in 51..=115 {
            shown.running.tick(begun + Duration::from_secs(second));
        }
        let report = shown.running.report(begun + Duration::from_secs(115));
        assert_eq!((report.seconds_left, report.still_seconds), (None, 65));
        assert_eq!(board.report().len(), 1);
        drop(shown);
        assert!(board.report().is_empty());
    }
}
