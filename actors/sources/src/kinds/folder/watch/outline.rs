//! Finds entries in a catalog without reading all of it. Each layer is read once, and its outline stays in memory.
//!
//! An outline names no sector, so it outlives every table of sectors.

use std::collections::{BTreeMap, HashSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use zoneward_model::records::Layer;
use zoneward_sectors::catalog::{CatalogError, CatalogLine, MergedEntries};
use zoneward_sectors::ids::LayerId;
use zoneward_sectors::scan::diff::may_have_hashes;
use zoneward_sectors::scan::walk::{PathSelection, ScanScope};
use zoneward_sectors::tree::entry::{Entry, EntryKind};
use zoneward_zone::Zone;
use zoneward_zone::catalogs::{Catalogs, CatalogsError, LayerLines};
use zoneward_zone::errors::ZoneError;
use zoneward_zone::storage::copy_reader::SectorOpener;

/// Bits of a part's filter for each entry, and for all parts of a layer. With fewer, more parts are read in vain.
const BITS_EACH: u64 = 24;
const BITS_MAX: u64 = 64 << 20;
/// Lines of later layers that are looked up together.
const BATCH: usize = 50_000;

/// The key of entries that were stored without their inode, so that the next backup reads them again.
const UNSURE: u64 = 0;
/// The key of entries with several names that are no files. A further name does not say of which kind it is.
pub(super) const LINKED_OTHER: u64 = u64::MAX;

pub(super) fn of_catalog(e: CatalogError) -> ZoneError {
    CatalogsError::from(e).into()
}

/// The keys that an entry shares with the other names of its file: the inode, and the path of the holder.
pub(super) fn link_keys(e: &Entry) -> Option<[u64; 2]> {
    let holder = if e.meta.kind == EntryKind::HardLink { &e.link } else { &e.path };
    let is_linked = e.meta.kind == EntryKind::HardLink || (e.meta.kind != EntryKind::Dir && e.meta.nlink > 1);
    let named = is_linked.then(|| BuildHasherDefault::<DefaultHasher>::new().hash_one(holder))?;
    Some([named, if e.meta.ino == UNSURE { named } else { e.meta.ino }])
}

pub(super) fn keys(e: &Entry) -> impl Iterator<Item = u64> + use<> {
    let named = link_keys(e).map(|[named, _]| named);
    let is_file = matches!(e.meta.kind, EntryKind::File | EntryKind::HardLink);
    let other = if named.is_some() && !is_file { Some(LINKED_OTHER) } else { None };
    [Some(e.meta.ino), named, other].into_iter().flatten()
}

/// The sums of some entries, or a difference of such sums.
#[derive(Clone, Default)]
pub(super) struct CatalogTally {
    pub files: i64,
    pub dirs: i64,
    pub others: i64,
    pub bytes: i64,
    /// How many large files have each mark.
    pub large: BTreeMap<u64, i64>,
}

impl CatalogTally {
    pub fn add(&mut self, e: &Entry, sign: i64) {
        match e.meta.kind {
            EntryKind::Dir => self.dirs += sign,
            EntryKind::File | EntryKind::HardLink => self.files += sign,
            _ => self.others += sign,
        }
        if e.meta.kind == EntryKind::File {
            self.bytes = self.bytes.wrapping_add(sign.wrapping_mul(e.meta.size as i64));
        }
        if may_have_hashes(e) {
            *self.large.entry(e.extents.mark()).or_default() += sign;
        }
    }
}

struct PartOutline {
    /// Its position in the layer.
    at: usize,
    first: Vec<u8>,
    last: Vec<u8>,
    /// A Bloom filter of its entries' keys.
    filter: Vec<u64>,
}

impl PartOutline {
    fn bits(&self, key: u64) -> [(usize, u64); 8] {
        let mut mixed = key;
        [(); 8].map(|()| {
            mixed = (mixed ^ mixed >> 29).wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
            ((((mixed >> 32) * self.filter.len() as u64) >> 32) as usize, 1 << (mixed >> 26 & 63))
        })
    }

    fn may_hold(&self, key: u64) -> bool {
        self.bits(key).iter().all(|(word, bit)| self.filter[*word] & bit != 0)
    }
}

struct Outline {
    layer: LayerId,
    parts: Vec<PartOutline>,
    tally: CatalogTally,
}

impl Outline {
    fn read(catalogs: Catalogs<'_>, layer: &Layer, stop: &AtomicBool) -> Result<Self, ZoneError> {
        // A lookup must not depend on a target.
        catalogs.keep(&[layer.id]).map_err(of_catalog)?;
        let entries = layer.parts.iter().fold(1, |sum: u64, part| sum.saturating_add(part.entries));
        let bits = BITS_EACH.min(BITS_MAX / entries);
        let mut parts = Vec::new();
        let mut tally = CatalogTally::default();
        for (at, part) in layer.parts.iter().enumerate().filter(|(_, part)| part.entries > 0) {
            if stop.load(Ordering::Relaxed) {
                return Err(ZoneError::Interrupted);
            }
            let filter = vec![0; (part.entries * bits / 64) as usize + 8];
            let mut part = PartOutline { at, first: Vec::new(), last: Vec::new(), filter };
            for (number, line) in catalogs.parts(layer, vec![at], None).enumerate() {
                part.last = match line.map_err(of_catalog)? {
                    CatalogLine::Gone(path) => path,
                    CatalogLine::Entry(e) => {
                        tally.add(&e, 1);
                        for key in keys(&e) {
                            for (word, bit) in part.bits(key) {
                                part.filter[word] |= bit;
                            }
                        }
                        e.path
                    }
                };
                if number == 0 {
                    part.first.clone_from(&part.last);
                }
            }
            parts.push(part);
        }
        Ok(Self { layer: layer.id, parts, tally })
    }
}

/// The outlines of the last two chains that were asked for. A follower keeps its chain until a backup is complete.
#[derive(Default)]
pub struct Outlines(Mutex<[Vec<Arc<Outline>>; 2]>);

impl Outlines {
    /// The layers must be finished.
    pub fn of<'z>(
        &self,
        zone: &'z Zone,
        layers: &[LayerId],
        stop: &AtomicBool,
    ) -> Result<OutlinedChain<'z>, ZoneError> {
        let known = self.0.lock().concat();
        let mut chain = OutlinedChain { zone, opener: zone.opener(), layers: Vec::new() };
        for id in layers {
            let layer = zone.state().layers.get(id).ok_or(CatalogsError::UnknownLayer(*id))?;
            let outline = match known.iter().find(|outline| outline.layer == *id) {
                Some(outline) => outline.clone(),
                None => Arc::new(Outline::read(chain.catalogs(), layer, stop)?),
            };
            chain.layers.push((layer, outline));
        }
        let [last, before] = &mut *self.0.lock();
        if !last.iter().map(|outline| &outline.layer).eq(layers) {
            *before = std::mem::replace(last, chain.layers.iter().map(|(_, outline)| outline.clone()).collect());
        }
        Ok(chain)
    }
}

pub struct OutlinedChain<'z> {
    zone: &'z Zone,
    opener: SectorOpener,
    layers: Vec<(&'z Layer, Arc<Outline>)>,
}

impl OutlinedChain<'_> {
    fn catalogs(&self) -> Catalogs<'_> {
        self.zone.catalogs(&self.opener)
    }

    /// The lines of some parts, for each layer. Nothing is read before it is asked for.
    fn read(
        &self,
        wanted: impl Fn(&Layer, &PartOutline) -> bool,
        only: Option<&Arc<PathSelection>>,
    ) -> Vec<LayerLines> {
        let read = |(layer, outline): &(&Layer, Arc<Outline>)| {
            let parts = outline.parts.iter().filter(|part| wanted(layer, part)).map(|part| part.at);
            self.catalogs().parts(layer, parts.collect(), only.cloned())
        };
        self.layers.iter().map(read).collect()
    }

    /// The lines of each layer: all, or the selected ones.
    pub fn lines(&self, only: Option<&Arc<PathSelection>>) -> Vec<LayerLines> {
        self.read(|_, part| only.is_none_or(|only| only.meets(&part.first, &part.last)), only)
    }

    /// Adds the paths that have one of these keys in any layer.
    pub(super) fn find(&self, wanted: &HashSet<u64>, scope: &mut ScanScope) -> Result<(), ZoneError> {
        let lines = self.read(|_, part| wanted.iter().any(|key| part.may_hold(*key)), None);
        add_where(lines, |e| keys(e).any(|key| wanted.contains(&key)), scope)
    }

    /// Adds those entries without an inode that are `wanted`. The last backup has read the earlier ones again.
    pub(super) fn find_unsure(&self, wanted: impl Fn(&Entry) -> bool, scope: &mut ScanScope) -> Result<(), ZoneError> {
        let last = self.layers.last().map(|(layer, _)| layer.checkpoint);
        let lines = self.read(|layer, part| Some(layer.checkpoint) == last && part.may_hold(UNSURE), None);
        add_where(lines, |e| e.meta.ino == UNSURE && wanted(e), scope)
    }

    /// The sums of the catalog. `known` has those of its first layers, and their number.
    pub(super) fn tally(&self, known: Option<(CatalogTally, usize)>) -> Result<CatalogTally, CatalogError> {
        let first = || self.layers.first().map(|(_, outline)| (outline.tally.clone(), 1));
        let (mut tally, count) = known.or_else(first).unwrap_or_default();
        let mut later = MergedEntries::new(self.lines(None).split_off(count))?.lines().peekable();
        while later.peek().is_some() {
            let mut paths = Vec::new();
            for line in later.by_ref().take(BATCH) {
                let line = line?;
                paths.push(line.path().to_vec());
                if let CatalogLine::Entry(e) = line {
                    tally.add(&e, 1);
                }
            }
            let mut earlier = self.lines(Some(&Arc::new(PathSelection::of(paths))));
            earlier.truncate(count);
            MergedEntries::new(earlier)?.try_for_each(|replaced| replaced.map(|e| tally.add(&e, -1)))?;
        }
        tally.large.retain(|_, files| *files > 0);
        Ok(tally)
    }
}

fn add_where(lines: Vec<LayerLines>, wanted: impl Fn(&Entry) -> bool, scope: &mut ScanScope) -> Result<(), ZoneError> {
    for line in lines.into_iter().flatten() {
        match line.map_err(of_catalog)? {
            CatalogLine::Entry(e) if wanted(&e) => scope.add(&e.path),
            _ => continue,
        }
        if scope.is_all() {
            break;
        }
    }
    Ok(())
}
