//! Looking up one path should not parse a whole catalog part: parsing takes much longer than finding the paths.
//!
//! So only the paths are read and checked at first, into an index for binary search. A line is parsed when somebody
//! asks for it, by the same [`PartReader`] and with the same checks as in a sequential read.

use std::io::{BufRead, Read};
use std::ops::Range;

use super::{CatalogError, CatalogLine, EarlierPartOpener, PartReader, RawLine, bytes_of, path_is_inside};
use crate::catalog::SectorTable;
use crate::ids::{LayerId, SectorId, SourceId};
use crate::limits::CATALOG_PART_MAX;
use crate::tree::entry::path_cmp;

/// A part in memory. Its rows are its entries and deletions, numbered from 0.
pub struct OpenPart {
    bytes: Vec<u8>,
    /// The paths of all rows, one after another.
    paths: Vec<u8>,
    rows: Vec<Row>,
    table: SectorTable,
    sectors: Vec<u32>,
    part: u32,
}

/// The position of an entry or deletion in its part. No number exceeds [`CATALOG_PART_MAX`].
struct Row {
    offset: u32,
    line: u32,
    path: Range<u32>,
    /// The count of sectors that are defined before it.
    sectors: u32,
    is_gone: bool,
}

/// The path of a line as our writer begins it, and whether it is a deletion. `None` if the path has escapes.
fn plain_path(line: &[u8]) -> Option<(&[u8], bool)> {
    let rest = line.strip_prefix(b"{\"p\":\"")?;
    let end = rest.iter().position(|b| matches!(b, b'"' | b'\\'))?;
    match rest[end..].strip_prefix(b"\",\"t\":\"")? {
        [kind, b'"', ..] => Some((&rest[..end], *kind == b'-')),
        _ => None,
    }
}

impl PartReader<'_> {
    /// If the buffer holds a row, appends its path and returns whether it is a deletion.
    fn take_path(&mut self, paths: &mut Vec<u8>) -> Result<Option<bool>, CatalogError> {
        if let Some((path, is_gone)) = plain_path(&self.buf) {
            paths.extend_from_slice(path);
            return Ok(Some(is_gone));
        }
        if self.buf.starts_with(b"{\"+\":") {
            return Ok(None);
        }
        let raw: RawLine<'_> = serde_json::from_slice(&self.buf).map_err(|e| self.json(&e))?;
        if raw.more.is_some() {
            return Ok(None);
        }
        if raw.k.is_some() && raw.sector.is_some() {
            self.take_line(None)?;
            return Ok(None);
        }
        let path = bytes_of(raw.p, raw.p64).map_err(|what| self.bad(what))?;
        paths.extend(path.ok_or_else(|| self.bad("no path"))?);
        Ok(Some(raw.t.as_deref() == Some("-")))
    }

    /// The path of the first row. Nothing else of that row is checked.
    pub fn first_path(mut self) -> Result<Option<Vec<u8>>, CatalogError> {
        let mut path = Vec::new();
        while self.fill()? {
            if self.take_path(&mut path)?.is_some() {
                return Ok(Some(path));
            }
        }
        Ok(None)
    }
}

impl OpenPart {
    /// Takes a part of this source and layer that is in the sector `own`.
    pub fn new(
        bytes: Vec<u8>,
        table: &SectorTable,
        own: SectorId,
        source: SourceId,
        layer: LayerId,
        part: u32,
    ) -> Result<Self, CatalogError> {
        let mut reader = PartReader::new(&bytes[..], table, own, source, layer, part)?;
        let mut offset = reader.buf.len() as u32;
        let mut paths = Vec::new();
        let mut rows: Vec<Row> = Vec::new();
        while reader.fill()? {
            let start = paths.len();
            if let Some(is_gone) = reader.take_path(&mut paths)? {
                if !path_is_inside(&paths[start..]) {
                    return Err(reader.bad("a path leads outside the source"));
                }
                if let Some(last) = rows.last()
                    && path_cmp(last.path_in(&paths), &paths[start..]).is_ge()
                {
                    return Err(reader.bad("entries are out of order"));
                }
                let path = start as u32..paths.len() as u32;
                rows.push(Row {
                    offset,
                    line: reader.line as u32,
                    path,
                    sectors: reader.sectors.len() as u32,
                    is_gone,
                });
            }
            offset += reader.buf.len() as u32;
        }
        let sectors = std::mem::take(&mut reader.sectors);
        drop(reader);
        paths.shrink_to_fit();
        rows.shrink_to_fit();
        Ok(Self { bytes, paths, rows, table: table.clone(), sectors, part })
    }

    /// The bytes of memory that it takes.
    pub fn weight(&self) -> usize {
        self.bytes.len() + self.paths.len() + size_of_val(&self.rows[..])
    }

    pub fn row_count(&self) -> usize {
        self.rows.len()
    }

    /// The count of rows that come before a path.
    pub fn rows_before(&self, path: &[u8]) -> usize {
        self.rows.partition_point(|row| path_cmp(row.path_in(&self.paths), path).is_lt())
    }

    pub fn path(&self, row: usize) -> &[u8] {
        self.rows[row].path_in(&self.paths)
    }

    pub fn is_gone(&self, row: usize) -> bool {
        self.rows[row].is_gone
    }

    /// Parses and checks a row. A long entry has most of its extents in `earlier` parts.
    pub fn line<'a>(&'a self, row: usize, earlier: EarlierPartOpener<'a>) -> Result<CatalogLine, CatalogError> {
        let here = &self.rows[row];
        let end = match self.rows.get(row + 1) {
            Some(next) => next.offset as usize,
            None => self.bytes.len(),
        };
        let input: Box<dyn BufRead + Send + 'a> = Box::new(&self.bytes[here.offset as usize..end]);
        let mut reader = PartReader {
            input: input.take(CATALOG_PART_MAX),
            buf: Vec::new(),
            line: u64::from(here.line - 1),
            table: self.table.clone(),
            sectors: self.sectors[..here.sectors as usize].to_vec(),
            ahead: None,
            part: self.part,
            earlier: Some(earlier),
            last_path: row.checked_sub(1).map(|before| self.path(before).to_vec()),
            done: false,
            only: None,
        };
        reader.next_line()?.ok_or_else(|| reader.bad("no path"))
    }
}

impl Row {
    fn path_in<'p>(&self, paths: &'p [u8]) -> &'p [u8] {
        &paths[self.path.start as usize..self.path.end as usize]
    }
}
