//! A node must date its proposals, but cannot trust its own wall clock.
//!
//! So it polls the clocks of the other nodes, and advances each answer with its own monotonic (*steady*) clock.
//! [`read`] decides which of them counts. The leader redates the proposals of other nodes. So a wrong clock changes the
//! zone's time only if no other clock is received. None of this is replicated, and the caller passes in this machine's
//! clocks.

use std::collections::BTreeMap;

use zoneward_base::ids::NodeId;

use super::{AgreedTime, SLACK_MS, UNSET_MS, read};
use crate::planted::{Bug, planted};
use crate::records::State;

/// The zone's time goes back only after this long, ms: a machine that has just started may not have set its clock yet.
const BACK_AFTER_MS: u64 = 120_000;
/// The clock of a silent node still counts for this long, ms.
const SILENT_MS: u64 = 12 * 3_600_000;

#[derive(Clone, Copy, Debug)]
pub struct LocalClocks {
    /// Milliseconds since 1970, by the clock that people set.
    pub wall_ms: u64,
    /// Milliseconds that passed since the machine started, sleep included.
    pub steady_ms: u64,
}

/// A clock that was read before. It advances with the steady clock of this machine.
#[derive(Clone, Copy, Debug)]
struct ClockSample {
    clock_ms: u64,
    steady_ms: u64,
}

impl ClockSample {
    fn now(self, here: LocalClocks) -> u64 {
        self.clock_ms.saturating_add(here.steady_ms.saturating_sub(self.steady_ms))
    }
}

/// The clock of another node.
#[derive(Clone, Copy, Debug)]
struct PeerClock {
    clock: ClockSample,
    /// True if the node answered when it was last asked.
    answers: bool,
}

impl PeerClock {
    fn is_recent(&self, here: LocalClocks) -> bool {
        here.steady_ms.saturating_sub(self.clock.steady_ms) < SILENT_MS
    }
}

#[derive(Clone, Copy, Debug)]
pub struct ClockAnswer {
    pub clock_ms: u64,
    pub level: u32,
    /// Its [`Node::incarnation`](crate::records::Node::incarnation).
    pub incarnation: u64,
}

impl ClockAnswer {
    /// The node's feature level, unless it has started again since. It may have gone back to an older release then.
    pub fn current_level(&self, state: &State, node: NodeId) -> Option<u32> {
        let has_restarted = state.nodes.get(&node).is_some_and(|record| record.incarnation > self.incarnation);
        if has_restarted { None } else { Some(self.level) }
    }
}

/// The clocks that this node knows of.
#[derive(Debug, Default)]
pub struct Clocks {
    /// Clocks of nodes that responded recently. `None` if no node was asked yet.
    others: Option<BTreeMap<NodeId, PeerClock>>,
    /// The last answer of each node, however old.
    said: BTreeMap<NodeId, ClockAnswer>,
    /// The time that was last read.
    last: Option<ClockSample>,
    /// When the zone's time was first found to be ahead of all clocks, by the steady clock.
    behind_ms: Option<u64>,
}

impl Clocks {
    /// Records the answers after all other nodes were asked.
    pub fn hear(&mut self, answers: &BTreeMap<NodeId, ClockAnswer>, here: LocalClocks) {
        let others = self.others.get_or_insert_with(BTreeMap::new);
        // The last reading was made without the new clocks. If it is far ahead of one, it must not rule that one out.
        let new_clocks = answers.iter().filter(|(id, _)| !others.contains_key(id)).map(|(_, said)| said.clock_ms);
        if let Some(earliest) = new_clocks.filter(|ms| *ms >= UNSET_MS).min()
            && let Some(last) = self.last
            && last.clock_ms > earliest.saturating_add(SLACK_MS)
            && !planted(Bug::WrongTimeKept)
        {
            self.last = None;
        }
        for heard in others.values_mut() {
            heard.answers = false;
        }
        for (id, said) in answers {
            let clock = ClockSample { clock_ms: said.clock_ms, steady_ms: here.steady_ms };
            others.insert(*id, PeerClock { clock, answers: true });
        }
        others.retain(|_, heard| heard.is_recent(here));
        self.said.extend(answers);
    }

    /// The time that these clocks give together: this machine's, those of nodes that answer, and, if `with_silent`,
    /// those of nodes that answered recently.
    fn together(&self, last_ms: u64, with_silent: bool, here: LocalClocks) -> Option<AgreedTime> {
        let counts = |heard: &&PeerClock| heard.answers || (with_silent && heard.is_recent(here));
        let others = self.others.iter().flat_map(BTreeMap::values).filter(counts);
        read(last_ms, std::iter::once(here.wall_ms).chain(others.map(|heard| heard.clock.now(here))))
    }

    /// The time by the clocks of the nodes that answer. A silent node's clock still prevents another one that is ahead
    /// from counting, but never moves the time forward by itself.
    fn agreed(&self, last_ms: u64, here: LocalClocks) -> Option<AgreedTime> {
        let of_answering = self.together(last_ms, false, here)?;
        match self.together(last_ms, true, here) {
            Some(of_all) if !of_answering.back && of_all.now_ms < of_answering.now_ms => Some(of_all),
            _ => Some(of_answering),
        }
    }

    /// Reads the time. `last_ms` is the latest time in the state. Until the other nodes were asked once, and if no
    /// clock was ever set, the time advances with the steady clock.
    pub fn read(&mut self, last_ms: u64, alone: bool, here: LocalClocks) -> AgreedTime {
        let previous = self.last.unwrap_or(ClockSample { clock_ms: last_ms, steady_ms: here.steady_ms });
        let has_asked = alone || self.has_asked();
        let mut reading = match self.agreed(last_ms.max(previous.clock_ms), here) {
            Some(agreed) if has_asked => agreed,
            _ => AgreedTime { now_ms: previous.now(here).max(last_ms), back: false },
        };
        self.last = Some(ClockSample { clock_ms: reading.now_ms, steady_ms: here.steady_ms });
        if reading.back {
            let behind_since_ms = *self.behind_ms.get_or_insert(here.steady_ms);
            reading.back = here.steady_ms.saturating_sub(behind_since_ms) >= BACK_AFTER_MS;
        } else {
            self.behind_ms = None;
        }
        reading
    }

    /// True if the other nodes were asked for their clocks, even if none answered.
    pub fn has_asked(&self) -> bool {
        self.others.is_some()
    }

    /// True if another node's clock was received recently.
    pub fn knows_another(&self) -> bool {
        self.others.as_ref().is_some_and(|others| !others.is_empty())
    }

    /// True if a node reported that it supports a feature level. After a restart, only the zone's own level is sure.
    pub fn speaks(&self, state: &State, node: NodeId, level: u32) -> bool {
        let reported = self.said.get(&node).and_then(|said| said.current_level(state, node));
        reported.unwrap_or(state.feature_level()) >= level
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::LEVEL;

    const HOUR: u64 = SLACK_MS;
    const DAY: u64 = 24 * HOUR;
    /// A moment of 2027.
    const NOW: u64 = 1_800_000_000_000;

    fn here(wall_ms: u64, steady_ms: u64) -> LocalClocks {
        LocalClocks { wall_ms, steady_ms }
    }

    fn said(clock_ms: u64, level: u32) -> BTreeMap<NodeId, ClockAnswer> {
        [(NodeId([2; 16]), ClockAnswer { clock_ms, level, incarnation: 1 })].into()
    }

    #[test]
    fn a_node_whose_clock_is_ahead_follows_the_others_once_it_has_heard_them() {
        let (mut clocks, ahead) = (Clocks::default(), NOW + 3650 * DAY);
        assert_eq!(
            clocks.read(NOW, false, here(ahead, 0)),
            AgreedTime { now_ms: NOW, back: false },
            "nobody was heard yet"
        );
        clocks.hear(&said(NOW + 5_000, 2), here(ahead, 0));
        assert_eq!(clocks.read(NOW, false, here(ahead, 0)).now_ms, NOW + 5_000);
        // A clock that was heard advances, even while the machine sleeps.
        assert_eq!(clocks.read(NOW, false, here(ahead + DAY, DAY)).now_ms, NOW + 5_000 + DAY);
        // Alone again, the node only has its own clock.
        clocks.hear(&BTreeMap::new(), here(ahead + DAY, DAY));
        assert_eq!(clocks.read(NOW, false, here(ahead + DAY, DAY)).now_ms, ahead + DAY);
    }

    #[test]
    fn a_silent_clock_holds_time_back_for_half_a_day_and_never_moves_it_forward() {
        let (mut clocks, ahead) = (Clocks::default(), NOW + 3650 * DAY);
        let (long, none) = (SILENT_MS - 1, BTreeMap::new());
        clocks.hear(&said(NOW + 5_000, 2), here(ahead, 0));
        // One answer is missing, then all are.
        for steady in [30_000, 60_000, long] {
            clocks.hear(&none, here(ahead + steady, steady));
            assert_eq!(clocks.read(NOW, false, here(ahead + steady, steady)).now_ms, NOW + 5_000 + steady);
        }
        assert_eq!(clocks.read(NOW, false, here(ahead + long + 1, long + 1)).now_ms, ahead + long + 1);
        // The silent clock was ahead itself. This machine's clock is right, a little behind, or far behind.
        for (wall, wanted) in [(NOW + 7, NOW + 7), (NOW - 7, NOW), (NOW - DAY, NOW - DAY)] {
            let mut clocks = Clocks::default();
            clocks.hear(&said(ahead, 2), here(wall, 0));
            clocks.hear(&none, here(wall, 0));
            assert_eq!(clocks.read(NOW, false, here(wall, 0)).now_ms, wanted);
        }
    }

    #[test]
    fn a_slow_answer_does_not_let_a_wrong_clock_count() {
        let (mut clocks, ahead) = (Clocks::default(), NOW + 3650 * DAY);
        clocks.hear(&said(NOW + 5_000, 2), here(ahead, 0));
        assert_eq!(clocks.read(NOW, false, here(ahead, 0)).now_ms, NOW + 5_000);
        clocks.hear(&said(NOW + 5_010, 2), here(ahead + 900, 900));
        assert_eq!(clocks.read(NOW, false, here(ahead + 900, 900)).now_ms, NOW + 5_010);
        clocks.hear(&said(NOW + 5_020, 2), here(ahead + 1_900, 1_900));
        assert_eq!(clocks.read(NOW + 6_000, false, here(ahead + 1_900, 1_900)).now_ms, NOW + 6_000);
    }

    #[test]
    fn time_goes_on_although_a_clock_was_never_set() {
        let mut clocks = Clocks::default();
        assert_eq!(clocks.read(NOW, true, here(5, 0)).now_ms, NOW);
        assert_eq!(clocks.read(NOW, true, here(5 + DAY, DAY)).now_ms, NOW + DAY);
        assert_eq!(clocks.read(NOW, true, here(NOW + 2 * DAY, DAY + 1)).now_ms, NOW + 2 * DAY, "now it is set");
    }

    #[test]
    fn the_zones_time_goes_back_late_and_its_calendar_at_once() {
        let (mut clocks, ahead) = (Clocks::default(), NOW + 40 * DAY);
        assert_eq!(clocks.read(ahead, true, here(NOW, 0)), AgreedTime { now_ms: NOW, back: false });
        let wait = BACK_AFTER_MS;
        assert!(!clocks.read(ahead, true, here(NOW + wait - 1, wait - 1)).back);
        assert_eq!(clocks.read(ahead, true, here(NOW + wait, wait)), AgreedTime { now_ms: NOW + wait, back: true });
        assert!(!clocks.read(NOW + wait, true, here(NOW + wait, wait)).back, "it has gone back");
        // A machine that has set its clock meanwhile was not ahead.
        let mut clocks = Clocks::default();
        clocks.read(NOW, true, here(NOW - 40 * DAY, 0));
        assert_eq!(clocks.read(NOW, true, here(NOW + wait, wait)), AgreedTime { now_ms: NOW + wait, back: false });
    }

    #[test]
    fn small_differences_never_set_the_time_back() {
        let mut clocks = Clocks::default();
        clocks.read(NOW, false, here(NOW + 2_000, 0));
        clocks.hear(&said(NOW + 1, 1), here(NOW + 2_000, 0));
        let first = clocks.read(NOW, false, here(NOW + 2_000, 0)).now_ms;
        clocks.hear(&said(NOW - 500, 1), here(NOW + 2_000, 10));
        assert!(clocks.read(NOW, false, here(NOW + 2_010, 10)).now_ms >= first);
    }

    #[test]
    fn a_node_that_was_never_heard_speaks_only_the_level_of_the_zone() {
        let mut clocks = Clocks::default();
        clocks.hear(&said(NOW, LEVEL), here(NOW, 0));
        // A node that has fallen silent still speaks its level.
        clocks.hear(&BTreeMap::new(), here(NOW, 0));
        let state = State::default();
        assert!(clocks.speaks(&state, NodeId([2; 16]), LEVEL) && !clocks.speaks(&state, NodeId([3; 16]), LEVEL));
        assert!(clocks.speaks(&state, NodeId([3; 16]), state.feature_level()));
    }

    #[test]
    fn a_level_counts_only_until_the_next_start_of_its_node() {
        let (mut clocks, mut state, id) = (Clocks::default(), State::default(), NodeId([2; 16]));
        clocks.hear(&said(NOW, LEVEL), here(NOW, 0));
        for (incarnation, speaks) in [(0, true), (1, true), (2, false)] {
            let node = serde_json::json!({
                "id": id, "name": "", "public_key": "", "certificate": "", "joined_ms": 0, "incarnation": incarnation,
            });
            state.nodes.insert(id, serde_json::from_value(node).unwrap());
            assert_eq!(clocks.speaks(&state, id, LEVEL), speaks, "after start {incarnation}");
        }
    }
}
