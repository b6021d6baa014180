//! The third copy, by which each of three targets restores a source with default settings by itself.
//!
//! Nobody asked for that copy, so it is modest. It is wanted only while the zone has a third location. An upgraded zone
//! announces it a week ahead. And it stays within a target's quota, and leaves space for first and second copies.
//!
//! `apply` uses [`State::copies_wanted`], so its answers for a feature level must not change between releases.

use zoneward_base::ids::{SectorId, TargetId};

use crate::commands::apply::placement::after_notice;
use crate::health::quotas::TargetOutlook;
use crate::health::restorable::awaits;
use crate::health::safety_rating::WEEK_MS;
use crate::limits::COPIES_MAX;
use crate::planning::plan::{TargetCapacities, queue, stored_len};
use crate::records::{RawSector, Source, State};

/// The feature level from which a source with default settings goes to every target.
pub const LEVEL: u32 = 7;
/// The time between the upgrade of a zone and its first third copies.
pub const NOTICE_MS: u64 = WEEK_MS;
/// Third copies leave one part in so many of a target's space.
const RESERVE_PARTS: u64 = 10;

impl State {
    /// True if neither a source's settings nor its user's rights fix its number of copies.
    pub(crate) fn has_default_copies(&self, source: &Source) -> bool {
        let is_allowed = self.user_of(source.id).is_none_or(|user| user.rights.copies_max >= COPIES_MAX);
        source.copies.is_none() && (0..=9).contains(&source.priority) && is_allowed
    }

    /// True if a source's number of copies follows the number of targets.
    pub fn uses_every_target(&self, source: &Source) -> bool {
        if self.feature_level() < LEVEL || !self.has_default_copies(source) {
            return false;
        }
        // A removed source takes no settings, so it follows the others.
        !self.former.contains_key(&source.id) || self.sources.values().any(|other| self.has_default_copies(other))
    }

    /// True if a source gets a third copy by default, now or after the notice.
    pub(crate) fn gets_third_copy(&self, source: &Source) -> bool {
        self.uses_every_target(source) && self.locations_of(&source.targets) >= usize::from(COPIES_MAX)
    }

    /// The third copies that an upgraded zone has announced, if any are to be made.
    pub fn announced_copies(&self) -> Option<AnnouncedCopies<'_>> {
        let from_ms = self.policy.third_copies_from_ms?;
        let bytes = queued_bytes(&after_notice(self)).saturating_sub(queued_bytes(self));
        let sources = self.sources.values().filter(|source| self.gets_third_copy(source)).collect();
        if bytes > 0 { Some(AnnouncedCopies { from_ms, bytes, sources }) } else { None }
    }

    /// True if a further copy of a sector may use only [`spare_space`]. That of an important source may use all.
    pub(crate) fn lacks_only_third_copy(&self, sector: &RawSector) -> bool {
        let stored = self.copies.of(sector.id).filter(|copy| copy.is_stored());
        self.is_third_copy(sector, stored.map(|copy| copy.target))
    }

    /// The same, once the sector has copies on these targets.
    pub(crate) fn is_third_copy(&self, sector: &RawSector, others: impl Iterator<Item = TargetId>) -> bool {
        if sector.system || sector.min_priority >= 10 || self.count_places(others) < 2 {
            return false;
        }
        // A copy that replaces one on an evacuated target is no third one.
        self.copies.of(sector.id).filter(|copy| copy.is_stored()).all(|copy| self.stays(copy))
    }
}

/// The bytes that wait for their upload, to all targets together.
fn queued_bytes(state: &State) -> u64 {
    queue::bytes(state, &TargetCapacities::all_present(), |_| true).values().sum()
}

/// The third copies that wait for the end of the notice.
#[derive(Debug)]
pub struct AnnouncedCopies<'a> {
    pub from_ms: u64,
    pub bytes: u64,
    pub sources: Vec<&'a Source>,
}

/// The bytes that third copies may still take on a target. `None` if it has no known limit.
pub fn spare_space(outlook: &TargetOutlook) -> Option<u64> {
    let free = outlook.free_bytes?;
    Some(free.saturating_sub(free.saturating_add(outlook.used_bytes) / RESERVE_PARTS))
}

/// The bytes of the third copies that a target is still to get.
pub fn awaited_bytes(state: &State, target: TargetId) -> u64 {
    let lacking = state.sectors_placed(|placement| {
        let is_meant = placement.assigned.contains(&target)
            || (placement.assigned.is_empty() && placement.copies_wanted >= COPIES_MAX);
        placement.is_content && is_meant && !placement.stored_on.contains(&target)
    });
    let is_awaited = |id: &&SectorId| {
        state.sectors.get(id).is_some_and(|sector| state.lacks_only_third_copy(sector)) && awaits(state, target, **id)
    };
    lacking.iter().filter(is_awaited).map(|id| stored_len(state, *id)).sum()
}
