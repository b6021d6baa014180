//! A damaged copy need not mean a lost file: a restore takes each segment from whichever copy has it intact. This
//! module combines the bad segments of all copies of a sector. It maps them to ranges of the sector's tar stream, and
//! so determines whether a file is affected, and whether another copy still holds it.
//!
//! In doubt, more counts as damaged. Without a seek table, a bad segment affects the whole sector.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::ops::Range;

use zoneward_model::records::{Copy as BackupCopy, State};
use zoneward_sectors::format::frames::SeekTable;
use zoneward_sectors::format::sector_reader::SectorReadError;
use zoneward_sectors::ids::{CopyId, LayerId, SectorId};
use zoneward_sectors::limits::SEGMENT_LEN;
use zoneward_sectors::tree::entry::Extent;
use zoneward_sectors::tree::extents::Extents;

#[derive(Debug)]
pub(super) enum LostParts {
    All,
    Segments(BTreeSet<u64>),
}

impl Default for LostParts {
    fn default() -> Self {
        Self::Segments(BTreeSet::new())
    }
}

impl LostParts {
    pub fn of(e: &SectorReadError) -> Self {
        match e {
            SectorReadError::Segment(i) => Self::Segments(BTreeSet::from([*i])),
            _ => Self::default(),
        }
    }

    pub fn add(&mut self, segments: impl Iterator<Item = u64>) {
        if let Self::Segments(known) = self {
            known.extend(segments);
        }
    }
}

/// The damage that remains when all copies of a sector are combined.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct CombinedDamage {
    /// Damaged in some copy.
    some: Parts,
    /// Damaged in all.
    every: Parts,
}

#[derive(Debug, Default, PartialEq, Eq)]
enum Parts {
    #[default]
    None,
    Segments(BTreeSet<u64>),
    All,
}

impl Parts {
    fn of(segments: BTreeSet<u64>) -> Self {
        if segments.is_empty() { Self::None } else { Self::Segments(segments) }
    }
}

impl CombinedDamage {
    /// `lost` has the bad parts of each damaged copy.
    pub fn of<'a>(lost: impl IntoIterator<Item = &'a LostParts>, has_whole_copy: bool) -> Self {
        let mut some = BTreeSet::new();
        let mut every = None::<BTreeSet<u64>>;
        let mut is_one_all_lost = false;
        for of_copy in lost {
            let LostParts::Segments(bad) = of_copy else {
                is_one_all_lost = true;
                continue;
            };
            some.extend(bad);
            match &mut every {
                Some(bad_in_all) => bad_in_all.retain(|segment| bad.contains(segment)),
                None => every = Some(bad.clone()),
            }
        }
        let every = match every {
            _ if has_whole_copy => Parts::None,
            Some(segments) => Parts::of(segments),
            // No copy can be read at all.
            None => Parts::All,
        };
        Self { some: if is_one_all_lost { Parts::All } else { Parts::of(some) }, every }
    }

    /// Whether all content is available from some copy.
    pub fn is_whole(&self) -> bool {
        self.every == Parts::None
    }

    /// Whether a seek table is needed to find the affected files.
    pub fn needs_table(&self) -> bool {
        matches!(self.every, Parts::Segments(_)) || matches!(self.some, Parts::Segments(_))
    }

    /// The damaged ranges of the tar stream. Without a seek table, any damage affects all of it.
    pub fn reach(&self, table: Option<&SeekTable>) -> DamageReach {
        let ranges = |parts: &Parts| match (parts, table) {
            (Parts::None, _) => Vec::new(),
            (Parts::Segments(s), Some(table)) => ranges_of(table, s),
            (Parts::Segments(_), None) | (Parts::All, _) => std::iter::once(0..u64::MAX).collect(),
        };
        DamageReach { some: ranges(&self.some), every: ranges(&self.every) }
    }
}

/// Ranges of a sector's tar stream, in order.
#[derive(Debug, Default)]
pub(super) struct DamageReach {
    some: Vec<Range<u64>>,
    every: Vec<Range<u64>>,
}

impl DamageReach {
    /// The damage of a sector without any copy.
    pub fn everywhere() -> Self {
        CombinedDamage::of([&LostParts::All], false).reach(None)
    }
}

/// The sectors of kept backups that have no copy left, each with the numbers of those backups. Sectors with a copy in
/// `seen` are omitted: reading it has reported them.
pub(super) fn without_copy(state: &State, seen: impl Iterator<Item = CopyId>) -> BTreeMap<SectorId, Vec<u64>> {
    let mut gone = state.gone();
    for copy in seen.filter_map(|id| state.copies.get(&id)) {
        gone.remove(&copy.sector);
    }
    let mut all: BTreeMap<SectorId, Vec<u64>> = BTreeMap::new();
    let needs = layers_needing(state, &gone);
    for checkpoint in state.history().filter(|c| c.forgotten.is_none() && !needs.is_empty()) {
        let layers = checkpoint.chains().flat_map(|(_, chain)| chain);
        for sector in BTreeSet::from_iter(layers.filter_map(|layer| needs.get(layer)).flatten()) {
            all.entry(*sector).or_default().push(checkpoint.seq);
        }
    }
    all
}

/// The layers that need any of these sectors, each with those that it needs.
pub(super) fn layers_needing(state: &State, sectors: &BTreeSet<SectorId>) -> HashMap<LayerId, BTreeSet<SectorId>> {
    if sectors.is_empty() {
        return HashMap::new();
    }
    let all = state.layers.keys().map(|id| (*id, &state.needed_by([id]).0 & sectors));
    all.filter(|(_, needed)| !needed.is_empty()).collect()
}

/// The tar ranges of the frames that touch these segments. The range beyond the end of the table always counts too.
fn ranges_of(table: &SeekTable, segments: &BTreeSet<u64>) -> Vec<Range<u64>> {
    let segment = |raw: u64| raw / SEGMENT_LEN as u64;
    let frames = (0..table.frames()).filter_map(|i| table.frame(i));
    let touched = frames.filter(|(raw, _)| segments.range(segment(raw.start)..=segment(raw.end - 1)).next().is_some());
    let mut out: Vec<Range<u64>> = Vec::new();
    for tar in touched.map(|(_, tar)| tar).chain(std::iter::once(table.end().1..u64::MAX)) {
        match out.last_mut() {
            Some(last) if last.end == tar.start => last.end = tar.end,
            _ => out.push(tar),
        }
    }
    out
}

fn touches(ranges: &[Range<u64>], offset: u64, len: u64) -> bool {
    let after = ranges.partition_point(|r| r.end <= offset);
    ranges.get(after).is_some_and(|r| r.start < offset.saturating_add(len))
}

/// `None` if this content is undamaged. Otherwise whether other copies have all of it.
pub(super) fn reached(extents: &Extents, of: &HashMap<u32, DamageReach>) -> io::Result<Option<bool>> {
    if of.is_empty() {
        return Ok(None);
    }
    let mut reached = None;
    for extent in extents {
        let Extent::Data { sector, offset, len, .. } = extent? else { continue };
        let Some(reach) = of.get(&sector) else { continue };
        if touches(&reach.every, offset, len) {
            return Ok(Some(false));
        }
        if touches(&reach.some, offset, len) {
            reached = Some(true);
        }
    }
    Ok(reached)
}

#[derive(Default)]
pub(super) struct DamagedCopies<'a> {
    copies: Vec<(&'a BackupCopy, &'a LostParts)>,
    /// The sector also has an intact copy.
    is_one_whole: bool,
}

pub(super) fn by_sector<'a>(
    copies: &[&'a BackupCopy],
    lost: &'a BTreeMap<CopyId, LostParts>,
) -> BTreeMap<SectorId, DamagedCopies<'a>> {
    let mut out: BTreeMap<SectorId, DamagedCopies<'a>> = BTreeMap::new();
    for (copy, parts) in copies.iter().filter_map(|copy| Some((*copy, lost.get(&copy.id)?))) {
        out.entry(copy.sector).or_default().copies.push((copy, parts));
    }
    for whole in copies.iter().filter(|copy| !lost.contains_key(&copy.id)) {
        if let Some(damaged) = out.get_mut(&whole.sector) {
            damaged.is_one_whole = true;
        }
    }
    out
}

impl DamagedCopies<'_> {
    pub fn together(&self) -> CombinedDamage {
        CombinedDamage::of(self.copies.iter().map(|(_, l)| *l), self.is_one_whole)
    }

    /// The copy that must still count for the sector although it is damaged. That applies if all copies are damaged but
    /// together have all the data, because intact ones are then rebuilt from them. If only one copy is configured, none
    /// would be.
    pub fn standing(&self, copies_wanted: u8) -> Option<CopyId> {
        let are_all_damaged = !self.is_one_whole && self.copies.len() >= 2;
        if !are_all_damaged || copies_wanted < 2 || !self.together().is_whole() {
            return None;
        }
        // A copy that still counts as stored is preferred, and then the one with the fewest bad segments.
        let ranked = self.copies.iter().filter_map(|(copy, parts)| match parts {
            LostParts::Segments(bad) => Some((!copy.is_stored(), bad.len(), copy.id)),
            LostParts::All => None,
        });
        ranked.min().map(|(.., id)| id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn segments(all: &[u64]) -> LostParts {
        LostParts::Segments(all.iter().copied().collect())
    }

    #[test]
    fn only_what_is_wrong_in_every_copy_is_lost() {
        let parts = |all: &[u64]| Parts::of(all.iter().copied().collect());
        let table = [
            (vec![segments(&[1, 2])], true, parts(&[])),
            (vec![segments(&[1, 2])], false, parts(&[1, 2])),
            (vec![segments(&[1, 2]), segments(&[2, 3])], false, parts(&[2])),
            (vec![segments(&[1]), segments(&[3])], false, parts(&[])),
            (vec![segments(&[1, 2]), LostParts::All, segments(&[1])], false, parts(&[1])),
            (vec![segments(&[]), LostParts::All], false, parts(&[])),
            (vec![LostParts::All, LostParts::All], false, Parts::All),
        ];
        for (lost, is_whole, every) in table {
            let together = CombinedDamage::of(&lost, is_whole);
            assert_eq!((together.is_whole(), &together.every), (every == Parts::None, &every), "{lost:?}");
        }
    }

    #[test]
    fn damage_reaches_all_frames_that_touch_a_segment() {
        let mut table = SeekTable::new();
        let half = (SEGMENT_LEN / 2) as u32;
        // Segment 0 holds the first two frames and a part of the third; segment 1 the rest of that, and the fourth.
        [half, half - 10, 20, half].into_iter().for_each(|raw| table.push(raw, 100));
        let reach = |all: &[u64]| ranges_of(&table, &all.iter().copied().collect());
        assert_eq!(reach(&[0]), [0..300, 400..u64::MAX]);
        assert_eq!(reach(&[1]), [std::ops::Range { start: 200, end: u64::MAX }]);
        assert_eq!(reach(&[7]), [std::ops::Range { start: 400, end: u64::MAX }]);
        let of =
            HashMap::from([(1, CombinedDamage::of(&[segments(&[0]), segments(&[0, 1])], false).reach(Some(&table)))]);
        let file = |offset, len| vec![Extent::Data { sector: 1, offset, len, fingerprint: [0; 32] }].into();
        assert_eq!(reached(&file(299, 2), &of).unwrap(), Some(false));
        assert_eq!(reached(&file(300, 100), &of).unwrap(), Some(true));
        assert_eq!(reached(&vec![Extent::Hole(7)].into(), &of).unwrap(), None);
    }
}
