//! A node with a wrong or hostile clock must not be able to make backups expire early. So grace periods and retention
//! run on *trusted time*: each node reports the time that it saw pass, and the zone takes the majority's figure.
//!
//! The price is that this clock stops while half of the nodes are off. This module detects such a stop. The owner can
//! then excuse a node until it is back.

use crate::health::safety_rating::DAY_MS;
use crate::records::{MemberState, Node, NodeId, State};

/// The most that a node is ahead of the zone, ms. The zone's time may jump by that much, which shortens a new grace
/// period.
pub const LEAD_MS_MAX: u64 = DAY_MS;

impl Node {
    /// True if the zone waits for this node's time. A witness has no state directory in which to remember time.
    /// A node on standby does not count, and needs no passphrase to get there. So a member can exclude the others'
    /// clocks.
    pub fn counts_time(&self) -> bool {
        matches!(self.standing, MemberState::Member | MemberState::Draining) && !self.is_excused
    }
}

/// A stop of trusted time, during which backups went on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TrustedTimeGap {
    /// The start of the first of those backups.
    pub since_ms: u64,
    /// The nodes that are waited for.
    pub absent: Vec<NodeId>,
}

impl State {
    /// The zone's trusted time, ms.
    pub fn credit_ms(&self) -> u64 {
        self.zone.as_ref().map_or(0, |zone| zone.credit_ms)
    }

    /// The figure that a node reports after it saw more time pass. A node that lags takes the zone's figure. It must
    /// not add its time to that one, or two nodes would count the same hour twice.
    pub fn next_credit_ms(&self, node: &Node, passed_ms: u64) -> u64 {
        node.credit_ms.saturating_add(passed_ms).max(self.credit_ms())
    }

    /// Set if trusted time stands still: a node is as far ahead as it may be, and backups were made meanwhile.
    pub fn credit_stop(&self) -> Option<TrustedTimeGap> {
        let zone_ms = self.credit_ms();
        let counting = || self.nodes.values().filter(|node| node.counts_time());
        if !counting().any(|node| node.credit_ms.saturating_sub(zone_ms) >= LEAD_MS_MAX) {
            return None;
        }
        let first = self.history().rev().take_while(|c| c.credit_ms >= zone_ms).last()?;
        // Each node that is not a whole lead ahead has stopped reporting too.
        let absent = counting().filter(|node| node.credit_ms.saturating_sub(zone_ms) < LEAD_MS_MAX);
        Some(TrustedTimeGap { since_ms: first.started_ms, absent: absent.map(|node| node.id).collect() })
    }
}
