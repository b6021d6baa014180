//! Decides how often a node polls its targets for the members' addresses: only while a member is unreachable.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;
use zoneward_base::ids::NodeId;
use zoneward_model::planted::{Bug, planted};
use zoneward_model::records::MemberState;

use super::{Consensus, RaftRole};

/// The first poll comes this long after a member's link has ended. The other hints cost nothing, so they go first.
const MISSED: Duration = Duration::from_secs(5);
/// Polls are frequent for this long after a change. Later they are rarer, because each may cost money.
const EAGER: Duration = Duration::from_secs(60);
const PAUSE_EAGER: Duration = Duration::from_secs(3);
/// A node that wakes up needs 15 s to drop its links and publish its address. It must be found within 30 s.
const PAUSE: Duration = Duration::from_secs(10);
/// A follower gets new addresses from its leader.
const PAUSE_OF_FOLLOWER: Duration = Duration::from_secs(60);
/// After this long without a change, a leader polls as rarely as a follower.
const CALM: Duration = Duration::from_secs(15 * 60);
/// After this long, the node is off for the night or on a trip. A bucket would bill each poll.
const GONE: Duration = Duration::from_secs(3600);
const PAUSE_GONE: Duration = Duration::from_secs(15 * 60);

#[derive(Debug, Default)]
pub struct AddressPollPace {
    /// Since when each member has had no link.
    missed: BTreeMap<NodeId, Instant>,
    moved: Option<Instant>,
}

impl AddressPollPace {
    pub fn moved(&mut self) {
        self.moved = Some(Instant::now());
    }

    /// The interval between two polls of a target. `None` if no member is missing.
    pub fn pause(&mut self, node: &Consensus, is_linked: impl Fn(NodeId) -> bool) -> Option<Duration> {
        let view = node.view();
        let led = node.takes_part();
        let given_up = |id: &NodeId| led && view.nodes.get(id).is_some_and(|n| n.standing == MemberState::Faulty);
        let missed = node.known().into_keys().filter(|id| *id != node.node() && !is_linked(*id) && !given_up(id));
        self.missed = missed.map(|id| (id, self.missed.get(&id).copied().unwrap_or_else(Instant::now))).collect();
        let changed = self.missed.values().chain(&self.moved).map(Instant::elapsed).min()?;
        let follows = led && (node.role() != RaftRole::Leader || planted(Bug::NoteReadRarely));
        self.missed.values().any(|since| since.elapsed() >= MISSED).then_some(match changed {
            _ if changed < EAGER => PAUSE_EAGER,
            _ if changed < CALM && !follows => PAUSE,
            _ if changed < GONE => PAUSE_OF_FOLLOWER,
            _ => PAUSE_GONE,
        })
    }
}
