//! A store made from a state of a backup: the zone of one new node.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use openraft::{CommittedLeaderId, EntryPayload};
use redb::Durability;
use zoneward_base::ids::NodeId;
use zoneward_model::records::State;

use super::{Store, StoreError, rows};
use crate::raft_types::{LogEntry, LogId, Membership, Peer, Vote};

impl Store {
    /// Creates a store with `state` that belongs to `node` alone. New entries come after all that are in the state. A
    /// file that exists already is an error. Durable when this returns.
    pub fn seed(path: &Path, state: State, node: NodeId) -> Result<Self, StoreError> {
        Self::create(path)?.seeded(state, node, BTreeMap::new())
    }

    /// Like [`Self::seed`], in a new store, and with these members. Only `node` has a vote.
    pub fn seeded(self, state: State, node: NodeId, mut members: BTreeMap<NodeId, Peer>) -> Result<Self, StoreError> {
        let mut store = self;
        // The state was changed without commands, so no delta may build on its zone metadata.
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
    use zoneward_model::records::takeover::taken_over;

    use super::*;
    use zoneward_model::commands::Command;
    use zoneward_model::samples as s;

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
