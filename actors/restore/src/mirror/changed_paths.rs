//! Walking all trees for each update of a large mirror is slow. This file lets an update look only at the paths that
//! have changed: its *focus*.
//!
//! The *trail* remembers where each older tree differs from the folder, and the new catalog layers add their paths. It
//! also keeps a hash of each folder's `ctime`, to notice names that somebody has added or removed. A trail is only a
//! cache in the daemon's memory. Anything unexpected must end it, and the update then compares everything.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use rustix::fs::FileType;
use zoneward_model::sources::mirrors::MirrorVersion;
use zoneward_sectors::catalog::{CatalogError, CatalogLine, MergedEntries};
use zoneward_sectors::ids::LayerId;
use zoneward_sectors::scan::walk::{PathSelection, ScanScope};
use zoneward_sectors::tree::entry::{Entry, EntryKind};
use zoneward_sources::kinds::folder::watch::outline::Outlines;
use zoneward_zone::catalogs::LayerLines;
use zoneward_zone::home::mirrors::MirrorLog;

use super::MirrorError;
use super::compare::{CatalogCursor, SourceCatalogs, is_same};
use super::tree::DiskTree;

/// Lines of catalogs that a focus holds in memory.
const LINES_MAX: usize = 30_000;
/// Folders whose stamps a trail holds in memory.
const FOLDERS_MAX: usize = 200_000;
/// Bytes of the paths of a focus. The intent log gets them, and JSON may need six bytes for one.
const PATHS_LEN_MAX: usize = 150 << 10;

/// What is known from the last updates.
#[derive(Default)]
pub struct UpdateTrail {
    /// The intent log after the last update, and whether that kept special rights. If the log differs now, a command
    /// has changed the trees.
    pub(super) after: Option<(MirrorLog, bool)>,
    /// For each older tree, by the inode of its top: the paths at which it may differ from the folder.
    pub(super) apart: HashMap<u64, ScanScope>,
    /// The stamp of each folder after the last update.
    stamps: BTreeMap<Vec<u8>, u64>,
    outlines: Outlines,
}

/// The paths that one update looks at, and the lines that each layer has for them.
pub(super) struct UpdateFocus {
    pub scope: ScanScope,
    pub only: Arc<PathSelection>,
    lines: HashMap<LayerId, Vec<CatalogLine>>,
}

impl UpdateFocus {
    pub fn entries(&self, layers: &[LayerId]) -> Result<MergedEntries, CatalogError> {
        let of_layer = |id| -> Result<LayerLines, CatalogError> {
            Ok(Box::new(self.lines.get(id).ok_or(CatalogError::Other)?.clone().into_iter().map(Ok)))
        };
        MergedEntries::new(layers.iter().map(of_layer).collect::<Result<_, _>>()?)
    }
}

/// Adds a changed entry to a scope. The content of a folder has lines of its own. Anything else may have replaced a
/// whole folder.
fn note(scope: &mut ScanScope, entry: &Entry) {
    if entry.meta.kind == EntryKind::Dir { scope.add(&entry.path) } else { scope.add_below(&entry.path) }
}

/// Other hard links to such a file may be anywhere.
fn has_several_names(line: &CatalogLine) -> bool {
    let CatalogLine::Entry(entry) = line else { return false };
    match entry.meta.kind {
        EntryKind::HardLink => true,
        EntryKind::Dir => false,
        _ => entry.meta.nlink > 1,
    }
}

/// A number that changes when a name is made, removed or replaced in this folder of any tree.
fn stamp_of(trees: &[DiskTree], path: &[u8]) -> u64 {
    let found = trees.iter().filter_map(|tree| tree.status(if path.is_empty() { b"." } else { path }));
    let folders = found.filter(|status| status.file_type() == FileType::Directory);
    let hasher = BuildHasherDefault::<DefaultHasher>::new();
    folders.fold(0, |sum, folder| sum ^ hasher.hash_one((folder.ino, folder.ctime)))
}

impl UpdateTrail {
    /// Whether all trees still have the names that the last update left. An older one becomes the folder again, and
    /// must bring nobody's edits along.
    pub(super) fn is_untouched(&self, trees: &[DiskTree]) -> bool {
        self.stamps.iter().all(|(path, stamp)| stamp_of(trees, path) == *stamp)
    }

    /// Notes the stamps of the folders that an update has looked at. `false`: they are too many.
    pub(super) fn stamp(
        &mut self,
        stored: &SourceCatalogs<'_>,
        version: MirrorVersion,
        trees: &[DiskTree],
    ) -> Result<bool, MirrorError> {
        match stored.focus {
            Some(focus) => self.stamps.retain(|path, _| !focus.only.holds(path)),
            None => self.stamps.clear(),
        }
        for entry in stored.entries(version)?.into_iter().flatten() {
            let Entry { path, meta, .. } = entry?;
            if self.stamps.len() >= FOLDERS_MAX {
                self.stamps.clear();
                return Ok(false);
            }
            if meta.kind == EntryKind::Dir {
                let stamp = stamp_of(trees, &path);
                self.stamps.insert(path, stamp);
            }
        }
        Ok(true)
    }

    /// The focus of an update that builds in the tree with the inode `next`. `None`: it must look at everything.
    pub(super) fn focus(
        &self,
        stored: &SourceCatalogs<'_>,
        next: u64,
        [held, wanted]: [MirrorVersion; 2],
        mut layers: BTreeSet<LayerId>,
    ) -> Result<Option<UpdateFocus>, MirrorError> {
        if !self.apart.contains_key(&next) {
            return Ok(None);
        }
        let Some(before) = stored.layers(held) else { return Ok(None) };
        let Some(after) = stored.layers(wanted) else { return Ok(None) };
        let mut scope = ScanScope::default();
        for apart in self.apart.values() {
            scope.merge(apart.clone());
        }
        // A tree whose checkpoint is gone is judged by the newest.
        let newest = stored.zone.state().newest_version(stored.source).and_then(|version| stored.layers(version));
        layers.extend(after.iter().chain(newest.unwrap_or_default()));
        let layers = Vec::from_iter(layers);
        let all = self.outlines.of(stored.zone, &layers, stored.stop)?;
        if let Some(added) = after.strip_prefix(before) {
            let of_added = layers.iter().zip(all.lines(None)).filter(|(id, _)| added.contains(id));
            for line in of_added.flat_map(|(_, lines)| lines) {
                match line? {
                    CatalogLine::Entry(entry) => note(&mut scope, &entry),
                    CatalogLine::Gone(path) => scope.add_below(&path),
                }
            }
        } else {
            add_difference(stored, [held, wanted], &mut scope)?;
        }
        if scope.is_all() || scope.subtrees().map(|path| path.len() + 3).sum::<usize>() > PATHS_LEN_MAX {
            return Ok(None);
        }
        let only = Arc::new(scope.selection());
        let mut lines = HashMap::new();
        let mut space = LINES_MAX;
        for (id, selected) in layers.iter().zip(all.lines(Some(&only))) {
            let selected: Vec<CatalogLine> = selected.take(space).collect::<Result<_, _>>()?;
            space -= selected.len();
            if space == 0 || selected.iter().any(has_several_names) {
                return Ok(None);
            }
            lines.insert(*id, selected);
        }
        Ok(Some(UpdateFocus { scope, only, lines }))
    }

    /// Notes that the tree `new` has taken the place of `old`, from which it differs at these paths.
    pub(super) fn exchange(&mut self, old: u64, new: u64, step: ScanScope) {
        self.apart.remove(&new);
        for apart in self.apart.values_mut() {
            apart.merge(step.clone());
        }
        self.apart.insert(old, step);
        self.apart.retain(|_, apart| !apart.is_all());
    }
}

/// Adds the paths at which two versions differ. A rewritten catalog does not say what has changed.
fn add_difference(
    stored: &SourceCatalogs<'_>,
    [held, wanted]: [MirrorVersion; 2],
    scope: &mut ScanScope,
) -> Result<(), MirrorError> {
    let mut before = CatalogCursor::new(stored.entries(held)?);
    for entry in stored.entries(wanted)?.into_iter().flatten() {
        stored.not_stopped()?;
        let entry = entry?;
        let was = before.find(Some(&entry.path), |gone| scope.add_below(&gone.path))?;
        let is_unchanged = was.is_some_and(|was| is_same(&was, &entry));
        if !is_unchanged {
            note(scope, &entry);
        }
    }
    before.find(None, |gone| scope.add_below(&gone.path))?;
    Ok(())
}
