//! Backups share data, so their sizes do not show how much space forgetting them frees.
//!
//! This file estimates it by a preview of the prune that would follow their grace period. If the catalogs cannot be
//! read, it counts only the sectors that no other checkpoint needs, and says that the real figure may be higher.

use std::collections::{BTreeSet, HashMap};

use zoneward_backup::repack::{MAX_WASTE, PrunePreview, outlook_without};
use zoneward_backup::retention::Selection;
use zoneward_base::message::Text;
use zoneward_model::records::State;
use zoneward_model::retention::retention_policy::needed;
use zoneward_sectors::ids::CheckpointId;
use zoneward_zone::Zone;
use zoneward_zone::util::log::chain;

/// Bytes of all copies together.
#[derive(Clone, Copy)]
pub struct SpaceEstimate {
    /// The space that `prune` frees.
    pub freed: u64,
    /// The space that it frees with `--max-waste 0`.
    pub dead: u64,
}

impl SpaceEstimate {
    fn of(state: &State, outlook: &PrunePreview) -> Self {
        let dead_by_sector: HashMap<_, _> = outlook.sectors.iter().map(|s| (s.sector, s.dead)).collect();
        let mut space = Self { freed: 0, dead: 0 };
        for copy in state.copies.values().filter(|c| c.is_stored()) {
            if outlook.unneeded.contains(&copy.sector) {
                space.dead += copy.stored_len;
                space.freed += copy.stored_len;
            } else if let Some(dead) = dead_by_sector.get(&copy.sector) {
                space.dead += *dead;
                if outlook.leave.contains(&copy.sector) {
                    space.freed += *dead;
                }
            }
        }
        space
    }
}

/// The stored bytes of the sectors that only these checkpoints need. This reads no catalog.
fn of_whole_sectors(state: &State, ids: &[CheckpointId]) -> u64 {
    let goes = needed(state, ids.iter().filter_map(|id| state.checkpoints.get(id)));
    let ids = BTreeSet::from_iter(ids);
    let stays = needed(state, state.checkpoints.values().filter(|c| !ids.contains(&c.id)));
    if stays.unknown {
        // The remaining checkpoints may need any sector.
        return 0;
    }
    let is_freed = |sector| goes.sectors.contains(sector) && !stays.sectors.contains(sector);
    state.copies.values().filter(|c| c.is_stored() && is_freed(&c.sector)).map(|c| c.stored_len).sum()
}

/// Why the freed space may be more than the estimate.
pub enum EstimateGap {
    /// The catalogs cannot be read, for this reason.
    Catalogs(Text),
    /// Only the owner can read the catalogs of some sources.
    WriteOnly,
}

/// The space that forgetting a selection would free. This reads all catalogs.
pub fn freed_by(zone: &Zone, selection: &Selection) -> (SpaceEstimate, Option<EstimateGap>) {
    match outlook_without(zone, selection, MAX_WASTE) {
        Ok(outlook) => {
            let unknown = if outlook.closed.is_empty() { None } else { Some(EstimateGap::WriteOnly) };
            (SpaceEstimate::of(zone.state(), &outlook), unknown)
        }
        Err(e) => {
            let freed = of_whole_sectors(zone.state(), &selection.checkpoints);
            (SpaceEstimate { freed, dead: freed }, Some(EstimateGap::Catalogs(chain(&e))))
        }
    }
}
