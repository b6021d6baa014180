//! The lines for repaired damage. The state keeps a damaged copy beside its replacement, so none is missed, however
//! quick the repair was.

use std::collections::BTreeMap;

use zoneward_model::health::safety_rating::DAY_MS;
use zoneward_model::records::{Copy, CopyState, State};
use zoneward_sectors::ids::{SectorId, TargetId};

use super::{ActivityEvent, ActivityLine};

/// One line for each target, with the repairs that ended after those of `known`.
pub fn since(state: &State, known: &[ActivityLine]) -> Vec<ActivityLine> {
    let mut ended: BTreeMap<TargetId, Vec<u64>> = BTreeMap::new();
    for (target, at_ms) in replaced(state) {
        ended.entry(target).or_default().push(at_ms);
    }
    let line = |(id, mut times): (TargetId, Vec<u64>)| {
        let target = id.to_string();
        let target_name = state.targets.get(&id)?.name.clone();
        let noted_ms = known.iter().rfind(|line| line.repaired() == Some(&target)).map(|line| line.at_ms);
        times.retain(|at_ms| Some(*at_ms) > noted_ms);
        let event = ActivityEvent::Repair { target, target_name, copies: times.len() as u64 };
        Some(ActivityLine::new(times.into_iter().max()?, event))
    };
    ended.into_iter().filter_map(line).collect()
}

/// The target of each damaged or lost copy that has a replacement, and when that was stored.
fn replaced(state: &State) -> Vec<(TargetId, u64)> {
    // If a replacement was itself damaged later, only that one counts.
    let mut bad: BTreeMap<(SectorId, TargetId), u64> = BTreeMap::new();
    for copy in state.copies.unsettled().filter(|c| matches!(c.state, CopyState::Damaged | CopyState::Lost)) {
        let stored_ms = bad.entry((copy.sector, copy.target)).or_default();
        *stored_ms = copy.stored_ms.max(*stored_ms);
    }
    let of = |((sector, target), bad_ms): ((SectorId, TargetId), u64)| {
        let all: Vec<&Copy> = state.copies.of(sector).filter(|c| c.is_stored()).collect();
        let later = || all.iter().filter(|c| c.stored_ms > bad_ms);
        // A copy on another target replaces it only if the sector has all its copies again.
        let is_enough = all.len() >= usize::from(state.sectors.get(&sector)?.copies_wanted);
        let elsewhere = if is_enough { later().max_by_key(|c| c.stored_ms) } else { None };
        Some((target, later().find(|c| c.target == target).or(elsewhere)?.stored_ms))
    };
    bad.into_iter().filter_map(of).collect()
}

impl ActivityLine {
    /// The target, if it is the line of a repair.
    fn repaired(&self) -> Option<&String> {
        if let ActivityEvent::Repair { target, .. } = &self.event { Some(target) } else { None }
    }

    /// Whether both are parts of one long repair, which is shown as one row.
    pub fn is_continued_by(&self, next: &Self) -> bool {
        self.repaired().is_some() && self.repaired() == next.repaired() && next.at_ms.abs_diff(self.at_ms) < DAY_MS
    }

    /// The last of such parts, with the copies of all.
    pub fn joined(parts: &[Self]) -> Option<Self> {
        let count = |line: &Self| if let ActivityEvent::Repair { copies, .. } = line.event { copies } else { 0 };
        let mut last = parts.last()?.clone();
        if let ActivityEvent::Repair { copies, .. } = &mut last.event {
            *copies = parts.iter().map(count).sum();
        }
        Some(last)
    }
}
