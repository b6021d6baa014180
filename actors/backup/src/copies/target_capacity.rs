//! A target may be full, or its file system may limit file size. Offering it the same sector again and again would
//! block all other work.
//!
//! So each refusal is remembered as the largest sector that the target may still accept, and the planner gets those
//! limits as a [`TargetCapacities`]. They last an hour ([`CapacityRefusals`]). A deletion on the target lifts its limit. System
//! data is never deferred by a refusal.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use zoneward_base::message::Text;
use zoneward_model::planning::plan::{TargetCapacities, Work, plan_for, stored_len};
use zoneward_model::records::State;
use zoneward_sectors::ids::{SectorId, TargetId};
use zoneward_sectors::limits::CLASS_LOG2_MAX;
use zoneward_targets::{Op, Target, TargetError};
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;

/// Time until a refused sector is offered again, unless something is deleted from the target before.
const BELIEVED: Duration = Duration::from_secs(3600);

pub fn target_error(e: &ZoneError) -> Option<&TargetError> {
    let mut next: Option<&(dyn Error + 'static)> = Some(e);
    while let Some(e) = next {
        if let Some(found) = e.downcast_ref::<TargetError>() {
            return Some(found);
        }
        // This variant is transparent, so `source()` skips the error that it holds.
        if let Some(ZoneError::Target(found)) = e.downcast_ref::<ZoneError>() {
            return Some(found);
        }
        // The error that an `io::Error` wraps is not among its sources.
        let inner = e.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref);
        next = inner.map(|e| e as &(dyn Error + 'static)).or_else(|| e.source());
    }
    None
}

/// Bytes of the largest file on a target that accepts sectors up to this class.
fn longest(class_log2: u8) -> u64 {
    (2u64 << class_log2) - 1
}

/// The largest sector that a target may accept after it refused one of `len` bytes. `None` if the error is neither lack
/// of space nor a file size limit.
fn taken_after(e: &ZoneError, len: u64) -> Option<u64> {
    match target_error(e)? {
        TargetError::Full { .. } => Some(len.saturating_sub(1)),
        TargetError::FilesEnd { class_log2, .. } => Some(longest(*class_log2).min(len.saturating_sub(1))),
        _ => None,
    }
}

/// The target and the length of the copy that this work makes. `None` for other work, and for system data, which is
/// small.
fn content(state: &State, work: &Work) -> Option<(TargetId, u64)> {
    let Work::Copy { sector, target } = *work else { return None };
    if state.sectors.get(&sector)?.system {
        return None;
    }
    Some((target, stored_len(state, sector)))
}

/// Refuses a copy that exceeds the file size limit of its target's disk, before any of it is sent.
pub(crate) fn refuse_long(state: &State, target: &dyn Target, sector: SectorId) -> Result<(), TargetError> {
    let class_log2 = target.capabilities().max_class_log2;
    if class_log2 >= CLASS_LOG2_MAX || stored_len(state, sector) <= longest(class_log2) {
        return Ok(());
    }
    Err(TargetError::FilesEnd { op: Op::Open, what: format!("a copy of sector {sector}"), class_log2 })
}

/// The limits that the targets report: their space, and the file size limit of some disks.
pub(crate) fn reported(zone: &Zone) -> TargetCapacities {
    let mut reported = TargetCapacities::default();
    reported.absent = Some(zone.absent());
    for (id, can) in zoneward_zone::util::parallel::each(zone.targets(), |(id, t)| (id, t.capabilities())) {
        if let Some(free) = can.free_bytes {
            reported.free.insert(*id, free);
        }
        if can.max_class_log2 < CLASS_LOG2_MAX {
            reported.at_most(*id, longest(can.max_class_log2));
        }
    }
    reported
}

/// True if the target of a copy has space for it now.
pub(crate) fn has_space(state: &State, takes: &TargetCapacities, work: &Work) -> bool {
    let Work::Copy { sector, target } = *work else { return true };
    // A prune frees more than it writes, so its copies may use the reserve.
    let checkpoint = state.sectors.get(&sector).and_then(|sector| state.checkpoints.get(&sector.checkpoint));
    if checkpoint.is_some_and(|checkpoint| checkpoint.is_running() && checkpoint.is_prune()) {
        return fits(state, takes, work);
    }
    content(state, work).is_none() || takes.has_space(state, target, [sector])
}

pub(crate) fn fits(state: &State, takes: &TargetCapacities, work: &Work) -> bool {
    content(state, work).is_none_or(|(target, len)| takes.fits(target, len))
}

/// Messages about targets that lack copies because of a file size limit.
pub(crate) fn too_long_warnings(state: &State, reported: &TargetCapacities) -> Vec<Text> {
    let mut unlimited = TargetCapacities::default();
    unlimited.absent.clone_from(&reported.absent);
    let too_long = plan_for(state, &unlimited).into_iter().filter(|work| !fits(state, reported, work));
    let text = |name: &str| {
        t!("target {name} has no copies of some older sectors, because they exceed its file size limit. zoneward \
             backup --full stores all data again in smaller sectors; then forget the earlier checkpoints")
    };
    let targets: BTreeSet<TargetId> = too_long.filter_map(|work| work.target()).collect();
    state.target_names(&targets).into_iter().map(text).collect()
}

/// Recent refusals of this node's sectors, by target.
#[derive(Debug, Default)]
pub struct CapacityRefusals(Mutex<Refusals>);

impl CapacityRefusals {
    /// Remembers the limit and returns true, if the work failed because its target is full or limits file size.
    pub fn note(&self, state: &State, work: &[Work], e: &ZoneError) -> bool {
        let Some(first) = work.first() else { return false };
        let Some((target, len)) = content(state, first) else { return false };
        let Some(most) = taken_after(e, len) else { return false };
        self.0.lock().note(target, most, held(state, target), Instant::now());
        true
    }

    /// The targets whose refusal held at the last [`Self::narrow`].
    pub(crate) fn targets(&self) -> Vec<TargetId> {
        self.0.lock().0.keys().copied().collect()
    }

    pub fn narrow(&self, state: &State, limits: TargetCapacities) -> TargetCapacities {
        self.0.lock().takes(|target| held(state, target), Instant::now(), limits)
    }
}

/// Copies that take space on a target.
fn held(state: &State, target: TargetId) -> usize {
    let freed = state.copies.unsettled().filter(|c| c.target == target && !c.is_stored() && c.unneeded.is_some());
    state.count_stored_on(target) + freed.count()
}

#[derive(Debug)]
struct CapacityRefusal {
    /// Bytes of the largest sector that the target may still accept.
    most: u64,
    /// The number of its copies at the last check.
    held: usize,
    at: Instant,
}

#[derive(Debug, Default)]
struct Refusals(BTreeMap<TargetId, CapacityRefusal>);

impl Refusals {
    fn note(&mut self, target: TargetId, most: u64, held: usize, at: Instant) {
        let most = match self.0.get(&target) {
            Some(known) => known.most.min(most),
            None => most,
        };
        self.0.insert(target, CapacityRefusal { most, held, at });
    }

    /// The targets' current limits. A deletion since the last check lifts a target's limit until it refuses again.
    fn takes(&mut self, held: impl Fn(TargetId) -> usize, now: Instant, mut all: TargetCapacities) -> TargetCapacities {
        self.0.retain(|target, refusal| {
            let held_before = refusal.held;
            refusal.held = held(*target);
            let has_deleted = refusal.held < held_before;
            let is_recent = now.saturating_duration_since(refusal.at) < BELIEVED;
            is_recent && !has_deleted
        });
        for (target, refusal) in &self.0 {
            all.at_most(*target, refusal.most);
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_target_is_tried_again_when_something_went_from_it_or_after_a_while() {
        let (mut refusals, target, start) = (Refusals::default(), TargetId([1; 16]), Instant::now());
        let fits = |refusals: &mut Refusals, held, at| {
            refusals.takes(|_| held, at, TargetCapacities::default()).fits(target, 500)
        };
        refusals.note(target, 999, 7, start);
        assert!(fits(&mut refusals, 7, start));
        refusals.note(target, 99, 7, start);
        // System data comes; then something goes.
        assert_eq!([7, 8, 7, 7].map(|held| fits(&mut refusals, held, start)), [false, false, true, true]);
        refusals.note(target, 99, 7, start);
        assert!(!fits(&mut refusals, 7, start) && fits(&mut refusals, 7, start + BELIEVED));
    }

    #[test]
    fn a_full_target_is_recognised_in_a_nested_error() {
        let (op, what) = (Op::Write, String::new);
        let full = || TargetError::Full { op, what: what(), source: std::io::ErrorKind::StorageFull.into() };
        let ends = TargetError::FilesEnd { op, what: what(), class_log2: 20 };
        let deep = |e: TargetError| ZoneError::Write(std::io::Error::other(e).into());
        assert_eq!(taken_after(&full().into(), 1000), Some(999));
        assert_eq!(taken_after(&deep(full()), 1000), Some(999));
        assert_eq!(taken_after(&deep(ends), 5 << 20), Some((2 << 20) - 1));
        assert_eq!(taken_after(&deep(TargetError::Busy { op, what: what() }), 1000), None);
    }
}
