//! The authority of a state directory that no daemon serves: its store, opened by this process.
//!
//! A zone of one node may be below the newest feature level, or have future dates from a clock that was far ahead. It
//! then shows a corrected view at once, but stores the correction only with its first command. So reading alone never
//! changes the store.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use zoneward_consensus::store::Store;
use zoneward_model::commands::Command;
use zoneward_model::commands::apply::apply;
use zoneward_model::records::time;
use zoneward_model::records::{MemberState, State};
use zoneward_sectors::ids::NodeId;

use crate::Authority;
use crate::errors::ZoneError;
use crate::state::feature_level;
use crate::util::clock::now_ms;

pub(crate) struct LocalAuthority {
    node: NodeId,
    inner: Mutex<Inner>,
}

struct Inner {
    store: Store,
    /// The corrected view of a zone that was ahead of this clock. The first command corrects the store too.
    redated: Option<Redated>,
    /// The view at the newest feature level, until the first command raises the store too.
    raised: Option<Arc<State>>,
}

/// A state whose dates are set back.
struct Redated {
    to_ms: u64,
    state: Arc<State>,
}

impl Redated {
    /// Only a single-node zone is redated here. Another node may run an older release that cannot follow, and only a
    /// daemon can ask it.
    fn of(state: &State, node: NodeId) -> Option<Self> {
        let has_others = state.nodes.values().any(|other| other.id != node && other.standing != MemberState::Faulty);
        let reading = time::read(state.last_time_ms, [now_ms()])?;
        if has_others || !reading.back {
            return None;
        }
        Some(Self { to_ms: reading.now_ms, state: Arc::new(time::redated(state, reading.now_ms)) })
    }
}

impl LocalAuthority {
    pub fn new(store: Store, node: NodeId) -> Self {
        let raised = feature_level::rise_alone(store.state(), node).map(|rise| {
            let mut state = store.state().clone();
            apply(&mut state, store.state().revision, now_ms(), node, &rise);
            Arc::new(state)
        });
        let redated = Redated::of(raised.as_deref().unwrap_or(store.state()), node);
        Self { node, inner: Mutex::new(Inner { store, redated, raised }) }
    }
}

impl Authority for LocalAuthority {
    fn view(&self) -> Arc<State> {
        let inner = self.inner.lock();
        match &inner.redated {
            Some(redated) => redated.state.clone(),
            None => inner.raised.clone().unwrap_or_else(|| inner.store.view()),
        }
    }

    fn propose(&self, command: Command) -> Result<Arc<State>, ZoneError> {
        let Inner { store, redated, raised } = &mut *self.inner.lock();
        if raised.take().is_some()
            && let Some(rise) = feature_level::rise(store.state())
        {
            store.propose(now_ms(), self.node, rise)?;
        }
        if let Some(Redated { to_ms, .. }) = redated.take() {
            store.propose(now_ms(), self.node, Command::Redate { to_ms })?;
        }
        match command {
            // After a crash all leases are ended anyway, so they are not worth an fsync.
            Command::Claim { .. } | Command::EndLease { .. } => store.propose_unsynced(now_ms(), self.node, command)?,
            _ => store.propose(now_ms(), self.node, command)?,
        };
        Ok(store.view())
    }

    fn propose_over(&self, seen: &mut Arc<State>, command: Command) -> Result<(), ZoneError> {
        // Release the snapshot, or the store has to clone the whole state in order to change it.
        *seen = Arc::default();
        let done = self.propose(command).map(drop);
        *seen = self.view();
        done
    }

    fn propose_all(&self, seen: &mut Arc<State>, mut commands: Vec<Command>) -> Result<(), ZoneError> {
        if commands.is_empty() {
            return Ok(());
        }
        // The first one also commits a pending feature level or correction of dates.
        self.propose_over(seen, commands.remove(0))?;
        let done = self.inner.lock().store.propose_all(now_ms(), self.node, &commands);
        *seen = self.view();
        Ok(done?)
    }

    fn members(&self) -> Result<Option<BTreeMap<NodeId, bool>>, ZoneError> {
        let members = self.inner.lock().store.membership().clone();
        let votes = |node: NodeId| members.voter_ids().any(|voter| voter == node);
        Ok(Some(members.nodes().map(|(id, _)| (*id, votes(*id))).collect()))
    }

    fn has_workers(&self) -> bool {
        false
    }

    fn ahead_ms(&self) -> Option<u64> {
        let inner = self.inner.lock();
        inner.redated.as_ref().map(|redated| inner.store.state().last_time_ms.saturating_sub(redated.to_ms))
    }

    fn recover_quorum(&self, command: Command) -> Result<Arc<State>, ZoneError> {
        let mut inner = self.inner.lock();
        inner.redated = None;
        inner.raised = None;
        zoneward_consensus::force_quorum::recover(&mut inner.store, now_ms(), self.node, command)?;
        Ok(inner.store.view())
    }
}

#[cfg(test)]
mod tests {
    use zoneward_model::records::Node;

    use super::*;

    fn node(i: u8, standing: MemberState) -> Node {
        Node {
            id: NodeId([i; 16]),
            name: format!("n{i}"),
            public_key: String::new(),
            certificate: String::new(),
            joined_ms: 0,
            incarnation: 1,
            standing,
            version: String::new(),
            credit_ms: 0,
            is_excused: false,
            wipe: None,
            domain: None,
        }
    }

    #[test]
    fn without_a_daemon_only_a_zone_of_one_node_goes_back() {
        let me = NodeId([1; 16]);
        let of = |ahead_ms: u64, others: &[MemberState]| {
            let all = std::iter::once(node(1, MemberState::Member));
            let more = others.iter().zip(2..).map(|(s, i)| node(i, *s));
            let nodes = all.chain(more).map(|n| (n.id, n)).collect();
            let state = State { nodes, last_time_ms: now_ms() + ahead_ms, ..State::default() };
            Redated::of(&state, me).map(|b| b.state.last_time_ms == b.to_ms && b.to_ms <= now_ms())
        };
        let year = 365 * 24 * 3_600_000;
        assert_eq!(of(year, &[]), Some(true));
        assert_eq!(of(60_000, &[]), None, "a minute is nothing");
        assert_eq!(of(year, &[MemberState::Member]), None, "another device may run an older release");
        assert_eq!(of(year, &[MemberState::Faulty]), Some(true), "for one that is given up nobody waits");
    }
}
