//! The caches and timers that a node's actors keep between two wake-ups: the last plan, recent failures, and when
//! something was last checked.
//!
//! None of it is in the state, and each start begins without it. So its loss may only repeat work or change its order.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use zoneward_model::planning::plan::{TargetCapacities, Work, plan_for};
use zoneward_model::records::State;
use zoneward_sectors::ids::{SectorId, TargetId};

use crate::roles::health_checker::pruning::PrunePlanner;
use crate::roles::scheduler::calendar::FirstSeen;
use crate::scan_pace::ScanPace;

/// Failed work comes after everything else for this long.
const RESTS: Duration = Duration::from_secs(600);

#[derive(Debug, Default)]
pub(crate) struct NodeMemory {
    /// When schedules were last checked.
    scheduled: Mutex<Option<Instant>>,
    /// When reconnected nodes were last asked whether their postponed backups can begin.
    returned: Mutex<Option<Instant>>,
    /// When checkpoints were seen, while their dates are unreliable.
    dated: Mutex<FirstSeen>,
    /// Sectors whose content was stored again because no copy was left.
    repairs: Mutex<Repairs>,
    pruning: Mutex<PrunePlanner>,
    failed: Mutex<Failed>,
    /// The last plan, with all that it was made from.
    planned: Mutex<Option<(State, TargetCapacities, Vec<Work>)>>,
    pub audit_scan: ScanPace,
    pub backlog_scan: ScanPace,
    pub prune_scan: ScanPace,
    pub retention_scan: ScanPace,
    /// The last automatic drill was interrupted.
    pub is_drill_cut: AtomicBool,
    /// Refusals of targets that had no space.
    pub refused: zoneward_backup::copies::target_capacity::CapacityRefusals,
}

impl NodeMemory {
    /// The plan that all actors share. It is made again when the state or the limits of targets have changed.
    pub fn plan(&self, state: &State, takes: TargetCapacities) -> Vec<Work> {
        let mut planned = self.planned.lock();
        if let Some((old_state, old_takes, plan)) = &*planned
            && old_state.revision == state.revision
            && *old_takes == takes
            && old_state == state
        {
            return plan.clone();
        }
        let plan = plan_for(state, &takes);
        *planned = Some((state.clone(), takes, plan.clone()));
        plan
    }

    /// True if schedules were last checked longer ago than `period`. They then count as checked.
    pub fn schedules_due(&self, period: Duration) -> bool {
        is_due(&mut self.scheduled.lock(), period)
    }

    /// The same for nodes that have reconnected.
    pub fn returned_due(&self, period: Duration) -> bool {
        is_due(&mut self.returned.lock(), period)
    }

    /// The state for the calendar, where the zone is dated ahead of all clocks.
    pub fn dated(&self, state: &State, now_ms: u64) -> Option<State> {
        self.dated.lock().dated(state, now_ms)
    }

    pub fn repairs<T>(&self, f: impl FnOnce(&mut Repairs) -> T) -> T {
        f(&mut self.repairs.lock())
    }

    pub fn pruning<T>(&self, f: impl FnOnce(&mut PrunePlanner) -> T) -> T {
        f(&mut self.pruning.lock())
    }

    /// Notes that work failed. `alone`: the fault is with this work, and not with its target.
    pub fn failed(&self, work: &[Work], alone: bool) {
        self.failed.lock().note(work, alone, Instant::now());
    }

    /// True if this work failed lately, or its target did.
    pub fn rests(&self, work: &Work) -> bool {
        self.failed.lock().rests(work, Instant::now())
    }
}

/// Whether something was last done longer ago than `period`; then it counts as done now.
fn is_due(last: &mut Option<Instant>, period: Duration) -> bool {
    let due = last.is_none_or(|at| at.elapsed() > period);
    if due {
        *last = Some(Instant::now());
    }
    due
}

/// A leader's attempts to replace sectors that have no copy left.
#[derive(Debug, Default)]
pub(crate) struct Repairs {
    /// A checkpoint was begun for these.
    pub tried: BTreeSet<SectorId>,
    looked: Option<Instant>,
}

impl Repairs {
    /// True if the last check is older than `period`. It then counts as made.
    pub fn is_due(&mut self, period: Duration) -> bool {
        is_due(&mut self.looked, period)
    }
}

/// When work failed last, and on which targets.
#[derive(Debug, Default)]
struct Failed {
    works: BTreeMap<Work, Instant>,
    targets: BTreeMap<TargetId, Instant>,
}

impl Failed {
    fn note(&mut self, work: &[Work], alone: bool, now: Instant) {
        self.works.retain(|_, at| of_late(*at, now));
        if !alone && let Some(target) = work.first().and_then(Work::target) {
            self.targets.insert(target, now);
        } else {
            self.works.extend(work.iter().map(|w| (*w, now)));
        }
    }

    fn rests(&self, work: &Work, now: Instant) -> bool {
        let target = work.target().and_then(|t| self.targets.get(&t));
        self.works.get(work).into_iter().chain(target).any(|at| of_late(*at, now))
    }
}

fn of_late(at: Instant, now: Instant) -> bool {
    now.saturating_duration_since(at) < RESTS
}

#[cfg(test)]
mod tests {
    use zoneward_sectors::ids::CheckpointId;

    use super::*;

    #[test]
    fn failed_work_pauses_alone_or_with_all_work_for_its_target() {
        let (now, mut failed) = (Instant::now(), Failed::default());
        let copy = |s, t| Work::Copy { sector: SectorId([s; 16]), target: TargetId([t; 16]) };
        let system = Work::WriteSystem { checkpoint: CheckpointId([1; 16]) };
        // A full target takes nothing more. A sector that nobody can read says nothing of where it was to go.
        failed.note(&[copy(1, 1)], false, now);
        failed.note(&[copy(1, 2)], true, now);
        failed.note(&[system], false, now);
        let resting = |now| {
            let all = [copy(1, 1), copy(2, 1), copy(1, 2), copy(2, 2), copy(1, 3), system];
            all.iter().map(|w| failed.rests(w, now)).collect::<Vec<_>>()
        };
        assert_eq!(resting(now), [true, true, true, false, false, true]);
        assert_eq!(resting(now + RESTS), [false; 6]);
    }
}
