//! Caches the ratings. Each page shows one, and computing them scans all checkpoints.

use parking_lot::{Mutex, MutexGuard};
use zoneward_model::health::safety_rating::{Observations, SILENT_MS, SafetyRatings, levels};
use zoneward_model::records::State;

/// Cache lifetime per checkpoint, and its maximum, ms. Only ages grow meanwhile.
const EACH_MS: u64 = 20;
const KEPT_MAX_MS: u64 = 60_000;

#[derive(Default)]
pub struct Kept(Mutex<Option<Last>>);

struct Last {
    revision: u64,
    seen: Observations,
    at_ms: u64,
    levels: SafetyRatings,
}

impl Kept {
    fn last(&self) -> MutexGuard<'_, Option<Last>> {
        self.0.lock()
    }

    pub fn of(&self, state: &State, seen: Observations, now_ms: u64) -> SafetyRatings {
        self.or_else(state, seen, now_ms, |seen| levels(state, seen, now_ms))
    }

    /// Lets the next caller compute them anew.
    pub fn forget(&self) {
        *self.last() = None;
    }

    fn or_else(
        &self,
        state: &State,
        seen: Observations,
        now_ms: u64,
        compute: impl FnOnce(&Observations) -> SafetyRatings,
    ) -> SafetyRatings {
        // Of the nodes' last contact times, only silence counts.
        let mut outline = seen.clone();
        for at in outline.cluster.iter_mut().flat_map(|cluster| cluster.heard_ms.values_mut()) {
            *at = u64::from(now_ms.saturating_sub(*at) < SILENT_MS);
        }
        let kept_ms = KEPT_MAX_MS.min(state.checkpoints.len() as u64 * EACH_MS);
        let holds = |l: &&Last| l.revision == state.revision && l.seen == outline && l.at_ms.abs_diff(now_ms) < kept_ms;
        if let Some(last) = self.last().as_ref().filter(holds) {
            return last.levels.clone();
        }
        let levels = compute(&seen);
        *self.last() = Some(Last { revision: state.revision, seen: outline, at_ms: now_ms, levels: levels.clone() });
        levels
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};
    use zoneward_model::health::safety_rating::ClusterObservation;
    use zoneward_sectors::ids::{CheckpointId, NodeId};

    use super::*;

    #[test]
    fn levels_are_computed_again_after_a_change_a_silence_or_some_time() {
        let (kept, mut state, node) = (Kept::default(), State::default(), NodeId([1; 16]));
        for id in (0..100).map(|n| CheckpointId([n; 16])) {
            let c = json!({"id": id, "seq": 1, "kind": "full", "state": "published", "node": node, "started_ms": 0, "tasks": []});
            state.checkpoints.insert(id, from_value(c).unwrap());
        }
        let computes = |state: &State, heard_ms: u64, now_ms: u64| {
            let cluster =
                Some(ClusterObservation { heard_ms: [(node, heard_ms)].into(), ..ClusterObservation::default() });
            let mut did = false;
            kept.or_else(state, Observations { cluster, ..Observations::default() }, now_ms, |seen| {
                did = true;
                levels(state, seen, now_ms)
            });
            did
        };
        let now = SILENT_MS;
        assert!(computes(&state, now, now) && !computes(&state, now + 900, now + 1999));
        assert!(computes(&state, now, now + 2000) && computes(&state, 0, now + 2000));
        state.revision += 1;
        assert!(computes(&state, 0, now + 2000) && !computes(&state, 1, now + 2001));
    }
}
