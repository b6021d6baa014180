//! Finds the paths at which a source differs from a checkpoint. A rollback restores and swaps only those, and so needs
//! time and free space only for them.
//!
//! A file is unchanged if it has the stored attributes, and the disk has the stored content. Its size, times and inode
//! do not show that. Whatever cannot be compared counts as changed. The comparison only reads, and follows no link.

use std::collections::BTreeSet;
use std::ffi::CString;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::atomic::Ordering;

use rustix::fs::{AtFlags, FileType, Mode, OFlags, open, openat};
use rustix::process::geteuid;
use serde::{Deserialize, Serialize};
use zoneward_sectors::beneath::{open_beneath, split};
use zoneward_sectors::kernel::{FileStatus, status, status_of};
use zoneward_sectors::restore::RestoreProgress;
use zoneward_sectors::scan::database;
use zoneward_sectors::tree::attrs::{meta_from, read_xattrs};
use zoneward_sectors::tree::entry::{Entry, EntryKind, Meta, is_below};
use zoneward_zone::errors::ZoneError;

use super::RollbackError;
use super::intent_log::{PathBytes, Swap};
use super::swap::{LIST, failed, names};
use crate::pipeline::ChunkRequest;
use crate::safeguards::content_check::ContentCheck;
use crate::safeguards::stored_on_disk::{has_stamp, is_untouched, is_unwritten};
use crate::tree::{ancestors, below, join};

/// With more changed paths the whole source is swapped, so that the intent log stays small.
const PATHS_MAX: usize = if cfg!(test) { 3 } else { 200_000 };

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Direction {
    Rollback,
    Undo,
}

/// Which files a comparison reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ComparisonDepth {
    AllContent,
    /// Only those that a program may have written since the backup. That is enough to show a plan.
    Preview,
}

/// The paths that a swap moves, relative to its directory. Each stands for all below it, and the empty path for the
/// whole source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Changes {
    /// These differed from the checkpoint before the rollback.
    before: BTreeSet<PathBytes>,
    /// The rollback left these in place, and they have changed since. An undo needs their version in the checkpoint.
    since: BTreeSet<PathBytes>,
    /// The folders above all those, and the folders that differ only in their attributes.
    folders: BTreeSet<PathBytes>,
    /// Whether this process has compared the source. It may have changed since another one did.
    #[serde(skip)]
    pub(super) is_current: bool,
}

/// The path that stands for this one in a set. A database and its logs have the same, and so always move together.
fn key(path: &[u8]) -> &[u8] {
    match database::owner(path) {
        Some((database, _)) if !database.is_empty() => database,
        _ => path,
    }
}

fn covers(set: &BTreeSet<PathBytes>, path: &[u8]) -> bool {
    std::iter::once(path).chain(ancestors(path)).any(|path| set.contains(key(path)))
}

impl Changes {
    /// The whole source. An intent log of release 0.5 or older lists no changes, and means this.
    pub(super) fn all() -> Self {
        Self { before: BTreeSet::from([PathBytes(Vec::new())]), is_current: true, ..Self::default() }
    }

    /// Whether a path is swapped with all below it.
    pub(super) fn replaces(&self, path: &[u8]) -> bool {
        self.replaced_before(path) || covers(&self.since, path)
    }

    /// Whether the rollback itself swaps a path, so that `old` has it as it was.
    pub(super) fn replaced_before(&self, path: &[u8]) -> bool {
        covers(&self.before, path)
    }

    /// Whether the swap changes anything at or below a path.
    pub(super) fn touches(&self, path: &[u8]) -> bool {
        self.folders.contains(path) || self.replaces(path)
    }

    /// Whether the checkpoint's entry at a path has to be restored before the swap.
    pub(super) fn needs_stored(&self, direction: Direction, path: &[u8]) -> bool {
        let is_in_old = direction == Direction::Undo && self.replaced_before(path);
        !is_in_old && self.touches(path)
    }

    /// The folders that stay in place, and get other entries or attributes.
    pub(super) fn changed_folders(&self) -> impl Iterator<Item = &[u8]> {
        self.folders.iter().map(|folder| &folder.0[..]).filter(|folder| !self.replaces(folder))
    }

    /// Makes an undo move only the paths that the rollback has moved.
    pub(super) fn keep_later_changes(&mut self) {
        self.since.clear();
    }

    fn add(&mut self, direction: Direction, path: &[u8]) {
        if self.replaces(path) {
            return;
        }
        self.add_folder(split(path).0);
        let set = if direction == Direction::Undo { &mut self.since } else { &mut self.before };
        set.insert(PathBytes(key(path).to_vec()));
        if set.len() > PATHS_MAX {
            *set = BTreeSet::from([PathBytes(Vec::new())]);
        }
    }

    fn add_folder(&mut self, mut path: &[u8]) {
        while !path.is_empty() && self.folders.insert(PathBytes(path.to_vec())) {
            path = split(path).0;
        }
    }
}

/// Returns a swap's changes, with those added that its directory has now. `stored` has the checkpoint's entries as a
/// restore would write them.
pub(super) fn compare(
    swap: &Swap,
    (direction, depth): (Direction, ComparisonDepth),
    stored: impl Iterator<Item = ChunkRequest>,
    fingerprint_key: &[u8; 32],
    progress: &RestoreProgress,
) -> Result<Changes, RollbackError> {
    let dir = swap.dir.path();
    let fd = open(&dir, LIST, Mode::empty()).map_err(failed("open", &dir))?;
    let mut root = OpenFolder::list(Vec::new(), fd).map_err(failed("list", &dir))?;
    root.unmatched.retain(|name| swap.moves(name));
    let mut comparison = Comparison {
        changes: Changes { is_current: depth == ComparisonDepth::AllContent, ..swap.changes.clone() },
        direction,
        depth,
        user: geteuid().as_raw(),
        device: status_of(&root.fd).map_err(failed("look at", &dir))?.dev,
        open: vec![root],
        implied: Vec::new(),
    };
    let not_stopped = || if progress.stop.load(Ordering::Relaxed) { Err(ZoneError::Interrupted) } else { Ok(()) };
    let (visited, differing) = ContentCheck::run(fingerprint_key, progress, |check| {
        for wanted in stored {
            not_stopped()?;
            let mut entry = wanted.map_err(ZoneError::from)?.entry;
            if let Some(name) = &swap.only {
                entry.path = join(&name.0, &entry.path);
                if entry.meta.kind == EntryKind::HardLink {
                    entry.link = join(&name.0, &entry.link);
                }
            }
            comparison.visit(&entry, check);
        }
        // A stop leaves the rest of a file unread.
        not_stopped()
    });
    visited?;
    for path in &differing {
        comparison.changes.add(direction, path);
    }
    Ok(comparison.finish())
}

/// A folder that both the disk and the checkpoint have.
struct OpenFolder {
    path: Vec<u8>,
    fd: OwnedFd,
    /// Its names for which the checkpoint has had no entry so far.
    unmatched: BTreeSet<Vec<u8>>,
}

impl OpenFolder {
    fn list(path: Vec<u8>, fd: OwnedFd) -> io::Result<Self> {
        let unmatched = names(fd.as_fd())?.into_iter().map(CString::into_bytes).collect();
        Ok(Self { path, fd, unmatched })
    }

    fn status(&self, name: &[u8]) -> Option<FileStatus> {
        status(&self.fd, name, AtFlags::SYMLINK_NOFOLLOW).ok()
    }
}

struct Comparison {
    changes: Changes,
    direction: Direction,
    depth: ComparisonDepth,
    user: u32,
    device: u64,
    /// The folders above the last entry, the outermost first.
    open: Vec<OpenFolder>,
    /// If the swap touches the first path of a pair, it has to replace the second.
    implied: Vec<(Vec<u8>, Vec<u8>)>,
}

impl Comparison {
    /// Compares the next entry of the checkpoint. They must come in path order.
    fn visit(&mut self, entry: &Entry, check: &ContentCheck<'_>) {
        if entry.path.is_empty() {
            return;
        }
        if entry.meta.kind == EntryKind::HardLink {
            self.implied.push((entry.path.clone(), entry.link.clone()));
            self.implied.push((entry.link.clone(), entry.path.clone()));
        }
        while let Some(folder) = self.open.pop_if(|folder| !is_below(&entry.path, &folder.path)) {
            self.leave(&folder);
        }
        let Some(mut folder) = self.open.pop() else { return };
        let inside = below(&entry.path, &folder.path);
        let name = inside.split(|byte| *byte == b'/').next().unwrap_or(inside);
        let is_listed = folder.unmatched.remove(name);
        // An entry that is deeper is in a replaced folder, or in one that has no entry of its own.
        let found = if is_listed && name == inside { folder.status(name) } else { None };
        let mut entered = None;
        let is_kept = match found {
            Some(_) if self.changes.replaces(&entry.path) => false,
            Some(found) if entry.meta.kind == EntryKind::Dir => {
                entered = self.enter(&folder, entry, &found);
                entered.is_some()
            }
            Some(found) => self.may_stay(&folder, entry, &found, check),
            None => false,
        };
        if !is_kept {
            self.replace(&folder, name);
        }
        self.open.push(folder);
        self.open.extend(entered);
    }

    /// Opens a folder to compare its entries. `None` if it is no folder now, or cannot be listed.
    fn enter(&mut self, parent: &OpenFolder, entry: &Entry, found: &FileStatus) -> Option<OpenFolder> {
        let fd = openat(&parent.fd, split(&entry.path).1, LIST, Mode::empty()).ok()?;
        let folder = OpenFolder::list(entry.path.clone(), fd).ok()?;
        let now = meta_from(found)?;
        let has_xattrs = is_untouched(&now, entry) || read_xattrs(&folder.fd).is_ok_and(|all| all == entry.xattrs);
        if !has_attributes(&now, &entry.meta) || !has_xattrs {
            self.changes.add_folder(&entry.path);
        }
        if self.moves_only_with_parent(found) && !parent.path.is_empty() {
            self.implied.push((entry.path.clone(), parent.path.clone()));
        } else if self.moves_only_with_parent(found) || found.dev != self.device {
            // Nothing can be renamed out of such a folder, or out of a subvolume.
            self.implied.push((entry.path.clone(), entry.path.clone()));
        }
        Some(folder)
    }

    /// Whether all but a file's content is as stored. The content is left to `check`.
    fn may_stay(&self, folder: &OpenFolder, entry: &Entry, found: &FileStatus, check: &ContentCheck<'_>) -> bool {
        let Some(now) = meta_from(found) else { return false };
        if entry.meta.kind == EntryKind::HardLink {
            let Some(root) = self.open.iter().chain([folder]).next() else { return false };
            let Ok(first) = open_beneath(root.fd.as_fd(), &entry.link, OFlags::PATH, Mode::empty()) else {
                return false;
            };
            return status_of(first).is_ok_and(|first| first.dev == found.dev && first.ino == found.ino);
        }
        // A torn file is always restored, so that it is reported and gets its intact version.
        if entry.unsteady || !has_attributes(&now, &entry.meta) || now.nlink > entry.meta.nlink.max(1) {
            return false;
        }
        if now.kind != EntryKind::File {
            return is_untouched(&now, entry);
        }
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY;
        let Ok(file) = open_beneath(folder.fd.as_fd(), split(&entry.path).1, flags, Mode::empty()) else {
            return false;
        };
        let file = File::from(file);
        if !is_untouched(&now, entry) && !read_xattrs(&file).is_ok_and(|all| all == entry.xattrs) {
            return false;
        }
        if self.depth == ComparisonDepth::AllContent || !is_unwritten(&file, &now, entry) {
            let to_replace = if self.takes_along(folder, found) { &folder.path } else { &entry.path };
            check.add(to_replace, file, &entry.extents, 0);
        }
        true
    }

    /// Whether this user cannot rename an entry: it is immutable, or the folder of another user.
    fn moves_only_with_parent(&self, found: &FileStatus) -> bool {
        let is_foreign = self.user != 0 && found.uid != self.user;
        found.is_locked() || (is_foreign && found.file_type() == FileType::Directory)
    }

    /// Whether an entry can only be replaced together with its folder.
    fn takes_along(&self, folder: &OpenFolder, found: &FileStatus) -> bool {
        !folder.path.is_empty() && self.moves_only_with_parent(found)
    }

    fn replace(&mut self, folder: &OpenFolder, name: &[u8]) {
        let path = join(&folder.path, name);
        if self.changes.replaces(&path) {
            return;
        }
        let takes_folder = folder.status(name).is_some_and(|found| self.takes_along(folder, &found));
        self.changes.add(self.direction, if takes_folder { &folder.path } else { &path });
    }

    fn leave(&mut self, folder: &OpenFolder) {
        for name in &folder.unmatched {
            self.replace(folder, name);
        }
    }

    fn finish(mut self) -> Changes {
        while let Some(folder) = self.open.pop() {
            self.leave(&folder);
        }
        loop {
            let due = Vec::from_iter(self.implied.extract_if(.., |(cause, _)| self.changes.touches(cause)));
            if due.is_empty() {
                return self.changes;
            }
            for (_, path) in due {
                self.changes.add(self.direction, &path);
            }
        }
    }
}

fn has_attributes(now: &Meta, stored: &Meta) -> bool {
    let has_owner = now.uid == stored.uid && now.gid == stored.gid;
    now.kind == stored.kind && now.mode == stored.mode && has_owner && has_stamp(now, stored)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_database_and_its_logs_are_replaced_together() {
        for changed in ["a/db", "a/db-wal"] {
            let mut changes = Changes::default();
            changes.add(Direction::Rollback, changed.as_bytes());
            for (path, is_replaced) in [("a/db", true), ("a/db-wal", true), ("a/db-journal", true), ("a/dbs", false)] {
                assert_eq!(changes.replaces(path.as_bytes()), is_replaced, "{changed}: {path}");
            }
            assert!(changes.touches(b"a") && !changes.replaces(b"a"));
        }
    }

    #[test]
    fn too_many_changes_replace_the_whole_source_but_an_undo_keeps_the_replaced_files() {
        let mut changes = Changes::default();
        changes.add(Direction::Rollback, b"a/replaced");
        for n in 0..=PATHS_MAX {
            assert!(!changes.replaces(b"b"));
            changes.add(Direction::Undo, n.to_string().as_bytes());
        }
        assert!(changes.needs_stored(Direction::Undo, b"b") && changes.needs_stored(Direction::Undo, b"a"));
        assert!(!changes.needs_stored(Direction::Undo, b"a/replaced/file"));
    }
}
