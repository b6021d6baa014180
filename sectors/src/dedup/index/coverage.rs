//! The index can be refilled from catalogs, but reading them is slow. So this records for which sectors the index has a
//! source's chunks, and no catalog is read twice for them.
//!
//! The file holds pairs of ids. It needs no checksum: a damaged pair names nothing, so its sector is learned again.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use crate::fsx;
use crate::ids::{SectorId, SourceId};

pub(super) const FILE: &str = "coverage";
/// A million pairs.
const LEN_MAX: u64 = 32 << 20;

#[derive(Default)]
pub(super) struct Coverage {
    pairs: BTreeSet<(SourceId, SectorId)>,
    is_dirty: bool,
}

impl Coverage {
    /// A file that is missing or unreadable covers nothing.
    pub fn load(dir: &Path, alive: &dyn Fn(SectorId) -> bool) -> Self {
        let bytes = fsx::read_limited(&dir.join(FILE), LEN_MAX).unwrap_or_default();
        let ids = bytes.as_chunks::<16>().0;
        let mut coverage = Self::default();
        for [source, sector] in ids.as_chunks::<2>().0 {
            if alive(SectorId(*sector)) {
                coverage.pairs.insert((SourceId(*source), SectorId(*sector)));
            } else {
                coverage.is_dirty = true;
            }
        }
        coverage
    }

    pub fn contains(&self, source: SourceId, sector: SectorId) -> bool {
        self.pairs.contains(&(source, sector))
    }

    pub fn insert(&mut self, source: SourceId, sector: SectorId) {
        if self.pairs.insert((source, sector)) {
            self.is_dirty = true;
        }
    }

    pub fn save(&mut self, dir: &Path) -> io::Result<()> {
        if self.is_dirty {
            let ids = Vec::from_iter(self.pairs.iter().flat_map(|(source, sector)| [source.0, sector.0]));
            fsx::create_dir_all(dir, 0o700)?;
            fsx::write_plainly(&dir.join(FILE), ids.as_flattened(), 0o600)?;
            self.is_dirty = false;
        }
        Ok(())
    }
}
