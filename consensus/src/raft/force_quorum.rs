//! Continuing without a quorum: turns a node's store into that of a zone with one voter.
//!
//! If the majority of a zone is lost for good, the other nodes can decide nothing. They must not continue
//! automatically, because the lost nodes may be alive behind a broken connection. So the owner signs for the node that
//! continues, once for each generation of the zone ([`message`]).

use std::collections::{BTreeMap, BTreeSet};

use openraft::{CommittedLeaderId, EntryPayload};
use zoneward_base::ids::NodeId;
use zoneward_model::CommandOutcome;
use zoneward_model::commands::Command;

use crate::raft::{LogEntry, LogId, Membership, Vote};
use crate::store::{Store, StoreError};

pub use zoneward_model::commands::owner_approval::first_voter_message as message;

/// The term rises by this much, so that it is ahead of all elections of the lost nodes.
const TERMS: u64 = 1 << 20;

/// Makes this node the only voter. Everything that it has logged counts from now on, whether a majority had it or not.
/// Durable when this returns. If it is interrupted, it can be repeated.
///
/// The command is tried first: if the zone refuses it, nothing is changed.
pub fn recover(store: &mut Store, time_ms: u64, node: NodeId, command: Command) -> Result<CommandOutcome, StoreError> {
    let head = &store.ledger.head;
    if let Some(owner) = head.node.filter(|owner| *owner != node) {
        return Err(StoreError::Foreign { owner, node });
    }
    store.apply_all()?;
    let mut trial = store.state().clone();
    let next = trial.revision + 2;
    if let (CommandOutcome::Refused(refusal), _) =
        zoneward_model::commands::apply::apply(&mut trial, next, time_ms, node, &command)
    {
        return Err(StoreError::Refused(refusal));
    }
    let head = &store.ledger.head;
    if !head.membership.voter_ids().eq([node]) {
        let known = head.membership.nodes().find(|(id, _)| **id == node).map(|(_, peer)| peer.clone());
        let alone = openraft::Membership::new(
            vec![BTreeSet::from([node])],
            BTreeMap::from([(node, known.unwrap_or_default())]),
        );
        let term = head.vote.map_or(0, |v| v.leader_id().term).saturating_add(TERMS);
        let id = LogId::new(CommittedLeaderId::new(term, node), head.last.map_or(0, |id| id.index + 1));
        let entry = LogEntry { log_id: id, payload: EntryPayload::Membership(alone.clone()) };
        store.install(Vote::new_committed(term, node), &entry, Membership::new(Some(id), alone))?;
    }
    store.propose(time_ms, node, command)
}
