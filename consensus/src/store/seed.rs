//! A store made from a state of a backup: the zone of one new node.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use openraft::{CommittedLeaderId, EntryPayload};
use redb::Durability;
use zoneward_base::ids::{NodeId, SourceId};

use super::{Store, StoreError, rows};
use crate::apply::{StateRow, apply};
use crate::command::Command;
use crate::model::{Head, Source, State};
use crate::raft_types::{LogEntry, LogId, Membership, Peer, Vote};

/// The state as a new node takes it over when all earlier nodes are lost. Nobody holds work, invites, tokens or mirrors. `head`
/// replaces the state's own head, if given. The records of the targets' heads are out of date, and are
/// cleared: the caller sets those that it has read.
///
/// The new node reads the sources of the device that it `replaces`. Without one, it reads all sources that it can
/// without mixing the files of two devices.
pub fn taken_over(mut state: State, node: NodeId, replaces: Option<NodeId>, head: Option<Head>) -> State {
    give_up_running(&mut state, node);
    let waiting = leave_with_their_devices(&mut state, replaces);
    state.nodes.clear();
    state.leases.clear();
    state.invites.clear();
    state.tokens.clear();
    state.head = head.or(state.head);
    for s in state.sources.values_mut().chain(state.former.values_mut()) {
        s.grounds.clear();
        *s.mirrors = Default::default();
        if !s.nodes.is_empty() && !waiting.contains(&s.id) {
            s.nodes = vec![node];
        }
    }
    for t in state.targets.values_mut() {
        t.reached_by.clear();
        t.pointer = None;
        t.shown = None;
    }
    for s in state.sectors.select_mut(|s| !s.staged.is_empty() || s.lease.is_some()) {
        s.staged.clear();
        s.lease = None;
    }
    for copy in state.copies.select_mut(|c| c.lease.is_some()) {
        copy.lease = None;
    }
    // Whoever found the old nodes may know the zone's secret.
    if let Some(zone) = &mut state.zone {
        zone.secret_stale = true;
        zone.secret_next = None;
    }
    for mapped in state.policy.names.values_mut() {
        mapped.nodes.clear();
    }
    state.policy.maintenance.clear();
    if let Some(store) = &mut state.policy.store {
        store.drop_engines(|_, _| true);
    }
    state
}

/// Gives up the checkpoints that ran beside the newest one. Nobody knows what became of their sectors since. The files
/// stay until the new node has published a backup, because the old zone may still be alive.
fn give_up_running(state: &mut State, node: NodeId) {
    if !state.is_parallel() {
        return;
    }
    let running: Vec<_> = state.running_all().iter().map(|c| c.id).collect();
    let revision = state.revision;
    let next = state.next_seq.saturating_add(1);
    for checkpoint in running {
        let (_, rows) = apply(state, revision, 0, node, &Command::AbandonCheckpoint { checkpoint });
        for copy in state.copies.select_mut(|c| rows.contains(&StateRow::Copy(c.id))) {
            copy.unneeded = Some(next);
        }
    }
}

/// Finds the sources that the new node does not take, and records the names of their devices.
fn leave_with_their_devices(state: &mut State, replaces: Option<NodeId>) -> BTreeSet<SourceId> {
    let waits = |s: &&Source| match replaces {
        Some(old) => !s.is_on(old),
        None if state.sources.contains_key(&s.id) => state.sources.values().any(|other| s.clashes(other)),
        None => state.sources_ever().any(|other| s.clashes(other)),
    };
    let waiting: Vec<&Source> = state.sources_ever().filter(waits).collect();
    let devices = waiting.iter().flat_map(|s| &s.nodes);
    let names = devices.filter_map(|id| Some((*id, state.device_name(*id)?.to_owned()))).collect();
    let waiting: BTreeSet<SourceId> = waiting.iter().map(|s| s.id).collect();
    if let Some(zone) = &mut state.zone {
        zone.former_nodes = names;
        if !waiting.is_empty() {
            zone.separate = true;
        }
    }
    waiting
}

impl Store {
    /// Creates a store with `state` that belongs to `node` alone. New entries come after all that are in the state. A
    /// file that exists already is an error. Durable when this returns.
    pub fn seed(path: &Path, state: State, node: NodeId) -> Result<Self, StoreError> {
        Self::create(path)?.seeded(state, node, BTreeMap::new())
    }

    /// Like [`Self::seed`], in a new store, and with these members. Only `node` has a vote.
    pub fn seeded(self, state: State, node: NodeId, mut members: BTreeMap<NodeId, Peer>) -> Result<Self, StoreError> {
        let mut store = self;
        // The state was changed without commands, so no difference may build on its system data.
        let mut state = State { changes: Default::default(), ..state };
        if let Some(zone) = &mut state.zone {
            zone.awaits_upgrade = false;
        }
        let at = |index| LogId::new(CommittedLeaderId::new(1, node), index);
        members.entry(node).or_default();
        let alone = openraft::Membership::new(vec![BTreeSet::from([node])], members);
        let id = at(state.revision + 1);
        let first = LogEntry { log_id: id, payload: EntryPayload::Membership(alone.clone()) };
        store.ledger.write(Durability::Immediate, |batch| {
            batch.put_records(&state, rows::all(&state))?;
            // The entries in the state belong to another log. This log begins after them.
            batch.head.purged = Some(at(state.revision));
            batch.head.last = Some(at(state.revision));
            batch.append([&first])?;
            let head = &mut batch.head;
            head.node = Some(node);
            head.vote = Some(Vote::new_committed(1, node));
            head.committed = Some(id);
            head.applied = Some(id);
            head.membership = Membership::new(Some(id), alone);
            Ok(())
        })?;
        store.state = State { revision: id.index, ..state }.into();
        Ok(store)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Command;
    use crate::samples as s;

    #[test]
    fn a_seeded_store_continues_after_the_state_and_opens_again_unchanged() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("zone.redb");
        let node = NodeId([9; 16]);
        let before = s::state();
        let state = taken_over(before.clone(), node, None, None);
        assert!(state.nodes.is_empty() && state.tokens.is_empty());
        let mut store = Store::seed(&path, state.clone(), node).unwrap();
        assert_eq!(store.state().revision, before.revision + 1);
        let add = Command::AddNode { node, name: "new".into(), public_key: "bmV3".into(), certificate: "Y2Vy".into() };
        store.propose(before.last_time_ms + 1, node, add).unwrap();
        assert_eq!(store.state().revision, before.revision + 2);
        let expected = store.state().clone();
        drop(store);
        let again = Store::open(&path).unwrap();
        assert_eq!(*again.state(), expected);
        assert_eq!(again.state().copies.len(), before.copies.len());
        assert_eq!((again.node(), again.state().next_seq), (Some(node), before.next_seq));
        assert!(again.membership().voter_ids().eq([node]));
        drop(again);
        assert!(Store::seed(&path, state, node).is_err(), "a store is never written over");
    }

    #[test]
    fn the_new_node_reads_the_sources_of_lost_ones() {
        let node = NodeId([9; 16]);
        let mut before = s::state();
        before.sources.get_mut(&s::source(1)).unwrap().nodes = vec![s::node()];
        let after = taken_over(before, node, None, None);
        assert_eq!(after.sources[&s::source(1)].nodes, [node]);
        assert!(after.sources[&s::source(2)].nodes.is_empty(), "what all can read stays so");
        assert!(after.sources.values().all(|s| s.grounds.is_empty()));
    }
}
