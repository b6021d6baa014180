//! A rollback spares the paths that backups skip, because nothing could restore them: excluded ones, caches, recovery
//! kits, state directories, and unreadable ones. They are never moved. So the folders above them stay too, and the swap
//! continues inside those.
//!
//! This file finds such paths by walking the changed parts of a tree. The intent log records them before the first rename, and again before
//! an undo. A release refuses to delete any that are among the replaced files nevertheless.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{Access, access};
use rustix::io::Errno;
use rustix::process::geteuid;
use zoneward_backup::copies::keyless::closed;
use zoneward_base::message::Text;
use zoneward_model::records::{Task, TaskState};
use zoneward_sectors::ids::CheckpointId;
use zoneward_sectors::scan::state_dirs;
use zoneward_sectors::tree::entry::is_at_or_below;
use zoneward_sources::excludes::filters::FilterMatcher;
use zoneward_zone::Zone;
use zoneward_zone::home::kits;
use zoneward_zone::util::paths::is_within;

use super::RollbackError;
use super::intent_log::{DirAttributes, HeldDir, PathBytes, Swap, SwapStep};
use super::logs::keep_with_databases;
use super::swap::{NEW, OLD, failed};
use crate::strays::is_cache;
use crate::tree::scanned_paths::ScanRecord;
use crate::tree::{ancestors, below, join};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reason {
    Excluded,
    /// Its size, a marker or an ignore file excludes it. Those can change without the user's consent.
    Filtered,
    /// It cannot be read now, or the checkpoint could not read it.
    Unreadable,
    /// The checkpoint lacks it, and skipped paths whose names are unknown.
    Unknown,
    /// The name of a log that a spared database may get. No log of another state must come there.
    FutureLog,
}

/// Walks a tree in the form of a swap's directory. All paths are relative to its root.
struct PreservedPathFinder<'a> {
    swap: &'a Swap,
    root: PathBuf,
    /// The source and those inside it, each with its path.
    scans: Vec<(Vec<u8>, ScanRecord)>,
    /// The filters of each of `scans`, applied to this tree and to `other`.
    filters: Vec<(FilterMatcher, Option<FilterMatcher>)>,
    /// Whether paths that the checkpoint could not read count. Among restored files they do not.
    counts_unread: bool,
    /// The tree that takes this one's place, if it exists.
    other: Option<PathBuf>,
    found: Vec<(Vec<u8>, Reason)>,
}

fn at(root: &Path, path: &[u8]) -> PathBuf {
    root.join(OsStr::from_bytes(path))
}

/// The metadata of a path that is reached through no symbolic link.
fn metadata_in(root: &Path, path: &[u8]) -> Option<std::fs::Metadata> {
    let is_folder = |folder: &[u8]| at(root, folder).symlink_metadata().is_ok_and(|meta| meta.is_dir());
    if ancestors(path).all(is_folder) { at(root, path).symlink_metadata().ok() } else { None }
}

fn is_denied(path: &Path, rights: Access) -> bool {
    access(path, rights) == Err(Errno::ACCESS)
}

impl<'a> PreservedPathFinder<'a> {
    fn new(zone: &Zone, checkpoint: CheckpointId, swap: &'a Swap, root: PathBuf) -> Self {
        let state = zone.state();
        let task_of = |source| state.checkpoints.get(&checkpoint).and_then(|record| record.task(source));
        let mut scans = Vec::new();
        for source in state.sources_ever() {
            let is_inner = source.is_on(zone.node()) && is_within(&source.path, &swap.path.0);
            // A write-only source is staged only with the owner's key.
            let is_staged = |task: &Task| {
                !task.layers.is_empty() && (swap.step != SwapStep::Waiting || closed(zone, &task.layers).is_empty())
            };
            let task = match task_of(source.id) {
                Some(task) if source.id == swap.source || (is_inner && is_staged(task)) => task.clone(),
                // The checkpoint may be deleted by the time of a release. The source's patterns still count.
                None if source.id == swap.source => Task::new(source.id, TaskState::Done, Vec::new(), 0),
                _ => continue,
            };
            let path = join(swap.top(), below(&source.path, &swap.path.0));
            scans.push((path, ScanRecord::new(state, source, &task, &source.path, b"")));
        }
        Self { swap, root, scans, filters: Vec::new(), counts_unread: true, other: None, found: Vec::new() }
    }

    fn run(mut self) -> Result<Vec<(Vec<u8>, Reason)>, RollbackError> {
        let root = self.root.clone();
        for (top, scan) in &self.scans {
            let matcher = |tree: &PathBuf| FilterMatcher::new(&scan.filters, &at(tree, top));
            self.filters.push((matcher(&root), self.other.as_ref().map(matcher)));
        }
        let mut todo = vec![Vec::new()];
        while let Some(dir) = todo.pop() {
            match self.list(&dir, &mut todo) {
                Ok(()) => {}
                Err(e) if dir.is_empty() => return Err(failed("list", &root)(e)),
                Err(e) if e.kind() == io::ErrorKind::NotFound => {}
                Err(_) => self.found.push((dir, Reason::Unreadable)),
            }
        }
        self.found.sort_by(|(a, _), (b, _)| a.cmp(b));
        Ok(self.found)
    }

    /// Records the spared entries of one folder, and adds its other subfolders to `todo`.
    fn list(&mut self, dir: &[u8], todo: &mut Vec<Vec<u8>>) -> io::Result<()> {
        let folder = at(&self.root, dir);
        let device = folder.symlink_metadata()?.dev();
        let is_in_cache = self.scans.iter().any(|(_, scan)| scan.caches) && is_cache(&folder);
        let mut reasons = BTreeMap::new();
        let mut subfolders = Vec::new();
        for entry in std::fs::read_dir(&folder)? {
            let entry = entry?;
            let name = entry.file_name().into_vec();
            let path = join(dir, &name);
            if (dir.is_empty() && !self.swap.moves(&name)) || !self.swap.changes.touches(&path) {
                continue;
            }
            let kind = entry.file_type()?;
            let is_cached = is_in_cache && name != b"CACHEDIR.TAG";
            let is_subvolume = kind.is_dir() && entry.metadata().is_ok_and(|meta| meta.dev() != device);
            match self.reason(&path, kind, is_cached, is_subvolume) {
                Some(reason) => {
                    reasons.insert(PathBytes(name), reason);
                }
                None if kind.is_dir() => subfolders.push(path),
                None => {}
            }
        }
        let mut names = BTreeSet::from_iter(reasons.keys().cloned());
        keep_with_databases(&folder, &mut names);
        for name in names {
            let path = join(dir, &name.0);
            let reason = match reasons.get(&name) {
                Some(reason) => *reason,
                None if at(&self.root, &path).symlink_metadata().is_ok() => Reason::Excluded,
                None => Reason::FutureLog,
            };
            self.found.push((path, reason));
        }
        todo.extend(subfolders);
        Ok(())
    }

    /// Why an entry is spared. It is not if one of the sources around it backs it up.
    fn reason(&self, path: &[u8], kind: std::fs::FileType, is_cached: bool, is_subvolume: bool) -> Option<Reason> {
        // A source that is swapped as one name is never spared itself, and neither are its logs.
        if self.swap.only.is_some() && !path.contains(&b'/') {
            return None;
        }
        let rights = if kind.is_dir() { Access::READ_OK | Access::EXEC_OK } else { Access::READ_OK };
        let mut reason = None;
        for ((top, scan), (filters, other_filters)) in self.scans.iter().zip(&self.filters) {
            if !is_at_or_below(path, top) {
                continue;
            }
            let inside = below(path, top);
            let matches = !inside.is_empty() && scan.left_out.as_ref().is_some_and(|rule| rule(inside, kind.is_dir()));
            let is_skipped = (scan.caches && is_cached) || (scan.one_file_system && is_subvolume && !inside.is_empty());
            // A marker or an ignore file that was deleted since the checkpoint still explains why that lacks a path.
            let was_ignored = other_filters.as_ref().is_some_and(|other| other.is_ignored(inside, kind.is_dir()));
            // No file has this name, so it tells whether the content of a folder was unread.
            let probe = if kind.is_dir() { join(inside, b"\0") } else { inside.to_vec() };
            let lacks = |other: &PathBuf| metadata_in(other, path).is_none();
            let may_have_shrunk = || kind.is_file() && scan.may_have_been_too_large(&at(&self.root, path));
            if matches || is_skipped {
                reason = reason.or(Some(Reason::Excluded));
            } else if was_ignored || filters.excludes(inside, kind.is_dir()) {
                reason = reason.or(Some(Reason::Filtered));
            } else if self.counts_unread && scan.is_named_unread(&probe) {
                reason = Some(Reason::Unreadable);
            } else if self.counts_unread
                && (scan.has_unnamed_gaps() || may_have_shrunk())
                && self.other.as_ref().is_some_and(lacks)
            {
                reason = Some(Reason::Unknown);
            } else {
                reason = None;
                break;
            }
        }
        let place = at(&self.root, path);
        let is_home = || state_dirs::is_home(|name| at(&place, name).symlink_metadata().is_ok());
        if (kind.is_file() && kits::is_copy(&place)) || (kind.is_dir() && is_home()) {
            return Some(Reason::Excluded);
        }
        let has_content = kind.is_dir() || kind.is_file();
        if reason.is_none() && has_content && is_denied(&place, rights) {
            return Some(Reason::Unreadable);
        }
        reason
    }
}

/// The paths that a rollback would spare besides [`Swap::stay`], and whether it also spares all that the checkpoint
/// lacks.
pub(super) fn preview(
    zone: &Zone,
    checkpoint: CheckpointId,
    swap: &Swap,
) -> Result<(Vec<Vec<u8>>, bool), RollbackError> {
    let finder = PreservedPathFinder::new(zone, checkpoint, swap, swap.dir.path());
    let has_gaps = finder.scans.iter().any(|(_, scan)| scan.has_unnamed_gaps());
    let found = finder.run()?.into_iter().filter(|(_, reason)| *reason != Reason::FutureLog);
    Ok((found.map(|(path, _)| path).collect(), has_gaps))
}

/// Records the paths that stay while the staged files are moved in. Returns warnings.
pub(super) fn before_swap(zone: &Zone, checkpoint: CheckpointId, swap: &mut Swap) -> Result<Vec<Text>, RollbackError> {
    let place = swap.dir.path();
    let staged = swap.kept().join(NEW);
    let found = PreservedPathFinder {
        other: Some(staged.clone()),
        ..PreservedPathFinder::new(zone, checkpoint, swap, place.clone())
    }
    .run()?;
    let mut warnings = Vec::new();
    for (path, reason) in found {
        if reason == Reason::FutureLog && metadata_in(&staged, &path).is_none() {
            continue;
        }
        let Some(path) = spare(swap, path, &staged, &mut warnings) else { continue };
        let is_empty_folder = || std::fs::read_dir(at(&staged, &path)).is_ok_and(|mut names| names.next().is_none());
        if metadata_in(&staged, &path).is_none() || is_empty_folder() {
            continue;
        }
        let path = at(&place, &path);
        if reason == Reason::Filtered {
            warnings.push(t!(
                "{} was not rolled back, because its size, a marker file or an ignore file now excludes it. To replace \
                 it, use restore --in-place",
                path.display()
            ));
        } else if reason == Reason::Unreadable {
            warnings.push(t!("{} was not rolled back, because it cannot be read or its backup failed", path.display()));
        }
    }
    record_folders(swap, &place, &staged)?;
    Ok(warnings)
}

/// Adds the paths that were created since the swap, so that an undo leaves them in place too. Returns warnings.
pub(super) fn before_undo(zone: &Zone, checkpoint: CheckpointId, swap: &mut Swap) -> Result<Vec<Text>, RollbackError> {
    let place = swap.dir.path();
    let replaced = swap.kept().join(OLD);
    let found =
        PreservedPathFinder { counts_unread: false, ..PreservedPathFinder::new(zone, checkpoint, swap, place.clone()) }
            .run()?;
    let mut warnings = Vec::new();
    for (path, reason) in found {
        // A replaced file of the same name has to come back.
        if reason != Reason::FutureLog && metadata_in(&replaced, &path).is_none() {
            spare(swap, path, &replaced, &mut warnings);
        }
    }
    record_folders(swap, &replaced, &place)?;
    Ok(warnings)
}

/// The paths among the replaced files that no backup can have.
pub(super) fn among_replaced(
    zone: &Zone,
    checkpoint: CheckpointId,
    swap: &Swap,
) -> Result<Vec<PathBuf>, RollbackError> {
    let is_undone = swap.step == SwapStep::Undone;
    let root = swap.kept().join(if is_undone { NEW } else { OLD });
    // An interrupted release may have deleted it.
    if !root.is_dir() {
        return Ok(Vec::new());
    }
    let mut found = PreservedPathFinder {
        counts_unread: !is_undone,
        ..PreservedPathFinder::new(zone, checkpoint, swap, root.clone())
    }
    .run()?;
    found.retain(|(_, reason)| *reason != Reason::FutureLog);
    // These are staged versions of paths that stayed.
    found.retain(|(path, _)| !is_undone || !swap.spared.contains(&PathBytes(path.clone())));
    Ok(found.into_iter().map(|(path, _)| at(&root, &path)).collect())
}

/// Adds a path to the spared ones, or else the folder above it that this user cannot change, and returns it. `None` if
/// a folder above it has to be moved aside as a whole.
fn spare(swap: &mut Swap, mut path: Vec<u8>, other: &Path, warnings: &mut Vec<Text>) -> Option<Vec<u8>> {
    let place = swap.dir.path();
    let device = place.metadata().ok()?.dev();
    let mut folders = Vec::from_iter(ancestors(&path).filter(|folder| !folder.is_empty()).map(<[u8]>::to_vec));
    folders.reverse();
    for folder in folders {
        if swap.spared.contains(&PathBytes(folder.clone())) {
            return None;
        }
        let present = at(&place, &folder).symlink_metadata().ok()?;
        let is_replaced_by_file = metadata_in(other, &folder).is_some_and(|meta| !meta.is_dir());
        // Nothing can be renamed out of a subvolume.
        if is_replaced_by_file || present.dev() != device {
            let path = at(&place, &path);
            warnings.push(t!("{} is not in any checkpoint and was moved aside with its folder", path.display()));
            return None;
        }
        if present.uid() != geteuid().as_raw() && is_denied(&at(&place, &folder), Access::WRITE_OK) {
            warnings
                .push(t!("{} was not rolled back, because it belongs to another user", at(&place, &folder).display()));
            path = folder;
            break;
        }
    }
    swap.spared.insert(PathBytes(path.clone()));
    Some(path)
}

/// Records the changed folders and those above the spared paths, with their attributes in the trees `before` and
/// `after` the rollback. A folder that one tree lacks keeps those of the other.
fn record_folders(swap: &mut Swap, before: &Path, after: &Path) -> Result<(), RollbackError> {
    let attributes = |root: &Path, folder: &[u8]| match metadata_in(root, folder) {
        Some(meta) if meta.is_dir() => {
            DirAttributes::read(&at(root, folder)).map(Some).map_err(failed("look at", &at(root, folder)))
        }
        _ => Ok(None),
    };
    let is_spared = |folder: &[u8]| std::iter::once(folder).chain(ancestors(folder)).any(|it| swap.spared.contains(it));
    let changed = swap.changes.changed_folders().filter(|folder| !is_spared(folder));
    let above_spared = swap.spared.iter().flat_map(|path| ancestors(&path.0)).filter(|folder| !folder.is_empty());
    for folder in changed.chain(above_spared) {
        let key = PathBytes(folder.to_vec());
        if swap.held.contains_key(&key) {
            continue;
        }
        let after = attributes(after, folder)?;
        let Some(before) = attributes(before, folder)?.or(after.clone()) else { continue };
        swap.held.insert(key, HeldDir { after: after.filter(|after| *after != before), before });
    }
    Ok(())
}
