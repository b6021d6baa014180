//! Garbage collection must know how many bytes of each sector are still in use. This adds up the content that catalogs
//! name, with each byte counted once. It also finds the overlaps, where one extent names a part of another, so that
//! they are moved once.
//!
//! Catalogs do not say where tar headers are, so their share is an estimate. Members are in path order, so a file's
//! content follows its own header, and those of the folders and links before it. These headers count as alive as far as
//! the gap before that content holds them.

use std::collections::HashMap;
use std::io;

use crate::format::pax;
use crate::ids::SectorId;
use crate::limits::{CHUNK_MIN, FRAME_TAR_MAX};
use crate::pack::work::member_name;
use crate::tree::entry::{Entry, EntryKind, Extent};
use crate::tree::extents::Extents;

/// Stretches that are remembered before those that overlap are joined.
const JOIN_AT: usize = 4 << 20;
const BLOCK: u64 = 512;

/// A range of a sector's tar stream. There are millions, so they are packed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(C, packed(2))]
struct Range {
    sector: u32,
    offset: u64,
    len: u32,
    owner: u32,
    /// Blocks of live headers that may be right before it.
    head: u32,
    /// Extents name different parts of it.
    is_overlap: bool,
}

impl Range {
    fn end(self) -> u64 {
        self.offset.saturating_add(self.len.into())
    }
}

/// Live bytes of a sector's tar stream, with the headers before them. Stretches of different owners may overlap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LiveStretch {
    pub sector: u32,
    pub tar: std::ops::Range<u64>,
    pub owner: u32,
}

#[derive(Debug, Default)]
pub struct LiveContent {
    ranges: Vec<Range>,
    /// The owner of the ranges that are added now.
    owner: u32,
    joined: usize,
    /// Bytes of the headers of entries without content, since the last file that has a member.
    bare: u64,
    /// The highest offset at which a file of the present catalog begins, by sector.
    reached: HashMap<u32, u64>,
    /// A buffer for measuring headers.
    header: Vec<u8>,
}

impl LiveContent {
    /// Tar bytes around the content of a member without a file's name: its header and padding, at most.
    pub const AROUND: u64 = 1024;

    /// Marks all that is added from now on, such as with its source. Only ranges of one owner are joined, so
    /// [`Self::bytes`] and [`Self::overlaps`] need all to have the same.
    pub fn set_owner(&mut self, owner: u32) {
        self.owner = owner;
    }

    /// Adds the next entry of a catalog whose members' names begin with `prefix`. Returns the bytes of its header if it
    /// has no content, and else 0.
    pub fn add_entry(&mut self, prefix: &[u8], entry: &Entry) -> io::Result<u64> {
        let link = match entry.meta.kind {
            EntryKind::HardLink => member_name(prefix, &entry.link),
            _ => entry.link.clone(),
        };
        let name = member_name(prefix, &entry.path);
        self.header.clear();
        pax::append_header(&mut self.header, &name, &entry.meta, &link, &entry.xattrs, entry.meta.size, None);
        let header = self.header.len() as u64;
        // A file of several extents may have a map of its holes.
        let map = if entry.extents.len() > 1 { Self::AROUND + BLOCK } else { 0 };
        if self.add(&entry.extents, header + map)? {
            return Ok(0);
        }
        self.bare += header;
        Ok(header)
    }

    /// Ends a catalog. Its last entries without content precede this location, that of its last part.
    pub fn end_catalog(&mut self, sector: u32, offset: u64) {
        let head = blocks(std::mem::take(&mut self.bare));
        if head > 0 {
            self.ranges.push(Range { sector, offset, len: 0, owner: self.owner, head, is_overlap: false });
        }
        self.reached.clear();
    }

    /// Adds the extents of one file with a header of this length. False if they name no content.
    pub(in crate::pack) fn add(&mut self, extents: &Extents, header: u64) -> io::Result<bool> {
        let mut has_content = false;
        for extent in extents {
            let Extent::Data { sector, offset, len, .. } = extent? else { continue };
            let mut head = if len >= CHUNK_MIN as u64 { BLOCK } else { 0 };
            if !has_content {
                has_content = true;
                head = header;
                // A duplicate points back, and has no member that would follow those headers.
                let reached = self.reached.entry(sector).or_default();
                if offset > *reached {
                    *reached = offset;
                    head += std::mem::take(&mut self.bare);
                }
            }
            let len = u32::try_from(len).unwrap_or(u32::MAX);
            self.ranges.push(Range { sector, offset, len, owner: self.owner, head: blocks(head), is_overlap: false });
            if self.ranges.len() >= JOIN_AT.max(self.joined + self.joined / 2) {
                self.join();
            }
        }
        Ok(has_content)
    }

    /// Sorts the ranges, and joins those that are equal or overlap.
    fn join(&mut self) {
        self.ranges.sort_unstable();
        self.ranges.dedup_by(|next, last| {
            let len = next.end().max(last.end()).saturating_sub(last.offset);
            let is_equal = (next.offset, next.len) == (last.offset, last.len);
            // Parts of one chunk are never longer than that together. The limit keeps a forged catalog from filling
            // memory.
            let overlaps = next.offset < last.end() && len <= FRAME_TAR_MAX as u64;
            let joins = next.sector == last.sector && next.owner == last.owner && (is_equal || overlaps);
            if joins {
                last.is_overlap |= next.is_overlap || !is_equal;
                last.head = u32::max(last.head, next.head);
                last.len = u32::try_from(len).unwrap_or(u32::MAX);
            }
            joins
        });
        self.joined = self.ranges.len();
    }

    /// Passes on what is alive, in the order of sectors and offsets.
    pub fn each_stretch(&mut self, mut take: impl FnMut(LiveStretch)) {
        self.join();
        for ranges in self.ranges.chunk_by(|a, b| a.sector == b.sector) {
            let mut end = 0;
            // Duplicates share the header before their content.
            for duplicates in ranges.chunk_by(|a, b| a.offset == b.offset) {
                let offset = duplicates[0].offset;
                let gap = offset.saturating_sub(end);
                let before = match duplicates.iter().map(|range| range.head).max().unwrap_or(0) {
                    // Such a gap is too short for a dead member.
                    _ if gap < Self::AROUND => gap,
                    0 => 0,
                    head => gap.min(pax::padding(end) as u64 + u64::from(head) * BLOCK),
                };
                for range in duplicates {
                    take(LiveStretch { sector: range.sector, tar: offset - before..range.end(), owner: range.owner });
                    end = end.max(range.end());
                }
            }
        }
    }

    /// Tar bytes that are alive, by the sector's number.
    pub fn bytes(&mut self) -> HashMap<u32, u64> {
        let mut out: HashMap<u32, u64> = HashMap::new();
        self.each_stretch(|stretch| *out.entry(stretch.sector).or_default() += stretch.tar.end - stretch.tar.start);
        out
    }

    /// The overlaps in these sectors, which are given by their numbers.
    pub fn overlaps(mut self, sectors: HashMap<u32, SectorId>) -> Overlaps {
        self.join();
        self.ranges.retain(|r| r.is_overlap && sectors.contains_key(&{ r.sector }));
        self.ranges.shrink_to_fit();
        Overlaps { ranges: self.ranges, sectors }
    }
}

fn blocks(bytes: u64) -> u32 {
    u32::try_from(bytes / BLOCK).unwrap_or(u32::MAX)
}

/// Stretches of which extents name different parts. Each is moved as a whole, once.
#[derive(Clone, Debug, Default)]
pub struct Overlaps {
    ranges: Vec<Range>,
    sectors: HashMap<u32, SectorId>,
}

impl Overlaps {
    /// The offset and length of the stretch that holds this range.
    pub(super) fn around(&self, sector: u32, offset: u64, len: u64) -> Option<(u64, u64)> {
        let after = self.ranges.partition_point(|r| (r.sector, r.offset) <= (sector, offset));
        let range = self.ranges.get(after.checked_sub(1)?)?;
        if range.sector != sector || offset.checked_add(len)? > range.end() {
            return None;
        }
        Some((range.offset, range.len.into()))
    }

    /// The key of a stretch in the chunk index. The index outlives the process, and a sector's number does not. The
    /// hash is unkeyed, so that no content has this fingerprint.
    pub(super) fn key(&self, sector: u32, offset: u64) -> Option<[u8; 32]> {
        let id = self.sectors.get(&sector)?;
        Some(blake3::Hasher::new().update(&id.0).update(&offset.to_le_bytes()).finalize().into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn data(sector: u32, offset: u64, len: u64) -> Extent {
        Extent::Data { sector, offset, len, fingerprint: [0; 32] }
    }

    #[test]
    fn content_named_twice_counts_as_live_once() {
        let mut a = LiveContent::default();
        for _ in 0..3 {
            for x in [data(1, 1536, 100), data(1, 3584, 600), data(2, 9216, 100)] {
                a.add(&vec![x].into(), 1536).unwrap();
            }
        }
        let bytes = a.bytes();
        assert_eq!((bytes[&1], bytes[&2]), (3584 + 600, 1536 + 100));
        assert!(a.overlaps([(1, SectorId([1; 16]))].into()).ranges.is_empty());
    }

    #[test]
    fn parts_that_overlap_count_and_move_as_one_and_neighbours_do_not() {
        let mut a = LiveContent::default();
        a.add(&vec![data(9, 0, 1), data(1, 1000, 3000), data(1, 4000, 500), data(2, 1000, 9000)].into(), 0).unwrap();
        a.add(&vec![data(9, 0, 1), data(1, 500, 1000), data(1, 2000, 100), data(2, 1000, 10)].into(), 0).unwrap();
        assert_eq!((a.bytes()[&1], a.bytes()[&2]), (4500, 10_000));
        let overlaps = a.overlaps([(1, SectorId([1; 16]))].into());
        let around = [(1, 2000, 100), (1, 500, 1000), (1, 4000, 500), (2, 1000, 10), (0, 600, 1)];
        let around = around.map(|(sector, offset, len)| overlaps.around(sector, offset, len));
        assert_eq!(around, [Some((500, 3500)), Some((500, 3500)), None, None, None]);
    }
}
