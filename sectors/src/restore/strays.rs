//! Finds files that lie in the restored directories but not in the checkpoint.

use std::collections::HashSet;

use super::join;
use crate::beneath::split;
use crate::catalog::CatalogError;
use crate::entry::{Entry, Kind, is_below};
use crate::extract::{ExtractError, ExtractRoot, Extractor, KEPT_PREFIX, NEW_PREFIX};

/// A directory that is being gone through.
struct Open {
    path: Vec<u8>,
    asked: bool,
    names: HashSet<Vec<u8>>,
}

/// Which paths of a source are meant.
pub struct Meant<'a> {
    /// By path in the source: what was asked for.
    pub asked: &'a dyn Fn(&[u8], bool) -> bool,
    /// By path in the source: what no checkpoint would hold, or nobody may move.
    pub left_out: &'a dyn Fn(&[u8], bool) -> bool,
}

impl std::fmt::Debug for Meant<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Meant")
    }
}

/// A directory that cannot be gone through, by its path in the root, and why.
pub type Shut = (Vec<u8>, ExtractError);

/// Finds what lies in directories that were asked for and that `entries`, all of a source, do not name. `each` gets its path
/// in the root. Sockets, other disks and what restores put aside are no part of this. Answers the directories of which it
/// cannot be told.
pub fn strays<I>(
    entries: I,
    top: &[u8],
    root: &ExtractRoot,
    meant: &Meant<'_>,
    each: &mut dyn FnMut(&mut Extractor<'_>, &[u8]),
) -> Result<Vec<Shut>, CatalogError>
where
    I: Iterator<Item = Result<Entry, CatalogError>>,
{
    let mut shut = Vec::new();
    let mut extractor = root.worker();
    let mut open: Vec<Open> = Vec::new();
    for entry in entries {
        let entry = entry?;
        while let Some(dir) = open.pop_if(|d| !is_below(&entry.path, &d.path)) {
            shut.extend(look(&mut extractor, root, top, &dir, meant, each));
        }
        if let Some(dir) = open.last_mut() {
            // Of folders between the two no entry may tell: where a source lies in another, they came to be later.
            let rest = entry.path.get(dir.path.len()..).unwrap_or_default();
            let name = rest.split(|b| *b == b'/').find(|name| !name.is_empty());
            dir.names.extend(name.map(<[u8]>::to_vec));
        }
        if entry.meta.kind == Kind::Dir {
            let asked = (meant.asked)(&entry.path, true);
            open.push(Open { path: entry.path, asked, names: HashSet::new() });
        }
    }
    while let Some(dir) = open.pop() {
        shut.extend(look(&mut extractor, root, top, &dir, meant, each));
    }
    Ok(shut)
}

fn look(
    extractor: &mut Extractor<'_>,
    root: &ExtractRoot,
    top: &[u8],
    dir: &Open,
    meant: &Meant<'_>,
    each: &mut dyn FnMut(&mut Extractor<'_>, &[u8]),
) -> Option<Shut> {
    if !dir.asked {
        return None;
    }
    let at = join(top, &dir.path);
    let others = root.other_names();
    let called: HashSet<&[u8]> = others.iter().filter(|(p, _)| split(p).0 == at).map(|(_, n)| &n[..]).collect();
    let found = match extractor.list(&at) {
        // No directory is here, which the restore has reported.
        Err(ExtractError::NotADirectory) => return None,
        Err(e) => return Some((at, e)),
        Ok(found) => found,
    };
    for (name, is_dir) in found {
        let path = join(&dir.path, &name);
        // Kept folders of restores, and half-written files of an interrupted one.
        let ours = [KEPT_PREFIX, NEW_PREFIX].iter().any(|begin| name.starts_with(begin.as_bytes()));
        let known = dir.names.contains(&name) || called.contains(&name[..]) || ours;
        if !known && (meant.asked)(&path, is_dir) && !(meant.left_out)(&path, is_dir) {
            each(extractor, &join(&at, &name));
        }
    }
    None
}
