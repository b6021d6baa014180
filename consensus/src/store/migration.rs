//! A store that an earlier release left below the previous feature level ([`zoneward_model::records::migrate`]).
//!
//! Opening it converts the state in memory only. The file changes in one transaction, which writes all records and
//! drops the old log, so a crash leaves either the old store or the new one. A node that decides alone does that at its
//! first write. Any other node waits until `zone upgrade` has chosen one store for the whole zone.

use std::sync::Arc;

use openraft::{CommittedLeaderId, EntryPayload};
use redb::Durability;
use redb::backends::InMemoryBackend;
use serde::{Deserialize, Serialize};
use zoneward_base::ids::NodeId;
use zoneward_model::limits::BATCH_LEN_MAX;
use zoneward_model::records::migrate;
use zoneward_model::records::{MemberState, State};

use super::ledger::{self, StoreLedger};
use super::tables::{self, LoadedStore};
use super::{Store, StoreError, rows};
use crate::raft_types::{LogId, Membership, Vote};

/// How far a node got in raft before it began to wait for `zone upgrade`. Neither value changes while it waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogPosition {
    pub vote: Option<Vote>,
    pub last: Option<LogId>,
}

/// True if the records are old, or if there are none yet and the log would create them by older rules.
pub(super) fn is_old(ledger: &StoreLedger, state: &State) -> Result<bool, StoreError> {
    if state.zone.is_some() {
        return Ok(migrate::is_old(state));
    }
    let entries = ledger.entries(.., BATCH_LEN_MAX)?;
    Ok(entries.iter().any(|entry| matches!(&entry.payload, EntryPayload::Normal(e) if migrate::begins_old_log(e))))
}

/// Converts the stored records in memory, together with the entries up to `committed` that they lack.
pub(super) fn convert(ledger: &mut StoreLedger, state: &mut State, committed: Option<LogId>) -> Result<(), StoreError> {
    migrate::raise_level(state);
    while let Some(entries) = ledger.unapplied(committed)? {
        let (results, changes) = ledger::run(ledger.head.node, state, &entries)?;
        for result in results {
            if let Some(refused) = result.refused {
                let why = refused.text;
                tracing::warn!(
                    revision = result.revision,
                    %why,
                    "a command in the log of an earlier release is refused"
                );
            }
        }
        changes.advance(&mut ledger.head);
    }
    migrate::switch_to_parallel(state);
    ledger.is_old = true;
    Ok(())
}

/// True if converting the file cannot affect another node: this one is the only voter, and all others are marked
/// faulty. The store of offline backups is private in any case.
pub(super) fn decides_alone(state: &State, members: &Membership, me: Option<NodeId>) -> bool {
    let Some(me) = me else { return false };
    let has_others = state.nodes.values().any(|node| node.id != me && node.standing != MemberState::Faulty);
    members.voter_ids().eq([me]) && (!has_others || state.departure().is_some())
}

impl Store {
    /// True for an old store that has not applied its own node's admission yet. It needs a snapshot from the leader.
    pub fn is_unfinished_join(&self) -> bool {
        self.ledger.is_old && self.node().is_none_or(|me| !self.state.nodes.contains_key(&me))
    }

    /// Writes the conversion of an old store, unless that needs `zone upgrade`.
    pub(crate) fn migrate_alone(&mut self) -> Result<(), StoreError> {
        if self.state.awaits_upgrade() {
            return Err(StoreError::AwaitsUpgrade);
        }
        self.migrate(0)
    }

    /// Converts an old store with everything in its log, committed or not. Durable when this returns. Any other store
    /// stays as it is.
    ///
    /// The result counts as one more entry, in a term after `term` and after this node's own. The log before it is
    /// dropped, so every other node gets a snapshot. The caller must know that no other log can win any more.
    pub fn migrate(&mut self, term: u64) -> Result<(), StoreError> {
        let ledger = &mut self.ledger;
        if !ledger.is_old {
            return Ok(());
        }
        let LoadedStore { head, mut state, .. } = tables::load(&ledger.db)?.unwrap_or_default();
        let me = head.node.ok_or_else(|| StoreError::Damaged(t!("it does not belong to any node")))?;
        let term = head.vote.map_or(0, |vote| vote.leader_id().term).max(term).saturating_add(1);
        let last = head.last;
        ledger.head = head;
        convert(ledger, &mut state, last)?;
        state.revision += 1;
        let id = LogId::new(CommittedLeaderId::new(term, me), state.revision);
        ledger.is_old = false;
        ledger.write(Durability::Immediate, |batch| {
            batch.clear_rows()?;
            batch.put_records(&state, rows::all(&state))?;
            batch.head.vote = Some(Vote::new(term, me));
            batch.head.committed = Some(id);
            batch.head.applied = Some(id);
            ledger::purge(batch, id)
        })?;
        self.state = Arc::new(state);
        tracing::info!("converted the state of an earlier release, which cannot open it any more");
        Ok(())
    }

    /// Closes the file of a store that waits for `zone upgrade`. Returns a stand-in for raft, which is in memory and
    /// has the state and the members, but no log and no vote.
    pub(crate) fn into_standby(self) -> Result<(Self, LogPosition), StoreError> {
        let head = &self.ledger.head;
        let position = LogPosition { vote: head.vote, last: head.last };
        let newest = self.ledger.entries(head.revision() + 1.., usize::MAX)?.into_iter().rev().find_map(|entry| {
            let EntryPayload::Membership(members) = entry.payload else { return None };
            Some(members)
        });
        let mut standby = Self::open_on(InMemoryBackend::new())?;
        standby.ledger.head.node = head.node;
        standby.ledger.head.membership =
            Membership::new(None, newest.unwrap_or_else(|| head.membership.membership().clone()));
        standby.state = self.state;
        Ok((standby, position))
    }
}

#[cfg(test)]
mod tests;
