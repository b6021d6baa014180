//! To make a directory match a checkpoint, the caller must know its *strays*: the entries that exist on the disk but
//! not in the checkpoint.
//!
//! The catalog is walked in path order. When a directory ends, its stored names are compared with its listing. The
//! caller may move what is found, so excluded paths, kept folders, temporary files, and entries that were renamed after
//! a name collision must never count as strays.

use std::collections::HashSet;

use super::join;
use crate::beneath::split;
use crate::catalog::CatalogError;
use crate::extract::{ExtractError, ExtractRoot, Extractor, KEPT_PREFIX, NEW_PREFIX};
use crate::tree::entry::{Entry, EntryKind, is_below};

/// A directory on the current path, with the names that the catalog has shown in it so far.
struct ListedDir {
    path: Vec<u8>,
    asked: bool,
    names: HashSet<Vec<u8>>,
}

/// Which paths of a source are meant.
pub struct StrayScope<'a> {
    /// Whether a path in the source was requested. The flag says whether it is a directory.
    pub asked: &'a dyn Fn(&[u8], bool) -> bool,
    /// Whether a path in the source is excluded: no checkpoint would hold it, or it must not be moved.
    pub left_out: &'a dyn Fn(&[u8], bool) -> bool,
}

impl std::fmt::Debug for StrayScope<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("StrayScope")
    }
}

/// A directory that cannot be listed, by its path in the root, and the error.
pub type UnlistableDir = (Vec<u8>, ExtractError);

/// Calls `each` with the path in the root of each stray in the requested directories. `entries` must be all entries of
/// the source. Sockets, other file systems and kept folders are skipped. Returns the directories that cannot be listed.
pub fn strays<I>(
    entries: I,
    top: &[u8],
    root: &ExtractRoot,
    meant: &StrayScope<'_>,
    each: &mut dyn FnMut(&mut Extractor<'_>, &[u8]),
) -> Result<Vec<UnlistableDir>, CatalogError>
where
    I: Iterator<Item = Result<Entry, CatalogError>>,
{
    let mut shut = Vec::new();
    let mut extractor = root.worker();
    let mut open: Vec<ListedDir> = Vec::new();
    for entry in entries {
        let entry = entry?;
        while let Some(dir) = open.pop_if(|d| !is_below(&entry.path, &d.path)) {
            if let Err(unlisted) = find_in_dir(&mut extractor, root, top, &dir, meant, each) {
                shut.push(unlisted);
            }
        }
        if let Some(dir) = open.last_mut() {
            // With nested sources, the folders between `dir` and this entry may have no entries. So the first component
            // below `dir` counts as stored.
            let rest = entry.path.get(dir.path.len()..).unwrap_or_default();
            if let Some(name) = rest.split(|b| *b == b'/').find(|name| !name.is_empty()) {
                dir.names.insert(name.to_vec());
            }
        }
        if entry.meta.kind == EntryKind::Dir {
            let asked = (meant.asked)(&entry.path, true);
            open.push(ListedDir { path: entry.path, asked, names: HashSet::new() });
        }
    }
    while let Some(dir) = open.pop() {
        if let Err(unlisted) = find_in_dir(&mut extractor, root, top, &dir, meant, each) {
            shut.push(unlisted);
        }
    }
    Ok(shut)
}

fn find_in_dir(
    extractor: &mut Extractor<'_>,
    root: &ExtractRoot,
    top: &[u8],
    dir: &ListedDir,
    meant: &StrayScope<'_>,
    each: &mut dyn FnMut(&mut Extractor<'_>, &[u8]),
) -> Result<(), UnlistableDir> {
    if !dir.asked {
        return Ok(());
    }
    let at = join(top, &dir.path);
    let others = root.other_names();
    let renamed: HashSet<&[u8]> = others.iter().filter(|(p, _)| split(p).0 == at).map(|(_, n)| &n[..]).collect();
    let found = match extractor.list(&at) {
        // No directory is here, which the restore has reported.
        Err(ExtractError::NotADirectory) => return Ok(()),
        Err(e) => return Err((at, e)),
        Ok(found) => found,
    };
    for (name, is_dir) in found {
        let path = join(&dir.path, &name);
        // Kept folders of restores, and half-written files of an interrupted one.
        let ours = [KEPT_PREFIX, NEW_PREFIX].iter().any(|begin| name.starts_with(begin.as_bytes()));
        let known = dir.names.contains(&name) || renamed.contains(&name[..]) || ours;
        if !known && (meant.asked)(&path, is_dir) && !(meant.left_out)(&path, is_dir) {
            each(extractor, &join(&at, &name));
        }
    }
    Ok(())
}
