//! A zone keeps its quorum only if its voting nodes stay on. So each node records when it ran during the last week, and
//! its report names its *uptime class*: whether it stays on or sleeps.
//!
//! The record is a file of the state directory. Writing it must not wake an idle disk, so that is done rarely unless
//! the state has just been written.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tracing::warn;
use zoneward_model::membership::uptime::{UptimeClass, UptimeWeek};
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::{HomeFile, files};
use zoneward_zone::state::trusted_time::ClockReading;

use crate::node::RunningNode;
use crate::services::{Service, StopSignal};

/// The node reads its clock this many times a day: every ten minutes.
const LOOKS_A_DAY: u32 = 144;
/// An idle node writes its record only this many times a day, so that its disk can sleep.
const IDLE_SAVES_A_DAY: u32 = 4;

#[derive(Clone, Default, Serialize, Deserialize)]
struct Record {
    week: UptimeWeek,
    last: Option<ClockReading>,
}

pub struct UptimeRecord {
    file: HomeFile<Record>,
    day_ms: u64,
    record: Mutex<Record>,
}

impl UptimeRecord {
    /// Continues the record of a state directory. Without one that can be read, the node counts as new.
    pub fn open(home: &Path, day_ms: u64) -> Self {
        let file = HomeFile::of(&files::AWAKE, home);
        let record = file.load().unwrap_or_else(|_| {
            warn!("{} cannot be read: this node learns anew whether it stays on", files::AWAKE.name());
            None
        });
        Self { file, day_ms, record: Mutex::new(record.unwrap_or_default()) }
    }

    pub(crate) fn day(&self) -> Duration {
        Duration::from_millis(self.day_ms)
    }

    /// The current uptime class, including a sleep that has just ended.
    pub(crate) fn habit(&self, battery: bool) -> UptimeClass {
        zoneward_zone::util::log::dropped("read the clocks", self.look());
        self.record.lock().week.habit(self.day_ms, battery)
    }

    fn look(&self) -> std::io::Result<()> {
        let mut record = self.record.lock();
        let now = ClockReading::now()?;
        let passed = match &record.last {
            Some(last) => now.steadily_since(last),
            None => 0,
        };
        record.week.pass(passed, self.day_ms);
        record.last = Some(now);
        Ok(())
    }

    /// Writes the record without a sync: its loss costs little, and the wait for a disk must not count as sleep.
    fn save(&self) -> std::io::Result<()> {
        self.look()?;
        let record = self.record.lock().clone();
        Ok(self.file.store(&record)?)
    }
}

/// Keeps the record. It is not a chore, because a dead mount may block those for hours.
pub(super) struct Recorder;

impl Service for Recorder {
    fn name(&self) -> &'static str {
        "awake"
    }

    fn run(&self, node: &Arc<RunningNode>, stop: &StopSignal) -> Result<(), ZoneError> {
        let mut failing = false;
        let mut saved = None::<Instant>;
        let mut revision = 0;
        loop {
            // The disk is awake if the state was written since the last check.
            let now = node.cluster.view().revision;
            let is_written = std::mem::replace(&mut revision, now) != now;
            let is_due = saved.is_none_or(|at| at.elapsed() >= node.awake.day() / IDLE_SAVES_A_DAY);
            let is_last = stop.is_set();
            let done = if is_written || is_due || is_last || failing {
                saved = Some(Instant::now());
                node.awake.save()
            } else {
                node.awake.look()
            };
            if !failing && let Err(e) = &done {
                warn!(error = %e, "{} cannot be written: after a restart, this time counts as an absence", files::AWAKE.name());
            }
            failing = done.is_err();
            if is_last {
                return Ok(());
            }
            stop.pause(node.awake.day() / LOOKS_A_DAY);
        }
    }
}
