//! A restore must not destroy a file that exists only on the disk. So a file that is in the way, and that no checkpoint
//! is known to hold, is put aside.
//!
//! It is renamed, never copied, into the *kept folder* `.zoneward-kept-DATE` at the top of the restore, under its own
//! path. If that is impossible (another file system, no permission), the kept folder is as near to the top as possible.
//! A rename never replaces a file that was kept before. Subfolders get the owner and mode of the originals, so nobody
//! can see more than before.

mod dry_run;
mod interrupted;

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::rc::Rc;
use std::sync::Arc;

use parking_lot::Mutex;
use rustix::fs::{AtFlags, Mode, OFlags, chmod, fstat, mkdirat, openat, statat, unlinkat};
use rustix::io::Errno;

use super::dirs::ExtractDir;
use super::extractor::{Extractor, HOLD};
use super::metadata::{apply_to_held, held};
use super::{ExtractError, ExtractRoot};
use crate::beneath::split;
use crate::fsx::{FileCall, gate};
use crate::kernel::rename_free;
use crate::tree::attrs;
use crate::tree::entry::{Meta, is_at_or_below};

/// The prefix of folders that hold files which restores put aside.
pub const KEPT_PREFIX: &str = ".zoneward-kept-";
/// The most numbered names that are tried when a name is taken.
const NAMES_MAX: u32 = 10_000;
/// The longest file extension that stays behind the number.
const ENDING_MAX: usize = 16;
/// The most entries that a report names. All are counted.
const REPORTED_MAX: usize = 1000;
const WHAT: &str = "move the existing item aside";
const ACL: &[u8] = b"system.posix_acl_access";

/// An entry that was put aside. Both paths are relative to the root.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DisplacedEntry {
    pub from: Vec<u8>,
    pub to: Vec<u8>,
}

/// Everything that was put aside since the last report.
#[derive(Debug, Default)]
pub struct DisplacedReport {
    /// The first entries.
    pub moved: Vec<DisplacedEntry>,
    pub count: u64,
    /// Kept folders of earlier restores that were interrupted before they could report them.
    pub left: Vec<Vec<u8>>,
    /// Hold this until the user has seen the report. If the process dies before, the next restore names the folder.
    pub by: Option<Arc<DisplacedFolders>>,
}

/// The kept folders of one restore. All its roots share this, so that they use the same folder.
#[derive(Debug)]
pub struct DisplacedFolders {
    name: String,
    now: Mutex<DisplacedState>,
}

#[derive(Debug, Default)]
struct DisplacedState {
    folders: Vec<KeptFolder>,
    left: Vec<interrupted::UnreportedFolder>,
    told: DisplacedReport,
}

#[derive(Debug)]
struct KeptFolder {
    /// Device and inode of its parent directory.
    above: (u64, u64),
    name: String,
    fd: OwnedFd,
    /// The locked marker file, which shows that this restore is still running.
    _mark: OwnedFd,
    /// A cache of the subdirectory that was used last.
    last: Option<(Vec<u8>, OwnedFd)>,
}

impl KeptFolder {
    /// The subdirectory that was used last, or the kept folder itself.
    fn last_dir(&self) -> &OwnedFd {
        match &self.last {
            Some((_, fd)) => fd,
            None => &self.fd,
        }
    }
}

impl DisplacedFolders {
    /// `date` ends the folder's name. The folder is created only when it is needed.
    pub fn new(date: &str) -> Self {
        Self { name: format!("{KEPT_PREFIX}{date}"), now: Mutex::default() }
    }

    fn told(&self) -> DisplacedReport {
        std::mem::take(&mut self.now.lock().told)
    }
}

impl Drop for DisplacedFolders {
    /// Removes the markers, unless some entries are still unreported or the thread is panicking.
    fn drop(&mut self) {
        let now = self.now.get_mut();
        if now.told.count == 0 && !std::thread::panicking() {
            for folder in &now.folders {
                interrupted::unmark(&folder.fd);
            }
        }
    }
}

/// Whether a kept folder further down the tree may avoid this error.
fn may_work_further_down(e: Errno) -> bool {
    matches!(e, Errno::XDEV | Errno::ACCESS | Errno::PERM | Errno::ROFS)
}

/// The directories that may hold the kept folder, the best first: from the top of the restore down to `above`.
fn tops<'p>(top: &[u8], above: &'p [u8]) -> Vec<&'p [u8]> {
    if !is_at_or_below(above, top) {
        return vec![above];
    }
    let ends = above.iter().enumerate().filter(|(i, b)| **b == b'/' && *i > top.len()).map(|(i, _)| i);
    let mut all: Vec<&[u8]> = std::iter::once(top.len()).chain(ends).map(|i| &above[..i]).collect();
    if above.len() > top.len() {
        all.push(above);
    }
    all
}

/// `notes.txt`, `notes (2).txt` and so on.
pub(super) fn numbered(name: &[u8], n: u32) -> Vec<u8> {
    if n < 2 {
        return name.to_vec();
    }
    let dot = name.iter().rposition(|b| *b == b'.').filter(|i| *i > 0 && name.len() - i <= ENDING_MAX);
    let dot = dot.unwrap_or(name.len());
    let (stem, ending) = name.split_at(dot);
    let number = format!(" ({n})");
    // A name has at most 255 bytes. The cut may split a character, which is harmless: the number keeps it unique.
    let space = 255usize.saturating_sub(number.len() + ending.len());
    [&stem[..stem.len().min(space)], number.as_bytes(), ending].concat()
}

/// Runs `op`. If it is denied because `dir` is read-only, retries with write permission for the owner, and then
/// restores the mode.
fn with_write_permission<T>(dir: &OwnedFd, op: impl Fn() -> rustix::io::Result<T>) -> rustix::io::Result<T> {
    match op() {
        Err(Errno::ACCESS) => {
            let mode = fstat(dir)?.st_mode;
            let is_dir = mode & 0o170_000 == 0o040_000;
            let owner_may_write = mode & 0o300 == 0o300;
            if !is_dir || owner_may_write {
                return Err(Errno::ACCESS);
            }
            let set = |mode| chmod(held(dir).as_str(), Mode::from_raw_mode(mode & 0o7777));
            // This fails unless the directory is ours.
            set(mode | 0o300).map_err(|_| Errno::ACCESS)?;
            let done = op();
            set(mode)?;
            done
        }
        r => r,
    }
}

/// Moves an entry to another directory. A directory that moves must be writable itself, because its `..` changes.
fn move_entry(from: &ExtractDir, name: &[u8], to: &OwnedFd, new: &[u8]) -> rustix::io::Result<()> {
    let moved = || with_write_permission(&from.fd, || rename_free(&from.fd, name, to, new));
    match moved() {
        Err(Errno::ACCESS) => with_write_permission(&openat(&from.fd, name, HOLD, Mode::empty())?, moved),
        r => r,
    }
}

/// Gives a new directory the owner, mode and ACL of the original. If that fails, it stays private to this user.
fn copy_permissions(new: &OwnedFd, old: BorrowedFd<'_>) {
    let told = attrs::told_xattrs_of_path(old);
    let new_meta = attrs::meta_of(new);
    let old_meta = attrs::meta_of(old);
    let Ok(now) = new_meta else { return };
    let Ok(meta) = old_meta else { return };
    if told.missing.is_some() {
        return;
    }
    let mut xattrs = told.xattrs;
    xattrs.retain(|(name, _)| name == ACL);
    let meta = Meta { mode: meta.mode & 0o1777 | 0o700, ..meta };
    if !apply_to_held(new, &now, &meta, &xattrs).is_empty() {
        // Back to the mode that it was created with. If this fails too, its next use reports the error.
        let _ = chmod(held(new).as_str(), Mode::RWXU);
    }
}

fn hold(dir: &impl AsFd, name: &[u8]) -> rustix::io::Result<OwnedFd> {
    openat(dir, name, HOLD | rustix::fs::OFlags::DIRECTORY, Mode::empty())
}

/// The name of the `n`th folder of a date.
fn dated(name: &str, n: u32) -> String {
    if n < 2 { name.to_owned() } else { format!("{name}-{n}") }
}

/// `path` relative to `top`, which is `path` itself or an ancestor.
fn inside<'p>(path: &'p [u8], top: &[u8]) -> &'p [u8] {
    let rest = path.get(top.len()..).unwrap_or_default();
    rest.strip_prefix(b"/").unwrap_or(rest)
}

fn joined(parts: [&[u8]; 4]) -> Vec<u8> {
    parts.into_iter().filter(|p| !p.is_empty()).collect::<Vec<_>>().join(&b'/')
}

/// Finds or creates this restore's kept folder in `base`, and returns its index.
fn folder_in(now: &mut DisplacedState, base: &ExtractDir, name: &str) -> rustix::io::Result<usize> {
    let above = (base.device, base.inode);
    if let Some(i) = now.folders.iter().position(|f| f.above == above) {
        return Ok(i);
    }
    for n in 1..NAMES_MAX {
        let name = dated(name, n);
        match with_write_permission(&base.fd, || mkdirat(&base.fd, name.as_str(), Mode::RWXU)) {
            // It belongs to an earlier restore, and is left alone.
            Err(Errno::EXIST) => {}
            Err(e) => return Err(e),
            Ok(()) => {
                let fd = hold(&base.fd, name.as_bytes())?;
                let mark = match interrupted::mark(&fd) {
                    Ok(mark) => mark,
                    Err(e) => {
                        // Nothing may be moved into a folder without a marker.
                        let _ = unlinkat(&base.fd, name.as_str(), AtFlags::REMOVEDIR);
                        return Err(e);
                    }
                };
                copy_permissions(&fd, base.fd.as_fd());
                now.folders.push(KeptFolder { above, name, fd, _mark: mark, last: None });
                return Ok(now.folders.len() - 1);
            }
        }
    }
    Err(Errno::EXIST)
}

/// Whether `name` is a directory that is not empty. One that cannot be listed counts as not empty.
fn has_entries(dir: &ExtractDir, name: &[u8]) -> bool {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let fd = match openat(&dir.fd, name, flags, Mode::empty()) {
        Ok(fd) => fd,
        Err(Errno::NOTDIR | Errno::LOOP | Errno::NOENT) => return false,
        Err(_) => return true,
    };
    let Ok(entries) = rustix::fs::Dir::new(fd) else { return true };
    for entry in entries {
        let Ok(entry) = entry else { return true };
        let child = entry.file_name().to_bytes();
        if child != b"." && child != b".." {
            return true;
        }
    }
    false
}

/// Moves `name` from `dir` into `to`, with a number if its name is taken there. Returns the new name.
fn move_to_free_name(dir: &ExtractDir, name: &[u8], to: &OwnedFd) -> rustix::io::Result<Vec<u8>> {
    for n in 1..NAMES_MAX {
        let new = numbered(name, n);
        match move_entry(dir, name, to, &new) {
            Ok(()) => return Ok(new),
            Err(Errno::EXIST | Errno::NOTEMPTY) => {}
            Err(e) => return Err(e),
        }
    }
    Err(Errno::EXIST)
}

impl ExtractRoot {
    /// Keeps replaced entries that are not known to be stored. The kept folder is in `top`, a path in this root, or
    /// below it.
    pub fn with_aside(self, aside: std::sync::Arc<DisplacedFolders>, top: &[u8]) -> Self {
        Self { aside: Some(aside), tops: vec![top.to_vec()], ..self }
    }

    /// Adds more directories that may hold a kept folder. An entry uses the deepest one above it.
    pub fn with_tops(mut self, tops: Vec<Vec<u8>>) -> Self {
        self.tops.extend(tops);
        self
    }

    /// The deepest top at or above the directory `above`. If there is none, the first top.
    fn top_of(&self, above: &[u8]) -> &[u8] {
        let around = self.tops.iter().filter(|top| is_at_or_below(above, top));
        let deepest = around.max_by_key(|top| top.len());
        deepest.or(self.tops.first()).map(Vec::as_slice).unwrap_or_default()
    }

    /// The files that were put aside since the last call.
    pub fn told(&self) -> DisplacedReport {
        let Some(aside) = &self.aside else { return DisplacedReport::default() };
        DisplacedReport { by: Some(aside.clone()), ..aside.told() }
    }
}

impl Extractor<'_> {
    /// Puts the entry at `path` aside, whatever its type, and records that in the root's [`DisplacedFolders`]. Returns
    /// `false` if the path is free.
    ///
    /// A root without an [`DisplacedFolders`] deletes the entry instead, but never a directory with content
    /// ([`ExtractError::InTheWay`]).
    pub fn put_aside(&mut self, path: &[u8]) -> Result<bool, ExtractError> {
        let (dir, name) = match self.dir_of(path) {
            Err(ExtractError::Io { source, .. }) if source.kind() == std::io::ErrorKind::NotFound => return Ok(false),
            r => r?,
        };
        match statat(&dir.fd, &name[..], AtFlags::SYMLINK_NOFOLLOW) {
            Ok(_) => {}
            Err(Errno::NOENT) => return Ok(false),
            Err(e) => return Err(ExtractError::of(WHAT)(e)),
        }
        self.root.refuse_needed(&dir, &name)?;
        if self.root.aside.is_some() {
            self.move_aside(&dir, &name, path)?;
        } else {
            self.clear(&dir, &name, path)?;
        }
        Ok(true)
    }

    /// Moves `name` in `dir` into the kept folder. `path` is the entry's path in the root.
    pub(super) fn move_aside(&mut self, dir: &Rc<ExtractDir>, name: &[u8], path: &[u8]) -> Result<(), ExtractError> {
        let Some(aside) = self.root.aside.clone() else { return Err(ExtractError::InTheWay) };
        gate(FileCall::Rename).map_err(ExtractError::of(WHAT))?;
        let (above, _) = split(path);
        let mut why = Errno::XDEV;
        let mut now = aside.now.lock();
        for top in tops(self.root.top_of(above), above) {
            let base = self.dirs.open(self.root, top)?;
            if base.device != dir.device {
                continue;
            }
            let mut keep = || self.keep_in(&mut now, &aside.name, (&base, top), (dir, name), above);
            let kept = match keep() {
                // Somebody may have deleted the kept folder. The retry creates it again.
                Err(Errno::NOENT) => keep(),
                kept => kept,
            };
            match kept {
                Ok(to) => {
                    now.told.count += 1;
                    if now.told.moved.len() < REPORTED_MAX {
                        now.told.moved.push(DisplacedEntry { from: path.to_vec(), to });
                    }
                    self.dirs.forget(path);
                    return Ok(());
                }
                Err(e) if may_work_further_down(e) => why = e,
                Err(e) => return Err(ExtractError::of(WHAT)(e)),
            }
        }
        Err(ExtractError::of(WHAT)(why))
    }

    /// Moves an entry into the kept folder in `base`, and returns its new path.
    fn keep_in(
        &mut self,
        now: &mut DisplacedState,
        date: &str,
        (base, top): (&ExtractDir, &[u8]),
        (dir, name): (&ExtractDir, &[u8]),
        above: &[u8],
    ) -> rustix::io::Result<Vec<u8>> {
        let i = folder_in(now, base, date)?;
        let Some(folder) = now.folders.get_mut(i) else { return Err(Errno::NOENT) };
        let inside = inside(above, top);
        let moved = match self.make_subdirs(folder, top, inside) {
            Ok(()) => move_to_free_name(dir, name, folder.last_dir()),
            Err(e) => Err(e),
        };
        match moved {
            Ok(new) => Ok(joined([top, folder.name.as_bytes(), inside, &new])),
            Err(e) => {
                // Remove the empty directories, deepest first. The kernel refuses to remove one with content.
                let ends = inside.iter().enumerate().filter(|(_, b)| **b == b'/').map(|(i, _)| i);
                let mut deep: Vec<usize> = ends.chain([inside.len()]).filter(|n| *n > 0).collect();
                deep.reverse();
                for n in deep {
                    let _ = unlinkat(&folder.fd, &inside[..n], AtFlags::REMOVEDIR);
                }
                folder.last = None;
                if interrupted::is_bare(&folder.fd) {
                    interrupted::unmark(&folder.fd);
                    let _ = with_write_permission(&base.fd, || {
                        unlinkat(&base.fd, folder.name.as_str(), AtFlags::REMOVEDIR)
                    });
                    now.folders.swap_remove(i);
                }
                Err(e)
            }
        }
    }

    /// Recreates the directories of `inside` in the kept folder, and keeps the deepest one open as `folder.last`.
    fn make_subdirs(&mut self, folder: &mut KeptFolder, top: &[u8], inside: &[u8]) -> rustix::io::Result<()> {
        if inside.is_empty() {
            folder.last = None;
            return Ok(());
        }
        if let Some((cached, _)) = &folder.last
            && cached == inside
        {
            return Ok(());
        }
        let mut at = None::<OwnedFd>;
        let mut old = top.to_vec();
        for part in inside.split(|b| *b == b'/') {
            let dir = at.as_ref().unwrap_or(&folder.fd);
            let made = match mkdirat(dir, part, Mode::RWXU) {
                Ok(()) => true,
                Err(Errno::EXIST) => false,
                Err(e) => return Err(e),
            };
            let new = hold(dir, part)?;
            if !old.is_empty() {
                old.push(b'/');
            }
            old.extend_from_slice(part);
            if made && let Ok(was) = self.dirs.open(self.root, &old) {
                copy_permissions(&new, was.fd.as_fd());
            }
            at = Some(new);
        }
        folder.last = at.map(|fd| (inside.to_vec(), fd));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kept_folder_lies_at_the_top_or_as_near_to_it_as_can_be() {
        let all = |top: &str, above: &str| -> Vec<String> {
            let found = tops(top.as_bytes(), above.as_bytes()).into_iter();
            found.map(|p| String::from_utf8(p.to_vec()).unwrap()).collect()
        };
        assert_eq!(all("home/ann", "home/ann"), ["home/ann"]);
        assert_eq!(all("home/ann", "home/ann/a/b"), ["home/ann", "home/ann/a", "home/ann/a/b"]);
        assert_eq!(all("", "a/b"), ["", "a", "a/b"]);
        assert_eq!(all("", ""), [""]);
        // The source itself, or something above it, is in the way.
        assert_eq!(all("home/ann", "home"), ["home"]);
        assert_eq!(all("home/ann", "home/anna"), ["home/anna"]);
    }

    #[test]
    fn a_number_goes_before_the_ending_and_the_name_stays_short_enough() {
        let name = |n: &str, i| String::from_utf8(numbered(n.as_bytes(), i)).unwrap();
        assert_eq!(name("a.txt", 1), "a.txt");
        assert_eq!(name("a.txt", 2), "a (2).txt");
        assert_eq!(name("readme", 3), "readme (3)");
        assert_eq!(name(".bashrc", 2), ".bashrc (2)");
        assert_eq!(name(&"x".repeat(255), 12).len(), 255);
        assert_eq!(name(&format!(".{}", "y".repeat(254)), 12).len(), 255);
    }
}
