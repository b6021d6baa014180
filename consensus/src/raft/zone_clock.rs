//! The zone's time and the releases of its members, as one running node knows them. The caller reads the clocks.

use std::collections::BTreeMap;

use parking_lot::{Mutex, MutexGuard};
use zoneward_base::ids::NodeId;
use zoneward_model::planted::{Bug, planted};
use zoneward_model::records::MemberState;
use zoneward_model::records::time::{AgreedTime, ClockAnswer, Clocks, LocalClocks, SLACK_MS};

use super::Consensus;

/// The clock readings that one node has received.
#[derive(Debug, Default)]
pub struct ZoneClock(Mutex<Clocks>);

fn is_alone(node: &Consensus) -> bool {
    node.membership().nodes().all(|(id, _)| *id == node.node())
}

impl ZoneClock {
    fn clocks(&self) -> MutexGuard<'_, Clocks> {
        self.0.lock()
    }

    /// Records the answers after all other nodes were asked.
    pub fn hear(&self, answers: &BTreeMap<NodeId, ClockAnswer>, here: LocalClocks) {
        self.clocks().hear(answers, here);
    }

    /// The time by all clocks that the node knows.
    pub fn time(&self, node: &Consensus, here: LocalClocks) -> AgreedTime {
        let last_ms = node.view().last_time_ms;
        let unchecked = self.is_unchecked(node);
        let alone = is_alone(node);
        let reading = self.clocks().read(last_ms, alone, here);
        AgreedTime { back: reading.back && !unchecked, ..reading }
    }

    /// The time for a command. A clock that could be compared with another one, and was not, causes no jump.
    pub fn stamp(&self, node: &Consensus, here: LocalClocks) -> u64 {
        let unchecked = self.is_unchecked(node) && !planted(Bug::LoneClockStamps);
        let last_ms = node.view().last_time_ms;
        let now_ms = self.time(node, here).now_ms;
        if unchecked && now_ms > last_ms.saturating_add(SLACK_MS) { last_ms } else { now_ms }
    }

    /// True if the node should ask the others now: they are online, and it knows none of their clocks.
    pub fn should_ask(&self, node: &Consensus) -> bool {
        self.is_unchecked(node) && node.takes_part()
    }

    /// True if the node knows only its own clock, although it cannot decide without another node.
    pub fn is_unchecked(&self, node: &Consensus) -> bool {
        !self.clocks().knows_another() && node.membership().voter_ids().any(|id| id != node.node())
    }

    /// True if there are other nodes, and this one has not asked them for their clocks since its start.
    pub fn has_yet_to_ask(&self, node: &Consensus) -> bool {
        !is_alone(node) && !self.clocks().has_asked()
    }

    /// True if every node of the zone reported support for this feature level. An abandoned node is not waited for.
    pub fn all_speak(&self, node: &Consensus, level: u32) -> bool {
        let view = node.view();
        let mut others = view.nodes.values().filter(|n| n.id != node.node() && n.standing != MemberState::Faulty);
        others.all(|n| {
            self.clocks().speaks(&view, n.id, level)
                || (planted(Bug::SilentCountsAsNew) && node.silence(n.id).is_none())
        })
    }
}
