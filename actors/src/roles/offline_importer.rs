//! Keeps a node backed up while it has no quorum, such as a laptop on a trip.
//!
//! Without a leader for five minutes, the node runs its schedules on a private copy of the state. Each such *offline
//! backup* leaves a record on the targets. With a quorum, this actor searches the targets for the records of all nodes,
//! and has the zone *adopt* them as checkpoints. It also takes over the `journals` of absent nodes.
//!
//! A search costs requests and wakes disks. So it follows only an event that may have brought records, and only servers
//! are searched periodically. Nothing is adopted while a fork is known.

mod journals;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use zoneward_backup::heads::offline_import::OfflineImport;
use zoneward_backup::work::checkpoint::{BackupRequest, backup};
use zoneward_backup::work::offline_backup::write_records;
use zoneward_model::planning::offline_backup::depart;
use zoneward_model::records::{CheckpointKind, CheckpointState, State};
use zoneward_restore::recover::pending_items::unrestored_sources;
use zoneward_sectors::ids::{CopyId, NodeId, SourceId, TargetId};
use zoneward_zone::Authority;
use zoneward_zone::errors::{CommandError, ZoneError};
use zoneward_zone::state::offline_state;
use zoneward_zone::util::clock::now_ms;

use super::scheduler::calendar;
use super::{ActorRole, is_full_member, without_lease};
use crate::claim::LocalStep;
use crate::node::RunningNode;
use crate::node::removal::refused_by;
use crate::node::running_steps::RunningStep;

pub(super) const ROLE: ActorRole = ActorRole {
    name: "adopter",
    width: 1,
    choose: |_, node, _| without_lease(due(node).is_some()),
    run: |node, _| step(node),
};

/// How often a server is searched for records while a node is unreachable. A disk is not woken for that.
const SEARCH_EVERY: Duration = Duration::from_secs(3600);
/// The shortest pause between two searches, for a node whose link flaps.
const SEARCH_PAUSE: Duration = Duration::from_secs(5);
/// Offline backups begin after this many rounds of reports without a leader: five minutes, longer than a NAS takes to
/// restart.
const TIMEOUT_ROUNDS: u32 = 10;

#[derive(Debug, Default)]
pub(crate) struct OfflineImporter {
    seen: Mutex<Seen>,
    /// The files that are not records, or that the zone refused. The lock is held for a whole search.
    passed: Mutex<BTreeSet<CopyId>>,
    journals: Mutex<journals::JournalMemory>,
}

#[derive(Debug, Default)]
struct Seen {
    /// When each available target was last searched. It is cleared by any event that may have brought records.
    searched: BTreeMap<TargetId, Instant>,
    last_search: Option<Instant>,
    silent: BTreeSet<NodeId>,
    /// Since when no leader is reachable.
    apart: Option<Instant>,
    /// When the schedules are checked next.
    next_look: Option<Instant>,
}

impl RunningNode {
    pub(crate) fn makes_offline_backup(&self) -> bool {
        self.parts.as_ref().is_some_and(|parts| parts.home.makes_offline_backup())
    }

    /// The other nodes that may make offline backups. One without a source can add its first one while it is offline.
    fn owners(&self, state: &State) -> Vec<NodeId> {
        let owns = |id: &NodeId| *id != self.id() && state.takes_records_of(*id);
        state.nodes.keys().copied().filter(owns).collect()
    }

    /// The owners of offline backups to which this node has no link.
    fn silent(&self, state: &State) -> BTreeSet<NodeId> {
        self.owners(state).into_iter().filter(|id| self.cluster.endpoint().linked_at(*id).is_none()).collect()
    }

    /// Searches all targets now if a node is unreachable, for a user who is about to need its backups. Returns the
    /// names of the targets that could not be searched, because they are unreachable. Fails with `NoLeader` if the zone
    /// has no quorum.
    pub fn adopt_now(self: &Arc<Self>) -> Result<Vec<String>, ZoneError> {
        let state = self.view();
        let cluster = &self.cluster;
        // After a sleep, links to nodes that are gone briefly still look open. So the owners are called too.
        let misses_an_owner =
            || !self.silent(&state).is_empty() || self.owners(&state).iter().any(|id| !self.answers(&[*id]));
        if !may_adopt(self, &state) || !misses_an_owner() {
            return Ok(Vec::new());
        }
        let has_majority = cluster.takes_part() || (!cluster.is_forked() && cluster.roll_call().is_ok());
        if !has_majority || self.catch_up().is_err() {
            return Err(CommandError::NoLeader.into());
        }
        let reached: Vec<TargetId> = self.reached().into_keys().collect();
        let away = state.usable_targets().filter(|t| !reached.contains(&t.id)).map(|t| t.name.clone()).collect();
        adopt(self, reached)?;
        Ok(away)
    }
}

fn may_adopt(node: &RunningNode, state: &State) -> bool {
    let is_member = node.parts.is_some() && state.takes_records_of(node.id());
    is_member && !node.hears_of_fork()
}

/// True if the state directory has offline backups that the zone may lack, and is not making one right now.
fn has_kept(node: &RunningNode) -> bool {
    let Some(parts) = &node.parts else { return false };
    offline_state::has_kept(&parts.home) && !node.makes_offline_backup()
}

impl Seen {
    /// A target is searched once after each event, and a server again each hour while a node is unreachable.
    fn needs_search(&self, state: &State, id: TargetId, now: Instant) -> bool {
        let Some(searched_at) = self.searched.get(&id) else { return state.nodes.len() > 1 };
        let is_server = state.targets.get(&id).is_some_and(|target| !target.is_disk());
        !self.silent.is_empty() && is_server && now - *searched_at >= SEARCH_EVERY
    }
}

enum Due {
    Schedules,
    Search(Vec<TargetId>),
    Journals(journals::SearchTrigger),
}

fn due(node: &RunningNode) -> Option<Due> {
    let state = node.view();
    let now = Instant::now();
    let silent = node.silent(&state);
    let reached = node.reached();
    let may_adopt = may_adopt(node, &state);
    let mut seen = node.importer.seen.lock();
    if !node.cluster.takes_part() {
        let apart_since = *seen.apart.get_or_insert(now);
        let has_waited = now - apart_since >= node.poll_every() * TIMEOUT_ROUNDS;
        let can_back_up = node.parts.is_some() && is_full_member(&state, node.id());
        let is_check_due = seen.next_look.is_none_or(|at| at <= now);
        if has_waited && can_back_up && is_check_due {
            return Some(Due::Schedules);
        }
        return None;
    }
    // An election is too short for an offline backup.
    let was_apart = seen.apart.take().is_some_and(|since| now - since > SEARCH_PAUSE);
    if was_apart || silent != seen.silent {
        seen.searched.clear();
    }
    seen.searched.retain(|id, _| reached.contains_key(id));
    seen.silent = silent;
    if !may_adopt {
        return None;
    }
    let has_kept = has_kept(node);
    let targets: Vec<TargetId> =
        reached.into_keys().filter(|id| has_kept || seen.needs_search(&state, *id, now)).collect();
    // Without any target, it is unknown which files of a kept backup exist.
    if !targets.is_empty() {
        if let Some(last_search) = seen.last_search
            && now - last_search < SEARCH_PAUSE
        {
            return None;
        }
        return Some(Due::Search(targets));
    }
    // A journal may build on an offline backup, so those come first.
    journals::due(node, &state, &seen.silent).map(Due::Journals)
}

fn step(node: &Arc<RunningNode>) -> Result<bool, ZoneError> {
    match due(node) {
        Some(Due::Schedules) => back_up(node),
        Some(Due::Search(targets)) => adopt(node, targets).map(|()| true),
        Some(Due::Journals(occasion)) => journals::search(node, occasion).map(|()| true),
        None => Ok(false),
    }
}

fn adopt(node: &Arc<RunningNode>, on: Vec<TargetId>) -> Result<(), ZoneError> {
    let Some(parts) = &node.parts else { return Ok(()) };
    let mut passed = node.importer.passed.lock();
    node.importer.seen.lock().last_search = Some(Instant::now());
    let state = node.confirmed_view()?;
    let targets = node.reached();
    let begun = Instant::now();
    // Without a majority this actor has other work.
    let say = &mut |command| node.propose_while(command, &|| node.cluster.takes_part());
    let mut adoption = OfflineImport::new(state, &parts.keys, &targets, say);
    adoption.of_home(&parts.home)?;
    adoption.of_records(&on, &mut passed)?;
    if let Some(e) = adoption.failure {
        for id in &on {
            node.doubt(*id);
        }
        return Err(e);
    }
    node.importer.seen.lock().searched.extend(on.into_iter().map(|id| (id, begun)));
    Ok(())
}

/// The sources of this node that a schedule asks for, or whose recovery points wait for a base. An interrupted offline
/// backup resumes with them, or is abandoned.
fn wanted(node: &RunningNode, private: &State) -> Vec<SourceId> {
    let me = node.id();
    let rolls_back = private.in_maintenance().next().is_some();
    let here = node.last_heard().into_iter().filter(|(id, _)| *id == me).collect();
    let due: BTreeSet<SourceId> =
        calendar::overdue(private, now_ms(), &here).into_iter().chain(node.baseless()).collect();
    if rolls_back {
        return Vec::new();
    }
    let is_own = |id: &SourceId| private.sources.get(id).is_some_and(|source| source.is_only_on(me));
    let unrestored = unrestored_sources(node.cluster.home(), private);
    due.difference(&unrestored).copied().filter(is_own).collect()
}

/// Makes an offline backup if one is due. After a try, the next one waits as long as the first did.
fn back_up(node: &Arc<RunningNode>) -> Result<bool, ZoneError> {
    let look_in = |rounds: u32| node.importer.seen.lock().next_look = Some(Instant::now() + node.poll_every() * rounds);
    look_in(1);
    node.look_for_work();
    let zone = node.zone(None)?;
    if zone.targets().is_empty() || node.makes_offline_backup() || !refused_by(zone.home.dir()).is_empty() {
        return Ok(false);
    }
    let private = offline_state::current(&zone.home, zone.state())?.unwrap_or_else(|| depart(zone.state(), node.id()));
    let sources = wanted(node, &private);
    let has_unpublished = private.offline_backups().iter().any(|c| c.state == CheckpointState::Stored);
    if sources.is_empty() && !has_unpublished {
        return Ok(false);
    }
    look_in(TIMEOUT_ROUNDS);
    let mut zone = zone.aside()?;
    let shown = node.board.show(RunningStep::new(0, "pack", Vec::new()));
    let kind = CheckpointKind::Incremental;
    let threads = node.threads_now();
    let request = BackupRequest { sources, kind, dry_run: false, allow_empty: false, allow_older_home: false, threads };
    let step = LocalStep { node, running: &shown.running };
    let made = || step.metered(|progress, _, tell| backup(&mut zone, &request, progress, tell));
    let refused = if request.sources.is_empty() {
        Vec::new()
    } else {
        node.until(&shown.running.stop, || node.is_restrained(), made)?.refused
    };
    write_records(&mut zone)?;
    match refused.into_iter().next() {
        Some(first_refusal) => Err(first_refusal),
        None => Ok(true),
    }
}
