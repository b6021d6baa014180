//! Tells a restore whether the checkpoint holds anything at the target of a symlink.
//!
//! A restore may find a link where the checkpoint has a folder. If it followed that link into another stored folder,
//! their files would overwrite each other. So the link policy asks [`extract::StoredPathLookup`], which this file implements.
//!
//! A catalog is read only when a link leads into its source. A path is checked under each name that bind mounts give
//! it. A catalog that cannot be read must count as holding everything.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use zoneward_sectors::catalog::CatalogError;
use zoneward_sectors::extract;
use zoneward_sectors::ids::CheckpointId;
use zoneward_sectors::tree::entry::EntryKind;
use zoneward_zone::Zone;
use zoneward_zone::home::real;
use zoneward_zone::mounts::{Mount, inside, mount_of, mounts};
use zoneward_zone::storage::copy_reader::SectorOpener;
use zoneward_zone::util::log::dropped;
use zoneward_zone::util::paths::absolute;

use crate::HeldSource;
use crate::history::History;
use crate::safeguards::restored_links;
use crate::tree::{self, OpenBranch, PlacedSource, branches, from_base, rebased};

/// Sources of a checkpoint, laid out below a directory.
pub(crate) struct SourceLayout {
    pub dir: PathBuf,
    /// The location in the tree that `dir` stands for.
    pub base: Vec<u8>,
    /// The sources are where backups read them, not in a separate destination.
    pub is_live: bool,
    pub placed: Vec<PlacedSource>,
    /// The locations of sources whose stored content is unknown.
    pub unknown: Vec<Vec<u8>>,
}

pub(crate) struct CheckpointClaims {
    trees: Vec<Tree>,
    unknown: Vec<PathBuf>,
    mounts: OnceLock<Arc<[Mount]>>,
    checkpoint: CheckpointId,
    /// Only a restore in place has one.
    history: Option<History>,
}

/// Nested sources, and their location on this machine.
struct Tree {
    top: PathBuf,
    /// The location of `top` in the checkpoint's tree.
    place: Vec<u8>,
    /// `None` if the state lacks one of its layers.
    branch: Option<OpenBranch>,
    sources: Vec<Location>,
}

struct Location {
    at: PathBuf,
    name: Vec<u8>,
    /// When the backup read the source at `at`. 0 in a separate destination.
    read_ms: u64,
    real: OnceLock<PathBuf>,
}

impl Location {
    fn real_path(&self) -> &Path {
        self.real.get_or_init(|| real(&self.at))
    }

    /// The stored name of a path of this machine, if it is in the source.
    fn name_of(&self, path: &Path) -> Option<Vec<u8>> {
        let in_source = below(path, &self.at).or_else(|| below(path, self.real_path()))?;
        Some(absolute(&self.name, in_source))
    }
}

fn join(dir: &Path, path: &[u8]) -> PathBuf {
    // Joining nothing would end it with a slash.
    if path.is_empty() { dir.to_owned() } else { dir.join(OsStr::from_bytes(path)) }
}

fn below<'p>(path: &'p Path, dir: &Path) -> Option<&'p [u8]> {
    path.strip_prefix(dir).ok().map(|rest| rest.as_os_str().as_bytes())
}

/// All paths under which a folder, or something in it, is visible. A file system may have several mount points.
fn shown_at(mounts: &[Mount], path: &Path) -> Vec<PathBuf> {
    let mut all = vec![path.to_owned()];
    let inner_points = mounts.iter().map(|m| &*m.point).filter(|point| point.starts_with(path) && *point != path);
    for part in std::iter::once(path).chain(inner_points) {
        let Some(here) = mount_of(mounts, part) else { continue };
        let in_file_system = inside(&here, part);
        for other in mounts.iter().filter(|m| m.number == here.number && m.id != here.id) {
            let root = inside(other, &other.point);
            let at = match in_file_system.strip_prefix(&root) {
                Ok(rest) => join(&other.point, rest.as_os_str().as_bytes()),
                Err(_) if root.starts_with(&in_file_system) => other.point.clone(),
                Err(_) => continue,
            };
            // Something else may be mounted over it.
            if mount_of(mounts, &at).is_some_and(|seen| seen.id == other.id) {
                all.push(at);
            }
        }
    }
    all
}

/// Whether a link's `ctime` is no later than `ms`. `false` if it cannot be read.
fn is_unchanged_since(link: &Path, ms: u64) -> bool {
    let Ok(meta) = link.symlink_metadata() else { return false };
    let Some(whole_ms) = meta.ctime().checked_mul(1000) else { return false };
    let Ok(changed_ms) = u64::try_from(whole_ms + meta.ctime_nsec() / 1_000_000) else { return false };
    changed_ms <= ms
}

impl CheckpointClaims {
    pub fn new(zone: &Zone, opener: &SectorOpener, checkpoint: CheckpointId, layouts: Vec<SourceLayout>) -> Self {
        let state = zone.state();
        let tasks = state.checkpoints.get(&checkpoint).map(|c| &c.tasks[..]).unwrap_or_default();
        let as_of_ms = |source| tasks.iter().find(|t| t.source == source).map_or(0, |t| t.as_of_ms);
        let is_in_place = layouts.iter().all(|layout| layout.is_live);
        let history = if is_in_place { Some(History::new(zone)) } else { None };
        let seeker = zone.catalogs(opener).seeker();
        let mut trees = Vec::new();
        let mut unknown = Vec::new();
        for SourceLayout { dir, base, is_live, placed, unknown: others } in layouts {
            unknown.extend(others.iter().filter_map(|at| from_base(at, &base)).map(|at| join(&dir, &at)));
            for branch in rebased(branches(state, checkpoint, placed), &base) {
                let locate = |(held, at): (&HeldSource, Vec<u8>)| {
                    let read_ms = if is_live { as_of_ms(held.source) } else { 0 };
                    let at = join(&dir, &from_base(&at, &base)?);
                    Some(Location { at, name: held.name.clone(), read_ms, real: OnceLock::new() })
                };
                let sources = branch.sources().zip(branch.tops()).filter_map(locate).collect();
                trees.push(Tree {
                    top: join(&dir, &branch.top),
                    place: branch.in_tree(b""),
                    branch: branch.open(&seeker, state).ok(),
                    sources,
                });
            }
        }
        Self { trees, unknown, mounts: OnceLock::new(), checkpoint, history }
    }

    fn sources(&self) -> impl Iterator<Item = &Location> {
        self.trees.iter().flat_map(|tree| &tree.sources)
    }
}

impl extract::StoredPathLookup for CheckpointClaims {
    fn leave_free(&self, path: &Path, link: Option<&[u8]>, from: &[PathBuf]) -> bool {
        let mounts = self.mounts.get_or_init(|| mounts().unwrap_or_default());
        for name in shown_at(mounts, path) {
            if self.unknown.iter().any(|top| name.starts_with(top) || top.starts_with(&name)) {
                return false;
            }
            let link = if name == path { link } else { None };
            if !self.trees.iter().all(|tree| tree.leaves_free(&name, link, from)) {
                return false;
            }
        }
        true
    }

    fn led_there(&self, from: &[PathBuf], links: &[&Path]) -> bool {
        let mut at_link = self.sources().filter(|source| from.contains(&source.at));
        at_link.any(|source| links.iter().all(|link| is_unchanged_since(link, source.read_ms)))
    }

    fn is_restored(&self, link: &Path) -> bool {
        if restored_links::dated_ms(link).is_none() {
            return false;
        }
        // In a separate destination, the link may come from any folder of any zone.
        let Some(history) = &self.history else { return true };
        let mut names: Vec<_> = self.sources().filter_map(|source| source.name_of(link)).collect();
        names.dedup();
        names.iter().any(|name| restored_links::is_of_another(history, self.checkpoint, link, name))
    }
}

impl Tree {
    /// Whether the tree has nothing at `path`, and only folders above it. A stored symlink with the target `link` does
    /// not count. `path` is relative to the tree's top.
    fn lacks(&self, path: &[u8], link: Option<&[u8]>) -> Result<bool, CatalogError> {
        let branch = self.branch.as_ref().ok_or(CatalogError::Other)?;
        let ends = path.iter().enumerate().filter(|(_, b)| **b == b'/').map(|(i, _)| i).chain([path.len()]);
        for at in ends.filter_map(|end| path.get(..end)) {
            let Some(found) = branch.row(&tree::join(&self.place, at))? else { return Ok(true) };
            let entry = found.row.entry()?;
            if entry.meta.kind != EntryKind::Dir {
                let is_same_link = entry.meta.kind == EntryKind::Symlink && link == Some(&entry.link[..]);
                return Ok(at == path && is_same_link);
            }
        }
        Ok(false)
    }

    /// Like [`Self::lacks`], but an unreadable catalog counts as holding everything.
    fn surely_lacks(&self, path: &[u8], link: Option<&[u8]>) -> bool {
        match self.lacks(path, link) {
            Ok(lacks) => lacks,
            failed => {
                // If that source is restored too, its own report names the error.
                dropped("check what is stored at a symlink's destination", failed);
                false
            }
        }
    }

    /// [`extract::StoredPathLookup::leave_free`] for this tree, and for one name of the path.
    fn leaves_free(&self, path: &Path, link: Option<&[u8]>, from: &[PathBuf]) -> bool {
        if let Some(in_tree) = below(path, &self.top)
            && (in_tree.is_empty() || !self.surely_lacks(in_tree, link))
        {
            return false;
        }
        for source in &self.sources {
            let is_behind_judged_link = from.iter().any(|judged| source.at.starts_with(judged));
            if is_behind_judged_link {
                continue;
            }
            let real_path = source.real_path();
            if source.at.starts_with(path) || real_path.starts_with(path) {
                return false;
            }
            // Without a link on the way to the source, the lookup above has covered it.
            if real_path == source.at.as_path() {
                continue;
            }
            let Some(in_source) = below(path, real_path) else { continue };
            let by_name = join(&source.at, in_source);
            if let Some(in_tree) = below(&by_name, &self.top)
                && !self.surely_lacks(in_tree, link)
            {
                return false;
            }
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_is_known_by_all_places_where_it_is_mounted() {
        let mount = |id, number: &str, root: &str, point: &str| {
            let (number, root, point, fs_type) = (number.into(), root.into(), point.into(), "ext4".into());
            Mount { id, parent: 0, number, root, point, fs_type, device: "/dev/x".into() }
        };
        let all = [
            mount(1, "8:1", "/", "/"),
            mount(2, "8:2", "/", "/disk"),
            mount(3, "8:2", "/photos", "/home/ann/Pictures"),
            mount(4, "8:1", "/home/ann/docs", "/srv/docs"),
        ];
        for (path, others) in [
            ("/etc", &[][..]),
            ("/disk/photos/2020", &["/home/ann/Pictures/2020"][..]),
            ("/home/ann/Pictures", &["/disk/photos"][..]),
            ("/home/ann/docs/x", &["/srv/docs/x"][..]),
            // Where something in it is mounted too, and what is mounted in it.
            ("/disk", &["/home/ann/Pictures"][..]),
            ("/srv", &["/home/ann/docs"][..]),
        ] {
            let shown = shown_at(&all, Path::new(path));
            assert_eq!(shown[1..], others.iter().map(PathBuf::from).collect::<Vec<_>>(), "{path}");
        }
    }
}
