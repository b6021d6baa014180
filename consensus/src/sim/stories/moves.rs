//! L4: within 30 s after any change of addresses, all nodes follow a leader and the membership has the new addresses.
//! While nobody is missed, nobody reads the note on the targets.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::Instant;

use crate::raft::Consensus;
use crate::sim::eyes;
use crate::sim::links::Links;
use crate::sim::net::n;
use crate::sim::world::World;

const FOUND: Duration = Duration::from_secs(30);
const STEP: Duration = Duration::from_millis(500);

impl World {
    /// Changes addresses in one way, and watches the zone.
    pub async fn move_round(&mut self, links: &mut Links) {
        let (net, one) = (self.net(), self.any_node());
        links.note_is_away = false;
        links.walled = self.nodes.iter().filter(|_| net.roll(3) == 0).map(|id| n(*id)).collect();
        let change = match if links.addresses.is_empty() { 0 } else { net.roll(5) } {
            0 => {
                self.nodes.iter().for_each(|id| self.renumber(links, *id));
                "network renumbered"
            }
            1 => {
                (links.note_is_away, links.walled) = (true, [n(one)].into());
                self.renumber(links, one);
                "one new address, without a note"
            }
            2 => {
                self.crash_all().await;
                let mut all: Vec<SocketAddr> = links.addresses.values().copied().collect();
                all.rotate_left(1);
                links.addresses.values_mut().zip(all).for_each(|(address, next)| *address = next);
                "addresses swapped in a power cut"
            }
            _ => {
                self.crash(one).await;
                self.search(links, Duration::from_secs(60 + net.roll(90)), |_, _| false).await;
                links.walled = self.nodes.iter().filter(|id| **id != one).map(|id| n(*id)).collect();
                self.renumber(links, one);
                "device back where it cannot dial"
            }
        };
        self.count(change);
        links.step(&net, &self.cluster.running());
        self.start_all().await;
        if !self.search(links, FOUND, all_found).await {
            return eyes::broke("L4", format!("{change}: the nodes do not find each other: {}", self.why()));
        }
        if net.roll(3) == 0 {
            self.checkpoint();
        }
        self.search(links, FOUND / 2, |_, _| false).await;
        let visits = links.visits;
        if self.search(links, FOUND / 2, |links, _| links.visits > visits).await {
            eyes::broke("L4", format!("{change}: the note is read although all nodes are there"));
        }
    }

    fn renumber(&self, links: &mut Links, id: u64) {
        let part = || self.net().roll(256) as u8;
        links.addresses.insert(n(id), SocketAddr::from(([10, part(), part(), id as u8], 7441)));
    }

    /// Lets the nodes search until `so` holds, for this time at most. Returns whether it held.
    async fn search(&mut self, links: &mut Links, time: Duration, so: impl Fn(&Links, &[Consensus]) -> bool) -> bool {
        let begun = Instant::now();
        while begun.elapsed() < time && eyes::broken().is_none() {
            links.step(&self.net(), &self.cluster.running());
            self.watch(STEP, |_| false).await;
            if so(links, &self.cluster.running()) {
                return true;
            }
        }
        false
    }
}

fn all_found(links: &Links, nodes: &[Consensus]) -> bool {
    nodes.iter().all(|node| node.takes_part() && nodes.iter().all(|member| links.is_recorded(member.node(), node)))
}
