//! This node's record of when it ran. Its habit follows from it, and the votes follow the habits.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tracing::warn;
use zoneward_consensus::habit::{Habit, Week};
use zoneward_sectors::fsx;

use crate::node::Node;
use crate::sync::lock;
use crate::zone::credited_time::Look;

/// The record's name in the home.
pub(super) const FILE: &str = "awake.json";
/// Its name while it is written.
pub(super) const NEW_FILE: &str = "awake.json.new";
const FILE_LEN_MAX: u64 = 64 << 10;
/// The record is written so often a day: every ten minutes.
const SAVES_A_DAY: u32 = 144;

#[derive(Default, Serialize, Deserialize)]
struct Record {
    week: Week,
    last: Option<Look>,
}

/// The record of a running node.
pub struct Awake {
    home: PathBuf,
    day_ms: u64,
    record: Mutex<Record>,
}

impl Awake {
    /// Continues the record of a home. Without one that can be read, the node counts as new.
    pub fn open(home: &Path, day_ms: u64) -> Self {
        let path = home.join(FILE);
        let read: Option<Record> =
            fsx::read_limited(&path, FILE_LEN_MAX).ok().and_then(|b| serde_json::from_slice(&b).ok());
        if read.is_none() && path.exists() {
            warn!("{FILE} cannot be read: this node learns anew whether it stays on");
        }
        Self { home: home.to_owned(), day_ms, record: Mutex::new(read.unwrap_or_default()) }
    }

    pub(super) fn day(&self) -> Duration {
        Duration::from_millis(self.day_ms)
    }

    /// The habit up to this moment, with a sleep that has just ended.
    pub(super) fn habit(&self, battery: bool) -> Habit {
        crate::log::dropped("read the clocks", self.look());
        lock(&self.record).week.habit(self.day_ms, battery)
    }

    fn look(&self) -> std::io::Result<()> {
        let mut record = lock(&self.record);
        let now = Look::now()?;
        let passed = record.last.as_ref().map_or(0, |last| now.steadily_since(last));
        record.week.pass(passed, self.day_ms);
        record.last = Some(now);
        Ok(())
    }

    /// Writes the record without a sync: its loss costs little, and the wait for a disk must not count as sleep.
    fn save(&self) -> std::io::Result<()> {
        self.look()?;
        let bytes = serde_json::to_vec(&*lock(&self.record))?;
        let new = self.home.join(NEW_FILE);
        fsx::write_plainly(&new, &bytes, 0o600)?;
        fsx::rename(&new, &self.home.join(FILE))
    }
}

/// Keeps the record until the node stops and the thread is unparked. It is no chore, because a dead mount may hold
/// those up for hours.
pub(super) fn start(node: Arc<Node>) -> JoinHandle<()> {
    std::thread::spawn(move || {
        let mut failing = false;
        while !node.stopping() {
            let saved = node.awake.save();
            if let (Err(e), false) = (&saved, failing) {
                warn!(error = %e, "{FILE} cannot be written: after a restart, this time counts as an absence");
            }
            failing = saved.is_err();
            std::thread::park_timeout(node.awake.day() / SAVES_A_DAY);
        }
    })
}
