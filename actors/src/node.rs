//! The actors, the services and the RPC handlers all run at once, and need the same facts. [`RunningNode`] is the one
//! value that they share: the cluster, the state directory, the reachable targets, and the in-memory state of each.
//!
//! Facts that the zone must not lose belong in the replicated state, and not here. Each part has its own lock, and the
//! files below add the methods for their part. This file also announces the node's start, and reports how much time has
//! passed.

mod authority;
pub(crate) mod caches;
pub mod forks;
pub mod gate;
pub mod join;
mod leader;
pub mod machine_load;
pub mod no_space;
pub mod quotas;
mod reachability;
pub mod removal;
mod reports;
pub mod requests;
pub mod running_steps;
pub(crate) mod spool;
pub mod wipe;

pub use reachability::TargetRetries;
pub use reports::{NodeReport, role_name};

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tracing::error;
use zoneward_backup::health::smart::DiskWatch;
use zoneward_base::message::Text;
use zoneward_model::RefusalCode;
use zoneward_model::commands::Command;
use zoneward_sectors::format::sector_reader::SectorIn;
use zoneward_sectors::ids::{NodeId, SourceId};
use zoneward_targets::adapters::lent::Lender;
use zoneward_zone::errors::{CommandError, ZoneError};
use zoneward_zone::locations::Locations;
use zoneward_zone::state::trusted_time::IDLE_REPORT_MS;
use zoneward_zone::util::clock::now_ms;
use zoneward_zone::util::log;
use zoneward_zone::{Authority, Zone, ZoneParts};

use crate::calls::{ReadCopy, device_records, lending};
use crate::cluster::Cluster;
pub use crate::cluster::{known_zone, resync};
use crate::health_board::HealthBoard;
use crate::node::caches::NodeMemory;
use crate::node::leader::LeaderRecords;
use crate::node::reachability::TargetReach;
use crate::node::reports::OtherNodes;
use crate::node::running_steps::StepBoard;
use crate::roles::health_checker::backlog::SourceBacklog;
use crate::roles::{offline_importer, packer, restorer};
use crate::services::chores::ChoreBoard;
use crate::services::uptime::UptimeRecord;
use crate::services::{garage, journaler};

/// How long a start or a wipe waits for a command, or a stopped node, to release the state directory.
pub const LET_GO: Duration = Duration::from_secs(20);

pub struct RunningNode {
    pub cluster: Arc<Cluster>,
    /// The parts needed for work; `None` on a witness.
    pub parts: Option<ZoneParts>,
    /// The number of this start.
    pub incarnation: u64,
    pub version: &'static str,
    pub threads: usize,
    pub board: Arc<StepBoard>,
    /// Set on shutdown.
    pub stop: Arc<AtomicBool>,
    pub started_ms: u64,
    /// The open invites of this node.
    pub desk: crate::node::join::JoinRegistry,
    pub restores: crate::roles::restorer::Restores,
    reach: Arc<Mutex<TargetReach>>,
    pub(crate) routes: lending::Routes,
    /// The sectors that other nodes write to targets of this one.
    pub(crate) lent: Lender,
    others: OtherNodes,
    leader: LeaderRecords,
    pub(crate) awake: UptimeRecord,
    /// Why the zone refuses this start of the node.
    refused: Mutex<Option<Text>>,
    gate_facts: gate::GateFacts,
    /// Unsaved changes that this node found in sources whose last backup is old.
    backlog: Mutex<Vec<SourceBacklog>>,
    /// The actors' record of their work and findings.
    pub(crate) memory: NodeMemory,
    /// Where this node and the others found targets and sources.
    pub places: Locations,
    pub actors: HealthBoard,
    /// The last run of each chore.
    pub chores: ChoreBoard,
    pub(crate) disks: DiskWatch,
    /// When elapsed time was last reported to the zone.
    credited: Mutex<Option<Instant>>,
    /// The state's revision when [`Self::trusted_time_is_due`] was last called.
    looked_at: AtomicU64,
    forks: forks::Forks,
    pub(crate) journaler: journaler::JournalerBoard,
    pub(crate) store: garage::EngineBoard,
    pub(crate) records: device_records::RecordsBoard,
    pub(crate) importer: offline_importer::OfflineImporter,
    pub(crate) indexer: Mutex<packer::Indexer>,
}

/// The bounds of the pause between two reports of passed time. Within them, it is a twentieth of the grace period.
const TRUSTED_TIME_EVERY: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(600));
/// How often a starting node checks whether it has met its zone.
const MEET_LOOK: Duration = Duration::from_millis(20);
/// A starting node waits this long for a leader to contact it first.
const MEET_WAIT: Duration = Duration::from_secs(2);

impl std::fmt::Debug for RunningNode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "RunningNode({})", self.id())
    }
}

impl RunningNode {
    pub fn new(
        cluster: Arc<Cluster>,
        parts: Option<ZoneParts>,
        incarnation: u64,
        version: &'static str,
        threads: usize,
        awake: UptimeRecord,
    ) -> Self {
        Self {
            cluster,
            places: parts.as_ref().map(|p| Locations::load(p.home.dir())).unwrap_or_default(),
            restores: parts.as_ref().map(|p| restorer::Restores::load(p.home.dir())).unwrap_or_default(),
            parts,
            incarnation,
            version,
            threads,
            board: Arc::default(),
            stop: Arc::default(),
            started_ms: now_ms(),
            desk: crate::node::join::JoinRegistry::default(),
            records: device_records::RecordsBoard::default(),
            reach: Arc::default(),
            routes: lending::Routes::default(),
            lent: Lender::default(),
            others: OtherNodes::default(),
            leader: LeaderRecords::default(),
            awake,
            refused: Mutex::default(),
            gate_facts: gate::GateFacts::default(),
            backlog: Mutex::default(),
            indexer: Mutex::default(),
            memory: NodeMemory::default(),
            actors: HealthBoard::default(),
            chores: ChoreBoard::default(),
            disks: DiskWatch::default(),
            credited: Mutex::default(),
            looked_at: AtomicU64::default(),
            forks: forks::Forks::default(),
            importer: Default::default(),
            journaler: Default::default(),
            store: Default::default(),
        }
    }

    pub fn id(&self) -> NodeId {
        self.cluster.node()
    }

    pub fn services(&self) -> &HealthBoard {
        self.cluster.health()
    }

    /// A handle on the zone that works under a lease, or under none.
    pub fn zone(self: &Arc<Self>, epoch: Option<u64>) -> Result<Zone, ZoneError> {
        let mut zone = self.available_zone(epoch)?;
        for (id, target) in self.borrowed() {
            if zone.target(id).is_none() {
                zone.add_target(target);
            }
        }
        Ok(zone)
    }

    /// Like [`zone`](Self::zone), without the targets that are used through other nodes.
    pub(crate) fn available_zone(self: &Arc<Self>, epoch: Option<u64>) -> Result<Zone, ZoneError> {
        let targets = self.reached();
        let parts = self.parts.as_ref().ok_or(ZoneError::Witness)?;
        parts.handle(self.clone(), epoch, targets)
    }

    /// Whether elapsed time should be reported again. A report wakes the disk of every state directory. So an idle zone
    /// waits for hours, and the first report then triggers those of the other nodes.
    pub(crate) fn trusted_time_is_due(&self) -> bool {
        let view = self.cluster.view();
        let is_written = self.looked_at.swap(view.revision, Ordering::Relaxed) != view.revision;
        let most = if is_written { TRUSTED_TIME_EVERY.1 } else { Duration::from_millis(IDLE_REPORT_MS) };
        let every = (Duration::from_secs(view.policy.grace_s.into()) / 20).clamp(TRUSTED_TIME_EVERY.0, most);
        self.credited.lock().is_none_or(|at| at.elapsed() >= every)
    }

    /// Reports how much time has passed. A failure can only make a grace period longer.
    pub(crate) fn report_trusted_time(&self) -> Result<(), ZoneError> {
        *self.credited.lock() = Some(Instant::now());
        let Some(parts) = &self.parts else { return Ok(()) };
        zoneward_zone::state::trusted_time::report(self, &parts.home, self.id())?;
        Ok(())
    }

    /// A range of a copy that this node can read.
    pub(crate) fn read_copy(&self, range: ReadCopy) -> Result<Vec<u8>, ZoneError> {
        let view = self.cluster.view();
        let known = view.copies.get(&range.copy).filter(|c| c.is_stored());
        let known = known.ok_or_else(|| ZoneError::Sector(t!("there is no stored copy named {}", range.copy)))?;
        let mut bytes = vec![0; range.len as usize];
        if let Some(target) = self.reached().get(&known.target) {
            target.read_at(known.alias, known.id, range.offset, &mut bytes)?;
            return Ok(bytes);
        }
        let staged = self.parts.as_ref().and_then(|p| zoneward_zone::storage::copy_reader::staged(&p.home, known.id));
        let staged = staged.ok_or_else(|| ZoneError::NoTarget(t!("this node cannot read the copy")))?;
        staged.read_at(&mut bytes, range.offset).map_err(|e| ZoneError::Read(e.into()))?;
        Ok(bytes)
    }

    pub fn stopping(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    /// Why the zone refuses this start: the node runs on an old copy of its disk, or was removed.
    pub fn refused(&self) -> Option<Text> {
        self.refused.lock().clone()
    }

    /// Announces this start to the zone, which ends the leases of all earlier ones.
    pub(crate) fn announce_start(&self) {
        let incarnation = self.incarnation;
        let version = self.version.to_owned();
        let begun = Instant::now();
        // A clone of a running node gets links, but no entries. So after a while, links are enough to proceed and
        // detect that.
        let has_waited_with_links = || begun.elapsed() > MEET_WAIT && self.cluster.is_linked_with_majority();
        while !self.cluster.takes_part() && !has_waited_with_links() {
            if self.stopping() {
                return;
            }
            self.cluster.park_while_idling(Duration::MAX);
            std::thread::sleep(MEET_LOOK);
        }
        if !self.cluster.may_announce_start() {
            return;
        }
        let has_met = self.cluster.takes_part();
        if has_met && !self.count_start() {
            return;
        }
        // This retries until the outcome is known. After any error but a refusal, the node stops.
        let done = self.propose(Command::StartNode { incarnation, version });
        if !has_met && done.is_ok() {
            self.count_start();
        }
        match done {
            Err(ZoneError::Command(ref e @ CommandError::Refused { ref code, .. })) => {
                error!(error = %e, "the zone refuses this start of the node");
                let will_resync = *code == RefusalCode::Differs && self.cluster.doubt_store();
                if !will_resync {
                    *self.refused.lock() = Some(Text::of(e));
                }
            }
            done => log::dropped("announce that this node has started", done),
        }
    }

    /// Records the number of this start in the state directory. If that fails, the start counts as refused, and this
    /// returns false.
    fn count_start(&self) -> bool {
        if let Err(e) = zoneward_zone::home::count_start(self.cluster.home(), self.incarnation) {
            *self.refused.lock() = Some(log::chain(&e));
            return false;
        }
        true
    }

    /// Applies the policy's current rate limits.
    pub(crate) fn take_over_limits(&self) {
        if let Some(parts) = &self.parts {
            parts.pace.set(&self.cluster.view().policy);
        }
    }

    /// Locates targets and sources. A witness has none, and only receives findings.
    pub(crate) fn look_at_places(&self) {
        let Some(parts) = &self.parts else { return };
        self.places.know_nodes(self.cluster.members().into_values().map(|peer| peer.address));
        self.places.look(&self.cluster.view(), self.id(), |t| self.reaches(t));
        self.places.save(parts.home.dir());
    }

    /// Unsaved changes in the sources that this node scanned.
    pub(crate) fn backlog(&self) -> Vec<SourceBacklog> {
        self.backlog.lock().clone()
    }

    /// Remembers the backlog of a source, and forgets those of sources that are gone.
    pub(crate) fn found(&self, source: SourceId, found: Option<SourceBacklog>) {
        let view = self.cluster.view();
        let mut all = self.backlog.lock();
        all.retain(|b| b.source != source && view.sources.contains_key(&b.source));
        all.extend(found);
    }

    pub fn threads_now(&self) -> usize {
        match &self.parts {
            Some(parts) => parts.pace.threads(self.threads),
            None => self.threads,
        }
    }
}
