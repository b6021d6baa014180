//! Opens the way to what root restores for another user.
//!
//! A restore makes the folders above its files for its own user alone, because it does not know who could pass the
//! original ones. After `sudo` that would shut a person out of their own files. So these folders go to the owner of the
//! folder around them, or to whoever typed `sudo`, if they lead to nothing but that person's files.

use std::ffi::{CStr, OsStr};
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, fstat, open, openat, statat};
use zoneward_sectors::fsx::heir::Heir;

const FOLDER: OFlags = OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC);
/// Levels of root's folders that are looked through.
const DEPTH_MAX: u32 = 64;

/// Folders that a restore is about to make, and that stand for no stored one.
pub(super) struct WayIn {
    /// The deepest folder that was there, and the names below it.
    around: PathBuf,
    made: PathBuf,
}

impl WayIn {
    /// The missing part of the way to `top` in `to`. `top` itself is a part of it unless it `is_stored`.
    pub fn to(to: &Path, top: &[u8], is_stored: bool) -> Option<Self> {
        let top = to.join(OsStr::from_bytes(top));
        let last = if is_stored { top.parent()? } else { &top };
        let around = last.ancestors().find(|folder| folder.symlink_metadata().is_ok())?;
        Some(Self { around: around.to_owned(), made: last.strip_prefix(around).ok()?.to_owned() })
    }

    /// Hands the folders over. One that cannot be looked through stays root's. Answers the first of them, if that shuts out
    /// the person behind `sudo`.
    pub fn hand_over(&self) -> Option<PathBuf> {
        let around = open(&self.around, FOLDER, Mode::empty()).ok()?;
        let mut way: Vec<OwnedFd> = Vec::new();
        for name in &self.made {
            way.push(openat(way.last().unwrap_or(&around), name, FOLDER | OFlags::NOFOLLOW, Mode::empty()).ok()?);
        }
        let caller = Heir::behind_sudo();
        let mut heirs: Vec<Heir> = Heir::of(&around).into_iter().chain(caller).collect();
        // The deepest first: nobody can change what lies in a folder before it is judged.
        for dir in way.iter().rev() {
            let is_roots = fstat(dir).is_ok_and(|st| st.st_uid == 0);
            heirs.retain(|heir| is_roots && leads_only_to(dir, heir.uid(), DEPTH_MAX));
            heirs.iter().take(1).for_each(|heir| heir.take(dir));
        }
        let is_shut = fstat(way.first()?).is_ok_and(|st| st.st_uid == 0 && st.st_mode & 0o005 == 0);
        caller.and(self.made.iter().next()).filter(|_| is_shut).map(|name| self.around.join(name))
    }
}

/// Whether a folder holds something, and all of it belongs to this user or is a folder of root's that is like it.
fn leads_only_to(dir: &OwnedFd, uid: u32, depth: u32) -> bool {
    let is_theirs = |name: &CStr| match statat(dir, name, AtFlags::SYMLINK_NOFOLLOW) {
        Ok(st) if st.st_uid == 0 && FileType::from_raw_mode(st.st_mode) == FileType::Directory && depth > 0 => {
            openat(dir, name, FOLDER | OFlags::NOFOLLOW, Mode::empty()).is_ok_and(|d| leads_only_to(&d, uid, depth - 1))
        }
        found => found.is_ok_and(|st| st.st_uid == uid),
    };
    let Ok(entries) = Dir::read_from(dir) else { return false };
    let mut inside = entries.filter(|e| !e.as_ref().is_ok_and(|e| [c".", c".."].contains(&e.file_name()))).peekable();
    inside.peek().is_some() && inside.all(|e| e.is_ok_and(|e| is_theirs(e.file_name())))
}
