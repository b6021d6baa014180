//! Catalogs name ranges of a sector's tar stream, but space is taken by compressed bytes. A log file may shrink to a
//! hundredth beside a photo that does not shrink at all. So this module weighs each range by the frames that hold it,
//! which the sector's seek table lists. Within one frame, about 1 MiB, compression counts as uniform.
//!
//! A sector never changes, so its table is fetched once and cached. A table that cannot be read fails nothing: its
//! sector then counts as one frame.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use zoneward_model::records::RawSector;
use zoneward_sectors::format::frames::SeekTable;
use zoneward_sectors::ids::SectorId;
use zoneward_zone::home::{HomeFile, files};
use zoneward_zone::storage::archived;
use zoneward_zone::util::log::dropped;
use zoneward_zone::util::parallel;

use super::RepackView;

/// The overhead of every sector, in tar bytes: its index and its end.
const CLOSING: u64 = 8 << 10;
/// The stored bytes of a new sector's index and seek table, about.
pub(super) const NEW_SECTOR_OVERHEAD: u64 = 1 << 10;
/// The length of the tar header before a catalog part or an index.
const HEADER: u64 = 512;
/// Seek tables that are fetched at once. Each costs a round trip to a distant target.
const AT_ONCE: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SectorUsage {
    pub sector: SectorId,
    /// Bytes of the raw sector.
    pub bytes: u64,
    /// An estimate of how many of them are dead.
    pub dead: u64,
}

impl SectorUsage {
    pub(super) fn live(&self) -> u64 {
        self.bytes - self.dead
    }
}

/// Whether a sector with `used` live tar bytes has both live and dead content. Only then is its seek table needed.
pub(super) fn is_mixed(sector: &RawSector, used: u64) -> bool {
    used > 0 && used + CLOSING < sector.tar_len
}

/// The range of a tar member with this content, with its header and its padding.
pub(super) fn member(offset: u64, len: u64) -> Range<u64> {
    offset.saturating_sub(HEADER)..offset.saturating_add(len).next_multiple_of(HEADER)
}

/// `bytes * part / whole`.
pub(super) fn scaled(bytes: u64, part: u64, whole: u64) -> u64 {
    u64::try_from(u128::from(bytes) * u128::from(part) / u128::from(whole.max(1))).unwrap_or(u64::MAX)
}

/// The tar offset and the raw offset at which each frame of a sector ends.
type FrameEnds = Vec<(u64, u64)>;

/// Neighbouring frames that do not compress count as one, so that the table of a sector of films is short.
fn frame_ends(table: &SeekTable) -> FrameEnds {
    let mut ends = FrameEnds::new();
    let mut follows_stored = false;
    for (raw, tar) in (0..).map_while(|at| table.frame(at)).filter(|(_, tar)| !tar.is_empty()) {
        let is_stored = raw.end - raw.start >= (tar.end - tar.start) / 1000 * 995;
        if is_stored && follows_stored {
            ends.pop();
        }
        ends.push((tar.end, raw.end));
        follows_stored = is_stored;
    }
    ends
}

/// The seek tables that this node has read.
#[derive(Default)]
pub(super) struct FrameWeights {
    tables: BTreeMap<SectorId, FrameEnds>,
    /// The sectors whose tables were needed, and could not be read.
    pub unread: BTreeSet<SectorId>,
    is_loaded: bool,
}

impl FrameWeights {
    /// Gets the tables of these sectors, from the cache or else from a target.
    pub fn fetch(&mut self, view: &RepackView, mut sectors: Vec<SectorId>) {
        if sectors.is_empty() {
            return;
        }
        let file = HomeFile::of(&files::SEEK_TABLES, view.home.dir());
        if !self.is_loaded {
            self.tables = file.load_if_readable().unwrap_or_default();
            self.tables.retain(|id, _| view.state.sectors.get(id).is_some());
            self.is_loaded = true;
        }
        sectors.retain(|id| !self.tables.contains_key(id) && !self.unread.contains(id));
        let RepackView { state, opener, .. } = view;
        let read = |id: SectorId| {
            if !state.copies.of(id).any(|copy| copy.is_stored() && !archived::is_marked(copy)) {
                return None;
            }
            match opener.sector(opener.table().number(id)) {
                Ok(reader) => Some(frame_ends(reader.table())),
                Err(e) => {
                    tracing::debug!(sector = %id, error = %e, "a seek table cannot be read");
                    None
                }
            }
        };
        let known = self.tables.len();
        for some in sectors.chunks(AT_ONCE) {
            for (id, table) in some.iter().zip(parallel::each(some.iter().copied(), read)) {
                if let Some(table) = table {
                    self.tables.insert(*id, table);
                } else {
                    self.unread.insert(*id);
                }
            }
        }
        if self.tables.len() > known {
            dropped("cache seek tables", file.store(&self.tables));
        }
    }

    /// The offset in the raw sector that corresponds to one in its tar stream.
    fn raw_offset(&self, sector: &RawSector, tar: u64) -> u64 {
        let one_frame = [(sector.tar_len, sector.raw_len)];
        let ends = self.tables.get(&sector.id).map_or(&one_frame[..], Vec::as_slice);
        let (before, after) = ends.split_at(ends.partition_point(|(tar_end, _)| *tar_end <= tar));
        let (tar_start, raw_start) = before.last().copied().unwrap_or_default();
        let Some((tar_end, raw_end)) = after.first() else { return raw_start };
        raw_start + scaled(raw_end.saturating_sub(raw_start), tar.saturating_sub(tar_start), tar_end - tar_start)
    }

    /// The compressed bytes of a range of a sector's tar stream.
    pub fn weigh(&self, sector: &RawSector, tar: &Range<u64>) -> u64 {
        self.raw_offset(sector, tar.end).saturating_sub(self.raw_offset(sector, tar.start))
    }

    /// The usage of a sector of which `used` tar bytes are alive, which take `weight` bytes when compressed. The
    /// sector's padding is divided in proportion.
    pub fn usage(&self, sector: &RawSector, used: u64, weight: u64) -> SectorUsage {
        let bytes = sector.raw_len;
        let dead = if is_mixed(sector, used) {
            let whole = self.raw_offset(sector, sector.tar_len);
            let closing = self.weigh(sector, &(sector.index.0.saturating_sub(HEADER)..sector.tar_len));
            // Callers tell the three kinds of sectors apart by this figure.
            scaled(bytes, whole.saturating_sub(weight + closing), whole).max(1).min(bytes.saturating_sub(1))
        } else if used == 0 {
            bytes
        } else {
            0
        };
        SectorUsage { sector: sector.id, bytes, dead }
    }
}
