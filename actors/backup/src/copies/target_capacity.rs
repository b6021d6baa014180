//! Limits of targets: sectors that exceed their largest file size or their free room.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use zoneward_consensus::model::State;
use zoneward_consensus::plan::{Takes, Work, plan_for, stored_len};
use zoneward_sectors::ids::{SectorId, TargetId};
use zoneward_sectors::limits::CLASS_LOG2_MAX;
use zoneward_targets::{Op, Target, TargetError};
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;

/// Time until a daemon offers a refused sector again, unless something is deleted from the target before.
const BELIEVED: Duration = Duration::from_secs(3600);

/// The target's own error, where one lies at the bottom of another.
pub fn target_error(e: &ZoneError) -> Option<&TargetError> {
    // Transparent: it hides what it holds from those who ask for its source.
    if let ZoneError::Target(t) = e {
        return Some(t);
    }
    let mut next: Option<&(dyn Error + 'static)> = Some(e);
    while let Some(e) = next {
        if let Some(t) = e.downcast_ref::<TargetError>() {
            return Some(t);
        }
        // The error that an `io::Error` wraps is not among its sources.
        let inner = e.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref);
        next = inner.map(|e| e as &(dyn Error + 'static)).or_else(|| e.source());
    }
    None
}

/// Bytes of the longest file on a target that takes sectors up to this class.
fn longest(class_log2: u8) -> u64 {
    (2u64 << class_log2) - 1
}

/// The longest sector that a target may take after it refused one of `len` bytes. `None`: its room and its disk are not
/// the reason.
fn taken_after(e: &ZoneError, len: u64) -> Option<u64> {
    match target_error(e)? {
        TargetError::Full { .. } => Some(len.saturating_sub(1)),
        TargetError::FilesEnd { class_log2, .. } => Some(longest(*class_log2).min(len.saturating_sub(1))),
        _ => None,
    }
}

/// A copy of content that this work makes, and the bytes of it. System data is short and not meant.
fn content(state: &State, work: &Work) -> Option<(TargetId, u64)> {
    let Work::Copy { sector, target } = *work else { return None };
    state.sectors.get(&sector).filter(|s| !s.system).map(|_| (target, stored_len(state, sector)))
}

/// Refuses a copy that is longer than files on its target's disk may be, before anything of it is sent.
pub(crate) fn refuse_long(state: &State, target: &dyn Target, sector: SectorId) -> Result<(), TargetError> {
    let class_log2 = target.capabilities().max_class_log2;
    if class_log2 >= CLASS_LOG2_MAX || stored_len(state, sector) <= longest(class_log2) {
        return Ok(());
    }
    Err(TargetError::FilesEnd { op: Op::Open, what: format!("a copy of sector {sector}"), class_log2 })
}

/// The limits of targets, as a run finds them.
pub(crate) struct Room {
    /// Limits that the targets report: their room, and that some disks take no long files.
    reported: Takes,
    /// Those that had no room for a sector: what they may take still, and what was said of it.
    full: BTreeMap<TargetId, (u64, String)>,
    /// Those of them from which something went since.
    freed: BTreeSet<TargetId>,
}

impl Room {
    pub fn of(zone: &Zone) -> Self {
        let mut reported = Takes::default();
        reported.absent = Some(zone.absent());
        for (id, can) in zoneward_zone::at_once::each(zone.targets(), |(id, t)| (id, t.capabilities())) {
            reported.free.extend(can.free_bytes.map(|free| (*id, free)));
            if can.max_class_log2 < CLASS_LOG2_MAX {
                reported.at_most(*id, longest(can.max_class_log2));
            }
        }
        Self { reported, full: BTreeMap::new(), freed: BTreeSet::new() }
    }

    pub fn takes(&self) -> Takes {
        let mut all = self.reported.clone();
        self.full.iter().for_each(|(target, (most, _))| all.at_most(*target, *most));
        all
    }

    /// Notes that no copy of a sector could be read. No target waits for it any more.
    pub fn unreadable(&mut self, sector: SectorId) {
        self.reported.unreadable.insert(sector);
    }

    /// Whether this work's target may take it, as far as is known by now.
    pub fn may_take(&self, state: &State, work: &Work) -> bool {
        content(state, work).is_none_or(|(target, len)| self.takes().fits(target, len))
    }

    /// Whether work failed because its target has no room for it: then that is remembered.
    pub fn lacked(&mut self, state: &State, work: &Work, e: &ZoneError, said: impl FnOnce() -> String) -> bool {
        let Some((target, len)) = content(state, work) else { return false };
        let Some(most) = taken_after(e, len) else { return false };
        self.full.entry(target).and_modify(|(m, _)| *m = most.min(*m)).or_insert_with(|| (most, said()));
        true
    }

    /// The full target from which this work removes what it held for the zone. What was begun there in vain is not meant.
    pub fn frees(&self, state: &State, work: &Work) -> Option<TargetId> {
        let Work::RemoveCopy { target, copy } = *work else { return None };
        let went = state.copies.get(&copy).is_some_and(|c| c.unneeded.is_some());
        (went && self.full.contains_key(&target)).then_some(target)
    }

    pub fn freed(&mut self, target: Option<TargetId>) {
        self.freed.extend(target);
    }

    /// Whether there are targets from which all went that may go by this plan: they are tried again.
    pub fn is_news(&mut self, work: &[Work]) -> bool {
        let goes = |t: &TargetId| work.iter().any(|w| matches!(w, Work::RemoveCopy { target, .. } if target == t));
        let through: BTreeSet<TargetId> = self.freed.iter().filter(|t| !goes(t)).copied().collect();
        self.freed.retain(|t| !through.contains(t));
        self.full.retain(|t, _| !through.contains(t));
        !through.is_empty()
    }

    /// Messages about targets that lack copies because they are full or take no long files.
    pub fn told(self, state: &State) -> Vec<String> {
        let long = |w: &Work| content(state, w).filter(|(t, len)| !self.reported.fits(*t, *len)).map(|(t, _)| t);
        let mut unlimited = Takes::default();
        unlimited.absent.clone_from(&self.reported.absent);
        let short: BTreeSet<TargetId> = plan_for(state, &unlimited).iter().filter_map(long).collect();
        let name = |t: &TargetId| state.targets.get(t).map_or_else(|| t.to_string(), |t| t.name.clone());
        let text = |t: &TargetId| {
            format!(
                "target {} takes no files as long as some older sectors are, and lacks copies of them. zoneward backup --full \
                 stores all in shorter ones; then forget the backups before it",
                name(t)
            )
        };
        self.full.values().map(|(_, said)| said.clone()).chain(short.iter().map(text)).collect()
    }
}

/// Recent refusals of this node's sectors, by target.
#[derive(Debug, Default)]
pub struct Refused(Mutex<Refusals>);

impl Refused {
    /// Whether work failed because its target has no room for it, or because files there end early: then that is remembered.
    pub fn note(&self, state: &State, work: &[Work], e: &ZoneError) -> bool {
        let Some((target, len)) = work.first().and_then(|w| content(state, w)) else { return false };
        let Some(most) = taken_after(e, len) else { return false };
        self.0.lock().note(target, most, held(state, target), Instant::now());
        true
    }

    pub fn takes(&self, state: &State) -> Takes {
        self.0.lock().takes(|target| held(state, target), Instant::now())
    }
}

/// Copies that take room on a target.
fn held(state: &State, target: TargetId) -> usize {
    let freed = state.copies.unsettled().filter(|c| c.target == target && !c.is_stored() && c.unneeded.is_some());
    state.count_stored_on(target) + freed.count()
}

#[derive(Debug)]
struct Refusal {
    /// Bytes of the longest sector that the target may take still.
    most: u64,
    /// Copies that it held when it was looked at last.
    held: usize,
    at: Instant,
}

#[derive(Debug, Default)]
struct Refusals(BTreeMap<TargetId, Refusal>);

impl Refusals {
    fn note(&mut self, target: TargetId, most: u64, held: usize, at: Instant) {
        let most = self.0.get(&target).map_or(most, |known| known.most.min(most));
        self.0.insert(target, Refusal { most, held, at });
    }

    /// The targets' current limits. A deletion since the last look lifts a target's limit until it refuses again.
    fn takes(&mut self, held: impl Fn(TargetId) -> usize, now: Instant) -> Takes {
        self.0.retain(|target, refusal| {
            let before = std::mem::replace(&mut refusal.held, held(*target));
            refusal.held >= before && now.saturating_duration_since(refusal.at) < BELIEVED
        });
        let mut all = Takes::default();
        self.0.iter().for_each(|(target, refusal)| all.at_most(*target, refusal.most));
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_target_is_tried_again_when_something_went_from_it_or_after_a_while() {
        let (mut refusals, target, start) = (Refusals::default(), TargetId([1; 16]), Instant::now());
        let fits = |refusals: &mut Refusals, held, at| refusals.takes(|_| held, at).fits(target, 500);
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
