//! L2: on disks that take up to a second for each sync, a zone has a leader soon after any crash. It keeps that leader
//! until the next crash, and the leader takes no running node for silent.

use std::sync::atomic::Ordering;
use std::time::Duration;

use zoneward_model::limits::LEASE_MS;

use crate::raft::Consensus;
use crate::sim::world::World;
use crate::sim::{eyes, operator};

const SYNC_MS_MAX: u64 = 1_000;
/// The time until all must follow one leader.
const ELECTED: Duration = Duration::from_secs(30);
/// The time for which that leader is watched.
const KEPT: Duration = Duration::from_secs(30);

impl World {
    /// Crashes some nodes, gives all disks a new speed, and watches the zone.
    pub async fn slow_round(&mut self) {
        let net = self.net();
        self.start_all().await;
        let up = self.split().0;
        let victims = match net.roll(3) {
            0 => up,
            _ => self.leader(&up).into_iter().collect(),
        };
        for id in &victims {
            self.crash(*id).await;
        }
        // One may stay down. All voters but one are a majority.
        for id in victims.into_iter().skip(usize::from(net.roll(3) > 0)) {
            self.start(id).await;
        }
        let all_slow = net.roll(2) == 0;
        self.set_disks(|| if all_slow { SYNC_MS_MAX } else { net.roll(3).min(1) * net.roll(SYNC_MS_MAX) });
        self.count("crash on slow disks");
        if !self.watch(ELECTED, |w| w.followed().is_some()).await {
            return eyes::broke("L2", format!("no leader on slow disks: {}", self.why()));
        }
        let term = self.followed();
        self.checkpoint();
        if self.watch(KEPT, |w| w.followed() != term).await {
            eyes::broke("L2", format!("a slow disk was taken for a dead node after term {term:?}: {}", self.why()));
        }
    }

    pub fn set_disks(&self, sync_ms: impl Fn() -> u64) {
        for node in self.cluster.running() {
            node.0.storage.slowness().sync_ms.store(sync_ms(), Ordering::Relaxed);
        }
    }

    /// The term of the leader, if it hears all running nodes and all have its vote.
    fn followed(&self) -> Option<u64> {
        let leader = operator::leader(&self.net(), self.nodes.iter().copied())?;
        let vote = |c: &Consensus| c.0.storage.writes().now().vote;
        let heard = |c: &Consensus| leader.silence(c.node()).is_some_and(|s| s < Duration::from_millis(LEASE_MS));
        let follows =
            |c: &Consensus| c.node() == leader.node() || (heard(c) && c.takes_part() && vote(c) == vote(&leader));
        self.cluster.running().iter().all(follows).then_some(vote(&leader)?.leader_id().term)
    }
}
