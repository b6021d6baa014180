//! File events tell which paths of a source may have changed. A scan of only these is much quicker than a scan of all.
//!
//! A [`ScanScope`] collects the paths, and becomes the whole source if there are too many. A [`PathSelection`] is its
//! sorted form, by which both the scan and the catalog's reader skip all other paths. Both must use the same selection:
//! an entry that only the catalog's reader returns would look deleted.

use std::collections::BTreeMap;

use crate::beneath::split;
use crate::scan::database_files::{self, JOURNAL, SHARED, WAL};
use crate::tree::entry::{is_at_or_below, path_cmp};

/// Bytes that the paths of a scope may take: about 50,000 paths. A scan of all is hardly slower than a larger scope.
const SCOPE_LEN_MAX: usize = 6 << 20;
/// Bytes that a path takes besides its text, roughly.
const OVERHEAD: usize = 64;

/// The paths of a source that may have changed, with the folders above them. Too many become the whole source.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScanScope {
    /// For each path, whether its whole subtree is included.
    paths: BTreeMap<Vec<u8>, bool>,
    len: usize,
}

/// A path, and the folders above it up to the root.
fn upwards(path: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::successors(Some(path), |path| if path.is_empty() { None } else { Some(split(path).0) })
}

pub fn database_of(path: &[u8]) -> Option<&[u8]> {
    let (owner, end) = database_files::owner(split(path).1)?;
    if matches!(owner, b"" | b"." | b"..") {
        return None;
    }
    Some(&path[..path.len() - end.len()])
}

impl ScanScope {
    pub fn all() -> Self {
        Self { paths: [(Vec::new(), true)].into(), len: 0 }
    }

    pub fn is_all(&self) -> bool {
        self.holds_below(b"")
    }

    pub fn is_empty(&self) -> bool {
        self.paths.is_empty()
    }

    /// Adds a path without its subtree. For a log of SQLite, its database is added too.
    pub fn add(&mut self, path: &[u8]) {
        self.insert(path, false);
        if let Some(database) = database_of(path) {
            self.add(database);
        }
    }

    pub fn add_below(&mut self, path: &[u8]) {
        self.insert(path, true);
    }

    pub fn merge(&mut self, other: Self) {
        for (path, is_deep) in other.paths {
            self.insert(&path, is_deep);
        }
    }

    pub fn holds(&self, path: &[u8]) -> bool {
        self.paths.contains_key(path) || self.holds_below(path)
    }

    pub fn subtrees(&self) -> impl Iterator<Item = &[u8]> {
        self.paths.iter().filter(|(_, is_deep)| **is_deep).map(|(path, _)| &path[..])
    }

    pub fn holds_below(&self, path: &[u8]) -> bool {
        upwards(path).any(|above| self.paths.get(above) == Some(&true))
    }

    fn insert(&mut self, path: &[u8], is_deep: bool) {
        if self.holds_below(path) {
            return;
        }
        for above in upwards(path) {
            if self.paths.contains_key(above) {
                break;
            }
            self.len += above.len() + OVERHEAD;
            self.paths.insert(above.to_vec(), false);
        }
        if is_deep {
            self.paths.insert(path.to_vec(), true);
        }
        if self.len > SCOPE_LEN_MAX || self.is_all() {
            *self = Self::all();
        }
    }

    /// The paths to scan. A database is judged together with the files beside it, so their names are among them.
    pub fn selection(&self) -> PathSelection {
        let named = self.paths.keys().filter(|path| !path.is_empty());
        let beside = named.flat_map(|path| [WAL, JOURNAL, SHARED].map(|end| ([path, end].concat(), false)));
        let mut paths: Vec<_> = self.paths.clone().into_iter().chain(beside).chain([(Vec::new(), false)]).collect();
        // Of two equal paths, the one with its subtree comes first, and stays.
        paths.sort_unstable_by(|a, b| path_cmp(&a.0, &b.0).then(b.1.cmp(&a.1)));
        paths.dedup_by(|next, kept| covers(kept, &next.0));
        PathSelection(paths)
    }
}

fn covers((top, is_deep): &(Vec<u8>, bool), path: &[u8]) -> bool {
    if *is_deep { is_at_or_below(path, top) } else { top == path }
}

/// Paths in path order, each with a flag that includes its subtree. No member covers another.
#[derive(Debug)]
pub struct PathSelection(Vec<(Vec<u8>, bool)>);

impl PathSelection {
    /// Exactly these paths, which are in path order.
    pub fn of(paths: Vec<Vec<u8>>) -> Self {
        Self(paths.into_iter().map(|path| (path, false)).collect())
    }

    /// The members that cover this path or later ones.
    fn from(&self, path: &[u8]) -> &[(Vec<u8>, bool)] {
        &self.0[self.0.partition_point(|member| is_before(member, path))..]
    }

    pub fn holds(&self, path: &[u8]) -> bool {
        let Some(member) = self.from(path).first() else { return false };
        covers(member, path)
    }

    pub fn holds_below(&self, path: &[u8]) -> bool {
        let Some((top, is_deep)) = self.from(path).first() else { return false };
        *is_deep && is_at_or_below(path, top)
    }

    /// Like [`Self::holds`], for paths that come in path order. `at` begins as 0.
    pub(crate) fn holds_next(&self, at: &mut usize, path: &[u8]) -> bool {
        if let Some(member) = self.0.get(*at)
            && is_before(member, path)
        {
            *at = self.0.len() - self.from(path).len();
        }
        let Some(member) = self.0.get(*at) else { return false };
        covers(member, path)
    }

    /// Whether a selected path may be between these two, both included.
    pub fn meets(&self, first: &[u8], last: &[u8]) -> bool {
        let Some((next, _)) = self.from(first).first() else { return false };
        path_cmp(next, last).is_le()
    }

    /// The selected names in a folder, sorted; `None` if all are.
    pub(super) fn names_in(&self, dir: &[u8]) -> Option<Vec<&[u8]>> {
        if self.holds_below(dir) {
            return None;
        }
        let inside = self.from(dir).iter().take_while(|(path, _)| is_at_or_below(path, dir));
        let names = inside.map(|(path, _)| split(path)).filter(|(above, name)| *above == dir && !name.is_empty());
        Some(names.map(|(_, name)| name).collect())
    }
}

fn is_before(member: &(Vec<u8>, bool), path: &[u8]) -> bool {
    path_cmp(&member.0, path).is_lt() && !covers(member, path)
}
