//! The zone's own *store* offers S3 buckets on the disks of its devices. The program Garage, the
//! *engine*, holds the objects. This service runs it, configures it from the zone's state, and counts the copies
//! itself.
//!
//! A device's copy counts only after a check has found every block there. Results are kept in memory and travel in the
//! node's report, so none outlives the engine that it is about.
//!
//! | module | job |
//! | --- | --- |
//! | [`engine`] | all that is known of Garage: its program, its files and its admin API |
//! | `keeper` | runs the engine while this device has its disks, and watches it |
//! | `relay` | serves S3, and delays the answer to a write until the write is durable |
//! | `round` | checks this device's copy, and has the engine repair it |
//! | `upkeep` | brings the layout, the buckets and their keys in line with the state |
//! | `pace` | says how often the engine is asked |
//! | `count` | works out from all reports how many copies there are |

mod count;
pub mod engine;
mod pace;
mod relay;
mod round;
mod supervisor;
mod upkeep;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use zoneward_base::message::Text;
use zoneward_model::records::bucket_store::{EngineRoles, StoreEngine};
use zoneward_sectors::ids::Digest;

pub use self::count::StoreCensus;
pub use self::supervisor::{Garage, GarageAddresses};
use crate::services::garage::engine::admin::GarageAdmin;
use crate::services::garage::engine::folder::{EngineFolder, EngineSettings};
use crate::services::garage::engine::program::GarageUnavailable;

/// An engine that has not responded for this long is disregarded, and is restarted.
const SILENCE: Duration = Duration::from_secs(60);

/// The condition of one node's part of the store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EngineReport {
    /// `None` while the engine does not run.
    pub cluster: Option<ClusterView>,
    /// Why it does not.
    pub fault: Option<GarageFault>,
    /// Free bytes of each present disk.
    pub free: BTreeMap<String, u64>,
    /// The last round that found this copy complete.
    pub check: Option<CopyCheck>,
    /// Blocks that the present round is waiting for.
    pub missing_blocks: u64,
    /// Some of the objects whose blocks the engine cannot fetch, as `BUCKET/KEY`.
    pub unfetched: BTreeSet<String>,
    /// Why the last round failed, and the last upkeep.
    pub round_failure: Option<Text>,
    pub upkeep_failure: Option<Text>,
    pub buckets: BTreeMap<String, BucketUsage>,
    /// The buckets and keys of this turn work.
    pub ready_turn: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum GarageFault {
    Program(GarageUnavailable),
    /// Folders without their marker file.
    DisksMissing(Vec<String>),
    Other(Text),
}

/// All engines, as one of them sees them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterView {
    /// The number of the layout; 0 if there is none.
    pub layout: u64,
    pub roles: EngineRoles,
    /// An older layout is still in use.
    pub is_draining: bool,
    /// The engines that this one reaches, itself included.
    pub up: BTreeSet<Digest>,
    /// Engines that only older layouts have, and that are down.
    pub dead: usize,
    pub takes_all_writes: bool,
    pub takes_some_writes: bool,
}

impl ClusterView {
    fn reaches(&self, engine: &StoreEngine) -> bool {
        engine.id().is_some_and(|id| self.up.contains(&id))
    }
}

/// A node had its copy of every object that was stored before `begun_ms`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyCheck {
    pub turn: u64,
    pub layout: u64,
    pub begun_ms: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketUsage {
    pub objects: u64,
    pub bytes: u64,
    /// It accepts no more data, because the store is full.
    pub is_closed: bool,
}

/// One run of this node's engine.
struct EngineRun {
    id: Digest,
    settings: EngineSettings,
    folder: EngineFolder,
    admin: GarageAdmin,
    has_ended: AtomicBool,
    /// How often something was written to a disk that is nearly full.
    fillings: AtomicU64,
    /// How many of those times came before the last reading of every block.
    fillings_read: AtomicU64,
}

impl EngineRun {
    fn may_have_cut_blocks(&self) -> bool {
        self.fillings.load(Ordering::SeqCst) != self.fillings_read.load(Ordering::SeqCst)
    }
}

/// The latest report of this node's engine. It is only in memory, so no copy counts after a restart.
#[derive(Default)]
pub(crate) struct EngineBoard(Mutex<Option<Posted>>);

struct Posted {
    report: EngineReport,
    run: Option<Arc<EngineRun>>,
    /// When the supervisor last polled. It may hang on a dying disk.
    looked: Instant,
}

impl EngineBoard {
    /// `None` on a node without a disk.
    pub fn report(&self) -> Option<EngineReport> {
        let posted = self.0.lock();
        let posted = posted.as_ref()?;
        if posted.looked.elapsed() > SILENCE && posted.run.is_some() {
            let fault = GarageFault::Other(t!("its disk or its engine does not respond"));
            return Some(EngineReport { fault: Some(fault), ..EngineReport::default() });
        }
        Some(posted.report.clone())
    }

    fn begin(&self, report: EngineReport, run: Option<Arc<EngineRun>>) {
        *self.0.lock() = Some(Posted { report, run, looked: Instant::now() });
    }

    fn end(&self) {
        *self.0.lock() = None;
    }

    fn run(&self) -> Option<Arc<EngineRun>> {
        self.0.lock().as_ref()?.run.clone()
    }

    fn cluster(&self) -> Option<ClusterView> {
        self.0.lock().as_ref()?.report.cluster.clone()
    }

    fn note(&self, change: impl FnOnce(&mut EngineReport)) {
        if let Some(posted) = self.0.lock().as_mut() {
            change(&mut posted.report);
        }
    }

    fn note_look(&self, change: impl FnOnce(&mut EngineReport)) {
        self.note(change);
        if let Some(posted) = self.0.lock().as_mut() {
            posted.looked = Instant::now();
        }
    }
}
