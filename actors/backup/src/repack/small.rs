//! Frequent backups leave many small sectors. Each costs records in the state, and several requests in a restore. This
//! module tells when enough have piled up, and chooses the ones that a prune merges.
//!
//! Merging frees no space, so its cost must stay bounded. A sector waits until the smaller ones together have half its
//! size, so each byte moves only a few times. Only sectors of one `SectorGroup` are merged: they have the same copies,
//! readers and targets.
//!
//! Merging must not wait for a bucket's object locks to end: they are renewed for as long as a sector is needed.

use std::collections::{BTreeMap, BTreeSet};

use zoneward_model::records::{RawSector, State};
use zoneward_sectors::ids::{CheckpointId, SectorId};

use super::SectorUsage;
use crate::packing::sector_provider::SectorGroup;

/// Small sectors are merged once a group has this many.
pub(super) const COUNT_MIN: usize = 16;
/// One prune merges at most this many of a group, the newest. Each costs a command, and memory for its catalog's
/// records.
const COUNT_MAX: usize = 2000;
/// Younger sectors trigger no prune. So merging begins at most one prune a day.
const AGE_MIN_MS: u64 = 24 * 3_600_000;
/// One sector less is worth rewriting this many bytes of a catalog.
pub(super) const CATALOG_LEN_EACH: u64 = 16 << 20;

/// The length of a run's catalog, and the sectors that it names.
pub(super) struct LongCatalog {
    pub len: u64,
    pub sectors: BTreeSet<SectorId>,
}

/// Moving a sector rewrites each catalog that names it. So the small sectors of a long catalog wait until they are
/// many.
pub(super) fn spare_long_catalogs(small: &mut Vec<(u64, SectorId)>, catalogs: &[LongCatalog]) {
    for catalog in catalogs {
        let count = small.iter().filter(|(_, sector)| catalog.sectors.contains(sector)).count();
        if (count as u64) < catalog.len / CATALOG_LEN_EACH {
            small.retain(|(_, sector)| !catalog.sectors.contains(sector));
        }
    }
}

/// A sector is small below half of the smallest class. Two larger ones would not fit into one.
fn len_limit(state: &State) -> u64 {
    let Some(zone) = &state.zone else { return 0 };
    (1u64 << zone.sector_min_log2) / 2
}

fn group_of(s: &RawSector) -> SectorGroup {
    SectorGroup {
        copies: s.copies_wanted,
        write_only: s.write_only,
        targets: s.targets.clone(),
        assigned: s.assigned.clone(),
    }
}

/// The data sectors that were written small, by their group and their checkpoint.
fn written_small(state: &State) -> BTreeMap<(SectorGroup, CheckpointId), Vec<&RawSector>> {
    let limit = len_limit(state);
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for s in state.sectors.values().filter(|s| s.is_sealed() && !s.system && s.raw_len < limit) {
        all.entry((group_of(s), s.checkpoint)).or_default().push(s);
    }
    all
}

/// True for the pieces of a large backup, whose sectors ended early. Merging would send it over its slow link again.
fn are_pieces(state: &State, of_checkpoint: &[&RawSector]) -> bool {
    of_checkpoint.iter().map(|s| s.raw_len).sum::<u64>() >= len_limit(state)
}

/// The small ones among these sectors, with their live bytes. Only those of one group can be merged.
pub(super) fn by_group<'a>(
    state: &State,
    all: impl Iterator<Item = &'a SectorUsage>,
) -> BTreeMap<SectorGroup, Vec<(u64, SectorId)>> {
    let pieces = written_small(state).into_values().filter(|some| are_pieces(state, some));
    let pieces: BTreeSet<SectorId> = pieces.flatten().map(|s| s.id).collect();
    let mut small: BTreeMap<SectorGroup, Vec<_>> = BTreeMap::new();
    for usage in all {
        let is_small = usage.live() < len_limit(state);
        if is_small
            && !pieces.contains(&usage.sector)
            && let Some(sector) = state.sectors.get(&usage.sector)
        {
            small.entry(group_of(sector)).or_default().push((usage.live(), sector.id));
        }
    }
    for group in small.values_mut() {
        group.sort_by_cached_key(|(_, id)| std::cmp::Reverse(state.sectors.get(id).map(|s| s.created_ms)));
        group.truncate(COUNT_MAX);
    }
    small
}

/// True if the zone has enough small sectors for a prune. Those that the last prune has left do not
/// count, because the next one would leave them too.
pub(super) fn have_piled_up(state: &State, now_ms: u64) -> bool {
    let last_prune = state.checkpoints.values().filter(|c| c.is_prune()).max_by_key(|c| c.seq);
    let last_prune_ms = last_prune.map_or(0, |prune| prune.started_ms);
    let counted_times = last_prune_ms..now_ms.saturating_sub(AGE_MIN_MS);
    let mut counts: BTreeMap<SectorGroup, usize> = BTreeMap::new();
    for ((group, _), sectors) in written_small(state) {
        if !group.write_only && !are_pieces(state, &sectors) {
            let count = sectors.iter().filter(|sector| counted_times.contains(&sector.created_ms)).count();
            *counts.entry(group).or_default() += count;
        }
    }
    counts.values().any(|count| *count >= COUNT_MIN)
}

/// Chooses among the small sectors of a group. One is taken only if the smaller ones together have half its size, so a
/// byte's sector grows by half with each move. Together they fit into `room`.
pub(super) fn to_merge(mut small: Vec<(u64, SectorId)>, space: u64) -> Vec<SectorId> {
    if small.len() < COUNT_MIN {
        return Vec::new();
    }
    small.sort_unstable();
    let mut smaller_len = 0;
    let mut count = 0;
    for (at, (len, _)) in small.iter().enumerate() {
        let grows_by_half = *len <= 2 * smaller_len;
        if grows_by_half && smaller_len + len <= space {
            count = at + 1;
        }
        smaller_len += len;
    }
    small.iter().take(count).map(|(_, sector)| *sector).collect()
}

#[cfg(test)]
mod tests {
    use zoneward_model::commands::Command;
    use zoneward_model::commands::apply::{CommandOutcome, apply};
    use zoneward_model::records::SectorState;
    use zoneward_sectors::ids::{Digest, NodeId, ZoneId};

    use super::*;

    /// The indexes of those that are merged.
    fn merged(lens: &[u64], space: u64) -> Vec<usize> {
        let all = lens.iter().zip(0..).map(|(len, n)| (*len, SectorId([n; 16])));
        to_merge(all.collect(), space).into_iter().map(|s| usize::from(s.0[0])).collect()
    }

    #[test]
    fn many_small_sectors_are_merged_and_a_larger_one_waits_for_its_like() {
        assert_eq!(merged(&[10; COUNT_MIN - 1], u64::MAX).len(), 0);
        assert_eq!(merged(&[&[10; COUNT_MIN][..], &[1000]].concat(), u64::MAX), Vec::from_iter(0..COUNT_MIN));
        assert_eq!([19, 35].map(|space| merged(&[10; COUNT_MIN], space).len()), [0, 3]);
        assert_eq!(merged(&[&[10; COUNT_MIN][..], &[300, 900]].concat(), u64::MAX).len(), COUNT_MIN + 2);
    }

    /// The only sector of backup `n`.
    fn small_sector(n: u64, copies_wanted: u8) -> RawSector {
        RawSector {
            id: SectorId::random(),
            checkpoint: CheckpointId::random(),
            class_log2: 20,
            system: false,
            state: SectorState::Sealed,
            raw_id: None,
            raw_len: 10,
            tar_len: 10,
            index: (0, 0),
            seek_table: (0, 0),
            entries: 1,
            min_priority: 0,
            copies_wanted,
            targets: Default::default(),
            assigned: Default::default(),
            created_ms: n,
            staged: Default::default(),
            lease: None,
            write_only: false,
            base: None,
        }
    }

    #[test]
    fn one_prune_merges_the_newest_2000_of_each_group_and_the_next_one_the_rest() {
        let create = Command::CreateZone {
            zone: ZoneId::random(),
            name: "home".into(),
            owner_fingerprint: Digest([1; 32]),
            owner_public: "cHVi".into(),
            owner_sign_public: "c2ln".into(),
            sector_min_log2: 20,
            sector_max_log2: 36,
            zstd_level: 3,
            secret_epoch: 1,
        };
        let mut state = State::default();
        assert_eq!(apply(&mut state, 1, 0, NodeId([1; 16]), &create).0, CommandOutcome::Done);
        for sector in (0..2500).map(|n| small_sector(n, if n < 20 { 1 } else { 2 })) {
            state.sectors.insert(sector.id, sector);
        }
        for expected in [Vec::from_iter((0..20).chain(500..2500)), Vec::from_iter(20..500)] {
            let stands =
                Vec::from_iter(state.sectors.values().map(|s| SectorUsage { sector: s.id, bytes: s.raw_len, dead: 0 }));
            let mut times = Vec::new();
            for sector in by_group(&state, stands.iter()).into_values().flat_map(|group| to_merge(group, u64::MAX)) {
                times.push(state.sectors[&sector].created_ms);
                state.sectors.remove(&sector);
            }
            times.sort_unstable();
            assert_eq!(times, expected);
        }
    }

    #[test]
    fn a_long_catalog_is_rewritten_only_for_many_small_sectors() {
        let sectors = |count: u8| (0..count).map(|n| SectorId([n; 16]));
        for (named, merged) in [(16, 184), (127, 73), (128, 200)] {
            let mut small = sectors(200).map(|sector| (10, sector)).collect();
            spare_long_catalogs(&mut small, &[LongCatalog { len: 2 << 30, sectors: sectors(named).collect() }]);
            assert_eq!(small.len(), merged);
        }
    }

    #[test]
    fn a_year_of_hourly_sectors_leaves_a_few_dozen_and_moves_each_byte_a_few_times() {
        const HOURS: u64 = 365 * 24;
        for (len, moves_max) in [(10 << 10, 7), (1 << 20, 5), (30 << 20, 1)] {
            let (mut small, mut moved) = (Vec::new(), 0);
            for hour in 1..=HOURS {
                small.push(len);
                assert!(small.len() < 48);
                if hour % (COUNT_MIN as u64 + AGE_MIN_MS / 3_600_000) == 0 {
                    let sum: u64 = merged(&small, u64::MAX).into_iter().map(|i| std::mem::take(&mut small[i])).sum();
                    small.push(sum);
                    small.retain(|len| (1..1 << 30).contains(len));
                    moved += sum;
                }
            }
            assert!(moved <= moves_max * HOURS * len, "{moved} bytes moved for {len} an hour");
        }
    }
}
