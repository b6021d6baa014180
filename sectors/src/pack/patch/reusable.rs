//! Decides which of a file's former extents its new version may name again. All others are stored again.
//!
//! An extent is not reusable if its sector is lost or has too few copies, or if the file has become too fragmented.
//! A restore opens every sector that a file names, and reads whole segments, however little of them the file still
//! uses. So each backup estimates this overhead, and keeps it below a limit: it gives up the regions that the file uses
//! least. Their remaining bytes are then stored together, in the new sector.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use crate::limits::{CHUNK_MIN, FRAME_TAR_MAX, SEGMENT_LEN};
use crate::pack::{BlockHashMode, PackContext};
use crate::scan::walk::PreviousContent;
use crate::tree::entry::Extent;
use crate::tree::extents::Extents;

/// Opening a sector takes about as long as reading this many bytes.
const OPENING_COST: u64 = 512 << 10;
/// The limit of a file's overhead is this share of its data, plus what eight sectors cost.
/// A lower share makes restores faster, but stores the same bytes again more often. Streams have no such limit.
const OVERHEAD_PERCENT: u64 = 50;
const OVERHEAD_MIN: u64 = 8 * OPENING_COST;
/// The overhead is brought below its limit by a third, but by at most this many bytes. Without such a margin, the same
/// patches would be stored again each night.
const MARGIN_MAX: u64 = 8 << 20;
/// A huge file has regions of several segments, so that there are at most about this many.
const REGIONS_MAX: u64 = 1 << 16;

pub(super) struct ReusableExtents<'a> {
    gone: &'a BTreeSet<u32>,
    meagre: &'a HashSet<u32>,
    sparse: SparseRegions,
}

impl<'a> ReusableExtents<'a> {
    pub fn of(shared: &'a PackContext<'a>, former: &'a PreviousContent) -> Self {
        // Each recovery point builds on the same base, so each would store the same regions again.
        let is_backup = shared.settings.hashing == BlockHashMode::Kept;
        let sparse = if is_backup { SparseRegions::of(&former.extents) } else { SparseRegions::default() };
        Self { gone: &former.gone, meagre: &shared.settings.meagre, sparse }
    }

    pub fn allows(&self, extent: &Extent) -> bool {
        let Extent::Data { sector, offset, len, .. } = *extent else { return false };
        let is_unreliable = self.gone.contains(&sector) || self.meagre.contains(&sector);
        !is_unreliable && len <= FRAME_TAR_MAX as u64 && !self.sparse.contains(sector, offset)
    }
}

/// A file's use of one region of a sector's tar stream.
struct RegionUse {
    bytes: u64,
    /// The offsets of the first byte and the end of the last one.
    start: u64,
    end: u64,
    /// It has a part of an extent that is as long as a chunk, which is always worth reading.
    has_chunk: bool,
}

/// The regions that a file gives up, each as its sector and its number there.
#[derive(Default)]
struct SparseRegions {
    len_log2: u32,
    all: HashSet<(u32, u64)>,
}

impl SparseRegions {
    fn of(extents: &Extents) -> Self {
        let data_len = extents.sums().data_len;
        let len_log2 = (data_len / REGIONS_MAX).max(SEGMENT_LEN as u64).ilog2();
        let regions = Vec::from_iter(uses(extents, len_log2));
        // The used bytes and the overhead of each region that could be given up.
        let mut costs = Vec::new();
        for of_sector in regions.chunk_by(|((a, _), _), ((b, _), _)| a == b) {
            let start = of_sector[0].1.start;
            let end = of_sector[of_sector.len() - 1].1.end;
            for (region @ (_, number), used) in of_sector.iter().filter(|(_, used)| !used.has_chunk) {
                let read = end.min((number + 1) << len_log2) - start.max(number << len_log2);
                costs.push((
                    *region,
                    used.bytes,
                    read.saturating_sub(used.bytes) + OPENING_COST / of_sector.len() as u64,
                ));
            }
        }
        let limit = data_len / 100 * OVERHEAD_PERCENT + OVERHEAD_MIN;
        let mut overhead: u64 = costs.iter().map(|(_, _, overhead)| overhead).sum();
        let mut all = HashSet::new();
        if overhead > limit {
            costs.sort_by_key(|(_, used, overhead)| used * 1024 / (used + overhead).max(1));
            for (region, _, saved) in costs {
                if overhead <= limit - MARGIN_MAX.min(limit / 3) {
                    break;
                }
                all.insert(region);
                overhead -= saved;
            }
        }
        Self { len_log2, all }
    }

    fn contains(&self, sector: u32, offset: u64) -> bool {
        self.all.contains(&(sector, offset >> self.len_log2))
    }
}

fn uses(extents: &Extents, len_log2: u32) -> BTreeMap<(u32, u64), RegionUse> {
    let mut all = BTreeMap::new();
    for extent in extents.iter().map_while(Result::ok) {
        let Extent::Data { sector, offset, len, .. } = extent else { continue };
        let extent_end = offset + len.min(FRAME_TAR_MAX as u64);
        for number in offset >> len_log2..extent_end.div_ceil(1 << len_log2) {
            let start = offset.max(number << len_log2);
            let end = extent_end.min((number + 1) << len_log2);
            let used = all.entry((sector, number)).or_insert(RegionUse { bytes: 0, start, end, has_chunk: false });
            used.bytes += end - start;
            used.start = used.start.min(start);
            used.end = used.end.max(end);
            used.has_chunk |= len >= CHUNK_MIN as u64;
        }
    }
    all
}
