//! The checkpoint has a folder, but the destination has a symlink there, perhaps because the folder moved to a larger
//! disk. This module decides whether the restore follows that link.
//!
//! A link is followed only if the checkpoint holds nothing else at its target. Otherwise two stored folders would
//! merge, and their files would replace each other. All roots of one restore share one [`LinkPolicy`]. So no two links
//! lead to one folder, and a folder behind a link is never moved. A link that a restore made is not followed.

use std::collections::{BTreeMap, HashMap};
use std::ffi::{OsStr, OsString};
use std::ops::Bound;
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

use parking_lot::RwLock;
use rustix::fs::{lstat, readlink, stat};
use rustix::io::Errno;

use super::indirect_dirs::only_trusted_may_write;
use super::overwrite::FileId;
use super::{ExtractError, ExtractRoot, Extractor};
use crate::path_display::show_path;

/// The most symlinks in one path, as in the kernel.
const LINKS_MAX: usize = 40;

/// Knows which paths of this machine belong to stored entries, whether or not this restore includes them.
pub trait StoredPathLookup: Send + Sync {
    /// Whether no stored entry belongs at or below `path`, and no stored file above it. All paths are canonical.
    ///
    /// `link`: `path` is a symlink with this target, and an identical stored one is no obstacle. `from`: the names of
    /// the link that is judged. Sources whose own paths lead through it are no obstacle either.
    fn leave_free(&self, path: &Path, link: Option<&[u8]>, from: &[PathBuf]) -> bool;

    /// Whether a source at the link with these names was backed up through the same chain of `links`. The target is
    /// then that source, whatever else was backed up from there.
    fn led_there(&self, from: &[PathBuf], links: &[&Path]) -> bool;

    /// Whether a restore created this link. Such a link is stored data, and no sign of where the user wants files to
    /// go.
    fn is_restored(&self, link: &Path) -> bool;
}

/// A symlink's canonical path, and its target.
type Link = (PathBuf, Vec<u8>);

/// The chain of symlinks from a name to a folder.
#[derive(Debug)]
pub(super) struct LinkRoute {
    folder: PathBuf,
    id: FileId,
    /// The link itself, and those that it leads through.
    links: Vec<Link>,
}

/// Resolves `name` in `dir` component by component, and returns the final path and the symlinks on the way. `None` if
/// that fails, or if a target enters a folder and leaves it by `..`, because the restore may replace that folder.
fn walk(dir: &Path, name: &[u8]) -> Option<(PathBuf, Vec<Link>)> {
    let mut at = dir.to_owned();
    let mut links = Vec::new();
    let mut todo = vec![name.to_vec()];
    let mut depth_since_link = 0u32;
    while let Some(part) = todo.pop() {
        match &part[..] {
            b"" | b"." => continue,
            b".." if depth_since_link > 0 => return None,
            b".." => {
                at.pop();
                continue;
            }
            name => at.push(OsStr::from_bytes(name)),
        }
        match readlink(&at, Vec::new()) {
            Ok(_) if links.len() >= LINKS_MAX => return None,
            Ok(to) => {
                let to = to.into_bytes();
                links.push((at.clone(), to.clone()));
                at.pop();
                if to.starts_with(b"/") {
                    at = PathBuf::from("/");
                }
                depth_since_link = 0;
                todo.extend(to.split(|b| *b == b'/').rev().map(<[u8]>::to_vec));
            }
            // It is no link.
            Err(Errno::INVAL) => depth_since_link += 1,
            Err(_) => return None,
        }
    }
    Some((at, links))
}

/// A name with the case of its letters changed; `None` if it has no letters.
fn other_case(name: &OsStr) -> Option<OsString> {
    let text = name.to_str()?;
    let lower = text.to_lowercase();
    let other = if lower == text { text.to_uppercase() } else { lower };
    if other == text { None } else { Some(other.into()) }
}

/// A name as the directory spells it, which may differ on a case-insensitive file system. `None` if that is unknown.
fn written(dir: &Path, name: &OsStr) -> Option<OsString> {
    let id = |name: &OsStr| lstat(dir.join(name)).ok().map(|s| (s.st_dev, s.st_ino));
    let Some(other) = other_case(name) else { return Some(name.to_owned()) };
    let other_id = id(&other);
    let ignores_case = other_id.is_some() && other_id == id(name);
    if !ignores_case {
        return Some(name.to_owned());
    }
    let all = std::fs::read_dir(dir).ok()?.map(|e| e.map(|e| e.file_name()));
    let all: Vec<OsString> = all.collect::<Result<_, _>>().ok()?;
    if all.iter().any(|n| n == name) {
        return Some(name.to_owned());
    }
    all.into_iter().find(|n| id(n) == id(name))
}

fn as_written(path: &Path) -> Option<PathBuf> {
    let mut out = PathBuf::new();
    for part in path.components() {
        match part {
            Component::Normal(name) => out.push(written(&out, name)?),
            part => out.push(part),
        }
    }
    Some(out)
}

/// Whether nobody but root, `user` and `owner` could have put a link there.
fn is_trusted(link: &Path, user: u32, owner: u32) -> bool {
    let Some(parent) = link.parent() else { return false };
    let Ok(dir) = stat(parent) else { return false };
    only_trusted_may_write(&dir, user, owner)
}

impl LinkRoute {
    /// The route from a symlink in `dir` to the folder `id` that was opened through it. `None` if it is unknown.
    pub fn find(dir: &Path, name: &[u8], id: FileId) -> Option<Self> {
        let (end, links) = walk(dir, name)?;
        let links = links.into_iter().map(|(link, to)| Some((as_written(&link)?, to)));
        let route = Self { folder: as_written(&end)?, id, links: links.collect::<Option<_>>()? };
        // The links may have changed since the folder was opened. The route counts only if it still leads there.
        let end = stat(&route.folder).ok()?;
        if (end.st_dev, end.st_ino) != id {
            return None;
        }
        Some(route)
    }

    /// Whether nobody but root, `user` and the folder's owner could have put further links on the way.
    pub fn is_trusted(&self, user: u32, owner: u32) -> bool {
        self.links.iter().skip(1).all(|(link, _)| is_trusted(link, user, owner))
    }
}

#[derive(Debug, Default)]
struct FollowedLinks {
    /// The followed links, each with its folder's device and inode. A folder may be mounted at several paths.
    followed: HashMap<PathBuf, FileId>,
    /// For each of those folders, the followed link.
    folders: BTreeMap<PathBuf, PathBuf>,
    /// For each link on a route, the followed link at the route's start.
    links: BTreeMap<PathBuf, PathBuf>,
}

/// The first of these paths that is `path` or is in it.
fn first_in<'m>(all: &'m BTreeMap<PathBuf, PathBuf>, path: &Path) -> Option<(&'m PathBuf, &'m PathBuf)> {
    // Paths sort by component, so a folder's content comes right after it.
    let from = (Bound::Included(path), Bound::Unbounded);
    all.range::<Path, _>(from).next().filter(|(first, _)| first.starts_with(path))
}

impl FollowedLinks {
    /// The names of a path: its own, and those that it has through links that are followed.
    fn names(&self, path: &Path) -> Vec<PathBuf> {
        let mut all = vec![path.to_owned()];
        let mut i = 0;
        while i < all.len().min(LINKS_MAX) {
            let name = all[i].clone();
            for folder in name.ancestors() {
                let Some(link) = self.folders.get(folder) else { continue };
                let rest = name.strip_prefix(folder).unwrap_or(Path::new(""));
                all.push(link.iter().chain(rest).collect());
            }
            i += 1;
        }
        all
    }
}

/// The links that one restore follows, in all of its roots.
#[derive(Default)]
pub struct LinkPolicy {
    claims: Option<Box<dyn StoredPathLookup>>,
    now: RwLock<FollowedLinks>,
}

impl std::fmt::Debug for LinkPolicy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Ways")
    }
}

impl LinkPolicy {
    pub fn new(claims: impl StoredPathLookup + 'static) -> Self {
        Self { claims: Some(Box::new(claims)), now: RwLock::default() }
    }

    /// Whether the restore may follow this route.
    pub(super) fn allow(&self, route: &LinkRoute) -> bool {
        let now = self.now.read();
        let Some((link, _)) = route.links.first() else { return false };
        if let Some(id) = now.followed.get(link) {
            return *id == route.id;
        }
        let from = now.names(link);
        let links: Vec<&Path> = route.links.iter().map(|(link, _)| &**link).collect();
        if let Some(claims) = &self.claims
            && claims.led_there(&from, &links)
        {
            return true;
        }
        let is_behind_another_link =
            now.followed.values().any(|id| *id == route.id) || first_in(&now.folders, &route.folder).is_some();
        // The restore could replace such a link along with the folder's other content.
        let holds_needed_link =
            first_in(&now.links, &route.folder).is_some() || links.iter().any(|link| link.starts_with(&route.folder));
        if is_behind_another_link || holds_needed_link {
            return false;
        }
        if let Some(claims) = &self.claims
            && claims.is_restored(link)
        {
            return false;
        }
        let is_free = |path: &Path, link: Option<&[u8]>| {
            let names = now.names(path);
            match &self.claims {
                Some(claims) => names.iter().all(|name| claims.leave_free(name, link, &from)),
                // The meaning of a name inside another link's folder is unknown.
                None => names.len() == 1,
            }
        };
        is_free(&route.folder, None) && route.links.iter().skip(1).all(|(link, to)| is_free(link, Some(to)))
    }

    /// Notes that a link is followed from now on.
    pub(super) fn follow(&self, route: LinkRoute) {
        let mut now = self.now.write();
        let Some((first, _)) = route.links.first().cloned() else { return };
        now.followed.insert(first.clone(), route.id);
        now.folders.entry(route.folder).or_insert_with(|| first.clone());
        for (link, _) in route.links {
            now.links.entry(link).or_insert_with(|| first.clone());
        }
    }

    /// Whether moving the entry at `path` would break a followed link.
    fn lead_to(&self, path: &Path) -> bool {
        let now = self.now.read();
        first_in(&now.folders, path).is_some() || first_in(&now.links, path).is_some()
    }

    /// Refuses to move or replace a folder that a followed link leads to, or through.
    pub(super) fn refuse_moving(&self, path: &Path) -> Result<(), ExtractError> {
        let now = self.now.read();
        let led_to = |link: &Path| ExtractError::LedTo(show_path(link.as_os_str().as_bytes()));
        if let Some((_, followed)) = first_in(&now.folders, path) {
            return Err(led_to(followed));
        }
        // A link on a route may itself be recreated: the checkpoint has it with the same target, or not at all.
        if let Some((link, followed)) = first_in(&now.links, path)
            && link.as_path() != path
        {
            return Err(led_to(followed));
        }
        Ok(())
    }

    pub(super) fn are_none(&self) -> bool {
        self.now.read().folders.is_empty()
    }
}

impl ExtractRoot {
    /// Shares the record of followed links with the other roots of a restore.
    pub fn with_link_policy(self, link_policy: std::sync::Arc<LinkPolicy>) -> Self {
        Self { link_policy, ..self }
    }
}

impl Extractor<'_> {
    /// Whether a followed link leads to the entry at `path`, or through it. Such an entry must not be moved.
    pub fn is_led_to(&mut self, path: &[u8]) -> bool {
        let Ok((dir, name)) = self.dir_of(path) else { return false };
        let Some(above) = dir.path() else { return false };
        self.root.link_policy.lead_to(&above.join(OsStr::from_bytes(&name)))
    }
}
