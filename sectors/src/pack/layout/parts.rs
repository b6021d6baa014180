//! Writes the lines of a layer into parts, and the parts into sectors.

use super::Layout;
use crate::catalog::{CatalogError, PartReader, PartWriter};
use crate::entry::Entry;
use crate::ids::LayerId;
use crate::limits::INDEX_LEN_MAX;
use crate::pack::index_member::{IndexAbove, IndexStarts};
use crate::pack::{PackError, PlacedPart, Sectors};
use crate::pax;
use crate::sector_writer::SectorWriteError;

impl<S: Sectors> Layout<'_, S> {
    /// Adds an entry. A long one has its first extents in parts of their own. False if parts of `len_max` bytes cannot
    /// hold it.
    pub(super) fn write_entry(&mut self, e: &Entry, len_max: u64) -> Result<bool, PackError> {
        let most = if self.may_split { self.bounds.listed } else { usize::MAX };
        if let Some(all) = e.extents.as_slice().filter(|all| all.len() <= most) {
            return self.line(|part| part.push_end(e, 0, all), len_max);
        }
        let lists = (e.extents.len().saturating_sub(1) / most) as u32;
        if lists > 0 {
            self.flush_part()?;
        }
        for (some, i) in e.extents.batches(most).zip(0..) {
            let some = some.map_err(CatalogError::Io)?;
            if i == lists {
                return self.line(|part| part.push_end(e, lists, &some), len_max);
            }
            if !self.line(|part| part.push_list(&some), len_max)? {
                break;
            }
            self.flush_part()?;
        }
        Ok(false)
    }

    /// Adds to the catalog: in the part under way, in a new one, or in a new sector. False if a part of `len_max` bytes
    /// cannot hold it.
    pub(super) fn line(&mut self, add: impl Fn(&mut PartWriter), len_max: u64) -> Result<bool, PackError> {
        if self.try_add(&add, self.bounds.part_len)?.is_ok() {
            return Ok(true);
        }
        self.flush_part()?;
        let Err(len) = self.try_add(&add, len_max)? else { return Ok(true) };
        if len > len_max {
            return Ok(false);
        }
        self.make_room(len + len / 32 + 1024)?;
        self.try_add(&add, len_max)?.map_err(|_| SectorWriteError::TooLarge)?;
        Ok(true)
    }

    /// Adds to the part under way, or to a new one, if that and the sector have room. Else tells the length it would have.
    fn try_add(&mut self, add: &impl Fn(&mut PartWriter), len_max: u64) -> Result<Result<(), u64>, PackError> {
        if self.current.as_ref().is_some_and(|c| c.part.is_none()) && self.is_crowded() {
            self.make_room(0)?;
        }
        let open = self.open.as_ref().ok_or(PackError::Threads)?;
        let room = open.writer.room(self.reserve_with(0)) / 65 * 64;
        let c = self.current.as_mut().ok_or(PackError::Threads)?;
        let part = c
            .part
            .get_or_insert_with(|| PartWriter::new(&self.table, open.writer.sector(), c.source, c.layer, c.next_part));
        let added = part.try_add(add, len_max.min(room));
        c.part.take_if(|part| part.is_empty());
        Ok(added)
    }

    /// Puts the first paths of a finished layer's parts into the index, if they fit. Readers can do without them.
    pub(super) fn list_starts(&mut self, layer: LayerId, paths: &[Vec<u8>]) {
        if paths.len() < 2 || !self.sectors.lists_starts() {
            return;
        }
        let starts = IndexStarts::new(layer, paths);
        let len = starts.json_len_max();
        let room = self.room();
        if let Some(open) = &mut self.open
            && len <= room
            && open.starts_len + len <= INDEX_LEN_MAX / 4
        {
            open.starts_len += len;
            open.starts.push(starts);
        }
    }

    /// Writes the part under way as a member.
    pub(super) fn flush_part(&mut self) -> Result<(), PackError> {
        let (Some(c), Some(open)) = (&mut self.current, &mut self.open) else { return Ok(()) };
        let Some(part) = c.part.take() else { return Ok(()) };
        let refs = part.refs();
        let (lines, entries) = part.finish();
        let mut head = Vec::new();
        pax::append_simple(&mut head, &format!(".zoneward/catalog/{:06}.jsonl", open.parts.len()), lines.len() as u64);
        open.writer.add_tar(&mut self.writer, &head)?;
        let offset = open.writer.tar_len();
        let mut frames = Vec::new();
        for piece in lines.chunks(1 << 20) {
            let before = frames.len();
            self.writer.append(piece, &mut frames).map_err(PackError::Compress)?;
            open.writer.add_frame(&frames[before..], piece.len())?;
        }
        let pad = pax::padding(lines.len() as u64);
        if pad > 0 {
            open.writer.add_tar(&mut self.writer, &[0; 512][..pad])?;
        }
        let placed = PlacedPart {
            source: c.source,
            layer: c.layer,
            part: c.next_part,
            offset,
            length: lines.len() as u64,
            entries,
            refs,
        };
        let reader = PartReader::new(&lines[..], &self.table, open.writer.sector(), c.source, c.layer, c.next_part)?;
        // Resumed work does not know the earlier ones.
        c.starts.resize(c.next_part as usize, Vec::new());
        c.starts.push(reader.first_path()?.unwrap_or_default());
        c.next_part += 1;
        if !c.above.is_empty() {
            open.above.push(IndexAbove { layer: c.layer, folders: std::mem::take(&mut c.above) });
        }
        open.accounts.add(c.layer, std::mem::take(&mut c.accounts));
        self.sectors.cache_part(&placed, &frames)?;
        open.refs.extend(placed.refs.iter().map(|sector| (placed.layer, *sector)));
        open.parts.push(placed);
        Ok(())
    }
}
