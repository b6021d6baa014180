//! Merged layers and differential backups make chains fork. The run before a fork cannot be merged with any branch, so
//! it still lists files that every branch has replaced or deleted. No kept checkpoint shows them, but their content
//! would count as alive.
//!
//! This module finds those files, and a prune leaves their lines out. A file is hidden only if *every* branch has a
//! line for its path.

use std::collections::HashSet;

use zoneward_sectors::catalog::CatalogLine;
use zoneward_sectors::tree::entry::EntryKind;
use zoneward_zone::catalogs::{Catalogs, CatalogsError};

use super::runs::LayerRun;

/// Two sets of this many paths take 68 MiB. Further files count as alive until the fork is gone.
const PATHS_MAX: usize = 1_800_000;

/// Hashes of the paths for which every branch has a line.
pub(super) struct ShadowedPaths(HashSet<[u8; 16]>);

fn key(path: &[u8]) -> [u8; 16] {
    let hash = blake3::hash(path);
    std::array::from_fn(|at| hash.as_bytes()[at])
}

impl ShadowedPaths {
    /// Reads one branch at a time, since there may be hundreds.
    pub fn of(catalogs: Catalogs<'_>, run: &LayerRun) -> Result<Self, CatalogsError> {
        let mut common = HashSet::new();
        for (at, branch) in run.branches.iter().enumerate() {
            let earlier = std::mem::take(&mut common);
            for line in catalogs.entries(branch)?.lines() {
                let key = key(line?.path());
                let is_in_all_so_far = at == 0 || earlier.contains(&key);
                if is_in_all_so_far && common.len() < PATHS_MAX {
                    common.insert(key);
                }
            }
            if common.is_empty() {
                break;
            }
        }
        Ok(Self(common))
    }

    /// Folders and the root stay, so that a first layer is still a tree: a differential backup builds on it.
    pub fn hides(&self, line: &CatalogLine) -> bool {
        let CatalogLine::Entry(entry) = line else { return false };
        let is_file = matches!(entry.meta.kind, EntryKind::File | EntryKind::HardLink) && !entry.path.is_empty();
        is_file && !self.0.is_empty() && self.0.contains(&key(&entry.path))
    }
}
