//! The copies that a reader found damaged, missing or archived.
//!
//! A reader cannot change the state, and one failed read proves little. So it only notes the copy here.
//! `actors/backup/src/health/suspects.rs` rereads it, and reports to the zone.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use zoneward_sectors::format::sector_reader::SectorReadError;
use zoneward_sectors::ids::CopyId;

use super::is_archived;

/// The limit on suspects. Further ones are found by the next read, or by their audit.
const SUSPECTS_MAX: usize = 10_000;

/// Each copy with one of its wrong segments, if the fault is in a segment.
#[derive(Debug, Default)]
pub struct SuspectCopies(Mutex<BTreeMap<CopyId, Option<u64>>>);

impl SuspectCopies {
    pub(super) fn note(&self, copy: CopyId, failure: &SectorReadError) {
        let mut all = self.0.lock();
        let is_fault_of_copy = failure.is_damage() || is_archived(failure);
        if is_fault_of_copy && all.len() < SUSPECTS_MAX {
            let segment = all.entry(copy).or_default();
            if let SectorReadError::Segment(i) | SectorReadError::Leaf(i) = failure {
                *segment = Some(*i);
            }
        }
    }

    /// Notes a copy that its target does not list.
    pub fn unlisted(&self, copy: CopyId) {
        let mut all = self.0.lock();
        if all.len() < SUSPECTS_MAX {
            all.entry(copy).or_default();
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    pub fn all(&self) -> BTreeMap<CopyId, Option<u64>> {
        self.0.lock().clone()
    }

    pub fn clear(&self, copy: CopyId) {
        self.0.lock().remove(&copy);
    }
}
