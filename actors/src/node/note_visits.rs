//! Decides when a node visits the [note](super::address_note) on its targets: only while it misses a member.

use std::collections::{BTreeMap, BTreeSet};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use tracing::warn;
use zoneward_consensus::model::Standing;
use zoneward_sectors::ids::{NodeId, TargetId};
use zoneward_transport::Origin;
use zoneward_transport::limits::ADDRESSES_MAX;

use super::Node;
use super::address_note::{Places, Visit};
use crate::log::{self, chain};

/// The first visit comes this long after a member's link has ended. The other hints cost nothing, so they go first.
const MISSED: Duration = Duration::from_secs(5);
/// Visits are frequent for this long after a change. Later they are rare, because each may cost money.
const EAGER: Duration = Duration::from_secs(60);
const PAUSE_EAGER: Duration = Duration::from_secs(3);
const PAUSE_WITHOUT_LEADER: Duration = Duration::from_secs(20);
const PAUSE_WITH_LEADER: Duration = Duration::from_secs(60);

/// The visits of one node.
#[derive(Default)]
pub(super) struct Visits {
    /// Since when each member has had no link.
    missed: BTreeMap<NodeId, Instant>,
    addresses: Vec<String>,
    moved: Option<Instant>,
    targets: BTreeMap<TargetId, Visited>,
}

#[derive(Default)]
struct Visited {
    begun: Option<Instant>,
    /// Each target has a thread of its own, so that one that hangs holds up no other.
    running: Option<JoinHandle<Places>>,
    found: Places,
}

impl Visits {
    /// Takes in the visits that have ended, and begins those that are due. It never waits.
    pub fn look(&mut self, node: &Node) {
        let Some(parts) = &node.parts else { return };
        let view = node.cluster.view();
        let others: Vec<NodeId> = node.cluster.members().into_keys().filter(|id| *id != node.id()).collect();
        self.targets.retain(|id, _| view.targets.contains_key(id));
        self.take_in(node, &others);
        self.follow_own_addresses(node);
        let Some(pause) = self.pause(node, &others) else { return };
        for (id, target) in node.reached() {
            let Some(record) = view.targets.get(&id).filter(|t| !t.paused) else { continue };
            let visited = self.targets.entry(id).or_default();
            if visited.running.is_some() || visited.begun.is_some_and(|at| at.elapsed() < pause) {
                continue;
            }
            let (keys, me, name) = (parts.keys.clone(), node.id(), record.name.clone());
            let (addresses, others) = (self.addresses.clone(), others.clone());
            let thread = std::thread::Builder::new().name("note".into()).spawn(move || {
                let visit = Visit { keys: &keys, target: id, me, addresses: &addresses, others: &others };
                let mut found = Places::new();
                if let Err(e) = visit.make(&*target, &mut found)
                    && log::again(("note", id), ()).is_some()
                {
                    warn!(target = name, error = chain(&e), "this node cannot leave its address on a target");
                }
                found
            });
            visited.begun = Some(Instant::now());
            log::dropped("visit the note on a target", thread.map(|thread| visited.running = Some(thread)));
        }
    }

    fn follow_own_addresses(&mut self, node: &Node) {
        let addresses = node.cluster.addresses();
        if BTreeSet::from_iter(&addresses) != BTreeSet::from_iter(&self.addresses) {
            (self.addresses, self.moved) = (addresses, Some(Instant::now()));
            // The new network may lead to targets that the old one did not.
            node.away().into_keys().for_each(|target| node.doubt(target));
        }
    }

    /// The pause between two visits to a target. `None` if nobody is missed.
    fn pause(&mut self, node: &Node, others: &[NodeId]) -> Option<Duration> {
        let (view, led) = (node.cluster.view(), node.cluster.takes_part());
        let given_up = |id: &NodeId| led && view.nodes.get(id).is_some_and(|n| n.standing == Standing::Faulty);
        let missed = others.iter().filter(|id| node.cluster.endpoint().linked_at(**id).is_none() && !given_up(id));
        self.missed = missed.map(|id| (*id, self.missed.get(id).copied().unwrap_or_else(Instant::now))).collect();
        let eager = self.missed.values().chain(&self.moved).any(|since| since.elapsed() < EAGER);
        self.missed.values().any(|since| since.elapsed() >= MISSED).then_some(match (eager, led) {
            (true, _) => PAUSE_EAGER,
            (false, false) => PAUSE_WITHOUT_LEADER,
            (false, true) => PAUSE_WITH_LEADER,
        })
    }

    fn take_in(&mut self, node: &Node, others: &[NodeId]) {
        let mut news = false;
        for visited in self.targets.values_mut() {
            if let Some(Ok(found)) = visited.running.take_if(|thread| thread.is_finished()).map(JoinHandle::join) {
                (visited.found, news) = (found, true);
            }
        }
        for id in others.iter().filter(|_| news) {
            // The targets take turns, so that an old line on one cannot push out the new line on another.
            let nth = |n| self.targets.values().filter_map(move |visited| visited.found.get(id)?.get(n));
            let mut seen = BTreeSet::<&String>::new();
            let places: Vec<String> = (0..ADDRESSES_MAX).flat_map(nth).filter(|p| seen.insert(*p)).cloned().collect();
            log::dropped("note where a node is", node.cluster.endpoint().set_hints(*id, Origin::Note, &places));
        }
    }
}
