//! Many facts about a node change too often for the replicated log: its load, its progress, the targets that it
//! reaches. Nodes ask each other for them directly, as a [`NodeReport`], and cache the last answer of each.
//!
//! The cache may be stale. Methods marked "cached" use it and wait for no other node; [`RunningNode::reports`]
//! refreshes it. Nodes of different releases read each other's reports, and an unreadable one counts as no response. So
//! each new field needs a default.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use zoneward_backup::copies::bucket_locks::ProtectionStatus;
use zoneward_backup::health::smart::FailingDisk;
use zoneward_backup::repack::dead_data::DeadData;
use zoneward_backup::repack::readers;
use zoneward_base::message::Text;
use zoneward_consensus::raft::RaftRole;
use zoneward_model::commands::LEVEL;
use zoneward_model::health::quotas::ReportedTerms;
use zoneward_model::health::safety_rating::LocationFindings;
use zoneward_model::membership::uptime::UptimeClass;
use zoneward_model::planning::leader::UptimeClasses;
use zoneward_model::records::time::ClockAnswer;
use zoneward_model::records::{Source, State};
use zoneward_restore::mirror::moving::Readiness;
use zoneward_sectors::ids::{Digest, NodeId, SourceId, TargetId};
use zoneward_transport::kind;
use zoneward_zone::follow_status::FollowStatus;
use zoneward_zone::state::offline_state;
use zoneward_zone::util::clock::now_ms;

use crate::node::RunningNode;
use crate::node::forks::ForkSigns;
use crate::node::gate::DeferredWork;
use crate::node::machine_load::MachineLoad;
use crate::node::no_space::NoSpaceReport;
use crate::node::reachability::TargetRetries;
use crate::node::running_steps::StepReport;
use crate::roles::health_checker::backlog::SourceBacklog;
use crate::services::garage::EngineReport;

/// The timeout for another node's report, ms.
const REPORT_MS: u64 = 1_000;
/// How often a node asks the others at least.
const POLL_INTERVAL: Duration = Duration::from_secs(30);

/// Freed files are kept this long for a node that stopped responding while it was reading, ms.
const READER_SILENT_MS: u64 = 3_600_000;

#[derive(Default)]
pub(super) struct OtherNodes {
    /// The last report of each node.
    heard: Mutex<BTreeMap<NodeId, NodeReport>>,
    /// When they were last asked.
    asked: Mutex<Option<Instant>>,
    /// They refused this node's key at the last check.
    pub(super) key_refused: AtomicBool,
}

/// A node's own account of its condition and its work.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct NodeReport {
    pub node: NodeId,
    pub version: String,
    pub incarnation: u64,
    pub started_ms: u64,
    /// The time of the report, by the clock of the node that asked.
    pub at_ms: u64,
    /// How far its clock is ahead of the zone's time, as the node that asked finds; below zero if it is behind.
    #[serde(default)]
    pub clock_ahead_ms: i64,
    /// The highest feature level that it supports.
    #[serde(default)]
    pub level: u32,
    pub role: String,
    pub term: u64,
    pub applied: u64,
    pub steps: Vec<StepReport>,
    /// Targets that it cannot use directly, and why.
    pub away: BTreeMap<TargetId, Text>,
    /// Since when each is unreachable, and its next retry.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tries: BTreeMap<TargetId, TargetRetries>,
    /// Those of them that it uses through another node, and that node; `None` while it looks for one.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub through: BTreeMap<TargetId, Option<NodeId>>,
    /// The other load on its machine.
    #[serde(default, rename = "ambient")]
    pub machine_load: MachineLoad,
    /// The work that it defers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held: Option<DeferredWork>,
    /// Whether it stays on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub habit: Option<UptimeClass>,
    /// Changes that wait for a backup, in the sources that it scanned.
    #[serde(default)]
    pub backlog: Vec<SourceBacklog>,
    /// Its last measurement of the data that a prune would free.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dead_data: Option<DeadData>,
    /// The last backup for which it found no space.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub no_room: Option<NoSpaceReport>,
    /// It reads stored data, so automatic pruning waits, and so does the deletion of freed files.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reads: bool,
    /// It has offline backups, or those of a replaced history, that it has not handed over to the zone.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_unadopted_backups: bool,
    /// Where it found targets and sources.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub places: Option<LocationFindings>,
    /// The space, price and paid time that targets reported to it.
    #[serde(default)]
    pub told: BTreeMap<TargetId, ReportedTerms>,
    /// How targets protect deleted data, as far as it has checked them.
    #[serde(default)]
    pub guards: BTreeMap<TargetId, ProtectionStatus>,
    /// Free bytes on the disk of its state directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub free_bytes: Option<u64>,
    /// The longest sector that it would stage now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spool_room_bytes: Option<u64>,
    /// The forks and clones that it has seen.
    #[serde(default, skip_serializing_if = "ForkSigns::is_empty")]
    pub signs: ForkSigns,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failing_disks: Vec<FailingDisk>,
    /// The continuous sources that it follows.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub following: Vec<FollowStatus>,
    /// Its part of the zone's own store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub store: Option<Box<EngineReport>>,
    /// The sources that it has a mirror of.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub mirrors: BTreeMap<SourceId, Readiness>,
    /// The digest of its device records. A witness has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub records: Option<Digest>,
}

impl NodeReport {
    fn said(&self) -> ClockAnswer {
        ClockAnswer { clock_ms: self.at_ms, level: self.level, incarnation: self.incarnation }
    }

    /// Whether freed files stay for this node.
    pub fn is_waited_for(&self, now_ms: u64) -> bool {
        self.reads && now_ms.abs_diff(self.at_ms) < READER_SILENT_MS
    }

    /// The node's feature level, unless it has restarted since. Raising the zone's level relies on this.
    pub fn current_level(&self, state: &State) -> Option<u32> {
        self.said().current_level(state, self.node)
    }
}

pub fn role_name(role: RaftRole) -> &'static str {
    match role {
        RaftRole::Learner => "learner",
        RaftRole::Follower => "follower",
        RaftRole::Candidate => "candidate",
        RaftRole::Leader => "leader",
        RaftRole::Stopped => "stopped",
    }
}

impl RunningNode {
    pub fn report(&self) -> NodeReport {
        let m = self.cluster.metrics();
        let machine_load = self.load();
        NodeReport {
            node: self.id(),
            version: self.version.to_owned(),
            incarnation: self.incarnation,
            started_ms: self.started_ms,
            at_ms: now_ms(),
            clock_ahead_ms: 0,
            level: LEVEL,
            role: role_name(m.role).to_owned(),
            term: m.term,
            applied: m.last_applied.unwrap_or(0),
            steps: self.board.report(),
            away: self.away(),
            tries: self.tries(),
            through: self.lenders(),
            machine_load,
            held: self.held_work(),
            habit: Some(self.awake.habit(machine_load.on_battery.is_some())),
            backlog: self.backlog(),
            dead_data: self.memory.pruning(|p| p.measured),
            no_room: self.memory.pruning(|p| p.no_room),
            reads: self.reads_stored(),
            has_unadopted_backups: self.parts.as_ref().is_some_and(|parts| offline_state::has_kept(&parts.home)),
            places: self.places.of(self.id()),
            told: self.target_terms(),
            guards: self.protections(),
            free_bytes: self.free_bytes(),
            spool_room_bytes: Some(self.offered_spool_space()),
            signs: self.signs(),
            failing_disks: self.disks.failing(),
            following: self.followed_here(),
            store: self.store.report().map(Box::new),
            mirrors: self.readiness(),
            records: self.records.digest(),
        }
    }

    fn reads_stored(&self) -> bool {
        self.restores.waits() || self.parts.as_ref().is_some_and(|parts| readers::any(&parts.home))
    }

    /// True if this node reads stored data, or another one last reported that it does. Cached.
    pub(crate) fn hears_of_reader(&self) -> bool {
        let is_reported = self.others.heard.lock().values().any(|r| r.node != self.id() && r.is_waited_for(now_ms()));
        is_reported || self.reads_stored()
    }

    fn readiness(&self) -> BTreeMap<SourceId, Readiness> {
        let of = |source: &Source| {
            let folder = OsStr::from_bytes(&source.mirror_on(self.id())?.path);
            Some((source.id, Readiness::of(self.parts.as_ref()?.home.dir(), source, folder.as_ref()).ok()?))
        };
        self.cluster.view().sources.values().filter_map(of).collect()
    }

    fn free_bytes(&self) -> Option<u64> {
        let disk = rustix::fs::statvfs(self.parts.as_ref()?.home.dir()).ok()?;
        Some(disk.f_bavail.saturating_mul(disk.f_frsize))
    }

    /// The load that each node reported last. Cached.
    pub(crate) fn last_heard(&self) -> BTreeMap<NodeId, MachineLoad> {
        let mut all: BTreeMap<NodeId, MachineLoad> =
            self.others.heard.lock().iter().map(|(id, r)| (*id, r.machine_load)).collect();
        all.insert(self.id(), self.load());
        all
    }

    /// No backup should wait for a node that defers its staging.
    fn offered_spool_space(&self) -> u64 {
        if self.is_restrained() { 0 } else { self.spool_space() }
    }

    /// The space for staging that each node reported last. Cached.
    pub(crate) fn spool_rooms(&self) -> BTreeMap<NodeId, u64> {
        let mut all: BTreeMap<NodeId, u64> =
            self.others.heard.lock().iter().filter_map(|(id, r)| Some((*id, r.spool_room_bytes?))).collect();
        all.insert(self.id(), self.offered_spool_space());
        all
    }

    /// The backups for which nodes last found no space. Cached.
    pub(crate) fn no_room(&self) -> Vec<NoSpaceReport> {
        let own = self.memory.pruning(|p| p.no_room);
        self.others.heard.lock().values().filter_map(|r| r.no_room).chain(own).collect()
    }

    /// The continuous sources that this node follows, and those that the others reported last. Cached.
    pub fn followed(&self) -> Vec<FollowStatus> {
        let mut all = self.followed_here();
        all.extend(self.others.heard.lock().values().filter(|r| r.node != self.id()).flat_map(|r| r.following.clone()));
        all
    }

    /// Like [`Self::followed`], but first asks the others, if a reachable one may follow a source.
    pub(super) fn followed_now(&self) -> Vec<FollowStatus> {
        let view = self.cluster.view();
        let mut readers = view.sources.values().filter(|s| s.continuous).flat_map(|s| view.readers(s));
        let is_old = self.others.asked.lock().is_none_or(|at| at.elapsed() > Duration::from_millis(REPORT_MS));
        if is_old && readers.any(|id| id != self.id() && self.is_reachable(id)) {
            self.reports();
        }
        self.followed()
    }

    /// True if another node answered in one of the last three rounds of reports. Cached.
    pub fn is_reachable(&self, id: NodeId) -> bool {
        let age = |r: &NodeReport| Duration::from_millis(now_ms().saturating_sub(r.at_ms));
        self.others.heard.lock().get(&id).is_some_and(|r| age(r) < 3 * POLL_INTERVAL)
    }

    /// The digest of the records of each other reachable node. Cached.
    pub(crate) fn records_of_others(&self) -> BTreeMap<NodeId, Digest> {
        let all = Vec::from_iter(self.others.heard.lock().values().filter_map(|r| Some((r.node, r.records?))));
        all.into_iter().filter(|(id, _)| *id != self.id() && self.is_reachable(*id)).collect()
    }

    /// The uptime class that each node reported last. Cached.
    pub(crate) fn uptime_classes(&self) -> UptimeClasses {
        let mut said: BTreeMap<_, _> = self.others.heard.lock().iter().map(|(id, r)| (*id, r.habit)).collect();
        // Before the first round of reports, a leader must not mistake its zone for a new one.
        said.entry(self.id()).or_insert_with(|| Some(self.awake.habit(false)));
        UptimeClasses { said, day: self.awake.day() }
    }

    /// How often the others are asked: at least once in each hour of a short day.
    pub(crate) fn poll_every(&self) -> Duration {
        POLL_INTERVAL.min(self.awake.day() / 24)
    }

    /// Whether one of these nodes answers now.
    pub fn answers(&self, nodes: &[NodeId]) -> bool {
        let answers = self.cluster.ask_all(nodes, kind::REPORT, &[], Duration::from_millis(REPORT_MS));
        answers.iter().any(|(_, answer)| answer.is_ok())
    }

    /// The other nodes that have not applied this node's state a moment after it was asked for.
    pub(super) fn lagging(&self) -> BTreeSet<NodeId> {
        let view = self.cluster.view();
        let mut others: Vec<_> = view.nodes.keys().copied().filter(|id| *id != self.id()).collect();
        let mut silent = BTreeSet::new();
        for pause_ms in [0, 200, 800] {
            if !others.is_empty() {
                std::thread::sleep(Duration::from_millis(pause_ms));
            }
            let answers = self.cluster.ask_all(&others, kind::REPORT, &[], Duration::from_millis(REPORT_MS));
            for (id, answer) in answers {
                let report = answer.ok().and_then(|bytes| serde_json::from_slice::<NodeReport>(&bytes).ok());
                // The revisions of another history say nothing, and an offline backup builds on an older one.
                let report = report.filter(|r| !r.signs.forked.contains(&id) && !r.signs.has_kept);
                match report {
                    // It is asked again in the next round.
                    Some(report) if report.applied < view.revision => continue,
                    Some(_) => {}
                    None => {
                        silent.insert(id);
                    }
                }
                others.retain(|other| *other != id);
            }
        }
        silent.into_iter().chain(others).collect()
    }

    /// True if a reachable node has seen a fork. Cached.
    pub(crate) fn hears_of_fork(&self) -> bool {
        let told: Vec<NodeId> =
            self.others.heard.lock().values().filter(|r| r.signs.has_fork()).map(|r| r.node).collect();
        self.signs().has_fork() || told.into_iter().any(|id| id != self.id() && self.is_reachable(id))
    }

    /// Polls all others periodically, so that it is known when a node stopped responding.
    pub(crate) fn poll_others(&self) {
        let due = self.others.asked.lock().is_none_or(|at| at.elapsed() > self.poll_every());
        if due || self.misses_a_start() || self.cluster.lacks_clocks() {
            self.reports();
        }
    }

    /// True if a responding node has restarted since its last report. Its feature level must be known before it goes
    /// offline.
    fn misses_a_start(&self) -> bool {
        let answers = |id| self.cluster.silence(id).is_some_and(|s| s < Duration::from_millis(REPORT_MS));
        let known = |id| self.others.heard.lock().get(&id).map(|r| r.incarnation);
        for node in self.cluster.view().nodes.values() {
            if !answers(node.id) {
                continue;
            }
            match known(node.id) {
                Some(incarnation) if incarnation >= node.incarnation => {}
                _ => return true,
            }
        }
        false
    }

    /// Asks all other nodes for their reports, all at once. A node that does not answer is returned with its last
    /// report.
    pub fn reports(&self) -> BTreeMap<NodeId, NodeReport> {
        let others: Vec<NodeId> = self.cluster.members().into_keys().filter(|id| *id != self.id()).collect();
        let wait = Duration::from_millis(REPORT_MS);
        let answers = self.cluster.ask_all(&others, kind::REPORT, &[], wait);
        *self.others.asked.lock() = Some(Instant::now());
        // A response that this release cannot parse counts as none.
        let read =
            |(id, a): (NodeId, Result<Vec<u8>, _>)| Some((id, serde_json::from_slice::<NodeReport>(&a.ok()?).ok()?));
        let mut answers: BTreeMap<NodeId, NodeReport> = answers.into_iter().filter_map(read).collect();
        self.cluster.hear(&answers.iter().map(|(id, r)| (*id, r.said())).collect());
        for (id, report) in &answers {
            self.places.hear(*id, report.places.as_ref());
        }
        answers.insert(self.id(), self.report());
        let time_ms = self.cluster.time().now_ms;
        let now = now_ms();
        for r in answers.values_mut() {
            // Up to here, `at_ms` is by the reporting node's clock.
            r.clock_ahead_ms = i64::try_from(i128::from(r.at_ms) - i128::from(time_ms)).unwrap_or(0);
            r.at_ms = now;
        }
        let mut heard = self.others.heard.lock();
        heard.extend(answers);
        heard.retain(|id, _| others.contains(id) || *id == self.id());
        heard.clone()
    }
}
