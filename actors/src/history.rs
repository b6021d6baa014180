//! Answers questions about stored files: what a folder held, where a name occurs, which versions a file has.
//!
//! The answers come from an index beside each part of a catalog, which the first look at that part makes (decision
//! 0069). It is only a cache: all answers are those of [`crate::restore::tree`] over the whole catalogs.
//!
//! A *name* is a path as this device shows it, with another device's label where one is needed.

mod chain;
mod index;
mod parts;
mod search;
#[cfg(test)]
mod tests;
mod versions;
mod walk;

use std::sync::Arc;

use zoneward_consensus::devices::{labelled, split};
use zoneward_consensus::model::State;
use zoneward_consensus::names;
use zoneward_sectors::entry::{Entry, Kind, Meta, Xattrs, is_at_or_below, path_cmp};
use zoneward_sectors::ids::{CheckpointId, NodeId};
use zoneward_sectors::shown::show_path;

use self::chain::Chain;
use self::parts::Parts;
use self::walk::Walk;
use crate::paths::{absolute, is_within};
use crate::restore::tree::{Branch, Placed, Told, below, branches, tree_of};
use crate::restore::{Held, held_by};
use crate::zone::Zone;
use crate::zone::errors::ZoneError;

pub use self::parts::sweep;
pub use self::search::Search;
pub use self::versions::{Moment, Version, Versions};

/// A file, folder or link in a checkpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Item {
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

impl Item {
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

    fn of(branch: &Branch, Told { by, entry }: Told) -> Self {
        let holder = (entry.meta.kind == Kind::HardLink).then(|| branch.shown(by, &entry.link));
        Self::new(branch.shown(by, &entry.path), holder, entry)
    }

    /// Whether both have the same type and content. Owner, mode and times do not count.
    pub fn has_content_of(&self, other: &Self) -> bool {
        let facts = |i: &Self| (i.meta.kind, i.meta.size, i.meta.rdev, i.content);
        // Hard links are compared by name, because another source may hold the same file.
        facts(self) == facts(other) && self.holder == other.holder && (self.holder.is_some() || self.link == other.link)
    }
}

/// The order of sources in a listing. Each source is in path order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    ByPriority,
    ByPath,
}

/// One page of the entries directly in a folder.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    pub items: Vec<Item>,
    /// The names of folders that are not stored themselves, but lead to a source.
    pub ways: Vec<Vec<u8>>,
    /// The name after which the next page begins, if there may be one.
    pub next: Option<Vec<u8>>,
}

/// The checkpoints of a zone, as of the moment when this was made. Threads may share it.
pub struct History {
    parts: Arc<Parts>,
    me: NodeId,
}

impl History {
    /// Also deletes the indexes that the home must not keep any more. Targets are opened only when one is needed.
    pub fn new(zone: &Zone) -> Self {
        sweep(&zone.home, zone.state());
        let (home, table) = (zone.home.clone(), zone.table().clone());
        let parts = Parts::new(home, zone.shared_state(), table, zone.has_owner_keys(), zone.late_opener());
        Self { parts: Arc::new(parts), me: zone.node() }
    }

    fn state(&self) -> &State {
        &self.parts.state
    }

    fn chain(&self, held: &Held) -> Result<Chain, ZoneError> {
        Ok(Chain::new(&self.parts, &held.layers)?)
    }

    /// The names of a path on all devices that have sources in the checkpoint.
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
        order: Order,
    ) -> impl Iterator<Item = Result<Item, ZoneError>> + use<'_> {
        let places: Vec<Vec<u8>> = within.iter().map(|name| names::inside(name)).collect();
        let mut all = tree_of(self.state(), self.me, checkpoint);
        all.retain(|b| places.iter().any(|at| b.holds(at) || is_at_or_below(&b.top, at)));
        if order == Order::ByPath {
            all.sort_by(|a, b| path_cmp(&a.top, &b.top));
        }
        all.into_iter().flat_map(move |branch| or_error(Walk::below(self, branch, places.clone())))
    }

    /// Up to `limit` entries directly in a folder, in path order. Deeper entries are not read.
    pub fn folder(
        &self,
        checkpoint: CheckpointId,
        name: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Page, ZoneError> {
        let (mut all, mut ways) = (Vec::new(), Vec::new());
        for held in held_by(self.state(), self.me, checkpoint) {
            if is_within(name, &held.name) && name.first() == held.name.first() {
                // A name with a label comes after all paths.
                if after.is_none_or(|after| after.first() == name.first()) {
                    let after = after.map(|after| below(after, &held.name));
                    let children = self.chain(&held)?.children(below(name, &held.name), after, limit)?;
                    all.extend(children.iter().map(|path| absolute(&held.name, path)));
                }
            } else if is_within(&held.name, name) {
                let step = below(&held.name, name).split(|b| *b == b'/').next().unwrap_or_default();
                ways.push(if name.first() == held.name.first() { absolute(name, step) } else { held.name.clone() });
            }
        }
        all.extend(ways.iter().filter(|way| after.is_none_or(|after| path_cmp(way, after).is_gt())).cloned());
        all.sort_by(|a, b| path_cmp(a, b));
        all.dedup();
        all.truncate(limit);
        let mut page = Page { next: all.last().filter(|_| all.len() == limit).cloned(), ..Page::default() };
        for child in all {
            match self.item(checkpoint, &child) {
                Ok(Some(item)) => page.items.push(item),
                Ok(None) | Err(ZoneError::OwnerOnly(_)) => page.ways.extend(ways.contains(&child).then_some(child)),
                Err(e) => return Err(e),
            }
        }
        Ok(page)
    }

    /// The entry of this name. A hard link gets the type and content of its file.
    ///
    /// Fails with [`ZoneError::OwnerOnly`] if nothing is found, but a source that only the owner can read may hold it.
    pub fn item(&self, checkpoint: CheckpointId, name: &[u8]) -> Result<Option<Item>, ZoneError> {
        Ok(self.locate(checkpoint, name)?.map(|(_, entry)| Item::new(name.to_vec(), None, entry)))
    }

    /// Like [`Self::item`], with the extents that say where the content lies. Reads one part of a catalog.
    pub fn entry(&self, checkpoint: CheckpointId, name: &[u8]) -> Result<Option<Entry>, ZoneError> {
        let Some((held, _)) = self.locate(checkpoint, name)? else { return Ok(None) };
        let (chain, at) = (self.chain(&held)?, names::inside(name));
        Ok(match chain.stored(below(&at, &names::inside(&held.name)))? {
            Some(link) if link.meta.kind == Kind::HardLink => chain.stored(&link.link)?,
            entry => entry,
        })
    }

    /// The source that speaks for a name, and its entry from the index.
    fn locate(&self, checkpoint: CheckpointId, name: &[u8]) -> Result<Option<(Held, Entry)>, ZoneError> {
        let around = held_by(self.state(), self.me, checkpoint).into_iter().filter(|h| is_within(name, &h.name));
        let (open, closed): (Vec<Held>, Vec<Held>) = around.partition(|h| self.parts.are_open(&h.layers));
        let at = names::inside(name);
        for branch in branches(self.state(), checkpoint, open.into_iter().map(Placed::by_name).collect()) {
            if let Some(Told { by, entry }) = walk::one(self, &branch, &at)? {
                return Ok(branch.sources().nth(by).map(|held| (held.clone(), entry)));
            }
        }
        match closed.is_empty() {
            true => Ok(None),
            false => Err(ZoneError::OwnerOnly(closed.iter().map(|h| show_path(&h.name)).collect())),
        }
    }
}

/// The items of an iterator, or the error that kept it from being made.
fn or_error<T, E, I: Iterator<Item = Result<T, E>>>(made: Result<I, E>) -> impl Iterator<Item = Result<T, E>> {
    let (items, error) = match made {
        Ok(items) => (Some(items), None),
        Err(e) => (None, Some(Err(e))),
    };
    items.into_iter().flatten().chain(error)
}
