//! Finds the files in a mirror's trees that no checkpoint holds, so that they are put aside before a tree is deleted.
//!
//! A tree and its catalog are read side by side, in path order. Reading every file would be slow, so size and mtime
//! stand for the content in a tree that an update built. An edit can keep both, so a file must be read before its last
//! name is deleted. Anything that cannot be read counts as not stored.

use std::cmp::Ordering as Order;
use std::collections::BTreeSet;
use std::iter::Peekable;
use std::sync::atomic::{AtomicBool, Ordering};

use zoneward_model::sources::mirrors::MirrorVersion;
use zoneward_sectors::extract::NEW_PREFIX;
use zoneward_sectors::ids::{LayerId, SourceId};
use zoneward_sectors::scan::walk::{ScanScope, ScannedEntry};
use zoneward_sectors::tree::entry::{Entry, EntryKind, Meta, path_cmp};
use zoneward_zone::Zone;
use zoneward_zone::catalogs::CatalogEntries;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::mirrors::MirrorContent;
use zoneward_zone::storage::copy_reader::SectorOpener;

use super::MirrorError;
use super::changed_paths::UpdateFocus;
use super::layout::DisplacedFolder;
use super::tree::{DiskTree, TreeItem};
use crate::safeguards::content_check::has_content;
use crate::safeguards::stored_on_disk::{has_stamp, is_unwritten};

/// The most names that a list keeps. All are counted.
const NAMES_MAX: usize = 1000;
/// The most changed files of one side that are matched against the changes of the other side.
const PAIRED_MAX: usize = 200_000;

/// A count of paths, and the first of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PathSample {
    pub first: Vec<Vec<u8>>,
    pub count: u64,
}

impl PathSample {
    pub(super) fn add(&mut self, name: &[u8]) {
        self.count += 1;
        if self.first.len() < NAMES_MAX {
            self.first.push(name.to_vec());
        }
    }
}

/// The files that changed since a folder's last backup: in that folder, in the live one, or in both.
#[derive(Debug, Default)]
pub struct Divergence {
    pub here: PathSample,
    pub there: PathSample,
    pub both: PathSample,
}

/// What spares a file from being read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Trust {
    /// Its size and time are those of the entry.
    Stamp,
    /// It is the very file that was backed up, and no program has written to it.
    Unwritten,
    Nothing,
}

/// The catalogs of one source's checkpoints.
#[derive(Clone, Copy)]
pub(super) struct SourceCatalogs<'a> {
    pub zone: &'a Zone,
    pub opener: &'a SectorOpener,
    pub source: SourceId,
    pub stop: &'a AtomicBool,
    /// Catalogs and trees are read only at its paths.
    pub focus: Option<&'a UpdateFocus>,
}

impl SourceCatalogs<'_> {
    /// `None` if the zone no longer has the checkpoint.
    pub fn layers(&self, version: MirrorVersion) -> Option<&[LayerId]> {
        Some(&self.zone.state().checkpoints.get(&version.checkpoint)?.content_of(self.source)?.layers)
    }

    /// Whether a version has the content that ends with this layer. A prune may have replaced the one that it noted.
    pub fn ends_with(&self, version: MirrorVersion, layer: LayerId) -> bool {
        version.layer == layer || self.layers(version).is_some_and(|layers| layers.last() == Some(&layer))
    }

    pub fn entries(&self, version: MirrorVersion) -> Result<Option<CatalogEntries<'static>>, MirrorError> {
        let Some(layers) = self.layers(version) else { return Ok(None) };
        Ok(Some(Box::new(match self.focus {
            Some(focus) => focus.entries(layers)?,
            None => self.zone.catalogs(self.opener).entries(layers).map_err(ZoneError::from)?,
        })))
    }

    /// The catalog that a tree is judged by, and whether sizes and times count. In place of one that is gone, the
    /// newest one serves.
    fn base(&self, content: MirrorContent) -> Result<(CatalogCursor, bool), MirrorError> {
        if let Some(entries) = self.entries(content.version)? {
            return Ok((CatalogCursor::new(Some(entries)), content.is_built));
        }
        let newest = match self.zone.state().newest_version(self.source) {
            Some(version) => self.entries(version)?,
            None => None,
        };
        Ok((CatalogCursor::new(newest), false))
    }

    /// Whether this update covers a path with all below it. Without a focus it covers everything.
    pub fn may_change(&self, path: &[u8]) -> bool {
        self.focus.is_none_or(|focus| focus.only.holds_below(path))
    }

    pub fn not_stopped(&self) -> Result<(), MirrorError> {
        if self.stop.load(Ordering::Relaxed) { Err(ZoneError::Interrupted.into()) } else { Ok(()) }
    }

    /// Whether a tree still has each file of its backup, by size and time.
    pub fn is_whole(&self, tree: &DiskTree, held: MirrorContent) -> Result<bool, MirrorError> {
        let Some(entries) = self.entries(held.version)? else { return Ok(false) };
        for entry in entries {
            self.not_stopped()?;
            let entry = entry?;
            if entry.meta.kind != EntryKind::File {
                continue;
            }
            let Some(now) = tree.status(&entry.path) else { return Ok(false) };
            let has_time = now.mtime == (entry.meta.mtime.secs, entry.meta.mtime.nanos);
            if now.size != entry.meta.size || (held.is_built && !has_time) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Whether something on the disk has an entry's content.
    pub fn holds(&self, tree: &DiskTree, seen: &ScannedEntry, entry: &Entry, trust: Trust) -> bool {
        let now = &seen.meta;
        let then = &entry.meta;
        match then.kind {
            EntryKind::HardLink => now.kind != EntryKind::Dir && has_stamp(now, then),
            kind if kind != now.kind => false,
            EntryKind::File if now.size != then.size => false,
            EntryKind::File if trust == Trust::Stamp && has_stamp(now, then) => true,
            EntryKind::File => {
                let Some(file) = tree.open(seen) else { return false };
                let is_trusted = trust != Trust::Nothing && is_unwritten(&file, now, entry);
                is_trusted || has_content(&file, &entry.extents, self.zone.keys().fingerprint_key())
            }
            EntryKind::Symlink => tree.link_at(&seen.path).is_some_and(|link| link == entry.link),
            _ => now.rdev == then.rdev,
        }
    }
}

/// Whether restoring either entry gives the same result.
pub(super) fn is_same(a: &Entry, b: &Entry) -> bool {
    let looks = |m: &Meta| (m.kind, m.mode, m.uid, m.gid, m.mtime, m.size, m.rdev);
    looks(&a.meta) == looks(&b.meta) && a.xattrs == b.xattrs && a.link == b.link && a.extents.has_content_of(&b.extents)
}

/// Finds entries of a catalog for paths that come in its order.
pub(super) struct CatalogCursor(Peekable<CatalogEntries<'static>>);

impl CatalogCursor {
    pub fn new(entries: Option<CatalogEntries<'static>>) -> Self {
        Self(entries.unwrap_or_else(|| Box::new(std::iter::empty())).peekable())
    }

    /// Advances to a path, and returns its entry. `passed` gets the entries before it, or all the rest without a path.
    pub fn find(&mut self, path: Option<&[u8]>, mut passed: impl FnMut(Entry)) -> Result<Option<Entry>, MirrorError> {
        while let Some(next) = self.0.peek() {
            let order = match (next, path) {
                (Ok(entry), Some(path)) => path_cmp(&entry.path, path),
                _ => Order::Less,
            };
            if order.is_gt() {
                break;
            }
            let Some(entry) = self.0.next().transpose()? else { break };
            if order.is_eq() {
                return Ok(Some(entry));
            }
            passed(entry);
        }
        Ok(None)
    }
}

/// The use of a tree after [`sort_out`] has checked it.
#[derive(Clone, Copy)]
pub(super) enum TreeAction<'a> {
    /// It stays as an older version.
    Kept,
    Deleted,
    /// A later update builds in it. Its stored files that the folder does not share are deleted now.
    BecomesSpare,
    /// An update is about to build in it. A file that one of the `older` trees shares is judged with that one. Where an
    /// update has `begun`, all is stored content.
    Spare {
        older: &'a [DiskTree],
        begun: &'a ScanScope,
    },
}

impl TreeAction<'_> {
    /// Whether a name needs no check. Only the spare tree has such names.
    fn exempts(self, seen: &ScannedEntry) -> bool {
        let Self::Spare { older, begun } = self else { return false };
        let (folder, name) = zoneward_sectors::beneath::split(&seen.path);
        let is_temporary = begun.holds(folder) && name.starts_with(NEW_PREFIX.as_bytes());
        let is_from_update = begun.holds_below(&seen.path) || is_temporary;
        if seen.meta.kind == EntryKind::Dir || is_from_update {
            return true;
        }
        seen.meta.nlink > 1 && older.iter().any(|tree| tree.shares(seen))
    }

    /// Whether size and mtime may stand for the content. An edit can keep both, so a file is read before its last name
    /// goes. `is_built`: an update made the tree from the catalog that it is compared with.
    fn trusts_stamp(self, is_built: bool, has_other_names: bool) -> bool {
        is_built && (matches!(self, Self::Kept) || has_other_names)
    }
}

/// Puts aside everything in an older tree that its checkpoint does not hold.
pub(super) fn sort_out(
    stored: &SourceCatalogs<'_>,
    (tree, content): (&DiskTree, MirrorContent),
    current: &DiskTree,
    planned_action: TreeAction<'_>,
    aside_folder: &mut DisplacedFolder<'_>,
) -> Result<(), MirrorError> {
    let (mut catalog, is_built) = stored.base(content)?;
    let mut walk = tree.walk(stored.focus)?;
    while let Some((path, item)) = walk.next() {
        stored.not_stopped()?;
        let entry = catalog.find(Some(&path), drop)?;
        let seen = match item {
            TreeItem::Entry(seen) => seen,
            TreeItem::Socket => continue,
            TreeItem::Closed => {
                walk.skip_below(&path);
                aside_folder.take(tree, &path)?;
                continue;
            }
        };
        let is_file = seen.meta.kind != EntryKind::Dir;
        // A file that the folder shares is judged when it leaves the folder.
        if (is_file && current.shares(&seen)) || planned_action.exempts(&seen) {
            continue;
        }
        let is_stored = match &entry {
            Some(entry) => {
                // The names that it has in the backup may all be in this tree.
                let has_other_names = is_file && seen.meta.nlink > entry.meta.nlink.max(1);
                let trusts_stamp = planned_action.trusts_stamp(is_built, has_other_names);
                stored.holds(tree, &seen, entry, if trusts_stamp { Trust::Stamp } else { Trust::Nothing })
            }
            None => false,
        };
        let has_copy = is_stored || (is_file && aside_folder.has(&seen));
        if !has_copy {
            walk.skip_below(&path);
            aside_folder.take(tree, &path)?;
        } else if matches!(planned_action, TreeAction::BecomesSpare) && is_file && stored.may_change(&seen.path) {
            tree.remove(&path)?;
        }
    }
    Ok(())
}

/// Compares both `tree` and the version `newest` with the version `last`, from which they came.
pub(super) fn divergence(
    stored: &SourceCatalogs<'_>,
    tree: &DiskTree,
    last: MirrorVersion,
    newest: MirrorVersion,
) -> Result<Divergence, MirrorError> {
    let base = || stored.base(MirrorContent { version: last, is_built: false }).map(|(catalog, _)| catalog);
    let is_file = |entry: &Entry| entry.meta.kind != EntryKind::Dir;
    let mut all = Divergence::default();
    let mut here: BTreeSet<Vec<u8>> = BTreeSet::new();

    let mut changed_here = |path: Vec<u8>| {
        if here.len() < PAIRED_MAX {
            here.insert(path);
        } else {
            all.here.add(&path);
        }
    };
    let mut catalog = base()?;
    for (path, item) in tree.walk(None)? {
        stored.not_stopped()?;
        let entry = catalog.find(Some(&path), |gone| {
            if is_file(&gone) {
                changed_here(gone.path);
            }
        })?;
        let is_changed = match (item, entry) {
            (TreeItem::Entry(seen), Some(entry)) => !stored.holds(tree, &seen, &entry, Trust::Unwritten),
            (TreeItem::Entry(seen), None) => seen.meta.kind != EntryKind::Dir,
            (TreeItem::Closed, _) => true,
            (TreeItem::Socket, _) => false,
        };
        if is_changed {
            changed_here(path);
        }
    }
    catalog.find(None, |gone| {
        if is_file(&gone) {
            changed_here(gone.path);
        }
    })?;

    let mut changed_there = |entry: Entry| {
        if !is_file(&entry) {
            return;
        }
        if here.remove(&entry.path) {
            all.both.add(&entry.path);
        } else {
            all.there.add(&entry.path);
        }
    };
    let mut catalog = base()?;
    for entry in stored.entries(newest)?.into_iter().flatten() {
        let entry = entry?;
        match catalog.find(Some(&entry.path), &mut changed_there)? {
            Some(before) if is_same(&before, &entry) => {}
            _ => changed_there(entry),
        }
    }
    catalog.find(None, &mut changed_there)?;
    for path in &here {
        all.here.add(path);
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_read_before_its_last_name_goes() {
        let begun = ScanScope::default();
        let spare = TreeAction::Spare { older: &[], begun: &begun };
        for (planned_action, keeps_names) in
            [(TreeAction::Kept, true), (TreeAction::Deleted, false), (TreeAction::BecomesSpare, false), (spare, false)]
        {
            assert_eq!(planned_action.trusts_stamp(true, false), keeps_names);
            assert!(planned_action.trusts_stamp(true, true));
            assert!(!planned_action.trusts_stamp(false, true));
            assert!(!planned_action.trusts_stamp(false, false));
        }
    }
}
