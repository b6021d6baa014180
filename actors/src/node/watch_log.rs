//! Log lines for what a node sees around it: silent nodes, a lost leader, a clock that jumps.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use tracing::{info, warn};
use zoneward_consensus::model::State;
use zoneward_consensus::time::Here;
use zoneward_sectors::ids::NodeId;

use crate::clock::here;
use crate::log::{again, millis};
use crate::node::Node;
use crate::sync::lock;

/// Without a leader for so long, a node says so.
const LEADER_LOST: Duration = Duration::from_secs(5);
/// Another node that is silent for so long is said to be.
const SILENT: Duration = Duration::from_secs(60);
/// The wall clock may go otherwise than the steady one by so much between two looks, ms.
const JUMP_MS: i64 = 60_000;

fn name(state: &State, node: NodeId) -> &str {
    state.nodes.get(&node).map_or("unknown", |n| &n.name)
}

/// Since when other nodes have not answered, and whether that was said.
#[derive(Debug, Default)]
pub(crate) struct Silences(Mutex<BTreeMap<NodeId, (Instant, bool)>>);

impl Silences {
    /// These were asked.
    pub fn look(&self, state: &State, asked: &[NodeId], answered: impl Fn(&NodeId) -> bool) {
        let mut all = lock(&self.0);
        all.retain(|id, _| asked.contains(id));
        for id in asked {
            if answered(id) {
                let Some((since, true)) = all.remove(id) else { continue };
                info!(node = name(state, *id), ms = millis(since.elapsed()), "node answers again");
                continue;
            }
            let (since, said) = all.entry(*id).or_insert_with(|| (Instant::now(), false));
            if !*said && since.elapsed() > SILENT {
                *said = true;
                warn!(node = name(state, *id), "node does not answer");
            }
        }
    }
}

/// Watches the clock and the leader of a node.
pub(crate) struct Watch {
    clocks: Here,
    /// When a leader was last heard.
    heard: Instant,
    lost: bool,
    leader: Option<NodeId>,
}

impl Watch {
    pub fn new() -> Self {
        Self { clocks: here(), heard: Instant::now(), lost: false, leader: None }
    }

    pub fn look(&mut self, node: &Node) {
        let (before, now) = (std::mem::replace(&mut self.clocks, here()), self.clocks);
        if let Some(ms) = jump(before, now) {
            warn!(ms, "the clock of this device was set, or jumped");
        }
        self.look_at_leader(node);
    }

    fn look_at_leader(&mut self, node: &Node) {
        if node.cluster.heard().is_none_or(|age| age > LEADER_LOST) {
            if !self.lost && self.heard.elapsed() > LEADER_LOST {
                self.lost = true;
                if again("leader", "lost").is_some() {
                    warn!("no leader is heard: is a majority of the zone's nodes up?");
                }
            }
            return;
        }
        let metrics = node.cluster.metrics();
        let (leader, term) = (metrics.leader.or(self.leader), metrics.term);
        let is_news = self.lost || (self.leader.is_some() && leader != self.leader);
        if let Some(id) = leader.filter(|_| is_news && again("leader", (leader, term)).is_some()) {
            let ms = millis(self.heard.elapsed());
            info!(node = name(&node.cluster.view(), id), term, ms, "a node leads");
        }
        (self.heard, self.lost, self.leader) = (Instant::now(), false, leader);
    }
}

/// By how much the wall clock went otherwise than the steady one, if that is much.
fn jump(before: Here, now: Here) -> Option<i64> {
    let passed = |from: u64, to: u64| i64::try_from(i128::from(to) - i128::from(from)).unwrap_or(i64::MAX);
    let by = passed(before.wall_ms, now.wall_ms).saturating_sub(passed(before.steady_ms, now.steady_ms));
    (by.saturating_abs() > JUMP_MS).then_some(by)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_that_runs_and_one_that_sleeps_do_not_jump() {
        let at = |wall_ms, steady_ms| Here { wall_ms, steady_ms };
        let hours = 3_600_000;
        let before = at(1_000 * hours, hours);
        assert_eq!(jump(before, at(1_000 * hours + 500, hours + 499)), None);
        assert_eq!(jump(before, at(1_008 * hours, 9 * hours)), None, "both clocks see a machine sleep");
        assert_eq!(jump(before, at(0, hours)), Some(-1_000 * hours as i64));
        assert_eq!(jump(before, at(1_002 * hours, hours + 1)), Some(2 * hours as i64 - 1));
    }
}
