//! Reads catalogs, the lists of the files in a backup.
//!
//! A catalog is stored in parts inside sectors, and each backup and restore needs it. Downloading it every time would
//! be slow, so the state directory caches the parts, each with a checksum. A cached part may be missing or damaged at
//! any time, and is then fetched from a copy of its sector.

pub mod seek;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io::Cursor;
use std::sync::Arc;

use zoneward_model::records::{Layer, LayerPart, State};
use zoneward_sectors::catalog::{CatalogError, CatalogLine, MergedEntries, PartReader, SectorTable};
use zoneward_sectors::format::sector_reader::{SectorReadError, SectorReader};
use zoneward_sectors::fsx;
use zoneward_sectors::ids::{LayerId, SectorId, SourceId};
use zoneward_sectors::limits::CATALOG_PART_MAX;
use zoneward_sectors::pack::IndexJson;
use zoneward_sectors::restore::NoReadableCopy;
use zoneward_sectors::scan::walk::PathSelection;
use zoneward_sectors::tree::accounts::SystemAccounts;
use zoneward_sectors::tree::ancestors::ParentFolder;
use zoneward_sectors::tree::entry::Entry;

use crate::Zone;
use crate::cache::{self, CacheLimit};
pub use crate::errors::CatalogsError;
use crate::home::StateDir;
use crate::storage::copy_reader::SectorOpener;
use crate::util::log::dropped;

thread_local! {
    /// Reused, because creating a decompressor takes longer than unpacking a short part.
    static UNPACKER: RefCell<zstd::bulk::Decompressor<'static>> = RefCell::default();
}

/// The entries of a chain of layers.
pub type CatalogEntries<'a> = Box<dyn Iterator<Item = Result<Entry, CatalogError>> + Send + 'a>;

/// Lines of one layer, in path order.
pub type LayerLines = Box<dyn Iterator<Item = Result<CatalogLine, CatalogError>> + Send>;

impl Zone {
    pub fn catalogs<'a>(&'a self, opener: &'a SectorOpener) -> Catalogs<'a> {
        Catalogs { home: &self.home, state: self.state(), opener }
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Catalogs<'a> {
    pub home: &'a StateDir,
    pub state: &'a State,
    pub opener: &'a SectorOpener,
}

impl<'a> Catalogs<'a> {
    pub fn table(&self) -> &'a SectorTable {
        self.opener.table()
    }

    /// All entries of a chain of layers, merged into one tree in path order.
    pub fn entries(&self, layers: &[LayerId]) -> Result<MergedEntries, CatalogsError> {
        let mut all = Vec::new();
        for id in layers {
            let layer = self.state.layers.get(id).ok_or(CatalogsError::UnknownLayer(*id))?;
            all.push(self.parts(layer, (0..layer.parts.len()).collect(), None));
        }
        Ok(MergedEntries::new(all)?)
    }

    /// Whether a chain can still be read without the `gone` sectors.
    pub fn are_readable(&self, layers: &[LayerId], gone: &BTreeSet<SectorId>) -> bool {
        parts_of(self.state, layers).all(|(layer, part)| !gone.contains(&part.sector) || self.is_here(layer, part))
    }

    /// Whether the available keys suffice to read a chain: each part is cached, or is in a sector that they open.
    pub fn are_open(&self, layers: &[LayerId]) -> bool {
        parts_of(self.state, layers).all(|(layer, part)| self.opener.has_key(part.sector) || self.is_here(layer, part))
    }

    /// Whether a part is cached and intact.
    pub(crate) fn is_here(&self, layer: LayerId, part: &LayerPart) -> bool {
        let packed = fsx::read_limited(&self.home.catalog_part(layer, part.part), CATALOG_PART_MAX);
        packed.is_ok_and(|packed| local_is_whole(&packed))
    }

    /// Fetches the parts of a chain that have no local copy, and caches them. A full disk is no error.
    pub fn keep(&self, layers: &[LayerId]) -> Result<(), CatalogError> {
        for layer in layers.iter().filter_map(|id| self.state.layers.get(id)) {
            for part in layer.parts.iter().filter(|part| !cache::is_local(self.home, layer, part)) {
                let kept = keep_part(self.home, layer.id, part, &fetch_part(self.opener, part)?, CacheLimit::Floor);
                if kept.is_err() {
                    dropped("save a catalog part", kept);
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Deletes the local copies of a layer's parts.
    pub fn release(&self, layer: LayerId) {
        for part in self.state.layers.get(&layer).iter().flat_map(|layer| &layer.parts) {
            dropped("remove a cached catalog", fsx::remove_file(&self.home.catalog_part(layer, part.part)));
        }
    }

    /// The lines of some parts of a layer: all, or the selected ones. Each part is opened when the one before ends.
    pub fn parts(&self, layer: &Layer, positions: Vec<usize>, only: Option<Arc<PathSelection>>) -> LayerLines {
        let opener = self.opener.clone();
        let id = layer.id;
        let read = move |part: &LayerPart| read_part(&opener, id, part);
        let parts = LayerParts::new(layer, self.table(), read);
        Box::new(positions.into_iter().flat_map(move |at| -> LayerLines {
            match (parts.reader(at), &only) {
                (Ok(Some(reader)), Some(only)) => Box::new(reader.only(only.clone())),
                (Ok(Some(reader)), None) => Box::new(reader),
                (Ok(None), _) => Box::new(std::iter::empty()),
                (Err(e), _) => Box::new(std::iter::once(Err(e))),
            }
        }))
    }
}

/// All parts of a chain, each with its layer. Layers that the state lacks are skipped.
fn parts_of<'s>(state: &'s State, layers: &'s [LayerId]) -> impl Iterator<Item = (LayerId, &'s LayerPart)> {
    let known = layers.iter().filter_map(move |id| state.layers.get(id));
    known.flat_map(|layer| layer.parts.iter().map(move |part| (layer.id, part)))
}

/// The parts of a layer, and the function that reads their bytes.
pub struct LayerParts<R> {
    source: SourceId,
    layer: LayerId,
    parts: Vec<LayerPart>,
    table: SectorTable,
    read: R,
}

impl<R: Fn(&LayerPart) -> Result<Vec<u8>, CatalogError> + Send + Sync + 'static> LayerParts<R> {
    pub fn new(layer: &Layer, table: &SectorTable, read: R) -> Arc<Self> {
        Arc::new(Self { source: layer.source, layer: layer.id, parts: layer.parts.clone(), table: table.clone(), read })
    }

    fn open(&self, at: usize) -> Result<PartReader<'static>, CatalogError> {
        let part = self.parts.get(at).ok_or(CatalogError::Other)?;
        PartReader::new(Cursor::new((self.read)(part)?), &self.table, part.sector, self.source, self.layer, part.part)
    }

    /// The lines of a part. One without entries is not read: its extents come with their entry.
    pub fn lines(
        self: &Arc<Self>,
        at: usize,
    ) -> Result<impl Iterator<Item = Result<CatalogLine, CatalogError>> + Send + use<R>, CatalogError> {
        Ok(self.reader(at)?.into_iter().flatten())
    }

    fn reader(self: &Arc<Self>, at: usize) -> Result<Option<PartReader<'static>>, CatalogError> {
        if let Some(part) = self.parts.get(at)
            && part.entries == 0
        {
            return Ok(None);
        }
        let all = self.clone();
        let reader = self.open(at)?;
        Ok(Some(reader.after(Box::new(move |part| all.open(part as usize)))))
    }
}

/// Reads the local copy of a part, or else its sector. A damaged local copy is replaced.
fn read_part(opener: &SectorOpener, layer: LayerId, part: &LayerPart) -> Result<Vec<u8>, CatalogError> {
    let path = opener.home().catalog_part(layer, part.part);
    if let Some(plain) = local_part(&path, part) {
        return Ok(plain);
    }
    let plain = fetch_part(opener, part)?;
    if path.exists() {
        dropped("save a catalog part", keep_part(opener.home(), layer, part, &plain, CacheLimit::Floor));
    }
    Ok(plain)
}

fn keep_part(
    home: &StateDir,
    layer: LayerId,
    part: &LayerPart,
    plain: &[u8],
    limit: CacheLimit,
) -> std::io::Result<()> {
    let packed = local_form(&zstd::bulk::compress(plain, 1)?);
    cache::store(home, &home.catalog_part(layer, part.part), &packed, limit)
}

/// The content of a cached part, if its checksum and its length are right.
fn local_part(path: &std::path::Path, part: &LayerPart) -> Option<Vec<u8>> {
    local_part_in(path, part, Vec::with_capacity(part.length.min(CATALOG_PART_MAX) as usize))
}

/// Like [`local_part`], unpacked into the capacity of `plain`.
pub fn local_part_in(path: &std::path::Path, part: &LayerPart, mut plain: Vec<u8>) -> Option<Vec<u8>> {
    let packed = fsx::read_limited(path, CATALOG_PART_MAX).ok()?;
    if !local_is_whole(&packed) {
        return None;
    }
    UNPACKER.with_borrow_mut(|zstd| zstd.decompress_to_buffer(&packed, &mut plain)).ok()?;
    if plain.len() as u64 == part.length { Some(plain) } else { None }
}

/// A buffer for a part's bytes. glibc keeps freed blocks of up to 32 MiB for each thread that had one, so a daemon
/// would grow with each lookup. A larger block goes back to the system, and only its written pages count meanwhile.
pub fn space_for(part: &LayerPart) -> Vec<u8> {
    let len = part.length.min(CATALOG_PART_MAX) as usize;
    let mut space = Vec::new();
    let is_short = len < 128 << 10;
    if is_short || space.try_reserve_exact(len.max(33 << 20)).is_err() {
        space.reserve_exact(len);
    }
    space
}

pub fn fetch_part(opener: &SectorOpener, part: &LayerPart) -> Result<Vec<u8>, CatalogError> {
    fetch(opener, part.sector, |r| r.read_tar(part.offset, part.length, CATALOG_PART_MAX))
}

/// The folders above the source of a chain, from the newest layer that has them. The first release stored none.
pub fn above_of(state: &State, opener: &SectorOpener, layers: &[LayerId]) -> Result<Vec<ParentFolder>, CatalogError> {
    for layer in layers.iter().rev().filter_map(|id| state.layers.get(id)) {
        let Some(first) = layer.parts.first() else { continue };
        if let Some(found) = index_of(opener, first.sector)?.above.into_iter().find(|above| above.layer == layer.id) {
            return Ok(found.folders);
        }
    }
    Ok(Vec::new())
}

/// The names of the owners in a chain, from its newest layer. Older releases stored none.
pub fn accounts_of(state: &State, opener: &SectorOpener, layers: &[LayerId]) -> Result<SystemAccounts, CatalogError> {
    for layer in layers.iter().rev().filter_map(|id| state.layers.get(id)) {
        if let Some(first) = layer.parts.first() {
            return Ok(index_of(opener, first.sector)?.accounts.of(layer.id));
        }
    }
    Ok(SystemAccounts::default())
}

pub fn index_of(opener: &SectorOpener, sector: SectorId) -> Result<IndexJson, CatalogError> {
    let index = fetch(opener, sector, SectorReader::index_json)?;
    Ok(serde_json::from_slice(&index).map_err(std::io::Error::from)?)
}

/// Reads from a sector, and retries with a stricter reader if the content is wrong.
fn fetch(
    opener: &SectorOpener,
    sector: SectorId,
    read: impl Fn(&SectorReader) -> Result<Vec<u8>, SectorReadError>,
) -> Result<Vec<u8>, CatalogError> {
    let failed = |damage: bool, e: Box<dyn std::error::Error + Send + Sync>| {
        let kind = if damage { std::io::ErrorKind::InvalidData } else { std::io::ErrorKind::Other };
        CatalogError::Io(std::io::Error::new(kind, e))
    };
    let no_copy = |e: NoReadableCopy| failed(e.damage, e.into());
    let number = opener.table().number(sector);
    let mut reader = opener.sector(number).map_err(no_copy)?;
    loop {
        match read(&reader) {
            Ok(bytes) => return Ok(bytes),
            Err(e) => reader = opener.next_copy(number, &reader, &e).map_err(no_copy)?,
        }
    }
}

/// A local copy ends with the BLAKE3 of its frames, in a skippable frame that zstd passes over.
fn local_is_whole(packed: &[u8]) -> bool {
    let Some((frames, mark)) = packed.split_at_checked(packed.len().saturating_sub(MARK_LEN)) else { return false };
    mark.len() == MARK_LEN && mark[..8] == MARK_HEAD && mark[8..] == *blake3::hash(frames).as_bytes()
}

const MARK_HEAD: [u8; 8] = [0x5C, 0x2A, 0x4D, 0x18, 32, 0, 0, 0];
const MARK_LEN: usize = 40;

/// The local form of a part: its frames and their hash.
pub fn local_form(frames: &[u8]) -> Vec<u8> {
    [frames, &MARK_HEAD, blake3::hash(frames).as_bytes()].concat()
}
