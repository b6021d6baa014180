//! A restore must not write into a state directory: a stored one is older than the live one, and may belong to another
//! zone. This module recognises one in the destination by its marker files, also behind a symlink.

use std::ffi::OsStr;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use rustix::fs::{AtFlags, readlink, statat};

use super::Extractor;
use super::metadata::held;
use crate::scan::state_dirs::{around, is_home};

fn has_marks(dir: &OwnedFd) -> bool {
    is_home(|name| statat(dir, name, AtFlags::SYMLINK_NOFOLLOW).is_ok())
}

fn is_in_state_dir(dir: &OwnedFd) -> bool {
    let real = readlink(held(dir).as_str(), Vec::new());
    let Ok(real) = real else { return false };
    around(Path::new(OsStr::from_bytes(real.as_bytes()))).is_some()
}

impl Extractor<'_> {
    /// Whether a zone's state directory is at this path; the empty path is the root. A symlink that the restore would
    /// follow counts if its target is a state directory or is in one.
    pub fn is_home(&mut self, path: &[u8]) -> bool {
        if let Ok(dir) = self.dir_at(path) {
            return has_marks(&dir.fd);
        }
        let Ok((dir, name)) = self.dir_of(path) else { return false };
        let Ok(Some(folder)) = self.root.linked_folder(&dir, &name) else { return false };
        has_marks(&folder) || is_in_state_dir(&folder)
    }
}
