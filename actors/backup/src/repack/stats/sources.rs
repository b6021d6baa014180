//! The space of each source.
//!
//! Growth needs no record of earlier days: it is the stored data that no backup up to a *baseline* needs. So every
//! node gives the same figure, and a prune does not change it.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use zoneward_model::health::quotas::GROWTH_DAYS;
use zoneward_model::health::safety_rating::DAY_MS;
use zoneward_model::records::State;
use zoneward_sectors::ids::{SectorId, SourceId};
use zoneward_zone::Zone;

use super::{KeptCatalogs, SpaceUse, StatsQuery, runs_on, staying};
use crate::repack::runs::LayerRun;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct SourceSpace {
    pub space: SpaceUse,
    /// The stored bytes that came after its [baseline](growth_baselines).
    pub growth: u64,
    /// Its bytes in each sector. Shared bytes are divided evenly, so that the costs of all sources add up.
    pub shares: BTreeMap<SectorId, u64>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ZoneSpace {
    pub sources: BTreeMap<SourceId, SourceSpace>,
    /// The bytes of each sector that a kept backup needs.
    pub live: BTreeMap<SectorId, u64>,
}

/// For each source, the time of its kept backup that is nearest to [`GROWTH_DAYS`] ago.
pub fn growth_baselines(state: &State, now_ms: u64) -> BTreeMap<SourceId, u64> {
    let wanted_ms = now_ms.saturating_sub(GROWTH_DAYS * DAY_MS);
    let mut baselines = BTreeMap::new();
    for task in staying(state).flat_map(|c| &c.tasks).filter(|task| !task.layers.is_empty()) {
        let nearest_ms = baselines.entry(task.source).or_insert(task.as_of_ms);
        if task.as_of_ms.abs_diff(wanted_ms) < nearest_ms.abs_diff(wanted_ms) {
            *nearest_ms = task.as_of_ms;
        }
    }
    baselines
}

pub fn of_sources(zone: &Zone, now_ms: u64) -> StatsQuery<'_, ZoneSpace> {
    let kept = KeptCatalogs::of(zone);
    let baselines = growth_baselines(zone.state(), now_ms);
    let is_early = |source, at_ms| baselines.get(&source).is_some_and(|baseline_ms| at_ms <= *baseline_ms);
    let mut early_chains = BTreeSet::new();
    for checkpoint in staying(zone.state()) {
        let tasks = checkpoint.tasks.iter().filter(|task| is_early(task.source, task.as_of_ms));
        early_chains.extend(tasks.filter_map(|task| task.layers.last()));
        let folds = checkpoint.folds.iter().filter(|fold| is_early(fold.source, checkpoint.started_ms));
        early_chains.extend(folds.filter_map(|fold| fold.layers.last()));
    }
    let is_early_run = runs_on(&kept.runs, &early_chains);
    kept.query(("sources", is_early_run.clone()), move |ranges| {
        let kept = ranges.kept;
        // A source has two owners: an even one for its early runs, and the next one for the others.
        let ids = Vec::from_iter(BTreeSet::from_iter(kept.runs.runs.iter().map(|run| run.source)));
        let owner_of = |(run, is_early): (&LayerRun, &bool)| {
            2 * (ids.partition_point(|id| *id < run.source) as u32 + 1) + u32::from(!is_early)
        };
        let owners = Vec::from_iter(kept.runs.runs.iter().zip(&is_early_run).map(owner_of));
        ranges.read(|run, _| owners[run]);

        let mut sources = vec![SourceSpace::default(); ids.len()];
        let mut live = BTreeMap::new();
        ranges.each_piece(|sector, bytes, owners| {
            *live.entry(sector).or_default() += bytes;
            let by_source = || owners.chunk_by(|a, b| a / 2 == b / 2);
            let sharers = by_source().count() as u64;
            for of_source in by_source() {
                let source = &mut sources[of_source[0] as usize / 2 - 1];
                source.space.add(bytes, sharers == 1);
                *source.shares.entry(sector).or_default() += bytes / sharers;
                let is_only_in_later_runs = of_source[0] % 2 == 1;
                if is_only_in_later_runs {
                    source.growth += bytes;
                }
            }
        });
        ZoneSpace { sources: ids.into_iter().zip(sources).collect(), live }
    })
}
