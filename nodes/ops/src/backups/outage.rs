//! A target that fails in the middle of a backup is often back in a minute, so a waiting command should not end at
//! once.
//!
//! This file tracks which targets took data while the command watched, and since when they are unreachable. Only those
//! are waited for, up to [`LIMIT`]. A target that was unreachable from the start is not, nor one that went offline with
//! its node.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use zoneward_model::records::State;
use zoneward_sectors::ids::{NodeId, TargetId};

use super::watch::{is_fresh, reaching};
use crate::health::status::NodeStatus;

/// A minute of outage, the minute until a distant target is asked again, and the pause of a step that failed.
pub const LIMIT: Duration = Duration::from_secs(180);

#[derive(Default)]
pub struct Outages {
    /// The number of stored copies on each target at the last update.
    stored: Option<BTreeMap<TargetId, usize>>,
    /// The targets that took data, and when each failed if it has taken none since.
    took: BTreeMap<TargetId, Option<Instant>>,
    /// The nodes that could use each of them last.
    holders: BTreeMap<TargetId, Vec<NodeId>>,
}

impl Outages {
    /// Records the result of a poll. Returns the targets that are waited for now.
    pub fn update(&mut self, state: &State, status: &NodeStatus) -> Vec<TargetId> {
        for target in state.targets.keys() {
            let now: Vec<NodeId> = reaching(*target, status).collect();
            if !now.is_empty() {
                self.holders.insert(*target, now);
            }
        }
        let taking = self.taking(state, status);
        let mut all = self.awaited(&taking, |target| reaching(target, status).next().is_none(), Instant::now());
        let is_reachable = |node: &NodeId| status.reports.get(node).is_some_and(|report| is_fresh(&report));
        all.retain(|target| match self.holders.get(target) {
            Some(holders) => holders.iter().any(is_reachable),
            None => false,
        });
        all.retain(|target| state.usable_targets().any(|t| t.id == *target));
        all
    }

    /// The targets that have taken data since the last update.
    fn taking(&mut self, state: &State, status: &NodeStatus) -> BTreeSet<TargetId> {
        let steps = status.reports.values().flat_map(|r| &r.steps);
        let moving: BTreeSet<u64> = steps.filter(|s| s.done_bytes > 0).map(|s| s.epoch).collect();
        let leased = state.copies.unsettled().filter(|copy| copy.lease.is_some_and(|epoch| moving.contains(&epoch)));
        let mut taking: BTreeSet<TargetId> = leased.filter(|copy| !copy.is_stored()).map(|copy| copy.target).collect();
        let mut stored = BTreeMap::from_iter(state.targets.keys().map(|id| (*id, state.count_stored_on(*id))));
        stored.retain(|_, count| *count > 0);
        if let Some(before) = &self.stored {
            for (target, count) in &stored {
                let count_before = before.get(target).copied().unwrap_or(0);
                if *count > count_before {
                    taking.insert(*target);
                }
            }
        }
        self.stored = Some(stored);
        taking
    }

    /// The targets whose outage is recent. It ends only when its target takes data again, because the daemon's next try
    /// may be half a minute off.
    fn awaited(
        &mut self,
        taking: &BTreeSet<TargetId>,
        is_away: impl Fn(TargetId) -> bool,
        now: Instant,
    ) -> Vec<TargetId> {
        for target in taking {
            self.took.entry(*target).or_default();
        }
        for (target, since) in &mut self.took {
            if is_away(*target) {
                since.get_or_insert(now);
            } else if taking.contains(target) {
                *since = None;
            }
        }
        let is_recent = |since: &Option<Instant>| since.is_some_and(|since| now.duration_since(since) < LIMIT);
        self.took.iter().filter(|(_, since)| is_recent(since)).map(|(target, _)| *target).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_target_that_took_data_is_waited_for_and_only_for_a_while() {
        let (mut outages, start) = (Outages::default(), Instant::now());
        let mut waits = |s, takes: bool, is_away: bool| {
            let taking = takes.then_some(TargetId([1; 16])).into_iter().collect();
            !outages.awaited(&taking, |_| is_away, start + Duration::from_secs(s)).is_empty()
        };
        assert!(!waits(0, false, true), "it is away from the start");
        assert!(!waits(1, true, false) && waits(2, false, true));
        assert!(waits(62, false, false), "it is back, and the daemon has not tried again");
        assert!(!waits(90, true, false));
        assert!(waits(100, false, true) && waits(279, false, true), "the next outage has its own limit");
        assert!(!waits(280, false, true) && !waits(900, false, true), "it is gone for good");
    }
}
