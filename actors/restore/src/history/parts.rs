//! Gets the index of a catalog part at the least cost: from a cache in memory, from a file in the state directory, or
//! by reading the part. Targets are opened only if the part has no local copy.
//!
//! An index reveals file names, so it must not outlive its layer. It is beside the part's local copy, and its name
//! begins with the layer's id too, so whatever deletes or wipes those copies takes it along. No lock is needed: all
//! writers write the same bytes, and readers check them.

use std::collections::{BTreeSet, HashMap};
use std::hash::Hash;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use zoneward_base::message::Text;
use zoneward_model::records::{Layer, LayerPart, State};
use zoneward_sectors::catalog::{CatalogError, CatalogLine, SectorTable};
use zoneward_sectors::fsx;
use zoneward_sectors::ids::{LayerId, SectorId};
use zoneward_sectors::limits::CATALOG_PART_MAX;
use zoneward_sectors::tree::entry::Entry;
use zoneward_zone::cache::{self, CacheLimit, INDEX_EXTENSION, is_local, may_keep_index};
use zoneward_zone::catalogs::seek::Seeker;
use zoneward_zone::catalogs::{LayerParts, fetch_part, local_part_in, space_for};
use zoneward_zone::home::StateDir;
use zoneward_zone::state::read_only::LateOpener;
use zoneward_zone::storage::copy_reader::SectorOpener;
use zoneward_zone::util::log::{chain, dropped};

use super::QueryProgress;
use super::index::{IndexBlock, PartIndex, as_indexed};

/// Bytes that each cache in memory holds at most.
const CACHE_MAX: usize = 16 << 20;
/// A cache is full with these bytes already, once it has space for a value of each layer of a chain. The blocks of a
/// page of large folders take two thirds of it.
const CACHE_USUAL: usize = 3 << 20;
const VALUES_MIN: usize = 20;
/// Bytes of whole parts that stay open: those of a hard link and of its file.
const OPEN_PARTS_LEN: usize = 7 << 20;
/// The newest backups whose catalogs are indexed ahead of a search.
const RECENT_BACKUPS: usize = 200;
/// A local list of changes with fewer bytes is read as quickly as its index. An old zone has one for each backup.
const SHORT_LEN: u64 = if cfg!(test) { 1 } else { 4 << 10 };

/// A layer, and the position of a part in it.
pub(super) type PartId = (LayerId, usize);

pub(super) struct IndexedParts {
    pub state: Arc<State>,
    pub watch: Arc<QueryProgress>,
    pub home: Arc<StateDir>,
    table: SectorTable,
    /// The sectors that the available keys cannot open.
    closed: BTreeSet<SectorId>,
    /// The sectors without an intact copy, and whether the parts in them can still be read.
    gone: OnceLock<BTreeSet<SectorId>>,
    readable: Mutex<HashMap<PartId, bool>>,
    targets: Arc<LazyTargets>,
    seeker: Arc<Seeker>,
    starts: Cache<PartId, Option<Vec<u8>>>,
    indexes: Cache<PartId, PartIndex>,
    blocks: Cache<(PartId, usize), IndexBlock>,
    /// The indexes of layers that no sector holds. Each has one part, and an empty identity.
    unstored: HashMap<LayerId, PartIndex>,
}

/// Opens the targets when the first part has no local copy.
struct LazyTargets {
    connect: LateOpener,
    opener: OnceLock<Result<SectorOpener, Text>>,
}

impl LazyTargets {
    fn opener(&self) -> Result<SectorOpener, CatalogError> {
        let opener = self.opener.get_or_init(|| (self.connect)().map_err(|e| chain(&e)));
        Ok(opener.clone().map_err(io::Error::other)?)
    }
}

impl IndexedParts {
    pub fn new(
        home: Arc<StateDir>,
        state: Arc<State>,
        table: SectorTable,
        is_owner: bool,
        connect: LateOpener,
    ) -> Self {
        let closed = if is_owner { BTreeSet::new() } else { state.keyless() };
        let targets = Arc::new(LazyTargets { connect, opener: OnceLock::new() });
        let late = targets.clone();
        let seeker = Arc::new(Seeker::new(&home, &table, OPEN_PARTS_LEN, Box::new(move || late.opener())));
        Self {
            state,
            watch: Arc::default(),
            home,
            table,
            closed,
            gone: OnceLock::new(),
            readable: Mutex::default(),
            targets,
            seeker,
            starts: Cache::new(),
            indexes: Cache::new(),
            blocks: Cache::new(),
            unstored: HashMap::new(),
        }
    }

    /// A copy for a state with further layers, which exist only as these indexes.
    pub fn with_unstored(&self, state: Arc<State>, unstored: HashMap<LayerId, PartIndex>) -> Self {
        Self {
            state,
            watch: self.watch.clone(),
            home: self.home.clone(),
            table: self.table.clone(),
            closed: self.closed.clone(),
            gone: self.gone.clone(),
            readable: Mutex::default(),
            targets: self.targets.clone(),
            seeker: self.seeker.clone(),
            starts: Cache::new(),
            indexes: Cache::new(),
            blocks: Cache::new(),
            unstored,
        }
    }

    /// Whether the available keys, or local copies, open these layers.
    pub fn are_open(&self, layers: &[LayerId]) -> bool {
        if self.closed.is_empty() {
            return true;
        }
        let is_open = |l: &Layer, p: &LayerPart| !self.closed.contains(&p.sector) || is_local(&self.home, l, p);
        layers.iter().filter_map(|l| self.state.layers.get(l)).all(|l| l.parts.iter().all(|p| is_open(l, p)))
    }

    /// Whether a part of these layers has no intact copy, and can be read neither from the state directory nor from a
    /// damaged copy.
    pub fn are_lost(&self, layers: &[LayerId]) -> bool {
        let gone = self.gone.get_or_init(|| self.state.gone());
        if gone.is_empty() {
            return false;
        }
        let is_readable = |id: PartId| *self.readable.lock().entry(id).or_insert_with(|| self.index(id).is_ok());
        for layer in layers.iter().filter_map(|id| self.state.layers.get(id)) {
            for (at, part) in layer.parts.iter().enumerate() {
                if gone.contains(&part.sector) && !is_readable((layer.id, at)) {
                    return true;
                }
            }
        }
        false
    }

    pub fn count(&self, layer: LayerId) -> usize {
        self.state.layers.get(&layer).map_or(0, |l| l.parts.len())
    }

    fn record(&self, (layer, at): PartId) -> Result<(&Layer, &LayerPart), CatalogError> {
        self.state.layers.get(&layer).and_then(|l| Some((l, l.parts.get(at)?))).ok_or(CatalogError::Other)
    }

    pub fn lines(
        &self,
        id: PartId,
    ) -> Result<impl Iterator<Item = Result<CatalogLine, CatalogError>> + use<>, CatalogError> {
        let (layer, _) = self.record(id)?;
        let home = self.home.clone();
        let targets = self.targets.clone();
        let read =
            move |part: &LayerPart| match local_part_in(&home.catalog_part(id.0, part.part), part, space_for(part)) {
                Some(bytes) => Ok(bytes),
                None => fetch_part(&targets.opener()?, part),
            };
        LayerParts::new(layer, &self.table, read).lines(id.1)
    }

    /// The entry that a part's index has at a path, with its extents.
    pub fn entry(&self, id: PartId, path: &[u8]) -> Result<Entry, CatalogError> {
        let (layer, _) = self.record(id)?;
        let row = self.seeker.layer(&self.state, layer).seek_from(id.1, path)?;
        row.filter(|row| row.path() == path).ok_or(CatalogError::Other)?.entry()
    }

    /// The first path of a part. It may come from an unchecked local copy, so it only guides a search.
    pub fn start(&self, id: PartId) -> Result<Arc<Option<Vec<u8>>>, CatalogError> {
        let (layer, part) = self.record(id)?;
        if part.entries == 0 {
            return Ok(Arc::new(None));
        }
        self.starts.get(id, || {
            self.require_running()?;
            let open = self.seeker.layer(&self.state, layer);
            let path = match open.local_start(id.1) {
                Some(path) => Some(path),
                None if self.path_of(layer, part).exists() => self.index(id)?.first_path().map(<[u8]>::to_vec),
                None => open.start(id.1)?.map(<[u8]>::to_vec),
            };
            Ok((path.as_ref().map_or(0, Vec::len), path))
        })
    }

    pub fn index(&self, id: PartId) -> Result<Arc<PartIndex>, CatalogError> {
        self.indexes.get(id, || self.load(id).map(|index| (index.bytes().len(), index)))
    }

    pub fn block(&self, id: PartId, block: usize) -> Result<Arc<IndexBlock>, CatalogError> {
        self.blocks.get((id, block), || self.index(id)?.block(block).map(|block| (block.weight(), block)))
    }

    fn require_running(&self) -> io::Result<()> {
        if self.watch.stop.load(Ordering::Relaxed) { Err(io::ErrorKind::Interrupted.into()) } else { Ok(()) }
    }

    /// The lines of a short local part, as its index would give them. Making that index would take longer.
    pub fn short_lines(&self, id: PartId) -> Result<Option<Vec<CatalogLine>>, CatalogError> {
        self.require_running()?;
        let (layer, part) = self.record(id)?;
        if self.unstored.contains_key(&layer.id) || !is_short(layer, part) || !is_local(&self.home, layer, part) {
            return Ok(None);
        }
        self.lines(id)?.map(|line| line.map(as_indexed)).collect::<Result<_, _>>().map(Some)
    }

    /// Like [`Self::index`], for an index that is used once.
    pub fn load(&self, id: PartId) -> Result<PartIndex, CatalogError> {
        self.require_running()?;
        if let Some(index) = self.unstored.get(&id.0) {
            return PartIndex::open("", index.bytes().to_vec()).ok_or(CatalogError::Other);
        }
        let (layer, part) = self.record(id)?;
        let identity = format!("{} {} {} {} {}\n", layer.id, part.part, part.sector, part.offset, part.length);
        if !self.saves_index(layer, part) {
            return PartIndex::build(&identity, self.lines(id)?);
        }
        let path = self.path_of(layer, part);
        let saved = fsx::read_limited(&path, CATALOG_PART_MAX).ok();
        if let Some(index) = saved.and_then(|bytes| PartIndex::open(&identity, bytes)) {
            return Ok(index);
        }
        let index = PartIndex::build(&identity, self.lines(id)?)?;
        dropped("save the index of a catalog part", cache::store(&self.home, &path, index.bytes(), CacheLimit::Budget));
        Ok(index)
    }

    /// Saves the index of a part, if that is missing and may be kept. False if the state directory does not take it.
    pub fn prepare(&self, id: PartId) -> Result<bool, CatalogError> {
        let (layer, part) = self.record(id)?;
        let path = self.path_of(layer, part);
        if !self.saves_index(layer, part) || path.exists() {
            return Ok(true);
        }
        self.load(id)?;
        Ok(path.exists())
    }

    /// The parts of recent backups that the state directory has a copy of but no index, with their lengths.
    pub fn local_without_index(&self) -> Vec<(PartId, u64)> {
        let lacks = |layer: &Layer, part: &LayerPart| {
            !is_short(layer, part) && is_local(&self.home, layer, part) && !self.path_of(layer, part).exists()
        };
        // Older layers were looked at after their own backups, and a search indexes the rest.
        let recent = self.state.history().rev().take(RECENT_BACKUPS).chain(self.state.running_all());
        let layers: BTreeSet<&LayerId> = recent.flat_map(|c| &c.tasks).flat_map(|task| &task.layers).collect();
        let layers = layers.into_iter().filter_map(|id| self.state.layers.get(id));
        let mut lacking = Vec::new();
        for layer in layers {
            for (at, part) in layer.parts.iter().enumerate() {
                if lacks(layer, part) {
                    lacking.push(((layer.id, at), part.length));
                }
            }
        }
        lacking
    }

    fn saves_index(&self, layer: &Layer, part: &LayerPart) -> bool {
        let is_quick = is_short(layer, part) && is_local(&self.home, layer, part);
        !is_quick && may_keep_index(&self.home, &self.state, layer, part)
    }

    fn path_of(&self, layer: &Layer, part: &LayerPart) -> PathBuf {
        self.home.catalog_part(layer.id, part.part).with_extension(INDEX_EXTENSION)
    }
}

pub(super) fn is_short(layer: &Layer, part: &LayerPart) -> bool {
    !layer.full && part.length < SHORT_LEN
}

/// Bytes that the allocator and a map take for a small value, roughly.
const OVERHEAD: usize = 96;

pub(super) fn weight(lines: &[CatalogLine]) -> usize {
    let rest = |line: &CatalogLine| match line {
        CatalogLine::Entry(e) => {
            e.link.len() + e.xattrs.iter().map(|(n, v)| OVERHEAD + n.len() + v.len()).sum::<usize>()
        }
        CatalogLine::Gone(_) => 0,
    };
    lines.iter().map(|line| size_of::<CatalogLine>() + OVERHEAD + line.path().len() + rest(line)).sum()
}

/// A map and the total weight of its values. It is emptied when it is full.
struct Cache<K, V>(Mutex<(HashMap<K, Arc<V>>, usize)>);

impl<K: Hash + Eq, V> Cache<K, V> {
    fn new() -> Self {
        Self(Mutex::default())
    }

    /// `make` returns the weight of the value too.
    fn get(&self, key: K, make: impl FnOnce() -> Result<(usize, V), CatalogError>) -> Result<Arc<V>, CatalogError> {
        if let Some(value) = self.0.lock().0.get(&key) {
            return Ok(value.clone());
        }
        let (weight, value) = make().map(|(weight, value)| (weight + OVERHEAD, Arc::new(value)))?;
        let (values, total) = &mut *self.0.lock();
        let limit = if values.len() < VALUES_MIN { CACHE_MAX } else { CACHE_USUAL };
        if *total + weight > limit {
            values.clear();
            *total = 0;
        }
        *total += weight;
        values.insert(key, value.clone());
        Ok(value)
    }
}
