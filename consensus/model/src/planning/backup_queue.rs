//! A backup request may name the sources of several nodes, and some of them may be off. One absent laptop must not keep
//! the whole checkpoint open, and its source must not be forgotten either.
//!
//! So a checkpoint *defers* the sources that no node can read now, by refusing them with `AWAY`. These refusals are the
//! only queue. A source that was deferred and not read since is begun as soon as a node can read it, whichever node
//! leads by then. Releases up to 0.5.0 also deferred sources with `NEXT`, if their node was on.

use std::collections::{BTreeMap, BTreeSet};

use zoneward_base::ids::{CheckpointId, NodeId, SourceId};
use zoneward_base::message::Text;

use crate::commands::Command;
use crate::planning::parallel;
use crate::planning::work::Work;
use crate::planted::{Bug, planted};
use crate::records::indexes::DeferredSources;
use crate::records::table::RecordTable;
use crate::records::{
    Checkpoint, CheckpointKind, CheckpointState, Lease, MemberState, RefusedSource, SectorState, Source, State, Task,
    TaskState,
};

/// A node counts as off after this much silence, ms.
pub const OFF_MS: u64 = crate::health::safety_rating::SILENT_MS;
/// A node counts as off after this much silence, ms, if it has already stored something for the checkpoint. Without the
/// node, that work would be lost.
pub const OFF_AT_WORK_MS: u64 = 20_000;
/// The same if it is still writing its first sector. With more than [`OFF_MS`], one missed answer is not enough.
const OFF_WRITING_MS: u64 = OFF_MS + 1_000;

/// Whether a node can back up sources now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeReadiness {
    Able,
    Off,
    NoTarget,
    /// The node cannot be queried from here.
    Unasked,
}

/// Returns each node's fitness, as the asking node sees it.
pub type FitnessLookup<'a> = &'a dyn Fn(NodeId) -> NodeReadiness;

impl State {
    /// True if a node reports no target that it can use.
    pub fn reaches_none(&self, node: NodeId) -> bool {
        !self.usable_targets().any(|t| t.reached_by.contains(&node))
    }
}

/// Why no node can read a source now. Of several nodes' reasons, the first in this order is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WaitReason {
    Off,
    NoTarget,
    Unasked,
    Draining,
    Standby,
    Faulty,
    /// No node of the zone can read it, because the one that did has left.
    Nobody,
    /// The node is still making a backup that began earlier.
    Busy,
    RollingBack,
}

impl WaitReason {
    /// A machine-readable name.
    pub fn word(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::NoTarget => "no_target",
            Self::Unasked => "unasked",
            Self::Draining => "draining",
            Self::Standby => "standby",
            Self::Faulty => "faulty",
            Self::Nobody => "nobody",
            Self::Busy => "busy",
            Self::RollingBack => "rollback",
        }
    }

    /// The reason as text, for the node with this name.
    pub fn text(self, device: &str) -> Text {
        match self {
            Self::Off => t!("{device} is offline"),
            Self::NoTarget => t!("{device} cannot reach any target"),
            Self::Unasked => t!("{device} was not asked"),
            Self::Draining => t!("{device} is not accepting new work"),
            Self::Standby => t!("{device} is on standby"),
            Self::Faulty => t!("{device} is marked as faulty"),
            Self::Nobody => t!("no node in the zone reads it any more"),
            Self::Busy => t!("{device} is still running an earlier backup"),
            Self::RollingBack => t!("{device} is being rolled back"),
        }
    }
}

/// The node that a source waits for, and why. `None` if a node can read the source now.
pub fn hindrance(state: &State, source: &Source, seen: FitnessLookup<'_>) -> Option<(Option<NodeId>, WaitReason)> {
    let mut awaited = None;
    let mut reason = WaitReason::Nobody;
    for node in state.nodes.values().filter(|node| state.can_read(node.id, source)) {
        let how = match (node.standing, seen(node.id)) {
            (MemberState::Member, NodeReadiness::Able) => return None,
            (MemberState::Member, NodeReadiness::Off) => WaitReason::Off,
            (MemberState::Member, NodeReadiness::NoTarget) => WaitReason::NoTarget,
            (MemberState::Member, NodeReadiness::Unasked) => WaitReason::Unasked,
            (MemberState::Draining, _) => WaitReason::Draining,
            (MemberState::Standby, _) => WaitReason::Standby,
            (MemberState::Faulty, _) => WaitReason::Faulty,
            (MemberState::Witness, _) => continue,
        };
        if how < reason {
            awaited = Some(node.id);
            reason = how;
        }
    }
    Some((awaited, reason))
}

/// A refusal that names the node for which a source waits.
pub(crate) fn away(state: &State, source: SourceId, seen: FitnessLookup<'_>) -> RefusedSource {
    let found = state.sources.get(&source).and_then(|s| hindrance(state, s, seen));
    let (node, how) = found.unwrap_or((None, WaitReason::Nobody));
    let name = node.and_then(|id| state.nodes.get(&id)).map_or("", |n| n.name.as_str());
    RefusedSource { source, code: RefusedSource::AWAY, why: how.text(name) }
}

/// How to begin a checkpoint whose sources belong to several nodes.
#[derive(Debug, PartialEq, Eq)]
pub struct CheckpointOpening {
    pub sources: Vec<SourceId>,
    /// The sources to refuse as soon as the checkpoint is open.
    pub put_off: Vec<RefusedSource>,
    /// True if no source is left to read. The checkpoint then only remembers the request, and is abandoned.
    pub idle: bool,
}

impl CheckpointOpening {
    /// The command that opens the checkpoint.
    pub fn open(&self, checkpoint: CheckpointId, checkpoint_kind: CheckpointKind, allow_empty: bool) -> Command {
        Command::OpenCheckpoint { checkpoint, checkpoint_kind, sources: self.sources.clone(), allow_empty }
    }

    /// The commands to send after opening the checkpoint. It is no error if the zone refuses one: a node that was
    /// thought to be offline took the source.
    pub fn commands(self, checkpoint: CheckpointId) -> Vec<Command> {
        let refuse = |refused| Command::RefuseTask { checkpoint, refused };
        let mut out: Vec<Command> = self.put_off.into_iter().map(refuse).collect();
        if self.idle {
            out.push(Command::AbandonCheckpoint { checkpoint });
        }
        out
    }
}

/// True if other nodes may begin this source. The node that asked goes first, so that it can defer the rest before
/// another node takes it.
pub fn is_turn(state: &State, checkpoint: &Checkpoint, source: &Source) -> bool {
    let caller = checkpoint.node;
    if !state.takes_work(caller) || state.can_read(caller, source) {
        return true;
    }
    let mut open_sources = open(checkpoint).filter_map(|task| state.sources.get(&task.source));
    !open_sources.any(|other| state.can_read(caller, other))
}

/// The tasks whose sources a checkpoint still has to read.
fn open(checkpoint: &Checkpoint) -> impl Iterator<Item = &Task> {
    let reads_sources = checkpoint.state == CheckpointState::Running && checkpoint.rewrite.is_none();
    let tasks: &[Task] = if reads_sources { checkpoint.tasks.as_slice() } else { &[] };
    tasks.iter().filter(|task| task.state == TaskState::Running)
}

/// Milliseconds of silence after which a running checkpoint no longer waits for a node.
pub fn timeout_ms(state: &State, checkpoint: &Checkpoint) -> u64 {
    let has_stored = state.sectors.of(checkpoint.id).any(|sector| sector.is_sealed());
    if has_stored {
        return OFF_AT_WORK_MS;
    }
    let is_writing = state.leases.values().any(|lease| lease.packs(checkpoint.id) && outlasts_silence(state, lease));
    if is_writing { OFF_WRITING_MS } else { OFF_MS }
}

/// True if a silent holder keeps this lease: its end would cost an open sector, and no other node could do the work.
pub fn outlasts_silence(state: &State, lease: &Lease) -> bool {
    let only_holder_can_do = |work: &Work| {
        let Work::Pack { checkpoint, source } = work else { return false };
        let Some(checkpoint) = state.checkpoints.get(checkpoint) else { return false };
        let Some(source) = state.sources.get(source) else { return false };
        open(checkpoint).next().is_some() && state.readers(source).eq([lease.node])
    };
    if !lease.work.iter().all(only_holder_can_do) {
        return false;
    }
    state.sectors.unsettled().any(|sector| sector.lease == Some(lease.epoch) && sector.state == SectorState::Open)
}

/// The commands that end a running checkpoint's wait, if only nodes that cannot work are left to continue it. There are
/// none if its wait blocks nothing.
pub fn let_go(state: &State, checkpoint: &Checkpoint, seen: FitnessLookup<'_>) -> Vec<Command> {
    if parallel::may_stay_open(state, checkpoint) && !planted(Bug::SleeperGivenUp) {
        Vec::new()
    } else {
        without_absent(state, checkpoint, seen)
    }
}

/// True if only nodes that cannot work are left to continue a running checkpoint.
pub fn is_stalled(state: &State, checkpoint: &Checkpoint, seen: FitnessLookup<'_>) -> bool {
    !without_absent(state, checkpoint, seen).is_empty()
}

/// The commands that end the leases of sleeping nodes, and refuse the sources whose turn it is. There are none while a
/// node works on the checkpoint, or could begin to.
fn without_absent(state: &State, checkpoint: &Checkpoint, seen: FitnessLookup<'_>) -> Vec<Command> {
    let mut due: Vec<&Task> = Vec::new();
    for task in open(checkpoint) {
        // Any node may take a source that was removed, and then refuses it.
        let Some(source) = state.sources.get(&task.source) else { return Vec::new() };
        if !is_turn(state, checkpoint, source) {
            continue;
        }
        // A node that could not read the source leaves it to the others.
        let seen_for_task =
            |node: NodeId| if task.passed.contains_key(&node) { NodeReadiness::Off } else { seen(node) };
        if hindrance(state, source, &seen_for_task).is_none() {
            return Vec::new();
        }
        due.push(task);
    }
    let is_asleep = |lease: &Lease| seen(lease.node) == NodeReadiness::Off && outlasts_silence(state, lease);
    let is_being_packed = |task: &Task| match pack_lease(state, checkpoint, task) {
        Some(lease) => !is_asleep(lease),
        None => false,
    };
    if due.is_empty() || open(checkpoint).any(is_being_packed) {
        return Vec::new();
    }
    let mut commands = Vec::new();
    for lease in state.leases.values() {
        if lease.packs(checkpoint.id) && is_asleep(lease) {
            commands.push(Command::EndLease { epoch: lease.epoch });
        }
    }
    commands.extend(give_up(state, checkpoint, &due, seen));
    commands
}

fn pack_lease<'a>(state: &'a State, checkpoint: &Checkpoint, task: &Task) -> Option<&'a Lease> {
    state.lease_of(&Work::Pack { checkpoint: checkpoint.id, source: task.source })
}

/// Like [`let_go`], for sources that no node in the zone may read any more. Nobody waits for those.
pub fn forsaken(state: &State, checkpoint: &Checkpoint) -> Vec<Command> {
    let is_forsaken = |task: &&Task| {
        let Some(source) = state.sources.get(&task.source) else { return false };
        state.readers(source).next().is_none() && pack_lease(state, checkpoint, task).is_none()
    };
    let tasks: Vec<&Task> = open(checkpoint).filter(is_forsaken).collect();
    if tasks.is_empty() { Vec::new() } else { give_up(state, checkpoint, &tasks, &|_| NodeReadiness::Able) }
}

/// Like [`let_go`], for all sources that this node cannot read, if it works on the checkpoint alone.
pub fn let_go_of_others(state: &State, checkpoint: &Checkpoint, me: NodeId, seen: FitnessLookup<'_>) -> Vec<Command> {
    let is_of_another = |task: &&Task| {
        let Some(source) = state.sources.get(&task.source) else { return false };
        !state.can_read(me, source)
    };
    let tasks: Vec<&Task> = open(checkpoint).filter(is_of_another).collect();
    if tasks.is_empty() { Vec::new() } else { give_up(state, checkpoint, &tasks, seen) }
}

/// Refuses these tasks. Also abandons the checkpoint if it would then hold the same as the one before, and report
/// nothing.
fn give_up(state: &State, checkpoint: &Checkpoint, tasks: &[&Task], seen: FitnessLookup<'_>) -> Vec<Command> {
    let mut commands = Vec::new();
    for task in tasks {
        commands.push(Command::RefuseTask { checkpoint: checkpoint.id, refused: away(state, task.source, seen) });
    }
    let has_read_a_source = checkpoint.tasks.iter().any(|task| task.state == TaskState::Done);
    let reports_a_failure = checkpoint.refused.iter().any(|refusal| !refusal.was_away());
    let is_nothing_left = open(checkpoint).count() == tasks.len();
    if is_nothing_left && !has_read_a_source && !reports_a_failure {
        commands.push(Command::AbandonCheckpoint { checkpoint: checkpoint.id });
    }
    commands
}

/// Sources that were requested, deferred, and not read since, each with the deferring checkpoint.
pub fn put_off(state: &State) -> BTreeMap<SourceId, (&Checkpoint, u16)> {
    let present = state.known_deferred().into_iter().filter(|(source, _)| state.sources.contains_key(source));
    present.filter_map(|(source, (id, code))| Some((source, (state.checkpoints.get(&id)?, code)))).collect()
}

/// Like [`put_off`], with removed sources. It reads all checkpoints.
pub(crate) fn find_deferred(checkpoints: &RecordTable<CheckpointId, Checkpoint>) -> DeferredSources {
    let refusals = checkpoints.values().flat_map(|c| &c.refused);
    let sources: BTreeSet<SourceId> = refusals.filter(|r| r.was_away()).map(|r| r.source).collect();
    if sources.is_empty() {
        return DeferredSources::new();
    }
    let mut all: Vec<&Checkpoint> = checkpoints.values().collect();
    all.sort_by_cached_key(|c| std::cmp::Reverse(c.seq));
    sources.into_iter().filter_map(|id| Some((id, deferred_by(&all, id)?))).collect()
}

/// The checkpoint that deferred a source, and the code of its refusal, if the source was not read since.
fn deferred_by(newest_first: &[&Checkpoint], source: SourceId) -> Option<(CheckpointId, u16)> {
    // When the source was last read, according to checkpoints that took it over. The one that read it may have been
    // forgotten.
    let mut read_ms = 0;
    for checkpoint in newest_first {
        let is_synthetic = checkpoint.rewrite.is_some();
        if !is_synthetic && let Some(refusal) = checkpoint.refused.iter().find(|r| r.source == source) {
            let is_still_due = refusal.was_away() && read_ms <= checkpoint.started_ms;
            return if is_still_due { Some((checkpoint.id, refusal.code)) } else { None };
        }
        match checkpoint.task(source) {
            Some(task) if task.state == TaskState::Carried || is_synthetic => read_ms = task.as_of_ms.max(read_ms),
            // Also if it was abandoned: somebody stopped it, and does not want it to begin again.
            Some(_) => return None,
            None => {}
        }
    }
    None
}

/// A checkpoint to begin for sources that were deferred.
#[derive(Debug, PartialEq, Eq)]
pub struct FollowUpCheckpoint {
    pub sources: Vec<SourceId>,
    pub kind: CheckpointKind,
    pub allow_empty: bool,
}

/// The checkpoint that can begin next: the sources of the node that has waited longest and can work. With `returned`,
/// also sources that were deferred because their node was offline.
pub fn following(state: &State, seen: FitnessLookup<'_>, returned: bool) -> Option<FollowUpCheckpoint> {
    let mut waiting = put_off(state);
    waiting.retain(|_, (_, code)| returned || *code == RefusedSource::NEXT);
    waiting.retain(|id, _| state.obstacle(*id).is_none());

    let mut ready = Vec::new();
    for (id, (checkpoint, _)) in &waiting {
        if let Some(source) = state.sources.get(id)
            && let Some(reader) = state.readers(source).find(|node| seen(*node) == NodeReadiness::Able)
        {
            ready.push((checkpoint.seq, reader, checkpoint.kind));
        }
    }
    let (_, device, kind) = ready.into_iter().min_by_key(|(seq, ..)| *seq)?;

    let of_kind = waiting.iter().filter(|(_, (c, _))| c.kind == kind).filter_map(|(id, _)| state.sources.get(id));
    let readable = of_kind.filter(|source| state.can_read(device, source));
    let sources = parallel::groups(state, readable, device).into_iter().next()?;
    // Consent to an empty source does not outlast its node's absence: now its disk may just not be mounted.
    let may_be_empty = |id: &SourceId| {
        let Some((checkpoint, code)) = waiting.get(id) else { return false };
        *code == RefusedSource::NEXT && checkpoint.allow_empty
    };
    let allow_empty = sources.iter().all(may_be_empty);
    Some(FollowUpCheckpoint { sources, kind, allow_empty })
}

#[cfg(test)]
pub(crate) mod tests;
