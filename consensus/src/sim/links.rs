//! Links between nodes that have addresses. A message passes only over a link, and a link needs the right address.
//!
//! The hints and the pace of the note are the product's own. Dialing and the note's file are simulated. There is no
//! mDNS and there are no names, which is the hardest case.

// Included by path, because this crate does not depend on the transport.
#[allow(dead_code)]
#[path = "../../../transport/src/hints.rs"]
mod hints;
#[allow(dead_code)]
#[path = "../../../transport/src/limits.rs"]
mod limits;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::Instant;
use zoneward_base::ids::NodeId;

use self::hints::{HintOrigin, Hints};
use super::net::Net;
use crate::raft::{AddressPollPace, Consensus, Peer};

const IDLE: Duration = Duration::from_millis(limits::IDLE_MS_MAX as u64);

/// The network and the nodes' knowledge of it.
#[derive(Default)]
pub struct Links {
    pub addresses: BTreeMap<NodeId, SocketAddr>,
    /// Nodes whose firewall lets in only those that they call themselves.
    pub walled: BTreeSet<NodeId>,
    /// True while no node reaches the target with the note.
    pub note_is_away: bool,
    pub visits: u64,
    note: BTreeMap<NodeId, SocketAddr>,
    ends: BTreeMap<NodeId, End>,
}

/// The memory of one running node.
#[derive(Default)]
struct End {
    address: Option<SocketAddr>,
    hints: BTreeMap<NodeId, Hints>,
    /// The address of each link that it has dialed, and when that last carried a packet.
    links: BTreeMap<NodeId, (SocketAddr, Instant)>,
    pace: AddressPollPace,
    visited: Option<Instant>,
}

impl Links {
    /// Lets each node search once. Then it cuts all ways without a working link.
    pub fn step(&mut self, net: &Net, running: &[Consensus]) {
        self.ends.retain(|id, _| running.iter().any(|node| node.node() == *id));
        running.iter().for_each(|node| self.gather_hints(node));
        net.heal();
        let all: Vec<NodeId> = self.addresses.keys().copied().collect();
        for (from, to) in all.iter().flat_map(|a| all.iter().map(move |b| (*a, *b))).filter(|(a, b)| a != b) {
            if self.link(from, to).is_none() {
                net.cut(from, to);
            } else if let Some(leader) = net.get(to).filter(|node| node.leader() == Some(to)) {
                self.announce(from, &leader);
                self.announce(to, &leader);
            }
        }
    }

    /// True if a node's membership has the present address of this member.
    pub fn is_recorded(&self, member: NodeId, on: &Consensus) -> bool {
        on.membership().nodes().any(|(id, peer)| *id == member && peer.address.parse() == Ok(self.addresses[id]))
    }

    fn announce(&self, member: NodeId, leader: &Consensus) {
        if !self.is_recorded(member, leader) {
            let (leader, peer) =
                (leader.clone(), Peer { address: self.addresses[&member].to_string(), ..Peer::default() });
            // If this fails, the next step tries again.
            tokio::spawn(async move { drop(leader.set_peer(member, peer).await) });
        }
    }

    fn gather_hints(&mut self, node: &Consensus) {
        let (end, address) = (self.ends.entry(node.node()).or_default(), self.addresses[&node.node()]);
        if end.address.replace(address) != Some(address) {
            end.pace.moved();
        }
        for (id, peer) in node.known() {
            end.hints.entry(id).or_default().set(HintOrigin::Record, &[peer.address]);
        }
        let pause = end.pace.pause(node, |id| end.links.contains_key(&id));
        if !self.note_is_away && pause.is_some_and(|pause| end.visited.is_none_or(|at| at.elapsed() >= pause)) {
            end.visited = Some(Instant::now());
            self.visits += 1;
            for (id, at) in &self.note {
                end.hints.entry(*id).or_default().set(HintOrigin::Note, &[at.to_string()]);
            }
            self.note.insert(node.node(), address);
        }
    }

    /// Keeps a link alive, or dials it. `None` if it carries nothing now.
    fn link(&mut self, from: NodeId, to: NodeId) -> Option<()> {
        self.ends.get_mut(&from)?.links.retain(|_, (_, heard)| heard.elapsed() < IDLE);
        let lets_in = self.ends.contains_key(&to) && (!self.walled.contains(&to) || self.calls(to, from));
        if !lets_in || !self.calls(from, to) {
            return None;
        }
        self.ends.get_mut(&from)?.links.insert(to, (self.addresses[&to], Instant::now()));
        for (end, other) in [(from, to), (to, from)] {
            self.ends.get_mut(&end)?.hints.entry(other).or_default().met(self.addresses[&other]);
        }
        Some(())
    }

    /// True if a node sends packets to the present address of another. It dials only when its old link has ended.
    fn calls(&self, from: NodeId, to: NodeId) -> bool {
        let (end, address) = (&self.ends[&from], self.addresses[&to]);
        match end.links.get(&to) {
            Some((at, _)) => *at == address,
            None => end.hints.get(&to).is_some_and(|hints| hints.addresses().contains(&address)),
        }
    }
}
