//! A layer can be much longer than a reader may hold, or than the open sector has space for. So its lines are written
//! in parts, and each part is a tar member of some sector.
//!
//! A line that does not fit is rolled back and tried again, first in a new part and then in a new sector. A file with
//! very many extents has its first ones in parts of their own. Its entry must then be the first of the next part
//! (`docs/dev/format.md` §5).

use super::SectorFiller;
use crate::catalog::{CatalogError, CatalogPartWriter, PartReader};
use crate::format::pax;
use crate::format::sector_writer::SectorWriteError;
use crate::ids::LayerId;
use crate::limits::INDEX_LEN_MAX;
use crate::pack::index_member::{IndexAbove, IndexStarts};
use crate::pack::{PackError, PlacedPart, SectorSupply};
use crate::tree::entry::Entry;

impl<S: SectorSupply> SectorFiller<'_, S> {
    /// Adds an entry. A long one has its first extents in parts of their own. False if parts of `len_max` bytes cannot
    /// hold it.
    pub(super) fn write_entry(&mut self, entry: &Entry, len_max: u64) -> Result<bool, PackError> {
        let per_part = if self.may_split { self.bounds.listed } else { usize::MAX };
        if let Some(all) = entry.extents.as_slice()
            && all.len() <= per_part
        {
            return self.line(|part| part.push_end(entry, 0, all), len_max);
        }
        // The number of parts that hold only extents.
        let lists = (entry.extents.len().saturating_sub(1) / per_part) as u32;
        if lists > 0 {
            self.flush_part()?;
        }
        for (batch, number) in entry.extents.batches(per_part).zip(0..) {
            let batch = batch.map_err(CatalogError::Io)?;
            if number == lists {
                return self.line(|part| part.push_end(entry, lists, &batch), len_max);
            }
            if !self.line(|part| part.push_list(&batch), len_max)? {
                break;
            }
            self.flush_part()?;
        }
        Ok(false)
    }

    /// Adds to the catalog: in the part under way, in a new one, or in a new sector. False if a part of `len_max` bytes
    /// cannot hold it.
    pub(super) fn line(&mut self, add: impl Fn(&mut CatalogPartWriter), len_max: u64) -> Result<bool, PackError> {
        if self.try_add(&add, self.bounds.part_len)?.is_ok() {
            return Ok(true);
        }
        self.flush_part()?;
        let Err(len) = self.try_add(&add, len_max)? else { return Ok(true) };
        if len > len_max {
            return Ok(false);
        }
        self.make_space(len + len / 32 + 1024)?;
        self.try_add(&add, len_max)?.map_err(|_| SectorWriteError::TooLarge)?;
        Ok(true)
    }

    /// Adds to the part under way, or to a new one, if both the part and the sector have space. Otherwise the inner
    /// error is the length that the part would have.
    fn try_add(&mut self, add: &impl Fn(&mut CatalogPartWriter), len_max: u64) -> Result<Result<(), u64>, PackError> {
        let begins_part = self.current.as_ref().is_some_and(|current| current.part.is_none());
        if begins_part && self.is_crowded() {
            self.make_space(0)?;
        }
        let open = self.open.as_ref().ok_or(PackError::Threads)?;
        // A part may grow by 1/64 in the sector.
        let room = open.writer.room(self.reserve_with(0)) / 65 * 64;
        let current = self.current.as_mut().ok_or(PackError::Threads)?;
        let part = current.part.get_or_insert_with(|| {
            CatalogPartWriter::new(&self.table, open.writer.sector(), current.source, current.layer, current.next_part)
        });
        let added = part.try_add(add, len_max.min(room));
        if part.is_empty() {
            current.part = None;
        }
        Ok(added)
    }

    /// Puts the first paths of a finished layer's parts into the index member, if they fit. Readers can do without
    /// them.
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

    pub(super) fn flush_part(&mut self) -> Result<(), PackError> {
        let Some(current) = &mut self.current else { return Ok(()) };
        let Some(open) = &mut self.open else { return Ok(()) };
        let Some(part) = current.part.take() else { return Ok(()) };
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
            source: current.source,
            layer: current.layer,
            part: current.next_part,
            offset,
            length: lines.len() as u64,
            entries,
            refs,
        };
        let reader = PartReader::new(
            &lines[..],
            &self.table,
            open.writer.sector(),
            current.source,
            current.layer,
            current.next_part,
        )?;
        // A resumed task does not know the first paths of the earlier parts.
        current.starts.resize(current.next_part as usize, Vec::new());
        current.starts.push(reader.first_path()?.unwrap_or_default());
        current.next_part += 1;
        if !current.above.is_empty() {
            open.above.push(IndexAbove { layer: current.layer, folders: std::mem::take(&mut current.above) });
        }
        open.accounts.add(current.layer, std::mem::take(&mut current.accounts));
        self.sectors.cache_part(&placed, &frames)?;
        open.refs.extend(placed.refs.iter().map(|sector| (placed.layer, *sector)));
        open.parts.push(placed);
        Ok(())
    }
}
