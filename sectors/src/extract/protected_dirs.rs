//! A restore must not move the folders that it depends on: the zone's state directory, its targets, and folders that it
//! fills through a symlink. Before an entry is replaced or put aside, its canonical path is compared with those.
//!
//! Restored files are not encrypted, so none is created in a target either, by whatever path or link it is reached.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::PathBuf;

use rustix::fs::readlink;

use super::dirs::ExtractDir;
use super::metadata::held;
use super::overwrite::existing_meta;
use super::{ExtractError, ExtractRoot, Extractor};
use crate::path_display::show_path;

impl ExtractDir {
    /// Its canonical path, if the kernel reports one.
    pub fn path(&self) -> Option<&PathBuf> {
        let real = || readlink(held(&self.fd).as_str(), Vec::new()).ok();
        self.real.get_or_init(|| real().map(|p| OsString::from_vec(p.into_bytes()).into())).as_ref()
    }
}

impl ExtractRoot {
    /// Protects these canonical paths, their ancestors and their content from being replaced or moved.
    pub fn with_needed(self, needed: Vec<PathBuf>) -> Self {
        Self { needed, ..self }
    }

    /// Creates nothing in the targets at these canonical paths.
    pub fn with_targets(self, targets: Vec<PathBuf>) -> Self {
        Self { targets, ..self }
    }

    /// Fails if this entry would be a new one in a target.
    pub(super) fn refuse_new_in_target(&self, dir: &ExtractDir, name: &[u8]) -> Result<(), ExtractError> {
        let is_around = |target: &&PathBuf| dir.path().is_some_and(|path| path.starts_with(target));
        let Some(target) = self.targets.iter().find(is_around) else { return Ok(()) };
        if existing_meta(dir, name)?.is_some() {
            return Ok(());
        }
        Err(ExtractError::InTarget(show_path(target.as_os_str().as_bytes())))
    }

    /// Fails if the zone needs this entry, or if a followed symlink leads to it.
    pub(super) fn refuse_needed(&self, dir: &ExtractDir, name: &[u8]) -> Result<(), ExtractError> {
        if self.needed.is_empty() && self.link_policy.are_none() {
            return Ok(());
        }
        let Some(above) = dir.path() else { return Ok(()) };
        let path = above.join(OsStr::from_bytes(name));
        self.link_policy.refuse_moving(&path)?;
        match self.needed.iter().find(|n| n.starts_with(&path) || path.starts_with(n)) {
            Some(needed) => Err(ExtractError::Needed(show_path(needed.as_os_str().as_bytes()))),
            None => Ok(()),
        }
    }
}

impl Extractor<'_> {
    /// Checks that the entry at `path` may be replaced or put aside.
    pub fn may_touch(&mut self, path: &[u8]) -> Result<(), ExtractError> {
        let (dir, name) = self.dir_of(path)?;
        self.root.refuse_needed(&dir, &name)
    }
}
