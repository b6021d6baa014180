//! What one backup of a source should hold: the tree of that time, less what the settings of that time excluded.
//!
//! The rules are those of the manual, for the few kinds of patterns that are drawn.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use zoneward_model::records::{Source, State};

use super::tree::{Entry, File, Tree, moved};
use crate::history::CACHE_TAG;

pub struct Reading {
    /// The source's path at that time.
    pub root: PathBuf,
    /// All that was there, also what was excluded.
    pub tree: Tree,
    /// The source's settings at that time.
    pub settings: Source,
    /// The sources inside this one that must not be stored as widely.
    restricted: Vec<PathBuf>,
}

pub fn path_of(source: &Source) -> &Path {
    Path::new(OsStr::from_bytes(&source.path))
}

fn is_stricter(inner: &Source, outer: &Source) -> bool {
    let has_other_targets = outer.targets.is_empty() || !outer.targets.is_subset(&inner.targets);
    (inner.write_only && !outer.write_only) || (!inner.targets.is_empty() && has_other_targets)
}

impl Reading {
    /// `folder` is the source's path, except in an import.
    pub fn new(state: &State, source: &Source, live: &Tree, folder: &Path) -> Self {
        let root = path_of(source).to_owned();
        let inside = live.iter().filter(|(path, _)| path.starts_with(folder));
        let stricter = state.sources.values().filter(|other| is_stricter(other, source));
        Self {
            tree: inside.map(|(path, entry)| (moved(path, folder, &root), entry.clone())).collect(),
            restricted: stricter.map(|other| path_of(other).to_owned()).collect(),
            settings: source.clone(),
            root,
        }
    }

    /// The files and folders that the backup should hold.
    pub fn stored(&self) -> impl Iterator<Item = (&Path, &Entry)> {
        self.tree.iter().map(|(path, entry)| (path.as_path(), entry)).filter(|(path, _)| self.looked_at(path))
    }

    pub fn stored_files(&self) -> impl Iterator<Item = (&Path, &File)> {
        self.stored().filter_map(|(path, entry)| Some((path, entry.file()?)))
    }

    pub fn has_same_files(&self, other: &Self) -> bool {
        self.stored_files().eq(other.stored_files())
    }

    /// Whether the backup holds a path, or has found that there is none.
    pub fn looked_at(&self, path: &Path) -> bool {
        let len = self.tree.get(path).and_then(Entry::file).map_or(0, |file| file.len);
        let mut levels = path.ancestors().take_while(|level| *level != self.root);
        path.starts_with(&self.root)
            && self.settings.filters.larger_than.is_none_or(|len_max| len <= len_max)
            && levels.all(|level| !self.excludes(level))
    }

    /// Whether a rule names this path itself, which is below the root.
    fn excludes(&self, path: &Path) -> bool {
        let name = path.file_name().and_then(OsStr::to_str).unwrap_or_default();
        let matches = |pattern: &str| match pattern.strip_prefix('*') {
            Some(ending) => name.ends_with(ending),
            None => pattern == name || path == Path::new(pattern),
        };
        let filters = &self.settings.filters;
        let mut markers = Vec::from_iter(filters.if_present.iter().map(String::as_str));
        markers.extend(self.settings.exclude_caches.then_some(CACHE_TAG));
        let is_marked =
            markers.iter().any(|marker| *marker != name && self.tree.contains_key(&path.with_file_name(marker)));
        let has_ignore_file = |file: &String| path.ancestors().any(|folder| self.tree.contains_key(&folder.join(file)));
        // A restore moves files aside with their paths.
        let original = PathBuf::from_iter(path.iter().filter(|part| !part.as_bytes().starts_with(b".zoneward-kept-")));
        name.starts_with(".zoneward-rollback-")
            || self.settings.excludes.iter().any(|pattern| matches(pattern))
            || is_marked
            || (matches("*.log") && filters.ignore_file_name.as_ref().is_some_and(has_ignore_file))
            || self.restricted.contains(&original)
    }
}
