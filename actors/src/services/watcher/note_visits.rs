//! Reads and writes the [address note](super::address_note) on a node's targets, as often as [`AddressPollPace`] says,
//! and hands the addresses that it finds to the links. A target may hang, so each visit has its own thread, and the
//! caller never waits.

use std::collections::{BTreeMap, BTreeSet};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use tracing::warn;
use zoneward_consensus::raft::AddressPollPace;
use zoneward_sectors::ids::{NodeId, TargetId};
use zoneward_transport::HintOrigin;
use zoneward_transport::limits::ADDRESSES_MAX;
use zoneward_zone::util::log::{self, chain};

use super::address_note::{NodeAddresses, NoteVisit};
use crate::node::RunningNode;
use crate::services::TICK;

#[derive(Default)]
pub(super) struct Visits {
    pace: AddressPollPace,
    addresses: Vec<String>,
    targets: BTreeMap<TargetId, Visited>,
}

#[derive(Default)]
struct Visited {
    begun: Option<Instant>,
    /// Each target has a thread of its own, so that one that hangs holds up no other.
    running: Option<JoinHandle<NodeAddresses>>,
    found: NodeAddresses,
}

impl Visits {
    /// Collects finished visits, and begins those that are due. It never waits. Returns the time after which it should
    /// be called again.
    pub fn look(&mut self, node: &RunningNode) -> Duration {
        let Some(parts) = &node.parts else { return Duration::MAX };
        let view = node.cluster.view();
        let others: Vec<NodeId> = node.cluster.members().into_keys().filter(|id| *id != node.id()).collect();
        self.targets.retain(|id, _| view.targets.contains_key(id));
        self.take_in(node, &others);
        self.follow_own_addresses(node);
        let Some(pause) = node.cluster.note_pause(&mut self.pace) else { return Duration::MAX };
        let mut next = Duration::MAX;
        for (id, target) in node.reached() {
            let Some(record) = view.targets.get(&id).filter(|t| !t.paused) else { continue };
            let visited = self.targets.entry(id).or_default();
            let left = match visited.begun {
                Some(at) => pause.saturating_sub(at.elapsed()),
                None => Duration::ZERO,
            };
            if visited.running.is_some() {
                next = next.min(TICK);
                continue;
            }
            if !left.is_zero() {
                next = next.min(left);
                continue;
            }
            next = next.min(TICK);
            let keys = parts.keys.clone();
            let me = node.id();
            let name = record.name.clone();
            let addresses = self.addresses.clone();
            let others = others.clone();
            let thread = std::thread::Builder::new().name("note".into()).spawn(move || {
                let visit = NoteVisit { keys: &keys, target: id, me, addresses: &addresses, others: &others };
                let mut found = NodeAddresses::new();
                if let Err(e) = visit.make(&*target, &mut found)
                    && log::again(("note", id), ()).is_some()
                {
                    warn!(target = name, error = %chain(&e), "this node cannot leave its address on a target");
                }
                found
            });
            visited.begun = Some(Instant::now());
            match thread {
                Ok(thread) => visited.running = Some(thread),
                Err(e) => log::dropped::<(), _>("check the address record on a target", Err(e)),
            }
        }
        next
    }

    fn follow_own_addresses(&mut self, node: &RunningNode) {
        let addresses = node.cluster.addresses();
        if BTreeSet::from_iter(&addresses) != BTreeSet::from_iter(&self.addresses) {
            self.addresses = addresses;
            self.pace.moved();
            // The new network may lead to targets that the old one did not.
            for target in node.away().into_keys() {
                node.doubt(target);
            }
        }
    }

    fn take_in(&mut self, node: &RunningNode, others: &[NodeId]) {
        let mut news = false;
        for visited in self.targets.values_mut() {
            let Some(thread) = visited.running.take_if(|thread| thread.is_finished()) else { continue };
            let Ok(found) = thread.join() else { continue };
            if !found.is_empty() && found != visited.found {
                node.cluster.rouse();
            }
            visited.found = found;
            news = true;
        }
        if !news {
            return;
        }
        for id in others {
            // The targets take turns, so that an old line on one cannot push out the new line on another.
            let nth = |n| self.targets.values().filter_map(move |visited| visited.found.get(id)?.get(n));
            let mut seen = BTreeSet::<&String>::new();
            let places: Vec<String> = (0..ADDRESSES_MAX).flat_map(nth).filter(|p| seen.insert(*p)).cloned().collect();
            log::dropped("record a node's address", node.cluster.endpoint().set_hints(*id, HintOrigin::Note, &places));
        }
    }
}
