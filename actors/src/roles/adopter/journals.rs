//! Looks after the journals of devices that are silent or gone: records them, has them folded, and deletes them then.
//!
//! One device does this, and asks the targets only when something has happened.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use zoneward_backup::journal::survey;
use zoneward_backup::journal::tidy::{is_settled, tidy};
use zoneward_consensus::command::Command;
use zoneward_consensus::journals::{Change, Journal, SILENT_MS};
use zoneward_consensus::model::{Standing, State};
use zoneward_sectors::ids::{CheckpointId, CopyId, NodeId, SourceId, TargetId};
use zoneward_zone::Authority;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::log::millis;

use super::SEARCH_EVERY;
use crate::node::Node;

/// A device counts as silent after so long without a link. A restart takes less.
const SILENCE_MIN: Duration = Duration::from_secs(10);
/// A search that failed, or whose fold could not begin, is made again after this time.
const AGAIN: Duration = Duration::from_secs(300);
/// A fold that did not help is made again after this time.
const FOLD_AGAIN: Duration = Duration::from_secs(24 * 3600);

/// All that makes a search worth its requests when it changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Occasion {
    /// The devices that do not look after their journals now.
    writers: BTreeSet<NodeId>,
    orphans: BTreeSet<SourceId>,
    /// The targets at hand, and whether each is being evacuated.
    targets: BTreeMap<TargetId, bool>,
    /// The heads that they show, while journals of those devices are still to be folded or deleted.
    heads: Vec<Option<u64>>,
}

/// The journals that wait, and the sources that a fold is to take from them.
type Work = (Vec<Journal>, BTreeSet<SourceId>);

#[derive(Debug, Default)]
pub(super) struct Memory {
    silent_since: BTreeMap<NodeId, Instant>,
    searched: Option<(Occasion, Instant)>,
    again: Option<Instant>,
    /// The last fold that was begun.
    folded: Option<(Work, Instant)>,
    /// The journals on servers at the last search, and when they were last listed.
    listing: BTreeSet<(TargetId, CopyId, u64)>,
    listed: Option<Instant>,
}

impl Memory {
    fn silent_ms(&self, id: NodeId) -> Option<u64> {
        self.silent_since.get(&id).map(Instant::elapsed).filter(|silence| *silence >= SILENCE_MIN).map(millis)
    }

    fn occasion(&self, state: &State) -> Occasion {
        let at_hand =
            state.targets_in_reach(&|id| self.silent_ms(id)).into_iter().filter_map(|id| state.targets.get(&id));
        let targets: BTreeMap<TargetId, bool> = at_hand.map(|target| (target.id, target.leaving)).collect();
        let is_moving = state.targets.values().any(|target| target.leaving);
        let orphans = state.orphans(&|id| self.silent_ms(id));
        let is_away = |id| self.silent_ms(id).is_some_and(|ms| ms >= SILENT_MS || is_moving);
        let tasks = state.newest().into_iter().flat_map(|c| &c.tasks);
        let bases = tasks.filter_map(|task| Some((task.base.as_ref()?.node, state.sources.get(&task.source)?)));
        let mut writers: BTreeSet<NodeId> =
            bases.filter(|(id, source)| is_away(*id) || !state.follows(*id, source)).map(|(id, _)| id).collect();
        let open = state.journals().map(|(_, journal)| journal).filter(|journal| {
            let is_orphan = state.waiting_in(journal).any(|source| orphans.contains(&source.id));
            is_orphan || !state.nodes.contains_key(&journal.node)
        });
        let open: BTreeSet<NodeId> = open.map(|journal| journal.node).collect();
        let mut heads = Vec::new();
        if !open.is_empty() && is_settled(state, &targets.keys().copied().collect()) {
            heads.extend(targets.keys().map(|id| Some(state.targets.get(id)?.pointer?.n)));
        }
        writers.extend(open);
        Occasion { writers, orphans, targets, heads }
    }

    fn is_new(&self, occasion: &Occasion) -> bool {
        let is_stale = |at: &Instant| !occasion.orphans.is_empty() && at.elapsed() >= FOLD_AGAIN;
        match self.again {
            Some(at) if self.searched.as_ref().is_some_and(|(last, _)| last == occasion) => at <= Instant::now(),
            _ => self.searched.as_ref().is_none_or(|(last, at)| last != occasion || is_stale(at)),
        }
    }
}

/// The leader does the work. If it has no data or is held back, the first device that is heard does.
fn is_responsible(node: &Node, state: &State) -> bool {
    let loads = node.last_heard();
    let is_free = |id: &NodeId| loads.get(id).is_none_or(|load| load.restraints(&state.policy.conditions).is_free());
    let works = |id: &NodeId| is_free(id) && state.nodes.get(id).is_some_and(|n| n.standing == Standing::Member);
    let is_heard = |id: &NodeId| *id == node.id() || node.cluster.endpoint().linked_at(*id).is_some();
    let first = || state.nodes.keys().copied().filter(works).find(is_heard);
    node.cluster.metrics().leader.filter(works).or_else(first) == Some(node.id())
}

/// The servers at hand. A disk is not woken to see whether an absent device has written on.
fn servers(state: &State, occasion: &Occasion) -> Vec<TargetId> {
    occasion.targets.keys().copied().filter(|id| state.targets.get(id).is_some_and(|t| !t.is_disk())).collect()
}

pub(super) fn due(node: &Node, state: &State, silent: &BTreeSet<NodeId>) -> Option<Occasion> {
    let mut memory = node.adopter.journals.lock();
    memory.silent_since.retain(|id, _| silent.contains(id));
    silent.iter().for_each(|id| _ = memory.silent_since.entry(*id).or_insert_with(Instant::now));
    if !state.knows_journals() || state.rewriting().is_some() || !is_responsible(node, state) {
        return None;
    }
    let occasion = memory.occasion(state);
    // A fold counts once a target shows it.
    let is_busy = !occasion.orphans.is_empty() && state.up_to_date().is_empty() && memory.searched.is_some();
    let may_write_on = occasion.writers.iter().any(|id| silent.contains(id)) && !servers(state, &occasion).is_empty();
    let is_due =
        memory.is_new(&occasion) || may_write_on && memory.listed.is_none_or(|at| at.elapsed() >= SEARCH_EVERY);
    (is_due && !is_busy && !occasion.writers.is_empty() && !occasion.targets.is_empty()).then_some(occasion)
}

pub(super) fn search(node: &Arc<Node>, occasion: Occasion) -> Result<(), ZoneError> {
    let is_new = {
        let mut memory = node.adopter.journals.lock();
        let is_new = memory.is_new(&occasion);
        memory.listed = Some(Instant::now());
        if is_new {
            memory.again = Some(Instant::now() + AGAIN);
            memory.searched = Some((occasion.clone(), Instant::now()));
        }
        is_new
    };
    let mut zone = node.zone(None)?;
    let listing = survey::listing(&zone, &servers(zone.state(), &occasion));
    if std::mem::replace(&mut node.adopter.journals.lock().listing, listing.clone()) == listing && !is_new {
        return Ok(());
    }
    if !occasion.heads.is_empty() {
        tidy(&zone, None, false);
    }
    survey::audit(&mut zone, &occasion.writers)?;
    let after = node.adopter.journals.lock().occasion(zone.state());
    let theirs = zone.state().waiting_journals().filter(|journal| after.writers.contains(&journal.node));
    let work: Work = (theirs.cloned().collect(), after.orphans.clone());
    let is_vain = |(last, at): &(Work, Instant)| *last == work && at.elapsed() < FOLD_AGAIN;
    let is_vain = node.adopter.journals.lock().folded.as_ref().is_some_and(is_vain);
    let sources = if is_vain { Vec::new() } else { Vec::from_iter(after.orphans.clone()) };
    let has_work = !sources.is_empty();
    if !sources.is_empty() && !zone.state().is_parallel() {
        node.offer(Command::SeparateBackups {})?;
    }
    let is_done = sources.is_empty()
        || node.offer(Command::Journals { change: Change::Fold { checkpoint: CheckpointId::random(), sources } })?;
    let mut memory = node.adopter.journals.lock();
    if has_work && is_done {
        memory.folded = Some((work, Instant::now()));
    }
    memory.again = (!is_done).then(|| Instant::now() + AGAIN);
    // The search itself may have changed the records, but not the heads that it has seen.
    let heads = if after.heads.is_empty() { Vec::new() } else { occasion.heads };
    memory.searched = Some((Occasion { heads, ..after }, Instant::now()));
    Ok(())
}
