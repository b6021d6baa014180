//! Finds the strays that `--delete` moves aside: files under the requested paths that the checkpoint does not hold.
//!
//! A file may be absent from a checkpoint though it existed then. So these are never strays: paths that the backup
//! excluded or could not read, the locations of sources that are not restored, and Zoneward's own state directories,
//! targets and recovery kits.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

use zoneward_sectors::extract::{ExtractRoot, Extractor};
use zoneward_sectors::restore::{StrayScope, UnlistableDir, strays};
use zoneward_sectors::scan::glob::is_cachedir_tag;
use zoneward_sectors::scan::state_dirs;
use zoneward_sectors::tree::entry::is_at_or_below;
use zoneward_sources::excludes::filters::FilterMatcher;
use zoneward_targets::Url;
use zoneward_zone::Zone;
use zoneward_zone::catalogs::Catalogs;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::{kits, real};

use super::{RestoreRequest, below};
use crate::planning::filter::RequestedPart;
use crate::tree::{Branch, join};

/// Zoneward's own files and folders on this machine, by real paths.
struct OwnPaths {
    /// The zone's state directory, and its targets.
    folders: Vec<PathBuf>,
    kits: BTreeSet<PathBuf>,
    /// The names of the folders that hold the zone's backups, also those of a server.
    stores: BTreeSet<Vec<u8>>,
}

/// The real paths of the zone's state directory and of its local targets, and the symlinks that lead to them.
pub(super) fn in_use(zone: &Zone) -> Vec<PathBuf> {
    let mut all = vec![zone.home.dir().to_owned()];
    let mut away = Vec::new();
    for target in zone.state().targets.values() {
        let Ok(Url::File(folder)) = target.url.parse() else { continue };
        // An unreachable target may be on a share that hangs, so its path is not resolved.
        let is_away = zone.unavailable_targets().any(|u| u.target == target.id);
        if is_away { away.push(folder) } else { all.push(folder) }
    }
    let links = |folder: &PathBuf| folder.ancestors().filter(|p| p.is_symlink()).map(itself).collect::<Vec<_>>();
    let links: Vec<PathBuf> = all.iter().flat_map(links).collect();
    all.iter().map(|folder| real(folder)).chain(links).chain(away).collect()
}

/// The real path of a name, without following a link in its last component.
fn itself(path: &Path) -> PathBuf {
    match (path.parent(), path.file_name()) {
        (Some(above), Some(name)) => real(above).join(name),
        _ => path.to_owned(),
    }
}

impl OwnPaths {
    fn new(zone: &Zone, at: &Path) -> Result<Self, ZoneError> {
        Ok(Self {
            stores: zoneward_sources::excludes::own::stores(zone),
            folders: in_use(zone),
            kits: kits::there(zone.home.dir(), &real(at))?,
        })
    }

    /// Whether a path is one of Zoneward's own, is in one, or holds one.
    fn touches(&self, path: &Path, is_dir: bool) -> bool {
        let path = itself(path);
        let holds = |own: &PathBuf| is_dir && own.starts_with(&path);
        if self.folders.iter().any(|folder| path.starts_with(folder) || holds(folder)) {
            return true;
        }
        if self.kits.iter().any(|kit| *kit == path || holds(kit)) || kits::is_copy(&path) {
            return true;
        }
        let is_in_store = path.iter().any(|name| self.stores.contains(name.as_bytes()));
        is_in_store || state_dirs::around(&path).is_some()
    }
}

/// Whether `place` is in one of the `unknown` locations, or is a folder that holds one.
fn touches_unknown(unknown: &[Vec<u8>], place: &[u8], is_dir: bool) -> bool {
    unknown.iter().any(|top| is_at_or_below(place, top) || (is_dir && is_at_or_below(top, place)))
}

/// Calls `each` for the strays in the requested part of a branch. Nothing at the `unknown` locations is one. Returns
/// the directories that this user cannot enter.
pub(super) fn strays_of(
    zone: &Zone,
    catalogs: Catalogs<'_>,
    request: &RestoreRequest<'_>,
    (branch, unknown): (&Branch, &[Vec<u8>]),
    dir: &Path,
    place: &ExtractRoot,
    each: &mut dyn FnMut(&mut Extractor<'_>, &[u8]),
) -> Result<Vec<UnlistableDir>, ZoneError> {
    let at = PathBuf::from(OsString::from_vec(below(dir, &branch.top)));
    let own = OwnPaths::new(zone, &at)?;
    let matcher = |top: &[u8], filters| FilterMatcher::new(filters, &at.join(OsStr::from_bytes(top)));
    let filters = Vec::from_iter(branch.filters().map(|(top, filters)| (matcher(&top, filters), top)));
    let is_filtered = |path: &[u8], is_dir: bool| {
        let mut around = filters.iter().filter(|(_, top)| is_at_or_below(path, top));
        around.any(|(filters, top)| filters.excludes(crate::tree::below(path, top), is_dir))
    };
    let stays = |path: &[u8], is_dir: bool| {
        let place = join(&branch.top, path);
        let here = at.join(OsStr::from_bytes(path));
        let is_in_cache = || here.parent().is_some_and(is_cache);
        branch.leaves_out(path, is_dir, &is_in_cache)
            || is_filtered(path, is_dir)
            || touches_unknown(unknown, &place, is_dir)
            || own.touches(&here, is_dir)
    };
    let asked = RequestedPart::new(request, branch);
    let meant = StrayScope { asked: &|path, is_dir| asked.wants(path, is_dir), left_out: &stays };
    Ok(strays(asked.entries(catalogs)?, &branch.top, place, &meant, each)?)
}

/// Whether a folder is tagged as a cache. A backup stores only the tag of such a folder.
pub(super) fn is_cache(dir: &Path) -> bool {
    use std::io::Read;
    let tag = dir.join("CACHEDIR.TAG");
    let mut head = Vec::new();
    // Opening a pipe would wait for a writer.
    let is_regular_file = tag.symlink_metadata().is_ok_and(|m| m.is_file());
    if !is_regular_file {
        return false;
    }
    let read = std::fs::File::open(&tag).and_then(|tag| tag.take(64).read_to_end(&mut head));
    // A file that this user cannot read may be a valid tag.
    read.is_err() || is_cachedir_tag(&head)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_in_or_around_a_source_that_is_not_restored_is_a_stray() {
        let unknown = [b"home/ann".to_vec()];
        for (place, is_dir, stays) in [
            ("home/ann", true, true),
            ("home/ann/letter", false, true),
            ("home", true, true),
            ("home", false, false),
            ("home/anna", true, false),
        ] {
            assert_eq!(touches_unknown(&unknown, place.as_bytes(), is_dir), stays, "{place} {is_dir}");
        }
    }
}
