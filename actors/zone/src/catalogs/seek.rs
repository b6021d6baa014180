//! Finds paths in a catalog without reading all of it.
//!
//! A catalog may list millions of files, and a restore or a mount may want one. The parts of a layer are in path order,
//! so a binary search over their first paths leads to one part. A first path comes from the beginning of the cached
//! part, from the index of the layer's last sector, or from the part itself. The first two only guide the search: each
//! answer is read from a whole, verified part.

use std::collections::HashMap;
use std::io::{BufReader, Cursor};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use zoneward_model::records::{Layer, LayerPart, State};
use zoneward_sectors::catalog::{CatalogError, CatalogLine, MergedEntries, OpenPart, PartReader, SectorTable};
use zoneward_sectors::fsx;
use zoneward_sectors::ids::LayerId;
use zoneward_sectors::pack::IndexStarts;
use zoneward_sectors::tree::entry::{Entry, is_at_or_below, path_cmp};

use super::{
    CatalogEntries, Catalogs, CatalogsError, LayerLines, fetch_part, index_of, keep_part, local_part_in, space_for,
};
use crate::cache::{CacheLimit, is_write_only};
use crate::home::StateDir;
use crate::storage::copy_reader::SectorOpener;
use crate::util::log::dropped;
use crate::util::lru::Lru;

/// Bytes of open parts for a reader that goes forward through one backup: one for each layer of a long chain.
const ONE_PASS_LEN: usize = 48 << 20;

/// Opens the targets. It is called when a part has no local copy, and again after a failure.
pub type Connect = Box<dyn Fn() -> Result<SectorOpener, CatalogError> + Send + Sync>;

/// Opens catalogs for seeking. Chains with a common layer share its open parts.
pub struct Seeker {
    shared: Arc<Shared>,
    layers: Mutex<HashMap<LayerId, Arc<SeekLayer>>>,
}

struct Shared {
    home: Arc<StateDir>,
    table: SectorTable,
    connect: Connect,
    opener: Mutex<Option<SectorOpener>>,
    parts: Lru<(LayerId, usize), OpenPart>,
}

impl Shared {
    /// Reads with the cached opener. A failure drops it, so that the next read connects again.
    fn fetch<T>(&self, read: impl FnOnce(&SectorOpener) -> Result<T, CatalogError>) -> Result<T, CatalogError> {
        let known = self.opener.lock().clone();
        let opener = match known {
            Some(opener) => opener,
            None => (self.connect)()?,
        };
        let result = read(&opener);
        *self.opener.lock() = if result.is_ok() { Some(opener) } else { None };
        result
    }
}

impl Catalogs<'_> {
    pub fn seeker(&self) -> Seeker {
        let opener = self.opener.clone();
        Seeker::new(self.opener.home(), self.table(), ONE_PASS_LEN, Box::new(move || Ok(opener.clone())))
    }

    pub fn seek(&self, layers: &[LayerId]) -> Result<SeekChain, CatalogsError> {
        self.seeker().chain(self.state, layers)
    }
}

impl Seeker {
    /// Keeps up to `capacity` bytes of parts open.
    pub fn new(home: &Arc<StateDir>, table: &SectorTable, capacity: usize, connect: Connect) -> Self {
        let home = home.clone();
        let shared =
            Shared { home, table: table.clone(), connect, opener: Mutex::default(), parts: Lru::new(capacity) };
        Self { shared: Arc::new(shared), layers: Mutex::default() }
    }

    pub fn layer(&self, state: &State, layer: &Layer) -> Arc<SeekLayer> {
        let open = || Arc::new(SeekLayer::new(self.shared.clone(), state, layer));
        self.layers.lock().entry(layer.id).or_insert_with(open).clone()
    }

    pub fn chain(&self, state: &State, layers: &[LayerId]) -> Result<SeekChain, CatalogsError> {
        let mut all = Vec::new();
        for id in layers {
            all.push(self.layer(state, state.layers.get(id).ok_or(CatalogsError::UnknownLayer(*id))?));
        }
        Ok(SeekChain(all.into()))
    }
}

/// A layer. Its parts are named by their position.
pub struct SeekLayer {
    shared: Arc<Shared>,
    record: Layer,
    /// The state directory keeps the fetched parts of a long layer, unless its names are write-only.
    may_keep: bool,
    /// The count of rows before each part.
    rows_before: Vec<u64>,
    row_count: u64,
    starts: Vec<OnceLock<Vec<u8>>>,
    stored_starts: OnceLock<Option<IndexStarts>>,
}

impl SeekLayer {
    fn new(shared: Arc<Shared>, state: &State, layer: &Layer) -> Self {
        let mut rows_before = Vec::new();
        let mut row_count = 0u64;
        for part in &layer.parts {
            rows_before.push(row_count);
            row_count = row_count.saturating_add(part.entries);
        }
        let has_write_only_names = || layer.parts.iter().any(|part| is_write_only(state, layer, part));
        Self {
            shared,
            record: Layer { parts: layer.parts.clone(), refs: None, ..*layer },
            may_keep: layer.parts.len() > 1 && !has_write_only_names(),
            rows_before,
            row_count,
            starts: vec![OnceLock::new(); layer.parts.len()],
            stored_starts: OnceLock::new(),
        }
    }

    fn part(&self, at: usize) -> Result<&LayerPart, CatalogError> {
        self.record.parts.get(at).ok_or(CatalogError::Other)
    }

    fn bytes(&self, part: &LayerPart) -> Result<Vec<u8>, CatalogError> {
        let path = self.shared.home.catalog_part(self.record.id, part.part);
        if let Some(mut bytes) = local_part_in(&path, part, space_for(part)) {
            bytes.shrink_to_fit();
            return Ok(bytes);
        }
        let bytes = self.shared.fetch(|opener| fetch_part(opener, part))?;
        if self.may_keep {
            dropped(
                "save a catalog part",
                keep_part(&self.shared.home, self.record.id, part, &bytes, CacheLimit::Budget),
            );
        }
        Ok(bytes)
    }

    fn reader(&self, at: usize) -> Result<PartReader<'_>, CatalogError> {
        let part = self.part(at)?;
        let input = Cursor::new(self.bytes(part)?);
        PartReader::new(input, &self.shared.table, part.sector, self.record.source, self.record.id, part.part)
    }

    fn open(&self, at: usize) -> Result<Arc<OpenPart>, CatalogError> {
        let Layer { id, source, .. } = self.record;
        if let Some(open) = self.shared.parts.get((id, at)) {
            return Ok(open);
        }
        let part = self.part(at)?;
        let open = OpenPart::new(self.bytes(part)?, &self.shared.table, part.sector, source, id, part.part)?;
        if open.row_count() as u64 != part.entries {
            return Err(CatalogError::Other);
        }
        let weight = open.weight();
        Ok(self.shared.parts.insert((id, at), open, weight))
    }

    /// The first path of a part, from the beginning of its local copy. The checksum is not verified.
    pub fn local_start(&self, at: usize) -> Option<Vec<u8>> {
        let Layer { id, source, .. } = self.record;
        let part = self.record.parts.get(at)?;
        let file = fsx::open_read(&self.shared.home.catalog_part(id, part.part)).ok()?;
        let input = BufReader::new(zstd::Decoder::with_buffer(BufReader::new(file)).ok()?);
        PartReader::new(input, &self.shared.table, part.sector, source, id, part.part).ok()?.first_path().ok()?
    }

    /// The first path of a part, from the index of the layer's last sector.
    fn stored_start(&self, part: &LayerPart) -> Option<Vec<u8>> {
        let last = self.record.parts.last()?;
        let read = || match self.shared.fetch(|opener| index_of(opener, last.sector)) {
            Ok(index) => index.starts.into_iter().find(|starts| starts.layer == self.record.id),
            failed => {
                dropped("read the first paths of a catalog", failed);
                None
            }
        };
        self.stored_starts.get_or_init(read).as_ref()?.of_part(part.part)
    }

    /// The first path of a part. One with only extents has none.
    pub fn start(&self, at: usize) -> Result<Option<&[u8]>, CatalogError> {
        let part = self.part(at)?;
        if part.entries == 0 {
            return Ok(None);
        }
        if let Some(known) = self.starts[at].get() {
            return Ok(Some(known));
        }
        let path = match self.local_start(at).or_else(|| self.stored_start(part)) {
            Some(path) => path,
            None => self.open(at)?.path(0).to_vec(),
        };
        Ok(Some(self.starts[at].get_or_init(|| path)))
    }

    /// The first row at or after a path.
    fn seek(self: &Arc<Self>, path: &[u8]) -> Result<Option<CatalogRow>, CatalogError> {
        let parts = &self.record.parts;
        let begun =
            parts_begun(parts.len(), path, |at| Ok(self.start(at)?.map(|start| path_cmp(start, path).is_le())))?;
        // The last of these parts is the right one, unless a damaged local copy misled the search.
        for at in (1..begun).rev() {
            if parts[at].entries > 0 && path_cmp(self.open(at)?.path(0), path).is_le() {
                return self.seek_from(at, path);
            }
        }
        self.seek_from(0, path)
    }

    /// The first row at or after a path, in this part or a later one.
    pub fn seek_from(self: &Arc<Self>, first: usize, path: &[u8]) -> Result<Option<CatalogRow>, CatalogError> {
        for at in first..self.record.parts.len() {
            if self.record.parts[at].entries == 0 {
                continue;
            }
            let part = self.open(at)?;
            let row = part.rows_before(path);
            if row < part.row_count() {
                return Ok(Some(CatalogRow { layer: self.clone(), at, part, row }));
            }
        }
        Ok(None)
    }
}

/// How many of a layer's `count` parts begin at or before a path, by binary search. The first part always counts.
/// `has_begun` answers `None` for a part without a path. That is skipped, and so is a damaged one.
pub fn parts_begun(
    count: usize,
    path: &[u8],
    has_begun: impl Fn(usize) -> Result<Option<bool>, CatalogError>,
) -> Result<usize, CatalogError> {
    let mut low = count.min(1);
    let mut high = count;
    while low < high && !path.is_empty() {
        let middle = low.midpoint(high);
        let mut begun = None;
        for at in middle..high {
            match has_begun(at) {
                Ok(Some(true)) => begun = Some(at),
                Ok(Some(false)) => {}
                Ok(None) => continue,
                // If the path is there, reading on from the part before meets this error again.
                Err(e) if e.is_damage() => continue,
                Err(e) => return Err(e),
            }
            break;
        }
        match begun {
            Some(at) => low = at + 1,
            None => high = middle,
        }
    }
    Ok(low)
}

/// A line of a layer that is not parsed yet.
#[derive(Clone)]
pub struct CatalogRow {
    layer: Arc<SeekLayer>,
    at: usize,
    part: Arc<OpenPart>,
    row: usize,
}

impl CatalogRow {
    pub fn path(&self) -> &[u8] {
        self.part.path(self.row)
    }

    fn is_gone(&self) -> bool {
        self.part.is_gone(self.row)
    }

    pub fn entry(&self) -> Result<Entry, CatalogError> {
        match self.part.line(self.row, Box::new(|part| self.layer.reader(part as usize)))? {
            CatalogLine::Entry(entry) => Ok(entry),
            CatalogLine::Gone(_) => Err(CatalogError::Other),
        }
    }

    fn following(mut self) -> Result<Option<Self>, CatalogError> {
        if self.row + 1 < self.part.row_count() {
            self.row += 1;
            return Ok(Some(self));
        }
        let next = self.layer.seek_from(self.at + 1, b"")?;
        if let Some(next) = &next
            && path_cmp(self.path(), next.path()).is_ge()
        {
            return Err(CatalogError::Damaged { line: 0, what: "the parts of a layer are out of order" });
        }
        Ok(next)
    }
}

/// A chain of layers, oldest first. Paths are relative to its source.
#[derive(Clone)]
pub struct SeekChain(Arc<[Arc<SeekLayer>]>);

impl SeekChain {
    /// The row of the entry at a path.
    pub fn row(&self, path: &[u8]) -> Result<Option<CatalogRow>, CatalogError> {
        for layer in self.0.iter().rev() {
            if let Some(row) = layer.seek(path)?
                && row.path() == path
            {
                return Ok(if row.is_gone() { None } else { Some(row) });
            }
        }
        Ok(None)
    }

    pub fn get(&self, path: &[u8]) -> Result<Option<Entry>, CatalogError> {
        self.row(path)?.map(|row| row.entry()).transpose()
    }

    /// The rows of the entries from a path on, as long as they are in `top`.
    pub fn rows(&self, from: &[u8], top: &[u8]) -> Result<CatalogRows, CatalogError> {
        let heads = self.0.iter().rev().map(|layer| layer.seek(from)).collect::<Result<_, _>>()?;
        Ok(CatalogRows { heads, last: None, top: top.to_vec() })
    }

    /// Like [`Self::rows`], parsed.
    pub fn range(&self, from: &[u8], top: &[u8]) -> CatalogEntries<'static> {
        match self.rows(from, top) {
            Ok(rows) => Box::new(rows.map(|row| row?.entry())),
            Err(e) => Box::new(std::iter::once(Err(e))),
        }
    }

    /// The entries at and below these paths, which are in path order and not nested.
    pub fn subtrees(&self, tops: Vec<Vec<u8>>) -> Result<CatalogEntries<'static>, CatalogError> {
        let wants_all = tops.first().is_some_and(Vec::is_empty);
        if wants_all {
            return Ok(Box::new(MergedEntries::new(self.0.iter().cloned().map(stream).collect())?));
        }
        let chain = self.clone();
        Ok(Box::new(tops.into_iter().flat_map(move |top| chain.range(&top, &top))))
    }

    pub fn row_count(&self) -> u64 {
        self.0.iter().map(|layer| layer.row_count).sum()
    }

    /// The number of one of its rows, below [`Self::row_count`].
    pub fn number(&self, row: &CatalogRow) -> u64 {
        let older = self.0.iter().take_while(|layer| !Arc::ptr_eq(layer, &row.layer));
        older.map(|layer| layer.row_count).sum::<u64>() + row.layer.rows_before[row.at] + row.row as u64
    }

    /// The row with a [`Self::number`].
    pub fn numbered(&self, mut number: u64) -> Result<CatalogRow, CatalogError> {
        for layer in self.0.iter() {
            if number < layer.row_count {
                let at = layer.rows_before.partition_point(|before| *before <= number) - 1;
                let row = (number - layer.rows_before[at]) as usize;
                return Ok(CatalogRow { layer: layer.clone(), at, part: layer.open(at)?, row });
            }
            number -= layer.row_count;
        }
        Err(CatalogError::Other)
    }
}

/// All lines of a layer. Each part is used once, so none stays in memory.
fn stream(layer: Arc<SeekLayer>) -> LayerLines {
    let reading = layer.clone();
    let parts = super::LayerParts::new(&layer.record, &layer.shared.table, move |part: &LayerPart| reading.bytes(part));
    Box::new((0..layer.record.parts.len()).flat_map(move |at| -> LayerLines {
        match parts.lines(at) {
            Ok(lines) => Box::new(lines),
            Err(e) => Box::new(std::iter::once(Err(e))),
        }
    }))
}

/// Merges the layers by their paths alone, so that no overridden line is parsed. It ends after an error.
pub struct CatalogRows {
    /// The next row of each layer, newest first.
    heads: Vec<Option<CatalogRow>>,
    /// The row that was chosen last. The heads move past it only when the next row is asked for.
    last: Option<CatalogRow>,
    top: Vec<u8>,
}

impl CatalogRows {
    fn step(&mut self) -> Result<Option<CatalogRow>, CatalogError> {
        loop {
            if let Some(last) = self.last.take() {
                for head in &mut self.heads {
                    if let Some(row) = head.take_if(|row| row.path() == last.path()) {
                        *head = row.following()?;
                    }
                }
            }
            // Of equal paths `min_by` takes the first, which is that of the newest layer.
            let first = self.heads.iter().flatten().min_by(|a, b| path_cmp(a.path(), b.path()));
            let Some(row) = first else { return Ok(None) };
            if !is_at_or_below(row.path(), &self.top) {
                return Ok(None);
            }
            self.last = Some(row.clone());
            if !row.is_gone() {
                return Ok(Some(row.clone()));
            }
        }
    }
}

impl Iterator for CatalogRows {
    type Item = Result<CatalogRow, CatalogError>;

    fn next(&mut self) -> Option<Self::Item> {
        let step = self.step();
        if step.is_err() {
            self.heads.clear();
        }
        step.transpose()
    }
}
