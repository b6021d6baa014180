//! The content that catalogs name, with each byte counted once. Extents overlap where one names a part of another.

use std::collections::{HashMap, HashSet};
use std::io;

use crate::entry::Extent;
use crate::extents::Extents;
use crate::limits::{CHUNK_MIN, FRAME_TAR_MAX};

/// Stretches that are remembered before those that overlap are joined.
const JOIN_AT: usize = 4 << 20;

/// A range of a sector's tar stream. There are millions, so they are packed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(C, packed(2))]
struct Range {
    sector: u32,
    offset: u64,
    len: u32,
    /// It probably has a member of its own.
    is_member: bool,
    /// Extents name different parts of it.
    is_overlap: bool,
}

impl Range {
    fn end(self) -> u64 {
        self.offset.saturating_add(self.len.into())
    }
}

/// The live content of sectors.
#[derive(Debug, Default)]
pub struct Alive {
    ranges: Vec<Range>,
    joined: usize,
}

impl Alive {
    /// Tar bytes around a member's content: its headers and padding, about.
    pub const AROUND: u64 = 1024;

    /// Adds the extents of one file.
    pub fn add(&mut self, extents: &Extents) -> io::Result<()> {
        let mut is_first = true;
        for extent in extents {
            let Extent::Data { sector, offset, len, .. } = extent? else { continue };
            let is_member = std::mem::take(&mut is_first) || len >= CHUNK_MIN as u64;
            let len = u32::try_from(len).unwrap_or(u32::MAX);
            self.ranges.push(Range { sector, offset, len, is_member, is_overlap: false });
            if self.ranges.len() >= JOIN_AT.max(self.joined * 2) {
                self.join();
            }
        }
        Ok(())
    }

    fn join(&mut self) {
        self.ranges.sort_unstable();
        self.ranges.dedup_by(|next, last| {
            let len = next.end().max(last.end()).saturating_sub(last.offset);
            let is_equal = (next.offset, next.len) == (last.offset, last.len);
            // Parts of one chunk are never longer than that together. The limit keeps a forged catalog from filling memory.
            let joins =
                next.sector == last.sector && (is_equal || (next.offset < last.end() && len <= FRAME_TAR_MAX as u64));
            if joins {
                last.is_overlap |= next.is_overlap || !is_equal;
                last.is_member |= next.is_member;
                last.len = u32::try_from(len).unwrap_or(u32::MAX);
            }
            joins
        });
        self.joined = self.ranges.len();
    }

    /// Tar bytes that are alive, by the sector's number.
    pub fn bytes(&mut self) -> HashMap<u32, u64> {
        self.join();
        let mut out: HashMap<u32, u64> = HashMap::new();
        let mut last = None;
        for range in &self.ranges {
            let len = u64::from(range.len);
            // A gap that holds no more than a header is that of the member of these patches.
            let end =
                last.replace((range.sector, range.end())).filter(|(of, _)| *of == range.sector).map(|(_, end)| end);
            let header = end.and_then(|end| range.offset.checked_sub(end)).filter(|gap| *gap <= Self::AROUND);
            *out.entry(range.sector).or_default() +=
                if range.is_member { len.next_multiple_of(512) + Self::AROUND } else { len + header.unwrap_or(0) };
        }
        out
    }

    /// The overlaps in these sectors.
    pub fn overlaps(mut self, sectors: &HashSet<u32>) -> Overlaps {
        self.join();
        Overlaps(self.ranges.into_iter().filter(|r| r.is_overlap && sectors.contains(&{ r.sector })).collect())
    }
}

/// Stretches of which extents name different parts. Each is moved as a whole, once.
#[derive(Clone, Debug, Default)]
pub struct Overlaps(Vec<Range>);

impl Overlaps {
    /// The offset and length of the stretch that holds this range.
    pub(super) fn around(&self, sector: u32, offset: u64, len: u64) -> Option<(u64, u64)> {
        let after = self.0.partition_point(|r| (r.sector, r.offset) <= (sector, offset));
        let range = self.0.get(after.checked_sub(1)?)?;
        (range.sector == sector && offset.checked_add(len)? <= range.end()).then(|| (range.offset, range.len.into()))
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
        let mut a = Alive::default();
        for _ in 0..3 {
            [data(1, 512, 100), data(1, 2048, 600), data(2, 512, 100)]
                .iter()
                .for_each(|x| a.add(&vec![*x].into()).unwrap());
        }
        let bytes = a.bytes();
        assert_eq!((bytes[&1], bytes[&2]), (512 + 1024 + 2 * Alive::AROUND, 512 + Alive::AROUND));
        assert!(a.overlaps(&[1, 2].into()).0.is_empty());
    }

    #[test]
    fn parts_that_overlap_count_and_move_as_one_and_neighbours_do_not() {
        let mut a = Alive::default();
        a.add(&vec![data(9, 0, 1), data(1, 1000, 3000), data(1, 4000, 500), data(2, 1000, 9000)].into()).unwrap();
        a.add(&vec![data(9, 0, 1), data(1, 500, 1000), data(1, 2000, 100), data(2, 1000, 10)].into()).unwrap();
        assert_eq!((a.bytes()[&1], a.bytes()[&2]), (4000, 9000));
        let overlaps = a.overlaps(&[1].into());
        let around = [(1, 2000, 100), (1, 500, 1000), (1, 4000, 500), (2, 1000, 10), (0, 600, 1)];
        let around = around.map(|(sector, offset, len)| overlaps.around(sector, offset, len));
        assert_eq!(around, [Some((500, 3500)), Some((500, 3500)), None, None, None]);
    }
}
