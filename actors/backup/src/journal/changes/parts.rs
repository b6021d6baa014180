//! When a large file changes in place, a moment names only parts of the base's extents. No extent of the base has the
//! fingerprint of such a part, so this module finds it by its position in the base's file of the same path.

use std::collections::HashMap;
use std::io;

use zoneward_sectors::ids::LayerId;
use zoneward_sectors::tree::entry::{Entry, Extent, path_cmp};

/// The extents that the base has for some files, each with its position.
pub(super) struct BaseExtents {
    /// The folder of the run in a fold.
    run: String,
    files: HashMap<Vec<u8>, Vec<(u64, Extent)>>,
}

impl BaseExtents {
    /// For the files of these entries, which are those of moments or of their fold.
    pub fn of(run: LayerId, entries: &[&mut Entry]) -> Self {
        let run = run.to_string();
        let files = entries.iter().map(|entry| (in_source(&run, &entry.path).to_vec(), Vec::new())).collect();
        Self { run, files }
    }

    /// The paths of those files in the base, in path order.
    pub fn paths(&self) -> Vec<Vec<u8>> {
        let mut paths = Vec::from_iter(self.files.keys().cloned());
        paths.sort_unstable_by(|a, b| path_cmp(a, b));
        paths
    }

    /// Notes the extents of an entry of the base, if it is one of those files.
    pub fn see(&mut self, entry: &Entry) -> io::Result<()> {
        let Some(extents) = self.files.get_mut(&entry.path) else { return Ok(()) };
        let mut at = 0u64;
        for extent in entry.extents.iter() {
            let extent = extent?;
            extents.push((at, extent));
            at = at.saturating_add(extent.len());
        }
        Ok(())
    }

    /// The place in the base of an extent that begins at `at` in its file, if one extent of the base has all of it.
    pub fn place(&self, path: &[u8], at: u64, part: Extent) -> Option<Extent> {
        let extents = self.files.get(in_source(&self.run, path))?;
        let last_begun = extents.partition_point(|(start, _)| *start <= at).checked_sub(1)?;
        let (start, whole) = extents.get(last_begun)?;
        let Extent::Data { sector, offset, .. } = *whole else { return None };
        let Extent::Data { len, fingerprint, .. } = part else { return None };
        let inside = at - start;
        let offset = offset.checked_add(inside)?;
        if inside.checked_add(len)? > whole.len() {
            return None;
        }
        Some(Extent::Data { sector, offset, len, fingerprint })
    }
}

/// A path without the `RUN/NUMBER/files` that it has in a fold.
fn in_source<'p>(run: &str, path: &'p [u8]) -> &'p [u8] {
    let mut pieces = path.splitn(4, |byte| *byte == b'/');
    if pieces.next() == Some(run.as_bytes()) { pieces.nth(2).unwrap_or_default() } else { path }
}
