//! Observes the simulation: each entry as each node applies it, and the reports of simulated workers and clients. All
//! invariants over the whole history are checked from here, one file each. The first broken one is kept.

use std::cell::RefCell;
use std::collections::BTreeMap;

use openraft::EntryPayload;
use tokio::time::Instant;
use zoneward_base::ids::NodeId;
use zoneward_model::commands::{Command, CommandEntry};
use zoneward_model::records::State;
use zoneward_model::records::system_data::SystemForm;
use zoneward_model::retention::erasure::ErasureStep;

use super::acknowledged::Acknowledged;
use super::copies::Copies;
use super::fencing::Fencing;
use super::levels::SafetyRatings;
use super::members::Members;
use super::reach::Reach;
use super::redundancy::{Redundancy, Verdict};
use super::segments::Segments;
use super::slots::Slots;
use super::sources::Sources;
use super::systems::Systems;
use super::{logs, states};
use crate::raft::{EntryResult, LogEntry};

/// An invariant that was broken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broken {
    /// Its name: `A1` … `A6`, `C1` … `C8`, `D3`, `D5` … `D8`, `L1` … `L6`, `S1`, `S2`, `T1`, `T2`, `X4` … `X9`.
    pub invariant: &'static str,
    pub what: String,
    /// Simulated milliseconds since the run began.
    pub at_ms: u64,
}

/// The first broken invariant of a run.
#[derive(Debug)]
pub struct Found {
    begun: Instant,
    first: Option<Broken>,
}

impl Found {
    pub fn broke(&mut self, invariant: &'static str, what: String) {
        let at_ms = self.begun.elapsed().as_millis() as u64;
        self.first.get_or_insert(Broken { invariant, what, at_ms });
    }

    /// Records a broken invariant, unless `so` is true.
    pub fn demand(&mut self, so: bool, invariant: &'static str, what: impl FnOnce() -> String) {
        if !so {
            self.broke(invariant, what());
        }
    }
}

/// An entry that is applied by the first of all nodes.
pub struct First<'a> {
    pub index: u64,
    /// The node that proposed it.
    pub by: NodeId,
    pub command: &'a Command,
    /// The state after the entry, and perhaps after some later ones.
    pub state: &'a State,
}

pub struct Eyes {
    pub found: Found,
    pub logs: logs::Logs,
    pub states: states::States,
    pub acknowledged: Acknowledged,
    pub segments: Segments,
    members: Members,
    fencing: Fencing,
    slots: Slots,
    sources: Sources,
    copies: Copies,
    pub reach: Reach,
    pub redundancy: Redundancy,
    pub systems: Systems,
    pub levels: SafetyRatings,
    replies: BTreeMap<u64, EntryResult>,
    /// Number of the next entry that no node has applied yet.
    next: Option<u64>,
    /// Number of successful commands by kind.
    pub done: BTreeMap<&'static str, u64>,
}

thread_local! {
    static EYES: RefCell<Option<Eyes>> = const { RefCell::new(None) };
}

/// Begins to observe, on this thread.
pub fn open() {
    let found = Found { begun: Instant::now(), first: None };
    let eyes = Eyes {
        found,
        logs: logs::Logs::default(),
        states: states::States::default(),
        acknowledged: Acknowledged::default(),
        segments: Segments::default(),
        members: Members::default(),
        fencing: Fencing::default(),
        slots: Slots::default(),
        sources: Sources::default(),
        copies: Copies,
        reach: Reach::default(),
        redundancy: Redundancy::default(),
        systems: Systems::default(),
        levels: SafetyRatings::default(),
        replies: BTreeMap::new(),
        next: None,
        done: BTreeMap::new(),
    };
    EYES.set(Some(eyes));
}

/// Stops observing.
pub fn close() {
    EYES.set(None);
}

/// Runs `see` on the observations, if there are any.
pub fn with<T>(see: impl FnOnce(&mut Eyes) -> T) -> Option<T> {
    EYES.with_borrow_mut(|eyes| eyes.as_mut().map(see))
}

/// The first invariant that was broken.
pub fn broken() -> Option<Broken> {
    with(|e| e.found.first.clone()).flatten()
}

/// Records a broken invariant.
pub fn broke(invariant: &'static str, what: String) {
    with(|e| e.found.broke(invariant, what));
}

/// Changes a target's files or head, and records it if that breaks D7.
pub fn change_target(change: impl FnOnce(&mut Redundancy) -> Verdict) {
    if let Some(Err(loss)) = with(|e| change(&mut e.redundancy)) {
        broke("D7", loss);
    }
}

/// Called when a node has applied entries. `state` is the state after the last one.
pub(crate) fn applied(node: Option<NodeId>, entries: &[LogEntry], replies: &[EntryResult], state: &State) {
    let Some(node) = node else { return };
    with(|eyes| {
        for (entry, reply) in entries.iter().zip(replies) {
            eyes.logs.applied(node, entry.log_id, &mut eyes.found);
            eyes.reply(node, entry.log_id.index, reply);
            let index = entry.log_id.index;
            if eyes.next.is_none_or(|next| next == index) {
                eyes.next = Some(index + 1);
                eyes.first(entry, reply, state);
            }
        }
        eyes.states.hashed(node, state, &mut eyes.found);
    });
}

/// Called when a node has taken over the state of a snapshot.
pub(crate) fn installed(node: Option<NodeId>, state: &State) {
    let Some(node) = node else { return };
    with(|eyes| eyes.states.whole(node, state, &mut eyes.found));
}

impl Eyes {
    /// C5: an entry has the same result on every node.
    fn reply(&mut self, node: NodeId, index: u64, reply: &EntryResult) {
        let first = self.replies.entry(index).or_insert_with(|| reply.clone());
        self.found.demand(first == reply, "C5", || format!("{node} answers otherwise at entry {index}: {reply:?}"));
    }

    fn first(&mut self, entry: &LogEntry, reply: &EntryResult, state: &State) {
        let found = &mut self.found;
        match &entry.payload {
            EntryPayload::Blank => {}
            EntryPayload::Membership(m) => self.members.changed(m, found),
            EntryPayload::Normal(e) => {
                self.levels.entry(entry.log_id.index, e, state, found);
                self.normal(entry.log_id.index, e, reply, state);
            }
        }
    }

    fn normal(&mut self, index: u64, entry: &CommandEntry, reply: &EntryResult, state: &State) {
        let Ok(command) = entry.command() else { return };
        let found = &mut self.found;
        self.acknowledged.entry(index, &command, found);
        if reply.refused.is_some() {
            return;
        }
        let first = First { index, by: entry.node, command: &command, state };
        self.levels.command(&first, found);
        self.copies.entry(&first, &self.segments, found);
        self.reach.entry(&first, found);
        self.redundancy.command(inner(&command).1, state);
        if let Command::Audited { results } = inner(&command).1 {
            // A simulated audit draws its result. The damage that it reports happens at this moment.
            for copy in results.iter().filter_map(|result| state.copies.get(&result.copy)) {
                if copy.is_damaged_or_lost() {
                    self.redundancy.damage_file(copy.target, copy.id);
                }
            }
        }
        self.members.entry(&first, found);
        self.sources.entry(&first, found);
        self.slots.entry(&first, found);
        self.fencing.entry(&first, found);
        *self.done.entry(kind(&command)).or_default() += 1;
    }
}

/// The command itself, and the lease that it counts under, if any.
pub fn inner(command: &Command) -> (Option<u64>, &Command) {
    match command {
        Command::Under { epoch, command } => (Some(*epoch), command),
        other => (None, other),
    }
}

pub fn kind(command: &Command) -> &'static str {
    match inner(command).1 {
        Command::Claim { .. } => "claims",
        Command::EndLease { .. } => "leases ended",
        Command::OpenSector { form: Some(SystemForm::Difference { .. }), .. } => "differences begun",
        Command::OpenSector { form: Some(SystemForm::Whole { .. }), .. } => "bases begun",
        Command::SealSector { .. } => "sectors sealed",
        Command::StoreCopy { .. } => "copies stored",
        Command::Staged { .. } => "sectors staged",
        Command::OpenCheckpoint { .. } => "checkpoints begun",
        Command::FinishCheckpoint { .. } => "checkpoints finished",
        Command::PublishedPointer { .. } => "heads published",
        Command::AbandonCopy { .. } => "leftovers removed",
        Command::Forget { .. } => "checkpoints forgotten",
        Command::ForgetVersions { .. } => "versions forgotten",
        Command::RememberVersions { .. } => "versions undeleted",
        Command::SetSourceRetention { .. } => "policies of sources set",
        Command::ConfirmRetention { .. } => "policies confirmed",
        Command::SeparateHistories {} => "histories separated",
        Command::RenameSource { .. } => "sources moved",
        Command::Erase { step: ErasureStep::Order { .. } } => "erasures ordered",
        Command::Erase { step: ErasureStep::Cancel { .. } } => "erasures cancelled",
        Command::Erase { step: ErasureStep::Verified { .. } } => "erasures verified",
        Command::Erase { step: ErasureStep::Found { .. } } => "erasures confirmed on a target",
        Command::OpenRewrite { .. } => "rewrites begun",
        Command::RemoveNode { .. } => "nodes removed",
        Command::StartNode { .. } => "node starts",
        Command::Redate { .. } => "times set back",
        Command::SeparateBackups {} => "switches to backups at once",
        Command::SetZone { .. } => "settings",
        _ => "others",
    }
}

/// The first invariant that was broken.
pub fn broken_of(eyes: &Eyes) -> Option<Broken> {
    eyes.found.first.clone()
}
