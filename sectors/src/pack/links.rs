//! Plain `tar` must be able to extract each sector by itself, and it fails on a hard link whose file has no member
//! before it in the same sector.
//!
//! A worker does not know the sector yet, so it writes every link. The last stage removes those that would dangle, and
//! shifts the offsets of the content behind them. The catalog names the links in any case.

use std::collections::HashSet;
use std::ops::Range;

use super::PackError;
use super::unit::{HERE, PackUnit, UnitEvent};
use crate::format::frames::FrameWriter;
use crate::tree::entry::{Entry, EntryKind, Extent, Meta};

/// Files with several names that are remembered for one sector: about 8 MiB. Links to further ones get no member.
const HOLDERS_MAX: usize = 200_000;

/// The members of a unit that have several names. Paths are kept as hashes.
#[derive(Default)]
pub(super) struct UnitLinks {
    holders: Vec<blake3::Hash>,
    /// The range of each link in the unit's tar, and the path that it points to.
    members: Vec<(Range<usize>, blake3::Hash)>,
    /// The unit's tar, if it has links.
    tar: Vec<u8>,
}

impl UnitLinks {
    /// Notes the member of an entry. An empty range means that the entry has none.
    pub fn note(&mut self, entry: &Entry, member: Range<usize>) {
        match entry.meta.kind {
            _ if member.is_empty() => {}
            EntryKind::HardLink => self.members.push((member, blake3::hash(&entry.link))),
            _ => self.note_holder(&entry.path, &entry.meta),
        }
    }

    pub fn note_holder(&mut self, path: &[u8], meta: &Meta) {
        if meta.nlink > 1 && meta.kind != EntryKind::Dir {
            self.holders.push(blake3::hash(path));
        }
    }

    pub fn keep_tar(&mut self, tar: &[u8]) {
        if !self.members.is_empty() {
            self.tar = tar.to_vec();
        }
    }
}

/// The files of one source that links in the open sector may point to.
#[derive(Default)]
pub(super) struct LinkHolders(HashSet<blake3::Hash>);

impl LinkHolders {
    /// Takes the sector's next unit, and compresses it again without its dangling links if it has any.
    pub fn remove_dangling(&mut self, unit: &mut PackUnit, writer: &mut FrameWriter) -> Result<(), PackError> {
        let UnitLinks { holders, members, tar } = std::mem::take(&mut unit.links);
        let space = HOLDERS_MAX - self.0.len();
        self.0.extend(holders.into_iter().take(space));
        // For each removed member: its old end, and the bytes removed up to there.
        let mut shifts = Vec::new();
        let mut kept = Vec::new();
        let mut from = 0;
        for (member, _) in members.iter().filter(|(_, holder)| !self.0.contains(holder)) {
            kept.extend_from_slice(&tar[from..member.start]);
            from = member.end;
            shifts.push((from as u64, (from - kept.len()) as u64));
        }
        if shifts.is_empty() {
            return Ok(());
        }
        kept.extend_from_slice(&tar[from..]);
        for news in &mut unit.news {
            let (UnitEvent::Entry(entry) | UnitEvent::Moved(entry, _)) = news else { continue };
            for extent in entry.extents.in_memory() {
                if let Extent::Data { sector: HERE, offset, .. } = extent {
                    let before = &shifts[..shifts.partition_point(|(end, _)| *end <= *offset)];
                    if let Some((_, removed)) = before.last() {
                        *offset -= *removed;
                    }
                }
            }
        }
        unit.set_members(writer, &kept)
    }
}
