//! Lets a user reach the files that root has restored for them.
//!
//! A restore makes the folders above its files private, because it does not know who could enter the original ones.
//! After `sudo` that would lock a person out of their own files. So these folders go to the owner of the folder around
//! them, or to whoever typed `sudo`. A folder is handed over only if it leads to nothing but that person's files.

use std::ffi::{CStr, OsStr};
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, fstat, open, openat, statat};
use zoneward_sectors::fsx::file_owner::NewFileOwner;

const FOLDER: OFlags = OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC);
const DEPTH_MAX: u32 = 64;

/// Folders that a restore is about to make, and that stand for no stored one.
pub(crate) struct ParentAccess {
    /// The deepest folder that was there, and the names below it.
    around: PathBuf,
    made: PathBuf,
}

impl ParentAccess {
    /// The folders that are missing down to `top` in `to`. `top` itself is among them unless it `is_stored`.
    pub fn to(to: &Path, top: &[u8], is_stored: bool) -> Option<Self> {
        let top = to.join(OsStr::from_bytes(top));
        let last = if is_stored { top.parent()? } else { &top };
        let around = last.ancestors().find(|folder| folder.symlink_metadata().is_ok())?;
        Some(Self { around: around.to_owned(), made: last.strip_prefix(around).ok()?.to_owned() })
    }

    /// Hands the folders over. One that cannot be checked stays root's. Returns the outermost, if that still locks out
    /// the person behind `sudo`.
    pub fn hand_over(&self) -> Option<PathBuf> {
        let around = open(&self.around, FOLDER, Mode::empty()).ok()?;
        let mut way: Vec<OwnedFd> = Vec::new();
        for name in &self.made {
            way.push(openat(way.last().unwrap_or(&around), name, FOLDER | OFlags::NOFOLLOW, Mode::empty()).ok()?);
        }
        let caller = NewFileOwner::behind_sudo();
        let mut heirs: Vec<NewFileOwner> = NewFileOwner::of(&around).into_iter().chain(caller).collect();
        // The deepest first, so that nobody can change a folder's content before it is checked.
        for dir in way.iter().rev() {
            let is_roots = fstat(dir).is_ok_and(|st| st.st_uid == 0);
            heirs.retain(|successor| is_roots && leads_only_to(dir, successor.uid(), DEPTH_MAX));
            if let Some(successor) = heirs.first() {
                successor.take(dir);
            }
        }
        let outermost = fstat(way.first()?).ok()?;
        let is_roots_only = outermost.st_uid == 0 && outermost.st_mode & 0o005 == 0;
        if caller.is_none() || !is_roots_only {
            return None;
        }
        Some(self.around.join(self.made.iter().next()?))
    }
}

/// Whether a folder is not empty, and each of its entries [is this user's](is_users).
fn leads_only_to(dir: &OwnedFd, uid: u32, depth: u32) -> bool {
    let Ok(entries) = Dir::read_from(dir) else { return false };
    let mut has_entries = false;
    for entry in entries {
        let Ok(entry) = entry else { return false };
        let name = entry.file_name();
        if name == c"." || name == c".." {
            continue;
        }
        if !is_users(dir, name, uid, depth) {
            return false;
        }
        has_entries = true;
    }
    has_entries
}

/// Whether an entry belongs to this user, or is a folder of root's that leads only to such entries.
fn is_users(dir: &OwnedFd, name: &CStr, uid: u32, depth: u32) -> bool {
    let Ok(found) = statat(dir, name, AtFlags::SYMLINK_NOFOLLOW) else { return false };
    let is_roots_folder = found.st_uid == 0 && FileType::from_raw_mode(found.st_mode) == FileType::Directory;
    if !is_roots_folder || depth == 0 {
        return found.st_uid == uid;
    }
    let Ok(inner) = openat(dir, name, FOLDER | OFlags::NOFOLLOW, Mode::empty()) else { return false };
    leads_only_to(&inner, uid, depth - 1)
}
