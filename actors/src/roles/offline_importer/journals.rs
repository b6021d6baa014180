//! A node normally turns its own journals of continuous changes into backups (*compaction*). This file does that for
//! nodes that are unreachable or gone, so that their last changes are not left in a journal forever.
//!
//! One node is responsible. It records the journals that it finds on the targets, has them compacted, and deletes them
//! once the backup is published. Listing targets costs requests and wakes disks. So it searches when the
//! [`SearchTrigger`] has changed, and otherwise only after long pauses.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use zoneward_backup::journal::survey;
use zoneward_backup::journal::tidy::{is_settled, tidy};
use zoneward_model::commands::Command;
use zoneward_model::records::State;
use zoneward_model::sources::journals::{JournalChange, JournalRecord, SILENT_MS};
use zoneward_sectors::ids::{CheckpointId, CopyId, NodeId, SourceId, TargetId};
use zoneward_zone::Authority;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::log::millis;

use super::SEARCH_EVERY;
use crate::node::RunningNode;
use crate::roles::is_full_member;

/// A node counts as unreachable after this long without a link. A restart takes less.
const SILENCE_MIN: Duration = Duration::from_secs(10);
/// A search that failed, or whose compaction could not begin, is retried after this time.
const AGAIN: Duration = Duration::from_secs(300);
/// A compaction that did not help is retried after this time.
const COMPACT_AGAIN: Duration = Duration::from_secs(24 * 3600);

/// The facts whose change calls for a new search.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SearchTrigger {
    /// The nodes that do not maintain their journals now.
    writers: BTreeSet<NodeId>,
    /// The sources whose journals another node has to compact.
    orphans: BTreeSet<SourceId>,
    /// The available targets, and whether each is being evacuated.
    targets: BTreeMap<TargetId, bool>,
    /// The numbers of their heads, while journals of those nodes are still to be compacted or deleted.
    heads: Vec<Option<u64>>,
}

/// The pending journals, and the sources to compact from them.
type CompactionWork = (Vec<JournalRecord>, BTreeSet<SourceId>);

#[derive(Debug, Default)]
pub(super) struct JournalMemory {
    silent_since: BTreeMap<NodeId, Instant>,
    searched: Option<(SearchTrigger, Instant)>,
    /// When a search that failed, or whose compaction could not begin, is retried.
    again: Option<Instant>,
    /// The last compaction that was begun.
    folded: Option<(CompactionWork, Instant)>,
    /// The journals on servers at the last search, and when they were last listed.
    listing: BTreeSet<(TargetId, CopyId, u64)>,
    listed: Option<Instant>,
}

impl JournalMemory {
    fn silent_ms(&self, id: NodeId) -> Option<u64> {
        self.silent_since.get(&id).map(Instant::elapsed).filter(|silence| *silence >= SILENCE_MIN).map(millis)
    }

    fn occasion(&self, state: &State) -> SearchTrigger {
        let available =
            state.targets_in_reach(&|id| self.silent_ms(id)).into_iter().filter_map(|id| state.targets.get(&id));
        let targets: BTreeMap<TargetId, bool> = available.map(|target| (target.id, target.leaving)).collect();
        let is_moving = state.targets.values().any(|target| target.leaving);
        let orphans = state.orphans(&|id| self.silent_ms(id));
        let is_away = |id| self.silent_ms(id).is_some_and(|ms| ms >= SILENT_MS || is_moving);
        let mut writers = BTreeSet::new();
        for task in state.newest().into_iter().flat_map(|checkpoint| &checkpoint.tasks) {
            let Some(base) = &task.base else { continue };
            let Some(source) = state.sources.get(&task.source) else { continue };
            if is_away(base.node) || !state.follows(base.node, source) {
                writers.insert(base.node);
            }
        }
        // The nodes whose journals are still to be compacted or deleted.
        let mut open = BTreeSet::new();
        for (_, journal) in state.journals() {
            let has_orphan = state.waiting_in(journal).any(|source| orphans.contains(&source.id));
            let is_writer_removed = !state.nodes.contains_key(&journal.node);
            if has_orphan || is_writer_removed {
                open.insert(journal.node);
            }
        }
        let mut heads = Vec::new();
        if !open.is_empty() && is_settled(state, &targets.keys().copied().collect()) {
            heads.extend(targets.keys().map(|id| Some(state.targets.get(id)?.pointer?.n)));
        }
        writers.extend(open);
        SearchTrigger { writers, orphans, targets, heads }
    }

    /// True if this occasion has not been searched for yet, or if its search is to be repeated.
    fn is_new(&self, occasion: &SearchTrigger) -> bool {
        let Some((last, searched_at)) = &self.searched else { return true };
        if last != occasion {
            return true;
        }
        match self.again {
            Some(retry_at) => retry_at <= Instant::now(),
            None => !occasion.orphans.is_empty() && searched_at.elapsed() >= COMPACT_AGAIN,
        }
    }
}

/// The leader does the work. If it is no full member or is deferred, the first suitable node with a link does.
fn is_responsible(node: &RunningNode, state: &State) -> bool {
    let loads = node.last_heard();
    let is_free = |id: &NodeId| loads.get(id).is_none_or(|load| load.restraints(&state.policy.conditions).is_free());
    let is_suitable = |id: &NodeId| is_free(id) && is_full_member(state, *id);
    let is_linked = |id: &NodeId| *id == node.id() || node.cluster.endpoint().linked_at(*id).is_some();
    let responsible = match node.cluster.metrics().leader {
        Some(leader) if is_suitable(&leader) => Some(leader),
        _ => state.nodes.keys().copied().find(|id| is_suitable(id) && is_linked(id)),
    };
    responsible == Some(node.id())
}

/// The available servers. A disk is not woken to see whether an absent node has written more.
fn servers(state: &State, occasion: &SearchTrigger) -> Vec<TargetId> {
    occasion.targets.keys().copied().filter(|id| state.targets.get(id).is_some_and(|t| !t.is_disk())).collect()
}

pub(super) fn due(node: &RunningNode, state: &State, silent: &BTreeSet<NodeId>) -> Option<SearchTrigger> {
    let mut memory = node.importer.journals.lock();
    memory.silent_since.retain(|id, _| silent.contains(id));
    for id in silent {
        memory.silent_since.entry(*id).or_insert_with(Instant::now);
    }
    if state.rewriting().is_some() || !is_responsible(node, state) {
        return None;
    }
    let occasion = memory.occasion(state);
    if occasion.writers.is_empty() || occasion.targets.is_empty() {
        return None;
    }
    // A compaction counts once a target shows it.
    let awaits_head = !occasion.orphans.is_empty() && state.up_to_date().is_empty() && memory.searched.is_some();
    if awaits_head {
        return None;
    }
    // A node that is unreachable from here may still reach a server, and append to its journal there.
    let may_write_on = occasion.writers.iter().any(|id| silent.contains(id)) && !servers(state, &occasion).is_empty();
    let is_listing_old = memory.listed.is_none_or(|at| at.elapsed() >= SEARCH_EVERY);
    if memory.is_new(&occasion) || (may_write_on && is_listing_old) { Some(occasion) } else { None }
}

pub(super) fn search(node: &Arc<RunningNode>, occasion: SearchTrigger) -> Result<(), ZoneError> {
    let is_new = {
        let mut memory = node.importer.journals.lock();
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
    let last_listing = std::mem::replace(&mut node.importer.journals.lock().listing, listing.clone());
    if last_listing == listing && !is_new {
        return Ok(());
    }
    if !occasion.heads.is_empty() {
        tidy(&zone, None, false);
    }
    survey::audit(&mut zone, &occasion.writers)?;
    let after = node.importer.journals.lock().occasion(zone.state());
    let theirs = zone.state().waiting_journals().filter(|journal| after.writers.contains(&journal.node));
    let work: CompactionWork = (theirs.cloned().collect(), after.orphans.clone());
    let is_vain = |(last, at): &(CompactionWork, Instant)| *last == work && at.elapsed() < COMPACT_AGAIN;
    let is_vain = node.importer.journals.lock().folded.as_ref().is_some_and(is_vain);
    let sources = if is_vain { Vec::new() } else { Vec::from_iter(after.orphans.clone()) };
    let has_work = !sources.is_empty();
    let mut is_done = true;
    if has_work {
        if let Some(command) = zone.state().separation() {
            node.offer(command)?;
        }
        let change = JournalChange::Fold { checkpoint: CheckpointId::random(), sources };
        is_done = node.offer(Command::Journals { change })?;
    }
    let mut memory = node.importer.journals.lock();
    if has_work && is_done {
        memory.folded = Some((work, Instant::now()));
    }
    memory.again = if is_done { None } else { Some(Instant::now() + AGAIN) };
    // The search itself may have changed the records, but not the heads that it has seen.
    let heads = if after.heads.is_empty() { Vec::new() } else { occasion.heads };
    memory.searched = Some((SearchTrigger { heads, ..after }, Instant::now()));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_is_repeated_only_for_another_occasion_or_a_due_retry() {
        let now = Instant::now();
        let same = SearchTrigger::default();
        let other = SearchTrigger { writers: [NodeId([1; 16])].into(), ..SearchTrigger::default() };
        assert!(JournalMemory::default().is_new(&same));
        for (again, is_retried) in [(None, false), (Some(now), true), (Some(now + COMPACT_AGAIN), false)] {
            let memory = JournalMemory { searched: Some((same.clone(), now)), again, ..JournalMemory::default() };
            assert_eq!(memory.is_new(&same), is_retried);
            assert!(memory.is_new(&other));
        }
    }
}
