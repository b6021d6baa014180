//! The room on the targets that a prune frees once checkpoints are forgotten and their grace is over.

use std::collections::{BTreeSet, HashMap};

use zoneward_backup::repack::{MAX_WASTE, Outlook, outlook_without};
use zoneward_consensus::model::State;
use zoneward_consensus::retention_rules::needed;
use zoneward_sectors::ids::CheckpointId;
use zoneward_zone::Zone;
use zoneward_zone::log::chain;

/// Bytes of all copies together.
#[derive(Clone, Copy)]
pub struct Room {
    /// The room that `prune` frees.
    pub freed: u64,
    /// The room that it frees with `--max-waste 0`.
    pub dead: u64,
}

impl Room {
    fn of(state: &State, seen: &Outlook) -> Self {
        let in_part: HashMap<_, _> = seen.sectors.iter().map(|s| (s.sector, s.dead)).collect();
        let mut room = Self { freed: 0, dead: 0 };
        for copy in state.copies.values().filter(|c| c.is_stored()) {
            let is_unneeded = seen.unneeded.contains(&copy.sector);
            let dead = if is_unneeded { copy.stored_len } else { in_part.get(&copy.sector).copied().unwrap_or(0) };
            room.dead += dead;
            room.freed += if is_unneeded || seen.leave.contains(&copy.sector) { dead } else { 0 };
        }
        room
    }
}

/// The stored bytes of the sectors that only these checkpoints need. This takes no catalog.
fn of_whole_sectors(state: &State, ids: &[CheckpointId]) -> u64 {
    let goes = needed(state, ids.iter().filter_map(|id| state.checkpoints.get(id)));
    let ids = BTreeSet::from_iter(ids);
    let stays = needed(state, state.checkpoints.values().filter(|c| !ids.contains(&c.id)));
    let is_freed = |sector| !stays.unknown && goes.sectors.contains(sector) && !stays.sectors.contains(sector);
    state.copies.values().filter(|c| c.is_stored() && is_freed(&c.sector)).map(|c| c.stored_len).sum()
}

/// Why it may be more.
pub enum Unknown {
    Catalogs(String),
    WriteOnly,
}

/// Reads all catalogs.
pub fn freed_by(zone: &Zone, ids: &[CheckpointId]) -> (Room, Option<Unknown>) {
    match outlook_without(zone, ids, MAX_WASTE) {
        Ok(seen) => (Room::of(zone.state(), &seen), (!seen.closed.is_empty()).then_some(Unknown::WriteOnly)),
        Err(e) => {
            let freed = of_whole_sectors(zone.state(), ids);
            (Room { freed, dead: freed }, Some(Unknown::Catalogs(chain(&e))))
        }
    }
}
