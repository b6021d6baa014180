//! Keeps restores out of Zoneward homes. A stored home is older than the live one, and may belong to another zone.

use std::ffi::OsStr;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use rustix::fs::{AtFlags, readlink, statat};

use super::Extractor;
use super::metadata::held;
use crate::homes::{around, is_home};

fn has_marks(dir: &OwnedFd) -> bool {
    is_home(|name| statat(dir, name, AtFlags::SYMLINK_NOFOLLOW).is_ok())
}

/// Whether a folder lies in a home, or is one.
fn lies_in_home(dir: &OwnedFd) -> bool {
    let real = readlink(held(dir).as_str(), Vec::new());
    real.is_ok_and(|real| around(Path::new(OsStr::from_bytes(real.as_bytes()))).is_some())
}

impl Extractor<'_> {
    /// Whether a home of a zone is at this path, which may be empty for the root itself. A link that will be followed is asked
    /// for the folder that it stands for: that may also lie in a home.
    pub fn is_home(&mut self, path: &[u8]) -> bool {
        if let Ok(dir) = self.dir_at(path) {
            return has_marks(&dir.fd);
        }
        let Ok((dir, name)) = self.dir_of(path) else { return false };
        matches!(self.root.linked_folder(&dir, &name), Ok(Some(folder)) if has_marks(&folder) || lies_in_home(&folder))
    }
}
