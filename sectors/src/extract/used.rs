//! Folders that the zone needs during a restore: its home and its targets.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::PathBuf;

use rustix::fs::readlink;

use super::dirs::Dir;
use super::metadata::held;
use super::{ExtractError, ExtractRoot, Extractor};
use crate::shown::show_path;

impl Dir {
    /// Its real path, as far as the kernel tells.
    pub fn path(&self) -> Option<&PathBuf> {
        let real = || readlink(held(&self.fd).as_str(), Vec::new()).ok();
        self.real.get_or_init(|| real().map(|p| OsString::from_vec(p.into_bytes()).into())).as_ref()
    }
}

impl ExtractRoot {
    /// Neither these nor what is around them or in them is replaced or moved. They are real paths.
    pub fn with_needed(self, needed: Vec<PathBuf>) -> Self {
        Self { needed, ..self }
    }

    /// Refuses to touch what stands there if the zone works with it, or if a link that is followed leads there.
    pub(super) fn refuse_needed(&self, dir: &Dir, name: &[u8]) -> Result<(), ExtractError> {
        if self.needed.is_empty() && self.ways.are_none() {
            return Ok(());
        }
        let Some(above) = dir.path() else { return Ok(()) };
        let path = above.join(OsStr::from_bytes(name));
        self.ways.refuse_moving(&path)?;
        match self.needed.iter().find(|n| n.starts_with(&path) || path.starts_with(n)) {
            Some(needed) => Err(ExtractError::Needed(show_path(needed.as_os_str().as_bytes()))),
            None => Ok(()),
        }
    }
}

impl Extractor<'_> {
    /// Whether what stands at `path` may be replaced, or put aside.
    pub fn may_touch(&mut self, path: &[u8]) -> Result<(), ExtractError> {
        let (dir, name) = self.dir_of(path)?;
        self.root.refuse_needed(&dir, &name)
    }
}
