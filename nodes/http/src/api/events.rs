//! Live changes as server-sent events, whose ids are revisions of the state.
//!
//! While somebody listens, and for [`LINGER`] after, one thread diffs the state and keeps the last [`EVENTS_MAX`]
//! differences. Each stream reads them at its own pace; one that reconnects too late, or reads too slowly, has to read
//! everything again (`resync`). While nobody listens nothing is compared and no old state is held.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::watch;
use zoneward_actors::node::RunningNode;
use zoneward_actors::services::{Service, StopSignal};
use zoneward_model::records::State;
use zoneward_sectors::ids::TokenId;
use zoneward_zone::errors::ZoneError;

use super::Problem;
use super::difference::{StateEvent, StateSnapshot, diff};

/// Differences that are kept.
const EVENTS_MAX: usize = 512;
/// Streams of one token, and of the node.
pub const STREAMS_OF_TOKEN_MAX: usize = 8;
pub const STREAMS_MAX: usize = 64;
/// Changes within this time are one event. For a large state it grows, up to the second value, so that comparing takes
/// at most a tenth of it.
const TOGETHER: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(1));
/// A client that reconnects within this time continues where it was.
const LINGER: Duration = Duration::from_secs(300);
/// How long it takes at most until a stop is seen.
const LOOK: Duration = Duration::from_millis(250);

pub const TOPICS: [&str; 7] = ["zone", "nodes", "sources", "targets", "checkpoints", "sectors", "steps"];

#[derive(Debug)]
pub enum NextEvent {
    Event(Arc<StateEvent>),
    /// The events in between are no longer kept: continue from this revision.
    Resync(u64),
    Wait,
}

#[derive(Default)]
struct Ring {
    /// The newest state compared; none while nobody listens.
    base: Option<StateSnapshot>,
    /// The revision before the oldest event, and that of `base`.
    start: u64,
    end: u64,
    events: VecDeque<Arc<StateEvent>>,
}

impl Ring {
    fn add(&mut self, new: StateSnapshot) {
        self.events.extend(self.base.as_ref().map(|old| Arc::new(diff(old, &new))));
        self.end = new.state.revision;
        self.base = Some(new);
        while self.events.len() > EVENTS_MAX {
            self.start = self.events.pop_front().map_or(self.start, |e| e.revision);
        }
    }
}

#[derive(Default)]
pub struct Events {
    ring: Mutex<Ring>,
    newest: watch::Sender<u64>,
    stopped: AtomicBool,
    streams: Mutex<Streams>,
}

#[derive(Debug, Default)]
struct Streams {
    of: BTreeMap<TokenId, usize>,
    /// When the last of them ended.
    ended: Option<Instant>,
}

impl Events {
    /// The revision to compare the next one with; `None` while nobody listens.
    fn base(&self, now: Instant) -> Option<u64> {
        let mut ring = self.ring.lock();
        let streams = self.streams.lock();
        let lingers = streams.ended.is_some_and(|at| now.saturating_duration_since(at) < LINGER);
        if streams.of.is_empty() && !lingers {
            *ring = Ring::default();
        }
        ring.base.is_some().then_some(ring.end)
    }

    /// Returns the node's state. While somebody listens, an event ends at it.
    pub fn advance(&self, node: &RunningNode) -> Arc<State> {
        // The state is taken under the lock, so that the events cannot have passed it.
        let mut ring = self.ring.lock();
        let state = node.cluster.view();
        if ring.base.is_none() || state.revision <= ring.end {
            return state;
        }
        let new = StateSnapshot::of(node);
        let state = new.state.clone();
        ring.add(new);
        self.newest.send_replace(ring.end);
        state
    }

    pub fn after(&self, revision: u64) -> NextEvent {
        let ring = self.ring.lock();
        let next = match ring.events.binary_search_by_key(&revision, |e| e.revision) {
            Ok(i) => i + 1,
            Err(_) if revision == ring.start => 0,
            // From the middle of an event, a client would miss a record that came and went within it.
            Err(_) => return NextEvent::Resync(ring.end),
        };
        ring.events.get(next).map_or(NextEvent::Wait, |e| NextEvent::Event(e.clone()))
    }

    /// Signals when there may be something new.
    pub fn subscribe(&self) -> watch::Receiver<u64> {
        self.newest.subscribe()
    }

    pub fn stopped(&self) -> bool {
        self.stopped.load(Ordering::Relaxed)
    }

    pub fn stop(&self) {
        self.stopped.store(true, Ordering::Relaxed);
        self.newest.send_modify(|_| {});
    }

    /// Takes a slot for a stream that begins with the current state.
    pub fn enter(self: &Arc<Self>, token: TokenId, view: StateSnapshot) -> Result<StreamSlot, Problem> {
        let mut streams = self.streams.lock();
        if streams.of.values().sum::<usize>() >= STREAMS_MAX {
            return Err(Problem::too_many(&t!("this node already has 64 event streams open"), 15));
        }
        let own = streams.of.entry(token).or_default();
        if *own >= STREAMS_OF_TOKEN_MAX {
            return Err(Problem::too_many(&t!("the token already has 8 event streams open"), 15));
        }
        *own += 1;
        // From here on, the base for comparisons is kept.
        drop(streams);
        let mut ring = self.ring.lock();
        if ring.base.is_none() {
            let revision = view.state.revision;
            *ring = Ring { base: Some(view), start: revision, end: revision, events: VecDeque::new() };
        }
        Ok(StreamSlot { events: self.clone(), token })
    }
}

/// Counts one open stream against the limits, until it is dropped.
pub struct StreamSlot {
    events: Arc<Events>,
    token: TokenId,
}

impl Drop for StreamSlot {
    fn drop(&mut self) {
        let mut streams = self.events.streams.lock();
        let left = streams.of.get(&self.token).map_or(0, |n| n.saturating_sub(1));
        if left == 0 {
            streams.of.remove(&self.token);
        } else {
            streams.of.insert(self.token, left);
        }
        if streams.of.is_empty() {
            streams.ended = Some(Instant::now());
        }
    }
}

/// The service that follows the state while somebody listens.
pub struct EventFeed(pub Arc<Events>);

impl Service for EventFeed {
    fn name(&self) -> &'static str {
        "events"
    }

    fn run(&self, node: &Arc<RunningNode>, stop: &StopSignal) -> Result<(), ZoneError> {
        let events = &self.0;
        while stop.pause(Duration::ZERO) {
            let old = match events.base(Instant::now()) {
                Some(old) if !events.stopped() => old,
                _ => {
                    stop.nap(node, LOOK);
                    continue;
                }
            };
            let next = async { tokio::time::timeout(LOOK, node.cluster.applied_beyond(Some(old))).await };
            match node.cluster.runtime().block_on(next) {
                Err(_) => {
                    stop.nap(node, Duration::ZERO);
                }
                Ok(None) => events.stop(),
                Ok(Some(_)) => {
                    let begun = Instant::now();
                    events.advance(node);
                    stop.pause((begun.elapsed() * 9).clamp(TOGETHER.0, TOGETHER.1));
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::difference::{CHANGES_MAX, Change};
    use std::collections::BTreeSet;
    use zoneward_model::records::Lease;
    use zoneward_sectors::ids::NodeId;

    fn with_leases(revision: u64, epochs: std::ops::Range<u64>) -> StateSnapshot {
        let lease = |epoch| Lease { epoch, node: NodeId::default(), incarnation: 1, work: Vec::new(), since_ms: 0 };
        let state = State { revision, leases: epochs.map(|e| (e, lease(e))).collect(), ..State::default() };
        StateSnapshot { state: Arc::new(state), ..StateSnapshot::default() }
    }

    fn all() -> BTreeSet<&'static str> {
        TOPICS.into()
    }

    #[test]
    fn event_names_added_and_removed_records() {
        let event = diff(&with_leases(1, 1..3), &with_leases(2, 2..4));
        let change = |id: &str, change| Change { topic: "steps", id: id.into(), change };
        assert_eq!(event.changes, [change("3", "put"), change("1", "gone")]);
        let text = event.text(&all()).unwrap();
        assert!(text.starts_with("event: change\nid: 2\ndata: {") && text.ends_with("}\n\n"), "{text}");
        assert_eq!(event.text(&["nodes"].into()), None);
    }

    #[test]
    fn an_event_is_bounded_and_says_so() {
        let event = diff(&with_leases(1, 0..0), &with_leases(2, 0..1000));
        assert_eq!((event.changes.len(), event.more.len()), (CHANGES_MAX, 1));
        assert!(event.text(&["steps"].into()).unwrap().contains("\"more\":[\"steps\"]"));
    }

    #[test]
    fn stream_resumes_at_its_revision_while_the_events_are_kept() {
        let events = Arc::new(Events::default());
        let _slot = events.enter(TokenId([1; 16]), with_leases(10, 0..0)).unwrap();
        let add = |new| events.ring.lock().add(new);
        assert!(matches!(events.after(10), NextEvent::Wait));
        assert!(matches!(events.after(9), NextEvent::Resync(10)));
        for i in 0..EVENTS_MAX as u64 {
            add(with_leases(11 + i, i..i + 1));
        }
        let mut at = 10;
        let mut seen = 0;
        while let NextEvent::Event(e) = events.after(at) {
            assert_eq!(e.revision, at + 1);
            (at, seen) = (e.revision, seen + 1);
        }
        assert_eq!(seen, EVENTS_MAX);
        add(with_leases(at + 5, 1..2));
        assert!(matches!(events.after(10), NextEvent::Resync(end) if end == at + 5));
        assert!(matches!(events.after(11), NextEvent::Event(e) if e.revision == 12));
        // An entry that changes nothing that is shown sends nothing, and does not hold anybody up.
        add(with_leases(at + 6, 1..2));
        assert!(matches!(events.after(at + 5), NextEvent::Event(e) if e.text(&all()).is_none()));
        assert!(matches!(events.after(at + 6), NextEvent::Wait));
        assert!(matches!(events.after(at + 2), NextEvent::Resync(_)), "no event of this node ends there");
    }

    #[test]
    fn streams_are_limited_per_token_and_node_and_closing_frees_a_slot() {
        let events = Arc::new(Events::default());
        let enter = |n: usize| events.enter(TokenId([n as u8; 16]), StateSnapshot::default());
        let mut places: Vec<StreamSlot> = (0..STREAMS_OF_TOKEN_MAX).map(|_| enter(0).unwrap()).collect();
        assert_eq!(enter(0).err().map(|p| p.status.as_u16()), Some(429));
        places.pop();
        places.push(enter(0).unwrap());
        for n in STREAMS_OF_TOKEN_MAX..STREAMS_MAX {
            places.push(enter(n).unwrap());
        }
        assert_eq!(enter(99).err().map(|p| p.status.as_u16()), Some(429));
        places.clear();
        assert!(events.streams.lock().of.is_empty());
    }

    #[test]
    fn nothing_is_compared_while_nobody_listens() {
        let (events, first) = (Arc::new(Events::default()), with_leases(7, 0..1));
        let view = first.state.clone();
        let now = Instant::now();
        assert!(events.base(now).is_none());
        let place = events.enter(TokenId([1; 16]), first).unwrap();
        assert_eq!(events.base(now), Some(7));
        drop(place);
        assert!(events.base(Instant::now()).is_some(), "who lost its connection comes back");
        assert!(events.base(Instant::now() + LINGER).is_none());
        assert_eq!(Arc::strong_count(&view), 1, "no old state is held");
        // It begins anew where the state is then; what was before is not known any more.
        let _slot = events.enter(TokenId([1; 16]), with_leases(9, 0..0)).unwrap();
        assert!(matches!((events.after(7), events.after(9)), (NextEvent::Resync(9), NextEvent::Wait)));
    }
}
