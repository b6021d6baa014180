//! The state does not show how much stored data is dead, but the zone must know when a prune is worthwhile. This module
//! measures that, and decides whether the zone prunes automatically or asks the user.
//!
//! Measuring reads all catalogs. So the result is cached, and renewed only after checkpoints were removed, a prune ran
//! or small sectors have piled up. A measurement from before the last prune frees nothing any more.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use zoneward_model::records::{CheckpointState, State};
use zoneward_model::retention::retention_policy::over;
use zoneward_model::retention::versions;
use zoneward_sectors::ids::TargetId;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::{HomeFile, files};
use zoneward_zone::util::clock::now_ms;

use super::awaited_copies::UnavailableTargets;
use super::{MAX_WASTE, outlook, small, staying};

/// A prune is due if it frees 1/20 of all bytes. With less it would run after each backup.
const WORTH_PART: u64 = 20;
const WORTH_LEN_MIN: u64 = 64 << 10;
/// Catalogs of this many bytes are read quickly. That is about 100,000 entries.
const QUICK_LEN: u64 = 20 << 20;
/// Longer ones are read at most once in this time.
const SLOW_EVERY_MS: u64 = 20 * 3_600_000;

/// One measurement. Bytes are those of one copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DeadData {
    pub at_ms: u64,
    /// The number of the newest checkpoint then.
    seq: u64,
    /// The value of [`leavers`] then.
    leavers: (u64, u64),
    bytes: u64,
    /// Bytes of sectors that are freed with the next checkpoint.
    unneeded: u64,
    /// Bytes that only a prune frees, and how many of them it frees without the owner.
    mixed: u64,
    mixed_alone: u64,
    /// The sectors that a prune empties without the owner. `None` unless small sectors had piled up.
    emptied: Option<usize>,
    /// A target without which no prune can do the work that is due.
    pub blocked_by: Option<TargetId>,
}

pub(super) fn is_worth(freed: u64, bytes: u64) -> bool {
    freed >= (bytes / WORTH_PART).max(WORTH_LEN_MIN)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DuePrune {
    /// It frees about `freed` of `bytes`.
    pub freed: u64,
    pub bytes: u64,
    /// Only the owner may drop all of that at once.
    pub is_much: bool,
    /// A part that is worth the work needs no owner.
    pub works_alone: bool,
}

/// How many checkpoints and tasks have left the state, and how many leave with the next checkpoint.
fn leavers(state: &State) -> (u64, u64) {
    let tasks_left: usize = state.history().map(|checkpoint| checkpoint.forgotten_sources.len()).sum();
    let checkpoints_left = state.next_seq.saturating_sub(state.checkpoints.len() as u64);
    (checkpoints_left + tasks_left as u64, (over(state).len() + versions::over(state).len()) as u64)
}

fn is_quick(state: &State) -> bool {
    state.layers.values().flat_map(|l| &l.parts).map(|p| p.length).sum::<u64>() <= QUICK_LEN
}

/// True if a sector or layer is left that was written by a checkpoint which does not stay with all its versions.
fn has_leftovers(state: &State) -> bool {
    let whole = staying(state).filter(|checkpoint| checkpoint.forgotten_sources.is_empty());
    let mut stay: BTreeSet<_> = whole.chain(state.running_all()).map(|c| c.id).collect();
    for task in versions::over(state) {
        stay.remove(&task.checkpoint);
    }
    let sectors = state.sectors.values().filter(|s| !s.system).map(|s| s.checkpoint);
    sectors.chain(state.layers.values().map(|l| l.checkpoint)).any(|id| !stay.contains(&id))
}

/// True if a new measurement would tell something that `last` does not.
pub fn is_stale(state: &State, last: Option<DeadData>, now_ms: u64) -> bool {
    if state.rewriting().is_some() {
        return false;
    }
    let Some(last) = last else { return has_leftovers(state) || small::have_piled_up(state, now_ms) };
    let has_aged = last.at_ms.abs_diff(now_ms) >= SLOW_EVERY_MS;
    let may_be_unblocked = last.blocked_by.is_some() && state.newest().is_some_and(|newest| newest.seq != last.seq);
    if may_be_unblocked && (has_aged || is_quick(state)) {
        return true;
    }
    let is_outdated = last.leavers != leavers(state) || last.is_pruned(state);
    if is_outdated && (has_aged || is_quick(state)) && has_leftovers(state) {
        return true;
    }
    // Sectors that had to stay, as for an offline target, may be free by now.
    let may_miss_small_sectors = last.emptied.is_none() || has_aged;
    may_miss_small_sectors && small::have_piled_up(state, now_ms)
}

impl DeadData {
    pub fn measure(zone: &Zone) -> Result<Self, ZoneError> {
        let state = zone.state();
        let mut preview = outlook(zone, MAX_WASTE)?;
        let bytes = preview.bytes();
        let unneeded = preview.unneeded_bytes;
        let mixed = preview.freed() - unneeded;
        preview.limit(false, None);
        let seq = state.complete().last().map_or(0, |c| c.seq);
        let mixed_alone = preview.freed() - unneeded;
        let emptied = if small::have_piled_up(state, now_ms()) { Some(preview.leave.len()) } else { None };
        let is_missed = emptied.is_some() || is_worth(preview.blocked_bytes, bytes);
        let blocked_by = if is_missed { preview.blocked_by.first().copied() } else { None };
        let leavers = leavers(state);
        Ok(Self { at_ms: now_ms(), seq, leavers, bytes, unneeded, mixed, mixed_alone, emptied, blocked_by })
    }

    /// The measurement of a state directory without a daemon. A stale one is renewed if that is quick, or if
    /// `may_take_long`.
    pub fn of_home(zone: &Zone, may_take_long: bool) -> Result<Option<Self>, ZoneError> {
        let state = zone.state();
        let file = HomeFile::of(&files::DEAD_DATA, zone.home.dir());
        // If the cache cannot be read, the data is measured again.
        let last: Option<Self> = file.load_if_readable();
        let blocked_by = last.and_then(|last| last.blocked_by);
        let is_unblocked = blocked_by.is_some_and(|target| !UnavailableTargets::of(zone).contains(target));
        if zone.home.is_guest() || !(is_unblocked || is_stale(state, last, now_ms())) {
            return Ok(last);
        }
        let has_time = may_take_long || is_quick(state);
        if !has_time {
            return Ok(last);
        }
        let new = Self::measure(zone)?;
        file.store(&new)?;
        Ok(Some(new))
    }

    fn is_pruned(&self, state: &State) -> bool {
        state.checkpoints.values().any(|c| c.is_prune() && c.is_complete() && c.seq > self.seq)
    }

    /// The prune that this measurement asks for, unless one was made since.
    pub fn due(&self, state: &State) -> Option<DuePrune> {
        let unneeded = if self.leavers == leavers(state) { self.unneeded } else { 0 };
        let is_worth = |mixed: u64| is_worth(mixed.saturating_add(unneeded), self.bytes);
        if !is_worth(self.mixed) || self.is_pruned(state) || !has_leftovers(state) {
            return None;
        }
        Some(DuePrune {
            freed: self.mixed.saturating_add(unneeded),
            bytes: self.bytes,
            is_much: self.mixed_alone < self.mixed,
            works_alone: is_worth(self.mixed_alone),
        })
    }

    /// True if a prune is worthwhile though it may free nothing.
    fn calls_for_merge(&self, state: &State) -> bool {
        let Some(emptied) = self.emptied else { return false };
        emptied >= small::COUNT_MIN / 2 && small::have_piled_up(state, self.at_ms)
    }

    /// True if the zone should prune automatically. It tries once after each backup: that bounds the retries, and how
    /// much is dropped without the owner.
    pub fn calls_for_prune(&self, state: &State) -> bool {
        let Some(newest) = state.checkpoints.values().max_by_key(|c| c.seq) else { return false };
        if newest.is_prune() || state.in_maintenance().next().is_some() {
            return false;
        }
        let frees_enough = state.policy.auto_prune && self.due(state).is_some_and(|due| due.works_alone);
        frees_enough || self.calls_for_merge(state)
    }

    /// The prune that is due, if the user has to start it.
    pub fn left_to_a_person(&self, state: &State) -> Option<DuePrune> {
        let due = self.due(state)?;
        if state.rewriting().is_some() {
            return None;
        }
        let zone_can_do_it = state.policy.auto_prune && due.works_alone;
        let zone_falls_behind = match state.checkpoints.values().filter(|c| c.is_prune()).max_by_key(|c| c.seq) {
            Some(last_prune) => last_prune.state == CheckpointState::Abandoned,
            // Much is dead and no prune ran recently, as when backups fill the whole window.
            None => due.is_much,
        };
        if zone_can_do_it && !zone_falls_behind { None } else { Some(due) }
    }
}
