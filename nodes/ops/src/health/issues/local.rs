//! Facts that only this node knows. This is the only part of the list that reads files or queries targets.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use zoneward_actors::health_board::WorkerHealth;
use zoneward_actors::node::RunningNode;
use zoneward_actors::services::chores::ChoreReport;
use zoneward_backup::health::parity_repair::{TargetSuspicion, suspicions};
use zoneward_backup::repack::dead_data::DeadData;
use zoneward_base::message::Text;
use zoneward_model::health::quotas::TargetOutlook;
use zoneward_model::membership::secrets::keepers;
use zoneward_model::records::{State, TokenScope};
use zoneward_restore::recover::pending;
use zoneward_restore::recover::pending_items::{self, PendingItem};
use zoneward_restore::rollback::{RollbackLog, RollbackPhase};
use zoneward_sectors::ids::{NodeId, SourceId, TargetId};
use zoneward_sources::discovery;
use zoneward_sources::kinds::database::unfinished;
use zoneward_sources::kinds::remote;
use zoneward_zone::Zone;
use zoneward_zone::home::StateDir;
use zoneward_zone::home::kit_proof::KitProof;
use zoneward_zone::storage::copy_reader::Targets;
use zoneward_zone::util::log::chain;

use super::{HealthIssue, HealthIssueKind, HealthIssueNotes, Severity, Subject};
use crate::health::status::NodeStatus;
use crate::notifications::channels::delivery_state::{DeliveryFile, DeliveryState};

#[derive(Debug, Default)]
pub struct LocalObservations {
    pub me: NodeId,
    pub outlooks: BTreeMap<TargetId, TargetOutlook>,
    pub(super) daemon: Option<DaemonObservations>,
    /// Another process holds the state directory, so a running backup may be alive.
    pub(super) is_guest: bool,
    /// Targets that it cannot use, not even through another node, and why.
    pub(super) unusable: BTreeMap<TargetId, Text>,
    /// Targets on which parity has repaired damage.
    pub(super) suspicions: BTreeMap<TargetId, TargetSuspicion>,
    /// Target servers that take no backups, because their release is too old.
    pub(super) older_servers: BTreeSet<TargetId>,
    /// How far the zone's dates were ahead of its clock.
    pub(super) dates_ahead_ms: Option<u64>,
    /// The nodes that no longer accept its key.
    pub(super) refused_by: Vec<String>,
    /// The number of its offline backups that it has not handed over.
    pub(super) offline_backups: u64,
    /// The open corruption alarms, according to its offline backups.
    pub(super) offline_alarms: Vec<zoneward_model::retention::alarms::Alarm>,
    /// The database servers that run on it.
    pub(super) servers: Arc<[discovery::RunningDatabase]>,
    /// Its measurement of dead data. Daemons put theirs into their reports.
    pub(super) dead_data: Option<DeadData>,
    /// Its rollback, or why the journal cannot be read.
    pub(super) rollback: Option<Result<OwnRollback, Text>>,
    /// Its recovery is unfinished, with the start time if the record is readable.
    pub(super) recovery: Option<Option<u64>>,
    pub(super) not_back: Vec<PendingItem>,
    pub(super) cut_loads: Vec<unfinished::Record>,
    /// Files of other computers whose backup it has restarted repeatedly.
    pub(super) stuck_files: Vec<(SourceId, remote::Unfinished)>,
    /// The path of a recovery kit that is in the state directory.
    pub(super) kit: Option<String>,
    pub(super) proof: Option<KitProof>,
    pub(super) notes: HealthIssueNotes,
    /// The channels that fail to deliver notifications, and since when.
    pub(super) failing_channels: Vec<(String, u64)>,
    /// Why its list of channels cannot be read.
    pub(super) channels_unreadable: Option<Text>,
}

#[derive(Debug, Default)]
pub(super) struct DaemonObservations {
    pub searching: bool,
    pub repaired: Option<Text>,
    /// Includes the services.
    pub actors: BTreeMap<String, WorkerHealth>,
    pub chores: Vec<ChoreReport>,
    pub missed_ports: Vec<crate::process::ports::MissedPort>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct OwnRollback {
    pub checkpoint: u64,
    pub phase: RollbackPhase,
    pub started_ms: u64,
}

impl LocalObservations {
    /// The observations of a command. `status` is the answer of the state directory's daemon.
    pub fn of_zone(zone: &Zone, status: Option<&NodeStatus>) -> Self {
        Self {
            me: zone.node(),
            outlooks: crate::health::quotas::of_zone(zone, status),
            daemon: status.map(|s| DaemonObservations {
                searching: s.searching,
                repaired: s.repaired.clone(),
                actors: s.actors.clone().into_iter().chain(s.services.clone()).collect(),
                chores: s.chores.clone(),
                missed_ports: s.missed_ports.clone(),
            }),
            unusable: zone.unreachable().iter().map(|u| (u.target, chain(&u.error))).collect(),
            older_servers: older_servers(zone.targets()),
            dates_ahead_ms: zone.ahead_ms(),
            dead_data: if status.is_none() { dead_data(zone) } else { None },
            not_back: super::not_back_rows(zone),
            ..Self::of_home(&zone.home)
        }
    }

    pub fn of_node(node: &RunningNode, outlooks: BTreeMap<TargetId, TargetOutlook>) -> Self {
        let own = node.report();
        let is_lent = |id: &TargetId| own.through.get(id).is_some_and(Option::is_some);
        let rows = |home: &StateDir| {
            let here =
                zoneward_sources::ReadingDevice { home: home.dir(), state: &node.cluster.view(), node: node.id() };
            pending_items::rows(here, |id| node.reaches(id) || is_lent(&id))
        };
        Self {
            me: node.id(),
            not_back: node.parts.as_ref().map(|parts| rows(&parts.home)).unwrap_or_default(),
            outlooks,
            daemon: Some(DaemonObservations {
                searching: node.cluster.is_searching(),
                repaired: node.cluster.metrics().repaired,
                actors: node.actors.all().into_iter().chain(node.services().all()).collect(),
                chores: node.chores.report(),
                missed_ports: crate::process::ports::missed().clone(),
            }),
            unusable: own.away.into_iter().filter(|(id, _)| !is_lent(id)).collect(),
            older_servers: older_servers(&node.reached()),
            ..node.parts.as_ref().map(|parts| Self::of_home(&parts.home)).unwrap_or_default()
        }
    }

    fn of_home(home: &StateDir) -> Self {
        let rollback = |j: RollbackLog| OwnRollback { checkpoint: j.seq, phase: j.phase, started_ms: j.started_ms };
        let book = DeliveryFile::of_home(home.dir()).read();
        let failing = |book: &DeliveryState| {
            book.live().filter_map(|(id, channel)| Some((channel.name.clone(), book.post(id).failing_ms?))).collect()
        };
        // An unreadable state is left to the next backup.
        let side = zoneward_zone::state::offline_state::read(home).ok().flatten().unwrap_or_default();
        Self {
            is_guest: home.is_guest(),
            suspicions: suspicions(home.dir()),
            failing_channels: book.as_ref().map(failing).unwrap_or_default(),
            channels_unreadable: book.err().map(|e| chain(&e)),
            rollback: RollbackLog::read(home).map(|j| j.map(rollback)).map_err(|e| chain(&e)).transpose(),
            recovery: pending(home.dir()).transpose().map(|note| note.ok().map(|p| p.begun_ms)),
            kit: Some(home.recovery_kit()).filter(|kit| kit.exists()).map(|kit| kit.display().to_string()),
            proof: KitProof::read(home.dir()),
            notes: HealthIssueNotes::read(home.dir()),
            offline_backups: side.offline_backups().iter().filter(|c| c.is_complete()).count() as u64,
            offline_alarms: side.alarm_records().filter(|it| it.is_open() && it.is_of_corruption()).cloned().collect(),
            servers: discovery::servers(),
            cut_loads: unfinished::cut(home.dir()),
            stuck_files: remote::stuck_files(home.dir()),
            refused_by: zoneward_actors::node::removal::refused_by(home.dir()),
            ..Self::default()
        }
    }
}

/// Unreadable catalogs are a problem of their target or copy. The next backup reports them too.
fn dead_data(zone: &Zone) -> Option<DeadData> {
    DeadData::of_home(zone, false).unwrap_or_else(|e| {
        tracing::debug!(error = %chain(&e), "the dead data cannot be measured");
        None
    })
}

fn older_servers(open: &Targets) -> BTreeSet<TargetId> {
    open.iter().filter(|(_, target)| target.connection().is_outdated()).map(|(id, _)| *id).collect()
}

/// The problem of a zone without a channel for notifications. `dir` is the state directory.
pub fn nobody_told(dir: &Path, state: &State) -> Option<HealthIssue> {
    let book = DeliveryFile::of_home(dir).read().ok()?;
    let keepers = keepers(state);
    let is_reported = book.live().any(|(_, channel)| keepers.iter().any(|id| channel.can_be_used_by(*id)));
    // Whoever collects metrics may have alerts of their own.
    let is_watched = state.tokens.values().any(|token| token.scopes.contains(&TokenScope::MetricsRead));
    (!is_reported)
        .then(|| HealthIssue::new(HealthIssueKind::NobodyTold {}, Subject::Zone).rated_if(is_watched, Severity::Info))
}
