//! Creates an entry whose name is taken. This is where a restore can destroy a user's file.
//!
//! If old files are kept, the new entry is created under a temporary name, and renamed when it is complete. So a failed
//! or interrupted restore leaves the old one. The rename replaces the old entry only if a checkpoint holds it, or if an
//! interrupted restore left it half written. Any other entry is put aside first.
//!
//! If old files are not kept, the old one is deleted first. But one from which the new file copies content stays until
//! the rename, if the disk has space for both. A directory with content is never deleted.

use std::borrow::Cow;
use std::os::fd::OwnedFd;
use std::rc::Rc;

use rustix::fs::{AtFlags, fstat, fstatvfs, renameat, statat, unlinkat};
use rustix::io::Errno;

use super::dirs::ExtractDir;
use super::extractor::Extractor;
use super::metadata::UNDER_WAY;
use super::{ExtractError, ExtractRoot, Overwrite};
use crate::fsx::{FileCall, gate};
use crate::kernel::{rename_free, status};
use crate::scan::diff::unchanged;
use crate::tree::attrs;
use crate::tree::entry::{EntryKind, Meta, Stamp};

/// The limit of retries for clearing a name. Another process may keep recreating the entry.
const CLEAR_MAX: usize = 2;
/// The prefix of incomplete files. An interrupted restore may leave one, which the next restore replaces.
pub const NEW_PREFIX: &str = ".zoneward-new-";

/// A new entry under a temporary name, in the directory of its final name.
#[derive(Clone, Debug)]
pub(super) struct TempEntry {
    temp_name: Vec<u8>,
    final_name: Vec<u8>,
    /// The identity of the new file. Another restore may put its own file under the same name.
    id: FileId,
}

/// Device and inode.
pub(super) type FileId = (u64, u64);

pub(super) fn id_at(dir: &ExtractDir, name: &[u8]) -> rustix::io::Result<FileId> {
    statat(&dir.fd, name, AtFlags::SYMLINK_NOFOLLOW).map(|s| (s.st_dev, s.st_ino))
}

impl TempEntry {
    /// Checks that the temporary name still refers to this entry.
    pub fn is_there(&self, dir: &ExtractDir) -> Result<(), ExtractError> {
        if id_at(dir, &self.temp_name) == Ok(self.id) { Ok(()) } else { Err(ExtractError::Raced) }
    }

    /// Takes the identity from the open file, because the name may refer to another file by now.
    pub fn hold(&mut self, fd: &OwnedFd) {
        if let Ok(s) = fstat(fd) {
            self.id = (s.st_dev, s.st_ino);
        }
    }

    pub fn remove(&self, dir: &ExtractDir) -> rustix::io::Result<()> {
        if self.is_there(dir).is_ok() { unlinkat(&dir.fd, &self.temp_name[..], AtFlags::empty()) } else { Ok(()) }
    }
}

/// The directory of a new entry, and its temporary name if it has one.
#[derive(Debug)]
pub(super) struct EntryPlacement {
    pub dir: Rc<ExtractDir>,
    pub beside: Option<TempEntry>,
}

impl EntryPlacement {
    /// The entry's current name in the directory.
    pub fn name<'a>(&'a self, root: &ExtractRoot, path: &'a [u8]) -> Cow<'a, [u8]> {
        match &self.beside {
            Some(beside) => Cow::Borrowed(&beside.temp_name[..]),
            None => root.name_of(path),
        }
    }
}

/// Whether the existing entry `now` is the very file that a checkpoint recorded as `stored`, and has not changed since.
fn is_unchanged_since_stored(now: &Meta, stored: &Meta) -> bool {
    if now.kind == EntryKind::Dir {
        return false;
    }
    // Inode 0 marks a file that was stored so soon after a change that its times could hide a second one. A different
    // inode may be another file with the same times.
    if stored.ino == 0 || stored.ino != now.ino {
        return false;
    }
    // On the disk, a hard link looks like the file that it links to.
    let kind = if stored.kind == EntryKind::HardLink { EntryKind::HardLink } else { now.kind };
    unchanged(now, stored, kind)
}

/// The temporary name for a final name. It is deterministic, so a rerun replaces a leftover instead of adding another.
fn temp_name_for(name: &[u8]) -> Vec<u8> {
    format!("{NEW_PREFIX}{:.16}", blake3::hash(name).to_hex()).into_bytes()
}

impl ExtractRoot {
    /// Records that a checkpoint holds the entry at `path`, as long as it has this metadata.
    pub fn note_stored(&self, path: Vec<u8>, meta: Meta) {
        self.stored.write().insert(path, meta);
    }

    /// Forgets which paths are stored, and which are lent.
    pub fn forget_stored(&self) {
        self.stored.write().clear();
        self.lent.write().clear();
    }

    /// Whether the file at `path` stays only to be read, and goes when the new one is complete.
    pub(crate) fn is_lent(&self, path: &[u8]) -> bool {
        self.lent.read().contains(path)
    }

    /// Notes that the hard links of a replaced file are stored too, although losing a link changes their metadata.
    fn note_further_names(&self, now: &Meta) {
        if now.nlink > 1 {
            self.shared.write().insert(now.ino, (now.size, now.mtime));
        }
    }

    /// Whether an interrupted restore left this file half written.
    pub fn is_half(&self, now: &Meta) -> bool {
        now.kind == EntryKind::File && now.mode == UNDER_WAY && now.uid == self.uid && now.nlink == 1
    }

    /// Whether the overwrite rule lets an entry with this `mtime` replace the existing one.
    pub fn allows(&self, mtime: Option<Stamp>, now: &Meta) -> bool {
        self.overwrite.allows(mtime, now) || self.is_half(now)
    }

    /// Whether the entry at `path` can be replaced without loss: a checkpoint holds it, or it is half written.
    pub fn is_stored(&self, path: &[u8], now: &Meta) -> bool {
        let stored = self.stored.read();
        if self.is_half(now) || self.is_link_of_replaced(now) {
            return true;
        }
        let Some(noted) = stored.get(path) else { return false };
        is_unchanged_since_stored(now, noted)
    }

    /// Whether this is another name of a stored file that the restore has replaced, and still has its size and mtime.
    fn is_link_of_replaced(&self, now: &Meta) -> bool {
        let shared = self.shared.read();
        now.kind != EntryKind::Dir && shared.get(&now.ino) == Some(&(now.size, now.mtime))
    }

    pub(super) fn keeps(&self) -> bool {
        self.aside.is_some() && self.overwrite != Overwrite::Always
    }
}

/// The metadata of an existing entry; `Some(None)` for a socket.
pub(super) fn existing_meta(dir: &ExtractDir, name: &[u8]) -> Result<Option<Option<Meta>>, ExtractError> {
    let what = "inspect the existing item";
    gate(FileCall::Stat).map_err(ExtractError::of(what))?;
    match status(&dir.fd, name, AtFlags::SYMLINK_NOFOLLOW) {
        Ok(s) => Ok(Some(attrs::meta_from(&s))),
        Err(Errno::NOENT) => Ok(None),
        Err(e) => Err(ExtractError::of(what)(e)),
    }
}

impl Extractor<'_> {
    /// Lets the file at `path` stay until the new one is complete. One that is not kept anyway stays only if its disk
    /// has space for `len` more bytes, and a quarter to spare.
    pub(crate) fn keep_until_replaced(&mut self, path: &[u8], len: u64) -> bool {
        if self.root.keeps() {
            return true;
        }
        let Ok((dir, name)) = self.dir_of(path) else { return false };
        // An interrupted run may have left a temporary file, which takes space.
        let _ = unlinkat(&dir.fd, &temp_name_for(&name)[..], AtFlags::empty());
        let needed = len.saturating_add(len / 4);
        let has_space = fstatvfs(&dir.fd).is_ok_and(|disk| disk.f_bavail.saturating_mul(disk.f_frsize) >= needed);
        if has_space {
            self.root.lent.write().insert(path.to_vec());
        }
        has_space
    }

    /// Creates an entry with `op` at a path that is taken. `mtime` is its stored time, for rules that compare times.
    pub(super) fn make_over<T>(
        &mut self,
        dir: Rc<ExtractDir>,
        path: &[u8],
        what: &'static str,
        mtime: Option<Stamp>,
        op: &impl Fn(&ExtractDir, &[u8]) -> rustix::io::Result<T>,
    ) -> Result<(EntryPlacement, T), ExtractError> {
        let name = self.root.name_of(path);
        let name = &name[..];
        self.may_replace(&dir, name, mtime)?;
        self.root.refuse_needed(&dir, name)?;
        let mut made = Err(Errno::EXIST);
        if self.root.keeps() || self.root.is_lent(path) {
            let temp_name = temp_name_for(name);
            for _ in 0..=CLEAR_MAX {
                made = op(&dir, &temp_name);
                if !matches!(made, Err(Errno::EXIST)) {
                    break;
                }
                // An interrupted run left it. If it belongs to a running restore, that one notices the loss.
                unlinkat(&dir.fd, &temp_name[..], AtFlags::empty()).map_err(ExtractError::of(what))?;
            }
            let made = made.map_err(ExtractError::of(what))?;
            let id = id_at(&dir, &temp_name).map_err(|_| ExtractError::Raced)?;
            return Ok((
                EntryPlacement { dir, beside: Some(TempEntry { temp_name, final_name: name.to_vec(), id }) },
                made,
            ));
        }
        for _ in 0..CLEAR_MAX {
            self.clear(&dir, name, path)?;
            made = op(&dir, name);
            if !matches!(made, Err(Errno::EXIST)) {
                break;
            }
        }
        made.map(|made| (EntryPlacement { dir, beside: None }, made)).map_err(ExtractError::of(what))
    }

    /// Checks that the overwrite rule allows replacing the existing entry.
    pub(super) fn may_replace(&self, dir: &ExtractDir, name: &[u8], mtime: Option<Stamp>) -> Result<(), ExtractError> {
        if !matches!(self.root.overwrite, Overwrite::Never | Overwrite::IfNewer) {
            return Ok(());
        }
        let may = match existing_meta(dir, name)? {
            Some(Some(now)) => self.root.allows(mtime, &now),
            // A socket.
            Some(None) => self.root.overwrite != Overwrite::Never,
            None => true,
        };
        if may { Ok(()) } else { Err(ExtractError::Exists) }
    }

    /// Renames a complete entry from its temporary name to its final one. On failure it is removed.
    pub(super) fn land(
        &mut self,
        dir: &Rc<ExtractDir>,
        beside: Option<&TempEntry>,
        path: &[u8],
    ) -> Result<(), ExtractError> {
        let Some(names) = beside else { return Ok(()) };
        names.is_there(dir)?;
        let done = self.take_place(dir, names, path);
        if done.is_err() {
            // It looks complete, but no later run would use it under its temporary name.
            let _ = names.remove(dir);
        }
        done
    }

    fn take_place(&mut self, dir: &Rc<ExtractDir>, names: &TempEntry, path: &[u8]) -> Result<(), ExtractError> {
        let what = "move it into place";
        let temp_name = &names.temp_name[..];
        let final_name = &names.final_name[..];
        for _ in 0..=CLEAR_MAX {
            match existing_meta(dir, final_name)? {
                Some(Some(now)) if now.kind == EntryKind::File && self.root.is_lent(path) => {
                    gate(FileCall::Rename).map_err(ExtractError::of(what))?;
                    return renameat(&dir.fd, temp_name, &dir.fd, final_name).map_err(ExtractError::of(what));
                }
                Some(Some(now)) if self.root.is_stored(path, &now) => {
                    gate(FileCall::Rename).map_err(ExtractError::of(what))?;
                    self.root.note_further_names(&now);
                    renameat(&dir.fd, temp_name, &dir.fd, final_name).map_err(ExtractError::of(what))?;
                    // If both names are hard links of one file, the rename does nothing.
                    let _ = names.remove(dir);
                    return Ok(());
                }
                Some(_) => self.move_aside(dir, final_name, path)?,
                None => {}
            }
            match rename_free(&dir.fd, temp_name, &dir.fd, final_name) {
                Err(Errno::EXIST | Errno::NOTEMPTY) => {}
                r => return r.map_err(ExtractError::of(what)),
            }
        }
        Err(ExtractError::InTheWay)
    }

    /// Removes or puts aside a non-directory at a path where a directory belongs.
    pub(super) fn make_way(&mut self, dir: &Rc<ExtractDir>, path: &[u8]) -> Result<(), ExtractError> {
        let name = self.root.name_of(path);
        let name = &name[..];
        self.root.refuse_needed(dir, name)?;
        if !self.root.keeps() {
            return self.clear(dir, name, path);
        }
        match existing_meta(dir, name)? {
            Some(Some(now)) if self.root.is_stored(path, &now) => self.clear(dir, name, path),
            Some(_) => self.move_aside(dir, name, path),
            None => Ok(()),
        }
    }

    /// Deletes the entry that is in the way. A directory with content is put aside instead, or stays if the root has no
    /// `DisplacedFolders`.
    pub(super) fn clear(&mut self, dir: &Rc<ExtractDir>, name: &[u8], path: &[u8]) -> Result<(), ExtractError> {
        let what = "remove the previous item";
        gate(FileCall::Remove).map_err(ExtractError::of(what))?;
        match unlinkat(&dir.fd, name, AtFlags::empty()) {
            Ok(()) | Err(Errno::NOENT) => Ok(()),
            Err(Errno::ISDIR) => match unlinkat(&dir.fd, name, AtFlags::REMOVEDIR) {
                Ok(()) | Err(Errno::NOENT) => {
                    self.dirs.forget(path);
                    Ok(())
                }
                Err(Errno::NOTEMPTY | Errno::EXIST) if self.root.aside.is_some() => self.move_aside(dir, name, path),
                Err(Errno::NOTEMPTY | Errno::EXIST | Errno::BUSY) => Err(ExtractError::InTheWay),
                Err(e) => Err(ExtractError::of(what)(e)),
            },
            Err(e) => Err(ExtractError::of(what)(e)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::is_unchanged_since_stored;
    use crate::extract::Overwrite;
    use crate::extract::tests::meta;
    use crate::tree::entry::{EntryKind, Meta, Stamp};

    #[test]
    fn only_the_very_file_that_was_stored_counts_as_stored() {
        let file = Meta { ino: 7, ..meta(EntryKind::File, 0o644) };
        let later = Stamp { secs: 1_700_000_000, nanos: 0 };
        let cases = [
            ("unchanged", file, file, true),
            ("stored as a hard link", file, Meta { kind: EntryKind::HardLink, ..file }, true),
            ("another inode", Meta { ino: 8, ..file }, file, false),
            ("stored without an inode", Meta { ino: 0, ..file }, Meta { ino: 0, ..file }, false),
            ("another ctime", Meta { ctime: later, ..file }, file, false),
            ("another size", Meta { size: file.size + 1, ..file }, file, false),
            ("another kind", Meta { kind: EntryKind::Symlink, ..file }, file, false),
            ("a directory", Meta { kind: EntryKind::Dir, ..file }, Meta { kind: EntryKind::Dir, ..file }, false),
        ];
        for (case, now, stored, expected) in cases {
            assert_eq!(is_unchanged_since_stored(&now, &stored), expected, "{case}");
        }
    }

    #[test]
    fn only_if_newer_compares_times() {
        let at = |secs| Stamp { secs, nanos: 0 };
        let now = Meta { mtime: at(5), ..meta(EntryKind::File, 0o644) };
        for (mtime, is_newer) in [(Some(at(4)), false), (Some(at(5)), false), (Some(at(6)), true), (None, true)] {
            assert_eq!(Overwrite::IfNewer.allows(mtime, &now), is_newer, "{mtime:?}");
            assert!(!Overwrite::Never.allows(mtime, &now));
            for rule in [Overwrite::IfChanged, Overwrite::IfDifferent, Overwrite::Always] {
                assert!(rule.allows(mtime, &now), "{rule:?}");
            }
        }
    }
}
