//! A device with a wrong or hostile clock must not be able to make backups expire early. So graces and retention rules
//! run on *credited time*: each node reports the time that it saw pass, and the zone takes the majority's figure.
//!
//! The price is that this clock stops while half of the devices are off. This module detects such a stop. The owner can
//! then excuse a device until it is back (decision 0403).

use crate::levels::DAY_MS;
use crate::model::{Node, NodeId, Standing, State};

/// The most that a node is ahead of the zone, ms. The zone's time may jump by that much, which shortens a new grace.
pub const LEAD_MS_MAX: u64 = DAY_MS;

impl Node {
    /// True if the zone waits for this node's time. A witness has no home in which to remember time.
    pub fn counts_time(&self) -> bool {
        matches!(self.standing, Standing::Member | Standing::Draining) && !self.is_excused
    }
}

/// A stop of credited time, during which backups went on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreditStop {
    /// The start of the first of those backups.
    pub since_ms: u64,
    /// The devices that are waited for.
    pub absent: Vec<NodeId>,
}

impl State {
    /// The zone's credited time, ms.
    pub fn credit_ms(&self) -> u64 {
        self.zone.as_ref().map_or(0, |zone| zone.credit_ms)
    }

    /// The figure that a node reports after it saw more time pass. A node that lags takes the zone's figure. It must
    /// not add its time to that one, or two nodes would count the same hour twice.
    pub fn next_credit_ms(&self, node: &Node, passed_ms: u64) -> u64 {
        node.credit_ms.saturating_add(passed_ms).max(self.credit_ms())
    }

    /// Set if credited time stands still: a node is as far ahead as it may be, and backups were made meanwhile.
    pub fn credit_stop(&self) -> Option<CreditStop> {
        let zone_ms = self.credit_ms();
        let counting = || self.nodes.values().filter(|node| node.counts_time());
        if !counting().any(|node| node.credit_ms.saturating_sub(zone_ms) >= LEAD_MS_MAX) {
            return None;
        }
        let first = self.history().rev().take_while(|c| c.credit_ms >= zone_ms).last()?;
        // Each node that is not a whole lead ahead has stopped reporting too.
        let absent = counting().filter(|node| node.credit_ms.saturating_sub(zone_ms) < LEAD_MS_MAX);
        Some(CreditStop { since_ms: first.started_ms, absent: absent.map(|node| node.id).collect() })
    }
}
