//! Some events that explain a failure are in no entry of raft's log: a node stops responding, the leader is lost, the
//! clock jumps. This file detects them and logs each change once, with a rate limit.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use tracing::{info, warn};
use zoneward_consensus::raft::RaftRole;
use zoneward_model::health::safety_rating::SILENT_MS;
use zoneward_model::records::State;
use zoneward_model::records::time::LocalClocks;
use zoneward_sectors::ids::NodeId;
use zoneward_sectors::log_throttle::count;
use zoneward_zone::util::clock::here;
use zoneward_zone::util::log::{again, millis};

use crate::node::RunningNode;

/// A node logs the loss of its leader after this time.
const LEADER_LOST: Duration = Duration::from_secs(5);
/// The leader logs an unresponsive node after this time. `status` uses the same limit.
const SILENT: Duration = Duration::from_millis(SILENT_MS);
/// The wall clock may drift from the monotonic clock by this much between two checks, ms.
const JUMP_MS: i64 = 60_000;

fn name(state: &State, node: NodeId) -> &str {
    state.nodes.get(&node).map_or("unknown", |n| &n.name)
}

pub(crate) struct LogWatch {
    clocks: LocalClocks,
    /// The last contact with a leader.
    heard: Instant,
    lost: bool,
    leader: Option<NodeId>,
    /// The other nodes, while this one leads.
    followers: BTreeMap<NodeId, Follower>,
}

struct Follower {
    /// Its last response, or when this node began to lead it.
    heard: Instant,
    silent: bool,
}

impl LogWatch {
    pub fn new() -> Self {
        Self { clocks: here(), heard: Instant::now(), lost: false, leader: None, followers: BTreeMap::new() }
    }

    pub fn look(&mut self, node: &RunningNode) {
        let before = std::mem::replace(&mut self.clocks, here());
        let now = self.clocks;
        if let Some(ms) = jump(before, now) {
            warn!(ms, "the clock of this device was set, or jumped");
        }
        self.look_at_leader(node);
        self.look_at_followers(node);
    }

    /// Logs nodes that stop or resume answering the leader's heartbeats.
    fn look_at_followers(&mut self, node: &RunningNode) {
        let metrics = node.cluster.metrics();
        let state = node.cluster.view();
        let now = Instant::now();
        let members = &metrics.voters | &metrics.learners;
        let follows = |id: &NodeId| metrics.role == RaftRole::Leader && *id != node.id() && members.contains(id);
        self.followers.retain(|id, _| follows(id));
        for id in members.iter().copied().filter(follows) {
            let known = self.followers.entry(id).or_insert(Follower { heard: now, silent: false });
            let answered = node.cluster.silence(id).and_then(|age| now.checked_sub(age));
            let heard = match answered {
                Some(at) => at.max(known.heard),
                None => known.heard,
            };
            let silent = now - heard > SILENT;
            if silent != known.silent
                && let Some(more) = again(("node", id), silent)
            {
                let node = name(&state, id);
                let more = count(more);
                if silent {
                    warn!(node, more, "node does not answer");
                } else {
                    info!(node, ms = millis(heard - known.heard), more, "node answers again");
                }
            }
            *known = Follower { heard, silent };
        }
    }

    fn look_at_leader(&mut self, node: &RunningNode) {
        if node.cluster.heard().is_none_or(|age| age > LEADER_LOST) {
            if !self.lost && self.heard.elapsed() > LEADER_LOST {
                self.lost = true;
                if again("leader", "lost").is_some() {
                    let state = node.cluster.view();
                    let node = self.leader.filter(|id| *id != node.id()).map(|id| name(&state, id));
                    warn!(node, "no leader is heard: is a majority of the zone's nodes up?");
                }
            }
            return;
        }
        let metrics = node.cluster.metrics();
        let leader = metrics.leader.or(self.leader);
        let term = metrics.term;
        let is_news = self.lost || (self.leader.is_some() && leader != self.leader);
        if is_news
            && let Some(id) = leader
            && again("leader", (leader, term)).is_some()
        {
            let ms = millis(self.heard.elapsed());
            info!(node = name(&node.cluster.view(), id), term, ms, "a node leads");
        }
        self.heard = Instant::now();
        self.lost = false;
        self.leader = leader;
    }
}

/// The drift of the wall clock from the monotonic clock, if it is large.
fn jump(before: LocalClocks, now: LocalClocks) -> Option<i64> {
    let passed = |from: u64, to: u64| i64::try_from(i128::from(to) - i128::from(from)).unwrap_or(i64::MAX);
    let by = passed(before.wall_ms, now.wall_ms).saturating_sub(passed(before.steady_ms, now.steady_ms));
    if by.saturating_abs() > JUMP_MS { Some(by) } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_that_runs_and_one_that_sleeps_do_not_jump() {
        let at = |wall_ms, steady_ms| LocalClocks { wall_ms, steady_ms };
        let hours = 3_600_000;
        let before = at(1_000 * hours, hours);
        assert_eq!(jump(before, at(1_000 * hours + 500, hours + 499)), None);
        assert_eq!(jump(before, at(1_008 * hours, 9 * hours)), None, "both clocks see a machine sleep");
        assert_eq!(jump(before, at(0, hours)), Some(-1_000 * hours as i64));
        assert_eq!(jump(before, at(1_002 * hours, hours + 1)), Some(2 * hours as i64 - 1));
    }
}
