//! A target's folder repairs bad blocks from parity on each read, so the reader sees no error, and a dying disk would
//! go unnoticed. This module asks targets which files they have repaired, and has them rewritten. It
//! records those files in the state directory, so that the disk is shown as suspect.
//!
//! None of this is in the zone's state: only the node that learned of the damage knows it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde::{Deserialize, Serialize};
use zoneward_model::health::safety_rating::DAY_MS;
use zoneward_model::records::State;
use zoneward_sectors::ids::TargetId;
use zoneward_targets::{ParityWork, RepairedFile, has_files_to_rewrite};
use zoneward_zone::Zone;
use zoneward_zone::home::{HomeFile, files};
use zoneward_zone::util::clock::now_ms;
use zoneward_zone::util::log::dropped;

/// A disk stays under suspicion this long after its last damage.
pub const SUSPECT_MS: u64 = 30 * DAY_MS;
/// Files of one target that are remembered.
const FILES_MAX: usize = 256;

/// The damage known to this node on one target.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetSuspicion {
    pub files: BTreeSet<RepairedFile>,
    /// When the newest was reported, by this node's clock.
    pub last_ms: u64,
}

fn file(home: &Path) -> HomeFile<BTreeMap<TargetId, TargetSuspicion>> {
    HomeFile::of(&files::REPAIRED, home)
}

pub fn suspicions(home: &Path) -> BTreeMap<TargetId, TargetSuspicion> {
    file(home).load_if_readable().unwrap_or_default()
}

/// The folders in which this process has repaired a file that is still to be written. It does no disk I/O.
pub fn due(state: &State) -> BTreeSet<TargetId> {
    state.targets.values().filter(|t| has_files_to_rewrite(&t.url, t.alias)).map(|t| t.id).collect()
}

/// Runs this parity work on the selected targets. Records and returns their repaired files. A target that fails, or is
/// too old to support parity, has none: its reads report what is wrong with it.
pub fn tend(
    zone: &Zone,
    work: ParityWork,
    is_meant: impl Fn(TargetId) -> bool,
) -> BTreeMap<TargetId, Vec<RepairedFile>> {
    let mut reported = BTreeMap::new();
    for (id, target) in zone.targets().iter().filter(|(id, _)| is_meant(**id)) {
        match target.upkeep().parity(zone.keys().alias(*id), work) {
            Ok(repaired) if repaired.is_empty() => {}
            Ok(repaired) => {
                reported.insert(*id, Vec::from_iter(repaired.into_iter().take(FILES_MAX)));
            }
            Err(e) => tracing::debug!(error = %e, "a target does not tell of its parity"),
        }
    }
    if !reported.is_empty() {
        note(zone, &reported);
    }
    reported
}

fn note(zone: &Zone, reported: &BTreeMap<TargetId, Vec<RepairedFile>>) {
    let before = suspicions(zone.home.dir());
    let now_ms = now_ms();
    let mut all = before.clone();
    all.retain(|id, _| zone.state().targets.contains_key(id));
    for (id, repaired) in reported {
        let known = all.entry(*id).or_default();
        let is_known =
            |new: &RepairedFile| known.files.iter().any(|old| old.copy == new.copy && old.met_ms == new.met_ms);
        let has_new_damage = !repaired.iter().all(is_known);
        if has_new_damage {
            known.last_ms = now_ms;
        }
        let older = known.files.iter().filter(|old| repaired.iter().all(|new| new.copy != old.copy));
        known.files = repaired.iter().chain(older).copied().take(FILES_MAX).collect();
    }
    if all != before {
        dropped("record damage on a disk", file(zone.home.dir()).store(&all));
    }
}
