//! Answers queries about stored files: what a folder held, where a name occurs, which versions a file has.
//!
//! Reading whole catalogs of many checkpoints for that is too slow. So each catalog part gets an index, after a long
//! backup or at the first query. The index is only a cache: each answer must equal that of
//! [`crate::tree`] over the whole catalogs. Answers cover only backups, unless the history is made
//! [`History::with_moments`].
//!
//! A *name* is a path as this node shows it, with another node's label where one is needed.

mod background_index;
mod chain;
mod content;
mod expiry;
mod file_history;
mod folder;
mod follow;
mod index;
mod lost;
mod moments;
mod normalize;
mod parts;
mod saves;
mod search;
mod subtree;
#[cfg(test)]
mod tests;
mod threads;
mod versions;
mod walk;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use parking_lot::Mutex;
use zoneward_model::records::State;
use zoneward_model::sources::names;
use zoneward_model::sources::path_clashes::{labelled, split};
use zoneward_sectors::ids::{CheckpointId, NodeId, SourceId};
use zoneward_sectors::path_display::show_path;
use zoneward_sectors::tree::entry::{Entry, EntryKind, Meta, Stamp, Xattrs, is_at_or_below, path_cmp};
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::paths::is_within;

use self::chain::LayerChain;
pub use self::content::{ContentQueue, content};
pub use self::expiry::Expiry;
pub use self::file_history::{FileHistory, FileHistoryDetail, FileHistoryStep, HistoryPosition, SavedVersion};
pub use self::folder::FolderPage;
use self::moments::HistoryMoments;
pub use self::moments::followed;
use self::parts::IndexedParts;
pub use self::saves::{LastSighting, NameFilter, SavedChange};
pub use self::search::{HistorySearch, SearchTerms};
pub use self::subtree::Subtree;
pub use self::threads::aside;
pub use self::versions::{CheckpointRef, PathHistorySummary, PathVersion, PathVersions};
use self::walk::BranchWalk;
use crate::tree::{Branch, BranchEntry, PlacedSource, below, branches, tree_of};
use crate::{HeldSource, held_by};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryItem {
    pub name: Vec<u8>,
    pub meta: Meta,
    pub xattrs: Xattrs,
    /// The target of a symbolic link. For a hard link, the path of its file inside the outermost source.
    pub link: Vec<u8>,
    /// For a hard link, the name of its file.
    pub holder: Option<Vec<u8>>,
    /// A hash of a file's fingerprints and holes; 0 for all that has no content.
    pub content: u64,
    /// The file changed while it was read.
    pub unsteady: bool,
}

impl HistoryItem {
    fn new(name: Vec<u8>, holder: Option<Vec<u8>>, entry: Entry) -> Self {
        let content = index::mark_in(&entry);
        Self {
            name,
            meta: entry.meta,
            xattrs: entry.xattrs,
            link: entry.link,
            holder,
            content,
            unsteady: entry.unsteady,
        }
    }

    fn of(branch: &Branch, BranchEntry { by, entry }: BranchEntry) -> Self {
        let holder = if entry.meta.kind == EntryKind::HardLink { Some(branch.shown(by, &entry.link)) } else { None };
        Self::new(branch.shown(by, &entry.path), holder, entry)
    }

    /// Its time of modification. `None` for a folder that only shows the time of its backup.
    pub fn own_time(&self) -> Option<Stamp> {
        if self.meta.kind == EntryKind::Dir && self.meta.ctime.secs <= 0 { None } else { Some(self.meta.mtime) }
    }

    /// Whether both have the same type and content. Owner, mode and times do not count.
    pub fn has_content_of(&self, other: &Self) -> bool {
        let facts = |item: &Self| (item.meta.kind, item.meta.size, item.meta.rdev, item.content);
        if facts(self) != facts(other) {
            return false;
        }
        match (&self.holder, &other.holder) {
            (None, None) => self.link == other.link,
            // Hard links are compared by name, because another source may hold the same file.
            (Some(own), Some(others)) => own == others,
            _ => false,
        }
    }
}

/// The order of sources in a listing. Each source is in path order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SourceOrder {
    ByPriority,
    ByPath,
}

/// Lets another thread monitor a long query, and cancel it.
#[derive(Debug, Default)]
pub struct QueryProgress {
    pub stop: Arc<AtomicBool>,
    /// Catalog parts that a search or the indexing has read, and has to read. Other queries leave both at 0.
    pub done: AtomicUsize,
    pub total: AtomicUsize,
}

/// The checkpoints of a zone, as of when this was created. Threads may share it.
pub struct History {
    parts: Arc<IndexedParts>,
    me: NodeId,
    last: Mutex<Option<Arc<Sources>>>,
    moments: Option<Arc<HistoryMoments>>,
    /// The numbers of the backups that were skipped because their catalog is lost.
    lost: Arc<Mutex<BTreeSet<u64>>>,
}

/// The sources of the last queried checkpoint. Each row of a page needs them, and a branch of nested sources costs a
/// pass over all checkpoints.
struct Sources {
    checkpoint: CheckpointId,
    held: Vec<HeldSource>,
    /// The branches of the sources around a name.
    around: Mutex<HashMap<Vec<SourceId>, Arc<Vec<Branch>>>>,
}

impl History {
    /// Targets are opened only when one is needed.
    pub fn new(zone: &Zone) -> Self {
        Self::watched(zone, Arc::default())
    }

    /// For a query that another thread monitors.
    pub fn watched(zone: &Zone, watch: Arc<QueryProgress>) -> Self {
        let home = zone.home.clone();
        let table = zone.table().clone();
        let mut parts = IndexedParts::new(home, zone.shared_state(), table, zone.has_owner_keys(), zone.late_opener());
        parts.watch = watch;
        Self { parts: Arc::new(parts), me: zone.node(), last: Mutex::default(), moments: None, lost: Arc::default() }
    }

    /// Builds the indexes that the first query on a checkpoint would wait for. It begins with the last part, so a
    /// search that begins meanwhile meets it halfway. An unreadable source is left to that search, which reports the
    /// error. So is another node's source, whose catalog would have to be fetched.
    pub fn prepare(&self, checkpoint: CheckpointId) {
        'sources: for held in held_by(self.state(), self.me, checkpoint).into_iter().rev() {
            let is_own = self.state().source_ever(held.source).is_some_and(|source| source.is_on(self.me));
            if !self.parts.are_open(&held.layers) || !is_own {
                continue;
            }
            for layer in held.layers.iter().rev() {
                for part in (0..self.parts.count(*layer)).rev() {
                    match self.parts.prepare((*layer, part)) {
                        Ok(true) => {}
                        // The state directory takes no more indexes.
                        Ok(false) => return,
                        failed => {
                            zoneward_zone::util::log::dropped("index the newest checkpoint", failed);
                            continue 'sources;
                        }
                    }
                }
            }
        }
    }

    fn sources(&self, checkpoint: CheckpointId) -> Arc<Sources> {
        let mut last = self.last.lock();
        if let Some(cached) = &*last
            && cached.checkpoint != checkpoint
        {
            *last = None;
        }
        let held = || held_by(self.state(), self.me, checkpoint);
        last.get_or_insert_with(|| Arc::new(Sources { checkpoint, held: held(), around: Mutex::default() })).clone()
    }

    /// The branches of the sources around a name. Those that are not `open` are left out.
    fn around(&self, checkpoint: CheckpointId, name: &[u8], open: impl Fn(&HeldSource) -> bool) -> Arc<Vec<Branch>> {
        let sources = self.sources(checkpoint);
        let chosen: Vec<&HeldSource> = sources.held.iter().filter(|h| is_within(name, &h.name) && open(h)).collect();
        let placed = || chosen.iter().map(|held| PlacedSource::by_name((*held).clone())).collect();
        let mut known = sources.around.lock();
        let entry = known.entry(chosen.iter().map(|held| held.source).collect());
        entry.or_insert_with(|| Arc::new(branches(self.state(), checkpoint, placed()))).clone()
    }

    /// Whether a source of the checkpoint holds this name, or would by its patterns. If not, a file of that name may be
    /// on its disk though the checkpoint lacks it.
    pub fn covers(&self, checkpoint: CheckpointId, name: &[u8], is_dir: bool) -> bool {
        let at = names::inside(name);
        self.around(checkpoint, name, |_| true).iter().any(|branch| branch.covers(&at, is_dir))
    }

    /// Whether a name is in a source that this node has or had.
    pub fn is_own(&self, name: &[u8]) -> bool {
        self.state().sources_ever().any(|source| source.is_on(self.me) && is_within(name, &source.path))
    }

    fn state(&self) -> &State {
        &self.parts.state
    }

    fn chain(&self, held: &HeldSource) -> Result<LayerChain, ZoneError> {
        Ok(LayerChain::new(&self.parts, &held.layers)?)
    }

    /// A checkpoint and all before it, the newest first.
    pub fn back_from(&self, checkpoint: CheckpointId) -> Vec<CheckpointRef> {
        self.state().history().rev().skip_while(|c| c.id != checkpoint).map(CheckpointRef::of).collect()
    }

    /// The sources of a checkpoint whose names only the owner's key opens.
    pub fn closed(&self, checkpoint: CheckpointId) -> Vec<HeldSource> {
        held_by(self.state(), self.me, checkpoint).into_iter().filter(|h| !self.parts.are_open(&h.layers)).collect()
    }

    /// The tree of those of its sources that are not closed.
    fn open_tree(&self, checkpoint: CheckpointId, held: Vec<HeldSource>) -> Vec<Branch> {
        let open = held.into_iter().filter(|h| self.parts.are_open(&h.layers));
        branches(self.state(), checkpoint, open.map(PlacedSource::by_name).collect())
    }

    /// Whether the checkpoint surely has nothing at or below a name.
    pub fn lacks(&self, checkpoint: CheckpointId, name: &[u8]) -> Result<bool, ZoneError> {
        let may_hide = |held: &HeldSource| is_within(name, &held.name) || is_within(&held.name, name);
        let is_hidden = self.closed(checkpoint).iter().any(may_hide);
        Ok(!is_hidden && self.list_open(checkpoint, &[name.to_vec()]).next().transpose()?.is_none())
    }

    /// The names of a path on all nodes that have sources in the checkpoint.
    pub fn on_each_device(&self, checkpoint: CheckpointId, path: &[u8]) -> Vec<Vec<u8>> {
        let held = held_by(self.state(), self.me, checkpoint);
        let mut all: Vec<_> = held.iter().map(|h| labelled(split(&h.name).map(|(label, _)| label), path)).collect();
        all.sort();
        all.dedup();
        all
    }

    /// Everything at and below these names. `/` means all of the checkpoint.
    pub fn list(
        &self,
        checkpoint: CheckpointId,
        within: &[Vec<u8>],
        order: SourceOrder,
    ) -> impl Iterator<Item = Result<HistoryItem, ZoneError>> + use<'_> {
        self.list_of(tree_of(self.state(), self.me, checkpoint), within, order)
    }

    /// Like [`Self::list`], without the sources that are [`Self::closed`].
    pub fn list_open(
        &self,
        checkpoint: CheckpointId,
        within: &[Vec<u8>],
    ) -> impl Iterator<Item = Result<HistoryItem, ZoneError>> + use<'_> {
        self.list_of(
            self.open_tree(checkpoint, held_by(self.state(), self.me, checkpoint)),
            within,
            SourceOrder::ByPriority,
        )
    }

    fn list_of(
        &self,
        mut all: Vec<Branch>,
        within: &[Vec<u8>],
        order: SourceOrder,
    ) -> impl Iterator<Item = Result<HistoryItem, ZoneError>> + use<'_> {
        let places: Vec<Vec<u8>> = within.iter().map(|name| names::inside(name)).collect();
        all.retain(|b| places.iter().any(|at| b.holds(at) || is_at_or_below(&b.top, at)));
        if order == SourceOrder::ByPath {
            all.sort_by(|a, b| path_cmp(&a.top, &b.top));
        }
        all.into_iter().flat_map(move |branch| or_error(BranchWalk::below(self, branch, places.clone())))
    }

    /// The entry of this name. A hard link gets the type and content of its file.
    ///
    /// Fails with [`ZoneError::OwnerOnly`] if nothing is found, but a source that only the owner can read may hold it.
    pub fn item(&self, checkpoint: CheckpointId, name: &[u8]) -> Result<Option<HistoryItem>, ZoneError> {
        Ok(self.locate(checkpoint, name)?.map(|(_, entry)| HistoryItem::new(name.to_vec(), None, entry)))
    }

    /// Like [`Self::item`], with the extents that locate the content. Reads one part of a catalog.
    pub fn entry(&self, checkpoint: CheckpointId, name: &[u8]) -> Result<Option<Entry>, ZoneError> {
        let Some((held, _)) = self.locate(checkpoint, name)? else { return Ok(None) };
        let chain = self.chain(&held)?;
        let at = names::inside(name);
        Ok(match chain.stored(below(&at, &names::inside(&held.name)))? {
            Some(link) if link.meta.kind == EntryKind::HardLink => chain.stored(&link.link)?,
            entry => entry,
        })
    }

    /// The source that decides a name's content, and its entry from the index.
    fn locate(&self, checkpoint: CheckpointId, name: &[u8]) -> Result<Option<(HeldSource, Entry)>, ZoneError> {
        let at = names::inside(name);
        let is_open = |h: &HeldSource| self.parts.are_open(&h.layers);
        for branch in self.around(checkpoint, name, is_open).iter() {
            if let Some(BranchEntry { by, entry }) = walk::one(self, branch, &at)? {
                return Ok(branch.sources().nth(by).map(|held| (held.clone(), entry)));
            }
        }
        let sources = self.sources(checkpoint);
        let closed = sources.held.iter().filter(|h| is_within(name, &h.name) && !is_open(h));
        let closed: Vec<String> = closed.map(|h| show_path(&h.name)).collect();
        if closed.is_empty() { Ok(None) } else { Err(ZoneError::OwnerOnly(closed)) }
    }
}

/// The items of an iterator, up to its first error, or the error that kept it from being made.
fn or_error<T, E, I: Iterator<Item = Result<T, E>>>(made: Result<I, E>) -> impl Iterator<Item = Result<T, E>> {
    let (items, error) = match made {
        Ok(items) => (Some(items), None),
        Err(e) => (None, Some(Err(e))),
    };
    let mut all = Some(items.into_iter().flatten().chain(error));
    std::iter::from_fn(move || {
        let item = all.as_mut()?.next()?;
        if item.is_err() {
            all = None;
        }
        Some(item)
    })
}
